//! Metrics of the load of the node's group and of the process, estimated on each scrape.

use std::{fmt, sync::Arc};

use prometheus_client::{
    encoding::EncodeMetric as _,
    metrics::{MetricType, counter::ConstCounter},
    registry::Unit,
};

use crate::{
    balance::PlanStatus,
    metrics::{MetricSource, Scrape},
};
use nomad_service::NodeService;

pub struct LoadCollector(pub Arc<NodeService>);

impl MetricSource for LoadCollector {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let (view, load) =
            (self.0.view.load(), self.0.group.load.estimate_load(0).unwrap_or_default());
        let plan = view.group().and_then(|own| PlanStatus::of(&own.name, &self.0.map.network()));
        let critical_zones = view.critical_zones().unwrap_or_default();
        scrape.gauges([
            ("group_objects", "Objects of this node's group, estimated", load.objects as f64),
            ("group_bytes", "Total size of their values, estimated", load.bytes as f64),
            (
                "group_operations",
                "Writes and moves of the group's objects per second, estimated",
                load.operations as f64,
            ),
            (
                "group_misplaced_objects",
                "Objects that the group is still to transfer to others, estimated",
                load.misplaced as f64,
            ),
            (
                "group_share",
                "Fraction of all ids that the group takes",
                plan.map_or(1.0, |it| it.share),
            ),
            (
                "group_critical_zones",
                "Zones whose loss would stop the group's safe operations",
                critical_zones.len() as f64,
            ),
        ])?;
        let labels = view.group().map(|own| {
            let zone = own.profile_of(&view.this.node).zone.as_deref().unwrap_or_default();
            [
                ("group", own.name.as_str()),
                ("label", own.label().unwrap_or_default()),
                ("zone", zone),
            ]
        });
        let help = "Name and label of this node's group, and the node's zone";
        scrape.family(("group_info", help, MetricType::Gauge), labels.map(|labels| (labels, 1)))?;
        let (help, unit) = ("CPU time of the process", Some(&Unit::Seconds));
        let cpu = scrape.0.encode_descriptor("cpu", help, unit, MetricType::Counter)?;
        ConstCounter::new(cpu_seconds().unwrap_or_default()).encode(cpu)
    }
}

/// Returns the time that this process has run in user and in kernel mode.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // They are the 14th and 15th fields. The second is the program's name, which may contain anything.
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<u64> = fields.map(|field| field.parse::<u64>().ok()).sum();
    Some(ticks? as f64 / rustix::param::clock_ticks_per_second() as f64)
}
