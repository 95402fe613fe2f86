//! When a super-peer gossips its advert.

use super::{OverlayEffect, OverlayEnv, OverlayPolicy};
use crate::{group::announcement::REPEAT_INTERVAL_S, model::time::MonotonicUs, state_machine::Now};

/// Interval between checks whether this node's advert is to be repeated.
const CHECK_INTERVAL_US: u64 = REPEAT_INTERVAL_S as u64 * 1_000_000;
/// Minimum interval between announcements.
const GAP_US: u64 = 400_000;

pub(super) struct Announcing {
    announced_at: MonotonicUs,
    check_at: MonotonicUs,
    /// Whether the last announcement reached no node.
    pub is_undelivered: bool,
}

impl Announcing {
    pub fn new(now: MonotonicUs) -> Self {
        Self { announced_at: MonotonicUs(0), check_at: now, is_undelivered: false }
    }
}

impl OverlayPolicy {
    /// Gossips a pending announcement, and has a due one issued.
    pub(super) fn announce(&mut self, now: Now, env: &dyn OverlayEnv) {
        let (state, at) = (&mut self.announcing, now.monotonic);
        if at.since(state.announced_at) < GAP_US {
            return;
        }
        // The jitter spreads the announcements of different groups out.
        let next_check = at.plus_us(CHECK_INTERVAL_US - now.entropy % (CHECK_INTERVAL_US / 10));
        if env.has_announcement() {
            (state.announced_at, state.check_at) = (at, next_check);
            self.effects.push(OverlayEffect::Announce);
        } else if state.check_at <= at {
            state.check_at = next_check;
            self.effects.push(OverlayEffect::RepeatAdvert { is_forced: state.is_undelivered });
        }
    }

    pub(super) fn on_subscribed(&mut self, now: Now, env: &dyn OverlayEnv) {
        if self.announcing.is_undelivered {
            self.announcing.check_at = now.monotonic;
            self.announce(now, env);
        }
    }
}
