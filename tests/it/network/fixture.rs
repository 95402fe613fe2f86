//! A network whose groups have given sizes, and the checks that its tests share.

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range};

use futures::{StreamExt as _, future::join_all, stream};
use serde_json::Value;

use crate::{
    network::homes::{get, put},
    support::{
        cluster::{CONVERGE_TIMEOUT, Cluster, free_port},
        eventually,
        host::NetNamespace,
        http::{Http, HttpResponse, segment},
        netns::Host,
        node::Node,
    },
};

/// The number of directory slots.
const SLOTS: u64 = 16_384;
/// Requests in flight while a test creates objects.
const CONCURRENCY: usize = 8;

pub struct Group {
    pub name: String,
    /// Its members' numbers in the cluster.
    pub nodes: Range<usize>,
    /// The position of its members, as `x,y`.
    pub site: String,
}

/// Groups are numbered in the order in which they were added. The value of each object that
/// [`create`](Self::create) makes is its id.
pub struct Network {
    pub cluster: Cluster,
    pub groups: Vec<Group>,
    replication_factor: usize,
    /// The host of each node, by number. A node without one runs on this machine's loopback.
    hosts: Vec<(NetNamespace, Ipv4Addr)>,
}

impl Network {
    /// Starts one group per entry of `sizes`, and waits until the network has settled. Only the
    /// last group may be smaller than the first.
    pub async fn start(sizes: &[usize], replication_factor: usize) -> Self {
        Self::start_in(Cluster::new(), sizes, replication_factor).await
    }

    /// Like [`start`](Self::start), with the settings of an empty `cluster`.
    pub async fn start_in(cluster: Cluster, sizes: &[usize], replication_factor: usize) -> Self {
        Self::start_on(&[], cluster, sizes, replication_factor).await
    }

    /// Like [`start_in`](Self::start_in), with node `n` on host `n`.
    pub async fn start_on(
        hosts: &[Host],
        cluster: Cluster,
        sizes: &[usize],
        replication_factor: usize,
    ) -> Self {
        let hosts = hosts.iter().map(|host| (host.netns.clone(), host.address)).collect();
        let cluster = cluster
            .env("NODE_MAXPEERS", sizes[0])
            .env("NODE_STORAGE_REPLICATIONFACTOR", replication_factor);
        let mut network = Self { cluster, groups: Vec::new(), replication_factor, hosts };
        for (group, size) in sizes.iter().enumerate() {
            network.add_group(*size, 0..group).await;
        }
        network.wait_until_settled(0..sizes.len()).await;
        network
    }

    /// Adds a group that bootstraps from the `known` groups. Overlay ports are fixed, so that
    /// restarted nodes find each other. At most nine groups fit into the world.
    pub async fn add_group(&mut self, size: usize, known: impl IntoIterator<Item = usize>) {
        let (first, x) = (self.cluster.len(), self.groups.len() + 1);
        let mut peers: Vec<_> =
            known.into_iter().flat_map(|group| self.groups[group].nodes.clone()).collect();
        for _ in 0..size {
            let mut builder = self
                .cluster
                .builder_without_bootstrap()
                .env("NODE_PORTS_OVERLAY", free_port())
                .env("NODE_POSITION_X", x)
                .env("NODE_POSITION_Y", 5);
            if let Some((netns, address)) = self.hosts.get(self.cluster.len()) {
                builder = builder.netns(netns).env("NODE_LISTEN", address);
            }
            for peer in &peers {
                builder = builder.arg("--bootstrap").arg(&self.cluster.node(*peer).overlay());
            }
            peers.extend(self.cluster.add_all([builder]).await);
        }
        let nodes = first..first + size;
        let name = self.cluster.wait_for_group(nodes.clone(), CONVERGE_TIMEOUT).await.group;
        self.groups.push(Group { name, nodes, site: format!("{x},5") });
    }

    pub fn name(&self, group: usize) -> &str {
        &self.groups[group].name
    }

    /// The first member of a group.
    #[track_caller]
    pub fn node(&self, group: usize) -> &Node {
        self.cluster.node(self.groups[group].nodes.start)
    }

    /// A client of the first member of a group.
    #[track_caller]
    pub fn http(&self, group: usize) -> Http {
        self.node(group).http()
    }

    /// Returns the root group, then the others.
    pub async fn root_first<const N: usize>(&self) -> [usize; N] {
        let root = table(&self.http(0)).await["root"].clone();
        let mut groups: [usize; N] = std::array::from_fn(|group| group);
        groups.sort_by_key(|group| root != self.name(*group));
        assert_eq!(root, self.name(groups[0]));
        groups
    }

    /// `kill -9` of all members.
    pub fn kill(&mut self, group: usize) {
        self.groups[group].nodes.clone().for_each(|number| self.cluster.kill_9(number));
    }

    /// Starts the killed members of these groups again.
    pub async fn restart(&mut self, groups: &[usize]) {
        let nodes = groups.iter().flat_map(|group| self.groups[*group].nodes.clone());
        self.cluster.start(nodes.collect::<Vec<_>>()).await;
    }

    /// Waits until all members of these groups have the same table, in which exactly these groups
    /// are active and own all slots. Returns that table.
    pub async fn wait_until_settled(&self, groups: impl IntoIterator<Item = usize>) -> Value {
        let groups: Vec<_> = groups.into_iter().map(|group| &self.groups[group]).collect();
        let nodes = groups.iter().flat_map(|group| group.nodes.clone());
        let clients: Vec<_> = nodes.map(|number| self.cluster.node(number).http()).collect();
        let settled = async || {
            let mut tables = join_all(clients.iter().map(table)).await;
            let is_settled = tables.iter().all(|table| {
                ["network", "version"].iter().all(|key| table[key] == tables[0][key])
                    && self.is_settled(table, &groups)
            });
            is_settled.then(|| tables.swap_remove(0))
        };
        self.cluster.eventually("the network has settled", CONVERGE_TIMEOUT, settled).await
    }

