//! Lists a shard's registers in pages, for the work that a change of members causes.

use std::sync::Arc;

use super::{WriterCx, shard::Shard};
use crate::messages::replica_writer::{IdPage, WriterCompletion};
use nomad_core::{
    group::table::Configuration,
    model::{node_id::NodeId, object::ObjectId},
    register::{Ballot, RegisterFate, RegisterWrites, fate},
};
use nomad_ports::{
    ObjectStore,
    object_store::{RegisterHead, StoreError},
    page_len,
};

/// Registers that one page examines.
const PAGE_LEN: usize = 2_048;

impl IdPage {
    /// May block.
    pub(super) fn read(
        store: &dyn ObjectStore,
        shard: u8,
        after: Option<&ObjectId>,
        is_selected: impl Fn(&RegisterHead) -> bool,
    ) -> Result<Self, StoreError> {
        let len = page_len(PAGE_LEN);
        let heads = store.registers(shard, after, len)?;
        let next = heads.last().filter(|_| heads.len() == len).map(|head| head.id.clone());
        let mut ids = Vec::from_iter(heads.into_iter().filter(is_selected).map(|head| head.id));
        // The ids have reused the larger allocation of the heads.
        ids.shrink_to_fit();
        Ok(Self { ids, next })
    }

    /// Removes up to `count` ids, and returns the writes that delete their registers.
    pub(super) fn take_deletions(&mut self, count: usize) -> RegisterWrites {
        self.ids.drain(..count.min(self.ids.len())).map(|id| (id, None)).collect()
    }
}

/// Selects the registers on which a configuration has this effect.
pub(super) fn with_fate(
    wanted: RegisterFate,
    this: NodeId,
    configuration: Configuration,
) -> impl Fn(&RegisterHead) -> bool {
    move |head| {
        // A corrupt register may have held an accepted value.
        let is_accepted = head.accepted != Ballot::NONE || head.is_damaged;
        fate(&head.id, is_accepted, &configuration, this) == wanted
    }
}

impl Shard {
    /// Reads a page on a blocking thread. `kind` names the completion in traces.
    pub(super) fn list_page(
        &self,
        cx: &WriterCx<'_>,
        kind: &'static str,
        after: Option<ObjectId>,
        is_selected: impl Fn(&RegisterHead) -> bool + Send + 'static,
        completion: impl FnOnce(IdPage) -> WriterCompletion + Send + 'static,
    ) {
        let store = Arc::clone(&self.args.store);
        let shard = self.number;
        let guard = self.completion_guard(cx, kind);
        cx.tasks.spawn_blocking(move || {
            let page = IdPage::read(&*store, shard, after.as_ref(), is_selected);
            guard.complete(WriterCompletion::from_result(kind, page, completion));
        });
    }
}
