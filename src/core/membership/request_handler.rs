//! Handles membership requests from other nodes. Their content is trusted only as far as the table
//! and the sender's key prove it.

use std::collections::BTreeSet;

use super::{
    HealthReport, Membership, MembershipRefusal, MembershipReport, MembershipRequest,
    MembershipResponse, RequestId, leader::change_batch::RemovalReason,
};
use crate::{
    group::{Member, advert::GroupAdvert, table::MemberEntry},
    model::node_id::NodeId,
    world::World,
};

/// Retry delay suggested while a departure is in progress.
const LEAVE_MS: u64 = 300;

impl Membership {
    pub(super) fn on_request(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        request: MembershipRequest,
    ) {
        let is_joining = matches!(
            request,
            MembershipRequest::Join { .. } | MembershipRequest::ReserveCapacity { .. }
        );
        let is_too_old = is_joining && self.is_too_old(&from);
        if is_too_old {
            self.output.report(MembershipReport::OldRelease { node: from });
        }
        if from == self.node() || !request.is_well_formed(from) || is_too_old {
            self.output
                .reply(request_id, MembershipResponse::Refused(MembershipRefusal::Malformed));
            return;
        }
        let response = match request {
            MembershipRequest::Join { group, entry, world } => {
                return self.handle_join(from, request_id, &group, (entry, world));
            }
            MembershipRequest::Confirm { group, incarnation } => {
                self.handle_confirm(&group, incarnation)
            }
            MembershipRequest::Leave { group, incarnation } => {
                self.handle_leave(from, &group, incarnation)
            }
            MembershipRequest::Invite { super_peer, group, address } => {
                self.handle_invite(from, super_peer, group, address)
            }
            MembershipRequest::Health(health) => {
                let group = health.group.clone();
                let response = self.handle_health(from, health);
                // Rule 28.
                let may_deny_force =
                    self.known_groups.dissolved(&group).is_some_and(|it| !it.may_have_forced);
                match response {
                    MembershipResponse::Dissolved { into } if may_deny_force => {
                        MembershipResponse::DissolvedUnforced { into }
                    }
                    response => response,
                }
            }
            MembershipRequest::Rescanned { group, incarnation, epoch } => {
                self.check_leader_and_member(from, &group, incarnation).unwrap_or_else(|| {
                    self.record_contact(from);
                    self.record_rescan(from, epoch);
                    MembershipResponse::Done
                })
            }
            MembershipRequest::UpdateMember { group, incarnation, member } => {
                self.check_leader_and_member(from, &group, incarnation).unwrap_or_else(|| {
                    self.record_member_update(member, incarnation);
                    MembershipResponse::Done
                })
            }
            MembershipRequest::SetProfile { group, incarnation, profile } => {
                self.check_leader_and_member(from, &group, incarnation).unwrap_or_else(|| {
                    self.record_profile(from, incarnation, profile);
                    MembershipResponse::Done
                })
            }
            MembershipRequest::ForbidSplit { group, incarnation, is_forbidden } => {
                self.check_leader_and_member(from, &group, incarnation).unwrap_or_else(|| {
                    self.record_split_choice(from, incarnation, is_forbidden);
                    MembershipResponse::Done
                })
            }
            MembershipRequest::Describe { group, incarnation } => {
                match self.describe_log(from, &group, incarnation) {
                    Some(description) => MembershipResponse::Described(Box::new(description)),
                    None => self.other_group_response(&group),
                }
            }
            MembershipRequest::ReserveCapacity { group, members } => {
                self.handle_reserve_capacity(&group, members)
            }
            MembershipRequest::TransferLeader { group, term } => {
                if self.on_transfer_leader(from, &group, term) {
                    MembershipResponse::Done
                } else {
                    MembershipResponse::Refused(MembershipRefusal::OtherGroup)
                }
            }
            MembershipRequest::Dissolved { group, into } => {
                self.handle_dissolved(from, &group, into)
            }
            MembershipRequest::Remove { group, incarnation, stays_idle } => {
                self.handle_remove(from, group, incarnation, stays_idle)
            }
            MembershipRequest::ReserveSlot { group, node } => {
                self.handle_reserve_slot(&group, node)
            }
            MembershipRequest::Admin { group, incarnation, command } => {
                return self.handle_forwarded(from, request_id, (&group, incarnation), command);
            }
        };
        self.output.reply(request_id, response);
    }

