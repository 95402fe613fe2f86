//! Decides what a task does to the value that its round has found.

use super::{
    Ancestry, Carried, CarriedEnd, Named, OpId, Past, RegisterOutcome, Registers, StepContext,
    Tombstone, Value,
    line::{PendingOp, RoundTask},
};
use crate::{
    home::Tenure,
    model::{
        change::{Change, WriteDecision, WriteRefusal},
        hlc::{self, Skew},
        object::{ObjectId, Version},
        time::UnixMs,
        trace::RequestName,
    },
};

/// The time by which a task is evaluated.
#[derive(Debug, Clone, Copy)]
pub(super) struct TaskTime {
    /// By this clock versions are given.
    pub now: UnixMs,
    pub skew: Skew,
    /// What is over by this clock has ended: it is the earliest of those that were asked (rule 21).
    pub earliest: UnixMs,
}

impl TaskTime {
    /// By the clock of this node alone.
    pub fn own(step: StepContext<'_>) -> Self {
        Self { now: step.now.wall, skew: step.now.skew, earliest: step.now.wall }
    }
}

/// What a task does.
#[derive(Debug, Clone, Default)]
pub(super) struct Evaluation {
    /// The value from now on; `None` = nothing changes.
    pub value: Option<Value>,
    /// How the requests for a change end once that is decided.
    pub results: Vec<(OpId, RegisterOutcome)>,
    /// What those did that have names.
    pub named: Vec<Named>,
    /// What earlier groups had, if that is new here.
    pub ancestry: Ancestry,
    /// How the register stands from now on towards other groups, if that is new.
    pub tenure: Option<Tenure>,
}

impl Evaluation {
    /// Nothing is done for a request.
    fn of_none(op: OpId, ended: RegisterOutcome) -> Self {
        Self { results: vec![(op, ended)], ..Self::default() }
    }

    /// Writes into the past of the value that is written what has led to it.
    pub fn note(self, past: &mut Past, value: &Value) {
        past.name(self.named);
        past.join(&self.ancestry);
        past.change(value, self.tenure);
    }

    /// Says how a change ends whose name has come before: as it did then, or refused if it is not the same again.
    fn before(&self, name: RequestName, change: &Change, past: &Past) -> Option<RegisterOutcome> {
        let here = self.named.iter().find(|named| named.name.stem() == name.stem()).copied();
        let Named { name: known, version, created } = here.or_else(|| past.find(name))?;
        if known != name {
            let first = version.map(hlc::at).unwrap_or_default();
            return Some(RegisterOutcome::Refused(WriteRefusal::NameTaken { first }));
        }
        let version = version.filter(|_| !change.is_delete());
        Some(RegisterOutcome::Written { version, created })
    }
}

impl Registers {
    /// Evaluates a task at a time. An object that is there has not expired: [`remains`](Self::remains) has seen to that.
    pub(super) fn evaluate(
        &mut self,
        time: TaskTime,
        id: &ObjectId,
        task: &RoundTask,
        (found, past): (&Value, &Past),
    ) -> Evaluation {
        if let RoundTask::Merge(op, _) | RoundTask::Carry(op, _) = task
            && let Some(tenure) = self.elsewhere(id, (found, past), self.birth_for(*op))
        {
            return Evaluation::of_none(*op, RegisterOutcome::Elsewhere(Box::new(tenure)));
        }
        match task {
            RoundTask::Changes(changes) => self.evaluate_changes(time, id, changes, (found, past)),
            RoundTask::Merge(op, value) => {
                // It may be the very one that is lost, and still be in an outbox.
                let is_lost_one =
                    matches!(found, Value::Lost(_)) && value.version() == found.version();
                let joined = match is_lost_one {
                    true => value.clone(),
                    false => found.clone().joined(value.clone()),
                };
                let tenure = self.born((found, past), self.birth_for(*op));
                let value = joined.differs_from(found).then_some(joined);
                Evaluation { value, tenure, ..Evaluation::default() }
            }
            RoundTask::Carry(op, carried) => {
                self.carried(time.earliest, *op, carried, (found, past))
            }
            RoundTask::Home(op, step) => self.take_step(*op, step, (found, past)),
            RoundTask::Expire
            | RoundTask::Identity
            | RoundTask::Clear(_)
            | RoundTask::Repair
            | RoundTask::Rescan => Evaluation::default(),
        }
    }

