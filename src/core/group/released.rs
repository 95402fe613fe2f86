//! Forced changes as release af6396f stored them.
//!
//! Its `Force` command names no lost members: they are the old members that have not acknowledged.
//! They leave the old configuration too, and the change ends once all the others have acknowledged.
//! A log must replay to the table that it gave then, so those rules apply to it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::Deserialize;

use super::{
    Settings,
    table::{Configuration, Dissolved, GroupTable, MemberEntry, OldConfiguration, TableRefusal},
};
use crate::{model::node_id::NodeId, world::Position};

/// Returns the id that stands for the nodes that the release did not record. No node has it.
pub fn no_node() -> NodeId {
    NodeId::from_key([0; 32])
}

/// A configuration whose old half has a flag `forced` instead of the lost members.
#[derive(Debug, Deserialize)]
pub struct ReleasedConfiguration(u64, BTreeSet<NodeId>, u32, Option<(BTreeSet<NodeId>, u32, bool)>);

/// A table with such configurations.
#[derive(Debug, Deserialize)]
pub struct ReleasedTable {
    name: String,
    entries: BTreeMap<NodeId, MemberEntry>,
    chain: VecDeque<ReleasedConfiguration>,
    acknowledged: BTreeSet<NodeId>,
    settings: Settings,
    capacity: u32,
    super_peer: NodeId,
    site: Position,
    forced: u64,
    dissolved: Option<Dissolved>,
}

impl From<ReleasedConfiguration> for Configuration {
    fn from(
        ReleasedConfiguration(epoch, members, replication_factor, old): ReleasedConfiguration,
    ) -> Self {
        let old = old.map(|(members, replication_factor, is_forced)| OldConfiguration {
            members,
            replication_factor,
            // The lost members are unknown. Any id outside the members marks the change.
            lost: is_forced.then(no_node).into_iter().collect(),
            ..OldConfiguration::default()
        });
        Self { old, ..Self::stable(epoch, members, replication_factor) }
    }
}

impl From<ReleasedTable> for GroupTable {
    fn from(table: ReleasedTable) -> Self {
        Self {
            name: table.name,
            entries: table.entries,
            chain: table.chain.into_iter().map(Into::into).collect(),
            acknowledged: table.acknowledged,
            settings: table.settings,
            capacity: table.capacity,
            super_peer: table.super_peer,
            site: table.site,
            forced: table.forced,
            dissolved: table.dissolved,
            unreachable: BTreeMap::new(),
            is_published: false,
            plane_size: None,
            tail: Default::default(),
            draining_into: None,
        }
    }
}

impl OldConfiguration {
    /// Returns whether that release has forced this change.
    pub(super) fn is_released_force(&self) -> bool {
        !self.lost.is_subset(&self.members)
    }
}

impl GroupTable {
    /// Applies a `Force` of that release.
    pub(super) fn force_unacknowledged(&mut self, epoch: u64) -> Result<bool, TableRefusal> {
        let last = self.configuration();
        let Some(old) = last.old.as_ref().filter(|_| last.epoch == epoch) else {
            return Err(TableRefusal::StaleEpoch { given: epoch, epoch: last.epoch });
        };
        let lost = &old.members - &self.acknowledged;
        let members = &last.members - &lost;
        if !members.contains(&self.super_peer) {
            return Err(TableRefusal::SuperPeer);
        }
        let old = OldConfiguration { members: &old.members - &lost, lost, ..old.clone() };
        let next = Configuration { epoch: last.epoch + 1, members, old: Some(old), ..last.clone() };
        let participants = next.participants();
        self.entries.retain(|node, _| participants.contains(node));
        self.forced += 1;
        self.push(next);
        if self.pending_rescans().is_empty() {
            self.leave_joint();
        }
        Ok(true)
    }
}
