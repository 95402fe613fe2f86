//! Named sets of defaults, which `node.preset` selects.

use serde::{Deserialize, Serialize};

/// A set of defaults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Preset {
    /// Every key has its documented default.
    #[default]
    None,
    /// Consistency before availability, and the limits for real phones.
    Production,
}

/// The keys that [`Preset::Production`] sets, unless a source does.
pub(super) const PRODUCTION: [(&str, &str); 5] = [
    ("node.storage.storageMode", "safe"),
    ("group.quorumLossGrace", "never"),
    // A machine that is down for a night returns as the same member.
    ("group.removeAfter", "24h"),
    ("trackers.maxAccuracy", "100"),
    ("trackers.attributes", "attributes"),
];
