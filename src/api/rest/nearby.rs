//! Spatial query endpoints: objects near a point, and objects within an area.

use std::sync::Arc;

use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    json::shorten,
    object_json::{AsText, Base64, PointJson},
    openapi_parts::{BadInput, MediaType, ReadModeHeader, Unready},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    backend::Call,
    error::ApiError,
    spatial::{self, SpatialHit, SpatialHits, SpatialParams},
};
use nomad_core::{
    model::object::Version,
    world::{Bounds, Circle, Position, Shape},
};

pub static NEARBY: RestRoute = RestRoute::get(&["GET /nomad/v1/nearby"]).with_query(&[
    "x", "y", "radius", "limit", "prefix", "minZ", "maxZ", "value", "cursor", "partial",
]);
pub static WITHIN: RestRoute = RestRoute::new(
    "GET, HEAD, POST",
    &["GET /nomad/v1/within", "POST /nomad/v1/within"],
    BodyKind::Object,
)
.with_query(&["bbox", "limit", "prefix", "minZ", "maxZ", "value", "cursor", "partial"]);

/// States whether the result is complete.
const COMPLETE: HeaderName = HeaderName::from_static("nomad-complete");

/// A page of spatial query results.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacePage<'a> {
    /// The objects: nearest first for `nearby`, by id for `within`.
    items: Vec<PlaceItem<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
    /// Whether all matching objects could be found. A complete result is exact while nothing moves.
    complete: bool,
    /// The groups that were queried because they may have objects in the area.
    groups: Vec<AskedGroup<'a>>,
    /// Age in milliseconds of the oldest group advertisement, whose extent a fast query uses to
    /// skip groups; 0 if there is none.
    directory_age_ms: u64,
    /// Probable errors in the query, such as an area outside the world.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// An object and its position.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlaceItem<'a> {
    /// The object's id.
    id: &'a str,
    /// The version of its value.
    #[schema(value_type = String)]
    version: AsText<Version>,
    /// Its position.
    position: PointJson,
    /// The version of its last move.
    #[schema(value_type = String)]
    position_version: AsText<Version>,
    /// Its distance from the query point.
    #[serde(skip_serializing_if = "Option::is_none")]
    distance: Option<f64>,
    /// Its home group.
    #[schema(value_type = String)]
    home: &'a str,
    /// Its value in standard base64, if values were requested and the object still exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = Byte)]
    value: Option<Base64<'a>>,
}

/// A group that was queried.
#[derive(Debug, Serialize, ToSchema)]
pub struct AskedGroup<'a> {
    /// The group's name.
    name: &'a str,
    /// `answered`, `partial` (too few of its members responded), `timeout` or `unreachable`.
    state: &'static str,
}

/// An area. Set exactly one field.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AskedArea {
    /// The 3 to 1,000 vertices of a polygon that does not intersect itself, each as x and y.
    #[schema(min_items = 3, max_items = 1000)]
    polygon: Option<Vec<[f64; 2]>>,
    /// All points within a radius of a centre.
    circle: Option<AskedCircle>,
    /// A rectangle: minX, minY, maxX, maxY.
    bbox: Option<[f64; 4]>,
}

/// A circle.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AskedCircle {
    /// The x of its centre.
    x: f64,
    /// The y of its centre.
    y: f64,
    /// Its radius.
    #[schema(minimum = 0)]
    radius: f64,
}

