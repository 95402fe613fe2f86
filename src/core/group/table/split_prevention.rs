//! The part of the group table that forbids a split (rule 31), and records the recovery from a lost
//! majority (rule 32).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{GroupTable, TableRefusal};
use crate::model::node_id::NodeId;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SplitPrevention {
    /// The participants whose `group.quorumLossGrace` is `never`.
    pub forbidden_by: BTreeSet<NodeId>,
    recovery: Recovery,
}

/// A group's last recovery. If operators have recovered two sides of a partition, the greater one continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Recovery {
    /// The number of recoveries so far.
    pub number: u64,
    /// Up to this epoch, the lost members have the same configurations as the survivors.
    pub common_epoch: u64,
    /// The lost members, with their incarnations.
    pub lost: BTreeMap<NodeId, u64>,
}

impl GroupTable {
    /// Sets the founder's choice in a new table, whose wire version must be the newest.
    #[must_use]
    pub fn with_split_forbidden(mut self, is_forbidden: bool) -> Self {
        self.tail.split_prevention.forbidden_by.extend(is_forbidden.then_some(self.super_peer));
        self
    }

    /// Returns whether no change may be forced and no member may give the group up. One member that asks for
    /// that is enough.
    pub fn forbids_split(&self) -> bool {
        !self.tail.split_prevention.forbidden_by.is_empty()
    }

    pub fn is_split_forbidden_by(&self, node: &NodeId) -> bool {
        self.tail.split_prevention.forbidden_by.contains(node)
    }

    pub fn recovery(&self) -> &Recovery {
        &self.tail.split_prevention.recovery
    }

    pub(super) fn forbid_split(
        &mut self,
        node: NodeId,
        incarnation: u64,
        is_forbidden: bool,
    ) -> Result<bool, TableRefusal> {
        if self.entries.get(&node).is_none_or(|entry| entry.incarnation != incarnation) {
            return Err(TableRefusal::NotAMember { node });
        }
        let forbidden_by = &mut self.tail.split_prevention.forbidden_by;
        Ok(if is_forbidden { forbidden_by.insert(node) } else { forbidden_by.remove(&node) })
    }

    /// Begins the removal of the lost members, unless a change is in progress, and forces it. The command names
    /// the survivors, because entries that its author had not applied may have added members.
    pub(super) fn recover(
        &mut self,
        survivors: &BTreeSet<NodeId>,
        by: NodeId,
        common_epoch: u64,
    ) -> Result<bool, TableRefusal> {
        let last = self.configuration();
        let gone = &last.participants() - survivors;
        let mut members = &last.members - &gone;
        if members.is_empty() {
            members = &last.participants() - &gone;
        }
        let super_peer = members.get(&by).or(members.first());
        let super_peer = *super_peer.ok_or(TableRefusal::NotAMember { node: by })?;
        if gone.is_empty() {
            return Ok(false);
        }
        let lost = self.entries.iter().filter(|(node, _)| gone.contains(node));
        let lost = lost.map(|(node, entry)| (*node, entry.incarnation)).collect();
        if !last.is_joint() {
            let next = last.joint(members, last.replication_factor);
            self.push(next);
        }
        self.force(self.epoch(), &gone, super_peer)?;
        let number = self.recovery().number + 1;
        self.tail.split_prevention.recovery = Recovery { number, common_epoch, lost };
        Ok(true)
    }
}
