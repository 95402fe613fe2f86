//! The `RemovePeer` and `PeerLeaves` commands.
//!
//! The super-peer notifies the member before removing it, so that the member does not treat the
//! removal as an accident and rejoin at once. An unreachable member is removed without notification
//! and may rejoin like any other node.

use crate::{
    group::advert::FoundGroups,
    membership::{
        ActiveTime, AdminError, AdminResult, AskResult, Membership, MembershipRefusal,
        MembershipRequest, MembershipResponse, PendingRequest, RequestId, group_switch::SwitchGoal,
        leader::change_batch::RemovalReason,
    },
    model::node_id::NodeId,
};

/// Maximum number of rejoin bans. The one that expires first is evicted.
const BANS_MAX: usize = 8;

impl Membership {
    pub(in crate::membership) fn admin_remove_peer(
        &mut self,
        request_id: RequestId,
        node: NodeId,
        stays_idle: bool,
    ) -> AdminResult {
        let (table, incarnation) = self.admin_target(node)?;
        let group = table.name.clone();
        if node != self.node() {
            let request = MembershipRequest::Remove { group, incarnation, stays_idle };
            self.ask(node, PendingRequest::Remove { request_id, node, incarnation }, request);
            return Ok(None);
        }
        if !stays_idle && table.entries.len() == 1 {
            return Err(AdminError::SuperPeer);
        }
        if self.leave_request.is_some() {
            return Err(AdminError::Busy);
        }
        let goal = self.goal_after_removal(group, stays_idle);
        self.leave_for(request_id, goal)
    }

    pub(in crate::membership) fn on_remove_response(
        &mut self,
        member: (NodeId, u64),
        request_id: RequestId,
        response: AskResult,
    ) {
        let (node, incarnation) = member;
        if response == Ok(MembershipResponse::Done) {
            self.remove_departing(member, request_id);
        } else if self.leads() && self.lead.is_some() {
            self.queue_removal(node, incarnation, RemovalReason::Admin(request_id));
        } else {
            let leader = self.log.leader;
            self.complete_command(request_id, Err(AdminError::NotLeader { leader }));
        }
    }

    /// Handles the super-peer's notification that a client is removing this node.
    pub(in crate::membership) fn handle_remove(
        &mut self,
        from: NodeId,
        group: String,
        incarnation: u64,
        stays_idle: bool,
    ) -> MembershipResponse {
        let is_member = self.is_member() && self.is_bound_to(&group, incarnation);
        if !is_member || self.log.leader != Some(from) {
            return MembershipResponse::Refused(MembershipRefusal::OtherGroup);
        }
        // A local leave command takes precedence.
        if self.leave_request.is_none() {
            let goal = self.goal_after_removal(group, stays_idle);
            self.leave(goal);
        }
        MembershipResponse::Done
    }

    fn goal_after_removal(&mut self, group: String, stays_idle: bool) -> SwitchGoal {
        if stays_idle {
            return SwitchGoal::Idle;
        }
        self.ban_rejoin(group);
        SwitchGoal::Discover(None)
    }

    fn ban_rejoin(&mut self, group: String) {
        let until = self.clock.now().plus(self.config.rejoin_ban_us);
        let bans = &mut self.admin.rejoin_bans;
        if bans.len() >= BANS_MAX {
            let first = bans.iter().min_by_key(|(_, until)| **until).map(|(name, _)| name.clone());
            first.and_then(|first| bans.remove(&first));
        }
        bans.insert(group, until);
    }

    /// Returns whether this node is avoiding `group` after an admin command removed it.
    pub(in crate::membership) fn is_banned_from(&self, group: &str) -> bool {
        self.admin
            .rejoin_bans
            .get(group)
            .is_some_and(|until: &ActiveTime| self.clock.now() < *until)
    }

    /// Returns the groups with an active rejoin ban.
    pub(in crate::membership) fn banned_groups(&self) -> impl Iterator<Item = &String> {
        let now = self.clock.now();
        let bans = self.admin.rejoin_bans.iter().filter(move |(_, until)| now < **until);
        bans.map(|(group, _)| group)
    }

    /// Removes banned groups from a search result.
    pub(in crate::membership) fn without_banned(&self, mut found: FoundGroups) -> FoundGroups {
        found.adverts.retain(|advert| !self.is_banned_from(&advert.group));
        found
    }
}
