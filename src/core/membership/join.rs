//! Group discovery and joining: search for a group, request admission, and follow its log until the
//! table lists this node.
//!
//! Founding a group is the last resort. While a group that could admit the node is reachable or
//! electing, the node waits for it, because two groups of one network could acknowledge conflicting
//! writes.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    AVOID_MAX, ActiveTime, AskFailure, AskResult, Membership, MembershipEffect, MembershipRefusal,
    MembershipReport, MembershipRequest, MembershipResponse, MembershipStage, PendingRequest,
    SearchGoal,
    founding::Verdict,
    group_choice,
    group_switch::SwitchGoal,
    start_plan::{self, GroupShape},
};
use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert, Seeker},
        credentials::GroupCredentials,
        log_state::LogState,
        view::JoinWait,
    },
    model::node_id::NodeId,
};

/// Maximum redirects to follow before searching again.
const HOPS_MAX: u32 = 4;
/// Discovery windows to wait for another searching node to found a group.
const WINDOWS_MAX: u64 = 3;
/// Shortens the discovery window while nodes compete for free slots.
const CONTENDED_WINDOW_DIVISOR: u64 = 3;
/// A search asks 20 nodes. With nearly as many seekers, they have seen different ones, and no plan holds.
const PLANNED_SEEKERS_MAX: usize = 18;
/// Failed requests after which a group's address is abandoned.
const FAILURES_MAX: u32 = 3;
/// Time to search for another address of a group after one fails.
const CONTACT_US: u64 = 2_000_000;
/// Time to avoid a full group.
const AVOID_FULL_US: u64 = 3_000_000;
/// Time to avoid a group that refused or did not respond.
const AVOID_REFUSED_US: u64 = 10_000_000;
/// Defense against forged adverts. A refusal adds 1 to the join penalty, a group that does not
/// respond adds 2. From `JOIN_PENALTY_WARY` on, groups with a responding member are preferred; from
/// `JOIN_PENALTY_MAX` on, only those are tried.
const JOIN_PENALTY_WARY: u32 = 2;
const JOIN_PENALTY_MAX: u32 = 8;
/// Time between a claim to found the network and the search that confirms it.
const CLAIM_DELAY_US: u64 = 10_000;
/// Time for which members may still name a super-peer that has failed.
const STALE_LEAD_US: u64 = 3_000_000;

/// A search for a group in progress.
#[derive(Debug)]
pub(super) struct Discovery {
    since: ActiveTime,
    /// Discovery windows spent waiting for another node to found a group.
    windows: u64,
    next_at: ActiveTime,
    /// The group that this node was directed to.
    prefer: Option<String>,
    /// The seeker whose group this node is to join, once that is founded.
    founder_to_join: Option<NodeId>,
}

/// A temporarily avoided group.
#[derive(Debug, Clone, Copy)]
pub(super) struct AvoidedGroup {
    until: ActiveTime,
    /// The group's reason for not admitting this node, if it gave one.
    closed: Option<ClosedReason>,
    /// Until this time, the reason justifies founding another group.
    closed_until: ActiveTime,
}

/// A group's reason for not admitting this node.
#[derive(Debug, Clone, Copy)]
enum ClosedReason {
    Full,
    /// Both its leader and this node are permanent super-peers.
    Dedicated,
    Refuses,
}

impl AvoidedGroup {
    /// Returns whether the group is still closed; an advert may show that the reason no longer
    /// holds.
    fn is_closed(&self, now: ActiveTime, advert: Option<&GroupAdvert>) -> bool {
        let is_joinable = advert.is_some_and(|advert| match self.closed {
            Some(ClosedReason::Full) => advert.free_slots() > 0,
            Some(ClosedReason::Dedicated) => !advert.permanent,
            Some(ClosedReason::Refuses) | None => false,
        });
        now < self.closed_until && !is_joinable
    }
}

/// A group to join and the address to contact.
#[derive(Debug, Clone)]
pub(super) struct JoinTarget {
    pub group: String,
    pub address: String,
    hops: u32,
    /// The group's last known permanent super-peer. Another permanent one does not join while it
    /// leads.
    dedicated: Option<NodeId>,
}

