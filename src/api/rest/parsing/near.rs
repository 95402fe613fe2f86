//! The condition `near`, in JSON and in a query.

use super::{coordinates, fields::parameters, json::JsonFields};
use crate::{area, error::ApiError, rest::request::RestRequest};
use nomad_core::model::{
    near::{Anchor, Near},
    position::Spot,
};

/// The condition that an object is within a distance of another object or of a point. A put with a position needs both the
/// object's position and the new one to be near, and may create the object.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
#[expect(dead_code, reason = "it only describes what `Members::near` reads")]
pub struct NearCondition {
    /// The other object. Its newest position counts, which may be a live one.
    id: Option<String>,
    /// The point, in place of `id`; on Earth, its longitude. A request may name it `lon` instead.
    x: Option<f64>,
    /// On Earth, the latitude. A request may name it `lat` instead.
    y: Option<f64>,
    /// The greatest distance that is allowed; on Earth, in metres.
    distance: f64,
}

impl JsonFields<'_> {
    pub fn near(&self, name: &'static str) -> Result<Option<Box<Near>>, ApiError> {
        let Some(json_fields) = self.object(name)? else { return Ok(None) };
        let anchor = match json_fields.text("id")? {
            Some(id) => {
                json_fields.refuse_unknown(&["id", "distance"])?;
                Anchor::Object(area::id("near.id", id)?)
            }
            None => {
                json_fields.refuse_unknown(&["x", "y", "lon", "lat", "distance", "id"])?;
                Anchor::Point(coordinates::read(json_fields)?)
            }
        };
        let missing = || {
            ApiError::invalid(name, r#"near has no distance; write {"id":"player:1","distance":2}"#)
        };
        Ok(Some(Box::new(Near {
            anchor,
            distance: json_fields.float("distance")?.ok_or_else(missing)?,
        })))
    }
}

parameters! {
    pub struct NearQuery in Query {
        /// Write only if the object is within `nearDistance` of this other object; otherwise 412. The write is then safe, and
        /// needs the grant `read` or `position` on both.
        "near" => id: Option<String> = query,
        /// Like `near`, for a point: x,y.
        "nearPoint" => point: Option<String> = query,
        /// The greatest distance that is allowed; on Earth, in metres.
        "nearDistance" => distance: Option<f64> = query_float,
    }
}

impl RestRequest {
    pub fn near(&self) -> Result<Option<Box<Near>>, ApiError> {
        let NearQuery { id, point, distance } = NearQuery::read(self)?;
        let (anchor, distance) = match (id, point, distance) {
            (None, None, None) => return Ok(None),
            (Some(id), None, Some(distance)) => (Anchor::Object(area::id("near", &id)?), distance),
            (None, Some(point), Some(distance)) => {
                let invalid = |error| {
                    ApiError::invalid("nearPoint", format!("nearPoint is invalid: {error}"))
                };
                (Anchor::Point(point.parse::<Spot>().map_err(invalid)?.at), distance)
            }
            _ => {
                let detail = "give nearDistance with one of near and nearPoint, as in near=player:1&nearDistance=2";
                return Err(ApiError::invalid("near", detail));
            }
        };
        Ok(Some(Box::new(Near { anchor, distance })))
    }
}
