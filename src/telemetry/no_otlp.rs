//! Replaces `otlp.rs` in a build without the feature `otlp`: an endpoint is an error.

use tracing::Span;

use super::TelemetryError;
use nomad_config::OtlpConfig;
use nomad_core::model::trace::{SpanId, TraceContext};

/// Holds no exporter.
#[derive(Debug, Clone)]
pub struct TelemetryGuard(());

impl TelemetryGuard {
    pub(super) fn open(otlp: &OtlpConfig, _name: &str) -> Result<Self, TelemetryError> {
        match &otlp.endpoint {
            Some(endpoint) => Err(TelemetryError::NoExporter(endpoint.clone())),
            None => Ok(Self(())),
        }
    }

    pub(super) fn exports(&self) -> bool {
        false
    }

    pub(super) fn layers<L>(&self, log: L) -> L {
        log
    }

    /// Returns at once.
    pub async fn flush(self) {}
}

pub(super) fn set_trace_parent(_span: &Span, _cx: TraceContext, _own: SpanId) {}
