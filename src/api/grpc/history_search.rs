//! The calls of `SpatialService` that search the history.

use super::{call::GrpcCall, object};
use crate::{error::ApiError, history_search};
use nomad_core::{
    history_jobs::search::{self, HistoryPage, TripOptions},
    model::time::UnixMs,
};
use nomad_proto::spatial::{
    GetTripsRequest, GetVisitsRequest, HistoryQuery, Trip, TripPage, Visit, VisitPage,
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

pub(super) async fn trips(
    ctx: &mut GrpcCall,
    request: GetTripsRequest,
) -> Result<TripPage, ApiError> {
    let GetTripsRequest { query, stop_ms, stop_radius, gap_ms } = request;
    let mut options = TripOptions::default();
    options.stop_ms = stop_ms;
    options.stop_radius = stop_radius;
    options.gap_ms = gap_ms;
    let HistoryPage { items, next, .. } = ctx.call.history().trips(decode(query)?, options).await?;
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
    };
    Ok(TripPage { items: items.into_iter().map(encode).collect(), next: next.unwrap_or_default() })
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
        fence: visit.fence.map(|fence| fence.to_string()).unwrap_or_default(),
        start: visit.start.0,
        end: visit.end.0,
        cut_at_start: visit.is_cut_at_start,
        cut_at_end: visit.is_cut_at_end,
    };
    Ok(VisitPage {
        items: items.into_iter().map(encode).collect(),
        next: next.unwrap_or_default(),
        warnings,
    })
}
