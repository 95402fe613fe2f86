//! `cargo bench --bench spatial`: the cost of proximity queries and moves. Compares a node with
//! Redis's geo commands and with bare tonic over an rstar R-tree. Each holds a million objects; all
//! run at once and get the same load in turn. Further rows compare a node on Earth with one on the
//! plane, and check its hits against Redis's. Filters and shapes are compared with PostGIS.
//!
//! Only the ratio of the medians is meaningful. `benches/peers/install.sh` installs both.
//! benches/methods.md explains the rows.

#[allow(dead_code, reason = "each bench uses its own part")]
mod peers;
#[allow(dead_code, reason = "each bench uses its own part")]
mod positions;
#[allow(dead_code, reason = "each bench uses its own part")]
mod support;

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use nomad_core::{
    model::object::{ObjectId, Version},
    spatial::{PlacedObject, PositionIndex},
};
use peers::{Programs, START_TIMEOUT, now};
use positions::{
    Kind, bare,
    costs::{self, Cost},
    earth::{self, EarthRow, Worlds},
    fill::{BATCH_SIZE, fill, wait_until_serving},
    geosearch::{self, Agreement},
    initial_position,
    load::{CLIENT_MAX, COOLDOWN, Load, Protocol, RunResult, drive},
    name,
    redis::RedisGeo,
    searches::{self, Searches},
};
use serde::Serialize;
use support::{
    args::{RowArgs, record_failure},
    counters::Counters,
    process::Process,
    resident::resident,
    server::{self, Server},
    stats::{Spread, pass_label, short, table},
};

/// The minimum query throughput, as a fraction of the bare baseline's.
const BARE_TARGET: f64 = 0.8;
/// Targets for a million positions: index memory, and time from start to the first served query.
const INDEX_MIB_MAX: f64 = 192.0;
const READY_SECONDS_MAX: f64 = 5.0;
/// Idle time after a restart, in which the node finishes loading and releases its startup allocations.
const QUIESCE_TIME: Duration = Duration::from_secs(10);
/// The object count that the index targets are stated for.
const TARGET_OBJECTS: u64 = 1_000_000;
/// Length of one measurement of an Earth row. It is short, so that both nodes see the same noise.
const EARTH_DURATION: Duration = Duration::from_millis(500);

/// Prints the speed table of positions.
#[derive(Debug, Clone, Parser)]
#[command(name = "spatial")]
struct Flags {
    #[command(flatten)]
    common: RowArgs,
    /// An older `nomad` binary. The Earth rows also compare the plane with it.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Run as the bare baseline with this many objects.
    #[arg(long, hide = true)]
    serve: Option<u64>,
}

impl Flags {
    fn rounds(&self) -> u32 {
        self.common.rounds(5)
    }

    fn duration(&self) -> Duration {
        self.common.duration(Duration::from_secs(2))
    }

    fn objects(&self) -> u64 {
        self.common.objects(TARGET_OBJECTS, 20_000).max(BATCH_SIZE)
    }
}

/// One comparison. `target` and `aim` are fractions of Redis's throughput.
struct Row {
    name: &'static str,
    kind: Kind,
    connections: u64,
    target: f64,
    aim: Option<f64>,
}

/// The row whose clients share one pipeline to the node.
const PIPELINE_ROW: &str = "pipeline-move-64";

const ROWS: [Row; 7] = [
    Row { name: "nearest-1", kind: Kind::Nearest, connections: 1, target: 0.35, aim: None },
    Row { name: "nearest-64", kind: Kind::Nearest, connections: 64, target: 1.0, aim: Some(1.5) },
    Row { name: "radius-1", kind: Kind::Radius, connections: 1, target: 0.6, aim: None },
    Row { name: "radius-64", kind: Kind::Radius, connections: 64, target: 1.0, aim: Some(1.5) },
    Row { name: "move-1", kind: Kind::Move, connections: 1, target: 0.8, aim: None },
    Row { name: "move-64", kind: Kind::Move, connections: 64, target: 0.6, aim: None },
    Row { name: PIPELINE_ROW, kind: Kind::Move, connections: 64, target: 0.75, aim: None },
];

/// The measurements of one system.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats {
    system: &'static str,
    per_second: Spread,
    p50_us: Spread,
    p99_us: Spread,
    hits: f64,
    client: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RowResult {
    name: &'static str,
    /// The node's throughput relative to Redis.
    ratio: f64,
    target: f64,
    aim: Option<f64>,
    /// The node's throughput relative to the bare baseline; `None` for moves.
    bare_ratio: Option<f64>,
    pass: bool,
    /// The node, Redis, then the bare baseline.
    #[serde(rename = "figures")]
    stats: Vec<Stats>,
    fsyncs_per_move: Option<f64>,
}

