//! Fault-injection tests on five real processes under load. Clients of every kind use every API
//! while members are killed, paused, wiped, added, removed and partitioned, their actors are killed
//! and their clocks jump. Every response is recorded and checked at the end.
//!
//! The suite takes about a minute. `NOMAD_SOAK` runs each test for ten minutes,
//! `NOMAD_FAULT_SECONDS` for that many seconds. `NOMAD_SEED` repeats the random choices of a run,
//! but not its timing.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod actors;
mod checker;
mod clients;
mod clock;
mod entry;
mod faults;
mod final_checks;
mod histories;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use clients::Workload;
use clock::Clocks;
use faults::{FAULTS, Fault, FaultInjector};
use final_checks::check_final_state;
use nomad_oracles::linearizability;
use nomad_test_support as support;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use support::{
    cluster::{CONVERGE_TIMEOUT, Cluster, Role},
    eventually, fault_time, instant_now,
    netns::Lab,
    report, seed, soak,
};

const MEMBERS: usize = 5;

/// Numbers of safe, fast and mixed clients.
const CLIENTS: [usize; 3] = [6, 4, 2];

/// Latency bound for a safe operation that fails while one node is killed.
const FAILED_MAX: Duration = Duration::from_secs(2);

/// These tests run one at a time: a small machine is too slow for two.
static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A cluster that repairs, cleans up and removes dead members within seconds. Its request timeout
/// is shorter than the clients'.
fn cluster_with_short_timers() -> Cluster {
    Cluster::new()
        .env("NODE_MAXPEERS", 8)
        .env("LIMITS_REQUESTTIMEOUT", "5s")
        .env("SCHEDULE_REPAIR", "3s")
        .env("SCHEDULE_DBCLEANUP", "1s")
        .env("SCHEDULE_LEDGERCLEANUP", "1s")
        .env("GROUP_REMOVEAFTER", "10s")
        .env("DEBUG_ALLOWKILL", true)
}

/// Starts clients on a healthy group, and returns the fault injector and the workload.
async fn start_under_load(
    cluster: Cluster,
    seed: u64,
    clients: [usize; 3],
) -> (FaultInjector, Arc<Workload>) {
    let workload = Workload::new();
    workload.addresses.update(&cluster);
    let tasks = clients::start(&workload, seed, clients);
    let rng = SmallRng::seed_from_u64(seed);
    let injector = FaultInjector::new(cluster, Arc::clone(&workload), rng, tasks);
    injector.write_probes().await;
    (injector, workload)
}

/// Waits for `count` more responses.
async fn wait_for_responses(workload: &Workload, count: u64) {
    let target = workload.acks() + count;
    eventually("more responses", CONVERGE_TIMEOUT, async || {
        (workload.acks() >= target).then_some(())
    })
    .await;
}

/// Stops faults and clients, waits until the group is healthy, and checks everything.
async fn heal_and_check(injector: FaultInjector, workload: &Workload, seed: u64) {
    let (cluster, factor) = injector.stop_faults_and_heal().await;
    check_final_state(&cluster, workload, seed, factor).await;
}

/// Safe operations are linearizable per object under crashes, partitions, clock jumps, joins,
/// leaves and migrations. Fast writes converge to the newest, and no deleted object is resurrected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_safe_operations_are_linearizable_under_faults() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers();
    cluster.add_group(Role::SuperPeer, MEMBERS).await;
    let (mut injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    injector.inject_faults(&FAULTS, fault_time(40)).await;
    heal_and_check(injector, &workload, seed).await;
}

/// Linearizability while the network is split in two, or a host is cut off from all others or from
/// one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_safe_operations_are_linearizable_under_partitions() {
    if crate::support::skip_long() {
        return;
    }
    let test = "long_promise_safe_operations_are_linearizable_under_partitions";
    let Some(lab) = Lab::new(test) else { return };
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let (left, right) = (lab.switch("left"), lab.switch("right"));
    let trunk = lab.trunk(&left, &right);
    let mut hosts: Vec<_> = [1, 2].map(|number| lab.host(&right, number)).into();
    hosts.extend([3, 4, 5].map(|number| lab.host(&left, number)));
    let mut cluster = cluster_with_short_timers().env("GROUP_REMOVEAFTER", "60s");
    let builders = hosts.iter().map(|host| {
        let builder = cluster.builder_without_bootstrap().env("BOOTSTRAP_MDNS", true);
        builder.netns(&host.netns).env("NODE_LISTEN", host.address)
    });
    let builders: Vec<_> = builders.collect();
    let (first, others) = builders.split_at(1);
    cluster.add_all(first.iter().cloned()).await;
    cluster.add_all(others.iter().cloned()).await;
    cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT * 2).await;
    let (mut injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    let mut rng = SmallRng::seed_from_u64(seed ^ 7);
    let end = workload.histories.now() + u64::try_from(fault_time(20).as_nanos()).unwrap();
    while workload.histories.now() < end {
        let (one, distance) = (rng.random_range(0..MEMBERS), rng.random_range(1..MEMBERS));
        let other = (one + distance) % MEMBERS;
        let seconds = Duration::from_millis(rng.random_range(500..7_000));
        let what = rng.random_range(0..4);
        eprintln!("{what}: of {one} and {other} for {seconds:?}");
        match what {
            0 | 1 => trunk.cut(),
            2 => hosts[one].cut(),
            _ => hosts[one].cut_from(&hosts[other]),
        }
        tokio::time::sleep(seconds).await;
        match what {
            0 | 1 => trunk.heal(),
            2 => hosts[one].heal(),
            _ => hosts[one].heal_to(&hosts[other]),
        }
        if rng.random_ratio(1, 3) {
            injector.inject_one(&[Fault::Kill, Fault::Pause]).await;
        }
        tokio::time::sleep(Duration::from_millis(rng.random_range(500..4_000))).await;
    }
    heal_and_check(injector, &workload, seed).await;
}

