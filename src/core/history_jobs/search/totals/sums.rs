//! What trips and visits add up to.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    history::{FieldSummary, FieldValue},
    history_jobs::search::{Trip, TripKind, Visit},
};

/// The sums of some items. Those in a cursor come from a client, so no addition may overflow.
pub trait Sums: Serialize + DeserializeOwned {
    type Item;
    const HAS_FENCES: bool;

    fn of(item: Self::Item) -> Self;

    /// Adds those of a later time, or of another object.
    fn add(&mut self, other: Self);

    /// Removes what has a meaning only for one object.
    fn anonymize(&mut self) {}
}

/// The sums of trips, stops and gaps. An item counts in the period in which it begins; its time and distance are divided.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TripSums {
    /// That of all items, gaps included. On Earth, in metres.
    pub distance: f64,
    /// The part of `distance` that is a straight line across silences.
    pub straight_distance: f64,
    /// The highest speed of a trip, per second.
    pub max_speed: f64,
    /// The number of trips.
    pub trips: u64,
    /// Their time.
    pub trip_ms: u64,
    /// The number of stops.
    pub stops: u64,
    /// Their time.
    pub stop_ms: u64,
    /// The number of gaps.
    pub gaps: u64,
    /// Their time.
    pub gap_ms: u64,
    /// The recorded fields, by name.
    pub fields: BTreeMap<Arc<str>, FieldSums>,
}

/// What a field has been during some trips, stops and gaps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FieldSums {
    /// The first value; `None` in a total of several objects.
    #[serde(skip)]
    pub first: Option<FieldValue>,
    /// The last value, likewise.
    #[serde(skip)]
    pub last: Option<FieldValue>,
    /// How long it has been true. For `ignition`, that is the engine's time.
    pub true_ms: u64,
    /// How long it has been false.
    pub false_ms: u64,
    /// The part of `true_ms` in stops. For `ignition`, that is the time of idling.
    pub stop_true_ms: u64,
}

/// The sums of visits. One that spans several periods counts in each, as a visit that is cut.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VisitSums {
    /// Their number.
    pub visits: u64,
    /// Their time.
    pub duration_ms: u64,
    /// The time of the longest.
    pub longest_ms: u64,
    /// The number of those that may have been longer.
    pub cut: u64,
    /// How far the objects have moved during them. On Earth, in metres.
    pub distance: f64,
}

fn add_all<const N: usize>(pairs: [(&mut u64, u64); N]) {
    pairs.into_iter().for_each(|(sum, more)| *sum = sum.saturating_add(more));
}

impl Sums for TripSums {
    type Item = Trip;
    const HAS_FENCES: bool = false;

    fn of(trip: Trip) -> Self {
        let Trip { kind, distance, straight_distance, max_speed, .. } = trip;
        let field = |(name, FieldSummary { first, last, true_ms, false_ms })| {
            let stop_true_ms = if kind == TripKind::Stop { true_ms } else { 0 };
            (
                name,
                FieldSums { first: Some(first), last: Some(last), true_ms, false_ms, stop_true_ms },
            )
        };
        let fields = trip.fields.into_iter().map(field).collect();
        let plain = Self { distance, straight_distance, max_speed, fields, ..Self::default() };
        let count = u64::from(!trip.is_cut_at_start);
        let ms = trip.end.0 - trip.start.0;
        match kind {
            TripKind::Trip => Self { trips: count, trip_ms: ms, ..plain },
            TripKind::Stop => Self { stops: count, stop_ms: ms, ..plain },
            TripKind::Gap => Self { gaps: count, gap_ms: ms, ..plain },
        }
    }

    fn add(&mut self, other: Self) {
        self.distance += other.distance;
        self.straight_distance += other.straight_distance;
        self.max_speed = self.max_speed.max(other.max_speed);
        add_all([
            (&mut self.trips, other.trips),
            (&mut self.trip_ms, other.trip_ms),
            (&mut self.stops, other.stops),
            (&mut self.stop_ms, other.stop_ms),
            (&mut self.gaps, other.gaps),
            (&mut self.gap_ms, other.gap_ms),
        ]);
        for (name, more) in other.fields {
            let Some(own) = self.fields.get_mut(&name) else {
                self.fields.insert(name, more);
                continue;
            };
            own.last = more.last;
            add_all([
                (&mut own.true_ms, more.true_ms),
                (&mut own.false_ms, more.false_ms),
                (&mut own.stop_true_ms, more.stop_true_ms),
            ]);
        }
    }

    fn anonymize(&mut self) {
        self.fields.retain(|_, field| {
            field.first = None;
            field.last = None;
            field.true_ms > 0 || field.false_ms > 0
        });
    }
}

impl Sums for VisitSums {
    type Item = Visit;
    const HAS_FENCES: bool = true;

    fn of(Visit { start, end, distance, is_cut_at_start, is_cut_at_end, .. }: Visit) -> Self {
        let duration_ms = end.0 - start.0;
        let cut = u64::from(is_cut_at_start || is_cut_at_end);
        Self { visits: 1, duration_ms, longest_ms: duration_ms, cut, distance }
    }

    fn add(&mut self, other: Self) {
        self.longest_ms = self.longest_ms.max(other.longest_ms);
        self.distance += other.distance;
        add_all([
            (&mut self.visits, other.visits),
            (&mut self.duration_ms, other.duration_ms),
            (&mut self.cut, other.cut),
        ]);
    }
}
