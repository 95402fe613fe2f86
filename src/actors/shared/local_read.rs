//! Local reads: an object's replica on this node, merged with its fast writes in the outbox.

use std::cell::Cell;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::rpc::codec;
use nomad_core::{
    home::{GroupName, OwnershipPhase},
    model::{
        object::{Object, ObjectId, Version},
        position::ObjectPosition,
        time::UnixMs,
    },
    read::listing::{
        Evaluation, LISTED_MAX, ListingEntry, ListingPage, ListingQuery, MemberSpatialPage,
        QueuedWrites,
    },
    register::{Tombstone, Value},
    session::Found,
    spatial::{Effort, Positions, SpatialSearch},
};
use nomad_ports::{ObjectStore, object_store::StoreError};

/// Maximum number of locked objects that a spatial query examines.
const LOCKED_MAX: usize = 10_000;
/// The bytes of locked values that a brief search tests.
const BRIEF_BYTES_MAX: usize = 16 << 10;

/// One node's state of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetched {
    Live(Object),
    /// Known to be deleted or expired.
    Gone(Version),
    /// Transferred away, to the named group.
    Away(GroupName),
    /// Unknown to the node.
    Nothing,
}

impl Fetched {
    /// Converts a register value. One that is not readable counts as gone.
    pub fn from_value(value: Value, now: UnixMs) -> Self {
        match value {
            Value::Live(object) if !object.is_expired(now) => Self::Live(object),
            value => value.version().map_or(Self::Nothing, Self::Gone),
        }
    }

    /// Returns the version; `None` if the node has none.
    pub fn version(&self) -> Option<Version> {
        match self {
            Self::Live(object) => Some(object.version),
            Self::Gone(version) => Some(*version),
            Self::Away(_) | Self::Nothing => None,
        }
    }

    pub fn found(&self) -> Found {
        Found { version: self.version(), is_live: matches!(self, Self::Live(_)) }
    }

    /// Returns the newer of the two.
    pub fn newer(self, other: Self) -> Self {
        let stamp = |fetched: &Self| {
            let moved = match fetched {
                Self::Live(object) => object.position.as_ref().map(|position| position.version),
                _ => None,
            };
            (fetched.version(), moved)
        };
        if stamp(&other) > stamp(&self) { other } else { self }
    }

    pub fn into_value(self) -> Value {
        match self {
            Self::Live(object) => Value::Live(object),
            Self::Gone(version) => Value::Tombstone(Tombstone { version }),
            Self::Away(_) | Self::Nothing => Value::Absent,
        }
    }

    /// Encodes the response for another member. Fails only if the type has a serialization bug.
    pub fn encode(&self) -> Result<Bytes, String> {
        codec::encode(codec::ENCODING, self)
    }

    /// Decodes another member's response for `id`, and verifies its id and checksum.
    pub fn decode(id: &ObjectId, bytes: &[u8]) -> Result<Self, String> {
        let fetched: Self = codec::decode(codec::ENCODING, bytes)?;
        match &fetched {
            Self::Live(object) if object.id != *id => {
                Err(format!("the response is for another object: {}", object.id))
            }
            Self::Live(object) if !object.is_intact() => {
                Err(format!("{id} was corrupted in transit: checksum mismatch"))
            }
            _ => Ok(fetched),
        }
    }
}

/// Reads an object from the outbox and the local replica.
pub fn find(store: &dyn ObjectStore, id: &ObjectId, now: UnixMs) -> Result<Fetched, StoreError> {
    let queued = store.outbox_entry(id)?;
    if queued.is_none()
        && let Some(object) = store.get(id, now)?
    {
        return Ok(Fetched::Live(object));
    }
    let register = store.register(id)?.unwrap_or_default();
    let gone_to = register.lineage.ownership().and_then(|ownership| match &ownership.phase {
        OwnershipPhase::Transferred { to, .. } => Some(GroupName::clone(to)),
        OwnershipPhase::Open | OwnershipPhase::Sealed { .. } => None,
    });
    if let (None, Some(to)) = (&queued, gone_to) {
        return Ok(Fetched::Away(to));
    }
    let newest = register.value.merged(queued.unwrap_or_default());
    if let Value::Damaged(version) | Value::Unrecoverable(version) = newest {
        let reason = format!("its version {version} is no longer readable on this node");
        return Err(StoreError::Damaged { id: id.to_string(), reason });
    }
    Ok(Fetched::from_value(newest, now))
}

