//! A compaction of all nodes on request, which removes overwritten and deleted data from their disks (history rule 11).
//!
//! The caller repeats its request until it is complete, so no node waits for another, and one that restarts begins its step again.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::model::{
    node_id::NodeId,
    object::ObjectId,
    time::{MonotonicUs, UnixMs},
};

/// Number of requests that a node remembers.
const TICKETS_MAX: usize = 256;

/// No node begins a step before all have completed the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionStep {
    /// Repairs the replicas and publishes the changes, so that no replica or holder retains a replaced value as current.
    Replication,
    /// Drops the published copies with history that other holders have newer ones of, and rewrites the store.
    Rewrite,
    /// Precedes the others when an object is forgotten: drops its copies, its conflicts and its recent events (history rule 17).
    Forget(ObjectId),
}

impl CompactionStep {
    /// Returns the step's name in the API.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Replication => "replication",
            Self::Rewrite => "rewrite",
            Self::Forget(_) => "copies",
        }
    }
}

/// Starts a step at a node, or asks for its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionRequest {
    /// Identifies the compaction.
    pub ticket: u64,
    pub step: CompactionStep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactionProgress {
    NoResponse,
    Running,
    Done,
    Failed(String),
}

/// That of each member of a group.
pub type MemberProgress = BTreeMap<NodeId, CompactionProgress>;

/// A node's state for each of the last requests.
#[derive(Debug)]
pub struct Tickets<T>(VecDeque<(u64, T)>);

impl<T> Default for Tickets<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Tickets<T> {
    pub fn get_mut(&mut self, ticket: u64) -> Option<&mut T> {
        self.0.iter_mut().find_map(|(known, state)| (*known == ticket).then_some(state))
    }

    /// Forgets the oldest ticket beyond the limit.
    pub fn insert(&mut self, ticket: u64, state: T) {
        self.0.retain(|(known, _)| *known != ticket);
        self.0.drain(..self.0.len().saturating_sub(TICKETS_MAX - 1));
        self.0.push_back((ticket, state));
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, state)| state)
    }
}

/// What a node has yet to replicate.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicationBacklog {
    pub is_comparing: bool,
    /// When the oldest object that awaits its repair was found.
    pub oldest_repair: Option<UnixMs>,
    pub oldest_publication: Option<MonotonicUs>,
}

/// A node's progress in [`CompactionStep::Replication`]. Each phase ignores the work that arises later, so it ends under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationPhase {
    Comparing,
    Repairing { since: UnixMs },
    Publishing { since: MonotonicUs },
    Done,
}

impl ReplicationPhase {
    /// Takes at most one step.
    pub fn advance(&mut self, wall: UnixMs, monotonic: MonotonicUs, backlog: ReplicationBacklog) {
        let ReplicationBacklog { is_comparing, oldest_repair, oldest_publication } = backlog;
        *self = match *self {
            Self::Comparing if !is_comparing => Self::Repairing { since: wall },
            Self::Repairing { since } if oldest_repair.is_none_or(|oldest| oldest > since) => {
                Self::Publishing { since: monotonic }
            }
            Self::Publishing { since }
                if oldest_publication.is_none_or(|oldest| oldest > since) =>
            {
                Self::Done
            }
            phase => phase,
        };
    }
}

/// The progress of one step in the whole network. Nodes are named as `group/node`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactionReport {
    pub step: CompactionStep,
    pub running: Vec<String>,
    /// The groups and nodes that have not responded.
    pub missing: Vec<String>,
    /// Each with its node's name.
    pub failures: Vec<String>,
}

impl CompactionReport {
    pub fn new(step: CompactionStep) -> Self {
        Self { step, running: Vec::new(), missing: Vec::new(), failures: Vec::new() }
    }

    /// `members` is empty if the group has not responded.
    pub fn add(&mut self, group: &str, members: MemberProgress) {
        self.missing.extend(members.is_empty().then(|| group.to_owned()));
        for (node, progress) in members {
            let name = format!("{group}/{node}");
            match progress {
                CompactionProgress::NoResponse => self.missing.push(name),
                CompactionProgress::Running => self.running.push(name),
                CompactionProgress::Failed(reason) => {
                    self.failures.push(format!("{name}: {reason}"))
                }
                CompactionProgress::Done => {}
            }
        }
    }

    pub fn is_step_done(&self) -> bool {
        self.running.is_empty() && self.missing.is_empty() && self.failures.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_waits_for_earlier_work_and_not_for_later() {
        let backlog = |is_comparing, repair, publication| ReplicationBacklog {
            is_comparing,
            oldest_repair: Some(UnixMs(repair)),
            oldest_publication: Some(MonotonicUs(publication)),
        };
        let repairing = ReplicationPhase::Repairing { since: UnixMs(20) };
        let publishing = ReplicationPhase::Publishing { since: MonotonicUs(40) };
        let mut phase = ReplicationPhase::Comparing;
        for (now, backlog, expected) in [
            (10, backlog(true, 5, 5), ReplicationPhase::Comparing),
            (20, backlog(false, 5, 5), repairing),
            (30, backlog(false, 20, 5), repairing),
            (40, backlog(true, 21, 5), publishing),
            (50, backlog(true, 21, 40), publishing),
            (60, backlog(true, 21, 41), ReplicationPhase::Done),
        ] {
            phase.advance(UnixMs(now), MonotonicUs(now), backlog);
            assert_eq!(phase, expected, "{now}");
        }
    }

    #[test]
    fn oldest_ticket_is_forgotten_beyond_the_limit() {
        let mut tickets = Tickets::default();
        (0..=TICKETS_MAX as u64).for_each(|ticket| tickets.insert(ticket, ()));
        assert!(tickets.get_mut(0).is_none() && tickets.get_mut(1).is_some());
    }
}
