//! An operator follows the advice of the status and of the errors, with the production preset.

mod commands;
mod episodes;
mod oracle;
mod routine;
mod schedules;

use std::{sync::Arc, time::Duration};

use super::{SETTLE_TIMEOUT, scenario::Group};
use crate::{Machine, World, base_config, until};
use nomad_core::world::Position;

const SITES: [Position; 3] =
    [Position { x: 1.0, y: 1.0 }, Position { x: 9.0, y: 1.0 }, Position { x: 5.0, y: 9.0 }];
/// A group of this size is full.
const GROUP_SIZE_MAX: usize = 3;

/// Starts an empty node, which bootstraps from all that run.
async fn start_node(world: &World, site: Position, is_permanent: bool) -> Arc<Machine> {
    let mut config = base_config();
    config.bootstrap.require_init = true;
    config.group.remove_after = Duration::from_secs(86_400);
    (config.node.max_peers, config.node.group.voronoi_grouping) = (GROUP_SIZE_MAX, true);
    config.node.name = Some(format!("node-{}", world.machines().len()));
    let machine = world.add(&config, site, is_permanent, &world.running());
    machine.start().await;
    machine
}

/// Starts groups of these sizes, each with a permanent super-peer as its first member. The first group is the root.
async fn start_groups(world: &World, sizes: &[usize]) -> Result<Vec<Group>, String> {
    let mut groups = Vec::new();
    for site in SITES.into_iter().take(sizes.len()) {
        let founder = start_node(world, site, true).await;
        if groups.is_empty() {
            founder.init().await;
        }
        until(SETTLE_TIMEOUT, || world.check_settled()).await?;
        let name = founder.group().unwrap().name.clone();
        groups.push(Group { name, site, members: vec![founder] });
    }
    for (group, size) in groups.iter_mut().zip(sizes) {
        for _ in 1..*size {
            group.members.push(start_node(world, group.site, false).await);
        }
    }
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    let mut actual = world.groups();
    for group in &mut groups {
        group.members = actual.remove(&group.name).ok_or("a group has ended")?;
    }
    Ok(groups)
}

fn name_of(machine: &Machine) -> &str {
    machine.config.node.name.as_deref().unwrap()
}
