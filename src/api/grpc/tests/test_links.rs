//! Tests of links over the real peer listener: they hold no admission permit, request limits do not
//! end them, and an unauthenticated peer can send little.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use libp2p_identity::Keypair;
use tokio::{io::AsyncReadExt as _, net::TcpStream, sync::mpsc};
use tonic::{Code, transport::Endpoint};

use crate::{
    grpc::peer_edge,
    server::listener::{Listener, ListenerArgs, ListenerMsg},
    test_backend::TestNode,
};
use nomad_config::Config;
use nomad_core::model::{hlc::Skew, node_id::NodeId, trace::TraceContext};
use nomad_network::link::{LinkOptions, LinkSink, Links};
use nomad_ports::{
    GroupClock, LinkConnector as _, OsEntropy, PeerHandler, PeerTransport as _, SystemClock,
    peer_transport::{LinkEvent, Service},
};
use nomad_proto::link::{Frames, Hello, link_client::LinkClient};
use nomad_runtime::{RequestContext, supervisor::RootSupervisor, worker};

const TEST_TIMEOUT: Duration = Duration::from_secs(20);

struct Echo;

impl PeerHandler for Echo {
    fn handle_request(
        &self,
        _: NodeId,
        _: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        futures::future::ready(Ok(body)).boxed()
    }

    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {}
}

fn links() -> (Arc<Links>, NodeId, mpsc::Receiver<LinkEvent>) {
    let (sink, events) = mpsc::channel(100);
    let sink: LinkSink = Arc::new(move |event| drop(sink.try_send(event)));
    let key = Keypair::generate_ed25519();
    let node = NodeId::from_key(key.public().try_into_ed25519().unwrap().to_bytes());
    let options = LinkOptions::new("test", 4 << 20);
    let clock = GroupClock::new(Arc::new(SystemClock::new()), Skew::default());
    let links = Links::new(key, options, clock, Arc::new(OsEntropy), sink).unwrap();
    links.serve(Service::Log, Arc::new(Echo));
    (links, node, events)
}

/// A node with an open peer listener.
struct ListenerFixture {
    test: TestNode,
    root: RootSupervisor,
    listener: nomad_runtime::Address<ListenerMsg>,
    links: Arc<Links>,
    node: NodeId,
    address: SocketAddr,
}

impl ListenerFixture {
    async fn start(config: Config) -> Self {
        let test = TestNode::start_with(config).await;
        let (links, node, _) = links();
        let system = &test.backend.service.system;
        let edge = peer_edge(test.backend.clone(), Some(links.clone()));
        let mut args = ListenerArgs::default();
        let address = test.bind(&mut args, edge);
        let (listener, spec) = worker::<Listener>(system, "grpc", "edge", args);
        let root = RootSupervisor::start(system, "edge", vec![spec]).await.unwrap();
        Self { test, root, listener, links, node, address }
    }

    async fn stop(self) {
        // As in a real node, links are closed before the drain.
        self.links.close().await;
        let from: Arc<str> = "test".into();
        let ask = self
            .listener
            .ask(&from, RequestContext::default(), |reply| ListenerMsg::Drain { reply });
        tokio::time::timeout(TEST_TIMEOUT, ask).await.expect("no link holds the drain up").unwrap();
        self.root.stop().await;
        self.test.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_is_exempt_from_request_limits_and_permits() {
    let mut config = Config::default();
    let short = Duration::from_millis(40);
    config.limits.request_timeout = short;
    config.limits.body_timeout = short;
    config.limits.idle_timeout = 2 * short;
    config.limits.header_timeout = short;
    config.limits.requests = 3;
    let fixture = ListenerFixture::start(config).await;
    let client = fixture.test.backend.admission.client(fixture.address.ip());
    let permits: Vec<_> = (0..3).map(|_| client.admit().unwrap()).collect();
    assert!(client.admit().is_err(), "the node is busy");
    let (links, _, mut events) = links();
    links.maintain(BTreeMap::from([(fixture.node, fixture.address.to_string())]));
    let hold_task = tokio::spawn(links.hold(fixture.node));
    assert_eq!(events.recv().await, Some(LinkEvent::Up(fixture.node)));
    let ask = |body: Bytes| {
        links.ask(fixture.node, Service::Log, TraceContext::default(), body, TEST_TIMEOUT)
    };
    let large = Bytes::from(vec![1; 4 << 20]);
    assert_eq!(ask(large.clone()).await.unwrap(), large);
    for _ in 0..3 {
        // Once a silent connection has timed out, the link has survived the same timeout.
        let mut silent = TcpStream::connect(fixture.address).await.unwrap();
        let mut rest = Vec::new();
        // The server sends its settings, then closes.
        let closed = tokio::time::timeout(TEST_TIMEOUT, silent.read_to_end(&mut rest));
        assert!(closed.await.is_ok());
    }
    assert_eq!(ask(Bytes::from_static(b"still")).await.unwrap(), "still");
    assert_eq!(fixture.test.backend.admission.in_flight(), 3);
    assert!(events.try_recv().is_err());
    drop(permits);
    hold_task.abort();
    links.close().await;
    fixture.stop().await;
}

#[tokio::test]
async fn unauthenticated_link_is_limited_in_size() {
    let fixture = ListenerFixture::start(Config::default()).await;
    let channel = Endpoint::from_shared(format!("http://{}", fixture.address)).unwrap();
    let mut client = LinkClient::new(channel.connect().await.unwrap());
    let hello = Hello { network: "n".repeat(20 << 10), ..Hello::default() };
    let hello = Frames { hello: Some(hello), ..Frames::default() };
    let mut responses = client.open(futures::stream::iter([hello])).await.unwrap().into_inner();
    let refusal = responses.next().await.unwrap().unwrap().refusal.expect("a refusal");
    assert!(refusal.detail.contains("16384"), "{refusal:?}");
    assert!(fixture.links.link_stats().is_empty());
    fixture.stop().await;
}

#[tokio::test]
async fn link_open_without_acceptor_is_unavailable() {
    let test = TestNode::start().await;
    let edge = peer_edge(test.backend.clone(), None);
    let response =
        super::send(&edge, "/nomad.link.v1.Link/Open", &[], Bytes::new()).await.1.unwrap_err();
    assert_eq!(response.code(), Code::Unavailable, "{response}");
    test.stop().await;
}
