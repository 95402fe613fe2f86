//! Where the objects of the group stand: each member says it of those that it keeps, and the super-peer tells other groups, so that
//! these ask only about places where this group may have something.

use std::collections::BTreeMap;

use super::{Membership, MembershipReport};
use crate::{
    group::{offer::Offer, table::GroupTable},
    listing::covers,
    model::node_id::NodeId,
    world::{Extent, World},
};

impl Membership {
    /// Hears where the objects stand that this node keeps of a group. What is new in it is told at once.
    pub(super) fn on_stood(&mut self, group: String, extent: Extent) {
        let said = Some((group, extent));
        if self.stood == said {
            return;
        }
        self.stood = said;
        let now = self.pace.now();
        if let Some(seated) = self.seated() {
            seated.health_at = now;
        }
    }

    /// Returns where the objects stand that this node keeps of its group, if that is known.
    pub(super) fn own_extent(&self) -> Option<Extent> {
        let (group, extent) = self.stood.as_ref()?;
        (self.durable.home.as_ref() == Some(group)).then_some(*extent)
    }

    /// A member says it. One that has just started does not know it yet: what it has said before still counts.
    pub(super) fn note_extent(&mut self, node: NodeId, extent: Option<Extent>) {
        if let (Some(lead), Some(extent)) = (&mut self.lead, extent) {
            lead.extents.insert(node, extent);
        }
    }

    /// Returns where the objects of the group stand; `None` = not enough members have said it.
    pub(super) fn extent(&self, table: &GroupTable) -> Option<Extent> {
        let of_others = self.lead.iter().flat_map(|lead| &lead.extents);
        let of_others = of_others.map(|(node, extent)| (*node, *extent));
        let own = self.own_extent().map(|extent| (self.node(), extent));
        let said: BTreeMap<_, _> =
            of_others.chain(own).filter(|(node, _)| table.seats.contains_key(node)).collect();
        let is_all = covers(table.configuration(), &said.keys().copied().collect());
        is_all.then(|| said.values().fold(Extent::default(), Extent::with))
    }

    /// Returns the world of this node's group, or else its own.
    pub(super) fn world(&self) -> World {
        self.table().and_then(|table| table.world).unwrap_or(self.config.world)
    }

    /// Reports groups that stand in another world, when they are new.
    pub(super) fn watch_worlds(&mut self, offers: &[Offer]) {
        let own = self.world();
        let others = offers.iter().filter(|offer| offer.world != own);
        let others: BTreeMap<_, _> =
            others.map(|offer| (offer.group.clone(), offer.world)).collect();
        for (group, world) in &others {
            if !self.other_worlds.contains_key(group) {
                let (group, theirs) = (group.clone(), *world);
                self.report(MembershipReport::WorldBeside { group, theirs, own });
            }
        }
        self.other_worlds = others;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::membership::{
            HealthReport, MembershipAnswer, MembershipEffect, MembershipEvent, MembershipRequest,
            test_bench::{Bench, GROUP, OTHER, S, node, offer},
        },
        world::{Bounds, Position},
    };

    fn at(x: f64) -> Extent {
        let point = Position { x, y: 0.1 };
        let world = World { width: 10.0, height: 10.0 };
        Extent::around(world, &Bounds { min: point, max: point })
    }

    fn told(effects: &[MembershipEffect]) -> Option<Option<Extent>> {
        effects.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Announce(Some(offer)) => Some(offer.extent),
            _ => None,
        })
    }

    #[test]
    fn others_hear_at_once_where_objects_stand_once_enough_members_have_said_it() {
        let mut bench = Bench::of(1, &[1, 2, 3, 4, 5]);
        let says = |bench: &mut Bench, n: u8, extent| {
            let (group, epoch) = (GROUP.into(), bench.log.table.as_ref().unwrap().epoch());
            let (claim, reached) = (u64::from(n), [node(1)].into());
            let report = HealthReport { group, claim, epoch, reached, published: None, extent };
            told(&bench.asked(n, MembershipRequest::Health(report)))
        };
        let stood = |extent| MembershipEvent::Stood { group: GROUP.into(), extent };
        assert_eq!(told(&bench.step(stood(at(1.1)))), None);
        assert_eq!(says(&mut bench, 2, Some(at(2.1))), None, "three of five have said nothing");
        let all = at(1.1).with(&at(2.1)).with(&at(3.1));
        assert_eq!(says(&mut bench, 3, Some(at(3.1))), Some(Some(all)));
        assert_eq!(says(&mut bench, 3, None), None, "it has been started again");
        let more = all.with(&at(9.1));
        assert_eq!(told(&bench.step(stood(at(1.1).with(&at(9.1))))), Some(Some(more)));
        let other = MembershipEvent::Stood { group: OTHER.into(), extent: at(5.0) };
        assert_eq!(told(&bench.step(other)), Some(None), "it was in another group");
    }

    #[test]
    fn a_member_tells_its_super_peer_at_once_what_is_new() {
        let mut bench = Bench::of(2, &[1, 2, 3]);
        let mut effects = bench.step(MembershipEvent::LinkUp(node(1)));
        effects.extend(bench.wait(S));
        let ticket = effects.iter().find_map(|effect| match effect {
            MembershipEffect::AskNode {
                ticket, question: MembershipRequest::Health(_), ..
            } => Some(*ticket),
            _ => None,
        });
        let epoch = bench.log.table.as_ref().unwrap().epoch();
        let (majority, leases, doubts) = (true, false, [].into());
        let answer = Ok(MembershipAnswer::Member { epoch, majority, leases, doubts });
        let ticket = ticket.expect("it reports");
        bench.step(MembershipEvent::Answered { ticket, by: Some(node(1)), answer });
        let effects = bench.step(MembershipEvent::Stood { group: GROUP.into(), extent: at(1.1) });
        let tells = |effect: &MembershipEffect| {
            matches!(effect, MembershipEffect::AskNode { question: MembershipRequest::Health(report), .. }
                if report.extent == Some(at(1.1)))
        };
        assert!(effects.iter().any(tells), "{effects:?}");
    }

    #[test]
    fn a_group_of_another_world_is_reported_once() {
        let mut bench = Bench::of(1, &[1, 2]);
        let theirs = World { width: 20.0, height: 5.0 };
        let heard = MembershipEvent::Heard(vec![Offer { world: theirs, ..offer() }]);
        let reports = |effects: Vec<MembershipEffect>| {
            let is_it = |effect: &&MembershipEffect| {
                matches!(effect, MembershipEffect::Report(MembershipReport::WorldBeside { theirs: world, .. })
                    if *world == theirs)
            };
            effects.iter().filter(is_it).count()
        };
        assert_eq!(reports(bench.step(heard.clone())), 1);
        assert_eq!(reports(bench.step(heard)), 0);
    }
}
