//! `nomad snapshot` and `nomad restore` with triggers, visits, waiting events and the times of positions.

use super::*;
use crate::support::{cli::nomad, secure::SecureNetwork};

async fn report(http: &Http, id: &str, x: f64, at: u64) -> bool {
    let moves = json!([{ "id": id, "x": x, "y": 2, "recordedAt": at }]);
    send_moves(http, "safe", moves).await[0]["ignored"] != true
}

async fn snapshot(node: &Node) -> Vec<u8> {
    nomad(["snapshot"]).on(node).ok().await.stdout
}

async fn restore(node: &Node, saved: &[u8], flags: &[&str]) -> String {
    nomad(["restore"].iter().chain(flags).copied())
        .on(node)
        .stdin(saved)
        .ok()
        .await
        .combined_output()
}

async fn waiting(http: &Http, count: usize) -> Vec<Value> {
    let all = async || Some(take(http, "leaseMs=0").await).filter(|it| it.len() == count);
    let mut events = eventually("the waiting events", RESPONSE_TIMEOUT, all).await;
    events.sort_by_key(|it| (it["subject"].to_string(), it["sequence"].as_u64()));
    events
}

/// Returns a node with a parked van whose entry is acknowledged, and with five events that wait.
async fn fleet(parked_at: u64) -> (Node, Vec<Value>) {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({ "where": "off IS NULL OR true", "retention": "3d" })).await;
    for id in ["van:parked", "van:busy", "van:gone"] {
        http.call("PUT", &format!("/nomad/v1/objects/{id}")).body("{}").send().await.expect(201);
    }
    report(&http, "van:parked", INSIDE, parked_at).await;
    consume(&http, 1).await;
    drive(&http, "safe", "van:busy", &[INSIDE, OUTSIDE, INSIDE]).await;
    drive(&http, "safe", "van:gone", &[INSIDE]).await;
    http.delete("/nomad/v1/objects/van:gone").await.expect(204);
    let events = waiting(&http, 5).await;
    (node, events)
}

#[tokio::test]
async fn restore_has_the_rules_the_visits_the_waiting_events_and_the_times() {
    let parked_at = now_ms() - 600_000;
    let (from, events) = fleet(parked_at).await;
    let saved = nomad(["snapshot"]).on(&from).ok().await;
    assert_mentions(&saved.stderr, "3 objects, 1 trigger, 5 waiting events");

    let (mut cluster, _) = super::failures::two_groups().await;
    let (to, http) = (cluster.node(1), cluster.node(0).http());
    let output = restore(to, &saved.stdout, &[]).await;
    assert_mentions(
        &output,
        "3 objects restored, 0 were there already, 0 have expired\n1 trigger restored",
    );
    assert_mentions(
        &restore(to, &saved.stdout, &[]).await,
        "0 objects restored, 3 were there already",
    );
    let (original, copy) = (from.http().get(TRIGGER).await.ok(), http.get(TRIGGER).await.ok());
    for member in ["where", "kinds", "retention", "fenceCount", "ready"] {
        assert_eq!(copy[member], original[member], "{member}");
    }
    assert_eq!(waiting(&http, 5).await, events);
    http.get("/nomad/v1/objects/van:gone").await.expect(404);
    consume(&http, 5).await;

    assert!(!report(&http, "van:parked", OUTSIDE, parked_at - 1).await);
    assert!(report(&http, "van:parked", OUTSIDE, parked_at + 1_000).await);
    let exit = consume(&http, 1).await.remove(0);
    assert_eq!(
        json!([exit["kind"], exit["sequence"], exit["time"]]),
        json!(["exit", 2, parked_at + 1_000])
    );
    http.delete("/nomad/v1/objects/site:1").await.expect(204);
    assert_eq!(kinds(&consume(&http, 1).await), ["exit area"]);
    cluster.stop_all().await;
}

#[tokio::test]
async fn existing_triggers_and_subjects_retain_theirs_and_an_overwrite_is_never_late() {
    let (node, _) = fleet(now_ms() - 600_000).await;
    let (http, saved) = (node.http(), snapshot(&node).await);
    consume(&http, 5).await;
    http.put(TRIGGER, &json!({ "subjects": "van:", "fences": "site:", "retention": "7d" }))
        .await
        .ok();
    drive(&http, "safe", "van:parked", &[OUTSIDE]).await;
    http.delete("/nomad/v1/objects/van:busy").await.expect(204);
    consume(&http, 2).await;

    restore(&node, &saved, &["--overwrite"]).await;
    assert_eq!(http.get(TRIGGER).await.ok()["retention"], "7d");
    let seen = Vec::from_iter(
        waiting(&http, 2).await.iter().map(|it| json!([it["subject"], it["kind"], it["sequence"]])),
    );
    assert_eq!(seen, [json!(["van:busy", "enter", 5]), json!(["van:parked", "enter", 3])]);
}

#[tokio::test]
async fn what_a_restore_leaves_out_is_named() {
    let from = Node::builder().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1").start();
    let receiver = super::receiver::Receiver::start(super::receiver::Behaviour::Refuse).await;
    create(&from.http(), json!({ "webhook": receiver.url })).await;
    drive(&from.http(), "safe", "van:1", &[INSIDE]).await;
    let (saved, to) = (snapshot(&from).await, Node::start());
    let output = restore(&to, &saved, &["--prefix", "van:"]).await;
    assert_mentions(
        &output,
        "the trigger visits is not restored, nor are its visits and events: --prefix",
    );
    assert_mentions(&output, "the visits and events of 1 subject were left out");
    assert_mentions(&restore(&to, &saved, &["--no-triggers"]).await, "--no-triggers is given");
    to.http().get(TRIGGER).await.expect(404);
    assert_mentions(
        &restore(&to, &saved, &[]).await,
        "restored without its webhook, so its events wait",
    );
    assert_eq!(to.http().get(TRIGGER).await.ok().get("webhook"), None);
}

