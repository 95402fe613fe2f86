//! Divides the nodes that search at the same time among groups, by their positions and zones.
//!
//! Every node computes the same plan from the same seekers, and takes its own part. Nodes that have seen
//! different ones may find a group full or a founder absent, and then search again.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    group::{
        advert::{GroupAdvert, Seeker},
        profile::Zone,
    },
    model::node_id::NodeId,
    world::{Position, World},
};

/// The settings that the nodes are assumed to share.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupShape {
    pub world: World,
    pub capacity: u32,
    pub replication_factor: u32,
}

/// A group that exists or is to be founded.
struct PlannedGroup {
    super_peer: NodeId,
    site: Position,
    members: u32,
    capacity: u32,
    zones: BTreeMap<Zone, u32>,
}

impl GroupShape {
    fn distance(self, seeker: &Seeker, group: &PlannedGroup) -> u64 {
        let position = seeker.position.unwrap_or(self.world.centre());
        // The bit patterns of non-negative floats sort like the numbers.
        self.world.geometry.distance_squared(position, group.site).to_bits()
    }

    fn founded_by(self, seeker: &Seeker) -> PlannedGroup {
        PlannedGroup {
            super_peer: seeker.node,
            site: seeker.position.unwrap_or(self.world.centre()),
            members: 1,
            capacity: self.capacity,
            zones: seeker.zone.iter().map(|zone| (zone.clone(), 1)).collect(),
        }
    }
}

/// Returns the super-peer of the group for the seeker `this`, which is `this` if it is to found one.
/// `None` if the planned groups have no slot for it. The `adverts` are those of joinable groups.
pub(super) fn super_peer_for<'a>(
    this: NodeId,
    mut seekers: Vec<&Seeker>,
    adverts: impl Iterator<Item = &'a GroupAdvert>,
    shape: GroupShape,
) -> Option<NodeId> {
    // A seeker that has founded its group meanwhile still counts as a seeker, as it does for the others.
    let older = adverts.filter(|advert| seekers.iter().all(|it| it.node != advert.super_peer));
    let mut groups: Vec<_> = older
        .map(|advert| PlannedGroup {
            super_peer: advert.super_peer,
            site: advert.site,
            members: advert.members,
            capacity: advert.capacity,
            zones: advert.profile.zones.clone(),
        })
        .collect();
    let dedicated = seekers.extract_if(.., |it| it.permanent && it.label.is_none());
    groups.extend(dedicated.map(|seeker| shape.founded_by(seeker)));
    for _ in 0..new_group_count(seekers.len() as u32, &groups, shape) {
        let order = |seeker: &Seeker| {
            let nearest = groups.iter().map(|group| shape.distance(seeker, group)).min();
            (!seeker.permanent, Reverse(nearest), seeker.node)
        };
        let founder = seekers.iter().copied().min_by_key(|seeker| order(seeker))?;
        if founder.node == this {
            return Some(this);
        }
        seekers.retain(|seeker| seeker.node != founder.node);
        groups.push(shape.founded_by(founder));
    }
    loop {
        let (seeker, index) = best_pair(&seekers, &groups, shape)?;
        let group = groups.get_mut(index)?;
        if seeker.node == this {
            return Some(group.super_peer);
        }
        group.members += 1;
        seeker.zone.iter().for_each(|zone| *group.zones.entry(zone.clone()).or_default() += 1);
        seekers.retain(|other| other.node != seeker.node);
    }
}

/// Returns how many groups the seekers need, but no more than they can give a member for each replica.
fn new_group_count(seekers: u32, groups: &[PlannedGroup], shape: GroupShape) -> u32 {
    let free: u32 = groups.iter().map(|group| group.capacity.saturating_sub(group.members)).sum();
    let full_size = shape.replication_factor.min(shape.capacity).max(1);
    seekers.saturating_sub(free).div_ceil(shape.capacity.max(1)).min((seekers / full_size).max(1))
}

/// Returns the seeker and the group that suit each other best: the nearest, then a group that lacks the
/// zone, then the one that is closest to having a member for each replica.
fn best_pair<'s>(
    seekers: &[&'s Seeker],
    groups: &[PlannedGroup],
    shape: GroupShape,
) -> Option<(&'s Seeker, usize)> {
    let open = groups.iter().enumerate().filter(|(_, group)| group.members < group.capacity);
    let pairs = open.flat_map(|(index, group)| seekers.iter().map(move |it| (*it, index, group)));
    let best = pairs.min_by_key(|(seeker, _, group)| {
        let in_zone = seeker.zone.as_ref().and_then(|zone| group.zones.get(zone)).copied();
        let size = (group.members >= shape.replication_factor, Reverse(group.members));
        (shape.distance(seeker, group), in_zone, size, group.super_peer, seeker.node)
    });
    best.map(|(seeker, index, _)| (seeker, index))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sorted members of each group, by their indexes in `nodes`, each an x and a zone.
    fn groups(nodes: &[(f64, &str)], permanent: &[u8], capacity: u32) -> Vec<Vec<u8>> {
        let seeker = |(key, (x, zone)): (u8, &(f64, &str))| Seeker {
            zone: (!zone.is_empty()).then(|| (*zone).into()),
            position: Some(Position { x: *x, y: 5.0 }),
            ..Seeker::new(NodeId::from_key([key; 32]), permanent.contains(&key))
        };
        let seekers: Vec<_> = (0..).zip(nodes).map(seeker).collect();
        let shape = GroupShape { world: World::plane(10.0, 10.0), capacity, replication_factor: 3 };
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (key, this) in (0..).zip(&seekers) {
            let planned = super_peer_for(this.node, seekers.iter().collect(), [].iter(), shape);
            let leader = planned.or(this.permanent.then_some(this.node));
            groups.entry(leader).or_default().push(key);
        }
        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort();
        groups
    }

    #[test]
    fn two_regions_form_two_groups() {
        let nodes = [1.0, 1.2, 9.0, 0.8, 8.7, 9.1].map(|x| (x, ""));
        for (permanent, capacity) in [(&[][..], 3), (&[], 5), (&[1, 4], 5), (&[1, 4], 9)] {
            assert_eq!(groups(&nodes, permanent, capacity), [[0, 1, 3], [2, 4, 5]]);
        }
    }

    #[test]
    fn every_group_gets_every_zone() {
        let nodes = ["a", "a", "a", "b", "c", "b", "c", "c", "b"].map(|zone| (5.0, zone));
        for group in groups(&nodes, &[], 3) {
            let mut zones: Vec<_> = group.iter().map(|key| nodes[usize::from(*key)].1).collect();
            zones.sort_unstable();
            assert_eq!(zones, ["a", "b", "c"]);
        }
    }

    #[test]
    fn node_that_is_left_over_makes_no_group_undersized() {
        let sizes = groups(&[(5.0, "a"); 4], &[], 3).into_iter().map(|group| group.len());
        assert_eq!(sizes.collect::<Vec<_>>(), [3, 1]);
    }
}
