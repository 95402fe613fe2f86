//! Tests of admin commands: authorization, forwarding and effects.

use std::collections::BTreeSet;

use super::harness::*;
use crate::{
    group::{
        SettingChange, StorageMode,
        advert::GroupAdvert,
        table::{TableCommand, TableRefusal},
    },
    membership::*,
    salvage::DepartureCause,
    world::Position,
};

#[test]
fn follower_forwards_command_and_returns_result() {
    for result in [Ok(()), Err(AdminError::Busy)] {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        let asked = harness.admin(AdminCommand::RemovePeer(node(3)));
        assert!(
            asked
                .iter()
                .any(|e| matches!(e, MembershipEffect::AskNode { node: to, .. } if *to == node(1)))
        );
        assert_eq!(*last_request(&asked).1, forwarded(2, AdminCommand::RemovePeer(node(3))));
        assert_eq!(done(&asked), None);
        let responded = harness.respond(&asked, 1, admin_result(result.clone()));
        if result.is_err() {
            assert_eq!(done(&responded), Some(&result));
            continue;
        }
        // The command waits for the local table, which the client reads next.
        assert_eq!(done(&responded), None);
        assert_eq!(done(&harness.write(&removal(3))), Some(&result));
    }
    // A command that names no member completes at the super-peer's applied index.
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let asked = harness.admin(factor(2));
    let response = MembershipResponse::AdminResult { result: Ok(()), applied: 1 };
    assert_eq!(done(&harness.respond(&asked, 1, response)), None);
    let set = TableCommand::Set(SettingChange::ReplicationFactor(2));
    assert_eq!(done(&harness.write(&set)), Some(&Ok(())));
}

#[test]
fn unknown_removal_outcome_is_resolved_by_table() {
    for is_written in [true, false] {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        let asked = harness.admin(AdminCommand::RemovePeer(node(1)));
        assert_eq!(done(&harness.fail(&asked, AskFailure::Unknown)), None);
        if is_written {
            harness.set_leader(3);
            let lead = TableCommand::SetSuperPeer { node: node(3) };
            assert_eq!(done(&harness.write(&lead)), None);
            assert_eq!(done(&harness.write(&removal(1))), Some(&Ok(())));
        } else {
            assert_eq!(done(&harness.wait(6 * S)), Some(&Err(AdminError::Unknown)));
        }
    }
}

#[test]
fn self_removal_completes_successfully() {
    for fails_first in [true, false] {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        let asked = harness.admin(AdminCommand::RemovePeer(node(2)));
        let mut effects = Vec::new();
        if fails_first {
            assert_eq!(done(&harness.fail(&asked, AskFailure::Unknown)), None);
        }
        effects.extend(harness.write(&removal(2)));
        if !fails_first {
            assert_eq!(done(&effects), None);
            effects = harness.fail(&asked, AskFailure::Unknown);
        }
        assert_eq!(done(&effects), Some(&Ok(())), "{fails_first}");
    }
}

#[test]
fn command_fails_when_forwarding_fails() {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let asked = harness.admin(factor(2));
    let unreachable = harness.fail(&asked, AskFailure::Unreachable);
    assert_eq!(done(&unreachable), Some(&Err(AdminError::NoResponse(node(1)))));
    let asked = harness.admin(factor(2));
    assert_eq!(done(&harness.fail(&asked, AskFailure::Unknown)), Some(&Err(AdminError::Unknown)));
    let asked = harness.admin(factor(2));
    let not_leader = MembershipResponse::NotLeader { leader: Some((node(3), "n3:1".into())) };
    let no_leader = Err(AdminError::NotLeader { leader: None });
    let responded = harness.respond(&asked, 1, not_leader);
    assert_eq!(done(&responded), Some(&no_leader));
    assert!(!sends_request(&responded), "the command is forwarded only once");
    harness.log.leader = None;
    let log = harness.log.clone();
    harness.step(MembershipEvent::LogChanged(log));
    assert_eq!(done(&harness.admin(factor(2))), Some(&no_leader));
}

