//! A cluster of real node processes, and the group status that each reports.
//!
//! A `Cluster` numbers its nodes in the order in which they were added. A number retains its data
//! directory and identity through stops, kills and restarts. Node state is polled over REST.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use futures::future::join_all;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    eventually,
    history::History,
    http::Http,
    node::{Builder, Node},
    objects::Member,
    secure::SecureNetwork,
    unique,
};

/// Deadline for a group to converge. Generous, because other tests may load the machine.
pub const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// `nomad start`
    Peer,
    /// `nomad start --type super-peer`
    SuperPeer,
}

/// The status of a group as one node reports it.
#[derive(Debug, Clone, PartialEq)]
pub struct View {
    /// The id of the reporting node.
    pub id: String,
    /// `peer` or `super-peer`.
    pub role: String,
    pub state: String,
    /// Whether it was started as a super-peer.
    pub permanent: bool,
    /// The name of its group; empty while it has none.
    pub group: String,
    /// The epoch of its table.
    pub epoch: u64,
    /// The id of the super-peer that it knows.
    pub super_peer: Option<String>,
    pub ready: bool,
    pub reason: String,
    /// Each member's state, by id.
    pub members: BTreeMap<String, String>,
    /// How many members vote.
    pub voters: usize,
    /// The whole status document.
    pub document: Value,
}

impl View {
    /// Reads a status document.
    #[track_caller]
    pub fn of(document: Value) -> Self {
        let text = |name: &str| document[name].as_str().unwrap_or_default().to_owned();
        let members = document["members"].as_array().into_iter().flatten();
        let voters = members.clone().filter(|member| member["voter"] == true).count();
        let members = members.map(|member| {
            let of = |name: &str| member[name].as_str().unwrap_or_default().to_owned();
            (of("nodeId"), of("state"))
        });
        Self {
            id: text("nodeId"),
            role: text("role"),
            state: text("state"),
            permanent: document["permanent"] == true,
            group: text("group"),
            epoch: document["epoch"].as_u64().unwrap_or_default(),
            super_peer: document["superPeer"].as_str().map(ToOwned::to_owned),
            ready: document["ready"] == true,
            reason: text("reason"),
            members: members.collect(),
            voters,
            document,
        }
    }

    /// Whether the node reports that it leads its group.
    pub fn leads(&self) -> bool {
        self.role == "super-peer" && self.super_peer.as_deref() == Some(&self.id)
    }

    /// The ids of all members.
    pub fn ids(&self) -> BTreeSet<String> {
        self.members.keys().cloned().collect()
    }

    /// Returns the status entry of a member.
    #[track_caller]
    pub fn member(&self, id: &str) -> &Value {
        let mut members = self.document["members"].as_array().into_iter().flatten();
        let found = members.find(|member| member["nodeId"] == id);
        found.unwrap_or_else(|| panic!("no {id} in {}", self.document))
    }

    /// One line for messages: the node, its state, and the members that it knows.
    pub fn summary(&self) -> String {
        let members: Vec<_> =
            self.members.iter().map(|(id, state)| format!("{}:{state}", short(id))).collect();
        format!(
            "{} {}/{} group {} epoch {} super-peer {} ready {} {:?} voters {} members [{}]",
            short(&self.id),
            self.role,
            self.state,
            self.group,
            self.epoch,
            self.super_peer.as_deref().map_or("-", short),
            self.ready,
            self.reason,
            self.voters,
            members.join(" ")
        )
    }
}

/// Returns the end of an id, which is enough to tell nodes apart.
pub fn short(id: &str) -> &str {
    &id[id.len().saturating_sub(6)..]
}

/// The id in a node's "Node running" line.
#[track_caller]
fn node_id(node: &Node) -> String {
    let id = node.running["nodeId"].as_str().unwrap_or_default();
    assert!(!id.is_empty(), "no nodeId in {}", node.running);
    id.to_owned()
}

