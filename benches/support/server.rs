//! A server under load: the node or a baseline, as a child process with a fresh data directory.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nomad::cli::bench::{BenchApi, BenchTarget};
use rustix::process::Signal;
use serde::Deserialize;
use tempfile::TempDir;

use super::{
    allocations,
    baseline::{Baseline, Ready},
    counters::{self, Counters},
    process::Process,
};

/// Returns the node's executable: `NOMAD_BENCH_NODE`, or else the one of this build.
pub fn node_binary() -> std::ffi::OsString {
    std::env::var_os("NOMAD_BENCH_NODE").unwrap_or_else(|| env!("CARGO_BIN_EXE_nomad").into())
}
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Node,
    Baseline(Baseline),
}

impl Kind {
    /// The name shown in tables.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Baseline(baseline) => baseline.name(),
        }
    }
}

/// How a node differs from the default one.
#[derive(Debug, Clone, Default)]
pub struct NodeOptions {
    /// Replaces [`node_binary`].
    pub binary: Option<PathBuf>,
    pub is_earth: bool,
    /// Whether the read cache has a fixed size, so that memory does not depend on the machine.
    pub has_fixed_cache: bool,
    /// Replaces the default of `node.storage.durability`.
    pub durability: Option<&'static str>,
}

impl NodeOptions {
    pub const EARTH: Self =
        Self { binary: None, is_earth: true, has_fixed_cache: false, durability: None };
}

/// A running server, killed on drop.
pub struct Server {
    kind: Kind,
    options: NodeOptions,
    process: Process,
    rest: Option<String>,
    storage: Option<String>,
    dir: TempDir,
}

/// The node's log line with its listen addresses.
#[derive(Deserialize)]
struct NodeRunning {
    msg: String,
    #[serde(rename = "REST")]
    rest: String,
    storage: String,
}

fn make_dir(scratch: &Path) -> Result<TempDir> {
    let dir = tempfile::Builder::new().prefix("nomad-bench-").tempdir_in(scratch);
    dir.with_context(|| format!("cannot make a directory in {}", scratch.display()))
}

impl Server {
    /// Starts a server with its data under `scratch` and waits until it serves.
    pub fn start(kind: Kind, scratch: &Path) -> Result<Server> {
        Server::start_with(kind, scratch, false)
    }

    /// Like [`start`](Self::start), for a row that measures memory.
    pub fn start_with_fixed_cache(kind: Kind, scratch: &Path) -> Result<Server> {
        let options = NodeOptions { has_fixed_cache: true, ..NodeOptions::default() };
        Server::start_in(make_dir(scratch)?, kind, options, false)
    }

    /// Like [`start`](Self::start), with allocation counting. Finish with [`end`](Self::end).
    pub fn start_counted(kind: Kind, scratch: &Path) -> Result<Server> {
        Server::start_with(kind, scratch, true)
    }

    /// Like [`start`](Self::start), for a node with these options.
    pub fn start_node_with(options: NodeOptions, scratch: &Path) -> Result<Server> {
        Server::start_node(make_dir(scratch)?, options, false)
    }

    /// Stops the server and returns its allocation count.
    pub fn end(self) -> Result<u64> {
        let Server { kind, process, dir, .. } = self;
        process.end((kind == Kind::Node).then_some(Signal::TERM))?;
        allocations::read(dir.path())
    }

    fn start_with(kind: Kind, scratch: &Path, counts_allocations: bool) -> Result<Server> {
        Server::start_in(make_dir(scratch)?, kind, NodeOptions::default(), counts_allocations)
    }

    /// Kills the server and restarts it on the same data.
    pub fn restart(self) -> Result<Server> {
        let Server { kind, options, process, dir, .. } = self;
        drop(process);
        Server::start_in(dir, kind, options, false)
    }

    /// Lets a node shut down, and restarts it on the same data.
    pub fn restart_gracefully(self) -> Result<Server> {
        let Server { kind, options, process, dir, .. } = self;
        process.end(Some(Signal::TERM))?;
        Server::start_in(dir, kind, options, false)
    }

