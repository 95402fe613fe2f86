//! Tells when this node's clock is wrong, and when it is right again.

use std::time::Duration;

use parking_lot::Mutex;
use tracing::{error, info};

use nomad_core::{group::clock_skew::ClockStatus, model::time::MonotonicUs};
use nomad_ports::Clock;

/// How long after a warning the next one may come. A clock at the very edge would fill the log.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// What was said last.
#[derive(Debug, Default)]
pub(super) struct SkewLog(Mutex<SkewLogState>);

#[derive(Debug, Default)]
struct SkewLogState {
    /// How the clock stood, if it differed from the others.
    differed: Option<ClockStatus>,
    warned: Option<MonotonicUs>,
    is_warning: bool,
}

impl SkewLog {
    /// Looks at the clock, and logs what there is to say. Tells whether it differs from the others otherwise than the last time.
    pub(super) fn check(&self, clock: &dyn Clock) -> bool {
        let now = clock.monotonic();
        let trouble = clock.fault().filter(|trouble| trouble.status != ClockStatus::Unchecked);
        let mut state = self.0.lock();
        let is_soon = |at| now.since(at) < WARN_INTERVAL.as_micros() as u64;
        match trouble {
            Some(trouble) if !state.is_warning && !state.warned.is_some_and(is_soon) => {
                (state.is_warning, state.warned) = (true, Some(now));
                error!(
                    ahead_ms = trouble.ahead_ms(),
                    "{trouble}. Until then this node takes no writes with a ttl and ends no objects"
                );
            }
            None if state.is_warning => {
                state.is_warning = false;
                info!("this node's clock agrees with those of its group again");
            }
            _ => {}
        }
        let differs = trouble.map(|trouble| trouble.status);
        std::mem::replace(&mut state.differed, differs) != differs
    }
}
