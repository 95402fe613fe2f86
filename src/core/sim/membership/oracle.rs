//! The oracle: checks safety invariants after every step, with global knowledge.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::voter_count,
    model::node_id::NodeId,
};

use super::raft::{Disk, Entry};

/// The committed history of all groups.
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
    /// Maximum voters per group.
    voters: u32,
    /// Number of forced changes.
    pub forced: u64,
}

/// Ground truth for checking removals.
pub trait Reachability {
    /// Returns whether the node still has this incarnation, did not ask to leave, and was reachable
    /// from the super-peer, directly or through another member, for the whole removal timeout.
    fn was_reached(&self, table: &GroupTable, node: NodeId, incarnation: u64) -> bool;

    /// Returns whether this incarnation of the node still holds a lease in `group`.
    fn holds_lease(&self, group: &str, node: NodeId, incarnation: u64) -> bool;
}

impl Oracle {
    pub fn new(voters: u32) -> Self {
        Self { voters, ..Self::default() }
    }

    /// Asserts at most one leader per group and term.
    pub fn record_leader(&mut self, group: &str, term: u64, node: NodeId) {
        let first = *self.leaders.entry((group.to_owned(), term)).or_insert(node);
        assert_eq!(first, node, "two leaders of {group} in term {term}");
    }

    /// Forgets the committed entries that the log of a recovery lacks.
    pub fn record_recovery(&mut self, disk: &Disk) {
        let history = self.history.entry(disk.group.clone()).or_default();
        let common = history.iter().zip(&disk.log).take_while(|(a, b)| a == b).count();
        if common == history.len() {
            return;
        }
        history.truncate(common);
        let mut table = None;
        for (_, entry) in history.iter() {
            match (&**entry, &mut table) {
                (Entry::Found(first), _) => table = Some(GroupTable::clone(first)),
                (Entry::Command(command), Some(table)) => _ = table.apply(command),
                _ => {}
            }
        }
        self.tables.extend(table.map(|table| (disk.group.clone(), Arc::new(table))));
        self.gone.retain(|(group, ..)| *group != disk.group);
    }

    /// Returns the number of groups that were founded as a network's first.
    pub fn first_groups(&self) -> usize {
        let is_first = |entries: &&Vec<(u64, Arc<Entry>)>| matches!(entries.first().map(|(_, it)| &**it), Some(Entry::Found(table)) if !table.is_published);
        self.history.values().filter(is_first).count()
    }

    pub fn record_rescan(&mut self, node: NodeId, group: &str, epoch: u64) {
        self.rescans.insert((node, group.to_owned(), epoch));
    }

    /// Records that a node was asked to confirm its incarnation for a group.
    pub fn confirmations(&mut self, group: &str, node: NodeId, incarnation: u64) {
        self.confirmations.insert((group.to_owned(), node, incarnation));
    }

    /// Records that an incarnation has acted as a member of a group.
    pub fn record_member(&mut self, group: &str, node: NodeId, incarnation: u64) {
        self.was_member.insert((group.to_owned(), node, incarnation));
    }

    /// Checks an applied entry: all nodes' histories of a group must be prefixes of one another.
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
            // Two voters are allowed only during a leadership transfer in a group of two. Others
            // may have joined by the time this is applied.
            let stays = |node: &NodeId| table.configuration().members.contains(node);
            let is_of_change = voters.contains(&table.super_peer) || !voters.iter().all(stays);
            // With one voter, leadership may pass on again before the table names the new leader.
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
                "two groups have {node} with incarnation {}",
                entry.incarnation
            );
        }
    }

    fn check_table(&mut self, before: &GroupTable, after: &GroupTable) {
        assert!(after.epoch() >= before.epoch(), "the epoch of {} regressed", after.name);
        assert!(
            after.configuration().members.contains(&after.super_peer),
            "the super-peer is not a member"
        );
        assert!(after.count() <= after.capacity, "{} has too many members", after.name);
        for (node, entry) in &before.entries {
            if after.entries.get(node).is_none_or(|now| now.incarnation != entry.incarnation) {
                self.gone.insert((after.name.clone(), *node, entry.incarnation));
            }
        }
        for (node, entry) in &after.entries {
            let key = (after.name.clone(), *node, entry.incarnation);
            if !before.entries.contains_key(node) && self.gone.contains(&key) {
                assert!(!self.was_member.contains(&key), "{node} rejoined with a void incarnation");
            }
        }
        let chain: Vec<_> = after.chain.iter().collect();
        for pair in chain.windows(2).rev().take(3) {
            let (old, new) = (pair[0], pair[1]);
            assert_eq!(old.epoch + 1, new.epoch, "an epoch was skipped or used twice");
            match &new.old {
                Some(from) if old.is_joint() => {
                    let before = old.old.as_ref().unwrap();
                    assert_eq!(from.members, before.members, "a force changed the old members");
                    assert!(from.lost.is_superset(&before.lost));
                }
                Some(from) => {
                    assert_eq!(from.members, old.members, "a change has the wrong old members");
                }
                None => assert_eq!(new.members, old.members, "a change ended with other members"),
            }
        }
        if after.epoch() > before.epoch() && !after.configuration().is_joint() {
            self.check_left_joint(&chain, after);
        }
    }

    /// Asserts that a change ended only after enough old members actually finished their rescan.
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
        assert!(missing <= allowed, "{} left joint without {missing} rescans", after.name);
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
                    assert!(is_asked, "{node} was admitted without confirmation");
                }
                for (node, incarnation) in remove {
                    let is_out = !after.configuration().members.contains(node)
                        && before
                            .entries
                            .get(node)
                            .is_some_and(|entry| entry.incarnation == *incarnation);
                    assert!(
                        !is_out || !reachability.was_reached(after, *node, *incarnation),
                        "{node} was removed from {} though others reached it",
                        after.name
                    );
                }
            }
            TableCommand::Dissolve { into: Some(into) } => {
                let other = self.tables.get(into).and_then(|table| table.dissolved.as_ref());
                let back = other.and_then(|end| end.into.as_ref());
                assert!(
                    back != Some(&after.name),
                    "{into} and {} merge into each other",
                    after.name
                );
            }
            TableCommand::Force { lost, .. } if after.epoch() > before.epoch() => {
                self.forced += after.forced - before.forced;
                // Only a join is abandoned early, and that forces no object.
                let old = before.configuration().old.as_ref().map(|old| &old.members);
                let is_abandoned_join = old.is_some_and(|old| old.is_disjoint(lost))
                    && !after.configuration().is_forced();
                for node in lost.iter().filter(|_| !is_abandoned_join) {
                    let holds_lease = before.entries.get(node).is_some_and(|entry| {
                        reachability.holds_lease(&after.name, *node, entry.incarnation)
                    });
                    assert!(!holds_lease, "{node} was forced out but holds a lease");
                }
            }
            _ => {}
        }
    }
}
