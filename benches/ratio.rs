//! `cargo bench --bench ratio`: the node's throughput relative to minimal baseline servers.
//!
//! The node and the baselines run as separate processes on the same machine in the same run. The
//! same client loads them in alternating order (ABBA), so that machine noise affects all equally.
//! Only the ratio of the medians is meaningful; absolute numbers need a quiet machine.
//! benches/methods.md explains the rows.

#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use nomad::cli::bench::{BenchPlan, BenchReport, Mix, fill, run};
use serde::Serialize;
use support::{
    allocations,
    args::{CommonArgs, Output, RowFilter},
    baseline::Baseline,
    counters::Counters,
    processor::{Meter, Usage},
    server::{Kind, NodeOptions, Server},
    stats::{Comparison, Spread, pass_label, short, table},
};

/// Delay between measurements, to let compaction finish and connections close.
const COOLDOWN: Duration = Duration::from_millis(200);
const KEY_COUNT: u64 = 10_000;

/// Prints the node's throughput relative to minimal baseline servers.
#[derive(Debug, Clone, Parser)]
#[command(name = "ratio")]
struct Flags {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    only: RowFilter,
    /// An older `nomad` binary, which each row measures too.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Three rounds of one second: a smoke test, not a result.
    #[arg(long)]
    quick: bool,
    /// How often each server of a row is measured [default: 5, quick: 3].
    #[arg(long)]
    rounds: Option<u32>,
    /// Length of one measurement [default: 3s, quick: 1s].
    #[arg(long, value_parser = humantime::parse_duration)]
    duration: Option<Duration>,
}

impl Flags {
    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 3 } else { 5 }).max(1)
    }

    fn duration(&self) -> Duration {
        self.duration.unwrap_or(Duration::from_secs(if self.quick { 1 } else { 3 }))
    }
}

/// One comparison.
#[derive(Debug, Clone)]
struct Row {
    name: String,
    /// The minimum ratio to pass.
    target: f64,
    is_rest: bool,
    mix: Mix,
    concurrency: usize,
    value_size_bytes: usize,
    baseline: Baseline,
    /// Measured for reference only.
    beside: Option<Baseline>,
}

fn rows() -> Vec<Row> {
    let get = |name: &str, target, is_rest, concurrency, baseline, beside| Row {
        name: name.to_owned(),
        target,
        is_rest,
        mix: Mix::GETS,
        concurrency,
        value_size_bytes: 100,
        baseline,
        beside,
    };
    let mut rows = vec![
        get("rest-get-64", 0.75, true, 64, Baseline::BareWarp, None),
        get("grpc-get-64", 0.90, false, 64, Baseline::Minimal, Some(Baseline::BareTonic)),
        get("grpc-get-1", 0.95, false, 1, Baseline::Minimal, Some(Baseline::BareTonic)),
    ];
    for (size_name, value_size_bytes) in [("100B", 100), ("1KiB", 1024)] {
        for concurrency in [1, 16, 64, 256] {
            rows.push(Row {
                name: format!("grpc-put-{size_name}-{concurrency}"),
                target: 0.85,
                is_rest: false,
                mix: Mix::PUTS,
                concurrency,
                value_size_bytes,
                baseline: Baseline::Minimal,
                beside: None,
            });
        }
    }
    rows
}

/// One server of a row, with its results so far.
struct Subject {
    server: Server,
    plan: BenchPlan,
    reports: Vec<BenchReport>,
    usages: Vec<Usage>,
    counters_before: Option<Counters>,
}

/// The measurements of one server.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats {
    server: &'static str,
    per_second: Spread,
    p50_us: Spread,
    p99_us: Spread,
    errors: u64,
    fsyncs_per_put: Option<f64>,
    allocations_per_get: Option<f64>,
    usage: Usage,
    runs: Vec<f64>,
}