/// A join in progress.
#[derive(Debug)]
pub(super) struct Joining {
    pub target: JoinTarget,
    since: ActiveTime,
    next_at: ActiveTime,
    /// Set once the group has accepted the request.
    accepted: bool,
    /// Whether a request has had no response, so the group may have accepted it.
    is_in_doubt: bool,
    /// The credentials received on admission.
    credentials: Option<Box<GroupCredentials>>,
    follows: bool,
    /// Per address: the failure count, and the earliest retry if a member redirects to it.
    failures: BTreeMap<String, (u32, ActiveTime)>,
    pub wait: JoinWait,
    /// The time of the group's last response, or of the start.
    pub responded_at: ActiveTime,
}

impl JoinTarget {
    pub(super) fn from_advert(advert: &GroupAdvert) -> Self {
        Self::new(advert.group.clone(), advert.peer.clone())
    }

    pub(super) fn new(group: String, address: String) -> Self {
        Self { group, address, hops: 0, dedicated: None }
    }
}

impl Joining {
    pub(super) fn new(target: JoinTarget, now: ActiveTime) -> Self {
        let failures = BTreeMap::new();
        let wait = JoinWait::Response;
        Self {
            target,
            since: now,
            next_at: now,
            accepted: false,
            is_in_doubt: false,
            credentials: None,
            follows: false,
            failures,
            wait,
            responded_at: now,
        }
    }

    /// Returns the group's known address with the fewest failures, preferring the super-peer's.
    fn contact(&self, found: &FoundGroups) -> Option<String> {
        let group = &self.target.group;
        let adverts = found.adverts.iter().filter(|advert| advert.group == *group);
        let members = found.whereabouts.iter().filter(|member| member.group == *group);
        let known = adverts.map(|advert| &advert.peer).chain(members.map(|member| &member.peer));
        let known = known.chain([&self.target.address]);
        let known = known.filter(|address| self.failure_count(address) < FAILURES_MAX);
        known.min_by_key(|address| self.failure_count(address)).cloned()
    }

    fn failure_count(&self, address: &str) -> u32 {
        self.failures.get(address).map_or(0, |(count, _)| *count)
    }
}

impl Membership {
    pub(super) fn start_discovery(&mut self, prefer: Option<String>) {
        let now = self.clock.now();
        self.founding.withdraw_claim();
        self.enter(MembershipStage::Discovering(Discovery {
            since: now,
            windows: 0,
            next_at: now,
            prefer,
            founder_to_join: None,
        }));
    }

    pub(super) fn restart_discovery_window(&mut self) {
        if let MembershipStage::Discovering(discovery) = &mut self.stage {
            (discovery.since, discovery.windows) = (self.clock.now(), 0);
        }
    }

    pub(super) fn run_discovery(&mut self) {
        let MembershipStage::Discovering(discovery) = &self.stage else { return };
        let (since, windows, next_at) = (discovery.since, discovery.windows, discovery.next_at);
        let (prefer, founder_to_join) = (discovery.prefer.clone(), discovery.founder_to_join);
        if self.is_pending(|pending_request| *pending_request == PendingRequest::Search)
            || !self.clock.is_due(next_at)
        {
            return;
        }
        if !self.config.has_sources && self.founding_wait().is_none() {
            self.switch_group(SwitchGoal::Found);
            return;
        }
        if let Some(goal) = self.founding.confirmation() {
            let expects_nobody = goal.is_met_by_nobody() && self.founding.wait().is_none();
            let (goal, window_us) = match expects_nobody {
                true => (SearchGoal::Never, self.search_interval_us()),
                false => (goal, self.config.discovery_window_us),
            };
            return self.find(PendingRequest::Search, window_us, goal);
        }
        let spent = self.clock.now().since(since);
        let window_us = (self.window_us() * (windows + 1)).saturating_sub(spent);
        // After the window, short searches continue for bootstrap addresses still being tried.
        let window_us = if window_us == 0 { self.search_interval_us() } else { window_us };
        // A permanent super-peer begins with a shorter search, in case no node responds at all.
        let silence_us = self.config.silence_us.saturating_sub(spent);
        let is_first = self.permanent && silence_us > 0;
        let window_us = if is_first { window_us.min(silence_us) } else { window_us };
        let goal = match (prefer, founder_to_join) {
            (Some(group), _) => SearchGoal::Group(group),
            (None, Some(founder)) => SearchGoal::SuperPeer(founder),
            (None, None) if self.is_selective() => SearchGoal::Never,
            (None, None) => SearchGoal::FreeSlot {
                label: self.config.profile.label.clone(),
                excluded: self.excluded_groups(),
                provisional_only: self.is_dedicated(),
                live_only: self.join_penalty >= JOIN_PENALTY_WARY,
            },
        };
        self.find(PendingRequest::Search, window_us, goal);
    }

