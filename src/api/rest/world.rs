//! The world: the groups' cells, who stands where, and the page that draws them. Also where this node stands.

use std::sync::LazyLock;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderValue, header};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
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
pub static PAGE: RestRoute = RestRoute::get(&["GET /nomad/world"]).with_any_query();

/// The page. It has its script and its style in it, and asks the node that it comes from.
static HTML: &str = include_str!("world.html");

/// What a browser lets the page do: run what stands in it, ask its own node, and nothing else.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = |tag: &str| {
        let begin = format!("<{tag}>");
        let inside = HTML.split_once(&begin).and_then(|(_, rest)| rest.split_once("</"));
        let inside = inside.map_or("", |(inside, _)| inside);
        STANDARD.encode(Sha256::digest(inside.as_bytes()))
    };
    format!(
        "default-src 'none'; connect-src 'self'; img-src data:; script-src 'sha256-{}'; style-src 'sha256-{}'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'self'",
        hash("script"),
        hash("style")
    )
});

/// How many objects stand where. The numbers are good as long as nothing moves; while things do, and of very many objects, they are about
/// right.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DensityStatus {
    /// How many squares there are along each side of the world.
    cells: u16,
    /// The most objects that a page of `within` has: for those who want to see each of them.
    page_size: usize,
    /// The groups that have answered.
    groups: Vec<GroupDensity>,
}

/// How many objects that live in a group stand where.
#[derive(Debug, Serialize, ToSchema)]
pub struct GroupDensity {
    /// The group.
    group: String,
    /// All that stand somewhere.
    objects: u64,
    /// Squares in which there are any, each as its number and how many. They are numbered row by row from the bottom, from the left.
    squares: Vec<[u32; 2]>,
}

/// Shows the world as this node knows it: the cell of each group, and where its members stand.
///
/// Cells are made from what the groups say of themselves, once a second at most. Another node may see them differently for a
/// moment.
#[utoipa::path(
    get, path = "/nomad/v1/world", operation_id = "world", tag = "node",
    responses((status = 200, description = "The world", body = WorldStatus))
)]
pub async fn world(request: RestRequest) -> Response {
    request.respond(async |call, _| Ok(response::ok(&world_status(call).await))).await
}

/// Counts the objects by where they stand, on a grid: for maps.
#[utoipa::path(
    get, path = "/nomad/v1/world/density", operation_id = "worldDensity", tag = "node",
    params(
        ("cells" = Option<u16>, Query, description = "How many squares there are along each side of the world: 1, 2, 4, 8, 16, 32 or 64; absent = 64", minimum = 1, maximum = 64)
    ),
    responses((status = 200, description = "How many objects stand where", body = DensityStatus), BadInput, Unready)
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

/// Answers all methods.
pub async fn position(request: RestRequest) -> Response {
    match request.method().as_str() {
        "PUT" => set_position(request).await,
        _ => get_position(request).await,
    }
}

/// Shows where this node stands.
#[utoipa::path(
    get, path = "/nomad/v1/position", operation_id = "nodePosition", tag = "node",
    responses((status = 200, description = "Its position", body = PositionStatus))
)]
pub async fn get_position(request: RestRequest) -> Response {
    request
        .respond(async |call, _| {
            let here = call.backend().service.view.load().this.position;
            Ok(response::ok(&PositionStatus::of(here)))
        })
        .await
}

/// Has this node stand elsewhere, until it is started again: then it stands where its configuration says.
///
/// With `node.group.migration` on, a node that has walked into the cell of another group moves to that group.
#[utoipa::path(
    put, path = "/nomad/v1/position", operation_id = "setNodePosition", tag = "node",
    request_body = PositionStatus,
    responses((status = 200, description = "Its position as it now is", body = PositionStatus), BadInput, MediaType, Unready)
)]
pub async fn set_position(request: RestRequest) -> Response {
    request.respond(async |call, request| update_position(call, request).await).await
}

async fn update_position(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let members = Members::read(&body)?;
    let coordinate = |name| {
        let missing = || {
            ApiError::invalid(name, format!("{name} is missing; write {{\"x\": 1.5, \"y\": 2}}"))
        };
        members.float(name)?.ok_or_else(missing)
    };
    let view = call.backend().service.view.load_full();
    let position = view.world.position(coordinate("x")?, coordinate("y")?)?;
    let peer = view.this.node.to_string();
    call.control(ControlRequest::PositionOf { peer, position }).await??;
    Ok(response::ok(&PositionStatus::of(position)))
}

/// Shows the map.
pub async fn page(request: RestRequest) -> Response {
    let mut response = Response::new(HTML.into());
    let headers = response.headers_mut();
    let kind = HeaderValue::from_static("text/html; charset=utf-8");
    headers.insert(header::CONTENT_TYPE, kind);
    if let Ok(policy) = HeaderValue::from_str(&POLICY) {
        headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    request.respond_untraced(Ok(response))
}
