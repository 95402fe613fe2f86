//! Decides when a fast write runs as a safe one, because the outbox cannot take it (rule 12, trigger rule 4).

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
    /// The write must not replace or overtake the subject's earlier ones.
    Unordered,
    /// A move is to create its object. Only a round gives an object the empty value.
    Creation,
}

/// What a node knows before it offers a write to its outbox.
#[derive(Debug, Clone, Copy)]
pub struct FastCircumstances {
    pub is_sole_member: bool,
    pub is_leaving: bool,
}

/// The end of a fast write that has not failed.
pub type FastEnd = Result<Result<Applied, WriteRefusal>, Fallback>;

impl Fallback {
    /// Returns whether a write whose round has been refused is offered to the outbox once more. Another member's outbox
    /// may have the object, which the round does not see (rule 29).
    pub fn needs_second_try(self, refusal: &WriteRefusal) -> bool {
        matches!(self, Self::StaleValue | Self::Unordered) && *refusal == WriteRefusal::Missing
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
    pub(crate) fn is_upsert(&self) -> bool {
        matches!(self, Self::Moves(moves) if moves.creates())
    }

    /// Returns whether a fast write may be refused only because the node lacks another member's write (rule 29).
    #[doc(hidden)]
    pub fn needs_confirmation(&self, current: &Value) -> bool {
        self.check(current.object()).is_err()
    }

    /// Returns whether a fast write's result depends on the current value. The outbox orders a subject's put by what the
    /// filters say of that value, unless it is empty.
    #[doc(hidden)]
    pub fn depends_on(&self, current: &Value, has_filter: impl FnOnce() -> bool) -> bool {
        let is_filtered = || current.len_bytes() > 0 && has_filter();
        self.needs_confirmation(current)
            || !self.is_move() && (self.check(None).is_err() || is_filtered())
    }
}
