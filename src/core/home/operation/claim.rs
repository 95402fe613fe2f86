//! Claim phase: makes this group an object's home once the directory has granted it (home rule 5).

use super::{
    HomeOp, HomeOpContext, HomeOpKind, HomeOpResult, HomeOpState,
    directory::{DirectoryPurpose, Failure},
};
use crate::{
    home::{
        Adopted, GroupName, HomeEpoch, OwnershipChange,
        directory::{EntryOp, Homes, LISTED_CLAIMS_MAX},
        event::{Adoption, FoundValue, GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp, OwnershipStatus},
        holder_message::HomeClaim,
    },
    model::{change::Change, object::ObjectId, time::UnixMs},
    register::{RegisterOp, RegisterOutcome, Value, state::intent::TransactionStep},
};

/// Number of attempts to find a group that creates an object for this one.
const HOSTS_TRIED_MAX: u32 = 2;
/// Number of times that a create may be forwarded. Groups with different views can each take the
/// other for the host (home rule 19).
const HOPS_MAX: u8 = 3;

impl HomeOp {
    /// Claims an epoch above all known epochs and versions of the object, unless another group is
    /// to host it.
    pub(super) fn claim(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let operation = match &self.kind {
            HomeOpKind::Object(operation) => Some(operation.clone()),
            _ => None,
        };
        // A draining group creates no objects, and neither does one that is too small.
        let required =
            cx.env.successor().or_else(|| full_sized_host(cx, &self.id, operation.as_ref()?));
        let is_required = required.is_some();
        let host = required.or_else(|| self.preferred_host(cx));
        if let Some((operation, group)) = operation.zip(host) {
            if self.hops >= HOPS_MAX {
                return self.fail(cx, HomeError::TransferRefused { group });
            }
            self.may_have_applied = !operation.is_repeatable();
            let request = GroupRequest::ExecuteOrCreate {
                id: self.id.clone(),
                operation,
                idempotency_key: self.idempotency_key,
                hops: self.hops + 1,
            };
            let state = HomeOpState::Host { group: group.clone(), is_required };
            return self.ask_group(cx, state, group, request);
        }
        let top = Some(self.lookup_state.top());
        let epoch = HomeEpoch(cx.clock.tick_above(cx.now.wall, top, cx.now.skew));
        self.claim_epoch(cx, epoch)
    }

    /// Returns the group to which the object to be created belongs, at most once per operation.
    /// Skips a group that may not host new objects.
    fn preferred_host(&mut self, cx: &HomeOpContext<'_>) -> Option<GroupName> {
        let HomeOpKind::Object(operation) = &self.kind else { return None };
        if self.is_host_chosen || self.lookup_state.lost.is_some() {
            return None;
        }
        let host = cx.env.host_for(&self.id, operation.position())?;
        self.is_host_chosen = true;
        let is_known = |group: &GroupName| {
            *group != cx.options.group
                && !cx.is_gone(group)
                && !cx.unreachable.is_backing_off(cx.now.monotonic, group)
                && !self.skips(cx, group)
                && cx.table().is_some_and(|table| table.can_host(group))
        };
        Some(host).filter(is_known)
    }

