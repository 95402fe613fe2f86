//! Dispatch of incoming frames: responses to their waiters, requests and notifications to service
//! handlers.
//!
//! A handler that completes immediately runs on the link's task, and its responses are batched. One
//! that has to wait continues in its own task until the request's deadline.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::Duration,
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::{
    checksum::is_intact,
    inbound_limit::{Work, WorkGauge},
    link::Link,
    send_queue::QueuedFrame,
};
use nomad_core::model::{
    log_limiter::LogLimiter,
    time::MonotonicUs,
    trace::{SpanId, TraceContext, TraceId},
};
use nomad_ports::{Clock as _, PeerHandler, peer_transport::Service};
use nomad_proto::link::{Frame, frame::Kind};

/// Service handlers, and the requests in flight on all links.
#[derive(Default)]
pub(super) struct Dispatcher {
    handlers: ArcSwap<BTreeMap<Service, Arc<dyn PeerHandler>>>,
    total_load: Arc<WorkGauge>,
    log_limiter: Mutex<LogLimiter>,
    tasks: TaskTracker,
}

const HANDLER_PANICKED: &str = "the request handler panicked";

impl Dispatcher {
    /// Registers the handler of a service.
    pub(super) fn serve(&self, service: Service, handler: Arc<dyn PeerHandler>) {
        self.handlers.rcu(|old| {
            let mut new = BTreeMap::clone(old);
            new.insert(service, Arc::clone(&handler));
            new
        });
    }

    /// Removes all handlers and waits for the requests in flight.
    pub(super) async fn close(&self) {
        self.handlers.store(Arc::default());
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Dispatches the frames of one batch. An error describes a protocol violation.
    pub(super) fn dispatch(&self, link: &Arc<Link>, frames: Vec<Frame>) -> Result<(), String> {
        let bytes = frames.iter().map(|frame| frame.body.len()).sum();
        link.on_received(frames.len(), bytes);
        let (mut responses, mut replies) = (Vec::new(), Vec::new());
        for frame in frames {
            if frame.body.len() > link.options.body_bytes_max {
                let max = link.options.body_bytes_max;
                return Err(format!("it sent {} bytes at once, over {max}", frame.body.len()));
            }
            if !is_intact(&frame) {
                link.counters.corrupted.fetch_add(1, Relaxed);
                link.counters.totals.corrupted.fetch_add(1, Relaxed);
                let line = format!(
                    "a message from {} failed its checksum and was dropped: check the network between the two nodes",
                    link.node
                );
                if let Some(count) = self.log_limiter.lock().admit(link.clock.monotonic(), &line) {
                    warn!(bytes = frame.body.len(), count, "{line}");
                }
                continue;
            }
            match Kind::try_from(frame.kind) {
                Ok(Kind::Notice) => self.on_notification(link, frame),
                Ok(Kind::Request) => replies.extend(self.on_request(link, frame)),
                Ok(Kind::Answer | Kind::Refused | Kind::Busy) => responses.push(frame),
                Err(_) => {
                    return Err(format!("it sent a frame of the unknown kind {}", frame.kind));
                }
            }
        }
        if !responses.is_empty() {
            link.on_responses(responses);
        }
        if !replies.is_empty() {
            link.respond(replies);
        }
        Ok(())
    }

    fn handler(&self, frame: &Frame) -> Result<Arc<dyn PeerHandler>, String> {
        let service = Service::from_repr(frame.service)
            .ok_or_else(|| format!("this node knows no service {}", frame.service))?;
        let handler = self.handlers.load().get(&service).cloned();
        handler.ok_or_else(|| format!("this node does not serve {service:?} now"))
    }

    fn on_notification(&self, link: &Arc<Link>, frame: Frame) {
        // Notifications are best effort: drop one for an unknown service.
        let Ok(handler) = self.handler(&frame) else { return };
        let (service, trace) = (frame.service, trace(&frame));
        let handle = AssertUnwindSafe(|| handler.handle_notification(link.node, trace, frame.body));
        if catch_unwind(handle).is_err() {
            tracing::error!(peer = %link.node, service, "a notification handler panicked");
        }
    }

    /// Starts a request and returns its response if it is ready immediately.
    fn on_request(&self, link: &Arc<Link>, frame: Frame) -> Option<QueuedFrame> {
        let (id, service, now) = (frame.id, frame.service, link.clock.monotonic());
        let mut request =
            InboundRequest { link: Arc::clone(link), id, service, deadline: now, permit: None };
        if frame.limit_ms == 0 {
            return Some(request.reply(Kind::Refused, "the request has a timeout of zero".into()));
        }
        request.deadline = now.plus_us(u64::from(frame.limit_ms) * 1000);
        let is_blocked = link.send_queue().response_bytes() > link.options.queue_bytes_max;
        let permit = Work::take(&link.inbound, &self.total_load, frame.body.len(), &link.options);
        let (Some(permit), false) = (permit, is_blocked) else {
            link.counters.shed.fetch_add(1, Relaxed);
            return Some(
                request.reply(Kind::Busy, "the node has too many requests in flight".into()),
            );
        };
        request.permit = Some(permit);
        let handler = match self.handler(&frame) {
            Ok(handler) => handler,
            Err(reason) => return Some(request.reply(Kind::Refused, reason.into())),
        };
        let (from, trace, limit_ms) = (link.node, trace(&frame), frame.limit_ms);
        let begun = catch_unwind(AssertUnwindSafe(|| {
            let mut response = handler.handle_request(from, trace, frame.body);
            // Poll once for an immediate response; the next poll registers a real waker.
            match response.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(response) => Ok(response),
                Poll::Pending => Err(response),
            }
        }));
        match begun {
            Err(_) => Some(request.reply(Kind::Refused, HANDLER_PANICKED.into())),
            Ok(Ok(response)) => Some(request.response_frame(response)),
            Ok(Err(response)) => {
                self.tasks.spawn(finish(request, response, limit_ms));
                None
            }
        }
    }
}

