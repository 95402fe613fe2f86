//! An operator's questions about the actors and traces of any node, and the nodes' merged findings. For display only.

use std::{cmp::Reverse, sync::Arc};

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use crate::model::{node_id::NodeId, time::UnixMs};

/// The most steps in the findings of any number of nodes.
pub const STEPS_MAX: usize = 2_000;

/// A question for one node, or for all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inspection {
    /// Asks for a node's actors.
    Actors(NodeId),
    /// Kills an actor, if the node's configuration allows that.
    Kill { node: NodeId, actor: String },
    /// Asks for the first step of each of the newest client requests.
    Requests(RequestFilter),
    /// Asks for the steps of the request with this id, in big-endian bytes.
    Steps([u8; 16]),
}

/// Selects requests. One step, at the node that received the request, must match `object`, `actor` and `kinds` together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestFilter {
    /// An id, or a prefix followed by `*`.
    pub object: Option<String>,
    /// The sender or the receiver.
    pub actor: Option<String>,
    /// Empty for any kind of message.
    pub kinds: Vec<String>,
    pub result: Option<StepResult>,
    pub duration_us_min: u64,
    pub limit: usize,
}

/// The class of a step's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum StepResult {
    Ok,
    /// The request was at fault, or its condition was not met.
    Refused,
    /// Nobody waited for it any more.
    Dropped,
    Failed,
}

/// A recorded step, as it leaves its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStep {
    pub node: NodeId,
    pub seq: u64,
    /// When handling began, in Unix microseconds by the node's clock.
    pub at_us: u64,
    /// The request id, in big-endian bytes.
    pub request: [u8; 16],
    pub span: u64,
    /// 0 for a root.
    pub parent: u64,
    pub from: String,
    pub to: String,
    pub kind: String,
    pub object: Option<String>,
    pub wait_us: u64,
    pub run_us: u64,
    pub batch_len: u32,
    pub outcome: String,
    pub result: StepResult,
}

/// A node that has searched its steps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchedNode {
    pub node: NodeId,
    pub name: Option<String>,
    /// Steps that ended before this time may have been overwritten, or lost in a restart.
    pub complete_since: UnixMs,
}

/// The lifecycle state of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum ActorState {
    /// Not started yet.
    Starting,
    /// Handling messages.
    Running,
    /// Failed, and about to be restarted.
    Restarting,
    /// Stopped permanently.
    Stopped,
}

/// The time and cause of an actor's failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorFailure {
    pub at: UnixMs,
    pub text: String,
}

/// A snapshot of one actor's stats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorSnapshot {
    pub name: Arc<str>,
    /// The name of its supervisor.
    pub parent: Option<Arc<str>>,
    pub state: ActorState,
    /// Messages in the mailbox.
    pub mailbox: u64,
    pub handled: u64,
    /// Messages whose handler failed.
    pub failed: u64,
    /// Messages dropped unhandled, because they were late or abandoned.
    pub dropped: u64,
    pub restarts: u64,
    /// The most recent restart causes, oldest first.
    pub causes: Vec<ActorFailure>,
    /// Median and 99th percentile of the time in the mailbox.
    pub wait_us: (u64, u64),
    /// Median and 99th percentile of the time in the handler.
    pub run_us: (u64, u64),
}

/// The recent messages from one sender to one receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageFlow {
    pub from: String,
    pub to: String,
    pub messages: u64,
    /// The sums over those messages.
    pub wait_us: u64,
    pub run_us: u64,
}

/// The actors of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorReport {
    pub actors: Vec<ActorSnapshot>,
    pub flows: Vec<MessageFlow>,
    /// The time that the flows cover.
    pub window_us: u64,
    pub allows_kill: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KillResult {
    Killed,
    NotAllowed,
    NotRunning,
}

/// What some nodes have responded to an [`Inspection`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub actors: Option<ActorReport>,
    pub kill: Option<KillResult>,
    /// The newest requests first, or the oldest steps of one request first.
    pub steps: Vec<NodeStep>,
    /// Whether a limit has cut the steps.
    pub has_more: bool,
    pub searched: Vec<SearchedNode>,
    /// The groups, and the members as `group/node`, that have not responded.
    pub missing: Vec<String>,
}

impl Inspection {
    pub fn concerns(&self, node: NodeId) -> bool {
        match self {
            Self::Actors(target) | Self::Kill { node: target, .. } => *target == node,
            Self::Requests(_) | Self::Steps(_) => true,
        }
    }

    pub fn steps_max(&self) -> usize {
        match self {
            Self::Requests(filter) => filter.limit.min(STEPS_MAX),
            _ => STEPS_MAX,
        }
    }
}

impl RequestFilter {
    pub fn matches_step(&self, object: Option<&str>, actors: [&str; 2], kind: &str) -> bool {
        let is_object = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => object.is_some_and(|id| id.starts_with(prefix)),
            None => object == Some(pattern),
        };
        self.object.as_deref().is_none_or(is_object)
            && self.actor.as_deref().is_none_or(|actor| actors.contains(&actor))
            && (self.kinds.is_empty() || self.kinds.iter().any(|wanted| wanted == kind))
    }
}

impl ActorState {
    /// Returns the state's lowercase name.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl Findings {
    pub fn lacking(name: String) -> Self {
        Self { missing: vec![name], ..Self::default() }
    }

    /// Adds the findings of other nodes, within the limit of the inspection.
    pub fn merge(&mut self, inspection: &Inspection, other: Self) {
        self.actors = self.actors.take().or(other.actors);
        self.kill = self.kill.or(other.kill);
        self.steps.extend(other.steps);
        match inspection {
            Inspection::Requests(_) => self.steps.sort_by_key(|step| Reverse(step.at_us)),
            _ => self.steps.sort_by_key(|step| step.at_us),
        }
        self.has_more |= other.has_more || self.steps.len() > inspection.steps_max();
        self.steps.truncate(inspection.steps_max());
        self.searched.extend(other.searched);
        self.missing.extend(other.missing);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(times: impl IntoIterator<Item = u64>) -> Findings {
        let step = |at_us| NodeStep {
            node: NodeId::from_key([1; 32]),
            seq: 0,
            at_us,
            request: [1; 16],
            span: 1,
            parent: 0,
            from: "client".into(),
            to: "rest".into(),
            kind: "GET".into(),
            object: None,
            wait_us: 0,
            run_us: 0,
            batch_len: 0,
            outcome: "answered 200".into(),
            result: StepResult::Ok,
        };
        Findings { steps: times.into_iter().map(step).collect(), ..Findings::default() }
    }

    #[test]
    fn merge_retains_the_newest_requests_or_the_oldest_steps_and_reports_the_cut() {
        let requests = Inspection::Requests(RequestFilter { limit: 3, ..RequestFilter::default() });
        let mut merged = findings([1, 4]);
        merged.merge(&requests, findings([3]));
        assert_eq!(merged, findings([4, 3, 1]));
        merged.merge(&requests, findings([2]));
        assert_eq!(merged, Findings { has_more: true, ..findings([4, 3, 2]) });

        let mut merged = findings(1..=STEPS_MAX as u64);
        merged.merge(&Inspection::Steps([1; 16]), findings([0]));
        assert_eq!(merged, Findings { has_more: true, ..findings(0..STEPS_MAX as u64) });
    }
}
