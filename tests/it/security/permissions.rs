//! Credentials at real nodes, over TLS. The tests in `src/api/access` walk all routes and grants.

use std::fs;

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{Message, client::IntoClientRequest as _};
use tonic::Code;

use crate::support::{
    cli::nomad,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, wait_for_log},
    eventually,
    host::{Connector, HTTP_1},
    node::Node,
    secure::{Credentials, LIFETIME, SecureNetwork},
    watch::{on_prefix, open_as},
};

const WHOAMI: &str = "/nomad/v1/whoami";
const REVOCATIONS: &str = "/nomad/v1/revocations";

async fn audit_line(node: &Node, outcome: Value) -> Value {
    let is_it = |line: &Value| line["target"] == "nomad::audit" && line["outcome"] == outcome;
    wait_for_log(node, &format!("with the outcome {outcome}"), is_it).await
}

/// Opens a WebSocket with one token and renews it with another.
async fn renew_on_websocket(node: &Node, network: &SecureNetwork, [first, second]: [&str; 2]) {
    let connector = Connector::new(&node.netns, &network.anonymous(), HTTP_1);
    let mut request = format!("wss://{}/nomad/v1/watch", node.rest).into_client_request().unwrap();
    let protocols = format!("nomad.watch.v1, bearer.{first}").parse().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", protocols);
    let stream = connector.connect(&node.rest).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async(request, stream).await.unwrap();
    for request in [json!({"token": second}), json!({"start": {"ids": ["renewed"]}})] {
        socket.send(Message::text(request.to_string())).await.unwrap();
    }
    let response = socket.next().await.unwrap().unwrap();
    assert!(response.to_text().unwrap().contains("snapshotEnd"), "{response}");
}

