//! The last stage of a write: updates the indexes in memory, and then responds. A batch with shapes or several moves does that on a
//! thread of its own, while the writer commits the next one.
//!
//! Invariant: batches finish in the order of their commits.

use std::{
    io, mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{
            AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
        mpsc::{SendError, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
};

use super::batch::StagedBatch;
use crate::fjall_store::StoreShared;

/// Maximum number of batches that wait. The writer then waits too.
const QUEUE_MAX: usize = 4;
/// Up to this many moves take less time than waking the thread.
pub const INLINE_MOVES_MAX: usize = 2;

#[expect(clippy::large_enum_variant, reason = "nearly every task is a batch")]
enum Task {
    /// A committed batch, and the time that its commit took.
    Finish(StagedBatch, u64),
    /// Dropped once the batches before it have finished.
    Signal(SyncSender<()>),
}

/// Marks the store as failed if the thread panics.
struct PanicGuard(Arc<StoreShared>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.writer_failed.store(true, Relaxed);
        }
    }
}

/// The writer's handle of the thread. Dropping it finishes the queued batches.
pub(crate) struct Indexer {
    shared: Arc<StoreShared>,
    /// The number of tasks that are queued or running.
    pending: Arc<AtomicUsize>,
    thread: Option<(SyncSender<Task>, JoinHandle<()>)>,
}

impl Indexer {
    pub fn start(shared: Arc<StoreShared>) -> io::Result<Self> {
        let ((queue, tasks), pending) = (sync_channel(QUEUE_MAX), Arc::new(AtomicUsize::new(0)));
        let (guard, count) = (PanicGuard(Arc::clone(&shared)), Arc::clone(&pending));
        let thread = thread::Builder::new().name("nomad-indexer".into()).spawn(move || {
            let guard = guard;
            for task in tasks {
                run(&guard.0, task);
                count.fetch_sub(1, Release);
            }
        })?;
        Ok(Self { shared, pending, thread: Some((queue, thread)) })
    }

    /// Finishes a committed batch, now or on the thread.
    pub fn finish(&self, staged: StagedBatch, commit_us: u64) {
        let is_small = staged.position_changes.len() <= INLINE_MOVES_MAX
            && staged.shape_changes.iter().all(|(_, shape)| shape.is_none());
        let task = Task::Finish(staged, commit_us);
        if is_small && self.is_idle() { run(&self.shared, task) } else { self.send(task) }
    }

    /// Waits until all batches have finished.
    pub fn wait(&self) {
        if !self.is_idle() {
            let (signal, signalled) = sync_channel(0);
            self.send(Task::Signal(signal));
            let _ = signalled.recv();
        }
    }

    pub fn is_idle(&self) -> bool {
        self.pending.load(Acquire) == 0
    }

    fn send(&self, task: Task) {
        self.pending.fetch_add(1, Relaxed);
        // After a panic of the thread, which has marked the store as failed.
        if let Some((queue, _)) = &self.thread
            && let Err(SendError(task)) = queue.send(task)
        {
            run(&self.shared, task);
        }
    }
}

impl Drop for Indexer {
    fn drop(&mut self) {
        if let Some((queue, thread)) = self.thread.take() {
            drop(queue);
            // A panic is already logged.
            let _ = thread.join();
        }
    }
}

fn run(shared: &StoreShared, task: Task) {
    match task {
        Task::Finish(mut staged, commit_us) => {
            if catch_unwind(AssertUnwindSafe(|| update_indexes(shared, &mut staged))).is_err() {
                // The batch is durable, and dropping its responses would imply that it never began.
                shared.writer_failed.store(true, Relaxed);
            }
            staged.respond(None, commit_us);
        }
        Task::Signal(signal) => drop(signal),
    }
}

fn update_indexes(shared: &StoreShared, staged: &mut StagedBatch) {
    // Before the spatial index, so that a query finds the object or learns of its departure.
    shared.departed_at_ms.fetch_max(staged.departed_at.0, Relaxed);
    // Before responding, so that a client's next query sees its move.
    shared.spatial_index.apply(mem::take(&mut staged.position_changes));
    shared.shapes.apply(mem::take(&mut staged.shape_changes));
    // After the spatial index, so that a query finds an object's lock or its new position.
    shared.locks.apply(mem::take(&mut staged.lock_changes));
    shared.work.record(&staged.updated);
}
