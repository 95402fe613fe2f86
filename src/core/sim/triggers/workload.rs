//! The clients, the consumer, the transfers and the faults of a run, and its end at rest.

use bytes::Bytes;
use rand::{RngExt as _, seq::IteratorRandom};

use super::{
    Purpose, SimEvent, TRIGGER, Transfer, World,
    oracle::{FenceState, Operation},
};
use crate::{
    home::HomeEpoch,
    model::{
        change::{Change, Condition, Content},
        hlc,
        moves::{Move, Report},
        object::{ObjectId, Version},
        position::{Position, Spot},
        time::{Expiry, MonotonicUs},
    },
    register::{OwnershipChange, OwnershipPhase, RegisterOp, RegisterOutcome, Value},
    sim::kernel::{MS, S, pair},
    trigger::{DispatcherEvent, Event, TriggerStep},
    world::Bounds,
};

const FAULTY_US: u64 = 8 * S;
/// The time for restarts, for the longest backoff of a webhook in such a run, and for leases.
const REST_US: u64 = 45 * S;

impl World {
    pub(super) fn run_with_faults(&mut self) {
        let mut fault_at = self.rng.random_range(0..FAULTY_US / 4);
        while self.now < FAULTY_US {
            let id = self.homes.keys().choose(&mut self.rng).unwrap().clone();
            match self.rng.random_range(0..21) {
                0 if self.plan.changes_fences => self.change_fence(),
                1 => self.begin_transfer(&id),
                20 if self.rng.random_bool(0.4) => self.change_rules(),
                2..5 => self.purge(&id),
                _ => self.change_subject(&id),
            }
            if self.now >= fault_at {
                self.inject_fault();
                fault_at = self.now + self.rng.random_range(0..2 * self.plan.fault_interval_us);
            }
            // At least 2 ms, so that the time of a delete differs from those of its neighbours.
            let pause_us = self.rng.random_range(2 * MS..100 * MS);
            self.run_background(pause_us);
        }
    }

    pub(super) fn come_to_rest(&mut self) {
        self.is_faulty = false;
        (0..REST_US / (250 * MS)).for_each(|_| self.run_background(250 * MS));
        assert!(self.transfers.is_empty(), "transfers have not ended");
        // A read may complete a minority's proposal, which must then be delivered. Only the dispatchers repair.
        let ids: Vec<_> = self.homes.keys().cloned().collect();
        ids.iter().for_each(|id| self.at_home(id, RegisterOp::Read, Purpose::Nobody));
        (0..40).for_each(|_| self.run_background(250 * MS));
        self.check_rules_at_rest();
        ids.iter().for_each(|id| self.check(id));
    }

    fn run_background(&mut self, duration_us: u64) {
        if self.oracle.rules.is_empty() && self.rng.random_bool(0.15) {
            self.change_rules();
        }
        self.check_readiness();
        self.resume_transfers();
        if self.rule.spec.webhook.is_none() {
            (0..self.nodes.len()).for_each(|n| self.poll(n));
        }
        self.run(duration_us);
        self.note_settled_fences();
    }

    pub(super) fn running_member(&mut self, group: usize) -> Option<usize> {
        let is_running =
            |n: &usize| self.nodes[*n].group == group && self.nodes[*n].process.is_some();
        (0..self.nodes.len()).filter(is_running).choose(&mut self.rng)
    }

    pub(super) fn at_home(&mut self, id: &ObjectId, operation: RegisterOp, purpose: Purpose) {
        if let Some(n) = self.running_member(self.homes[id]) {
            self.begin(n, id, operation, purpose);
        }
    }

