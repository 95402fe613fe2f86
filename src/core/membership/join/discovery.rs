//! Group discovery: searches until there is a group to join, or a reason to found one.
//!
//! Founding a group is the last resort. While a group that could admit the node is reachable or
//! electing, the node waits for it, because two groups of one network could acknowledge conflicting
//! writes.

use std::collections::BTreeSet;

use super::{JoinTarget, founding::Verdict, start_plan, start_plan::GroupShape};
use crate::{
    group::advert::{FoundGroups, GroupAdvert, Seeker},
    membership::{
        Membership, MembershipStage, SearchGoal, group_choice, group_switch::SwitchGoal,
        output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
};

/// Discovery windows to wait for another searching node to found a group.
const WINDOWS_MAX: u64 = 3;
/// Shortens the discovery window while nodes compete for free slots.
const CONTENDED_WINDOW_DIVISOR: u64 = 3;
/// A search asks 20 nodes. With nearly as many seekers, they have seen different ones, and no plan holds.
const PLANNED_SEEKERS_MAX: usize = 18;
/// Defense against forged adverts. A refusal adds 1 to the join penalty, a group that does not
/// respond adds 2. From `JOIN_PENALTY_WARY` on, groups with a responding member are preferred; from
/// `JOIN_PENALTY_MAX` on, only those are tried.
const JOIN_PENALTY_WARY: u32 = 2;
const JOIN_PENALTY_MAX: u32 = 8;
/// Time between a claim to found the network and the search that confirms it.
const CLAIM_DELAY_US: u64 = 10_000;

/// A search for a group in progress.
#[derive(Debug)]
pub(in crate::membership) struct Discovery {
    since: ActiveTime,
    /// Discovery windows spent waiting for another node to found a group.
    windows: u64,
    next_at: ActiveTime,
    /// The group that this node was directed to.
    prefer: Option<String>,
    /// The seeker whose group this node is to join, once that is founded.
    founder_to_join: Option<NodeId>,
}

impl Membership {
    pub(in crate::membership) fn start_discovery(&mut self, prefer: Option<String>) {
        let now = self.clock.now();
        self.joins.founding_mut().withdraw_claim();
        self.enter(MembershipStage::Discovering(Discovery {
            since: now,
            windows: 0,
            next_at: now,
            prefer,
            founder_to_join: None,
        }));
    }

    pub(in crate::membership) fn restart_discovery_window(&mut self) {
        if let MembershipStage::Discovering(discovery) = &mut self.stage {
            (discovery.since, discovery.windows) = (self.clock.now(), 0);
        }
    }

    pub(in crate::membership) fn run_discovery(&mut self) {
        let MembershipStage::Discovering(discovery) = &self.stage else { return };
        let (since, windows, next_at) = (discovery.since, discovery.windows, discovery.next_at);
        let (prefer, founder_to_join) = (discovery.prefer.clone(), discovery.founder_to_join);
        if self.output.awaits(PendingRequest::Search) || !self.clock.is_due(next_at) {
            return;
        }
        if !self.config.has_sources && self.founding_wait().is_none() {
            self.switch_group(SwitchGoal::Found);
            return;
        }
        if let Some(goal) = self.joins.founding().confirmation() {
            let expects_nobody = goal.is_met_by_nobody() && self.joins.founding().wait().is_none();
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
        let is_first = self.this.is_permanent() && silence_us > 0;
        let window_us = if is_first { window_us.min(silence_us) } else { window_us };
        let goal = match (prefer, founder_to_join) {
            (Some(group), _) => SearchGoal::Group(group),
            (None, Some(founder)) => SearchGoal::SuperPeer(founder),
            (None, None) if self.is_selective() => SearchGoal::Never,
            (None, None) => SearchGoal::FreeSlot {
                label: self.config.profile.label.clone(),
                excluded: self.excluded_groups(),
                provisional_only: self.is_dedicated(),
                live_only: self.joins.penalty() >= JOIN_PENALTY_WARY,
            },
        };
        self.find(PendingRequest::Search, window_us, goal);
    }

    pub(in crate::membership) fn on_groups_found(&mut self, found: FoundGroups) {
        let mut found = self.joins.without_banned(self.clock.now(), found);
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
        self.joins.expire_avoided(now);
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
        let (penalty, near) = (
            self.joins.penalty(),
            (self.this.member().position, self.config.profile.zone.as_ref()),
        );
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
        let is_silent =
            self.this.is_permanent() && found.responders == 0 && spent >= self.config.silence_us;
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
                self.joins.founding_mut().decide(&FoundGroups { is_trying, ..found }, has_doubts)
            });
            let (this, capacity) = (self.node(), self.config.capacity);
            let waits = match planned {
                _ if verdict == Some(Verdict::Wait) => return self.start_discovery(None),
                _ if verdict == Some(Verdict::Confirm) => return self.confirm_claim(),
                // The other nodes wait for this one.
                _ if verdict == Some(Verdict::Found) => false,
                Some(founder) => founder != this,
                None => {
                    !self.this.is_permanent()
                        && group_choice::others_found_first(&found.seekers, this, capacity)
                }
            };
            if verdict.is_some() || !is_trying && (!waits || windows >= WINDOWS_MAX) {
                if found.seekers.len() >= 2 * capacity as usize || planned.is_some() {
                    self.joins.delay_merges(now.plus(2 * window_us));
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

    pub(in crate::membership) fn seeker(&self) -> Seeker {
        Seeker {
            label: self.config.profile.label.clone(),
            zone: self.config.profile.zone.clone(),
            position: Some(self.this.member().position)
                .filter(|at| *at != self.config.world.centre()),
            candidacy: self.joins.founding().candidacy(),
            ..Seeker::new(self.node(), self.this.is_permanent())
        }
    }

    /// Returns the super-peer of this node's group in the plan of the nodes that search with it. There is
    /// no plan after a failure, or while a group is electing.
    fn planned_super_peer(&self, found: &FoundGroups) -> Option<NodeId> {
        let MembershipStage::Discovering(discovery) = &self.stage else { return None };
        let is_advertised = |group: &String| found.adverts.iter().any(|it| it.group == *group);
        let has_plan = self.is_selective()
            && !self.is_dedicated()
            && self.joins.penalty() == 0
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
        if self.joins.penalty() > 0 && with_slots.len() > 1 {
            let chosen = self.clock.random_below(with_slots.len() as u64) as usize;
            adverts.rotate_left(with_slots.get(chosen).copied().unwrap_or(0));
        }
    }

    /// Returns the discovery window. It is shorter for a node that has repeatedly lost a group's
    /// last slot: that node has reached the network, which needs more groups.
    fn window_us(&self) -> u64 {
        let is_contended = self.joins.is_contended();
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
            let is_closed = self.joins.is_closed(now, group, advert);
            let is_taken = advert.is_some_and(|advert| {
                advert.free_slots() == 0
                    || (self.is_dedicated() && advert.permanent && is_live(advert.super_peer))
            });
            !is_closed
                && !is_taken
                && !self.known_groups.has_ended(group)
                && !self.joins.is_banned_from(self.clock.now(), group)
        };
        let others = found.whereabouts.iter().filter(|member| member.node != self.node());

        let others = others.filter(|member| is_joinable(&member.group));
        let member =
            others.min_by_key(|member| (self.joins.is_avoided(now, &member.group), *member))?;
        let dedicated =
            advert_of(&member.group).filter(|advert| self.is_dedicated() && advert.permanent);
        Some(JoinTarget {
            dedicated: dedicated.map(|advert| advert.super_peer),
            ..JoinTarget::new(member.group.clone(), member.peer.clone())
        })
    }

    /// Returns the groups that must not end a search early.
    fn excluded_groups(&mut self) -> BTreeSet<String> {
        let now = self.clock.now();
        self.joins.expire_avoided(now);
        let avoided = self.joins.avoided_groups(now).chain(self.joins.banned_groups(now));
        avoided.chain(self.known_groups.ended_groups()).cloned().collect()
    }
}
