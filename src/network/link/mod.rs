//! Links: one bidirectional stream per pair of nodes, carrying requests, responses and
//! notifications.
//!
//! Decision: all messages queued when the stream becomes writable are sent as one batch, so a busy
//! link sends few large batches and an idle one adds no delay. Senders push into a bounded queue
//! and fail immediately if it is full; no task sits between them and the stream. Rejected: one call
//! per request, which the benchmark `link` shows to be slower, and a mailbox per link, which
//! adds a hop and cannot be bounded.
//!
//! Either side may open a link. If two cross, both sides derive the winner from the hellos
//! (`link::LinkOrigin`); the loser accepts nothing new, drains and closes.
//!
//! Invariants: no request is served before the peer has proved its key; every queue, count and time
//! is bounded by [`LinkOptions`]; an accepted request ends with its response, or as broken, refused
//! or timed out; no peer input makes this node panic or exceed its limits.

mod boot_check;
mod certificates;
mod checksum;
mod connect;
mod connection;
mod counters;
mod dispatch;
mod handshake;
mod handshake_io;
mod heartbeat;
mod inbound_limit;
#[allow(clippy::module_inception, reason = "`link::link` is a single link")]
mod link;
mod options;
mod read_loop;
mod send_queue;
mod send_stream;
mod skew_log;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::BoxStream};
use libp2p_identity::Keypair;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Semaphore;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

pub use self::{
    connection::enable_keep_alive, heartbeat::heartbeat_interval, options::LinkOptions,
    table::LinkSink,
};
use self::{
    dispatch::Dispatcher,
    handshake::LinkIdentity,
    handshake_io::FrameStream,
    link::{Link, ResponseFuture},
    send_stream::{SendItem, SendStream},
    skew_log::SkewLog,
    table::LinkTable,
};
use nomad_core::model::{
    log_limiter::LogLimiter, node_id::NodeId, time::MonotonicUs, trace::TraceContext,
    wire::CommonVersion,
};
use nomad_ports::{
    BootVerifier, Clock as _, Entropy, GroupClock, LinkAcceptor, LinkConnector, LinkDialer,
    PeerHandler, PeerTransport,
    peer_transport::{LinkEnd, LinkError, LinkStats, Service},
};
pub use nomad_proto::link::Frames;
use nomad_proto::link::refusal::Reason;
use nomad_security::NodeSecurity;

/// The node's key is not an ed25519 key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the node's key is not an ed25519 key, which the link handshake requires")]
pub struct KeyError;

/// All links of a node. They end when it is dropped.
pub struct Links {
    inner: Arc<LinksInner>,
    _stop: DropGuard,
}

