//! The known faults of the write path, and the list of those that the product still has.
//!
//! For a fault on the list, each of its schedules must fail, and the random programs avoid it. To close a fault,
//! remove its entry: its schedules must then pass, and the programs include the case.

use super::{
    model::Model,
    record::STALE_CACHE_MS,
    request::{Action, Mode, Operation, Request},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Outside the home, a live move is compared with the previous live one, although another write lies between.
    LiveVisitAfterOtherWrite,
    /// A transaction overtakes a subject's queued moves.
    TransactionOvertakesMoves,
    /// A fast upsert is lost if a cache has the deleted object.
    UpsertOfCachedObject,
    /// The queued move of a deleted subject blocks its writes.
    MoveOfDeletedSubject,
    /// A move is compared with the value from before a committed transaction.
    MoveBeforeIntentIsResolved,
    /// Of two reports with one `recordedAt`, a hash chooses.
    EqualTimes,
    /// The reports of a track are not sorted by time.
    UnsortedTrack,
    /// Each report of a track takes a round.
    RoundPerReport,
    /// A new fence is compared with a live subject's persisted position.
    FenceAtPersistedPosition,
    /// A replica's queries miss its queued moves.
    QueryMissesQueuedMove,
    /// Outside the home, a fast move is compared with a cached position that another write has replaced.
    FastVisitAfterOtherWrite,
    /// Outside the home, a live move of a subject that was just deleted blocks its writes.
    LiveMoveOfDeletedSubject,
    /// A live move that is accepted after a delete gives its position to the next object with that id.
    LiveMoveSurvivesDelete,
    /// Outside the home, a move gets 404 because the cached object has an expiry that was replaced.
    CachedExpiryRefusesMove,
    /// After a queued write, a move with an expiry is a fast write, whose key its safe repeat does not find.
    RepeatOfExpiringMove,
}

pub struct ExpectedFailure {
    pub fault: Fault,
    /// The start of the error, so that a schedule which breaks for another reason is noticed.
    pub symptom: &'static str,
}

pub const EXPECTED_FAILURES: &[ExpectedFailure] = &[
    ExpectedFailure { fault: Fault::LiveVisitAfterOtherWrite, symptom: "missing event" },
    ExpectedFailure { fault: Fault::TransactionOvertakesMoves, symptom: "missing event" },
    ExpectedFailure { fault: Fault::UpsertOfCachedObject, symptom: "lost upsert" },
    ExpectedFailure { fault: Fault::MoveOfDeletedSubject, symptom: "wrong reply" },
    ExpectedFailure { fault: Fault::MoveBeforeIntentIsResolved, symptom: "surplus event" },
    ExpectedFailure { fault: Fault::EqualTimes, symptom: "wrong reply" },
    ExpectedFailure { fault: Fault::UnsortedTrack, symptom: "wrong reply" },
    ExpectedFailure { fault: Fault::RoundPerReport, symptom: "too many rounds" },
    ExpectedFailure { fault: Fault::FenceAtPersistedPosition, symptom: "surplus event" },
    ExpectedFailure { fault: Fault::QueryMissesQueuedMove, symptom: "missed by a query" },
    ExpectedFailure { fault: Fault::FastVisitAfterOtherWrite, symptom: "missing event" },
    ExpectedFailure { fault: Fault::LiveMoveOfDeletedSubject, symptom: "wrong reply" },
    ExpectedFailure { fault: Fault::LiveMoveSurvivesDelete, symptom: "wrong object" },
    ExpectedFailure { fault: Fault::CachedExpiryRefusesMove, symptom: "wrong reply" },
    ExpectedFailure { fault: Fault::RepeatOfExpiringMove, symptom: "wrong object" },
];

/// How long a node may retain a live position after its move.
const LIVE_ENTRY_MS: u64 = 1_500;

impl Fault {
    pub fn expected_failure(self) -> Option<&'static ExpectedFailure> {
        EXPECTED_FAILURES.iter().find(|expected| expected.fault == self)
    }

    pub fn is_open(self) -> bool {
        self.expected_failure().is_some()
    }

    /// Returns whether an operation may meet this fault, in the model's state before it.
    pub fn is_met_by(
        self,
        model: &Model,
        request: &Request,
        Operation { id, action }: &Operation,
        now_ms: u64,
    ) -> bool {
        let record = model.record(id);
        let mode = request.mode_of(action);
        let is_subject = model.trigger.is_subject(id);
        let is_live = record.last_live_move_ms.is_some_and(|it| now_ms < it + LIVE_ENTRY_MS);
        let is_move = action.as_move().is_some();
        let sets_expiry = action.as_move().is_some_and(|report| report.expiry.is_some());
        let moves_deleted =
            is_move && record.may_accept_move_in_vain(mode, model.is_replica, now_ms);
        match self {
            Self::LiveVisitAfterOtherWrite => {
                is_subject
                    && !model.is_replica
                    && mode == Mode::Live
                    && is_live
                    && record.position_mode != Some(Mode::Live)
            }
            Self::TransactionOvertakesMoves => {
                is_subject
                    && request.interface.is_transaction()
                    && (record.unsettled.has_fast_move || is_live)
            }
            Self::UpsertOfCachedObject => {
                !model.is_replica
                    && mode == Mode::Fast
                    && action.as_move().is_some_and(|report| report.is_upsert)
                    && record.was_removed_recently(now_ms)
            }
            Self::MoveOfDeletedSubject => {
                let deletes_moved =
                    matches!(action, Action::Delete { .. }) && record.unsettled.has_fast_move;

                is_subject
                    && (mode == Mode::Fast && (deletes_moved || moves_deleted)
                        || record.may_have_orphaned_move(now_ms))
            }
            Self::MoveBeforeIntentIsResolved => {
                is_subject
                    && model.trigger.rule.is_some_and(|rule| rule.has_filter)
                    && is_move
                    && record.unsettled.has_transaction
            }
            Self::FastVisitAfterOtherWrite => {
                let is_late = action.recorded_ms().is_some_and(|it| Some(it) < record.position_ms);
                let may_be_cached = record.position_mode != Some(Mode::Fast)
                    && record.position_ms.is_some_and(|it| now_ms < it + STALE_CACHE_MS);
                // A fast move that runs as a safe one is such a write too.
                let may_run_safe =
                    sets_expiry || record.has_queued_value() || record.unsettled.has_transaction;
                is_subject
                    && !model.is_replica
                    && mode == Mode::Fast
                    && is_move
                    && (is_late || may_be_cached || may_run_safe)
            }
            Self::CachedExpiryRefusesMove => {
                let has_passed = record.earliest_expiry_ms.is_some_and(|it| it < now_ms + 1_000);
                !model.is_replica && mode != Mode::Safe && is_move && has_passed
            }
            Self::RepeatOfExpiringMove => {
                sets_expiry && request.key.is_some() && record.has_queued_value()
            }
            Self::LiveMoveOfDeletedSubject => is_subject && mode == Mode::Live && moves_deleted,
            Self::LiveMoveSurvivesDelete => mode == Mode::Live && moves_deleted,
            Self::EqualTimes => {
                action.recorded_ms().is_some_and(|it| Some(it) == record.position_ms)
            }
            // The generator asks for these where it chooses tracks, fences and queries.
            Self::UnsortedTrack
            | Self::RoundPerReport
            | Self::FenceAtPersistedPosition
            | Self::QueryMissesQueuedMove => false,
        }
    }
}