/// Like [`find`], but with the object's live position if that is newer.
pub fn find_live(
    store: &dyn ObjectStore,
    id: &ObjectId,
    now: UnixMs,
) -> Result<Fetched, StoreError> {
    let mut found = find(store, id, now)?;
    if let Fetched::Live(Object { position, .. }) = &mut found
        && let Some((spot, version)) = store.live_index().get(id, now)
    {
        let live = Box::new(ObjectPosition::new(id, Some(spot), version));
        *position = ObjectPosition::newer(position.take(), Some(live));
    }
    Ok(found)
}

/// Returns one listing entry per id, in the same order.
pub fn lookup(
    store: &dyn ObjectStore,
    ids: &[ObjectId],
    now: UnixMs,
) -> Result<Vec<ListingEntry>, StoreError> {
    let known = |id| {
        Ok(match find(store, id, now)? {
            Fetched::Live(object) => ListingEntry::Live(object.meta()),
            Fetched::Gone(version) => ListingEntry::Gone(version),
            Fetched::Away(_) | Fetched::Nothing => ListingEntry::Nothing,
        })
    };
    ids.iter().map(known).collect()
}

/// Returns the objects that have an intent or a seal, sorted by id. Only a safe read shows their state
/// (transaction rule 8, home rule 4).
fn locks(store: &dyn ObjectStore, query: &ListingQuery) -> Vec<(ObjectId, Version)> {
    let mut locks = store.intents(query);
    locks.extend(store.seals(query));
    locks.sort_unstable();
    locks.truncate(query.limit);
    locks
}

/// Returns a page of the group's local replicas, and the locked objects that belong in it.
pub fn list(
    store: &dyn ObjectStore,
    query: &ListingQuery,
    now: UnixMs,
) -> Result<(ListingPage, Vec<ObjectId>), StoreError> {
    let locked: Vec<_> = locks(store, query).into_iter().map(|(id, _)| id).collect();
    let mut page = store.list(query, now)?;
    if let Some(last) = locked.last().filter(|_| locked.len() == query.limit) {
        page.items.retain(|item| item.id <= *last);
        page.next = page.next.into_iter().chain([last.clone()]).min();
    }
    Ok((page, locked))
}

/// Runs a spatial query over the local replicas. For a safe query, it also returns the objects
/// whose locks may change the result. There is no page if they are too many to read.
pub fn query(
    store: &dyn ObjectStore,
    search: &SpatialSearch,
    now: UnixMs,
    (positions, effort): (Positions, Effort),
) -> MemberSpatialPage {
    let query = &search.query;
    let limit = if positions == Positions::Live { 0 } else { LOCKED_MAX };
    let locks = locks(store, &ListingQuery { prefix: query.prefix.clone(), after: None, limit });
    let is_complete = locks.len() < LOCKED_MAX;
    let (tested_bytes, is_brief) = (Cell::new(0), effort == Effort::Brief && !search.is_plain());
    let is_too_much = || is_brief && tested_bytes.get() > BRIEF_BYTES_MAX;
    let is_match = |value: &Value| {
        value.object().is_some_and(|object| {
            tested_bytes.update(|bytes| bytes + object.value.len());
            let is_moving = || store.live_index().get(&object.id, now).is_some();
            is_too_much() || search.may_match(object, now) || is_moving()
        })
    };
    let matters = |(id, lock): &(ObjectId, Version)| {
        let Ok(Some(register)) = store.register(id) else { return true };
        let phase = register.lineage.ownership().map(|ownership| &ownership.phase);
        if matches!(phase, Some(OwnershipPhase::Sealed { next, .. }) if next.0 == *lock) {
            return is_match(&register.value);
        }
        // A lock that has just gone may not show in the spatial index yet.
        register.lineage.intent().filter(|intent| intent.lock == *lock).is_none_or(|intent| {
            intent.next.is_some()
                && (is_match(&register.value) || is_match(&intent.applied_to(&register.value)))
        })
    };
    let mut locked: Vec<_> = locks.into_iter().filter(matters).map(|(id, _)| id).collect();
    let (page, unreadable) = match search.is_direct() {
        true => (store.spatial_query(query, now, positions), Vec::new()),
        false if is_too_much() => (None, Vec::new()),
        false => store.search(search, now, positions, effort),
    };
    locked.extend(unreadable);
    let (page, locked) =
        if is_complete && locked.len() <= LISTED_MAX { (page, locked) } else { (None, Vec::new()) };
    let departure_age_ms = now.0.saturating_sub(store.last_departure().0);
    MemberSpatialPage { page, locked, departure_age_ms }
}