/// Finds the objects near a point, nearest first.
///
/// Give a `radius`, a `limit`, or both. The circle includes its boundary. Each page continues after
/// the last object of the previous one, so an object that does not move meanwhile appears exactly
/// once.
#[utoipa::path(
    get, path = "/nomad/v1/nearby", operation_id = "nearby", tag = "objects",
    params(
        ReadModeHeader,
        ("x" = f64, Query, description = "The x of the point"),
        ("y" = f64, Query, description = "The y of the point"),
        ("radius" = Option<f64>, Query, description = "Maximum distance from the point", minimum = 0),
        ("limit" = Option<u32>, Query, description = "Maximum objects per page; default 100, at most limits.pageSize", minimum = 1, maximum = 1000),
        ("prefix" = Option<String>, Query, description = "Only ids with this prefix"),
        ("minZ" = Option<f64>, Query, description = "Minimum height"),
        ("maxZ" = Option<f64>, Query, description = "Maximum height"),
        ("value" = Option<bool>, Query, description = "Include the values; default false"),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
        ("partial" = Option<String>, Query, description = "If too few nodes respond: allow = return a partial result, refuse = 503. Default: allow in fast mode, refuse in safe mode", pattern = "^(allow|refuse)$"),
    ),
    responses((status = 200, description = "A page", body = PlacePage, headers(("Nomad-Complete" = bool))), BadInput, Unready)
)]
pub async fn nearby(request: RestRequest) -> Response {
    request
        .respond(async |call, request| {
            let coordinate = |name| {
                request.query_float(name)?.ok_or_else(|| {
                    ApiError::invalid(name, format!("{name} is missing; give x and y"))
                })
            };
            let centre = Position { x: coordinate("x")?, y: coordinate("y")? };
            let radius = request.query_float("radius")?;
            let shape = radius.map(|radius| Shape::Circle(Circle { centre, radius }));
            if shape.is_none()
                && request.query("limit")?.is_none()
                && request.query("cursor")?.is_none()
            {
                let detail = "neither a radius nor a limit is given; give at least one";
                return Err(ApiError::invalid("radius", detail));
            }
            run_query(call, request, (Some(centre), shape)).await
        })
        .await
}

/// Finds the objects in a rectangle, ordered by id.
#[utoipa::path(
    get, path = "/nomad/v1/within", operation_id = "withinBox", tag = "objects",
    params(
        ReadModeHeader,
        ("bbox" = String, Query, description = "minX,minY,maxX,maxY; the boundary is included", example = "0,0,0.5,0.5"),
        ("limit" = Option<u32>, Query, description = "Maximum objects per page; default 100, at most limits.pageSize", minimum = 1, maximum = 1000),
        ("prefix" = Option<String>, Query, description = "Only ids with this prefix"),
        ("minZ" = Option<f64>, Query, description = "Minimum height"),
        ("maxZ" = Option<f64>, Query, description = "Maximum height"),
        ("value" = Option<bool>, Query, description = "Include the values; default false"),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
        ("partial" = Option<String>, Query, description = "As in nearby", pattern = "^(allow|refuse)$"),
    ),
    responses((status = 200, description = "A page", body = PlacePage, headers(("Nomad-Complete" = bool))), BadInput, Unready)
)]
#[expect(dead_code, reason = "OpenAPI only: `within` handles both methods")]
pub fn within_box() {}

/// Finds the objects in a polygon, a circle or a rectangle, ordered by id.
#[utoipa::path(
    post, path = "/nomad/v1/within", operation_id = "within", tag = "objects",
    params(
        ReadModeHeader,
        ("limit" = Option<u32>, Query, description = "Maximum objects per page; default 100, at most limits.pageSize", minimum = 1, maximum = 1000),
        ("prefix" = Option<String>, Query, description = "Only ids with this prefix"),
        ("minZ" = Option<f64>, Query, description = "Minimum height"),
        ("maxZ" = Option<f64>, Query, description = "Maximum height"),
        ("value" = Option<bool>, Query, description = "Include the values; default false"),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
        ("partial" = Option<String>, Query, description = "As in nearby", pattern = "^(allow|refuse)$"),
    ),
    request_body = AskedArea,
    responses((status = 200, description = "A page", body = PlacePage, headers(("Nomad-Complete" = bool))), BadInput, MediaType, Unready)
)]
pub async fn within(request: RestRequest) -> Response {
    request
        .respond(async |call, request| {
            let shape =
                if *request.method() == Method::POST { body(request)? } else { bbox(request)? };
            run_query(call, request, (None, Some(shape))).await
        })
        .await
}

fn point([x, y]: [f64; 2]) -> Position {
    Position { x, y }
}

