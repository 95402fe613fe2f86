//! A stub `BootTracker` that introduces a fixed boot and accepts every peer's.

use futures::future::BoxFuture;

use nomad_core::{
    boot::{BootHistory, BootIntroduction, BootRecord, BootRejection, BootVerdict, DurableSeq},
    model::node_id::NodeId,
};
use nomad_ports::{BootTracker, boot_registry::BootUpdate};

/// A stateless boot registry that introduces the given boot.
#[derive(Debug)]
pub struct StubBootRegistry(pub BootIntroduction);

impl StubBootRegistry {
    /// Creates a registry with a first boot named `name`.
    pub fn new(name: u64) -> Self {
        Self(BootHistory::first(1, name, DurableSeq::default()).introduce(DurableSeq::default()))
    }
}

impl BootTracker for StubBootRegistry {
    fn introduce(&self) -> BootIntroduction {
        self.0.clone()
    }

    fn record(&self, _: NodeId) -> Option<BootRecord> {
        None
    }

    fn verify(&self, _: NodeId, _: &BootIntroduction, _: Option<BootRecord>) -> BootVerdict {
        BootVerdict::Later(None)
    }

    fn acknowledge(
        &self,
        _: NodeId,
        _: BootIntroduction,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn acknowledged_by(&self, _: NodeId, _: u64, _: u64) {}

    fn refused_by(&self, _: NodeId, _: BootRecord, _: BootRejection) -> bool {
        true
    }

    fn update_since(&self, revision: u64, _: bool) -> BootUpdate {
        BootUpdate { durable_seq: self.0.durable_seq, known: Vec::new(), revision }
    }

    fn observe(&self, _: NodeId, _: (u64, u64), _: DurableSeq, _: &[BootRecord]) -> bool {
        true
    }
}
