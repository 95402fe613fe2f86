//! What is done about one object across groups, from its begin to its end: a request for an object that lives elsewhere, a birth, a move,
//! an arrival. Each is a walk through a few questions, of which each may be answered late, twice or never.
//!
//! Invariant: an errand may end between any two steps, and another one go on from what registers and holders remember.
//!
//! Where to look: `search` finds the home (home rule 10), `claim` makes this group one (home rules 5, 12 and 13), `carry` takes an
//! object to another group, `arrive` takes one in, `fork` ends one of two homes (home rule 18).

mod claim;
mod fork;
mod lookup;
mod lookup_state;
mod transfer_in;
mod transfer_out;

use std::{collections::BTreeSet, mem};

use super::{
    Adopted, GroupName, HomeEpoch, HomeFaults, Ownership, OwnershipChange, TransferReceipt,
    coordinator::HomeOpStats,
    event::{GroupRpcError, HomeEffect, HomeEnv, HomeOptions, HomeOutcome},
    group_message::{
        GroupRequest, GroupResponse, HomeError, ObjectOp, OwnershipStatus, TransferPayload,
    },
    holder_message::{HolderRequest, HolderResponse},
    unreachable_groups::UnreachableGroups,
};
use crate::{
    model::{
        backoff, hlc::HybridClock, node_id::NodeId, object::ObjectId, time::MonotonicUs,
        trace::IdempotencyKey,
    },
    register::{RegisterOp, RegisterOutcome},
    state_machine::{NoResponse, Now, Ticket},
};
use lookup_state::{HolderTally, LookupState};
pub(super) use transfer_out::Transfer;

/// One errand.
#[derive(Debug)]
pub(super) struct HomeOp {
    id: ObjectId,
    kind: HomeOpKind,
    /// What the client calls its request.
    idempotency_key: Option<IdempotencyKey>,
    deadline: MonotonicUs,
    state: HomeOpState,
    /// The questions whose answers count now.
    pending: BTreeSet<Ticket>,
    /// When it wants to go on by itself.
    due: Option<MonotonicUs>,
    lookup_state: LookupState,
    /// Where the object was last, as far as this node remembers.
    cached_home: Option<GroupName>,
    /// Whether the group that is asked now was asked first since the object was there last.
    is_cache_hit: bool,
    /// How often it has begun anew.
    attempts: u32,
    /// Whether a change may have taken effect that nobody has told of.
    may_have_applied: bool,
    /// What was taken over from a lost group on the way.
    adopted: Option<Adopted>,
    /// Whether another group is not to be asked any more to have the object because it stands in that one's cell: that is done once.
    is_host_chosen: bool,
    /// Since when it looks the object up, and how often it has waited for other nodes since.
    lookup: Option<(MonotonicUs, u64)>,
}

/// What an errand is for.
#[derive(Debug, Clone)]
pub(super) enum HomeOpKind {
    /// Something is wanted of the object, wherever it lives.
    Object(ObjectOp),
    /// The object is to leave this group, or is on its way.
    TransferOut(Transfer),
    /// The object comes from another group.
    TransferIn(Box<TransferPayload>),
    /// This group has claimed a number in vain: it gives it back, so that nobody has to ask for it.
    Withdraw(HomeEpoch),
    /// The object came from these groups, and it is not known whether they have heard that it is here.
    ReleaseReceipts(Vec<TransferReceipt>),
}

/// What an errand waits for.
#[derive(Debug, Default)]
enum HomeOpState {
    /// For nothing.
    #[default]
    Idle,
    /// For its time, to begin anew.
    Restart,
    /// For its time, to ask the groups for the last time. What they are about to do may be done until then.
    Requery,
    /// For a group that is probably the home.
    TryHome(GroupName),
    /// For a group that is to have the object if there is none: since this one ends, or since it stands in that one's cell.
    Host { group: GroupName, is_successor: bool },
    /// For the names of the holders.
    FindHolders(HolderPurpose),
    /// For what the holders know.
    Lookup(HolderTally),
    /// For a group that may be the home: the one of the entry at this place. The last time it is to refuse.
    QueryGroup { at: usize, is_last: bool },
    /// For the holders to grant a number.
    Claim { epoch: HomeEpoch, tally: HolderTally },
    /// For the own register to become the home.
    CommitClaim,
    /// For the own register, in the order of a move.
    TransferOut(transfer_out::TransferStage),
    /// For the own register, about an arrival.
    TransferIn { has_claimed: bool },
    /// For the own register to refuse.
    Withdraw,
    /// For a group whence the object came.
    ReleaseReceipts,
}

/// What the holders are looked up for.
#[derive(Debug, Clone)]
enum HolderPurpose {
    Lookup,
    Claim(HomeEpoch),
    Revoke,
}

/// What an errand hears.
#[derive(Debug)]
pub(super) enum HomeOpInput {
    Holders { nodes: Vec<NodeId>, are_new: bool },
    Holder(Result<HolderResponse, NoResponse>),
    Group(Result<GroupResponse, GroupRpcError>),
    LocalRegister(RegisterOutcome),
    Persisted(bool),
}

