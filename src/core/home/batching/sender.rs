//! Queues the requests for a group while an earlier one is in flight, and sends them as one batch.

use std::{collections::BTreeMap, mem};

use postcard::{ser_flavors::Size, serialize_with_flavor};

use super::{
    BATCH_BYTES_MAX, BatchKind, REQUEST_BYTES_MAX, REQUESTS_MAX, RequestBatch, ResponseBatch,
    decode, encode,
};
use crate::{
    home::{
        GroupName,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse},
    },
    model::time::MonotonicUs,
    state_machine::Ticket,
};

/// For how long a message in flight holds back the next one.
pub(super) const HOLD_US: u64 = 10_000;
/// A response that takes this long suspends the batches of its destination for the second time. Some of the requests
/// may be waiting for a quorum, and would delay the others.
pub(super) const SLOW_US: u64 = 1_000_000;
pub(super) const SUSPENSION_US: u64 = 10_000_000;

/// The fields of a [`HomeEffect::AskGroup`].
#[derive(Debug)]
pub struct QueuedRequest {
    pub ticket: Ticket,
    pub group: GroupName,
    pub request: Box<GroupRequest>,
    pub deadline: MonotonicUs,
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
    /// The tickets of its requests.
    requests: Vec<Ticket>,
}

#[derive(Debug, Default)]
pub struct BatchSender {
    /// Invariant: no queue is empty, or exceeds a batch.
    queues: BTreeMap<Destination, Queue>,
    in_flight: BTreeMap<Ticket, Message>,
    /// The last message to each destination, while it is in flight.
    last: BTreeMap<Destination, Ticket>,
    suspended_until: BTreeMap<Destination, MonotonicUs>,
}

impl QueuedRequest {
    pub fn into_effect(self) -> HomeEffect {
        let Self { ticket, group, request, deadline } = self;
        HomeEffect::AskGroup { ticket, group, request, deadline }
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
        let bytes = serialize_with_flavor(&*queued.request, Size::default()).unwrap_or(usize::MAX);
        let is_suspended = self.suspended_until.get(&to).is_some_and(|until| now < *until);
        if bytes > REQUEST_BYTES_MAX || is_suspended {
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

    /// Sends a queue that nothing holds back.
    pub fn take_due(&mut self, now: MonotonicUs, tickets: &mut Ticket) -> Option<HomeEffect> {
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
    ) -> Vec<Completion> {
        let Some(Message { to, sent_at, requests }) = self.in_flight.remove(&ticket) else {
            return vec![Completion { ticket, response }];
        };
        if self.last.get(&to) == Some(&ticket) {
            self.last.remove(&to);
        }
        if now.since(sent_at) >= SLOW_US {
            self.suspended_until.retain(|_, until| now < *until);
            self.suspended_until.insert(to, now.plus_us(SUSPENSION_US));
        }
        let response_to = |index: usize| match &response {
            Ok(GroupResponse::Batch(ResponseBatch(responses))) => {
                let bytes = responses.get(index).filter(|_| responses.len() == requests.len());
                bytes.and_then(|bytes| decode(bytes.as_ref()?)).ok_or(GroupRpcError::NoResponse)
            }
            // The response to a single request, or the failure of a whole batch.
            other => other.clone(),
        };
        let complete = |(index, ticket): (usize, &Ticket)| Completion {
            ticket: *ticket,
            response: response_to(index),
        };
        requests.iter().enumerate().map(complete).collect()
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
        let request_tickets = requests.iter().map(|queued| queued.ticket).collect();
        let message = match <[_; 1]>::try_from(requests) {
            Ok([single]) => single,
            Err(requests) => {
                // An operation with an earlier deadline has its own timer.
                let deadline = requests.iter().map(|queued| queued.deadline).max()?;
                let encoded = requests.iter().map(|it| encode(&it.request).unwrap_or_default());
                let batch = RequestBatch { kind: to.kind, requests: encoded.collect() };
                let request = Box::new(GroupRequest::Batch(batch));
                QueuedRequest {
                    ticket: tickets.issue(),
                    group: to.group.clone(),
                    request,
                    deadline,
                }
            }
        };
        self.last.insert(to.clone(), message.ticket);
        self.in_flight
            .insert(message.ticket, Message { to, sent_at: now, requests: request_tickets });
        Some(message.into_effect())
    }
}
