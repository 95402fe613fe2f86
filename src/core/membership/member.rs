//! A member's duties: health reports, rescans, address updates, campaigning when the super-peer
//! fails, and leaving after removal or a lasting loss of quorum.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ActiveTime, AdminError, AskResult, ENDED_MAX, EndedGroup, HealthReport, Membership,
    MembershipEffect, MembershipRefusal, MembershipReport, MembershipRequest, MembershipResponse,
    MembershipStage, PendingRequest, SearchGoal, group_switch::SwitchGoal,
    leader::joint_change::JointChange, lease::UnreachableSince, leave::PendingLeave,
    recovery_check::RecoveryChecks, voters::zoned_voter_count,
};
use crate::{
    group::{
        Member,
        advert::{FoundGroups, GroupAdvert},
        table::GroupTable,
    },
    model::{node_id::NodeId, time::MonotonicUs},
    salvage::DepartureCause,
};

/// Delay before repeating a notification that the table does not show yet.
const RETRY_US: u64 = 1_000_000;
/// Duration of a search for the other members' addresses in the first [`STARTUP_US`] of a process.
const STARTUP_LOCATE_US: u64 = 400_000;
const STARTUP_US: u64 = 120_000_000;
/// Consecutive "no majority" responses from the super-peer before they are believed.
const DENIALS_MAX: u32 = 2;
/// Consecutive "no majority" responses after each of which the super-peer is soon asked again.
const QUICK_RETRIES_MAX: u32 = 8;
/// Followers that must deny this node's membership, unless fewer are reachable. A single one may be
/// stale or faulty.
const DENIERS_MIN: usize = 2;
/// Delay between the campaigns of voters of adjacent rank.
const RANK_US: u64 = 150_000;

/// State of a node while it is a member.
#[derive(Debug, Default)]
pub(super) struct MemberState {
    /// Whether the group currently has a majority, as far as this node knows; `false` during an
    /// election.
    pub has_majority: bool,
    /// Last time it had one.
    majority_at: ActiveTime,
    /// Whether it has had one since this node joined or started.
    had_majority: bool,
    /// Whether the majority has been missing for longer than an election takes.
    pub has_lost_majority: bool,
    /// Whether the voter set has been complete since this node joined.
    pub has_voters: bool,
    /// Deadline for `has_voters`, since some members may be dead.
    voters_deadline: ActiveTime,
    /// Consecutive responses in which the super-peer reported no majority or no leadership.
    denials: u32,
    leader: Option<NodeId>,
    term: u64,
    pub health_at: ActiveTime,
    campaign_at: Option<ActiveTime>,
    rescan: RescanState,
    pub change: Option<JointChange>,
    notify_at: ActiveTime,
    locate_at: ActiveTime,
    located: BTreeMap<NodeId, String>,
    /// Members that have reported their incarnation void; links to them do not count as reaching a
    /// member.
    void: BTreeSet<(NodeId, u64)>,
    follower_verdicts: FollowerVerdicts,
    /// Members that have said that they are no longer in this group.
    departed: BTreeSet<NodeId>,
    /// The group to join after a dissolution, as named by the super-peer.
    pub successor_advert: Option<GroupAdvert>,
    pub leaving: Option<PendingLeave>,
    /// End of this node's lease (rule 14).
    pub lease: MonotonicUs,
    pub unreachable_since: UnreachableSince,
    pub recovery_checks: RecoveryChecks,
}

/// Followers' responses about this node's membership since the last one from a super-peer with a majority.
#[derive(Debug, Default)]
struct FollowerVerdicts {
    /// Followers that deny the membership.
    denied: BTreeSet<NodeId>,
    /// Followers that do not know or did not respond.
    abstained: BTreeSet<NodeId>,
    /// Members that still list this node. They may have been removed with it.
    confirmed: BTreeSet<NodeId>,
    /// Set if one of the denials says that the group has ended.
    dissolution: Option<Dissolved>,
}

#[derive(Debug)]
pub(super) struct Dissolved {
    pub into: Option<String>,
    pub may_have_forced: bool,
}

/// Progress of this node's rescan for a joint epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum RescanState {
    #[default]
    Idle,
    Running(u64),
    Done(u64),
}

impl MemberState {
    fn new(now: ActiveTime, voters_deadline: ActiveTime) -> Self {
        Self {
            majority_at: now,
            voters_deadline,
            health_at: now,
            notify_at: now,
            locate_at: now.plus(RETRY_US),
            ..Self::default()
        }
    }

