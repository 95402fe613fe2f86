//! Command and flag definitions for clap. Each command validates its own flag combinations.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{
    ArgGroup, Args, Parser, Subcommand, ValueEnum,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser, TypedValueParser},
};
use clap_complete::Shell;
use http::HeaderValue;

use super::{
    bench::{BenchArgs, RestBase},
    credentials::CredentialArgs,
    edits::{IncrementArgs, PatchArgs, TouchArgs},
    files::{EXPORT_HELP, ExportArgs, IMPORT_HELP, ImportArgs},
    help,
    point::{LonLatArgs, PointArg},
    security::{NetworkCommand, TokenCommand},
    transaction::TransactionArgs,
    watch::args::WatchArgs,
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

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Run a node until it is stopped
    #[command(after_help = help::START)]
    Start(StartArgs),
    /// Run a whole network on this machine until it is stopped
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
    /// Replace an existing object
    #[command(after_help = help::UPDATE)]
    Update(UpdateArgs),
    /// Add to an integer value, or to a member of a JSON value
    #[command(after_help = help::INCREMENT)]
    Increment(IncrementArgs),
    /// Set or remove members of a JSON value
    #[command(after_help = help::PATCH)]
    Patch(PatchArgs),
    /// Change when an object expires
    #[command(after_help = help::TOUCH)]
    Touch(TouchArgs),
    /// Delete objects
    #[command(after_help = help::DELETE)]
    Delete(DeleteArgs),
    /// Read and change several objects in a transaction: all or nothing
    #[command(after_help = help::TXN)]
    Txn(TransactionArgs),
    /// Show a node's position, group and store
    #[command(after_help = help::STATUS)]
    Status(StatusArgs),
    /// Show an object's home group, replicas and holders
    #[command(after_help = help::LOCATE)]
    Locate(LocateArgs),
    /// List the objects near a point, nearest first
    #[command(after_help = help::NEARBY)]
    Nearby(NearbyArgs),
    /// List the objects in an area
    #[command(after_help = help::WITHIN)]
    Within(WithinArgs),
    /// Print the changes of objects as they happen: by id, by prefix or in an area
    #[command(after_help = help::WATCH)]
    Watch(Box<WatchArgs>),
    /// Change an object's position, leaving its value and version unchanged
    #[command(after_help = help::MOVE)]
    Move(MoveArgs),
    /// Transfer an object to another home group
    #[command(after_help = help::MOVE_HOME)]
    MoveHome(MoveHomeArgs),
    /// Declare groups permanently lost, so that other groups take over their objects
    #[command(after_help = help::ADOPT)]
    Adopt(AdoptArgs),
    /// List, restore or drop values that lost a conflict
    #[command(after_help = help::LOST)]
    Lost {
        #[command(subcommand)]
        command: LostCommand,
    },
    /// Remove a node from its group
    #[command(after_help = help::LEAVE)]
    Leave(LeaveArgs),
    /// List the groups of the network: state, directory slots, members, and whether they answer
    #[command(after_help = help::GROUPS)]
    Groups(ShowArgs),
    /// Show each group's cell and the nodes in it
    #[command(after_help = help::WORLD)]
    World(ShowArgs),
    /// Show or set a node's position
    #[command(after_help = help::POSITION)]
    Position(PositionArgs),
    /// Run anti-entropy now: compare a node's replicas with the other members' and repair
    /// differences
    #[command(after_help = help::REPAIR)]
    Repair(RepairArgs),
    /// Show or set a node's log level
    #[command(after_help = help::LOG_LEVEL)]
    LogLevel(LogLevelArgs),
    /// Show a node's actor tree: state, mailbox, latencies, restarts and their causes
    #[command(after_help = help::ACTORS)]
    Actors(ShowArgs),
    /// Show request traces: the messages between actors, with wait time, run time and outcome
    #[command(after_help = help::TRACE, args_conflicts_with_subcommands = true)]
    Trace(TraceArgs),
    /// Inject faults into a node
    #[command(after_help = help::DEBUG)]
    Debug {
        #[command(subcommand)]
        command: DebugCommand,
    },
    /// Write all objects of the network to standard output
    #[command(after_help = help::SNAPSHOT)]
    Snapshot(SnapshotArgs),
    /// Restore objects from a snapshot on standard input
    #[command(after_help = help::RESTORE)]
    Restore(RestoreArgs),
    /// Create or replace objects from CSV, GeoJSON or NDJSON
    #[command(after_help = IMPORT_HELP)]
    Import(ImportArgs),
    /// Write objects as CSV, GeoJSON or NDJSON
    #[command(after_help = EXPORT_HELP)]
    Export(ExportArgs),
    /// Create, rotate and use the key of a secure network
    #[command(after_help = help::NETWORK)]
    Network {
        #[command(subcommand)]
        command: NetworkCommand,
    },
    /// Create, inspect and revoke the tokens of clients
    #[command(after_help = help::TOKEN)]
    Token {
        #[command(subcommand)]
        command: TokenCommand,
    },
    /// Load a node and report throughput and latency percentiles
    Bench(BenchCommand),
    /// Print a completion script for a shell
    #[command(after_help = help::COMPLETIONS)]
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write the man pages into a directory
    #[command(after_help = super::manual::HELP)]
    Manual {
        /// Directory for the pages; created if missing
        dir: PathBuf,
    },
}

