//! `cargo bench --bench memory`: the node's memory use when idle, with a million objects, and under
//! a long mixed load. Reports resident set sizes from `/proc/<pid>/status`.

#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use clap::Parser;
use nomad::cli::bench::{BenchPlan, BenchReport, Mix, fill, run};
use serde::Serialize;
use support::{
    args::{CommonArgs, Output},
    baseline::Baseline,
    resident::{Resident, resident},
    server::{Kind, Server},
    stats::{Spread, pass_label},
};

const SECOND: Duration = Duration::from_secs(1);
const IDLE_SECONDS: u32 = 5;
const QUIESCE_SECONDS: u32 = 10;
const IDLE_MIB_MAX: f64 = 40.0;
const LOADED_MIB_MAX: f64 = 256.0;
/// The object count that the memory target is stated for; with fewer, the row is not judged.
const TARGET_OBJECT_COUNT: u64 = 1_000_000;
/// Growth that counts as noise: the variation between two minutes of the same load.
const GROWTH_TOLERANCE: f64 = 0.03;
const GROWTH_TOLERANCE_MIB: f64 = 2.0;

/// Measures the node's resident memory.
#[derive(Debug, Clone, Parser)]
#[command(name = "memory")]
struct Flags {
    #[command(flatten)]
    common: CommonArgs,
    /// Objects of 100 bytes to load.
    #[arg(long, default_value_t = TARGET_OBJECT_COUNT)]
    objects: u64,
    /// Minutes of mixed load.
    #[arg(long, default_value_t = 10)]
    minutes: u32,
    /// Seconds per minute, for testing the bench itself.
    #[arg(long, hide = true, default_value_t = 60)]
    seconds: u32,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryReport {
    server: &'static str,
    idle_mib: Resident,
    idle_pass: bool,
    objects: u64,
    loaded_mib: Resident,
    loaded_pass: bool,
    minutes_mib: Vec<Spread>,
    growth_mib: f64,
    growth_allowed_mib: f64,
    growth_pass: bool,
    mixed_per_second: f64,
    mixed_errors: u64,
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
    let kind = match flags.common.calibrate {
        true => Kind::Baseline(Baseline::Minimal),
        false => Kind::Node,
    };
    let server = Server::start_with_fixed_cache(kind, &flags.common.scratch)?;
    let pid = server.pid();

    let idle = highest(&sample(pid, IDLE_SECONDS).await?)?;
    eprintln!("idle: {:.1} MiB", idle.total);

    let filling = BenchPlan {
        key_count: flags.objects,
        concurrency: 256,
        timeout: Duration::from_secs(60),
        ..BenchPlan::new(server.grpc_target()?)
    };
    let filled = fill(filling, |progress| {
        let now = resident(pid).map_or(0.0, |resident| resident.total);
        eprintln!("loading: {} objects, {:.0}/s, {now:.1} MiB", progress.done, progress.per_second);
    });
    filled.await.context("loading the objects")?;
    let samples = sample(pid, QUIESCE_SECONDS).await?;
    let loaded = *samples.last().context("no sample after loading")?;
    eprintln!("{} objects: {:.1} MiB, at most {:.1}", flags.objects, loaded.total, loaded.peak);

    let (minutes, reports) = mixed_load(&server, &flags).await?;
    support::show_errors("mixed load", &reports);
    let mixed_errors = reports.iter().map(|it| it.overall.errors).sum();
    let (growth_mib, growth_allowed_mib) = growth(&minutes);
    let report = MemoryReport {
        server: kind.name(),
        idle_mib: idle,
        idle_pass: idle.total < IDLE_MIB_MAX,
        objects: flags.objects,
        loaded_mib: loaded,
        // Judge the peak, since the node needs that much memory while loading.
        loaded_pass: loaded.peak < LOADED_MIB_MAX && flags.objects >= TARGET_OBJECT_COUNT,
        growth_mib,
        growth_allowed_mib,
        // A run with errors does not exercise the intended load.
        growth_pass: growth_mib <= growth_allowed_mib && minutes.len() >= 3 && mixed_errors == 0,
        minutes_mib: minutes,
        mixed_per_second: reports.iter().map(|it| it.overall.throughput).sum(),
        mixed_errors,
    };
    match flags.common.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
        Output::Text => print!("{}", text(&report)),
    }
    Ok(())
}

