//! Membership state machine: decides this node's group and, on a super-peer, the group's members.
//! Pure: `step(now, event)` returns the effects to execute.
//!
//! The group table, replicated by Raft, is the source of truth. A node joins with an *incarnation*:
//! a durable number that it binds to one group and never uses for another. To switch groups it
//! first voids the incarnation. A super-peer adds a node only after the node confirms that its
//! incarnation is bound to this group. So no two tables list the same incarnation, and of two
//! tables that list a node at most one has its current incarnation. The other group finds out when
//! it probes the node, and removes it.
//!
//! A voter must never forget its vote. A node deletes its log with its incarnation, so a rejoining
//! node is a different voter:
//!
//! - It opens a group's log only after its new incarnation is admitted.
//! - A super-peer adds it only after the old incarnation has left the Raft membership.
//! - Every Raft message names the incarnation that it addresses. Otherwise a voter that missed the
//!   removal would count the new vote as the old voter's (simulation seed 2557).
//!
//! Each step handles the event, then reconciles the state with the table and starts whatever is due
//! or missing. Requests are retried when a response is lost, so every handler must be idempotent.

mod admin;
mod announce;
mod config;
pub mod decide;
mod effect;
mod event;
mod extent;
mod failure_detector;
mod founding;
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
mod recovery_check;
mod request_handler;
mod split_prevention;
mod start_plan;
#[cfg(test)]
mod tests;
mod timer;
mod voters;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

pub use config::{MembershipConfig, MembershipFaults, MembershipHardState};
pub use effect::{MembershipEffect, MembershipReport, RecoveryEntries, SearchGoal};
use event::AdminResult;
pub use event::{AdminCommand, AdminError, MembershipEvent, ProposeFailure, RequestId};
pub use message::{
    AskFailure, AskResult, HealthReport, LogDescription, MajorityState, MembershipRefusal,
    MembershipRequest, MembershipResponse,
};
pub use voters::voter_count;

use admin::{AdminState, completion::CompletionCondition};
use announce::Announced;
use failure_detector::FailureDetector;
use founding::Founding;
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
    model::{
        node_id::NodeId,
        time::{MonotonicUs, UnixSecs},
        wire::CommonVersion,
    },
    network::{FloorChange, table::NetworkTable},
    salvage::DepartureCause,
    state_machine::{Now, StateMachine, Ticket},
    world::{Extent, World},
};

/// A member's liveness, as seen by this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberLiveness {
    pub liveness: Liveness,
    /// Time of the last contact; `None` if there was none since startup.
    pub last_seen: Option<MonotonicUs>,
    /// Whether the link to it is up. `last_seen` is then `None`, so that time alone changes nothing.
    pub is_linked: bool,
}

/// Number of dissolved groups remembered, to inform members that missed the dissolution.
const ENDED_MAX: usize = 8;

/// A group that was dissolved.
#[derive(Debug)]
struct EndedGroup {
    name: String,
    into: Option<String>,
    may_have_forced: bool,
}
/// Maximum number of temporarily avoided groups.
const AVOID_MAX: usize = 64;

