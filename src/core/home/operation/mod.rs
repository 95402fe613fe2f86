//! One cross-group operation on one object: a request to a remote home, a create, or an outgoing or
//! incoming transfer. Each is a sequence of requests whose responses may be late, duplicated or
//! lost.
//!
//! Invariant: an operation may stop between any two steps; another one can resume from the state of
//! the registers and the directory.
//!
//! `lookup` finds the home (home rule 10), `claim` makes this group the home (home rules 5, 12 and
//! 13), `transfer_out` and `transfer_in` are the two sides of a transfer, and `fork` ends one of
//! two homes (home rule 18). `directory` sends their requests to the owner of the object's slot.

mod claim;
mod directory;
mod fork;
mod lookup;
mod lookup_state;
mod transfer_in;
mod transfer_out;

use std::{collections::BTreeSet, mem};

use super::{
    Adopted, GroupName, HomeEpoch, HomeFaults, Ownership, OwnershipChange, TransferReceipt,
    batching::{BatchKind, BatchSender, QueuedRequest},
    coordinator::HomeOpStats,
    directory::EntryOp,
    event::{GroupRpcError, HomeEffect, HomeEnv, HomeOptions, HomeOutcome},
    group_message::{
        GroupRequest, GroupResponse, HomeError, ObjectOp, OwnershipStatus, TransferPayload,
    },
    holder_message::{HomeClaim, PublishedObject},
    unreachable_groups::UnreachableGroups,
};
use crate::{
    model::{
        backoff,
        hlc::HybridClock,
        node_id::NodeId,
        object::{ObjectId, Version},
        time::MonotonicUs,
        trace::{IdempotencyKey, TraceContext},
    },
    register::{RegisterOp, RegisterOutcome},
    state_machine::{Now, Ticket},
};
use directory::{DirectoryPurpose, Search};
use lookup_state::LookupState;
pub(super) use transfer_out::Transfer;

#[derive(Debug)]
pub(super) struct HomeOp {
    id: ObjectId,
    kind: HomeOpKind,
    idempotency_key: Option<IdempotencyKey>,
    /// Set for a local request, whose steps may run within those of other requests (home rule 22).
    trace: Option<TraceContext>,
    deadline: MonotonicUs,
    state: HomeOpState,
    /// Tickets of the requests whose responses are still wanted.
    pending: BTreeSet<Ticket>,
    /// End of the current backoff.
    due: Option<MonotonicUs>,
    lookup_state: LookupState,
    /// The object's home according to a hint.
    cached_home: Option<GroupName>,
    /// Whether the request in flight went straight to the cached home.
    is_cache_hit: bool,
    /// Number of retries, for the backoff.
    attempts: u32,
    /// Whether a change may have taken effect without a response confirming it.
    may_have_applied: bool,
    /// Set if this operation adopted the object from a lost group.
    adopted: Option<Adopted>,
    /// Whether a host has been chosen by cell already. A create is forwarded for that reason at
    /// most once.
    is_host_chosen: bool,
    /// The number of groups that have forwarded this operation to another host.
    hops: u8,
    /// Start time of the first lookup, and the number of round trips since.
    lookup: Option<(MonotonicUs, u64)>,
    /// Until when a failure that may soon pass is retried.
    retry_until: MonotonicUs,
    /// The last such failure, which a timeout reports.
    last_error: Option<HomeError>,
}

#[derive(Debug, Clone)]
pub(super) enum HomeOpKind {
    /// An operation on the object, wherever it lives.
    Object(ObjectOp),
    /// Start or complete a transfer from this group.
    TransferOut(Transfer),
    /// Receive the object from another group.
    TransferIn(Box<TransferPayload>),
    /// Withdraw a claim of this group that is void, so that no other group has to resolve it.
    Withdraw(HomeEpoch),
    /// Release the receipts of transfers whose source groups have not acknowledged them.
    ReleaseReceipts(Vec<TransferReceipt>),
    /// Record a delete in the directory, before its tombstone is purged.
    RecordDelete { epoch: HomeEpoch, version: Version },
}