#[test]
fn leader_accepts_commands_from_members_only() {
    let command = || AdminCommand::RemovePeer(node(3));
    let mut harness = Harness::new(1, &[1, 2, 3]);
    // A non-member, a member with the wrong incarnation, and a member of another group.
    for (from, incarnation) in [(9, 9), (2, 3), (9, 2)] {
        let effects = harness.receive(from, forwarded(incarnation, command()));
        assert!(
            matches!(reply(&effects), Some(MembershipResponse::NoMember { .. })),
            "{effects:?}"
        );
        assert!(!sends_request(&effects));
    }
    let elsewhere =
        MembershipRequest::Admin { group: OTHER.into(), incarnation: 2, command: command() };
    let effects = harness.receive(2, elsewhere);
    assert_eq!(reply(&effects), Some(&MembershipResponse::Refused(MembershipRefusal::OtherGroup)));
    // A member's command is executed, and completes once the table shows it.
    let sent = harness.receive(2, forwarded(2, command()));
    assert_eq!((last_request(&sent).1, reply(&sent)), (&remove_request(3, false), None));
    let proposed = harness.respond(&sent, 3, MembershipResponse::Done);
    assert_eq!(reply(&proposed), None);
    let written = harness.apply(&proposed);
    assert_eq!(reply(&written), Some(&admin_result(Ok(()))));
    assert_eq!(done(&written), None, "no client of this node waits");
}

#[test]
fn forwarded_command_is_not_forwarded_again() {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let effects = harness.receive(3, forwarded(3, AdminCommand::RemovePeer(node(1))));
    let leader = Some((node(1), "n1:1".to_owned()));
    assert_eq!(reply(&effects), Some(&MembershipResponse::NotLeader { leader }));
    assert!(!sends_request(&effects));
}

#[test]
fn non_forwardable_commands_are_rejected() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let describe = TableCommand::UpdateMember { member: member_entry(3).member, incarnation: 3 };
    let mode = TableCommand::Set(SettingChange::StorageMode(StorageMode::Safe));
    let nowhere = Position { x: f64::NAN, y: 0.0 };
    for admin_command in [
        AdminCommand::Leave,
        AdminCommand::SuperPeerLeave,
        AdminCommand::Write(TableCommand::Dissolve { into: None }),
        AdminCommand::Write(TableCommand::Change {
            add: vec![member_entry(9)],
            remove: Vec::new(),
        }),
        AdminCommand::Write(describe),
        AdminCommand::Write(mode),
        AdminCommand::SetPosition { node: node(3), position: nowhere },
        AdminCommand::AddPeer { address: String::new() },
        AdminCommand::AddPeer { address: "a".repeat(1_000) },
    ] {
        let effects = harness.receive(2, forwarded(2, admin_command.clone()));
        let malformed = MembershipResponse::Refused(MembershipRefusal::Malformed);
        assert_eq!(reply(&effects), Some(&malformed), "{admin_command:?}");
        assert!(proposal(&effects).is_none() && !sends_request(&effects), "{admin_command:?}");
    }
    let effects = harness.receive(2, forwarded(2, factor(1)));
    let set = TableCommand::Set(SettingChange::ReplicationFactor(1));
    assert_eq!(proposal(&effects).map(|(_, command)| command), Some(set));
    // Only the position of the member's entry changes.
    let position = Position { x: 3.0, y: 4.0 };
    let effects =
        harness.receive(2, forwarded(2, AdminCommand::SetPosition { node: node(3), position }));
    let member = Member { position, ..member_entry(3).member };
    let described = TableCommand::UpdateMember { member, incarnation: 3 };
    assert_eq!(proposal(&effects).map(|(_, command)| command), Some(described));
}

#[test]
fn probe_command_asks_member_to_confirm() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let effects = harness.admin(AdminCommand::Probe(node(3)));
    assert_eq!(done(&effects), Some(&Ok(())));
    let confirm = MembershipRequest::Confirm { group: GROUP.into(), incarnation: 3 };
    assert_eq!(*last_request(&effects).1, confirm);
    let unknown_peer = harness.admin(AdminCommand::Probe(node(9)));
    assert_eq!(done(&unknown_peer), Some(&Err(AdminError::NotAMember(node(9)))));
}

