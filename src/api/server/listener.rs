//! Listening: the accept loop that all three listeners share, and the actor that owns it.
//!
//! Every connection counts against a limit, every request takes a permit before anything of it is read, every body is
//! limited. Killing the actor closes no connection in the middle of a request: those finish, and the next incarnation
//! accepts on the same socket.

use std::{
    error::Error, future::Future, net::TcpListener as StdListener, sync::Arc, time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, Response, StatusCode};
use http_body::Body;
use hyper::body::Incoming;
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{
    admission::Admission,
    body::LimitedBody,
    connection::{self, RemoteClient},
    connection_limit::ConnectionSlots,
    timeouts::ConnectionTimer,
};
use crate::error::ApiError;
use nomad_config::LimitsConfig;
use nomad_runtime::{ActorContext, ActorMessage, Outcome, Reply, Traceable, Worker};

/// What of an answer lies in the system before it is sent: enough to keep the way full, whatever its length.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// What answers the requests of a listener.
pub trait Edge: Clone + Send + Sync + Unpin + 'static {
    /// The body of its answers.
    type Body: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>
        + Send
        + Unpin
        + 'static;

    /// Which protocol it speaks. Where that is HTTP/1.1, a client may begin with HTTP/2 instead.
    const PROTOCOL: HttpProtocol;

    /// The most bytes that a request's body may have.
    fn body_bytes_max(&self) -> u64;

    /// Tells whether a path is answered without a permit, so that a busy node can still be looked at.
    fn is_exempt(&self, path: &str) -> bool;

    /// Tells whether a path is answered by a stream that may stay open. It gives its permit back with its head.
    fn is_stream(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Tells whether a path opens a link between nodes, which stays open both ways for as long as they do.
    fn is_link(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Answers a request.
    fn call(
        &self,
        request: Request<LimitedBody<Incoming>>,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// Answers a request that got no permit.
    fn refuse(&self, request: &Request<Incoming>, error: &ApiError) -> Response<Self::Body>;

    /// Says why a request with this status could not even be read. `None` = the status alone says it.
    fn parse_error_response(&self, status: StatusCode) -> Option<Response<Bytes>> {
        let _ = status;
        None
    }
}

/// What a listener speaks, without TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpProtocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 with prior knowledge, as gRPC does.
    Http2,
}

/// What all listeners of a node share.
#[derive(Debug, Clone)]
pub struct ListenerLimits {
    /// Permits for requests.
    pub admission: Arc<Admission>,
    /// Permits for requests that must be answered by a busy node too.
    pub exempt: Arc<Admission>,
    /// Places for connections.
    pub connection_slots: Arc<ConnectionSlots>,
    /// Times and sizes.
    pub limits: LimitsConfig,
}

// ---- messages ----

/// What an edge actor can be asked.
#[derive(Debug)]
pub enum ListenerMsg {
    /// Ask: accept no more, finish what was accepted; answered when all connections have ended.
    Drain {
        /// Takes the end.
        reply: Reply<()>,
    },
}

impl ActorMessage for ListenerMsg {}

impl Traceable for ListenerMsg {
    fn kind(&self) -> &'static str {
        "Drain"
    }
}

// ---- arguments ----

/// Returns the accept loop of one socket.
type ServeFn = dyn Fn(&CancellationToken, &TaskTracker) -> Result<BoxFuture<'static, ()>, String>
    + Send
    + Sync;

/// What the actor is started with: how to serve each of its sockets.
#[derive(Clone, Default)]
pub struct ListenerArgs {
    serve: Vec<Arc<ServeFn>>,
}

