//! Webhooks, with receivers that fail in several ways.

use super::{
    receiver::{Behaviour, Delivery, Receiver},
    *,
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
    let posts = async || (http.metric("nomad_trigger_webhook_posts").await == 3).then_some(());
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
