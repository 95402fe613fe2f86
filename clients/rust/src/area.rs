//! The areas of queries and watches.

use serde_json::{Value, json};

use crate::{Error, Position, wire};

/// An area, border included. On Earth, coordinates are degrees and radii are metres.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Area {
    /// On Earth, it crosses the antimeridian if `min.x` is above `max.x`.
    Box {
        min: Position,
        max: Position,
    },
    Circle {
        centre: Position,
        radius: f64,
    },
    /// The corners of a polygon that does not cross itself.
    Polygon(Vec<Position>),
    /// A GeoJSON geometry, Feature or FeatureCollection of polygons.
    GeoJson(Value),
    /// The id of an object whose value is such GeoJSON.
    Fence(String),
    /// Only for watches and views: a circle that follows an object, without that object.
    Around {
        id: String,
        radius: f64,
    },
}

impl Area {
    /// An [`Area::Box`].
    pub fn bbox(min: impl Into<Position>, max: impl Into<Position>) -> Self {
        Self::Box { min: min.into(), max: max.into() }
    }

    /// An [`Area::Circle`].
    pub fn circle(centre: impl Into<Position>, radius: f64) -> Self {
        Self::Circle { centre: centre.into(), radius }
    }

    /// An [`Area::Around`].
    pub fn around(id: impl Into<String>, radius: f64) -> Self {
        Self::Around { id: id.into(), radius }
    }

    /// Returns a point of the area, if one is at hand.
    pub(crate) fn point(&self) -> Option<Position> {
        match self {
            Self::Box { min: point, .. } | Self::Circle { centre: point, .. } => Some(*point),
            Self::Polygon(corners) => corners.first().copied(),
            Self::GeoJson(_) | Self::Fence(_) | Self::Around { .. } => None,
        }
    }

    pub(crate) fn for_query(self) -> Result<wire::AskedArea, Error> {
        let mut area = wire::AskedArea::default();
        match self {
            Self::Box { min, max } => area.bbox = Some(vec![min.x, min.y, max.x, max.y]),
            Self::Circle { centre: Position { x, y, .. }, radius } => {
                area.circle = Some(wire::AskedCircle { x, y, radius });
            }
            Self::Polygon(corners) => {
                area.polygon = Some(corners.iter().map(|it| vec![it.x, it.y]).collect());
            }
            Self::GeoJson(shape) => area.geojson = Some(shape),
            Self::Fence(id) => area.geofence = Some(id),
            Self::Around { .. } => {
                return Err(Error::invalid("only a watch takes Area::Around; use nearby_object"));
            }
        }
        Ok(area)
    }

    pub(crate) fn for_watch(&self) -> Value {
        match self {
            Self::Box { min, max } => {
                json!({ "box": { "minX": min.x, "minY": min.y, "maxX": max.x, "maxY": max.y } })
            }
            Self::Circle { centre, radius } => {
                json!({ "circle": { "x": centre.x, "y": centre.y, "radius": radius } })
            }
            Self::Polygon(corners) => {
                let corners: Value =
                    corners.iter().map(|it| json!({ "x": it.x, "y": it.y })).collect();
                json!({ "polygon": { "corners": corners } })
            }
            Self::GeoJson(shape) => json!({ "geojson": shape }),
            Self::Fence(id) => json!({ "geofence": id }),
            Self::Around { id, radius } => {
                json!({ "around": { "objectId": id, "radius": radius } })
            }
        }
    }
}
