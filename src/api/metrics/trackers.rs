//! Counts the reports of devices that are not stored as positions. Their response is a success, so nothing else shows them.

use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use parking_lot::Mutex;
use prometheus_client::metrics::MetricType;

use super::{MetricSource, Scrape};
use crate::error::ApiError;
use nomad_core::{
    model::{log_limiter::LogLimiter, time::MonotonicUs},
    tracker::{HeartbeatReason, Remark},
};

/// In the order of [`WARNING_LABELS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WarningReason {
    FutureTime,
    WeekRollover,
    Late,
    BeyondRetention,
    DroppedAttributes,
}

impl WarningReason {
    /// Returns `None` for a position that is not usable, which counts as a heartbeat.
    pub fn of(remark: Remark) -> Option<Self> {
        Some(match remark {
            Remark::Unusable(_) | Remark::RaisedAlarm => return None,
            Remark::Future { .. } | Remark::Shifted { .. } => Self::FutureTime,
            Remark::RolledOver { .. } => Self::WeekRollover,
            Remark::Superseded | Remark::Late { .. } => Self::Late,
            Remark::BeyondRetention { .. } => Self::BeyondRetention,
            Remark::DroppedAlarm | Remark::DroppedAttributes => Self::DroppedAttributes,
        })
    }
}

/// In the order of [`HeartbeatReason`].
const HEARTBEAT_LABELS: [&str; 5] =
    ["no_position", "zero_position", "invalid", "inaccurate", "ping"];
const WARNING_LABELS: [&str; 5] =
    ["future_time", "week_rollover", "late", "beyond_retention", "dropped_attributes"];

#[derive(Debug, Default)]
pub(crate) struct TrackerMetrics {
    discarded: AtomicU64,
    heartbeats: [AtomicU64; HEARTBEAT_LABELS.len()],
    warnings: [AtomicU64; WARNING_LABELS.len()],
    limiter: Mutex<LogLimiter>,
}

impl TrackerMetrics {
    pub fn discard(&self, now: MonotonicUs, error: &ApiError) {
        self.discarded.fetch_add(1, Relaxed);
        if let Some(count) = self.limiter.lock().admit(now, error.field.unwrap_or_default()) {
            tracing::warn!(count, reason = error.detail, "a device's report is discarded");
        }
    }

    /// Counts a valid report.
    pub fn count(
        &self,
        heartbeat: Option<HeartbeatReason>,
        warnings: impl Iterator<Item = WarningReason>,
    ) {
        let of_heartbeat = heartbeat.and_then(|reason| self.heartbeats.get(reason as usize));
        for counter in
            warnings.filter_map(|reason| self.warnings.get(reason as usize)).chain(of_heartbeat)
        {
            counter.fetch_add(1, Relaxed);
        }
    }
}

impl MetricSource for TrackerMetrics {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let help = "Reports of devices that were invalid, and are not sent again";
        scrape.counters([("tracker_discarded_reports", help, self.discarded.load(Relaxed))])?;
        let row =
            |(label, count): (&'static str, &AtomicU64)| ([("reason", label)], count.load(Relaxed));
        let help = "Reports of devices that were taken as heartbeats";
        scrape.family(
            ("tracker_heartbeats", help, MetricType::Counter),
            HEARTBEAT_LABELS.into_iter().zip(&self.heartbeats).map(row),
        )?;
        let help = "Valid reports of devices that were corrected, or not stored as they were sent";
        scrape.family(
            ("tracker_warnings", help, MetricType::Counter),
            WARNING_LABELS.into_iter().zip(&self.warnings).map(row),
        )
    }
}