    fn is_settled(&self, table: &Value, groups: &[&Group]) -> bool {
        let is_gone = |entry: &&Value| entry["state"] == "ended" || entry["state"] == "lost";
        let entries = table["groups"].as_array().into_iter().flatten();
        let live: Vec<_> = entries.filter(|entry| !is_gone(entry)).collect();
        let slots = |entry: &Value| entry["slots"].as_u64().unwrap_or_default();
        let is_active = |group: &&Group| {
            let is_small = group.nodes.len() < self.replication_factor;
            live.iter().any(|entry| {
                entry["name"] == group.name
                    && entry["state"] == "active"
                    && (is_small || slots(entry) > 0)
            })
        };
        live.len() == groups.len()
            && groups.iter().all(is_active)
            && live.iter().map(|entry| slots(entry)).sum::<u64>() == SLOTS
    }

    /// Creates `count` objects named `PREFIX:GROUP:N` at a group's site, through that group.
    pub async fn create(&self, group: usize, prefix: &str, count: usize) -> Vec<String> {
        let (http, site) = (self.http(group), self.groups[group].site.as_str());
        let creates = stream::iter(0..count).map(async |number| {
            let id = format!("{prefix}:{group}:{number}");
            let headers = [("if-none-match", "*"), ("nomad-position", site)];
            put(&http, &id, &id, "safe", &headers).await.expect(201);
            id
        });
        creates.buffered(CONCURRENCY).collect().await
    }

    /// Creates `count` objects in each group, and returns their ids by group.
    pub async fn fill(&self, prefix: &str, count: usize) -> Vec<Vec<String>> {
        join_all((0..self.groups.len()).map(|group| self.create(group, prefix, count))).await
    }

    /// Waits until a group of one has published at least `count` objects and has none waiting.
    pub async fn wait_until_published(&self, group: usize, count: usize) {
        let http = self.http(group);
        eventually("the objects are published", CONVERGE_TIMEOUT, async || {
            let published = http.metric("nomad_overlay_published_total").await;
            let waiting = http.metric("nomad_overlay_waiting_objects").await;
            (published >= count as u64 && waiting == 0).then_some(())
        })
        .await;
    }
}

/// A node's copy of the network table.
pub async fn table(http: &Http) -> Value {
    http.get("/nomad/v1/groups").await.ok()
}

/// Returns a group's entry in a table, or in the response to a spatial query.
#[track_caller]
pub fn entry<'a>(document: &'a Value, name: &str) -> &'a Value {
    let mut entries = document["groups"].as_array().into_iter().flatten();
    entries.find(|entry| entry["name"] == name).unwrap_or_else(|| panic!("no {name} in {document}"))
}

pub fn sorted(mut ids: Vec<String>) -> Vec<String> {
    ids.sort();
    ids
}

/// The sorted ids of a page, with any duplicates.
#[track_caller]
pub fn item_ids(page: &Value) -> Vec<String> {
    let items = page["items"].as_array().unwrap_or_else(|| panic!("no items in {page}"));
    sorted(items.iter().map(|item| item["id"].as_str().unwrap().to_owned()).collect())
}

/// The sorted ids of a listing of the network, read in small pages.
pub async fn list_network(http: &Http) -> Vec<String> {
    let (mut ids, mut cursor, mut cursors) = (Vec::new(), String::new(), BTreeSet::new());
    loop {
        let page = http.get(&format!("/nomad/v1/objects?scope=network&limit=7{cursor}")).await.ok();
        ids.extend(item_ids(&page));
        let Some(next) = page["next"].as_str() else { return sorted(ids) };
        assert!(cursors.insert(next.to_owned()), "the cursor {next} came twice");
        cursor = format!("&cursor={}", segment(next));
    }
}

pub async fn safe_query(http: &Http, query: &str) -> HttpResponse {
    http.call("GET", &format!("/nomad/v1/{query}")).header("nomad-mode", "safe").send().await
}

/// Waits until a safe read returns `value`. Until then it may be unavailable, but never wrong.
pub async fn wait_for_value(http: &Http, id: &str, value: &[u8]) {
    let read = eventually(&format!("{id} is available"), CONVERGE_TIMEOUT, async || {
        let read = get(http, id, "safe").await;
        (![503, 504].contains(&read.status)).then_some(read)
    })
    .await;
    assert_eq!(read.status, 200, "{id}: {}", read.text());
    assert!(read.body == value, "{id} has another value, of {} bytes", read.body.len());
}

/// Asserts that these objects have their first values and cannot be created again.
pub async fn assert_intact(http: &Http, ids: &[String]) {
    let checks = stream::iter(ids).for_each_concurrent(CONCURRENCY, async |id| {
        wait_for_value(http, id, id.as_bytes()).await;
        put(http, id, "again", "safe", &[("if-none-match", "*")]).await.expect(412);
    });
    checks.await;
}

/// The lines that a node has logged at level WARN or ERROR.
pub fn warnings(node: &Node) -> Vec<String> {
    let lines = node.output().json_lines();
    let lines = lines.iter().filter(|line| line["level"] == "WARN" || line["level"] == "ERROR");
    lines.map(Value::to_string).collect()
}

/// Waits for a warning that contains all of `texts`.
pub async fn wait_for_warning(node: &Node, texts: &[&str]) {
    eventually(&format!("a warning with {texts:?}"), CONVERGE_TIMEOUT, async || {
        let is_wanted = |line: &String| texts.iter().all(|text| line.contains(text));
        warnings(node).iter().any(is_wanted).then_some(())
    })
    .await;
}
