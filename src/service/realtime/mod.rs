//! Watches and live moves: creates and connects their actors, and gives requests access to them.

mod live_moves;
mod sources;
mod watches;

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

pub use self::watches::{WatchBatches, WatchControl};
use self::{live_moves::MovePath, sources::GroupSources};
use crate::{NodeService, Storage, WorldMap};
use nomad_actors::{
    live_positions::{LivePositionsActor, LivePositionsArgs, LivePositionsMsg, LiveRpcHandler},
    watcher::{WatcherActor, WatcherArgs, WatcherMsg},
};
use nomad_core::{
    live::{LiveOptions, LiveStats},
    watch::{WatcherOptions, WatcherStats},
};
use nomad_runtime::{Address, RequestContext, StatusCell, supervisor::ChildSpec, worker};

/// The time that a stopping node takes for the last bookmarks, and for persisting live moves.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The handles to the `watcher` and `live_positions` actors.
#[derive(Clone)]
pub struct Realtime {
    watcher: Address<WatcherMsg>,
    live: Address<LivePositionsMsg>,
    live_objects_max: usize,
    watcher_stats: Arc<StatusCell<WatcherStats>>,
    live_stats: Arc<StatusCell<LiveStats>>,
    last_connection: Arc<AtomicU64>,
    /// The RPC handler for other nodes' live moves.
    pub live_handler: LiveRpcHandler,
}

/// The gauges and counters of watches and live moves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatchStats {
    pub watches: u64,
    /// The open streams.
    pub connections: u64,
    /// The objects that the watches cover.
    pub objects: u64,
    /// The watches that are degraded.
    pub degraded: u64,
    /// The feeds that the node subscribes to.
    pub sources: u64,
    /// The objects that this node is moving.
    pub live_objects: u64,
    pub events: u64,
    pub gaps: u64,
    pub stalls: u64,
    pub resyncs: u64,
    pub live_moves: u64,
    pub live_persists: u64,
}

impl Realtime {
    /// Creates the actors. Returns their handles, and their specs for `supervisor`.
    pub fn new(
        supervisor: &str,
        storage: &Storage,
        map: &Arc<WorldMap>,
        (watcher_options, live_options): (WatcherOptions, LiveOptions),
    ) -> (Self, [ChildSpec; 2]) {
        let Storage { reads, writes, feed, .. } = storage;
        let (system, store, view) = (&reads.system, &reads.store, &reads.view);
        let (watcher_stats, live_stats) =
            (Arc::<StatusCell<_>>::default(), Arc::<StatusCell<_>>::default());
        let args = LivePositionsArgs {
            options: live_options,
            store: Arc::clone(store),
            transport: Arc::clone(&reads.transport),
            view: Arc::clone(view),
            feed: feed.clone(),
            homes: Arc::new(MovePath::new(system.clone(), writes.homes.clone())),
            status_cell: Arc::clone(&live_stats),
        };
        let (live, live_spec) =
            worker::<LivePositionsActor>(system, "live_positions", supervisor, args);
        let args = WatcherArgs {
            options: watcher_options,
            view: Arc::clone(view),
            sources: Arc::new(GroupSources::new(storage, Arc::clone(map))),
            status_cell: Arc::clone(&watcher_stats),
        };
        let (watcher, watcher_spec) = worker::<WatcherActor>(system, "watcher", supervisor, args);
        let live_handler = LiveRpcHandler {
            actor: live.clone(),
            store: Arc::clone(store),
            view: Arc::clone(view),
            clock: Arc::clone(&system.clock),
        };
        let (live_objects_max, last_connection) = (live_options.objects_max, Arc::default());
        let handles = Self {
            watcher,
            live,
            live_objects_max,
            watcher_stats,
            live_stats,
            last_connection,
            live_handler,
        };
        (handles, [live_spec, watcher_spec])
    }
}

impl NodeService {
    pub fn watch_stats(&self) -> WatchStats {
        let WatcherStats {
            watches,
            connections,
            objects,
            degraded,
            sources,
            events,
            gaps,
            stalls,
            resyncs,
        } = self.realtime.watcher_stats.read();
        let live = self.realtime.live_stats.read();
        WatchStats {
            watches,
            connections,
            objects,
            degraded,
            sources,
            live_objects: live.objects,
            events,
            gaps,
            stalls,
            resyncs,
            live_moves: live.moves,
            live_persists: live.persists,
        }
    }

    /// Sends a bookmark on every watch and ends all streams, because the node is stopping.
    pub async fn stop_watches(&self) {
        let make = |reply| WatcherMsg::Stop { reply };
        // An actor that is down has no streams.
        let _ = self.realtime.watcher.ask(&"node".into(), self.stop_context(), make).await;
    }

    /// Persists the live moves, because the node is stopping.
    pub async fn persist_live_moves(&self) {
        let make = |reply| LivePositionsMsg::Stop { reply };
        if self.realtime.live.ask(&"node".into(), self.stop_context(), make).await.is_err() {
            tracing::warn!(
                timeout = ?STOP_TIMEOUT,
                "not all live moves were persisted in time; their objects are rewound"
            );
        }
    }

    fn stop_context(&self) -> RequestContext {
        let deadline = self.reads.deadline_after_us(STOP_TIMEOUT.as_micros() as u64);
        RequestContext { deadline: Some(deadline), ..RequestContext::default() }
    }
}