struct LinksInner {
    own: LinkIdentity,
    options: Arc<LinkOptions>,
    clock: Arc<GroupClock>,
    skew_log: SkewLog,
    entropy: Arc<dyn Entropy>,
    /// The boot registry; set at most once.
    boots: OnceLock<Arc<dyn BootVerifier>>,
    /// Set at most once; never in open mode.
    security: OnceLock<Arc<NodeSecurity>>,
    /// Set at most once; only in a simulation.
    dialer: OnceLock<Arc<dyn LinkDialer<Frames>>>,
    table: LinkTable,
    dispatcher: Dispatcher,
    /// Number of maintained nodes, plus this one.
    members: AtomicUsize,
    /// Number of links this node has opened.
    opened: AtomicU64,
    /// Limits the inbound streams that are not yet authenticated.
    handshake_slots: Arc<Semaphore>,
    /// Serializes dials per address.
    opening: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    log_limiter: Mutex<LogLimiter>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Links {
    /// Returns what was sent over all links since the start.
    pub fn sent(&self) -> nomad_ports::peer_transport::LinkFlow {
        self.inner.table.totals.sent.read()
    }

    /// Returns the number of frames that have arrived corrupted since the start.
    pub fn checksum_failures(&self) -> u64 {
        self.inner.table.totals.corrupted.load(Relaxed)
    }

    /// Creates the links of the node that holds `key`. `sink` receives link events in order, one
    /// call at a time. It must not block, and may call back only to ask or tell.
    pub fn new(
        key: Keypair,
        options: LinkOptions,
        clock: Arc<GroupClock>,
        entropy: Arc<dyn Entropy>,
        sink: LinkSink,
    ) -> Result<Arc<Self>, KeyError> {
        let public = key.public().try_into_ed25519().map_err(|_| KeyError)?;
        let node = NodeId::from_key(public.to_bytes());
        let (network, name) = (options.network.clone(), options.name.clone());
        let process_nonce = entropy.next_u64();
        let stop = CancellationToken::new();
        let inner = LinksInner {
            own: LinkIdentity {
                node,
                key,
                network,
                name,
                process_nonce,
                required_version: 0.into(),
            },
            table: LinkTable::new(options.guests_max, sink),
            dispatcher: Dispatcher::default(),
            members: AtomicUsize::new(1),
            opened: AtomicU64::new(0),
            handshake_slots: Arc::new(Semaphore::new(options.handshakes_max)),
            opening: Mutex::default(),
            log_limiter: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: stop.clone(),
            options: Arc::new(options),
            clock,
            skew_log: SkewLog::default(),
            entropy,
            boots: OnceLock::new(),
            security: OnceLock::new(),
            dialer: OnceLock::new(),
        };
        Ok(Arc::new(Self { inner: Arc::new(inner), _stop: stop.drop_guard() }))
    }

    /// Registers the handler of a service. Until then its requests are refused.
    pub fn serve(&self, service: Service, handler: Arc<dyn PeerHandler>) {
        self.inner.dispatcher.serve(service, handler);
    }

    /// Enables boot checks in every handshake and batch. Call before the first link, or not at all.
    pub fn set_boot_registry(&self, registry: Arc<dyn BootVerifier>) {
        let _ = self.inner.boots.set(registry);
    }

    /// Makes this node dial through `dialer`. Call before the first link, or not at all.
    pub fn set_dialer(&self, dialer: Arc<dyn LinkDialer<Frames>>) {
        let _ = self.inner.dialer.set(dialer);
    }

    /// Makes this node dial with mutual TLS. Call before the first link, or not at all.
    pub fn set_security(&self, security: Arc<NodeSecurity>) {
        if self.inner.security.set(Arc::clone(&security)).is_ok() {
            let inner = Arc::clone(&self.inner);
            self.inner.tasks.spawn(async move {
                inner.stop.run_until_cancelled(inner.follow_renewals(&security)).await;
            });
        }
    }

    /// Whether there is an open link that this node dialed or maintains, which proves the peer's
    /// address and key.
    pub fn has_verified_link(&self, node: NodeId) -> bool {
        self.inner
            .table
            .link(node)
            .is_some_and(|link| link.address.is_some() || self.inner.table.address(node).is_some())
    }

    /// Identifies the node at an address. If it is a clone of this node, the handshake reveals that
    /// to both sides. The task ends with the links.
    pub fn spawn_identify(&self, address: String) {
        let inner = Arc::clone(&self.inner);
        self.inner.tasks.spawn(async move {
            let identified = inner.stop.run_until_cancelled(inner.open(&address, None)).await;
            if let Some(Err(error)) = identified {
                tracing::debug!(address, %error, "no clone of this node was found");
            }
        });
    }

    /// Closes all links, so that they reconnect with new handshakes.
    pub fn reconnect_all(&self, reason: &str) {
        self.inner.table.close_all(reason);
    }

    /// Closes all links immediately and accepts no new ones.
    pub fn stop(&self) {
        self.inner.stop.cancel();
    }

    /// Closes all links, accepts no new ones, removes the handlers, and waits for the link tasks.
    pub async fn close(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        self.inner.dispatcher.close().await;
    }

    /// Opens a link to the node at `address`, or finds the one that is open.
    async fn connect(inner: &Arc<LinksInner>, address: &str) -> Result<Arc<Link>, LinkError> {
        if let Some(link) = inner.table.link_at(address) {
            return Ok(link);
        }
        let node = inner.open(address, None).await?;
        let reason = || "the link broke right after the handshake".to_owned();
        let gone = || LinkError::Unreachable { to: address.to_owned(), reason: reason() };
        inner.table.link(node).ok_or_else(gone)
    }
}

impl PeerTransport for Links {
    fn maintain(&self, mut peers: BTreeMap<NodeId, String>) {
        peers.remove(&self.inner.own.node);
        self.inner.members.store(peers.len() + 1, Relaxed);
        self.inner.clock.set_peers(peers.keys().copied().collect());
        self.inner.table.maintain(peers);
    }

    fn ask(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        // Enqueue eagerly, so that queue order matches call order.
        match self.inner.ask(to, service, trace, body, limit) {
            Ok(asked) => await_response(asked, to, limit).boxed(),
            Err(error) => futures::future::ready(Err(error)).boxed(),
        }
    }

    fn tell(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
    ) -> Result<(), LinkError> {
        match self.inner.table.link(to) {
            Some(link) => link.tell(service, trace, body),
            None => Err(self.inner.unreachable(to)),
        }
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.inner.table.link(node).is_some()
    }

