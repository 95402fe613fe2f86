//! Holder state shared by the port's callers and the swarm, and this node's request handler as a
//! holder.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, oneshot, watch};

use super::{Libp2pOverlay, codec::PACKET_BYTES_MAX, state::SharedOverlayState};
use nomad_core::{
    home::{
        holder::{self, LocationRecord},
        holder_message::{HolderRequest, HolderResponse, HomeClaim, Signed, StatementError},
        inventory::HomeInventory,
        known_peers::{HolderReadSet, KnownPeers, PeerPresence},
        lost_groups::LossDeclaration,
    },
    model::{
        log_limiter::LogLimiter,
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
};
use nomad_ports::{
    holders::{HolderJob, HolderTraffic, Holders, LocationStore, LostGroupSink},
    object_store::{StoreError, StoreJob},
};

/// Maximum number of calls queued for the swarm.
const WAITING_MAX: usize = 4_096;
/// Lifetime and capacity of the holder lookup cache.
const LOOKUP_CACHE_TTL_US: u64 = 20_000_000;
const LOOKUP_CACHE_MAX: usize = 16_384;
/// Timeout of a holder lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time budget of an inventory, and the location records read per page.
const INVENTORY_BUDGET_US: u64 = 3_000_000;
const INVENTORY_PAGE: usize = 1_024;

/// A call queued for the swarm.
pub enum HolderCall {
    /// Find the nodes closest to an object.
    Find(ObjectId, oneshot::Sender<Vec<NodeId>>),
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
    /// Recent arrivals and absences of peers.
    pub presence: Mutex<PeerPresence>,
    /// Whether the known peers are complete enough; until then no holders are named.
    pub is_bootstrapped: watch::Sender<bool>,
    /// Time and result of recent holder lookups.
    lookup_cache: Mutex<BTreeMap<ObjectId, (MonotonicUs, Vec<NodeId>)>>,
    /// This node's location records; set once its store is open.
    pub store: OnceLock<Arc<dyn LocationStore>>,
    /// Receives loss declarations; set at the same time.
    pub losses: OnceLock<Arc<dyn LostGroupSink>>,
    /// Held during an inventory, which is slow.
    inventory: Mutex<()>,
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
            presence: Mutex::default(),
            is_bootstrapped: watch::Sender::new(false),
            lookup_cache: Mutex::default(),
            store: OnceLock::new(),
            losses: OnceLock::new(),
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

    fn cached_holders(&self, now: MonotonicUs, id: &ObjectId) -> Option<Vec<NodeId>> {
        let found = self.lookup_cache.lock();
        let (at, nodes) = found.get(id)?;
        (now.since(*at) < LOOKUP_CACHE_TTL_US).then(|| nodes.clone())
    }

    fn cache_holders(&self, now: MonotonicUs, id: ObjectId, nodes: Vec<NodeId>) {
        let mut found = self.lookup_cache.lock();
        if found.len() >= LOOKUP_CACHE_MAX {
            found.retain(|_, (at, _)| now.since(*at) < LOOKUP_CACHE_TTL_US);
        }
        if found.len() < LOOKUP_CACHE_MAX {
            found.insert(id, (now, nodes));
        }
    }
}

impl Holders for Libp2pOverlay {
    fn closest(&self, id: &ObjectId) -> BoxFuture<'static, Vec<NodeId>> {
        let (shared, id) = (Arc::clone(&self.shared), id.clone());
        Box::pin(async move {
            // A node that has just started knows no peers and would name only itself.
            let mut bootstrapped = shared.holders.is_bootstrapped.subscribe();
            let bootstrapped = bootstrapped
                .wait_for(|is_bootstrapped| *is_bootstrapped)
                .map(|bootstrapped| bootstrapped.is_ok());
            if tokio::time::timeout(LOOKUP_TIMEOUT, bootstrapped).await != Ok(true) {
                return Vec::new();
            }
            let known_peers = Arc::clone(&shared.holders.known_peers.borrow());
            if known_peers.knows_closest(&id) {
                return known_peers.holders(&id);
            }
            let now = shared.clock.monotonic();
            if let Some(nodes) = shared.holders.cached_holders(now, &id) {
                return nodes;
            }
            let (reply, found) = oneshot::channel();
            shared.holders.call(HolderCall::Find(id.clone(), reply));
            match tokio::time::timeout(LOOKUP_TIMEOUT, found).await {
                Ok(Ok(nodes)) if !nodes.is_empty() => {
                    shared.holders.cache_holders(now, id, nodes.clone());
                    nodes
                }
                // Fall back to the known peers, which are close enough for another attempt.
                _ => known_peers.holders(&id),
            }
        })
    }

    fn recently_changed(&self, id: &ObjectId) -> bool {
        let (now, service) = (self.shared.clock.monotonic(), &self.shared.holders);
        let known_peers = Arc::clone(&service.known_peers.borrow());
        service.presence.lock().are_holders_new(now, id, &known_peers)
    }

    fn copy_holders(&self, id: &ObjectId) -> BoxFuture<'static, HolderReadSet> {
        let (shared, id, closest) = (Arc::clone(&self.shared), id.clone(), self.closest(id));
        Box::pin(async move {
            let nodes = closest.await;
            let known_peers = Arc::clone(&shared.holders.known_peers.borrow());
            if nodes.is_empty() || !known_peers.knows_closest(&id) {
                return HolderReadSet { holders: nodes.len(), nodes, newcomers: Vec::new() };
            }
            shared.holders.presence.lock().read_set(shared.clock.monotonic(), &id, &known_peers)
        })
    }

    fn ask(
        &self,
        node: NodeId,
        request: HolderRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HolderResponse, String>> {
        let shared = Arc::clone(&self.shared);
        let asked = async move {
            if node == shared.node {
                return Ok(shared.serve(request).await);
            }
            let packet = postcard::to_allocvec(&request).map_err(|error| error.to_string())?;
            if packet.len() > PACKET_BYTES_MAX {
                return Err(format!("{} bytes are too many for a message", packet.len()));
            }
            let (reply, response) = oneshot::channel();
            shared.holders.call(HolderCall::Ask(node, packet, reply));
            let response =
                response.await.map_err(|_| "the overlay is busy, or was started again")?;
            let response = response?;
            if response.is_empty() {
                return Err("the stream ended without a response".to_owned());
            }
            decode(&response).map_err(|fault| {
                shared.report_invalid(node, MessageDirection::Response, fault);
                fault.to_string()
            })
        };
        Box::pin(async move {
            match tokio::time::timeout(limit, asked).await {
                Ok(response) => response,
                Err(_) => Err(format!("no response within {limit:?}")),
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
    /// Serves a holder request from a peer. The packet is untrusted.
    pub async fn serve_packet(self: Arc<Self>, from: NodeId, packet: Vec<u8>) -> Vec<u8> {
        let response = match decode(&packet) {
            Ok(request) => self.serve(request).await,
            Err(fault) => HolderResponse::refused(fault),
        };
        self.holders.traffic.served.fetch_add(1, Relaxed);
        if let HolderResponse::Refused { fault, .. } = &response {
            self.holders.traffic.refused.fetch_add(1, Relaxed);
            fault
                .iter()
                .for_each(|fault| self.report_invalid(from, MessageDirection::Request, *fault));
        }
        // Encoding cannot fail: the response is built from well-formed messages of bounded size.
        postcard::to_allocvec(&response).unwrap_or_default()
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

    fn on_loss_declarations(&self, declarations: Vec<Signed<LossDeclaration>>) -> HolderResponse {
        match self.holders.losses.get().map(|losses| losses.receive(declarations)) {
            Some(Ok(())) => HolderResponse::Done,
            Some(Err(reason)) => HolderResponse::unavailable(reason),
            None => HolderResponse::unavailable("this node is starting"),
        }
    }

    /// Counts a group's objects for which this node is the closest holder. Runs one at a time,
    /// within a time budget.
    fn inventory(
        &self,
        store: &dyn LocationStore,
        group: &str,
        known_peers: &KnownPeers,
    ) -> HolderResponse {
        let Some(_counting) = self.holders.inventory.try_lock() else {
            return HolderResponse::unavailable(
                "this node is running another inventory; try again in a moment",
            );
        };
        let (begun, mut inventory, mut after) =
            (self.clock.monotonic(), HomeInventory::default(), None);
        loop {
            let locations = match store.location_records(after.as_ref(), INVENTORY_PAGE) {
                Ok(locations) => locations,
                Err(error) => return HolderResponse::unavailable(error.to_string()),
            };
            let Some((last, _)) = locations.last() else {
                return HolderResponse::Inventory(inventory);
            };
            after = Some(last.clone());
            for (id, location) in locations {
                if known_peers.holders(&id).first() == Some(&self.node) {
                    inventory.count(&location, group);
                }
            }
            if self.clock.monotonic().since(begun) > INVENTORY_BUDGET_US {
                return HolderResponse::Inventory(HomeInventory { is_partial: true, ..inventory });
            }
        }
    }

    /// Serves a holder request.
    async fn serve(self: &Arc<Self>, request: HolderRequest) -> HolderResponse {
        let Some(store) = self.holders.store.get().cloned() else {
            return HolderResponse::unavailable("this node is starting");
        };
        let (now, implied) = (self.clock.wall(), self.unpublished());
        let (reply, response) = oneshot::channel();
        let shared = Arc::clone(self);
        // Signature checks and disk reads are slow.
        let begun = tokio::task::spawn_blocking(move || {
            if let Err(fault) = request.check() {
                return Some(HolderResponse::refused(fault));
            }
            let request = match request {
                HolderRequest::Losses(declarations) => {
                    return Some(shared.on_loss_declarations(declarations));
                }
                HolderRequest::Inventory { group, among } => {
                    let known_peers = KnownPeers::new(shared.node, among);
                    return Some(shared.inventory(&*store, &group, &known_peers));
                }
                request => request,
            };
            if let HolderRequest::Lookup { id, .. } = &request {
                let result = serve_lookup(&*store, now, id, &request, &implied);
                return Some(
                    result.unwrap_or_else(|error| HolderResponse::unavailable(error.to_string())),
                );
            }
            let done = Box::new(move |response| drop(reply.send(response)));
            store.submit(StoreJob::Holder(HolderJob { request, implied, done }));
            None
        });
        match begun.await {
            Ok(Some(response)) => response,
            Ok(None) => match response.await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) => HolderResponse::unavailable(error.to_string()),
                Err(_) => HolderResponse::unavailable("this node is stopping"),
            },
            Err(error) => HolderResponse::unavailable(error.to_string()),
        }
    }
}

/// Decodes a peer's packet.
fn decode<T: DeserializeOwned>(packet: &[u8]) -> Result<T, StatementError> {
    if packet.len() > PACKET_BYTES_MAX {
        return Err(StatementError::Oversized);
    }
    postcard::from_bytes(packet).map_err(|_| StatementError::Malformed)
}

/// Serves a lookup directly, bypassing the store's writer.
fn serve_lookup(
    store: &dyn LocationStore,
    now: UnixMs,
    id: &ObjectId,
    request: &HolderRequest,
    implied: &[HomeClaim],
) -> Result<HolderResponse, StoreError> {
    let location: LocationRecord = store.location_record(id)?.unwrap_or_default();
    Ok(holder::handle_request(now, &location, request, implied).0)
}
