//! Which groups nodes form when they start together, and how spares refill a group.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    scenario::{seconds, simulate},
    setup::{start_all, start_at_sites},
};
use crate::{World, base_config, until};
use nomad_config::Config;
use nomad_core::world::Position;

const MIDDLE: Position = Position { x: 5.0, y: 5.0 };
const STARTS: u64 = 20;

/// Returns the groups as sets of the machines' numbers.
fn groups(world: &World) -> BTreeSet<Vec<usize>> {
    let machines = world.machines();
    let number = |host| machines.iter().position(|machine| machine.host == host).unwrap();
    world
        .groups()
        .values()
        .map(|members| members.iter().map(|it| number(it.host)).collect())
        .collect()
}

async fn wait_for_groups(world: &World, expected: &[&[usize]]) -> Result<(), String> {
    let expected: BTreeSet<_> = expected.iter().map(|group| group.to_vec()).collect();
    let check = || {
        world.check_settled()?;
        (groups(world) == expected)
            .then_some(())
            .ok_or(format!("the groups are {:?}", groups(world)))
    };
    until(SETTLE_TIMEOUT, check).await
}

/// Starts two regions of three nodes at once. `place` gets the region, and returns a node's position.
fn check_regions(has_super_peers: bool, place: fn(usize, &mut Config) -> Position) {
    for seed in 0..STARTS {
        simulate(seed, async |world| {
            for index in 0..6 {
                let mut config = base_config();
                let position = place(index % 2, &mut config);
                let known: Vec<_> = world.machines().into_iter().take(1).collect();
                world.add(&config, position, has_super_peers && index < 2, &known);
            }
            start_all(&world, &world.machines()).await;
            let expected: [&[usize]; 2] = [&[0, 2, 4], &[1, 3, 5]];
            wait_for_groups(&world, &expected)
                .await
                .unwrap_or_else(|it| panic!("seed {seed}: {it}"));
            seconds(20).await;
            assert_eq!(groups(&world).len(), 2, "seed {seed}");
        });
    }
}

fn by_label(region: usize, config: &mut Config) -> Position {
    config.node.group.name = Some(["west", "east"][region].to_owned());
    MIDDLE
}

fn by_position(region: usize, _: &mut Config) -> Position {
    [Position { x: 1.0, y: 2.0 }, Position { x: 9.0, y: 7.0 }][region]
}

#[test]
fn labelled_nodes_form_their_own_groups() {
    check_regions(false, by_label);
}

#[test]
fn nodes_join_the_super_peer_of_their_region() {
    check_regions(true, by_position);
}

#[test]
fn peers_alone_form_a_group_in_each_region() {
    check_regions(false, |region, config| {
        config.node.max_peers = 3;
        by_position(region, config)
    });
}

#[test]
fn node_that_joins_during_a_search_takes_only_one_slot_in_its_plan() {
    let sites = [(2.5, 2.8), (7.5, 2.8), (5.0, 7.5)].map(|(x, y)| Position { x, y });
    for seed in 0..4 {
        simulate(seed, async |world| {
            let mut config = base_config();
            config.node.max_peers = 3;
            start_at_sites(&world, &config, &sites, 1).await.unwrap();
            let founders = world.machines();
            for site in sites.iter().cycle().take(6) {
                world.add(&config, *site, false, &founders).start().await;
                sleep(config.bootstrap.discovery_window / 6).await;
            }
            wait_for_groups(&world, &[&[0, 3, 6], &[1, 4, 7], &[2, 5, 8]])
                .await
                .unwrap_or_else(|it| panic!("seed {seed}: {it}"));
        });
    }
}

#[test]
fn spare_refills_a_group_that_has_lost_a_member() {
    simulate(1, async |world| {
        let mut config = base_config();
        (config.node.max_peers, config.group.remove_after) = (3, Duration::from_secs(10));
        for count in [3, 2] {
            for _ in 0..count {
                world.add(&config, MIDDLE, false, &world.machines()).start().await;
            }
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        }
        wait_for_groups(&world, &[&[0, 1, 2], &[3, 4]]).await.unwrap();
        world.machines()[1].destroy();
        let is_refilled = || {
            world.check_settled()?;
            let first = groups(&world).pop_first().unwrap();
            (first.len() == 3).then_some(()).ok_or(format!("the groups are {:?}", groups(&world)))
        };
        until(SETTLE_TIMEOUT, is_refilled).await.unwrap();
    });
}
