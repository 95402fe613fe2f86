//! Metrics of each trigger and history rule. What waits counts at the one node that is responsible for it.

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
    ("trigger_lag_seconds", "Age of the oldest of the waiting events", Gauge, lag_seconds),
    ("trigger_webhook_posts", "Events that the webhook has accepted", Counter, |it, _| {
        it.queue.posted
    }),
    ("trigger_webhook_failures", "Requests to the webhook that have failed", Counter, |it, _| {
        it.queue.failures
    }),
];

const HISTORY_METRICS: [Metric; 4] = [
    (
        "history_waiting",
        "Positions that wait for this node to store them in segments",
        Gauge,
        |it, _| it.queue.waiting,
    ),
    (
        "history_lag_seconds",
        "How long the oldest of the waiting positions has waited",
        Gauge,
        lag_seconds,
    ),
    (
        "history_flushes",
        "Times that this node has stored an object's waiting positions",
        Counter,
        |it, _| it.queue.posted,
    ),
    (
        "history_flush_failures",
        "Attempts to store waiting positions that have failed",
        Counter,
        |it, _| it.queue.failures,
    ),
];

fn lag_seconds(report: &TriggerReport, now: UnixMs) -> u64 {
    report.queue.oldest.map_or(0, |at| now.0.saturating_sub(at.0) / 1_000)
}

pub(super) fn encode(scrape: &mut Scrape<'_>, service: &NodeService) -> fmt::Result {
    let reports = service.triggers.status_cell.read();
    let now = service.system.clock.wall();
    for (metrics, label, is_history) in
        [(&METRICS[..], "trigger", false), (&HISTORY_METRICS, "rule", true)]
    {
        for &(name, help, kind, read) in metrics {
            let selected =
                reports.iter().filter(|(rule, _)| rule.spec.history.is_some() == is_history);
            let rows =
                selected.map(|(rule, report)| ([(label, rule.short_name())], read(report, now)));
            scrape.family((name, help, kind), rows)?;
        }
    }
    Ok(())
}