/// One node's membership state machine.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    this: Member,
    /// Whether the table has yet to show the addresses and position that the node started with.
    is_description_pending: bool,
    permanent: bool,
    hard_state: MembershipHardState,
    clock: ActiveClock,
    /// Wall-clock time; only for values shown to users and other groups.
    wall: UnixSecs,
    is_clock_right: bool,
    last_ticket: Ticket,
    pending: BTreeMap<Ticket, PendingRequest>,
    stage: MembershipStage,
    log: LogState,
    /// Whether a log may exist. It must be deleted before the node joins another group.
    has_log: bool,
    detector: FailureDetector,
    /// The wire version of each link that is up.
    wire_versions: BTreeMap<NodeId, CommonVersion>,
    /// `Some` only on the super-peer.
    lead: Option<LeaderState>,
    avoid: BTreeMap<String, AvoidedGroup>,
    founding: Founding,
    /// Penalty for failed joins since this node was last a member.
    join_penalty: u32,
    /// Until this time, a group that this node has founded waits for joiners instead of merging.
    merges_after: ActiveTime,
    /// Time since which this node has had no group.
    groupless_since: ActiveTime,
    /// Time of the next join progress report.
    report_wait_at: ActiveTime,
    ended: VecDeque<EndedGroup>,
    /// This node's copy of the network table.
    network: Option<Arc<NetworkTable>>,
    /// The table floor that the network protocol has asked of a group.
    wanted_floor: Option<(String, FloorChange)>,
    /// The draining group that the network no longer needs.
    released: Option<String>,
    known_adverts: Vec<GroupAdvert>,
    /// Super-peer and sequence number of the last adverts of a group that this node abandoned for
    /// lack of a majority.
    given_up: Vec<(NodeId, u64)>,
    /// The group, and the epoch since which this node has published all its objects to their
    /// holders.
    published: Option<(String, u64)>,
    /// The group, and the area that this node's replicas for it occupy.
    local_extent: Option<(String, Extent)>,
    /// Known groups with a different world size.
    other_worlds: BTreeMap<String, World>,
    migration: MigrationState,
    /// The last failed join and its reason.
    refused: Option<String>,
    /// The local leave command in progress.
    leave_request: Option<RequestId>,
    admin: AdminState,
    announced: Announced,
    out: Vec<MembershipEffect>,
    /// Set on a stage change, so that the next stage runs within the same step.
    stage_changed: bool,
}

/// The node's lifecycle stage, with its state.
#[derive(Debug)]
enum MembershipStage {
    /// Not started, or stopped.
    Stopped,
    /// Without a group after a requested leave, until invited.
    Idle,
    Discovering(Discovery),
    /// Durably detaching from the previous group, step by step.
    Switching(GroupSwitch),
    Joining(Joining),
    Member(Box<MemberState>),
}

/// The operation that a ticket stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingRequest {
    /// Search for a group to join.
    Search,
    /// Search for the members' current addresses.
    Locate,
    /// Search for members that the table does not list.
    SearchMembers,
    /// Search for a group to merge into.
    SearchToMerge,
    /// A step of a group switch: persist, or found or delete a log.
    Switch,
    /// Open the log of the group that admitted this node.
    Follow,
    /// Join request.
    Join,
    /// Search for another address of the group being joined.
    Contact,
    /// Health report.
    Health { to: NodeId, at: MonotonicUs },
    /// Incarnation check on behalf of a super-peer that cannot reach the member.
    Vouch { node: NodeId, incarnation: u64 },
    /// Notification to the super-peer, repeated until the table shows it.
    Notify,
    /// Request for this node's removal.
    Leave,
    /// Incarnation check of a joining node.
    Confirm { node: NodeId },
    /// Incarnation check of a silent member.
    Probe { node: NodeId, incarnation: u64 },
    /// Capacity reservation for a merge.
    ReserveCapacity,
    /// Request to the transfer target.
    TransferLeader,
    /// Dissolution notification to a member.
    Dissolved { node: NodeId },
    /// Admin command forwarded to the super-peer.
    Forward {
        request_id: RequestId,
        /// The completion condition, if it is known in advance.
        condition: Option<CompletionCondition>,
    },
    /// Invitation for `AddPeer`.
    Invite { request_id: RequestId },
    /// Removal notification for `RemovePeer` or `PeerLeaves`.
    Remove { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// Search for the target group of `Migrate`.
    FindGroup { request_id: RequestId, node: NodeId, to: NodeId },
    /// Slot reservation in that group.
    ReserveSlot { request_id: RequestId, node: NodeId, to: NodeId },
    /// Invitation that sends the member there.
    Redirect { request_id: RequestId, node: NodeId, incarnation: u64 },
    /// Proposal of the one table change in flight.
    Change,
    /// Proposal whose result is ignored.
    ProposeOnce,
    /// Proposal of unreachable marks.
    MarkUnreachable,
    /// Proposal of a client's table command.
    Write { request_id: RequestId },
    /// Raft membership change.
    ChangeMembership,
    /// Check whether the group has continued without this node.
    RecoveryCheck { node: NodeId },
    /// Description of a member's log, for `Recover`.
    Survey { node: NodeId },
    /// Takeover of the log, for `Recover`.
    RecoverLog { request_id: RequestId },
}

