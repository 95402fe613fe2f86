//! The ways to a trigger's events: polling, gRPC and the command line, and their grant.

use futures::{StreamExt as _, channel::mpsc};
use tonic::Code;

use super::*;
use crate::support::{cli::nomad, grpc, secure::SecureNetwork, within};
use nomad_proto::{
    models::Position,
    spatial::{
        Move, PositionBatch, SetPositionRequest, TriggerEventsRequest,
        spatial_service_client::SpatialServiceClient,
    },
};

#[tokio::test]
async fn subject_is_withheld_until_its_events_are_acknowledged_or_the_lease_ends() {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({})).await;
    drive(&http, "safe", "van:1", &[INSIDE, OUTSIDE, INSIDE]).await;
    wait_for_state(&http, TRIGGER, "waiting", 3.into()).await;
    let version = http.get("/nomad/v1/objects/van:1").await.header("etag").to_owned();
    let first = take(&http, "limit=1&leaseMs=600000").await;
    drive(&http, "safe", "van:2", &[INSIDE]).await;
    let other = take(&http, "waitMs=4000&leaseMs=600000").await;
    assert_eq!((other.len(), &other[0]["subject"]), (1, &json!("van:2")));

    for _ in 0..2 {
        acknowledge(&http, &first).await.expect(204);
    }
    let second = take(&http, "limit=1&waitMs=4000&leaseMs=100").await;
    assert_eq!((&first[0]["sequence"], &second[0]["sequence"]), (&json!(1), &json!(2)));
    assert_eq!(consume(&http, 2).await[0], second[0]);
    assert_eq!(http.get("/nomad/v1/objects/van:1").await.header("etag"), version);
}

#[tokio::test]
async fn grpc_stream_delivers_a_page_for_each_acknowledgement() {
    let node = Node::start();
    let (http, start) = (node.http(), now_ms() - 60_000);
    create(&http, json!({})).await;
    let mut client = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let (requests, sent) = mpsc::unbounded();
    let first = TriggerEventsRequest { trigger: "visits".into(), limit: 1, ..Default::default() };
    requests.unbounded_send(first).unwrap();
    let mut pages = client.trigger_events(sent).await.unwrap().into_inner();
    for (x, ms, is_ignored) in [(INSIDE, 10, false), (OUTSIDE, 5, true), (OUTSIDE, 20, false)] {
        let (position, recorded_at) = (Some(Position { x, y: 2.0, z: None }), start + ms);
        let report = SetPositionRequest {
            id: "van:1".into(),
            position,
            recorded_at,
            upsert: true,
            ..Default::default()
        };
        assert_eq!(client.set_position(report).await.unwrap().into_inner().ignored, is_ignored);
    }
    for (kind, ms) in [("enter", 10), ("exit", 20)] {
        let events =
            within("a page", RESPONSE_TIMEOUT, pages.next()).await.unwrap().unwrap().events;
        assert_eq!(
            Vec::from_iter(events.iter().map(|it| (&*it.kind, it.time))),
            [(kind, start + ms)]
        );
        let acks = vec![events[0].id.clone()];
        requests.unbounded_send(TriggerEventsRequest { acks, ..Default::default() }).unwrap();
    }
    drop(requests);
    assert!(within("the end", RESPONSE_TIMEOUT, pages.next()).await.is_none());
    wait_for_state(&http, TRIGGER, "waiting", 0.into()).await;

    let absent = TriggerEventsRequest { trigger: "absent".into(), ..Default::default() };
    let requests = futures::stream::iter([absent]).chain(futures::stream::pending());
    let mut pages = client.trigger_events(requests).await.unwrap().into_inner();
    assert_eq!(
        within("the error", RESPONSE_TIMEOUT, pages.next()).await.unwrap().unwrap_err().code(),
        Code::NotFound
    );
}

#[tokio::test]
async fn stream_of_positions_refuses_a_late_report() {
    let node = Node::start();
    let (http, start) = (node.http(), now_ms() - 60_000);
    create(&http, json!({})).await;
    let report = |(x, ms): (f64, u64)| {
        let position = Some(Position { x, y: 2.0, z: None });
        Move { id: "van:1".into(), position, recorded_at: start + ms, ..Move::default() }
    };
    let batch = |moves| PositionBatch { moves, upsert: true, ..Default::default() };
    let (first, second) = ([(INSIDE, 10)].map(report), [(OUTSIDE, 20), (OUTSIDE, 5)].map(report));
    let batches = futures::stream::iter([batch(first.into()), batch(second.into())]);
    let mut client = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let acks = client.stream_positions(batches).await.unwrap().into_inner();
    let acks = within("the responses", RESPONSE_TIMEOUT, acks.take(2).collect::<Vec<_>>()).await;
    let refused: Vec<_> = acks.into_iter().flat_map(|ack| ack.unwrap().refused).collect();
    assert_eq!(
        Vec::from_iter(refused.iter().map(|it| (it.index, &*it.code))),
        [(1, "FAILED_PRECONDITION")]
    );
    assert_eq!(kinds(&consume(&http, 2).await), ["enter moved", "exit moved"]);
}

