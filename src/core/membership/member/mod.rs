//! A member's duties: tracking the majority, campaigning when the super-peer fails, and leaving after removal or a lasting loss of
//! quorum. Only this module sees the fields of [`MemberState`].

mod health;
mod joint_change;
mod lease;
mod leave;
mod location;
mod recovery_check;
mod table_updates;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    health::FollowerVerdicts, joint_change::JointChange, lease::UnreachableSince,
    leave::PendingLeave, recovery_check::RecoveryChecks, table_updates::RescanState,
};
use super::{
    AdminError, Membership, MembershipEffect, MembershipReport, MembershipStage,
    group_switch::SwitchGoal, known_groups::EndedGroup, timer::ActiveTime,
    voters::zoned_voter_count,
};
use crate::{
    group::{advert::GroupAdvert, table::GroupTable},
    model::{node_id::NodeId, time::MonotonicUs},
    salvage::DepartureCause,
};

/// Delay before repeating a notification that the table does not show yet.
const RETRY_US: u64 = 1_000_000;
/// Consecutive "no majority" responses from the super-peer before they are believed.
const DENIALS_MAX: u32 = 2;
/// Delay between the campaigns of voters of adjacent rank.
const RANK_US: u64 = 150_000;

/// State of a node while it is a member.
#[derive(Debug, Default)]
pub(super) struct MemberState {
    /// Whether the group currently has a majority, as far as this node knows; `false` during an
    /// election.
    has_majority: bool,
    /// Last time it had one.
    majority_at: ActiveTime,
    /// Whether it has had one since this node joined or started.
    had_majority: bool,
    /// Whether the majority has been missing for longer than an election takes.
    has_lost_majority: bool,
    /// Whether the voter set has been complete since this node joined.
    has_voters: bool,
    /// Deadline for `has_voters`, since some members may be dead.
    voters_deadline: ActiveTime,
    /// Consecutive responses in which the super-peer reported no majority or no leadership.
    denials: u32,
    leader: Option<NodeId>,
    term: u64,
    health_at: ActiveTime,
    campaign_at: Option<ActiveTime>,
    rescan: RescanState,
    change: Option<JointChange>,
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
    successor_advert: Option<GroupAdvert>,
    leaving: Option<PendingLeave>,
    /// End of this node's lease (rule 14).
    lease: MonotonicUs,
    unreachable_since: UnreachableSince,
    recovery_checks: RecoveryChecks,
}

#[derive(Debug)]
pub(super) struct Dissolved {
    pub into: Option<String>,
    pub may_have_forced: bool,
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

    pub(super) fn assert_invariants(&self) {
        debug_assert!(self.had_majority || !self.has_majority);
        debug_assert!(!(self.has_majority && self.has_lost_majority));
    }

    pub(super) fn has_no_address_overrides(&self) -> bool {
        self.located.is_empty()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }
}

impl Membership {
    fn member_state_mut(&mut self) -> Option<&mut MemberState> {
        match &mut self.stage {
            MembershipStage::Member(member_state) => Some(member_state),
            _ => None,
        }
    }

    fn member_state(&self) -> Option<&MemberState> {
        match &self.stage {
            MembershipStage::Member(member_state) => Some(member_state),
            _ => None,
        }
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
    pub(super) fn has_quorum_now(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.has_majority)
    }

    /// Returns whether this node is a member with a leave in progress.
    pub(super) fn is_leaving(&self) -> bool {
        matches!(&self.stage, MembershipStage::Member(member_state) if member_state.is_leaving())
    }

    /// Returns whether the local table was recently backed by a majority.
    pub(super) fn knows_table(&self) -> bool {
        self.member_state().is_some_and(|it| it.had_majority && !it.has_lost_majority)
    }

