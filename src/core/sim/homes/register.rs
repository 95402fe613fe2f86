//! The register of an object in one group, as one atomic thing. What goes on inside a group is simulated in `sim/registers`.

use crate::{
    home::{HomeEpoch, HomeStep, Stance, Standing, Tenure},
    machine::Now,
    model::{
        change::{Change, WriteDecision},
        hlc::HybridClock,
        object::ObjectId,
        trace::RequestName,
    },
    register::{
        Ancestry, Carried, CarriedEnd, Named, RegisterOrder, RegisterOutcome, Tombstone, Value,
    },
};

#[derive(Debug, Clone, Default)]
pub struct AtomicRegister {
    pub value: Value,
    /// `None` = as [`Tenure::of`] its value.
    pub tenure: Option<Tenure>,
    pub named: Vec<Named>,
    /// What other groups had of the object that its line has in it.
    pub ancestry: Ancestry,
}

/// What its group says of all registers.
pub struct Rules<'a> {
    pub group: &'a str,
    pub is_open: bool,
    pub floor: HomeEpoch,
    pub clock: &'a mut HybridClock,
    /// Home rule 3: a register takes what arrives, whatever number it has seen.
    pub takes_any_epoch: bool,
    /// Home rule 14: what comes back from a lost group wins.
    pub returns_win: bool,
}

impl AtomicRegister {
    pub fn tenure(&self, floor: HomeEpoch) -> Tenure {
        let mut tenure = self.tenure.clone().unwrap_or_else(|| Tenure::of(&self.value));
        if self.value == Value::Absent {
            tenure.top = tenure.top.max(floor);
        }
        tenure
    }

    pub fn is_home(&self) -> bool {
        self.tenure
            .as_ref()
            .map_or(self.value != Value::Absent, |tenure| tenure.is_home(&self.value))
    }

    pub fn run(
        &mut self,
        now: Now,
        id: &ObjectId,
        order: &RegisterOrder,
        name: Option<RequestName>,
        rules: &mut Rules<'_>,
    ) -> RegisterOutcome {
        let (birth, order) = match order {
            RegisterOrder::Home(step) => return self.take_step(step, rules),
            RegisterOrder::Born { epoch, order } => (Some(*epoch), &**order),
            order => (None, order),
        };
        let tenure = self.tenure(rules.floor);
        let may_begin = !rules.is_open && self.tenure.is_none();
        let is_born =
            !self.is_home() && birth.is_some_and(|epoch| tenure.takes(&self.value, epoch));
        if !self.is_home() && !may_begin && !is_born {
            return RegisterOutcome::Elsewhere(Box::new(tenure));
        }
        let begun = birth.filter(|_| is_born).map(|epoch| tenure.begun(epoch));
        match order {
            RegisterOrder::Read => RegisterOutcome::Read(self.value.object().cloned()),
            RegisterOrder::Merge(value) => {
                if value.version() > self.value.version() {
                    self.write(value.clone(), begun);
                }
                RegisterOutcome::Done
            }
            RegisterOrder::Carry(carried) => self.carry(now, carried, begun, rules),
            RegisterOrder::Change(change) => self.change(now, id, change, name, begun, rules),
            order => panic!("no such order in this simulation: {order:?}"),
        }
    }

    fn change(
        &mut self,
        now: Now,
        id: &ObjectId,
        change: &Change,
        name: Option<RequestName>,
        begun: Option<Tenure>,
        rules: &mut Rules<'_>,
    ) -> RegisterOutcome {
        if let Some(done) = self.named.iter().find(|named| Some(named.name) == name) {
            let version = done.version.filter(|_| !change.is_delete());
            return RegisterOutcome::Written { version, created: done.created };
        }
        let current = self.value.object();
        if let Err(refusal) = change.check(current) {
            return RegisterOutcome::Refused(refusal);
        }
        let least = self.value.version().max(begun.as_ref().map(|tenure| tenure.epoch.0));
        let version = rules.clock.tick_above(now.wall, least, now.skew);
        let decision = change.clone().apply(id, current, now.wall.secs(), version);
        let (value, kept, created) = match decision {
            WriteDecision::Keep { object, created } => {
                (Value::Live(object), Some(version), created)
            }
            WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), None, false),
        };
        self.write(value, begun);
        self.named.extend(name.map(|name| Named { name, version: Some(version), created }));
        RegisterOutcome::Written { version: kept, created }
    }

    fn carry(
        &mut self,
        now: Now,
        carried: &Carried,
        begun: Option<Tenure>,
        rules: &Rules<'_>,
    ) -> RegisterOutcome {
        let mut here = self.ancestry.clone();
        if let Some(version) = self.value.version() {
            here.take_in(rules.group, version);
        }
        let adopted = self.tenure.as_ref().and_then(|tenure| tenure.adopted.as_ref());
        let met = match carried.meet(&self.value, &here, adopted, now.wall) {
            _ if rules.returns_win => CarriedEnd::Is(carried.value.clone()),
            met => met,
        };
        match met {
            CarriedEnd::Parted => return RegisterOutcome::Parted(self.value.clone()),
            CarriedEnd::Is(value) => {
                self.write(value, begun);
                self.ancestry.join(&carried.ancestry);
            }
            CarriedEnd::Known => {}
        }
        RegisterOutcome::Done
    }

    fn write(&mut self, value: Value, begun: Option<Tenure>) {
        self.value = value;
        self.tenure = begun.or_else(|| self.tenure.take());
        if let Some(tenure) = &mut self.tenure {
            tenure.adopted = None;
        }
    }

    fn take_step(&mut self, step: &HomeStep, rules: &Rules<'_>) -> RegisterOutcome {
        let mut tenure = self.tenure(rules.floor);
        if let (true, HomeStep::Arrive { .. }) = (rules.takes_any_epoch, step) {
            tenure = Tenure { receipts: tenure.receipts, ..Tenure::default() };
            self.value = Value::Absent;
        }
        if let Some((value, tenure)) = tenure.step(&self.value, step) {
            if let Some((group, version)) = step.whence() {
                self.ancestry.take_in(group, version);
            }
            if let HomeStep::Arrive { named, .. } = step {
                self.named.clone_from(named);
            } else if value == Value::Absent {
                self.named.clear();
            }
            (self.value, self.tenure) = (value, Some(tenure));
        }
        RegisterOutcome::Stands(Box::new(self.standing(rules.floor)))
    }

    pub fn standing(&self, floor: HomeEpoch) -> Standing {
        let (value, tenure) = (self.value.clone(), self.tenure(floor));
        Standing { value, tenure, named: self.named.clone() }
    }

    /// Tells whether no other group has still to hear of it.
    pub fn is_settled(&self) -> bool {
        self.tenure.as_ref().is_none_or(|tenure| tenure.forgotten_from().is_some())
    }

    /// Tells whether the group may forget it, but for a tombstone that its holders do not have yet.
    pub fn may_be_dropped(&self, is_lost: impl Fn(&str) -> bool, is_owed_forgotten: bool) -> bool {
        let Some(tenure) = &self.tenure else { return !matches!(self.value, Value::Live(_)) };
        let is_owed = tenure.receipts.iter().any(|receipt| !is_lost(&receipt.from));
        let is_sealed = matches!(tenure.stance, Stance::Sealed { .. });
        !is_sealed && (!is_owed || is_owed_forgotten) && !matches!(self.value, Value::Live(_))
    }
}
