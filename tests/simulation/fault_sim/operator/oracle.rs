//! The losses that `docs/concepts/guarantees.md` admits.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::routine::Declarations;
use crate::{Machine, World, network::HostId};

/// The number of nodes that have a published copy of an object.
const HOLDERS: usize = 3;
/// The manual's "last second", and the time for which a publication is under way.
const UNPUBLISHED_TIME: Duration = Duration::from_millis(1_500);

/// What the faults have hit.
#[derive(Debug, Default)]
pub struct Damage {
    /// The last group of each node.
    groups: BTreeMap<HostId, String>,
    /// The nodes that have had a replica of each object, or of its tombstone.
    replicas: BTreeMap<String, BTreeSet<HostId>>,
    /// The nodes whose disks are lost, which have left other members behind, or whose group had ended before a loss.
    gone: BTreeSet<HostId>,
    /// The last members that were asked to leave.
    draining: BTreeSet<HostId>,
    first_crash: Option<Duration>,
}

impl Damage {
    /// Notes where the objects are. Call it before each fault.
    pub fn observe(&mut self, world: &World, objects: &[String]) {
        for machine in world.running() {
            self.groups.extend(machine.group().map(|group| (machine.host, group.name.clone())));
            for id in objects.iter().filter(|id| machine.has_value(id)) {
                self.replicas.entry(id.clone()).or_default().insert(machine.host);
            }
        }
    }

    pub fn on_crash(&mut self, world: &World) {
        self.first_crash.get_or_insert(world.elapsed());
    }

    /// Call it while the victims still run.
    pub fn on_loss(&mut self, world: &World, victims: &[Arc<Machine>]) {
        self.on_crash(world);
        self.gone.extend(victims.iter().map(|machine| machine.host));
        let tables = Vec::from_iter(world.running().iter().filter_map(|it| it.network_table()));
        let has_ended = |group: &str| tables.iter().any(|table| table.has_ended(group));
        let drained = self.groups.iter().filter(|(_, group)| has_ended(group));
        self.gone.extend(drained.map(|(host, _)| *host));
    }

    pub fn on_leave(&mut self, machine: &Machine) {
        let is_last = machine.group().is_some_and(|group| group.count() == 1);
        let leavers = if is_last { &mut self.draining } else { &mut self.gone };
        leavers.insert(machine.host);
    }

    pub fn on_refused_leave(&mut self, machine: &Machine) {
        if machine.group().is_some() {
            self.gone.remove(&machine.host);
        }
    }

    pub fn is_leaving(&self, machine: &Machine) -> bool {
        self.gone.contains(&machine.host) || self.draining.contains(&machine.host)
    }

    /// Returns the groups that have had the object, and that the operator has given up.
    fn lost_homes(&self, id: &str, declared: &Declarations) -> BTreeSet<&String> {
        let homes = self.replicas[id].iter().filter_map(|host| self.groups.get(host));
        homes.filter(|group| declared.has_founded || declared.adopted.contains(*group)).collect()
    }

    /// Returns whether the object's home and its holders may all be gone, or all its replicas in a recovered group.
    pub fn admits_loss(&self, id: &str, declared: &Declarations) -> bool {
        let has_lost_holders = |home: &String| {
            let others = self.groups.iter().filter(|(_, group)| *group != home);
            let (gone, left): (Vec<_>, Vec<_>) = others.partition(|it| self.gone.contains(it.0));
            gone.len() >= HOLDERS || left.is_empty()
        };
        self.lost_homes(id, declared).into_iter().any(has_lost_holders)
            || declared.has_recovered && self.replicas[id].is_subset(&self.gone)
    }

    /// Returns whether a write may have been neither published nor on all replicas when those were lost.
    pub fn admits_rollback(&self, id: &str, written: Duration, declared: &Declarations) -> bool {
        let has_lost_quorum =
            declared.has_recovered && self.replicas[id].intersection(&self.gone).count() >= 2;
        self.first_crash.is_some_and(|at| at < written + UNPUBLISHED_TIME)
            && (has_lost_quorum || !self.lost_homes(id, declared).is_empty())
    }
}
