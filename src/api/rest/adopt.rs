//! Declares a group lost for good, so that other groups take its objects over.

use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    json::shorten,
    openapi_parts::{BadInput, Missing, PreconditionFailed, Unready},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{backend::Call, error::ApiError};
use nomad_core::{group::advert::is_group_name, home::inventory::HomeInventory};
use nomad_service::GroupLoss;

pub static ADOPT: RestRoute =
    RestRoute::post(&["POST /nomad/v1/groups/{group}/adopt"], BodyKind::Nothing)
        .with_query(&["dryRun"]);

/// What is left of a group that is lost, or would be.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostGroup {
    /// The group.
    group: String,
    /// When it was declared lost, in milliseconds since 1970; null = it is not.
    lost_since: Option<u64>,
    /// What other nodes have of its objects.
    objects: LostObjects,
    /// How many nodes have counted them.
    counted_by: usize,
    /// How many were asked. Those that are missing may be of the lost group.
    nodes: usize,
    /// How many nodes have not heard yet that the group is lost. They are told as soon as they answer.
    untold: usize,
}

/// How many objects of a group other nodes know of.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostObjects {
    /// Those of which there is a copy.
    copies: u64,
    /// The bytes of these copies.
    bytes: u64,
    /// Those whose values the group alone has: they were too large to be published, or `overlay.mode` is `pointer`.
    without_value: u64,
    /// Those that the group may have, and has not published.
    unpublished: u64,
    /// Deleted ones, which stay deleted.
    deleted: u64,
    /// Whether there may be more: there was no time to count all.
    at_least: bool,
}

impl LostGroup {
    fn of(group: String, loss: &GroupLoss) -> Self {
        let GroupLoss { since, inventory, counted: (counted_by, nodes), not_notified } = *loss;
        let HomeInventory { copies, bytes, pointers, unpublished, deleted, is_partial } = inventory;
        let objects = LostObjects {
            copies,
            bytes,
            without_value: pointers,
            unpublished,
            deleted,
            at_least: is_partial,
        };
        Self {
            group,
            lost_since: since.map(|at| at.0),
            objects,
            counted_by,
            nodes,
            untold: not_notified,
        }
    }
}

/// Declares a group lost for good.
///
/// From then on any node can change its objects again: the newest published copy of each counts, taken over by the group that is asked for it
/// first. This cannot be undone. If members of the group come back, they join other groups anew; what they have goes to the present
/// homes, or to the lost-and-found if it was changed there since. With `dryRun=true` it only counts what other nodes have.
#[utoipa::path(
    post, path = "/nomad/v1/groups/{group}/adopt", operation_id = "adoptGroup", tag = "node",
    params(
        ("group" = String, Path, description = "The group's name", min_length = 1, max_length = 64, pattern = "^[0-9A-Za-z._-]+$"),
        ("dryRun" = Option<bool>, Query, description = "Whether to count only"),
    ),
    responses(
        (status = 200, description = "It is lost, or would be: what is left of it", body = LostGroup),
        BadInput, Missing, PreconditionFailed, Unready
    )
)]
pub async fn adopt(request: RestRequest) -> Response {
    request.respond(declare_lost).await
}

async fn declare_lost(call: &mut Call, request: &RestRequest) -> RestResult {
    let group = request.name()?.into_owned();
    if !is_group_name(&group) {
        let detail = format!(
            "group is {:?}, which is no group's name; `nomad locate ID` shows in which group an object lives",
            shorten(&group)
        );
        return Err(ApiError::invalid("group", detail));
    }
    let dry_run = request.query_flag("dryRun")?.unwrap_or(false);
    let loss = call.adopt_group(&group.as_str().into(), dry_run).await?;
    Ok(response::ok(&LostGroup::of(group, &loss)))
}
