//! Requests about triggers to a member, or to a group, which passes them on to its members.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Catalog, EventId, QueueStatus, Rule, SubjectEvent};
use crate::{
    access::IdSet,
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    replicated_set::RosterDigest,
};

/// Maximum number of events in a response.
pub const PAGE_EVENTS_MAX: usize = 1_000;
/// Maximum number of invalid fences that a report names.
const NAMED_FENCES_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum TriggerRequest {
    Exchange(RuleExchange),
    Report(crate::model::wire::Retired),
    /// Asks whether events are available, and waits this long until some are.
    Wait {
        trigger: Version,
        wait_ms: u64,
    },
    /// Takes events. With a lease of 0 they stay available.
    Take {
        trigger: Version,
        limit: u32,
        lease_ms: u64,
    },
    /// Asks for the last events that were written from this time on.
    Recent {
        trigger: Version,
        since: UnixMs,
    },
    /// Asks for a report on each of these triggers.
    Status {
        triggers: Vec<Version>,
        roster: RosterDigest,
    },
    /// Ends the leases of these events.
    Release {
        trigger: Version,
        ids: Vec<EventId>,
    },
    /// Asks for one event of each deleted subject that has some, by subject. For a history rule, an event
    /// only names a subject with pending samples.
    Deleted {
        trigger: Version,
        after: Option<ObjectId>,
    },
    /// Names members that the asker does not reach. The response has those as missing that the receiver reaches, since it
    /// leaves subjects to them.
    Unreachable(Vec<NodeId>),
    /// A request about the events of only these subjects.
    Restricted(IdSet, RestrictedRequest),
}

/// The requests of the same names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum RestrictedRequest {
    Wait { trigger: Version, wait_ms: u64 },
    Take { trigger: Version, limit: u32, lease_ms: u64 },
    Status { triggers: Vec<Version>, roster: RosterDigest },
}

impl TriggerRequest {
    /// Confines a wait, a take or a request for reports to some subjects.
    #[must_use]
    pub fn restricted(self, subjects: &IdSet) -> Self {
        let request = match self {
            request if subjects.is_all() => return request,
            Self::Wait { trigger, wait_ms } => RestrictedRequest::Wait { trigger, wait_ms },
            Self::Take { trigger, limit, lease_ms } => {
                RestrictedRequest::Take { trigger, limit, lease_ms }
            }
            Self::Status { triggers, roster } => RestrictedRequest::Status { triggers, roster },
            request => return request,
        };
        Self::Restricted(subjects.clone(), request)
    }

    /// The inverse of [`restricted`](Self::restricted).
    pub fn with_subjects(self) -> (Self, IdSet) {
        let Self::Restricted(subjects, request) = self else { return (self, IdSet::all()) };
        let request = match request {
            RestrictedRequest::Wait { trigger, wait_ms } => Self::Wait { trigger, wait_ms },
            RestrictedRequest::Take { trigger, limit, lease_ms } => {
                Self::Take { trigger, limit, lease_ms }
            }
            RestrictedRequest::Status { triggers, roster } => Self::Status { triggers, roster },
        };
        (request, subjects)
    }

    /// Returns how long the receiver may wait before it responds.
    pub fn wait_ms(&self) -> u64 {
        match self {
            Self::Wait { wait_ms, .. }
            | Self::Restricted(_, RestrictedRequest::Wait { wait_ms, .. }) => *wait_ms,
            _ => 0,
        }
    }
}

/// Stores these rules. The response has all of the receiver's, unless they have this digest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RuleExchange {
    pub rules: Vec<Arc<Rule>>,
    pub digest: u64,
}

/// Each request sets its own fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TriggerResponse {
    /// For `Wait`, whether events are available. For `Exchange`, whether the rules are known.
    pub is_ready: bool,
    pub rules: Option<Vec<Arc<Rule>>>,
    pub reports: Vec<TriggerReport>,
    pub events: Vec<SubjectEvent>,
    /// The groups, or members as `group/node`, that have not responded, or whose events are not available yet.
    pub missing: Vec<String>,
}

/// The state of a trigger at one node, or at several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerReport {
    /// Whether the nodes have the rule and its fences.
    pub is_loaded: bool,
    pub fences: u64,
    pub invalid_count: u64,
    /// The first objects that are no areas, each with the reason.
    pub invalid: Vec<(ObjectId, String)>,
    pub queue: QueueStatus,
}

impl TriggerReport {
    /// `is_same_roster` tells whether the asker lists the same members and groups as this node.
    pub fn new(
        catalog: &Catalog,
        trigger: Version,
        is_same_roster: bool,
        queue: QueueStatus,
    ) -> Self {
        let rule = catalog.active_rules().find(|rule| rule.created == trigger);
        let Some(rule) = rule else { return Self::default() };
        let is_loaded = catalog.confirms(rule, is_same_roster);
        let Some(set) = catalog.fences(&rule.spec.fences) else {
            return Self { is_loaded, queue, ..Self::default() };
        };
        let ((fences, invalid_count), named) = (set.counts(), set.invalid().take(NAMED_FENCES_MAX));
        Self {
            is_loaded,
            fences: fences as u64,
            invalid_count: invalid_count as u64,
            invalid: named.map(|(id, reason)| (id.clone(), reason.to_owned())).collect(),
            queue,
        }
    }

    /// Adds another node's report. The number of fences is that of the node which has the fewest.
    fn add(&mut self, other: Self) {
        self.is_loaded &= other.is_loaded;
        self.fences = self.fences.min(other.fences);
        let (queue, more) = (&mut self.queue, other.queue);
        queue.waiting = queue.waiting.saturating_add(more.waiting);
        queue.oldest = queue.oldest.into_iter().chain(more.oldest).min();
        queue.posted = queue.posted.saturating_add(more.posted);
        queue.failures = queue.failures.saturating_add(more.failures);
        queue.problems.add(more.problems);
    }
}

impl TriggerResponse {
    /// Sorts the events of several nodes' responses to a request, and retains a page of them.
    pub fn finish(&mut self, request: &TriggerRequest) {
        if let TriggerRequest::Deleted { .. } = request {
            self.events.sort_by(|a, b| a.subject.cmp(&b.subject));
            self.events.dedup_by(|a, b| a.subject == b.subject);
            return self.events.truncate(PAGE_EVENTS_MAX);
        }
        self.events.sort_by_key(|it| (it.event.stored_at, it.event.sequence));
        self.events.drain(..self.events.len().saturating_sub(PAGE_EVENTS_MAX));
    }

    /// Adds another node's response to the same request.
    pub fn add(&mut self, mut other: Self) {
        self.is_ready |= other.is_ready;
        self.events.append(&mut other.events);
        self.missing.append(&mut other.missing);
        match self.reports.is_empty() {
            true => self.reports = other.reports,
            false => {
                self.reports.iter_mut().zip(other.reports).for_each(|(own, more)| own.add(more))
            }
        }
    }
}