/// The step that an operation waits for.
#[derive(Debug, Default)]
enum HomeOpState {
    #[default]
    Idle,
    /// Backoff before a restart.
    Restart,
    /// Backoff before the final pass over the claiming groups, which lets their pending claims
    /// commit.
    Requery,
    /// Response of the presumed home.
    TryHome(GroupName),
    /// Response of the group that creates the object if it is absent: one that must, because this
    /// group cannot, or the owner of the object's cell.
    Host { group: GroupName, is_required: bool },
    /// Response of the owner of the object's slot.
    Directory { purpose: DirectoryPurpose, owner: GroupName },
    /// Responses of the groups that may be the home, or the copies that name them.
    Search(Search),
    /// The published copies of an object to be adopted.
    ReadCopies,
    /// Response of the group whose claim has index `at`. In the final pass it must refuse the
    /// claim.
    QueryGroup { at: usize, is_last: bool },
    /// The local register becoming the home.
    CommitClaim,
    /// The record of an adoption.
    RecordAdoption,
    /// A stage of an outgoing transfer.
    TransferOut(transfer_out::TransferStage),
    /// The local register's outcome for an incoming transfer.
    TransferIn { has_claimed: bool },
    /// The holders storing a copy of an object that has arrived.
    PublishArrival,
    /// The local register refusing a withdrawn epoch.
    Withdraw,
    /// Response of a transfer's source group, or the local release of its receipt.
    ReleaseReceipts,
}

/// The completion of an effect, as delivered to an operation.
#[derive(Debug)]
pub(super) enum HomeOpInput {
    Copies(Option<Vec<PublishedObject>>),
    Group(Result<GroupResponse, GroupRpcError>),
    LocalRegister(RegisterOutcome),
    Persisted(bool),
}

#[derive(Debug)]
pub(super) enum HomeOpResult {
    Object(HomeOutcome),
    /// The response to the source group of an incoming transfer.
    TransferIn(GroupResponse),
    /// No caller waits for the result.
    Background,
}

/// The coordinator's state that a step of an operation may use.
pub(super) struct HomeOpContext<'a> {
    pub now: Now,
    pub env: &'a dyn HomeEnv,
    pub options: &'a HomeOptions,
    pub clock: &'a mut HybridClock,
    pub tickets: &'a mut Ticket,
    pub unreachable: &'a mut UnreachableGroups,
    pub batches: &'a mut BatchSender,
    pub stats: &'a mut HomeOpStats,
    pub out: &'a mut Vec<HomeEffect>,
    /// Tickets issued in this step whose completions belong to this operation.
    pub issued: Vec<Ticket>,
    /// Background operations on the same object, to be started after this step.
    pub follow_ups: Vec<HomeOpKind>,
}

impl HomeOpContext<'_> {
    fn faults(&self) -> HomeFaults {
        self.options.faults()
    }

    fn record_reachability(&mut self, group: &GroupName, has_responded: bool) {
        match has_responded {
            true => self.unreachable.record_success(group),
            false => {
                if !self.unreachable.is_backing_off(self.now.monotonic, group) {
                    self.out.push(HomeEffect::CheckGroup(group.clone()));
                }
                self.unreachable.record_failure(self.now.monotonic, group);
            }
        }
    }

    /// Returns whether a group will never respond again: it was declared lost or has ended.
    fn is_gone(&self, group: &GroupName) -> bool {
        self.env.lost_at(group).is_some() || self.env.has_ended(group)
    }
}

impl HomeOp {
    pub fn new(
        id: ObjectId,
        kind: HomeOpKind,
        idempotency_key: Option<IdempotencyKey>,
        cached_home: Option<GroupName>,
        deadline: MonotonicUs,
    ) -> Self {
        Self {
            id,
            kind,
            idempotency_key,
            trace: None,
            deadline,
            state: HomeOpState::Idle,
            pending: BTreeSet::new(),
            due: None,
            lookup_state: LookupState::default(),
            cached_home,
            is_cache_hit: false,
            attempts: 0,
            may_have_applied: false,
            adopted: None,
            is_host_chosen: false,
            hops: 0,
            lookup: None,
            retry_until: MonotonicUs(0),
            last_error: None,
        }
    }

    /// Marks an operation for which another group has already chosen this one as the host.
    pub fn with_host_chosen(self, hops: u8) -> Self {
        Self { is_host_chosen: true, hops, ..self }
    }

