//! Reads a shard's former membership from the store, and puts what `core::salvage` makes of it into the
//! outbox (rule 28).

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;

use crate::{
    messages::outbox::{OutboxError, OutboxMsg},
    shared::store_job::submit,
};
use nomad_core::{
    group::table::GroupIncarnation,
    model::{object::ObjectId, trace::TraceContext},
    register::{ShardState, shard_of},
    salvage::{FormerMembership, OutboxItem},
};
use nomad_ports::{
    ObjectStore,
    object_store::{StoreError, StoreHealth, StoreJob},
    page_len,
};
use nomad_runtime::{Address, RequestContext};

/// Registers read and queued per page.
const PAGE_SIZE: usize = 64;

/// The salvage of one shard.
pub struct Salvage {
    pub store: Arc<dyn ObjectStore>,
    pub shard: u8,
    pub former: FormerMembership,
    pub record: SalvageRecord,
    pub has_outbox_entries: bool,
}

/// The local record that a shard's salvage has ended. After a restart during the wipe, a second salvage would find a part of
/// each transaction's registers, and would take the fast writes of the present membership for former ones.
pub struct SalvageRecord {
    key: String,
    /// Names both memberships, so that the record of an earlier salvage matches no later one.
    value: Bytes,
}

impl SalvageRecord {
    pub fn new(shard: u8, former: &ShardState, present: &GroupIncarnation) -> Self {
        let value = format!(
            "{} {} {} {}",
            former.group, former.incarnation, present.group, present.incarnation
        );
        Self { key: format!("salvaged\0{shard}\0"), value: value.into() }
    }

    fn is_stored(&self, store: &dyn ObjectStore) -> Result<bool, StoreError> {
        Ok(store.local_records(&self.key, None)?.iter().any(|(_, value)| *value == self.value))
    }

    async fn store(&self, store: &dyn ObjectStore) -> Result<(), StoreError> {
        let changes = vec![(self.key.clone(), Some(self.value.clone()))];
        submit(store, |done| StoreJob::Local(changes, done)).await
    }
}

/// The id after which the next page starts, in the outbox or in the registers.
enum Cursor {
    Outbox(Option<ObjectId>),
    Registers(Option<ObjectId>),
}

struct Page {
    items: Vec<OutboxItem>,
    next: Option<Cursor>,
}

impl Salvage {
    /// Returns the number of entries that were queued or marked.
    ///
    /// # Errors
    /// If any entry could not be queued. The whole salvage is then repeated.
    pub async fn run(
        self,
        outbox: &Address<OutboxMsg>,
        from: &Arc<str>,
        trace: TraceContext,
    ) -> Result<usize, StoreError> {
        if self.record.is_stored(&*self.store)? {
            return Ok(0);
        }
        let is_needed = self.has_outbox_entries || self.former.needs_registers();
        let salvage = Arc::new(self);
        let mut count = 0;
        // Start with the outbox, while it is still small.
        let mut cursor = is_needed.then_some(Cursor::Outbox(None));
        while let Some(at) = cursor {
            let salvage = Arc::clone(&salvage);
            let read = nomad_ports::spawn_blocking(move || match at {
                Cursor::Outbox(after) => salvage.read_outbox(after),
                Cursor::Registers(after) => salvage.read_registers(after),
            });
            let Page { items, next } = read.await.unwrap_or(Err(StoreError::Closed))?;
            count += items.len();
            enqueue(outbox, from, trace, items).await?;
            cursor = next;
        }
        match salvage.record.store(&*salvage.store).await {
            // A full disk refuses the record, and needs the wipe. A second salvage would lose nothing.
            Err(_) if matches!(salvage.store.health(), StoreHealth::ForDeletions { .. }) => {
                Ok(count)
            }
            stored => stored.map(|()| count),
        }
    }

    fn read_outbox(&self, after: Option<ObjectId>) -> Result<Page, StoreError> {
        let queued = self.store.outbox(after.as_ref(), page_len(PAGE_SIZE))?;
        let next = match queued.last() {
            Some((last, _)) => Some(Cursor::Outbox(Some(last.clone()))),
            None => self.former.needs_registers().then_some(Cursor::Registers(None)),
        };
        let mut items = Vec::new();
        for (key, value) in queued.into_iter().filter(|(key, _)| shard_of(key) == self.shard) {
            let stored = self.store.outbox_version_vector(&key)?;
            items.extend(self.former.outbox_item(key, value, &stored));
        }
        Ok(Page { items, next })
    }

    fn read_registers(&self, after: Option<ObjectId>) -> Result<Page, StoreError> {
        let heads = self.store.registers(self.shard, after.as_ref(), page_len(PAGE_SIZE))?;
        let last = heads.last().filter(|_| heads.len() == page_len(PAGE_SIZE));
        let next = last.map(|last| Cursor::Registers(Some(last.id.clone())));
        let read = |id: &ObjectId| self.store.register(id).map(Option::unwrap_or_default);
        let mut items = Vec::new();
        for head in heads.iter().filter(|head| !head.is_damaged) {
            items.extend(self.former.register_items(&head.id, &read(&head.id)?, read)?);
        }
        Ok(Page { items, next })
    }
}

async fn enqueue(
    outbox: &Address<OutboxMsg>,
    from: &Arc<str>,
    trace: TraceContext,
    items: Vec<OutboxItem>,
) -> Result<(), StoreError> {
    let cx = RequestContext { trace, deadline: None };
    let asks =
        items.into_iter().map(|item| outbox.ask(from, cx, |reply| OutboxMsg::salvage(item, reply)));
    for response in join_all(asks).await {
        let failed = |error: String| StoreError::ReadOnly { reason: error };
        match response {
            Ok(Ok(_)) => {}
            Ok(Err(OutboxError::Store(error))) => return Err(error),
            Ok(Err(refused)) => return Err(failed(refused.to_string())),
            Err(gone) => return Err(failed(gone.to_string())),
        }
    }
    Ok(())
}
