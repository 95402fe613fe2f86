//! Closed-loop load generator: each worker sends its next request when the previous one completes.
//! The loop, keys and values are the same for every system.

use std::{future::Future, sync::Arc, time::Duration};

use anyhow::{Result, bail};
use bytes::Bytes;
use hdrhistogram::Histogram;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde::Serialize;
use tokio::task::JoinSet;

use super::now;

/// Values are slices of a random pool that is this much longer than one value.
const POOL_EXTRA_BYTES: usize = 64 * 1024;
/// A worker's delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// Writes a new key.
    Create,
    /// Overwrites an existing key.
    Update,
    /// Reads an existing key.
    Get,
    /// Adds 1 to the counter that all workers share.
    Increment,
    /// Overwrites two existing keys atomically. No other worker uses them.
    Transaction,
}

#[derive(Debug, Clone)]
pub struct Request {
    pub kind: Kind,
    pub key: String,
    /// Empty for a read and an increment.
    pub value: Bytes,
    /// The other key of a transaction, which gets the same value.
    pub second_key: Option<String>,
}

impl Request {
    /// A request for one key.
    pub fn new(kind: Kind, key: String, value: Bytes) -> Self {
        Self { kind, key, value, second_key: None }
    }
}

/// One worker's client.
pub trait Client: Send + 'static {
    /// Sends a request and awaits the response; anything but success is an error.
    fn call(&mut self, request: Request) -> impl Future<Output = Result<()>> + Send;
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub kind: Kind,
    pub size_bytes: usize,
    /// Number of existing keys to read and update.
    pub keys: u64,
    /// Length of the measured interval, which follows the warm-up.
    pub duration: Duration,
    pub warmup: Duration,
    /// Makes the keys that this run creates unique.
    pub run: u64,
}

/// The result of one run.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Successes per second in the measured interval.
    pub per_second: f64,
    /// Median latency.
    pub p50_us: f64,
    /// 99th percentile latency.
    pub p99_us: f64,
    /// Failures, including the warm-up.
    pub errors: u64,
    pub first_error: Option<String>,
    /// Successes, including the warm-up.
    pub done: u64,
}

/// Random bytes that values are sliced from.
#[derive(Clone)]
pub struct ValuePool {
    pool: Bytes,
    size_bytes: usize,
}

impl ValuePool {
    pub fn of(size_bytes: usize) -> Self {
        let mut pool = vec![0; size_bytes + POOL_EXTRA_BYTES];
        SmallRng::seed_from_u64(size_bytes as u64).fill_bytes(&mut pool);
        Self { pool: pool.into(), size_bytes }
    }

    pub fn sample(&self, rng: &mut SmallRng) -> Bytes {
        let start = rng.random_range(0..POOL_EXTRA_BYTES);
        self.pool.slice(start..start + self.size_bytes)
    }
}

/// Returns a prefilled key. Each value size has its own key space.
pub fn key(size_bytes: usize, index: u64) -> String {
    format!("bench:{size_bytes}:k{index:07}")
}

/// Returns the key that a worker uses in this turn. Each worker cycles through its own `share` of
/// the prefilled keys.
fn own_key(plan: &Plan, worker: u64, share: u64, turn: u64) -> String {
    key(plan.size_bytes, worker * share + turn % share)
}

struct WorkerStats {
    histogram: Histogram<u64>,
    counted: u64,
    done: u64,
    errors: u64,
    first_error: Option<String>,
}