/// `nomad start`.
#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The node's role in its group
    #[arg(short = 't', long = "type", value_enum, default_value_t)]
    pub role: RoleArg,
    /// Start as a super-peer if node.name is NAME, for nodes that share one command line
    #[arg(long, value_name = "NAME", conflicts_with = "role")]
    pub super_peer_named: Option<String>,
    #[command(flatten)]
    pub config: ConfigFile,
    /// Directory for the node's identity and objects [default: the first free nomad-data/node-N]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Overlay address of a bootstrap node: a multiaddr or HOST:PORT; repeatable, replaces
    /// bootstrap.peers
    #[arg(long, value_name = "ADDR")]
    pub bootstrap: Vec<String>,
    /// If the node cannot continue with its data directory, move the contents aside within it and
    /// rejoin as a new node
    #[arg(long)]
    pub rejoin_as_new: bool,
    /// Reset rollback detection for the other members; use once on every node of a group that is
    /// restored from backups taken at different times
    #[arg(long, conflicts_with = "rejoin_as_new")]
    pub accept_restored: bool,
}

/// `nomad dev`.
#[derive(Debug, Args)]
pub(super) struct DevArgs {
    /// Run three groups of three with 300 moving objects, on the ports from 8080 where they are free
    #[arg(long, conflicts_with_all = ["peers", "super_peers"])]
    pub demo: bool,
    /// Make the world the Earth: positions are longitude,latitude, and distances are in metres
    #[arg(long)]
    pub earth: bool,
    /// Number of peers
    #[arg(long, default_value_t = 3, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub peers: u32,
    /// Number of super-peers
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(0..=100))]
    pub super_peers: u32,
    /// Store the network's data under this directory [default: a temporary directory, removed on
    /// exit]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub config: ConfigFile,
}

/// The role that a node is started in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum RoleArg {
    /// Becomes a super-peer only if there is none
    #[default]
    Peer,
    /// Always leads a group
    SuperPeer,
}

/// The configuration file flag.
#[derive(Debug, Clone, Args)]
pub(super) struct ConfigFile {
    /// Configuration file [default: configs/config.yaml, if it exists]
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// `nomad config ..`.
#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Print the effective configuration, or all of its errors
    #[command(after_help = help::CONFIG_CHECK)]
    Check(ConfigFile),
}

