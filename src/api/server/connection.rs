//! Serves one connection: protocol detection, admission, and progress tracking for timeouts.
//!
//! `timeouts` enforces all time limits. hyper times only the head of an HTTP/1 request, with one
//! timer per request; it detects neither a client that does not read nor a silent HTTP/2 client,
//! and its pings take a lock per frame.

use std::{
    convert::Infallible,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::OptionFuture};
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::io::ioctl_fionread;
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
};

use super::{
    admission::{ClientShare, Permit},
    body::{AuthenticatedFlag, LimitedBody},
    input::{ClientInput, ReadAhead},
    listener::{Edge, HttpProtocol, ListenerLimits},
    parse_error::ParseErrorRewriter,
    session::{SessionContext, UpgradeSlot},
    timeouts::{
        CloseMode, ConnectionTimer, InFlightGuard, TimeoutWatcher, UnreadGuard, session_timeout,
    },
    transport::{Stream, Transport},
};
use nomad_ports::{SharedTask, TaskSpawner, TaskYield};

/// Maximum concurrent streams per HTTP/2 connection. A client that needs more waits or opens
/// another connection.
const STREAMS_MAX: usize = 1_024;

/// Response chunk size: the granularity at which the client's reading is tracked.
const CHUNK_BYTES: usize = 64 << 10;

/// Maximum unsent bytes per HTTP/2 stream before its body is no longer polled. The socket takes no
/// more than this at once, and a stalled watcher holds all of it.
const SEND_BUFFER_BYTES: usize = 128 << 10;

/// HTTP/2 headers are read up to this multiple of `limits.headerBytes`, so that the edge can reject
/// them with its own error format.
const HEADER_READ_FACTOR: u64 = 16;

/// Maximum size of the body of an exempt request. Anybody may send a health check, and all stalled ones
/// together must leave most bytes of the exempt permits free.
const EXEMPT_BODY_BYTES_MAX: u64 = 2 << 10;

/// Maximum bytes that a peer may send on a link before it is authenticated.
const UNAUTHENTICATED_BYTES_MAX: u64 = 16 << 10;

/// The client of a connection, with its limits and admission shares.
pub(crate) struct RemoteClient {
    listener_limits: Arc<ListenerLimits>,
    address: IpAddr,
    client: Arc<ClientShare>,
    /// Its share of the exempt requests, which an overloaded node still serves.
    exempt: Arc<ClientShare>,
}

impl RemoteClient {
    pub(crate) fn new(listener_limits: &Arc<ListenerLimits>, address: IpAddr) -> Self {
        let (client, exempt) =
            (listener_limits.admission.client(address), listener_limits.exempt.client(address));
        Self { listener_limits: Arc::clone(listener_limits), address, client, exempt }
    }
}

/// The state that the requests of a connection share.
struct Connection {
    remote: RemoteClient,
    timer: Arc<ConnectionTimer>,
    task: TaskSpawner,
    upgrade_slot: Arc<UpgradeSlot>,
    /// `None` on HTTP/2.
    input: Option<ClientInput>,
    /// `None` on an open node.
    transport: Option<Transport>,
    is_counted_as_plain: AtomicBool,
}

impl Connection {
    /// Tells a request how it has arrived, and counts a plain connection once.
    fn add_transport(&self, request: &mut Request<Incoming>) {
        let (Some(transport), Some(tls)) = (&self.transport, &self.remote.listener_limits.tls)
        else {
            return;
        };
        if !transport.is_tls && !self.is_counted_as_plain.load(Relaxed) {
            self.is_counted_as_plain.store(tls.count_plain(request.uri().path()), Relaxed);
        }
        request.extensions_mut().insert(transport.clone());
    }
}

/// Returns the stream limit per connection for a limit of `requests` in flight.
fn streams_max(requests: usize) -> u32 {
    (requests / 4).clamp(requests.min(16), STREAMS_MAX) as u32
}

/// The start of the HTTP/2 preface, which no HTTP/1.1 request has (RFC 9113, section 3.4).
const HTTP2_PREFACE_PREFIX: &[u8; 3] = b"PRI";

/// Maximum bytes of the first request head that are peeked in the socket. A longer head is left to
/// hyper's buffer.
const PEEKED_BYTES: usize = 2 << 10;