    /// Lets the operation wait for a directory that is briefly unavailable.
    pub fn with_retries_until(self, retry_until: MonotonicUs) -> Self {
        Self { retry_until, ..self }
    }

    pub fn with_trace(self, trace: TraceContext) -> Self {
        Self { trace: Some(trace), ..self }
    }

    pub fn id(&self) -> &ObjectId {
        &self.id
    }

    /// Returns the next timer: the end of the backoff or the deadline.
    pub fn next_due(&self) -> MonotonicUs {
        self.due.map_or(self.deadline, |due| due.min(self.deadline))
    }

    /// Adds the lookup of a finished operation to the stats, if it had one.
    pub fn record_lookup_stats(&self, now: MonotonicUs, stats: &mut HomeOpStats) {
        if let Some((since, hops)) = self.lookup {
            stats.lookups += 1;
            stats.lookup_hops += hops;
            stats.lookup_us += now.since(since);
        }
    }

    /// Starts or restarts the operation.
    pub fn begin(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        self.lookup_state = LookupState::default();
        let own = cx.options.group.clone();
        match &self.kind {
            HomeOpKind::Object(_) => self.try_at(cx, own),
            HomeOpKind::TransferOut(_) => self.seal(cx),
            HomeOpKind::TransferIn(_) => self.check_arrival(cx),
            HomeOpKind::ReleaseReceipts(_) => self.query_source(cx),
            HomeOpKind::RecordDelete { epoch, version } => {
                let home = HomeClaim { epoch: *epoch, group: own };
                let record = EntryOp::RecordDelete { home, version: *version };
                self.ask_directory(cx, DirectoryPurpose::RecordDelete, record)
            }
            HomeOpKind::Withdraw(epoch) => {
                let refuse = OwnershipChange::Refuse { epoch: *epoch };
                self.execute_local(cx, HomeOpState::Withdraw, RegisterOp::ChangeOwnership(refuse))
            }
        }
    }

    /// Starts at the cached home, if any, bypassing the local register. If the cache is stale, the
    /// operation restarts as if there had been no entry.
    pub fn begin_at_cached_home(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let is_transfer = matches!(self.kind, HomeOpKind::Object(ObjectOp::Transfer { .. }));
        let now = cx.now.monotonic;
        let is_reachable =
            |group: &GroupName| !cx.is_gone(group) && !cx.unreachable.is_backing_off(now, group);
        match self.cached_home.take_if(|group| !is_transfer && is_reachable(group)) {
            Some(group) => {
                self.is_cache_hit = true;
                self.try_at(cx, group)
            }
            None => self.begin_or_claim(cx),
        }
    }

    /// Starts the operation. A create-only write expects no object, so it claims without a round on
    /// the local register, which then checks the claim when it commits (home rule 5).
    pub fn begin_or_claim(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let is_create = matches!(&self.kind, HomeOpKind::Object(it) if it.is_create_only());
        if !is_create || !cx.is_listed() || !cx.env.unlisted_claims().is_empty() {
            return self.begin(cx);
        }
        self.lookup_state.has_skipped_local = true;
        self.on_no_home(cx)
    }

    /// Starts from the ownership that the local register has already reported.
    pub fn resume_from(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        ownership: &Ownership,
    ) -> Option<HomeOpResult> {
        if matches!(self.kind, HomeOpKind::Object(ObjectOp::Transfer { .. })) {
            return self.begin(cx);
        }
        let own = cx.options.group.clone();
        self.on_not_home(cx, &own, None, ownership, None)
    }

