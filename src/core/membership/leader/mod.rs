//! The super-peer's duties: recording itself in the table, choosing voters, removing dead members,
//! and transferring leadership to a permanent super-peer. Only this module sees the fields of [`LeaderState`].

pub(super) mod change_batch;
mod dissolution;
mod extent;
mod federation;
mod forced_change;
mod group_merge;
mod member_watch;
mod transfer;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    change_batch::{PendingJoin, PendingRemoval, WAITING_MAX},
    dissolution::Dissolution,
    federation::Federation,
    forced_change::UnreachableMarks,
    group_merge::GroupMerge,
    member_watch::MemberWatch,
    transfer::LeaderTransfer,
};
use super::{
    Membership, MembershipEffect, MembershipResponse, ProposeFailure,
    admin::completion::CompletionCondition,
    output::{Output, PendingRequest},
    timer::ActiveTime,
    voters::VoterSelection,
};
use crate::{
    group::{
        Member,
        advert::GroupAdvert,
        log_state::LogState,
        profile::MemberProfile,
        table::{Applied, GroupTable, TableCommand},
    },
    model::node_id::NodeId,
    state_machine::Ticket,
    world::Extent,
};

/// Delay before a failed proposal or Raft membership change is retried.
const RETRY_US: u64 = 1_000_000;
/// Time for a Raft membership change to appear in the log state.
const APPLY_DELAY_US: u64 = 30_000;

/// The super-peer's state for one term.
#[derive(Debug, Default)]
pub(super) struct LeaderState {
    since: ActiveTime,
    term: u64,
    /// Whether the one table change is in flight: of the members or the super-peer, or the group's end.
    is_changing: bool,
    change_at: ActiveTime,
    /// Nodes added by the change in flight.
    adding: BTreeSet<NodeId>,
    waiting: BTreeMap<NodeId, PendingJoin>,
    removals: BTreeMap<NodeId, PendingRemoval>,
    /// The keys given to `propose_once`, whose proposals are not repeated before `repropose_at`.
    proposed: BTreeSet<(NodeId, u64)>,
    repropose_at: ActiveTime,
    is_changing_voters: bool,
    change_voters_at: ActiveTime,
    /// The group that the members join once this one ends.
    into: Option<GroupAdvert>,
    /// The extent reported by each member.
    extents: BTreeMap<NodeId, Extent>,
    members: MemberWatch,
    marks: UnreachableMarks,
    transfer: LeaderTransfer,
    group_merge: GroupMerge,
    dissolution: Dissolution,
    federation: Federation,
}

impl LeaderState {
    fn new(now: ActiveTime, term: u64) -> Self {
        Self { since: now, term, group_merge: GroupMerge::new(now), ..Self::default() }
    }

    /// Returns whether the group is about to merge into another.
    pub fn is_dissolving(&self) -> bool {
        self.group_merge.is_asking() || self.into.is_some()
    }

    /// Returns the group that has reserved slots for this one's members.
    pub fn successor(&self) -> Option<&GroupAdvert> {
        self.into.as_ref()
    }

    pub fn queued_removals(&self) -> usize {
        self.removals.len()
    }

    /// Returns whether a member's removal is queued, and contact would not cancel it.
    pub fn will_remove(&self, node: NodeId, incarnation: u64) -> bool {
        self.removals.get(&node).is_some_and(|it| it.incarnation == incarnation && !it.is_tentative)
    }

    pub fn assert_invariants(&self, node: NodeId, log: &LogState, output: &Output) {
        debug_assert_eq!(
            (log.leader, log.term),
            (Some(node), self.term),
            "the state is of this term"
        );
        debug_assert_eq!(self.is_changing, output.awaits(PendingRequest::Change));
        debug_assert_eq!(self.is_changing_voters, output.awaits(PendingRequest::ChangeMembership));
        debug_assert!(self.is_changing || self.adding.is_empty());
        debug_assert!(!self.removals.contains_key(&node), "a super-peer does not remove itself");
        debug_assert!(self.waiting.len() <= WAITING_MAX);
    }
}

impl Membership {
    /// Creates or drops the leader state to match the Raft log.
    pub(super) fn sync_leadership(&mut self) {
        let term = self.binding.log().term;
        if self.lead.as_ref().is_some_and(|lead| !self.leads() || lead.term != term) {
            self.step_down();
        }
        if self.leads() && self.lead.is_none() {
            let now = self.clock.now();
            self.lead = Some(LeaderState::new(now, term));
        }
    }