    pub(super) fn has_no_address_overrides(&self) -> bool {
        self.located.is_empty()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Returns whether the local table was recently backed by a majority.
    pub(super) fn knows_table(&self) -> bool {
        self.had_majority && !self.has_lost_majority
    }
}

impl Membership {
    pub(super) fn member_state_mut(&mut self) -> Option<&mut MemberState> {
        match &mut self.stage {
            MembershipStage::Member(member_state) => Some(member_state),
            _ => None,
        }
    }

    pub(super) fn member_state(&self) -> Option<&MemberState> {
        match &self.stage {
            MembershipStage::Member(member_state) => Some(member_state),
            _ => None,
        }
    }

    pub(super) fn located(&self, node: NodeId) -> Option<String> {
        match &self.stage {
            MembershipStage::Member(member_state) => member_state.located.get(&node).cloned(),
            _ => None,
        }
    }

    pub(super) fn become_member(&mut self) {
        let now = self.clock.now();
        let member_state = MemberState::new(now, now.plus(self.config.election_timeout_us));
        self.has_log = true;
        self.founding.on_network_reached();
        self.join_penalty = 0;
        self.refused = None;
        self.on_joined();
        let node = self.config.world;
        let world = self.table().and_then(|table| table.world()).filter(|world| *world != node);
        if let Some(group) = world {
            self.report(MembershipReport::WorldMismatch { group, node });
        }
        let labels = self.table().and_then(|table| table.label()).zip(self.label());
        if let Some((group, node)) = labels.filter(|(group, node)| group != node) {
            self.report(MembershipReport::LabelMismatch { group: group.into(), node: node.into() });
        }
        self.enter(MembershipStage::Member(Box::new(member_state)));
        self.on_member_log();
    }

    /// Handles a new log state while this node is a member.
    pub(super) fn on_member_log(&mut self) {
        let now = self.clock.now();
        let (leader, term) = (self.log.leader, self.log.term);
        if let Some(table) = self.table().cloned() {
            self.detector.retain(|node| table.entries.contains_key(node));
            if let Some(member_state) = self.member_state_mut() {
                // Drop overrides that the table has superseded: removed incarnations, and addresses
                // that it now lists.
                member_state.void.retain(|(node, incarnation)| {
                    table.entries.get(node).is_some_and(|entry| entry.incarnation == *incarnation)
                });
                member_state.located.retain(|node, address| {
                    table.entries.get(node).is_some_and(|entry| entry.member.peer != *address)
                });
            }
        }
        let Some(member_state) = self.member_state_mut() else { return };
        if (member_state.leader, member_state.term) == (leader, term) {
            return;
        }
        (member_state.leader, member_state.term) = (leader, term);
        member_state.campaign_at = None;
        if leader.is_some() {
            // An election was just won, so there was a majority.
            member_state.denials = 0;
            member_state.majority_at = now;
            member_state.health_at = now;
        }
    }

    pub(super) fn run_member(&mut self) {
        let Some(table) = self.table().cloned() else { return };
        let network = self.network.as_ref();
        let has_ended = network.is_some_and(|network| network.has_ended(&table.name));
        let is_lost = network.is_some_and(|network| network.lost_at(&table.name).is_some());
        if table.dissolved.is_none() && has_ended && !self.has_majority() {
            // The others have left; the dissolution may never reach this node's log.
            let into = table.draining_into.clone();
            return self.on_missed_dissolution(Dissolved { into, may_have_forced: true });
        }
        if is_lost {
            self.on_declared_lost(table.name.clone());
            return;
        }
        if table.dissolved.is_some() {
            self.run_dissolved(&table);
            return;
        }
        if !self.is_member_in(&table) {
            self.on_removed();
            return;
        }
        self.watch_majority();
        if self.give_up_without_quorum() {
            return;
        }
        self.run_recovery_checks(&table);
        self.watch_lease(&table);
        self.watch_voters(&table);
        self.watch_change(&table);
        self.run_campaign();
        self.run_rescan();
        self.run_member_update();
        self.run_profile_update(&table);
        self.run_split_choice(&table);
        self.run_health();
        self.run_location();
        self.clear_stale_cell();
        if self.leads() {
            self.run_lead();
        }
        self.run_leaving();
    }

