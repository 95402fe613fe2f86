//! The disk of a node with one shard of registers. Its jobs complete in order.

use std::collections::{BTreeMap, VecDeque};

use rand::{RngExt as _, rngs::SmallRng};

use crate::{
    model::object::ObjectId,
    register::{Register, RegisterEffect, RegisterEnv, RegisterEvent, ShardState},
};

#[derive(Default)]
pub struct Disk {
    pub registers: BTreeMap<ObjectId, Register>,
    pub state: Option<ShardState>,
    pub jobs: VecDeque<RegisterEffect>,
}

impl RegisterEnv for Disk {
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String> {
        Ok(self.registers.get(id).cloned())
    }
}

impl Disk {
    /// Makes a job durable. Returns its completion, and the registers that it has stored.
    pub fn write(&mut self, job: RegisterEffect) -> (RegisterEvent, Vec<(ObjectId, Register)>) {
        match job {
            RegisterEffect::InstallConfiguration { state } => {
                let epoch = self.state.insert(state).configuration.epoch;
                (RegisterEvent::ConfigurationInstalled { epoch }, Vec::new())
            }
            RegisterEffect::Persist { ticket, state, writes } => {
                self.state = state.or(self.state.take());
                store(&mut self.registers, writes.iter().cloned());
                let stored = writes.into_iter().filter_map(|(id, register)| Some((id, register?)));
                (RegisterEvent::Persisted { ticket }, stored.collect())
            }
            other => panic!("{other:?} is no disk job"),
        }
    }

    /// Drops all jobs, and returns the oldest ones, which complete in spite of a crash.
    pub fn crash(&mut self, rng: &mut SmallRng) -> VecDeque<RegisterEffect> {
        self.jobs.truncate(rng.random_range(0..=self.jobs.len()));
        std::mem::take(&mut self.jobs)
    }
}

/// Applies writes; `None` deletes a register.
pub fn store(
    registers: &mut BTreeMap<ObjectId, Register>,
    writes: impl IntoIterator<Item = (ObjectId, Option<Register>)>,
) {
    for (id, register) in writes {
        match register {
            Some(register) => registers.insert(id, register),
            None => registers.remove(&id),
        };
    }
}
