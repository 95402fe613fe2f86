//! Reports the ends of this node's rounds to the change feed (watch rules 1 and 2).
//!
//! Invariant: a proposal that may change the chosen value is followed by a report, of the chosen
//! value or of an unknown outcome.

use super::round::{Round, RoundTask};
use crate::{
    model::{
        change::Change,
        moves::Move,
        object::{ObjectId, Version},
    },
    register::{
        OpId, OwnershipChange, RegisterEffect, RegisterOutcome, Registers, Value,
        acceptor::pending_writes::OnDurable,
    },
    world::Position,
};

/// The end of a round that this node has proposed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisterChange {
    pub id: ObjectId,
    /// The chosen value; `None` if the round was given up after a proposal, which may still be
    /// chosen.
    pub chosen: Option<Value>,
    /// The chosen value that the round started from; `None` if the replicas differed.
    pub prior: Option<PriorState>,
    /// The most that the round may have changed.
    pub kind: ChangeKind,
    /// The version that a write has decided, if it identifies the register's content.
    pub committed: Option<Version>,
}

/// What a round has changed, in ascending order of the urgency of its publication (home rule 15).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    /// Nothing that a copy has, unless the round has decided an earlier proposal.
    Bookkeeping,
    /// At most the events and the pending positions.
    Tracking,
    /// Those and the position.
    Move,
    /// Moves or heartbeats have patched an existing object, and have set no expiry.
    Report,
    Write,
}

/// When a change is published (home rule 15). Versions identify the register's content, so that a replica which has them needs
/// no quorum read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Publication {
    Immediate {
        committed: Option<Version>,
    },
    /// At once, or at the end of its period (home rule 23). With the versions of the value and of the position.
    Report([Version; 2]),
    /// With the object's further moves, likewise.
    Delayed(Option<[Version; 2]>),
}

impl RegisterChange {
    /// Returns `None` only if the holders' copies are still current.
    #[deny(clippy::wildcard_enum_match_arm, reason = "each kind of change needs this decision")]
    pub fn publication(&self) -> Option<Publication> {
        let moved = self.as_move().map(<[Version; 2]>::from);
        let immediate = Publication::Immediate { committed: self.committed };
        match self.kind {
            ChangeKind::Write => Some(immediate),
            ChangeKind::Report => Some(self.as_report().map_or(immediate, Publication::Report)),
            ChangeKind::Move | ChangeKind::Tracking => Some(Publication::Delayed(moved)),
            ChangeKind::Bookkeeping => moved.is_some().then_some(Publication::Delayed(moved)),
        }
    }

    /// Returns whether the change may concern a watch.
    pub fn is_visible(&self) -> bool {
        let has_object = self.chosen.as_ref().is_some_and(|value| value.object().is_some());
        !(self.kind == ChangeKind::Tracking && self.prior.is_some() && has_object)
    }

    /// Returns the change for a round with an unknown outcome.
    pub fn unknown(id: ObjectId, kind: ChangeKind) -> Self {
        Self { id, chosen: None, prior: None, kind, committed: None }
    }

    /// Returns the versions of the value and of the position, if the round has decided a report.
    fn as_report(&self) -> Option<[Version; 2]> {
        let version = self.committed.filter(|_| self.kind == ChangeKind::Report)?;
        Some([version, self.chosen.as_ref()?.position_version()?])
    }

    /// Returns the versions of the value and of the position, if the round may have moved the object.
    pub fn as_move(&self) -> Option<(Version, Version)> {
        let object = self.chosen.as_ref()?.object()?;
        let version = object.position.as_ref()?.version;
        let is_new = self.prior.is_none_or(|prior| prior.position_version != Some(version));
        (is_new && version != object.version).then_some((object.version, version))
    }
}

/// The versions and the position of a value that a round has replaced.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PriorState {
    pub(crate) version: Option<Version>,
    pub(crate) at: Option<Position>,
    pub(crate) position_version: Option<Version>,
}

// Stored positions are finite.
impl Eq for PriorState {}

