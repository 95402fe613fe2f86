//! The `local_store` actor: submits unreplicated writes to the store's writer thread.
//!
//! These are the expiry sweep and the deletes of `legacy_migration`. Client writes do not pass
//! through here: `replica_writer-N` and `outbox` submit their own jobs.
//!
//! The writer thread replies to the caller directly. If the actor is killed, submitted jobs
//! therefore still complete; messages in its mailbox are never started.

use std::sync::Arc;

use crate::messages::{expiry::ExpiryMsg, local_store::LocalStoreMsg};
use nomad_core::model::{change::Written, time::MonotonicUs};
use nomad_ports::{
    ObjectStore,
    object_store::{Completion, Receipt, StoreError, StoreHealth, StoreJob, WriteJob, WriteResult},
};
use nomad_runtime::{
    ActorContext, ActorSystem, HandlerResult, Outcome, Reply, Worker, commit_span::CommitSpan,
};

pub struct LocalStore {
    store: Arc<dyn ObjectStore>,
}

/// A caller that waits for its batch, and the span that records the commit.
struct PendingWrite {
    reply: Reply<WriteResult>,
    system: ActorSystem,
    deadline: Option<MonotonicUs>,
    commit: CommitSpan,
}

impl Completion for PendingWrite {
    fn is_abandoned(&self) -> bool {
        self.reply.is_closed()
            || self.deadline.is_some_and(|deadline| self.system.clock.monotonic() >= deadline)
    }

    fn complete(self: Box<Self>, receipt: Receipt) {
        let Receipt { result, queued_us, commit_us, batch_len } = receipt;
        let outcome = match &result {
            Ok(Ok(Written::Removed)) => Outcome::Done("removed"),
            Ok(Ok(written)) if written.is_created() => Outcome::Done("created"),
            Ok(Ok(_)) => Outcome::Done("replaced"),
            Ok(Err(_)) => Outcome::Refused("precondition failed"),
            Err(StoreError::Abandoned) => Outcome::Dropped("its caller had gone"),
            Err(error) => Outcome::Failed(error.to_string().into()),
        };
        self.commit.end_with_timing(
            &self.system,
            (queued_us, commit_us),
            batch_len as u32,
            outcome,
        );
        self.reply.send(result);
    }
}

impl Worker for LocalStore {
    type Msg = LocalStoreMsg;
    type Args = Arc<dyn ObjectStore>;

    fn start(store: &Self::Args, _: &ActorContext<'_, LocalStoreMsg>) -> Result<Self, String> {
        check_health(&**store)?;
        Ok(Self { store: Arc::clone(store) })
    }

    fn handle(&mut self, cx: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        check_health(&*self.store)?;
        match message {
            LocalStoreMsg::Write { tier, id, change, reply } => {
                let done = Box::new(PendingWrite {
                    reply,
                    system: cx.system.clone(),
                    deadline: cx.request.deadline,
                    commit: CommitSpan::begin(cx, Some(id.clone())),
                });
                self.store.submit(StoreJob::Write(WriteJob { tier, id, change, done }));
            }
            LocalStoreMsg::Sweep { limit, to } => {
                let (from, context) = (Arc::clone(cx.me.name()), cx.request);
                let done = move |swept| {
                    to.tell(&from, context, ExpiryMsg::Swept(swept));
                };
                self.store.submit(StoreJob::Sweep { limit, done: Box::new(done) });
            }
        }
        Ok(Outcome::Done("submitted to the writer"))
    }
}

