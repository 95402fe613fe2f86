//! With no setting but the bootstrap addresses, exactly one network is founded (rule 33), and retained.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{settle, start_all};
use crate::{
    Machine, World, base_config,
    fault_sim::{
        SETTLE_TIMEOUT, Summary, check_seeds, number, run_with,
        scenario::{heal, isolate, retry, seconds, simulate},
    },
    network::HostId,
    until,
};
use nomad_config::{Config, GroupConfig};
use nomad_core::group::control::ControlRequest;
use nomad_service::{ErrorKind, ReadOptions, WriteOptions};

fn with_bootstrap(hosts: impl Iterator<Item = usize>) -> Config {
    let mut config = base_config();
    let port = config.node.ports.overlay;
    config.bootstrap.peers = hosts.map(|it| format!("{}:{port}", HostId(it as u32).ip())).collect();
    config
}

/// Starts full groups of `size`. Every node lists the first two.
pub async fn start_with_defaults(
    world: &World,
    size: usize,
    groups: usize,
) -> Result<Vec<Arc<Machine>>, String> {
    let mut config = with_bootstrap(0..2);
    if groups > 1 {
        config.node.max_peers = size;
    }
    let add = |_| world.add_configured(config.clone(), false);
    let machines = Vec::from_iter((0..size * groups).map(add));
    start_all(world, &machines).await;
    settle(world, groups).await?;
    Ok(machines)
}

async fn run_seed(_: u64, world: World) -> Result<Summary, String> {
    let random = &world.random;
    let (count, layout) = (2 + random.below(7), random.below(5));
    let machines = Vec::from_iter((0..count).map(|this| {
        let is_listed = |other: &usize| match layout {
            0 => true,
            1 => *other != this,
            2 => *other < 2,
            3 => *other == 0 && this != 0,
            _ => *other + 1 == this,
        };
        world.add_configured(with_bootstrap((0..count).filter(is_listed)), random.chance(0.2))
    }));
    let spread_ms = [100, 6_000, 60_000][random.below(3)];
    let start = async |machine: &Arc<Machine>| {
        sleep(random.millis(0..spread_ms)).await;
        machine.start().await;
    };
    // Only the first group of a network begins as a standalone one.
    let mut first_groups = BTreeSet::new();
    let has_settled = || {
        let tables = machines.iter().filter_map(|machine| machine.group());
        // The chain still shows a standalone phase that has ended between two polls.
        let first = tables.filter(|table| table.chain.iter().any(|it| !it.is_federated()));
        first_groups.extend(first.map(|it| it.name.clone()));
        (world.running().len() == count).then_some(()).ok_or("some nodes are off")?;
        world.check_settled()
    };
    let starts = join_all(machines.iter().map(start));
    tokio::join!(starts, until(2 * SETTLE_TIMEOUT, has_settled)).1?;
    match first_groups.len() {
        1 => Ok(Summary { digest: world.network.digest(), counts: [("started", 1)].into() }),
        _ => Err(format!("the networks of {first_groups:?} were founded")),
    }
}

#[test]
fn first_starts_in_any_order_found_one_network() {
    let seeds = if number("NOMAD_LONG").is_some() { 40 } else { 4 };
    assert!(check_seeds(seeds, |seed| run_with(seed, run_seed)).contains_key("started"));
}

/// Returns whether the last of three nodes accepts a write after twenty minutes without the others.
fn does_survivor_continue(grace: Duration) -> bool {
    let accepted = Arc::new(std::sync::OnceLock::new());
    let result = Arc::clone(&accepted);
    simulate(1, async move |world: World| {
        let mut config = with_bootstrap(0..2);
        config.group.quorum_loss_grace = grace;
        let machines = Vec::from_iter((0..3).map(|_| world.add_configured(config.clone(), false)));
        start_all(&world, &machines).await;
        settle(&world, 1).await.unwrap();
        machines[..2].iter().for_each(|machine| machine.kill());
        seconds(1_200).await;
        let put = machines[2].call(async |node| node.put("a", "1", WriteOptions::default()).await);
        result.set(put.await.unwrap().is_ok()).unwrap();
    });
    accepted.get().copied().unwrap()
}

#[test]
fn survivor_of_three_continues_only_if_a_grace_period_is_set() {
    assert!(!does_survivor_continue(GroupConfig::default().quorum_loss_grace));
    assert!(does_survivor_continue(Duration::from_secs(300)));
}

#[test]
fn dead_member_is_removed_only_once_a_node_can_replace_it() {
    simulate(1, async |world: World| {
        let mut config = with_bootstrap(0..2);
        config.node.max_peers = 3;
        let machines = Vec::from_iter((0..3).map(|_| world.add_configured(config.clone(), false)));
        start_all(&world, &machines).await;
        settle(&world, 1).await.unwrap();
        machines[2].kill();
        seconds(900).await;
        assert_eq!(machines[0].group().unwrap().count(), 3);
        let spare = world.add_configured(config, false);
        spare.start().await;
        settle(&world, 1).await.unwrap();
        assert_eq!(spare.group().unwrap().name, machines[0].group().unwrap().name);
    });
}

#[test]
fn group_of_two_waits_for_its_other_member() {
    simulate(1, async |world: World| {
        let machines = start_with_defaults(&world, 2, 1).await.unwrap();
        retry(&machines[0], async |node| node.put("a", "1", WriteOptions::default()).await).await;
        isolate(&world, &machines[..1]);
        seconds(900).await;
        for machine in &machines {
            let get = machine.call(async |node| node.get("a", ReadOptions::default()).await);
            let error = get.await.unwrap().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable);
            assert!(error.to_string().contains("nomad recover"), "{error}");
        }
        heal(&world);
        settle(&world, 1).await.unwrap();
        let get = retry(&machines[1], async |node| node.get("a", ReadOptions::default()).await);
        assert_eq!(get.await.unwrap().value, "1");
    });
}

#[test]
fn former_member_founds_no_network_without_init() {
    simulate(1, async |world: World| {
        let lone = world.add_configured(base_config(), false);
        lone.start().await;
        settle(&world, 1).await.unwrap();
        lone.control(ControlRequest::Leave).await;
        seconds(10).await;
        lone.kill();
        lone.start().await;
        seconds(60).await;
        let reason = lone.read(|node| node.status().reason).unwrap().unwrap_or_default();
        assert!(lone.group().is_none() && reason.contains("has belonged to a network"), "{reason}");
        lone.init().await;
        settle(&world, 1).await.unwrap();
    });
}
