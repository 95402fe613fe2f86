//! Keyed transfers commit exactly once, whether their coordinator or its whole node is killed.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::json;

use crate::{
    api::edits::read,
    support::{RESPONSE_TIMEOUT, eventually, http::Http, node::Node},
};

const CLIENTS: usize = 4;

/// The number of each client's transfers that are acknowledged. The next one may be in flight.
type Counts = [Cell<u64>; CLIENTS];

/// Sends a client's next transfer until it is committed.
async fn transfer(http: &Http, client: usize, count: &Cell<u64>) {
    let add = |id: &str, by: i64| json!({ "increment": { "id": id, "by": by } });
    let body = json!({ "operations": [add("a", -2), add("b", 1), add(&format!("c{client}"), 1)] });
    let key = format!("{:016x}{:016x}", client + 1, count.get());
    let done = eventually("a transfer", RESPONSE_TIMEOUT, async || {
        let call = http.call("POST", "/nomad/v1/transaction").header("nomad-request-id", &key);
        let response = call.json(&body).try_send().await.ok()?;
        (![503, 504].contains(&response.status)).then_some(response)
    });
    assert_eq!(done.await.ok()["results"][2]["number"], count.get() + 1);
    count.set(count.get() + 1);
}

/// Runs `faults` under a load of transfers, and then abandons those in flight.
async fn under_load(http: &Http, counts: &Counts, faults: impl Future<Output = ()>) {
    let clients = counts.iter().enumerate().map(async |(client, count)| {
        loop {
            transfer(http, client, count).await;
        }
    });
    tokio::select! {
        _ = join_all(clients) => unreachable!("the clients never stop"),
        () = faults => {}
    }
}

fn total(counts: &Counts) -> u64 {
    counts.iter().map(Cell::get).sum()
}

async fn wait_for_progress(counts: &Counts) {
    let wanted = total(counts) + 20;
    let is_reached = async || (total(counts) >= wanted).then_some(());
    eventually("more transfers", RESPONSE_TIMEOUT, is_reached).await;
}

/// Repeats the abandoned transfers, and checks the balances and that nothing stays locked.
async fn assert_each_committed_once(http: &Http, counts: &Counts) {
    join_all(counts.iter().enumerate().map(|(client, count)| transfer(http, client, count))).await;
    assert_eq!(read(http, "a").await.text(), format!("-{}", 2 * total(counts)));
    assert_eq!(read(http, "b").await.text(), total(counts).to_string());
    let is_unlocked = async || (http.metric("nomad_intents").await == 0).then_some(());
    eventually("no intent is left", RESPONSE_TIMEOUT, is_unlocked).await;
}

#[tokio::test]
async fn transfers_commit_once_when_their_actor_is_killed() {
    let node = Node::builder().env("DEBUG_ALLOWKILL", true).started().await;
    let (http, counts) = (node.http(), Counts::default());
    let faults = async {
        for _ in 0..2 {
            wait_for_progress(&counts).await;
            let killed = http.call("POST", "/nomad/debug/actors/transactions/kill").send().await;
            assert!(killed.status < 300, "{killed:?}");
        }
        wait_for_progress(&counts).await;
    };
    under_load(&http, &counts, faults).await;
    assert_each_committed_once(&http, &counts).await;
}

#[tokio::test]
async fn transfers_commit_once_when_their_node_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let (builder, counts) = (Node::builder().data_dir(dir.path()), Counts::default());
    for _ in 0..2 {
        let mut node = builder.started().await;
        let http = node.http();
        let faults = async {
            wait_for_progress(&counts).await;
            let is_locked = async || (http.metric("nomad_intents").await > 0).then_some(());
            eventually("an intent is stored", RESPONSE_TIMEOUT, is_locked).await;
            node.kill_9();
        };
        under_load(&http, &counts, faults).await;
    }
    let node = builder.started().await;
    assert_each_committed_once(&node.http(), &counts).await;
}
