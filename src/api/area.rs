//! Validation of the areas of queries and watches, which every edge first parses into the protobuf type, and
//! of the shapes that are written.

use bytes::Bytes;

use crate::{backend::Call, error::ApiError, parsers};
use nomad_core::{
    model::{change::Content, object::ObjectId},
    world::{Area, AreaError, Bounds, Circle, Geometry, Position, Shape, is_geojson_type},
    write::Op,
};
use nomad_proto::spatial::{Around, area::Shape as WireShape};

const NO_SHAPE: &str = "the value was stored, but intersects will not find it";

/// An area as a client has given it.
#[derive(Debug)]
pub enum AreaSource {
    Fixed(Area),
    /// The shape in the value of this object.
    Geofence(ObjectId),
    /// A circle that follows an object.
    Around {
        id: ObjectId,
        radius: f64,
    },
}

impl AreaSource {
    pub async fn parse(geometry: Geometry, shape: WireShape) -> Result<Self, ApiError> {
        let shape = match shape {
            WireShape::Box(given) => Shape::Box(Bounds {
                min: Position { x: given.min_x, y: given.min_y },
                max: Position { x: given.max_x, y: given.max_y },
            }),
            WireShape::Circle(given) => Shape::Circle(Circle {
                centre: Position { x: given.x, y: given.y },
                radius: given.radius,
            }),
            WireShape::Polygon(given) => Shape::Polygon(
                given.corners.iter().map(|at| Position { x: at.x, y: at.y }).collect(),
            ),
            WireShape::Geojson(text) => {
                return geojson(geometry, text, Area::from_geojson).await.map(Self::Fixed);
            }
            WireShape::Geofence(text) => return id("geofence", &text).map(Self::Geofence),
            WireShape::Around(Around { object_id, radius }) => {
                return Ok(Self::Around { id: id("around", &object_id)?, radius });
            }
        };
        validate(geometry, shape).map(Self::Fixed)
    }
}

pub fn validate(geometry: Geometry, shape: Shape) -> Result<Area, ApiError> {
    Area::with_geometry(geometry, shape)
        .map_err(|error| ApiError::invalid("area", error.to_string()))
}

pub async fn geojson(
    geometry: Geometry,
    text: String,
    read: fn(Geometry, &[u8]) -> Result<Area, AreaError>,
) -> Result<Area, ApiError> {
    let invalid = |error: AreaError| ApiError::invalid("geojson", error.to_string());
    parsers::run(text.len(), move || read(geometry, text.as_bytes()).map_err(invalid)).await
}

/// The value of a write that has the content type of a shape.
pub struct ClaimedShape(Bytes);

impl ClaimedShape {
    pub fn of_content(content: &Content) -> Option<Self> {
        is_geojson_type(content.content_type.as_deref()).then(|| Self(content.value.clone()))
    }

    pub fn of(op: &Op) -> Option<Self> {
        let value = op.as_write()?.new_value()?;
        is_geojson_type(value.content_type.as_deref()).then(|| Self(value.bytes.clone()))
    }

    /// Returns why a stored value is no shape, or may be another than was meant. The text fits into a header.
    pub async fn warning(shape: Option<Self>, call: &Call) -> Option<String> {
        let (Self(value), geometry) = (shape?, call.backend().service.view.load().world.geometry);
        let parsed = parsers::run(value.len(), move || {
            Ok(match Area::from_any_geojson(geometry, &value) {
                Ok(area) => area.defect(),
                Err(AreaError::GeoJson(reason)) => {
                    Some(format!("{NO_SHAPE}: it is not valid GeoJSON: {reason}"))
                }
                Err(error) => Some(format!("{NO_SHAPE}: {error}")),
            })
        });
        let warning = parsed.await.ok()??;
        Some(warning.replace(|it| !matches!(it, ' '..='~'), "?"))
    }
}

/// Parses the id of an object that selects others. An error names `field`.
pub fn id(field: &'static str, text: &str) -> Result<ObjectId, ApiError> {
    ObjectId::parse(text)
        .map_err(|error| ApiError::invalid(field, format!("{field} is invalid: {error}")))
}
