//! Federation, publication and draining of a group, driven by its super-peer.
//!
//! A standalone group creates objects without coordination. Once other groups exist it federates,
//! and each object then has one home in the whole network (see `home/homes.md`). Two groups that
//! are about to merge stay standalone. A federated group transfers its objects before it dissolves
//! (home rule 19); as with publication, each member handles its share.

use std::collections::BTreeMap;

use crate::{
    group::{
        advert::GroupAdvert,
        table::{GroupTable, TableCommand},
    },
    home::HomeEpoch,
    membership::{Membership, timer::ActiveTime},
    model::{
        hlc,
        node_id::NodeId,
        object::Version,
        time::{UnixMs, UnixSecs},
        wire::Feature,
    },
};

/// Time allowed for two groups to merge before federating, if one has capacity for the other.
const MERGE_WAIT_US: u64 = 10_000_000;
/// Time for which the successor group may be missing before another is chosen.
const SUCCESSOR_TIMEOUT_US: u64 = 60_000_000;
/// Time that a node must lead before it raises the home floor.
const STEADY_US: u64 = 3_600_000_000;
/// Interval between raises of the home floor. `FLOOR_BEHIND_S` is its lag behind the clock, which
/// exceeds the duration of any home claim.
const FLOOR_EVERY_S: u64 = 86_400;
const FLOOR_BEHIND_S: u64 = 3_600;

/// The super-peer's federation state.
#[derive(Debug, Default)]
pub(super) struct Federation {
    /// Time since which another group has been known.
    neighbor_since: Option<ActiveTime>,
    /// Time since which this node has led a federated group.
    federated_since: Option<ActiveTime>,
    /// Per member: the epoch since which it has published all its objects.
    published: BTreeMap<NodeId, u64>,
    /// Time since which the successor group has been missing.
    successor_missing_since: Option<ActiveTime>,
    /// Whether the draining group has no objects left. It never gets new ones.
    is_drained: bool,
}

/// Returns whether two groups must stay separate: neither has capacity for the other, both have a
/// permanent super-peer and no label, or their worlds or labels differ.
fn cannot_merge(mine: &GroupAdvert, other: &GroupAdvert) -> bool {
    let fits = |a: &GroupAdvert, b: &GroupAdvert| a.members <= b.free_slots();
    (mine.permanent && other.permanent && mine.profile.label.is_none())
        || mine.profile.label != other.profile.label
        || mine.world != other.world
        || !(fits(mine, other) || fits(other, mine))
}

/// Returns the next home floor if a raise is due (home rule 9). After a raise the members compare all registers, so
/// it happens only once a day.
fn next_floor(floor: HomeEpoch, now: UnixSecs) -> Option<HomeEpoch> {
    let next_s = now.0.saturating_sub(FLOOR_BEHIND_S);
    let last_s = hlc::to_wall(floor.0).secs().0;
    (next_s >= last_s.saturating_add(FLOOR_EVERY_S)).then(|| floor_at(UnixSecs(next_s)))
}

fn floor_at(time: UnixSecs) -> HomeEpoch {
    HomeEpoch(Version { time: hlc::from_wall(UnixMs(time.0.saturating_mul(1_000))), node: 0 })
}

impl Membership {
    /// Returns whether this node leads a draining group that has transferred all its objects.
    pub fn is_drained(&self) -> bool {
        self.table().is_some_and(|table| table.draining_into.is_some())
            && self.lead.as_ref().is_some_and(|lead| lead.federation.is_drained)
    }

    /// Records a member's publication progress.
    pub(in crate::membership) fn record_published(&mut self, node: NodeId, since: Option<u64>) {
        if let (Some(lead), Some(since)) = (&mut self.lead, since) {
            lead.federation.published.insert(node, since);
        }
    }