/// The cost of the spatial index.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct IndexResult {
    objects: u64,
    /// Memory of the index alone.
    mib: f64,
    /// Memory of a filled node minus that of an empty one, both freshly started.
    node_mib: f64,
    redis_mib: f64,
    /// Time from the restart of a killed node to its first complete query response.
    ready_seconds: f64,
    pass: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    rounds: u32,
    duration_ms: u128,
    cores: usize,
    objects: u64,
    rows: Vec<RowResult>,
    index: Option<IndexResult>,
    earth: Vec<EarthRow>,
    costs: Vec<Cost>,
    searches: Searches,
    geosearch: Option<Agreement>,
    failures: Vec<String>,
}

fn main() -> ExitCode {
    let flags = Flags::parse();
    if let Some(objects) = flags.serve {
        return match bare::serve(objects) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: the bare baseline: {error:#}");
                ExitCode::FAILURE
            }
        };
    }
    if !flags.common.should_run() {
        return ExitCode::SUCCESS;
    }
    support::run(bench(flags))
}

async fn bench(flags: Flags) -> Result<()> {
    let only = &flags.common.only;
    let rows: Vec<_> = ROWS.iter().filter(|row| only.matches(row.name)).collect();
    let earth_rows: Vec<_> = earth::ROWS.into_iter().filter(|row| only.matches(row.0)).collect();
    let cost_rows: Vec<_> = costs::ROWS.into_iter().filter(|row| only.matches(row.name)).collect();
    let is_index_wanted = only.matches("index");
    let is_plane_wanted = !rows.is_empty() || is_index_wanted;
    let is_check_wanted = only.matches(geosearch::NAME);
    let is_any_wanted = is_plane_wanted || !earth_rows.is_empty() || is_check_wanted;
    ensure!(is_any_wanted || !cost_rows.is_empty() || searches::is_wanted(only), only.no_match());
    let dir = flags.common.make_dir()?;
    let mut report = Report {
        rounds: flags.rounds(),
        duration_ms: flags.duration().as_millis(),
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        objects: flags.objects(),
        rows: Vec::new(),
        index: None,
        earth: Vec::new(),
        costs: Vec::new(),
        searches: Searches::default(),
        geosearch: None,
        failures: Vec::new(),
    };
    if is_plane_wanted {
        let (mut systems, index) = Systems::start(&flags, dir.path()).await?;
        report.index = is_index_wanted.then_some(index);
        for row in rows {
            eprintln!("measuring {} ...", row.name);
            match systems.measure(row, &flags).await {
                Ok(result) => report.rows.push(result),
                Err(error) => record_failure(&mut report.failures, row.name, &error),
            }
        }
    }
    if !earth_rows.is_empty() {
        let mut worlds =
            Worlds::start(dir.path(), flags.objects(), flags.before.as_deref()).await?;
        let (rounds, duration) = (flags.common.rounds(7), flags.common.duration(EARTH_DURATION));
        for row in earth_rows {
            eprintln!("measuring {} ...", row.0);
            match worlds.measure(row, rounds, duration).await {
                Ok(result) => report.earth.push(result),
                Err(error) => record_failure(&mut report.failures, row.0, &error),
            }
        }
    }
    for row in cost_rows {
        eprintln!("measuring {} ...", row.name);
        match row.measure(dir.path(), flags.rounds(), flags.duration()).await {
            Ok(cost) => report.costs.push(cost),
            Err(error) => record_failure(&mut report.failures, row.name, &error),
        }
    }
    if let Err(error) = report.searches.measure(&flags.common, flags.objects(), dir.path()).await {
        record_failure(&mut report.failures, "filters and shapes", &error);
    }
    if is_check_wanted {
        eprintln!("comparing hits with redis ...");
        match geosearch::check(&Programs::in_dir(&flags.common.peers), dir.path()).await {
            Ok(agreement) => report.geosearch = Some(agreement),
            Err(error) => record_failure(&mut report.failures, geosearch::NAME, &error),
        }
    }
    flags.common.print(&report, text, &report.failures)
}

/// All running systems.
struct Systems {
    node: Server,
    redis: RedisGeo,
    _bare: Process,
    bare_address: String,
    run: u64,
}

