//! An operation's requests to the directory, and its search for the home while the directory is
//! unavailable (network rule 2).

use std::{collections::BTreeMap, sync::Arc};

use super::{HomeOp, HomeOpContext, HomeOpKind, HomeOpResult, HomeOpState};
use crate::{
    home::{
        GroupName, HomeEpoch, OwnershipPhase,
        directory::{DirectoryOp, DirectoryRequest, DirectoryResponse, EntryOp},
        event::{GroupRpcError, HomeEffect},
        group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
        holder_message::PublishedObject,
    },
    network::{TableVersion, slot::slot_of, table::NetworkTable},
    register::RegisterOutcome,
    state_machine::Ticket,
};

/// In a network of up to this many groups, a search asks all of them.
const SEARCHED_GROUPS_MAX: usize = 16;
/// Number of retries after which an operation searches, although the directory may be back soon.
const ATTEMPTS_BEFORE_SEARCH: u32 = 3;
/// A group that no request has reached for this long is not retried.
const UNREACHABLE_US: u64 = 1_500_000;
/// Maximum number of groups that an error names.
const NAMED_GROUPS_MAX: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectoryPurpose {
    Lookup,
    Claim(HomeEpoch),
    /// A check that the directory responds. An object that is sealed needs it to become a home again.
    BeforeSeal,
    RecordDelete,
}

/// A search for the home without the directory.
#[derive(Debug)]
pub(super) struct Search {
    /// The groups that have not responded yet.
    waiting: BTreeMap<Ticket, GroupName>,
    /// The directory's failure; `None` if it has not been tried.
    failure: Option<Failure>,
}

#[derive(Debug)]
pub(super) struct Failure {
    error: HomeError,
    /// Whether a retry within the request's deadline may succeed.
    is_transient: bool,
}

impl Failure {
    pub fn transient(error: HomeError) -> Self {
        Self { error, is_transient: true }
    }
}

impl<'a> HomeOpContext<'a> {
    /// Returns this node's table, unless its group is in another network.
    pub(super) fn table(&self) -> Option<&'a Arc<NetworkTable>> {
        let floor = self.env.floor();
        self.env.table().filter(|table| floor.is_none_or(|floor| table.continues(floor.network)))
    }

    /// Returns whether the table has an entry for a group, in any state.
    pub(super) fn lists(&self, group: &str) -> bool {
        self.table().is_some_and(|table| table.entry(group).is_some())
    }

    /// Returns whether this group may become a home (network rule 1).
    pub(super) fn is_listed(&self) -> bool {
        self.table().zip(self.env.floor()).is_some_and(|(table, floor)| {
            table.network() == floor.network && table.is_live(&self.options.group)
        })
    }
}

impl HomeOp {
    /// Returns whether this operation fails at once rather than ask a group that is down. A delivery
    /// does, since it would take up one of the outbox's merges for seconds.
    pub(super) fn skips(&self, cx: &HomeOpContext<'_>, group: &GroupName) -> bool {
        matches!(&self.kind, HomeOpKind::Object(operation) if operation.is_delivery())
            && *group != cx.options.group
            && (cx.env.is_unreachable(group)
                || cx.unreachable.keeps_failing(cx.now.monotonic, group, UNREACHABLE_US))
    }

    /// Returns the owner of the object's slot, and the table floor for a request to it.
    fn route(&self, cx: &HomeOpContext<'_>) -> Result<(GroupName, TableVersion), HomeError> {
        let table = cx.table().ok_or(HomeError::NotJoined)?;
        let owner = table.owner(slot_of(&self.id)).ok_or(HomeError::NotJoined)?;
        if owner.slots.is_rebuilding {
            let waits_for = table.unreported().take(NAMED_GROUPS_MAX).cloned().collect();
            return Err(HomeError::Rebuilding { waits_for });
        }
        let stands_in = cx.options.network_faults().owner_by_reachability
            && cx.unreachable.is_backing_off(cx.now.monotonic, owner.group);
        let floor = cx.env.floor().filter(|floor| floor.network == table.network());
        let group = if stands_in { &cx.options.group } else { owner.group };
        Ok((
            group.clone(),
            floor.unwrap_or_default().max(owner.slots.generation).max(table.last_import()),
        ))
    }

