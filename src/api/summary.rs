//! The part of the status that a node reports to other nodes.

use std::sync::Arc;

use crate::backend::Backend;
use nomad_core::read::node_summary::{ChangeSummary, NodeSummary};

/// A node has a warning for each group that does not respond, and there may be thousands.
const PROBLEMS_MAX: usize = 8;

impl Backend {
    /// Lets the node answer requests for its summary.
    pub fn share_summary(self: &Arc<Self>) {
        let backend = Arc::downgrade(self);
        self.service
            .group
            .edge
            .summary
            .get_or_init(|| Box::new(move || Some(backend.upgrade()?.summary())));
    }

    fn summary(&self) -> NodeSummary {
        let status = self.status();
        NodeSummary {
            version: status.version.to_owned(),
            uptime_ms: self.service.system.clock.monotonic().since(self.started) / 1_000,
            is_ready: status.ready,
            problems: status.reason.into_iter().chain(status.warnings).take(PROBLEMS_MAX).collect(),
            tolerates: status.tolerates,
            change: status.change.map(|change| ChangeSummary {
                joining: change.joining.len() as u32,
                leaving: (change.leaving.len() + change.lost.len()) as u32,
                copying: change.waits_for.len() as u32,
            }),
            requests: self.metrics.request_count(),
            latency_counts: self.service.latencies.counts(),
            store_writes: status.store.writes,
            disk_bytes: status.store.disk_bytes,
            free_bytes: status.store.free_bytes,
            resident_bytes: status.resident_bytes,
            under_replicated_objects: status.under_replicated_objects,
        }
    }
}
