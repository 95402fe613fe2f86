//! Nodes that walk. A member that stands in the cell of another group goes there, if migration is on. A super-peer that was started as
//! one takes its group's site along instead; another one lets somebody else lead first.
//!
//! Nobody swings between two groups: the other site has to be nearer by a margin, at two looks in a row, and whoever has just come to a
//! group stays for a while; for longer each time that it went away in vain.

use super::{ActiveTime, AdminCommand, AdminError, Membership, MembershipReport, RequestId};
use crate::group::{
    advert::GroupAdvert,
    table::{GroupTable, TableCommand},
};

/// How far off its group's site a super-peer has to be before the site follows: as a part of the way to the next one.
const MARGIN: f64 = 0.1;
/// How long a super-peer stands off its group's site before the site follows.
const SITE_DELAY_US: u64 = 60_000_000;
/// How often the time is doubled for which a node stays that went away in vain.
const DOUBLINGS_MAX: u32 = 5;

/// A node that stands in the cell of another group than its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignCell {
    /// The group whose cell it is.
    pub cell: String,
    /// Whether that group has no place for it: then it stays.
    pub is_full: bool,
}

/// What a node knows of its way through the cells.
#[derive(Debug, Default)]
pub(super) struct MigrationState {
    check_at: ActiveTime,
    away: Option<ForeignCell>,
    /// Whether the node has given itself the order to go there.
    is_migrating: bool,
    /// Until when it stays in its group.
    cooldown_until: ActiveTime,
    /// How often it went away in vain.
    failures: u32,
    /// The group that it has left for another one. It comes back to it, if the other one does not take it.
    pub previous_group: Option<String>,
    /// Since when this super-peer stands off the site.
    off_since: Option<ActiveTime>,
}

impl RequestId {
    /// The order that a node gives to itself. Those of others have greater numbers.
    pub(super) const OWN: Self = Self(0);
}

impl Membership {
    /// Returns the cell that this node stands in, if it is another group's and the node is to go there.
    pub fn away(&self) -> Option<&ForeignCell> {
        self.migration.away.as_ref().filter(|_| self.is_member())
    }

    /// Nodes may go to the group of their cell from now on, or not.
    pub(super) fn set_migration(&mut self, is_on: bool) {
        self.config.settings.migration = is_on;
        if !is_on {
            self.migration.away = None;
        }
    }

    /// This node has come to a group.
    pub(super) fn on_joined(&mut self) {
        let now = self.clock.now();
        let own_group = self.hard_state.group.clone();
        let meant = self
            .migration
            .away
            .take()
            .map(|away| away.cell)
            .filter(|cell| Some(cell) == own_group.as_ref());
        if let Some(group) = meant.clone() {
            self.report(MembershipReport::Migrated { group });
        }
        let migration = &mut self.migration;
        if meant.is_some() {
            migration.failures = 0;
        } else if migration.previous_group.is_some() && migration.previous_group == own_group {
            migration.failures = migration.failures.saturating_add(1);
        }
        (migration.previous_group, migration.is_migrating, migration.off_since) =
            (None, false, None);
        self.start_cooldown();
        self.migration.check_at = now;
    }

    fn start_cooldown(&mut self) {
        let us = self.config.migration_cooldown_us << self.migration.failures.min(DOUBLINGS_MAX);
        self.migration.cooldown_until = self.clock.now().plus(us);
    }

    /// Returns the other group whose site is nearer to this node by the margin; of several the nearest.
    fn nearer_group(&self, table: &GroupTable) -> Option<&GroupAdvert> {
        let here = self.this.position;
        let distance = |advert: &GroupAdvert| advert.site.distance_squared(here);
        let is_in = |advert: &&GroupAdvert| {
            let is_nearer = here.is_nearer_by_margin(advert.site, table.site, self.config.margin);
            advert.world == self.world() && is_nearer
        };
        let nearer = self.other_groups().filter(is_in);
        nearer
            .min_by(|a, b| distance(a).total_cmp(&distance(b)).then_with(|| a.group.cmp(&b.group)))
    }

