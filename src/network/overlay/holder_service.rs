//! Holder state shared by the port's callers and the swarm, and the client for holders.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot, watch};

use super::{SwarmOverlay, codec::PACKET_BYTES_MAX, state::SharedOverlayState};
use nomad_core::{
    home::{
        chunks::{Assembly, CHUNK_BYTES, Chunk, ChunkBuffers},
        holder_message::{HolderRequest, HolderResponse, StatementError},
        known_peers::{KnownPeers, Neighborhood},
    },
    model::{log_limiter::LogLimiter, node_id::NodeId, object::ObjectId, time::MonotonicUs},
};
use nomad_ports::holders::{AgingTime, ClosestNodes, HolderTraffic, Holders, LocationStore};

/// Maximum number of calls queued for the swarm.
const WAITING_MAX: usize = 4_096;
/// Lifetime and capacity of the cache of Kademlia lookups.
const LOOKUP_CACHE_TTL_US: u64 = 60_000_000;
const LOOKUP_CACHE_MAX: usize = 1_024;
/// Time that a caller waits for the bootstrap, and for a Kademlia lookup.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A call queued for the swarm.
pub enum HolderCall {
    /// Find the nodes closest to an object. Replies once they are in the lookup cache.
    Find(ObjectId, oneshot::Sender<()>),
    /// Send a packet to a node and return its response.
    Ask(NodeId, Vec<u8>, oneshot::Sender<Result<Vec<u8>, String>>),
}

impl HolderCall {
    /// Whether the caller has given up.
    pub fn is_abandoned(&self) -> bool {
        match self {
            Self::Find(_, reply) => reply.is_closed(),
            Self::Ask(_, _, reply) => reply.is_closed(),
        }
    }
}

/// State shared by the port's callers and the swarm.
pub struct HolderService {
    /// Calls queued for the swarm.
    waiting: Mutex<VecDeque<HolderCall>>,
    /// Wakes the swarm.
    pub called: Notify,
    /// Written by the running swarm.
    pub known_peers: watch::Sender<Arc<KnownPeers>>,
    /// The known peers that are unreachable now.
    pub absent: Mutex<BTreeSet<NodeId>>,
    /// Whether the known peers are complete enough; until then no holders are named.
    pub is_bootstrapped: watch::Sender<bool>,
    /// Time and result of recent Kademlia lookups, oldest first.
    lookup_cache: Mutex<VecDeque<(MonotonicUs, Neighborhood)>>,
    /// This node's location records; set once its store is open.
    pub store: OnceLock<Arc<dyn LocationStore>>,
    /// Set before the store.
    pub aging_time: OnceLock<AgingTime>,
    /// Other nodes' long requests and responses.
    pub chunks: Mutex<ChunkBuffers>,
    /// Number of this node's last long request.
    last_transfer: AtomicU64,
    /// Held during an inventory, which is slow.
    pub inventory: Mutex<()>,
    pub traffic: TrafficCounters,
    log_limiter: Mutex<LogLimiter>,
}

/// Holder traffic counters.
#[derive(Default)]
pub struct TrafficCounters {
    pub asked: AtomicU64,
    pub served: AtomicU64,
    pub refused: AtomicU64,
    pub bytes_in: AtomicU64,
    pub bytes_out: AtomicU64,
    invalid_requests: FaultCounts,
    invalid_responses: FaultCounts,
}

/// Counts indexed by `StatementError`.
type FaultCounts = [AtomicU64; StatementError::ALL.len()];

/// The kind of an invalid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageDirection {
    Request,
    Response,
}

impl HolderService {
    pub fn new(me: NodeId) -> Self {
        Self {
            waiting: Mutex::default(),
            called: Notify::new(),
            known_peers: watch::Sender::new(Arc::new(KnownPeers::new(me, []))),
            absent: Mutex::default(),
            is_bootstrapped: watch::Sender::new(false),
            lookup_cache: Mutex::default(),
            store: OnceLock::new(),
            aging_time: OnceLock::new(),
            chunks: Mutex::default(),
            last_transfer: AtomicU64::new(0),
            inventory: Mutex::default(),
            traffic: TrafficCounters::default(),
            log_limiter: Mutex::default(),
        }
    }

