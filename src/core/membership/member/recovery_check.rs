//! Lets a member find out that its group has continued without it, where a split is forbidden (rule 32).
//!
//! Lost members that return together may have a majority of the voters that they remember. So their table proves
//! nothing, and they ask every member that they can find.

use std::{cmp::Ordering, collections::BTreeSet};

use crate::{
    group::{advert::FoundGroups, table::GroupTable},
    membership::{
        AskFailure, AskResult, LogDescription, MajorityState, Membership, MembershipEffect,
        MembershipReport, MembershipRequest, MembershipResponse, SearchGoal,
        output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
    salvage::DepartureCause,
};

/// Interval of the checks while the group has no majority.
const INTERVAL_US: u64 = 2_000_000;
/// Duration of a search for members that the table does not list.
const SEARCH_WINDOW_US: u64 = 1_000_000;
/// Maximum number of consecutive searches at the start, while bootstrap addresses are still being tried.
const FIRST_SEARCHES_MAX: u32 = 8;
/// Interval of a super-peer's searches.
const SEARCH_INTERVAL_US: u64 = 60_000_000;
/// Maximum number of such members that are asked after a search.
const UNLISTED_MAX: usize = 8;

/// A member's checks.
#[derive(Debug, Default)]
pub(in crate::membership) struct RecoveryChecks {
    next_at: ActiveTime,
    /// `None` if one of the first searches is due.
    search_at: Option<ActiveTime>,
    first_searches: u32,
    /// Whether all bootstrap addresses had been tried at the end of the last search.
    has_tried_addresses: bool,
    /// Whether the first searches are over, or cannot find a member.
    has_searched: bool,
    /// The term in which this node, as the super-peer, has asked all members.
    asked_in_term: Option<u64>,
    /// The nodes that were asked then or after the first searches, and whose request has not ended.
    unanswered: BTreeSet<NodeId>,
}

impl Membership {
    /// Returns whether this node checks for recoveries, instead of believing a denial of its membership.
    pub(in crate::membership) fn checks_recoveries(&self) -> bool {
        self.is_member() && self.forbids_split()
    }

    fn recovery_checks(&mut self) -> Option<&mut RecoveryChecks> {
        self.member_state_mut().map(|member_state| &mut member_state.recovery_checks)
    }

    /// Returns whether this super-peer has asked all members that it can find. Until then it grants no lease.
    pub(in crate::membership) fn has_checked_recoveries(&self) -> bool {
        let is_done = |checks: &RecoveryChecks| {
            checks.has_searched
                && checks.asked_in_term == Some(self.binding.log().term)
                && checks.unanswered.is_empty()
        };
        !self.checks_recoveries()
            || self.member_state().is_some_and(|it| is_done(&it.recovery_checks))
    }

    pub(in crate::membership) fn run_recovery_checks(&mut self, table: &GroupTable) {
        if !self.checks_recoveries() {
            return;
        }
        self.run_member_search();
        let (this, term, leads) = (self.node(), self.binding.log().term, self.leads());
        let others = || table.entries.keys().copied().filter(|node| *node != this);
        let has_majority = self.has_quorum_now();
        // Any other member would be in this node's log.
        let is_alone = leads && !self.binding.log().lags && others().next().is_none();
        let Some(checks) = self.recovery_checks() else { return };
        checks.has_searched |= is_alone;
        let next_at = checks.next_at;
        if leads && checks.asked_in_term.replace(term) != Some(term) {
            checks.unanswered.extend(others());
            others().for_each(|node| self.check_recovery_with(node));
        }
        if has_majority && !leads || !self.clock.is_due(next_at) {
            return;
        }
        let next_at = self.clock.jittered(if has_majority {
            self.config.health_check_us
        } else {
            INTERVAL_US
        });
        if let Some(checks) = self.recovery_checks() {
            checks.next_at = next_at;
        }
        // A survivor does not follow this node's log.
        let is_doubted = |node: &NodeId| {
            self.detector.is_linked(*node)
                && (!has_majority || !self.binding.log().caught_up.contains(node))
        };
        for node in Vec::from_iter(others().filter(is_doubted)) {
            self.check_recovery_with(node);
        }
    }

    /// Searches at the start of each membership or process, and regularly as the super-peer.
    fn run_member_search(&mut self) {
        let search_at = self.recovery_checks().and_then(|checks| checks.search_at);
        if search_at.is_some_and(|at| !self.leads() || !self.clock.is_due(at)) {
            return;
        }
        let search_at = self.clock.jittered(SEARCH_INTERVAL_US);
        if let Some(checks) = self.recovery_checks() {
            checks.search_at = Some(search_at);
        }
        self.find(PendingRequest::SearchMembers, SEARCH_WINDOW_US, SearchGoal::Never);
    }

    /// Asks the members that a search has found, but that this node's table does not list.
    pub(in crate::membership) fn check_recovery_with_unlisted(&mut self, found: &FoundGroups) {
        let Some(table) = self.table().filter(|_| self.checks_recoveries()).cloned() else {
            return;
        };
        let leaders = found.adverts.iter().map(|it| (&it.group, it.super_peer, &it.peer));
        let members =
            leaders.chain(found.whereabouts.iter().map(|it| (&it.group, it.node, &it.peer)));
        let unlisted = members
            .filter(|(group, node, _)| **group == table.name && !table.entries.contains_key(node));
        for (_, node, address) in unlisted.take(UNLISTED_MAX) {
            if let Some(checks) = self.recovery_checks().filter(|checks| !checks.has_searched) {
                checks.unanswered.insert(node);
            }
            self.check_recovery_at(node, address.clone());
        }
    }

    pub(in crate::membership) fn on_members_found(&mut self, found: &FoundGroups) {
        self.check_recovery_with_unlisted(found);
        let Some(checks) = self.recovery_checks().filter(|checks| !checks.has_searched) else {
            return;
        };
        // A search may have missed the peers that have connected while it ran.
        checks.first_searches += 1;
        checks.has_searched =
            checks.has_tried_addresses || checks.first_searches >= FIRST_SEARCHES_MAX;
        checks.has_tried_addresses = !found.is_trying;
        if !checks.has_searched {
            checks.search_at = None;
        }
    }

    pub(in crate::membership) fn check_recovery_with(&mut self, node: NodeId) {
        if let Some(address) = self.address_of(node) {
            self.check_recovery_at(node, address);
        }
    }

    /// Asks by address, since the link of a node that has just started is not up yet.
    fn check_recovery_at(&mut self, node: NodeId, address: String) {
        // This node has replaced that member.
        if address == self.this.member().peer {
            return self.on_recovery_checked(node, None, Err(AskFailure::Unreachable));
        }
        let pending = PendingRequest::RecoveryCheck { node };
        if let Some((group, incarnation)) = self.binding.group_and_incarnation()
            && self.checks_recoveries()
            && !self.output.awaits(pending)
        {
            self.output.ask_address(
                address,
                pending,
                MembershipRequest::Describe { group, incarnation },
            );
        }
    }

    pub(in crate::membership) fn on_recovery_checked(
        &mut self,
        node: NodeId,
        by: Option<NodeId>,
        response: AskResult,
    ) {
        if let Some(checks) = self.recovery_checks() {
            checks.unanswered.remove(&node);
        }
        let (Some(table), Some(by), Ok(MembershipResponse::Described(theirs))) =
            (self.table().cloned(), by, response)
        else {
            return;
        };
        let LogDescription { epoch, lists_requester, recovery, proof, .. } = *theirs;
        let is_proved = proof.is_some() && proof == self.membership_proof(by, self.node());
        if !is_proved && !table.entries.contains_key(&by) {
            return;
        }
        match recovery.cmp(table.recovery()) {
            // This survivor's log may be waiting for the lost members.
            Ordering::Greater if lists_requester => {
                self.output
                    .emit(MembershipEffect::WaiveBootAcks(recovery.lost.into_keys().collect()));
            }
            Ordering::Greater => {
                let is_next = recovery.number == table.recovery().number + 1;
                let common_epoch = if is_next { recovery.common_epoch } else { 0 };
                self.output
                    .report(MembershipReport::RecoveredWithout { group: table.name.clone() });
                self.depart(DepartureCause::Recovered { common_epoch });
            }
            Ordering::Equal if epoch > table.epoch() && !lists_requester => self.on_removed(),
            Ordering::Equal | Ordering::Less => {}
        }
    }

    fn membership_proof(&self, from: NodeId, to: NodeId) -> Option<u128> {
        self.binding.log().credentials.as_ref().map(|credentials| credentials.proof(from, to))
    }

    /// Describes this node's table and log, if it is a member of `group`.
    pub(in crate::membership) fn describe_log(
        &self,
        to: NodeId,
        group: &str,
        incarnation: u64,
    ) -> Option<LogDescription> {
        let table = self.table().filter(|table| table.name == group && self.is_member())?;
        Some(LogDescription {
            epoch: table.epoch(),
            lists_requester: table.entries.get(&to).is_some_and(|it| it.incarnation == incarnation),
            recovery: table.recovery().clone(),
            applied: self.binding.log().applied,
            term: self.binding.log().term,
            leader: self.binding.log().leader,
            proof: self.membership_proof(self.node(), to),
            majority: match self.has_majority() {
                true if self.leads() && self.has_quorum_now() => MajorityState::Led,
                true => MajorityState::Possible,
                false => MajorityState::Lost,
            },
        })
    }
}
