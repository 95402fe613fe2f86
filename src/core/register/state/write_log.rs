//! Applies fast writes in the order of their acknowledgement, whichever arrives first (rule 29).
//!
//! Versions order two values, and two positions. They do not tell whether an object existed when a move was made, or
//! whether a value is only the empty one of an upsert. A [`WriteLog`] has what is needed for that.
//!
//! Invariant: the versions that readers see never decrease. A write that wins with a lower version gets the next higher
//! one, and the log retains its own as its *rank*.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    model::{
        hlc,
        object::{Object, ObjectId, Version},
        position::{ObjectPosition, Spot},
        time::Expiry,
    },
    register::{Tombstone, Value},
};

/// The default version stands for a write that is not known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteLog {
    /// The last delete.
    deleted: Version,
    /// The first put or upsert after that delete. A move between the two is *void*.
    created: Version,
    /// The last put before the present value.
    previous_put: Version,
    last_upsert: Version,
    value: Option<Ranked>,
    position: Option<Ranked>,
    /// The last void move. A put that is still on its way may have preceded it.
    void_move: Option<Box<ObjectPosition>>,
    /// The version of the empty position that an object gets when it is created again, once that has been replaced.
    replaced_empty_position: Version,
    /// As the rank, the version that the position would have had if no later put had overtaken its move.
    overtaken: Option<Ranked>,
}

/// A value or a position whose version is above its rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Ranked {
    version: Version,
    rank: Version,
}

/// The writes that a fast put follows, and has replaced in its outbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedWrites {
    /// The last delete that the node knows.
    pub deleted: Option<Version>,
    pub puts: Option<PutRange>,
}

/// The first and the last of several puts. There may have been others between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRange {
    pub first: Version,
    pub last: Version,
}

impl ReplacedWrites {
    /// Returns those of a put whose outbox has forgotten them. Any move before the put then counts.
    pub fn unknown(put: Version) -> Self {
        let last = Version { time: put.time.saturating_sub(1), ..put };
        Self { deleted: None, puts: Some(PutRange { first: Version::default(), last }) }
    }

    /// Adds the put that is being replaced.
    #[must_use]
    pub fn with_put(self, last: Version) -> Self {
        let first = self.puts.map_or(last, |range| range.first);
        Self { puts: Some(PutRange { first, last }), ..self }
    }
}

impl Ranked {
    fn new(version: Version, rank: Version) -> Option<Self> {
        (rank < version).then_some(Self { version, rank })
    }

    fn rank_of(ranked: Option<Self>, version: Version) -> Version {
        ranked.filter(|it| it.version == version).map_or(version, |it| it.rank)
    }
}

/// Returns a version just above another, which no clock issues.
fn successor(version: Version) -> Version {
    Version { node: version.node.saturating_add(1), ..version }
}

impl WriteLog {
    pub const NONE: &Self = &Self {
        deleted: Version::NONE,
        created: Version::NONE,
        previous_put: Version::NONE,
        last_upsert: Version::NONE,
        value: None,
        position: None,
        void_move: None,
        replaced_empty_position: Version::NONE,
        overtaken: None,
    };

    pub fn is_empty(&self) -> bool {
        self == Self::NONE
    }

    /// Checks a log from another node.
    pub fn is_valid(&self) -> bool {
        self.void_move.iter().flat_map(|it| &it.spot).all(Spot::is_valid)
    }

    pub(in crate::register) fn position_rank(&self, object: &Object) -> Option<Version> {
        object.position.as_ref().map(|it| Ranked::rank_of(self.position, it.version))
    }

    /// Returns when the position was acknowledged, if its version is later than that.
    pub(in crate::register) fn clock_rank(&self, object: &Object) -> Option<Version> {
        let version = object.position.as_ref()?.version;
        self.position.filter(|it| it.version == version).map(|it| it.rank)
    }

