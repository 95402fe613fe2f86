//! Clients: they send requests to a node, and record the responses. A single operation that meets an
//! intent goes through the coordinator, as in the service.

use bytes::Bytes;

use super::{
    S, World,
    calls::Caller,
    history::{Request, RequestKind, Response},
};
use crate::{
    model::{
        change::{Change, Condition, Content, WriteDecision},
        edit::{Edit, Increment, ValueEdit},
        object::{Object, ObjectId},
        time::{Expiry, MonotonicUs, UnixSecs},
        trace::{IdempotencyKey, TraceContext, TraceId},
    },
    register::{RegisterOp, RegisterOutcome, Value},
    transaction::{
        Committed, LockedObject, Operation, OperationOutput, Priority, RefusalCause, StepError,
        TransactionError, TransactionEvent, TransactionFailure, WaitOutcome,
    },
};

const DEADLINE_US: u64 = 5 * S;

/// Returns the content for a decimal number.
pub fn content(number: i64) -> Content {
    let value = Bytes::from(number.to_string());
    Content::of(value)
}

pub fn put(content: Content, condition: Condition) -> Operation {
    Operation::Change(Change::Write { content, condition })
}

/// Returns an increment whose result must not be negative.
pub fn increment(by: i64, condition: Condition) -> Operation {
    edit(ValueEdit::Increment(Increment { min: Some(0), ..Increment::by(by) }), None, condition)
}

pub fn touch(expiry: Option<Expiry>, condition: Condition) -> Operation {
    edit(ValueEdit::Keep, Some(expiry), condition)
}

fn edit(value: ValueEdit, expiry: Option<Option<Expiry>>, condition: Condition) -> Operation {
    Operation::Change(Change::Edit(Box::new(Edit { value, expiry, condition, max_bytes: 100 })))
}

impl World {
    /// Sends a request to a node, and returns its index.
    pub(super) fn request(
        &mut self,
        n: usize,
        kind: RequestKind,
        operations: Vec<(ObjectId, Operation)>,
    ) -> usize {
        let (index, start) = (self.history.requests.len(), self.queue.number());
        self.trace(n, || format!("takes request {index}: {kind:?} {operations:?}"));
        let deadline = MonotonicUs(self.now + DEADLINE_US);
        self.history.requests.push(Request::new(kind, operations.clone(), start, deadline));
        let RequestKind::Transaction { key } = kind else {
            self.send_single(n, index);
            return index;
        };
        let key = key.map(|key| IdempotencyKey::new(TraceId(key.into()), &[]));
        let trace = TraceContext { trace: TraceId(index as u128), ..TraceContext::default() };
        let op = index as u64;
        self.step_coordinator(n, TransactionEvent::Begin { op, operations, key, deadline, trace });
        index
    }

    /// Sends a request again, to any node.
    pub(super) fn repeat(&mut self, request: usize) {
        let Some(n) = self.some_running(None) else { return };
        let Request { kind, operations, .. } = &self.history.requests[request];
        self.request(n, *kind, operations.clone());
    }

    fn respond(&mut self, index: usize, response: Response) {
        self.trace(0, || format!("request {index} ends: {response:?}"));
        let (moment, kind) = (self.moment(), self.history.requests[index].kind);
        self.count(match (&response, kind) {
            (Response::Done(done), _) if done.is_replayed => "replays",
            (Response::Done(_), RequestKind::Transaction { .. }) => "commits",
            (Response::Done(_), RequestKind::Single) => "single operations",
            (Response::Done(_), RequestKind::Fast(_)) => "fast writes",
            (Response::Refused { .. }, _) => "refusals",
            (Response::Failed, _) => "failures",
            (Response::Unknown, _) => "unknown outcomes",
        });
        let request = &mut self.history.requests[index];
        if let Response::Done(done) = &response {
            for ((id, _), output) in request.operations.iter().zip(&done.outputs) {
                self.versions.extend(super::model::version_of(output).map(|it| (id.clone(), it)));
            }
        }
        assert!(request.end.replace(moment).is_none(), "request {index} has two responses");
        request.response = response;
    }

