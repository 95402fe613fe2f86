//! Corruption faults: of values in transit, and of registers on disk. They use their own random
//! number generator, so that they do not disturb the seeds of other faults.

use crate::register::{Ballot, PaxosMessage, RegisterMessage, Value, replicas};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{
    PlantedBugs, World,
    clients::{fast_objects, safe_objects},
};

pub struct Corruption {
    rng: SmallRng,
    /// Percentage of values corrupted in transit.
    share: u32,
    /// Percentage of steps that corrupt a register on disk.
    damage: u32,
}

impl Default for Corruption {
    fn default() -> Self {
        Self { rng: SmallRng::seed_from_u64(0), share: 0, damage: 0 }
    }
}

impl Corruption {
    /// Enables each kind of corruption in one run of three.
    pub fn draw(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed.rotate_left(32));
        let share = [0, 0, 0, 0, 2, 10][rng.random_range(0..6)];
        let share = match bugs {
            bugs if bugs.needs_transit_corruption() => 10,
            bugs if bugs == PlantedBugs::default() => share,
            _ => 0,
        };
        let damage = [0, 0, 0, 0, 2, 10][rng.random_range(0..6)];
        let damage = match bugs {
            bugs if bugs.needs_disk_corruption() => 10,
            bugs if bugs == PlantedBugs::default() => damage,
            _ => 0,
        };
        Self { rng, share, damage }
    }
}

impl World {
    /// Returns whether any register is corrupt.
    pub fn has_damage(&self) -> bool {
        let held = self.machines.iter().flat_map(|machine| machine.disk.registers.values());
        held.into_iter().any(|register| register.value.is_damaged())
    }

    /// Occasionally corrupts one replica of an object: its value, or its ballots too. Never two at
    /// a time, nor while a disk is lost.
    pub fn damage_disks(&mut self) {
        let count = self.machines.len();
        let Corruption { rng, damage, .. } = &mut self.corruption;
        if *damage == 0 || rng.random_range(0..100) >= *damage {
            return;
        }
        let (n, is_whole) = (rng.random_range(0..count), rng.random_bool(0.5));
        let objects = [safe_objects(), fast_objects()].concat();
        let id = &objects[rng.random_range(0..objects.len())];
        let now = self.table.configuration();
        let set = replicas(id, &now.members, now.replication_factor);
        let is_lost = self.machines.iter().any(|machine| machine.is_lost);
        let may_be = !now.is_joint() && set.len() > 1 && set.contains(&self.machines[n].id);
        if !may_be || is_lost || self.has_damage() {
            return;
        }
        let Some(register) = self.machines[n].disk.registers.get_mut(id) else { return };
        if register.accepted == Ballot::NONE {
            return;
        }
        register.value = Value::Damaged(register.value.version().unwrap_or_default());
        if is_whole {
            (register.promised, register.accepted) = (Ballot::NONE, Ballot::NONE);
        }
        self.oracle.damaged += 1;
        self.print_trace(n, || format!("has {id} damaged, {is_whole}"));
    }

    /// Finds the objects that a change has left with one replica, whose copy is corrupt and was the only
    /// one. Their values were never decided, so no rescan has repaired them, and are now unrecoverable.
    pub fn find_corrupt_sole_copies(&mut self) {
        let now = self.table.configuration();
        for machine in self.machines.iter().filter(|_| !now.is_joint()) {
            for (id, _) in machine.disk.registers.iter().filter(|(_, it)| it.value.is_damaged()) {
                let others = self.machines.iter().filter(|other| other.id != machine.id);
                let mut copies = others.filter_map(|other| other.disk.registers.get(id));
                if replicas(id, &now.members, now.replication_factor) == [machine.id]
                    && copies.all(|copy| copy.accepted == Ballot::NONE)
                {
                    self.oracle.broken.insert(id.clone());
                }
            }
        }
    }

    /// Returns the message as it arrives, possibly with a flipped bit.
    pub fn corrupt_in_transit(&mut self, message: &RegisterMessage) -> RegisterMessage {
        let mut message = message.clone();
        let Corruption { rng, share, .. } = &mut self.corruption;
        let value = match &mut message.body {
            PaxosMessage::Promise { value, .. } | PaxosMessage::Accept { value, .. } => value,
            PaxosMessage::Reading { value, .. } | PaxosMessage::PrepareAccept { value, .. } => {
                value
            }
            _ => return message,
        };
        let Value::Live(object) = value else { return message };
        if *share > 0 && !self.is_healed && rng.random_range(0..100) < *share {
            let mut bytes = object.value.to_vec();
            let at = rng.random_range(0..bytes.len());
            bytes[at] ^= 1 << rng.random_range(0..8);
            object.value = bytes.into();
            self.oracle.changed_bytes += 1;
        }
        message
    }
}