/// The result of a row.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RowResult {
    name: String,
    ratio: f64,
    /// Spread of the per-round ratios.
    ratio_spread: Spread,
    /// The throughput relative to the older binary's, round by round.
    before_ratio: Option<Comparison>,
    target: f64,
    pass: bool,
    subject: Stats,
    #[serde(rename = "yardstick")]
    baseline: Stats,
    beside: Option<Stats>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RatioReport {
    rounds: u32,
    duration_ms: u128,
    cores: usize,
    calibrate: bool,
    rows: Vec<RowResult>,
    failures: Vec<String>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if let (Some(baseline), Some(dir)) = (flags.common.serve, &flags.common.dir) {
        return support::baseline::serve(baseline, dir);
    }
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    support::run(bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let only = &flags.only;
    let rows: Vec<Row> = rows().into_iter().filter(|row| only.matches(&row.name)).collect();
    ensure!(!rows.is_empty(), only.no_match());
    let mut report = RatioReport {
        rounds: flags.rounds(),
        duration_ms: flags.duration().as_millis(),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        calibrate: flags.common.calibrate,
        rows: Vec::new(),
        failures: Vec::new(),
    };
    for row in &rows {
        eprintln!("measuring {} ...", row.name);
        match measure(row, &flags).await {
            Ok(result) => report.rows.push(result),
            Err(error) => {
                eprintln!("error: {}: {error:#}", row.name);
                report.failures.push(format!("{}: {error:#}", row.name));
            }
        }
    }
    match flags.common.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Text => print!("{}", text(&report)),
    }
    ensure!(report.failures.is_empty(), "{} rows did not run", report.failures.len());
    Ok(())
}

async fn measure(row: &Row, flags: &Flags) -> Result<RowResult> {
    let node = match flags.common.calibrate {
        true => Kind::Baseline(row.baseline),
        false => Kind::Node,
    };
    let kinds = [Some(node), Some(Kind::Baseline(row.baseline)), row.beside.map(Kind::Baseline)];
    let mut subjects = Vec::new();
    for kind in kinds.into_iter().flatten() {
        subjects.push(prepare(row, Server::start(kind, &flags.common.scratch)?, flags).await?);
    }
    if let Some(binary) = &flags.before {
        let binary = Some(binary.canonicalize().with_context(|| binary.display().to_string())?);
        let server = Server::start_node_with(
            NodeOptions { binary, ..NodeOptions::default() },
            &flags.common.scratch,
        )?;
        subjects.push(prepare(row, server, flags).await?);
    }
    for round in 0..flags.rounds() {
        // Alternate the order: A B B A A B ...
        let mut turn: Vec<&mut Subject> = subjects.iter_mut().collect();
        if round % 2 == 1 {
            turn.reverse();
        }
        for subject in turn {
            tokio::time::sleep(COOLDOWN).await;
            let plan = BenchPlan { seed: u64::from(round) + 1, ..subject.plan.clone() };
            let length = plan.warmup + plan.duration;
            let meter = Meter::begin(vec![subject.server.pid()])?;
            let report = run(plan, |_| {}).await?;
            subject.usages.push(meter.end(report.overall.throughput * length.as_secs_f64())?);
            subject.reports.push(report);
        }
    }
    let mut stats = Vec::new();
    for subject in &mut subjects {
        stats.push(subject.stats(row).await?);
    }
    let before = stats.pop_if(|_| flags.before.is_some());
    let before_ratio =
        stats.first().zip(before).map(|(own, it)| Comparison::of(&own.runs, &it.runs));
    if row.mix.get > 0 {
        for (stats, subject) in stats.iter_mut().zip(&subjects) {
            stats.allocations_per_get = Some(count_allocations(row, subject, flags).await?);
        }
    }
    let mut stats = stats.into_iter();
    let (subject, baseline) = (stats.next(), stats.next());
    let (subject, baseline) = subject.zip(baseline).context("no baseline")?;
    Ok(RowResult { before_ratio, ..result(row, subject, baseline, stats.next()) })
}

/// Counts allocations per get, in separate processes because counting slows the server.
async fn count_allocations(row: &Row, subject: &Subject, flags: &Flags) -> Result<f64> {
    let load = async |server: &Server, duration| {
        let target = if row.is_rest { server.rest_target()? } else { server.grpc_target()? };
        let warmup = Duration::ZERO;
        let plan = BenchPlan { target, duration, warmup, key_count: 100, ..subject.plan.clone() };
        if stores_objects(server.kind()) {
            fill(plan.clone(), |_| {}).await?;
        }
        Ok(run(plan, |_| {}).await?.overall.count)
    };
    allocations::per_request(subject.server.kind(), &flags.common.scratch, load).await
}

fn stores_objects(kind: Kind) -> bool {
    !matches!(kind, Kind::Baseline(Baseline::BareWarp | Baseline::BareTonic))
}

/// Fills a server if the row reads.
async fn prepare(row: &Row, mut server: Server, flags: &Flags) -> Result<Subject> {
    let kind = server.kind();
    let target = if row.is_rest { server.rest_target()? } else { server.grpc_target()? };
    let plan = BenchPlan {
        mix: row.mix,
        value_size_bytes: row.value_size_bytes,
        key_count: KEY_COUNT,
        concurrency: row.concurrency,
        duration: flags.duration(),
        warmup: flags.duration() / 5,
        ..BenchPlan::new(target)
    };
    if row.mix.get > 0 && stores_objects(kind) {
        let filling = BenchPlan { concurrency: 64, ..plan.clone() };
        fill(filling, |_| {}).await.with_context(|| format!("filling {}", kind.name()))?;
    }
    let counters_before = if row.mix.put > 0 { server.counters().await? } else { None };
    Ok(Subject { server, plan, reports: Vec::new(), usages: Vec::new(), counters_before })
}

