//! The simulated group table. There is one authoritative table, as the Raft log would provide.
//! Members learn of its changes after a delay.

use std::collections::BTreeSet;

use crate::{
    group::{
        Member, RetrievalMode, SettingChange, Settings, StorageMode,
        table::{Applied, MemberEntry, TableCommand},
    },
    model::node_id::NodeId,
    register::{RegisterEvent, ReplicaSet, is_forced, replicas},
    world::Position,
};
use rand::RngExt as _;

use super::{
    MS, SimEvent, World,
    clients::{fast_objects, safe_objects},
    host::Machine,
};

pub fn settings(replication_factor: u32) -> Settings {
    Settings {
        storage_mode: StorageMode::Safe,
        retrieval_mode: RetrievalMode::Safe,
        migration: false,
        replication_factor,
    }
}

pub fn member_entry(machine: &Machine) -> MemberEntry {
    let member = Member {
        node: machine.id,
        rest: String::new(),
        peer: String::new(),
        storage: String::new(),
        position: Position { x: 0.0, y: 0.0 },
    };
    MemberEntry { member, incarnation: machine.incarnation, permanent: false }
}

impl World {
    /// Applies a command as if the group's log had committed it.
    pub fn propose(&mut self, command: &TableCommand) -> bool {
        let before = self.table.epoch();
        let applied = self.table.apply(command);
        if self.table.epoch() != before {
            self.find_corrupt_sole_copies();
            self.broadcast_configuration();
        }
        applied == Applied::Done
    }

    /// Delivers a new configuration to the members after random delays.
    fn broadcast_configuration(&mut self) {
        self.oracle.changes += 1;
        self.print_trace(99, || format!("configuration {:?}", self.format_configuration()));
        for n in 0..self.machines.len() {
            let wait = match self.rng.random_range(0..10) {
                _ if self.is_healed => self.rng.random_range(0..20 * MS),
                0..6 => self.rng.random_range(0..20 * MS),
                6..9 => self.rng.random_range(0..500 * MS),
                _ => self.rng.random_range(0..3_000 * MS),
            };
            self.schedule(wait, n, None, SimEvent::Learn);
        }
    }

    fn format_configuration(&self) -> String {
        let last = self.table.configuration();
        let indices = |nodes: &BTreeSet<_>| {
            let mut indices: Vec<_> =
                nodes.iter().filter_map(|node| self.index_of(*node)).collect();
            indices.sort_unstable();
            format!("{indices:?}")
        };
        let old = last.old.as_ref();
        let old =
            old.map(|old| format!("{} x{} -> ", indices(&old.members), old.replication_factor));
        let new = indices(&last.members);
        format!("{} {}{new} x{}", last.epoch, old.unwrap_or_default(), last.replication_factor)
    }

    /// Delivers the table's configurations to a member. A member that has left sometimes still gets
    /// them.
    pub fn learn(&mut self, n: usize) {
        let machine = &self.machines[n];
        let Some(process) = &machine.process else { return };
        let entry = self.table.entries.get(&machine.id);
        let is_member = entry.is_some_and(|entry| entry.incarnation == machine.incarnation);
        let epoch = process.registers.epoch();
        if machine.is_lost || (!is_member && epoch.is_none()) {
            return;
        }
        let from = match epoch {
            Some(epoch) if self.rng.random_bool(0.5) => epoch,
            _ => 0,
        };
        let chain = self.table.chain.iter().filter(|next| next.epoch >= from).cloned().collect();
        self.step(n, RegisterEvent::Configured { chain });
    }

    /// Records in the table that a member has finished its rescan.
    pub fn acknowledge(&mut self, n: usize, incarnation: u64, epoch: u64) {
        let node = self.machines[n].id;
        if self.table.entries.get(&node).is_some_and(|entry| entry.incarnation == incarnation) {
            self.propose(&TableCommand::Acknowledge { node, epoch });
        }
    }

    /// Returns the number of machines, not counting a clone.
    fn count(&self) -> usize {
        let has_copy = self.clones.as_ref().is_some_and(|clones| clones.clone_of.is_some());
        self.machines.len() - usize::from(has_copy)
    }

    fn members(&self) -> Vec<usize> {
        let members = &self.table.configuration().members;
        (0..self.count()).filter(|n| members.contains(&self.machines[*n].id)).collect()
    }

    /// Starts a change of the members or of the replication factor.
    pub fn change_group(&mut self) {
        if self.table.configuration().is_joint() {
            return self.abandon_join();
        }
        if self.rng.random_range(0..100) < self.plan.factor {
            let factor = self.rng.random_range(1..=5);
            self.propose(&TableCommand::Set(SettingChange::ReplicationFactor(factor)));
            return;
        }
        let members = self.members();
        let is_member = |n: &usize| self.table.entries.contains_key(&self.machines[*n].id);
        let mut outside: Vec<_> = (0..self.count()).filter(|n| !is_member(n)).collect();
        let mut add = Vec::new();
        let mut remove: Vec<_> =
            members.iter().copied().filter(|n| self.machines[*n].is_lost).collect();
        let kind = self.rng.random_range(0..4);
        if (kind != 0 || members.len() < 3) && !outside.is_empty() {
            let count = self.rng.random_range(1..=outside.len().min(3));
            for _ in 0..count {
                let n = outside.swap_remove(self.rng.random_range(0..outside.len()));
                add.push(n);
            }
        }
        if kind != 1 && members.len() + add.len() > 3 && remove.is_empty() {
            let count = self.rng.random_range(1..=2);
            for _ in 0..count {
                let n = members[self.rng.random_range(0..members.len())];
                if !remove.contains(&n) && members.len() + add.len() > remove.len() + 2 {
                    remove.push(n);
                }
            }
        }
        self.change_members(&add, &remove);
    }

