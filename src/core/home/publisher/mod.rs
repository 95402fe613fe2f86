//! Publisher: schedules what a node sends to holders (home rule 15).
//!
//! It publishes its group's changes in batches, periodically republishes all objects, and hands
//! objects off to new holders. All three share one bandwidth limit. A draining group transfers its
//! objects instead of publishing them (home rule 19).
//!
//! Invariants: at most one publication per object is in flight, and a change during it is published
//! again. A standalone group publishes nothing.

mod backlog;
mod bandwidth;
mod event;
mod moves;
mod queue;
mod recent;
mod record;
mod sweep;
mod uncopied;

use std::sync::Arc;

pub use self::{
    backlog::Backlog,
    event::{
        FederatedGroup, OverlayMode, PublishBatch, PublishCheckpoint, PublisherEffect,
        PublisherEvent, PublisherStats, SweepCursor,
    },
    queue::{PublishCause, PublishResult, PublishTask},
    record::{DrainTask, PublishOutcome, build_record},
};
use self::{
    backlog::{BacklogSearches, LOOKBACK_MS},
    bandwidth::Bandwidth,
    moves::{PendingMove, PendingMoves},
    queue::{COALESCE_US, PublishQueue},
    recent::RecentPublications,
    sweep::Sweep,
    uncopied::Uncopied,
};
use super::{
    HomeFaults, holder::RECORD_TTL_MS, known_peers::KnownPeers, signed_batch::BATCH_RECORDS_MAX,
};
use crate::{
    model::{
        hlc,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
    },
    state_machine::{Now, StateMachine},
};

/// Number of batches in flight. Changes do not wait for slow ones: up to the maximum, one more may
/// start after each coalescing delay.
const BATCHES: usize = 2;
const BATCHES_MAX: usize = 12;
/// Size at which a batch is full, unless the bandwidth calls for less.
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// Objects per batch of a sweep, and per batch of a draining group.
const SWEEP_BATCH: usize = 256;
const DRAIN_BATCH: usize = 16;
/// Sweeps and handoffs pause while the queue has this many objects, or this many large values.
const BACKGROUND_QUEUED_MAX: usize = 4_096;
const BACKGROUND_PARKED_MAX: usize = 64;
/// Interval at which all objects are republished.
const SWEEP_US: u64 = RECORD_TTL_MS * 1_000 / 3;
/// Delay after a page could not be read.
const READ_RETRY_US: u64 = 10_000_000;
/// How long the nodes outside the group must be stable before a handoff starts.
const PEERS_STABLE_US: u64 = 1_000_000;
/// Time after startup in which a node rediscovers its peers: their arrival causes no handoff.
const WARMUP_US: u64 = 30_000_000;
/// Delay and interval of the cleanup of expired location records.
const FIRST_CLEANUP_US: u64 = 600_000_000;
const CLEANUP_INTERVAL_US: u64 = 3_600_000_000;
/// A cleanup reads all copies, so the interval grows with them, to 1 MB/s on average.
const CLEANUP_BYTE_US: u64 = 1;
const CLEANUP_INTERVAL_US_MAX: u64 = RECORD_TTL_MS * 1_000;
/// Interval between checkpoints while there is progress.
const CHECKPOINT_US: u64 = 3_000_000;
/// Upper bound on the time from a change's version to its notification: the timeout of a round.
const ROUND_US: u64 = 2_000_000;
/// Lag at which a warning is reported, and below which it is re-armed.
const LAG_US: u64 = 60_000_000;
const LAG_RECOVERED_US: u64 = 5_000_000;

