//! The row `transfer`: a group creates objects in batches, and then hands half of them to a second group.
//! No object may be lost. The row is repeated with ten times the objects.

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use futures::TryStreamExt as _;
use nomad_client::Client;
use tokio::time::sleep;

use super::{
    Scale,
    cost::{Comparisons, Cost, Window},
    fleet::{self, Balance},
};
use crate::{
    GROUP_SIZE,
    peers::{nodes::Nodes, now, subdir},
    support::{counters, resident::resident, stats::Target},
};

pub const NAME: &str = "transfer";
const GROUPS: usize = 2;
const CPU_RATIO_MAX: f64 = 8.0;
const GROWTH_FACTOR: u64 = 10;
const GROWTH_MAX: f64 = 1.5;
/// The ceilings are raised, and plans are made sooner than by default.
const SETTINGS: [(&str, &str); 6] = [
    ("NETWORK_BALANCEAFTER", "3s"),
    ("NETWORK_BALANCEOBJECTS", "500"),
    ("SPATIAL_SETTLEAFTER", "2s"),
    ("SPATIAL_SETTLERATE", "10000"),
    ("OVERLAY_BANDWIDTH", "1GiB"),
    ("GROUP_REMOVEAFTER", "5m"),
];
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The run fails if no object is transferred for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The run ends once the fullest group has at most this multiple of the mean.
const BALANCED_RATIO: f64 = 1.3;
const MIB: f64 = 1024.0 * 1024.0;

pub async fn measure(dir: &Path, scale: Scale, results: &mut Comparisons) -> Result<()> {
    let few = measure_size(&subdir(dir, "few")?, scale.objects, results).await?;
    let many = measure_size(&subdir(dir, "many")?, GROWTH_FACTOR * scale.objects, results).await?;
    let name = "cpu µs of a transfer, ten times the objects";
    results.add_ratio(name, many.cpu_us, few.cpu_us, Target::AtMost(GROWTH_MAX));
    Ok(())
}

/// Returns the cost of a transfer.
async fn measure_size(dir: &Path, objects: u64, results: &mut Comparisons) -> Result<Cost> {
    let nodes = Nodes::empty(GROUP_SIZE, dir)?.with_settings(&SETTINGS);
    let mut network = crate::start(1, nodes).await?;
    let client = Client::new(network.first_rest()?)?;
    let window = Window::begin(&network).await?;
    fleet::fill_in_batches(&client, 0..objects, |rng| Some(fleet::anywhere(rng))).await?;
    let seconds = window.begun.elapsed().as_secs_f64();
    let create = window.end(&network, objects, seconds).await?;
    results.add_cost(format!("create in a batch, {objects} objects"), create);
    print_size(&network).await?;

    let begun = now();
    (GROUP_SIZE..GROUPS * GROUP_SIZE).try_for_each(|_| network.add())?;
    let before = wait_for_transfers(&network, async |count| Ok(count > 0)).await?;
    eprintln!("{:.0?}: the transfers have begun", begun.elapsed());
    let window = Window::begin(&network).await?;
    let is_balanced = async |_| {
        let balance = Balance::read(network.first_rest()?).await?;
        Ok(balance.objects.len() == GROUPS && balance.ratio(GROUPS) <= BALANCED_RATIO)
    };
    let count = wait_for_transfers(&network, is_balanced).await? - before;
    let seconds = window.begun.elapsed().as_secs_f64();
    let transfer = window.end(&network, count, seconds).await?;
    eprintln!("{:.0?}: the groups are balanced", begun.elapsed());
    results.add_cost(format!("transfer, {objects} objects"), transfer);
    let name = format!("cpu µs of a transfer / a create in a batch, {objects} objects");
    results.add_ratio(&name, transfer.cpu_us, create.cpu_us, Target::AtMost(CPU_RATIO_MAX));
    print_size(&network).await?;

    let listing = client.list("").page_size(1_000).stream();
    let found = listing.try_fold(0, async |count, _| Ok(count + 1)).await?;
    ensure!(found == objects, "a listing has {found} of {objects} objects");
    Ok(transfer)
}

async fn transfers(network: &Nodes) -> Result<u64> {
    Ok(network.metrics().await?.get("nomad_settled_objects_total").map_or(0, |it| *it as u64))
}

/// Waits until `is_done`, which gets the number of transfers so far. Returns that number.
async fn wait_for_transfers(
    network: &Nodes,
    is_done: impl AsyncFn(u64) -> Result<bool>,
) -> Result<u64> {
    let (mut last, mut changed) = (0, now());
    loop {
        sleep(POLL_INTERVAL).await;
        let count = transfers(network).await?;
        if is_done(count).await? {
            return Ok(count);
        }
        if count != last {
            (last, changed) = (count, now());
        }
        ensure!(changed.elapsed() < STALL_TIMEOUT, "the transfers have stopped at {count}");
    }
}

async fn print_size(network: &Nodes) -> Result<()> {
    for (node, pid) in network.nodes.iter().zip(network.pids()) {
        let text = counters::get(&node.rest, "/metrics").await?;
        let mib = |name| counters::sample(&text, name).unwrap_or(0) as f64 / MIB;
        eprintln!(
            "{}: {:.0} MiB resident, {:.0} MiB on disk; {:.0} MiB of records, {:.0} MiB of copies",
            node.rest,
            resident(pid)?.total,
            mib("nomad_store_disk_bytes"),
            mib("nomad_store_live_bytes"),
            mib("nomad_overlay_held_bytes"),
        );
    }
    Ok(())
}
