//! Endpoints for the totals of trips and of visits, as JSON or CSV.

use std::{collections::BTreeMap, io, sync::Arc};

use futures::{StreamExt as _, stream};
use http::{HeaderValue, header::CONTENT_TYPE};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use warp::Reply as _;

use super::search::{self, BufferQuery, FieldSummary};
#[cfg(test)]
use super::search::{CleaningQuery, FencesQuery, SearchQuery, TripsQuery};
#[cfg(test)]
use crate::rest::parsing::area_json::AskedArea;
#[cfg(test)]
use crate::rest::spatial::parameters::AreaQuery;
use crate::{
    backend::Call,
    error::ApiError,
    history_columns::{self, Column},
    history_search,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    history::FIELDS_MAX,
    history_jobs::search::{
        FieldSums, Grouping, HistoryPage, HistoryQuery, Period, Total, TripOptions, TripSums,
        VisitAreas, VisitSums,
    },
    model::time_zone,
};
use nomad_service::Frontend;

/// The name of a further page of a CSV in traces and metrics.
const CSV_PAGE: &str = "HistoryTotalsPage";

parameters! {
    pub struct TotalsQuery in Query {
        /// The keys of the totals: some of `object`, `fence` (for visits), and `day` or `month`. Default: `object`. With `day` or
        /// `month`, the range may have 367 days.
        #[cfg_attr(test, param(example = "object,day"))]
        "by" => by: Option<String> = query,
        /// The zone of the days and months, and of a date in `from` or `to`: a name such as `Europe/Berlin`, or an offset. Default: UTC.
        #[cfg_attr(test, param(example = "UTC"))]
        "timeZone" => time_zone: Option<String> = query,
        /// With `csv`, one response has the rows of all pages. If a later page fails, the response is aborted.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(json|csv)$"))]
        "format" => is_csv: Option<bool> = query_choice("csv", "json"),
    }
}

parameters! {
    pub struct ColumnsQuery in Query {
        /// The recorded fields that get columns in CSV, separated by commas. JSON has all fields.
        "columns" => columns: Option<String> = query,
    }
}

/// The sums of trips, stops and gaps. An item counts in the period in which it begins; its time and distance are divided.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct TripTotal<'a> {
    /// The object's id, in totals by object.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    /// The day, such as `2026-05-17`, in totals by day.
    #[serde(skip_serializing_if = "Option::is_none")]
    day: Option<&'a str>,
    /// The month, such as `2026-05`, in totals by month.
    #[serde(skip_serializing_if = "Option::is_none")]
    month: Option<&'a str>,
    /// The number of objects with such items.
    objects: u64,
    /// That of all items, gaps included. On Earth, in metres.
    distance: f64,
    /// The highest speed of a trip, per second.
    max_speed: f64,
    /// The number of trips.
    trips: u64,
    /// Their time.
    trip_ms: u64,
    /// The number of stops.
    stops: u64,
    /// Their time.
    stop_ms: u64,
    /// The number of gaps.
    gaps: u64,
    /// Their time.
    gap_ms: u64,
    /// The part of `distance` that is a straight line across silences.
    straight_distance: f64,
    /// The recorded fields, by name. A total of several objects has only the times of truth values.
    fields: BTreeMap<&'a str, FieldSummary<'a>>,
}

/// The sums of visits. One that spans several periods counts in each, as a visit that is cut.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct VisitTotal<'a> {
    /// The object's id, in totals by object.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    /// The fence's id, in totals by fence.
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<&'a str>,
    /// The day, such as `2026-05-17`, in totals by day.
    #[serde(skip_serializing_if = "Option::is_none")]
    day: Option<&'a str>,
    /// The month, such as `2026-05`, in totals by month.
    #[serde(skip_serializing_if = "Option::is_none")]
    month: Option<&'a str>,
    /// The number of objects with such visits.
    objects: u64,
    /// The number of visits.
    visits: u64,
    /// Their time.
    duration_ms: u64,
    /// The time of the longest.
    longest_ms: u64,
    /// The number of those that may have been longer.
    cut: u64,
    /// How far the objects have moved during them. On Earth, in metres.
    distance: f64,
}

/// A page of the totals of trips.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TripTotalPage<'a> {
    /// By object, and then by period; a range of over 32 days goes month by month. There may be none although another page follows.
    items: Vec<TripTotal<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<&'a str>,
}

