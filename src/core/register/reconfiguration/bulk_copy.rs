//! The bulk copy of a rescan (rule 25): compares the ballots of many objects with the other replicas,
//! and sends the decided values to those that lack them. Whatever does not fit is left to a round.
//!
//! Invariant: a value is sent only if its ballot is of an earlier epoch, and a majority of the old
//! replicas has reported that ballot in this one.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use serde::{Deserialize, Serialize};

use super::rescan::ShardRescan;
use crate::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs, trace::TraceContext},
    register::{
        Ballot, Lineage, PaxosMessage, Register, Registers, ReplicaMask, ReplicaSet, StepContext,
        Value, timers::Timer,
    },
};

/// Maximum value bytes in a batch. A single value may exceed it.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Members begin with different objects. A short first batch keeps them apart in a small shard too.
const FIRST_BATCH_MAX: usize = 32;
/// The work budget is charged for this many comparisons as for one copy. So a rescan also passes new objects faster than
/// clients create them.
const COMPARISONS_PER_COPY: usize = 4;
/// Number of resends after which a batch stops waiting for a replica that it does not need.
const RESENDS_MAX: u32 = 2;

/// One object in a [`PaxosMessage::Bulk`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkEntry {
    pub id: ObjectId,
    /// The ballot under which the sender has accepted the object.
    pub ballot: Ballot,
    /// That ballot's value, if it is decided and the receiver lacks it.
    pub value: Option<(Value, Lineage)>,
}

/// What a replica has, compared with a [`BulkEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkState {
    /// It has accepted the same ballot, durably.
    Same,
    /// It has accepted a lower ballot or none, and would take the value.
    Behind,
    /// Anything else, such as a higher ballot, a corrupt copy or a full store.
    Other,
}

/// The state of a shard's bulk copy.
#[derive(Debug)]
pub(super) struct BulkCopy {
    batch: Option<Batch>,
    /// The number of the last request. It starts at random, so that a response to an earlier process
    /// matches none.
    number: u64,
    /// Replicas that have not responded to the resends. No batch waits for them until they do.
    silent: BTreeSet<NodeId>,
    next_batch_at: MonotonicUs,
    /// The values that were sent since the work budget was last charged.
    unpaid: usize,
    /// The length of the next batch. It doubles, until the values of a batch do not fit.
    batch_len: usize,
}

#[derive(Debug)]
struct Batch {
    items: Vec<Item>,
    /// Whether the requests carry values. That is the second of a batch's two steps.
    has_values: bool,
    /// The replicas that have not responded, each with the indices of the items in its request.
    waiting: BTreeMap<NodeId, Vec<usize>>,
    resends: u32,
    due: MonotonicUs,
}

#[derive(Debug)]
struct Item {
    id: ObjectId,
    ballot: Ballot,
    /// Read only for a replica that is behind.
    value: Option<(Value, Lineage)>,
    set: ReplicaSet,
    /// The replicas by their last response.
    same: ReplicaMask,
    behind: ReplicaMask,
    other: ReplicaMask,
}

impl BulkCopy {
    pub fn new(random: u64) -> Self {
        let (silent, next_batch_at) = Default::default();
        Self {
            batch: None,
            number: random,
            silent,
            next_batch_at,
            unpaid: 0,
            batch_len: FIRST_BATCH_MAX,
        }
    }

    pub fn is_ready(&self, now: MonotonicUs) -> bool {
        self.batch.is_none() && self.next_batch_at <= now
    }

    /// Returns the number of objects in the running batch.
    pub fn running(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.items.len())
    }
}

impl Batch {
    /// Plans the requests to the replicas that `targets` selects for each item.
    fn new(items: Vec<Item>, has_values: bool, targets: fn(&Item) -> ReplicaMask) -> Self {
        let mut waiting = BTreeMap::<_, Vec<_>>::new();
        for (at, item) in items.iter().enumerate() {
            for (_, node) in item.set.nodes().filter(|(index, _)| targets(item).contains(*index)) {
                waiting.entry(node).or_default().push(at);
            }
        }
        Self { items, has_values, waiting, resends: 0, due: MonotonicUs(0) }
    }

    fn request(&self, number: u64, indices: &[usize]) -> Option<PaxosMessage> {
        let entry = |Item { id, ballot, value, .. }: &Item| BulkEntry {
            id: id.clone(),
            ballot: *ballot,
            value: value.clone(),
        };
        let entries: Vec<_> =
            indices.iter().filter_map(|at| self.items.get(*at)).map(entry).collect();
        Some(PaxosMessage::Bulk { id: entries.first()?.id.clone(), number, entries })
    }
}

impl Item {
    fn responded(&self) -> ReplicaMask {
        self.same.union(self.behind).union(self.other)
    }
}

