//! Runs related futures, such as a connection and its requests, in a single runtime task.
//!
//! As separate tasks they would wake each other constantly. The runtime would then wake a second
//! thread, which steals one of them and contends for the same lock; that costs more than most
//! requests. Here they take turns, and only external wakeups reach the runtime.
//!
//! Invariant: a future that is woken is polled afterwards, by the current poll or a later one.

use std::{
    collections::VecDeque,
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU8, Ordering::AcqRel, Ordering::Acquire},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{
    FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered, task::AtomicWaker,
};
use parking_lot::Mutex;

/// Number of new futures started before the main one is polled again.
/// The connection then sends the responses that are ready, so that its client has work while the
/// rest start.
const START_BATCH_MAX: usize = 16;
/// Maximum backlog of unstarted futures; any excess is started too. An HTTP/2 client that cancels
/// its requests can send any number of them.
const WAITING_MAX: usize = 1_024;
/// Number of polling passes before yielding to other tasks.
const TURNS_MAX: usize = 8;

/// Flag: the main future was woken.
const MAIN: u8 = 1;
/// Flag: another future was woken or spawned.
const OTHERS: u8 = 2;
/// Flag: the task is being polled, and checks the other two flags before it returns.
const RUNNING: u8 = 4;

/// A main future and those added by its [`TaskSpawner`]s. They are dropped when the main one ends.
#[derive(Default)]
pub struct SharedTask(Arc<TaskState>);

/// Adds futures to a [`SharedTask`]. It is a weak reference, so those futures may hold it without a
/// cycle.
#[derive(Clone)]
pub struct TaskSpawner(Weak<TaskState>);

#[derive(Default)]
struct TaskState {
    /// Futures that have not been started yet.
    new: Mutex<VecDeque<BoxFuture<'static, ()>>>,
    flags: Arc<WakeFlags>,
}

#[derive(Default)]
struct WakeFlags {
    raised: AtomicU8,
    task: AtomicWaker,
}

impl WakeFlags {
    fn raise(&self, flag: u8) {
        if self.raised.fetch_or(flag, AcqRel) == 0 {
            self.task.wake();
        }
    }

    /// Clears a flag and returns whether it was set.
    fn lower(&self, flag: u8) -> bool {
        self.raised.fetch_and(!flag, AcqRel) & flag != 0
    }

    fn waker(self: &Arc<Self>, flag: u8) -> Waker {
        Waker::from(Arc::new(FlagWaker(Arc::clone(self), flag)))
    }
}

struct FlagWaker(Arc<WakeFlags>, u8);

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.0.raise(self.1);
    }
}

impl TaskSpawner {
    /// Spawns a future, or drops it if the task has ended. A panic ends only that future, as with a
    /// separate task.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(state) = self.0.upgrade() {
            state.new.lock().push_back(future.boxed());
            state.flags.raise(OTHERS);
        }
    }

    /// Returns whether any future has not been started yet.
    pub fn has_new(&self) -> bool {
        self.0.upgrade().is_some_and(|state| !state.new.lock().is_empty())
    }
}

impl SharedTask {
    /// Returns a handle for adding futures.
    pub fn spawner(&self) -> TaskSpawner {
        TaskSpawner(Arc::downgrade(&self.0))
    }

