//! The health and the counters of all nodes, in one response.

use serde::Serialize;

use crate::{
    backend::Call,
    groups::NetworkGroup,
    rest::{
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::node_id::NodeId,
    read::node_summary::{ChangeSummary, NodeSummary},
};
use nomad_service::latency::LatencyHistogram;

/// The nodes of the network.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeList {
    /// The nodes that have responded, by group and id.
    items: Vec<NodeItem>,
    /// The groups, or members as `group/node`, that are not in `items`.
    missing: Vec<String>,
    /// The upper bounds of the buckets of `latencyCounts`, in microseconds. The last bucket has none.
    latency_bounds_us: Vec<u64>,
}

/// A node's health and counters. For rates, compare two responses.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeItem {
    /// The node's id.
    node_id: String,
    /// The name of its group.
    group: String,
    /// The program's version.
    version: String,
    /// The time since it started, which its counters cover.
    uptime_ms: u64,
    /// Whether it accepts requests.
    ready: bool,
    /// The `reason` and the `warnings` of its status; at most 8.
    problems: Vec<String>,
    /// How many arbitrary members its group can lose now.
    tolerates: u32,
    change: Option<ChangeProgress>,
    /// Completed REST and gRPC requests.
    requests: u64,
    /// The number of reads and writes of objects in each bucket of latency.
    latency_counts: Vec<u64>,
    /// Writes to its replicas.
    store_writes: u64,
    /// Bytes on disk.
    disk_bytes: u64,
    /// Free space on its disk, less `node.storage.minFreeBytes`; null if that is unknown.
    free_bytes: Option<u64>,
    /// Resident memory in bytes.
    resident_bytes: u64,
    /// Objects whose newest version is on too few members; null before the first count.
    under_replicated_objects: Option<u64>,
}

/// A change of a group's members in progress.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ChangeProgress {
    /// The number of nodes that join.
    joining: u32,
    /// The number of members that leave or are lost.
    leaving: u32,
    /// The number of members that still copy objects to their new replicas.
    copying: u32,
}

impl NodeItem {
    fn new(node: NodeId, group: &str, summary: NodeSummary) -> Self {
        Self {
            node_id: node.to_string(),
            group: group.to_owned(),
            version: summary.version,
            uptime_ms: summary.uptime_ms,
            ready: summary.is_ready,
            problems: summary.problems,
            tolerates: summary.tolerates,
            change: summary.change.map(|ChangeSummary { joining, leaving, copying }| {
                ChangeProgress { joining, leaving, copying }
            }),
            requests: summary.requests,
            latency_counts: summary.latency_counts,
            store_writes: summary.store_writes,
            disk_bytes: summary.disk_bytes,
            free_bytes: summary.free_bytes,
            resident_bytes: summary.resident_bytes,
            under_replicated_objects: summary.under_replicated_objects,
        }
    }
}

/// Returns the version, health, counters and disk space of each node.
///
/// The node asks its own group and the 128 nearest others.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/nodes", operation_id = "listNodes", tag = "node",
    responses((status = 200, description = "The nodes", body = NodeList))
))]
pub async fn nodes(call: &mut Call, _: &RestRequest) -> RestResult {
    let known = call.admin().group_reports().await;
    let summaries = call.admin().node_summaries(known.reports.keys().cloned().collect()).await;
    let groups = NetworkGroup::all(&call.backend().service.view.load(), &known.network);
    let live =
        groups.into_iter().filter(|group| group.reachable || group.unreachable_since.is_some());
    let mut missing: Vec<_> = live
        .map(|group| group.name)
        .filter(|name| !known.reports.contains_key(name.as_str()))
        .collect();
    let mut items = Vec::new();
    for (group, report) in &known.reports {
        for node in report.members.iter().map(|member| member.status.node) {
            match summaries.get(&node) {
                Some(summary) => items.push(NodeItem::new(node, group, summary.clone())),
                None => missing.push(format!("{group}/{node}")),
            }
        }
    }
    Ok(response::ok(&NodeList {
        items,
        missing,
        latency_bounds_us: LatencyHistogram::bounds_us().collect(),
    }))
}
