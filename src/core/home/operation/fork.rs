//! Fork resolution: ends one of two homes of an object (home rule 18).
//!
//! A fork arises if two networks both created the object before they met. The home with the lower
//! claim yields. It first presents its value to the other home; if that home has not seen the value,
//! it is persisted as a conflict loser.

use super::{
    HomeOp, HomeOpContext, HomeOpInput, HomeOpKind, HomeOpResult, HomeOpState,
    directory::DirectoryPurpose, into_group_response, transfer_out::TransferStage,
};
use crate::{
    home::{
        Adopted, GroupName, HomeEpoch, Ownership, OwnershipChange, OwnershipPhase, OwnershipState,
        directory::EntryOp,
        event::HomeEffect,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp, OwnershipStatus},
        holder_message::HomeClaim,
    },
    register::{
        CarriedState, GroupVersionVector, RegisterOp, RegisterOutcome, SalvagedValue, Tombstone,
        Value,
    },
    trigger::Tracking,
};

/// The step that fork resolution waits for. Each [`HomeClaim`] is that of the winning home.
#[derive(Debug)]
pub(super) enum ForkStage {
    /// The other home is the lower one and is being prompted to yield.
    NotifyRival,
    /// The local register is to confirm that it still has the object, which proves that both homes
    /// existed at the same time.
    ConfirmLocal(HomeClaim, RivalState),
    /// The winning home is to report whether it has seen the local value.
    CompareValue(HomeClaim),
    /// The local value is being persisted as a conflict loser.
    PersistLoser(HomeClaim),
    /// The local register is yielding.
    Yield(HomeClaim),
}

/// State of the object at a home that takes precedence over this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RivalState {
    Live,
    /// In transfer from there.
    Sealed,
    /// Deleted there, and the tombstone collected.
    Forgotten,
}

