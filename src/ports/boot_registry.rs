//! Port of the boot registry, which tracks other nodes' boots to detect rolled-back and cloned
//! state (rules 16 to 20).

use futures::future::BoxFuture;

use nomad_core::{
    boot::{BootIntroduction, BootRecord, BootRejection, BootVerdict, DurableSeq},
    model::node_id::NodeId,
};

/// Boot information piggybacked on a batch of frames.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootUpdate {
    /// The sender's durable sequence numbers. Nothing in the batch depends on later state.
    pub durable_seq: DurableSeq,
    /// Boot records of other nodes that were not sent on this link yet.
    pub known: Vec<BootRecord>,
    /// The `since` argument for the next update.
    pub revision: u64,
}

/// Records and verifies boots. All calls except [`acknowledge`](Self::acknowledge) return immediately.
pub trait BootVerifier: Send + Sync + 'static {
    /// Returns this node's introduction, with its current durable sequence numbers.
    fn introduce(&self) -> BootIntroduction;

    /// Returns the recorded boot of a node.
    fn record(&self, node: NodeId) -> Option<BootRecord>;

    /// Verifies a node's introduction. `record_at_hello` is its record at the time when this side
    /// sent its hello.
    fn verify(
        &self,
        node: NodeId,
        introduction: &BootIntroduction,
        record_at_hello: Option<BootRecord>,
    ) -> BootVerdict;

    /// Acknowledges a boot that has passed verification. Completes once the acknowledgement is
    /// durable, or with the reason why it failed.
    fn acknowledge(
        &self,
        node: NodeId,
        introduction: BootIntroduction,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Records that `node` has durably acknowledged this node's incarnation and boot.
    fn acknowledged_by(&self, node: NodeId, incarnation: u64, boot: u64);

    /// Records that `node` rejects this node's boot. Returns `false` if it has no authority to,
    /// because it is not a member of the group.
    fn refused_by(&self, node: NodeId, known: BootRecord, why: BootRejection) -> bool;

    /// Returns the update for the next batch to a peer that has all revisions up to `since`. A
    /// heartbeat includes more records.
    fn update_since(&self, since: u64, is_heartbeat: bool) -> BootUpdate;

    /// Processes the boot information of a received batch, before its frames. `boot` is the
    /// incarnation and boot under which the link was established.
    ///
    /// Returns `false` if that boot is superseded; everything else on this link must then be
    /// discarded.
    fn observe(
        &self,
        from: NodeId,
        boot: (u64, u64),
        durable_seq: DurableSeq,
        known: &[BootRecord],
    ) -> bool;
}