#[tokio::test]
async fn node_counts_and_audits_callers_and_logs_no_token() {
    let network = SecureNetwork::new();
    let builder = Node::builder().secure(&network, "enforced").env("DEBUG_ALLOWCAPTURE", true);
    let mut node = builder.env("LOG_LEVEL", "trace,nomad::message=trace").started().await;
    let admin = node.http();
    admin.post("/nomad/debug/trace", &json!({"limit": 1_000})).await.expect(202);
    let line = audit_line(&node, json!(202)).await;
    let fields = ["subject", "credential", "address", "call", "arguments"].map(|name| &line[name]);
    let expected = ["admin", "token", "127.0.0.1", "POST /nomad/debug/trace", r#"{"limit":1000}"#];
    assert_eq!(fields, expected);

    let (subject, foreign) = (r#"1" outcome="forged"#, SecureNetwork::new());
    let tokens = [
        network.token(subject, &["read:own"]),
        network.token(subject, &["read:own", "read:renewed"]),
        foreign.admin_token(),
        node.credentials.token.clone().unwrap(),
    ];
    let [player, alien] = [&tokens[0], &tokens[2]].map(|it| network.anonymous().with_token(it));
    let http = node.http_as(&player);
    for _ in 0..20 {
        http.get("/nomad/v1/objects/other").await.problem(403, "PERMISSION_DENIED");
    }
    node.http_as(&alien).get(WHOAMI).await.problem(401, "UNAUTHENTICATED");
    let refused = open_as(&node.storage, &alien, &on_prefix(""), None).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    renew_on_websocket(&node, &network, [&tokens[0], &tokens[1]]).await;
    admin.post(REVOCATIONS, &json!({"subject": tokens[0]})).await.expect(400);

    let certified = node.http_as(&network.client_certificate("service", &["metrics"]));
    assert_eq!(certified.get(WHOAMI).await.ok()["credential"], "certificate");
    certified.get("/nomad/v1/objects/other").await.problem(403, "PERMISSION_DENIED");
    let foreign_certificate = foreign.key().issue_client("x", &[], LIFETIME);
    let untrusted = node.http_as(&network.presenting(&foreign_certificate.unwrap()));
    assert!(untrusted.call("GET", WHOAMI).try_send().await.is_err());
    node.http_as(&Credentials::default()).get("/readyz").await.ok();
    let plain = node.http_as(&player.without_tls()).get(WHOAMI).await;
    assert!(plain.problem(403, "PERMISSION_DENIED").contains("use https"));

    for (name, value) in [
        ("enforced", 1),
        (r#"refusals_total{reason="permission"}"#, 21),
        (r#"refusals_total{reason="invalid"}"#, 2),
        (r#"refusals_total{reason="plaintext"}"#, 1),
        (r#"plain_connections_total{channel="client"}"#, 1),
        (r#"refused_connections_total{channel="client"}"#, 1),
    ] {
        let name = format!("nomad_security_{name}");
        let is_counted = async || (certified.metric(&name).await == value).then_some(());
        eventually(&name, CONVERGE_TIMEOUT, is_counted).await;
    }
    let mut seen = String::new();
    for path in ["/nomad/debug/trace?limit=10000", "/nomad/debug/trace/capture", "/metrics"] {
        seen += &admin.get(path).await.page(200).text();
    }
    node.stop().await;
    audit_line(&node, json!(400)).await;
    seen += &node.output().text();
    // tungstenite would log frames in hexadecimal too.
    let hex = |text: &str| text.bytes().map(|byte| format!("{byte:02x}")).collect::<String>();
    for part in tokens.iter().flat_map(|token| token.split('.').skip(1)) {
        let leak = seen.lines().find(|line| line.contains(part) || line.contains(&hex(part)));
        assert_eq!(leak, None);
    }
    let lines = node.output().json_lines();
    let denials: Vec<_> = lines.iter().filter(|line| line["subject"] == subject).collect();
    assert!(matches!(denials[..], [only] if only["outcome"] == "permission"), "{denials:?}");
}

#[tokio::test]
async fn provider_keys_are_reloaded_without_restart() {
    // Any network key can stand in for a provider: its certificate has the public key.
    let [network, old, new] = [(); 3].map(|()| SecureNetwork::new());
    let file = network.dir().join("provider.pem");
    let replace = |contents: &str| {
        let staged = file.with_extension("new");
        fs::write(&staged, contents).unwrap();
        fs::rename(staged, &file).unwrap();
    };
    let settings = [
        ("SECURITY_TOKENS_KEYS", file.to_str().unwrap()),
        ("SECURITY_TOKENS_ISSUER", "nomad"),
        ("SECURITY_TOKENS_AUDIENCE", "nomad"),
    ];
    let builder = Node::builder().secure(&network, "enforced");
    let builder = settings.iter().fold(builder, |builder, (name, value)| builder.env(name, value));
    replace(&old.key().certificates_pem());
    let mut node = builder.started().await;
    let [with_old, with_new] =
        [&old, &new].map(|it| network.anonymous().with_token(&it.token("1", &["read:*"])));
    let mut watch = open_as(&node.storage, &with_old, &on_prefix(""), None).await.unwrap();
    node.http_as(&with_new).get(WHOAMI).await.problem(401, "UNAUTHENTICATED");

    replace("half a file");
    let failures = async || node.http().metric("nomad_security_reload_failures_total").await;
    eventually("the failure", CONVERGE_TIMEOUT, async || (failures().await == 1).then_some(()))
        .await;
    node.http_as(&with_old).get(WHOAMI).await.ok();

    replace(&new.key().certificates_pem());
    assert!(end_of(&mut watch).await.message().contains("no longer trusted"));
    node.http_as(&with_new).get(WHOAMI).await.ok();
    node.http_as(&with_old).get(WHOAMI).await.problem(401, "UNAUTHENTICATED");
    node.stop().await;

    replace("half a file");
    let data_dir = network.dir().join("data");
    let start = nomad(["start", "--data-dir", data_dir.to_str().unwrap()])
        .env("SECURITY_NETWORKKEY", network.key_path().to_str().unwrap());
    let refused = settings.iter().fold(start, |start, (name, value)| start.env(name, value));
    let refused = refused.run().await;
    let text = refused.combined_output();
    assert!(refused.code != 0 && text.contains("provider.pem"), "{text}");
}

/// Reads a stream to the error that ends it.
async fn end_of<M>(stream: &mut tonic::Streaming<M>) -> tonic::Status {
    let end = async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    };
    tokio::time::timeout(CONVERGE_TIMEOUT, end).await.expect("the stream ends")
}

#[tokio::test]
async fn revocation_ends_watch_on_every_node() {
    let network = SecureNetwork::new();
    let mut cluster = Cluster::new().secure(&network, "enforced");
    cluster.add_group(Role::SuperPeer, 3).await;
    let player = network.credentials("1", &["read:player:*"]);
    let mut watches = Vec::new();
    for node in (0..3).map(|number| cluster.node(number)) {
        watches.push(open_as(&node.storage, &player, &on_prefix("player:"), None).await.unwrap());
    }
    let receipt = cluster.node(1).http().post(REVOCATIONS, &json!({"subject": "1"})).await.ok();
    assert!(receipt["members"] == 3 && receipt["nodes"].as_u64() >= Some(2), "{receipt}");
    for (number, watch) in watches.iter_mut().enumerate() {
        let status = end_of(watch).await;
        assert!(status.code() == Code::Unauthenticated && status.message().contains("revoked"));
        cluster.node(number).http_as(&player).get(WHOAMI).await.problem(401, "UNAUTHENTICATED");
    }
    cluster.node(2).http_as(&network.credentials("1", &[])).get(WHOAMI).await.ok();
    cluster.stop_all().await;
}