/// Runs a plan with one worker per client, and returns the clients for reuse.
pub async fn drive<C: Client>(clients: Vec<C>, plan: &Plan) -> Result<(Run, Vec<C>)> {
    let plan = Arc::new(plan.clone());
    let values = ValuePool::of(plan.size_bytes);
    let begin = now() + plan.warmup;
    let end = begin + plan.duration;
    let share = plan.keys / clients.len().max(1) as u64;
    let mut workers = JoinSet::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        let (plan, values) = (Arc::clone(&plan), values.clone());
        let mut rng = SmallRng::seed_from_u64(plan.run.rotate_left(32) ^ number as u64);
        workers.spawn(async move {
            let histogram = Histogram::new_with_bounds(100, 600_000_000_000, 3)?;
            let mut tally =
                WorkerStats { histogram, counted: 0, done: 0, errors: 0, first_error: None };
            let mut next = 0_u64;
            while now() < end {
                next += 1;
                let key = match plan.kind {
                    Kind::Create => format!("new:{}:{}:{number}:{next}", plan.size_bytes, plan.run),
                    Kind::Increment => "bench:counter".to_owned(),
                    Kind::Transaction => own_key(&plan, number as u64, share, 2 * next),
                    Kind::Update | Kind::Get => {
                        key(plan.size_bytes, rng.random_range(0..plan.keys))
                    }
                };
                let second_key = (plan.kind == Kind::Transaction)
                    .then(|| own_key(&plan, number as u64, share, 2 * next + 1));
                let value = match plan.kind {
                    Kind::Get | Kind::Increment => Bytes::new(),
                    Kind::Create | Kind::Update | Kind::Transaction => values.sample(&mut rng),
                };
                let started = now();
                let request = Request { kind: plan.kind, key, value, second_key };
                let ended = match tokio::time::timeout(TIMEOUT, client.call(request)).await {
                    Ok(ended) => ended,
                    // Abort: a late response would be mistaken for that of the next request.
                    Err(_) => bail!("no response within {TIMEOUT:?}"),
                };
                let back = now();
                match ended {
                    Ok(()) => {
                        tally.done += 1;
                        // A compare-and-swap loop can last for much of the interval, so it counts
                        // even if it has started in the warm-up.
                        let counted_at = if plan.kind == Kind::Increment { back } else { started };
                        if counted_at >= begin && back < end {
                            tally.counted += 1;
                            let took = (back - started).as_nanos();
                            tally.histogram.saturating_record(took as u64);
                        }
                    }
                    Err(error) => {
                        tally.errors += 1;
                        tally.first_error.get_or_insert_with(|| format!("{error:#}"));
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                }
            }
            Ok((tally, client))
        });
    }
    let mut run = Run::default();
    let (mut counted, mut clients) = (0, Vec::new());
    let mut histogram = Histogram::<u64>::new_with_bounds(100, 600_000_000_000, 3)?;
    while let Some(worker) = workers.join_next().await {
        let (tally, client) = worker??;
        histogram.add(&tally.histogram)?;
        counted += tally.counted;
        run.done += tally.done;
        run.errors += tally.errors;
        run.first_error = run.first_error.or(tally.first_error);
        clients.push(client);
    }
    run.per_second = counted as f64 / plan.duration.as_secs_f64();
    run.p50_us = histogram.value_at_quantile(0.5) as f64 / 1_000.0;
    run.p99_us = histogram.value_at_quantile(0.99) as f64 / 1_000.0;
    Ok((run, clients))
}

/// Writes every key of one value size once.
pub async fn fill<C: Client>(clients: Vec<C>, size_bytes: usize, keys: u64) -> Result<Vec<C>> {
    let values = ValuePool::of(size_bytes);
    let count = clients.len() as u64;
    let mut workers = JoinSet::new();
    for (first, mut client) in (0..).zip(clients) {
        let values = values.clone();
        workers.spawn(async move {
            let mut rng = SmallRng::seed_from_u64(first);
            for index in (first..keys).step_by(count as usize) {
                let (key, value) = (key(size_bytes, index), values.sample(&mut rng));
                client.call(Request::new(Kind::Create, key, value)).await?;
            }
            anyhow::Ok(client)
        });
    }
    let mut clients = Vec::new();
    while let Some(worker) = workers.join_next().await {
        clients.push(worker??);
    }
    Ok(clients)
}
