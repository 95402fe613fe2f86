//! State shared by the REST and gRPC edges: the node behind them, and the in-flight request, which
//! ends with a status code.
//!
//! The two edges differ only in how they decode and encode around these calls.

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::sync::{Semaphore, watch};

use super::{
    access::{Caller, Guard},
    error::{ApiError, ErrorCode},
    metrics::{Metrics, StoreStatsFn},
    server::{admission::Admission, connection_limit::ConnectionSlots},
};
use nomad_actors::{handles::boot_registry::SharedBootRegistry, publisher::PublisherStatus};
use nomad_config::Config;
use nomad_core::{
    access::Access,
    feed::FeedOptions,
    group::{advert::GroupAdvert, view::View},
    home::HomeEpoch,
    live::LiveOptions,
    model::{node_id::NodeId, time::MonotonicUs, trace::TraceContext, truncate::truncate},
    watch::WatcherOptions,
    world::Position,
};
use nomad_ports::{overlay::OverlayState, peer_transport::LinkFlow};
use nomad_runtime::Outcome;
use nomad_service::{
    DurabilityGuarantee, Frontend, NodeService, Provenance, ServiceCall, ServiceLimits,
    StorageStats,
};

/// Lifecycle phase of a node. Until the store is open there is none: see
/// [`StartupResponder`](super::startup::StartupResponder).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodePhase {
    Serving,
    /// Still serving, but about to stop: clients should switch to another node.
    LameDuck,
    /// Finishing the requests in flight.
    Draining,
    /// Fenced: other members have continued from this node's state. See [`SharedBootRegistry`].
    Superseded,
}

/// Non-blocking access to the state of the network outside this node's group.
#[derive(Clone)]
pub struct Network {
    /// Returns the recently advertised groups, nearest to the given position first.
    pub known_groups: Arc<dyn Fn(Position) -> Vec<GroupAdvert> + Send + Sync>,
    /// Returns a snapshot of the overlay and the links.
    pub state: Arc<dyn Fn() -> NetworkState + Send + Sync>,
}

impl Network {
    /// Returns the number of recently advertised groups, excluding this node's own.
    pub fn other_groups(&self, view: &View) -> u64 {
        let own = view.group().map(|table| table.name.as_str());
        let known = (self.known_groups)(view.this.position);
        known.iter().filter(|advert| Some(advert.group.as_str()) != own).count() as u64
    }
}

/// Snapshot of this node's overlay and links.
#[derive(Debug, Clone, Default)]
pub struct NetworkState {
    pub overlay: OverlayState,
    /// Display names of the linked nodes.
    pub names: BTreeMap<NodeId, String>,
    /// Established links to members.
    pub links: u64,
    /// Messages rejected because the sender is not a member.
    pub non_member_messages: u64,
    /// Messages from peers dropped for a checksum failure.
    pub checksum_failures: u64,
    /// Outbound traffic on the links.
    pub sent: LinkFlow,
}

/// The parts of the node that the edges use.
pub struct Backend {
    /// Executes requests.
    pub service: Arc<NodeService>,
    /// Stats published by the storage actors.
    pub storage_stats: StorageStats,
    pub publisher: Arc<PublisherStatus>,
    pub network: Network,
    /// Boot records of this node and of the other members.
    pub boots: Arc<SharedBootRegistry>,
    pub phase: watch::Receiver<NodePhase>,
    pub config: Config,
    /// `None` if `security.mode` is `open`.
    pub guard: Option<Arc<Guard>>,
    pub admission: Arc<Admission>,
    /// Connection limit for clients.
    pub connection_slots: Arc<ConnectionSlots>,
    pub hold_slots: HoldSlots,
    pub compactions: crate::compaction::Compactions,
    pub metrics: Metrics,
    pub store_stats: StoreStatsFn,
    pub started: MonotonicUs,
    /// Set by `nomad dev --demo`, and by nothing else.
    pub demo: std::sync::OnceLock<Arc<crate::demo::Demo>>,
}

/// One permit for each further hold that the node takes.
pub struct HoldSlots(pub(crate) Arc<Semaphore>);

impl Default for HoldSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(crate::watch::NODE_HOLDS_MAX)))
    }
}

/// An in-flight request at an edge.
///
/// It is finished exactly once: by [`Call::finish`], or by being dropped when the client
/// disconnects. Boxed because it moves through several futures, each of which would copy it.
pub struct Call(Box<EdgeCall>);

struct EdgeCall {
    call: ServiceCall,
    backend: Arc<Backend>,
    edge: Frontend,
    /// `None` on an open node, and for a request that was refused.
    caller: Option<Caller>,
    /// What the request asks for, if it leaves an audit line.
    arguments: String,
}

