//! What the network table records about balancing: its settings, and each group's part of the plan.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use crate::world::Position;

/// Which objects are spread over the groups.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum BalanceMode {
    /// None: each group's site follows its super-peer.
    #[default]
    Off,
    /// Those with a position.
    Positions,
    /// Also those without one.
    All,
}

/// The network's settings, which its table records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceSettings {
    pub mode: BalanceMode,
    /// Whether the plan stays as it is, and no object is transferred for it.
    pub is_paused: bool,
}

/// The fraction of all ids that a group takes, in units of 1/10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Share(u16);

/// A group's part of the plan.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// `None` until there are objects with a position. The group's own site counts meanwhile.
    pub site: Option<Position>,
    pub share: Share,
}

impl BalanceMode {
    /// Returns the mode's name in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Share {
    /// The share of a group that takes every object.
    pub const FULL: Self = Self(10_000);

    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::FULL.0)
    }

    /// Returns true for this fraction of all numbers.
    pub fn covers(self, number: u64) -> bool {
        number % u64::from(Self::FULL.0) < u64::from(self.0)
    }

    /// Multiplies the share by a factor of at most 1, and rounds down.
    #[must_use]
    pub fn scaled(self, factor: f64) -> Self {
        Self((f64::from(self.0) * factor.min(1.0)) as u16)
    }
}
