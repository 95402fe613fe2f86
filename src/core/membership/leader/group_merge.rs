//! Merges small groups into larger ones.
//!
//! A provisional super-peer merges its whole group into a better one with enough capacity. A lone
//! permanent super-peer takes over a provisional group, except with Voronoi grouping, where it
//! retains its own cell. Groups with the same label merge whatever their super-peers are, and those with
//! different labels never do. A group of spares needs only one free slot: its other members search again.
//!
//! Two groups never merge into each other: the ranking is strict, a group with a reservation
//! request in flight grants none, and a group that has granted one does not merge away for a while.
//!
//! A super-peer polls its peers only while it knows no other group. From then on it follows the
//! announcements, and searches only when they show a group to merge into.

use std::collections::BTreeMap;

use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert},
        table::GroupTable,
    },
    membership::{
        AskResult, Membership, MembershipRefusal, MembershipReport, MembershipRequest,
        MembershipResponse, SearchGoal, group_choice, output::PendingRequest, timer::ActiveTime,
    },
};

/// Duration of a capacity reservation, during which the granting group does not merge away.
const PROMISE_US: u64 = 10_000_000;
/// Maximum duration of a search for other groups.
const WINDOW_US: u64 = 2_000_000;
/// Delay before a provisional super-peer searches again after a merge did not happen.
const RETRY_US: u64 = 2_000_000;
/// Delay before the next search after a request for a reservation has had no response. The group makes no change while
/// a request is in flight, so this is longer than the interval at which a joining node asks.
const UNANSWERED_RETRY_US: u64 = 3_000_000;
/// Time after which a group that grants no reservation is skipped until its next advert. In a large
/// network, the advert of a dead group lives much longer than this.
const SKIP_AFTER_US: u64 = 60_000_000;

/// The super-peer's merge attempts and capacity reservations.
#[derive(Debug, Default)]
pub(super) struct GroupMerge {
    next_at: ActiveTime,
    /// Target of the reservation request in flight. Meanwhile this group grants none.
    asking: Option<GroupAdvert>,
    /// Expiry and slot count of the reservations that this group has granted.
    promised: Option<(ActiveTime, u32)>,
    /// Expiry of the reservation granted to this group.
    reserved_until: ActiveTime,
    /// Per known group that granted no reservation: its advert's sequence number, and the time of
    /// the first failure with that advert.
    failures: BTreeMap<String, (u64, ActiveTime)>,
    /// The last merge target that was reported.
    reported: Option<String>,
    /// The group's epoch, and since when this super-peer has seen it.
    epoch: (u64, ActiveTime),
}

impl GroupMerge {
    pub(in crate::membership) fn new(now: ActiveTime) -> Self {
        Self { next_at: now, reserved_until: now, ..Self::default() }
    }

    pub(in crate::membership) fn is_asking(&self) -> bool {
        self.asking.is_some()
    }

    fn is_skipped(&self, now: ActiveTime, advert: &GroupAdvert) -> bool {
        let failure = self.failures.get(&advert.group);
        failure.is_some_and(|(seq, at)| *seq == advert.seq && now.since(*at) >= SKIP_AFTER_US)
    }

    fn record_failure(&mut self, now: ActiveTime, asked: GroupAdvert, known: &[GroupAdvert]) {
        self.failures.retain(|group, (seq, _)| {
            known.iter().any(|advert| advert.group == *group && advert.seq == *seq)
        });
        self.failures.entry(asked.group).or_insert((asked.seq, now));
    }
}

impl Membership {
    /// Builds this group's advert.
    pub(in crate::membership) fn advert(&self, table: &GroupTable) -> GroupAdvert {
        GroupAdvert {
            group: table.name.clone(),
            super_peer: self.node(),
            peer: self.this.member().peer.clone(),
            site: table.site,
            members: table.count(),
            capacity: if table.draining_into.is_some() { 0 } else { table.capacity },
            permanent: self.this.is_permanent(),
            since: self.binding.hard_state().since,
            is_published: table.is_published,
            epoch: table.epoch(),
            seq: 0,
            world: self.world(),
            extent: self.extent(table),
            profile: table.profile(),
        }
    }

    /// Returns whether this super-peer is searching for a group to merge into.
    fn seeks_merge(&self, table: &GroupTable) -> bool {
        let is_single_member = table.entries.len() == 1;
        let is_young = self.lead.as_ref().is_some_and(|lead| {
            self.clock.now().since(lead.since) < self.config.discovery_window_us * 2
        });
        let awaits_dedicated =
            table.label().is_none() && table.entries.values().any(|entry| entry.permanent);
        // A permanent super-peer searches only while it is new and the sole member, and never with
        // Voronoi grouping. A provisional one with a permanent member only leads until that one
        // is back or removed.
        if self.is_dedicated() {
            is_single_member
                && is_young
                && self.binding.log().term <= 1
                && !self.config.voronoi_grouping
        } else {
            !awaits_dedicated
        }
    }

