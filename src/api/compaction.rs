//! This node's part of a purge: on request, and by itself after an erasure (history rules 11, 16 and 17).

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::backend::Backend;
use nomad_actors::{
    held_copies::HeldCopies,
    messages::{repair_sweeper::RepairSweeperMsg, triggers::TriggersMsg},
    shared::store_job::submit,
};
use nomad_core::{
    model::{object::ObjectId, time::UnixMs},
    order::Dependency,
    read::{
        compaction::{
            CompactionProgress, CompactionRequest, CompactionStep, ReplicationBacklog,
            ReplicationPhase, Tickets,
        },
        forgetting::Forgotten,
        purge_schedule::PurgeSchedule,
    },
};
use nomad_ports::{ObjectStore, object_store::StoreJob, spawn_blocking};
use nomad_runtime::RequestContext;

const SWEEPER_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest interval between checks of the schedule, and counts of the lost-and-found.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The time in which a node's own writes of a forgotten object must reach its home.
const OUTBOX_WAIT_US: u64 = 10_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A scheduled purge goes on without the repair and the publication after this time, since other nodes may be down. The next
/// period then repeats it.
const REPLICATION_WAIT: Duration = Duration::from_secs(600);
/// The local record with the start of the last scheduled rewrite, in big-endian Unix milliseconds.
const REWRITTEN_AT: &str = "purged";

/// A task that ends with its last handle.
type Task = Shared<BoxFuture<'static, Result<(), String>>>;

/// The state of the steps at this node.
#[derive(Default)]
pub struct Compactions {
    /// `None` if the node stores no published copies.
    copies: Option<HeldCopies>,
    forgetting: Mutex<Tickets<Task>>,
    replication: Mutex<Tickets<ReplicationPhase>>,
    superseded_copies: Mutex<Tickets<Task>>,
    schedule: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Compactions {
    pub fn new(copies: HeldCopies) -> Self {
        Self { copies: Some(copies), ..Self::default() }
    }

    /// Ends the schedule and the running steps, which use the store.
    pub fn stop(&self) {
        self.schedule.lock().take();
        *self.forgetting.lock() = Tickets::default();
        *self.superseded_copies.lock() = Tickets::default();
    }
}

/// Returns the progress of a ticket's task, which the first call starts.
fn progress_of<F: Future<Output = Result<(), String>> + Send + 'static>(
    tasks: &Mutex<Tickets<Task>>,
    ticket: u64,
    start: impl FnOnce() -> F,
) -> CompactionProgress {
    let mut tasks = tasks.lock();
    let Some(task) = tasks.get_mut(ticket) else {
        let handle = AbortOnDropHandle::new(tokio::spawn(start()));
        let task = handle.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string())));
        tasks.insert(ticket, task.boxed().shared());
        return CompactionProgress::Running;
    };
    match task.clone().now_or_never() {
        None => CompactionProgress::Running,
        Some(Ok(())) => CompactionProgress::Done,
        Some(Err(reason)) => CompactionProgress::Failed(reason),
    }
}

impl Backend {
    /// Lets the node answer requests for a compaction, and starts its schedule.
    pub fn share_compaction(self: &Arc<Self>) {
        let backend = Arc::downgrade(self);
        let schedule = AbortOnDropHandle::new(tokio::spawn(run_schedule(backend.clone())));
        self.compactions.schedule.lock().replace(schedule);
        let run = move |CompactionRequest { ticket, step }| {
            let backend = backend.upgrade();
            async move {
                let Some(backend) = backend else { return CompactionProgress::NoResponse };
                match step {
                    CompactionStep::Forget(id) => backend.drop_forgotten(ticket, id),
                    CompactionStep::Replication => backend.replicate(ticket).await,
                    CompactionStep::Rewrite => match backend.drop_superseded_copies(ticket) {
                        CompactionProgress::Done => backend.store().compact(ticket),
                        progress => progress,
                    },
                }
            }
            .boxed()
        };
        self.service.group.edge.compaction.get_or_init(|| Box::new(run));
    }

    fn store(&self) -> &Arc<dyn ObjectStore> {
        &self.service.triggers.peers.store
    }

    fn drop_forgotten(&self, ticket: u64, id: ObjectId) -> CompactionProgress {
        progress_of(&self.compactions.forgetting, ticket, || {
            let triggers = &self.service.triggers.peers;
            let message = TriggersMsg::Forget(id.clone());
            triggers.actor.tell(triggers.actor.name(), RequestContext::default(), message);
            let forgotten = triggers.catalog.with(|it| Forgotten::new(id, it.segment_prefixes()));
            let copies = self.compactions.copies.clone();
            let conflicts = self.service.writes.conflicts.clone();
            let service = Arc::clone(&self.service);
            async move {
                let (from, earlier) = (service.sweeper.name(), &service.writes.earlier);
                let deadline = Some(service.system.clock.monotonic().plus_us(OUTBOX_WAIT_US));
                let cx = RequestContext { deadline, ..RequestContext::default() };
                (earlier.replicate(from, cx, &forgotten.id, Dependency::Required).await)
                    .map_err(|_| "writes of the object still wait in its outbox")?;
                drop(service);
                if let Some(copies) = copies {
                    copies.drop_forgotten(&forgotten).await?;
                }
                conflicts.drop_forgotten(&forgotten).await
            }
        })
    }

