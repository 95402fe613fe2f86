//! The oracle: checks what must hold after every step. It knows more than any node does.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::voter_count,
    model::node_id::NodeId,
};

use super::raft::Entry;

/// Everything that was ever agreed on.
#[derive(Default)]
pub struct Oracle {
    leaders: BTreeMap<(String, u64), NodeId>,
    history: BTreeMap<String, Vec<(u64, Arc<Entry>)>>,
    tables: BTreeMap<String, Arc<GroupTable>>,
    incarnations: BTreeMap<(NodeId, u64), String>,
    rescans: BTreeSet<(NodeId, String, u64)>,
    was_member: BTreeSet<(String, NodeId, u64)>,
    gone: BTreeSet<(String, NodeId, u64)>,
    confirmations: BTreeSet<(String, NodeId, u64)>,
    /// The most voters that a group may have.
    voters: u32,
    /// How many changes were forced.
    pub forced: u64,
}

/// What the oracle has to know before it accepts a removal.
pub trait Reachability {
    /// Tells whether the node still holds the claim, did not ask to go, and was reached by the super-peer, directly or
    /// through a third member, all through the time after which the dead are removed.
    fn was_reached(&self, table: &GroupTable, node: NodeId, incarnation: u64) -> bool;

    /// Tells whether the node still takes part in what the members of the group decide under this claim.
    fn holds_lease(&self, group: &str, node: NodeId, incarnation: u64) -> bool;
}

impl Oracle {
    /// For groups that may have at most so many voters.
    pub fn new(voters: u32) -> Self {
        Self { voters, ..Self::default() }
    }

    /// One leader per term and group.
    pub fn record_leader(&mut self, group: &str, term: u64, node: NodeId) {
        let first = *self.leaders.entry((group.to_owned(), term)).or_insert(node);
        assert_eq!(first, node, "two leaders of {group} in term {term}");
    }

    pub fn record_rescan(&mut self, node: NodeId, group: &str, epoch: u64) {
        self.rescans.insert((node, group.to_owned(), epoch));
    }

    /// A node was asked back whether a claim is bound to a group.
    pub fn confirmations(&mut self, group: &str, node: NodeId, incarnation: u64) {
        self.confirmations.insert((group.to_owned(), node, incarnation));
    }

    /// A node acts as a member of a group under a claim.
    pub fn record_member(&mut self, group: &str, node: NodeId, incarnation: u64) {
        self.was_member.insert((group.to_owned(), node, incarnation));
    }

    /// An entry was applied by some node: the histories of a group are prefixes of one another.
    pub fn applied(
        &mut self,
        index: usize,
        term: u64,
        entry: &Arc<Entry>,
        table: &Arc<GroupTable>,
        reachability: &impl Reachability,
    ) {
        let group = table.name.clone();
        let history = self.history.entry(group.clone()).or_default();
        if let Some((known_term, known)) = history.get(index - 1) {
            assert!(
                *known_term == term && (Arc::ptr_eq(known, entry) || known == entry),
                "{group} has two histories: entry {index} is {known:?} and {entry:?}"
            );
            return;
        }
        assert_eq!(history.len() + 1, index, "{group}: an entry was skipped");
        history.push((term, Arc::clone(entry)));
        let before = self.tables.insert(group.clone(), Arc::clone(table));
        match &**entry {
            Entry::Config { sets, .. } => self.check_voters(table, sets),
            Entry::Command(command) => {
                if let Some(before) = before {
                    self.check_table(&before, table);
                    self.check_command(&before, table, command, reachability);
                }
            }
            _ => {}
        }
        self.check_incarnations(table);
    }

    fn check_voters(&self, table: &GroupTable, sets: &[BTreeSet<NodeId>]) {
        for voters in sets {
            let count = voters.len() as u32;
            // Two voters only while the lead of a group of two moves. When this is applied, others may have joined.
            let stays = |node: &NodeId| table.configuration().members.contains(node);
            let is_of_change = voters.contains(&table.super_peer) || !voters.iter().all(stays);
            // With one voter the lead may move again before the table names the new leader.
            let passes_on = count == 2 && (is_of_change || self.voters == 1);
            let is_odd = count == voter_count(count, self.voters);
            assert!(is_odd || passes_on, "{} has {count} voters", table.name);
        }
    }