    pub(super) fn on_groups_found(&mut self, found: FoundGroups) {
        let mut found = self.without_banned(found);
        self.on_adverts(&found.adverts);
        let may_found = self.has_reached_network(&found) || self.may_split_off();
        // A network has one founder, whatever the labels.
        let unfiltered = (!may_found).then(|| found.clone());
        let label = &self.config.profile.label;
        found.adverts.retain(|advert| advert.profile.label == *label);
        found.seekers.retain(|seeker| seeker.label == *label);
        found.whereabouts.retain(|member| member.label == *label);
        self.spread_joiners(&mut found.adverts);
        let MembershipStage::Discovering(discovery) = &mut self.stage else { return };
        let now = self.clock.now();
        let (prefer, founder_to_join) = (discovery.prefer.take(), discovery.founder_to_join.take());
        self.expire_avoided();
        let joinable = || found.adverts.iter().filter(|advert| self.can_join(advert));
        let led_by =
            |node: Option<NodeId>| joinable().find(|advert| Some(advert.super_peer) == node);
        let planned = self.planned_super_peer(&found);
        let preferred = (joinable().find(|advert| prefer.as_ref() == Some(&advert.group)))
            .or_else(|| led_by(founder_to_join))
            .or_else(|| led_by(planned));
        // Two permanent super-peers lead separate groups.
        let is_joinable = |advert: &GroupAdvert| {
            planned.is_none() && self.can_join(advert) && !(self.is_dedicated() && advert.permanent)
        };
        let is_live =
            |advert: &GroupAdvert| is_joinable(advert) && found.has_live_member(&advert.group);
        let (penalty, near) =
            (self.join_penalty, (self.this.position, self.config.profile.zone.as_ref()));
        let choose = |among: &dyn Fn(&GroupAdvert) -> bool| {
            group_choice::choose(&found.adverts, near, self.is_selective(), among)
        };
        let chosen = preferred
            .or_else(|| choose(&is_live).filter(|_| penalty >= JOIN_PENALTY_WARY))
            .or_else(|| choose(&is_joinable).filter(|_| penalty < JOIN_PENALTY_MAX));
        if let Some(advert) = chosen {
            let target = JoinTarget::from_advert(advert);
            self.switch_group(SwitchGoal::Join(target));
            return;
        }
        let MembershipStage::Discovering(discovery) = &self.stage else { return };
        let (spent, windows) = (now.since(discovery.since), discovery.windows);
        let window_us = self.config.discovery_window_us;
        let is_silent = self.permanent && found.responders == 0 && spent >= self.config.silence_us;
        let is_trying = found.is_trying && spent < window_us * (WINDOWS_MAX + 1);
        let is_over = spent >= self.window_us() * (windows + 1);
        if is_silent || is_over {
            if let Some(target) = self.live_group(&found).filter(|_| planned.is_none()) {
                self.switch_group(SwitchGoal::Join(target));
                return;
            }
            let is_forged = penalty >= JOIN_PENALTY_MAX;
            let verdict = unfiltered.map(|found| {
                let has_doubts = self.suspects_network(&found, is_forged);
                self.founding.decide(&FoundGroups { is_trying, ..found }, has_doubts)
            });
            let (this, capacity) = (self.node(), self.config.capacity);
            let waits = match planned {
                _ if verdict == Some(Verdict::Wait) => return self.start_discovery(None),
                _ if verdict == Some(Verdict::Confirm) => return self.confirm_claim(),
                // The other nodes wait for this one.
                _ if verdict == Some(Verdict::Found) => false,
                Some(founder) => founder != this,
                None => {
                    !self.permanent
                        && group_choice::others_found_first(&found.seekers, this, capacity)
                }
            };
            if verdict.is_some() || !is_trying && (!waits || windows >= WINDOWS_MAX) {
                if found.seekers.len() >= 2 * capacity as usize || planned.is_some() {
                    self.merges_after = now.plus(2 * window_us);
                }
                self.switch_group(SwitchGoal::Found);
                return;
            }
        }
        let (next_at, this) = (self.clock.jittered(self.search_interval_us()), self.node());
        if let MembershipStage::Discovering(discovery) = &mut self.stage {
            discovery.windows += u64::from(is_over && !is_trying);
            (discovery.next_at, discovery.founder_to_join) =
                (next_at, planned.filter(|it| *it != this));
        }
    }

