//! Tests of the group table.

use proptest::prelude::*;

use super::*;
use crate::{
    fixtures::node,
    group::{StorageMode, view::Founder},
    model::object::Version,
};

fn member_entry(n: u8, incarnation: u64) -> MemberEntry {
    let member = Member {
        node: node(n),
        rest: String::new(),
        peer: format!("n{n}:1"),
        storage: format!("n{n}:2"),
        position: Position { x: f64::from(n), y: 0.0 },
    };
    MemberEntry { member, incarnation, permanent: n == 9 }
}

fn founded(capacity: u32, replication_factor: u32) -> GroupTable {
    let settings = Settings { replication_factor, ..Founder::example(1).settings };
    GroupTable::found("group-x".into(), member_entry(1, 1), settings, capacity)
}

fn change(add: &[MemberEntry], remove: &[(NodeId, u64)]) -> TableCommand {
    TableCommand::Change { add: add.to_vec(), remove: remove.to_vec() }
}

fn acknowledge(table: &mut GroupTable, n: u8) -> Applied {
    let epoch = table.epoch();
    table.apply(&TableCommand::Acknowledge { node: node(n), epoch })
}

/// A stable group of the nodes 1 to `count`.
fn group_of(count: u8, replication_factor: u32) -> GroupTable {
    let mut table = founded(u32::from(count) + 2, replication_factor);
    let newcomers: Vec<_> = (2..=count).map(|n| member_entry(n, 1)).collect();
    if !newcomers.is_empty() {
        assert_eq!(table.apply(&change(&newcomers, &[])), Applied::Done);
        assert_eq!(acknowledge(&mut table, 1), Applied::Done);
    }
    assert!(!table.configuration().is_joint());
    table
}

#[test]
fn change_leaves_joint_after_old_members_acknowledge() {
    let mut table = group_of(3, 3);
    assert_eq!((table.epoch(), table.count()), (3, 3));
    assert_eq!(table.apply(&change(&[member_entry(4, 1)], &[(node(3), 1)])), Applied::Done);
    assert_eq!((table.epoch(), table.count(), table.entries.len()), (4, 3, 4));
    // The new member's acknowledgement does not count. One of three old replicas may be missing,
    // two may not.
    assert_eq!(acknowledge(&mut table, 4), Applied::Done);
    assert_eq!(acknowledge(&mut table, 1), Applied::Done);
    assert_eq!(acknowledge(&mut table, 1), Applied::Unchanged);
    assert_eq!(table.epoch(), 4);
    assert_eq!(acknowledge(&mut table, 2), Applied::Done);
    assert_eq!((table.epoch(), table.entries.len()), (5, 3));
    assert!(!table.entries.contains_key(&node(3)));
}

#[test]
fn tolerated_missing_rescans_depend_on_replication_factor() {
    for (members, factor, allowed) in
        [(5, 3, 1), (5, 1, 0), (5, 2, 1), (5, 4, 2), (2, 3, 1), (3, 5, 1)]
    {
        let mut table = group_of(members, factor);
        table.apply(&change(&[member_entry(20, 1)], &[]));
        for n in 1..=members {
            let missing = members - n + 1;
            assert_eq!(table.configuration().is_joint(), missing > allowed, "{members} {factor}");
            if table.configuration().is_joint() {
                acknowledge(&mut table, n);
            }
        }
    }
}

#[test]
fn second_change_is_refused_while_joint() {
    let mut table = group_of(2, 3);
    table.apply(&change(&[member_entry(3, 1)], &[]));
    let waits_for = [1, 2].map(node).into();
    let refused = Applied::Refused(TableRefusal::Joint { epoch: table.epoch(), waits_for });
    assert_eq!(table.apply(&change(&[member_entry(4, 1)], &[])), refused);
    let factor = TableCommand::Set(SettingChange::ReplicationFactor(2));
    assert_eq!(table.apply(&factor), refused);
    // Commands that need no rescan are not blocked.
    let mode = TableCommand::Set(SettingChange::StorageMode(StorageMode::Safe));
    assert_eq!(table.apply(&mode), Applied::Done);
}

#[test]
fn only_federation_and_moving_replicas_change_the_federated_layout_epoch() {
    let mut table = group_of(3, 3);
    let federate = |time| TableCommand::Federate { floor: HomeEpoch(Version { time, node: 0 }) };
    let add_member = change(&[member_entry(4, 1)], &[]);
    for (command, moves_replicas, epochs) in
        [(federate(0), false, [4, 5]), (federate(5), false, [5, 5]), (add_member, true, [8, 9])]
    {
        assert_eq!(table.apply(&command), Applied::Done);
        assert_eq!(table.configuration().moves_replicas(), moves_replicas);
        let while_joint = table.federated_layout_epoch();
        acknowledge(&mut table, 1);
        acknowledge(&mut table, 2);
        assert_eq!([while_joint, table.federated_layout_epoch()], epochs);
    }
}

