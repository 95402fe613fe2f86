//! A link's send queue and pending requests. No IO; the link wraps it in a lock.
//!
//! There are two queues: small Raft and membership messages take priority, so that a large object
//! does not delay a heartbeat. Neither queue can starve the other. Order is not preserved across
//! queues.

use std::{collections::VecDeque, sync::Arc, task::Waker};

use bytes::Bytes;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;

use super::{inbound_limit::Work, options::LinkOptions};
use nomad_core::model::time::MonotonicUs;
use nomad_ports::peer_transport::Service;
use nomad_proto::link::{Frame, frame::Kind};

/// Per-message overhead in the size accounting.
const OVERHEAD_BYTES: usize = 48;

/// Maximum body size of a priority message.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// Notifications queued this soon after a batch are coalesced: under load, more are about to
/// follow.
const COALESCE_US: u64 = 100;

/// Maximum backlog of refusals for a peer that does not read; above it the link is closed.
const REFUSALS_MAX: usize = 4_096;

/// The response body, or the reason for a refusal.
pub(super) type LinkResponse = Result<Bytes, String>;

/// A message could not be queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EnqueueError {
    /// The link has ended.
    Ended,
    /// The queue is full; holds the number of waiting messages.
    Full(usize),
}

pub(super) struct QueuedFrame {
    pub(super) frame: Frame,
    /// After this time no caller waits for it.
    pub(super) deadline: Option<MonotonicUs>,
    /// The permit of the request that this responds to; released when the frame is sent.
    pub(super) permit: Option<Work>,
}

impl QueuedFrame {
    fn size_bytes(&self) -> usize {
        self.frame.body.len() + OVERHEAD_BYTES
    }

    fn is_response(&self) -> bool {
        matches!(self.frame.kind(), Kind::Answer | Kind::Refused | Kind::Busy)
    }

    fn is_priority(&self) -> bool {
        let is_small = self.frame.body.len() <= SMALL_BYTES_MAX;
        let is_of_objects = [Service::Replica as u32, Service::Home as u32];
        is_small && !is_of_objects.contains(&self.frame.service)
    }
}

/// The waiter for a request's response.
struct PendingRequest {
    response: oneshot::Sender<LinkResponse>,
    sent: Option<MonotonicUs>,
}

/// Frames that are sent together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) frames: Vec<Frame>,
    pub(super) body_bytes: usize,
}

#[derive(Default)]
pub(super) struct SendQueue {
    priority: VecDeque<QueuedFrame>,
    bulk: VecDeque<QueuedFrame>,
    /// Whether the next batch begins with `bulk`, whose front did not fit into the last one.
    bulk_is_next: bool,
    pending: FxHashMap<u64, PendingRequest>,
    last_id: u64,
    /// Count and bytes of queued requests and notifications.
    own_count: usize,
    own_bytes: usize,
    /// Bytes of queued responses.
    response_bytes: usize,
    refusal_count: usize,
    /// The sender's waker; set while the queue is empty.
    waker: Option<Waker>,
    /// Time of the last batch.
    sent: MonotonicUs,
    ended: Option<Arc<str>>,
}

impl SendQueue {
    /// Queues a request and registers its waiter.
    pub(super) fn push_request(
        &mut self,
        mut item: QueuedFrame,
        response: oneshot::Sender<LinkResponse>,
        options: &LinkOptions,
    ) -> Result<(u64, Option<Waker>), EnqueueError> {
        if self.pending.len() >= options.outbound_requests_max {
            return Err(EnqueueError::Full(self.pending.len()));
        }
        let id = self.last_id + 1;
        item.frame.id = id;
        let waker = self.push_outbound(item, options)?;
        self.last_id = id;
        self.pending.insert(id, PendingRequest { response, sent: None });
        Ok((id, waker))
    }

