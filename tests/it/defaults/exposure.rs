//! What a node without settings shows to others.

use std::{os::unix::fs::PermissionsExt as _, path::Path};

use serde_json::json;

use crate::support::{assert_mentions, cli::nomad, node::Node, secure::SecureNetwork};

#[tokio::test]
async fn node_beyond_loopback_needs_a_key_or_the_open_mode() {
    let check = || nomad(["config", "check"]).env("NODE_LISTEN", "0.0.0.0");
    assert_mentions(&check().fails(2).await, "security.mode to open");
    let open = || check().env("SECURITY_MODE", "open");
    open().ok().await;
    assert_mentions(
        &open().env("SECURITY_NETWORKKEY", "network.key").fails(2).await,
        "would be ignored",
    );
}

#[tokio::test]
async fn open_node_on_all_addresses_refuses_a_foreign_host() {
    let builder = Node::builder().env("NODE_LISTEN", "0.0.0.0").env("SECURITY_MODE", "open");
    let node = builder.started().await;
    let http = node.http();
    let put = async |host: &str| {
        let call = http.call("PUT", "/nomad/v1/objects/a").header("host", host);
        call.header("origin", format!("http://{host}")).body("1").send().await.status
    };
    assert_eq!(put("evil.example:8080").await, 403);
    assert_eq!(put("peer-1:8080").await, 201);
    assert_eq!(put("nomad-client.fleet.svc:8080").await, 204);
}

fn assert_private(path: &Path) {
    let mode = path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
    path.read_dir().into_iter().flatten().for_each(|entry| assert_private(&entry.unwrap().path()));
}

#[tokio::test]
async fn chains_and_exports_are_private() {
    let (node, dir) = (Node::builder().started().await, tempfile::tempdir().unwrap());
    nomad(["put", "van:1", "{}"]).on(&node).ok().await;
    let [chain, export] = ["chain", "vans.ndjson"].map(|name| dir.path().join(name));
    nomad(["snapshot", "--chain", chain.to_str().unwrap()]).on(&node).ok().await;
    nomad(["export", export.to_str().unwrap()]).on(&node).ok().await;
    assert_private(&chain);
    assert_private(&export);
}

#[tokio::test]
async fn position_grant_shows_no_value() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").started().await;
    let admin = node.http();
    for van in ["van:7", "van:8"] {
        let path = format!("/nomad/v1/objects/{van}");
        let put = admin.call("PUT", &path).header("nomad-position", "1,2");
        put.json(&json!({ "driver": "Ada" })).send().await.expect(201);
    }
    let customer = node.http_as(&network.credentials("order-42", &["position:van:7"]));
    let position = customer.get("/nomad/v1/objects/van:7/position").await.ok();
    assert!(position["x"] == 1.0 && !position.to_string().contains("Ada"), "{position}");
    for path in [
        "objects/van:7",
        "objects/van:8/position",
        "objects?prefix=van:",
        "nearby?x=1&y=2&value=true",
        "watch?id=van:7&value=true",
        "watch?id=van:7&where=driver%3D'Ada'",
        "watch?id=van:8",
        "watch?prefix=van:",
    ] {
        assert_eq!(customer.get(&format!("/nomad/v1/{path}")).await.status, 403, "{path}");
    }
}

#[tokio::test]
async fn changed_trigger_retains_its_retention_and_gives_a_new_host_a_new_secret() {
    // No event occurs, so the node posts nothing.
    let node = Node::builder().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1,127.0.0.2").started().await;
    let put = async |webhook: &str, retention: Option<&str>| {
        let trigger = json!({ "subjects": "van:", "fences": "site:", "webhook": webhook, "retention": retention });
        node.http().put("/nomad/v1/triggers/visits", &trigger).await.json()
    };
    let first = put("http://127.0.0.1:9/a", Some("30d")).await;
    let same_host = put("http://127.0.0.1:9/b", None).await;
    let other_host = put("http://127.0.0.2:9/b", None).await;
    assert!(first["secret"].is_string() && same_host["secret"] == first["secret"]);
    assert!(other_host["secret"].is_string() && other_host["secret"] != first["secret"]);
    assert_eq!([&first["retention"], &other_host["retention"]], ["30d"; 2]);
}