/// One node of the cluster, running or not.
struct ClusterNode {
    builder: Builder,
    node: Option<Node>,
    id: String,
}

/// Nodes of one network.
pub struct Cluster {
    base: Builder,
    nodes: Vec<ClusterNode>,
    /// Fixed bootstrap addresses. If empty, nodes bootstrap from the first running node.
    known: Vec<String>,
    network: String,
    history: History,
    dir: TempDir,
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Cluster {
    /// Creates an empty cluster with short timings and a unique network name.
    pub fn new() -> Self {
        let network = format!("{}-{}", unique("test"), std::process::id());
        let base = Node::builder()
            .env("NETWORK_NAME", &network)
            .env("SCHEDULE_HEALTHCHECK", "1s")
            .env("BOOTSTRAP_DISCOVERYWINDOW", "1s")
            .env("BOOTSTRAP_PROVISIONALPOLLINTERVAL", "2s");
        let dir = TempDir::new().unwrap();
        let (nodes, known) = (Vec::new(), Vec::new());
        Self { base, nodes, known, network, history: History::start(), dir }
    }

    /// Sets an environment variable of every node added from now on.
    pub fn env(mut self, name: &str, value: impl ToString) -> Self {
        self.base = self.base.env(name, value);
        self
    }

    /// Sets the binary of every node added from now on.
    pub fn binary(mut self, binary: &Path) -> Self {
        self.base = self.base.binary(binary);
        self
    }

    /// Applies [`Builder::secure`] to every node added from now on.
    pub fn secure(mut self, network: &SecureNetwork, mode: &str) -> Self {
        self.base = self.base.secure(network, mode);
        self
    }

    /// Changes the settings of a node from its next start on.
    pub fn reconfigure(&mut self, number: usize, change: impl FnOnce(Builder) -> Builder) {
        let builder = &mut self.nodes[number].builder;
        *builder = change(builder.clone());
    }

    pub fn network(&self) -> &str {
        &self.network
    }

    /// The directory that contains the data directories of all nodes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The builder of a new node that bootstraps from the first node's overlay address.
    pub fn builder(&self, role: Role) -> Builder {
        let mut builder = self.base.clone();
        if role == Role::SuperPeer {
            builder = builder.arg("--type").arg("super-peer");
        }
        if !self.known.is_empty() {
            let start = |builder: Builder, at: &String| builder.arg("--bootstrap").arg(at);
            return self.known.iter().fold(builder, start);
        }
        match self.nodes.iter().find_map(|entry| entry.node.as_ref()) {
            Some(first) => builder.arg("--bootstrap").arg(&first.overlay()),
            None => builder,
        }
    }

    /// The builder of a new peer that has no bootstrap address.
    pub fn builder_without_bootstrap(&self) -> Builder {
        self.base.clone()
    }

    /// Adds a group of `members` nodes, the first in role `first`. The first two have fixed overlay
    /// addresses and all nodes bootstrap from both, so any node can lose its disk and still find
    /// the others.
    pub async fn add_group(&mut self, first: Role, members: usize) -> View {
        assert!(
            self.nodes.is_empty() && members > 1,
            "a group of {members} in a cluster that has nodes"
        );
        let ports = [free_port(), free_port()];
        self.known = ports.map(|port| format!("127.0.0.1:{port}")).into();
        let role = |number| if number == 0 { first } else { Role::Peer };
        let builders = (0..members).map(|number| {
            let builder = self.builder(role(number));
            match ports.get(number) {
                Some(port) => builder.env("NODE_PORTS_OVERLAY", port),
                None => builder,
            }
        });
        let builders: Vec<_> = builders.collect();
        let (lead, others) = builders.split_at(1);
        // With the second address, the first node would wait for its answer.
        let founder = self.base.clone().env("NODE_PORTS_OVERLAY", ports[0]);
        let is_permanent = first == Role::SuperPeer;
        self.add_all([if is_permanent {
            founder.arg("--type").arg("super-peer")
        } else {
            founder
        }])
        .await;
        let dir = self.dir.path().join("node-0");
        self.reconfigure(0, |_| lead[0].clone().data_dir(&dir));
        self.add_all(others.iter().cloned()).await;
        self.wait_for_group(0..members, CONVERGE_TIMEOUT * 2).await
    }

    /// Adds a node that bootstraps from the first one.
    pub async fn add(&mut self, role: Role) -> usize {
        let builder = self.builder(role);
        self.add_all([builder]).await.start
    }

    /// Adds `count` nodes concurrently, each bootstrapping from the first one.
    pub async fn add_many(&mut self, role: Role, count: usize) -> std::ops::Range<usize> {
        let builder = self.builder(role);
        self.add_all(std::iter::repeat_n(builder, count)).await
    }

    /// Adds and starts one node per builder, concurrently.
    pub async fn add_all(
        &mut self,
        builders: impl IntoIterator<Item = Builder>,
    ) -> std::ops::Range<usize> {
        let first = self.nodes.len();
        for builder in builders {
            let dir = self.dir.path().join(format!("node-{}", self.nodes.len()));
            let builder = builder.data_dir(&dir);
            self.nodes.push(ClusterNode { builder, node: None, id: String::new() });
        }
        let added = first..self.nodes.len();
        self.start(added.clone()).await;
        added
    }

    /// Restarts stopped nodes concurrently, on their existing data.
    pub async fn start(&mut self, numbers: impl IntoIterator<Item = usize>) {
        let numbers: Vec<_> = numbers.into_iter().collect();
        self.start_staggered(&numbers, Duration::ZERO).await;
    }

    /// Restarts stopped nodes in this order, `gap` apart, without waiting for one before starting
    /// the next.
    pub async fn start_staggered(&mut self, numbers: &[usize], gap: Duration) {
        let builders = numbers.iter().map(|n| self.nodes[*n].builder.clone().with_unused_ports());
        let starts = builders.zip(0_u32..).map(async |(builder, turn)| {
            tokio::time::sleep(gap * turn).await;
            let node = builder.started().await;
            self.history.watch(&node_id(&node), node.http());
            node
        });
        let nodes = join_all(starts.collect::<Vec<_>>()).await;
        for (number, node) in numbers.iter().zip(nodes) {
            self.set_running(*number, node);
        }
    }

    fn set_running(&mut self, number: usize, node: Node) {
        let id = node_id(&node);
        let entry = &mut self.nodes[number];
        assert!(entry.id.is_empty() || entry.id == id, "node {number} changed its id to {id}");
        entry.id = id;
        entry.node = Some(node);
    }

    /// Returns a running node.
    #[track_caller]
    pub fn node(&self, number: usize) -> &Node {
        self.nodes[number].node.as_ref().unwrap_or_else(|| panic!("node {number} is not running"))
    }

    pub fn id(&self, number: usize) -> &str {
        &self.nodes[number].id
    }

    pub fn ids(&self, numbers: impl IntoIterator<Item = usize>) -> BTreeSet<String> {
        numbers.into_iter().map(|number| self.id(number).to_owned()).collect()
    }

    /// The number of the node with this id.
    #[track_caller]
    pub fn number(&self, id: &str) -> usize {
        let found = self.nodes.iter().position(|entry| entry.id == id);
        found.unwrap_or_else(|| panic!("no node of this cluster is {id}"))
    }

    /// Returns the numbers of the running nodes.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|number| self.nodes[*number].node.is_some()).collect()
    }