    /// Returns the version with which a report's time is compared (trigger rule 8).
    pub(in crate::register) fn position_time(&self, object: &Object) -> Option<Version> {
        object.position.as_ref().map(|it| Ranked::rank_of(self.overtaken, it.version))
    }

    /// Returns whether a later delete has overtaken a write.
    pub(in crate::register) fn is_deleted_after(&self, write: Version) -> bool {
        write <= self.deleted
    }

    /// Returns whether an object has had no position since it was created again.
    pub(in crate::register) fn is_unplaced(&self, object: &Object) -> bool {
        object.spot().is_none() && self.position_rank(object) == Some(self.created)
    }

    /// Records a write to which a round has given its version, and makes the write's position follow the present one.
    pub(in crate::register) fn record(&mut self, before: &Value, after: &mut Value) {
        match after {
            _ if after.version() == before.version() => {}
            Value::Tombstone(Tombstone { version }) => {
                *self = Self { deleted: *version, ..Self::default() };
            }
            Value::Live(object) => {
                let version = object.version;
                self.record_value(before, version);
                // The object replaces an expired one, of which the log has no delete.
                if matches!(before, Value::Tombstone(it) if it.version > self.deleted) {
                    self.created = version;
                }
                if let Some(own) = object.position.take_if(|it| it.version == version) {
                    object.position = before.object().and_then(|it| it.position.clone());
                    self.place(object, own.spot, version, version);
                }
            }
            Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => {}
        }
    }

    /// Like [`record`](Self::record), for the value alone.
    pub(in crate::register) fn record_value(&mut self, before: &Value, version: Version) {
        if let Some(replaced) = before.object() {
            self.previous_put = Ranked::rank_of(self.value, replaced.version);
        }
        self.value = None;
        self.note_creation(version);
    }

    /// Records that an upsert has created an object with the empty value. That loses against any put after `deleted`.
    pub(in crate::register) fn record_empty_value(
        &mut self,
        version: Version,
        deleted: Option<Version>,
    ) {
        self.value = Ranked::new(version, self.deleted.max(deleted.unwrap_or_default()));
    }

    pub(in crate::register) fn record_upsert(
        &mut self,
        object: &mut Object,
        acknowledged: Version,
    ) {
        self.last_upsert = self.last_upsert.max(acknowledged);
        self.record_creation(object, acknowledged);
    }

    /// Records an upsert whose time is before the object's position.
    pub(in crate::register) fn record_late_upsert(
        &mut self,
        object: &Object,
        acknowledged: Version,
    ) {
        if !self.is_unplaced(object) {
            self.last_upsert = self.last_upsert.max(acknowledged);
        }
    }

    /// Gives an object a position that wins, with `version` or else the next above the present one.
    pub(in crate::register) fn place(
        &mut self,
        object: &mut Object,
        spot: Option<Spot>,
        version: Version,
        rank: Version,
    ) {
        let held = object.position.as_ref().map(|it| it.version);
        let position = ObjectPosition::following(&object.id, spot, version, held);
        let mut earlier = self.position_time(object);
        if self.is_unplaced(object) {
            self.replaced_empty_position = held.unwrap_or_default();
            earlier = None;
        }
        self.overtaken = (earlier != held)
            .then(|| ObjectPosition::following(&object.id, position.spot.clone(), version, earlier))
            .and_then(|in_order| Ranked::new(position.version, in_order.version));
        self.position = Ranked::new(position.version, rank);
        self.void_move.take_if(|void| void.version < rank);
        object.position = Some(Box::new(position));
    }

    /// Applies a move that a node has acknowledged under `rank`, unless it is void or a later one is known.
    pub(in crate::register) fn merge_move(
        &mut self,
        object: &mut Object,
        spot: Option<Spot>,
        version: Version,
        rank: Version,
    ) {
        if self.is_deleted_after(rank) {
            return;
        }
        if rank < self.created {
            let void = Box::new(ObjectPosition::new(&object.id, spot, rank));
            self.void_move = ObjectPosition::newer(self.void_move.take(), Some(void));
        } else if Some(rank) > self.position_rank(object)
            || self.is_unplaced(object) && spot.is_some()
        {
            self.place(object, spot, version, rank);
        }
    }

