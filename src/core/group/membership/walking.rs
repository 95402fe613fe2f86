//! Nodes that walk. A member that stands in the cell of another group goes there, if migration is on. A super-peer that was started as
//! one takes its group's site along instead; another one lets somebody else lead first.
//!
//! Nobody swings between two groups: the other site has to be nearer by a margin, at two looks in a row, and whoever has just come to a
//! group stays for a while; for longer each time that it went away in vain.

use super::{Denied, Lived, Membership, MembershipOrder, MembershipReport, RequestId};
use crate::group::{
    offer::Offer,
    table::{GroupTable, TableCommand},
};

/// How far off its group's site a super-peer has to be before the site follows: as a part of the way to the next one.
const MARGIN: f64 = 0.1;
/// How long a super-peer stands off its group's site before the site follows.
const SITE_US: u64 = 60_000_000;
/// How often the time is doubled for which a node stays that went away in vain.
const DOUBLINGS_MAX: u32 = 5;

/// A node that stands in the cell of another group than its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwayFromGroup {
    /// The group whose cell it is.
    pub cell: String,
    /// Whether that group has no place for it: then it stays.
    pub is_full: bool,
}

/// What a node knows of its way through the cells.
#[derive(Debug, Default)]
pub(super) struct CellWalk {
    look_at: Lived,
    away: Option<AwayFromGroup>,
    /// Whether the node has given itself the order to go there.
    goes: bool,
    /// Until when it stays in its group.
    stays_until: Lived,
    /// How often it went away in vain.
    failures: u32,
    /// The group that it has left for another one. It comes back to it, if the other one does not take it.
    pub left: Option<String>,
    /// Since when this super-peer stands off the site.
    off_since: Option<Lived>,
}

impl RequestId {
    /// The order that a node gives to itself. Those of others have greater numbers.
    pub(super) const OWN: Self = Self(0);
}

impl Membership {
    /// Returns the cell that this node stands in, if it is another group's and the node is to go there.
    pub fn away(&self) -> Option<&AwayFromGroup> {
        self.walk.away.as_ref().filter(|_| self.is_seated())
    }

    /// Nodes may go to the group of their cell from now on, or not.
    pub(super) fn set_migration(&mut self, is_on: bool) {
        self.config.settings.migration = is_on;
        if !is_on {
            self.walk.away = None;
        }
    }

    /// This node has come to a group.
    pub(super) fn arrive(&mut self) {
        let now = self.pace.now();
        let home = self.durable.home.clone();
        let meant =
            self.walk.away.take().map(|away| away.cell).filter(|cell| Some(cell) == home.as_ref());
        if let Some(group) = meant.clone() {
            self.report(MembershipReport::Migrated { group });
        }
        let walk = &mut self.walk;
        if meant.is_some() {
            walk.failures = 0;
        } else if walk.left.is_some() && walk.left == home {
            walk.failures = walk.failures.saturating_add(1);
        }
        (walk.left, walk.goes, walk.off_since) = (None, false, None);
        self.stay();
        self.walk.look_at = now;
    }

    fn stay(&mut self) {
        let us = self.config.migration_cooldown_us << self.walk.failures.min(DOUBLINGS_MAX);
        self.walk.stays_until = self.pace.now().plus(us);
    }

    /// Returns the other group whose site is nearer to this node by the margin; of several the nearest.
    fn cell_beyond(&self, table: &GroupTable) -> Option<&Offer> {
        let here = self.this.position;
        let way = |offer: &Offer| offer.site.square_to(here);
        let is_in = |offer: &&Offer| {
            let is_nearer = here.is_well_nearer(offer.site, table.site, self.config.margin);
            offer.world == self.world() && is_nearer
        };
        let nearer = self.others().filter(is_in);
        nearer.min_by(|a, b| way(a).total_cmp(&way(b)).then_with(|| a.group.cmp(&b.group)))
    }

    /// Looks now and then whose cell this node stands in, and goes there.
    pub(super) fn run_walk(&mut self, table: &GroupTable) {
        let is_on = self.config.settings.migration;
        if !is_on || self.walk.goes || !self.pace.is_due(self.walk.look_at) {
            return;
        }
        self.walk.look_at = self.pace.now().plus(self.config.update_position_us);
        let beyond = self.cell_beyond(table).filter(|_| !(self.leads() && self.permanent));
        let beyond = beyond.map(|offer| (offer.super_peer, offer.group.clone(), offer.free() == 0));
        let last = self.walk.away.take();
        let Some((to, cell, is_full)) = beyond else { return };
        let last = last.filter(|last| last.cell == cell);
        let stays = !self.pace.is_due(self.walk.stays_until);
        // What the group itself has said counts for as long as it is not asked again.
        let is_full = is_full || stays && last.as_ref().is_some_and(|last| last.is_full);
        self.walk.away = Some(AwayFromGroup { cell, is_full });
        let was_there = last.is_some();
        let is_busy = table.configuration().is_joint() || self.is_leaving() || self.order.is_some();
        // One that is alone takes its group along: see `uniting`.
        let is_alone = table.seats.len() == 1;
        if !was_there || is_full || stays || is_busy || is_alone || !self.is_backed() {
            return;
        }
        self.walk.goes = true;
        let order = match self.leads() {
            true => MembershipOrder::SuperPeerLeave,
            false => MembershipOrder::Migrate { node: self.node(), to },
        };
        self.on_ordered(RequestId::OWN, order);
    }

