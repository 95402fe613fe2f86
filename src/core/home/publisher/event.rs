//! Input, output and durable state of the [`Publisher`](super::Publisher).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Backlog, PublishResult, PublishTask};
use crate::{
    home::{GroupName, known_peers::KnownPeers},
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::Traceable,
    },
};

/// How much of its group's objects a node publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlayMode {
    /// Complete copies of all objects.
    #[default]
    Full,
    /// Only each object's location.
    Pointer,
    /// Nothing: other groups query this group for every object.
    Off,
}

/// State of a node's group once it is federated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FederatedGroup {
    pub name: GroupName,
    /// The epoch of the group configuration.
    pub epoch: u64,
    /// The epoch since which each object has had the same first replica.
    pub layout_epoch: u64,
    /// Whether all its objects have been published at least once.
    pub is_published: bool,
    /// Whether the group is transferring its objects away in order to end.
    pub is_draining: bool,
}

/// A node's durable progress, from which it resumes after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishCheckpoint {
    /// The checkpoint is void in another group or mode.
    pub group: GroupName,
    pub mode: OverlayMode,
    /// This node has published its changes from before this time.
    pub watermark: UnixMs,
    /// Start time of the next sweep.
    pub sweep_at: UnixMs,
    /// The sweep in progress.
    pub sweep: Option<SweepCursor>,
}

/// The progress of a sweep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepCursor {
    /// The group epoch for which the sweep counts.
    pub epoch: u64,
    /// Everything up to this object is published.
    pub after: Option<ObjectId>,
}

/// Objects to publish together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishBatch {
    pub tasks: Vec<PublishTask>,
    /// The batch is full once its records have this size.
    pub bytes_max: usize,
    /// Whether it consists of one object whose value may be large.
    pub is_large: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEvent {
    /// The group's state; `None` if it is standalone or the node has no group.
    Group(Option<FederatedGroup>),
    /// This node has, or may have, changed an object.
    Changed {
        id: ObjectId,
        /// The version that the round has decided, if that is known.
        committed: Option<Version>,
    },
    /// This node has moved an object, or changed its tracking.
    Moved {
        id: ObjectId,
        /// The versions of its value and of the move, if those identify its state.
        versions: Option<[Version; 2]>,
    },
    /// The moves that wait are to be published now.
    Expedite,
    /// This node has applied moves or heartbeats with a patch.
    Reported {
        id: ObjectId,
        /// The versions of its value and of its position.
        versions: [Version; 2],
    },
    /// The members that are present, including this node.
    Members(Vec<NodeId>),
    /// Another member's [`PublisherEffect::ReportUptime`].
    Uptime {
        from: NodeId,
        uptime_us: u64,
    },
    /// The known nodes outside the group.
    Outsiders(Arc<KnownPeers>),
    /// One page of a [`PublisherEffect::Search`].
    Searched {
        search: u64,
        ids: Vec<ObjectId>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// A page of the search could not be read.
    SearchFailed {
        search: u64,
    },
    /// One page of a [`PublisherEffect::List`].
    Listed {
        sweep: u64,
        ids: Vec<ObjectId>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// A page of the sweep could not be read.
    ListFailed {
        sweep: u64,
    },
    /// Completion of [`PublisherEffect::Publish`].
    Published {
        /// One for each task.
        results: Vec<(ObjectId, PublishResult)>,
        bytes: u64,
        /// As in the batch.
        is_large: bool,
    },
    /// Other traffic that counts against the bandwidth limit.
    BytesSent {
        bytes: u64,
    },
    /// Completion of [`PublisherEffect::Cleanup`].
    Cleaned {
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
        /// The size of all location records.
        held_bytes: u64,
    },
    Tick,
}

impl Traceable for PublisherEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Published { .. } | Self::BytesSent { .. } => "Published",
            Self::Cleaned { .. } => "Cleaned",
            Self::Searched { .. } | Self::SearchFailed { .. } => "Searched",
            _ => "Listed",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Published { results, .. } if results.len() == 1 => Some(&results.first()?.0),
            _ => None,
        }
    }

    fn detail(&self) -> String {
        let Self::Published { results, bytes, .. } = self else { return self.kind().to_owned() };
        let done = results.iter().filter(|(_, result)| *result == PublishResult::Done).count();
        format!("{bytes} bytes, {done} of {} objects done", results.len())
    }
}

#[derive(Debug, Clone, PartialEq)]
pub enum PublisherEffect {
    /// Publish the objects' current state, or transfer them if the group is draining. Completes
    /// with [`PublisherEvent::Published`].
    Publish(PublishBatch),
    /// List the objects that this node publishes: those for which it is the first replica, or any
    /// replica if the group is draining. Completes with [`PublisherEvent::Listed`].
    List {
        sweep: u64,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Scan this node's replicas for a backlog. Completes with [`PublisherEvent::Searched`].
    Search {
        search: u64,
        backlog: Backlog,
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Drop the location records that this node no longer needs as a holder. Completes with
    /// [`PublisherEvent::Cleaned`].
    Cleanup {
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Tell a member for how long this publisher has run. It may not have noticed the restart.
    ReportUptime { to: NodeId, uptime_us: u64 },
    /// Persist this. If it is lost, a restart only repeats more.
    Checkpoint(PublishCheckpoint),
    /// Report that this node has published all its objects since this epoch began.
    AllPublished { epoch: u64 },
    /// Report that publishing is falling behind.
    Lagging {
        /// Age of the oldest pending change.
        behind_us: u64,
        /// Number of pending objects.
        waiting: usize,
    },
}

/// Counters and backlog of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PublisherStats {
    /// Objects with unpublished changes.
    pub waiting: u64,
    /// Time of the oldest unpublished change.
    pub oldest: Option<MonotonicUs>,
    /// Since when a sweep has been running.
    pub sweep_since: Option<MonotonicUs>,
    /// Objects for which no holder had space when this node last published them.
    pub without_copy: u64,
    /// Publications that a holder has stored.
    pub published: u64,
    /// Publications that failed and are retried.
    pub failed: u64,
    /// Completed handoffs to new holders.
    pub handoffs: u64,
    /// Total bytes sent.
    pub bytes: u64,
}
