//! The watches by which the `triggers` actor follows fences. They have a watcher of their own, so that the
//! limits of clients' watches do not apply.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};

use super::{watch_sources::GroupSources, watch_stream::WatchControl};
use crate::{Storage, WorldMap};
use nomad_actors::{
    messages::watcher::WatcherMsg,
    triggers::FencePaths,
    watcher::{WatchSources, WatcherActor, WatcherArgs},
};
use nomad_core::{
    model::object::{Object, ObjectId},
    watch::{WatchEvent, WatchSpec, WatcherOptions},
};
use nomad_runtime::{Address, supervisor::ChildSpec, worker};

static FROM: LazyLock<Arc<str>> = LazyLock::new(|| "triggers".into());

/// The number of fences is limited only by memory.
const OPTIONS: WatcherOptions = WatcherOptions {
    tick_us: 20_000,
    watches_max: usize::MAX,
    connection_watches_max: 1,
    groups_max: usize::MAX,
    objects_max: usize::MAX,
    batch_bytes_max: 1 << 20,
    stall_us: 600_000_000,
};

pub(crate) struct FenceWatches {
    watcher: Address<WatcherMsg>,
    sources: GroupSources,
    last_connection: AtomicU64,
}

impl FenceWatches {
    /// Returns the paths, and the spec of their watcher for `supervisor`.
    pub fn new(supervisor: &str, storage: &Storage, map: &Arc<WorldMap>) -> (Self, ChildSpec) {
        let sources = GroupSources::new(storage, Arc::clone(map), None);
        let args = WatcherArgs {
            options: OPTIONS,
            view: Arc::clone(&storage.reads.view),
            sources: Arc::new(sources.clone()),
            status_cell: Arc::default(),
            others: Vec::new(),
        };
        let (watcher, spec) =
            worker::<WatcherActor>(&storage.reads.system, "fence_watcher", supervisor, args);
        (Self { watcher, sources, last_connection: AtomicU64::new(0) }, spec)
    }
}

impl FencePaths for FenceWatches {
    fn watch(&self, prefix: String) -> BoxStream<'static, Vec<WatchEvent>> {
        let connection = self.last_connection.fetch_add(1, Relaxed);
        let (control, batches) = WatchControl::open(self.watcher.clone(), &FROM, connection);
        let mut spec = WatchSpec::prefix(prefix);
        spec.with_values = true;
        let started = async move {
            let is_started = control.start(0, spec).await.is_ok();
            batches.take(if is_started { usize::MAX } else { 0 }).scan((), |(), batch| {
                let events =
                    batch.ok().map(|it| Vec::from_iter(it.into_iter().map(|(_, event)| event)));
                std::future::ready(
                    events.filter(|it| !matches!(it.last(), Some(WatchEvent::Failed(_)))),
                )
            })
        };
        started.flatten_stream().boxed()
    }

    fn read(&self, id: ObjectId) -> BoxFuture<'static, Option<Option<Object>>> {
        self.sources.read(id).map(|found| Some(found?.object)).boxed()
    }
}
