//! Metrics in the OpenMetrics text format. Each node has its own registry, so that several can run
//! in one process.

pub mod group;
pub mod homes;
pub mod load;
pub mod network;
pub mod overlay;
mod scrape;
pub mod security;
pub mod storage;
pub(crate) mod trackers;
mod transactions;
mod triggers;
pub mod watch;

use std::{collections::BTreeMap, fmt, sync::Arc};

use parking_lot::RwLock;
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeMetric as _, text},
    metrics::{MetricType, counter::ConstCounter},
    registry::{Registry, Unit},
};
use rustc_hash::FxHashMap;

pub use self::scrape::{MetricSource, Scrape};
use self::{scrape::SourceCollector, trackers::TrackerMetrics};
use super::{backend::Network, metrics::group::GroupCollector, server::admission::Admission};
use nomad_actors::group_view::GroupView;
use nomad_core::model::work_budget::BudgetStats;
use nomad_ports::object_store::{StoreHealth, StoreStats};
use nomad_runtime::{Pacer, stats::ActorRegistry};
use nomad_service::latency::{LatencyHistogram, OperationLatencies};

/// Reads the store's state without going through its writer.
pub type StoreStatsFn = Arc<dyn Fn() -> (StoreHealth, StoreStats) + Send + Sync>;

/// Labels of the request duration histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
pub struct RequestLabels {
    /// `rest` or `grpc`.
    pub edge: &'static str,
    /// The route or the RPC.
    pub operation: &'static str,
}

/// Labels of the request counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct ResponseLabels {
    /// `rest` or `grpc`.
    pub edge: &'static str,
    /// The route or the RPC.
    pub operation: &'static str,
    /// The HTTP status or the gRPC code.
    pub code: u16,
}

/// The metrics registry of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    requests: Arc<RequestDurations>,
    pub(crate) trackers: Arc<TrackerMetrics>,
}

impl Metrics {
    /// Registers the request, node and group collectors.
    pub fn new(
        actor_registry: Arc<ActorRegistry>,
        store: StoreStatsFn,
        admission: Arc<Admission>,
        (view, network): (GroupView, Network),
        operations: Arc<OperationLatencies>,
    ) -> Self {
        let requests = Arc::<RequestDurations>::default();
        let trackers = Arc::<TrackerMetrics>::default();
        Self {
            registry: Registry::with_prefix("nomad"),
            requests: Arc::clone(&requests),
            trackers: Arc::clone(&trackers),
        }
        .with(trackers)
        .with(Arc::new(RequestCollector(requests, operations)))
        .with(Arc::new(NodeCollector { actor_registry, store, admission }))
        .with(Arc::new(GroupCollector { view, network }))
    }

    #[must_use]
    pub fn with(mut self, source: Arc<dyn MetricSource>) -> Self {
        self.registry.register_collector(Box::new(SourceCollector(source)));
        self
    }

    /// Records a completed request.
    pub fn record_request(
        &self,
        edge: &'static str,
        operation: &'static str,
        code: u16,
        duration_us: u64,
    ) {
        let labels = ResponseLabels { edge, operation, code };
        if let Some(durations) = self.requests.0.read().get(&labels) {
            durations.observe(duration_us);
            return;
        }
        let mut requests = self.requests.0.write();
        requests.entry(labels).or_default().observe(duration_us);
    }

    /// Returns the number of completed requests.
    pub(crate) fn request_count(&self) -> u64 {
        self.requests.0.read().values().map(LatencyHistogram::count).sum()
    }

    /// Encodes all metrics as text.
    pub fn encode(&self) -> String {
        let mut out = String::new();
        // Writing into a string does not fail.
        let _ = text::encode(&mut out, &self.registry);
        out
    }
}

/// Request latencies by edge, operation and code. One map serves the counter and the histogram; the
/// library's metric families would need a lookup for each.
#[derive(Debug, Default)]
struct RequestDurations(RwLock<FxHashMap<ResponseLabels, LatencyHistogram>>);

struct RequestCollector(Arc<RequestDurations>, Arc<OperationLatencies>);

impl MetricSource for RequestCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let requests = self.0.0.read();
        let requests = BTreeMap::from_iter(requests.iter().map(|(labels, it)| (*labels, it)));
        let help = "Completed requests, by edge, operation and code.";
        let counts = requests.iter().map(|(labels, durations)| (*labels, durations.count()));
        scrape.family(("requests", help, MetricType::Counter), counts)?;
        let mut operations: BTreeMap<RequestLabels, LatencyHistogram> = BTreeMap::new();
        for (labels, durations) in &requests {
            let &ResponseLabels { edge, operation, .. } = labels;
            operations.entry(RequestLabels { edge, operation }).or_default().add(durations);
        }
        let (name, help) = ("request_duration", "Time from a request's headers to its response.");
        let unit = Some(&Unit::Seconds);
        let mut histograms = scrape.0.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        for (operation, durations) in &operations {
            durations.encode(histograms.encode_family(operation)?)?;
        }
        self.1.encode(&mut scrape.0)
    }
}

/// Labels that identify the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct NodeInfo {
    pub node_id: String,
    /// Display name; empty if unset.
    pub name: String,
}

impl MetricSource for NodeInfo {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let help = "Id and name of this node";
        scrape.family(("node_info", help, MetricType::Gauge), [(self.clone(), 1)])
    }
}

