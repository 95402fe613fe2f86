//! Objects with positions, and a closed-loop load on them through the Rust client, which routes.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nomad_client::{
    Client, Error, Mode, Position,
    op::{self, AnyOperation},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;
use tokio::task::JoinSet;

use super::{
    Scale,
    cost::{Cost, Window},
};
use crate::{peers::nodes::Nodes, support::counters};

const VALUE: [u8; 100] = [7; 100];
/// The default world is 10 by 10.
const SIDE: f64 = 10.0;
pub const CROWD: (f64, f64) = (3.0, 7.0);
const CROWD_RADIUS: f64 = 0.01;
const QUERY_RADIUS: f64 = 0.2;
const QUERY_LIMIT: usize = 20;
const FILLERS: usize = 256;
/// The operations in a batch, and the batches in flight.
const BATCH_SIZE: u64 = 500;
const BATCHES: usize = 4;
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub enum Work {
    Update,
    /// A safe move to a point in the crowd.
    CrowdMove,
    /// A move to this point.
    FastMove(Position),
    /// A fast query around a random point.
    Query,
    /// A get or an update.
    Mixed,
}

/// Runs until it is dropped.
pub struct Load {
    _workers: JoinSet<()>,
    counts: Arc<[AtomicU64; 2]>,
}

pub fn anywhere(rng: &mut SmallRng) -> Position {
    (rng.random_range(0.0..SIDE), rng.random_range(0.0..SIDE)).into()
}

pub fn in_crowd(rng: &mut SmallRng) -> Position {
    let mut near = |centre: f64| centre + rng.random_range(-CROWD_RADIUS..CROWD_RADIUS);
    (near(CROWD.0), near(CROWD.1)).into()
}

pub fn id(number: u64) -> String {
    format!("van:{number}")
}

/// Creates or replaces the objects. `position` gets a seeded generator for each.
pub async fn fill(
    client: &Client,
    objects: u64,
    position: impl Fn(&mut SmallRng) -> Option<Position>,
) -> Result<()> {
    let puts = stream::iter(0..objects).map(|number| {
        let put = client.put(id(number), &VALUE[..]).timeout(FILL_TIMEOUT);
        match position(&mut SmallRng::seed_from_u64(number)) {
            Some(at) => put.position(at).into_future(),
            None => put.into_future(),
        }
    });
    puts.buffer_unordered(FILLERS).try_for_each(async |_| Ok(())).await.context("creating objects")
}

/// Like [`fill`], in batches.
pub async fn fill_in_batches(
    client: &Client,
    numbers: Range<u64>,
    position: impl Fn(&mut SmallRng) -> Option<Position>,
) -> Result<()> {
    let put = |number| {
        let put = op::put(id(number), &VALUE[..]);
        match position(&mut SmallRng::seed_from_u64(number)) {
            Some(at) => put.position(at).into(),
            None => put.into(),
        }
    };
    run_batches(client, numbers, put).await
}

/// Runs one safe operation for each number.
pub async fn run_batches(
    client: &Client,
    numbers: Range<u64>,
    operation: impl Fn(u64) -> AnyOperation,
) -> Result<()> {
    let batch = |first: u64| {
        let operations = (first..numbers.end.min(first + BATCH_SIZE)).map(&operation);
        client.batch(operations).timeout(FILL_TIMEOUT).into_future()
    };
    let batches = stream::iter(numbers.clone().step_by(BATCH_SIZE as usize)).map(batch);
    let check =
        async |results: Vec<Result<_, _>>| results.into_iter().try_for_each(|it| it.map(drop));
    batches.buffer_unordered(BATCHES).try_for_each(check).await.context("a batch")
}