    /// Looks now and then whose cell this node stands in, and goes there.
    pub(super) fn run_migration(&mut self, table: &GroupTable) {
        let is_on = self.config.settings.migration;
        if !is_on || self.migration.is_migrating || !self.clock.is_due(self.migration.check_at) {
            return;
        }
        self.migration.check_at = self.clock.now().plus(self.config.update_position_us);
        let nearer = self.nearer_group(table).filter(|_| !(self.leads() && self.permanent));
        let nearer = nearer
            .map(|advert| (advert.super_peer, advert.group.clone(), advert.free_slots() == 0));
        let last = self.migration.away.take();
        let Some((to, cell, is_full)) = nearer else { return };
        let last = last.filter(|last| last.cell == cell);
        let stays = !self.clock.is_due(self.migration.cooldown_until);
        // What the group itself has said counts for as long as it is not asked again.
        let is_full = is_full || stays && last.as_ref().is_some_and(|last| last.is_full);
        self.migration.away = Some(ForeignCell { cell, is_full });
        let was_there = last.is_some();
        let is_busy =
            table.configuration().is_joint() || self.is_leaving() || self.leave_request.is_some();
        // One that is alone takes its group along: see `uniting`.
        let is_single_member = table.entries.len() == 1;
        if !was_there || is_full || stays || is_busy || is_single_member || !self.has_quorum_now() {
            return;
        }
        self.migration.is_migrating = true;
        let command = match self.leads() {
            true => AdminCommand::SuperPeerLeave,
            false => AdminCommand::Migrate { node: self.node(), to },
        };
        self.on_admin(RequestId::OWN, command);
    }

    /// The order that this node has given to itself was carried out, or was not.
    pub(super) fn on_own_command(&mut self, result: Result<(), AdminError>) {
        self.migration.is_migrating = false;
        match result {
            // Another change comes first: the next look is soon enough.
            Ok(())
            | Err(AdminError::Busy | AdminError::Table(_) | AdminError::NotLeader { .. }) => {}
            Err(error) => {
                let is_full = matches!(error, AdminError::NoFreeSlot(_));
                if let Some(away) = &mut self.migration.away {
                    away.is_full |= is_full;
                }
                // A group that does not answer may be electing: that says nothing of the next time.
                if is_full || error == AdminError::Refused {
                    self.migration.failures = self.migration.failures.saturating_add(1);
                }
                self.start_cooldown();
            }
        }
    }