    /// Handles this node's removal from the group. No change is forced without a member that has a lease
    /// (rule 14), except by a recovery.
    pub(super) fn on_removed(&mut self) {
        let may_be_lost = self.checks_recoveries() && !self.is_leaving();
        self.depart(match self.has_lease() && !may_be_lost {
            true => DepartureCause::HandedOff,
            false => DepartureCause::Removed,
        });
    }

    /// Leaves a group that continues without this node.
    pub(super) fn depart(&mut self, cause: DepartureCause) {
        self.hard_state.record_departure(cause);
        let goal = self.complete_leave();
        if goal.is_none() {
            let group = self.hard_state.group.clone().unwrap_or_default();
            self.report(MembershipReport::Removed {
                group,
                incarnation: self.hard_state.incarnation,
            });
        }
        self.switch_group(goal.unwrap_or(SwitchGoal::Discover(None)));
    }

    /// Leaves the group once enough members have denied this node's membership. `by` is the last of them.
    fn on_denied(&mut self, by: NodeId) {
        match self.member_state_mut().and_then(|it| it.follower_verdicts.dissolution.take()) {
            Some(dissolved) => self.on_missed_dissolution(dissolved),
            None if self.checks_recoveries() => {
                let next_at = self.clock.jittered(RETRY_US);
                if let Some(member_state) = self.member_state_mut() {
                    member_state.health_at = next_at;
                    member_state.follower_verdicts = FollowerVerdicts::default();
                }
                self.check_recovery_with(by);
            }
            None => self.on_removed(),
        }
    }

    /// Leaves a group whose end this node's log does not show. Its replicas are salvaged.
    pub(super) fn on_missed_dissolution(&mut self, Dissolved { into, may_have_forced }: Dissolved) {
        let name = self.hard_state.group.clone().unwrap_or_default();
        self.remember_end(EndedGroup { name, into: into.clone(), may_have_forced });
        let is_current =
            self.member_state().is_some_and(MemberState::knows_table) && self.has_lease();
        self.hard_state.record_departure(match is_current {
            true => DepartureCause::Dissolved(self.wall),
            false => DepartureCause::MissedDissolution { may_have_forced },
        });
        let goal = self.complete_leave().unwrap_or(SwitchGoal::Discover(into));
        self.switch_group(goal);
    }

    /// Leaves a group that was declared lost, since other groups adopt its objects (home rule 14).
    /// The local replicas are salvaged into the next group.
    fn on_declared_lost(&mut self, group: String) {
        self.record_given_up(&group);
        self.hard_state.record_departure(DepartureCause::Abandoned);
        self.report(MembershipReport::DeclaredLost { group });
        let goal =
            self.end_leaving(&Err(AdminError::Unknown)).unwrap_or(SwitchGoal::Discover(None));
        self.switch_group(goal);
    }

    fn watch_majority(&mut self) {
        let now = self.clock.now();
        let this = self.node();
        let silent_us = self.log.quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
        let is_silent = silent_us >= self.config.quorum_silent_us;
        let leader = self.log.leader;
        let is_linked = leader.is_some_and(|leader| self.detector.is_linked(leader));
        let timeout_us = self.election_limit_us();
        let Some(member_state) = self.member_state_mut() else { return };
        let present = match leader {
            Some(leader) if leader == this => !is_silent,
            Some(_) => is_linked && member_state.denials < DENIALS_MAX,
            None => false,
        };
        member_state.has_majority = present;
        member_state.had_majority |= present;
        if present {
            member_state.majority_at = now;
        }
        let (was_lost, lost_at) =
            (member_state.has_lost_majority, member_state.majority_at.plus(timeout_us));
        let is_lost = !present && (was_lost || self.clock.is_due(lost_at));
        if let Some(member_state) = self.member_state_mut() {
            member_state.has_lost_majority = is_lost;
        }
    }

    /// Tracks whether the voter set has reached its full size. Until it has, losing one voter may
    /// lose the majority.
    fn watch_voters(&mut self, table: &GroupTable) {
        let wanted = zoned_voter_count(table.configuration().layout(), self.config.voters);
        let has_them = self.log.stable_voters.len() as u32 >= wanted;
        let Some(member_state) =
            self.member_state().filter(|member_state| !member_state.has_voters)
        else {
            return;
        };
        let by = member_state.voters_deadline;
        let is_over = (has_them && self.has_lease()) || self.clock.is_due(by);
        if let Some(member_state) = self.member_state_mut() {
            member_state.has_voters = is_over;
        }
    }

