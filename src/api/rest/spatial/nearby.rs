//! Spatial query endpoints: objects near a point or within an area, and shapes that meet an area.
//!
//! The OpenAPI operations list only the JSON page, because generators decode every response as the
//! first media type. The GeoJSON page is among the document's schemas.

use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use nomad_proto::spatial::{Circle, area::Shape};

use super::{
    antimeridian,
    parameters::{
        AreaQuery, FilterQuery, FormatQuery, NearQuery, PageQuery, PointQuery, PositionQuery,
    },
    spatial_page::{Feature, FeatureCollection, GEOJSON, PlacePage, value_bytes},
};
#[cfg(test)]
use crate::rest::parsing::{area_json::AskedArea, common::ReadModeHeader};
use crate::{
    backend::Call,
    error::ApiError,
    parsers,
    rest::{
        parsing::{area_json, coordinates},
        request::{RestRequest, RestResult},
        response,
    },
    spatial,
    spatial::Search,
};

/// States whether the result is complete.
pub(crate) const COMPLETE: HeaderName = HeaderName::from_static("nomad-complete");

/// Finds the objects near a point or another object, nearest first.
///
/// Give `x` and `y`, `lon` and `lat`, or `around`; and a `radius`, a `limit`, or both. The circle
/// includes its boundary. Each page continues after the last object of the previous one, so an
/// object that does not move meanwhile appears exactly once.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/nearby", operation_id = "nearby", tag = "objects",
    params(ReadModeHeader, NearQuery, FilterQuery, PositionQuery, PageQuery, FormatQuery),
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn nearby(call: &mut Call, request: &RestRequest) -> RestResult {
    run_query(call, request, near(request)?).await
}