    /// Returns the client addresses of a running node.
    #[track_caller]
    pub fn member(&self, number: usize) -> Member {
        Member::of(self.id(number), self.node(number))
    }

    /// Returns the client addresses of all running nodes, by number.
    pub fn members(&self) -> BTreeMap<usize, Member> {
        self.running().into_iter().map(|number| (number, self.member(number))).collect()
    }

    /// Removes a node's data directory, as in a disk loss. It gets a new id at its next start.
    #[track_caller]
    pub fn wipe(&mut self, number: usize) {
        let entry = &mut self.nodes[number];
        assert!(entry.node.is_none(), "node {number} runs: kill it before its disk is lost");
        std::fs::remove_dir_all(self.dir.path().join(format!("node-{number}"))).unwrap();
        entry.id.clear();
    }

    /// Restarts a fenced node with `--rejoin-as-new`.
    pub async fn start_as_new(&mut self, number: usize) {
        self.nodes[number].id.clear();
        let builder = self.nodes[number].builder.clone().with_unused_ports();
        let node = builder.arg("--rejoin-as-new").started().await;
        self.history.watch(&node_id(&node), node.http());
        self.set_running(number, node);
    }

    /// `kill -9`.
    #[track_caller]
    pub fn kill_9(&mut self, number: usize) {
        self.history.forget(&self.nodes[number].id);
        self.take(number).kill_9();
    }

