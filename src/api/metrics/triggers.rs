//! Metrics of each trigger. An event counts at the one node that delivers it.

use std::fmt;

use prometheus_client::metrics::MetricType::{self, Counter, Gauge};

use super::Scrape;
use nomad_core::{model::time::UnixMs, trigger::TriggerReport};
use nomad_service::NodeService;

type Metric = (&'static str, &'static str, MetricType, fn(&TriggerReport, UnixMs) -> u64);

const METRICS: [Metric; 7] = [
    ("trigger_ready", "1 if this node has loaded the trigger's fences", Gauge, |it, _| {
        it.is_loaded.into()
    }),
    ("trigger_fences", "Valid fences", Gauge, |it, _| it.fences),
    ("trigger_invalid_fences", "Objects that are skipped as fences", Gauge, |it, _| {
        it.invalid_count
    }),
    ("trigger_waiting", "Unacknowledged events that this node delivers", Gauge, |it, _| {
        it.queue.waiting
    }),
    ("trigger_lag_seconds", "Age of the oldest of the waiting events", Gauge, |it, now| {
        it.queue.oldest.map_or(0, |at| now.0.saturating_sub(at.0) / 1_000)
    }),
    ("trigger_webhook_posts", "Events that the webhook has accepted", Counter, |it, _| {
        it.queue.posted
    }),
    ("trigger_webhook_failures", "Requests to the webhook that have failed", Counter, |it, _| {
        it.queue.failures
    }),
];

pub(super) fn encode(scrape: &mut Scrape<'_>, service: &NodeService) -> fmt::Result {
    let (reports, now) = (service.triggers.status_cell.read(), service.system.clock.wall());
    METRICS.into_iter().try_for_each(|(name, help, kind, read)| {
        let rows =
            reports.iter().map(|(trigger, report)| ([("trigger", &**trigger)], read(report, now)));
        scrape.family((name, help, kind), rows)
    })
}
