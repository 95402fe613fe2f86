//! `cargo bench --bench network`: the cost of crossing groups. Measures creates, remote reads and
//! remote writes in networks of 1, 3 and 9 groups of three, and what the groups gain. The network of one group is the
//! baseline. benches/methods.md explains the rows.

mod capacity;
#[allow(dead_code, reason = "each bench uses its own part")]
mod peers;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{fs, path::Path, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use capacity::{
    Capacity, Comparisons, Scale,
    scale_out::{self, ScaleOut},
};
use clap::Parser;
use peers::{
    load::{self, Client as _, Kind, Plan, Request},
    network::{GROUP_SIZE, start, wait_until_drained},
    nodes::{Mode, NodeClient, Nodes},
    subdir,
};
use serde::Serialize;
use support::{
    args::{RowArgs, record_failure},
    processor::Meter,
    stats::{Spread, pass_label, short, table},
};

/// The networks' numbers of groups. The first is the baseline.
const GROUPS: [usize; 3] = [1, 3, 9];
const VALUE_BYTES: usize = 100;
const CLIENTS: usize = 16;
/// Creates run this many times as long as other rows, so that the wait for the end of their
/// publication is a small part of the measurement.
const CREATE_DURATION_FACTOR: u32 = 3;
/// CPU time is counted in ticks of 10 ms, and the routed rows divide it among the nodes.
const ROUTED_DURATION_FACTOR: u32 = 3;
/// Target for the CPU time of a safe create in three groups, relative to one group, with equally many clients per group.
const CREATE_CPU_RATIO_MAX: f64 = 3.0;
const CREATE_ROW: &str = "safe-create-16-per-group";

/// Prints the cost of requests in networks of several groups.
#[derive(Debug, Clone, Parser)]
#[command(name = "network")]
struct Flags {
    #[command(flatten)]
    common: RowArgs,
}

impl Flags {
    fn rounds(&self) -> u32 {
        self.common.rounds(5)
    }

    fn duration(&self) -> Duration {
        self.common.duration(Duration::from_secs(1))
    }

