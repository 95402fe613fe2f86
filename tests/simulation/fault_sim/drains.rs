//! A group of one drains into the only other group, which is lost before the drain ends.

use std::{sync::Arc, time::Duration};

use futures::future::join;
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, seconds, simulate},
};
use crate::{Machine, World, base_config, until};
use nomad_core::{group::control::ControlRequest, world::Position};

const SITE: Position = Position { x: 5.0, y: 5.0 };
const OBJECTS: usize = 20;

#[derive(Clone, Copy)]
enum DrainCause {
    /// The only member is told to leave.
    Leave,
    /// The full group loses a member, and the spare is to replace it.
    FreeSlot,
}

/// Starts `count` nodes, which form one further group.
async fn start_group(world: &World, count: usize) -> Group {
    let mut config = base_config();
    (config.node.max_peers, config.group.remove_after) = (3, Duration::from_secs(10));
    let mut members = Vec::new();
    for _ in 0..count {
        let machine = world.add(&config, SITE, false, &world.machines());
        machine.start().await;
        members.push(machine);
    }
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
    let name = members[0].group().unwrap().name.clone();
    assert_eq!(world.groups()[&name].len(), count);
    Group { name, site: SITE, members }
}

async fn begin_drain(cause: DrainCause, lone: &Group, full: &Group) {
    match cause {
        // The leave cannot succeed, and may fail in any way.
        DrainCause::Leave => {
            let _ = timeout(SETTLE_TIMEOUT, lone.members[0].control(ControlRequest::Leave)).await;
        }
        DrainCause::FreeSlot => full.members[1].destroy(),
    }
}

fn check_adopted(survivor: &Machine) -> Result<(), String> {
    match survivor.group().and(survivor.network_table()) {
        None => Err("the last node has left with the only copies".to_owned()),
        Some(table) if table.is_adopting() => Err("the adoption goes on".to_owned()),
        Some(_) => Ok(()),
    }
}

/// Of the objects, `own_count` live in the group of one when its drain begins.
fn check_adoption_during_drain(cause: DrainCause, own_count: usize) {
    simulate(super::number("NOMAD_SEED").unwrap_or(1), async |world| {
        let full = start_group(&world, 3).await;
        let lone = start_group(&world, 1).await;
        let survivor = Arc::clone(&lone.members[0]);
        let ids = ids("order", OBJECTS);
        full.put(&ids, "paid", None).await;
        for id in &ids[..own_count] {
            assert!(full.transfer(id, &lone).await);
        }
        seconds(3).await;

        let lose_and_adopt = async {
            let is_draining = async {
                while survivor.group().unwrap().draining_into.is_none() {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(SETTLE_TIMEOUT, is_draining).await.expect("the drain begins");
            full.members.iter().for_each(|machine| machine.destroy());
            seconds(30).await;
            lone.declare_lost(&full).await;
            until(SETTLE_TIMEOUT, || check_adopted(&survivor)).await.unwrap();
        };
        join(begin_drain(cause, &lone, &full), lose_and_adopt).await;

        // The second pause outlasts a drain's wait for a missing successor.
        for pause_secs in [0, 90] {
            seconds(pause_secs).await;
            check_adopted(&survivor).unwrap();
            let objects = lone.get(&ids).await.into_iter().flatten();
            assert_eq!(objects.filter(|object| object.value == "paid").count(), OBJECTS);
        }
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        lone.put(&["new".into(), ids[0].clone()], "open", None).await;
    });
}

#[test]
fn leaving_last_node_stays_and_adopts_its_lost_successor() {
    check_adoption_during_drain(DrainCause::Leave, 0);
}

#[test]
fn leaving_last_node_keeps_the_objects_that_it_was_sending_to_its_lost_successor() {
    check_adoption_during_drain(DrainCause::Leave, OBJECTS / 2);
}

#[test]
fn spare_adopts_the_lost_group_that_it_was_to_refill() {
    check_adoption_during_drain(DrainCause::FreeSlot, 0);
}

#[test]
fn spare_keeps_the_objects_that_it_was_sending_to_the_lost_group() {
    check_adoption_during_drain(DrainCause::FreeSlot, OBJECTS / 2);
}
