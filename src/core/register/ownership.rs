//! Whether an object lives in this group, and the steps between the groups (home rules 3 to 9).
//!
//! Invariant: what a register holds of which this group is not the home is neither read nor changed, but by such a step.

use super::{
    History, OpId, RegisterOutcome, Registers, Value,
    change_function::Evaluation,
    round::{PendingOp, ReadResponse},
};
use crate::{
    home::{HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState},
    model::object::ObjectId,
};

impl Registers {
    /// Returns how a register stands towards other groups, as it says itself.
    fn stored_ownership(value: &Value, history: &History) -> Ownership {
        history.ownership().cloned().unwrap_or_else(|| Ownership::implicit(value))
    }

    /// Returns the same as it counts here: of a register without a value the group may have forgotten what it was (home rule 9).
    ///
    /// That a number is used up is final only once it is written: a birth that a minority of the replicas has taken before the floor was
    /// raised may still be found by another round, and be decided. So a step writes what it tells.
    fn effective_ownership(&self, (value, history): (&Value, &History)) -> Ownership {
        let mut ownership = Self::stored_ownership(value, history);
        if *value == Value::Absent && !self.options.faults().no_home_floor {
            ownership.top = ownership.top.max(self.home_floor());
        }
        ownership
    }

    fn home_floor(&self) -> HomeEpoch {
        self.state.as_ref().map_or(HomeEpoch::NONE, |state| state.configuration.home_floor())
    }

    /// Returns how a register stands of an object that does not live here, and for which it cannot begin to under the number of
    /// `create_epoch`. In a group that is alone it begins to without one.
    pub(super) fn ownership_if_not_home(
        &self,
        id: &ObjectId,
        (value, history): (&Value, &History),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        // What a group keeps for itself never leaves it.
        let is_federated = !id.is_hidden()
            && self.state.as_ref().is_some_and(|state| state.configuration.is_federated());
        let is_here = match history.ownership() {
            None => *value != Value::Absent || !is_federated,
            Some(ownership) if self.options.faults().sealed_serves => {
                ownership.is_home(value) || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
            }
            Some(ownership) => ownership.is_home(value),
        };
        if is_here {
            return None;
        }
        let ownership = self.effective_ownership((value, history));
        let is_created = create_epoch.is_some_and(|epoch| ownership.can_become_home(value, epoch));
        (!is_created).then_some(ownership)
    }

    /// Returns the number under which an object may be born here for a request.
    pub(super) fn create_epoch(&self, op: OpId) -> Option<HomeEpoch> {
        self.pending_ops.get(&op).and_then(|PendingOp { create_epoch, .. }| *create_epoch)
    }

    /// Returns how the register stands once an object is born in it; `None` = there was one, or nobody had to be asked.
    pub(super) fn ownership_on_create(
        &self,
        (found, history): (&Value, &History),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        let epoch = create_epoch.filter(|_| *found == Value::Absent)?;
        Some(self.effective_ownership((found, history)).as_home(epoch))
    }

    /// Says what reads find in a register.
    pub(super) fn read_response(
        &self,
        id: &ObjectId,
        (value, history): (&Value, &History),
    ) -> ReadResponse {
        match self.ownership_if_not_home(id, (value, history), None) {
            None => ReadResponse::Here(value.clone()),
            Some(ownership) => ReadResponse::NotHome(ownership),
        }
    }

    /// Tells whether a register without an object may be forgotten: nobody has to hear anything of it any more, and the floor of the
    /// group is above all that it has refused (home rule 9).
    pub(super) fn may_purge(&self, history: &History) -> bool {
        let forgets_all = self.options.faults().forgets_homes;
        let ownership = history.ownership().filter(|_| !forgets_all);
        ownership.is_none_or(|ownership| {
            ownership.gc_floor().is_some_and(|least| least <= self.home_floor())
        })
    }

    /// Takes a step towards another group, or from one.
    pub(super) fn evaluate_ownership_change(
        &self,
        op: OpId,
        step: &OwnershipChange,
        (found, history): (&Value, &History),
    ) -> Evaluation {
        let ownership = self.effective_ownership((found, history));
        let mut state = OwnershipState {
            value: found.clone(),
            ownership,
            idempotency_records: history.idempotency_records().to_vec(),
        };
        let mut taken = Evaluation::default();
        let faults = self.options.faults();
        let top = if faults.arrives_any_time { HomeEpoch::NONE } else { state.ownership.top };
        let before = Ownership { top, ..state.ownership.clone() };
        let is_unrecorded = state.ownership.top > Self::stored_ownership(found, history).top;
        let unrecorded = is_unrecorded.then(|| (found.clone(), state.ownership.clone()));
        if let Some((value, ownership)) = before.apply(found, step).or(unrecorded) {
            if let OwnershipChange::Arrive { idempotency_records, .. } = step {
                taken.idempotency_records.clone_from(idempotency_records);
            }
            if let Some((group, version)) = step.source() {
                taken.version_vector.observe(group, version);
            }
            let is_written =
                !faults.refusal_is_not_written || !matches!(step, OwnershipChange::Refuse { .. });
            taken.value = is_written.then(|| value.clone());
            taken.ownership = Some(ownership.clone());
            let mut after = history.clone();
            taken.clone().record_in(&mut after, &value);
            state = OwnershipState {
                value,
                ownership,
                idempotency_records: after.idempotency_records().to_vec(),
            };
        }
        taken.results.push((op, RegisterOutcome::Ownership(Box::new(state))));
        taken
    }
}
