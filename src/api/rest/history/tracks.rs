//! Endpoints that read and erase an object's history.

use std::collections::BTreeSet;

use http::{HeaderValue, header::CONTENT_TYPE};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    area,
    backend::Call,
    error::ApiError,
    rest::{
        objects::object_json::Base64,
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
        spatial::antimeridian,
    },
};
use nomad_core::{
    history::{Sample, SampleFields},
    history_jobs::{PAGE_LEN_MAX, TrackPage, TrackQuery, Updated},
    model::{date_time::parse_unix_ms, object::ObjectId, time::UnixMs},
};
use nomad_service::ServiceError;

parameters! {
    pub struct RangeQuery in Query {
        /// The object's id.
        #[cfg_attr(test, param(value_type = String, min_length = 1, max_length = 1024, example = "van:7"))]
        "id" => id: ObjectId = query_subject,
        /// The first time of the range, in Unix milliseconds or in RFC 3339.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "from" => from: Option<UnixMs> = query_time,
        /// The last time of the range; by default it has no end.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "to" => to: Option<UnixMs> = query_time,
    }
}

parameters! {
    pub struct PageQuery in Query {
        /// Instead of a range: return the last position at or before this time, if it is at most 48 hours older.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "at" => at: Option<UnixMs> = query_time,
        /// Maximum number of positions; default 10000.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 10_000))]
        "limit" => limit: Option<usize> = query_limit(PAGE_LEN_MAX),
        /// With `geojson`, the page is a Feature with a LineString, or a Point if it has one position.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(json|geojson)$"))]
        "format" => is_geojson: Option<bool> = query_choice("geojson", "json"),
        /// If an hour cannot be read: allow = leave it out and name it in `missingHours`, refuse = 503. Default: refuse.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(allow|refuse)$"))]
        "partial" => partial: Option<bool> = query_choice("allow", "refuse"),
    }
}

impl RestRequest {
    pub(super) fn query_subject(&self, name: &'static str) -> Result<ObjectId, ApiError> {
        let missing = || ApiError::invalid(name, "id is missing; name the object, as in ?id=van:7");
        area::id(name, &self.query(name)?.ok_or_else(missing)?)
    }

    pub fn query_time(&self, name: &'static str) -> Result<Option<UnixMs>, ApiError> {
        let form =
            "Unix milliseconds, or a time such as 2026-05-17T09:30:00Z; in a URL, write + as %2B";
        self.query_parsed(name, form, parse_unix_ms)
    }
}

/// A position in an object's history.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HistoryPosition<'a> {
    /// Its `recordedAt`, or else when a node took it, in Unix milliseconds.
    time: u64,
    /// On Earth, the longitude.
    x: f64,
    /// On Earth, the latitude.
    y: f64,
    /// The height, if it was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    z: Option<f64>,
    /// The payload attached to the position, in standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>, format = Byte))]
    detail: Option<Base64<'a>>,
    /// The values that the report had for the rule's `fields`, by name.
    #[serde(skip_serializing_if = "SampleFields::is_empty")]
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    fields: &'a SampleFields,
}

/// A part of an object's history.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HistoryPage<'a> {
    /// The positions, in order of time. There may be none although another page follows.
    items: Vec<HistoryPosition<'a>>,
    /// The `from` of the next page; null on the last page.
    next: Option<u64>,
    /// The number of the object's positions, of any time, that were dropped at a limit.
    dropped: u64,
    /// The times of the request that are probably not in milliseconds, and the fields that could not be recorded for this page's positions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    /// The starts of the hours that `partial=allow` has left out of this page, in Unix milliseconds. They may have positions.
    #[serde(rename = "missingHours", skip_serializing_if = "Vec::is_empty")]
    missing_hours: Vec<u64>,
}

/// The result of an erasure.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HistoryErasure {
    /// The number of positions that this request has erased.
    erased: u64,
    /// Whether the whole range is erased. If not, send the request again with `next` as `from`.
    complete: bool,
    /// The start of what is left of the range.
    next: Option<u64>,
}

impl<'a> HistoryPosition<'a> {
    fn of(Sample { time, spot }: &'a Sample, fields: &'a SampleFields) -> Self {
        let detail = (!spot.detail.is_empty()).then(|| Base64(&spot.detail));
        Self { time: time.0, x: spot.at.x, y: spot.at.y, z: spot.z, detail, fields }
    }
}