    fn keys(&self) -> u64 {
        self.common.objects(1_000, 200).max(1)
    }
}

struct Row {
    name: String,
    kind: Kind,
    mode: Mode,
    clients: usize,
    /// Whether each group gets that many clients.
    is_per_group: bool,
}

/// Creates come last, so that the other rows see the same number of objects in every network.
fn rows() -> Vec<Row> {
    let loads = [
        (Kind::Get, "read", 1),
        (Kind::Get, "read", CLIENTS),
        (Kind::Update, "write", 1),
        (Kind::Update, "write", CLIENTS),
        (Kind::Create, "create", 1),
        (Kind::Create, "create", CLIENTS),
        (Kind::Create, "create", 4 * CLIENTS),
    ];
    let in_both_modes = |(kind, operation, clients)| {
        [(Mode::Safe, "safe"), (Mode::Fast, "fast")].map(|(mode, label)| Row {
            name: format!("{label}-{operation}-{clients}"),
            kind,
            mode,
            clients,
            is_per_group: false,
        })
    };
    let per_group = Row {
        name: CREATE_ROW.to_owned(),
        kind: Kind::Create,
        mode: Mode::Safe,
        clients: CLIENTS,
        is_per_group: true,
    };
    loads.into_iter().flat_map(in_both_modes).chain([per_group]).collect()
}

/// The cost of one row in one network.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
struct Cost {
    per_second: f64,
    p50_us: f64,
    p99_us: f64,
    /// CPU time of all nodes, per request.
    cpu_us: f64,
    /// Loopback traffic, per request.
    bytes: f64,
    errors: u64,
}

impl Cost {
    /// The medians of several rounds, and the sum of their errors.
    fn median(rounds: &[Cost]) -> Cost {
        let of = |part: fn(&Cost) -> f64| Spread::of(rounds.iter().map(part)).median;
        Cost {
            per_second: of(|it| it.per_second),
            p50_us: of(|it| it.p50_us),
            p99_us: of(|it| it.p99_us),
            cpu_us: of(|it| it.cpu_us),
            bytes: of(|it| it.bytes),
            errors: rounds.iter().map(|it| it.errors).sum(),
        }
    }
}

#[derive(Debug, Serialize)]
struct RowResult {
    name: String,
    groups: usize,
    #[serde(flatten)]
    cost: Cost,
}

#[derive(Debug, Serialize)]
struct Target {
    name: String,
    ratio: f64,
    max: f64,
    pass: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    rounds: u32,
    duration_ms: u128,
    cores: usize,
    rows: Vec<RowResult>,
    targets: Vec<Target>,
    capacity: Vec<Capacity>,
    comparisons: Comparisons,
    scale_out: Option<ScaleOut>,
    failures: Vec<String>,
}

impl Report {
    fn cost(&self, name: &str, groups: usize) -> Option<Cost> {
        self.rows.iter().find(|row| row.name == name && row.groups == groups).map(|row| row.cost)
    }
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    support::run(bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let only = &flags.common.only;
    let rows: Vec<_> = rows().into_iter().filter(|row| only.matches(&row.name)).collect();
    let is_routed = |row: &str, groups: usize| only.matches(&format!("{row}-{groups}"));
    let has_routed = |groups: &usize| capacity::ROWS.iter().any(|row| is_routed(row, *groups));
    let has_capacity = GROUPS.iter().any(has_routed);
    let has_other =
        capacity::COMPARISONS.iter().chain(&[scale_out::NAME]).any(|it| only.matches(it));
    ensure!(!rows.is_empty() || has_capacity || has_other, only.no_match());
    let mut report = Report {
        rounds: flags.rounds(),
        duration_ms: flags.duration().as_millis(),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        rows: Vec::new(),
        targets: Vec::new(),
        capacity: Vec::new(),
        comparisons: Comparisons::default(),
        scale_out: None,
        failures: Vec::new(),
    };
    let dir = flags.common.make_dir()?;
    for groups in GROUPS.into_iter().filter(|_| !rows.is_empty()) {
        let name = format!("groups-{groups}");
        let dir = subdir(dir.path(), &name)?;
        if let Err(error) = measure_network(groups, &rows, &flags, &dir, &mut report.rows).await {
            record_failure(&mut report.failures, &name, &error);
        }
    }
    let scale = Scale {
        objects: flags.common.objects(100_000, 10_000),
        rounds: flags.rounds(),
        duration: ROUTED_DURATION_FACTOR * flags.duration(),
    };
    for groups in GROUPS.into_iter().filter(has_routed) {
        let name = format!("routed-{groups}");
        let dir = subdir(dir.path(), &name)?;
        match capacity::measure(groups, &dir, scale, |row| is_routed(row, groups)).await {
            Ok(rows) => report.capacity.extend(rows),
            Err(error) => record_failure(&mut report.failures, &name, &error),
        }
    }
    for name in capacity::COMPARISONS.into_iter().filter(|name| only.matches(name)) {
        let dir = subdir(dir.path(), name)?;
        if let Err(error) = capacity::compare(name, &dir, scale, &mut report.comparisons).await {
            record_failure(&mut report.failures, name, &error);
        }
    }
    if only.matches(scale_out::NAME) {
        match scale_out::measure(&subdir(dir.path(), scale_out::NAME)?, scale.objects).await {
            Ok(result) => report.scale_out = Some(result),
            Err(error) => record_failure(&mut report.failures, scale_out::NAME, &error),
        }
    }
    report.rows.sort_by_key(|result| rows.iter().position(|row| row.name == result.name));
    report.targets = targets(&report);
    flags.common.print(&report, render_text, &report.failures)
}

/// Starts a network, measures all rows in it, and stops it.
async fn measure_network(
    groups: usize,
    rows: &[Row],
    flags: &Flags,
    dir: &Path,
    results: &mut Vec<RowResult>,
) -> Result<()> {
    let network = start(groups, Nodes::empty(GROUP_SIZE, dir)?).await?;
    // The first node's group is the home of the objects that the last node reads and writes.
    let remote = &network.nodes.last().context("no node")?.storage;
    let connect =
        |count, mode| NodeClient::connect([remote.as_str()].into_iter(), count, Some(mode));
    let writers = network.clients(CLIENTS, Mode::Safe, false).await?;
    load::fill(writers, VALUE_BYTES, flags.keys()).await.context("creating the objects")?;
    for mut client in connect(1, Mode::Safe).await? {
        for key in (0..flags.keys()).map(|index| load::key(VALUE_BYTES, index)) {
            let request = Request::new(Kind::Get, key, Bytes::new());
            client.call(request).await.context("looking up the objects")?;
        }
    }
    wait_until_drained(&network).await?;

    let mut run = 0;
    for row in rows {
        eprintln!("measuring {} ...", row.name);
        let mut rounds = Vec::new();
        for _ in 0..flags.rounds() {
            run += 1;
            let (clients, factor) = match row.kind {
                Kind::Create => {
                    let count = row.clients * if row.is_per_group { groups } else { 1 };
                    (network.clients(count, row.mode, true).await?, CREATE_DURATION_FACTOR)
                }
                Kind::Get | Kind::Update | Kind::Increment | Kind::Transaction => {
                    (connect(row.clients, row.mode).await?, 1)
                }
            };
            let plan = Plan {
                kind: row.kind,
                size_bytes: VALUE_BYTES,
                keys: flags.keys(),
                duration: flags.duration() * factor,
                warmup: flags.duration() / 10,
                run,
            };
            rounds.push(measure(&network, clients, &plan).await.context(row.name.clone())?);
        }
        results.push(RowResult { name: row.name.clone(), groups, cost: Cost::median(&rounds) });
    }
    Ok(())
}

/// Runs one round. Its CPU time and bytes include the replication and publication that follow it.
async fn measure(network: &Nodes, clients: Vec<NodeClient>, plan: &Plan) -> Result<Cost> {
    let (meter, bytes_before) = (Meter::begin(network.pids())?, loopback_bytes()?);
    let (run, _clients) = load::drive(clients, plan).await?;
    let scraped_bytes = match plan.kind {
        Kind::Get => 0,
        Kind::Create | Kind::Update | Kind::Increment | Kind::Transaction => {
            wait_until_drained(network).await?
        }
    };
    let bytes = loopback_bytes()?.saturating_sub(bytes_before + scraped_bytes);
    let usage = meter.end(run.done as f64)?;
    if let Some(error) = &run.first_error {
        eprintln!("{} requests failed, the first with: {error}", run.errors);
    }
    ensure!(run.done > 0, "no request succeeded");
    Ok(Cost {
        per_second: run.per_second,
        p50_us: run.p50_us,
        p99_us: run.p99_us,
        cpu_us: usage.server_us,
        bytes: bytes as f64 / run.done as f64,
        errors: run.errors,
    })
}

/// All bytes sent over this machine's loopback interface so far, with their IP headers.
fn loopback_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/net/dev")?;
    let counts = text.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    let bytes = counts.and_then(|counts| counts.split_whitespace().next());
    Ok(bytes.context("/proc/net/dev has no interface lo")?.parse()?)
}

/// Returns the targets whose rows were measured. A row with a failed request does not pass.
fn targets(report: &Report) -> Vec<Target> {
    let target = |name, own: Option<Cost>, other: Option<Cost>, part: fn(Cost) -> f64, max| {
        let (own, other) = (own?, other?);
        let ratio = part(own) / part(other);
        Some(Target { name, ratio, max, pass: ratio <= max && own.errors + other.errors == 0 })
    };
    let create = |groups| report.cost(CREATE_ROW, groups);
    let name = "cpu of a safe create, 3 groups / 1".to_owned();
    let mut targets =
        vec![target(name, create(3), create(1), |it| it.cpu_us, CREATE_CPU_RATIO_MAX)];
    for groups in GROUPS.into_iter().skip(1) {
        for operation in ["read", "write"] {
            let cost = |mode| report.cost(&format!("{mode}-{operation}-1"), groups);
            let name = format!("p50 of a remote {operation}, fast / safe, {groups} groups");
            targets.push(target(name, cost("fast"), cost("safe"), |it| it.p50_us, 1.0));
        }
    }
    targets.into_iter().flatten().collect()
}

fn render_text(report: &Report) -> String {
    let mut text = format!(
        "{} rounds of {} ms, {} cores, medians; ratios are to the baseline, a network of one group\n\n",
        report.rounds, report.duration_ms, report.cores,
    );
    let head = [
        "row", "groups", "/s", "ratio", "cpu µs", "ratio", "bytes", "ratio", "p50 µs", "p99 µs",
        "errors",
    ];
    let mut cells = vec![head.map(str::to_owned).to_vec()];
    cells.extend(report.rows.iter().map(|row| row_cells(row, report.cost(&row.name, 1))));
    text += &table(&cells);
    if !report.targets.is_empty() {
        let mut cells = vec![["target", "ratio", "at most", ""].map(str::to_owned).to_vec()];
        cells.extend(report.targets.iter().map(|Target { name, ratio, max, pass }| {
            let verdict = pass_label(*pass).to_owned();
            vec![name.clone(), format!("{ratio:.2}"), format!("{max:.2}"), verdict]
        }));
        text += &format!("\n{}", table(&cells));
    }
    if !report.capacity.is_empty() {
        text += &capacity::render(&report.capacity);
    }
    text += &report.comparisons.render();
    text.extend(report.scale_out.as_ref().map(scale_out::render));
    for failure in &report.failures {
        text += &format!("\ndid not run: {failure}\n");
    }
    text
}

fn row_cells(row: &RowResult, baseline: Option<Cost>) -> Vec<String> {
    let mut cells = vec![row.name.clone(), row.groups.to_string()];
    let parts: [fn(Cost) -> f64; 3] = [|it| it.per_second, |it| it.cpu_us, |it| it.bytes];
    for part in parts {
        let ratio = baseline.map(|baseline| format!("{:.2}", part(row.cost) / part(baseline)));
        cells.extend([short(part(row.cost)), ratio.unwrap_or_else(|| "-".to_owned())]);
    }
    cells.extend([short(row.cost.p50_us), short(row.cost.p99_us), row.cost.errors.to_string()]);
    cells
}
