//! Rows that compare the CPU time per request of two sets of nodes: a group of five with one of three, and a node whose objects
//! have jumped with one whose objects are at rest.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use nomad::core::{
    model::{node_id::NodeId, object::ObjectId},
    register::replicas,
};
use serde::Serialize;

use super::{
    Kind, Query,
    fill::fill,
    grpc::GrpcClient,
    initial_position,
    load::{COOLDOWN, Load, Protocol, drive},
};
use crate::{
    peers::{
        load::{self, Plan},
        nodes::{Mode, NodeClient, Nodes},
        subdir,
    },
    support::{
        processor::Meter,
        stats::{Spread, pass_label, short, table},
    },
};

const OBJECTS: u64 = 20_000;
const CLIENTS: u64 = 16;
const VALUE_BYTES: usize = 100;
const JUMPS: u64 = 3;
/// After this time, the members of a new group know that they are up to date.
const SETTLING_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Requests {
    /// Fast queries for the ten nearest, at the first node.
    Nearest,
    /// Safe updates at the first node.
    Update,
    /// Safe updates at all nodes.
    SpreadUpdate,
    /// Safe updates, each at its object's first replica.
    RoutedUpdate,
}

#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    /// The number of nodes of the subject and of the baseline.
    sizes: [usize; 2],
    requests: Requests,
    /// How often every object of the subject jumps to a random position first.
    jumps: u64,
    ratio_max: f64,
}

pub const ROWS: [Row; 5] = [
    Row { name: "jumps", sizes: [1, 1], requests: Requests::Nearest, jumps: JUMPS, ratio_max: 1.5 },
    Row {
        name: "five-nearest",
        sizes: [5, 3],
        requests: Requests::Nearest,
        jumps: 0,
        ratio_max: 5.0,
    },
    Row {
        name: "five-update",
        sizes: [5, 3],
        requests: Requests::Update,
        jumps: 0,
        ratio_max: 1.3,
    },
    Row {
        name: "five-update-spread",
        sizes: [5, 3],
        requests: Requests::SpreadUpdate,
        jumps: 0,
        ratio_max: 1.3,
    },
    Row {
        name: "five-update-routed",
        sizes: [5, 3],
        requests: Requests::RoutedUpdate,
        jumps: 0,
        ratio_max: 1.3,
    },
];

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    name: &'static str,
    /// CPU time of all nodes per request.
    cpu_us: Spread,
    baseline_cpu_us: Spread,
    ratio: f64,
    ratio_max: f64,
}

