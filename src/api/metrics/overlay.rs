//! The figures of what nodes keep for other groups: what this one has published, and what it holds. Read when they are asked for.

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

/// Reads them.
pub struct OverlayCollector {
    /// For the time.
    pub clock: Arc<dyn Clock>,
    /// What the publisher shows of itself.
    pub publisher: Arc<PublisherStatus>,
    /// The way to the holders.
    pub holders: Arc<dyn Holders>,
    /// What this node holds.
    pub store: Arc<dyn LocationStore>,
}

impl fmt::Debug for OverlayCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OverlayFigures")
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
            (
                "overlay_nodes",
                "Nodes of the network that this one knows of, itself too",
                nodes as f64,
            ),
            ("overlay_held_objects", "Objects that this node is a holder of", held.records as f64),
            ("overlay_held_bytes", "Bytes that it keeps for that", held.bytes as f64),
            (
                "overlay_waiting_objects",
                "Changed objects of this group that their holders do not have yet",
                published.waiting as f64,
            ),
            ("overlay_lag_seconds", "For how long the first of them waits", lag),
        ];
        put_gauges(&mut encoder, gauges)?;
        let counters = [
            ("overlay_published", "Objects that were published", published.published),
            (
                "overlay_publish_failures",
                "Times that too few holders took one, to be tried again",
                published.failed,
            ),
            (
                "overlay_handed_over",
                "Objects that were handed over to new holders",
                published.handoffs,
            ),
            ("overlay_published_bytes", "Bytes sent for all of that", published.bytes),
            ("overlay_asked", "Requests of this node to holders", traffic.requests_sent),
            ("overlay_served", "Requests that it has answered as a holder", traffic.served),
            (
                "overlay_unserved",
                "Those of them that it has refused: malformed, not signed, too old, or without room",
                traffic.refused,
            ),
            (
                "overlay_received_bytes",
                "Bytes of these requests and answers received",
                traffic.bytes_in,
            ),
            ("overlay_sent_bytes", "Bytes of these requests and answers sent", traffic.bytes_out),
        ];
        put_counters(&mut encoder, counters)?;
        put_statement_errors(&mut encoder, &traffic)
    }
}

/// Says what was wrong with words of other nodes about objects.
fn put_statement_errors(
    encoder: &mut DescriptorEncoder<'_>,
    traffic: &HolderTraffic,
) -> Result<(), fmt::Error> {
    let help = "What other nodes have said about objects that does not count, by what is wrong";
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
