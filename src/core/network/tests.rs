//! Tests of the table's changes, its deltas and the directory's entries. The simulation in
//! `sim/homes` covers the state machines.

use std::sync::Arc;

use proptest::prelude::*;

use super::{
    NetworkFaults, NetworkId,
    command::{FormerState, NetworkCommand, TableDraft},
    slot::{SLOTS, slot_of},
    status::NetworkError,
    table::{EntryState, GroupInfo, NetworkTable},
};
use crate::{
    home::{directory::entry_id, holder_message::Signed},
    model::{
        GROUPS_MAX, GroupName, node_id::NodeId, object::ObjectId, time::UnixMs, wire::CommonVersion,
    },
    network_node::update::{SignedTable, table_id},
    world::{Position, World},
};

pub(crate) fn info(member_count: u32) -> GroupInfo {
    GroupInfo {
        site: Position::default(),
        world: World::plane(10.0, 10.0),
        contacts: Vec::new(),
        members: (0..member_count).map(|n| NodeId::from_key([n as u8; 32])).collect(),
        member_count,
        replication_factor: 3,
        is_permanent: false,
        is_draining: false,
        forced: 0,
        profile: Default::default(),
    }
}

pub(crate) fn name(n: usize) -> GroupName {
    format!("g{n}").into()
}

fn describe(info: GroupInfo) -> NetworkCommand {
    NetworkCommand::Describe { info, epoch: 1, former: Vec::new() }
}

fn try_apply(
    table: &mut NetworkTable,
    from: usize,
    command: &NetworkCommand,
) -> Result<(), NetworkError> {
    let mut draft = TableDraft::new(table, NetworkFaults::default());
    let result = draft.apply(&name(from), command);
    if let Some(next) = draft.finish() {
        *table = next;
    }
    result
}

pub(crate) fn apply(table: &mut NetworkTable, from: usize, command: &NetworkCommand) {
    try_apply(table, from, command).unwrap();
}

/// Sends the commands that the groups would, until none is left. Returns the number of handovers.
pub(crate) fn settle(table: &mut NetworkTable) -> usize {
    let mut handovers = 0;
    loop {
        let next = table.live_groups().find_map(|(group, entry)| {
            let command = match (entry.state, &entry.handover, table.header.rebuild) {
                (_, _, Some(generation)) if entry.must_report => {
                    NetworkCommand::Reported { generation }
                }
                (EntryState::Importing { since }, ..) => NetworkCommand::Imported { since },
                (_, Some(it), _) if it.fenced_at.is_none() => {
                    NetworkCommand::Fence { generation: it.generation }
                }
                (_, Some(it), _) => NetworkCommand::HandedOver { generation: it.generation },
                _ => return None,
            };
            Some((group[1..].parse().unwrap(), command))
        });
        let Some((from, command)) = next else { return handovers };
        handovers += usize::from(matches!(command, NetworkCommand::HandedOver { .. }));
        apply(table, from, &command);
    }
}

fn network(groups: usize) -> NetworkTable {
    let mut table = NetworkTable::found(NetworkId(7), name(0), info(3));
    (1..groups).for_each(|n| apply(&mut table, n, &describe(info(3))));
    settle(&mut table);
    table
}

pub(crate) fn signed(table: &NetworkTable) -> SignedTable {
    let signature = Signed::unsigned(table.digest(table.root().clone()));
    SignedTable { table: Arc::new(table.clone()), signature }
}

fn slot_counts(table: &NetworkTable) -> Vec<u32> {
    table.live_groups().map(|(_, entry)| entry.slot_count()).collect()
}

/// The expected values come from the reference implementation of XXH3.
#[test]
fn slots_match_test_vectors() {
    for (id, slot) in [
        ("a", 3_615),
        ("b", 1_087),
        ("c", 14_363),
        ("d", 10_186),
        ("e", 2_680),
        ("player:42", 7_666),
        ("Zürich", 10_062),
    ] {
        assert_eq!(slot_of(&ObjectId::parse(id).unwrap()), slot, "{id}");
    }
}

