//! Starts the network of a seed.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::SETTLE_TIMEOUT;
use crate::{Machine, Random, World, base_config, until};
use nomad_config::{BalanceMode, Config};
use nomad_core::world::Position;

const BALANCE_AFTER: Duration = Duration::from_secs(1);

/// The default world is 10 by 10.
pub fn random_position(random: &Random) -> Position {
    Position { x: 10.0 * random.fraction(), y: 10.0 * random.fraction() }
}

/// Starts 3 to 6 groups of 3 to 5 nodes, and returns their configuration once they have settled.
pub async fn start_network(world: &World) -> Result<Config, String> {
    start_network_with(world, |_| {}).await
}

/// Like [`start_network`], with a change of the configuration.
pub async fn start_network_with(
    world: &World,
    configure: fn(&mut Config),
) -> Result<Config, String> {
    let random = &world.random;
    // Small networks are quicker, and so get more of the seeds.
    let up_to = |limit| random.below(limit).min(random.below(limit));
    let (groups, size) = (3 + up_to(4), 3 + up_to(3));
    let mut config = base_config();
    configure(&mut config);
    config.group.remove_after = Duration::from_secs([10, 30, 300][random.below(3)]);
    config.node.storage.replication_factor = if random.chance(0.2) { size } else { 3 };
    config.node.max_peers = size;
    if random.chance(0.5) {
        // With so few objects, the balancer makes new plans throughout.
        (config.node.group.pinned, config.network.balance) = (Some(false), BalanceMode::All);
        (config.network.balance_objects, config.network.balance_operations) = (2, 1);
        (config.network.balance_after, config.spatial.settle_after) =
            (BALANCE_AFTER, BALANCE_AFTER);
    }
    if random.chance(0.3) {
        start_at_once(world, &config, groups * size).await;
    } else {
        // A free slot lets nodes migrate.
        (config.node.max_peers, config.node.group.voronoi_grouping) = (size + 1, true);
        start_in_order(world, &config, groups, size).await?;
    }
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    tracing::info!(target: "nomad_simulation", groups, size, "the network has settled");
    Ok(config)
}

async fn start_at_once(world: &World, config: &Config, count: usize) {
    for _ in 0..count {
        let known: Vec<_> = world.machines().into_iter().take(2).collect();
        world.add(config, random_position(&world.random), false, &known);
    }
    start_all(world, &world.machines()).await;
}

/// Starts nodes within a second, in random order.
pub async fn start_all(world: &World, machines: &[Arc<Machine>]) {
    let start = async |machine: &Arc<Machine>| {
        sleep(world.random.millis(0..1_000)).await;
        machine.start().await;
    };
    join_all(machines.iter().map(start)).await;
}

/// Like [`start_at_sites`], at random sites.
pub async fn start_in_order(
    world: &World,
    config: &Config,
    groups: usize,
    size: usize,
) -> Result<(), String> {
    let sites: Vec<_> = (0..groups).map(|_| random_position(&world.random)).collect();
    start_at_sites(world, config, &sites, size).await
}

/// Starts a permanent super-peer for each group, and then the members at its site.
pub async fn start_at_sites(
    world: &World,
    config: &Config,
    sites: &[Position],
    size: usize,
) -> Result<(), String> {
    for site in sites {
        world.add(config, *site, true, &world.machines()).start().await;
    }
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    let founders = world.machines();
    for site in sites.iter().cycle().take(sites.len() * (size - 1)) {
        world.add(config, *site, false, &world.random.sample(founders.clone(), 2)).start().await;
    }
    Ok(())
}