/// Linearizability while members are rolled back and cloned.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_safe_operations_are_linearizable_while_disks_are_copied() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers();
    cluster.add_group(Role::SuperPeer, MEMBERS).await;
    let (mut injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    injector.inject_one(&[Fault::RunClone]).await;
    injector.inject_one(&[Fault::Rollback]).await;
    let faults = [Fault::RunClone, Fault::Rollback, Fault::Kill, Fault::KillSuperPeer];
    injector.inject_faults(&faults, fault_time(1)).await;
    heal_and_check(injector, &workload, seed).await;
}

/// Linearizability while every actor of a super-peer and of a peer is killed in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_killing_each_actor_under_load_loses_nothing() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers();
    cluster.add_group(Role::SuperPeer, 3).await;
    let (injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    for number in if soak() { vec![0, 1, 2] } else { vec![0, 2] } {
        let node = injector.cluster.node(number);
        let names = actors::names(node).await;
        report(&format!("actors of node {number} that are killed: {names:?}"));
        for name in &names {
            actors::kill(node, name).await;
            wait_for_responses(&workload, 30).await;
        }
    }
    heal_and_check(injector, &workload, seed).await;
}

/// Linearizability while wall clocks jump forwards and backwards by seconds to hours. Only versions
/// order the fast writes of different nodes here, so the fast clients, which do not track versions,
/// are left out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_promise_safe_operations_are_linearizable_while_clocks_jump() {
    if crate::support::skip_long() {
        return;
    }
    let Some(clocks) = Clocks::new() else { return };
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers();
    for number in 0..MEMBERS {
        let role = if number == 0 { Role::SuperPeer } else { Role::Peer };
        let builder = clocks.with_clock(number, cluster.builder(role));
        cluster.add_all([builder]).await;
    }
    cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT * 2).await;
    assert_clock_moves(&cluster, &clocks).await;
    let (mut injector, workload) = start_under_load(cluster, seed, [6, 0, 4]).await;
    let mut rng = SmallRng::seed_from_u64(seed ^ 11);
    let end = workload.histories.now() + u64::try_from(fault_time(20).as_nanos()).unwrap();
    let mut number = 0;
    while workload.histories.now() < end {
        // Skew one clock at a time: with a wrong majority, the wrong clocks cannot be identified.
        clocks.set(number, 0);
        number = rng.random_range(0..MEMBERS);
        let distance = [1, 30, 3_600, 86_400][rng.random_range(0..4)];
        let seconds = rng.random_range(-distance..=distance);
        eprintln!("the clock of node {number} is {seconds:+} s from the right time");
        clocks.set(number, seconds);
        tokio::time::sleep(Duration::from_millis(rng.random_range(100..1_500))).await;
        if rng.random_ratio(1, 8) {
            injector.inject_one(&[Fault::Kill]).await;
        }
    }
    (0..MEMBERS).for_each(|number| clocks.set(number, 0));
    heal_and_check(injector, &workload, seed).await;
}

/// Asserts that the fake clock takes effect: the node detects the skew.
async fn assert_clock_moves(cluster: &Cluster, clocks: &Clocks) {
    clocks.set(1, 7_200);
    let http = cluster.node(1).http();
    eventually("the moved clock", CONVERGE_TIMEOUT, async || {
        let metrics = http.get("/metrics").await.page(200).text();
        let ahead =
            metrics.lines().find_map(|line| line.strip_prefix("nomad_clock_ahead_seconds "));
        (ahead?.parse::<f64>().unwrap() > 7_000.0).then_some(())
    })
    .await;
    clocks.set(1, 0);
    cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT).await;
}

/// Measures this process's scheduling delay under CPU contention.
struct SchedulingLag(Arc<AtomicU64>);

impl SchedulingLag {
    const STEP: Duration = Duration::from_millis(10);

    /// Measures until the result is dropped.
    fn begin() -> Self {
        let longest = Arc::new(AtomicU64::new(0));
        let watched = Arc::downgrade(&longest);
        tokio::spawn(async move {
            while let Some(longest) = watched.upgrade() {
                let slept = instant_now();
                tokio::time::sleep(Self::STEP).await;
                let late = slept.elapsed().saturating_sub(Self::STEP);
                longest.fetch_max(late.as_millis() as u64, Relaxed);
            }
        });
        Self(longest)
    }