#[test]
fn longest_id_has_readable_entry_id() {
    let id = ObjectId::parse(&"/".repeat(ObjectId::BYTES_MAX)).unwrap();
    for key in [entry_id(NetworkId(1), &id), table_id(NetworkId(1))] {
        assert!(key.is_hidden() && key.is_network_state());
        assert_eq!(ObjectId::read(key.as_str().as_bytes()), Ok(key));
    }
}

#[test]
fn new_group_costs_few_handovers_and_slots_stay_balanced() {
    let (mut table, mut handovers) = (network(1), 0);
    for n in 1..100 {
        apply(&mut table, n, &describe(info(3)));
        handovers += settle(&mut table);
        let counts = slot_counts(&table);
        let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
        assert!(2 * most <= 3 * least + 2, "{counts:?}");
    }
    assert!(handovers < 5 * 100, "{handovers}");
}

#[test]
fn undersized_group_gets_no_slots_and_no_objects_beside_full_sized_one() {
    let mut table = NetworkTable::found(NetworkId(7), name(0), info(1));
    apply(&mut table, 1, &describe(info(2)));
    settle(&mut table);
    assert!(slot_counts(&table) == [8_192, 8_192] && table.can_host("g0"));
    apply(&mut table, 1, &describe(info(3)));
    settle(&mut table);
    assert_eq!((slot_counts(&table), table.root()), (vec![0, 16_384], &name(1)));
    assert!(!table.can_host("g0") && table.can_host("g1"));
}

#[test]
fn group_ends_only_after_giving_up_slots_and_root() {
    let mut table = network(2);
    apply(&mut table, 0, &describe(GroupInfo { is_draining: true, ..info(3) }));
    assert_eq!(try_apply(&mut table, 0, &NetworkCommand::End), Err(NetworkError::Busy));
    settle(&mut table);
    apply(&mut table, 0, &NetworkCommand::End);
    apply(&mut table, 0, &describe(info(3)));
    assert!(table.has_ended("g0") && *table.root() == name(1));
}

#[test]
fn second_loss_restarts_rebuild() {
    let mut table = network(4);
    let lose = |n| NetworkCommand::DeclareLost { groups: vec![name(n)], at: UnixMs(1) };
    apply(&mut table, 0, &lose(1));
    let generation = table.header.rebuild.unwrap();
    apply(&mut table, 0, &NetworkCommand::Reported { generation });
    apply(&mut table, 0, &lose(2));
    apply(&mut table, 3, &NetworkCommand::Reported { generation });
    assert_eq!(table.unreported().cloned().collect::<Vec<_>>(), [name(0), name(3)]);
    let unknown = NetworkError::NoSuchGroup { group: name(9) };
    assert_eq!(try_apply(&mut table, 0, &lose(9)), Err(unknown));
}

#[test]
fn adoption_ends_when_every_group_has_confirmed_the_latest_loss() {
    let mut table = network(4);
    let lose = |n| NetworkCommand::DeclareLost { groups: vec![name(n)], at: UnixMs(1) };
    assert!(!table.is_adopting());
    apply(&mut table, 0, &lose(1));
    apply(&mut table, 0, &NetworkCommand::Adopted { lost: 1 });
    apply(&mut table, 0, &lose(2));
    apply(&mut table, 3, &NetworkCommand::Adopted { lost: 2 });
    apply(&mut table, 0, &NetworkCommand::Adopted { lost: 1 });
    assert!(table.is_adopting(), "the first group has confirmed only the first loss");
    apply(&mut table, 0, &NetworkCommand::Adopted { lost: 2 });
    assert!(!table.is_adopting());
}

/// Returns how a table with or without an adoption lists a group of `count` members.
fn listed(count: u32, is_adopting: bool) -> GroupInfo {
    let mut table = network(2);
    if is_adopting {
        apply(&mut table, 0, &NetworkCommand::DeclareLost { groups: vec![name(1)], at: UnixMs(1) });
    }
    info(count).to_listed(&table)
}

