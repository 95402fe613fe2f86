//! The rows of the benchmark `network` that show what more groups gain: the CPU time of the busiest node,
//! and the growth of a network under load.

mod cost;
mod fleet;
mod growth;
mod misrouted;
mod publication;
pub mod scale_out;
mod transfer;

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use nomad_client::Client;
use serde::Serialize;
use tokio::time::sleep;

pub use self::cost::Comparisons;
use self::fleet::{Balance, Load, Work};
use crate::{
    GROUP_SIZE,
    peers::{nodes::Nodes, now},
    support::{
        processor::Meter,
        stats::{Spread, pass_label, short, table},
    },
};

pub const ROWS: [&str; 3] = ["routed-update", "routed-query", "routed-crowd-move"];
pub const COMPARISONS: [&str; 4] =
    [misrouted::NAME, publication::NAME, transfer::NAME, growth::NAME];
const WORK: [Work; 3] = [Work::Update, Work::Query, Work::CrowdMove];
const WORKERS_PER_GROUP: usize = 32;
/// Target for the busiest node's CPU time per operation in three groups, relative to one group.
const BUSIEST_RATIO_MAX: f64 = 0.6;
/// Plans are made and carried out sooner than by default, to shorten the run.
const SETTINGS: [(&str, &str); 7] = [
    ("NODE_GROUP_PINNED", "false"),
    ("SPATIAL_SETTLERATE", "10000"),
    ("NETWORK_BALANCE", "all"),
    ("NETWORK_BALANCEAFTER", "3s"),
    ("NETWORK_BALANCEOBJECTS", "500"),
    ("SPATIAL_SETTLEAFTER", "2s"),
    ("GROUP_REMOVEAFTER", "5m"),
];
/// Sites with equal cells: the first three divide the world into strips, and all nine into squares. So evenly spread
/// objects need no transfer, after which queries would ask their former group too, for up to ten minutes.
const SITES: [[f64; 2]; 9] = {
    let (low, middle, high) = (10.0 / 6.0, 5.0, 50.0 / 6.0);
    [
        [low, middle],
        [middle, middle],
        [high, middle],
        [low, low],
        [middle, low],
        [high, low],
        [low, high],
        [middle, high],
        [high, high],
    ]
};
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The load counts as spread after this many good polls in a row.
const SETTLED_POLLS: u32 = 6;

/// The size of a comparison.
#[derive(Debug, Clone, Copy)]
pub struct Scale {
    pub objects: u64,
    pub rounds: u32,
    pub duration: Duration,
}

/// Measures one of [`COMPARISONS`].
pub async fn compare(
    name: &str,
    dir: &Path,
    scale: Scale,
    results: &mut Comparisons,
) -> Result<()> {
    match name {
        misrouted::NAME => misrouted::measure(dir, scale, results).await,
        publication::NAME => publication::measure(dir, scale, results).await,
        transfer::NAME => transfer::measure(dir, scale, results).await,
        _ => growth::measure(dir, scale, results).await,
    }
}

/// One row in one network.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Capacity {
    name: &'static str,
    groups: usize,
    per_second: f64,
    /// CPU time per operation, of the busiest node and of all.
    busiest_us: f64,
    all_us: f64,
    errors: u64,
}

