//! Two groups as the Helm chart configures them: restarts, lost volumes and a first start with stale addresses.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    SETTLE_TIMEOUT, number,
    scenario::{heal, isolate, seconds, simulate},
    setup::start_all,
};
use crate::{Machine, World, base_config, network::HostId, until};
use nomad_config::Config;
use nomad_core::{group::control::ControlRequest, world::Position};

const SITES: [Position; 2] = [Position { x: 2.5, y: 5.0 }, Position { x: 7.5, y: 5.0 }];
const REPLICAS: usize = 3;

/// How the chart's values tell the groups apart.
#[derive(Debug, Clone, Copy)]
enum Layout {
    Positions,
    Labels,
}

fn pod_config(layout: Layout, group: usize, ordinal: usize) -> Config {
    let mut config = base_config();
    let port = config.node.ports.overlay;
    config.bootstrap.peers = (0..6).map(|host| format!("{}:{port}", HostId(host).ip())).collect();
    config.bootstrap.require_init = true;
    config.node.name = Some(format!("group-{group}-{ordinal}"));
    config.node.max_peers = 16;
    match layout {
        Layout::Positions => {
            config.node.position = SITES[group];
            config.node.group.voronoi_grouping = true;
            config.node.group.migration = true;
            config.group.migration_cooldown = Duration::from_secs(10);
        }
        Layout::Labels => config.node.group.name = Some(format!("group-{group}")),
    }
    config
}

fn add_pods(world: &World, layout: Layout) -> Vec<Arc<Machine>> {
    let add = |index| {
        let ordinal = index % REPLICAS;
        world.add_configured(pod_config(layout, index / REPLICAS, ordinal), ordinal == 0)
    };
    (0..SITES.len() * REPLICAS).map(add).collect()
}

/// Returns the hosts of each group.
fn groups(world: &World) -> BTreeMap<String, Vec<u32>> {
    let hosts = |members: Vec<Arc<Machine>>| members.iter().map(|it| it.host.0).collect();
    world.groups().into_iter().map(|(name, members)| (name, hosts(members))).collect()
}

async fn wait_for_both_groups(world: &World, context: &str) -> BTreeMap<String, Vec<u32>> {
    let check = || {
        world.check_settled()?;
        let mut found = Vec::from_iter(groups(world).into_values());
        found.sort();
        (found == [[0, 1, 2], [3, 4, 5]]).then_some(()).ok_or(format!("the groups are {found:?}"))
    };
    until(SETTLE_TIMEOUT, check).await.unwrap_or_else(|error| panic!("{context}: {error}"));
    groups(world)
}

/// Runs `scenario` on installed pods, in both layouts. It gets a description of the run for its messages.
fn with_pods(scenario: impl AsyncFn(&World, &[Arc<Machine>], &str)) {
    for seed in 0..number("NOMAD_SOAK").unwrap_or(1) {
        for layout in [Layout::Positions, Layout::Labels] {
            simulate(seed, async |world: World| {
                let (pods, context) =
                    (add_pods(&world, layout), format!("{layout:?}, seed {seed}"));
                start_all(&world, &pods).await;
                pods[0].init().await;
                let before = wait_for_both_groups(&world, &context).await;
                scenario(&world, &pods, &context).await;
                assert_eq!(wait_for_both_groups(&world, &context).await, before, "{context}");
            });
        }
    }
}

#[test]
fn no_restart_changes_the_groups() {
    with_pods(async |world, pods, context| {
        for down in
            [&pods[..1], &pods[REPLICAS..=REPLICAS], &[&pods[0], &pods[REPLICAS]].map(Arc::clone)]
        {
            down.iter().for_each(|pod| pod.kill());
            seconds(40).await;
            start_all(world, down).await;
            wait_for_both_groups(world, context).await;
        }
    });
}

#[test]
fn pod_without_its_volume_joins_its_own_group() {
    with_pods(async |world, pods, context| {
        // The address of a service may be stale for a while.
        for (pod, cut_off_secs) in [(&pods[0], 0), (&pods[REPLICAS], 20), (&pods[1], 20)] {
            let (predecessor, group) = (pod.id().unwrap().to_string(), pod.group().unwrap());
            pod.destroy();
            isolate(world, std::slice::from_ref(pod));
            pod.start().await;
            seconds(cut_off_secs).await;
            heal(world);
            let is_advised = || {
                let status = pod.read(|node| node.status()).unwrap();
                let command = format!("`nomad remove {predecessor}`");
                let names_command = status.warnings.iter().any(|it| it.contains(&command));
                (status.group.as_ref() == Some(&group.name) && names_command)
                    .then_some(())
                    .ok_or(format!("{:?} in {:?}", status.warnings, groups(world)))
            };
            until(SETTLE_TIMEOUT, is_advised).await.unwrap_or_else(|it| panic!("{context}: {it}"));
            assert!(
                pod.control(ControlRequest::RemovePeer { name: predecessor }).await,
                "{context}"
            );
            wait_for_both_groups(world, context).await;
        }
    });
}

#[test]
fn pods_that_cannot_reach_each_other_start_one_network() {
    simulate(1, async |world: World| {
        let pods = add_pods(&world, Layout::Positions);
        for (side, pod) in pods.iter().enumerate() {
            world.network.set_sides(pod.host, 1 << side);
        }
        start_all(&world, &pods).await;
        pods[0].init().await;
        seconds(35).await;
        assert_eq!(Vec::from_iter(groups(&world).into_values()), [[0]]);
        assert!(pods[0].is_ready() && !pods[1..].iter().any(|pod| pod.is_ready()));
        heal(&world);
        wait_for_both_groups(&world, "after the partition").await;
    });
}

#[test]
fn survivor_of_a_group_needs_no_init() {
    simulate(1, async |world: World| {
        let add = |ordinal| {
            let mut config = pod_config(Layout::Labels, 0, ordinal);
            config.group.quorum_loss_grace = Duration::from_secs(10);
            world.add_configured(config, false)
        };
        let pods = Vec::from_iter((0..REPLICAS).map(add));
        start_all(&world, &pods).await;
        pods[0].init().await;
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        pods[1..].iter().for_each(|pod| pod.destroy());
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        assert_eq!(pods[0].group().unwrap().count(), 1);
    });
}
