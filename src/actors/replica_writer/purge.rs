//! Deletes the registers of which this node is no longer a replica, while the shard serves requests (rule 3).
//!
//! Invariant: no configuration follows a stable one until its purge is complete.

use super::{WriterCx, pages::with_fate, shard::Shard};
use crate::messages::replica_writer::{CommitKind, IdPage, WriterCompletion};
use nomad_core::{group::table::Configuration, model::object::ObjectId, register::RegisterFate};

/// Registers deleted by one commit. Clients' writes wait for at most one of those.
const COMMIT_LEN: usize = 128;

#[derive(Debug, Default)]
pub(super) enum Purge {
    /// None has begun since the shard was opened.
    #[default]
    None,
    /// That of this stable configuration is running, with the registers that are listed and left.
    Running(Box<Configuration>, IdPage),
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
        self.purge = Purge::Running(Box::new(configuration), IdPage::default());
        self.list_to_purge(cx, None);
    }

    fn list_to_purge(&self, cx: &WriterCx<'_>, after: Option<ObjectId>) {
        let Purge::Running(configuration, _) = &self.purge else { return };
        let this = self.args.view.load().this.node;
        let is_gone = with_fate(RegisterFate::Gone, this, Configuration::clone(configuration));
        self.list_page(cx, "ListedToPurge", after, is_gone, WriterCompletion::ListedToPurge);
    }

    pub(super) fn on_listed_to_purge(&mut self, cx: &WriterCx<'_>, listed: IdPage) {
        let Purge::Running(_, page) = &mut self.purge else { return };
        *page = listed;
        self.continue_purge(cx);
    }

    /// Deletes the next registers, lists more, or ends the purge.
    pub(super) fn continue_purge(&mut self, cx: &WriterCx<'_>) {
        let Purge::Running(configuration, page) = &mut self.purge else { return };
        // While the next configuration waits, so do the rounds of the members that have it.
        let is_urgent = self.args.view.load().epoch() > configuration.epoch;
        let deletions = page.take_deletions(if is_urgent { usize::MAX } else { COMMIT_LEN });
        if !deletions.is_empty() {
            self.persist(cx, CommitKind::Purge, None, deletions);
        } else if let Some(after) = page.next.take() {
            self.list_to_purge(cx, Some(after));
        } else {
            self.purge = Purge::Done(configuration.clone());
            self.on_view_changed(cx);
        }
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
