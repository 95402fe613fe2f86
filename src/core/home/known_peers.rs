//! The peers that a node knows, and holder selection among them.
//!
//! An object's holders are the nodes outside its home that are closest to its id by Kademlia's
//! metric (Maymounkov and Mazières, 2002): the XOR of two SHA-256 hashes. Nodes need not agree on
//! them: a wrong guess costs a copy or a request, never safety.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

use super::{holder_message::HOLDERS, overlay_read::WAVE_NODES};
use crate::model::{node_id::NodeId, object::ObjectId};

/// Kademlia bucket size. A bucket that is not full contains all nodes at its distance.
pub const BUCKET: usize = 20;
/// Result size of a lookup of holders. libp2p dials nearly three times as many nodes as it is to find.
pub const LOOKUP_NODES: usize = WAVE_NODES;

/// So many nodes, or this fraction of a larger network, may leave at once without a partition being
/// suspected.
const GONE_MAX: usize = 2;
const GONE_DIVISOR: usize = 3;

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

    /// Returns the known nodes that are not members of a group. They can hold its copies.
    #[must_use]
    pub fn outside(&self, is_member: impl Fn(&NodeId) -> bool) -> Self {
        let nodes = self.nodes.iter().filter(|(node, _)| !is_member(node)).copied().collect();
        Self { me: self.me, nodes }
    }

    /// Returns the [`HOLDERS`] nodes closest to an object, closest first, or all if there are
    /// fewer. Among the nodes [`outside`](Self::outside) its home, these are its holders.
    pub fn holders(&self, id: &ObjectId) -> Vec<NodeId> {
        closest(id, &self.nodes, HOLDERS)
    }

    /// Returns the known nodes and those that a lookup has `found`, closest to an object first.
    pub fn by_distance(&self, id: &ObjectId, found: Option<&Neighborhood>) -> Vec<NodeId> {
        let found = found.into_iter().flat_map(|found| &found.nodes);
        let unknown = found.filter(|(node, _)| !self.contains(*node));
        closest(id, self.nodes.iter().chain(unknown), usize::MAX)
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

/// The result of a Kademlia lookup. It contains all nodes of a subtree of the key space. If those
/// are more than an object has holders, it serves every id in that subtree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighborhood {
    key: Hash,
    /// Length of the prefix of `key` that defines the subtree.
    prefix_bits: u32,
    nodes: Vec<(NodeId, Hash)>,
}

impl Neighborhood {
    /// Takes the result of a lookup of the [`LOOKUP_NODES`] closest to `id`; `None` if it is empty.
    pub fn new(id: &ObjectId, found: impl IntoIterator<Item = NodeId>) -> Option<Self> {
        let key = sha256(id.as_str().as_bytes());
        let nodes: Vec<_> =
            found.into_iter().map(|node| (node, sha256(&node.peer_id_bytes()))).collect();
        let shared_bits = || nodes.iter().map(|(_, hash)| common_prefix_bits(&key, hash));
        let farthest = shared_bits().min()?;
        let prefix_bits = if nodes.len() < LOOKUP_NODES {
            farthest
        } else if shared_bits().filter(|bits| *bits > farthest).count() > HOLDERS {
            // A full result may omit nodes that share as many bits as its farthest one.
            farthest + 1
        } else {
            common_prefix_bits(&key, &key)
        };
        Some(Self { key, prefix_bits, nodes })
    }

    /// Returns the first of `lookups` that serves an id.
    pub fn covering<'a>(
        id: &ObjectId,
        lookups: impl IntoIterator<Item = &'a Self>,
    ) -> Option<&'a Self> {
        let key = sha256(id.as_str().as_bytes());
        lookups.into_iter().find(|found| common_prefix_bits(&found.key, &key) >= found.prefix_bits)
    }
}

/// Returns whether a node must not forget its unreachable peers yet: it is probably cut off itself,
/// or so many left at once that they are likely to return. `reachable` and `gone` count the other
/// nodes.
pub fn is_partitioned(reachable: usize, gone: usize) -> bool {
    let all = reachable + gone + 1;
    // At most one side of a partition has a majority.
    let is_majority = 2 * (reachable + 1) > all;
    !is_majority || gone > GONE_MAX.max(all / GONE_DIVISOR)
}

/// Returns the `count` closest to an object among any nodes, closest first.
pub fn closest_among(
    id: &ObjectId,
    nodes: impl Iterator<Item = NodeId>,
    count: usize,
) -> Vec<NodeId> {
    let nodes: BTreeSet<_> = nodes.map(|node| (node, sha256(&node.peer_id_bytes()))).collect();
    closest(id, &nodes, count)
}

/// Returns the `count` nodes closest to an object, closest first.
fn closest<'a>(
    id: &ObjectId,
    nodes: impl IntoIterator<Item = &'a (NodeId, Hash)>,
    count: usize,
) -> Vec<NodeId> {
    let wanted = sha256(id.as_str().as_bytes());
    let nodes = nodes.into_iter().map(|(node, hash)| (distance(&wanted, hash), *node));
    let mut ranked: Vec<_> = nodes.collect();
    if ranked.len() > count {
        ranked.select_nth_unstable(count);
        ranked.truncate(count);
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
            assert_eq!(views[0].by_distance(&id, None)[..HOLDERS], holders);
            used.extend(holders);
        }
        assert_eq!(used.len(), all.len(), "objects are spread over all nodes");
        let few = KnownPeers::new(all[0], all[..2].iter().copied());
        assert_eq!(few.holders(&ids().next().unwrap()).len(), 2);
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
    fn holders_are_the_closest_nodes_outside_the_home() {
        let all = nodes(10);
        let (known_peers, home) = (KnownPeers::new(all[0], all.clone()), &all[..5]);
        let outside = known_peers.outside(|node| home.contains(node));
        for id in ids() {
            let mut ranked = known_peers.by_distance(&id, None);
            ranked.retain(|node| !home.contains(node));
            assert_eq!(outside.holders(&id), ranked[..HOLDERS]);
        }
    }

    #[test]
    fn one_lookup_serves_a_subtree_of_ids() {
        let all = nodes(200);
        let (network, stranded) =
            (KnownPeers::new(all[0], all.clone()), KnownPeers::new(all[0], []));
        let (mut lookups, mut right) = (Vec::<Neighborhood>::new(), 0);
        for id in ids() {
            if Neighborhood::covering(&id, &lookups).is_none() {
                let found = network.by_distance(&id, None).into_iter().take(LOOKUP_NODES);
                lookups.extend(Neighborhood::new(&id, found));
            }
            let guess = stranded.by_distance(&id, Neighborhood::covering(&id, &lookups));
            right += usize::from(guess[..HOLDERS] == network.holders(&id));
        }
        assert!(lookups.len() <= 100 && right == 200, "{} lookups, {right} right", lookups.len());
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
}