    pub(super) fn ask_directory(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        purpose: DirectoryPurpose,
        op: EntryOp,
    ) -> Option<HomeOpResult> {
        let (owner, floor) = match self.route(cx) {
            Ok(route) => route,
            Err(error) => return self.on_directory_failed(cx, Failure::transient(error), false),
        };
        if self.skips(cx, &owner) {
            let error = HomeError::DirectoryUnreachable { group: owner };
            return self.on_directory_failed(cx, Failure { error, is_transient: false }, true);
        }
        if cx.unreachable.is_backing_off(cx.now.monotonic, &owner) && self.may_search() {
            return self.search(cx, None);
        }
        self.lookup_state.optional = cx.env.unlisted_claims();
        let request = DirectoryRequest { floor, op: DirectoryOp::Entry(self.id.clone(), op) };
        let state = HomeOpState::Directory { purpose, owner: owner.clone() };
        self.ask_group(cx, state, owner, GroupRequest::Directory(request))
    }

    /// Removes the refused claims from the directory, without waiting for responses.
    pub(super) fn revoke_claims(&mut self, cx: &mut HomeOpContext<'_>) {
        let refused = std::mem::take(&mut self.lookup_state.refused);
        let Ok((group, floor)) = self.route(cx) else { return };
        for claim in refused {
            let op = DirectoryOp::Entry(self.id.clone(), EntryOp::Revoke(claim));
            let request = Box::new(GroupRequest::Directory(DirectoryRequest { floor, op }));
            let (ticket, group) = (cx.tickets.issue(), group.clone());
            let deadline = cx.now.monotonic.plus_us(cx.options.response_timeout_us);
            cx.out.push(HomeEffect::AskGroup { ticket, group, request, deadline, trace: None });
        }
    }

