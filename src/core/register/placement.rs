//! Replica placement and quorums. Placement is the same on every node and must never change, or
//! existing objects would not be found.

use std::{cmp::Reverse, collections::BTreeSet};

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    boot::acks_needed,
    group::{
        layout::{Layout, Zones},
        table::{Configuration, OldConfiguration},
    },
    model::{node_id::NodeId, object::ObjectId},
};

/// Returns an object's replicas in a group without zones.
pub fn replicas(id: &ObjectId, members: &BTreeSet<NodeId>, replication_factor: u32) -> Vec<NodeId> {
    Layout { members, replication_factor, zones: &Zones::new() }.replicas(id)
}

impl<'a> Layout<'a> {
    /// Returns an object's replicas in rank order, by rendezvous hashing (Thaler and Ravishankar,
    /// 1998). The score is XXH3 (64 bits, seed 0) over the 32 bytes of the member's key followed by the
    /// id. Higher scores come first; the lesser [`NodeId`] wins a tie. The second member of any zone
    /// ranks after the first of every zone, and so on (rule 27).
    pub fn replicas(self, id: &ObjectId) -> Vec<NodeId> {
        self.ranked(id).copied().collect()
    }

    /// Like [`replicas`](Self::replicas), without an allocation.
    pub fn ranked(self, id: &ObjectId) -> impl Iterator<Item = &'a NodeId> + use<'a> {
        let mut input = SmallVec::<u8, 128>::from([0; 128]);
        input.resize(size_of::<NodeId>() + id.as_str().len(), 0);
        let input = &mut input[..];
        input.split_at_mut(size_of::<NodeId>()).1.copy_from_slice(id.as_str().as_bytes());
        let mut ranked = SmallVec::<_, 5>::with_capacity(self.members.len());
        for node in self.members {
            input.split_at_mut(size_of::<NodeId>()).0.copy_from_slice(node.key());
            ranked.push((Reverse(xxh3_64(input)), node));
        }
        // The members are in order, so a stable sort breaks ties.
        ranked.sort_by_key(|(score, _)| *score);
        if !self.zones.is_empty() {
            let mut turn = self.zone_counter();
            let mut turns: SmallVec<_, 16> = ranked.iter().map(|it| (turn(it.1), *it)).collect();
            turns.sort_unstable();
            ranked = turns.into_iter().map(|(_, it)| it).collect();
        }
        ranked.into_iter().take(self.replication_factor as usize).map(|(_, node)| node)
    }
}

/// Room for the largest common replica set, which is computed several times per round.
type Nodes = SmallVec<NodeId, 5>;

/// Returns whether a node is a replica of an object. If not, it deletes its copy before it installs
/// the next configuration, provided that this one is stable (rule 3).
pub fn is_replica(node: NodeId, id: &ObjectId, configuration: &Configuration) -> bool {
    let Configuration { members, replication_factor, .. } = configuration;
    members.len() <= *replication_factor as usize && members.contains(&node)
        || ReplicaSet::of(id, configuration).index_of(node).is_some()
}

/// Returns whether an accepted object must be rescanned (rule 9), which is when its replica set
/// changes. That always holds for an object with a lost replica, since the new set excludes lost
/// members.
pub fn is_rescanned(id: &ObjectId, configuration: &Configuration) -> bool {
    let set = ReplicaSet::of(id, configuration);
    let is_changed =
        set.old.is_some_and(|old| old.surviving != set.new || old.surviving.count() < old.count);
    debug_assert!(!is_changed || configuration.moves_replicas(), "{id} in {configuration:?}");
    is_changed
}

/// Sorts the objects of a rescan by this node's rank among their old replicas. Members then start with
/// different objects, and find the others already replicated when they reach them. Odd ranks go
/// backwards, so that a fast member meets a slow one only once instead of sending the same values.
pub fn rescan_order(
    node: NodeId,
    ids: Vec<ObjectId>,
    configuration: &Configuration,
) -> Vec<ObjectId> {
    let Some(old) = &configuration.old else { return ids };
    let mut ids: Vec<_> = ids.into_iter().enumerate().collect();
    ids.sort_by_cached_key(|(at, id)| {
        let rank = old.layout().ranked(id).position(|replica| *replica == node).unwrap_or(0);
        (rank, if rank % 2 == 0 { *at } else { usize::MAX - at })
    });
    ids.into_iter().map(|(_, id)| id).collect()
}