    /// Sends one change, or several moves at once. A subject has one client, which waits for its outcomes.
    fn change_subject(&mut self, id: &ObjectId) {
        let Some(n) = self.running_member(self.homes[id]) else { return };
        if !self.oracle.is_idle(id, self.now) {
            return;
        }
        let kind = self.rng.random_range(0..10);
        for _ in 0..if kind >= 8 { 4 } else { 1 } {
            let index = self.oracle.operations.len();
            let mut coordinate = || f64::from(self.rng.random_range(0..8)) + 0.5;
            let at = Position { x: coordinate(), y: coordinate() };
            let spot = Some(Spot { detail: index.to_string().into(), ..Spot::of(at) });
            let (condition, is_busy) = (Condition::Any, self.rng.random_bool(0.8));
            let change = match kind {
                0 => Change::Delete { condition },
                1..4 => {
                    let expires_at =
                        self.rng.random_bool(0.1).then(|| Expiry::after(self.wall(), 1));
                    let value = Bytes::from(format!(r#"{{"busy":{is_busy}}}"#));
                    Change::Write {
                        content: Content { spot, expires_at, ..Content::of(value) },
                        condition,
                    }
                }
                _ => Move { report: spot.map(Report::now), ..Move::default() }.into(),
            };
            let is_busy = (1..4).contains(&kind).then_some(is_busy);
            let operation =
                Operation::new(id, (change.spot().map(|spot| spot.at), is_busy), self.now);
            self.oracle.operations.push(operation);
            self.begin(n, id, RegisterOp::Change(change), Purpose::Client(index));
        }
    }

    pub(super) fn purge(&mut self, id: &ObjectId) {
        let Some(n) = self.running_member(self.homes[id]) else { return };
        if let Some(Value::Tombstone(it)) = self.nodes[n].registers.get(id).map(|it| &it.value) {
            self.begin(n, id, RegisterOp::PurgeTombstone(it.version), Purpose::Nobody);
            self.count("purges");
        }
    }

    pub(super) fn new_fence(&mut self, exists: bool) -> FenceState {
        let mut range = || {
            let start = self.rng.random_range(0..6);
            (f64::from(start), f64::from(self.rng.random_range(start + 2..=8)))
        };
        let (x, y) = (range(), range());
        let area = Bounds { min: Position { x: x.0, y: y.0 }, max: Position { x: x.1, y: y.1 } };
        let version = Version { time: hlc::from_wall(self.wall()) + 2, node: 1 };
        FenceState { version, area: exists.then_some(area) }
    }

    fn change_fence(&mut self) {
        let id = self.fences.keys().choose(&mut self.rng).unwrap().clone();
        let exists = self.rng.random_bool(0.7);
        let state = self.new_fence(exists);
        self.trace(99, || format!("{id} becomes {state:?}"));
        self.note_change(&id);
        self.fences.insert(id.clone(), state);
        for n in 0..self.nodes.len() {
            let within_us = if self.rng.random_bool(0.1) { 4 * S } else { 100 * MS };
            self.post(within_us, n, SimEvent::Follow);
            self.nodes[n].process.iter_mut().for_each(|it| it.may_lag.extend([id.clone()]));
        }
        self.count("changes of fences");
    }

    pub(super) fn begin_transfer(&mut self, id: &ObjectId) {
        let to = self.rng.random_range(0..self.groups.len());
        // A register takes only so many arrivals until their receipts are released.
        let has_receipts = self.counts.get("transfers").is_some_and(|count| *count >= 6);
        if to != self.homes[id] && !has_receipts && !self.transfers.contains_key(id) {
            let next = HomeEpoch(Version { time: 1 + self.queue.number(), node: 1 });
            let step = OwnershipChange::Seal { to: format!("g{to}").into(), next, at: self.wall() };
            self.transfers.insert(id.clone(), Transfer { to, step, is_running: false });
        }
    }

    pub(super) fn resume_transfers(&mut self) {
        for id in Vec::from_iter(self.transfers.keys().cloned()) {
            let Transfer { to, step, is_running: false } = &self.transfers[&id] else { continue };
            let is_arrival = matches!(step, OwnershipChange::Arrive { .. });
            let (group, step) = (if is_arrival { *to } else { self.homes[&id] }, step.clone());
            let Some(n) = self.running_member(group) else { continue };
            self.transfers.get_mut(&id).unwrap().is_running = true;
            self.begin(n, &id, RegisterOp::ChangeOwnership(step.clone()), Purpose::Transfer(step));
        }
    }

    pub(super) fn on_outcome(&mut self, id: &ObjectId, purpose: Purpose, ended: RegisterOutcome) {
        match purpose {
            Purpose::Client(index) => self.oracle.operations[index].end(self.now, &ended),
            Purpose::Transfer(step) => self.on_transfer_step(id, &step, ended),
            Purpose::Report(index) => self.on_reported(index, &ended),
            Purpose::Job { job, index } => self.on_job_outcome(job, index, ended),
            Purpose::Task | Purpose::Acknowledgement | Purpose::Nobody => {}
        }
    }

    fn on_transfer_step(&mut self, id: &ObjectId, step: &OwnershipChange, ended: RegisterOutcome) {
        let transfer = self.transfers.get_mut(id).unwrap();
        transfer.is_running = false;
        let RegisterOutcome::Ownership(state) = ended else { return };
        transfer.step = match (step, state.ownership.phase) {
            (OwnershipChange::Seal { .. }, OwnershipPhase::Sealed { next, .. }) => {
                OwnershipChange::Arrive {
                    writes: Box::default(),
                    from: format!("g{}", self.homes[id]).into(),
                    epoch: next,
                    value: state.value,
                    idempotency_records: state.idempotency_records,
                    version_vector: state.version_vector,
                    tracking: state.tracking,
                }
            }
            (OwnershipChange::Arrive { epoch, .. }, _) => OwnershipChange::Leave {
                of: *epoch,
                to: format!("g{}", transfer.to).into(),
                next: *epoch,
            },
            (OwnershipChange::Leave { .. }, _) => {
                self.homes.insert(id.clone(), self.transfers.remove(id).unwrap().to);
                return self.count("transfers");
            }
            // There is no object.
            _ => return drop(self.transfers.remove(id)),
        };
    }

    pub(super) fn inject_fault(&mut self) {
        let n = self.rng.random_range(0..self.nodes.len());
        if self.nodes[n].process.is_none() {
            return;
        }
        let until = self.now + self.rng.random_range(100 * MS..4 * S);
        if self.rng.random_bool(0.15) {
            self.count("outages of the fences");
            return (0..self.nodes.len()).for_each(|n| self.cut_from_fences(n, until + 2 * S));
        }
        if self.rng.random_bool(0.5) {
            self.crash(n);
            if self.members(self.nodes[n].group).count() > 2 && self.rng.random_bool(0.3) {
                self.trace(n, || "is removed".into());
                self.nodes[n].incarnation = None;
            }
            self.queue.push(until, (n, None, SimEvent::Restart));
            return;
        }
        self.trace(n, || format!("is cut off until {until}"));
        if self.rng.random_bool(0.5) {
            self.cut_from_fences(n, until);
        }
        let others = (0..self.nodes.len()).filter(|other| *other != n && self.rng.random_bool(0.8));
        self.cuts.extend(others.map(|other| pair(n, other)));
        self.count("partitions");
        self.report_liveness();
        self.queue.push(until, (n, None, SimEvent::Heal));
    }

    fn cut_from_fences(&mut self, n: usize, until: u64) {
        self.nodes[n].lacks_fences_until = self.nodes[n].lacks_fences_until.max(until);
        self.post(600 * MS, n, SimEvent::Follow);
    }

    /// Gives a subject's events to the consumer until it fails. Returns those that it confirms.
    pub(super) fn consume(&mut self, id: &ObjectId, events: Vec<Event>) -> Vec<Event> {
        let mut confirmed = Vec::new();
        for event in events {
            let fails = self.is_faulty && self.rng.random_bool(self.plan.consumer_failure);
            let is_received =
                !fails || self.plan.consumer_failure < 1.0 && self.rng.random_bool(0.5);
            if is_received {
                self.trace(98, || format!("receives {id} {event:?}"));
                let is_new = self.oracle.receive(id, &event);
                self.count(if is_new { event.cause.into() } else { "duplicates" });
            }
            if fails {
                break;
            }
            confirmed.push(event);
        }
        confirmed
    }

    fn poll(&mut self, n: usize) {
        let (limit, lease) = (self.rng.random_range(1..20), MonotonicUs(self.now + 700 * MS));
        let Some(process) = &mut self.nodes[n].process else { return };
        let taken =
            process.dispatcher.take(TRIGGER, &crate::access::IdSet::all(), limit, Some(lease));
        for events in taken.chunk_by(|a, b| a.subject == b.subject) {
            let id = &events[0].subject;
            let confirmed = self.consume(id, events.iter().map(|it| it.event.clone()).collect());
            let keys: Vec<_> = confirmed.iter().map(|event| event.key).collect();
            if !keys.is_empty() {
                let step = TriggerStep::Acknowledge { trigger: TRIGGER, keys };
                self.at_home(id, RegisterOp::Trigger(step), Purpose::Nobody);
            }
        }
        if !taken.is_empty() {
            self.step_dispatcher(n, DispatcherEvent::Tick);
        }
    }
}
