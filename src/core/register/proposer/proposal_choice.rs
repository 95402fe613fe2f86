//! The end of phase 1: what phase 2 proposes, if anything (rules 6 and 7).

use super::round::{Outcomes, PrepareTally, Round, RoundPhase, RoundTask};
use crate::{
    model::object::ObjectId,
    register::{
        Ballot, Lineage, OpId, RegisterOutcome, Registers, StepContext, Value,
        acceptor::requests::is_future_version,
        change_function::{Evaluation, TaskTime},
        delta::base::Base,
        placement::{ReplicaMask, ReplicaSet},
    },
};

/// What has become of a round's earlier proposals (rule 6).
enum EarlierProposals {
    /// None is decided so far, or there are none.
    Undecided,
    /// The value descends from one of them, which had these results.
    Included(Outcomes),
    Unknown,
}

impl Registers {
    /// Returns whether phase 1 has a quorum. A corrupt copy does not always count (rule 13).
    pub(super) fn has_quorum(
        &self,
        found: &PrepareTally,
        set: &ReplicaSet,
        ballot: Ballot,
    ) -> bool {
        found.has_quorum(set, ballot.epoch, self.options.faults().damage_counts)
    }

    /// Ends phase 1 and decides what phase 2 proposes.
    pub(super) fn finish_prepare(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        mut round: Box<Round>,
    ) {
        let RoundPhase::Prepare(mut found) =
            std::mem::replace(&mut round.phase, RoundPhase::Parked)
        else {
            return self.put_round(id, round);
        };
        let is_unrecoverable = self.is_newest_unreadable(&found, &round);
        let Base { ballot: highest, value, mut lineage } =
            self.take_newest(&mut found, is_unrecoverable);
        round.prior = self.prior_state(id, &value).filter(|_| !found.is_mixed);
        // Nothing would start a rescan again, so it ends only with success. Its mark of a forced change is idempotent.
        let is_rescan = matches!(round.task, RoundTask::Rescan);
        match self.earlier_proposals(id, &mut round, &lineage, is_unrecoverable) {
            EarlierProposals::Undecided => {}
            EarlierProposals::Included(results) => {
                return self.accept(step, id, round, (value, lineage), results, false);
            }
            EarlierProposals::Unknown if is_rescan => {}
            EarlierProposals::Unknown => return self.give_up(id, round),
        }
        if self.acceptor.rules().is_purge_skipped(step, &round.task, (&value, &lineage)) {
            return self.complete(step, id, round, (&value, &lineage), Outcomes::new());
        }
        let time = self.quorum_time(step, &found);
        if let Some(ended) = self.refuse_future_merge(id, &round, time, (&value, &lineage)) {
            return self.yield_round(id, round, &ended);
        }
        let may_end = !matches!(
            round.task,
            RoundTask::Rescan | RoundTask::Repair { .. } | RoundTask::PurgeTombstone(_)
        );
        let may_expire = may_end && self.acceptor.rules().may_expire(id, (&value, &lineage));
        let tombstone = self.expiry_tombstone(step, &value, time.earliest).filter(|_| may_expire);
        let mut evaluation = self.change_function().evaluate(
            (step, time),
            id,
            &round.task,
            (tombstone.as_ref().unwrap_or(&value), &lineage),
        );
        let results = std::mem::take(&mut evaluation.results);
        let changed = evaluation.value.take();
        let is_expiry = matches!(round.task, RoundTask::Expire);
        if let Some(changed) = changed.or_else(|| tombstone.clone().filter(|_| is_expiry)) {
            let unwritable = unwritable(&found, (&value, &lineage), (&changed, &evaluation));
            if !round.set.is_write_quorum(round.set.all().without(unwritable)) {
                // Do not propose what no quorum would accept, so that the outcome stays known.
                return match round.proposals.is_empty() && !is_rescan {
                    true => self.decline(id, round),
                    false => self.back_off(step, id, round),
                };
            }
            round.base = (highest != Ballot::NONE).then(|| Base {
                ballot: highest,
                value,
                lineage: lineage.clone(),
            });
            round.record_effect(&mut lineage);
            evaluation.record_in(&mut lineage, &changed);
            return self.accept(step, id, round, (changed, lineage), results, true);
        }
        if let Some(tombstone) = self.tombstone_to_write(tombstone) {
            lineage.record_change(&tombstone, None);
            if let Some(tracking) = evaluation.tracking {
                lineage.set_tracking(tracking);
            }
            return self.accept(step, id, round, (tombstone, lineage), results, false);
        }
        round.is_expiry_checked = may_end;
        if self.needs_write_back(&round, &found, is_unrecoverable) {
            return self.accept(step, id, round, (value, lineage), results, false);
        }
        // Nothing was written, so the next round has nothing to build on.
        round.ballot = Ballot::NONE;
        self.report_chosen(id, &round, (&value, &results));
        self.complete(step, id, round, (&value, &lineage), results);
    }

    /// Returns whether all replicas have responded, and none has a readable copy of the newest value (rule 13).
    fn is_newest_unreadable(&self, found: &PrepareTally, round: &Round) -> bool {
        found.may_miss_decided(&round.set, round.ballot.epoch)
            && !self.options.faults().damage_counts
    }

    /// Takes the value with the highest ballot out of the tally.
    fn take_newest(&self, found: &mut PrepareTally, is_unrecoverable: bool) -> Base {
        let (ballot, value, lineage) = if is_unrecoverable {
            let (ballot, version, lineage) = std::mem::take(&mut found.highest_damaged);
            (ballot, Value::Unrecoverable(version), lineage)
        } else {
            std::mem::take(&mut found.highest)
        };
        Base { ballot, value, lineage: self.continued_lineage(ballot, lineage, found.floor) }
    }

