//! The `expiry` actor: periodically removes expired objects from disk, one bounded batch at a time.
//!
//! Reads already treat them as absent; the sweep only reclaims their space.

use std::time::Duration;

use crate::messages::{expiry::ExpiryMsg, local_store::LocalStoreMsg};
use nomad_ports::object_store::SweepResult;
use nomad_runtime::{ActorContext, Address, HandlerResult, Outcome, Worker};

/// Maximum objects removed per batch, so that writes are not held up behind it.
const BATCH_MAX: usize = 500;

/// Ticks after which a sweep without a result is considered lost.
const SWEEP_TIMEOUT_TICKS: u32 = 2;

#[derive(Clone)]
pub struct ExpiryArgs {
    pub store: Address<LocalStoreMsg>,
    pub interval: Duration,
}

pub struct ExpiryActor {
    args: ExpiryArgs,
    /// Distinguishes this generation's timers from those of a failed one.
    generation: u64,
    /// Ticks since the running sweep last returned a result; `None` if no sweep is running.
    waiting_ticks: Option<u32>,
}

impl ExpiryActor {
    fn sweep(&mut self, cx: &ActorContext<'_, ExpiryMsg>) {
        self.waiting_ticks = Some(0);
        let message = LocalStoreMsg::Sweep { limit: BATCH_MAX, to: cx.me.clone() };
        cx.tell(&self.args.store, message);
    }
}

impl Worker for ExpiryActor {
    type Msg = ExpiryMsg;
    type Args = ExpiryArgs;

    fn start(args: &ExpiryArgs, me: &ActorContext<'_, ExpiryMsg>) -> Result<Self, String> {
        let generation = me.system.entropy.next_u64();
        me.tick_after(args.interval, ExpiryMsg::Tick(generation));
        Ok(Self { args: args.clone(), generation, waiting_ticks: None })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        match message {
            ExpiryMsg::Tick(tick_generation) if tick_generation != self.generation => {
                Ok(Outcome::Dropped("timer of an earlier generation"))
            }
            ExpiryMsg::Tick(_) => {
                cx.tick_after(self.args.interval, ExpiryMsg::Tick(self.generation));
                if !cx.system.clock.status().is_confirmed() {
                    return Ok(Outcome::Refused("this node's clock is not confirmed"));
                }
                // A sweep whose result was lost with a killed `local_store` eventually times out.
                if let Some(ticks) =
                    self.waiting_ticks.filter(|&ticks| ticks < SWEEP_TIMEOUT_TICKS - 1)
                {
                    self.waiting_ticks = Some(ticks + 1);
                    return Ok(Outcome::Done("previous sweep still running"));
                }
                self.sweep(cx);
                Ok(Outcome::Done("sweep requested"))
            }
            ExpiryMsg::Swept(Ok(SweepResult { removed, more })) => {
                if removed > 0 {
                    tracing::debug!(removed, "expired objects were removed");
                }
                self.waiting_ticks = None;
                if more {
                    self.sweep(cx);
                }
                Ok(Outcome::Done(if more { "more to sweep" } else { "swept" }))
            }
            ExpiryMsg::Swept(Err(error)) => {
                self.waiting_ticks = None;
                Ok(Outcome::Failed(error.to_string().into()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_tree::TestTree;
    use nomad_ports::ObjectStore as _;
    use nomad_runtime::worker;

    async fn tree() -> TestTree {
        TestTree::with(|system, store| {
            let args = ExpiryArgs { store: store.clone(), interval: Duration::from_secs(60) };
            vec![worker::<ExpiryActor>(system, "expiry", "storage", args).1]
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn expired_objects_are_swept_in_bounded_batches() {
        let tree = tree().await;
        for index in 0..BATCH_MAX * 2 + 1 {
            tree.put(&format!("k{index}"), Some(30)).await.unwrap().unwrap().unwrap();
        }
        tree.put("kept", None).await.unwrap().unwrap().unwrap();
        tokio::time::sleep(Duration::from_secs(59)).await;
        assert_eq!(tree.store.stats().swept, 0);
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(tree.store.stats().swept, BATCH_MAX as u64 * 2 + 1);
        tree.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn sweep_resumes_after_kill_without_duplicate_timers() {
        let tree = tree().await;
        for round in 0..4 {
            tree.put(&format!("k{round}"), Some(1)).await.unwrap().unwrap().unwrap();
            assert!(tree.system.registry.kill("expiry"));
            tree.until_restarted("expiry", round + 1).await;
            tokio::time::sleep(Duration::from_secs(61)).await;
            assert_eq!(tree.store.stats().swept, round + 1);
        }
        let handled = |tree: &TestTree| {
            let actors = tree.system.registry.read();
            actors.iter().find(|actor| &*actor.name == "expiry").map(|actor| actor.handled)
        };
        let before = handled(&tree).unwrap();
        tokio::time::sleep(Duration::from_secs(600)).await;
        // One tick and one result per minute.
        assert!(handled(&tree).unwrap() - before <= 22);
        tree.root.stop().await;
    }
}