/// How an errand ends.
#[derive(Debug)]
pub(super) enum HomeOpResult {
    Object(HomeOutcome),
    /// An arrival, for the group that it comes from.
    TransferIn(GroupResponse),
    /// Nobody waits for it.
    Background,
}

/// What a step of an errand has at hand.
pub(super) struct HomeOpContext<'a> {
    pub now: Now,
    pub env: &'a dyn HomeEnv,
    pub options: &'a HomeOptions,
    pub clock: &'a mut HybridClock,
    pub tickets: &'a mut Ticket,
    pub unreachable: &'a mut UnreachableGroups,
    pub stats: &'a mut HomeOpStats,
    pub out: &'a mut Vec<HomeEffect>,
    /// The questions of this step whose answers are for this errand.
    pub issued: Vec<Ticket>,
    /// Errands about the same object that have to be done besides.
    pub follow_ups: Vec<HomeOpKind>,
}

impl HomeOpContext<'_> {
    fn faults(&self) -> HomeFaults {
        self.options.faults()
    }

    /// Takes note whether a group has answered.
    fn record_reachability(&mut self, group: &GroupName, has_responded: bool) {
        match has_responded {
            true => self.unreachable.record_success(group),
            false => self.unreachable.record_failure(self.now.monotonic, group),
        }
    }

    /// Tells whether nobody will ever answer for a group: it was declared lost, or has ended.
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
            lookup: None,
        }
    }

    /// Returns the same for another group, which has chosen this one for the object.
    pub fn with_host_chosen(self) -> Self {
        Self { is_host_chosen: true, ..self }
    }

    /// Returns the object that it is about.
    pub fn id(&self) -> &ObjectId {
        &self.id
    }

    /// Returns when it wants to be woken.
    pub fn next_due(&self) -> MonotonicUs {
        self.due.map_or(self.deadline, |due| due.min(self.deadline))
    }

    /// Counts its look-up, if it had one, for it has ended.
    pub fn record_lookup_stats(&self, now: MonotonicUs, stats: &mut HomeOpStats) {
        if let Some((since, hops)) = self.lookup {
            stats.lookups += 1;
            stats.lookup_hops += hops;
            stats.lookup_us += now.since(since);
        }
    }

    /// Begins, or begins anew.
    pub fn begin(&mut self, cx: &mut HomeOpContext<'_>) -> Option<HomeOpResult> {
        self.lookup_state = LookupState::default();
        let own = cx.options.group.clone();
        match &self.kind {
            HomeOpKind::Object(_) => self.try_at(cx, own),
            HomeOpKind::TransferOut(_) => self.seal(cx),
            HomeOpKind::TransferIn(_) => self.check_arrival(cx),
            HomeOpKind::ReleaseReceipts(_) => self.query_source(cx),
            HomeOpKind::Withdraw(epoch) => {
                let refuse = OwnershipChange::Refuse { epoch: *epoch };
                self.execute_local(cx, HomeOpState::Withdraw, RegisterOp::ChangeOwnership(refuse))
            }
        }
    }

    /// Begins where the object was last, if that is known: the own register has nothing to say then. If the object is there no more, all goes
    /// as if nothing had been known.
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
            None => self.begin(cx),
        }
    }

    /// Begins with what the own register has said.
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

    /// Takes in an answer. One that comes late is of no use any more.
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
            // They know nothing yet (home rule 15).
            (HomeOpState::FindHolders(_), HomeOpInput::Holders { are_new: true, .. }) => {
                self.fail(cx, HomeError::NewHolders)
            }
            (HomeOpState::FindHolders(purpose), HomeOpInput::Holders { nodes, .. }) => {
                self.on_holders_found(cx, purpose, &nodes)
            }
            (HomeOpState::Lookup(tally), HomeOpInput::Holder(response)) => {
                self.on_lookup_response(cx, tally, response)
            }
            (HomeOpState::Claim { epoch, tally }, HomeOpInput::Holder(response)) => {
                self.on_claim_response(cx, epoch, tally, response)
            }
            (HomeOpState::CommitClaim, HomeOpInput::LocalRegister(outcome)) => {
                self.on_claim_committed(cx, outcome)
            }
            (HomeOpState::TryHome(group), input) => {
                self.on_group_response(cx, &group, None, into_group_response(input)?)
            }
            (HomeOpState::Host { group, is_successor }, input) => {
                self.on_host_response(cx, &group, is_successor, into_group_response(input)?)
            }
            (HomeOpState::QueryGroup { at, is_last }, input) => {
                let group = self.lookup_state.claims.get(at)?.group.clone();
                self.on_group_response(cx, &group, Some((at, is_last)), into_group_response(input)?)
            }
            (HomeOpState::TransferOut(stage), input) => self.on_transfer_input(cx, stage, input),
            (HomeOpState::TransferIn { has_claimed }, HomeOpInput::LocalRegister(outcome)) => {
                self.on_arrival_checked(cx, has_claimed, outcome)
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

    /// Goes on if its time has come.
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

    /// Its time is over.
    fn time_out(&mut self, cx: &mut HomeOpContext<'_>) -> HomeOpResult {
        if let HomeOpState::Claim { epoch, .. } = self.state {
            cx.follow_ups.push(HomeOpKind::Withdraw(epoch));
        }
        match self.may_have_applied {
            true => self.end(None, Ok(RegisterOutcome::Unknown)),
            false => self.end(None, Err(HomeError::TimedOut)),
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
            (HomeOpKind::Object(_) | HomeOpKind::TransferOut(_), result) => {
                HomeOpResult::Object(HomeOutcome { home, result, adopted: self.adopted.clone() })
            }
        }
    }

    /// Ends, for it cannot go on. What is on its way must not stay there: that is tried again.
    fn fail(&mut self, cx: &HomeOpContext<'_>, refusal: HomeError) -> Option<HomeOpResult> {
        match self.kind {
            HomeOpKind::TransferOut(_) => self.restart(cx),
            _ => Some(self.end(None, Err(refusal))),
        }
    }

    /// Waits and begins anew. The others who want the same wait as long as chance will have it.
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

    // ---- questions ----

    /// From now on it waits for something else.
    fn transition(&mut self, state: HomeOpState) {
        self.pending.clear();
        self.due = None;
        self.state = state;
    }

    /// The same where it waits for other nodes.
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

    /// Lets the own register do something.
    fn execute_local(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        operation: RegisterOp,
    ) -> Option<HomeOpResult> {
        self.transition(state);
        let (ticket, deadline) = (self.ticket(cx), self.deadline);
        let (id, idempotency_key) = (self.id.clone(), self.idempotency_key);
        cx.out.push(HomeEffect::Execute { ticket, id, operation, idempotency_key, deadline });
        None
    }

    /// Asks another group.
    fn ask_group(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        group: GroupName,
        request: GroupRequest,
    ) -> Option<HomeOpResult> {
        self.transition_remote(state);
        let ticket = self.ticket(cx);
        // A move takes as long as it takes.
        let is_long =
            matches!(request, GroupRequest::Execute { operation: ObjectOp::Transfer { .. }, .. });
        let soon = cx.now.monotonic.plus_us(cx.options.response_timeout_us);
        let deadline = if is_long { self.deadline } else { self.deadline.min(soon) };
        let request = Box::new(request);
        cx.out.push(HomeEffect::AskGroup { ticket, group, request, deadline });
        None
    }

    /// Finds out who holds the object.
    fn find_holders(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        purpose: HolderPurpose,
    ) -> Option<HomeOpResult> {
        self.transition(HomeOpState::FindHolders(purpose));
        let (ticket, id) = (self.ticket(cx), self.id.clone());
        cx.out.push(HomeEffect::FindHolders { ticket, id });
        None
    }

    /// Asks each holder the same.
    fn ask_holders(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        state: HomeOpState,
        nodes: &[NodeId],
        request: &HolderRequest,
    ) -> Option<HomeOpResult> {
        self.transition_remote(state);
        for node in nodes {
            let (ticket, request) = (self.ticket(cx), request.clone());
            cx.out.push(HomeEffect::AskHolder { ticket, node: *node, request });
        }
        None
    }

    fn on_holders_found(
        &mut self,
        cx: &mut HomeOpContext<'_>,
        purpose: HolderPurpose,
        nodes: &[NodeId],
    ) -> Option<HomeOpResult> {
        if nodes.is_empty() {
            return self.fail(cx, HomeError::NoHolderQuorum { responded: 0, needed: 1 });
        }
        let tally = HolderTally::new(nodes.len());
        match purpose {
            HolderPurpose::Lookup => {
                let with_value = self.wants_copies();
                let request = HolderRequest::Lookup { id: self.id.clone(), with_value };
                self.lookup_state.holders = nodes.to_vec();
                self.lookup_state.votes.clear();
                self.ask_holders(cx, HomeOpState::Lookup(tally), nodes, &request)
            }
            HolderPurpose::Claim(epoch) => self.send_claims(cx, epoch, tally, nodes),
            HolderPurpose::Revoke => {
                self.lookup_state.holders = nodes.to_vec();
                self.revoke_claims(cx);
                Some(HomeOpResult::Background)
            }
        }
    }
}

/// Takes what the own register says as the answer of any other group.
fn into_group_response(input: HomeOpInput) -> Option<Result<GroupResponse, GroupRpcError>> {
    match input {
        HomeOpInput::Group(response) => Some(response),
        HomeOpInput::LocalRegister(RegisterOutcome::Ownership(state)) => {
            Some(Ok(GroupResponse::Ownership(Box::new(OwnershipStatus::from_state(*state, None)))))
        }
        HomeOpInput::LocalRegister(outcome) => Some(Ok(GroupResponse::Executed(Box::new(outcome)))),
        HomeOpInput::Holders { .. } | HomeOpInput::Holder(_) | HomeOpInput::Persisted(_) => None,
    }
}
