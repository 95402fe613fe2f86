//! A sequential store, written apart from the code under test: what a request may do and report.
//!
//! An object may expire at any point after its time, since a lock postpones that. Moves go on during
//! a lock, so only a single read that meets no intent has to show the current position.

use super::{
    NAMES,
    history::{Request, RequestKind, Response},
};
use crate::{
    model::{
        change::{Change, Condition, WriteRefusal, Written},
        edit::{EditRefusal, ValueEdit},
        object::{Object, ObjectId, Version},
        position::Spot,
        time::{Expiry, UnixMs},
    },
    transaction::{Operation, OperationOutput},
};

pub type Data = [Slot; NAMES.len()];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Slot {
    stored: Option<Stored>,
    /// The version of the last write or delete; `None` = no client has seen it yet.
    version: Option<Version>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Stored {
    number: i64,
    expires_at: Option<Expiry>,
    x: Option<u64>,
}

/// A request at some point of a serial order.
pub struct Effect<'a> {
    pub request: &'a Request,
    /// The latest time that a clock may show at that point; `None` = any.
    pub latest_wall: Option<UnixMs>,
}

impl Default for Slot {
    fn default() -> Self {
        Self { stored: None, version: Some(Version::default()) }
    }
}

pub fn version_of(output: &OperationOutput) -> Option<Version> {
    match output {
        OperationOutput::Read(object) => object.as_ref().map(|object| object.version),
        OperationOutput::Checked(version) => *version,
        OperationOutput::Written(written) => written.version(),
    }
}

pub fn number_of(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

fn x_of(spot: Option<&Spot>) -> Option<u64> {
    spot.map(|spot| spot.at.x as u64)
}

fn index_of(id: &ObjectId) -> usize {
    NAMES.iter().position(|name| *name == id.as_str()).unwrap()
}

fn condition_of(operation: &Operation) -> Condition {
    match operation {
        Operation::Get(condition) | Operation::Check(condition) => *condition,
        Operation::Change(change) => change.condition(),
        Operation::GetIf(..)
        | Operation::CheckIf(..)
        | Operation::GetNear(..)
        | Operation::CheckNear(..) => panic!("no operation has a filter or a distance"),
    }
}

impl Effect<'_> {
    /// Returns the states that may follow `data`; none if the response does not fit it.
    pub fn results(&self, data: Data) -> Vec<Data> {
        let mut states = vec![data];
        let is_due = |at: Expiry| self.latest_wall.is_none_or(|wall| at.is_over(wall));
        for (index, slot) in data.iter().enumerate() {
            let is_used = || self.request.operations.iter().any(|(id, _)| index_of(id) == index);
            if slot.stored.and_then(|stored| stored.expires_at).is_some_and(is_due) && is_used() {
                let mut expired = states.clone();
                expired.iter_mut().for_each(|data| data[index].stored = None);
                states.extend(expired);
            }
        }
        match (self.request.kind, &self.request.response) {
            (RequestKind::Fast(version), _) => {
                states.into_iter().flat_map(|data| self.merge(data, version)).flatten().collect()
            }
            (_, Response::Refused { index, refusal, current }) => {
                states.retain(|data| self.is_refused(data, *index, refusal, *current));
                states
            }
            _ => states.into_iter().filter_map(|data| self.execute(data)).collect(),
        }
    }

    /// Returns the state in which a fast write has won, and the one in which it has lost, as far as
    /// the versions allow them.
    fn merge(&self, data: Data, version: Version) -> [Option<Data>; 2] {
        let (id, operation) = &self.request.operations[0];
        let (mut won, slot) = (data, data[index_of(id)]);
        won[index_of(id)] = Slot { version: Some(version), ..slot.after(operation) };
        let may_win = slot.version.is_none_or(|current| current < version);
        let may_lose = slot.version.is_none_or(|current| current > version);
        [may_win.then_some(won), may_lose.then_some(data)]
    }

    fn is_refused(
        &self,
        data: &Data,
        index: usize,
        refusal: &WriteRefusal,
        current: Option<Option<Version>>,
    ) -> bool {
        let (id, refused) = &self.request.operations[index];
        let mut slot = data[index_of(id)];
        if current.is_some_and(|current| !slot.shows(current)) {
            return false;
        }
        for (_, operation) in self.request.operations[..index].iter().filter(|it| it.0 == *id) {
            if slot.refusal(operation).is_some() {
                return false;
            }
            slot = slot.after(operation);
        }
        if let WriteRefusal::Exists { version: current }
        | WriteRefusal::VersionMismatch { current, .. } = refusal
        {
            slot.version.get_or_insert(*current);
        }
        slot.refusal(refused).as_ref() == Some(refusal)
    }

    fn execute(&self, mut data: Data) -> Option<Data> {
        let Request { kind, operations, first_wait, .. } = self.request;
        let shows_position = *kind == RequestKind::Single && first_wait.is_none();
        let start = data;
        for (index, (id, operation)) in operations.iter().enumerate() {
            let (slot, least) = (&mut data[index_of(id)], start[index_of(id)].version);
            if slot.refusal(operation).is_some() {
                return None;
            }
            let created = slot.stored.is_none();
            *slot = slot.after(operation);
            let Some(done) = self.request.done() else { continue };
            let (output, stored) = (&done.outputs[index], slot.stored);
            let fits = match (operation, output) {
                (Operation::Change(Change::Moves(_)), _) => continue,
                (Operation::Change(change), OperationOutput::Written(written)) => {
                    let is_newer = written.version().is_none_or(|it| Some(it) > least);
                    is_newer && *written == expected(change, *written, created, stored)
                }
                (Operation::Get(_), OperationOutput::Read(object)) => {
                    let read = object.as_ref().map(Stored::of);
                    let x = |read: Stored| if shows_position { read.x } else { stored?.x };
                    read.map(|read| Stored { x: x(read), ..read }) == stored
                }
                (Operation::Get(_), OperationOutput::Checked(_)) => done.is_replayed,
                (Operation::Check(_), OperationOutput::Checked(_)) => true,
                _ => false,
            };
            if !fits || !slot.shows(version_of(output)) {
                return None;
            }
        }
        Some(data)
    }
}

