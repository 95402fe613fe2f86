//! The writing node: its outbox, its live positions and their order, and the steps that connect them.

use std::collections::{BTreeMap, VecDeque};

use rand::RngExt as _;

use super::{Bug, World};
use crate::{
    live::{KnownObject, LiveEffect, LiveEnv, LiveEvent, PersistOutcome},
    model::{
        change::Change,
        moves::Moves,
        object::{ObjectId, Version},
        position::Spot,
    },
    order::{OrderStep, Writer},
    outbox::{
        self, LoadedEntry, MergeOutcome, OutboxEffect, OutboxEnv, OutboxEvent, OutboxRefusal,
    },
    register::{OpId, RegisterOp, RegisterOutcome, ReplacedWrites, Value},
    sim::kernel::S,
    state_machine::StateMachine,
    trigger::Catalog,
};

/// An outbox entry that is being replicated.
pub(super) struct Merge {
    id: ObjectId,
    value: Value,
    replaced: ReplacedWrites,
}

/// A write that is on its way.
pub struct Job {
    steps: VecDeque<OrderStep>,
    end: JobEnd,
    /// Whether it waits for the outbox's response.
    pub is_waiting: bool,
}

enum JobEnd {
    Persist,
    Safe(Change),
}

struct Env<'a> {
    disk: &'a BTreeMap<ObjectId, Value>,
    catalog: &'a Catalog,
    latest: Version,
}

impl OutboxEnv for Env<'_> {
    fn entry(&self, id: &ObjectId) -> Result<Option<Value>, String> {
        Ok(self.disk.get(id).cloned())
    }

    fn latest_version(&self) -> Version {
        self.latest
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
}

impl LiveEnv for Env<'_> {
    fn replica(&self, _: &ObjectId) -> Option<KnownObject> {
        None
    }

    fn latest_write(&self) -> Version {
        self.latest
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
}

impl World {
    /// Returns whether the move is acknowledged.
    pub(super) fn take_live(&mut self, spot: &Spot) -> bool {
        let persisted = self.cached.spot().map(|spot| spot.at);
        let (now, found) = (self.now(), Some(KnownObject { persisted, ..KnownObject::default() }));
        let env = Env { disk: &self.disk, catalog: &self.catalog, latest: self.latest };
        let taken = self.live.take(now, (&self.id, spot), found, &mut self.order, &env);
        self.step_live(LiveEvent::Tick);
        taken.is_ok()
    }

    pub(super) fn begin_client(&mut self, change: Change) {
        self.begin(Writer::Safe, JobEnd::Safe(change));
    }

    fn begin(&mut self, writer: Writer, end: JobEnd) {
        let mut steps = VecDeque::from(self.order.begin(&self.id, writer, &self.catalog));
        steps.retain(|step| match self.bug {
            Some(Bug::SkipsFlush) => *step != OrderStep::Flush,
            Some(Bug::OvertakesLiveMoves) => {
                *step == OrderStep::Flush || matches!(end, JobEnd::Persist)
            }
            None => true,
        });
        self.last_op += 1;
        self.jobs.insert(self.last_op, Job { steps, end, is_waiting: false });
    }

    /// Runs the next step of a job.
    pub(super) fn advance(&mut self, op: OpId) {
        let job = self.jobs.get_mut(&op).unwrap();
        match (job.steps.front().cloned(), &job.end) {
            (Some(OrderStep::Flush), _) => {
                job.is_waiting = true;
                let (id, until) = (self.id.clone(), self.now().monotonic.plus_us(S));
                self.step_outbox(OutboxEvent::Flush { op, id, until });
            }
            (Some(OrderStep::Send(moves)), _) => {
                let is_done =
                    self.deliver(RegisterOp::Change(Change::Moves(moves))) == MergeOutcome::Done;
                self.end_step(op, is_done);
            }
            (None, JobEnd::Safe(change)) => {
                let operation = RegisterOp::Change(change.clone());
                let applied = self.at_home(operation).applied().unwrap().unwrap();
                self.latest = self.latest.max(applied.results[0].version().unwrap());
                self.refresh_cache();
                self.end_job(op, true);
            }
            (None, JobEnd::Persist) => self.end_job(op, true),
        }
    }