/// Returns the super-peer of four members during an unacknowledged change that removes node 4.
fn in_a_change() -> (Harness, AdminError) {
    let mut harness = Harness::new(1, &[1, 2, 3, 4]);
    let sent = harness.admin(AdminCommand::RemovePeer(node(4)));
    let proposed = harness.respond(&sent, 4, MembershipResponse::Done);
    let written = harness.apply_with(&proposed, false);
    assert_eq!(done(&written), None, "the table still has it");
    let waits_for = [1, 2, 3, 4].map(node).into();
    (harness, AdminError::Table(TableRefusal::Joint { epoch: 4, waits_for }))
}

#[test]
fn commands_are_rejected_during_blocked_change() {
    let (mut harness, error) = in_a_change();
    let waits = harness.wait(2 * S);
    let sent = waits.iter().filter_map(|effect| match effect {
        MembershipEffect::Report(MembershipReport::ChangeBlocked { epoch, is_long, .. }) => {
            Some((*epoch, *is_long))
        }
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), [(4, false)]);
    for command in [
        AdminCommand::RemovePeer(node(2)),
        AdminCommand::PeerLeaves(node(2)),
        AdminCommand::AddPeer { address: "n5:1".into() },
        AdminCommand::Leave,
    ] {
        assert_eq!(done(&harness.admin(command.clone())), Some(&Err(error.clone())), "{command:?}");
    }
    // The command that caused the change waits longer, but not indefinitely. Its change continues.
    assert_eq!(done(&harness.wait(5 * S)), Some(&Err(AdminError::Unknown)));
    let waits = harness.wait(600 * S);
    let sent = waits.iter().filter(|effect| {
        matches!(effect, MembershipEffect::Report(MembershipReport::ChangeBlocked { .. }))
    });
    assert!((2..=12).contains(&sent.count()), "reports must be rate-limited");
}

#[test]
fn change_is_forced_immediately_for_void_incarnations() {
    let (mut harness, _) = in_a_change();
    let mut proposed = None;
    let mut asked = harness.wait(30 * S);
    for gone in [2, 3] {
        let confirms = asked.iter().find_map(|effect| match effect {
            MembershipEffect::AskNode {
                ticket,
                node: to,
                request: MembershipRequest::Confirm { .. },
            } if *to == node(gone) => Some(*ticket),
            _ => None,
        });
        let (ticket, response) =
            (confirms.expect("no probe was sent"), Ok(MembershipResponse::Void));
        let by = Some(node(gone));
        let effects = harness.step(MembershipEvent::Response { ticket, by, response });
        assert!(proposed.is_none(), "one of three may be lost");
        proposed = proposal(&effects).map(|(_, command)| command);
        asked.extend(effects);
    }
    let lost = [2, 3].map(node).into();
    assert_eq!(proposed, Some(TableCommand::Force { epoch: 4, lost, by: node(1) }));
}

/// The report is required even if only new members are forced out.
#[test]
fn forced_change_is_reported_with_lost_members() {
    let mut harness = Harness::new(1, &[1]);
    let epoch = harness.log.table.as_ref().unwrap().epoch() + 1;
    let add =
        TableCommand::Change { add: vec![member_entry(2), member_entry(3)], remove: Vec::new() };
    let lost = BTreeSet::from([node(2), node(3)]);
    let force = TableCommand::Force { epoch, lost: lost.clone(), by: node(1) };
    let mut sent = harness.write_with(&add, false);
    sent.extend(harness.write(&force));
    let sent: Vec<_> = sent
        .into_iter()
        .filter(|e| matches!(e, MembershipEffect::Report(MembershipReport::Forced { .. })))
        .collect();
    let report = MembershipReport::Forced { epoch: epoch + 1, lost, loses_majorities: false };
    assert_eq!(sent, [MembershipEffect::Report(report)]);
}

#[test]
fn unreachable_member_is_still_removed() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let sent = harness.admin(AdminCommand::PeerLeaves(node(3)));
    assert_eq!(*last_request(&sent).1, remove_request(3, true));
    let proposed = harness.fail(&sent, AskFailure::Unreachable);
    assert_eq!(done(&harness.apply(&proposed)), Some(&Ok(())));
    assert!(!harness.log.table.unwrap().entries.contains_key(&node(3)));
}

