//! The peers that a node knows, and holder selection among them.
//!
//! An object's holders are the nodes closest to its id by Kademlia's metric (Maymounkov and
//! Mazières, 2002): the XOR of two SHA-256 hashes. Nodes agree on the holders without knowing the
//! same peers: each knows all nodes close to itself, and all nodes of a small network.

use std::{collections::BTreeSet, sync::Arc};

use sha2::{Digest as _, Sha256};

use super::holder_message::{GRANT_QUORUM, HOLDERS};
use crate::model::{node_id::NodeId, object::ObjectId, time::MonotonicUs};

/// Kademlia bucket size. A bucket that is not full contains all nodes at its distance.
pub const BUCKET: usize = 20;

/// Two holders of an object may be replaced at once (home rule 5). A larger network tolerates more
/// departures, since they rarely hold the same object.
const GONE_MAX: usize = 2;
const GONE_DIVISOR: usize = 3;

/// Time within which a new holder receives the handoff from the others (home rule 15).
const HANDOFF_WINDOW_US: u64 = 30_000_000;

/// Number of copies stored outside an object's home, which survive its loss. A fast read trusts two
/// that agree.
const EXTERNAL_COPIES: usize = 2;

/// A point in the key space.
type Hash = [u8; 32];

/// The nodes that one node knows, including itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownPeers {
    me: Hash,
    /// Sorted by node.
    nodes: Vec<(NodeId, Hash)>,
}

impl KnownPeers {
    pub fn new(me: NodeId, others: impl IntoIterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<_> = others.into_iter().chain([me]).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let nodes = nodes.into_iter().map(|node| (node, sha256(&node.peer_id_bytes())));
        Self { me: sha256(&me.peer_id_bytes()), nodes: nodes.collect() }
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|(node, _)| *node)
    }

    /// Returns all nodes except this one.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        let is_me = |hash: &Hash| *hash == self.me;
        self.nodes.iter().filter(move |(_, hash)| !is_me(hash)).map(|(node, _)| *node)
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.binary_search_by_key(&node, |(node, _)| *node).is_ok()
    }

    /// Returns an object's holders among the known nodes, closest first: [`HOLDERS`] nodes, or all
    /// if there are fewer.
    pub fn holders(&self, id: &ObjectId) -> Vec<NodeId> {
        closest(id, &self.nodes)
    }

    /// Returns the nodes that need a copy in addition to the holders, so that `EXTERNAL_COPIES`
    /// nodes outside the home have one.
    pub fn extra_holders(&self, id: &ObjectId, is_member: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let holders = self.holders(id);
        if holders.iter().filter(|node| !is_member(node)).count() >= EXTERNAL_COPIES {
            return Vec::new();
        }
        let outside = closest(id, self.nodes.iter().filter(|(node, _)| !is_member(node)));
        let extra_holders = outside.into_iter().take(EXTERNAL_COPIES);
        extra_holders.filter(|node| !holders.contains(node)).collect()
    }

    /// Returns whether no unknown node can be closer to the object. That holds unless the bucket at
    /// the object's distance is full.
    pub fn knows_closest(&self, id: &ObjectId) -> bool {
        let wanted = common_prefix_bits(&self.me, &sha256(id.as_str().as_bytes()));
        let same_bucket =
            self.nodes.iter().filter(|(_, hash)| common_prefix_bits(&self.me, hash) == wanted);
        same_bucket.count() < BUCKET
    }
}

/// The nodes to query for a published copy of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HolderReadSet {
    /// Number of holders, including unreachable ones.
    pub holders: usize,
    /// The reachable holders, closest first, with the next closest nodes substituting for
    /// unreachable ones.
    pub nodes: Vec<NodeId>,
    /// Those of `nodes` that may not have received the handoff yet.
    pub newcomers: Vec<NodeId>,
}

