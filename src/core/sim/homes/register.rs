//! Atomic model of an object's register in one group. `sim/registers` simulates the inside of a
//! group.

use crate::{
    home::{HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState},
    model::{
        change::{Change, WriteDecision},
        hlc::HybridClock,
        object::ObjectId,
        trace::IdempotencyKey,
    },
    network::TableVersion,
    register::{
        GroupVersionVector, IdempotencyRecord, RecordedEffect, RegisterOp, RegisterOutcome,
        SalvageOutcome, SalvagedValue, Tombstone, Value,
    },
    state_machine::Now,
};

#[derive(Debug, Clone, Default)]
pub struct AtomicRegister {
    pub value: Value,
    /// `None` stands for [`Ownership::implicit`].
    pub ownership: Option<Ownership>,
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// The writes of other groups that the value's lineage includes.
    pub version_vector: GroupVersionVector,
}

/// Group-wide state and planted bugs that apply to all registers.
pub struct GroupRules<'a> {
    pub group: &'a str,
    pub is_federated: bool,
    pub floor: HomeEpoch,
    pub is_draining: bool,
    pub table_floor: Option<TableVersion>,
    /// Network rule 6: a register takes grants from below the table floor.
    pub takes_old_grants: bool,
    pub clock: &'a mut HybridClock,
    /// Home rule 3: a register accepts an arriving object regardless of its top.
    pub takes_any_epoch: bool,
    /// Home rule 14: a value that returns from a lost group always wins.
    pub returns_win: bool,
}

impl AtomicRegister {
    pub fn ownership(&self, floor: HomeEpoch) -> Ownership {
        let mut ownership =
            self.ownership.clone().unwrap_or_else(|| Ownership::implicit(&self.value));
        if self.value == Value::Absent {
            ownership.top = ownership.top.max(floor);
        }
        ownership
    }

    pub fn is_sealed(&self) -> bool {
        let phase = self.ownership.as_ref().map(|ownership| &ownership.phase);
        matches!(phase, Some(OwnershipPhase::Sealed { .. }))
    }

    pub fn is_home(&self) -> bool {
        self.ownership
            .as_ref()
            .map_or(self.value != Value::Absent, |ownership| ownership.is_home(&self.value))
    }

    pub fn execute(
        &mut self,
        now: Now,
        id: &ObjectId,
        operation: &RegisterOp,
        idempotency_key: Option<IdempotencyKey>,
        rules: &mut GroupRules<'_>,
    ) -> RegisterOutcome {
        let (create_epoch, operation) = match operation {
            RegisterOp::Granted { table, operation } => {
                let is_valid = rules.table_floor.is_some_and(|floor| table.includes(floor));
                let query =
                    RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
                let operation = match &**operation {
                    operation if is_valid || rules.takes_old_grants => operation,
                    RegisterOp::Create { operation, .. } => operation,
                    _ => &query,
                };
                return self.execute(now, id, operation, idempotency_key, rules);
            }
            RegisterOp::ChangeOwnership(ownership_change) => {
                let refusal =
                    ownership_change.refusal_in_drain(&self.value).filter(|_| rules.is_draining);
                return self.apply_change(refusal.as_ref().unwrap_or(ownership_change), rules);
            }
            RegisterOp::Create { epoch, operation } => {
                ((!rules.is_draining).then_some(*epoch), &**operation)
            }
            operation => (None, operation),
        };
        let ownership = self.ownership(rules.floor);
        let may_begin = id.is_hidden() || (!rules.is_federated && self.ownership.is_none());
        let is_created = !self.is_home()
            && create_epoch.is_some_and(|epoch| ownership.can_become_home(&self.value, epoch));
        if !self.is_home() && !may_begin && !is_created {
            return RegisterOutcome::NotHome(Box::new(ownership));
        }
        let begun = create_epoch.filter(|_| is_created).map(|epoch| ownership.as_home(epoch));
        match operation {
            RegisterOp::Read => RegisterOutcome::Read(self.value.object().cloned()),
            RegisterOp::Merge(value) => {
                if value.version() > self.value.version() {
                    self.write(value.clone(), begun);
                }
                RegisterOutcome::Done
            }
            RegisterOp::Salvage(salvaged) => self.salvage(now, salvaged, begun, rules),
            RegisterOp::Change(change) => {
                self.change(now, id, change, idempotency_key, begun, rules)
            }
            operation => panic!("unsupported operation in this simulation: {operation:?}"),
        }
    }

