//! Spatial query endpoints: objects near a point, and objects within an area.
//!
//! The OpenAPI operations list only the JSON page, because generators decode every response as the
//! first media type. The GeoJSON page is among the document's schemas.

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use utoipa::IntoParams;
use warp::reply::Response;

use super::{
    area_json::{self, AskedArea},
    coordinates,
    json::shorten,
    openapi_parts::{BadInput, MediaType, Missing, ReadModeHeader, TooLarge, Unready},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
    spatial_page::{FeatureCollection, GEOJSON, PlacePage},
};
use crate::{
    area,
    backend::Call,
    error::ApiError,
    spatial::{self, Search, SpatialParams},
};
use nomad_proto::spatial::area::Shape;

pub static NEARBY: RestRoute = RestRoute::get(&["GET /nomad/v1/nearby"]).with_query(&[
    "x", "y", "lon", "lat", "around", "radius", "limit", "prefix", "minZ", "maxZ", "value",
    "cursor", "partial", "count", "format",
]);
pub static WITHIN: RestRoute = RestRoute::new(
    "GET, HEAD, POST",
    &["GET /nomad/v1/within", "POST /nomad/v1/within"],
    BodyKind::Area,
)
.with_query(&[
    "bbox", "geofence", "limit", "prefix", "minZ", "maxZ", "value", "cursor", "partial", "count",
    "format",
]);

/// States whether the result is complete.
pub(super) const COMPLETE: HeaderName = HeaderName::from_static("nomad-complete");

/// The form of a query's result.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
struct ResultQuery {
    /// Return the number of objects instead of the objects; default false. Not with `limit` or
    /// `value`.
    count: Option<bool>,
    /// `geojson` returns a `FeatureCollection`. Default: `json`, unless `Accept` prefers
    /// `application/geo+json`.
    #[param(pattern = "^(json|geojson)$")]
    format: Option<String>,
}

/// Finds the objects near a point or another object, nearest first.
///
/// Give `x` and `y`, `lon` and `lat`, or `around`; and a `radius`, a `limit`, or both. The circle
/// includes its boundary. Each page continues after the last object of the previous one, so an
/// object that does not move meanwhile appears exactly once.
#[utoipa::path(
    get, path = "/nomad/v1/nearby", operation_id = "nearby", tag = "objects",
    params(
        ReadModeHeader,
        ("x" = Option<f64>, Query, description = "The x of the point"),
        ("y" = Option<f64>, Query, description = "The y of the point"),
        ("radius" = Option<f64>, Query, description = "Maximum distance from the point; on Earth, in metres", minimum = 0),
        ("limit" = Option<u32>, Query, description = "Maximum objects per page; default 100, at most limits.pageSize", minimum = 1, maximum = 1000),
        ("prefix" = Option<String>, Query, description = "Only ids with this prefix"),
        ("minZ" = Option<f64>, Query, description = "Minimum height"),
        ("maxZ" = Option<f64>, Query, description = "Maximum height"),
        ("value" = Option<bool>, Query, description = "Include the values; default false"),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
        ("partial" = Option<String>, Query, description = "If too few nodes respond: allow = return a partial result, refuse = 503. Default: allow in fast mode, refuse in safe mode", pattern = "^(allow|refuse)$"),
        ("lon" = Option<f64>, Query, description = "Another name of x"),
        ("lat" = Option<f64>, Query, description = "Another name of y"),
        ("around" = Option<String>, Query, description = "The id of an object whose position is the point, and which is left out. The cursor retains the point"),
        ResultQuery,
    ),
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        BadInput, Missing, Unready
    )
)]
pub async fn nearby(request: RestRequest) -> Response {
    request.respond(async |call, request| run_query(call, request, near(request)?).await).await
}

fn near(request: &RestRequest) -> Result<Search, ApiError> {
    let radius = request.query_float("radius")?;
    let search = match request.query("around")? {
        None => {
            Search::Near { point: coordinates::read(|name| request.query_float(name))?, radius }
        }
        Some(_) if coordinates::POINT_MEMBERS.iter().any(|name| request.has_query(name)) => {
            return Err(ApiError::invalid("around", "around and a point are both given; give one"));
        }
        Some(id) => Search::Around { id: area::id("around", &id)?, radius },
    };
    let is_bounded = ["radius", "limit", "cursor"].iter().any(|name| request.has_query(name));
    if !is_bounded && request.query_flag("count")? != Some(true) {
        let detail = "neither a radius nor a limit is given; give at least one";
        return Err(ApiError::invalid("radius", detail));
    }
    Ok(search)
}

