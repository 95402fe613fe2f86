//! The nodes that one node knows of, and which of them hold an object: those whose names are nearest to its id, as Kademlia measures it
//! (Maymounkov and Mazières, 2002): the exclusive or of two SHA-256 hashes, the smaller the nearer.
//!
//! Nodes need not know the same others to name the same holders: each knows all that are near itself, and all of a small network.

use std::{collections::BTreeSet, sync::Arc};

use sha2::{Digest as _, Sha256};

use super::message::{GRANTS, HOLDERS};
use crate::model::{node_id::NodeId, object::ObjectId, time::MonotonicUs};

/// How many nodes a routing table has of each distance. With fewer, it has all that there are.
pub const BUCKET: usize = 20;

/// Two of an object's holders may be replaced at once (home rule 5). In a larger network more nodes may go: seldom do they hold the same.
const GONE_MAX: usize = 2;
const GONE_SHARE: usize = 3;

/// Within this time, who has become a holder is told what the others know (home rule 15).
const TOLD_US: u64 = 30_000_000;

/// How many nodes have a copy of an object that do not go when its whole home goes. Fast reads believe two that agree.
const OUTSIDE: usize = 2;

/// A place among the hashes.
type Hash = [u8; 32];

/// The nodes that a node knows of, itself among them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    me: Hash,
    /// Sorted by node.
    nodes: Vec<(NodeId, Hash)>,
}

impl Roster {
    /// Takes the other nodes that a node knows of.
    pub fn new(me: NodeId, others: impl IntoIterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<_> = others.into_iter().chain([me]).collect();
        nodes.sort_unstable();
        nodes.dedup();
        let nodes = nodes.into_iter().map(|node| (node, hash_of(&node.peer_id_bytes())));
        Self { me: hash_of(&me.peer_id_bytes()), nodes: nodes.collect() }
    }

    /// Returns how many there are.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns all of them.
    pub fn all(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|(node, _)| *node)
    }

    /// Returns all but the node itself.
    pub fn others(&self) -> impl Iterator<Item = NodeId> {
        let is_me = |hash: &Hash| *hash == self.me;
        self.nodes.iter().filter(move |(_, hash)| !is_me(hash)).map(|(node, _)| *node)
    }

    /// Tells whether a node is among them.
    pub fn has(&self, node: NodeId) -> bool {
        self.nodes.binary_search_by_key(&node, |(node, _)| *node).is_ok()
    }

    /// Returns the holders of an object as far as this node knows, nearest first: [`HOLDERS`], or all if there are fewer.
    pub fn holders(&self, id: &ObjectId) -> Vec<NodeId> {
        nearest(id, &self.nodes)
    }

    /// Returns who is to have a copy of an object besides its holders, so that `OUTSIDE` nodes have one that do not belong to its home.
    pub fn reserves(&self, id: &ObjectId, is_member: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let holders = self.holders(id);
        if holders.iter().filter(|node| !is_member(node)).count() >= OUTSIDE {
            return Vec::new();
        }
        let outside = nearest(id, self.nodes.iter().filter(|(node, _)| !is_member(node)));
        let reserves = outside.into_iter().take(OUTSIDE);
        reserves.filter(|node| !holders.contains(node)).collect()
    }

    /// Tells whether there can be no nearer nodes than those it knows of. A node knows all that are as far from it as the object is, unless
    /// its table has no more room for such nodes.
    pub fn is_sure(&self, id: &ObjectId) -> bool {
        let wanted = shared_bits(&self.me, &hash_of(id.as_str().as_bytes()));
        let as_far = self.nodes.iter().filter(|(_, hash)| shared_bits(&self.me, hash) == wanted);
        as_far.count() < BUCKET
    }
}

/// Who may have a copy of an object now.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keepers {
    /// How many holders the object has, with those that cannot be reached.
    pub holders: usize,
    /// Those that can be reached, nearest first, and in place of the others the next nodes.
    pub nodes: Vec<NodeId>,
    /// Which of these may not have been told yet what the holders know.
    pub newcomers: Vec<NodeId>,
}

/// Who was there a moment ago, and who is not now. Only reads ask others in place of the absent: claims are granted by the holders alone, of
/// which none may be replaced too soon (home rule 15).
#[derive(Debug, Default)]
pub struct Presence {
    /// The nodes that there were before the last changes.
    before: Option<Arc<Roster>>,
    changed: MonotonicUs,
    absent: BTreeSet<NodeId>,
    /// The nodes that were replaced lately, and when.
    gone: Vec<(MonotonicUs, (NodeId, Hash))>,
}

impl Presence {
    /// Takes note that others are there now than before.
    pub fn change(&mut self, now: MonotonicUs, before: Arc<Roster>, roster: &Roster) {
        self.gone.retain(|(at, (node, _))| now.since(*at) < TOLD_US && !roster.has(*node));
        let gone = before.nodes.iter().filter(|(node, _)| !roster.has(*node));
        self.gone.extend(gone.map(|node| (now, *node)));
        if now.since(self.changed) >= TOLD_US {
            self.before = None;
        }
        self.before.get_or_insert(before);
        self.changed = now;
    }