impl HomeOp {
    /// Handles the ownership status of a transfer's target group.
    pub(super) fn on_probe_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        remote: &OwnershipStatus,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &mut self.kind else { return None };
        let Some(((here, _), to)) = transfer.local_copy.as_deref().zip(transfer.target.clone())
        else {
            return self.restart(cx);
        };
        let theirs = HomeClaim { epoch: remote.ownership.epoch, group: to.clone() };
        let rival = transfer.rival.clone().filter(|rival| transfer.was_rival_home && rival > here);
        let is_higher = theirs > *here;
        match &remote.ownership.phase {
            _ if remote.is_home && is_higher => self.confirm_fork(cx, theirs, RivalState::Live),
            _ if remote.is_home => self.notify_rival(cx, to),
            // A sealed register with a lower claim may be the object's source, so it is no fork.
            OwnershipPhase::Sealed { .. } if is_higher => {
                self.confirm_fork(cx, theirs, RivalState::Sealed)
            }
            OwnershipPhase::Open if rival.is_some() => {
                self.confirm_fork(cx, rival?, RivalState::Forgotten)
            }
            _ if transfer.rival.is_some() => Some(self.end(None, Ok(RegisterOutcome::Done))),
            _ => {
                transfer.is_target_reachable = false;
                self.ask_directory(cx, DirectoryPurpose::BeforeSeal, EntryOp::Lookup)
            }
        }
    }

    /// Handles finding that the object sealed here lives in another group: either that group
    /// adopted it from the transfer target, or there were two homes.
    pub(super) fn on_home_elsewhere(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        ownership: &Ownership,
    ) -> Option<HomeOpResult> {
        let epoch = ownership.epoch;
        let theirs = HomeClaim { epoch, group: group.clone() };
        // This node's table may not show the target's loss yet.
        let is_adopted = ownership.adopted.as_ref().is_some_and(|it| self.is_sealed_value(it));
        match self.sealed_claim_for_live_target(cx).filter(|_| !is_adopted) {
            Some(here) if theirs > *here => self.confirm_fork(cx, theirs, RivalState::Live),
            Some(_) => self.notify_rival(cx, group.clone()),
            None => self.leave_to(cx, group, epoch),
        }
    }

    /// Returns whether an adopted copy is the value that is sealed here.
    fn is_sealed_value(&self, adopted: &Adopted) -> bool {
        self.local_value().is_some_and(|(claim, value)| {
            (&claim.group, claim.epoch) == (&adopted.group, adopted.epoch)
                && value.version() == Some(adopted.version)
        })
    }

    /// Checks that the object is still here, now that a home with precedence is known.
    pub(super) fn confirm_fork(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: HomeClaim,
        remote: RivalState,
    ) -> Option<HomeOpResult> {
        let query = RegisterOp::ChangeOwnership(OwnershipChange::Refuse { epoch: HomeEpoch::NONE });
        let stage = TransferStage::Fork(ForkStage::ConfirmLocal(home, remote));
        self.execute_local(cx, HomeOpState::TransferOut(stage), query)
    }

    /// Returns whether another group has sealed the object under a higher claim than this group's,
    /// although no adoption can have happened.
    pub(super) fn is_outranked(&self, cx: &HomeOpContext<'_>, theirs: &HomeClaim) -> bool {
        self.sealed_claim_for_live_target(cx).is_some_and(|here| theirs > here)
    }

    /// Returns the claim under which the object was sealed here, unless the target group is lost or
    /// has ended.
    fn sealed_claim_for_live_target(&self, cx: &HomeOpContext<'_>) -> Option<&HomeClaim> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        let sealed = transfer.sealed.as_ref().filter(|sealed| !cx.is_gone(&sealed.to))?;
        Some(&sealed.payload.from)
    }

    /// Makes the lower home yield by asking it to transfer the object here; its probe then detects
    /// the fork.
    fn notify_rival(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: GroupName,
    ) -> Option<HomeOpResult> {
        let operation = ObjectOp::Transfer { to: cx.options.group.clone() };
        let request =
            GroupRequest::Execute { id: self.id.clone(), operation, idempotency_key: None };
        self.ask_group(
            cx,
            HomeOpState::TransferOut(TransferStage::Fork(ForkStage::NotifyRival)),
            group,
            request,
        )
    }

    /// Yields to the winning home, after checking whether that home has seen the local value.
    fn yield_to(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: HomeClaim,
        remote: RivalState,
    ) -> Option<HomeOpResult> {
        let Some((_, value)) = self.local_value() else { return self.restart(cx) };
        let is_deleted = matches!(value, Value::Tombstone(_)) && remote == RivalState::Forgotten;
        let has_backlog = self.local_tracking().has_backlog();
        if (!value.is_readable() || is_deleted) && !has_backlog || cx.faults().drops_fork_loser {
            return self.end_local_home(cx, home);
        }
        if remote == RivalState::Forgotten || !value.is_readable() {
            let version = home.epoch.0;
            return self.persist_loser(cx, home, Value::Tombstone(Tombstone { version }));
        }
        let (id, group) = (self.id.clone(), home.group.clone());
        let request = if remote == RivalState::Live {
            let mut version_vector = match &self.kind {
                HomeOpKind::TransferOut(transfer) => transfer.local_lineage.clone(),
                _ => GroupVersionVector::default(),
            };
            version_vector.observe(&cx.options.group, value.version().unwrap_or_default());
            // Marked as from a lost group, so that the remote value wins regardless of its version.
            let salvaged = SalvagedValue {
                value: value.clone(),
                version_vector,
                recorded_conflict: None,
                from_lost_group: true,
                // The other home has idempotency records of its own.
                carried: Some(CarriedState {
                    tracking: self.local_tracking(),
                    is_complete: true,
                    ..CarriedState::default()
                }),
            };
            GroupRequest::Execute {
                id,
                operation: ObjectOp::Salvage(Box::new(salvaged)),
                idempotency_key: None,
            }
        } else {
            // The response contains the sealed value.
            GroupRequest::QueryOwnership { id, refuse: home.epoch }
        };
        let state = HomeOpState::TransferOut(TransferStage::Fork(ForkStage::CompareValue(home)));
        self.ask_group(cx, state, group, request)
    }

    pub(super) fn on_fork_input(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        stage: ForkStage,
        input: HomeOpInput,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        match (stage, input) {
            (ForkStage::NotifyRival, input) if transfer.rival.is_some() => {
                let result = match into_group_response(input)? {
                    Ok(GroupResponse::Executed(outcome)) => Ok(*outcome),
                    _ => Err(HomeError::TimedOut),
                };
                Some(self.end(None, result))
            }
            (
                ForkStage::ConfirmLocal(home, remote),
                HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)),
            ) if self.is_unchanged(&state) => self.yield_to(cx, home, remote),
            (ForkStage::CompareValue(home), input) => match into_group_response(input)? {
                Ok(GroupResponse::Executed(outcome)) => match *outcome {
                    RegisterOutcome::Done => self.end_local_home(cx, home),
                    RegisterOutcome::Concurrent(winner) => self.persist_loser(cx, home, winner),
                    _ => self.restart(cx),
                },
                Ok(GroupResponse::Ownership(remote)) => match remote.sealed {
                    Some(winner) => self.persist_loser(cx, home, winner),
                    None => self.restart(cx),
                },
                _ => self.restart(cx),
            },
            (ForkStage::PersistLoser(home), HomeOpInput::Persisted(true)) => {
                self.end_local_home(cx, home)
            }
            (
                ForkStage::Yield(home),
                HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)),
            ) if matches!(state.ownership.phase, OwnershipPhase::Transferred { .. }) => {
                cx.out.push(HomeEffect::Yielded { id: self.id.clone(), home: home.group.clone() });
                match transfer.sealed {
                    Some(_) => self.release(cx, home.group),
                    None => self.finish_transfer(cx, home.group),
                }
            }
            // For example, the object has changed meanwhile.
            _ => self.restart(cx),
        }
    }

    /// Returns this group's claim and value.
    fn local_value(&self) -> Option<(&HomeClaim, &Value)> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        let sealed = transfer.sealed.as_ref().map(|sealed| &sealed.payload);
        let here = transfer.local_copy.as_deref().map(|(claim, value)| (claim, value));
        sealed.map(|payload| (&payload.from, &payload.value)).or(here)
    }

    fn local_tracking(&self) -> Tracking {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return Tracking::default() };
        transfer.sealed.as_ref().map_or(&transfer.local_tracking, |it| &it.payload.tracking).clone()
    }

    /// Returns whether the register is unchanged since before the other home was found.
    fn is_unchanged(&self, OwnershipState { value, ownership, .. }: &OwnershipState) -> bool {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return false };
        match (&transfer.sealed, transfer.local_copy.as_deref()) {
            (Some(sealed), _) => {
                matches!(&ownership.phase, OwnershipPhase::Sealed { next, .. } if *next == sealed.payload.next)
            }
            (None, Some((here, _))) => ownership.is_home(value) && ownership.epoch == here.epoch,
            (None, None) => false,
        }
    }

    fn persist_loser(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: HomeClaim,
        winner: Value,
    ) -> Option<HomeOpResult> {
        let Some((_, value)) = self.local_value() else { return self.restart(cx) };
        let (id, value, group) = (self.id.clone(), value.clone(), home.group.clone());
        self.transition(HomeOpState::TransferOut(TransferStage::Fork(ForkStage::PersistLoser(
            home,
        ))));
        let (ticket, tracking) = (self.ticket(cx), self.local_tracking());
        cx.out.push(HomeEffect::PersistLoser { ticket, id, value, tracking, winner, home: group });
        None
    }

    fn end_local_home(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: HomeClaim,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        let HomeClaim { epoch: next, group: to } = home.clone();
        let change = match (&transfer.sealed, transfer.local_copy.as_deref()) {
            (Some(sealed), _) => OwnershipChange::Leave { of: sealed.payload.next, to, next },
            (None, Some((here, value))) => {
                let version = value.version().unwrap_or_default();
                let (position, tracking) =
                    (value.position_version(), transfer.local_tracking.clone());
                OwnershipChange::Yield { of: here.epoch, version, to, next, position, tracking }
            }
            (None, None) => return self.restart(cx),
        };
        let stage = TransferStage::Fork(ForkStage::Yield(home));
        self.execute_local(cx, HomeOpState::TransferOut(stage), RegisterOp::ChangeOwnership(change))
    }
}
