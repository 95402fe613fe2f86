//! What a company with several customers needs: the feed, the headers of webhooks, and grants for some subjects.

use super::*;
use crate::support::{cli::nomad, grpc, secure::SecureNetwork};
use nomad_proto::spatial::{self, spatial_service_client::SpatialServiceClient};

async fn create_feed(http: &Http, mut rule: Value) -> Value {
    rule["subjects"] = "van:".into();
    rule["kinds"] = json!(["report"]);
    let response = http.put(TRIGGER, &rule).await;
    assert!(response.status < 300, "{}", response.json());
    wait_for_state(http, TRIGGER, "ready", true.into()).await;
    response.json()
}

#[tokio::test]
async fn feed_has_each_safe_report_and_names_the_times_of_those_that_it_drops() {
    let node = Node::start();
    let http = node.http();
    create_feed(&http, json!({ "fields": ["load"] })).await;
    let start = now_ms() - 60_000;
    let report = |ms: u64| json!({ "id": "van:1", "x": 1, "y": 2, "recordedAt": start + ms, "patch": { "load": ms } });
    send_moves(&http, "safe", json!([report(5)])).await;
    send_moves(&http, "safe", json!([report(3)])).await;
    nomad(["heartbeat", "van:1"]).on(&node).ok().await;
    nomad(["put", "van:1", r#"{"load":9}"#, "--at", "2,2", "--replace"]).on(&node).ok().await;
    nomad(["patch", "van:1", r#"{"load":0}"#]).on(&node).ok().await;
    let events = consume(&http, 4).await;
    let shown = events.iter().map(|it| json!([it["position"]["x"], it["fields"]["load"]]));
    assert_eq!(Value::from_iter(shown), json!([[1.0, 5], [1.0, 3], [null, null], [2.0, 9]]));
    assert_eq!(kinds(&events), ["report reported"; 4]);
    send_moves(&http, "safe", json!([report(3)])).await;
    assert_eq!(consume(&http, 1).await[0]["id"], events[1]["id"]);

    for first in [100, 700] {
        send_moves(&http, "safe", (first..first + 600).map(report).collect()).await;
    }
    wait_for_state(&http, TRIGGER, "waiting", 1_000.into()).await;
    let is_last_found = async || {
        let first = take(&http, "limit=2&leaseMs=0").await;
        (first[0]["count"] == 201).then_some(first)
    };
    let first = eventually("all reports are found", RESPONSE_TIMEOUT, is_last_found).await;
    assert_eq!(
        [&first[0]["from"], &first[0]["to"], &first[1]["time"]],
        [start + 100, start + 300, start + 301]
    );
}

#[tokio::test]
async fn headers_reach_only_their_url_and_no_response_or_log() {
    let receiver = receiver::Receiver::start(receiver::Behaviour::Accept).await;
    let node = Node::builder().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1").start();
    let http = node.http();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("headers");
    std::fs::write(&file, "\u{feff}Authorization: Bearer hidden\r\n\r\nUser-Agent: fleet\r\n")
        .unwrap();
    let create = |url: &str, more: &[&str]| {
        let args = [
            "trigger",
            "create",
            "visits",
            "--subjects",
            "van:",
            "--kinds",
            "report",
            "--webhook",
            url,
        ];
        nomad([&args, more].concat())
    };
    let created = create(&receiver.url, &["--webhook-headers-file", file.to_str().unwrap()])
        .on(&node)
        .ok()
        .await;
    let repeated = create_feed(&http, json!({ "webhook": receiver.url })).await;
    assert_eq!(repeated["webhookHeaderNames"], json!(["authorization", "user-agent"]));
    drive(&http, "safe", "van:1", &[INSIDE]).await;
    let delivery = receiver.wait_for(1).await.remove(0);
    assert_eq!(
        ["authorization", "user-agent"].map(|it| delivery.header(it)),
        ["Bearer hidden", "fleet"]
    );

    let saved = http.get("/nomad/v1/backup/triggers").await.ok();
    assert_eq!(saved["items"][0]["definition"]["webhookHeaders"]["authorization"], "Bearer hidden");
    let listed = http.get("/nomad/v1/triggers").await.ok();
    let moved = create(&format!("{}/other", receiver.url), &[]).on(&node).ok().await;
    assert_mentions(&moved.stderr, "--webhook-headers-file sets it again");
    assert!(http.get(TRIGGER).await.ok()["webhookHeaderNames"].is_null());
    let malformed = json!({ "subjects": "van:", "webhookHeaders": "Authorization: hidden" });
    let refused = http.put(TRIGGER, &malformed).await.expect(400).text();
    let shown =
        format!("{refused} {created:?} {repeated} {listed} {moved:?} {}", node.output().text());
    assert!(!shown.contains("hidden"), "{shown}");
}

#[tokio::test]
async fn trigger_that_is_put_over_grpc_has_its_options_and_hides_its_secrets() {
    let node = Node::builder().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1").started().await;
    let receiver = receiver::Receiver::start(receiver::Behaviour::Accept).await;
    let mut client = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let values = [("Authorization".to_owned(), "Bearer hidden".to_owned())].into();
    let mut trigger = spatial::Trigger {
        name: "visits".into(),
        subjects: "van:".into(),
        r#where: "speed > 25".into(),
        until: "speed < 22".into(),
        hours: "outside Mon-Fri".into(),
        retention_ms: Some(60_000),
        webhook: receiver.url.clone(),
        webhook_headers: Some(spatial::WebhookHeaders { values }),
        ..Default::default()
    };
    // The audit line has this form.
    assert_eq!(format!("{trigger:?}"), r#"Trigger { name: "visits", .. }"#);
    let refused = client.put_trigger(trigger.clone()).await.unwrap_err();
    assert_mentions(refused.message(), "timeZone is missing");
    trigger.time_zone = "Europe/Berlin".into();
    let mut created = client.put_trigger(trigger).await.unwrap().into_inner();
    let secret = std::mem::take(&mut created.trigger.as_mut().unwrap().secret);
    assert!(created.ready && secret.starts_with("whsec_"));
    assert_eq!(created.webhook_header_names, ["authorization"]);

    let listed = client.list_triggers(spatial::ListTriggersRequest {}).await.unwrap();
    assert_eq!(listed.into_inner().items, [created]);
    let shown = node.http().get(TRIGGER).await.ok();
    let options = ["until", "hours", "timeZone", "retention", "kinds"].map(|it| &shown[it]);
    assert_eq!(
        json!(options),
        json!(["speed < 22", "outside Mon-Fri", "Europe/Berlin", "1m", ["enter", "exit"]])
    );
    client.delete_trigger(spatial::DeleteTriggerRequest { name: "visits".into() }).await.unwrap();
    node.http().get(TRIGGER).await.expect(404);
}

#[tokio::test]
async fn customer_has_only_the_events_and_the_numbers_of_its_own_subjects() {
    let network = SecureNetwork::new();
    let node = Node::builder().secure(&network, "enforced").start();
    let admin = node.http();
    admin.put("/nomad/v1/objects/site:b", &json!("no area")).await.expect(201);
    create(&admin, json!({})).await;
    for id in ["van:a:1", "van:ab:1", "van:b:1", "van:b:2"] {
        drive(&admin, "safe", id, &[INSIDE]).await;
    }
    wait_for_state(&admin, TRIGGER, "waiting", 4.into()).await;
    let customer = node.http_as(&network.credentials("a", &["events:vis*:van:{sub}:*"]));
    let listed = customer.get("/nomad/v1/triggers").await.ok();
    assert_eq!(
        [&listed["items"][0]["waiting"], &listed["items"][0]["invalidFences"]],
        [&json!(1), &json!([])]
    );
    let recent = customer.get(&format!("{TRIGGER}/recent")).await.ok();
    let own = consume(&customer, 1).await;
    assert!(
        own.len() == 1 && own[0]["subject"] == "van:a:1" && recent["events"] == json!(own),
        "{recent}"
    );
    assert_eq!(take(&customer, "waitMs=100").await, [Value::Null; 0]);

    let others = take(&admin, "leaseMs=0").await;
    assert_eq!(others.len(), 3);
    for resource in ["acks", "releases"] {
        let denied = customer
            .post(&format!("{TRIGGER}/{resource}"), &json!({ "ids": [others[0]["id"]] }))
            .await;
        assert_mentions(&denied.problem(403, "PERMISSION_DENIED"), "events:visits:van:ab:1");
    }
    assert_eq!(customer.get("/nomad/v1/backup/triggers").await.ok()["hiddenCount"], 1);
    customer
        .get("/nomad/v1/backup/triggers/visits/deleted")
        .await
        .problem(403, "PERMISSION_DENIED");
}
