//! What a client watches, and how it wants to be notified.

use std::{sync::Arc, time::Duration};

use strum::{EnumString, IntoStaticStr, VariantArray};
use xxhash_rust::xxh3::xxh3_64;

use super::{ResumeToken, WatchError};
use crate::{
    access::{Access, Denied, Verb},
    filter::Filter,
    model::object::ObjectId,
    world::{Area, Geometry},
};

/// Maximum number of ids in one watch.
pub const WATCH_IDS_MAX: usize = 1_000;
/// Maximum number of rings in one watch.
const RINGS_MAX: usize = 8;
const DWELL_MAX: Duration = Duration::from_secs(3_600);
/// The range of `max_hz` and of a ring's `hz`.
const RATE_MIN: f64 = 0.001;
const RATE_MAX: f64 = 1_000.0;
const RADIUS_MAX: f64 = 1e11;

/// The objects that a watch follows, before its filters.
#[derive(Debug, Clone, PartialEq)]
pub enum Selector {
    /// The objects with these ids, whether or not they exist yet. At most 1,000.
    Ids(Vec<ObjectId>),
    /// All objects. Usually narrowed by [`WatchSpec::prefix`].
    All,
    /// The objects in an area.
    Area(Area),
    /// The objects near another one, which may move. That object itself is left out.
    Around {
        /// The object at the centre. While it has no position, the watch is empty.
        id: ObjectId,
        /// The maximum distance.
        radius: f64,
    },
    /// The objects in the GeoJSON shape that is this object's value. The watch follows changes of
    /// the shape, and fails if the object is absent or has another kind of value.
    Geofence(ObjectId),
}

/// A limit on the rate of events for objects within a distance of the watch's centre.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Ring {
    /// The outer radius. The last ring also covers everything farther away.
    pub radius: f64,
    /// The maximum number of `put` and `move` events per second and object.
    pub hz: f64,
}

/// The kinds of events about objects. Their names in the APIs are in lower case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
#[expect(missing_docs, reason = "documented at the variants of `WatchEvent`")]
pub enum ObjectEventKind {
    Put,
    Move,
    Delete,
    Expire,
    Enter,
    Exit,
    Inside,
}

/// A watch: a selector, filters and options. Create it with [`new`](Self::new), then set fields.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct WatchSpec {
    /// The objects to follow.
    pub selector: Selector,
    /// Only ids with this prefix match.
    pub prefix: String,
    /// The minimum and maximum height, as in a spatial query. Needs an area.
    pub heights: (Option<f64>, Option<f64>),
    /// Only objects whose values match. They enter and exit as they start and stop to, also without an area.
    pub filter: Option<Filter>,
    /// Whether events include values.
    pub with_values: bool,
    /// Whether the objects that match at the start are reported. On by default. After a gap they
    /// always are.
    pub with_snapshot: bool,
    /// The bookmark of an earlier watch with the same selector and filters, to continue from.
    pub resume: Option<ResumeToken>,
    /// The maximum number of `put` and `move` events per second and object.
    pub max_hz: Option<f64>,
    /// Rates by distance, innermost first. Needs a circle or [`Selector::Around`].
    pub rings: Vec<Ring>,
    /// An object exits only at the radius times one plus this, from 0 to 1. Needs a circle or
    /// [`Selector::Around`].
    pub margin: f64,
    /// How long an object must stay inside before it enters, and outside before it exits. Needs an
    /// area.
    pub dwell: Duration,
    /// The kinds of object events to report. Empty means all but [`ObjectEventKind::Inside`].
    pub kinds: Vec<ObjectEventKind>,
    /// The client's grants, unless it may see everything.
    #[doc(hidden)]
    pub access: Option<Arc<Access>>,
}

impl Access {
    /// Checks a new watch. Its objects are filtered separately.
    pub fn check_watch(&self, spec: &WatchSpec) -> Result<(), Denied> {
        match &spec.selector {
            Selector::Ids(ids) if spec.shows_only_positions() => {
                return ids.iter().try_for_each(|id| self.check_position(id));
            }
            Selector::Ids(ids) => return ids.iter().try_for_each(|id| self.check(Verb::Read, id)),
            Selector::All => return self.check_prefix(Verb::Read, &spec.prefix),
            Selector::Area(_) | Selector::Around { .. } | Selector::Geofence(_) => {}
        }
        self.check_prefix(Verb::Read, &spec.prefix)?;
        match (self.bound(), &spec.selector) {
            (None, Selector::Around { id, .. } | Selector::Geofence(id)) => {
                self.check(Verb::Read, id)
            }
            (None, _) => Ok(()),
            // During the dwell time, an object that has left is still reported.
            (Some(bound), Selector::Around { id, radius })
                if *id == bound.centre
                    && radius * (1.0 + spec.margin) <= bound.radius * (1.0 + f64::EPSILON)
                    && spec.dwell.is_zero() =>
            {
                Ok(())
            }
            (Some(bound), _) => Err(self.outside(
                bound,
                "; watch around that object, without dwell, and within that radius including the \
                 margin",
            )),
        }
    }
}

