//! A scan of a node's registers: computes the digest shared with each other member, and finds
//! garbage collection candidates.

use std::collections::{BTreeMap, BTreeSet};

use super::{PART_MAX, RegisterCursor, SharedPart, SharedRegister};
use crate::{
    group::{
        layout::{Layout, Zones},
        table::Configuration,
        view::{Liveness, View},
    },
    home::HomeEpoch,
    home::holder::RECORD_TTL_MS,
    model::{
        checksum::Checksum,
        hlc,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::{Ballot, SHARDS, is_forced},
    repair::digest::{BucketSet, Digest, Fingerprint, bucket_of},
};

/// Maximum number of garbage collection candidates per scan, or per part of a resumed one.
pub const GC_CANDIDATES_MAX: usize = 4_096;

/// Maximum number of pending transfers per scan. Fewer than this are in progress at a time.
const PENDING_TRANSFERS_MAX: usize = 4_096;

/// Maximum number of registers per store read.
const READ_MAX: usize = 1_000;
/// Maximum number of registers visited for one page of a walk.
const VISITS_MAX: usize = 20_000;
/// The same for one part of a resumed scan.
const RESUMED_VISITS_MAX: u64 = 200_000;

/// The stable configuration that defines the replica sets, from one member's point of view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairScope {
    pub this: NodeId,
    pub group: String,
    pub epoch: u64,
    pub members: BTreeSet<NodeId>,
    pub replication_factor: u32,
    pub zones: Zones,
    /// Registers whose home epochs are at or below this may be purged (home rule 9).
    pub home_floor: HomeEpoch,
    /// The forced changes of a standalone group, whose excluded members may return (rule 28).
    pub forced: Vec<Configuration>,
}

impl RepairScope {
    /// Returns the scope and the live members. `None` without a group, and in a joint
    /// configuration, where the rescan does the work of a repair.
    pub fn from_view(view: &View) -> Option<(Self, BTreeSet<NodeId>)> {
        let table = view.group()?;
        let configuration = table.configuration();
        let this = view.this.node;
        if configuration.is_joint() || !configuration.members.contains(&this) {
            return None;
        }
        let alive = |node: &&NodeId| view.observation(node).liveness == Liveness::Alive;
        let alive = configuration.members.iter().filter(alive).copied().collect();
        let is_awaited = |it: &&Configuration| !configuration.is_federated() && it.is_forced();
        let scope = Self {
            this,
            group: table.name.clone(),
            epoch: configuration.epoch,
            members: configuration.members.clone(),
            replication_factor: configuration.replication_factor,
            zones: configuration.zones.clone(),
            home_floor: configuration.home_floor(),
            forced: table.chain.iter().filter(is_awaited).cloned().collect(),
        };
        Some((scope, alive))
    }

    /// Returns whether a tombstone must stay, because an excluded member could bring its object back. It
    /// stays as long as a directory would remember the delete.
    fn retains(&self, id: &ObjectId, version: Version, now: UnixMs) -> bool {
        now.0 < hlc::to_wall(version).0.saturating_add(RECORD_TTL_MS)
            && self.forced.iter().any(|change| is_forced(id, change))
    }

    /// Returns an object's replicas in rank order.
    pub fn replicas(&self, id: &ObjectId) -> Vec<NodeId> {
        let Self { members, replication_factor, zones, .. } = self;
        Layout { members, replication_factor: *replication_factor, zones }.replicas(id)
    }

    /// Returns whether this node and `other` are both replicas of an object.
    pub fn shares(&self, id: &ObjectId, other: NodeId) -> bool {
        let replicas = self.replicas(id);
        replicas.contains(&self.this) && replicas.contains(&other)
    }

    /// Returns whether this node is the object's first live replica. Two members may briefly both
    /// think so, which is harmless and costs one round.
    pub fn is_responsible_for(&self, id: &ObjectId, alive: &BTreeSet<NodeId>) -> bool {
        let replicas = self.replicas(id);
        let first = replicas.iter().find(|node| **node == self.this || alive.contains(node));
        first == Some(&self.this)
    }
}