#[test]
fn remove_request_needs_leader_and_current_incarnation() {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    for (from, incarnation) in [(3, 2), (9, 2), (1, 1), (1, 3)] {
        let effects = harness.receive(from, remove_request(incarnation, true));
        assert_eq!(
            reply(&effects),
            Some(&MembershipResponse::Refused(MembershipRefusal::OtherGroup))
        );
        assert_eq!(harness.membership.state(), RoleState::Electing);
    }
    let effects = harness.receive(1, remove_request(2, true));
    assert_eq!(reply(&effects), Some(&MembershipResponse::Done));
    assert_eq!(harness.membership.state(), RoleState::Leaving);
}

/// Returns node 2 after an admin command has removed it.
fn removed_member(stays_idle: bool) -> (Harness, Vec<MembershipEffect>) {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let effects = harness.receive(1, remove_request(2, stays_idle));
    let out = harness.respond(&effects, 1, MembershipResponse::NoMember { epoch: 3 });
    let effects = harness.complete_switch(out);
    (harness, effects)
}

#[test]
fn removed_member_avoids_group_until_ban_ends_or_invited() {
    let own_advert =
        GroupAdvert { group: GROUP.into(), super_peer: node(1), peer: "n1:1".into(), ..advert() };
    let (mut harness, searched) = removed_member(false);
    assert_eq!(harness.membership.state(), RoleState::Discovering);
    let found = harness.complete_search(&searched, vec![own_advert.clone()]);
    assert_eq!(join_target(&found), None);
    let searched = harness.wait(2 * S);
    // Other groups are not affected by the ban.
    let found = harness.complete_search(&searched, vec![own_advert.clone(), advert()]);
    assert_eq!(join_target(&found), Some(OTHER));

    let (mut harness, _) = removed_member(false);
    let asked = harness.receive(1, invite(1, GROUP));
    assert_eq!(reply(&asked), Some(&MembershipResponse::Done));
    assert_eq!(join_target(&harness.complete_switch(asked)), Some(GROUP));

    let (mut harness, searched) = removed_member(false);
    harness.complete_search(&searched, Vec::new());
    let ban_us = harness.membership.config.rejoin_ban_us;
    let until = harness.now + ban_us;
    let mut searched = harness.wait(S);
    while harness.now < until - 4 * S {
        // Extend the search so that the node does not found its own group.
        harness.membership.config.discovery_window_us = 20 * ban_us;
        let found = if searched.iter().any(|e| matches!(e, MembershipEffect::Find { .. })) {
            harness.complete_search(&searched, vec![own_advert.clone()])
        } else {
            Vec::new()
        };
        assert_eq!(join_target(&found), None, "after {} s", harness.now / S);
        searched = harness.wait(S);
    }
    harness.wait(8 * S);
    assert!(!harness.membership.joins.is_banned_from(harness.membership.clock.now(), GROUP));
}

#[test]
fn member_stays_idle_after_leave_until_invited() {
    let (mut harness, effects) = removed_member(true);
    assert_eq!(harness.membership.state(), RoleState::Leaving);
    assert!(!effects.iter().any(|effect| matches!(effect, MembershipEffect::Find { .. })));
    assert_eq!(harness.membership.hard_state().group, None);
    assert!(
        harness.wait(60 * S).iter().all(|effect| !matches!(effect, MembershipEffect::Find { .. }))
    );
    let asked = harness.receive(20, invite(20, OTHER));
    assert_eq!(reply(&asked), Some(&MembershipResponse::Done));
    assert_eq!(join_target(&harness.complete_switch(asked)), Some(OTHER));
    assert_eq!(harness.membership.state(), RoleState::Joining);
}

