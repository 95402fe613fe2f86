//! Deletes the registers of which this node is no longer a replica, while the shard serves requests (rule 3).
//!
//! Invariant: no configuration follows a stable one until its purge is complete.

use std::sync::Arc;

use super::{
    WriterCx, commits::CommitKind, message::WriterCompletion, reconfiguration::ids_with,
    shard::Shard,
};
use nomad_core::{group::table::Configuration, model::object::ObjectId, register::RegisterFate};

/// Registers deleted by one commit. Clients' writes wait for at most one of those.
const COMMIT_LEN: usize = 128;
/// The same while the next configuration waits, since the rounds of members that have it wait too.
const URGENT_COMMIT_LEN: usize = 16_384;

#[derive(Debug, Default)]
pub(super) enum Purge {
    /// None has begun since the shard was opened.
    #[default]
    None,
    /// That of this stable configuration is running, with the registers that are listed and left.
    Running(Box<Configuration>, Vec<ObjectId>),
    Done(Box<Configuration>),
}

impl Shard {
    /// Begins the purge of a configuration that is durable, if that is stable.
    pub(super) fn begin_purge(&mut self, cx: &WriterCx<'_>, configuration: Configuration) {
        if configuration.is_joint() {
            return;
        }
        let (this, layout) = (self.args.view.load().this.node, configuration.layout());
        let holds_all =
            layout.members.contains(&this) && layout.replica_count() == layout.members.len();
        // A change that only raises a floor moves no replica.
        let is_unchanged = matches!(&self.purge, Purge::Done(last)
            if last.epoch + 2 == configuration.epoch && last.layout() == layout);
        if holds_all || is_unchanged {
            self.purge = Purge::Done(Box::new(configuration));
            return;
        }
        self.purge = Purge::Running(Box::new(configuration.clone()), Vec::new());
        let (store, shard) = (Arc::clone(&self.args.store), self.number);
        let guard = self.completion_guard(cx, "ListedToPurge");
        cx.tasks.spawn_blocking(move || {
            let ids = ids_with(RegisterFate::Gone, &*store, shard, this, &configuration);
            guard.complete(WriterCompletion::from_result(
                "ListedToPurge",
                ids,
                WriterCompletion::ListedToPurge,
            ));
        });
    }

    /// Deletes the next registers, with those that are `listed` just now, or ends the purge.
    pub(super) fn continue_purge(&mut self, cx: &WriterCx<'_>, mut listed: Vec<ObjectId>) {
        let Purge::Running(configuration, left) = &mut self.purge else { return };
        left.append(&mut listed);
        if left.is_empty() {
            self.purge = Purge::Done(configuration.clone());
            return self.on_view_changed(cx);
        }
        let is_urgent = self.args.view.load().epoch() > configuration.epoch;
        let len = if is_urgent { URGENT_COMMIT_LEN } else { COMMIT_LEN };
        let writes = left.drain(left.len().saturating_sub(len)..).map(|id| (id, None)).collect();
        self.persist(cx, CommitKind::Purge, None, writes);
    }

    /// Cuts the configurations after the installed one to those that the state machine may have now.
    pub(super) fn installable(
        &self,
        installed: &Configuration,
        mut chain: Vec<Configuration>,
    ) -> Vec<Configuration> {
        let is_purged =
            |it: &Configuration| matches!(&self.purge, Purge::Done(last) if last.epoch == it.epoch);
        let may_follow = installed.is_joint() || is_purged(installed);
        let until_stable =
            chain.iter().position(|it| !it.is_joint()).map_or(chain.len(), |at| at + 1);
        chain.truncate(if may_follow { until_stable } else { 0 });
        chain
    }
}
