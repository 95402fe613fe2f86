//! Link tests: over real loopback sockets, and against a scripted peer for handshakes and limits.

mod pairs;
mod raw_frames;
mod scripted_peer;
mod storms;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::BoxStream};
use libp2p_identity::Keypair;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Notify, mpsc},
    task::{AbortHandle, JoinSet},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, Streaming, transport::Server};

use super::*;
use nomad_core::model::hlc::Skew;
use nomad_ports::{Clock, OsEntropy, SystemClock, peer_transport::LinkEvent};
use nomad_proto::link::link_server::{Link as LinkService, LinkServer};

/// Generous timeout for steps that should be immediate.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits `future`, and panics with `what` on timeout.
async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap_or_else(|_| panic!("{what} in time"))
}

/// Yields until the condition holds.
async fn until(what: &str, condition: impl Fn() -> bool) {
    let so = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    with_timeout(what, so).await;
}

/// Forwards the streams of a tonic server to `Links`.
struct LinkRpcHandler(Arc<Links>);

#[tonic::async_trait]
impl LinkService for LinkRpcHandler {
    type OpenStream = BoxStream<'static, Result<Frames, Status>>;

    async fn open(
        &self,
        request: Request<Streaming<Frames>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        let messages = request.into_inner();
        let messages = messages.map(|m| m.map_err(|status| connection::status_message(&status)));
        let responses = self.0.accept(messages.boxed(), Box::new(|| {}));
        Ok(Response::new(responses.map(Ok).boxed()))
    }
}

/// Echoes and counts requests. Special bodies make it hang, refuse or panic.
#[derive(Default)]
struct Echo {
    requests: AtomicUsize,
    notifications: AtomicUsize,
    traces: Mutex<Vec<TraceContext>>,
    activity: Notify,
}

impl PeerHandler for Echo {
    fn handle_request(
        &self,
        _: NodeId,
        trace: TraceContext,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        self.requests.fetch_add(1, SeqCst);
        self.traces.lock().unwrap().push(trace);
        self.activity.notify_one();
        match &*body {
            b"wait" => futures::future::pending().boxed(),
            b"refuse" => async { Err("it said no".to_owned()) }.boxed(),
            b"break" => panic!("the handler breaks at once"),
            b"break later" => async {
                tokio::task::yield_now().await;
                panic!("the handler breaks later")
            }
            .boxed(),
            b"later" => async {
                tokio::task::yield_now().await;
                Ok(Bytes::from_static(b"later"))
            }
            .boxed(),
            _ => futures::future::ready(Ok(body)).boxed(),
        }
    }

    fn handle_notification(&self, _: NodeId, _: TraceContext, _: Bytes) {
        self.notifications.fetch_add(1, SeqCst);
        self.activity.notify_one();
    }
}

fn options() -> LinkOptions {
    LinkOptions::new("test", 4 << 20)
}

type BoxedResponse = BoxFuture<'static, Result<Bytes, LinkError>>;

/// A test node: links, listener, echo handler and link events.
struct Peer {
    links: Arc<Links>,
    node: NodeId,
    address: String,
    echo: Arc<Echo>,
    events: mpsc::Receiver<LinkEvent>,
    server: AbortHandle,
}

impl Peer {
    async fn start() -> Self {
        Self::start_with(Keypair::generate_ed25519(), options()).await
    }

