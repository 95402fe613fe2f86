//! The oracle: records all requests and responses, asserts after each that no version or ballot
//! identifies two values, and checks the histories for linearizability at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::host::{Job, PendingRequest};
use crate::{
    model::{
        change::WriteRefusal,
        object::{Object, ObjectId, Version},
    },
    register::{Ballot, PaxosMessage, Register, RegisterOutcome, Value},
    sim::linearizability::{Action, History, Operation, Outcome, Seen, Token, Verdict},
};

/// Step limit of the search for a linearization.
const SEARCH_MAX: usize = 200_000;

#[derive(Default)]
pub struct Oracle {
    pub histories: BTreeMap<ObjectId, History>,
    /// Operations that did not happen, by history index.
    not_done: BTreeSet<(ObjectId, usize)>,
    /// Versions reported in refusals. Their writes are looked up at the end.
    refusal_versions: Vec<(ObjectId, usize, Version)>,
    /// The value of each ballot.
    values: BTreeMap<(ObjectId, Ballot), Value>,
    /// The write of each version.
    tokens: BTreeMap<(ObjectId, Version), Token>,
    /// The versions that clients observed, with their writes. A write that is decided late may have
    /// been proposed under another version first, which no client observes.
    pub observed: BTreeMap<ObjectId, Vec<(Version, Token)>>,
    /// Acknowledged fast writes, which must not be lost.
    pub fast: BTreeMap<ObjectId, BTreeMap<Version, Value>>,
    /// Fast writes whose only disk was lost. They may or may not have been merged.
    pub maybe_lost: BTreeMap<ObjectId, BTreeMap<Version, Value>>,
    pub purges: BTreeMap<ObjectId, Version>,
    /// The newest tombstone that a replica has dropped. Its purge may time out before it reports that.
    pub dropped: BTreeMap<ObjectId, Version>,
    /// Objects whose newest value was lost with the majority of their replicas. No guarantee
    /// applies to them.
    pub broken: BTreeSet<ObjectId>,
    next_token: Token,
    pub messages: u64,
    pub crashes: u64,
    pub wipes: u64,
    pub changes: u64,
    pub forced: u64,
    pub abandoned_joins: u64,
    pub drops: u64,
    pub responses: u64,
    pub unknown: u64,
    pub declined: u64,
    pub changed_bytes: u64,
    pub damaged: u64,
    pub gave_up: u64,
}

/// Decodes the token in a value.
pub fn token_of(value: &[u8]) -> Token {
    Token::from_le_bytes(value.try_into().unwrap())
}

/// Formats a message as one short line.
pub fn format_message(body: &PaxosMessage) -> String {
    let text = format!("{body:?}");
    match body {
        PaxosMessage::Promise { id, ballot, accepted, value, floor, .. } => {
            format!("Promise {id} {ballot:?} {accepted:?} {:?} floor {floor:?}", value.version())
        }
        PaxosMessage::Accept { id, ballot, value, .. } => {
            format!("Accept {id} {ballot:?} {:?}", value.version())
        }
        PaxosMessage::Reading { id, query, accepted, value } => {
            format!("Reading {id} {query} {accepted:?} {:?}", value.version())
        }
        _ => text.chars().take(200).collect(),
    }
}

impl Oracle {
    pub fn token(&mut self) -> Token {
        self.next_token += 1;
        self.next_token
    }

    /// Records a request. Returns its index in the object's history.
    pub fn on_invoked(
        &mut self,
        id: &ObjectId,
        by: usize,
        action: Action,
        now: u64,
        wall: (u64, u64),
    ) -> usize {
        let history = self.histories.entry(id.clone()).or_default();
        let operation = Operation { action, began: now, ended: None, wall, client: by };
        history.operations.push(operation);
        history.operations.len() - 1
    }