    pub(super) fn become_member(&mut self) {
        let now = self.clock.now();
        let member_state = MemberState::new(now, now.plus(self.config.election_timeout_us));
        self.binding.on_opening_log();
        self.joins.on_joined();
        self.end_migration_on_join();
        let node = self.config.world;
        let world = self.table().and_then(|table| table.world()).filter(|world| *world != node);
        if let Some(group) = world {
            self.output.report(MembershipReport::WorldMismatch { group, node });
        }
        let labels = self.table().and_then(|table| table.label()).zip(self.label());
        if let Some((group, node)) = labels.filter(|(group, node)| group != node) {
            self.output
                .report(MembershipReport::LabelMismatch { group: group.into(), node: node.into() });
        }
        self.enter(MembershipStage::Member(Box::new(member_state)));
        self.on_member_log();
    }

    /// Handles a new log state while this node is a member.
    pub(super) fn on_member_log(&mut self) {
        let now = self.clock.now();
        let (leader, term) = (self.binding.log().leader, self.binding.log().term);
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
        let network = self.known_groups.network();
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
        self.binding.record_departure(cause);
        let goal = self.complete_leave();
        if goal.is_none() {
            let group = self.binding.group().cloned().unwrap_or_default();
            self.output.report(MembershipReport::Removed {
                group,
                incarnation: self.binding.incarnation(),
            });
        }
        self.switch_group(goal.unwrap_or(SwitchGoal::Discover(None)));
    }

    /// Leaves a group whose end this node's log does not show. Its replicas are salvaged.
    pub(super) fn on_missed_dissolution(&mut self, Dissolved { into, may_have_forced }: Dissolved) {
        let name = self.binding.group().cloned().unwrap_or_default();
        self.known_groups
            .record_end(EndedGroup { name, into: into.clone(), may_have_forced }, &mut self.output);
        let is_current = self.knows_table() && self.has_lease();
        self.binding.record_departure(match is_current {
            true => DepartureCause::Dissolved(self.clock.wall()),
            false => DepartureCause::MissedDissolution { may_have_forced },
        });
        let goal = self.complete_leave().unwrap_or(SwitchGoal::Discover(into));
        self.switch_group(goal);
    }

    /// Leaves a group that was declared lost, since other groups adopt its objects (home rule 14).
    /// The local replicas are salvaged into the next group.
    fn on_declared_lost(&mut self, group: String) {
        self.known_groups.record_given_up(&group);
        self.binding.record_departure(DepartureCause::Abandoned);
        self.output.report(MembershipReport::DeclaredLost { group });
        let goal =
            self.end_leaving(&Err(AdminError::Unknown)).unwrap_or(SwitchGoal::Discover(None));
        self.switch_group(goal);
    }

    fn watch_majority(&mut self) {
        let now = self.clock.now();
        let this = self.node();
        let silent_us = self.binding.log().quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
        let is_silent = silent_us >= self.config.quorum_silent_us;
        let leader = self.binding.log().leader;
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
        let has_them = self.binding.log().stable_voters.len() as u32 >= wanted;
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
        let group = self.binding.group().cloned().unwrap_or_default();
        self.known_groups.record_given_up(&group);
        // Members that have restarted do not remember the dissolution.
        let has_majority_left =
            self.table().is_some_and(|table| 2 * departed > table.entries.len());
        self.binding.record_departure(match has_majority_left {
            true => DepartureCause::MissedDissolution { may_have_forced: true },
            false => DepartureCause::Abandoned,
        });
        self.output.report(MembershipReport::GaveUp { group });
        let goal =
            self.end_leaving(&Err(AdminError::Unknown)).unwrap_or(SwitchGoal::Discover(None));
        self.switch_group(goal);
        true
    }

    /// Handles a change of the link to a member.
    pub(super) fn on_link_of_member(&mut self, node: NodeId, is_up: bool) {
        let now = self.clock.now();
        let (leader, this) = (self.binding.log().leader, self.node());
        let voters: Vec<_> = self
            .binding
            .log()
            .voters
            .iter()
            .filter(|voter| Some(**voter) != leader)
            .copied()
            .collect();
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
            self.output.emit(MembershipEffect::Campaign);
        }
    }
}