    /// Drops the leader state and redirects pending requests to the next super-peer.
    pub(super) fn step_down(&mut self) {
        let Some(lead) = self.lead.take() else { return };
        self.detector.forget_reports();
        // A later super-peer may move the floor to another network.
        self.known_groups.set_wanted_floor(None);
        let this = self.node();
        let leader = self.binding.log().leader.filter(|leader| *leader != this);
        let leader = leader.and_then(|leader| Some((leader, self.address_of(leader)?)));
        for waiting in lead.waiting.into_values() {
            let response = MembershipResponse::NotLeader { leader: leader.clone() };
            self.output.reply(waiting.request_id, response);
        }
        self.abort_admin();
        for (node, PendingRemoval { incarnation, admin_requests, .. }) in lead.removals {
            // A member that was asked to leave asks the next super-peer for its removal.
            for request_id in admin_requests {
                self.expect_outcome(request_id, CompletionCondition::Removed(node, incarnation));
            }
        }
        if lead.transfer.is_running() {
            self.output.emit(MembershipEffect::PauseHeartbeats(None));
        }
        self.output.drop_requests(|pending_request| {
            use PendingRequest::{
                Change, ChangeMembership, Confirm, Dissolved, MarkUnreachable, Probe, ProposeOnce,
                ReserveCapacity, SearchToMerge, TransferLeader,
            };
            matches!(
                pending_request,
                ChangeMembership
                    | Change
                    | Confirm { .. }
                    | Dissolved { .. }
                    | TransferLeader
                    | MarkUnreachable
                    | ProposeOnce
                    | Probe { .. }
                    | ReserveCapacity
                    | SearchToMerge
            )
        });
    }

    pub(super) fn run_lead(&mut self) {
        let Some(table) = self.table().cloned() else { return };
        self.track_members(&table);
        self.run_transfer_timeout();
        self.find_dead(&table);
        self.probe_silent(&table);
        self.reject_blocked_commands(&table);
        self.mark_unreachable(&table);
        self.run_federation(&table);
        self.run_change(&table);
        self.run_upgrade(&table);
        self.run_admin(&table);
        self.run_transfer_target(&table);
        self.run_membership_change(&table);
        self.run_merge(&table);
    }

    /// Proposes a command, deduplicated by `about`, and ignores the result. The caller repeats it
    /// until the table shows it.
    pub(super) fn propose_once(&mut self, about: (NodeId, u64), command: TableCommand) {
        let Some(lead) = &mut self.lead else { return };
        if self.clock.is_due(lead.repropose_at) {
            // Allow lost proposals to be repeated.
            lead.proposed.clear();
            lead.repropose_at = self.clock.now().plus(2 * RETRY_US);
        }
        if lead.proposed.insert(about) {
            self.output.propose(PendingRequest::ProposeOnce, command);
        }
    }

    /// Records that a member has finished its rescan.
    pub(super) fn record_rescan(&mut self, node: NodeId, epoch: u64) {
        let Some(table) = self.table().cloned() else { return };
        if !self.can_do_without_leavers(&table) {
            // The member repeats its report. Meanwhile votes and leadership pass to members that
            // stay.
            return;
        }
        let is_present = table.epoch() == epoch && table.configuration().is_joint();
        let mut nodes = BTreeSet::from([node]);
        if self.config.faults().acknowledge_for_others {
            nodes = table.configuration().participants();
        }
        for node in nodes {
            if is_present && !table.acknowledged.contains(&node) {
                self.propose_once((node, epoch), TableCommand::Acknowledge { node, epoch });
            }
        }
    }

    /// Returns whether Raft retains a majority without the members that the current change removes.
    /// They leave as soon as it ends, even if one of them is this leader.
    fn can_do_without_leavers(&self, table: &GroupTable) -> bool {
        let stays =
            |node: &&NodeId| table.configuration().members.contains(*node) && self.is_alive(**node);
        2 * self.binding.log().voters.iter().filter(stays).count() > self.binding.log().voters.len()
    }

    /// Proposes a member's new addresses or position.
    pub(super) fn record_member_update(&mut self, member: Member, incarnation: u64) {
        // Epoch 0 is never joint, so this key cannot collide with a rescan acknowledgement's.
        self.propose_once((member.node, 0), TableCommand::UpdateMember { member, incarnation });
    }