    fn end_step(&mut self, op: OpId, is_done: bool) {
        let job = self.jobs.get_mut(&op).unwrap();
        job.is_waiting = false;
        match job.steps.pop_front() {
            Some(OrderStep::Send(moves)) if is_done => self.release(&moves),
            Some(OrderStep::Flush) if is_done => {}
            _ => self.end_job(op, is_done),
        }
    }

    fn release(&mut self, moves: &Moves) {
        self.order.on_stored(&self.id, moves);
        self.latest = self.latest.max(moves.list.last().unwrap().accepted.unwrap());
    }

    fn end_job(&mut self, op: OpId, is_done: bool) {
        match self.jobs.remove(&op).unwrap().end {
            JobEnd::Persist => {
                let outcome =
                    if is_done { PersistOutcome::Done(None) } else { PersistOutcome::Failed };
                self.step_live(LiveEvent::Persisted { id: self.id.clone(), outcome });
            }
            JobEnd::Safe(_) => self.end_write(is_done),
        }
    }

    pub(super) fn step_live(&mut self, event: LiveEvent) {
        for effect in self.live.step(self.now(), event, &()) {
            match effect {
                LiveEffect::Persist { spot, version, .. } => {
                    self.begin(Writer::Live(spot, version), JobEnd::Persist);
                }
                LiveEffect::Forget(id) => self.order.forget(&id),
                LiveEffect::Report(_) | LiveEffect::Send { .. } => {}
            }
        }
    }

    pub(super) fn step_outbox(&mut self, event: OutboxEvent) {
        let env = Env { disk: &self.disk, catalog: &self.catalog, latest: self.latest };
        for effect in self.outbox.step(self.now(), event, &env) {
            match effect {
                OutboxEffect::Merge { id, value, replaced, .. } => {
                    self.merges.push(Merge { id, value, replaced })
                }
                OutboxEffect::Flushed { op } => self.end_step(op, true),
                OutboxEffect::Refuse { op, refused } => {
                    assert_eq!(refused, OutboxRefusal::Unordered);
                    self.end_step(op, false);
                }
                OutboxEffect::Promised { .. } => {}
                job => self.disk_jobs.push_back(job),
            }
        }
    }

    pub(super) fn complete_disk_job(&mut self) {
        let ticket = match self.disk_jobs.pop_front() {
            Some(OutboxEffect::Remove { ticket, entries }) => {
                self.disk
                    .retain(|id, value| !entries.contains(&(id.clone(), value.version().unwrap())));
                ticket
            }
            Some(OutboxEffect::RaiseWatermark { ticket, .. }) => ticket,
            Some(OutboxEffect::Load { after }) => {
                let entries = self.disk.iter().filter(|_| after.is_none());
                let page = entries.filter_map(|(id, it)| LoadedEntry::of(id.clone(), it)).collect();
                return self.step_outbox(OutboxEvent::Loaded { page });
            }
            Some(job) => unreachable!("{job:?}"),
            None => return,
        };
        self.step_outbox(OutboxEvent::Stored { ticket, is_durable: true });
    }

    pub(super) fn complete_merge(&mut self, index: usize) {
        let Merge { id, value, replaced } = self.merges.swap_remove(index);
        let end = match outbox::as_moves(&id, &value) {
            Some((_, moves)) => self.deliver(RegisterOp::Change(Change::Moves(moves))),
            None => self.deliver(RegisterOp::MergeAfter(value, Box::new(replaced))),
        };
        if end == MergeOutcome::Done && id == self.id {
            self.refresh_cache();
        }
        self.step_outbox(OutboxEvent::Merged { id, end });
    }

    /// Sends acknowledged writes to the home. The request or its response may be lost, and a request may
    /// arrive after its sender has given up.
    fn deliver(&mut self, operation: RegisterOp) -> MergeOutcome {
        if !self.rng.random_bool(self.loss) {
            return self.at_home(operation).into();
        }
        match self.rng.random_range(0..3) {
            0 => drop(self.at_home(operation)),
            1 => self.delayed.push(operation),
            _ => {}
        }
        MergeOutcome::NoQuorum
    }

    pub(super) fn at_home(&mut self, operation: RegisterOp) -> RegisterOutcome {
        let mut now = self.now();
        now.wall.0 += self.home_lead_ms;
        self.home.run(now, &self.catalog, &self.id, operation)
    }

    /// The node learns of the stored object only by its own writes of the value.
    pub(super) fn refresh_cache(&mut self) {
        self.cached = self.home.stored.as_ref().unwrap().value.object().unwrap().clone();
    }
}
