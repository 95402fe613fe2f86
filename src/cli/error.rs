//! CLI errors and their exit codes. Each message names the value and the remedy.

use std::{io, path::PathBuf, process::ExitCode, time::Duration};

use http::StatusCode;

use super::{
    bench::{BenchError, RestBase},
    client::CliRefusal,
    files::FileError,
    security::SecurityCommandError,
};
use crate::{client::credentials::CredentialError, output::format::one_line};
use nomad_config::ConfigErrors;
use nomad_core::model::trace::TraceId;

/// Any error without a more specific code.
const FAILED: u8 = 1;
/// Invalid command line or configuration.
const USAGE: u8 = 2;
/// Not found, or a precondition failed.
const PRECONDITION_FAILED: u8 = 3;
/// No node is reachable, or it is temporarily unavailable.
const UNAVAILABLE: u8 = 4;

#[derive(Debug, thiserror::Error)]
pub(super) enum CliError {
    /// No node was specified, and none runs locally.
    #[error(
        "no node runs in {}: start one with nomad start, or name one with --url http://HOST:PORT (or NOMAD_URL) or --data-dir DIR", .dir.display()
    )]
    NoNode { dir: PathBuf },
    /// No node runs in the specified data directory.
    #[error(
        "no node runs with the data directory {}: {reason}; start one with nomad start --data-dir, or name one with --url http://HOST:PORT", .dir.display()
    )]
    NoNodeIn { dir: PathBuf, reason: String },
    /// `NOMAD_URL` is not a valid URL.
    #[error("environment variable NOMAD_URL: {0}")]
    BadUrl(super::bench::PlanError),
    /// A part of the request cannot be sent.
    #[error("{what} cannot be part of a request: {reason}")]
    InvalidRequest { what: &'static str, reason: String },
    /// A flag's value does not fit the other flags or the present time.
    #[error("{flag} {reason}")]
    BadFlag { flag: &'static str, reason: String },
    /// A signal has ended `nomad history export`.
    #[error("the export was interrupted; its file is as it was before")]
    ExportInterrupted,
    /// The connection to the node failed.
    #[error("no response from the node at {url}: {reason}; check that it runs there")]
    Connection { url: RestBase, reason: String },
    /// The TLS handshake failed, and will fail again.
    #[error("no secure connection to the node at {url}: {}", one_line(.reason))]
    Tls { url: RestBase, reason: String },
    /// A token, an authority or a certificate cannot be used.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// `nomad network` or `nomad token` failed.
    #[error(transparent)]
    Security(#[from] SecurityCommandError),
    /// `nomad import` or `nomad export` failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The request timed out; its outcome is unknown.
    #[error(
        "no response from the node at {url} within {}; the outcome is unknown; --timeout allows more time",
        humantime::format_duration(*.waited)
    )]
    Timeout { url: RestBase, waited: Duration },
    /// No attempt at a transaction has shown whether it was committed.
    #[error(
        "{cause}. The transaction may have been committed: repeat the command with --request-id {key}, and it commits at most once"
    )]
    OutcomeUnknown { key: TraceId, cause: Box<CliError> },
    /// The response is not from a nomad node.
    #[error("the response from {url} is not that of a nomad node: {reason}; check the address")]
    UnexpectedResponse { url: String, reason: String },
    /// The node returned an error.
    #[error("cannot {what}: {refused}{hint}")]
    Refused {
        /// The attempted action.
        what: String,
        refused: Box<CliRefusal>,
        /// Suggested alternative; empty or begins with `; `.
        hint: &'static str,
    },
    /// The stream of a watch has ended.
    #[error("the stream of the watch has ended: {reason}")]
    WatchEnded { reason: String },
    /// Some of several objects were not found; each has already been reported.
    #[error("{missing} of {count} objects are not there")]
    SomeMissing { missing: usize, count: usize },
    /// Some of several objects do not meet `--if`; each has already been reported.
    #[error("{unmatched} of {count} objects are not there or do not meet the condition")]
    SomeUnmatched { unmatched: usize, count: usize },
    /// No object with a prefix meets `--if`.
    #[error("no object whose id begins with {prefix:?} meets the condition")]
    NoneMatching { prefix: String },
    /// A prefix matches no object.
    #[error("there is no object whose id begins with {prefix:?}")]
    NoneSelected { prefix: String },
    /// A prefix matches more objects than one command handles.
    #[error("the ids of more than {max} objects begin with {prefix:?}; give a longer prefix")]
    TooManySelected { prefix: String, max: usize },
    /// The object has no home in any group.
    #[error("there is no object {id:?}")]
    NoObject { id: String },
    /// The user did not confirm the deletion.
    #[error("nothing was deleted: not confirmed; --yes skips the confirmation")]
    NotConfirmed,
    /// The user did not confirm that the group is lost.
    #[error("the group was not declared lost: not confirmed; --yes skips the confirmation")]
    NotAdopted,
    #[error("the group is not recovered: {reason}")]
    NotRecovered { reason: String },
    #[error("the node is not reset: {reason}")]
    NotReset { reason: String },
    #[error(
        "{what} goes on after {}: {reason}; nomad status shows the progress, --within waits longer",
        humantime::format_duration(*.within)
    )]
    NotFinished { what: &'static str, within: Duration, reason: String },
    #[error("no group has a member {name:?}; nomad groups lists them")]
    NoSuchNode { name: String },
    #[error(
        "{node} advertises {address}, but from this machine that leads to another node; give --url \
         an address that reaches it"
    )]
    OtherNode { node: String, address: String },
    #[error("several nodes are named {name:?}; give the id that nomad groups shows")]
    AmbiguousNode { name: String },
    /// There is no such entry in the lost-and-found.
    #[error("there is no {key:?} in the lost-and-found; nomad lost list shows what is there")]
    NotFound { key: String },
    /// `--if-version` was given with several ids.
    #[error("--if-version applies to one object; delete the others separately")]
    VersionWithMultipleIds,
    /// Capture filters were given without `--limit`.
    #[error("a capture needs --limit, the number of steps to record")]
    CaptureWithoutLimit,
    /// No value is given.
    #[error("no value: give it as an argument, with --file FILE, or on standard input")]
    NoValue,
    /// A transaction is given no operations.
    #[error("no operations: give them as arguments, with --file FILE, or on standard input")]
    NoOperations,
    /// The value cannot be read.
    #[error("cannot read the value from {from}: {source}")]
    Input {
        /// File or standard input.
        from: String,
        source: io::Error,
    },
    /// The value exceeds the largest size that a node can accept.
    #[error("the value in {from} has more than {bytes_max} bytes, the most that any node accepts")]
    TooLarge {
        /// File or standard input.
        from: String,
        bytes_max: u64,
    },
    /// The output cannot be written.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] io::Error),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The load run failed.
    #[error(transparent)]
    Bench(#[from] BenchError),
    /// Every request of the load run failed.
    #[error("not one request succeeded")]
    BenchAllFailed,
    /// The node has not left within `--within`.
    #[error(
        "the node has not left {group} within {}; it is still leaving: nomad status shows the progress, --within waits longer",
        humantime::format_duration(*.within)
    )]
    StillLeaving { group: String, within: Duration },
    #[error(
        "{name} is still a member of {group} after {}; the removal may still complete: nomad status shows the progress, --within waits longer",
        humantime::format_duration(*.within)
    )]
    StillMember { name: String, group: String, within: Duration },
    /// The node has refused to leave until `--within` was over.
    #[error("the node has not left {group} within {}: {reason}", humantime::format_duration(*.within))]
    NotLeft { group: String, within: Duration, reason: String },
    #[error(
        "the snapshot's world ({saved}) does not fit this network's ({own}); start the nodes with \
         that node.world, or give --ignore-world"
    )]
    OtherWorld { saved: String, own: String },
    #[error(transparent)]
    Chain(#[from] crate::snapshot::ChainError),
    /// The snapshot is malformed or truncated.
    #[error("the snapshot cannot be read at line {line}: {reason}")]
    BadSnapshot {
        /// One-based line number.
        line: u64,
        reason: String,
    },
    /// The polygon file is missing, too large or malformed.
    #[error("the polygon in {file} cannot be read: {reason}")]
    BadPolygon { file: String, reason: String },
    /// The repair has not finished within `--within`.
    #[error(
        "the repair has not finished within {}; it continues: nomad status shows the progress, --within waits longer",
        humantime::format_duration(*.within)
    )]
    StillRepairing { within: Duration },
    /// `nomad history purge` cannot complete its compaction.
    #[error(
        "erased and hidden positions may still be on the disks: {reason}. Then run the command again"
    )]
    Uncompacted { reason: String },
    /// `nomad forget` has not reached all nodes.
    #[error("data of {id:?} may still be stored: {reason}. Then run the command again")]
    NotForgotten { id: String, reason: String },
    /// `nomad dev` was asked for zero nodes.
    #[error("--peers 0 and --super-peers 0 make a network of no nodes")]
    NoNodes,
    /// `nomad dev --demo` in a build without the web pages.
    #[error("--demo needs the web pages, which this build lacks; build with the feature `web`")]
    NoWebPages,
    /// `nomad dev` was asked for too many nodes.
    #[error("a network of {count} nodes is more than the {max} that run in one process")]
    TooManyNodes { count: u32, max: u32 },
    /// A node of `nomad dev` failed to start.
    #[error("node {index} of the network does not start: {reason}")]
    DevNodeStart { index: usize, reason: String },
    /// A directory cannot be created.
    #[error("cannot make the directory {}: {source}", .dir.display())]
    Directory { dir: PathBuf, source: io::Error },
    /// Process setup failed.
    #[error("cannot {what}: {reason}")]
    Setup {
        /// Completes "cannot ..".
        what: &'static str,
        reason: String,
    },
}

