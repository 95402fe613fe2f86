//! Records in the table that all members speak a new wire version (network rule 14).

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::Membership,
    model::{node_id::NodeId, wire::CommonVersion},
};

impl Membership {
    /// Returns the last known wire version of the link to a node.
    pub fn negotiated(&self, node: NodeId) -> Option<CommonVersion> {
        self.wire_versions.get(&node).copied()
    }

    /// Returns whether a node cannot read the table, because its release is older than the members'.
    pub(in crate::membership) fn is_too_old(&self, node: &NodeId) -> bool {
        let spoken = self.wire_versions.get(node);
        self.table().zip(spoken).is_some_and(|(table, spoken)| *spoken < table.wire_version())
    }

    /// Proposes the newest version once the link to every member has negotiated it.
    pub(super) fn run_upgrade(&mut self, table: &GroupTable) {
        let Some(lead) = self.lead.as_ref().filter(|_| !table.wire_version().is_newest()) else {
            return;
        };
        let this = self.node();
        let is_upgraded = |node: &NodeId| {
            *node == this || self.wire_versions.get(node).is_some_and(|it| it.is_newest())
        };
        let is_idle = !lead.is_changing() && !table.configuration().is_joint();
        let (change_at, is_ready) = (lead.change_at, table.entries.keys().all(is_upgraded));
        if is_idle && is_ready && table.super_peer == this && self.clock.is_due(change_at) {
            let (epoch, version) = (table.epoch(), CommonVersion::NEWEST);
            self.propose_change(TableCommand::RaiseWireVersion { epoch, version });
        }
    }
}
