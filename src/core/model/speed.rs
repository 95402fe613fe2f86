//! A limit on an object's speed (watch rule 10). `world::speed` applies it.

use serde::{Deserialize, Serialize};

use super::{hlc, object::Version, position::Spot};

/// The longest time whose distance an object can save up.
pub const SAVED_MS_MAX: u64 = 2_000;
pub(crate) const NANOS_PER_MS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedLimit {
    /// The bits of the distance per second.
    pub(crate) speed_bits: u64,
    pub(crate) is_on_earth: bool,
}

/// A position from which a limited move starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waypoint {
    pub spot: Spot,
    pub version: Version,
    /// The Unix time at which the object could have arrived here at the earliest. The time since then is its allowance.
    pub reached_at_ns: u64,
}

/// What a round needs to check moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpeedCheck {
    pub limit: SpeedLimit,
    /// The newest position at the node that has taken the moves, which may be a live one.
    pub known: Option<Waypoint>,
}

impl Waypoint {
    /// Returns a position at which nothing was saved up.
    pub fn new(spot: Spot, version: Version) -> Self {
        // The version of a live move lies in the millisecond before the move.
        let reached_at_ns = (hlc::to_wall(version).0 + 1).saturating_mul(NANOS_PER_MS);
        Self { spot, version, reached_at_ns }
    }

    /// Takes the time that a round has recorded for this position, if there is one.
    #[must_use]
    pub fn with_record(self, reached_at_ns: Option<u64>) -> Self {
        Self { reached_at_ns: reached_at_ns.unwrap_or(self.reached_at_ns), ..self }
    }
}