    /// Retries ending this group until that is committed or the target's reservation expires.
    fn run_dissolve(&mut self, table: &GroupTable) {
        let Some(lead) = &mut self.lead else { return };
        let Some(into) = lead.into.as_ref().map(|advert| advert.group.clone()) else { return };
        if self.clock.is_due(lead.group_merge.reserved_until) {
            lead.into = None;
        } else {
            self.end_group(table, Some(into));
        }
    }

    /// Returns whether a search could find something that the known adverts do not rule out.
    fn needs_search(&self, table: &GroupTable) -> bool {
        if self.other_groups().next().is_none() {
            return true;
        }
        let Some(lead) = self.lead.as_ref().filter(|_| self.seeks_merge(table)) else {
            return false;
        };
        let candidates = self.other_groups().filter(|advert| {
            !self.joins.is_banned_from(self.clock.now(), &advert.group)
                && !lead.group_merge.is_skipped(self.clock.now(), advert)
        });
        let strict = !self.config.faults().merge_without_ranking;
        let (mine, slots) = (self.advert(table), self.slots_needed(table));
        self.is_dedicated()
            || group_choice::merge_target(candidates, (&mine, slots), strict, false).is_some()
    }

    /// Returns the free slots that a group must have for this one to merge into it. Spares wait for two
    /// discovery windows, since their own group may still be filling.
    fn slots_needed(&self, table: &GroupTable) -> u32 {
        let is_settled = self.lead.as_ref().is_some_and(|lead| {
            self.clock.now().since(lead.group_merge.epoch.1) >= 2 * self.config.discovery_window_us
        });
        let is_spare = is_settled && table.is_spare() && table.configuration().is_federated();
        if is_spare { 1 } else { table.count() }
    }

    pub(in crate::membership) fn run_merge(&mut self, table: &GroupTable) {
        if table.draining_into.is_some() {
            // Once the drain finishes, the members join the successor or search for a group.
            if let Some(lead) = &mut self.lead {
                lead.into = None;
            }
            return;
        }
        self.run_dissolve(table);
        let Some(lead) = &mut self.lead else { return };
        if lead.group_merge.epoch.0 != table.epoch() {
            lead.group_merge.epoch = (table.epoch(), self.clock.now());
        }
        let next_at = lead.group_merge.next_at;
        let is_busy =
            lead.group_merge.is_asking() || lead.into.is_some() || lead.transfer.is_running();
        let is_searching = self.output.awaits(PendingRequest::SearchToMerge);
        if is_busy || is_searching || !self.clock.is_due(next_at) || !self.needs_search(table) {
            return;
        }
        let poll_us = self.config.provisional_poll_us;
        if self.seeks_merge(table) && !self.is_dedicated() {
            // Search continuously, with a short delay in between, to notice a better group at once.
            let next_at = self.clock.jittered(RETRY_US);
            if let Some(lead) = &mut self.lead {
                lead.group_merge.next_at = next_at;
            }
            let (than, excluded) = (
                Box::new(self.advert(table)),
                self.joins.banned_groups(self.clock.now()).cloned().collect(),
            );
            self.find(
                PendingRequest::SearchToMerge,
                poll_us,
                SearchGoal::Better { than, slots: self.slots_needed(table), excluded },
            );
            return;
        }
        let is_new = self.seeks_merge(table);
        let every_us = if is_new { self.config.discovery_window_us / 4 } else { poll_us };
        let next_at = self.clock.jittered(every_us);
        if let Some(lead) = &mut self.lead {
            lead.group_merge.next_at = next_at;
        }
        let window_us = WINDOW_US.min(every_us / 2);
        self.find(PendingRequest::SearchToMerge, window_us, SearchGoal::Never);
    }

