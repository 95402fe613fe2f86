//! A member's health reports, and what the responses say about its membership.

use std::collections::BTreeSet;

use super::{Dissolved, RETRY_US};
use crate::{
    membership::{
        AskResult, HealthReport, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, output::PendingRequest,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};

/// Consecutive "no majority" responses after each of which the super-peer is soon asked again.
const QUICK_RETRIES_MAX: u32 = 8;
/// Followers that must deny this node's membership, unless fewer are reachable. A single one may be
/// stale or faulty.
const DENIERS_MIN: usize = 2;

/// Followers' responses about this node's membership since the last one from a super-peer with a majority.
#[derive(Debug, Default)]
pub(super) struct FollowerVerdicts {
    /// Followers that deny the membership.
    denied: BTreeSet<NodeId>,
    /// Followers that do not know or did not respond.
    abstained: BTreeSet<NodeId>,
    /// Members that still list this node. They may have been removed with it.
    confirmed: BTreeSet<NodeId>,
    /// Set if one of the denials says that the group has ended.
    dissolution: Option<Dissolved>,
}

impl Membership {
    /// Sends the next health report at once.
    pub(in crate::membership) fn hasten_health_report(&mut self) {
        let now = self.clock.now();
        if let Some(member_state) = self.member_state_mut() {
            member_state.health_at = now;
        }
    }

    /// Sends a health report to the super-peer or, without one, to any member, which would know if
    /// this node was removed. A super-peer without a majority does so too: once the others have removed
    /// it, they ignore its log messages, so it would never see their term.
    pub(super) fn run_health(&mut self) {
        let Some((group, incarnation)) = self.binding.group_and_incarnation() else { return };
        let Some(at) = self.member_state_mut().map(|member_state| member_state.health_at) else {
            return;
        };
        let is_asking = self
            .output
            .awaits_any(|pending_request| matches!(pending_request, PendingRequest::Health { .. }));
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
            let leader =
                self.binding.log().leader.filter(|leader| self.detector.is_linked(*leader));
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
        let (published, extent) =
            (self.this.published_since(&self.binding), self.this.extent(&self.binding));
        let health = HealthReport { group, incarnation, epoch, reached, published, extent };
        let at = self.clock.monotonic();
        self.output.ask(to, PendingRequest::Health { to, at }, MembershipRequest::Health(health));
    }

    pub(in crate::membership) fn on_health_response(
        &mut self,
        to: NodeId,
        sent_at: MonotonicUs,
        response: AskResult,
    ) {
        let leader = self.binding.log().leader;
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
        if self.binding.log().leader == Some(by) {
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
                self.output.ask(node, PendingRequest::Vouch { node, incarnation }, request);
            }
        }
    }

    pub(in crate::membership) fn on_vouched(
        &mut self,
        node: NodeId,
        incarnation: u64,
        response: AskResult,
    ) {
        if let (Some(member_state), Ok(MembershipResponse::Void)) =
            (self.member_state_mut(), response)
        {
            member_state.void.insert((node, incarnation));
        }
    }
}