    pub(super) fn on_complete(&mut self, index: usize, end: Result<Committed, TransactionFailure>) {
        let response = match end {
            Ok(committed) => Response::Done(committed),
            Err(TransactionFailure::Refused { index, current, cause, .. }) => {
                let RefusalCause::Write(refusal) = cause else { panic!("unexpected {cause:?}") };
                Response::Refused { index, refusal, current: Some(current) }
            }
            Err(TransactionFailure::Whole(TransactionError::Unknown)) => Response::Unknown,
            Err(_) => Response::Failed,
        };
        self.respond(index, response);
    }

    fn send_single(&mut self, n: usize, index: usize) {
        let Request { kind, operations, deadline, .. } = &self.history.requests[index];
        let (id, operation) = operations[0].clone();
        let operation = match (operation, kind) {
            (Operation::Change(change), RequestKind::Fast(version)) => {
                let decision = change.apply(&id, None, UnixSecs(1), *version);
                let WriteDecision::Store { object, .. } = decision else { panic!("not a put") };
                RegisterOp::Merge(Value::Live(object))
            }
            (Operation::Change(change), _) => RegisterOp::Change(change),
            _ => RegisterOp::Read,
        };
        self.call_home(n, Caller::Client(index), (id, operation), *deadline);
    }

    pub(super) fn on_single_result(
        &mut self,
        n: usize,
        index: usize,
        result: Result<RegisterOutcome, StepError>,
    ) {
        let written = match result {
            Ok(RegisterOutcome::Blocked) => return self.wait(n, index, None),
            Ok(RegisterOutcome::Locked(locked)) => return self.wait(n, index, Some(locked)),
            Ok(RegisterOutcome::Read(object)) => return self.respond(index, read(object)),
            Ok(RegisterOutcome::Done) => return self.respond(index, done(Vec::new())),
            Ok(outcome) => outcome.applied().map_err(StepError::Replication),
            Err(error) => Err(error),
        };
        let response = match written {
            Ok(Ok(applied)) => done(vec![OperationOutput::Written(applied.results[0])]),
            Ok(Err(refusal)) => Response::Refused { index: 0, refusal, current: None },
            Err(error) => return self.fail(index, &error),
        };
        self.respond(index, response);
    }

    fn fail(&mut self, index: usize, error: &StepError) {
        let is_unknown = self.history.requests[index].is_fast() || *error == StepError::UNKNOWN;
        self.respond(index, if is_unknown { Response::Unknown } else { Response::Failed });
    }

    fn wait(&mut self, n: usize, index: usize, read: Option<Box<LockedObject>>) {
        self.count(if read.is_some() { "reads of intents" } else { "blocked writes" });
        let now = self.time(n);
        let request = &mut self.history.requests[index];
        let first = (Priority { started_at: now.wall, tiebreak: 0 }, now.monotonic);
        let (priority, since) = *request.first_wait.get_or_insert(first);
        let (op, id, deadline) = (index as u64, request.operations[0].0.clone(), request.deadline);
        let trace = TraceContext::default();
        let event = TransactionEvent::Wait { op, id, read, priority, since, deadline, trace };
        self.step_coordinator(n, event);
    }

    pub(super) fn on_resume(&mut self, n: usize, index: usize, outcome: WaitOutcome) {
        match outcome {
            WaitOutcome::Retry => self.send_single(n, index),
            WaitOutcome::Read(object) => self.respond(index, read(object)),
            WaitOutcome::Failed(error) => self.fail(index, &error),
        }
    }
}

fn done(outputs: Vec<OperationOutput>) -> Response {
    Response::Done(Committed { outputs, is_replayed: false })
}

fn read(object: Option<Object>) -> Response {
    done(vec![OperationOutput::Read(object)])
}
