//! A node process: the built binary in its own directory, observed through its log.
//!
//! A `Node` kills its process on drop, and prints its last log lines if the test fails. A
//! `SharedNode` lives as long as the test process; a watchdog kills it and removes its directory
//! even if that process is killed.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead as _, BufReader, Read},
    ops::Deref,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Condvar, Mutex, OnceLock},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::{
    RESPONSE_TIMEOUT,
    cluster::free_port,
    eventually,
    host::NetNamespace,
    http::Http,
    secure::{Credentials, SecureNetwork},
};

/// Clears the child's environment of anything that could change a setting, and disables mDNS to
/// isolate tests.
pub fn clean_env(command: &mut Command) -> &mut Command {
    command.env_clear();
    for name in ["PATH", "HOME", "LLVM_PROFILE_FILE", "TMPDIR"] {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    command.env("BOOTSTRAP_MDNS", "false");
    command
}

/// The binary of this build.
pub fn current_binary() -> &'static Path {
    static BINARY: std::sync::LazyLock<PathBuf> = std::sync::LazyLock::new(|| {
        // A test binary that runs without Cargo lies in `deps`, beside the node's binary.
        let beside = || std::env::current_exe().unwrap().parent().unwrap().with_file_name("nomad");
        std::env::var_os("CARGO_BIN_EXE_nomad").map_or_else(beside, PathBuf::from)
    });
    &BINARY
}

/// A process's output so far.
#[derive(Default)]
pub struct Output {
    lines: Mutex<OutputState>,
    changed: Condvar,
}

#[derive(Default)]
struct OutputState {
    lines: Vec<String>,
    closed: bool,
}

impl Output {
    fn read(self: &Arc<Self>, from: impl Read + Send + 'static, closes: bool) {
        let output = Arc::clone(self);
        thread::spawn(move || {
            for line in BufReader::new(from).split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line).into_owned();
                output.lines.lock().unwrap().lines.push(line);
                output.changed.notify_all();
            }
            output.lines.lock().unwrap().closed |= closes;
            output.changed.notify_all();
        });
    }

    /// All lines so far, as one text.
    pub fn text(&self) -> String {
        self.lines.lock().unwrap().lines.join("\n")
    }

    /// The first JSON line with this `msg`; `None` when the process ends or `limit` passes without one.
    pub fn wait_for_msg(&self, msg: &str, limit: Duration) -> Option<Value> {
        let find = |written: &OutputState| {
            let mut parsed =
                written.lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            parsed.find(|line| line["msg"] == msg)
        };
        let guard = self.lines.lock().unwrap();
        let (guard, _) = self
            .changed
            .wait_timeout_while(guard, limit, |written| find(written).is_none() && !written.closed)
            .unwrap();
        find(&guard)
    }

    /// All JSON lines so far.
    pub fn json_lines(&self) -> Vec<Value> {
        let written = self.lines.lock().unwrap();
        written.lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn tail(&self, count: usize) -> String {
        let written = self.lines.lock().unwrap();
        let skip = written.lines.len().saturating_sub(count);
        written.lines[skip..].join("\n")
    }
}

#[derive(Clone, Default)]
pub struct Builder {
    binary: Option<PathBuf>,
    env: BTreeMap<String, String>,
    args: Vec<String>,
    data_dir: Option<PathBuf>,
    files_max: Option<u32>,
    netns: NetNamespace,
    credentials: Credentials,
    ready_delay: Duration,
}

impl Builder {
    /// Runs this binary instead of [`current_binary`].
    pub fn binary(self, binary: &Path) -> Self {
        Self { binary: Some(binary.to_owned()), ..self }
    }

    /// Declares a time for which the protocol may keep the node from becoming ready.
    pub fn ready_delay(self, ready_delay: Duration) -> Self {
        Self { ready_delay, ..self }
    }

    /// Sets an environment variable of the node.
    pub fn env(mut self, name: &str, value: impl ToString) -> Self {
        self.env.insert(name.to_owned(), value.to_string());
        self
    }

    /// Gives the REST and storage listeners unused ports from [`free_port`], unless they have theirs. Clients go on sending
    /// to a node that was killed, and a random port may by then be another listener's.
    pub fn with_unused_ports(mut self) -> Self {
        for name in ["NODE_PORTS_REST", "NODE_PORTS_STORAGE"] {
            self.env.entry(name.to_owned()).or_insert_with(|| free_port().to_string());
        }
        self
    }

