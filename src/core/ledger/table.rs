//! The ledger's data: entries by bucket and id, and one digest per member.
//!
//! A million objects with three replicas each and 20-byte ids take about 120 MB (see
//! `size_of_a_million_objects_is_bounded`). Long operations, such as forgetting a member with a
//! million objects, proceed a few buckets at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{LedgerObject, LedgerSlot};
use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixSecs,
    },
    repair::digest::{BUCKETS, BucketSet, Digest, Fingerprint, bucket_of},
};

/// One member's copy of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldObject {
    pub id: ObjectId,
    pub version: Version,
    /// `None` = never.
    pub expires_at: Option<UnixSecs>,
}

/// The result of [`Ledger::add`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddOutcome {
    /// The entry was unknown.
    New,
    /// It replaced an older version.
    Newer,
    /// The same version was known; nothing changed.
    Duplicate,
    /// A newer version is known; nothing changed.
    Older,
    /// The member is not tracked; nothing changed.
    UnknownMember,
}

/// One replica of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerReplica {
    pub node: NodeId,
    pub version: Version,
    /// `None` = never.
    pub expires_at: Option<UnixSecs>,
}

/// An object and its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectReplicas {
    pub id: ObjectId,
    /// Not empty; sorted by node.
    pub replicas: Vec<LedgerReplica>,
}

/// A page of the ledger, ordered by bucket and then by id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerPage {
    pub items: Vec<ObjectReplicas>,
    /// Exclusive cursor of the next page; `None` = last page. A page may be short or empty without
    /// being the last.
    pub next: Option<String>,
}

/// A page of one member's objects, in ledger order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub entries: Vec<HeldObject>,
    /// Exclusive cursor of the next page; `None` = last page.
    pub next: Option<ObjectId>,
}

/// Replication totals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LedgerTotals {
    pub objects: u64,
    /// Objects whose newest version has too few replicas.
    pub under_replicated: u64,
}

/// A slot: a tracked member, or free.
#[derive(Debug, Default)]
struct LedgerMember {
    node: Option<NodeId>,
    digest: Digest,
    /// For a forgotten member: the next bucket to purge.
    purged_to: Option<u16>,
}

/// Maximum number of entries visited for one page.
const VISITS_MAX: usize = 20_000;

#[derive(Debug)]
pub struct Ledger {
    buckets: Vec<Vec<LedgerObject>>, // invariant: BUCKETS of them, each sorted by id
    slots: Vec<LedgerMember>,
    slot_by_node: BTreeMap<NodeId, LedgerSlot>,
    objects: u64,
    hints: Hints,
}

/// Cache of each object's last position in its bucket, keyed by a hash of the id. Every replica
/// reports every write, and each binary search step has to fetch an id from memory. A hint may be
/// wrong.
#[derive(Debug)]
struct Hints(Vec<u16>);

impl Hints {
    const COUNT: usize = 1 << 16;

    /// Like [`find`], but tries the hint first.
    fn find(&mut self, entries: &[LedgerObject], id: &str) -> Result<usize, usize> {
        let index = xxh3_64(id.as_bytes()) as usize % Self::COUNT;
        let Some(hint) = self.0.get_mut(index) else { return find(entries, id) };
        if entries.get(usize::from(*hint)).is_some_and(|entry| entry.id.as_str() == id) {
            return Ok(usize::from(*hint));
        }
        let found @ (Ok(at) | Err(at)) = find(entries, id);
        *hint = at as u16;
        found
    }
}

impl Default for Ledger {
    fn default() -> Self {
        let mut buckets = Vec::new();
        buckets.resize_with(usize::from(BUCKETS), Vec::new);
        let hints = Hints(vec![0; Hints::COUNT]);
        Self { buckets, slots: Vec::new(), slot_by_node: BTreeMap::new(), objects: 0, hints }
    }
}

fn find(entries: &[LedgerObject], id: &str) -> Result<usize, usize> {
    entries.binary_search_by(|entry| entry.id.as_str().cmp(id))
}

impl Ledger {
    /// Tracks exactly these members. Entries of others are hidden at once, and freed by
    /// [`purge`](Self::purge).
    pub fn set_members(&mut self, members: &BTreeSet<NodeId>) {
        let gone: Vec<_> =
            self.slot_by_node.keys().filter(|node| !members.contains(node)).copied().collect();
        for node in gone {
            self.slot_by_node.remove(&node).iter().for_each(|slot| self.release_slot(*slot));
        }
        for node in members {
            if !self.slot_by_node.contains_key(node) {
                self.assign_slot(*node);
            }
        }
    }

