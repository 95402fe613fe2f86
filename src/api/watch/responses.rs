//! The stream of a session's responses, and the conditions on which it ends.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Interval, MissedTickBehavior, interval},
};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{QueuedReply, REPLIES_MAX, Reply, Response, State};
use crate::{
    access::lease::Lease,
    error::{ApiError, ErrorCode},
    server::session::SessionContext,
};
use nomad_core::watch::WatchEvent;
use nomad_service::{ServiceError, WatchBatches};

/// Ticks of the idle timer per `limits.idleTimeout`.
const IDLE_TICKS: u32 = 4;

/// The end of the lease takes the batches, which ends the watches even if the client does not read.
type SharedBatches = Arc<Mutex<Option<WatchBatches>>>;

/// The half of a session that yields its responses. An error is the last item. It ends without one
/// when the client sends no more requests and has no watch.
pub(crate) struct Responses {
    batches: SharedBatches,
    /// The lease, and the future that wakes this stream at its end.
    lease: Option<(Arc<Lease>, Pin<Box<WaitForCancellationFutureOwned>>)>,
    replies: mpsc::Receiver<QueuedReply>,
    state: Arc<Mutex<State>>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    idle_timer: Interval,
    idle_timeout: Duration,
    /// The error that follows the current response.
    error: Option<ApiError>,
    has_ended: bool,
}

impl Responses {
    pub(super) fn new(
        (batches, lease): (SharedBatches, Option<Arc<Lease>>),
        replies: mpsc::Receiver<QueuedReply>,
        state: Arc<Mutex<State>>,
        context: &SessionContext,
        idle_timeout: Duration,
    ) -> Self {
        let mut idle_timer = interval((idle_timeout / IDLE_TICKS).max(Duration::from_millis(1)));
        idle_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        idle_timer.reset();
        let closing = Box::pin(context.closing());
        let lease = lease.map(|lease| (Arc::clone(&lease), Box::pin(lease.cancelled())));
        let (error, has_ended) = (None, false);
        Self { batches, lease, replies, state, closing, idle_timer, idle_timeout, error, has_ended }
    }

    /// Returns why the client's credential is no longer valid, if so.
    fn lease_error(&self) -> Option<ApiError> {
        self.lease.as_ref()?.0.reason().cloned()
    }

    /// Adds the waiting replies. Returns whether the handler is gone.
    fn poll_replies(&mut self, cx: &mut Context<'_>, response: &mut Response) -> bool {
        for _ in 0..REPLIES_MAX {
            match self.replies.poll_recv(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => return true,
                Poll::Ready(Some((Reply::Ack(ack), _))) => response.acks.push(ack),
                Poll::Ready(Some((Reply::Hold(status), _))) => response.holds.push(status),
                Poll::Ready(Some((Reply::Refused(error), _))) => response.errors.push(error),
                Poll::Ready(Some((Reply::End(error), _))) => self.error = Some(error),
            }
        }
        false
    }

    /// Adds the next batch of events, if there is one.
    fn poll_events(&mut self, cx: &mut Context<'_>, response: &mut Response) {
        while response.events.is_empty() && self.error.is_none() {
            let next = self.batches.lock().as_mut().map(|batches| batches.poll_next_unpin(cx));
            match next.unwrap_or(Poll::Pending) {
                Poll::Pending => return,
                Poll::Ready(Some(Ok(events))) => response.events = events,
                Poll::Ready(Some(Err(error))) => {
                    self.error = Some(ServiceError::Watch(error).into())
                }
                Poll::Ready(None) => self.error = Some(closing_error()),
            }
        }
        let mut state = self.state.lock();
        response.watches = Some(Arc::clone(&state.watches));
        for (watch, event) in &response.events {
            if matches!(event, WatchEvent::Failed(_)) {
                Arc::make_mut(&mut state.watches).remove(watch);
            }
        }
    }

    /// Returns the error for a session that has had no watch and no request for too long.
    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Option<ApiError> {
        while self.idle_timer.poll_tick(cx).is_ready() {
            let mut state = self.state.lock();
            let is_idle = state.running_count() == 0 && !state.is_handling;
            state.idle_ticks = if is_idle { state.idle_ticks + 1 } else { 0 };
            if state.idle_ticks > IDLE_TICKS {
                let detail = format!(
                    "the stream has had no watch, no hold and no valid request for {:?} \
                     (limits.idleTimeout); open it again",
                    self.idle_timeout
                );
                return Some(ApiError::new(ErrorCode::RequestTimeout, detail));
            }
        }
        None
    }
}

fn closing_error() -> ApiError {
    let detail = "the node is closing its connections; reconnect and resume from the last bookmark";
    ApiError::new(ErrorCode::Unavailable, detail)
}

impl Stream for Responses {
    type Item = Result<Response, ApiError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.has_ended {
            return Poll::Ready(None);
        }
        if this.error.is_none() && this.lease_error().is_none() {
            let mut response = Response::default();
            let is_input_closed = this.poll_replies(cx, &mut response);
            this.poll_events(cx, &mut response);
            if !response.is_empty() {
                return Poll::Ready(Some(Ok(response)));
            }
            let has_error = this.error.is_some() || this.lease_error().is_some();
            if !has_error && is_input_closed && this.state.lock().watches.is_empty() {
                this.has_ended = true;
                return Poll::Ready(None);
            }
        }
        if let Some((_, ended)) = &mut this.lease {
            let _ = ended.as_mut().poll(cx);
        }
        // After the events, so that the bookmark of a stopping node is sent first.
        let error = this.lease_error().or(this.error.take()).or_else(|| this.poll_idle(cx));
        let error = error.or_else(|| this.closing.as_mut().poll(cx).is_ready().then(closing_error));
        this.has_ended = error.is_some();
        error.map_or(Poll::Pending, |error| Poll::Ready(Some(Err(error))))
    }
}
