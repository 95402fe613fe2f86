//! Links: one stream per pair of nodes, for requests, answers and notices in both directions.
//!
//! Decision: all messages that wait when the stream can take more are sent as one. So a busy link sends few large messages,
//! and an idle one sends without delay. Senders put into a bounded queue and learn at once when it is full; there is no task
//! between them and the stream. Rejected: a call per request, which is 3 to 16 times slower (benches/README.md), and a
//! mailbox per link, which would be one more hop and could not be bounded.
//!
//! Both sides of a pair may open a link. When two cross, both sides know from the hellos which one stays
//! (`link::LinkOrigin`); the other takes nothing new, finishes what it has and is closed.
//!
//! Invariants: nothing is answered before the other side has proved its key; every queue, count and time is bounded by
//! [`LinkOptions`]; a request that was taken ends with its answer, or as broken, refused or late; nothing that another
//! node sends makes this one panic or hold more than the limits say.

mod boot_check;
mod checksum;
mod connect;
mod connection;
mod counters;
mod dispatch;
mod handshake;
mod handshake_io;
mod heartbeat;
mod inbound_limit;
#[allow(clippy::module_inception, reason = "the links, and one link")]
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
    sync::{Arc, OnceLock, atomic::AtomicU64},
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

pub use self::{connection::enable_keep_alive, options::LinkOptions, table::LinkSink};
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
};
use nomad_ports::{
    BootTracker, Clock as _, Entropy, GroupClock, LinkAcceptor, LinkConnector, PeerHandler,
    PeerTransport,
    peer_transport::{LinkEnd, LinkError, LinkStats, Service},
};
use nomad_proto::link::{Frames, refusal::Reason};

/// A node's key that is of another kind than its name.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the node's key is no ed25519 key, which its links need to prove it")]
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
    /// What is known of starts; set once, or never.
    boots: OnceLock<Arc<dyn BootTracker>>,
    table: LinkTable,
    dispatcher: Dispatcher,
    /// How many links this node has opened.
    opened: AtomicU64,
    /// Places of streams whose other side has not proved who it is.
    handshake_slots: Arc<Semaphore>,
    /// One opening per address at a time.
    opening: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    log_limiter: Mutex<LogLimiter>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Links {
    /// Prepares the links of the node that holds `key`. `sink` is told what becomes of them, in order and one call at a
    /// time; it must return at once and not call back, except to ask or tell.
    ///
    /// # Errors
    /// When the key is no ed25519 key.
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
            own: LinkIdentity { node, key, network, name, process_nonce },
            table: LinkTable::new(options.guests_max, sink),
            dispatcher: Dispatcher::default(),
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
        };
        Ok(Arc::new(Self { inner: Arc::new(inner), _stop: stop.drop_guard() }))
    }

    /// Sets what answers for a service. Until then its requests are refused.
    pub fn serve(&self, service: Service, handler: Arc<dyn PeerHandler>) {
        self.inner.dispatcher.serve(service, handler);
    }

    /// Has starts compared from now on, in every handshake and with every batch. Before the first link, or never.
    pub fn set_boot_registry(&self, registry: Arc<dyn BootTracker>) {
        let _ = self.inner.boots.set(registry);
    }

    /// Tells whether a link stands that this node has opened, or keeps: then the other node is where it says, and holds its key.
    pub fn has_verified_link(&self, node: NodeId) -> bool {
        self.inner
            .table
            .link(node)
            .is_some_and(|link| link.address.is_some() || self.inner.table.address(node).is_some())
    }

    /// Looks who is at an address. If it is a copy of this node, the handshake finds that out on both sides.
    ///
    /// # Errors
    /// When no link stands.
    pub fn identify<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<NodeId, LinkError>> {
        // Boxed: else the client of a link is compiled once more, in the room that awaits this.
        Box::pin(self.inner.open(address, None))
    }

    /// Runs [`identify`](Self::identify) on a task that ends with the links.
    pub fn spawn_identify(&self, address: String) {
        let inner = Arc::clone(&self.inner);
        self.inner.tasks.spawn(async move {
            let identified = inner.stop.run_until_cancelled(inner.open(&address, None)).await;
            if let Some(Err(error)) = identified {
                tracing::debug!(address, %error, "no clone of this node was found");
            }
        });
    }

    /// Ends all links. They are made again, with new handshakes.
    pub fn reconnect_all(&self, reason: &str) {
        self.inner.table.close_all(reason);
    }

    /// Ends all links at once, and takes no new ones.
    pub fn stop(&self) {
        self.inner.stop.cancel();
    }

    /// Closes all links and takes no new ones, forgets the handlers, and waits for the end of the links' tasks.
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
        let reason = || "the link broke as soon as it stood".to_owned();
        let gone = || LinkError::Unreachable { to: address.to_owned(), reason: reason() };
        inner.table.link(node).ok_or_else(gone)
    }
}

impl PeerTransport for Links {
    fn maintain(&self, mut peers: BTreeMap<NodeId, String>) {
        peers.remove(&self.inner.own.node);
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
        // Taken at once, so that the order of the calls is the order in the queue.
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

    fn link_stats(&self) -> Vec<LinkStats> {
        self.inner.table.readings()
    }
}

fn left(deadline: MonotonicUs, now: MonotonicUs) -> Duration {
    Duration::from_micros(deadline.since(now))
}

/// Waits for an answer.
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

/// Ends a node's link when its holder has gone, unless the link is still to be kept.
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
            let reason = "what held it here has ended";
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
            Err(_) => refuse(Reason::Full, "too many nodes are in their handshakes; try again"),
            Ok(slot) => {
                let inner = Arc::clone(&self.inner);
                self.inner.tasks.spawn(async move {
                    let mut messages = messages;
                    let link_opened = inner.accept(&mut messages, &sender, proven).await;
                    drop(slot);
                    if let Some(link) = link_opened {
                        // The stream has all that the handshake sends.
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

    /// Counts a reason for a line that other nodes can cause. `None` = it is not to be written now.
    fn admit_log_line(&self, line: &str) -> Option<u64> {
        self.log_limiter.lock().admit(self.clock.monotonic(), line)
    }

    fn unreachable(&self, to: NodeId) -> LinkError {
        let reason = match self.table.down_reason(to) {
            Some(reason) => reason,
            None if self.table.address(to).is_some() => "it is being opened".to_owned(),
            None => "none is to be kept".to_owned(),
        };
        LinkError::Unreachable { to: to.to_string(), reason }
    }
}

#[cfg(test)]
mod golden;