    /// Lets the group's site follow its super-peer, once that stands elsewhere for long. An election alone moves no cell.
    pub(super) fn run_site(&mut self, table: &GroupTable) {
        let (this, here, site) = (self.node(), self.this.position, table.site);
        let next = self
            .other_groups()
            .map(|advert| advert.site.distance_squared(site))
            .fold(f64::INFINITY, f64::min);
        let next = if next.is_finite() { next } else { 0.0 };
        let is_off = here.distance_squared(site) > MARGIN.powi(2) * next;
        let is_migrating = self.migration.away.as_ref().is_some_and(|away| !away.is_full);
        if !is_off || is_migrating || table.super_peer != this {
            self.migration.off_since = None;
            return;
        }
        let since = *self.migration.off_since.get_or_insert(self.clock.now());
        if self.clock.is_due(since.plus(SITE_DELAY_US)) {
            // No epoch has this number, so that it meets no other note.
            self.propose_once((this, u64::MAX), TableCommand::SetSite { site: here });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::Member,
        membership::{
            MembershipEffect, MembershipEvent, MembershipRequest, MembershipResponse,
            tests::harness::{
                GROUP, Harness, OTHER, S, admin_result, advert, invite, last_request, member_entry,
                node, proposal,
            },
        },
        world::Position,
    };

    fn at(x: f64) -> Position {
        Position { x, y: 0.0 }
    }

    /// Node `this` of a group at 0, beside another one at 10. Nodes look each 10 s, and stay for a minute after they have come.
    fn migrating_node(this: u8) -> Harness {
        let mut harness = Harness::new(this, &[1, 2, 3]);
        harness.step(MembershipEvent::MigrationSet(true));
        harness.step(MembershipEvent::LinkUp(node(if this == 1 { 2 } else { 1 })));
        receive_advert(&mut harness, 2);
        harness
    }

    /// The other group has so many members of five.
    fn receive_advert(harness: &mut Harness, members: u32) -> Vec<MembershipEffect> {
        harness.step(MembershipEvent::AdvertsReceived(vec![GroupAdvert {
            site: at(10.0),
            members,
            ..advert()
        }]))
    }

    fn set_position(harness: &mut Harness, n: u8, x: f64) -> Vec<MembershipEffect> {
        let member = Member { position: at(x), ..member_entry(n).member };
        harness.write(&TableCommand::UpdateMember { member, incarnation: u64::from(n) })
    }

    /// Whether it asks its super-peer to be moved.
    fn requests_migration(effects: &[MembershipEffect]) -> bool {
        effects.iter().any(|effect| {
            let MembershipEffect::AskNode {
                request: MembershipRequest::Admin { command, .. }, ..
            } = effect
            else {
                return false;
            };
            *command == AdminCommand::Migrate { node: node(2), to: node(20) }
        })
    }

    #[test]
    fn node_within_border_margin_does_not_migrate() {
        let mut harness = migrating_node(2);
        for step in 0..600 {
            let effects = set_position(&mut harness, 2, 5.0 + 0.25 * f64::from(step % 3 - 1));
            assert!(
                !requests_migration(&effects) && !requests_migration(&harness.wait(S / 2)),
                "step {step}"
            );
        }
        assert_eq!(harness.membership.away(), None);
    }

    #[test]
    fn node_migrates_after_two_checks_and_cooldown() {
        let mut harness = migrating_node(2);
        set_position(&mut harness, 2, 8.0);
        assert!(!requests_migration(&harness.wait(55 * S)), "it has just come");
        let away = ForeignCell { cell: OTHER.into(), is_full: false };
        assert_eq!(harness.membership.away(), Some(&away));
        // It comes and goes between two looks.
        set_position(&mut harness, 2, 1.0);
        harness.wait(10 * S);
        set_position(&mut harness, 2, 8.0);
        let first = harness.wait(10 * S);
        assert!(!requests_migration(&first), "only one look was there");
        let asked = harness.wait(10 * S);
        assert!(requests_migration(&asked));
        // The super-peer has had a place reserved, and tells it to go.
        harness.receive(1, invite(20, OTHER));
        assert_eq!(harness.membership.migration.previous_group.as_deref(), Some(GROUP));
    }

    #[test]
    fn full_target_blocks_migration_and_is_reported() {
        let mut harness = migrating_node(2);
        receive_advert(&mut harness, 5);
        set_position(&mut harness, 2, 8.0);
        assert!(!requests_migration(&harness.wait(200 * S)));
        assert!(harness.membership.away().is_some_and(|away| away.is_full));
        receive_advert(&mut harness, 4);
        let asked = harness.wait(11 * S);
        assert!(requests_migration(&asked));
        // Somebody else was faster.
        let ticket = asked.iter().find_map(|effect| match effect {
            MembershipEffect::AskNode {
                ticket, request: MembershipRequest::Admin { .. }, ..
            } => Some(*ticket),
            _ => None,
        });
        let response = Ok(admin_result(Err(AdminError::NoFreeSlot(node(20)))));
        let ticket = ticket.unwrap();
        harness.step(MembershipEvent::Response { ticket, by: Some(node(1)), response });
        assert!(harness.membership.away().is_some_and(|away| away.is_full));
        assert!(!requests_migration(&harness.wait(110 * S)), "it waits for twice as long");
        assert!(requests_migration(&harness.wait(30 * S)));
    }

    #[test]
    fn unresponsive_target_causes_no_backoff() {
        let mut harness = migrating_node(2);
        set_position(&mut harness, 2, 8.0);
        for _ in 0..5 {
            let asked = harness.wait(90 * S);
            let ticket = asked.iter().find_map(|effect| match effect {
                MembershipEffect::AskNode {
                    ticket,
                    request: MembershipRequest::Admin { .. },
                    ..
                } => Some(*ticket),
                _ => None,
            });
            let response = Ok(admin_result(Err(AdminError::NoResponse(node(20)))));
            let ticket = ticket.expect("it waits for longer each time");
            harness.step(MembershipEvent::Response { ticket, by: Some(node(1)), response });
        }
    }

    #[test]
    fn disabled_migration_leaves_node_in_group() {
        let mut harness = migrating_node(2);
        harness.step(MembershipEvent::MigrationSet(false));
        set_position(&mut harness, 2, 9.0);
        assert!(!requests_migration(&harness.wait(200 * S)));
        assert_eq!(harness.membership.away(), None);
    }

    #[test]
    fn provisional_leader_transfers_leadership_before_migrating() {
        let mut harness = migrating_node(1);
        harness.log.caught_up = [node(2), node(3)].into();
        harness.log.voters = [node(1), node(2), node(3)].into();
        let log = harness.log.clone();
        harness.step(MembershipEvent::LogChanged(log));
        let federates = harness.wait(20 * S);
        harness.apply(&federates);
        set_position(&mut harness, 1, 8.0);
        let effects = harness.wait(90 * S);
        let transfers = effects.iter().any(|effect| {
            matches!(effect, MembershipEffect::PauseHeartbeats(Some(transfer_target)) if *transfer_target == node(2))
        });
        assert!(transfers, "{effects:?}");
    }

    #[test]
    fn site_follows_displaced_super_peer() {
        let mut harness = Harness::new(1, &[1, 2]);
        receive_advert(&mut harness, 5);
        let proposed_site = |effects: &[MembershipEffect]| match proposal(effects) {
            Some((_, TableCommand::SetSite { site })) => Some(site),
            _ => None,
        };
        set_position(&mut harness, 1, 0.9);
        assert_eq!(
            proposed_site(&harness.wait(120 * S)),
            None,
            "that is less than a tenth of the way"
        );
        set_position(&mut harness, 1, 2.0);
        assert_eq!(proposed_site(&harness.wait(50 * S)), None);
        set_position(&mut harness, 1, 0.0);
        set_position(&mut harness, 1, 2.0);
        assert_eq!(proposed_site(&harness.wait(50 * S)), None, "it was back in between");
        let effects = harness.wait(12 * S);
        assert_eq!(proposed_site(&effects), Some(at(2.0)));
        harness.write(&TableCommand::SetSite { site: at(2.0) });
        assert_eq!(proposed_site(&harness.wait(120 * S)), None);
    }

    #[test]
    fn world_mismatch_refusal_names_both_sizes() {
        let mut harness = Harness::new(1, &[1, 2]);
        let world = crate::world::World { width: 20.0, height: 5.0 };
        let join =
            |world| MembershipRequest::Join { group: GROUP.into(), entry: member_entry(9), world };
        let effects = harness.receive(9, join(world));
        let response = effects.iter().find_map(|effect| match effect {
            MembershipEffect::Reply { response: MembershipResponse::Refused(refusal), .. } => {
                Some(refusal.to_string())
            }
            _ => None,
        });
        let response = response.expect("it is not refused");
        assert!(response.contains("10 x 10") && response.contains("20 x 5"), "{response}");
        let effects = harness.receive(9, join(harness.membership.config.world));
        assert!(matches!(last_request(&effects).1, MembershipRequest::Confirm { .. }));
    }
}
