//! Temporary store refusals: of objects only, as on a nearly full disk, or of all writes, as on a
//! failing one. They use their own random number generator, so that they do not disturb the seeds
//! of other faults.

use std::collections::BTreeMap;

use crate::{
    register::{Declined, RegisterEvent, Value},
    state_machine::Ticket,
};
use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{MS, PlantedBugs, S, World, host::Job};

pub struct FullDisks {
    rng: SmallRng,
    /// Percentage of steps that fill a disk.
    share: u32,
    /// For each affected machine: when the refusal ends, and what is refused.
    full: BTreeMap<usize, (u64, Declined)>,
}

impl Default for FullDisks {
    fn default() -> Self {
        Self { rng: SmallRng::seed_from_u64(0), share: 0, full: BTreeMap::new() }
    }
}

impl FullDisks {
    /// Enables full disks in one run of three.
    pub fn draw(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(!seed);
        let share = [0, 0, 0, 0, 5, 25][rng.random_range(0..6)];
        let share = match bugs {
            bugs if bugs.needs_full_disks() => 25,
            bugs if bugs == PlantedBugs::default() => share,
            _ => 0,
        };
        Self { rng, share, full: BTreeMap::new() }
    }
}

impl World {
    /// Occasionally fills a disk.
    pub fn fill_disks(&mut self) {
        let (now, count) = (self.now, self.machines.len());
        let FullDisks { rng, share, full } = &mut self.full_disks;
        if rng.random_range(0..100) >= *share {
            return;
        }
        let long = [50 * MS, 500 * MS, 2 * S][rng.random_range(0..3)];
        let what = if rng.random_bool(0.7) { Declined::Objects } else { Declined::Writes };
        full.insert(rng.random_range(0..count), (now + rng.random_range(0..long), what));
    }

    fn declined_by(&self, n: usize) -> Option<Declined> {
        let (until, what) = self.full_disks.full.get(&n)?;
        (*until > self.now && !self.is_healed).then_some(*what)
    }

    /// Returns the refusal that a process sees, which may lag behind its disk.
    pub fn reported_store_refusal(&mut self, n: usize) -> Option<Declined> {
        let declined = self.declined_by(n)?;
        self.full_disks.rng.random_bool(0.7).then_some(declined)
    }

    /// Returns whether a machine's disk queue rejects the next job.
    pub fn is_queue_full(&mut self, n: usize) -> bool {
        self.declined_by(n).is_some() && self.full_disks.rng.random_bool(0.1)
    }

    /// Returns the ticket of the oldest job, if the disk refuses it.
    pub fn refuses_next(&self, n: usize) -> Option<Ticket> {
        let declined = self.declined_by(n)?;
        let machine = &self.machines[n];
        let Some(Job::Persist(ticket, _, writes)) = machine.jobs.front() else { return None };
        let brings_object = writes.iter().any(|(id, register)| {
            let stored = machine.disk.registers.get(id).map(|stored| &stored.value);
            let wanted = register.as_ref().map(|register| &register.value);
            matches!(wanted, Some(Value::Live(_))) && stored != wanted
        });
        (declined == Declined::Writes || brings_object).then_some(*ticket)
    }

    /// Reports a refused job to the process.
    pub fn on_persist_refused(&mut self, n: usize, ticket: Ticket) {
        self.print_trace(n, || format!("has its disk refuse {ticket:?}"));
        self.step(n, RegisterEvent::PersistRefused { ticket, reason: "the disk is full".into() });
    }
}