    /// Queues a request or notification.
    pub(super) fn push_outbound(
        &mut self,
        item: QueuedFrame,
        options: &LinkOptions,
    ) -> Result<Option<Waker>, EnqueueError> {
        if self.ended.is_some() {
            return Err(EnqueueError::Ended);
        }
        let bytes = self.own_bytes + item.size_bytes();
        // An empty queue accepts one message regardless of the limits.
        let is_over =
            self.own_count >= options.queue_messages_max || bytes > options.queue_bytes_max;
        if is_over && self.own_count > 0 {
            return Err(EnqueueError::Full(self.own_count));
        }
        self.own_count += 1;
        self.own_bytes = bytes;
        self.push(item);
        Ok(self.waker.take())
    }

    /// Queues responses. `None` once the backlog of refusals exceeds its limit.
    pub(super) fn push_responses(
        &mut self,
        items: impl IntoIterator<Item = QueuedFrame>,
    ) -> Option<Option<Waker>> {
        if self.ended.is_some() {
            return Some(None);
        }
        for item in items {
            self.response_bytes += item.size_bytes();
            self.refusal_count += usize::from(item.permit.is_none());
            self.push(item);
        }
        (self.refusal_count <= REFUSALS_MAX).then(|| self.waker.take())
    }

    fn push(&mut self, item: QueuedFrame) {
        if item.is_priority() { &mut self.priority } else { &mut self.bulk }.push_back(item);
    }

    /// Dequeues the next batch, skipping expired and cancelled requests.
    pub(super) fn batch(&mut self, now: MonotonicUs, batch_bytes: usize) -> Batch {
        let (mut batch, mut bytes, mut took_bulk) = (Batch::default(), 0, false);
        while let Some(size) = self.front(bytes, batch_bytes) {
            if !batch.frames.is_empty() && bytes + size > batch_bytes {
                break;
            }
            took_bulk |= self.bulk_is_next;
            let Some(frame) = self.pop(now) else { continue };
            bytes += size;
            batch.body_bytes += frame.body.len();
            batch.frames.push(frame);
        }
        self.bulk_is_next &= !took_bulk;
        if !batch.frames.is_empty() {
            self.sent = now;
        }
        batch
    }

    /// Selects the next queue and returns the size of its front. The priority queue gets the first
    /// half of a batch, the bulk queue the rest.
    fn front(&mut self, bytes: usize, batch_bytes: usize) -> Option<usize> {
        self.bulk_is_next = match (self.priority.is_empty(), self.bulk.is_empty()) {
            (_, true) => false,
            (true, false) => true,
            (false, false) => self.bulk_is_next || bytes >= batch_bytes / 2,
        };
        let queue = if self.bulk_is_next { &self.bulk } else { &self.priority };
        queue.front().map(QueuedFrame::size_bytes)
    }

    fn pop(&mut self, now: MonotonicUs) -> Option<Frame> {
        let queue = if self.bulk_is_next { &mut self.bulk } else { &mut self.priority };
        let item = queue.pop_front()?;
        self.bulk_is_next = false;
        if item.is_response() {
            self.response_bytes -= item.size_bytes();
            self.refusal_count -= usize::from(item.permit.is_none());
        } else {
            self.own_count -= 1;
            self.own_bytes -= item.size_bytes();
        }
        let QueuedFrame { mut frame, deadline, permit: _ } = item;
        let left_us = deadline.map(|deadline| deadline.since(now));
        if left_us == Some(0) {
            return None;
        }
        if frame.kind() == Kind::Request {
            self.pending.get_mut(&frame.id)?.sent = Some(now);
            frame.limit_ms = left_us.unwrap_or(0).div_ceil(1000).min(u64::from(u32::MAX)) as u32;
        }
        Some(frame)
    }

    /// Removes the waiter for a response, and returns it with the request's send time.
    pub(super) fn take_pending(
        &mut self,
        id: u64,
    ) -> Option<(oneshot::Sender<LinkResponse>, Option<MonotonicUs>)> {
        self.pending.remove(&id).map(|request| (request.response, request.sent))
    }

