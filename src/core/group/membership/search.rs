//! Chooses a group from those that were found.

use std::cmp::Reverse;

use crate::{
    group::offer::{Offer, Seeker},
    model::{node_id::NodeId, time::UnixSecs},
    world::Position,
};

/// Returns the group to join: the nearest with a free place, or the first.
pub(super) fn choose(
    offers: &[Offer],
    near: Position,
    nearest: bool,
    mut may_join: impl FnMut(&Offer) -> bool,
) -> Option<&Offer> {
    let mut open = offers.iter().filter(|offer| offer.free() > 0 && may_join(offer));
    if !nearest {
        return open.next();
    }
    open.min_by(|a, b| {
        let order = a.site.square_to(near).total_cmp(&b.site.square_to(near));
        order.then_with(|| a.group.cmp(&b.group))
    })
}

/// Orders groups: of two that could become one, the greater one stays: the one with a dedicated super-peer, the larger one, the
/// older one. Strict, so that no two groups each go to the other.
fn rank(offer: &Offer) -> (bool, u32, Reverse<(UnixSecs, &str)>) {
    (offer.permanent, offer.members, Reverse((offer.since, offer.group.as_str())))
}

/// Returns the best group that all members of `mine` could go to, or the nearest of those that are better.
pub(super) fn better<'a>(
    offers: &'a [Offer],
    mine: &Offer,
    strict: bool,
    nearest: bool,
) -> Option<&'a Offer> {
    let fits = |offer: &&Offer| {
        // Others may still pass on what this node has offered before.
        offer.group != mine.group
            && offer.super_peer != mine.super_peer
            && mine.members <= offer.free()
            && mine.world == offer.world
            && (!strict || rank(offer) > rank(mine))
    };
    let best = |a: &&Offer, b: &&Offer| rank(a).cmp(&rank(b));
    let way = |offer: &Offer| offer.site.square_to(mine.site);
    let fit = offers.iter().filter(fits);
    match nearest {
        true => fit.min_by(|a, b| way(a).total_cmp(&way(b)).then_with(|| best(b, a))),
        false => fit.max_by(best),
    }
}

/// Returns the provisional group that a permanent super-peer that is still alone takes over.
pub(super) fn to_take_over<'a>(offers: &'a [Offer], mine: &Offer) -> Option<&'a Offer> {
    let open = |offer: &&Offer| offer.group != mine.group && !offer.permanent && offer.free() > 0;
    offers.iter().filter(open).max_by(|a, b| rank(a).cmp(&rank(b)))
}

/// Tells whether another node that looks for a group goes before this peer when none is there and one has to found it: one that
/// was started as a super-peer does.
pub(super) fn goes_first(seekers: &[Seeker], this: NodeId) -> bool {
    seekers.iter().any(|seeker| seeker.permanent || seeker.node < this)
}
