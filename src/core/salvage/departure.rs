//! The durable record of how a membership has ended.

use serde::{Deserialize, Serialize};

use super::PATIENCE_US;
use crate::model::time::{UnixMs, UnixSecs};

/// The end of one incarnation's membership. It is durable before the node joins another group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub incarnation: u64,
    pub cause: DepartureCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DepartureCause {
    /// The group has removed the node while it had a lease, so no forced change has excluded it.
    HandedOff,
    /// The group has removed the node at an unknown time.
    Removed,
    /// The group was dissolved at this time, while the node took part in it.
    Dissolved(UnixSecs),
    /// The group was dissolved, or most of its members have left it, while the node was away.
    MissedDissolution { may_have_forced: bool },
    /// The node has stopped waiting for its group's majority, or the group was declared lost.
    Abandoned,
    /// An operator has recovered the group without the node. Its configurations after this epoch may be unknown to
    /// the group (rule 32).
    Recovered { common_epoch: u64 },
}

impl Departure {
    /// Maximum number of departures that a node remembers. A shard needs only that of the last
    /// membership in which it was opened.
    pub const RETAINED_MAX: usize = 16;
}

/// Returns whether the members of a group that was dissolved at this time may still bring their copies as
/// *dissolved*.
pub fn is_merge_recent(dissolved_at: UnixSecs, now: UnixMs) -> bool {
    now.secs().0 <= dissolved_at.0 + PATIENCE_US / 1_000_000
}
