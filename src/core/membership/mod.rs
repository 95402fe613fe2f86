//! Membership: which group this node belongs to, and, on a super-peer, who else does. Pure: `step(now, event)` returns
//! what is to be done.
//!
//! The truth about a group is its table, in a log that a majority of its voters agrees on. A node asks for a place
//! under a *claim*: a number that it keeps durably, binds to one group and never uses for another. To go elsewhere it
//! first voids the claim. A super-peer adds a node only after asking it back whether the claim is bound to this group.
//! So no two tables ever hold a node under the same claim, and of two tables that name a node at most one names its
//! present claim: the other one is out of date, learns that when it asks, and removes it.
//!
//! A voter never forgets what it has voted for. A node deletes its log with its claim, so a node that comes back is another
//! voter: it opens the log of a group only when it was told that it is a member under its new claim, a super-peer adds it
//! only once the earlier claim's voter is out of the log's membership, and a message of the log names the claim that it is
//! meant for. Without the last one, a voter that missed the removal counts the newcomer's vote as the old one's (found by
//! the simulation, seed 2557).
//!
//! Each step handles the event and then compares the state with the table: what is due, missing or different is started. A
//! lost answer is asked for again, so every request may arrive twice.

mod admin;
mod announce;
mod config;
mod effect;
mod event;
mod extent;
mod failure_detector;
mod group_choice;
mod group_switch;
mod join;
mod join_status;
mod leader;
mod lease;
mod leave;
mod member;
mod message;
mod migration;
mod request_handler;
#[cfg(test)]
mod tests;
mod timer;
mod voters;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

pub use config::{MembershipConfig, MembershipFaults, MembershipHardState};
pub use effect::{MembershipEffect, MembershipReport, SearchGoal};
use event::AdminResult;
pub use event::{AdminCommand, AdminError, MembershipEvent, ProposeFailure, RequestId};
pub use group_switch::group_name;
pub use join_status::{JoinStatus, JoinWait};
pub use message::{
    AskFailure, AskResult, HealthReport, MembershipRefusal, MembershipRequest, MembershipResponse,
};
pub use migration::ForeignCell;
pub use voters::voter_count;

use admin::{AdminState, completion::CompletionCondition};
use announce::Announced;
use failure_detector::FailureDetector;
use group_switch::GroupSwitch;
use join::{AvoidedGroup, Discovery, Joining};
use leader::LeaderState;
use member::MemberState;
use migration::MigrationState;
use timer::{ActiveClock, ActiveTime};

use crate::{
    group::{
        Member,
        advert::GroupAdvert,
        log_state::LogState,
        table::{GroupTable, TableCommand},
        view::{Liveness, RoleState},
    },
    home::lost_groups::LostGroups,
    model::{
        node_id::NodeId,
        time::{MonotonicUs, UnixSecs},
    },
    state_machine::{Now, StateMachine, Ticket},
    world::{Extent, World},
};

/// How a member looks from here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberLiveness {
    /// How it looks.
    pub liveness: Liveness,
    /// When this node last heard of it; `None` = not since it started.
    pub last_seen: Option<MonotonicUs>,
}

/// How many groups whose end this node saw it remembers, to tell members that missed it.
const ENDED_MAX: usize = 8;
/// How many groups that had no place are passed over for a while.
const AVOID_MAX: usize = 64;

/// One node's membership.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    this: Member,
    /// Whether the table does not say yet how the node describes itself since its start.
    is_description_pending: bool,
    permanent: bool,
    hard_state: MembershipHardState,
    clock: ActiveClock,
    /// The wall clock; only for what people and other groups are told.
    wall: UnixSecs,
    is_clock_right: bool,
    last_ticket: Ticket,
    pending: BTreeMap<Ticket, PendingRequest>,
    stage: MembershipStage,
    log: LogState,
    /// Whether a log may be there, which is deleted before the node goes elsewhere.
    has_log: bool,
    detector: FailureDetector,
    /// What a super-peer keeps in mind; `None` on others.
    lead: Option<LeaderState>,
    avoid: BTreeMap<String, AvoidedGroup>,
    /// How much was offered that came to nothing since this node last had a place.
    join_penalty: u32,
    /// Since when this node has no place in a group.
    groupless_since: ActiveTime,
    /// When it says next what it waits for.
    report_wait_at: ActiveTime,
    ended: VecDeque<(String, Option<String>)>,
    /// The groups that an operator has declared lost (home rule 14).
    lost: Arc<LostGroups>,
    /// The groups that were known last.
    known_adverts: Vec<GroupAdvert>,
    /// The last offers of a group that this node has given up for lack of a majority, by their super-peers and numbers.
    given_up: Vec<(NodeId, u64)>,
    /// Of which group, and since which epoch, the holders know all that this node has to tell them.
    published: Option<(String, u64)>,
    /// Where the objects stand that this node keeps of which group.
    local_extent: Option<(String, Extent)>,
    /// The known groups that stand in another world.
    other_worlds: BTreeMap<String, World>,
    /// What this node knows of its way through the cells.
    migration: MigrationState,
    /// The last group that did not take this node in, and why.
    refused: Option<String>,
    /// The order to leave that this node carries out.
    leave_request: Option<RequestId>,
    admin: AdminState,
    announced: Announced,
    out: Vec<MembershipEffect>,
    /// Whether the stage has changed, so that the next one starts within the same step.
    stage_changed: bool,
}