impl MetricSource for Pacer {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let BudgetStats { share, spent_us } = self.stats();
        let help = "Fraction of the cores that background work may take now";
        scrape.gauges([("background_share", help, share)])?;
        let help = "Estimated CPU time of the background work";
        let unit = Some(&Unit::Seconds);
        let time =
            scrape.0.encode_descriptor("background_work", help, unit, MetricType::Counter)?;
        ConstCounter::new(spent_us as f64 / 1e6).encode(time)
    }
}

/// Collects store, admission, process and actor metrics on each scrape.
struct NodeCollector {
    actor_registry: Arc<ActorRegistry>,
    store: StoreStatsFn,
    admission: Arc<Admission>,
}

impl MetricSource for NodeCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let (health, counts) = (self.store)();
        let counters = [
            ("store_writes", "Writes to the objects stored on this node", counts.writes),
            ("store_batches", "Batches written", counts.batches),
            ("store_fsyncs", "Flushes of the journal to the disk", counts.fsyncs),
            ("store_swept", "Expired objects removed from the disk", counts.swept),
            ("store_damaged", "Corrupt objects found on the disk", counts.damaged),
            ("store_recoveries", "Times the store was reopened after a failure", counts.recoveries),
            ("requests_refused", "Requests refused by admission", self.admission.refused()),
        ];
        scrape.counters(counters)?;
        let read_only = u64::from(health.refusal().is_some());
        let gauges = [
            ("store_waiting", "Writes waiting for the store", counts.waiting),
            ("store_damaged_left", "Corrupt objects not yet repaired", counts.damaged_left),
            ("store_disk_bytes", "Bytes on disk", counts.disk_bytes),
            ("store_live_bytes", "Bytes of live object data", counts.live_bytes),
            ("store_read_only", "1 while the store refuses writes", read_only),
            ("intents", "Objects on this node that a transaction has locked", counts.intents),
            ("requests_in_hand", "Requests in flight", self.admission.in_flight()),
            ("resident_bytes", "Resident memory of the process", resident_bytes()),
        ];
        scrape.gauges(gauges)?;
        let actors = self.actor_registry.read();
        ACTOR_METRICS.into_iter().try_for_each(|(name, help, kind, read)| {
            let rows = actors.iter().map(|actor| ([("actor", &*actor.name)], read(actor)));
            scrape.family((name, help, kind), rows)
        })
    }
}

type ActorMetric =
    (&'static str, &'static str, MetricType, fn(&nomad_runtime::stats::ActorSnapshot) -> u64);

const ACTOR_METRICS: [ActorMetric; 5] = [
    ("actor_handled", "Messages handled", MetricType::Counter, |actor| actor.handled),
    ("actor_failed", "Messages that ended in a failure", MetricType::Counter, |actor| actor.failed),
    ("actor_dropped", "Messages dropped unread", MetricType::Counter, |actor| actor.dropped),
    ("actor_restarts", "Restarts of an actor by its supervisor", MetricType::Counter, |actor| {
        actor.restarts
    }),
    ("actor_mailbox", "Messages waiting for an actor", MetricType::Gauge, |actor| actor.mailbox),
];

/// Returns the resident memory of this process in bytes, or 0 if it is unavailable.
pub fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|statm| statm.split(' ').nth(1)?.parse::<u64>().ok());
    pages.unwrap_or_default() * rustix::param::page_size() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_backend::no_network;
    use nomad_actors::group_view::ViewCell;
    use nomad_core::group::{
        RetrievalMode, StorageMode,
        view::{Founder, View},
    };

    #[test]
    fn requests_are_counted_by_code_and_timed_by_operation() {
        let store: StoreStatsFn = Arc::new(|| (StoreHealth::Up, StoreStats::default()));
        let admission = Arc::new(Admission::new(1, 1));
        let operations = Arc::<OperationLatencies>::default();
        let metrics = Metrics::new(
            Arc::new(ActorRegistry::default()),
            store,
            admission,
            (ViewCell::new(View::discovering(&Founder::example(7))), no_network()),
            Arc::clone(&operations),
        );
        for (operation, code, duration_us) in
            [("get", 200, 50), ("get", 200, 51), ("get", 404, 1), ("put", 201, 1)]
        {
            metrics.record_request("rest", operation, code, duration_us);
        }
        operations.on_read(RetrievalMode::Parallel, 51);
        operations.on_write(StorageMode::Safe, 7);
        let text = metrics.encode();
        for line in [
            "# TYPE nomad_requests counter",
            r#"nomad_requests_total{edge="rest",operation="get",code="200"} 2"#,
            r#"nomad_requests_total{edge="rest",operation="get",code="404"} 1"#,
            r#"nomad_requests_total{edge="rest",operation="put",code="201"} 1"#,
            "# TYPE nomad_request_duration_seconds histogram",
            "# UNIT nomad_request_duration_seconds seconds",
            r#"nomad_request_duration_seconds_count{edge="rest",operation="get"} 3"#,
            r#"nomad_request_duration_seconds_bucket{le="0.00005",edge="rest",operation="get"} 2"#,
            r#"nomad_request_duration_seconds_bucket{le="+Inf",edge="rest",operation="get"} 3"#,
            r#"nomad_operation_duration_seconds_count{operation="read",mode="parallel"} 1"#,
            r#"nomad_operation_duration_seconds_count{operation="read",mode="fast"} 0"#,
            r#"nomad_operation_duration_seconds_bucket{le="0.00005",operation="write",mode="safe"} 1"#,
        ] {
            assert!(text.lines().any(|shown| shown == line), "{line} is not in\n{text}");
        }
    }
}