    /// Confirms whether `incarnation` is bound to `group`. `Void` is sent only once that is
    /// durable, since the group may then proceed without the node, which must never return with
    /// that incarnation.
    fn handle_confirm(&self, group: &str, incarnation: u64) -> MembershipResponse {
        let is_on_disk = self.binding.incarnation() == incarnation && self.binding.is_for(group);
        if self.is_bound_to(group, incarnation) {
            let profile = &self.config.profile;
            match !self.is_member() && !profile.is_empty() {
                true => MembershipResponse::BoundWithProfile(profile.clone()),
                false => MembershipResponse::Bound,
            }
        } else if is_on_disk && !self.config.faults().void_at_once {
            MembershipResponse::Later { after_ms: LEAVE_MS }
        } else {
            MembershipResponse::Void
        }
    }

    /// Builds the response for a group that this node is not a member of.
    fn other_group_response(&self, group: &str) -> MembershipResponse {
        match self.known_groups.dissolved(group) {
            Some(ended) => MembershipResponse::Dissolved { into: ended.into.clone() },
            None => MembershipResponse::Refused(MembershipRefusal::OtherGroup),
        }
    }

    /// Returns the error response unless this node leads `group` and `from` is its member in that
    /// incarnation.
    pub(super) fn check_leader_and_member(
        &self,
        from: NodeId,
        group: &str,
        incarnation: u64,
    ) -> Option<MembershipResponse> {
        let table = self.table().filter(|table| table.name == group && self.is_member());
        let Some(table) = table else { return Some(self.other_group_response(group)) };
        if let Some(end) = &table.dissolved {
            return Some(MembershipResponse::Dissolved { into: end.into.clone() });
        }
        if !self.leads() {
            let leader = self.binding.log().leader;
            let leader = leader.and_then(|leader| Some((leader, self.address_of(leader)?)));
            return Some(MembershipResponse::NotLeader { leader });
        }
        let is_member =
            table.entries.get(&from).is_some_and(|entry| entry.incarnation == incarnation);
        (!is_member).then(|| MembershipResponse::NoMember { epoch: table.epoch() })
    }

    fn handle_join(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        group: &str,
        (entry, node): (MemberEntry, World),
    ) {
        match self.check_leader_and_member(from, group, entry.incarnation) {
            None | Some(MembershipResponse::NoMember { .. }) => {
                let world = self.table().and_then(|table| table.world());
                match world.filter(|world| *world != node) {
                    Some(group) => {
                        let refusal = MembershipRefusal::OtherWorld { group, node };
                        self.output.reply(request_id, MembershipResponse::Refused(refusal));
                    }
                    None => self.on_join(from, request_id, entry),
                }
            }
            Some(MembershipResponse::NotLeader { leader }) => {
                let response = self.follower_join_response(from, leader);
                self.output.reply(request_id, response);
            }
            Some(response) => self.output.reply(request_id, response),
        }
    }

    /// Builds a follower's response to a join. An unreachable leader is not named, since it may
    /// have failed. `Full` is sent only from a recent table; a returning member's may be stale.
    fn follower_join_response(
        &self,
        from: NodeId,
        leader: Option<(NodeId, String)>,
    ) -> MembershipResponse {
        let leader = leader.filter(|(leader, _)| self.detector.is_linked(*leader));
        let is_full = self.table().is_some_and(|table| {
            table.count() >= table.capacity && !table.entries.contains_key(&from)
        });
        let knows_table = self.knows_table();
        if leader.is_none() && is_full && knows_table {
            return MembershipResponse::Full { next: None };
        }
        MembershipResponse::NotLeader { leader }
    }

    fn handle_leave(&mut self, from: NodeId, group: &str, incarnation: u64) -> MembershipResponse {
        if let Some(response) = self.check_leader_and_member(from, group, incarnation) {
            return response;
        }
        self.queue_removal(from, incarnation, RemovalReason::Leaving);
        MembershipResponse::Later { after_ms: LEAVE_MS }
    }

