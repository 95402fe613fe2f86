//! Where the processors' time goes while a server is loaded: to the server, to the load, or to nobody. From `/proc`.

use std::fs;

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::stats::Spread;

/// What requests have cost.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// Microseconds of all processes of the server, for each request.
    pub server_us: f64,
    /// The same of the bench, which makes the load.
    pub load_us: f64,
    /// The share of their time in which the processors had nothing to do, from 0 to 1.
    pub idle: f64,
}

impl Usage {
    /// The heads of [`cells`](Self::cells).
    pub const HEADS: [&str; 5] = ["cpu µs", "of yardstick", "of load", "idle", "of yardstick"];

    /// The medians of several rounds.
    pub fn median(rounds: &[Usage]) -> Usage {
        let of = |part: fn(&Usage) -> f64| Spread::of(rounds.iter().map(part)).median;
        Usage {
            server_us: of(|it| it.server_us),
            load_us: of(|it| it.load_us),
            idle: of(|it| it.idle),
        }
    }

    /// Shows it beside that of a yardstick.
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

/// A measurement that has begun.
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
    /// Begins with the processes of a server.
    pub fn begin(pids: Vec<u32>) -> Result<Meter> {
        Ok(Meter { begun: Ticks::of(&pids)?, pids })
    }

    /// Ends it after so many requests.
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

/// The time of a process, in the program and in the kernel: see `proc_pid_stat(5)`.
fn ticks_of(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/stat");
    let stat = fs::read_to_string(&path).with_context(|| format!("{path}: the server ended"))?;
    let (_, fields) = stat.rsplit_once(')').with_context(|| format!("{path} has no name"))?;
    fields.split_whitespace().skip(11).take(2).map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}
