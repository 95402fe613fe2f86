//! Serves the requests of other groups.

use super::{Caller, CoordinatorStep, DirectoryCaller, PendingRequest};
use crate::{
    home::{
        GroupName, OwnershipPhase,
        batching::{BatchPart, BatchedRequest, ReceivedBatch, RequestBatch},
        event::HomeEffect,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        operation::{HomeOp, HomeOpKind, Transfer},
        request_handler,
    },
    model::time::MonotonicUs,
    register::{OpId, RegisterOutcome},
};

/// Recipient of the response to another group's request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Requester {
    Single(OpId),
    Part(BatchPart),
}

impl CoordinatorStep<'_> {
    pub(super) fn on_group_request(
        &mut self,
        requester: Requester,
        from: &GroupName,
        request: Box<GroupRequest>,
        deadline: MonotonicUs,
    ) {
        if let Err(reason) = request.check(self.now.wall, from) {
            return self.reject(requester, reason);
        }
        if let (Requester::Single(op), GroupRequest::Batch(batch)) = (requester, &*request) {
            return self.on_batch(op, from, batch, deadline);
        }
        if let (Requester::Single(op), GroupRequest::RestOfBatch(token)) = (requester, &*request) {
            return self.out.extend(self.coordinator.received_batches.resume(op, from, *token));
        }
        if let GroupRequest::Directory(request) = *request {
            return self.serve_directory(DirectoryCaller::Group(requester), request);
        }
        let Some(id) = request.id().cloned() else { return };
        let idempotency_key = match &*request {
            GroupRequest::Execute { idempotency_key, .. }
            | GroupRequest::ExecuteOrCreate { idempotency_key, .. } => *idempotency_key,
            _ => None,
        };
        if let Some(operation) =
            request_handler::register_op(&request, self.coordinator.options.faults())
        {
            let ticket = self.coordinator.tickets.issue();
            self.coordinator
                .pending
                .insert(ticket, PendingRequest::GroupRequest(requester, request));
            return self.out.push(HomeEffect::Execute {
                ticket,
                id,
                operation,
                idempotency_key,
                deadline,
                trace: None,
            });
        }
        let hops = match *request {
            GroupRequest::ExecuteOrCreate { hops, .. } => hops,
            _ => 0,
        };
        let kind = match *request {
            GroupRequest::Install(payload) => HomeOpKind::TransferIn(payload),
            GroupRequest::Execute { operation: ObjectOp::Transfer { to }, .. } => {
                HomeOpKind::TransferOut(Transfer::from_local(to))
            }
            GroupRequest::ExecuteOrCreate { operation, .. } => HomeOpKind::Object(operation),
            GroupRequest::ResolveFork { .. } if self.coordinator.options.faults().ignores_forks => {
                let response = GroupResponse::Executed(Box::new(RegisterOutcome::Done));
                return self.respond(requester, response);
            }
            GroupRequest::ResolveFork { rival, .. } if *from == self.coordinator.options.group => {
                HomeOpKind::TransferOut(Transfer::fork_check(rival, false))
            }
            _ => return self.reject(requester, "only the object's own group may send it"),
        };
        // The sender must get a definite response before it stops waiting.
        let retry_until =
            self.now.monotonic.plus_us(self.coordinator.options.response_timeout_us / 2);
        let home_op = HomeOp::new(id, kind, idempotency_key, None, deadline)
            .with_host_chosen(hops)
            .with_retries_until(retry_until);
        self.start(home_op, Caller::Group(requester), HomeOp::begin_or_claim);
    }

    fn on_batch(
        &mut self,
        op: OpId,
        from: &GroupName,
        batch: &RequestBatch,
        deadline: MonotonicUs,
    ) {
        let Some(requests) = batch.decode() else {
            return self.reject(Requester::Single(op), "the batch is invalid");
        };
        // The responses so far must reach the sender before it stops waiting.
        let respond_at =
            self.now.monotonic.plus_us(self.coordinator.options.response_timeout_us * 3 / 4);
        let received = ReceivedBatch {
            op,
            from: from.clone(),
            kind: batch.kind,
            count: requests.len(),
            deadline: respond_at,
        };
        let Some(parts) = self.coordinator.received_batches.begin(self.now.monotonic, received)
        else {
            return self.respond(Requester::Single(op), GroupResponse::Failed(HomeError::Busy));
        };
        for (part, BatchedRequest { request, trace }) in parts.zip(requests) {
            let earlier = self.out.len();
            self.on_group_request(Requester::Part(part), from, Box::new(request), deadline);
            for effect in self.out.iter_mut().skip(earlier) {
                if let HomeEffect::Execute { trace: own, .. } = effect {
                    *own = own.or(trace);
                }
            }
        }
    }

    pub(super) fn respond(&mut self, requester: Requester, response: GroupResponse) {
        self.out.extend(match requester {
            Requester::Single(op) => Some(HomeEffect::Respond { op, response }),
            Requester::Part(part) => self.coordinator.received_batches.respond(part, &response),
        });
    }

    fn reject(&mut self, requester: Requester, reason: &str) {
        let error = HomeError::Malformed { reason: reason.to_owned() };
        self.respond(requester, GroupResponse::Failed(error));
    }

    pub(super) fn on_request_executed(
        &mut self,
        requester: Requester,
        request: &GroupRequest,
        outcome: RegisterOutcome,
    ) {
        let ownership = match &outcome {
            RegisterOutcome::NotHome(ownership) => Some(&**ownership),
            RegisterOutcome::Ownership(state) => Some(&state.ownership),
            _ => None,
        };
        let is_in_transfer = ownership
            .is_some_and(|ownership| matches!(ownership.phase, OwnershipPhase::Sealed { .. }));
        let response = request_handler::build_response(request, outcome);
        self.respond(requester, response);
        if let Some(id) = request.id().filter(|_| is_in_transfer) {
            self.start_transfer(id, Transfer::default());
        }
    }
}
