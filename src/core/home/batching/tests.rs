use std::iter;

use super::{
    receiver::{PART_INTERVAL_US, RUNNING_MAX},
    sender::{HOLD_US, SLOW_US, SUSPENSION_US},
    *,
};
use crate::{
    home::{
        HomeFaults, TransferReceipt,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupResponse, HomeError},
    },
    model::{moves::Move, time::MonotonicUs},
    state_machine::Ticket,
};

#[derive(Default)]
struct Sender {
    batches: BatchSender,
    tickets: Ticket,
    now: MonotonicUs,
    timeout_us: u64,
}

impl Sender {
    /// Queues requests in one step, and returns the messages that it sends.
    fn ask(&mut self, group: &str, requests: &[GroupRequest]) -> Vec<QueuedRequest> {
        let mut effects = Vec::new();
        for (index, request) in requests.iter().enumerate() {
            let queued = QueuedRequest {
                ticket: self.tickets.issue(),
                group: group.into(),
                request: Box::new(request.clone()),
                deadline: self.now.plus_us(self.timeout_us),
                trace: Some(trace(index)),
            };
            effects.extend(self.batches.push(self.now, &mut self.tickets, queued));
        }
        effects.extend(iter::from_fn(|| self.batches.take_due(self.now, &mut self.tickets)));
        let message = |effect| match effect {
            HomeEffect::AskGroup { ticket, group, request, deadline, trace } => {
                QueuedRequest { ticket, group, request, deadline, trace }
            }
            other => panic!("{other:?}"),
        };
        effects.into_iter().map(message).collect()
    }

    /// Returns the number of requests in each of those messages.
    fn sizes(&mut self, group: &str, requests: &[GroupRequest]) -> Vec<usize> {
        let size = |message: QueuedRequest| match *message.request {
            GroupRequest::Batch(batch) => batch.decode().unwrap().len(),
            _ => 1,
        };
        self.ask(group, requests).into_iter().map(size).collect()
    }

    fn complete(
        &mut self,
        message: &QueuedRequest,
        response: GroupResponse,
    ) -> Vec<Result<GroupResponse, GroupRpcError>> {
        let completions =
            self.batches.complete(self.now, message.ticket, Ok(response), HomeFaults::default());
        assert!(completions.is_sorted_by_key(|completion| completion.ticket));
        completions.into_iter().map(|completion| completion.response).collect()
    }
}

fn trace(index: usize) -> TraceContext {
    let (trace, span) = (TraceId(index as u128 + 1), SpanId(9));
    TraceContext { trace, span, sampled: true, idempotency_key: None, is_client_request: true }
}

fn received(op: u64, kind: BatchKind, count: usize, deadline_us: u64) -> ReceivedBatch {
    ReceivedBatch { op, from: "b".into(), kind, count, deadline: MonotonicUs(deadline_us) }
}

fn response(effect: Option<HomeEffect>) -> GroupResponse {
    let Some(HomeEffect::Respond { response, .. }) = effect else { panic!("{effect:?}") };
    response
}

fn reports(count: usize) -> Vec<GroupRequest> {
    let (id, operation) = ("van".parse().unwrap(), ObjectOp::Change(Move::default().into()));
    vec![GroupRequest::Execute { id, operation, idempotency_key: None }; count]
}

fn probes(count: usize) -> Vec<GroupRequest> {
    vec![GroupRequest::probe(); count]
}

fn releases(count: usize, name_bytes: usize) -> Vec<GroupRequest> {
    let receipt = TransferReceipt { from: "g".repeat(name_bytes).into(), epoch: HomeEpoch::FIRST };
    vec![GroupRequest::Release { id: "van".parse().unwrap(), receipt }; count]
}

#[test]
fn requests_wait_for_the_last_of_their_kind_to_their_group_or_ten_milliseconds() {
    let mut sender = Sender::default();
    let first = sender.ask("a", &probes(1));
    assert_eq!(*first[0].request, GroupRequest::probe());
    assert!(sender.ask("a", &probes(2)).is_empty());
    assert_eq!(sender.sizes("b", &probes(1)), [1]);
    assert_eq!(sender.sizes("a", &releases(2, 1)), [2]);
    assert_eq!(sender.complete(&first[0], GroupResponse::Refused), [Ok(GroupResponse::Refused)]);
    assert_eq!(sender.sizes("a", &probes(1)), [3]);

    assert!(sender.ask("a", &probes(2)).is_empty());
    sender.now = sender.batches.next_due().unwrap();
    assert_eq!(sender.now, MonotonicUs(HOLD_US));
    assert_eq!(sender.sizes("a", &[]), [2]);
    assert_eq!(sender.batches.next_due(), None);
}