/// Tracks recent departures and unreachable nodes.
///
/// Only reads use substitutes for absent holders. Claims are granted by the holders themselves,
/// which must not be replaced too early (home rule 15).
#[derive(Debug, Default)]
pub struct PeerPresence {
    /// The known peers before the latest burst of changes.
    before: Option<Arc<KnownPeers>>,
    changed: MonotonicUs,
    absent: BTreeSet<NodeId>,
    /// Recently replaced nodes, with the time of their removal.
    gone: Vec<(MonotonicUs, (NodeId, Hash))>,
}

impl PeerPresence {
    /// Records a change of the known peers.
    pub fn on_peers_changed(
        &mut self,
        now: MonotonicUs,
        before: Arc<KnownPeers>,
        known_peers: &KnownPeers,
    ) {
        self.gone.retain(|(at, (node, _))| {
            now.since(*at) < HANDOFF_WINDOW_US && !known_peers.contains(*node)
        });
        let gone = before.nodes.iter().filter(|(node, _)| !known_peers.contains(*node));
        self.gone.extend(gone.map(|node| (now, *node)));
        if now.since(self.changed) >= HANDOFF_WINDOW_US {
            self.before = None;
        }
        self.before.get_or_insert(before);
        self.changed = now;
    }

    /// Sets the nodes that are currently unreachable.
    pub fn set_absent(&mut self, absent: BTreeSet<NodeId>) {
        self.absent = absent;
    }

    /// Returns the nodes that may have a copy of an object now.
    pub fn read_set(
        &self,
        now: MonotonicUs,
        id: &ObjectId,
        known_peers: &KnownPeers,
    ) -> HolderReadSet {
        let mut established = known_peers.holders(id);
        let holders = established.len();
        if let Some(before) =
            self.before.as_ref().filter(|_| now.since(self.changed) < HANDOFF_WINDOW_US)
        {
            let were = before.holders(id);
            established.retain(|node| were.contains(node));
        }
        let reachable = known_peers.nodes.iter().filter(|(node, _)| !self.absent.contains(node));
        let nodes = closest(id, reachable);
        let newcomers = nodes.iter().filter(|node| !established.contains(node)).copied().collect();
        HolderReadSet { holders, nodes, newcomers }
    }

    /// Returns whether so many holders of an object left recently that newcomers alone could grant
    /// a claim or report the object absent (home rule 15).
    pub fn are_holders_new(
        &self,
        now: MonotonicUs,
        id: &ObjectId,
        known_peers: &KnownPeers,
    ) -> bool {
        if self.gone.len() < GRANT_QUORUM {
            return false;
        }
        let gone = self.gone.iter().filter(|(at, _)| now.since(*at) < HANDOFF_WINDOW_US);
        let were = closest(id, gone.map(|(_, node)| node).chain(&known_peers.nodes));
        were.into_iter().filter(|node| !known_peers.contains(*node)).count() >= GRANT_QUORUM
    }
}

/// Returns the number of holders that must accept a write so that every lookup quorum includes one
/// of them. In a network with fewer than [`HOLDERS`] nodes, all are holders and a majority
/// suffices.
pub fn write_quorum(holders: usize) -> usize {
    if holders < HOLDERS { holders / 2 + 1 } else { GRANT_QUORUM }
}

/// Returns whether a node must not replace its unreachable peers: it is probably cut off itself, or
/// so many left at once that records held only by them would be forgotten. `reachable` and `gone`
/// count the other nodes.
pub fn is_partitioned(reachable: usize, gone: usize) -> bool {
    let all = reachable + gone + 1;
    // At most one side of a partition has a majority.
    let is_majority = 2 * (reachable + 1) > all;
    !is_majority || gone > GONE_MAX.max(all / GONE_DIVISOR)
}

/// Returns an object's holders among `nodes`, closest first.
pub fn holders_among(id: &ObjectId, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let hashed = nodes.into_iter().map(|node| (node, sha256(&node.peer_id_bytes())));
    closest(id, &hashed.collect::<Vec<_>>())
}