    /// Drops a joiner, which may be running and reach the others. The super-peer does so in fewer cases.
    fn abandon_join(&mut self) {
        let last = self.table.configuration();
        let old = last.old.as_ref().filter(|old| self.plan.abandons_joins && old.lost.is_empty());
        let Some(old) = old else { return };
        let joiner = last.members.difference(&old.members).next();
        let Some((joiner, by)) = joiner.zip(last.members.intersection(&old.members).next()) else {
            return;
        };
        let command = TableCommand::Force { epoch: last.epoch, lost: [*joiner].into(), by: *by };
        self.oracle.abandoned_joins += u64::from(self.propose(&command));
    }

    /// Proposes a membership change.
    pub fn change_members(&mut self, add: &[usize], remove: &[usize]) {
        let staying = self.members().into_iter().find(|n| !remove.contains(n));
        let Some(staying) = staying else { return };
        self.propose(&TableCommand::SetSuperPeer { node: self.machines[staying].id });
        for n in add {
            // It joins under an incarnation that has not lost a disk.
            self.machines[*n].is_lost = false;
        }
        let remove = remove
            .iter()
            .map(|n| {
                let node = self.machines[*n].id;
                (node, self.table.entries.get(&node).map_or(0, |entry| entry.incarnation))
            })
            .collect();
        let add = add.iter().map(|n| member_entry(&self.machines[*n])).collect();
        self.propose(&TableCommand::Change { add, remove });
    }

    /// Forces a change after disk losses (rule 14), as the super-peer does. An object that has lost
    /// its old majority may have lost its newest value too, and is then no longer checked. All
    /// other objects are.
    pub fn force(&mut self) {
        let last = self.table.configuration().clone();
        let is_lost =
            |node: &NodeId| self.index_of(*node).is_some_and(|n| self.machines[n].is_lost);
        let lost: BTreeSet<_> = last.participants().into_iter().filter(is_lost).collect();
        let mut rest = &last.members - &lost;
        if rest.is_empty() {
            rest = &last.participants() - &lost;
        }
        let Some(by) = rest.first().copied().filter(|_| last.is_joint() && !lost.is_empty()) else {
            return;
        };
        if self.propose(&TableCommand::Force { epoch: last.epoch, lost, by }) {
            self.oracle.forced += 1;
            self.find_broken();
        }
    }

    /// Finds the objects that have lost both their old majority and their newest value.
    fn find_broken(&mut self) {
        let now = self.table.configuration();
        let stable = self.table.chain.iter().rev().find(|last| !last.is_joint());
        let stable = stable.map_or(0, |stable| stable.epoch);
        let old = now.old.as_ref().unwrap();
        let mut broken = Vec::new();
        for id in safe_objects().into_iter().chain(fast_objects()) {
            if !is_forced(&id, now) {
                continue;
            }
            let was_there = replicas(&id, &old.members, old.replication_factor);
            let held = |(_, node): (u32, NodeId)| {
                let machine = &self.machines[self.index_of(node)?];
                let stored = machine.disk.registers.get(&id)?;
                let accepted = (!stored.value.is_damaged()).then_some(stored.accepted)?;
                // A new replica will still delete what it has from before this change.
                (was_there.contains(&node) || accepted.epoch > stable).then_some(accepted)
            };
            let best = ReplicaSet::of(&id, now).nodes().filter_map(held).max();
            if best < self.oracle.newest(&id) {
                broken.push(id);
            }
        }
        self.oracle.broken.extend(broken);
    }

    /// Removes members whose disks are lost, so that the run can end.
    pub fn remove_lost_members(&mut self) {
        if self.table.configuration().is_joint() {
            self.force();
            return;
        }
        let members = self.members();
        let lost: Vec<_> = members.iter().copied().filter(|n| self.machines[*n].is_lost).collect();
        if !lost.is_empty() {
            self.change_members(&[], &lost);
        }
    }

    /// Returns whether a machine may lose its disk now: rarely two at a time, and never the only
    /// copy of an object.
    pub fn may_lose(&self, n: usize) -> bool {
        if self.has_damage() {
            return false;
        }
        let last = self.table.configuration();
        if self.steps.is_multiple_of(3) && !self.bugs.amnesia {
            // A second loss, possibly during the change that the first one caused.
            let lost = self.machines.iter().filter(|machine| machine.is_lost).count();
            let left = last.members.len().min(last.replication_factor as usize);
            return lost == 1 && left >= 3 && self.machines[n].process.is_some();
        }
        let is_member = self.table.entries.contains_key(&self.machines[n].id);
        let replicas = last.members.len().min(last.replication_factor as usize);
        let is_waiting =
            |machine: &Machine| machine.is_lost && self.table.entries.contains_key(&machine.id);
        !last.is_joint()
            && !self.machines.iter().any(is_waiting)
            && (!is_member || replicas >= 2)
            && self.machines[n].process.is_some()
    }
}
