//! The `overlay` actor: supervises the libp2p swarm's event loop, and restarts it when it ends or
//! panics.
//!
//! Known groups and this node's announcements are held behind the port and survive a restart.
//! Killing the actor stops the event loop.

use std::sync::Arc;

use futures::FutureExt as _;

use crate::messages::overlay::OverlayMsg;
use nomad_ports::OverlayRun;
use nomad_runtime::{ActorContext, HandlerResult, Outcome, Worker};

/// Dropping the actor stops the event loop.
pub struct OverlayActor {
    /// Distinguishes this generation's event loop from an earlier one.
    generation: u64,
}

impl Worker for OverlayActor {
    type Msg = OverlayMsg;
    type Args = Arc<dyn OverlayRun>;

    fn start(run: &Self::Args, me: &ActorContext<'_, OverlayMsg>) -> Result<Self, String> {
        let generation = me.system.entropy.next_u64();
        let ended = move |reason| OverlayMsg::Ended { run_generation: generation, reason };
        me.pipe_to_self(me.request, run.run().map(ended));
        Ok(Self { generation })
    }

    fn handle(&mut self, _: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        let OverlayMsg::Ended { run_generation, reason } = message;
        if run_generation != self.generation {
            return Ok(Outcome::Dropped("event loop of an earlier generation"));
        }
        Err(format!("the overlay ended: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use futures::future::BoxFuture;
    use tokio::sync::mpsc;

    use super::*;
    use nomad_runtime::{supervisor::RootSupervisor, testing::test_system, worker};

    #[derive(Debug)]
    enum End {
        Returns,
        Panics,
        Never,
    }

    /// Event loops that end as scripted, and count how many run concurrently.
    struct FakeRuns {
        ends: std::sync::Mutex<Vec<End>>,
        started: mpsc::Sender<()>,
        alive: Arc<AtomicUsize>,
    }

    struct AliveGuard(Arc<AtomicUsize>);

    impl Drop for AliveGuard {
        fn drop(&mut self) {
            self.0.fetch_sub(1, SeqCst);
        }
    }

    impl OverlayRun for FakeRuns {
        fn run(&self) -> BoxFuture<'static, String> {
            let end = self.ends.lock().unwrap().pop().unwrap_or(End::Never);
            let (alive, started) = (Arc::clone(&self.alive), self.started.clone());
            Box::pin(async move {
                assert_eq!(alive.fetch_add(1, SeqCst), 0, "one run at a time");
                let _alive = AliveGuard(alive);
                started.send(()).await.unwrap();
                match end {
                    End::Returns => "scripted by the test".into(),
                    End::Panics => panic!("scripted by the test"),
                    End::Never => std::future::pending().await,
                }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn overlay_restarts_after_exit_panic_or_kill() {
        let (started, mut starts) = mpsc::channel(8);
        let alive = Arc::default();
        let ends = vec![End::Never, End::Never, End::Panics, End::Returns].into();
        let run = Arc::new(FakeRuns { ends, started, alive: Arc::clone(&alive) });
        let system = test_system();
        let (_, spec) = worker::<OverlayActor>(&system, "overlay", "node", run);
        let root = RootSupervisor::start(&system, "node", vec![spec]).await.unwrap();
        for _ in 0..3 {
            starts.recv().await.unwrap();
        }
        assert!(system.registry.kill("overlay"));
        starts.recv().await.unwrap();
        let actors = system.registry.read();
        let overlay = actors.iter().find(|actor| &*actor.name == "overlay").unwrap();
        assert_eq!(overlay.restarts, 3, "{overlay:?}");
        root.stop().await;
        while alive.load(SeqCst) > 0 {
            tokio::task::yield_now().await;
        }
    }
}
