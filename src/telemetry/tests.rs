//! Tests of the log format, the filters, and the ids of exported spans.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
};

use opentelemetry::trace::{SpanId as OtelSpanId, TraceId as OtelTraceId};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use serde_json::Value;
use tracing::subscriber::with_default;

use super::{otlp::set_trace_parent, *};
use nomad_core::model::trace::TraceId;

#[derive(Debug, Clone, Default)]
struct Written(Arc<Mutex<Vec<u8>>>);

impl io::Write for Written {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Builds the JSON subscriber of `install` with another writer and exporter.
fn subscriber<W>(
    log: &LogConfig,
    guard: &TelemetryGuard,
    writer: W,
) -> impl Subscriber + Send + Sync + use<W>
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let logged = json_lines("", writer).with_filter(log_filter(&log.level).unwrap()).boxed();
    tracing_subscriber::registry().with(guard.layers(logged))
}

/// Runs `work` under `subscriber`, one test at a time: a callsite first hit while another thread
/// installs a subscriber can cache that subscriber's interest.
fn with_exclusive_subscriber(
    subscriber: impl Subscriber + Send + Sync + 'static,
    work: impl FnOnce(),
) {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    with_default(subscriber, work);
}

/// Returns the lines that `events` logs at `level`, without export.
fn logged_while(level: &str, events: impl FnOnce()) -> Vec<Value> {
    let written = Written::default();
    let writer = written.clone();
    let log = LogConfig { level: level.to_owned(), ..LogConfig::default() };
    let guard = TelemetryGuard::open(&OtlpConfig::default(), "").unwrap();
    with_exclusive_subscriber(subscriber(&log, &guard, move || writer.clone()), events);
    let bytes = written.0.lock().unwrap().clone();
    let text = String::from_utf8(bytes).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn message_span() -> Span {
    tracing::info_span!(target: "nomad::message", "message", actor = "local_store")
}

#[test]
fn json_line_has_top_level_fields() {
    let lines = logged_while("info", || {
        tracing::info!(REST = %"127.0.0.1:8080", ready = true, count = -3, share = f64::NAN, "Node\nrunning");
        tracing::warn!(msg = "mine", level = 1, "it's \"odd\"");
        tracing::event!(target: "log", tracing::Level::WARN, { log.target = "fjall::db", log.line = 853 }, "from a library");
        tracing::debug!("not wanted");
    });
    let [first, second, third] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(first["msg"], "Node\nrunning");
    assert_eq!((&first["level"], &first["target"]), (&"INFO".into(), &module_path!().into()));
    assert_eq!((&first["REST"], &first["ready"]), (&"127.0.0.1:8080".into(), &true.into()));
    assert_eq!((&first["count"], &first["share"]), (&(-3).into(), &Value::Null));
    assert!(humantime::parse_rfc3339(first["timestamp"].as_str().unwrap()).is_ok(), "{first}");
    assert_eq!(second["msg"], "it's \"odd\"");
    assert_eq!((&second["msg_"], &second["level_"]), (&"mine".into(), &1.into()));
    assert_eq!((&third["target"], third.get("log.line")), (&"fjall::db".into(), None));
}

#[test]
fn needless_engine_warnings_are_logged_only_when_the_engine_is_named() {
    let log = || {
        tracing::warn!(target: "lsm_tree::compaction::worker", "declined");
        tracing::warn!(target: "lsm_tree::tree", "small cache");
        tracing::error!(target: "lsm_tree::compaction::worker", "failed");
    };
    assert_eq!(logged_while("info", log).len(), 1);
    assert_eq!(logged_while("info,lsm_tree=warn", log).len(), 3);
}

#[test]
fn message_span_is_enabled_only_when_named() {
    for (level, wanted) in [
        ("info", false),
        ("trace", false),
        ("warn,nomad=debug", false),
        ("info,nomad::message=info", true),
    ] {
        let lines = logged_while(level, || {
            let span = message_span();
            assert_eq!(span.is_disabled(), !wanted, "{level}");
            span.in_scope(|| tracing::error!("inside"));
        });
        let span = if wanted { serde_json::json!({"actor": "local_store"}) } else { Value::Null };
        assert_eq!(lines[0]["span"], span, "{level}");
    }
}

#[test]
fn library_logs_pass_from_warn_up() {
    let speak = || {
        tracing::info!(target: "ractor", "chatter");
        tracing::warn!(target: "ractor::actor", "trouble");
    };
    let logged_messages = |level| -> Vec<Value> {
        logged_while(level, speak).iter().map(|line| line["msg"].clone()).collect()
    };
    assert_eq!(logged_messages("trace"), ["trouble"]);
    assert_eq!(logged_messages("error"), [""; 0]);
    assert_eq!(logged_messages("info,ractor=info"), ["chatter", "trouble"]);
}

#[test]
fn log_level_changes_at_runtime() {
    let written = Written::default();
    let writer = written.clone();
    let (filter, switch) = LevelSwitch::new("info").unwrap();
    let lines = json_lines("edge-1", move || writer.clone()).with_filter(filter);
    with_exclusive_subscriber(tracing_subscriber::registry().with(lines), || {
        let speak = |text| tracing::debug!("{text}");
        speak("first");
        switch.set("info,nomad_telemetry=debug").unwrap();
        speak("second");
        let refused = switch.set("inof").unwrap_err();
        assert!(refused.to_string().contains("inof"), "{refused}");
        speak("third");
        switch.set("warn").unwrap();
        speak("fourth");
    });
    let text = String::from_utf8(written.0.lock().unwrap().clone()).unwrap();
    let logged_messages =
        ["first", "second", "third", "fourth"].map(|needle| text.contains(needle));
    assert_eq!(logged_messages, [false, true, true, false], "{text}");
    assert!(text.lines().all(|line| line.contains(r#""nodeName":"edge-1""#)), "{text}");
}

#[test]
fn invalid_filter_is_named_in_error() {
    let log = LogConfig { level: "nomad=loud".to_owned(), ..LogConfig::default() };
    let error = log_filter::<tracing_subscriber::Registry>(&log.level).err().unwrap();
    assert!(error.to_string().contains("nomad=loud"), "{error}");
}

#[derive(Debug, Clone, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    async fn export(&self, batch: Vec<SpanData>) -> opentelemetry_sdk::error::OTelSdkResult {
        self.0.lock().unwrap().extend(batch);
        Ok(())
    }
}

/// Returns the spans exported during `work`, sorted by id.
async fn exported_while(ratio: f64, work: impl FnOnce()) -> Vec<SpanData> {
    let exported = Exported::default();
    let guard = TelemetryGuard::with_exporter(exported.clone(), ratio, "");
    with_exclusive_subscriber(subscriber(&LogConfig::default(), &guard, io::sink), work);
    guard.flush().await;
    let mut spans = exported.0.lock().unwrap().clone();
    spans.sort_by_key(|span| u64::from_be_bytes(span.span_context.span_id().to_bytes()));
    spans
}

fn context(trace: u128, span: u64, sampled: bool) -> TraceContext {
    TraceContext { trace: TraceId(trace), span: SpanId(span), sampled, ..TraceContext::default() }
}

#[tokio::test]
async fn span_is_exported_with_request_ids() {
    let spans = exported_while(1.0, || {
        let first = message_span();
        set_trace_parent(&first, context(7, 0, false), SpanId(11));
        first.in_scope(|| tracing::info!("inside"));
        let second = message_span();
        set_trace_parent(&second, context(7, 11, false), SpanId(12));
        drop(tracing::info_span!(target: "hyper", "not ours"));
    })
    .await;
    let [first, second] = &spans[..] else { panic!("{spans:?}") };
    for (span, own, parent) in [(first, 11, 0), (second, 12, 11)] {
        assert_eq!(span.span_context.trace_id(), OtelTraceId::from(7));
        assert_eq!(span.span_context.span_id(), OtelSpanId::from(own));
        assert_eq!(span.parent_span_id, OtelSpanId::from(parent));
    }
}

#[tokio::test]
async fn zero_ratio_exports_only_caller_sampled_traces() {
    let spans = exported_while(0.0, || {
        for (trace, parent, sampled) in [(1, 5, false), (2, 5, true), (3, 0, false)] {
            let span = message_span();
            set_trace_parent(&span, context(trace, parent, sampled), SpanId(0));
        }
    })
    .await;
    let traces: Vec<_> = spans.iter().map(|span| span.span_context.trace_id()).collect();
    assert_eq!(traces, [OtelTraceId::from(2)]);
}