    /// Runs the node in a secure network, in `mode`: `open`, `permissive` or `enforced`. Unless it
    /// is open, its clients use TLS and are admins.
    pub fn secure(mut self, network: &SecureNetwork, mode: &str) -> Self {
        self.env.extend(network.env(mode));
        self.credentials(if mode == "open" { Credentials::default() } else { network.admin() })
    }

    /// Sets what the node's clients connect with.
    pub fn credentials(mut self, credentials: Credentials) -> Self {
        self.credentials = credentials;
        self
    }

    /// Adds an argument after `start --data-dir DIR`.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_owned());
        self
    }

    /// Uses a data directory that the test owns, instead of a temporary one.
    pub fn data_dir(mut self, dir: &Path) -> Self {
        self.data_dir = Some(dir.to_owned());
        self
    }

    /// Limits the node's open files.
    pub fn files_max(mut self, max: u32) -> Self {
        self.files_max = Some(max);
        self
    }

    /// Runs the node in a network namespace.
    pub fn netns(mut self, netns: &NetNamespace) -> Self {
        self.env.entry("SECURITY_MODE".to_owned()).or_insert_with(|| "open".to_owned());
        self.netns = netns.clone();
        self
    }

    /// Like [`start`](Self::start), on a blocking thread, so that other tasks continue and nodes
    /// can start concurrently.
    pub async fn started(&self) -> Node {
        let builder = self.clone();
        tokio::task::spawn_blocking(move || builder.start()).await.unwrap()
    }

    /// Starts a node and waits until it is fenced.
    pub async fn start_fenced(&self) -> Node {
        let node = self.listening().await;
        let is_fenced = async || node.is_fenced().then_some(());
        eventually("the node is fenced", RESPONSE_TIMEOUT, is_fenced).await;
        node
    }

    /// Starts the node and waits only until it listens, not until it is ready.
    pub async fn listening(&self) -> Node {
        let builder = self.clone();
        let mut node = tokio::task::spawn_blocking(move || builder.spawn()).await.unwrap();
        let file = node.data_dir.join("addresses.json");
        // A copied directory holds another process's addresses.
        let addresses = eventually("its addresses", RESPONSE_TIMEOUT, async || {
            let addresses: Value = serde_json::from_slice(&fs::read(&file).ok()?).ok()?;
            (addresses["pid"] == node.pid()).then_some(addresses)
        });
        let addresses = addresses.await;
        let of = |name: &str| addresses[name].as_str().unwrap().to_owned();
        (node.rest, node.peer, node.storage) = (of("rest"), of("peer"), of("storage"));
        node
    }

    /// Starts the node and waits for its "Node running" line. mDNS is off unless the builder
    /// enables it, so that it does not find the nodes of other tests.
    pub fn start(&self) -> Node {
        let mut node = self.spawn();
        let running = node.output.wait_for_msg("Node running", RESPONSE_TIMEOUT + self.ready_delay);
        node.running = running.expect("the node did not log its start");
        let address = |name: &str| node.running[name].as_str().unwrap_or_default().to_owned();
        (node.rest, node.peer, node.storage) =
            (address("REST"), address("peer"), address("storage"));
        assert!(
            [&node.rest, &node.peer, &node.storage].iter().all(|address| address.contains(':')),
            "no host:port in {}",
            node.running
        );
        node
    }

    /// Starts the process.
    fn spawn(&self) -> Node {
        let scratch = TempDir::new().unwrap();
        let data_dir = self.data_dir.clone().unwrap_or_else(|| scratch.path().join("data"));
        let program = self.binary.as_deref().unwrap_or(current_binary()).to_str().unwrap();
        let mut command = match self.files_max {
            None => self.netns.command(program),
            Some(max) => {
                let mut command = self.netns.command("sh");
                command.args(["-c", &format!("ulimit -n {max}; exec \"$0\" \"$@\""), program]);
                command
            }
        };
        // Nodes under one parent directory share their boot markers, as on one machine.
        let memory = data_dir.with_file_name("nomad-memory");
        fs::create_dir_all(&memory).unwrap();
        clean_env(&mut command).env("BOOTSTRAP_MDNS", "false").env("XDG_RUNTIME_DIR", memory);
        command.envs(&self.env);
        command.current_dir(scratch.path());
        command.arg("start").arg("--data-dir").arg(&data_dir).args(&self.args);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let watchdog = watchdog(&child, scratch.path());
        let output = Arc::new(Output::default());
        output.read(child.stdout.take().unwrap(), true);
        output.read(child.stderr.take().unwrap(), false);
        Node {
            child,
            watchdog,
            output,
            data_dir,
            rest: String::new(),
            peer: String::new(),
            storage: String::new(),
            running: Value::Null,
            netns: self.netns.clone(),
            credentials: self.credentials.clone(),
            _scratch: scratch,
        }
    }
}

