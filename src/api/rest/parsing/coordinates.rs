//! The two names of each coordinate: `x` or `lon`, and `y` or `lat`.

use super::json::JsonFields;
use crate::error::ApiError;
use nomad_core::world::Position;

/// The fields of a point.
pub const POINT_FIELDS: [&str; 5] = ["x", "y", "z", "lon", "lat"];

/// Parses a point from the fields of a JSON object.
pub fn read(json_fields: &JsonFields<'_>) -> Result<Position, ApiError> {
    let (x, y) = (json_fields.float("x")?, json_fields.float("y")?);
    if let (Some(x), Some(y)) = (x, y) {
        // A position in a response has both pairs, so a program may send both back.
        return Ok(Position { x, y });
    }
    point((x, y), (json_fields.float("lon")?, json_fields.float("lat")?))
}

type Pair = (Option<f64>, Option<f64>);

/// Returns the point that has each coordinate under one of its names.
pub fn point((x, y): Pair, (lon, lat): Pair) -> Result<Position, ApiError> {
    let is_geographic = lon.or(lat).is_some();
    let one = |(name, value), (alias, other)| match (value, other) {
        (Some(value), None) | (None, Some(value)) => Ok(value),
        (Some(_), Some(_)) => {
            let detail = format!("{name} and {alias} are the same coordinate; give one of them");
            Err(ApiError::invalid(alias, detail))
        }
        (None, None) => {
            let name = if is_geographic { alias } else { name };
            Err(ApiError::invalid(name, format!("{name} is missing; give x and y, or lon and lat")))
        }
    };
    Ok(Position { x: one(("x", x), ("lon", lon))?, y: one(("y", y), ("lat", lat))? })
}
