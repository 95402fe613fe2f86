//! The interface between the pure state machines and the driver that runs each as an actor.

use crate::model::{
    hlc::{ClockStatus, Skew},
    time::{MonotonicUs, UnixMs},
};

/// A pure state machine: it consumes events and emits effects.
pub trait StateMachine {
    /// The input.
    type Event;
    /// The output, to be executed in order.
    type Effect;
    /// Read-only state that a step needs besides its event, such as stored data or the reachable
    /// nodes.
    type Env<'a>: ?Sized;

    /// Processes one event. Time-driven work is done by the first event at or after
    /// [`next_due`](Self::next_due).
    fn step(&mut self, now: Now, event: Self::Event, env: &Self::Env<'_>) -> Vec<Self::Effect>;

    /// Returns the latest time at which the next step is needed if no event arrives; `None` if
    /// there is no timer.
    fn next_due(&self) -> Option<MonotonicUs>;
}

/// An optional state machine. `None`, as on a node without a group, ignores all events.
impl<C: StateMachine> StateMachine for Option<C> {
    type Event = C::Event;
    type Effect = C::Effect;
    type Env<'a> = C::Env<'a>;

    fn step(&mut self, now: Now, event: Self::Event, env: &Self::Env<'_>) -> Vec<Self::Effect> {
        self.as_mut().map(|machine| machine.step(now, event, env)).unwrap_or_default()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        self.as_ref().and_then(C::next_due)
    }
}

/// The clock readings at the time of an event, and a random number for jitter.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub monotonic: MonotonicUs,
    pub wall: UnixMs,
    /// How the wall clock compares with those of the other members (rule 22).
    pub clock: ClockStatus,
    /// The tolerated offset of a correct wall clock.
    pub skew: Skew,
    /// A fresh random number for each event.
    pub entropy: u64,
}

#[cfg(test)]
impl Now {
    /// Returns a time for tests that need neither the wall clock nor randomness.
    pub(crate) fn at(monotonic: MonotonicUs) -> Self {
        let (clock, skew) = (ClockStatus::Standalone, Skew::default());
        Self { monotonic, wall: UnixMs(0), clock, skew, entropy: 0 }
    }
}

/// Correlates an effect with its completion event. Increasing, and unique within one state machine
/// instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Ticket(pub u64);

impl Ticket {
    /// Advances this counter and returns the new ticket.
    pub fn issue(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}

/// A request got no response. The reason is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoResponse;