    async fn start_with(key: Keypair, options: LinkOptions) -> Self {
        let (sink, events) = mpsc::channel(4_096);
        let sink: LinkSink = Arc::new(move |event| {
            let sent = sink.try_send(event);
            assert!(
                !matches!(sent, Err(mpsc::error::TrySendError::Full(_))),
                "the event channel is full"
            );
        });
        let clock = GroupClock::new(Arc::new(SystemClock::new()), Skew::default());
        let links = Links::new(key, options, clock, Arc::new(OsEntropy), sink).unwrap();
        let echo = Arc::new(Echo::default());
        links.serve(Service::Log, echo.clone());
        links.serve(Service::Replica, echo.clone());
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        enable_keep_alive(&socket).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let service = LinkServer::new(LinkRpcHandler(Arc::clone(&links)))
            .max_decoding_message_size(links.message_bytes_max())
            .max_encoding_message_size(usize::MAX);
        let server = Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpListenerStream::new(socket));
        let server = tokio::spawn(server).abort_handle();
        let node = links.inner.own.node;
        Self { links, node, address, echo, events, server }
    }

    /// Maintains a link to `other` at `address`.
    fn maintain(&self, address: &str, other: &Peer) {
        self.links.maintain(BTreeMap::from([(other.node, address.to_owned())]));
    }

    /// Holds the link to a node forever, reconnecting without backoff.
    fn hold(&self, node: NodeId) -> AbortHandle {
        let links = Arc::clone(&self.links);
        let holding = async move {
            loop {
                links.hold(node).await;
                tokio::task::yield_now().await;
            }
        };
        tokio::spawn(holding).abort_handle()
    }

    fn ask(&self, to: NodeId, body: &'static [u8]) -> BoxedResponse {
        self.ask_with(to, Bytes::from_static(body))
    }

    fn ask_with(&self, to: NodeId, body: Bytes) -> BoxedResponse {
        self.links.ask(to, Service::Log, TraceContext::default(), body, TIMEOUT)
    }

    /// Waits for the next event.
    async fn event(&mut self) -> LinkEvent {
        with_timeout("an event", self.events.recv()).await.unwrap()
    }

    async fn up(&mut self, node: NodeId) {
        assert_eq!(self.event().await, LinkEvent::Up(node));
    }

    async fn down(&mut self, other: NodeId) -> String {
        match self.event().await {
            LinkEvent::Down { node, reason } if node == other => reason,
            event => panic!("{event:?}"),
        }
    }

    fn reading(&self, other: NodeId) -> LinkStats {
        let readings = self.links.link_stats();
        readings.into_iter().find(|reading| reading.node == other).expect("a reading")
    }

    /// Number of link tasks, including those that are ending.
    fn link_count(&self) -> usize {
        self.links.inner.tasks.len()
    }

    /// Waits until no link has a task any more.
    async fn until_linkless(&self) {
        while self.link_count() > 0 {
            tokio::task::yield_now().await;
        }
    }

    async fn stop(self) {
        self.links.close().await;
        self.server.abort();
    }
}

/// A TCP proxy in front of a listener that can be cut and restored.
struct TcpProxy {
    address: String,
    accepting: AbortHandle,
    connections: Arc<Mutex<JoinSet<()>>>,
    is_cut: Arc<std::sync::atomic::AtomicBool>,
}

impl TcpProxy {
    async fn to(target: &str) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let connections = Arc::new(Mutex::new(JoinSet::new()));
        let is_cut = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let (target, all, cut) = (target.to_owned(), Arc::clone(&connections), Arc::clone(&is_cut));
        let accepting = tokio::spawn(async move {
            while let Ok((mut near, _)) = socket.accept().await {
                if cut.load(SeqCst) {
                    continue;
                }
                let target = target.clone();
                all.lock().unwrap().spawn(async move {
                    let Ok(mut remote) = TcpStream::connect(target).await else { return };
                    let _ = tokio::io::copy_bidirectional(&mut near, &mut remote).await;
                });
            }
        });
        Self { address, accepting: accepting.abort_handle(), connections, is_cut }
    }

    /// Returns once the sockets are closed. The nodes notice that later.
    async fn cut(&self) {
        self.is_cut.store(true, SeqCst);
        let mut connections = std::mem::take(&mut *self.connections.lock().unwrap());
        connections.shutdown().await;
    }

    fn restore(&self) {
        self.is_cut.store(false, SeqCst);
    }
}

impl Drop for TcpProxy {
    fn drop(&mut self) {
        self.is_cut.store(true, SeqCst);
        self.connections.lock().unwrap().abort_all();
        self.accepting.abort();
    }
}
