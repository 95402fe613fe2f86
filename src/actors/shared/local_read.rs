//! What this node has of an object of its group, at once: fast writes that wait here, then its replica.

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

/// The version of the encoding.
pub(crate) const VERSION: u8 = 5;

/// What a node has of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetched {
    /// The object.
    Live(Object),
    /// It is known to be deleted or expired.
    Gone(Version),
    /// It has gone to this group.
    Away(GroupName),
    /// Nothing is known of it.
    Nothing,
}

impl Fetched {
    /// Returns what a value is to a reader. One that cannot be read counts as gone.
    pub fn from_value(value: Value, now: UnixMs) -> Self {
        match value {
            Value::Live(object) if !object.is_expired(now) => Self::Live(object),
            value => value.version().map_or(Self::Nothing, Self::Gone),
        }
    }

    /// Returns its version; `None` = nothing is known.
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

    /// Returns it as a value.
    pub fn into_value(self) -> Value {
        match self {
            Self::Live(object) => Value::Live(object),
            Self::Gone(version) => Value::Tombstone(Tombstone { version }),
            Self::Away(_) | Self::Nothing => Value::Absent,
        }
    }

    /// Encodes it for another member.
    ///
    /// # Errors
    /// When it cannot be written, which is a defect of its type.
    pub fn encode(&self) -> Result<Bytes, String> {
        codec::encode(VERSION, self)
    }

    /// Decodes what another member says it has of `id`.
    ///
    /// # Errors
    /// Says what is wrong with it.
    pub fn decode(id: &ObjectId, bytes: &[u8]) -> Result<Self, String> {
        let fetched: Self = codec::decode(VERSION, bytes)?;
        match &fetched {
            Self::Live(object) if object.id != *id => Err(format!("it is about {}", object.id)),
            Self::Live(object) if !object.is_intact() => {
                Err(format!("{id} has been changed on the way: its checksum differs"))
            }
            _ => Ok(fetched),
        }
    }
}

/// Looks up an object.
///
/// # Errors
/// When the store cannot read.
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
            let reason = format!("its version {version} is not here any more");
            return Err(StoreError::Damaged { id: id.to_string(), reason });
        }
        value => value,
    };
    Ok(Fetched::from_value(newest, now))
}

/// Tells what this node knows of objects, in their order.
///
/// # Errors
/// When the store cannot read.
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

/// Returns the fast writes of a part of a listing that wait here.
///
/// # Errors
/// When the store cannot read.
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
    // What is wanted lies behind both of these, apart from the prefix itself.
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

/// Returns the longest leading part of a text that is an id, if there is one. Every id behind the text is behind it too.
fn longest_id(text: &str) -> Option<ObjectId> {
    let text = text.split(char::is_control).next().unwrap_or_default();
    let end = text.floor_char_boundary(ObjectId::BYTES_MAX);
    ObjectId::parse(text.get(..end)?).ok()
}