impl WatchSpec {
    /// Creates a watch with a snapshot, and without values, filters or rate limits.
    pub fn new(selector: Selector) -> Self {
        Self {
            selector,
            prefix: String::new(),
            heights: (None, None),
            filter: None,
            with_values: false,
            with_snapshot: true,
            resume: None,
            max_hz: None,
            rings: Vec::new(),
            margin: 0.0,
            dwell: Duration::ZERO,
            kinds: Vec::new(),
            access: None,
        }
    }

    /// Creates a watch on all objects whose ids start with `prefix`.
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..Self::new(Selector::All) }
    }

    /// Returns whether objects enter and exit the watch by their position.
    pub(super) fn is_spatial(&self) -> bool {
        !matches!(self.selector, Selector::Ids(_) | Selector::All)
    }

    /// Returns whether objects enter and exit the watch, by their position or by their value.
    pub(super) fn has_entries(&self) -> bool {
        self.is_spatial() || self.filter.is_some()
    }

    /// Returns whether the node must follow the objects' values.
    pub(super) fn needs_values(&self) -> bool {
        self.with_values || self.filter.is_some()
    }

    /// Reads the area's numbers in the world's geometry.
    pub(super) fn in_geometry(mut self, geometry: Geometry) -> Result<Self, WatchError> {
        if let Selector::Area(area) = self.selector {
            let area = area.in_geometry(geometry).and_then(|it| it.check_long_sides().map(|()| it));
            self.selector = Selector::Area(area.map_err(|error| WatchError::Invalid {
                field: "area",
                reason: format!("is invalid: {error}"),
            })?);
        }
        Ok(self)
    }

    /// Returns the radius, if the watch is a circle.
    pub(super) fn radius(&self) -> Option<f64> {
        match &self.selector {
            Selector::Around { radius, .. } => Some(*radius),
            Selector::Area(area) => area.circle().map(|circle| circle.radius),
            Selector::Ids(_) | Selector::All | Selector::Geofence(_) => None,
        }
    }

    /// Returns a hash of the selector and the filters. Without `with_area`, all areas are alike.
    pub(super) fn fingerprint(&self, with_area: bool) -> u64 {
        let selector = (with_area || !self.is_spatial()).then_some(&self.selector);
        let Self { prefix, heights, with_values, .. } = self;
        let mut text = format!("{selector:?} {prefix:?} {heights:?} {with_values}");
        if let Some(access) = &self.access {
            text += &format!(" {:?} {:?}", access.ids(Verb::Read), access.bound());
        }
        if let Some(filter) = &self.filter {
            text += &format!(" {filter:?}");
        }
        xxh3_64(text.as_bytes())
    }

    /// Returns a token from which this watch continues with a gap.
    #[doc(hidden)]
    pub fn gap_token(&self) -> ResumeToken {
        ResumeToken { fingerprint: self.fingerprint(false), point: None }
    }

    pub(super) fn may_read(&self, id: &ObjectId) -> bool {
        self.access.as_ref().is_none_or(|access| {
            access.may_read(id) || self.shows_only_positions() && access.check_position(id).is_ok()
        })
    }

    /// Returns whether the watch names its objects, and reveals nothing of their values.
    fn shows_only_positions(&self) -> bool {
        matches!(self.selector, Selector::Ids(_)) && !self.with_values && self.filter.is_none()
    }

    /// Returns whether events may include an object's position. An area lies within the client's bound.
    pub(super) fn may_locate(&self, id: &ObjectId) -> bool {
        self.access.as_ref().is_none_or(|access| self.is_spatial() || access.may_locate(id))
    }

    /// Validates the watch.
    ///
    /// # Errors
    /// [`WatchError::Invalid`] names the first field that is out of range or does not fit the
    /// selector.
    pub fn check(&self) -> Result<(), WatchError> {
        self.check_selector()?;
        self.check_filters()?;
        self.check_rates()?;
        self.access.as_ref().map_or(Ok(()), |access| access.check_watch(self))?;
        let Self { margin, dwell, .. } = *self;
        if !(0.0..=1.0).contains(&margin) {
            return invalid(
                "margin",
                format!("is {margin}; give a fraction of the radius, 0 to 1"),
            );
        }
        if margin > 0.0 && self.radius().is_none() {
            return invalid("margin", NEEDS_CIRCLE);
        }
        if dwell > DWELL_MAX {
            let ms = dwell.as_millis();
            return invalid("dwellMs", format!("is {ms}; at most {}", DWELL_MAX.as_millis()));
        }
        if !dwell.is_zero() && !self.is_spatial() {
            return invalid("dwellMs", NEEDS_AREA);
        }
        self.check_kinds()
    }

    fn check_selector(&self) -> Result<(), WatchError> {
        let visible = |field, id: &ObjectId| match ObjectId::parse(id.as_str()) {
            Ok(_) => Ok(()),
            Err(error) => invalid(field, format!("is invalid: {error}")),
        };
        match &self.selector {
            Selector::Ids(ids) if !(1..=WATCH_IDS_MAX).contains(&ids.len()) => invalid(
                "ids",
                format!("has {} ids; give 1 to {WATCH_IDS_MAX}, or watch a prefix", ids.len()),
            ),
            Selector::Ids(ids) => ids.iter().try_for_each(|id| visible("ids", id)),
            Selector::Around { radius, .. } if !(*radius > 0.0 && *radius <= RADIUS_MAX) => {
                invalid("radius", format!("is {radius}; it must be above 0 and at most 1e11"))
            }
            Selector::Around { id, .. } => visible("around", id),
            Selector::Geofence(id) => visible("geofence", id),
            Selector::All | Selector::Area(_) => Ok(()),
        }
    }

    fn check_filters(&self) -> Result<(), WatchError> {
        if !self.prefix.is_empty() {
            if let Err(error) = ObjectId::parse(&self.prefix) {
                return invalid("prefix", format!("cannot start an id: {error}"));
            }
            if matches!(self.selector, Selector::Ids(_)) {
                return invalid("prefix", "cannot be combined with ids; open two watches");
            }
        }
        match self.heights {
            (None, None) => Ok(()),
            _ if !self.is_spatial() => invalid("minZ", format!("or maxZ {NEEDS_AREA}")),
            (Some(min), _) if min.is_nan() => invalid("minZ", "is not a number"),
            (_, Some(max)) if max.is_nan() => invalid("maxZ", "is not a number"),
            (Some(min), Some(max)) if min > max => {
                invalid("minZ", format!("is {min}, which is above maxZ, {max}"))
            }
            _ => Ok(()),
        }
    }

    fn check_rates(&self) -> Result<(), WatchError> {
        let rate = |field, hz: f64| match (RATE_MIN..=RATE_MAX).contains(&hz) {
            true => Ok(()),
            false => invalid(field, format!("has the rate {hz}; give {RATE_MIN} to {RATE_MAX}")),
        };
        self.max_hz.map_or(Ok(()), |hz| rate("maxHz", hz))?;
        if !self.rings.is_empty() && self.radius().is_none() {
            return invalid("rings", NEEDS_CIRCLE);
        }
        if self.rings.len() > RINGS_MAX {
            return invalid("rings", format!("has {}; at most {RINGS_MAX}", self.rings.len()));
        }
        let mut inner = 0.0;
        for Ring { radius, hz } in &self.rings {
            if radius.is_nan() || *radius <= inner {
                let reason = format!("has the radius {radius} after {inner}; radii must increase");
                return invalid("rings", reason);
            }
            inner = *radius;
            rate("rings", *hz)?;
        }
        Ok(())
    }

    fn check_kinds(&self) -> Result<(), WatchError> {
        use ObjectEventKind::{Delete, Enter, Exit, Expire, Inside};
        for kind in &self.kinds {
            let name: &str = kind.into();
            match (kind, self.has_entries()) {
                (Enter | Exit | Inside, false) => {
                    return invalid(
                        "kinds",
                        format!("has {name}, which {NEEDS_AREA}, or a filter"),
                    );
                }
                (Delete | Expire, true) => {
                    let reason = format!(
                        "has {name}, which an area reports as an exit, as does a filter; use exit"
                    );
                    return invalid("kinds", reason);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

const NEEDS_AREA: &str =
    "needs a watch on a box, a circle, a polygon or a geofence, or around an object";
const NEEDS_CIRCLE: &str = "needs a watch on a circle, or around an object";

fn invalid(field: &'static str, reason: impl Into<String>) -> Result<(), WatchError> {
    Err(WatchError::Invalid { field, reason: reason.into() })
}