    pub(super) fn on_directory_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        (purpose, owner): (DirectoryPurpose, &GroupName),
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        cx.record_reachability(owner, response.is_ok());
        let unreachable = HomeError::DirectoryUnreachable { group: owner.clone() };
        let response = match response {
            Ok(GroupResponse::Directory(response)) => response,
            Ok(GroupResponse::Failed(error @ HomeError::Malformed { .. })) => {
                return self.fail(cx, error);
            }
            Ok(_) => DirectoryResponse::NotServing { table: None },
            Err(GroupRpcError::NoResponse) => DirectoryResponse::Unavailable,
            Err(GroupRpcError::NotDelivered) => {
                let silent_us = cx.unreachable.unreachable_us(cx.now.monotonic, owner);
                let failure =
                    Failure { error: unreachable, is_transient: silent_us < UNREACHABLE_US };
                return self.on_directory_failed(cx, failure, true);
            }
        };
        match (purpose, response) {
            (DirectoryPurpose::Lookup, DirectoryResponse::Known(homes)) => self.on_entry(cx, homes),
            (DirectoryPurpose::Claim(_), DirectoryResponse::Known(homes)) => {
                self.on_denied(cx, homes)
            }
            (DirectoryPurpose::Claim(epoch), DirectoryResponse::Granted { table }) => {
                cx.stats.claims_granted += 1;
                self.lookup_state.grant = Some(table);
                self.commit_claim(cx, epoch)
            }
            (DirectoryPurpose::BeforeSeal, DirectoryResponse::Known(_)) => {
                self.on_ready_to_seal(cx)
            }
            (DirectoryPurpose::RecordDelete, DirectoryResponse::Done) => {
                Some(self.end(None, Ok(RegisterOutcome::Done)))
            }
            (_, DirectoryResponse::NotServing { table }) => {
                if table != cx.table().map(|table| table.version()) {
                    cx.out.push(HomeEffect::CheckGroup(owner.clone()));
                }
                let error = HomeError::SlotMoving { group: owner.clone() };
                self.on_directory_failed(cx, Failure::transient(error), false)
            }
            _ => {
                // The claim may have been stored. A transfer's claim is repeated instead.
                if let DirectoryPurpose::Claim(epoch) = purpose
                    && !matches!(self.kind, HomeOpKind::TransferIn(_))
                {
                    cx.follow_ups.push(HomeOpKind::Withdraw(epoch));
                }
                self.on_directory_failed(cx, Failure::transient(unreachable), true)
            }
        }
    }

    /// Searches for an existing home, which needs no directory, and otherwise retries or fails.
    pub(super) fn on_directory_failed(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        failure: Failure,
        searches_now: bool,
    ) -> Option<HomeOpResult> {
        if self.lookup_state.has_skipped_local {
            // This group may be the home.
            return self.begin(cx);
        }
        let is_last = cx.now.monotonic >= self.retry_until;
        let is_due = searches_now || is_last || self.attempts >= ATTEMPTS_BEFORE_SEARCH;
        if is_due && self.may_search() {
            return self.search(cx, Some(failure));
        }
        self.retry_or_fail(cx, failure)
    }

    pub(super) fn retry_or_fail(
        &mut self,
        cx: &HomeOpContext<'_>,
        Failure { error, is_transient }: Failure,
    ) -> Option<HomeOpResult> {
        if is_transient && cx.now.monotonic < self.retry_until {
            self.last_error = Some(error);
            return self.restart(cx);
        }
        match &self.kind {
            HomeOpKind::TransferOut(transfer) if transfer.sealed.is_none() => {
                Some(self.end(None, Err(error)))
            }
            _ => self.fail(cx, error),
        }
    }

    fn may_search(&self) -> bool {
        let is_transfer = |operation: &ObjectOp| matches!(operation, ObjectOp::Transfer { .. });
        !self.lookup_state.has_searched
            && matches!(&self.kind, HomeOpKind::Object(operation) if !is_transfer(operation))
    }

    /// Asks all groups of a small network. In a large one, asks the homes of the published copies.
    fn search(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        failure: Option<Failure>,
    ) -> Option<HomeOpResult> {
        self.lookup_state.has_searched = true;
        self.last_error = failure.as_ref().map(|it| it.error.clone()).or(self.last_error.take());
        let listed = cx.table().into_iter().flat_map(|table| table.live_groups());
        let unlisted = cx.env.unlisted_claims().into_iter().map(|claim| claim.group);
        let groups = listed.map(|(group, _)| group.clone()).chain(unlisted);
        let groups: Vec<_> = groups.take(SEARCHED_GROUPS_MAX + 1).collect();
        let search = Search { waiting: BTreeMap::new(), failure };
        if groups.len() > SEARCHED_GROUPS_MAX {
            return self.read_copies(cx, HomeOpState::Search(search), Vec::new());
        }
        self.ask_candidates(cx, search, groups)
    }

    pub(super) fn on_search_copies(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        search: Search,
        copies: &[PublishedObject],
    ) -> Option<HomeOpResult> {
        let mut groups: Vec<_> = copies.iter().map(|copy| copy.claim.group.clone()).collect();
        groups.sort_unstable();
        groups.dedup();
        self.ask_candidates(cx, search, groups)
    }

    fn ask_candidates(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        mut search: Search,
        mut groups: Vec<GroupName>,
    ) -> Option<HomeOpResult> {
        self.transition_remote(HomeOpState::Idle);
        let now = cx.now.monotonic;
        groups.retain(|group| {
            *group != cx.options.group
                && !cx.is_gone(group)
                && !cx.unreachable.is_backing_off(now, group)
                && !self.skips(cx, group)
        });
        let deadline = self.deadline.min(now.plus_us(cx.options.response_timeout_us));
        for group in groups {
            let (ticket, id) = (self.ticket(cx), self.id.clone());
            let request = Box::new(GroupRequest::QueryOwnership { id, refuse: HomeEpoch::NONE });
            search.waiting.insert(ticket, group.clone());
            cx.out.push(HomeEffect::AskGroup { ticket, group, request, deadline, trace: None });
        }
        self.continue_search(cx, search)
    }

    pub(super) fn on_search_response(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        (mut search, ticket): (Search, Ticket),
        response: Result<GroupResponse, GroupRpcError>,
    ) -> Option<HomeOpResult> {
        let Some(group) = search.waiting.remove(&ticket) else {
            return self.continue_search(cx, search);
        };
        cx.record_reachability(&group, response.is_ok());
        match response {
            Ok(GroupResponse::Ownership(status)) if status.is_home => {
                return self.try_at(cx, group);
            }
            // The object is on its way, and may be found by the next search.
            Ok(GroupResponse::Ownership(status))
                if matches!(status.ownership.phase, OwnershipPhase::Sealed { .. }) =>
            {
                search.failure.iter_mut().for_each(|failure| failure.is_transient = true);
            }
            _ => {}
        }
        self.continue_search(cx, search)
    }

    /// Waits for the remaining groups. If none has the object, only the directory can tell more.
    fn continue_search(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        search: Search,
    ) -> Option<HomeOpResult> {
        if !search.waiting.is_empty() {
            self.state = HomeOpState::Search(search);
            return None;
        }
        match search.failure {
            Some(failure) => self.retry_or_fail(cx, failure),
            None => self.lookup(cx),
        }
    }
}
