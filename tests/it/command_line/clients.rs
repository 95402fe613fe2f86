//! The client commands: their output and exit codes (0 success, 1 failure, 2 bad usage or config, 3
//! not found or precondition failed, 4 no response).

use crate::support::{
    assert_mentions,
    cli::nomad,
    http::segment,
    json::{int_of, objects_named, value_of},
    node::{Node, SharedNode},
    unique, unix_now, within,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};

static NODE: SharedNode = SharedNode::new();

#[tokio::test]
async fn crud_commands_exit_with_documented_codes() {
    let (node, id) = (NODE.get(), unique("crud"));
    let node = &*node;
    assert_mentions(&nomad(["get", &id]).on(node).fails(3).await, &id);
    assert_mentions(&nomad(["update", &id, "x"]).on(node).fails(3).await, &id);
    assert_mentions(&nomad(["delete", &id]).on(node).fails(3).await, &id);
    nomad(["put", &id, "one"]).on(node).ok().await;
    // Raw is the default, and adds nothing to the bytes.
    assert_eq!(nomad(["get", &id]).on(node).ok().await.stdout, b"one");
    assert_mentions(&nomad(["put", &id, "two"]).on(node).fails(3).await, &id);
    assert_eq!(nomad(["get", &id, "--output", "raw"]).on(node).ok().await.stdout, b"one");
    nomad(["update", &id, "three"]).on(node).ok().await;
    assert_eq!(nomad(["get", &id, "--mode", "safe"]).on(node).ok().await.stdout, b"three");
    nomad(["delete", &id]).on(node).ok().await;
    nomad(["get", &id]).on(node).fails(3).await;
    let path = format!("/nomad/v1/objects/{id}");
    node.http().get(&path).await.problem(404, "NOT_FOUND");
}

#[tokio::test]
async fn value_comes_from_argument_file_or_stdin() {
    let (node, dir) = (NODE.get(), TempDir::new().unwrap());
    let node = &*node;
    let bytes: Vec<u8> = (0..=255).cycle().take(100_000).collect();
    let file = dir.path().join("value.bin");
    std::fs::write(&file, &bytes).unwrap();
    let file = file.to_str().unwrap();
    let (from_file, from_stdin) = (unique("file"), unique("stdin"));
    nomad(["put", &from_file, "--file", file]).on(node).ok().await;
    nomad(["put", &from_stdin, "--file", "-"]).on(node).stdin(bytes.clone()).ok().await;
    for id in [&from_file, &from_stdin] {
        assert!(nomad(["get", id]).on(node).ok().await.stdout == bytes, "{id}");
    }
    nomad(["update", &from_file, "--file", "-"]).on(node).stdin("").ok().await;
    assert_eq!(nomad(["get", &from_file]).on(node).ok().await.stdout, b"");
    let output =
        nomad(["put", &unique("no-file"), "--file", "/no/such/file"]).on(node).fails(1).await;
    assert_mentions(&output, "/no/such/file");
    // No value, or two values, is a usage error.
    nomad(["put", &unique("no-value")]).on(node).fails(2).await;
    nomad(["put", &unique("two-values"), "x", "--file", file]).on(node).fails(2).await;
}

#[tokio::test]
async fn expiry_accepts_duration_or_timestamp() {
    let (node, now) = (NODE.get(), unix_now());
    let node = &*node;
    let object = async |id: &str| nomad(["get", id, "--output", "json"]).on(node).ok().await.json();
    let (hour, fixed, moved) = (unique("hour"), unique("fixed"), unique("moved"));
    nomad(["put", &hour, "x", "--ttl", "1h"]).on(node).ok().await;
    let ttl = int_of(&object(&hour).await, "ttl");
    assert!((now + 3_600..=unix_now() + 3_600).contains(&ttl), "{ttl}, at {now}");
    let at = (now + 5_000).to_string();
    nomad(["put", &fixed, "x", "--expires", &at]).on(node).ok().await;
    assert_eq!(int_of(&object(&fixed).await, "ttl"), now + 5_000);
    nomad(["put", &moved, "x"]).on(node).ok().await;
    assert_eq!(int_of(&object(&moved).await, "ttl"), 0);
    nomad(["update", &moved, "x", "--expires", &at]).on(node).ok().await;
    assert_eq!(int_of(&object(&moved).await, "ttl"), now + 5_000);
    let bad = unique("bad");
    assert_mentions(&nomad(["put", &bad, "x", "--ttl", "soon"]).on(node).fails(2).await, "soon");
    assert_mentions(
        &nomad(["put", &bad, "x", "--expires", "later"]).on(node).fails(2).await,
        "later",
    );
    assert_mentions(
        &nomad(["put", &bad, "x", "--expires", "1000"]).on(node).fails(1).await,
        "past",
    );
    nomad(["put", &bad, "x", "--ttl", "1h", "--expires", &at]).on(node).fails(2).await;
    nomad(["get", &bad]).on(node).fails(3).await;
}

