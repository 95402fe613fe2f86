//! `nomad dev --demo`: three groups of three nodes, which move the walkers and which the map can
//! kill and restart. It can also add two groups.

use std::{
    cell::Cell,
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::{join, join_all, select_all};
use tokio::{
    sync::{Mutex, watch},
    time::{MissedTickBehavior, interval, timeout},
};

use super::{
    DevPlan,
    crowd::{Crowd, STEP_INTERVAL, WALKERS},
    fleet::{self, REPORT_INTERVAL},
    node::DevNode,
    region::Region,
    vans::{self, Van},
};
use crate::output::format::print_status;
use nomad_api::{
    demo::{Demo, DemoFile, DemoNode, DemoState, GROUP_SIZE, Game},
    phone::Phone,
};
use nomad_config::{BalanceMode, Config, PortsConfig, Position, SecurityMode};
use nomad_core::{
    model::{object::ObjectId, position::Spot},
    world::Geometry,
};
use nomad_node::{Node, NodeAddresses};
use nomad_ports::{Clock as _, SystemClock};
use nomad_security::NetworkKey;

/// The groups' sites, as fractions of the region's width and height.
pub(super) const SITES: [(f64, f64); 3] = [(0.25, 0.28), (0.75, 0.28), (0.5, 0.75)];
pub(super) const GROUPS: usize = SITES.len();
pub(super) const NODES: usize = GROUPS * GROUP_SIZE;
/// The sites of the groups that can be added.
const ADDED_SITES: [(f64, f64); 2] = [(0.16, 0.68), (0.84, 0.68)];
const NODES_MAX: usize = NODES + ADDED_SITES.len() * GROUP_SIZE;
/// The preferred ports of the first node. The other nodes follow.
const FIRST_REST_PORT: u16 = 8080;
const FIRST_STORAGE_PORT: u16 = 5001;
const BALANCE_OBJECTS: u64 = 50;
const BALANCE_AFTER: Duration = Duration::from_secs(3);
/// The time in which a player may cross the arena.
const CROSSING_SECS: f64 = 12.0;
/// How long a node's next moves wait for a walker whose home does not respond.
const MOVES_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(not(feature = "web"))]
static GAME: [DemoFile; 0] = [];
/// `game/` is a link to `examples/game/`, which `cargo package` replaces with the files.
#[cfg(feature = "web")]
static GAME: [DemoFile; 4] = [
    DemoFile {
        name: "lobby.js",
        content_type: "text/javascript; charset=utf-8",
        text: include_str!("game/lobby.js"),
    },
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

/// A node of the demo has one thread, which gets an eighth of these records.
const TRACE_RECORDS: usize = 131_072;

/// Adapts the configuration to the demo, and returns the nodes' ports.
///
/// The REST ports are chosen before any node starts, because the map fails over to another node,
/// and so each node must allow the pages of the others.
pub(super) fn prepare(config: &mut Config, key: &NetworkKey) -> Vec<PortsConfig> {
    // Only a token can have a speed limit. A request without one still has full access.
    config.security.network_key = Some(key.to_pem().into());
    config.security.mode = Some(SecurityMode::Permissive);
    config.node.max_peers = GROUP_SIZE;
    config.debug.allow_kill = true;
    config.trace.records = config.trace.records.max(TRACE_RECORDS);
    (config.node.group.voronoi_grouping, config.node.group.pinned) = (true, Some(false));
    // A visitor should see the load even out within seconds.
    (config.network.balance, config.network.balance_objects) = (BalanceMode::All, BALANCE_OBJECTS);
    (config.network.balance_after, config.spatial.settle_after) = (BALANCE_AFTER, BALANCE_AFTER);
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    // All stay bound until the end of this function, so that no port is chosen twice.
    let free: Vec<_> =
        (FIRST_REST_PORT..).take(NODES_MAX).map(|port| bind(port).or_else(|_| bind(0))).collect();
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

/// Returns the ports that the manual's examples use.
pub(super) fn first_ports() -> PortsConfig {
    PortsConfig { rest: FIRST_REST_PORT, storage: FIRST_STORAGE_PORT, ..PortsConfig::default() }
}

/// Returns the number of nodes to start: also those that an earlier run has added.
pub(super) fn node_count(dir: &Path) -> usize {
    let mut counts = (NODES..NODES_MAX).step_by(GROUP_SIZE);
    counts.find(|index| !dir.join(format!("node-{index}")).exists()).unwrap_or(NODES_MAX)
}

/// Returns a node's site, and its number among the nodes there. The nodes of the first groups alternate.
fn site_and_number(index: usize) -> ((f64, f64), usize) {
    let (site, number) = match index.checked_sub(NODES) {
        None => (SITES.get(index % GROUPS), index / GROUPS),
        Some(added) => (ADDED_SITES.get(added / GROUP_SIZE), added % GROUP_SIZE),
    };
    (site.copied().unwrap_or_default(), number)
}

pub(super) fn is_super_peer(index: usize) -> bool {
    site_and_number(index).1 == 0
}

/// Returns the index of a node's super-peer, if the node is in one of the first groups.
pub(super) fn first_super_peer(index: usize) -> Option<usize> {
    (index < NODES).then_some(index % GROUPS)
}

/// Returns a node's position. A super-peer is at its site, and the others are beside it.
pub(super) fn node_position(index: usize, region: Region) -> Position {
    let ((x, y), number) = site_and_number(index);
    let (dx, dy) = match number {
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

fn reserved(index: usize, plan: &DevPlan) -> DemoNode {
    DemoNode {
        name: format!("node-{index}"),
        node_id: String::new(),
        url: format!("http://127.0.0.1:{}", plan.ports.get(index).map_or(0, |ports| ports.rest)),
        overlay: String::new(),
        position: node_position(index, plan.region()),
        state: DemoState::Reserved,
        error: None,
    }
}

/// Moves the walkers, and carries out the kills and starts that the map requests.
pub(super) struct DemoRunner<'a> {
    plan: &'a DevPlan,
    dir: &'a Path,
    demo: Arc<Demo>,
    crowd: watch::Sender<Crowd>,
    /// Those of the crowd's vehicles. A phone is locked while it sends.
    phones: Vec<Mutex<Phone>>,
    /// None on a plane.
    vans: Vec<Van>,
    /// Which nodes take moves.
    is_ready: Cell<[bool; NODES]>,
}

impl<'a> DemoRunner<'a> {
    /// Enables the demo's endpoints on the nodes, and creates the walkers.
    pub(super) async fn new(
        plan: &'a DevPlan,
        dir: &'a Path,
        nodes: &[&DevNode],
        key: &Arc<NetworkKey>,
    ) -> Self {
        let listed = nodes.iter().map(|dev| running(&dev.node));
        let listed =
            listed.chain((nodes.len()..NODES_MAX).map(|index| reserved(index, plan))).collect();
        let arena = plan.region().arena();
        let side =
            plan.region().geometry.distance(arena.min, Position { y: arena.min.y, ..arena.max });
        let game = Game { key: Arc::clone(key), arena, speed: side / CROSSING_SECS };
        let demo = Arc::new(Demo {
            nodes: watch::Sender::new(listed),
            has_crowd: false.into(),
            files: &GAME,
            game,
        });
        for dev in nodes {
            dev.node.backend().demo.get_or_init(|| Arc::clone(&demo));
        }
        print_status(&format!("creating {WALKERS} walkers"));
        let crowd = Crowd::new(plan.region());
        crowd.create(nodes).await.unwrap_or_else(|reason| print_status(&reason));
        if let Some(first) = nodes.first().filter(|_| plan.region().geometry == Geometry::Earth) {
            let created = fleet::create(first, &crowd.vehicles).await;
            created.unwrap_or_else(|error| {
                print_status(&format!("a part of the fleet was not created: {error}"))
            });
        }
        let phones = fleet::phones(crowd.vehicles.len()).map(Mutex::new).collect();
        let (crowd, is_ready) = (watch::Sender::new(crowd), Cell::new([true; NODES]));
        let vans = if plan.region().geometry == Geometry::Earth { Van::all() } else { Vec::new() };
        Self { plan, dir, demo, crowd, phones, vans, is_ready }
    }

    /// Runs until a node fails, and returns the reason. The slot of a node that does not run is empty.
    pub(super) async fn run(&self, slots: &mut Vec<Option<DevNode>>) -> String {
        let first = slots.iter().flatten().next().map(|dev| dev.node.addresses().rest);
        slots.resize_with(NODES_MAX, || None);
        let nodes = slots.iter_mut().enumerate();
        let nodes = nodes.map(|(index, slot)| Box::pin(self.run_node(index, slot)));
        tokio::select! {
            (reason, ..) = select_all(nodes) => reason,
            never = self.walk() => match never {},
            never = self.take_fixes() => match never {},
            never = self.create_vans(first) => match never {},
        }
    }

    /// Runs after the start, which a day of history would delay.
    async fn create_vans(&self, rest: Option<SocketAddr>) -> Infallible {
        if let Some(rest) = rest.filter(|_| !self.vans.is_empty())
            && let Err(error) = vans::create(rest, &self.vans).await
        {
            print_status(&format!("a part of the vans' history was not created: {error}"));
        }
        std::future::pending().await
    }

    async fn walk(&self) -> Infallible {
        let mut steps = interval(STEP_INTERVAL);
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            let has_crowd = self.demo.has_crowd.load(Ordering::Relaxed);
            self.crowd.send_modify(|crowd| crowd.step(has_crowd));
        }
    }

    async fn run_node(&self, index: usize, slot: &mut Option<DevNode>) -> String {
        if slot.is_none() {
            *slot = Some(self.start(index, None).await);
            print_status(&format!("node {index} was added"));
        }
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
            *slot = Some(self.start(index, Some(&addresses)).await);
            print_status(&format!("node {index} was restarted"));
        }
        format!("node {index} has not started")
    }

    /// Sends the node its walkers' positions and its phones' reports after each step. Returns the reason if the node fails.
    async fn send_moves(&self, index: usize, dev: &mut DevNode) -> String {
        let mut steps = self.crowd.subscribe();
        loop {
            tokio::select! {
                reason = dev.node.ended() => return reason,
                _ = steps.changed() => {}
            }
            self.set_ready(index, dev.node.backend().unready_reason().is_none());
            let mut moves = steps.borrow().moves(index, &self.is_ready.get());
            moves.extend(self.van_moves(index));
            let dev = &*dev;
            let walk = async {
                if !moves.is_empty() {
                    // The next step supersedes a failed move, and a walker that the user deletes stays so.
                    let _ = dev.enter(dev.node.move_live_batch(moves)).await;
                }
            };
            let reports =
                self.phones_at(index).into_iter().map(|phone| fleet::send_reports(dev, phone));
            let _ = timeout(MOVES_TIMEOUT, join(walk, join_all(reports))).await;
        }
    }

    /// Returns the positions of the vans that report to a node.
    fn van_moves(&self, index: usize) -> Vec<(ObjectId, Spot)> {
        let (crowd, is_ready) = (self.crowd.borrow(), self.is_ready.get());
        let now = SystemClock::new().wall();
        let moves = self.vans.iter().map(|van| (van.id.clone(), Spot::of(van.position(now))));
        moves.filter(|(_, spot)| crowd.reports_to(spot.at, index, &is_ready)).collect()
    }

    /// Returns the phones that report to a node.
    fn phones_at(&self, index: usize) -> Vec<&Mutex<Phone>> {
        let (crowd, is_ready) = (self.crowd.borrow(), self.is_ready.get());
        let own = crowd
            .vehicles
            .iter()
            .zip(&self.phones)
            .filter(|(vehicle, _)| crowd.reports_to(vehicle.at, index, &is_ready));
        own.map(|(_, phone)| phone).collect()
    }

    /// Lets each phone take a fix in each interval. The phones take turns, so that their reports do not coincide.
    async fn take_fixes(&self) -> Infallible {
        let mut turns = interval(REPORT_INTERVAL / self.phones.len().max(1) as u32);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for (number, phone) in self.phones.iter().enumerate().cycle() {
            turns.tick().await;
            let truth = self
                .crowd
                .borrow()
                .vehicles
                .get(number)
                .and_then(|it| it.truth(SystemClock::new().wall()));
            if let (Some(truth), Ok(mut phone)) = (truth, phone.try_lock()) {
                phone.tick(truth);
            }
        }
        std::future::pending().await
    }

    /// Starts a node, on its previous ports if it has run, once that is requested and succeeds.
    async fn start(&self, index: usize, previous: Option<&NodeAddresses>) -> DevNode {
        loop {
            self.wait_for(index, DemoState::Starting).await;
            let nodes = self.demo.nodes.borrow().clone();
            let peer = nodes.into_iter().find(|node| node.state == DemoState::Running);
            let mut options = self.plan.options(index, self.dir, peer.map(|node| node.overlay));
            if let Some(previous) = previous {
                let ports = &mut options.config.node.ports;
                (ports.rest, ports.storage) = (previous.rest.port(), previous.storage.port());
                ports.peer = previous.peer.port();
            }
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
