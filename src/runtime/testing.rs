//! Support for the tests of actors: an actor system on tokio's clock, so that paused time controls every timer.

use std::sync::Arc;

use crate::{
    ActorSystem, TraceRecorder,
    stats::ActorState,
    supervisor::{ChildSpec, RootSupervisor, nested},
};
use nomad_core::model::time::{MonotonicUs, UnixMs};
use nomad_ports::{Clock, OsEntropy};

/// Reads tokio's clock; the wall clock starts at a fixed time.
pub struct TokioClock {
    start: tokio::time::Instant,
}

impl Default for TokioClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "the test clock reads tokio's, which tests drive"
    )]
    fn default() -> Self {
        Self { start: tokio::time::Instant::now() }
    }
}

impl Clock for TokioClock {
    fn wall(&self) -> UnixMs {
        UnixMs(1_700_000_000_000 + self.start.elapsed().as_millis() as u64)
    }

    fn monotonic(&self) -> MonotonicUs {
        MonotonicUs(1_000_000 + self.start.elapsed().as_micros() as u64)
    }
}

/// Returns an actor system on a [`TokioClock`].
pub fn test_system() -> ActorSystem {
    let clock: Arc<dyn Clock> = Arc::new(TokioClock::default());
    let entropy = Arc::new(OsEntropy);
    let recorder = TraceRecorder::new(1_000, Arc::clone(&clock), entropy.clone());
    ActorSystem::new(clock, entropy, Arc::new(recorder))
}

/// Starts workers under the supervisor `parent`, and that under the root `node`.
pub async fn start_tree(
    system: &ActorSystem,
    parent: &str,
    workers: Vec<ChildSpec>,
) -> RootSupervisor {
    let children = vec![nested(system, parent, "node", workers)];
    RootSupervisor::start(system, "node", children).await.expect("the tree starts")
}

/// Waits until an actor is running after at least `times` restarts.
pub async fn until_restarted(system: &ActorSystem, name: &str, times: u64) {
    let restarted = async {
        loop {
            let actors = system.registry.read();
            let actor =
                actors.iter().find(|actor| &*actor.name == name).expect("the actor is registered");
            if actor.restarts >= times && actor.state == ActorState::Running {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), restarted).await.expect("restarts");
}
