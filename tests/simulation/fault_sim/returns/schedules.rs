//! Fixed schedules in which a former member's copies meet what the others have done since.

use std::sync::Arc;

use futures::future::join_all;

use super::{
    fixture::{
        CUT_SIDE, MAIN_SIDE, Shape, form_a_group, found_group, has_left, replicas_among, set_sides,
        settle, start, start_new_nodes, wait_until,
    },
    workload::{Loser, losers},
};
use crate::{
    Machine, World,
    fault_sim::{
        clients::number_in,
        scenario::{Group, ids, retry, seconds, simulate},
    },
};
use nomad_core::model::edit::Increment;
use nomad_node::Node;
use nomad_service::{ErrorKind, ServiceError, WriteOptions};

/// Has room for two more members, but not for a whole group of three.
pub const SUCCESSOR: Shape = Shape { size: 3, capacity: 5, is_permanent: true };

/// Starts a network of a full group of three and another group.
pub async fn start_two_groups(world: &World, other: Shape) -> [Group; 2] {
    let other = found_group(world, other).await.unwrap();
    let home = found_group(world, Shape::full(3)).await.unwrap();
    settle(world).await.unwrap();
    [home, other]
}

/// Connects all machines, and waits until the former members have delivered what they have.
pub async fn reunite(world: &World) {
    set_sides(world, &world.machines(), MAIN_SIDE);
    settle(world).await.unwrap();
    seconds(30).await;
    settle(world).await.unwrap();
}

pub async fn numbers(group: &Group, ids: &[String]) -> Vec<i64> {
    group.get(ids).await.into_iter().map(|object| number_in(&object.unwrap().value)).collect()
}

async fn count_values(group: &Group, ids: &[String], value: &str) -> usize {
    group.get(ids).await.into_iter().flatten().filter(|object| object.value == value).count()
}

async fn increment(at: &Machine, ids: &[String]) -> Vec<Result<(), ServiceError>> {
    let increment = async |id: &String| {
        let request = |node: Arc<Node>| async move {
            node.increment(id, Increment::by(1), WriteOptions::safe()).await.map(drop)
        };
        at.call(request).await.unwrap()
    };
    join_all(ids.iter().map(increment)).await
}

/// Counts to 3, and cuts the last member off. The majority counts on to 8. Then that member accepts
/// a 4, which has the newest version and is never chosen.
async fn leave_unchosen_values(world: &World, home: &Group, counters: &[String]) {
    let member = &home.members[2];
    for _ in 0..3 {
        increment(member, counters).await.into_iter().for_each(Result::unwrap);
    }
    seconds(1).await;
    set_sides(world, &home.members[2..], CUT_SIDE);
    for _ in 0..5 {
        increment(&home.members[0], counters).await.into_iter().for_each(Result::unwrap);
    }
    seconds(1).await;
    for result in increment(member, counters).await {
        assert_eq!(result.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
    }
    wait_until("the member stays", || has_left(member, &home.name)).await.unwrap();
}

async fn assert_counters_are_8_or_9(group: &Group, counters: &[String]) {
    let counts = numbers(group, counters).await;
    assert!(counts.iter().all(|count| matches!(count, 8 | 9)), "counters fell from 8: {counts:?}");
}

#[test]
fn unchosen_value_of_a_cut_off_member_replaces_no_acknowledged_one() {
    simulate(1, async |world: World| {
        let [home, _] = start_two_groups(&world, Shape::full(3)).await;
        let counters = ids("counter", 10);
        leave_unchosen_values(&world, &home, &counters).await;
        reunite(&world).await;
        assert_counters_are_8_or_9(&home, &counters).await;
    });
}

#[test]
fn unchosen_value_replaces_no_acknowledged_one_after_its_group_has_merged() {
    simulate(1, async |world: World| {
        let [home, successor] = start_two_groups(&world, SUCCESSOR).await;
        let counters = ids("counter", 10);
        leave_unchosen_values(&world, &home, &counters).await;
        let merged = [&successor.members[..], &home.members[..2]].concat();
        wait_until("the groups do not merge", || form_a_group(&merged)).await.unwrap();
        assert!(home.members[2].network_table().unwrap().is_live(&home.name));
        reunite(&world).await;
        assert_counters_are_8_or_9(&successor, &counters).await;
    });
}

#[test]
fn acknowledged_value_of_a_split_standalone_group_is_served_or_in_the_lost_and_found() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(3)).await.unwrap();
        let counters = ids("counter", 10);
        leave_unchosen_values(&world, &home, &counters).await;
        reunite(&world).await;
        let losers = home.members[0].operate(losers).await.unwrap().unwrap();
        for (id, count) in counters.iter().zip(numbers(&home, &counters).await) {
            let is_retained = losers.contains(&Loser { id: id.clone(), value: Some(8) });
            assert!(matches!(count, 8 | 9) || is_retained, "{id} fell from 8 to {count}");
        }
    });
}

