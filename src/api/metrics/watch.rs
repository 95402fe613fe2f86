//! Metrics of watches and live moves, read on each scrape.

use std::fmt;

use serde::Serialize;

use crate::metrics::{MetricSource, Scrape};
use nomad_core::{live::LiveStats, watch::WatcherStats};
use nomad_service::NodeService;

impl MetricSource for NodeService {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let (stats, live) = self.watch_stats();
        let gauges = [
            ("watch_active", "Watches of this node's clients", stats.watches),
            ("watch_connections", "Client streams that can hold watches", stats.connections),
            ("watch_objects", "Objects that this node's watches cover", stats.objects),
            ("watch_degraded", "Watches that lack a member or a group", stats.degraded),
            ("watch_sources", "Nodes whose changes this node subscribes to", stats.sources),
            ("live_objects", "Objects with a live position taken by this node", live.objects),
        ];
        scrape.gauges(gauges)?;
        let counters = [
            ("watch_events", "Events sent to clients", stats.events),
            ("watch_gaps", "Watches that had to start again with a snapshot", stats.gaps),
            ("watch_stalls", "Streams closed because the client did not read", stats.stalls),
            ("watch_resyncs", "Resynchronisations of watches by a safe query", stats.resyncs),
            ("live_moves", "Live moves taken by this node", live.moves),
            ("live_persists", "Live positions persisted by this node", live.persists),
        ];
        scrape.counters(counters)?;
        super::triggers::encode(scrape, self)
    }
}

/// The watches and live positions of a node.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct WatchStatus {
    /// The watches of this node's clients.
    pub active: u64,
    /// Those that lack a member or a group.
    pub degraded: u64,
    /// The client streams that can hold watches.
    pub connections: u64,
    /// The objects that the watches cover.
    pub objects: u64,
    /// The objects with a live position taken by this node.
    pub live_objects: u64,
}

impl From<(WatcherStats, LiveStats)> for WatchStatus {
    fn from((stats, live): (WatcherStats, LiveStats)) -> Self {
        let WatcherStats { watches, degraded, connections, objects, .. } = stats;
        Self { active: watches, degraded, connections, objects, live_objects: live.objects }
    }
}
