//! What both edges share: the node behind them, and a request as an edge has it in hand, which ends with a status code. REST
//! and gRPC differ only in how they decode and encode around these calls.

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::watch;

use super::{
    metrics::{Metrics, StoreStatsFn},
    server::{admission::Admission, connection_limit::ConnectionSlots},
};
use nomad_actors::starts::SharedBootRegistry;
use nomad_config::Config;
use nomad_core::{
    group::{advert::GroupAdvert, view::View},
    home::HomeEpoch,
    model::{node_id::NodeId, time::MonotonicUs, trace::TraceContext},
    world::Position,
};
use nomad_ports::{overlay::OverlayState, peer_transport::LinkFlow};
use nomad_runtime::Outcome;
use nomad_service::{
    DurabilityGuarantee, Frontend, NodeService, Provenance, ServiceCall, ServiceLimits,
    StorageStats,
};

/// Where a node is between its start and its end. Before its store is open it has no phase: see
/// [`Starting`](super::startup::Starting).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePhase {
    /// It takes requests.
    Serving,
    /// It still does, but is about to stop: whoever sends requests is to look for another node.
    LameDuck,
    /// Finishing what was accepted.
    Draining,
    /// It takes no part any more: others have gone on from its state. See [`SharedBootRegistry`].
    Superseded,
}

/// What lies around the node's group. Read, never asked: nobody waits for it.
#[derive(Clone)]
pub struct Network {
    /// Returns the groups that the node has heard of lately, the nearest to a position first.
    pub known_groups: Arc<dyn Fn(Position) -> Vec<GroupAdvert> + Send + Sync>,
    /// Returns how the network looks from here.
    pub state: Arc<dyn Fn() -> NetworkState + Send + Sync>,
}

impl Network {
    /// Returns how many groups the node has heard of lately, its own not counted.
    pub fn other_groups(&self, view: &View) -> u64 {
        let own = view.group().map(|table| table.name.as_str());
        let known = (self.known_groups)(view.this.position);
        known.iter().filter(|advert| Some(advert.group.as_str()) != own).count() as u64
    }
}

/// How the network looks from here.
#[derive(Debug, Clone, Default)]
pub struct NetworkState {
    /// The overlay.
    pub overlay: OverlayState,
    /// What people call the nodes that there are links to.
    pub names: BTreeMap<NodeId, String>,
    /// How many links to members stand.
    pub links: u64,
    /// How many messages of other nodes were refused because they were not theirs to send.
    pub non_member_messages: u64,
    /// How many messages of other nodes were dropped because they had changed on their way.
    pub checksum_failures: u64,
    /// What was sent over the links.
    pub sent: LinkFlow,
}

/// Everything that the edges need of the node.
pub struct Backend {
    /// What does what requests ask for.
    pub service: Arc<NodeService>,
    /// What the actors of the storage show of themselves.
    pub storage_stats: StorageStats,
    /// What lies around the group.
    pub network: Network,
    /// What is known of the starts of this node and of the other members.
    pub boots: Arc<SharedBootRegistry>,
    /// The node's phase.
    pub phase: watch::Receiver<NodePhase>,
    /// The effective configuration.
    pub config: Config,
    /// Permits.
    pub admission: Arc<Admission>,
    /// Places for the connections of clients.
    pub connection_slots: Arc<ConnectionSlots>,
    /// Figures.
    pub metrics: Metrics,
    /// The store's state.
    pub store_stats: StoreStatsFn,
    /// When the node started.
    pub started: MonotonicUs,
}

/// A request in hand at an edge: what can be asked of the node, and the status code that it ends with. Finished once, by
/// [`Call::finish`] or by being dropped when its client has gone. Boxed, because a call is handed through several futures, and
/// each would copy it.
pub struct Call(Box<EdgeCall>);

struct EdgeCall {
    call: ServiceCall,
    backend: Arc<Backend>,
    edge: Frontend,
}

impl Deref for Call {
    type Target = ServiceCall;

    fn deref(&self) -> &ServiceCall {
        &self.0.call
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut ServiceCall {
        &mut self.0.call
    }
}

impl Call {
    /// Begins a request on an edge: see [`ServiceCall::begin`].
    pub fn begin(
        backend: &Arc<Backend>,
        edge: Frontend,
        kind: &'static str,
        trace: Option<TraceContext>,
        timeout: Option<Duration>,
    ) -> Self {
        let call = ServiceCall::begin(&backend.service, edge, kind, trace, timeout);
        Self(Box::new(EdgeCall { call, backend: Arc::clone(backend), edge }))
    }

    /// Returns the node.
    pub fn backend(&self) -> &Arc<Backend> {
        &self.0.backend
    }

    /// Ends the request with the HTTP status or gRPC code of its answer, and records it.
    pub fn finish(mut self, code: u16) {
        self.end(Outcome::Responded(code), code);
    }

    fn end(&mut self, outcome: Outcome, code: u16) {
        let EdgeCall { call, backend, edge } = &mut *self.0;
        if let Some(run_us) = call.end(outcome) {
            backend.metrics.record_request(edge.as_str(), call.kind(), code, run_us);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end(ServiceCall::ABANDONED, 499);
    }
}

/// Returns what requests are held to by a configuration.
pub fn service_limits(config: &Config) -> ServiceLimits {
    ServiceLimits {
        request_timeout: config.limits.request_timeout,
        page_size: config.limits.page_size,
        object_bytes_max: config.node.storage.max_object_bytes,
        durability: config.node.storage.durability,
    }
}

/// The headers that say where an answer comes from, in a network of several groups.
const HOME: HeaderName = HeaderName::from_static("nomad-home");
const SOURCE: HeaderName = HeaderName::from_static("nomad-source");
/// Which lost group the object was taken over from for this request, and the version of the copy.
const ADOPTED: HeaderName = HeaderName::from_static("nomad-adopted");

/// Says where an answer comes from: which group is the object's home, and whose copy it is.
pub fn set_provenance_headers(headers: &mut HeaderMap, provenance: Option<&Provenance>) {
    let Some(Provenance { home, source, adopted }) = provenance else { return };
    headers.insert(SOURCE, HeaderValue::from_static(source.as_str()));
    let taken = adopted.as_ref().map(|adopted| match adopted.epoch {
        // Nobody had a copy.
        HomeEpoch::NONE => adopted.group.to_string(),
        _ => format!("{} {}", adopted.group, adopted.version),
    });
    if let Some(taken) = taken.and_then(|taken| HeaderValue::try_from(taken).ok()) {
        headers.insert(ADOPTED, taken);
    }
    if let Some(home) = home.as_deref().and_then(|home| HeaderValue::from_str(home).ok()) {
        headers.insert(HOME, home);
    }
}

/// Says how durable what an answer tells is, as `Nomad-Durability` does.
pub fn durability_header(durability: DurabilityGuarantee) -> HeaderValue {
    match durability.text() {
        std::borrow::Cow::Borrowed(text) => HeaderValue::from_static(text),
        std::borrow::Cow::Owned(text) => {
            HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
        }
    }
}