/// The register metadata that a scan reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanHead {
    pub id: ObjectId,
    /// The accepted ballot.
    pub accepted: Ballot,
    /// `None` = the value is absent.
    pub version: Option<Version>,
    pub checksum: Option<Checksum>,
    /// Whether the value is an object rather than a tombstone.
    pub is_live: bool,
    /// The lowest home floor at which the register may be purged, if it is not live; `None` =
    /// never.
    pub forgotten_from: Option<HomeEpoch>,
    /// Whether a cross-group operation on the object is unfinished.
    pub has_pending_transfer: bool,
    /// The time of a tombstone's latest idempotency record.
    pub last_recorded_at: Option<UnixMs>,
}

/// A register that can be purged once every replica has the same value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcCandidate {
    pub id: ObjectId,
    /// The tombstone's version; [`Version::default`] = the object never existed.
    pub version: Version,
    /// See [`ScanHead::last_recorded_at`].
    pub last_recorded_at: Option<UnixMs>,
}

/// The result of a scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisterScan {
    /// For each other member, the digest of the registers shared with it.
    pub shared: BTreeMap<NodeId, Digest>,
    /// The registers that this node should purge, at most [`GC_CANDIDATES_MAX`].
    pub gc_candidates: Vec<GcCandidate>,
    /// Set if the search has ended early: the position after which further candidates may follow.
    pub gc_next: Option<RegisterCursor>,
    /// Objects with an unfinished cross-group operation, first those for which this node is
    /// responsible. The others count too, since only this replica may have accepted their seal.
    pub pending_transfers: Vec<ObjectId>,
    /// Number of registers scanned.
    pub registers: u64,
}

impl RegisterScan {
    /// Scans all registers at once. `read` is as for [`advance`](Self::advance).
    #[cfg(test)]
    pub fn run<E>(
        scope: &RepairScope,
        alive: &BTreeSet<NodeId>,
        now: UnixMs,
        read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
    ) -> Result<Self, E> {
        let mut scan = Self::begin(scope);
        scan.advance(scope, alive, now, RegisterCursor::default(), usize::MAX, read)?;
        Ok(scan)
    }

    /// Scans up to `count` registers after `cursor`, and returns where to continue; `None` at the end.
    /// `read(shard, after, limit)` returns a shard's next registers sorted by id; an empty page ends the shard.
    pub fn advance<E>(
        &mut self,
        scope: &RepairScope,
        alive: &BTreeSet<NodeId>,
        now: UnixMs,
        mut cursor: RegisterCursor,
        mut count: usize,
        mut read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
    ) -> Result<Option<RegisterCursor>, E> {
        while cursor.shard < SHARDS {
            if count == 0 {
                return Ok(Some(cursor));
            }
            let heads = read(cursor.shard, cursor.after.as_ref(), READ_MAX.min(count))?;
            cursor.after = heads.last().map(|last| last.id.clone());
            cursor.shard += u8::from(heads.is_empty());
            count -= heads.len();
            heads.into_iter().for_each(|head| self.add(scope, alive, now, head));
        }
        self.pending_transfers.sort_by_cached_key(|id| !scope.is_responsible_for(id, alive));
        Ok(None)
    }

    /// Continues the search for candidates after `from`, until the list is full again or a part is read. Computes no digests.
    pub fn resume<E>(
        scope: &RepairScope,
        alive: &BTreeSet<NodeId>,
        now: UnixMs,
        from: RegisterCursor,
        mut read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
    ) -> Result<Self, E> {
        let (mut scan, mut cursor) = (Self::default(), from);
        while cursor.shard < SHARDS && scan.gc_next.is_none() {
            let heads = read(cursor.shard, cursor.after.as_ref(), READ_MAX)?;
            cursor = match heads.last() {
                Some(last) => RegisterCursor::of(&last.id),
                None => RegisterCursor { shard: cursor.shard + 1, after: None },
            };
            scan.registers += heads.len() as u64;
            heads.into_iter().for_each(|head| scan.add_candidate(scope, alive, now, head));
            if scan.registers >= RESUMED_VISITS_MAX {
                scan.gc_next.get_or_insert(cursor.clone());
            }
        }
        Ok(scan)
    }