    /// Returns the value after a fast put or delete.
    pub(in crate::register) fn merge(
        &mut self,
        found: &Value,
        write: Value,
        replaced: ReplacedWrites,
    ) -> Value {
        let mut object = match write {
            Value::Live(object) if found.is_readable() => object,
            Value::Tombstone(Tombstone { version }) if found.is_readable() => {
                return self.merge_delete(found.clone(), version);
            }
            write => return found.clone().merged(write),
        };
        // To an outbox, an expired object looks like a delete with that object's version.
        let deleted =
            replaced.deleted.filter(|it| Some(*it) != found.version() || *it == self.deleted);
        let Some(deleted) = deleted else {
            return self.merge_put(found.clone(), object, replaced.puts);
        };
        // The put has removed the deleted object's position, which the delete itself does more exactly.
        object.position.take_if(|position| position.spot.is_none());
        let found = self.merge_delete(found.clone(), deleted);
        self.merge_put(found, object, replaced.puts)
    }

    fn merge_delete(&mut self, found: Value, deleted: Version) -> Value {
        let mut object = match found {
            _ if self.is_deleted_after(deleted) => return found,
            Value::Live(object) => object,
            _ if found.version() >= Some(deleted) => return found,
            _ => return self.begin_absence(deleted, deleted),
        };
        let put = Ranked::rank_of(self.value, object.version);
        let is_upserted = self.last_upsert > deleted;
        let (rank, was_unplaced) = (self.position_rank(&object), self.is_unplaced(&object));
        let later =
            object.position.as_ref().zip(rank).filter(|(_, rank)| *rank > deleted && !was_unplaced);
        let later = later
            .map(|(it, rank)| Box::new(ObjectPosition::new(&object.id, it.spot.clone(), rank)));
        if put <= deleted && !is_upserted {
            self.void_move = ObjectPosition::newer(self.void_move.take(), later);
            return self.begin_absence(deleted, deleted.max(object.version));
        }
        self.created = match self.created {
            created if created > deleted => created,
            // The log does not have the first of several writes. Then no move counts as void.
            _ if is_upserted || self.previous_put > deleted => successor(deleted),
            _ => put,
        };
        self.deleted = deleted;
        self.void_move.take_if(|void| void.version < deleted);
        if put <= deleted {
            let version = successor(deleted.max(object.version));
            let empty =
                Object::plain(object.id, Bytes::new(), version, hlc::to_wall(version).secs());
            object = Object { position: object.position, ..empty }.with_checksum();
            self.record_empty_value(version, None);
        }
        if rank < Some(self.created) && (!is_upserted || was_unplaced) {
            self.void_move = ObjectPosition::newer(self.void_move.take(), later);
            self.unplace(&mut object);
        }
        Value::Live(object)
    }

    fn begin_absence(&mut self, deleted: Version, version: Version) -> Value {
        let void_move = self.void_move.take().filter(|void| void.version > deleted);
        *self = Self { deleted, void_move, ..Self::default() };
        Value::Tombstone(Tombstone { version })
    }

