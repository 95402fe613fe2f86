//! The part of the change function that merges what a register of another group has held (rules 12 and 30).

use serde::{Deserialize, Serialize};

use super::{ChangeFunction, Evaluation, TaskTime, tracking::TrackingUpdate};
use crate::{
    history::Segment,
    model::object::{Object, Version},
    register::{
        GroupVersionVector, IDEMPOTENCY_RECORDS_MAX, IdempotencyRecord, Lineage, OpId,
        RegisterOutcome, SalvageOutcome, SalvagedValue, Tombstone, Value,
    },
    trigger::{Arrival, Cause, Tracking},
};

/// What a salvaged value brings along from its register, besides its version vector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CarriedState {
    pub tracking: Tracking,
    pub idempotency_records: Vec<IdempotencyRecord>,
    /// Whether the home gets all that the former group has chosen. Otherwise events may be missing (trigger rule 7).
    pub is_complete: bool,
}

impl CarriedState {
    pub(in crate::register) fn is_valid(&self) -> bool {
        self.tracking.is_valid() && self.idempotency_records.len() <= IDEMPOTENCY_RECORDS_MAX
    }

    /// Adds what a later register of the object has held, while the earlier one's state still waits in the outbox.
    #[must_use]
    pub fn followed_by(&self, later: Self) -> Self {
        let arrival = Arrival { has_position: true, ..Arrival::FIRST };
        let union = self.tracking.united_up_to_limit(&later.tracking, arrival);
        let is_complete = self.is_complete && later.is_complete && !union.has_diverged();
        Self { tracking: union.into_tracking(), is_complete, ..later }
    }
}

impl SalvagedValue {
    /// The value of a salvage that delivers only events and positions.
    pub const NO_VALUE: Value = Value::Tombstone(Tombstone { version: Version::NONE });

    /// Returns the salvage of the events and positions in `carried`, if it has any.
    pub fn of_logs(carried: CarriedState) -> Option<Self> {
        carried.tracking.has_backlog().then(|| Self {
            value: Self::NO_VALUE,
            version_vector: GroupVersionVector::default(),
            recorded_conflict: None,
            from_lost_group: false,
            carried: Some(CarriedState { idempotency_records: Vec::new(), ..carried }),
        })
    }

    /// Returns whether events or positions come with the value.
    pub fn has_backlog(&self) -> bool {
        self.carried.as_ref().is_some_and(|carried| carried.tracking.has_backlog())
    }
}

impl ChangeFunction<'_> {
    /// Merges a former group's value, and its logs whichever value wins.
    pub(super) fn evaluate_salvage(
        &mut self,
        time: TaskTime,
        update: &mut TrackingUpdate<'_>,
        op: OpId,
        salvaged: &SalvagedValue,
        (found, lineage): (&Value, &Lineage),
    ) -> Evaluation {
        let mut evaluation = Evaluation {
            ownership: self.rules.ownership_on_create((found, lineage), self.create_epoch(op)),
            ..Evaluation::default()
        };
        match self.reconcile(time, update, salvaged, (found, lineage)) {
            SalvageOutcome::Concurrent => {
                evaluation.results.push((op, RegisterOutcome::Concurrent(found.clone())));
            }
            SalvageOutcome::Merged(value) => {
                evaluation.value = Some(value);
                evaluation.version_vector = salvaged.version_vector.clone();
            }
            SalvageOutcome::Unchanged => {}
        }
        let value = evaluation.value.clone().unwrap_or_else(|| found.clone());
        let carried = salvaged.carried.as_ref();
        if let Some(CarriedState { tracking, idempotency_records, is_complete: _ }) = carried {
            let has_record =
                |key| lineage.idempotency_records().contains(&IdempotencyRecord::of_arrival(key));
            let has_position = value.position_version() != found.position_version();
            if !update.unite(tracking, Arrival { has_position, is_known: &has_record }, &value) {
                return Evaluation::no_change(op, RegisterOutcome::HistoryFull);
            }

            // Records are in order (rule 6), so those of two registers cannot be mixed.
            let taken = idempotency_records.iter().filter(|_| *found == Value::Absent);
            let arrivals = tracking.last_keys().filter(|key| !has_record(*key));
            evaluation.idempotency_records =
                taken.copied().chain(arrivals.map(IdempotencyRecord::of_arrival)).collect();
        }
        let is_changed = value.differs_from(found);
        let has_news = update.tracking != *lineage.tracking();
        if is_changed && !carried.is_some_and(|carried| carried.is_complete) {
            update.add_gap(&value, Cause::Merged);
        } else if is_changed || has_news {
            update.evaluate(&value);
        }
        update.record_position(found, &value);
        if has_news && found.is_readable() {
            evaluation.value = Some(value);
        }
        evaluation
    }

    /// Last writer wins. Concurrent changes are reported first; once the conflict is recorded, the winner's version vector
    /// covers both sides. Two segments are united instead (history rule 8).
    fn reconcile(
        &mut self,
        time: TaskTime,
        update: &TrackingUpdate<'_>,
        salvaged: &SalvagedValue,
        (found, lineage): (&Value, &Lineage),
    ) -> SalvageOutcome {
        if salvaged.value == SalvagedValue::NO_VALUE {
            return match found {
                Value::Absent => SalvageOutcome::Merged(SalvagedValue::NO_VALUE),
                _ => SalvageOutcome::Unchanged,
            };
        }
        if let Some((own, other)) = found.object().zip(salvaged.value.object())
            && let Some(union) = Segment::unite(own, other, update.spec_of_segment())
        {
            if union.value == own.value && union.expires_at == own.expires_at {
                return SalvageOutcome::Unchanged;
            }
            let last = Some(own.version.max(other.version));
            let version = self.counters.next_version(time.now, last, time.skew);
            return SalvageOutcome::Merged(Value::Live(
                Object { version, ..union }.with_checksum(),
            ));
        }
        let mut here = lineage.version_vector().clone();
        if let Some(version) = found.version() {
            here.observe(self.group, version);
        }
        let adopted = lineage.ownership().and_then(|ownership| ownership.adopted.as_ref());
        salvaged.reconcile(found, &here, adopted, time.earliest)
    }
}
