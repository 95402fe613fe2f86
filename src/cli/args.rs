//! Commands and flags, as clap reads them. What they mean together is checked where they are used.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgGroup, Args, Parser, Subcommand, ValueEnum,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser},
};
use clap_complete::Shell;
use http::HeaderValue;

use super::{
    bench::{BenchArgs, RestBase},
    help,
    world::PointArg,
};
use nomad_core::{
    group::{RetrievalMode, StorageMode},
    model::position::Spot,
};

/// A geo-spatial peer-to-peer object store.
#[derive(Debug, Parser)]
#[command(name = "nomad", version, disable_help_subcommand = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run a node until it is told to stop
    #[command(after_help = help::START)]
    Start(StartArgs),
    /// Run a whole network on this machine until it is told to stop
    #[command(after_help = help::DEV)]
    Dev(DevArgs),
    /// Check and show configuration
    #[command(after_help = help::CONFIG)]
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Create an object
    #[command(after_help = help::PUT)]
    Put(PutArgs),
    /// Print the values of objects
    #[command(after_help = help::GET)]
    Get(GetArgs),
    /// List objects, without their values
    #[command(after_help = help::LIST)]
    List(ListArgs),
    /// Replace an object that exists
    #[command(after_help = help::UPDATE)]
    Update(UpdateArgs),
    /// Delete objects
    #[command(after_help = help::DELETE)]
    Delete(DeleteArgs),
    /// Show a node: its place, its group, its store
    #[command(after_help = help::STATUS)]
    Status(StatusArgs),
    /// Show in which group an object lives, and which nodes know
    #[command(after_help = help::LOCATE)]
    Locate(LocateArgs),
    /// List the objects near a point, nearest first
    #[command(after_help = help::NEARBY)]
    Nearby(NearbyArgs),
    /// List the objects in an area
    #[command(after_help = help::WITHIN)]
    Within(WithinArgs),
    /// Move an object to another place in the world; its value and its version stay
    #[command(after_help = help::MOVE)]
    Move(MoveArgs),
    /// Have an object live in another group from now on
    #[command(after_help = help::MOVE_HOME)]
    MoveHome(MoveHomeArgs),
    /// Declare a group lost for good, so that others take its objects over
    #[command(after_help = help::ADOPT)]
    Adopt(AdoptArgs),
    /// Show, take back or drop values that had to go because others stay
    #[command(after_help = help::LOST)]
    Lost {
        #[command(subcommand)]
        command: LostCommand,
    },
    /// Take a node out of its group
    #[command(after_help = help::LEAVE)]
    Leave(LeaveArgs),
    /// Show the world: the cell of each group, and who stands in it
    #[command(after_help = help::WORLD)]
    World(ShowArgs),
    /// Show where a node stands, or have it stand elsewhere
    #[command(after_help = help::POSITION)]
    Position(PositionArgs),
    /// Compare a node's copies of objects with those of the others now, and repair what differs
    #[command(after_help = help::REPAIR)]
    Repair(RepairArgs),
    /// Show or change what a node logs
    #[command(after_help = help::LOG_LEVEL)]
    LogLevel(LogLevelArgs),
    /// Show a node's actors as a tree: state, mailbox, times, restarts and their causes
    #[command(after_help = help::ACTORS)]
    Actors(ShowArgs),
    /// Show what requests did: who sent what to whom, how long it waited and ran, how it ended
    #[command(after_help = help::TRACE, args_conflicts_with_subcommands = true)]
    Trace(TraceArgs),
    /// Disturb a node to see what it does
    #[command(after_help = help::DEBUG)]
    Debug {
        #[command(subcommand)]
        command: DebugCommand,
    },
    /// Write all objects of a node's group to standard output
    #[command(after_help = help::SNAPSHOT)]
    Snapshot(ConnectionArgs),
    /// Put the objects of a snapshot on standard input back
    #[command(after_help = help::RESTORE)]
    Restore(ConnectionArgs),
    /// Load a node and report throughput and latency percentiles
    Bench(BenchCommand),
    /// Print a completion script for a shell
    #[command(after_help = help::COMPLETIONS)]
    Completions {
        /// The shell
        shell: Shell,
    },
}

