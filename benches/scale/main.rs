//! Thousands of whole nodes in virtual time. `docs/internals/simulation.md` has the method and the
//! results.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed unwrap is a failed run")]

mod fleet;
mod load;
mod plot;

use std::{path::PathBuf, time::Duration};

use clap::{Parser, ValueEnum};
use tokio::time::sleep;

use self::{
    fleet::{Fleet, GROUP_SIZE},
    load::{Load, Outcomes},
};
use nomad_core::group::announcement::REPEAT_INTERVAL_S;
use nomad_ports::{Clock as _, SystemClock};
use nomad_simulation::{
    World,
    network::{Conditions, Traffic},
};

/// The time from the last join until idle traffic is measured, and for how long.
const IDLE_DELAY: Duration = Duration::from_secs(50);
const IDLE_DURATION: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Idle groups of five on loopback, for comparison with `benches/scenarios/large_networks.py idle`
    Calibration,
    /// Requests while nodes die and join
    Load,
    /// Idle traffic by the size of the network
    Idle,
}

#[derive(Parser)]
#[command(after_help = "Example: cargo bench --bench scale -- --only idle --nodes 250,500")]
struct Arguments {
    /// Run only this part
    #[arg(long)]
    only: Option<Part>,
    /// Sizes of the network, in place of each part's own
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(GROUP_SIZE as i64..=100_000))]
    nodes: Vec<u32>,
    /// Virtual time of the load
    #[arg(long, default_value_t = 120)]
    seconds: u64,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the plot of the idle traffic to this SVG file
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Passed by `cargo bench`
    #[arg(long, hide = true)]
    bench: bool,
}

/// Bytes a second per node, in total and by category.
pub struct Rates {
    pub nodes: usize,
    pub total: f64,
    pub parts: Vec<(String, f64)>,
}

impl Rates {
    fn of(traffic: &Traffic, nodes: usize, duration: Duration) -> Self {
        let rate = |bytes: i64| bytes as f64 / nodes as f64 / duration.as_secs_f64();
        let mut parts: Vec<_> =
            traffic.0.iter().map(|(it, bytes)| (it.to_string(), rate(*bytes))).collect();
        parts.sort_by(|a, b| b.1.total_cmp(&a.1));
        Self { nodes, total: rate(traffic.total_bytes()), parts }
    }

    fn describe(&self) -> String {
        let parts = self.parts.iter().filter(|(_, rate)| *rate >= 0.5);
        let parts: Vec<_> = parts.map(|(name, rate)| format!("{name} {rate:.0}")).collect();
        format!("{:.0} B/s per node ({})", self.total, parts.join(", "))
    }
}

/// With `is_steady`, adverts are repeated at their long-term rate. By themselves they would begin to
/// repeat only after 7.5 s for each group.
async fn measure_idle(world: &World, nodes: usize, is_steady: bool) -> Rates {
    sleep(IDLE_DELAY).await;
    let (before, announced) = (world.network.traffic(), world.network.announcements());
    let (interval, machines) = (Duration::from_secs(REPEAT_INTERVAL_S.into()), world.running());
    let leaders: Vec<_> =
        machines.iter().filter(|it| it.group().map(|group| group.super_peer) == it.id()).collect();
    for repeats in 0..IDLE_DURATION.div_duration_f64(interval) as u64 {
        if is_steady && world.network.announcements() - announced <= repeats {
            world.random.pick(&leaders).unwrap().read(|node| node.overlay().repeat_advert());
        }
        sleep(interval).await;
    }
    Rates::of(&world.network.traffic().since(&before), nodes, IDLE_DURATION)
}

async fn start(world: &World, nodes: usize) -> std::sync::Arc<Fleet> {
    let fleet = Fleet::start(world, nodes).await.unwrap();
    let sizes: Vec<_> = world.groups().values().map(Vec::len).collect();
    let (smallest, largest) = (sizes.iter().min().unwrap(), sizes.iter().max().unwrap());
    let (groups, time) = (sizes.len(), world.elapsed());
    eprintln!(
        "{nodes} nodes have settled after {time:.0?}, in {groups} groups of {smallest} to {largest}"
    );
    eprintln!("  the start took {}", Rates::of(&world.network.traffic(), nodes, time).describe());
    fleet
}

