//! Outgoing transfer: hands an object to another group (home rules 4, 7 and 8). The register is
//! sealed first; from then on any member can complete the transfer.

use super::{
    HomeOp, HomeOpContext, HomeOpInput, HomeOpKind, HomeOpResult, HomeOpState,
    directory::Failure,
    fork::{ForkStage, RivalState},
    into_group_response,
    lookup_state::FoundCopy,
};
use crate::{
    home::{
        GroupName, HomeEpoch, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp, TransferPayload},
        holder_message::HomeClaim,
    },
    model::time::UnixMs,
    register::{GroupVersionVector, RegisterOp, RegisterOutcome, Value},
    trigger::Tracking,
};

/// Number of refusals by the target after which a transfer is abandoned.
const REFUSALS_MAX: u32 = 8;

/// State of an outgoing transfer.
#[derive(Debug, Clone, Default)]
pub(in crate::home) struct Transfer {
    /// The requested target; `None` only completes a transfer that has already begun.
    pub(super) target: Option<GroupName>,
    /// Whether this group must be the home at the start. Otherwise the home is looked up.
    must_be_local: bool,
    pub(super) sealed: Option<SealedTransfer>,
    refusals: u32,
    /// Whether the target has responded to a probe.
    pub(super) is_target_reachable: bool,
    /// The local claim and value at the time of the probe.
    pub(super) local_copy: Option<Box<(HomeClaim, Value)>>,
    /// The writes of other groups that this value includes.
    pub(super) local_lineage: GroupVersionVector,
    /// Its events and pending positions.
    pub(super) local_tracking: Tracking,
    /// Set for a fork check instead of a transfer: another group's claim, which may or may not be
    /// that of a home (home rule 18).
    pub(super) rival: Option<HomeClaim>,
    /// Whether the rival has published the object, and so certainly was its home.
    pub(super) was_rival_home: bool,
}

/// The content of a sealed register.
#[derive(Debug, Clone)]
pub(super) struct SealedTransfer {
    pub to: GroupName,
    at: UnixMs,
    pub payload: TransferPayload,
}

/// The step that an outgoing transfer waits for.
#[derive(Debug)]
pub(super) enum TransferStage {
    /// The local register is being sealed or read.
    Seal,
    /// The target's ownership is being queried, before anything is sealed.
    Probe,
    /// The target is installing the object.
    Install,
    /// The local register is recording the new home.
    Leave { home: GroupName, next: HomeEpoch },
    /// The target is releasing its receipt. The object may live in a third group by now.
    Release { home: GroupName },
    /// Fork resolution (home rule 18).
    Fork(ForkStage),
}

impl Transfer {
    /// Returns a requested transfer of an object whose home is this group.
    pub fn from_local(to: GroupName) -> Self {
        Self { target: Some(to), must_be_local: true, ..Self::default() }
    }

    /// Returns a check of whether a local object has a second home.
    pub fn fork_check(rival: HomeClaim, was_rival_home: bool) -> Self {
        Self { rival: Some(rival.clone()), was_rival_home, ..Self::from_local(rival.group) }
    }

    /// Returns whether the target has refused too often or is gone.
    fn should_give_up(&self, cx: &HomeOpContext<'_>, to: &GroupName) -> bool {
        self.refusals >= REFUSALS_MAX || cx.is_gone(to)
    }

    /// Returns whether the table lists this group and the target. No object is sealed before that,
    /// since only a listed group can end or be declared lost.
    fn is_listed(&self, cx: &HomeOpContext<'_>) -> bool {
        cx.is_listed() && self.target.as_ref().is_some_and(|to| cx.lists(to))
    }

    /// Returns the claim under which the object was sealed.
    pub fn base(&self) -> Option<&HomeClaim> {
        self.sealed.as_ref().map(|sealed| &sealed.payload.from)
    }

