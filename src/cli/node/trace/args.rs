//! The flags and help of `nomad trace`.

use clap::{Args, Subcommand};

use crate::args::{ConnectionArgs, Output};

pub(crate) const TRACE_HELP: &str = "\
Examples:
  nomad trace --limit 20
  nomad trace --object item:99
  nomad trace --request 4bf92f3577b34da6a3ce929d0e0e4736
  nomad trace --actor replica_writer-0 --follow
  nomad trace capture --limit 100 --object item:99

Shows client requests; --all adds the nodes' background work. A step is one message handled by an actor.
--limit counts steps, so the oldest request shown may be incomplete. A step must match all filters.";

pub(crate) const TRACE_CAPTURE_HELP: &str = "\
Examples:
  nomad trace capture --limit 100                     start
  nomad trace capture --limit 100 --object item:99    start, for this object only
  nomad trace capture                                 show the captured steps
  nomad trace capture --stop                          stop and discard

The node must allow it: debug.allowCapture: true, or DEBUG_ALLOWCAPTURE=true.";

/// `nomad trace`.
#[derive(Debug, Args)]
pub(crate) struct TraceArgs {
    #[command(subcommand)]
    pub command: Option<TraceCommand>,
    #[command(flatten)]
    pub only: TraceFilter,
    /// Maximum number of steps to show, counted from the newest
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
    /// Keep printing new steps until interrupted
    #[arg(long)]
    pub follow: bool,
    /// Output format: text = one tree per request; json = one document, or one record per line with
    /// --follow
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Filters on trace steps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(crate) struct TraceFilter {
    /// Only requests that concern this object
    #[arg(long, value_name = "ID")]
    pub object: Option<String>,
    /// Only this request, identified by the Nomad-Request-Id header of its response
    #[arg(long, value_name = "ID")]
    pub request: Option<String>,
    /// Only steps from or to this actor
    #[arg(long, value_name = "NAME")]
    pub actor: Option<String>,
    /// Include background work such as timer ticks, not only client requests
    #[arg(long)]
    pub all: bool,
}

/// `nomad trace ..`.
#[derive(Debug, Subcommand)]
pub(crate) enum TraceCommand {
    /// Start, show or stop a capture of the next steps with their message contents
    #[command(after_help = TRACE_CAPTURE_HELP)]
    Capture(CaptureArgs),
}

/// `nomad trace capture`.
#[derive(Debug, Args)]
pub(crate) struct CaptureArgs {
    /// Start a capture of this many steps, replacing an earlier one that is complete
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: Option<u32>,
    /// Stop the capture and discard it
    #[arg(long, conflicts_with = "limit")]
    pub stop: bool,
    #[command(flatten)]
    pub only: TraceFilter,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}
