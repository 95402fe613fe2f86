//! Lists and kills a node's actors by name.

use std::collections::BTreeSet;

use nomad_core::register::SHARDS;

use crate::support::{
    cli::nomad,
    cluster::CONVERGE_TIMEOUT,
    eventually,
    json::{all, objects_named},
    node::Node,
};

/// Never killed: the root, because the node ends with it, and the writer thread, because it is not an actor.
const EXCLUDED: [&str; 2] = ["node", "writer"];

/// Actors that must be in the list. There is also a replica writer for each shard.
const REQUIRED: [&str; 14] = [
    "outbox",
    "ledger",
    "repair_sweeper",
    "replica_reader",
    "local_store",
    "expiry",
    "peer_links",
    "group_table",
    "membership",
    "overlay",
    "storage",
    "edge",
    "rest",
    "grpc",
];

/// Returns the names of the running actors, without the node prefix.
pub async fn names(node: &Node) -> BTreeSet<String> {
    let tree = nomad(["actors", "--output", "json"]).on(node).ok().await.json();
    let names = all(&tree, "name").into_iter().chain(all(&tree, "actor"));
    let names = names.filter_map(|name| name.as_str());
    let short = names.map(|name| name.rsplit('/').next().unwrap_or(name));
    let plain = short.filter_map(|name| name.split('@').next()).map(ToOwned::to_owned);
    let names: BTreeSet<_> = plain.filter(|name| !EXCLUDED.contains(&name.as_str())).collect();
    let writers = (0..SHARDS).map(|shard| format!("replica_writer-{shard}"));
    for wanted in REQUIRED.map(str::to_owned).into_iter().chain(writers) {
        assert!(names.contains(&wanted), "no {wanted} among {names:?}");
    }
    assert!(names.iter().any(|name| name.starts_with("link:")), "no link among {names:?}");
    names
}

/// Returns an actor's restart count; `None` if the node does not respond or has no such actor.
async fn restarts(node: &Node, name: &str) -> Option<u64> {
    let ran = nomad(["actors", "--output", "json"]).on(node).run().await;
    if ran.code != 0 {
        return None;
    }
    let tree = ran.json();
    let found = objects_named(&tree, name);
    found.iter().filter_map(|actor| actor["restarts"].as_u64()).max()
}

/// Kills an actor and waits for its restart within the same process.
pub async fn kill(node: &Node, name: &str) {
    let Some(was) = restarts(node, name).await else {
        // The link's peer has gone in the meantime.
        assert!(name.starts_with("link"), "{name} no longer exists");
        return;
    };
    let ran = nomad(["debug", "kill", name]).on(node).run().await;
    // Killing the edge may lose the response; a link may have closed by itself.
    let may_fail = ["edge", "rest"].contains(&name) || name.starts_with("link");
    assert!(ran.code == 0 || may_fail, "{name}: {}", ran.combined_output());
    eventually(&format!("the restart of {name}"), CONVERGE_TIMEOUT, async || {
        let now = restarts(node, name).await;
        (now > Some(was) || (now.is_none() && name.starts_with("link"))).then_some(())
    })
    .await;
}