/// Loads REST and gRPC for the requested time and samples memory every second. Puts and deletes are
/// balanced.
async fn mixed_load(server: &Server, flags: &Flags) -> Result<(Vec<Spread>, Vec<BenchReport>)> {
    let seconds = flags.seconds.max(1);
    let plan = |target| BenchPlan {
        mix: Mix { get: 70, put: 10, update: 10, delete: 10, ..Mix::NONE },
        key_count: flags.objects,
        concurrency: 32,
        warmup: Duration::ZERO,
        duration: SECOND * (seconds * flags.minutes.max(1)),
        ..BenchPlan::new(target)
    };
    let grpc = run(plan(server.grpc_target()?), |_| {});
    let rest = async {
        match server.rest_target() {
            Ok(target) => run(plan(target), |_| {}).await.map(Some),
            // The minimal baseline (`--calibrate`) has no REST listener.
            Err(_) => Ok(None),
        }
    };
    let sampling = async {
        let mut minutes = Vec::new();
        for minute in 1..=flags.minutes.max(1) {
            let samples = sample(server.pid(), seconds).await?;
            let spread = Spread::of(samples.iter().map(|it| it.total));
            let Spread { median, min, max } = spread;
            eprintln!("mixed load, minute {minute}: {median:.1} MiB ({min:.1}-{max:.1})");
            minutes.push(spread);
        }
        anyhow::Ok(minutes)
    };
    let (grpc, rest, minutes) = tokio::join!(grpc, rest, sampling);
    Ok((minutes?, [Some(grpc?), rest?].into_iter().flatten().collect()))
}

/// Returns the growth from the second minute to the last, and the tolerated growth, in MiB.
fn growth(minutes: &[Spread]) -> (f64, f64) {
    let second = minutes.get(1).or_else(|| minutes.first()).map_or(0.0, |it| it.median);
    let last = minutes.last().map_or(0.0, |it| it.median);
    (last - second, (second * GROWTH_TOLERANCE).max(GROWTH_TOLERANCE_MIB))
}

async fn sample(pid: u32, seconds: u32) -> Result<Vec<Resident>> {
    let mut ticks = tokio::time::interval(SECOND);
    ticks.tick().await;
    let mut samples = Vec::new();
    for _ in 0..seconds {
        ticks.tick().await;
        samples.push(resident(pid)?);
    }
    Ok(samples)
}

fn highest(samples: &[Resident]) -> Result<Resident> {
    let highest = samples.iter().max_by(|a, b| a.total.total_cmp(&b.total));
    highest.copied().context("no sample of an idle server")
}

fn text(report: &MemoryReport) -> String {
    let mut text = format!("resident memory of the {} in MiB\n\n", report.server);
    text += &format!(
        "idle                 {:>8.1}  ({:.1} anonymous)  target < {IDLE_MIB_MAX}   {}\n",
        report.idle_mib.total,
        report.idle_mib.anonymous,
        pass_label(report.idle_pass)
    );
    let loaded_mark = match report.objects >= TARGET_OBJECT_COUNT {
        true => pass_label(report.loaded_pass),
        false => "too few objects to judge",
    };
    text += &format!(
        "{:>8} objects     {:>8.1}  ({:.1} anonymous), peak {:.1}  target < {LOADED_MIB_MAX}  {loaded_mark}\n",
        report.objects,
        report.loaded_mib.total,
        report.loaded_mib.anonymous,
        report.loaded_mib.peak
    );
    for (minute, Spread { median, min, max }) in (1..).zip(&report.minutes_mib) {
        text += &format!("mixed load, min. {minute:<3} {median:>8.1}  ({min:.1}-{max:.1})\n");
    }
    let growth_mark = match report.minutes_mib.len() >= 3 {
        true => pass_label(report.growth_pass),
        false => "too few minutes to judge",
    };
    text += &format!(
        "growth, minute 2 to the last: {:+.1}  target <= {:.1}  {growth_mark}\n",
        report.growth_mib, report.growth_allowed_mib
    );
    let (per_second, errors) = (report.mixed_per_second, report.mixed_errors);
    text += &format!("mixed load: {per_second:.0} requests per second, {errors} errors\n");
    text
}
