//! The Earth rows: the same objects and load on a node on Earth and on one on the plane, and
//! optionally on the plane of an older binary.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;

use super::{
    Kind,
    fill::{fill, wait_until_serving},
    initial_position,
    load::{CLIENT_MAX, COOLDOWN, Load, Protocol, RunResult, drive},
};
use crate::support::{
    server::{NodeOptions, Server},
    stats::{Comparison, Spread, pass_label, short, table},
};

/// The minimum throughput on Earth, as a fraction of the plane's.
const TARGET: f64 = 0.8;

/// The name, load and connections of each row.
pub const ROWS: [(&str, Kind, u64); 6] = [
    ("earth-nearest-1", Kind::Nearest, 1),
    ("earth-nearest-64", Kind::Nearest, 64),
    ("earth-radius-1", Kind::Radius, 1),
    ("earth-radius-64", Kind::Radius, 64),
    ("earth-move-1", Kind::Move, 1),
    ("earth-move-64", Kind::Move, 64),
];

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EarthRow {
    name: &'static str,
    rounds: u32,
    duration_ms: u128,
    earth_per_second: Spread,
    plane_per_second: Spread,
    /// Earth's throughput relative to the plane's, round by round.
    ratio: Spread,
    target: f64,
    pass: bool,
    /// The plane's throughput relative to the older binary's, round by round.
    before_ratio: Option<Comparison>,
    hits: f64,
}

/// The node on Earth, the one on the plane, then the older one if there is one.
pub struct Worlds {
    nodes: Vec<(&'static str, Protocol, Server)>,
    objects: u64,
    run: u64,
}

impl Worlds {
    /// Starts and fills the nodes, and restarts them, as for the other rows.
    pub async fn start(dir: &Path, objects: u64, before: Option<&Path>) -> Result<Self> {
        let mut wanted = vec![
            ("earth", Protocol::GrpcOnEarth, NodeOptions::EARTH),
            ("plane", Protocol::Grpc, NodeOptions::default()),
        ];
        if let Some(binary) = before {
            let binary = binary.canonicalize().with_context(|| binary.display().to_string())?;
            let options = NodeOptions { binary: Some(binary), ..NodeOptions::default() };
            wanted.push(("before", Protocol::Grpc, options));
        }
        let mut nodes = Vec::new();
        for (name, protocol, options) in wanted {
            eprintln!("putting {objects} objects into the node `{name}` ...");
            let node = Server::start_node_with(options, dir)?;
            wait_until_serving(&node).await?;
            fill(node.storage()?, objects, initial_position).await?;
            let node = node.restart()?;
            wait_until_serving(&node).await?;
            nodes.push((name, protocol, node));
        }
        Ok(Self { nodes, objects, run: 0 })
    }

    /// Gives each node the same requests in turn, reversing the order each round.
    pub async fn measure(
        &mut self,
        (name, kind, connections): (&'static str, Kind, u64),
        rounds: u32,
        duration: Duration,
    ) -> Result<EarthRow> {
        let mut runs = vec![Vec::new(); self.nodes.len()];
        for round in 0..rounds {
            self.run += 1;
            let load = Load { kind, objects: self.objects, connections, duration, run: self.run };
            let mut turn: Vec<_> = self.nodes.iter().zip(&mut runs).collect();
            if round % 2 == 1 {
                turn.reverse();
            }
            for ((system, protocol, node), runs) in turn {
                tokio::time::sleep(COOLDOWN).await;
                let run = drive(*protocol, node.storage()?.to_owned(), load.clone()).await;
                let run = run.context(*system)?;
                ensure!(run.client < CLIENT_MAX, "the load generator was the bottleneck: {system}");
                runs.push(run);
            }
        }
        let [earth, plane, before @ ..] = &*runs else { anyhow::bail!("fewer than two nodes") };
        let hits_of = |runs: &[RunResult]| Spread::of(runs.iter().map(|run| run.hits)).median;
        let hits = hits_of(plane);
        for ((system, ..), runs) in self.nodes.iter().zip(&runs) {
            let found = hits_of(runs);
            let is_same = (found - hits).abs() <= 0.05 * hits && found > 0.0;
            ensure!(is_same, "{system} has found {found:.1} objects, the plane {hits:.1}");
        }
        let ratio = Spread::of_ratios(&rates(earth), &rates(plane));
        Ok(EarthRow {
            name,
            rounds,
            duration_ms: duration.as_millis(),
            earth_per_second: Spread::of(rates(earth)),
            plane_per_second: Spread::of(rates(plane)),
            ratio,
            target: TARGET,
            pass: ratio.median >= TARGET,
            before_ratio: before
                .first()
                .map(|before| Comparison::of(&rates(plane), &rates(before))),
            hits: hits_of(earth),
        })
    }
}

fn rates(runs: &[RunResult]) -> Vec<f64> {
    runs.iter().map(|run| run.per_second).collect()
}

/// Formats the rows as a table; empty if there are none.
pub fn text(rows: &[EarthRow]) -> String {
    let Some(EarthRow { rounds, duration_ms, .. }) = rows.first() else { return String::new() };
    let head = ["row", "earth/s", "plane/s", "ratio", "target", "", "hits", "plane/before"];
    let mut cells = vec![head.map(str::to_owned).to_vec()];
    cells.extend(rows.iter().map(|row| {
        vec![
            row.name.to_owned(),
            short(row.earth_per_second.median),
            short(row.plane_per_second.median),
            row.ratio.ratio_text(),
            format!("{TARGET:.2}"),
            pass_label(row.pass).to_owned(),
            short(row.hits),
            row.before_ratio.map_or_else(|| "-".to_owned(), Comparison::text),
        ]
    }));
    format!("\nEarth: {rounds} rounds of {duration_ms} ms, medians\n{}", table(&cells))
}
