//! Logging and span export: the subscriber that the CLI installs, and the attachment of message
//! spans to request traces.
//!
//! This crate depends only on `config` and `core`, so that every other crate can use it. There are
//! two independent filters: `log.level` selects what is logged, and all of nomad's spans are
//! exported if `otlp.endpoint` is set. By default neither enables message spans, which then cost
//! almost nothing.

mod json;
mod level;
#[cfg_attr(not(feature = "otlp"), path = "no_otlp.rs")]
mod otlp;

use std::{
    io::{IsTerminal as _, Write as _, stderr, stdout},
    panic::PanicHookInfo,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use tracing::{Level, Metadata, Span, Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    EnvFilter, Layer,
    filter::{FilterExt as _, ParseError, filter_fn},
    fmt::{MakeWriter, format::JsonFields},
    layer::{Filter, SubscriberExt as _},
    registry::LookupSpan,
    util::TryInitError,
};

use self::level::LevelSwitch;
pub use self::{
    level::{LogLevelError, log_level, set_log_level},
    otlp::TelemetryGuard,
};
use nomad_config::{LogConfig, LogFormat, OtlpConfig};
use nomad_core::model::trace::{SpanId, TraceContext};

/// Target of the spans in which messages are handled.
const MESSAGE_TARGET: &str = "nomad::message";
/// Target of the log line for a panic.
const PANIC_TARGET: &str = "nomad::panic";
/// Libraries that are too verbose at INFO.
const NOISY_TARGETS: [&str; 4] = ["ractor", "fjall", "lsm_tree", "libp2p"];
/// Warns about an empty network, which is normal.
const KADEMLIA_TARGET: &str = "libp2p_kad";
/// Warnings that need no action. The first target asks for a bug report whenever tables to merge are busy; the store tries
/// again. The second asks for a cache that can hold whole filter blocks; the store pins or partitions those.
const ENGINE_TARGETS: [&str; 2] = ["lsm_tree::compaction::worker", "lsm_tree::tree"];
/// Logs an error twice a second for an unresponsive member. nomad logs the relevant events itself.
const RAFT_TARGET: &str = "openraft";
/// Logs the contents of WebSocket frames, which may hold tokens.
const WEBSOCKET_TARGET: &str = "tungstenite";

/// Whether spans are exported. Only then is attaching a span to a trace worth its cost.
static EXPORTING: AtomicBool = AtomicBool::new(false);

/// An error in setting up logging or span export.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// `log.level` is not a valid filter.
    #[error(
        "log.level {level:?} is not a log filter: {source}; write a level such as info, or info,nomad=debug"
    )]
    Filter {
        /// The configured value.
        level: String,
        /// The parse error.
        source: ParseError,
    },
    /// An endpoint is set, but the build has no exporter.
    #[cfg(not(feature = "otlp"))]
    #[error(
        "otlp.endpoint is {0}, but this build cannot export traces; unset it, or build with the feature `otlp`"
    )]
    NoExporter(String),
    /// The exporter rejected its settings.
    #[cfg(feature = "otlp")]
    #[error("traces cannot be exported to otlp.endpoint {endpoint}: {source}")]
    Export {
        /// The configured endpoint.
        endpoint: String,
        /// The exporter's error.
        source: opentelemetry_otlp::ExporterBuildError,
    },
    /// The process already has a global subscriber.
    #[error("this process already has a log subscriber: {0}")]
    Taken(#[from] TryInitError),
}

