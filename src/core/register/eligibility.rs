//! Eligibility: this node takes part in an object's rounds only once enough replicas have
//! acknowledged its boot (rule 18), and while its lease is valid (rule 14).

use std::collections::{BTreeMap, BTreeSet};

use super::{ReplicaSet, options::PlantedBugs, placement::is_acked_for_all};
use crate::{
    group::table::Configuration,
    model::{node_id::NodeId, time::MonotonicUs},
};

#[derive(Debug)]
pub(super) struct Eligibility {
    node: NodeId,
    faults: PlantedBugs,
    boot_acks: BootAcks,
    /// The end of the lease; `None` = unlimited.
    lease: Option<MonotonicUs>,
    is_lease_expired: bool,
}

/// Acknowledgements of this node's boot.
#[derive(Debug, Default)]
struct BootAcks {
    /// The members that have acknowledged it; `None` = no acknowledgements are needed (any more).
    acked: Option<BTreeSet<NodeId>>,
    /// The epoch in each member's first message after its acknowledgement.
    epochs: BTreeMap<NodeId, u64>,
    /// Whether the acknowledgements suffice for every possible object in the installed
    /// configuration.
    covers_all_objects: bool,
    /// Whether no more acknowledgements are needed, whichever members join later.
    is_final: bool,
}

impl Eligibility {
    pub fn new(node: NodeId, faults: PlantedBugs) -> Self {
        Self { node, faults, boot_acks: BootAcks::default(), lease: None, is_lease_expired: false }
    }

    pub fn lease(&self) -> Option<MonotonicUs> {
        self.lease
    }

    pub fn is_lease_expired(&self) -> bool {
        self.is_lease_expired
    }

    pub fn check_lease(&mut self, now: MonotonicUs) {
        let is_expired = self.lease.is_some_and(|until| until <= now);
        self.is_lease_expired = is_expired && !self.faults.get().lease_has_no_end;
    }

    /// Extends the lease, and returns whether that has ended its expiry. A lease is never shortened, so a stopping node can use
    /// its last one to finish accepted requests.
    pub fn extend_lease(&mut self, now: MonotonicUs, until: Option<MonotonicUs>) -> bool {
        let was_expired = self.is_lease_expired;
        self.lease = until.map(|until| self.lease.map_or(until, |had| had.max(until)));
        self.check_lease(now);
        was_expired && !self.is_lease_expired
    }

    /// Takes the full set of members that have acknowledged this boot, which could have lost state. Returns whether that still matters.
    pub fn set_boot_acks(
        &mut self,
        nodes: BTreeSet<NodeId>,
        installed: Option<&Configuration>,
    ) -> bool {
        if self.boot_acks.is_final {
            debug_assert!(self.boot_acks.acked.is_none(), "a final boot needs no acknowledgement");
            return false;
        }
        self.boot_acks.acked = Some(nodes);
        self.check_boot_acks(installed);
        true
    }

    /// Recomputes whether the acknowledgements suffice.
    pub fn check_boot_acks(&mut self, installed: Option<&Configuration>) {
        let Some((acked, installed)) = self.boot_acks.acked.as_ref().zip(installed) else { return };
        let epochs = &self.boot_acks.epochs;
        let is_in_sync = |node| epochs.get(&node).is_some_and(|epoch| *epoch <= installed.epoch);
        if is_acked_for_all(installed, self.node, is_in_sync) {
            self.boot_acks = BootAcks { is_final: true, ..BootAcks::default() };
        } else {
            self.boot_acks.covers_all_objects =
                is_acked_for_all(installed, self.node, |node| acked.contains(&node));
        }
    }

    /// Records the epoch in a member's message.
    pub fn observe_epoch(&mut self, from: NodeId, epoch: u64, installed: Option<&Configuration>) {
        let BootAcks { acked: Some(acked), epochs, .. } = &mut self.boot_acks else { return };
        if acked.contains(&from) && !epochs.contains_key(&from) {
            epochs.insert(from, epoch);
            self.check_boot_acks(installed);
        }
    }

    /// Returns whether this node is eligible for every possible object.
    pub fn covers_all(&self) -> bool {
        !self.is_lease_expired && self.has_enough_acks()
    }

    fn has_enough_acks(&self) -> bool {
        let BootAcks { acked, covers_all_objects, .. } = &self.boot_acks;
        acked.is_none() || *covers_all_objects || self.faults.get().eligible_at_once
    }

    /// Returns whether this node may take part in the rounds of an object with these replicas.
    pub fn covers(&self, replicas: impl FnOnce() -> ReplicaSet) -> bool {
        let acked = self.boot_acks.acked.as_ref().filter(|_| !self.has_enough_acks());
        let by_majority = self.faults.get().eligible_by_majority;
        let is_acked = acked.is_none_or(|acked| {
            replicas().is_boot_acked(self.node, |node| acked.contains(&node), by_majority)
        });
        is_acked && !self.is_lease_expired
    }
}
