//! The client-observed history of safe operations on one object, and its linearizability check. No
//! two operations write the same value.

use std::fmt;

use crate::{
    linearizability::{Action, Condition, History, Operation as Step, Outcome, Seen, Verdict},
    support::objects::WriteOutcome,
};

/// A number that stands for the bytes that were written.
pub type Value = u64;

/// The object's value; `None` if it is absent.
pub type State = Option<Value>;

/// The return time of an operation that never returned.
pub const NEVER: u64 = u64::MAX;

/// Steps after which the search gives up.
const STEPS_MAX: usize = 3_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Read,
    /// Writes if the object is absent.
    Create(Value),
    /// Writes unconditionally.
    Upsert(Value),
    /// Writes if the object exists.
    Replace(Value),
    /// Compare-and-swap from the first value to the second.
    Swap(Value, Value),
    /// Deletes unconditionally.
    Delete,
    /// Deletes if the object has this value.
    DeleteIf(Value),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    /// The result of a read.
    Found(State),
    /// The result of a write or delete.
    Ended(WriteOutcome),
}

/// One operation of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub operation: Operation,
    /// `None` if the outcome is unknown.
    pub response: Option<Response>,
    /// Invocation time.
    pub called_at: u64,
    /// Response time; [`NEVER`] if the outcome is unknown.
    pub returned_at: u64,
    /// The API and member used, for display.
    pub label: String,
}

impl Entry {
    /// An operation with a known outcome.
    pub fn completed(
        operation: Operation,
        response: Response,
        called_at: u64,
        returned_at: u64,
    ) -> Self {
        Self { operation, response: Some(response), called_at, returned_at, label: String::new() }
    }

    /// An operation with an unknown outcome.
    pub fn unknown(operation: Operation, called_at: u64) -> Self {
        Self { operation, response: None, called_at, returned_at: NEVER, label: String::new() }
    }

    fn step(&self) -> Step {
        let write = |token, condition| Action::Write { token, condition };
        let action = match self.operation {
            Operation::Read => Action::Read,
            Operation::Create(value) => write(value, Condition::Absent),
            Operation::Upsert(value) => write(value, Condition::Any),
            Operation::Replace(value) => write(value, Condition::Present),
            Operation::Swap(from, to) => write(to, Condition::Is(from)),
            Operation::Delete => Action::Delete { condition: Condition::Any },
            Operation::DeleteIf(from) => Action::Delete { condition: Condition::Is(from) },
        };
        let ended = self.response.map(|response| (self.returned_at, outcome(response)));
        Step { action, began: self.called_at, ended, wall: (0, 0), client: 0 }
    }
}

fn outcome(response: Response) -> Outcome {
    match response {
        Response::Found(state) => Outcome::Read(state),
        Response::Ended(WriteOutcome::Created) => Outcome::Done { created: Some(true) },
        Response::Ended(WriteOutcome::Replaced) => Outcome::Done { created: Some(false) },
        Response::Ended(WriteOutcome::Removed) => Outcome::Done { created: None },
        Response::Ended(WriteOutcome::Missing) => Outcome::Refused(Seen::Nothing),
        Response::Ended(
            WriteOutcome::Exists | WriteOutcome::VersionMismatch | WriteOutcome::Unmet,
        ) => Outcome::Refused(Seen::Unspecified),
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned_at = if self.returned_at == NEVER {
            "never".to_owned()
        } else {
            self.returned_at.to_string()
        };
        let response =
            self.response.map_or("unknown".to_owned(), |response| format!("{response:?}"));
        write!(
            f,
            "{} .. {returned_at}  {:?} -> {response}  {}",
            self.called_at, self.operation, self.label
        )
    }
}

/// Searches for a linearization of a history.
pub fn check(entries: &[Entry]) -> Verdict {
    let operations = entries.iter().map(Entry::step).collect();
    History { operations, ..History::default() }.check(STEPS_MAX)
}

/// Returns the history up to `moment`. Operations still in flight then have an unknown outcome.
fn up_to(entries: &[Entry], moment: u64) -> Vec<Entry> {
    let begun = entries.iter().filter(|entry| entry.called_at <= moment);
    let cut = begun.map(|entry| match entry.returned_at <= moment {
        true => entry.clone(),
        false => Entry { response: None, returned_at: NEVER, ..entry.clone() },
    });
    cut.collect()
}

/// Returns the first response that makes the history non-linearizable.
pub fn first_violation(entries: &[Entry]) -> Option<&Entry> {
    let mut ended: Vec<_> = entries.iter().filter(|entry| entry.response.is_some()).collect();
    ended.sort_by_key(|entry| entry.returned_at);
    let wrong =
        |entry: &&Entry| check(&up_to(entries, entry.returned_at)) == Verdict::NotLinearizable;
    // Binary search is valid: no extension of a non-linearizable history is linearizable.
    let first = ended.partition_point(|entry| !wrong(entry));
    ended.get(first).copied()
}

/// Formats a history in invocation order, marking the first violation.
pub fn format_history(entries: &[Entry]) -> String {
    let first_violation = first_violation(entries);
    let mut sorted: Vec<_> = entries.iter().collect();
    sorted.sort_by_key(|entry| entry.called_at);
    let lines = sorted.into_iter().map(|entry| {
        let mark =
            if Some(entry) == first_violation { "  <== no order explains this one" } else { "" };
        format!("{entry}{mark}")
    });
    lines.collect::<Vec<_>>().join("\n")
}
