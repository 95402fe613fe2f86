//! A group of nomad nodes (release profile, fsync before each response), and a
//! `GroupStorageService` client that is built like the etcd one.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use nomad::cli::{Connector, Credentials, bench::RestBase};
use nomad::proto::{
    groupstorage::{
        BatchPut, GetObjectRequest, IncrementRequest, PutObjectRequest, TransactionOperation,
        TransactionRequest, UpdateObjectRequest,
        group_storage_service_client::GroupStorageServiceClient, transaction_operation::Operation,
    },
    models::GameObjectGrpc,
    peerservice::{RemovePeerRequest, peer_service_client::PeerServiceClient},
};
use nomad_security::{
    NetworkKey,
    token::{self, TokenSpec},
};
use rustix::process::Signal;
use serde_json::Value;
use tonic::{
    Request as Call,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};

use super::{
    START_TIMEOUT,
    delay::delayed_port,
    free_port,
    load::{Client, Kind, Request},
    retry_until_ok, start, subdir,
};
use crate::support::{allocations, counters, process::Process, server::node_binary};

/// How long the group waits before it removes an unresponsive member.
pub const REMOVE_AFTER: Duration = Duration::from_secs(5);

/// The grants of a secure group's client. It is no admin, so that its prefixes are checked and its
/// requests are counted against a rate.
const GRANTS: [&str; 4] = ["read,write:bench:*", "write:new:*", "metrics", "rate:100000000"];
const GROUP_SIZE: usize = 8;
const TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The consistency mode of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// One node.
    Fast,
    /// A quorum.
    Safe,
}

/// A running node.
pub struct Node {
    process: Process,
    pub id: String,
    /// `host:port` of the REST listener.
    pub rest: String,
    /// `host:port` of the storage listener.
    pub storage: String,
    peer: String,
    dir: PathBuf,
}

/// A group of nodes.
pub struct Nodes {
    binary: PathBuf,
    dir: PathBuf,
    network: String,
    bootstrap: String,
    started: usize,
    /// `node.maxPeers`.
    group_size: usize,
    /// Whether the nodes' allocators collect statistics.
    counts_allocations: bool,
    /// The delay between two nodes, each way.
    delay: Duration,
    /// The network key in PEM, if the group is secure.
    network_key: Option<String>,
    credentials: Credentials,
    /// Environment variables, which override the others.
    settings: Vec<(String, String)>,
    /// The positions of the first groups' nodes. The others have none.
    sites: &'static [[f64; 2]],
    /// The running nodes.
    pub nodes: Vec<Node>,
}

impl Nodes {
    /// Starts `count` nodes and waits until they form one group.
    pub async fn start(count: usize, dir: &Path) -> Result<Self> {
        Self::empty(GROUP_SIZE, dir)?.with_members(count).await
    }

    /// Like [`start`](Self::start), with TLS everywhere and a token for the clients.
    pub async fn start_secure(count: usize, dir: &Path) -> Result<Self> {
        let key = NetworkKey::generate("bench")?;
        let (subject, grants) = ("bench".to_owned(), GRANTS.map(str::to_owned).to_vec());
        let spec = TokenSpec { subject, grants, roles: Vec::new(), lifetime: TOKEN_LIFETIME };
        let credentials = Credentials::new(&key.certificates_pem(), &token::create(&key, &spec)?)?;
        let network_key = Some(key.to_pem());
        Self { network_key, credentials, ..Self::empty(GROUP_SIZE, dir)? }.with_members(count).await
    }

    /// Like [`start`](Self::start), with allocation counting. Finish with [`end`](Self::end).
    pub async fn start_counted(count: usize, dir: &Path) -> Result<Self> {
        Self { counts_allocations: true, ..Self::empty(GROUP_SIZE, dir)? }.with_members(count).await
    }

    /// Like [`start`](Self::start), with a delay on the links.
    pub async fn start_delayed(count: usize, dir: &Path, delay: Duration) -> Result<Self> {
        Self { delay, ..Self::empty(GROUP_SIZE, dir)? }.with_members(count).await
    }