/// Returns whether an object has lost the majority of its old replicas (rule 14).
pub fn is_forced(id: &ObjectId, configuration: &Configuration) -> bool {
    configuration.is_forced() && ReplicaSet::of(id, configuration).is_forced()
}

/// The effect of installing a configuration on a local register.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegisterFate {
    Stays,
    /// Deleted: the node is no longer a replica (rule 3).
    Gone,
    /// Included in the rescan (rule 9).
    Rescanned,
}

pub fn fate(
    id: &ObjectId,
    is_accepted: bool,
    configuration: &Configuration,
    node: NodeId,
) -> RegisterFate {
    match configuration.is_joint() {
        true if is_accepted && is_rescanned(id, configuration) => RegisterFate::Rescanned,
        false if !is_replica(node, id, configuration) => RegisterFate::Gone,
        _ => RegisterFate::Stays,
    }
}

/// Returns whether a node is a new member, or an old member that is not lost.
pub(super) fn is_participant(configuration: &Configuration, node: NodeId) -> bool {
    let is_old = |old: &OldConfiguration| old.members.contains(&node) && !old.lost.contains(&node);
    configuration.members.contains(&node) || configuration.old.as_ref().is_some_and(is_old)
}

/// Returns whether enough members have acknowledged a node's boot for every possible object (rule
/// 18).
pub(super) fn is_acked_for_all(
    configuration: &Configuration,
    node: NodeId,
    is_acked: impl Fn(NodeId) -> bool,
) -> bool {
    let is_enough = |layout: Layout<'_>, lost: &BTreeSet<NodeId>| {
        let replicas = layout.replica_count();
        let is_silent =
            |other: &NodeId| *other != node && !lost.contains(other) && !is_acked(*other);
        let missing = layout.most_replicas_among(is_silent);
        if missing == 0 || !lost.is_empty() {
            return missing == 0;
        }
        // Worst case: that many replicas of one object are missing, with or without this node.
        let those = [replicas.saturating_sub(1), replicas];
        let has = |others: usize| others.saturating_sub(missing) >= acks_needed(replicas, others);
        those.into_iter().all(has)
    };
    is_enough(configuration.layout(), &BTreeSet::new())
        && configuration.old.as_ref().is_none_or(|old| is_enough(old.layout(), &old.lost))
}

/// A subset of a [`ReplicaSet`], as a bit set of replica indices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaMask(u128);

impl ReplicaMask {
    /// Returns the mask with `index` added.
    #[must_use]
    pub fn with(self, index: u32) -> Self {
        Self(self.0 | 1 << index)
    }

    pub fn contains(self, index: u32) -> bool {
        self.0 >> index & 1 == 1
    }

    /// Returns the set difference.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    fn is_majority_of(self, set: Self) -> bool {
        self.intersection(set).count() > set.count() / 2
    }
}

/// The replicas of one object in one configuration. A joint configuration has an old and a new set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaSet {
    nodes: Nodes,
    new: ReplicaMask,
    old: Option<OldReplicas>,
}

/// The old set of a joint configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct OldReplicas {
    /// The replicas that are not lost.
    surviving: ReplicaMask,
    /// Size of the old set, including lost replicas.
    count: u32,
}

impl OldReplicas {
    /// Returns whether the survivors fall short of a majority (rule 14).
    fn is_forced(self) -> bool {
        self.surviving.count() <= self.count / 2
    }

    fn has_majority(self, those: ReplicaMask) -> bool {
        those.intersection(self.surviving).count() > self.count / 2
    }
}

impl ReplicaSet {
    /// Capacity: two full sets.
    const NODES_MAX: usize = 128;

    pub fn of(id: &ObjectId, configuration: &Configuration) -> Self {
        let mut set = Self::default();
        for node in configuration.layout().ranked(id).take(Self::NODES_MAX) {
            set.new = set.new.with(set.nodes.len() as u32);
            set.nodes.push(*node);
        }
        if let Some(old) = &configuration.old {
            let mut nodes: Nodes = old.layout().ranked(id).copied().collect();
            let count = nodes.len() as u32;
            nodes.retain(|node| !old.lost.contains(node));
            set.old = Some(OldReplicas { surviving: set.add_nodes(nodes), count });
        }
        set
    }