    fn change(
        &mut self,
        now: Now,
        id: &ObjectId,
        change: &Change,
        idempotency_key: Option<IdempotencyKey>,
        begun: Option<Ownership>,
        rules: &mut GroupRules<'_>,
    ) -> RegisterOutcome {
        if let Some(done) = self
            .idempotency_records
            .iter()
            .find(|record| Some(record.key) == idempotency_key.map(|it| it.digest))
        {
            let version = done.version.filter(|_| !change.is_delete());
            return done.effect.outcome(version);
        }
        let current = self.value.object();
        if let Err(refusal) = change.check(current) {
            return RegisterOutcome::Refused(refusal);
        }
        let least = self.value.version().max(begun.as_ref().map(|ownership| ownership.epoch.0));
        let version = rules.clock.tick_above(now.wall, least, now.skew);
        let decision = change.clone().apply(id, current, now.wall.secs(), version);
        let (value, live_version, created) = match decision {
            WriteDecision::Store { object, created } => {
                (Value::Live(object), Some(version), created)
            }
            WriteDecision::Remove => (Value::Tombstone(Tombstone { version }), None, false),
        };
        self.write(value, begun);
        self.idempotency_records.extend(idempotency_key.map(|idempotency_key| IdempotencyRecord {
            key: idempotency_key.digest,
            version: Some(version),
            effect: RecordedEffect::new(created, None),
        }));
        RegisterOutcome::Written { version: live_version, created }
    }

    fn salvage(
        &mut self,
        now: Now,
        salvaged: &SalvagedValue,
        begun: Option<Ownership>,
        rules: &GroupRules<'_>,
    ) -> RegisterOutcome {
        let mut here = self.version_vector.clone();
        if let Some(version) = self.value.version() {
            here.observe(rules.group, version);
        }
        let adopted = self.ownership.as_ref().and_then(|ownership| ownership.adopted.as_ref());
        let met = match salvaged.reconcile(&self.value, &here, adopted, now.wall) {
            _ if rules.returns_win => SalvageOutcome::Merged(salvaged.value.clone()),
            met => met,
        };
        match met {
            SalvageOutcome::Concurrent => return RegisterOutcome::Concurrent(self.value.clone()),
            SalvageOutcome::Merged(value) => {
                self.write(value, begun);
                self.version_vector.merge(&salvaged.version_vector);
            }
            SalvageOutcome::Unchanged => {}
        }
        RegisterOutcome::Done
    }

    fn write(&mut self, value: Value, begun: Option<Ownership>) {
        self.value = value;
        self.ownership = begun.or_else(|| self.ownership.take());
        if let Some(ownership) = &mut self.ownership {
            ownership.adopted = None;
        }
    }

    fn apply_change(
        &mut self,
        change: &OwnershipChange,
        rules: &GroupRules<'_>,
    ) -> RegisterOutcome {
        let mut ownership = self.ownership(rules.floor);
        if let (true, OwnershipChange::Arrive { .. }) = (rules.takes_any_epoch, change) {
            ownership = Ownership { receipts: ownership.receipts, ..Ownership::default() };
            self.value = Value::Absent;
        }
        if let Some((value, ownership)) = ownership.apply(&self.value, change) {
            if let Some((group, version)) = change.source() {
                self.version_vector.observe(group, version);
            }
            if let OwnershipChange::Arrive { idempotency_records, version_vector, .. } = change {
                self.version_vector.merge(version_vector);
                self.idempotency_records.clone_from(idempotency_records);
            } else if value == Value::Absent {
                self.idempotency_records.clear();
            }
            (self.value, self.ownership) = (value, Some(ownership));
        }
        RegisterOutcome::Ownership(Box::new(self.state(rules.floor)))
    }

    pub fn state(&self, floor: HomeEpoch) -> OwnershipState {
        let (value, ownership) = (self.value.clone(), self.ownership(floor));
        let Self { idempotency_records, version_vector, .. } = self.clone();
        OwnershipState {
            writes: Default::default(),
            value,
            ownership,
            idempotency_records,
            version_vector,
            tracking: Default::default(),
        }
    }

    /// Returns whether no transfer is unfinished or unacknowledged.
    pub fn has_no_transfer(&self) -> bool {
        self.ownership.as_ref().is_none_or(|ownership| ownership.gc_floor().is_some())
    }

    /// Returns whether the register may be purged. The caller must also check that a tombstone is
    /// published.
    pub fn may_be_dropped(&self, is_lost: impl Fn(&str) -> bool, forgets_receipts: bool) -> bool {
        let Some(ownership) = &self.ownership else { return !matches!(self.value, Value::Live(_)) };
        let has_receipts = ownership.receipts.iter().any(|receipt| !is_lost(&receipt.from));
        let is_sealed = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        !is_sealed && (!has_receipts || forgets_receipts) && !matches!(self.value, Value::Live(_))
    }
}
