//! The end of a run: all faults stop, all requests finish, and the replicas' contents are checked.

use crate::{
    model::object::ObjectId,
    register::{Register, RegisterOp, Value, replicas},
};

use super::{
    MS, S, World,
    clients::{fast_objects, is_mixed, safe_objects},
    host::PendingRequest,
};
use crate::sim::linearizability::Action;

/// Time allowed for the group to become idle.
const QUIESCE_TIMEOUT_US: u64 = 120 * S;

impl World {
    /// Stops all faults and checks the final invariants.
    pub fn heal_and_check(&mut self) {
        self.resolve_clone();
        self.is_healed = true;
        self.cut.clear();
        self.slow_until.fill(0);
        for n in 0..self.machines.len() {
            if self.has_wrong_clock(n) {
                self.correct_clock(n);
            }
        }
        for n in 0..self.machines.len() {
            self.start(n);
        }
        if self.clones.is_some() {
            // Let all machines meet, so that stale copies are refused.
            self.run_until(self.now + S);
        }
        self.run_until_idle();
        self.end_transfers();
        let members = self.member_indices();
        for id in safe_objects() {
            for n in &members {
                self.client_operation(*n, &id, Action::Read);
            }
        }
        self.run_until_idle();
        self.repair(&members);
        if let Err(why) = self.oracle.check() {
            panic!("{why}");
        }
    }

    pub fn member_indices(&self) -> Vec<usize> {
        let members = &self.table.configuration().members;
        (0..self.machines.len()).filter(|n| members.contains(&self.machines[*n].id)).collect()
    }

    pub fn run_until_idle(&mut self) {
        let end = self.now + QUIESCE_TIMEOUT_US;
        while !self.is_idle() {
            assert!(self.now < end, "the group does not become idle: {}", self.busy_nodes());
            if self.clones.is_some()
                && self.member_indices().iter().all(|n| self.machines[*n].is_lost)
            {
                // The last members were fenced, so nothing is left to check.
                return;
            }
            self.remove_lost_members();
            self.give_up_lost();
            for n in 0..self.machines.len() {
                let process = self.machines[n].process.as_ref();
                if process.is_some_and(|process| process.ops.is_empty()) {
                    self.drain(n);
                }
            }
            self.run_until(self.now + 100 * MS);
        }
    }

    fn is_idle(&self) -> bool {
        let configuration = self.table.configuration();
        !configuration.is_joint()
            && self.machines.iter().all(|machine| {
                let Some(process) = &machine.process else { return false };
                let is_member = configuration.members.contains(&machine.id);
                let has_installed = process.registers.epoch() == Some(configuration.epoch);
                let status = process.registers.status();
                process.ops.is_empty()
                    && machine.jobs.is_empty()
                    && (!is_member
                        || (has_installed && machine.outbox.is_empty() && !machine.is_lost))
                    && (!is_member || !status.is_reconfiguring)
            })
    }

    fn busy_nodes(&self) -> String {
        let mut text = format!("{:?}\n", self.table.configuration());
        for (n, machine) in self.machines.iter().enumerate() {
            let status = machine.process.as_ref().map(|process| process.registers.status());
            let ops = machine.process.as_ref().map(|process| process.ops.len());
            let (outbox, lost) = (machine.outbox.len(), machine.is_lost);
            text += &format!("n{n} {ops:?} ops, {outbox} in the outbox, lost {lost}, {status:?}\n");
        }
        text
    }

    /// Repairs every object, checks that its replicas are equal, and purges the tombstones.
    fn repair(&mut self, members: &[usize]) {
        // Fast writes on a machine that has left the group are not lost, but never reach their
        // replicas.
        for n in 0..self.machines.len() {
            if !members.contains(&n) {
                let left: Vec<_> =
                    std::mem::take(&mut self.machines[n].outbox).into_iter().collect();
                self.oracle.lost(left);
            }
        }
        // A sole replica with a wrong clock may have issued future versions. Replicas that missed
        // them accept them only once their clocks catch up.
        self.later_ms = 2 * 3_600_000;
        let Some(first) = members.first().copied() else { return };
        let mut objects = safe_objects();
        objects.extend(fast_objects());
        for id in &objects {
            self.begin(first, id, RegisterOp::Repair, 100 * S, PendingRequest::Other);
        }
        self.run_until_idle();
        for id in &objects {
            let copies = self.copies(id);
            let first = &copies[0];
            let is_same = |copy: &Option<Register>| {
                copy.as_ref().map(|copy| (copy.accepted, &copy.value))
                    == first.as_ref().map(|first| (first.accepted, &first.value))
            };
            let all_absent = copies
                .iter()
                .all(|copy| copy.as_ref().is_none_or(|copy| copy.value == Value::Absent));
            assert!(all_absent || copies.iter().all(is_same), "{id} is not repaired: {copies:?}");
            self.check_moves(id, first.as_ref());
            let found = first.as_ref().map_or(Value::Absent, |first| first.value.clone());
            if fast_objects().contains(id) && !self.oracle.broken.contains(id) {
                let checked = if is_mixed(id) {
                    self.oracle.check_not_older(id, &found)
                } else {
                    self.oracle.check_fast(id, &found)
                };
                if let Err(why) = checked {
                    panic!("{why}");
                }
            }
        }
        self.purge_all(first, &objects);
    }

    /// Purges every tombstone, and checks that no register remains.
    fn purge_all(&mut self, n: usize, objects: &[ObjectId]) {
        for id in objects {
            if self.transfers.is_some() && self.oracle.broken.contains(id) {
                // The object's location is unknown.
                continue;
            }
            let held = self.copies(id).into_iter().flatten().next();
            let version = match held.map(|held| held.value) {
                Some(Value::Tombstone(tombstone)) => tombstone.version,
                Some(Value::Absent) => Default::default(),
                _ => continue,
            };
            self.begin(n, id, RegisterOp::PurgeTombstone(version), 100 * S, PendingRequest::Other);
            self.run_until_idle();
            // Time for the drop messages to arrive.
            self.run_until(self.now + 300 * MS);
            let left: Vec<_> = self.copies(id).into_iter().flatten().collect();
            assert!(left.is_empty(), "{id} is not removed: {left:?}");
        }
    }

    /// Returns the registers on the disks of an object's replicas.
    fn copies(&self, id: &ObjectId) -> Vec<Option<Register>> {
        let configuration = self.table.configuration();
        let nodes = replicas(id, &configuration.members, configuration.replication_factor);
        let machine = |node| self.index_of(node).map(|n| &self.machines[n]);
        let of = |node| machine(node).and_then(|machine| machine.disk.registers.get(id).cloned());
        nodes.into_iter().map(of).collect()
    }
}
