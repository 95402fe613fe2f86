//! The request as a handler sees it: typed accessors, and completion of the response.

use std::{borrow::Cow, fmt::Display, sync::Arc, time::Duration};

use bytes::{Buf, Bytes};
use futures::Stream;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use percent_encoding::percent_decode_str;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};
use warp::reply::Response;

use super::{
    objects,
    parsing::{
        json::{decimal, shorten},
        query::Query,
    },
    protocol::{
        body,
        proxy::{FORWARDED_PROTO, TrustedProxies},
    },
    response,
    route::{Endpoint, MatchedPath, Route},
    trackers,
};
use crate::{
    access::{self, Caller, bearer::Fallback},
    backend::{Backend, Call, set_placement_headers},
    error::{ApiError, ErrorCode},
    request_id::{self, KeyHeaders},
    server::{input::ClientInput, session::SessionContext, transport::Transport},
};
use nomad_core::model::{
    object::ObjectId,
    trace::{TraceContext, TraceId},
};
use nomad_service::{DurabilityGuarantee, DurabilityScope, Frontend};

/// The parts of a request that precede its body. It has no `Debug`, which would show a token.
pub struct RequestHead {
    pub endpoint: &'static Endpoint,
    pub method: Method,
    pub headers: HeaderMap,
    /// `None` on an open node.
    pub transport: Option<Transport>,
    /// `None` unless the route is a session's.
    pub session: Option<SessionContext>,
    /// `None` unless the request is a poll for events on HTTP/1.1.
    pub input: Option<ClientInput>,
    pub options: CallOptions,
}

/// What the headers say about the call.
#[derive(Clone, Copy, Default)]
pub struct CallOptions {
    pub key: KeyHeaders,
    pub timeout: Option<Duration>,
}

/// A routed request with its buffered body.
pub struct RestRequest {
    shared: RestContext,
    matched_path: MatchedPath,
    head: RequestHead,
    query: Query,
    body: Result<Bytes, ApiError>,
    /// The call, if it was begun before the body was read.
    pending_call: Option<Call>,
    /// Set once a node with security has authorized the request.
    caller: Option<Caller>,
}

/// One reference count for the whole state, because warp clones it for each filter of a request.
pub type RestContext = Arc<RestState>;

/// State shared by all REST requests.
pub struct RestState {
    pub backend: Arc<Backend>,
    pub proxies: TrustedProxies,
    /// Permits for long polls.
    long_polls: Semaphore,
    /// One permit per trace step that a response still has to send.
    steps: Arc<Semaphore>,
}

impl RestState {
    /// Maximum concurrent long polls. They are exempt from `limits.requests`, so without their own
    /// limit they could starve the health probes.
    pub const LONG_POLLS_MAX: usize = 32;

    /// Maximum trace steps held by all responses together: two maximal responses.
    pub const STEPS_MAX: usize = 20_000;

    pub fn new(backend: Arc<Backend>) -> Self {
        let long_polls = Semaphore::new(Self::LONG_POLLS_MAX);
        let proxies = TrustedProxies::of(&backend.config.rest);
        Self { backend, proxies, long_polls, steps: Arc::new(Semaphore::new(Self::STEPS_MAX)) }
    }
}

pub type RestResult = Result<Response, ApiError>;

/// The result for a sub-resource, and whether the whole path may be the id of an object instead.
pub type MaybeObject = (RestResult, bool);

impl RestRequest {
    /// Creates a request whose body has not been read.
    pub fn new(
        shared: RestContext,
        matched_path: MatchedPath,
        mut head: RequestHead,
        mut query: String,
        route: &Route,
    ) -> Self {
        if route.is_for_devices {
            access::bearer::take_device_token(&mut head.headers, &mut query);
        }
        let (body, query) = (Ok(Bytes::new()), Query::new(query));
        Self { shared, matched_path, head, query, body, pending_call: None, caller: None }
    }