    fn start_in(
        dir: TempDir,
        kind: Kind,
        options: NodeOptions,
        counts_allocations: bool,
    ) -> Result<Server> {
        match kind {
            Kind::Node => Server::start_node(dir, options, counts_allocations),
            Kind::Baseline(baseline) => Server::start_baseline(dir, baseline, counts_allocations),
        }
    }

    fn start_node(dir: TempDir, options: NodeOptions, counts_allocations: bool) -> Result<Server> {
        let mut command = Command::new(options.binary.clone().map_or_else(node_binary, Into::into));
        command.arg("start").arg("--data-dir").arg(dir.path().join("data"));
        // Keep the caller's environment and working directory from configuring the node.
        command.env_clear().envs(env::vars().filter(|(name, _)| name == "PATH" || name == "HOME"));
        command
            .env("LOG_LEVEL", "info")
            .env("LOG_FORMAT", "json")
            .env("BOOTSTRAP_MDNS", "false")
            .current_dir(dir.path());
        if options.has_fixed_cache {
            command.env("NODE_STORAGE_CACHEBYTES", "32MiB");
        }
        if options.is_earth {
            command.env("NODE_WORLD_KIND", "earth");
        }
        command.envs(options.durability.map(|it| ("NODE_STORAGE_DURABILITY", it)));
        if counts_allocations {
            allocations::count(&mut command, dir.path())?;
        }
        let mut process = Process::start("the node", command)?;
        let running = process.wait_for(START_TIMEOUT, |line| {
            serde_json::from_str::<NodeRunning>(line).ok().filter(|it| it.msg == "Node running")
        })?;
        let (rest, storage) = (Some(running.rest), Some(running.storage));
        Ok(Server { kind: Kind::Node, options, process, rest, storage, dir })
    }

    fn start_baseline(
        dir: TempDir,
        baseline: Baseline,
        counts_allocations: bool,
    ) -> Result<Server> {
        let mut command = Command::new(env::current_exe()?);
        if counts_allocations {
            allocations::count(&mut command, dir.path())?;
        }
        command.args(["--serve", baseline.name(), "--dir"]).arg(dir.path());
        let mut process = Process::start(baseline.name(), command)?;
        let ready: Ready =
            process.wait_for(START_TIMEOUT, |line| serde_json::from_str(line).ok())?;
        let (kind, options) = (Kind::Baseline(baseline), NodeOptions::default());
        Ok(Server { kind, options, process, rest: ready.rest, storage: ready.storage, dir })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// `host:port` of its REST listener.
    pub fn rest(&self) -> Result<&str> {
        self.rest.as_deref().with_context(|| format!("{} has no REST listener", self.kind.name()))
    }

    /// `host:port` of its storage listener.
    pub fn storage(&self) -> Result<&str> {
        let storage = self.storage.as_deref();
        storage.with_context(|| format!("{} has no gRPC listener", self.kind.name()))
    }

    /// The target of REST load.
    pub fn rest_target(&self) -> Result<BenchTarget> {
        let base = format!("http://{}", self.rest()?).parse()?;
        Ok(BenchTarget::Rest { base, api: BenchApi::Objects })
    }

    /// The target of gRPC load.
    pub fn grpc_target(&self) -> Result<BenchTarget> {
        Ok(BenchTarget::Grpc { storage: self.storage()?.parse()? })
    }

    /// Reads the counters; `None` for a server that writes nothing.
    pub async fn counters(&mut self) -> Result<Option<Counters>> {
        match self.kind {
            Kind::Node => counters::scrape(self.rest()?).await.map(Some),
            Kind::Baseline(Baseline::Minimal) => {
                self.process.send_line("counters")?;
                let response = self
                    .process
                    .wait_for(RESPONSE_TIMEOUT, |line| serde_json::from_str(line).ok())?;
                Ok(Some(response))
            }
            Kind::Baseline(Baseline::BareWarp | Baseline::BareTonic) => Ok(None),
        }
    }
}
