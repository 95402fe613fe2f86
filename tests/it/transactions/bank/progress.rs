//! Transactions make progress under contention, and a dead coordinator blocks no object for good.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use futures::future::join_all;
use serde_json::json;

use super::requests::{attempt, increment, intents, transaction, wait_until_no_intent};
use crate::{
    network::fixture::{Network, wait_for_value},
    network::homes::{RETRY_TIMEOUT, object_path, put_with_retry},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster},
        eventually, instant_now, report, saturate_processor,
    },
};

/// Starts two groups of three, and creates each counter in its group with the value 0.
async fn start_with_counters(counters: &[(&str, usize)]) -> Network {
    // A request must be able to wait for all other clients, also on a slow machine.
    let cluster = Cluster::new().env("LIMITS_REQUESTTIMEOUT", "25s");
    let network = Network::start_in(cluster, &[3, 3], 3).await;
    network.cluster.stop_watching();
    for (id, group) in counters {
        let http = network.http(*group);
        let created = put_with_retry(&http, id, "0", "safe", ("if-none-match", "*")).await;
        assert_eq!(created.expect(201).header("nomad-home"), network.name(*group));
    }
    network
}

/// Goal: of 32 clients that increment the same two objects, in either order and at six nodes, none
/// starves. Each goes on until all have committed often enough, so the contention never ends early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_contending_clients_all_make_progress() {
    if crate::support::skip_long() {
        return;
    }
    const CLIENTS: usize = 32;
    const COMMITS_MIN: u64 = 3;
    let _processor = saturate_processor().await;
    let network = start_with_counters(&[("left", 0), ("right", 1)]).await;
    let nodes = network.cluster.len();
    let commits: [Cell<u64>; CLIENTS] = Default::default();
    let (failures, unknown) = (Cell::new(0), Cell::new(0));
    let least = || commits.iter().map(Cell::get).min().unwrap();
    let begin = instant_now();
    let clients = (0..CLIENTS).map(async |client| {
        let http = network.cluster.node(client / 2 % nodes).http();
        let mut operations = [increment("left", 1), increment("right", 1)];
        operations.rotate_left(client % 2);
        while least() < COMMITS_MIN {
            assert!(begin.elapsed() < RETRY_TIMEOUT, "a client starves: {commits:?}");
            match attempt(transaction(&http, &operations)).await {
                Ok(response) => {
                    let results = &response.ok()["results"];
                    assert!(results[0]["number"].is_u64(), "{results}");
                    assert_eq!(results[0]["number"], results[1]["number"], "{results}");
                    commits[client].update(|count| count + 1);
                }
                Err(failure) => {
                    failures.update(|count| count + 1);
                    unknown.update(|count| count + u64::from(failure.is_unknown));
                }
            }
        }
    });
    join_all(clients).await;
    let total: u64 = commits.iter().map(Cell::get).sum();
    let (elapsed, mut aborts) = (begin.elapsed(), 0);
    for node in 0..nodes {
        aborts += network.cluster.node(node).http().metric("nomad_transaction_aborts_total").await;
    }
    report(&format!(
        "{CLIENTS} clients on two objects: {total} commits in {elapsed:.1?}, at least {} each; {} \
         failed requests, {aborts} aborted attempts",
        least(),
        failures.get(),
    ));

    wait_until_no_intent(&network.cluster).await;
    let (http, read) = (network.http(0), [increment("left", 0), increment("right", 0)]);
    let results = &transaction(&http, &read).send().await.ok()["results"];
    assert_eq!(results[0]["number"], results[1]["number"], "{results}");
    let counted = results[0]["number"].as_u64().unwrap();
    assert!((total..=total + unknown.get()).contains(&counted), "{counted} after {total} commits");
}

/// Kills node 0 while its transaction has locked the two objects of the first group and waits for
/// the paused second group. Returns the time of the kill, if both intents have outlasted it.
async fn kill_coordinator(network: &mut Network, ids: [&str; 3]) -> Option<Instant> {
    let (http, paused) = (network.http(0), network.groups[1].nodes.clone());
    // The coordinator learns the homes now, because the directory is partly in the second group.
    let warm_up = ids.map(|id| increment(id, 0));
    let commit = async || attempt(transaction(&http, &warm_up)).await.ok();
    eventually("a commit", RETRY_TIMEOUT, commit).await.expect(200);
    wait_until_no_intent(&network.cluster).await;

    paused.clone().for_each(|node| network.cluster.pause(node));
    let operations = ids.map(|id| increment(id, 100));
    let are_locked = async || (intents(&network.cluster, 1).await == 2).then_some(());
    tokio::select! {
        ended = attempt(transaction(&http, &operations)) => {
            assert!(ended.is_err(), "a transaction has ended without a group: {ended:?}");
        }
        () = eventually("two intents", CONVERGE_TIMEOUT, are_locked) => {}
    }
    network.cluster.kill_9(0);
    let killed_at = instant_now();
    paused.for_each(|node| network.cluster.resume(node));
    (intents(&network.cluster, 1).await == 2).then_some(killed_at)
}

/// Goal: the primary and the secondaries of a transaction whose coordinator was killed become
/// writable again, and have none of its values.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_objects_of_killed_coordinator_become_writable() {
    if crate::support::skip_long() {
        return;
    }
    // The lowest id is the primary.
    let ids = ["a:primary", "b:secondary", "c:remote"];
    let mut network = start_with_counters(&[(ids[0], 0), (ids[1], 0), (ids[2], 1)]).await;
    // On a busy machine, the sweep can remove the intents before the test has seen them.
    let begin = instant_now();
    let killed_at = loop {
        if let Some(killed_at) = kill_coordinator(&mut network, ids).await {
            break killed_at;
        }
        assert!(begin.elapsed() < RETRY_TIMEOUT, "no kill has left two intents");
        network.cluster.start([0]).await;
    };

    let http = network.cluster.node(1).http();
    let writes = (1..).zip(ids).map(async |(key, id): (u128, &str)| -> Duration {
        let write = async || {
            let post = http.call("POST", &format!("{}/increment", object_path(id)));
            attempt(post.header("nomad-request-id", format!("{key:032x}")).json(&json!({})))
                .await
                .ok()
        };
        let written = eventually(&format!("{id} is writable"), RETRY_TIMEOUT, write).await;
        assert_eq!(written.ok()["number"], 1, "{id}");
        killed_at.elapsed()
    });
    let times = join_all(writes).await;
    report(&format!("{ids:?} were written {times:.2?} after the kill of their coordinator"));
    wait_until_no_intent(&network.cluster).await;
    for id in ids {
        wait_for_value(&network.http(1), id, b"1").await;
    }
}
