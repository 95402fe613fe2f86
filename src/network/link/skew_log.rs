//! Logs when this node's clock is skewed, and when it recovers.

use std::time::Duration;

use parking_lot::Mutex;
use tracing::{error, info};

use nomad_core::model::{hlc::ClockStatus, time::MonotonicUs};
use nomad_ports::Clock;

/// Minimum interval between warnings. A clock right at the threshold would otherwise flood the log.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The last reported clock status.
#[derive(Debug, Default)]
pub(super) struct SkewLog(Mutex<SkewLogState>);

#[derive(Debug, Default)]
struct SkewLogState {
    /// The clock's status, if it differed from the peers'.
    differed: Option<ClockStatus>,
    warned: Option<MonotonicUs>,
    is_warning: bool,
}

impl SkewLog {
    /// Checks the clock and logs a change. Returns whether its status differs from the last check.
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
                    "{trouble}. Until then this node takes no writes with a ttl and expires no objects"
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
