//! When a group opens itself to others, when it says that the holders of its objects know of all that it has, and how it ends.
//!
//! A group that knows of no other one asks nobody when an object is born in it. Once there are others it is open: then an object has one
//! home in the whole network (see `home/homes.md`). Two groups that are about to become one stay as they are. An open group gives its objects
//! away before it ends (home rule 19); as it tells the holders of them, each member has a part.

use std::collections::BTreeMap;

use super::{Lived, Membership};
use crate::{
    group::{
        offer::Offer,
        table::{GroupTable, TableCommand},
    },
    home::HomeEpoch,
    model::{
        hlc,
        node_id::NodeId,
        object::Version,
        time::{UnixMs, UnixSecs},
    },
};

/// How long two groups have to become one, if there is room.
const UNION_US: u64 = 10_000_000;
/// How long a group that takes the objects of another one may be away.
const HEIRLESS_US: u64 = 60_000_000;
/// How long a node leads before it raises the floor of homes.
const STEADY_US: u64 = 3_600_000_000;
/// How often the floor is raised, in seconds, and how far it stays behind the clock: for longer than a claim takes.
const FLOOR_EVERY_S: u64 = 86_400;
const FLOOR_BEHIND_S: u64 = 3_600;

/// What a super-peer knows of the way there.
#[derive(Debug, Default)]
pub(super) struct GroupOpening {
    /// Since when another group is known.
    beside_since: Option<Lived>,
    /// Since when this node leads an open group.
    open_since: Option<Lived>,
    /// Since which epoch the holders know of all that each member has to tell them.
    published: BTreeMap<NodeId, u64>,
    /// Since when the group that is to have the objects of this one is not there.
    heirless_since: Option<Lived>,
}

/// Tells whether two groups can only stay two: neither has room for the other, each has a dedicated super-peer, or
/// they stand in different worlds.
fn stay_apart(mine: &Offer, other: &Offer) -> bool {
    let fits = |a: &Offer, b: &Offer| a.members <= b.free();
    (mine.permanent && other.permanent)
        || mine.world != other.world
        || !(fits(mine, other) || fits(other, mine))
}

/// Returns what the floor of homes is to be, if it is to be raised (home rule 9). All registers are looked at then: so that is done once
/// a day.
fn next_floor(floor: HomeEpoch, now: UnixSecs) -> Option<HomeEpoch> {
    let next_s = now.0.saturating_sub(FLOOR_BEHIND_S);
    let last_s = hlc::at(floor.0).secs().0;
    let time = hlc::time_of(UnixMs(next_s.saturating_mul(1_000)));
    let is_due = next_s >= last_s.saturating_add(FLOOR_EVERY_S);
    is_due.then_some(HomeEpoch(Version { time, node: 0 }))
}

impl Membership {
    /// Hears which groups there are.
    pub(super) fn on_heard(&mut self, offers: &[Offer]) {
        self.watch_worlds(offers);
        self.heard = offers.to_vec();
    }

    /// Returns the other groups.
    pub(super) fn others(&self) -> impl Iterator<Item = &Offer> {
        let (this, home) = (self.node(), self.durable.home.as_deref());
        self.heard.iter().filter(move |offer| {
            offer.super_peer != this
                && Some(offer.group.as_str()) != home
                && !self.has_ended(&offer.group)
                && !self.given_up.contains(&(offer.super_peer, offer.seq))
        })
    }

    /// This node gives its group up. What is still told of that group is no word of another one: only if it offers itself again, it
    /// lives.
    pub(super) fn note_given_up(&mut self, group: &str) {
        let offers = self.heard.iter().filter(|offer| offer.group == group);
        self.given_up = offers.map(|offer| (offer.super_peer, offer.seq)).collect();
    }

    /// Tells whether a group that this node founds now is not the only one.
    pub(super) fn is_beside_others(&self) -> bool {
        self.others().next().is_some()
    }

    /// Returns since which epoch of its group the holders know all that this node has to tell them.
    pub(super) fn published_since(&self) -> Option<u64> {
        let (group, epoch) = self.published.as_ref()?;
        (self.durable.home.as_ref() == Some(group)).then_some(*epoch)
    }

    /// A member says what of its own is published.
    pub(super) fn note_published(&mut self, node: NodeId, since: Option<u64>) {
        if let (Some(lead), Some(since)) = (&mut self.lead, since) {
            lead.opening.published.insert(node, since);
        }
    }