    /// Federates the group once another group persists; afterward drives draining, publication and
    /// the home floor.
    pub(in crate::membership) fn run_federation(&mut self, table: &GroupTable) {
        let configuration = table.configuration();
        if configuration.is_federated() {
            self.raise_table_floor(table);
            self.run_drain(table);
            self.finish_publishing(table);
            self.raise_floor(table);
            return;
        }
        if self.other_groups().next().is_none() {
            if let Some(lead) = &mut self.lead {
                lead.federation.neighbor_since = None;
            }
            return;
        }
        let (mine, now) = (self.advert(table), self.clock.now());
        let stays =
            self.forbids_split() || self.other_groups().any(|other| cannot_merge(&mine, other));
        let Some(lead) = &mut self.lead else { return };
        let since = *lead.federation.neighbor_since.get_or_insert(now);
        let is_busy = lead.is_changing || lead.is_dissolving() || configuration.is_joint();
        let change_at = lead.change_at;
        let is_due = stays || self.clock.is_due(since.plus(MERGE_WAIT_US));
        if is_due && !is_busy && self.clock.is_due(change_at) && table.super_peer == self.node() {
            self.propose_change(TableCommand::Federate { floor: HomeEpoch::NONE });
        }
    }

    /// Raises the table floor to what the network protocol has asked for.
    fn raise_table_floor(&mut self, table: &GroupTable) {
        let configuration = table.configuration();
        let (Some(lead), Some(change)) = (&self.lead, self.known_groups.wanted_floor(table)) else {
            return;
        };
        let (is_busy, change_at) = (lead.is_changing || configuration.is_joint(), lead.change_at);
        if !is_busy && table.super_peer == self.node() && self.clock.is_due(change_at) {
            self.propose_change(TableCommand::RaiseTableFloor { floor: change.to });
        }
    }

    /// Raises the home floor, so that registers of transferred objects and refused home epochs can
    /// be forgotten.
    fn raise_floor(&mut self, table: &GroupTable) {
        let (now, this, configuration) = (self.clock.now(), self.node(), table.configuration());
        let Some(lead) = &mut self.lead else { return };
        let steady_at = lead.federation.federated_since.get_or_insert(now).plus(STEADY_US);
        let at = steady_at.max(lead.change_at);
        let is_busy = lead.is_changing || lead.is_dissolving() || configuration.is_joint();
        let is_ready =
            table.is_published && self.clock.is_wall_confirmed() && table.super_peer == this;
        if is_ready
            && !is_busy
            && !configuration.is_draining()
            && self.clock.is_due(at)
            && let Some(floor) = next_floor(configuration.home_floor(), self.clock.wall())
        {
            self.propose_change(TableCommand::Federate { floor });
        }
    }

    /// Marks the group as published once every current member has published its share of the
    /// objects.
    fn finish_publishing(&mut self, table: &GroupTable) {
        // Only an unpublished group founds the network table then (rule 31).
        let awaits_table = self.forbids_split() && table.configuration().table_floor.is_none();
        if !table.is_published
            && table.draining_into.is_none()
            && !awaits_table
            && self.all_published(table)
        {
            self.propose_once((self.node(), table.epoch()), TableCommand::Published);
        }
    }

    /// Returns whether every member has finished its share in the current epoch: published its
    /// objects or, in a draining group, transferred them.
    fn all_published(&mut self, table: &GroupTable) -> bool {
        let this = self.node();
        self.record_published(this, self.this.published_since(&self.binding));
        let (Some(lead), configuration) = (&self.lead, table.configuration()) else { return false };
        let all_published =
            |node| lead.federation.published.get(node) >= Some(&configuration.epoch);
        !configuration.is_joint() && configuration.members.iter().all(all_published)
    }

    /// Ends the group and sends its members to `into`. A standalone group dissolves at once and its
    /// members salvage the objects; a federated one drains first.
    pub(in crate::membership) fn end_group(&mut self, table: &GroupTable, into: Option<String>) {
        let successor = into.clone().or_else(|| self.successor_group());
        let successor = successor.or_else(|| self.known_groups.listed_successor(&table.name));
        let has_neighbor = self
            .known_groups
            .network()
            .into_iter()
            .flat_map(|it| it.live_groups())
            .any(|(group, _)| **group != *table.name);
        match successor.filter(|_| table.configuration().is_federated()) {
            Some(_) if table.draining_into.is_some() => {}
            Some(successor) => self.propose_end(TableCommand::Drain { into: successor }),
            // The other groups are draining, perhaps into this one.
            None if has_neighbor && self.forbids_split() => {}
            None => self.propose_end(TableCommand::Dissolve { into }),
        }
    }

