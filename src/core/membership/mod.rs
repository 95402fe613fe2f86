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
mod binding;
mod config;
pub mod decide;
mod effect;
mod event;
mod failure_detector;
mod group_choice;
mod group_switch;
mod join;
mod known_groups;
mod leader;
mod local_member;
mod member;
mod message;
mod migration;
mod output;
mod request_handler;
mod split_prevention;
#[cfg(test)]
mod tests;
mod timer;
mod voters;

use std::{collections::BTreeMap, sync::Arc};

pub use config::{MembershipConfig, MembershipFaults, MembershipHardState};
pub use effect::{MembershipEffect, MembershipReport, RecoveryEntries, SearchGoal};
pub use event::{AdminCommand, AdminError, MembershipEvent, ProposeFailure, RequestId};
pub use message::{
    AskFailure, AskResult, HealthReport, LogDescription, MajorityState, MembershipRefusal,
    MembershipRequest, MembershipResponse,
};
pub use voters::voter_count;

use self::{
    admin::AdminState,
    announce::Announced,
    binding::Binding,
    failure_detector::FailureDetector,
    group_switch::{GroupSwitch, SwitchGoal},
    join::{Joining, discovery::Discovery, founding::Founding, history::JoinHistory},
    known_groups::KnownGroups,
    leader::LeaderState,
    local_member::LocalMember,
    member::MemberState,
    migration::MigrationState,
    output::{Output, PendingRequest},
    timer::ActiveClock,
};
use crate::{
    group::{
        Member,
        advert::GroupAdvert,
        log_state::LogState,
        table::GroupTable,
        view::{Liveness, RoleState},
    },
    model::{node_id::NodeId, time::MonotonicUs},
    salvage::DepartureCause,
    state_machine::{Now, StateMachine, Ticket},
    world::World,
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

/// One node's membership state machine. Each part keeps its fields to its module.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    this: LocalMember,
    binding: Binding,
    clock: ActiveClock,
    stage: MembershipStage,
    /// `Some` only on the super-peer.
    lead: Option<LeaderState>,
    detector: FailureDetector,
    known_groups: KnownGroups,
    joins: JoinHistory,
    migration: MigrationState,
    admin: AdminState,
    announced: Announced,
    output: Output,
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

impl StateMachine for Membership {
    type Event = MembershipEvent;
    type Effect = MembershipEffect;
    type Env<'a> = ();

    /// The clock may stall or jump; a jump counts as two seconds. The runtime must complete every
    /// ticket with exactly one event, within a bounded time.
    fn step(&mut self, now: Now, event: MembershipEvent, (): &()) -> Vec<MembershipEffect> {
        self.clock.advance(now);
        self.handle_event(event);
        // Bound the stage transitions per step; a cycle continues with the next event.
        for _ in 0..8 {
            self.output.take_rerun();
            self.sync_leadership();
            self.run();
            if !self.output.take_rerun() {
                break;
            }
        }
        self.report_wait();
        self.run_expected();
        self.announce();
        self.assert_invariants();
        self.output.take_effects()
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
            joins: JoinHistory::new(Founding::new(this.node, permanent, config.requires_init)),
            config,
            this: LocalMember::new(this, permanent),
            binding: Binding::new(hard_state),
            clock: ActiveClock::new(seed),
            stage: MembershipStage::Stopped,
            lead: None,
            detector: FailureDetector::default(),
            known_groups: KnownGroups::default(),
            migration: MigrationState::default(),
            admin: AdminState::default(),
            announced: Announced::default(),
            output: Output::default(),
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
                self.detector.on_negotiated(node, version)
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
            MembershipEvent::NetworkChanged(table) => self.known_groups.set_network(table),
            MembershipEvent::TableFloorWanted { group, floor } => {
                self.known_groups.set_wanted_floor(Some((group, floor)))
            }
            MembershipEvent::Released { group } => self.known_groups.on_released(group),
            MembershipEvent::PublishedSince { group, epoch } => {
                self.this.on_published(group, epoch)
            }
            MembershipEvent::ExtentReported { group, extent } => {
                if self.this.set_extent(group, extent) {
                    self.hasten_health_report();
                }
            }
            MembershipEvent::Admin { request_id, command } => self.on_admin(request_id, command),
            MembershipEvent::Position(update) => self.on_position_update(update),
            MembershipEvent::MigrationSet(is_on) => self.set_migration(is_on),
            MembershipEvent::LeftBehind if self.is_member() => self.depart(DepartureCause::Removed),
            MembershipEvent::LeftBehind => {}
            MembershipEvent::Stopping => self.enter(MembershipStage::Stopped),
        }
    }

    /// Checks the parts and their relations at the end of a step.
    fn assert_invariants(&self) {
        if let Some(lead) = &self.lead {
            debug_assert!(self.is_member(), "only a member leads");
            lead.assert_invariants(self.node(), self.binding.log(), &self.output);
        }
        if let MembershipStage::Member(member_state) = &self.stage {
            debug_assert!(self.binding.group().is_some() && self.binding.has_log());
            member_state.assert_invariants();
        }
        self.admin.assert_invariants(self.lead.is_some());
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
        let Some(pending_request) = self.output.complete(ticket) else { return };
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
        match self.output.complete(ticket) {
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

    fn on_log(&mut self, log: LogState) {
        let is_member = log.table.as_ref().is_some_and(|table| self.is_member_in(table));
        let is_over = log.table.as_ref().is_some_and(|table| table.dissolved.is_some());
        if !self.binding.set_log(log) {
            return;
        }
        match &self.stage {
            MembershipStage::Discovering(_) | MembershipStage::Joining(_) if is_member => {
                self.become_member()
            }
            MembershipStage::Switching(_) if is_member && self.is_awaiting_table() => {
                self.become_member()
            }
            MembershipStage::Joining(_) if is_over => self.switch_group(SwitchGoal::Discover(None)),
            MembershipStage::Member(_) => self.on_member_log(),
            _ => {}
        }
    }

    fn on_log_ready(&mut self, ticket: Ticket, done: bool) {
        match self.output.complete(ticket) {
            Some(PendingRequest::Switch) => self.on_switch_step(ticket, done),
            Some(PendingRequest::Follow) => self.on_followed(done),
            Some(PendingRequest::RecoverLog { request_id }) => {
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

    fn table(&self) -> Option<&Arc<GroupTable>> {
        self.binding.table()
    }

    fn is_member_in(&self, table: &GroupTable) -> bool {
        self.binding.is_listed_in(table, self.node())
    }

    fn node(&self) -> NodeId {
        self.this.member().node
    }

    /// Returns the group's world, or the configured one if there is none.
    fn world(&self) -> World {
        self.table().and_then(|table| table.world()).unwrap_or(self.config.world)
    }

    fn on_adverts(&mut self, adverts: &[GroupAdvert]) {
        self.known_groups.set_adverts(adverts, self.world(), &mut self.output);
    }

    /// Returns the adverts of other groups that have not ended. Those in another kind of world belong
    /// to another network (network rule 12).
    fn other_groups(&self) -> impl Iterator<Item = &GroupAdvert> {
        let geometry = self.world().geometry;
        self.known_groups.live_adverts().filter(move |advert| {
            advert.super_peer != self.node()
                && advert.world.geometry == geometry
                && !self.binding.is_for(&advert.group)
        })
    }

    /// Returns whether a group founded now would have neighbors.
    fn knows_other_groups(&self) -> bool {
        let mut listed =
            self.known_groups.network().into_iter().flat_map(|network| network.live_groups());
        self.other_groups().next().is_some()
            || listed.any(|(group, _)| !self.known_groups.has_ended(group))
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
        self.this.is_permanent() && self.label().is_none()
    }

    /// Returns whether this node takes the nearest group instead of the first.
    fn prefers_nearest(&self) -> bool {
        self.config.voronoi_grouping || self.this.member().position != self.config.world.centre()
    }

    /// Starts a search for groups near this node.
    fn find(&mut self, pending_request: PendingRequest, window_us: u64, goal: SearchGoal) {
        let (ticket, near) = (self.output.ticket(pending_request), self.this.member().position);
        self.output.emit(MembershipEffect::Find { ticket, near, window_us, goal });
    }

    /// Enters `stage` and drops all pending requests except those of admin commands.
    fn enter(&mut self, stage: MembershipStage) {
        if self.is_member() {
            self.joins.on_left(self.clock.now());
        }
        self.output.drop_requests(|request| !request.is_admin());
        self.stage = stage;
        self.output.request_rerun();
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
            MembershipStage::Member(_) if self.this.is_permanent() => RoleState::PermanentSuperPeer,
            MembershipStage::Member(_) => RoleState::ProvisionalSuperPeer,
        }
    }

    pub fn this(&self) -> &Member {
        self.this.member()
    }

    /// Returns the last persisted incarnation and its group.
    pub fn hard_state(&self) -> &MembershipHardState {
        self.binding.hard_state()
    }

    /// Returns the last failed join and its reason, while the node has no group.
    pub fn refused(&self) -> Option<&String> {
        self.joins.refusal().filter(|_| !self.is_member())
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
        self.detector.links_opened()
    }

    fn is_member(&self) -> bool {
        matches!(self.stage, MembershipStage::Member(_))
    }

    /// Returns whether this node is a member and the Raft leader.
    fn leads(&self) -> bool {
        self.is_member() && self.binding.log().leader == Some(self.node())
    }
}