/// Detects HTTP/1 or HTTP/2, waiting until the first request head is complete or invalid.
///
/// No buffers are allocated until then, so ten thousand clients can trickle their heads cheaply.
/// Returns `None` if the connection ends or times out.
async fn detect_protocol(
    stream: &TcpStream,
    watch: &mut TimeoutWatcher<'_>,
) -> Option<HttpProtocol> {
    let mut first = [0; PEEKED_BYTES];
    loop {
        tokio::select! {
            biased;
            ready = stream.ready(Interest::READABLE) => {
                let is_read_closed = ready.ok()?.is_read_closed();
                let len = match stream.peek(&mut first).now_or_never() {
                    Some(peeked) => peeked.ok().filter(|len| *len > 0)?,
                    None => continue,
                };
                let seen = first.get(..len).unwrap_or_default();
                if seen.starts_with(HTTP2_PREFACE_PREFIX) {
                    return Some(HttpProtocol::Http2);
                }
                if is_read_closed || len == PEEKED_BYTES || !is_partial(seen) {
                    return Some(HttpProtocol::Http1);
                }
                // Clear readiness to wait for more bytes, unless some arrived meanwhile.
                let _ = stream.try_io(Interest::READABLE, || match ioctl_fionread(stream)? {
                    available if available > len as u64 => Ok(()),
                    _ => Err(io::ErrorKind::WouldBlock.into()),
                });
            }
            _ = watch.next() => return None,
        }
    }
}

/// Returns whether `head` is a valid but incomplete request head.
fn is_partial(head: &[u8]) -> bool {
    let mut headers = [httparse::EMPTY_HEADER; 64];
    matches!(httparse::Request::new(&mut headers).parse(head), Ok(httparse::Status::Partial))
}

/// Serves a connection until it ends, its timer closes it, or its node certificate becomes invalid.
pub(crate) async fn serve<E: Edge>(
    socket: TcpStream,
    remote: RemoteClient,
    edge: E,
    timer: Arc<ConnectionTimer>,
) {
    let mut watch = TimeoutWatcher::new(&timer);
    let tls = remote.listener_limits.tls.clone();
    let (stream, transport) = match &tls {
        None => (Stream::Left(socket), None),
        // Boxed, so that it does not add to the size of every connection's future.
        Some(tls) => match Box::pin(tls.accept(socket, remote.address, &mut watch)).await {
            Some((stream, transport)) => (stream, Some(transport)),
            None => return,
        },
    };
    let invalidated = tls.zip(transport.clone()).filter(|(_, transport)| transport.chain.is_some());
    let invalidated = invalidated
        .map(|(tls, transport)| async move { tls.wait_until_invalid(&transport).await }.boxed());
    tokio::select! {
        biased;
        Some(()) = OptionFuture::from(invalidated) => {}
        () = serve_http((stream, transport), remote, edge, &timer, watch) => {}
    }
}

