//! Searches in the history: trips and visits.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{TryStreamExt as _, future::BoxFuture, stream::BoxStream};
use http::Method;
use serde::de::DeserializeOwned;

use crate::{
    Area, Client, Error, FieldSummary, Position, Target, TripTotal, VisitTotal,
    clock::{from_unix_ms, unix_ms},
    history_totals,
    operator::{self, TripPage, VisitPage},
    query::{Page, paged_items},
    transport::{Failure, Request, Response},
};

const TRIPS_PATH: &str = "/nomad/v1/history/trips";
const VISITS_PATH: &str = "/nomad/v1/history/visits";

/// The objects whose history is searched.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subjects {
    /// The object with this id.
    Id(String),
    /// The objects whose ids begin with this, deleted ones included.
    Prefix(String),
}

impl Subjects {
    /// A [`Subjects::Id`].
    pub fn id(id: impl Into<String>) -> Self {
        Self::Id(id.into())
    }

    /// A [`Subjects::Prefix`].
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self::Prefix(prefix.into())
    }
}

/// A part of an object's track. On Earth, lengths are metres.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Trip {
    /// The object's id.
    pub id: String,
    /// `trip`, `stop`, or `gap` if the object has long been silent and was far away afterwards.
    pub kind: String,
    /// The start. It may lie between two samples, as may the end.
    pub start: SystemTime,
    /// The end, at which the next part starts.
    pub end: SystemTime,
    /// The first position. A stop has its centre as both the first and the last.
    pub first: Position,
    /// The last position.
    pub last: Position,
    /// The length of a trip, 0 for a stop, and the straight line for a gap.
    pub distance: f64,
    /// A trip's highest speed over ten seconds or more, per second; else 0.
    pub max_speed: f64,
    /// The part of `distance` that is a straight line between samples at least
    /// [`stop`](HistorySearch::stop) apart.
    pub straight_distance: f64,
    /// Whether it began before the range.
    pub cut_at_start: bool,
    /// Whether it continues after the range.
    pub cut_at_end: bool,
    /// The recorded fields that the object has reported, by name.
    pub fields: BTreeMap<String, FieldSummary>,
    /// The first 16 of the search's [fences](HistorySearch::fences) that contain a stop.
    pub fences: Vec<String>,
    /// Whether further fences contain it.
    pub fences_truncated: bool,
}

/// An object's stay in an area.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Visit {
    /// The object's id.
    pub id: String,
    /// The fence's id; `None` for an area that is no fence.
    pub fence: Option<String>,
    /// When the object entered, or where the visit is cut.
    pub start: SystemTime,
    /// When it left, or where the visit is cut.
    pub end: SystemTime,
    /// Whether it may have begun earlier: the range, the track's start or a gap cuts it.
    pub cut_at_start: bool,
    /// Whether it may have lasted longer: the range, the track's end or a gap cuts it.
    pub cut_at_end: bool,
    /// How far the object has moved between the start and the end.
    pub distance: f64,
}

// A distance is a number.
impl Eq for Visit {}

fn time(unix_ms: u64) -> SystemTime {
    from_unix_ms(unix_ms).unwrap_or(UNIX_EPOCH)
}

fn decode_trips(response: Response) -> Result<Page<Trip>, Failure> {
    let TripPage { items, next, warnings } = response.json()?;
    warnings.iter().flatten().for_each(|warning| tracing::warn!("{warning}"));
    let position = |operator::TripPosition { x, y }| Position { x, y, z: None };
    let trips = items.into_iter().map(|item| Trip {
        id: item.id,
        kind: item.kind,
        start: time(item.start),
        end: time(item.end),
        first: position(item.first),
        last: position(item.last),
        distance: item.distance,
        max_speed: item.max_speed,
        straight_distance: item.straight_distance,
        cut_at_start: item.cut_at_start,
        cut_at_end: item.cut_at_end,
        fields: item.fields.and_then(|it| serde_json::from_value(it).ok()).unwrap_or_default(),
        fences: item.fences.unwrap_or_default(),
        fences_truncated: item.fences_truncated.unwrap_or_default(),
    });
    Ok((trips.collect(), next))
}

fn decode_visits(response: Response) -> Result<Page<Visit>, Failure> {
    let VisitPage { items, next, warnings } = response.json()?;
    warnings.iter().flatten().for_each(|warning| tracing::warn!("{warning}"));
    let visits = items.into_iter().map(|item| Visit {
        id: item.id,
        fence: item.fence,
        start: time(item.start),
        end: time(item.end),
        cut_at_start: item.cut_at_start,
        cut_at_end: item.cut_at_end,
        distance: item.distance,
    });
    Ok((visits.collect(), next))
}

impl Client {
    /// Divides tracks into trips, stops and gaps.
    pub fn trips(&self, subjects: Subjects) -> HistorySearch<Trip> {
        let request = Request::new(Method::GET, TRIPS_PATH);
        HistorySearch::new(self, subjects, Ok(request), decode_trips)
    }

    /// Finds the past visits to an area.
    pub fn visits(&self, subjects: Subjects, area: Area) -> HistorySearch<Visit> {
        let request = area.for_query().map(|it| Request::new(Method::POST, VISITS_PATH).json(&it));
        HistorySearch::new(self, subjects, request, decode_visits)
    }

