//! Partitions of any length, with restarts and removals, admit no loss at all.

use std::{ops::Range, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{config, first_starts::start_with_defaults, settle, start_all, start_network};
use crate::{
    Machine, World,
    fault_sim::{
        SETTLE_TIMEOUT, Summary, bank::Bank, check_seeds, clients::Clients, number,
        registers::Registers, returns::workload::retry, run_with, scenario::heal,
    },
    until,
};
use nomad_core::read::conflict::ConflictCause;
use nomad_service::{ServiceCall, ServiceError};

const ROUNDS: usize = 2;
/// The grace period of the members that do not forbid a split, in a mixed group.
const SHORT_GRACE: Duration = Duration::from_secs(8);
/// Longer than a lease, than the default grace period, and than the life of a routing table's dead entries.
const LONG_PARTITION_MS: Range<u64> = 320_000..700_000;
const SHORT_PARTITION_MS: Range<u64> = 0..40_000;
/// Time for which the clients run at the start and at the end of a partition.
const LOAD_MS: Range<u64> = 500..2_500;

/// Starts a group of which only the founder forbids a split.
async fn start_mixed_group(world: &World, size: usize) -> Result<(), String> {
    let founder = world.add_configured(config(size), false);
    founder.start().await;
    founder.init().await;
    settle(world, 1).await?;
    let mut others = config(size);
    others.group.quorum_loss_grace = SHORT_GRACE;
    let others = Vec::from_iter((1..size).map(|_| world.add_configured(others.clone(), false)));
    start_all(world, &others).await;
    settle(world, 1).await
}

async fn run_seed(seed: u64, world: World) -> Result<Summary, String> {
    let random = &world.random;
    let size = if random.chance(0.3) { 5 } else { 3 };
    let groups = if size == 3 && random.chance(0.25) { 2 } else { 1 };
    let is_mixed = groups == 1 && random.chance(0.4);
    if is_mixed {
        start_mixed_group(&world, size).await?;
    } else {
        let mut config = config(size);
        if random.chance(0.7) {
            config.group.remove_after = Duration::from_secs(6);
        }
        start_network(&world, &config, groups).await?;
    }
    let clients = Clients::new(&world);
    clients.count(if is_mixed {
        "mixed"
    } else if groups == 1 {
        "standalone"
    } else {
        "federated"
    });
    check_partitions(clients, seed % 5 == 1).await
}

/// One or two groups of two to five, with no setting but the bootstrap addresses and the size.
async fn run_default_seed(seed: u64, world: World) -> Result<Summary, String> {
    let size = 2 + world.random.below(4);
    let groups = if size == 3 && world.random.chance(0.4) { 2 } else { 1 };
    start_with_defaults(&world, size, groups).await?;
    check_partitions(Clients::new(&world), seed % 2 == 1).await
}

async fn check_partitions(clients: Arc<Clients>, has_long: bool) -> Result<Summary, String> {
    let world = clients.world.clone();
    let (registers, bank) = (Registers::start(&clients), Bank::start(&clients).await?);
    for round in 0..ROUNDS {
        let is_long = round == 0 && has_long;
        clients.count(if is_long { "long partition" } else { "partition" });
        partition(&clients, if is_long { LONG_PARTITION_MS } else { SHORT_PARTITION_MS }).await;
    }
    clients.stop().await;
    clients.result()?;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    registers.check().await?;
    bank.check().await?;
    // A removed member reports a commit that only it has accepted (transaction rule 14). No client was told of that commit.
    let abandoned = bank.abandoned_writes().await?;
    for (name, members) in world.groups() {
        let lost =
            retry("the lost-and-found", async || members[0].operate(lost_and_found).await).await?;
        let forced = members[0].group().unwrap().forced;
        let is_rolled_back = lost.iter().all(|(_, cause)| *cause == ConflictCause::RolledBack);
        if !is_rolled_back || lost.len() > abandoned || forced > 0 {
            return Err(format!(
                "{name} has forced {forced} changes, and its lost-and-found has {lost:?}"
            ));
        }
    }
    clients.result()?;
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

async fn lost_and_found(
    mut call: ServiceCall,
) -> Result<Vec<(String, ConflictCause)>, ServiceError> {
    let page = call.admin().conflicts(None, 1_000).await?;
    Ok(page.items.into_iter().map(|(_, it)| (it.id.to_string(), it.cause)).collect())
}

/// Divides the machines into up to three sides, which may overlap, and heals the network again.
async fn partition(clients: &Clients, length_ms: Range<u64>) {
    let (world, random) = (&clients.world, &clients.world.random);
    let machines = random.sample(world.machines(), usize::MAX);
    for (index, machine) in machines.iter().enumerate() {
        let sides =
            [1, 2].get(index).unwrap_or_else(|| random.pick(&[1, 1, 1, 2, 2, 3, 4]).unwrap());
        world.network.set_sides(machine.host, *sides);
    }
    sleep(random.millis(LOAD_MS)).await;
    let paused = clients.pause().await;
    if random.chance(0.4) {
        clients.count("restart");
        restart(world, random.pick(&machines).unwrap()).await;
    }
    sleep(random.millis(length_ms)).await;
    drop(paused);
    sleep(random.millis(LOAD_MS)).await;
    heal(world);
    // The next partition may find a removed member that is searching for its group.
    sleep(random.millis(0..6_000)).await;
}

async fn restart(world: &World, machine: &Arc<Machine>) {
    match world.random.chance(0.5) {
        true => machine.kill(),
        false => machine.power_off(),
    }
    machine.start().await;
}

#[test]
fn default_settings_lose_nothing_in_partitions() {
    let seeds = if number("NOMAD_LONG").is_some() { 8 } else { 1 };
    let counts = check_seeds(seeds, |seed| run_with(seed, run_default_seed));
    assert!(counts.contains_key("succeeded"), "the checks had nothing to check");
}

#[test]
fn partitions_of_any_length_lose_nothing() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 16 } else { 1 }, |seed| run_with(seed, run_seed));
    assert!(counts.contains_key("succeeded"), "the checks had nothing to check");
    if is_long && number("NOMAD_SEED").is_none() {
        let kinds =
            ["mixed", "standalone", "federated", "long partition", "restart", "unavailable"];
        let missing = Vec::from_iter(kinds.iter().filter(|kind| !counts.contains_key(*kind)));
        assert!(missing.is_empty(), "no seed has had {missing:?}");
    }
}
