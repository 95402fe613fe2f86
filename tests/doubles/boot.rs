//! A stub `BootVerifier` that introduces a fixed boot and accepts every peer's.

use futures::future::BoxFuture;

use nomad_core::{
    boot::{BootHistory, BootIntroduction, BootRecord, BootRejection, BootVerdict, DurableSeq},
    model::node_id::NodeId,
};
use nomad_ports::{BootVerifier, boot_registry::BootUpdate};

/// A stateless boot registry that introduces the given boot.
#[derive(Debug)]
pub struct StubBootRegistry {
    pub own: BootIntroduction,
    /// The records that it reports, as revision 1.
    pub others: Vec<BootRecord>,
}

impl StubBootRegistry {
    /// Creates a registry with a first boot named `name`.
    pub fn new(name: u64) -> Self {
        let seq = DurableSeq::default();
        Self { own: BootHistory::first(1, name, seq).introduce(seq), others: Vec::new() }
    }
}

impl BootVerifier for StubBootRegistry {
    fn introduce(&self) -> BootIntroduction {
        self.own.clone()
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

    fn update_since(&self, since: u64, _: bool) -> BootUpdate {
        let known = if since == 0 { self.others.clone() } else { Vec::new() };
        BootUpdate { durable_seq: self.own.durable_seq, known, revision: since.max(1) }
    }

    fn observe(&self, _: NodeId, _: (u64, u64), _: DurableSeq, _: &[BootRecord]) -> bool {
        true
    }
}