/// If the command completed before the table changed, an `AddPeer` in between would wrongly succeed
/// too.
#[test]
fn leader_removal_completes_only_once_applied() {
    for command in [AdminCommand::RemovePeer(node(1)), AdminCommand::PeerLeaves(node(1))] {
        let mut harness = Harness::new(1, &[1, 2, 3]);
        let leaves = harness.admin(command);
        assert_eq!((done(&leaves), harness.membership.state()), (None, RoleState::Leaving));
        let back = harness.admin(AdminCommand::AddPeer { address: "n1:1".into() });
        assert_eq!(done(&back), Some(&Err(AdminError::Busy)));
        let asked = harness.set_leader(2);
        assert_eq!((last_request(&asked).1, done(&asked)), (&leave(1), None));
        let out = harness.respond(&asked, 2, MembershipResponse::NoMember { epoch: 5 });
        assert_eq!(done(&out), Some(&Ok(())));
    }
    // If no member can take over, the leader leaves at the deadline while the table still lists it.
    let mut harness = Harness::new(1, &[1, 2, 3]);
    harness.admin(AdminCommand::RemovePeer(node(1)));
    assert_eq!(done(&harness.wait(31 * S)), Some(&Err(AdminError::Unknown)));
}

#[test]
fn leader_transfer_completes_once_new_leader_is_recorded() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    harness.log.caught_up = [1, 2, 3].map(node).into();
    for n in [2, 3] {
        harness.step(MembershipEvent::LinkUp(node(n)));
    }
    let log = harness.log.clone();
    harness.step(MembershipEvent::LogChanged(log));
    assert_eq!(done(&harness.admin(AdminCommand::SuperPeerLeave)), None);
    assert_eq!(done(&harness.set_leader(2)), None);
    assert_eq!(done(&harness.write(&TableCommand::SetSuperPeer { node: node(2) })), Some(&Ok(())));
}

#[test]
fn add_peer_is_busy_during_removal() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let add = || AdminCommand::AddPeer { address: "n3:1".into() };
    assert_eq!(done(&harness.admin(add())), Some(&Ok(())), "it is a member");
    let sent = harness.admin(AdminCommand::RemovePeer(node(3)));
    let proposed = harness.respond(&sent, 3, MembershipResponse::Done);
    assert_eq!(done(&harness.admin(add())), Some(&Err(AdminError::Busy)));
    assert_eq!(done(&harness.apply(&proposed)), Some(&Ok(())));
    let asked = harness.admin(add());
    assert_eq!((last_request(&asked).1, done(&asked)), (&invite(1, GROUP), None));
}

/// The table drops the node shortly before the node learns of it.
#[test]
fn member_invited_while_leaving_rejoins_afterwards() {
    for stays_idle in [false, true] {
        let mut harness = Harness::new(2, &[1, 2, 3]);
        let asked = harness.receive(1, remove_request(2, stays_idle));
        let invited = harness.receive(1, invite(1, GROUP));
        assert_eq!(reply(&invited), Some(&MembershipResponse::Done));
        assert_eq!(harness.membership.state(), RoleState::Leaving);
        let out = harness.respond(&asked, 1, MembershipResponse::NoMember { epoch: 3 });
        assert_eq!(join_target(&harness.complete_switch(out)), Some(GROUP));
    }
}

#[test]
fn replicas_are_given_up_only_if_the_group_confirms_the_leave() {
    let (harness, _) = removed_member(true);
    let departure = |harness: &Harness| harness.membership.hard_state().departure(GROUP, 2);
    assert_eq!(departure(&harness), Some(DepartureCause::Removed), "it had no lease");

    let mut harness = Harness::new(2, &[1, 2, 3]);
    let now = harness.membership.clock.monotonic();
    harness.membership.on_lease_response(now, true);
    let asked = harness.receive(1, remove_request(2, true));
    let out = harness.respond(&asked, 1, MembershipResponse::NoMember { epoch: 3 });
    harness.complete_switch(out);
    assert_eq!(departure(&harness), Some(DepartureCause::HandedOff));

    let mut harness = Harness::new(2, &[1, 2, 3]);
    let asked = harness.receive(1, remove_request(2, true));
    let out = harness.respond(&asked, 1, MembershipResponse::Dissolved { into: None });
    let ended = crate::membership::MembershipReport::Dissolved { group: GROUP.into(), into: None };
    assert!(out.contains(&MembershipEffect::Report(ended)), "{out:?}");
    harness.complete_switch(out);
    assert!(matches!(
        departure(&harness),
        Some(DepartureCause::Dissolved(_) | DepartureCause::MissedDissolution { .. })
    ));
}

