//! The runtime as something that runs tasks in turn: lets one of them go after those that are ready now.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::AcqRel, Ordering::Release},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// Waits until the tasks that are ready to run have run. A task that writes to a socket does so once for all that they have to say.
///
/// It costs a look at the sockets, and perhaps a thread woken for nothing: worth it only where others are likely to have something.
#[derive(Debug)]
pub struct TaskTurn {
    sign: Arc<TurnSign>,
    waker: Waker,
    is_waited_for: bool,
}

#[derive(Debug, Default)]
struct TurnSign {
    has_come: AtomicBool,
    task: AtomicWaker,
}

impl Wake for TurnSign {
    fn wake(self: Arc<Self>) {
        self.has_come.store(true, Release);
        self.task.wake();
    }
}

impl Default for TaskTurn {
    fn default() -> Self {
        let sign = Arc::<TurnSign>::default();
        Self { waker: Waker::from(Arc::clone(&sign)), sign, is_waited_for: false }
    }
}

impl TaskTurn {
    /// Is ready once the others have run. It may be polled in between: whatever else wakes the task does not bring its turn.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        self.sign.task.register(cx.waker());
        if !self.is_waited_for {
            self.is_waited_for = true;
            // Its first poll says whom to wake, and that is all that is wanted of it.
            let after_others = pin!(tokio::task::yield_now());
            let _ = after_others.poll(&mut Context::from_waker(&self.waker));
        }
        if !self.sign.has_come.swap(false, AcqRel) {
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

    /// Tasks that are woken together, each of which wakes the one that waits for its turn.
    async fn tasks_before_the_turn(tasks: u32) -> u32 {
        let (ran, sender) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicWaker::new()));
        for _ in 0..tasks {
            let (ran, sender) = (Arc::clone(&ran), Arc::clone(&sender));
            tokio::spawn(async move {
                ran.fetch_add(1, Relaxed);
                sender.wake();
            });
        }
        let mut turn = TaskTurn::default();
        poll_fn(|cx| {
            sender.register(cx.waker());
            turn.poll(cx)
        })
        .await;
        ran.load(Relaxed)
    }

    #[tokio::test]
    async fn a_turn_comes_after_all_that_are_ready_whoever_wakes_the_task() {
        assert_eq!(tasks_before_the_turn(5).await, 5);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_turn_comes_again_and_again() {
        let turns = tokio::spawn(async {
            let mut turn = TaskTurn::default();
            for _ in 0..1_000 {
                poll_fn(|cx| turn.poll(cx)).await;
            }
        });
        turns.await.unwrap();
    }
}
