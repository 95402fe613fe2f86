//! Metrics of DHT publication, as publisher and as holder, read on each scrape.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};

use crate::metrics::{put_counters, put_gauges};
use nomad_actors::publisher::PublisherStatus;
use nomad_core::home::holder_message::StatementError;
use nomad_ports::{Clock, Holders, LocationStore, holders::HolderTraffic};

pub struct OverlayCollector {
    pub clock: Arc<dyn Clock>,
    pub publisher: Arc<PublisherStatus>,
    /// Client for the DHT holders.
    pub holders: Arc<dyn Holders>,
    /// The location records that this node stores as a holder.
    pub store: Arc<dyn LocationStore>,
}

impl fmt::Debug for OverlayCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OverlayCollector")
    }
}

impl Collector for OverlayCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (published, traffic) = (self.publisher.stats.read(), self.holders.traffic());
        let (held, _) = self.store.location_usage();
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
                "overlay_waiting_objects",
                "Changed objects of this group not yet published to their holders",
                published.waiting as f64,
            ),
            ("overlay_lag_seconds", "Age of the oldest unpublished change", lag),
        ];
        put_gauges(&mut encoder, gauges)?;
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
        put_counters(&mut encoder, counters)?;
        put_statement_errors(&mut encoder, &traffic)
    }
}

/// Encodes the counts of invalid signed statements, by direction and fault.
fn put_statement_errors(
    encoder: &mut DescriptorEncoder<'_>,
    traffic: &HolderTraffic,
) -> Result<(), fmt::Error> {
    let help = "Invalid signed statements about objects, by direction (word) and fault";
    let mut family =
        encoder.encode_descriptor("overlay_false_words", help, None, MetricType::Counter)?;
    let both = [("request", traffic.invalid_requests), ("answer", traffic.invalid_responses)];
    for (direction, counts) in both {
        for (fault, count) in StatementError::ALL.into_iter().zip(counts) {
            let labels = [("word", direction), ("fault", fault.into())];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}