    /// Checks the credential, the permission and then the query. The error is the response.
    pub async fn admit(&mut self, route: &Route, fallback: Fallback) -> Result<(), Box<Response>> {
        let RequestHead {
            endpoint: &Endpoint { call, need, .. }, ref headers, ref transport, ..
        } = self.head;
        let mut admitted = Ok(());
        if let Some(guard) = &self.shared.backend.guard {
            let (transport, is_peer_listener) = (transport.as_ref(), false);
            let head = access::RequestHead {
                call,
                need,
                headers,
                transport,
                fallback,
                is_peer_listener,
                is_demo: self.shared.backend.demo.get().is_some(),
            };
            admitted =
                Box::pin(guard.authorize(head)).await.map(|caller| self.caller = Some(caller));
        }
        admitted.and_then(|()| route.check_query(&self.query)).map_err(|error| {
            if route.is_for_devices {
                trackers::problems::record_refusal(self, &error);
            }
            let call = self.begin();
            let response = finish(call.durability(), call.request_id(), Err(error));
            call.finish(response.status().as_u16());
            Box::new(response)
        })
    }

    pub fn caller(&self) -> Option<&Caller> {
        self.caller.as_ref()
    }

    /// Begins the call, then reads the body. In this order, a client that disconnects midway is
    /// still recorded, and the record includes the upload time.
    pub async fn read<S, B>(&mut self, route: &Route, parts: S)
    where
        S: Stream<Item = Result<B, warp::Error>> + Unpin,
        B: Buf,
    {
        let (mut call, config) = (self.begin(), &self.shared.backend.config);
        let (max_bytes, limit) = (config.node.storage.max_object_bytes, config.limits.body_timeout);
        let collected = body::collect(route.body, &self.head.headers, max_bytes, parts);
        self.body = match route.session {
            None => collected.await,
            // The listener does not limit the time for a session's body.
            Some(_) => Box::pin(timeout(limit, collected))
                .await
                .unwrap_or_else(|_| Err(ApiError::body_timeout(limit))),
        };
        call.restart_deadline();
        self.pending_call = Some(call);
    }

    /// Returns the connection, for a response that outlasts the request.
    pub fn session(&self) -> Result<SessionContext, ApiError> {
        SessionContext::require(self.head.session.clone())
    }

    pub fn backend(&self) -> &Arc<Backend> {
        &self.shared.backend
    }