    pub fn begin(scope: &RepairScope) -> Self {
        let others = scope.members.iter().filter(|node| **node != scope.this);
        Self { shared: others.map(|node| (*node, Digest::default())).collect(), ..Self::default() }
    }

    fn add(&mut self, scope: &RepairScope, alive: &BTreeSet<NodeId>, now: UnixMs, head: ScanHead) {
        self.registers += 1;
        if head.version.is_some() {
            let replicas = scope.replicas(&head.id);
            if replicas.contains(&scope.this) {
                let bucket = bucket_of(head.id.as_str());
                let print =
                    Fingerprint::from_register(head.id.as_str(), head.accepted, head.checksum);
                for node in replicas {
                    if let Some(digest) = self.shared.get_mut(&node) {
                        digest.add(bucket, print);
                    }
                }
            }
        }
        let has_capacity = self.pending_transfers.len() < PENDING_TRANSFERS_MAX;
        if head.has_pending_transfer && has_capacity {
            self.pending_transfers.push(head.id.clone());
        }
        self.add_candidate(scope, alive, now, head);
    }

    /// Keeps the tombstones of objects that still have a live position. Only its tombstone tells the next object with
    /// that id to ignore the position (rule 12).
    #[must_use]
    pub fn keeping_tombstones_of(mut self, has_live_position: impl Fn(&ObjectId) -> bool) -> Self {
        self.gc_candidates.retain(|candidate| !has_live_position(&candidate.id));
        self
    }

    fn add_candidate(
        &mut self,
        scope: &RepairScope,
        alive: &BTreeSet<NodeId>,
        now: UnixMs,
        head: ScanHead,
    ) {
        let may_go = head.forgotten_from.is_some_and(|least| least <= scope.home_floor);
        let version = head.version.unwrap_or_default();
        if !head.is_live
            && may_go
            && self.gc_next.is_none()
            && scope.is_responsible_for(&head.id, alive)
            && !scope.retains(&head.id, version, now)
        {
            let is_last = self.gc_candidates.len() + 1 == GC_CANDIDATES_MAX;
            self.gc_next = is_last.then(|| RegisterCursor::of(&head.id));
            let ScanHead { id, last_recorded_at, .. } = head;
            self.gc_candidates.push(GcCandidate { id, version, last_recorded_at });
        }
    }
}

/// Reads the page after `from` of the registers in `buckets` that this node shares with `other`.
/// `read` is as for [`RegisterScan::advance`].
pub fn walk<E>(
    scope: &RepairScope,
    other: NodeId,
    buckets: &BucketSet,
    from: &RegisterCursor,
    mut read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
) -> Result<SharedPart, E> {
    let (mut part, mut cursor, mut visits) = (SharedPart::default(), from.clone(), 0);
    while cursor.shard < SHARDS {
        // No register is read that the page could not take.
        let limit = READ_MAX.min(PART_MAX - part.registers.len()).min(VISITS_MAX - visits);
        if limit == 0 {
            part.next = Some(cursor);
            break;
        }
        let heads = read(cursor.shard, cursor.after.as_ref(), limit)?;
        if heads.is_empty() {
            cursor = RegisterCursor { shard: cursor.shard + 1, after: None };
        }
        visits += heads.len();
        for head in heads {
            cursor.after = Some(head.id.clone());
            let is_wanted = head.version.is_some() && buckets.contains(bucket_of(head.id.as_str()));
            if is_wanted && scope.shares(&head.id, other) {
                let ScanHead { id, accepted, checksum, .. } = head;
                part.registers.push(SharedRegister { id, accepted, checksum });
            }
        }
    }
    Ok(part)
}
