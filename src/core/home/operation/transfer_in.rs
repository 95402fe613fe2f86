//! Incoming transfer: installs an object from another group (home rules 3, 5 and 8).

use super::{HomeOp, HomeOpContext, HomeOpKind, HomeOpResult, HomeOpState};
use crate::{
    home::{
        HomeEpoch, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse, HomeError, TransferPayload},
        holder_message::HomeClaim,
    },
    register::{RegisterOp, RegisterOutcome, Value},
};

impl HomeOp {
    /// Checks whether the object has already arrived or been refused.
    pub(super) fn check_arrival(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let query = OwnershipChange::Refuse { epoch: HomeEpoch::NONE };
        self.execute_local(
            cx,
            HomeOpState::TransferIn { has_claimed: false },
            RegisterOp::ChangeOwnership(query),
        )
    }

    /// Installs the object once the claim is granted.
    pub(super) fn arrive(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferIn(payload) = &self.kind else { return None };
        let TransferPayload {
            id: _,
            from,
            next,
            value,
            idempotency_records,
            version_vector,
            tracking,
            writes,
        } = TransferPayload::clone(payload);
        let arrive = OwnershipChange::Arrive {
            from: from.group,
            epoch: next,
            value,
            idempotency_records,
            version_vector,
            tracking,
            writes,
        };
        self.execute_local(
            cx,
            HomeOpState::TransferIn { has_claimed: true },
            self.with_grant(RegisterOp::ChangeOwnership(arrive)),
        )
    }

    /// Refuses the transfer. The refusal is persisted before the response is sent.
    pub(super) fn refuse_arrival(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferIn(payload) = &self.kind else { return None };
        let refuse = OwnershipChange::Refuse { epoch: payload.next };
        self.execute_local(
            cx,
            HomeOpState::TransferIn { has_claimed: true },
            RegisterOp::ChangeOwnership(refuse),
        )
    }

    /// Decides the next step from the local register's ownership state.
    pub(super) fn on_arrival_checked(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        has_claimed: bool,
        outcome: RegisterOutcome,
    ) -> Option<HomeOpResult> {
        let (HomeOpKind::TransferIn(payload), RegisterOutcome::Ownership(state)) =
            (&self.kind, outcome)
        else {
            return self.fail(cx, HomeError::Busy);
        };
        let receipt = TransferReceipt { from: payload.from.group.clone(), epoch: payload.next };
        let next = payload.next;
        if state.ownership.receipts.contains(&receipt) {
            return self.publish_arrival(cx, state);
        }
        // A group that is the home already cannot become it again: one of the two homes would have
        // to yield.
        if state.ownership.top >= next || state.ownership.is_home(&state.value) {
            return Some(HomeOpResult::TransferIn(GroupResponse::Refused));
        }
        if has_claimed {
            return self.fail(cx, HomeError::Busy);
        }
        // A register sealed here under a higher claim is not the object's source, so this is a
        // fork. Refuse, because this home may be waiting for the other one to yield (home rule 18).
        let here = HomeClaim { epoch: state.ownership.epoch, group: cx.options.group.clone() };
        let is_fork =
            matches!(state.ownership.phase, OwnershipPhase::Sealed { .. }) && here > payload.from;
        if is_fork { self.refuse_arrival(cx) } else { self.claim_epoch(cx, next) }
    }

    /// Has the holders store a copy before the source may drop its own (home rule 4). An object that
    /// has left again was published by its next home.
    fn publish_arrival(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: Box<OwnershipState>,
    ) -> Option<HomeOpResult> {
        if state.value == Value::Absent || cx.faults().installs_unpublished {
            return self.on_arrival_published(cx, true);
        }
        self.transition(HomeOpState::PublishArrival);
        let (ticket, id) = (self.ticket(cx), self.id.clone());
        cx.out.push(HomeEffect::Publish { ticket, id, state });
        None
    }

    pub(super) fn on_arrival_published(
        &mut self,
        cx: &HomeOpContext<'_>,
        is_published: bool,
    ) -> Option<HomeOpResult> {
        match is_published {
            true => Some(HomeOpResult::TransferIn(GroupResponse::Installed)),
            false => self.fail(cx, HomeError::Busy),
        }
    }

    /// Queries the ownership state at the source group of the next receipt (home rule 8). If the
    /// object is still sealed there, the query makes that group resume the transfer.
    pub(super) fn query_source(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::ReleaseReceipts(receipts) = &self.kind else { return None };
        let Some(TransferReceipt { from, .. }) = receipts.last().cloned() else {
            return Some(HomeOpResult::Background);
        };
        if cx.is_gone(&from) {
            return self.release_receipt(cx);
        }
        let request = GroupRequest::QueryOwnership { id: self.id.clone(), refuse: HomeEpoch::NONE };
        self.ask_group(cx, HomeOpState::ReleaseReceipts, from, request)
    }

    pub(super) fn on_source_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::ReleaseReceipts(receipts) = &mut self.kind else { return None };
        let epoch = receipts.last()?.epoch;
        let is_still_sealed = |phase: &OwnershipPhase| match phase {
            OwnershipPhase::Sealed { next, .. } => *next == epoch,
            OwnershipPhase::Open | OwnershipPhase::Transferred { .. } => false,
        };
        match response {
            Ok(GroupResponse::Ownership(state)) if !is_still_sealed(&state.ownership.phase) => {
                self.release_receipt(cx)
            }
            _ => {
                receipts.pop();
                self.query_source(cx)
            }
        }
    }

    fn release_receipt(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::ReleaseReceipts(receipts) = &mut self.kind else { return None };
        let release = OwnershipChange::Release { receipt: receipts.pop()? };
        self.execute_local(cx, HomeOpState::ReleaseReceipts, RegisterOp::ChangeOwnership(release))
    }
}