#[test]
fn federation_is_a_change_and_publishes_once() {
    let mut table = group_of(3, 3);
    let federated = |time| TableCommand::Federate { floor: HomeEpoch(Version { time, node: 0 }) };
    assert_eq!(table.apply(&TableCommand::Published), Applied::Unchanged, "it is standalone");
    assert_eq!(table.apply(&federated(0)), Applied::Done);
    assert!(table.configuration().is_joint() && table.configuration().is_federated());
    assert!(matches!(table.apply(&federated(5)), Applied::Refused(TableRefusal::Joint { .. })));
    acknowledge(&mut table, 1);
    acknowledge(&mut table, 2);
    assert!(!table.configuration().is_joint() && table.configuration().is_federated());
    assert_eq!(table.apply(&federated(0)), Applied::Unchanged);
    assert_eq!(table.apply(&TableCommand::Published), Applied::Done);
    assert_eq!(table.apply(&TableCommand::Published), Applied::Unchanged);
    assert_eq!(table.apply(&federated(5)), Applied::Done, "the floor rises");
    assert_eq!(
        table.apply(&change(&[member_entry(4, 1)], &[])),
        Applied::Refused(table.change_in_progress().unwrap())
    );
    acknowledge(&mut table, 1);
    acknowledge(&mut table, 2);
    assert_eq!(table.apply(&federated(4)), Applied::Unchanged, "and never falls");
    assert_eq!(table.configuration().home_floor(), HomeEpoch(Version { time: 5, node: 0 }));
    let federated_table = GroupTable::found_federated(
        "group-y".into(),
        member_entry(1, 1),
        table.settings,
        table.capacity,
    );
    assert!(federated_table.configuration().is_federated() && federated_table.is_published);
}

#[test]
fn late_removal_ignores_newer_incarnation() {
    let mut table = group_of(2, 3);
    table.apply(&change(&[], &[(node(2), 1)]));
    acknowledge(&mut table, 1);
    table.apply(&change(&[member_entry(2, 2)], &[]));
    acknowledge(&mut table, 1);
    assert_eq!(table.apply(&change(&[], &[(node(2), 1)])), Applied::Unchanged);
    assert_eq!(table.entries[&node(2)].incarnation, 2);
    // A new incarnation cannot replace the old one until that is removed.
    let refused = Applied::Refused(TableRefusal::NotAMember { node: node(2) });
    assert_eq!(table.apply(&change(&[member_entry(2, 3)], &[])), refused);
    assert_eq!(table.apply(&change(&[member_entry(2, 3)], &[(node(2), 2)])), refused);
}

#[test]
fn super_peer_must_be_a_remaining_member() {
    let mut table = group_of(3, 3);
    let refused = Applied::Refused(TableRefusal::SuperPeer);
    assert_eq!(table.apply(&change(&[], &[(node(1), 1)])), refused);
    table.apply(&change(&[], &[(node(2), 1)]));
    let out = Applied::Refused(TableRefusal::NotAMember { node: node(2) });
    assert_eq!(table.apply(&TableCommand::SetSuperPeer { node: node(2) }), out);
    assert_eq!(table.apply(&TableCommand::SetSuperPeer { node: node(3) }), Applied::Done);
    assert_eq!((table.super_peer, table.site.x), (node(3), 1.0), "the site stays");
    let site = Position { x: 3.0, y: 0.0 };
    assert_eq!(table.apply(&TableCommand::SetSite { site }), Applied::Done);
    assert_eq!(table.apply(&TableCommand::SetSite { site }), Applied::Unchanged);
    assert_eq!(table.site, site);
}

#[test]
fn full_group_admits_only_with_a_removal() {
    let mut table = founded(2, 3);
    let full = Applied::Refused(TableRefusal::Full { members: 2, capacity: 2 });
    assert_eq!(table.apply(&change(&[member_entry(2, 1), member_entry(3, 1)], &[])), full);
    table.apply(&change(&[member_entry(2, 1)], &[]));
    acknowledge(&mut table, 1);
    assert_eq!(table.apply(&change(&[member_entry(3, 1)], &[])), full);
    assert_eq!(table.apply(&change(&[member_entry(3, 1)], &[(node(2), 1)])), Applied::Done);
}

