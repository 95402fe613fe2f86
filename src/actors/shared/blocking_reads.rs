//! Bounded pool for store reads on blocking threads.

use std::sync::Arc;

use tokio::sync::Semaphore;

use nomad_runtime::{Reply, TaskScope};

/// Limits the reads that run concurrently, and those that queue behind them.
pub struct BlockingReads {
    running: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    tasks: TaskScope,
}

impl BlockingReads {
    /// At most `running_max` reads run concurrently, and at most `slots_max` run or wait.
    pub fn new(tasks: &TaskScope, running_max: usize, slots_max: usize) -> Self {
        let slots = |count| Arc::new(Semaphore::new(count));
        Self { running: slots(running_max), slots: slots(slots_max), tasks: tasks.clone() }
    }

    /// Runs `read` and replies with its result, unless the caller has gone while it was queued.
    ///
    /// # Errors
    /// Returns `reply` if the queue is full.
    pub fn spawn<T: Send + 'static>(
        &self,
        reply: Reply<T>,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(), Reply<T>> {
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else { return Err(reply) };
        let (running, tasks) = (Arc::clone(&self.running), self.tasks.clone());
        self.tasks.spawn_to_completion(async move {
            let Ok(permit) = running.acquire_owned().await else { return };
            tasks.spawn_blocking(move || {
                let _held = (slot, permit);
                if !reply.is_closed() {
                    reply.send(read());
                }
            });
        });
        Ok(())
    }
}
