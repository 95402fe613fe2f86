//! The order of a subject's writes at one node (trigger rule 4).
//!
//! A subject's unreplicated writes form one sequence: first any entries that the outbox has from before the object became a
//! subject, then the live moves in memory.
//! [`WriteOrder`] has the live moves, and tells each further write what must precede it.
//!
//! Invariant: a sequence of live moves that leaves here begins with the oldest that is not stored. So several
//! writers may send at once, and none overtakes a move.

mod runs;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::runs::Runs;
use self::runs::position_of;
use crate::{
    model::{
        change::Change,
        moves::{Move, Moves, ROUND_MOVES_MAX},
        object::{ObjectId, Version},
        position::{Position, Spot},
    },
    trigger::Catalog,
    write::Fallback,
};

/// Maximum number of one subject's live moves that wait to be stored: those of 1,024 runs.
pub const LIVE_MOVES_MAX: usize = 2_048;

/// The live moves of this node's subjects.
#[derive(Debug, Default)]
pub struct WriteOrder {
    subjects: BTreeMap<ObjectId, LiveSubject>,
}

#[derive(Debug, Default)]
struct LiveSubject {
    runs: Runs,
    /// The position of the last live move; `None` if another write has followed it.
    last: Option<Position>,
}

/// A write that is about to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Writer {
    /// It is to run a round, alone or in a transaction.
    Safe,
    /// It stores the live moves up to this one.
    Live(Spot, Version),
}

/// What must succeed before a write. The write fails without effect if a step does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OrderStep {
    /// Wait until the subject's entries in the outbox are replicated.
    Flush,
    /// Apply these live moves at the subject's home, then call [`WriteOrder::on_stored`].
    Send(Moves),
}

/// Whether a round follows the entries in the outbox if its object is no subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dependency {
    None,
    /// It waits briefly for them.
    Preferred,
    /// It does not run without them: the moves' edit would replace a queued put.
    Required,
}

impl Dependency {
    /// A write with a `fallback` follows the node's fast ones even if it does not read the value.
    pub fn of(change: &Change, fallback: Option<Fallback>) -> Self {
        let was_fast = fallback.is_some_and(|it| it != Fallback::SoleMember);
        match change {
            Change::Moves(moves) if moves.has_edit() => Self::Required,
            _ if was_fast || change.is_delete() || change.reads_value() => Self::Preferred,
            _ => Self::None,
        }
    }
}

/// The subject has [`LIVE_MOVES_MAX`] moves that wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Behind;

impl WriteOrder {
    /// Returns whether the subject's last write at this node may be another than a live move.
    pub fn is_interrupted(&self, id: &ObjectId) -> bool {
        self.subjects.get(id).is_none_or(|subject| subject.last.is_none())
    }

    /// Retains a live move. Returns whether it is a likely crossing, which is to be sent at once.
    pub fn take_live(
        &mut self,
        id: &ObjectId,
        spot: &Spot,
        version: Version,
        catalog: &Catalog,
    ) -> Result<bool, Behind> {
        let subject = match self.subjects.get_mut(id) {
            Some(subject) => subject,
            None => self.subjects.entry(id.clone()).or_default(),
        };
        let is_same_place =
            subject.last.is_some() && catalog.is_same_place(id, subject.last, Some(spot.at));
        // A full queue still has room for the end of its last run.
        if !is_same_place && subject.runs.len() + 2 > LIVE_MOVES_MAX {
            return Err(Behind);
        }
        subject.runs.push(Move::accepted(Some(spot.clone()), version), version, is_same_place);
        subject.last = Some(spot.at);
        Ok(!is_same_place)
    }

    /// Begins a write of a subject, and returns the steps that precede it.
    pub fn begin(&mut self, id: &ObjectId, writer: Writer, catalog: &Catalog) -> Vec<OrderStep> {
        let mut runs = Runs::default();
        if let Some(subject) = self.subjects.get_mut(id) {
            subject.last.take_if(|_| !matches!(writer, Writer::Live(..)));
            runs = subject.runs.clone();
        }
        if let Writer::Live(spot, version) = writer {
            runs.remove_after(version);
            // A later move of its run has replaced it, or another node has taken it.
            if runs.moves().next_back().is_none_or(|last| last.accepted != Some(version)) {
                runs.push(Move::accepted(Some(spot), version), version, false);
            }
        }
        runs.remove_outdated(|a, b| catalog.is_same_place(id, position_of(a), position_of(b)));
        let moves = runs.into_moves();
        let parts = moves.chunks(ROUND_MOVES_MAX).map(|part| Moves::from(part.to_vec()));
        [OrderStep::Flush].into_iter().chain(parts.map(OrderStep::Send)).collect()
    }

    /// Releases live moves that the home has stored, or whose object is gone.
    pub fn on_stored(&mut self, id: &ObjectId, moves: &Moves) {
        let last = moves.list.last().and_then(|last| last.accepted);
        if let Some((subject, last)) = self.subjects.get_mut(id).zip(last) {
            subject.runs.remove_upto(last);
        }
    }

    /// Forgets a subject that no longer moves in mode live.
    pub fn forget(&mut self, id: &ObjectId) {
        self.subjects.remove(id);
    }
}
