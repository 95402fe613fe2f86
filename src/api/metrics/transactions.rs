//! Metrics of the transactions that this node coordinates or meets.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};

use crate::metrics::{put_counters, put_gauges};
use nomad_core::transaction::TransactionStats;

pub(super) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    stats: &TransactionStats,
) -> Result<(), fmt::Error> {
    let help = "Transactions that this node coordinated, by outcome";
    let mut ended = encoder.encode_descriptor("transactions", help, None, MetricType::Counter)?;
    for (outcome, count) in
        [("committed", stats.commits), ("refused", stats.refusals), ("failed", stats.failures)]
    {
        ConstCounter::new(count).encode(ended.encode_family(&[("outcome", outcome)])?)?;
    }
    let help = "Transactions that this node is coordinating";
    put_gauges(encoder, [("transactions_in_flight", help, stats.in_flight as f64)])?;
    let counters = [
        ("transaction_aborts", "Attempts that were rolled back and restarted", stats.aborts),
        ("transaction_waits", "Operations that met another transaction's intent", stats.waits),
        (
            "transaction_recoveries",
            "Other coordinators' transactions that this node aborted or finished",
            stats.recoveries,
        ),
    ];
    put_counters(encoder, counters)
}
