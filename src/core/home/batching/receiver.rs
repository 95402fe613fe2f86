//! Collects the responses to the batches that other groups have sent.

use std::collections::BTreeMap;

use super::{Encoded, ResponseBatch, encode};
use crate::{
    home::{event::HomeEffect, group_message::GroupResponse},
    model::time::MonotonicUs,
    register::OpId,
    state_machine::Ticket,
};

/// Maximum number of requests in the running batches.
pub(super) const RUNNING_MAX: usize = 16_384;

/// One request of a running batch.
#[derive(Debug, Clone, Copy)]
pub struct BatchPart {
    batch: Ticket,
    index: usize,
}

#[derive(Debug, Default)]
pub struct BatchReceiver {
    last: Ticket,
    /// In the order of their deadlines.
    batches: BTreeMap<Ticket, RunningBatch>,
    /// The number of their requests.
    running: usize,
}

#[derive(Debug)]
struct RunningBatch {
    op: OpId,
    /// The time at which the responses so far are sent.
    deadline: MonotonicUs,
    responses: Vec<Option<Encoded>>,
    missing: usize,
}

impl BatchReceiver {
    /// Begins a batch of `count` requests, and returns its parts; `None` if too many requests are running.
    pub fn begin(
        &mut self,
        op: OpId,
        count: usize,
        deadline: MonotonicUs,
    ) -> Option<impl Iterator<Item = BatchPart> + use<>> {
        self.running = Some(self.running + count).filter(|it| *it <= RUNNING_MAX)?;
        let batch = self.last.issue();
        let responses = vec![None; count];
        self.batches.insert(batch, RunningBatch { op, deadline, responses, missing: count });
        Some((0..count).map(move |index| BatchPart { batch, index }))
    }

    /// Records a response. Returns that of the batch if it was the last one.
    pub fn respond(&mut self, part: BatchPart, response: &GroupResponse) -> Option<HomeEffect> {
        let batch = self.batches.get_mut(&part.batch)?;
        *batch.responses.get_mut(part.index)? = encode(response);
        batch.missing -= 1;
        if batch.missing > 0 { None } else { self.finish(part.batch) }
    }

    pub fn next_due(&self) -> Option<MonotonicUs> {
        self.batches.first_key_value().map(|(_, batch)| batch.deadline)
    }

    /// Returns the incomplete response of a batch whose deadline has passed.
    pub fn take_overdue(&mut self, now: MonotonicUs) -> Option<HomeEffect> {
        let (ticket, _) = self.batches.first_key_value().filter(|(_, it)| it.deadline <= now)?;
        self.finish(*ticket)
    }

    fn finish(&mut self, batch: Ticket) -> Option<HomeEffect> {
        let RunningBatch { op, responses, .. } = self.batches.remove(&batch)?;
        self.running -= responses.len();
        Some(HomeEffect::Respond { op, response: GroupResponse::Batch(ResponseBatch(responses)) })
    }
}
