//! Queues the requests for a group while an earlier one is in flight, and sends them as one batch.

use std::{collections::BTreeMap, mem};

use super::{
    BATCH_BYTES_MAX, BatchKind, BatchToken, REQUEST_BYTES_MAX, REQUESTS_MAX, RequestBatch,
    ResponseBatch, decode,
};
use crate::{
    home::{
        GroupName, HomeFaults,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse},
    },
    model::{time::MonotonicUs, trace::TraceContext},
    state_machine::Ticket,
};

/// For how long a message in flight holds back the next one.
pub(super) const HOLD_US: u64 = 10_000;
/// A response that takes this long suspends the batches of its destination for the second time. Some of the requests
/// may be waiting for a quorum, and would delay the others. Reports need no suspension, since their responses return
/// in parts.
pub(super) const SLOW_US: u64 = 1_000_000;
pub(super) const SUSPENSION_US: u64 = 10_000_000;

/// The fields of a [`HomeEffect::AskGroup`].
#[derive(Debug)]
pub struct QueuedRequest {
    pub ticket: Ticket,
    pub group: GroupName,
    pub request: Box<GroupRequest>,
    pub deadline: MonotonicUs,
    pub trace: Option<TraceContext>,
}

/// The completion of one request.
#[derive(Debug, PartialEq)]
pub struct Completion {
    pub ticket: Ticket,
    pub response: Result<GroupResponse, GroupRpcError>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    group: GroupName,
    kind: BatchKind,
}

#[derive(Debug, Default)]
struct Queue {
    requests: Vec<QueuedRequest>,
    bytes: usize,
}

/// A batch in flight, or a single request.
#[derive(Debug)]
struct Message {
    to: Destination,
    sent_at: MonotonicUs,
    deadline: MonotonicUs,
    /// The tickets of its requests; `None` for those that are completed.
    requests: Vec<Option<Ticket>>,
    /// Whether a partial response has shown that the receiver runs the requests.
    is_delivered: bool,
}

#[derive(Debug, Default)]
pub struct BatchSender {
    /// Invariant: no queue is empty, or exceeds a batch.
    queues: BTreeMap<Destination, Queue>,
    in_flight: BTreeMap<Ticket, Message>,
    /// The last message to each destination, while it is in flight.
    last: BTreeMap<Destination, Ticket>,
    suspended_until: BTreeMap<Destination, MonotonicUs>,
    /// The batches whose further responses are to be requested. Empty between the coordinator's steps.
    unfinished: Vec<(BatchToken, Message)>,
}

impl QueuedRequest {
    pub fn into_effect(self) -> HomeEffect {
        let Self { ticket, group, request, deadline, trace } = self;
        HomeEffect::AskGroup { ticket, group, request, deadline, trace }
    }
}

impl Destination {
    /// Returns a message that belongs to the trace of no single request.
    fn request(
        &self,
        tickets: &mut Ticket,
        request: GroupRequest,
        deadline: MonotonicUs,
    ) -> QueuedRequest {
        QueuedRequest {
            ticket: tickets.issue(),
            group: self.group.clone(),
            request: Box::new(request),
            deadline,
            trace: Some(TraceContext::default()),
        }
    }
}

impl Message {
    /// Returns the outcome that the response to this message gives the request at `index`.
    fn response_to(
        &self,
        index: usize,
        response: &Result<GroupResponse, GroupRpcError>,
        faults: HomeFaults,
    ) -> Result<GroupResponse, GroupRpcError> {
        match response {
            Ok(
                GroupResponse::Batch(ResponseBatch(responses))
                | GroupResponse::PartialBatch(ResponseBatch(responses), _),
            ) => {
                let bytes = responses.get(index).filter(|_| responses.len() == self.requests.len());
                bytes.and_then(|bytes| decode(bytes.as_ref()?)).ok_or(GroupRpcError::NoResponse)
            }
            _ if self.is_delivered && faults.lost_rest_means_undelivered => {
                Err(GroupRpcError::NotDelivered)
            }
            _ if self.is_delivered => Err(GroupRpcError::NoResponse),
            // The response to a single request, or the failure of a whole batch.
            other => other.clone(),
        }
    }
}