    /// Opens the group once there is another one that stays, and says when all that it has is published.
    pub(super) fn run_opening(&mut self, table: &GroupTable) {
        let configuration = table.configuration();
        if configuration.is_open() {
            self.run_closing(table);
            self.finish_publishing(table);
            self.raise_floor(table);
            return;
        }
        if !self.is_beside_others() {
            if let Some(lead) = &mut self.lead {
                lead.opening.beside_since = None;
            }
            return;
        }
        let (mine, now) = (self.offer(table), self.pace.now());
        let stays = self.others().any(|other| stay_apart(&mine, other));
        let Some(lead) = &mut self.lead else { return };
        let since = *lead.opening.beside_since.get_or_insert(now);
        let is_busy = lead.is_changing() || lead.is_ending() || configuration.is_joint();
        let change_at = lead.change_at;
        let is_due = stays || self.pace.is_due(since.plus(UNION_US));
        if is_due && !is_busy && self.pace.is_due(change_at) && table.super_peer == self.node() {
            self.propose_change(TableCommand::Open { floor: HomeEpoch::NONE });
        }
    }

    /// Lets registers be forgotten that have nothing here any more: objects that have gone, and numbers that were refused.
    fn raise_floor(&mut self, table: &GroupTable) {
        let (now, this, configuration) = (self.pace.now(), self.node(), table.configuration());
        let Some(lead) = &mut self.lead else { return };
        let steady_at = lead.opening.open_since.get_or_insert(now).plus(STEADY_US);
        let at = steady_at.max(lead.change_at);
        let is_busy = lead.is_changing() || lead.is_ending() || configuration.is_joint();
        let is_ready = table.is_published && self.is_clock_right && table.super_peer == this;
        if is_ready
            && !is_busy
            && self.pace.is_due(at)
            && let Some(floor) = next_floor(configuration.home_floor(), self.wall)
        {
            self.propose_change(TableCommand::Open { floor });
        }
    }

    /// Each member tells the holders of some objects. Whatever there was when the present members began to is published once all of them
    /// are through.
    fn finish_publishing(&mut self, table: &GroupTable) {
        if !table.is_published && table.closing.is_none() && self.is_through(table) {
            self.note((self.node(), table.epoch()), TableCommand::Published);
        }
    }

    /// Tells whether each member has done its part since the members are as they are: told the holders of all objects, or, where the group
    /// ends, given them away.
    fn is_through(&mut self, table: &GroupTable) -> bool {
        let this = self.node();
        self.note_published(this, self.published_since());
        let (Some(lead), configuration) = (&self.lead, table.configuration()) else { return false };
        let is_through = |node| lead.opening.published.get(node) >= Some(&configuration.epoch);
        !configuration.is_joint() && configuration.members.iter().all(is_through)
    }

    // ---- the end (home rule 19) ----

    /// Ends the group. `into`: where its members go. One that is alone is dissolved: they take its objects along. Any other one gives them
    /// away first.
    pub(super) fn end_group(&mut self, table: &GroupTable, into: Option<String>) {
        let heir = into.clone().or_else(|| self.heir_of_objects());
        match heir.filter(|_| table.configuration().is_open()) {
            Some(_) if table.closing.is_some() => {}
            Some(heir) => self.write_end(TableCommand::Close { into: heir }),
            None => self.write_end(TableCommand::Dissolve { into }),
        }
    }

    /// Returns the group that is to have the objects of this one: the largest of the others.
    fn heir_of_objects(&self) -> Option<String> {
        let rank = |offer: &Offer| (offer.permanent, offer.members);
        let others = self.others().filter(|offer| !offer.is_ending());
        let best = others.max_by(|a, b| rank(a).cmp(&rank(b)).then(a.group.cmp(&b.group)));
        best.map(|offer| offer.group.clone())
    }

