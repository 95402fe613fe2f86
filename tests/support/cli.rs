//! Runs the `nomad` command and captures its output.

use std::{
    path::Path,
    process::{Command as StdCommand, Stdio},
};

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use tokio::{io::AsyncWriteExt as _, process::Command};

use super::{
    RESPONSE_TIMEOUT,
    node::{Node, clean_env},
    within,
};

/// A builder for one run of the program.
pub struct Invocation {
    command: StdCommand,
    stdin: Option<Vec<u8>>,
    limits: Vec<(Resource, u64)>,
    name: String,
}

/// The result of a run.
#[derive(Debug)]
pub struct CliOutput {
    /// The exit code; -1 for a death by signal.
    pub code: i32,
    pub stdout: Vec<u8>,
    pub stderr: String,
}

/// Sets a limit of a running process.
pub fn limit_process(pid: u32, resource: Resource, max: u64) {
    let pid = Pid::from_raw(pid.try_into().unwrap()).unwrap();
    prlimit(Some(pid), resource, Rlimit { current: Some(max), maximum: Some(max) }).unwrap();
}

/// Prepares `nomad args...`.
pub fn nomad<'a>(args: impl IntoIterator<Item = &'a str>) -> Invocation {
    let args: Vec<_> = args.into_iter().collect();
    let mut command = StdCommand::new(crate::node::current_binary());
    clean_env(&mut command).args(&args).current_dir(std::env::temp_dir());
    if args.first() == Some(&"start") {
        // Keep the node from discovering the nodes of other tests.
        command.env("BOOTSTRAP_MDNS", "false");
    }
    Invocation {
        command,
        stdin: None,
        limits: Vec::new(),
        name: format!("nomad {}", args.join(" ")),
    }
}

impl Invocation {
    /// Targets this node by its REST address, with its authority and token if it has them.
    pub fn on(mut self, node: &Node) -> Self {
        let credentials = &node.credentials;
        self.command.args(["--url", &credentials.url(&node.rest)]);
        self.command.envs(credentials.ca.iter().map(|ca| ("NOMAD_CA", ca)));
        self.command.envs(credentials.token.iter().map(|token| ("NOMAD_TOKEN", token)));
        self
    }

    /// Sets the standard input.
    pub fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = Some(bytes.into());
        self
    }

    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.command.env(name, value);
        self
    }

    /// Limits the CPU time; the kernel kills the process at the limit.
    pub fn cpu_seconds(mut self, seconds: u64) -> Self {
        self.limits.push((Resource::Cpu, seconds));
        self
    }

    /// Limits the writable memory, touched or not; an allocation beyond it aborts the process.
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.limits.extend([(Resource::Data, bytes), (Resource::Core, 0)]);
        self
    }

    /// Runs in this directory.
    pub fn cwd(mut self, dir: &Path) -> Self {
        self.command.current_dir(dir);
        self
    }

    /// Returns the command, for reading its output while it runs. Killed when dropped.
    pub fn into_command(self) -> Command {
        let mut command = Command::from(self.command);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true);
        command
    }

    /// Runs the command to completion.
    pub async fn run(mut self) -> CliOutput {
        let name = self.name.clone();
        let stdin = self.stdin.take();
        let limits = std::mem::take(&mut self.limits);
        let mut command = self.into_command();
        if stdin.is_some() {
            command.stdin(Stdio::piped());
        }
        let mut child = command.spawn().unwrap();
        for (resource, max) in limits {
            limit_process(child.id().unwrap(), resource, max);
        }
        if let Some(bytes) = stdin {
            let mut pipe = child.stdin.take().unwrap();
            pipe.write_all(&bytes).await.unwrap();
        }
        let output = within(&name, RESPONSE_TIMEOUT, child.wait_with_output()).await.unwrap();
        CliOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: output.stdout,
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Runs it and asserts exit code 0.
    pub async fn ok(self) -> CliOutput {
        let name = self.name.clone();
        let ran = self.run().await;
        assert_eq!(ran.code, 0, "{name}: {}{}", ran.text(), ran.stderr);
        ran
    }

    /// Runs the command, asserts this exit code and a message without a panic, and returns the
    /// output.
    pub async fn fails(self, code: i32) -> String {
        let name = self.name.clone();
        let ran = self.run().await;
        let text = ran.combined_output();
        assert_eq!(ran.code, code, "{name}: {text}");
        assert!(!text.trim().is_empty(), "{name}: exit {code} without a message");
        assert!(!text.contains("panicked at"), "{name}: {text}");
        text
    }
}

impl CliOutput {
    /// Standard output as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Standard output as JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout)
            .unwrap_or_else(|error| panic!("{error} in: {}", self.text()))
    }

    /// Both streams as one text.
    pub fn combined_output(&self) -> String {
        format!("{}{}", self.text(), self.stderr)
    }
}