    /// Like [`start`](Self::start), with another binary.
    pub async fn start_binary(count: usize, dir: &Path, binary: &Path) -> Result<Self> {
        Self::empty(GROUP_SIZE, dir)?.with_binary(binary)?.with_members(count).await
    }

    /// Stops the nodes and returns their total number of allocations.
    pub fn end(self) -> Result<u64> {
        let end = |node: Node| {
            node.process.end(Some(Signal::TERM))?;
            allocations::read(&node.dir)
        };
        self.nodes.into_iter().rev().map(end).sum()
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.process.pid()).collect()
    }

    /// Returns a network without nodes. Those that are added form groups of `group_size`.
    pub fn empty(group_size: usize, dir: &Path) -> Result<Self> {
        Ok(Self {
            binary: node_binary().into(),
            dir: dir.to_owned(),
            network: format!("bench-{}-{}", std::process::id(), free_port()?),
            bootstrap: format!("127.0.0.1:{}", free_port()?),
            started: 0,
            group_size,
            counts_allocations: false,
            delay: Duration::ZERO,
            network_key: None,
            credentials: Credentials::default(),
            settings: Vec::new(),
            sites: &[],
            nodes: Vec::new(),
        })
    }

    /// Adds environment variables.
    pub fn with_settings(mut self, settings: &[(&str, &str)]) -> Self {
        self.settings.extend(settings.iter().map(|&(name, value)| (name.into(), value.into())));
        self
    }

    pub fn with_binary(self, binary: &Path) -> Result<Self> {
        let binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
        Ok(Self { binary, ..self })
    }

    pub fn with_sites(self, sites: &'static [[f64; 2]]) -> Self {
        Self { sites, ..self }
    }

    pub fn first_rest(&self) -> Result<&str> {
        Ok(&self.nodes.first().context("no node")?.rest)
    }

    async fn with_members(mut self, count: usize) -> Result<Self> {
        for _ in 0..count {
            self.add()?;
        }
        self.wait_for_group().await?;
        Ok(self)
    }

    /// Starts one more node.
    pub fn add(&mut self) -> Result<()> {
        let name = format!("node-{}", self.started);
        let dir = subdir(&self.dir, &name)?;
        let mut command = Command::new(&self.binary);
        command.arg("start").arg("--data-dir").arg("data");
        // Keep the caller's environment from configuring the node.
        command.env_clear().envs(env::vars().filter(|(name, _)| name == "PATH" || name == "HOME"));
        command.env("LOG_LEVEL", "info").env("LOG_FORMAT", "json").env("BOOTSTRAP_MDNS", "false");
        command.env("NETWORK_NAME", &self.network);
        command.env("NODE_MAXPEERS", self.group_size.to_string());
        let remove_after = format!("{}s", REMOVE_AFTER.as_secs());
        command.env("BOOTSTRAP_DISCOVERYWINDOW", "1s").env("GROUP_REMOVEAFTER", remove_after);
        command.env("SCHEDULE_HEALTHCHECK", "1s");
        command.envs(self.network_key.iter().map(|key| ("SECURITY_NETWORKKEY", key)));
        command.envs(self.settings.iter().cloned());
        if let Some([x, y]) = self.sites.get(self.started / self.group_size) {
            command.env("NODE_POSITION_X", x.to_string()).env("NODE_POSITION_Y", y.to_string());
        }
        if !self.delay.is_zero() {
            let port = free_port()?;
            let advertised = format!("127.0.0.1:{}", delayed_port(port, self.delay)?);
            command.env("NODE_PORTS_PEER", port.to_string());
            command.env("NODE_NETWORKHOSTNAMES_PEERSERVER", &advertised);
            command.env("NODE_NETWORKHOSTNAMES_SUPERPEERSERVER", &advertised);
        }
        if self.started == 0 {
            let (_, port) = self.bootstrap.rsplit_once(':').context("no port")?;
            command.args(["--type", "super-peer"]).env("NODE_PORTS_OVERLAY", port);
        } else {
            command.args(["--bootstrap", &self.bootstrap]);
        }
        self.started += 1;
        let mut process = if self.counts_allocations {
            allocations::count(command.current_dir(&dir), &dir)?;
            Process::start(&name, command)?
        } else {
            start(&name, command, &dir)?
        };
        let running = process.wait_for(START_TIMEOUT, |line| {
            let line: Value = serde_json::from_str(line).ok()?;
            (line.get("msg")? == "Node running").then_some(line)
        })?;
        let text = |name: &str| {
            let found = running.get(name).and_then(Value::as_str);
            found.map(str::to_owned).with_context(|| format!("no {name} in {running}"))
        };
        let (id, rest, storage) = (text("nodeId")?, text("REST")?, text("storage")?);
        self.nodes.push(Node { process, id, rest, storage, peer: text("peer")?, dir });
        Ok(())
    }

    /// Kills a node permanently and returns its id.
    pub fn kill_permanently(&mut self, number: usize) -> Result<String> {
        ensure!(number < self.nodes.len(), "there is no node {number}");
        let Node { process, id, .. } = self.nodes.remove(number);
        drop(process);
        Ok(id)
    }

    /// Removes a member from the group with `removePeer`.
    pub async fn remove(&self, id: String) -> Result<()> {
        let target = self.nodes.first().context("no node")?;
        let mut client = PeerServiceClient::connect(format!("http://{}", target.peer)).await?;
        let is_out =
            client.remove_peer(RemovePeerRequest { host: id }).await?.into_inner().response;
        ensure!(is_out, "the killed node is not a member of the group");
        Ok(())
    }

    /// Waits until every node is ready and reports as many members as there are running nodes.
    pub async fn wait_for_group(&self) -> Result<()> {
        retry_until_ok("a nomad group", async || {
            for node in &self.nodes {
                let status = counters::get_as(&node.rest, "/nomad/v1/status", &self.credentials);
                let status: Value = serde_json::from_str(&status.await?)?;
                let members = status.get("members").and_then(Value::as_array);
                let count = members.map_or(0, Vec::len);
                let ready = status.get("ready") == Some(&Value::Bool(true));
                ensure!(ready && count == self.nodes.len(), "{count} members at {}", node.rest);
            }
            Ok(())
        })
        .await
    }

    /// Returns `count` clients that share one connection to the first node, or one to each node if
    /// `spread`.
    pub async fn clients(&self, count: usize, mode: Mode, spread: bool) -> Result<Vec<NodeClient>> {
        let wanted = if spread { self.nodes.len() } else { 1 };
        let addresses = self.nodes.iter().take(wanted).map(|node| node.storage.as_str());
        NodeClient::connect_as(addresses, &self.credentials, count, Some(mode)).await
    }

    /// Sums every counter and gauge over all nodes, by name without labels. Skips actor metrics.
    pub async fn metrics(&self) -> Result<BTreeMap<String, f64>> {
        let mut sums = BTreeMap::new();
        for node in &self.nodes {
            let text = counters::get_as(&node.rest, "/metrics", &self.credentials).await?;
            for line in text.lines().filter(|line| !line.starts_with('#')) {
                let name = line.split(['{', ' ']).next().unwrap_or_default();
                let value = line.rsplit(' ').next().and_then(|value| value.parse::<f64>().ok());
                if let Some(value) = value.filter(|_| !name.starts_with("nomad_actor")) {
                    *sums.entry(name.to_owned()).or_insert(0.0) += value;
                }
            }
        }
        Ok(sums)
    }

    /// Waits until all outboxes are empty, so that one row's backlog does not slow the next. Sleeps
    /// for a second if the nodes export no outbox size metric.
    pub async fn wait_until_drained(&self) -> Result<()> {
        let outbox = |name: &&String| name.contains("outbox") && !name.ends_with("_total");
        let shown = self.metrics().await?.keys().any(|name| outbox(&name) && is_size_metric(name));
        if !shown {
            tokio::time::sleep(Duration::from_secs(1)).await;
            return Ok(());
        }
        retry_until_ok("empty outboxes", async || {
            let metrics = self.metrics().await?;
            let full = metrics.iter().filter(|(name, _)| outbox(name) && is_size_metric(name));
            let left: f64 = full.map(|(_, value)| value).sum();
            ensure!(left == 0.0, "{left} left in outboxes");
            Ok(())
        })
        .await
    }
}

