//! Subjects that stop and resume in each mode, while their replicas crash and their homes change (trigger rule 13).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::{join, join_all};

use super::{
    SETTLE_TIMEOUT,
    crossings::{TRIGGER, call, take_all},
    scenario::{Group, ids, move_to, retry, run, seconds},
};
use crate::{Machine, World, until};
use nomad_core::{
    model::position::Spot,
    spatial::{SpatialQuery, SpatialSearch},
    trigger::EventKind::{Resumed, Silent},
    world::Position,
    write::OpMode,
};
use nomad_node::{Node, Trigger};
use nomad_service::ReadOptions;

const SILENT_SECS: u64 = 20;
/// Long enough to record a silence despite a crash.
const PHASE_SECS: u64 = 2 * SILENT_SECS;
const MODES: [OpMode; 3] = [OpMode::Safe, OpMode::Fast, OpMode::Live];

/// Reports each van once a second for one phase. The modes take turns along the list.
async fn drive(machine: &Machine, vans: &[String], at: Position) {
    let report = async |(id, mode): (&String, OpMode)| {
        let send = async |node: Arc<Node>| {
            call(&node)
                .execute(&id.parse().unwrap(), move_to(Spot::of(at)), Some(mode))
                .await
                .written()
        };
        retry(machine, send).await
    };
    for _ in 0..PHASE_SECS {
        join_all(vans.iter().zip(MODES.into_iter().cycle()).map(report)).await;
        seconds(1).await;
    }
}

/// Cuts a node's power shortly before the deadlines of a phase.
async fn crash(world: &World, machine: &Machine) {
    seconds(SILENT_SECS - 2).await;
    machine.power_off();
    seconds(8).await;
    machine.start().await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
}

#[test]
fn each_silence_is_reported_once_through_crashes_and_transfers() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let vans = ids("van", 9);
            let (steady, pausing) = vans.split_at(3);
            let sender = &other.members[1];
            let trigger = Trigger::of_silence("van:", Duration::from_secs(SILENT_SECS));
            let create = async |node: Arc<Node>| node.put_trigger(TRIGGER, trigger.clone()).await;
            while !retry(sender, &create).await.is_loaded {}
            home.put(&vans, "", Some(home.site)).await;
            for victim in &home.members {
                join(drive(sender, steady, home.site), crash(&world, victim)).await;
                for id in pausing.iter().step_by(2) {
                    assert!(home.transfer(id, &other).await);
                }
                drive(sender, &vans, home.site).await;
            }
            let events = take_all(sender).await;
            for id in &vans {
                let own = events.iter().filter(|it| it.subject.as_str() == id);
                let pauses = if pausing.contains(id) { home.members.len() } else { 0 };
                assert_eq!(
                    Vec::from_iter(own.map(|it| it.event.kind)),
                    [Silent, Resumed].repeat(pauses),
                    "{id}"
                );
            }
        },
    );
}

#[test]
fn outage_of_a_group_makes_only_the_stopped_subjects_silent() {
    run(
        |_| {},
        async |world, [home]: [Group; 1]| {
            let vans = ids("van", 7);
            let sender = &home.members[0];
            let trigger = Trigger::of_silence("van:", Duration::from_secs(SILENT_SECS));
            let create = async |node: Arc<Node>| node.put_trigger(TRIGGER, trigger.clone()).await;
            while !retry(sender, &create).await.is_loaded {}
            home.put(&vans, "", Some(home.site)).await;
            // First all members are down, and then a majority. Each time, one more van stops for good.
            for (stopped, down) in [(1, &home.members[..]), (2, &home.members[1..])] {
                down.iter().for_each(|machine| machine.power_off());
                seconds(3 * SILENT_SECS).await;
                join_all(down.iter().map(|machine| machine.start())).await;
                seconds(3).await;
                drive(sender, &vans[stopped..], home.site).await;
                until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
            }
            let events = take_all(sender).await;
            assert_eq!(
                Vec::from_iter(
                    events
                        .iter()
                        .map(|it| (it.subject.as_str(), it.event.kind))
                        .collect::<BTreeSet<_>>()
                ),
                [(&*vans[0], Silent), (&*vans[1], Silent)]
            );
        },
    );
}

#[test]
fn query_by_age_finds_the_reporting_subjects_of_another_group() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let vans = ids("van", 9);
            home.put(&vans, "", Some(home.site)).await;
            seconds(5).await;
            let search =
                SpatialSearch::from(SpatialQuery::near(home.site, 3)).moved_since(world.wall());
            drive(&home.members[1], &vans[6..], home.site).await;
            for options in [ReadOptions::fast(), ReadOptions::safe()] {
                let find = async |node: Arc<Node>| {
                    call(&node).search().find(search.clone(), options.mode, Some(false)).await
                };
                let found = retry(&other.members[0], find).await.items;
                assert_eq!(
                    Vec::from_iter(found.iter().map(|(_, hit)| hit.id.to_string())),
                    vans[6..]
                );
            }
        },
    );
}
