//! What a member does: it reports to the super-peer, does the rescan of a joint epoch, sends changes of its description,
//! campaigns when the super-peer is gone, and leaves when it was removed or when no majority comes back.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ActiveTime, AdminError, AskResult, ENDED_MAX, HealthReport, Membership, MembershipEffect,
    MembershipReport, MembershipRequest, MembershipResponse, MembershipStage, PendingRequest,
    SearchGoal, group_switch::SwitchGoal, leader::joint_change::JointChange,
    lease::UnreachableSince, leave::PendingLeave, voter_count,
};
use crate::{
    group::{
        Member,
        advert::{FoundGroups, GroupAdvert},
        table::GroupTable,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};

/// How soon something is asked again that the table does not show yet.
const RETRY_US: u64 = 1_000_000;
/// How often a super-peer has to say that it has no majority before it is believed.
const DENIALS_MAX: u32 = 2;
/// How many members that do not lead have to say that this node is no member, unless fewer can be asked: one alone may be wrong,
/// or bad.
const DENIERS_MIN: usize = 2;
/// How far apart voters of neighbouring rank campaign.
const RANK_US: u64 = 150_000;

/// A member's memory.
#[derive(Debug)]
pub(super) struct MemberState {
    /// Whether the group has a majority now, as far as this node knows. During an election it has none.
    pub has_majority: bool,
    /// When one last did.
    majority_at: ActiveTime,
    /// Whether one did since this node has its place, or was started.
    had_majority: bool,
    /// Whether it has been gone for longer than an election takes.
    pub has_lost_majority: bool,
    /// Whether as many members vote as can, or did since this node has its place.
    pub has_voters: bool,
    /// When it waits for that no longer: some of the others may be dead.
    voters_deadline: ActiveTime,
    /// How often in a row the super-peer has said that it has no majority, or does not lead.
    denials: u32,
    leader: Option<NodeId>,
    term: u64,
    pub health_at: ActiveTime,
    campaign_at: Option<ActiveTime>,
    rescan: RescanState,
    /// The change of the members that is under way.
    pub change: Option<JointChange>,
    notify_at: ActiveTime,
    locate_at: ActiveTime,
    located: BTreeMap<NodeId, String>,
    /// The members that have said that their claim is void: a link to them is no sign of a member.
    void: BTreeSet<(NodeId, u64)>,
    /// What was heard about this node's place from members that do not lead.
    follower_verdicts: FollowerVerdicts,
    /// Where the super-peer says that the members go when the group has ended.
    pub successor_advert: Option<GroupAdvert>,
    pub leaving: Option<PendingLeave>,
    /// Until when this node takes part (rule 14).
    pub lease: MonotonicUs,
    pub unreachable_since: UnreachableSince,
}

/// What members that do not lead have answered to the question whether this node is one of them, since one last said yes.
#[derive(Debug, Default)]
struct FollowerVerdicts {
    /// Who says no.
    denied: BTreeSet<NodeId>,
    /// Who knows nothing, or does not answer.
    abstained: BTreeSet<NodeId>,
}

/// This node's part of the rescan of a joint epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RescanState {
    Idle,
    Running(u64),
    Done(u64),
}

impl MemberState {
    fn new(now: ActiveTime, voters_deadline: ActiveTime) -> Self {
        Self {
            has_majority: false,
            majority_at: now,
            had_majority: false,
            has_lost_majority: false,
            has_voters: false,
            voters_deadline,
            denials: 0,
            leader: None,
            term: 0,
            health_at: now,
            campaign_at: None,
            rescan: RescanState::Idle,
            change: None,
            notify_at: now,
            locate_at: now.plus(RETRY_US),
            located: BTreeMap::new(),
            void: BTreeSet::new(),
            follower_verdicts: FollowerVerdicts::default(),
            successor_advert: None,
            leaving: None,
            lease: MonotonicUs(0),
            unreachable_since: UnreachableSince::default(),
        }
    }

    pub(super) fn has_located_nobody(&self) -> bool {
        self.located.is_empty()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Tells whether the table is the one that the majority had a moment ago.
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
        self.join_penalty = 0;
        self.refused = None;
        self.on_joined();
        let node = self.config.world;
        let world = self.table().and_then(|table| table.world).filter(|world| *world != node);
        if let Some(group) = world {
            self.report(MembershipReport::WorldMismatch { group, node });
        }
        self.enter(MembershipStage::Member(Box::new(member_state)));
        self.on_member_log();
    }