/// Tests the versions that this node has, also in its outbox. Hidden objects are never tested.
pub fn evaluate(
    store: &dyn ObjectStore,
    evaluation: &Evaluation,
    now: UnixMs,
) -> Vec<Option<bool>> {
    let verdict = |(id, version): &(ObjectId, Version)| match find(store, id, now) {
        Ok(Fetched::Live(object)) if object.version == *version && !id.is_hidden() => {
            Some(evaluation.criteria.accepts(&object.value))
        }
        _ => None,
    };
    evaluation.objects.iter().take(LISTED_MAX).map(verdict).collect()
}

/// Returns the fast writes in the outbox that fall within a listing page.
pub fn queued(
    store: &dyn ObjectStore,
    query: &ListingQuery,
    now: UnixMs,
) -> Result<QueuedWrites, StoreError> {
    let mut queued = QueuedWrites::default();
    let first = ObjectId::parse(&query.prefix).ok().filter(|id| query.covers(id));
    if let Some(id) = first
        && let Some(value) = store.outbox_entry(&id)?
    {
        queued.entries.push((id, ListingEntry::from_value(&value, now)));
    }
    // Except for the prefix itself, every match sorts after both of these.
    let mut cursor = [Some(query.prefix.as_str()), query.after.as_deref()]
        .into_iter()
        .flatten()
        .filter_map(longest_id)
        .max();
    loop {
        let page = store.outbox(cursor.as_ref(), LISTED_MAX)?;
        let Some((last, _)) = page.last() else { return Ok(queued) };
        cursor = Some(last.clone());
        for (id, value) in page {
            if queued.entries.len() >= query.limit {
                queued.next = queued.entries.last().map(|(id, _)| id.clone());
                return Ok(queued);
            }
            if query.covers(&id) {
                queued.entries.push((id, ListingEntry::from_value(&value, now)));
            } else if id.as_str() > query.prefix.as_str() && !id.as_str().starts_with(&query.prefix)
            {
                return Ok(queued);
            }
        }
    }
}

/// Returns the longest prefix of `text` that is a valid id, if any. Every id that sorts after
/// `text` also sorts after it.
fn longest_id(text: &str) -> Option<ObjectId> {
    let text = text.split(char::is_control).next().unwrap_or_default();
    let end = text.floor_char_boundary(ObjectId::BYTES_MAX);
    ObjectId::parse(text.get(..end)?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nomad_core::{spatial::SpatialQuery, world::Position};
    use nomad_doubles::ManualClock;
    use nomad_storage::MemoryStore;

    use super::*;
    use crate::test_group::persist_transaction;

    #[test]
    fn pages_name_the_locked_objects_that_they_may_lack() {
        let store = MemoryStore::new(Arc::new(ManualClock::default()));
        let ([a, b], now) = (persist_transaction(&store, true), UnixMs(0));
        let first = ListingQuery { prefix: String::new(), after: None, limit: 1 };
        let (page, locked) = list(&store, &first, now).unwrap();
        assert_eq!((page.items.len(), page.next, locked), (0, Some(a.clone()), vec![a.clone()]));

        let locked = |prefix: &str, positions| {
            let nearby = SpatialQuery {
                prefix: prefix.into(),
                ..SpatialQuery::near(Position::default(), 9)
            };
            query(&store, &nearby.into(), now, (positions, Effort::Brief)).locked
        };
        assert_eq!(locked("", Positions::Persisted), [a, b.clone()]);
        assert_eq!(locked("b", Positions::Persisted), [b]);
        assert_eq!(locked("", Positions::Live), []);
    }
}