    /// Runs all futures until `main` ends. The others are polled first, so that `main` sees all
    /// their output.
    pub async fn run<F: Future>(self, main: F) -> F::Output {
        let TaskState { new, flags } = &*self.0;
        let (of_main, of_others) = (flags.waker(MAIN), flags.waker(OTHERS));
        let mut others = FuturesUnordered::new();
        let mut main = pin!(main);
        flags.raise(MAIN);
        poll_fn(|cx| {
            flags.task.register(cx.waker());
            flags.raised.fetch_or(RUNNING, AcqRel);
            for _ in 0..TURNS_MAX {
                if flags.lower(OTHERS) {
                    let mut new = new.lock();
                    let begun =
                        new.len().min(START_BATCH_MAX).max(new.len().saturating_sub(WAITING_MAX));
                    others.extend(new.drain(..begun).map(|it| AssertUnwindSafe(it).catch_unwind()));
                    if !new.is_empty() {
                        flags.raise(OTHERS);
                    }
                    drop(new);
                    let cx = &mut Context::from_waker(&of_others);
                    while let Poll::Ready(Some(_)) = others.poll_next_unpin(cx) {}
                }
                if flags.lower(MAIN)
                    && let Poll::Ready(end) = main.as_mut().poll(&mut Context::from_waker(&of_main))
                {
                    return Poll::Ready(end);
                }
                if flags.raised.compare_exchange(RUNNING, 0, AcqRel, Acquire).is_ok() {
                    return Poll::Pending;
                }
            }
            // A flag is still set, which suppresses other wakeups, so the task must wake itself.
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn futures_run_in_order_on_one_task() {
        let (task, (sender, mut receiver)) =
            (SharedTask::default(), mpsc::channel(START_BATCH_MAX + 2));
        for index in 0..START_BATCH_MAX + 2 {
            let sender = sender.clone();
            task.spawner()
                .spawn(async move { sender.try_send((index, tokio::task::id())).unwrap() });
        }
        drop(sender);
        let main = async move {
            assert_eq!(receiver.len(), START_BATCH_MAX);
            let mut indices = Vec::new();
            while let Some((index, id)) = receiver.recv().await {
                assert_eq!(id, tokio::task::id());
                indices.push(index);
            }
            indices
        };
        let indices = tokio::spawn(task.run(main)).await.unwrap();
        assert!(indices.into_iter().eq(0..START_BATCH_MAX + 2));
    }

    #[tokio::test]
    async fn spawn_backlog_is_bounded() {
        let task = SharedTask::default();
        let (spawner, held) = (task.spawner(), Arc::new(()));
        let main = async {
            for _ in 0..10 {
                for _ in 0..WAITING_MAX {
                    let held = Arc::clone(&held);
                    spawner.spawn(async move { drop(held) });
                }
                tokio::task::yield_now().await;
                assert!(Arc::strong_count(&held) <= 1 + WAITING_MAX);
            }
        };
        task.run(main).await;
    }

    #[tokio::test]
    async fn panic_ends_only_its_own_future() {
        let task = SharedTask::default();
        let spawner = task.spawner();
        let ((done, is_done), (held, is_dropped)) = (oneshot::channel(), oneshot::channel::<()>());
        spawner.spawn(async { panic!("a bug in a handler") });
        spawner.spawn(async move { done.send(()).unwrap() });
        let own = spawner.clone();
        spawner.spawn(async move {
            let _held = (held, own);
            std::future::pending().await
        });
        task.run(is_done).await.unwrap();
        assert!(is_dropped.await.is_err());
        let (late, is_dropped) = oneshot::channel();
        spawner.spawn(async move { late.send(()).unwrap() });
        assert!(is_dropped.await.is_err());
    }

    #[tokio::test]
    async fn busy_future_does_not_starve_others() {
        let task = SharedTask::default();
        task.spawner().spawn(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        task.run(tokio::spawn(async {})).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn cross_thread_wakeups_are_not_lost() {
        let (task, (sender, mut receiver)) = (SharedTask::default(), mpsc::channel(1));
        let spawner = task.spawner();
        let main = async move { while receiver.recv().await.is_some() {} };
        let running = tokio::spawn(task.run(main));
        for _ in 0..10_000 {
            let ((go, may_go), (done, is_done)) = (oneshot::channel(), oneshot::channel());
            spawner.spawn(async move { done.send(may_go.await).unwrap() });
            sender.send(()).await.unwrap();
            go.send(()).unwrap();
            is_done.await.unwrap().unwrap();
        }
        drop(sender);
        running.await.unwrap();
    }
}