/// `nomad start`.
#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// What the node is in its group
    #[arg(short = 't', long = "type", value_enum, default_value_t)]
    pub role: RoleArg,
    #[command(flatten)]
    pub config: ConfigFile,
    /// Where the node keeps its identity and objects [default: the first free nomad-data/node-N]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Overlay address of a node to start from: a multiaddr or HOST:PORT; may be given several times, in place of
    /// bootstrap.peers
    #[arg(long, value_name = "ADDR")]
    pub bootstrap: Vec<String>,
    /// If the node cannot go on with its data directory, set the content aside there and come back as a new node
    #[arg(long)]
    pub rejoin_as_new: bool,
    /// Forget how far other members were known to be: for all nodes of a group that is put back from backups of
    /// different moments, once
    #[arg(long, conflicts_with = "rejoin_as_new")]
    pub accept_restored: bool,
}

/// `nomad dev`.
#[derive(Debug, Args)]
pub(super) struct DevArgs {
    /// How many peers
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub peers: u32,
    /// How many super-peers
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub super_peers: u32,
    /// Keep the network's data below this directory [default: a directory that goes with the network]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub config: ConfigFile,
}

/// The role that a node is started in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum RoleArg {
    /// Becomes a super-peer only where there is none
    #[default]
    Peer,
    /// Always leads a group
    SuperPeer,
}

/// Which file to read.
#[derive(Debug, Clone, Args)]
pub(super) struct ConfigFile {
    /// Configuration file [default: configs/config.yaml, if it is there]
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// `nomad config ..`.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the effective configuration, or everything that is wrong with it
    #[command(after_help = help::CONFIG_CHECK)]
    Check(ConfigFile),
}

/// Which node a command talks to, and how long it waits.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Node")]
pub(super) struct ConnectionArgs {
    /// REST base of the node, such as http://127.0.0.1:8080 [env: NOMAD_URL]
    #[arg(long)]
    pub url: Option<RestBase>,
    /// Data directory of a node that runs on this machine [default: the lowest nomad-data/node-N that runs]
    #[arg(long, value_name = "DIR", conflicts_with = "url")]
    pub data_dir: Option<PathBuf>,
    /// Longest time to wait for the answer
    #[arg(long, default_value = "10s", value_parser = duration, value_name = "DURATION")]
    pub timeout: Duration,
}

/// What an object's value is, and where it comes from.
#[derive(Debug, Args)]
pub(super) struct ContentArgs {
    /// The object's id: 1 to 1024 bytes of UTF-8
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// The value; - or nothing reads standard input
    #[arg(allow_negative_numbers = true)]
    pub value: Option<OsString>,
    /// Read the value from this file; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub file: Option<PathBuf>,
    /// Expire after this time, such as 90s or 1h
    #[arg(long, value_name = "DURATION", value_parser = ttl, conflicts_with = "expires", allow_hyphen_values = true)]
    pub ttl: Option<Duration>,
    /// Expire at this Unix time in seconds
    #[arg(long, value_name = "SECONDS")]
    pub expires: Option<u64>,
    /// Media type of the value, kept with it
    #[arg(long, value_name = "TYPE", value_parser = header_value)]
    pub content_type: Option<HeaderValue>,
    /// Where the object is to stand: X,Y or X,Y,Z [default: where it does, if it is there]
    #[arg(long, value_name = "X,Y", allow_hyphen_values = true)]
    pub at: Option<Spot>,
    /// When the write is acknowledged [default: the node's]
    #[arg(long, value_parser = storage_mode())]
    pub mode: Option<StorageMode>,
}

/// What questions about places have in common.
#[derive(Debug, Args)]
pub(super) struct SpatialArgs {
    /// Most objects to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// Only objects whose ids begin with this
    #[arg(long)]
    pub prefix: Option<String>,
    /// What has to be in the answer [default: the node's]
    #[arg(long, value_parser = spatial_mode())]
    pub mode: Option<RetrievalMode>,
    /// Lines for people, or a document
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad nearby`.
#[derive(Debug, Args)]
pub(super) struct NearbyArgs {
    /// The point
    #[arg(value_name = "X,Y", allow_hyphen_values = true)]
    pub from: PointArg,
    /// Only objects that are at most so far away
    #[arg(long, allow_hyphen_values = true)]
    pub radius: Option<f64>,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad within`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("area").required(true)))]