    fn merge_put(&mut self, found: Value, mut put: Object, replaced: Option<PutRange>) -> Value {
        let (rank, position) = (put.version, put.position.take());
        let mut object = match found {
            _ if self.is_deleted_after(rank) => return found,
            Value::Live(object) => self.newer_value(object, put),
            _ if found.version() >= Some(rank) => return found,
            Value::Tombstone(Tombstone { version }) if version != self.deleted => {
                Object { position: Some(removed_position(&put.id, version)), ..put }
            }
            _ => put,
        };
        let first = match replaced {
            Some(PutRange { first, last }) if !self.is_deleted_after(last) => {
                self.previous_put = self.previous_put.max(last);
                first.max(successor(self.deleted))
            }
            _ => rank,
        };
        self.record_creation(&mut object, first);
        let held = object.position.as_ref().map(|it| it.version);
        // A device's time is compared with the versions, not with the ranks (trigger rule 8).
        let may_win = |it: &ObjectPosition| {
            Some(it.version) > held || it.clock_version().is_some() && Some(it.version) != held
        };
        // The put has only copied this from a replica.
        let position =
            position.filter(|it| it.spot.is_some() || it.version != self.replaced_empty_position);
        if let Some(position) = position.filter(|it| may_win(it) || self.is_unplaced(&object)) {
            self.merge_move(
                &mut object,
                position.spot,
                position.version,
                position.version.min(rank),
            );
        }
        Value::Live(object)
    }

    /// Returns the object with the value of a put, if that is newer.
    fn newer_value(&mut self, object: Object, put: Object) -> Object {
        let (held, rank) = (Ranked::rank_of(self.value, object.version), put.version);
        if rank != held {
            self.previous_put = self.previous_put.max(rank.min(held));
        }
        if rank <= held {
            return object;
        }
        let put = match Expiry::after_fast_put(&object, put.expires_at) {
            Some(held) => Object { expires_at: Some(held), ..put }.with_checksum(),
            None => put,
        };
        let Object { position, version, expires_at, .. } = object;
        if rank > version {
            self.value = None;
            return Object { position, ..put };
        }
        // The put precedes the upsert that has created the object, and that may have set an expiry.
        let version = successor(version);
        self.value = Ranked::new(version, rank);
        Object { position, version, expires_at: expires_at.or(put.expires_at), ..put }
            .with_checksum()
    }

    /// Returns whether a put or an upsert is the first that is known to follow the last delete.
    fn note_creation(&mut self, write: Version) -> bool {
        let is_first = self.deleted != Version::NONE
            && write > self.deleted
            && (self.created == Version::NONE || write < self.created);
        if is_first {
            self.created = write;
        }
        is_first
    }

    /// Like [`note_creation`](Self::note_creation), and applies the void move if it follows the write.
    fn record_creation(&mut self, object: &mut Object, write: Version) {
        let was_unplaced = self.is_unplaced(object);
        match &object.position {
            _ if !self.note_creation(write) => {}
            None => self.unplace(object),
            Some(position) if was_unplaced => self.position = Ranked::new(position.version, write),
            Some(_) => {}
        }
        if let Some(void) = self.void_move.take() {
            self.merge_move(object, void.spot, void.version, void.version);
        }
    }

    fn unplace(&mut self, object: &mut Object) {
        let void_move = self.void_move.take();
        self.place(object, None, self.created, self.created);
        self.void_move = void_move;
    }
}

fn removed_position(id: &ObjectId, version: Version) -> Box<ObjectPosition> {
    Box::new(ObjectPosition::new(id, None, version))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::{
        fixtures::id,
        model::{hold::HoldNumber, time::UnixSecs},
    };

    #[test]
    fn fast_put_retains_the_expiry_of_a_held_object() {
        let held =
            |secs, number| Expiry { secs, ms: 0, hold: NonZeroU32::new(number).map(HoldNumber) };
        let object = |time, expires_at| {
            let plain =
                Object::plain(id("a"), Bytes::new(), Version { time, node: 1 }, UnixSecs(0));
            Value::Live(Object { expires_at, ..plain }.with_checksum())
        };
        for (copied, secs) in [(None, 30), (Some(held(20, 1)), 30), (Some(held(60, 0)), 60)] {
            let (found, put) = (object(1, Some(held(30, 2))), object(2, copied));
            let merged = WriteLog::default().merge(&found, put, ReplacedWrites::default());
            assert_eq!(merged, object(2, Some(held(secs, 2))));
        }
    }
}
