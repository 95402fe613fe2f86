//! Endpoints for triggers and their events.

use std::{collections::BTreeSet, time::Duration};

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    objects::operation::malformed,
    parsing::{fields::parameters, json::shorten},
    request::{RestRequest, RestResult},
    response,
};
use crate::{
    backend::Call,
    error::ApiError,
    new_trigger::{NewTrigger, hints},
    server::input::{ClientInput, InputMonitor},
    trigger::{TriggerEvent, event_ids},
};
use nomad_core::{
    filter::Filter,
    model::time::UnixMs,
    trigger::{Hours, PAGE_EVENTS_MAX},
};
use nomad_security::webhook::format_secret;
use nomad_service::{EventPage, EventQuery, TriggerInfo};

parameters! {
    pub struct NamePath in Path {
        /// The trigger's name.
        #[cfg_attr(test, param(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9_-]+$", example = "visits"))]
        "name" => name: String = path_name,
    }
}

parameters! {
    pub struct EventsQuery in Query {
        /// Maximum number of events; default 100.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 1000))]
        "limit" => limit: Option<usize> = query_limit(PAGE_EVENTS_MAX),
        /// How long to wait for the first event; default 0. The wait ends after half of the request's time.
        #[cfg_attr(test, param(maximum = 60_000))]
        "waitMs" => wait_ms: Option<u64> = query_number(0..=60_000),
        /// How long no other request gets events of the returned subjects, unless those are acknowledged;
        /// default 30000. With 0, the request only looks.
        #[cfg_attr(test, param(maximum = 600_000))]
        "leaseMs" => lease_ms: Option<u64> = query_number(0..=600_000),
    }
}

parameters! {
    pub struct RecentQuery in Query {
        /// The `next` of the previous response. Events may be repeated.
        "since" => since: Option<u64> = query_number(0..=i64::MAX as u64),
    }
}

/// How far `next` lies behind this node's clock, beyond the skew: an event's time precedes its round.
const RECENT_OVERLAP_MS: u64 = 2_000;

impl RestRequest {
    pub fn path_name(&self, _: &'static str) -> Result<String, ApiError> {
        Ok(self.name()?.into_owned())
    }
}

fn format_duration(ms: u64) -> String {
    let text = humantime::format_duration(Duration::from_millis(ms)).to_string();
    text.replace("days", "d").replace("day", "d")
}

/// A trigger, and its state in the whole network.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Trigger<'a> {
    /// Its name.
    name: &'a str,
    /// The prefix of the objects that move.
    subjects: &'a str,
    /// The prefix of the objects whose values are the areas; empty if there are none.
    fences: &'a str,
    /// The property by which a fence names its subjects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pair_by: Option<&'a str>,
    /// The fields of a subject's value that its events carry; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Vec<String>>))]
    fields: Option<&'a BTreeSet<String>>,
    /// The condition on a subject's value.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#where: Option<&'a str>,
    /// The condition that ends an alert.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<&'a str>,
    /// The hours in which an alert applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    hours: Option<&'a str>,
    /// Their zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<&'a str>,
    /// The kinds of events, besides `gap` and `dropped`.
    kinds: Vec<&'static str>,
    /// The stay after which a visit has a `dwell` event; 0 = never.
    dwell_ms: u64,
    /// The time without a new position after which a subject has a `silent` event.
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<u64>,
    /// How far a subject must be from a fence to have left it.
    exit_buffer: f64,
    /// How long an event waits for its acknowledgement.
    retention: String,
    /// The URL to which each event is posted. Only an admin sees it.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook: Option<&'a str>,
    /// The key of the webhook's signatures. Only the response to a PUT has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    /// How long the webhook's receiver may take for a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_timeout: Option<String>,
    /// Maximum number of each node's requests in flight to the webhook.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_concurrency: Option<u32>,
    /// The names of the webhook's headers; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_header_names: Option<Vec<&'a str>>,
    /// Whether every node has had the trigger and its fences, and none that responds is loading them.
    ready: bool,
    /// The number of valid fences.
    fence_count: u64,
    /// The number of objects with the prefix of the fences that are no areas.
    invalid_fence_count: u64,
    /// The first 20 of them.
    invalid_fences: Vec<InvalidFence<'a>>,
    /// The number of unacknowledged events, of the subjects that the caller's grant covers.
    waiting: u64,
    /// The age of the oldest of them.
    lag_ms: u64,
    /// Why the last request to the webhook has failed, unless one has succeeded since.
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_error: Option<&'a str>,
    /// The number of subjects whose oldest event the webhook refuses; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    stuck_count: Option<u64>,
    /// The 20 of them that have waited longest.
    #[serde(skip_serializing_if = "Option::is_none")]
    stuck: Option<Vec<StuckSubject<'a>>>,
    /// The groups, or members as `group/node`, that these numbers lack, or that the trigger needs to become ready.
    missing: &'a [String],
    /// Why `where` or `until` may not mean what was intended. Only the response to a PUT has these.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Vec<String>>,
}

