//! Fixed schedules in which events, positions and erasures travel with their objects.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    fixture::{
        CUT_SIDE, Shape, form_a_group, found_apart, found_group, has_left, has_outbox_entries,
        set_sides, settle, wait_until,
    },
    fleet::{Fleet, INSIDE, OUTSIDE, TRIGGER, put_rules},
    schedules::{reunite, start_two_groups},
};
use crate::{
    Machine, World,
    fault_sim::{
        clients::Clients,
        scenario::{Group, ids, retry, seconds, simulate},
    },
};
use nomad_core::model::time::UnixMs;
use nomad_node::{Node, Trigger};

const DAY: Duration = Duration::from_secs(86_400);
const OPEN: Shape = Shape { size: 3, capacity: 4, is_permanent: false };

fn vans() -> Vec<String> {
    ids("van", 4)
}

/// Has each vehicle visit the fence.
async fn drive(fleet: &Fleet, at: &Machine, visits: usize) {
    for to in [INSIDE, OUTSIDE].repeat(visits) {
        join_all(vans().iter().map(|van| fleet.report(at, van, to))).await;
        seconds(1).await;
    }
}

async fn start_fleet(world: &World, home: &Group) -> Fleet {
    put_rules(&home.members[0], DAY).await;
    let fleet = Fleet::new(&Clients::new(world));
    drive(&fleet, &home.members[0], 3).await;
    fleet
}

/// Cuts the last member off until it serves its copies in a group of its own.
async fn cut_last_member(world: &World, home: &Group) -> Arc<Machine> {
    let lone = Arc::clone(&home.members[2]);
    set_sides(world, &home.members[2..], CUT_SIDE);
    wait_until("the member stays", || has_left(&lone, &home.name) && lone.is_ready())
        .await
        .unwrap();
    seconds(2).await;
    wait_until("the copies are not stored", || !has_outbox_entries(&lone)).await.unwrap();
    lone
}

#[test]
fn rules_that_a_new_node_has_created_again_end_no_events_or_positions() {
    // The node joins the group, or remains another group.
    for shape in [OPEN, Shape::full(3)] {
        simulate(1, async |world: World| {
            let home = found_group(&world, shape).await.unwrap();
            let fleet = start_fleet(&world, &home).await;
            let new = found_apart(&world, Shape { size: 1, ..shape }).await.unwrap();
            put_rules(&new.members[0], DAY / 2).await;
            drive(&fleet, &new.members[0], 1).await;
            reunite(&world).await;
            fleet.check().await.unwrap();
            for machine in world.machines() {
                let rules = retry(&machine, async |node| node.history_rules().await).await;
                assert_eq!(Vec::from_iter(rules.iter().map(|it| it.retention)), [DAY]);
            }
        });
    }
}

#[test]
fn events_and_positions_survive_forks_in_a_network_that_has_no_table_yet() {
    // In these seeds, a fork is found before the table has a version that carries logs.
    for seed in [10, 13] {
        simulate(seed, async |world: World| {
            let home = found_group(&world, Shape::full(3)).await.unwrap();
            let fleet = start_fleet(&world, &home).await;
            let other = found_apart(&world, Shape::full(2)).await.unwrap();
            put_rules(&other.members[0], DAY).await;
            drive(&fleet, &other.members[0], 1).await;
            drive(&fleet, &home.members[0], seed as usize % 2).await;
            reunite(&world).await;
            fleet.check().await.unwrap();
        });
    }
}

#[test]
fn trigger_with_other_prefixes_gets_another_name_and_replaces_none() {
    simulate(1, async |world: World| {
        let home = found_group(&world, OPEN).await.unwrap();
        let fleet = start_fleet(&world, &home).await;
        let new = found_apart(&world, Shape { size: 1, ..OPEN }).await.unwrap();
        let create =
            async |node: Arc<Node>| node.put_trigger(TRIGGER, Trigger::new("bus:", "stop:")).await;
        retry(&new.members[0], create).await;
        reunite(&world).await;
        fleet.check().await.unwrap();
        let triggers = retry(&new.members[0], async |node| node.triggers().await).await;
        assert_eq!(Vec::from_iter(triggers.iter().map(|it| &*it.subjects)), ["van:", "bus:"]);
        assert!(triggers[1].name.starts_with("visits-conflict-"), "{triggers:?}");
    });
}