impl Row {
    pub async fn measure(self, dir: &Path, rounds: u32, duration: Duration) -> Result<Cost> {
        let dir = subdir(dir, self.name)?;
        let subject = self.start(self.sizes[0], &subdir(&dir, "subject")?).await?;
        let baseline = self.start(self.sizes[1], &subdir(&dir, "baseline")?).await?;
        jump(address(&subject)?, self.jumps).await?;
        if subject.nodes.len() > 1 && self.requests == Requests::Nearest {
            tokio::time::sleep(SETTLING_TIME).await;
        }
        let (mut own, mut other) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            let mut turn = [(&subject, &mut own), (&baseline, &mut other)];
            turn.rotate_left(round as usize % 2);
            for (nodes, times) in turn {
                tokio::time::sleep(COOLDOWN).await;
                let meter = Meter::begin(nodes.pids())?;
                let requests = self.load(nodes, duration, round.into()).await?;
                times.push(meter.end(requests as f64)?.server_us);
            }
        }
        let (cpu_us, baseline_cpu_us) = (Spread::of(own), Spread::of(other));
        let ratio = cpu_us.median / baseline_cpu_us.median;
        Ok(Cost { name: self.name, cpu_us, baseline_cpu_us, ratio, ratio_max: self.ratio_max })
    }

    async fn start(self, size: usize, dir: &Path) -> Result<Nodes> {
        let nodes = Nodes::start(size, dir).await?;
        if self.requests != Requests::Nearest {
            load::fill(nodes.clients(64, Mode::Safe, false).await?, VALUE_BYTES, OBJECTS).await?;
        } else {
            fill(address(&nodes)?, OBJECTS, initial_position).await?;
        }
        nodes.wait_until_drained().await?;
        Ok(nodes)
    }

    /// Runs one round, and returns the number of requests.
    async fn load(self, nodes: &Nodes, duration: Duration, run: u64) -> Result<u64> {
        if self.requests == Requests::Nearest {
            let kind = Kind::Nearest;
            let load = Load { kind, objects: OBJECTS, connections: CLIENTS, duration, run };
            return Ok(drive(Protocol::Grpc, address(nodes)?.to_owned(), load).await?.done);
        }
        let (kind, warmup) = (load::Kind::Update, Duration::ZERO);
        let plan = Plan { kind, size_bytes: VALUE_BYTES, keys: OBJECTS, duration, warmup, run };
        let (count, is_spread) = (CLIENTS as usize, self.requests == Requests::SpreadUpdate);
        let run = if self.requests == Requests::RoutedUpdate {
            load::drive(RoutingClient::connect(nodes, count).await?, &plan).await?.0
        } else {
            load::drive(nodes.clients(count, Mode::Safe, is_spread).await?, &plan).await?.0
        };
        ensure!(run.errors == 0, "updates failed: {:?}", run.first_error);
        Ok(run.done)
    }
}

/// Sends each request to the first replica of its object.
struct RoutingClient {
    members: BTreeSet<NodeId>,
    clients: BTreeMap<NodeId, NodeClient>,
}

impl RoutingClient {
    /// Returns `count` clients that share one connection to each node.
    async fn connect(nodes: &Nodes, count: usize) -> Result<Vec<Self>> {
        let ids = nodes.nodes.iter().map(|node| node.id.parse());
        let ids = ids.collect::<Result<Vec<NodeId>, _>>()?;
        // They take the nodes in turn.
        let mut clients = nodes.clients(count * ids.len(), Mode::Safe, true).await?.into_iter();
        let next = |_| Self {
            members: ids.iter().copied().collect(),
            clients: ids.iter().copied().zip(&mut clients).collect(),
        };
        Ok((0..count).map(next).collect())
    }
}

impl load::Client for RoutingClient {
    async fn call(&mut self, request: load::Request) -> Result<()> {
        let first = replicas(&ObjectId::parse(&request.key)?, &self.members, 1).pop();
        let client = first.and_then(|node| self.clients.get_mut(&node));
        client.context("the object has no replica")?.call(request).await
    }
}

fn address(nodes: &Nodes) -> Result<&str> {
    Ok(&nodes.nodes.first().context("there is no node")?.storage)
}

/// Moves every object to a random position, `times` times.
async fn jump(address: &str, times: u64) -> Result<()> {
    let worker = async |first| {
        let mut client = GrpcClient::connect(address).await?;
        for step in (first..times * OBJECTS).step_by(CLIENTS as usize) {
            client.ask(Query::Move(step % OBJECTS, initial_position(OBJECTS + step))).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CLIENTS).map(worker)).await.map(drop)
}

pub fn text(costs: &[Cost]) -> String {
    if costs.is_empty() {
        return String::new();
    }
    let head = ["row", "cpu µs", "of baseline", "ratio", "at most", ""];
    let mut cells = vec![head.map(str::to_owned).to_vec()];
    cells.extend(costs.iter().map(|cost| {
        vec![
            cost.name.to_owned(),
            short(cost.cpu_us.median),
            short(cost.baseline_cpu_us.median),
            format!("{:.2}", cost.ratio),
            format!("{:.2}", cost.ratio_max),
            pass_label(cost.ratio <= cost.ratio_max).to_owned(),
        ]
    }));
    format!("\nCPU time of all nodes per request, {OBJECTS} objects\n\n{}", table(&cells))
}
