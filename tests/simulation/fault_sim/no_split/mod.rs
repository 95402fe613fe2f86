//! Networks whose `group.quorumLossGrace` is `never` (rules 31 to 33).

mod first_starts;
mod partitions;
mod recoveries;
mod schedules;

use std::{sync::Arc, time::Duration};

use super::{SETTLE_TIMEOUT, setup::start_all};
use crate::{Machine, World, base_config, network::HostId, until};
use nomad_config::Config;

/// Every node bootstraps from this many of the first hosts.
const BOOTSTRAP_HOSTS: u32 = 5;

fn config(group_size: usize) -> Config {
    let mut config = base_config();
    config.node.max_peers = group_size;
    config.bootstrap.require_init = true;
    config.group.remove_after = Duration::from_secs(86_400);
    config.bootstrap.discovery_window = Duration::from_secs(2);
    config.bootstrap.provisional_poll_interval = Duration::from_secs(3);
    config.limits.request_timeout = Duration::from_secs(3);
    let port = config.node.ports.overlay;
    config.bootstrap.peers =
        (0..BOOTSTRAP_HOSTS).map(|host| format!("{}:{port}", HostId(host).ip())).collect();
    config
}

/// Starts all nodes at once, lets one found the network, and waits until it has `groups` full groups.
async fn start_network(
    world: &World,
    config: &Config,
    groups: usize,
) -> Result<Vec<Arc<Machine>>, String> {
    let count = groups * config.node.max_peers;
    let machines = Vec::from_iter((0..count).map(|_| world.add_configured(config.clone(), false)));
    start_all(world, &machines).await;
    machines[world.random.below(count)].init().await;
    settle(world, groups).await?;
    Ok(machines)
}

async fn settle(world: &World, groups: usize) -> Result<(), String> {
    let check = || {
        world.check_settled()?;
        let found = world.groups().len();
        (found == groups).then_some(()).ok_or(format!("there are {found} groups"))
    };
    until(SETTLE_TIMEOUT, check).await
}
