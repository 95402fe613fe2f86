//! The fast-write watermark (rule 12): this node never again submits a version at or below it.

use super::{Outbox, OutboxEffect, OutboxTask};
use crate::{
    model::object::{ObjectId, Version},
    register::OpId,
    state_machine::Now,
};

impl Outbox {
    /// Computes the watermark and reports it once it is durable.
    pub(super) fn raise_watermark(&mut self, now: Now, op: OpId) {
        self.correct_clock(now);
        let clock = Version { time: self.clock.tick(now.wall).time, node: u64::MAX };
        // Cap at the clock: an entry with a future version may later get a lower one (rule 23).
        let watermark = self.oldest.first().map_or(clock, |(oldest, _)| clock.min(below(*oldest)));
        if watermark <= self.watermark {
            self.out.push(OutboxEffect::Promised { op, watermark });
        } else {
            let ticket = self.ticket(OutboxTask::Watermark(op, watermark));
            self.out.push(OutboxEffect::RaiseWatermark { ticket, watermark });
        }
    }

    /// Drops the entries up to the discard version, except those with a merge or removal in flight.
    pub(super) fn discard(&mut self) {
        let Some((upto, _)) = &self.discarding else { return };
        let oldest = self.oldest.iter().take_while(|(version, _)| version <= upto);
        let dropped: Vec<_> = oldest.map(|(_, id)| id.clone()).collect();
        for id in dropped {
            self.discard_one(&id);
        }
    }

    fn discard_one(&mut self, id: &ObjectId) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let (Some(version), false) = (entry.persisted, entry.is_busy()) else { return };
        entry.is_removing = true;
        if let Some(at) = entry.due.take() {
            self.due.remove(&(at, id.clone()));
        }
        self.done.push((id.clone(), version));
        self.discarded += 1;
    }

    pub(super) fn end_discard(&mut self) {
        let Some((upto, _)) = &self.discarding else { return };
        if self.oldest.first().is_some_and(|(version, _)| version <= upto) {
            return;
        }
        let ops = self.discarding.take().map(|(_, ops)| ops).unwrap_or_default();
        self.out.extend(ops.into_iter().map(|op| OutboxEffect::Discarded { op }));
    }
}

/// Returns a version that is below `version` and above all versions with an earlier time.
fn below(version: Version) -> Version {
    Version { time: version.time.saturating_sub(1), node: u64::MAX }
}
