//! Calls: register operations on behalf of a node, at an object's home or as steps of a transfer.

use rand::RngExt as _;

use super::{MS, Origin, S, SimEvent, World, group_name};
use crate::{
    home::{HomeEpoch, OwnershipChange, OwnershipPhase, OwnershipState, group_message::HomeError},
    model::{
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    register::{OpId, RegisterEvent, RegisterOp, RegisterOutcome},
    state_machine::Ticket,
    transaction::{LockRole, StepError, TransactionEvent, TransactionStep},
};

/// A call without a response fails after this time, as when its link breaks.
const TIMEOUT_US: u64 = 1_500 * MS;
/// The home epoch under which every object is created.
const CREATE_EPOCH: HomeEpoch = HomeEpoch(Version { time: 2, node: 1 });
/// A register takes only so many arrivals until their receipts are released.
const TRANSFERS_MAX: u64 = 6;

#[derive(Debug, Clone)]
pub struct Call {
    from: Origin,
    number: u64,
    id: ObjectId,
    operation: RegisterOp,
    /// The time for the round, from its arrival.
    budget_us: u64,
    /// The request that takes effect in this one round.
    request: Option<usize>,
}

#[derive(Debug)]
pub enum Caller {
    Nobody,
    /// A ticket, and the index of the request that it serves.
    Coordinator(Ticket, usize),
    /// A single operation: the index of its request.
    Client(usize),
    Transfer(Box<Transfer>),
}

/// A transfer between two groups. Its step is repeated until it has a result.
#[derive(Debug)]
pub struct Transfer {
    id: ObjectId,
    from: usize,
    to: usize,
    epoch: HomeEpoch,
    step: OwnershipChange,
}

fn is_only(step: &TransactionStep) -> bool {
    matches!(step, TransactionStep::Lock(request) if matches!(request.role, LockRole::Only(_)))
}

impl World {
    fn new_call(
        &mut self,
        n: usize,
        caller: Caller,
        (id, operation): (ObjectId, RegisterOp),
        timeout_us: u64,
    ) -> Call {
        let (from, number) = (self.origin(n), self.queue.number());
        let request = match (&caller, &operation) {
            (Caller::Client(request), _) => Some(*request),
            (Caller::Coordinator(_, request), RegisterOp::Transaction(step)) if is_only(step) => {
                Some(*request)
            }
            _ => None,
        };
        self.calls.insert(number, (from, caller));
        self.schedule(timeout_us, n, SimEvent::Returned(number, Err(StepError::UNKNOWN)));
        Call { from, number, id, operation, budget_us: timeout_us * 9 / 10, request }
    }

    pub(super) fn call_locally(&mut self, n: usize, caller: Caller, what: (ObjectId, RegisterOp)) {
        let call = self.new_call(n, caller, what, TIMEOUT_US);
        self.post(0, self.origin(n), SimEvent::Call(call));
    }

    pub(super) fn call_home(
        &mut self,
        n: usize,
        caller: Caller,
        what: (ObjectId, RegisterOp),
        deadline: MonotonicUs,
    ) {
        let timeout_us = deadline.since(MonotonicUs(self.now)).min(TIMEOUT_US);
        let call = self.new_call(n, caller, what, timeout_us);
        let home = self.homes[&call.id];
        let to = if self.nodes[n].group == home { Some(n) } else { self.some_running(Some(home)) };
        let Some(to) = to.map(|to| self.origin(to)) else {
            let error = StepError::Home(HomeError::GroupUnreachable { group: group_name(home) });
            return self.schedule(MS, n, SimEvent::Returned(call.number, Err(error)));
        };
        if let RegisterOp::Transaction(step) = &call.operation {
            if (self.holds)(step) {
                return self.held.push((to, call));
            }
            if self.duplicates(step) {
                self.count("duplicates");
                // Either response may count, or only that of the original.
                let number =
                    if self.rng.random_bool(0.5) { call.number } else { self.queue.number() };
                self.send(n, to, 0.7, SimEvent::Call(Call { number, ..call.clone() }));
            }
        }
        self.send(n, to, self.plan.call_loss, SimEvent::Call(call));
    }

    fn duplicates(&mut self, step: &TransactionStep) -> bool {
        match step {
            TransactionStep::Commit { .. } => self.bugs.duplicates_commits,
            _ => !is_only(step) && self.rng.random_bool(self.plan.call_loss),
        }
    }

    /// Delivers the steps that a schedule has held back, and holds back no more.
    pub(super) fn deliver_held(&mut self) {
        self.holds = |_| false;
        for (to, call) in std::mem::take(&mut self.held) {
            self.post(0, to, SimEvent::Call(call));
        }
    }

    pub(super) fn on_call(&mut self, n: usize, call: Call) {
        self.trace(n, || format!("gets {call:?}"));
        let Call { from, number, id, mut operation, budget_us, request } = call;
        if let Some(request) = request {
            let at = self.queue.number();
            self.history.requests[request].on_round_begun(at);
        }
        let may_create = matches!(
            operation,
            RegisterOp::Change(_) | RegisterOp::Merge(_) | RegisterOp::Transaction(_)
        );
        if may_create && self.plan.sizes.len() > 1 {
            operation = RegisterOp::Create { epoch: CREATE_EPOCH, operation: Box::new(operation) };
        }
        let (op, deadline) = (self.queue.number(), MonotonicUs(self.now + budget_us));
        self.process(n).callers.insert(op, (from, number, request));
        let trace = TraceContext::default();
        self.step_registers(n, RegisterEvent::Begin { op, id, operation, deadline, trace });
    }

    pub(super) fn on_ended(&mut self, n: usize, op: OpId, outcome: RegisterOutcome) {
        let (caller, number, request) = self.process(n).callers.remove(&op).unwrap();
        if let Some(request) = request {
            let moment = self.moment();
            self.history.requests[request].on_round_ended(&outcome, moment);
        }
        self.trace(n, || format!("ends call {number}: {outcome:?}"));
        let outcome = match outcome {
            // A read of an object that was never created.
            RegisterOutcome::NotHome(it) if it.top == HomeEpoch::NONE => {
                RegisterOutcome::Read(None)
            }
            outcome => outcome,
        };
        self.send(n, caller, self.plan.call_loss, SimEvent::Returned(number, Ok(outcome)));
    }

    pub(super) fn on_returned(&mut self, number: u64, result: Result<RegisterOutcome, StepError>) {
        let Some((origin @ (n, _), caller)) = self.calls.remove(&number) else { return };
        match (caller, result) {
            (Caller::Transfer(transfer), Ok(RegisterOutcome::Ownership(state))) => {
                self.on_transfer_step(*transfer, *state)
            }
            (Caller::Transfer(transfer), _) => self.retry_transfer(*transfer),
            (Caller::Coordinator(ticket, _), result) if self.is_running(origin) => {
                self.step_coordinator(n, TransactionEvent::Executed { ticket, result })
            }
            (Caller::Client(request), result) if self.is_running(origin) => {
                self.on_single_result(n, request, result)
            }
            _ => {}
        }
    }

    pub(super) fn transfer(&mut self, id: ObjectId, to: usize) {
        let from = self.homes[&id];
        let has_receipts = self.counts.get("transfers").is_some_and(|it| *it >= TRANSFERS_MAX);
        if from != to && !has_receipts && self.transferring.insert(id.clone()) {
            let epoch =
                HomeEpoch(Version { time: CREATE_EPOCH.0.time + self.queue.number(), node: 1 });
            let step = OwnershipChange::Seal { to: group_name(to), next: epoch, at: self.wall() };
            self.continue_transfer(Transfer { id, from, to, epoch, step });
        }
    }

    /// Runs a transfer's step on a member of the group that it belongs to.
    pub(super) fn continue_transfer(&mut self, transfer: Transfer) {
        let Transfer { id, from, to, step, .. } = &transfer;
        let group = if matches!(step, OwnershipChange::Arrive { .. }) { *to } else { *from };
        let what = (id.clone(), RegisterOp::ChangeOwnership(step.clone()));
        match self.some_running(Some(group)) {
            Some(n) => self.call_locally(n, Caller::Transfer(Box::new(transfer)), what),
            None => self.retry_transfer(transfer),
        }
    }

    fn retry_transfer(&mut self, transfer: Transfer) {
        self.schedule(S / 4, 0, SimEvent::Transfer(transfer));
    }

    fn on_transfer_step(&mut self, transfer: Transfer, state: OwnershipState) {
        let Transfer { from, to, epoch, .. } = transfer;
        let OwnershipState {
            value, ownership, idempotency_records, version_vector, tracking, ..
        } = state;
        let is_sealed = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        let step = match transfer.step {
            OwnershipChange::Seal { .. } if is_sealed => {
                let from = group_name(from);
                OwnershipChange::Arrive {
                    writes: Box::default(),
                    from,
                    epoch,
                    value,
                    idempotency_records,
                    version_vector,
                    tracking,
                }
            }
            OwnershipChange::Arrive { .. } => {
                self.homes.insert(transfer.id.clone(), to);
                self.count("transfers");
                OwnershipChange::Leave { of: epoch, to: group_name(to), next: epoch }
            }
            // It has left, or was not sealed because it is locked or absent.
            _ => return self.transferring.retain(|id| *id != transfer.id),
        };
        self.continue_transfer(Transfer { step, ..transfer });
    }
}
