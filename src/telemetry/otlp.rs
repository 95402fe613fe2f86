//! Span export over OTLP/gRPC: exporter, sampling and span ids.

use std::{
    cell::Cell,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use opentelemetry::{
    KeyValue,
    trace::{
        SpanContext, SpanId as OtelSpanId, TraceContextExt as _, TraceFlags,
        TraceId as OtelTraceId, TraceState, TracerProvider as _,
    },
};
use opentelemetry_otlp::WithExportConfig as _;
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{
        IdGenerator, ParentBasedSampler, RandomIdGenerator, Sampler, SdkTracerProvider, SpanData,
        SpanExporter,
    },
};
use tracing::{Metadata, Span, Subscriber, info, level_filters::LevelFilter, warn};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::{
    Layer,
    filter::{FilterFn, filter_fn},
    registry::LookupSpan,
};

use super::TelemetryError;
use nomad_config::OtlpConfig;
use nomad_core::model::trace::{SpanId, TraceContext, TraceId};

/// How long shutdown waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Holds the exporter, if there is one. Flush it before the process ends.
#[derive(Debug, Clone)]
#[must_use = "spans that are not flushed are lost"]
pub struct TelemetryGuard(Option<SdkTracerProvider>);

impl TelemetryGuard {
    /// Opens the configured exporter, if any.
    pub(super) fn open(otlp: &OtlpConfig, name: &str) -> Result<Self, TelemetryError> {
        let Some(endpoint) = &otlp.endpoint else { return Ok(Self(None)) };
        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_endpoint(endpoint)
            .build()
            .map_err(|source| TelemetryError::Export { endpoint: endpoint.clone(), source })?;
        Ok(Self::with_exporter(exporter, otlp.sample_ratio, name))
    }

    /// Exports in batches through `exporter`.
    pub(super) fn with_exporter(
        exporter: impl SpanExporter + 'static,
        ratio: f64,
        name: &str,
    ) -> Self {
        let by_id = || Sampler::TraceIdRatioBased(ratio);
        // A request that started on this node also has a remote parent: the step that sent the
        // message. Sampling by trace id treats all its steps alike; only a caller's decision to
        // sample takes precedence.
        let sampler = ParentBasedSampler::new(by_id()).with_remote_parent_not_sampled(by_id());
        let mut resource = Resource::builder().with_service_name("nomad");
        if !name.is_empty() {
            let name = KeyValue::new("service.instance.id", name.to_owned());
            resource = resource.with_attribute(name);
        }
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(FailureLoggingExporter {
                exporter,
                is_failing: AtomicBool::new(false),
            })
            .with_sampler(sampler)
            .with_id_generator(PresetIdGenerator::default())
            .with_resource(resource.build())
            .build();
        Self(Some(provider))
    }

    /// Returns whether spans are exported.
    pub(super) fn exports(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the log layer and, with an exporter, the export layer. An `Option` layer would not
    /// do: `None` has no filter, and so would enable every span.
    pub(super) fn layers<S>(
        &self,
        log: Box<dyn Layer<S> + Send + Sync>,
    ) -> Vec<Box<dyn Layer<S> + Send + Sync>>
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        let mut layers = vec![log];
        if let Some(provider) = &self.0 {
            let exporting = tracing_opentelemetry::layer()
                .with_tracer(provider.tracer("nomad"))
                .with_threads(false)
                .with_location(false);
            layers.push(exporting.with_filter(export_filter()).boxed());
        }
        layers
    }

    /// Exports the pending spans, waiting a few seconds at most, and shuts the exporter down.
    pub async fn flush(self) {
        let Some(provider) = self.0 else { return };
        // Shutdown blocks on a thread that needs the runtime, so it must not run on a runtime
        // thread.
        let flushed =
            tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT))
                .await;
        match flushed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(%error, "the last spans were not exported"),
            Err(error) => warn!(%error, "the last spans were not exported"),
        }
    }
}

/// Selects nomad's own spans and events for export.
fn export_filter() -> FilterFn {
    let ours = |metadata: &Metadata<'_>| {
        let target = metadata.target();
        (target == "nomad" || target.starts_with("nomad::"))
            && *metadata.level() <= LevelFilter::INFO
    };
    filter_fn(ours as fn(&Metadata<'_>) -> bool).with_max_level_hint(LevelFilter::INFO)
}

/// Gives `span` the trace and the parent in `cx`, and the id `own`.
pub(super) fn set_trace_parent(span: &Span, cx: TraceContext, own: SpanId) {
    let flags = if cx.sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    let parent = SpanContext::new(
        OtelTraceId::from(cx.trace.0),
        OtelSpanId::from(cx.span.0),
        flags,
        true,
        TraceState::default(),
    );
    let mut context = opentelemetry::Context::new();
    if parent.is_valid() {
        context = context.with_remote_span_context(parent);
    }
    with_span_ids(cx.trace, own, || {
        // This fails for a span that the export layer does not track, which needs no parent.
        if span.set_parent(context).is_ok() {
            // Starts the span, which assigns its ids.
            let _ = span.context();
        }
    });
}

/// An exporter that logs when exports start to fail and when they recover; the library logs
/// neither.
#[derive(Debug)]
struct FailureLoggingExporter<E> {
    exporter: E,
    is_failing: AtomicBool,
}

impl<E: SpanExporter> SpanExporter for FailureLoggingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let exported = self.exporter.export(batch).await;
        let was_failing = self.is_failing.swap(exported.is_err(), Relaxed);
        match &exported {
            Err(error) if !was_failing => warn!(%error, "spans are lost: they cannot be exported"),
            Ok(()) if was_failing => info!("spans are exported again"),
            _ => {}
        }
        exported
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

thread_local! {
    /// The ids for the next span started on this thread.
    static NEXT: Cell<Option<(TraceId, SpanId)>> = const { Cell::new(None) };
}

/// Assigns these ids to the span started by `start`.
fn with_span_ids(trace: TraceId, own: SpanId, start: impl FnOnce()) {
    NEXT.set(Some((trace, own)));
    start();
    NEXT.set(None);
}

/// Uses the ids preset by [`with_span_ids`], and random ones for spans outside any request.
#[derive(Debug, Default)]
struct PresetIdGenerator(RandomIdGenerator);

impl IdGenerator for PresetIdGenerator {
    fn new_trace_id(&self) -> OtelTraceId {
        match NEXT.get() {
            Some((trace, _)) if trace.0 != 0 => OtelTraceId::from(trace.0),
            _ => self.0.new_trace_id(),
        }
    }

    fn new_span_id(&self) -> OtelSpanId {
        match NEXT.get() {
            Some((_, own)) if own.0 != 0 => OtelSpanId::from(own.0),
            _ => self.0.new_span_id(),
        }
    }
}
