//! Networks of 9 to 30 nodes under random faults, while clients check the guarantees.

mod adoption;
mod balance;
mod bank;
mod capacity;
mod clients;
mod creates;
mod crossings;
mod drains;
mod empty_groups;
mod fast_writes;
mod full_holders;
mod heartbeats;
mod history;
mod history_searches;
mod injector;
mod isolated_member;
mod join;
mod leaving_reads;
mod losses;
mod no_split;
mod operations;
mod operator;
mod phones;
mod pods;
mod presence;
mod refreshes;
mod registers;
mod reports;
mod resends;
mod restarts;
mod retention;
mod returns;
mod salvage;
pub(crate) mod scenario;
mod searches;
mod setup;
mod silence;
mod speed;
mod starts;
mod tracking_changes;
mod transfers;
mod vehicles;
mod visibility;
mod visits;
mod watchers;
mod zones;

use std::{collections::BTreeMap, num::NonZero, panic, thread, time::Duration};

use parking_lot::Mutex;
use rand::{TryRng as _, rngs::SysRng};

use self::{
    bank::Bank, clients::Clients, creates::Creates, injector::Injector, registers::Registers,
    vehicles::Vehicles, watchers::Watchers,
};
use crate::{World, network::Conditions, until};
use nomad_oracles::linearizability;
use nomad_ports::{
    Holders as _,
    planted::{self, PlantedBug},
};
use nomad_runtime::trace_recorder::{TraceFilter, TraceRecord};

/// Time for which faults are injected.
const FAULTS_DURATION: Duration = Duration::from_secs(25);
/// Time that a network without faults has to settle.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
/// A node that may be partitioned waits five minutes before it evicts a peer.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(420);

/// What a run has done.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub digest: u64,
    /// The number of faults and of responses, by kind.
    pub counts: BTreeMap<&'static str, u64>,
}

fn run_seed(seed: u64) -> Result<Summary, String> {
    run_with(seed, scenario)
}

fn run_with(
    seed: u64,
    scenario: impl AsyncFnOnce(u64, World) -> Result<Summary, String> + panic::UnwindSafe,
) -> Result<Summary, String> {
    let side_ms = [0.0, 4.0, 20.0, 80.0][seed as usize % 4];
    let conditions = Conditions { base_ms: 1.0, side_ms, jitter: 0.5, loss: 0.0 };
    let main = async |world: World| {
        scenario(seed, world.clone()).await.inspect_err(|_| print_messages(&world))
    };
    let result = panic::catch_unwind(|| crate::run(seed, conditions, main));
    result.unwrap_or_else(|_| Err("it has panicked".to_owned()))
}

async fn scenario(seed: u64, world: World) -> Result<Summary, String> {
    let config = setup::start_network(&world).await?;
    let clients = Clients::new(&world);
    let (registers, bank) = (Registers::start(&clients), Bank::start(&clients).await?);
    let (creates, watchers) = (Creates::start(&clients).await?, Watchers::start(&clients));
    let vehicles = Vehicles::start(&clients);
    Injector::new(&clients, &creates, config).run(seed, FAULTS_DURATION).await?;
    clients.stop().await;
    clients.result()?;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    registers.check().await?;
    bank.check().await?;
    creates.check().await?;
    vehicles.check().await?;
    watchers.check().await?;
    until(EVICTION_TIMEOUT, || check_evicted(&world)).await?;
    clients.result()?;
    let table = world.running().first().and_then(|machine| machine.network_table());
    if table.is_some_and(|table| table.live_groups().any(|(_, it)| it.assignment.is_some())) {
        clients.count("balanced");
    }
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

/// Only the even seeds lose nodes and groups for good.
async fn trigger_scenario(seed: u64, world: World) -> Result<Summary, String> {
    let config = setup::start_network(&world).await?;
    let (clients, has_losses) = (Clients::new(&world), seed.is_multiple_of(2));
    let (creates, visits) =
        (Creates::start(&clients).await?, visits::Visits::start(&clients, !has_losses).await?);
    let injector = Injector::new(&clients, &creates, config);
    match has_losses {
        true => injector.run(seed, FAULTS_DURATION).await?,
        false => injector.run_rounds(FAULTS_DURATION).await,
    }
    clients.stop().await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    visits.check().await?;
    clients.result()?;
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

/// Prints the last messages about the object that `NOMAD_OBJECT` names, at each node.
fn print_messages(world: &World) {
    let Ok(object) = std::env::var("NOMAD_OBJECT") else { return };
    let filter = TraceFilter { object: Some(object), ..TraceFilter::default() };
    for machine in world.running() {
        let find =
            |node: &nomad_node::Node| node.backend().service.system.recorder.find(&filter, 100);
        for TraceRecord { at, to, kind, outcome, detail, .. } in
            machine.read(find).into_iter().flatten()
        {
            println!(
                "{} {at:?} {to} {kind} {outcome:?} {}",
                machine.host,
                detail.unwrap_or_default()
            );
        }
    }
}

/// Checks that no routing table has a dead node.
fn check_evicted(world: &World) -> Result<(), String> {
    for dead in world.machines().iter().filter(|machine| !machine.is_running()) {
        let knows = |node: &nomad_node::Node| {
            node.overlay().known_peers().borrow().contains(dead.id().unwrap())
        };
        if let Some(machine) = world.running().iter().find(|it| it.read(knows) == Some(true)) {
            return Err(format!("{} has not evicted the dead {}", machine.host, dead.host));
        }
    }
    Ok(())
}

pub(crate) fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Runs seeds on all cores, and returns the sums of their counts.
pub(crate) fn check_seeds(
    count: u64,
    run_seed: fn(u64) -> Result<Summary, String>,
) -> BTreeMap<&'static str, u64> {
    nomad_oracles::assert_test_is_listed();
    let seeds: Vec<_> = match (number("NOMAD_SEED"), number("NOMAD_SOAK")) {
        (Some(first), count) => (0..count.unwrap_or(1)).map(|n| first.wrapping_add(n)).collect(),
        (_, Some(count)) => (0..count).map(|_| SysRng.try_next_u64().unwrap()).collect(),
        _ => (0..count).collect(),
    };
    let (seeds, results) = (Mutex::new(seeds.into_iter()), Mutex::new(Vec::new()));
    let next = || seeds.lock().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let result =
                        run_seed(seed).inspect_err(|error| println!("NOMAD_SEED={seed}: {error}"));
                    results.lock().push(result.map_err(|error| (seed, error)));
                }
            });
        }
    });
    let (results, mut counts) = (results.into_inner(), BTreeMap::new());
    for (kind, count) in results.iter().flatten().flat_map(|summary| &summary.counts) {
        *counts.entry(*kind).or_default() += count;
    }
    println!("{} seeds: {counts:?}", results.len());
    let failed: BTreeMap<_, _> = results.into_iter().filter_map(Result::err).collect();
    let describe = |(seed, error): (&u64, &String)| {
        format!("\nNOMAD_SEED={seed}: {}", error.lines().next().unwrap_or_default())
    };
    let list: String = failed.iter().map(describe).collect();
    assert!(failed.is_empty(), "{} seeds fail:{list}", failed.len());
    counts
}

