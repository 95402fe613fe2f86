//! A group of five in three zones.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, seconds, simulate},
};
use crate::{Machine, World, base_config, until};
use nomad_core::world::Position;

const ZONES: [&str; 5] = ["a", "a", "b", "b", "c"];
const MIDDLE: Position = Position { x: 5.0, y: 5.0 };

async fn start_group(world: &World, has_zones: bool) -> Group {
    for (index, zone) in ZONES.into_iter().enumerate() {
        let mut config = base_config();
        config.node.zone = has_zones.then(|| zone.to_owned());
        world.add(&config, MIDDLE, index == 0, &world.machines()).start().await;
    }
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
    let (name, members) = world.groups().pop_first().unwrap();
    assert_eq!(members.len(), ZONES.len());
    Group { name, site: MIDDLE, members }
}

async fn wait_until_any_zone_can_fail(world: &World) {
    let check = || {
        world.check_settled()?;
        let survives =
            |it: &Arc<Machine>| it.read(|node| node.backend().status().survives_zone_loss);
        let survives: Vec<_> = world.machines().iter().filter_map(survives).collect();
        survives.iter().all(|it| *it == Some(true)).then_some(()).ok_or(format!("{survives:?}"))
    };
    until(SETTLE_TIMEOUT, check).await.unwrap();
}

/// Powers each zone off in turn, and meanwhile reads and writes all objects through another one.
async fn check_each_zone_can_fail(world: &World, ids: &[String], mut value: &'static str) {
    for zone in ["a", "b", "c"] {
        wait_until_any_zone_can_fail(world).await;
        let machines = world.machines().into_iter().zip(ZONES);
        let (lost, left): (Vec<_>, Vec<_>) = machines.partition(|(_, own)| *own == zone);
        lost.iter().for_each(|(machine, _)| machine.power_off());
        let members = left.into_iter().map(|(machine, _)| machine).collect();
        let (group, begin) =
            (Group { name: String::new(), site: MIDDLE, members }, world.elapsed());
        assert!(
            group.get(ids).await.iter().all(|it| it.as_ref().unwrap().value == value),
            "{zone}"
        );
        group.put(ids, zone, None).await;
        assert!(world.elapsed() - begin < Duration::from_secs(15), "a client's deadline");
        value = zone;
        seconds(20).await;
        assert_eq!(group.members[0].group().unwrap().forced, 0);
        join_all(lost.iter().map(|(machine, _)| machine.start())).await;
    }
}

#[test]
fn loss_of_any_zone_fails_no_safe_operation() {
    simulate(1, async |world| {
        let (group, ids) = (start_group(&world, true).await, ids("object", 100));
        group.put(&ids, "old", None).await;
        check_each_zone_can_fail(&world, &ids, "old").await;
    });
}

#[test]
fn zones_are_added_to_a_running_group() {
    simulate(2, async |world| {
        let (group, ids) = (start_group(&world, false).await, ids("object", 100));
        group.put(&ids, "old", None).await;
        for (machine, zone) in world.machines().iter().zip(ZONES) {
            machine.kill();
            machine.set_zone(zone);
            machine.start().await;
            // The change of replicas runs meanwhile.
            assert!(group.get(&ids).await.iter().all(Option::is_some));
            group.put(&ids[..50], "old", None).await;
        }
        check_each_zone_can_fail(&world, &ids, "old").await;
    });
}

#[test]
fn joiners_prefer_a_group_that_lacks_their_zone() {
    simulate(3, async |world| {
        for (index, zone) in ["a", "b", "a", "b", "c", "c"].into_iter().enumerate() {
            let mut config = base_config();
            (config.node.max_peers, config.node.zone) = (3, Some(zone.to_owned()));
            world.add(&config, MIDDLE, index < 2, &world.machines()).start().await;
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        }
        wait_until_any_zone_can_fail(&world).await;
    });
}