async fn serve_http<E: Edge>(
    (stream, transport): (Stream, Option<Transport>),
    remote: RemoteClient,
    edge: E,
    timer: &Arc<ConnectionTimer>,
    mut watch: TimeoutWatcher<'_>,
) {
    let protocol = match (&stream, E::PROTOCOL) {
        (Stream::Left(socket), HttpProtocol::Http1) => detect_protocol(socket, &mut watch).await,
        (Stream::Right(tls), _) if tls.get_ref().1.alpn_protocol() == Some(b"h2") => {
            Some(HttpProtocol::Http2)
        }
        (_, protocol) => Some(protocol),
    };
    let Some(protocol) = protocol else { return };
    let (limits, windows) = (remote.listener_limits.limits.clone(), edge.windows());
    let (task, upgrade_slot) = (SharedTask::default(), Arc::<UpgradeSlot>::default());
    let stream =
        MonitoredStream::new(stream, Arc::clone(timer), edge.clone(), protocol, task.spawner());
    let input = (protocol == HttpProtocol::Http1).then(|| stream.read_ahead.input.clone());
    let io = TokioIo::new(stream);
    let service = {
        let (timer, upgrade_slot) = (Arc::clone(timer), Arc::clone(&upgrade_slot));
        let connection = Connection {
            remote,
            timer,
            task: task.spawner(),
            upgrade_slot,
            input,
            transport,
            is_counted_as_plain: AtomicBool::new(false),
        };
        // A clone of the edge for each request would write to reference counts that all cores share.
        let shared = Arc::new((connection, edge));
        service_fn(move |mut request: Request<Incoming>| {
            let (connection, _) = &*shared;
            connection.add_transport(&mut request);
            let (shared, in_flight) = (Arc::clone(&shared), InFlightGuard::new(&connection.timer));
            async move {
                let (connection, edge) = &*shared;
                Ok::<_, Infallible>(handle_request(connection, edge, request, in_flight).await)
            }
        })
    };
    // Connection errors are ignored: requests are recorded where they are handled.
    match protocol {
        HttpProtocol::Http1 => {
            let connection = hyper::server::conn::http1::Builder::new()
                .header_read_timeout(None)
                .max_buf_size((limits.header_bytes as usize).max(8 << 10))
                .half_close(true)
                .serve_connection(io, service)
                .with_upgrades();
            drive(connection, |connection| connection.graceful_shutdown(), &mut watch).await;
            let upgraded = upgrade_slot.lock().take();
            if let Some(upgraded) = upgraded {
                // A session notices a stop by itself.
                drive(upgraded, |_| {}, &mut watch).await;
            }
        }
        HttpProtocol::Http2 => {
            let connection =
                hyper::server::conn::http2::Builder::new(StreamExecutor(task.spawner()))
                    .max_concurrent_streams(streams_max(limits.requests))
                    // Every call that times out during a stall is reset before it is accepted, and
                    // by default the 21st would close the connection.
                    .max_pending_accept_reset_streams(streams_max(limits.requests).max(20) as usize)
                    .max_header_list_size((limits.header_bytes * HEADER_READ_FACTOR) as u32)
                    .initial_stream_window_size(windows.stream_bytes)
                    .initial_connection_window_size(windows.connection_bytes)
                    .max_send_buf_size(SEND_BUFFER_BYTES)
                    // As on a WebSocket. Otherwise the holds of a client that has vanished would never end.
                    .timer(TokioTimer::new())
                    .keep_alive_interval(session_timeout(&limits) / 4)
                    .keep_alive_timeout(session_timeout(&limits))
                    .serve_connection(io, service);
            let served = drive(connection, |connection| connection.graceful_shutdown(), &mut watch);
            task.run(served).await;
        }
    }
}

/// Runs HTTP/2 streams on the connection's own task instead of one task each.
#[derive(Clone)]
struct StreamExecutor(TaskSpawner);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, request: F) {
        self.0.spawn(request);
    }
}

/// Drives a connection until it ends or is aborted.
async fn drive<C: Future>(
    connection: C,
    finish: impl Fn(Pin<&mut C>),
    watch: &mut TimeoutWatcher<'_>,
) {
    let mut connection = std::pin::pin!(connection);
    loop {
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            verdict = watch.next() => match verdict {
                CloseMode::Graceful => finish(connection.as_mut()),
                CloseMode::Abort => return,
            },
        }
    }
}

/// Admits a request and calls the edge, or rejects it at once. The permit is held until the
/// response has been sent.
async fn handle_request<E: Edge>(
    connection: &Connection,
    edge: &E,
    mut request: Request<Incoming>,
    in_flight: InFlightGuard,
) -> Response<GuardedBody<E::Body>> {
    let forwarded = edge.undo_forwarding(&mut request, connection.remote.address).map(|address| {
        if let Some(transport) = request.extensions_mut().get_mut::<Transport>() {
            transport.address = address;
        }
        Box::new(RemoteClient::new(&connection.remote.listener_limits, address))
    });
    if let Some(input) =
        connection.input.as_ref().filter(|_| request.uri().path().ends_with("/events"))
    {
        request.extensions_mut().insert(input.clone());
    }
    let (remote, path) = (forwarded.as_deref().unwrap_or(&connection.remote), request.uri().path());
    // These are boxed, so that they do not add to the size of every request's future.
    if edge.is_link(path) {
        return Box::pin(handle_link(remote, edge, request, in_flight)).await;
    }
    if edge.is_session(path) {
        return Box::pin(handle_session(connection, remote, edge, request, in_flight)).await;
    }
    let is_stream = edge.is_stream(path);
    let (client, body_bytes_max) = match edge.is_exempt(path) {
        true => (&remote.exempt, EXEMPT_BODY_BYTES_MAX),
        false => (&remote.client, edge.body_bytes_max()),
    };
    let permit = match client.admit() {
        Ok(permit) => Arc::new(permit),
        Err(error) => {
            return edge
                .refuse(&request, &error)
                .map(|body| GuardedBody::new(body, None, in_flight));
        }
    };
    let limited = |body| {
        let timeout = remote.listener_limits.limits.body_timeout;
        LimitedBody::new(body, Arc::clone(&permit), body_bytes_max, timeout)
    };
    let response = edge.call(request.map(limited)).await;
    let retained_bytes =
        response.extensions().get::<RetainedBytes>().map_or(0, |retained_bytes| retained_bytes.0);
    permit.hold(response.body().size_hint().lower().max(retained_bytes));
    let permit = (!is_stream).then_some(permit);
    response.map(|body| GuardedBody::new(body, permit, in_flight))
}

