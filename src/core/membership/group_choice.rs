//! Chooses a group to join or merge into.

use std::cmp::Reverse;

use crate::{
    group::{
        advert::{GroupAdvert, Seeker},
        profile::Zone,
    },
    model::{node_id::NodeId, time::UnixSecs},
    world::Position,
};

/// Returns the first joinable group with a free slot or, if `nearest`, the nearest one. Of equally near
/// ones, it is that with the fewest members in the node's zone.
pub(super) fn choose<'a>(
    adverts: impl IntoIterator<Item = &'a GroupAdvert>,
    (near, zone): (Position, Option<&Zone>),
    nearest: bool,
    mut may_join: impl FnMut(&GroupAdvert) -> bool,
) -> Option<&'a GroupAdvert> {
    let mut joinable =
        adverts.into_iter().filter(|advert| advert.free_slots() > 0 && may_join(advert));
    if !nearest {
        return joinable.next();
    }
    joinable.min_by(|a, b| {
        let order = a.distance_squared(near).total_cmp(&b.distance_squared(near));
        let in_zone = |advert: &GroupAdvert| advert.profile.members_in(zone);
        order.then_with(|| (in_zone(a), &a.group).cmp(&(in_zone(b), &b.group)))
    })
}

/// Ranks groups for merging; the higher one survives. Prefers a permanent super-peer, then more
/// members, then greater age. The order is strict, so two groups never merge into each other.
fn rank(advert: &GroupAdvert) -> (bool, u32, Reverse<(UnixSecs, &str)>) {
    (advert.permanent, advert.members, Reverse((advert.since, advert.group.as_str())))
}

/// Returns the highest-ranked or the nearest better group that has the label of `mine` and `slots` free slots.
pub(super) fn merge_target<'a>(
    adverts: impl IntoIterator<Item = &'a GroupAdvert>,
    (mine, slots): (&GroupAdvert, u32),
    strict: bool,
    nearest: bool,
) -> Option<&'a GroupAdvert> {
    let fits = |advert: &&GroupAdvert| {
        // Peers may still forward this node's earlier adverts.
        advert.group != mine.group
            && advert.super_peer != mine.super_peer
            && slots <= advert.free_slots()
            && mine.profile.label == advert.profile.label
            && mine.world == advert.world
            && (!strict || rank(advert) > rank(mine))
    };
    let best = |a: &&GroupAdvert, b: &&GroupAdvert| rank(a).cmp(&rank(b));
    let distance = |advert: &GroupAdvert| advert.distance_squared(mine.site);
    let fit = adverts.into_iter().filter(fits);
    match nearest {
        true => fit.min_by(|a, b| distance(a).total_cmp(&distance(b)).then_with(|| best(b, a))),
        false => fit.max_by(best),
    }
}

/// Returns the provisional group that a lone permanent super-peer should take over.
pub(super) fn takeover_target<'a>(
    adverts: &'a [GroupAdvert],
    mine: &GroupAdvert,
) -> Option<&'a GroupAdvert> {
    let joinable = |advert: &&GroupAdvert| {
        advert.group != mine.group
            && advert.profile.label == mine.profile.label
            && !advert.permanent
            && advert.free_slots() > 0
    };
    adverts.iter().filter(joinable).max_by(|a, b| rank(a).cmp(&rank(b)))
}

/// Returns whether enough other searching nodes have priority to found a group: those started as
/// super-peers, then those with lower ids. One node founds for each `capacity` nodes that search,
/// so that many nodes that start together need few discovery windows.
pub(super) fn others_found_first(seekers: &[Seeker], this: NodeId, capacity: u32) -> bool {
    let founders = ((seekers.len() + 1) / capacity.max(1) as usize).max(1);
    seekers.iter().filter(|seeker| seeker.permanent || seeker.node < this).count() >= founders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_founds_for_each_full_group_of_seekers() {
        for (nodes, expected) in [(1, 1), (5, 1), (9, 1), (10, 2), (100, 20)] {
            let seeker = |n| Seeker::new(NodeId::from_key([n; 32]), false);
            let founds = |this: &u8| {
                let others: Vec<_> = (0..nodes).filter(|n| n != this).map(seeker).collect();
                !others_found_first(&others, seeker(*this).node, 5)
            };
            assert_eq!((0..nodes).filter(founds).count(), expected, "of {nodes}");
        }
    }
}
