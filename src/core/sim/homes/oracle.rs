//! Oracle: each object has at most one home, is linearizable across its homes, and no older write
//! undoes a delete.
//!
//! A write that the system performs itself (an adoption, or the delivery of a fast write) counts as
//! a separate operation at the instant that it happens.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    home::{OwnershipChange, event::HomeOutcome},
    model::{
        change::WriteRefusal,
        object::{ObjectId, Version},
    },
    register::{RegisterOp, RegisterOutcome, Value},
    sim::linearizability::{Action, Condition, History, Operation, Outcome, Seen, Token, Verdict},
};

use super::register::AtomicRegister;

/// Step limit of the linearizability search.
const SEARCH_MAX: usize = 200_000;

#[derive(Default)]
pub struct Oracle {
    /// Set if forks are possible. The oracle then checks only that no value is silently lost when a
    /// home yields.
    pub counts_forks: bool,
    /// Values that were persisted as conflict losers, or that the winning home had seen.
    retained: BTreeSet<(ObjectId, Version)>,
    pub forks: u64,
    histories: BTreeMap<ObjectId, History>,
    /// The write of each version.
    tokens: BTreeMap<(ObjectId, Version), Token>,
    /// The newest effective delete of each object.
    deleted: BTreeMap<ObjectId, Version>,
    /// The newest delete of each object that the overlay has received.
    published: BTreeMap<ObjectId, Version>,
    /// Writes that clients have observed, with their versions.
    pub observed: BTreeMap<ObjectId, Vec<(Version, Token)>>,
    clock: u64,
    next_token: Token,
    pub completed: u64,
    pub unknown: u64,
    pub failed: u64,
    pub creates: u64,
    pub transfers: u64,
    pub unseals: u64,
    pub adoptions: u64,
    pub merges: u64,
    pub returned: u64,
    pub concurrent: u64,
    /// Objects that have changed since their adoption.
    touched: BTreeSet<ObjectId>,
    pub gave_up: u64,
}

pub fn decode_token(value: &[u8]) -> Token {
    Token::from_le_bytes(value.try_into().unwrap())
}

impl Oracle {
    pub fn new(counts_forks: bool) -> Self {
        Self { counts_forks, ..Self::default() }
    }

    /// Switches to the checks for forks, since the run has come to a state that permits them.
    pub fn allow_forks(&mut self) {
        self.counts_forks = true;
    }

    /// Records the loss of an object's home. Without a copy or a claim, the object is gone, and so
    /// is an unpublished delete.
    pub fn on_home_lost(&mut self, id: &ObjectId) {
        self.push(id, Action::Delete { condition: Condition::Any }, None, 99);
        self.deleted.insert(id.clone(), self.published.get(id).copied().unwrap_or_default());
    }