    /// Returns the time without a majority that still counts as an election.
    fn election_limit_us(&self) -> u64 {
        match self.config.quorum_loss_grace_us {
            0 => self.config.election_timeout_us,
            grace_us => self.config.election_timeout_us.min(grace_us / 4 * 3),
        }
    }

    /// Leaves the group if no majority returned within the grace period. Returns whether it did.
    fn give_up_without_quorum(&mut self) -> bool {
        let grace_us = self.config.quorum_loss_grace_us;
        let Some(member_state) = self.member_state_mut() else { return false };
        let (present, until) = (member_state.has_majority, member_state.majority_at.plus(grace_us));
        let departed = member_state.departed.len();
        if grace_us == 0 || present || self.forbids_split() || !self.clock.is_due(until) {
            return false;
        }
        let group = self.hard_state.group.clone().unwrap_or_default();
        self.record_given_up(&group);
        // Members that have restarted do not remember the dissolution.
        let has_majority_left =
            self.table().is_some_and(|table| 2 * departed > table.entries.len());
        self.hard_state.record_departure(match has_majority_left {
            true => DepartureCause::MissedDissolution { may_have_forced: true },
            false => DepartureCause::Abandoned,
        });
        self.report(MembershipReport::GaveUp { group });
        let goal =
            self.end_leaving(&Err(AdminError::Unknown)).unwrap_or(SwitchGoal::Discover(None));
        self.switch_group(goal);
        true
    }

    /// Handles a change of the link to a member.
    pub(super) fn on_link_of_member(&mut self, node: NodeId, is_up: bool) {
        let now = self.clock.now();
        let (leader, this) = (self.log.leader, self.node());
        let voters: Vec<_> =
            self.log.voters.iter().filter(|voter| Some(**voter) != leader).copied().collect();
        let rank = voters.iter().position(|voter| *voter == this);
        let jitter = self.clock.random_below(RANK_US / 2);
        let lease_us = self.config.leader_lease_us;
        let Some(member_state) = self.member_state_mut() else { return };
        if leader != Some(node) {
            return;
        }
        if is_up {
            member_state.campaign_at = None;
            member_state.health_at = now;
        } else if let (Some(rank), None) = (rank, member_state.campaign_at) {
            member_state.campaign_at = Some(now.plus(lease_us + rank as u64 * RANK_US + jitter));
        }
    }

    /// Schedules a campaign for the end of the leader's lease; before that, voters would refuse it.
    pub(super) fn campaign_after_lease(&mut self) {
        let at = self.clock.now().plus(self.config.leader_lease_us + RANK_US / 2);
        if let Some(member_state) = self.member_state_mut() {
            member_state.campaign_at = Some(at);
        }
    }

    fn run_campaign(&mut self) {
        let Some(at) = self.member_state_mut().and_then(|member_state| member_state.campaign_at)
        else {
            return;
        };
        if self.clock.is_due(at) {
            if let Some(member_state) = self.member_state_mut() {
                member_state.campaign_at = None;
            }
            self.out.push(MembershipEffect::Campaign);
        }
    }

    fn run_rescan(&mut self) {
        let this = self.node();
        let Some(table) = self.table() else { return };
        let configuration = table.configuration();
        let epoch = configuration.epoch;
        let concerns = configuration.needs_rescan_by(&this) && !table.acknowledged.contains(&this);
        let Some(member_state) = self.member_state_mut() else { return };
        match member_state.rescan {
            _ if !concerns => {}
            RescanState::Running(running) if running == epoch => {}
            RescanState::Done(done) if done == epoch => self.report_rescanned(epoch),
            _ => {
                member_state.rescan = RescanState::Running(epoch);
                self.out.push(MembershipEffect::Rescan { epoch });
            }
        }
    }

    pub(super) fn on_rescanned(&mut self, epoch: u64) {
        let now = self.clock.now();
        let Some(member_state) = self.member_state_mut() else { return };
        if member_state.rescan == RescanState::Running(epoch) {
            member_state.rescan = RescanState::Done(epoch);
            member_state.notify_at = now;
        }
    }

