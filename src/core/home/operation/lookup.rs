//! Home lookup (home rule 10): follows the local register's forwarding pointer, the cached home, or
//! the claims that the directory reports.

use std::mem;

use super::{
    HomeOp, HomeOpContext, HomeOpKind, HomeOpResult, HomeOpState, Transfer,
    directory::{DirectoryPurpose, Failure},
    fork::RivalState,
    lookup_state::FoundCopy,
};
use crate::{
    home::{
        GroupName, HomeEpoch, Ownership, OwnershipChange, OwnershipPhase,
        directory::{EntryOp, Homes},
        event::GroupRpcError,
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder::RECORD_TTL_MS,
        holder_message::{HomeClaim, PublishedObject},
        known_peers::closest_among,
        overlay_read::REQUIRED_NODES,
    },
    model::{change::WriteRefusal, hlc},
    register::{
        RegisterOp, RegisterOutcome, Tombstone, Value,
        state::intent::{OperationRefusal, RefusalCause, StepOutcome, TransactionStep},
    },
};

/// Index of the claim being queried, and whether this is the final pass. `None` outside such a
/// pass.
type QueryCursor = Option<(usize, bool)>;

/// Returns whether a group has done nothing, because too few of its members respond.
fn lacks_quorum(response: &GroupResponse) -> bool {
    match response {
        GroupResponse::Failed(refusal) => matches!(refusal, HomeError::Busy),
        GroupResponse::Executed(outcome) => {
            matches!(**outcome, RegisterOutcome::NoQuorum { .. } | RegisterOutcome::NotReady)
        }
        _ => false,
    }
}

impl HomeOp {
    /// Sends the operation to the presumed home.
    pub(super) fn try_at(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: GroupName,
    ) -> Option<HomeOpResult> {
        if group != cx.options.group && cx.is_gone(&group) {
            if cx.env.has_ended(&group) {
                // The forwarding pointer is a dead end.
                self.lookup_state.dead_end =
                    self.lookup_state.dead_end.max(self.lookup_state.forwarded);
            }
            return self.lookup(cx);
        }
        self.send_to_group(cx, HomeOpState::TryHome(group.clone()), group, None)
    }

    /// Sends the operation to a group, or queries its ownership and has it refuse the epoch
    /// `refuse`.
    fn send_to_group(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        group: GroupName,
        refuse: Option<HomeEpoch>,
    ) -> Option<HomeOpResult> {
        if self.skips(cx, &group) {
            let cursor = match state {
                HomeOpState::QueryGroup { at, is_last } => Some((at, is_last)),
                _ => None,
            };
            self.is_cache_hit = false;
            return self.on_no_response(cx, &group, cursor, GroupRpcError::NotDelivered);
        }
        let is_own = group == cx.options.group;
        let operation = match (&self.kind, refuse) {
            (HomeOpKind::Object(operation), None) => operation.clone(),
            (_, refuse) if is_own => {
                let refuse = OwnershipChange::Refuse { epoch: refuse.unwrap_or_default() };
                return self.execute_local(cx, state, RegisterOp::ChangeOwnership(refuse));
            }
            (_, refuse) => {
                let refuse = refuse.unwrap_or_default();
                let request = GroupRequest::QueryOwnership { id: self.id.clone(), refuse };
                return self.ask_group(cx, state, group, request);
            }
        };
        if !is_own {
            self.may_have_applied = !operation.is_repeatable();
            let request = GroupRequest::Execute {
                id: self.id.clone(),
                operation,
                idempotency_key: self.idempotency_key,
            };
            return self.ask_group(cx, state, group, request);
        }
        match operation.to_register_op() {
            Some(operation) => {
                self.may_have_applied = operation.is_at_most_once();
                self.execute_local(cx, state, operation)
            }
            None => self.begin_transfer(cx, operation),
        }
    }