fn rectangle([min_x, min_y, max_x, max_y]: [f64; 4]) -> Shape {
    Shape::Box(Bounds { min: point([min_x, min_y]), max: point([max_x, max_y]) })
}

fn bbox(request: &RestRequest) -> Result<Shape, ApiError> {
    let text = request.query("bbox")?.unwrap_or_default();
    let numbers: Result<Vec<f64>, _> = text.split(',').map(|part| part.trim().parse()).collect();
    let corners = numbers.ok().and_then(|numbers| <[f64; 4]>::try_from(numbers).ok());
    corners.map(rectangle).ok_or_else(|| {
        let text = shorten(&text);
        let detail = format!("bbox is {text:?}, but must be four numbers: minX,minY,maxX,maxY");
        ApiError::invalid("bbox", detail)
    })
}

fn body(request: &RestRequest) -> Result<Shape, ApiError> {
    let body = request.body()?;
    let wanted =
        r#"{"polygon":[[x,y],..]}, {"circle":{"x":..,"y":..,"radius":..}} or {"bbox":[..]}"#;
    let refused = |why: &str| ApiError::invalid("body", format!("{why}; send {wanted}"));
    let area: AskedArea = serde_json::from_slice(&body)
        .map_err(|error| refused(&format!("the body is not a valid area: {error}")))?;
    match area {
        AskedArea { polygon: Some(corners), circle: None, bbox: None } => {
            Ok(Shape::Polygon(corners.into_iter().map(point).collect()))
        }
        AskedArea { polygon: None, circle: Some(AskedCircle { x, y, radius }), bbox: None } => {
            Ok(Shape::Circle(Circle { centre: Position { x, y }, radius }))
        }
        AskedArea { polygon: None, circle: None, bbox: Some(corners) } => Ok(rectangle(corners)),
        _ => Err(refused("the body must have exactly one area")),
    }
}

async fn run_query(
    call: &mut Call,
    request: &RestRequest,
    (from, shape): (Option<Position>, Option<Shape>),
) -> RestResult {
    let page_size_max = request.backend().config.limits.page_size as u64;
    let partial = match request.query("partial")?.as_deref() {
        None => None,
        Some("allow") => Some(true),
        Some("refuse") => Some(false),
        Some(other) => {
            let detail = format!("partial is {:?}, but must be allow or refuse", shorten(other));
            return Err(ApiError::invalid("partial", detail));
        }
    };
    let params = SpatialParams {
        from,
        shape,
        prefix: request.query("prefix")?.unwrap_or_default(),
        heights: (request.query_float("minZ")?, request.query_float("maxZ")?),
        limit: request.query_number("limit", 1..=page_size_max)?.map(|limit| limit as usize),
        cursor: request.query("cursor")?.unwrap_or_default(),
        with_values: request.query_flag("value")?.unwrap_or_default(),
        partial,
    };
    let found = spatial::find(call, params, request.retrieval_mode()?).await?;
    let mut response = response::json(StatusCode::OK, &PlacePage::of(&found));
    let complete = if found.is_complete { "true" } else { "false" };
    response.headers_mut().insert(COMPLETE, HeaderValue::from_static(complete));
    Ok(response)
}

impl<'a> PlacePage<'a> {
    fn of(found: &'a SpatialHits) -> Self {
        let item = |SpatialHit { object, distance, home, value }: &'a SpatialHit| PlaceItem {
            id: object.id.as_str(),
            version: AsText(object.version),
            position: PointJson { x: object.at.x, y: object.at.y, z: object.z },
            position_version: AsText(object.moved),
            distance: *distance,
            home,
            value: value.as_deref().map(Base64),
        };
        let group = |(name, state): &'a (Arc<str>, &'static str)| AskedGroup { name, state };
        Self {
            items: found.items.iter().map(item).collect(),
            next: found.next.clone(),
            complete: found.is_complete,
            groups: found.groups.iter().map(group).collect(),
            directory_age_ms: found.directory_age_ms,
            warnings: found.warnings.clone(),
        }
    }
}