/// A subject whose later events wait, because the webhook refuses its oldest.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct StuckSubject<'a> {
    /// Its id.
    subject: &'a str,
    /// The id of the event. Acknowledging it discards it.
    event: String,
    /// The status of the receiver's last response.
    status: u16,
    /// The number of failed requests.
    attempts: u32,
}

/// An object that is no valid fence.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct InvalidFence<'a> {
    /// Its id.
    id: &'a str,
    /// Why its value is no area.
    reason: &'a str,
}

impl<'a> Trigger<'a> {
    fn new(call: &Call, TriggerInfo { rule, report, missing }: &'a TriggerInfo) -> Self {
        let (spec, now) = (&rule.spec, call.backend().service.system.clock.wall());
        let secret = spec.webhook.as_ref().map(|it| &it.secret).filter(|it| !it.is_empty());
        let (options, problems) =
            (spec.webhook.as_ref().map(|it| &it.options), &report.queue.problems);
        let headers = spec.webhook.as_ref().map(|it| &it.headers).filter(|it| !it.is_empty());
        let stuck = problems.stuck.iter().map(|it| StuckSubject {
            subject: it.event.subject.as_str(),
            event: it.event.to_string(),
            status: it.status,
            attempts: it.attempts,
        });
        let invalid =
            report.invalid.iter().map(|(id, reason)| InvalidFence { id: id.as_str(), reason });
        Self {
            name: &rule.name,
            subjects: &spec.subjects,
            fences: &spec.fences,
            pair_by: spec.pair_by.as_deref(),
            fields: Some(&spec.fields).filter(|names| !names.is_empty()),
            r#where: spec.filter.as_ref().map(|filter| filter.as_str()),
            until: spec.until.as_ref().map(Filter::as_str),
            hours: spec.hours.as_ref().map(Hours::as_str),
            time_zone: spec.hours.as_ref().map(Hours::zone_name),
            kinds: spec.kinds.iter().map(Into::into).collect(),
            dwell_ms: spec.dwell_ms,
            silent_ms: Some(spec.silent_ms).filter(|ms| *ms > 0),
            exit_buffer: spec.exit_buffer,
            retention: format_duration(spec.retention_ms),
            webhook: spec.webhook.as_ref().map(|webhook| &*webhook.url),
            secret: secret.map(|secret| format_secret(secret)),
            webhook_timeout: options.map(|it| format_duration(it.timeout_ms)),
            webhook_concurrency: options.map(|it| it.concurrency),
            webhook_header_names: headers.map(|it| it.keys().map(String::as_str).collect()),
            ready: report.is_loaded,
            fence_count: report.fences,
            invalid_fence_count: report.invalid_count,
            invalid_fences: invalid.collect(),
            waiting: report.queue.waiting,
            lag_ms: report.queue.oldest.map_or(0, |at| now.0.saturating_sub(at.0)),
            webhook_error: problems.error.as_deref(),
            stuck_count: Some(problems.stuck_count).filter(|count| *count > 0),
            stuck: (problems.stuck_count > 0).then(|| stuck.collect()),
            missing,
            warnings: None,
        }
    }
}