    /// Searches again in a later step, so that the claim is announced before the search begins.
    fn confirm_claim(&mut self) {
        if let MembershipStage::Discovering(discovery) = &mut self.stage {
            discovery.next_at = self.clock.now().plus(CLAIM_DELAY_US);
        }
    }

    /// Returns whether this node's position or zone decides its group, so that it must see all groups first.
    fn is_selective(&self) -> bool {
        self.prefers_nearest() || self.config.profile.zone.is_some()
    }

    pub(super) fn seeker(&self) -> Seeker {
        Seeker {
            label: self.config.profile.label.clone(),
            zone: self.config.profile.zone.clone(),
            position: Some(self.this.position).filter(|at| *at != self.config.world.centre()),
            candidacy: self.founding.candidacy(),
            ..Seeker::new(self.node(), self.permanent)
        }
    }

    /// Returns the super-peer of this node's group in the plan of the nodes that search with it. There is
    /// no plan after a failure, or while a group is electing.
    fn planned_super_peer(&self, found: &FoundGroups) -> Option<NodeId> {
        let MembershipStage::Discovering(discovery) = &self.stage else { return None };
        let is_advertised = |group: &String| found.adverts.iter().any(|it| it.group == *group);
        let has_plan = self.is_selective()
            && !self.is_dedicated()
            && self.join_penalty == 0
            && discovery.windows < WINDOWS_MAX
            && (1..=PLANNED_SEEKERS_MAX).contains(&found.seekers.len())
            && found.whereabouts.iter().all(|member| is_advertised(&member.group));
        if !has_plan {
            return None;
        }
        let (this, world, capacity) = (self.seeker(), self.config.world, self.config.capacity);
        let replication_factor = self.config.settings.replication_factor;
        let shape = GroupShape { world, capacity, replication_factor };
        let adverts =
            found.adverts_before_joins().filter(|it| self.has_slot(it) && it.world == world);
        start_plan::super_peer_for(
            this.node,
            found.seekers.iter().chain([&this]).collect(),
            adverts,
            shape,
        )
    }

    /// Moves a random group with a free slot to the front after a refusal. Nodes that start together
    /// would otherwise all try the same groups in the same order.
    fn spread_joiners(&mut self, adverts: &mut [GroupAdvert]) {
        let with_slots = adverts.iter().enumerate().filter(|(_, advert)| self.has_slot(advert));
        let with_slots: Vec<_> = with_slots.map(|(index, _)| index).collect();
        if self.join_penalty > 0 && with_slots.len() > 1 {
            let chosen = self.clock.random_below(with_slots.len() as u64) as usize;
            adverts.rotate_left(with_slots.get(chosen).copied().unwrap_or(0));
        }
    }

    fn has_slot(&self, advert: &GroupAdvert) -> bool {
        advert.free_slots() > 0 && self.can_join(advert)
    }

    /// Returns the discovery window. It is shorter for a node that has repeatedly lost a group's
    /// last slot: that node has reached the network, which needs more groups.
    fn window_us(&self) -> u64 {
        let is_full = |avoided: &AvoidedGroup| matches!(avoided.closed, Some(ClosedReason::Full));
        let is_contended = self.join_penalty > 1 && self.avoid.values().any(is_full);
        self.config.discovery_window_us / if is_contended { CONTENDED_WINDOW_DIVISOR } else { 1 }
    }

    /// Returns the delay between two searches.
    fn search_interval_us(&self) -> u64 {
        self.config.discovery_window_us / 10 + 1
    }

