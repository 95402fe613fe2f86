//! The super-peer's duties: recording itself in the table, choosing voters, removing dead members,
//! and transferring leadership to a permanent super-peer.

pub(crate) mod change_batch;
pub(crate) mod federation;
pub(crate) mod group_merge;
pub(crate) mod joint_change;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ActiveTime, AskResult, Membership, MembershipEffect, MembershipRequest, MembershipResponse,
    PendingRequest, ProposeFailure,
    admin::completion::CompletionCondition,
    leader::{
        change_batch::{PendingJoin, PendingRemoval, RemovalReason},
        federation::Federation,
        group_merge::GroupMerge,
    },
    leave::{Dissolution, LeaderTransfer},
    voters::VoterSelection,
};
use crate::{
    group::{
        Member,
        advert::GroupAdvert,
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
    pub since: ActiveTime,
    term: u64,
    /// The one table change in flight: of the members or the super-peer, or the group's end.
    pub change: Option<Ticket>,
    pub change_at: ActiveTime,
    /// Nodes added by the change in flight.
    pub adding: BTreeSet<NodeId>,
    pub waiting: BTreeMap<NodeId, PendingJoin>,
    pub removals: BTreeMap<NodeId, PendingRemoval>,
    proposed: BTreeSet<(NodeId, u64)>,
    repropose_at: ActiveTime,
    probe_at: BTreeMap<NodeId, ActiveTime>,
    /// Time at which this super-peer first saw each member's incarnation.
    known: BTreeMap<(NodeId, u64), ActiveTime>,
    /// Members that have reported their incarnation void.
    pub void: BTreeSet<(NodeId, u64)>,
    /// Earliest time for the next `MarkUnreachable` proposal.
    pub mark_at: ActiveTime,
    /// Whether a `MarkUnreachable` proposal may still be committed.
    pub is_marking: bool,
    is_changing_voters: bool,
    change_voters_at: ActiveTime,
    /// The next leader: first made a voter, then given leadership.
    pub transfer_target: Option<NodeId>,
    /// Whether an admin command requested a leadership transfer.
    pub is_transfer_requested: bool,
    pub transfer: Option<LeaderTransfer>,
    pub transfer_at: ActiveTime,
    pub group_merge: GroupMerge,
    /// The group that the members join once this one ends.
    pub into: Option<GroupAdvert>,
    pub dissolution: Dissolution,
    pub federation: Federation,
    /// The extent reported by each member.
    pub extents: BTreeMap<NodeId, Extent>,
}

impl LeaderState {
    fn new(now: ActiveTime, term: u64, group_merge: GroupMerge) -> Self {
        Self {
            since: now,
            term,
            change_at: now,
            repropose_at: now,
            mark_at: now,
            change_voters_at: now,
            transfer_at: now,
            group_merge,
            ..Self::default()
        }
    }

    /// Returns whether a table change is in flight.
    pub(super) fn is_changing(&self) -> bool {
        self.change.is_some()
    }

    /// Returns whether the group is about to merge into another.
    pub(super) fn is_dissolving(&self) -> bool {
        self.group_merge.is_asking() || self.into.is_some()
    }
}

impl Membership {
    /// Creates or drops the leader state to match the Raft log.
    pub(super) fn sync_leadership(&mut self) {
        let term = self.log.term;
        if self.lead.as_ref().is_some_and(|lead| !self.leads() || lead.term != term) {
            self.step_down();
        }
        if self.leads() && self.lead.is_none() {
            let now = self.clock.now();
            self.lead = Some(LeaderState::new(now, term, GroupMerge::new(now)));
        }
    }

    /// Drops the leader state and redirects pending requests to the next super-peer.
    pub(super) fn step_down(&mut self) {
        let Some(lead) = self.lead.take() else { return };
        self.detector.forget_reports();
        // A later super-peer may move the floor to another network.
        self.wanted_floor = None;
        let this = self.node();
        let leader = self.log.leader.filter(|leader| *leader != this);
        let leader = leader.and_then(|leader| Some((leader, self.address_of(leader)?)));
        for waiting in lead.waiting.into_values() {
            let response = MembershipResponse::NotLeader { leader: leader.clone() };
            self.reply(waiting.request_id, response);
        }
        self.abort_admin();
        for (node, PendingRemoval { incarnation, admin_requests, .. }) in lead.removals {
            // A member that was asked to leave asks the next super-peer for its removal.
            for request_id in admin_requests {
                self.expect_outcome(request_id, CompletionCondition::Removed(node, incarnation));
            }
        }
        if lead.transfer.is_some() {
            self.out.push(MembershipEffect::PauseHeartbeats(None));
        }
        if lead.group_merge.is_asking() {
            self.pending
                .retain(|_, pending_request| *pending_request != PendingRequest::ReserveCapacity);
        }
        self.pending.retain(|_, pending_request| {
            use PendingRequest::{
                Change, ChangeMembership, Confirm, Dissolved, MarkUnreachable, Probe, ProposeOnce,
                SearchToMerge, TransferLeader,
            };
            !matches!(
                pending_request,
                ChangeMembership
                    | Change
                    | Confirm { .. }
                    | Dissolved { .. }
                    | TransferLeader
                    | MarkUnreachable
                    | ProposeOnce
                    | Probe { .. }
                    | SearchToMerge
            )
        });
    }

    pub(in crate::membership) fn is_alive(&self, node: NodeId) -> bool {
        node == self.node()
            || self.detector.is_alive(node, self.clock.now(), self.config.suspect_after_us)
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

    fn track_members(&mut self, table: &GroupTable) {
        let now = self.clock.now();
        let is_held = |(node, incarnation): &(NodeId, u64)| {
            table.entries.get(node).is_some_and(|entry| entry.incarnation == *incarnation)
        };
        let Some(lead) = &mut self.lead else { return };
        lead.known.retain(|key, _| is_held(key));
        lead.void.retain(is_held);
        for (node, entry) in &table.entries {
            lead.known.entry((*node, entry.incarnation)).or_insert(now);
        }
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
            self.propose(PendingRequest::ProposeOnce, command);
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
        2 * self.log.voters.iter().filter(stays).count() > self.log.voters.len()
    }

    /// Proposes a member's new addresses or position.
    pub(super) fn record_member_update(&mut self, member: Member, incarnation: u64) {
        // Epoch 0 is never joint, so this key cannot collide with a rescan acknowledgement's.
        self.propose_once((member.node, 0), TableCommand::UpdateMember { member, incarnation });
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
            table.configuration().is_joint() || lead.is_changing() || lead.is_dissolving();
        let change_at = lead.change_at;
        if !is_blocked && self.clock.is_due(change_at) {
            self.propose_change(TableCommand::SetProfile { node, incarnation, profile });
        }
    }

    /// Queues the removal of members that no node has reached for `group.removeAfter`.
    fn find_dead(&mut self, table: &GroupTable) {
        let (now, this) = (self.clock.now(), self.node());
        let is_dead = |node: &NodeId, incarnation: u64| {
            let known = self.lead.as_ref().and_then(|lead| lead.known.get(&(*node, incarnation)));
            let since = known.copied().unwrap_or(now);
            let reached = if self.config.faults().remove_without_reports {
                self.detector.contact_at(*node, now)
            } else {
                self.detector.reached_at(*node, now)
            };
            now.since(reached.unwrap_or(since).max(since)) >= self.config.remove_after_us
        };
        let others = table.entries.iter().filter(|(node, _)| **node != this);
        let (dead, alive): (Vec<_>, Vec<_>) =
            others.partition(|(node, entry)| is_dead(node, entry.incarnation));
        let linked = alive.iter().filter(|(node, _)| self.detector.is_linked(**node));
        let may_remove = !dead.is_empty() && self.can_restore_replicas(table, linked.count() + 1);
        for (node, entry) in dead {
            match may_remove {
                true => self.queue_removal(*node, entry.incarnation, RemovalReason::Unreachable),
                false => self.cancel_tentative_removal(*node),
            }
        }
        alive.into_iter().for_each(|(node, _)| self.cancel_tentative_removal(*node));
    }

    /// Returns whether `remaining` members and the nodes that wait for a slot are enough for every
    /// replica. Otherwise a dead member is worth more than its slot, since it may return (rule 31).
    fn can_restore_replicas(&self, table: &GroupTable, remaining: usize) -> bool {
        let replicas = table.settings.replication_factor;
        let is_spare = |advert: &&GroupAdvert| {
            !advert.permanent && advert.members < replicas && self.has_same_label(advert)
        };
        let spares: u32 = self.other_groups().filter(is_spare).map(|it| it.members).sum();
        let joiners = self.lead.as_ref().map_or(0, |lead| lead.waiting.len());
        !self.forbids_split() || (remaining + joiners) as u32 + spares >= replicas
    }

    /// Asks members whose health report is overdue to confirm their incarnation.
    fn probe_silent(&mut self, table: &GroupTable) {
        let this = self.node();
        let every_us = self.config.health_check_us;
        for (node, entry) in table.entries.iter().filter(|(node, _)| **node != this) {
            let first_at = self.clock.now().plus(every_us / 4);
            let Some(lead) = &mut self.lead else { return };
            let at = *lead.probe_at.entry(*node).or_insert(first_at);
            if !self.clock.is_due(at) {
                continue;
            }
            self.expect_report(*node);
            let (group, incarnation) = (table.name.clone(), entry.incarnation);
            let request = MembershipRequest::Confirm { group, incarnation };
            self.ask(*node, PendingRequest::Probe { node: *node, incarnation }, request);
        }
        if let Some(lead) = &mut self.lead {
            lead.probe_at.retain(|node, _| table.entries.contains_key(node));
        }
    }

    /// Postpones a member's probe until its next health report is overdue.
    pub(super) fn expect_report(&mut self, node: NodeId) {
        let next_at = self.clock.jittered(self.config.health_check_us * 5 / 4);
        if let Some(lead) = &mut self.lead {
            lead.probe_at.insert(node, next_at);
        }
    }

    /// Schedules an immediate probe.
    pub(super) fn probe_now(&mut self, node: NodeId) {
        let now = self.clock.now();
        if let Some(lead) = &mut self.lead {
            lead.probe_at.insert(node, now);
        }
    }

    pub(super) fn on_probed(&mut self, node: NodeId, incarnation: u64, response: AskResult) {
        if response == Ok(MembershipResponse::Void) {
            if let Some(lead) = &mut self.lead {
                lead.void.insert((node, incarnation));
            }
            self.queue_removal(node, incarnation, RemovalReason::Void);
        } else if response.is_ok_and(|response| response.is_bound()) {
            self.record_contact(node);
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
            voters: &self.log.voters,
            caught_up: &self.log.caught_up,
            voters_max: self.config.voters,
            transfer_target: self.lead.as_ref().and_then(|lead| lead.transfer_target),
            odd: !self.config.faults().even_voters,
        };
        let (voters, learners) = electorate.select(|node| self.is_alive(node));
        if (&voters, &learners) == (&self.log.voters, &self.log.learners) {
            return;
        }
        if let Some(lead) = &mut self.lead {
            lead.is_changing_voters = true;
        }
        let ticket = self.ticket(PendingRequest::ChangeMembership);
        self.out.push(MembershipEffect::ChangeMembership { ticket, voters, learners });
    }

    pub(super) fn on_membership_changed(&mut self, ticket: Ticket, done: bool) {
        if self.pending.remove(&ticket) != Some(PendingRequest::ChangeMembership) {
            return;
        }
        let again_at = self.clock.jittered(if done { APPLY_DELAY_US } else { RETRY_US });
        if let Some(lead) = &mut self.lead {
            lead.is_changing_voters = false;
            lead.change_voters_at = again_at;
        }
    }

    pub(super) fn propose_change(&mut self, command: TableCommand) {
        let ticket = self.propose(PendingRequest::Change, command);
        if let Some(lead) = &mut self.lead {
            lead.change = Some(ticket);
        }
    }

    pub(super) fn on_proposed(&mut self, ticket: Ticket, outcome: Result<Applied, ProposeFailure>) {
        match self.pending.remove(&ticket) {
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
        MembershipEvent,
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
