//! Decides whom a request about a trigger concerns, and what the responses prove (trigger rules 5 and 11).

use super::{Catalog, Rule, TriggerReport};
use crate::{
    model::{node_id::NodeId, object::Version},
    replicated_set::{Peer, Roster, RosterDigest},
};

/// The number of reports in a row, under one roster, that show a trigger as ready. A node that has joined before the
/// first has ended is in the roster of the second. One that joins later learns the trigger from any peer.
pub const READY_REPORTS: usize = 2;

/// The peers to ask beside this node, and the names of those that count as missing unasked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    pub peers: Vec<Peer>,
    pub missing: Vec<String>,
    /// The unreachable members whose subjects the other members serve, unless one of them reaches such a member.
    pub replaced: Vec<NodeId>,
}

impl Coverage {
    /// Covers the events of this node's group. Unreachable members do not matter while each subject has a quorum of
    /// replicas without them.
    pub fn of_events(roster: &Roster) -> Self {
        let mut coverage = Self::of_members(roster);
        let replicas = (roster.members().count() + 1).min(roster.replication_factor as usize);
        if 2 * coverage.missing.len() < replicas {
            coverage.missing.clear();
            let replaced = roster.members().filter_map(|peer| match peer {
                Peer::Member(node) if !roster.is_reachable(peer) => Some(*node),
                _ => None,
            });
            coverage.replaced = replaced.collect();
        }
        coverage
    }

    /// Covers a report on triggers. Each member matters until they are ready.
    pub fn of_report(roster: &Roster, catalog: &Catalog, triggers: &[Version]) -> Self {
        let is_ready = |trigger: &Version| {
            catalog.active_rules().any(|rule| rule.created == *trigger && rule.is_ready())
        };
        match triggers.iter().all(is_ready) || catalog.faults.ignores_absent_members {
            true => Self::of_events(roster),
            false => Self::of_members(roster),
        }
    }

    fn of_members(roster: &Roster) -> Self {
        let (peers, absent): (Vec<_>, Vec<_>) =
            roster.members().cloned().partition(|peer| roster.is_reachable(peer));
        let missing = absent.iter().map(|peer| roster.name(peer)).collect();
        Self { peers, missing, replaced: Vec::new() }
    }

    /// Returns the names of the members that another member takes for replaced, although this node leaves subjects to them.
    pub fn not_replaced(roster: &Roster, replaced: &[NodeId]) -> Vec<String> {
        let peers = replaced.iter().copied().map(Peer::Member);
        peers.filter(|peer| roster.is_reachable(peer)).map(|peer| roster.name(&peer)).collect()
    }

    /// Adds the other groups, each of which covers its own members.
    #[must_use]
    pub fn with_groups(mut self, roster: &Roster) -> Self {
        self.peers.extend(roster.groups().cloned());
        self.missing.extend((!roster.is_complete).then(|| "network".to_owned()));
        self
    }
}

impl RosterDigest {
    /// Returns the digest with which a member passes another group's request on.
    #[must_use]
    pub fn within(self, roster: &Roster) -> Self {
        Self { members: roster.digest.members, ..self }
    }
}

impl Catalog {
    /// Returns whether this node counts towards a trigger's readiness. `is_same_roster` tells whether the asker lists
    /// the same members and groups.
    pub(super) fn confirms(&self, rule: &Rule, is_same_roster: bool) -> bool {
        let is_durable = !self.lacks_rules() && !self.status().is_dirty;
        let is_loaded = !rule.spec.has_fences() || self.loaded_fences(rule).is_some();
        is_loaded && (rule.is_ready() || is_same_roster && is_durable)
    }
}

impl TriggerReport {
    /// Returns whether the combined report of all nodes shows a trigger as ready.
    pub fn shows_ready(&self, rule: &Rule, missing: &[String]) -> bool {
        self.is_loaded && (rule.is_ready() || missing.is_empty())
    }
}