fn closest<'a>(id: &ObjectId, nodes: impl IntoIterator<Item = &'a (NodeId, Hash)>) -> Vec<NodeId> {
    let wanted = sha256(id.as_str().as_bytes());
    let nodes = nodes.into_iter().map(|(node, hash)| (distance(&wanted, hash), *node));
    let mut ranked: Vec<_> = nodes.collect();
    if ranked.len() > HOLDERS {
        ranked.select_nth_unstable(HOLDERS);
        ranked.truncate(HOLDERS);
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, node)| node).collect()
}

fn sha256(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

fn distance(a: &Hash, b: &Hash) -> Hash {
    std::array::from_fn(|at| a.get(at).unwrap_or(&0) ^ b.get(at).unwrap_or(&0))
}

fn common_prefix_bits(a: &Hash, b: &Hash) -> u32 {
    let distance = distance(a, b);
    let same = distance.iter().take_while(|byte| **byte == 0).count();
    same as u32 * 8 + distance.get(same).map_or(0, |byte| byte.leading_zeros())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn nodes(count: u8) -> Vec<NodeId> {
        (1..=count).map(|n| NodeId::from_key([n; 32])).collect()
    }

    fn ids() -> impl Iterator<Item = ObjectId> {
        (0..200).map(|n| ObjectId::parse(&format!("item:{n}")).unwrap())
    }

    #[test]
    fn same_peers_yield_same_holders() {
        let all = nodes(12);
        let views: Vec<_> = all.iter().map(|me| KnownPeers::new(*me, all.clone())).collect();
        let mut used = BTreeSet::new();
        for id in ids() {
            let holders = views[0].holders(&id);
            assert_eq!((holders.len(), views[0].knows_closest(&id)), (HOLDERS, true));
            assert!(views.iter().all(|known_peers| known_peers.holders(&id) == holders));
            assert_eq!(holders_among(&id, all.clone()), holders);
            used.extend(holders);
        }
        assert_eq!(used.len(), all.len(), "objects are spread over all nodes");
        let few = KnownPeers::new(all[0], all[..3].iter().copied());
        assert_eq!(few.holders(&ids().next().unwrap()).len(), 3);
    }

    #[test]
    fn departed_holder_is_replaced_and_others_stay() {
        let all = nodes(12);
        let before = KnownPeers::new(all[0], all.clone());
        let after = KnownPeers::new(all[0], all.iter().copied().filter(|node| *node != all[5]));
        assert!(
            before.contains(all[5])
                && !after.contains(all[5])
                && before.count() == after.count() + 1
        );
        for id in ids() {
            let (was, mut is) = (before.holders(&id), after.holders(&id));
            if was.contains(&all[5]) {
                let new = is.pop().unwrap();
                assert!(!was.contains(&new));
            }
            assert!(is.iter().all(|node| was.contains(node)));
        }
    }

    #[test]
    fn new_holder_is_newcomer_during_handoff_window() {
        let all = nodes(12);
        let [before, between, after] =
            [12, 11, 10].map(|count| Arc::new(KnownPeers::new(all[0], all[..count].to_vec())));
        let id = ids().find(|id| before.holders(id) != after.holders(id)).unwrap();
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        let mut presence = PeerPresence::default();
        let new = |presence: &PeerPresence, s, known_peers: &KnownPeers| {
            let read_set = presence.read_set(at(s), &id, known_peers);
            assert_eq!((read_set.holders, &read_set.nodes), (HOLDERS, &known_peers.holders(&id)));
            read_set.newcomers
        };
        assert_eq!(new(&presence, 1, &after), []);
        presence.on_peers_changed(at(100), Arc::clone(&after), &before);
        let joined = new(&presence, 101, &before);
        assert!(
            !joined.is_empty() && joined.iter().all(|node| !after.contains(*node)),
            "{joined:?}"
        );
        // The reference is the set of peers before the whole burst of changes.
        presence.on_peers_changed(at(129), between, &before);
        assert_eq!(new(&presence, 158, &before), joined);
        assert_eq!(new(&presence, 159, &before), []);
    }

    #[test]
    fn two_copies_stay_readable_after_group_loss() {
        let all = nodes(10);
        let known_peers = KnownPeers::new(all[9], all.clone());
        // Worst case: all holders of some objects are members of one group.
        let group = known_peers.holders(&ids().next().unwrap());
        let mut extra_holders = 0;
        for id in ids() {
            let besides = known_peers.extra_holders(&id, |node| group.contains(node));
            extra_holders += besides.len();
            let has_copy: Vec<_> = known_peers.holders(&id).into_iter().chain(besides).collect();
            let mut presence = PeerPresence::default();
            presence.set_absent(group.iter().copied().collect());
            let read_set = presence.read_set(MonotonicUs(0), &id, &known_peers);
            assert_eq!(read_set.nodes.len(), 5);
            let with_copy = read_set.nodes.iter().filter(|node| has_copy.contains(node));
            assert!(with_copy.count() >= 2, "{id}");
            let is_holder = |node: &NodeId| known_peers.holders(&id).contains(node);
            let is_new = |node: &NodeId| read_set.newcomers.contains(node);
            assert!(read_set.nodes.iter().all(|node| is_new(node) != is_holder(node)));
            presence.set_absent(BTreeSet::new());
            assert_eq!(
                presence.read_set(MonotonicUs(0), &id, &known_peers).nodes,
                known_peers.holders(&id)
            );
        }
        assert!(extra_holders >= 2, "{extra_holders} for 200 objects");
    }

    #[test]
    fn minority_or_half_counts_as_partitioned() {
        for all in 2..40 {
            for gone in 1..all {
                let reachable = all - 1 - gone;
                let (here, other_side) =
                    (is_partitioned(reachable, gone), is_partitioned(gone - 1, reachable + 1));
                assert!(here || other_side, "partition of {all} nodes, {gone} on the other side");
            }
        }
        assert!(!is_partitioned(2, 2), "two of five are replaced");
        assert!(
            !is_partitioned(1, 1) && is_partitioned(0, 1),
            "one of three is replaced, one of two is not"
        );
        assert!(
            !is_partitioned(8, 4) && is_partitioned(7, 5),
            "a third of a larger network is replaced"
        );
    }

    /// In a large network the distant buckets are full, so distant ids need a Kademlia lookup.
    #[test]
    fn knows_closest_only_when_bucket_not_full() {
        let all = nodes(200);
        let known_peers = KnownPeers::new(all[0], all.clone());
        let (sure, unsure): (Vec<_>, Vec<_>) = ids().partition(|id| known_peers.knows_closest(id));
        assert!(sure.len() > 5 && unsure.len() > 100, "{} {}", sure.len(), unsure.len());
        assert_eq!(common_prefix_bits(&[0; 32], &[0; 32]), 256);
        assert_eq!(common_prefix_bits(&[0xf0; 32], &[0xf1; 32]), 7);
    }

    /// If three holders leave with their group and a fourth at the same time, the four newcomers
    /// must not let the object be created again.
    #[test]
    fn newcomer_quorum_is_blocked_during_handoff_window() {
        let id = ObjectId::parse("a").unwrap();
        let all: Vec<_> = (1..=20).map(|n| NodeId::from_key([n; 32])).collect();
        let holders = holders_among(&id, all.iter().copied());
        let without = |count: usize| {
            let left = all.iter().copied().filter(|node| !holders[..count].contains(node));
            KnownPeers::new(holders[4], left)
        };
        let (mut presence, now) = (PeerPresence::default(), MonotonicUs(1));
        presence.on_peers_changed(now, Arc::new(without(0)), &without(3));
        assert!(!presence.are_holders_new(now, &id, &without(3)), "every quorum has an old holder");
        presence.on_peers_changed(now, Arc::new(without(3)), &without(4));
        assert!(presence.are_holders_new(now, &id, &without(4)));
        assert!(!presence.are_holders_new(now.plus_us(HANDOFF_WINDOW_US), &id, &without(4)));
        presence.on_peers_changed(now, Arc::new(without(4)), &without(3));
        assert!(!presence.are_holders_new(now, &id, &without(3)), "one holder is back");
    }
}
