//! The dispatcher: examines each subject that this node stores, runs the rounds that it needs, and
//! hands out its events (trigger rules 3 and 5). It also starts the flushes of history.
//!
//! It has no durable state. After a start, a sweep finds everything again.

mod checks;
mod event;
mod pacing;
mod queue;
mod status;
mod sweeps;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use self::{checks::Checks, queue::Queue, sweeps::Sweeps};
pub use self::{
    event::{
        ChosenTracking, DispatcherEffect, DispatcherEnv, DispatcherEvent, Replica, ScanCursor,
        Sweep,
    },
    status::{QueueStatus, StuckSubject, WebhookProblems},
};
use super::{
    Catalog, Cause, Doubt, EventId, Observation, PAGE_EVENTS_MAX, Rule, SubjectEvent, Tracking,
    TriggerFaults, TriggerStep, fences::widened,
};
use crate::{
    access::IdSet,
    history::{DueFlush, FlushSchedule, WaitingList},
    model::{
        backoff,
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::{Expiry, MonotonicUs, UnixMs},
    },
    state_machine::{NoResponse, Now, StateMachine},
    world::Bounds,
};

/// Maximum number of tasks in flight, and of the subjects whose timers one step handles.
const RUNNING_MAX: usize = 128;
const STEP_SUBJECTS_MAX: usize = 512;
/// The responsible replica lets the round that it has just accepted end first.
const FIRST_DELAY_US: u64 = 2_000;
/// The others leave it this much time.
const OTHERS_DELAY_US: u64 = 3_000_000;
/// After a write, the time for the proposer's notice that it is chosen.
const NOTICE_DELAY_US: u64 = 100_000;
/// The time for a fence's change to arrive by itself.
const DOUBT_DELAY_US: u64 = 1_000_000;
/// How often a subject is examined while its live position is on its way to the register.
const LIVE_DELAY_US: u64 = 500_000;
const RETRY_US: (u64, u64) = (50_000, 5_000_000);
/// The longest timer, since the wall clock may be set meanwhile.
const TIMER_MAX_US: u64 = 600_000_000;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Task {
    /// At the responsible replica, for this many local events, the last with this key.
    Fetch(usize, u64),
    Evaluate,
    /// Makes sure that the responsible replica has the event with this key.
    Repair {
        key: u64,
        responsible: NodeId,
    },
    Confirm(Doubt),
}

/// A subject that has events, a deadline or a task.
#[derive(Debug, Default)]
struct Subject {
    /// The task that is needed, and when it may start.
    task: Option<(Task, MonotonicUs)>,
    attempts: u32,
    running: Option<Task>,
    /// The key of the last successful [`Task::Repair`].
    repaired: Option<u64>,
    /// Its entry in `timers`.
    due: Option<MonotonicUs>,
    /// The local tracking, if the object is deleted or has an expiry.
    ending: Tracking,
    expires_at: Option<Expiry>,
    /// Whether it has only a deadline of silence, which a write can but postpone.
    is_idle: bool,
}

#[derive(Debug, Default)]
pub struct Dispatcher {
    subjects: BTreeMap<ObjectId, Subject>,
    timers: BTreeSet<(MonotonicUs, ObjectId)>,
    running: usize,
    /// The subjects whose responsible replica may have changed, until that replica is known to have their events.
    handovers: BTreeSet<ObjectId>,
    checks: Checks,
    /// By [`Rule::created`].
    queues: BTreeMap<Version, Queue>,
    histories: Vec<Version>,
    sweeps: Sweeps,
    flushes: FlushSchedule,
    faults: TriggerFaults,
    out: Vec<DispatcherEffect>,
}

impl StateMachine for Dispatcher {
    type Event = DispatcherEvent;
    type Effect = DispatcherEffect;
    type Env<'a> = dyn DispatcherEnv + 'a;