/// Installs logging to standard output and, if an endpoint is set, span export. Both include the
/// node's name, if any. Panics are then logged as one line.
///
/// With an endpoint, this must be called inside a tokio runtime.
///
/// # Errors
/// A setting is invalid, or a subscriber is already installed.
pub fn install(
    log: &LogConfig,
    otlp: &OtlpConfig,
    name: Option<&str>,
) -> Result<TelemetryGuard, TelemetryError> {
    use tracing_subscriber::util::SubscriberInitExt as _;

    let name = name.unwrap_or_default();
    let guard = TelemetryGuard::open(otlp, name)?;
    let is_terminal = stdout().is_terminal();
    let is_text = match log.format {
        LogFormat::Auto => is_terminal,
        LogFormat::Text => true,
        LogFormat::Json => false,
    };
    let (filter, switch) = LevelSwitch::new(&log.level)?;
    let lines = match is_text {
        true => text_lines(is_terminal && std::env::var_os("NO_COLOR").is_none()).boxed(),
        false => json_lines(name, stdout).boxed(),
    };
    let log_filter = lines.with_filter(filter).boxed();
    tracing_subscriber::registry().with(guard.layers(log_filter)).try_init()?;
    switch.install();
    EXPORTING.store(guard.exports(), Relaxed);
    std::panic::set_hook(Box::new(log_panic));
    Ok(guard)
}

fn text_lines<S>(is_coloured: bool) -> impl Layer<S> + Send + Sync
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    tracing_subscriber::fmt::layer().with_ansi(is_coloured).log_internal_errors(false)
}

fn json_lines<S, W>(name: &str, writer: W) -> impl Layer<S> + Send + Sync
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    tracing_subscriber::fmt::layer()
        .fmt_fields(JsonFields::new())
        .event_format(json::JsonLines { name: name.to_owned() })
        .with_writer(writer)
        // A closed log pipe must not stop the node.
        .log_internal_errors(false)
}

/// Builds the filter for `log.level`, suppressing message spans and noisy libraries unless it names
/// them.
fn log_filter<S>(level: &str) -> Result<impl Filter<S> + use<S> + 'static, TelemetryError>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let wanted = EnvFilter::try_new(level)
        .map_err(|source| TelemetryError::Filter { level: level.to_owned(), source })?;
    let names_messages = level.contains(MESSAGE_TARGET);
    let (names_kademlia, names_raft) =
        (level.contains(KADEMLIA_TARGET), level.contains(RAFT_TARGET));
    let names_engine = level.contains("lsm_tree");
    let hushed: Vec<_> = NOISY_TARGETS.into_iter().filter(|name| !level.contains(name)).collect();
    let quiet = move |metadata: &Metadata<'_>| {
        let target = metadata.target();
        match target == MESSAGE_TARGET {
            true => names_messages,
            false if target.starts_with(WEBSOCKET_TARGET) => *metadata.level() <= Level::INFO,
            false if target.starts_with(RAFT_TARGET) => names_raft,
            false if target.starts_with(KADEMLIA_TARGET) && *metadata.level() == Level::WARN => {
                names_kademlia
            }
            false if ENGINE_TARGETS.contains(&target) && *metadata.level() == Level::WARN => {
                names_engine
            }
            false => {
                *metadata.level() <= LevelFilter::WARN
                    || !hushed.iter().any(|name| target.starts_with(name))
            }
        }
    };
    // Hint all levels, so that the hint of the `EnvFilter` decides.
    let quiet = filter_fn(quiet).with_max_level_hint(LevelFilter::TRACE);
    Ok(wanted.and(quiet))
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let text = panic.payload_as_str().unwrap_or("a non-string payload");
    let location = panic.location().map(ToString::to_string).unwrap_or_default();
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    if tracing::enabled!(target: PANIC_TARGET, tracing::Level::ERROR) {
        tracing::error!(target: PANIC_TARGET, place = location, thread, "panicked: {text}");
    } else {
        // A panic is reported even if logging is off.
        let _ = writeln!(stderr(), "thread {thread} panicked at {location}: {text}");
    }
}

/// Attaches `span`, which must not have been entered yet, to the request in `cx` if spans are
/// exported.
///
/// Its trace id is the request id, its parent is the span in `cx`, and its span id is `own`, which
/// the steps that it causes use as their parent.
#[must_use]
pub fn attach_to_trace(span: Span, cx: TraceContext, own: SpanId) -> Span {
    if EXPORTING.load(Relaxed) && !span.is_disabled() {
        otlp::set_trace_parent(&span, cx, own);
    }
    span
}

#[cfg(test)]
#[cfg(feature = "otlp")]
mod tests;