    /// Registers the waker to call when there is something to send.
    pub(super) fn register_waker(&mut self, waker: &Waker) {
        match &mut self.waker {
            Some(old) => old.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
    }

    /// Whether others are likely to join the next frame shortly: a notification that closely follows a batch, or a
    /// message about an object of another group. Those come one for each object, and share a register batch only if
    /// they arrive together. No other message is delayed.
    pub(super) fn should_coalesce(&self, now: MonotonicUs) -> bool {
        let Some(QueuedFrame { frame, .. }) = self.priority.front().or(self.bulk.front()) else {
            return false;
        };
        let is_notification = self.priority.is_empty() && frame.kind() == Kind::Notice;
        [Service::Home as u32, Service::Location as u32].contains(&frame.service)
            || is_notification && now.since(self.sent) < COALESCE_US
    }

    /// Takes the sender's waker, to send something that is not in the queue.
    pub(super) fn take_waker(&mut self) -> Option<Waker> {
        self.waker.take()
    }

    /// Closes the queue and fails all pending requests. The first reason wins.
    pub(super) fn close(&mut self, reason: &Arc<str>) -> Option<Waker> {
        if self.ended.is_none() {
            let waker = self.waker.take();
            *self = Self { ended: Some(Arc::clone(reason)), ..Self::default() };
            return waker;
        }
        None
    }

    pub(super) fn is_closed(&self) -> bool {
        self.ended.is_some()
    }

    /// Whether nothing is queued and no response is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.priority.is_empty() && self.bulk.is_empty()
    }

    pub(super) fn waiting(&self) -> usize {
        self.priority.len() + self.bulk.len()
    }