pub(super) struct WithinArgs {
    /// A rectangle
    #[arg(long, value_name = "MINX,MINY,MAXX,MAXY", group = "area", allow_hyphen_values = true)]
    pub bbox: Option<String>,
    /// A file with the corners of a polygon, as JSON: [[x,y],..]
    #[arg(long, value_name = "FILE", group = "area")]
    pub polygon: Option<PathBuf>,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad move`.
#[derive(Debug, Args)]
pub(super) struct MoveArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Where to: X,Y or X,Y,Z
    #[arg(value_name = "X,Y", allow_hyphen_values = true)]
    pub to: Spot,
    /// When the move is acknowledged [default: the node's]
    #[arg(long, value_parser = storage_mode())]
    pub mode: Option<StorageMode>,
    /// How to print what was done
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad put`.
#[derive(Debug, Args)]
pub(super) struct PutArgs {
    #[command(flatten)]
    pub content: ContentArgs,
    /// How to print what was done
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad update`.
#[derive(Debug, Args)]
pub(super) struct UpdateArgs {
    #[command(flatten)]
    pub content: ContentArgs,
    /// Replace only this version
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub if_version: Option<String>,
    /// How to print what was done
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Which objects a command is about.
#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// The objects' ids
    #[arg(value_name = "ID", required_unless_present = "prefix", value_parser = NonEmptyStringValueParser::new())]
    pub ids: Vec<String>,
    /// All objects whose ids begin with this, in place of ids
    #[arg(long, conflicts_with = "ids", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
}

/// `nomad get`.
#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// raw = the value's bytes and nothing else; json = the object, its value in base64
    #[arg(long, value_enum, default_value_t)]
    pub output: GetOutput,
    /// How replicas are asked [default: the node's]
    #[arg(long, value_parser = retrieval_mode())]
    pub mode: Option<RetrievalMode>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Only objects whose ids begin with this
    #[arg(long)]
    pub prefix: Option<String>,
    /// Most objects to list
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// A table for people, or a document
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad delete`.
#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// Delete only this version, of one object
    #[arg(long, value_name = "VERSION", value_parser = version, conflicts_with = "prefix")]
    pub if_version: Option<String>,
    /// Ask no question before several objects are deleted
    #[arg(long)]
    pub yes: bool,
    /// How to print what was done
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// A command that shows one document.
#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// A page for people, or the node's document
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Only tell whether the node is ready: exit code 0 if it is, 4 if not
    #[arg(long, conflicts_with = "output")]
    pub check: bool,
    #[command(flatten)]
    pub show: ShowArgs,
}

/// `nomad locate`.
#[derive(Debug, Args)]
pub(super) struct LocateArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub show: ShowArgs,
}