#[test]
fn leave_does_not_count_for_the_next_membership() {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let asked = harness.receive(1, remove_request(2, true));
    harness.receive(1, invite(1, GROUP));
    let out = harness.respond(&asked, 1, MembershipResponse::NoMember { epoch: 3 });
    assert_eq!(join_target(&harness.complete_switch(out)), Some(GROUP));
    assert_eq!(harness.membership.hard_state().departure(GROUP, 3), None);
}

#[test]
fn only_member_cannot_be_removed() {
    let mut harness = Harness::new(1, &[1]);
    assert_eq!(
        done(&harness.admin(AdminCommand::RemovePeer(node(1)))),
        Some(&Err(AdminError::SuperPeer))
    );
}

#[test]
fn add_peer_completes_once_invitee_is_member() {
    let mut harness = Harness::new(1, &[1, 2]);
    let asked = harness.admin(AdminCommand::AddPeer { address: "n3:1".into() });
    assert_eq!(*last_request(&asked).1, invite(1, GROUP));
    let accepted = harness.respond(&asked, 3, MembershipResponse::Done);
    assert_eq!(done(&accepted), None);
    let joined = harness.receive(3, join(3));
    harness.respond(&joined, 3, MembershipResponse::Bound);
    let proposed = harness.wait(S);
    assert_eq!(done(&harness.apply(&proposed)), Some(&Ok(())));

    // A node that accepts but never joins.
    let asked = harness.admin(AdminCommand::AddPeer { address: "n4:1".into() });
    assert_eq!(done(&harness.respond(&asked, 4, MembershipResponse::Done)), None);
    assert_eq!(done(&harness.wait(10 * S)), Some(&Err(AdminError::Unknown)));
    // A node that declines.
    let asked = harness.admin(AdminCommand::AddPeer { address: "n5:1".into() });
    let refused = MembershipResponse::Refused(MembershipRefusal::Bound);
    assert_eq!(done(&harness.respond(&asked, 5, refused)), Some(&Err(AdminError::Bound)));
}

#[test]
fn add_peer_fails_when_group_is_full() {
    let mut harness = Harness::new(1, &[1, 2, 3, 4, 5]);
    let effects = harness.admin(AdminCommand::AddPeer { address: "n6:1".into() });
    let full = AdminError::Table(TableRefusal::Full { members: 5, capacity: 5 });
    assert_eq!(done(&effects), Some(&Err(full)));
    assert!(!sends_request(&effects));
}

#[test]
fn member_accepts_invitations_from_own_leader_only() {
    let mut harness = Harness::new(2, &[1, 2, 3]);
    for from in [3, 20] {
        let effects = harness.receive(from, invite(20, OTHER));
        assert_eq!(reply(&effects), Some(&MembershipResponse::Refused(MembershipRefusal::Bound)));
    }
    assert_eq!(reply(&harness.receive(1, invite(20, OTHER))), Some(&MembershipResponse::Done));
    assert_eq!(harness.membership.state(), RoleState::Leaving);
}

fn migrate() -> AdminCommand {
    AdminCommand::Migrate { node: node(3), to: node(20) }
}

#[test]
fn migration_completes_after_reservation_and_agreement() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let searched = harness.admin(migrate());
    let asked = harness.complete_search(&searched, vec![advert()]);
    let reserve_slot = MembershipRequest::ReserveSlot { group: OTHER.into(), node: node(3) };
    assert_eq!(*last_request(&asked).1, reserve_slot);
    let redirected = harness.respond(&asked, 20, MembershipResponse::Reserved(advert()));
    assert_eq!(*last_request(&redirected).1, invite(20, OTHER));
    assert_eq!(done(&redirected), None);
    let proposed = harness.respond(&redirected, 3, MembershipResponse::Done);
    let remove = TableCommand::Change { add: Vec::new(), remove: vec![(node(3), 3)] };
    assert_eq!(proposal(&proposed).map(|(_, command)| command), Some(remove));
    assert_eq!(done(&proposed), None);
    assert_eq!(done(&harness.apply(&proposed)), Some(&Ok(())));
}

