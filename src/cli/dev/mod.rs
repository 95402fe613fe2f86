//! `nomad dev`: a whole network in this process, on loopback, for experiments.
//!
//! The first node starts alone; the others bootstrap from its overlay address. The command waits a
//! limited time for all nodes to join a group, then prints their addresses.

pub(super) mod args;
mod crowd;
mod demo;
mod fleet;
mod node;
mod region;
mod vans;

use std::{
    collections::{BTreeMap, BTreeSet},
    f64::consts::PI,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use futures::future::{join_all, select_all};

use self::{args::DevArgs, demo::DemoRunner, node::DevNode, region::Region};
use super::{error::CliError, output, security::SecurityCommandError};
use crate::{
    client::node_address::DevLink,
    node::{configuration::load_config, signals::Signals, start},
    output::format::{self, print_status},
};
use nomad_config::{Config, Loaded, Origin, PortsConfig, Position};
use nomad_core::world::{Geometry, World};
use nomad_node::{Node, StartOptions};
use nomad_security::NetworkKey;

/// Time to wait for the groups to converge before the network is shown anyway.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time a node spends discovering groups before it founds one.
const DISCOVERY_WINDOW: Duration = Duration::from_secs(1);
/// Maximum network size: each node has its own store, threads and listeners.
const NODES_MAX: u32 = 100;

/// Runs a network until a signal arrives or one of its nodes fails.
pub(super) fn run(args: DevArgs) -> Result<ExitCode, CliError> {
    if args.demo && cfg!(not(feature = "web")) {
        return Err(CliError::NoWebPages);
    }
    let (count, super_peers) = match args.demo {
        true => (demo::NODES as u32, demo::GROUPS as u32),
        false => (args.super_peers + args.peers, args.super_peers),
    };
    match count {
        0 => return Err(CliError::NoNodes),
        count if count > NODES_MAX => return Err(CliError::TooManyNodes { count, max: NODES_MAX }),
        _ => {}
    }
    let earth = args.earth.then(|| ("node.world.kind".to_owned(), "earth".to_owned(), "--earth"));
    let mut loaded = load_config(args.config, Vec::from_iter(earth))?;
    let dir = DataDir::create(args.data_dir)?;
    prepare(&mut loaded, &dir);
    let demo_key = args.demo.then(|| NetworkKey::generate("demo").map(Arc::new)).transpose();
    let demo_key = demo_key.map_err(SecurityCommandError::from)?;
    let ports = match &demo_key {
        Some(key) => demo::prepare(&mut loaded.config, key),
        None => vec![demo::first_ports()],
    };
    let count = if args.demo { demo::node_count(&dir.path) } else { count as usize };
    let super_peers = super_peers as usize;
    let plan = DevPlan { config: loaded.config, count, super_peers, ports, demo_key };
    start::run_logged(&plan.config, async |signals| serve(&plan, &dir, signals).await)
}

/// Settings shared by all nodes.
struct DevPlan {
    config: Config,
    count: usize,
    /// The first `super_peers` nodes are super-peers.
    super_peers: usize,
    /// The preferred ports of each node, if it has any.
    ports: Vec<PortsConfig>,
    /// Set for the demo, whose game needs tokens.
    demo_key: Option<Arc<NetworkKey>>,
}

/// The network's data directory.
struct DataDir {
    path: PathBuf,
    is_temporary: bool,
}

impl DataDir {
    /// Creates the named directory, or a temporary one that is removed on drop.
    fn create(named: Option<PathBuf>) -> Result<Self, CliError> {
        let is_temporary = named.is_none();
        let name = || std::env::temp_dir().join(format!("nomad-dev-{}", std::process::id()));
        let path = named.unwrap_or_else(name);
        let made = std::fs::DirBuilder::new().recursive(!is_temporary).mode(0o700).create(&path);
        made.map_err(|source| CliError::Directory { dir: path.clone(), source })?;
        Ok(Self { path, is_temporary })
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        if self.is_temporary {
            // Best effort: the system cleans up its temporary directory eventually.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

/// Isolates the network from other nodes on this machine. It is open, and on loopback only.
fn prepare(loaded: &mut Loaded, dir: &DataDir) {
    let is_default = |path| loaded.origins.of(path) == Origin::Default;
    let (log_is_default, name_is_default) = (is_default("log.level"), is_default("network.name"));
    let window_is_default = is_default("bootstrap.discoveryWindow");
    let config = &mut loaded.config;
    config.node.name = None;
    config.node.listen = IpAddr::V4(Ipv4Addr::LOCALHOST);
    config.security = Default::default();
    config.limits.lame_duck = Duration::ZERO;
    config.node.network_hostnames = Default::default();
    config.bootstrap.mdns = false;
    config.bootstrap.peers = Vec::new();
    config.bootstrap.dns = Vec::new();
    if window_is_default {
        // Nodes in one process discover each other immediately.
        config.bootstrap.discovery_window = DISCOVERY_WINDOW;
    }
    if log_is_default {
        config.log.level = "warn".to_owned();
    }
    if name_is_default {
        config.network.name = match dir.is_temporary {
            true => format!("dev-{}", std::process::id()),
            false => "dev".to_owned(),
        };
    }
}

impl DevPlan {
    /// Returns the options of a node that bootstraps from the overlay address `peer`.
    fn options(&self, index: usize, dir: &Path, peer: Option<String>) -> StartOptions {
        let mut config = self.config.clone();
        let name = format!("node-{index}");
        config.node.data_dir = Some(dir.join(&name));
        config.node.name = Some(name);
        config.node.ports = self.ports.get(index).cloned().unwrap_or_default();
        config.node.position = match self.is_demo() {
            true => demo::node_position(index, self.region()),
            false => spiral_position(index, self.count, config.node.world.to_world()),
        };
        config.bootstrap.peers.extend(peer);
        let permanent = index < self.super_peers || self.is_demo() && demo::is_super_peer(index);
        StartOptions { permanent, ..StartOptions::new(config) }
    }

    fn is_demo(&self) -> bool {
        self.demo_key.is_some()
    }

    fn region(&self) -> Region {
        Region::of(self.config.node.world.to_world())
    }

    /// Minimum number of groups: one per super-peer, and enough to hold all nodes.
    fn groups(&self, count: usize) -> usize {
        count.div_ceil(self.config.node.max_peers.max(1)).max(self.super_peers)
    }
}

/// Positions nodes on a spiral from the center of the world to its border, so that no two coincide.
fn spiral_position(index: usize, count: usize, world: World) -> Position {
    let middle = world.centre();
    let golden = PI * (3.0 - 5.0_f64.sqrt());
    let (angle, radius) = (index as f64 * golden, (index as f64 / count.max(1) as f64).sqrt());
    Position {
        x: middle.x + angle.cos() * radius * world.width / 2.0,
        y: middle.y + angle.sin() * radius * world.height / 2.0,
    }
}

async fn serve(plan: &DevPlan, dir: &DataDir, signals: &mut Signals) -> Result<ExitCode, CliError> {
    let mut nodes = Vec::new();
    let ended = tokio::select! {
        biased;
        _ = signals.next() => Ok(ExitCode::SUCCESS),
        failure = run_nodes(plan, &dir.path, &mut nodes) => failure.map(|reason| {
            start::fail(&reason);
            ExitCode::FAILURE
        }),
    };
    let nodes: Vec<_> = nodes.into_iter().flatten().collect();
    print_status(&format!("stopping {} nodes; a second signal stops at once", nodes.len()));
    tokio::select! {
        biased;
        code = signals.next() => {
            if dir.is_temporary {
                let _ = std::fs::remove_dir_all(&dir.path);
            }
            // Exit immediately: flush nothing, join no thread.
            std::process::exit(code)
        }
        _ = join_all(nodes.into_iter().map(DevNode::stop)) => ended,
    }
}

/// Starts and shows the network, and returns the reason once a node has failed. `nodes` holds the
/// started nodes, even after an error, and `None` for a killed one.
async fn run_nodes(
    plan: &DevPlan,
    dir: &Path,
    nodes: &mut Vec<Option<DevNode>>,
) -> Result<String, CliError> {
    start_nodes(plan, dir, nodes).await?;
    let link = DevLink::create(Path::new(""), dir);
    let demo = match &plan.demo_key {
        Some(key) => {
            Some(DemoRunner::new(plan, dir, &Vec::from_iter(nodes.iter().flatten()), key).await)
        }
        None => None,
    };
    output::write(page(&running(nodes), plan, link.is_some()).as_bytes())?;
    Ok(match demo {
        Some(demo) => demo.run(nodes).await,
        None => first_exit(nodes).await,
    })
}

fn running(nodes: &[Option<DevNode>]) -> Vec<&Node> {
    nodes.iter().flatten().map(|dev| &dev.node).collect()
}

/// Starts all nodes and waits for convergence or its timeout.
async fn start_nodes(
    plan: &DevPlan,
    dir: &Path,
    nodes: &mut Vec<Option<DevNode>>,
) -> Result<(), CliError> {
    let count = plan.count;
    print_status(&format!("starting {count} nodes, with their data in {}", dir.display()));
    let start = |index, peer: Option<String>| {
        DevNode::start(index, plan.options(index, dir, peer), plan.is_demo())
    };
    let first = start(0, None).await?;
    let overlay = first.node.addresses().overlay.clone();
    nodes.push(Some(first));
    // The demo's peers start once they can choose among all sites.
    let waves = if plan.is_demo() { vec![plan.super_peers, count] } else { vec![count] };
    for end in waves {
        // On a busy machine, a peer may learn of no other group than that of its bootstrap node.
        let bootstrap = |index| {
            let super_peer = demo::first_super_peer(index).filter(|_| plan.is_demo());
            let started = super_peer.and_then(|it| nodes.get(it)?.as_ref());
            started.map_or(&overlay, |dev| &dev.node.addresses().overlay).clone()
        };
        let wave: Vec<_> =
            (nodes.len()..end).map(|index| start(index, Some(bootstrap(index)))).collect();
        let mut error = None;
        for started in join_all(wave).await {
            match started {
                Ok(node) => nodes.push(Some(node)),
                Err(first) => error = error.or(Some(first)),
            }
        }
        if let Some(error) = error {
            return Err(error);
        }
        // Groups from an earlier run have no majority before their peers start.
        if end < count && !dir.join(format!("node-{end}")).exists() {
            wait_until_groups_know_each_other(&running(nodes)).await;
        }
    }
    let groups_max = plan.groups(count);
    if !wait_for_convergence(&running(nodes), groups_max).await {
        let limit = humantime::format_duration(CONVERGENCE_TIMEOUT);
        print_status(&format!(
            "not every node has joined its group within {limit}; the network keeps running"
        ));
    }
    Ok(())
}

/// Waits until each of these super-peers knows the groups of all others, or until the timeout.
async fn wait_until_groups_know_each_other(super_peers: &[&Node]) {
    let is_aware = |node: &&Node| node.status().known_groups + 1 >= super_peers.len() as u64;
    let all_aware = async {
        while !super_peers.iter().all(is_aware) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    // After a timeout the peers join whichever groups they find.
    let _ = tokio::time::timeout(CONVERGENCE_TIMEOUT, all_aware).await;
}

/// Waits until every node is in a group that knows all its members, and there are no more groups than needed.
async fn wait_for_convergence(nodes: &[&Node], groups_max: usize) -> bool {
    let mut watches: Vec<_> =
        nodes.iter().map(|node| node.backend().service.view.watch()).collect();
    let converged = async {
        let mut reported = 0;
        loop {
            let ready_count =
                nodes.iter().filter(|node| node.backend().unready_reason().is_none()).count();
            if ready_count != reported {
                print_status(&format!("{ready_count} of {} nodes are in a group", nodes.len()));
                reported = ready_count;
            }
            if has_converged(nodes, groups_max) {
                return;
            }
            select_all(watches.iter_mut().map(|watch| Box::pin(watch.changed()))).await.0.ok();
        }
    };
    tokio::time::timeout(CONVERGENCE_TIMEOUT, converged).await.is_ok()
}

fn has_converged(nodes: &[&Node], groups_max: usize) -> bool {
    let mut members: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for node in nodes {
        let backend = node.backend();
        let view = backend.service.view.load();
        let (None, Some(table), Some(_)) =
            (backend.unready_reason(), view.group(), view.super_peer)
        else {
            return false;
        };
        members.entry(table.name.clone()).or_default().push(table.count());
    }
    let agree = |counts: &Vec<u32>| counts.iter().all(|count| *count as usize == counts.len());
    members.len() <= groups_max && members.values().all(agree)
}

/// Waits for the first node to fail, and returns its index and reason as a message.
async fn first_exit(nodes: &mut [Option<DevNode>]) -> String {
    let ends = nodes.iter_mut().flatten().enumerate().map(|(index, dev)| {
        Box::pin(async move { format!("node {index} has ended: {}", dev.node.ended().await) })
    });
    select_all(ends).await.0
}

/// Renders the nodes' addresses and example commands. `is_linked` says whether other commands find
/// the network by themselves.
fn page(nodes: &[&Node], plan: &DevPlan, is_linked: bool) -> String {
    const HEADINGS: [&str; 7] = ["node", "state", "group", "REST", "peer", "storage", "overlay"];
    let mut rows = vec![HEADINGS.map(str::to_owned).to_vec()];
    let mut groups = BTreeSet::new();
    for (index, node) in nodes.iter().enumerate() {
        let (addresses, view) = (node.addresses(), node.backend().service.view.load());
        let group = view.group().map_or("-".to_owned(), |table| table.name.clone());
        rows.push(vec![
            index.to_string(),
            view.state.as_str().to_owned(),
            group.clone(),
            addresses.rest.to_string(),
            addresses.peer.to_string(),
            addresses.storage.to_string(),
            addresses.overlay.clone(),
        ]);
        groups.extend(view.group().map(|_| group));
    }
    let table = format::columns(&rows, HEADINGS.len()).concat();
    let (Some(first), Some(last)) = (nodes.first(), nodes.last()) else { return table };
    let (first, last) = (first.addresses().rest, last.addresses().rest);
    let url = if is_linked { String::new() } else { format!(" --url http://{last}") };
    let Position { x, y } = plan.region().at(0.5, 0.5);
    let tail = match plan.region().geometry {
        Geometry::Earth => format!(
            "  nomad trigger tail {}{url}\n  nomad history show vehicle:7{url}\n",
            fleet::TRIGGER
        ),
        _ => String::new(),
    };
    let (map, walkers) = match plan.is_demo() {
        true => (
            format!(
                "The map: http://{first}/nomad/world\nA game: http://{first}/nomad/demo/game\n\n"
            ),
            format!("  nomad get walker:7{url}\n  nomad nearby {x},{y} --limit 5{url}\n{tail}"),
        ),
        false => Default::default(),
    };
    format!(
        "{map}{table}\n{} nodes in {} groups. For example:\n\
         \x20 curl -i -X PUT --data-binary 'a sword' http://{first}/nomad/v1/objects/item:1\n\
         \x20 curl -i http://{first}/nomad/v1/objects/item:1\n\
         \x20 curl http://{last}/nomad/v1/groups\n\
         \x20 nomad status{url}\n\
         {walkers}The console: http://{first}/nomad/world\n\
         Ctrl-C stops all.\n",
        nodes.len(),
        groups.len(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_positions_are_distinct_and_inside_world() {
        let count = NODES_MAX as usize;
        let shifted = World { min: Position { x: -7.0, y: 5.0 }, ..World::plane(3.0, 10.0) };
        for world in [World::plane(3.0, 10.0), shifted, World::EARTH] {
            let positions: Vec<_> =
                (0..count).map(|index| spiral_position(index, count, world)).collect();
            for (index, at) in positions.iter().enumerate() {
                assert!(world.bounds().contains(*at), "{index}: {at:?}");
                assert!(!positions.iter().skip(index + 1).any(|other| other == at), "{index}");
            }
        }
    }

    #[test]
    fn group_count_covers_super_peers_and_all_nodes() {
        let plan = |super_peers| DevPlan {
            config: Config::default(),
            count: 12,
            super_peers,
            ports: Vec::new(),
            demo_key: None,
        };
        assert_eq!(plan(1).groups(4), 1);
        assert_eq!(plan(0).groups(12), 3);
        assert_eq!(plan(2).groups(4), 2);
    }
}
