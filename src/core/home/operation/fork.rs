//! Two homes of one object: what must not be, and can be all the same. Two groups were alone when it was born in each of them, or more holders
//! were replaced at once than claims bear. The home with the lower entry ends (home rule 18). What it has is shown to the other one first: if
//! that one does not know it, it goes to the lost-and-found.

use super::{
    HomeOp, HomeOpContext, HomeOpInput, HomeOpKind, HomeOpResult, HomeOpState, into_group_response,
    transfer_out::TransferStage,
};
use crate::{
    home::{
        GroupName, HomeEpoch, OwnershipChange, OwnershipPhase, OwnershipState,
        event::HomeEffect,
        group_message::{GroupRequest, GroupResponse, ObjectOp, OwnershipStatus},
        holder_message::HomeClaim,
    },
    register::{GroupVersionVector, RegisterOp, RegisterOutcome, SalvagedValue, Tombstone, Value},
};

/// What the end of one of two homes waits for. Each names the home that goes before.
#[derive(Debug)]
pub(super) enum ForkStage {
    /// The other home is the lower one: its group is to find that out.
    NotifyRival,
    /// The own register is to say whether it still has the object: then there were two homes at the same time, for certain.
    ConfirmLocal(HomeClaim, RivalState),
    /// The other home is to say whether it knows the value.
    CompareValue(HomeClaim),
    /// The value is to be kept.
    PersistLoser(HomeClaim),
    /// The own register is to end.
    Yield(HomeClaim),
}

/// What has become of a home that goes before this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RivalState {
    /// The object lives there.
    Live,
    /// It is on its way from there.
    Sealed,
    /// It was deleted there, and forgotten.
    Forgotten,
}

impl HomeOp {
    /// The group where the object is to go says how its own register stands.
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
        let rival = transfer.rival.clone().filter(|rival| rival > here);
        let is_higher = theirs > *here;
        match &remote.ownership.phase {
            _ if remote.is_home && is_higher => self.confirm_fork(cx, theirs, RivalState::Live),
            _ if remote.is_home => self.notify_rival(cx, to),
            // A lower one that is sealed may be where the object came from.
            OwnershipPhase::Sealed { .. } if is_higher => {
                self.confirm_fork(cx, theirs, RivalState::Sealed)
            }
            OwnershipPhase::Open if rival.is_some() => {
                self.confirm_fork(cx, rival?, RivalState::Forgotten)
            }
            _ if transfer.rival.is_some() => Some(self.end(None, Ok(RegisterOutcome::Done))),
            _ => {
                transfer.is_target_reachable = true;
                self.seal(cx)
            }
        }
    }

    /// What is sealed here lives in another group. Either others have taken it over from the group that was to have it, or there were two
    /// homes.
    pub(super) fn on_home_elsewhere(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        epoch: HomeEpoch,
    ) -> Option<HomeOpResult> {
        let theirs = HomeClaim { epoch, group: group.clone() };
        match self.sealed_claim_for_live_target(cx) {
            Some(here) if theirs > *here => self.confirm_fork(cx, theirs, RivalState::Live),
            Some(_) => self.notify_rival(cx, group.clone()),
            None => self.leave_to(cx, group, epoch),
        }
    }

    /// Looks whether the object is still here, now that another home is known that goes before this one.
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

    /// Tells whether another group has sealed the object under a higher entry than this one has, though nobody can have taken it over.
    pub(super) fn is_outranked(&self, cx: &HomeOpContext<'_>, theirs: &HomeClaim) -> bool {
        self.sealed_claim_for_live_target(cx).is_some_and(|here| theirs > here)
    }

    /// Returns the entry under which the object was sealed here, if the group that was to have it can be asked.
    fn sealed_claim_for_live_target(&self, cx: &HomeOpContext<'_>) -> Option<&HomeClaim> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        let sealed = transfer.sealed.as_ref().filter(|sealed| !cx.is_gone(&sealed.to))?;
        Some(&sealed.payload.from)
    }

    /// Has a group end its home, which is the lower one: it finds that out when it is to move the object here.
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

    /// Ends this group's home for another one, which knows the value, or is told.
    fn yield_to(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: HomeClaim,
        remote: RivalState,
    ) -> Option<HomeOpResult> {
        let Some((_, value)) = self.local_value() else { return self.restart(cx) };
        let is_deleted = matches!(value, Value::Tombstone(_)) && remote == RivalState::Forgotten;
        if !value.is_readable() || is_deleted || cx.faults().drops_fork_loser {
            return self.end_local_home(cx, home);
        }
        if remote == RivalState::Forgotten {
            let version = home.epoch.0;
            return self.persist_loser(cx, home, Value::Tombstone(Tombstone { version }));
        }
        let (id, group) = (self.id.clone(), home.group.clone());
        let request = if remote == RivalState::Live {
            let mut version_vector = GroupVersionVector::default();
            version_vector.observe(&cx.options.group, value.version().unwrap_or_default());
            // What is there stays, whatever its version.
            let salvaged = SalvagedValue {
                value: value.clone(),
                version_vector,
                recorded_conflict: None,
                from_lost_group: true,
            };
            GroupRequest::Execute {
                id,
                operation: ObjectOp::Salvage(Box::new(salvaged)),
                idempotency_key: None,
            }
        } else {
            // It says what is on its way from there.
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
            (ForkStage::NotifyRival, _) if transfer.rival.is_some() => {
                Some(self.end(None, Ok(RegisterOutcome::Done)))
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
            // The object has changed since, say.
            _ => self.restart(cx),
        }
    }

    /// Returns what this group has of the object, and under which entry.
    fn local_value(&self) -> Option<(&HomeClaim, &Value)> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        let sealed = transfer.sealed.as_ref().map(|sealed| &sealed.payload);
        let here = transfer.local_copy.as_deref().map(|(claim, value)| (claim, value));
        sealed.map(|payload| (&payload.from, &payload.value)).or(here)
    }

    /// Tells whether the register stands as it did before another home was found.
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
        let ticket = self.ticket(cx);
        cx.out.push(HomeEffect::PersistLoser { ticket, id, value, winner, home: group });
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
                OwnershipChange::Yield { of: here.epoch, version, to, next }
            }
            (None, None) => return self.restart(cx),
        };
        let stage = TransferStage::Fork(ForkStage::Yield(home));
        self.execute_local(cx, HomeOpState::TransferOut(stage), RegisterOp::ChangeOwnership(change))
    }
}
