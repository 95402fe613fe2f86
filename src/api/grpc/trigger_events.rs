//! `SpatialService.TriggerEvents`: each request acknowledges events, and asks for one response.

use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _, stream};
use tonic::{Request, Streaming};

use super::{
    call::{self, GrpcCall, GrpcResult, MessageStream},
    object, status,
};
use crate::{
    access::lease::Lease,
    backend::{Backend, Call},
    error::{ApiError, ErrorCode},
    server::session::SessionContext,
    trigger::event_ids,
};
use nomad_core::trigger::SubjectEvent;
use nomad_proto::spatial::{TriggerEvent, TriggerEventsRequest, TriggerEventsResponse};
use nomad_service::{EventQuery, Frontend, ServiceError};

/// The name of one step of the stream in traces and metrics.
const KIND: &str = "TriggerEventsStep";
/// How long one step waits for events, and so how long a further request may stay unread.
const WAIT_MS: u64 = 1_000;

struct Consumer {
    backend: Arc<Backend>,
    context: SessionContext,
    lease: Option<Arc<Lease>>,
    requests: Streaming<TriggerEventsRequest>,
    /// The trigger and the options, from the first request.
    start: Option<(String, EventQuery)>,
}

pub(super) fn open(
    request: Request<Streaming<TriggerEventsRequest>>,
) -> GrpcResult<MessageStream<TriggerEventsResponse>> {
    let context = SessionContext::require(request.extensions().get().cloned());
    let (ctx, requests) = GrpcCall::take(request)?;
    let responses = context.and_then(|context| {
        let lease =
            ctx.call.caller().map(|caller| caller.open_lease(|| {}, || 0)).transpose()?.flatten();
        let backend = Arc::clone(ctx.call.backend());
        let consumer = Consumer { backend, context, lease, requests, start: None };
        Ok(stream::try_unfold(consumer, async |mut consumer| {
            Ok(consumer.next_response().await?.map(|response| (response, consumer)))
        }))
    });
    ctx.stream(responses)
}

fn closing() -> ApiError {
    ApiError::new(ErrorCode::Unavailable, "the node is stopping; open the stream at another")
}

impl Consumer {
    /// Returns `None` once the client has closed its side.
    async fn next_response(&mut self) -> Result<Option<TriggerEventsResponse>, ApiError> {
        let mut request = Some(tokio::select! {
            request = self.requests.next() => request,
            error = Lease::ended(self.lease.as_deref()) => return Err(error),
            () = self.context.closing() => return Err(closing()),
        });
        loop {
            let acks = match request {
                Some(None) => return Ok(None),
                Some(Some(request)) => {
                    self.accept(request.map_err(|it| status::decode_error(&it))?).await?
                }
                None => Vec::new(),
            };
            let Some((name, query)) = self.start.clone() else { return Ok(None) };
            if !acks.is_empty() {
                let call = self.begin()?;
                let result =
                    async { call.triggers().acknowledge(&name, event_ids(&acks)?).await }.await;
                finish(call, result)?;
            }
            // A client that has closed its side would not acknowledge further events.
            request = self.requests.next().now_or_never();
            if request.is_some() {
                continue;
            }
            let call = self.begin()?;
            let result = call.triggers().take_events(&name, query).await;
            let page = finish(call, result)?;
            if !page.events.is_empty() {
                let events = page.events.into_iter().map(encode).collect();
                return Ok(Some(TriggerEventsResponse { events, missing: page.missing }));
            }
        }
    }

    /// Returns the request's acknowledgements.
    async fn accept(&mut self, request: TriggerEventsRequest) -> Result<Vec<String>, ApiError> {
        self.context.on_message();
        let TriggerEventsRequest { trigger, limit, lease_ms, acks, token } = request;
        if let Some(lease) = self.lease.as_ref().filter(|_| !token.is_empty()) {
            lease.renew(&token, false).await?;
        }
        let default = EventQuery::default();
        let limit = if limit == 0 { default.limit } else { limit };
        let lease_ms = if lease_ms == 0 { default.lease_ms } else { lease_ms };
        self.start.get_or_insert((trigger, EventQuery { limit, wait_ms: WAIT_MS, lease_ms }));
        Ok(acks)
    }

    fn begin(&self) -> Result<Call, ApiError> {
        if self.context.closing().now_or_never().is_some()
            || self.backend.service.triggers.is_stopping()
        {
            return Err(closing());
        }
        let caller = self.lease.as_deref().map(Lease::admit).transpose()?;
        let mut call = Call::begin(&self.backend, Frontend::Grpc, KIND, None, None);
        call.set_caller(caller);
        Ok(call)
    }
}

fn finish<T>(call: Call, result: Result<T, ServiceError>) -> Result<T, ApiError> {
    let result = result.map_err(ApiError::from);
    call.record_denial(result.as_ref().err());
    call::finish(call, result.as_ref().map_or_else(|error| error.code.grpc(), |_| tonic::Code::Ok));
    result
}

fn encode(whole: SubjectEvent) -> TriggerEvent {
    let (id, SubjectEvent { subject, event }) = (whole.id().to_string(), whole);
    TriggerEvent {
        id,
        kind: <&str>::from(event.kind).to_owned(),
        subject: subject.as_str().to_owned(),
        fence: event.fence.map(|fence| fence.as_str().to_owned()).unwrap_or_default(),
        position: event.spot.as_ref().map(|spot| object::point(spot.at, spot.z)),
        position_detail: event.spot.map(|spot| spot.detail).unwrap_or_default(),
        time: event.time.0,
        cause: <&str>::from(event.cause).to_owned(),
        sequence: event.sequence,
        count: event.count,
        from_time: event.range.map(|range| range.from.0),
        to_time: event.range.map(|range| range.to.0),
        fields_truncated: event.fields.as_ref().is_some_and(|it| it.is_truncated),
        fields: event.fields.map(|it| it.json.to_string()).unwrap_or_default(),
    }
}