    /// Finds the past visits to the fences whose ids begin with `fences`. They count as they are now.
    pub fn visits_to_fences(
        &self,
        subjects: Subjects,
        fences: impl Into<String>,
    ) -> HistorySearch<Visit> {
        let request = Request::new(Method::GET, VISITS_PATH);
        HistorySearch::new(self, subjects, Ok(request), decode_visits).set("fences", fences.into())
    }
}

/// A search for items of the type `T`, by id and then by start. Awaiting it collects all results;
/// `stream()` yields them page by page.
#[derive(Debug, Clone)]
#[must_use = "a search does nothing until it is awaited or streamed"]
pub struct HistorySearch<T> {
    request: Result<Request, Error>,
    parameters: BTreeMap<&'static str, String>,
    decode: fn(Response) -> Result<Page<T>, Failure>,
    target: Target,
}

impl<T: Send + 'static> HistorySearch<T> {
    fn new(
        client: &Client,
        subjects: Subjects,
        request: Result<Request, Error>,
        decode: fn(Response) -> Result<Page<T>, Failure>,
    ) -> Self {
        let search =
            Self { request, parameters: BTreeMap::new(), decode, target: Target::new(client) };
        match subjects {
            Subjects::Id(id) => search.set("id", id),
            Subjects::Prefix(prefix) => search.set("prefix", prefix),
        }
    }

    fn set(mut self, name: &'static str, value: String) -> Self {
        self.parameters.insert(name, value);
        self
    }

    /// The start of the range, which has at most 32 days; by default 24 hours before its end.
    pub fn start(self, time: SystemTime) -> Self {
        self.set("from", unix_ms(time).to_string())
    }

    /// The end of the range; by default now. Items are cut at both ends, so adjacent ranges add up.
    pub fn end(self, time: SystemTime) -> Self {
        self.set("to", unix_ms(time).to_string())
    }

    /// Skips the samples whose field `accuracy` is above this; on Earth, by default 100 metres.
    pub fn max_accuracy(self, accuracy: f64) -> Self {
        self.set("maxAccuracy", format!("{accuracy:?}"))
    }

    /// Skips a run of up to eight samples, or of two minutes, if the object cannot have gone there
    /// and back at this speed; on Earth, by default 70 metres a second.
    pub fn spike_speed(self, speed: f64) -> Self {
        self.set("spikeSpeed", format!("{speed:?}"))
    }

    /// The number of results per request; 1,000 by default.
    pub fn page_size(self, page_size: usize) -> Self {
        self.set("limit", page_size.to_string())
    }

    /// Overrides the client's deadline, for each page.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }

    /// Yields the results, and requests a page whenever the last one is used up.
    pub fn stream(self) -> BoxStream<'static, Result<T, Error>> {
        let parameters = self.parameters.into_iter().map(|(name, value)| (name, Some(value)));
        paged_items(self.request.map(|it| it.query(parameters)), self.target, self.decode)
    }
}

impl<T: Send + 'static> HistorySearch<T> {
    /// `group_by` is a list such as `object,day`.
    fn into_totals<U: DeserializeOwned + Send + 'static>(
        self,
        group_by: &str,
        time_zone: &str,
    ) -> HistorySearch<U> {
        let Self { request, parameters, target, .. } = self;
        let request = request.map(|it| it.below("/totals"));
        let search = HistorySearch { request, parameters, decode: history_totals::decode, target };
        search.set("by", group_by.to_owned()).set("timeZone", time_zone.to_owned())
    }
}

impl HistorySearch<Trip> {
    /// Yields the totals of the items instead. `group_by` has some of `object`, and `day` or `month`, as in
    /// `object,day`. By day or by month, the range may have 367 days.
    pub fn totals(self, group_by: &str, time_zone: &str) -> HistorySearch<TripTotal> {
        self.into_totals(group_by, time_zone)
    }

    /// Makes each stop name the fences with this prefix that contain it.
    pub fn fences(self, prefix: impl Into<String>) -> Self {
        self.set("fences", prefix.into())
    }

    /// The shortest stop; by default five minutes.
    pub fn stop(self, duration: Duration) -> Self {
        self.set("stopMs", duration.as_millis().to_string())
    }

    /// The radius of a stop. On Earth, by default 50 metres; on a plane, it is required.
    pub fn stop_radius(self, radius: f64) -> Self {
        self.set("stopRadius", format!("{radius:?}"))
    }

    /// The time without a sample that is a gap, if the object is far away afterwards; by default
    /// 90 minutes.
    pub fn gap(self, duration: Duration) -> Self {
        self.set("gapMs", duration.as_millis().to_string())
    }
}

impl HistorySearch<Visit> {
    /// Like the totals of trips. `group_by` may also have `fence`.
    pub fn totals(self, group_by: &str, time_zone: &str) -> HistorySearch<VisitTotal> {
        self.into_totals(group_by, time_zone)
    }

    /// How far an object must be from an area to have left it; by default 30 metres on Earth, and
    /// 0 on a plane.
    pub fn exit_buffer(self, distance: f64) -> Self {
        self.set("exitBuffer", format!("{distance:?}"))
    }
}

impl<T: Send + 'static> IntoFuture for HistorySearch<T> {
    type Output = Result<Vec<T>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.stream().try_collect())
    }
}
