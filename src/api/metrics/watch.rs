//! Metrics of watches and live moves, read on each scrape.

use std::{fmt, sync::Arc};

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};
use serde::Serialize;

use crate::metrics::{put_counters, put_gauges};
use nomad_service::{NodeService, WatchStats};

pub struct WatchCollector(pub Arc<NodeService>);

impl fmt::Debug for WatchCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WatchCollector")
    }
}

impl Collector for WatchCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = self.0.watch_stats();
        let gauges = [
            ("watch_active", "Watches of this node's clients", stats.watches),
            ("watch_connections", "Client streams that can hold watches", stats.connections),
            ("watch_objects", "Objects that this node's watches cover", stats.objects),
            ("watch_degraded", "Watches that lack a member or a group", stats.degraded),
            ("watch_sources", "Nodes whose changes this node subscribes to", stats.sources),
            ("live_objects", "Objects with a live position taken by this node", stats.live_objects),
        ];
        put_gauges(&mut encoder, gauges.map(|(name, help, value)| (name, help, value as f64)))?;
        let counters = [
            ("watch_events", "Events sent to clients", stats.events),
            ("watch_gaps", "Watches that had to start again with a snapshot", stats.gaps),
            ("watch_stalls", "Streams closed because the client did not read", stats.stalls),
            ("watch_resyncs", "Resynchronisations of watches by a safe query", stats.resyncs),
            ("live_moves", "Live moves taken by this node", stats.live_moves),
            ("live_persists", "Live positions persisted by this node", stats.live_persists),
        ];
        put_counters(&mut encoder, counters)
    }
}

/// The watches and live positions of a node.
#[derive(Debug, Clone, Copy, Serialize, utoipa::ToSchema)]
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

impl From<WatchStats> for WatchStatus {
    fn from(stats: WatchStats) -> Self {
        let WatchStats { watches, degraded, connections, objects, live_objects, .. } = stats;
        Self { active: watches, degraded, connections, objects, live_objects }
    }
}
