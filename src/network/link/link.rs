//! A single link: its send queue, pending requests and lifecycle.
//!
//! A link is open from the end of its handshake until its stream ends. Once replaced by another
//! link to the same node, it accepts nothing new, drains and closes. However it ends, all pending
//! requests fail.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use super::{
    boot_check::LinkBoots,
    checksum::frame_checksum,
    counters::Counters,
    heartbeat::Heartbeats,
    inbound_limit::WorkGauge,
    options::LinkOptions,
    send_queue::{EnqueueError, LinkResponse, QueuedFrame, SendQueue},
};
use nomad_core::{
    group::clock_skew::ClockSample,
    model::{node_id::NodeId, time::MonotonicUs, trace::TraceContext},
};
use nomad_ports::{
    Clock as _, GroupClock,
    peer_transport::{LinkError, Service},
};
use nomad_proto::link::{Beat, Frame, Frames, frame::Kind};

/// The outcome of a handshake. The two ends and their link counters order links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LinkOrigin {
    pub(super) opener: NodeId,
    pub(super) acceptor: NodeId,
    /// The opener's number for this link.
    pub(super) opened: u64,
    /// Number of links the acceptor had opened when it sent its hello.
    pub(super) acceptor_opened: u64,
    /// Identifies the peer's process.
    pub(super) process_nonce: u64,
    /// The negotiated wire version.
    pub(super) wire_version: u32,
}

impl LinkOrigin {
    /// Whether this link replaces `old`. Both sides have the same information and decide alike. A
    /// link opened after its opener sent a hello on the other link is the later one and wins: the
    /// opener no longer needed the other. If the two crossed, the one opened by the smaller node id
    /// wins.
    pub(super) fn replaces(&self, old: &Self) -> bool {
        if self.process_nonce != old.process_nonce || self.is_after(old) {
            return true;
        }
        !old.is_after(self) && self.opener == self.opener.min(self.acceptor)
    }

    fn is_after(&self, other: &Self) -> bool {
        let known = if self.opener == other.opener { other.opened } else { other.acceptor_opened };
        self.opened > known
    }
}

/// Default close reason when the connection is gone.
pub(super) const CLOSED: &str = "the connection was closed";

/// Lifecycle of a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LinkState {
    Open,
    /// Replaced by another link; draining.
    Replaced,
    Ended(Arc<str>),
}

pub(super) struct Link {
    pub(super) node: NodeId,
    pub(super) origin: LinkOrigin,
    /// The dialed address; `None` if the peer opened the link.
    pub(super) address: Option<String>,
    pub(super) since: MonotonicUs,
    pub(super) counters: Arc<Counters>,
    pub(super) inbound: Arc<WorkGauge>,
    pub(super) options: Arc<LinkOptions>,
    pub(super) clock: Arc<GroupClock>,
    /// Number of batches sent and received.
    activity: AtomicU64,
    send_queue: Mutex<SendQueue>,
    heartbeats: Mutex<Heartbeats>,
    pub(super) boots: LinkBoots,
    state: watch::Sender<LinkState>,
}

impl Link {
    pub(super) fn new(
        node: NodeId,
        origin: LinkOrigin,
        address: Option<String>,
        counters: Arc<Counters>,
        options: Arc<LinkOptions>,
        clock: Arc<GroupClock>,
        boots: LinkBoots,
    ) -> Arc<Self> {
        Arc::new(Self {
            node,
            origin,
            address,
            since: clock.monotonic(),
            counters,
            inbound: Arc::default(),
            options,
            clock,
            activity: AtomicU64::new(0),
            send_queue: Mutex::default(),
            heartbeats: Mutex::default(),
            boots,
            state: watch::channel(LinkState::Open).0,
        })
    }