    pub(super) fn on_group_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        cursor: QueryCursor,
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        // An unlisted group without a quorum is skipped, like one that does not respond.
        let is_optional = cursor.is_some_and(|(at, _)| self.is_optional(at));
        // So is the group of a hint or a pointer: the object may have left it (home rule 1).
        let is_presumed = cursor.is_none()
            && *group != cx.options.group
            && !self.lookup_state.saw_unreachable
            && matches!(self.kind, HomeOpKind::Object(_))
            && matches!(&response, Ok(GroupResponse::Executed(_)));
        let response = match response {
            Ok(response) if (is_optional || is_presumed) && lacks_quorum(&response) => {
                Err(GroupRpcError::NotDelivered)
            }
            response => response,
        };
        cx.record_reachability(group, response.is_ok());
        cx.stats.redirects += u64::from(*group != cx.options.group && is_redirect(&response));
        if mem::take(&mut self.is_cache_hit) && !self.may_be_done(&response) {
            self.may_have_applied = false;
            return self.begin(cx);
        }
        match response {
            Ok(GroupResponse::Executed(outcome)) => match *outcome {
                RegisterOutcome::NotHome(ownership) => {
                    self.may_have_applied = false;
                    self.on_not_home(cx, group, cursor, &ownership, None)
                }
                // A round on the local register failed.
                _ if matches!(self.kind, HomeOpKind::TransferOut(_)) => self.restart(cx),
                outcome => Some(self.end(Some(group.clone()), Ok(outcome))),
            },
            Ok(GroupResponse::Ownership(state)) if state.is_home => {
                self.on_home_found(cx, group, &state.ownership)
            }
            Ok(GroupResponse::Ownership(state)) => {
                let claim = cursor.and_then(|(at, _)| self.lookup_state.claims.get(at));
                let refused = claim.filter(|it| state.has_refused(it.epoch) && !is_implied(cx, it));
                self.lookup_state.refused.extend(refused.cloned());
                self.on_not_home(cx, group, cursor, &state.ownership, state.sealed)
            }
            Ok(GroupResponse::Failed(refusal)) => {
                self.may_have_applied = false;
                match refusal {
                    HomeError::NotReady | HomeError::NotJoined | HomeError::SlotMoving { .. } => {
                        self.retry_or_fail(cx, Failure::transient(refusal))
                    }
                    // The group has no quorum for the query.
                    HomeError::Busy if cursor.is_some() => {
                        self.fail(cx, HomeError::GroupUnreachable { group: group.clone() })
                    }
                    refusal => self.fail(cx, refusal),
                }
            }
            Ok(
                GroupResponse::Installed
                | GroupResponse::Refused
                | GroupResponse::Directory(_)
                | GroupResponse::Batch(_)
                | GroupResponse::PartialBatch(..),
            ) => self.on_no_response(cx, group, cursor, GroupRpcError::NoResponse),
            Err(silence) => self.on_no_response(cx, group, cursor, silence),
        }
    }

    /// Returns whether the operation has, or may have, taken effect.
    fn may_be_done(&self, response: &Result<GroupResponse, GroupRpcError>) -> bool {
        match response {
            Ok(GroupResponse::Executed(outcome)) => {
                !matches!(**outcome, RegisterOutcome::NotHome(_))
            }
            Ok(_) | Err(GroupRpcError::NotDelivered) => false,
            Err(GroupRpcError::NoResponse) => self.may_have_applied,
        }
    }

    fn on_home_found(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        ownership: &Ownership,
    ) -> Option<HomeOpResult> {
        match self.kind {
            HomeOpKind::TransferOut(_) => self.on_home_elsewhere(cx, group, ownership),
            _ => self.try_at(cx, group.clone()),
        }
    }

    /// Handles an unreachable group, which proves nothing about the object.
    fn on_no_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        cursor: QueryCursor,
        silence: GroupRpcError,
    ) -> Option<HomeOpResult> {
        if silence == GroupRpcError::NoResponse && self.may_have_applied {
            // The operation may have been applied there, or still be: it must not be repeated
            // elsewhere.
            return Some(self.end(Some(group.clone()), Ok(RegisterOutcome::Unknown)));
        }
        self.may_have_applied = false;
        match cursor {
            Some((at, is_last)) if cx.faults().timeout_means_absent => {
                self.query_groups(cx, at + 1, is_last)
            }
            Some((at, is_last)) if self.is_optional(at) => self.query_groups(cx, at + 1, is_last),
            // The object may have been transferred from there.
            None if *group != cx.options.group && !self.lookup_state.saw_unreachable => {
                self.lookup_state.saw_unreachable = true;
                self.lookup(cx)
            }
            _ => self.fail(cx, HomeError::GroupUnreachable { group: group.clone() }),
        }
    }

    /// Returns whether a claim's group is outside the table, and so may be skipped if it does not
    /// respond. If it has the object, the fork is resolved when it joins (home rule 18).
    fn is_optional(&self, at: usize) -> bool {
        let claim = self.lookup_state.claims.get(at);
        claim.is_some_and(|claim| self.lookup_state.optional.contains(claim))
    }

    /// Handles the ownership state of a group that is not the home.
    pub(super) fn on_not_home(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        group: &GroupName,
        cursor: QueryCursor,
        ownership: &Ownership,
        sealed: Option<Value>,
    ) -> Option<HomeOpResult> {
        let is_own = *group == cx.options.group;
        if is_own {
            self.lookup_state.observe_local_top(ownership.top);
        }
        let known = self.cached_home.take_if(|_| is_own && cursor.is_none());
        match (&ownership.phase, cursor) {
            (OwnershipPhase::Open | OwnershipPhase::Transferred { .. }, None)
                if known.is_some() =>
            {
                self.try_at(cx, known?)
            }
            (OwnershipPhase::Open, None) => {
                if ownership.top >= self.lookup_state.forwarded {
                    // The home that the forwarding pointer refers to has ended.
                    self.lookup_state.dead_end =
                        self.lookup_state.dead_end.max(self.lookup_state.forwarded);
                }
                self.claim_or_lookup(cx)
            }
            (OwnershipPhase::Open, Some((at, is_last))) => self.query_groups(cx, at + 1, is_last),
            // The pointer leads to a claim that is queried anyway.
            (OwnershipPhase::Transferred { next, .. }, Some((at, is_last)))
                if *next <= self.lookup_state.highest() =>
            {
                self.query_groups(cx, at + 1, is_last)
            }
            (OwnershipPhase::Transferred { to, next }, _) => {
                self.lookup_state.forwarded = *next;
                self.try_at(cx, to.clone())
            }
            (OwnershipPhase::Sealed { next, .. }, _) if is_own && self.is_transferring(*next) => {
                self.continue_lookup(cx, cursor)
            }
            (OwnershipPhase::Sealed { to, next, at }, _) => {
                let Some(lost) = cx.env.lost_at(to) else {
                    let theirs = HomeClaim { epoch: ownership.epoch, group: group.clone() };
                    if is_own {
                        cx.follow_ups.push(HomeOpKind::TransferOut(Transfer::default()));
                    } else if self.is_outranked(cx, &theirs) {
                        return self.confirm_fork(cx, theirs, RivalState::Sealed);
                    }
                    // The target may have been the home for some time.
                    let is_request = matches!(self.kind, HomeOpKind::Object(_));
                    let looks_up = is_own && is_request && cursor.is_none() && self.attempts > 0;
                    return if looks_up { self.lookup(cx) } else { self.restart(cx) };
                };
                if is_own {
                    let claim = HomeClaim { epoch: ownership.epoch, group: group.clone() };
                    self.lookup_state.sealed_locally = Some((claim, *next));
                }
                if cursor.is_some() {
                    self.lookup_state.record_lost_group(to, lost.max(*at));
                }
                if let Some(value) = sealed {
                    let version = value.version().unwrap_or_default();
                    let (epoch, group, at) = (ownership.epoch, group.clone(), cx.now.wall);
                    let tracking = Default::default();
                    self.lookup_state.copies.push(FoundCopy {
                        epoch,
                        group,
                        version,
                        value,
                        tracking,
                        at,
                    });
                }
                self.continue_lookup(cx, cursor)
            }
        }
    }

    fn continue_lookup(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        cursor: QueryCursor,
    ) -> Option<HomeOpResult> {
        match cursor {
            Some((at, is_last)) => self.query_groups(cx, at + 1, is_last),
            None => self.lookup(cx),
        }
    }

    /// Continues when there is no pointer to follow. A create claims immediately: the directory
    /// denies it if it knows of the object (home rule 5).
    fn claim_or_lookup(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let is_first = self.attempts == 0 && self.lookup_state.forwarded == HomeEpoch::NONE;
        if self.is_create() && is_first && cx.env.unlisted_claims().is_empty() {
            return self.on_no_home(cx);
        }
        self.lookup(cx)
    }

    /// Returns whether the operation creates the object if it is absent.
    fn is_create(&self) -> bool {
        matches!(&self.kind, HomeOpKind::Object(operation) if operation.outcome_if_absent(&self.id).is_none())
    }

    pub(super) fn lookup(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        self.lookup.get_or_insert((cx.now.monotonic, 0));
        self.ask_directory(cx, DirectoryPurpose::Lookup, EntryOp::Lookup)
    }

    /// Queries the groups whose claims in the object's entry are not resolved yet.
    pub(super) fn on_entry(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        homes: Homes,
    ) -> Option<HomeOpResult> {
        let base = self.base();
        let found = &mut self.lookup_state;
        found.deleted = found.deleted.max(homes.deleted);
        found.optional.retain(|claim| homes.claims.iter().all(|it| it.group != claim.group));
        found.claims = homes.claims;
        found.claims.extend(found.optional.iter().filter(|it| !found.tried.contains(it)).cloned());
        // Query a locally sealed register like the others: it may have the last copy.
        found.claims.extend(found.sealed_locally.iter().map(|(claim, _)| claim.clone()));
        found.claims.sort_unstable_by(|a, b| b.cmp(a));
        found.claims.dedup();
        let is_over = |claim: &HomeClaim| {
            base.as_ref().is_some_and(|base| claim.epoch < base.epoch || claim == base)
        };
        found.claims.retain(|claim| !found.resolved.contains(claim) && !is_over(claim));
        if found.claims.is_empty() { self.on_no_home(cx) } else { self.query_groups(cx, 0, false) }
    }

    /// Queries the claiming groups in turn, starting at index `from`. There are two passes; in the
    /// final one the groups must refuse their claims (home rule 6).
    pub(super) fn query_groups(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        from: usize,
        is_last: bool,
    ) -> Option<HomeOpResult> {
        let mut at = from;
        while let Some(claim) = self.lookup_state.claims.get(at).cloned() {
            match cx.env.lost_at(&claim.group) {
                // An ended group has implicitly refused all its claims.
                _ if cx.env.has_ended(&claim.group) => self.lookup_state.refused.push(claim),
                Some(lost) if claim.group != cx.options.group => {
                    self.lookup_state.record_lost_group(&claim.group, lost);
                }
                _ if cx.unreachable.is_backing_off(cx.now.monotonic, &claim.group)
                    && self.is_optional(at) => {}
                _ => {
                    self.lookup_state.has_queried_group = true;
                    // Query only: a standalone group would create the object itself.
                    let is_own_transfer = claim.group == cx.options.group
                        && matches!(self.kind, HomeOpKind::Object(ObjectOp::Transfer { .. }));
                    let is_query =
                        is_own_transfer || (self.is_create() && claim.epoch == HomeEpoch::FIRST);
                    let refuse = match is_last {
                        true => Some(claim.epoch),
                        false => is_query.then_some(HomeEpoch::NONE),
                    };
                    return self.send_to_group(
                        cx,
                        HomeOpState::QueryGroup { at, is_last },
                        claim.group,
                        refuse,
                    );
                }
            }
            at += 1;
        }
        // A queried group may have been about to become the home.
        if mem::take(&mut self.lookup_state.has_queried_group) && !is_last {
            return self.back_off(cx, HomeOpState::Requery);
        }
        self.revoke_claims(cx);
        self.lookup_state.mark_resolved();
        // For a create, the claim serves as the second lookup.
        let is_sure = self.is_create() && self.lookup_state.lost.is_none();
        if is_sure || cx.faults().no_second_lookup { self.on_no_home(cx) } else { self.lookup(cx) }
    }

    /// Reads the copies that the lost home has published (home rule 13).
    fn read_copies_to_adopt(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        // Afterwards no member has a copy of an object that is not adopted (network rule 13).
        let required = match cx.table().filter(|it| it.is_adopting()).map(|it| it.members()) {
            Some(Some(members)) => closest_among(&self.id, members, REQUIRED_NODES),
            Some(None) => return self.fail(cx, HomeError::CopiesUnreachable),
            None => Vec::new(),
        };
        self.read_copies(cx, HomeOpState::ReadCopies, required)
    }

    pub(super) fn on_copies(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        copies: Option<Vec<PublishedObject>>,
    ) -> Option<HomeOpResult> {
        let Some(copies) = copies else { return self.fail(cx, HomeError::CopiesUnreachable) };
        // Any node can sign a copy in the name of a group that it has invented.
        let is_listed = |copy: &PublishedObject| cx.lists(&copy.claim.group);
        copies.into_iter().filter(is_listed).for_each(|copy| self.lookup_state.add_copy(copy));
        self.lookup_state.has_copies = true;
        self.on_no_home(cx)
    }

    /// Continues once the directory and the groups that it names show that the object has no home.
    pub(super) fn on_no_home(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        if self.lookup_state.lost.is_some() && !self.lookup_state.has_copies {
            return self.read_copies_to_adopt(cx);
        }
        let HomeOpKind::Object(operation) = &self.kind else { return self.claim(cx) };
        if self.lookup_state.lost.is_some() {
            return self.claim(cx);
        }
        if let Some(outcome) = late_resend(cx, operation).or(operation.outcome_if_absent(&self.id))
        {
            return Some(self.end(None, Ok(outcome)));
        }
        if let Some(version) = operation.delivered_version() {
            let newer = self.lookup_state.deleted.filter(|deleted| *deleted >= version);
            if let Some(newer) = newer.filter(|_| !cx.faults().merges_blindly) {
                // The object was deleted after this write. A salvaged value may be concurrent with
                // that delete.
                let is_concurrent = matches!(operation, ObjectOp::Salvage(salvaged) if salvaged.may_conflict(newer, cx.now.wall));
                if let HomeOpKind::Object(ObjectOp::Salvage(salvaged)) = &mut self.kind
                    && salvaged.has_backlog()
                    && !is_concurrent
                {
                    // Its events and positions wait in a tombstone (trigger rule 15).
                    salvaged.value = Value::Tombstone(Tombstone { version: newer });
                    return self.claim(cx);
                }
                let ended = match is_concurrent {
                    true => {
                        RegisterOutcome::Concurrent(Value::Tombstone(Tombstone { version: newer }))
                    }
                    false => RegisterOutcome::Done,
                };
                return Some(self.end(None, Ok(ended)));
            }
            let oldest = cx.now.wall.0.saturating_sub(RECORD_TTL_MS);
            let has_only_logs = matches!(operation, ObjectOp::Salvage(it) if it.value.object().is_none() && it.has_backlog());
            if hlc::to_wall(version).0 <= oldest && !has_only_logs && !cx.faults().merges_of_any_age
            {
                return Some(self.end(None, Err(HomeError::Outdated)));
            }
        }
        self.claim(cx)
    }
}