#[tokio::test]
async fn prefix_selects_objects_for_list_get_delete() {
    let (node, prefix) = (NODE.get(), unique("several"));
    let node = &*node;
    let ids = ["1", "2", "3"].map(|n| format!("{prefix}:{n}"));
    for id in &ids {
        nomad(["put", id, "x", "--content-type", "text/plain"]).on(node).ok().await;
    }
    let listed = async |limit| {
        let line = ["list", "--prefix", &prefix, "--limit", limit, "--output", "json"];
        nomad(line).on(node).ok().await.json()
    };
    let (all, two) = (listed("3").await, listed("2").await);
    let found = |page: &Value| {
        let items = page["items"].as_array().unwrap().clone();
        items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!((found(&all), &all["more"]), (ids.to_vec(), &Value::Bool(false)));
    assert_eq!((found(&two), &two["more"]), (ids[..2].to_vec(), &Value::Bool(true)));
    let page = nomad(["list", "--prefix", &prefix, "--limit", "2"]).on(node).ok().await;
    assert_eq!(page.text().lines().count(), 3, "{page:?}");
    assert_mentions(&page.stderr, "--limit");

    assert_eq!(nomad(["get", "--prefix", &prefix]).on(node).ok().await.stdout, b"xxx");
    let missing = unique("missing");
    let some = nomad(["get", &ids[0], &missing, &ids[1]]).on(node).run().await;
    assert_eq!((some.code, &*some.stdout), (3, &b"xx"[..]), "{some:?}");
    assert_mentions(&some.stderr, &missing);

    // Deleting several objects needs confirmation.
    let delete = ["delete", "--prefix", &prefix];
    for reply in ["", "\n", "no\n"] {
        assert_mentions(&nomad(delete).on(node).stdin(reply).fails(1).await, "3 of them");
    }
    nomad(["delete", &ids[0], &ids[1]]).on(node).stdin("").fails(1).await;
    assert_eq!(found(&listed("3").await).len(), 3);
    nomad(["delete", &ids[0], &ids[1], "--yes"]).on(node).ok().await;
    let last = nomad(delete).on(node).stdin("y\n").ok().await.text();
    assert!(last.starts_with(&format!("deleted {}", ids[2])), "{last}");
    assert_mentions(&nomad(delete).on(node).fails(3).await, &prefix);
}

#[tokio::test]
async fn get_prints_object_as_json() {
    let (node, id) = (NODE.get(), unique("json"));
    let node = &*node;
    nomad(["put", &id, "body", "--mode", "safe"]).on(node).ok().await;
    let object = nomad(["get", &id, "--output", "json"]).on(node).ok().await.json();
    assert_eq!(object["id"], id);
    assert_eq!(value_of(&object), b"body");
    assert!(int_of(&object, "creationTime") > 1_700_000_000, "{object}");
    assert_mentions(&nomad(["get", &id, "--output", "xml"]).on(node).fails(2).await, "xml");
    assert_mentions(&nomad(["get", &id, "--mode", "quick"]).on(node).fails(2).await, "quick");
    let output = nomad(["put", &unique("mode"), "x", "--mode", "parallel"]).on(node).fails(2).await;
    assert_mentions(&output, "parallel");
}

#[tokio::test]
async fn unusual_ids_work_and_invalid_ids_fail() {
    let (node, marker) = (NODE.get(), unique("odd"));
    let node = &*node;
    for id in ["a/b", "a b", "日本", "100%", "health", "--dashes"].map(|id| format!("{id}{marker}"))
    {
        let url = format!("http://{}", node.rest);
        nomad(["put", "--url", &url, "--", &id, "x"]).ok().await;
        let path = format!("/nomad/v1/objects/{}", segment(&id));
        assert_eq!(node.http().get(&path).await.expect(200).body, "x");
    }
    let long = "x".repeat(1_025);
    assert_mentions(&nomad(["put", &long, "x"]).on(node).fails(1).await, "1025");
    assert_mentions(&nomad(["get", "a\nb"]).on(node).fails(1).await, "control");
    let empty = nomad(["put", "", "x"]).on(node).run().await;
    assert!(matches!(empty.code, 1 | 2), "{empty:?}");
}

#[tokio::test]
async fn status_prints_text_or_json() {
    let node = NODE.get();
    let id = node.id().await;
    let page = nomad(["status"]).on(&node).ok().await.text();
    for part in [&id, &node.rest, &node.peer, &node.storage, "super-peer"] {
        assert_mentions(&page, part);
    }
    assert!(serde_json::from_str::<Value>(&page).is_err(), "expected text, not JSON: {page}");
    let document = nomad(["status", "--output", "json"]).on(&node).ok().await.json();
    assert_eq!(document["nodeId"], id);
    assert_eq!(document["members"], node.status().await["members"]);
}

#[tokio::test]
async fn actors_prints_tree() {
    let (node, id) = (NODE.get(), unique("for-actors"));
    nomad(["put", &id, "x"]).on(&node).ok().await;
    let page = nomad(["actors"]).on(&node).ok().await.text();
    for name in
        ["node", "storage", "local_store", "replica_writer-7", "expiry", "edge", "rest", "grpc"]
    {
        assert_mentions(&page, name);
    }
    let tree = nomad(["actors", "--output", "json"]).on(&node).ok().await.json();
    let workers = (0..8).flat_map(|shard| objects_named(&tree, &format!("replica_writer-{shard}")));
    let handled: u64 = workers.map(|worker| worker["handled"].as_u64().unwrap()).sum();
    assert!(handled >= 1, "{tree}");
}

#[tokio::test]
async fn trace_prints_steps_of_one_request() {
    let (node, id, other) = (NODE.get(), unique("traced"), unique("other"));
    let node = &*node;
    let call = node.http();
    let call = call.call("PUT", &format!("/nomad/v1/objects/{id}"));
    let request = call.body("x").send().await.expect(201).request_id().to_owned();
    nomad(["put", &other, "x"]).on(node).ok().await;
    for selected in [["--object", id.as_str()], ["--request", request.as_str()]] {
        let page = nomad([&["trace"], &selected[..]].concat()).on(node).ok().await.text();
        assert_mentions(&page, "replica_writer-");
        assert_mentions(&page, "rest");
        assert_mentions(&page, &request);
        assert!(!page.contains(&other), "{page}");
    }
    let page = nomad(["trace", "--actor", "writer", "--limit", "1"]).on(node).ok().await.text();
    assert_mentions(&page, "writer");
    nomad(["trace", "--object", &unique("never")]).on(node).ok().await;
    // Background activity is shown only with `--all`.
    let kinds = async |flags: &[&str]| {
        let line = [&["trace", "--actor", "membership", "--output", "json"], flags].concat();
        nomad(line).on(node).ok().await.json()["steps"].as_array().unwrap().len()
    };
    assert_eq!(kinds(&[]).await, 0);
    assert_ne!(kinds(&["--all"]).await, 0);
    assert_mentions(&nomad(["trace", "--limit", "many"]).on(node).fails(2).await, "many");
}

#[tokio::test]
async fn trace_follow_streams_new_steps() {
    let (node, id) = (NODE.get(), unique("followed"));
    let node = &*node;
    let mut command = nomad(["trace", "--follow", "--object", &id]).on(node).into_command();
    let mut follow = command.spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    // The follower prints nothing when it starts, so write until it reports a step.
    let writing = async {
        loop {
            let _ = nomad(["put", &id, "x"]).on(node).run().await;
            let _ = nomad(["delete", &id]).on(node).run().await;
        }
    };
    let reading = async {
        while let Some(line) = lines.next_line().await.unwrap() {
            if line.contains("replica_writer-") {
                return;
            }
        }
        panic!("the follower ended by itself");
    };
    let traced = async {
        tokio::select! {
            () = reading => {}
            () = writing => {}
        }
    };
    within("a line about the object", crate::support::RESPONSE_TIMEOUT, traced).await;
    assert!(follow.try_wait().unwrap().is_none(), "the follower keeps running");
    follow.kill().await.unwrap();
}

#[tokio::test]
async fn completions_prints_scripts() {
    for (shell, marker) in [("bash", "complete "), ("zsh", "#compdef"), ("fish", "complete ")] {
        let script = nomad(["completions", shell]).ok().await.text();
        assert_mentions(&script, marker);
        assert_mentions(&script, "nomad");
    }
    assert_mentions(&nomad(["completions", "tcsh"]).fails(2).await, "tcsh");
}

#[tokio::test]
async fn every_command_has_help_with_examples() {
    let commands: [&[&str]; 16] = [
        &[],
        &["start"],
        &["put"],
        &["get"],
        &["list"],
        &["update"],
        &["delete"],
        &["repair"],
        &["log-level"],
        &["status"],
        &["actors"],
        &["trace"],
        &["config", "check"],
        &["debug", "kill"],
        &["bench"],
        &["completions"],
    ];
    for command in commands {
        let help = nomad([command, &["--help"]].concat()).ok().await.text();
        assert_mentions(&help, "usage");
        assert!(help.to_lowercase().contains("example"), "nomad {command:?} --help: {help}");
    }
    assert_mentions(&nomad(["--version"]).ok().await.text(), env!("CARGO_PKG_VERSION"));
}

#[tokio::test]
async fn bad_usage_exits_with_2() {
    let lines: [&[&str]; 8] = [
        &["no-such-command"],
        &["get"],
        &["get", "a", "--no-such-flag"],
        &["start", "--type", "hyper-peer"],
        &["put", "a", "b", "c"],
        &["get", "a", "--url", "not a url"],
        &["config"],
        &["completions"],
    ];
    for line in lines {
        nomad(line.iter().copied()).fails(2).await;
    }
}

#[tokio::test]
async fn unreachable_node_exits_4_with_hint() {
    let dir = TempDir::new().unwrap();
    let nowhere = dir.path().to_str().unwrap();
    for command in [&["get", "a"][..], &["status"], &["actors"], &["trace"], &["put", "a", "b"]] {
        // No node in the working directory, in the given directory, or at the given address.
        let output = nomad(command.iter().copied()).cwd(dir.path()).fails(4).await;
        assert_mentions(&output, "nomad start");
        let output = nomad([command, &["--data-dir", nowhere]].concat()).fails(4).await;
        assert_mentions(&output, nowhere);
        let output = nomad([command, &["--url", "http://127.0.0.1:1"]].concat()).fails(4).await;
        assert_mentions(&output, "127.0.0.1:1");
    }
}

#[tokio::test]
async fn node_is_found_by_data_dir_or_env() {
    let node = NODE.get();
    let (id, dir) = (node.id().await, node.data_dir.to_str().unwrap());
    let by_dir = nomad(["status", "--output", "json", "--data-dir", dir]).ok().await.json();
    assert_eq!(by_dir["nodeId"], id);
    let url = format!("http://{}", node.rest);
    let by_env = nomad(["status", "--output", "json"]).env("NOMAD_URL", &url).ok().await.json();
    assert_eq!(by_env["nodeId"], id);
}

#[tokio::test]
async fn config_check_prints_effective_config() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("nomad.yaml");
    std::fs::write(&file, "node:\n  maxPeers: 7\n  storage:\n    replicationFactor: 2\n").unwrap();
    let file = file.to_str().unwrap();
    let run = nomad(["config", "check", "-c", file]).cwd(dir.path());
    let output = run.env("NODE_WORLD_WIDTH", "100.0").env("NODE_STORAGE_REPLICATIONFACTOR", "4");
    let output = output.ok().await.text();
    let config: Value =
        serde_yaml_ng::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"));
    assert_eq!(config["node"]["maxPeers"], 7, "from the file");
    assert_eq!(config["node"]["world"]["width"], 100.0, "from the environment");
    assert_eq!(config["node"]["storage"]["replicationFactor"], 4, "environment over file");
    assert_eq!(config["node"]["storage"]["storageMode"], "safe", "the default");
    assert_eq!(config["schedule"]["healthCheck"], "20s", "the default");
}