/// Finds the objects in a rectangle or a geofence, ordered by id.
///
/// Give `bbox` or `geofence`.
#[utoipa::path(
    get, path = "/nomad/v1/within", operation_id = "withinBox", tag = "objects",
    params(
        ReadModeHeader,
        ("bbox" = Option<String>, Query, description = "minX,minY,maxX,maxY; the boundary is included. On Earth, it crosses the antimeridian if minX is above maxX", example = "0,0,0.5,0.5"),
        ("limit" = Option<u32>, Query, description = "Maximum objects per page; default 100, at most limits.pageSize", minimum = 1, maximum = 1000),
        ("prefix" = Option<String>, Query, description = "Only ids with this prefix"),
        ("minZ" = Option<f64>, Query, description = "Minimum height"),
        ("maxZ" = Option<f64>, Query, description = "Maximum height"),
        ("value" = Option<bool>, Query, description = "Include the values; default false"),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
        ("partial" = Option<String>, Query, description = "As in nearby", pattern = "^(allow|refuse)$"),
        ("geofence" = Option<String>, Query, description = "The id of an object whose value is a GeoJSON shape"),
        ResultQuery,
    ),
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        BadInput, Missing, Unready
    )
)]
#[expect(dead_code, reason = "OpenAPI only: `within` handles both methods")]
pub fn within_box() {}

/// Finds the objects in a polygon, a circle, a rectangle, a GeoJSON shape or a geofence, ordered by
/// id.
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
        ResultQuery,
    ),
    request_body = AskedArea,
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        BadInput, Missing, TooLarge, MediaType, Unready
    )
)]
pub async fn within(request: RestRequest) -> Response {
    request
        .respond(async |call, request| {
            run_query(call, request, Search::Within(shape(request)?)).await
        })
        .await
}

fn shape(request: &RestRequest) -> Result<Shape, ApiError> {
    let is_post = *request.method() == Method::POST;
    match request.query("geofence")? {
        Some(_) if is_post || request.has_query("bbox") => {
            let other = if is_post { "a body" } else { "bbox" };
            let detail = format!("geofence and {other} are both given; a query has one area");
            Err(ApiError::invalid("geofence", detail))
        }
        Some(id) => Ok(Shape::Geofence(id)),
        None if is_post => area_json::parse(&request.body()?),
        None => bbox(request),
    }
}

fn bbox(request: &RestRequest) -> Result<Shape, ApiError> {
    let text = request.query("bbox")?.unwrap_or_default();
    let numbers: Result<Vec<f64>, _> = text.split(',').map(|part| part.trim().parse()).collect();
    let corners = numbers.ok().and_then(|numbers| <[f64; 4]>::try_from(numbers).ok());
    corners.map(area_json::rectangle).ok_or_else(|| {
        let text = shorten(&text);
        let detail = format!("bbox is {text:?}, but must be four numbers: minX,minY,maxX,maxY");
        ApiError::invalid("bbox", detail)
    })
}

/// Parses a parameter that is one of two words, and returns whether it is the first.
fn is_first(
    request: &RestRequest,
    name: &'static str,
    [first, second]: [&str; 2],
) -> Result<Option<bool>, ApiError> {
    match request.query(name)? {
        Some(text) if text != first && text != second => {
            let detail = format!("{name} is {:?}, but must be {first} or {second}", shorten(&text));
            Err(ApiError::invalid(name, detail))
        }
        text => Ok(text.map(|text| text == first)),
    }
}

/// Returns whether `Accept` names GeoJSON, and gives JSON no higher weight.
fn prefers_geojson(headers: &HeaderMap) -> bool {
    let weight = |wanted: &str| {
        let lists = headers.get_all(header::ACCEPT).into_iter().filter_map(|it| it.to_str().ok());
        let found = lists.flat_map(|list| list.split(',')).find_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            parts.next().filter(|kind| kind.eq_ignore_ascii_case(wanted))?;
            Some(parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
        });
        found.unwrap_or(0.0_f32)
    };
    let geojson = weight(GEOJSON);
    geojson > 0.0 && geojson >= weight("application/json")
}

async fn run_query(call: &mut Call, request: &RestRequest, search: Search) -> RestResult {
    let page_size_max = request.backend().config.limits.page_size as u64;
    let is_geojson = is_first(request, "format", ["geojson", "json"])?
        .unwrap_or_else(|| prefers_geojson(request.headers()));
    let params = SpatialParams {
        search,
        prefix: request.query("prefix")?.unwrap_or_default(),
        heights: (request.query_float("minZ")?, request.query_float("maxZ")?),
        limit: request.query_number("limit", 1..=page_size_max)?.map(|limit| limit as usize),
        cursor: request.query("cursor")?.unwrap_or_default(),
        with_values: request.query_flag("value")?.unwrap_or_default(),
        is_count: request.query_flag("count")?.unwrap_or_default(),
        partial: is_first(request, "partial", ["allow", "refuse"])?,
    };
    let found = spatial::find(call, params, request.retrieval_mode()?).await?;
    let mut response = match is_geojson {
        true => response::ok(&FeatureCollection::of(PlacePage::of(&found), |next| {
            request.page_url(next)
        })),
        false => response::ok(&PlacePage::of(&found)),
    };
    let headers = response.headers_mut();
    if is_geojson {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(GEOJSON));
    }
    let complete = if found.is_complete { "true" } else { "false" };
    headers.insert(COMPLETE, HeaderValue::from_static(complete));
    request.set_world(headers);
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}
