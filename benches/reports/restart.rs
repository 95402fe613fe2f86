//! The rows `restart-*`: a restarted node's memory, and its first filtered queries.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use rand::{SeedableRng as _, rngs::SmallRng};
use tokio::time::sleep;

use super::{
    counts::wait_until_quiet,
    in_turn,
    results::{Measure, RATE, Results, Row},
    store::Store,
};
use crate::{
    Flags,
    peers::{now, retry_until_ok},
    positions::{Kind, Query, fill::wait_until_serving, grpc::GrpcClient},
    support::resident::resident,
};

const MEMORY: &str = "restart-memory";
const COLD: &str = "restart-where-at-once";
const SETTLED: &str = "restart-where-later";
const FILTERED_MEMORY: &str = "restart-where-memory";
pub const ROWS: [&str; 4] = [MEMORY, COLD, SETTLED, FILTERED_MEMORY];
const BYTES: Measure = Measure { unit: "bytes per point", is_cost: true };
/// By then, a node has ended the scans of its start, and its allocator has returned their memory.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const QUERIES: u32 = 200;

/// The value of each round, by row and by the store's label.
#[derive(Default)]
struct Values(BTreeMap<&'static str, BTreeMap<&'static str, Vec<f64>>>);

impl Values {
    fn add(&mut self, row: &'static str, store: &Store, value: f64) {
        self.0.entry(row).or_default().entry(store.label).or_default().push(value);
    }
}

/// Measures the rows, and returns the stores.
pub async fn measure(
    flags: &Flags,
    mut stores: Vec<Store>,
    results: &mut Results,
) -> Result<Vec<Store>> {
    let args = &flags.common;
    let is_wanted = |name: &str| args.only.matches(name);
    let rounds = args.rounds(if flags.before.is_some() { 6 } else { 2 });
    let settle_time = if args.quick { SETTLE_TIME / 10 } else { SETTLE_TIME };
    let mut values = Values::default();
    for _ in (0..rounds).filter(|_| is_wanted(MEMORY)) {
        stores = restart_all(stores, settle_time).await?;
        for store in &stores {
            values.add(MEMORY, store, bytes_per_point(store)?);
        }
    }
    // A start fills the cache only for the filters that were used before it.
    for store in
        stores.iter().filter(|_| [COLD, SETTLED, FILTERED_MEMORY].into_iter().any(is_wanted))
    {
        filtered_rate(store, rounds).await?;
    }
    for round in (0..rounds).filter(|_| is_wanted(COLD)) {
        let mut restarted = Vec::new();
        for store in in_turn(round, stores) {
            let store = restart(store).await?;
            values.add(COLD, &store, filtered_rate(&store, round).await?);
            wait_until_quiet(&[store.node.pid()]).await?;
            restarted.push(store);
        }
        stores = in_turn(round, restarted);
    }
    for round in (0..rounds).filter(|_| is_wanted(SETTLED) || is_wanted(FILTERED_MEMORY)) {
        stores = restart_all(stores, settle_time).await?;
        for store in in_turn(round, &stores) {
            values.add(FILTERED_MEMORY, store, bytes_per_point(store)?);
            values.add(SETTLED, store, filtered_rate(store, round).await?);
        }
    }
    for (name, mut by_store) in values.0.into_iter().filter(|(name, _)| is_wanted(name)) {
        let measure = if [COLD, SETTLED].contains(&name) { RATE } else { BYTES };
        let row = Row::new(name, measure, by_store.remove("nomad").unwrap_or_default());
        match by_store.get("before") {
            Some(before) => results.add_against_before(row, before),
            None => results.rows.push(row),
        }
    }
    Ok(stores)
}

/// Restarts a node, and waits until it serves queries for points and for polygons.
async fn restart(store: Store) -> Result<Store> {
    eprintln!("restarting the node `{}` ...", store.label);
    let node = store.node.restart_gracefully()?;
    wait_until_serving(&node).await?;
    let query = Query::Containing((1.0, 1.0));
    let ask = async || GrpcClient::connect(node.storage()?).await?.ask(query).await;
    retry_until_ok("the polygons", ask).await?;
    Ok(Store { node, ..store })
}

async fn restart_all(stores: Vec<Store>, settle_time: Duration) -> Result<Vec<Store>> {
    let mut restarted = Vec::new();
    for store in stores {
        restarted.push(restart(store).await?);
    }
    sleep(settle_time).await;
    Ok(restarted)
}

fn bytes_per_point(store: &Store) -> Result<f64> {
    let added_mib = resident(store.node.pid())?.anonymous - store.empty_mib;
    Ok(added_mib * 1_048_576.0 / store.points as f64)
}

/// Returns the rate of a few queries whose filter is true of 2 % of the points.
async fn filtered_rate(store: &Store, seed: u32) -> Result<f64> {
    let mut client = GrpcClient::connect(store.node.storage()?).await?;
    let mut rng = SmallRng::seed_from_u64(seed.into());
    let begun = now();
    for _ in 0..QUERIES {
        let hits = client.ask(Kind::Matching(2).query(store.points, &mut rng)).await?;
        ensure!(hits == 10, "a filtered query has {hits} hits instead of 10");
    }
    Ok(f64::from(QUERIES) / begun.elapsed().as_secs_f64())
}