    /// Shuts a node down cleanly.
    pub async fn stop(&mut self, number: usize) {
        self.history.forget(&self.nodes[number].id);
        self.take(number).stop().await;
    }

    /// Shuts all nodes down cleanly, all at the same moment.
    pub async fn stop_all(&mut self) {
        let mut nodes: Vec<_> = self.running().into_iter().map(|n| self.take(n)).collect();
        self.nodes.iter().for_each(|entry| self.history.forget(&entry.id));
        join_all(nodes.iter_mut().map(Node::stop)).await;
    }

    #[track_caller]
    fn take(&mut self, number: usize) -> Node {
        let node = self.nodes[number].node.take();
        node.unwrap_or_else(|| panic!("node {number} is not running"))
    }

    /// Pauses a node (`SIGSTOP`), like a long pause of its machine.
    pub fn pause(&self, number: usize) {
        self.node(number).signal(Signal::STOP);
    }

    /// Resumes a paused node.
    pub fn resume(&self, number: usize) {
        self.node(number).signal(Signal::CONT);
    }

    /// Returns a node's status; `None` if it does not respond in time.
    pub async fn view(&self, number: usize) -> Option<View> {
        status(&self.nodes[number].node.as_ref()?.http()).await
    }

    /// The current status of these nodes.
    pub async fn views(&self, numbers: impl IntoIterator<Item = usize>) -> Vec<Option<View>> {
        join_all(numbers.into_iter().map(|number| self.view(number))).await
    }

    /// The status of all nodes as text, for a test that fails.
    pub async fn describe(&self) -> String {
        let numbers = self.running();
        let views = self.views(numbers.iter().copied()).await;
        let lines = numbers.iter().zip(views).map(async |(number, view)| match view {
            Some(view) => {
                format!("node {number}: {} knows {}", view.summary(), self.known(*number).await)
            }
            None => format!("node {number} ({}): no response", short(self.id(*number))),
        });
        join_all(lines).await.join("\n")
    }

    /// Diagnoses an unreadable object: each node's round metrics that changed within a second, and
    /// the object's last trace steps.
    pub async fn describe_rounds(&self, id: &str) -> String {
        let metrics = async || {
            let nodes = self.running().into_iter().map(async |number| {
                let response = self.node(number).http().call("GET", "/metrics").try_send().await;
                let text = response.map(|response| response.text()).unwrap_or_default();
                let samples = text.lines().filter(|line| line.starts_with("nomad_rounds_"));
                samples.map(str::to_owned).collect::<Vec<_>>()
            });
            join_all(nodes).await
        };
        let before = metrics().await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let after = metrics().await;
        let mut text = String::new();
        for (number, (before, after)) in before.iter().zip(after).enumerate() {
            let changed = after.iter().filter(|line| !before.contains(line));
            let changed: Vec<_> = changed.map(String::as_str).collect();
            text.push_str(&format!("rounds of member {number}: {}\n", changed.join(", ")));
        }
        let id = id.replace('/', "%2F");
        for number in self.running() {
            let path = format!("/nomad/debug/trace?object={id}&limit=40");
            let response = self.node(number).http().call("GET", &path).try_send().await;
            let trace = response.map(|response| response.text()).unwrap_or_default();
            text.push_str(&format!("last steps at node {number}: {trace}\n"));
        }
        text
    }

