//! Finds members whose addresses differ from those in the table.

use crate::{
    group::advert::FoundGroups,
    membership::{
        Membership, MembershipRequest, SearchGoal, output::PendingRequest, timer::ActiveTime,
    },
    model::node_id::NodeId,
};

/// Duration of a search for the other members' addresses in the first [`STARTUP_US`] of a process.
const STARTUP_LOCATE_US: u64 = 400_000;
const STARTUP_US: u64 = 120_000_000;

impl Membership {
    /// Returns the best known peer address of a member.
    pub(in crate::membership) fn address_of(&self, node: NodeId) -> Option<String> {
        if let Some(address) = self.member_state().and_then(|it| it.located.get(&node)) {
            return Some(address.clone());
        }
        self.table()?.entries.get(&node).map(|entry| entry.member.peer.clone())
    }

    /// Searches for the other members' addresses while there is no majority, in case they all
    /// restarted with new ones.
    pub(super) fn run_location(&mut self) {
        let Some(at) = self.member_state_mut().map(|member_state| member_state.locate_at) else {
            return;
        };
        let is_locating = self.output.awaits(PendingRequest::Locate);
        if self.has_quorum_now() || is_locating || !self.clock.is_due(at) {
            return;
        }
        // A search reports only at its end.
        let is_starting = self.clock.now().since(ActiveTime::default()) < STARTUP_US
            && self.member_state().is_some_and(|member_state| !member_state.had_majority);
        let limit_us = if is_starting { STARTUP_LOCATE_US } else { u64::MAX };
        let window_us = self.config.discovery_window_us.min(limit_us);
        let next_at = self.clock.jittered(window_us);
        if let Some(member_state) = self.member_state_mut() {
            member_state.locate_at = next_at;
        }
        self.find(PendingRequest::Locate, window_us, SearchGoal::Never);
    }

    pub(in crate::membership) fn on_located(&mut self, found: FoundGroups) {
        let Some(group) = self.table().map(|table| table.name.clone()) else { return };
        self.check_recovery_with_unlisted(&found);
        for member in found.whereabouts.into_iter().filter(|member| member.group == group) {
            self.locate(member.node, member.peer);
        }
    }

    /// Records a new address reported for a member; the link handshake verifies it. Ignored while a
    /// link is up, since the report may come from a fenced clone.
    pub(super) fn locate(&mut self, node: NodeId, peer: String) {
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
}
