//! The live supervision tree: it matches `actors.md`, and survives the loss of each actor.

use std::collections::BTreeMap;

use crate::support::{RESPONSE_TIMEOUT, cli::nomad, eventually, json::objects_named, node::Node};
use serde_json::Value;

/// Returns the supervisor of each actor in the table of `actors.md`.
fn documented() -> BTreeMap<String, String> {
    let text = include_str!("../../../actors.md");
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    let cell = |text: &str| text.trim().trim_matches('`').to_owned();
    rows.map(|row| {
        let cells: Vec<&str> = row.split('|').collect();
        (cell(cells[1]), cell(cells[2]))
    })
    .collect()
}

fn generic_name(name: &str) -> String {
    if name.starts_with("link:") {
        return "link:ID".to_owned();
    }
    match name.rsplit_once('-') {
        Some((stem, number)) if number.parse::<u32>().is_ok() => format!("{stem}-N"),
        _ => name.to_owned(),
    }
}

async fn tree(node: &Node) -> Vec<Value> {
    let document = node.http().get("/nomad/debug/actors").await.ok();
    document["actors"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn actors_md_describes_the_live_tree() {
    let node = Node::builder().start();
    let overlay = node.running["overlay"].as_str().unwrap();
    let _other = Node::builder().arg("--bootstrap").arg(overlay).start();
    // A link exists once the two nodes form a group.
    let live = eventually("a link", RESPONSE_TIMEOUT, async || {
        let live: BTreeMap<String, String> = tree(&node)
            .await
            .iter()
            .map(|actor| {
                let parent = actor["parent"].as_str().unwrap_or_default();
                (generic_name(actor["name"].as_str().unwrap()), parent.to_owned())
            })
            .collect();
        live.contains_key("link:ID").then_some(live)
    })
    .await;
    assert_eq!(live, documented());
}

/// Kills each actor once; the node must then accept a write and read it back. A killed supervisor ends
/// its children too.
#[tokio::test(flavor = "multi_thread")]
async fn node_survives_kill_of_each_actor() {
    let node = Node::builder().env("DEBUG_ALLOWKILL", true).start();
    let mut names: Vec<String> =
        tree(&node).await.iter().map(|actor| actor["name"].as_str().unwrap().to_owned()).collect();
    names.retain(|name| name != "node");
    for (index, name) in names.iter().enumerate() {
        // Killing the edge that serves the request may lose the response.
        let _ = nomad(["debug", "kill", name]).on(&node).run().await;
        let (id, http) = (format!("after-{name}-{index}"), node.http());
        eventually(&format!("the loss of {name} is repaired"), RESPONSE_TIMEOUT, async || {
            let path = format!("/nomad/v1/objects/{id}");
            let put = http.call("PUT", &path).body("x").try_send().await.ok()?;
            let got = http.call("GET", &path).try_send().await.ok()?;
            let document = http.call("GET", "/nomad/debug/actors").try_send().await.ok()?.json();
            let actor = objects_named(&document, name).first().map(|found| (*found).clone())?;
            let back = actor["state"] == "running" && actor["restarts"].as_u64()? >= 1;
            (matches!(put.status, 201 | 204) && got.status == 200 && back).then_some(())
        })
        .await;
    }
}