/// Opens a session. Only the opening holds a request permit.
async fn handle_session<E: Edge>(
    Connection { timer, task, upgrade_slot, .. }: &Connection,
    remote: &RemoteClient,
    edge: &E,
    mut request: Request<Incoming>,
    in_flight: InFlightGuard,
) -> Response<GuardedBody<E::Body>> {
    let connections_max = remote.listener_limits.connection_slots.max();
    let admit_session = |opening| Ok((opening, remote.client.admit_session(connections_max)?));
    let (_opening, permit) = match remote.client.admit().and_then(admit_session) {
        Ok(permits) => permits,
        Err(error) => {
            return edge
                .refuse(&request, &error)
                .map(|body| GuardedBody::new(body, None, in_flight));
        }
    };
    let upgrade = (upgrade_slot, request.extensions_mut().remove());
    let session = SessionContext::new(permit, timer, task.clone(), upgrade);
    request.extensions_mut().insert(session.clone());
    let limited = |body| LimitedBody::for_session(body, session.clone());
    let response = edge.call(request.map(limited)).await;
    response.map(|body| GuardedBody::for_session(body, session, InFlightGuard::for_session(timer)))
}

/// Opens a link to another node.
///
/// Only the opening needs a permit, an exempt one. The link has no time limit, and no size limit
/// once the peer is authenticated. The edge limits the number of links.
async fn handle_link<E: Edge>(
    remote: &RemoteClient,
    edge: &E,
    mut request: Request<Incoming>,
    in_flight: InFlightGuard,
) -> Response<GuardedBody<E::Body>> {
    let _permit = match remote.exempt.admit() {
        Ok(permit) => permit,
        Err(error) => {
            return edge
                .refuse(&request, &error)
                .map(|body| GuardedBody::new(body, None, in_flight));
        }
    };
    let authenticated = AuthenticatedFlag::default();
    request.extensions_mut().insert(authenticated.clone());
    let limited = |body| LimitedBody::for_link(body, UNAUTHENTICATED_BYTES_MAX, authenticated);
    let response = edge.call(request.map(limited)).await;
    response.map(|body| GuardedBody::for_link(body, in_flight))
}

/// Response extension: the bytes that the body holds, for bodies without a size hint.
#[derive(Debug, Clone, Copy)]
pub struct RetainedBytes(pub u64);

/// A response body that holds its permit and in-flight guard until the client has read it or it is
/// dropped.
pub(crate) struct GuardedBody<B> {
    inner: B,
    /// The rest of a frame that is being sent in chunks.
    remaining: Bytes,
    permit: Option<Arc<Permit>>,
    in_flight: InFlightGuard,
    /// Holds the permit of a session until its response ends.
    _session: Option<SessionContext>,
    /// Links detect an unresponsive peer themselves.
    is_link: bool,
}

/// A response chunk. It stays in the connection's buffer until it is sent, which can outlast the
/// body.
struct UnreadChunk {
    bytes: Bytes,
    _permit: Option<Arc<Permit>>,
    _unread: UnreadGuard,
}

impl AsRef<[u8]> for UnreadChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B> GuardedBody<B> {
    fn new(inner: B, permit: Option<Arc<Permit>>, in_flight: InFlightGuard) -> Self {
        Self { inner, remaining: Bytes::new(), permit, in_flight, _session: None, is_link: false }
    }

    fn for_session(inner: B, session: SessionContext, in_flight: InFlightGuard) -> Self {
        Self { _session: Some(session), ..Self::new(inner, None, in_flight) }
    }

    fn for_link(inner: B, in_flight: InFlightGuard) -> Self {
        Self { is_link: true, ..Self::new(inner, None, in_flight) }
    }