    pub fn call(&self, call: HolderCall) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            waiting.retain(|call| !call.is_abandoned());
        }
        // Dropping the call fails it for its caller.
        if waiting.len() < WAITING_MAX {
            waiting.push_back(call);
        }
        drop(waiting);
        self.called.notify_one();
    }

    /// Dequeues the oldest call that is still awaited.
    pub fn next_call(&self) -> Option<HolderCall> {
        let mut waiting = self.waiting.lock();
        std::iter::from_fn(|| waiting.pop_front()).find(|call| !call.is_abandoned())
    }

    /// Caches the result of a Kademlia lookup.
    pub fn cache_lookup(&self, now: MonotonicUs, found: Neighborhood) {
        let mut cache = self.lookup_cache.lock();
        if cache.len() >= LOOKUP_CACHE_MAX {
            cache.pop_front();
        }
        cache.push_back((now, found));
    }

    /// Returns the nodes by their distance to an object; `None` if that needs a Kademlia lookup.
    fn known_closest(&self, now: MonotonicUs, id: &ObjectId) -> Option<Vec<NodeId>> {
        let known_peers = Arc::clone(&self.known_peers.borrow());
        if known_peers.knows_closest(id) {
            return Some(known_peers.by_distance(id, None));
        }
        let mut cache = self.lookup_cache.lock();
        while cache.pop_front_if(|(at, _)| now.since(*at) >= LOOKUP_CACHE_TTL_US).is_some() {}
        let found = Neighborhood::covering(id, cache.iter().map(|(_, found)| found))?;
        Some(known_peers.by_distance(id, Some(found)))
    }
}

impl Holders for SwarmOverlay {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, ClosestNodes> {
        let (shared, id) = (Arc::clone(&self.shared), id.clone());
        Box::pin(async move {
            let service = &shared.holders;
            // A node that has just started knows no peers and would name only itself.
            let mut bootstrapped = service.is_bootstrapped.subscribe();
            let bootstrapped = bootstrapped
                .wait_for(|is_bootstrapped| *is_bootstrapped)
                .map(|bootstrapped| bootstrapped.is_ok());
            if tokio::time::timeout(BOOTSTRAP_TIMEOUT, bootstrapped).await != Ok(true) {
                return ClosestNodes::default();
            }
            let mut nodes = service.known_closest(shared.clock.monotonic(), &id);
            if nodes.is_none() {
                let (reply, found) = oneshot::channel();
                service.call(HolderCall::Find(id.clone(), reply));
                let _ = tokio::time::timeout(LOOKUP_TIMEOUT, found).await;
                nodes = service.known_closest(shared.clock.monotonic(), &id);
            }
            let is_guess = nodes.is_none();
            let mut nodes =
                nodes.unwrap_or_else(|| service.known_peers.borrow().by_distance(&id, None));
            let absent = service.absent.lock();
            nodes.retain(|node| !absent.contains(node));
            ClosestNodes { nodes, is_guess }
        })
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            if node == shared.node {
                return within(limit, shared.serve(request)).await;
            }
            match shared.send_request(node, encode(&request)?, limit).await? {
                HolderResponse::Chunk(first) => shared.receive_chunks(node, first, limit).await,
                response => Ok(response),
            }
        })
    }

    fn report_invalid(&self, node: NodeId, fault: StatementError) {
        self.shared.report_invalid(node, MessageDirection::Response, fault);
    }

    fn known_peers(&self) -> watch::Receiver<Arc<KnownPeers>> {
        self.shared.holders.known_peers.subscribe()
    }

    fn traffic(&self) -> HolderTraffic {
        let traffic = &self.shared.holders.traffic;
        let decode = |counts: &FaultCounts| counts.each_ref().map(|count| count.load(Relaxed));
        HolderTraffic {
            requests_sent: traffic.asked.load(Relaxed),
            served: traffic.served.load(Relaxed),
            refused: traffic.refused.load(Relaxed),
            bytes_in: traffic.bytes_in.load(Relaxed),
            bytes_out: traffic.bytes_out.load(Relaxed),
            invalid_requests: decode(&traffic.invalid_requests),
            invalid_responses: decode(&traffic.invalid_responses),
        }
    }
}

