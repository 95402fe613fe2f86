//! Walks every row of the route tables with every kind of credential.

use std::{collections::BTreeSet, convert::Infallible, task::Poll};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body::Frame;
use http_body_util::StreamBody;
use serde_json::{Value, json};
use tonic::Code;

use super::{Fixture, HOUR, Sender, is_for_nodes, token_at};
use crate::{
    access::need::Need,
    grpc::route::{PEER, STORAGE},
    rest,
};
use nomad_config::SecurityMode;
use nomad_proto::{
    groupstorage::{
        DeleteObjectRequest, IncrementRequest, PatchRequest, PutObjectRequest, TouchRequest,
        TransactionOperation, TransactionRequest, transaction_operation::Operation,
    },
    models::GameObjectGrpc,
};
use nomad_security::NetworkKey;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Unauthenticated,
    Denied,
    /// It has reached its handler, whatever that responded.
    Admitted,
}

use Outcome::{Admitted, Denied, Unauthenticated};

fn rows() -> impl Iterator<Item = (Need, &'static str)> {
    let rpcs = STORAGE.iter().chain(PEER).map(|route| (route.need, route.path));
    // Both listeners serve health and reflection.
    let mut seen = BTreeSet::new();
    rest::calls().chain(rpcs).filter(move |(_, call)| seen.insert(*call))
}

fn is_open(need: Need) -> bool {
    matches!(need, Need::Probe | Need::Public)
}

/// Returns the least grant that meets a need, and all those that must not.
fn grants(need: Need) -> (String, String) {
    let all = ["read:*", "write:*", "move:*", "report:*", "delete:*", "events:*", "metrics"];
    let enough: Vec<_> = match need {
        Need::Probe | Need::Public | Need::Credential => Vec::new(),
        Need::Objects(verbs) | Need::Positions(verbs) => {
            verbs.iter().map(|verb| format!("{verb}:*")).collect()
        }
        Need::Report => vec!["report:*".into(), "move:*".into()],
        Need::History => vec!["history:*".into()],
        Need::Events => vec!["events:*".into()],
        Need::Metrics => vec!["metrics".into()],
        Need::Admin | Need::AdminChange | Need::Node => vec!["admin".into()],
    };
    let others: Vec<_> = all.into_iter().filter(|it| !enough.iter().any(|one| one == it)).collect();
    (enough.into_iter().next().unwrap_or_default(), others.join(" "))
}

/// Makes a call that would change the objects `old` or `new` or a setting, if it can.
async fn attempt(fixture: &Fixture, sender: &Sender, call: &str) -> Outcome {
    if call.starts_with('/') {
        let object = |id: &str| Some(GameObjectGrpc { id: id.into(), ..GameObjectGrpc::default() });
        let opened = match call.rsplit('/').next().unwrap() {
            "put" => fixture.open(sender, call, &PutObjectRequest { object: object("new") }).await,
            "update" | "upsert" => {
                fixture.open(sender, call, &PutObjectRequest { object: object("old") }).await
            }
            "delete" | "get" => {
                let request = DeleteObjectRequest { id: "old".into(), version: String::new() };
                fixture.open(sender, call, &request).await
            }
            "increment" => {
                let request = IncrementRequest { id: "old".into(), ..Default::default() };
                fixture.open(sender, call, &request).await
            }
            "patch" => {
                let request =
                    PatchRequest { id: "old".into(), patch: "{}".into(), ..Default::default() };
                fixture.open(sender, call, &request).await
            }
            "touch" => {
                let request = TouchRequest { id: "old".into(), ttl: Some(0), ..Default::default() };
                fixture.open(sender, call, &request).await
            }
            "transaction" => {
                let delete = DeleteObjectRequest { id: "old".into(), version: String::new() };
                let operation = Some(Operation::Delete(delete));
                let operations = vec![TransactionOperation { operation, ..Default::default() }];
                fixture.open(sender, call, &TransactionRequest { operations }).await
            }
            _ => fixture.open(sender, call, &()).await,
        };
        return match opened.err().map(|status| (status.code(), status)) {
            Some((Code::Unauthenticated, _)) => Unauthenticated,
            Some((Code::PermissionDenied, _)) => Denied,
            Some((_, status)) if status.message().contains("no method") => panic!("{status}"),
            _ => Admitted,
        };
    }
    let body = match call {
        "POST /nomad/v1/batch" | "POST /nomad/v1/transaction" => {
            json!({"operations": [{"delete": {"id": "old"}}]})
        }
        "POST /nomad/v1/positions" => json!([{"id": "old", "x": 2, "y": 2}]),
        _ if call.ends_with("increment") => json!({}),
        _ if call.ends_with("position") => json!({"x": 2, "y": 2}),
        _ => json!({
            "id": if call.ends_with("put") { "new" } else { "old" },
            "mode": "safe", "migration": true, "replicationFactor": 2, "subject": "victim", "limit": 1
        }),
    };
    let parameters = ["{id}", "{name}", "{key}", "{group}", "{file}"];
    let target = parameters.iter().fold(call.to_owned(), |call, name| call.replace(name, "old"));
    let target = if call.ends_with("owntracks") { target + "?retain=false" } else { target };
    let sender = match call.ends_with("touch") {
        true => sender.with("nomad-expires", "0"),
        false => sender.clone(),
    };
    let reply = fixture.send(&sender, &target, body).await;
    assert!(reply.status != 405 && !reply.text.contains("there is no path"), "{call}: {reply:?}");
    assert_eq!(reply.headers.contains_key("www-authenticate"), reply.status == 401, "{call}");
    match reply.status {
        401 => Unauthenticated,
        // The node's settings allow neither a capture nor a kill.
        403 if !reply.text.contains("debug.allow") => Denied,
        _ => Admitted,
    }
}

