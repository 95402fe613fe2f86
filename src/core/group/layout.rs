//! The members over which a configuration spreads its replicas, and their zones (rule 27).

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;

use super::profile::Zone;
use crate::model::node_id::NodeId;

/// The zones of those members that have one.
pub type Zones = BTreeMap<NodeId, Zone>;

/// Everything that decides the replicas of an id. A joint configuration has two layouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout<'a> {
    pub members: &'a BTreeSet<NodeId>,
    pub replication_factor: u32,
    /// A member without an entry is in a zone of its own.
    pub zones: &'a Zones,
}

impl<'a> Layout<'a> {
    /// Returns the size of each object's replica set.
    pub fn replica_count(self) -> usize {
        self.members.len().min(self.replication_factor as usize)
    }

    /// Returns the members of each named zone.
    pub fn members_by_zone(self) -> BTreeMap<&'a Zone, BTreeSet<NodeId>> {
        let mut zones = BTreeMap::<_, BTreeSet<_>>::new();
        for (node, zone) in self.zones.iter().filter(|(node, _)| self.members.contains(node)) {
            zones.entry(zone).or_default().insert(*node);
        }
        zones
    }

    /// Returns how many of the `counted` members can be chosen with at most `per_zone` of each zone.
    pub fn capacity(self, per_zone: usize, counted: impl Fn(&NodeId) -> bool) -> usize {
        let mut earlier = self.zone_counter();
        self.members.iter().filter(|node| counted(node) && earlier(node) < per_zone).count()
    }

    /// Returns a function that tells, for each member that it is given, how many of the same zone it was
    /// given before.
    pub fn zone_counter(self) -> impl FnMut(&NodeId) -> usize + use<'a> {
        let mut counts = SmallVec::<(&Zone, usize), 8>::new();
        move |node| {
            let Some(zone) = self.zones.get(node) else { return 0 };
            let Some((_, count)) = counts.iter_mut().find(|(known, _)| *known == zone) else {
                counts.push((zone, 0));
                return 0;
            };
            *count += 1;
            *count
        }
    }

    /// Returns an upper bound on the replicas of any one object among the `counted` members.
    pub fn most_replicas_among(self, counted: impl Fn(&NodeId) -> bool) -> usize {
        let replicas = self.replica_count();
        let is_enough = |per_zone: &usize| self.capacity(*per_zone, |_| true) >= replicas;
        let per_zone = (1..replicas).find(is_enough).unwrap_or(replicas);
        self.capacity(per_zone, counted).min(replicas)
    }

    /// Returns whether some object may lack a majority of its replicas without the `lost` members.
    pub fn loses_majority(self, lost: impl Fn(&NodeId) -> bool) -> bool {
        self.most_replicas_among(lost) > self.replica_count().saturating_sub(1) / 2
    }

    /// Returns whether the members that are up would lack a majority once this one has left.
    pub fn needs_for_majority(self, node: &NodeId, is_down: impl Fn(&NodeId) -> bool) -> bool {
        let mut members = self.members.clone();
        members.remove(node);
        !is_down(node) && Layout { members: &members, ..self }.loses_majority(is_down)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{model::object::ObjectId, register::replicas};

    fn group(zones: &[Option<u8>]) -> (BTreeSet<NodeId>, Zones) {
        let nodes = || (1..).map(|key| NodeId::from_key([key; 32])).zip(zones);
        let zoned =
            nodes().filter_map(|(node, zone)| Some((node, format!("z{}", (*zone)?).into())));
        (nodes().map(|(node, _)| node).collect(), zoned.collect())
    }

    fn ids() -> impl Iterator<Item = ObjectId> {
        (0..200).map(|n| ObjectId::parse(&format!("object:{n}")).unwrap())
    }

    #[test]
    fn three_zones_get_one_replica_each() {
        for sizes in [[0, 0, 1, 1, 2], [0, 0, 0, 1, 2]] {
            let (members, zones) = group(&sizes.map(Some));
            let layout = Layout { members: &members, replication_factor: 3, zones: &zones };
            for id in ids() {
                let used: BTreeSet<_> = layout.replicas(&id).iter().map(|it| &zones[it]).collect();
                assert_eq!(used.len(), 3, "{id}");
            }
            for zone in layout.members_by_zone().values() {
                assert!(!layout.loses_majority(|node| zone.contains(node)));
            }
        }
    }

    #[test]
    fn distinct_zones_give_the_replicas_of_a_group_without_zones() {
        let (members, zones) = group(&[Some(0), Some(1), None, Some(2), None]);
        let layout = Layout { members: &members, replication_factor: 3, zones: &zones };
        assert!(ids().all(|id| layout.replicas(&id) == replicas(&id, &members, 3)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn bound_holds_for_every_object(
            members in prop::collection::vec((prop::option::of(0..4u8), any::<bool>()), 1..9),
            replication_factor in 1..6u32,
        ) {
            let (zones, is_counted): (Vec<_>, Vec<_>) = members.into_iter().unzip();
            let (members, zones) = group(&zones);
            let counted: BTreeSet<_> =
                members.iter().zip(is_counted).filter_map(|(node, is)| is.then_some(*node)).collect();
            let layout = Layout { members: &members, replication_factor, zones: &zones };
            let bound = layout.most_replicas_among(|node| counted.contains(node));
            for id in ids() {
                let replicas = layout.replicas(&id);
                prop_assert_eq!(replicas.len(), layout.replica_count());
                prop_assert!(replicas.iter().filter(|node| counted.contains(node)).count() <= bound);
            }
        }
    }
}