    /// Handles a completion. Stale ones are ignored.
    pub fn on_input(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        ticket: Ticket,
        input: HomeOpInput,
    ) -> Option<HomeOpResult> {
        if !self.pending.remove(&ticket) {
            return None;
        }
        match (mem::take(&mut self.state), input) {
            (HomeOpState::Directory { purpose, owner }, HomeOpInput::Group(response)) => {
                self.on_directory_response(cx, (purpose, &owner), response)
            }
            (HomeOpState::Search(search), HomeOpInput::Group(response)) => {
                self.on_search_response(cx, (search, ticket), response)
            }
            (HomeOpState::Search(search), HomeOpInput::Copies(copies)) => {
                self.on_search_copies(cx, search, &copies.unwrap_or_default())
            }
            (HomeOpState::ReadCopies, HomeOpInput::Copies(copies)) => self.on_copies(cx, copies),
            (HomeOpState::CommitClaim, HomeOpInput::LocalRegister(outcome)) => {
                self.on_claim_committed(cx, outcome)
            }
            (HomeOpState::TryHome(group), input) => {
                self.on_group_response(cx, &group, None, into_group_response(input)?)
            }
            (HomeOpState::Host { group, is_required }, input) => {
                self.on_host_response(cx, &group, is_required, into_group_response(input)?)
            }
            (HomeOpState::QueryGroup { at, is_last }, input) => {
                let group = self.lookup_state.claims.get(at)?.group.clone();
                self.on_group_response(cx, &group, Some((at, is_last)), into_group_response(input)?)
            }
            (HomeOpState::TransferOut(stage), input) => self.on_transfer_input(cx, stage, input),
            (HomeOpState::TransferIn { has_claimed }, HomeOpInput::LocalRegister(outcome)) => {
                self.on_arrival_checked(cx, has_claimed, outcome)
            }
            (HomeOpState::RecordAdoption, HomeOpInput::Persisted(_)) => self.begin(cx),
            (HomeOpState::PublishArrival, HomeOpInput::Persisted(is_published)) => {
                self.on_arrival_published(cx, is_published)
            }
            (HomeOpState::Withdraw, HomeOpInput::LocalRegister(outcome)) => {
                self.on_withdrawn(cx, outcome)
            }
            (HomeOpState::ReleaseReceipts, HomeOpInput::Group(response)) => {
                self.on_source_response(cx, response)
            }
            (HomeOpState::ReleaseReceipts, HomeOpInput::LocalRegister(_)) => self.query_source(cx),
            (state, _) => {
                self.state = state;
                None
            }
        }
    }

    /// Handles the deadline or the end of a backoff, if due.
    pub fn wake(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        let now = cx.now.monotonic;
        if now >= self.deadline {
            return Some(self.time_out(cx));
        }
        if self.due.is_none_or(|due| now < due) {
            return None;
        }
        self.due = None;
        match mem::take(&mut self.state) {
            HomeOpState::Restart => self.begin(cx),
            HomeOpState::Requery => self.query_groups(cx, 0, true),
            HomeOpState::TransferOut(stage) => self.resume_transfer(cx, stage),
            state => {
                self.state = state;
                None
            }
        }
    }

    /// Ends the operation at its deadline, withdrawing a claim in flight.
    fn time_out(&mut self, cx: &mut HomeOpContext<'_>) -> HomeOpResult {
        if let HomeOpState::Directory { purpose: DirectoryPurpose::Claim(epoch), .. } = self.state {
            cx.follow_ups.push(HomeOpKind::Withdraw(epoch));
        }
        match self.may_have_applied {
            true => self.end(None, Ok(RegisterOutcome::Unknown)),
            false => self.end(None, Err(self.last_error.clone().unwrap_or(HomeError::TimedOut))),
        }
    }

    fn end(
        &self,
        home: Option<GroupName>,
        result: Result<RegisterOutcome, HomeError>,
    ) -> HomeOpResult {
        match (&self.kind, result) {
            (HomeOpKind::TransferIn(_), Err(refusal)) => {
                HomeOpResult::TransferIn(GroupResponse::Failed(refusal))
            }
            (
                HomeOpKind::TransferIn(_)
                | HomeOpKind::Withdraw(_)
                | HomeOpKind::ReleaseReceipts(_),
                _,
            ) => HomeOpResult::Background,
            (
                HomeOpKind::Object(_)
                | HomeOpKind::TransferOut(_)
                | HomeOpKind::RecordDelete { .. },
                result,
            ) => HomeOpResult::Object(HomeOutcome { home, result, adopted: self.adopted.clone() }),
        }
    }

    /// Fails the operation. An outgoing transfer is retried instead, since the object must not stay
    /// sealed.
    fn fail(&mut self, cx: &HomeOpContext<'_>, refusal: HomeError) -> Option<HomeOpResult> {
        match self.kind {
            HomeOpKind::TransferOut(_) => self.restart(cx),
            _ => Some(self.end(None, Err(refusal))),
        }
    }