#[test]
fn large_group_lists_its_members_only_during_an_adoption() {
    let members = |count, is_adopting| {
        let mut table = network(1);
        apply(&mut table, 0, &describe(listed(count, is_adopting)));
        table.members().map(Iterator::count)
    };
    assert_eq!([members(7, false), members(8, false), members(8, true)], [Some(7), None, Some(8)]);
    let is_skipped = |old: GroupInfo| old.is_close_to(&listed(25, true), &[]);
    assert!(!is_skipped(listed(25, false)) && !is_skipped(listed(26, true)));
}

#[test]
fn only_large_group_skips_small_changes_of_its_description() {
    let info = |count| listed(count, false);
    let is_skipped = |listed, new| info(listed).is_close_to(&info(new), &[]);
    assert!(is_skipped(25, 27) && is_skipped(25, 23));
    assert!(!is_skipped(25, 29) && !is_skipped(7, 6));
    assert!(!info(25).is_close_to(&GroupInfo { is_draining: true, ..info(25) }, &[]));
    let node = NodeId::from_key([1; 32]);
    let [peer, rest, storage] = [(); 3].map(|()| "host:1".to_owned());
    let contacts = vec![super::table::MemberAddresses { node, peer, rest, storage }];
    let listed = GroupInfo { contacts, ..info(25) };
    assert!(listed.is_close_to(&info(25), &[node]));
    assert!(!listed.is_close_to(&info(25), &[]), "its contact has left");
}

#[test]
fn table_refuses_more_groups_than_its_limit() {
    let mut table = network(1);
    let former = (1..GROUPS_MAX).map(|n| (name(n), FormerState::Named)).collect();
    apply(&mut table, 0, &NetworkCommand::Describe { info: info(3), epoch: 1, former });
    assert_eq!(table.live_groups().count(), GROUPS_MAX);
    let full = NetworkError::Full { groups: GROUPS_MAX as u32 };
    assert_eq!(try_apply(&mut table, GROUPS_MAX, &describe(info(3))), Err(full));
}

