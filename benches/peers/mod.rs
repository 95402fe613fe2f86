//! The systems of the group bench: nomad and those it is compared with. Each runs as separate
//! processes on 127.0.0.1 with a temporary data directory, and has a client for its native
//! protocol.

mod delay;
pub mod etcd;
pub mod growth;
pub mod load;
pub mod nats;
pub mod network;
pub mod nodes;
pub mod pipeline;
pub mod recovery;
pub mod redis;
pub mod round_trips;
pub mod rows;

use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};

use crate::support::process::Process;

/// Deadline for a system to start serving.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of one attempt in [`retry_until_ok`].
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Locates the other systems' executables.
#[derive(Debug, Clone)]
pub struct Programs {
    dir: PathBuf,
}

impl Programs {
    /// Searches `dir`, where `install.sh` unpacks them, then `PATH`.
    pub fn in_dir(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// Returns a command that runs `program`; `None` if it is not installed.
    pub fn command(&self, program: &str) -> Option<Command> {
        let unpacked = ["usr/bin", "usr/sbin"].map(|dir| self.dir.join(dir).join(program));
        let path = env::var_os("PATH").unwrap_or_default();
        let in_path = env::split_paths(&path).map(|dir| dir.join(program)).collect::<Vec<_>>();
        let found = unpacked.into_iter().chain(in_path).find(|path| path.is_file())?;
        let mut command = Command::new(found);
        command.env_clear().env("PATH", path);
        if let Some(libraries) = self.libraries() {
            command.env("LD_LIBRARY_PATH", libraries);
        }
        Some(command)
    }

    /// Returns the library path of the unpacked programs.
    fn libraries(&self) -> Option<OsString> {
        let entries = fs::read_dir(self.dir.join("usr/lib")).ok()?;
        let dirs = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir());
        env::join_paths(dirs).ok()
    }
}

/// Starts a program in `dir`, with its stderr in a log file there.
pub fn start(name: &str, mut command: Command, dir: &Path) -> Result<Process> {
    let log = File::create(dir.join(format!("{name}.log")))?;
    command.stderr(log).current_dir(dir);
    Process::start(name, command)
}

/// Returns a currently free port on 127.0.0.1.
pub fn free_port() -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    Ok(listener.local_addr()?.port())
}

/// Returns `N` distinct free ports.
pub fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let listeners: Vec<_> =
        (0..N).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<Result<_, _>>()?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}

#[allow(clippy::disallowed_methods, reason = "a bench measures real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Tries `attempt` until it succeeds, and fails with its last error after [`START_TIMEOUT`].
pub async fn retry_until_ok<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let begin = now();
    loop {
        // An attempt that hangs counts as failed.
        let tried = tokio::time::timeout(ATTEMPT_TIMEOUT, attempt()).await;
        match tried.unwrap_or_else(|_| Err(anyhow!("no response within {ATTEMPT_TIMEOUT:?}"))) {
            Ok(done) => return Ok(done),
            Err(error) if begin.elapsed() > START_TIMEOUT => {
                return Err(error).with_context(|| format!("{what}: not within {START_TIMEOUT:?}"));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Creates the directory of one server.
pub fn subdir(dir: &Path, name: &str) -> Result<PathBuf> {
    let path = dir.join(name);
    fs::create_dir_all(&path)?;
    Ok(path)
}

/// Fails unless `response` starts with `wanted`.
pub fn expect_prefix(response: &str, wanted: &str) -> Result<()> {
    if response.starts_with(wanted) {
        return Ok(());
    }
    bail!("{:?} does not start with {wanted:?}", response.chars().take(200).collect::<String>())
}