/// Fails if the store's writer thread has died. A restart of the actor cannot fix that, so the
/// failures escalate until the process exits.
fn check_health(store: &dyn ObjectStore) -> Result<(), String> {
    match store.health() {
        StoreHealth::Failed { reason } => Err(reason),
        StoreHealth::Up | StoreHealth::ForDeletions { .. } | StoreHealth::ReadOnly { .. } => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use nomad_ports::object_store::Tier;
    use nomad_runtime::{AskError, Outcome, trace_recorder::TraceFilter};

    use super::Written;
    use crate::test_tree::TestTree;

    #[tokio::test(start_paused = true)]
    async fn write_records_message_and_commit_spans() {
        let tree = TestTree::start().await;
        let written = tree.put("a", None).await.unwrap().unwrap().unwrap();
        assert!(matches!(written, Written::Stored { created: true, .. }));
        let filter = TraceFilter { object: Some("a".into()), ..TraceFilter::default() };
        let records = tree.system.recorder.find(&filter, 10);
        let steps: Vec<_> = records.iter().map(|r| (&*r.from, &*r.to, r.kind)).collect();
        // The memory store completes within the handler, so the commit is recorded first.
        assert_eq!(steps, [("local_store", "writer", "Commit"), ("test", "local_store", "Write")]);
        assert_eq!(records[0].parent, records[1].span);
        tree.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn write_after_deadline_is_dropped() {
        let tree = TestTree::start().await;
        let late = {
            let mut cx = tree.context(0);
            cx.deadline = Some(tree.system.clock.monotonic());
            let id = crate::test_tree::object("late");
            let change = nomad_core::model::change::Change::Delete {
                condition: nomad_core::model::change::Condition::Any,
            };
            tree.writer
                .ask(&tree.from, cx, |reply| crate::messages::local_store::LocalStoreMsg::Write {
                    tier: Tier::Group,
                    id,
                    change,
                    reply,
                })
                .await
        };
        assert!(matches!(late, Err(AskError::DeadlinePassed { .. })), "{late:?}");
        // The actor dequeues the message after the ask has timed out.
        tree.put("other", None).await.unwrap().unwrap().unwrap();
        let records = tree.system.recorder.find(&TraceFilter::default(), 100);
        assert!(records.iter().any(|r| matches!(r.outcome, Outcome::Dropped(_))), "{records:?}");
        tree.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn kill_under_load_loses_no_acknowledged_write() {
        let tree = TestTree::start().await;
        let mut acknowledged = Vec::new();
        for index in 0..200 {
            if index % 50 == 25 {
                assert!(tree.system.registry.kill("local_store"));
            }
            let id = format!("k{index}");
            match tree.put(&id, None).await {
                Ok(Ok(Ok(_))) => acknowledged.push(id),
                Err(AskError::Gone { .. }) => {
                    tree.until_restarted("local_store", (index as u64) / 50 + 1).await;
                }
                other => panic!("{id}: {other:?}"),
            }
        }
        assert!(acknowledged.len() >= 190, "{}", acknowledged.len());
        let now = tree.system.clock.wall();
        for id in acknowledged {
            let id = crate::test_tree::object(&id);
            let stored = super::ObjectStore::get(&*tree.store, &id, now).unwrap();
            assert!(stored.is_some(), "{id}");
        }
        let actors = tree.system.registry.read();
        let actor = actors.iter().find(|actor| &*actor.name == "local_store").unwrap();
        assert_eq!(actor.restarts, 4);
        assert!(actor.causes.iter().all(|cause| cause.text.contains("kill")), "{actor:?}");
        assert!(!tree.root.ended.is_finished());
        tree.root.stop().await;
    }

    #[tokio::test(start_paused = true)]
    async fn failed_store_writer_stops_supervision_tree() {
        let mut tree = TestTree::start().await;
        let reason = "its writer has ended".to_owned();
        tree.store.set_health(nomad_ports::object_store::StoreHealth::Failed { reason });
        assert!(tree.put("a", None).await.is_err());
        let cause = tree.root.ended().await;
        assert!(cause.contains("its writer has ended") || cause.contains("storage"), "{cause}");
    }

    #[tokio::test(start_paused = true)]
    async fn killed_supervisor_restarts_with_children() {
        let tree = TestTree::start().await;
        tree.put("a", None).await.unwrap().unwrap().unwrap();
        assert!(tree.system.registry.kill("storage"));
        tree.until_restarted("storage", 1).await;
        tree.put("b", None).await.unwrap().unwrap().unwrap();
        tree.root.stop().await;
    }
}
