//! Batches pending joins and removals into one table change.

use std::collections::BTreeSet;

use crate::{
    group::{
        credentials::GroupCredentials,
        profile::MemberProfile,
        table::{Applied, GroupTable, MemberEntry, TableCommand},
    },
    membership::{
        AdminError, AskResult, Membership, MembershipRefusal, MembershipRequest,
        MembershipResponse, ProposeFailure, RequestId, group_choice, output::PendingRequest,
        timer::ActiveTime,
    },
    model::node_id::NodeId,
    world::Position,
};

/// Maximum pending joins.
pub(super) const WAITING_MAX: usize = 256;
/// Retry delay suggested to a node that cannot be admitted yet.
const LATER_MS: u64 = 300;
/// Delay before a failed change is retried.
const RETRY_US: u64 = 500_000;
/// Validity period of an incarnation's confirmation.
const STALE_US: u64 = 2_000_000;
/// Time for a committed change to appear in the table.
const APPLY_DELAY_US: u64 = 50_000;

/// A node that has asked to join.
#[derive(Debug)]
pub(super) struct PendingJoin {
    pub entry: MemberEntry,
    /// The latest request; earlier ones got `Later`.
    pub request_id: RequestId,
    /// Whether the node has confirmed its incarnation.
    confirmed: bool,
    /// It comes with the confirmation.
    profile: MemberProfile,
    /// Earliest admission time, delayed so that other joins can be batched with it.
    ready_at: ActiveTime,
}

/// A member queued for removal.
#[derive(Debug)]
pub(super) struct PendingRemoval {
    pub incarnation: u64,
    /// Whether silence is the only reason. If so, contact before the removal is proposed cancels
    /// it.
    pub is_tentative: bool,
    /// Admin commands waiting for the removal.
    pub admin_requests: Vec<RequestId>,
}

/// Reason for removing a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum RemovalReason {
    /// No member has reached it for `group.removeAfter`.
    Unreachable,
    /// Its incarnation is void.
    Void,
    /// It asked to leave.
    Leaving,
    /// A client's admin command.
    Admin(RequestId),
}

impl Membership {
    /// Handles a join request on the super-peer.
    pub(in crate::membership) fn on_join(
        &mut self,
        from: NodeId,
        request_id: RequestId,
        entry: MemberEntry,
    ) {
        if let Some(response) = self.refuse_join(from, &entry) {
            self.output.reply(request_id, response);
            return;
        }
        let ready_at = self.clock.now().plus(self.config.gather_us);
        let confirmed = self.config.faults().no_confirm;
        let Some(lead) = &mut self.lead else { return };
        let (incarnation, group) =
            (entry.incarnation, self.binding.group().cloned().unwrap_or_default());
        let address = entry.member.peer.clone();
        let profile = MemberProfile::default();
        let waiting = PendingJoin { entry, request_id, confirmed, profile, ready_at };
        match lead.waiting.insert(from, waiting) {
            Some(earlier) if earlier.entry.incarnation == incarnation => {
                if let Some(waiting) = lead.waiting.get_mut(&from) {
                    (waiting.confirmed, waiting.profile) = (earlier.confirmed, earlier.profile);
                    waiting.ready_at = earlier.ready_at;
                }
                self.output
                    .reply(earlier.request_id, MembershipResponse::Later { after_ms: LATER_MS });
            }
            Some(earlier) => {
                self.output.reply(
                    earlier.request_id,
                    MembershipResponse::Refused(MembershipRefusal::StaleIncarnation),
                );
                self.request_confirmation(from, address, group, incarnation);
            }
            None => self.request_confirmation(from, address, group, incarnation),
        }
    }

    fn request_confirmation(
        &mut self,
        node: NodeId,
        address: String,
        group: String,
        incarnation: u64,
    ) {
        self.output.drop_requests(|it| *it == PendingRequest::Confirm { node });
        let request = MembershipRequest::Confirm { group, incarnation };
        self.output.ask_address(address, PendingRequest::Confirm { node }, request);
    }