    fn report_rescanned(&mut self, epoch: u64) {
        let Some((group, incarnation)) = self.group_and_incarnation() else { return };
        if self.leads() {
            self.record_rescan(self.node(), epoch);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::Rescanned { group, incarnation, epoch };
            self.ask(leader, PendingRequest::Notify, request);
        }
    }

    fn run_member_update(&mut self) {
        let Some((group, incarnation)) = self.group_and_incarnation() else { return };
        let known = self.table().and_then(|table| table.entries.get(&self.this.node));
        let Some(known) = known.map(|entry| entry.member.clone()) else { return };
        if self.config.has_random_position {
            self.this.position = known.position;
        }
        let member = self.this.clone();
        if known == member {
            self.is_description_pending = false;
            return;
        }
        // Others may set a node's position, but only the node itself sets its addresses.
        if !self.is_description_pending
            && (Member { position: member.position, ..known.clone() }) == member
        {
            self.this.position = known.position;
            return;
        }
        if self.leads() {
            self.record_member_update(member, incarnation);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::UpdateMember { group, incarnation, member };
            self.ask(leader, PendingRequest::Notify, request);
        }
    }

    /// Has the table record this node's profile.
    fn run_profile_update(&mut self, table: &GroupTable) {
        let (node, profile) = (self.node(), &self.config.profile);
        if table.profile_of(&node) == profile {
            return;
        }
        let (group, incarnation) = (table.name.clone(), self.hard_state.incarnation);
        let profile = profile.clone();
        if self.leads() {
            self.record_profile(node, incarnation, profile);
        } else if let Some(leader) = self.leader_to_notify() {
            let request = MembershipRequest::SetProfile { group, incarnation, profile };
            self.ask(leader, PendingRequest::Notify, request);
        }
    }

    /// Returns the super-peer if a notification is due and none is in flight.
    pub(super) fn leader_to_notify(&mut self) -> Option<NodeId> {
        let leader = self.log.leader?;
        let at = self.member_state_mut()?.notify_at;
        if self.is_pending(|pending_request| *pending_request == PendingRequest::Notify)
            || !self.clock.is_due(at)
        {
            return None;
        }
        let notify_at = self.clock.jittered(RETRY_US);
        self.member_state_mut()?.notify_at = notify_at;
        Some(leader)
    }

    pub(super) fn group_and_incarnation(&self) -> Option<(String, u64)> {
        Some((self.hard_state.group.clone()?, self.hard_state.incarnation))
    }

    /// Sends a health report to the super-peer or, without one, to any member, which would know if
    /// this node was removed. A super-peer without a majority does so too: once the others have removed
    /// it, they ignore its log messages, so it would never see their term.
    fn run_health(&mut self) {
        let Some((group, incarnation)) = self.group_and_incarnation() else { return };
        let Some(at) = self.member_state_mut().map(|member_state| member_state.health_at) else {
            return;
        };
        let is_asking = self
            .is_pending(|pending_request| matches!(pending_request, PendingRequest::Health { .. }));
        let has_majority = self.has_quorum_now();
        if (self.leads() && has_majority) || is_asking || !self.clock.is_due(at) {
            return;
        }
        let every_us = self.report_interval_us();
        let next_us = if has_majority { every_us } else { every_us.min(5 * RETRY_US) };
        let next_at = self.clock.jittered(next_us * 4 / 5);
        let random = self.clock.random_below(u64::MAX);
        let this = self.node();
        let (epoch, to) = {
            let Some(table) = self.table() else { return };
            let linked = |node: &&NodeId| **node != this && self.detector.is_linked(**node);
            let others: Vec<_> = table.entries.keys().filter(linked).collect();
            // After a denial, prefer members that have not been asked yet.
            let confirmed = self.member_state().map(|it| &it.follower_verdicts.confirmed);
            let is_asked = |node: &NodeId| {
                self.has_verdict_from(node) || confirmed.is_some_and(|it| it.contains(node))
            };
            let new = others.iter().copied().find(|node| !is_asked(node));
            let new = new.filter(|_| self.is_denied());
            let any = others.get((random % others.len().max(1) as u64) as usize).copied();
            let any = new.or(any).copied();
            // Without a majority, ask other members as well: the super-peer may be stale or have a
            // new address.
            let leader = self.log.leader.filter(|leader| self.detector.is_linked(*leader));
            let to = leader.filter(|_| has_majority || random & (1 << 40) == 0).or(any);
            (table.epoch(), to)
        };
        if let Some(member_state) = self.member_state_mut() {
            member_state.health_at = next_at;
        }
        let Some(to) = to.filter(|to| *to != this) else { return };
        let mut reached = self.detector.links().clone();
        if let Some(member_state) = self.member_state_mut() {
            for (node, _) in &member_state.void {
                reached.remove(node);
            }
        }
        let (published, extent) = (self.published_since(), self.own_extent());
        let health = HealthReport { group, incarnation, epoch, reached, published, extent };
        let at = self.clock.monotonic();
        self.ask(to, PendingRequest::Health { to, at }, MembershipRequest::Health(health));
    }

