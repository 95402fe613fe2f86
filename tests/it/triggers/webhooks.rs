//! Webhooks, with receivers that fail in several ways.

use std::{sync::Arc, time::Duration};

use tokio_rustls::rustls::{
    ServerConfig,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use super::{
    receiver::{Behaviour, Delivery, Receiver},
    *,
};
use crate::support::{
    cli::nomad,
    secure::{LIFETIME, SecureNetwork},
};
use nomad_security::webhook::{parse_secret, sign};

fn start_node() -> Node {
    Node::builder().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1").start()
}

#[tokio::test]
async fn refused_event_is_repeated_before_the_next_and_each_is_signed() {
    let (node, receiver) = (start_node(), Receiver::start(Behaviour::Refuse).await);
    let http = node.http();
    let created = create(&http, json!({ "webhook": receiver.url })).await;
    drive(&http, "safe", "van:1", &[INSIDE, OUTSIDE, INSIDE]).await;
    let refused = receiver.wait_for(2).await;
    assert!(refused.iter().all(|it| it.event() == refused[0].event()), "{refused:?}");
    let error = "the receiver has responded with 500 Internal Server Error";
    wait_for_state(&http, TRIGGER, "webhookError", error.into()).await;

    let same = json!({ "subjects": "van:", "fences": "site:", "webhook": receiver.url });
    assert_eq!(http.put(TRIGGER, &same).await.ok()["secret"], created["secret"]);
    receiver.set(Behaviour::Accept);
    wait_for_state(&http, TRIGGER, "waiting", 0.into()).await;
    let (accepted, key) =
        (receiver.deliveries(), parse_secret(created["secret"].as_str().unwrap()).unwrap());
    let events: Vec<_> = accepted.iter().map(Delivery::event).collect();
    assert_eq!(kinds(&events), ["enter moved", "exit moved", "enter moved"]);
    assert_eq!(events[0], refused[0].event());
    for it in &accepted {
        let (id, time) = (it.header("webhook-id"), it.header("webhook-timestamp").parse().unwrap());
        assert_eq!(it.event()["id"], id);
        assert_eq!(it.header("webhook-signature"), sign(&key, id, time, &it.body));
    }
    let count = "\nnomad_trigger_webhook_posts_total{trigger=\"visits\"} 3\n";
    let posts = async || http.get("/metrics").await.text().contains(count).then_some(());
    eventually("the count of posts", RESPONSE_TIMEOUT, posts).await;
    assert!(http.metric("nomad_trigger_webhook_failures").await >= 1);
}

#[tokio::test]
async fn bad_receivers_delay_no_write_and_no_other_trigger() {
    const VANS: usize = 50;
    let (node, target) = (start_node(), Receiver::start(Behaviour::Accept).await);
    let (http, mut receivers) = (node.http(), Vec::new());
    let behaviours = [
        Behaviour::Hang,
        Behaviour::Redirect(target.url.clone()),
        Behaviour::Flood,
        Behaviour::Accept,
    ];
    for (number, behaviour) in behaviours.into_iter().enumerate() {
        let receiver = Receiver::start(behaviour).await;
        create_at(&http, &format!("{TRIGGER}{number}"), json!({ "webhook": receiver.url })).await;
        receivers.push(receiver);
    }
    for van in 0..VANS {
        drive(&http, "safe", &format!("van:{van}"), &[INSIDE, OUTSIDE]).await;
    }
    for (number, waiting) in [2 * VANS, 2 * VANS, 0, 0].into_iter().enumerate() {
        receivers[number].wait_for(if waiting == 0 { 2 * VANS } else { 1 }).await;
        wait_for_state(&http, &format!("{TRIGGER}{number}"), "waiting", waiting.into()).await;
    }
    assert!(target.deliveries().is_empty());
    let redirected = http.get(&format!("{TRIGGER}1")).await.ok();
    assert_mentions(redirected["webhookError"].as_str().unwrap(), "redirects are not followed");
}

#[tokio::test]
async fn node_whose_list_lacks_the_host_sends_nothing() {
    let (dir, receiver) =
        (tempfile::TempDir::new().unwrap(), Receiver::start(Behaviour::Accept).await);
    let builder = Node::builder().data_dir(&dir.path().join("data"));
    let mut node = builder.clone().env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1").start();
    create(&node.http(), json!({ "webhook": receiver.url })).await;
    node.stop().await;
    let node = builder.start();
    let http = node.http();
    drive(&http, "safe", "van:1", &[INSIDE]).await;
    let error = async || http.get(TRIGGER).await.ok()["webhookError"].as_str().map(str::to_owned);
    assert_mentions(
        &eventually("the error", RESPONSE_TIMEOUT, error).await,
        "triggers.webhookHosts",
    );
    assert!(receiver.deliveries().is_empty());
}

/// Lets each of these subjects enter the fence.
async fn enter(http: &Http, prefix: &str, count: usize) {
    let moves =
        (0..count).map(|number| json!({ "id": format!("{prefix}{number}"), "x": INSIDE, "y": 2 }));
    send_moves(http, "safe", moves.collect()).await;
}

async fn change(http: &Http, mut rule: Value) -> Value {
    (rule["subjects"], rule["fences"]) = ("van:".into(), "site:".into());
    http.put(TRIGGER, &rule).await.ok()
}

#[tokio::test]
async fn only_refused_subjects_wait_and_a_command_discards_their_events() {
    let refuse_entries = |event: &Value| {
        let is_bad = event["subject"].as_str().unwrap().starts_with("van:bad");
        if is_bad && event["kind"] == "enter" { "422 Invalid" } else { "200 OK" }
    };
    let (node, receiver) =
        (start_node(), Receiver::start(Behaviour::Respond(refuse_entries)).await);
    let http = node.http();
    create(&http, json!({ "webhook": receiver.url })).await;
    enter(&http, "van:bad", 100).await;
    wait_for_state(&http, TRIGGER, "stuckCount", 100.into()).await;
    enter(&http, "van:good", 100).await;
    wait_for_state(&http, TRIGGER, "waiting", 100.into()).await;

    let listed = nomad(["trigger", "list"]).on(&node).ok().await.text();
    assert_mentions(&listed, "80 more subjects are stuck");
    let line = listed.lines().find(|line| line.contains("is stuck, with the status 422")).unwrap();
    let (subject, command) =
        (line.split(' ').nth(1).unwrap(), line.split_once(": nomad ").unwrap().1);
    drive(&http, "safe", subject, &[OUTSIDE]).await;
    assert_mentions(&nomad(command.split(' ')).on(&node).ok().await.text(), subject);
    wait_for_state(&http, TRIGGER, "waiting", 99.into()).await;
    let is_exit = |it: &Delivery| it.event()["kind"] == "exit" && it.event()["subject"] == subject;
    assert!(receiver.deliveries().iter().any(is_exit));
    assert_mentions(
        &nomad(["trigger", "discard", "visits", "x"]).on(&node).fails(2).await,
        "nomad trigger list",
    );
}

#[tokio::test]
async fn receiver_is_left_alone_after_retry_after_and_after_410_until_the_trigger_changes() {
    let node = start_node();
    let http = node.http();
    let heads: [fn(&Value) -> &'static str; 2] =
        [|_| "429 Busy\r\nretry-after: 600", |_| "410 Gone"];
    create(&http, json!({})).await;
    for (number, head) in heads.into_iter().enumerate() {
        let receiver = Receiver::start(Behaviour::Respond(head)).await;
        change(&http, json!({ "webhook": receiver.url })).await;
        drive(&http, "safe", &format!("van:{number}"), &[INSIDE]).await;
        receiver.wait_for(1).await;
        // Without either, there would be several attempts in this time.
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(receiver.deliveries().len(), 1);
        receiver.set(Behaviour::Accept);
        change(&http, json!({ "webhook": receiver.url })).await;
        wait_for_state(&http, TRIGGER, "waiting", 0.into()).await;
    }
}

#[tokio::test]
async fn trigger_sets_the_timeout_and_the_requests_in_flight() {
    let (node, receiver) = (start_node(), Receiver::start(Behaviour::Hang).await);
    let http = node.http();
    let rule = json!({ "webhook": receiver.url, "webhookConcurrency": 1, "webhookTimeout": "60s" });
    assert_eq!(create(&http, rule).await["webhookConcurrency"], 1);
    enter(&http, "van:", 10).await;
    wait_for_state(&http, TRIGGER, "waiting", 10.into()).await;
    assert_eq!(receiver.wait_for(1).await.len(), 1);

    let slow = format!("{TRIGGER}-slow");
    create_at(&http, &slow, json!({ "webhook": receiver.url, "webhookTimeout": "1s" })).await;
    let error = async || http.get(&slow).await.ok()["webhookError"].as_str().map(str::to_owned);
    assert_mentions(&eventually("the timeout", RESPONSE_TIMEOUT, error).await, "within 1");
    assert_eq!(change(&http, json!({ "webhook": receiver.url })).await["webhookTimeout"], "15s");
}

#[tokio::test]
async fn replaced_secret_signs_too_unless_its_overlap_is_ended() {
    let (node, receiver) = (start_node(), Receiver::start(Behaviour::Accept).await);
    let http = node.http();
    let secrets = ["A", "B", "C"].map(|letter| format!("whsec_{}", letter.repeat(32)));
    create(&http, json!({ "webhook": receiver.url, "secret": secrets[0] })).await;
    for (number, overlap, signers) in [(1, None, &secrets[..2]), (2, Some("0s"), &secrets[2..])] {
        change(
            &http,
            json!({ "webhook": receiver.url, "secret": secrets[number], "secretOverlap": overlap }),
        )
        .await;
        drive(&http, "safe", &format!("van:{number}"), &[INSIDE]).await;
        let it = receiver.wait_for(number).await.remove(number - 1);
        let (id, time) = (it.header("webhook-id"), it.header("webhook-timestamp").parse().unwrap());
        let expected = signers
            .iter()
            .rev()
            .map(|secret| sign(&parse_secret(secret).unwrap(), id, time, &it.body));
        assert_eq!(it.header("webhook-signature"), Vec::from_iter(expected).join(" "));
    }
}

#[tokio::test]
async fn https_receiver_gets_events_only_from_a_node_that_trusts_its_authority() {
    let (authority, other) = (SecureNetwork::new(), SecureNetwork::new());
    let issued =
        authority.key().issue_node("receiver", &["127.0.0.1".to_owned()], LIFETIME).unwrap();
    let chain =
        CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes()).map(Result::unwrap);
    let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).unwrap();
    #[expect(deprecated, reason = "the nodes use ring too")]
    let config = ServerConfig::builder_with_provider(ring::default_provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(chain.collect(), key).unwrap());
    let receiver = Receiver::start_with(Behaviour::Accept, Some(config.into())).await;

    // The chart mounts authorities as links in a directory.
    let mounted = tempfile::TempDir::new().unwrap();
    std::os::unix::fs::symlink(authority.ca_path(), mounted.path().join("company.crt")).unwrap();
    let builder = Node::builder()
        .env("TRIGGERS_WEBHOOKHOSTS", "127.0.0.1")
        .env("SSL_CERT_FILE", other.ca_path().display());
    let (stranger, trusting) =
        (builder.start(), builder.env("SSL_CERT_DIR", mounted.path().display()).start());
    let http = stranger.http();
    create(&http, json!({ "webhook": receiver.url })).await;
    drive(&http, "safe", "van:stranger", &[INSIDE]).await;
    let error = async || http.get(TRIGGER).await.ok()["webhookError"].as_str().map(str::to_owned);
    assert_mentions(&eventually("the error", RESPONSE_TIMEOUT, error).await, "certificate");

    create(&trusting.http(), json!({ "webhook": receiver.url })).await;
    drive(&trusting.http(), "safe", "van:1", &[INSIDE]).await;
    assert_eq!(receiver.wait_for(1).await[0].event()["subject"], "van:1");
}

#[tokio::test]
async fn command_names_the_options_that_a_trigger_loses() {
    let node = start_node();
    let create = async |more: &str| {
        let line = format!("trigger create visits --subjects van: --fences site:{more}");
        nomad(line.split(' ')).on(&node).ok().await.stderr
    };
    let options = " --webhook http://127.0.0.1/hook --where busy=true --webhook-concurrency 1";
    assert_eq!([create(options).await, create(&format!("{options} --dwell 1m")).await], ["", ""]);
    let warnings = create("").await;
    assert_mentions(&warnings, r#"has lost webhook = "http://127.0.0.1/hook" and its secret"#);
    assert_mentions(&warnings, r#"has lost where = "busy=true""#);
    assert_eq!(warnings.lines().count(), 3, "{warnings}");
    assert_mentions(&create(" --where properties.fee>1").await, "write fee without");
}