#[derive(Debug)]
pub struct Publisher {
    mode: OverlayMode,
    /// Whether reports wait as moves do (home rule 23).
    defers_reports: bool,
    /// Only tests set any.
    faults: HomeFaults,
    /// This node's tag in versions and ballots.
    tag: u64,
    group: Option<FederatedGroup>,
    /// The checkpoint from before the restart, until the group is known.
    restored: Option<PublishCheckpoint>,
    /// The time of the last change that this node had stored before the restart, likewise.
    last_stored_at: Option<UnixMs>,
    queue: PublishQueue,
    moves: PendingMoves,
    searches: BacklogSearches,
    recent: RecentPublications,
    uncopied: Uncopied,
    sweep: Option<Sweep>,
    sweeps: u64,
    /// The epoch of the last sweep, if that has finished.
    swept_epoch: Option<u64>,
    /// Start time of the next sweep.
    sweep_at: Option<MonotonicUs>,
    started: Option<MonotonicUs>,
    /// The known nodes outside the group, and the time of their last change.
    outsiders: Option<(Arc<KnownPeers>, MonotonicUs)>,
    /// The nodes among which the existing copies were distributed; `None` during the warm-up.
    distributed_among: Option<Arc<KnownPeers>>,
    /// Start time of the next cleanup; `None` while one is running.
    cleanup_at: Option<MonotonicUs>,
    checkpoint_at: Option<MonotonicUs>,
    /// Time of the last event that a checkpoint must reflect.
    progressed_at: MonotonicUs,
    bandwidth: Bandwidth,
    batches_in_flight: usize,
    last_batch_at: MonotonicUs,
    is_large_in_flight: bool,
    is_lagging: bool,
    stats: PublisherStats,
    out: Vec<PublisherEffect>,
}

impl StateMachine for Publisher {
    type Event = PublisherEvent;
    type Effect = PublisherEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: PublisherEvent, (): &()) -> Vec<PublisherEffect> {
        let at = now.monotonic;
        if self.started.is_none() {
            (self.started, self.cleanup_at) = (Some(at), Some(at.plus_us(FIRST_CLEANUP_US)));
        }
        self.bandwidth.refill(at);
        self.handle_event(now, event);
        self.enqueue_moves(at);
        self.begin_handoff(at);
        self.begin_recent_handoffs(at);
        self.retry_uncopied(at);
        while let Some(search) = self.searches.begin(at, self.has_spare_capacity()) {
            self.out.push(search);
        }
        self.begin_sweep(at);
        self.send(at);
        self.continue_sweep(at);
        if self.cleanup_at.take_if(|due| *due <= at).is_some() {
            self.out.push(PublisherEffect::Cleanup { after: None });
        }
        self.checkpoint(now);
        self.report_lag(at);
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let timers = [
            self.changes_due(),
            self.moves_due(),
            self.sweep_batch_due(),
            self.large_due(),
            self.sweep_at.filter(|_| self.sweep.is_none()),
            self.handoff_due(),
            self.recent.next_due(),
            self.uncopied.next_due().filter(|_| self.has_spare_capacity()),
            self.searches.next_due(self.has_spare_capacity()).map(|(due, _)| due),
            self.cleanup_at,
            self.checkpoint_at,
        ];
        timers.into_iter().flatten().min()
    }
}