    pub(super) fn on_health_response(
        &mut self,
        to: NodeId,
        sent_at: MonotonicUs,
        response: AskResult,
    ) {
        let leader = self.log.leader;
        let Some(epoch) = self.table().map(|table| table.epoch()) else { return };
        let may_have_forced = !matches!(response, Ok(MembershipResponse::DissolvedUnforced { .. }));
        let Some(member_state) = self.member_state_mut() else { return };
        match &response {
            Ok(MembershipResponse::Refused(MembershipRefusal::OtherGroup)) => {
                member_state.departed.insert(to);
            }
            Ok(_) => _ = member_state.departed.remove(&to),
            Err(_) => {}
        }
        let dissolution = &mut member_state.follower_verdicts.dissolution;
        let denies = match &response {
            Ok(MembershipResponse::NoMember { epoch: theirs }) if *theirs >= epoch => Some(true),
            Ok(
                MembershipResponse::Dissolved { into }
                | MembershipResponse::DissolvedUnforced { into },
            ) => {
                // One member that has seen the whole history suffices.
                let may_have_forced =
                    may_have_forced && dissolution.as_ref().is_none_or(|it| it.may_have_forced);
                *dissolution = Some(Dissolved { into: into.clone(), may_have_forced });
                Some(true)
            }
            _ if leader == Some(to) => None,
            Ok(MembershipResponse::Refused(_)) | Err(_) => Some(false),
            // That member has missed the dissolution too.
            Ok(_) => dissolution.as_ref().map(|_| false),
        };
        if let Some(denies) = denies {
            if self.record_verdict(to, denies) {
                self.on_denied(to);
            }
            return;
        }
        let (now, is_denied) = (self.clock.now(), self.is_denied());
        let Some(member_state) = self.member_state_mut() else { return };
        if !is_denied || matches!(response, Ok(MembershipResponse::Member { majority: true, .. })) {
            member_state.follower_verdicts = FollowerVerdicts::default();
        } else if member_state.follower_verdicts.confirmed.insert(to) {
            member_state.health_at = now;
        }
        match response {
            Ok(MembershipResponse::Member { majority, grants_lease, suspects, .. })
                if leader == Some(to) =>
            {
                self.on_leader_majority(majority);
                if majority {
                    self.on_lease_response(sent_at, grants_lease);
                }
                self.record_contact(to);
                self.vouch_for(&suspects);
            }
            Ok(MembershipResponse::NotLeader { leader: Some((node, address)) })
                if leader != Some(to) =>
            {
                self.locate(node, address);
            }
            // It no longer leads this group, whatever the local log says.
            Ok(_) if leader == Some(to) => self.on_leader_majority(false),
            _ => {}
        }
    }

    /// Records a denial or abstention. Returns whether this node counts as removed: according to
    /// the super-peer, to enough followers, or to all reachable followers that know.
    fn record_verdict(&mut self, by: NodeId, denies: bool) -> bool {
        if self.log.leader == Some(by) {
            return denies;
        }
        let now = self.clock.now();
        let Some(table) = self.table().cloned() else { return false };
        let Some(member_state) = self.member_state_mut() else { return false };
        let FollowerVerdicts { denied, abstained, .. } = &mut member_state.follower_verdicts;
        match denies {
            true => denied.insert(by),
            // Abstentions matter only after a denial.
            false if denied.is_empty() => return false,
            false => abstained.insert(by),
        };
        let is_enough = denied.len() >= DENIERS_MIN;
        // Ask the next member immediately.
        member_state.health_at = now;
        let this = self.node();
        let linked = |node: &&NodeId| **node != this && self.detector.is_linked(**node);
        is_enough || table.entries.keys().filter(linked).all(|node| self.has_verdict_from(node))
    }

