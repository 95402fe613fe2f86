//! The measurements of the realtime bench, and their comparison with the targets.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::Serialize;

use super::{MOVE_HZ, NEIGHBOURS, stream::Transport};
use crate::support::{
    processor::Meter,
    stats::{Spread, pass_label, short, table},
};

/// One measurement. A field that does not apply is zero.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Sample {
    pub moves_per_second: f64,
    /// Moves of players nearby, summed over the players that received them.
    pub events_per_second: f64,
    /// The time from a move to its event.
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// CPU time of all server processes, and of the load generator, per second.
    pub server_cores: f64,
    pub load_cores: f64,
    /// The growth of all nodes' resident memory since before the stalled watchers.
    pub added_mib: f64,
}

impl Sample {
    /// Ends a measurement of CPU time that has taken `seconds`.
    pub fn of_cpu(meter: Meter, seconds: f64) -> Result<Self> {
        let usage = meter.end(seconds * 1e6)?;
        Ok(Self { server_cores: usage.server_us, load_cores: usage.load_us, ..Self::default() })
    }
}

/// A system under one kind of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Case {
    NodeStream,
    NodeStreamIdle,
    RedisPipeline,
    RedisBatches,
    GroupPlayers,
    GroupPlayersHeld,
    GroupResting,
    GroupRestingHeld,
    GroupPlayersStalled,
    GroupPlayersIdle,
    RedisPlayers,
}

impl Case {
    pub fn label(self) -> &'static str {
        match self {
            Self::NodeStream => "node, one stream",
            Self::NodeStreamIdle => "node, one stream, idle watches",
            Self::RedisPipeline => "redis, one GEOADD per move",
            Self::RedisBatches => "redis, one GEOADD per batch",
            Self::GroupPlayers => "group, players",
            Self::GroupPlayersHeld => "group, players, held",
            Self::GroupResting => "group, players at rest",
            Self::GroupRestingHeld => "group, players at rest, held",
            Self::GroupPlayersStalled => "group, players, stalled watchers",
            Self::GroupPlayersIdle => "group, players, idle watches",
            Self::RedisPlayers => "redis, players",
        }
    }
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

/// A result and its target.
#[derive(Debug, Serialize)]
pub struct Verdict {
    row: &'static str,
    what: &'static str,
    value: f64,
    /// `None` for a result that is shown for reference.
    target: Option<Target>,
    pass: Option<bool>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub rounds: u32,
    pub duration_ms: u128,
    pub cores: usize,
    pub transport: Transport,
    pub objects: u64,
    pub players: u64,
    pub idle_watches: u32,
    pub stalled_watchers: usize,
    pub samples: BTreeMap<Case, Vec<Sample>>,
    pub verdicts: Vec<Verdict>,
    pub failures: Vec<String>,
}

type Metric = fn(&Sample) -> f64;

impl Report {
    fn spread(&self, case: Case, metric: Metric) -> Option<Spread> {
        Some(Spread::of(self.samples.get(&case)?.iter().map(metric)))
    }

