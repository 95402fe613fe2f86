//! Endpoints for the world: cells, object density and this node's position.

use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    coordinates,
    json::Members,
    openapi_parts::{BadInput, MediaType, Unready},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    backend::Call,
    error::ApiError,
    status::PositionStatus,
    world::{WorldStatus, world_status},
};
use nomad_core::{group::control::ControlRequest, home::GroupName, spatial::Density};

pub static WORLD: RestRoute = RestRoute::get(&["GET /nomad/v1/world"]);
pub static DENSITY: RestRoute =
    RestRoute::get(&["GET /nomad/v1/world/density"]).with_query(&["cells"]);
pub static POSITION: RestRoute = RestRoute::new(
    "GET, HEAD, PUT",
    &["GET /nomad/v1/position", "PUT /nomad/v1/position"],
    BodyKind::Small,
);

/// Object counts on a grid. They are exact at rest, and approximate while objects move or if there
/// are very many.
#[derive(Debug, Serialize, ToSchema)]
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
#[derive(Debug, Serialize, ToSchema)]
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
#[utoipa::path(
    get, path = "/nomad/v1/world", operation_id = "world", tag = "node",
    responses((status = 200, description = "The world", body = WorldStatus))
)]
pub async fn world(request: RestRequest) -> Response {
    request.respond(async |call, _| Ok(response::ok(&world_status(call).await))).await
}

/// Counts objects by position on a grid, for maps.
#[utoipa::path(
    get, path = "/nomad/v1/world/density", operation_id = "worldDensity", tag = "node",
    params(
        ("cells" = Option<u16>, Query, description = "Grid squares along each side of the world: 1, 2, 4, 8, 16, 32 or 64; default 64", minimum = 1, maximum = 64)
    ),
    responses((status = 200, description = "Object counts per square", body = DensityStatus), BadInput, Unready)
)]
pub async fn density(request: RestRequest) -> Response {
    request
        .respond(async |call, request| {
            let side = request.query_number("cells", 1..=64)?.unwrap_or(64);
            if !side.is_power_of_two() {
                let detail = format!("cells is {side}, but must be 1, 2, 4, 8, 16, 32 or 64");
                return Err(ApiError::invalid("cells", detail));
            }
            let (side, page_size) = (side as u16, call.backend().config.limits.page_size);
            let counted = call.densities().await?;
            let group = |(group, density): (&GroupName, &Density)| GroupDensity {
                group: group.as_ref().to_owned(),
                objects: density.total(),
                squares: density.squares(side).into_iter().map(|(at, n)| [at.into(), n]).collect(),
            };
            let groups = counted.iter().map(group).collect();
            Ok(response::ok(&DensityStatus { cells: side, page_size, groups }))
        })
        .await
}

/// Dispatches by method.
pub async fn position(request: RestRequest) -> Response {
    match request.method().as_str() {
        "PUT" => set_position(request).await,
        _ => get_position(request).await,
    }
}

/// Returns this node's position.
#[utoipa::path(
    get, path = "/nomad/v1/position", operation_id = "nodePosition", tag = "node",
    responses((status = 200, description = "The node's position", body = PositionStatus))
)]
pub async fn get_position(request: RestRequest) -> Response {
    request
        .respond(async |call, _| {
            let here = call.backend().service.view.load().this.position;
            Ok(response::ok(&PositionStatus::of(here)))
        })
        .await
}

/// Sets this node's position. A restart resets it to the configured one.
///
/// With `node.group.migration` on, a node that enters another group's cell migrates to that group.
#[utoipa::path(
    put, path = "/nomad/v1/position", operation_id = "setNodePosition", tag = "node",
    request_body = PositionStatus,
    responses((status = 200, description = "The new position", body = PositionStatus), BadInput, MediaType, Unready)
)]
pub async fn set_position(request: RestRequest) -> Response {
    request.respond(async |call, request| update_position(call, request).await).await
}

async fn update_position(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let members = Members::read(&body)?;
    let at = coordinates::read(|name| members.float(name))?;
    let view = call.backend().service.view.load_full();
    let position = view.world.position(at.x, at.y)?;
    let peer = view.this.node.to_string();
    call.control(ControlRequest::PositionOf { peer, position }).await??;
    Ok(response::ok(&PositionStatus::of(position)))
}