impl PendingRequest {
    /// Returns whether a client is waiting for the request. Such requests survive stage changes.
    fn is_admin(&self) -> bool {
        match self {
            Self::Forward { .. }
            | Self::Invite { .. }
            | Self::Remove { .. }
            | Self::FindGroup { .. }
            | Self::ReserveSlot { .. }
            | Self::Redirect { .. }
            | Self::Survey { .. }
            | Self::RecoverLog { .. }
            | Self::Write { .. } => true,
            Self::Search
            | Self::Locate
            | Self::SearchMembers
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
            | Self::RecoveryCheck { .. }
            | Self::ChangeMembership => false,
        }
    }
}

impl StateMachine for Membership {
    type Event = MembershipEvent;
    type Effect = MembershipEffect;
    type Env<'a> = ();

    /// The clock may stall or jump; a jump counts as two seconds. The runtime must complete every
    /// ticket with exactly one event, within a bounded time.
    fn step(&mut self, now: Now, event: MembershipEvent, (): &()) -> Vec<MembershipEffect> {
        self.clock.advance(now.monotonic);
        self.wall = now.wall.secs();
        self.is_clock_right = now.clock.is_confirmed();
        self.handle_event(event);
        // Bound the stage transitions per step; a cycle continues with the next event.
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
    /// Creates the state machine, which is inactive until [`MembershipEvent::Started`]. `seed` is
    /// its only source of randomness.
    pub fn new(
        config: MembershipConfig,
        this: Member,
        permanent: bool,
        hard_state: MembershipHardState,
        seed: u64,
    ) -> Self {
        Self {
            founding: Founding::new(this.node, permanent, config.requires_init),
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
            wire_versions: BTreeMap::new(),
            lead: None,
            avoid: BTreeMap::new(),
            join_penalty: 0,
            merges_after: ActiveTime::default(),
            groupless_since: ActiveTime::default(),
            report_wait_at: ActiveTime::default(),
            ended: VecDeque::new(),
            network: None,
            wanted_floor: None,
            released: None,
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
            MembershipEvent::Negotiated(node, version) => {
                self.wire_versions.insert(node, version);
            }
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
            MembershipEvent::NetworkChanged(table) => self.network = table,
            MembershipEvent::TableFloorWanted { group, floor } => {
                self.wanted_floor = Some((group, floor))
            }
            MembershipEvent::Released { group } => self.released = Some(group),
            MembershipEvent::PublishedSince { group, epoch } => {
                self.published = Some((group, epoch));
            }
            MembershipEvent::ExtentReported { group, extent } => {
                self.on_extent_reported(group, extent)
            }
            MembershipEvent::Admin { request_id, command } => self.on_admin(request_id, command),
            MembershipEvent::Position(update) => self.on_position_update(update),
            MembershipEvent::MigrationSet(is_on) => self.set_migration(is_on),
            MembershipEvent::LeftBehind if self.is_member() => self.depart(DepartureCause::Removed),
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
            PendingRequest::RecoveryCheck { node } => self.on_recovery_checked(node, by, response),
            PendingRequest::Survey { node } => self.on_surveyed(node, response),
            // Repeated until the table shows the result.
            _ => {}
        }
    }

    fn on_found(&mut self, ticket: Ticket, found: crate::group::advert::FoundGroups) {
        match self.pending.remove(&ticket) {
            Some(PendingRequest::Search) => self.on_groups_found(found),
            Some(PendingRequest::Contact) => self.on_contacts_found(&found),
            Some(PendingRequest::Locate) => self.on_located(found),
            Some(PendingRequest::SearchMembers) => self.on_members_found(&found),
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
            Some(&PendingRequest::RecoverLog { request_id }) => {
                self.pending.remove(&ticket);
                self.complete_command(request_id, done.then_some(()).ok_or(AdminError::Unknown));
            }
            _ => {}
        }
    }

    fn on_link(&mut self, node: NodeId, is_up: bool) {
        if is_up {
            self.detector.link_up(node);
            self.check_recovery_with(node);
        } else {
            self.wire_versions.remove(&node);
            self.detector.link_down(node);
            self.record_contact(node);
        }
        self.on_link_of_member(node, is_up);
    }

    /// Records contact with a member. Callers first check its incarnation, so a node that has
    /// switched groups does not count even if it still sends. Non-members are not tracked.
    fn record_contact(&mut self, node: NodeId) {
        if self.table().is_some_and(|table| table.entries.contains_key(&node)) {
            self.detector.record_contact(node, self.clock.now(), self.clock.monotonic());
        }
    }

    /// Returns the table of the group that the current incarnation is bound to.
    fn table(&self) -> Option<&Arc<GroupTable>> {
        let own_group = self.hard_state.group.as_ref()?;
        self.log.table.as_ref().filter(|table| table.name == *own_group)
    }

    fn node(&self) -> NodeId {
        self.this.node
    }

    fn label(&self) -> Option<&str> {
        self.config.profile.label.as_deref()
    }

    /// Returns whether a group has the label of this node's group or, without one, of this node.
    fn has_same_label(&self, advert: &GroupAdvert) -> bool {
        let table = self.table().filter(|_| self.is_member());
        advert.profile.label.as_deref() == table.map_or(self.label(), |table| table.label())
    }

    /// Returns whether this node shares its group with no other permanent super-peer. A label overrides
    /// that.
    fn is_dedicated(&self) -> bool {
        self.permanent && self.label().is_none()
    }

    /// Returns whether this node takes the nearest group instead of the first.
    fn prefers_nearest(&self) -> bool {
        self.config.voronoi_grouping || self.this.position != self.config.world.centre()
    }

    fn ticket(&mut self, pending_request: PendingRequest) -> Ticket {
        let ticket = self.last_ticket.issue();
        self.pending.insert(ticket, pending_request);
        ticket
    }

    fn is_pending(&self, pending_request: impl Fn(&PendingRequest) -> bool) -> bool {
        self.pending.values().any(pending_request)
    }

    /// Starts a search for groups near this node.
    fn find(&mut self, pending_request: PendingRequest, window_us: u64, goal: SearchGoal) {
        let (ticket, near) = (self.ticket(pending_request), self.this.position);
        self.out.push(MembershipEffect::Find { ticket, near, window_us, goal });
    }

    /// Proposes a command to the Raft log.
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

    /// Enters `stage` and drops all pending requests except those of admin commands.
    fn enter(&mut self, stage: MembershipStage) {
        if self.is_member() {
            self.groupless_since = self.clock.now();
            self.report_wait_at = self.clock.now();
        }
        self.pending.retain(|_, pending_request| pending_request.is_admin());
        self.stage = stage;
        self.stage_changed = true;
    }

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

    pub fn this(&self) -> &Member {
        &self.this
    }

    /// Returns the last persisted incarnation and its group.
    pub fn hard_state(&self) -> &MembershipHardState {
        &self.hard_state
    }

    /// Returns the last failed join and its reason, while the node has no group.
    pub fn refused(&self) -> Option<&String> {
        self.refused.as_ref().filter(|_| !self.is_member())
    }

    /// Returns the liveness of the other members.
    pub fn observations(&self) -> BTreeMap<NodeId, MemberLiveness> {
        let this = self.node();
        let others = self.table().into_iter().flat_map(|table| table.entries.keys().copied());
        let others = others.filter(|node| *node != this);
        let dead_after_us = 2 * self.config.health_check_us;
        self.detector.observations(others, self.clock.now(), dead_after_us)
    }

    /// Returns the number of links to members that this node has ever had.
    pub fn links_opened(&self) -> u64 {
        self.detector.links_opened
    }

    /// Returns whether a majority of the voters was reachable within one election timeout.
    pub fn has_majority(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if !member_state.has_lost_majority)
    }

    /// Returns whether the voter set has been complete since this node joined; see
    /// [`View::has_voters`](crate::group::view::View).
    pub fn has_voters(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.has_voters)
    }

    /// Returns whether the group has a leader with a majority right now.
    fn has_quorum_now(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.has_majority)
    }

    fn is_member(&self) -> bool {
        matches!(self.stage, MembershipStage::Member(_))
    }

    /// Returns whether this node is a member with a leave in progress.
    fn is_leaving(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.is_leaving())
    }

    /// Returns whether this node is a member and the Raft leader.
    fn leads(&self) -> bool {
        self.is_member() && self.log.leader == Some(self.node())
    }
}