    pub(super) fn record_split_choice(
        &mut self,
        node: NodeId,
        incarnation: u64,
        is_forbidden: bool,
    ) {
        // No epoch is that high, and `SetSite` has the highest key.
        let command = TableCommand::ForbidSplit { node, incarnation, is_forbidden };
        self.propose_once((node, u64::MAX - 1), command);
    }

    /// Proposes a member's new profile. The member repeats it while the table cannot take it.
    pub(super) fn record_profile(
        &mut self,
        node: NodeId,
        incarnation: u64,
        profile: MemberProfile,
    ) {
        let Some((table, lead)) = self.table().zip(self.lead.as_ref()) else { return };
        let is_blocked =
            table.configuration().is_joint() || lead.is_changing || lead.is_dissolving();
        let change_at = lead.change_at;
        if !is_blocked && self.clock.is_due(change_at) {
            self.propose_change(TableCommand::SetProfile { node, incarnation, profile });
        }
    }

    fn run_membership_change(&mut self, table: &GroupTable) {
        let Some((is_changing_voters, at)) =
            self.lead.as_ref().map(|l| (l.is_changing_voters, l.change_voters_at))
        else {
            return;
        };
        if is_changing_voters || !self.clock.is_due(at) {
            return;
        }
        let electorate = VoterSelection {
            table,
            leader: self.node(),
            voters: &self.binding.log().voters,
            caught_up: &self.binding.log().caught_up,
            voters_max: self.config.voters,
            transfer_target: self.lead.as_ref().and_then(|lead| lead.transfer.target()),
            odd: !self.config.faults().even_voters,
        };
        let (voters, learners) = electorate.select(|node| self.is_alive(node));
        if (&voters, &learners) == (&self.binding.log().voters, &self.binding.log().learners) {
            return;
        }
        if let Some(lead) = &mut self.lead {
            lead.is_changing_voters = true;
        }
        let ticket = self.output.ticket(PendingRequest::ChangeMembership);
        self.output.emit(MembershipEffect::ChangeMembership { ticket, voters, learners });
    }

    pub(super) fn on_membership_changed(&mut self, ticket: Ticket, done: bool) {
        if self.output.complete(ticket) != Some(PendingRequest::ChangeMembership) {
            return;
        }
        let again_at = self.clock.jittered(if done { APPLY_DELAY_US } else { RETRY_US });
        if let Some(lead) = &mut self.lead {
            lead.is_changing_voters = false;
            lead.change_voters_at = again_at;
        }
    }

    pub(super) fn propose_change(&mut self, command: TableCommand) {
        self.output.propose(PendingRequest::Change, command);
        if let Some(lead) = &mut self.lead {
            debug_assert!(!lead.is_changing, "one change is in flight at a time");
            lead.is_changing = true;
        }
    }

    pub(super) fn on_proposed(&mut self, ticket: Ticket, outcome: Result<Applied, ProposeFailure>) {
        match self.output.complete(ticket) {
            Some(PendingRequest::Change) => self.on_changed(outcome),
            Some(PendingRequest::Write { request_id }) => self.on_written(request_id, outcome),
            Some(PendingRequest::MarkUnreachable) => self.on_marked(outcome.is_ok()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{
        MembershipEvent, MembershipRequest,
        tests::harness::{GROUP, Harness, node, removal},
    };

    /// The super-peer committed this node's removal and died; then this node was elected.
    #[test]
    fn change_stays_joint_while_leavers_hold_raft_majority() {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        harness.step(MembershipEvent::LinkUp(node(3)));
        harness.log.voters = [node(2), node(3)].into();
        harness.write_with(&removal(2), false);
        harness.set_leader(2);
        let epoch = harness.log.table.as_ref().unwrap().epoch();
        let mut is_acknowledged = || {
            let request =
                MembershipRequest::Rescanned { group: GROUP.into(), incarnation: 3, epoch };
            let effects = harness.receive(3, request);
            let proposed = TableCommand::Acknowledge { node: node(3), epoch };
            let is_match = |effect: &MembershipEffect| matches!(effect, MembershipEffect::Propose { command, .. } if *command == proposed);
            let is_acknowledged = effects.iter().any(is_match);
            // The other member returns and becomes a voter.
            harness.step(MembershipEvent::LinkUp(node(1)));
            harness.log.voters.insert(node(1));
            let log = harness.log.clone();
            harness.step(MembershipEvent::LogChanged(log));
            is_acknowledged
        };
        assert!(!is_acknowledged(), "the remaining voter is not a majority");
        assert!(is_acknowledged(), "two remaining voters are a majority");
    }
}
