//! Records in the table that all members speak a new wire version (network rule 14).

use crate::{
    group::table::{GroupTable, TableCommand},
    membership::Membership,
    model::{node_id::NodeId, wire::CommonVersion},
};

impl Membership {
    /// Returns the last known wire version of the link to a node.
    pub fn negotiated(&self, node: NodeId) -> Option<CommonVersion> {
        self.detector.wire_version(node)
    }

    /// Returns whether a node cannot read the table, because its release is older than the members'.
    pub(in crate::membership) fn is_too_old(&self, node: &NodeId) -> bool {
        let spoken = self.negotiated(*node);
        self.table().zip(spoken).is_some_and(|(table, spoken)| spoken < table.wire_version())
    }

    /// Proposes the highest version that the links to all members have negotiated.
    pub(super) fn run_upgrade(&mut self, table: &GroupTable) {
        let is_behind = table.wire_version() < CommonVersion::NEWEST;
        let Some(lead) = self.lead.as_ref().filter(|_| is_behind) else { return };
        let this = self.node();
        let others = table.entries.keys().filter(|node| **node != this);
        let spoken = others.map(|node| self.negotiated(*node).unwrap_or_default());
        let version = spoken.fold(CommonVersion::NEWEST, Ord::min);
        let is_idle = !lead.is_changing && !table.configuration().is_joint();
        let change_at = lead.change_at;
        let is_ready = is_idle && version > table.wire_version() && table.super_peer == this;
        if is_ready && self.clock.is_due(change_at) {
            self.propose_change(TableCommand::RaiseWireVersion { epoch: table.epoch(), version });
        }
    }
}