/// Goal: all errors are reported at once, each with its key, value and source.
#[tokio::test]
async fn config_errors_are_reported_together() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("bad.yaml");
    let text = "node:\n  maxPeers: many\n  noSuchKey: 1\nschedule:\n  repair: 20\n";
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    for command in [&["config", "check"][..], &["start"]] {
        let run = nomad([command, &["-c", file]].concat()).cwd(dir.path());
        let run = run.env("NODE_STORAGE_STORAGEMODE", "quick").env("NODE_WORLD_HEIGHT", "-1");
        let output = run.fails(2).await;
        for part in [
            "node.maxPeers",
            "many",
            "noSuchKey",
            "schedule.repair",
            "20",
            "bad.yaml",
            "quick",
            "NODE_STORAGE_STORAGEMODE",
            "NODE_WORLD_HEIGHT",
            "-1",
        ] {
            assert_mentions(&output, part);
        }
    }
    let output = nomad(["config", "check", "-c", "/no/such/file.yaml"]).fails(2).await;
    assert_mentions(&output, "/no/such/file.yaml");
}

/// Goal: an exponential alias expansion (billion laughs) is refused within a second.
#[tokio::test]
async fn yaml_alias_bomb_is_refused_quickly() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("bomb.yaml");
    let mut bomb = "a0: &a0 [x, x]\n".to_owned();
    for n in 1..300 {
        bomb += &format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1);
    }
    std::fs::write(&file, bomb).unwrap();
    for command in [&["config", "check"][..], &["start"]] {
        let run = nomad([command, &["-c", file.to_str().unwrap()]].concat()).cwd(dir.path());
        assert_mentions(&run.cpu_seconds(1).fails(2).await, "10000 values");
    }
}

#[tokio::test]
async fn bench_prints_json_report() {
    let node = Node::start();
    let line = ["bench", "--duration", "1s", "--output", "json"];
    let report = nomad(line).on(&node).ok().await.json();
    assert_mentions(&report.to_string(), "p99");
}
