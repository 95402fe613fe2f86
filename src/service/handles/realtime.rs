//! Creates the actors of watches and live moves.

use std::sync::{Arc, atomic::AtomicU64};

use super::watch_sources::GroupSources;
use crate::{wiring::Storage, world_map::WorldMap};
use nomad_actors::{
    live_positions::{LivePositionsActor, LivePositionsArgs, LiveRpcHandler},
    messages::{live_positions::LivePositionsMsg, watcher::WatcherMsg},
    watcher::{WatcherActor, WatcherArgs},
};
use nomad_core::{
    feed::FeedOptions,
    live::{LiveOptions, LiveStats},
    watch::{WatcherOptions, WatcherStats},
};
use nomad_runtime::{Address, StatusCell, supervisor::ChildSpec, worker};

/// The handles to the `watcher` and `live_positions` actors.
#[derive(Clone)]
pub struct Realtime {
    /// At least one.
    pub(crate) watchers: Arc<[Address<WatcherMsg>]>,
    pub(crate) live: Address<LivePositionsMsg>,
    pub(crate) live_options: LiveOptions,
    pub(crate) watcher_stats: Arc<[Arc<StatusCell<WatcherStats>>]>,
    pub(crate) live_stats: Arc<StatusCell<LiveStats>>,
    pub(crate) last_connection: Arc<AtomicU64>,
    /// The RPC handler for other nodes' live moves.
    pub live_handler: LiveRpcHandler,
}

impl Realtime {
    /// Creates the actors. Returns their handles, and their specs for `supervisor`.
    pub fn new(
        supervisor: &str,
        storage: &Storage,
        map: &Arc<WorldMap>,
        (watcher_options, watcher_count, live_options): (WatcherOptions, usize, LiveOptions),
    ) -> (Self, Vec<ChildSpec>) {
        let Storage { reads, writes, feed, .. } = storage;
        let (system, store, view) = (&reads.system, &reads.store, &reads.view);
        let live_stats = Arc::<StatusCell<_>>::default();
        let args = LivePositionsArgs {
            options: live_options,
            store: Arc::clone(store),
            transport: Arc::clone(&reads.transport),
            view: Arc::clone(view),
            feed: feed.clone(),
            writes: Arc::clone(&writes.earlier),
            status_cell: Arc::clone(&live_stats),
        };
        let (live, live_spec) =
            worker::<LivePositionsActor>(system, "live_positions", supervisor, args);
        let watcher_stats: Arc<[Arc<StatusCell<_>>]> =
            (0..watcher_count.max(1)).map(|_| Arc::default()).collect();
        let moving_ms = FeedOptions::new(live_options.tick_us, live_options.persist_us).moving_ms;
        let watcher = |(number, own)| {
            let args = WatcherArgs {
                options: watcher_options,
                view: Arc::clone(view),
                sources: Arc::new(GroupSources::new(storage, Arc::clone(map), Some(moving_ms))),
                status_cell: Arc::clone(own),
                others: watcher_stats.iter().filter(|it| !Arc::ptr_eq(it, own)).cloned().collect(),
            };
            let name = if number == 0 { "watcher".to_owned() } else { format!("watcher-{number}") };
            worker::<WatcherActor>(system, &name, supervisor, args)
        };
        let (watchers, mut specs): (Vec<_>, Vec<_>) =
            watcher_stats.iter().enumerate().map(watcher).unzip();
        specs.insert(0, live_spec);
        let live_handler = LiveRpcHandler {
            actor: live.clone(),
            store: Arc::clone(store),
            view: Arc::clone(view),
            clock: Arc::clone(&system.clock),
        };
        let last_connection = Arc::default();
        let handles = Self {
            watchers: watchers.into(),
            live,
            live_options,
            watcher_stats,
            live_stats,
            last_connection,
            live_handler,
        };
        (handles, specs)
    }
}