/// The state of the node, with the data of that state.
#[derive(Debug)]
enum MembershipStage {
    /// Not started, or stopped.
    Stopped,
    /// Without a group after an ordered leave, until it is asked into one.
    Idle,
    /// Looks for a group.
    Discovering(Discovery),
    /// Frees itself from its last group, durably and step by step, on the way to a goal.
    Switching(GroupSwitch),
    /// Asks a group for a place.
    Joining(Joining),
    /// Is a member.
    Member(Box<MemberState>),
}

/// What a ticket is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingRequest {
    /// To find a group to join.
    Search,
    /// To find where the members are now.
    Locate,
    /// To find a group to unite with.
    SearchToMerge,
    /// To make a step of a move durable, or to found or delete a log.
    Switch,
    /// To follow the log of the group that has taken this node in.
    Follow,
    /// To ask for a place.
    Join,
    /// To find another address of the group that is asked for a place.
    Contact,
    /// To report.
    Health { to: NodeId, at: MonotonicUs },
    /// To ask a member whether it still holds its claim, for a super-peer that cannot reach it.
    Vouch { node: NodeId, incarnation: u64 },
    /// To tell the super-peer something that it will show in the table; asked again until it does.
    Notify,
    /// To ask for removal.
    Leave,
    /// To ask a newcomer back.
    Confirm { node: NodeId },
    /// To ask a silent member whether it still holds its claim.
    Probe { node: NodeId, incarnation: u64 },
    /// To ask another group for room.
    ReserveCapacity,
    /// To have another member lead.
    TransferLeader,
    /// To tell a member that the group is no more.
    Dissolved { node: NodeId },
    /// To have the super-peer carry out a client's order.
    Forward {
        request_id: RequestId,
        /// What the table shows once it is done, where that is known before.
        condition: Option<CompletionCondition>,
    },
    /// To ask another node in, for a client's order.
    Invite { request_id: RequestId },
    /// To have a member go, for a client's order.
    Remove { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// To find the group that a member is to move to, for a client's order.
    FindGroup { request_id: RequestId, node: NodeId, to: NodeId },
    /// To ask that group for a place.
    ReserveSlot { request_id: RequestId, node: NodeId, to: NodeId },
    /// To have the member move there.
    Redirect { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// To write the one change at a time.
    Change,
    /// To write something small.
    ProposeOnce,
    /// To write who is silent.
    MarkUnreachable,
    /// To write a client's entry.
    Write { request_id: RequestId },
    /// To set voters and learners.
    ChangeMembership,
}

impl PendingRequest {
    /// Tells whether a client waits for it. Such a request goes on even if this node's state changes.
    fn is_admin(&self) -> bool {
        match self {
            Self::Forward { .. }
            | Self::Invite { .. }
            | Self::Remove { .. }
            | Self::FindGroup { .. }
            | Self::ReserveSlot { .. }
            | Self::Redirect { .. }
            | Self::Write { .. } => true,
            Self::Search
            | Self::Locate
            | Self::SearchToMerge
            | Self::Switch
            | Self::Follow
            | Self::Join
            | Self::Contact
            | Self::Health { .. }
            | Self::Vouch { .. }
            | Self::Notify
            | Self::Leave
            | Self::Confirm { .. }
            | Self::Probe { .. }
            | Self::ReserveCapacity
            | Self::TransferLeader
            | Self::Dissolved { .. }
            | Self::Change
            | Self::ProposeOnce
            | Self::MarkUnreachable
            | Self::ChangeMembership => false,
        }
    }
}

impl StateMachine for Membership {
    type Event = MembershipEvent;
    type Effect = MembershipEffect;
    type Env<'a> = ();

    /// The clock may stand still or leap: a leap counts as two seconds. Every effect with a ticket is answered by exactly
    /// one event, within a time that the shell limits.
    fn step(&mut self, now: Now, event: MembershipEvent, (): &()) -> Vec<MembershipEffect> {
        self.clock.advance(now.monotonic);
        self.wall = now.wall.secs();
        self.is_clock_right = now.clock.is_confirmed();
        self.handle_event(event);
        // A stage leads to the next one at most a few times; a circle ends here and goes on with the next event.
        for _ in 0..8 {
            self.stage_changed = false;
            self.sync_leadership();
            self.run();
            if !self.stage_changed {
                break;
            }
        }
        self.report_wait();
        self.run_expected();
        self.announce();
        std::mem::take(&mut self.out)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let is_quiet = matches!(self.stage, MembershipStage::Stopped | MembershipStage::Idle);
        (!is_quiet).then(|| self.clock.wake())
    }
}

impl Membership {
    /// Makes the membership of a node. Nothing happens before [`MembershipEvent::Started`].
    ///
    /// `seed` is the only source of its jitter.
    pub fn new(
        config: MembershipConfig,
        this: Member,
        permanent: bool,
        hard_state: MembershipHardState,
        seed: u64,
    ) -> Self {
        Self {
            config,
            this,
            is_description_pending: true,
            permanent,
            hard_state,
            clock: ActiveClock::new(seed),
            wall: UnixSecs(0),
            is_clock_right: false,
            last_ticket: Ticket::default(),
            pending: BTreeMap::new(),
            stage: MembershipStage::Stopped,
            log: LogState::default(),
            has_log: true,
            detector: FailureDetector::default(),
            lead: None,
            avoid: BTreeMap::new(),
            join_penalty: 0,
            groupless_since: ActiveTime::default(),
            report_wait_at: ActiveTime::default(),
            ended: VecDeque::new(),
            lost: Arc::default(),
            known_adverts: Vec::new(),
            given_up: Vec::new(),
            published: None,
            local_extent: None,
            other_worlds: BTreeMap::new(),
            migration: MigrationState::default(),
            refused: None,
            leave_request: None,
            admin: AdminState::default(),
            announced: Announced::default(),
            out: Vec::new(),
            stage_changed: false,
        }
    }

    fn handle_event(&mut self, event: MembershipEvent) {
        match event {
            MembershipEvent::Started { log } => self.on_started(log),
            MembershipEvent::Tick => {}
            MembershipEvent::LogChanged(log) => self.on_log(log),
            MembershipEvent::Found { ticket, found } => self.on_found(ticket, found),
            MembershipEvent::LinkUp(node) => self.on_link(node, true),
            MembershipEvent::LinkDown(node) => self.on_link(node, false),
            MembershipEvent::Request { from, request_id, request } => {
                self.on_request(from, request_id, request)
            }
            MembershipEvent::Response { ticket, by, response } => {
                self.on_response(ticket, by, response)
            }
            MembershipEvent::Persisted(ticket) => self.on_switch_step(ticket, true),
            MembershipEvent::LogReady { ticket, done } => self.on_log_ready(ticket, done),
            MembershipEvent::Proposed { ticket, outcome } => self.on_proposed(ticket, outcome),
            MembershipEvent::MembershipChanged { ticket, done } => {
                self.on_membership_changed(ticket, done)
            }
            MembershipEvent::Rescanned { epoch } => self.on_rescanned(epoch),
            MembershipEvent::AdvertsReceived(adverts) => self.on_adverts(&adverts),
            MembershipEvent::Lost(groups) => self.lost = groups,
            MembershipEvent::PublishedSince { group, epoch } => {
                self.published = Some((group, epoch));
            }
            MembershipEvent::ExtentReported { group, extent } => {
                self.on_extent_reported(group, extent)
            }
            MembershipEvent::Admin { request_id, command } => self.on_admin(request_id, command),
            MembershipEvent::Position(update) => self.on_position_update(update),
            MembershipEvent::MigrationSet(is_on) => self.set_migration(is_on),
            MembershipEvent::LeftBehind if self.is_member() => self.on_removed(),
            MembershipEvent::LeftBehind => {}
            MembershipEvent::Stopping => self.enter(MembershipStage::Stopped),
        }
    }

    fn run(&mut self) {
        match self.stage {
            MembershipStage::Stopped | MembershipStage::Idle => {}
            MembershipStage::Discovering(_) => self.run_discovery(),
            MembershipStage::Switching(_) => self.run_switch(),
            MembershipStage::Joining(_) => self.run_joining(),
            MembershipStage::Member(_) => self.run_member(),
        }
    }

    fn on_response(&mut self, ticket: Ticket, by: Option<NodeId>, response: AskResult) {
        let Some(pending_request) = self.pending.remove(&ticket) else { return };
        match pending_request {
            PendingRequest::Join => self.on_join_response(response),
            PendingRequest::Health { to, at } => self.on_health_response(to, at, response),
            PendingRequest::Vouch { node, incarnation } => {
                self.on_vouched(node, incarnation, response)
            }
            PendingRequest::Leave => self.on_leave_response(response),
            PendingRequest::Confirm { node } => self.on_confirmed(node, by, response),
            PendingRequest::Probe { node, incarnation } => {
                self.on_probed(node, incarnation, response)
            }
            PendingRequest::ReserveCapacity => self.on_reserve_capacity_response(response),
            PendingRequest::Dissolved { node } => self.on_dissolved_response(node, response),
            PendingRequest::Forward { request_id, condition } => {
                self.on_forward_response(request_id, condition, response)
            }
            PendingRequest::Invite { request_id } => {
                self.on_invite_response(request_id, by, response)
            }
            PendingRequest::Remove { request_id, node, incarnation } => {
                self.on_remove_response((node, incarnation), request_id, response);
            }
            PendingRequest::ReserveSlot { request_id, node, to } => {
                self.on_reserve_slot_response(node, to, request_id, by, response);
            }
            PendingRequest::Redirect { request_id, node, incarnation } => {
                self.on_redirect_response((node, incarnation), request_id, response);
            }
            // Asked again until the table shows it.
            _ => {}
        }
    }

    fn on_found(&mut self, ticket: Ticket, found: crate::group::advert::FoundGroups) {
        match self.pending.remove(&ticket) {
            Some(PendingRequest::Search) => self.on_groups_found(found),
            Some(PendingRequest::Contact) => self.on_contacts_found(&found),
            Some(PendingRequest::Locate) => self.on_located(found),
            Some(PendingRequest::SearchToMerge) => self.on_merge_candidates(found),
            Some(PendingRequest::FindGroup { request_id, node, to }) => {
                self.on_group_found(node, to, request_id, found);
            }
            _ => {}
        }
    }

    fn on_log_ready(&mut self, ticket: Ticket, done: bool) {
        match self.pending.get(&ticket) {
            Some(PendingRequest::Switch) => self.on_switch_step(ticket, done),
            Some(PendingRequest::Follow) => {
                self.pending.remove(&ticket);
                self.on_followed(done);
            }
            _ => {}
        }
    }

    fn on_link(&mut self, node: NodeId, is_up: bool) {
        if is_up {
            self.detector.link_up(node);
        } else {
            self.detector.link_down(node);
            self.record_contact(node);
        }
        self.on_link_of_member(node, is_up);
    }

    /// Records that a member is alive, if it used its current claim. A node that has moved to another group does not count, even if
    /// it sends messages. Nothing is kept about other nodes.
    fn record_contact(&mut self, node: NodeId) {
        if self.table().is_some_and(|table| table.entries.contains_key(&node)) {
            self.detector.record_contact(node, self.clock.now(), self.clock.monotonic());
        }
    }

    /// Returns the table of the group that the present claim is bound to.
    fn table(&self) -> Option<&Arc<GroupTable>> {
        let own_group = self.hard_state.group.as_ref()?;
        self.log.table.as_ref().filter(|table| table.name == *own_group)
    }

    fn node(&self) -> NodeId {
        self.this.node
    }

    fn ticket(&mut self, pending_request: PendingRequest) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.pending.insert(ticket, pending_request);
        ticket
    }

    fn is_pending(&self, pending_request: impl Fn(&PendingRequest) -> bool) -> bool {
        self.pending.values().any(pending_request)
    }

    /// Looks for groups around this node.
    fn find(&mut self, pending_request: PendingRequest, window_us: u64, goal: SearchGoal) {
        let (ticket, near) = (self.ticket(pending_request), self.this.position);
        self.out.push(MembershipEffect::Find { ticket, near, window_us, goal });
    }

    /// Writes an entry into the group's log.
    fn propose(&mut self, pending_request: PendingRequest, command: TableCommand) -> Ticket {
        let ticket = self.ticket(pending_request);
        self.out.push(MembershipEffect::Propose { ticket, command });
        ticket
    }

    fn ask(&mut self, node: NodeId, pending_request: PendingRequest, request: MembershipRequest) {
        let ticket = self.ticket(pending_request);
        self.out.push(MembershipEffect::AskNode { ticket, node, request });
    }

    fn ask_address(
        &mut self,
        address: String,
        pending_request: PendingRequest,
        request: MembershipRequest,
    ) {
        let ticket = self.ticket(pending_request);
        self.out.push(MembershipEffect::AskAddress { ticket, address, request });
    }

    fn reply(&mut self, request_id: RequestId, response: MembershipResponse) {
        self.out.push(MembershipEffect::Reply { request_id, response });
    }

    fn report(&mut self, report: MembershipReport) {
        self.out.push(MembershipEffect::Report(report));
    }

    /// Enters another stage. What was asked for in the last one is of no interest any more; orders keep their tickets.
    fn enter(&mut self, stage: MembershipStage) {
        if self.is_member() {
            self.groupless_since = self.clock.now();
            self.report_wait_at = self.clock.now();
        }
        self.pending.retain(|_, pending_request| pending_request.is_admin());
        self.stage = stage;
        self.stage_changed = true;
    }

    /// Returns the state of the node.
    pub fn state(&self) -> RoleState {
        match &self.stage {
            MembershipStage::Stopped | MembershipStage::Idle => RoleState::Leaving,
            MembershipStage::Discovering(_) => RoleState::Discovering,
            MembershipStage::Switching(switch) => switch.state(),
            MembershipStage::Joining(_) => RoleState::Joining,
            MembershipStage::Member(_) if self.is_leaving() => RoleState::Leaving,
            MembershipStage::Member(_)
                if self.table().is_some_and(|table| table.dissolved.is_some()) =>
            {
                RoleState::Dissolved
            }
            MembershipStage::Member(_) if !self.has_quorum_now() => RoleState::Electing,
            MembershipStage::Member(_) if !self.leads() => RoleState::Peer,
            MembershipStage::Member(_) if self.permanent => RoleState::PermanentSuperPeer,
            MembershipStage::Member(_) => RoleState::ProvisionalSuperPeer,
        }
    }

    /// Returns the node itself as it describes itself.
    pub fn this(&self) -> &Member {
        &self.this
    }

    /// Returns the claim and what it is bound to, as last made durable.
    pub fn hard_state(&self) -> &MembershipHardState {
        &self.hard_state
    }

    /// Returns the last group that did not take this node in, and why, while it has none.
    pub fn refused(&self) -> Option<&String> {
        self.refused.as_ref().filter(|_| !self.is_member())
    }

    /// Returns how the other members look from here.
    pub fn observations(&self) -> BTreeMap<NodeId, MemberLiveness> {
        let this = self.node();
        let others = self.table().into_iter().flat_map(|table| table.entries.keys().copied());
        let others = others.filter(|node| *node != this);
        let dead_after_us = 2 * self.config.health_check_us;
        self.detector.observations(others, self.clock.now(), dead_after_us, self.clock.monotonic())
    }

    /// Tells whether a majority of the group's voters was heard of within the time that an election may take.
    pub fn has_majority(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if !member_state.has_lost_majority)
    }

    /// Tells whether as many members of its group vote as can, or did since this node has its place: see
    /// [`View::has_voters`](crate::group::view::View).
    pub fn has_voters(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.has_voters)
    }

    /// Tells whether a majority of the group's voters stands behind it now.
    fn has_quorum_now(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.has_majority)
    }

    /// Tells whether it has a seat in its group.
    fn is_member(&self) -> bool {
        matches!(self.stage, MembershipStage::Member(_))
    }

    /// Tells whether it has a seat and is about to give it up.
    fn is_leaving(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.is_leaving())
    }

    /// Tells whether the log says that it leads its group.
    fn leads(&self) -> bool {
        self.is_member() && self.log.leader == Some(self.node())
    }
}
