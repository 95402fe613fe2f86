//! Makes few large groups from many small ones. A provisional super-peer takes its whole group to a better one that has
//! room. A permanent super-peer that is still alone takes over the group of a provisional one, unless groups have cells: then it keeps its own.
//!
//! Two groups never move to each other: the order of groups is strict, a group that asks for room gives none until it has
//! its answer, and a group that gives room stays for a while.

use crate::{
    group::{
        advert::{ADVERTS_MAX, FoundGroups, GroupAdvert},
        table::GroupTable,
    },
    membership::{
        ActiveTime, AskResult, Membership, MembershipRefusal, MembershipReport, MembershipRequest,
        MembershipResponse, PendingRequest, SearchGoal, group_choice,
    },
};

/// How long a group that gave room stays.
const PROMISE_US: u64 = 10_000_000;
/// How long a search for other groups may take.
const WINDOW_US: u64 = 2_000_000;
/// How soon a provisional super-peer that has found a better group looks again, if it has not gone there.
const RETRY_US: u64 = 2_000_000;

/// What a super-peer knows of other groups, and has promised to them.
#[derive(Debug)]
pub(in crate::membership) struct GroupMerge {
    next_at: ActiveTime,
    /// The group that is asked for room: as long as it is, this one gives none.
    asking: Option<GroupAdvert>,
    /// Until when this group stays, and how many places it keeps.
    promised: Option<(ActiveTime, u32)>,
    /// Until when the room that another group promised to this one is kept.
    reserved_until: ActiveTime,
    candidates: Vec<GroupAdvert>,
    /// The group that it was last reported to go to.
    reported: Option<String>,
}

impl GroupMerge {
    pub(in crate::membership) fn new(now: ActiveTime) -> Self {
        let next_at = now;
        Self {
            next_at,
            asking: None,
            promised: None,
            reserved_until: next_at,
            candidates: Vec::new(),
            reported: None,
        }
    }

    pub(in crate::membership) fn is_asking(&self) -> bool {
        self.asking.is_some()
    }

    /// Returns the groups that the last search found.
    pub(in crate::membership) fn candidates(&self) -> &[GroupAdvert] {
        &self.candidates
    }
}

impl Membership {
    /// Returns what this group offers.
    pub(in crate::membership) fn advert(&self, table: &GroupTable) -> GroupAdvert {
        GroupAdvert {
            group: table.name.clone(),
            super_peer: self.node(),
            peer: self.this.peer.clone(),
            site: table.site,
            members: table.count(),
            capacity: if table.draining_into.is_some() { 0 } else { table.capacity },
            permanent: self.permanent,
            since: self.hard_state.since,
            is_published: table.is_published,
            epoch: table.epoch(),
            seq: 0,
            world: self.world(),
            extent: self.extent(table),
        }
    }

    /// Tells whether this super-peer looks for a group to take its own to.
    fn seeks_merge(&self, table: &GroupTable) -> bool {
        let is_single_member = table.entries.len() == 1;
        let is_young = self.lead.as_ref().is_some_and(|lead| {
            self.clock.now().since(lead.since) < self.config.discovery_window_us * 2
        });
        let mut entries = table.entries.iter();
        let awaits_dedicated = entries.any(|(node, entry)| entry.permanent && self.is_alive(*node));
        // A permanent one only while it is new and alone, and not where groups have cells: its own stays. One that has a dedicated member is
        // about to give the lead up, unless that one is lost.
        if self.permanent {
            is_single_member && is_young && self.log.term <= 1 && !self.config.voronoi_grouping
        } else {
            !awaits_dedicated
        }
    }

    /// Goes on with the end of this group until it is written, for as long as the other one keeps the room.
    fn run_dissolve(&mut self, table: &GroupTable) {
        let Some(lead) = &mut self.lead else { return };
        let Some(into) = lead.into.as_ref().map(|advert| advert.group.clone()) else { return };
        if self.clock.is_due(lead.group_merge.reserved_until) {
            lead.into = None;
        } else {
            self.end_group(table, Some(into));
        }
    }

