//! The moves of one object that a node has acknowledged and not replicated.

use serde::{Deserialize, Serialize};

use crate::model::{moves::Move, object::Version, position::Position};

/// Acknowledged moves, oldest first. A *run* is a sequence of them that no trigger can tell apart. Only the
/// first and the last of each run are retained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs(Vec<Retained>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Retained {
    moved: Move,
    /// Increases along the list. An acknowledgement names the last that it covers.
    queued: Version,
    begins_run: bool,
}

pub fn position_of(moved: &Move) -> Option<Position> {
    moved.spot().map(|spot| spot.at)
}

impl Runs {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn moves(&self) -> impl DoubleEndedIterator<Item = &Move> {
        self.0.iter().map(|it| &it.moved)
    }

    pub fn into_moves(self) -> Vec<Move> {
        self.0.into_iter().map(|it| it.moved).collect()
    }

    /// Appends a subject's move. `is_same_place` compares it with the last move of this node.
    pub fn push(&mut self, moved: Move, queued: Version, is_same_place: bool) {
        let begins_run = !is_same_place || self.0.is_empty();
        if !begins_run {
            self.0.pop_if(|last| !last.begins_run);
        }
        self.0.push(Retained { moved, queued, begins_run });
    }

    /// Removes the moves that were queued up to `version`. That ends their run.
    pub fn remove_upto(&mut self, version: Version) {
        self.0.retain(|it| it.queued > version);
        if let Some(first) = self.0.first_mut() {
            first.begins_run = true;
        }
    }

    /// Removes the moves that were queued after `version`.
    pub fn remove_after(&mut self, version: Version) {
        self.0.retain(|it| it.queued <= version);
    }

    /// Removes each move that can now be told from the next one of its run. A fence has changed since both
    /// were made, and must not be compared with the earlier one.
    pub fn remove_outdated(&mut self, is_same_place: impl Fn(&Move, &Move) -> bool) {
        let mut index = 0;
        while let Some([earlier, later]) = self.0.get_mut(index..index + 2) {
            if later.begins_run || is_same_place(&earlier.moved, &later.moved) {
                index += 1;
            } else {
                later.begins_run = earlier.begins_run;
                self.0.remove(index);
            }
        }
    }
}
