//! Claim phase: makes this group an object's home once a quorum of holders has granted it (home
//! rule 5).

use super::{
    HolderPurpose, HomeOp, HomeOpContext, HomeOpKind, HomeOpResult, HomeOpState,
    lookup_state::HolderTally,
};
use crate::{
    home::{
        GroupName, HomeEpoch, OwnershipChange,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse, HomeError},
        holder_message::{CLAIMS_HARD_MAX, HolderRequest, HolderResponse, HomeClaim, ObjectClaim},
        request_handler,
    },
    model::node_id::NodeId,
    register::{RegisterOp, RegisterOutcome},
    state_machine::NoResponse,
};

impl HomeOp {
    /// Claims an epoch above all known epochs and versions of the object, unless another group is
    /// to host it.
    pub(super) fn claim(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let operation = match &self.kind {
            HomeOpKind::Object(operation) => Some(operation.clone()),
            _ => None,
        };
        // A draining group creates no objects: its successor does.
        let successor = cx.env.successor();
        let is_successor = successor.is_some();
        let host = successor.or_else(|| self.preferred_host(cx));
        if let Some((operation, group)) = operation.zip(host) {
            self.may_have_applied = !operation.is_repeatable();
            let request = GroupRequest::ExecuteOrCreate {
                id: self.id.clone(),
                operation,
                idempotency_key: self.idempotency_key,
            };
            let state = HomeOpState::Host { group: group.clone(), is_successor };
            return self.ask_group(cx, state, group, request);
        }
        let top = Some(self.lookup_state.top());
        let epoch = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
        self.claim_epoch(cx, epoch)
    }

    /// Returns the group whose cell contains the object to be created, at most once per operation.
    /// Skips a group that has not published all its objects, since it may not know of other groups
    /// yet.
    fn preferred_host(&mut self, cx: &HomeOpContext<'_>) -> Option<GroupName> {
        let HomeOpKind::Object(operation) = &self.kind else { return None };
        let at = operation
            .position()
            .filter(|_| !self.is_host_chosen && self.lookup_state.lost.is_none())?;
        self.is_host_chosen = true;
        let is_known = |group: &GroupName| {
            *group != cx.options.group
                && !cx.is_gone(group)
                && !cx.unreachable.is_backing_off(cx.now.monotonic, group)
                && cx.env.implied_claims().iter().all(|claim| claim.group != *group)
        };
        cx.env.cell_owner(at).filter(is_known)
    }

