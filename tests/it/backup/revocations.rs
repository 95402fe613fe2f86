//! Revocations survive a snapshot and a restore, and a snapshot that lacks them says so.

use serde_json::{Value, json};

use crate::support::{assert_mentions, cli::nomad, node::Node, secure::SecureNetwork};

const REVOCATIONS: &str = "/nomad/v1/revocations";
const WHOAMI: &str = "/nomad/v1/whoami";
const LACKS: &str = "the snapshot lacks the revocations";

async fn start(network: &SecureNetwork) -> Node {
    Node::builder().secure(network, "enforced").started().await
}

async fn revocations(node: &Node) -> Value {
    node.http().get(REVOCATIONS).await.ok()["items"].clone()
}

#[tokio::test]
async fn revoked_credentials_stay_revoked_after_a_restore_into_an_empty_node() {
    let network = SecureNetwork::new();
    let (from, to) = tokio::join!(start(&network), start(&network));
    let revoked = network.credentials("ada", &["read:*"]);
    for name in [json!({ "subject": "ada" }), json!({ "node": "stolen" })] {
        from.http().post(REVOCATIONS, &name).await.ok();
    }
    let saved = nomad(["snapshot"]).on(&from).ok().await;
    assert!(!saved.stderr.contains(LACKS), "{}", saved.stderr);
    let reissued = network.credentials("ada", &["read:*"]);

    let restore = |args: &[&str]| nomad(args.iter().copied()).on(&to).stdin(saved.text());
    // A restore can be run again.
    for _ in 0..2 {
        let restored = restore(&["restore"]).ok().await;
        assert_mentions(&to.http_as(&revoked).get(WHOAMI).await.expect(401).text(), "revoked");
        assert_eq!(revocations(&to).await, revocations(&from).await);
        assert_mentions(&restored.text(), "2 revocations restored");
        assert!(!restored.stderr.contains(LACKS), "{}", restored.stderr);
    }
    to.http_as(&reissued).get(WHOAMI).await.ok();

    let writer = network.token("writer", &["write:*"]);
    for (partial, reason) in [
        (restore(&["restore"]).env("NOMAD_TOKEN", &writer), "the grant admin"),
        (restore(&["restore", "--prefix", "van:"]), "--prefix"),
    ] {
        let warnings = partial.ok().await.stderr;
        assert_mentions(&warnings, "left out 2 revocations");
        assert_mentions(&warnings, reason);
    }
}

#[tokio::test]
async fn snapshot_without_revocations_says_so_when_it_is_made_and_restored() {
    let network = SecureNetwork::new();
    let node = start(&network).await;
    let reader = network.token("backup", &["read:*", "metrics"]);
    let limited = nomad(["snapshot"]).on(&node).env("NOMAD_TOKEN", &reader).ok().await;
    assert_mentions(&limited.stderr, LACKS);

    let older = |format: u32| {
        let header = json!({ "snapshot": { "format": format, "group": null, "at": 7 } });
        format!("{header}\n{}\n", json!({ "end": { "objects": 0 } }))
    };
    for snapshot in [limited.text(), older(1), older(2)] {
        assert_mentions(&nomad(["restore"]).on(&node).stdin(snapshot).ok().await.stderr, LACKS);
    }

    // An empty list is complete.
    let complete = nomad(["snapshot"]).on(&node).ok().await.text();
    assert_mentions(&complete, r#""hasRevocations":true"#);
    let restored = nomad(["restore"]).on(&node).stdin(complete).ok().await;
    assert!(!restored.stderr.contains(LACKS), "{}", restored.stderr);
}
