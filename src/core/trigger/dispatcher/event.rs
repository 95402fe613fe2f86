//! Events and effects of the dispatcher.

use std::sync::Arc;

use crate::{
    history::Pending,
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    state_machine::NoResponse,
    trigger::{Catalog, Doubt, Event, PostFailure, Rule, Tracking, TriggerStep},
    world::Bounds,
};

/// What this node has accepted for a subject. It may not be chosen.
#[derive(Debug, Clone)]
pub struct Replica {
    /// `None` for a tombstone.
    pub object: Option<Object>,
    pub tracking: Tracking,
}

pub trait DispatcherEnv {
    fn catalog(&self) -> &Catalog;

    /// Reads a subject; `None` unless this node is its replica and this group is its home.
    fn replica(&self, id: &ObjectId) -> Result<Option<Replica>, NoResponse>;

    fn this(&self) -> NodeId;

    /// Returns the subject's first live replica.
    fn responsible(&self, id: &ObjectId) -> Option<NodeId>;

    fn is_responsible(&self, id: &ObjectId) -> bool {
        self.responsible(id) == Some(self.this())
    }

    /// Returns the subject's live position with its version, if this node knows one.
    fn live_position(&self, _: &ObjectId, _: UnixMs) -> Option<(Spot, Version)> {
        None
    }
}

/// Local subjects to examine.
#[derive(Debug, Clone, PartialEq)]
pub struct Sweep {
    pub prefix: String,
    /// `None` includes those without a position, and tombstones.
    pub within: Option<Bounds>,
}

/// Where a sweep continues: a shard, and the last id seen there.
pub type ScanCursor = (u8, Option<ObjectId>);

/// A subject's tracking that a quorum has accepted a moment ago, and that the store has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChosenTracking {
    pub id: ObjectId,
    pub tracking: Tracking,
    /// Whether the pending list is due, and this node is the one to flush it.
    pub wants_flush: bool,
}

#[derive(Debug, strum::IntoStaticStr)]
pub enum DispatcherEvent {
    /// The store has written the registers of these subjects. Each comes with whether it is urgent.
    Stored(Vec<(ObjectId, bool)>),
    Chosen(ChosenTracking),
    /// These rules have changed, their fences are loaded, or writes of their subjects were not reported.
    Rules(Vec<Arc<Rule>>),
    /// Fences under a prefix have changed within these rectangles.
    Fences(String, Vec<Bounds>),
    /// The replicas of subjects may have changed, or which of them are alive.
    Members,
    /// Completion of [`DispatcherEffect::Scan`].
    Scanned(Result<(Vec<ObjectId>, Option<ScanCursor>), NoResponse>),
    /// Completion of a task: an evaluation with the chosen tracking, a repair or a confirmation.
    Finished {
        id: ObjectId,
        result: Result<Option<Tracking>, NoResponse>,
    },
    /// Completion of an acknowledgement.
    Acknowledged {
        id: ObjectId,
        chosen: Option<Tracking>,
    },
    /// Completion of [`DispatcherEffect::Post`]: the events that the receiver has accepted, and why it did
    /// not accept the next.
    Posted {
        trigger: Version,
        id: ObjectId,
        accepted: Vec<Event>,
        failure: Option<PostFailure>,
    },
    /// Completion of [`DispatcherEffect::Flush`].
    Flushed {
        id: ObjectId,
        error: Option<String>,
    },
    Tick,
}

#[derive(Debug, PartialEq)]
pub enum DispatcherEffect {
    /// List the next page of a sweep.
    Scan(Sweep, ScanCursor),
    /// Run a round in this group.
    Run(ObjectId, TriggerStep),
    /// Write a subject back to its replicas. The task fails unless the `responsible` one has the subject.
    Repair { id: ObjectId, responsible: NodeId },
    /// Read a fence at its home, and pass the result to [`FenceSet::confirm`](crate::trigger::FenceSet::confirm).
    Confirm(ObjectId, Doubt),
    /// Send a subject's events to a webhook, in order, until one fails.
    Post { rule: Arc<Rule>, id: ObjectId, events: Vec<Event> },
    /// Run [`Update::flush`](crate::history_jobs::Update::flush), for the `chosen` list if that is known.
    Flush { rule: Arc<Rule>, id: ObjectId, chosen: Option<Pending> },
    /// Write a subject back to its replicas, without a completion.
    CatchUp(ObjectId),
}