impl Systems {
    /// Starts and fills the systems, measuring the cost of the node's index on the way.
    async fn start(flags: &Flags, dir: &Path) -> Result<(Self, IndexResult)> {
        let objects = flags.objects();
        let mib = index_mib(objects)?;
        eprintln!("putting {objects} objects into redis ...");
        let redis = RedisGeo::start(&Programs::in_dir(&flags.common.peers), dir, objects).await?;
        let mut command = Command::new(env::current_exe()?);
        command.args(["--serve", &objects.to_string()]);
        let mut bare = Process::start("the bare baseline", command)?;
        let bare_address = bare.wait_for(START_TIMEOUT, |line| Some(line.to_owned()))?;

        eprintln!("putting {objects} objects into a node ...");
        let node = Server::start(server::Kind::Node, dir)?;
        wait_until_serving(&node).await?;
        let empty = resident(node.pid())?;
        fill(node.storage()?, objects, initial_position).await?;
        let begin = now();
        let node = node.restart()?;
        wait_until_serving(&node).await?;
        let ready_seconds = begin.elapsed().as_secs_f64();
        if !flags.common.quick {
            tokio::time::sleep(QUIESCE_TIME).await;
        }
        let node_mib = resident(node.pid())?.total - empty.total;
        let is_full_size = objects >= TARGET_OBJECTS;
        let index = IndexResult {
            objects,
            mib,
            node_mib,
            redis_mib: resident(redis.pid())?.total,
            ready_seconds,
            pass: is_full_size && mib <= INDEX_MIB_MAX && ready_seconds <= READY_SECONDS_MAX,
        };
        Ok((Self { node, redis, _bare: bare, bare_address, run: 0 }, index))
    }

    /// Measures all systems of a row in turn, reversing the order each round.
    async fn measure(&mut self, row: &Row, flags: &Flags) -> Result<RowResult> {
        let protocol = if row.name == PIPELINE_ROW { Protocol::Pipeline } else { Protocol::Grpc };
        let mut systems = vec![
            ("node", protocol, self.node.storage()?.to_owned()),
            ("redis", Protocol::Resp, self.redis.address().to_owned()),
        ];
        if row.kind != Kind::Move {
            systems.push(("tonic+rstar", Protocol::Grpc, self.bare_address.clone()));
        }
        let mut runs = vec![Vec::new(); systems.len()];
        let mut counted = Counters::default();
        for round in 0..flags.rounds() {
            let mut turn: Vec<_> = systems.iter().zip(&mut runs).collect();
            if round % 2 == 1 {
                turn.reverse();
            }
            for ((name, protocol, address), runs) in turn {
                tokio::time::sleep(COOLDOWN).await;
                self.run += 1;
                let load = Load {
                    kind: row.kind,
                    objects: flags.objects(),
                    connections: row.connections,
                    duration: flags.duration(),
                    run: self.run,
                };
                let before = self.node.counters().await?.context("the node has no counters")?;
                let done = drive(*protocol, address.clone(), load).await;
                runs.push(done.with_context(|| (*name).to_owned())?);
                let added =
                    self.node.counters().await?.context("the node has no counters")?.since(before);
                counted.fsyncs += added.fsyncs;
                counted.writes += added.writes;
            }
        }
        let stats: Vec<_> =
            systems.iter().zip(&runs).map(|((name, ..), runs)| Stats::of(name, runs)).collect();
        row.result(stats, counted)
    }
}

/// Returns the memory of a position index of `objects` entries.
fn index_mib(objects: u64) -> Result<f64> {
    let before = resident(std::process::id())?.anonymous;
    let positioned = (0..objects).filter_map(|number| {
        let ((x, y), version) = (initial_position(number), Version { time: number, node: 1 });
        let (at, z, expires_at) = (nomad_core::world::Position { x, y }, None, None);
        let id = ObjectId::parse(&name(number)).ok()?;
        Some(PlacedObject { id, at, z, moved: version, version, expires_at })
    });
    let index = PositionIndex::load(positioned);
    let after = resident(std::process::id())?.anonymous;
    ensure!(index.len() as u64 == objects, "the index has {} objects", index.len());
    Ok(after - before)
}

impl Stats {
    fn of(system: &'static str, runs: &[RunResult]) -> Self {
        let of = |what: fn(&RunResult) -> f64| Spread::of(runs.iter().map(what));
        Self {
            system,
            per_second: of(|run| run.per_second),
            p50_us: of(|run| run.p50_us),
            p99_us: of(|run| run.p99_us),
            hits: of(|run| run.hits).median,
            client: of(|run| run.client).max,
        }
    }
}