impl Publisher {
    /// Creates the publisher of the node with this `tag`, limited to `bandwidth` bytes per second.
    /// `last_stored` is the latest version in its store.
    pub fn new(
        mode: OverlayMode,
        bandwidth: u64,
        tag: u64,
        checkpoint: Option<PublishCheckpoint>,
        last_stored: Version,
    ) -> Self {
        Self {
            mode,
            defers_reports: false,
            faults: HomeFaults::default(),
            tag,
            group: None,
            restored: checkpoint.filter(|checkpoint| checkpoint.mode == mode),
            last_stored_at: (last_stored.time > 0).then(|| hlc::to_wall(last_stored)),
            queue: PublishQueue::default(),
            moves: PendingMoves::default(),
            searches: BacklogSearches::default(),
            recent: RecentPublications::default(),
            uncopied: Uncopied::default(),
            sweep: None,
            sweeps: 0,
            swept_epoch: None,
            sweep_at: None,
            started: None,
            outsiders: None,
            distributed_among: None,
            cleanup_at: None,
            checkpoint_at: None,
            progressed_at: MonotonicUs(0),
            bandwidth: Bandwidth::new(bandwidth),
            batches_in_flight: 0,
            last_batch_at: MonotonicUs(0),
            is_large_in_flight: false,
            is_lagging: false,
            stats: PublisherStats::default(),
            out: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_deferred_reports(self, defers_reports: bool) -> Self {
        Self { defers_reports, ..self }
    }

    pub fn stats(&self) -> PublisherStats {
        let waiting = (self.queue.len() + self.moves.len()) as u64;
        let oldest = self.queue.oldest().into_iter().chain(self.moves.oldest()).min();
        let sweep_since = self.sweep.as_ref().map(|sweep| sweep.since);
        PublisherStats {
            waiting,
            oldest,
            sweep_since,
            without_copy: self.uncopied.count(),
            ..self.stats
        }
    }

    fn handle_event(&mut self, now: Now, event: PublisherEvent) {
        let at = now.monotonic;
        match event {
            PublisherEvent::Group(group) => self.on_group(now, group),
            PublisherEvent::Changed { id, committed } => self.on_changed(now, id, committed),
            PublisherEvent::Moved { id, versions } => {
                self.defer(at, id, PendingMove::of_move(now, versions));
            }
            PublisherEvent::Expedite => self.moves.expedite(at),
            PublisherEvent::Reported { id, versions } if self.defers_reports => {
                let report = PendingMove::of_report(now, &id, versions, self.faults);
                self.defer(at, id, report);
            }
            PublisherEvent::Reported { id, versions: [version, _] } => {
                self.on_changed(now, id, Some(version));
            }
            PublisherEvent::Members(members) if self.group.is_some() => {
                let new = self.searches.on_members(at, now.wall, members);
                let uptime_us = at.since(self.started.unwrap_or(at));
                let is_recent = uptime_us < LOOKBACK_MS * 1_000;
                let others = new.into_iter().filter(|node| is_recent && node.tag() != self.tag);
                self.out.extend(others.map(|to| PublisherEffect::ReportUptime { to, uptime_us }));
            }
            PublisherEvent::Uptime { from, uptime_us } => {
                self.searches.on_uptime(at, now.wall, from, uptime_us);
            }
            PublisherEvent::Outsiders(nodes) => self.on_outsiders(at, nodes),
            PublisherEvent::Searched { search, ids, next } => {
                let Some((cause, since)) = self.searches.on_page(at, search, next) else { return };
                for id in ids {
                    self.enqueue(at, PublishTask { id, cause: cause.clone() }, since);
                }
            }
            PublisherEvent::SearchFailed { search } => {
                self.searches.on_failed(search, at.plus_us(READ_RETRY_US));
            }
            PublisherEvent::Listed { sweep: number, ids, next } => {
                if let Some(sweep) = self.sweep.as_mut().filter(|sweep| sweep.number == number) {
                    sweep.on_page(ids, next);
                }
            }
            PublisherEvent::ListFailed { sweep: number } => {
                if self.sweep.take_if(|sweep| sweep.number == number).is_some() {
                    self.sweep_at = Some(at.plus_us(READ_RETRY_US));
                }
            }
            PublisherEvent::Published { results, bytes, is_large } => {
                match is_large {
                    true => self.is_large_in_flight = false,
                    false => self.batches_in_flight = self.batches_in_flight.saturating_sub(1),
                }
                self.spend(bytes, is_large);
                results.into_iter().for_each(|(id, result)| self.on_result(now, id, result));
            }
            PublisherEvent::BytesSent { bytes } => self.spend(bytes, false),
            PublisherEvent::Cleaned { next: None, held_bytes } => {
                let pause_us = CLEANUP_BYTE_US.saturating_mul(held_bytes);
                self.cleanup_at =
                    Some(at.plus_us(pause_us.clamp(CLEANUP_INTERVAL_US, CLEANUP_INTERVAL_US_MAX)));
            }
            PublisherEvent::Cleaned { next, .. } => {
                self.out.push(PublisherEffect::Cleanup { after: next });
            }
            PublisherEvent::Members(_) | PublisherEvent::Tick => {}
        }
    }

    fn on_changed(&mut self, now: Now, id: ObjectId, committed: Option<Version>) {
        let cause = committed.map_or(PublishCause::Unknown, PublishCause::Committed);
        let changed_at = committed.map_or_else(|| round_start(now), hlc::to_wall);
        self.enqueue(now.monotonic, PublishTask { id, cause }, Some(changed_at));
    }

    fn enqueue(&mut self, now: MonotonicUs, task: PublishTask, changed_at: Option<UnixMs>) {
        if self.group.is_none() {
            return;
        }
        if !self.queue.push(now, task, changed_at) {
            self.sweep_at = Some(now);
        }
        self.on_progress(now);
    }

    fn defer(&mut self, now: MonotonicUs, id: ObjectId, pending: PendingMove) {
        if self.group.is_none() {
            return;
        }
        if !self.moves.push(id, pending) {
            self.sweep_at = Some(now);
        }
        self.on_progress(now);
    }

    fn moves_due(&self) -> Option<MonotonicUs> {
        self.moves.next_due().filter(|_| self.may_enqueue_moves())
    }

    /// Large values that wait for bandwidth delay no move.
    fn may_enqueue_moves(&self) -> bool {
        self.queue.len() < BACKGROUND_QUEUED_MAX
    }

    /// Queues the moves that are due, and those that soon are, so that they share a batch.
    fn enqueue_moves(&mut self, now: MonotonicUs) {
        if self.moves_due().is_none_or(|due| due > now) {
            return;
        }
        while self.may_enqueue_moves()
            && let Some((id, pending)) = self.moves.pop(now.plus_us(COALESCE_US))
        {
            self.queue.push(pending.since, pending.into_task(id), Some(pending.changed_at));
        }
    }

    fn on_result(&mut self, now: Now, id: ObjectId, result: PublishResult) {
        let at = now.monotonic;
        let result = match result {
            // Unless the group is alone, no handoff would make up for it.
            PublishResult::NoHolders if !self.is_alone() => PublishResult::Failed,
            result => result,
        };
        match result {
            PublishResult::Done if self.queue.is_handoff(&id) => self.stats.handoffs += 1,
            PublishResult::Done => {
                self.stats.published += 1;
                self.uncopied.remove(at, &id);
            }
            PublishResult::NoSpace if self.group.is_some() => self.uncopied.insert(at, &id),
            PublishResult::Failed => self.stats.failed += 1,
            PublishResult::NoSpace
            | PublishResult::NoHolders
            | PublishResult::Deferred
            | PublishResult::Large
            | PublishResult::Superseded => {}
        }
        if result.is_settled() && self.distributed_among.is_none() {
            self.distributed_among = self.outsiders.as_ref().map(|(nodes, _)| Arc::clone(nodes));
        }
        if let Some(sweep) = &mut self.sweep {
            if sweep.in_flight_at_start.remove(&id) {
                let again = PublishTask { id: id.clone(), cause: PublishCause::Unknown };
                self.queue.push(at, again, None);
            } else if result.is_settled() || result == PublishResult::NoHolders {
                sweep.on_published(&id);
            }
        }
        self.queue.finish(at, id, result, now.entropy);
        self.on_progress(at);
    }

    fn on_group(&mut self, now: Now, group: Option<FederatedGroup>) {
        let at = now.monotonic;
        let group = group.filter(|group| self.mode != OverlayMode::Off || group.is_draining);
        let before = std::mem::replace(&mut self.group, group.clone());
        let Some(group) = group else {
            (self.queue, self.sweep, self.sweep_at) = (PublishQueue::default(), None, None);
            (self.recent, self.moves, self.uncopied) = Default::default();
            return self.searches.clear();
        };
        let is_whole = group.is_published && !group.is_draining;
        let restored = self.restored.take().filter(|restored| restored.group == group.name);
        match before.filter(|before| before.name == group.name) {
            Some(before) if before.epoch == group.epoch || is_whole => return,
            Some(before) if before.layout_epoch == group.layout_epoch && !group.is_draining => {
                return self.carry_sweep(before.epoch, group.epoch);
            }
            // With other members, other objects fall to this node.
            _ => (self.sweep, self.sweep_at, self.swept_epoch) = (None, Some(at), None),
        }
        self.queue.retry_all(at);
        // Otherwise every object is swept or transferred anyway.
        let is_resumed = !group.is_draining && (group.is_published || restored.is_some());
        if let Some(stopped_at) = self.last_stored_at.take().filter(|_| is_resumed) {
            self.searches.plan(at, Backlog::Unobserved { stopped_at });
            if restored.is_none() {
                // It may have stopped between its join and its first checkpoint.
                let since = UnixMs(stopped_at.0.saturating_sub(LOOKBACK_MS));
                self.searches.plan(at, Backlog::Restarted { since, tag: self.tag });
            }
        }
        if let Some(checkpoint) = restored.filter(|_| !group.is_draining) {
            self.resume(now, &group, checkpoint);
        }
    }

    /// Lets the sweep of one epoch count for a later one, in which the same objects fall to this node.
    fn carry_sweep(&mut self, from: u64, to: u64) {
        if let Some(sweep) = self.sweep.as_mut().filter(|sweep| sweep.epoch == from) {
            sweep.epoch = to;
        }
        if self.swept_epoch == Some(from) {
            self.report_swept(to);
        }
    }

    fn report_swept(&mut self, epoch: u64) {
        self.swept_epoch = Some(epoch);
        self.out.push(PublisherEffect::AllPublished { epoch });
    }

    /// Continues where this node stopped before its restart.
    fn resume(&mut self, now: Now, group: &FederatedGroup, checkpoint: PublishCheckpoint) {
        let PublishCheckpoint { watermark, sweep_at, sweep, .. } = checkpoint;
        let at = now.monotonic;
        self.searches.plan(at, Backlog::Restarted { since: watermark, tag: self.tag });
        // A group that is not published yet needs a whole sweep in its current epoch.
        let sweep = sweep.filter(|sweep| group.is_published || sweep.epoch == group.epoch);
        if group.is_published || sweep.is_some() {
            let wait_us = sweep_at.0.saturating_sub(now.wall.0).saturating_mul(1_000);
            self.sweep_at = Some(at.plus_us(wait_us.min(SWEEP_US)));
        }
        if let Some(cursor) = sweep {
            self.start_sweep(at, cursor);
        }
    }

    fn begin_sweep(&mut self, now: MonotonicUs) {
        let Some(epoch) = self.group.as_ref().map(|group| group.epoch) else { return };
        if self.sweep.is_none() && self.sweep_at.is_some_and(|at| at <= now) {
            self.sweep_at = Some(now.plus_us(SWEEP_US));
            self.start_sweep(now, SweepCursor { epoch, after: None });
        }
    }

    fn start_sweep(&mut self, now: MonotonicUs, from: SweepCursor) {
        self.sweeps += 1;
        self.uncopied.on_sweep();
        self.sweep = Some(Sweep::new(self.sweeps, now, from, self.queue.in_flight_ids()));
    }

    fn continue_sweep(&mut self, now: MonotonicUs) {
        self.out.extend(self.sweep.as_mut().and_then(Sweep::list));
        if let Some(sweep) = self.sweep.take_if(|sweep| sweep.is_finished()) {
            self.report_swept(sweep.epoch);
            self.on_progress(now);
        }
    }

    fn on_outsiders(&mut self, now: MonotonicUs, nodes: Arc<KnownPeers>) {
        if self.outsiders.as_ref().is_some_and(|(known, _)| *known == nodes) {
            return;
        }
        if nodes.count() == 0 && self.distributed_among.is_some() {
            self.distributed_among = Some(Arc::clone(&nodes));
        }
        if let Some((known, _)) = &self.outsiders
            && nodes.all().any(|node| !known.contains(node))
        {
            self.recent.on_new_node(now);
        }
        self.outsiders = Some((nodes, now));
        self.uncopied.retry_now(now);
        self.queue.retry_all(now);
    }

    /// Returns whether there is no node to publish to. The first to appear gets every object by
    /// handoff.
    fn is_alone(&self) -> bool {
        self.distributed_among.as_ref().is_some_and(|nodes| nodes.count() == 0)
    }

    fn handoff_due(&self) -> Option<MonotonicUs> {
        let (nodes, since) = self.outsiders.as_ref()?;
        match &self.distributed_among {
            None => Some(self.started?.plus_us(WARMUP_US)),
            Some(before) if before == nodes || self.searches.has_handoff() => None,
            Some(_) => Some(since.plus_us(PEERS_STABLE_US)),
        }
    }

    fn begin_handoff(&mut self, at: MonotonicUs) {
        let is_due = self.handoff_due().is_some_and(|due| due <= at);
        let Some((now, _)) = self.outsiders.clone().filter(|_| is_due) else { return };
        let before = self.distributed_among.replace(Arc::clone(&now));
        match before.filter(|_| self.group.as_ref().is_some_and(|group| !group.is_draining)) {
            Some(before) => {
                let is_first = self.group.as_ref().is_some_and(|group| !group.is_published);
                let until = self.sweep.as_ref().filter(|_| is_first).and_then(Sweep::listed_until);
                self.searches.plan(at, Backlog::Handoff { before, now, until });
            }
            None => self.queue.retry_all(at),
        }
    }

    fn begin_recent_handoffs(&mut self, at: MonotonicUs) {
        let Some((nodes, _)) = &self.outsiders else { return };
        for task in self.recent.take_handoffs(at, nodes) {
            self.enqueue(at, task, None);
        }
    }

    fn retry_uncopied(&mut self, at: MonotonicUs) {
        if self.uncopied.needs_sweep() {
            self.sweep_at = Some(at);
        }
        if self.has_spare_capacity() {
            for id in self.uncopied.take_attempt(at) {
                // A change that is queued publishes it anyway.
                if !self.queue.contains(&id) {
                    self.enqueue(at, PublishTask { id, cause: PublishCause::Unknown }, None);
                }
            }
        }
    }

    /// Returns whether sweeps and handoffs may add to the queue.
    fn has_spare_capacity(&self) -> bool {
        self.queue.len() < BACKGROUND_QUEUED_MAX && self.queue.parked() < BACKGROUND_PARKED_MAX
    }

    fn is_draining(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.is_draining)
    }

    /// Returns when the next batch of queued objects is due; `None` also if a completion must come
    /// first.
    fn changes_due(&self) -> Option<MonotonicUs> {
        let due = self.queue.next_due()?.max(self.bandwidth.batch_ready_at());
        match self.batches_in_flight {
            ..BATCHES => Some(due),
            BATCHES..BATCHES_MAX => Some(due.max(self.last_batch_at.plus_us(COALESCE_US))),
            _ => None,
        }
    }

    fn sweep_batch_due(&self) -> Option<MonotonicUs> {
        let has_ids = self.sweep.as_ref().is_some_and(|sweep| !sweep.ids.is_empty());
        let has_capacity = self.has_spare_capacity() || self.is_draining();
        (has_ids && has_capacity && self.batches_in_flight < BATCHES)
            .then(|| self.bandwidth.batch_ready_at())
    }

    fn large_due(&self) -> Option<MonotonicUs> {
        (self.queue.parked() > 0 && !self.is_large_in_flight).then(|| match self.is_draining() {
            true => self.bandwidth.batch_ready_at(),
            false => self.bandwidth.large_ready_at(),
        })
    }

    fn send(&mut self, now: MonotonicUs) {
        let is_due = |due: Option<MonotonicUs>| due.is_some_and(|due| due <= now);
        let limit = |count| if self.is_draining() { DRAIN_BATCH } else { count };
        let (changes_max, sweep_max) = (limit(BATCH_RECORDS_MAX), limit(SWEEP_BATCH));
        loop {
            let tasks = if is_due(self.changes_due()) {
                let tasks = self.queue.take_batch(now, changes_max);
                if let Some((nodes, _)) = &self.outsiders {
                    self.recent.record(now, &tasks, nodes);
                }
                tasks
            } else if is_due(self.sweep_batch_due()) {
                self.take_from_sweep(now, sweep_max)
            } else {
                break;
            };
            if !tasks.is_empty() {
                (self.batches_in_flight, self.last_batch_at) = (self.batches_in_flight + 1, now);
                self.publish(tasks, false);
            }
        }
        if is_due(self.large_due())
            && let Some(task) = self.queue.take_parked()
        {
            self.is_large_in_flight = true;
            self.publish(vec![task], true);
        }
    }

    fn take_from_sweep(&mut self, now: MonotonicUs, limit: usize) -> Vec<PublishTask> {
        let ids = std::iter::from_fn(|| self.sweep.as_mut()?.ids.pop_front());
        ids.filter_map(|id| self.queue.begin(now, id)).take(limit).collect()
    }

    fn publish(&mut self, tasks: Vec<PublishTask>, is_large: bool) {
        // Each record is sent to several holders.
        let bytes_max = (self.bandwidth.rate() / 2).min(BATCH_BYTES_MAX) as usize;
        self.out.push(PublisherEffect::Publish(PublishBatch { tasks, bytes_max, is_large }));
    }

    fn spend(&mut self, bytes: u64, is_large: bool) {
        self.stats.bytes += bytes;
        self.bandwidth.spend(bytes, is_large);
    }

    fn on_progress(&mut self, now: MonotonicUs) {
        self.progressed_at = now;
        self.checkpoint_at.get_or_insert(now.plus_us(CHECKPOINT_US));
    }

    /// Emits a checkpoint if one is due. An idle node writes none.
    fn checkpoint(&mut self, now: Now) {
        let at = now.monotonic;
        if self.checkpoint_at.take_if(|due| *due <= at).is_none() {
            return;
        }
        let Some(group) = self.group.as_ref().filter(|group| !group.is_draining) else { return };
        let unpublished =
            [self.queue.oldest_change(), self.moves.oldest_change(), self.searches.oldest_change()];
        // A restart would forget the handoff that a group that is alone relies on, and the objects without a copy.
        let may_wait = !self.is_alone() && self.uncopied.count() == 0;
        let wait_us = self.sweep_at.filter(|_| may_wait).map_or(0, |due| due.since(at));
        self.out.push(PublisherEffect::Checkpoint(PublishCheckpoint {
            group: group.name.clone(),
            mode: self.mode,
            watermark: unpublished.into_iter().flatten().fold(round_start(now), UnixMs::min),
            sweep_at: UnixMs(now.wall.0.saturating_add(wait_us / 1_000)),
            sweep: self.sweep.as_ref().map(Sweep::cursor),
        }));
        if at.since(self.progressed_at) <= ROUND_US {
            self.checkpoint_at = Some(at.plus_us(CHECKPOINT_US));
        }
    }

    fn report_lag(&mut self, now: MonotonicUs) {
        let behind_us = self.queue.oldest().map_or(0, |oldest| now.since(oldest));
        if !self.is_lagging && behind_us >= LAG_US {
            self.is_lagging = true;
            self.out.push(PublisherEffect::Lagging { behind_us, waiting: self.queue.len() });
        } else if behind_us < LAG_RECOVERED_US {
            self.is_lagging = false;
        }
    }
}

/// Returns the earliest time at which a round that is running now can have begun.
fn round_start(now: Now) -> UnixMs {
    UnixMs(now.wall.0.saturating_sub(ROUND_US / 1_000))
}

#[cfg(test)]
mod report_tests;
#[cfg(test)]
mod tests;