impl Registers {
    /// Starts the next batch, unless one is running or rounds are waiting to start. Returns whether it
    /// has taken any object.
    pub(in crate::register) fn begin_bulk_batch(&mut self, step: StepContext<'_>) -> bool {
        let is_due = self
            .reconfiguration
            .rescan
            .as_ref()
            .is_some_and(|it| it.is_ready_for_batch(step.now.monotonic));
        if !is_due || !self.reconfiguration.is_open() || !self.eligibility.covers_all() {
            return false;
        }
        let mut items = Vec::new();
        let Some(ShardRescan { bulk, .. }) = &mut self.reconfiguration.rescan else { return false };
        let len = bulk.batch_len.min(self.options.bulk_max);
        bulk.batch_len = 2 * len;
        for _ in 0..len {
            let Some(id) = self.reconfiguration.rescan.as_mut().and_then(|it| it.unstarted.pop())
            else {
                break;
            };
            let item = self.bulk_item(step, &id);
            let Some(rescan) = &mut self.reconfiguration.rescan else { break };
            match item {
                Some(item) => items.push(item),
                None => rescan.for_rounds.push(id),
            }
        }
        if let Some(rescan) = self
            .reconfiguration
            .rescan
            .as_mut()
            .filter(|it| !it.unstarted.is_empty() || !it.is_listed())
        {
            let copies =
                mem::take(&mut rescan.bulk.unpaid).max(items.len().div_ceil(COMPARISONS_PER_COPY));
            // Never at once: a batch reads the store in a step that also serves clients.
            let at = step.now.monotonic.plus_us(step.env.spend_on_bulk_copy(copies).max(1));
            rescan.bulk.next_batch_at = at;
            self.timers.set(at, Timer::NextBatch);
        }
        self.send_batch(step, Batch::new(items, false, |it| it.set.all().without(it.same)));
        true
    }

    /// Returns `None` if the object needs a round.
    fn bulk_item(&mut self, step: StepContext<'_>, id: &ObjectId) -> Option<Item> {
        let (set, none) = (self.acceptor.replica_set(id), ReplicaMask::default());
        let same = none.with(set.index_of(self.owner.node)?);
        if self.acceptor.pending_writes().pending(id).is_some() || set.is_forced() {
            return None;
        }
        let ballot = match self.acceptor.unverified_ballot(step, id) {
            Some(ballot) => ballot,
            None => {
                self.acceptor.register(step, id).ok()?.filter(|it| it.value.is_readable())?.accepted
            }
        };
        // Objects stored without a register all share one ballot, which identifies no value.
        (ballot.epoch > 0).then(|| Item {
            id: id.clone(),
            ballot,
            value: None,
            set,
            same,
            behind: none,
            other: none,
        })
    }

    /// Reads the values of as many decided objects as fit, and sends them to the replicas that are behind. The other objects
    /// are compared again, since another member may send them first.
    fn send_values(&mut self, step: StepContext<'_>, decided: Vec<Item>) {
        let mut decided = decided.into_iter();
        let mut items = Vec::new();
        let mut size_bytes = 0;
        while let Some(item) = decided.next() {
            let is_unchanged = |it: &Register| it.accepted == item.ballot && it.value.is_readable();
            let register =
                self.acceptor.register(step, &item.id).ok().flatten().filter(is_unchanged);
            let Some(rescan) = &mut self.reconfiguration.rescan else { return };
            let Some(Register { value, lineage, .. }) = register else {
                rescan.for_rounds.push(item.id);
                continue;
            };
            size_bytes += value.len_bytes() + lineage.payload_bytes();
            if size_bytes > BATCH_BYTES_MAX && !items.is_empty() {
                rescan.bulk.batch_len = items.len();
                rescan.unstarted.extend(decided.rev().chain([item]).map(|item| item.id));
                break;
            }
            rescan.bulk.unpaid += 1;
            items.push(Item { value: Some((value, lineage)), ..item });
        }
        let mut batch = Batch::new(items, true, |item| item.behind);
        batch.items.iter_mut().for_each(|item| item.behind = ReplicaMask::default());
        self.send_batch(step, batch);
    }

    /// Starts one step of a batch.
    fn send_batch(&mut self, step: StepContext<'_>, batch: Batch) {
        let Some(rescan) = &mut self.reconfiguration.rescan else { return };
        rescan.bulk.number = rescan.bulk.number.wrapping_add(1);
        rescan.bulk.batch = Some(batch).filter(|batch| !batch.items.is_empty());
        self.send_bulk_requests(step);
        self.advance_rescan();
    }

