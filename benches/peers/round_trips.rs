//! The row `round-trips`: the latency of one client when the servers are far apart, which shows how
//! often a request crosses the network between them.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use serde::Serialize;

use super::{
    Programs,
    etcd::Etcd,
    load::{Client, Kind, Plan, drive, fill},
    nodes::{Mode, Nodes},
};
use crate::support::stats::table;

pub const NAME: &str = "round-trips";
/// The delay between two servers, each way.
const DELAY: Duration = Duration::from_millis(5);
const SIZE_BYTES: usize = 100;
/// So many that few are updated twice.
const KEYS: u64 = 4_000;
const FILLERS: usize = 64;

/// The median latencies at one server.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RoundTrips {
    server: &'static str,
    /// Of a safe create, update and get.
    p50_ms: Vec<f64>,
}

pub async fn measure(
    programs: &Programs,
    dir: &Path,
    duration: Duration,
) -> Result<Vec<RoundTrips>> {
    let group = Nodes::start_delayed(3, dir, DELAY).await?;
    fill(group.clients(FILLERS, Mode::Safe, false).await?, SIZE_BYTES, KEYS).await?;
    let servers = ["nomad, at the last writer", "nomad, at another member"];
    let mut rows = latencies(servers, group.clients(2, Mode::Safe, true).await?, duration).await?;
    if let Some(etcd) = Etcd::start(programs, dir, DELAY).await? {
        fill(etcd.clients(FILLERS, false).await?, SIZE_BYTES, KEYS).await?;
        let servers = ["etcd, at the leader", "etcd, at a follower"];
        rows.extend(latencies(servers, etcd.clients(2, true).await?, duration).await?);
    }
    Ok(rows)
}

async fn latencies<C: Client>(
    servers: [&'static str; 2],
    clients: Vec<C>,
    duration: Duration,
) -> Result<Vec<RoundTrips>> {
    let mut rows = Vec::new();
    for ((run, server), client) in (0..).zip(servers).zip(clients) {
        let (mut workers, mut p50_ms) = (vec![client], Vec::new());
        for kind in [Kind::Create, Kind::Update, Kind::Get] {
            let plan = Plan {
                kind,
                size_bytes: SIZE_BYTES,
                keys: KEYS,
                duration,
                warmup: duration / 5,
                run,
            };
            let done;
            (done, workers) = drive(workers, &plan).await.context(server)?;
            if let Some(error) = done.first_error {
                bail!("{server}: {error}");
            }
            p50_ms.push(done.p50_us / 1e3);
        }
        rows.push(RoundTrips { server, p50_ms });
    }
    Ok(rows)
}

pub fn render(rows: &[RoundTrips]) -> String {
    let cell = |ms: &f64| format!("{ms:.1} ms = {:.1}", ms / (2 * DELAY).as_millis() as f64);
    let line = |row: &RoundTrips| {
        [row.server.to_owned()].into_iter().chain(row.p50_ms.iter().map(cell)).collect()
    };
    let head = ["client", "create", "update", "get"].map(str::to_owned).to_vec();
    let cells: Vec<_> = [head].into_iter().chain(rows.iter().map(line)).collect();
    format!("\nround trips, with {DELAY:?} each way between the servers\n\n{}", table(&cells))
}
