//! The condition that an object is near another object or a point.

use serde::Serialize;

use crate::{Error, Position};

/// From where [`Operation::near`](crate::op::Operation::near) measures: an object's id, or a point.
#[derive(Debug, Clone, Serialize)]
#[serde(untagged)]
pub enum Anchor {
    /// The newest position of this object, which may be a live one.
    Object { id: String },
    /// On Earth, the longitude and the latitude.
    Point { x: f64, y: f64 },
}

impl From<&str> for Anchor {
    fn from(id: &str) -> Self {
        Self::Object { id: id.to_owned() }
    }
}

impl From<Position> for Anchor {
    fn from(Position { x, y, .. }: Position) -> Self {
        Self::Point { x, y }
    }
}

impl From<(f64, f64)> for Anchor {
    fn from((x, y): (f64, f64)) -> Self {
        Self::Point { x, y }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Near {
    #[serde(flatten)]
    pub anchor: Anchor,
    pub distance: f64,
}

impl Near {
    /// JSON has no form for a number that is not finite.
    pub fn check(&self) -> Result<(), Error> {
        let point = if let Anchor::Point { x, y } = self.anchor { [x, y] } else { [0.0; 2] };
        match point.into_iter().chain([self.distance]).all(f64::is_finite) {
            true => Ok(()),
            false => {
                Err(Error::invalid(format!("near is {self:?}, but its numbers must be finite")))
            }
        }
    }

    pub fn parameters(&self) -> [(&'static str, Option<String>); 2] {
        let anchor = match &self.anchor {
            Anchor::Object { id } => ("near", Some(id.clone())),
            Anchor::Point { x, y } => ("nearPoint", Some(format!("{x},{y}"))),
        };
        [anchor, ("nearDistance", Some(self.distance.to_string()))]
    }
}