impl PriorState {
    pub fn of(value: &Value) -> Self {
        let position = value.object().and_then(|object| object.position.as_deref());
        Self {
            version: value.version(),
            at: position.and_then(|position| position.spot.as_ref()).map(|spot| spot.at),
            position_version: position.map(|position| position.version),
        }
    }
}

/// The outcomes of a round's operations.
type Results<'a> = &'a [(OpId, RegisterOutcome)];

impl RoundTask {
    /// `is_effect` tells whether the round is known to write a new state.
    fn kind_of_change(&self, results: Results<'_>, is_effect: bool) -> ChangeKind {
        if !self.is_write(results) {
            let has_patch = |change: &Change| matches!(change, Change::Moves(it) if it.has_edit());
            return match self {
                // The patch of a late report is not applied, but its position is recorded.
                Self::Changes(changes)
                    if is_effect && changes.iter().any(|(_, it)| has_patch(it)) =>
                {
                    ChangeKind::Report
                }
                Self::Changes(_) | Self::Merge(..) | Self::Salvage(..) | Self::Expire => {
                    ChangeKind::Move
                }
                Self::Trigger(..) => ChangeKind::Tracking,
                Self::Step(..)
                | Self::ChangeOwnership(..)
                | Self::Identity
                | Self::PurgeTombstone(_)
                | Self::Repair { .. }
                | Self::Rescan => ChangeKind::Bookkeeping,
            };
        }
        let Self::Changes(changes) = self else { return ChangeKind::Write };
        let sets_expiry = |it: &Move| it.edit.as_ref().is_some_and(|edit| edit.expiry.is_some());
        let is_report = |change: &Change| match change {
            Change::Moves(moves) => !moves.list.iter().any(sets_expiry),
            _ => false,
        };
        let may_create = |outcome: &RegisterOutcome| match outcome {
            RegisterOutcome::Moved(applied) => {
                applied.results.iter().chain(&applied.value).any(|it| it.is_created())
            }
            other => other.may_have_changed(),
        };
        let has_only_reports = !results.is_empty()
            && changes.iter().all(|(_, change)| is_report(change))
            && !results.iter().any(|(_, outcome)| may_create(outcome));
        if has_only_reports { ChangeKind::Report } else { ChangeKind::Write }
    }

    /// Returns whether the task may have changed more than the position.
    fn is_write(&self, results: Results<'_>) -> bool {
        let may_write = match self {
            Self::Changes(changes) => {
                let has_value = |outcome: &_| matches!(outcome, RegisterOutcome::Moved(it) if it.value.is_some());
                let may_have_value = |change: &Change| matches!(change, Change::Moves(it) if it.has_edit() || it.creates());
                changes.iter().any(|(_, change)| {
                    !change.is_move() || results.is_empty() && may_have_value(change)
                }) || results.iter().any(|(_, outcome)| has_value(outcome))
            }
            Self::Merge(..) | Self::Salvage(..) | Self::Expire => true,
            Self::Step(_, step) => step.may_write(),
            Self::ChangeOwnership(_, change) => change.makes_home(),
            Self::Identity
            | Self::Trigger(..)
            | Self::PurgeTombstone(_)
            | Self::Repair { .. }
            | Self::Rescan => false,
        };
        may_write && (results.is_empty() || results.iter().any(|(_, it)| it.may_have_changed()))
    }

    /// Returns the report for a task of a sole replica. `written` is the new value, if any.
    pub(super) fn sole_replica_report(
        &self,
        id: &ObjectId,
        results: Results<'_>,
        found: &Value,
        written: Option<&Value>,
    ) -> Option<OnDurable> {
        let kind = self.kind_of_change(results, written.is_some());
        let prior = Some(PriorState::of(found));
        ((written.is_some() || kind > ChangeKind::Move) && !id.is_hidden())
            .then(|| OnDurable::Report(self.change(id, written.unwrap_or(found), prior, kind)))
    }

