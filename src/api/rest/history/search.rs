//! Endpoints that search the history: trips and visits.

use std::collections::BTreeMap;

use http::Method;
use serde::Serialize;

#[cfg(test)]
use crate::rest::parsing::area_json::AskedArea;
use crate::{
    backend::Call,
    error::ApiError,
    history_search,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
        spatial::{nearby, parameters::AreaQuery},
    },
};
use nomad_core::{
    history::FieldValue,
    history_jobs::search::{self, HistoryPage, HistoryQuery, ITEMS_MAX, TripOptions, VisitAreas},
    model::{position::Position, time::UnixMs},
};

parameters! {
    pub struct SearchQuery in Query {
        /// One object. Give this or `prefix`.
        #[cfg_attr(test, param(min_length = 1, max_length = 1024))]
        "id" => id: Option<String> = query,
        /// The start of the objects' ids. It covers those whose history the caller may read, deleted ones included.
        #[cfg_attr(test, param(min_length = 1, max_length = 1024, example = "van:"))]
        "prefix" => prefix: Option<String> = query,
        /// The start of the range, in Unix milliseconds or in RFC 3339; by default 24 hours before its end. A range has at most 32 days, except in totals by day or month.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "from" => from: Option<UnixMs> = query_time,
        /// The end of the range; by default now. A day ends at the next midnight.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "to" => to: Option<UnixMs> = query_time,
        /// Maximum number of items; default 1000.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 10_000))]
        "limit" => limit: Option<usize> = query_limit(ITEMS_MAX),
        /// The `next` of the previous page.
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

parameters! {
    pub struct CleaningQuery in Query {
        /// Skip the samples whose field `accuracy` is above this. On Earth, by default 100 metres; on a plane, none are skipped.
        "maxAccuracy" => max_accuracy: Option<f64> = query_float,
        /// Skip a run of up to eight samples, or of two minutes, if the object cannot have gone there and back at this speed. On Earth, by default 70 metres a second; on a plane, none are skipped.
        "spikeSpeed" => spike_speed: Option<f64> = query_float,
    }
}

parameters! {
    pub struct TripsQuery in Query {
        /// The shortest stop; default 300000.
        #[cfg_attr(test, param(minimum = 1_000, maximum = 86_400_000))]
        "stopMs" => stop_ms: Option<u64> = query_number(0..=u64::MAX),
        /// The radius of a stop. On Earth, by default 50 metres; on a plane, it is required.
        "stopRadius" => stop_radius: Option<f64> = query_float,
        /// The time without a sample that is a gap, if the object is far away afterwards; default 5400000.
        #[cfg_attr(test, param(minimum = 1_000, maximum = 2_764_800_000_u64))]
        "gapMs" => gap_ms: Option<u64> = query_number(0..=u64::MAX),
    }
}

parameters! {
    pub struct FencesQuery in Query {
        /// Instead of one area: the start of the ids of up to 10,000 fences. It covers those that the caller may read.
        #[cfg_attr(test, param(min_length = 1, max_length = 1024))]
        "fences" => fences: Option<String> = query,
    }
}

parameters! {
    pub struct StopFencesQuery in Query {
        /// The start of the ids of up to 10,000 fences. Each stop names those that contain it, and that the caller may read.
        #[cfg_attr(test, param(min_length = 1, max_length = 1024))]
        "fences" => fences: Option<String> = query,
    }
}

parameters! {
    pub struct BufferQuery in Query {
        /// How far an object must be from an area to have left it. Default: 30 metres on Earth, 0 on a plane.
        #[cfg_attr(test, param(minimum = 0))]
        "exitBuffer" => exit_buffer: Option<f64> = query_float,
    }
}

/// The first or last position of a part of a track.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TripPosition {
    /// On Earth, the longitude.
    x: f64,
    /// On Earth, the latitude.
    y: f64,
}

/// What a recorded field has been during an item, or in a total.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct FieldSummary<'a> {
    /// The value at the start, or else the first one afterwards: a number, a truth value or a text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
    first: Option<&'a FieldValue>,
    /// The last value up to the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
    last: Option<&'a FieldValue>,
    /// How long a truth value has been true. A value holds until the next position, unless that is `gapMs` or more later.
    #[serde(skip_serializing_if = "Option::is_none")]
    true_ms: Option<u64>,
    /// How long it has been false.
    #[serde(skip_serializing_if = "Option::is_none")]
    false_ms: Option<u64>,
    /// In a total, the part of `trueMs` in stops. For `ignition`, that is the time of idling.
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_true_ms: Option<u64>,
}

