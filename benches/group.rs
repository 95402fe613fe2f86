//! `cargo bench --bench group`: the cost of replication. Compares three nomad nodes with three etcd
//! servers, Redis with two replicas and three NATS servers. All run at once and are loaded in turn
//! by the same kind of client. `--only secure` compares a group with TLS and tokens with an open one.
//!
//! Only the ratio of the medians is meaningful; absolute numbers hold for one machine on one day.
//! `benches/peers/install.sh` installs the other systems; a missing one is reported and skipped.
//! benches/methods.md explains the rows.

#[allow(dead_code, reason = "each bench uses its own part")]
mod peers;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use peers::{
    Programs,
    etcd::Etcd,
    growth::{self, Growth},
    nats::Nats,
    nodes::Nodes,
    recovery::{Recovery, Replacement, recover},
    redis::Redis,
    round_trips::{self, RoundTrips},
    rows::{Row, RowResult, Stats, Subject, Systems, count_allocations, measure, rows},
    subdir,
};
use serde::Serialize;
use support::{
    args::{RowArgs, record_failure},
    processor::Usage,
    server::{Kind, Server},
    stats::{Comparison, pass_label, short, table},
};

const SIZES: [usize; 2] = [100, 1024];

/// Each system's guarantees for acknowledged writes and for reads.
const GUARANTEES: [(&str, &str); 5] = [
    ("nomad safe", "a majority of the replicas has it on disk; reads are linearizable"),
    ("nomad fast", "one node has it on disk; reads may be stale"),
    ("etcd", "a majority of the servers has it on disk; reads are linearizable"),
    (
        "redis",
        "the first server has it on disk, one replica has received it (WAIT 1); a failover can lose it",
    ),
    ("nats", "a majority has received it, the disk follows within two minutes; reads may be stale"),
];

/// The heading of each table, and the prefix of its rows.
const HEADINGS: [(&str, &str); 4] = [
    ("safe, next to etcd", "safe-"),
    ("fast, next to a single node", "fast-"),
    ("on a pipeline, next to Redis", "pipeline-"),
    ("with TLS and tokens, next to an open group", "secure-"),
];

/// Prints the speed table of replicated objects.
#[derive(Debug, Clone, Parser)]
#[command(name = "group")]
struct Flags {
    #[command(flatten)]
    common: RowArgs,
    /// Spread the clients over all servers of a system, one connection each, instead of using only
    /// the first (etcd: the leader).
    #[arg(long)]
    spread: bool,
    /// An older `nomad` binary. The safe and fast rows measure it instead of Redis and NATS.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
}

impl Flags {
    fn rounds(&self) -> u32 {
        self.common.rounds(3)
    }

    fn duration(&self) -> Duration {
        self.common.duration(Duration::from_secs(1))
    }

    fn keys(&self) -> u64 {
        if self.common.quick { 200 } else { 10_000 }
    }

