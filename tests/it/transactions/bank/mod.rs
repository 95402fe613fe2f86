//! Transactions under faults and contention, on real processes.
//!
//! The bank test needs network namespaces. `NOMAD_FAULT_SECONDS` sets how long it injects faults,
//! and `NOMAD_SOAK` makes that ten minutes.

mod clients;
mod faults;
mod ledger;
mod progress;
mod requests;

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::SliceRandom as _};
use tokio::task::JoinSet;

use self::{
    clients::Bank,
    faults::FAULTS,
    ledger::{ACCOUNTS, Event, OPENING_BALANCE, account_id},
    requests::wait_until_no_intent,
};
use crate::{
    network::fixture::Network,
    network::homes::{RETRY_TIMEOUT, put_with_retry},
    support::{
        cluster::Cluster,
        fault_time, instant_now,
        netns::{Host, Lab},
        report, saturate_processor, seed,
    },
};

const GROUPS: usize = 3;
const MEMBERS: usize = 3;
const NODES: usize = GROUPS * MEMBERS;

/// Starts a node on each host. Its REST port is fixed, so its clients outlast a restart. Its
/// request timeout is shorter than some faults, so that outcomes become unknown.
async fn start_network(hosts: &[Host]) -> Network {
    let cluster = Cluster::new().env("NODE_PORTS_REST", 8080).env("LIMITS_REQUESTTIMEOUT", "3s");
    let network = Network::start_on(hosts, cluster, &[MEMBERS; GROUPS], MEMBERS).await;
    network.cluster.stop_watching();
    network
}

/// Creates the accounts in all groups in turn. They have no position, so a home stays where it is
/// moved.
async fn open_accounts(network: &Network, bank: &Bank) {
    for account in 0..ACCOUNTS {
        let (group, id, value) =
            (account % GROUPS, account_id(account), OPENING_BALANCE.to_string());
        let http = network.http(group);
        let created = put_with_retry(&http, &id, value, "safe", ("if-none-match", "*")).await;
        let created = created.expect(201);
        assert_eq!(created.header("nomad-home"), network.name(group));
        bank.ledger().open(account, created.header("etag").trim_matches('"'));
    }
}

/// Waits until each kind of client has succeeded again, and so has a read of all groups.
async fn wait_for_progress(network: &Network, bank: &Bank) {
    let events =
        [Event::IncrementTransfer, Event::ConditionalTransfer, Event::Read, Event::HomeMove];
    let before = events.map(|event| bank.ledger().count(event));
    for (event, before) in events.into_iter().zip(before) {
        let has_grown = async || (bank.ledger().count(event) > before).then_some(());
        network.cluster.eventually(&format!("another {event:?}"), RETRY_TIMEOUT, has_grown).await;
    }
}

/// Injects every kind of fault once, then more until `span` has passed. The clients must make
/// progress after each.
async fn inject_faults(
    network: &mut Network,
    hosts: &[Host],
    bank: &Bank,
    rng: &mut SmallRng,
    span: Duration,
) {
    let (begin, mut order) = (instant_now(), FAULTS);
    wait_for_progress(network, bank).await;
    for round in 0.. {
        order.shuffle(rng);
        for fault in order {
            if round > 0 && begin.elapsed() >= span {
                return;
            }
            let (at, victims) = (begin.elapsed(), fault.victims(rng));
            let length = Duration::from_millis(rng.random_range(500..4_500));
            eprintln!("{at:8.1?}  {fault:?} of nodes {victims:?} for {length:?}");
            fault.inject(&mut network.cluster, hosts, &victims, length).await;
            bank.ledger().record(Event::Fault(fault));
            wait_for_progress(network, bank).await;
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..1_000))).await;
        }
    }
}

/// Goal: transfers between accounts in three groups are atomic, isolated and executed exactly once,
/// while nodes are killed, paused and partitioned and the accounts change their homes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_bank_retains_its_total_under_faults() {
    if crate::support::skip_long() {
        return;
    }
    let Some(lab) = Lab::new("long_bank_retains_its_total_under_faults") else { return };
    let _processor = saturate_processor().await;
    let mut rng = SmallRng::seed_from_u64(seed());
    let switch = lab.switch("sw");
    let hosts: Vec<_> = (1..=NODES as u8).map(|number| lab.host(&switch, number)).collect();
    let mut network = start_network(&hosts).await;
    let bank = Arc::new(Bank::new(&network));
    open_accounts(&network, &bank).await;

    // The clients are tasks, so that they go on while a fault blocks this thread.
    let (begin, mut clients) = (instant_now(), JoinSet::new());
    for node in 0..NODES {
        clients.spawn(Arc::clone(&bank).run_transfers(node, SmallRng::from_rng(&mut rng)));
    }
    for _ in 0..2 {
        clients.spawn(Arc::clone(&bank).run_reads(SmallRng::from_rng(&mut rng)));
    }
    clients.spawn(Arc::clone(&bank).run_home_moves(SmallRng::from_rng(&mut rng)));
    tokio::select! {
        () = inject_faults(&mut network, &hosts, &bank, &mut rng, fault_time(25)) => {}
        ended = clients.join_next() => panic!("a client has failed: {ended:?}"),
    }
    bank.close();
    clients.join_all().await;
    let (loaded, rest) = (begin.elapsed(), instant_now());

    // This comes before the last reads, which would resolve the intents that they meet.
    wait_until_no_intent(&network.cluster).await;
    let rested = rest.elapsed();
    for node in 0..NODES {
        let read = async || bank.read_all(node).await;
        let balances = network.cluster.eventually("the last read", RETRY_TIMEOUT, read).await;
        bank.ledger().assert_balances(&balances);
    }
    let ledger = bank.ledger();
    report(&format!("in {loaded:.0?}: {}; no intent {rested:.1?} after rest", ledger.summary()));
    ledger.assert_reads_were_committed();
    for event in FAULTS.map(Event::Fault).into_iter().chain([Event::Refusal, Event::Retry]) {
        assert!(ledger.count(event) > 0, "no {event:?}");
    }
}
