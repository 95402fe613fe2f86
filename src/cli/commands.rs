//! The table of the commands. Each has its flags, help and code in a module of its own.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tokio::runtime::Builder;

use super::{
    args::{ConnectionArgs, ShowArgs},
    bench,
    client::ApiClient,
    cwd, dev,
    error::CliError,
    files, history, manual, nearby, output, runtime, security, snapshot, trigger, watch,
};
use crate::{
    client::node_address,
    network::{adopt, balance, groups, init, leave, recover, remove, repair, world},
    node::{actors, configuration, debug, log_level, reset, start, status, trace},
    objects::{delete, edits, get, list, location, lost, move_to, put, transaction},
};

/// A geo-spatial peer-to-peer object store.
#[derive(Debug, Parser)]
#[command(name = "nomad", version, disable_help_subcommand = true)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// Defines the commands, in the order and under the headings of `nomad --help`.
macro_rules! commands {
    ($($heading:literal {
        $($(#[$($meta:tt)+])+ $name:ident($args:ty) => $how:ident($($run:tt)+),)+
    })+) => {
        #[derive(Debug, Subcommand)]
        pub(super) enum Command {
            $($($(#[$($meta)+])+ $name($args),)+)+
        }

        /// Each heading, with the number of its commands.
        pub(super) const SECTIONS: &[(&str, usize)] = &[$(($heading, [$(stringify!($name)),+].len())),+];

        impl Command {
            pub(super) fn run(self) -> Result<ExitCode, CliError> {
                match self {
                    $($(Self::$name(args) => run!($how, args, $($run)+),)+)+
                }
            }
        }
    };
}

/// How a command runs. `exit` and `call` pass only its arguments, and `exit` returns the exit code. The others pass a
/// client too, for the connection that follows: `print` prints the result, and `stream` passes a function that prints.
macro_rules! run {
    (exit, $args:ident, $run:path) => { $run($args) };
    (call, $args:ident, $run:path) => { $run($args).map(|()| ExitCode::SUCCESS) };
    ($how:ident, $args:ident, $run:path, $($connection:ident).+) => {
        with_client(&$args.$($connection).+, async |client| run!(@$how $run, client, $args))
            .map(|()| ExitCode::SUCCESS)
    };
    (@connect $run:path, $client:ident, $args:ident) => { $run(&$client, &$args).await };
    (@print $run:path, $client:ident, $args:ident) => { output::write(&$run(&$client, &$args).await?) };
    (@stream $run:path, $client:ident, $args:ident) => { $run(&$client, &$args, output::write).await };
}

commands! {
    "Run a node" {
        /// Run a node until it is stopped
        #[command(after_help = start::START_HELP)]
        Start(start::StartArgs) => exit(start::run),
        /// Run a whole network on this machine until it is stopped
        #[command(after_help = dev::args::DEV_HELP)]
        Dev(dev::args::DevArgs) => exit(dev::run),
        /// Start a new network, where its nodes wait for that
        #[command(after_help = init::INIT_HELP)]
        Init(init::InitArgs) => print(init::run, connection),
        /// Set a stopped node's data aside, to start it anew
        #[command(after_help = reset::RESET_HELP)]
        Reset(reset::ResetArgs) => call(reset::run),
        /// Check and show configuration
        #[command(subcommand, after_help = configuration::CONFIG_HELP)]
        Config(configuration::ConfigCommand) => call(configuration::run),
    }
    "Work with objects" {
        /// Create an object
        #[command(after_help = put::PUT_HELP)]
        Put(put::PutArgs) => call(put::run_put),
        /// Print the values of objects
        #[command(after_help = get::GET_HELP)]
        Get(get::GetArgs) => stream(get::get, connection),
        /// List objects, without their values
        #[command(after_help = list::LIST_HELP)]
        List(list::ListArgs) => print(list::run, connection),
        /// Replace an existing object
        #[command(after_help = put::UPDATE_HELP)]
        Update(put::UpdateArgs) => call(put::run_update),
        /// Add to an integer value, or to a field of a JSON value
        #[command(after_help = edits::INCREMENT_HELP)]
        Increment(edits::IncrementArgs) => print(edits::increment, connection),
        /// Set or remove fields of a JSON value
        #[command(after_help = edits::PATCH_HELP)]
        Patch(edits::PatchArgs) => call(edits::run_patch),
        /// Change when an object expires
        #[command(after_help = edits::TOUCH_HELP)]
        Touch(edits::TouchArgs) => print(edits::touch, connection),
        /// Delete objects
        #[command(after_help = delete::DELETE_HELP)]
        Delete(delete::DeleteArgs) => stream(delete::delete, connection),
        /// Remove an object with its history, events and copies from all disks
        #[command(after_help = history::forget::FORGET_HELP)]
        Forget(history::forget::ForgetArgs) => print(history::forget::run, connection),
        /// Read and change several objects in a transaction: all or nothing
        #[command(after_help = transaction::help())]
        Txn(transaction::TransactionArgs) => call(transaction::start),
        /// Change an object's position, and optionally its value and expiry
        #[command(after_help = move_to::MOVE_HELP)]
        Move(move_to::MoveArgs) => print(move_to::move_to, connection),
        /// Report that an object's device is alive, without a position
        #[command(after_help = crate::objects::heartbeat::HEARTBEAT_HELP)]
        Heartbeat(crate::objects::heartbeat::HeartbeatArgs) => print(crate::objects::heartbeat::heartbeat, connection),
        /// List the objects near a point, nearest first
        #[command(after_help = nearby::args::NEARBY_HELP)]
        Nearby(nearby::args::NearbyArgs) => print(nearby::nearby, spatial.connection),
        /// List the objects in an area
        #[command(after_help = nearby::args::WITHIN_HELP)]
        Within(nearby::args::WithinArgs) => print(nearby::within, spatial.connection),
        /// List the stored shapes that contain a point or meet an area
        #[command(after_help = nearby::args::INTERSECTS_HELP)]
        Intersects(Box<nearby::args::IntersectsArgs>) => print(nearby::intersects, spatial.connection),
        /// Print the changes of objects as they happen: by id, by prefix or in an area
        #[command(after_help = watch::args::WATCH_HELP)]
        Watch(Box<watch::args::WatchArgs>) => call(watch::run),
        /// Create, list, follow and delete triggers, whose events report entries into fences, exits and alerts
        #[command(subcommand, after_help = trigger::TRIGGER_HELP)]
        Trigger(Box<trigger::TriggerCommand>) => call(trigger::run),
        /// Record where objects have been, and print, search, export or erase their tracks
        #[command(subcommand, after_help = history::HISTORY_HELP)]
        History(Box<history::HistoryCommand>) => call(history::run),
        /// Show an object's home group, replicas and holders
        #[command(after_help = location::LOCATE_HELP)]
        Locate(location::LocateArgs) => stream(location::locate, show.connection),
        /// Transfer an object to another home group
        #[command(after_help = location::MOVE_HOME_HELP)]
        MoveHome(location::MoveHomeArgs) => print(location::move_home, connection),
        /// List, restore or drop values that lost a conflict
        #[command(subcommand, after_help = lost::LOST_HELP)]
        Lost(lost::LostCommand) => call(lost::run),
    }
    "Inspect and operate a node" {
        /// Show a node's position, group and store
        #[command(after_help = status::STATUS_HELP)]
        Status(status::StatusArgs) => print(status::run, show.connection),
        /// List the groups of the network: state, load, members, and whether they answer
        #[command(after_help = groups::GROUPS_HELP)]
        Groups(ShowArgs) => print(groups::run, connection),
        /// Show or steer how objects are spread over the groups
        #[command(after_help = balance::BALANCE_HELP)]
        Balance(balance::BalanceArgs) => print(balance::run, show.connection),
        /// Show each group's cell and the nodes in it
        #[command(after_help = world::WORLD_HELP)]
        World(ShowArgs) => print(world::run, connection),
        /// Show or set a node's position
        #[command(after_help = world::POSITION_HELP)]
        Position(world::PositionArgs) => print(world::position, connection),
        /// Show a node's actor tree: state, mailbox, latencies, restarts and their causes
        #[command(after_help = actors::ACTORS_HELP)]
        Actors(ShowArgs) => print(actors::run, connection),
        /// Show request traces: the messages between actors, with wait time, run time and outcome
        #[command(after_help = trace::args::TRACE_HELP, args_conflicts_with_subcommands = true)]
        Trace(trace::args::TraceArgs) => call(trace::start),
        /// Run anti-entropy now: compare a node's replicas with the other members' and repair
        /// differences
        #[command(after_help = repair::REPAIR_HELP)]
        Repair(repair::RepairArgs) => print(repair::run, connection),
        /// Show or set a node's log level
        #[command(after_help = log_level::LOG_LEVEL_HELP)]
        LogLevel(log_level::LogLevelArgs) => print(log_level::run, connection),
        /// Make a running node leave its group
        #[command(after_help = leave::LEAVE_HELP)]
        Leave(leave::LeaveArgs) => print(leave::run, connection),
        /// Remove a dead member from its group
        #[command(after_help = remove::REMOVE_HELP)]
        Remove(remove::RemoveArgs) => print(remove::run, connection),
        /// Let a rebooted node continue without the members that are down
        #[command(after_help = recover::CONFIRM_RESTART_HELP)]
        ConfirmRestart(recover::ConfirmRestartArgs) => print(recover::confirm_restart, connection),
        /// Let a group continue without a majority that is lost for good
        #[command(after_help = recover::RECOVER_HELP)]
        Recover(recover::RecoverArgs) => print(recover::run, connection),
        /// Declare groups permanently lost, so that other groups take over their objects
        #[command(after_help = adopt::ADOPT_HELP)]
        Adopt(adopt::AdoptArgs) => print(adopt::run, connection),
        /// Inject faults into a node
        #[command(subcommand, after_help = debug::DEBUG_HELP)]
        Debug(debug::DebugCommand) => call(debug::run),
    }
    "Secure a network" {
        /// Create, rotate and use the key of a secure network
        #[command(subcommand, after_help = security::network::NETWORK_HELP)]
        Network(security::NetworkCommand) => call(security::network::run),
        /// Create, inspect and revoke the tokens of clients
        #[command(subcommand, after_help = security::token::TOKEN_HELP)]
        Token(security::TokenCommand) => call(security::token::run),
    }
    "More" {
        /// Create or replace objects from CSV, GeoJSON or NDJSON
        #[command(after_help = files::IMPORT_HELP)]
        Import(files::ImportArgs) => call(files::import),
        /// Write objects as CSV, GeoJSON or NDJSON
        #[command(after_help = files::EXPORT_HELP)]
        Export(files::ExportArgs) => connect(files::export, connection),
        /// Write all objects of the network to standard output
        #[command(after_help = snapshot::SNAPSHOT_HELP)]
        Snapshot(snapshot::SnapshotArgs) => connect(snapshot::save, connection),
        /// Restore objects from a snapshot on standard input, or from a chain
        #[command(after_help = snapshot::RESTORE_HELP)]
        Restore(snapshot::RestoreArgs) => print(snapshot::restore, connection),
        /// Load a node and report throughput and latency percentiles
        Bench(bench::entry::BenchCommand) => call(bench::entry::run),
        /// Print a completion script for a shell
        #[command(after_help = manual::COMPLETIONS_HELP)]
        Completions(manual::CompletionsArgs) => call(manual::print_completions),
        /// Write the man pages into a directory
        #[command(after_help = manual::HELP)]
        Manual(manual::ManualArgs) => call(manual::write_pages),
    }
}

/// Runs a client command and prints its result.
pub(super) fn run_and_print(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(ApiClient) -> Result<Vec<u8>, CliError>,
) -> Result<(), CliError> {
    with_client(connection, async |client| output::write(&command(client).await?))
}

/// Runs a client command against the node that `connection` names.
pub(super) fn with_client(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(ApiClient) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let client = find_client(connection)?;
    runtime(Builder::new_current_thread())?.block_on(command(client))
}

/// Returns a client of the node that `connection` names.
pub(super) fn find_client(connection: &ConnectionArgs) -> Result<ApiClient, CliError> {
    let base = node_address::find(connection, std::env::var_os("NOMAD_URL"), &cwd()?)?;
    ApiClient::new(base, connection.credentials.load()?, connection.timeout)
}