impl Subject {
    async fn stats(&mut self, row: &Row) -> Result<Stats> {
        let after = if row.mix.put > 0 { self.server.counters().await? } else { None };
        let added = after.zip(self.counters_before).map(|(after, before)| after.since(before));
        let runs: Vec<f64> = self.reports.iter().map(|it| it.overall.throughput).collect();
        let name = self.server.kind().name();
        let fsyncs_per_put = added.and_then(Counters::fsyncs_per_write);
        ensure!(row.mix.put == 0 || fsyncs_per_put.is_some(), "{name} has counted no write");
        support::show_errors(&format!("{}: {name}", row.name), &self.reports);
        Ok(Stats {
            server: name,
            per_second: Spread::of(runs.iter().copied()),
            p50_us: Spread::of(self.reports.iter().map(|it| it.overall.latency_us.p50)),
            p99_us: Spread::of(self.reports.iter().map(|it| it.overall.latency_us.p99)),
            errors: self.reports.iter().map(|it| it.overall.errors).sum(),
            fsyncs_per_put,
            allocations_per_get: None,
            usage: Usage::median(&self.usages),
            runs,
        })
    }
}

fn result(row: &Row, subject: Stats, baseline: Stats, beside: Option<Stats>) -> RowResult {
    let ratio_of = |a: f64, b: f64| if b > 0.0 { a / b } else { 0.0 };
    let ratio = ratio_of(subject.per_second.median, baseline.per_second.median);
    let ratio_spread = Spread::of_ratios(&subject.runs, &baseline.runs);
    let is_clean = subject.errors == 0 && baseline.errors == 0;
    let pass = ratio >= row.target && is_clean;
    let (name, target) = (row.name.clone(), row.target);
    RowResult {
        name,
        ratio,
        ratio_spread,
        before_ratio: None,
        target,
        pass,
        subject,
        baseline,
        beside,
    }
}

fn text(report: &RatioReport) -> String {
    let head = [
        "row",
        "node/s",
        "min",
        "max",
        "baseline",
        "/s",
        "min",
        "max",
        "ratio",
        "rounds",
        "target",
        "",
        "to before",
        "p99 µs",
        "of baseline",
        "fsyncs/put",
        "of baseline",
        "allocations/get",
        "of baseline",
        "errors",
    ];
    let mut cells: Vec<Vec<String>> =
        vec![head.into_iter().chain(Usage::HEADS).map(str::to_owned).collect()];
    for row in &report.rows {
        let (node, baseline) = (&row.subject, &row.baseline);
        let line = [
            row.name.clone(),
            short(node.per_second.median),
            short(node.per_second.min),
            short(node.per_second.max),
            baseline.server.to_owned(),
            short(baseline.per_second.median),
            short(baseline.per_second.min),
            short(baseline.per_second.max),
            format!("{:.2}", row.ratio),
            format!("{:.2}-{:.2}", row.ratio_spread.min, row.ratio_spread.max),
            format!("{:.2}", row.target),
            pass_label(row.pass).to_owned(),
            row.before_ratio.map_or_else(|| "-".to_owned(), Comparison::text),
            format!("{:.0}", node.p99_us.median),
            format!("{:.0}", baseline.p99_us.median),
            count(node.fsyncs_per_put),
            count(baseline.fsyncs_per_put),
            count(node.allocations_per_get),
            count(baseline.allocations_per_get),
            (node.errors + baseline.errors).to_string(),
        ];
        cells.push(line.into_iter().chain(node.usage.cells(Some(baseline.usage))).collect());
    }
    let mut text = format!(
        "{} rounds of {} ms, order alternating, {} cores, medians{}\n\n{}",
        report.rounds,
        report.duration_ms,
        report.cores,
        if report.calibrate { ", baseline instead of the node" } else { "" },
        table(&cells)
    );
    for row in &report.rows {
        if let Some(beside) = &row.beside {
            let Spread { median, min, max } = beside.per_second;
            text += &format!(
                "\n{}: for reference, {} does {}/s ({}-{})",
                row.name,
                beside.server,
                short(median),
                short(min),
                short(max)
            );
        }
    }
    text.push('\n');
    text
}

/// Formats a count; a dash if it does not apply to the row.
fn count(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.3}"))
}