    /// Returns the response to a join that can be decided immediately.
    fn refuse_join(&mut self, from: NodeId, entry: &MemberEntry) -> Option<MembershipResponse> {
        let table = self.table()?.clone();
        let later = Some(MembershipResponse::Later { after_ms: LATER_MS });
        if let Some(held) = table.entries.get(&from) {
            if entry.incarnation < held.incarnation {
                return Some(MembershipResponse::Refused(MembershipRefusal::StaleIncarnation));
            }
            let stays = table.configuration().members.contains(&from);
            if entry.incarnation > held.incarnation {
                // Requesting with a newer incarnation proves that the listed one is void.
                let lead = self.lead.as_mut()?;
                lead.members.record_void(from, held.incarnation);
                self.queue_removal(from, held.incarnation, RemovalReason::Void);
            }
            return if entry.incarnation == held.incarnation && stays {
                Some(self.admitted())
            } else {
                later
            };
        }
        if self.binding.log().voters.contains(&from) || self.binding.log().learners.contains(&from)
        {
            // The previous incarnation must leave the Raft membership first.
            return later;
        }
        if table.entries.keys().any(|other| other.tag() == from.tag()) {
            return Some(MembershipResponse::Refused(MembershipRefusal::SameTag));
        }
        if self.is_full_for(&table, Some(from)) {
            return Some(self.full_response(entry.member.position));
        }
        let lead = self.lead.as_ref()?;
        // The nodes that are waiting will fill the group, so further ones look elsewhere at once.
        let is_taken = lead.waiting.len() >= table.capacity as usize;
        if is_taken && !lead.waiting.contains_key(&from) && !self.has_reserved_slot(&from) {
            return Some(self.full_response(entry.member.position));
        }
        let is_dissolving = lead.is_dissolving();
        let is_crowded = lead.waiting.len() >= WAITING_MAX && !lead.waiting.contains_key(&from);
        (is_dissolving || is_crowded)
            .then_some(MembershipResponse::Later { after_ms: 4 * LATER_MS })
    }

    /// Builds the admission response, with the group credentials if there are any.
    fn admitted(&self) -> MembershipResponse {
        match &self.binding.log().credentials {
            Some(credentials) => {
                MembershipResponse::Admitted(Box::new(GroupCredentials::clone(credentials)))
            }
            None => MembershipResponse::Done,
        }
    }

    /// Builds the `Full` response, suggesting another group for a node at `near`.
    pub(in crate::membership) fn full_response(&self, near: Position) -> MembershipResponse {
        // Without a suggestion the node searches itself.
        let others = self.other_groups().filter(|advert| self.has_same_label(advert));
        let next =
            group_choice::choose(others, (near, None), self.config.voronoi_grouping, |_| true);
        MembershipResponse::Full { next: next.cloned() }
    }

    pub(in crate::membership) fn on_confirmed(
        &mut self,
        node: NodeId,
        by: Option<NodeId>,
        response: AskResult,
    ) {
        let Some((table, lead)) = self.table().cloned().zip(self.lead.as_mut()) else { return };
        let profile = match &response {
            _ if by != Some(node) => None,
            Ok(MembershipResponse::Bound) => Some(MemberProfile::default()),
            Ok(MembershipResponse::BoundWithProfile(it)) => it.is_valid().then(|| it.clone()),
            _ => None,
        };
        let has_other_label =
            profile.as_ref().is_some_and(|it| it.label.as_deref() != table.label());
        if let Some(profile) = profile.filter(|_| !has_other_label)
            && let Some(waiting) = lead.waiting.get_mut(&node)
        {
            (waiting.confirmed, waiting.profile) = (true, profile);
            return;
        }
        let Some(waiting) = lead.waiting.remove(&node) else { return };
        let response = match response {
            _ if has_other_label => MembershipResponse::Refused(MembershipRefusal::OtherLabel),
            Ok(MembershipResponse::Void) => {
                MembershipResponse::Refused(MembershipRefusal::StaleIncarnation)
            }
            Ok(later @ MembershipResponse::Later { .. }) => later,
            Ok(_) => MembershipResponse::Refused(MembershipRefusal::Malformed),
            Err(_) => MembershipResponse::Later { after_ms: 2 * LATER_MS },
        };
        self.output.reply(waiting.request_id, response);
    }

