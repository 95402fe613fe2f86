//! Finds the members that are dead, or that have gone to another group.

use std::collections::{BTreeMap, BTreeSet};

use super::change_batch::RemovalReason;
use crate::{
    group::{advert::GroupAdvert, table::GroupTable},
    membership::{
        AskResult, Membership, MembershipRequest, MembershipResponse, output::PendingRequest,
        timer::ActiveTime,
    },
    model::node_id::NodeId,
};

#[derive(Debug, Default)]
pub(super) struct MemberWatch {
    /// Time at which this super-peer first saw each member's incarnation.
    first_seen: BTreeMap<(NodeId, u64), ActiveTime>,
    probe_at: BTreeMap<NodeId, ActiveTime>,
    /// Members that have reported their incarnation void.
    void: BTreeSet<(NodeId, u64)>,
}

impl MemberWatch {
    pub fn record_void(&mut self, node: NodeId, incarnation: u64) {
        self.void.insert((node, incarnation));
    }

    pub fn is_void(&self, node: NodeId, incarnation: u64) -> bool {
        self.void.contains(&(node, incarnation))
    }
}

impl Membership {
    pub(in crate::membership) fn is_alive(&self, node: NodeId) -> bool {
        node == self.node()
            || self.detector.is_alive(node, self.clock.now(), self.config.suspect_after_us)
    }

    pub(super) fn track_members(&mut self, table: &GroupTable) {
        let now = self.clock.now();
        let is_held = |(node, incarnation): &(NodeId, u64)| {
            table.entries.get(node).is_some_and(|entry| entry.incarnation == *incarnation)
        };
        let Some(lead) = &mut self.lead else { return };
        lead.members.first_seen.retain(|key, _| is_held(key));
        lead.members.void.retain(is_held);
        for (node, entry) in &table.entries {
            lead.members.first_seen.entry((*node, entry.incarnation)).or_insert(now);
        }
    }

    /// Queues the removal of members that no node has reached for `group.removeAfter`.
    pub(super) fn find_dead(&mut self, table: &GroupTable) {
        let (now, this) = (self.clock.now(), self.node());
        let is_dead = |node: &NodeId, incarnation: u64| {
            let known = self
                .lead
                .as_ref()
                .and_then(|lead| lead.members.first_seen.get(&(*node, incarnation)));
            let since = known.copied().unwrap_or(now);
            let reached = if self.config.faults().remove_without_reports {
                self.detector.contact_at(*node, now)
            } else {
                self.detector.reached_at(*node, now)
            };
            now.since(reached.unwrap_or(since).max(since)) >= self.config.remove_after_us
        };
        let others = table.entries.iter().filter(|(node, _)| **node != this);
        let (dead, alive): (Vec<_>, Vec<_>) =
            others.partition(|(node, entry)| is_dead(node, entry.incarnation));
        let linked = alive.iter().filter(|(node, _)| self.detector.is_linked(**node));
        let may_remove = !dead.is_empty() && self.can_restore_replicas(table, linked.count() + 1);
        for (node, entry) in dead {
            match may_remove {
                true => self.queue_removal(*node, entry.incarnation, RemovalReason::Unreachable),
                false => self.cancel_tentative_removal(*node),
            }
        }
        alive.into_iter().for_each(|(node, _)| self.cancel_tentative_removal(*node));
    }

    /// Returns whether `remaining` members and the nodes that wait for a slot are enough for every
    /// replica. Otherwise a dead member is worth more than its slot, since it may return (rule 31).
    fn can_restore_replicas(&self, table: &GroupTable, remaining: usize) -> bool {
        let replicas = table.settings.replication_factor;
        let is_spare = |advert: &&GroupAdvert| {
            !advert.permanent && advert.members < replicas && self.has_same_label(advert)
        };
        let spares: u32 = self.other_groups().filter(is_spare).map(|it| it.members).sum();
        let joiners = self.lead.as_ref().map_or(0, |lead| lead.waiting.len());
        !self.forbids_split() || (remaining + joiners) as u32 + spares >= replicas
    }

    /// Asks members whose health report is overdue to confirm their incarnation.
    pub(super) fn probe_silent(&mut self, table: &GroupTable) {
        let this = self.node();
        let every_us = self.config.health_check_us;
        for (node, entry) in table.entries.iter().filter(|(node, _)| **node != this) {
            let first_at = self.clock.now().plus(every_us / 4);
            let Some(lead) = &mut self.lead else { return };
            let at = *lead.members.probe_at.entry(*node).or_insert(first_at);
            if !self.clock.is_due(at) {
                continue;
            }
            self.expect_report(*node);
            let (group, incarnation) = (table.name.clone(), entry.incarnation);
            let request = MembershipRequest::Confirm { group, incarnation };
            self.output.ask(*node, PendingRequest::Probe { node: *node, incarnation }, request);
        }
        if let Some(lead) = &mut self.lead {
            lead.members.probe_at.retain(|node, _| table.entries.contains_key(node));
        }
    }

    /// Postpones a member's probe until its next health report is overdue.
    pub(in crate::membership) fn expect_report(&mut self, node: NodeId) {
        let next_at = self.clock.jittered(self.config.health_check_us * 5 / 4);
        if let Some(lead) = &mut self.lead {
            lead.members.probe_at.insert(node, next_at);
        }
    }

    /// Schedules an immediate probe.
    pub(in crate::membership) fn probe_now(&mut self, node: NodeId) {
        let now = self.clock.now();
        if let Some(lead) = &mut self.lead {
            lead.members.probe_at.insert(node, now);
        }
    }

    pub(in crate::membership) fn on_probed(
        &mut self,
        node: NodeId,
        incarnation: u64,
        response: AskResult,
    ) {
        if response == Ok(MembershipResponse::Void) {
            if let Some(lead) = &mut self.lead {
                lead.members.record_void(node, incarnation);
            }
            self.queue_removal(node, incarnation, RemovalReason::Void);
        } else if response.is_ok_and(|response| response.is_bound()) {
            self.record_contact(node);
        }
    }
}
