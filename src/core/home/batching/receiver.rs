//! Collects the responses to the batches that other groups have sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::{BatchKind, BatchToken, Encoded, ResponseBatch, encode};
use crate::{
    home::{
        GroupName,
        event::HomeEffect,
        group_message::{GroupResponse, HomeError},
    },
    model::time::MonotonicUs,
    register::OpId,
};

/// Maximum number of requests in the running batches.
pub(super) const RUNNING_MAX: usize = 16_384;
/// For how long the response to a report waits for the others of its batch.
pub(super) const PART_INTERVAL_US: u64 = 100_000;

/// One request of a running batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchPart {
    batch: u64,
    index: usize,
}

#[derive(Debug)]
pub struct ReceivedBatch {
    pub op: OpId,
    pub from: GroupName,
    pub kind: BatchKind,
    /// The number of its requests.
    pub count: usize,
    /// The time at which the responses so far are sent, and the batch ends.
    pub deadline: MonotonicUs,
}

#[derive(Debug)]
pub struct BatchReceiver {
    /// The coordinator's tag.
    tag: u64,
    last_number: u64,
    batches: BTreeMap<u64, RunningBatch>,
    /// One for each batch.
    timers: BTreeSet<(MonotonicUs, u64)>,
    /// The number of their requests.
    running: usize,
}

#[derive(Debug)]
struct RunningBatch {
    /// The request that waits for responses; `None` from a partial response until the request for the rest.
    op: Option<OpId>,
    from: GroupName,
    due: MonotonicUs,
    deadline: MonotonicUs,
    /// Those that are not sent yet.
    responses: Vec<Option<Encoded>>,
    missing: usize,
}

impl BatchReceiver {
    pub fn new(tag: u64) -> Self {
        Self { tag, last_number: 0, batches: BTreeMap::new(), timers: BTreeSet::new(), running: 0 }
    }

    /// Begins a batch, and returns its parts; `None` if too many requests are running.
    pub fn begin(
        &mut self,
        now: MonotonicUs,
        ReceivedBatch { op, from, kind, count, deadline }: ReceivedBatch,
    ) -> Option<impl Iterator<Item = BatchPart> + use<>> {
        self.running = Some(self.running + count).filter(|it| *it <= RUNNING_MAX)?;
        self.last_number += 1;
        let batch = self.last_number;
        let due = match kind {
            BatchKind::Reports => deadline.min(now.plus_us(PART_INTERVAL_US)),
            _ => deadline,
        };
        let responses = vec![None; count];
        let running = RunningBatch { op: Some(op), from, due, deadline, responses, missing: count };
        self.batches.insert(batch, running);
        self.timers.insert((due, batch));
        Some((0..count).map(move |index| BatchPart { batch, index }))
    }

    /// Records a response. Returns that of the batch if it was the last one.
    pub fn respond(&mut self, part: BatchPart, response: &GroupResponse) -> Option<HomeEffect> {
        let batch = self.batches.get_mut(&part.batch)?;
        *batch.responses.get_mut(part.index)? = encode(response);
        batch.missing -= 1;
        if batch.missing > 0 || batch.op.is_none() { None } else { self.finish(part.batch) }
    }

    /// Begins a request for the rest of a batch. Returns its response if there is nothing to wait for.
    pub fn resume(&mut self, op: OpId, from: &GroupName, token: BatchToken) -> Option<HomeEffect> {
        let batch = self.batches.get_mut(&token.number).filter(|batch| {
            token.coordinator == self.tag && batch.from == *from && batch.op.is_none()
        });
        let Some(batch) = batch else {
            let response = GroupResponse::Failed(HomeError::TimedOut);
            return Some(HomeEffect::Respond { op, response });
        };
        batch.op = Some(op);
        if batch.missing > 0 { None } else { self.finish(token.number) }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.timers.first().map(|(due, _)| *due)
    }

    /// Returns the responses so far of a batch that has waited long enough for the others.
    pub fn take_due(&mut self, now: MonotonicUs) -> Option<HomeEffect> {
        while self.next_due()? <= now {
            let (_, number) = self.timers.pop_first()?;
            let effect = match self.batches.get(&number)?.deadline <= now {
                true => self.finish(number),
                false => self.respond_in_part(now, number),
            };
            if effect.is_some() {
                return effect;
            }
        }
        None
    }

    fn respond_in_part(&mut self, now: MonotonicUs, number: u64) -> Option<HomeEffect> {
        let batch = self.batches.get_mut(&number)?;
        batch.due = batch.deadline.min(now.plus_us(PART_INTERVAL_US));
        self.timers.insert((batch.due, number));
        let op = batch.op.take_if(|_| batch.responses.iter().any(Option::is_some))?;
        let responses = ResponseBatch(batch.responses.iter_mut().map(mem::take).collect());
        let token = BatchToken { coordinator: self.tag, number };
        Some(HomeEffect::Respond { op, response: GroupResponse::PartialBatch(responses, token) })
    }

    fn finish(&mut self, number: u64) -> Option<HomeEffect> {
        let RunningBatch { op, due, responses, .. } = self.batches.remove(&number)?;
        self.timers.remove(&(due, number));
        self.running -= responses.len();
        let response = GroupResponse::Batch(ResponseBatch(responses));
        Some(HomeEffect::Respond { op: op?, response })
    }
}
