//! The health and the counters of a node, as it reports them to other nodes. For display only.

use serde::{Deserialize, Serialize};

/// What an operator needs to compare a node with the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSummary {
    /// The program's version.
    pub version: String,
    /// The time that the counters cover.
    pub uptime_ms: u64,
    pub is_ready: bool,
    /// Why the node is not ready or is degraded, and its warnings.
    pub problems: Vec<String>,
    /// See [`View::tolerates`](crate::group::view::View::tolerates).
    pub tolerates: u32,
    pub change: Option<ChangeSummary>,
    pub requests: u64,
    /// The number of reads and writes in each bucket of the latency histogram.
    pub latency_counts: Vec<u64>,
    pub store_writes: u64,
    pub disk_bytes: u64,
    pub free_bytes: Option<u64>,
    pub resident_bytes: u64,
    pub under_replicated_objects: Option<u64>,
}

/// The numbers of the members that a membership change concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSummary {
    pub joining: u32,
    pub leaving: u32,
    /// The members that have not finished their rescan.
    pub copying: u32,
}
