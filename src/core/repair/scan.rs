//! One pass over the registers of a node: what it shares with each other member, and what can be cleared away.

use std::collections::{BTreeMap, BTreeSet};

use super::{PART_MAX, RegisterCursor, SharedPart, SharedRegister};
use crate::{
    group::view::{Liveness, View},
    home::HomeEpoch,
    model::{
        checksum::Checksum,
        node_id::NodeId,
        object::{ObjectId, Version},
    },
    register::{Ballot, SHARDS, replicas},
    repair::digest::{BucketSet, Digest, Fingerprint, bucket_of},
};

/// The most registers that one survey names for clearing.
pub const GC_CANDIDATES_MAX: usize = 4_096;

/// The most objects that one survey names of which other groups have still to hear. Fewer are moved at a time.
const PENDING_TRANSFERS_MAX: usize = 4_096;

/// The most registers that are read at a time.
const READ_MAX: usize = 1_000;
/// The most registers that one part of a walk looks at.
const VISITS_MAX: usize = 20_000;

/// The stable configuration that replica sets are taken from, seen from one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairScope {
    /// This node.
    pub this: NodeId,
    /// The group.
    pub group: String,
    /// The epoch.
    pub epoch: u64,
    /// The members.
    pub members: BTreeSet<NodeId>,
    /// How many of them keep each object.
    pub replication_factor: u32,
    /// Up to which number registers may be forgotten (home rule 9).
    pub home_floor: HomeEpoch,
}

impl RepairScope {
    /// Reads it from a view, with the members that answer. `None` without a group and while one changes: the rescan of the
    /// change does what a repair would do.
    pub fn from_view(view: &View) -> Option<(Self, BTreeSet<NodeId>)> {
        let table = view.group()?;
        let configuration = table.configuration();
        let this = view.this.node;
        if configuration.is_joint() || !configuration.members.contains(&this) {
            return None;
        }
        let alive = |node: &&NodeId| view.observation(node).liveness == Liveness::Alive;
        let alive = configuration.members.iter().filter(alive).copied().collect();
        let scope = Self {
            this,
            group: table.name.clone(),
            epoch: configuration.epoch,
            members: configuration.members.clone(),
            replication_factor: configuration.replication_factor,
            home_floor: configuration.home_floor(),
        };
        Some((scope, alive))
    }

    /// Returns the members that keep an object, best first.
    pub fn replicas(&self, id: &ObjectId) -> Vec<NodeId> {
        replicas(id, &self.members, self.replication_factor)
    }

    /// Tells whether this node and another one both keep an object.
    pub fn shares(&self, id: &ObjectId, other: NodeId) -> bool {
        let replicas = self.replicas(id);
        replicas.contains(&self.this) && replicas.contains(&other)
    }

    /// Tells whether this node is the one to look after an object: the first replica that answers. Two members may both
    /// take it on for a moment; that costs a round and does no harm.
    pub fn is_responsible_for(&self, id: &ObjectId, alive: &BTreeSet<NodeId>) -> bool {
        let replicas = self.replicas(id);
        let first = replicas.iter().find(|node| **node == self.this || alive.contains(node));
        first == Some(&self.this)
    }
}

/// What a survey looks at of one register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanHead {
    /// The object.
    pub id: ObjectId,
    /// Under which ballot its value was accepted.
    pub accepted: Ballot,
    /// The version of the value; `None` = there never was one.
    pub version: Option<Version>,
    /// Its checksum.
    pub checksum: Option<Checksum>,
    /// Whether it is an object, and no tombstone.
    pub is_live: bool,
    /// The least floor at which it may be forgotten when it is none; `None` = at none.
    pub forgotten_from: Option<HomeEpoch>,
    /// Whether other groups have still to hear of it.
    pub has_pending_transfer: bool,
}

/// A register that can go once every replica has the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GcCandidate {
    /// The object.
    pub id: ObjectId,
    /// The version of the tombstone; [`Version::default`] = there never was an object.
    pub version: Version,
}

/// What a pass has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisterScan {
    /// For each other member the digest of what both share.
    pub shared: BTreeMap<NodeId, Digest>,
    /// Registers that this node should clear away, at most [`GC_CANDIDATES_MAX`].
    pub gc_candidates: Vec<GcCandidate>,
    /// Whether there are more of those.
    pub has_more_gc_candidates: bool,
    /// Objects of which other groups have still to hear, and that this node looks after.
    pub pending_transfers: Vec<ObjectId>,
    /// How many registers there are.
    pub registers: u64,
}

impl RegisterScan {
    /// Passes over all registers. `read` returns those of a shard behind an id, sorted, at most so many; none = there are no
    /// more.
    ///
    /// # Errors
    /// As `read`.
    pub fn run<E>(
        scope: &RepairScope,
        alive: &BTreeSet<NodeId>,
        mut read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
    ) -> Result<Self, E> {
        let mut scan = Self::begin(scope);
        for shard in 0..SHARDS {
            let mut after = None;
            loop {
                let heads = read(shard, after.as_ref(), READ_MAX)?;
                let Some(last) = heads.last() else { break };
                after = Some(last.id.clone());
                heads.into_iter().for_each(|head| scan.add(scope, alive, head));
            }
        }
        Ok(scan)
    }

    fn begin(scope: &RepairScope) -> Self {
        let others = scope.members.iter().filter(|node| **node != scope.this);
        Self { shared: others.map(|node| (*node, Digest::default())).collect(), ..Self::default() }
    }

    fn add(&mut self, scope: &RepairScope, alive: &BTreeSet<NodeId>, head: ScanHead) {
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
        if head.has_pending_transfer && has_capacity && scope.is_responsible_for(&head.id, alive) {
            self.pending_transfers.push(head.id.clone());
        }
        let may_go = head.forgotten_from.is_some_and(|least| least <= scope.home_floor);
        if !head.is_live && may_go && scope.is_responsible_for(&head.id, alive) {
            if self.gc_candidates.len() < GC_CANDIDATES_MAX {
                let version = head.version.unwrap_or_default();
                self.gc_candidates.push(GcCandidate { id: head.id, version });
            } else {
                self.has_more_gc_candidates = true;
            }
        }
    }
}

/// Reads a part of the registers that this node and another one share, in these buckets and behind a place. `read` is as for
/// [`RegisterScan::run`].
///
/// # Errors
/// As `read`.
pub fn walk<E>(
    scope: &RepairScope,
    other: NodeId,
    buckets: &BucketSet,
    from: &RegisterCursor,
    mut read: impl FnMut(u8, Option<&ObjectId>, usize) -> Result<Vec<ScanHead>, E>,
) -> Result<SharedPart, E> {
    let (mut part, mut cursor, mut visits) = (SharedPart::default(), from.clone(), 0);
    while cursor.shard < SHARDS {
        let heads = read(cursor.shard, cursor.after.as_ref(), READ_MAX)?;
        if heads.is_empty() {
            cursor = RegisterCursor { shard: cursor.shard + 1, after: None };
            continue;
        }
        for head in heads {
            if part.registers.len() == PART_MAX || visits == VISITS_MAX {
                part.next = Some(cursor);
                return Ok(part);
            }
            visits += 1;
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
