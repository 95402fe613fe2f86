//! A restore that stops says how far it got.

use serde_json::json;

use crate::support::{assert_mentions, cli::nomad, node::Node};

const OUTSIDE_WORLD: &str = r#"{"object":{"id":"far","version":"v","position":"99,99","value":""}}
{"end":{"objects":4}}
"#;

/// Returns a header and three objects whose ids start with `prefix`.
fn beginning(prefix: &str) -> String {
    let mut lines = vec![json!({ "snapshot": { "format": 1, "group": null, "at": 7 } })];
    for n in 0..3 {
        let id = format!("{prefix}:{n}");
        lines.push(json!({ "object": { "id": id, "version": "v", "value": "" } }));
    }
    lines.iter().map(|line| format!("{line}\n")).collect::<Vec<_>>().concat()
}

#[tokio::test]
async fn stopped_restore_reports_cause_and_exact_count() {
    let node = Node::start();
    for (prefix, rest, cause) in [
        ("truncated", "", "line 5"),
        ("malformed", "{\"object\":\n", "line 5"),
        ("refused", OUTSIDE_WORLD, "\"far\""),
    ] {
        let restore = nomad(["restore"]).on(&node).stdin(beginning(prefix) + rest);
        let message = restore.fails(1).await;
        assert_mentions(&message, cause);
        assert_mentions(&message, "3 objects restored");
        let listed = node.http().get(&format!("/nomad/v1/objects?prefix={prefix}")).await.ok();
        assert_eq!(listed["items"].as_array().unwrap().len(), 3, "{prefix}: {listed}");
    }
}
