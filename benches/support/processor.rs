//! CPU time of the server, of the load generator and idle, read from `/proc`.

use std::{fs, ops::RangeInclusive};

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::stats::Spread;

/// CPU cost of requests.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// CPU time of all server processes, per request.
    pub server_us: f64,
    /// CPU time of the load generator, per request.
    pub load_us: f64,
    /// The idle fraction of all CPUs, from 0 to 1.
    pub idle: f64,
}

impl Usage {
    /// Column headers for [`cells`](Self::cells).
    pub const HEADS: [&str; 5] = ["cpu µs", "of baseline", "of load", "idle", "of baseline"];

    /// The medians of several rounds.
    pub fn median(rounds: &[Usage]) -> Usage {
        let of = |part: fn(&Usage) -> f64| Spread::of(rounds.iter().map(part)).median;
        Usage {
            server_us: of(|it| it.server_us),
            load_us: of(|it| it.load_us),
            idle: of(|it| it.idle),
        }
    }

    /// Formats the usage next to the baseline's.
    pub fn cells(self, baseline: Option<Usage>) -> [String; 5] {
        let time = |us: f64| format!("{us:.0}");
        let share = |share: f64| format!("{:.0}%", share * 100.0);
        [
            time(self.server_us),
            baseline.map_or_else(|| "-".to_owned(), |it| time(it.server_us)),
            time(self.load_us),
            share(self.idle),
            baseline.map_or_else(|| "-".to_owned(), |it| share(it.idle)),
        ]
    }
}

/// A measurement in progress.
pub struct Meter {
    pids: Vec<u32>,
    begun: Ticks,
}

/// Clock ticks so far.
struct Ticks {
    server: u64,
    load: u64,
    idle: u64,
    all: u64,
}

impl Meter {
    /// Starts measuring the given server processes.
    pub fn begin(pids: Vec<u32>) -> Result<Meter> {
        Ok(Meter { begun: Ticks::of(&pids)?, pids })
    }

    /// Ends the measurement and divides by `requests`.
    pub fn end(self, requests: f64) -> Result<Usage> {
        let (begun, now) = (self.begun, Ticks::of(&self.pids)?);
        let tick_us = 1e6 / rustix::param::clock_ticks_per_second() as f64;
        let each = |ticks: u64| ticks as f64 * tick_us / requests.max(1.0);
        Ok(Usage {
            server_us: each(now.server - begun.server),
            load_us: each(now.load - begun.load),
            idle: now.idle.saturating_sub(begun.idle) as f64
                / now.all.saturating_sub(begun.all).max(1) as f64,
        })
    }
}

impl Ticks {
    fn of(pids: &[u32]) -> Result<Ticks> {
        let stat = fs::read_to_string("/proc/stat")?;
        // user, nice, system, idle, iowait, irq, softirq, steal: see proc_stat(5).
        let states: Vec<u64> =
            stat.split_whitespace().skip(1).take(8).map(str::parse).collect::<Result<_, _>>()?;
        Ok(Ticks {
            server: pids.iter().map(|pid| ticks_of(*pid)).sum::<Result<u64>>()?,
            load: ticks_of(std::process::id())?,
            idle: states.iter().skip(3).take(2).sum(),
            all: states.iter().sum(),
        })
    }
}

/// Returns a process's user plus system time in ticks.
fn ticks_of(pid: u32) -> Result<u64> {
    sum_of_stat(pid, 14..=15)
}

/// Sums fields of `/proc/PID/stat`, from the third on, by their numbers in `proc_pid_stat(5)`.
pub fn sum_of_stat(pid: u32, numbers: RangeInclusive<usize>) -> Result<u64> {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("{path}: the server ended"))?;
    let (_, fields) = stat.rsplit_once(')').with_context(|| format!("{path} has no name"))?;
    let wanted =
        (3..).zip(fields.split_whitespace()).filter(|(number, _)| numbers.contains(number));
    wanted.map(|(_, field)| Ok(field.parse::<u64>()?)).sum()
}