    /// Chooses the group that receives the objects: the largest other one, preferring a permanent
    /// super-peer.
    fn successor_group(&self) -> Option<String> {
        let rank = |advert: &GroupAdvert| (advert.permanent, advert.members);
        let other_groups = self.other_groups().filter(|advert| !advert.is_draining());
        let best = other_groups.max_by(|a, b| rank(a).cmp(&rank(b)).then(a.group.cmp(&b.group)));
        best.map(|advert| advert.group.clone())
    }

    /// Returns whether only this group can adopt a lost group's objects, so that it must not end.
    pub(in crate::membership) fn must_adopt(&self, table: &GroupTable) -> bool {
        self.known_groups.is_adopting() && self.known_groups.listed_successor(&table.name).is_none()
    }

    /// Returns whether this group is the root of a network in which all groups are draining. No root has asked to end, so
    /// the root can cancel its drain without being recorded as ended afterwards (home rule 19).
    fn must_cancel_drain(&self, table: &GroupTable) -> bool {
        self.known_groups.network().is_some_and(|network| **network.root() == *table.name)
            && self.known_groups.listed_successor(&table.name).is_none()
            && (self.known_groups.is_adopting()
                || self.forbids_split() && self.successor_group().is_none())
    }

    /// Dissolves a draining group once it is empty and the network has released it. If the
    /// successor disappears, another is chosen; if there is none, the members salvage the objects.
    fn run_drain(&mut self, table: &GroupTable) {
        let Some(into) = table.draining_into.clone() else {
            if let Some(Federation { is_drained, successor_missing_since, .. }) =
                self.lead.as_mut().map(|lead| &mut lead.federation)
            {
                (*is_drained, *successor_missing_since) = (false, None);
            }
            return;
        };
        if self.known_groups.is_released(&table.name) {
            return self.propose_end(TableCommand::Dissolve { into: Some(into) });
        }
        let is_stable = !table.configuration().is_joint();
        if self.must_cancel_drain(table) {
            let is_supported = table.wire_version().supports(Feature::CancelledDrains);
            if is_stable && is_supported && self.clock.is_wall_confirmed() {
                self.propose_end(TableCommand::CancelDrain { floor: floor_at(self.clock.wall()) });
            }
            return;
        }
        if is_stable
            && self.known_groups.is_gone(&into)
            && let Some(into) = self.known_groups.listed_successor(&table.name)
        {
            let advertised = self.successor_group();
            return self.propose_end(TableCommand::Drain { into: advertised.unwrap_or(into) });
        }
        let is_drained = self.all_published(table);
        let is_match = |advert: &GroupAdvert| advert.group == into && !advert.is_draining();
        let (is_present, now) = (self.other_groups().any(is_match), self.clock.now());
        let Some(lead) = &mut self.lead else { return };
        lead.federation.is_drained |= is_drained;
        if is_present {
            lead.federation.successor_missing_since = None;
            return;
        }
        let since = *lead.federation.successor_missing_since.get_or_insert(now);
        if !is_stable || !self.clock.is_due(since.plus(SUCCESSOR_TIMEOUT_US)) {
            return;
        }
        let command = match self.successor_group() {
            Some(into) => TableCommand::Drain { into },
            // The other groups may only be cut off.
            None if self.forbids_split() || self.known_groups.is_adopting() => return,
            None => TableCommand::Dissolve { into: None },
        };
        self.propose_end(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        membership::{
            AdminCommand, AdminError, HealthReport, MembershipEffect, MembershipEvent,
            MembershipRequest,
            tests::harness::{GROUP, Harness, OTHER, S, advert, node, proposal},
        },
        network::{NetworkId, command::TableDraft, table::NetworkTable, tests::info},
    };

    #[test]
    fn home_floor_advances_once_a_day() {
        let first = next_floor(HomeEpoch::NONE, UnixSecs(1_000_000)).unwrap();
        assert_eq!(hlc::to_wall(first.0).secs(), UnixSecs(1_000_000 - FLOOR_BEHIND_S));
        assert_eq!(next_floor(first, UnixSecs(1_000_000 + FLOOR_EVERY_S - 1)), None);
        let next = next_floor(first, UnixSecs(1_000_000 + FLOOR_EVERY_S)).unwrap();
        assert!(next > first && next_floor(next, UnixSecs(5)).is_none(), "and never falls");
    }

    const FEDERATE: TableCommand = TableCommand::Federate { floor: HomeEpoch::NONE };

    fn federates(effects: &[MembershipEffect]) -> bool {
        proposal(effects).is_some_and(|(_, command)| command == FEDERATE)
    }

    /// Advert of another group with `members` of five slots filled.
    fn other(members: u32) -> GroupAdvert {
        GroupAdvert { permanent: false, members, ..advert() }
    }

    #[test]
    fn group_federates_immediately_unless_merge_is_possible() {
        let received = |adverts| MembershipEvent::AdvertsReceived(adverts);
        let mut harness = Harness::new(1, &[1, 2, 3]);
        let own = GroupAdvert { group: GROUP.into(), super_peer: node(1), ..other(5) };
        assert!(!federates(&harness.step(received(vec![own]))), "its own advert does not count");
        let effects = harness.step(received(vec![other(3)]));
        assert!(federates(&effects), "neither has capacity for the other");
        assert!(
            harness.log.table.as_ref().is_some_and(|table| !table.configuration().is_federated())
        );
        harness.apply(&effects);
        assert!(!federates(&harness.wait(30 * S)), "already federated");

        let mut harness = Harness::new(1, &[1, 2, 3]);
        assert!(!federates(&harness.step(received(vec![other(2)]))));
        assert!(!federates(&harness.wait(5 * S)));
        assert!(!federates(&harness.step(received(Vec::new()))), "the other group merged");
        assert!(!federates(&harness.wait(30 * S)));
        harness.step(received(vec![other(2)]));
        assert!(federates(&harness.wait(12 * S)));
    }

    #[test]
    fn federated_group_drains_before_dissolving() {
        let proposed = |effects: &[MembershipEffect]| proposal(effects).map(|(_, command)| command);
        let mut harness = Harness::new(1, &[1]);
        harness.write(&FEDERATE);
        harness.step(MembershipEvent::AdvertsReceived(vec![other(3)]));
        harness.wait(S);
        let mut leaves = harness.admin(AdminCommand::Leave);
        leaves.extend(harness.wait(S));
        assert_eq!(proposed(&leaves), Some(TableCommand::Drain { into: OTHER.into() }));
        harness.apply(&leaves);
        assert_eq!(
            proposed(&harness.wait(60 * S)),
            None,
            "the group and the node wait for the drain"
        );
        let epoch = harness.log.table.as_ref().unwrap().epoch();
        let mut ends = harness.step(MembershipEvent::PublishedSince { group: GROUP.into(), epoch });
        ends.extend(harness.wait(S));
        assert_eq!(proposed(&ends), None, "the group may still have slots");
        let mut ends = harness.step(MembershipEvent::Released { group: GROUP.into() });
        ends.extend(harness.wait(S));
        let into = Some(OTHER.into());
        assert_eq!(proposed(&ends), Some(TableCommand::Dissolve { into }));
    }

    #[test]
    fn last_member_without_adverts_drains_into_a_listed_group() {
        let drain = TableCommand::Drain { into: OTHER.into() };
        for (listed, expected) in [(OTHER, drain), (GROUP, TableCommand::Dissolve { into: None })] {
            let mut harness = Harness::new(1, &[1]);
            harness.write(&FEDERATE);
            let network = NetworkTable::found(NetworkId(1), listed.into(), info(3));
            harness.step(MembershipEvent::NetworkChanged(Some(network.into())));
            harness.wait(S);
            let mut leaves = harness.admin(AdminCommand::Leave);
            leaves.extend(harness.wait(S));
            assert_eq!(proposal(&leaves).map(|(_, command)| command), Some(expected));
        }
    }

    #[test]
    fn drain_switches_successor_or_dissolves_without_one() {
        let proposed = |effects: &[MembershipEffect]| proposal(effects).map(|(_, command)| command);
        let mut harness = Harness::new(1, &[1, 2]);
        harness.write(&FEDERATE);
        harness.write(&TableCommand::Drain { into: "group-gone".into() });
        let ends = GroupAdvert {
            capacity: 0,
            group: "group-ends".into(),
            super_peer: node(21),
            ..other(5)
        };
        harness.step(MembershipEvent::AdvertsReceived(vec![ends.clone(), other(3)]));
        assert_eq!(proposed(&harness.wait(50 * S)), None, "the successor may return");
        let turns = harness.wait(20 * S);
        assert_eq!(proposed(&turns), Some(TableCommand::Drain { into: OTHER.into() }));
        harness.apply(&turns);
        harness.step(MembershipEvent::AdvertsReceived(vec![ends]));
        let none = TableCommand::Dissolve { into: None };
        assert_eq!(proposed(&harness.wait(70 * S)), Some(none));
    }

    #[test]
    fn last_group_cancels_its_drain_and_its_leave_for_an_adoption() {
        let proposed = |effects: &[MembershipEffect]| proposal(effects).map(|(_, command)| command);
        let mut harness = Harness::new(1, &[1]);
        harness.write(&FEDERATE);
        harness.write(&TableCommand::Drain { into: OTHER.into() });
        let before = NetworkTable::found(NetworkId(1), OTHER.into(), info(3));
        let mut draft = TableDraft::new(&before, Default::default());
        draft.take_over((&GROUP.into(), &info(1), 1), 1, (&[OTHER.into()], UnixMs(1))).unwrap();
        let mut effects =
            harness.step(MembershipEvent::NetworkChanged(draft.finish().map(Into::into)));
        effects.extend(harness.admin(AdminCommand::Leave));
        effects.extend(harness.wait(S));
        let is_refusal = |effect: &MembershipEffect| {
            matches!(effect, MembershipEffect::Done { result: Err(AdminError::Adopting), .. })
        };
        assert!(effects.iter().any(is_refusal), "{effects:?}");
        assert!(
            matches!(proposed(&effects), Some(TableCommand::CancelDrain { .. })),
            "{effects:?}"
        );
        harness.apply(&effects);
        let table = harness.log.table.as_ref().unwrap();
        assert!(table.draining_into.is_none() && !table.configuration().is_draining());
    }

    #[test]
    fn group_is_published_once_all_members_report_current_epoch() {
        let mut harness = Harness::new(1, &[1, 2]);
        harness.write(&FEDERATE);
        let epoch = harness.log.table.as_ref().unwrap().epoch();
        let is_published = |effects: &[MembershipEffect]| {
            proposal(effects).is_some_and(|(_, command)| command == TableCommand::Published)
        };
        let report_health = |harness: &mut Harness, published| {
            let (group, reached) = (GROUP.into(), [node(1)].into());
            let report =
                HealthReport { group, incarnation: 2, epoch, reached, published, extent: None };
            harness.receive(2, MembershipRequest::Health(report))
        };
        harness.step(MembershipEvent::PublishedSince { group: GROUP.into(), epoch });
        assert!(!is_published(&report_health(&mut harness, None)));
        assert!(
            !is_published(&report_health(&mut harness, Some(epoch - 1))),
            "that epoch predates federation"
        );
        assert!(is_published(&report_health(&mut harness, Some(epoch))));
    }
}
