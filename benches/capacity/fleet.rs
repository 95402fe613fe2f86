//! Objects with positions, and a closed-loop load on them through the Rust client, which routes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nomad_client::{Client, Error, Mode, Position};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::support::counters;

const VALUE: [u8; 100] = [7; 100];
/// The default world is 10 by 10.
const SIDE: f64 = 10.0;
pub const CROWD: (f64, f64) = (3.0, 7.0);
const CROWD_RADIUS: f64 = 0.01;
const QUERY_RADIUS: f64 = 0.2;
const QUERY_LIMIT: usize = 20;
const FILLERS: usize = 256;

#[derive(Debug, Clone, Copy)]
pub enum Work {
    Update,
    /// A safe move to a point in the crowd.
    CrowdMove,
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

fn id(number: u64) -> String {
    format!("van:{number}")
}

/// Creates or replaces the objects. `position` gets a seeded generator for each.
pub async fn fill(
    client: &Client,
    objects: u64,
    position: impl Fn(&mut SmallRng) -> Option<Position>,
) -> Result<()> {
    let puts = stream::iter(0..objects).map(|number| {
        let put = client.put(id(number), &VALUE[..]).timeout(Duration::from_secs(60));
        match position(&mut SmallRng::seed_from_u64(number)) {
            Some(at) => put.position(at).into_future(),
            None => put.into_future(),
        }
    });
    puts.buffer_unordered(FILLERS).try_for_each(async |_| Ok(())).await.context("creating objects")
}

impl Work {
    async fn call(self, client: &Client, objects: u64, rng: &mut SmallRng) -> Result<(), Error> {
        let id = id(rng.random_range(0..objects));
        match self {
            Self::Mixed if rng.random() => client.get(id).await.map(drop),
            Self::Update | Self::Mixed => client.put(id, &VALUE[..]).await.map(drop),
            Self::CrowdMove => client.move_to(id, in_crowd(rng)).await,
            Self::Query => {
                let query = client.nearby(anywhere(rng)).radius(QUERY_RADIUS).limit(QUERY_LIMIT);
                query.mode(Mode::Fast).await.map(drop)
            }
        }
    }
}

impl Load {
    pub fn start(client: &Client, work: Work, objects: u64, workers: usize) -> Self {
        let counts = Arc::<[AtomicU64; 2]>::default();
        let worker = |number: usize| {
            let (client, counts) = (client.clone(), Arc::clone(&counts));
            let mut rng = SmallRng::seed_from_u64(!(number as u64));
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
