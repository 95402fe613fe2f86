//! Triggers on real nodes: their rules, and the events of each kind of change.

mod backups;
mod consumers;
mod failures;
mod fleets;
mod load_balancer;
mod readiness;
mod receiver;
mod reports;
mod webhooks;

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::support::{
    RESPONSE_TIMEOUT, assert_mentions,
    cluster::{Cluster, Role},
    eventually,
    http::{Http, HttpResponse},
    node::Node,
};

const TRIGGER: &str = "/nomad/v1/triggers/visits";
/// Coordinates on the line y = 2, of which only the first two lie in `site:1`.
const INSIDE: f64 = 2.0;
const ALSO_INSIDE: f64 = 2.5;
const OUTSIDE: f64 = 4.0;

#[expect(clippy::disallowed_methods, reason = "the nodes have the real clock")]
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// Stores a square of size 2 whose left side is at `x`.
async fn put_site(http: &Http, id: &str, x: f64) {
    let ring = [[x, 1.0], [x + 2.0, 1.0], [x + 2.0, 3.0], [x, 3.0], [x, 1.0]];
    let call = http.call("PUT", &format!("/nomad/v1/objects/{id}")).header("nomad-mode", "safe");
    assert!(
        call.json(&json!({ "type": "Polygon", "coordinates": [ring] })).send().await.status < 300
    );
}

/// Creates `site:1` and a trigger with these further options, and waits until it is ready.
async fn create_at(http: &Http, path: &str, mut rule: Value) -> Value {
    put_site(http, "site:1", 1.0).await;
    (rule["subjects"], rule["fences"]) = ("van:".into(), "site:".into());
    let created = http.put(path, &rule).await.expect(201).json();
    wait_for_state(http, path, "ready", true.into()).await;
    created
}

async fn create(http: &Http, rule: Value) -> Value {
    create_at(http, TRIGGER, rule).await
}

async fn wait_for_state(http: &Http, path: &str, member: &str, expected: Value) {
    let is_reached = async || {
        let response = http.call("GET", path).try_send().await.ok()?;
        (response.json()[member] == expected).then_some(())
    };
    eventually(&format!("{member} is {expected}"), RESPONSE_TIMEOUT, is_reached).await;
}

async fn send_moves(http: &Http, mode: &str, moves: Value) -> Value {
    let call = http.call("POST", "/nomad/v1/positions?upsert=true").header("nomad-mode", mode);
    call.json(&moves).send().await.ok()["results"].clone()
}

async fn drive(http: &Http, mode: &str, id: &str, track: &[f64]) {
    let results =
        send_moves(http, mode, track.iter().map(|x| json!({ "id": id, "x": x, "y": 2 })).collect())
            .await;
    assert!(
        results.as_array().unwrap().iter().all(|it| it["status"].as_u64() < Some(300)),
        "{results}"
    );
}

async fn acknowledge(http: &Http, events: &[Value]) -> HttpResponse {
    let ids: Vec<_> = events.iter().map(|event| &event["id"]).collect();
    http.post(&format!("{TRIGGER}/acks"), &json!({ "ids": ids })).await
}

async fn take(http: &Http, query: &str) -> Vec<Value> {
    http.get(&format!("{TRIGGER}/events?{query}")).await.ok()["events"].as_array().unwrap().clone()
}

/// Takes and acknowledges events until there are `count` different ones.
async fn consume(http: &Http, count: usize) -> Vec<Value> {
    let mut events: Vec<Value> = Vec::new();
    eventually(&format!("{count} events"), 2 * RESPONSE_TIMEOUT, async || {
        let page = take(http, "waitMs=500&leaseMs=1000").await;
        let is_acknowledged = acknowledge(http, &page).await.status == 204;
        let new: Vec<_> = page.into_iter().filter(|event| !events.contains(event)).collect();
        events.extend(new);
        (is_acknowledged && events.len() >= count).then_some(())
    })
    .await;
    events
}