    /// Applies changes one after the other. No read sees the values in between: that is as if no read came in between.
    fn evaluate_changes(
        &mut self,
        time: TaskTime,
        id: &ObjectId,
        changes: &[(OpId, Change)],
        (found, past): (&Value, &Past),
    ) -> Evaluation {
        let TaskTime { now, skew, earliest } = time;
        let mut verdict = Evaluation::default();
        for (op, change) in changes {
            let birth = self.birth_for(*op);
            if verdict.value.is_none()
                && let Some(tenure) = self.elsewhere(id, (found, past), birth)
            {
                verdict.results.push((*op, RegisterOutcome::Elsewhere(Box::new(tenure))));
                continue;
            }
            let name = self.waiters.get(op).and_then(PendingOp::name);
            if let Some(ended) = name.and_then(|name| verdict.before(name, change, past)) {
                verdict.results.push((*op, ended));
                continue;
            }
            let value = verdict.value.as_ref().unwrap_or(found);
            // What a change before this one has written may have waited for longer than it was to live.
            let current = match &verdict.value {
                Some(written) => written.live(earliest),
                None => found.object(),
            };
            // What nobody has any more can be written anew, and deleted. No condition can be checked against it.
            let is_lost = matches!(value, Value::Lost(_));
            if is_lost && !change.is_unconditional() {
                verdict.results.push((*op, RegisterOutcome::Lost));
                continue;
            }
            if let Err(refusal) = change.check(current)
                && !is_lost
            {
                verdict.results.push((*op, RegisterOutcome::Refused(refusal)));
                continue;
            }
            if let Change::Move { version: Some(given), .. } = change
                && let Some(ended) = self.before_move((now, skew), *given, value)
            {
                verdict.results.push((*op, ended));
                continue;
            }
            // The next home's versions are above those of the last one, and so is its number.
            let born = self.born((value, past), birth);
            let least = value.latest().max(born.as_ref().map(|tenure| tenure.epoch.0));
            let version = match change {
                Change::Move { version: Some(given), .. } => *given,
                _ => self.numbers.version(now, least, skew),
            };
            verdict.tenure = verdict.tenure.or(born);
            let (written, created) = match change.clone().apply(id, current, now.secs(), version) {
                WriteDecision::Keep { object, created } => {
                    let is_anew = created && *value != Value::Absent;
                    let object = if is_anew { object.begun_anew() } else { object };
                    verdict.value = Some(Value::Live(object));
                    (Some(version), created && !is_lost)
                }
                WriteDecision::Remove => {
                    verdict.value = Some(Value::Tombstone(Tombstone { version }));
                    (None, false)
                }
            };
            let named = name.map(|name| Named { name, version: Some(version), created });
            verdict.named.extend(named);
            verdict.results.push((*op, RegisterOutcome::Written { version: written, created }));
        }
        verdict
    }

    /// Says how a fast move ends that changes nothing: a newer one was here before, or its version is from the future (rule 23).
    fn before_move(
        &mut self,
        (now, skew): (UnixMs, Skew),
        given: Version,
        value: &Value,
    ) -> Option<RegisterOutcome> {
        if self.is_ahead(now, skew, Some(given), value.latest()) {
            self.counts.ahead += 1;
            return Some(RegisterOutcome::Ahead { here: value.latest() });
        }
        let held = value.object().and_then(|object| object.position.as_ref());
        let is_late = held.is_some_and(|held| held.version >= given);
        is_late.then_some(RegisterOutcome::Written { version: Some(given), created: false })
    }

    /// Takes in what an earlier group had, if its value is newer than what is here. Where both have changed the object, that is
    /// said first; once it is noted, the line of the winner remembers both.
    fn carried(
        &self,
        now: UnixMs,
        op: OpId,
        carried: &Carried,
        (found, past): (&Value, &Past),
    ) -> Evaluation {
        let mut here = past.ancestry().clone();
        if let Some(version) = found.version() {
            here.take_in(&self.home.group, version);
        }
        let adopted = past.tenure().and_then(|tenure| tenure.adopted.as_ref());
        let value = match carried.meet(found, &here, adopted, now) {
            CarriedEnd::Parted => {
                return Evaluation::of_none(op, RegisterOutcome::Parted(found.clone()));
            }
            CarriedEnd::Is(value) => Some(value),
            CarriedEnd::Known => None,
        };
        let tenure = self.born((found, past), self.birth_for(op));
        let ancestry = carried.ancestry.clone();
        Evaluation { value, ancestry, tenure, ..Evaluation::default() }
    }

    /// Returns what is left of an object that has expired by a clock: a tombstone. It has the object's own version: a write that is
    /// newer than the object and still on its way (rule 12) wins over it, the object itself does not.
    pub(super) fn remains(
        &mut self,
        step: StepContext<'_>,
        found: &Value,
        clock: UnixMs,
    ) -> Option<Value> {
        let object = found.object().filter(|object| object.is_expired(clock))?;
        let version = if self.options.faults().expire_as_newest {
            self.numbers.version(step.now.wall, Some(object.version), step.now.skew)
        } else {
            object.version
        };
        Some(Value::Tombstone(Tombstone { version }))
    }

    /// Tells whether a task to remove a tombstone has found another value, or one that has to stay.
    pub(super) fn is_off_target(&self, task: &RoundTask, (found, past): (&Value, &Past)) -> bool {
        let RoundTask::Clear(version) = task else { return false };
        let is_it = match found {
            Value::Tombstone(tombstone) => tombstone.version == *version,
            Value::Absent => *version == Version::default(),
            Value::Live(_) | Value::Lost(_) | Value::Damaged(_) => false,
        };
        !is_it || !self.may_forget(past)
    }
}
