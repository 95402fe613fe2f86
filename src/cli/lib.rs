//! The command line: arguments, runtime and exit code. The node itself is in `node`; client
//! commands talk to it over REST like any other client.
//!
//! Invariants: a closed standard output never causes a panic; each error has its exit code in
//! `error.rs`; a command prints only its result on standard output.

mod actors;
mod adopt;
mod adoption_report;
mod area_file;
mod args;
pub mod bench;
mod client;
mod connector;
mod credentials;
mod dev;
mod edits;
mod error;
mod files;
mod format;
mod groups;
mod help;
mod leave;
mod list;
mod location;
mod log_level;
mod lost;
mod manual;
mod nearby;
mod node_address;
mod objects;
mod output;
mod point;
mod progress;
mod repair;
mod security;
mod selection;
mod signals;
mod snapshot;
mod start;
mod stateful_set;
mod status;
mod systemd;
mod trace;
mod transaction;
mod transaction_operation;
mod watch;
mod world;

use std::{
    io::{Write as _, stderr},
    process::ExitCode,
};

use clap::FromArgMatches as _;
use http::Method;
use tokio::runtime::{Builder, Runtime};

use self::{
    args::{
        Cli, Command, ConfigCommand, ConfigFile, ConnectionArgs, DebugCommand, LostCommand,
        TraceCommand,
    },
    client::{ApiClient, CliRequest, encode},
    error::CliError,
};
pub use self::{
    connector::Connector,
    credentials::{CredentialError, Credentials},
};
pub use nomad_client::transport::ClientStream;
use nomad_config::{self as config, Loaded, ProcessEnv, Sources};

const MISPLACED_SECRET: &str = "an argument that looks like a key or a token is not valid there, \
                                and is not shown; see --help";

/// Runs the command in the process arguments and returns its exit code.
pub fn run() -> ExitCode {
    let parsed = help::command()
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version also arrive here, with exit code 0. A closed output is ignored.
            let _ = match error.use_stderr() && quotes_secret(&error) {
                true => writeln!(stderr(), "nomad: {MISPLACED_SECRET}"),
                false => error.print(),
            };
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match dispatch(cli.command) {
        Ok(code) => code,
        Err(error) if error.is_broken_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(stderr(), "nomad: {error}");
            error.exit_code()
        }
    }
}

/// Whether a usage error repeats an argument that looks like a key or a token.
fn quotes_secret(error: &clap::Error) -> bool {
    let mut quoted = error.context().map(|(_, value)| value.to_string());
    quoted.any(|text| config::redact(&text) != text)
}