    /// Returns the lineage record that a proposal continues: that of the accepted value, or a new one in this epoch (rule 6).
    fn continued_lineage(&self, accepted: Ballot, lineage: Lineage, floor: Ballot) -> Lineage {
        let faults = self.options.faults();
        match accepted {
            Ballot::NONE if faults.proposals_of_any_epoch => Lineage::begin(0, floor),
            Ballot::NONE => Lineage::begin(self.epoch().unwrap_or(0), floor),
            _ if faults.lineage_is_lost && accepted.node != self.owner.node.tag() => {
                Lineage::default()
            }
            _ => lineage,
        }
    }

    fn earlier_proposals(
        &self,
        id: &ObjectId,
        round: &mut Round,
        lineage: &Lineage,
        is_unrecoverable: bool,
    ) -> EarlierProposals {
        let faults = self.options.faults();
        if is_unrecoverable && !round.proposals.is_empty() {
            return EarlierProposals::Unknown;
        }
        if round.proposals.is_empty() || faults.evaluate_again {
            return EarlierProposals::Undecided;
        }
        if let Some(proposal) = round.proposals.iter().find(|it| lineage.has(it.ballot)) {
            return EarlierProposals::Included(proposal.results.clone());
        }
        if !self.would_show_proposals(id, round, lineage) {
            return EarlierProposals::Unknown;
        }
        // Another proposer may still complete one, so the round remembers them.
        if faults.forget_proposals {
            round.proposals.clear();
        }
        EarlierProposals::Undecided
    }

    /// Returns whether a lineage record would have each of the round's proposals, had that been decided (rule 6).
    fn would_show_proposals(&self, id: &ObjectId, round: &Round, lineage: &Lineage) -> bool {
        (round.is_unpurged && self.sees_purges(id) && lineage.is_complete())
            || round.proposals.iter().all(|it| lineage.knows(it.ballot))
            || self.options.faults().lineage_assumed_complete
    }

    /// Returns the time by the quorum's clocks. The earliest of them decides expiry (rule 21).
    fn quorum_time(&self, step: StepContext<'_>, found: &PrepareTally) -> TaskTime {
        let (own, skew) = (step.now.wall, step.now.skew);
        let earliest = found.earliest.filter(|_| !self.options.faults().local_clock_expires);
        // Cap the clock: replicas would reject a version that is far ahead of all their clocks.
        let now = found.latest_remote.map_or(own, |latest| own.min(skew.after(latest, 1)));
        TaskTime { now, skew, earliest: earliest.unwrap_or(own) }
    }

    /// Returns the outcome of a merge whose version is from the future. That is not proposed, so that its outbox may give it
    /// a new version in the meantime (rule 23).
    fn refuse_future_merge(
        &mut self,
        id: &ObjectId,
        round: &Round,
        time: TaskTime,
        (value, lineage): (&Value, &Lineage),
    ) -> Option<RegisterOutcome> {
        let RoundTask::Merge(op, merged, _) = &round.task else { return None };
        let (there, here) = (merged.latest_version(), value.latest_version());
        if !is_future_version(self.options.planted_bugs(), time.earliest, time.skew, there, here) {
            return None;
        }
        let rules = self.acceptor.rules();
        let create_epoch = rules.create_epoch(self.operations.get(*op));
        if rules.ownership_if_not_home(id, (value, lineage), create_epoch).is_some() {
            return None;
        }
        self.counts.future_versions += 1;
        let was_proposed = |op: &OpId| self.operations.is_proposed(*op);
        Some(match round.ops.iter().any(was_proposed) {
            // It was proposed before a clock was set back.
            true => RegisterOutcome::Unknown,
            false => RegisterOutcome::FutureVersion { here },
        })
    }

    /// A round that changes nothing still writes an expired object's tombstone. Otherwise the next quorum may find the
    /// object alive, or complete a proposal of this round (rule 7).
    fn tombstone_to_write(&self, tombstone: Option<Value>) -> Option<Value> {
        tombstone.filter(|_| !self.options.faults().refuse_with_proposals)
    }

    /// Returns whether a round that changes nothing needs phase 2 (rule 7).
    fn needs_write_back(
        &self,
        round: &Round,
        found: &PrepareTally,
        is_unrecoverable: bool,
    ) -> bool {
        let is_unconfirmed = self.options.faults().unconfirmed_refusal;
        match round.task {
            RoundTask::Changes(_) | RoundTask::Identity if is_unconfirmed => false,
            // Only a rescan has to write this to the new replicas.
            _ if is_unrecoverable => matches!(round.task, RoundTask::Rescan),
            _ if found.is_mixed || self.has_open_proposals(round) => true,
            RoundTask::PurgeTombstone(_) => true,
            RoundTask::Repair { .. } => !round.set.has_all(found.promised),
            _ => false,
        }
    }

    /// Returns whether another proposer may still complete one of the round's proposals.
    fn has_open_proposals(&self, round: &Round) -> bool {
        let faults = self.options.faults();
        !(round.proposals.is_empty() || faults.evaluate_again || faults.refuse_with_proposals)
    }
}

/// Returns the replicas whose stores would refuse a change.
fn unwritable(
    found: &PrepareTally,
    (value, lineage): (&Value, &Lineage),
    (changed, evaluation): (&Value, &Evaluation),
) -> ReplicaMask {
    // An already stored value needs no space, so objects can leave a group whose disks are full.
    let is_stored = value.object().is_some() && changed.version() == value.version();
    // A lock needs the space that its value will take.
    let intent = evaluation.intent.as_ref().and_then(Option::as_ref);
    let staged = intent.filter(|_| lineage.intent().is_none()).and_then(|it| it.next.as_ref());
    found.unwritable(staged.unwrap_or(if is_stored { &Value::Absent } else { changed }))
}