    fn longest(&self) -> Duration {
        Duration::from_millis(self.0.load(Relaxed))
    }
}

/// Goal: losing any one node delays requests by at most two seconds and has no other effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_killing_one_node_under_load_bounds_latency() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers().env("GROUP_REMOVEAFTER", "120s");
    cluster.add_group(Role::Peer, MEMBERS).await;
    let (mut injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    let lag = SchedulingLag::begin();
    wait_for_responses(&workload, 200).await;
    for victim in 0..MEMBERS {
        injector.cluster.kill_9(victim);
        wait_for_responses(&workload, 200).await;
        injector.cluster.start([victim]).await;
        workload.addresses.update(&injector.cluster);
        injector.cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT).await;
    }
    let timings = workload.histories.timings();
    let safe = || timings.iter().filter(|timing| timing.is_safe);
    let longest = |failed| safe().filter(|t| t.failed == failed).map(|t| t.duration).max();
    let (failed, done) = (longest(true).unwrap_or_default(), longest(false).unwrap_or_default());
    report(&format!(
        "each of five killed in turn: {} safe operations, {} failed; the longest that failed took {failed:?}, the longest that succeeded {done:?}",
        safe().count(),
        safe().filter(|timing| timing.failed).count(),
    ));
    heal_and_check(injector, &workload, seed).await;
    // The nodes suffer the same scheduling delay as this process, and each response involves
    // several nodes.
    let limit = FAILED_MAX + 4 * lag.longest();
    assert!(
        failed <= limit,
        "NOMAD_SEED={seed}: a safe operation failed after {failed:?}; the limit is {limit:?}"
    );
}

/// Goal: with any two nodes down, fast operations continue at the others. Once the two are back,
/// all operations succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_fast_operations_continue_with_two_nodes_killed() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers().env("GROUP_REMOVEAFTER", "120s");
    cluster.add_group(Role::Peer, MEMBERS).await;
    let (mut injector, workload) = start_under_load(cluster, seed, [6, 6, 0]).await;
    wait_for_responses(&workload, 200).await;
    let pairs = [[0, 1], [2, 4], [1, 3]];
    for victims in &pairs[..if soak() { 3 } else { 2 }] {
        // Clients send the victims no new requests. Those in flight may fail.
        victims.iter().for_each(|victim| workload.addresses.forget(*victim));
        victims.iter().for_each(|victim| injector.cluster.kill_9(*victim));
        let from = Duration::from_nanos(workload.histories.now()) + Duration::from_millis(300);
        tokio::time::sleep(Duration::from_secs(4)).await;
        let to = Duration::from_nanos(workload.histories.now());
        let timings = workload.histories.timings();
        let within = |timing: &&histories::Timing| timing.at > from && timing.at < to;
        let of = |is_safe, failed| {
            let kind = timings.iter().filter(within).filter(|timing| timing.is_safe == is_safe);
            kind.filter(|timing| timing.failed == failed).count()
        };
        report(&format!(
            "{victims:?} down: fast {} done, {} failed; safe {} done, {} failed",
            of(false, false),
            of(false, true),
            of(true, false),
            of(true, true)
        ));
        assert!(of(false, false) > 20, "fast operations go on");
        let failed = timings.iter().filter(within).filter(|it| !it.is_safe && it.failed);
        let failed: Vec<_> = failed.collect();
        assert!(failed.is_empty(), "NOMAD_SEED={seed}: fast operations failed: {failed:#?}");
        injector.cluster.start(victims.iter().copied()).await;
        workload.addresses.update(&injector.cluster);
        injector.cluster.wait_for_group(0..MEMBERS, CONVERGE_TIMEOUT).await;
        let back = Duration::from_nanos(workload.histories.now());
        wait_for_responses(&workload, 200).await;
        let timings = workload.histories.timings();
        let failed = timings.iter().filter(|timing| timing.at > back && timing.failed);
        let failed: Vec<_> = failed.collect();
        assert!(
            failed.is_empty(),
            "NOMAD_SEED={seed}: requests fail after the recovery: {failed:#?}"
        );
    }
    heal_and_check(injector, &workload, seed).await;
}

/// A single node is its own quorum. The same rules hold for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_single_node_is_linearizable_under_faults() {
    if crate::support::skip_long() {
        return;
    }
    let (seed, _guard) = (seed(), ONE_AT_A_TIME.lock().await);
    let mut cluster = cluster_with_short_timers();
    cluster.add(Role::SuperPeer).await;
    let (mut injector, workload) = start_under_load(cluster, seed, CLIENTS).await;
    injector
        .inject_faults(&[Fault::Kill, Fault::Pause, Fault::Stop, Fault::KillAll], fault_time(10))
        .await;
    heal_and_check(injector, &workload, seed).await;
}