impl CliError {
    /// Returns a mapper to a setup error; `what` completes "cannot ..".
    pub(super) fn setup<E: std::fmt::Display>(what: &'static str) -> impl Fn(E) -> Self {
        move |error| Self::Setup { what, reason: error.to_string() }
    }

    /// The exit code; `nomad --help` lists the codes.
    pub(super) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::BadUrl(_)
            | Self::BadFlag { .. }
            | Self::CaptureWithoutLimit
            | Self::VersionWithMultipleIds
            | Self::NoValue
            | Self::NoOperations
            | Self::NoNodes
            | Self::NoWebPages
            | Self::TooManyNodes { .. }
            | Self::Credentials(_)
            | Self::Config(_) => USAGE,
            Self::Security(error) if error.is_usage() => USAGE,
            Self::SomeMissing { .. }
            | Self::SomeUnmatched { .. }
            | Self::NoneMatching { .. }
            | Self::NoneSelected { .. }
            | Self::NoObject { .. }
            | Self::NotFound { .. } => PRECONDITION_FAILED,
            Self::OutcomeUnknown { .. } => UNAVAILABLE,
            _ if self.is_unreachable() => UNAVAILABLE,
            Self::Refused { refused, .. } => match refused.status {
                StatusCode::NOT_FOUND | StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => {
                    PRECONDITION_FAILED
                }
                _ if refused.is_transient() => UNAVAILABLE,
                _ => FAILED,
            },
            Self::Bench(error) => error.exit_code(),
            _ => FAILED,
        })
    }

    /// Whether no node was found, or the connection to it has failed or ended.
    pub(super) fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::NoNode { .. }
                | Self::NoNodeIn { .. }
                | Self::Connection { .. }
                | Self::Timeout { .. }
                | Self::WatchEnded { .. }
        )
    }

    /// Whether a retry may succeed.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Refused { refused, .. } if refused.is_transient())
    }

    /// Whether the request may have taken effect, or may still do so.
    pub(super) fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Timeout { .. })
            || matches!(self, Self::Refused { refused, .. } if refused.status == StatusCode::GATEWAY_TIMEOUT)
    }

    /// Whether the node returned 403.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { refused, .. } if refused.status == StatusCode::FORBIDDEN)
    }

    /// Whether the node returned 404.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { refused, .. } if refused.status == StatusCode::NOT_FOUND)
    }

    /// Whether the node returned 412.
    pub(super) fn is_precondition_failed(&self) -> bool {
        matches!(self, Self::Refused { refused, .. } if refused.status == StatusCode::PRECONDITION_FAILED)
    }

    /// Whether the reader of the output has gone, which is not a failure: `nomad trace | head -1`.
    pub(super) fn is_broken_pipe(&self) -> bool {
        let error = match self {
            Self::Output(error) | Self::Bench(BenchError::Output(error)) => error,
            _ => return false,
        };
        error.kind() == io::ErrorKind::BrokenPipe
    }
}
