//! The local operations in flight. Each has a [`Timer::Deadline`].

use std::collections::BTreeMap;

use crate::{
    model::{
        HomeEpoch, TableVersion,
        object::ObjectId,
        time::MonotonicUs,
        trace::{IdempotencyKey, TraceContext},
    },
    register::{
        OpId,
        timers::{Timer, Timers},
    },
};

/// A local operation in flight.
#[derive(Debug)]
pub(in crate::register) struct PendingOp {
    pub id: ObjectId,
    pub deadline: MonotonicUs,
    pub trace: TraceContext,
    /// Whether it may have taken effect. If so, a timeout has an unknown outcome.
    pub is_proposed: bool,
    /// The home epoch under which it may create the object here.
    pub create_epoch: Option<HomeEpoch>,
    /// The table by which its claim was granted.
    pub grant: Option<TableVersion>,
}

impl PendingOp {
    pub fn idempotency_key(&self) -> Option<IdempotencyKey> {
        self.trace.idempotency_key
    }
}

#[derive(Debug, Default)]
pub(in crate::register) struct PendingOps(BTreeMap<OpId, PendingOp>);

impl PendingOps {
    pub fn insert(&mut self, timers: &mut Timers, op: OpId, pending: PendingOp) {
        debug_assert!(!pending.is_proposed, "a new operation has had no effect");
        timers.set(pending.deadline, Timer::Deadline(op));
        let earlier = self.0.insert(op, pending);
        debug_assert!(earlier.is_none(), "{op:?} is in flight already");
    }

    /// Returns `None` if the operation has ended already.
    pub fn remove(&mut self, timers: &mut Timers, op: OpId) -> Option<PendingOp> {
        let pending = self.0.remove(&op)?;
        timers.cancel(pending.deadline, Timer::Deadline(op));
        Some(pending)
    }

    pub fn get(&self, op: OpId) -> Option<&PendingOp> {
        self.0.get(&op)
    }

    pub fn first(&self) -> Option<OpId> {
        self.0.keys().next().copied()
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns whether an operation is in flight and may have taken effect.
    pub fn is_proposed(&self, op: OpId) -> bool {
        self.get(op).is_some_and(|pending| pending.is_proposed)
    }

    pub fn set_proposed(&mut self, op: OpId, is_proposed: bool) {
        if let Some(pending) = self.0.get_mut(&op) {
            pending.is_proposed = is_proposed;
        }
    }

    /// Returns the trace that the messages of a round or a query continue.
    pub fn trace_of(&self, first: Option<&OpId>) -> TraceContext {
        first.and_then(|op| self.0.get(op)).map(|pending| pending.trace).unwrap_or_default()
    }
}