    pub(super) fn send_queue(&self) -> MutexGuard<'_, SendQueue> {
        self.send_queue.lock()
    }

    fn enqueue_error(&self, why: EnqueueError) -> LinkError {
        let to = self.node.to_string();
        match why {
            EnqueueError::Ended => {
                LinkError::Unreachable { to, reason: "it has just ended".into() }
            }
            EnqueueError::Full(waiting) => {
                self.counters.refused.fetch_add(1, Relaxed);
                LinkError::Full { to, waiting }
            }
        }
    }

    fn check_size(&self, body: &Bytes) -> Result<(), LinkError> {
        let max = self.options.body_bytes_max;
        if body.len() <= max {
            return Ok(());
        }
        let reason = format!("a message of {} bytes is over the limit of {max}", body.len());
        Err(LinkError::Refused { to: self.node.to_string(), reason })
    }

    /// Sends a notification.
    pub(super) fn tell(
        &self,
        service: Service,
        trace: TraceContext,
        body: Bytes,
    ) -> Result<(), LinkError> {
        self.check_size(&body)?;
        let item = QueuedFrame {
            frame: frame(Kind::Notice, service, trace, body),
            deadline: None,
            permit: None,
        };
        let taken = self.send_queue().push_outbound(item, &self.options);
        taken.map(wake).map_err(|why| self.enqueue_error(why))
    }

    /// Sends a request. The returned [`ResponseFuture`] yields the response.
    pub(super) fn ask(
        self: &Arc<Self>,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> Result<ResponseFuture, LinkError> {
        self.check_size(&body)?;
        let deadline = self.clock.monotonic().plus_us(limit.as_micros() as u64);
        let (sender, response) = oneshot::channel();
        let frame = frame(Kind::Request, service, trace, body);
        let item = QueuedFrame { frame, deadline: Some(deadline), permit: None };
        let taken = self.send_queue().push_request(item, sender, &self.options);
        let (id, waker) = taken.map_err(|why| self.enqueue_error(why))?;
        wake(waker);
        Ok(ResponseFuture { link: Arc::clone(self), id, response, is_responded: false })
    }

    /// Delivers a batch of responses to their waiters.
    pub(super) fn on_responses(&self, responses: Vec<Frame>) {
        let now = self.clock.monotonic();
        let mut found = Vec::with_capacity(responses.len());
        {
            let mut send_queue = self.send_queue();
            for frame in responses {
                // Late responses have no waiter.
                if let Some((response, sent)) = send_queue.take_pending(frame.id) {
                    found.push((response, sent, frame));
                }
            }
        }
        if let Some((_, Some(sent), _)) = found.first() {
            self.counters.on_round_trip(now.since(*sent));
        }
        for (response, _, frame) in found {
            let is_response = frame.kind() == Kind::Answer;
            let text = |body: &[u8]| super::handshake::sanitize(&String::from_utf8_lossy(body));
            let _ =
                response.send(if is_response { Ok(frame.body) } else { Err(text(&frame.body)) });
        }
    }

    /// Queues responses, and closes the link if the peer does not read them.
    pub(super) fn respond(&self, items: impl IntoIterator<Item = QueuedFrame>) {
        let taken = self.send_queue().push_responses(items);
        match taken {
            Some(waker) => wake(waker),
            None => self.close("the peer keeps sending requests but reads no responses"),
        }
    }

    /// Ends the link. The first reason wins.
    pub(super) fn close(&self, reason: &str) {
        let reason: Arc<str> = reason.into();
        let waker = self.send_queue().close(&reason);
        self.state.send_if_modified(|state| {
            let is_first = !matches!(state, LinkState::Ended(_));
            if is_first {
                *state = LinkState::Ended(reason);
            }
            is_first
        });
        wake(waker);
    }

    /// Marks the link as replaced by another.
    pub(super) fn replace(&self) {
        self.state.send_if_modified(|state| {
            let was_open = *state == LinkState::Open;
            if was_open {
                *state = LinkState::Replaced;
            }
            was_open
        });
    }

    pub(super) fn state(&self) -> LinkState {
        self.state.borrow().clone()
    }

    /// Subscribes to state changes.
    pub(super) fn watch(&self) -> watch::Receiver<LinkState> {
        self.state.subscribe()
    }

    /// Whether nothing is queued or in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.inbound.count() == 0 && self.send_queue().is_idle()
    }

    /// Counts a received batch.
    pub(super) fn on_received(&self, messages: usize, body_bytes: usize) {
        self.activity.fetch_add(1, Relaxed);
        self.counters.received.add(messages, body_bytes);
    }

    /// A counter that grows while the link is in use.
    pub(super) fn activity(&self) -> u64 {
        self.activity.load(Relaxed)
    }

    /// Sends a heartbeat with the next batch. It does not count as activity.
    pub(super) fn send_heartbeat(&self) {
        self.heartbeats.lock().schedule();
        let waker = self.send_queue().take_waker();
        wake(waker);
    }

    /// Handles the peer's heartbeat.
    pub(super) fn on_heartbeat(&self, heartbeat: &Beat) {
        let is_first = self.heartbeats.lock().on_received(self.clock.monotonic(), heartbeat);
        if is_first {
            self.send_heartbeat();
        }
    }

    /// The best sample of the peer's wall clock.
    pub(super) fn clock_sample(&self) -> Option<ClockSample> {
        self.heartbeats.lock().sample()
    }

    /// Whether sending should yield first, because more frames are likely to follow.
    pub(super) fn should_coalesce(&self) -> bool {
        self.send_queue().should_coalesce(self.clock.monotonic())
    }

    pub(super) fn poll_batch(&self, cx: &Context<'_>) -> Poll<Option<Frames>> {
        let now = self.clock.monotonic();
        let mut send_queue = self.send_queue();
        if send_queue.is_closed() {
            return Poll::Ready(None);
        }
        let mut batch = send_queue.batch(now, self.options.batch_bytes);
        let heartbeat = self.heartbeats.lock().take(now, || self.clock.own_wall());
        if batch.frames.is_empty() && heartbeat.is_none() {
            send_queue.register_waker(cx.waker());
            return Poll::Pending;
        }
        drop(send_queue);
        for frame in &mut batch.frames {
            frame.sum = frame_checksum(frame);
        }
        if !batch.frames.is_empty() {
            self.activity.fetch_add(1, Relaxed);
            self.counters.sent.add(batch.frames.len(), batch.body_bytes);
            self.counters.totals.sent.add(batch.frames.len(), batch.body_bytes);
        }
        let mut frames = Frames { frames: batch.frames, beat: heartbeat, ..Frames::default() };
        self.boots.annotate(&mut frames);
        Poll::Ready(Some(frames))
    }
}