#[test]
fn duplicate_tag_is_refused() {
    let mut table = founded(5, 3);
    let mut key = [1; 32];
    key[0] = 7;
    let mut twin = member_entry(1, 1);
    twin.member.node = NodeId::from_key(key);
    let refused = Applied::Refused(TableRefusal::SameTag { node: twin.member.node });
    assert_eq!(table.apply(&change(&[twin], &[])), refused);
}

/// Rule 14: lost members leave both configurations, and all survivors rescan.
#[test]
fn forced_change_excludes_lost_members() {
    let mut table = group_of(5, 3);
    table.apply(&change(&[], &[(node(5), 1)]));
    acknowledge(&mut table, 1);
    acknowledge(&mut table, 2);
    acknowledge(&mut table, 3);
    let epoch = table.epoch();
    assert!(table.configuration().is_joint());
    let force = |epoch| TableCommand::Force { epoch, lost: [4, 5].map(node).into(), by: node(1) };
    assert_eq!(table.apply(&force(epoch)), Applied::Done);
    assert_eq!((table.epoch(), table.forced), (epoch + 1, 1));
    let survivors = BTreeSet::from([node(1), node(2), node(3)]);
    assert_eq!(table.configuration().participants(), survivors);
    assert_eq!(table.entries.keys().copied().collect::<BTreeSet<_>>(), survivors);
    let old = table.configuration().old.clone().unwrap();
    assert_eq!(
        (old.members.len(), old.lost),
        (5, [4, 5].map(node).into()),
        "majorities count lost members too"
    );
    acknowledge(&mut table, 1);
    acknowledge(&mut table, 2);
    assert!(table.configuration().is_joint(), "one survivor may hold the only copy");
    acknowledge(&mut table, 3);
    assert_eq!((table.configuration().is_joint(), table.count()), (false, 3));
    let over = Applied::Refused(TableRefusal::StaleEpoch { given: epoch, epoch: table.epoch() });
    assert_eq!(table.apply(&force(epoch)), over);
}

/// Survivors that have not finished are awaited. A new member may have the last copy just like an
/// old one.
#[test]
fn forced_change_waits_for_all_survivors() {
    let mut table = group_of(5, 3);
    table.apply(&change(&[member_entry(6, 1)], &[(node(4), 1), (node(5), 1)]));
    let epoch = table.epoch();
    let gone: BTreeSet<_> = [4, 5].map(node).into();
    assert!(table.configuration().needs_force(&gone));
    assert!(
        !table.configuration().needs_force(&[node(5)].into()),
        "two of three replicas are left"
    );
    assert!(!table.configuration().needs_force(&[node(9)].into()), "a non-member");
    assert_eq!(
        table.apply(&TableCommand::Force { epoch, lost: gone.clone(), by: node(1) }),
        Applied::Done
    );
    assert!(!table.configuration().needs_force(&gone), "already forced");
    for n in [1, 2, 3] {
        assert_eq!(acknowledge(&mut table, n), Applied::Done);
    }
    assert_eq!(table.pending_rescans(), [node(6)].into());
    assert!(table.configuration().needs_force(&[node(6)].into()), "every survivor is required");
    acknowledge(&mut table, 6);
    assert_eq!((table.configuration().is_joint(), table.count()), (false, 4));
}

/// A mark retains its number until it is cleared, across leaders, and ends with the change.
#[test]
fn unreachable_members_are_marked_during_change() {
    let mut table = group_of(5, 3);
    let mark = |table: &mut GroupTable, unreachable: &[u8], number| {
        let (epoch, unreachable) = (table.epoch(), unreachable.iter().copied().map(node).collect());
        table.apply(&TableCommand::MarkUnreachable { epoch, unreachable, number })
    };
    let marked = |table: &GroupTable| table.unreachable.clone().into_iter().collect::<Vec<_>>();
    assert!(matches!(mark(&mut table, &[4], 1), Applied::Refused(TableRefusal::StaleEpoch { .. })));
    table.apply(&change(&[member_entry(6, 1)], &[(node(4), 1), (node(5), 1)]));
    assert_eq!(mark(&mut table, &[4, 9], 10), Applied::Done);
    assert_eq!(mark(&mut table, &[4, 5], 11), Applied::Done);
    assert_eq!(mark(&mut table, &[4, 5], 12), Applied::Unchanged);
    assert_eq!(marked(&table), [(node(4), 10), (node(5), 11)]);
    mark(&mut table, &[5], 13);
    mark(&mut table, &[4, 5], 14);
    assert_eq!(marked(&table), [(node(4), 14), (node(5), 11)]);
    let epoch = table.epoch();
    table.apply(&TableCommand::Force { epoch, lost: [node(5)].into(), by: node(1) });
    assert_eq!(marked(&table), [(node(4), 14)]);
    for n in [1, 2, 3, 4, 6] {
        acknowledge(&mut table, n);
    }
    assert!(!table.configuration().is_joint() && table.unreachable.is_empty());
}

