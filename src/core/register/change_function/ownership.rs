//! Ownership checks, and the ownership changes that transfer an object between groups (home rules 3
//! to 9).
//!
//! Invariant: if this group is not an object's home, only an ownership change reads or changes its
//! register.

use super::{Evaluation, tracking::TrackingUpdate};
use crate::{
    model::{HomeEpoch, object::ObjectId},
    register::{
        IdempotencyRecord, Lineage, OpId, Ownership, OwnershipChange, OwnershipPhase,
        OwnershipState, RegisterOutcome, Registers, Value, WriteLog,
        proposer::round::{PendingOp, ReadResponse},
        state::intent::LockedObject,
    },
    trigger::{Cause, Tracking},
};

impl Registers {
    /// Returns the ownership recorded in the register.
    fn stored_ownership(value: &Value, lineage: &Lineage) -> Ownership {
        let stored = lineage.ownership().cloned().unwrap_or_else(|| Ownership::implicit(value));
        // A drain of release 6dc80ac9 has stored this top. The floor after a cancelled drain covers what it has refused.
        if stored.top == HomeEpoch::LAST {
            Ownership { top: stored.epoch, ..stored }
        } else {
            stored
        }
    }

    fn is_draining(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.configuration.is_draining())
    }

    /// Returns the ownership that applies. For an absent value it includes the home floor, because
    /// the register may have been purged (home rule 9).
    ///
    /// A home epoch is finally used up only once that is written: a create that a minority accepted
    /// before the floor rose can still be found and decided by another round. So an ownership
    /// change writes what it reports.
    fn effective_ownership(&self, (value, lineage): (&Value, &Lineage)) -> Ownership {
        let mut ownership = Self::stored_ownership(value, lineage);
        if *value == Value::Absent && !self.options.faults().no_home_floor {
            ownership.top = ownership.top.max(self.home_floor());
        }
        ownership
    }

    fn home_floor(&self) -> HomeEpoch {
        self.state.as_ref().map_or(HomeEpoch::NONE, |state| state.configuration.home_floor())
    }

    /// Returns the ownership if this group is not the object's home and cannot become it under
    /// `create_epoch`. A standalone group needs no home epoch to become the home.
    pub(in crate::register) fn ownership_if_not_home(
        &self,
        id: &ObjectId,
        (value, lineage): (&Value, &Lineage),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        // Hidden objects never leave their group.
        let is_federated = !id.is_hidden()
            && self.state.as_ref().is_some_and(|state| state.configuration.is_federated());
        let is_here = match lineage.ownership() {
            None => *value != Value::Absent || !is_federated,
            Some(ownership) if self.options.faults().sealed_serves => {
                ownership.is_home(value) || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
            }
            Some(ownership) => ownership.is_home(value),
        };
        if is_here {
            return None;
        }
        let ownership = self.effective_ownership((value, lineage));
        let is_created = create_epoch.is_some_and(|epoch| ownership.can_become_home(value, epoch));
        (!is_created).then_some(ownership)
    }

    /// Returns the home epoch under which an operation may create its object here.
    pub(in crate::register) fn create_epoch(&self, op: OpId) -> Option<HomeEpoch> {
        let epoch =
            self.pending_ops.get(&op).and_then(|PendingOp { create_epoch, .. }| *create_epoch);
        epoch.filter(|_| !self.has_void_grant(op) && !self.is_draining())
    }

    /// Returns whether an operation's claim was granted by a table below the table floor (network
    /// rule 6).
    fn has_void_grant(&self, op: OpId) -> bool {
        let grant = self.pending_ops.get(&op).and_then(|pending| pending.grant);
        let floor = self.state.as_ref().and_then(|state| state.configuration.table_floor);
        grant.is_some_and(|grant| !floor.is_some_and(|floor| grant.includes(floor)))
    }

    /// Returns the ownership after a create; `None` = the object already existed, or no home epoch
    /// was needed.
    pub(super) fn ownership_on_create(
        &self,
        (found, lineage): (&Value, &Lineage),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        let epoch = create_epoch.filter(|_| *found == Value::Absent)?;
        Some(self.effective_ownership((found, lineage)).as_home(epoch))
    }

    /// Returns the response that reads get for a register.
    pub(in crate::register) fn read_response(
        &self,
        id: &ObjectId,
        (value, lineage): (&Value, &Lineage),
    ) -> ReadResponse {
        match (self.ownership_if_not_home(id, (value, lineage), None), lineage.intent().cloned()) {
            (Some(ownership), _) => ReadResponse::NotHome(ownership),
            (None, Some(intent)) => {
                ReadResponse::Locked(Box::new(LockedObject { value: value.clone(), intent }))
            }
            (None, None) => ReadResponse::Here(value.clone()),
        }
    }

    /// Returns whether a register without an object may be purged: no other group still needs its
    /// state, and the home floor covers all home epochs that it has refused (home rule 9).
    pub(super) fn may_purge(&self, lineage: &Lineage) -> bool {
        let forgets_all = self.options.faults().forgets_homes;
        let ownership = lineage.ownership().filter(|_| !forgets_all);
        ownership.is_none_or(|ownership| {
            ownership.gc_floor().is_some_and(|least| least <= self.home_floor())
        })
    }

    /// Applies an ownership change.
    pub(super) fn evaluate_ownership_change(
        &self,
        (op, update): (OpId, &mut TrackingUpdate<'_>),
        step: &OwnershipChange,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let refusal = step.refusal_in_drain(found).filter(|_| self.is_draining());
        let step = refusal.as_ref().unwrap_or(step);
        let ownership = self.effective_ownership((found, lineage));
        let mut state = OwnershipState::of(found.clone(), ownership, lineage);
        let mut taken = Evaluation::default();
        let faults = self.options.faults();
        let top = if faults.arrives_any_time { HomeEpoch::NONE } else { state.ownership.top };
        let before = Ownership { top, ..state.ownership.clone() };
        let is_unrecorded = state.ownership.top > Self::stored_ownership(found, lineage).top;
        let unrecorded = is_unrecorded.then(|| (found.clone(), state.ownership.clone()));
        // An object leaves only without an intent (transaction rule 12).
        let is_leaving =
            matches!(step, OwnershipChange::Seal { .. } | OwnershipChange::Yield { .. });
        if is_leaving && faults.transactions.transfer_ignores_intent {
            taken.intent = Some(None);
        }
        let is_locked = is_leaving && lineage.intent().is_some() && taken.intent.is_none();
        let has_new_logs = matches!(step, OwnershipChange::Yield { tracking, .. } if tracking != lineage.tracking());
        let applied = before
            .apply(found, step)
            .filter(|_| !self.has_void_grant(op) && !is_locked && !has_new_logs);
        if let Some((value, ownership)) = applied.or(unrecorded) {
            match step {
                OwnershipChange::Arrive { idempotency_records, version_vector, writes, .. } => {
                    taken.writes = Some(WriteLog::clone(writes));
                    taken.idempotency_records.clone_from(idempotency_records);
                    taken.version_vector.clone_from(version_vector);
                }
                OwnershipChange::Adopt { epoch, .. } => {
                    taken.idempotency_records.push(IdempotencyRecord::of_adoption(*epoch));
                }
                _ => {}
            }
            match step {
                _ if value == Value::Absent => {
                    update.tracking = Tracking::default();
                    taken.writes = Some(WriteLog::default());
                }
                OwnershipChange::Arrive { tracking, .. } => update.tracking = tracking.clone(),
                OwnershipChange::Adopt { tracking, .. } => {
                    update.tracking = tracking.clone();
                    update.add_gap(&value, Cause::Adopted);
                }
                _ => {}
            }
            if let Some((group, version)) = step.source() {
                taken.version_vector.observe(group, version);
            }
            let is_written =
                !faults.refusal_is_not_written || !matches!(step, OwnershipChange::Refuse { .. });
            taken.value = is_written.then(|| value.clone());
            taken.ownership = Some(ownership.clone());
            let mut after = lineage.clone();
            taken.clone().record_in(&mut after, &value);
            state = OwnershipState {
                tracking: update.tracking.clone(),
                ..OwnershipState::of(value, ownership, &after)
            };
        }
        taken.results.push((op, RegisterOutcome::Ownership(Box::new(state))));
        taken
    }
}
