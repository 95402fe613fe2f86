//! `nomad dev --demo`: three groups of three nodes, which move the walkers and which the map can
//! kill and restart.

use std::{
    cell::Cell,
    convert::Infallible,
    net::{Ipv4Addr, TcpListener},
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures::future::select_all;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    DevPlan,
    crowd::{Crowd, STEP_INTERVAL, WALKERS},
    node::DevNode,
    region::Region,
};
use crate::format::print_status;
use nomad_api::demo::{Demo, DemoFile, DemoNode, DemoState};
use nomad_config::{Config, PortsConfig, Position};
use nomad_core::world::Geometry;
use nomad_node::{Node, NodeAddresses};

/// The groups' sites, as fractions of the region's width and height.
pub(super) const SITES: [(f64, f64); 3] = [(0.25, 0.28), (0.75, 0.28), (0.5, 0.75)];
pub(super) const GROUPS: usize = SITES.len();
const GROUP_SIZE: usize = 3;
pub(super) const NODES: usize = GROUPS * GROUP_SIZE;
/// The preferred ports of the first node. The other nodes follow.
const FIRST_REST_PORT: u16 = 8080;
const FIRST_STORAGE_PORT: u16 = 5001;
/// How long a node's next moves wait for a walker whose home does not respond.
const MOVES_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(not(feature = "web"))]
static GAME: [DemoFile; 0] = [];
/// `game/` is a link to `examples/game/`, which `cargo package` replaces with the files.
#[cfg(feature = "web")]
static GAME: [DemoFile; 3] = [
    DemoFile {
        name: "game",
        content_type: "text/html; charset=utf-8",
        text: include_str!("game/index.html"),
    },
    DemoFile {
        name: "game.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("game/game.js"),
    },
    DemoFile {
        name: "nomad-store.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("game/nomad-store.js"),
    },
];

/// Adapts the configuration to the demo, and returns the nodes' ports.
///
/// The REST ports are chosen before any node starts, because the map fails over to another node,
/// and so each node must allow the pages of the others.
pub(super) fn prepare(config: &mut Config) -> Vec<PortsConfig> {
    config.node.max_peers = GROUP_SIZE;
    config.node.group.voronoi_grouping = true;
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    // All stay bound until the end of this function, so that no port is chosen twice.
    let free: Vec<_> =
        (FIRST_REST_PORT..).take(NODES).map(|port| bind(port).or_else(|_| bind(0))).collect();
    let rest_ports =
        free.iter().map(|socket| Some(socket.as_ref().ok()?.local_addr().ok()?.port()));
    let origins = |port| ["127.0.0.1", "localhost"].map(|host| format!("http://{host}:{port}"));
    config.rest.cors.origins.extend(rest_ports.clone().flatten().flat_map(origins));
    let ports = rest_ports.zip(FIRST_STORAGE_PORT..).map(|(rest, storage)| PortsConfig {
        rest: rest.unwrap_or(0),
        storage,
        ..PortsConfig::default()
    });
    ports.collect()
}

/// Returns a node's position. The first [`GROUPS`] nodes are at the sites, and the others beside
/// them in turn.
pub(super) fn node_position(index: usize, region: Region) -> Position {
    let (x, y) = SITES.get(index % GROUPS).copied().unwrap_or_default();
    let (dx, dy) = match index / GROUPS {
        0 => (0.0, 0.0),
        1 => (-0.09, 0.08),
        _ => (0.09, 0.08),
    };
    region.at(x + dx, y + dy)
}

fn running(node: &Node) -> DemoNode {
    let (addresses, config) = (node.addresses(), &node.backend().config.node);
    DemoNode {
        name: config.name.clone().unwrap_or_default(),
        node_id: addresses.node_id.clone(),
        url: format!("http://{}", addresses.rest),
        overlay: addresses.overlay.clone(),
        position: config.position,
        state: DemoState::Running,
        error: None,
    }
}

/// Moves the walkers, and carries out the kills and restarts that the map requests.
pub(super) struct DemoRunner<'a> {
    plan: &'a DevPlan,
    dir: &'a Path,
    demo: Arc<Demo>,
    crowd: watch::Sender<Crowd>,
    /// Which nodes take moves.
    is_ready: Cell<[bool; NODES]>,
}

