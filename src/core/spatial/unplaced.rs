//! Live positions of objects that have no persisted position on this node.

use std::collections::BTreeMap;

use super::LIVE_TTL_MS;
use crate::model::{
    hlc,
    object::{ObjectId, Version},
    position::Spot,
    time::UnixMs,
};

/// Expired positions are dropped when the map has doubled, and has at least this size.
const CLEANUP_LEN_MIN: usize = 1_024;

/// Returns whether a live position with this version still counts.
pub(super) fn is_recent(version: Version, now: UnixMs) -> bool {
    now.0.saturating_sub(hlc::to_wall(version).0) < LIVE_TTL_MS
}

#[derive(Debug, Default)]
pub(super) struct UnplacedMoves {
    moves: BTreeMap<ObjectId, (Spot, Version)>,
    len_after_cleanup: usize,
}

impl UnplacedMoves {
    pub fn put(&mut self, id: &ObjectId, spot: &Spot, version: Version) {
        match self.moves.get_mut(id) {
            Some(held) if held.1 < version => *held = (spot.clone(), version),
            Some(_) => {}
            None => drop(self.moves.insert(id.clone(), (spot.clone(), version))),
        }
        if self.moves.len() > CLEANUP_LEN_MIN.max(2 * self.len_after_cleanup) {
            self.moves.retain(|_, (_, held)| is_recent(*held, hlc::to_wall(version)));
            self.len_after_cleanup = self.moves.len();
        }
    }

    pub fn get(&self, id: &ObjectId, now: UnixMs) -> Option<&(Spot, Version)> {
        self.moves.get(id).filter(|(_, version)| is_recent(*version, now))
    }

    pub fn take(&mut self, id: &ObjectId) -> Option<(ObjectId, (Spot, Version))> {
        self.moves.remove_entry(id)
    }
}