fn dispatch(command: Command) -> Result<ExitCode, CliError> {
    match command {
        Command::Start(args) => return start::run(args),
        Command::Dev(args) => return dev::run(args),
        Command::Config { command: ConfigCommand::Check(file) } => check(file)?,
        Command::Completions { shell } => manual::print_completions(shell)?,
        Command::Manual { dir } => manual::write_pages(&dir)?,
        Command::Put(args) => {
            objects::check(args.content.value.as_deref(), args.content.file.as_deref())?;
            run_and_print(&args.connection, async |client| objects::put(&client, &args).await)?;
        }
        Command::Update(args) => {
            objects::check(args.content.value.as_deref(), args.content.file.as_deref())?;
            run_and_print(&args.connection, async |client| objects::update(&client, &args).await)?;
        }
        Command::Increment(args) => {
            run_and_print(&args.connection, async |client| edits::increment(&client, &args).await)?
        }
        Command::Patch(args) => {
            objects::check(args.patch.as_deref(), args.file.as_deref())?;
            run_and_print(&args.connection, async |client| edits::patch(&client, &args).await)?;
        }
        Command::Touch(args) => {
            run_and_print(&args.connection, async |client| edits::touch(&client, &args).await)?
        }
        Command::Txn(args) => {
            let body = transaction::read_body(&args)?;
            let run = async |client| transaction::run(&client, &args, &body).await;
            run_and_print(&args.connection, run)?;
        }
        Command::Get(args) => with_client(&args.connection, async |client| {
            objects::get(&client, &args, output::write).await
        })?,
        Command::List(args) => {
            run_and_print(&args.connection, async |client| list::run(&client, &args).await)?
        }
        Command::Delete(args) => with_client(&args.connection, async |client| {
            objects::delete(&client, &args, output::write).await
        })?,
        Command::Status(args) => {
            run_and_print(&args.show.connection, async |client| status::run(&client, &args).await)?
        }
        Command::Locate(args) => {
            let locate = async |client| location::locate(&client, &args, output::write).await;
            with_client(&args.show.connection, locate)?
        }
        Command::Nearby(args) => run_and_print(&args.spatial.connection, async |client| {
            nearby::nearby(&client, &args).await
        })?,
        Command::Within(args) => run_and_print(&args.spatial.connection, async |client| {
            nearby::within(&client, &args).await
        })?,
        Command::Watch(args) => watch::run(&args)?,
        Command::Move(args) => {
            run_and_print(&args.connection, async |client| objects::move_to(&client, &args).await)?
        }
        Command::MoveHome(args) => run_and_print(&args.connection, async |client| {
            location::move_home(&client, &args).await
        })?,
        Command::Adopt(args) => {
            run_and_print(&args.connection, async |client| adopt::run(&client, &args).await)?
        }
        Command::Lost { command } => match command {
            LostCommand::List(args) => {
                run_and_print(&args.connection, async |client| lost::list(&client, &args).await)?
            }
            LostCommand::Get(args) => {
                run_and_print(&args.connection, async |client| lost::get(&client, &args).await)?
            }
            LostCommand::Take(args) => {
                run_and_print(&args.connection, async |client| lost::take(&client, &args).await)?
            }
            LostCommand::Drop(args) => {
                run_and_print(&args.connection, async |client| lost::discard(&client, &args).await)?
            }
        },
        Command::Leave(args) => {
            run_and_print(&args.connection, async |client| leave::run(&client, &args).await)?
        }
        Command::Groups(args) => {
            run_and_print(&args.connection, async |client| groups::run(&client, &args).await)?
        }
        Command::World(args) => {
            run_and_print(&args.connection, async |client| world::run(&client, &args).await)?
        }
        Command::Position(args) => {
            run_and_print(&args.connection, async |client| world::position(&client, &args).await)?
        }
        Command::Repair(args) => {
            run_and_print(&args.connection, async |client| repair::run(&client, &args).await)?
        }
        Command::LogLevel(args) => {
            run_and_print(&args.connection, async |client| log_level::run(&client, &args).await)?
        }
        Command::Actors(args) => {
            run_and_print(&args.connection, async |client| actors::run(&client, &args).await)?
        }
        Command::Trace(mut args) => match args.command.take() {
            Some(TraceCommand::Capture(args)) => run_and_print(&args.connection, async |client| {
                trace::capture::run(&client, &args).await
            })?,
            None => with_client(&args.connection, async |client| trace::run(&client, &args).await)?,
        },
        Command::Debug { command: DebugCommand::Kill { actor, connection } } => {
            run_and_print(&connection, async |client| kill(&client, &actor).await)?;
        }
        Command::Snapshot(args) => {
            with_client(&args.connection, async |client| snapshot::save(&client, &args).await)?;
        }
        Command::Restore(args) => {
            run_and_print(&args.connection, async |client| {
                snapshot::restore(&client, &args).await
            })?;
        }
        Command::Import(args) => files::import(&args)?,
        Command::Export(args) => {
            with_client(&args.connection, async |client| files::export(&client, &args).await)?;
        }
        Command::Network { command } => security::network::run(command)?,
        Command::Token { command } => security::token::run(command)?,
        Command::Bench(args) => bench::entry::run(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a client command and prints its result.
fn run_and_print(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(ApiClient) -> Result<Vec<u8>, CliError>,
) -> Result<(), CliError> {
    with_client(connection, async |client| output::write(&command(client).await?))
}

/// Runs a client command against the node that `connection` names.
fn with_client(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(ApiClient) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let client = find_client(connection)?;
    runtime(Builder::new_current_thread())?.block_on(command(client))
}

/// Returns a client of the node that `connection` names.
fn find_client(connection: &ConnectionArgs) -> Result<ApiClient, CliError> {
    let base = node_address::find(connection, std::env::var_os("NOMAD_URL"), &cwd()?)?;
    ApiClient::new(base, connection.credentials.load()?, connection.timeout)
}

/// `nomad config check`.
fn check(file: ConfigFile) -> Result<(), CliError> {
    let loaded = load_config(file, Vec::new())?;
    for warning in loaded.warnings.iter().chain(&security::file_warnings(&loaded.config)) {
        let _ = writeln!(stderr(), "nomad: warning: {warning}");
    }
    output::write(loaded.to_yaml().as_bytes())
}

fn load_config(
    file: ConfigFile,
    flags: Vec<(String, String, &'static str)>,
) -> Result<Loaded, CliError> {
    Ok(config::load(Sources { file: file.file, flags, ..Sources::new(&ProcessEnv) })?)
}

/// `nomad debug kill`.
async fn kill(client: &ApiClient, actor: &str) -> Result<Vec<u8>, CliError> {
    let path = format!("/nomad/debug/actors/{}/kill", encode(actor));
    client.send(CliRequest::new(Method::POST, path, format!("kill {actor:?}"))).await?;
    Ok(format!("killed {actor}; nomad actors shows its state\n").into_bytes())
}

fn cwd() -> Result<std::path::PathBuf, CliError> {
    std::env::current_dir().map_err(CliError::setup("find the working directory"))
}

fn runtime(mut builder: Builder) -> Result<Runtime, CliError> {
    builder.enable_all().build().map_err(CliError::setup("start the runtime"))
}
