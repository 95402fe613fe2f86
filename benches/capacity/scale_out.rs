//! The row `scale-out`: six nodes join three that have a crowd and objects without a position, under load.

use std::{path::Path, time::Duration};

use anyhow::Result;
use nomad_client::Client;
use rand::RngExt as _;
use serde::Serialize;
use tokio::{task::spawn_blocking, time::sleep};

use super::fleet::{self, Balance, CROWD, Load, Work};
use crate::{
    GROUP_SIZE,
    peers::{nodes::Nodes, now},
    support::stats::{Spread, pass_label, short},
};

pub const NAME: &str = "scale-out";
const GROUPS: usize = 3;
const CROWD_PART: f64 = 0.7;
const WORKERS: usize = 64;
/// Apart from the first, these restore the defaults that the other rows change.
const SETTINGS: [(&str, &str); 4] = [
    ("NETWORK_BALANCE", "all"),
    ("BOOTSTRAP_DISCOVERYWINDOW", "5s"),
    ("GROUP_REMOVEAFTER", "5m"),
    ("SCHEDULE_HEALTHCHECK", "20s"),
];
/// The period over which throughput is measured, and the number of those before the nodes start.
const PERIOD: Duration = Duration::from_secs(5);
const PERIODS_BEFORE: usize = 4;
/// The groups have settled once at most one object in this many is misplaced.
const SETTLED_DIVISOR: u64 = 50;
const RATIO_MAX: f64 = 1.3;
const SECONDS_MAX: f64 = 150.0;
const SHARE_MIN: f64 = 0.7;
/// The run gives up after this long.
const TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ScaleOut {
    objects: u64,
    /// From the start of the nodes until the ratio is reached, or the run gives up.
    seconds: f64,
    /// The fullest group's objects as a multiple of the mean.
    ratio: f64,
    /// Calls per second, in each period.
    before: Spread,
    during: Spread,
    settled: Spread,
    errors: u64,
}

async fn throughput(load: &Load) -> f64 {
    let ([before, _], begin) = (load.counts(), now());
    sleep(PERIOD).await;
    let [after, _] = load.counts();
    (after - before) as f64 / begin.elapsed().as_secs_f64()
}

pub async fn measure(dir: &Path, objects: u64) -> Result<ScaleOut> {
    let mut network =
        crate::start(1, Nodes::empty(GROUP_SIZE, dir)?.with_settings(&SETTINGS)).await?;
    let rest = network.first_rest()?.to_owned();
    let client = Client::new(&rest)?;
    fleet::fill_in_batches(&client, 0..objects, |rng| {
        rng.random_bool(CROWD_PART).then(|| CROWD.into())
    })
    .await?;
    let (load, mut before) = (Load::start(&client, Work::Mixed, objects, WORKERS), Vec::new());
    for _ in 0..PERIODS_BEFORE {
        before.push(throughput(&load).await);
    }
    let (begin, mut during, mut ratio) = (now(), Vec::new(), GROUPS as f64);
    let network = spawn_blocking(move || {
        (GROUP_SIZE..GROUPS * GROUP_SIZE).try_for_each(|_| network.add()).map(|()| network)
    });
    while ratio > RATIO_MAX && begin.elapsed() < TIMEOUT {
        let per_second = throughput(&load).await;
        let balance = Balance::read(&rest).await?;
        eprintln!(
            "{:.0?}: {per_second:.0} calls/s, {:?} objects",
            begin.elapsed(),
            balance.objects
        );
        during.push(per_second);
        if balance.objects.len() == GROUPS {
            ratio = balance.ratio(GROUPS);
        }
    }
    let seconds = begin.elapsed().as_secs_f64();
    while Balance::read(&rest).await?.misplaced > objects / SETTLED_DIVISOR
        && begin.elapsed() < TIMEOUT
    {
        sleep(PERIOD).await;
    }
    let mut settled = Vec::new();
    for _ in 0..PERIODS_BEFORE {
        settled.push(throughput(&load).await);
    }
    let [_, errors] = load.counts();
    drop((load, network.await??));
    Ok(ScaleOut {
        objects,
        seconds,
        ratio,
        before: Spread::of(before),
        during: Spread::of(during),
        settled: Spread::of(settled),
        errors,
    })
}

pub fn render(result: &ScaleOut) -> String {
    let &ScaleOut { objects, seconds, ratio, before, during, settled, errors } = result;
    let (median, least) = (during.median / settled.median, during.min / settled.median);
    format!(
        "\n{NAME} with {objects} objects, from one group to {GROUPS}\n\
         the fullest group has {ratio:.2} times the mean after {seconds:.0} s ({RATIO_MAX} within {SECONDS_MAX} s): {}\n\
         clients make {} calls/s before, and {} once the groups have settled\n\
         meanwhile they keep {median:.2} of the latter (at least {SHARE_MIN}), and {least:.2} in the worst {PERIOD:?}: {}\n\
         {errors} calls have failed: {}\n",
        pass_label(ratio <= RATIO_MAX && seconds <= SECONDS_MAX),
        short(before.median),
        short(settled.median),
        pass_label(median >= SHARE_MIN),
        pass_label(errors == 0),
    )
}