    /// Formats the groups that a node knows.
    async fn known(&self, number: usize) -> String {
        let Some(node) = &self.nodes[number].node else { return String::new() };
        let http = node.http();
        let response = http.call("GET", "/nomad/v1/groups").try_send();
        let Ok(Ok(response)) = tokio::time::timeout(STATUS_TIMEOUT, response).await else {
            return "no response".to_owned();
        };
        let groups: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let groups = groups["groups"].as_array().into_iter().flatten();
        let lines = groups.map(|group| format!("{} of {}", group["name"], group["members"]));
        format!("[{}]", lines.collect::<Vec<_>>().join(", "))
    }

    /// Waits until `probe` returns something. Fails after `limit`, with the status of all nodes.
    pub async fn eventually<T>(
        &self,
        what: &str,
        limit: Duration,
        mut probe: impl AsyncFnMut() -> Option<T>,
    ) -> T {
        let polled = async {
            loop {
                if let Some(found) = probe().await {
                    return found;
                }
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        };
        match tokio::time::timeout(limit, polled).await {
            Ok(found) => found,
            Err(_) => panic!("{what}: not within {limit:?}\n{}", self.describe().await),
        }
    }

    /// Waits until exactly these nodes form one converged group, and returns the super-peer's view.
    /// Converged means: each is ready; all report the same group, epoch, super-peer and members; no
    /// change is pending; every member is alive; the voter count is as expected; and only the
    /// super-peer reports that it leads.
    pub async fn wait_for_group(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        limit: Duration,
    ) -> View {
        let numbers: Vec<_> = numbers.into_iter().collect();
        let what = format!("nodes {numbers:?} in one group that agrees");
        self.eventually(&what, limit, async || {
            let views: Option<Vec<_>> =
                self.views(numbers.iter().copied()).await.into_iter().collect();
            one_group(views?, &self.ids(numbers.iter().copied()))
        })
        .await
    }

    /// Waits until these nodes are one group, led by this one of them.
    pub async fn wait_for_leader(
        &self,
        numbers: impl IntoIterator<Item = usize>,
        leader: usize,
        limit: Duration,
    ) -> View {
        let numbers: Vec<_> = numbers.into_iter().collect();
        let what = format!("nodes {numbers:?} in one group that node {leader} leads");
        self.eventually(&what, limit, async || {
            let views: Option<Vec<_>> =
                self.views(numbers.iter().copied()).await.into_iter().collect();
            let view = one_group(views?, &self.ids(numbers.iter().copied()))?;
            (view.id == self.id(leader)).then_some(view)
        })
        .await
    }

    /// Waits until this node is in a group without `other`, and returns its status.
    pub async fn wait_until_separated(&self, number: usize, other: usize, limit: Duration) -> View {
        let what = format!("node {number} in a group without node {other}");
        self.eventually(&what, limit, async || {
            let view = self.view(number).await?;
            let converged = view.ready && view.members.contains_key(self.id(number));
            (converged && !view.members.contains_key(self.id(other))).then_some(view)
        })
        .await
    }

    /// Waits until each node is in exactly one converged group, and returns the groups.
    pub async fn wait_for_groups(&self, limit: Duration) -> Vec<View> {
        self.eventually("every node in one group each", limit, async || {
            let views: Option<Vec<_>> = self.views(self.running()).await.into_iter().collect();
            let mut groups: BTreeMap<String, Vec<View>> = BTreeMap::new();
            for view in views? {
                groups.entry(view.group.clone()).or_default().push(view);
            }
            let converged = groups.into_values().map(|views| {
                let ids = views.iter().map(|view| view.id.clone()).collect();
                one_group(views, &ids)
            });
            converged.collect()
        })
        .await
    }

    /// Returns the groups that a running node has entered since its start, in order, from its log.
    pub fn group_history(&self, number: usize) -> Vec<String> {
        let lines = self.node(number).output().json_lines();
        let entered = lines.iter().filter(|line| line["msg"] == "the node is in a group");
        entered.filter_map(|line| line["group"].as_str().map(ToOwned::to_owned)).collect()
    }

    /// Stops status polling, so that it does not disturb a measurement.
    pub fn stop_watching(&self) {
        self.nodes.iter().for_each(|entry| self.history.forget(&entry.id));
    }

    /// Asserts that each group's table had one history since the start, and returns a summary.
    #[track_caller]
    pub fn assert_one_history(&self) -> String {
        self.history.assert_consistent()
    }
}

/// Returns a free port outside the ranges that the kernel or a node picks from. Otherwise another
/// test could take it before it is used, or while its node is down.
pub fn free_port() -> u16 {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let ports = 20_000..32_000;
    let next = |_| {
        // Each process starts at a different offset.
        let offset = std::process::id().wrapping_mul(997).wrapping_add(GIVEN.fetch_add(1, Relaxed));
        ports.start + (offset % ports.len() as u32) as u16
    };
    // The socket does not listen: a process that is being spawned holds a copy, which would keep the node from binding.
    let is_free = |port: &u16| {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], *port).into()).is_ok()
    };
    ports.clone().map(next).find(is_free).unwrap()
}