    fn next_chunk(&mut self) -> Bytes {
        let bytes = self.remaining.split_to(self.remaining.len().min(CHUNK_BYTES));
        let _permit = self.permit.clone();
        Bytes::from_owner(UnreadChunk { bytes, _permit, _unread: self.in_flight.unread() })
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        if this.remaining.is_empty() {
            match ready!(Pin::new(&mut this.inner).poll_frame(cx)) {
                Some(Ok(frame)) if !this.is_link => match frame.into_data() {
                    Ok(data) => this.remaining = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                other => return Poll::Ready(other),
            }
        }
        Poll::Ready(Some(Ok(Frame::data(this.next_chunk()))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (inner, left) = (self.inner.size_hint(), self.remaining.len() as u64);
        let mut hint = SizeHint::new();
        hint.set_lower(inner.lower() + left);
        if let Some(upper) = inner.upper() {
            hint.set_upper(upper + left);
        }
        hint
    }
}

/// A stream that reports to the timer when the peer starts sending and when it stops reading.
///
/// It also coalesces writes. The responses of a group commit become ready one by one, and each
/// would wake the connection for its own socket write. So on HTTP/2, while several requests are in
/// flight, a write first waits for the connection's [`TaskYield`].
struct MonitoredStream<E> {
    stream: Stream,
    timer: Arc<ConnectionTimer>,
    edge: E,
    protocol: HttpProtocol,
    preface_bytes: usize,
    error_rewriter: ParseErrorRewriter,
    task: TaskSpawner,
    turn: TaskYield,
    /// Whether the current write has already yielded.
    is_in_turn: bool,
    read_ahead: ReadAhead,
}

impl<E: Edge> MonitoredStream<E> {
    /// Length of the HTTP/2 client preface plus the header of the following settings frame.
    const PREFACE_BYTES: usize = 24 + 9;

    fn new(
        stream: Stream,
        timer: Arc<ConnectionTimer>,
        edge: E,
        protocol: HttpProtocol,
        task: TaskSpawner,
    ) -> Self {
        let (error_rewriter, turn) = (ParseErrorRewriter::default(), TaskYield::default());
        Self {
            stream,
            timer,
            edge,
            protocol,
            preface_bytes: 0,
            error_rewriter,
            task,
            turn,
            is_in_turn: false,
            read_ahead: ReadAhead::default(),
        }
    }

    /// Yields once, so that other ready responses go out in the same write.
    fn poll_turn(&mut self, cx: &Context<'_>) -> Poll<()> {
        let should_coalesce =
            self.protocol == HttpProtocol::Http2 && self.timer.has_multiple_in_flight();
        // If new requests are waiting to start, write now so that the client can work meanwhile.
        if should_coalesce && !self.is_in_turn && !self.task.has_new() {
            ready!(self.turn.poll(cx));
            self.is_in_turn = true;
        }
        Poll::Ready(())
    }

    fn on_read(&mut self, len: usize) {
        match self.protocol {
            HttpProtocol::Http1 if len > 0 && !self.timer.is_busy() => self.timer.on_head(),
            HttpProtocol::Http2 if self.preface_bytes < Self::PREFACE_BYTES => {
                self.preface_bytes += len;
                if self.preface_bytes >= Self::PREFACE_BYTES {
                    self.timer.on_preface();
                }
            }
            _ => {}
        }
    }
}

impl<E: Edge> AsyncRead for MonitoredStream<E> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = match self.read_ahead.take(buf) {
            true => Poll::Ready(Ok(())),
            false => Pin::new(&mut self.stream).poll_read(cx, buf),
        };
        let len = buf.filled().len() - before;
        self.on_read(len);
        read
    }
}

impl<E: Edge> AsyncWrite for MonitoredStream<E> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(cx));
        let Self { stream, timer, edge, protocol, error_rewriter, .. } = &mut *self;
        // hyper generates its own responses only while no request is in flight.
        let is_own = *protocol == HttpProtocol::Http1 && !timer.is_busy();
        let wrote = if is_own
            && error_rewriter.intercepts(buf, |status| edge.parse_error_response(status))
        {
            error_rewriter.poll_write(stream, cx, buf.len())
        } else {
            Pin::new(stream).poll_write(cx, buf)
        };
        self.timer.on_write(wrote.is_pending());
        wrote
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = bufs {
            return self.poll_write(cx, only);
        }
        ready!(self.poll_turn(cx));
        let wrote = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.timer.on_write(wrote.is_pending());
        wrote
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The write is complete; the next one yields again.
        self.is_in_turn = false;
        // hyper flushes whenever it has polled a request.
        let Self { stream, read_ahead, .. } = &mut *self;
        read_ahead.poll(Pin::new(stream), cx);
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        // TLS buffers what the socket does not take, so it is the flush that waits for the peer.
        if matches!(self.stream, Stream::Right(_)) {
            self.timer.on_write(flushed.is_pending());
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
