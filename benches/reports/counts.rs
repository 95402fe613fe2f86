//! What all processes of a system do for each operation, from `/proc` and from the nodes' metrics.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::sleep;

use crate::{
    peers::{START_TIMEOUT, now},
    support::{processor::sum_of_stat, stats::Spread},
};

pub const PROCESS_COUNTS: [&str; 6] =
    ["cpuUs", "loadUs", "wakeUps", "preemptions", "diskBytes", "writtenBytes"];
/// A node updates it only once a second.
pub const FLUSHES_METRIC: &str = "nomad_history_flushes_total";
/// The name of each count, and its metric.
pub const METRICS: [(&str, &str); 12] = [
    ("linkBytes", "nomad_link_bytes_total"),
    ("messages", "nomad_link_messages_total"),
    ("frames", "nomad_link_frames_total"),
    ("prepares", "nomad_rounds_prepares_total"),
    ("accepts", "nomad_rounds_accepts_total"),
    ("triggerRounds", "nomad_trigger_rounds_total"),
    ("flushes", FLUSHES_METRIC),
    ("writes", "nomad_store_writes_total"),
    ("fsyncs", "nomad_store_fsyncs_total"),
    ("requests", "nomad_homes_groups_asked_total"),
    ("published", "nomad_overlay_published_total"),
    ("overlayBytes", "nomad_overlay_sent_bytes_total"),
];
/// A system is quiet once it uses at most this fraction of a core for one interval.
const QUIET_SHARE: f64 = 0.2;
const QUIET_INTERVAL: Duration = Duration::from_millis(100);

pub type Counts = BTreeMap<&'static str, f64>;

/// The result of one round.
#[derive(Debug, Clone, Default)]
pub struct Round {
    pub per_second: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    /// For each operation.
    pub counts: Counts,
}

impl Round {
    pub fn cpu_us(&self) -> f64 {
        self.counts.get("cpuUs").copied().unwrap_or(f64::NAN)
    }
}

/// Returns the medians of the rates and latencies, and the means of the counts.
pub fn summary(rounds: &[Round]) -> Counts {
    let median = |part: fn(&Round) -> f64| Spread::of(rounds.iter().map(part)).median;
    let mut summary = Counts::from([
        ("perSecond", median(|it| it.per_second)),
        ("p50Us", median(|it| it.p50_us)),
        ("p99Us", median(|it| it.p99_us)),
    ]);
    for (name, count) in rounds.iter().flat_map(|round| &round.counts) {
        *summary.entry(name).or_default() += count / rounds.len() as f64;
    }
    summary
}

/// The counters of some processes at one time.
pub struct Snapshot {
    totals: Counts,
    /// By thread, because a thread's counters end with it.
    threads: BTreeMap<String, Counts>,
}

impl Snapshot {
    pub fn take(pids: &[u32]) -> Result<Self> {
        let own_ticks = sum_of_stat(std::process::id(), 14..=15)?;
        let mut totals = Counts::from([("cpuUs", cpu_us(pids)), ("loadUs", in_us(own_ticks))]);
        let mut threads = BTreeMap::new();
        // A process or thread may end meanwhile.
        for pid in pids {
            let Ok(io) = fs::read_to_string(format!("/proc/{pid}/io")) else { continue };
            *totals.entry("diskBytes").or_default() += field(&io, "write_bytes:")?;
            *totals.entry("writtenBytes").or_default() += field(&io, "wchar:")?;
            for task in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
                let Ok(status) = fs::read_to_string(task.path().join("status")) else { continue };
                let switches = Counts::from([
                    ("wakeUps", field(&status, "voluntary_ctxt_switches:")?),
                    ("preemptions", field(&status, "nonvoluntary_ctxt_switches:")?),
                ]);
                threads.insert(task.file_name().to_string_lossy().into_owned(), switches);
            }
        }
        Ok(Self { totals, threads })
    }

    /// Adds those of the nodes' summed metrics that are in [`METRICS`].
    pub fn with_metrics(mut self, metrics: &BTreeMap<String, f64>) -> Self {
        let read = |&(name, metric): &(&'static str, &str)| Some((name, *metrics.get(metric)?));
        self.totals.extend(METRICS.iter().filter_map(read));
        self
    }

    /// Returns the increase since an earlier snapshot, for each of the operations.
    pub fn per_operation(&self, earlier: &Self, operations: u64) -> Counts {
        let mut counts = Counts::new();
        let threads = self.threads.iter().map(|(id, after)| (after, earlier.threads.get(id)));
        for (after, before) in threads.chain([(&self.totals, Some(&earlier.totals))]) {
            for (name, count) in after {
                let increase = count - before.and_then(|it| it.get(name)).unwrap_or(&0.0);
                *counts.entry(name).or_default() += increase / operations as f64;
            }
        }
        counts
    }
}

fn field(text: &str, name: &str) -> Result<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    Ok(value.with_context(|| format!("/proc has no {name}"))?.trim().parse()?)
}

fn in_us(ticks: u64) -> f64 {
    ticks as f64 * 1e6 / rustix::param::clock_ticks_per_second() as f64
}

/// The time of a child that has ended is part of its parent's.
fn cpu_us(pids: &[u32]) -> f64 {
    in_us(pids.iter().filter_map(|pid| sum_of_stat(*pid, 14..=17).ok()).sum())
}

/// Returns the processes with their children.
pub fn with_children(parents: Vec<u32>) -> Result<Vec<u32>> {
    let all =
        fs::read_dir("/proc")?.flatten().filter_map(|it| it.file_name().to_str()?.parse().ok());
    let is_child =
        |pid: &u32| sum_of_stat(*pid, 4..=4).is_ok_and(|parent| parents.contains(&(parent as u32)));
    Ok(all.filter(is_child).chain(parents.iter().copied()).collect())
}

/// Waits for the end of the work that follows a load, such as flushes, compactions and a standby's replay.
pub async fn wait_until_quiet(pids: &[u32]) -> Result<()> {
    let begun = now();
    loop {
        let before = cpu_us(pids);
        sleep(QUIET_INTERVAL).await;
        if cpu_us(pids) - before <= QUIET_SHARE * QUIET_INTERVAL.as_micros() as f64 {
            return Ok(());
        }
        ensure!(begun.elapsed() < START_TIMEOUT, "the servers are busy after {START_TIMEOUT:?}");
    }
}