    /// Compares the samples with the targets, for the rows that have all of theirs.
    pub fn judge(&mut self) {
        use Case::*;
        let median = |case, metric: Metric| Some(self.spread(case, metric)?.median);
        let ratio =
            |case, base, metric: Metric| Some(median(case, metric)? / median(base, metric)?);
        let (moves, events): (Metric, Metric) =
            (|it| it.moves_per_second, |it| it.events_per_second);
        let (p99, cpu): (Metric, Metric) = (|it| it.p99_ms, |it| it.server_cores);
        // An overloaded node coalesces moves, which would hide the overload from the latency.
        let nominal = self.players as f64 * MOVE_HZ * NEIGHBOURS;
        let delivered = |case| Some(median(case, events)? / nominal);
        let added_mib = self.spread(GroupPlayersStalled, |it| it.added_mib).map(|it| it.max);
        let at_rest = median(GroupRestingHeld, cpu).zip(median(GroupResting, cpu));
        let added_cores = at_rest.map(|(held, not_held)| held - not_held);
        let (at_least, at_most) = (|it| Some(Target::AtLeast(it)), |it| Some(Target::AtMost(it)));
        let (stalled, idle, players) = (GroupPlayersStalled, GroupPlayersIdle, GroupPlayers);
        let results = [
            ("moves", "moves/s, to redis", ratio(NodeStream, RedisPipeline, moves), at_least(1.0)),
            ("moves", "moves/s, to redis in batches", ratio(NodeStream, RedisBatches, moves), None),
            ("players", "p99 in ms", median(players, p99), at_most(100.0)),
            ("players", "CPU, to redis", ratio(players, RedisPlayers, cpu), at_most(1.0)),
            ("players", "events/s, to nominal", delivered(players), at_least(0.9)),
            ("players", "the same of redis", delivered(RedisPlayers), None),
            ("held", "cores added at rest", added_cores, None),
            ("held", "CPU, to not held", ratio(GroupPlayersHeld, players, cpu), None),
            ("held", "events/s, to not held", ratio(GroupPlayersHeld, players, events), None),
            ("held", "p99, to not held", ratio(GroupPlayersHeld, players, p99), None),
            (
                "idle-stream",
                "moves/s, to none",
                ratio(NodeStreamIdle, NodeStream, moves),
                at_least(0.9),
            ),
            ("idle-group", "events/s, to none", ratio(idle, players, events), at_least(0.9)),
            ("idle-group", "CPU, to none", ratio(idle, players, cpu), None),
            ("stalled", "added MiB", added_mib, at_most(64.0)),
            ("stalled", "p99, to none", ratio(stalled, players, p99), at_most(1.2)),
        ];
        let verdict = |(row, what, value, target): (_, _, Option<f64>, Option<Target>)| {
            let value = value?;
            let pass = target.map(|target| match target {
                Target::AtLeast(min) => value >= min,
                Target::AtMost(max) => value <= max,
            });
            Some(Verdict { row, what, value, target, pass })
        };
        self.verdicts = results.into_iter().filter_map(verdict).collect();
    }

    pub fn text(&self) -> String {
        let Self { rounds, duration_ms, cores, transport, objects, players, .. } = self;
        let head = ["", "moves/s", "events/s", "p50 ms", "p99 ms", "range", "server cores", "load"];
        let mut cases = vec![head.map(str::to_owned).to_vec()];
        cases.extend(self.samples.keys().map(|case| self.cells(*case)));
        let mut verdicts = vec![["row", "result", "target"].map(str::to_owned).to_vec()];
        verdicts.extend(self.verdicts.iter().map(Verdict::cells));
        let failures: String =
            self.failures.iter().map(|it| format!("did not run: {it}\n")).collect();
        format!(
            "{objects} objects in one stream; {players} players over {transport:?}; {} idle watches; \
             {} stalled watchers\n{rounds} rounds of {duration_ms} ms, order alternating, {cores} \
             cores, medians; redis persists nothing\n\n{}\n{}{failures}",
            self.idle_watches,
            self.stalled_watchers,
            table(&cases),
            table(&verdicts),
        )
    }

    fn cells(&self, case: Case) -> Vec<String> {
        let cell = |metric: Metric, format: fn(Spread) -> String| {
            let spread = self.spread(case, metric).filter(|it| it.max > 0.0);
            spread.map_or_else(|| "-".to_owned(), format)
        };
        vec![
            case.label().to_owned(),
            cell(|it| it.moves_per_second, |it| short(it.median)),
            cell(|it| it.events_per_second, |it| short(it.median)),
            cell(|it| it.p50_ms, |it| format!("{:.1}", it.median)),
            cell(|it| it.p99_ms, |it| format!("{:.1}", it.median)),
            cell(|it| it.p99_ms, |it| format!("{:.0}-{:.0}", it.min, it.max)),
            cell(|it| it.server_cores, |it| format!("{:.2}", it.median)),
            cell(|it| it.load_cores, |it| format!("{:.2}", it.median)),
        ]
    }
}

impl Verdict {
    fn cells(&self) -> Vec<String> {
        let target = match self.target {
            Some(Target::AtLeast(min)) => format!(">= {min}"),
            Some(Target::AtMost(max)) => format!("<= {max}"),
            None => String::new(),
        };
        let pass = self.pass.map_or("", pass_label).to_owned();
        vec![format!("{}: {}", self.row, self.what), format!("{:.2}", self.value), target, pass]
    }
}