    pub fn token(&mut self) -> Token {
        self.next_token += 1;
        self.next_token
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn push(&mut self, id: &ObjectId, action: Action, ended: Option<Outcome>, by: usize) -> usize {
        let began = self.tick();
        let ended = ended.map(|outcome| (self.tick(), outcome));
        let history = self.histories.entry(id.clone()).or_default();
        history.operations.push(Operation { action, began, ended, wall: (0, 0), client: by });
        history.operations.len() - 1
    }

    /// Records a client's invocation. Returns its index in the object's history.
    pub fn on_invoke(&mut self, id: &ObjectId, by: usize, action: Action) -> usize {
        self.push(id, action, None, by)
    }

    /// Records that a value was persisted as a conflict loser, or is known to the object's home.
    pub fn record_retained(&mut self, id: &ObjectId, value: &Value) {
        self.retained.extend(value.version().map(|version| (id.clone(), version)));
    }

    /// Records the response to a client.
    pub fn on_complete(&mut self, id: &ObjectId, index: usize, end: &HomeOutcome) {
        if self.counts_forks {
            return;
        }
        let outcome = match &end.result {
            Ok(RegisterOutcome::Written { version, created }) => {
                let action = self.histories[id].operations[index].action;
                if let (Some(version), Action::Write { token, .. }) = (*version, action) {
                    self.observed.entry(id.clone()).or_default().push((version, token));
                }
                Some(Outcome::Done { created: version.map(|_| *created) })
            }
            Ok(RegisterOutcome::Read(object)) => {
                let token = object.as_ref().map(|object| decode_token(&object.value));
                if let (Some(object), Some(token)) = (object, token) {
                    self.observed.entry(id.clone()).or_default().push((object.version, token));
                }
                Some(Outcome::Read(token))
            }
            Ok(RegisterOutcome::Refused(WriteRefusal::Missing)) => {
                Some(Outcome::Refused(Seen::Nothing))
            }
            Ok(RegisterOutcome::Refused(
                WriteRefusal::Exists { version }
                | WriteRefusal::VersionMismatch { current: version, .. },
            )) => {
                let token = self.tokens[&(id.clone(), *version)];
                Some(Outcome::Refused(Seen::Value(token)))
            }
            Ok(RegisterOutcome::Unknown) => {
                self.unknown += 1;
                return;
            }
            Ok(outcome) => panic!("{id}: a client got {outcome:?}"),
            Err(_) => None,
        };
        let ended = self.tick();
        let operations = &mut self.histories.get_mut(id).unwrap().operations;
        match outcome {
            Some(outcome) => {
                self.completed += 1;
                operations[index].ended = Some((ended, outcome));
            }
            None => {
                // The operation has definitely had no effect.
                self.failed += 1;
                operations[index].action = Action::Read;
            }
        }
    }

    /// Records the result of a read.
    pub fn read(&mut self, id: &ObjectId, index: usize, found: Option<Token>) {
        let ended = Some((self.tick(), Outcome::Read(found)));
        self.histories.get_mut(id).unwrap().operations[index].ended = ended;
    }

    /// Checks and records a register's transition.
    pub fn on_register_changed(
        &mut self,
        id: &ObjectId,
        operation: &RegisterOp,
        before: &AtomicRegister,
        after: &AtomicRegister,
    ) {
        if self.counts_forks {
            if let RegisterOp::ChangeOwnership(OwnershipChange::Yield { version, .. }) = operation
                && before.is_home()
                && !after.is_home()
                && before.value.object().is_some()
            {
                let is_retained = self.retained.contains(&(id.clone(), *version));
                assert!(is_retained, "{id}: the yielding home's value was silently lost");
            }
            return;
        }
        let operation = match operation {
            RegisterOp::Create { operation, .. } => {
                self.creates += u64::from(after.is_home() && !before.is_home());
                &**operation
            }
            operation => operation,
        };
        let is_new = before.value != after.value;
        let version = after.value.version().unwrap_or_default();
        if is_new && matches!(operation, RegisterOp::Change(_) | RegisterOp::Merge(_)) {
            self.touched.insert(id.clone());
        }
        match operation {
            RegisterOp::Change(_) if is_new => match &after.value {
                Value::Live(object) => {
                    let token = decode_token(&object.value);
                    let known = *self.tokens.entry((id.clone(), version)).or_insert(token);
                    assert_eq!(known, token, "{id} has two writes of version {version}");
                }
                _ => {
                    let deleted = self.deleted.entry(id.clone()).or_default();
                    *deleted = version.max(*deleted);
                }
            },
            RegisterOp::Merge(_) if is_new => {
                let deleted = self.deleted.get(id).copied().unwrap_or_default();
                assert!(version > deleted, "{id}: a fast write overwrote a later delete");
                self.merges += 1;
                self.system_write(id, &after.value);
            }
            // Compare versions: an older copy may contribute only the absence of a position.
            RegisterOp::Salvage(_) if before.value.version() != after.value.version() => {
                let deleted = self.deleted.get(id).copied().unwrap_or_default();
                let is_late = before.is_home() && self.touched.contains(id);
                // The delete itself may return.
                let is_it = version == deleted && after.value.object().is_none();
                assert!(
                    !is_late && (version > deleted || is_it),
                    "{id}: a value returned from a lost group overwrote a later change"
                );
                self.returned += 1;
                if after.value.object().is_none() {
                    self.deleted.insert(id.clone(), version);
                }
                self.system_write(id, &after.value);
            }
            RegisterOp::ChangeOwnership(OwnershipChange::Adopt { .. })
                if after.is_home() && !before.is_home() =>
            {
                self.adoptions += 1;
                self.touched.remove(id);
                // Deletes without a surviving copy were lost with their group.
                let retained =
                    if after.value.object().is_none() { version } else { Version::default() };
                let deleted = self.deleted.entry(id.clone()).or_default();
                if *deleted > version {
                    *deleted = retained;
                }
                self.system_write(id, &after.value);
            }
            RegisterOp::ChangeOwnership(OwnershipChange::Arrive { .. }) => {
                self.transfers += u64::from(after.is_home() && !before.is_home());
            }
            RegisterOp::ChangeOwnership(OwnershipChange::Unseal { .. }) => {
                self.unseals += u64::from(after.is_home() && !before.is_home());
            }
            _ => {}
        }
    }

    /// Records that the overlay has received a delete.
    pub fn deletion_is_published(&mut self, id: &ObjectId, version: Version) {
        let published = self.published.entry(id.clone()).or_default();
        *published = version.max(*published);
    }

    /// Checks that `value` does not undo a published delete.
    pub fn check_deleted(&self, id: &ObjectId, value: &Value) {
        let deleted = self.published.get(id).copied().unwrap_or_default();
        let is_back = value.object().is_some_and(|object| object.version < deleted);
        assert!(!is_back, "{id}: an adopted copy undid a delete");
    }

    /// Records a write that the system performs itself.
    fn system_write(&mut self, id: &ObjectId, value: &Value) {
        let done = Some(Outcome::Done { created: None });
        let token = match value.object() {
            Some(object) => decode_token(&object.value),
            None => self.token(),
        };
        if let Some(object) = value.object() {
            self.tokens.insert((id.clone(), object.version), token);
        }
        self.push(id, Action::Write { token, condition: Condition::Any }, done, 99);
        if value.object().is_none() {
            // Model a tombstone as a write followed by a delete, which succeeds from any state.
            self.push(id, Action::Delete { condition: Condition::Any }, done, 99);
        }
    }

    /// Checks all histories.
    pub fn check(&mut self) {
        if self.counts_forks {
            return;
        }
        assert_eq!(self.forks, 0, "a fork was resolved in a run without forks");
        for (id, history) in &self.histories {
            match history.check(SEARCH_MAX) {
                Verdict::Linearizable => {}
                Verdict::GaveUp => self.gave_up += 1,
                Verdict::NotLinearizable => panic!("{id} is not linearizable:\n{history}"),
            }
        }
    }
}
