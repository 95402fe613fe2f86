//! Decides when a fast write runs as a safe one, because the outbox cannot take it (rule 12).

use crate::{
    model::change::{Applied, Change, WriteRefusal},
    register::Value,
};

/// The reason why a fast write needs a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// A standalone single node is its own quorum, so both modes cost one fsync.
    SoleMember,
    /// The local copy is corrupt, or no replica has a readable one. Only a round repairs or replaces it.
    Unreadable,
    /// The write would be evaluated against the value from before another write of this node.
    StaleValue,
    /// The node is about to leave, and its outbox takes nothing more.
    Leaving,
    /// The write's [`Plan`](super::Plan) says so.
    Promoted,
}

/// What a node knows before it offers a write to its outbox.
#[derive(Debug, Clone, Copy)]
pub struct FastCircumstances {
    pub is_sole_member: bool,
    pub is_leaving: bool,
}

/// The end of a fast write that has not failed.
pub type FastEnd = Result<Result<Applied, WriteRefusal>, Fallback>;

impl WriteRefusal {
    /// Returns whether a write in another member's outbox, which a round does not see, could lift this refusal (rule 29).
    #[doc(hidden)]
    pub fn depends_on_outboxes(&self) -> bool {
        matches!(
            self,
            Self::Missing
                | Self::Exists { .. }
                | Self::VersionMismatch { .. }
                | Self::Unmatched { exists: false }
        )
    }
}

impl FastCircumstances {
    pub fn check(self) -> Result<(), Fallback> {
        match self {
            Self { is_sole_member: true, .. } => Err(Fallback::SoleMember),
            Self { is_leaving: true, .. } => Err(Fallback::Leaving),
            Self { .. } => Ok(()),
        }
    }
}

impl Change {
    /// Returns whether this is a move that creates an absent object.
    #[doc(hidden)]
    pub fn is_upsert(&self) -> bool {
        matches!(self, Self::Moves(moves) if moves.creates())
    }

    /// Returns whether a fast write may be refused only because the node lacks another member's write (rule 29).
    #[doc(hidden)]
    pub fn needs_confirmation(&self, current: &Value) -> bool {
        self.check(current.object()).is_err()
    }

    /// Returns whether a change that a round has refused would pass once the members' newest value is replicated (rule 29).
    #[doc(hidden)]
    pub fn passes_after(&self, newest: &Value) -> bool {
        *newest != Value::Absent && !self.needs_confirmation(newest)
    }

    /// Returns whether the result of a fast write, or of the lookup for a live move, depends on the current value.
    #[doc(hidden)]
    pub fn depends_on(&self, current: &Value) -> bool {
        self.needs_confirmation(current) || !self.is_move() && self.check(None).is_err()
    }
}