    /// Takes note of which nodes cannot be reached now.
    pub fn miss(&mut self, absent: BTreeSet<NodeId>) {
        self.absent = absent;
    }

    /// Returns who may have a copy of an object now.
    pub fn keepers(&self, now: MonotonicUs, id: &ObjectId, roster: &Roster) -> Keepers {
        let mut told = roster.holders(id);
        let holders = told.len();
        if let Some(before) = self.before.as_ref().filter(|_| now.since(self.changed) < TOLD_US) {
            let were = before.holders(id);
            told.retain(|node| were.contains(node));
        }
        let there = roster.nodes.iter().filter(|(node, _)| !self.absent.contains(node));
        let nodes = nearest(id, there);
        let newcomers = nodes.iter().filter(|node| !told.contains(node)).copied().collect();
        Keepers { holders, nodes, newcomers }
    }

    /// Tells whether so many holders of an object have gone lately that newcomers alone could grant a claim, or say that there is
    /// nothing (home rule 15).
    pub fn are_holders_new(&self, now: MonotonicUs, id: &ObjectId, roster: &Roster) -> bool {
        if self.gone.len() < GRANTS {
            return false;
        }
        let gone = self.gone.iter().filter(|(at, _)| now.since(*at) < TOLD_US);
        let were = nearest(id, gone.map(|(_, node)| node).chain(&roster.nodes));
        were.into_iter().filter(|node| !roster.has(*node)).count() >= GRANTS
    }
}

/// Returns how many of an object's holders have to take something, so that any look-up meets one of them. In a network with fewer nodes than
/// an object has holders all of them hold, and a majority is enough.
pub fn needed_of(holders: usize) -> usize {
    if holders < HOLDERS { holders / 2 + 1 } else { GRANTS }
}

/// Tells whether a node has to leave everything as it is while some others are gone: rather it is the node itself that is cut off, or
/// so many have gone at once that what only they held would be forgotten. `there`: how many others answer; `gone`: how many do not.
pub fn is_cut_off(there: usize, gone: usize) -> bool {
    let all = there + gone + 1;
    // Of two halves that do not hear each other, one at the most goes on.
    let is_majority = 2 * (there + 1) > all;
    !is_majority || gone > GONE_MAX.max(all / GONE_SHARE)
}

/// Returns the holders of an object among these nodes, nearest first.
pub fn holders_among(id: &ObjectId, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let hashed = nodes.into_iter().map(|node| (node, hash_of(&node.peer_id_bytes())));
    nearest(id, &hashed.collect::<Vec<_>>())
}

fn nearest<'a>(id: &ObjectId, nodes: impl IntoIterator<Item = &'a (NodeId, Hash)>) -> Vec<NodeId> {
    let wanted = hash_of(id.as_str().as_bytes());
    let nodes = nodes.into_iter().map(|(node, hash)| (distance(&wanted, hash), *node));
    let mut ranked: Vec<_> = nodes.collect();
    if ranked.len() > HOLDERS {
        ranked.select_nth_unstable(HOLDERS);
        ranked.truncate(HOLDERS);
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, node)| node).collect()
}

fn hash_of(bytes: &[u8]) -> Hash {
    Sha256::digest(bytes).into()
}

fn distance(a: &Hash, b: &Hash) -> Hash {
    std::array::from_fn(|at| a.get(at).unwrap_or(&0) ^ b.get(at).unwrap_or(&0))
}

