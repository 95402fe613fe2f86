//! Validation of the areas of queries and watches. Every edge first parses them into the protobuf
//! type.

use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::error::{ApiError, ErrorCode};
use nomad_core::{
    model::object::ObjectId,
    world::{Area, Bounds, Circle, Geometry, Position, Shape},
};
use nomad_proto::spatial::{Around, area::Shape as WireShape};

/// GeoJSON up to this size is parsed on the async thread, in well under a millisecond.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// One permit per larger text that is being parsed, so that they cannot take all cores and blocking
/// threads. Admission limits the bytes that wait.
static PARSERS: Semaphore = Semaphore::const_new(2);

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
            WireShape::Geojson(text) => return geojson(geometry, text).await.map(Self::Fixed),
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

async fn geojson(geometry: Geometry, text: String) -> Result<Area, ApiError> {
    let is_small = text.len() <= INLINE_BYTES_MAX;
    let parse = move || {
        Area::from_geojson(geometry, text.as_bytes())
            .map_err(|error| ApiError::invalid("geojson", error.to_string()))
    };
    if is_small {
        return parse();
    }
    let permit = PARSERS.acquire().await;
    let parsed = spawn_blocking(move || {
        let _permit = permit;
        parse()
    });
    parsed.await.map_err(|error| {
        ApiError::new(ErrorCode::Internal, format!("the GeoJSON parser has failed: {error}"))
    })?
}

/// Parses the id of an object that selects others. An error names `field`.
pub fn id(field: &'static str, text: &str) -> Result<ObjectId, ApiError> {
    ObjectId::parse(text)
        .map_err(|error| ApiError::invalid(field, format!("{field} is invalid: {error}")))
}
