//! Metrics and status of security. On an open node, all numbers are 0.

use std::{fmt, sync::Arc};

use prometheus_client::metrics::MetricType;
use serde::Serialize;

use crate::{
    access::{Guard, REFUSAL_REASONS},
    backend::Backend,
    metrics::{MetricSource, Scrape},
};
use nomad_config::SecurityMode;
use nomad_security::{Channel, SecurityStats};

impl MetricSource for Option<Arc<Guard>> {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let of_guard = |read: &dyn Fn(&Guard) -> u64| self.as_deref().map_or(0, read);
        let stats = self.as_ref().map(|guard| guard.security.stats());
        let of_stats = |read: &dyn Fn(&SecurityStats) -> u64| stats.as_ref().map_or(0, read);
        let gauges = [
            (
                "security_enforced",
                "1 if this node requires credentials",
                of_guard(&|it| (it.security.mode() == SecurityMode::Enforced).into()),
            ),
            (
                "security_certificate_expiry_timestamp_seconds",
                "Unix time at which the first of this node's certificates expires; 0 without one",
                of_stats(&|it| it.certificate_expires_at.secs().0),
            ),
            (
                "security_revocations",
                "Revoked subjects and nodes",
                of_guard(&|it| it.service.revocations().borrow().len() as u64),
            ),
        ];
        scrape.gauges(gauges)?;
        let counters = [
            (
                "security_anonymous_requests",
                "Requests served without a credential, in permissive mode",
                of_guard(&Guard::anonymous_requests),
            ),
            (
                "security_reload_failures",
                "Changed key or certificate files that could not be used",
                of_stats(&|it| it.reload_failures) + of_guard(&|it| it.verifier.reload_failures()),
            ),
        ];
        scrape.counters(counters)?;
        let refusals = |name| ([("reason", name)], of_guard(&|it| it.refusals.count(name)));
        let help = "Requests and streams refused for their credential, grants or rate";
        scrape.family(
            ("security_refusals", help, MetricType::Counter),
            REFUSAL_REASONS.map(refusals),
        )?;
        let plain =
            |it: Channel| ([("channel", it.as_str())], of_stats(&|stats| stats.plain.get(it)));
        let help = "Connections without TLS, and overlay peers without a certificate";
        scrape.family(
            ("security_plain_connections", help, MetricType::Counter),
            Channel::ALL.map(plain),
        )?;
        let refused =
            |it: Channel| ([("channel", it.as_str())], of_stats(&|stats| stats.refused.get(it)));
        let help = "Connections refused in or for lack of the handshake";
        scrape.family(
            ("security_refused_connections", help, MetricType::Counter),
            Channel::ALL.map(refused),
        )
    }
}

/// The security of a node.
#[derive(Debug, Clone, Copy, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SecurityStatus {
    /// `open`, `permissive` or `enforced`.
    pub mode: &'static str,
    /// When the first of its certificates expires, in Unix milliseconds; null if it is open.
    pub certificate_expires_at: Option<u64>,
    /// Connections without TLS since it started; 0 if it is open.
    pub plain_connections: u64,
    /// Requests served without a credential since it started; 0 unless it is permissive.
    pub anonymous_requests: u64,
    /// Whether other machines can use it without a credential: it does not enforce security, and
    /// listens on more than the loopback address.
    pub is_exposed: bool,
}

impl SecurityStatus {
    pub fn of(Backend { guard, config, .. }: &Backend) -> Self {
        let stats = guard.as_ref().map(|guard| guard.security.stats());
        Self {
            mode: config.security.mode().as_str(),
            certificate_expires_at: stats.as_ref().map(|stats| stats.certificate_expires_at.0),
            plain_connections: stats.map_or(0, |stats| stats.plain.total()),
            anonymous_requests: guard.as_deref().map_or(0, Guard::anonymous_requests),
            is_exposed: config.is_exposed(),
        }
    }
}
