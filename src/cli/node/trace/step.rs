//! JSON form of a recorded trace step.

use serde::Deserialize;
use serde_json::Value;

use crate::output::format::time;

/// Response of `GET /nomad/debug/trace` and `GET /nomad/debug/trace/capture`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TracePage {
    /// The steps, sorted by `seq`.
    #[serde(alias = "steps")]
    pub records: Vec<Value>,
    /// The `after` cursor for the next page.
    pub next: Option<u64>,
    /// Steps from before this time, in Unix milliseconds, may be lost.
    #[serde(rename = "completeSince")]
    pub complete_since: Option<u64>,
    /// Capacity of the capture, in steps.
    pub limit: u64,
    /// Steps captured so far.
    #[serde(rename = "kept")]
    pub captured: u64,
}

/// Response of `GET /nomad/debug/requests/{id}`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct NetworkSteps {
    pub steps: Vec<TraceStep>,
    pub has_more: bool,
    pub nodes: Vec<TracedNode>,
    pub missing: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TracedNode {
    pub node_id: String,
    pub name: Option<String>,
    pub complete_since: u64,
}

impl TracedNode {
    /// Returns its name, or else the end of its id.
    pub(super) fn label(&self) -> &str {
        let tail = || self.node_id.get(self.node_id.len().saturating_sub(6)..);
        self.name.as_deref().or_else(tail).unwrap_or_default()
    }
}

impl TracePage {
    /// The steps that parse; others are skipped.
    pub(super) fn steps(&self) -> Vec<TraceStep> {
        self.records.iter().filter_map(|record| TraceStep::deserialize(record).ok()).collect()
    }
}

/// One handled message, or one completed request.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct TraceStep {
    /// Sequence number in recording order.
    pub seq: u64,
    /// Start time.
    pub at: Value,
    pub node_id: String,
    pub request: String,
    pub span: String,
    /// The step that caused it.
    pub parent: Option<String>,
    pub from: String,
    pub to: String,
    pub kind: String,
    pub object: Option<String>,
    pub wait_micros: u64,
    pub run_micros: u64,
    /// Number of jobs in its batch.
    pub batch: Option<u64>,
    pub outcome: String,
    pub detail: Option<String>,
    /// Name or id suffix of the member that recorded it; empty for the queried node.
    #[serde(skip)]
    pub node: String,
}

impl TraceStep {
    /// Sorts by start time, then by node and completion order.
    pub(super) fn sort_key(&self) -> (String, &str, u64) {
        (time(&self.at), &self.node, self.seq)
    }

    /// Whether this is the response to a client, which is recorded after all the steps it waited
    /// for.
    pub(super) fn is_response(&self) -> bool {
        self.from == "client"
    }
}