    fn handle_health(&mut self, from: NodeId, health: HealthReport) -> MembershipResponse {
        let HealthReport { group, incarnation, epoch, reached, published, extent } = health;
        let response = self.check_leader_and_member(from, &group, incarnation);
        let Some(table) = self.table().cloned() else { return self.other_group_response(&group) };
        let theirs = table.epoch();
        match response {
            None => {}
            Some(MembershipResponse::NoMember { .. }) if theirs < epoch => {
                // The sender's table is newer than this node's.
                return MembershipResponse::follower(theirs);
            }
            Some(MembershipResponse::NotLeader { leader }) => {
                let is_member =
                    table.entries.get(&from).is_some_and(|entry| entry.incarnation == incarnation);
                return match leader {
                    _ if !is_member && theirs >= epoch => {
                        MembershipResponse::NoMember { epoch: theirs }
                    }
                    // The sender may not know the super-peer's current address.
                    Some(leader) => MembershipResponse::NotLeader { leader: Some(leader) },
                    None => MembershipResponse::follower(theirs),
                };
            }
            Some(response) => return response,
        }
        self.record_contact(from);
        self.expect_report(from);
        self.record_published(from, published);
        self.record_extent(from, extent);
        let this = self.node();
        let others = table.entries.keys().filter(|node| **node != this && **node != from);
        let others = others.copied().collect();
        let now = self.clock.now();
        for (to, is_active) in self.detector.report(from, reached, &others, now) {
            self.output.report(MembershipReport::PairFault { from, to, is_active });
        }
        let others = table.entries.keys().filter(|node| **node != this && **node != from);
        let suspects = others.filter(|node| !self.detector.is_linked(**node)).copied().collect();
        let (majority, grants_lease) = (self.has_quorum_now(), self.grants_lease_to(from));
        MembershipResponse::Member { epoch: theirs, majority, grants_lease, suspects }
    }
}

impl MembershipResponse {
    fn follower(epoch: u64) -> Self {
        Self::Member { epoch, majority: false, grants_lease: false, suspects: BTreeSet::new() }
    }
}

fn is_short(text: &str) -> bool {
    text.len() <= MembershipRequest::TEXT_BYTES_MAX
}

fn is_valid_member(member: &Member) -> bool {
    let Member { rest, peer, storage, position, .. } = member;
    is_short(rest)
        && is_short(peer)
        && is_short(storage)
        && position.x.is_finite()
        && position.y.is_finite()
}

pub(super) fn is_valid_advert(advert: &GroupAdvert) -> bool {
    is_short(&advert.group) && is_short(&advert.peer)
}

impl MembershipRequest {
    /// Maximum nodes in a request.
    pub(super) const NODES_MAX: usize = 2_048;

    /// Returns whether `from` may send this request and it is within the size limits.
    fn is_well_formed(&self, from: NodeId) -> bool {
        match self {
            Self::Join { group, entry, .. } => {
                is_short(group) && is_valid_member(&entry.member) && entry.member.node == from
            }
            Self::UpdateMember { group, member, .. } => {
                is_short(group) && is_valid_member(member) && member.node == from
            }
            Self::SetProfile { group, profile, .. } => is_short(group) && profile.is_valid(),
            Self::Invite { group, address, .. } => is_short(group) && is_short(address),
            Self::Admin { group, command, .. } => is_short(group) && command.is_forwardable(),
            Self::Health(HealthReport { group, reached, .. }) => {
                is_short(group) && reached.len() <= Self::NODES_MAX
            }
            Self::Dissolved { group, into } => {
                is_short(group) && into.as_ref().is_none_or(is_valid_advert)
            }
            Self::Confirm { group, .. }
            | Self::Describe { group, .. }
            | Self::ForbidSplit { group, .. }
            | Self::Leave { group, .. }
            | Self::Rescanned { group, .. }
            | Self::ReserveCapacity { group, .. }
            | Self::Remove { group, .. }
            | Self::ReserveSlot { group, .. }
            | Self::TransferLeader { group, .. } => is_short(group),
        }
    }
}