    /// Acquires a long-poll permit, or fails at once if there is none.
    pub fn acquire_long_poll(&self) -> Result<SemaphorePermit<'_>, ApiError> {
        self.shared.long_polls.try_acquire().map_err(|_| {
            let detail = format!(
                "{} requests already wait for trace steps, which is the limit; retry without wait",
                RestState::LONG_POLLS_MAX
            );
            ApiError::new(ErrorCode::ResourceExhausted, detail)
        })
    }

    /// Acquires permits for a response of `steps` trace steps, or fails at once if too many are
    /// being sent.
    pub fn acquire_trace_steps(&self, steps: usize) -> Result<OwnedSemaphorePermit, ApiError> {
        let steps = u32::try_from(steps).unwrap_or(u32::MAX);
        Arc::clone(&self.shared.steps).try_acquire_many_owned(steps).map_err(|_| {
            let detail = format!(
                "{} trace steps are being sent to other clients; request fewer, or retry later",
                RestState::STEPS_MAX - self.shared.steps.available_permits()
            );
            ApiError::new(ErrorCode::ResourceExhausted, detail)
        })
    }

    pub fn input(&self) -> Option<&ClientInput> {
        self.head.input.as_ref()
    }

    pub fn method(&self) -> &Method {
        &self.head.method
    }

    /// Returns the public URL, or else the scheme and the host by which the client has reached this node.
    pub fn base_url(&self) -> String {
        let public_url = &self.backend().config.rest.public_url;
        if !public_url.is_empty() {
            return public_url.clone();
        }
        let header = |name| self.header(name).ok().flatten();
        let is_tls = self.head.transport.as_ref().is_some_and(|transport| transport.is_tls);
        let is_https = is_tls || header(FORWARDED_PROTO) == Some("https");
        let scheme = if is_https { "https" } else { "http" };
        header("host").map(|host| format!("{scheme}://{host}")).unwrap_or_default()
    }

    /// Returns the request's URL. It is absolute, since some clients of OGC API Features resolve no other.
    pub fn url(&self) -> String {
        let query = self.raw_query();
        let separator = if query.is_empty() { "" } else { "?" };
        format!("{}{}{separator}{query}", self.base_url(), self.matched_path.uri.path())
    }

    /// Like [`url`](Self::url), with another `cursor`.
    pub fn page_url(&self, cursor: &str) -> String {
        let base = self.base_url();
        let path = self.matched_path.uri.path();
        let others =
            self.raw_query().split('&').filter(|it| !it.is_empty() && !it.starts_with("cursor="));
        let others: String = others.flat_map(|parameter| [parameter, "&"]).collect();
        format!("{base}{path}?{others}cursor={cursor}")
    }

    /// Names the kind of the world, and so the unit of a response's distances.
    pub fn set_world(&self, headers: &mut HeaderMap) {
        let kind = self.backend().service.view.load().world.geometry.as_str();
        headers.insert(
            const { HeaderName::from_static("nomad-world") },
            HeaderValue::from_static(kind),
        );
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.head.headers
    }

    /// Returns the body, or the error with which reading it failed.
    pub fn body(&self) -> Result<Bytes, ApiError> {
        self.body.clone()
    }

    /// Returns the path parameter as it was sent.
    pub fn path_parameter(&self) -> &str {
        self.matched_path.parameter()
    }

    /// Percent-decodes the path parameter as UTF-8.
    pub fn name(&self) -> Result<Cow<'_, str>, ApiError> {
        decode("name", self.matched_path.parameter())
    }

    /// Returns a query parameter, if present. It must be unique and UTF-8.
    pub fn query(&self, name: &'static str) -> Result<Option<String>, ApiError> {
        Ok(self.query_text(name)?.map(Cow::into_owned))
    }

    fn query_text(&self, name: &'static str) -> Result<Option<Cow<'_, str>>, ApiError> {
        let mut values = self.query.values(name);
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            let detail = format!("the query parameter {name} is there twice; give it once");
            return Err(ApiError::invalid(name, detail));
        }
        decode_parameter(name, value).map(Some)
    }

    /// Returns all values of a query parameter. They must be UTF-8.
    pub fn query_all(&self, name: &'static str) -> Result<Vec<String>, ApiError> {
        self.query
            .values(name)
            .map(|value| Ok(decode_parameter(name, value)?.into_owned()))
            .collect()
    }

    /// Returns the query as it was sent.
    pub fn raw_query(&self) -> &str {
        self.query.as_str()
    }

    pub fn has_query(&self, name: &str) -> bool {
        self.query.values(name).next().is_some()
    }

    /// Returns a query parameter that is a finite number, if present.
    pub fn query_float(&self, name: &'static str) -> Result<Option<f64>, ApiError> {
        let parse = |text: &str| text.trim().parse().ok().filter(|number: &f64| number.is_finite());
        self.query_parsed(name, "a number", parse)
    }

    /// Returns an integer query parameter, if present. It must be within `range`.
    pub fn query_number(
        &self,
        name: &'static str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, ApiError> {
        let parse = |text: &str| u64::try_from(decimal(text)?).ok().filter(|it| range.contains(it));
        self.query_parsed(
            name,
            format_args!("an integer from {} to {}", range.start(), range.end()),
            parse,
        )
    }

    /// Returns a page size of at most `max`, if present.
    pub fn query_limit(&self, name: &'static str, max: usize) -> Result<Option<usize>, ApiError> {
        Ok(self.query_number(name, 1..=max as u64)?.map(|limit| limit as usize))
    }

    /// Returns a page size of at most `limits.pageSize`, if present.
    pub fn query_page_size(&self, name: &'static str) -> Result<Option<usize>, ApiError> {
        self.query_limit(name, self.backend().config.limits.page_size)
    }

    /// Returns the text of a cursor. An empty one stands for the first page.
    pub fn query_cursor(&self, name: &'static str) -> Result<Option<String>, ApiError> {
        Ok(self.query(name)?.filter(|text| !text.is_empty()))
    }

    /// Parses a query parameter, if present. `form` describes a valid value.
    pub fn query_parsed<T>(
        &self,
        name: &'static str,
        form: impl Display,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let Some(text) = self.query_text(name)? else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| {
            ApiError::invalid(name, format!("{name} is {:?}, but must be {form}", shorten(&text)))
        })
    }

    /// Parses a query parameter that is one of two words, and returns whether it is the first.
    pub fn query_choice(
        &self,
        name: &'static str,
        first: &str,
        second: &str,
    ) -> Result<Option<bool>, ApiError> {
        let parse = |text: &str| (text == first || text == second).then_some(text == first);
        self.query_parsed(name, format_args!("{first} or {second}"), parse)
    }

    /// Returns a boolean query parameter, if present.
    pub fn query_flag(&self, name: &'static str) -> Result<Option<bool>, ApiError> {
        self.query_choice(name, "true", "false")
    }

    /// `name` is in lower case. A request has so few headers that comparing them takes less than parsing and hashing it.
    pub fn header_values(&self, name: &str) -> impl Iterator<Item = &HeaderValue> {
        debug_assert_eq!(name, name.to_ascii_lowercase());
        self.head
            .headers
            .iter()
            .filter(move |(own, _)| own.as_str() == name)
            .map(|(_, value)| value)
    }

    /// Returns a header, if present. It must be unique and ASCII.
    pub fn header(&self, name: &'static str) -> Result<Option<&str>, ApiError> {
        let mut values = self.header_values(name);
        let Some(value) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            let detail = format!("the header {name} is there several times; give it once");
            return Err(ApiError::invalid(name, detail));
        }
        let text = value.to_str().map_err(|_| {
            ApiError::invalid(name, format!("the header {name} is {value:?}, which is not ASCII"))
        })?;
        Ok(Some(text.trim()))
    }

    /// Begins the call, or takes the one begun by [`read`](Self::read).
    fn begin(&mut self) -> Call {
        if let Some(pending_call) = self.pending_call.take() {
            return pending_call;
        }
        let CallOptions { key: KeyHeaders { trace, resend }, timeout } = self.head.options;
        let mut call =
            Call::begin(self.backend(), Frontend::Rest, self.head.endpoint.call, trace, timeout);
        call.set_caller(self.caller.clone());
        if let Some((age, previous)) = resend {
            call.set_resend(age, previous);
        }
        call
    }

    /// Apart from [`respond`](Self::respond), which is compiled once for each handler.
    fn begin_described(&mut self) -> Call {
        let mut call = self.begin();
        if call.has_idempotency_key() {
            self.record_fingerprint(&mut call);
        }
        call.describe(|| {
            let body = String::from_utf8_lossy(self.body.as_deref().unwrap_or_default());
            [self.matched_path.parameter(), self.raw_query(), &body].join(" ")
        });
        call
    }

    /// Begins the call, runs `work`, and finishes the call with its response.
    pub async fn respond(
        mut self: Box<Self>,
        work: impl AsyncFnOnce(&mut Call, &Self) -> RestResult,
    ) -> Response {
        let mut call = self.begin_described();
        let result = work(&mut call, &self).await;
        end(call, result)
    }

    /// Like [`respond`](Self::respond), for a sub-resource of an object. If `work` finds no such
    /// resource or no valid request, the object does not exist, and the whole path is the id of one
    /// that does, then that object is served.
    pub async fn respond_or_serve_object(
        mut self: Box<Self>,
        work: impl AsyncFnOnce(&mut Call, &Self) -> MaybeObject,
    ) -> Response {
        let mut call = self.begin();
        if call.has_idempotency_key() {
            self.record_fingerprint(&mut call);
        }
        let (mut result, may_be_object) = work(&mut call, &self).await;
        if may_be_object && Box::pin(self.is_object_path(&mut call)).await {
            self.matched_path.extend_parameter();
            result = Box::pin(objects::resource::dispatch(&mut call, &self)).await;
        }
        end(call, result)
    }

    async fn is_object_path(&self, call: &mut Call) -> bool {
        let Ok(parent) = self.id() else { return false };
        let Ok(whole) = ObjectId::parse(&format!("{parent}{}", self.matched_path.suffix())) else {
            return false;
        };
        let mode = self.retrieval_mode().unwrap_or_default();
        call.exists(&whole, mode).await == Some(true)
            && call.exists(&parent, mode).await == Some(false)
    }

    /// Records the fingerprint that detects reuse of an idempotency key. Preconditions are
    /// excluded, because a retry may name a newer version.
    fn record_fingerprint(&self, call: &mut Call) {
        let header = |name| self.headers().get(name).map_or(&b""[..], HeaderValue::as_bytes);
        let headers = ["content-type", "nomad-ttl", "nomad-expires"].map(header);
        let body = self.body.as_deref().unwrap_or_default();
        let [kind, ttl, expires] = headers;
        let mut parts = vec![self.matched_path.parameter().as_bytes(), kind, ttl, expires, body];
        // Only if present, since stored fingerprints of other requests must still match.
        if self.headers().contains_key("nomad-position") {
            parts.extend(["nomad-position", "nomad-position-detail"].map(header));
        }
        if self.has_query("upsert")
            || self.has_query("if")
            || self.has_query("nearDistance")
            || self.matched_path.uri.path().starts_with(trackers::url::PREFIX)
        {
            parts.push(self.raw_query().as_bytes());
        }
        call.set_fingerprint(&parts);
    }

    /// Responds without recording the request, so that monitoring does not show up in traces.
    pub fn respond_untraced(&self, result: RestResult) -> Response {
        let trace_id = request_id(self.backend(), request_id::trace(&self.head.headers));
        finish(self.backend().service.durability(DurabilityScope::Local), trace_id, result)
    }
}

