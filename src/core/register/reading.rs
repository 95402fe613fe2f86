//! Reads: asks the replicas and returns what a quorum agrees on; if none does, a round settles it (rule 8).
//!
//! All reads of an object that came before a query has begun are answered by it; those that come while it runs wait for the
//! next one. So a busy object costs one query at a time, however many read it.
//!
//! The question may go to one quorum first (`prompt.rs`).

use super::{
    Ballot, Body, OpId, RegisterOutcome, Registers, StepContext, Ticket, Timer, Value,
    line::{Query, ReadAnswer},
    placement::{Places, ReplicaSet},
};
use crate::model::{node_id::NodeId, object::ObjectId};

impl Registers {
    /// Begins the next query of an object if there are reads for it.
    pub(super) fn begin_query(&mut self, step: StepContext<'_>, id: &ObjectId, set: ReplicaSet) {
        let Some(line) = self.lines.get_mut(id) else { return };
        if line.query.is_some() || line.readers.is_empty() {
            return;
        }
        let readers = std::mem::take(&mut line.readers);
        let first = readers.first().and_then(|op| self.waiters.get(op));
        let trace = first.map(|waiter| waiter.trace).unwrap_or_default();
        // Its number comes from the durable counter: an answer to a question of an earlier run is never taken for one to this.
        let number = self.numbers.counter() + 1;
        self.numbers.pass_counter(number);
        let spared = self.prompt_to_read.spared(step.now.monotonic, self.home.node, &set);
        let due = match spared.is_none() {
            true => self.resend_at(step, 0),
            false => step.now.monotonic.plus_us(self.options.patience_us),
        };
        let query = Query {
            spared,
            number,
            readers,
            set,
            answered: Places::default(),
            answers: Vec::new(),
            resends: 0,
            due,
            trace,
        };
        self.ask(step, id, &query, spared);
        self.put_query(id, query);
    }

    /// Those who were asked first differ, or are late: asks the others.
    fn ask_spared(&mut self, step: StepContext<'_>, id: &ObjectId, mut query: Query) {
        self.prompt_to_read.clear();
        let asked = query.set.all().without(std::mem::take(&mut query.spared));
        query.due = match query.set.sees(query.answered) {
            true => step.now.monotonic.plus_us(self.options.patience_us),
            false => self.resend_at(step, 0),
        };
        self.ask(step, id, &query, asked);
        self.put_query(id, query);
    }

    fn ask(&mut self, step: StepContext<'_>, id: &ObjectId, query: &Query, except: Places) {
        let body = Body::Query { id: id.clone(), query: query.number };
        self.ask_replicas(step, &query.set, &body, except, query.trace);
    }

    fn put_query(&mut self, id: &ObjectId, query: Query) {
        self.timers.insert((query.due, Timer::Query(id.clone())));
        self.lines.entry(id.clone()).or_default().query = Some(query);
    }

    fn take_query(&mut self, id: &ObjectId) -> Option<Query> {
        let query = self.lines.get_mut(id)?.query.take()?;
        self.timers.remove(&(query.due, Timer::Query(id.clone())));
        Some(query)
    }

    /// A replica has said what it holds.
    pub(super) fn on_reading(&mut self, step: StepContext<'_>, from: NodeId, body: Body) {
        let (id, number, accepted, found) = match body {
            Body::Reading { id, query, accepted, value } => {
                (id, query, accepted, ReadAnswer::Here(value))
            }
            Body::Away { id, query, accepted, tenure } => {
                (id, query, accepted, ReadAnswer::Away(tenure))
            }
            _ => return,
        };
        let epoch = self.epoch().unwrap_or(0);
        let running = self.lines.get(&id).and_then(|line| line.query.as_ref());
        let is_it = running.is_some_and(|query| query.number == number);
        if !is_it || accepted.epoch > epoch || !found.is_sound_for(&id) {
            return;
        }
        let Some(mut query) = self.take_query(&id) else { return };
        if let Some(place) = query.set.place_of(from).filter(|place| !query.answered.has(*place)) {
            query.add(place, accepted, found);
        }
        let faults = self.options.faults();
        if let Some(mut found) = query.agreed(faults.read_highest) {
            if let ReadAnswer::Here(value) = &found
                && let Some(remains) = self.remains(step, value, step.now.wall)
            {
                if !faults.own_clock_ends {
                    // It looks expired from here. A round asks the clocks of a quorum (rule 21).
                    return self.go_beyond(id, query);
                }
                found = ReadAnswer::Here(remains);
            }
            self.counts.agreed += 1;
            if query.spared.is_none() {
                self.prompt_to_read.note(step.now.monotonic, &query.set, query.answered);
            }
            if let Some(line) = self.lines.get_mut(&id) {
                line.met = 0;
            }
            self.answer_readers(query.readers, &found);
            self.again.insert(id);
        } else if query.is_split() {
            self.go_beyond(id, query);
        } else if !query.spared.is_none() && query.set.sees(query.answered) {
            self.ask_spared(step, &id, query);
        } else {
            if query.set.sees(query.answered) {
                let patience = step.now.monotonic.plus_us(self.options.patience_us);
                query.due = query.due.min(patience);
            }
            self.put_query(&id, query);
        }
    }

