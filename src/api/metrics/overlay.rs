//! Metrics of DHT publication, as publisher and as holder, read on each scrape.

use std::{fmt, sync::Arc};

use prometheus_client::metrics::MetricType;

use crate::metrics::{MetricSource, Scrape};
use nomad_actors::publisher::PublisherStatus;
use nomad_core::home::holder_message::StatementError;
use nomad_ports::{Clock, Holders, LocationStore};

pub struct OverlayCollector {
    pub clock: Arc<dyn Clock>,
    pub publisher: Arc<PublisherStatus>,
    /// Client for the DHT holders.
    pub holders: Arc<dyn Holders>,
    /// The location records that this node stores as a holder.
    pub store: Arc<dyn LocationStore>,
}

impl MetricSource for OverlayCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let (published, traffic) = (self.publisher.stats.read(), self.holders.traffic());
        let (held, quota_bytes) = self.store.location_usage();
        let now = self.clock.monotonic();
        let lag = published.oldest.map_or(0.0, |oldest| now.since(oldest) as f64 / 1e6);
        let nodes = self.holders.known_peers().borrow().count();
        let gauges = [
            ("overlay_nodes", "Known nodes of the network, including this one", nodes as f64),
            (
                "overlay_held_objects",
                "Objects for which this node is a DHT holder",
                held.records as f64,
            ),
            ("overlay_held_bytes", "Bytes stored as a DHT holder", held.bytes as f64),
            (
                "overlay_quota_bytes",
                "Bytes that this node may store as a DHT holder",
                quota_bytes as f64,
            ),
            (
                "objects_without_copy",
                "Objects for which no holder had space when this node last published them",
                published.without_copy as f64,
            ),
            (
                "overlay_waiting_objects",
                "Changed objects of this group not yet published to their holders",
                published.waiting as f64,
            ),
            ("overlay_lag_seconds", "Age of the oldest unpublished change", lag),
            (
                "overlay_sweep_seconds",
                "Age of the running republication of all objects; 0 if none runs",
                published.sweep_since.map_or(0.0, |since| now.since(since) as f64 / 1e6),
            ),
        ];
        scrape.gauges(gauges)?;
        let counters = [
            ("overlay_published", "Objects published to their holders", published.published),
            (
                "overlay_publish_failures",
                "Publications accepted by too few holders; they are retried",
                published.failed,
            ),
            ("overlay_handed_over", "Objects handed off to new holders", published.handoffs),
            ("overlay_published_bytes", "Bytes sent for publication and handoff", published.bytes),
            ("overlay_asked", "Requests sent to DHT holders", traffic.requests_sent),
            ("overlay_served", "Requests served as a DHT holder", traffic.served),
            (
                "overlay_unserved",
                "Requests refused as a DHT holder: malformed, unsigned, too old, or out of space",
                traffic.refused,
            ),
            (
                "overlay_received_bytes",
                "Bytes of holder requests and responses received",
                traffic.bytes_in,
            ),
            (
                "overlay_sent_bytes",
                "Bytes of holder requests and responses sent",
                traffic.bytes_out,
            ),
        ];
        scrape.counters(counters)?;
        let help = "Invalid signed statements about objects, by direction (word) and fault";
        let both = [("request", traffic.invalid_requests), ("answer", traffic.invalid_responses)];
        let errors = both.into_iter().flat_map(|(direction, counts)| {
            StatementError::ALL
                .map(|fault| [("word", direction), ("fault", fault.into())])
                .into_iter()
                .zip(counts)
        });
        scrape.family(("overlay_false_words", help, MetricType::Counter), errors)
    }
}
