//! A reusable yield that resumes a task after the tasks that are currently ready.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::AcqRel, Ordering::Release},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// Waits until the ready tasks have run, so that a task can write all their output to a socket at
/// once.
///
/// It costs a poll of the IO driver and possibly a spurious thread wakeup, so use it only where
/// other tasks are likely to have output.
#[derive(Debug)]
pub struct TaskYield {
    signal: Arc<YieldSignal>,
    waker: Waker,
    is_waited_for: bool,
}

#[derive(Debug, Default)]
struct YieldSignal {
    is_ready: AtomicBool,
    task: AtomicWaker,
}

impl Wake for YieldSignal {
    fn wake(self: Arc<Self>) {
        self.is_ready.store(true, Release);
        self.task.wake();
    }
}

impl Default for TaskYield {
    fn default() -> Self {
        let signal = Arc::<YieldSignal>::default();
        Self { waker: Waker::from(Arc::clone(&signal)), signal, is_waited_for: false }
    }
}

impl TaskYield {
    /// Becomes ready once the other tasks have run. It may be polled in between: unrelated wakeups
    /// do not complete it.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.signal.task.register(cx.waker());
        if !self.is_waited_for {
            self.is_waited_for = true;
            // The first poll registers the waker, which is all that is needed.
            let after_others = pin!(tokio::task::yield_now());
            let _ = after_others.poll(&mut Context::from_waker(&self.waker));
        }
        if !self.signal.is_ready.swap(false, AcqRel) {
            return Poll::Pending;
        }
        self.is_waited_for = false;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        sync::atomic::{AtomicU32, Ordering::Relaxed},
    };

    use super::*;

    /// Spawns tasks that become ready together and each wake the yielding task. Returns how many
    /// ran before it resumed.
    async fn tasks_run_before_yield(tasks: u32) -> u32 {
        let (ran, sender) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicWaker::new()));
        for _ in 0..tasks {
            let (ran, sender) = (Arc::clone(&ran), Arc::clone(&sender));
            tokio::spawn(async move {
                ran.fetch_add(1, Relaxed);
                sender.wake();
            });
        }
        let mut task_yield = TaskYield::default();
        poll_fn(|cx| {
            sender.register(cx.waker());
            task_yield.poll(cx)
        })
        .await;
        ran.load(Relaxed)
    }

    #[tokio::test]
    async fn task_yield_waits_for_all_ready_tasks() {
        assert_eq!(tasks_run_before_yield(5).await, 5);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn task_yield_is_reusable() {
        let turns = tokio::spawn(async {
            let mut task_yield = TaskYield::default();
            for _ in 0..1_000 {
                poll_fn(|cx| task_yield.poll(cx)).await;
            }
        });
        turns.await.unwrap();
    }
}