#[test]
fn batch_is_limited_in_requests_and_bytes() {
    assert_eq!(Sender::default().sizes("a", &probes(REQUESTS_MAX)), [REQUESTS_MAX]);
    assert_eq!(Sender::default().sizes("a", &probes(2 * REQUESTS_MAX + 1)), [REQUESTS_MAX; 2]);
    assert_eq!(Sender::default().sizes("a", &releases(17, REQUEST_BYTES_MAX - 100)), [16]);
    assert_eq!(Sender::default().sizes("a", &releases(2, REQUEST_BYTES_MAX)), [1, 1]);
}

#[test]
fn slow_response_suspends_batches() {
    let mut sender = Sender::default();
    let batch = sender.ask("a", &probes(2));
    sender.now = MonotonicUs(SLOW_US);
    let busy = GroupResponse::Failed(HomeError::Busy);
    assert_eq!(sender.complete(&batch[0], busy.clone()), [Ok(busy.clone()), Ok(busy)]);
    assert_eq!(sender.sizes("a", &probes(2)), [1, 1]);
    sender.now = sender.now.plus_us(SUSPENSION_US);
    assert_eq!(sender.sizes("a", &probes(2)), [2]);
}

#[test]
fn overdue_batch_has_the_responses_so_far_in_their_places() {
    let (mut sender, mut receiver) = (Sender::default(), BatchReceiver::new(1));
    let batch = sender.ask("a", &probes(3));
    let parts = Vec::from_iter(
        receiver.begin(MonotonicUs(0), received(7, BatchKind::Probes, 3, 5)).unwrap(),
    );
    assert_eq!(receiver.respond(parts[2], &GroupResponse::Refused), None);
    assert_eq!(receiver.respond(parts[0], &GroupResponse::Installed), None);
    assert_eq!(receiver.take_due(MonotonicUs(4)), None);
    let Some(HomeEffect::Respond { op: 7, response }) = receiver.take_due(MonotonicUs(5)) else {
        panic!("the batch has no response");
    };
    assert_eq!(receiver.respond(parts[1], &GroupResponse::Installed), None);
    assert_eq!(
        sender.complete(&batch[0], response),
        [Ok(GroupResponse::Installed), Err(GroupRpcError::NoResponse), Ok(GroupResponse::Refused)]
    );
}

#[test]
fn response_with_another_number_of_parts_counts_as_none() {
    let mut sender = Sender::default();
    let batch = sender.ask("a", &probes(2));
    let response = GroupResponse::Batch(ResponseBatch(vec![encode(&GroupResponse::Installed)]));
    assert_eq!(sender.complete(&batch[0], response), vec![Err(GroupRpcError::NoResponse); 2]);
}

#[test]
fn receiver_limits_the_running_requests() {
    let mut receiver = BatchReceiver::new(1);
    assert!(
        receiver.begin(MonotonicUs(0), received(1, BatchKind::Probes, RUNNING_MAX, 0)).is_some()
    );
    assert!(receiver.begin(MonotonicUs(0), received(2, BatchKind::Probes, 1, 0)).is_none());
    assert!(receiver.take_due(MonotonicUs(0)).is_some());
    assert!(receiver.begin(MonotonicUs(0), received(3, BatchKind::Probes, 1, 0)).is_some());
}

#[test]
fn batch_that_is_empty_too_long_mixed_or_nested_is_malformed() {
    let batch = |requests: &[GroupRequest]| RequestBatch {
        kind: BatchKind::Probes,
        requests: requests.iter().filter_map(encode).collect(),
    };
    let decoded = batch(&probes(2)).decode().unwrap();
    assert_eq!(Vec::from_iter(decoded.into_iter().map(|it| it.request)), probes(2));
    let nested = vec![GroupRequest::Batch(batch(&probes(1)))];
    for requests in [probes(0), probes(REQUESTS_MAX + 1), releases(1, 1), nested] {
        assert_eq!(batch(&requests).decode(), None);
    }
}

