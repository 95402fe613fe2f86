//! Test fixture: a supervision tree on tokio's clock, so that paused time controls everything, in
//! which actors can be killed.

use std::sync::Arc;

use super::{
    local_store::LocalStore,
    messages::{local_store::LocalStoreMsg, replica_reader::ReplicaReaderMsg},
    replica_reader::ReplicaReader,
};
use nomad_core::model::{
    change::{Change, Condition, Content},
    object::ObjectId,
};
use nomad_ports::{
    ObjectStore,
    object_store::{Tier, WriteResult},
};
use nomad_runtime::{
    ActorSystem, Address, RequestContext,
    supervisor::{ChildSpec, RootSupervisor},
    testing::{start_tree, test_system, until_restarted},
    worker,
};
use nomad_storage::MemoryStore;

/// `local_store` and `replica_reader` over a memory store.
pub struct TestTree {
    pub system: ActorSystem,
    pub store: Arc<MemoryStore>,
    pub writer: Address<LocalStoreMsg>,
    pub reader: Address<ReplicaReaderMsg>,
    pub root: RootSupervisor,
    pub from: Arc<str>,
}

impl TestTree {
    pub async fn start() -> Self {
        Self::with(|_, _| Vec::new()).await
    }

    /// Starts the tree with further children under `storage`.
    pub async fn with(
        more: impl FnOnce(&ActorSystem, &Address<LocalStoreMsg>) -> Vec<ChildSpec>,
    ) -> Self {
        let system = test_system();
        let store = Arc::new(MemoryStore::new(Arc::clone(&system.clock)));
        let dynamic: Arc<dyn ObjectStore> = store.clone();
        let args = Arc::clone(&dynamic);
        let (writer, writer_spec) = worker::<LocalStore>(&system, "local_store", "storage", args);
        let args = dynamic;
        let (reader, reader_spec) =
            worker::<ReplicaReader>(&system, "replica_reader", "storage", args);
        let mut children = vec![writer_spec, reader_spec];
        children.extend(more(&system, &writer));
        let root = start_tree(&system, "storage", children).await;
        Self { system, store, writer, reader, root, from: "test".into() }
    }

    /// Returns a request context with a deadline in `ms` milliseconds.
    pub fn context(&self, ms: u64) -> RequestContext {
        let deadline = Some(self.system.clock.monotonic().plus_us(ms * 1000));
        RequestContext { trace: self.system.recorder.new_trace(), deadline }
    }

    pub async fn put(
        &self,
        id: &str,
        expires_in_s: Option<u64>,
    ) -> Result<WriteResult, nomad_runtime::AskError> {
        let now = self.system.clock.wall();
        let content = Content {
            expires_at: expires_in_s.map(|secs| nomad_core::model::time::Expiry::after(now, secs)),
            ..Content::of(id.to_owned().into())
        };
        let change = Change::Write { content, condition: Condition::Any };
        let make =
            |reply| LocalStoreMsg::Write { tier: Tier::Group, id: object(id), change, reply };
        self.writer.ask(&self.from, self.context(1_000), make).await
    }

    /// Waits until a killed actor has been restarted `times` times.
    pub async fn until_restarted(&self, name: &str, times: u64) {
        until_restarted(&self.system, name, times).await;
    }
}

pub fn object(id: &str) -> ObjectId {
    ObjectId::parse(id).unwrap()
}
