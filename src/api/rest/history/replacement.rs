//! The endpoints that replace a part of an object's history (history rule 12), and that add to it.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::tracks::{PageQuery, RangeQuery};
use crate::{
    backend::Call,
    error::ApiError,
    parsers,
    rest::{
        objects::{batch::operations, resource::decode_base64},
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    history::{FIELDS_MAX, SampleFields, StoredSample, TimeRange},
    history_jobs::PAGE_LEN_MAX,
    model::{object::ObjectId, position::Spot, time::UnixMs, truncate::truncate},
    world::Position,
};

const FIELDS_BYTES_MAX: usize = 2_048;

parameters! {
    pub struct SubjectQuery in Query {
        /// The object's id.
        #[cfg_attr(test, param(value_type = String, min_length = 1, max_length = 1024, example = "van:7"))]
        "id" => id: ObjectId = query_subject,
    }
}

/// Positions for an object's history.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(example = json!({ "items": [{ "time": 1_779_010_200_120_u64, "x": 2, "y": 2 }] })))]
struct NewTrack<'a> {
    /// The positions, in any order, as a read returns them.
    #[serde(borrow, deserialize_with = "operations::<_, _, PAGE_LEN_MAX>")]
    #[cfg_attr(test, schema(max_items = 10_000))]
    items: Vec<NewHistoryPosition<'a>>,
}

/// A position of a track.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewHistoryPosition<'a> {
    /// In Unix milliseconds.
    time: u64,
    /// On Earth, the longitude.
    x: f64,
    /// On Earth, the latitude.
    y: f64,
    /// The height; optional.
    z: Option<f64>,
    /// The payload attached to the position, in standard base64.
    detail: Option<String>,
    /// Up to eight numbers, truth values and short texts. Those that are not among the rule's `fields` are ignored.
    #[serde(borrow)]
    #[cfg_attr(test, schema(value_type = Option<Object>))]
    fields: Option<&'a RawValue>,
}

/// The result of a replacement.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct HistoryReplacement {
    /// The number of positions that the range had before.
    erased: u64,
}

impl NewHistoryPosition<'_> {
    fn into_sample(self) -> Result<StoredSample, ApiError> {
        let Self { time, x, y, z, detail, fields } = self;
        let detail = decode_base64("detail", &detail.unwrap_or_default())?.into();
        let json = fields.map_or("{}", RawValue::get);
        let json_fields = (json.len() <= FIELDS_BYTES_MAX)
            .then(|| serde_json::from_str::<BTreeMap<String, &RawValue>>(json));
        let Some(json_fields) =
            json_fields.and_then(Result::ok).filter(|it| it.len() <= FIELDS_MAX)
        else {
            let detail = format!(
                "fields is {}; give an object with at most {FIELDS_MAX} numbers, truth values or texts",
                truncate(json, 60)
            );
            return Err(ApiError::invalid("fields", detail));
        };
        let fields =
            SampleFields::of_report(json.as_bytes(), &json_fields.into_keys().collect(), None);
        Ok(StoredSample {
            time: UnixMs(time),
            spot: Spot { at: Position { x, y }, z, detail },
            fields,
            generation: 0,
        })
    }
}

/// Replaces an object's positions between two times.
///
/// `from` and `to` are required, and at most 32 days apart. Each hour is replaced atomically, and a request can be repeated. It also needs the
/// grants `delete` and `move` on the object. The object's present position stays, and no trigger reports an event.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/history", operation_id = "replaceHistory", tag = "history", params(RangeQuery), request_body = NewTrack,
    responses((status = 200, description = "The result", body = HistoryReplacement), (status = 400), (status = 404), (status = 413), (status = 415), (status = 503))
))]
pub async fn replace(call: &mut Call, request: &RestRequest) -> RestResult {
    if let Some(name) = PageQuery::NAMES.iter().find(|name| request.has_query(name)) {
        return Err(ApiError::invalid(
            name,
            format!("a replacement takes no {name}; give from and to"),
        ));
    }
    let RangeQuery { id, from, to } = RangeQuery::read(request)?;
    let Some((from, to)) = from.zip(to) else {
        let name = if from.is_none() { "from" } else { "to" };
        return Err(ApiError::invalid(
            name,
            format!("{name} is missing; a replacement needs both ends of its range"),
        ));
    };
    let samples = read_samples(call, request).await?;
    let erased = call.history().replace(&id, TimeRange { from, to }, samples).await?.erased;
    Ok(response::ok(&HistoryReplacement { erased }))
}

/// Adds positions to an object's history alone.
///
/// The positions may lie in up to 768 different hours, and a request can be repeated. It also needs the grant `move` on the object. The
/// object stays as it is, and no trigger reports an event. Thinning, the retention and erased ranges apply as to any report.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/history", operation_id = "addHistory", tag = "history", params(SubjectQuery), request_body = NewTrack,
    responses((status = 204, description = "The positions are added"), (status = 400), (status = 404), (status = 413), (status = 415), (status = 503))
))]
pub async fn add(call: &mut Call, request: &RestRequest) -> RestResult {
    let mut names = PageQuery::NAMES.iter().chain(&["from", "to"]);
    if let Some(name) = names.find(|name| request.has_query(name)) {
        return Err(ApiError::invalid(name, format!("an addition takes no {name}; give only id")));
    }
    let SubjectQuery { id } = SubjectQuery::read(request)?;
    let samples = read_samples(call, request).await?;
    call.history().add(&id, samples).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

async fn read_samples(
    call: &mut Call,
    request: &RestRequest,
) -> Result<Vec<StoredSample>, ApiError> {
    let body = request.body()?;
    let samples: Vec<_> = parsers::run(body.len(), move || {
        let NewTrack { items } = serde_json::from_slice(&body).map_err(|error| {
            let reason = truncate(&error.to_string(), 200).into_owned();
            ApiError::invalid("body", format!(r#"the body is no track: {reason}. Send {{"items":[{{"time":..,"x":..,"y":..}}]}}"#))
        })?;
        items.into_iter().map(NewHistoryPosition::into_sample).collect()
    })
    .await?;
    call.count_items(samples.len())?;
    Ok(samples)
}
