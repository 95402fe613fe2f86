//! Clears a shard of a former membership: salvages its registers, deletes them in pages, and deletes the shard's state last
//! (rule 28).
//!
//! Invariant: only the shard's own commits delete. A task could outlast the shard's generation, and delete the registers of
//! the next membership.

use std::sync::Arc;

use tracing::info;

use super::{
    WriterCx,
    salvage::{Salvage, SalvageRecord},
    shard::{Shard, WriterState},
};
use crate::messages::{
    outbox::OutboxMsg,
    replica_writer::{CommitKind, IdPage, WriterCompletion},
};
use nomad_core::{
    group::table::{GroupIncarnation, GroupTable},
    model::{node_id::NodeId, object::ObjectId},
    register::ShardState,
    salvage::FormerMembership,
};
use nomad_runtime::RequestContext;

/// Registers deleted by one commit. The store's writer reads their values, while fast writes wait.
const COMMIT_LEN: usize = 256;

impl Shard {
    pub(super) fn clear_former_membership(
        &mut self,
        cx: &WriterCx<'_>,
        this: NodeId,
        state: &ShardState,
        table: &GroupTable,
        membership: &GroupIncarnation,
    ) {
        self.state = WriterState::Clearing(IdPage::default());
        self.args.stats.set_clearing_since(self.number, Some(cx.system.clock.monotonic()));
        let cause = self.args.hard_state.read().departure(&state.group, state.incarnation);
        let salvage = Salvage {
            store: Arc::clone(&self.args.store),
            shard: self.number,
            former: FormerMembership::new(this, state, cause, table, cx.system.clock.wall()),
            record: SalvageRecord::new(self.number, state, membership),
            has_outbox_entries: self.args.store.stats().outbox_entries > 0,
        };
        let from = Arc::clone(cx.me.name());
        let trace = cx.request.trace;
        let outbox = self.args.outbox.clone();
        let guard = self.completion_guard(cx, "Salvaged");
        cx.tasks.spawn(async move {
            let result = salvage.run(&outbox, &from, trace).await;
            guard.complete(WriterCompletion::from_result(
                "Salvaged",
                result,
                WriterCompletion::Salvaged,
            ));
        });
    }

    pub(super) fn on_salvaged(&mut self, cx: &WriterCx<'_>, count: usize) {
        let shard = self.number;
        if count > 0 {
            info!(
                shard,
                count,
                "salvaged objects of a former membership; they will be merged into the group"
            );
        }
        info!(shard, "removing the registers of a former membership");
        self.list_to_wipe(cx, None);
    }

    fn list_to_wipe(&self, cx: &WriterCx<'_>, after: Option<ObjectId>) {
        self.list_page(cx, "ListedToWipe", after, |_| true, WriterCompletion::ListedToWipe);
    }

    pub(super) fn on_listed_to_wipe(&mut self, cx: &WriterCx<'_>, page: IdPage) {
        self.state = WriterState::Clearing(page);
        self.continue_wipe(cx);
    }

    pub(super) fn continue_wipe(&mut self, cx: &WriterCx<'_>) {
        let WriterState::Clearing(page) = &mut self.state else { return };
        let deletions = page.take_deletions(COMMIT_LEN);
        match (page.ids.is_empty(), page.next.clone()) {
            (true, None) => self.persist(cx, CommitKind::LastWipe, None, deletions),
            (_, after) if deletions.is_empty() => self.list_to_wipe(cx, after),
            _ => self.persist(cx, CommitKind::Wipe, None, deletions),
        }
    }

    pub(super) fn on_wiped(&mut self, cx: &WriterCx<'_>) {
        self.state = WriterState::Idle;
        self.args.stats.set_clearing_since(self.number, None);
        self.on_view_changed(cx);
        // The shard has refused all merges so far.
        self.args.outbox.tell(cx.me.name(), RequestContext::default(), OutboxMsg::RetryNow);
    }
}