    /// Restarts after an exponential backoff with full jitter, which separates competing claimants.
    fn restart(&mut self, cx: &HomeOpContext<'_>) -> Option<HomeOpResult> {
        self.back_off(cx, HomeOpState::Restart)
    }

    fn back_off(&mut self, cx: &HomeOpContext<'_>, next: HomeOpState) -> Option<HomeOpResult> {
        let backoff_us =
            backoff::exponential(cx.options.backoff_us, self.attempts, cx.options.backoff_max_us);
        self.attempts = self.attempts.saturating_add(1);
        self.wait(cx.now.monotonic.plus_us(cx.now.entropy % backoff_us.max(1)), next)
    }

    fn wait(&mut self, due: MonotonicUs, next: HomeOpState) -> Option<HomeOpResult> {
        self.pending.clear();
        self.state = next;
        self.due = Some(due);
        None
    }

    /// Enters a new state, discarding pending requests and the timer.
    fn transition(&mut self, state: HomeOpState) {
        self.pending.clear();
        self.due = None;
        self.state = state;
    }

    /// Like `transition`, and counts a round trip.
    fn transition_remote(&mut self, state: HomeOpState) {
        self.transition(state);
        if let Some((_, hops)) = &mut self.lookup {
            *hops += 1;
        }
    }

    fn ticket(&mut self, cx: &mut HomeOpContext<'_>) -> Ticket {
        let ticket = cx.tickets.issue();
        self.pending.insert(ticket);
        cx.issued.push(ticket);
        ticket
    }

    /// Runs an operation on the local register.
    fn execute_local(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        operation: RegisterOp,
    ) -> Option<HomeOpResult> {
        self.transition(state);
        let (ticket, deadline) = (self.ticket(cx), self.deadline);
        let (id, idempotency_key) = (self.id.clone(), self.idempotency_key);
        cx.out.push(HomeEffect::Execute {
            ticket,
            id,
            operation,
            idempotency_key,
            deadline,
            trace: self.trace,
        });
        None
    }

    fn ask_group(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        group: GroupName,
        request: GroupRequest,
    ) -> Option<HomeOpResult> {
        self.transition_remote(state);
        let ticket = self.ticket(cx);
        // A transfer may take the operation's whole deadline.
        let is_long =
            matches!(request, GroupRequest::Execute { operation: ObjectOp::Transfer { .. }, .. });
        let soon = cx.now.monotonic.plus_us(cx.options.response_timeout_us);
        let deadline = if is_long { self.deadline } else { self.deadline.min(soon) };
        // The receiver paces a batch of probes, so a client's lookup must not be part of one.
        let is_transfer = matches!(self.kind, HomeOpKind::TransferOut(_));
        let batch = BatchKind::of(&request).filter(|it| *it != BatchKind::Probes || is_transfer);
        let may_wait = group != cx.options.group
            && batch.is_some()
            && cx.table().is_some_and(|table| table.is_live(&group));
        let queued = QueuedRequest {
            ticket,
            group,
            request: Box::new(request),
            deadline,
            trace: self.trace,
        };
        cx.out.extend(match may_wait {
            true => cx.batches.push(cx.now.monotonic, cx.tickets, queued),
            false => Some(queued.into_effect()),
        });
        None
    }

    fn read_copies(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        required: Vec<NodeId>,
    ) -> Option<HomeOpResult> {
        self.transition_remote(state);
        let (ticket, id) = (self.ticket(cx), self.id.clone());
        cx.out.push(HomeEffect::ReadCopies { ticket, id, required });
        None
    }
}

/// Converts an input to a group's response, treating the local register like any other group.
fn into_group_response(input: HomeOpInput) -> Option<Result<GroupResponse, GroupRpcError>> {
    match input {
        HomeOpInput::Group(response) => Some(response),
        HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)) => {
            Some(Ok(GroupResponse::Ownership(Box::new(OwnershipStatus::from_state(*state)))))
        }
        HomeOpInput::LocalRegister(outcome) => Some(Ok(GroupResponse::Executed(Box::new(outcome)))),
        HomeOpInput::Copies(_) | HomeOpInput::Persisted(_) => None,
    }
}