/// Returns the result of a change that has left `stored`, with the version of the `reported` one.
fn expected(change: &Change, reported: Written, created: bool, stored: Option<Stored>) -> Written {
    let version = reported.version().unwrap_or_default();
    match (change, stored) {
        (_, None) => Written::Removed,
        (Change::Edit(edit), Some(Stored { number, .. })) if edit.value != ValueEdit::Keep => {
            Written::Incremented { version, created, number }
        }
        _ => Written::Stored { version, created },
    }
}

impl Stored {
    fn of(object: &Object) -> Self {
        let x = x_of(object.position.as_ref().and_then(|position| position.spot.as_ref()));
        Self { number: number_of(&object.value), expires_at: object.expires_at, x }
    }
}

impl Slot {
    /// Returns whether a client can have seen this version, or no object. Learns an unknown version.
    fn shows(&mut self, seen: Option<Version>) -> bool {
        match (self.stored, seen) {
            (Some(_), Some(seen)) => *self.version.get_or_insert(seen) == seen,
            (stored, seen) => stored.is_none() && seen.is_none(),
        }
    }

    /// Returns why an operation is refused. An unknown version satisfies any condition on it.
    fn refusal(&self, operation: &Operation) -> Option<WriteRefusal> {
        match (condition_of(operation), self.stored, self.version) {
            (Condition::Absent, Some(_), version) => {
                return Some(WriteRefusal::Exists { version: version.unwrap_or_default() });
            }
            (Condition::Present | Condition::Version(_), None, _) => {
                return Some(WriteRefusal::Missing);
            }
            (Condition::Version(wanted), _, Some(current)) if current != wanted => {
                return Some(WriteRefusal::VersionMismatch { current, wanted });
            }
            _ => {}
        }
        let Operation::Change(Change::Edit(edit)) = operation else { return None };
        let ValueEdit::Increment(increment) = &edit.value else {
            return self.stored.is_none().then_some(WriteRefusal::Missing);
        };
        let (current, by) = (self.stored.unwrap_or_default().number, increment.by);
        (current + by < 0).then_some(EditRefusal::BelowMin { current, by, min: 0 }.into())
    }

    /// Returns the slot after an operation that is not refused.
    fn after(self, operation: &Operation) -> Self {
        let old = self.stored.unwrap_or_default();
        let stored = match operation.change() {
            None => return self,
            Some(Change::Delete { .. }) if self.stored.is_none() => return self,
            Some(change @ Change::Moves(_)) => {
                return Self { stored: Some(Stored { x: x_of(change.spot()), ..old }), ..self };
            }
            Some(Change::Move(_) | Change::CreateAt(_) | Change::Restore(_)) => {
                panic!("no transaction has a restore")
            }
            Some(Change::If(_) | Change::MergeSegment(_)) => {
                panic!("no operation has a filter or samples")
            }
            Some(Change::Delete { .. }) => None,
            Some(Change::Write { content, .. }) => Some(Stored {
                number: number_of(&content.value),
                expires_at: content.expires_at,
                x: x_of(content.spot.as_ref()).or(old.x),
            }),
            Some(Change::Edit(edit)) => {
                let by = if let ValueEdit::Increment(it) = &edit.value { it.by } else { 0 };
                let expires_at = edit.expiry.unwrap_or(old.expires_at);
                Some(Stored { number: old.number + by, expires_at, ..old })
            }
        };
        Self { stored, version: None }
    }
}