/// Waits for a handler's response until the deadline passes or the link ends.
async fn finish(
    mut request: InboundRequest,
    response: BoxFuture<'static, Result<Bytes, String>>,
    limit_ms: u32,
) {
    let link = Arc::clone(&request.link);
    let mut state = link.watch();
    let guard = ResponseGuard(Some(&mut request));
    let ended = state.wait_for(|state| matches!(state, super::link::LinkState::Ended(_)));
    let limit = Duration::from_millis(limit_ms.into());
    tokio::select! {
        biased;
        responded = tokio::time::timeout(limit, response) => match responded {
            Ok(response) => guard.respond(response),
            // The caller has timed out.
            Err(_) => guard.disarm(),
        },
        _ = ended => guard.disarm(),
    }
}

/// Refuses the request if its handler panics, so that it still gets a response.
struct ResponseGuard<'a>(Option<&'a mut InboundRequest>);

impl ResponseGuard<'_> {
    fn respond(mut self, response: Result<Bytes, String>) {
        if let Some(request) = self.0.take() {
            let item = request.response_frame(response);
            request.link.respond([item]);
        }
    }

    fn disarm(mut self) {
        self.0 = None;
    }
}

impl Drop for ResponseGuard<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.0.take() {
            let item = request.reply(Kind::Refused, HANDLER_PANICKED.into());
            request.link.respond([item]);
        }
    }
}

/// An inbound request in flight.
struct InboundRequest {
    link: Arc<Link>,
    id: u64,
    service: u32,
    deadline: MonotonicUs,
    permit: Option<Work>,
}

impl InboundRequest {
    fn response_frame(&mut self, response: Result<Bytes, String>) -> QueuedFrame {
        let (max, options) = (self.link.options.body_bytes_max, &self.link.options);
        match response {
            Ok(body) if body.len() > max => {
                let text =
                    format!("its response of {} bytes is over the limit of {max}", body.len());
                self.reply(Kind::Refused, text.into())
            }
            Ok(body)
                if self.link.send_queue().response_bytes() + body.len()
                    > 2 * options.queue_bytes_max =>
            {
                let text = "it was executed, but too many responses are unread; send fewer requests at once";
                self.reply(Kind::Refused, text.into())
            }
            Ok(body) => self.reply(Kind::Answer, body),
            Err(reason) => self.reply(Kind::Refused, reason.into()),
        }
    }

    fn reply(&mut self, kind: Kind, body: Bytes) -> QueuedFrame {
        let (id, service) = (self.id, self.service);
        let frame = Frame { kind: kind.into(), id, service, body, ..Frame::default() };
        let deadline = (kind == Kind::Answer).then_some(self.deadline);
        QueuedFrame { frame, deadline, permit: self.permit.take() }
    }
}

fn trace(frame: &Frame) -> TraceContext {
    TraceContext {
        trace: TraceId(u128::from(frame.trace_high) << 64 | u128::from(frame.trace_low)),
        span: SpanId(frame.span),
        sampled: frame.sampled,
        idempotency_key: None,
        is_client_request: frame.asked,
    }
}