/// Target node, timeout and credentials of a client command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Node")]
pub(super) struct ConnectionArgs {
    /// REST base URL of the node, such as http://127.0.0.1:8080 [env: NOMAD_URL]
    #[arg(long)]
    pub url: Option<RestBase>,
    /// Data directory of a node on this machine [default: the lowest running nomad-data/node-N]
    #[arg(long, value_name = "DIR", conflicts_with = "url")]
    pub data_dir: Option<PathBuf>,
    /// Maximum time to wait for a response
    #[arg(long, default_value = "10s", value_parser = duration, value_name = "DURATION")]
    pub timeout: Duration,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

/// An object's id, value and attributes.
#[derive(Debug, Args)]
pub(super) struct ContentArgs {
    /// The object's id: 1 to 1024 bytes of UTF-8
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// The value; read from standard input if - or omitted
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
    /// Media type to store with the value
    #[arg(long, value_name = "TYPE", value_parser = header_value)]
    pub content_type: Option<HeaderValue>,
    /// Position of the object: X,Y or X,Y,Z [default: its current position, if any]
    #[arg(id = "point", long = "at", value_name = "X,Y", allow_hyphen_values = true)]
    pub at: Option<Spot>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// When the write is acknowledged [default: safe; for put --replace, the node's setting]
    #[arg(long, value_parser = storage_mode())]
    pub mode: Option<StorageMode>,
}

/// Flags shared by the spatial queries.
#[derive(Debug, Args)]
pub(super) struct SpatialArgs {
    /// Maximum number of objects to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// Print only the number of objects
    #[arg(long, conflicts_with = "limit")]
    pub count: bool,
    /// Only objects with this id prefix
    #[arg(long)]
    pub prefix: Option<String>,
    /// Only objects at this height or above
    #[arg(long, value_name = "Z", allow_hyphen_values = true)]
    pub min_z: Option<f64>,
    /// Only objects at this height or below
    #[arg(long, value_name = "Z", allow_hyphen_values = true)]
    pub max_z: Option<f64>,
    /// Include the values
    #[arg(long, conflicts_with = "count")]
    pub value: bool,
    /// Whether an incomplete result is acceptable [default: allow in mode fast, refuse in mode safe]
    #[arg(long, value_parser = ["allow", "refuse"])]
    pub partial: Option<String>,
    /// Consistency of the result [default: the node's setting]
    #[arg(long, value_parser = spatial_mode())]
    pub mode: Option<RetrievalMode>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: SpatialOutput,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad nearby`.
#[derive(Debug, Args)]
pub(super) struct NearbyArgs {
    /// Center of the search
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true, required_unless_present_any = ["lon", "lat", "around"])]
    pub from: Option<PointArg>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// Search from the position of this object instead, and leave it out
    #[arg(long, value_name = "ID", conflicts_with_all = ["point", "lon", "lat"], value_parser = NonEmptyStringValueParser::new())]
    pub around: Option<String>,
    /// Only objects within this distance; on Earth, in metres
    #[arg(long, allow_hyphen_values = true, required_if_eq("count", "true"))]
    pub radius: Option<f64>,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad within`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("area").required(true)))]
pub(super) struct WithinArgs {
    /// Bounding box; on Earth west,south,east,north, which may cross the antimeridian
    #[arg(long, value_name = "MINX,MINY,MAXX,MAXY", group = "area", allow_hyphen_values = true)]
    pub bbox: Option<String>,
    /// JSON file with the corners of a polygon, at most 1 MiB: [[x,y],..]
    #[arg(long, value_name = "FILE", group = "area")]
    pub polygon: Option<PathBuf>,
    /// GeoJSON file with polygons of up to 100,000 vertices in all
    #[arg(long, value_name = "FILE", group = "area")]
    pub geojson: Option<PathBuf>,
    /// On Earth, how a side of that GeoJSON runs that spans more than 180 degrees [default: across]
    #[arg(long, value_enum, conflicts_with_all = ["bbox", "polygon", "geofence"])]
    pub long_sides: Option<super::area_file::LongSides>,
    /// The object whose value is such GeoJSON
    #[arg(long, value_name = "ID", group = "area", value_parser = NonEmptyStringValueParser::new())]
    pub geofence: Option<String>,
    #[command(flatten)]
    pub spatial: SpatialArgs,
}

/// `nomad move`.
#[derive(Debug, Args)]
pub(super) struct MoveArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// New position: X,Y or X,Y,Z
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true, required_unless_present_any = ["lon", "lat"])]
    pub to: Option<Spot>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    /// Create the object, with an empty value, if it does not exist
    #[arg(long)]
    pub upsert: bool,
    /// The payload of the position: up to 64 bytes, in base64
    #[arg(long, value_name = "BASE64")]
    pub detail: Option<String>,
    /// When the move is acknowledged [default: the node's setting]
    #[arg(long, value_parser = move_mode())]
    pub mode: Option<HeaderValue>,
    /// Output format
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
    /// Replace the object if it exists
    #[arg(long)]
    pub replace: bool,
    /// Output format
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
    /// Replace the object only if it has this version
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub if_version: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The objects that a command applies to.
#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// The objects' ids
    #[arg(value_name = "ID", required_unless_present = "prefix", value_parser = NonEmptyStringValueParser::new())]
    pub ids: Vec<String>,
    /// Select all objects of the network with this id prefix instead of listing ids
    #[arg(long, conflicts_with = "ids", value_parser = NonEmptyStringValueParser::new())]
    pub prefix: Option<String>,
    /// With --prefix: select only the objects of this group
    #[arg(long, value_name = "NAME", conflicts_with = "ids", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
}