    fn is_denied(&self) -> bool {
        self.member_state()
            .is_some_and(|member_state| !member_state.follower_verdicts.denied.is_empty())
    }

    fn has_verdict_from(&self, node: &NodeId) -> bool {
        self.member_state().is_some_and(|member_state| {
            let FollowerVerdicts { denied, abstained, .. } = &member_state.follower_verdicts;
            denied.contains(node) || abstained.contains(node)
        })
    }

    /// Records whether the super-peer reports a majority. A newly elected one may not know yet, so
    /// it is asked again soon.
    fn on_leader_majority(&mut self, majority: bool) {
        let again_at = self.clock.jittered(RETRY_US / 2);
        let Some(member_state) = self.member_state_mut() else { return };
        member_state.denials = if majority { 0 } else { member_state.denials.saturating_add(1) };
        if (1..=QUICK_RETRIES_MAX).contains(&member_state.denials) {
            member_state.health_at = again_at;
        }
    }

    /// Asks members that the super-peer cannot reach to confirm their incarnation.
    fn vouch_for(&mut self, suspects: &BTreeSet<NodeId>) {
        let Some(table) = self.table().cloned() else { return };
        for (node, entry) in table.entries.iter().filter(|(node, _)| suspects.contains(*node)) {
            let (node, incarnation, group) = (*node, entry.incarnation, table.name.clone());
            if node != self.node() && self.detector.is_linked(node) {
                let request = MembershipRequest::Confirm { group, incarnation };
                self.ask(node, PendingRequest::Vouch { node, incarnation }, request);
            }
        }
    }

    pub(super) fn on_vouched(&mut self, node: NodeId, incarnation: u64, response: AskResult) {
        if let (Some(member_state), Ok(MembershipResponse::Void)) =
            (self.member_state_mut(), response)
        {
            member_state.void.insert((node, incarnation));
        }
    }

    /// Searches for the other members' addresses while there is no majority, in case they all
    /// restarted with new ones.
    fn run_location(&mut self) {
        let Some(at) = self.member_state_mut().map(|member_state| member_state.locate_at) else {
            return;
        };
        let is_locating =
            self.is_pending(|pending_request| *pending_request == PendingRequest::Locate);
        if self.has_quorum_now() || is_locating || !self.clock.is_due(at) {
            return;
        }
        // A search reports only at its end.
        let is_starting = self.clock.now().since(ActiveTime::default()) < STARTUP_US
            && self.member_state().is_some_and(|member_state| !member_state.had_majority);
        let limit_us = if is_starting { STARTUP_LOCATE_US } else { u64::MAX };
        let window_us = self.config.discovery_window_us.min(limit_us);
        let next_at = self.clock.jittered(window_us);
        if let Some(member_state) = self.member_state_mut() {
            member_state.locate_at = next_at;
        }
        self.find(PendingRequest::Locate, window_us, SearchGoal::Never);
    }

    pub(super) fn on_located(&mut self, found: FoundGroups) {
        let Some(group) = self.table().map(|table| table.name.clone()) else { return };
        self.check_recovery_with_unlisted(&found);
        for member in found.whereabouts.into_iter().filter(|member| member.group == group) {
            self.locate(member.node, member.peer);
        }
    }

    /// Records a new address reported for a member; the link handshake verifies it. Ignored while a
    /// link is up, since the report may come from a fenced clone.
    fn locate(&mut self, node: NodeId, peer: String) {
        if self.detector.is_linked(node) {
            return;
        }
        let is_new = self.table().and_then(|table| table.entries.get(&node)).is_some_and(|entry| {
            entry.member.peer != peer && peer.len() <= MembershipRequest::TEXT_BYTES_MAX
        });
        if let Some(member_state) = self.member_state_mut().filter(|_| is_new) {
            member_state.located.insert(node, peer);
        }
    }

    /// Remembers a group's dissolution, to inform members that missed it.
    pub(super) fn remember_end(&mut self, group: EndedGroup) {
        if self.ended.iter().any(|ended| ended.name == group.name) {
            return;
        }
        self.report(MembershipReport::Dissolved {
            group: group.name.clone(),
            into: group.into.clone(),
        });
        self.ended.push_back(group);
        if self.ended.len() > ENDED_MAX {
            self.ended.pop_front();
        }
    }
}
