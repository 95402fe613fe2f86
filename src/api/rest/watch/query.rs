//! Parses a watch from the query of a URL.

use http::Method;

use super::json_request;
use crate::{
    error::ApiError,
    rest::{
        parsing::{area_json, fields::parameters},
        request::RestRequest,
        spatial::parameters::FilterQuery,
    },
};
use nomad_proto::spatial::{Area, Around, Circle, Corner, Polygon, Ring, Start, area::Shape};

parameters! {
    /// The selector of a watch.
    pub struct SelectorQuery in Query {
        /// The objects with these ids, whether or not they exist yet; at most 1,000.
        #[cfg_attr(test, param(value_type = Option<Vec<String>>))]
        "id" => id: Vec<String> = query_all,
        /// The objects in a rectangle: minX,minY,maxX,maxY. On Earth, it crosses the antimeridian if
        /// minX is above maxX.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "bbox" => bbox: Option<Shape> = query_parsed("four numbers: minX,minY,maxX,maxY", rectangle),
        /// The objects in a circle: x,y,radius. On Earth: longitude, latitude and metres.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "circle" => circle: Option<Shape> = query_parsed("three numbers: x,y,radius", circle),
        /// The objects in a polygon: x,y,x,y,...
        #[cfg_attr(test, param(value_type = Option<String>))]
        "polygon" => polygon: Option<Shape> = query_parsed("pairs of numbers: x,y,x,y,x,y", polygon),
        /// The objects within `radius` of this object, which may move.
        "around" => around: Option<String> = query,
        /// The radius for `around`.
        "radius" => radius: Option<f64> = query_float,
        /// The objects in the GeoJSON shape that is this object's value, which may change.
        "geofence" => geofence: Option<String> = query,
    }
}

parameters! {
    /// The options of a watch.
    pub struct OptionsQuery in Query {
        /// Report the objects that match at the start; default true.
        "snapshot" => snapshot: Option<bool> = query_flag,
        /// The token of a bookmark, to continue an earlier watch with the same selector and filters.
        "token" => token: Option<String> = query,
        /// Maximum `put` and `move` events per second and object.
        "maxHz" => max_hz: Option<f64> = query_float,
        /// For `circle` and `around`: an object exits only at the radius times one plus this; 0 to 1.
        "margin" => margin: Option<f64> = query_float,
        /// How long an object must stay inside an area before it enters, and outside before it exits.
        #[cfg_attr(test, param(value_type = Option<u32>))]
        "dwellMs" => dwell_ms: Option<u64> = query_number(0..=u32::MAX.into()),
        /// The kinds of object events, separated by commas: put, move, delete, expire, enter, exit,
        /// inside. Default: all but inside.
        "kinds" => kinds: Option<String> = query,
        /// For `circle` and `around`: rates by distance, innermost first, as radius:hz,radius:hz.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "rings" => rings: Option<Vec<Ring>> = query_parsed("pairs of radius and rate, such as 50:20,200:2", rings),
        /// Include the versions in `move` events; default false.
        "versions" => versions: Option<bool> = query_flag,
    }
}

/// The parameters of which a watch has at most one.
const SELECTORS: [&str; 6] = ["id", "bbox", "circle", "polygon", "around", "geofence"];

pub fn no_selector_error() -> ApiError {
    let detail = "the watch has no selector; give id, bbox, circle, polygon, geofence, around with \
                  radius, or prefix, which may be empty to watch everything";
    ApiError::invalid("query", detail)
}

/// Returns the watch that the query and the body describe; `None` if there are neither.
pub async fn start(request: &RestRequest) -> Result<Option<Start>, ApiError> {
    let is_given = |name: &&str| request.has_query(name);
    let body = (*request.method() == Method::POST).then_some("body");
    let selectors: Vec<_> =
        body.into_iter().chain(SELECTORS.into_iter().filter(is_given)).collect();
    if let [first, second, ..] = selectors[..] {
        let detail = format!("{first} and {second} are both given; a watch has one selector");
        return Err(ApiError::invalid(second, detail));
    }
    if selectors.is_empty() && !request.has_query("prefix") {
        let has_options = [SelectorQuery::NAMES, FilterQuery::NAMES, OptionsQuery::NAMES]
            .concat()
            .iter()
            .any(is_given);
        return if has_options { Err(no_selector_error()) } else { Ok(None) };
    }
    let mut selector = SelectorQuery::read(request)?;
    let filter = Some(FilterQuery::read(request)?.into_proto());
    let OptionsQuery { snapshot, token, max_hz, margin, dwell_ms, kinds, rings, versions } =
        OptionsQuery::read(request)?;
    let last_event = request.header("last-event-id")?.filter(|token| !token.is_empty());
    let kinds = kinds.iter().flat_map(|names| names.split(',')).map(json_request::kind);
    Ok(Some(Start {
        ids: std::mem::take(&mut selector.id),
        filter,
        area: shape(request, selector).await?.map(|shape| Area { shape: Some(shape) }),
        token: last_event.map(str::to_owned).or(token).unwrap_or_default(),
        snapshot,
        max_hz: max_hz.unwrap_or_default(),
        margin: margin.unwrap_or_default(),
        dwell_ms: dwell_ms.unwrap_or_default() as u32,
        kinds: kinds.collect::<Result<_, _>>()?,
        rings: rings.unwrap_or_default(),
        watch: 0,
        versions: versions.unwrap_or_default(),
    }))
}

async fn shape(request: &RestRequest, selector: SelectorQuery) -> Result<Option<Shape>, ApiError> {
    let SelectorQuery { bbox, circle, polygon, around, radius, geofence, .. } = selector;
    let around = match (around, radius) {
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
    if *request.method() == Method::POST {
        return area_json::parse_body(request.body()?).await.map(Some);
    }
    Ok(around.or(bbox).or(circle).or(polygon).or(geofence.map(Shape::Geofence)))
}

fn rectangle(text: &str) -> Option<Shape> {
    numbers(text, ',')?.try_into().ok().map(area_json::rectangle)
}

fn circle(text: &str) -> Option<Shape> {
    let [x, y, radius] = numbers(text, ',')?.try_into().ok()?;
    Some(Shape::Circle(Circle { x, y, radius }))
}

fn polygon(text: &str) -> Option<Shape> {
    let numbers = numbers(text, ',')?;
    let (pairs, []) = numbers.as_chunks::<2>() else { return None };
    Some(Shape::Polygon(Polygon { corners: pairs.iter().map(|&[x, y]| Corner { x, y }).collect() }))
}

fn rings(text: &str) -> Option<Vec<Ring>> {
    let ring = |text: &str| {
        let [radius, hz] = numbers(text, ':')?.try_into().ok()?;
        Some(Ring { radius, hz })
    };
    text.split(',').map(ring).collect()
}

fn numbers(text: &str, separator: char) -> Option<Vec<f64>> {
    let number = |part: &str| part.trim().parse().ok().filter(|number: &f64| number.is_finite());
    text.split(separator).map(number).collect()
}