    /// Handles the response to [`GroupRequest::ExecuteOrCreate`].
    pub(super) fn on_host_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        is_required: bool,
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        cx.record_reachability(group, response.is_ok());
        match response {
            Ok(GroupResponse::Executed(ended))
                if !matches!(*ended, RegisterOutcome::NotHome(_)) =>
            {
                // Unless the host created the object, its home may be any group.
                let is_created = matches!(
                    *ended,
                    RegisterOutcome::Written { created: true, .. }
                        | RegisterOutcome::Incremented { created: true, .. }
                ) || matches!(&*ended, RegisterOutcome::Moved(it) if it.results.iter().any(|it| it.is_created()));
                Some(self.end(is_created.then(|| group.clone()), Ok(*ended)))
            }
            // The request had no effect. Any group can be the home, so create the object here; it
            // settles later.
            Ok(GroupResponse::Failed(_)) | Err(GroupRpcError::NotDelivered) if !is_required => {
                self.may_have_applied = false;
                self.claim(cx)
            }
            // Another host may respond.
            Err(GroupRpcError::NotDelivered) if self.attempts < HOSTS_TRIED_MAX => {
                self.may_have_applied = false;
                self.retry_or_fail(
                    cx,
                    Failure::transient(HomeError::GroupUnreachable { group: group.clone() }),
                )
            }
            response => self.on_group_response(cx, group, None, response),
        }
    }

    pub(super) fn claim_epoch(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        epoch: HomeEpoch,
    ) -> Option<HomeOpResult> {
        if self.lookup_state.resolved.len() > LISTED_CLAIMS_MAX {
            return self.fail(cx, HomeError::TooManyClaims);
        }
        let faults = cx.faults();
        let is_unclaimed = match &self.kind {
            HomeOpKind::Object(_) => faults.creates_unclaimed && self.lookup_state.lost.is_none(),
            HomeOpKind::TransferIn(_) => faults.arrives_unclaimed,
            _ => false,
        };
        if is_unclaimed {
            return self.commit_claim(cx, epoch);
        }
        if !cx.is_listed() {
            return self.on_directory_failed(cx, Failure::transient(HomeError::NotJoined), false);
        }
        let claim = EntryOp::Claim {
            claim: HomeClaim { epoch, group: cx.options.group.clone() },
            base: self.base(),
            resolved: self.lookup_state.resolved.clone(),
            deleted: self.lookup_state.deleted,
            may_be_home: self.lookup_state.has_skipped_local,
        };
        self.ask_directory(cx, DirectoryPurpose::Claim(epoch), claim)
    }

    /// Returns the claim of the object's last home, if a seal proves it.
    pub(super) fn base(&self) -> Option<HomeClaim> {
        match &self.kind {
            HomeOpKind::TransferOut(transfer) => transfer.base().cloned(),
            HomeOpKind::TransferIn(payload) => Some(payload.from.clone()),
            _ => None,
        }
    }

    /// Handles the denial of a claim, which shows the object's entry.
    pub(super) fn on_denied(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        homes: Homes,
    ) -> Option<HomeOpResult> {
        cx.stats.claims_denied += 1;
        let has_own_claim = homes.claims.iter().any(|claim| claim.group == cx.options.group);
        if std::mem::take(&mut self.lookup_state.has_skipped_local) && has_own_claim {
            return self.begin(cx);
        }
        match self.kind {
            HomeOpKind::TransferIn(_) => self.refuse_arrival(cx),
            // The denial of the first claim saves a lookup.
            HomeOpKind::Object(_)
                if self.attempts == 0 && self.lookup_state.resolved.is_empty() =>
            {
                self.attempts = 1;
                self.lookup.get_or_insert((cx.now.monotonic, 1));
                self.on_entry(cx, homes)
            }
            _ => self.restart(cx),
        }
    }

    /// Marks a register operation as depending on the last grant (network rule 6).
    pub(super) fn with_grant(&self, operation: RegisterOp) -> RegisterOp {
        match self.lookup_state.grant {
            Some(table) => RegisterOp::Granted { table, operation: Box::new(operation) },
            None => operation,
        }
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
                let aging_time = match cx.table() {
                    _ if faults.adopts_any_age => UnixMs(0),
                    Some(table) => table.aging_time(cx.now.wall),
                    None => cx.now.wall,
                };
                let (value, adopted, tracking) =
                    self.lookup_state.value_to_adopt(aging_time, faults.adopts_any_copy);
                RegisterOp::ChangeOwnership(OwnershipChange::Adopt {
                    epoch,
                    value,
                    adopted,
                    of,
                    tracking,
                })
            }
            HomeOpKind::Object(operation) => {
                let Some(mut operation) = operation.to_register_op() else {
                    return self.restart(cx);
                };
                if let RegisterOp::Transaction(step) = &mut operation
                    && let TransactionStep::Lock(request) = &mut **step
                {
                    request.last_delete = self.lookup_state.deleted;
                }
                if let RegisterOp::Change(Change::Moves(moves)) = &mut operation {
                    moves.last_delete = self.lookup_state.deleted;
                }
                self.may_have_applied = operation.is_at_most_once();
                RegisterOp::Create { epoch, operation: Box::new(operation) }
            }
            _ => {
                let Some(of) = of else { return self.restart(cx) };
                RegisterOp::ChangeOwnership(OwnershipChange::Unseal { of, epoch })
            }
        };
        self.execute_local(cx, HomeOpState::CommitClaim, self.with_grant(operation))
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
                match adopted {
                    Some(adopted) => self.record_adoption(cx, adopted, &state.value),
                    None => self.begin(cx),
                }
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

    /// Adds the object to the report on its lost group, before the requested operation runs.
    fn record_adoption(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        adopted: Adopted,
        value: &Value,
    ) -> Option<HomeOpResult> {
        let state = &self.lookup_state;
        let is_deleted =
            adopted.epoch != HomeEpoch::NONE || state.deleted >= Some(state.highest().0);
        let found = match value {
            Value::Live(_) => FoundValue::Whole,
            Value::Unrecoverable(_) => FoundValue::Pointer,
            _ if is_deleted => FoundValue::Deleted,
            _ => FoundValue::Nothing,
        };
        let lost = state.lost_group.clone().unwrap_or_else(|| adopted.group.clone());
        let adoption = Adoption { id: self.id.clone(), lost, epoch: state.claimed, found };
        self.adopted = Some(adopted);
        self.transition(HomeOpState::RecordAdoption);
        let ticket = self.ticket(cx);
        cx.out.push(HomeEffect::Adopted { ticket, adoption });
        None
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
        if OwnershipStatus::from_state(*state).has_refused(*epoch) {
            let claim = HomeClaim { epoch: *epoch, group: cx.options.group.clone() };
            self.lookup_state.refused.push(claim);
            self.revoke_claims(cx);
        }
        Some(HomeOpResult::Background)
    }
}

/// Returns the group that creates an object for this one, if this one is too small (network rule
/// 11): the planned or else the nearest full-sized one, preferring those that respond.
fn full_sized_host(
    cx: &HomeOpContext<'_>,
    id: &ObjectId,
    operation: &ObjectOp,
) -> Option<GroupName> {
    let (table, own) = (cx.table().filter(|_| cx.env.is_undersized())?, &cx.options.group);
    let site = table.entry(own).and_then(|entry| entry.info.as_ref()).map(|info| info.site);
    let near = operation.position().or(site).unwrap_or_default();
    let groups =
        table.live_groups().filter_map(|(group, entry)| Some((group, entry.info.as_ref()?)));
    let hosts = groups.filter(|(group, it)| *group != own && it.is_full_sized() && !it.is_draining);
    let planned = cx.env.host_for(id, operation.position());
    let ranked = hosts.map(|(group, info)| {
        let distance = info.world.geometry.distance_squared(near, info.site);
        let is_silent = cx.unreachable.is_backing_off(cx.now.monotonic, group);
        ((is_silent, planned.as_ref() != Some(group)), distance, group)
    });
    ranked.min_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))).map(|(.., group)| group.clone())
}
