//! The calls of `SpatialService` that search the history.

use std::sync::Arc;

use super::{call::GrpcCall, history::field, object};
use crate::{error::ApiError, history_search};
use nomad_core::{
    history_jobs::search::{self, HistoryPage, Total, TripOptions, TripSums, VisitSums},
    model::time::UnixMs,
};
use nomad_proto::spatial::{
    FieldSummary, GetTripTotalsRequest, GetTripsRequest, GetVisitTotalsRequest, GetVisitsRequest,
    HistoryQuery, Trip, TripPage, TripTotal, TripTotalPage, Visit, VisitPage, VisitTotal,
    VisitTotalPage,
};

fn given(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn decode(query: Option<HistoryQuery>) -> Result<search::HistoryQuery, ApiError> {
    let HistoryQuery { id, prefix, from_time, to_time, limit, cursor, max_accuracy, spike_speed } =
        query.unwrap_or_default();
    let mut query = history_search::subjects(given(id), given(prefix))?;
    query.from = from_time.map(UnixMs);
    query.to = to_time.map(UnixMs);
    query.limit = (limit > 0).then_some(limit as usize);
    query.cursor = given(cursor);
    query.max_accuracy = max_accuracy;
    query.spike_speed = spike_speed;
    Ok(query)
}

fn trip_options(
    &GetTripsRequest { stop_ms, stop_radius, gap_ms, .. }: &GetTripsRequest,
) -> TripOptions {
    let mut options = TripOptions::default();
    options.stop_ms = stop_ms;
    options.stop_radius = stop_radius;
    options.gap_ms = gap_ms;
    options
}

fn text(key: Option<impl ToString>) -> String {
    key.map(|it| it.to_string()).unwrap_or_default()
}

pub(super) async fn trips(
    ctx: &mut GrpcCall,
    request: GetTripsRequest,
) -> Result<TripPage, ApiError> {
    let options = trip_options(&request);
    let HistoryPage { items, next, warnings, .. } =
        ctx.call.history().trips(decode(request.query)?, options, given(request.fences)).await?;
    let summary = |(name, it): (Arc<str>, nomad_core::history::FieldSummary)| FieldSummary {
        name: name.to_string(),
        first: Some(field(&name, it.first)),
        last: Some(field(&name, it.last)),
        true_ms: it.true_ms,
        false_ms: it.false_ms,
        stop_true_ms: 0,
    };
    let encode = |trip: search::Trip| Trip {
        id: trip.id.to_string(),
        kind: <&str>::from(trip.kind).to_owned(),
        start: trip.start.0,
        end: trip.end.0,
        first: Some(object::point(trip.first, None)),
        last: Some(object::point(trip.last, None)),
        distance: trip.distance,
        max_speed: trip.max_speed,
        straight_distance: trip.straight_distance,
        cut_at_start: trip.is_cut_at_start,
        cut_at_end: trip.is_cut_at_end,
        fields: trip.fields.into_iter().map(summary).collect(),
        fences: trip.fences.iter().map(ToString::to_string).collect(),
        fences_truncated: trip.has_more_fences,
    };
    Ok(TripPage {
        items: items.into_iter().map(encode).collect(),
        next: next.unwrap_or_default(),
        warnings,
    })
}

pub(super) async fn visits(
    ctx: &mut GrpcCall,
    request: GetVisitsRequest,
) -> Result<VisitPage, ApiError> {
    let GetVisitsRequest { query, fences, area, exit_buffer } = request;
    let query = decode(query)?;
    let areas =
        history_search::areas(&ctx.call, given(fences), area.and_then(|area| area.shape)).await?;
    let HistoryPage { items, next, warnings, .. } =
        ctx.call.history().visits(query, areas, exit_buffer).await?;
    let encode = |visit: search::Visit| Visit {
        id: visit.id.to_string(),
        fence: text(visit.fence),
        start: visit.start.0,
        end: visit.end.0,
        cut_at_start: visit.is_cut_at_start,
        cut_at_end: visit.is_cut_at_end,
        distance: visit.distance,
    };
    Ok(VisitPage {
        items: items.into_iter().map(encode).collect(),
        next: next.unwrap_or_default(),
        warnings,
    })
}

pub(super) async fn trip_totals(
    ctx: &mut GrpcCall,
    GetTripTotalsRequest { trips, by, time_zone }: GetTripTotalsRequest,
) -> Result<TripTotalPage, ApiError> {
    let trips = trips.unwrap_or_default();
    if !trips.fences.is_empty() {
        return Err(ApiError::invalid(
            "fences",
            "the totals of trips take no fences; total the visits instead",
        ));
    }
    let options = trip_options(&trips);
    let grouping = history_search::grouping(given(by), given(time_zone))?;
    let HistoryPage { items, next, .. } =
        ctx.call.history().trip_totals(decode(trips.query)?, options, grouping).await?;
    let summary = |(name, it): (Arc<str>, search::FieldSums)| FieldSummary {
        name: name.to_string(),
        first: it.first.map(|value| field(&name, value)),
        last: it.last.map(|value| field(&name, value)),
        true_ms: it.true_ms,
        false_ms: it.false_ms,
        stop_true_ms: it.stop_true_ms,
    };
    let encode = |Total { id, period, objects, sums, .. }: Total<TripSums>| TripTotal {
        id: text(id),
        period: text(period),
        objects,
        distance: sums.distance,
        straight_distance: sums.straight_distance,
        max_speed: sums.max_speed,
        trips: sums.trips,
        trip_ms: sums.trip_ms,
        stops: sums.stops,
        stop_ms: sums.stop_ms,
        gaps: sums.gaps,
        gap_ms: sums.gap_ms,
        fields: sums.fields.into_iter().map(summary).collect(),
    };
    Ok(TripTotalPage { items: items.into_iter().map(encode).collect(), next: text(next) })
}

pub(super) async fn visit_totals(
    ctx: &mut GrpcCall,
    GetVisitTotalsRequest { visits, by, time_zone }: GetVisitTotalsRequest,
) -> Result<VisitTotalPage, ApiError> {
    let GetVisitsRequest { query, fences, area, exit_buffer } = visits.unwrap_or_default();
    let query = decode(query)?;
    let grouping = history_search::grouping(given(by), given(time_zone))?;
    let areas =
        history_search::areas(&ctx.call, given(fences), area.and_then(|area| area.shape)).await?;
    let HistoryPage { items, next, warnings, .. } =
        ctx.call.history().visit_totals(query, areas, exit_buffer, grouping).await?;
    let encode = |Total { id, fence, period, objects, sums, .. }: Total<VisitSums>| VisitTotal {
        id: text(id),
        fence: text(fence),
        period: text(period),
        objects,
        visits: sums.visits,
        duration_ms: sums.duration_ms,
        longest_ms: sums.longest_ms,
        cut: sums.cut,
        distance: sums.distance,
    };
    Ok(VisitTotalPage {
        items: items.into_iter().map(encode).collect(),
        next: text(next),
        warnings,
    })
}