fn wake(waker: Option<std::task::Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn frame(kind: Kind, service: Service, trace: TraceContext, body: Bytes) -> Frame {
    Frame {
        kind: kind.into(),
        id: 0,
        service: service as u32,
        limit_ms: 0,
        trace_high: (trace.trace.0 >> 64) as u64,
        trace_low: trace.trace.0 as u64,
        span: trace.span.0,
        sampled: trace.sampled,
        asked: trace.is_client_request,
        body,
        sum: 0,
    }
}

/// Resolves to the response, or `None` if the link broke first. Dropping it cancels the request.
pub(super) struct ResponseFuture {
    link: Arc<Link>,
    id: u64,
    response: oneshot::Receiver<LinkResponse>,
    is_responded: bool,
}

impl Future for ResponseFuture {
    type Output = Option<LinkResponse>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = std::task::ready!(Pin::new(&mut self.response).poll(cx));
        self.is_responded = true;
        Poll::Ready(response.ok())
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        if !self.is_responded {
            self.link.send_queue().take_pending(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(opener: u8, acceptor: u8, opened: u64, acceptor_opened: u64) -> LinkOrigin {
        let node = |n| NodeId::from_key([n; 32]);
        let (opener, acceptor) = (node(opener), node(acceptor));
        LinkOrigin { opener, acceptor, opened, acceptor_opened, process_nonce: 1, wire_version: 8 }
    }

    #[test]
    fn crossed_links_prefer_smaller_opener() {
        // Each side opened its link before sending a hello on the other's.
        let (ours, theirs) = (origin(1, 2, 5, 8), origin(2, 1, 8, 5));
        assert!(ours.replaces(&theirs) && !theirs.replaces(&ours));
    }

    #[test]
    fn later_link_replaces_earlier() {
        // Node 1 had opened 5 links when it sent its hello on node 2's link, so it opened its sixth
        // after that link broke.
        let (old, new) = (origin(2, 1, 8, 5), origin(1, 2, 6, 8));
        assert!(new.replaces(&old) && !old.replaces(&new));
        let (old, new) = (origin(1, 2, 5, 8), origin(2, 1, 9, 5));
        assert!(new.replaces(&old) && !old.replaces(&new));
        let (old, new) = (origin(2, 1, 8, 5), origin(2, 1, 9, 5));
        assert!(new.replaces(&old) && !old.replaces(&new));
    }

    #[test]
    fn link_from_restarted_process_replaces_old() {
        let (old, new) = (origin(1, 2, 500, 8), origin(1, 2, 1, 8));
        assert!(LinkOrigin { process_nonce: 2, ..new }.replaces(&old));
    }
}
