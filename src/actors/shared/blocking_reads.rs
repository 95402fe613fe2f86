//! Readings of the store for others, on threads that may wait: so many run at a time, and so many more wait for their turn.

use std::sync::Arc;

use tokio::sync::Semaphore;

use nomad_runtime::{Reply, TaskScope};

/// The places of readings.
pub struct BlockingReads {
    running: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    tasks: TaskScope,
}

impl BlockingReads {
    /// Lets `running_max` run at a time, and `slots_max` run or wait.
    pub fn new(tasks: &TaskScope, running_max: usize, slots_max: usize) -> Self {
        let slots = |count| Arc::new(Semaphore::new(count));
        Self { running: slots(running_max), slots: slots(slots_max), tasks: tasks.clone() }
    }

    /// Answers with what is read, unless whoever has asked has gone while the reading waited.
    ///
    /// # Errors
    /// Gives the reply back when too many wait.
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
