//! Aggregates the group's extent.
//!
//! Each member reports the area that its replicas occupy, and the super-peer advertises the union,
//! so that other groups send only spatial queries that may match.

use std::collections::BTreeMap;

use crate::{
    group::table::GroupTable, membership::Membership, model::node_id::NodeId,
    read::listing::covers, world::Extent,
};

impl Membership {
    /// Records a member's extent. A restarted member reports `None` at first; its previous extent
    /// stays valid.
    pub(in crate::membership) fn record_extent(&mut self, node: NodeId, extent: Option<Extent>) {
        if let (Some(lead), Some(extent)) = (&mut self.lead, extent) {
            lead.extents.insert(node, extent);
        }
    }

    /// Returns the group's extent, or `None` until the reports cover every replica set.
    pub(in crate::membership) fn extent(&self, table: &GroupTable) -> Option<Extent> {
        let of_others = self.lead.iter().flat_map(|lead| &lead.extents);
        let of_others = of_others.map(|(node, extent)| (*node, extent.clone()));
        let own = self.this.extent(&self.binding).map(|extent| (self.node(), extent));
        let reported: BTreeMap<_, _> =
            of_others.chain(own).filter(|(node, _)| table.entries.contains_key(node)).collect();
        let is_all = covers(table.configuration(), &reported.keys().copied().collect());
        is_all.then(|| reported.values().fold(Extent::default(), Extent::union).coarsened())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{group::advert::GroupAdvert, world::World};
    use crate::{
        membership::{
            HealthReport, MembershipEffect, MembershipEvent, MembershipReport, MembershipRequest,
            MembershipResponse,
            tests::harness::{GROUP, Harness, OTHER, S, advert, node},
        },
        world::{Bounds, Position},
    };

    fn at(x: f64) -> Extent {
        let point = Position { x, y: 0.1 };
        let world = World::plane(10.0, 10.0);
        Extent::around(world, &Bounds { min: point, max: point })
    }

    fn announced_extent(effects: &[MembershipEffect]) -> Option<Option<Extent>> {
        effects.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Announce(Some(advert)) => Some(advert.extent.clone()),
            _ => None,
        })
    }

    #[test]
    fn extent_is_announced_once_enough_members_report() {
        let mut harness = Harness::new(1, &[1, 2, 3, 4, 5]);
        let report_health = |harness: &mut Harness, n: u8, extent| {
            let (group, epoch) = (GROUP.into(), harness.log.table.as_ref().unwrap().epoch());
            let (incarnation, reached) = (u64::from(n), [node(1)].into());
            let report =
                HealthReport { group, incarnation, epoch, reached, published: None, extent };
            announced_extent(&harness.receive(n, MembershipRequest::Health(report)))
        };
        let extent_event = |extent| MembershipEvent::ExtentReported { group: GROUP.into(), extent };
        assert_eq!(announced_extent(&harness.step(extent_event(at(1.1)))), None);
        assert_eq!(
            report_health(&mut harness, 2, Some(at(2.1))),
            None,
            "three of five have not reported"
        );
        let all = at(1.1).union(&at(2.1)).union(&at(3.1));
        assert_eq!(report_health(&mut harness, 3, Some(at(3.1))), Some(Some(all.clone())));
        assert_eq!(report_health(&mut harness, 3, None), None, "the member restarted");
        let more = all.union(&at(9.1));
        assert_eq!(
            announced_extent(&harness.step(extent_event(at(1.1).union(&at(9.1))))),
            Some(Some(more))
        );
        let other = MembershipEvent::ExtentReported { group: OTHER.into(), extent: at(5.0) };
        assert_eq!(announced_extent(&harness.step(other)), Some(None), "extent of another group");
    }

    #[test]
    fn member_reports_new_extent_immediately() {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        let mut effects = harness.step(MembershipEvent::LinkUp(node(1)));
        effects.extend(harness.wait(S));
        let ticket = effects.iter().find_map(|effect| match effect {
            MembershipEffect::AskNode { ticket, request: MembershipRequest::Health(_), .. } => {
                Some(*ticket)
            }
            _ => None,
        });
        let epoch = harness.log.table.as_ref().unwrap().epoch();
        let (majority, grants_lease, suspects) = (true, false, [].into());
        let response = Ok(MembershipResponse::Member { epoch, majority, grants_lease, suspects });
        let ticket = ticket.expect("no health report was sent");
        harness.step(MembershipEvent::Response { ticket, by: Some(node(1)), response });
        let effects =
            harness.step(MembershipEvent::ExtentReported { group: GROUP.into(), extent: at(1.1) });
        let is_report = |effect: &MembershipEffect| {
            matches!(effect, MembershipEffect::AskNode { request: MembershipRequest::Health(report), .. }
                if report.extent == Some(at(1.1)))
        };
        assert!(effects.iter().any(is_report), "{effects:?}");
    }

    #[test]
    fn world_mismatch_is_reported_once() {
        let mut harness = Harness::new(1, &[1, 2]);
        let theirs = World::plane(20.0, 5.0);
        let received =
            MembershipEvent::AdvertsReceived(vec![GroupAdvert { world: theirs, ..advert() }]);
        let reports = |effects: Vec<MembershipEffect>| {
            let is_match = |effect: &&MembershipEffect| {
                matches!(effect, MembershipEffect::Report(MembershipReport::NeighborWorldMismatch { theirs: world, .. })
                    if *world == theirs)
            };
            effects.iter().filter(is_match).count()
        };
        assert_eq!(reports(harness.step(received.clone())), 1);
        assert_eq!(reports(harness.step(received)), 0);
    }
}