    fn add_nodes(&mut self, nodes: Nodes) -> ReplicaMask {
        let mut mask = ReplicaMask(0);
        for node in nodes {
            let known = self.nodes.iter().position(|held| *held == node);
            let index = known.unwrap_or(self.nodes.len());
            if index >= Self::NODES_MAX {
                break;
            }
            if known.is_none() {
                self.nodes.push(node);
            }
            mask = mask.with(index as u32);
        }
        mask
    }

    /// Drops the old set. A planted bug, for tests.
    pub(super) fn new_only(mut self) -> Self {
        self.old = None;
        self.nodes.truncate(self.new.count() as usize);
        self
    }

    /// Drops the new set. A planted bug, for tests.
    pub(super) fn old_only(self) -> Self {
        let Some(old) = self.old else { return self };
        let of_old = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(index, _)| old.surviving.contains(*index as u32));
        let nodes: Nodes = of_old.map(|(_, node)| *node).collect();
        let new = (0..nodes.len() as u32).fold(ReplicaMask(0), ReplicaMask::with);
        Self { nodes, new, old: None }
    }

    /// Returns each node once, with its replica index.
    pub fn nodes(&self) -> impl Iterator<Item = (u32, NodeId)> {
        self.nodes.iter().enumerate().map(|(index, node)| (index as u32, *node))
    }

    /// Returns a node's replica index; `None` = it is not a replica.
    pub fn index_of(&self, node: NodeId) -> Option<u32> {
        self.nodes.iter().position(|held| *held == node).map(|index| index as u32)
    }

    /// Returns the mask of all replicas.
    pub fn all(&self) -> ReplicaMask {
        self.old.map_or(self.new, |old| self.new.union(old.surviving))
    }

    /// Returns whether `those` includes every replica.
    pub fn has_all(&self, those: ReplicaMask) -> bool {
        self.all().without(those).is_empty()
    }

    /// Returns whether `node` is the only replica and the configuration is stable.
    pub fn is_sole_replica(&self, node: NodeId) -> bool {
        self.old.is_none() && self.nodes[..] == [node]
    }

    /// Returns whether the object has lost the majority of its old replicas (rule 14).
    pub fn is_forced(&self) -> bool {
        self.old.is_some_and(OldReplicas::is_forced)
    }

    /// Returns whether a value is decided once `those` have accepted it. A forced object needs no
    /// old majority.
    pub fn is_write_quorum(&self, those: ReplicaMask) -> bool {
        let is_enough = |old: OldReplicas| old.is_forced() || old.has_majority(those);
        those.is_majority_of(self.new) && self.old.is_none_or(is_enough)
    }

    /// Returns whether a node is a replica that is not in the old set.
    pub(super) fn is_new_replica(&self, node: NodeId) -> bool {
        self.index_of(node).zip(self.old).is_some_and(|(index, old)| !old.surviving.contains(index))
    }

    /// Returns whether `those` include a majority of the old set.
    pub(super) fn has_old_majority(&self, those: ReplicaMask) -> bool {
        self.old.is_some_and(|old| old.has_majority(those))
    }

    /// Returns whether responses from `those` reveal every decided value. A forced object (rule 14)
    /// needs all replicas, because a decided value may survive on only one of them.
    pub fn is_read_quorum(&self, those: ReplicaMask) -> bool {
        if self.is_forced() { self.has_all(those) } else { self.is_write_quorum(those) }
    }

    /// Returns whether enough other replicas in each set have acknowledged a node's boot (rule 18).
    /// `by_majority` is a planted bug, for tests.
    pub(super) fn is_boot_acked(
        &self,
        node: NodeId,
        is_acked: impl Fn(NodeId) -> bool,
        by_majority: bool,
    ) -> bool {
        let own = self.index_of(node).map_or(ReplicaMask(0), |index| ReplicaMask(0).with(index));
        let acked = self.nodes().filter(|(_, other)| is_acked(*other));
        let acked = acked.fold(own, |mask, (index, _)| mask.with(index));
        if by_majority {
            return self.is_write_quorum(acked);
        }
        let is_enough = |set: ReplicaMask, replicas: u32| {
            let others = set.without(own);
            let count = acked.intersection(others).count() as usize;
            count >= acks_needed(replicas as usize, others.count() as usize)
        };
        is_enough(self.new, self.new.count())
            && self.old.is_none_or(|old| is_enough(old.surviving, old.count))
    }

    /// Returns whether a quorum disjoint from `those` may have decided a value. Lost replicas may
    /// have been in it. While there is an old set, every decision needs its majority. With
    /// `is_recent`, only decisions of this configuration count, which also needed a majority of the
    /// new set.
    pub fn may_have_decided_without(&self, those: ReplicaMask, is_recent: bool) -> bool {
        let is_majority_of_old = |old: OldReplicas| {
            let rest = old.count - those.intersection(old.surviving).count();
            rest > old.count / 2
        };
        if self.is_forced() {
            return !self.has_all(those);
        }
        let is_majority_of_new = self.new.without(those).is_majority_of(self.new);
        self.old.map_or(is_majority_of_new, |old| {
            is_majority_of_old(old) && (is_majority_of_new || !is_recent)
        })
    }

    /// Returns how many of `those` are in the set that lacks a quorum, and how many it needs.
    pub fn shortage(&self, those: ReplicaMask) -> (u32, u32) {
        match self.old {
            Some(old) if old.is_forced() => (those.count(), self.all().count()),
            Some(old) if !old.has_majority(those) => {
                (those.intersection(old.surviving).count(), old.count / 2 + 1)
            }
            _ => (those.intersection(self.new).count(), self.new.count() / 2 + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures::{id, node},
        register::shard_of,
    };

    fn nodes(range: impl IntoIterator<Item = u8>) -> BTreeSet<NodeId> {
        range.into_iter().map(node).collect()
    }

    /// The vectors come from an independent implementation: python-xxhash 4.1.0,
    /// `xxh3_64_intdigest(key + id)`.
    #[test]
    fn placement_matches_test_vectors() {
        let long = "x".repeat(300);
        let table: [(&str, [u8; 7], u8); 5] = [
            ("a", [6, 5, 7, 3, 4, 2, 1], 7),
            ("object-1", [7, 3, 5, 1, 2, 6, 4], 0),
            ("world/7/tree:42", [4, 2, 1, 3, 7, 5, 6], 7),
            ("é", [1, 4, 2, 3, 5, 7, 6], 3),
            (&long, [5, 7, 1, 3, 4, 2, 6], 4),
        ];
        for (text, order, shard) in table {
            let order = order.map(node);
            for factor in [1, 3, 7] {
                let found = replicas(&id(text), &nodes(1..=7), factor);
                assert_eq!(found, order[..factor as usize], "{text}");
            }
            assert_eq!(replicas(&id(text), &nodes(1..=7), 64), order, "{text}");
            assert_eq!(shard_of(&id(text)), shard, "{text}");
        }
        let hash = |n: u8| xxh3_64(&[&[n; 32][..], b"object-1"].concat());
        assert_eq!((hash(1), hash(2)), (0x8f87_3bc0_0fb5_74de, 0x7693_976f_c68a_5bd8));
    }

    /// When a member leaves, every other replica keeps its objects.
    #[test]
    fn member_removal_leaves_other_replicas_unchanged() {
        for n in 0..200 {
            let id = id(&format!("object-{n}"));
            let before = replicas(&id, &nodes(1..=7), 3);
            for leaver in &before {
                let mut rest = nodes(1..=7);
                rest.remove(leaver);
                let after = replicas(&id, &rest, 3);
                assert!(before.iter().filter(|node| *node != leaver).all(|n| after.contains(n)));
            }
        }
    }

    #[test]
    fn joint_needs_both_quorums_and_forced_needs_all() {
        let old = OldConfiguration {
            members: nodes(1..=3),
            replication_factor: 3,
            lost: nodes([]),
            zones: Default::default(),
        };
        let mut joint =
            Configuration { old: Some(old), ..Configuration::stable(2, nodes(3..=5), 3) };
        let id = id("a");
        let set = ReplicaSet::of(&id, &joint);
        let mask = |which: &[u8]| {
            let index = |n: &u8| set.index_of(node(*n)).unwrap();
            which.iter().map(index).fold(ReplicaMask::default(), ReplicaMask::with)
        };
        assert_eq!(set.nodes().count(), 5);
        for (those, is_write_quorum) in [
            (&[1, 2][..], false),
            (&[4, 5], false),
            (&[3, 1], false),
            (&[3, 1, 4], true),
            (&[1, 2, 4, 5], true),
        ] {
            assert_eq!(set.is_write_quorum(mask(those)), is_write_quorum, "{those:?}");
            assert_eq!(set.is_read_quorum(mask(those)), is_write_quorum, "{those:?}");
        }
        assert_eq!(set.shortage(mask(&[4, 5])), (0, 2));
        assert_eq!(set.shortage(mask(&[1, 2, 4])), (1, 2));

        // One of three is lost: the other two are still a majority, and the object is not forced.
        joint.members = nodes(2..=5);
        let set_with_lost = |lost: &[u8], joint: &mut Configuration| {
            joint.old.as_mut().unwrap().lost = nodes(lost.iter().copied());
            ReplicaSet::of(&id, joint)
        };
        let among = |set: &ReplicaSet, which: &[u8]| {
            let index = |n: &u8| set.index_of(node(*n));
            which.iter().filter_map(index).fold(ReplicaMask::default(), ReplicaMask::with)
        };
        let one = set_with_lost(&[1], &mut joint);
        assert!(one.index_of(node(1)).is_none() && !one.is_forced());
        assert!(
            !one.is_read_quorum(among(&one, &[2, 4, 5]))
                && one.is_read_quorum(among(&one, &[2, 3, 4, 5]))
        );
        // Two are lost: a read quorum needs the third and every other replica.
        let two = set_with_lost(&[1, 2], &mut joint);
        assert!(two.is_forced() && is_forced(&id, &joint) && is_rescanned(&id, &joint));
        let new: Vec<u8> = (3..=5).filter(|n| two.index_of(node(*n)).is_some()).collect();
        assert!(
            two.is_read_quorum(among(&two, &new)) && !two.is_read_quorum(among(&two, &new[1..]))
        );
        assert!(two.is_write_quorum(among(&two, &new[..2])));

        joint.members = nodes(1..=3);
        set_with_lost(&[], &mut joint);
        assert!(!is_rescanned(&id, &joint));
        joint.members = nodes(1..=4);
        let is_new_replica = is_replica(node(4), &id, &joint);
        assert_eq!(is_rescanned(&id, &joint), is_new_replica);
    }

    #[test]
    fn members_begin_rescan_with_different_objects() {
        let old = Some(OldConfiguration {
            members: nodes(1..=3),
            replication_factor: 3,
            lost: nodes([]),
            zones: Default::default(),
        });
        let (epoch, members) = (2, nodes(2..=4));
        let joint = Configuration { old, ..Configuration::stable(epoch, members, 3) };
        let ids: Vec<_> = (0..300).map(|n| id(&format!("object-{n}"))).collect();
        let [one, another] = [2, 3].map(|n| rescan_order(node(n), ids.clone(), &joint));
        let first = |ids: &[ObjectId]| ids[..60].iter().cloned().collect::<BTreeSet<_>>();
        assert!(first(&one).is_disjoint(&first(&another)));
        assert_eq!(one.len(), ids.len());
    }

    #[test]
    fn sole_replica_requires_stable_configuration() {
        let mut of_one = Configuration::stable(1, nodes(1..=1), 3);
        assert!(ReplicaSet::of(&id("a"), &of_one).is_sole_replica(node(1)));
        assert!(!ReplicaSet::of(&id("a"), &of_one).is_sole_replica(node(2)));
        of_one.old = Some(OldConfiguration {
            members: nodes(1..=1),
            replication_factor: 1,
            lost: nodes([]),
            zones: Default::default(),
        });
        assert!(!ReplicaSet::of(&id("a"), &of_one).is_sole_replica(node(1)));
    }
}