#[test]
fn failed_migration_changes_nothing() {
    let mut harness = Harness::new(1, &[1, 2, 3]);
    let searched = harness.admin(migrate());
    let unknown = Err(AdminError::NoSuchGroup(node(20)));
    assert_eq!(done(&harness.complete_search(&searched, Vec::new())), Some(&unknown));
    let full = MembershipResponse::Full { next: None };
    let not_leader = MembershipResponse::NotLeader { leader: None };
    let later = MembershipResponse::Later { after_ms: 1 };
    let reserved = MembershipResponse::Reserved(advert());
    for (by, response, error) in [
        (20, full, AdminError::NoFreeSlot(node(20))),
        (20, not_leader, AdminError::NoSuchGroup(node(20))),
        (20, later.clone(), AdminError::Busy),
        // A different node responds at that address.
        (21, reserved.clone(), AdminError::NoSuchGroup(node(20))),
    ] {
        let searched = harness.admin(migrate());
        let asked = harness.complete_search(&searched, vec![advert()]);
        let effects = harness.respond(&asked, by, response);
        assert_eq!(done(&effects), Some(&Err(error)));
        assert!(!sends_request(&effects) && proposal(&effects).is_none());
    }
    let searched = harness.admin(migrate());
    let asked = harness.complete_search(&searched, vec![advert()]);
    let effects = harness.fail(&asked, AskFailure::Unreachable);
    assert_eq!(done(&effects), Some(&Err(AdminError::NoResponse(node(20)))));
    let searched = harness.admin(migrate());
    let asked = harness.complete_search(&searched, vec![advert()]);
    let redirected = harness.respond(&asked, 20, reserved);
    let effects = harness.respond(&redirected, 3, later);
    assert_eq!(done(&effects), Some(&Err(AdminError::Busy)));
    assert!(proposal(&effects).is_none());
    let none = harness.admin(AdminCommand::Migrate { node: node(3), to: node(2) });
    assert_eq!(done(&none), Some(&Err(AdminError::NoSuchGroup(node(2)))));
    let itself = harness.admin(AdminCommand::Migrate { node: node(1), to: node(20) });
    assert_eq!(done(&itself), Some(&Err(AdminError::SuperPeer)));
}

#[test]
fn slot_reservation_is_per_node_and_expires() {
    let mut harness = Harness::new(1, &[1, 2, 3, 4]);
    let reserve_slot = |n| MembershipRequest::ReserveSlot { group: GROUP.into(), node: node(n) };
    let is_full = |effects: &[MembershipEffect]| {
        matches!(reply(effects), Some(MembershipResponse::Full { .. }))
    };
    assert!(matches!(
        reply(&harness.receive(20, reserve_slot(6))),
        Some(MembershipResponse::Reserved(_))
    ));
    assert!(matches!(
        reply(&harness.receive(20, reserve_slot(6))),
        Some(MembershipResponse::Reserved(_))
    ));
    assert!(is_full(&harness.receive(20, reserve_slot(7))));
    assert!(is_full(&harness.receive(7, join(7))));
    let joins = harness.receive(6, join(6));
    assert!(sends_request(&joins), "a confirmation is requested: {joins:?}");
    let proposed = harness.respond(&joins, 6, MembershipResponse::Bound);
    let mut proposed = proposed;
    proposed.extend(harness.wait(S));
    let change = TableCommand::Change { add: vec![member_entry(6)], remove: Vec::new() };
    assert_eq!(proposal(&proposed).map(|(_, command)| command), Some(change));

    let mut harness = Harness::new(1, &[1, 2, 3, 4]);
    harness.receive(20, reserve_slot(6));
    harness.wait(16 * S);
    assert!(!is_full(&harness.receive(7, join(7))));
    // A follower reserves no slots.
    let mut harness = Harness::new(2, &[1, 2, 3]);
    let response = harness.receive(20, reserve_slot(6));
    assert!(matches!(reply(&response), Some(MembershipResponse::NotLeader { .. })), "{response:?}");
}