/// `nomad move-home`.
#[derive(Debug, Args)]
pub(super) struct MoveHomeArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// The group's name, as nomad status shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad adopt`.
#[derive(Debug, Args)]
pub(super) struct AdoptArgs {
    /// The group's name, as nomad locate shows it for one of its objects
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    /// Only count what is left of its objects
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Ask no question
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad lost ..`.
#[derive(Debug, Subcommand)]
pub(super) enum LostCommand {
    /// List them
    #[command(after_help = help::LOST)]
    List(ShowArgs),
    /// Print a value
    #[command(after_help = help::LOST)]
    Get(LostArgs),
    /// Put a value back under its object's id, in place of what is there, and drop the entry
    #[command(after_help = help::LOST)]
    Take(LostArgs),
    /// Drop an entry
    #[command(after_help = help::LOST)]
    Drop(LostArgs),
}

/// One entry of the lost-and-found.
#[derive(Debug, Args)]
pub(super) struct LostArgs {
    /// The entry, as nomad lost list shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub entry: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad leave`.
#[derive(Debug, Args)]
pub(super) struct LeaveArgs {
    /// Longest time to wait until the node has left
    #[arg(long, default_value = "60s", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    /// Leave only if this pod of Kubernetes goes for good, because its StatefulSet was scaled down
    #[arg(long, requires = "stateful_set")]
    pub if_scaled_down: bool,
    /// Where that StatefulSet is described, as kubectl proxy does it
    #[arg(long, value_name = "URL", env = "NOMAD_STATEFULSET")]
    pub stateful_set: Option<RestBase>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad position`.
#[derive(Debug, Args)]
pub(super) struct PositionArgs {
    /// Where the node is to stand, inside the world: two numbers with a comma between them
    #[arg(value_name = "X,Y", allow_hyphen_values = true)]
    pub to: Option<PointArg>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad repair`.
#[derive(Debug, Args)]
pub(super) struct RepairArgs {
    /// Longest time to wait until it is through
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad log-level`.
#[derive(Debug, Args)]
pub(super) struct LogLevelArgs {
    /// What to log from now on: off, error, warn, info, debug or trace, and target=level pairs behind commas
    pub level: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad trace`.
#[derive(Debug, Args)]
pub(super) struct TraceArgs {
    #[command(subcommand)]
    pub command: Option<TraceCommand>,
    #[command(flatten)]
    pub only: TraceFilter,
    /// Most steps to show; the newest ones are
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,
    /// Go on with what happens from now on, until interrupted
    #[arg(long)]
    pub follow: bool,
    /// Trees for people, or the records: one document, with --follow one per line
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Which steps are wanted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct TraceFilter {
    /// Only requests that touched this object
    #[arg(long, value_name = "ID")]
    pub object: Option<String>,
    /// Only this request: the Nomad-Request-Id of its answer
    #[arg(long, value_name = "ID")]
    pub request: Option<String>,
    /// Only steps from or to this actor
    #[arg(long, value_name = "NAME")]
    pub actor: Option<String>,
    /// Also what nodes do of themselves, such as their ticks, and not only what clients have asked for
    #[arg(long)]
    pub all: bool,
}

/// `nomad trace ..`.
#[derive(Debug, Subcommand)]
pub(super) enum TraceCommand {
    /// Record the next steps with what their messages say; show or end such a recording
    #[command(after_help = help::TRACE_CAPTURE)]
    Capture(CaptureArgs),
}

/// `nomad trace capture`.
#[derive(Debug, Args)]
pub(super) struct CaptureArgs {
    /// Begin a capture of this many steps, in place of an earlier one that is complete
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: Option<u32>,
    /// End the capture and forget it
    #[arg(long, conflicts_with = "limit")]
    pub stop: bool,
    #[command(flatten)]
    pub only: TraceFilter,
    /// How to print
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad debug ..`.
#[derive(Debug, Subcommand)]
pub(super) enum DebugCommand {
    /// Kill an actor as a fault would; its supervisor starts it again
    #[command(after_help = help::DEBUG_KILL)]
    Kill {
        /// The actor's name, as nomad actors shows it
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        actor: String,
        #[command(flatten)]
        connection: ConnectionArgs,
    },
}

/// `nomad bench`.
#[derive(Debug, Args)]
pub(super) struct BenchCommand {
    #[command(flatten)]
    pub load: BenchArgs,
    /// Data directory of a node that runs on this machine [default: the lowest nomad-data/node-N that runs]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// Text for people or JSON for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Output {
    #[default]
    Text,
    Json,
}

/// How `nomad get` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum GetOutput {
    #[default]
    Raw,
    Json,
}

/// The words of a write's mode, each with what it means.
fn storage_mode() -> impl TypedValueParser<Value = StorageMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("Once durable on this node"),
        PossibleValue::new("safe").help("Once durable on a quorum of the replicas"),
    ])
    .try_map(|text| text.parse::<StorageMode>())
}

/// The words of a read's mode, each with what it means.
fn retrieval_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("The nearest replica that has it"),
        PossibleValue::new("safe").help("What a quorum of the replicas agrees on"),
        PossibleValue::new("parallel").help("All replicas at once; the first that has it"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}

/// The words of the mode of a question about places, each with what it means.
fn spatial_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("What is known now"),
        PossibleValue::new("safe").help("Every write that was acknowledged before"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}

fn duration(text: &str) -> Result<Duration, String> {
    let span = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write a number with a unit, such as 10s or 1h"))?;
    if span.is_zero() { Err("it must be above 0".to_owned()) } else { Ok(span) }
}

fn ttl(text: &str) -> Result<Duration, String> {
    let span = duration(text)?;
    match span.subsec_nanos() {
        0 => Ok(span),
        _ => Err("objects expire at full seconds; write whole ones, such as 2s".to_owned()),
    }
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "it must be printable ASCII on one line".to_owned())
}

fn version(text: &str) -> Result<String, String> {
    // As it may have been copied from an ETag.
    let bare = text.trim_matches('"');
    let is_valid =
        !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
    match is_valid {
        true => Ok(bare.to_owned()),
        false => Err("it must be a version as nomad put or the ETag gives it".to_owned()),
    }
}

#[cfg(test)]
mod tests;