/// Returns a track as a GeoJSON Feature. It has heights only if all positions do, since GIS tools take a missing one for 0.
pub fn track_feature(id: &str, samples: &[Sample], fields: &[SampleFields], is_cut: bool) -> Value {
    let has_heights = samples.iter().all(|sample| sample.spot.z.is_some());
    let points = Vec::from_iter(samples.iter().map(|Sample { spot, .. }| {
        Vec::from_iter([spot.at.x, spot.at.y].into_iter().chain(spot.z.filter(|_| has_heights)))
    }));
    let parts = if is_cut { antimeridian::cut_track(&points) } else { Vec::new() };
    let geometry = match &*points {
        _ if parts.len() > 1 => json!({ "type": "MultiLineString", "coordinates": parts }),
        [] => Value::Null,
        [point] => json!({ "type": "Point", "coordinates": point }),
        _ => json!({ "type": "LineString", "coordinates": points }),
    };
    let times = Vec::from_iter(samples.iter().map(|sample| sample.time.0));
    let mut properties = serde_json::Map::from_iter([("times".to_owned(), json!(times))]);
    let names =
        BTreeSet::from_iter(fields.iter().flat_map(SampleFields::iter).map(|(name, _)| name));
    if !names.is_empty() {
        let values = |name| json!(Vec::from_iter(fields.iter().map(|it| it.get(name))));
        properties
            .insert("fields".to_owned(), names.into_iter().map(|it| (it, values(it))).collect());
    }
    json!({ "type": "Feature", "id": id, "geometry": geometry, "properties": properties })
}

/// Returns an object's positions between two times, or its position at a time.
///
/// Without `from`, the range is the 24 hours before `to` or before now. A page covers at most 48 hours. It has every safe report
/// that was acknowledged before the request, and that the rule's thinning and retention retain.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/history", operation_id = "getHistory", tag = "history", params(RangeQuery, PageQuery, antimeridian::AntimeridianQuery),
    responses(
        (status = 200, description = "A page", content((HistoryPage = "application/json"), (Object = "application/geo+json"))),
        (status = 400), (status = 404), (status = 503)
    )
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    let RangeQuery { id, from, to } = RangeQuery::read(request)?;
    let PageQuery { at, limit, is_geojson, partial } = PageQuery::read(request)?;
    let is_cut = antimeridian::is_requested(request, true)?;
    let query = TrackQuery::new(from, to, limit, at).map_err(ServiceError::from)?;
    let TrackPage { samples, fields, next, dropped, warnings, missing_hours, .. } =
        call.history().track(&id, query, partial == Some(true)).await?;
    let next = next.map(|time| time.0);
    let missing_hours = Vec::from_iter(missing_hours.iter().map(|start| start.0));
    if is_geojson != Some(true) {
        return Ok(response::ok(&HistoryPage {
            items: samples
                .iter()
                .zip(&fields)
                .map(|(it, fields)| HistoryPosition::of(it, fields))
                .collect(),
            next,
            dropped,
            warnings,
            missing_hours,
        }));
    }
    let mut feature = track_feature(id.as_str(), &samples, &fields, is_cut);
    if let Some(Value::Object(properties)) = feature.get_mut("properties") {
        properties
            .extend([("next".to_owned(), json!(next)), ("dropped".to_owned(), json!(dropped))]);
        if !warnings.is_empty() {
            properties.insert("warnings".to_owned(), json!(warnings));
        }
        if !missing_hours.is_empty() {
            properties.insert("missingHours".to_owned(), json!(missing_hours));
        }
    }
    let mut response = response::ok(&feature);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/geo+json"));
    Ok(response)
}

/// Erases an object's positions between two times.
///
/// Without `from`, the range begins with the oldest retained position. A request covers at most 32 days, and can be repeated. It also
/// needs the grant `delete` on the object. The object's present position stays. A time before 1973, other than 0, is refused.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/history", operation_id = "eraseHistory", tag = "history", params(RangeQuery),
    responses((status = 200, description = "The result", body = HistoryErasure), (status = 400), (status = 404), (status = 503))
))]
pub async fn erase(call: &mut Call, request: &RestRequest) -> RestResult {
    if let Some(name) = PageQuery::NAMES.iter().find(|name| request.has_query(name)) {
        return Err(ApiError::invalid(
            name,
            format!("an erasure takes no {name}; give from and to"),
        ));
    }
    let RangeQuery { id, from, to } = RangeQuery::read(request)?;
    let Updated { erased, next } = call.history().erase(&id, from, to).await?;
    Ok(response::ok(&HistoryErasure {
        erased,
        complete: next.is_none(),
        next: next.map(|time| time.0),
    }))
}
