//! Whole nodes spread their objects when more of them start. The random runs balance under faults too.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, ids, query_all, seconds, simulate},
    setup::start_all,
};
use crate::{Machine, World, base_config, until};
use nomad_config::{BalanceMode, Config};
use nomad_core::{model::object::ObjectId, world::Position};
use nomad_service::ReadOptions;

const MIDDLE: Position = Position { x: 5.0, y: 5.0 };
const CROWD: Position = Position { x: 2.0, y: 3.0 };

fn config() -> Config {
    let mut config = base_config();
    (config.node.max_peers, config.network.balance) = (3, BalanceMode::All);
    config.network.balance_objects = 100;
    config
}

async fn add_nodes(world: &World, count: usize) {
    let add = |_| {
        let known: Vec<_> = world.machines().into_iter().take(1).collect();
        world.add(&config(), MIDDLE, false, &known)
    };
    start_all(world, &(0..count).map(add).collect::<Vec<_>>()).await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
}

/// Starts one group with a crowd, and with objects without a position.
async fn start(world: &World) -> (Group, Vec<String>, Vec<String>) {
    add_nodes(world, 3).await;
    let (name, members) = world.groups().pop_first().unwrap();
    let (group, vans, items) =
        (Group { name, site: MIDDLE, members }, ids("van", 420), ids("item", 180));
    group.put(&vans, "", Some(CROWD)).await;
    group.put(&items, "", None).await;
    (group, vans, items)
}

/// Returns each group's objects, counted in the store of one member.
fn counts(world: &World, ids: &[String]) -> Vec<usize> {
    let count =
        |members: &Vec<Arc<Machine>>| ids.iter().filter(|id| members[0].has_object(id)).count();
    world.groups().values().map(count).collect()
}

async fn wait_until_even(world: &World, ids: &[String]) {
    let is_even = || {
        let counts = counts(world, ids);
        let is_even = counts.iter().all(|count| count * counts.len() * 10 <= ids.len() * 13);
        (is_even && counts.iter().sum::<usize>() == ids.len())
            .then_some(())
            .ok_or(format!("{counts:?}"))
    };
    until(Duration::from_secs(300), is_even).await.unwrap();
}

#[test]
fn new_groups_get_their_part_of_a_crowd_and_of_objects_without_a_position() {
    simulate(1, async |world| {
        let (group, vans, items) = start(&world).await;
        let all = [vans.clone(), items].concat();
        add_nodes(&world, 6).await;
        assert_eq!(world.groups().len(), 3);
        wait_until_even(&world, &all).await;
        assert!(group.get(&all).await.iter().all(Option::is_some));
        seconds(120).await;
        let (version, before) =
            (group.members[0].network_table().unwrap().version(), counts(&world, &all));
        seconds(180).await;
        assert_eq!(
            (group.members[0].network_table().unwrap().version(), counts(&world, &all)),
            (version, before)
        );

        // A new object is created where it stays, and a fast query finds it at once.
        let new = ids("new", 90);
        group.put(&new, "", Some(CROWD)).await;
        seconds(1).await;
        assert!(
            counts(&world, &new).iter().all(|count| *count >= 10),
            "{:?}",
            counts(&world, &new)
        );
        let query = async |machine: &Arc<Machine>| {
            machine.call(async |node| query_all(&node, ReadOptions::fast()).await).await.flatten()
        };
        for found in join_all(world.machines().iter().map(query)).await {
            assert_eq!(found.unwrap().len(), vans.len() + new.len());
        }
    });
}

#[test]
fn pause_stops_the_transfers_and_an_operator_pins_an_object() {
    simulate(2, async |world| {
        let (group, vans, items) = start(&world).await;
        let all = [vans, items.clone()].concat();
        add_nodes(&world, 3).await;
        let pause = async |is_paused| {
            let set = world.machines()[4]
                .operate(async |mut call| call.admin().set_balance(None, Some(is_paused)).await)
                .await;
            set.unwrap().unwrap();
        };
        pause(true).await;
        let pinned = &items[..20];
        for id in pinned {
            let (id, to) = (ObjectId::parse(id).unwrap(), group.name.as_str().into());
            let moved =
                group.members[0].operate(async |mut call| call.admin().move_home(&id, to).await);
            moved.await.unwrap().unwrap();
        }
        seconds(90).await;
        assert!(counts(&world, &all).contains(&all.len()));
        pause(false).await;
        wait_until_even(&world, &all).await;
        seconds(60).await;
        assert!(pinned.iter().all(|id| group.members[0].has_object(id)));
        assert!(!items.iter().all(|id| group.members[0].has_object(id)));
    });
}