    /// Records a response.
    pub fn on_completed(
        &mut self,
        id: &ObjectId,
        index: usize,
        now: u64,
        wall: (u64, u64),
        ended: &RegisterOutcome,
    ) {
        self.responses += 1;
        let history = self.histories.get_mut(id).unwrap();
        let operation = &mut history.operations[index];
        operation.wall = (operation.wall.0.min(wall.0), operation.wall.1.max(wall.1));
        let outcome = match ended {
            RegisterOutcome::Written { version, created } => {
                let created = version.map(|_| *created);
                if let (Some(version), Action::Write { token, .. }) = (version, operation.action) {
                    let known = self.tokens.entry((id.clone(), *version)).or_insert(token);
                    assert_eq!(*known, token, "{id} has two writes of version {version}");
                    self.observed.entry(id.clone()).or_default().push((*version, token));
                }
                Outcome::Done { created }
            }
            RegisterOutcome::Refused(WriteRefusal::Missing) => Outcome::Refused(Seen::Nothing),
            RegisterOutcome::Refused(
                WriteRefusal::Exists { version }
                | WriteRefusal::VersionMismatch { current: version, .. },
            ) => {
                self.refusal_versions.push((id.clone(), index, *version));
                Outcome::Refused(Seen::Unspecified)
            }
            RegisterOutcome::Refused(
                WriteRefusal::IdempotencyKeyReused { .. } | WriteRefusal::LateResend,
            ) => {
                panic!("{id}: no client used an idempotency key")
            }
            RegisterOutcome::Refused(WriteRefusal::Unmatched { .. }) => {
                panic!("{id}: no client has a filter")
            }
            RegisterOutcome::Refused(
                WriteRefusal::NotNear { .. } | WriteRefusal::HeldElsewhere,
            ) => {
                panic!("{id}: no client has a guard")
            }
            RegisterOutcome::Refused(WriteRefusal::TooFar { .. } | WriteRefusal::Unplaced) => {
                panic!("{id}: no client has a speed limit")
            }
            RegisterOutcome::Incremented { .. }
            | RegisterOutcome::Refused(WriteRefusal::Edit(_)) => {
                panic!("{id}: no client sent an edit")
            }
            RegisterOutcome::Moved(_) => panic!("{id}: no client sent a list of moves"),
            RegisterOutcome::Tracked(_) | RegisterOutcome::HistoryFull => {
                panic!("{id}: there is no trigger")
            }
            RegisterOutcome::Step(_) | RegisterOutcome::Blocked | RegisterOutcome::Locked(_) => {
                panic!("{id}: no client sent a transaction")
            }
            RegisterOutcome::Read(object) => {
                let token = object.as_ref().map(|object| token_of(&object.value));
                if let (Some(object), Some(token)) = (object, token) {
                    self.observed.entry(id.clone()).or_default().push((object.version, token));
                }
                Outcome::Read(token)
            }
            RegisterOutcome::Done => Outcome::Done { created: None },
            RegisterOutcome::Unknown => {
                self.unknown += 1;
                return;
            }
            RegisterOutcome::Declined { .. } => {
                self.declined += 1;
                self.not_done.insert((id.clone(), index));
                return;
            }
            RegisterOutcome::Unrecoverable => {
                assert!(self.broken.contains(id), "{id} is wrongly reported as unrecoverable");
                self.not_done.insert((id.clone(), index));
                return;
            }
            RegisterOutcome::FutureVersion { .. }
            | RegisterOutcome::Ownership(_)
            | RegisterOutcome::NotHome(_)
            | RegisterOutcome::NoQuorum { .. }
            | RegisterOutcome::NotReady
            | RegisterOutcome::Busy
            | RegisterOutcome::Concurrent(_) => {
                self.not_done.insert((id.clone(), index));
                return;
            }
        };
        if operation.action == Action::Expire {
            // It may have run several times, and have removed more than one expired object.
            let again = operation.clone();
            operation.ended = Some((now, outcome));
            return history.operations.push(again);
        }
        operation.ended = Some((now, outcome));
    }

