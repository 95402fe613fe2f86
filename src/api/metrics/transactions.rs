//! Metrics of the transactions that this node coordinates or meets.

use std::fmt;

use prometheus_client::metrics::MetricType;

use crate::metrics::Scrape;
use nomad_core::transaction::TransactionStats;

pub(super) fn encode(scrape: &mut Scrape<'_>, stats: &TransactionStats) -> fmt::Result {
    let help = "Transactions that this node coordinated, by outcome";
    let ended =
        [("committed", stats.commits), ("refused", stats.refusals), ("failed", stats.failures)];
    let ended = ended.map(|(outcome, count)| ([("outcome", outcome)], count));
    scrape.family(("transactions", help, MetricType::Counter), ended)?;
    let help = "Transactions that this node is coordinating";
    scrape.gauges([("transactions_in_flight", help, stats.in_flight as f64)])?;
    let counters = [
        ("transaction_aborts", "Attempts that were rolled back and restarted", stats.aborts),
        ("transaction_waits", "Operations that met another transaction's intent", stats.waits),
        (
            "transaction_recoveries",
            "Other coordinators' transactions that this node aborted or finished",
            stats.recoveries,
        ),
    ];
    scrape.counters(counters)
}