    fn check_incarnations(&mut self, table: &GroupTable) {
        for (node, entry) in &table.entries {
            let key = (*node, entry.incarnation);
            let first = self.incarnations.entry(key).or_insert_with(|| table.name.clone());
            assert_eq!(
                *first, table.name,
                "two groups have {node} under the claim {}",
                entry.incarnation
            );
        }
    }

    fn check_table(&mut self, before: &GroupTable, after: &GroupTable) {
        assert!(after.epoch() >= before.epoch(), "{} went back", after.name);
        assert!(after.configuration().members.contains(&after.super_peer), "a stranger leads");
        assert!(after.count() <= after.capacity, "{} has too many members", after.name);
        for (node, entry) in &before.entries {
            if after.entries.get(node).is_none_or(|now| now.incarnation != entry.incarnation) {
                self.gone.insert((after.name.clone(), *node, entry.incarnation));
            }
        }
        for (node, entry) in &after.entries {
            let key = (after.name.clone(), *node, entry.incarnation);
            if !before.entries.contains_key(node) && self.gone.contains(&key) {
                assert!(
                    !self.was_member.contains(&key),
                    "{node} came back under a claim that had ended"
                );
            }
        }
        let chain: Vec<_> = after.chain.iter().collect();
        for pair in chain.windows(2).rev().take(3) {
            let (old, new) = (pair[0], pair[1]);
            assert_eq!(old.epoch + 1, new.epoch, "an epoch was skipped or used twice");
            match &new.old {
                Some(from) if old.is_joint() => {
                    let before = old.old.as_ref().unwrap();
                    assert_eq!(from.members, before.members, "a change was forced elsewhere");
                    assert!(from.lost.is_superset(&before.lost));
                }
                Some(from) => {
                    assert!(!old.is_joint(), "a change began within a change");
                    assert_eq!(from.members, old.members, "a change began elsewhere");
                }
                None => assert_eq!(new.members, old.members, "a change ended elsewhere"),
            }
        }
        if after.epoch() > before.epoch() && !after.configuration().is_joint() {
            self.check_left_joint(&chain, after);
        }
    }

    /// A change ends only when enough old members have really done their rescan.
    fn check_left_joint(&self, chain: &[&crate::group::table::Configuration], after: &GroupTable) {
        let [.., joint, _] = chain else { return };
        let Some(old) = &joint.old else { return };
        let done =
            |node: &&NodeId| self.rescans.contains(&(**node, after.name.clone(), joint.epoch));
        let (missing, allowed) = if joint.is_forced() {
            let left = joint.participants();
            (left.len() - left.iter().filter(done).count(), 0)
        } else {
            let replicas = old.members.len().min(old.replication_factor as usize);
            (old.members.len() - old.members.iter().filter(done).count(), replicas / 2)
        };
        assert!(missing <= allowed, "{} settled without {missing} rescans", after.name);
    }

    fn check_command(
        &mut self,
        before: &GroupTable,
        after: &GroupTable,
        command: &TableCommand,
        reachability: &impl Reachability,
    ) {
        match command {
            TableCommand::Change { remove, add } if after.epoch() > before.epoch() => {
                for entry in add {
                    let node = entry.member.node;
                    let is_asked =
                        self.confirmations.contains(&(after.name.clone(), node, entry.incarnation));
                    assert!(is_asked, "{node} was taken in and was not asked back");
                }
                for (node, incarnation) in remove {
                    let is_out = !after.configuration().members.contains(node)
                        && before
                            .entries
                            .get(node)
                            .is_some_and(|entry| entry.incarnation == *incarnation);
                    assert!(
                        !is_out || !reachability.was_reached(after, *node, *incarnation),
                        "{node} was taken out of {} though others reached it",
                        after.name
                    );
                }
            }
            TableCommand::Dissolve { into: Some(into) } => {
                let other = self.tables.get(into).and_then(|table| table.dissolved.as_ref());
                let back = other.and_then(|end| end.into.as_ref());
                assert!(back != Some(&after.name), "{into} and {} go to each other", after.name);
            }
            TableCommand::Force { lost, .. } if after.epoch() > before.epoch() => {
                self.forced += after.forced - before.forced;
                for node in lost {
                    let holds_lease = before.entries.get(node).is_some_and(|entry| {
                        reachability.holds_lease(&after.name, *node, entry.incarnation)
                    });
                    assert!(!holds_lease, "{node} is taken for lost, and takes part");
                }
            }
            _ => {}
        }
    }
}