    /// The order that this node has given to itself was carried out, or was not.
    pub(super) fn on_own_order(&mut self, result: Result<(), Denied>) {
        self.walk.goes = false;
        match result {
            // Another change comes first: the next look is soon enough.
            Ok(()) | Err(Denied::Busy | Denied::Table(_) | Denied::NotLeader { .. }) => {}
            Err(denied) => {
                let is_full = matches!(denied, Denied::NoPlace(_));
                if let Some(away) = &mut self.walk.away {
                    away.is_full |= is_full;
                }
                // A group that does not answer may be electing: that says nothing of the next time.
                if is_full || denied == Denied::Refused {
                    self.walk.failures = self.walk.failures.saturating_add(1);
                }
                self.stay();
            }
        }
    }

    /// Lets the group's site follow its super-peer, once that stands elsewhere for long. An election alone moves no cell.
    pub(super) fn run_site(&mut self, table: &GroupTable) {
        let (this, here, site) = (self.node(), self.this.position, table.site);
        let next =
            self.others().map(|offer| offer.site.square_to(site)).fold(f64::INFINITY, f64::min);
        let next = if next.is_finite() { next } else { 0.0 };
        let is_off = here.square_to(site) > MARGIN.powi(2) * next;
        let goes = self.walk.away.as_ref().is_some_and(|away| !away.is_full);
        if !is_off || goes || table.super_peer != this {
            self.walk.off_since = None;
            return;
        }
        let since = *self.walk.off_since.get_or_insert(self.pace.now());
        if self.pace.is_due(since.plus(SITE_US)) {
            // No epoch has this number, so that it meets no other note.
            self.note((this, u64::MAX), TableCommand::Settle { site: here });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::{
            Member,
            membership::{
                MembershipAnswer, MembershipEffect, MembershipEvent, MembershipRequest,
                test_bench::{
                    Bench, GROUP, OTHER, S, invite, node, offer, ordered, proposal, question, seat,
                },
            },
        },
        world::Position,
    };

    fn at(x: f64) -> Position {
        Position { x, y: 0.0 }
    }

    /// Node `this` of a group at 0, beside another one at 10. Nodes look each 10 s, and stay for a minute after they have come.
    fn walker(this: u8) -> Bench {
        let mut bench = Bench::of(this, &[1, 2, 3]);
        bench.step(MembershipEvent::MigrationSet(true));
        bench.step(MembershipEvent::LinkUp(node(if this == 1 { 2 } else { 1 })));
        hears(&mut bench, 2);
        bench
    }

    /// The other group has so many members of five.
    fn hears(bench: &mut Bench, members: u32) -> Vec<MembershipEffect> {
        bench.step(MembershipEvent::Heard(vec![Offer { site: at(10.0), members, ..offer() }]))
    }

    fn walks(bench: &mut Bench, n: u8, x: f64) -> Vec<MembershipEffect> {
        let member = Member { position: at(x), ..seat(n).member };
        bench.writes(&TableCommand::Describe { member, claim: u64::from(n) })
    }

    /// Whether it asks its super-peer to be moved.
    fn wants_to_go(effects: &[MembershipEffect]) -> bool {
        effects.iter().any(|effect| {
            let MembershipEffect::AskNode {
                question: MembershipRequest::Order { order, .. }, ..
            } = effect
            else {
                return false;
            };
            *order == MembershipOrder::Migrate { node: node(2), to: node(20) }
        })
    }

    #[test]
    fn who_walks_along_a_border_within_the_margin_stays() {
        let mut bench = walker(2);
        for step in 0..600 {
            let effects = walks(&mut bench, 2, 5.0 + 0.25 * f64::from(step % 3 - 1));
            assert!(!wants_to_go(&effects) && !wants_to_go(&bench.wait(S / 2)), "step {step}");
        }
        assert_eq!(bench.core.away(), None);
    }

    #[test]
    fn who_stands_in_another_cell_at_two_looks_goes_there_after_a_while() {
        let mut bench = walker(2);
        walks(&mut bench, 2, 8.0);
        assert!(!wants_to_go(&bench.wait(55 * S)), "it has just come");
        let away = AwayFromGroup { cell: OTHER.into(), is_full: false };
        assert_eq!(bench.core.away(), Some(&away));
        // It comes and goes between two looks.
        walks(&mut bench, 2, 1.0);
        bench.wait(10 * S);
        walks(&mut bench, 2, 8.0);
        let first = bench.wait(10 * S);
        assert!(!wants_to_go(&first), "only one look was there");
        let asked = bench.wait(10 * S);
        assert!(wants_to_go(&asked));
        // The super-peer has had a place reserved, and tells it to go.
        bench.asked(1, invite(20, OTHER));
        assert_eq!(bench.core.walk.left.as_deref(), Some(GROUP));
    }

    #[test]
    fn a_full_group_takes_nobody_which_is_said() {
        let mut bench = walker(2);
        hears(&mut bench, 5);
        walks(&mut bench, 2, 8.0);
        assert!(!wants_to_go(&bench.wait(200 * S)));
        assert!(bench.core.away().is_some_and(|away| away.is_full));
        hears(&mut bench, 4);
        let asked = bench.wait(11 * S);
        assert!(wants_to_go(&asked));
        // Somebody else was faster.
        let ticket = asked.iter().find_map(|effect| match effect {
            MembershipEffect::AskNode {
                ticket, question: MembershipRequest::Order { .. }, ..
            } => Some(*ticket),
            _ => None,
        });
        let answer = Ok(ordered(Err(Denied::NoPlace(node(20)))));
        let ticket = ticket.unwrap();
        bench.step(MembershipEvent::Answered { ticket, by: Some(node(1)), answer });
        assert!(bench.core.away().is_some_and(|away| away.is_full));
        assert!(!wants_to_go(&bench.wait(110 * S)), "it waits for twice as long");
        assert!(wants_to_go(&bench.wait(30 * S)));
    }

    #[test]
    fn a_group_that_does_not_answer_is_asked_again_as_soon_as_the_first_time() {
        let mut bench = walker(2);
        walks(&mut bench, 2, 8.0);
        for _ in 0..5 {
            let asked = bench.wait(90 * S);
            let ticket = asked.iter().find_map(|effect| match effect {
                MembershipEffect::AskNode {
                    ticket,
                    question: MembershipRequest::Order { .. },
                    ..
                } => Some(*ticket),
                _ => None,
            });
            let answer = Ok(ordered(Err(Denied::NoAnswer(node(20)))));
            let ticket = ticket.expect("it waits for longer each time");
            bench.step(MembershipEvent::Answered { ticket, by: Some(node(1)), answer });
        }
    }

    #[test]
    fn without_migration_nobody_goes() {
        let mut bench = walker(2);
        bench.step(MembershipEvent::MigrationSet(false));
        walks(&mut bench, 2, 9.0);
        assert!(!wants_to_go(&bench.wait(200 * S)));
        assert_eq!(bench.core.away(), None);
    }

    #[test]
    fn a_provisional_super_peer_lets_another_one_lead_before_it_goes() {
        let mut bench = walker(1);
        bench.log.caught_up = [node(2), node(3)].into();
        bench.log.voters = [node(1), node(2), node(3)].into();
        let log = bench.log.clone();
        bench.step(MembershipEvent::LogChanged(log));
        let opens = bench.wait(20 * S);
        bench.apply(&opens);
        walks(&mut bench, 1, 8.0);
        let effects = bench.wait(90 * S);
        let hands_over = effects.iter().any(|effect| {
            matches!(effect, MembershipEffect::PauseHeartbeats(Some(heir)) if *heir == node(2))
        });
        assert!(hands_over, "{effects:?}");
    }

    #[test]
    fn the_site_follows_a_super_peer_that_stays_off_it() {
        let mut bench = Bench::of(1, &[1, 2]);
        hears(&mut bench, 5);
        let settles = |effects: &[MembershipEffect]| match proposal(effects) {
            Some((_, TableCommand::Settle { site })) => Some(site),
            _ => None,
        };
        walks(&mut bench, 1, 0.9);
        assert_eq!(settles(&bench.wait(120 * S)), None, "that is less than a tenth of the way");
        walks(&mut bench, 1, 2.0);
        assert_eq!(settles(&bench.wait(50 * S)), None);
        walks(&mut bench, 1, 0.0);
        walks(&mut bench, 1, 2.0);
        assert_eq!(settles(&bench.wait(50 * S)), None, "it was back in between");
        let effects = bench.wait(12 * S);
        assert_eq!(settles(&effects), Some(at(2.0)));
        bench.writes(&TableCommand::Settle { site: at(2.0) });
        assert_eq!(settles(&bench.wait(120 * S)), None);
    }

    #[test]
    fn another_world_is_refused_with_both_sizes() {
        let mut bench = Bench::of(1, &[1, 2]);
        let world = crate::world::World { width: 20.0, height: 5.0 };
        let join = |world| MembershipRequest::Join { group: GROUP.into(), seat: seat(9), world };
        let effects = bench.asked(9, join(world));
        let answer = effects.iter().find_map(|effect| match effect {
            MembershipEffect::Reply { answer: MembershipAnswer::Refused(refusal), .. } => {
                Some(refusal.to_string())
            }
            _ => None,
        });
        let answer = answer.expect("it is not refused");
        assert!(answer.contains("10 x 10") && answer.contains("20 x 5"), "{answer}");
        let effects = bench.asked(9, join(bench.core.config.world));
        assert!(matches!(question(&effects).1, MembershipRequest::Confirm { .. }));
    }
}