impl ListenerArgs {
    /// Adds a socket and the edge that answers on it.
    ///
    /// The whole server is compiled in the room that calls this. So an edge that has to be fast has a `listen` of its own: this room is
    /// built for speed.
    #[must_use]
    pub fn with<E: Edge>(
        mut self,
        socket: Arc<StdListener>,
        limits: ListenerLimits,
        edge: E,
    ) -> Self {
        let limits = Arc::new(limits);
        self.serve.push(Arc::new(move |stop, connections_open| {
            let socket = socket.try_clone().map_err(|error| error.to_string())?;
            socket.set_nonblocking(true).map_err(|error| error.to_string())?;
            let socket = TcpListener::from_std(socket).map_err(|error| error.to_string())?;
            let accept = AcceptLoop {
                socket,
                listener_limits: Arc::clone(&limits),
                edge: edge.clone(),
                stop: stop.clone(),
                tracker: connections_open.clone(),
            };
            Ok(accept.run().boxed())
        }));
        self
    }
}

// ---- state ----

/// The actor; without one, how a node listens before it has actors. Dropping it stops accepting and lets the open connections finish.
pub struct Listener {
    stop: CancellationToken,
    connections: TaskTracker,
    _guard: DropGuard,
}

impl Listener {
    /// Begins to accept.
    ///
    /// # Errors
    /// When a socket cannot be used.
    pub fn open(
        args: &ListenerArgs,
        spawn: impl Fn(BoxFuture<'static, ()>) -> JoinHandle<()>,
    ) -> Result<Self, String> {
        let (stop, connections) = (CancellationToken::new(), TaskTracker::new());
        let guard = stop.clone().drop_guard();
        for serve in &args.serve {
            spawn(serve(&stop, &connections)?);
        }
        connections.close();
        Ok(Self { stop, connections, _guard: guard })
    }
}

// ---- handler ----

impl Worker for Listener {
    type Msg = ListenerMsg;
    type Args = ListenerArgs;

    fn start(args: &ListenerArgs, cx: &ActorContext<'_, ListenerMsg>) -> Result<Self, String> {
        Self::open(args, |accept_loop| cx.tasks.spawn(accept_loop))
    }

    fn handle(
        &mut self,
        cx: &ActorContext<'_, ListenerMsg>,
        message: ListenerMsg,
    ) -> Result<Outcome, String> {
        let ListenerMsg::Drain { reply } = message;
        self.stop.cancel();
        let connections = self.connections.clone();
        cx.reply_later(reply, async move { connections.wait().await });
        Ok(Outcome::Done("draining"))
    }
}

/// The loop that accepts connections on one socket.
struct AcceptLoop<E> {
    socket: TcpListener,
    listener_limits: Arc<ListenerLimits>,
    edge: E,
    stop: CancellationToken,
    tracker: TaskTracker,
}

impl<E: Edge> AcceptLoop<E> {
    async fn run(self) {
        loop {
            let accept = async {
                self.listener_limits.connection_slots.wait_for_closing().await;
                self.socket.accept().await
            };
            let accepted = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                accepted = accept => accepted,
            };
            let (stream, address) = match accepted {
                Ok((stream, from)) => (stream, from.ip()),
                Err(error) => {
                    // Out of files, or the peer has gone already: others may go before the next try.
                    self.listener_limits.connection_slots.on_accept_error(&error);
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            let timer = Arc::new(ConnectionTimer::new(&self.listener_limits.limits, &self.stop));
            let Some(slot) = self.listener_limits.connection_slots.take(&timer, address) else {
                continue;
            };
            // Small answers must not wait for the peer's acknowledgement of the one before.
            let _ = stream.set_nodelay(true);
            cap_unsent(&stream);
            let (client, edge) =
                (RemoteClient::new(&self.listener_limits, address), self.edge.clone());
            self.tracker.spawn(async move {
                connection::serve(stream, client, edge, timer).await;
                drop(slot);
            });
        }
    }
}

/// Limits what the system keeps for a peer that does not read: else each such connection takes megabytes of it.
fn cap_unsent(stream: &TcpStream) {
    // Where it cannot be limited, `limits.bodyTimeout` still ends the connection.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}