/// Whether an outbox metric is its current size, as opposed to an age or a limit.
fn is_size_metric(name: &str) -> bool {
    ["bytes", "entries", "objects"].iter().any(|unit| name.ends_with(unit)) && !name.contains("max")
}

/// One worker's client.
#[derive(Clone)]
pub struct NodeClient {
    pub client: GroupStorageServiceClient<Channel>,
    authorization: Option<MetadataValue<Ascii>>,
    mode: Option<Mode>,
}

impl NodeClient {
    /// Returns `count` clients that share one connection per address.
    pub async fn connect<'a>(
        addresses: impl Iterator<Item = &'a str>,
        count: usize,
        mode: Option<Mode>,
    ) -> Result<Vec<Self>> {
        Self::connect_as(addresses, &Credentials::default(), count, mode).await
    }

    async fn connect_as<'a>(
        addresses: impl Iterator<Item = &'a str>,
        credentials: &Credentials,
        count: usize,
        mode: Option<Mode>,
    ) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for address in addresses {
            let connector = Connector::new(&RestBase::at(address), credentials)?;
            let authorization = connector.authorization(TOKEN_LIFETIME)?;
            let authorization =
                authorization.map(|value| value.as_bytes().try_into()).transpose()?;
            let (connector, endpoint) = connector.for_grpc().map_err(|error| anyhow!(error))?;
            let channel = endpoint.connect_with_connector(connector).await?;
            all.push(Self { client: GroupStorageServiceClient::new(channel), authorization, mode });
        }
        Ok(all.iter().cycle().take(count).cloned().collect())
    }

    pub fn with_mode<T>(&self, message: T) -> Call<T> {
        let mut call = Call::new(message);
        let mode = self.mode.map(|mode| match mode {
            Mode::Fast => MetadataValue::from_static("fast"),
            Mode::Safe => MetadataValue::from_static("safe"),
        });
        if let Some(mode) = mode {
            call.metadata_mut().insert("nomad-mode", mode);
        }
        if let Some(value) = &self.authorization {
            call.metadata_mut().insert("authorization", value.clone());
        }
        call
    }
}