impl BatchSender {
    /// Queues a request. Returns it if it cannot share a batch, or else a batch that is full.
    pub fn push(
        &mut self,
        now: MonotonicUs,
        tickets: &mut Ticket,
        queued: QueuedRequest,
    ) -> Option<HomeEffect> {
        let Some(kind) = BatchKind::of(&queued.request) else { return Some(queued.into_effect()) };
        let to = Destination { group: queued.group.clone(), kind };
        let bytes = postcard::serialized_size(&*queued.request).unwrap_or(usize::MAX);
        let is_suspended = self.suspended_until.get(&to).is_some_and(|until| now < *until);
        // A report must not leave after its client was told of a timeout.
        let is_urgent = kind == BatchKind::Reports && queued.deadline <= now.plus_us(HOLD_US);
        if bytes > REQUEST_BYTES_MAX || is_suspended || is_urgent {
            return Some(queued.into_effect());
        }
        let queue = self.queues.entry(to.clone()).or_default();
        let is_full = queue.requests.len() == REQUESTS_MAX || queue.bytes + bytes > BATCH_BYTES_MAX;
        let full = is_full.then(|| mem::take(queue));
        queue.requests.push(queued);
        queue.bytes += bytes;
        self.send(now, tickets, to, full?)
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.queues.keys().map(|to| self.held_until(to)).min()
    }

    /// Asks for the rest of a batch, or sends a queue that nothing holds back.
    pub fn take_due(&mut self, now: MonotonicUs, tickets: &mut Ticket) -> Option<HomeEffect> {
        if let Some((token, message)) = self.unfinished.pop() {
            let rest =
                message.to.request(tickets, GroupRequest::RestOfBatch(token), message.deadline);
            self.in_flight.insert(rest.ticket, message);
            return Some(rest.into_effect());
        }
        let to = self.queues.keys().find(|to| self.held_until(to) <= now)?.clone();
        let queue = self.queues.remove(&to)?;
        self.send(now, tickets, to, queue)
    }

    /// Returns the completions of the requests that were sent under a ticket.
    pub fn complete(
        &mut self,
        now: MonotonicUs,
        ticket: Ticket,
        response: Result<GroupResponse, GroupRpcError>,
        faults: HomeFaults,
    ) -> Vec<Completion> {
        let Some(mut message) = self.in_flight.remove(&ticket) else {
            return vec![Completion { ticket, response }];
        };
        if self.last.get(&message.to) == Some(&ticket) {
            self.last.remove(&message.to);
        }
        if now.since(message.sent_at) >= SLOW_US && message.to.kind != BatchKind::Reports {
            self.suspended_until.retain(|_, until| now < *until);
            self.suspended_until.insert(message.to.clone(), now.plus_us(SUSPENSION_US));
        }
        let rest = match response {
            Ok(GroupResponse::PartialBatch(_, token)) if now < message.deadline => Some(token),
            _ => None,
        };
        let mut completions = Vec::new();
        for index in 0..message.requests.len() {
            let response = message.response_to(index, &response, faults);
            let has_ended = response.is_ok() || rest.is_none();
            let ticket = message.requests.get_mut(index).and_then(|it| it.take_if(|_| has_ended));
            completions.extend(ticket.map(|ticket| Completion { ticket, response }));
        }
        self.unfinished
            .extend(rest.map(|token| (token, Message { is_delivered: true, ..message })));
        completions
    }

    fn held_until(&self, to: &Destination) -> MonotonicUs {
        let last = self.last.get(to).and_then(|ticket| self.in_flight.get(ticket));
        last.map_or(MonotonicUs(0), |message| message.sent_at.plus_us(HOLD_US))
    }

    fn send(
        &mut self,
        now: MonotonicUs,
        tickets: &mut Ticket,
        to: Destination,
        Queue { requests, .. }: Queue,
    ) -> Option<HomeEffect> {
        let request_tickets = requests.iter().map(|queued| Some(queued.ticket)).collect();
        let message = match <[_; 1]>::try_from(requests) {
            Ok([single]) => single,
            Err(requests) => {
                // An operation with an earlier deadline has its own timer.
                let deadline = requests.iter().map(|queued| queued.deadline).max()?;
                let encode = |it: &QueuedRequest| {
                    to.kind.encode(&it.request, it.trace.unwrap_or_default()).unwrap_or_default()
                };
                let batch =
                    RequestBatch { kind: to.kind, requests: requests.iter().map(encode).collect() };
                to.request(tickets, GroupRequest::Batch(batch), deadline)
            }
        };
        self.last.insert(to.clone(), message.ticket);
        let sent = Message {
            to,
            sent_at: now,
            deadline: message.deadline,
            requests: request_tickets,
            is_delivered: false,
        };
        self.in_flight.insert(message.ticket, sent);
        Some(message.into_effect())
    }
}