    fn drop_superseded_copies(&self, ticket: u64) -> CompactionProgress {
        let Some(copies) = self.compactions.copies.clone() else { return CompactionProgress::Done };
        progress_of(&self.compactions.superseded_copies, ticket, || {
            let segments =
                self.service.triggers.peers.catalog.with(|it| it.segment_prefixes().clone());
            async move { copies.drop_superseded(&segments).await }
        })
    }

    async fn replicate(&self, ticket: u64) -> CompactionProgress {
        let (clock, phases) = (&self.service.system.clock, &self.compactions.replication);
        let sweeper = &self.service.sweeper;
        if let Some(phase) = phases.lock().get_mut(ticket) {
            let repair = self.storage_stats.repair.read();
            let backlog = ReplicationBacklog {
                is_comparing: repair.requested > 0,
                oldest_repair: repair.oldest,
                oldest_publication: self.publisher.stats.read().oldest,
            };
            let before = *phase;
            phase.advance(clock.wall(), clock.monotonic(), backlog);
            if matches!(phase, ReplicationPhase::Publishing { .. }) && *phase != before {
                self.service.writes.publisher.expedite(sweeper.name());
            }
            return match phase {
                ReplicationPhase::Done => CompactionProgress::Done,
                _ => CompactionProgress::Running,
            };
        }
        let deadline = Some(clock.monotonic().plus_us(SWEEPER_TIMEOUT.as_micros() as u64));
        let cx = RequestContext { deadline, ..RequestContext::default() };
        if sweeper.ask(sweeper.name(), cx, |reply| RepairSweeperMsg::Sweep { reply }).await.is_ok()
        {
            phases.lock().insert(ticket, ReplicationPhase::Comparing);
        }
        CompactionProgress::Running
    }
}

/// Repeats a step until it has ended. It holds no node alive meanwhile.
async fn finish<F: Future<Output = CompactionProgress>>(
    backend: &Weak<Backend>,
    step: impl Fn(Arc<Backend>) -> F,
) -> Result<(), String> {
    loop {
        match step(backend.upgrade().ok_or("the node is stopping")?).await {
            CompactionProgress::Done => return Ok(()),
            CompactionProgress::Failed(reason) => return Err(reason),
            CompactionProgress::Running | CompactionProgress::NoResponse => {
                sleep(POLL_INTERVAL).await
            }
        }
    }
}

async fn purge(backend: &Weak<Backend>, ticket: u64, period: Duration) -> Result<(), String> {
    let replicated = finish(backend, |it| async move { it.replicate(ticket).await });
    let replicated = (timeout(REPLICATION_WAIT.min(period), replicated).await)
        .unwrap_or_else(|_| Err("the repair or the publication has not ended".to_owned()));
    let dropped = finish(backend, |it| async move { it.drop_superseded_copies(ticket) }).await;
    finish(backend, |it| async move { it.store().compact(ticket) })
        .await
        .and(dropped)
        .and(replicated)
}

async fn run_schedule(weak: Weak<Backend>) {
    let Some((mut schedule, period)) = load_schedule(&weak).await else { return };
    loop {
        sleep(CHECK_INTERVAL.min(period / 8)).await;
        let Some(backend) = weak.upgrade() else { return };
        let system = &backend.service.system;
        let (now, ticket) = (system.clock.wall(), system.entropy.next_u64());
        let last_erasure =
            backend.service.triggers.peers.catalog.with(|it| it.rules().last_erasure());
        let (store, conflicts) =
            (Arc::clone(backend.store()), Arc::clone(&backend.storage_stats.conflicts));
        drop(backend);
        drop(spawn_blocking(move || conflicts.count_waiting(&*store, now)).await);
        if !schedule.poll(now, last_erasure) {
            continue;
        }
        if let Err(reason) = purge(&weak, ticket, period).await {
            warn!(
                reason,
                "erased positions may still be on this node's disk; trying again after schedule.purge"
            );
            continue;
        }
        let record = (
            REWRITTEN_AT.to_owned(),
            Some(schedule.on_rewritten().0.to_be_bytes().to_vec().into()),
        );
        let stored = weak
            .upgrade()
            .map(|it| submit(&**it.store(), |done| StoreJob::Local(vec![record], done)));
        // Without the record, a restart only repeats the rewrite.
        drop(futures::future::OptionFuture::from(stored).await);
    }
}

async fn load_schedule(backend: &Weak<Backend>) -> Option<(PurgeSchedule, Duration)> {
    let (store, period, tag) = backend.upgrade().map(|it| {
        (Arc::clone(it.store()), it.config.schedule.purge, it.service.view.load().this.node.tag())
    })?;
    let read = move || {
        let (_, bytes) = store.local_records(REWRITTEN_AT, None).ok()?.pop()?;
        Some(UnixMs(u64::from_be_bytes((*bytes).try_into().ok()?)))
    };
    let rewritten_at = spawn_blocking(read).await.ok().flatten().unwrap_or_default();
    Some((PurgeSchedule::new(period.as_millis() as u64, tag, rewritten_at), period))
}
