//! Metrics of the network table, read on each scrape.

use std::fmt;

use prometheus_client::metrics::MetricType;

use crate::metrics::{MetricSource, Scrape};
use nomad_service::WorldMap;

/// The states of a group in the table.
const STATES: [&str; 5] = ["importing", "active", "draining", "ended", "lost"];

impl MetricSource for WorldMap {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let network = self.network();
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
        scrape.gauges(gauges)?;
        let help = "Groups in the network table, by state";
        let count = |state| {
            let entries = network.table.iter().flat_map(|table| table.groups().values());
            ([("state", state)], entries.filter(|entry| entry.state_name() == state).count() as u64)
        };
        scrape.family(("groups", help, MetricType::Gauge), STATES.map(count))
    }
}