/// Spawns a watchdog that kills the node when its stdin closes, which happens even if this process
/// is killed.
fn watchdog(child: &Child, dir: &Path) -> Child {
    let script = r#"read -r _; kill -9 "$1"; rm -rf "$2""#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", &child.id().to_string()]).arg(dir);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().unwrap()
}

/// A running node. Killed when dropped.
pub struct Node {
    child: Child,
    watchdog: Child,
    output: Arc<Output>,
    pub data_dir: PathBuf,
    /// host:port of the REST listener.
    pub rest: String,
    /// host:port of the peer listener.
    pub peer: String,
    /// host:port of the storage listener.
    pub storage: String,
    /// The whole "Node running" line.
    pub running: Value,
    pub netns: NetNamespace,
    /// What its clients connect with.
    pub credentials: Credentials,
    _scratch: TempDir,
}

impl Node {
    /// A builder with nothing set.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// A node with the default settings.
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// A new HTTP client of this node.
    pub fn http(&self) -> Http {
        self.http_as(&self.credentials)
    }

    /// A new HTTP client of this node, with other credentials.
    pub fn http_as(&self, credentials: &Credentials) -> Http {
        Http::at_as(&self.netns, &self.rest, credentials)
    }

    /// The multiaddr of the overlay listener, for use as a bootstrap address.
    #[track_caller]
    pub fn overlay(&self) -> String {
        let overlay = self.running["overlay"].as_str();
        overlay.unwrap_or_else(|| panic!("no overlay in {}", self.running)).to_owned()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn output(&self) -> &Output {
        &self.output
    }

    /// Whether the node has logged that it is fenced.
    pub fn is_fenced(&self) -> bool {
        let lines = self.output.json_lines();
        lines.iter().any(|line| line["msg"] == "this node is superseded and no longer participates")
    }

    /// Returns the process's resident set size.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// Returns the largest resident set size that the process has had.
    pub fn peak_resident_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    fn memory_bytes(&self, label: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find(|line| line.starts_with(label)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
    }

    /// This node's id, from its status.
    pub async fn id(&self) -> String {
        self.status().await["nodeId"].as_str().unwrap().to_owned()
    }

    /// The status document.
    pub async fn status(&self) -> Value {
        self.http().get("/nomad/v1/status").await.ok()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// `kill -9`, and waits until the process is gone.
    pub fn kill_9(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Whether the process has ended.
    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Shuts it down cleanly, as an operator does, and asserts the exit code 0.
    pub async fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(
            self.exited(RESPONSE_TIMEOUT).await.code(),
            Some(0),
            "the exit code after SIGTERM"
        );
    }

    /// Waits until the process ends by itself.
    pub async fn exited(&mut self, limit: Duration) -> ExitStatus {
        let child = &mut self.child;
        eventually("the node's exit", limit, async || child.try_wait().unwrap()).await
    }

    /// Asserts that the process lives and serves a write and a read.
    pub async fn assert_serves(&self) {
        let (http, id) = (self.http(), super::unique("still-serving"));
        let path = format!("/nomad/v1/objects/{id}");
        http.call("PUT", &path).body("yes").send().await.expect(201);
        assert_eq!(http.get(&path).await.expect(200).body, "yes");
    }

    fn print_tail(&self) {
        eprintln!("--- last log lines of node {} ---\n{}\n---", self.rest, self.output.tail(60));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The watchdog first: after the wait below, the node's process id may belong to another process.
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            self.print_tail();
        }
    }
}

/// One node for all tests of a file, started on first use.
pub struct SharedNode(OnceLock<Node>);

impl Default for SharedNode {
    fn default() -> Self {
        Self::new()
    }
}

impl SharedNode {
    pub const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// The node; its last log lines are printed if the test that holds this fails.
    pub fn get(&'static self) -> SharedNodeGuard {
        SharedNodeGuard(self.0.get_or_init(Node::start))
    }
}

/// A shared node while one test uses it.
pub struct SharedNodeGuard(&'static Node);

impl Deref for SharedNodeGuard {
    type Target = Node;

    fn deref(&self) -> &Node {
        self.0
    }
}

impl Drop for SharedNodeGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.print_tail();
        }
    }
}