    /// The log of the group that this node is in has moved.
    pub(super) fn on_member_log(&mut self) {
        let now = self.clock.now();
        let (leader, term) = (self.log.leader, self.log.term);
        if let Some(table) = self.table().cloned() {
            self.detector.retain(|node| table.entries.contains_key(node));
            if let Some(member_state) = self.member_state_mut() {
                // A place in the table holds the address that it was found at only while that differs.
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
            // An election was just won, so a majority was there.
            member_state.denials = 0;
            member_state.majority_at = now;
            member_state.health_at = now;
        }
    }

    pub(super) fn run_member(&mut self) {
        let Some(table) = self.table().cloned() else { return };
        if table.dissolved.is_none() && self.lost.has_ended(&table.name) {
            // The end that others have seen is on its way into this node's log, or never comes there.
            self.remember_end(table.name.clone(), table.draining_into.clone());
            let goal =
                self.complete_leave().unwrap_or(SwitchGoal::Discover(table.draining_into.clone()));
            return self.switch_group(goal);
        }
        if self.lost.lost_at(&table.name).is_some() {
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
        self.watch_lease(&table);
        self.watch_voters(&table);
        self.watch_change(&table);
        self.run_campaign();
        self.run_rescan();
        self.run_member_update();
        self.run_health();
        self.run_location();
        if self.leads() {
            self.run_lead();
        }
        self.run_leaving();
    }

    /// This node is no member any more.
    pub(super) fn on_removed(&mut self) {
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

    /// Others take over what this group has: it has to stop (home rule 14). What this node keeps of it goes along to the next one.
    fn on_declared_lost(&mut self, group: String) {
        self.record_given_up(&group);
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

    /// Looks whether the group bears the loss of members as well as one of its size can. Until the voters have followed a
    /// newcomer, the loss of one of them may be the loss of the majority.
    fn watch_voters(&mut self, table: &GroupTable) {
        let wanted = voter_count(table.count(), self.config.voters);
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

    /// Returns how long a group may be without a majority before that is more than an election.
    fn election_limit_us(&self) -> u64 {
        match self.config.quorum_loss_grace_us {
            0 => self.config.election_timeout_us,
            grace_us => self.config.election_timeout_us.min(grace_us / 4 * 3),
        }
    }

    /// Gives the place up when no majority came back within the grace. Returns whether it did.
    fn give_up_without_quorum(&mut self) -> bool {
        let grace_us = self.config.quorum_loss_grace_us;
        let Some(member_state) = self.member_state_mut() else { return false };
        let (present, until) = (member_state.has_majority, member_state.majority_at.plus(grace_us));
        if grace_us == 0 || present || !self.clock.is_due(until) {
            return false;
        }
        let group = self.hard_state.group.clone().unwrap_or_default();
        self.record_given_up(&group);
        self.report(MembershipReport::GaveUp { group });
        let goal =
            self.end_leaving(&Err(AdminError::Unknown)).unwrap_or(SwitchGoal::Discover(None));
        self.switch_group(goal);
        true
    }

    /// A link to a member came up or broke.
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

    /// Campaigns as soon as the other voters may listen: while the super-peer's lease runs they do not.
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
        let member = self.this.clone();
        let known = self.table().and_then(|table| table.entries.get(&member.node));
        let Some(known) = known.map(|entry| entry.member.clone()) else { return };
        if known == member {
            self.is_description_pending = false;
            return;
        }
        // Others may say where a node stands, but only the node itself where it can be reached.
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

    /// Returns the super-peer when something may be told to it now.
    fn leader_to_notify(&mut self) -> Option<NodeId> {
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

    /// Reports to the super-peer. Without one, asks any member: a member knows if this node was removed.
    fn run_health(&mut self) {
        let Some((group, incarnation)) = self.group_and_incarnation() else { return };
        let Some(at) = self.member_state_mut().map(|member_state| member_state.health_at) else {
            return;
        };
        let is_asking = self
            .is_pending(|pending_request| matches!(pending_request, PendingRequest::Health { .. }));
        if self.leads() || is_asking || !self.clock.is_due(at) {
            return;
        }
        let has_majority = self.has_quorum_now();
        let every_us = self.report_interval_us();
        let next_us = if has_majority { every_us } else { every_us.min(5 * RETRY_US) };
        let next_at = self.clock.jittered(next_us * 4 / 5);
        let random = self.clock.random_below(u64::MAX);
        let this = self.node();
        let (epoch, to) = {
            let Some(table) = self.table() else { return };
            let linked = |node: &&NodeId| **node != this && self.detector.is_linked(**node);
            let others: Vec<_> = table.entries.keys().filter(linked).collect();
            // Whoever was not asked yet comes first, when one has denied this node its place.
            let new = others.iter().find(|node| !self.has_verdict_from(node)).copied();
            let new = new.filter(|_| self.is_denied());
            let any = others.get((random % others.len().max(1) as u64) as usize).copied();
            let any = new.or(any).copied();
            // A silent super-peer is asked, but others too: it may be the one that is out of date, or be somewhere else.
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
        match response {
            Ok(MembershipResponse::NoMember { epoch: theirs }) if theirs >= epoch => {
                if self.record_verdict(to, true) {
                    self.on_removed();
                }
                return;
            }
            Ok(MembershipResponse::Dissolved { into }) => {
                if self.record_verdict(to, true) {
                    let goal = self.complete_leave().unwrap_or(SwitchGoal::Discover(into));
                    self.switch_group(goal);
                }
                return;
            }
            Ok(MembershipResponse::Refused(_)) | Err(_) if leader != Some(to) => {
                if self.record_verdict(to, false) {
                    self.on_removed();
                }
                return;
            }
            _ => {}
        }
        if let Some(member_state) = self.member_state_mut() {
            member_state.follower_verdicts = FollowerVerdicts::default();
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
            // It leads this group no more, whatever the log says.
            Ok(_) if leader == Some(to) => self.on_leader_majority(false),
            _ => {}
        }
    }

    /// Takes note of an answer that is no yes. Tells whether this node is out of its group: the super-peer says so, or enough of the
    /// others, or all of them that know and can be asked.
    fn record_verdict(&mut self, by: NodeId, denies: bool) -> bool {
        if self.log.leader == Some(by) {
            return denies;
        }
        let now = self.clock.now();
        let Some(table) = self.table().cloned() else { return false };
        let Some(member_state) = self.member_state_mut() else { return false };
        let FollowerVerdicts { denied, abstained } = &mut member_state.follower_verdicts;
        match denies {
            true => denied.insert(by),
            // Of interest only beside a no.
            false if denied.is_empty() => return false,
            false => abstained.insert(by),
        };
        let is_enough = denied.len() >= DENIERS_MIN;
        // The next one is asked at once.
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
            let FollowerVerdicts { denied, abstained } = &member_state.follower_verdicts;
            denied.contains(node) || abstained.contains(node)
        })
    }

    /// Believes the super-peer that it has a majority. A super-peer that was just elected may not know it yet: it is asked again soon.
    fn on_leader_majority(&mut self, majority: bool) {
        let again_at = self.clock.jittered(RETRY_US / 2);
        let Some(member_state) = self.member_state_mut() else { return };
        member_state.denials = if majority { 0 } else { member_state.denials.saturating_add(1) };
        if member_state.denials == 1 {
            member_state.health_at = again_at;
        }
    }

    /// Asks members that the super-peer cannot reach whether they still hold their claim.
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

    /// Without a majority: looks where the other members are now, in case all came back with other addresses.
    fn run_location(&mut self) {
        let Some(at) = self.member_state_mut().map(|member_state| member_state.locate_at) else {
            return;
        };
        let is_locating =
            self.is_pending(|pending_request| *pending_request == PendingRequest::Locate);
        if self.has_quorum_now() || is_locating || !self.clock.is_due(at) {
            return;
        }
        let window_us = self.config.discovery_window_us;
        let next_at = self.clock.jittered(window_us);
        if let Some(member_state) = self.member_state_mut() {
            member_state.locate_at = next_at;
        }
        self.find(PendingRequest::Locate, window_us, SearchGoal::Never);
    }

    pub(super) fn on_located(&mut self, found: FoundGroups) {
        let Some(group) = self.table().map(|table| table.name.clone()) else { return };
        for member in found.whereabouts.into_iter().filter(|member| member.group == group) {
            self.locate(member.node, member.peer);
        }
    }

    /// Takes note of where a member is said to be, if that is news. The link finds out whether it is true. Where one stands already, it is
    /// known: what is heard may be of a copy of the member that was put out.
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

    /// Remembers the end of a group, to tell members that missed it.
    pub(super) fn remember_end(&mut self, group: String, into: Option<String>) {
        if self.ended.iter().any(|(ended, _)| *ended == group) {
            return;
        }
        self.report(MembershipReport::Dissolved { group: group.clone(), into: into.clone() });
        self.ended.push_back((group, into));
        if self.ended.len() > ENDED_MAX {
            self.ended.pop_front();
        }
    }
}