/// Starts a network, and measures the rows that `is_wanted` selects.
pub async fn measure(
    groups: usize,
    dir: &Path,
    Scale { objects, rounds, duration }: Scale,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<Vec<Capacity>> {
    let nodes = Nodes::empty(GROUP_SIZE, dir)?.with_settings(&SETTINGS).with_sites(&SITES);
    let network = crate::start(groups, nodes).await?;
    let rest = network.first_rest()?;
    fleet::fill(&Client::new(rest)?, objects, |rng| Some(fleet::anywhere(rng))).await?;
    let mut results = Vec::new();
    for (name, work) in ROWS.into_iter().zip(WORK).filter(|(name, _)| is_wanted(name)) {
        eprintln!("measuring {name} ...");
        if matches!(work, Work::CrowdMove) {
            fleet::fill(&Client::new(rest)?, objects, |rng| Some(fleet::in_crowd(rng))).await?;
        }
        wait_until_spread(rest, groups).await?;
        let client = Client::new(rest)?;
        Load::learn_homes(&client, objects).await?;
        crate::wait_until_drained(&network).await?;
        let load = Load::start(&client, work, objects, WORKERS_PER_GROUP * groups);
        sleep(duration).await;
        let mut samples = Vec::new();
        for _ in 0..rounds {
            samples.push(sample(&network, &load, duration).await?);
        }
        let median = |part: fn(&[f64; 3]) -> f64| Spread::of(samples.iter().map(part)).median;
        let [_, errors] = load.counts();
        let (per_second, busiest_us, all_us) =
            (median(|[it, ..]| *it), median(|[_, it, _]| *it), median(|[.., it]| *it));
        eprintln!(
            "{per_second:.0}/s; {busiest_us:.1} µs of the busiest node, {all_us:.0} µs of all"
        );
        results.push(Capacity { name, groups, per_second, busiest_us, all_us, errors });
    }
    Ok(results)
}

/// Returns the operations per second, and the CPU time for each of the busiest node and of all.
async fn sample(network: &Nodes, load: &Load, duration: Duration) -> Result<[f64; 3]> {
    let meters = network.pids().into_iter().map(|pid| Meter::begin(vec![pid]));
    let (meters, [before, _], begin) = (meters.collect::<Result<Vec<_>>>()?, load.counts(), now());
    sleep(duration).await;
    let [after, _] = load.counts();
    let (done, seconds) = ((after - before) as f64, begin.elapsed().as_secs_f64());
    let times = meters.into_iter().map(|meter| Ok(meter.end(done)?.server_us));
    let times = times.collect::<Result<Vec<_>>>()?;
    Ok([done / seconds, times.iter().copied().fold(0.0, f64::max), times.iter().sum()])
}

async fn wait_until_spread(rest: &str, groups: usize) -> Result<()> {
    let (begin, mut good_polls) = (now(), 0);
    while groups > 1 && good_polls < SETTLED_POLLS {
        sleep(POLL_INTERVAL).await;
        let Balance { is_even, objects, misplaced } = Balance::read(rest).await?;
        good_polls = if is_even && misplaced == 0 { good_polls + 1 } else { 0 };
        ensure!(begin.elapsed() < SETTLE_TIMEOUT, "the groups still have {objects:?} objects");
    }
    Ok(())
}

pub fn render(rows: &[Capacity]) -> String {
    let head =
        ["row", "groups", "/s", "busiest µs", "ratio", "all µs", "ratio", "errors", "target"];
    let mut cells = vec![head.map(str::to_owned).to_vec()];
    for row in ROWS.iter().flat_map(|name| rows.iter().filter(move |row| row.name == *name)) {
        let baseline = rows.iter().find(|it| it.name == row.name && it.groups == 1);
        let ratio =
            |part: fn(&Capacity) -> f64| baseline.map_or(f64::NAN, |it| part(row) / part(it));
        let (busiest, all) = (ratio(|it| it.busiest_us), ratio(|it| it.all_us));
        let verdict = pass_label(busiest <= BUSIEST_RATIO_MAX && row.errors == 0);
        cells.push(vec![
            row.name.to_owned(),
            row.groups.to_string(),
            short(row.per_second),
            format!("{:.1}", row.busiest_us),
            format!("{busiest:.2}"),
            short(row.all_us),
            format!("{all:.2}"),
            row.errors.to_string(),
            if row.groups == 3 { format!("{BUSIEST_RATIO_MAX} {verdict}") } else { String::new() },
        ]);
    }
    format!("\nCPU time per operation, with a client that routes\n\n{}", table(&cells))
}
