//! Linearizable quorum reads: return the value that a quorum agrees on, or fall back to a round
//! (rule 8).
//!
//! One query serves all reads of an object that arrived before it started; later reads wait for the
//! next query. So a hot object has one query in flight, however many clients read it.
//!
//! A query may go to a thrifty quorum first (`thrifty.rs`).

use super::round::{Query, ReadResponse};
use crate::{
    model::{node_id::NodeId, object::ObjectId},
    register::{
        Ballot, OpId, PaxosMessage, RegisterOutcome, Registers, StepContext, Value,
        placement::{ReplicaMask, ReplicaSet},
    },
    state_machine::Ticket,
};

impl Registers {
    /// Starts an object's next query if reads are waiting.
    pub(super) fn begin_query(&mut self, step: StepContext<'_>, id: &ObjectId, set: ReplicaSet) {
        let Some(queue) = self.queues.get_mut(id) else { return };
        if queue.query.is_some() || queue.readers.is_empty() {
            return;
        }
        let readers = std::mem::take(&mut queue.readers);
        let trace = self.operations.trace_of(readers.first());
        // The number comes from the durable counter, so a response to a query from before a restart
        // never matches.
        let number = self.counters.counter() + 1;
        self.counters.observe_counter(number);
        let skipped =
            self.recent_rounds.thrifty_reads().skipped(step.now.monotonic, self.owner.node, &set);
        let due = match skipped.is_empty() {
            true => self.resend_at(step, 0),
            false => step.now.monotonic.plus_us(self.options.hedge_delay_us),
        };
        let query = Box::new(Query {
            skipped,
            number,
            readers,
            set,
            responded: ReplicaMask::default(),
            responses: Vec::new(),
            resends: 0,
            due,
            trace,
        });
        self.send_query(step, id, &query, skipped);
        self.queues.put_query(&mut self.timers, id, query);
    }

    /// Queries the skipped replicas, because the thrifty quorum disagrees or is late.
    fn query_skipped(&mut self, step: StepContext<'_>, id: &ObjectId, mut query: Box<Query>) {
        self.recent_rounds.thrifty_reads().clear();
        let asked = query.set.all().without(std::mem::take(&mut query.skipped));
        query.due = match query.set.is_read_quorum(query.responded) {
            true => step.now.monotonic.plus_us(self.options.hedge_delay_us),
            false => self.resend_at(step, 0),
        };
        self.send_query(step, id, &query, asked);
        self.queues.put_query(&mut self.timers, id, query);
    }

    fn send_query(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
        query: &Query,
        except: ReplicaMask,
    ) {
        let body = PaxosMessage::Query { id: id.clone(), query: query.number };
        self.send_to_replicas(step, &query.set, &body, except, query.trace);
    }

    /// Handles a replica's response to a query.
    pub(in crate::register) fn on_reading(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        body: PaxosMessage,
    ) {
        let (id, number, accepted, found) = match body {
            PaxosMessage::Reading { id, query, accepted, value } => {
                (id, query, accepted, ReadResponse::Here(value))
            }
            PaxosMessage::NotHome { id, query, accepted, ownership } => {
                (id, query, accepted, ReadResponse::NotHome(ownership))
            }
            PaxosMessage::Locked { id, query, accepted, locked } => {
                (id, query, accepted, ReadResponse::Locked(locked))
            }
            _ => return,
        };
        let epoch = self.epoch().unwrap_or(0);
        let is_it = |query: &Query| {
            query.number == number && accepted.epoch <= epoch && found.is_valid_for(&id)
        };
        let Some(mut query) = self.queues.take_query_if(&mut self.timers, &id, is_it) else {
            return;
        };
        if let Some(index) =
            query.set.index_of(from).filter(|index| !query.responded.contains(*index))
        {
            query.add(index, accepted, found);
        }
        let faults = self.options.faults();
        if let Some(mut found) = query.agreed(faults.read_highest) {
            if let ReadResponse::Here(value) = &found
                && let Some(tombstone) = self.expiry_tombstone(step, value, step.now.wall)
            {
                if !faults.local_clock_expires {
                    // Expired by the local clock. A round consults a quorum's clocks (rule 21).
                    return self.fall_back_to_round(id, query);
                }
                found = ReadResponse::Here(tombstone);
            }
            self.counts.agreed += 1;
            if query.skipped.is_empty() {
                self.recent_rounds.thrifty_reads().record_fastest(
                    step.now.monotonic,
                    &query.set,
                    query.responded,
                );
            }
            if let Some(queue) = self.queues.get_mut(&id) {
                queue.read_conflicts = 0;
            }
            self.complete_reads(query.readers, &found);
            self.queues.wake(id);
        } else if query.is_split() {
            self.fall_back_to_round(id, query);
        } else if !query.skipped.is_empty() && query.set.is_read_quorum(query.responded) {
            self.query_skipped(step, &id, query);
        } else {
            if query.set.is_read_quorum(query.responded) {
                let patience = step.now.monotonic.plus_us(self.options.hedge_delay_us);
                query.due = query.due.min(patience);
            }
            self.queues.put_query(&mut self.timers, &id, query);
        }
    }