/// New members that die before receiving data are dropped, and nothing is lost.
#[test]
fn lost_newcomers_are_rolled_back() {
    let mut table = group_of(1, 3);
    table.apply(&change(&[member_entry(2, 1), member_entry(3, 1)], &[]));
    let (epoch, gone) = (table.epoch(), BTreeSet::from([node(2), node(3)]));
    assert!(table.configuration().needs_force(&gone));
    let force = TableCommand::Force { epoch, lost: gone.clone(), by: node(1) };
    assert_eq!(table.apply(&force), Applied::Done);
    assert_eq!((table.forced, table.count()), (0, 1), "no object has lost its majority");
    assert_eq!(table.lost(), gone);
    assert_eq!(table.forces_since(epoch), [(epoch + 1, gone, false)]);
    assert_eq!(table.forces_since(epoch + 1), []);
    acknowledge(&mut table, 1);
    assert_eq!((table.configuration().is_joint(), table.entries.len()), (false, 1));
}

#[test]
fn forced_change_cannot_exclude_own_super_peer() {
    let mut table = group_of(3, 1);
    table.apply(&change(&[member_entry(4, 1)], &[]));
    let before = table.clone();
    let (epoch, lost, by) = (table.epoch(), [node(1), node(2)].into(), node(1));
    let force = TableCommand::Force { epoch, lost, by };
    assert_eq!(table.apply(&force), Applied::Refused(TableRefusal::SuperPeer));
    assert_eq!(table, before);
}

/// If all remaining members are lost, the members being removed form the group again.
#[test]
fn change_reverts_when_all_new_members_are_lost() {
    let mut table = group_of(3, 3);
    table.apply(&change(&[], &[(node(2), 1), (node(3), 1)]));
    let (epoch, lost) = (table.epoch(), BTreeSet::from([node(1)]));
    assert!(table.configuration().needs_force(&lost));
    assert_eq!(table.apply(&TableCommand::Force { epoch, lost, by: node(2) }), Applied::Done);
    assert_eq!((table.super_peer, table.count(), table.forced), (node(2), 2, 0));
    acknowledge(&mut table, 2);
    assert!(table.configuration().is_joint(), "one of three may be missing, and one is lost");
    acknowledge(&mut table, 3);
    assert_eq!((table.configuration().is_joint(), table.count()), (false, 2));
}

#[test]
fn dissolved_table_refuses_commands() {
    let mut table = group_of(2, 3);
    let end = TableCommand::Dissolve { into: Some("group-y".into()) };
    assert_eq!(table.apply(&end), Applied::Done);
    let before = table.clone();
    assert_eq!(
        table.apply(&change(&[member_entry(3, 1)], &[])),
        Applied::Refused(TableRefusal::Dissolved)
    );
    assert_eq!(table, before);
}

#[test]
fn chain_retains_last_thousand_configurations() {
    let mut table = founded(3, 3);
    for incarnation in 1..=600 {
        table.apply(&change(&[member_entry(2, incarnation)], &[]));
        acknowledge(&mut table, 1);
        table.apply(&change(&[], &[(node(2), incarnation)]));
        acknowledge(&mut table, 1);
    }
    assert_eq!((table.epoch(), table.chain.len()), (2_401, CHAIN_MAX));
    assert_eq!(table.chain[0].epoch, 1_402);
}