    pub(in crate::membership) fn on_merge_candidates(&mut self, found: FoundGroups) {
        let found = self.joins.without_banned(self.clock.now(), found);
        self.on_adverts(&found.adverts);
        let Some(table) = self.table().cloned() else { return };
        let mine = self.advert(&table);
        let strict = !self.config.faults().merge_without_ranking;
        let now = self.clock.now();
        let is_draining = table.draining_into.is_some();
        // The objects of a standalone group would arrive after its members, so it federates first (rule 31).
        let must_federate = self.forbids_split() && !table.configuration().is_federated();
        let may_merge = !is_draining && !must_federate && self.joins.may_merge(now);
        let seeks = may_merge && self.seeks_merge(&table) && !self.is_merge_blocked(&table);
        let (permanent, nearest) = (self.is_dedicated(), self.prefers_nearest());
        let slots = self.slots_needed(&table);
        let Some(lead) = &mut self.lead else { return };
        let mut candidates = found.adverts;
        // Peers may still forward this node's earlier adverts.
        candidates
            .retain(|advert| advert.group != mine.group && advert.super_peer != mine.super_peer);
        candidates.retain(|advert| !lead.group_merge.is_skipped(now, advert));
        let is_promised = lead.group_merge.promised.is_some_and(|(until, _)| now < until) && strict;
        if !seeks || is_promised || lead.is_changing || !lead.waiting.is_empty() {
            return;
        }
        let adverts = &candidates;
        // Spares first refill a group that lacks replicas.
        let lacks_replicas = |advert: &&GroupAdvert| {
            table.is_spare() && advert.members < table.settings.replication_factor
        };
        let better = group_choice::merge_target(
            adverts.iter().filter(lacks_replicas),
            (&mine, slots),
            strict,
            nearest,
        )
        .or_else(|| group_choice::merge_target(adverts, (&mine, slots), strict, nearest));
        let better = if permanent { group_choice::takeover_target(adverts, &mine) } else { better };
        let Some(advert) = better.cloned() else { return };
        lead.group_merge.asking = Some(advert.clone());
        let is_new = lead.group_merge.reported.as_ref() != Some(&advert.group);
        lead.group_merge.reported = Some(advert.group.clone());
        if is_new {
            let (group, other) = (mine.group, advert.group.clone());
            self.output.report(MembershipReport::MergeCandidate { group, other });
        }
        let members = mine.members.min(advert.free_slots());
        let request = MembershipRequest::ReserveCapacity { group: advert.group, members };
        self.output.ask_address(advert.peer, PendingRequest::ReserveCapacity, request);
    }

    /// Returns whether something in progress must finish before a merge.
    fn is_merge_blocked(&self, table: &GroupTable) -> bool {
        table.configuration().is_joint()
            || table.super_peer != self.node()
            || !self.has_quorum_now()
            || self.is_leaving()
    }

    pub(in crate::membership) fn on_reserve_capacity_response(&mut self, response: AskResult) {
        let Some(table) = self.table().cloned() else { return };
        let (slots, is_bound) = (self.slots_needed(&table), self.is_merge_blocked(&table));
        let Some(lead) = &mut self.lead else { return };
        let Some(asked) = lead.group_merge.asking.take() else { return };
        if response.is_err() {
            lead.group_merge.next_at = self.clock.now().plus(UNANSWERED_RETRY_US);
        }
        let Ok(MembershipResponse::Reserved(advert)) = response else {
            return lead.group_merge.record_failure(
                self.clock.now(),
                asked,
                self.known_groups.adverts(),
            );
        };
        let still_fits = advert.group == asked.group && slots <= advert.free_slots();
        if still_fits && !is_bound && !lead.is_changing {
            lead.group_merge.reserved_until = self.clock.now().plus(PROMISE_US);
            lead.into = Some(advert);
        }
    }

    /// Handles another group's request to reserve slots for all its members.
    pub(in crate::membership) fn handle_reserve_capacity(
        &mut self,
        group: &str,
        members: u32,
    ) -> MembershipResponse {
        let no = MembershipResponse::Refused(MembershipRefusal::NoCapacity);
        let Some(table) = self.table().cloned() else { return no };
        if table.name != group {
            return MembershipResponse::Refused(MembershipRefusal::OtherGroup);
        }
        let now = self.clock.now();
        let (leads, has_majority) = (self.leads(), self.has_quorum_now());
        let strict = !self.config.faults().merge_without_ranking;
        let advert = self.advert(&table);
        let is_leaving = self.is_leaving();
        // A new, lone permanent super-peer is searching for a group to take over, possibly the
        // requester.
        let takes_over = self.is_dedicated() && self.seeks_merge(&table);
        // While its label is not advertised, the group would attract members that it then refuses.
        let is_label_known = self.advertised_profile(&table).label.as_deref() == table.label();
        let is_accepting = leads && has_majority && !is_leaving && !takes_over && is_label_known;
        let Some(lead) = self.lead.as_mut().filter(|_| is_accepting) else {
            return no;
        };
        let reserved =
            lead.group_merge.promised.filter(|(until, _)| now < *until).map_or(0, |(_, n)| n);
        let wanted = members.saturating_add(reserved);
        let is_going = (lead.group_merge.is_asking() || lead.into.is_some()) && strict;
        if is_going || table.dissolved.is_some() || advert.free_slots() < wanted {
            return no;
        }
        lead.group_merge.promised = Some((now.plus(PROMISE_US), wanted));
        MembershipResponse::Reserved(advert)
    }
}
