//! What can be asked about places, and what is answered.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Density;
use crate::{
    model::{
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs, UnixSecs},
    },
    world::{Area, Position},
};

/// The most objects of one member's page.
pub const SPATIAL_PAGE_MAX: usize = 1_000;

/// An object that stands somewhere.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlacedObject {
    /// Its name.
    pub id: ObjectId,
    /// Where it stands.
    pub at: Position,
    /// Its height, if it has one.
    pub z: Option<f64>,
    /// The version of its last move.
    pub moved: Version,
    /// The version of its value.
    pub version: Version,
    /// The first whole second at which it is absent.
    pub expires_at: Option<UnixSecs>,
}

impl PlacedObject {
    /// Says where an object stands; `None` = nowhere.
    pub fn of(object: &Object) -> Option<Self> {
        let position = object.position.as_ref()?;
        let spot = position.spot.as_ref()?;
        Some(Self {
            id: object.id.clone(),
            at: spot.at,
            z: spot.z,
            moved: position.version,
            version: object.version,
            expires_at: object.expires_at.map(Expiry::whole),
        })
    }

    fn is_live(&self, now: UnixMs) -> bool {
        self.expires_at.is_none_or(|at| now.secs() < at)
    }
}

/// The place of an object in the order of a question: the nearer ones come first, and of equally near ones the lower id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// The bits of the square of the distance. It is not negative, so that its bits have its order.
    square: u64,
    /// The object.
    pub id: ObjectId,
}

impl Rank {
    /// Makes the rank of an object whose distance has this square.
    pub fn new(square: f64, id: ObjectId) -> Self {
        Self { square: square.abs().to_bits(), id }
    }

    /// Returns the distance.
    pub fn distance(&self) -> f64 {
        self.square().sqrt()
    }

    /// Returns the square of the distance.
    pub fn square(&self) -> f64 {
        f64::from_bits(self.square)
    }
}

/// A question about places.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpatialQuery {
    /// From where the distance counts; `None` = nothing is nearer than another, and the order is that of the ids.
    pub from: Option<Position>,
    /// Where the objects have to stand; `None` = anywhere.
    pub area: Option<Area>,
    /// What the ids start with.
    pub prefix: String,
    /// The least and the greatest height. An object without one has none of them.
    pub heights: (Option<f64>, Option<f64>),
    /// Behind which object it goes on.
    pub after: Option<Rank>,
    /// The most objects.
    pub limit: usize,
}

impl SpatialQuery {
    /// Asks for the objects near a point, nearest first.
    pub fn near(from: Position, limit: usize) -> Self {
        Self { from: Some(from), ..Self::anywhere(limit) }
    }

    /// Asks for the objects in an area, in the order of their ids.
    pub fn within(area: Area, limit: usize) -> Self {
        Self { area: Some(area), ..Self::anywhere(limit) }
    }

    fn anywhere(limit: usize) -> Self {
        let (prefix, heights) = (String::new(), (None, None));
        Self { from: None, area: None, prefix, heights, after: None, limit }
    }

    /// Returns a number that tells this question from others, wherever a page of it begins and however many objects it has.
    pub fn fingerprint(&self) -> u64 {
        let Self { from, area, prefix, heights, .. } = self;
        xxh3_64(format!("{from:?} {area:?} {prefix:?} {heights:?}").as_bytes())
    }

    /// Returns the place of an object in the order.
    pub fn rank(&self, item: &PlacedObject) -> Rank {
        let (square, id) = self.order(item);
        Rank { square, id: id.clone() }
    }

    /// The same only to compare it: the id is not copied.
    pub(super) fn order<'a>(&self, item: &'a PlacedObject) -> (u64, &'a ObjectId) {
        (self.from.map_or(0.0, |from| from.distance_squared(item.at)).abs().to_bits(), &item.id)
    }

    /// Tells whether an object comes behind a place of the order.
    pub(super) fn is_after(&self, item: &PlacedObject, rank: &Rank) -> bool {
        self.order(item) > (rank.square, &rank.id)
    }

    /// Tells whether an object comes behind the pages before.
    pub(super) fn is_after_cursor(&self, item: &PlacedObject) -> bool {
        self.after.as_ref().is_none_or(|after| self.is_after(item, after))
    }

    /// Tells whether an object is wanted, wherever a page begins.
    pub fn wants(&self, item: &PlacedObject, now: UnixMs) -> bool {
        let (min, max) = self.heights;
        let is_high = match item.z {
            Some(z) => min.is_none_or(|min| z >= min) && max.is_none_or(|max| z <= max),
            None => min.is_none() && max.is_none(),
        };
        is_high
            && item.id.as_str().starts_with(&self.prefix)
            && !item.id.is_hidden()
            && item.is_live(now)
            && self.area.as_ref().is_none_or(|area| area.contains(item.at))
    }
}

/// A part of the objects that are wanted, in their order.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SpatialPage {
    /// The objects.
    pub items: Vec<PlacedObject>,
    /// Behind which one the next page begins; `None` on the last one.
    pub next: Option<Rank>,
}

/// What a node has of that; `None` = it does not know yet, since it has just started.
pub type SpatialResponse = Option<SpatialPage>;

/// What a group asks another one about places.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupSpatialRequest {
    /// Which of its objects are wanted. Answered with [`GroupSpatialResponse::Found`].
    Find {
        /// Which ones.
        query: SpatialQuery,
        /// Whether every write counts that was acknowledged before.
        is_safe: bool,
    },
    /// How many of them stand where. Answered with [`GroupSpatialResponse::Counted`].
    Count,
}

/// What it answers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupSpatialResponse {
    /// The objects.
    Found(PartialSpatialPage),
    /// About how many there are.
    Counted(Density),
}

/// What a group has found.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartialSpatialPage {
    /// The objects that live there.
    pub page: SpatialPage,
    /// Whether enough of its members have answered.
    pub is_complete: bool,
}
