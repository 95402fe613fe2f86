//! Real time, and deadlines.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// Longer durations count as this, since an `Instant` can overflow.
pub(crate) const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
/// A retry needs this much time before the deadline. With less, it would only time out, and make the
/// outcome of a write unknown.
const ATTEMPT_MIN: Duration = Duration::from_millis(100);

#[expect(clippy::disallowed_methods, reason = "a client has no simulated clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "a client has no simulated clock")]
pub(crate) fn unix_secs() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// A time before 1970 counts as 0.
pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_millis().try_into().unwrap_or(u64::MAX)
}

pub(crate) fn from_unix_ms(unix_ms: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(unix_ms))
}

/// Returns the time in a position's version, whose first 12 hex digits are Unix milliseconds. The released wire
/// types have the version, and cannot gain a field for the time.
pub(crate) fn time_of_version(version: &str) -> Option<SystemTime> {
    from_unix_ms(u64::from_str_radix(version.get(..12)?, 16).ok()?)
}

/// Returns whether a position's version is that of a live move, which has the first bit after the time set.
pub(crate) fn is_live_version(version: &str) -> bool {
    version.chars().nth(12).and_then(|digit| digit.to_digit(16)).is_some_and(|digit| digit >= 8)
}

pub(crate) fn after(duration: Duration) -> Instant {
    now() + duration.min(FOREVER)
}

pub(crate) fn until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(now())
}

/// The longest wait that leaves time for another attempt; `None` if it is too late.
pub(crate) fn slack(deadline: Instant) -> Option<Duration> {
    until(deadline).checked_sub(ATTEMPT_MIN)
}