impl<'a> DemoRunner<'a> {
    /// Enables the demo's endpoints on the nodes, and creates the walkers.
    pub(super) async fn new(plan: &'a DevPlan, dir: &'a Path, nodes: &[&DevNode]) -> Self {
        let listed = nodes.iter().map(|dev| running(&dev.node)).collect();
        // The game needs a plane.
        let files: &[_] = if plan.region().geometry == Geometry::Plane { &GAME } else { &[] };
        let demo = Arc::new(Demo { nodes: watch::Sender::new(listed), files });
        for dev in nodes {
            dev.node.backend().demo.get_or_init(|| Arc::clone(&demo));
        }
        print_status(&format!("creating {WALKERS} walkers"));
        let crowd = Crowd::new(plan.region());
        crowd.create(nodes).await.unwrap_or_else(|reason| print_status(&reason));
        let (crowd, is_ready) = (watch::Sender::new(crowd), Cell::new([true; NODES]));
        Self { plan, dir, demo, crowd, is_ready }
    }

    /// Runs until a node fails, and returns the reason. A killed node's slot is empty.
    pub(super) async fn run(&self, slots: &mut [Option<DevNode>]) -> String {
        let nodes = slots.iter_mut().enumerate();
        let nodes = nodes.map(|(index, slot)| Box::pin(self.run_node(index, slot)));
        tokio::select! {
            (reason, ..) = select_all(nodes) => reason,
            never = self.walk() => match never {},
        }
    }

    async fn walk(&self) -> Infallible {
        let mut steps = interval(STEP_INTERVAL);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            self.crowd.send_modify(Crowd::step);
        }
    }

    async fn run_node(&self, index: usize, slot: &mut Option<DevNode>) -> String {
        while let Some(dev) = slot {
            tokio::select! {
                reason = self.send_moves(index, dev) => {
                    return format!("node {index} has ended: {reason}");
                }
                () = self.wait_for(index, DemoState::Stopping) => {}
            }
            self.set_ready(index, false);
            let addresses = dev.node.addresses().clone();
            if let Some(dev) = slot.take() {
                dev.kill().await;
            }
            self.update(index, |node| node.state = DemoState::Killed);
            print_status(&format!("node {index} was killed"));
            *slot = Some(self.restart(index, &addresses).await);
            print_status(&format!("node {index} was restarted"));
        }
        format!("node {index} has not started")
    }

    /// Sends the node its walkers' positions after each step. Returns the reason if the node fails.
    async fn send_moves(&self, index: usize, dev: &mut DevNode) -> String {
        let mut steps = self.crowd.subscribe();
        loop {
            tokio::select! {
                reason = dev.node.ended() => return reason,
                _ = steps.changed() => {}
            }
            self.set_ready(index, dev.node.backend().unready_reason().is_none());
            let moves = steps.borrow().moves(index, &self.is_ready.get());
            if !moves.is_empty() {
                // The next step supersedes a failed move, and a walker that the user deletes stays so.
                let _ = timeout(MOVES_TIMEOUT, dev.enter(dev.node.move_live_batch(moves))).await;
            }
        }
    }

    /// Starts a killed node on its previous ports, once that is requested and succeeds.
    async fn restart(&self, index: usize, previous: &NodeAddresses) -> DevNode {
        loop {
            self.wait_for(index, DemoState::Starting).await;
            let nodes = self.demo.nodes.borrow().clone();
            let peer = nodes.into_iter().find(|node| node.state == DemoState::Running);
            let mut options = self.plan.options(index, self.dir, peer.map(|node| node.overlay));
            let ports = &mut options.config.node.ports;
            (ports.rest, ports.storage) = (previous.rest.port(), previous.storage.port());
            ports.peer = previous.peer.port();
            match DevNode::start(index, options, true).await {
                Ok(dev) => {
                    dev.node.backend().demo.get_or_init(|| Arc::clone(&self.demo));
                    self.update(index, |node| *node = running(&dev.node));
                    return dev;
                }
                Err(error) => {
                    print_status(&error.to_string());
                    let failed = (DemoState::Killed, Some(error.to_string()));
                    self.update(index, |node| (node.state, node.error) = failed);
                }
            }
        }
    }

    async fn wait_for(&self, index: usize, state: DemoState) {
        let is_reached =
            |nodes: &Vec<DemoNode>| nodes.get(index).is_some_and(|it| it.state == state);
        // Cannot fail: `self` holds the sender.
        let _ = self.demo.nodes.subscribe().wait_for(is_reached).await;
    }

    fn update(&self, index: usize, change: impl FnOnce(&mut DemoNode)) {
        self.demo.nodes.send_if_modified(|nodes| nodes.get_mut(index).map(change).is_some());
    }

    fn set_ready(&self, index: usize, is_ready: bool) {
        if let Some(flag) = self.is_ready.as_array_of_cells().get(index) {
            flag.set(is_ready);
        }
    }
}
