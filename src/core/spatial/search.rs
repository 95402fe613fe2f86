//! Searches: spatial queries that also look at the objects' values.
//!
//! A search is sent to the replicas in postcard, so its fields are fixed. A further condition goes into [`Target`], as a
//! tagged field of one last variant: see `trigger/encoding/event.rs`. [`SpatialSearch::accepts_hit`] tests a condition on the
//! position or its time, and [`SpatialSearch::hit`] one on the value. [`SpatialSearch::fingerprint`] must leave out whatever
//! differs between the pages of one search.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{IndexedShape, PlacedObject, SpatialQuery, query::SHORT_LIMIT_MAX};
use crate::{
    filter::{Criteria, Filter},
    model::{object::Object, time::UnixMs},
    world::{Area, AreaError, PreparedArea, STEPS_MAX, StepBudget},
};

/// What a search compares with its area.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The objects' positions.
    Positions,
    /// The shapes in their values.
    Shapes,
    /// The positions whose time is this or later.
    PositionsSince(UnixMs),
}

/// A query for objects by position or for shapes, optionally with a filter on their values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SpatialSearch {
    /// The area, the prefix and the page.
    pub query: SpatialQuery,
    #[doc(hidden)]
    pub target: Target,
    #[doc(hidden)]
    pub criteria: Criteria,
}

impl From<SpatialQuery> for SpatialSearch {
    fn from(query: SpatialQuery) -> Self {
        Self { query, target: Target::Positions, criteria: Criteria::default() }
    }
}

impl SpatialSearch {
    /// Creates a search for the shapes that have a point in common with an area, ordered by id. For those
    /// that contain a point, give a circle with the radius 0.
    ///
    /// A shape is an object with the content type `application/geo+json` and a valid geometry.
    pub fn intersects(area: Area, limit: usize) -> Self {
        Self { target: Target::Shapes, ..SpatialQuery::within(area, limit).into() }
    }

    /// Restricts the search to the objects whose values match a filter.
    #[must_use]
    pub fn matching(self, filter: Filter) -> Self {
        Self { criteria: Some(filter).into(), ..self }
    }

    /// Leaves out the objects whose position's time is before `time`. A search for shapes stays as it is.
    #[must_use]
    pub fn moved_since(self, time: UnixMs) -> Self {
        match self.target {
            Target::Shapes => self,
            Target::Positions | Target::PositionsSince(_) => {
                Self { target: Target::PositionsSince(time), ..self }
            }
        }
    }
}

#[doc(hidden)]
impl SpatialSearch {
    /// Returns the same search with another query.
    #[must_use]
    pub fn with_query(&self, query: SpatialQuery) -> Self {
        Self { query, target: self.target, criteria: self.criteria.clone() }
    }

    /// Returns whether the index of the positions decides alone.
    pub fn is_plain(&self) -> bool {
        self.target == Target::Positions && self.criteria.is_empty()
    }

    /// Returns whether a candidate's value must be read.
    pub fn tests_values(&self) -> bool {
        self.target == Target::Shapes || !self.criteria.is_empty()
    }

    /// Returns whether a hit meets the target's conditions. A live position counts, so [`hit`](Self::hit) cannot decide this.
    pub fn accepts_hit(&self, hit: &PlacedObject) -> bool {
        !matches!(self.target, Target::PositionsSince(time) if hit.position_time() < time)
    }

    /// Returns whether the index fills the page by itself. It has no budget of work, so the area must be cheap to test.
    pub fn is_direct(&self) -> bool {
        self.is_plain() && !self.query.area.as_ref().is_some_and(Area::is_costly)
    }

    /// Returns whether a [brief](super::Effort::Brief) attempt is likely to succeed.
    pub fn is_short(&self) -> bool {
        let SpatialQuery { area, after, limit, .. } = &self.query;
        *limit <= SHORT_LIMIT_MAX
            && after.is_none()
            && area.as_ref().and_then(Area::large_polygons).is_none()
    }

    /// Returns a hash that identifies the search, independent of its cursor and limit.
    pub fn fingerprint(&self) -> u64 {
        let Self { query, target, criteria } = self;
        // Each page of a query by age has a later time.
        let target = match target {
            Target::PositionsSince(_) => Target::PositionsSince(UnixMs(0)),
            other => *other,
        };
        let own =
            (!self.is_plain()).then(|| xxh3_64(format!("{target:?} {criteria:?}").as_bytes()));
        query.fingerprint() ^ own.unwrap_or(0)
    }

    /// Returns the part of the search that can be decided by a hit alone.
    pub fn query_of_hits(&self) -> SpatialQuery {
        let area = self.query.area.clone().filter(|_| self.target != Target::Shapes);
        SpatialQuery { area, ..self.query.clone() }
    }

    /// Decides the other part: returns an object's hit, unless its value or its shape does not match.
    ///
    /// # Errors
    /// [`AreaError::TooComplex`] if the comparison with its shape takes too many steps.
    pub fn hit(&self, object: &Object) -> Result<Option<PlacedObject>, AreaError> {
        if !self.criteria.accepts(&object.value) {
            return Ok(None);
        }
        if self.target != Target::Shapes {
            return Ok(PlacedObject::of(object));
        }
        let Some(area) = &self.query.area else { return Ok(None) };
        let Some((shape, own)) = IndexedShape::of(object, area.geometry()) else { return Ok(None) };
        let is_met = PreparedArea::from(own)
            .intersects_within(&area.clone().into(), &mut StepBudget::new(STEPS_MAX))
            .ok_or_else(|| AreaError::TooComplex { shape: object.id.to_string() })?;
        Ok(is_met.then_some(shape.hit))
    }

    /// Returns whether an object may match, ignoring the cursor. A shape or a costly area counts as its bounding box.
    pub fn may_match(&self, object: &Object, now: UnixMs) -> bool {
        if !self.criteria.accepts(&object.value) {
            return false;
        }
        let (query, area) = (&self.query, self.query.area.as_ref());
        if self.target == Target::Shapes {
            return area.is_some_and(|area| {
                IndexedShape::of(object, area.geometry()).is_some_and(|(shape, own)| {
                    query.wants_anywhere(&shape.hit, now)
                        && own.hull().bounds().touches(&area.hull().bounds())
                })
            });
        }
        PlacedObject::of(object).is_some_and(|hit| match area.filter(|it| it.is_costly()) {
            Some(area) => query.wants_anywhere(&hit, now) && area.hull().contains(hit.at),
            None => query.wants(&hit, now),
        })
    }
}
