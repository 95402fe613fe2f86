//! A server under load: the real node or a yardstick, as a child process with its own fresh data directory.

use std::{env, path::Path, process::Command, time::Duration};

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

/// The node's command line.
const NODE: &str = env!("CARGO_BIN_EXE_nomad");
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// What kind of server it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The node of this package.
    Node,
    /// A server of the bench itself.
    Baseline(Baseline),
}

impl Kind {
    /// Its name in tables.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Baseline(baseline) => baseline.name(),
        }
    }
}

/// A running server. It ends when it is dropped.
pub struct Server {
    kind: Kind,
    process: Process,
    rest: Option<String>,
    storage: Option<String>,
    dir: TempDir,
}

/// The node's line that says where it serves.
#[derive(Deserialize)]
struct NodeRunning {
    msg: String,
    #[serde(rename = "REST")]
    rest: String,
    storage: String,
}

impl Server {
    /// Starts a server with its data under `scratch` and waits until it serves.
    pub fn start(kind: Kind, scratch: &Path) -> Result<Server> {
        Server::start_with(kind, scratch, false)
    }

    /// The same with an allocator that counts. To be ended with [`end`](Self::end).
    pub fn start_counted(kind: Kind, scratch: &Path) -> Result<Server> {
        Server::start_with(kind, scratch, true)
    }

    /// Ends it, and returns how many allocations it has made.
    pub fn end(self) -> Result<u64> {
        let Server { kind, process, dir, .. } = self;
        process.end((kind == Kind::Node).then_some(Signal::TERM))?;
        allocations::read(dir.path())
    }

    fn start_with(kind: Kind, scratch: &Path, counts_allocations: bool) -> Result<Server> {
        let dir = tempfile::Builder::new()
            .prefix("nomad-bench-")
            .tempdir_in(scratch)
            .with_context(|| format!("cannot make a directory in {}", scratch.display()))?;
        Server::start_in(dir, kind, counts_allocations)
    }

    /// Kills it, and starts it again with the data that it had.
    pub fn restart(self) -> Result<Server> {
        let Server { kind, process, dir, .. } = self;
        drop(process);
        Server::start_in(dir, kind, false)
    }

    fn start_in(dir: TempDir, kind: Kind, counts_allocations: bool) -> Result<Server> {
        match kind {
            Kind::Node => Server::start_node(dir, counts_allocations),
            Kind::Baseline(baseline) => Server::start_baseline(dir, baseline, counts_allocations),
        }
    }

    fn start_node(dir: TempDir, counts_allocations: bool) -> Result<Server> {
        let mut command = Command::new(NODE);
        command.arg("start").arg("--data-dir").arg(dir.path().join("data"));
        // Nothing of the caller's environment configures the node, and its own directory holds no configuration.
        command.env_clear().envs(env::vars().filter(|(name, _)| name == "PATH" || name == "HOME"));
        command
            .env("LOG_LEVEL", "info")
            .env("LOG_FORMAT", "json")
            .env("BOOTSTRAP_MDNS", "false")
            .current_dir(dir.path());
        if counts_allocations {
            allocations::count(&mut command, dir.path())?;
        }
        let mut process = Process::start("the node", command)?;
        let running = process.wait_for(START_TIMEOUT, |line| {
            serde_json::from_str::<NodeRunning>(line).ok().filter(|it| it.msg == "Node running")
        })?;
        let (rest, storage) = (Some(running.rest), Some(running.storage));
        Ok(Server { kind: Kind::Node, process, rest, storage, dir })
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
        let kind = Kind::Baseline(baseline);
        Ok(Server { kind, process, rest: ready.rest, storage: ready.storage, dir })
    }

    /// What kind of server it is.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Its process id.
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

    /// Its counters; `None` for a server that writes nothing.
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