fn near(request: &RestRequest) -> Result<Search, ApiError> {
    let search = NearQuery::read(request)?.search()?;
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
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/within", operation_id = "withinBox", tag = "objects",
    params(ReadModeHeader, AreaQuery, FilterQuery, PositionQuery, PageQuery, FormatQuery),
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn within_box(call: &mut Call, request: &RestRequest) -> RestResult {
    within(call, request).await
}

/// Finds the objects in a polygon, a circle, a rectangle, a GeoJSON shape or a geofence, ordered by
/// id.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/within", operation_id = "within", tag = "objects",
    params(ReadModeHeader, FilterQuery, PositionQuery, PageQuery, FormatQuery),
    request_body = AskedArea,
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        (status = 400), (status = 404), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn within(call: &mut Call, request: &RestRequest) -> RestResult {
    run_query(call, request, Search::Within(shape(request).await?)).await
}

/// Finds the shapes that contain a point, or meet a circle, a rectangle or a geofence, ordered by id.
///
/// A shape is an object with the content type `application/geo+json` and a valid geometry. Give `x` and `y`,
/// `lon` and `lat`, `bbox`, or `geofence`. Borders count.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/intersects", operation_id = "intersectsPoint", tag = "objects",
    params(ReadModeHeader, PointQuery, AreaQuery, FilterQuery, PageQuery, FormatQuery, antimeridian::AntimeridianQuery),
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn intersects_point(call: &mut Call, request: &RestRequest) -> RestResult {
    intersects(call, request).await
}

/// Finds the shapes that meet a polygon, a circle, a rectangle, a GeoJSON shape or a geofence, ordered by id.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/intersects", operation_id = "intersects", tag = "objects",
    params(ReadModeHeader, FilterQuery, PageQuery, FormatQuery, antimeridian::AntimeridianQuery),
    request_body = AskedArea,
    responses(
        (status = 200, description = "A page; as `application/geo+json`, a `FeatureCollection`", body = PlacePage, headers(("Nomad-Complete" = bool))),
        (status = 400), (status = 404), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn intersects(call: &mut Call, request: &RestRequest) -> RestResult {
    let has_area = *request.method() == Method::POST
        || AreaQuery::NAMES.iter().any(|it| request.has_query(it));
    let shape = match (PointQuery::NAMES.iter().find(|it| request.has_query(it)), has_area) {
        (Some(name), true) => {
            return Err(ApiError::invalid(
                name,
                format!("{name} and an area are both given; give one"),
            ));
        }
        (None, true) => shape(request).await?,
        (None, false) => {
            return Err(ApiError::invalid(
                "x",
                "no place is given; give x and y, lon and lat, bbox, or geofence",
            ));
        }
        (Some(_), false) => {
            let PointQuery { x, y, lon, lat, radius } = PointQuery::read(request)?;
            let at = coordinates::point((x, y), (lon, lat))?;
            Shape::Circle(Circle { x: at.x, y: at.y, radius: radius.unwrap_or_default() })
        }
    };
    run_query(call, request, Search::Intersects(shape)).await
}

pub async fn shape(request: &RestRequest) -> Result<Shape, ApiError> {
    let is_post = *request.method() == Method::POST;
    let AreaQuery { bbox, geofence } = AreaQuery::read(request)?;
    match geofence {
        Some(_) if is_post || bbox.is_some() => {
            let other = if is_post { "a body" } else { "bbox" };
            let detail = format!("geofence and {other} are both given; a query has one area");
            Err(ApiError::invalid("geofence", detail))
        }
        Some(id) => Ok(Shape::Geofence(id)),
        None if is_post => Box::pin(area_json::parse_body(request.body()?)).await,
        None => rectangle(&bbox.unwrap_or_default()),
    }
}

fn rectangle(text: &str) -> Result<Shape, ApiError> {
    let numbers: Result<Vec<f64>, _> = text.split(',').map(|part| part.trim().parse()).collect();
    let corners = numbers.ok().and_then(|numbers| <[f64; 4]>::try_from(numbers).ok());
    corners.map(area_json::rectangle).ok_or_else(|| {
        let text = crate::rest::parsing::json::shorten(text);
        let detail = format!("bbox is {text:?}, but must be four numbers: minX,minY,maxX,maxY");
        ApiError::invalid("bbox", detail)
    })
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
    let filter = FilterQuery::read(request)?;
    let page = PageQuery::read(request)?;
    let is_geojson = FormatQuery::read(request)?.is_geojson;
    let is_geojson = is_geojson.unwrap_or_else(|| prefers_geojson(request.headers()));
    let has_shapes = matches!(search, Search::Intersects(_));
    let is_cut = has_shapes && antimeridian::is_requested(request, false)?;
    let mut params = page.into_params(search, filter, &PositionQuery::read(request)?)?;
    let with_values = params.filter.value;
    // The geometry of a shape is in its value.
    params.filter.value |= is_geojson && has_shapes && !params.filter.count;
    let mut found = spatial::find(call, params, request.retrieval_mode()?).await?;
    if *request.method() == Method::POST {
        found
            .warnings
            .extend(Box::pin(area_json::warning(request.body().unwrap_or_default())).await);
    }
    let complete = if found.is_complete { "true" } else { "false" };
    let mut response = if is_geojson {
        let next_url = found.next.as_deref().map(|next| request.page_url(next));
        parsers::run(value_bytes(&found.items), move || {
            let feature = |item| match has_shapes {
                true => Feature::of_shape(item, with_values).cut_if(is_cut),
                false => Feature::of_position(item),
            };
            Ok(response::ok(&FeatureCollection::of(PlacePage::of(&found), feature, next_url)))
        })
        .await?
    } else {
        let mut text = Vec::new();
        PlacePage::of(&found).write(&mut text);
        response::json_text(StatusCode::OK, text)
    };
    let headers = response.headers_mut();
    if is_geojson {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(GEOJSON));
    }
    headers.insert(COMPLETE, HeaderValue::from_static(complete));
    request.set_world(headers);
    headers.insert(header::VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}