/// Runs one round with `workers` for each client. Its cost includes the replication and publication that follow.
pub async fn run(
    network: &Nodes,
    clients: &[Client],
    work: Work,
    workers: usize,
    scale: Scale,
) -> Result<Cost> {
    let window = Window::begin(network).await?;
    let start = |client| Load::start(client, work, scale.objects, workers);
    let loads: Vec<_> = clients.iter().map(start).collect();
    tokio::time::sleep(scale.duration).await;
    let counts = loads.into_iter().map(|load| load.counts());
    let [done, failed] = counts.fold([0; 2], |[a, b], [done, failed]| [a + done, b + failed]);
    let seconds = window.begun.elapsed().as_secs_f64();
    ensure!(failed == 0, "{failed} calls have failed");
    match work {
        // Their publication waits for 20 s, and is part of a later round.
        Work::FastMove(_) => network.wait_until_drained().await?,
        _ => drop(crate::wait_until_drained(network).await?),
    }
    window.end(network, done, seconds).await
}

impl Work {
    async fn call(self, client: &Client, objects: u64, rng: &mut SmallRng) -> Result<(), Error> {
        let id = id(rng.random_range(0..objects));
        match self {
            Self::Mixed if rng.random() => client.get(id).await.map(drop),
            Self::Update | Self::Mixed => client.put(id, &VALUE[..]).await.map(drop),
            Self::CrowdMove => client.move_to(id, in_crowd(rng)).await,
            Self::FastMove(to) => client.move_to(id, to).mode(Mode::Fast).await,
            Self::Query => {
                let query = client.nearby(anywhere(rng)).radius(QUERY_RADIUS).limit(QUERY_LIMIT);
                query.mode(Mode::Fast).await.map(drop)
            }
        }
    }
}

/// The number of workers so far, which seeds the next. So no round repeats the objects of the last.
static WORKERS_STARTED: AtomicU64 = AtomicU64::new(0);

impl Load {
    /// Reads each object, by which the client learns its home.
    pub async fn learn_homes(client: &Client, objects: u64) -> Result<()> {
        let gets = stream::iter(0..objects).map(|number| client.get(id(number)).into_future());
        gets.buffer_unordered(FILLERS)
            .try_for_each(async |_| Ok(()))
            .await
            .context("reading objects")
    }

    pub fn start(client: &Client, work: Work, objects: u64, workers: usize) -> Self {
        let counts = Arc::<[AtomicU64; 2]>::default();
        let worker = |_| {
            let (client, counts) = (client.clone(), Arc::clone(&counts));
            let mut rng = SmallRng::seed_from_u64(!WORKERS_STARTED.fetch_add(1, Relaxed));
            async move {
                let [done, failed] = &*counts;
                loop {
                    match work.call(&client, objects, &mut rng).await {
                        Ok(()) => drop(done.fetch_add(1, Relaxed)),
                        Err(error) if failed.fetch_add(1, Relaxed) == 0 => eprintln!("{error}"),
                        Err(_) => {}
                    }
                }
            }
        };
        Self { _workers: (0..workers).map(worker).collect(), counts }
    }

    /// Returns the calls that have succeeded, and those that have failed after their retries.
    pub fn counts(&self) -> [u64; 2] {
        self.counts.each_ref().map(|count| count.load(Relaxed))
    }
}

/// What a node says about the balance.
pub struct Balance {
    pub is_even: bool,
    /// For each group that has reported.
    pub objects: Vec<u64>,
    pub misplaced: u64,
}

impl Balance {
    pub async fn read(rest: &str) -> Result<Self> {
        let balance: Value =
            serde_json::from_str(&counters::get(rest, "/nomad/v1/balance").await?)?;
        let groups = balance.get("groups").and_then(Value::as_array).context("no groups")?;
        let counts = |path| groups.iter().filter_map(move |group| group.pointer(path)?.as_u64());
        Ok(Self {
            is_even: balance.get("state").is_some_and(|state| state == "even"),
            objects: counts("/load/objects").collect(),
            misplaced: counts("/load/misplaced").sum(),
        })
    }

    /// Returns the fullest group's objects as a multiple of the mean of `groups`.
    pub fn ratio(&self, groups: usize) -> f64 {
        let (max, sum) =
            (self.objects.iter().max().unwrap_or(&0), self.objects.iter().sum::<u64>());
        *max as f64 * groups as f64 / sum.max(1) as f64
    }
}
