//! Spatial query and result types.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Density, SpatialSearch};
use crate::{
    model::{
        hlc,
        object::{Object, ObjectId, Version},
        time::{Expiry, UnixMs, UnixSecs},
    },
    world::{Area, AreaError, Extent, Geometry, Origin, Position},
};

/// Maximum number of objects in a client's page.
pub const SPATIAL_PAGE_MAX: usize = 1_000;

pub(super) const SHORT_LIMIT_MAX: usize = 128;

/// A query hit: an object's id, position and versions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlacedObject {
    /// The object's id.
    pub id: ObjectId,
    /// The object's position. In a search for shapes, the centre of the shape's bounding box.
    pub at: Position,
    /// The object's height, if it has one.
    pub z: Option<f64>,
    /// The version of the last move.
    pub moved: Version,
    /// The version of the value.
    pub version: Version,
    /// The expiry time, rounded up to a whole second.
    pub expires_at: Option<UnixSecs>,
}

impl PlacedObject {
    /// Builds the hit for an object; `None` if it has no position.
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

    /// Returns when the position was recorded, or else when a node took it. It has no meaning for a shape.
    pub fn position_time(&self) -> UnixMs {
        hlc::to_wall(self.moved)
    }

    /// Returns whether a live move has set the position, which may then be in memory only.
    pub fn has_live_position(&self) -> bool {
        crate::model::hlc::is_live(self.moved)
    }

    /// Takes the position of another copy of the object, if that is a newer live one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_live_position(self, other: Self) -> Self {
        let Self { at, z, moved, version, .. } = other;
        if moved > self.moved && (crate::model::hlc::is_live(moved) || version >= self.version) {
            Self { at, z, moved, ..self }
        } else {
            self
        }
    }

    fn is_live(&self, now: UnixMs) -> bool {
        self.expires_at.is_none_or(|at| now.secs() < at)
    }
}

/// An object's sort key in a query: by distance, then by id. Also serves as the paging cursor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    /// Bit pattern of the squared distance. For non-negative floats, it sorts like the number.
    square: u64,
    /// The object's id.
    pub id: ObjectId,
}

impl Rank {
    /// Creates a rank from a squared distance and an id.
    pub fn new(square: f64, id: ObjectId) -> Self {
        Self { square: square.abs().to_bits(), id }
    }

    /// Returns the distance from the query point.
    pub fn distance(&self) -> f64 {
        self.square().sqrt()
    }

    /// Returns the squared distance from the query point.
    pub fn square(&self) -> f64 {
        f64::from_bits(self.square)
    }
}

/// A query for objects by position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SpatialQuery {
    /// The point from which distances are measured. With `None`, results are ordered by id.
    pub from: Option<Position>,
    /// The area that the objects must lie in; `None` means anywhere.
    pub area: Option<Area>,
    /// Only ids with this prefix match.
    pub prefix: String,
    /// The minimum and maximum height, inclusive. An object without a height matches only if
    /// neither is set.
    pub heights: (Option<f64>, Option<f64>),
    /// Exclusive cursor: the page starts after this rank.
    pub after: Option<Rank>,
    /// Maximum number of objects.
    pub limit: usize,
}

impl SpatialQuery {
    /// Creates a query for the objects near a point, nearest first.
    pub fn near(from: Position, limit: usize) -> Self {
        Self { from: Some(from), ..Self::anywhere(limit) }
    }

    /// Creates a query for the objects in an area, ordered by id.
    pub fn within(area: Area, limit: usize) -> Self {
        Self { area: Some(area), ..Self::anywhere(limit) }
    }

    fn anywhere(limit: usize) -> Self {
        let (prefix, heights) = (String::new(), (None, None));
        Self { from: None, area: None, prefix, heights, after: None, limit }
    }

    /// Returns the query as a node in a world of this kind runs it. The area holds the geometry, so
    /// on Earth there always is one.
    ///
    /// # Errors
    /// Fails if the area is not valid in that geometry.
    pub fn in_geometry(mut self, geometry: Geometry) -> Result<Self, AreaError> {
        self.area = match self.area {
            Some(area) => Some(area.in_geometry(geometry)?),
            None => (geometry == Geometry::Earth).then(Area::earth),
        };
        self.area.as_ref().map_or(Ok(()), Area::check_long_sides)?;
        Ok(self)
    }

    /// Returns whether the query examines only a few objects, unless many are equally far away.
    #[doc(hidden)]
    pub fn is_short(&self) -> bool {
        let is_around_origin = |area: &Area| match area.circle() {
            Some(circle) => Some(circle.centre) == self.from,
            None => *area == Area::earth(),
        };
        self.from.is_some()
            && self.limit <= SHORT_LIMIT_MAX
            && self.after.is_none()
            && self.prefix.is_empty()
            && self.heights == (None, None)
            && self.area.as_ref().is_none_or(is_around_origin)
    }