/// A page of the totals of visits.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct VisitTotalPage<'a> {
    /// In the order of the totals of trips, and then by fence. There may be none although another page follows.
    items: Vec<VisitTotal<'a>>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<&'a str>,
    /// Names the first 20 objects under `fences` that are no areas, or says that there is no object.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<&'a [String]>,
}

impl<'a> TripTotal<'a> {
    fn of(total: &'a Total<TripSums>, period: Option<Period>) -> Self {
        let TripSums {
            distance,
            straight_distance,
            max_speed,
            trips,
            trip_ms,
            stops,
            stop_ms,
            gaps,
            gap_ms,
            ..
        } = total.sums;
        let field = |(name, it): (&'a Arc<str>, &'a FieldSums)| {
            let summary =
                FieldSummary::new([it.first.as_ref(), it.last.as_ref()], [it.true_ms, it.false_ms]);
            (&**name, summary.with_stops(it.stop_true_ms))
        };
        Self {
            id: total.id.as_ref().map(|it| it.as_str()),
            day: total.period.as_deref().filter(|_| period == Some(Period::Day)),
            month: total.period.as_deref().filter(|_| period == Some(Period::Month)),
            objects: total.objects,
            distance,
            max_speed,
            trips,
            trip_ms,
            stops,
            stop_ms,
            gaps,
            gap_ms,
            straight_distance,
            fields: total.sums.fields.iter().map(field).collect(),
        }
    }
}

impl<'a> VisitTotal<'a> {
    fn of(total: &'a Total<VisitSums>, period: Option<Period>) -> Self {
        let VisitSums { visits, duration_ms, longest_ms, cut, distance, .. } = total.sums;
        Self {
            id: total.id.as_ref().map(|it| it.as_str()),
            fence: total.fence.as_ref().map(|it| it.as_str()),
            day: total.period.as_deref().filter(|_| period == Some(Period::Day)),
            month: total.period.as_deref().filter(|_| period == Some(Period::Month)),
            objects: total.objects,
            visits,
            duration_ms,
            longest_ms,
            cut,
            distance,
        }
    }
}

enum Items {
    Trips(TripOptions),
    Visits(VisitAreas, Option<f64>),
}

/// A request for totals, and its next page.
struct Totals {
    query: HistoryQuery,
    grouping: Grouping,
    items: Items,
}

impl Totals {
    /// Returns the next page as JSON. Its cursor is then the query's.
    async fn page(&mut self, call: &mut Call) -> Result<Vec<u8>, ApiError> {
        let Self { query, grouping, items } = self;
        let period = grouping.period;
        let (json, next) = match items {
            Items::Trips(options) => {
                let HistoryPage { items, next, .. } =
                    call.history().trip_totals(query.clone(), *options, grouping.clone()).await?;
                let items = items.iter().map(|it| TripTotal::of(it, period)).collect();
                let json = serde_json::to_vec(&TripTotalPage { items, next: next.as_deref() });
                (json, next)
            }
            Items::Visits(areas, exit_buffer) => {
                let HistoryPage { items, next, warnings, .. } = call
                    .history()
                    .visit_totals(query.clone(), areas.clone(), *exit_buffer, grouping.clone())
                    .await?;
                let items = items.iter().map(|it| VisitTotal::of(it, period)).collect();
                let warnings = (!warnings.is_empty()).then_some(&warnings[..]);
                let json =
                    serde_json::to_vec(&VisitTotalPage { items, next: next.as_deref(), warnings });
                (json, next)
            }
        };
        query.cursor = next;
        Ok(json.unwrap_or_default())
    }

    async fn csv_page(&mut self, call: &mut Call, columns: &[Column]) -> Result<String, ApiError> {
        let page: Value = serde_json::from_slice(&self.page(call).await?).unwrap_or_default();
        let rows = page.get("items").and_then(Value::as_array).into_iter().flatten();
        Ok(rows.map(|row| history_columns::csv_line(columns, row)).collect())
    }