fn describe(outcomes: &mut Outcomes) -> String {
    let Outcomes { latencies, failed } = outcomes;
    latencies.sort();
    let (done, all) = (latencies.len(), latencies.len() + *failed);
    let mean = latencies.iter().sum::<Duration>() / done.max(1) as u32;
    let [median, p99] =
        [50, 99].map(|percent| latencies.get(done * percent / 100).copied().unwrap_or_default());
    let percent = 100.0 * done as f64 / all as f64;
    format!("{percent:.3} % of {all} succeed; mean {mean:.0?}, median {median:.0?}, p99 {p99:.0?}")
}

async fn measure_load(world: World, nodes: usize, duration: Duration) {
    let fleet = start(&world, nodes).await;
    let (before, began) = (world.network.traffic(), world.elapsed());
    tokio::spawn(fleet.clone().churn());
    tokio::spawn(fleet.clone().operate());
    let mut results = Load::run(&fleet, duration).await;
    let rates = Rates::of(&world.network.traffic().since(&before), nodes, world.elapsed() - began);
    let (deaths, lost_groups) = (world.machines().len() - nodes, fleet.lost_groups.lock().len());
    let mut writes = Outcomes {
        latencies: [&results.creates.latencies[..], &results.updates.latencies].concat(),
        failed: results.creates.failed + results.updates.failed,
    };
    println!(
        "load, {nodes} nodes for {duration:?}: {deaths} nodes and {lost_groups} groups have died\n  \
         fast reads: {}\n  safe writes: {}\n    creates: {}\n    updates: {}\n  audits: {}\n  \
         searches for published copies: {}\n  \
         acknowledged writes lost: {}, and {} in groups that died\n  traffic: {}",
        describe(&mut results.reads),
        describe(&mut writes),
        describe(&mut results.creates),
        describe(&mut results.updates),
        describe(&mut results.audits),
        describe(&mut results.copy_checks),
        results.lost,
        results.lost_with_group,
        rates.describe(),
    );
    assert_eq!(results.lost, 0, "acknowledged writes were lost");
}

/// Returns the peak of the resident memory.
fn peak_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    Some(format!("{} MiB", line.split_whitespace().nth(1)?.parse::<u64>().ok()? >> 10))
}

fn main() {
    let (arguments, clock) = (Arguments::parse(), SystemClock::new());
    let Arguments { seed, seconds, .. } = arguments;
    let sizes = |part, own: &[u32]| {
        let sizes = if arguments.nodes.is_empty() { own } else { &arguments.nodes };
        let sizes = sizes.iter().filter(|_| arguments.only.is_none_or(|only| only == part));
        sizes
            .map(|nodes| *nodes as usize / if part == Part::Calibration { 5 } else { GROUP_SIZE })
            .collect::<Vec<_>>()
    };
    let idle = |groups: usize| {
        let nodes = groups * GROUP_SIZE;
        let rates = nomad_simulation::run(seed, Conditions::WIDE_AREA, async |world| {
            start(&world, nodes).await;
            measure_idle(&world, nodes, true).await
        });
        println!("idle, {nodes} nodes: {}", rates.describe());
        rates
    };
    let load = |groups: usize| {
        let (nodes, duration) = (groups * GROUP_SIZE, Duration::from_secs(seconds));
        nomad_simulation::run(seed, Conditions::WIDE_AREA, async |world| {
            measure_load(world, nodes, duration).await;
        });
    };
    let mut idle_sizes = sizes(Part::Idle, &[250, 500, 1_000]);
    idle_sizes.sort_unstable();
    // Each run has one thread. The load gets a core of its own.
    let rates: Vec<_> = std::thread::scope(|scope| {
        scope.spawn(|| sizes(Part::Load, &[1_000]).into_iter().for_each(load));
        for nodes in sizes(Part::Calibration, &[10, 30, 60]).into_iter().map(|groups| 5 * groups) {
            let rates = nomad_simulation::run(seed, Conditions::LOOPBACK, async |world| {
                Fleet::start_small_groups(&world, nodes).await.unwrap();
                measure_idle(&world, nodes, false).await
            });
            println!("calibration, {nodes} nodes: {}", rates.describe());
        }
        idle_sizes.into_iter().map(idle).collect()
    });
    if let [first, .., last] = &rates[..] {
        println!(
            "idle, {} nodes against {}: {:.2}",
            last.nodes,
            first.nodes,
            last.total / first.total
        );
        arguments.plot.inspect(|path| std::fs::write(path, plot::svg(&rates)).unwrap());
    }
    let seconds = clock.monotonic().0 / 1_000_000 - 1;
    println!(
        "the run took {seconds} s and {}",
        peak_memory().unwrap_or("an unknown amount of memory".into())
    );
}
