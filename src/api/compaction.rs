//! This node's part of a requested compaction.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use parking_lot::Mutex;

use crate::backend::Backend;
use nomad_actors::messages::repair_sweeper::RepairSweeperMsg;
use nomad_core::read::compaction::{
    CompactionProgress, CompactionRequest, CompactionStep, ReplicationBacklog, ReplicationPhase,
    Tickets,
};
use nomad_runtime::RequestContext;

const SWEEPER_TIMEOUT: Duration = Duration::from_millis(500);

impl Backend {
    /// Lets the node answer requests for a compaction.
    pub fn share_compaction(self: &Arc<Self>) {
        let backend = Arc::downgrade(self);
        let phases = Arc::<Mutex<Tickets<ReplicationPhase>>>::default();
        let run = move |CompactionRequest { ticket, step }| {
            let backend = backend.upgrade();
            let phases = Arc::clone(&phases);
            async move {
                let Some(backend) = backend else { return CompactionProgress::NoResponse };
                match step {
                    CompactionStep::Replication => backend.replicate(&phases, ticket).await,
                    CompactionStep::Rewrite => backend.service.reads.compact_store(ticket),
                }
            }
            .boxed()
        };
        self.service.reads.compaction.get_or_init(|| Box::new(run));
    }

    async fn replicate(
        &self,
        phases: &Mutex<Tickets<ReplicationPhase>>,
        ticket: u64,
    ) -> CompactionProgress {
        let clock = &self.service.system.clock;
        if let Some(phase) = phases.lock().get_mut(ticket) {
            let repair = self.storage_stats.repair.read();
            let backlog = ReplicationBacklog {
                is_comparing: repair.requested > 0,
                oldest_repair: repair.oldest,
                oldest_publication: self.publisher.stats.read().oldest,
            };
            phase.advance(clock.wall(), clock.monotonic(), backlog);
            return match phase {
                ReplicationPhase::Done => CompactionProgress::Done,
                _ => CompactionProgress::Running,
            };
        }
        let deadline = Some(clock.monotonic().plus_us(SWEEPER_TIMEOUT.as_micros() as u64));
        let cx = RequestContext { deadline, ..RequestContext::default() };
        let sweeper = &self.service.sweeper;
        if sweeper.ask(sweeper.name(), cx, |reply| RepairSweeperMsg::Sweep { reply }).await.is_ok()
        {
            phases.lock().insert(ticket, ReplicationPhase::Comparing);
        }
        CompactionProgress::Running
    }
}