    /// A client of a CSV cannot follow a cursor, so each further page is a call of its own within the same response.
    async fn respond_with_csv(mut self, call: &mut Call, columns: Vec<Column>) -> RestResult {
        let first = history_columns::csv_header(&columns) + &self.csv_page(call, &columns).await?;
        let start = (self, columns, Arc::clone(call.backend()), call.caller().cloned());
        let rest = stream::try_unfold(start, |(mut totals, columns, backend, caller)| async move {
            if totals.query.cursor.is_none() {
                return Ok(None);
            }
            let mut call = Call::begin(&backend, Frontend::Rest, CSV_PAGE, None, None);
            let admitted = caller.as_ref().map_or(Ok(()), |caller| caller.readmit());
            call.set_caller(caller.clone());
            let lines = match admitted {
                Ok(()) => totals.csv_page(&mut call, &columns).await,
                Err(error) => Err(error),
            };
            call.finish(lines.as_ref().map_or_else(|error| error.code.http().as_u16(), |_| 200));
            let lines = lines.map_err(|error| io::Error::other(error.detail))?;
            Ok::<_, io::Error>(Some((lines, (totals, columns, backend, caller))))
        });
        // The body must be `Sync`.
        let mut body = Mutex::new(stream::iter([Ok(first)]).chain(rest).boxed());
        let body = stream::poll_fn(move |cx| body.get_mut().poll_next_unpin(cx));
        let mut response = warp::reply::stream(body).into_response();
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("text/csv; charset=utf-8"));
        Ok(response)
    }
}

async fn respond(call: &mut Call, request: &RestRequest, items: Items) -> RestResult {
    let TotalsQuery { by, time_zone, is_csv } = TotalsQuery::read(request)?;
    let mut query = search::history_query(request)?;
    if let Some(Ok(zone)) = time_zone.as_deref().map(time_zone::parse) {
        for (name, time) in [("from", &mut query.from), ("to", &mut query.to)] {
            let date = request.query(name)?.filter(|text| text.len() == "2026-05-17".len());
            if let Some(Ok(midnight)) = date.map(|date| date.parse()) {
                *time = Some(time_zone::first_instant(midnight, &zone));
            }
        }
    }
    let grouping = history_search::grouping(by, time_zone)?;
    let mut totals = Totals { query, grouping, items };
    if is_csv != Some(true) {
        return Ok(response::json_text(http::StatusCode::OK, totals.page(call).await?));
    }
    let names = ColumnsQuery::read(request)?.columns.unwrap_or_default();
    let fields = Vec::from_iter(names.split(',').filter(|it| !it.is_empty()).map(str::to_owned));
    if fields.len() > FIELDS_MAX {
        let detail = format!(
            "columns has {} names; give at most {FIELDS_MAX} of the rule's fields",
            fields.len()
        );
        return Err(ApiError::invalid("columns", detail));
    }
    let columns = match totals.items {
        Items::Trips(_) => history_columns::of_trip_totals(&totals.grouping, &fields),
        Items::Visits(..) => history_columns::of_visit_totals(&totals.grouping),
    };
    totals.respond_with_csv(call, columns).await
}

/// Totals trips, stops and gaps by object, day or month.
///
/// A period's total is the sum of the items that a search of that period returns.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/trips/totals", operation_id = "getTripTotals", tag = "history",
    params(SearchQuery, TotalsQuery, ColumnsQuery, TripsQuery, CleaningQuery),
    responses(
        (status = 200, description = "A page, or all rows", content((TripTotalPage = "application/json"), (String = "text/csv"))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn of_trips(call: &mut Call, request: &RestRequest) -> RestResult {
    respond(call, request, Items::Trips(search::trip_options(request)?)).await
}

/// Totals the visits to fences, to one fence or to a rectangle, by object, fence, day or month.
///
/// With countries as the fences, `distance` is the mileage in each.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history/visits/totals", operation_id = "getVisitTotals", tag = "history",
    params(SearchQuery, TotalsQuery, FencesQuery, AreaQuery, BufferQuery, CleaningQuery),
    responses(
        (status = 200, description = "A page, or all rows", content((VisitTotalPage = "application/json"), (String = "text/csv"))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn of_visits(call: &mut Call, request: &RestRequest) -> RestResult {
    let exit_buffer = BufferQuery::read(request)?.exit_buffer;
    let areas = search::visit_areas(call, request).await?;
    respond(call, request, Items::Visits(areas, exit_buffer)).await
}

/// Totals the visits to a polygon, a circle, a rectangle, a GeoJSON shape or a fence.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/history/visits/totals", operation_id = "getVisitTotalsOfArea", tag = "history",
    params(SearchQuery, TotalsQuery, BufferQuery, CleaningQuery), request_body = AskedArea,
    responses(
        (status = 200, description = "A page, or all rows", content((VisitTotalPage = "application/json"), (String = "text/csv"))),
        (status = 400), (status = 404), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn of_visits_to_area(call: &mut Call, request: &RestRequest) -> RestResult {
    of_visits(call, request).await
}
