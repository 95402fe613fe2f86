//! The subject's home: a register with one replica, whose disk is immediate.

use std::collections::VecDeque;

use crate::{
    fixtures::node,
    group::table::Configuration,
    model::{object::ObjectId, trace::TraceContext},
    register::{
        Register, RegisterEffect, RegisterEnv, RegisterEvent, RegisterOp, RegisterOptions,
        RegisterOutcome, Registers, ShardOwner,
    },
    state_machine::{Now, StateMachine},
    trigger::Catalog,
};

pub struct Home {
    registers: Registers,
    pub stored: Option<Register>,
    last_op: u64,
}

struct Env<'a> {
    stored: &'a Option<Register>,
    catalog: &'a Catalog,
}

impl RegisterEnv for Env<'_> {
    fn register(&self, _: &ObjectId) -> Result<Option<Register>, String> {
        Ok(self.stored.clone())
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
}

impl Home {
    pub fn new(now: Now, catalog: &Catalog) -> Self {
        let owner = ShardOwner { node: node(1), group: "g".into(), incarnation: 1 };
        let registers = Registers::new(owner, None, None, RegisterOptions::default());
        let mut home = Self { registers, stored: None, last_op: 0 };
        let group = Configuration::stable(1, [node(1)].into_iter().collect(), 3);
        home.step(now, catalog, RegisterEvent::Configured { chain: vec![group] });
        home
    }

    pub fn run(
        &mut self,
        now: Now,
        catalog: &Catalog,
        id: &ObjectId,
        operation: RegisterOp,
    ) -> RegisterOutcome {
        self.last_op += 1;
        let (op, id, deadline) = (self.last_op, id.clone(), now.monotonic.plus_us(1));
        let begin =
            RegisterEvent::Begin { op, id, operation, deadline, trace: TraceContext::default() };
        self.step(now, catalog, begin).expect("a single replica responds at once")
    }

    fn step(
        &mut self,
        now: Now,
        catalog: &Catalog,
        event: RegisterEvent,
    ) -> Option<RegisterOutcome> {
        let (mut events, mut outcome) = (VecDeque::from([event]), None);
        while let Some(event) = events.pop_front() {
            for effect in self.registers.step(now, event, &Env { stored: &self.stored, catalog }) {
                match effect {
                    RegisterEffect::Persist { ticket, writes, .. } => {
                        writes.into_iter().for_each(|(_, register)| self.stored = register);
                        events.push_back(RegisterEvent::Persisted { ticket });
                    }
                    RegisterEffect::InstallConfiguration { state } => {
                        let epoch = state.configuration.epoch;
                        events.push_back(RegisterEvent::ConfigurationInstalled { epoch });
                    }
                    RegisterEffect::End { ended, .. } => outcome = Some(ended),
                    _ => {}
                }
            }
        }
        outcome
    }
}
