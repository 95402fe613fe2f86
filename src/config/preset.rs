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
    /// A network starts only with `nomad init`, and a dead member is replaced only after a day.
    Production,
}

/// The keys that [`Preset::Production`] sets, unless a source does.
pub(super) const PRODUCTION: [(&str, &str); 2] = [
    // Set explicitly, this implies `bootstrap.requireInit`.
    ("group.quorumLossGrace", "never"),
    // A machine that is down for a night returns as the same member.
    ("group.removeAfter", "24h"),
];
