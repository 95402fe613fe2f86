//! What an operation costs all nodes together, and ratios of such figures.

use std::{collections::BTreeMap, time::Instant};

use anyhow::Result;
use serde::Serialize;

use crate::{
    peers::{nodes::Nodes, now},
    support::{
        processor::Meter,
        stats::{Spread, Target, short, table},
    },
};

/// The rate of an operation, and what the nodes do for each.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    pub per_second: f64,
    pub cpu_us: f64,
    /// Messages on the links, and the frames that carry them.
    pub messages: f64,
    pub frames: f64,
    /// Requests to other groups; a batch counts as one.
    pub requests: f64,
    /// Rounds that write.
    pub rounds: f64,
    pub fsyncs: f64,
    pub lookups: f64,
}

/// A measurement in progress.
pub struct Window {
    meter: Meter,
    metrics: BTreeMap<String, f64>,
    pub begun: Instant,
}

impl Window {
    pub async fn begin(network: &Nodes) -> Result<Self> {
        let metrics = network.metrics().await?;
        Ok(Self { meter: Meter::begin(network.pids())?, metrics, begun: now() })
    }

    /// Ends the measurement of `operations`, which have taken `seconds`.
    pub async fn end(self, network: &Nodes, operations: u64, seconds: f64) -> Result<Cost> {
        let operations = operations as f64;
        let cpu_us = self.meter.end(operations)?.server_us;
        let metrics = network.metrics().await?;
        let each = |name: &str| {
            let read = |all: &BTreeMap<String, f64>| all.get(name).copied().unwrap_or(f64::NAN);
            (read(&metrics) - read(&self.metrics)) / operations
        };
        Ok(Cost {
            per_second: operations / seconds,
            cpu_us,
            messages: each("nomad_link_messages_total"),
            frames: each("nomad_link_frames_total"),
            requests: each("nomad_homes_groups_asked_total"),
            rounds: each("nomad_rounds_accepts_total"),
            fsyncs: each("nomad_store_fsyncs_total"),
            lookups: each("nomad_homes_look_ups_total"),
        })
    }
}

impl Cost {
    pub fn median(rounds: &[Self]) -> Self {
        let of = |part: fn(&Self) -> f64| Spread::of(rounds.iter().map(part)).median;
        Self {
            per_second: of(|it| it.per_second),
            cpu_us: of(|it| it.cpu_us),
            messages: of(|it| it.messages),
            frames: of(|it| it.frames),
            requests: of(|it| it.requests),
            rounds: of(|it| it.rounds),
            fsyncs: of(|it| it.fsyncs),
            lookups: of(|it| it.lookups),
        }
    }
}

#[derive(Debug, Serialize)]
struct Ratio {
    name: String,
    value: f64,
    baseline: f64,
    target: Target,
}

/// The results of several rows.
#[derive(Debug, Default, Serialize)]
pub struct Comparisons {
    costs: BTreeMap<String, Cost>,
    ratios: Vec<Ratio>,
}

impl Comparisons {
    pub fn add_cost(&mut self, name: impl Into<String>, cost: Cost) {
        let name = name.into();
        eprintln!("{name}: {:.0}/s, {:.0} µs", cost.per_second, cost.cpu_us);
        self.costs.insert(name, cost);
    }

    pub fn add_ratio(&mut self, name: &str, value: f64, baseline: f64, target: Target) {
        self.ratios.push(Ratio { name: name.to_owned(), value, baseline, target });
    }

    pub fn render(&self) -> String {
        let head = [
            "per operation",
            "/s",
            "cpu µs",
            "messages",
            "frames",
            "requests",
            "rounds",
            "fsyncs",
            "lookups",
        ];
        let mut costs = vec![head.map(str::to_owned).to_vec()];
        for (name, cost) in &self.costs {
            let counts =
                [cost.messages, cost.frames, cost.requests, cost.rounds, cost.fsyncs, cost.lookups];
            let cells = [name.clone(), short(cost.per_second), short(cost.cpu_us)];
            costs.push(cells.into_iter().chain(counts.map(|it| format!("{it:.2}"))).collect());
        }
        let head = ["comparison", "value", "baseline", "ratio", "target", ""];
        let mut ratios = vec![head.map(str::to_owned).to_vec()];
        ratios.extend(self.ratios.iter().map(Ratio::cells));
        let filled = [costs, ratios].into_iter().filter(|cells| cells.len() > 1);
        filled.map(|cells| format!("\n{}", table(&cells))).collect()
    }
}

impl Ratio {
    fn cells(&self) -> Vec<String> {
        let ratio = self.value / self.baseline;
        let numbers = [self.value, self.baseline, ratio].map(|it| format!("{it:.2}"));
        let verdict = self.target.cells(ratio);
        [self.name.clone()].into_iter().chain(numbers).chain(verdict).collect()
    }
}
