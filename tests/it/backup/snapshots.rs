//! Snapshots contain every write acknowledged before they began, and can be restored on another
//! node.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions, cli::nomad, eventually, http::Http, node::Node,
};

const OBJECTS: u64 = 200;

fn path(number: u64) -> String {
    format!("/nomad/v1/objects/item:{number}")
}

/// Overwrites all objects in a loop, and counts the fully acknowledged rounds.
async fn write_forever(http: Http, rounds: Arc<AtomicU64>) {
    for round in 1_u64.. {
        for number in 0..OBJECTS {
            let mode = if number % 2 == 0 { "fast" } else { "safe" };
            let put = http.call("PUT", &path(number)).header("Nomad-Mode", mode);
            let response = put.body(round.to_string()).send().await;
            assert!([201, 204].contains(&response.status), "{response:?}");
        }
        rounds.store(round, SeqCst);
    }
}

#[tokio::test]
async fn snapshot_under_load_contains_all_acknowledged_writes() {
    let (from, to) = (Node::start(), Node::start());
    let expires = "4000000000";
    let http = from.http();
    let typed = http.call("PUT", "/nomad/v1/objects/typed%2F1").body("a map");
    let typed = typed.header("Content-Type", "text/x-map").header("Nomad-Expires", expires);
    typed.send().await.expect(201);
    let rounds = Arc::new(AtomicU64::new(0));
    let load = tokio::spawn(write_forever(from.http(), Arc::clone(&rounds)));
    let before = eventually("a round of writes", RESPONSE_TIMEOUT, async || {
        Some(rounds.load(SeqCst)).filter(|rounds| *rounds > 0)
    });
    let before = before.await;
    let saved = nomad(["snapshot"]).on(&from).ok().await.stdout;
    assert!(!load.is_finished(), "{:?}", load.await);
    load.abort();

    let output = nomad(["restore"]).on(&to).stdin(saved.clone()).ok().await.text();
    assert_mentions(&output, &format!("{} objects restored", OBJECTS + 1));
    for number in 0..OBJECTS {
        let held: u64 = to.http().get(&path(number)).await.page(200).text().parse().unwrap();
        assert!(
            held >= before,
            "item:{number} was written in round {before}, but has round {held}"
        );
    }
    let typed = to.http().get("/nomad/v1/objects/typed%2F1").await.page(200);
    assert_eq!((&*typed.text(), typed.header("content-type")), ("a map", "text/x-map"));
    assert_eq!(typed.header("nomad-expires"), expires);

    // A restore leaves existing objects alone, and detects a truncated file.
    to.http().call("PUT", &path(0)).body("newer").send().await.expect(204);
    let output = nomad(["restore"]).on(&to).stdin(saved.clone()).ok().await.text();
    assert_mentions(&output, &format!("{} were there already", OBJECTS + 1));
    assert_eq!(to.http().get(&path(0)).await.text(), "newer");
    let part = saved.get(..saved.len() / 2).unwrap().to_vec();
    assert_mentions(&nomad(["restore"]).on(&to).stdin(part).fails(1).await, "the snapshot");
}