impl SharedOverlayState {
    /// Sends an encoded request, in chunks if it is long.
    async fn send_request(
        &self,
        node: NodeId,
        request: Vec<u8>,
        limit: Duration,
    ) -> Result<HolderResponse, String> {
        if request.len() <= CHUNK_BYTES {
            return self.round_trip(node, request, limit).await;
        }
        let transfer = self.holders.last_transfer.fetch_add(1, Relaxed);
        let (request, mut offset) = (Bytes::from(request), 0);
        while let Some(chunk) = Chunk::of(transfer, &request, offset) {
            offset = chunk.end();
            match self.round_trip(node, encode(&HolderRequest::Chunk(chunk))?, limit).await? {
                HolderResponse::Done => {}
                response => return Ok(response),
            }
        }
        Err(self.invalid_response(node, StatementError::Malformed))
    }

    /// Reads the rest of a long response.
    async fn receive_chunks(
        &self,
        node: NodeId,
        mut chunk: Chunk,
        limit: Duration,
    ) -> Result<HolderResponse, String> {
        let invalid = |fault| self.invalid_response(node, fault);
        let mut assembly = Assembly::new(chunk.total_bytes).map_err(invalid)?;
        loop {
            if let Some(whole) = assembly.push(&chunk).map_err(invalid)? {
                return decode(&whole).map_err(invalid);
            }
            let next = HolderRequest::NextChunk { transfer: chunk.transfer, offset: chunk.end() };
            match self.round_trip(node, encode(&next)?, limit).await? {
                HolderResponse::Chunk(next) => chunk = next,
                response => return Ok(response),
            }
        }
    }

    /// Sends one packet and decodes the response.
    async fn round_trip(
        &self,
        node: NodeId,
        packet: Vec<u8>,
        limit: Duration,
    ) -> Result<HolderResponse, String> {
        let (reply, response) = oneshot::channel();
        self.holders.call(HolderCall::Ask(node, packet, reply));
        let response = within(limit, response).await?;
        let response = response.map_err(|_| "the overlay is busy, or was started again")??;
        if response.is_empty() {
            return Err("the stream ended without a response".to_owned());
        }
        decode_packet(&response).map_err(|fault| self.invalid_response(node, fault))
    }

    fn invalid_response(&self, node: NodeId, fault: StatementError) -> String {
        self.report_invalid(node, MessageDirection::Response, fault);
        fault.to_string()
    }

    /// Counts and logs an invalid message from a peer.
    pub fn report_invalid(&self, node: NodeId, what: MessageDirection, fault: StatementError) {
        let traffic = &self.holders.traffic;
        let counts = match what {
            MessageDirection::Request => &traffic.invalid_requests,
            MessageDirection::Response => &traffic.invalid_responses,
        };
        if let Some(count) = counts.get(fault as usize) {
            count.fetch_add(1, Relaxed);
        }
        let line = format!("{node} {what:?} {fault:?}");
        if let Some(count) = self.holders.log_limiter.lock().admit(self.clock.monotonic(), &line) {
            tracing::warn!(%node, ?what, %fault, count, "a node sent an invalid holder message");
        }
    }
}

async fn within<T>(limit: Duration, response: impl Future<Output = T>) -> Result<T, String> {
    let response = tokio::time::timeout(limit, response).await;
    response.map_err(|_| format!("no response within {limit:?}"))
}

fn encode(request: &HolderRequest) -> Result<Vec<u8>, String> {
    postcard::to_vec(request).map_err(|error| error.to_string())
}

/// Decodes a peer's packet.
pub fn decode_packet<T: DeserializeOwned>(packet: &[u8]) -> Result<T, StatementError> {
    if packet.len() > PACKET_BYTES_MAX { Err(StatementError::Oversized) } else { decode(packet) }
}

/// Decodes a peer's message, whose size has been checked.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, StatementError> {
    postcard::from_bytes(message).map_err(|_| StatementError::Malformed)
}