    /// Returns the tracked members.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.slot_by_node.keys()
    }

    /// Drops a member's entries but continues to track it. Returns whether it had any.
    pub fn forget(&mut self, node: NodeId) -> bool {
        let Some(slot) = self.slot_by_node.get(&node).copied() else { return false };
        let held =
            self.slots.get(usize::from(slot)).is_some_and(|member| member.digest.root().count > 0);
        if held {
            self.release_slot(slot);
            self.assign_slot(node);
        }
        held
    }

    fn release_slot(&mut self, slot: LedgerSlot) {
        if let Some(member) = self.slots.get_mut(usize::from(slot)) {
            let is_empty = member.digest.root().count == 0;
            *member =
                LedgerMember { purged_to: (!is_empty).then_some(0), ..LedgerMember::default() };
        }
    }

    fn assign_slot(&mut self, node: NodeId) {
        let is_free = |member: &LedgerMember| member.node.is_none() && member.purged_to.is_none();
        let at = self.slots.iter().position(is_free).unwrap_or(self.slots.len());
        let Ok(slot) = LedgerSlot::try_from(at) else { return };
        let member = LedgerMember { node: Some(node), ..LedgerMember::default() };
        match self.slots.get_mut(at) {
            Some(entry) => *entry = member,
            None => self.slots.push(member),
        }
        self.slot_by_node.insert(node, slot);
    }

    /// Frees the entries of forgotten members in at most `buckets` buckets. Returns whether more
    /// remain.
    pub fn purge(&mut self, buckets: u16) -> bool {
        let Some(slot) = self.slots.iter().position(|member| member.purged_to.is_some()) else {
            return false;
        };
        let Some(member) = self.slots.get_mut(slot) else { return false };
        let from = member.purged_to.unwrap_or_default();
        let until = from.saturating_add(buckets.max(1)).min(BUCKETS);
        member.purged_to = (until < BUCKETS).then_some(until);
        let slot = slot as LedgerSlot;
        for entries in self.buckets.iter_mut().take(usize::from(until)).skip(usize::from(from)) {
            let before = entries.len();
            entries.retain_mut(|entry| !entry.remove(slot).1);
            self.objects -= (before - entries.len()) as u64;
            if entries.len() < entries.capacity() / 2 {
                entries.shrink_to_fit();
            }
        }
        self.slots.iter().any(|member| member.purged_to.is_some())
    }

    /// Applies any node's report about a member. Only a new object or a newer version has an
    /// effect.
    pub fn add(&mut self, node: NodeId, held: HeldObject) -> AddOutcome {
        if !self.slot_by_node.contains_key(&node) {
            return AddOutcome::UnknownMember;
        }
        let added = match self.held(node, &held.id) {
            None => AddOutcome::New,
            Some(known) if known.version < held.version => AddOutcome::Newer,
            Some(known) if known.version == held.version => AddOutcome::Duplicate,
            Some(_) => AddOutcome::Older,
        };
        if matches!(added, AddOutcome::New | AddOutcome::Newer) {
            self.set(node, held);
        }
        added
    }

    /// Applies a member's report about itself. The version may go backwards, when the decided value
    /// replaces one that only a minority had accepted. Returns whether the ledger changed.
    pub fn set(&mut self, node: NodeId, held: HeldObject) -> bool {
        let Some(slot) = self.slot_by_node.get(&node).copied() else { return false };
        let HeldObject { id, version, expires_at } = held;
        let bucket = bucket_of(id.as_str());
        let (Some(entries), Some(member)) =
            (self.buckets.get_mut(usize::from(bucket)), self.slots.get_mut(usize::from(slot)))
        else {
            return false;
        };
        let new = Fingerprint::from_version(id.as_str(), version);
        match self.hints.find(entries, id.as_str()) {
            Ok(at) => {
                let Some(entry) = entries.get_mut(at) else { return false };
                match entry.set(slot, version, expires_at) {
                    Some(old) if old == version => return false,
                    Some(old) => {
                        member.digest.remove(bucket, Fingerprint::from_version(id.as_str(), old));
                    }
                    None => {}
                }
                member.digest.add(bucket, new);
            }
            Err(at) => {
                member.digest.add(bucket, new);
                if entries.len() == entries.capacity() {
                    // Doubling would leave a quarter of the memory unused on average.
                    entries.reserve_exact(entries.len() / 8 + 4);
                }
                entries.insert(at, LedgerObject::new(id, slot, version, expires_at));
                self.objects += 1;
            }
        }
        true
    }

    /// Applies a member's report that it no longer holds an object. Returns whether the ledger
    /// changed.
    pub fn remove(&mut self, node: NodeId, id: &str) -> bool {
        let Some(slot) = self.slot_by_node.get(&node).copied() else { return false };
        let bucket = bucket_of(id);
        let (Some(entries), Some(member)) =
            (self.buckets.get_mut(usize::from(bucket)), self.slots.get_mut(usize::from(slot)))
        else {
            return false;
        };
        let Ok(at) = find(entries, id) else { return false };
        let Some((Some(old), is_last)) = entries.get_mut(at).map(|entry| entry.remove(slot)) else {
            return false;
        };
        member.digest.remove(bucket, Fingerprint::from_version(id, old));
        if is_last {
            entries.remove(at);
            self.objects -= 1;
        }
        true
    }

    /// Replaces a member's entries in these buckets, in the id range `(after, until]`, with
    /// `entries`. Returns the number of changed objects.
    pub fn reconcile(
        &mut self,
        node: NodeId,
        buckets: Range<u16>,
        after: Option<&ObjectId>,
        until: Option<&ObjectId>,
        entries: Vec<HeldObject>,
    ) -> usize {
        let Some(slot) = self.slot_by_node.get(&node).copied() else { return 0 };
        let listed: BTreeSet<&str> = entries.iter().map(|held| held.id.as_str()).collect();
        let mut gone = Vec::new();
        for bucket in buckets {
            let held = self.buckets.get(usize::from(bucket)).map_or(&[][..], Vec::as_slice);
            let from = after.map_or(0, |id| held.partition_point(|entry| entry.id <= *id));
            let part =
                held.iter().skip(from).take_while(|entry| until.is_none_or(|id| entry.id <= *id));
            let missing = part.filter(|entry| {
                entry.held_by(slot).is_some() && !listed.contains(entry.id.as_str())
            });
            gone.extend(missing.map(|entry| entry.id.clone()));
        }
        let mut changed = 0;
        for id in gone {
            changed += usize::from(self.remove(node, id.as_str()));
        }
        for held in entries {
            changed += usize::from(self.set(node, held));
        }
        changed
    }

    /// Removes the replicas in these buckets that have expired at `now`. Returns their number.
    pub fn sweep(&mut self, buckets: Range<u16>, now: UnixSecs) -> usize {
        let mut swept = Vec::new();
        for bucket in buckets {
            let entries = self.buckets.get(usize::from(bucket)).map_or(&[][..], Vec::as_slice);
            for entry in entries {
                let expired = entry.holdings().filter(|held| held.is_expired(now));
                let slots = expired.flat_map(|held| held.by());
                let nodes = slots.filter_map(|slot| self.slots.get(usize::from(*slot))?.node);
                swept.extend(nodes.map(|node| (node, entry.id.clone())));
            }
        }
        swept.iter().filter(|(node, id)| self.remove(*node, id.as_str())).count()
    }

    /// Returns a member's copy of an object, even if expired.
    pub fn held(&self, node: NodeId, id: &ObjectId) -> Option<HeldObject> {
        let slot = *self.slot_by_node.get(&node)?;
        let entries = self.buckets.get(usize::from(bucket_of(id.as_str())))?;
        let entry = entries.get(find(entries, id.as_str()).ok()?)?;
        let held = entry.held_by(slot)?;
        Some(HeldObject { id: id.clone(), version: held.version, expires_at: held.expires_at() })
    }

    fn live_replicas(&self, entry: &LedgerObject, now: UnixSecs) -> Vec<LedgerReplica> {
        let mut replicas = Vec::new();
        for held in entry.holdings().filter(|held| !held.is_expired(now)) {
            let nodes =
                held.by().iter().filter_map(|slot| self.slots.get(usize::from(*slot))?.node);
            let (version, expires_at) = (held.version, held.expires_at());
            replicas.extend(nodes.map(|node| LedgerReplica { node, version, expires_at }));
        }
        replicas.sort_unstable_by_key(|replica| replica.node);
        replicas
    }

    /// Returns the page after an id, without replicas that have expired at `now`. It has at most
    /// `limit` replicas, unless a single object has more.
    pub fn page(&self, after: Option<&str>, limit: usize, now: UnixSecs) -> LedgerPage {
        let (mut page, mut replicas) = (LedgerPage::default(), 0);
        let mut last = None;
        for (visits, entry) in self.entries(after, None).enumerate() {
            let of_entry = self.live_replicas(entry, now);
            let is_full = !page.items.is_empty() && replicas + of_entry.len() > limit;
            if is_full || visits == VISITS_MAX {
                page.next = last;
                return page;
            }
            replicas += of_entry.len();
            if !of_entry.is_empty() {
                page.items.push(ObjectReplicas { id: entry.id.clone(), replicas: of_entry });
            }
            last = Some(entry.id.as_str().to_owned());
        }
        page
    }

    /// Returns at most `limit` of a member's objects in these buckets, including expired ones.
    pub fn inventory(
        &self,
        node: NodeId,
        buckets: &BucketSet,
        after: Option<&ObjectId>,
        limit: usize,
    ) -> Inventory {
        let mut part = Inventory::default();
        let Some(slot) = self.slot_by_node.get(&node).copied() else { return part };
        let mut last = None;
        let after = after.map(ObjectId::as_str);
        for (visits, entry) in self.entries(after, Some(buckets)).enumerate() {
            if part.entries.len() == limit || visits == VISITS_MAX {
                part.next = last;
                return part;
            }
            if let Some(held) = entry.held_by(slot) {
                let (version, expires_at) = (held.version, held.expires_at());
                part.entries.push(HeldObject { id: entry.id.clone(), version, expires_at });
            }
            last = Some(entry.id.clone());
        }
        part
    }

    /// Iterates over the entries after an id, in these buckets or in all.
    fn entries<'a>(
        &'a self,
        after: Option<&str>,
        within: Option<&'a BucketSet>,
    ) -> impl Iterator<Item = &'a LedgerObject> {
        let first = after.map_or(0, bucket_of);
        let skip = after.and_then(|id| {
            let entries = self.buckets.get(usize::from(first))?;
            Some(entries.partition_point(|entry| entry.id.as_str() <= id))
        });
        let buckets = (0..BUCKETS).zip(&self.buckets).skip(usize::from(first));
        let wanted = move |bucket: &u16| within.is_none_or(|within| within.contains(*bucket));
        let buckets = buckets.filter(move |(bucket, _)| wanted(bucket));
        buckets.flat_map(move |(bucket, entries)| {
            let skip = skip.filter(|_| bucket == first).unwrap_or_default();
            entries.iter().skip(skip)
        })
    }

    /// Counts the objects in these buckets that have not expired at `now`, and the under-replicated
    /// ones: those whose newest version is at most `cutoff` and has fewer than `wanted` replicas.
    /// Appends under-replicated ids to `found`, up to a length of `found_max`.
    pub fn count_objects(
        &self,
        buckets: Range<u16>,
        (wanted, cutoff, now): (usize, Version, UnixSecs),
        found: &mut Vec<ObjectId>,
        found_max: usize,
    ) -> LedgerTotals {
        let mut totals = LedgerTotals::default();
        let buckets = buckets.filter_map(|bucket| self.buckets.get(usize::from(bucket)));
        let is_tracked = |slot: &&LedgerSlot| {
            self.slots.get(usize::from(**slot)).is_some_and(|member| member.node.is_some())
        };
        for entry in buckets.flatten() {
            let counted =
                entry.holdings().map(|held| (held.by().iter().filter(is_tracked).count(), held));
            let tracked = counted.filter(|(count, _)| *count > 0);
            let Some((count, newest)) = tracked.max_by_key(|(_, held)| held.version) else {
                continue;
            };
            if newest.is_expired(now) {
                continue;
            }
            totals.objects += 1;
            if count < wanted && newest.version <= cutoff {
                totals.under_replicated += 1;
                if found.len() < found_max {
                    found.push(entry.id.clone());
                }
            }
        }
        totals
    }

    /// Returns a member's digest; `None` if the member is not tracked.
    pub fn digest(&self, node: &NodeId) -> Option<&Digest> {
        let slot = self.slot_by_node.get(node)?;
        Some(&self.slots.get(usize::from(*slot))?.digest)
    }

    /// Returns the number of objects, including those of forgotten members that are not purged yet.
    pub fn objects(&self) -> u64 {
        self.objects
    }

    /// Returns the number of replicas over all members.
    pub fn holdings(&self) -> u64 {
        let slots = self.slots.iter().filter(|member| member.node.is_some());
        slots.map(|member| member.digest.root().count).sum()
    }
}

#[cfg(test)]
mod tests;
