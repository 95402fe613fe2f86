use std::iter;

use super::{
    receiver::RUNNING_MAX,
    sender::{HOLD_US, SLOW_US, SUSPENSION_US},
    *,
};
use crate::{
    home::{
        TransferReceipt,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupResponse, HomeError},
    },
    model::time::MonotonicUs,
    state_machine::Ticket,
};

#[derive(Default)]
struct Sender {
    batches: BatchSender,
    tickets: Ticket,
    now: MonotonicUs,
}

impl Sender {
    /// Queues requests in one step, and returns the messages that it sends.
    fn ask(&mut self, group: &str, requests: &[GroupRequest]) -> Vec<QueuedRequest> {
        let mut effects = Vec::new();
        for request in requests {
            let queued = QueuedRequest {
                ticket: self.tickets.issue(),
                group: group.into(),
                request: Box::new(request.clone()),
                deadline: self.now,
            };
            effects.extend(self.batches.push(self.now, &mut self.tickets, queued));
        }
        effects.extend(iter::from_fn(|| self.batches.take_due(self.now, &mut self.tickets)));
        let message = |effect| match effect {
            HomeEffect::AskGroup { ticket, group, request, deadline } => {
                QueuedRequest { ticket, group, request, deadline }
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
        let completions = self.batches.complete(self.now, message.ticket, Ok(response));
        assert!(completions.is_sorted_by_key(|completion| completion.ticket));
        completions.into_iter().map(|completion| completion.response).collect()
    }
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
    let (mut sender, mut receiver) = (Sender::default(), BatchReceiver::default());
    let batch = sender.ask("a", &probes(3));
    let parts = Vec::from_iter(receiver.begin(7, 3, MonotonicUs(5)).unwrap());
    assert_eq!(receiver.respond(parts[2], &GroupResponse::Refused), None);
    assert_eq!(receiver.respond(parts[0], &GroupResponse::Installed), None);
    assert_eq!(receiver.take_overdue(MonotonicUs(4)), None);
    let Some(HomeEffect::Respond { op: 7, response }) = receiver.take_overdue(MonotonicUs(5))
    else {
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
    let mut receiver = BatchReceiver::default();
    assert!(receiver.begin(1, RUNNING_MAX, MonotonicUs(0)).is_some());
    assert!(receiver.begin(2, 1, MonotonicUs(0)).is_none());
    assert!(receiver.take_overdue(MonotonicUs(0)).is_some());
    assert!(receiver.begin(3, 1, MonotonicUs(0)).is_some());
}

#[test]
fn batch_that_is_empty_too_long_mixed_or_nested_is_malformed() {
    let batch = |requests: &[GroupRequest]| RequestBatch {
        kind: BatchKind::Probes,
        requests: requests.iter().filter_map(encode).collect(),
    };
    assert_eq!(batch(&probes(2)).decode(), Some(probes(2)));
    let nested = vec![GroupRequest::Batch(batch(&probes(1)))];
    for requests in [probes(0), probes(REQUESTS_MAX + 1), releases(1, 1), nested] {
        assert_eq!(batch(&requests).decode(), None);
    }
}
