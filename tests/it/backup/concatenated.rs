//! `nomad restore` reads its input to the end: every snapshot in it, and nothing else.

use serde_json::json;

use crate::support::{assert_mentions, cli::nomad, json::base64, node::Node};

/// Returns a snapshot in which each of `ids` has `value`.
fn snapshot(ids: &[&str], value: &str) -> String {
    let mut lines = vec![json!({ "snapshot": { "format": 1, "group": null, "at": 7 } })];
    for id in ids {
        lines.push(json!({ "object": { "id": id, "version": "v", "value": base64(value) } }));
    }
    lines.push(json!({ "end": { "objects": ids.len() } }));
    lines.iter().map(|line| format!("{line}\n")).collect::<Vec<_>>().concat()
}

#[tokio::test]
async fn concatenated_snapshots_are_restored_in_order() {
    let node = Node::start();
    let parts = [
        snapshot(&["a", "both"], "first"),
        snapshot(&[], ""),
        "\n".to_owned(),
        snapshot(&["both", "b"], "second"),
        "\r\n\n".to_owned(),
    ];
    let output = nomad(["restore"]).on(&node).stdin(parts.concat()).ok().await.text();
    assert_mentions(&output, "3 objects restored, 1 were there already");
    for (id, value) in [("a", "first"), ("both", "first"), ("b", "second")] {
        let object = node.http().get(&format!("/nomad/v1/objects/{id}")).await.expect(200);
        assert_eq!(object.body, value, "{id}");
    }
}

#[tokio::test]
async fn input_after_trailer_must_be_whole_snapshot() {
    let node = Node::start();
    let (first, second) = (snapshot(&["a"], "first"), snapshot(&["b"], "second"));
    let (without_trailer, _) = second.rsplit_once("{\"end\"").unwrap();
    let (_, without_header) = second.split_once('\n').unwrap();
    let newer = second.replace("\"format\":1", "\"format\":99");
    for (rest, line) in [
        ("some text\n", "line 4"),
        (without_header, "line 4"),
        (newer.as_str(), "line 4"),
        (without_trailer, "line 6"),
    ] {
        let restore = nomad(["restore"]).on(&node).stdin(format!("{first}{rest}"));
        assert_mentions(&restore.fails(1).await, line);
    }
}