#[tokio::test]
async fn command_line_creates_lists_follows_and_deletes() {
    let node = Node::start();
    let (http, run) = (node.http(), |line: &str| nomad(line.split(' ')).on(&node));
    put_site(&http, "site:1", 1.0).await;
    http.call("PUT", "/nomad/v1/objects/site:broken").body("x").send().await.expect(201);
    let created = run("trigger create visits --subjects van: --fences site: --retention 1h")
        .ok()
        .await
        .text();
    assert_mentions(&created, "visits: the fence site:broken is no valid area");
    wait_for_state(&http, TRIGGER, "ready", true.into()).await;
    run("move van:1 2,2 --upsert").ok().await;
    assert_mentions(
        &run("move van:1 5,2 --recorded-at 2020-01-01T00:00:00Z").ok().await.text(),
        "ignored",
    );
    run("move van:1 5,2").ok().await;

    let shown = run("trigger tail visits --count 2").ok().await.text();
    let lines: Vec<_> = shown.lines().map(|line| line.split_once(' ').unwrap().1).collect();
    assert_eq!(lines, ["enter van:1 site:1 at 2,2 (moved)", "exit  van:1 site:1 at 5,2 (moved)"]);
    let listed = run("trigger list").ok().await.text();
    let row: Vec<_> = listed.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row[..7], ["visits", "van:", "site:", "enter,exit", "-", "1", "2"]);
    assert_eq!(
        run("trigger tail visits --ack --count 1 --output json").ok().await.json()["kind"],
        "enter"
    );
    assert_eq!(kinds(&consume(&http, 1).await), ["exit moved"]);

    run("trigger delete visits").ok().await;
    assert_mentions(&run("trigger tail visits").fails(3).await, "no trigger");
    assert_mentions(&run("trigger list").ok().await.text(), "no triggers");
}

#[tokio::test]
async fn events_need_their_own_grant_and_a_secret_is_shown_only_once() {
    const SECRET: &str = "whsec_c2VjcmV0LXNlY3JldC1zZWNyZXQtc2VjcmV0";
    let (network, receiver) =
        (SecureNetwork::new(), receiver::Receiver::start(receiver::Behaviour::Refuse).await);
    let node = Node::builder()
        .secure(&network, "enforced")
        .env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1")
        .start();
    let admin = node.http();
    assert_eq!(
        create(&admin, json!({ "webhook": receiver.url, "secret": SECRET })).await["secret"],
        SECRET
    );
    create_at(&admin, "/nomad/v1/triggers/other", json!({})).await;
    let consumer = node.http_as(&network.credentials("billing", &["events:vis*"]));
    let reader = node.http_as(&network.credentials("reader", &["read,write,move,delete:*"]));
    drive(&reader, "safe", "van:1", &[INSIDE]).await;

    let listed = consumer.get("/nomad/v1/triggers").await.ok();
    assert_eq!(listed["items"].as_array().unwrap().len(), 1);
    assert!(listed["items"][0]["webhook"].is_null(), "{listed}");
    assert_eq!(reader.get("/nomad/v1/triggers").await.ok()["items"], json!([]));
    for resource in ["", "/events", "/recent"] {
        reader.get(&format!("{TRIGGER}{resource}")).await.problem(403, "PERMISSION_DENIED");
        let denied = consumer.get(&format!("/nomad/v1/triggers/other{resource}")).await;
        assert_mentions(&denied.problem(403, "PERMISSION_DENIED"), "events:other");
    }
    consumer
        .post("/nomad/v1/triggers/other/acks", &json!({ "ids": [] }))
        .await
        .problem(403, "PERMISSION_DENIED");
    consumer.delete(TRIGGER).await.problem(403, "PERMISSION_DENIED");
    let shown = admin.get(TRIGGER).await.ok();
    assert!(shown["webhook"] == receiver.url && shown["secret"].is_null(), "{shown}");

    admin.put(TRIGGER, &json!({ "subjects": "van:", "fences": "site:" })).await.ok();
    assert_eq!(kinds(&consume(&consumer, 1).await), ["enter moved"]);
    let log = node.output().text();
    assert!(log.contains("PUT /nomad/v1/triggers/{name}") && !log.contains(&SECRET[6..]), "{log}");
}

#[tokio::test]
async fn poll_whose_client_has_gone_takes_no_event() {
    let node = Node::start();
    let http = node.http();
    create(&http, json!({})).await;
    let mut gone = tokio::net::TcpStream::connect(&node.rest).await.unwrap();
    let request = format!(
        "GET {TRIGGER}/events?waitMs=60000&leaseMs=600000 HTTP/1.1\r\nhost: localhost\r\n\r\n"
    );
    tokio::io::AsyncWriteExt::write_all(&mut gone, request.as_bytes()).await.unwrap();
    assert!(take(&http, "waitMs=300").await.is_empty());
    drop(gone);
    assert!(take(&http, "waitMs=100").await.is_empty());
    drive(&http, "safe", "van:1", &[INSIDE]).await;
    wait_for_state(&http, TRIGGER, "waiting", 1.into()).await;
    assert_eq!(kinds(&consume(&http, 1).await), ["enter moved"]);
}
