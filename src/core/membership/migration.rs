//! Migration of this node to the group of its cell: executes the decisions of the
//! [position updater](crate::position).
//!
//! A node that has just joined a group stays for a cooldown, which doubles with each failed
//! migration. A provisional super-peer transfers its leadership before it migrates. A permanent one
//! never migrates; its group's site follows it instead.

use super::{AdminCommand, AdminError, Membership, MembershipReport, RequestId, timer::ActiveTime};
use crate::{
    group::{
        table::{GroupTable, TableCommand},
        view::ForeignCell,
    },
    position::{OtherGroup, PositionDecision, PositionUpdate, Surroundings},
};

/// The most times that the cooldown is doubled.
const DOUBLINGS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct MigrationState {
    away: Option<ForeignCell>,
    /// Whether the node's own admin command to migrate is in flight.
    is_migrating: bool,
    cooldown_until: ActiveTime,
    /// The number of consecutive failed migrations.
    failures: u32,
    /// The group that the node has left. It returns there if the target does not admit it.
    previous_group: Option<String>,
}

impl MigrationState {
    pub fn previous_group(&self) -> Option<&String> {
        self.previous_group.as_ref()
    }

    /// Records that the super-peer of `group` has sent this node to another one.
    pub fn on_redirected(&mut self, group: Option<String>) {
        self.previous_group = group;
    }
}

impl RequestId {
    /// The id of an admin command that a node issues to itself. All other ids are greater.
    pub(super) const OWN: Self = Self(0);
}

impl Membership {
    /// Returns the cell that this node should migrate to.
    pub fn away(&self) -> Option<&ForeignCell> {
        self.migration.away.as_ref().filter(|_| self.is_member())
    }

    /// Returns the input of the position updater; `None` unless this node is a member.
    pub fn surroundings(&self) -> Option<Surroundings> {
        let table = self.table().filter(|table| self.is_member() && self.is_member_in(table))?;
        let others = self.other_groups().map(|advert| OtherGroup {
            name: advert.group.clone(),
            super_peer: advert.super_peer,
            site: advert.site,
            is_full: advert.free_slots() == 0,
            is_eligible: advert.world == self.world() && self.has_same_label(advert),
        });
        Some(Surroundings {
            geometry: self.world().geometry,
            position: self.this.member().position,
            group: table.name.clone(),
            site: table.site,
            may_migrate: self.may_migrate(),
            owns_site: self.owns_site(table),
            others: others.collect(),
        })
    }

    fn may_migrate(&self) -> bool {
        self.config.settings.migration && !(self.leads() && self.this.is_permanent())
    }

    /// The updater stops checking the cell of a node that may not migrate, so its last result ends here.
    pub(super) fn clear_stale_cell(&mut self) {
        if !self.may_migrate() && !self.migration.is_migrating {
            self.migration.away = None;
        }
    }

    fn owns_site(&self, table: &GroupTable) -> bool {
        let will_migrate = self.migration.away.as_ref().is_some_and(|away| !away.is_full);
        self.leads() && table.super_peer == self.node() && !will_migrate
    }

    pub(super) fn set_migration(&mut self, is_on: bool) {
        self.config.settings.migration = is_on;
        if !is_on {
            self.migration.away = None;
        }
    }

    /// Ends a migration, or the attempt at one, and starts the cooldown.
    pub(super) fn end_migration_on_join(&mut self) {
        let own_group = self.binding.group().cloned();
        let target = self.migration.away.take().map(|away| away.cell);
        let previous_group = self.migration.previous_group.take();
        if let Some(group) = target.filter(|cell| Some(cell) == own_group.as_ref()) {
            self.output.report(MembershipReport::Migrated { group });
            self.migration.failures = 0;
        } else if previous_group.is_some() && previous_group == own_group {
            self.migration.failures = self.migration.failures.saturating_add(1);
        }
        self.migration.is_migrating = false;
        self.start_cooldown();
    }

    fn start_cooldown(&mut self) {
        let us = self.config.migration_cooldown_us << self.migration.failures.min(DOUBLINGS_MAX);
        self.migration.cooldown_until = self.clock.now().plus(us);
    }

    /// The update may be stale, so the conditions under which it was made are checked again.
    pub(super) fn on_position_update(&mut self, update: PositionUpdate) {
        let is_current = |table: &GroupTable| {
            self.is_member() && self.is_member_in(table) && table.name == update.group
        };
        let Some(table) = self.table().filter(|table| is_current(table)).cloned() else {
            return;
        };
        match update.decision {
            PositionDecision::SetSite(site) if self.owns_site(&table) => {
                // No epoch has this number, so the key collides with no other proposal.
                self.propose_once((self.node(), u64::MAX), TableCommand::SetSite { site });
            }
            PositionDecision::SetSite(_) => {}
            _ if self.migration.is_migrating => {}
            PositionDecision::ForeignCell { of, is_confirmed } if self.may_migrate() => {
                self.on_foreign_cell(&table, of, is_confirmed);
            }
            PositionDecision::ForeignCell { .. } | PositionDecision::Stay => {
                self.migration.away = None
            }
        }
    }