    /// Handles a query's timer.
    pub(in crate::register) fn on_query_due(&mut self, step: StepContext<'_>, id: &ObjectId) {
        let Some(mut query) = self.queues.take_query_if(&mut self.timers, id, |_| true) else {
            return;
        };
        if query.readers.is_empty() {
            self.queues.wake(id.clone());
        } else if !query.skipped.is_empty() {
            self.query_skipped(step, id, query);
        } else if query.set.is_read_quorum(query.responded) {
            self.fall_back_to_round(id.clone(), query);
        } else {
            query.resends += 1;
            self.counts.resends += 1;
            query.due = self.resend_at(step, query.resends);
            self.send_query(step, id, &query, query.responded);
            self.queues.put_query(&mut self.timers, id, query);
        }
    }

    /// Passes the reads to the object's next round, which decides the value.
    fn fall_back_to_round(&mut self, id: ObjectId, mut query: Box<Query>) {
        self.queues.defer_reads(&id, &mut query.readers);
        self.queues.wake(id);
    }

    pub(super) fn complete_reads(&mut self, readers: Vec<OpId>, found: &ReadResponse) {
        self.complete_reads_after(None, readers, found);
    }

    /// Completes reads once `ticket` is durable.
    pub(super) fn complete_reads_after(
        &mut self,
        ticket: Option<Ticket>,
        readers: Vec<OpId>,
        found: &ReadResponse,
    ) {
        let found = match found {
            ReadResponse::Here(Value::Unrecoverable(_)) => RegisterOutcome::Unrecoverable,
            ReadResponse::Here(value) => RegisterOutcome::Read(value.object().cloned()),
            ReadResponse::Locked(locked) => RegisterOutcome::Locked(locked.clone()),
            ReadResponse::NotHome(ownership) => {
                RegisterOutcome::NotHome(Box::new(ownership.clone()))
            }
        };
        for op in readers {
            self.end_after(ticket, op, found.clone());
        }
    }
}

impl ReadResponse {
    fn is_damaged(&self) -> bool {
        match self {
            Self::Here(value) => value.is_damaged(),
            Self::Locked(locked) => locked.value.is_damaged(),
            Self::NotHome(_) => false,
        }
    }

    fn is_valid_for(&self, id: &ObjectId) -> bool {
        match self {
            Self::Here(value) => value.is_valid_for(id),
            Self::Locked(locked) => locked.value.is_valid_for(id) && locked.intent.is_valid(),
            Self::NotHome(ownership) => ownership.is_valid(),
        }
    }
}

impl Query {
    fn add(&mut self, index: u32, accepted: Ballot, found: ReadResponse) {
        self.responded = self.responded.with(index);
        match self.responses.iter_mut().find(|(ballot, ..)| *ballot == accepted) {
            Some((_, held, mask)) => {
                *mask = mask.with(index);
                if held.is_damaged() {
                    // One ballot identifies one value, so an intact copy stands in for a corrupt
                    // one.
                    *held = found;
                }
            }
            None => self.responses.push((accepted, found, ReplicaMask::default().with(index))),
        }
    }

    /// Returns the value that a quorum has accepted under one ballot.
    fn agreed(&self, takes_highest: bool) -> Option<ReadResponse> {
        if takes_highest && self.set.is_read_quorum(self.responded) {
            let highest = self.responses.iter().max_by_key(|(ballot, ..)| *ballot);
            return highest.map(|(_, found, _)| found.clone());
        }
        let is_agreed = |(_, found, mask): &&(_, ReadResponse, _)| {
            !found.is_damaged() && self.set.is_read_quorum(*mask)
        };
        let agreed = self.responses.iter().find(is_agreed);
        agreed.map(|(_, found, _)| found.clone())
    }

    /// Returns whether no quorum can agree, whatever the remaining replicas respond.
    fn is_split(&self) -> bool {
        let rest = self.set.all().without(self.responded);
        let none_can = |mask: ReplicaMask| !self.set.is_read_quorum(mask.union(rest));
        none_can(ReplicaMask::default())
            && self.responses.iter().all(|(_, _, mask)| none_can(*mask))
    }
}
