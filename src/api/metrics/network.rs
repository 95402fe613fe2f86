//! Metrics of the network table, read on each scrape.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};

use crate::metrics::put_gauges;
use nomad_service::WorldMap;

/// The states of a group in the table.
const STATES: [&str; 5] = ["importing", "active", "draining", "ended", "lost"];

pub struct NetworkCollector(pub Arc<WorldMap>);

impl fmt::Debug for NetworkCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NetworkCollector")
    }
}

impl Collector for NetworkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let network = self.0.network();
        let version = network.table.as_ref().map_or(0, |table| table.version().number);
        let gauges = [
            (
                "groups_unreachable",
                "Live groups of the network that do not respond to this node",
                network.unreachable.len() as f64,
            ),
            (
                "network_table_version",
                "Version of this node's copy of the network table; 0 without one",
                version as f64,
            ),
        ];
        put_gauges(&mut encoder, gauges)?;
        let help = "Groups in the network table, by state";
        let mut groups = encoder.encode_descriptor("groups", help, None, MetricType::Gauge)?;
        for state in STATES {
            let entries = network.table.iter().flat_map(|table| table.groups().values());
            let count = entries.filter(|entry| entry.state_name() == state).count();
            let labels = [("state", state)];
            ConstGauge::<f64>::new(count as f64).encode(groups.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