    fn on_foreign_cell(&mut self, table: &GroupTable, target: OtherGroup, is_confirmed: bool) {
        let is_cooling_down = self.clock.now() < self.migration.cooldown_until;
        // A refusal for lack of a slot overrides the advert until the node may ask again.
        let was_refused = self.away().is_some_and(|away| away.cell == target.name && away.is_full);
        let is_full = target.is_full || is_cooling_down && was_refused;
        self.migration.away = Some(ForeignCell { cell: target.name, is_full });
        let is_busy = table.configuration().is_joint()
            || self.is_leaving()
            || self.admin.is_leave_requested();
        // A single member merges its whole group instead: see `leader/group_merge.rs`.
        let is_single_member = table.entries.len() == 1;
        if !is_confirmed
            || is_full
            || is_cooling_down
            || is_busy
            || is_single_member
            || !self.has_quorum_now()
        {
            return;
        }
        self.migration.is_migrating = true;
        let command = match self.leads() {
            true => AdminCommand::SuperPeerLeave,
            false => AdminCommand::Migrate { node: self.node(), to: target.super_peer },
        };
        self.on_admin(RequestId::OWN, command);
    }

    /// Handles the result of the node's own admin command.
    pub(super) fn on_own_command(&mut self, result: Result<(), AdminError>) {
        self.migration.is_migrating = false;
        match result {
            // Another change is in progress; the next check retries.
            Ok(())
            | Err(AdminError::Busy | AdminError::Table(_) | AdminError::NotLeader { .. }) => {}
            Err(error) => {
                let is_full = matches!(error, AdminError::NoFreeSlot(_));
                if let Some(away) = &mut self.migration.away {
                    away.is_full |= is_full;
                }
                // A group that does not respond may be electing, which is no reason to back off.
                if is_full || error == AdminError::Refused {
                    self.migration.failures = self.migration.failures.saturating_add(1);
                }
                self.start_cooldown();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        group::{Member, advert::GroupAdvert},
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

    /// Node `this` of a group at 0, beside a group at 10. Checks are 10 s apart; the cooldown is 60 s.
    fn migrating_node(this: u8) -> Harness {
        let mut harness = Harness::new(this, &[1, 2, 3]);
        harness.step(MembershipEvent::MigrationSet(true));
        harness.step(MembershipEvent::LinkUp(node(if this == 1 { 2 } else { 1 })));
        receive_advert(&mut harness, 2);
        harness
    }

    /// Delivers an advert of the other group, with `members` of its five slots taken.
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

    /// Returns whether the node asks its super-peer to migrate it.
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
        assert!(!requests_migration(&harness.wait(55 * S)), "the cooldown is running");
        let away = ForeignCell { cell: OTHER.into(), is_full: false };
        assert_eq!(harness.membership.away(), Some(&away));
        // It leaves the cell for one check.
        set_position(&mut harness, 2, 1.0);
        harness.wait(10 * S);
        set_position(&mut harness, 2, 8.0);
        let first = harness.wait(10 * S);
        assert!(!requests_migration(&first), "one check does not confirm");
        let asked = harness.wait(10 * S);
        assert!(requests_migration(&asked));
        // The super-peer has reserved a slot, and tells the node to switch.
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
        // Another node has taken the slot.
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
        assert!(!requests_migration(&harness.wait(110 * S)), "the cooldown has doubled");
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
            let ticket = ticket.expect("the cooldown has grown");
            harness.step(MembershipEvent::Response { ticket, by: Some(node(1)), response });
        }
    }

    /// The updater is not stepped here, as if it were down when the node becomes the leader.
    #[test]
    fn permanent_leader_forgets_foreign_cell_without_updater() {
        use crate::{
            membership::local_member::LocalMember,
            model::time::MonotonicUs,
            state_machine::{Now, StateMachine as _},
        };
        let mut harness = migrating_node(2);
        harness.membership.this = LocalMember::new(harness.membership.this().clone(), true);
        harness.step(MembershipEvent::Tick);
        set_position(&mut harness, 2, 8.0);
        harness.wait(15 * S);
        assert!(harness.membership.away().is_some());
        let mut log = harness.log.clone();
        (log.leader, log.term, log.quorum_silent_ms) = (Some(node(2)), 2, Some(0));
        let now = Now::at(MonotonicUs(harness.now));
        harness.membership.step(now, MembershipEvent::LogChanged(log), &());
        assert_eq!(harness.membership.away(), None);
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
            "within a tenth of the distance to the next site"
        );
        set_position(&mut harness, 1, 2.0);
        assert_eq!(proposed_site(&harness.wait(50 * S)), None);
        set_position(&mut harness, 1, 0.0);
        set_position(&mut harness, 1, 2.0);
        assert_eq!(
            proposed_site(&harness.wait(50 * S)),
            None,
            "it returned to the site in between"
        );
        let effects = harness.wait(12 * S);
        assert_eq!(proposed_site(&effects), Some(at(2.0)));
        harness.write(&TableCommand::SetSite { site: at(2.0) });
        assert_eq!(proposed_site(&harness.wait(120 * S)), None);
    }

    #[test]
    fn world_mismatch_refusal_names_both_sizes() {
        let mut harness = Harness::new(1, &[1, 2]);
        let world = crate::world::World::plane(20.0, 5.0);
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