impl<'a> FieldSummary<'a> {
    pub(super) fn new(
        [first, last]: [Option<&'a FieldValue>; 2],
        [true_ms, false_ms]: [u64; 2],
    ) -> Self {
        let is_truth = true_ms > 0 || false_ms > 0 || matches!(last, Some(FieldValue::Truth(_)));
        Self {
            first,
            last,
            true_ms: is_truth.then_some(true_ms),
            false_ms: is_truth.then_some(false_ms),
            stop_true_ms: None,
        }
    }

    pub(super) fn with_stops(self, stop_true_ms: u64) -> Self {
        Self { stop_true_ms: self.true_ms.and(Some(stop_true_ms)), ..self }
    }
}

/// A trip, a stop or a gap.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Trip<'a> {
    /// The object's id.
    id: &'a str,
    /// `trip`, `stop`, or `gap` if the object has long been silent and was far away afterwards.
    kind: &'static str,
    /// The start, in Unix milliseconds. It may lie between two samples, as may the end.
    start: u64,
    /// The end, at which the next item starts.
    end: u64,
    /// The first position. A stop has its centre as both, which its trips share.
    first: TripPosition,
    /// The last position.
    last: TripPosition,
    /// The length of a trip, 0 for a stop, and the straight line for a gap. On Earth, in metres. A total distance is the sum over all items.
    distance: f64,
    /// A trip's highest speed over ten seconds or more, per second; else 0.
    max_speed: f64,
    /// The part of `distance` that is a straight line across silences of five minutes, or of a shorter `stopMs`. For a gap, all of it.
    straight_distance: f64,
    /// Whether the item began before the range.
    cut_at_start: bool,
    /// Whether the item continues after the range.
    cut_at_end: bool,
    /// The recorded fields that the object has reported, by name; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<BTreeMap<&'a str, FieldSummary<'a>>>,
    /// The first 16 of the request's `fences` that contain a stop's centre; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    fences: Option<Vec<&'a str>>,
    /// True if further fences contain it.
    #[serde(skip_serializing_if = "Option::is_none")]
    fences_truncated: Option<bool>,
}

/// A page of trips, stops and gaps.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TripPage<'a> {
    /// By object, and then by start. There may be none although another page follows.
    items: Vec<Trip<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<&'a str>,
    /// Names the first 20 objects under `fences` that are no areas, or says that there is no object.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<&'a [String]>,
}

/// An object's stay in an area.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Visit<'a> {
    /// The object's id.
    id: &'a str,
    /// The fence's id; absent for an area that the request has given itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<&'a str>,
    /// When the object entered, or where the visit is cut, in Unix milliseconds.
    start: u64,
    /// When it left, or where the visit is cut. A gap that ends outside the area ends the visit at the gap's start.
    end: u64,
    /// Whether the visit may have begun earlier: the range, the start of the track or a gap cuts it.
    cut_at_start: bool,
    /// Whether the visit may have lasted longer: the range, the end of the track or a gap cuts it.
    cut_at_end: bool,
    /// How far the object has moved between the start and the end. On Earth, in metres.
    distance: f64,
}

/// A page of visits.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VisitPage<'a> {
    /// By object, then by start, and then by fence. There may be none although another page follows.
    items: Vec<Visit<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<&'a str>,
    /// Names the first 20 objects under `fences` that are no areas, or says that there is no object.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<&'a [String]>,
}

/// An object that may have positions in a range.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RecordedObject<'a> {
    /// Its id.
    id: &'a str,
    /// None of those positions is earlier, in Unix milliseconds.
    from: u64,
    /// None is later.
    to: u64,
}

/// A page of the objects that may have positions in a range.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct RecordedObjectPage<'a> {
    /// By id. There may be none although another page follows.
    items: Vec<RecordedObject<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<&'a str>,
}

impl<'a> Trip<'a> {
    fn of(trip: &'a search::Trip) -> Self {
        let position = |Position { x, y }| TripPosition { x, y };
        let fields = trip.fields.iter().map(|(name, it)| {
            (
                &**name,
                FieldSummary::new([Some(&it.first), Some(&it.last)], [it.true_ms, it.false_ms]),
            )
        });
        let fences = trip.fences.iter().map(|fence| fence.as_str());
        Self {
            id: trip.id.as_str(),
            kind: trip.kind.into(),
            start: trip.start.0,
            end: trip.end.0,
            first: position(trip.first),
            last: position(trip.last),
            distance: trip.distance,
            max_speed: trip.max_speed,
            straight_distance: trip.straight_distance,
            cut_at_start: trip.is_cut_at_start,
            cut_at_end: trip.is_cut_at_end,
            fields: (!trip.fields.is_empty()).then(|| fields.collect()),
            fences: (!trip.fences.is_empty()).then(|| fences.collect()),
            fences_truncated: trip.has_more_fences.then_some(true),
        }
    }
}

impl<'a> Visit<'a> {
    fn of(visit: &'a search::Visit) -> Self {
        Self {
            id: visit.id.as_str(),
            fence: visit.fence.as_ref().map(|fence| fence.as_str()),
            start: visit.start.0,
            end: visit.end.0,
            cut_at_start: visit.is_cut_at_start,
            cut_at_end: visit.is_cut_at_end,
            distance: visit.distance,
        }
    }
}