/// A node's current status.
pub async fn status(http: &Http) -> Option<View> {
    let response = http.call("GET", "/nomad/v1/status").try_send();
    let response = tokio::time::timeout(STATUS_TIMEOUT, response).await.ok()?.ok()?;
    (response.status == 200).then(|| View::of(response.json()))
}

/// Returns the voter count of a converged group: odd, and at most the default of `group.voters`.
fn expected_voters(members: usize) -> usize {
    members.saturating_sub(1).min(4) / 2 * 2 + 1
}

/// Returns the super-peer's view if `views` show one converged group of exactly `ids`.
pub fn one_group(views: Vec<View>, ids: &BTreeSet<String>) -> Option<View> {
    let first = views.first()?.clone();
    let same = views.iter().all(|view| {
        view.ready
            && !view.group.is_empty()
            && view.super_peer.is_some()
            && (&view.group, view.epoch, &view.super_peer)
                == (&first.group, first.epoch, &first.super_peer)
            && view.ids() == *ids
            && view.document["change"].is_null()
            && view.voters == expected_voters(ids.len())
            && view.members.values().all(|state| state == "alive")
    });
    let mut leaders = views.into_iter().filter(View::leads);
    let leader = leaders.next()?;
    (same && leaders.next().is_none()).then_some(leader)
}

/// Asserts that a node's log has a JSON line for which `wanted` holds.
#[track_caller]
pub fn assert_logged(node: &Node, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let found = node.output().json_lines().into_iter().find(wanted);
    found.unwrap_or_else(|| panic!("no log line {what} in:\n{}", node.output().text()))
}

/// Waits for a JSON log line for which `wanted` holds.
pub async fn wait_for_log(node: &Node, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(&format!("a log line {what}"), CONVERGE_TIMEOUT, async || {
        node.output().json_lines().into_iter().find(&wanted)
    })
    .await
}

/// Returns a group of `/nomad/v1/groups` without its free space, which differs between any two responses.
pub fn without_free_space(group: &Value) -> Value {
    let mut group = group.clone();
    assert!(group["load"]["freeBytes"].take().as_u64() > Some(0), "{group}");
    group
}