/// The length to which the arguments in an audit line are cut.
const AUDITED_CHARS_MAX: usize = 400;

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
        let backend = Arc::clone(backend);
        Self(Box::new(EdgeCall { call, backend, edge, caller: None, arguments: String::new() }))
    }

    /// Restricts the call to its caller's grants.
    pub(crate) fn set_caller(&mut self, caller: Option<Caller>) {
        if let Some(access) = caller.as_ref().and_then(Caller::access) {
            self.0.call.set_access(Arc::clone(access));
        }
        self.0.caller = caller;
    }

    pub(crate) fn caller(&self) -> Option<&Caller> {
        self.0.caller.as_ref()
    }

    /// Returns the caller's grants; `None` if it has full access.
    pub(crate) fn access(&self) -> Option<&Access> {
        self.caller()?.access().map(Arc::as_ref)
    }

    /// Sets the arguments of the call's audit line, if it leaves one.
    pub(crate) fn describe(&mut self, arguments: impl FnOnce() -> String) {
        if self.caller().is_some_and(Caller::is_audited) {
            self.0.arguments = truncate(arguments().trim(), AUDITED_CHARS_MAX).into_owned();
        }
    }

    /// Leaves no audit line, because the call only continues one that has.
    pub(crate) fn omit_audit(&mut self) {
        if let Some(caller) = &mut self.0.caller {
            caller.omit_audit();
        }
    }

    /// Counts the items of a batch towards the caller's rate limit.
    pub(crate) fn count_items(&self, count: usize) -> Result<(), ApiError> {
        self.caller().map_or(Ok(()), |caller| caller.count_items(count))
    }

    /// Records the first denial among `errors`.
    pub(crate) fn record_denial<'a>(&self, errors: impl IntoIterator<Item = &'a ApiError>) {
        if let Some(caller) = self.caller() {
            caller.record_denial(errors);
        }
    }

    pub fn backend(&self) -> &Arc<Backend> {
        &self.0.backend
    }

    /// Ends the request and records it with the HTTP status or gRPC code of its response.
    pub fn finish(mut self, code: u16) {
        self.end(Outcome::Responded(code), code);
    }

    /// Like [`finish`](Self::finish), for a message of a stream, which has no status of its own.
    pub(crate) fn finish_message(self, error: Option<ErrorCode>) {
        let code = match self.0.edge {
            Frontend::Grpc => error.map_or(0, |code| code.grpc() as u16),
            _ => error.map_or(200, |code| code.http().as_u16()),
        };
        self.finish(code);
    }

    fn end(&mut self, outcome: Outcome, code: u16) {
        let EdgeCall { call, backend, edge, caller, arguments } = &mut *self.0;
        if let Some(run_us) = call.end(outcome) {
            backend.metrics.record_request(edge.as_str(), call.kind(), code, run_us);
            if let Some(caller) = caller.as_ref().filter(|caller| caller.is_audited()) {
                caller.audit(arguments, call.request_id(), code);
            }
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end(ServiceCall::ABANDONED, 499);
    }
}

/// Extracts the service's request limits from the configuration.
pub fn service_limits(config: &Config) -> ServiceLimits {
    ServiceLimits {
        request_timeout: config.limits.request_timeout,
        page_size: config.limits.page_size,
        device_skew: config.clock.max_device_skew,
        object_bytes_max: config.node.storage.max_object_bytes,
        durability: config.node.storage.durability,
        query_mode: config.node.storage.query_mode,
        has_safe_conditions: config.node.storage.conditional_mode
            == nomad_config::ConditionalMode::Safe,
    }
}

/// Extracts the options of the change feed from the configuration.
pub fn feed_options(config: &Config) -> FeedOptions {
    let (.., live) = realtime_options(config);
    FeedOptions::new(live.tick_us, live.persist_us)
}

/// Extracts the options of watches, the number of their actors, and the options of live moves from the configuration.
pub fn realtime_options(config: &Config) -> (WatcherOptions, usize, LiveOptions) {
    let (limits, tick_us) = (&config.limits, config.spatial.tick.as_micros() as u64);
    let watcher = WatcherOptions {
        tick_us,
        watches_max: limits.watches,
        connection_watches_max: limits.connection_watches,
        groups_max: limits.watch_groups,
        objects_max: limits.watch_objects,
        batch_bytes_max: limits.watch_bytes as usize,
        stall_us: limits.watch_stall.as_micros() as u64,
    };
    let persist_us = config.spatial.persist_every.as_micros() as u64;
    (
        watcher,
        config.spatial.watch_actors,
        LiveOptions { tick_us, persist_us, objects_max: limits.live_objects },
    )
}

/// Provenance headers, for networks with several groups.
const HOME: HeaderName = HeaderName::from_static("nomad-home");
const SOURCE: HeaderName = HeaderName::from_static("nomad-source");
/// Names the lost group from which this request adopted the object, and the version of the copy.
const ADOPTED: HeaderName = HeaderName::from_static("nomad-adopted");
/// A probable error in a request that has succeeded.
pub const WARNING: HeaderName = HeaderName::from_static("nomad-warning");
/// The number of replicas of a written object.
const REPLICAS: HeaderName = HeaderName::from_static("nomad-replicas");

/// Sets the headers that say where an object is: the number of its replicas, its home group and the
/// source of the copy.
pub fn set_placement_headers(headers: &mut HeaderMap, call: &ServiceCall) {
    if let Some(replicas) = call.replicas() {
        headers.insert(REPLICAS, replicas.into());
    }
    let Some(Provenance { home, source, adopted }) = call.provenance() else { return };
    headers.insert(SOURCE, HeaderValue::from_static(source.as_str()));
    let taken = adopted.as_ref().map(|adopted| match adopted.epoch {
        // No copy existed.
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

/// Formats the value of `Nomad-Durability`.
pub fn durability_header(durability: DurabilityGuarantee) -> HeaderValue {
    match durability.text() {
        std::borrow::Cow::Borrowed(text) => HeaderValue::from_static(text),
        std::borrow::Cow::Owned(text) => {
            HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""))
        }
    }
}