    fn concurrencies(&self) -> &'static [usize] {
        if self.common.quick { &[1, 16] } else { &[1, 16, 64, 256] }
    }

    fn replacements(&self) -> Vec<Replacement> {
        let few =
            Replacement { objects: 1_000, is_notified: true, is_join: false, seconds_max: 2.0 };
        let objects = self.common.objects(20_000, 1_000);
        let timeout =
            Replacement { objects, is_notified: false, is_join: false, seconds_max: 60.0 };
        let objects = self.common.objects(200_000, 2_000);
        vec![
            few,
            timeout,
            Replacement { objects, is_notified: false, is_join: true, seconds_max: 20.0 },
        ]
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    rounds: u32,
    duration_ms: u128,
    cores: usize,
    spread: bool,
    missing: Vec<&'static str>,
    rows: Vec<RowResult>,
    round_trips: Vec<RoundTrips>,
    growth: Vec<Growth>,
    recoveries: Vec<Recovery>,
    failures: Vec<String>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    support::run(bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let (all, only) = (rows(flags.concurrencies()), &flags.common.only);
    let mut rows: Vec<Row> = all.into_iter().filter(|row| only.matches(&row.name)).collect();
    if flags.before.is_some() {
        rows.iter_mut().for_each(Row::compare_with_before);
    }
    let mut replacements = flags.replacements();
    replacements.retain(|replacement| only.matches(&replacement.name()));
    let [has_round_trips, has_growth] =
        [round_trips::NAME, growth::NAME].map(|it| only.matches(it));
    ensure!(
        has_round_trips || has_growth || !rows.is_empty() || !replacements.is_empty(),
        only.no_match()
    );
    let mut report = Report {
        rounds: flags.rounds(),
        duration_ms: flags.duration().as_millis(),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        spread: flags.spread,
        missing: Vec::new(),
        rows: Vec::new(),
        round_trips: Vec::new(),
        growth: Vec::new(),
        recoveries: Vec::new(),
        failures: Vec::new(),
    };
    let dir = flags.common.make_dir()?;
    if !rows.is_empty() {
        compare(&rows, &flags, dir.path(), &mut report).await?;
    }
    if has_round_trips {
        let (name, programs) = (round_trips::NAME, Programs::in_dir(&flags.common.peers));
        eprintln!("measuring {name} ...");
        match round_trips::measure(&programs, &dir.path().join(name), flags.duration()).await {
            Ok(rows) => report.round_trips = rows,
            Err(error) => record_failure(&mut report.failures, name, &error),
        }
    }
    if has_growth {
        eprintln!("measuring {} ...", growth::NAME);
        let objects = flags.common.objects(1_000_000, 10_000);
        match growth::measure(dir.path(), objects, flags.rounds(), flags.duration()).await {
            Ok(rows) => report.growth = rows,
            Err(error) => record_failure(&mut report.failures, growth::NAME, &error),
        }
    }
    for replacement in replacements {
        let name = replacement.name();
        eprintln!("measuring {name} ...");
        match recover(&dir.path().join(&name), replacement).await {
            Ok(recovery) => report.recoveries.push(recovery),
            Err(error) => record_failure(&mut report.failures, &name, &error),
        }
    }
    flags.common.print(&report, render_text, &report.failures)
}

/// Starts once each system that the rows need, and measures all rows on them.
async fn compare(rows: &[Row], flags: &Flags, dir: &Path, report: &mut Report) -> Result<()> {
    let programs = Programs::in_dir(&flags.common.peers);
    let is_needed = |subject| rows.iter().any(|row| row.needs(subject));
    let group = Nodes::start(3, dir).await.context("starting a group")?;
    let (secure, before, single, etcd, redis, nats) = Default::default();
    let mut systems =
        Systems { group, secure, before, single, etcd, redis, nats, spread: flags.spread };
    if let Some(binary) = &flags.before {
        let before = Nodes::start_binary(3, &subdir(dir, "before")?, binary).await;
        systems.before = Some(before.context("starting the older binary")?);
    }
    if is_needed(Subject::Etcd) {
        systems.etcd =
            Etcd::start(&programs, dir, Duration::ZERO).await.context("starting etcd")?;
    }
    if is_needed(Subject::Redis) {
        systems.redis = Redis::start(&programs, dir).await.context("starting redis")?;
    }
    if is_needed(Subject::Nats) {
        systems.nats = Nats::start(&programs, dir).await.context("starting nats")?;
    }
    if is_needed(Subject::Single) {
        systems.single = Some(Server::start(Kind::Node, dir).context("starting a single node")?);
    }
    if is_needed(Subject::SecureSafe) || is_needed(Subject::SecureFast) {
        let secure = Nodes::start_secure(3, &subdir(dir, "secure")?).await;
        systems.secure = Some(secure.context("starting a secure group")?);
    }
    for subject in [Subject::Etcd, Subject::Redis, Subject::Nats] {
        if is_needed(subject) && !systems.has(subject) {
            let name = subject.name();
            eprintln!("{name} is MISSING, and left out: run benches/peers/install.sh");
            report.missing.push(name);
        }
    }
    if rows.iter().any(Row::needs_keys) {
        systems.fill(&SIZES, flags.keys()).await?;
    }
    let mut run = 0;
    for row in rows {
        eprintln!("measuring {} ...", row.name);
        let (rounds, duration) = (flags.rounds(), flags.duration());
        let measured = async {
            let mut result =
                measure(row, &systems, rounds, duration, flags.keys(), &mut run).await?;
            result.cost.allocations = count_allocations(row, dir).await?;
            anyhow::Ok(result)
        };
        match measured.await {
            Ok(result) => {
                for stats in &result.stats {
                    if let Some(error) = &stats.first_error {
                        eprintln!("{}: {}: {error}", row.name, stats.subject.name());
                    }
                }
                report.rows.push(result);
            }
            Err(error) => record_failure(&mut report.failures, &row.name, &error),
        }
    }
    Ok(())
}

fn render_text(report: &Report) -> String {
    let mut text = format!(
        "{} rounds of {} ms, order alternating, {} cores, medians, clients ask {}\n",
        report.rounds,
        report.duration_ms,
        report.cores,
        if report.spread { "all servers of a system" } else { "one server of a system" },
    );
    for (name, guarantee) in GUARANTEES {
        text += &format!("  {name}: {guarantee}\n");
    }
    for name in &report.missing {
        text += &format!("  {name} is MISSING here: run benches/peers/install.sh\n");
    }
    for (heading, prefix) in HEADINGS {
        let rows: Vec<_> = report.rows.iter().filter(|row| row.name.starts_with(prefix)).collect();
        if !rows.is_empty() {
            text += &format!("\n{heading}\n\n{}", speed_table(&rows));
        }
    }
    if !report.round_trips.is_empty() {
        text += &round_trips::render(&report.round_trips);
    }
    if !report.growth.is_empty() {
        text += &growth::render(&report.growth);
    }
    if !report.recoveries.is_empty() {
        text += &format!("\na member is replaced\n\n{}", recovery_table(&report.recoveries));
    }
    for failure in &report.failures {
        text += &format!("\ndid not run: {failure}");
    }
    text.push('\n');
    text
}

fn speed_table(rows: &[&RowResult]) -> String {
    let head = [
        "row",
        "nomad/s",
        "baseline",
        "/s",
        "ratio",
        "rounds",
        "target",
        "aim",
        "",
        "to before",
        "cpu to before",
        "redis/s",
        "nats/s",
        "p50 µs",
        "of baseline",
        "p99 µs",
        "of baseline",
        "fsyncs/node",
        "/batch",
        "messages",
        "frames",
        "allocations",
        "errors",
    ];
    let mut cells: Vec<Vec<String>> =
        vec![head.into_iter().chain(Usage::HEADS).map(str::to_owned).collect()];
    cells.extend(rows.iter().map(|row| row_cells(row)));
    table(&cells)
}

fn row_cells(row: &RowResult) -> Vec<String> {
    let dash = || "-".to_owned();
    let of = |subject| row.stats.iter().find(|it| it.subject == subject);
    let show = |stats: Option<&Stats>, what: fn(&Stats) -> f64| {
        stats.map_or_else(dash, |stats| short(what(stats)))
    };
    let own = row.stats.first();
    // Without its baseline a row has no ratio, and the second system is a reference.
    let baseline = row.stats.get(1).filter(|_| row.ratio.is_some());
    let usage = own.and_then(|it| it.usage).unwrap_or_default();
    let line = [
        row.name.clone(),
        show(own, |it| it.per_second.median),
        baseline.map_or_else(dash, |it| it.subject.name().to_owned()),
        show(baseline, |it| it.per_second.median),
        row.ratio.map_or_else(dash, |ratio| format!("{ratio:.2}")),
        format!("{:.2}-{:.2}", row.ratio_spread.min, row.ratio_spread.max),
        format!("{:.2}", row.target),
        row.aim.map_or_else(dash, |aim| format!("{aim:.2}")),
        row.pass.map_or_else(dash, |pass| pass_label(pass).to_owned()),
        row.before_ratio.map_or_else(dash, Comparison::text),
        row.before_cpu_ratio.map_or_else(dash, |ratio| format!("{ratio:.2}")),
        show(of(Subject::Redis), |it| it.per_second.median),
        show(of(Subject::Nats), |it| it.per_second.median),
        show(own, |it| it.p50_us.median),
        show(baseline, |it| it.p50_us.median),
        show(own, |it| it.p99_us.median),
        show(baseline, |it| it.p99_us.median),
        format!("{:.3}", row.cost.fsyncs_per_node),
        format!("{:.3}", row.cost.fsyncs_per_batch),
        format!("{:.2}", row.cost.messages),
        format!("{:.2}", row.cost.frames),
        row.cost.allocations.map_or_else(dash, |count| format!("{count:.1}")),
        row.stats.iter().map(|it| it.errors).sum::<u64>().to_string(),
    ];
    line.into_iter().chain(usage.cells(baseline.and_then(|it| it.usage))).collect()
}

fn recovery_table(recoveries: &[Recovery]) -> String {
    let head = [
        "row",
        "seconds",
        "waiting",
        "target",
        "before/s",
        "meanwhile/s",
        "after/s",
        "share",
        "target",
        "",
        "errors",
    ];
    let mut cells: Vec<Vec<String>> = vec![head.map(str::to_owned).to_vec()];
    let mut errors = String::new();
    for recovery in recoveries {
        let name = recovery.replacement.name();
        errors.extend(recovery.first_error.iter().map(|error| format!("{name}: {error}\n")));
        cells.push(vec![
            name,
            format!("{:.1}", recovery.seconds),
            format!("{:.0}", recovery.replacement.wait_seconds()),
            format!("{:.0}", recovery.replacement.seconds_max),
            short(recovery.before.median),
            short(recovery.during.median),
            short(recovery.after.median),
            format!("{:.2}", recovery.share),
            format!("{:.2}", recovery.replacement.share_min()),
            pass_label(recovery.pass).to_owned(),
            recovery.errors.to_string(),
        ]);
    }
    table(&cells) + &errors
}