    /// Queues a member for removal. Never queues the super-peer itself.
    pub(in crate::membership) fn queue_removal(
        &mut self,
        node: NodeId,
        incarnation: u64,
        reason: RemovalReason,
    ) {
        if node == self.node() {
            return;
        }
        let Some(lead) = &mut self.lead else { return };
        let new = PendingRemoval { incarnation, is_tentative: true, admin_requests: Vec::new() };
        let removal = lead.removals.entry(node).or_insert(new);
        removal.incarnation = incarnation;
        removal.is_tentative &= reason == RemovalReason::Unreachable;
        match reason {
            RemovalReason::Admin(request_id) if removal.admin_requests.len() < WAITING_MAX => {
                removal.admin_requests.push(request_id);
            }
            RemovalReason::Admin(request_id) => {
                self.complete_command(request_id, Err(AdminError::Busy))
            }
            _ => {}
        }
    }

    /// Cancels a removal whose only reason was silence.
    pub(in crate::membership) fn cancel_tentative_removal(&mut self, node: NodeId) {
        if let Some(lead) = &mut self.lead {
            lead.removals.retain(|other, removal| *other != node || !removal.is_tentative);
        }
    }

    /// Proposes the next change: all confirmed joins that fit, and all queued removals.
    pub(in crate::membership) fn run_change(&mut self, table: &GroupTable) {
        self.complete_applied(table);
        let this = self.node();
        let Some(lead) = &self.lead else { return };
        let change_at = lead.change_at;
        if lead.is_changing || !self.clock.is_due(change_at) {
            return;
        }
        if table.super_peer != this {
            if table.configuration().members.contains(&this) {
                self.propose_change(TableCommand::SetSuperPeer { node: this });
            } else {
                // This leader is being removed, and all remaining members may be lost.
                self.run_force(table);
            }
            return;
        }
        let is_dissolving = lead.is_dissolving();
        if table.configuration().is_joint() {
            self.run_force(table);
            return;
        }
        if is_dissolving {
            return;
        }
        let Some(lead) = &self.lead else { return };
        let unconfirmed = lead.waiting.values().any(|waiting| !waiting.confirmed);
        let (adding, remove) = (self.due_joins(table), self.due_removals(table));
        if adding.is_empty() && remove.is_empty() {
            return;
        }
        // Wait briefly so that joins still being confirmed are included.
        let ready_at = adding.iter().map(|(ready_at, _)| *ready_at).min();
        let gathered_at =
            ready_at.map(|at| at.plus(u64::from(unconfirmed) * self.config.gather_us));
        if gathered_at.is_some_and(|at| !self.clock.is_due(at)) {
            return;
        }
        let add: Vec<_> = adding.into_iter().map(|(_, joiner)| joiner).collect();
        if let Some(lead) = &mut self.lead {
            lead.adding = add.iter().map(|(entry, _)| entry.member.node).collect();
        }
        self.propose_change(match add.iter().all(|(_, profile)| profile.is_empty()) {
            true => TableCommand::Change { add: add.into_iter().map(|it| it.0).collect(), remove },
            false => TableCommand::ChangeWithProfiles { add, remove },
        });
    }

    fn due_removals(&self, table: &GroupTable) -> Vec<(NodeId, u64)> {
        let Some(lead) = &self.lead else { return Vec::new() };
        let removals = lead.removals.iter().map(|(node, removal)| (*node, removal.incarnation));
        removals
            .filter(|(node, incarnation)| {
                table.entries.get(node).is_some_and(|s| s.incarnation == *incarnation)
            })
            .collect()
    }

    fn due_joins(&self, table: &GroupTable) -> Vec<(ActiveTime, (MemberEntry, MemberProfile))> {
        let Some(lead) = &self.lead else { return Vec::new() };
        let staying = (table.count() as usize).saturating_sub(self.due_removals(table).len());
        let slots = (table.capacity as usize).saturating_sub(staying);
        let mut tags: BTreeSet<_> = table.entries.keys().map(NodeId::tag).collect();
        let is_eligible = |node: &NodeId| {
            !table.entries.contains_key(node)
                && !self.is_too_old(node)
                && !self.binding.log().voters.contains(node)
                && !self.binding.log().learners.contains(node)
        };
        // A node without a reservation must not take a reserved slot.
        let reserved = self.reserved_slots(None, table) as usize;
        let mut free = slots.saturating_sub(reserved);
        let mut has_slot = |node: &NodeId| {
            let is_free = self.has_reserved_slot(node) || free > 0;
            if is_free && !self.has_reserved_slot(node) {
                free -= 1;
            }
            is_free
        };
        lead.waiting
            .iter()
            .filter(|(node, waiting)| {
                waiting.confirmed && is_eligible(node) && tags.insert(node.tag()) && has_slot(node)
            })
            .map(|(_, waiting)| {
                (waiting.ready_at, (waiting.entry.clone(), waiting.profile.clone()))
            })
            .take(slots)
            .collect()
    }

