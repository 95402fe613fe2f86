//! Chooses a group from those that were found.

use std::cmp::Reverse;

use crate::{
    group::advert::{GroupAdvert, Seeker},
    model::{node_id::NodeId, time::UnixSecs},
    world::Position,
};

/// Returns the group to join: the nearest with a free place, or the first.
pub(super) fn choose(
    adverts: &[GroupAdvert],
    near: Position,
    nearest: bool,
    mut may_join: impl FnMut(&GroupAdvert) -> bool,
) -> Option<&GroupAdvert> {
    let mut joinable = adverts.iter().filter(|advert| advert.free_slots() > 0 && may_join(advert));
    if !nearest {
        return joinable.next();
    }
    joinable.min_by(|a, b| {
        let order = a.site.distance_squared(near).total_cmp(&b.site.distance_squared(near));
        order.then_with(|| a.group.cmp(&b.group))
    })
}

/// Orders groups: of two that could become one, the greater one stays: the one with a dedicated super-peer, the larger one, the
/// older one. Strict, so that no two groups each go to the other.
fn rank(advert: &GroupAdvert) -> (bool, u32, Reverse<(UnixSecs, &str)>) {
    (advert.permanent, advert.members, Reverse((advert.since, advert.group.as_str())))
}

/// Returns the best group that all members of `mine` could go to, or the nearest of those that are better.
pub(super) fn merge_target<'a>(
    adverts: &'a [GroupAdvert],
    mine: &GroupAdvert,
    strict: bool,
    nearest: bool,
) -> Option<&'a GroupAdvert> {
    let fits = |advert: &&GroupAdvert| {
        // Others may still pass on what this node has offered before.
        advert.group != mine.group
            && advert.super_peer != mine.super_peer
            && mine.members <= advert.free_slots()
            && mine.world == advert.world
            && (!strict || rank(advert) > rank(mine))
    };
    let best = |a: &&GroupAdvert, b: &&GroupAdvert| rank(a).cmp(&rank(b));
    let distance = |advert: &GroupAdvert| advert.site.distance_squared(mine.site);
    let fit = adverts.iter().filter(fits);
    match nearest {
        true => fit.min_by(|a, b| distance(a).total_cmp(&distance(b)).then_with(|| best(b, a))),
        false => fit.max_by(best),
    }
}

/// Returns the provisional group that a permanent super-peer that is still alone takes over.
pub(super) fn takeover_target<'a>(
    adverts: &'a [GroupAdvert],
    mine: &GroupAdvert,
) -> Option<&'a GroupAdvert> {
    let joinable = |advert: &&GroupAdvert| {
        advert.group != mine.group && !advert.permanent && advert.free_slots() > 0
    };
    adverts.iter().filter(joinable).max_by(|a, b| rank(a).cmp(&rank(b)))
}

/// Tells whether another node that looks for a group goes before this peer when none is there and one has to found it: one that
/// was started as a super-peer does.
pub(super) fn other_founds_first(seekers: &[Seeker], this: NodeId) -> bool {
    seekers.iter().any(|seeker| seeker.permanent || seeker.node < this)
}