#[test]
fn guarantees_hold_under_random_faults() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 24 } else { 2 }, run_seed);
    assert!(
        counts.get("succeeded") > counts.get("unavailable"),
        "the checks had too little to check"
    );
    if is_long {
        let missing: Vec<_> =
            injector::KINDS.iter().filter(|kind| !counts.contains_key(*kind)).collect();
        assert!(missing.is_empty(), "no seed has injected {missing:?}");
        assert!(counts.contains_key("balanced"), "no seed has made a plan");
        assert!(counts.contains_key("write beside a backlog"), "no seed has checked a backlog");
    }
}

#[test]
fn events_of_a_trigger_match_the_moves_under_random_faults() {
    let count = if number("NOMAD_LONG").is_some() { 8 } else { 2 };
    let counts = check_seeds(count, |seed| run_with(seed, trigger_scenario));
    assert!(
        counts.contains_key("exit") && counts.contains_key("duplicate"),
        "the checks had too little to check"
    );
}

#[test]
fn long_seed_gives_the_same_run_twice() {
    if nomad_doubles::skip_long() {
        return;
    }
    let first = run_seed(1).unwrap();
    // Another thread has other hash keys and thread-local caches.
    assert_eq!(thread::spawn(|| run_seed(1)).join().unwrap().unwrap(), first);
}

/// Checks that one of twelve seeds finds a bug, with a message that contains one of `symptoms`. Any change
/// of the nodes changes all runs, so `first_seed` only saves time. `NOMAD_SEED` replaces it.
fn check_is_caught(bug: PlantedBug, first_seed: u64, symptoms: &[&str]) {
    if !planted::IS_AVAILABLE {
        return nomad_doubles::skip_test("a release build has no planted bugs");
    }
    let first_seed = number("NOMAD_SEED").unwrap_or(first_seed);
    planted::plant(Some(bug));
    let failure = (first_seed..first_seed + 12)
        .find_map(|seed| run_seed(seed).err().map(|error| (seed, error)));
    planted::plant(None);
    let (seed, error) = failure.expect("a seed finds the bug");
    println!("seed {seed}: {error}");
    assert!(symptoms.iter().any(|symptom| error.contains(symptom)), "{error}");
}

#[test]
fn long_dropped_waiter_reported_as_unavailable_is_caught() {
    if nomad_doubles::skip_long() {
        return;
    }
    check_is_caught(
        PlantedBug::DroppedWaiterIsUnavailable,
        2,
        &["was refused, but", "not linearizable"],
    );
}

#[test]
fn long_restarted_node_that_forgets_groups_is_caught() {
    if nomad_doubles::skip_long() {
        return;
    }
    check_is_caught(PlantedBug::RestartForgetsGroups, 3, &["is called complete, but"]);
}

#[test]
fn long_dead_peer_that_is_never_evicted_is_caught() {
    if nomad_doubles::skip_long() {
        return;
    }
    check_is_caught(PlantedBug::DeadPeersStay, 24, &["has not evicted"]);
}