    pub(super) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn response_bytes(&self) -> usize {
        self.response_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> LinkOptions {
        LinkOptions {
            queue_messages_max: 4,
            outbound_requests_max: 3,
            ..LinkOptions::new("n", 1024)
        }
    }

    fn item(service: Service, kind: Kind, len: usize) -> QueuedFrame {
        let body = Bytes::from(vec![0; len]);
        let frame = Frame { kind: kind.into(), service: service as u32, body, ..Frame::default() };
        QueuedFrame { frame, deadline: None, permit: None }
    }

    fn notification(service: Service, len: usize) -> QueuedFrame {
        item(service, Kind::Notice, len)
    }

    const NOW: MonotonicUs = MonotonicUs(1_000_000);

    fn sizes(send_queue: &mut SendQueue, batch_bytes: usize) -> Vec<usize> {
        send_queue.batch(NOW, batch_bytes).frames.iter().map(|frame| frame.body.len()).collect()
    }

    #[test]
    fn priority_frames_overtake_without_starving_bulk() {
        let mut send_queue = SendQueue::default();
        let options = LinkOptions::new("n", 1024);
        let mut tell = |service, len| {
            send_queue.push_outbound(notification(service, len), &options).unwrap();
        };
        tell(Service::Replica, 2_000);
        tell(Service::Replica, 3_000);
        (0..40).for_each(|_| tell(Service::Log, 52));
        let small = |count| vec![52; count];
        // 1,000 bytes: ten small ones; the large one does not fit, and begins the next batch.
        assert_eq!(sizes(&mut send_queue, 1_000), small(5));
        assert_eq!(sizes(&mut send_queue, 1_000), [2_000]);
        assert_eq!(sizes(&mut send_queue, 1_000), small(5));
        assert_eq!(sizes(&mut send_queue, 1_000), [3_000]);
        assert_eq!(sizes(&mut send_queue, 100_000), small(30));
        assert!(send_queue.is_idle());
    }

    #[test]
    fn coalesces_notifications_sent_in_quick_succession() {
        let (mut send_queue, options) = (SendQueue::default(), options());
        let should_coalesce =
            |send_queue: &SendQueue, us| send_queue.should_coalesce(NOW.plus_us(us));
        send_queue.push_outbound(notification(Service::Replica, 1), &options).unwrap();
        assert!(!should_coalesce(&send_queue, 0), "the first one goes at once");
        assert_eq!(sizes(&mut send_queue, 100), [1]);
        assert!(!should_coalesce(&send_queue, 1), "there is nothing to send");
        send_queue.push_outbound(notification(Service::Replica, 1), &options).unwrap();
        assert!(
            should_coalesce(&send_queue, COALESCE_US - 1)
                && !should_coalesce(&send_queue, COALESCE_US)
        );
        send_queue.push_outbound(notification(Service::Log, 1), &options).unwrap();
        assert!(!should_coalesce(&send_queue, 0), "the log does not wait");
    }

    #[test]
    fn coalesces_messages_between_groups_at_any_time() {
        for service in [Service::Home, Service::Location] {
            let mut send_queue = SendQueue::default();
            send_queue.push_outbound(notification(service, 1), &options()).unwrap();
            assert!(send_queue.should_coalesce(NOW.plus_us(100 * COALESCE_US)));
        }
    }

    #[test]
    fn full_queue_rejects_until_drained() {
        let (mut send_queue, options) = (SendQueue::default(), options());
        for _ in 0..4 {
            send_queue.push_outbound(notification(Service::Log, 10), &options).unwrap();
        }
        let refused = send_queue.push_outbound(notification(Service::Log, 10), &options);
        assert_eq!(refused.unwrap_err(), EnqueueError::Full(4));
        assert_eq!(send_queue.batch(NOW, 100_000).frames.len(), 4);
        let large = options.queue_bytes_max;
        send_queue.push_outbound(notification(Service::Replica, large), &options).unwrap();
        let refused = send_queue.push_outbound(notification(Service::Replica, 1), &options);
        assert_eq!(refused.unwrap_err(), EnqueueError::Full(1), "bytes count too");
    }

    #[test]
    fn pending_requests_are_bounded_until_completed() {
        let (mut send_queue, options) = (SendQueue::default(), options());
        let ask = |send_queue: &mut SendQueue| {
            let (sender, receiver) = oneshot::channel();
            let item = item(Service::Log, Kind::Request, 1);
            send_queue.push_request(item, sender, &options).map(|(id, _)| (id, receiver))
        };
        let (first, _one) = ask(&mut send_queue).unwrap();
        let (second, mut two) = ask(&mut send_queue).unwrap();
        let (_, _three) = ask(&mut send_queue).unwrap();
        assert_eq!(ask(&mut send_queue).unwrap_err(), EnqueueError::Full(3));
        send_queue.take_pending(first).unwrap();
        assert_eq!(send_queue.batch(NOW, 100_000).frames.len(), 2, "the first was cancelled");
        send_queue.take_pending(second).unwrap().0.send(Ok(Bytes::new())).unwrap();
        two.try_recv().unwrap().unwrap();
        assert!(send_queue.take_pending(second).is_none(), "a response is delivered once");
    }

    #[test]
    fn close_fails_pending_and_rejects_new_frames() {
        let (mut send_queue, options) = (SendQueue::default(), options());
        let (sender, mut receiver) = oneshot::channel();
        send_queue.push_request(item(Service::Log, Kind::Request, 1), sender, &options).unwrap();
        send_queue.close(&"cut".into());
        assert!(receiver.try_recv().is_err());
        let refused = send_queue.push_outbound(notification(Service::Log, 1), &options);
        assert_eq!(refused.unwrap_err(), EnqueueError::Ended);
        assert!(send_queue.batch(NOW, 100).frames.is_empty() && send_queue.is_closed());
    }

    #[test]
    fn expired_request_is_not_sent() {
        let (mut send_queue, options) = (SendQueue::default(), options());
        let (sender, _receiver) = oneshot::channel();
        let late = QueuedFrame { deadline: Some(NOW), ..item(Service::Log, Kind::Request, 1) };
        send_queue.push_request(late, sender, &options).unwrap();
        let (sender, _receiver) = oneshot::channel();
        let due = Some(NOW.plus_us(1_500));
        let in_time = QueuedFrame { deadline: due, ..item(Service::Log, Kind::Request, 1) };
        send_queue.push_request(in_time, sender, &options).unwrap();
        let batch = send_queue.batch(NOW, 100_000);
        assert_eq!(batch.frames.iter().map(|frame| frame.limit_ms).collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn refusal_backlog_over_limit_is_reported() {
        let mut send_queue = SendQueue::default();
        let refusals = |count| (0..count).map(|_| item(Service::Log, Kind::Busy, 1));
        assert!(send_queue.push_responses(refusals(REFUSALS_MAX)).is_some());
        assert!(send_queue.push_responses(refusals(1)).is_none());
    }
}
