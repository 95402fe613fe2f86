//! Where an object stands in the world: a facet beside its value, with a version of its own. To move an object changes this
//! alone. So whoever guards the value by its version is not disturbed by movement.
//!
//! Invariant: of two positions of an object the one with the higher version counts, on every member and in every order.

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    checksum::Checksum,
    object::{ObjectId, Version, plain_bytes},
    truncate::truncate,
};
use crate::world::Position;

/// The most bytes that a client can keep with a position.
pub const DETAIL_BYTES_MAX: usize = 64;

/// A place for an object, as a client gives it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Spot {
    /// The point of the plane.
    pub at: Position,
    /// The height, if it matters. Distances leave it out.
    pub z: Option<f64>,
    /// What the client wants to tell with it, such as heading and speed: at most [`DETAIL_BYTES_MAX`].
    #[serde(with = "plain_bytes")]
    pub detail: Bytes,
}

/// Why something is no place for an object.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SpotError {
    /// It is no list of two or three numbers.
    #[error(
        "the position is {0:?}, but must be two numbers with a comma between them, and perhaps a third one for the \
         height: x,y or x,y,z"
    )]
    Malformed(String),
    /// The height is no number that counts.
    #[error("the height {0} of the position is no finite number")]
    Height(String),
    /// There is too much beside it.
    #[error(
        "the detail of the position has {0} bytes; at most {max} are allowed: what is larger belongs into the value",
        max = DETAIL_BYTES_MAX
    )]
    Detail(usize),
}

impl Spot {
    /// Makes one of a point alone.
    pub fn of(at: Position) -> Self {
        Self { at, z: None, detail: Bytes::new() }
    }

    /// Checks all but whether the point is in the world, which only the world knows.
    ///
    /// # Errors
    /// Says what is wrong with which value.
    pub fn check(&self) -> Result<(), SpotError> {
        match self.z {
            Some(z) if !z.is_finite() => return Err(SpotError::Height(z.to_string())),
            _ => {}
        }
        if self.detail.len() > DETAIL_BYTES_MAX {
            return Err(SpotError::Detail(self.detail.len()));
        }
        Ok(())
    }

    fn numbers(&self) -> [Option<u64>; 3] {
        [Some(self.at.x.to_bits()), Some(self.at.y.to_bits()), self.z.map(f64::to_bits)]
    }
}

/// Two are equal if they are the same to the bit: a number that is none is equal to itself too.
impl PartialEq for Spot {
    fn eq(&self, other: &Self) -> bool {
        self.numbers() == other.numbers() && self.detail == other.detail
    }
}

impl Eq for Spot {}

impl fmt::Display for Spot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.at.x, self.at.y)?;
        self.z.map_or(Ok(()), |z| write!(f, ",{z}"))
    }
}

impl FromStr for Spot {
    type Err = SpotError;

    /// Reads `x,y` or `x,y,z`. Blanks around the numbers are left out.
    fn from_str(text: &str) -> Result<Self, SpotError> {
        let refused = || SpotError::Malformed(truncate(text, 80).into_owned());
        let numbers: Result<Vec<f64>, _> =
            text.split(',').map(|part| part.trim().parse()).collect();
        let (x, y, z) = match numbers.map_err(|_| refused())?[..] {
            [x, y] => (x, y, None),
            [x, y, z] => (x, y, Some(z)),
            _ => return Err(refused()),
        };
        let spot = Self { at: Position { x, y }, z, detail: Bytes::new() };
        spot.check().map(|()| spot)
    }
}

/// The position of an object, as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectPosition {
    /// Where it stands; `None` = nowhere since this version.
    pub spot: Option<Spot>,
    /// The version of the last move.
    pub version: Version,
    /// The sum over the object's id and all of the above.
    checksum: Checksum,
}

impl ObjectPosition {
    /// Makes the position that an object has since a version.
    pub fn new(id: &ObjectId, spot: Option<Spot>, version: Version) -> Self {
        let checksum = Self::sum(id, spot.as_ref(), version);
        Self { spot, version, checksum }
    }

    fn sum(id: &ObjectId, spot: Option<&Spot>, version: Version) -> Checksum {
        let (numbers, detail) = Self::parts(spot, version);
        Checksum::over(&[id.as_str().as_bytes(), detail, &numbers])
    }

    /// Returns all that makes a position: its numbers, always as many bytes, and its detail.
    fn parts(spot: Option<&Spot>, version: Version) -> (Vec<u8>, &[u8]) {
        let [x, y, z] = spot.map(Spot::numbers).unwrap_or_default();
        let flags = u64::from(spot.is_some()) | u64::from(z.is_some()) << 1;
        let numbers = [version.time, version.node, flags].into_iter();
        let numbers = numbers.chain([x, y, z].map(Option::unwrap_or_default));
        let detail = spot.map(|spot| &spot.detail[..]).unwrap_or_default();
        (numbers.flat_map(u64::to_le_bytes).collect(), detail)
    }

    /// Returns it as bytes, for whoever signs it: no other position has the same.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (numbers, detail) = Self::parts(self.spot.as_ref(), self.version);
        [&numbers, detail].concat()
    }

    /// Tells whether it is what was written, and can have been.
    pub fn is_intact(&self, id: &ObjectId) -> bool {
        let Self { spot, version, checksum } = self;
        *checksum == Self::sum(id, spot.as_ref(), *version)
            && spot.as_ref().is_none_or(|spot| {
                spot.check().is_ok() && spot.at.x.is_finite() && spot.at.y.is_finite()
            })
    }

    /// Returns the newer of two positions of one object; `None` = it never had one.
    pub fn newer(one: Option<Box<Self>>, other: Option<Box<Self>>) -> Option<Box<Self>> {
        let version = |position: &Option<Box<Self>>| position.as_ref().map(|held| held.version);
        if version(&other) > version(&one) { other } else { one }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spot_parses_two_or_three_numbers() {
        for (text, shown) in [("1,2", "1,2"), (" 1.5 , -2 ", "1.5,-2"), ("1,2,3e1", "1,2,30")] {
            assert_eq!(text.parse::<Spot>().unwrap().to_string(), shown);
        }
        for text in ["", "1", "1,2,3,4", "a,b", "1;2", "1,,2"] {
            let error = text.parse::<Spot>().unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?}")), "{error}");
        }
        assert!(matches!("1,2,inf".parse::<Spot>(), Err(SpotError::Height(_))));
    }

    #[test]
    fn position_checksum_detects_any_change() {
        let id = ObjectId::parse("a").unwrap();
        let spot =
            Spot { detail: Bytes::from_static(b"north"), ..Spot::of(Position { x: 1.0, y: 2.0 }) };
        let whole = ObjectPosition::new(&id, Some(spot), Version { time: 3, node: 4 });
        assert!(whole.is_intact(&id) && !whole.is_intact(&ObjectId::parse("b").unwrap()));
        let changes: [fn(&mut ObjectPosition); 5] = [
            |position| position.spot = None,
            |position| position.version.time += 1,
            |position| position.spot.as_mut().unwrap().at.x = 2.0,
            |position| position.spot.as_mut().unwrap().z = Some(0.0),
            |position| position.spot.as_mut().unwrap().detail = Bytes::new(),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            let mut changed = whole.clone();
            change(&mut changed);
            assert!(!changed.is_intact(&id), "{at}");
        }
        let not_finite = Spot::of(Position { x: f64::NAN, y: 0.0 });
        assert!(!ObjectPosition::new(&id, Some(not_finite), whole.version).is_intact(&id));
    }
}
