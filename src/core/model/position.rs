//! An object's position: a separately versioned attribute next to its value. A move changes only
//! the position, so it does not break conditional writes on the value's version.
//!
//! Invariant: of two positions of an object, the one with the higher version wins, on every member
//! and in any order of delivery. A round gives the winner the higher version (rule 29).

use std::{fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    checksum::Checksum,
    hlc,
    object::{ObjectId, Version, plain_bytes},
    time::UnixMs,
    truncate::truncate,
};

/// Maximum size of the client data attached to a position.
pub const DETAIL_BYTES_MAX: usize = 64;

/// A point in the world.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Position {
    /// On Earth, the longitude in degrees.
    pub x: f64,
    /// On Earth, the latitude in degrees.
    pub y: f64,
}

/// A position as supplied by a client: a point with an optional height and payload.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Spot {
    /// The point in the plane.
    pub at: Position,
    /// The optional height. Distances ignore it.
    pub z: Option<f64>,
    /// Opaque client data, such as heading and speed; at most [`DETAIL_BYTES_MAX`] bytes.
    #[serde(with = "plain_bytes")]
    pub detail: Bytes,
}

/// Reason why a [`Spot`] is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SpotError {
    /// The text is not a list of two or three numbers.
    #[error(
        "the position is {0:?}, but must be two numbers separated by a comma, with an optional \
         third one for the height: x,y or x,y,z"
    )]
    Malformed(String),
    /// The height is not finite.
    #[error("the height {0} of the position is not a finite number")]
    Height(String),
    /// The detail exceeds [`DETAIL_BYTES_MAX`].
    #[error(
        "the detail of the position has {0} bytes; at most {max} are allowed: put larger data in \
         the value",
        max = DETAIL_BYTES_MAX
    )]
    Detail(usize),
}

impl Spot {
    /// Creates a spot without height or detail.
    pub fn of(at: Position) -> Self {
        Self { at, z: None, detail: Bytes::new() }
    }

    /// Validates the height and the detail. Whether the point lies in the world is checked
    /// separately.
    ///
    /// # Errors
    /// Fails if the height is not finite or the detail is too long.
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

    /// Checks a spot from another node or from disk.
    #[doc(hidden)]
    pub fn is_valid(&self) -> bool {
        self.check().is_ok() && self.at.x.is_finite() && self.at.y.is_finite()
    }

    /// Returns the version of a move here that a device has recorded at this time. It orders the move
    /// among all others, and is the same for a repeated report (trigger rule 8).
    #[doc(hidden)]
    pub fn recorded_version(&self, at: UnixMs) -> Version {
        let numbers = self.numbers().map(|number| number.unwrap_or_default().to_le_bytes());
        let node = Checksum::over(&[numbers.as_flattened(), &self.detail]).number();
        // Odd, like the version of a fast write: it does not tell when the move was written.
        Version { time: hlc::from_wall(at) | 1, node }
    }

    fn numbers(&self) -> [Option<u64>; 3] {
        [Some(self.at.x.to_bits()), Some(self.at.y.to_bits()), self.z.map(f64::to_bits)]
    }
}

/// Bitwise equality, so that NaN equals itself.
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

    /// Parses `x,y` or `x,y,z`, ignoring whitespace around the numbers.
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

/// An object's stored position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectPosition {
    /// The position; `None` if the object has had none since `version`.
    pub spot: Option<Spot>,
    /// The version of the last move.
    pub version: Version,
    /// Checksum of the object's id and the fields above.
    checksum: Checksum,
}

fn hash_of(spot: Option<&Spot>) -> u64 {
    spot.map_or(0, |spot| spot.recorded_version(UnixMs(0)).node)
}

/// Returns whether a node's clock has issued a position's version. Any other version comes from a device's time, and has
/// a hash of the position in place of the node.
#[doc(hidden)]
pub fn is_from_clock(spot: Option<&Spot>, version: Version) -> bool {
    version.node != hash_of(spot)
}

impl ObjectPosition {
    /// Creates the position that an object has from `version` on.
    pub fn new(id: &ObjectId, spot: Option<Spot>, version: Version) -> Self {
        let checksum = Self::sum(id, spot.as_ref(), version);
        Self { spot, version, checksum }
    }

    fn sum(id: &ObjectId, spot: Option<&Spot>, version: Version) -> Checksum {
        let (numbers, detail) = Self::parts(spot, version);
        Checksum::over(&[id.as_str().as_bytes(), detail, numbers.as_flattened()])
    }

    /// Encodes a position as its fixed-size numeric part and its detail.
    fn parts(spot: Option<&Spot>, version: Version) -> ([[u8; 8]; 6], &[u8]) {
        let [x, y, z] = spot.map(Spot::numbers).unwrap_or_default();
        let flags = u64::from(spot.is_some()) | u64::from(z.is_some()) << 1;
        let [x, y, z] = [x, y, z].map(Option::unwrap_or_default);
        let detail = spot.map(|spot| &spot.detail[..]).unwrap_or_default();
        ([version.time, version.node, flags, x, y, z].map(u64::to_le_bytes), detail)
    }

    /// Returns an encoding for signatures that is unique to this position.
    pub fn to_bytes(&self) -> Vec<u8> {
        let (numbers, detail) = Self::parts(self.spot.as_ref(), self.version);
        [numbers.as_flattened(), detail].concat()
    }

    /// Returns whether the position matches its checksum and is valid.
    pub fn is_intact(&self, id: &ObjectId) -> bool {
        let Self { spot, version, checksum } = self;
        *checksum == Self::sum(id, spot.as_ref(), *version)
            && spot.as_ref().is_none_or(Spot::is_valid)
    }

    /// Returns a position that follows `held`, although its own version may be lower. It then gets the next version
    /// after `held`, as a report with the same time does.
    #[doc(hidden)]
    pub fn following(
        id: &ObjectId,
        spot: Option<Spot>,
        version: Version,
        held: Option<Version>,
    ) -> Self {
        let version = match held.filter(|held| *held >= version) {
            Some(held) => {
                Version { time: held.time.saturating_add(1) | 1, node: hash_of(spot.as_ref()) }
            }
            None => version,
        };
        Self::new(id, spot, version)
    }

    /// Returns the version, if a node's clock has issued it.
    #[doc(hidden)]
    pub fn clock_version(&self) -> Option<Version> {
        is_from_clock(self.spot.as_ref(), self.version).then_some(self.version)
    }

    /// Returns whether the version is exactly a device's time.
    pub(crate) fn is_timed(&self) -> bool {
        self.clock_version().is_none() && !hlc::HybridClock::is_fast(self.version)
    }

    /// Returns whether a live move has set the position, which may then be in memory only.
    pub fn is_live(&self) -> bool {
        super::hlc::is_live(self.version)
    }

    /// Returns the newer of two positions of one object; `None` if it never had one.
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