    fn step(
        &mut self,
        now: Now,
        event: DispatcherEvent,
        env: &(dyn DispatcherEnv + '_),
    ) -> Vec<DispatcherEffect> {
        self.update_queues(now.monotonic, env.catalog());
        self.handle(now, event, env);
        let expired: Vec<_> =
            self.queues.values_mut().flat_map(|it| it.run_timers(now.monotonic)).collect();
        expired.iter().for_each(|id| self.set_timer(id, Some(now.monotonic)));
        for _ in 0..STEP_SUBJECTS_MAX {
            let due = self
                .timers
                .first()
                .filter(|(at, _)| *at <= now.monotonic && self.running < RUNNING_MAX);
            let Some((_, id)) = due.cloned() else { break };
            self.examine(now, &id, env);
        }
        for id in self.checks.take(now.monotonic, STEP_SUBJECTS_MAX) {
            self.examine(now, &id, env);
        }
        self.start_flushes(now, env);
        for rule in env.catalog().triggers() {
            if let Some(queue) = self.queues.get_mut(&rule.created) {
                queue.start_posts(rule, &mut self.out);
            }
        }
        self.out.extend(self.sweeps.start(now.monotonic));
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let subject = self.timers.first().filter(|_| self.running < RUNNING_MAX).map(|(at, _)| *at);
        let queues = self.queues.values().filter_map(Queue::next_due);
        queues
            .chain(subject)
            .chain(self.checks.next_due())
            .chain(self.sweeps.next_due())
            .chain(self.flushes.next_due())
            .min()
    }
}

impl Dispatcher {
    #[cfg(test)]
    pub(crate) fn with_faults(faults: TriggerFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    /// Hands out up to `limit` events. Their subjects are withheld from others until they are acknowledged, or
    /// until `lease` has passed. A step must follow.
    pub fn take(
        &mut self,
        trigger: Version,
        subjects: &IdSet,
        limit: usize,
        lease: Option<MonotonicUs>,
    ) -> Vec<SubjectEvent> {
        self.queues
            .get_mut(&trigger)
            .map(|queue| queue.take(subjects, limit, lease))
            .unwrap_or_default()
    }

    /// Ends the leases that cover these events.
    pub fn release(&mut self, now: MonotonicUs, trigger: Version, ids: &[EventId]) {
        for id in ids {
            if self.queues.get_mut(&trigger).is_some_and(|queue| queue.release(id)) {
                self.set_timer(&id.subject, Some(now));
            }
        }
    }

    pub fn has_ready(&self, trigger: Version, subjects: &IdSet) -> bool {
        self.queues.get(&trigger).is_some_and(|queue| queue.has_ready(subjects))
    }

    /// Returns whether this node may have events that no replica hands out yet, after a change of the reachable members.
    pub fn has_handovers(&self) -> bool {
        !self.handovers.is_empty()
    }

    /// Returns the last events that this node has found, whether or not they are acknowledged.
    pub fn recent(&self, trigger: Version, since: UnixMs) -> Vec<SubjectEvent> {
        let recent = self.queues.get(&trigger).into_iter().flat_map(Queue::recent);
        recent.filter(|it| it.event.stored_at >= since).cloned().collect()
    }

    /// Removes a subject's events from the [recent](Self::recent) ones.
    pub fn forget_recent(&mut self, subject: &ObjectId) {
        self.queues.values_mut().for_each(|queue| queue.forget_recent(subject));
    }

    /// Returns a page with one event of each deleted or expired subject that has some. `None` until all subjects have been
    /// examined.
    pub fn deleted_subjects(
        &self,
        trigger: Version,
        after: Option<&ObjectId>,
        now: UnixMs,
    ) -> Option<Vec<SubjectEvent>> {
        if self.histories.contains(&trigger) {
            let page = self.flushes.deleted_subjects(trigger, after, now).take(PAGE_EVENTS_MAX);
            return (!self.sweeps.has_whole_prefix())
                .then(|| page.map(SubjectEvent::naming).collect());
        }
        let later = self.subjects.range::<ObjectId, _>((
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        ));
        let events = later.filter_map(|(id, subject)| {
            let is_over = subject.expires_at.is_none_or(|at| at.is_over(now));
            let event = subject.ending.events(trigger).first().filter(|_| is_over)?.clone();
            Some(SubjectEvent { subject: id.clone(), event })
        });
        let is_complete = self.queues.contains_key(&trigger) && !self.sweeps.has_whole_prefix();
        is_complete.then(|| events.take(PAGE_EVENTS_MAX).collect())
    }

    /// Takes time in proportion to the number of subjects with events.
    pub fn status(&self, trigger: Version, subjects: &IdSet) -> QueueStatus {
        self.queues
            .get(&trigger)
            .map_or_else(|| self.flushes.backlog(trigger).into(), |queue| queue.status(subjects))
    }

    fn update_queues(&mut self, now: MonotonicUs, catalog: &Catalog) {
        self.histories.clear();
        self.histories.extend(catalog.histories().iter().map(|rule| rule.created));
        self.flushes.retain_rules(|rule| self.histories.contains(&rule));
        let triggers = || catalog.triggers().iter().map(|rule| rule.created);
        self.queues.retain(|trigger, _| triggers().any(|it| it == *trigger));
        for rule in catalog.triggers() {
            let queue = self.queues.entry(rule.created).or_insert_with(|| Queue::new(rule.created));
            queue.set_version(now, rule.version);
        }
    }

    fn handle(&mut self, now: Now, event: DispatcherEvent, env: &dyn DispatcherEnv) {
        match event {
            DispatcherEvent::Stored(subjects) => {
                for (id, is_urgent) in subjects {
                    if is_urgent
                        || self.flushes.is_urgent(&id)
                        || self.subjects.get(&id).is_some_and(|it| !it.is_idle)
                    {
                        self.examine_with(now, &id, NOTICE_DELAY_US, env);
                    } else {
                        self.checks.add(now.monotonic, id, |id| env.is_responsible(id));
                    }
                }
            }
            DispatcherEvent::Chosen(notice) => self.on_notice(now, &notice, env),
            DispatcherEvent::Rules(rules) => {
                self.checks.on_catalog_changed(now.monotonic);
                for prefix in rules.iter().map(|rule| rule.spec.subjects.clone()) {
                    self.sweeps.push(Sweep { prefix, within: None });
                }
            }
            DispatcherEvent::Fences(..) if self.faults.no_sweep => {}
            DispatcherEvent::Fences(prefix, changed) => {
                self.checks.on_catalog_changed(now.monotonic);
                self.on_fences(env.catalog(), &prefix, &changed)
            }
            DispatcherEvent::Members => {
                self.checks.reassign(now.monotonic);
                self.flushes.reassign(now, |id| env.is_responsible(id));
                self.subjects.values_mut().for_each(|subject| subject.repaired = None);
                let active = self.subjects.iter().filter(|(_, subject)| !subject.is_idle);
                self.handovers = active.map(|(id, _)| id.clone()).collect();
                let ids: Vec<_> = self.subjects.keys().cloned().collect();
                ids.iter().for_each(|id| self.set_timer(id, Some(now.monotonic)));
            }
            DispatcherEvent::Scanned(page) => {
                page.iter().flat_map(|(ids, _)| ids).for_each(|id| self.examine(now, id, env));
                self.sweeps.on_scanned(now.monotonic, page.map(|(_, next)| next));
            }
            DispatcherEvent::Finished { id, result } => {
                self.on_finished(now.monotonic, &id, result.is_ok());
                self.on_chosen(now, &id, result.ok().flatten(), env);
            }
            DispatcherEvent::Acknowledged { id, chosen } => self.on_chosen(now, &id, chosen, env),
            DispatcherEvent::Posted { trigger, id, accepted, failure } => {
                let Some(queue) = self.queues.get_mut(&trigger) else { return };
                queue.on_posted(now, &id, &accepted, failure);
                if !accepted.is_empty() {
                    let keys = accepted.iter().map(|event| event.key).collect();
                    self.out.push(DispatcherEffect::Run(
                        id,
                        TriggerStep::Acknowledge { trigger, keys },
                    ));
                }
            }
            DispatcherEvent::Flushed { id, error } => {
                let is_flushed = error.is_none();
                self.flushes.finish(now.monotonic, &id, error);
                self.examine(now, &id, env);
                // This replica has missed a round, such as that of a transfer.
                if is_flushed && self.flushes.is_repeating(&id) {
                    self.out.push(DispatcherEffect::CatchUp(id));
                }
            }
            DispatcherEvent::Tick => {}
        }
    }

    fn start_flushes(&mut self, now: Now, env: &dyn DispatcherEnv) {
        while let Some(DueFlush { id, rule: created, chosen }) = self.flushes.start(now.monotonic) {
            match env.catalog().histories().iter().find(|rule| rule.created == created) {
                Some(rule) => {
                    self.out.push(DispatcherEffect::Flush { rule: Arc::clone(rule), id, chosen })
                }
                None => {
                    self.flushes.finish(now.monotonic, &id, None);
                    self.flushes.set(now, &id, None);
                }
            }
        }
    }

    fn on_fences(&mut self, catalog: &Catalog, prefix: &str, changed: &[Bounds]) {
        let Some(geometry) = catalog.fences(prefix).map(|fences| fences.geometry()) else { return };
        let is_affected = |rule: &&Arc<Rule>| rule.spec.fences == prefix;
        for spec in catalog.triggers().iter().filter(is_affected).map(|rule| &rule.spec) {
            for within in changed.iter().flat_map(|it| widened(geometry, *it, spec.exit_buffer)) {
                self.sweeps.push(Sweep { prefix: spec.subjects.clone(), within: Some(within) });
            }
        }
    }

    fn on_finished(&mut self, now: MonotonicUs, id: &ObjectId, is_done: bool) {
        self.running -= 1;
        let Some(subject) = self.subjects.get_mut(id) else { return };
        let finished = subject.running.take();
        if let Some(Task::Repair { key, .. }) = finished.as_ref().filter(|_| is_done) {
            subject.repaired = Some(*key);
        }
        // If it is still needed, it has failed or the local replica lags.
        if let Some((_, at)) =
            subject.task.as_mut().filter(|(task, _)| Some(task) == finished.as_ref())
        {
            *at = now.plus_us(backoff::exponential(RETRY_US.0, subject.attempts, RETRY_US.1));
            subject.attempts = subject.attempts.saturating_add(1);
        }
    }

    fn on_chosen(
        &mut self,
        now: Now,
        id: &ObjectId,
        chosen: Option<Tracking>,
        env: &dyn DispatcherEnv,
    ) {
        if let Some(chosen) = chosen.filter(|_| self.subjects.contains_key(id)) {
            self.queues.values_mut().for_each(|queue| queue.set(now.monotonic, id, &chosen));
        }
        self.examine(now, id, env);
    }

    fn on_notice(&mut self, now: Now, notice: &ChosenTracking, env: &dyn DispatcherEnv) {
        let ChosenTracking { id, tracking: chosen, wants_flush } = notice;
        if env.is_responsible(id) {
            // The notice may precede the store's report of the write.
            if chosen.has_events() && !self.subjects.contains_key(id) {
                self.examine_with(now, id, NOTICE_DELAY_US, env);
            }
            if self.subjects.contains_key(id) {
                self.queues.values_mut().for_each(|queue| queue.set(now.monotonic, id, chosen));
            }
        }
        self.examine_with(now, id, NOTICE_DELAY_US, env);
        if *wants_flush {
            self.flushes.expedite(now, id, |rule| chosen.pending(rule));
        }
    }

    /// Finds what a subject needs, and starts that or sets its timer.
    fn examine(&mut self, now: Now, id: &ObjectId, env: &dyn DispatcherEnv) {
        self.examine_with(now, id, FIRST_DELAY_US, env);
    }

    /// Like [`examine`](Self::examine). A round that only learns the chosen events waits for `fetch_delay_us`.
    fn examine_with(
        &mut self,
        now: Now,
        id: &ObjectId,
        fetch_delay_us: u64,
        env: &dyn DispatcherEnv,
    ) {
        let (mut ending, mut expires_at) = (Tracking::default(), None);
        let mut is_idle = false;
        let (task, deadline) = match env.replica(id) {
            Ok(Some(replica)) => {
                self.flushes.set(now, id, waiting_list(id, &replica, env));
                expires_at = replica.object.as_ref().and_then(|object| object.expires_at);
                if replica.object.is_none() || expires_at.is_some() {
                    ending.clone_from(&replica.tracking);
                }
                is_idle = !replica.tracking.has_events() && !replica.tracking.has_visits();
                self.assess(now, id, &replica, fetch_delay_us, env)
            }
            Ok(None) => {
                self.flushes.set(now, id, None);
                self.queues.values_mut().for_each(|queue| queue.remove(id));
                (None, None)
            }
            Err(NoResponse) => (None, Some(now.monotonic.plus_us(RETRY_US.1))),
        };
        if !matches!(task, Some((Task::Fetch(..) | Task::Repair { .. }, _))) {
            self.handovers.remove(id);
        }
        if task.is_none()
            && deadline.is_none()
            && self.subjects.get(id).is_none_or(|it| it.running.is_none())
        {
            self.set_timer(id, None);
            self.subjects.remove(id);
            return;
        }
        let subject = self.subjects.entry(id.clone()).or_default();
        (subject.ending, subject.expires_at) = (ending, expires_at);
        subject.is_idle = is_idle && task.is_none() && subject.running.is_none();
        subject.plan(task);
        let is_due = |(_, at): &&(Task, MonotonicUs)| *at <= now.monotonic;
        let may_start = subject.running.is_none() && self.running < RUNNING_MAX;
        if let Some((task, _)) = subject.task.as_ref().filter(is_due).filter(|_| may_start) {
            self.running += 1;
            subject.running = Some(task.clone());
            self.out.push(match task {
                Task::Fetch(..) | Task::Evaluate => {
                    DispatcherEffect::Run(id.clone(), TriggerStep::Evaluate)
                }
                Task::Repair { responsible, .. } => {
                    DispatcherEffect::Repair { id: id.clone(), responsible: *responsible }
                }
                Task::Confirm(doubt) => DispatcherEffect::Confirm(id.clone(), doubt.clone()),
            });
        }
        let due = subject.task.as_ref().map(|(_, at)| *at).into_iter().chain(deadline).min();
        let due = due.filter(|_| subject.running.is_none());
        self.set_timer(id, due);
    }

    /// Returns the task that a replica needs with its start, and the next deadline. A subject with events
    /// has one, that of their retention.
    fn assess(
        &mut self,
        now: Now,
        id: &ObjectId,
        Replica { object, tracking }: &Replica,
        fetch_delay_us: u64,
        env: &dyn DispatcherEnv,
    ) -> (Option<(Task, MonotonicUs)>, Option<MonotonicUs>) {
        let (catalog, time) = (env.catalog(), now.wall);
        let object = object.as_ref().filter(|object| !object.is_expired(time));
        let seen = Observation::at(id, object, Cause::Area, time, 0);
        let advance = catalog.advance(tracking, seen);
        let wait_us = |at: UnixMs| at.0.saturating_sub(time.0).saturating_mul(1_000);
        let deadline = catalog.next_deadline(tracking, object, time).map(wait_us).map(|wait_us| {
            now.monotonic.plus_us(if wait_us == 0 { RETRY_US.1 } else { wait_us.min(TIMER_MAX_US) })
        });
        let known = self.subjects.get(id).map(|subject| subject.repaired);
        let (is_stale, logs) =
            (advance.tracking.is_some(), self.queues.keys().map(|it| tracking.events(*it)));
        let (count, oldest, newest) = logs.fold((0, 0, 0), |(count, oldest, newest), events| {
            let key = |event: Option<&super::Event>| event.map_or(0, super::Event::mark);
            (count + events.len(), oldest ^ key(events.first()), newest ^ key(events.last()))
        });
        if known.is_none() && !is_stale && count == 0 && advance.doubt.is_none() {
            return (None, deadline);
        }
        if is_stale && object.is_some_and(|object| has_moved_on(object, time, env)) {
            return (None, Some(now.monotonic.plus_us(LIVE_DELAY_US)));
        }
        let responsible = env.responsible(id);
        let is_responsible = responsible == Some(env.this());
        let mut is_current = true;
        for queue in self.queues.values_mut() {
            match is_responsible {
                true => is_current &= queue.reconcile(id, tracking),
                false => queue.remove(id),
            }
        }
        let task = match advance.doubt {
            _ if is_responsible && (is_stale || !is_current) => Some((
                Task::Fetch(count, newest),
                if is_stale { FIRST_DELAY_US } else { fetch_delay_us },
            )),
            _ if is_stale => Some((Task::Evaluate, OTHERS_DELAY_US)),
            _ if !is_responsible && count > 0 && known.flatten() != Some(oldest) => responsible
                .map(|responsible| (Task::Repair { key: oldest, responsible }, OTHERS_DELAY_US)),
            doubt => doubt.map(|doubt| (Task::Confirm(doubt), DOUBT_DELAY_US)),
        };
        (task.map(|(task, delay_us)| (task, now.monotonic.plus_us(delay_us))), deadline)
    }

    fn set_timer(&mut self, id: &ObjectId, due: Option<MonotonicUs>) {
        let Some(subject) = self.subjects.get_mut(id).filter(|it| it.due != due) else { return };
        if let Some(before) = std::mem::replace(&mut subject.due, due) {
            self.timers.remove(&(before, id.clone()));
        }
        self.timers.extend(due.map(|due| (due, id.clone())));
    }
}

fn waiting_list(
    id: &ObjectId,
    Replica { object, tracking }: &Replica,
    env: &dyn DispatcherEnv,
) -> Option<WaitingList> {
    env.catalog().histories().iter().find_map(|rule| {
        let list = tracking.pending(rule.created).filter(|list| !list.is_empty())?;
        Some(WaitingList {
            rule: rule.created,
            len: list.len(),
            since: list.since,
            is_deleted: object.is_none(),
            expires_at: object.as_ref().and_then(|object| object.expires_at),
            is_responsible: env.is_responsible(id),
        })
    })
}

/// Returns whether a trigger can tell a subject's stored position from its newer live one. A changed fence
/// is then compared with the live position, by the round that stores it (trigger rule 3).
fn has_moved_on(object: &Object, now: UnixMs, env: &dyn DispatcherEnv) -> bool {
    let Some((live, version)) = env.live_position(&object.id, now) else { return false };
    let stored = object.spot().map(|spot| spot.at);
    object.position.as_ref().is_none_or(|position| position.version < version)
        && !env.catalog().is_same_place(&object.id, stored, Some(live.at))
}

impl Subject {
    /// Replaces the task. The same one retains its start, and further events delay no fetch.
    fn plan(&mut self, task: Option<(Task, MonotonicUs)>) {
        match (&self.task, task) {
            (Some((before, _)), Some((task, _))) if *before == task => {}
            (Some((Task::Fetch(..), before)), Some((task @ Task::Fetch(..), at))) => {
                (self.task, self.attempts) = (Some((task, at.min(*before))), 0);
            }
            (_, task) => (self.task, self.attempts) = (task, 0),
        }
    }
}
