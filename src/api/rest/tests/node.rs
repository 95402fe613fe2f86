//! Tests of the node endpoints: settings, status, traces, actors and the Swagger UI.

use std::time::Duration;

use serde_json::{Value, json};

use super::Client;
use crate::{backend::NodePhase, test_backend::NODE};
use nomad_config::Config;
use nomad_core::model::node_id::NodeId;
use nomad_ports::object_store::StoreHealth;

#[tokio::test]
async fn settings_are_set_by_their_bodies() {
    let client = Client::start().await;
    let post = async |path: &str, body: &str| {
        client.send(&format!("POST /nomad/config/{path}"), &[], body.to_owned()).await
    };
    let table = [
        ("storage", r#"{"mode":"safe"}"#, json!({ "storageMode": "safe" })),
        ("retrieval", r#"{"mode":"parallel"}"#, json!({ "retrievalMode": "parallel" })),
        ("groups/migration", r#"{"migration":true}"#, json!({ "migration": true })),
        (
            "groups/replication-factor",
            r#"{"replicationFactor":4}"#,
            json!({ "replicationFactor": 4 }),
        ),
    ];
    for (path, body, expected) in table {
        let response = post(path, body).await;
        assert_eq!((response.status, response.json()), (200, expected), "{path}");
    }
    let before = client.node.backend.status().settings;
    for (path, body, named) in [
        ("storage", "", "mode"),
        ("storage", "{}", "mode"),
        ("groups/replication-factor?rf=2", "", "rf"),
        ("storage", r#"{"mode":"parallel"}"#, "parallel"),
        ("storage", r#"{"mode":7}"#, "7"),
        ("groups/migration", r#"{"migration":"yes"}"#, "yes"),
        ("groups/replication-factor", r#"{"replicationFactor":0}"#, "0"),
        ("groups/replication-factor", r#"{"replicationFactor":65}"#, "65"),
        ("groups/replication-factor", r#"{"replicationFactor":"4"}"#, "\"4\""),
    ] {
        let (status, _, detail) = post(path, body).await.problem();
        assert!(status == 400 && detail.contains(named), "{path} {body}: {detail}");
    }
    let after = client.node.backend.status().settings;
    assert_eq!(format!("{before:?}"), format!("{after:?}"));
    client.node.stop().await;
}

#[tokio::test]
async fn node_reports_health_status_groups_and_metrics() {
    let client = Client::start().await;
    assert_eq!(client.get("/healthz").await.json(), json!({ "status": "UP", "nodeId": NODE }));
    assert_eq!(client.get("/readyz").await.json(), json!({ "ready": true }));
    assert_eq!(client.get("/nomad/v1/status").await.json()["nodeId"], NODE);
    let groups = client.get("/nomad/v1/groups").await.json();
    assert_eq!(groups["groups"][0]["name"], "group-TestNode");
    assert_eq!(client.get("/nomad/v1/groups/group-TestNode").await.json(), groups);
    let (status, _, detail) = client.get("/nomad/v1/groups/other").await.problem();
    assert!(status == 404 && detail.contains("other"), "{detail}");
    let metrics = client.get("/metrics").await;
    assert!(
        metrics.header("content-type").starts_with("application/openmetrics-text; version=1.0.0")
    );
    assert!(metrics.body.ends_with(b"# EOF\n"));
    client.node.phase.send_replace(NodePhase::Draining);
    let unready = client.get("/readyz").await;
    assert_eq!((unready.problem().0, unready.header("retry-after")), (503, "1"));
    assert!(unready.problem().2.contains("shutting down"));
    client.node.store.set_health(StoreHealth::ReadOnly { reason: "the disk is full".into() });
    let refused = client.post("/nomad/storage/put", &json!({ "id": "a" })).await;
    assert_eq!((refused.problem().0, refused.header("retry-after")), (503, "1"));
    assert!(refused.problem().2.contains("the disk is full"));
    client.node.stop().await;
}

#[tokio::test]
async fn log_level_is_unavailable_with_foreign_subscriber() {
    let client = Client::start().await;
    let (status, _, detail) = client.get("/nomad/v1/log-level").await.problem();
    assert!(status == 412 && detail.contains("set the level there"), "{status}: {detail}");
    client.node.stop().await;
}

#[tokio::test]
async fn trace_steps_can_be_queried_captured_and_followed() {
    let mut config = Config::default();
    config.debug.allow_capture = true;
    let client = Client::with(config).await;
    // A write to the same shard ensures that its worker has finished starting up.
    client.post("/nomad/storage/put", &json!({ "id": "world/7/tree:42" })).await;
    let request = client.post("/nomad/storage/put", &json!({ "id": "a" })).await;
    let request = request.header("nomad-request-id").to_owned();
    for query in ["object=a".to_owned(), format!("request={request}")] {
        let found = client.get(&format!("/nomad/debug/trace?{query}")).await.json();
        let steps = found["steps"].as_array().unwrap();
        let kinds: Vec<_> = steps.iter().map(|step| step["to"].as_str().unwrap()).collect();
        for to in ["replica_writer-", "writer", "rest"] {
            assert!(kinds.iter().any(|kind| kind.starts_with(to)), "{kinds:?}");
        }
        let is_of_it = |step: &&Value| step["request"] == request.as_str();
        // A worker's one-time setup before its first write belongs to no request.
        let of_it = steps.iter().filter(is_of_it).count();
        let least = if query.starts_with("request") { steps.len() } else { 2 };
        assert!(of_it >= least, "{steps:?}");
        assert_eq!(found["next"], steps.last().unwrap()["seq"]);
    }
    let last = client.get("/nomad/debug/trace?limit=1").await.json()["next"].clone();
    // Reading the trace is not recorded, so the edge has no new step until the next request.
    let none = client.get(&format!("/nomad/debug/trace?after={last}&actor=rest")).await.json();
    assert_eq!(none, json!({ "steps": [], "next": last, "completeSince": none["completeSince"] }));
    let follow = format!("/nomad/debug/trace?after={last}&wait=30&object=b");
    let object = json!({ "id": "b" });
    let (followed, put) =
        tokio::join!(client.get(&follow), client.post("/nomad/storage/put", &object));
    assert_eq!((followed.json()["steps"][0]["object"].as_str(), put.status), (Some("b"), 200));
    for query in ["limit=0", "limit=10001", "limit=none", "wait=31", "request=abc", "after=-1"] {
        assert_eq!(
            client.get(&format!("/nomad/debug/trace?{query}")).await.problem().0,
            400,
            "{query}"
        );
    }
    assert_eq!(client.get("/nomad/debug/trace/capture").await.problem().0, 404);
    for (body, named) in [
        (json!({}), "missing"),
        (json!({ "limit": 0 }), "limit is 0"),
        (json!({ "limit": -3 }), "limit is -3"),
        (json!({ "limit": 10_001 }), "limit is 10001"),
    ] {
        let (_, field, detail) = client.post("/nomad/debug/trace", &body).await.problem();
        assert!(field == "limit" && detail.contains(named), "{body}: {detail}");
    }
    let started = client.post("/nomad/debug/trace", &json!({ "limit": 1, "object": "a" })).await;
    assert_eq!((started.status, &started.json()["limit"]), (202, &json!(1)));
    let second = client.post("/nomad/debug/trace", &json!({ "limit": 1 })).await.problem();
    assert!(second.0 == 412 && second.2.contains("0 of 1 steps"), "one at a time: {second:?}");
    client.get("/nomad/storage/get/a").await;
    let capture = client.get("/nomad/debug/trace/capture").await.json();
    assert_eq!(capture["kept"], 1);
    assert!(capture["steps"][0]["detail"].as_str().unwrap().starts_with("mode "));
    assert_eq!(client.send("DELETE /nomad/debug/trace", &[], "").await.status, 204);
    assert_eq!(client.get("/nomad/debug/trace/capture").await.status, 404);
    client.node.stop().await;
}

#[tokio::test]
async fn requests_are_filtered_and_their_steps_outlast_others_once_read() {
    let mut config = Config::default();
    config.trace.records = 128;
    let client = Client::with(config).await;
    let mut ids = Vec::new();
    for id in ["van:1", "van:2"] {
        let put = client.post("/nomad/storage/put", &json!({ "id": id })).await;
        ids.push(put.header("nomad-request-id").to_owned());
    }
    client.get("/nomad/storage/get/absent").await;
    let debug = async |path: &str| client.get(&format!("/nomad/debug/{path}")).await.json();
    for (query, objects) in [
        ("", &["absent", "van:2", "van:1"][..]),
        ("object=van:*", &["van:2", "van:1"]),
        ("object=van:", &[]),
        ("object=van:1&actor=rest&kind=Tick,Write", &["van:1"]),
        ("object=van:1&actor=client&kind=Write", &[]),
        ("result=refused", &["absent"]),
        ("minMillis=3600000", &[]),
        ("limit=1", &["absent"]),
    ] {
        let found = debug(&format!("requests?{query}")).await;
        let steps = found["steps"].as_array().unwrap();
        assert_eq!(Vec::from_iter(steps.iter().map(|it| &it["object"])), objects, "{query}");
        assert_eq!(
            (&found["hasMore"], &found["missing"]),
            (&json!(query == "limit=1"), &json!([]))
        );
    }
    for path in ["requests?result=slow", "requests?limit=2001", "requests/abc", "actors?node=x"] {
        assert_eq!(client.get(&format!("/nomad/debug/{path}")).await.problem().0, 400, "{path}");
    }

    let path = format!("requests/{}", ids[1]);
    let before = debug(&path).await;
    for _ in 0..128 {
        client.get("/nomad/v1/whoami").await;
    }
    let after = debug(&path).await;
    let count = |found: &Value| found["steps"].as_array().unwrap().len();
    assert!(count(&before) >= 2 && count(&after) == count(&before), "{before}\n{after}");
    let lost = debug(&format!("requests/{}", ids[0])).await;
    let since = |found: &Value| found["nodes"][0]["completeSince"].as_u64().unwrap();
    assert!(count(&lost) == 0 && since(&lost) >= since(&after), "{lost}");
    client.node.stop().await;
}

#[tokio::test]
async fn flows_count_the_messages_between_actors() {
    let client = Client::start().await;
    client.put_at(&[("a", "1,1"), ("b", "2,2")]).await;
    let tree = client.get("/nomad/debug/actors").await.json();
    let flows = tree["flows"].as_array().unwrap();
    let requests = flows.iter().find(|flow| flow["from"] == "client" && flow["to"] == "rest");
    assert_eq!((&requests.unwrap()["messages"], &tree["allowsKill"]), (&json!(2), &json!(false)));
    let other = format!("/nomad/debug/actors?node={}", NodeId::from_key([9; 32]));
    client.get(&other).await.assert_problem(404, "", "not a member");
    assert_eq!(client.get(&format!("{other}&group=absent")).await.status, 503);
    client.node.stop().await;
}

#[tokio::test]
async fn capture_is_forbidden_unless_enabled() {
    let client = Client::start().await;
    let (status, _, detail) =
        client.post("/nomad/debug/trace", &json!({ "limit": 1 })).await.problem();
    assert!(status == 403 && detail.contains("debug.allowCapture"), "{detail}");
    client.node.stop().await;
}

#[tokio::test]
async fn trace_followers_are_limited_and_end_on_drain() {
    let client = Client::start().await;
    let follow = "/nomad/debug/trace?wait=30&object=none";
    let draining = async { client.node.phase.send(NodePhase::Draining).unwrap() };
    let followers = futures::future::join_all((0..40).map(|_| client.get(follow)));
    let both = async { tokio::join!(followers, draining).0 };
    let followers = tokio::time::timeout(Duration::from_secs(20), both).await.expect("they end");
    let (accepted, refused): (Vec<_>, Vec<_>) =
        followers.iter().partition(|response| response.status == 200);
    assert_eq!((accepted.len(), refused.len()), (32, 8));
    let (status, _, detail) = refused[0].problem();
    assert!(status == 429 && detail.contains("32"), "{status} {detail}");
    assert!(refused[0].headers.contains_key("retry-after"));
    client.node.stop().await;
}

#[tokio::test]
async fn actors_are_listed_and_kill_requires_opt_in() {
    let client = Client::start().await;
    let tree = client.get("/nomad/debug/actors").await.json();
    let store =
        tree["actors"].as_array().unwrap().iter().find(|actor| actor["name"] == "local_store");
    let store = store.unwrap();
    assert_eq!((&store["state"], &store["parent"]), (&json!("running"), &json!("node")));
    assert!(store["waitMicros"]["p99"].is_u64() && store["causes"].is_array(), "{store}");
    let kill = "/nomad/debug/actors/local_store/kill";
    let (status, _, detail) = client.send(&format!("POST {kill}"), &[], "").await.problem();
    assert!(status == 403 && detail.contains("debug.allowKill"), "{detail}");
    client.node.stop().await;

    let mut config = Config::default();
    config.debug.allow_kill = true;
    let client = Client::with(config).await;
    let nobody = client.send("POST /nomad/debug/actors/nobody/kill", &[], "").await;
    assert_eq!(nobody.problem().0, 404);
    let killed = client.send(&format!("POST {kill}"), &[], "").await;
    assert_eq!((killed.status, killed.json()), (202, json!({ "killed": "local_store" })));
    client.node.stop().await;
}

#[tokio::test]
async fn root_leads_browsers_to_map_and_api_docs() {
    let client = Client::start().await;
    let page = client.send("GET /", &[("accept", "text/html,*/*;q=0.8")], "").await;
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    let text = String::from_utf8_lossy(&page.body);
    let links = text.split("<a href=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let links: Vec<_> = links.collect();
    assert_eq!(links[..2], ["nomad/world", "swagger/index.html"]);
    for link in links {
        assert_eq!(client.get(&format!("/{link}")).await.status, 200, "{link}");
    }
    let redirect = client.send("GET /", &[("accept", "*/*")], "").await;
    assert_eq!((redirect.status, redirect.header("location")), (307, "/swagger/index.html"));
    assert_eq!([page.header("vary"), redirect.header("vary")], ["Accept"; 2]);
    client.node.stop().await;
}

#[tokio::test]
async fn swagger_ui_is_served_with_openapi_document() {
    let client = Client::start().await;
    for page in ["/swagger/index.html", "/nomad/swagger-ui/", "/swagger/"] {
        let response = client.get(page).await;
        assert_eq!(
            (response.status, response.header("content-type")),
            (200, "text/html"),
            "{page}"
        );
    }
    let script = client.get("/swagger/swagger-initializer.js").await;
    assert!(String::from_utf8_lossy(&script.body).contains("/nomad/openapi.json"));
    let style = "/swagger/swagger-ui.css";
    let packed = client.send(&format!("GET {style}"), &[("accept-encoding", "gzip, br")], "").await;
    assert_eq!(packed.header("content-encoding"), "gzip");
    let plain = client.get(style).await;
    assert!(plain.body.starts_with(b".swagger-ui") && plain.body.len() > 5 * packed.body.len());
    assert_eq!(client.get("/swagger/no-such-file").await.problem().0, 404);
    for page in ["/", "/swagger", "/nomad/swagger-ui"] {
        let response = client.get(page).await;
        assert_eq!(
            (response.status, response.header("location")),
            (307, "/swagger/index.html"),
            "{page}"
        );
    }
    assert_eq!(client.get("/nomad/openapi.json").await.json()["openapi"], "3.1.0");
    client.node.stop().await;
}
