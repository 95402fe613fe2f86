//! Ballot numbers. A ballot is never used twice for one object.

use serde::{Deserialize, Serialize};

/// The number of a round. Ordered by epoch first (rule 1), so that a value accepted by a minority
/// before a membership change never wins over one decided after it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Ballot {
    /// The epoch in which both phases of the round run.
    pub epoch: u64,
    /// The proposer's counter, durable before its first use.
    pub counter: u64,
    /// The proposer's tag.
    pub node: u64,
}

impl Ballot {
    /// Below all ballots: nothing promised, nothing accepted.
    pub const NONE: Self = Self { epoch: 0, counter: 0, node: 0 };

    /// Returns the ballot that accepting this one promises to the same proposer's next round (rule
    /// 11).
    #[must_use]
    pub fn piggyback(self) -> Self {
        Self { counter: self.counter.saturating_add(1), ..self }
    }
}