    /// The time of a query has come.
    pub(super) fn on_query_due(&mut self, step: StepContext<'_>, id: &ObjectId) {
        let Some(mut query) = self.take_query(id) else { return };
        if query.readers.is_empty() {
            self.again.insert(id.clone());
        } else if !query.spared.is_none() {
            self.ask_spared(step, id, query);
        } else if query.set.sees(query.answered) {
            self.go_beyond(id.clone(), query);
        } else {
            query.resends += 1;
            self.counts.resends += 1;
            query.due = self.resend_at(step, query.resends);
            self.ask(step, id, &query, query.answered);
            self.put_query(id, query);
        }
    }

    /// No quorum agrees: the next round of the object settles what it is.
    fn go_beyond(&mut self, id: ObjectId, query: Query) {
        self.lines.entry(id.clone()).or_default().beyond.extend(query.readers);
        self.again.insert(id);
    }

    /// Ends reads with what was found.
    pub(super) fn answer_readers(&mut self, readers: Vec<OpId>, found: &ReadAnswer) {
        self.answer_readers_after(None, readers, found);
    }

    /// Ends reads with what was found, once that is durable.
    pub(super) fn answer_readers_after(
        &mut self,
        ticket: Option<Ticket>,
        readers: Vec<OpId>,
        found: &ReadAnswer,
    ) {
        let found = match found {
            ReadAnswer::Here(Value::Lost(_)) => RegisterOutcome::Lost,
            ReadAnswer::Here(value) => RegisterOutcome::Read(value.object().cloned()),
            ReadAnswer::Away(tenure) => RegisterOutcome::Elsewhere(Box::new(tenure.clone())),
        };
        for op in readers {
            self.end_after(ticket, op, found.clone());
        }
    }
}

impl ReadAnswer {
    fn is_damaged(&self) -> bool {
        matches!(self, Self::Here(value) if value.is_damaged())
    }

    fn is_sound_for(&self, id: &ObjectId) -> bool {
        match self {
            Self::Here(value) => value.is_sound_for(id),
            Self::Away(tenure) => tenure.is_sound(),
        }
    }
}

impl Query {
    fn add(&mut self, place: u32, accepted: Ballot, found: ReadAnswer) {
        self.answered = self.answered.with(place);
        match self.answers.iter_mut().find(|(ballot, ..)| *ballot == accepted) {
            Some((_, held, places)) => {
                *places = places.with(place);
                if held.is_damaged() {
                    // One ballot stands for one value: whoever has it speaks for the others.
                    *held = found;
                }
            }
            None => self.answers.push((accepted, found, Places::default().with(place))),
        }
    }

    /// Returns what a quorum has under one ballot.
    fn agreed(&self, takes_highest: bool) -> Option<ReadAnswer> {
        if takes_highest && self.set.sees(self.answered) {
            let highest = self.answers.iter().max_by_key(|(ballot, ..)| *ballot);
            return highest.map(|(_, found, _)| found.clone());
        }
        let is_agreed = |(_, found, places): &&(_, ReadAnswer, _)| {
            !found.is_damaged() && self.set.sees(*places)
        };
        let agreed = self.answers.iter().find(is_agreed);
        agreed.map(|(_, found, _)| found.clone())
    }

    /// Tells whether no quorum can agree any more, with any answers from the others.
    fn is_split(&self) -> bool {
        let rest = self.set.all().without(self.answered);
        let none_can = |places: Places| !self.set.sees(places.or(rest));
        none_can(Places::default()) && self.answers.iter().all(|(_, _, places)| none_can(*places))
    }
}
