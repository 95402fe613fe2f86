//! Two nodes over real sockets.

use super::*;
use nomad_core::model::trace::{SpanId, TraceId};

/// Two nodes with a link that the first has opened.
async fn linked() -> (Peer, Peer, AbortHandle) {
    let (mut a, mut b) = (Peer::start().await, Peer::start().await);
    a.maintain(&b.address, &b);
    let held = a.hold(b.node);
    a.up(b.node).await;
    b.up(a.node).await;
    (a, b, held)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_send_over_one_stream() {
    let (a, b, _held) = linked().await;
    assert_eq!(a.ask(b.node, b"over").await.unwrap(), "over");
    assert_eq!(b.ask(a.node, b"back").await.unwrap(), "back");
    let trace = TraceContext {
        trace: TraceId(u128::MAX - 5),
        span: SpanId(77),
        sampled: true,
        idempotency_key: None,
        is_client_request: true,
    };
    a.links.tell(b.node, Service::Replica, trace, Bytes::from_static(b"x")).unwrap();
    let asked = b.links.ask(a.node, Service::Replica, trace, Bytes::new(), TIMEOUT);
    asked.await.unwrap();
    assert_eq!(a.echo.traces.lock().unwrap().last(), Some(&trace));
    until("the notification", || b.echo.notifications.load(SeqCst) == 1).await;
    assert_eq!((a.link_count(), b.link_count()), (1, 1));
    let (at_a, at_b) = (a.reading(b.node), b.reading(a.node));
    assert_eq!((at_a.sent.messages, at_b.received.messages), (4, 4));
    assert_eq!(
        (at_a.outbound_in_flight, at_a.waiting, at_b.inbound_in_flight, at_a.reconnects),
        (0, 0, 0, 0)
    );
    assert!(at_a.is_outbound && !at_b.is_outbound && at_a.is_maintained && !at_b.is_maintained);
    assert!(at_a.round_trip_us.is_some() && at_a.up_since.is_some(), "{at_a:?}");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_sample_peer_clock_on_connect() {
    let (a, b, _held) = linked().await;
    let clock = SystemClock::new();
    for (at, of) in [(&a, &b), (&b, &a)] {
        until("the clock", || at.reading(of.node).clock.is_some()).await;
        let seen = at.reading(of.node).clock.unwrap();
        let own = &at.links.inner.clock;
        // Both nodes have this machine's clock. The round trip says how exact the comparison is.
        let error_ms = seen.round_trip_us / 2_000 + 2;
        let (before, shown, after) =
            (clock.wall().0, seen.wall_at(own.monotonic()).0, clock.wall().0);
        let possible = before - error_ms..=after + error_ms;
        assert!(possible.contains(&shown), "{shown} is not in {possible:?}: {seen:?}");
    }
    assert_eq!(a.reading(b.node).sent.messages, 0, "heartbeats do not count as messages");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_request_returns_reason() {
    let (a, b, _held) = linked().await;
    let refused = |error| match error {
        LinkError::Refused { reason, .. } => reason,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(a.ask(b.node, b"refuse").await.unwrap_err()), "it said no");
    for body in [&b"break"[..], b"break later"] {
        let reason = refused(a.ask(b.node, body).await.unwrap_err());
        assert!(reason.contains("panicked"), "{reason}");
    }
    let to_nobody =
        a.links.ask(b.node, Service::Membership, TraceContext::default(), Bytes::new(), TIMEOUT);
    let reason = refused(to_nobody.await.unwrap_err());
    assert!(reason.contains("Membership"), "{reason}");
    assert_eq!(a.ask(b.node, b"later").await.unwrap(), "later", "the link is as it was");
    let unknown = NodeId::from_key([9; 32]);
    assert!(matches!(a.ask(unknown, b"x").await, Err(LinkError::Unreachable { .. })));
    let tell = a.links.tell(unknown, Service::Log, TraceContext::default(), Bytes::new());
    assert!(matches!(tell, Err(LinkError::Unreachable { .. })));
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_message_is_refused_before_sending() {
    let (a, b, _held) = linked().await;
    let max = a.links.inner.options.body_bytes_max;
    let body = Bytes::from(vec![7; max]);
    assert_eq!(a.ask_with(b.node, body.clone()).await.unwrap(), body);
    let refused = a.ask_with(b.node, Bytes::from(vec![7; max + 1])).await.unwrap_err();
    assert!(refused.to_string().contains(&max.to_string()), "{refused}");
    assert_eq!(a.link_count(), 1);
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_concurrent_requests_complete() {
    let (a, b, _held) = linked().await;
    let asks = (0..10_000u32).map(|n| {
        let asked = a.ask_with(b.node, Bytes::from(n.to_be_bytes().to_vec()));
        async move { asked.await.is_ok_and(|body| *body == n.to_be_bytes()) }
    });
    let responded = with_timeout("all responses", futures::future::join_all(asks)).await;
    assert!(responded.into_iter().all(|is_right| is_right));
    let sent = a.reading(b.node).sent;
    assert!(sent.batches < sent.messages / 4, "{sent:?}");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_requests_fail_when_link_breaks() {
    let (mut a, mut b) = (Peer::start().await, Peer::start().await);
    let proxy = TcpProxy::to(&b.address).await;
    a.maintain(&proxy.address, &b);
    let _held = a.hold(b.node);
    a.up(b.node).await;
    b.up(a.node).await;
    let asks: Vec<_> = (0..100).map(|_| a.ask(b.node, b"wait")).collect();
    let asks = tokio::spawn(futures::future::join_all(asks));
    until("all are in flight", || b.echo.requests.load(SeqCst) == 100).await;
    proxy.cut().await;
    let to = b.node.to_string();
    for response in with_timeout("the end of the requests", asks).await.unwrap() {
        assert_eq!(response, Err(LinkError::Broken { to: to.clone() }));
    }
    a.down(b.node).await;
    b.down(a.node).await;
    proxy.restore();
    a.up(b.node).await;
    b.up(a.node).await;
    assert_eq!(a.ask(b.node, b"again").await.unwrap(), "again");
    assert_eq!(a.reading(b.node).reconnects, 1);
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_reconnects_to_new_address() {
    let mut a = Peer::start().await;
    let key = Keypair::generate_ed25519();
    let b = Peer::start_with(key.clone(), options()).await;
    a.maintain(&b.address, &b);
    let _held = a.hold(b.node);
    a.up(b.node).await;
    let (first, node) = (b.address.clone(), b.node);
    b.stop().await;
    a.down(node).await;
    let b = Peer::start_with(key, options()).await;
    assert!(b.node == node && b.address != first);
    a.maintain(&b.address, &b);
    a.up(node).await;
    assert_eq!(a.ask(node, b"there").await.unwrap(), "there");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_by_address_reuses_open_link() {
    let (a, b, _held) = linked().await;
    let c = Peer::start().await;
    let ask = |peer: &Peer, address: &str| {
        let (trace, body) = (TraceContext::default(), Bytes::from_static(b"who"));
        peer.links.ask_address(address.to_owned(), Service::Log, trace, body, TIMEOUT)
    };
    assert_eq!(ask(&a, &b.address).await.unwrap().0, b.node);
    let other_name = b.address.replace("127.0.0.1", "localhost");
    assert_eq!(ask(&a, &other_name).await.unwrap().0, b.node, "under another name");
    assert_eq!(ask(&b, &a.address).await.unwrap().0, a.node, "the other way");
    let opened = || b.links.inner.opened.load(SeqCst);
    let before = opened();
    assert_eq!(ask(&b, &a.address).await.unwrap().0, a.node, "again");
    assert_eq!(opened(), before, "the address is cached");
    until("the useless streams are gone", || (a.link_count(), b.link_count()) == (1, 1)).await;
    let asks = (0..20).map(|_| ask(&c, &b.address));
    for response in futures::future::join_all(asks).await {
        assert_eq!(response.unwrap(), (b.node, Bytes::from_static(b"who")));
    }
    assert_eq!((c.link_count(), b.link_count()), (1, 2), "one link for all");
    assert_eq!(b.ask(c.node, b"back").await.unwrap(), "back", "over the guest's link");
    let itself = ask(&c, &c.address).await.unwrap_err();
    assert!(matches!(itself, LinkError::ForeignPeer { .. }), "{itself}");
    let nobody = ask(&c, "127.0.0.1:1").await.unwrap_err();
    assert!(matches!(nobody, LinkError::Unreachable { .. }), "{nobody}");
    for peer in [a, b, c] {
        peer.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_network_or_node_fails_with_both_values() {
    let (mut a, b) = (Peer::start().await, Peer::start().await);
    let other = LinkOptions::new("elsewhere", 4 << 20);
    let mut c = Peer::start_with(Keypair::generate_ed25519(), other).await;
    let unknown_peer = |end: LinkEnd| match end.error {
        LinkError::ForeignPeer { reason, .. } => reason,
        error => panic!("{error:?}"),
    };
    a.maintain(&c.address, &c);
    let reason = unknown_peer(a.links.hold(c.node).await);
    assert!(reason.contains("elsewhere") && reason.contains("\"test\""), "{reason}");
    assert!(a.down(c.node).await.contains("elsewhere"));
    // A different node responds at the expected address. It is not a foreign peer: the previous
    // node may be lost.
    a.links.maintain(BTreeMap::from([(c.node, b.address.clone())]));
    let end = a.links.hold(c.node).await;
    let LinkError::Unreachable { reason, .. } = end.error else { panic!("{:?}", end.error) };
    assert!(
        reason.contains(&b.node.to_string()) && reason.contains(&c.node.to_string()),
        "{reason}"
    );
    assert!(c.events.try_recv().is_err() && a.events.try_recv().is_err());
    for peer in [a, b, c] {
        assert_eq!(peer.echo.requests.load(SeqCst), 0);
        peer.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropping_hold_closes_only_maintained_link() {
    let (mut a, mut b, held) = linked().await;
    held.abort();
    assert!(a.down(b.node).await.contains("held"));
    b.down(a.node).await;
    let held = a.hold(b.node);
    a.up(b.node).await;
    a.links.maintain(BTreeMap::new());
    held.abort();
    assert_eq!(a.ask(b.node, b"still").await.unwrap(), "still");
    a.stop().await;
    b.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_node_closes_links_and_refuses_new() {
    let (mut a, b, held) = linked().await;
    held.abort();
    a.links.close().await;
    b.links.close().await;
    a.down(b.node).await;
    let end = a.links.hold(b.node).await;
    assert!(end.error.to_string().contains("stopping"), "{end:?}");
    // The last task may still be exiting.
    a.until_linkless().await;
    b.until_linkless().await;
    b.server.abort();
}
