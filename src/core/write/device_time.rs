//! Decides whether a device's time is accepted (trigger rule 8).

use crate::{
    model::{hlc::Skew, time::UnixMs},
    trigger::TriggerError,
};

/// 2001-09-09. A thousand times later, a time is in a smaller unit.
const RECORDED_AT_MIN: UnixMs = UnixMs(1_000_000_000_000);
/// A lower Unix time is in seconds. As milliseconds this is in 1973, and as seconds in the year 5138.
pub const SECONDS_MAX: u64 = 100_000_000_000;

const DAY_MS: u64 = 86_400_000;
/// GPS counts the weeks since 1980-01-06 in ten bits.
const GPS_EPOCH: UnixMs = UnixMs(315_964_800_000);
const GPS_ROLLOVER_MS: u64 = 1_024 * 7 * DAY_MS;
/// A time is taken for a rollover only if its correction is no older than this.
const ROLLOVER_AGE_MAX_MS: u64 = 90 * DAY_MS;

/// What a device's time is compared with.
#[derive(Debug, Clone, Copy)]
pub struct DeviceClock {
    pub now: UnixMs,
    pub skew: Skew,
    /// How far a device may be ahead, if that is more than the skew.
    pub tolerance_ms: u64,
}

/// What a tracker's time amounts to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeviceTime {
    Plausible(UnixMs),
    /// The time after the correction of a GPS week rollover.
    RolledOver(UnixMs),
    /// The time is further ahead than a move's may be.
    Future {
        ahead_ms: u64,
    },
}

impl DeviceClock {
    /// Assesses the time of a tracker, which cannot correct its report.
    pub fn assess(self, at: UnixMs) -> DeviceTime {
        let latest_ms = self.now.0.saturating_add(self.skew.max_ms.max(self.tolerance_ms));
        let Some(age_ms) = latest_ms.checked_sub(at.0) else {
            return DeviceTime::Future { ahead_ms: at.0 - self.now.0 };
        };
        let corrected_age_ms = age_ms % GPS_ROLLOVER_MS;
        match at > GPS_EPOCH && corrected_age_ms < age_ms && corrected_age_ms <= ROLLOVER_AGE_MAX_MS
        {
            true => DeviceTime::RolledOver(UnixMs(latest_ms - corrected_age_ms)),
            false => DeviceTime::Plausible(at),
        }
    }

    /// Checks the time at which a move was recorded.
    pub fn check(self, at: UnixMs) -> Result<(), TriggerError> {
        let Self { now, skew, tolerance_ms } = self;
        let ahead_ms = at.0.saturating_sub(now.0);
        let reason = match at {
            _ if at.0 < SECONDS_MAX => {
                format!("is {}, in {at}; give milliseconds since 1970", at.0)
            }
            _ if at < RECORDED_AT_MIN => format!(
                "is {at}, but must be from {RECORDED_AT_MIN} on; the device's clock was probably not set, or its GPS week number has rolled over"
            ),
            _ if ahead_ms <= skew.max_ms.max(tolerance_ms) => return Ok(()),
            _ if at.0 / 1_000 >= RECORDED_AT_MIN.0 => {
                let is_nanos = at.0 / 1_000_000 >= RECORDED_AT_MIN.0;
                let unit = if is_nanos { "nanoseconds" } else { "microseconds" };
                format!("is {}, which looks like {unit}; give milliseconds since 1970", at.0)
            }
            _ => format!(
                "is {at}, {ahead_ms} ms ahead of this node's clock, but clock.maxSkew and clock.maxDeviceSkew allow {}; \
                 correct the device's clock, omit the time, or raise clock.maxDeviceSkew",
                skew.max_ms.max(tolerance_ms)
            ),
        };
        Err(TriggerError::invalid("recordedAt", reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn clock() -> DeviceClock {
        DeviceClock { now: UnixMs(NOW_MS), skew: Skew::default(), tolerance_ms: 60_000 }
    }

    #[test]
    fn only_a_recent_time_of_an_earlier_gps_era_is_corrected() {
        let assess = |at_ms| clock().assess(UnixMs(at_ms));
        for true_ms in [NOW_MS + 60_000, NOW_MS, NOW_MS - 89 * DAY_MS] {
            assert_eq!(assess(true_ms), DeviceTime::Plausible(UnixMs(true_ms)));
            for eras in [1, 2] {
                assert_eq!(
                    assess(true_ms - eras * GPS_ROLLOVER_MS),
                    DeviceTime::RolledOver(UnixMs(true_ms))
                );
            }
        }
        for old_ms in [
            0,
            GPS_EPOCH.0,
            NOW_MS - GPS_ROLLOVER_MS - 91 * DAY_MS,
            NOW_MS - GPS_ROLLOVER_MS + DAY_MS,
        ] {
            assert_eq!(assess(old_ms), DeviceTime::Plausible(UnixMs(old_ms)));
        }
        assert_eq!(assess(NOW_MS + 60_001), DeviceTime::Future { ahead_ms: 60_001 });
    }

    #[test]
    fn only_a_time_in_seconds_is_told_to_give_milliseconds() {
        let error = |at_ms| clock().check(UnixMs(at_ms)).unwrap_err().to_string();
        assert!(error(NOW_MS / 1_000).contains("give milliseconds"));
        let old = error(935_280_000_000);
        assert!(old.contains("1999-08-22") && !old.contains("milliseconds"), "{old}");
    }
}