/// Returns each event as its kind and cause.
fn kinds(events: &[Value]) -> Vec<String> {
    events
        .iter()
        .map(|it| format!("{} {}", it["kind"].as_str().unwrap(), it["cause"].as_str().unwrap()))
        .collect()
}

#[tokio::test]
async fn track_in_one_request_gives_all_its_events_in_each_mode() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    let (http, other) = (cluster.node(0).http(), cluster.node(1).http());
    create(&http, json!({})).await;
    for mode in ["safe", "fast", "live"] {
        let id = format!("van:{mode}");
        drive(&http, mode, &id, &[OUTSIDE, INSIDE, ALSO_INSIDE, INSIDE, OUTSIDE, ALSO_INSIDE, 5.0])
            .await;
        let events = consume(&other, 4).await;
        let seen: Value = events
            .iter()
            .map(|it| json!([it["kind"], it["sequence"], it["position"]["x"]]))
            .collect();
        let expected = json!([
            ["enter", 1, INSIDE],
            ["exit", 2, OUTSIDE],
            ["enter", 3, ALSO_INSIDE],
            ["exit", 4, 5.0]
        ]);
        assert_eq!(seen, expected, "{mode}");
        assert!(
            events.iter().all(|it| it["subject"] == id && it["fence"] == "site:1"),
            "{events:?}"
        );
    }
    wait_for_state(&other, TRIGGER, "waiting", 0.into()).await;
    cluster.stop_all().await;
}

