//! Serves other groups' requests from the object's local register.

use super::{
    HomeEpoch, HomeFaults, OwnershipChange,
    group_message::{GroupRequest, GroupResponse, HomeError, OwnershipStatus},
};
use crate::register::{RegisterOp, RegisterOutcome};

/// Returns the register operation for a request; `None` if the request takes several steps.
pub(super) fn register_op(request: &GroupRequest, faults: HomeFaults) -> Option<RegisterOp> {
    match request {
        GroupRequest::Execute { operation, .. } => operation.to_register_op(),
        GroupRequest::QueryOwnership { refuse, .. } => {
            let epoch = if faults.refusal_not_persisted { HomeEpoch::NONE } else { *refuse };
            Some(RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch }))
        }
        GroupRequest::Release { receipt, .. } => {
            Some(RegisterOp::ChangeOwnership(OwnershipChange::Release { receipt: receipt.clone() }))
        }
        GroupRequest::Pin { .. } => Some(RegisterOp::ChangeOwnership(OwnershipChange::Pin)),
        GroupRequest::FirstInstall(_)
        | GroupRequest::SecondInstall(_)
        | GroupRequest::Install(_)
        | GroupRequest::ExecuteOrCreate { .. }
        | GroupRequest::Directory(_)
        | GroupRequest::Batch(_)
        | GroupRequest::RestOfBatch(_)
        | GroupRequest::ResolveFork { .. } => None,
    }
}

/// Builds the response to a request from the register's outcome.
pub(super) fn build_response(request: &GroupRequest, outcome: RegisterOutcome) -> GroupResponse {
    match (request, outcome) {
        (GroupRequest::Execute { .. }, outcome) => GroupResponse::Executed(Box::new(outcome)),
        (GroupRequest::QueryOwnership { refuse, .. }, RegisterOutcome::Ownership(state)) => {
            let mut state = OwnershipStatus::from_state(*state);
            // A read-only query does not need the value.
            state.sealed.take_if(|_| *refuse == HomeEpoch::NONE);
            GroupResponse::Ownership(Box::new(state))
        }
        (_, RegisterOutcome::Ownership(state)) => {
            let state = OwnershipStatus { sealed: None, ..OwnershipStatus::from_state(*state) };
            GroupResponse::Ownership(Box::new(state))
        }
        (_, RegisterOutcome::NotReady) => GroupResponse::Failed(HomeError::NotReady),
        _ => GroupResponse::Failed(HomeError::Busy),
    }
}
