//! Keeps what nodes know of each other's starts, so that state which is used again is found out (rules 16 to 20).

use futures::future::BoxFuture;

use nomad_core::{
    boot::{BootIntroduction, BootRecord, BootRejection, BootVerdict, DurableSeq},
    model::node_id::NodeId,
};

/// What a node says of starts along with what it sends.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootUpdate {
    /// How far it is. Nothing that leaves with this depends on anything later.
    pub durable_seq: DurableSeq,
    /// What it knows of others and has not said on this link yet.
    pub known: Vec<BootRecord>,
    /// Where the next news go on.
    pub revision: u64,
}

/// The keeper. All calls but [`acknowledge`](Self::note) return at once.
pub trait BootTracker: Send + Sync + 'static {
    /// Says what this node is, with the marks that are durable now.
    fn introduce(&self) -> BootIntroduction;

    /// Returns what is on record of a node.
    fn record(&self, node: NodeId) -> Option<BootRecord>;

    /// Looks at what a node says of itself. `record_at_hello` was on record of it when this side spoke first.
    fn verify(
        &self,
        node: NodeId,
        introduction: &BootIntroduction,
        record_at_hello: Option<BootRecord>,
    ) -> BootVerdict;

    /// Takes note of a start that may be noted, and ends once that is durable.
    ///
    /// The error is why it is not.
    fn acknowledge(
        &self,
        node: NodeId,
        introduction: BootIntroduction,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Hears that a node has durably taken note of this claim and start of the node here.
    fn acknowledged_by(&self, node: NodeId, incarnation: u64, boot: u64);

    /// Hears that a node refuses this one. Returns false if that is not for it to say: it is no member of the group.
    fn refused_by(&self, node: NodeId, known: BootRecord, why: BootRejection) -> bool;

    /// Returns what is to be said with the next batch of frames to somebody who knows all up to `since`. A beat says more.
    fn update_since(&self, since: u64, is_heartbeat: bool) -> BootUpdate;

    /// Hears what has come with a batch of frames, before those are looked at. `boot` is the claim and the start under which
    /// the link was made. False: that start does not count any more, nor does anything else that comes over this link.
    fn observe(
        &self,
        from: NodeId,
        boot: (u64, u64),
        durable_seq: DurableSeq,
        known: &[BootRecord],
    ) -> bool;
}
