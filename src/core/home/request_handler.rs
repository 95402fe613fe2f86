//! Answers what other groups ask, from the object's register here.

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

/// Returns what the register is to do for a question. `None` = that takes more than one step.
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

/// Makes the answer to a question of what the register has done.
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
            // A question alone needs no value.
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

/// Says for the holders that this group will not be the home under an entry's number, if its register says so. Where the object has
/// lived here, the entry stays: it leads on.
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