/// All triggers whose events the caller may have.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TriggerList<'a> {
    /// Sorted by name.
    items: Vec<Trigger<'a>>,
}

/// Events of a trigger.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct TriggerEvents<'a> {
    /// Those of each subject are in order.
    events: Vec<TriggerEvent<'a>>,
    /// Whether the nodes that have responded cover all subjects.
    complete: bool,
    /// The groups, or members as `group/node`, that are lacking. Their events come later.
    missing: &'a [String],
    /// For recent events, the `since` of the next request.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<u64>,
}

/// Events that a consumer has taken.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Acknowledgement {
    /// Their ids.
    #[cfg_attr(test, schema(max_items = 1000))]
    ids: Vec<String>,
}

pub fn read<T: DeserializeOwned>(request: &RestRequest, example: &str) -> Result<T, ApiError> {
    let body = request.body()?;
    serde_json::from_slice(&body).map_err(|error| {
        let tracked = serde_path_to_error::deserialize::<_, T>(
            &mut serde_json::Deserializer::from_slice(&body),
        );
        let path =
            tracked.err().map(|error| error.path().to_string()).filter(|path| path.len() > 1);
        if path.as_ref().is_some_and(|path| path.starts_with("webhookHeaders")) {
            // The parser's message would repeat the secret.
            let detail = r#"webhookHeaders is invalid; give an object of texts, such as {"Authorization":"Bearer .."}"#;
            return ApiError::invalid("body", detail);
        }
        let ApiError { detail, .. } = malformed(&error, &format!("Send {example}"));
        let path = shorten(path.as_deref().unwrap_or("the body")).into_owned();
        ApiError::invalid("body", format!("{path} is invalid: {detail}"))
    })
}

fn events_response(
    name: &str,
    EventPage { events, missing }: &EventPage,
    next: Option<u64>,
) -> RestResult {
    let events = events.iter().map(|event| TriggerEvent::new(name, event)).collect();
    let mut response =
        response::ok(&TriggerEvents { events, complete: missing.is_empty(), missing, next });
    response
        .headers_mut()
        .insert(http::header::CACHE_CONTROL, http::HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Creates or changes a trigger.
///
/// It reports each entry of a subject into a fence and each exit, at least once and in order for each subject.
/// A subject that is inside a fence already enters it. The response waits up to 3 s until it is `ready`.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/triggers/{name}", operation_id = "putTrigger", tag = "triggers",
    params(NamePath), request_body = NewTrigger,
    responses(
        (status = 200, description = "The trigger existed", body = Trigger),
        (status = 201, description = "The trigger was created", body = Trigger),
        (status = 400), (status = 412), (status = 413), (status = 415), (status = 503)
    )
))]
pub async fn put(call: &mut Call, request: &RestRequest) -> RestResult {
    // The audit line must not have the body, with its secret.
    call.describe(|| request.path_parameter().to_owned());
    let NamePath { name } = NamePath::read(request)?;
    let trigger: NewTrigger = read(request, r#"{"subjects":"vehicle:","fences":"site:"}"#)?;
    let (info, is_new) = trigger.put(call, &name).await?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let warnings = Some(hints(&info.rule.spec)).filter(|it| !it.is_empty());
    Ok(response::json(status, &Trigger { warnings, ..Trigger::new(call, &info) }))
}

/// Returns a trigger.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/triggers/{name}", operation_id = "getTrigger", tag = "triggers", params(NamePath),
    responses((status = 200, description = "The trigger", body = Trigger), (status = 400), (status = 404))
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    let info = call.triggers().get(&request.name()?).await?;
    Ok(response::ok(&Trigger::new(call, &info)))
}

