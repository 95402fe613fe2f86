//! The two endpoints of `nomad history purge` (history rule 11).

use serde::Serialize;

use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::read::compaction::CompactionReport;
use nomad_service::PurgedPage;

parameters! {
    pub struct PurgeQuery in Query {
        /// The rule's name.
        #[cfg_attr(test, param(value_type = String, min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9_-]+$", example = "fleet"))]
        "rule" => rule: String = query_rule,
        /// The `next` of the previous response.
        "after" => after: Option<String> = query_cursor,
    }
}

parameters! {
    pub struct CompactionQuery in Query {
        /// Any number that no earlier compaction has used, such as the time at which this one began.
        #[cfg_attr(test, param(value_type = u64, example = 1_779_010_200_120u64))]
        "ticket" => ticket: u64 = query_ticket,
    }
}

impl RestRequest {
    fn query_rule(&self, name: &'static str) -> Result<String, ApiError> {
        let missing = || ApiError::invalid(name, "rule is missing; name it, as in ?rule=fleet");
        self.query(name)?.ok_or_else(missing)
    }

    fn query_ticket(&self, name: &'static str) -> Result<u64, ApiError> {
        let missing =
            || ApiError::invalid(name, "ticket is missing; give a new number, such as the time");
        self.query_parsed(name, "a whole number", |text| text.parse().ok())?.ok_or_else(missing)
    }
}

/// The result of one request of a purge.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HistoryPurge {
    /// The number of segments that this request has examined.
    examined: u64,
    /// The number of positions that it has removed.
    removed: u64,
    /// The `after` of the next request; null at the end.
    next: Option<String>,
}

/// The progress of a compaction of all nodes. A node is named as `group/node`.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Compaction {
    /// Whether all nodes have rewritten their stores.
    complete: bool,
    /// `replication` while the nodes repair their replicas and publish their changes, and then `rewrite`.
    step: &'static str,
    /// The nodes that are still in this step.
    running: Vec<String>,
    /// The groups and nodes that have not responded. The compaction waits for them.
    missing: Vec<String>,
    /// The nodes that cannot rewrite their stores, each with the reason. Only a new ticket makes them try again.
    failures: Vec<String>,
}

/// Removes the positions that a rule's retention hides from a page of its waiting positions and segments.
///
/// A longer retention then no longer returns them. A request can be repeated.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/history/purge", operation_id = "purgeHistory", tag = "history", params(PurgeQuery),
    responses((status = 200, description = "The result", body = HistoryPurge), (status = 400), (status = 404), (status = 503))
))]
pub async fn purge(call: &mut Call, request: &RestRequest) -> RestResult {
    let PurgeQuery { rule, after } = PurgeQuery::read(request)?;
    let PurgedPage { examined, removed, next } =
        call.history().purge(&rule, after.as_deref()).await?;
    Ok(response::ok(&HistoryPurge { examined, removed, next: next.map(|id| id.to_string()) }))
}

/// Has all nodes of the network remove overwritten and deleted data from their disks.
///
/// Repeat the request with the same `ticket`, about once a second, until it is `complete`. Reads and writes continue meanwhile.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/compaction", operation_id = "compact", tag = "node", params(CompactionQuery),
    responses((status = 200, description = "The progress", body = Compaction), (status = 400), (status = 503))
))]
pub async fn compact(call: &mut Call, request: &RestRequest) -> RestResult {
    let report = call.admin().compact_network(CompactionQuery::read(request)?.ticket).await?;
    let complete = report.is_step_done();
    let CompactionReport { step, running, missing, failures } = report;
    Ok(response::ok(&Compaction { complete, step: step.as_str(), running, missing, failures }))
}
