//! `nomad start`: loads the configuration, sets up logging, and runs the node until a signal
//! arrives.

use std::{pin::pin, process::ExitCode};

use clap::{Args, ValueEnum};
use futures::FutureExt as _;
use tokio::{runtime::Builder, signal::unix::Signal};
use tracing::{Level, error, info, warn};

use super::{
    configuration::{ConfigFile, load_config},
    signals::Signals,
    systemd::{self, NotifyState},
};
use crate::{error::CliError, output::format::print_status, runtime};
use nomad_config::{Config, Loaded};
use nomad_node::{Node, StartOptions};
use nomad_telemetry as telemetry;

pub(crate) const START_HELP: &str = "\
Examples:
  nomad start
  nomad start --type super-peer --config configs/config.yaml
  nomad start --data-dir /var/lib/nomad
  nomad start --bootstrap 10.0.0.1:4001 --bootstrap 10.0.0.2:4001
  NODE_PORTS_REST=8080 nomad start

Every configuration key can be set from the environment. Once it serves, the node logs \"Node running\"
with its addresses. SIGTERM or SIGINT stops it gracefully, a second signal immediately. SIGHUP reloads
log.level.";

/// `nomad start`.
#[derive(Debug, Args)]
pub(crate) struct StartArgs {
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

/// The role that a node is started in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum RoleArg {
    /// Becomes a super-peer only if there is none
    #[default]
    Peer,
    /// Always leads a group
    SuperPeer,
}

/// Runs a node until it is signalled or fails.
pub(crate) fn run(args: StartArgs) -> Result<ExitCode, CliError> {
    let data_dir = args.data_dir.map(|dir| ("node.dataDir".to_owned(), dir, "--data-dir"));
    let bootstrap = args.bootstrap.into_iter();
    let bootstrap = bootstrap.map(|at| ("bootstrap.peers".to_owned(), at, "--bootstrap"));
    let flags: Vec<_> = data_dir.into_iter().chain(bootstrap).collect();
    let read = move || load_config(args.config.clone(), flags.clone());
    let loaded = read()?;
    let is_named = args.super_peer_named.is_some_and(|it| loaded.config.node.name == Some(it));
    let permanent = args.role == RoleArg::SuperPeer || is_named;
    let options = StartOptions {
        permanent,
        rejoin_as_new: args.rejoin_as_new,
        accept_restored: args.accept_restored,
        ..StartOptions::new(loaded.config.clone())
    };
    run_logged(&loaded.config, async |signals| {
        for warning in &loaded.warnings {
            warn!("{warning}");
        }
        if let Some(hangup) = signals.take_hangup() {
            tokio::spawn(reread_log_level(hangup, read));
        }
        Ok(serve(options, signals).await)
    })
}

/// Runs `serve` on a new runtime, with logging configured and signal handlers installed.
pub(crate) fn run_logged(
    config: &Config,
    serve: impl AsyncFnOnce(&mut Signals) -> Result<ExitCode, CliError>,
) -> Result<ExitCode, CliError> {
    // One worker per core, with default scheduling. A single worker, or `SCHED_BATCH`, is up to a
    // fifth faster only where several nodes share cores: the first limits a node to one core, and
    // the second delays every request beside a busy program.
    let runtime = runtime(Builder::new_multi_thread())?;
    let guard = {
        let _entered = runtime.enter();
        let installed = telemetry::install(&config.log, &config.otlp, config.node.name.as_deref());
        installed.map_err(CliError::setup("set up the log"))?
    };
    let code = runtime.block_on(async {
        let mut signals = Signals::open()?;
        let code = serve(&mut signals).await;
        tokio::select! {
            biased;
            code = signals.next() => std::process::exit(code),
            () = guard.flush() => code,
        }
    });
    // A blocked thread, say on a hung disk, must not delay the exit.
    runtime.shutdown_background();
    code
}

/// Reloads `log.level` on each SIGHUP. Other configuration changes need a restart.
async fn reread_log_level(
    mut hangup: Signal,
    read: impl Fn() -> Result<Loaded, CliError> + Send + 'static,
) {
    while hangup.recv().await.is_some() {
        let level = read().map(|loaded| loaded.config.log.level);
        let set = |level: String| telemetry::set_log_level(&level).map_err(|e| e.to_string());
        match level.map_err(|error| error.to_string()).and_then(set) {
            Ok(()) => info!("log.level was read again"),
            Err(reason) => warn!(reason, "log.level cannot be read again, and stays"),
        }
    }
}

async fn serve(options: StartOptions, signals: &mut Signals) -> ExitCode {
    loop {
        if let Some(code) = serve_one(options.clone(), signals).await {
            return code;
        }
    }
}

/// Runs one node until it stops. `None` means that it should rejoin as a new node.
async fn serve_one(options: StartOptions, signals: &mut Signals) -> Option<ExitCode> {
    let rejoins = options.rejoin_as_new;
    let started = tokio::select! {
        biased;
        _ = signals.next() => return Some(ExitCode::SUCCESS),
        started = Node::start(options) => started,
    };
    let mut node = match started {
        Ok(node) => node,
        Err(error) => {
            fail(&error.to_string());
            return Some(ExitCode::FAILURE);
        }
    };
    systemd::notify(NotifyState::Ready);
    let mut alive = pin!(systemd::run_watchdog());
    let mut ready = pin!(node.ready().fuse());
    let mut superseded = pin!(node.superseded().fuse());
    let mut is_signalled = false;
    let code = loop {
        tokio::select! {
            biased;
            _ = signals.next() => {
                info!("stopping; a second signal stops at once");
                is_signalled = true;
                break Some(ExitCode::SUCCESS);
            }
            reason = node.ended() => {
                fail(&reason);
                break Some(ExitCode::FAILURE);
            }
            () = &mut superseded, if rejoins => break None,
            () = &mut ready => log_running(&node),
            never = &mut alive => match never {},
        }
    };
    if code.is_some() {
        systemd::notify(NotifyState::Stopping);
    }
    let stopped = async {
        if is_signalled {
            node.retire().await;
        }
        node.stop().await;
    };
    tokio::select! {
        biased;
        // Exit immediately: flush nothing, join no thread.
        code = signals.next() => std::process::exit(code),
        never = &mut alive => match never {},
        () = stopped => code,
    }
}

fn log_running(node: &Node) {
    let (addresses, view) = (node.addresses(), node.backend().service.view.load_full());
    info!(
        role = view.role(),
        state = view.state.as_str(),
        REST = %addresses.rest,
        peer = %addresses.peer,
        storage = %addresses.storage,
        overlay = addresses.overlay,
        nodeId = addresses.node_id,
        pid = std::process::id(),
        dataDir = %addresses.data_dir.display(),
        "Node running"
    );
}

/// Reports why the node stops, on standard error if logging is off.
pub(crate) fn fail(reason: &str) {
    if tracing::enabled!(Level::ERROR) {
        error!("{reason}");
    } else {
        print_status(reason);
    }
}