/// Deletes a trigger with its unacknowledged events.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/triggers/{name}", operation_id = "deleteTrigger", tag = "triggers", params(NamePath),
    responses((status = 204, description = "The trigger was deleted"), (status = 400), (status = 404), (status = 412), (status = 503))
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    call.triggers().delete(&request.name()?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Lists the triggers for which the caller has the grant `events:NAME`.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/triggers", operation_id = "listTriggers", tag = "triggers",
    responses((status = 200, description = "The triggers", body = TriggerList))
))]
pub async fn list(call: &mut Call, _: &RestRequest) -> RestResult {
    let all = call.triggers().list().await?;
    Ok(response::ok(&TriggerList {
        items: all.iter().map(|info| Trigger::new(call, info)).collect(),
    }))
}

/// Takes unacknowledged events.
///
/// Acknowledge them within `leaseMs`, or they are delivered again. Several consumers can share a trigger: a
/// subject's later events go to none of them until then.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/triggers/{name}/events", operation_id = "takeEvents", tag = "triggers",
    params(NamePath, EventsQuery),
    responses((status = 200, description = "The events, if any", body = TriggerEvents), (status = 400), (status = 404))
))]
pub async fn events(call: &mut Call, request: &RestRequest) -> RestResult {
    let (name, default) = (request.name()?, EventQuery::default());
    let EventsQuery { limit, wait_ms, lease_ms } = EventsQuery::read(request)?;
    let query = EventQuery {
        limit: limit.map_or(default.limit, |limit| limit as u32),
        wait_ms: wait_ms.unwrap_or(default.wait_ms),
        lease_ms: if request.method() == Method::HEAD {
            0
        } else {
            lease_ms.unwrap_or(default.lease_ms)
        },
    };
    let input = request.input().map(ClientInput::monitor);
    let has_gone = || input.as_ref().is_some_and(InputMonitor::has_ended);
    events_response(&name, &call.triggers().poll_events(&name, query, has_gone).await?, None)
}

/// Returns the latest events, acknowledged or not, and takes none.
///
/// This is for display: each node has only its last 256 events, in memory.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/triggers/{name}/recent", operation_id = "recentEvents", tag = "triggers",
    params(NamePath, RecentQuery),
    responses((status = 200, description = "The events, oldest first", body = TriggerEvents), (status = 400), (status = 404))
))]
pub async fn recent(call: &mut Call, request: &RestRequest) -> RestResult {
    let (name, since) = (request.name()?, RecentQuery::read(request)?.since.unwrap_or_default());
    let clock = &request.backend().service.system.clock;
    let next = clock.wall().0.saturating_sub(clock.skew().max_ms + RECENT_OVERLAP_MS);
    events_response(&name, &call.triggers().recent_events(&name, UnixMs(since)).await?, Some(next))
}

/// Acknowledges events, which removes them.
///
/// Events that are gone already are ignored, so the request can be repeated.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/triggers/{name}/acks", operation_id = "acknowledgeEvents", tag = "triggers",
    params(NamePath), request_body = Acknowledgement,
    responses((status = 204, description = "The events are removed"), (status = 400), (status = 404), (status = 413), (status = 415))
))]
pub async fn acks(call: &mut Call, request: &RestRequest) -> RestResult {
    let Acknowledgement { ids } = read(request, r#"{"ids":[..]} with the ids of events"#)?;
    call.triggers().acknowledge(&request.name()?, event_ids(&ids)?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

/// Releases events, so that they are delivered again at once.
///
/// This is for a consumer that stops, or is too slow for its page. It applies to the later events of their subjects
/// too. Send it only within `leaseMs`: afterwards it would release the events of another consumer.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/triggers/{name}/releases", operation_id = "releaseEvents", tag = "triggers",
    params(NamePath), request_body = Acknowledgement,
    responses((status = 204, description = "The nodes that responded have ended the leases"), (status = 400), (status = 404), (status = 413), (status = 415))
))]
pub async fn releases(call: &mut Call, request: &RestRequest) -> RestResult {
    let Acknowledgement { ids } = read(request, r#"{"ids":[..]} with the ids of events"#)?;
    call.triggers().release_events(&request.name()?, event_ids(&ids)?).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}