/// A put without a condition.
fn put_operation(id: String, value: Bytes) -> TransactionOperation {
    let object = Some(GameObjectGrpc { id, value, ..GameObjectGrpc::default() });
    let operation = Some(Operation::Put(BatchPut { object, create: false }));
    TransactionOperation { operation, ..TransactionOperation::default() }
}

impl Client for NodeClient {
    async fn call(&mut self, request: Request) -> Result<()> {
        let Request { kind, key: id, value, second_key } = request;
        let done = match kind {
            Kind::Get => {
                let call = self.with_mode(GetObjectRequest { id });
                self.client.get(call).await?.into_inner().result
            }
            Kind::Create => {
                let object = Some(GameObjectGrpc { id, value, ..GameObjectGrpc::default() });
                let call = self.with_mode(PutObjectRequest { object });
                self.client.put(call).await?.into_inner().result
            }
            Kind::Update => {
                let object = Some(GameObjectGrpc { id, value, ..GameObjectGrpc::default() });
                let call = self.with_mode(UpdateObjectRequest { object });
                self.client.update(call).await?.into_inner().result
            }
            Kind::Increment => {
                let call = self.with_mode(IncrementRequest { id, ..IncrementRequest::default() });
                self.client.increment(call).await?.into_inner().number > 0
            }
            Kind::Transaction => {
                let ids = std::iter::once(id).chain(second_key);
                let operations = ids.map(|id| put_operation(id, value.clone())).collect();
                let call = self.with_mode(TransactionRequest { operations });
                let results = self.client.transaction(call).await?.into_inner().results;
                results.iter().map(|result| result.status).eq([204, 204])
            }
        };
        if done { Ok(()) } else { bail!("{kind:?} was refused") }
    }
}
