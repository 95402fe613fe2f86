//! `cargo bench --bench slow_clients`: the effect of one slow client on other clients' latency and
//! on the server's memory. Its connections send nothing, send one byte a second, or never read
//! their responses.
//!
//! A separate process holds the slow connections, since they can exhaust a process's file
//! descriptors. A connection that the server closes is reopened a second later, as an attacker
//! would do.

mod slow;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{
    env,
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use nomad::cli::bench::{BenchPlan, BenchReport, Mix, fill, run};
use serde::Serialize;
use slow::{ConnectionStats, HoldArgs, Style};
use support::{
    args::{CommonArgs, Output, RowFilter},
    baseline::Baseline,
    process::Process,
    resident::resident,
    server::{Kind, Server},
    stats::{Spread, pass_label, table},
};

const RATIO_MAX: f64 = 2.0;
const RESIDENT_MIB_MAX: f64 = 256.0;
const LARGE_BYTES: usize = 1 << 20;
const KEY_COUNT: u64 = 10_000;
/// Time limit for opening the connections.
const OPENING_SECONDS_MAX: u32 = 60;
/// The count is steady once it has not risen for this long.
const STEADY_SECONDS: u32 = 5;
const LINE_TIMEOUT: Duration = Duration::from_secs(30);
const COOLDOWN: Duration = Duration::from_secs(2);

/// Compares the p99 of normal clients with and without slow connections.
#[derive(Debug, Clone, Parser)]
#[command(name = "slow_clients")]
struct Flags {
    #[command(flatten)]
    common: CommonArgs,
    #[command(flatten)]
    hold: HoldArgs,
    /// Slow connections.
    #[arg(long, default_value_t = 10_000)]
    connections: u32,
    /// Number of rounds; each measures without, with, with and without slow connections.
    #[arg(long, default_value_t = 2)]
    rounds: u32,
    /// Length of one measurement.
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Normal clients.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Requests per second of the normal clients [default: closed loop].
    #[arg(long)]
    rate: Option<f64>,
    #[command(flatten)]
    only: RowFilter,
}

#[derive(Debug, Clone, Copy)]
struct Row {
    name: &'static str,
    is_rest: bool,
    style: Style,
    /// Caps `--connections` for this row.
    connections_max: u32,
}

const fn row(name: &'static str, is_rest: bool, style: Style, connections_max: u32) -> Row {
    Row { name, is_rest, style, connections_max }
}

const ROWS: [Row; 7] = [
    row("rest-silent", true, Style::Silent, u32::MAX),
    row("rest-drip", true, Style::DripHttp, u32::MAX),
    row("rest-slow-body", true, Style::SlowBody, 4_096),
    row("rest-unread", true, Style::Unread, 1_500),
    row("grpc-silent", false, Style::Silent, u32::MAX),
    row("grpc-drip", false, Style::DripHttp2, u32::MAX),
    row("grpc-closed-window", false, Style::ClosedWindow, 8),
];

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Side {
    p99_us: Spread,
    p50_us: Spread,
    per_second: Spread,
    errors: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RowResult {
    name: &'static str,
    without: Side,
    with: Side,
    ratio: f64,
    target: f64,
    /// The server's highest resident memory after a measurement with slow connections.
    resident_mib: f64,
    pass: bool,
    /// The slow client's report at the end of each such measurement.
    held: Vec<ConnectionStats>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if let (Some(baseline), Some(dir)) = (flags.common.serve, &flags.common.dir) {
        return support::baseline::serve(baseline, dir);
    }
    if let Some(address) = flags.hold.hold {
        return support::run(slow::hold(address, flags.hold.style, flags.connections));
    }
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    support::run(bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let only = &flags.only;
    let rows: Vec<Row> = ROWS.into_iter().filter(|row| only.matches(row.name)).collect();
    ensure!(!rows.is_empty(), only.no_match());
    let mut results = Vec::new();
    for row in rows {
        results.push(measure(row, &flags).await.with_context(|| row.name)?);
    }
    match flags.common.output {
        Output::Json => println!("{}", serde_json::to_string_pretty(&results)?),
        Output::Text => print!("{}", text(&results, &flags)),
    }
    Ok(())
}

async fn measure(row: Row, flags: &Flags) -> Result<RowResult> {
    let kind = match (flags.common.calibrate, row.is_rest) {
        (false, _) => Kind::Node,
        (true, true) => Kind::Baseline(Baseline::BareWarp),
        (true, false) => Kind::Baseline(Baseline::Minimal),
    };
    let server = Server::start(kind, &flags.common.scratch)?;
    let (target, address) = match row.is_rest {
        true => (server.rest_target()?, server.rest()?),
        false => (server.grpc_target()?, server.storage()?),
    };
    let plan = BenchPlan {
        mix: Mix::GETS,
        key_count: KEY_COUNT,
        concurrency: flags.clients,
        rate: flags.rate,
        duration: flags.duration,
        warmup: flags.duration / 5,
        ..BenchPlan::new(target)
    };
    if kind != Kind::Baseline(Baseline::BareWarp) {
        fill(plan.clone(), |_| {}).await?;
        let large = BenchPlan {
            key_count: 1,
            value_size_bytes: LARGE_BYTES,
            key_prefix: slow::LARGE.to_owned(),
            ..plan.clone()
        };
        fill(large, |_| {}).await?;
    }
    let wanted = flags.connections.min(row.connections_max);
    let mut resident_mib = 0.0_f64;
    let (mut without, mut with, mut held) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..flags.rounds.max(1) {
        eprintln!("measuring {}, round {} of {} ...", row.name, round + 1, flags.rounds.max(1));
        without.push(run(plan.clone(), |_| {}).await?);
        let mut slow_client = start_slow_client(row, address, wanted)?;
        let open = wait_until_open(&mut slow_client, wanted)?;
        eprintln!("{} slow connections are open, {} were refused", open.open, open.refused);
        for _ in 0..2 {
            with.push(run(plan.clone(), |_| {}).await?);
            resident_mib = resident_mib.max(resident(server.pid())?.total);
            slow_client.discard_lines();
            held.push(next_line(&mut slow_client)?);
        }
        drop(slow_client);
        tokio::time::sleep(COOLDOWN).await;
        without.push(run(plan.clone(), |_| {}).await?);
    }
    support::show_errors(row.name, &without);
    support::show_errors(row.name, &with);
    Ok(result(row, (&without, &with), resident_mib, held))
}

fn start_slow_client(row: Row, address: &str, connections: u32) -> Result<Process> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["--hold", address, "--style", row.style.name()]);
    command.arg("--connections").arg(connections.to_string());
    Process::start("the slow client", command)
}

/// Waits until all slow connections are open, or as many as the server accepts.
fn wait_until_open(slow_client: &mut Process, wanted: u32) -> Result<ConnectionStats> {
    let mut best = next_line(slow_client)?;
    let mut steady_seconds = 0;
    for _ in 0..OPENING_SECONDS_MAX {
        if best.open >= wanted || steady_seconds >= STEADY_SECONDS {
            break;
        }
        let now = next_line(slow_client)?;
        steady_seconds = if now.open > best.open { 0 } else { steady_seconds + 1 };
        if now.open >= best.open {
            best = now;
        }
    }
    Ok(best)
}

/// Reads the slow client's next report.
fn next_line(slow_client: &mut Process) -> Result<ConnectionStats> {
    slow_client.wait_for(LINE_TIMEOUT, |line| serde_json::from_str(line).ok())
}

fn result(
    row: Row,
    (without, with): (&[BenchReport], &[BenchReport]),
    resident_mib: f64,
    held: Vec<ConnectionStats>,
) -> RowResult {
    let side = |reports: &[BenchReport]| Side {
        p99_us: Spread::of(reports.iter().map(|it| it.overall.latency_us.p99)),
        p50_us: Spread::of(reports.iter().map(|it| it.overall.latency_us.p50)),
        per_second: Spread::of(reports.iter().map(|it| it.overall.throughput)),
        errors: reports.iter().map(|it| it.overall.errors).sum(),
    };
    let (without, with) = (side(without), side(with));
    let ratio = match without.p99_us.median > 0.0 {
        true => with.p99_us.median / without.p99_us.median,
        false => f64::INFINITY,
    };
    // Percentiles of no samples are zero, so a server that serves no requests must not pass.
    let is_serving = with.per_second.min > 0.0 && without.errors + with.errors == 0;
    let pass = ratio <= RATIO_MAX && is_serving && resident_mib <= RESIDENT_MIB_MAX;
    let (name, target) = (row.name, RATIO_MAX);
    RowResult { name, without, with, ratio, target, resident_mib, pass, held }
}

fn text(results: &[RowResult], flags: &Flags) -> String {
    let head = [
        "row",
        "p99 µs without",
        "min",
        "max",
        "with",
        "min",
        "max",
        "ratio",
        "target",
        "MiB",
        "",
        "per second without",
        "with",
        "errors",
        "held open",
        "closed by server",
    ];
    let mut cells: Vec<Vec<String>> = vec![head.map(str::to_owned).to_vec()];
    for row in results {
        let (without, with) = (&row.without, &row.with);
        let whole = |value: f64| format!("{value:.0}");
        let open = Spread::of(row.held.iter().map(|held| f64::from(held.open)));
        let closed = row.held.iter().map(|held| held.closed).max().unwrap_or(0);
        cells.push(vec![
            row.name.to_owned(),
            whole(without.p99_us.median),
            whole(without.p99_us.min),
            whole(without.p99_us.max),
            whole(with.p99_us.median),
            whole(with.p99_us.min),
            whole(with.p99_us.max),
            format!("{:.2}", row.ratio),
            format!("<= {RATIO_MAX:.1}"),
            whole(row.resident_mib),
            pass_label(row.pass).to_owned(),
            whole(without.per_second.median),
            whole(with.per_second.median),
            (without.errors + with.errors).to_string(),
            whole(open.median),
            closed.to_string(),
        ]);
    }
    format!(
        "{} normal clients, up to {} slow connections, {} rounds of without, with, with, without\n\n{}",
        flags.clients,
        flags.connections,
        flags.rounds.max(1),
        table(&cells)
    )
}
