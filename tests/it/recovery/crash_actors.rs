//! Actors are killed under write load: acknowledged writes persist, clients get only retryable
//! errors, and the supervision tree recovers within the same process.

use std::{collections::BTreeSet, time::Duration};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cli::nomad,
    eventually,
    json::objects_named,
    load::{AckCounter, LoadClient, Writer, listed},
    node::Node,
    seed,
    watch::{Mover, Watcher, on_prefix},
};
use serde_json::Value;

const WRITERS: usize = 6;
const KEYS_EACH: usize = 8;
const RECOVERY: Duration = Duration::from_secs(20);

fn node_that_allows_kill() -> Node {
    Node::builder().env("DEBUG_ALLOWKILL", true).start()
}

/// Returns the actor's entry in the tree; `None` while the node does not respond.
async fn actor(node: &Node, name: &str) -> Option<Value> {
    let ran = nomad(["actors", "--output", "json"]).on(node).run().await;
    if ran.code != 0 {
        return None;
    }
    objects_named(&ran.json(), name).first().map(|found| (*found).clone())
}

fn restarts(actor: &Value) -> u64 {
    actor["restarts"].as_u64().unwrap_or_else(|| panic!("no restarts in {actor}"))
}

/// Kills the actor `kills` times under load, then checks every key.
async fn kill_under_load(name: &str, kills: u64) {
    let (node, seed, tally) = (node_that_allows_kill(), seed(), AckCounter::new());
    let mut tasks = Vec::new();
    for index in 0..WRITERS {
        let client = LoadClient::number(index, &node).await;
        let writer = Writer::new(client, index, KEYS_EACH, seed);
        tasks.push(tokio::spawn(writer.until_stopped(tally.clone())));
    }
    tally.wait_for_more(50).await;
    for kill in 1..=kills {
        let ran = nomad(["debug", "kill", name]).on(&node).run().await;
        // Killing the edge may lose the response.
        let done = ran.code == 0 || matches!(name, "edge" | "rest");
        assert!(done, "{}", ran.combined_output());
        // The load continues, and the tree shows the restart and its cause.
        tally.wait_for_more(100).await;
        let actor = eventually("the restart", RECOVERY, async || {
            actor(&node, name).await.filter(|actor| restarts(actor) >= kill)
        })
        .await;
        assert_mentions(&actor.to_string(), "kill");
    }
    tally.stop();
    let mut present = BTreeSet::new();
    for task in tasks {
        let mut writer = task.await.unwrap();
        present.extend(writer.verify(&node).await);
    }
    assert_eq!(listed(&node.http(), "w", 20).await, present, "NOMAD_SEED={seed}");
    node.http().get("/readyz").await.page(200);
    let table = nomad(["actors"]).on(&node).ok().await.text();
    assert_mentions(&table, name);
    assert_mentions(&table, "kill");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_store_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("local_store", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_writer_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("replica_writer-0", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outbox_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("outbox", 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("expiry", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_supervisor_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("storage", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_supervisor_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("edge", 1).await;
}

/// The listener must restart on the same address, since its clients know no other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rest_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("rest", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("grpc", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_reader_killed_under_load_loses_no_acknowledged_write() {
    kill_under_load("replica_reader", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_table_and_its_supervisor_killed_under_load_lose_no_acknowledged_write() {
    kill_under_load("group_table", 1).await;
    kill_under_load("group", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_agrees_with_the_store_after_each_of_its_actors_is_killed() {
    let node = node_that_allows_kill();
    let address = node.storage.clone();
    nomad(["put", "p:1", "x", "--at", "0,0"]).on(&node).ok().await;
    let mut watcher = Watcher::start(&address, on_prefix("p:")).await;
    for (name, x) in [("feed", 1.0), ("live_positions", 2.0), ("watcher", 3.0)] {
        let mut mover = Mover::connect(&address).await.unwrap();
        mover.move_to("p:1", (x, 0.0)).await;
        mover.move_to("p:1", (x, 1.0)).await;
        watcher.until("the move", |mirror| mirror.position("p:1") == Some((x, 1.0))).await;
        nomad(["debug", "kill", name]).on(&node).ok().await;
        let restarted = async || actor(&node, name).await.filter(|actor| restarts(actor) > 0);
        eventually("the restart", RECOVERY, restarted).await;
        if name == "watcher" {
            let (start, mirror) = watcher.disconnect();
            watcher = Watcher::resume(&address, start, mirror).await;
        }
        nomad(["put", &format!("p:{name}"), "x"]).on(&node).ok().await;
        watcher.until("the put", |mirror| mirror.ids().contains(&&*format!("p:{name}"))).await;
        // The last move is persisted, or else rewound.
        eventually("the same position", RECOVERY, async || {
            let path = "/nomad/v1/objects/p:1/position";
            let stored =
                node.http().call("GET", path).header("nomad-mode", "safe").send().await.ok();
            watcher.catch_up();
            (watcher.mirror.position("p:1") == stored["x"].as_f64().zip(stored["y"].as_f64()))
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn killing_root_actor_exits_with_error() {
    let mut node = node_that_allows_kill();
    let _ = nomad(["debug", "kill", "node"]).on(&node).run().await;
    let code = node.exited(RESPONSE_TIMEOUT).await.code();
    assert!(code.is_some_and(|code| code != 0), "{code:?}");
}

#[tokio::test]
async fn kill_is_refused_without_allow_kill() {
    let node = Node::start();
    let output = nomad(["debug", "kill", "local_store"]).on(&node).fails(1).await;
    assert_mentions(&output, "debug.allowKill");
    assert_eq!(restarts(&actor(&node, "local_store").await.unwrap()), 0);
    node.assert_serves().await;
}

#[tokio::test]
async fn kill_of_unknown_actor_reports_its_name() {
    let node = node_that_allows_kill();
    let output = nomad(["debug", "kill", "no_such_actor"]).on(&node).fails(3).await;
    assert_mentions(&output, "no_such_actor");
    node.assert_serves().await;
}

/// Goal: a child that keeps failing ends the process with an error, instead of leaving a node that
/// only looks alive.
#[tokio::test]
async fn long_restart_loop_escalates_to_nonzero_exit() {
    if crate::support::skip_long() {
        return;
    }
    let mut node = node_that_allows_kill();
    let mut kills = 0;
    // The supervisors give up after four rounds of restarts, whose pauses alone take this long.
    let pauses = std::time::Duration::from_secs(27);
    eventually("the exit", pauses + RESPONSE_TIMEOUT, async || {
        kills += 1;
        let _ = nomad(["debug", "kill", "local_store"]).on(&node).run().await;
        node.has_exited().then_some(())
    })
    .await;
    let code = node.exited(RESPONSE_TIMEOUT).await.code();
    assert!(code.is_some_and(|code| code != 0), "after {kills} kills: {code:?}");
    assert_mentions(&node.output().text(), "local_store");
}
