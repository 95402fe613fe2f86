//! Groups of a chosen shape, whose timeouts are seconds rather than minutes.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use crate::{
    Machine, World, base_config,
    fault_sim::scenario::{Group, seconds},
    network::HostId,
    until,
};
use nomad_config::Config;
use nomad_core::{group::table::GroupTable, model::object::ObjectId, register::is_replica};

/// The sides of a partition. Every machine starts on the main one.
pub const MAIN_SIDE: u8 = 1;
pub const CUT_SIDE: u8 = 2;
const FOUNDING_SIDE: u8 = 4;
/// The interval of anti-entropy, and of the collection of tombstones.
pub const REPAIR_INTERVAL: Duration = Duration::from_secs(3);
/// Time for anything that needs no operator. It covers several of the product's fixed delays.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(150);
/// Every node bootstraps from the first hosts. At most two machines are away at a time.
const BOOTSTRAP_HOSTS: u32 = 3;

#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub size: usize,
    pub capacity: usize,
    pub is_permanent: bool,
}

impl Shape {
    /// Returns a provisional group without a free slot.
    pub const fn full(size: usize) -> Self {
        Self { size, capacity: size, is_permanent: false }
    }
}

fn config(capacity: usize) -> Config {
    let mut config = base_config();
    config.node.max_peers = capacity;
    // Otherwise a lone permanent super-peer takes over another group.
    config.node.group.voronoi_grouping = true;
    config.group.remove_after = Duration::from_secs(6);
    config.group.quorum_loss_grace = Duration::from_secs(10);
    config.bootstrap.discovery_window = Duration::from_secs(2);
    config.bootstrap.provisional_poll_interval = Duration::from_secs(3);
    config.schedule.health_check = Duration::from_secs(2);
    config.schedule.repair = REPAIR_INTERVAL;
    config.limits.request_timeout = Duration::from_secs(3);
    config
}

/// Adds a machine that knows `contact`, besides the first hosts.
fn add(world: &World, capacity: usize, is_permanent: bool, contact: HostId) -> Arc<Machine> {
    let mut config = config(capacity);
    let hosts = (0..BOOTSTRAP_HOSTS).map(HostId).filter(|host| *host != contact).chain([contact]);
    let port = config.node.ports.overlay;
    config.bootstrap.peers = hosts.map(|host| format!("{}:{port}", host.ip())).collect();
    world.add_configured(config, is_permanent)
}

pub fn set_sides(world: &World, machines: &[Arc<Machine>], sides: u8) {
    machines.iter().for_each(|machine| world.network.set_sides(machine.host, sides));
}

pub async fn start(machines: &[Arc<Machine>]) {
    join_all(machines.iter().map(|machine| machine.start())).await;
}

pub async fn wait_until(failure: &str, is_true: impl Fn() -> bool) -> Result<(), String> {
    until(WAIT_TIMEOUT, || is_true().then_some(()).ok_or_else(|| failure.to_owned())).await
}

/// Starts a standalone group out of reach of all other nodes, and then connects it to them.
pub async fn found_group(world: &World, shape: Shape) -> Result<Group, String> {
    let group = found_apart(world, shape).await?;
    set_sides(world, &group.members, MAIN_SIDE);
    Ok(group)
}

/// Starts a standalone group out of reach of all other nodes.
pub async fn found_apart(world: &World, shape: Shape) -> Result<Group, String> {
    let founder = HostId(world.machines().len() as u32);
    let members: Vec<_> = (0..shape.size)
        .map(|index| add(world, shape.capacity, shape.is_permanent && index == 0, founder))
        .collect();
    set_sides(world, &members, FOUNDING_SIDE);
    members[0].start().await;
    members[0].init().await;
    wait_until("no group is founded", || members[0].is_ready()).await?;
    start(&members).await;
    wait_until("the new group is incomplete", || form_a_group(&members)).await?;
    let name = members[0].group().unwrap().name.clone();
    Ok(Group { name, site: members[0].config.node.position, members })
}

/// Starts new nodes, which search for a group with a free slot.
pub async fn start_new_nodes(
    world: &World,
    count: usize,
    contact: &Machine,
) -> Result<Vec<Arc<Machine>>, String> {
    let capacity = contact.config.node.max_peers;
    let machines: Vec<_> = (0..count).map(|_| add(world, capacity, false, contact.host)).collect();
    set_sides(world, &machines, MAIN_SIDE);
    start(&machines).await;
    wait_until("a new node is not ready", || machines.iter().all(|it| it.is_ready())).await?;
    Ok(machines)
}

/// Returns whether these nodes, and no others, are the ready members of one stable group.
pub fn form_a_group(machines: &[Arc<Machine>]) -> bool {
    let is_exact = |table: Arc<GroupTable>| {
        table.count() as usize == machines.len()
            && table.change_in_progress().is_none()
            && machines.iter().all(|machine| is_member(machine, &table))
    };
    machines.iter().all(|machine| machine.is_ready() && machine.group().is_some_and(is_exact))
}

pub fn is_member(machine: &Machine, table: &GroupTable) -> bool {
    machine.id().is_some_and(|id| table.entries.contains_key(&id))
}

pub fn has_left(machine: &Machine, group: &str) -> bool {
    machine.group().is_some_and(|table| table.name != group)
}

pub fn has_outbox_entries(machine: &Machine) -> bool {
    machine.read(|node| (node.backend().store_stats)().1.outbox_entries > 0) == Some(true)
}

/// Returns how many of the machines are replicas of an object in a group.
pub fn replicas_among(machines: &[Arc<Machine>], id: &str, table: &GroupTable) -> usize {
    let id = ObjectId::parse(id).unwrap();
    machines.iter().filter(|it| is_replica(it.id().unwrap(), &id, table.configuration())).count()
}

/// Waits until the network has settled, and every outbox has been empty for two checks in a row.
pub async fn settle(world: &World) -> Result<(), String> {
    let check = || {
        world.check_settled()?;
        match world.running().iter().find(|it| has_outbox_entries(it)) {
            Some(machine) => Err(format!("the outbox of {} is not empty", machine.host)),
            None => Ok(()),
        }
    };
    // A node is ready before it has filled its outbox with the replicas of a former membership.
    until(WAIT_TIMEOUT, check).await?;
    seconds(1).await;
    until(WAIT_TIMEOUT, check).await
}
