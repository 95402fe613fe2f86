//! The row `growth`: a standalone node's start and its purges, with ten times the objects.

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use nomad_client::{Client, op};
use rand::{SeedableRng as _, rngs::SmallRng};
use tokio::time::{sleep, sleep_until};

use super::{Scale, cost::Comparisons, fleet};
use crate::{
    peers::{now, retry_until_ok},
    support::{
        counters,
        processor::Meter,
        server::{Kind, Server},
        stats::Target,
    },
};

pub const NAME: &str = "growth";
/// The two sizes, as multiples of the run's number of objects.
const SIZES: [u64; 2] = [2, 20];
const GROWTH_MAX: f64 = 1.5;
const COLD_RATIO_MAX: f64 = 2.0;
/// The time from a start until the cold queries, and their number.
const COLD_AFTER: Duration = Duration::from_secs(10);
const QUERIES: u32 = 200;
/// It is true of 2 % of the objects.
const FILTER: &str = "level < 2";
/// One object in this many is deleted.
const DELETED_DIVISOR: u64 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Microseconds, each for one object or query.
struct Times {
    start_us: f64,
    cold_query_us: f64,
    warm_query_us: f64,
    purge_cpu_us: f64,
}

pub async fn measure(dir: &Path, scale: Scale, results: &mut Comparisons) -> Result<()> {
    let [small, large] = SIZES.map(|factor| factor * scale.objects);
    let (small, large) = (measure_node(dir, small).await?, measure_node(dir, large).await?);
    let target = Target::AtMost(GROWTH_MAX);
    let name = "µs per object until the first query, ten times the objects";
    results.add_ratio(name, large.start_us, small.start_us, target);
    let name = "cpu µs of a purge, ten times the objects";
    results.add_ratio(name, large.purge_cpu_us, small.purge_cpu_us, target);
    for (name, times) in [("few", small), ("many", large)] {
        let name = format!("µs of a filtered query among {name}, after a start / warm");
        let target = Target::AtMost(COLD_RATIO_MAX);
        results.add_ratio(&name, times.cold_query_us, times.warm_query_us, target);
    }
    Ok(())
}

async fn measure_node(dir: &Path, objects: u64) -> Result<Times> {
    eprintln!("measuring a node with {objects} objects ...");
    let server = Server::start(Kind::Node, dir)?;
    let client = Client::new(server.rest()?)?;
    let put = |number| {
        let at = fleet::anywhere(&mut SmallRng::seed_from_u64(number));
        op::put(fleet::id(number), serde_json::json!({ "level": number % 100 })).position(at).into()
    };
    fleet::run_batches(&client, 0..objects, put).await?;
    // A start loads only the values that filtered queries have used before.
    filtered_query_us(&client).await?;

    let begun = now();
    let server = server.restart()?;
    let client = Client::new(server.rest()?)?;
    let query = async || Ok(client.nearby((0.0, 0.0)).limit(1).await?);
    retry_until_ok("a query after the start", query).await?;
    let start_us = begun.elapsed().as_secs_f64() * 1e6 / objects as f64;
    sleep_until((begun + COLD_AFTER).into()).await;
    let cold_query_us = filtered_query_us(&client).await?;
    let warm_query_us = filtered_query_us(&client).await?;
    let purge_cpu_us = purge_cpu_us(&server, &client, objects / DELETED_DIVISOR).await?;
    Ok(Times { start_us, cold_query_us, warm_query_us, purge_cpu_us })
}

/// Each call runs the same queries.
async fn filtered_query_us(client: &Client) -> Result<f64> {
    let (mut rng, begun) = (SmallRng::seed_from_u64(u64::MAX), now());
    for _ in 0..QUERIES {
        client.nearby(fleet::anywhere(&mut rng)).matching(FILTER).limit(10).await?;
    }
    Ok(begun.elapsed().as_secs_f64() * 1e6 / f64::from(QUERIES))
}

async fn purge_cpu_us(server: &Server, client: &Client, count: u64) -> Result<f64> {
    let delete = |number| op::delete(fleet::id(number * DELETED_DIVISOR)).into();
    fleet::run_batches(client, 0..count, delete).await?;
    // The watermark must pass the deletes.
    sleep(COLD_AFTER).await;
    let (meter, begun) = (Meter::begin(vec![server.pid()])?, now());
    counters::post(server.rest()?, "/nomad/v1/repair").await?;
    loop {
        sleep(POLL_INTERVAL).await;
        let metrics = counters::get(server.rest()?, "/metrics").await?;
        let purged = counters::sample(&metrics, "nomad_repair_cleared_total").unwrap_or(0);
        if purged >= count {
            return Ok(meter.end(count as f64)?.server_us);
        }
        ensure!(begun.elapsed() < PURGE_TIMEOUT, "only {purged} of {count} tombstones are purged");
    }
}
