//! The load generator's clock. It measures a real server, so it reads real time instead of a
//! `ports::Clock`. In unit tests it follows tokio's paused clock.

use std::{process, time::UNIX_EPOCH};

use tokio::time::Instant;

/// Current monotonic time.
#[expect(clippy::disallowed_methods, reason = "a load generator measures real time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// A run name that is unique among runs against the same store.
#[expect(clippy::disallowed_methods, reason = "only used to name the run")]
pub(super) fn run_name() -> String {
    let since_epoch = std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("{:x}-{:x}", since_epoch.as_nanos(), process::id())
}