/// `nomad get`.
#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// Output format: raw = only the value's bytes; json = the whole object, with the value in
    /// base64
    #[arg(long, value_enum, default_value_t)]
    pub output: GetOutput,
    /// Read mode [default: the node's setting]
    #[arg(long, value_parser = retrieval_mode())]
    pub mode: Option<RetrievalMode>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad list`.
#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// List the objects of all groups, not only those of the node's group
    #[arg(long)]
    pub all: bool,
    /// List the objects of this group [default: the node's group]
    #[arg(long, value_name = "NAME", conflicts_with = "all", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    /// Only objects with this id prefix
    #[arg(long)]
    pub prefix: Option<String>,
    /// Maximum number of objects to list
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub limit: u32,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad snapshot`.
#[derive(Debug, Args)]
pub(super) struct SnapshotArgs {
    /// Save only the objects of this group
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub group: Option<String>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad restore`.
#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// Restore only the objects whose ids begin with this
    #[arg(long)]
    pub prefix: Option<String>,
    /// Replace existing objects too; of several snapshots with one id, the last then wins
    #[arg(long)]
    pub overwrite: bool,
    /// Restore although the snapshot is of another world
    #[arg(long)]
    pub ignore_world: bool,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad delete`.
#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    pub which: SelectionArgs,
    /// Delete a single object only if it has this version
    #[arg(long, value_name = "VERSION", value_parser = version, conflicts_with = "prefix")]
    pub if_version: Option<String>,
    /// Delete multiple objects without asking for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Flags of commands that show one document.
#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub output: Output,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad status`.
#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Only check readiness: exit code 0 if the node is ready, 4 if not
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
    /// Name of the target group, as shown by nomad groups
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad adopt`.
#[derive(Debug, Args)]
pub(super) struct AdoptArgs {
    /// Names of the lost groups, as shown by nomad groups
    #[arg(value_name = "GROUP", required = true, value_parser = NonEmptyStringValueParser::new())]
    pub groups: Vec<String>,
    /// Only count the groups' surviving objects
    #[arg(long, conflicts_with = "yes")]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Only print the report on groups that were declared lost before
    #[arg(long, conflicts_with_all = ["yes", "dry_run"])]
    pub report: bool,
    /// Maximum time to wait for the end of the adoption before the report is printed
    #[arg(long, default_value = "2m", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad lost ..`.
#[derive(Debug, Subcommand)]
pub(super) enum LostCommand {
    /// List the entries
    #[command(after_help = help::LOST)]
    List(ShowArgs),
    /// Print an entry's value
    #[command(after_help = help::LOST)]
    Get(LostArgs),
    /// Restore an entry's value to its object, overwriting the current value, and drop the entry
    #[command(after_help = help::LOST)]
    Take(LostArgs),
    /// Drop an entry
    #[command(after_help = help::LOST)]
    Drop(LostArgs),
}

/// One entry of the lost-and-found.
#[derive(Debug, Args)]
pub(super) struct LostArgs {
    /// The entry, as shown by nomad lost list
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub entry: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad leave`.
#[derive(Debug, Args)]
pub(super) struct LeaveArgs {
    /// Maximum time to wait for the node to leave
    #[arg(long, default_value = "60s", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    /// Leave only if this Kubernetes pod is being removed because its StatefulSet was scaled down
    #[arg(long, requires = "stateful_set")]
    pub if_scaled_down: bool,
    /// URL of that StatefulSet, as served by kubectl proxy
    #[arg(long, value_name = "URL", env = "NOMAD_STATEFULSET")]
    pub stateful_set: Option<RestBase>,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad position`.
#[derive(Debug, Args)]
pub(super) struct PositionArgs {
    /// New position of the node, inside the world's bounds
    #[arg(id = "point", value_name = "X,Y", allow_hyphen_values = true)]
    pub to: Option<PointArg>,
    #[command(flatten)]
    pub lon_lat: LonLatArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad repair`.
#[derive(Debug, Args)]
pub(super) struct RepairArgs {
    /// Maximum time to wait for the repair to finish
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    pub within: Duration,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// `nomad log-level`.
#[derive(Debug, Args)]
pub(super) struct LogLevelArgs {
    /// New log level: off, error, warn, info, debug or trace, optionally followed by
    /// comma-separated target=level pairs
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
pub(super) struct TraceFilter {
    /// Only requests that touched this object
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
pub(super) enum TraceCommand {
    /// Start, show or stop a capture of the next steps with their message contents
    #[command(after_help = help::TRACE_CAPTURE)]
    Capture(CaptureArgs),
}

/// `nomad trace capture`.
#[derive(Debug, Args)]
pub(super) struct CaptureArgs {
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

/// `nomad debug ..`.
#[derive(Debug, Subcommand)]
pub(super) enum DebugCommand {
    /// Kill an actor to simulate a crash; its supervisor restarts it
    #[command(after_help = help::DEBUG_KILL)]
    Kill {
        /// The actor's name, as shown by nomad actors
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
    /// Data directory of a node on this machine [default: the lowest running nomad-data/node-N]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

/// Text for people or JSON for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum Output {
    #[default]
    Text,
    Json,
}

/// Output format of a spatial query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum SpatialOutput {
    #[default]
    Text,
    Json,
    Geojson,
}

/// Output format of `nomad get`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(super) enum GetOutput {
    #[default]
    Raw,
    Json,
}

fn write_modes() -> [PossibleValue; 2] {
    [
        PossibleValue::new("fast").help("Once durable on this node"),
        PossibleValue::new("safe").help("Once durable on a quorum of the replicas"),
    ]
}

/// Parser for write modes, with help for each value.
pub(super) fn storage_mode() -> impl TypedValueParser<Value = StorageMode> {
    PossibleValuesParser::new(write_modes()).try_map(|text| text.parse::<StorageMode>())
}

/// Parser for the modes of a move, with help for each value.
fn move_mode() -> impl TypedValueParser<Value = HeaderValue> {
    let live = PossibleValue::new("live").help("Once in this node's memory; persisted later");
    PossibleValuesParser::new(write_modes().into_iter().chain([live]))
        .try_map(|text| HeaderValue::from_str(&text))
}

/// Parser for read modes, with help for each value.
fn retrieval_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("The nearest replica that has it"),
        PossibleValue::new("safe").help("Quorum read"),
        PossibleValue::new("parallel").help("All replicas at once; the first that has it"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}

/// Parser for spatial query modes, with help for each value.
fn spatial_mode() -> impl TypedValueParser<Value = RetrievalMode> {
    PossibleValuesParser::new([
        PossibleValue::new("fast").help("May miss recent writes"),
        PossibleValue::new("safe").help("Includes every write acknowledged before the query"),
    ])
    .try_map(|text| text.parse::<RetrievalMode>())
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let span = humantime::parse_duration(text)
        .map_err(|error| format!("{error}; write a number with a unit, such as 10s or 1h"))?;
    if span.is_zero() { Err("it must be above 0".to_owned()) } else { Ok(span) }
}

pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    let span = duration(text)?;
    match span.subsec_nanos() {
        0 => Ok(span),
        _ => Err("objects expire at full seconds; write whole ones, such as 2s".to_owned()),
    }
}

fn header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|_| "it must be printable ASCII on one line".to_owned())
}

pub(super) fn version(text: &str) -> Result<String, String> {
    // The version may have been copied from an ETag, quotes included.
    let bare = text.trim_matches('"');
    let is_valid =
        !bare.is_empty() && bare.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"');
    match is_valid {
        true => Ok(bare.to_owned()),
        false => {
            Err("it must be a version from the output of nomad put or from an ETag".to_owned())
        }
    }
}

#[cfg(test)]
mod tests;