/// Returns all that a call could change.
async fn state(fixture: &Fixture) -> Vec<Value> {
    let mut state = Vec::new();
    for path in ["objects", "objects/old/position", "position", "revocations"] {
        state.push(fixture.get(&fixture.admin, &format!("/nomad/v1/{path}")).await.json());
    }
    let status = fixture.get(&fixture.admin, "/nomad/v1/status").await.json();
    state.extend(["settings", "epoch", "state", "members"].map(|name| status[name].clone()));
    state.push(status["store"]["writes"].clone());
    state
}

#[tokio::test]
async fn every_call_refuses_bad_credentials_and_changes_nothing() {
    let fixture = Fixture::start().await;
    let (expired, revoked) = (fixture.token("expired", "admin"), {
        token_at(&fixture.node, &fixture.key, ("revoked", "admin"), 9 * HOUR)
    });
    fixture.revoke("subject", "revoked").await;
    fixture.node.clock.advance_ms(2 * HOUR.as_millis() as u64);
    fixture.put("old", "1,1").await;
    let other = NetworkKey::generate("other").unwrap();
    let valid = fixture.token("1", "admin");
    let claims = valid.split('.').nth(1).unwrap();
    let senders = [
        ("missing", Sender::anonymous()),
        ("expired", Sender::bearer(&expired)),
        ("revoked", Sender::bearer(&revoked)),
        ("invalid", Sender::bearer(&token_at(&fixture.node, &other, ("1", "admin"), HOUR))),
        (
            "invalid",
            Sender::bearer(&format!("{}.{claims}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#))),
        ),
    ];
    let before = state(&fixture).await;
    for (number, (need, call)) in (0..).zip(rows()) {
        for (reason, sender) in &senders {
            // One address would have to pause after each failure.
            let mut sender = sender.clone();
            sender.transport.address = [192, 0, 2, number].into();
            let reason = if is_for_nodes(call) { "invalid" } else { reason };
            let counted = fixture.refusals(reason);
            let expected = if is_open(need) { Admitted } else { Unauthenticated };
            assert_eq!(attempt(&fixture, &sender, call).await, expected, "{call}: {reason}");
            assert_eq!(fixture.refusals(reason) - counted, f64::from(!is_open(need)), "{call}");
        }
        let expected = if need == Need::Probe { Admitted } else { Denied };
        assert_eq!(attempt(&fixture, &fixture.admin.without_tls(), call).await, expected, "{call}");
        let expected = match need {
            _ if is_for_nodes(call) => Unauthenticated,
            Need::Probe | Need::Public | Need::Credential => Admitted,
            _ => Denied,
        };
        let sender = fixture.sender("1", &grants(need).1);
        assert_eq!(attempt(&fixture, &sender, call).await, expected, "{call}: too few grants");
    }
    assert_eq!(state(&fixture).await, before);
    fixture.node.stop().await;
}

#[tokio::test]
async fn every_call_admits_the_least_grant_that_it_needs() {
    let fixture = Fixture::start().await;
    fixture.put("old", "1,1").await;
    let node = Sender::presenting(&fixture.key.issue_node("peer", &[], HOUR).unwrap());
    let before = state(&fixture).await;
    for (need, call) in rows() {
        let mut least = grants(need).0;
        if call.ends_with("increment") {
            let writer = fixture.sender("1", &least);
            assert_eq!(attempt(&fixture, &writer, call).await, Denied, "{call}");
            least.push_str(" read:*");
        }
        if call.ends_with("transaction") {
            // It deletes, and a denied operation fails the whole call.
            let reader = fixture.sender("1", &least);
            assert_eq!(attempt(&fixture, &reader, call).await, Denied, "{call}");
            least = "delete:*".into();
        }
        let sender = if is_for_nodes(call) { node.clone() } else { fixture.sender("1", &least) };
        assert_eq!(attempt(&fixture, &sender, call).await, Admitted, "{call}");
    }
    let after = state(&fixture).await;
    for part in 0..5 {
        assert_ne!(after[part], before[part], "the attempts can change part {part}");
    }
    fixture.node.stop().await;
}

/// The table is checked against a rule of its own: a subject with all verbs may use only these.
#[tokio::test]
async fn verbs_admit_no_call_about_the_node() {
    let fixture = Fixture::start().await;
    let sender = fixture.sender("1", "read,write,move,delete:*");
    let about_node = [
        "debug",
        "config",
        "metrics",
        "status",
        "log-level",
        "revocations",
        "adopt",
        "leave",
        "v1/init",
        "v1/recover",
        "balance",
        "members",
        "demo/groups",
        "demo/players",
        "v1/nodes",
        "trackers/problems",
        "crowd",
        "repair",
        "compaction",
        "forget",
        "/home",
        "kill",
        "restart",
        "PUT /nomad/v1/position",
        "GroupLedger",
        "PeerService/",
        "/triggers/",
        "Trigger",
        "/history",
        "History",
        "GetTrip",
        "GetVisit",
        "/backup/pending",
        "/backup/segments",
    ];
    for (_, call) in rows() {
        // Any caller may list the rules, and sees those of its grants.
        let lists_rules = ["/history/rules", "/backup/history", "ListHistoryRules", "ListTriggers"]
            .iter()
            .any(|end| call.ends_with(end));
        let is_about_node =
            about_node.iter().any(|part| call.contains(part)) && !lists_rules || is_for_nodes(call);
        assert_eq!(attempt(&fixture, &sender, call).await != Admitted, is_about_node, "{call}");
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn peer_listener_takes_only_valid_node_certificates() {
    let fixture = Fixture::start().await;
    let node = Sender::presenting(&fixture.key.issue_node("peer", &[], HOUR).unwrap());
    let client =
        Sender::presenting(&fixture.key.issue_client("1", &["admin".into()], HOUR).unwrap());
    assert_eq!(attempt(&fixture, &node, "GET /nomad/v1/whoami").await, Unauthenticated);
    fixture.node.clock.advance_ms(60_000);
    fixture.revoke("node", "peer").await;
    for (_, call) in rows().filter(|(_, call)| is_for_nodes(call)) {
        for sender in [&node, &client, &fixture.admin] {
            assert_eq!(attempt(&fixture, sender, call).await, Unauthenticated, "{call}");
        }
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn permissive_node_admits_anonymous_calls_and_refuses_bad_tokens() {
    let fixture = Fixture::with(|it| it.security.mode = Some(SecurityMode::Permissive)).await;
    let (anonymous, player) = (Sender::anonymous().without_tls(), fixture.sender("1", "read:a"));
    for (_, call) in rows() {
        assert_eq!(attempt(&fixture, &anonymous, call).await, Admitted, "{call}");
    }
    let counted = rows().filter(|(need, _)| !is_open(*need) && *need != Need::Node).count();
    assert_eq!(fixture.metric("anonymous_requests_total"), counted as f64);
    let status = fixture.get(&fixture.admin, "/nomad/v1/status").await.json();
    assert_eq!(status["security"]["anonymousRequests"], counted);
    assert_eq!(
        (&status["security"]["mode"], fixture.metric("enforced")),
        (&json!("permissive"), 0.0)
    );
    for call in ["POST /nomad/v1/leave", "/grpc.peerservice.PeerService/removePeer"] {
        assert_eq!(attempt(&fixture, &player, call).await, Denied, "{call}");
        assert_eq!(attempt(&fixture, &Sender::bearer("x"), call).await, Unauthenticated, "{call}");
    }
    fixture.node.stop().await;
}

#[tokio::test]
async fn refused_request_has_its_body_unread() {
    let fixture = Fixture::start().await;
    let body = || {
        StreamBody::new(futures::stream::poll_fn(
            |_| -> Poll<Option<Result<Frame<Bytes>, Infallible>>> { panic!("the body was read") },
        ))
    };
    for (sender, status, code) in
        [(Sender::anonymous(), 401, "16"), (fixture.sender("1", ""), 403, "7")]
    {
        let request = sender.request("PUT", "/nomad/v1/objects/a", body());
        assert_eq!(fixture.rest.handle_request(request).await.status(), status);
        let sender = sender.with("content-type", "application/grpc");
        let request = sender.request("POST", "/grpc.groupstorage.GroupStorageService/put", body());
        assert_eq!(fixture.storage.handle_request(request).await.headers()["grpc-status"], code);
    }
    fixture.node.stop().await;
}