impl Row {
    fn result(&self, stats: Vec<Stats>, counted: Counters) -> Result<RowResult> {
        let [node, redis, bare @ ..] = &*stats else { anyhow::bail!("fewer than two systems") };
        for other in &stats {
            let (system, hits) = (other.system, other.hits);
            let is_same = (hits - node.hits).abs() <= 0.05 * node.hits && hits > 0.0;
            ensure!(is_same, "{system} has found {hits:.1} objects, a node {:.1}", node.hits);
            let client = other.client;
            ensure!(
                client < CLIENT_MAX,
                "the load generator was the bottleneck: {client:.2} cores, {system}"
            );
        }
        let speed = node.per_second.median;
        let ratio = speed / redis.per_second.median;
        let bare_ratio = bare.first().map(|bare| speed / bare.per_second.median);
        let fsyncs_per_move = match self.kind {
            Kind::Move => {
                Some(counted.fsyncs_per_write().context("the node has counted no write")?)
            }
            _ => None,
        };
        Ok(RowResult {
            name: self.name,
            ratio,
            target: self.target,
            aim: self.aim,
            bare_ratio,
            pass: ratio >= self.target && bare_ratio.is_none_or(|ratio| ratio >= BARE_TARGET),
            stats,
            fsyncs_per_move,
        })
    }
}

fn text(report: &Report) -> String {
    let mut text = format!(
        "{} objects, {} rounds of {} ms, order alternating, {} cores, medians; a move is on disk when it is acknowledged\n\n",
        report.objects, report.rounds, report.duration_ms, report.cores
    );
    let head = [
        "row",
        "node/s",
        "redis/s",
        "ratio",
        "target",
        "aim",
        "tonic+rstar/s",
        "ratio",
        "target",
        "",
        "hits",
        "p50 µs",
        "of redis",
        "p99 µs",
        "of redis",
        "fsyncs/move",
        "client",
    ];
    let mut cells: Vec<Vec<String>> = vec![head.map(str::to_owned).to_vec()];
    cells.extend(report.rows.iter().map(row_cells));
    if !report.rows.is_empty() {
        text += &table(&cells);
    }
    if let Some(index) = &report.index {
        let is_full_size = index.objects >= TARGET_OBJECTS;
        text += &format!(
            "\nindex: the positions of {} objects take {:.0} MiB (target {INDEX_MIB_MAX}); a filled \
             node uses {:.0} more than an empty one, redis {:.0} in all; a killed node serves \
             queries {:.1} s after its restart (target {READY_SECONDS_MAX}): {}\n",
            index.objects,
            index.mib,
            index.node_mib,
            index.redis_mib,
            index.ready_seconds,
            if is_full_size { pass_label(index.pass) } else { "too few objects to judge" }
        );
    }
    text += &earth::text(&report.earth);
    text += &costs::text(&report.costs);
    text += &report.searches.text();
    if let Some(agreement) = &report.geosearch {
        text += &format!("\n{}: {agreement}: pass\n", geosearch::NAME);
    }
    for failure in &report.failures {
        text += &format!("\ndid not run: {failure}\n");
    }
    text
}

fn row_cells(row: &RowResult) -> Vec<String> {
    let dash = || "-".to_owned();
    let ratio = |ratio: Option<f64>| ratio.map_or_else(dash, |ratio| format!("{ratio:.2}"));
    let of = |index: usize, what: fn(&Stats) -> f64| {
        row.stats.get(index).map_or_else(dash, |stats| short(what(stats)))
    };
    let client = row.stats.iter().map(|stats| stats.client).fold(0.0, f64::max);
    vec![
        row.name.to_owned(),
        of(0, |it| it.per_second.median),
        of(1, |it| it.per_second.median),
        ratio(Some(row.ratio)),
        ratio(Some(row.target)),
        ratio(row.aim),
        of(2, |it| it.per_second.median),
        ratio(row.bare_ratio),
        ratio(row.bare_ratio.map(|_| BARE_TARGET)),
        pass_label(row.pass).to_owned(),
        of(0, |it| it.hits),
        of(0, |it| it.p50_us.median),
        of(1, |it| it.p50_us.median),
        of(0, |it| it.p99_us.median),
        of(1, |it| it.p99_us.median),
        row.fsyncs_per_move.map_or_else(dash, |count| format!("{count:.3}")),
        format!("{client:.2}"),
    ]
}