#[test]
fn events_and_positions_survive_members_that_return_one_after_the_other() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(3)).await.unwrap();
        let fleet = start_fleet(&world, &home).await;
        home.members[1..].iter().for_each(|machine| machine.power_off());
        wait_until("the survivor stays", || has_left(&home.members[0], &home.name)).await.unwrap();
        for count in [2, 3] {
            home.members[count - 1].start().await;
            wait_until("no group forms", || form_a_group(&home.members[..count])).await.unwrap();
        }
        reunite(&world).await;
        fleet.check().await.unwrap();
    });
}

#[test]
fn events_and_positions_survive_a_merge_into_an_empty_group_without_a_gap() {
    for size in [1, 3] {
        simulate(1, async |world: World| {
            let home = found_group(&world, Shape { size, ..OPEN }).await.unwrap();
            let fleet = start_fleet(&world, &home).await;
            found_group(&world, Shape { size: 2, capacity: 6, is_permanent: true }).await.unwrap();
            wait_until("the groups do not merge", || form_a_group(&world.machines()))
                .await
                .unwrap();
            reunite(&world).await;
            fleet.check().await.unwrap();
            assert_eq!(fleet.gaps(), 0);
        });
    }
}

#[test]
fn erasure_and_reports_on_two_sides_of_a_split_both_last() {
    // The lone node joins its group again, or that has no room and the objects are forked.
    for is_replaced in [false, true] {
        simulate(1, async |world: World| {
            let home = found_group(&world, Shape::full(3)).await.unwrap();
            let fleet = start_fleet(&world, &home).await;
            drive(&fleet, &home.members[0], 15).await;
            let lone = cut_last_member(&world, &home).await;
            for van in vans() {
                let times = fleet.past_times(&van);
                fleet.erase(&home.members[0], &van, times[2], times[20]).await;
            }
            drive(&fleet, &home.members[0], 1).await;
            drive(&fleet, &lone, 18).await;
            if is_replaced {
                super::fixture::start_new_nodes(&world, 1, &home.members[0]).await.unwrap();
            }
            reunite(&world).await;
            fleet.check().await.unwrap();
        });
    }
}

#[test]
fn late_reports_at_a_lone_node_survive_its_return() {
    simulate(1, async |world: World| {
        let home = found_group(&world, Shape::full(3)).await.unwrap();
        let start = world.wall();
        let fleet = start_fleet(&world, &home).await;
        let lone = cut_last_member(&world, &home).await;
        for van in vans() {
            fleet.report_at(&lone, &van, OUTSIDE, UnixMs(start.0 - 1_000)).await;
            assert!(fleet.past_times(&van).contains(&UnixMs(start.0 - 1_000)));
        }
        reunite(&world).await;
        fleet.check().await.unwrap();
    });
}

#[test]
fn events_and_positions_return_with_a_lost_group() {
    simulate(1, async |world: World| {
        let [lost, adopter] = start_two_groups(&world, Shape::full(3)).await;
        put_rules(&lost.members[0], DAY).await;
        lost.put(&vans(), "", None).await;
        let fleet = start_fleet(&world, &lost).await;
        for van in vans() {
            assert!(lost.transfer(&van, &lost).await);
        }
        set_sides(&world, &lost.members, CUT_SIDE);
        drive(&fleet, &lost.members[0], 2).await;
        adopter.adopt(&lost).await;
        adopter.put(&vans()[..2], "changed", None).await;
        drive(&fleet, &adopter.members[0], 1).await;
        reunite(&world).await;
        settle(&world).await.unwrap();
        fleet.check().await.unwrap();
    });
}