/// How many bits two hashes begin with that are the same.
fn shared_bits(a: &Hash, b: &Hash) -> u32 {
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
    fn all_who_know_the_same_nodes_name_the_same_holders() {
        let all = nodes(12);
        let rosters: Vec<_> = all.iter().map(|me| Roster::new(*me, all.clone())).collect();
        let mut used = BTreeSet::new();
        for id in ids() {
            let holders = rosters[0].holders(&id);
            assert_eq!((holders.len(), rosters[0].is_sure(&id)), (HOLDERS, true));
            assert!(rosters.iter().all(|roster| roster.holders(&id) == holders));
            assert_eq!(holders_among(&id, all.clone()), holders);
            used.extend(holders);
        }
        assert_eq!(used.len(), all.len(), "the objects are spread over all");
        let few = Roster::new(all[0], all[..3].iter().copied());
        assert_eq!(few.holders(&ids().next().unwrap()).len(), 3);
    }

    #[test]
    fn one_that_goes_is_replaced_and_the_others_stay() {
        let all = nodes(12);
        let before = Roster::new(all[0], all.clone());
        let after = Roster::new(all[0], all.iter().copied().filter(|node| *node != all[5]));
        assert!(before.has(all[5]) && !after.has(all[5]) && before.count() == after.count() + 1);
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
    fn who_has_become_a_holder_is_new_until_it_has_been_told() {
        let all = nodes(12);
        let [before, between, after] =
            [12, 11, 10].map(|count| Arc::new(Roster::new(all[0], all[..count].to_vec())));
        let id = ids().find(|id| before.holders(id) != after.holders(id)).unwrap();
        let at = |s: u64| MonotonicUs(s * 1_000_000);
        let mut presence = Presence::default();
        let new = |presence: &Presence, s, roster: &Roster| {
            let keepers = presence.keepers(at(s), &id, roster);
            assert_eq!((keepers.holders, &keepers.nodes), (HOLDERS, &roster.holders(&id)));
            keepers.newcomers
        };
        assert_eq!(new(&presence, 1, &after), []);
        presence.change(at(100), Arc::clone(&after), &before);
        let joined = new(&presence, 101, &before);
        assert!(!joined.is_empty() && joined.iter().all(|node| !after.has(*node)), "{joined:?}");
        // What was there before all changes of the last time counts.
        presence.change(at(129), between, &before);
        assert_eq!(new(&presence, 158, &before), joined);
        assert_eq!(new(&presence, 159, &before), []);
    }

    #[test]
    fn when_a_whole_group_goes_two_nodes_that_have_a_copy_are_asked_at_once() {
        let all = nodes(10);
        let roster = Roster::new(all[9], all.clone());
        // The worst that can be: all holders of some objects are members of one group.
        let group = roster.holders(&ids().next().unwrap());
        let mut reserves = 0;
        for id in ids() {
            let besides = roster.reserves(&id, |node| group.contains(node));
            reserves += besides.len();
            let has_copy: Vec<_> = roster.holders(&id).into_iter().chain(besides).collect();
            let mut presence = Presence::default();
            presence.miss(group.iter().copied().collect());
            let keepers = presence.keepers(MonotonicUs(0), &id, &roster);
            assert_eq!(keepers.nodes.len(), 5);
            let with_copy = keepers.nodes.iter().filter(|node| has_copy.contains(node));
            assert!(with_copy.count() >= 2, "{id}");
            let is_holder = |node: &NodeId| roster.holders(&id).contains(node);
            let is_new = |node: &NodeId| keepers.newcomers.contains(node);
            assert!(keepers.nodes.iter().all(|node| is_new(node) != is_holder(node)));
            presence.miss(BTreeSet::new());
            assert_eq!(presence.keepers(MonotonicUs(0), &id, &roster).nodes, roster.holders(&id));
        }
        assert!(reserves >= 2, "{reserves} for 200 objects");
    }

    #[test]
    fn a_minority_and_a_half_leave_everything_as_it_is() {
        for all in 2..40 {
            for gone in 1..all {
                let there = all - 1 - gone;
                let (here, beyond) = (is_cut_off(there, gone), is_cut_off(gone - 1, there + 1));
                assert!(here || beyond, "{all} nodes fell apart, {gone} on the other side");
            }
        }
        assert!(!is_cut_off(2, 2), "two of five are replaced");
        assert!(
            !is_cut_off(1, 1) && is_cut_off(0, 1),
            "one of three is replaced, one of two is not"
        );
        assert!(!is_cut_off(8, 4) && is_cut_off(7, 5), "a third of a larger network is replaced");
    }

    /// In a large network a node's table is full of far nodes: of ids that are far it has to ask.
    #[test]
    fn a_node_is_sure_only_of_what_its_table_has_room_for() {
        let all = nodes(200);
        let roster = Roster::new(all[0], all.clone());
        let (sure, unsure): (Vec<_>, Vec<_>) = ids().partition(|id| roster.is_sure(id));
        assert!(sure.len() > 5 && unsure.len() > 100, "{} {}", sure.len(), unsure.len());
        assert_eq!(shared_bits(&[0; 32], &[0; 32]), 256);
        assert_eq!(shared_bits(&[0xf0; 32], &[0xf1; 32]), 7);
    }

    /// Three holders went with their group, and a fourth at the same time: the four newcomers let the object be created again.
    #[test]
    fn newcomers_alone_decide_nothing_until_they_were_told() {
        let id = ObjectId::parse("a").unwrap();
        let all: Vec<_> = (1..=20).map(|n| NodeId::from_key([n; 32])).collect();
        let holders = holders_among(&id, all.iter().copied());
        let without = |count: usize| {
            let left = all.iter().copied().filter(|node| !holders[..count].contains(node));
            Roster::new(holders[4], left)
        };
        let (mut presence, now) = (Presence::default(), MonotonicUs(1));
        presence.change(now, Arc::new(without(0)), &without(3));
        assert!(!presence.are_holders_new(now, &id, &without(3)), "of any four, one knows");
        presence.change(now, Arc::new(without(3)), &without(4));
        assert!(presence.are_holders_new(now, &id, &without(4)));
        assert!(!presence.are_holders_new(now.plus_us(TOLD_US), &id, &without(4)));
        presence.change(now, Arc::new(without(4)), &without(3));
        assert!(!presence.are_holders_new(now, &id, &without(3)), "one is back");
    }
}