    pub(in crate::membership) fn run_merge(&mut self, table: &GroupTable) {
        if table.draining_into.is_some() {
            // Its members go to the other group, or look for one, once the objects have gone.
            if let Some(lead) = &mut self.lead {
                lead.into = None;
            }
            return;
        }
        self.run_dissolve(table);
        let Some(lead) = &self.lead else { return };
        let next_at = lead.group_merge.next_at;
        let is_busy =
            lead.group_merge.is_asking() || lead.into.is_some() || lead.transfer.is_some();
        let is_searching =
            self.is_pending(|pending_request| *pending_request == PendingRequest::SearchToMerge);
        if is_busy || is_searching || !self.clock.is_due(next_at) {
            return;
        }
        let poll_us = self.config.provisional_poll_us;
        if self.seeks_merge(table) && !self.permanent {
            // It listens all the time, so that it hears of a better group at once; then it waits a little.
            let next_at = self.clock.jittered(RETRY_US);
            if let Some(lead) = &mut self.lead {
                lead.group_merge.next_at = next_at;
            }
            let (than, excluded) =
                (Box::new(self.advert(table)), self.banned_groups().cloned().collect());
            self.find(
                PendingRequest::SearchToMerge,
                poll_us,
                SearchGoal::Better { than, excluded },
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
        let found = self.without_banned(found);
        self.on_adverts(&found.adverts);
        let Some(table) = self.table().cloned() else { return };
        let mine = self.advert(&table);
        let strict = !self.config.faults().merge_without_ranking;
        let now = self.clock.now();
        let is_draining = table.draining_into.is_some();
        let seeks = self.seeks_merge(&table) && !self.is_merge_blocked(&table) && !is_draining;
        let (permanent, nearest) = (self.permanent, self.config.voronoi_grouping);
        let Some(lead) = &mut self.lead else { return };
        let mut candidates = found.adverts;
        // Others may still pass on what this node has offered before.
        candidates
            .retain(|advert| advert.group != mine.group && advert.super_peer != mine.super_peer);
        candidates.truncate(ADVERTS_MAX);
        lead.group_merge.candidates = candidates;
        let is_promised = lead.group_merge.promised.is_some_and(|(until, _)| now < until) && strict;
        if !seeks || is_promised || lead.is_changing() || !lead.waiting.is_empty() {
            return;
        }
        let adverts = &lead.group_merge.candidates;
        let better = group_choice::merge_target(adverts, &mine, strict, nearest);
        let better = if permanent { group_choice::takeover_target(adverts, &mine) } else { better };
        let Some(advert) = better.cloned() else { return };
        lead.group_merge.asking = Some(advert.clone());
        let is_new = lead.group_merge.reported.as_ref() != Some(&advert.group);
        lead.group_merge.reported = Some(advert.group.clone());
        if is_new {
            let (group, other) = (mine.group, advert.group.clone());
            self.report(MembershipReport::MergeCandidate { group, other });
        }
        let request =
            MembershipRequest::ReserveCapacity { group: advert.group, members: mine.members };
        self.ask_address(advert.peer, PendingRequest::ReserveCapacity, request);
    }

    /// Tells whether the group has something under way that is to be finished first.
    fn is_merge_blocked(&self, table: &GroupTable) -> bool {
        table.configuration().is_joint()
            || table.super_peer != self.node()
            || !self.has_quorum_now()
            || self.is_leaving()
    }

    pub(in crate::membership) fn on_reserve_capacity_response(&mut self, response: AskResult) {
        let Some(table) = self.table().cloned() else { return };
        let mine = self.advert(&table);
        let is_bound = self.is_merge_blocked(&table);
        let Some(lead) = &mut self.lead else { return };
        let Some(asked) = lead.group_merge.asking.take() else { return };
        let Ok(MembershipResponse::Reserved(advert)) = response else { return };
        let still_fits = advert.group == asked.group && mine.members <= advert.free_slots();
        if still_fits && !is_bound && !lead.is_changing() {
            lead.group_merge.reserved_until = self.clock.now().plus(PROMISE_US);
            lead.into = Some(advert);
        }
    }

    /// Answers another group that asks whether all its members find a place here.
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
        // A permanent one that is new and alone looks for a group to take over: perhaps the very one that asks.
        let takes_over = self.permanent && self.seeks_merge(&table);
        let is_accepting = leads && has_majority && !is_leaving && !takes_over;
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
