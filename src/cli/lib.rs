//! The command line: arguments, runtime, exit code. What a node does is in `node`; the client commands talk to one over
//! REST, as any other client does.
//!
//! Invariants: nothing panics because a reader of standard output has gone; each error has its exit code in `error.rs`; what a
//! command prints on standard output is its result and nothing else.

mod actors;
mod adopt;
mod args;
pub mod bench;
mod dev;
mod error;
mod help;
mod leave;
mod list;
mod load;
mod location;
mod log_level;
mod lost;
mod manager;
mod nearby;
mod node_address;
mod objects;
mod output;
mod repair;
mod rest;
mod selection;
mod shown;
mod signals;
mod snapshot;
mod start;
mod stateful_set;
mod status;
mod trace;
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
    error::CliError,
    rest::{CliRequest, Rest, encode},
};
use nomad_config::{self as config, Loaded, ProcessEnv, Sources};

/// Does what the arguments of this process say, and returns its exit code.
pub fn run() -> ExitCode {
    let parsed = help::command()
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            // Help and version come this way too, with exit code 0. A reader that has gone wants none of it.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    match dispatch(cli.command) {
        Ok(code) => code,
        Err(error) if error.is_reader_gone() => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(stderr(), "nomad: {error}");
            error.exit_code()
        }
    }
}

fn dispatch(command: Command) -> Result<ExitCode, CliError> {
    match command {
        Command::Start(args) => return start::run(args),
        Command::Dev(args) => return dev::run(args),
        Command::Config { command: ConfigCommand::Check(file) } => check(file)?,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut help::command(), "nomad", &mut script);
            output::write(&script)?;
        }
        Command::Put(args) => {
            objects::check(&args.content)?;
            show(&args.connection, async |rest| objects::put(&rest, &args).await)?;
        }
        Command::Update(args) => {
            objects::check(&args.content)?;
            show(&args.connection, async |rest| objects::update(&rest, &args).await)?;
        }
        Command::Get(args) => {
            ask(&args.connection, async |rest| objects::get(&rest, &args, output::write).await)?
        }
        Command::List(args) => show(&args.connection, async |rest| list::run(&rest, &args).await)?,
        Command::Delete(args) => {
            ask(&args.connection, async |rest| objects::delete(&rest, &args, output::write).await)?
        }
        Command::Status(args) => {
            show(&args.show.connection, async |rest| status::run(&rest, &args).await)?
        }
        Command::Locate(args) => {
            let locate = async |rest| location::locate(&rest, &args, output::write).await;
            ask(&args.show.connection, locate)?
        }
        Command::Nearby(args) => {
            show(&args.places.connection, async |rest| nearby::nearby(&rest, &args).await)?
        }
        Command::Within(args) => {
            show(&args.places.connection, async |rest| nearby::within(&rest, &args).await)?
        }
        Command::Move(args) => {
            show(&args.connection, async |rest| objects::move_to(&rest, &args).await)?
        }
        Command::MoveHome(args) => {
            show(&args.connection, async |rest| location::move_home(&rest, &args).await)?
        }
        Command::Adopt(args) => {
            show(&args.connection, async |rest| adopt::run(&rest, &args).await)?
        }
        Command::Lost { command } => match command {
            LostCommand::List(args) => {
                show(&args.connection, async |rest| lost::list(&rest, &args).await)?
            }
            LostCommand::Get(args) => {
                show(&args.connection, async |rest| lost::get(&rest, &args).await)?
            }
            LostCommand::Take(args) => {
                show(&args.connection, async |rest| lost::take(&rest, &args).await)?
            }
            LostCommand::Drop(args) => {
                show(&args.connection, async |rest| lost::discard(&rest, &args).await)?
            }
        },
        Command::Leave(args) => {
            show(&args.connection, async |rest| leave::run(&rest, &args).await)?
        }
        Command::World(args) => {
            show(&args.connection, async |rest| world::run(&rest, &args).await)?
        }
        Command::Position(args) => {
            show(&args.connection, async |rest| world::position(&rest, &args).await)?
        }
        Command::Repair(args) => {
            show(&args.connection, async |rest| repair::run(&rest, &args).await)?
        }
        Command::LogLevel(args) => {
            show(&args.connection, async |rest| log_level::run(&rest, &args).await)?
        }
        Command::Actors(args) => {
            show(&args.connection, async |rest| actors::run(&rest, &args).await)?
        }
        Command::Trace(mut args) => match args.command.take() {
            Some(TraceCommand::Capture(args)) => {
                show(&args.connection, async |rest| trace::capture::run(&rest, &args).await)?
            }
            None => ask(&args.connection, async |rest| trace::run(&rest, &args).await)?,
        },
        Command::Debug { command: DebugCommand::Kill { actor, connection } } => {
            show(&connection, async |rest| kill(&rest, &actor).await)?;
        }
        Command::Snapshot(connection) => {
            ask(&connection, async |rest| snapshot::save(&rest).await)?;
        }
        Command::Restore(connection) => {
            show(&connection, async |rest| snapshot::restore(&rest).await)?;
        }
        Command::Bench(args) => load::run(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs a command that talks to a node, and prints what it gives.
fn show(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(Rest) -> Result<Vec<u8>, CliError>,
) -> Result<(), CliError> {
    ask(connection, async |rest| output::write(&command(rest).await?))
}

/// Runs a client command against the node that `connection` names.
fn ask(
    connection: &ConnectionArgs,
    command: impl AsyncFnOnce(Rest) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let base = node_address::find(connection, std::env::var_os("NOMAD_URL"), &cwd()?)?;
    let rest = Rest::new(base, connection.timeout);
    runtime(Builder::new_current_thread())?.block_on(command(rest))
}

/// `nomad config check`.
fn check(file: ConfigFile) -> Result<(), CliError> {
    let loaded = load_config(file, Vec::new())?;
    for warning in &loaded.warnings {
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
async fn kill(rest: &Rest, actor: &str) -> Result<Vec<u8>, CliError> {
    let path = format!("/nomad/debug/actors/{}/kill", encode(actor));
    rest.send(CliRequest::new(Method::POST, path, format!("kill {actor:?}"))).await?;
    Ok(format!("killed {actor}; nomad actors shows what became of it\n").into_bytes())
}

fn cwd() -> Result<std::path::PathBuf, CliError> {
    std::env::current_dir().map_err(CliError::setup("find the working directory"))
}

fn runtime(mut builder: Builder) -> Result<Runtime, CliError> {
    builder.enable_all().build().map_err(CliError::setup("start the runtime"))
}
