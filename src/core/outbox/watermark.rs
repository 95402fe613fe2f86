//! The fast-write watermark (rule 12): this node never again submits a version at or below it.

use super::{Outbox, OutboxEffect, OutboxEnv, OutboxTask};
use crate::{model::object::Version, register::OpId, state_machine::Now};

impl Outbox {
    /// Computes the watermark and reports it once it is durable.
    pub(super) fn raise_watermark(&mut self, now: Now, op: OpId, env: &dyn OutboxEnv) {
        self.correct_clock(now);
        let clock = Version { time: self.clock.tick(now.wall).time, node: u64::MAX };
        // Cap at the clock: an entry with a future version may later get a lower one (rule 23).
        let watermark = self.oldest_version().map_or(clock, |oldest| clock.min(below(oldest)));
        // The other members of the dissolved group merge their copies without asking for deletes (rule 28).
        if env.is_merging(now.wall) {
            self.out.push(OutboxEffect::Promised { op, watermark: self.watermark });
        } else if watermark <= self.watermark {
            self.out.push(OutboxEffect::Promised { op, watermark });
        } else {
            let ticket = self.ticket(OutboxTask::Watermark(op, watermark));
            self.out.push(OutboxEffect::RaiseWatermark { ticket, watermark });
        }
    }
}

/// Returns a version that is below `version` and above all versions with an earlier time.
fn below(version: Version) -> Version {
    Version { time: version.time.saturating_sub(1), node: u64::MAX }
}