pub(super) fn trip_options(request: &RestRequest) -> Result<TripOptions, ApiError> {
    let TripsQuery { stop_ms, stop_radius, gap_ms } = TripsQuery::read(request)?;
    let mut options = TripOptions::default();
    options.stop_ms = stop_ms;
    options.stop_radius = stop_radius;
    options.gap_ms = gap_ms;
    Ok(options)
}

pub(super) async fn visit_areas(
    call: &Call,
    request: &RestRequest,
) -> Result<VisitAreas, ApiError> {
    let has_area = *request.method() == Method::POST
        || AreaQuery::NAMES.iter().any(|name| request.has_query(name));
    let shape = if has_area { Some(nearby::shape(request).await?) } else { None };
    history_search::areas(call, FencesQuery::read(request)?.fences, shape).await
}

pub(super) fn history_query(request: &RestRequest) -> Result<HistoryQuery, ApiError> {
    let SearchQuery { id, prefix, from, to, limit, cursor } = SearchQuery::read(request)?;
    let CleaningQuery { max_accuracy, spike_speed } = CleaningQuery::read(request)?;
    let mut query = history_search::subjects(id, prefix)?;
    query.from = from;
    query.to = to;
    query.limit = limit;
    query.cursor = cursor;
    query.max_accuracy = max_accuracy;
    query.spike_speed = spike_speed;
    Ok(query)
}

/// Divides tracks into trips, stops and gaps.
///
/// The search reads up to 96 hours before and after the range, and cuts the items exactly at its ends. So adjacent ranges add up.
/// The result reflects every safe report that was acknowledged before the request.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/trips", operation_id = "getTrips", tag = "history", params(SearchQuery, TripsQuery, StopFencesQuery, CleaningQuery),
    responses((status = 200, description = "A page", body = TripPage), (status = 400), (status = 404), (status = 503))
))]
pub async fn trips(call: &mut Call, request: &RestRequest) -> RestResult {
    let options = trip_options(request)?;
    let fences = StopFencesQuery::read(request)?.fences;
    let HistoryPage { items, next, warnings, .. } =
        call.history().trips(history_query(request)?, options, fences).await?;
    Ok(response::ok(&TripPage {
        items: items.iter().map(Trip::of).collect(),
        next: next.as_deref(),
        warnings: (!warnings.is_empty()).then_some(&warnings),
    }))
}

/// Finds the past visits to fences, to one fence or to a rectangle.
///
/// Give `fences`, `geofence` or `bbox`. The fences count as they are now. The range cuts visits as it cuts trips.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/visits", operation_id = "getVisits", tag = "history",
    params(SearchQuery, FencesQuery, AreaQuery, BufferQuery, CleaningQuery),
    responses((status = 200, description = "A page", body = VisitPage), (status = 400), (status = 404), (status = 503))
))]
pub async fn visits(call: &mut Call, request: &RestRequest) -> RestResult {
    let query = history_query(request)?;
    let exit_buffer = BufferQuery::read(request)?.exit_buffer;
    let areas = visit_areas(call, request).await?;
    let HistoryPage { items, next, warnings, .. } =
        call.history().visits(query, areas, exit_buffer).await?;
    Ok(response::ok(&VisitPage {
        items: items.iter().map(Visit::of).collect(),
        next: next.as_deref(),
        warnings: (!warnings.is_empty()).then_some(&warnings),
    }))
}

/// Finds the past visits to a polygon, a circle, a rectangle, a GeoJSON shape or a fence.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/history/visits", operation_id = "getVisitsToArea", tag = "history",
    params(SearchQuery, BufferQuery, CleaningQuery), request_body = AskedArea,
    responses((status = 200, description = "A page", body = VisitPage), (status = 400), (status = 404), (status = 413), (status = 415), (status = 503))
))]
pub async fn visits_to_area(call: &mut Call, request: &RestRequest) -> RestResult {
    visits(call, request).await
}

/// Lists the objects that may have positions in a range, deleted ones included.
///
/// This is for an export, which then reads each track. It leaves out no object that has such positions, but may name others.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/objects", operation_id = "listRecordedObjects", tag = "history", params(SearchQuery),
    responses((status = 200, description = "A page", body = RecordedObjectPage), (status = 400), (status = 404), (status = 503))
))]
pub async fn objects(call: &mut Call, request: &RestRequest) -> RestResult {
    let HistoryPage { items, next, .. } =
        call.history().recorded_objects(history_query(request)?).await?;
    let items = items.iter().map(|it| RecordedObject {
        id: it.id.as_str(),
        from: it.range.from.0,
        to: it.range.to.0,
    });
    Ok(response::ok(&RecordedObjectPage { items: items.collect(), next: next.as_deref() }))
}