    /// Returns the home epoch reserved for the target.
    pub fn next(&self) -> Option<HomeEpoch> {
        self.sealed.as_ref().map(|sealed| sealed.payload.next)
    }
}

impl HomeOp {
    /// Starts transferring an object that this group may have.
    pub(super) fn begin_transfer(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        operation: ObjectOp,
    ) -> Option<HomeOpResult> {
        let ObjectOp::Transfer { to } = operation else { return self.restart(cx) };
        self.kind = HomeOpKind::TransferOut(Transfer { target: Some(to), ..Transfer::default() });
        self.seal(cx)
    }

    /// Returns whether this operation is the transfer sealed for epoch `next`.
    pub(super) fn is_transferring(&self, next: HomeEpoch) -> bool {
        matches!(&self.kind, HomeOpKind::TransferOut(transfer) if transfer.next() == Some(next))
    }

    /// Continues once both the target and the directory have responded.
    pub(super) fn on_ready_to_seal(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &mut self.kind else { return None };
        if !transfer.is_listed(cx) {
            return self.retry_or_fail(cx, Failure::transient(HomeError::NotJoined));
        }
        transfer.is_target_reachable = true;
        self.seal(cx)
    }

    /// Seals the local register once the target is known to be reachable; until then only reads its
    /// state.
    pub(super) fn seal(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &mut self.kind else { return None };
        transfer.sealed = None;
        let own = &cx.options.group;
        let to =
            transfer.target.clone().filter(|to| *to != *own && !transfer.should_give_up(cx, to));
        let change = match to {
            Some(to) if transfer.is_target_reachable && !cx.faults().transfers_unsealed => {
                let top = Some(self.lookup_state.local_top.0);
                let next = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
                OwnershipChange::Seal { to, next, at: cx.now.wall }
            }
            _ => OwnershipChange::Refuse { epoch: HomeEpoch::NONE },
        };
        self.execute_local(
            cx,
            HomeOpState::TransferOut(TransferStage::Seal),
            RegisterOp::ChangeOwnership(change),
        )
    }

