//! Endpoints for the world: cells, object density and this node's position.

use serde::Serialize;

#[cfg(test)]
use crate::world::WorldStatus;
use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::{coordinates, fields::parameters, json::JsonFields},
        request::{RestRequest, RestResult},
        response,
    },
    status::PositionStatus,
    world::world_status,
};
use nomad_core::{group::control::ControlRequest, home::GroupName, spatial::Density};

parameters! {
    /// The grid of a density.
    pub struct DensityQuery in Query {
        /// Grid squares along each side of the world: 1, 2, 4, 8, 16, 32 or 64; default 64.
        #[cfg_attr(test, param(value_type = Option<u16>, minimum = 1, maximum = 64))]
        "cells" => cells: Option<u64> = query_number(1..=64),
    }
}

/// Object counts on a grid. They are exact at rest, and approximate while objects move or if there
/// are very many.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct DensityStatus {
    /// Grid squares along each side of the world.
    cells: u16,
    /// Maximum page size of `within`, for clients that go on to fetch the objects.
    page_size: usize,
    /// The groups that responded.
    groups: Vec<GroupDensity>,
}

/// Object counts of one group.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct GroupDensity {
    /// The group's name.
    group: String,
    /// Total number of its objects that have a position.
    objects: u64,
    /// The non-empty squares, each as index and count. Indexes run row by row from the bottom left.
    squares: Vec<[u32; 2]>,
}

/// Returns the world as this node knows it: each group's cell and the positions of its members.
///
/// Cells are computed from this node's copy of the network table. Other nodes may briefly see
/// different cells.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/world", operation_id = "world", tag = "node",
    responses((status = 200, description = "The world", body = WorldStatus))
))]
pub async fn world(call: &mut Call, _: &RestRequest) -> RestResult {
    Ok(response::ok(&world_status(call).await))
}

/// Counts objects by position on a grid, for maps.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/world/density", operation_id = "worldDensity", tag = "node",
    params(DensityQuery),
    responses((status = 200, description = "Object counts per square", body = DensityStatus), (status = 400), (status = 503))
))]
pub async fn density(call: &mut Call, request: &RestRequest) -> RestResult {
    let side = DensityQuery::read(request)?.cells.unwrap_or(64);
    if !side.is_power_of_two() {
        let detail = format!("cells is {side}, but must be 1, 2, 4, 8, 16, 32 or 64");
        return Err(ApiError::invalid("cells", detail));
    }
    let (side, page_size) = (side as u16, call.backend().config.limits.page_size);
    let counted = call.search().densities().await?;
    let group = |(group, density): (&GroupName, &Density)| GroupDensity {
        group: group.as_ref().to_owned(),
        objects: density.total(),
        squares: density.squares(side).into_iter().map(|(at, n)| [at.into(), n]).collect(),
    };
    let groups = counted.iter().map(group).collect();
    Ok(response::ok(&DensityStatus { cells: side, page_size, groups }))
}

/// Returns this node's position.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/position", operation_id = "nodePosition", tag = "node",
    responses((status = 200, description = "The node's position", body = PositionStatus))
))]
pub async fn get_position(call: &mut Call, _: &RestRequest) -> RestResult {
    let here = call.backend().service.view.load().this.position;
    Ok(response::ok(&PositionStatus::of(here)))
}

/// Sets this node's position. A restart resets it to the configured one.
///
/// With `node.group.migration` on, a node that enters another group's cell migrates to that group.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/position", operation_id = "setNodePosition", tag = "node",
    request_body = PositionStatus,
    responses(
        (status = 200, description = "The new position", body = PositionStatus),
        (status = 400), (status = 415), (status = 503)
    )
))]
pub async fn set_position(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let json_fields = JsonFields::read(&body)?;
    let at = coordinates::read(&json_fields)?;
    let view = call.backend().service.view.load_full();
    let position = view.world.position(at.x, at.y)?;
    let peer = view.this.node.to_string();
    call.control(ControlRequest::PositionOf { peer, position }).await??;
    Ok(response::ok(&PositionStatus::of(position)))
}
