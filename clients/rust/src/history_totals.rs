//! The totals of trips and of visits.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Deserializer, de::DeserializeOwned};

use crate::{
    query::Page,
    transport::{Failure, Response},
};

/// What a recorded field has been during a part of a track, or in a total.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct FieldSummary {
    /// The value at the start, or else the first one afterwards. It is null in a total of several objects.
    pub first: serde_json::Value,
    /// The last value up to the end.
    pub last: serde_json::Value,
    /// How long it has been true.
    #[serde(rename = "trueMs", deserialize_with = "millis")]
    pub true_time: Duration,
    /// How long it has been false.
    #[serde(rename = "falseMs", deserialize_with = "millis")]
    pub false_time: Duration,
    /// In a total, the part of `true_time` in stops. For `ignition`, that is the time of idling.
    #[serde(rename = "stopTrueMs", deserialize_with = "millis")]
    pub stop_true_time: Duration,
}

/// The sums of trips, stops and gaps. On Earth, lengths are metres.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TripTotal {
    /// The object's id, in totals by object.
    pub id: Option<String>,
    /// Such as `2026-05-17` or `2026-05`, in totals by day or by month.
    #[serde(alias = "day", alias = "month")]
    pub period: Option<String>,
    /// The number of objects with such items.
    pub objects: u64,
    /// That of all items, gaps included.
    pub distance: f64,
    /// The part of `distance` that is a straight line across silences.
    pub straight_distance: f64,
    /// The highest speed of a trip, per second.
    pub max_speed: f64,
    /// The number of trips that begin in the period.
    pub trips: u64,
    /// The time of trips.
    #[serde(rename = "tripMs", deserialize_with = "millis")]
    pub trip_time: Duration,
    /// The number of stops that begin in the period.
    pub stops: u64,
    /// The time of stops.
    #[serde(rename = "stopMs", deserialize_with = "millis")]
    pub stop_time: Duration,
    /// The number of gaps that begin in the period.
    pub gaps: u64,
    /// The time of gaps.
    #[serde(rename = "gapMs", deserialize_with = "millis")]
    pub gap_time: Duration,
    /// The recorded fields, by name.
    pub fields: BTreeMap<String, FieldSummary>,
}

/// The sums of visits. One that spans several periods counts in each, as a visit that is cut.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct VisitTotal {
    /// The object's id, in totals by object.
    pub id: Option<String>,
    /// The fence's id, in totals by fence.
    pub fence: Option<String>,
    /// Such as `2026-05-17` or `2026-05`, in totals by day or by month.
    #[serde(alias = "day", alias = "month")]
    pub period: Option<String>,
    /// The number of objects with such visits.
    pub objects: u64,
    /// The number of visits.
    pub visits: u64,
    /// Their time.
    #[serde(rename = "durationMs", deserialize_with = "millis")]
    pub duration: Duration,
    /// The time of the longest.
    #[serde(rename = "longestMs", deserialize_with = "millis")]
    pub longest: Duration,
    /// The number of those that may have been longer.
    pub cut: u64,
    /// How far the objects have moved during them. On Earth, in metres.
    pub distance: f64,
}

fn millis<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    u64::deserialize(deserializer).map(Duration::from_millis)
}

#[derive(Deserialize)]
struct TotalPage<T> {
    items: Vec<T>,
    next: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

pub(crate) fn decode<T: DeserializeOwned>(response: Response) -> Result<Page<T>, Failure> {
    let TotalPage { items, next, warnings } = response.json()?;
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok((items, next))
}
