//! The results of all rows, and their tables.

use serde::Serialize;

use super::{
    capacity::Capacity,
    counts::{Counts, METRICS, PROCESS_COUNTS, Round, summary},
};
use crate::support::stats::{Comparison, Spread, Target, pass_label, short, table};

/// A binary is worse than the older one if it has less than this fraction of its speed.
const SPEED_MIN: f64 = 0.9;

/// What a row compares.
#[derive(Debug, Clone, Copy)]
pub struct Measure {
    pub unit: &'static str,
    pub is_cost: bool,
}

pub const RATE: Measure = Measure { unit: "/s", is_cost: false };
pub const CPU: Measure = Measure { unit: "cpu µs", is_cost: true };

pub fn rates(rounds: &[Round]) -> Vec<f64> {
    rounds.iter().map(|round| round.per_second).collect()
}

pub fn cpu_times(rounds: &[Round]) -> Vec<f64> {
    rounds.iter().map(Round::cpu_us).collect()
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    name: String,
    unit: &'static str,
    value: Spread,
    rounds: Vec<f64>,
    baseline: Option<Baseline>,
    #[serde(skip)]
    is_cost: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Baseline {
    name: &'static str,
    value: Spread,
    ratio: Comparison,
    target: Target,
    verdict: &'static str,
}

impl Row {
    pub fn new(name: &str, measure: Measure, rounds: Vec<f64>) -> Self {
        let Measure { unit, is_cost } = measure;
        let value = Spread::of(rounds.iter().copied());
        Self { name: name.to_owned(), unit, value, rounds, baseline: None, is_cost }
    }

    pub fn against(self, name: &'static str, rounds: &[f64], target: Target) -> Self {
        let ratio = Comparison::of(&self.rounds, rounds);
        let verdict = pass_label(target.is_met(ratio.median()));
        let value = Spread::of(rounds.iter().copied());
        Self { baseline: Some(Baseline { name, value, ratio, target, verdict }), ..self }
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.name.clone(), self.unit.to_owned(), short(self.value.median)];
        if let Some(Baseline { name, value, ratio, target, verdict }) = &self.baseline {
            cells.extend([short(value.median), (*name).to_owned(), ratio.text()]);
            cells.extend([target.to_string(), (*verdict).to_owned()]);
        }
        cells
    }
}

#[derive(Debug, Serialize)]
struct Costs {
    name: String,
    #[serde(flatten)]
    counts: Counts,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Results {
    cores: usize,
    pub rows: Vec<Row>,
    costs: Vec<Costs>,
    pub capacity: Option<Capacity>,
    pub skipped: Vec<String>,
    /// The rows that are surely worse than with the older binary.
    pub regressions: Vec<String>,
    pub failures: Vec<String>,
}

impl Results {
    pub fn new() -> Self {
        Self {
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
            && self.costs.is_empty()
            && self.skipped.is_empty()
            && self.failures.is_empty()
    }

    pub fn add_costs(&mut self, name: String, rounds: &[Round]) {
        self.costs.push(Costs { name, counts: summary(rounds) });
    }

    /// Adds a row with the older binary's rounds. It fails only if its whole confidence interval misses the target.
    pub fn add_against_before(&mut self, row: Row, before: &[f64]) {
        let target =
            if row.is_cost { Target::AtMost(1.0 / SPEED_MIN) } else { Target::AtLeast(SPEED_MIN) };
        let mut row = row.against("before", before, target);
        if let Some(Baseline { ratio, verdict, .. }) = &mut row.baseline {
            match ratio.surely_misses(target) {
                Some(true) => self.regressions.push(row.name.clone()),
                Some(false) if target.is_met(ratio.median()) => {}
                Some(false) => *verdict = "unsure",
                None => *verdict = "too few rounds",
            }
        }
        self.rows.push(row);
    }

    pub fn text(&self) -> String {
        let head = ["row", "", "nomad", "baseline", "", "ratio", "target", ""];
        let mut rows = vec![head.map(str::to_owned).to_vec()];
        rows.extend(self.rows.iter().map(Row::cells));
        let processes = [&["perSecond", "p50Us", "p99Us", "events"][..], &PROCESS_COUNTS].concat();
        let tables = [rows, self.costs(&processes), self.costs(&METRICS.map(|(name, _)| name))];
        let mut text = format!("{} cores\n", self.cores);
        text.extend(tables.iter().filter(|it| it.len() > 1).map(|it| format!("\n{}", table(it))));
        text.extend(self.capacity.as_ref().map(Capacity::text));
        text.extend(self.skipped.iter().map(|reason| format!("\nskipped: {reason}\n")));
        text.extend(self.failures.iter().map(|failure| format!("\nfailed: {failure}\n")));
        text
    }

    /// Returns a table of the systems that have any of these counts.
    fn costs(&self, columns: &[&str]) -> Vec<Vec<String>> {
        let head = ["per operation"].iter().chain(columns).map(|name| (*name).to_owned());
        let mut cells = vec![head.collect()];
        for Costs { name, counts } in &self.costs {
            let cell = |column: &&str| match counts.get(column) {
                Some(count) if *count >= 100.0 => format!("{count:.0}"),
                Some(count) if *count >= 0.1 => format!("{count:.2}"),
                Some(count) => format!("{count:.3}"),
                None => "-".to_owned(),
            };
            if columns.iter().any(|column| counts.contains_key(column)) {
                cells.push([name.clone()].into_iter().chain(columns.iter().map(cell)).collect());
            }
        }
        cells
    }
}