    /// Sends the batch to the replicas that have not responded, and sets the timer.
    fn send_bulk_requests(&mut self, step: StepContext<'_>) {
        let Some(mut batch) = self.take_batch() else { return };
        let number = self.reconfiguration.rescan.as_ref().map_or(0, |rescan| rescan.bulk.number);
        let is_eligible = self.eligibility.covers_all();
        for (node, indices) in batch.waiting.iter().filter(|_| is_eligible) {
            if let Some(request) = batch.request(number, indices) {
                self.send(*node, request, TraceContext::default());
            }
        }
        batch.due = self.resend_at(step, batch.resends);
        self.put_batch(batch);
    }

    fn take_batch(&mut self) -> Option<Batch> {
        let batch = self.reconfiguration.rescan.as_mut()?.bulk.batch.take()?;
        self.timers.cancel(batch.due, Timer::BulkCopy);
        Some(batch)
    }

    fn put_batch(&mut self, batch: Batch) {
        if let Some(rescan) = &mut self.reconfiguration.rescan {
            self.timers.set(batch.due, Timer::BulkCopy);
            rescan.bulk.batch = Some(batch);
        }
    }

    /// Discards the responses to the running batch. Its objects start again.
    pub(in crate::register) fn abandon_bulk_batch(&mut self) {
        let Some((batch, rescan)) = self.take_batch().zip(self.reconfiguration.rescan.as_mut())
        else {
            return;
        };
        rescan.unstarted.extend(batch.items.into_iter().map(|item| item.id));
    }

    pub(in crate::register) fn on_bulk_due(&mut self, step: StepContext<'_>) {
        let Some(BulkCopy { batch: Some(batch), silent, .. }) =
            self.reconfiguration.rescan.as_mut().map(|rescan| &mut rescan.bulk)
        else {
            return;
        };
        if batch.resends >= RESENDS_MAX {
            silent.extend(batch.waiting.keys());
        }
        batch.resends = batch.resends.saturating_add(1);
        if !self.finish_bulk_step(step) {
            self.counts.resends += 1;
            self.send_bulk_requests(step);
        }
    }

    pub(in crate::register) fn on_bulk_response(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        number: u64,
        states: &[BulkState],
    ) {
        let Some(bulk) = self.reconfiguration.rescan.as_mut().map(|rescan| &mut rescan.bulk) else {
            return;
        };
        bulk.silent.remove(&from);
        let Some(batch) = bulk.batch.as_mut().filter(|_| bulk.number == number) else { return };
        for (at, state) in batch.waiting.remove(&from).into_iter().flatten().zip(states) {
            let Some(item) = batch.items.get_mut(at) else { continue };
            let Some(index) = item.set.index_of(from) else { continue };
            let mask = match state {
                BulkState::Same => &mut item.same,
                BulkState::Behind if !batch.has_values => &mut item.behind,
                _ => &mut item.other,
            };
            *mask = mask.with(index);
        }
        self.finish_bulk_step(step);
    }

    /// Ends the batch's current step, if it has all the responses that it waits for. Returns whether
    /// it did.
    fn finish_bulk_step(&mut self, step: StepContext<'_>) -> bool {
        let Some(BulkCopy { batch: Some(batch), silent, .. }) =
            self.reconfiguration.rescan.as_ref().map(|rescan| &rescan.bulk)
        else {
            return false;
        };
        // There is no link to a joiner at first.
        let is_new = |node| batch.items.iter().any(|item| item.set.is_new_replica(node));
        let is_awaited = |node: &NodeId| {
            !silent.contains(node) && (step.env.is_reachable(*node) || is_new(*node))
        };
        // Without a quorum of responses, a round could not succeed either.
        let has_quorums = || batch.items.iter().all(|it| it.set.is_write_quorum(it.responded()));
        if !batch.waiting.is_empty() && (batch.waiting.keys().any(is_awaited) || !has_quorums()) {
            return false;
        }
        let (epoch, faults) = (self.epoch().unwrap_or(0), self.options.faults());
        let Some((batch, rescan)) = self.take_batch().zip(self.reconfiguration.rescan.as_mut())
        else {
            return false;
        };
        let mut to_send = Vec::new();
        for item in batch.items {
            let is_decided = item.set.has_old_majority(item.same);
            let is_agreed = item.behind.is_empty() && item.other.is_empty();
            let is_done = item.set.is_write_quorum(item.same) && is_agreed;
            if is_done || (is_decided && faults.bulk_ends_early) {
                self.counts.rescans += 1;
            } else if is_decided
                && item.other.is_empty()
                && !item.behind.is_empty()
                && item.ballot.epoch < epoch
            {
                to_send.push(item);
            } else {
                rescan.for_rounds.push(item.id);
            }
        }
        self.send_values(step, to_send);
        true
    }
}