#[tokio::test]
async fn backup_token_gets_a_warning_and_only_an_admin_the_secret() {
    let network = SecureNetwork::new();
    let builder =
        Node::builder().secure(&network, "enforced").env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1");
    let (from, to) = (builder.started().await, builder.started().await);
    let receiver = super::receiver::Receiver::start(super::receiver::Behaviour::Refuse).await;
    let created = create(&from.http(), json!({ "webhook": receiver.url })).await;
    drive(&from.http(), "safe", "van:1", &[INSIDE]).await;
    let secret = created["secret"].as_str().unwrap();
    for (grants, warning, has_events) in [
        (
            &["read:*", "metrics"][..],
            "lacks 1 trigger, with visits and waiting events: they need the grant events:*",
            false,
        ),
        (
            &["read:*", "events:*", "metrics"],
            "lacks the webhook and the secret of the trigger visits",
            true,
        ),
    ] {
        let saved = nomad(["snapshot"])
            .on(&from)
            .env("NOMAD_TOKEN", &network.token("backup", grants))
            .ok()
            .await;
        assert_mentions(&saved.stderr, warning);
        assert!(!saved.text().contains(secret) && !saved.text().contains(&receiver.url));
        assert_eq!(saved.text().contains(r#""waiting":1"#), has_events);
        let writer = network.token("restore", &["write:*"]);
        let restored =
            nomad(["restore"]).on(&to).env("NOMAD_TOKEN", &writer).stdin(saved.stdout).ok().await;
        assert_mentions(&restored.stderr, warning);
        assert_eq!(restored.stderr.contains("that needs the grant admin"), has_events);
    }
    let path = "/nomad/v1/backup/objects/van:1";
    let writer = to.http_as(&network.credentials("restore", &["write:*", "events:*"]));
    writer.put(path, &from.http().get(path).await.ok()).await.problem(403, "PERMISSION_DENIED");

    restore(&to, &snapshot(&from).await, &[]).await;
    let same = json!({ "subjects": "van:", "fences": "site:", "webhook": receiver.url });
    assert_eq!(to.http().put(TRIGGER, &same).await.ok()["secret"], secret);
}

#[tokio::test]
async fn damaged_state_is_refused_and_changes_nothing() {
    let (node, _) = fleet(now_ms()).await;
    let (http, path) = (node.http(), "/nomad/v1/backup/objects/van:new");
    let saved = http.get("/nomad/v1/backup/objects/van:busy").await.ok();
    let cut = &saved["triggers"][0]["state"].as_str().unwrap()[..40];
    for (member, value) in [("state", cut), ("state", "?"), ("name", "other")] {
        let mut damaged = saved.clone();
        damaged["triggers"][0][member] = value.into();
        assert_mentions(
            &http.put(path, &damaged).await.problem(400, "INVALID_ARGUMENT"),
            "triggers",
        );
    }
    let other = http.put("/nomad/v1/backup/objects/bus:1", &saved).await;
    assert_mentions(&other.problem(400, "INVALID_ARGUMENT"), "whose subjects begin with");
    http.get(path).await.expect(404);

    // The trigger has gone on since the state was saved.
    http.put(path, &saved).await.expect(201);
    assert_eq!(kinds(&waiting(&http, 9).await)[8], "gap adopted");
}

#[tokio::test]
async fn snapshot_has_the_events_of_more_deleted_subjects_than_a_page_has() {
    const VANS: usize = 1_001;
    let (from, to) = (Node::start(), Node::start());
    let http = from.http();
    create(&http, json!({})).await;
    let rows = String::from_iter((0..VANS).map(|number| format!("van:{number},2,2\n")));
    nomad(["import"]).on(&from).stdin(format!("id,x,y\n{rows}")).ok().await;
    for numbers in Vec::from_iter(0..VANS).chunks(1_000) {
        let deletes = Vec::from_iter(
            numbers.iter().map(|it| json!({ "delete": { "id": format!("van:{it}") } })),
        );
        http.post("/nomad/v1/batch", &json!({ "operations": deletes })).await.ok();
    }
    wait_for_state(&http, TRIGGER, "waiting", (2 * VANS).into()).await;
    restore(&to, &snapshot(&from).await, &[]).await;
    wait_for_state(&to.http(), TRIGGER, "waiting", (2 * VANS).into()).await;
}

#[tokio::test]
async fn restored_silent_subject_resumes_without_a_second_silent_event() {
    let from = Node::start();
    report(&from.http(), "van:1", OUTSIDE, now_ms() - 3_600_000).await;
    nomad(["trigger", "create", "visits", "--subjects", "van:", "--silent", "10m"])
        .on(&from)
        .ok()
        .await;
    assert_eq!(kinds(&consume(&from.http(), 1).await), ["silent timeout"]);

    let to = Node::start();
    assert_mentions(&restore(&to, &snapshot(&from).await, &[]).await, "1 trigger restored");
    assert_eq!(to.http().get(TRIGGER).await.ok()["silentMs"], 600_000);
    drive(&to.http(), "safe", "van:1", &[OUTSIDE]).await;
    assert_eq!(kinds(&consume(&to.http(), 1).await), ["resumed moved"]);
}
