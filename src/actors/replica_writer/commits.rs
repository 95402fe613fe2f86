//! Collects the commits of an actor's shards into one job of the store, which returns one message.

use std::{mem, sync::Arc};

use super::{ReplicaWriterArgs, WriterCx};
use crate::messages::replica_writer::{CommittedJob, PendingCommit, ReplicaWriterMsg};
use nomad_ports::{
    Clock,
    object_store::{FailedCommits, RegisterJob, ShardWrites, StoreError, StoreJob},
};
use nomad_runtime::{Address, RequestContext};

/// A job is submitted once it has this many commits, or bytes of values.
const COMMITS_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;

/// The commits that are not submitted yet.
#[derive(Default)]
pub(super) struct CommitBuffer {
    writes: Vec<ShardWrites>,
    commits: Vec<PendingCommit>,
    bytes: usize,
    /// The size of the last job, which the next one is likely to have.
    last_len: usize,
}

impl CommitBuffer {
    pub fn push(&mut self, writes: ShardWrites, commit: PendingCommit) {
        if self.is_empty() {
            self.writes.reserve(self.last_len * 2);
            self.commits.reserve(self.last_len * 2);
        }
        let registers = writes.writes.iter().filter_map(|(_, register)| register.as_ref());
        self.bytes += registers.map(|register| register.value.len_bytes()).sum::<usize>();
        self.writes.push(writes);
        self.commits.push(commit);
    }

    pub fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.commits.len() >= COMMITS_MAX || self.bytes >= BYTES_MAX
    }

    /// Submits the commits as one job. `generation` is the actor's.
    pub fn submit(
        &mut self,
        cx: &WriterCx<'_>,
        ReplicaWriterArgs { store, catalog, .. }: &ReplicaWriterArgs,
        generation: u64,
    ) {
        let last_len = self.commits.len();
        let Self { writes, commits, .. } = mem::replace(self, Self { last_len, ..Self::default() });
        let (to, clock) = (cx.me.clone(), Arc::clone(&cx.system.clock));
        let mut guard = JobGuard { to, clock, generation, commits };
        let report = catalog.on_written(writes.iter().flat_map(|it| &it.writes));
        let done = Box::new(move |result| {
            guard.complete(result);
            report.into_iter().for_each(|report| report());
        });
        store.submit(StoreJob::Registers(RegisterJob { commits: writes, done }));
    }
}

/// Tells the actor of a job's end, also if the store drops it.
struct JobGuard {
    to: Address<ReplicaWriterMsg>,
    clock: Arc<dyn Clock>,
    generation: u64,
    commits: Vec<PendingCommit>,
}

impl JobGuard {
    fn complete(&mut self, result: Result<FailedCommits, StoreError>) {
        let Some(trace) = self.commits.first().map(|commit| commit.span.trace) else { return };
        let (commits, at) = (mem::take(&mut self.commits), self.clock.monotonic());
        let job = CommittedJob { generation: self.generation, commits, result, at };
        let request = RequestContext { trace, deadline: None };
        self.to.tell(self.to.name(), request, ReplicaWriterMsg::Committed(job));
    }
}

impl Drop for JobGuard {
    fn drop(&mut self) {
        if !self.commits.is_empty() {
            self.complete(Err(StoreError::OutcomeUnknown {
                reason: "its writer has ended".into(),
            }));
        }
    }
}