    pub(super) fn on_transfer_input(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        stage: TransferStage,
        input: HomeOpInput,
    ) -> Option<HomeOpResult> {
        match (stage, input) {
            (
                TransferStage::Seal,
                HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)),
            ) => self.on_sealed(cx, *state),
            (TransferStage::Probe, input) => match (into_group_response(input)?, &mut self.kind) {
                (Ok(GroupResponse::Ownership(remote)), HomeOpKind::TransferOut(transfer)) => {
                    // A check of a mere claim never moves the object.
                    transfer.is_target_reachable = (transfer.rival.is_none()
                        || transfer.was_rival_home)
                        && transfer.is_listed(cx);
                    self.on_probe_response(cx, &remote)
                }
                (_, HomeOpKind::TransferOut(Transfer { target: Some(to), .. })) => {
                    let group = to.clone();
                    Some(self.end(None, Err(HomeError::GroupUnreachable { group })))
                }
                _ => self.restart(cx),
            },
            (TransferStage::Install, input) => match into_group_response(input)? {
                Ok(GroupResponse::Installed) => {
                    let HomeOpKind::TransferOut(Transfer { sealed: Some(sealed), .. }) = &self.kind
                    else {
                        return self.restart(cx);
                    };
                    let (to, next) = (sealed.to.clone(), sealed.payload.next);
                    self.leave_to(cx, &to, next)
                }
                Ok(GroupResponse::Refused) if cx.faults().unsealed_unclaimed => {
                    self.unseal_without_claim(cx)
                }
                Err(_) if cx.faults().timeout_unseals => self.unseal_without_claim(cx),
                Ok(GroupResponse::Refused) => self.unseal(cx),
                _ => self.back_off(cx, HomeOpState::TransferOut(TransferStage::Install)),
            },
            (
                TransferStage::Leave { home, .. },
                HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)),
            ) => {
                let has_left = matches!(&state.ownership.phase, OwnershipPhase::Transferred { .. });
                cx.stats.transfers += u64::from(has_left);
                if has_left { self.release(cx, home) } else { self.restart(cx) }
            }
            (TransferStage::Release { home }, input) => match into_group_response(input)? {
                Ok(_) => self.finish_transfer(cx, home),
                Err(_) => {
                    self.back_off(cx, HomeOpState::TransferOut(TransferStage::Release { home }))
                }
            },
            (TransferStage::Fork(stage), input) => self.on_fork_input(cx, stage, input),
            // A round on the local register failed.
            _ => self.restart(cx),
        }
    }

    /// Resumes a stage after a backoff.
    pub(super) fn resume_transfer(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        stage: TransferStage,
    ) -> Option<HomeOpResult> {
        match stage {
            TransferStage::Seal | TransferStage::Probe | TransferStage::Fork(_) => self.seal(cx),
            TransferStage::Install => self.install(cx),
            TransferStage::Leave { home, next } => self.leave_to(cx, &home, next),
            TransferStage::Release { home } => self.release(cx, home),
        }
    }

    /// Decides the next step from the local register's ownership state.
    fn on_sealed(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: OwnershipState,
    ) -> Option<HomeOpResult> {
        let own = cx.options.group.clone();
        let OwnershipState {
            value,
            ownership,
            idempotency_records,
            version_vector,
            tracking,
            writes,
        } = state;
        self.lookup_state.observe_local_top(ownership.top);
        let HomeOpKind::TransferOut(transfer) = &mut self.kind else { return None };
        let is_in_transfer = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        if transfer.target.is_none() && !is_in_transfer && !ownership.receipts.is_empty() {
            self.kind = HomeOpKind::ReleaseReceipts(ownership.receipts);
            return self.query_source(cx);
        }
        let is_home = ownership.is_home(&value);
        let (to, next, at) = match ownership.phase.clone() {
            OwnershipPhase::Sealed { to, next, at } => (to, next, at),
            OwnershipPhase::Open if is_home => {
                if transfer.target.as_ref().is_none_or(|target| *target == own) {
                    return Some(self.end(Some(own), Ok(RegisterOutcome::Done)));
                }
                let to = transfer.target.clone()?;
                let claim = HomeClaim { epoch: ownership.epoch, group: own.clone() };
                let ended = transfer.rival.clone().filter(|_| cx.env.has_ended(&to));
                if let Some(rival) = ended.filter(|rival| transfer.was_rival_home && *rival > claim)
                {
                    // The ended rival's object was deleted or transferred since, and the holders
                    // follow that outcome.
                    transfer.local_tracking = tracking;
                    transfer.local_copy = Some(Box::new((claim, value)));
                    return self.confirm_fork(cx, rival, RivalState::Forgotten);
                }
                if transfer.should_give_up(cx, &to) {
                    return Some(
                        self.end(Some(own), Err(HomeError::TransferRefused { group: to })),
                    );
                }
                if !transfer.is_target_reachable {
                    transfer.local_lineage = version_vector;
                    transfer.local_tracking = tracking;
                    transfer.local_copy = Some(Box::new((claim, value)));
                    let query = GroupRequest::QueryOwnership {
                        id: self.id.clone(),
                        refuse: HomeEpoch::NONE,
                    };
                    return self.ask_group(
                        cx,
                        HomeOpState::TransferOut(TransferStage::Probe),
                        to,
                        query,
                    );
                }
                if !cx.faults().transfers_unsealed {
                    // The epoch was too low, or another member sealed and unsealed the register
                    // meanwhile.
                    return self.back_off(cx, HomeOpState::TransferOut(TransferStage::Seal));
                }
                let top = Some(ownership.top.0);
                let next = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
                (to, next, cx.now.wall)
            }
            OwnershipPhase::Open | OwnershipPhase::Transferred { .. } => {
                // This group is not the home.
                if let Some(to) = transfer.target.clone().filter(|_| !transfer.must_be_local) {
                    self.kind = HomeOpKind::Object(ObjectOp::Transfer { to });
                    return self.on_not_home(cx, &own, None, &ownership, None);
                }
                let ended = Ok(RegisterOutcome::NotHome(Box::new(ownership)));
                return Some(self.end(None, ended));
            }
        };
        let from = HomeClaim { epoch: ownership.epoch, group: own };
        let payload = TransferPayload {
            id: self.id.clone(),
            from,
            next,
            value,
            idempotency_records,
            version_vector,
            tracking,
            writes: Box::new(writes),
        };
        transfer.sealed = Some(SealedTransfer { to, at, payload });
        self.install(cx)
    }

    /// Sends the object to the target. Retried until the target responds.
    fn install(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(Transfer { sealed: Some(sealed), .. }) = &self.kind else {
            return self.restart(cx);
        };
        let (to, payload) = (sealed.to.clone(), Box::new(sealed.payload.clone()));
        if cx.is_gone(&to) {
            return self.unseal(cx);
        }
        let request = GroupRequest::Install(payload);
        self.ask_group(cx, HomeOpState::TransferOut(TransferStage::Install), to, request)
    }

    /// Starts unsealing after the target refused or was lost. The object stays here unless another
    /// group has adopted it meanwhile (home rule 7).
    fn unseal(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(Transfer { sealed: Some(sealed), refusals, .. }) =
            &mut self.kind
        else {
            return self.restart(cx);
        };
        *refusals += 1;
        if let Some(lost) = cx.env.lost_at(&sealed.to) {
            self.lookup_state.record_lost_group(&sealed.to, lost.max(sealed.at));
            self.lookup_state.copies.push(FoundCopy::from_payload(&sealed.payload, cx.now.wall));
        }
        self.lookup(cx)
    }

    /// Planted bug: unseals the object without consulting the directory.
    fn unseal_without_claim(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let top = Some(self.lookup_state.top());
        let epoch = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
        self.commit_claim(cx, epoch)
    }

    /// Records in the local register that the object lives in another group.
    pub(super) fn leave_to(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: &GroupName,
        next: HomeEpoch,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(Transfer { sealed: Some(sealed), .. }) = &self.kind else {
            return self.restart(cx);
        };
        let stage = TransferStage::Leave { home: home.clone(), next };
        let leave = OwnershipChange::Leave { of: sealed.payload.next, to: home.clone(), next };
        self.execute_local(cx, HomeOpState::TransferOut(stage), RegisterOp::ChangeOwnership(leave))
    }

    /// Acknowledges the transfer to the target, which then drops its receipt (home rule 8).
    pub(super) fn release(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: GroupName,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(Transfer { sealed: Some(sealed), .. }) = &self.kind else {
            return self.restart(cx);
        };
        let (to, epoch) = (sealed.to.clone(), sealed.payload.next);
        if cx.is_gone(&to) {
            return self.finish_transfer(cx, home);
        }
        let receipt = TransferReceipt { from: cx.options.group.clone(), epoch };
        let request = GroupRequest::Release { id: self.id.clone(), receipt };
        self.ask_group(cx, HomeOpState::TransferOut(TransferStage::Release { home }), to, request)
    }

    /// Completes the operation after the object has left this group.
    pub(super) fn finish_transfer(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        home: GroupName,
    ) -> Option<HomeOpResult> {
        let HomeOpKind::TransferOut(transfer) = &self.kind else { return None };
        match transfer.target.clone() {
            // The completed transfer was an earlier one, with another target.
            Some(target) if target != home && transfer.must_be_local => self.seal(cx),
            Some(target) if target != home => {
                self.kind = HomeOpKind::Object(ObjectOp::Transfer { to: target });
                self.try_at(cx, home)
            }
            _ => Some(self.end(Some(home), Ok(RegisterOutcome::Done))),
        }
    }
}