    fn change(
        &self,
        id: &ObjectId,
        value: &Value,
        prior: Option<PriorState>,
        kind: ChangeKind,
    ) -> Box<RegisterChange> {
        // An expiry or a change of ownership leaves the version as it is.
        let committed = match (self, value) {
            (Self::Changes(_) | Self::Merge(..) | Self::Step(..), Value::Live(object)) => {
                Some(object.version)
            }
            (Self::Merge(_, merged, _), _) if merged == value => merged.version(),
            _ => None,
        };
        // So does a late report.
        let committed = committed.filter(|it| prior.is_none_or(|prior| prior.version != Some(*it)));
        let (id, chosen) = (id.clone(), Some(value.clone()));
        Box::new(RegisterChange { id, chosen, prior, kind, committed })
    }
}

impl OwnershipChange {
    /// Returns whether the change starts a period in which this group is the home.
    pub(in crate::register) fn makes_home(&self) -> bool {
        matches!(self, Self::Arrive { .. } | Self::Adopt { .. } | Self::Unseal { .. })
    }
}

impl Registers {
    /// Records that a round proposes a value. Unless `is_effect`, that is the value which it found.
    pub(super) fn record_proposal(
        &mut self,
        id: &ObjectId,
        round: &Round,
        (value, results): (&Value, Results<'_>),
        is_effect: bool,
    ) {
        // Subscribers resynchronise after a change of the members, so rescans need no reports.
        let is_rescan = matches!(round.task, RoundTask::Rescan);
        let is_intent_only = value.object().is_some()
            && matches!(&round.task, RoundTask::Step(_, step) if !step.may_write());
        let may_differ = (is_effect && !is_intent_only) || round.prior.is_none();
        if id.is_hidden() || is_rescan || !may_differ {
            return;
        }
        let kind = round.task.kind_of_change(results, is_effect);
        if self.options.faults().reports_on_accept {
            let change = round.task.change(id, value, round.prior, kind);
            self.output.emit(RegisterEffect::Changed(change));
        }
        let unreported = &mut self.queues.open(id).unreported;
        *unreported = Some(match *unreported {
            // Other members may have seen the earlier proposal, and rely on its period (home rule 23).
            Some(ChangeKind::Report | ChangeKind::Write) => ChangeKind::Write,
            earlier => earlier.map_or(kind, |earlier| earlier.max(kind)),
        });
    }

    /// Returns the state that a round builds on, if its subscribers are known to have that one.
    pub(super) fn prior_state(&self, id: &ObjectId, chosen: &Value) -> Option<PriorState> {
        let has_proposed = self.queues.get(id).is_some_and(|queue| queue.unreported.is_some());
        (!has_proposed).then(|| PriorState::of(chosen))
    }

    /// Reports the value that a round has found or made chosen, if it may be new.
    pub(super) fn report_chosen(
        &mut self,
        id: &ObjectId,
        round: &Round,
        (value, results): (&Value, Results<'_>),
    ) {
        let unreported = self.queues.get_mut(id).and_then(|queue| queue.unreported.take());
        let kind = round.task.kind_of_change(results, false);
        let kind = unreported.map_or(kind, |unreported| unreported.max(kind));
        if (unreported.is_some() || kind > ChangeKind::Move) && !id.is_hidden() {
            let change = round.task.change(id, value, round.prior, kind);
            self.output.emit(RegisterEffect::Changed(change));
        }
    }

    /// Reports an unknown outcome if an object's last round has ended without a report.
    pub(super) fn report_abandoned(&mut self, id: &ObjectId) {
        let idle = self.queues.get_mut(id).filter(|queue| queue.round.is_none());
        if let Some(kind) = idle.and_then(|queue| queue.unreported.take()) {
            let change = RegisterChange::unknown(id.clone(), kind);
            self.output.emit(RegisterEffect::Changed(Box::new(change)));
        }
    }

    /// Returns the reports to make if the shard stops now.
    pub fn unreported_changes(&self) -> Vec<RegisterChange> {
        let proposed = self.queues.iter().filter_map(|(id, queue)| Some((id, queue.unreported?)));
        let pending =
            self.acceptor.pending_writes().reports().map(|change| (&change.id, change.kind));
        let all = proposed.chain(pending);
        all.map(|(id, kind)| RegisterChange::unknown(id.clone(), kind)).collect()
    }
}