    /// Returns the point from which distances are measured, in the area's geometry.
    pub(super) fn origin(&self) -> Option<Origin> {
        let geometry = self.area.as_ref().map_or(Geometry::Plane, Area::geometry);
        self.from.map(|from| Origin::new(geometry, from))
    }

    /// Returns a position's distance from `from`. On Earth, call [`in_geometry`](Self::in_geometry)
    /// first.
    pub fn distance(&self, to: Position) -> Option<f64> {
        self.origin().map(|origin| origin.distance_squared(to).sqrt())
    }

    /// Returns a hash that identifies the query, independent of its cursor and limit.
    pub fn fingerprint(&self) -> u64 {
        let Self { from, area, prefix, heights, .. } = self;
        xxh3_64(format!("{from:?} {area:?} {prefix:?} {heights:?}").as_bytes())
    }

    /// Returns an object's rank in this query.
    pub fn rank(&self, item: &PlacedObject) -> Rank {
        let (square, id) = self.order(item);
        Rank { square, id: id.clone() }
    }

    /// Like `rank`, but borrows the id, for comparisons.
    pub(super) fn order<'a>(&self, item: &'a PlacedObject) -> (u64, &'a ObjectId) {
        (self.origin().map_or(0.0, |from| from.distance_squared(item.at)).abs().to_bits(), &item.id)
    }

    /// Returns whether an object sorts after `rank`.
    pub(super) fn is_after(&self, item: &PlacedObject, rank: &Rank) -> bool {
        self.order(item) > (rank.square, &rank.id)
    }

    /// Returns whether an object sorts after the query's cursor.
    pub(super) fn is_after_cursor(&self, item: &PlacedObject) -> bool {
        self.after.as_ref().is_none_or(|after| self.is_after(item, after))
    }

    /// Returns whether an object matches the query's filters, ignoring the cursor.
    pub fn wants(&self, item: &PlacedObject, now: UnixMs) -> bool {
        self.wants_anywhere(item, now)
            && self.area.as_ref().is_none_or(|area| area.contains(item.at))
    }

    /// Like [`wants`](Self::wants), but ignores the area too.
    pub(super) fn wants_anywhere(&self, item: &PlacedObject, now: UnixMs) -> bool {
        let (min, max) = self.heights;
        let is_high = match item.z {
            Some(z) => min.is_none_or(|min| z >= min) && max.is_none_or(|max| z <= max),
            None => min.is_none() && max.is_none(),
        };
        is_high
            && item.id.as_str().starts_with(&self.prefix)
            && !item.id.is_hidden()
            && item.is_live(now)
    }
}

/// A page of query results.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SpatialPage {
    /// The matching objects, in rank order.
    pub items: Vec<PlacedObject>,
    /// The cursor for the next page; `None` on the last one.
    pub next: Option<Rank>,
}

/// One node's page; `None` if the node has just started and its index is not ready.
pub type SpatialResponse = Option<SpatialPage>;

/// A spatial request from one group to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupSpatialRequest {
    /// Runs a query over the group's objects. Response: [`GroupSpatialResponse::Found`].
    Find {
        /// The query to run.
        query: SpatialQuery,
        /// Whether the result must reflect every write acknowledged before the request. It then has no live positions.
        is_safe: bool,
    },
    /// Asks for the density of the group's objects. Response: [`GroupSpatialResponse::Counted`].
    Count,
    /// Like `Find`, for a search that is not [plain](SpatialSearch::is_plain), or a safe one with live positions.
    Search {
        /// The search to run.
        search: SpatialSearch,
        /// As in `Find`.
        is_safe: bool,
    },
    /// Asks where the group has shapes. Response: [`GroupSpatialResponse::ShapeExtent`].
    ShapeExtent,
}

/// The response to a [`GroupSpatialRequest`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum GroupSpatialResponse {
    /// The matching objects.
    Found(PartialSpatialPage),
    /// Approximate object counts per grid square.
    Counted(Density),
    /// Where the group has shapes; `None` if too few members know.
    ShapeExtent(Option<Extent>),
    /// The area cannot be compared with this shape within the limit of steps.
    TooComplex(String),
}

/// One group's page, and whether it is complete.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartialSpatialPage {
    /// The matching objects whose home is that group.
    pub page: SpatialPage,
    /// Whether enough of the group's members responded.
    pub is_complete: bool,
    /// The time since an object last left for another group.
    pub departure_age_ms: u64,
}
