//! The pending work of each object: at most one round and one query, and what waits for them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::round::{Changes, Query, Round, RoundPhase, RoundTask};
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{
        Ballot, OpId,
        timers::{Timer, Timers},
    },
};

#[derive(Debug)]
pub(in crate::register) struct QueuedTask {
    /// `None` for an internal task.
    pub op: Option<OpId>,
    pub task: RoundTask,
}

/// All pending work for one object.
#[derive(Debug, Default)]
pub(in crate::register) struct ObjectQueue {
    pub round: Option<Box<Round>>,
    pub tasks: VecDeque<QueuedTask>,
    pub query: Option<Box<Query>>,
    /// Reads that arrived after the current query started. The next query serves them.
    pub readers: Vec<OpId>,
    /// Reads for which no quorum agreed. The next round serves them.
    pub round_readers: Vec<OpId>,
    /// Number of conflicts that the rounds for these reads have had.
    pub read_conflicts: u32,
    /// Set from a proposal until its report to the change feed.
    pub unreported: Option<crate::register::ChangeKind>,
}

#[derive(Debug, Default)]
pub(in crate::register) struct ObjectQueues {
    queues: BTreeMap<ObjectId, ObjectQueue>,
    /// Objects whose queues may be able to advance in this step.
    runnable: BTreeSet<ObjectId>,
}

impl ObjectQueues {
    pub fn get(&self, id: &ObjectId) -> Option<&ObjectQueue> {
        self.queues.get(id)
    }

    pub fn get_mut(&mut self, id: &ObjectId) -> Option<&mut ObjectQueue> {
        self.queues.get_mut(id)
    }

    /// Returns an object's queue, which is created if necessary.
    pub fn open(&mut self, id: &ObjectId) -> &mut ObjectQueue {
        self.queues.entry(id.clone()).or_default()
    }

    pub fn remove_idle(&mut self, id: &ObjectId) {
        let removed = self.queues.remove(id);
        debug_assert!(removed.is_none_or(|queue| queue.is_idle()), "{id} has pending work");
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ObjectId, &ObjectQueue)> {
        self.queues.iter()
    }

    pub fn ids(&self) -> Vec<ObjectId> {
        self.queues.keys().cloned().collect()
    }

    /// Has an object's queue advance later in this step.
    pub fn wake(&mut self, id: ObjectId) {
        self.runnable.insert(id);
    }

    pub fn pop_runnable(&mut self) -> Option<ObjectId> {
        self.runnable.pop_first()
    }

    pub fn has_runnable(&self) -> bool {
        !self.runnable.is_empty()
    }

    pub fn round(&self, id: &ObjectId) -> Option<&Round> {
        self.queues.get(id)?.round.as_deref()
    }

    /// Takes an object's round out of its queue. The caller must put it back or end it.
    pub fn take_round_if(
        &mut self,
        id: &ObjectId,
        which: impl FnOnce(&Round) -> bool,
    ) -> Option<Box<Round>> {
        self.queues.get_mut(id)?.round.take_if(|round| which(round))
    }

    /// Takes out the round that a response belongs to, and returns it with the sender's replica index.
    pub fn take_matching_round(
        &mut self,
        id: &ObjectId,
        from: NodeId,
        ballot: Ballot,
    ) -> Option<(Box<Round>, u32)> {
        let slot = &mut self.queues.get_mut(id)?.round;
        let round = slot.as_ref()?;
        let is_running = round.ballot == ballot && !matches!(round.phase, RoundPhase::Parked);
        let index = round.set.index_of(from).filter(|_| is_running)?;
        Some((slot.take()?, index))
    }

    pub fn put_round(&mut self, id: &ObjectId, round: Box<Round>) {
        let earlier = self.open(id).round.replace(round);
        debug_assert!(earlier.is_none(), "{id} has one round at a time");
    }

    /// Takes an object's query out of its queue, and cancels its timer.
    pub fn take_query_if(
        &mut self,
        timers: &mut Timers,
        id: &ObjectId,
        which: impl FnOnce(&Query) -> bool,
    ) -> Option<Box<Query>> {
        let query = self.queues.get_mut(id)?.query.take_if(|query| which(query))?;
        timers.cancel(query.due, Timer::Query(id.clone()));
        Some(query)
    }

    pub fn put_query(&mut self, timers: &mut Timers, id: &ObjectId, query: Box<Query>) {
        timers.set(query.due, Timer::Query(id.clone()));
        let earlier = self.open(id).query.replace(query);
        debug_assert!(earlier.is_none(), "{id} has one query at a time");
    }

    /// Ends an object's query. Its reads are the first of the next one. Returns whether there was such a query.
    pub fn requeue_query_if(
        &mut self,
        timers: &mut Timers,
        id: &ObjectId,
        which: impl FnOnce(&Query) -> bool,
    ) -> bool {
        let Some(query) = self.take_query_if(timers, id, which) else { return false };
        self.open(id).readers.splice(0..0, query.readers);
        true
    }

    /// Passes reads to the object's next round.
    pub fn defer_reads(&mut self, id: &ObjectId, readers: &mut Vec<OpId>) {
        self.open(id).round_readers.append(readers);
    }

    /// Returns whether operations are queued behind the object's round.
    pub fn has_waiting_ops(&self, id: &ObjectId) -> bool {
        self.queues
            .get(id)
            .is_some_and(|queue| !queue.tasks.is_empty() || !queue.round_readers.is_empty())
    }
}

impl ObjectQueue {
    pub fn is_idle(&self) -> bool {
        self.round.is_none()
            && self.tasks.is_empty()
            && self.query.is_none()
            && self.readers.is_empty()
            && self.round_readers.is_empty()
    }

    /// Pops the next task. Consecutive changes are batched, up to the limits.
    pub fn next_task(
        &mut self,
        count_max: usize,
        bytes_max: usize,
    ) -> Option<(RoundTask, Vec<OpId>)> {
        let QueuedTask { op, mut task } = self.tasks.pop_front()?;
        if let RoundTask::Changes(changes) = &mut task {
            self.add_changes(changes, count_max, bytes_max);
            return Some((task, Vec::new()));
        }
        Some((task, op.into_iter().collect()))
    }

    /// Appends the changes at the head of the queue to a batch.
    pub fn add_changes(&mut self, changes: &mut Changes, count_max: usize, bytes_max: usize) {
        let mut bytes: usize = changes.iter().map(|(_, change)| change.value_bytes()).sum();
        while let Some(QueuedTask { task: RoundTask::Changes(next), .. }) = self.tasks.front_mut() {
            let more: usize = next.iter().map(|(_, change)| change.value_bytes()).sum();
            if changes.len() + next.len() > count_max || bytes + more > bytes_max {
                return;
            }
            bytes += more;
            changes.append(next);
            self.tasks.pop_front();
        }
    }

    /// Removes an operation that has ended.
    pub fn forget(&mut self, op: OpId) {
        self.tasks.retain_mut(|waiting| match &mut waiting.task {
            RoundTask::Changes(changes) => {
                changes.retain(|(held, _)| *held != op);
                !changes.is_empty()
            }
            _ => waiting.op != Some(op),
        });
        self.readers.retain(|held| *held != op);
        self.round_readers.retain(|held| *held != op);
        if let Some(query) = &mut self.query {
            query.readers.retain(|held| *held != op);
        }
        if let Some(round) = &mut self.round {
            round.forget(op);
        }
    }
}