    /// Handles the response to [`GroupRequest::ExecuteOrCreate`].
    pub(super) fn on_host_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        is_successor: bool,
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        cx.record_reachability(group, response.is_ok());
        match response {
            Ok(GroupResponse::Executed(ended))
                if !matches!(*ended, RegisterOutcome::NotHome(_)) =>
            {
                // Unless the host created the object, its home may be any group.
                let is_created = matches!(*ended, RegisterOutcome::Written { created: true, .. });
                Some(self.end(is_created.then(|| group.clone()), Ok(*ended)))
            }
            // The request had no effect. Any group can be the home, so create the object here; it
            // settles later.
            Ok(GroupResponse::Failed(_)) | Err(GroupRpcError::NotDelivered) if !is_successor => {
                self.may_have_applied = false;
                self.claim(cx)
            }
            response => self.on_group_response(cx, group, None, response),
        }
    }

    pub(super) fn claim_epoch(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        epoch: HomeEpoch,
    ) -> Option<HomeOpResult> {
        if self.lookup_state.resolved.len() > CLAIMS_HARD_MAX {
            return self.fail(cx, HomeError::TooManyClaims);
        }
        let faults = cx.faults();
        let is_unclaimed = match &self.kind {
            HomeOpKind::Object(_) => faults.creates_unclaimed && self.lookup_state.lost.is_none(),
            HomeOpKind::TransferIn(_) => faults.arrives_unclaimed,
            HomeOpKind::TransferOut(_)
            | HomeOpKind::Withdraw(_)
            | HomeOpKind::ReleaseReceipts(_) => false,
        };
        if is_unclaimed {
            return self.commit_claim(cx, epoch);
        }
        self.find_holders(cx, HolderPurpose::Claim(epoch))
    }

    pub(super) fn send_claims(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        epoch: HomeEpoch,
        tally: HolderTally,
        nodes: &[NodeId],
    ) -> Option<HomeOpResult> {
        let claim = HomeClaim { epoch, group: cx.options.group.clone() };
        let Some(claim) = cx.env.sign_claim(ObjectClaim { id: self.id.clone(), claim }) else {
            return self.fail(cx, HomeError::NotReady);
        };
        let (base, resolved) = (self.base(), self.lookup_state.resolved.clone());
        let request = HolderRequest::Claim { claim, base, resolved };
        self.lookup_state.holders = nodes.to_vec();
        self.ask_holders(cx, HomeOpState::Claim { epoch, tally }, nodes, &request)
    }

    /// Returns the claim of the object's last home, if a seal proves it.
    pub(super) fn base(&self) -> Option<HomeClaim> {
        match &self.kind {
            HomeOpKind::TransferOut(transfer) => transfer.base().cloned(),
            HomeOpKind::TransferIn(payload) => Some(payload.from.clone()),
            HomeOpKind::Object(_) | HomeOpKind::Withdraw(_) | HomeOpKind::ReleaseReceipts(_) => {
                None
            }
        }
    }

    pub(super) fn on_claim_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        epoch: HomeEpoch,
        mut tally: HolderTally,
        response: Result<HolderResponse, NoResponse>,
    ) -> Option<HomeOpResult> {
        // Denials of the first claim contain the holders' state, which saves a lookup.
        let doubles_as_lookup = self.attempts == 0
            && self.lookup_state.resolved.is_empty()
            && matches!(self.kind, HomeOpKind::Object(_));
        match response {
            Ok(HolderResponse::Granted) => tally.yes += 1,
            Ok(known @ HolderResponse::Known { .. }) => {
                tally.no += 1;
                if doubles_as_lookup {
                    self.lookup_state.merge_response(known);
                }
            }
            Ok(_) | Err(NoResponse) => tally.no_response += 1,
        }
        let needed = if cx.faults().few_grants { 2 } else { tally.grant_quorum() };
        if tally.yes >= needed {
            cx.stats.claims_granted += 1;
            return self.commit_claim(cx, epoch);
        }
        let is_enough = tally.yes + tally.no >= tally.lookup_quorum();
        if tally.possible_yes() >= needed || (doubles_as_lookup && !is_enough && tally.is_waiting())
        {
            self.state = HomeOpState::Claim { epoch, tally };
            return None;
        }
        cx.stats.claims_denied += 1;
        if matches!(self.kind, HomeOpKind::TransferIn(_)) {
            return self.refuse_arrival(cx);
        }
        if tally.yes > 0 || !is_enough {
            cx.follow_ups.push(HomeOpKind::Withdraw(epoch));
        }
        if tally.no == 0 {
            let (responded, needed) = (tally.possible_yes() as u32, needed as u32);
            return self.fail(cx, HomeError::NoHolderQuorum { responded, needed });
        }
        if doubles_as_lookup {
            // A holder knows of the object.
            self.attempts = 1;
            return if is_enough { self.on_lookup_quorum(cx) } else { self.lookup(cx) };
        }
        self.restart(cx)
    }

    /// Commits a granted claim: the local register becomes the home, unless its top has reached
    /// that epoch (home rule 3).
    pub(super) fn commit_claim(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        epoch: HomeEpoch,
    ) -> Option<HomeOpResult> {
        let faults = cx.faults();
        self.lookup_state.claimed = epoch;
        let of = match &self.kind {
            HomeOpKind::TransferOut(transfer) => transfer.next(),
            _ => self.lookup_state.sealed_locally.as_ref().map(|(_, next)| *next),
        };
        let is_blind = faults.unseals_blindly && matches!(self.kind, HomeOpKind::TransferOut(_));
        let operation = match &self.kind {
            HomeOpKind::TransferIn(_) => return self.arrive(cx),
            _ if self.lookup_state.lost.is_some() && !is_blind => {
                let (value, adopted) =
                    self.lookup_state.value_to_adopt(cx.now.wall, faults.adopts_any_copy);
                RegisterOp::ChangeOwnership(OwnershipChange::Adopt { epoch, value, adopted, of })
            }
            HomeOpKind::Object(operation) => {
                let Some(operation) = operation.to_register_op() else { return self.restart(cx) };
                self.may_have_applied = matches!(operation, RegisterOp::Change(_));
                RegisterOp::Create { epoch, operation: Box::new(operation) }
            }
            HomeOpKind::TransferOut(_)
            | HomeOpKind::Withdraw(_)
            | HomeOpKind::ReleaseReceipts(_) => {
                let Some(of) = of else { return self.restart(cx) };
                RegisterOp::ChangeOwnership(OwnershipChange::Unseal { of, epoch })
            }
        };
        self.execute_local(cx, HomeOpState::CommitClaim, operation)
    }

    /// Handles the local register's outcome for a granted claim.
    pub(super) fn on_claim_committed(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        outcome: RegisterOutcome,
    ) -> Option<HomeOpResult> {
        match outcome {
            RegisterOutcome::NotHome(_) => {
                self.may_have_applied = false;
                self.restart(cx)
            }
            // The ownership change is done; the requested operation comes next.
            RegisterOutcome::Ownership(state) => {
                // Another member may have adopted the object first.
                let is_mine = self.lookup_state.lost.is_some()
                    && state.ownership.epoch == self.lookup_state.claimed;
                let adopted = state.ownership.adopted.filter(|_| is_mine);
                if let Some(adopted) = adopted {
                    let (id, taken) = (self.id.clone(), adopted.clone());
                    cx.out.push(HomeEffect::Adopted { id, adopted: taken });
                    self.adopted = Some(adopted);
                }
                self.begin(cx)
            }
            outcome
                if matches!(self.kind, HomeOpKind::Object(_))
                    && self.lookup_state.lost.is_none() =>
            {
                Some(self.end(Some(cx.options.group.clone()), Ok(outcome)))
            }
            _ => self.restart(cx),
        }
    }

    /// The local register has refused a withdrawn epoch: revoke the claim, so that no other group
    /// has to resolve it.
    pub(super) fn on_withdrawn(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        outcome: RegisterOutcome,
    ) -> Option<HomeOpResult> {
        let (HomeOpKind::Withdraw(epoch), RegisterOutcome::Ownership(state)) =
            (&self.kind, outcome)
        else {
            return Some(HomeOpResult::Background);
        };
        let claim = HomeClaim { epoch: *epoch, group: cx.options.group.clone() };
        let refusal = request_handler::refusal(cx.env, &self.id, claim, &state);
        self.lookup_state.refusals.extend(refusal);
        if self.lookup_state.refusals.is_empty() {
            return Some(HomeOpResult::Background);
        }
        self.find_holders(cx, HolderPurpose::Revoke)
    }
}