    /// Returns a group that has responding members but no usable advert, because it is electing or
    /// has not admitted this node so far. Its members abandon it themselves if no majority returns.
    fn live_group(&self, found: &FoundGroups) -> Option<JoinTarget> {
        let now = self.clock.now();
        let advert_of = |group: &String| found.adverts.iter().find(|advert| advert.group == *group);
        let is_live = |node| found.whereabouts.iter().any(|member| member.node == node);
        let is_joinable = |group: &String| {
            let advert = advert_of(group);
            let is_closed =
                self.avoid.get(group).is_some_and(|avoided| avoided.is_closed(now, advert));
            let is_taken = advert.is_some_and(|advert| {
                advert.free_slots() == 0
                    || (self.is_dedicated() && advert.permanent && is_live(advert.super_peer))
            });
            !is_closed && !is_taken && !self.has_ended(group) && !self.is_banned_from(group)
        };
        let others = found.whereabouts.iter().filter(|member| member.node != self.node());
        let is_avoided =
            |group: &String| self.avoid.get(group).is_some_and(|avoided| now < avoided.until);
        let others = others.filter(|member| is_joinable(&member.group));
        let member = others.min_by_key(|member| (is_avoided(&member.group), *member))?;
        let dedicated =
            advert_of(&member.group).filter(|advert| self.is_dedicated() && advert.permanent);
        Some(JoinTarget {
            dedicated: dedicated.map(|advert| advert.super_peer),
            ..JoinTarget::new(member.group.clone(), member.peer.clone())
        })
    }

    /// Returns whether an advert is usable: its group has this node's label and is neither avoided nor
    /// ended, and it is not this node's own stale advert.
    fn can_join(&self, advert: &GroupAdvert) -> bool {
        let avoided = self.avoid.get(&advert.group);
        advert.super_peer != self.node()
            && self.has_same_label(advert)
            && avoided.is_none_or(|avoided| self.clock.now() >= avoided.until)
            && !self.has_ended(&advert.group)
    }

    pub(super) fn has_ended(&self, group: &str) -> bool {
        self.is_gone(group) || self.ended.iter().any(|ended| ended.name == group)
    }

    fn expire_avoided(&mut self) {
        let now = self.clock.now();
        self.avoid.retain(|_, avoided| now < avoided.until.max(avoided.closed_until));
    }

    /// Returns the groups that must not end a search early.
    fn excluded_groups(&mut self) -> BTreeSet<String> {
        self.expire_avoided();
        let now = self.clock.now();
        let avoid = self.avoid.iter().filter(|(_, avoided)| now < avoided.until);
        let ended = self.ended.iter().map(|ended| &ended.name);
        let advertised = self.known_adverts.iter().map(|advert| &advert.group);
        let ended = ended.chain(advertised.filter(|group| self.is_gone(group)));
        avoid.map(|(group, _)| group).chain(ended).chain(self.banned_groups()).cloned().collect()
    }