#[test]
fn member_that_missed_the_loss_of_its_group_restores_only_unchanged_objects() {
    simulate(1, async |world: World| {
        let [lost, adopter] = start_two_groups(&world, Shape::full(3)).await;
        let (changed, unchanged) = (ids("changed", 20), ids("unchanged", 20));
        let all = [&changed[..], &unchanged[..]].concat();
        lost.put(&all, "published", None).await;
        seconds(3).await;
        set_sides(&world, &lost.members, CUT_SIDE);
        adopter.adopt(&lost).await;
        adopter.put(&changed, "changed", None).await;
        seconds(1).await;
        lost.put(&all, "unpublished", None).await;
        seconds(1).await;
        lost.members[..2].iter().for_each(|machine| machine.destroy());
        let survivor = &lost.members[2];
        wait_until("the survivor stays", || has_left(survivor, &lost.name)).await.unwrap();
        assert!(survivor.network_table().unwrap().is_live(&lost.name));

        reunite(&world).await;
        assert_eq!(
            count_values(&adopter, &changed, "changed").await,
            changed.len(),
            "changes are undone"
        );
        assert_eq!(
            count_values(&adopter, &unchanged, "unpublished").await,
            unchanged.len(),
            "last copies are lost"
        );
    });
}

#[test]
fn removed_member_brings_no_deleted_object_back_after_its_group_has_merged() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(3)).await.unwrap();
        let (survivors, removed) = (&home.members[..2], &home.members[2]);
        let notes = ids("note", 100);
        home.put(&notes, "", None).await;
        let has_all = || notes.iter().all(|id| removed.has_object(id));
        wait_until("the member lacks objects", has_all).await.unwrap();
        removed.power_off();
        wait_until("the member is not removed", || form_a_group(survivors)).await.unwrap();

        for id in &notes {
            retry(&survivors[0], async |node| node.delete(id, WriteOptions::safe()).await).await;
        }
        let is_purged = || survivors.iter().all(|it| !notes.iter().any(|id| it.has_value(id)));
        wait_until("tombstones remain", is_purged).await.unwrap();
        let larger = Shape { size: 3, capacity: 6, is_permanent: false };
        let larger = found_group(&world, larger).await.unwrap();
        let merged = [&larger.members[..], survivors].concat();
        wait_until("the groups do not merge", || form_a_group(&merged)).await.unwrap();
        assert!(has_left(&survivors[0], &home.name));

        removed.start().await;
        reunite(&world).await;
        assert_eq!(count_values(&larger, &notes, "").await, 0, "deleted objects are back");
    });
}

#[test]
fn only_copies_return_with_members_that_were_forced_out_and_replaced() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(5)).await.unwrap();
        let (survivors, dead) = home.members.split_at(3);
        let table = dead[0].group().unwrap();
        // The third replica of each object is cut off while the object is created.
        let mut notes = ids("note", 200);
        notes.retain(|id| replicas_among(&home.members[2..], id, &table) == 3);
        assert!(notes.len() >= 10);
        set_sides(&world, &survivors[2..], CUT_SIDE);
        for id in &notes {
            retry(&dead[0], async |node| node.put(id, "", WriteOptions::safe()).await).await;
        }
        dead.iter().for_each(|machine| machine.power_off());
        set_sides(&world, survivors, MAIN_SIDE);
        wait_until("the change is not forced", || form_a_group(survivors)).await.unwrap();

        let replacements = start_new_nodes(&world, 2, &survivors[0]).await.unwrap();
        let refilled = [survivors, &replacements[..]].concat();
        wait_until("the group is not full", || form_a_group(&refilled)).await.unwrap();
        assert_eq!(count_values(&home, &notes, "").await, 0, "a survivor has copies");

        start(dead).await;
        reunite(&world).await;
        assert_eq!(count_values(&home, &notes, "").await, notes.len(), "objects are missing");
    });
}
