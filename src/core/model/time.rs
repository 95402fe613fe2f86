//! Points in time, each in a type that names its unit. The core never reads a clock: times arrive
//! as arguments.

use std::{
    fmt,
    num::NonZeroU32,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};

use super::hold::HoldNumber;

/// Seconds since 1970-01-01 UTC, the unit of times in the client API.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct UnixSecs(pub u64);

/// Milliseconds since 1970-01-01 UTC.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct UnixMs(pub u64);

/// An object's expiry time. The API converts a time to live into one as soon as it accepts the
/// request.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(from = "EncodedExpiry", into = "EncodedExpiry")]
pub struct Expiry {
    /// Seconds since 1970-01-01 UTC. The older wire format has only this part.
    pub secs: u64,
    /// The fractional part in milliseconds, below 1,000.
    pub ms: u16,
    /// The hold that renews the expiry, or that has ended last.
    #[doc(hidden)]
    pub hold: Option<HoldNumber>,
}

#[derive(Serialize, Deserialize)]
struct EncodedExpiry {
    secs: u64,
    /// See [`Expiry::tail`].
    ms: u64,
}

impl From<Expiry> for EncodedExpiry {
    fn from(expiry: Expiry) -> Self {
        Self { secs: expiry.secs, ms: expiry.tail() }
    }
}

impl From<EncodedExpiry> for Expiry {
    fn from(EncodedExpiry { secs, ms }: EncodedExpiry) -> Self {
        Self::with_tail(secs, ms)
    }
}

/// Microseconds since an arbitrary origin. Never decreases, and is meaningless outside the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct MonotonicUs(pub u64);

impl UnixMs {
    /// Truncates to whole seconds.
    pub fn secs(self) -> UnixSecs {
        UnixSecs(self.0 / 1000)
    }
}

impl Expiry {
    /// Returns the expiry `secs` seconds after `now`.
    pub fn after(now: UnixMs, secs: u64) -> Self {
        Self { secs: now.secs().0.saturating_add(secs), ms: (now.0 % 1000) as u16, hold: None }
    }

    /// Returns the expiry at a time.
    pub fn at(time: UnixMs) -> Self {
        Self::after(time, 0)
    }

    /// Returns the milliseconds in the lowest 16 bits, and the hold in the next 32. Without a hold, this encodes as the
    /// milliseconds alone.
    #[doc(hidden)]
    pub fn tail(self) -> u64 {
        u64::from(self.ms) | self.hold.map_or(0, |hold| u64::from(hold.0.get())) << 16
    }

    /// The inverse of [`tail`](Self::tail).
    #[doc(hidden)]
    pub fn with_tail(secs: u64, tail: u64) -> Self {
        Self { secs, ms: tail as u16, hold: NonZeroU32::new((tail >> 16) as u32).map(HoldNumber) }
    }

    /// Returns whether the expiry has been reached at `now`.
    pub fn is_over(self, now: UnixMs) -> bool {
        Self { hold: None, ..self } <= Self::at(now)
    }

    /// Rounds up to whole seconds, the resolution of the ledger and the on-disk indexes.
    pub fn whole(self) -> UnixSecs {
        UnixSecs(self.secs.saturating_add(u64::from(self.ms > 0)))
    }
}

impl From<UnixSecs> for Expiry {
    fn from(at: UnixSecs) -> Self {
        Self { secs: at.0, ..Self::default() }
    }
}

impl MonotonicUs {
    /// Returns the microseconds from `earlier` to this point, 0 if `earlier` is later.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the point `us` microseconds later.
    #[must_use]
    pub fn plus_us(self, us: u64) -> Self {
        Self(self.0.saturating_add(us))
    }
}

impl fmt::Display for UnixMs {
    /// Formats the time as RFC 3339, to the second.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The last second that RFC 3339 can represent.
        let secs = self.secs().0.min(253_402_300_799);
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(secs)).fmt(f)
    }
}

impl fmt::Display for UnixSecs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_second_ttl_lasts_exactly_one_second() {
        let at = Expiry::after(UnixMs(10_900), 1);
        for (now, is_over) in [(10_900, false), (11_000, false), (11_899, false), (11_900, true)] {
            assert_eq!(at.is_over(UnixMs(now)), is_over, "{now}");
        }
        assert_eq!(at.whole(), UnixSecs(12));
        let whole = Expiry::from(UnixSecs(11));
        assert_eq!((whole.whole(), whole.is_over(UnixMs(10_999))), (UnixSecs(11), false));
        assert!(
            whole.is_over(UnixMs(11_000))
                && !Expiry::after(UnixMs(1), u64::MAX).is_over(UnixMs(u64::MAX))
        );
    }
}
