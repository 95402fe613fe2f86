//! Metrics in the OpenMetrics text format. Each node has its own registry, so that several can run
//! in one process.

pub mod group;
pub mod homes;
pub mod network;
pub mod overlay;
pub mod security;
pub mod storage;
mod transactions;
pub mod watch;

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder, text},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::{Registry, Unit},
};

use super::{backend::Network, metrics::group::GroupCollector, server::admission::Admission};
use nomad_actors::shared::group_view::GroupView;
use nomad_ports::object_store::{StoreHealth, StoreStats};
use nomad_runtime::stats::ActorRegistry;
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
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
        let mut registry = Registry::with_prefix("nomad");
        let requests = Arc::<RequestDurations>::default();
        let collector = RequestCollector(Arc::clone(&requests), operations);
        registry.register_collector(Box::new(collector));
        registry.register_collector(Box::new(NodeCollector { actor_registry, store, admission }));
        registry.register_collector(Box::new(GroupCollector { view, network }));
        Self { registry, requests }
    }

    #[must_use]
    pub fn with_collector(mut self, collector: Box<dyn Collector>) -> Self {
        self.registry.register_collector(collector);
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
        if let Some(durations) =
            self.requests.0.read().unwrap_or_else(PoisonError::into_inner).get(&labels)
        {
            durations.observe(duration_us);
            return;
        }
        let mut requests = self.requests.0.write().unwrap_or_else(PoisonError::into_inner);
        requests.entry(labels).or_default().observe(duration_us);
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
struct RequestDurations(RwLock<BTreeMap<ResponseLabels, LatencyHistogram>>);

#[derive(Debug)]
struct RequestCollector(Arc<RequestDurations>, Arc<OperationLatencies>);

impl Collector for RequestCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let requests = self.0.0.read().unwrap_or_else(PoisonError::into_inner);
        let help = "Completed requests, by edge, operation and code.";
        let mut counters =
            encoder.encode_descriptor("requests", help, None, MetricType::Counter)?;
        let mut operations: BTreeMap<RequestLabels, LatencyHistogram> = BTreeMap::new();
        for (labels, durations) in &*requests {
            let count = ConstCounter::new(durations.count());
            count.encode(counters.encode_family(labels)?)?;
            let &ResponseLabels { edge, operation, .. } = labels;
            operations.entry(RequestLabels { edge, operation }).or_default().add(durations);
        }
        let (name, help) = ("request_duration", "Time from a request's headers to its response.");
        let unit = Some(&Unit::Seconds);
        let mut histograms = encoder.encode_descriptor(name, help, unit, MetricType::Histogram)?;
        for (operation, durations) in &operations {
            durations.encode(histograms.encode_family(operation)?)?;
        }
        self.1.encode(&mut encoder)
    }
}

/// Labels that identify the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct NodeInfo {
    pub node_id: String,
    /// Display name; empty if unset.
    pub name: String,
}

impl Collector for NodeInfo {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let help = "Id and name of this node";
        let mut family = encoder.encode_descriptor("node_info", help, None, MetricType::Gauge)?;
        ConstGauge::<f64>::new(1.0).encode(family.encode_family(self)?)
    }
}

/// Collects store, admission, process and actor metrics on each scrape.
struct NodeCollector {
    actor_registry: Arc<ActorRegistry>,
    store: StoreStatsFn,
    admission: Arc<Admission>,
}

impl std::fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NodeCollector")
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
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
        for (name, help, value) in counters {
            let metric = ConstCounter::new(value);
            let metric_encoder =
                encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            metric.encode(metric_encoder)?;
        }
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
        for (name, help, value) in gauges {
            let metric = ConstGauge::<f64>::new(value as f64);
            let metric_encoder = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            metric.encode(metric_encoder)?;
        }
        self.encode_actors(&mut encoder)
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

impl NodeCollector {
    fn encode_actors(&self, encoder: &mut DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let actors = self.actor_registry.read();
        for (name, help, kind, read_value) in ACTOR_METRICS {
            let mut family: MetricEncoder<'_> =
                encoder.encode_descriptor(name, help, None, kind)?;
            for actor in &actors {
                let labels = [("actor", actor.name.to_string())];
                let labeled = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => ConstCounter::new(read_value(actor)).encode(labeled)?,
                    _ => ConstGauge::<f64>::new(read_value(actor) as f64).encode(labeled)?,
                }
            }
        }
        Ok(())
    }
}

/// Returns the resident memory of this process in bytes, or 0 if it is unavailable.
pub fn resident_bytes() -> u64 {
    let pages = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|statm| statm.split(' ').nth(1)?.parse::<u64>().ok());
    pages.unwrap_or_default() * rustix::param::page_size() as u64
}

/// Encodes gauges, each given as name, help text and value.
pub fn put_gauges<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    gauges: impl IntoIterator<Item = (&'a str, &'a str, f64)>,
) -> Result<(), std::fmt::Error> {
    for (name, help, value) in gauges {
        let metric = ConstGauge::<f64>::new(value);
        metric.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
    }
    Ok(())
}

/// Encodes counters, each given as name, help text and value.
pub fn put_counters<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    counters: impl IntoIterator<Item = (&'a str, &'a str, u64)>,
) -> Result<(), std::fmt::Error> {
    for (name, help, value) in counters {
        let metric = ConstCounter::new(value);
        metric.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_backend::no_network;
    use nomad_actors::shared::group_view::ViewCell;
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
