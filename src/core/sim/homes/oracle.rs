//! The oracle: at most one group is the home of an object, each object is linearizable across its homes, and no deletion is undone by an
//! older write. What the system writes by itself (an object taken over from a lost group, a fast write that arrives) is an
//! operation of its own, at the moment at which it happens.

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

/// How many steps the search for an order may take.
const SEARCH_MAX: usize = 200_000;

#[derive(Default)]
pub struct Oracle {
    /// Set where objects may have two homes: then it counts only that nothing is lost in silence when one of them ends.
    counts_forks: bool,
    /// What has gone into the lost-and-found then, or was known at the other home.
    retained: BTreeSet<(ObjectId, Version)>,
    pub forks: u64,
    histories: BTreeMap<ObjectId, History>,
    /// The write of each version.
    tokens: BTreeMap<(ObjectId, Version), Token>,
    /// The newest deletion of each object that counts.
    deleted: BTreeMap<ObjectId, Version>,
    /// The newest deletion of each object that enough holders have heard of.
    published: BTreeMap<ObjectId, Version>,
    /// Writes that clients know, with their versions.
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
    /// The objects that were changed since they were taken over from a lost group.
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

    /// A client sends a request. Returns the place in the object's history.
    pub fn on_invoke(&mut self, id: &ObjectId, by: usize, action: Action) -> usize {
        self.push(id, action, None, by)
    }

    /// A value is kept, or its object's home knows it.
    pub fn record_retained(&mut self, id: &ObjectId, value: &Value) {
        self.retained.extend(value.version().map(|version| (id.clone(), version)));
    }

    /// A client gets an answer.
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
                // It has not happened, and will not.
                self.failed += 1;
                operations[index].action = Action::Read;
            }
        }
    }

    /// A read has ended.
    pub fn read(&mut self, id: &ObjectId, index: usize, found: Option<Token>) {
        let ended = Some((self.tick(), Outcome::Read(found)));
        self.histories.get_mut(id).unwrap().operations[index].ended = ended;
    }

    /// A register has changed.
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
                assert!(is_retained, "{id}: what one of two homes had was lost in silence");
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
                assert!(version > deleted, "{id}: a fast write came back over a later deletion");
                self.merges += 1;
                self.system_write(id, &after.value);
            }
            // An older copy may still say that there was no position then.
            RegisterOp::Salvage(_) if before.value.version() != after.value.version() => {
                let deleted = self.deleted.get(id).copied().unwrap_or_default();
                let is_late = before.is_home() && self.touched.contains(id);
                // The deletion itself may come back.
                let is_it = version == deleted && after.value.object().is_none();
                assert!(
                    !is_late && (version > deleted || is_it),
                    "{id}: what came back from a lost group wrote over a later change"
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
                // Deletions that nobody has any more were lost with their group.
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

    /// Enough holders have heard of a deletion.
    pub fn deletion_is_published(&mut self, id: &ObjectId, version: Version) {
        let published = self.published.entry(id.clone()).or_default();
        *published = version.max(*published);
    }

    /// What was deleted, and published as that, stays deleted.
    pub fn check_deleted(&self, id: &ObjectId, value: &Value) {
        let deleted = self.published.get(id).copied().unwrap_or_default();
        let is_back = value.object().is_some_and(|object| object.version < deleted);
        assert!(!is_back, "{id}: what was deleted came back with a copy");
    }

    /// The system writes something by itself.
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
            // Whatever there was, there is nothing now.
            self.push(id, Action::Delete { condition: Condition::Any }, done, 99);
        }
    }

    /// Checks all histories.
    pub fn check(&mut self) {
        if self.counts_forks {
            return;
        }
        assert_eq!(self.forks, 0, "an object was taken to have two homes");
        for (id, history) in &self.histories {
            match history.check(SEARCH_MAX) {
                Verdict::Linearizable => {}
                Verdict::GaveUp => self.gave_up += 1,
                Verdict::NotLinearizable => panic!("{id} is not linearizable:\n{history}"),
            }
        }
    }
}