    /// Completes the joins and removals that the table shows or that can no longer succeed.
    fn complete_applied(&mut self, table: &GroupTable) {
        let now = self.clock.now();
        let is_full = table.count() >= table.capacity && !table.configuration().is_joint();
        let admitted = self.admitted();
        let Some(lead) = &mut self.lead else { return };
        let (mut responses, mut admin_requests) = (Vec::new(), Vec::new());
        let is_changing = lead.is_changing;
        let is_idle = !lead.is_changing && lead.removals.is_empty();
        lead.waiting.retain(|node, waiting| {
            let held = table.entries.get(node).map(|entry| entry.incarnation);
            if held == Some(waiting.entry.incarnation) {
                responses.push((waiting.request_id, Ok(admitted.clone())));
            } else if held.is_some() {
                let later = MembershipResponse::Later { after_ms: LATER_MS };
                responses.push((waiting.request_id, Ok(later)));
            } else if is_full && is_idle {
                responses.push((waiting.request_id, Err(waiting.entry.member.position)));
            } else if now.since(waiting.ready_at) > STALE_US && !is_changing {
                // The node may have gone elsewhere since it confirmed, so it must ask again.
                let later = MembershipResponse::Later { after_ms: LATER_MS };
                responses.push((waiting.request_id, Ok(later)));
            } else {
                return true;
            }
            false
        });
        lead.removals.retain(|node, removal| {
            let is_member = table
                .entries
                .get(node)
                .is_some_and(|entry| entry.incarnation == removal.incarnation);
            if !is_member {
                admin_requests.append(&mut removal.admin_requests);
            }
            is_member
        });
        for (request_id, response) in responses {
            let response = response.unwrap_or_else(|near| self.full_response(near));
            self.output.reply(request_id, response);
        }
        for request_id in admin_requests {
            self.complete_command(request_id, Ok(()));
        }
    }

    /// Rejects admin commands that have waited too long for the preceding change. The members that
    /// they would remove stay. A removal that is itself the change in progress continues, so its outcome is unknown.
    pub(super) fn reject_blocked_commands(&mut self, table: &GroupTable) {
        let (Some(error), Some(lead)) = (self.overdue_error(), &mut self.lead) else {
            return;
        };
        let members = &table.configuration().members;
        let mut late = Vec::new();
        lead.removals.retain(|node, removal| {
            // Retain removals that the current change covers. Silent or departed members are
            // detected again.
            let is_covered = !members.contains(node);
            let error = if is_covered { &AdminError::Unknown } else { &error };
            late.extend(
                removal.admin_requests.drain(..).map(|request_id| (request_id, error.clone())),
            );
            removal.is_tentative || is_covered
        });
        for (request_id, error) in late {
            self.complete_command(request_id, Err(error));
        }
    }

    /// Handles the result of a proposed change.
    pub(in crate::membership) fn on_changed(&mut self, outcome: Result<Applied, ProposeFailure>) {
        let again_at = self.clock.jittered(RETRY_US);
        let Some(lead) = &mut self.lead else { return };
        lead.is_changing = false;
        let adding = std::mem::take(&mut lead.adding);
        if matches!(outcome, Ok(Applied::Done | Applied::Unchanged)) {
            // Wait for the next log state, so that no change is based on a stale table.
            lead.change_at = self.clock.now().plus(APPLY_DELAY_US);
            return;
        }
        lead.change_at = again_at;
        let mut requests = Vec::new();
        for node in adding {
            requests.extend(lead.waiting.remove(&node).map(|waiting| waiting.request_id));
        }
        for request_id in requests {
            self.output.reply(request_id, MembershipResponse::Later { after_ms: LATER_MS });
        }
    }
}
