//! The requests for watches, live moves and holds.

mod holds;
mod live_moves;
mod near;
mod speed;

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use futures::future::join_all;
use nomad_actors::messages::{live_positions::LivePositionsMsg, watcher::WatcherMsg};
use nomad_core::{live::LiveStats, watch::WatcherStats};
use nomad_runtime::RequestContext;

use crate::{
    NodeService,
    call::Frontend,
    handles::watch_stream::{WatchBatches, WatchControl},
};

/// The time that a stopping node takes for the last bookmarks, and for persisting live moves.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

impl NodeService {
    pub fn watch_stats(&self) -> (WatcherStats, LiveStats) {
        (
            self.realtime.watcher_stats.iter().map(|it| it.read()).sum(),
            self.realtime.live_stats.read(),
        )
    }

    /// Sends a bookmark on every watch and ends all streams, because the node is stopping.
    pub async fn stop_watches(&self) {
        self.triggers.stop_waiting();
        let make = |reply| WatcherMsg::Stop { reply };
        let (from, cx) = ("node".into(), self.stop_context());
        // An actor that is down has no streams.
        join_all(self.realtime.watchers.iter().map(|watcher| watcher.ask(&from, cx, make))).await;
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

impl NodeService {
    /// Opens a stream without watches.
    pub fn open_watches(&self, frontend: Frontend) -> (WatchControl, WatchBatches) {
        let connection = self.realtime.last_connection.fetch_add(1, Relaxed);
        let watchers = &self.realtime.watchers;
        #[expect(clippy::indexing_slicing, reason = "the index is a remainder of the length")]
        let watcher = watchers[connection as usize % watchers.len()].clone();
        let (control, batches) = WatchControl::open(watcher, frontend.name(), connection);
        (control, batches.with_catalog(self.writes.catalog.clone()))
    }
}
