//! An area in a request's body.

use bytes::Bytes;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

use crate::{error::ApiError, parsers};
use nomad_core::model::truncate::truncate;
use nomad_proto::spatial::{Box as Rectangle, Circle, Corner, Polygon, area::Shape};

/// Maximum length of the parser's message, which quotes the client's text.
const ERROR_CHARS_MAX: usize = 400;

/// An area. Set exactly one field.
///
/// The body may also be a bare GeoJSON object, which is the same as that object in `geojson`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AskedArea {
    /// The 3 to 1,000 vertices of a polygon that does not intersect itself, each as x and y. A height
    /// is ignored.
    #[cfg_attr(test, schema(value_type = Option<Vec<Vec<f64>>>, min_items = 3, max_items = 1000))]
    polygon: Option<Vec<AskedCorner>>,
    /// All points within a radius of a centre.
    circle: Option<AskedCircle>,
    /// A rectangle: minX, minY, maxX, maxY. On Earth, it crosses the antimeridian if minX is above
    /// maxX.
    bbox: Option<[f64; 4]>,
    /// A GeoJSON Polygon, MultiPolygon, GeometryCollection, Feature or FeatureCollection, of at most
    /// 100,000 vertices. A Feature with the property `radius` may have points and lines.
    #[cfg_attr(test, schema(value_type = Option<HashMap<String, Value>>))]
    geojson: Option<Box<RawValue>>,
    /// The id of an object whose value is such GeoJSON.
    geofence: Option<String>,
}

/// A vertex is converted as it is read, because an allocation for each would take ten times the size of the body.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Vec<f64>")]
struct AskedCorner(Corner);

impl TryFrom<Vec<f64>> for AskedCorner {
    type Error = String;

    fn try_from(numbers: Vec<f64>) -> Result<Self, String> {
        match numbers[..] {
            [x, y] | [x, y, _] => Ok(Self(Corner { x, y })),
            _ => Err(format!("a corner has {} numbers, not 2 or 3", numbers.len())),
        }
    }
}

/// A circle.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AskedCircle {
    /// The x of its centre. It may be named `lon` instead.
    #[serde(alias = "lon")]
    x: f64,
    /// The y of its centre. It may be named `lat` instead.
    #[serde(alias = "lat")]
    y: f64,
    /// Its radius; on Earth, in metres.
    #[cfg_attr(test, schema(minimum = 0))]
    radius: f64,
}

/// Every GeoJSON object has this field, and no [`AskedArea`] does.
#[derive(Deserialize)]
struct Typed {
    r#type: Option<IgnoredAny>,
}

/// The parameters of a query that a client may have put into its body.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Misplaced {
    r#where: Option<IgnoredAny>,
    prefix: Option<IgnoredAny>,
    order_by: Option<IgnoredAny>,
    limit: Option<IgnoredAny>,
}

/// Returns a warning if a body has such fields. GeoJSON may have any, so they are no error.
pub async fn warning(body: Bytes) -> Option<String> {
    let parsed = parsers::run(body.len(), move || Ok(serde_json::from_slice(&body).ok()));
    let Misplaced { r#where, prefix, order_by, limit } = parsed.await.ok()??;
    let json_fields =
        [("where", r#where), ("prefix", prefix), ("orderBy", order_by), ("limit", limit)];
    let names = Vec::from_iter(
        json_fields.into_iter().filter_map(|(name, json_field)| json_field.and(Some(name))),
    );
    (!names.is_empty()).then(|| {
        format!(
            "{} in the body has no effect; give it in the URL, as in ?where=..",
            names.join(", ")
        )
    })
}

pub fn rectangle([min_x, min_y, max_x, max_y]: [f64; 4]) -> Shape {
    Shape::Box(Rectangle { min_x, min_y, max_x, max_y })
}

pub async fn parse_body(body: Bytes) -> Result<Shape, ApiError> {
    parsers::run(body.len(), move || parse(&body)).await
}

pub fn parse(body: &[u8]) -> Result<Shape, ApiError> {
    let error = match serde_json::from_slice::<AskedArea>(body) {
        Ok(area) => return area.into_shape(),
        Err(error) => error,
    };
    let error = match serde_json::from_slice(body) {
        Ok(Typed { r#type: Some(_) }) => {
            return Ok(Shape::Geojson(String::from_utf8_lossy(body).into_owned()));
        }
        Err(syntax) if !syntax.is_data() => syntax.to_string(),
        _ => error.to_string(),
    };
    Err(refuse(&format!("the body is not a valid area: {}", truncate(&error, ERROR_CHARS_MAX))))
}

fn refuse(reason: &str) -> ApiError {
    let forms = r#"{"polygon":[[x,y],..]}, {"circle":{"x":..,"y":..,"radius":..}}, {"bbox":[..]}"#;
    ApiError::invalid("body", format!(r#"{reason}; send {forms}, {{"geofence":"ID"}} or GeoJSON"#))
}

impl AskedArea {
    fn into_shape(self) -> Result<Shape, ApiError> {
        let Self { polygon, circle, bbox, geojson, geofence } = self;
        let corners = polygon.map(|all| all.into_iter().map(|AskedCorner(at)| at).collect());
        let shapes = [
            corners.map(|corners| Shape::Polygon(Polygon { corners })),
            circle.map(|AskedCircle { x, y, radius }| Shape::Circle(Circle { x, y, radius })),
            bbox.map(rectangle),
            geojson.map(|text| Shape::Geojson(Box::<str>::from(text).into())),
            geofence.map(Shape::Geofence),
        ];
        let mut given = shapes.into_iter().flatten();
        match (given.next(), given.next()) {
            (Some(shape), None) => Ok(shape),
            _ => Err(refuse("the body must have exactly one area")),
        }
    }
}