/// A returning member's table may be stale: the group may have a free slot by now and be electing.
#[test]
fn follower_reports_full_only_with_recent_majority() {
    let mut harness = Harness::new(2, &[1, 2, 3, 4, 5]);
    let unknown = MembershipResponse::NotLeader { leader: None };
    assert_eq!(reply(&harness.receive(7, join(7))), Some(&unknown));
    harness.step(MembershipEvent::LinkUp(node(1)));
    harness.step(MembershipEvent::LinkDown(node(1)));
    let full = MembershipResponse::Full { next: None };
    assert_eq!(reply(&harness.receive(7, join(7))), Some(&full));
    harness.wait(20 * S);
    assert_eq!(reply(&harness.receive(7, join(7))), Some(&unknown));
}

/// A member that reappears may get a lease as soon as its mark is cleared. While that proposal's
/// outcome is unknown, the super-peer must not force it out (rule 14).
#[test]
fn member_is_not_forced_out_while_unmarking() {
    let mark = |effects: &[MembershipEffect]| {
        effects.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Propose {
                ticket,
                command: TableCommand::MarkUnreachable { unreachable, .. },
            } => Some((*ticket, unreachable.len())),
            _ => None,
        })
    };
    let forces = |effects: &[MembershipEffect]| {
        let is_force = |command: &TableCommand| matches!(command, TableCommand::Force { .. });
        effects
            .iter()
            .any(|e| matches!(e, MembershipEffect::Propose { command, .. } if is_force(command)))
    };
    for comes_back in [false, true] {
        let mut harness = Harness::new(1, &[1, 2, 3, 4, 5]);
        for n in [2, 3] {
            harness.step(MembershipEvent::LinkUp(node(n)));
        }
        harness.write_with(&TableCommand::Set(SettingChange::ReplicationFactor(2)), false);
        let mut marked = Vec::new();
        while mark(&marked).is_none() {
            assert!(harness.now < 60 * S);
            marked = harness.wait(S / 2);
        }
        assert_eq!(mark(&marked).map(|(_, count)| count), Some(2));
        harness.apply_with(&marked, false);
        assert!(!forces(&harness.wait(300 * S)));
        if !comes_back {
            assert!(forces(&harness.wait(10 * S)));
            continue;
        }
        let effects = harness.step(MembershipEvent::LinkUp(node(4)));
        let (ticket, count) = mark(&effects).unwrap();
        assert_eq!(count, 1);
        assert!(!forces(&harness.wait(10 * S)));
        harness.step(MembershipEvent::LinkDown(node(4)));
        let outcome = Err(ProposeFailure::Unknown);
        let effects = harness.step(MembershipEvent::Proposed { ticket, outcome });
        assert!(mark(&effects).is_some(), "the mark is proposed again: {effects:?}");
        assert!(!forces(&harness.wait(100 * S)));
    }
}

#[test]
fn wire_version_rises_once_every_member_speaks_it_and_then_older_nodes_are_refused() {
    use crate::model::wire::CommonVersion;

    let mut harness = Harness::new(1, &[1, 2, 3]);
    let old =
        harness.log.table.as_deref().unwrap().clone().with_wire_version(CommonVersion::OLDEST);
    let (epoch, version) = (old.epoch(), CommonVersion::NEWEST);
    harness.log.table = Some(old.into());
    harness.step(MembershipEvent::LogChanged(harness.log.clone()));
    for (n, spoken) in [(2, version), (3, CommonVersion::OLDEST), (4, CommonVersion::OLDEST)] {
        assert_eq!(proposal(&harness.step(MembershipEvent::Negotiated(node(n), spoken))), None);
    }
    let effects = harness.step(MembershipEvent::Negotiated(node(3), version));
    assert_eq!(proposal(&effects).unwrap().1, TableCommand::RaiseWireVersion { epoch, version });
    harness.apply(&effects);
    let effects = harness.receive(4, join(4));
    assert!(matches!(reply(&effects), Some(MembershipResponse::Refused(_))), "{effects:?}");
}
