//! One hold of a stream: when its node touches the object, and with which expiry (watch rules 12 to 16).

use crate::{
    model::{
        change::{Change, Condition, WriteRefusal},
        conditional_change::Guard,
        edit::{Edit, ValueEdit},
        hold::{HoldNumber, HoldStep},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    state_machine::{Now, StateMachine},
};

pub const GRACE_MS_DEFAULT: u32 = 10_000;
pub const GRACE_MS_MAX: u32 = 300_000;
const RENEWAL_INTERVAL_MS: u64 = 10_000;
/// How far a renewal sets the expiry ahead at least.
const AHEAD_MS_MIN: u64 = 30_000;
/// The time from a touch that has failed to the next.
const RETRY_US: u64 = 1_000_000;

#[derive(Debug)]
pub struct Hold {
    number: HoldNumber,
    grace_ms: u64,
    phase: Phase,
    /// The touch in flight, and when it began.
    in_flight: Option<(HoldStep, MonotonicUs)>,
    due: MonotonicUs,
    /// Whether the last touch has failed.
    is_failing: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Taking,
    Held,
    /// From `until` on, the last renewal has run out.
    Ending {
        expires_at: UnixMs,
        until: MonotonicUs,
        is_release: bool,
    },
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldEvent {
    Tick,
    Touched(Result<(), WriteRefusal>),
    /// The touch has failed, perhaps with an unknown outcome.
    TouchFailed,
    /// The touch was not allowed, which ends the hold as the end of its stream does.
    Denied,
    StreamEnded,
    /// The client gives up the object, without a grace.
    Released,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HoldEffect {
    /// Runs a safe write. Its result is the next `Touched` or `TouchFailed`.
    Touch(HoldStep, Change),
    /// Tells the client that the hold has begun or was renewed, or why it has ended.
    Report(Result<(), WriteRefusal>),
    /// Tells the client that the hold which it has released is over.
    ReportRelease,
}

impl Hold {
    /// The first step takes the hold.
    pub fn new(number: HoldNumber, grace_ms: u32) -> Self {
        let (grace_ms, due) = (grace_ms.into(), MonotonicUs(0));
        Self { number, grace_ms, phase: Phase::Taking, in_flight: None, due, is_failing: false }
    }

    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// A node may crash just before a renewal, and its client then still has the whole grace.
    fn ahead_ms(&self) -> u64 {
        AHEAD_MS_MIN.max(self.grace_ms + RENEWAL_INTERVAL_MS)
    }

    fn end(&mut self, now: Now, is_release: bool) {
        if matches!(self.phase, Phase::Taking | Phase::Held) {
            let grace_ms = if is_release { 0 } else { self.grace_ms };
            let until = now.monotonic.plus_us(self.ahead_ms() * 1_000);
            self.phase =
                Phase::Ending { expires_at: UnixMs(now.wall.0 + grace_ms), until, is_release };
            self.due = now.monotonic;
        }
    }

    fn on_touched(&mut self, now: Now, result: Result<(), WriteRefusal>) -> Option<HoldEffect> {
        let (step, began) = self.in_flight.take()?;
        self.is_failing = false;
        match self.phase {
            Phase::Ending { .. } if step != HoldStep::End && result.is_ok() => None,
            Phase::Ending { is_release, .. } => {
                self.phase = Phase::Finished;
                is_release.then_some(HoldEffect::ReportRelease)
            }
            Phase::Taking | Phase::Held | Phase::Finished => {
                self.phase = if result.is_ok() { Phase::Held } else { Phase::Finished };
                // The clients of a failed node all hold again at once, and must not renew in step afterwards.
                let is_first = step == HoldStep::Take;
                let early_ms = if is_first { now.entropy % (RENEWAL_INTERVAL_MS / 2) } else { 0 };
                self.due = began.plus_us((RENEWAL_INTERVAL_MS - early_ms) * 1_000);
                Some(HoldEffect::Report(result))
            }
        }
    }

    fn touch_if_due(&mut self, now: Now) -> Option<HoldEffect> {
        self.next_due().filter(|due| *due <= now.monotonic)?;
        let ahead = UnixMs(now.wall.0 + self.ahead_ms());
        let (step, expires_at) = match self.phase {
            Phase::Taking => (HoldStep::Take, ahead),
            Phase::Held => (HoldStep::Renew, ahead),
            // After an outage, an end would race with the client's next take.
            Phase::Ending { expires_at, until, is_release }
                if now.monotonic < until && (is_release || !self.is_failing) =>
            {
                (HoldStep::End, expires_at)
            }
            Phase::Ending { .. } | Phase::Finished => {
                self.phase = Phase::Finished;
                return None;
            }
        };
        self.in_flight = Some((step, now.monotonic));
        let expiry = Expiry { hold: Some(self.number), ..Expiry::at(expires_at) };
        let touch = Edit::new(ValueEdit::Keep, Some(Some(expiry)), Condition::Any);
        let guards = vec![Guard::Hold(step, self.number)];
        Some(HoldEffect::Touch(step, Change::Edit(Box::new(touch)).guarded(guards)))
    }
}

impl StateMachine for Hold {
    type Event = HoldEvent;
    type Effect = HoldEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: HoldEvent, (): &()) -> Vec<HoldEffect> {
        let mut effects = Vec::new();
        match event {
            HoldEvent::Tick => {}
            HoldEvent::Touched(result) => effects.extend(self.on_touched(now, result)),
            HoldEvent::TouchFailed => {
                (self.in_flight, self.is_failing) = (None, true);
                self.due = now.monotonic.plus_us(RETRY_US);
            }
            HoldEvent::Denied => {
                self.in_flight = None;
                self.end(now, false);
            }
            HoldEvent::StreamEnded => self.end(now, false),
            HoldEvent::Released => self.end(now, true),
        }
        effects.extend(self.touch_if_due(now));
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        (self.in_flight.is_none() && !self.is_finished()).then_some(self.due)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::{HoldEvent::*, *};

    #[test]
    fn first_renewal_is_early_by_a_random_time() {
        for (entropy, first_ms) in [(0, 10_000), (1_234, 8_766), (9_999, 5_001)] {
            let mut hold = Hold::new(HoldNumber(NonZeroU32::MIN), 0);
            for (at_ms, due_ms) in [(0, first_ms), (first_ms, first_ms + 10_000)] {
                let now = Now { entropy, ..Now::at(MonotonicUs(at_ms * 1_000)) };
                for event in [Tick, Touched(Ok(()))] {
                    hold.step(now, event, &());
                }
                assert_eq!(hold.next_due(), Some(MonotonicUs(due_ms * 1_000)));
            }
        }
    }

    #[test]
    fn only_a_release_is_ended_after_a_failed_touch() {
        for (end, is_finished) in [(StreamEnded, true), (Released, false)] {
            let mut hold = Hold::new(HoldNumber(NonZeroU32::MIN), 5_000);
            let mut step =
                |secs: u64, event| hold.step(Now::at(MonotonicUs(secs * 1_000_000)), event, &());
            for (secs, event) in [(0, Tick), (0, Touched(Ok(()))), (10, Tick), (12, TouchFailed)] {
                step(secs, event);
            }
            let effects = step(12, end);
            assert_eq!(matches!(effects[..], [HoldEffect::Touch(HoldStep::End, _)]), !is_finished);
            assert_eq!(hold.is_finished(), is_finished);
        }
    }
}
