//! Parses a watch from the query of a URL.

use http::Method;
use utoipa::IntoParams;

use super::{WATCH, json_request};
use crate::{
    error::ApiError,
    rest::{area_json, json::shorten, request::RestRequest},
};
use nomad_proto::spatial::{
    Area, Around, Circle, Corner, Filter, Polygon, Ring, Start, area::Shape,
};

/// The selector of a watch.
#[derive(IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct SelectorQuery {
    /// The objects with these ids, whether or not they exist yet; at most 1,000.
    id: Option<Vec<String>>,
    /// The objects in a rectangle: minX,minY,maxX,maxY. On Earth, it crosses the antimeridian if
    /// minX is above maxX.
    bbox: Option<String>,
    /// The objects in a circle: x,y,radius. On Earth: longitude, latitude and metres.
    circle: Option<String>,
    /// The objects in a polygon: x,y,x,y,...
    polygon: Option<String>,
    /// The objects within `radius` of this object, which may move.
    around: Option<String>,
    /// The radius for `around`.
    radius: Option<f64>,
    /// The objects in the GeoJSON shape that is this object's value, which may change.
    geofence: Option<String>,
}

/// The filters and the options of a watch.
#[derive(IntoParams)]
#[into_params(parameter_in = Query, rename_all = "camelCase")]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct OptionsQuery {
    /// Only ids with this prefix. Without another selector, all such objects; it may be empty.
    prefix: Option<String>,
    /// Minimum height.
    min_z: Option<f64>,
    /// Maximum height.
    max_z: Option<f64>,
    /// Include values of up to 16 KiB; default false.
    value: Option<bool>,
    /// Report the objects that match at the start; default true.
    snapshot: Option<bool>,
    /// The token of a bookmark, to continue an earlier watch with the same selector and filters.
    token: Option<String>,
    /// Maximum `put` and `move` events per second and object.
    max_hz: Option<f64>,
    /// For `circle` and `around`: an object exits only at the radius times one plus this; 0 to 1.
    margin: Option<f64>,
    /// How long an object must stay inside an area before it enters, and outside before it exits.
    dwell_ms: Option<u32>,
    /// The kinds of object events, separated by commas: put, move, delete, expire, enter, exit,
    /// inside. Default: all but inside.
    kinds: Option<String>,
    /// For `circle` and `around`: rates by distance, innermost first, as radius:hz,radius:hz.
    rings: Option<String>,
    /// Include the versions in `move` events; default false.
    versions: Option<bool>,
}

/// The parameters of which a watch has at most one.
const SELECTORS: [&str; 6] = ["id", "bbox", "circle", "polygon", "around", "geofence"];

pub fn no_selector_error() -> ApiError {
    let detail = "the watch has no selector; give id, bbox, circle, polygon, geofence, around with \
                  radius, or prefix, which may be empty to watch everything";
    ApiError::invalid("query", detail)
}

/// Returns the watch that the query and the body describe; `None` if there are neither.
pub fn start(request: &RestRequest) -> Result<Option<Start>, ApiError> {
    let is_given = |name: &&str| request.has_query(name);
    let body = (*request.method() == Method::POST).then_some("body");
    let selectors: Vec<_> =
        body.into_iter().chain(SELECTORS.into_iter().filter(is_given)).collect();
    if let [first, second, ..] = selectors[..] {
        let detail = format!("{first} and {second} are both given; a watch has one selector");
        return Err(ApiError::invalid(second, detail));
    }
    if selectors.is_empty() && !request.has_query("prefix") {
        let has_options = WATCH.query.unwrap_or_default().iter().any(is_given);
        return if has_options { Err(no_selector_error()) } else { Ok(None) };
    }
    let filter = Filter {
        prefix: request.query("prefix")?.unwrap_or_default(),
        min_z: request.query_float("minZ")?,
        max_z: request.query_float("maxZ")?,
        value: request.query_flag("value")?.unwrap_or_default(),
        ..Filter::default()
    };
    let last_event = request.header("last-event-id")?.filter(|token| !token.is_empty());
    let kinds = request.query("kinds")?;
    let kinds = kinds.iter().flat_map(|names| names.split(',')).map(json_request::kind);
    let dwell_ms = request.query_number("dwellMs", 0..=u32::MAX.into())?;
    Ok(Some(Start {
        ids: request.query_all("id")?,
        filter: Some(filter),
        area: shape(request)?.map(|shape| Area { shape: Some(shape) }),
        token: last_event.map(str::to_owned).or(request.query("token")?).unwrap_or_default(),
        snapshot: request.query_flag("snapshot")?,
        max_hz: request.query_float("maxHz")?.unwrap_or_default(),
        margin: request.query_float("margin")?.unwrap_or_default(),
        dwell_ms: dwell_ms.unwrap_or_default() as u32,
        kinds: kinds.collect::<Result<_, _>>()?,
        rings: rings(request)?,
        watch: 0,
        versions: request.query_flag("versions")?.unwrap_or_default(),
    }))
}

fn shape(request: &RestRequest) -> Result<Option<Shape>, ApiError> {
    let around = match (request.query("around")?, request.query_float("radius")?) {
        (Some(object_id), Some(radius)) => Some(Shape::Around(Around { object_id, radius })),
        (None, None) => None,
        (Some(_), None) => {
            return Err(ApiError::invalid("radius", "radius is missing; around needs one"));
        }
        (None, Some(_)) => {
            let detail = "radius goes with around; for a fixed circle, give circle=x,y,radius";
            return Err(ApiError::invalid("radius", detail));
        }
    };
    let bbox = parse(request, "bbox", "four numbers: minX,minY,maxX,maxY", |text| {
        numbers(text, ',')?.try_into().ok().map(area_json::rectangle)
    })?;
    let circle = parse(request, "circle", "three numbers: x,y,radius", |text| {
        let [x, y, radius] = numbers(text, ',')?.try_into().ok()?;
        Some(Shape::Circle(Circle { x, y, radius }))
    })?;
    let polygon = parse(request, "polygon", "pairs of numbers: x,y,x,y,x,y", |text| {
        let numbers = numbers(text, ',')?;
        let (pairs, []) = numbers.as_chunks::<2>() else { return None };
        let corners = pairs.iter().map(|&[x, y]| Corner { x, y }).collect();
        Some(Shape::Polygon(Polygon { corners }))
    })?;
    if *request.method() == Method::POST {
        return area_json::parse(&request.body()?).map(Some);
    }
    Ok(around.or(bbox).or(circle).or(polygon).or(request.query("geofence")?.map(Shape::Geofence)))
}

fn rings(request: &RestRequest) -> Result<Vec<Ring>, ApiError> {
    let ring = |text: &str| {
        let [radius, hz] = numbers(text, ':')?.try_into().ok()?;
        Some(Ring { radius, hz })
    };
    let form = "pairs of radius and rate, such as 50:20,200:2";
    let rings = parse(request, "rings", form, |text| text.split(',').map(ring).collect())?;
    Ok(rings.unwrap_or_default())
}

/// Parses a parameter, if present. `form` describes a valid value.
fn parse<T>(
    request: &RestRequest,
    name: &'static str,
    form: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    let Some(text) = request.query(name)? else { return Ok(None) };
    parse(&text).map(Some).ok_or_else(|| {
        ApiError::invalid(name, format!("{name} is {:?}, but must be {form}", shorten(&text)))
    })
}

fn numbers(text: &str, separator: char) -> Option<Vec<f64>> {
    let number = |part: &str| part.trim().parse().ok().filter(|number: &f64| number.is_finite());
    text.split(separator).map(number).collect()
}
