//! Serves other groups' requests from the object's local register.

use super::{
    HomeEpoch, HomeFaults, OwnershipChange, OwnershipPhase, OwnershipState,
    event::HomeEnv,
    group_message::{GroupRequest, GroupResponse, HomeError, OwnershipStatus},
    holder_message::{ClaimRefusal, HomeClaim, Signed},
};
use crate::{
    model::object::ObjectId,
    register::{RegisterOp, RegisterOutcome},
};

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
        GroupRequest::Install(_) | GroupRequest::ExecuteOrCreate { .. } => None,
    }
}

/// Builds the response to a request from the register's outcome.
pub(super) fn build_response(
    env: &dyn HomeEnv,
    group: &super::GroupName,
    request: &GroupRequest,
    outcome: RegisterOutcome,
) -> GroupResponse {
    match (request, outcome) {
        (GroupRequest::Execute { .. }, outcome) => GroupResponse::Executed(Box::new(outcome)),
        (GroupRequest::QueryOwnership { id, refuse }, RegisterOutcome::Ownership(state)) => {
            let claim = HomeClaim { epoch: *refuse, group: group.clone() };
            let refusal = refusal(env, id, claim, &state);
            let mut state = OwnershipStatus::from_state(*state, refusal);
            // A read-only query does not need the value.
            state.sealed.take_if(|_| *refuse == HomeEpoch::NONE);
            GroupResponse::Ownership(Box::new(state))
        }
        (_, RegisterOutcome::Ownership(state)) => {
            let state =
                OwnershipStatus { sealed: None, ..OwnershipStatus::from_state(*state, None) };
            GroupResponse::Ownership(Box::new(state))
        }
        (_, RegisterOutcome::NotReady) => GroupResponse::Failed(HomeError::NotReady),
        _ => GroupResponse::Failed(HomeError::Busy),
    }
}

/// Signs the refusal of a claim for the holders, if the register has refused its epoch. A claim
/// under which this group was the home is not refused: it leads to the forwarding pointer.
pub(super) fn refusal(
    env: &dyn HomeEnv,
    id: &ObjectId,
    claim: HomeClaim,
    state: &OwnershipState,
) -> Option<Signed<ClaimRefusal>> {
    let OwnershipState { value, ownership, .. } = state;
    let is_trail = match &ownership.phase {
        OwnershipPhase::Open => ownership.is_home(value),
        OwnershipPhase::Sealed { .. } => claim.epoch <= ownership.epoch,
        OwnershipPhase::Transferred { next, .. } => claim.epoch <= *next,
    };
    if claim.epoch == HomeEpoch::NONE || is_trail || ownership.top < claim.epoch {
        return None;
    }
    env.sign_refusal(ClaimRefusal { id: id.clone(), claim })
}