#[test]
fn only_requests_of_clients_have_a_trace_and_the_previous_release_ignores_it() {
    let request = probes(1).remove(0);
    for (sent, received) in [(trace(0), Some(trace(0))), (TraceContext::default(), None)] {
        let bytes = BatchKind::Probes.encode(&request, sent).unwrap();
        assert_eq!(BatchedRequest::decode(&bytes).unwrap().trace, received);
        assert_eq!(decode(&bytes).as_ref(), Some(&request));
    }
}

#[test]
fn reports_retain_their_traces_and_deadlines_and_are_never_repeated() {
    let mut sender = Sender { timeout_us: SLOW_US, ..Sender::default() };
    let message = sender.ask("a", &reports(2)).remove(0);
    assert!(!message.request.is_repeatable());
    let GroupRequest::Batch(batch) = *message.request else { panic!("{message:?}") };
    let traces = Vec::from_iter(batch.decode().unwrap().into_iter().map(|it| it.trace));
    assert_eq!(traces, [Some(trace(0)), Some(trace(1))]);

    assert!(sender.ask("a", &reports(1)).is_empty());
    sender.timeout_us = HOLD_US;
    assert_eq!(sender.sizes("a", &reports(2)), [1, 1], "their time would end in the queue");
    sender.now = MonotonicUs(HOLD_US);
    assert_eq!(sender.ask("a", &[])[0].trace, Some(trace(0)));
}

/// Three reports, of which the second is still running after a partial response.
struct SlowReport {
    sender: Sender,
    receiver: BatchReceiver,
    slow: BatchPart,
    /// The request for the rest.
    rest: QueuedRequest,
    token: BatchToken,
}

fn slow_report() -> SlowReport {
    let mut sender = Sender { timeout_us: 3 * SLOW_US, ..Sender::default() };
    let mut receiver = BatchReceiver::new(1);
    let batch = sender.ask("a", &reports(3));
    let received = received(7, BatchKind::Reports, 3, 2 * SLOW_US);
    let parts = Vec::from_iter(receiver.begin(MonotonicUs(0), received).unwrap());
    assert_eq!(receiver.respond(parts[0], &GroupResponse::Installed), None);
    assert_eq!(receiver.respond(parts[2], &GroupResponse::Refused), None);
    assert_eq!(receiver.next_due(), Some(MonotonicUs(PART_INTERVAL_US)));
    let partial = response(receiver.take_due(MonotonicUs(PART_INTERVAL_US)));
    assert_eq!(
        sender.complete(&batch[0], partial),
        [Ok(GroupResponse::Installed), Ok(GroupResponse::Refused)]
    );
    let rest = sender.ask("a", &[]).remove(0);
    let GroupRequest::RestOfBatch(token) = *rest.request else { panic!("{rest:?}") };
    SlowReport { sender, receiver, slow: parts[1], rest, token }
}

#[test]
fn slow_report_delays_the_others_by_a_tenth_of_a_second_and_gets_its_own_response() {
    for ends_before_the_request in [true, false] {
        let SlowReport { mut sender, mut receiver, slow, rest, token } = slow_report();
        let effect = if ends_before_the_request {
            assert_eq!(receiver.respond(slow, &GroupResponse::Installed), None);
            receiver.resume(8, &"b".into(), token)
        } else {
            assert_eq!(receiver.resume(8, &"b".into(), token), None);
            assert_eq!(receiver.take_due(MonotonicUs(SLOW_US)), None);
            receiver.respond(slow, &GroupResponse::Installed)
        };
        sender.now = MonotonicUs(SLOW_US);
        assert_eq!(sender.complete(&rest, response(effect)), [Ok(GroupResponse::Installed)]);
        assert_eq!(receiver.next_due(), None);
        assert_eq!(sender.sizes("a", &reports(2)), [2], "reports are not suspended");
    }
}

#[test]
fn rest_of_a_batch_is_unknown_to_other_members_and_groups_and_after_its_deadline() {
    let SlowReport { mut sender, mut receiver, rest, token, .. } = slow_report();
    let failure = response(receiver.resume(8, &"c".into(), token));
    assert!(matches!(failure, GroupResponse::Failed(_)));
    let of_another_member = BatchToken { coordinator: 2, ..token };
    assert_eq!(response(receiver.resume(8, &"b".into(), of_another_member)), failure);
    assert_eq!(receiver.take_due(MonotonicUs(2 * SLOW_US)), None);
    assert_eq!(response(receiver.resume(8, &"b".into(), token)), failure);
    assert_eq!(sender.complete(&rest, failure), [Err(GroupRpcError::NoResponse)]);
}
