//! Fixed schedules in which two members of five give their group up, and meet it again.

use std::sync::Arc;

use super::{
    fixture::{
        CUT_SIDE, MAIN_SIDE, Shape, form_a_group, found_group, has_left, has_outbox_entries,
        replicas_among, set_sides, settle, start_new_nodes, wait_until,
    },
    schedules::{SUCCESSOR, numbers, reunite, start_two_groups},
    workload::{Loser, Workload},
};
use crate::{
    Machine, World,
    fault_sim::scenario::{Group, ids, retry, seconds, simulate},
};
use nomad_core::model::edit::Increment;
use nomad_service::WriteOptions;

/// Where the two sides meet.
#[derive(Clone, Copy)]
enum Meeting {
    /// The minority joins its former group.
    SameGroup,
    /// New nodes have filled that group, so both groups remain.
    TwoGroups,
    /// The majority has merged into a third group, which the minority joins.
    ThirdGroup,
}

/// Cuts the last two members off, until each side is a group of its own.
async fn split(world: &World, group: &Group) {
    let (majority, minority) = group.members.split_at(3);
    set_sides(world, minority, CUT_SIDE);
    set_sides(world, majority, MAIN_SIDE);
    let is_split = || form_a_group(majority) && form_a_group(minority);
    wait_until("the group does not split", is_split).await.unwrap();
    assert!(has_left(&minority[0], &group.name));
    seconds(1).await;
}

async fn meet(world: &World, majority: &[Arc<Machine>], meeting: Meeting) {
    let others = match meeting {
        Meeting::SameGroup => Vec::new(),
        Meeting::TwoGroups => start_new_nodes(world, 2, &majority[0]).await.unwrap(),
        Meeting::ThirdGroup => {
            let shape = Shape { size: 1, capacity: 6, is_permanent: true };
            found_group(world, shape).await.unwrap().members
        }
    };
    let members = [majority, &others[..]].concat();
    wait_until("the majority's group is incomplete", || form_a_group(&members)).await.unwrap();
    reunite(world).await;
}

async fn add(at: &Machine, counters: &[String], amount: i64) {
    for id in counters {
        retry(at, async |node| {
            node.increment(id, Increment::by(amount), WriteOptions::safe()).await
        })
        .await;
    }
}

/// Only the minority has the counters' value 3. The majority forces it out, and counts from 1 to 5.
fn check_last_copies_conflict(meeting: Meeting) {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(5)).await.unwrap();
        let (majority, minority) = home.members.split_at(3);
        let table = majority[0].group().unwrap();
        let mut counters = ids("counter", 100);
        counters.retain(|id| replicas_among(&home.members[2..], id, &table) == 3);
        assert!(counters.len() >= 3);
        add(&majority[2], &counters, 1).await;
        set_sides(&world, &majority[2..], CUT_SIDE);
        add(&minority[0], &counters, 2).await;
        split(&world, &home).await;
        let is_stored = || !minority.iter().any(|machine| has_outbox_entries(machine));
        wait_until("the minority does not store its copies", is_stored).await.unwrap();
        add(&majority[0], &counters, 4).await;
        assert_eq!(numbers(&home, &counters).await, vec![5; counters.len()]);

        meet(&world, majority, meeting).await;
        let losers = Workload::new(&world).read_lost_and_found().await.unwrap();
        for (id, count) in counters.iter().zip(numbers(&home, &counters).await) {
            let is_retained = losers.contains(&Loser { id: id.clone(), value: Some(3) });
            assert!(
                count == 5 && is_retained,
                "{id} is {count}, and its 3 is retained: {is_retained}"
            );
        }
    });
}

#[test]
fn last_copy_conflicts_with_a_write_after_a_forced_change_in_the_same_group() {
    check_last_copies_conflict(Meeting::SameGroup);
}

#[test]
fn last_copy_conflicts_with_a_write_after_a_forced_change_in_a_fork() {
    check_last_copies_conflict(Meeting::TwoGroups);
}

#[test]
fn last_copy_conflicts_with_a_write_after_a_forced_change_in_a_third_group() {
    check_last_copies_conflict(Meeting::ThirdGroup);
}

/// The minority forgets the table of a network whose only group it gives up.
fn check_network_table_is_taken_again(meeting: Meeting) {
    simulate(1, async |world: World| {
        let [merged, mut only] = start_two_groups(&world, SUCCESSOR).await;
        merged.members[2].destroy();
        only.members.extend_from_slice(&merged.members[..2]);
        wait_until("the groups do not merge", || form_a_group(&only.members)).await.unwrap();
        settle(&world).await.unwrap();
        split(&world, &only).await;
        let (majority, minority) = only.members.split_at(3);
        assert!(minority.iter().all(|machine| machine.network_table().is_none()));

        meet(&world, majority, meeting).await;
        for machine in minority {
            assert!(machine.network_table().is_some_and(|table| table.is_live(&only.name)));
        }
    });
}

#[test]
fn minority_that_has_forgotten_the_network_table_takes_it_again() {
    check_network_table_is_taken_again(Meeting::TwoGroups);
}

#[test]
fn member_that_rejoins_the_only_group_takes_its_network_table_again() {
    check_network_table_is_taken_again(Meeting::SameGroup);
}