    /// Widens the wall-clock bounds of these pending requests.
    pub fn observe_clocks<'a>(
        &mut self,
        requests: impl Iterator<Item = &'a PendingRequest>,
        wall: (u64, u64),
    ) {
        for request in requests {
            let PendingRequest::Client(id, index) = request else { continue };
            let operation = &mut self.histories.get_mut(id).unwrap().operations[*index];
            operation.wall = (operation.wall.0.min(wall.0), operation.wall.1.max(wall.1));
        }
    }

    /// Records a durable job. Values that never became durable do not count.
    pub fn on_persisted(&mut self, job: &Job, is_refused_by_all: bool) {
        let Job::Persist(_, _, writes) = job else { return };
        for (id, register) in writes {
            if let Some(register) = register {
                self.accepts(id, register, is_refused_by_all);
            }
        }
    }

    fn accepts(&mut self, id: &ObjectId, register: &Register, is_refused_by_all: bool) {
        if register.accepted == Ballot::NONE || register.value.is_damaged() {
            return;
        }
        let key = (id.clone(), register.accepted);
        let known = self.values.entry(key).or_insert_with(|| register.value.clone());
        assert_eq!(*known, register.value, "{id} has two values for {:?}", register.accepted);
        // With a clock that is behind, a node and its clone derive the same version from one base. Only one value is ever read.
        if let Value::Live(object) = &register.value
            && !is_refused_by_all
        {
            let token = token_of(&object.value);
            let known = *self.tokens.entry((id.clone(), object.version)).or_insert(token);
            assert_eq!(known, token, "{id} has two writes of version {}", object.version);
        }
    }

    /// Returns the highest ballot under which an object was ever accepted.
    pub fn newest(&self, id: &ObjectId) -> Option<Ballot> {
        self.values.keys().filter(|(of, _)| of == id).map(|(_, ballot)| *ballot).max()
    }

    /// Records an acknowledged fast write.
    pub fn written_fast(&mut self, id: &ObjectId, value: &Value) {
        let version = value.version().unwrap();
        self.fast.entry(id.clone()).or_default().insert(version, value.clone());
    }

    /// Records the new version of a fast write from a wrong clock. It is ordered after the current
    /// value, and therefore after all purged values, whatever their versions.
    pub fn renewed(&mut self, id: &ObjectId, old: Version, value: &Value) {
        let removed = self.purges.get(id).copied();
        let fast = self.fast.entry(id.clone()).or_default();
        fast.retain(|version, _| *version != old && Some(*version) > removed);
        self.written_fast(id, value);
    }

    /// Records fast writes that were lost with their disk.
    pub fn lost(&mut self, entries: Vec<(ObjectId, Value)>) {
        for (id, value) in entries {
            let version = value.version().unwrap();
            self.fast.entry(id.clone()).or_default().remove(&version);
            self.maybe_lost.entry(id).or_default().insert(version, value);
        }
    }

    /// Records a purged tombstone.
    pub fn on_purged(&mut self, id: &ObjectId, version: Version) {
        self.drops += 1;
        let last = self.purges.entry(id.clone()).or_default();
        *last = (*last).max(version);
    }

    /// Checks that an object's final value is its newest fast write.
    pub fn check_fast(&self, id: &ObjectId, found: &Value) -> Result<(), String> {
        let none = BTreeMap::new();
        let fast = self.fast.get(id).unwrap_or(&none);
        let Some((newest, value)) = fast.last_key_value() else { return Ok(()) };
        let maybe_lost = self.maybe_lost.get(id).unwrap_or(&none);
        let mut allowed: Vec<_> = maybe_lost.range(*newest..).map(|(_, value)| value).collect();
        allowed.push(value);
        let may_be_gone = allowed.iter().any(|value| match value {
            Value::Live(object) => object.expires_at.is_some(),
            _ => true,
        });
        let is_gone = !matches!(found, Value::Live(_));
        // A value that replaced a deleted object has an explicitly empty position, so ignore
        // positions.
        let is_it = |value: &&Value| {
            let of = |value: &Value| match value {
                Value::Live(object) => Value::Live(Object { position: None, ..object.clone() }),
                value => value.clone(),
            };
            of(value) == of(found)
        };
        if (is_gone && may_be_gone) || allowed.iter().any(is_it) {
            return Ok(());
        }
        Err(format!("{id}: the newest fast write is {value:?}, but the final value is {found:?}"))
    }

    /// Checks that no fast write is newer than both the final value and the last purged tombstone.
    pub fn check_not_older(&self, id: &ObjectId, found: &Value) -> Result<(), String> {
        let newest = self.fast.get(id).and_then(|fast| fast.last_key_value());
        let Some((newest, value)) = newest else { return Ok(()) };
        if !matches!((value, found), (Value::Live(_), _) | (_, Value::Live(_))) {
            // A tombstone may have been purged without a report.
            return Ok(());
        }
        let last = found.version().max(self.purges.get(id).max(self.dropped.get(id)).copied());
        if last >= Some(*newest) {
            return Ok(());
        }
        Err(format!("{id}: the fast write {newest} is lost; there is {found:?}"))
    }

    /// Checks all histories.
    pub fn check(&mut self) -> Result<(), String> {
        for (id, index, version) in std::mem::take(&mut self.refusal_versions) {
            // An unknown version was never in a register: a later change in the same round replaced
            // it.
            let Some(token) = self.tokens.get(&(id.clone(), version)) else { continue };
            let operation = &mut self.histories.get_mut(&id).unwrap().operations[index];
            if let Some((_, outcome)) = &mut operation.ended {
                *outcome = Outcome::Refused(Seen::Value(*token));
            }
        }
        for (id, history) in self.histories.iter().filter(|(id, _)| !self.broken.contains(*id)) {
            let happened = |(index, operation): (usize, &Operation)| {
                (!self.not_done.contains(&(id.clone(), index))).then(|| operation.clone())
            };
            let operations = history.operations.iter().enumerate().filter_map(happened).collect();
            let expiries = history.expiries.clone();
            let history = History { operations, expiries };
            match history.check(SEARCH_MAX) {
                Verdict::Linearizable => {}
                Verdict::GaveUp => self.gave_up += 1,
                Verdict::NotLinearizable => {
                    return Err(format!("{id} is not linearizable:\n{history}"));
                }
            }
        }
        Ok(())
    }
}