fn end(call: Call, result: RestResult) -> Response {
    call.record_denial(result.as_ref().err());
    let mut response = finish(call.durability(), call.request_id(), result);
    set_placement_headers(response.headers_mut(), &call);
    call.finish(response.status().as_u16());
    response
}

/// Completes a response: turns an error into a problem document, and sets the request id and
/// durability headers.
pub fn finish(
    durability: DurabilityGuarantee,
    request_id: TraceId,
    result: RestResult,
) -> Response {
    let mut response = result.unwrap_or_else(|error| response::problem(&error, request_id));
    response::set_request_id(&mut response, request_id);
    response::set_durability(&mut response, durability);
    response
}

/// Builds the error response for a request that has no [`Call`].
pub fn error_response(backend: &Backend, trace: Option<TraceContext>, error: ApiError) -> Response {
    let durability = backend.service.durability(DurabilityScope::Local);
    finish(durability, request_id(backend, trace), Err(error))
}

/// Returns the id of a request that has no [`Call`], generating one if needed.
pub fn request_id(backend: &Backend, trace: Option<TraceContext>) -> TraceId {
    trace.unwrap_or_else(|| backend.service.system.recorder.new_trace()).trace
}

/// Rejects a percent sign that starts no valid escape.
pub fn check_escapes(name: &'static str, raw: &str) -> Result<(), ApiError> {
    let bytes = raw.as_bytes();
    let is_hex = |index: usize| bytes.get(index).is_some_and(u8::is_ascii_hexdigit);
    let broken = raw.match_indices('%').find(|(index, _)| !is_hex(index + 1) || !is_hex(index + 2));
    broken.map_or(Ok(()), |_| {
        let raw = shorten(raw);
        let detail = format!("{name} is {raw:?}, where a % starts no escape; write %25 for a %");
        Err(ApiError::invalid(name, detail))
    })
}

fn decode_parameter<'a>(name: &'static str, raw: &'a str) -> Result<Cow<'a, str>, ApiError> {
    match raw.bytes().any(|byte| matches!(byte, b'+' | b'%')) {
        true => Ok(decode(name, &raw.replace('+', " "))?.into_owned().into()),
        false => Ok(raw.into()),
    }
}

/// Percent-decodes a part of the URL as UTF-8.
pub fn decode<'a>(name: &'static str, raw: &'a str) -> Result<Cow<'a, str>, ApiError> {
    if !raw.contains('%') {
        return Ok(raw.into());
    }
    check_escapes(name, raw)?;
    percent_decode_str(raw).decode_utf8().map_err(|_| {
        ApiError::invalid(name, format!("{name} is {:?}, which is not UTF-8", shorten(raw)))
    })
}