#[test]
fn delta_has_only_changed_groups_and_must_match_the_signed_hash() {
    let old = network(8);
    let mut new = old.clone();
    apply(&mut new, 5, &describe(info(4)));
    let mut update = *signed(&new).update_for(Some(old.version())).unwrap();
    assert_eq!(update.groups.len(), 1);
    assert_eq!(update.clone().apply(Some(&old)), Some(signed(&new)));
    assert_eq!(update.clone().apply(Some(&network(2))), None, "the base is too old");
    update.groups[0].1.slots.clear();
    assert_eq!(update.apply(Some(&old)), None);
    assert_eq!(signed(&new).update_for(Some(new.version())), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn every_slot_has_one_live_owner(steps in prop::collection::vec((0..6_usize, 0..6_u32), 1..40)) {
        let mut table = network(2);
        for (n, action) in steps {
            let before = table.clone();
            let command = match action {
                0 => NetworkCommand::DeclareLost { groups: vec![name(n)], at: UnixMs(1) },
                1 => describe(GroupInfo { is_draining: true, ..info(3) }),
                2 => NetworkCommand::End,
                size => describe(info(size - 2)),
            };
            if try_apply(&mut table, n, &command).is_ok() && n % 2 == 0 {
                settle(&mut table);
            }
            prop_assert_eq!(slot_counts(&table).iter().sum::<u32>(), u32::from(SLOTS));
            prop_assert!((0..SLOTS).step_by(61).all(|slot| table.owner(slot).is_some()));
            prop_assert!(table.is_live(table.root()));
            if let Some(update) = signed(&table).update_for(Some(before.version())) {
                prop_assert_eq!(update.apply(Some(&before)), Some(signed(&table)));
            }
            prop_assert_eq!(SignedTable::decode(&signed(&table).encode()), Some(signed(&table)));
        }
    }
}

#[test]
fn table_refuses_another_kind_of_world() {
    let on_earth = GroupInfo { world: World::EARTH, ..info(3) };
    let mut table = NetworkTable::found(NetworkId(2), name(0), on_earth.clone());
    let (before, refusal) =
        (table.clone(), NetworkError::OtherGeometry { network: World::EARTH.geometry });
    let mut plane = NetworkTable::found(NetworkId(1), name(1), info(3));
    plane.header.is_yielding = true;
    for command in [describe(info(3)), NetworkCommand::Absorb(Box::new(plane))] {
        assert_eq!(try_apply(&mut table, 1, &command), Err(refusal.clone()));
        assert_eq!(table, before);
    }
    apply(&mut table, 1, &describe(on_earth));
    assert!(table.is_live("g1"));
}

#[test]
fn wire_version_rises_only_for_all_live_groups_and_then_excludes_older_ones() {
    let raise = |count| NetworkCommand::RaiseWireVersion {
        version: CommonVersion::NEWEST,
        groups: (0..count).map(name).collect(),
    };
    let describe = NetworkCommand::Describe { info: info(3), epoch: 1, former: Vec::new() };
    let mut table = NetworkTable::found(NetworkId(7), name(0), info(3));
    let mut older = NetworkTable::found(NetworkId(1), name(9), info(3));
    apply(&mut table, 1, &describe);
    apply(&mut table, 0, &raise(1));
    assert_eq!(table.header.wire_version, CommonVersion::OLDEST);
    apply(&mut table, 0, &raise(2));
    assert_eq!(table.header.wire_version, CommonVersion::NEWEST);
    older.header.is_yielding = true;
    let enlist = |is_empty, version| NetworkCommand::EnlistAt {
        info: info(3),
        epoch: 1,
        former: Vec::new(),
        is_empty,
        version,
    };
    let absorb = NetworkCommand::Absorb(Box::new(older));
    for command in [describe, enlist(true, CommonVersion(11)), absorb] {
        let result = TableDraft::new(&table, NetworkFaults::default()).apply(&name(2), &command);
        assert_eq!(result, Err(NetworkError::Busy));
    }
    for (group, is_empty) in [(2, true), (3, false)] {
        apply(&mut table, group, &enlist(is_empty, CommonVersion::NEWEST));
    }
    assert_eq!((table.live_groups().count(), table.importing().contains(&name(2))), (4, false));
    assert!(table.importing().contains(&name(3)));
}

#[test]
fn merge_of_networks_takes_the_earlier_liveness_watermark() {
    for (own, theirs) in [(5, 9), (9, 5)] {
        let mut table = NetworkTable::found(NetworkId(7), name(0), info(3));
        let mut other = NetworkTable::found(NetworkId(1), name(9), info(3));
        table.header.liveness_watermark = Some(UnixMs(own));
        (other.header.liveness_watermark, other.header.is_yielding) = (Some(UnixMs(theirs)), true);
        apply(&mut table, 9, &NetworkCommand::Absorb(Box::new(other)));
        assert_eq!(table.header.liveness_watermark, Some(UnixMs(5)));
    }
}

#[test]
fn balancing_blames_no_pinning_while_a_group_imports() {
    use crate::{
        balance::BalanceState, model::wire::CommonVersion, network::status::NetworkStatus,
    };
    let obstacle = |table: &NetworkTable| {
        let mut table = table.clone();
        (table.header.wire_version, table.header.balance.mode) =
            (CommonVersion(9), crate::balance::BalanceMode::All);
        BalanceState::obstacle(&NetworkStatus { table: Some(table.into()), ..Default::default() })
    };
    let mut table = network(1);
    apply(&mut table, 1, &describe(info(1)));
    assert_eq!(obstacle(&table), Some(BalanceState::Changing));
    settle(&mut table);
    assert_eq!(obstacle(&table), Some(BalanceState::TooFewGroups));
}
