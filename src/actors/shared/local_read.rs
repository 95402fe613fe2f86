//! Local reads: an object's replica on this node, merged with its fast writes in the outbox.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::rpc::codec;
use nomad_core::{
    home::{GroupName, OwnershipPhase},
    model::{
        object::{Object, ObjectId, Tier, Version},
        position::ObjectPosition,
        time::UnixMs,
    },
    read::listing::{LISTED_MAX, ListingEntry, ListingQuery, QueuedWrites},
    register::{Tombstone, Value},
};
use nomad_ports::{ObjectStore, object_store::StoreError};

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
        codec::encode(codec::WIRE_VERSION, self)
    }

    /// Decodes another member's response for `id`, and verifies its id and checksum.
    pub fn decode(id: &ObjectId, bytes: &[u8]) -> Result<Self, String> {
        let fetched: Self = codec::decode(codec::WIRE_VERSION, bytes)?;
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
    let (queued, moved) = (store.outbox_entry(id)?, store.outbox_move(id)?);
    if queued.is_none()
        && moved.is_none()
        && let Some(object) = store.get(Tier::Group, id, now)?
    {
        return Ok(Fetched::Live(object));
    }
    let register = store.register(id)?.unwrap_or_default();
    let gone_to = register.history.ownership().and_then(|ownership| match &ownership.phase {
        OwnershipPhase::Transferred { to, .. } => Some(GroupName::clone(to)),
        OwnershipPhase::Open | OwnershipPhase::Sealed { .. } => None,
    });
    if let (None, Some(to)) = (&queued, gone_to) {
        return Ok(Fetched::Away(to));
    }
    let newest = register.value.merged(queued.unwrap_or_default());
    let newest = match newest {
        Value::Live(object) if moved.is_some() && !object.is_expired(now) => {
            let position = ObjectPosition::newer(object.position, moved.map(Box::new));
            Value::Live(Object { position, ..object })
        }
        Value::Damaged(version) | Value::Unrecoverable(version) => {
            let reason = format!("its version {version} is no longer readable on this node");
            return Err(StoreError::Damaged { id: id.to_string(), reason });
        }
        value => value,
    };
    Ok(Fetched::from_value(newest, now))
}

/// Like [`find`], but with the object's live position if that is newer.
pub fn find_live(
    store: &dyn ObjectStore,
    id: &ObjectId,
    now: UnixMs,
) -> Result<Fetched, StoreError> {
    let mut found = find(store, id, now)?;
    if let Fetched::Live(Object { position: position @ Some(_), .. }) = &mut found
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