fn command() -> impl Strategy<Value = TableCommand> {
    let who = 1u8..7;
    let incarnation = 1u64..4;
    let epoch = 0u64..60;
    let entries = prop::collection::vec((who.clone(), incarnation.clone()), 0..4);
    prop_oneof![
        4 => (entries.clone(), entries).prop_map(|(add, remove)| TableCommand::Change {
            add: add.into_iter().map(|(n, incarnation)| member_entry(n, incarnation)).collect(),
            remove: remove.into_iter().map(|(n, incarnation)| (node(n), incarnation)).collect(),
        }),
        8 => (who.clone(), epoch.clone())
            .prop_map(|(n, epoch)| TableCommand::Acknowledge { node: node(n), epoch }),
        1 => (epoch.clone(), prop::collection::btree_set(who.clone().prop_map(node), 0..3), who.clone())
            .prop_map(|(epoch, lost, by)| TableCommand::Force { epoch, lost, by: node(by) }),
        1 => (-1i64..6).prop_map(|f| TableCommand::Set(SettingChange::ReplicationFactor(f))),
        1 => (who.clone(), incarnation)
            .prop_map(|(n, incarnation)| TableCommand::UpdateMember { member: member_entry(n, 1).member, incarnation }),
        1 => (epoch, prop::collection::btree_set(who.clone().prop_map(node), 0..3), 0u64..9)
            .prop_map(|(epoch, unreachable, number)| TableCommand::MarkUnreachable { epoch, unreachable, number }),
        2 => who.prop_map(|n| TableCommand::SetSuperPeer { node: node(n) }),
    ]
}

/// Redirects most commands to the current epoch; otherwise nearly all would be refused.
fn with_current_epoch(command: TableCommand, table: &GroupTable) -> TableCommand {
    match command {
        TableCommand::Acknowledge { node, epoch } if epoch % 8 != 0 => {
            TableCommand::Acknowledge { node, epoch: table.epoch() }
        }
        TableCommand::Force { epoch, lost, by } if epoch % 2 == 0 => {
            TableCommand::Force { epoch: table.epoch(), lost, by }
        }
        other => other,
    }
}

fn check(before: &GroupTable, after: &GroupTable, applied: &Applied) {
    if !matches!(applied, Applied::Done) {
        assert_eq!(before, after, "{applied:?} changed something");
    }
    let configuration = after.configuration();
    assert!(configuration.members.contains(&after.super_peer), "the super-peer is not a member");
    assert!(after.count() <= after.capacity);
    let members: BTreeSet<_> = after.entries.keys().copied().collect();
    assert_eq!(members, configuration.participants(), "entries and participants differ");
    assert!(configuration.is_joint() || after.acknowledged.is_empty());
    assert!(after.acknowledged.is_subset(&configuration.participants()));
    let chain: Vec<_> = after.chain.iter().collect();
    for pair in chain.windows(2) {
        assert_eq!(pair[0].epoch + 1, pair[1].epoch);
        let is_forced = pair[0].is_joint() && pair[1].is_joint();
        assert_eq!(pair[0].is_joint() && !is_forced, !pair[1].is_joint());
        if let (true, Some(before), Some(old)) = (is_forced, &pair[0].old, &pair[1].old) {
            assert!(old.members == before.members && old.lost.is_superset(&before.lost));
            let is_back = pair[1].members == &old.members - &old.lost;
            assert!(is_back || pair[1].members.is_subset(&pair[0].members));
            assert!(pair[1].members.is_disjoint(&old.lost));
        }
    }
    let removed = before.entries.iter().filter(|(node, member_entry)| {
        after.entries.get(node).is_some_and(|now| now.incarnation != member_entry.incarnation)
    });
    assert_eq!(removed.count(), 0, "an incarnation was replaced without a removal");
}

proptest! {
    /// Any command sequence preserves the table's invariants and yields the same table on every
    /// member.
    #[test]
    fn any_command_sequence_preserves_invariants(
        commands in prop::collection::vec(command(), 1..80),
        capacity in 1u32..6,
        factor in 1u32..5,
    ) {
        let mut table = founded(capacity, factor);
        let mut other = table.clone();
        for command in commands {
            let command = with_current_epoch(command, &table);
            let before = table.clone();
            let applied = table.apply(&command);
            check(&before, &table, &applied);
            prop_assert_eq!(other.apply(&command), applied);
        }
        prop_assert_eq!(table, other);
    }
}

/// Standalone configurations are byte-compatible with earlier versions in both directions.
#[test]
fn standalone_configuration_uses_legacy_encoding() {
    let stable = group_of(3, 3).configuration().clone();
    let joint = stable.joint(stable.members.clone(), 2);
    for standalone in [stable, joint.clone()] {
        let Configuration { epoch, members, replication_factor, old, federated, .. } =
            standalone.clone();
        assert_eq!(federated, None);
        let before = postcard::to_vec(&(epoch, members, replication_factor, old)).unwrap();
        assert_eq!(postcard::to_vec(&standalone).unwrap(), before);
        assert_eq!(postcard::from_bytes(&before), Ok(standalone));
    }
    let federated = Configuration { federated: Some(HomeEpoch::FIRST), ..joint };
    assert_eq!(postcard::from_bytes(&postcard::to_vec(&federated).unwrap()), Ok(federated));
}