/// Refuses a resent transaction whose absent primary may have been lost with a group, together with
/// the record of the first attempt (rule 6).
fn late_resend(cx: &HomeOpContext<'_>, operation: &ObjectOp) -> Option<RegisterOutcome> {
    let ObjectOp::Transaction(step) = operation else { return None };
    let TransactionStep::Lock(request) = &**step else { return None };
    let (sent_at, table) = (request.key()?.resend?.not_before, cx.table()?);
    let cause = RefusalCause::Write(WriteRefusal::LateResend);
    let refused = StepOutcome::Refused(OperationRefusal { index: 0, current: None, cause });
    let mut losses = table.groups().keys().filter_map(|group| table.lost_at(group));
    losses.any(|at| at >= sent_at).then(|| RegisterOutcome::Step(Box::new(refused)))
}

/// Returns whether a claim only stands for a group's import, and so is not stored.
fn is_implied(cx: &HomeOpContext<'_>, claim: &HomeClaim) -> bool {
    claim.epoch == HomeEpoch::FIRST
        && cx
            .table()
            .is_none_or(|it| !it.is_live(&claim.group) || it.importing().contains(&claim.group))
}

/// Returns whether a presumed home responded that the object has been transferred.
fn is_redirect(response: &Result<GroupResponse, GroupRpcError>) -> bool {
    let Ok(GroupResponse::Executed(outcome)) = response else { return false };
    let RegisterOutcome::NotHome(ownership) = &**outcome else { return false };
    matches!(ownership.phase, OwnershipPhase::Transferred { .. })
}