#[tokio::test]
async fn changes_through_one_node_keep_their_order_across_modes() {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, 3).await;
    let http = cluster.node(0).http();
    create(&http, json!({})).await;
    for first in ["fast", "live"] {
        for second in ["safe", "fast", "live"] {
            let id = format!("van:{first}-{second}");
            drive(&http, first, &id, &[OUTSIDE, INSIDE].repeat(10)).await;
            drive(&http, second, &id, &[OUTSIDE]).await;
            assert_eq!(
                kinds(&consume(&http, 20).await),
                ["enter moved", "exit moved"].repeat(10),
                "{id}"
            );
        }
        for second in ["safe", "fast"] {
            let id = format!("van:{first}-deleted-{second}");
            drive(&http, first, &id, &[OUTSIDE, INSIDE].repeat(10)).await;
            let delete = http
                .call("DELETE", &format!("/nomad/v1/objects/{id}"))
                .header("nomad-mode", second);
            delete.send().await.expect(204);
            assert_eq!(
                kinds(&consume(&http, 20).await)[18..],
                ["enter moved", "exit deleted"],
                "{id}"
            );
        }
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn late_report_is_ignored_and_says_so() {
    let node = Node::start();
    let (http, start) = (node.http(), now_ms() - 60_000);
    create(&http, json!({ "dwellMs": 10_000 })).await;
    for mode in ["safe", "fast", "live"] {
        let id = format!("van:{mode}");
        let fix =
            |(x, ms): (f64, u64)| json!({ "id": id, "x": x, "y": 2, "recordedAt": start + ms });
        for (track, expected) in [
            ([(INSIDE, 2_000), (OUTSIDE, 0)], [false, false]),
            ([(OUTSIDE, 1_000), (OUTSIDE, 30_000)], [true, false]),
        ] {
            let results = send_moves(&http, mode, track.map(fix).into()).await;
            let ignored: Vec<_> =
                results.as_array().unwrap().iter().map(|it| it["ignored"] == true).collect();
            assert_eq!(ignored, expected, "{results}");
        }
        let events = consume(&http, 3).await;
        assert_eq!(kinds(&events), ["enter moved", "dwell stayed", "exit moved"]);
        let times: Vec<_> = events.iter().map(|it| it["time"].as_u64().unwrap() - start).collect();
        assert_eq!(times, [2_000, 12_000, 30_000]);
    }

    let path = "/nomad/v1/objects/van:safe/position";
    let report = async |time: Value| {
        http.put(path, &json!({ "x": INSIDE, "y": 2, "recordedAt": time })).await
    };
    assert_eq!(
        report("2020-02-03T04:05:06.789+02:00".into()).await.expect(204).header("nomad-ignored"),
        "true"
    );
    for (time, advice) in [
        (json!(now_ms() + 60_000), "clock.maxSkew"),
        (json!(now_ms() / 1_000), "milliseconds"),
        (json!("2020-02-03 04:05"), "2026-05-17T09:30:00Z"),
        (json!("2020-02-03T04:05:06+24:00"), "recordedAt"),
        (json!("é2:00"), "recordedAt"),
        (json!(-1), "recordedAt"),
    ] {
        assert_mentions(&report(time).await.problem(400, "INVALID_ARGUMENT"), advice);
    }
    assert_eq!(http.get(path).await.ok()["x"], OUTSIDE);

    let text = json!([{ "id": "van:text", "x": INSIDE, "y": 2, "recordedAt": "2020-02-03T04:05:06.789-02:30" }]);
    send_moves(&http, "safe", text).await;
    assert_eq!(consume(&http, 1).await[0]["time"], 1_580_711_706_789_u64);
}

#[tokio::test]
async fn fences_values_expiries_and_committed_transactions_cause_events() {
    let node = Node::start();
    let http = node.http();
    let put = |value: &str, x: f64| {
        let call =
            http.call("PUT", "/nomad/v1/objects/van:1").header("nomad-position", format!("{x},2"));
        call.header("nomad-mode", "safe").body(value.to_owned())
    };
    let next = async || kinds(&consume(&http, 1).await);
    put(r#"{"busy":true}"#, INSIDE).send().await.expect(201);
    create(&http, json!({ "where": "busy = true", "exitBuffer": 0.5 })).await;
    assert_eq!(next().await, ["enter area"]);
    drive(&http, "safe", "van:1", &[3.4, INSIDE]).await;
    put_site(&http, "site:1", 6.0).await;
    assert_eq!(next().await, ["exit area"]);
    put_site(&http, "site:2", 1.0).await;
    assert_eq!(next().await, ["enter area"]);

    let idle = json!({ "patch": { "id": "van:1", "patch": { "busy": false } } });
    let refused =
        json!({ "operations": [idle, { "check": { "id": "absent", "mustExist": true } }] });
    assert_eq!(http.post("/nomad/v1/transaction", &refused).await.status, 412);
    assert!(take(&http, "waitMs=200").await.is_empty());
    http.post(
        "/nomad/v1/transaction",
        &json!({ "operations": [idle, { "put": { "id": "other" } }] }),
    )
    .await
    .ok();
    assert_eq!(next().await, ["exit filter"]);

    put(r#"{"busy":true}"#, ALSO_INSIDE).header("nomad-ttl", "1").send().await.expect(204);
    assert_eq!(kinds(&consume(&http, 2).await), ["enter moved", "exit expired"]);
}

#[tokio::test]
async fn invalid_rule_is_refused_and_an_invalid_fence_is_named() {
    let node = Node::start();
    let http = node.http();
    http.call("PUT", "/nomad/v1/objects/site:broken").body("no shape").send().await.expect(201);
    create(&http, json!({})).await;
    let before = http.get("/nomad/v1/triggers").await.ok();
    assert_eq!(before["items"][0]["fenceCount"], 1);
    assert_eq!(before["items"][0]["invalidFences"][0]["id"], "site:broken");
    for (member, value, advice) in [
        ("subjects", json!(""), "subjects is missing"),
        ("fences", json!(7), "fences is invalid"),
        ("where", json!("a == 1"), "where is invalid"),
        ("kinds", json!(["leave"]), "enter, exit, dwell, silent, resumed and report"),
        ("kinds", json!(["gap"]), "enter, exit, dwell, silent, resumed and report"),
        ("kinds", json!(["dwell"]), "dwellMs"),
        ("dwellMs", json!(-1), "dwellMs"),
        ("exitBuffer", json!(-1), "exitBuffer"),
        ("retention", json!("7"), "retention"),
        ("retention", json!("31d"), "30d"),
        ("dwell", json!(5), "dwellMs"),
        ("webhook", json!("http://127.0.0.1/"), "triggers.webhookHosts"),
        ("webhook", json!("file:///a"), "http://"),
        ("secret", json!("whsec_"), "webhook"),
    ] {
        let mut rule = json!({ "subjects": "van:", "fences": "site:" });
        rule[member] = value;
        for path in [TRIGGER, "/nomad/v1/triggers/other"] {
            assert_mentions(&http.put(path, &rule).await.problem(400, "INVALID_ARGUMENT"), advice);
        }
    }
    let other = json!({ "subjects": "bus:", "fences": "site:" });
    assert_mentions(
        &http.put(TRIGGER, &other).await.problem(412, "FAILED_PRECONDITION"),
        "delete it first",
    );
    http.put("/nomad/v1/triggers/a%20b", &other).await.problem(400, "INVALID_ARGUMENT");
    http.get("/nomad/v1/triggers/absent/events").await.problem(404, "NOT_FOUND");
    assert_mentions(
        &acknowledge(&http, &[json!({ "id": "x" })]).await.problem(400, "INVALID_ARGUMENT"),
        "\"x\"",
    );
    assert_eq!(http.get("/nomad/v1/triggers").await.ok(), before);
}

#[tokio::test]
async fn trigger_that_is_created_again_has_other_events() {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({})).await;
    drive(&http, "safe", "van:1", &[INSIDE, OUTSIDE, INSIDE]).await;
    wait_for_state(&http, TRIGGER, "waiting", 3.into()).await;
    let old = take(&http, "leaseMs=0").await;
    http.delete(TRIGGER).await.expect(204);
    http.delete(TRIGGER).await.problem(404, "NOT_FOUND");
    create(&http, json!({})).await;
    let new = consume(&http, 1).await;
    assert_eq!((kinds(&new), &new[0]["sequence"]), (vec!["enter area".to_owned()], &json!(1)));
    assert!(old.iter().all(|event| event["id"] != new[0]["id"]));
}

#[tokio::test]
async fn metrics_count_what_waits_is_late_or_is_dropped() {
    let node = Node::start();
    let http = node.http();
    let reaches = async |name: &str, least: u64| {
        let read = async || {
            let has_it = http.get("/metrics").await.text().contains(&format!("\nnomad_{name}"));
            if has_it { Some(http.metric(&format!("nomad_{name}")).await) } else { None }
        };
        eventually(name, RESPONSE_TIMEOUT, async || read().await.filter(|value| *value >= least))
            .await
    };
    http.call("PUT", "/nomad/v1/objects/site:broken").body("no shape").send().await.expect(201);
    create(&http, json!({})).await;
    drive(&http, "safe", "van:1", &[INSIDE, OUTSIDE, INSIDE]).await;
    send_moves(
        &http,
        "safe",
        json!([{ "id": "van:1", "x": 5, "y": 5, "recordedAt": now_ms() - 60_000 }]),
    )
    .await;
    let counts = [("ready", 1), ("fences", 1), ("invalid_fences", 1), ("waiting", 3)];
    for (name, count) in counts {
        assert_eq!(reaches(&format!("trigger_{name}"), count).await, count);
    }
    assert_eq!(reaches("late_moves", 1).await, 1);
    reaches("trigger_lag_seconds", 1).await;

    http.put(TRIGGER, &json!({ "subjects": "van:", "fences": "site:", "retention": "1s" }))
        .await
        .ok();
    assert_eq!(reaches("trigger_dropped", 3).await, 3);
    reaches("trigger_rounds", 1).await;
    wait_for_state(&http, TRIGGER, "waiting", 1.into()).await;
    let events = consume(&http, 1).await;
    assert_eq!(
        (kinds(&events), &events[0]["count"]),
        (vec!["dropped retention".to_owned()], &json!(3))
    );
}
