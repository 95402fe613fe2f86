//! Merges the members' inventories into a page of the ledger.
//!
//! Both are ordered by shard and then by id, as the registers are on disk.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixSecs,
    },
    register::shard_of,
};

/// Maximum number of replicas in a page, and of entries in an inventory.
pub const ENTRIES_MAX: usize = 1_000;

/// One member's copy of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldObject {
    pub id: ObjectId,
    pub version: Version,
    /// `None` = never.
    pub expires_at: Option<UnixSecs>,
    /// `false` for a tombstone or an expired object.
    pub is_live: bool,
}

/// A part of one member's objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub entries: Vec<HeldObject>,
    /// Whether entries follow the last one.
    pub has_more: bool,
}

/// One replica of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerReplica {
    pub node: NodeId,
    pub version: Version,
    /// `None` = never.
    pub expires_at: Option<UnixSecs>,
}

/// An object and its replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectReplicas {
    pub id: ObjectId,
    /// Not empty; sorted by node.
    pub replicas: Vec<LedgerReplica>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerPage {
    pub items: Vec<ObjectReplicas>,
    /// Exclusive cursor of the next page; `None` = last page. A page may be short or empty without
    /// being the last.
    pub next: Option<ObjectId>,
    /// The members that did not respond. Their replicas are left out.
    pub missing: BTreeSet<NodeId>,
    /// The number of entries that the members have sent for it.
    pub entries_read: u64,
}

impl LedgerPage {
    /// Returns how many objects to request from each of `members` for a page of `limit` replicas.
    pub fn share(limit: usize, members: usize) -> usize {
        (limit / members.max(1)).max(limit.min(32))
    }

    /// Merges inventories that begin at the same cursor; `None` = the member did not respond. The page
    /// has at most `limit` replicas, unless a single object has more. An object whose newest version is
    /// deleted is left out.
    pub fn merge(inventories: BTreeMap<NodeId, Option<Inventory>>, limit: usize) -> Self {
        let key = |id: &ObjectId| (shard_of(id), id.clone());
        let unfinished = inventories.values().flatten().filter(|it| it.has_more);
        // After this id, some member's objects are unknown.
        let end = unfinished.filter_map(|it| it.entries.last()).map(|held| key(&held.id)).min();
        let (mut page, mut objects) = (Self::default(), BTreeMap::<_, Vec<_>>::new());
        for (node, inventory) in inventories {
            page.missing.extend(inventory.is_none().then_some(node));
            for held in inventory.unwrap_or_default().entries {
                page.entries_read += 1;
                objects.entry(key(&held.id)).or_default().push((node, held));
            }
        }
        page.next = end.as_ref().map(|(_, id)| id.clone());
        let mut left = limit;
        let known =
            objects.into_iter().take_while(|(at, _)| end.as_ref().is_none_or(|it| at <= it));
        for ((_, id), copies) in known {
            let replicas = live_replicas(copies);
            if let Some(last) = page.items.last().filter(|_| replicas.len() > left) {
                page.next = Some(last.id.clone());
                break;
            }
            left = left.saturating_sub(replicas.len());
            page.items.extend((!replicas.is_empty()).then_some(ObjectReplicas { id, replicas }));
        }
        page
    }
}

fn live_replicas(mut copies: Vec<(NodeId, HeldObject)>) -> Vec<LedgerReplica> {
    // The tombstone of an expired object has the object's version.
    let newest = copies.iter().map(|(_, held)| (held.version, !held.is_live)).max();
    let is_deleted = newest.is_some_and(|(_, is_deleted)| is_deleted);
    copies.retain(|(_, held)| held.is_live && !is_deleted);
    let replica = |(node, HeldObject { version, expires_at, .. })| LedgerReplica {
        node,
        version,
        expires_at,
    };
    copies.into_iter().map(replica).collect()
}
