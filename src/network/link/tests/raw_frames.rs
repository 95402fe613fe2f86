//! Invalid handshakes, and peers that ignore the limits.

use super::{
    scripted_peer::{FakePeer, request, unbound_links},
    *,
};
use crate::link::{checksum::frame_checksum, handshake::OPENER};
use nomad_core::model::wire::WireVersions;
use nomad_proto::link::{Frame, Hello, Proof, frame::Kind};

#[tokio::test(start_paused = true)]
async fn only_authenticated_peer_is_served() {
    let (links, echo, mut events) = unbound_links(options());
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    assert!(peer.is_proven.load(SeqCst));
    assert_eq!(events.recv().await, Some(LinkEvent::Up(peer.own.node)));
    peer.frames(vec![request(1, b"a", 1000), request(2, b"later", 1000)]).await;
    let mut responses = peer.take(2).await;
    responses.sort_by_key(|frame| frame.id);
    assert!(responses.iter().all(|frame| frame.kind() == Kind::Answer));
    assert_eq!((&*responses[0].body, &*responses[1].body), (&b"a"[..], &b"later"[..]));
    // Frames sent before the proof fail the handshake.
    let mut early = FakePeer::new(&links);
    early.frames(vec![request(1, b"a", 1000)]).await;
    assert_eq!(early.refused().await.0, Reason::Unknown);
    let mut early = FakePeer::new(&links);
    early.greet().await;
    early.frames(vec![request(1, b"a", 1000)]).await;
    assert_eq!(early.refused().await.0, Reason::Unknown);
    assert_eq!(echo.requests.load(SeqCst), 2);
    assert!(!early.is_proven.load(SeqCst));
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn mismatched_hello_is_refused_with_both_values() {
    let (links, _, mut events) = unbound_links(options());
    let here = links.inner.own.node.to_string();
    type Case<'a> = (fn(&mut Hello), &'a str, Reason);
    let cases: [Case<'_>; 5] = [
        (|hello| hello.network = "m".into(), "\"m\"", Reason::Stranger),
        (|hello| (hello.version_min, hello.version) = (0, 7), "version 7", Reason::Stranger),
        // A node of this network that expects another node at this address.
        (|hello| hello.expected = vec![3; 32], &here, Reason::Full),
        (|hello| hello.node = vec![3; 5], "32 bytes", Reason::Stranger),
        (|hello| hello.nonce.clear(), "32 bytes", Reason::Stranger),
    ];
    for (change, expected_text, why) in cases {
        let mut peer = FakePeer::new(&links);
        let mut hello = peer.own.hello(&OsEntropy, None, 1);
        assert_eq!(hello.version, WireVersions::SPOKEN.max);
        change(&mut hello);
        peer.send(Frames { hello: Some(hello), ..Frames::default() }).await;
        let (reason, detail) = peer.refused().await;
        assert_eq!(reason, why);
        assert!(detail.contains(expected_text), "{detail}");
    }
    assert!(events.try_recv().is_err());
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn link_to_next_release_uses_highest_common_version() {
    let (links, _, _events) = unbound_links(options());
    let mut peer = FakePeer::new(&links);
    let newest = WireVersions::SPOKEN.max;
    let ours =
        Hello { version_min: newest, version: newest + 1, ..peer.own.hello(&OsEntropy, None, 1) };
    peer.send(Frames { hello: Some(ours.clone()), ..Frames::default() }).await;
    let theirs = peer.next().await.unwrap().hello.unwrap();
    peer.prove(peer.own.prove(OPENER, &ours, &theirs).unwrap()).await;
    assert!(peer.next().await.unwrap().welcome.is_some());
    assert_eq!(links.link_stats()[0].wire_version, Some(newest));
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn replayed_or_foreign_proof_is_refused() {
    let (links, echo, mut events) = unbound_links(options());
    let key = Keypair::generate_ed25519();
    let mut first = FakePeer::with_key(&links, key.clone());
    let (ours, theirs) = first.greet().await;
    let recorded = first.own.prove(OPENER, &ours, &theirs).unwrap();
    first.prove(recorded.clone()).await;
    assert!(first.next().await.unwrap().welcome.is_some());
    // Replay of the same hello and proof: the acceptor's nonce differs.
    let mut again = FakePeer::with_key(&links, key.clone());
    again.send(Frames { hello: Some(ours.clone()), ..Frames::default() }).await;
    let response = again.next().await.unwrap();
    assert_ne!(response.hello.unwrap().nonce, theirs.nonce);
    again.prove(recorded).await;
    assert_eq!(again.refused().await.0, Reason::Stranger);
    // Reflection of the acceptor's own proof.
    let mut mirror = FakePeer::with_key(&links, key.clone());
    let hello = mirror.own.hello(&OsEntropy, None, 1);
    mirror.send(Frames { hello: Some(hello), ..Frames::default() }).await;
    let response = mirror.next().await.unwrap();
    mirror.prove(response.proof.unwrap()).await;
    assert_eq!(mirror.refused().await.0, Reason::Stranger);
    // Another key under this node's id.
    let mut impostor = FakePeer::new(&links);
    let mut hello = impostor.own.hello(&OsEntropy, None, 1);
    hello.node = first.own.node.key().to_vec();
    impostor.send(Frames { hello: Some(hello.clone()), ..Frames::default() }).await;
    let theirs = impostor.next().await.unwrap().hello.unwrap();
    let proof = impostor.own.prove(OPENER, &hello, &theirs).unwrap();
    impostor.prove(proof).await;
    assert_eq!(impostor.refused().await.0, Reason::Stranger);
    for signature in [vec![], vec![0; 64], vec![0; 100_000]] {
        let mut peer = FakePeer::with_key(&links, key.clone());
        peer.greet().await;
        peer.prove(Proof { signature }).await;
        assert_eq!(peer.refused().await.0, Reason::Stranger);
    }
    first.frames(vec![request(1, b"a", 1000)]).await;
    first.take(1).await;
    assert_eq!(echo.requests.load(SeqCst), 1);
    assert_eq!(events.recv().await, Some(LinkEvent::Up(first.own.node)));
    assert!(events.try_recv().is_err());
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn handshakes_are_bounded_and_time_out() {
    let options = LinkOptions { handshakes_max: 3, ..options() };
    let (links, _, _events) = unbound_links(options);
    let mut silent: Vec<_> = (0..3).map(|_| FakePeer::new(&links)).collect();
    let mut one_more = FakePeer::new(&links);
    assert_eq!(one_more.refused().await.0, Reason::Full);
    silent[1].greet().await;
    for peer in &mut silent {
        let (reason, detail) = peer.refused().await;
        assert_eq!(reason, Reason::Unknown);
        assert!(detail.contains("5s"), "{detail}");
    }
    FakePeer::new(&links).link().await;
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn dial_times_out_without_hello() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let (links, _, mut events) = unbound_links(options());
    let node = NodeId::from_key([3; 32]);
    links.maintain(BTreeMap::from([(node, address)]));
    let end = links.hold(node).await;
    assert!(
        matches!(end, LinkEnd { uptime: None, error: LinkError::Unreachable { .. } }),
        "{end:?}"
    );
    assert!(matches!(events.recv().await, Some(LinkEvent::Down { .. })));
    let ask = links.ask(node, Service::Log, TraceContext::default(), Bytes::new(), TIMEOUT);
    let error = ask.await.unwrap_err().to_string();
    assert!(error.contains("8s"), "the error includes the reason: {error}");
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn corrupted_frame_is_dropped() {
    let (links, echo, _events) = unbound_links(options());
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    let mut whole = request(1, b"a sword", 1000);
    whole.sum = frame_checksum(&whole);
    let changed = Frame { body: b"a swore"[..].into(), id: 2, ..whole.clone() };
    let corrupt_id = Frame { id: 3, ..whole.clone() };
    peer.frames(vec![changed, corrupt_id, whole]).await;
    let responses = peer.take(1).await;
    assert_eq!((responses[0].id, &*responses[0].body), (1, &b"a sword"[..]));
    assert_eq!(responses[0].sum, frame_checksum(&responses[0]));
    assert_eq!((echo.requests.load(SeqCst), links.link_stats()[0].checksum_failures), (1, 2));
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn requests_over_inbound_limit_get_busy() {
    let options = LinkOptions { inbound_requests_max: 10, inbound_bytes_max: 1000, ..options() };
    let (links, echo, _events) = unbound_links(options);
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    peer.frames((1..=30).map(|id| request(id, b"wait", 60_000)).collect()).await;
    let refused = peer.take(20).await;
    assert!(refused.iter().all(|frame| frame.kind() == Kind::Busy && frame.id > 10));
    assert_eq!(echo.requests.load(SeqCst), 10);
    let reading = &links.link_stats()[0];
    assert_eq!((reading.inbound_in_flight, reading.shed), (10, 20));
    // The byte limit: the first request is always admitted.
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    let large = |id| Frame { body: vec![0; 900].into(), ..request(id, b"", 60_000) };
    peer.frames(vec![request(1, b"wait", 60_000), large(2), large(3)]).await;
    let mut responses = peer.take(2).await;
    responses.sort_by_key(|frame| frame.id);
    let kinds: Vec<_> = responses.iter().map(Frame::kind).collect();
    assert_eq!(
        kinds,
        [Kind::Answer, Kind::Busy],
        "a permit is released only when its response is sent"
    );
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn link_closes_when_peer_never_reads() {
    let options = LinkOptions { inbound_requests_max: 10, ..options() };
    let (links, _, mut events) = unbound_links(options);
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    events.recv().await.unwrap();
    for round in 0..10u64 {
        let ids = round * 1000..(round + 1) * 1000;
        peer.frames(ids.map(|id| request(id, b"wait", 60_000)).collect()).await;
    }
    match with_timeout("the end", events.recv()).await.unwrap() {
        LinkEvent::Down { reason, .. } => {
            assert!(reason.contains("reads no responses"), "{reason}")
        }
        event => panic!("{event:?}"),
    }
    assert!(links.link_stats().is_empty());
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn inbound_request_is_dropped_at_deadline() {
    let (links, _, _events) = unbound_links(options());
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    peer.frames(vec![request(1, b"wait", 2_000), request(2, b"wait", 0)]).await;
    let refused = peer.take(1).await;
    assert_eq!((refused[0].id, refused[0].kind()), (2, Kind::Refused));
    let in_flight = || links.link_stats()[0].inbound_in_flight;
    assert_eq!(in_flight(), 1);
    tokio::time::sleep(Duration::from_millis(1_900)).await;
    assert_eq!(in_flight(), 1);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(in_flight(), 0);
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn full_send_queue_fails_immediately() {
    let options = LinkOptions { queue_messages_max: 50, outbound_requests_max: 20, ..options() };
    let (links, _, _events) = unbound_links(options);
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    let (node, trace) = (peer.own.node, TraceContext::default());
    let ask =
        |limit_s| links.ask(node, Service::Log, trace, Bytes::new(), Duration::from_secs(limit_s));
    let asks: Vec<_> = (0..20).map(|_| ask(1)).collect();
    assert!(matches!(ask(1).await, Err(LinkError::Full { waiting: 20, .. })));
    let tell = || links.tell(node, Service::Log, trace, Bytes::new());
    (0..30).for_each(|_| tell().unwrap());
    assert!(matches!(tell(), Err(LinkError::Full { waiting: 50, .. })));
    assert_eq!(links.link_stats()[0].refused, 2);
    // The requests expire in the queue, so only the notifications are sent.
    for response in futures::future::join_all(asks).await {
        assert!(matches!(response, Err(LinkError::TimedOut { .. })), "{response:?}");
    }
    let frames = peer.take(30).await;
    assert!(frames.iter().all(|frame| frame.kind() == Kind::Notice));
    tell().unwrap();
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn link_closes_on_unexpected_frame() {
    let (links, _, mut events) = unbound_links(options());
    let bad: [Frames; 3] = [
        Frames { hello: Some(Hello::default()), ..Frames::default() },
        Frames { frames: vec![Frame { kind: 99, ..Frame::default() }], ..Frames::default() },
        Frames {
            frames: vec![Frame { body: vec![0; (8 << 20) + 1].into(), ..Frame::default() }],
            ..Frames::default()
        },
    ];
    for bad in bad {
        let mut peer = FakePeer::new(&links);
        peer.link().await;
        events.recv().await.unwrap();
        peer.send(bad).await;
        assert!(matches!(events.recv().await, Some(LinkEvent::Down { .. })));
        assert!(peer.next().await.is_none());
    }
    // Unsolicited responses and unknown services are harmless.
    let mut peer = FakePeer::new(&links);
    peer.link().await;
    let response = Frame { kind: Kind::Answer.into(), id: 77, ..Frame::default() };
    let notification = Frame { service: 99, ..Frame::default() };
    let unknown = Frame { service: 99, ..request(1, b"a", 100) };
    peer.frames(vec![response, notification, unknown]).await;
    assert_eq!(peer.take(1).await[0].kind(), Kind::Refused);
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn guest_links_are_bounded_and_close_when_idle() {
    let options = LinkOptions { guests_max: 2, ..options() };
    let (links, _, mut events) = unbound_links(options);
    let mut guests: Vec<_> = (0..2).map(|_| FakePeer::new(&links)).collect();
    for guest in &mut guests {
        guest.link().await;
        events.recv().await.unwrap();
    }
    let mut third = FakePeer::new(&links);
    let (ours, theirs) = third.greet().await;
    let proof = third.own.prove(OPENER, &ours, &theirs).unwrap();
    third.prove(proof).await;
    assert_eq!(third.refused().await.0, Reason::Full);
    // One guest becomes maintained: it stays open and frees a guest slot.
    links.maintain(BTreeMap::from([(guests[0].own.node, "127.0.0.1:1".to_owned())]));
    let mut fourth = FakePeer::new(&links);
    fourth.link().await;
    events.recv().await.unwrap();
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_secs(10)).await;
        fourth.frames(vec![request(1, b"busy", 100)]).await;
        fourth.take(1).await;
    }
    assert!(guests[1].next().await.is_none(), "idle");
    assert_eq!(links.link_stats().len(), 2);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(fourth.next().await.is_none(), "idle too");
    assert_eq!(links.link_stats().len(), 1);
    links.close().await;
}

#[tokio::test(start_paused = true)]
async fn restarted_peer_replaces_old_link_immediately() {
    let (links, _, mut events) = unbound_links(options());
    let key = Keypair::generate_ed25519();
    let mut old = FakePeer::with_key(&links, key.clone());
    old.link().await;
    let mut new = FakePeer::with_key(&links, key);
    new.own.process_nonce = 2;
    new.link().await;
    let asked = links.ask(
        new.own.node,
        Service::Log,
        TraceContext::default(),
        Bytes::from_static(b"which"),
        TIMEOUT,
    );
    assert_eq!(new.take(1).await[0].body, "which");
    assert!(old.next().await.is_none(), "the old one is ended");
    drop(asked);
    assert_eq!(events.recv().await, Some(LinkEvent::Up(new.own.node)));
    assert!(events.try_recv().is_err(), "it was up all the time");
    links.close().await;
}
