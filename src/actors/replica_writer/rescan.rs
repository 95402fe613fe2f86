//! Lists the objects of a rescan, one page ahead of the state machine (rule 9).

use super::{WriterCx, pages::with_fate, shard::Shard};
use crate::messages::replica_writer::{IdPage, WriterCompletion};
use nomad_core::{
    model::object::ObjectId,
    register::{RegisterFate, Registers, rescan_order},
};

impl Shard {
    /// Lists a page for a joint epoch, unless another has followed.
    pub(super) fn list_to_rescan(&self, cx: &WriterCx<'_>, epoch: u64, after: Option<ObjectId>) {
        let installed = self.driver.machine().as_ref().and_then(Registers::installed);
        let Some(configuration) = installed.filter(|it| it.epoch == epoch).cloned() else {
            return;
        };
        if !configuration.moves_replicas() {
            return self
                .driver
                .complete_now(cx, WriterCompletion::Listed(epoch, IdPage::default()));
        }
        let this = self.args.view.load().this.node;
        let is_rescanned = with_fate(RegisterFate::Rescanned, this, configuration.clone());
        self.list_page(cx, "Listed", after, is_rescanned, move |IdPage { ids, next }| {
            WriterCompletion::Listed(
                epoch,
                IdPage { ids: rescan_order(this, ids, &configuration), next },
            )
        });
    }
}
