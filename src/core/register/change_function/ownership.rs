//! The ownership changes that transfer an object between groups (home rules 3 to 9).

use super::{ChangeFunction, Evaluation, tracking::TrackingUpdate};
use crate::{
    model::HomeEpoch,
    register::{
        IdempotencyRecord, Lineage, OpId, Ownership, OwnershipChange, OwnershipState,
        RegisterOutcome, Value, WriteLog, ownership_rules::OwnershipRules,
    },
    trigger::{Cause, Tracking},
};

impl ChangeFunction<'_> {
    /// Applies an ownership change.
    pub(super) fn evaluate_ownership_change(
        &self,
        (op, update): (OpId, &mut TrackingUpdate<'_>),
        step: &OwnershipChange,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let refusal = step.refusal_in_drain(found).filter(|_| self.rules.is_draining());
        let step = refusal.as_ref().unwrap_or(step);
        let ownership = self.rules.effective_ownership((found, lineage));
        let mut state = OwnershipState::of(found.clone(), ownership, lineage);
        let mut taken = Evaluation::default();
        let faults = self.faults.get();
        let top = if faults.arrives_any_time { HomeEpoch::NONE } else { state.ownership.top };
        let before = Ownership { top, ..state.ownership.clone() };
        let is_unrecorded =
            state.ownership.top > OwnershipRules::stored_ownership(found, lineage).top;
        let unrecorded = is_unrecorded.then(|| (found.clone(), state.ownership.clone()));
        // An object leaves only without an intent (transaction rule 12).
        let is_leaving =
            matches!(step, OwnershipChange::Seal { .. } | OwnershipChange::Yield { .. });
        if is_leaving && faults.transactions.transfer_ignores_intent {
            taken.intent = Some(None);
        }
        let is_locked = is_leaving && lineage.intent().is_some() && taken.intent.is_none();
        let has_new_logs = matches!(step, OwnershipChange::Yield { tracking, .. } if tracking != lineage.tracking());
        let applied = before.apply(found, step).filter(|_| {
            !self.rules.has_void_grant(self.operations.get(op)) && !is_locked && !has_new_logs
        });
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