    /// Goes on with the end of a group: it is dissolved when it has nothing any more. If the one that takes its objects is gone, they
    /// go to another one; if there is none, the members take them along.
    fn run_closing(&mut self, table: &GroupTable) {
        let Some(into) = table.closing.clone() else { return };
        if self.is_through(table) {
            return self.write_end(TableCommand::Dissolve { into: Some(into) });
        }
        let is_it = |offer: &Offer| offer.group == into && !offer.is_ending();
        let (is_there, now) = (self.others().any(is_it), self.pace.now());
        let Some(lead) = &mut self.lead else { return };
        if is_there {
            lead.opening.heirless_since = None;
            return;
        }
        let since = *lead.opening.heirless_since.get_or_insert(now);
        if table.configuration().is_joint() || !self.pace.is_due(since.plus(HEIRLESS_US)) {
            return;
        }
        let command = match self.heir_of_objects() {
            Some(into) => TableCommand::Close { into },
            None => TableCommand::Dissolve { into: None },
        };
        self.write_end(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::membership::{
        HealthReport, MembershipEffect, MembershipEvent, MembershipOrder, MembershipRequest,
        test_bench::{Bench, GROUP, OTHER, S, node, offer, proposal},
    };

    #[test]
    fn the_floor_of_homes_follows_the_clock_once_a_day() {
        let first = next_floor(HomeEpoch::NONE, UnixSecs(1_000_000)).unwrap();
        assert_eq!(hlc::at(first.0).secs(), UnixSecs(1_000_000 - FLOOR_BEHIND_S));
        assert_eq!(next_floor(first, UnixSecs(1_000_000 + FLOOR_EVERY_S - 1)), None);
        let next = next_floor(first, UnixSecs(1_000_000 + FLOOR_EVERY_S)).unwrap();
        assert!(next > first && next_floor(next, UnixSecs(5)).is_none(), "and never falls");
    }

    const OPEN: TableCommand = TableCommand::Open { floor: HomeEpoch::NONE };

    fn opens(effects: &[MembershipEffect]) -> bool {
        proposal(effects).is_some_and(|(_, command)| command == OPEN)
    }

    /// Another group with so many members of five.
    fn other(members: u32) -> Offer {
        Offer { permanent: false, members, ..offer() }
    }

    #[test]
    fn a_group_opens_at_once_beside_one_that_stays_and_gives_one_that_may_unite_time() {
        let heard = |offers| MembershipEvent::Heard(offers);
        let mut bench = Bench::of(1, &[1, 2, 3]);
        let own = Offer { group: GROUP.into(), super_peer: node(1), ..other(5) };
        assert!(!opens(&bench.step(heard(vec![own]))), "it is its own");
        let effects = bench.step(heard(vec![other(3)]));
        assert!(opens(&effects), "neither has room for the other");
        assert!(bench.log.table.as_ref().is_some_and(|table| !table.configuration().is_open()));
        bench.apply(&effects);
        assert!(!opens(&bench.wait(30 * S)), "it is open");

        let mut bench = Bench::of(1, &[1, 2, 3]);
        assert!(!opens(&bench.step(heard(vec![other(2)]))));
        assert!(!opens(&bench.wait(5 * S)));
        assert!(!opens(&bench.step(heard(Vec::new()))), "it has united with another one");
        assert!(!opens(&bench.wait(30 * S)));
        bench.step(heard(vec![other(2)]));
        assert!(opens(&bench.wait(12 * S)));
    }

    #[test]
    fn an_open_group_gives_its_objects_away_before_it_ends() {
        let proposed = |effects: &[MembershipEffect]| proposal(effects).map(|(_, command)| command);
        let mut bench = Bench::of(1, &[1]);
        bench.writes(&OPEN);
        bench.step(MembershipEvent::Heard(vec![other(3)]));
        bench.wait(S);
        let mut leaves = bench.order(MembershipOrder::Leave);
        leaves.extend(bench.wait(S));
        assert_eq!(proposed(&leaves), Some(TableCommand::Close { into: OTHER.into() }));
        bench.apply(&leaves);
        assert_eq!(
            proposed(&bench.wait(60 * S)),
            None,
            "it waits for the objects, and so does the node"
        );
        let epoch = bench.log.table.as_ref().unwrap().epoch();
        let mut ends = bench.step(MembershipEvent::PublishedSince { group: GROUP.into(), epoch });
        ends.extend(bench.wait(S));
        let into = Some(OTHER.into());
        assert_eq!(proposed(&ends), Some(TableCommand::Dissolve { into }));
    }

    #[test]
    fn a_group_whose_heir_has_gone_takes_another_one_and_without_any_its_members_take_all_along() {
        let proposed = |effects: &[MembershipEffect]| proposal(effects).map(|(_, command)| command);
        let mut bench = Bench::of(1, &[1, 2]);
        bench.writes(&OPEN);
        bench.writes(&TableCommand::Close { into: "group-gone".into() });
        let ends =
            Offer { capacity: 0, group: "group-ends".into(), super_peer: node(21), ..other(5) };
        bench.step(MembershipEvent::Heard(vec![ends.clone(), other(3)]));
        assert_eq!(proposed(&bench.wait(50 * S)), None, "it may come back");
        let turns = bench.wait(20 * S);
        assert_eq!(proposed(&turns), Some(TableCommand::Close { into: OTHER.into() }));
        bench.apply(&turns);
        bench.step(MembershipEvent::Heard(vec![ends]));
        let none = TableCommand::Dissolve { into: None };
        assert_eq!(proposed(&bench.wait(70 * S)), Some(none));
    }

    #[test]
    fn all_is_published_when_each_member_has_said_so_since_the_last_change() {
        let mut bench = Bench::of(1, &[1, 2]);
        bench.writes(&OPEN);
        let epoch = bench.log.table.as_ref().unwrap().epoch();
        let is_published = |effects: &[MembershipEffect]| {
            proposal(effects).is_some_and(|(_, command)| command == TableCommand::Published)
        };
        let says = |bench: &mut Bench, published| {
            let (group, reached) = (GROUP.into(), [node(1)].into());
            let report = HealthReport { group, claim: 2, epoch, reached, published, extent: None };
            bench.asked(2, MembershipRequest::Health(report))
        };
        bench.step(MembershipEvent::PublishedSince { group: GROUP.into(), epoch });
        assert!(!is_published(&says(&mut bench, None)));
        assert!(!is_published(&says(&mut bench, Some(epoch - 1))), "that was before it opened");
        assert!(is_published(&says(&mut bench, Some(epoch))));
    }
}