    pub(super) fn run_joining(&mut self) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let give_up_at = joining.since.plus(3 * self.config.election_timeout_us);
        let (next_at, accepted, follows) = (joining.next_at, joining.accepted, joining.follows);
        if self.is_gone(&joining.target.group) {
            self.switch_group(SwitchGoal::Discover(None));
            return;
        }
        if self.clock.is_due(give_up_at) {
            self.give_up_join(None, "the join timed out");
            return;
        }
        if accepted
            && !follows
            && !self.is_pending(|pending_request| *pending_request == PendingRequest::Follow)
        {
            self.has_log = true;
            let MembershipStage::Joining(joining) = &self.stage else { return };
            let (group, credentials) = (joining.target.group.clone(), joining.credentials.clone());
            let incarnation = self.hard_state.incarnation;
            let ticket = self.ticket(PendingRequest::Follow);
            self.out.push(MembershipEffect::FollowLog { ticket, group, incarnation, credentials });
        }
        let is_asking = |pending_request: &PendingRequest| {
            matches!(pending_request, PendingRequest::Join | PendingRequest::Contact)
        };
        if !self.is_pending(is_asking) && self.clock.is_due(next_at) {
            // Repeat the request even after acceptance, until the table lists this node: the
            // responder may have been a deposed leader.
            let MembershipStage::Joining(joining) = &self.stage else { return };
            let JoinTarget { group, address, .. } = joining.target.clone();
            let (entry, world) = (self.own_entry(), self.config.world);
            let request = MembershipRequest::Join { group, entry, world };
            self.ask_address(address, PendingRequest::Join, request);
        }
    }

    pub(super) fn on_followed(&mut self, done: bool) {
        let next_at = self.clock.jittered(500_000);
        if let MembershipStage::Joining(joining) = &mut self.stage {
            joining.follows = done;
            if !done {
                joining.accepted = false;
                joining.next_at = next_at;
            }
        }
    }

    pub(super) fn on_join_response(&mut self, response: AskResult) {
        let (now, later) = (self.clock.now(), self.clock.jittered(2_000_000));
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        // A group that has admitted this node may need it for a majority, and could not force it out (rule 31).
        if self.config.forbids_split {
            joining.is_in_doubt |= response == Err(AskFailure::Unknown);
            if response.is_err() && (joining.accepted || joining.is_in_doubt) {
                joining.since = now;
            }
        }
        if response.is_ok() {
            joining.responded_at = now;
        }
        joining.wait = match &response {
            Ok(
                MembershipResponse::Done
                | MembershipResponse::Admitted(_)
                | MembershipResponse::Later { .. },
            ) => JoinWait::Change,
            Ok(MembershipResponse::NotLeader { leader: None }) => JoinWait::Election,
            _ => JoinWait::Response,
        };
        match response {
            Err(_) | Ok(MembershipResponse::Refused(MembershipRefusal::OtherGroup)) => {
                self.on_no_contact();
            }
            Ok(MembershipResponse::Done) => {
                joining.accepted = true;
                joining.next_at = later;
            }
            Ok(MembershipResponse::Admitted(credentials)) => {
                joining.credentials = Some(credentials);
                joining.accepted = true;
                joining.next_at = later;
            }
            Ok(MembershipResponse::NotLeader { leader }) => self.on_other_leader(leader),
            Ok(MembershipResponse::Later { after_ms }) => {
                let us = after_ms.clamp(50, 5_000) * 1_000;
                joining.next_at = self.clock.jittered(us);
            }
            Ok(MembershipResponse::Full { next }) => self.on_full(next),
            Ok(MembershipResponse::Dissolved { into }) => {
                self.switch_group(SwitchGoal::Discover(into))
            }
            // The switch voids this incarnation, and the next one is valid.
            Ok(MembershipResponse::Refused(MembershipRefusal::StaleIncarnation)) => {
                self.switch_group(SwitchGoal::Discover(None))
            }
            Ok(MembershipResponse::Refused(refusal)) => {
                // Founding a second group with another world size would hide the misconfiguration.
                let is_closed = !matches!(refusal, MembershipRefusal::OtherWorld { .. });
                self.give_up_join(is_closed.then_some(ClosedReason::Refuses), &refusal.to_string());
            }
            _ => joining.next_at = later,
        }
    }

    /// Searches for another address of the group after one failed or turned out to be a non-member.
    fn on_no_contact(&mut self) {
        let again_at = self.clock.jittered(CONTACT_US);
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        let address = joining.target.address.clone();
        let (count, at) = joining.failures.entry(address).or_default();
        (*count, *at) = (*count + 1, again_at);
        let group = joining.target.group.clone();
        let excluded = joining.failures.keys().cloned().collect();
        self.find(PendingRequest::Contact, CONTACT_US, SearchGoal::Contact { group, excluded });
    }

    pub(super) fn on_contacts_found(&mut self, found: &FoundGroups) {
        let (now, later) = (self.clock.now(), self.clock.jittered(CONTACT_US));
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        if let Some(address) = joining.contact(found) {
            joining.target.address = address;
            joining.target.hops = 0;
            joining.next_at = now;
        } else if joining.accepted || joining.is_in_doubt {
            // Wait for a group that has accepted; any other may be gone permanently.
            joining.failures.clear();
            joining.next_at = later;
        } else {
            self.give_up_join(None, "it does not respond");
        }
    }

    /// Handles a `NotLeader` response. A group without a leader is alive and electing, so the node
    /// waits for it.
    fn on_other_leader(&mut self, leader: Option<(NodeId, String)>) {
        let (soon, later) = (self.clock.jittered(200_000), self.clock.jittered(500_000));
        let now = self.clock.now();
        let MembershipStage::Joining(joining) = &mut self.stage else { return };
        joining.next_at = later;
        let Some((node, address)) = leader else {
            joining.target.hops = 0;
            return;
        };
        if joining.target.dedicated == Some(node) {
            if now.since(joining.since) >= STALE_LEAD_US {
                self.give_up_join(Some(ClosedReason::Dedicated), "it has a permanent super-peer");
            }
        } else if joining.failures.get(&address).is_some_and(|(_, at)| now < *at) {
            // The named leader may have failed; if so, the member soon names another.
        } else if joining.target.hops < HOPS_MAX {
            joining.target.hops += 1;
            joining.target.address = address;
            joining.next_at = soon;
        } else {
            joining.target.hops = 0;
        }
    }

    fn on_full(&mut self, next: Option<GroupAdvert>) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let hops = joining.target.hops + 1;
        let group = joining.target.group.clone();
        self.avoid_group(group, AVOID_FULL_US, Some(ClosedReason::Full));
        // The group suggests the same one to all, so a node that has a choice makes its own.
        let has_choice = !self.config.voronoi_grouping
            && self.known_adverts.iter().filter(|advert| self.has_slot(advert)).count() > 1;
        let next = next.filter(|advert| hops < HOPS_MAX && self.can_join(advert) && !has_choice);
        self.switch_group(match next {
            // A migrating node returns to its previous group.
            _ if self.migration.previous_group.is_some() => {
                SwitchGoal::Discover(self.migration.previous_group.clone())
            }
            Some(advert) => {
                SwitchGoal::Join(JoinTarget { hops, ..JoinTarget::from_advert(&advert) })
            }
            None => SwitchGoal::Discover(None),
        });
    }

    pub(super) fn give_up_silent_join(&mut self) {
        if self.waits_for().is_some_and(|it| it.wait == JoinWait::LongSilence) {
            self.founding.on_network_missed();
            self.give_up_join(None, "it does not respond");
        }
    }

    fn give_up_join(&mut self, closed: Option<ClosedReason>, reason: &str) {
        let MembershipStage::Joining(joining) = &self.stage else { return };
        let group = joining.target.group.clone();
        self.avoid_group(group.clone(), AVOID_REFUSED_US, closed);
        self.refused = Some(format!("{group} did not admit this node: {reason}"));
        self.report(MembershipReport::JoinRefused { group, reason: reason.to_owned() });
        self.switch_group(SwitchGoal::Discover(self.migration.previous_group.clone()));
    }

    /// Avoids `group` for `us` microseconds. If it is closed and the next search finds no other, a
    /// new group may be founded.
    fn avoid_group(&mut self, group: String, us: u64, closed: Option<ClosedReason>) {
        self.join_penalty = self.join_penalty.saturating_add(if closed.is_some() { 1 } else { 2 });
        if self.avoid.len() < AVOID_MAX {
            let until = self.clock.jittered(us);
            let closed_us = 2 * self.config.discovery_window_us;
            let closed_until = closed.map_or(self.clock.now(), |_| until.plus(closed_us));
            self.avoid.insert(group, AvoidedGroup { until, closed, closed_until });
        }
    }

    pub(super) fn on_log(&mut self, log: LogState) {
        let is_own_group = log.table.as_ref().is_none_or(|table| {
            self.has_log && self.hard_state.group.as_deref() == Some(table.name.as_str())
        });
        if !is_own_group {
            // Stale state from a group that this node has left.
            return;
        }
        let is_member = log.table.as_ref().is_some_and(|table| self.is_member_in(table));
        let is_over = log.table.as_ref().is_some_and(|table| table.dissolved.is_some());
        self.log = log;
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

    /// Returns whether this node may accept an invitation: it has no group, or leads a
    /// single-member one.
    pub(super) fn accepts_invitation(&self) -> bool {
        match &self.stage {
            MembershipStage::Discovering(_) | MembershipStage::Joining(_) => true,
            MembershipStage::Member(_) => {
                self.leads() && self.table().is_some_and(|t| t.entries.len() == 1)
            }
            _ => false,
        }
    }

    /// Returns the best known peer address of a member.
    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        if let Some(address) = self.located(node) {
            return Some(address);
        }
        self.table()?.entries.get(&node).map(|entry| entry.member.peer.clone())
    }
}