    fn ask_address(
        &self,
        address: String,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(NodeId, Bytes), LinkError>> {
        let inner = Arc::clone(&self.inner);
        let deadline = inner.clock.monotonic().plus_us(limit.as_micros() as u64);
        async move {
            let late = |_| LinkError::TimedOut { to: address.clone(), limit };
            let reached = tokio::time::timeout(limit, Self::connect(&inner, &address));
            let link = reached.await.map_err(late)??;
            let left = left(deadline, inner.clock.monotonic());
            let asked = link.ask(service, trace, body, left)?;
            Ok((link.node, await_response(asked, link.node, left).await?))
        }
        .boxed()
    }

    fn wire_version(&self, node: NodeId) -> Option<CommonVersion> {
        self.inner.table.link(node)?.origin.wire_version.try_into().ok().map(CommonVersion)
    }

    fn require_wire_version(&self, version: CommonVersion) {
        self.inner.own.required_version.store(version.0.into(), Relaxed);
    }

    fn link_stats(&self) -> Vec<LinkStats> {
        self.inner.table.readings()
    }
}

fn left(deadline: MonotonicUs, now: MonotonicUs) -> Duration {
    Duration::from_micros(deadline.since(now))
}

async fn await_response(
    asked: ResponseFuture,
    to: NodeId,
    limit: Duration,
) -> Result<Bytes, LinkError> {
    let to = || to.to_string();
    match tokio::time::timeout(limit, asked).await {
        Err(_) => Err(LinkError::TimedOut { to: to(), limit }),
        Ok(None) => Err(LinkError::Broken { to: to() }),
        Ok(Some(Err(reason))) => Err(LinkError::Refused { to: to(), reason }),
        Ok(Some(Ok(body))) => Ok(body),
    }
}

impl LinkConnector for Links {
    fn hold(&self, node: NodeId) -> BoxFuture<'static, LinkEnd> {
        let inner = Arc::clone(&self.inner);
        async move {
            let _released = HoldGuard { inner: &inner, node };
            inner.hold(node).await
        }
        .boxed()
    }
}

/// Closes a maintained link when the `hold` future is dropped. Other links are left to the idle
/// timeout.
struct HoldGuard<'a> {
    inner: &'a LinksInner,
    node: NodeId,
}

impl Drop for HoldGuard<'_> {
    fn drop(&mut self) {
        let table = &self.inner.table;
        if table.address(self.node).is_some()
            && let Some(link) = table.link(self.node)
        {
            let reason = "the task that held it on this node has ended";
            table.remove(&link, reason);
            link.close(reason);
        }
    }
}

impl LinkAcceptor<Frames> for Links {
    fn message_bytes_max(&self) -> usize {
        self.inner.options.message_bytes_max()
    }

    fn accept(
        &self,
        messages: FrameStream,
        proven: Box<dyn FnOnce() + Send>,
    ) -> BoxStream<'static, Frames> {
        let (sender, outgoing) = SendStream::new();
        let refuse = |reason, detail: &str| {
            let _ =
                sender.try_send(SendItem::Message(Box::new(handshake::refusal(reason, detail))));
        };
        let slot = Arc::clone(&self.inner.handshake_slots).try_acquire_owned();
        match slot {
            _ if self.inner.stop.is_cancelled() => refuse(Reason::Stopping, "the node is stopping"),
            Err(_) => refuse(Reason::Full, "too many handshakes are in progress; try again"),
            Ok(slot) => {
                let inner = Arc::clone(&self.inner);
                self.inner.tasks.spawn(async move {
                    let mut messages = messages;
                    let link_opened = inner.accept(&mut messages, &sender, proven).await;
                    drop(slot);
                    if let Some(link) = link_opened {
                        // The handshake has nothing more to send.
                        drop(sender);
                        inner.run_link(link, messages, None).await;
                    }
                });
            }
        }
        outgoing.boxed()
    }
}

impl LinksInner {
    fn ask(
        &self,
        to: NodeId,
        service: Service,
        trace: TraceContext,
        body: Bytes,
        limit: Duration,
    ) -> Result<ResponseFuture, LinkError> {
        match self.table.link(to) {
            Some(link) => link.ask(service, trace, body, limit),
            None => Err(self.unreachable(to)),
        }
    }

    /// Rate-limits a log line that peers can trigger. Returns its count, or `None` to suppress it.
    fn admit_log_line(&self, line: &str) -> Option<u64> {
        self.log_limiter.lock().admit(self.clock.monotonic(), line)
    }

    fn unreachable(&self, to: NodeId) -> LinkError {
        let reason = match self.table.down_reason(to) {
            Some(reason) => reason,
            None if self.table.address(to).is_some() => "it is being opened".to_owned(),
            None => "no link to it is maintained".to_owned(),
        };
        LinkError::Unreachable { to: to.to_string(), reason }
    }
}

#[cfg(test)]
mod golden;
