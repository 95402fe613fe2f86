//! Migrates the objects that older releases stored in a separate overlay tier, only on the node
//! that received them.
//!
//! Each is rewritten as a group object in mode `fast`, and deleted from the legacy tier once that
//! write is durable. One whose id the group has too goes to the lost-and-found.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;

use super::{Frontend, NodeService, ServiceCall, ServiceError};
use nomad_actors::messages::local_store::LocalStoreMsg;
use nomad_core::{
    group::RetrievalMode,
    model::{
        backoff,
        change::{Change, Condition, Content},
        object::{Object, ObjectId},
        time::UnixMs,
    },
    read::listing::ListingQuery,
    write::{OpMode, Write},
};
use nomad_ports::{
    ObjectStore,
    object_store::{StoreError, Tier},
};
use nomad_runtime::{ActorContext, HandlerResult, Outcome, Worker, actor_message};

/// The number of objects listed at a time.
const PAGE_SIZE: usize = 256;
/// The initial and maximum backoff before failed objects are retried, in seconds.
const BACKOFF_S: u64 = 1;
const BACKOFF_S_MAX: u64 = 600;

#[derive(Debug)]
pub enum LegacyMigrationMsg {
    /// Every object has been migrated.
    Finished,
}

actor_message!(LegacyMigrationMsg, kind: |_| "Finished");

/// The `legacy_migration` actor. A restarted one continues with the objects that are left.
pub struct LegacyMigration;

impl Worker for LegacyMigration {
    type Msg = LegacyMigrationMsg;
    type Args = Arc<NodeService>;

    fn start(service: &Self::Args, cx: &ActorContext<'_, Self::Msg>) -> Result<Self, String> {
        let migration = Arc::clone(service).migrate_legacy_tier();
        cx.pipe_to_self(cx.request, migration.map(|()| LegacyMigrationMsg::Finished));
        Ok(Self)
    }

    fn handle(&mut self, _: &ActorContext<'_, Self::Msg>, message: Self::Msg) -> HandlerResult {
        let LegacyMigrationMsg::Finished = message;
        Ok(Outcome::Done("migrated"))
    }
}

impl NodeService {
    /// Migrates all objects, retrying until each is migrated.
    pub async fn migrate_legacy_tier(self: Arc<Self>) {
        for tries in 0.. {
            if let Ok(0) = self.migrate_all().await {
                return;
            }
            let backoff_s = backoff::exponential(BACKOFF_S, tries, BACKOFF_S_MAX);
            tokio::time::sleep(Duration::from_secs(backoff_s)).await;
        }
    }

    /// Makes one pass over the legacy tier. Returns the number of objects to retry.
    async fn migrate_all(self: &Arc<Self>) -> Result<usize, ServiceError> {
        let (mut after, mut left) = (None, 0);
        loop {
            let query = ListingQuery { prefix: String::new(), after, limit: PAGE_SIZE };
            let page = self
                .read_store(move |store, now| store.list_in(Tier::Overlay, &query, now))
                .await?;
            for id in page.items.into_iter().map(|item| item.id) {
                if let Err(error) = self.migrate_object(&id).await {
                    tracing::debug!(%id, %error, "cannot migrate an object of the legacy overlay tier; will retry");
                    left += 1;
                }
            }
            let Some(next) = page.next else { return Ok(left) };
            after = Some(next.to_string());
        }
    }

    async fn read_store<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn ObjectStore, UnixMs) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (store, now) = (Arc::clone(&self.reads.store), self.system.clock.wall());
        let ended = nomad_ports::spawn_blocking(move || read(&*store, now)).await;
        ended.map_err(|error| StoreError::Engine(error.to_string()))?
    }

    async fn migrate_object(self: &Arc<Self>, id: &ObjectId) -> Result<(), ServiceError> {
        let kind = "MigrateLegacyObject";
        let mut call = ServiceCall::begin(self, Frontend::Embedded, kind, None, None);
        let migrated = self.move_to_group(&mut call, id).await;
        call.end(match &migrated {
            Ok(()) => Outcome::Done("migrated"),
            Err(error) => Outcome::Failed(error.to_string().into()),
        });
        migrated
    }

    async fn move_to_group(
        &self,
        call: &mut ServiceCall,
        id: &ObjectId,
    ) -> Result<(), ServiceError> {
        let (from, cx, tier) = (call.from, call.cx, Tier::Overlay);
        let found = self.reads.store.get_in(tier, id, self.system.clock.wall())?;
        let Some(object) = found else { return Ok(()) };
        let Object { value, version, creation_time, expires_at, content_type, .. } = object.clone();
        let creation_time = Some(creation_time);
        let content = Content { value, creation_time, expires_at, content_type, spot: None };
        let create = Write::put(content, Condition::Absent).into();
        call.allow_long_sides();
        let outcome = call.execute(id, create, Some(OpMode::Fast)).await;
        if let Err(refusal) = outcome.written_or_refused()? {
            let existing = call.get(id, Some(RetrievalMode::Fast)).await?;
            let existing = existing.ok_or(refusal)?;
            // An equal value means that the object was migrated before the node was last stopped.
            if existing.value != object.value {
                let retained = self.writes.conflicts.retain_legacy(cx, object, existing).await;
                retained.map_err(|reason| StoreError::ReadOnly { reason })?;
            }
        }
        let change = Change::Delete { condition: Condition::Version(version) };
        let make = |reply| LocalStoreMsg::Write { tier, id: id.clone(), change, reply };
        let _ = self.store.ask(from, cx, make).await??;
        Ok(())
    }
}
