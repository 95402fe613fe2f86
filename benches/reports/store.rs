//! The rows of one node that stores both points and polygons: its restart, its queries and its moves.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use nomad::proto::models::{GameObjectGrpc, Position};

use super::{
    city::{Point, Polygon},
    counts::{Round, Snapshot, wait_until_quiet},
    in_turn, restart,
    results::{CPU, RATE, Results, Row, cpu_times, rates},
};
use crate::{
    Flags,
    positions::{
        Kind, ZONE_PREFIX,
        fill::{fill_with, wait_until_serving},
        initial_position,
        load::{Load, Protocol, drive},
        searches::point_value,
    },
    support::{
        resident::resident,
        server::{NodeOptions, Server},
        stats::Target,
    },
};

const ZONES_ROW: &str = "zones";
const CPU_ROW: &str = "move-to-nearest";
/// The rows of a comparison with an older binary. Moves are last, since they change the store.
const RATE_ROWS: [(&str, Kind); 3] =
    [(ZONES_ROW, Kind::Zones), ("nearest", Kind::Nearest), ("move", Kind::Move)];
const POINTS_PER_POLYGON: u64 = 15;
/// 20,000 such polygons cover an eighth of the world.
const POLYGON_RADIUS: f64 = 0.015;

/// A filled node.
pub struct Store {
    pub label: &'static str,
    pub node: Server,
    pub points: u64,
    /// The anonymous resident memory before the node was filled.
    pub empty_mib: f64,
}

/// A load of one client on a store.
#[derive(Clone, Copy)]
struct Case<'a> {
    store: &'a Store,
    kind: Kind,
}

impl Store {
    async fn start(
        label: &'static str,
        binary: Option<&Path>,
        points: u64,
        dir: &Path,
    ) -> Result<Self> {
        let polygons = points / POINTS_PER_POLYGON;
        eprintln!("putting {points} points and {polygons} polygons into the node `{label}` ...");
        let binary = binary.map(Path::to_owned);
        let options = NodeOptions { binary, durability: Some("interval:1s"), ..Default::default() };
        let node = Server::start_node_with(options, dir)?;
        wait_until_serving(&node).await?;
        let empty_mib = resident(node.pid())?.anonymous;
        let point = |number| {
            let (x, y) = initial_position(number);
            let position = Some(Position { x, y, z: None });
            GameObjectGrpc { value: point_value(number).into(), position, ..Default::default() }
        };
        fill_with(node.storage()?, points, point).await?;
        let polygon = |number: u64| {
            let (x, y) = initial_position(!number);
            GameObjectGrpc {
                id: format!("{ZONE_PREFIX}{number}"),
                value: Polygon { centre: Point { x, y }, radius: POLYGON_RADIUS }.geojson().into(),
                content_type: "application/geo+json".into(),
                ..Default::default()
            }
        };
        fill_with(node.storage()?, polygons, polygon).await?;
        wait_until_quiet(&[node.pid()]).await?;
        Ok(Self { label, node, points, empty_mib })
    }
}

pub async fn measure(flags: &Flags, results: &mut Results) -> Result<()> {
    let args = &flags.common;
    let is_wanted = |name: &str| args.only.matches(name);
    let has_load = match flags.before {
        Some(_) => RATE_ROWS.iter().any(|(name, _)| is_wanted(name)),
        None => is_wanted(ZONES_ROW) || is_wanted(CPU_ROW),
    };
    if !has_load && !restart::ROWS.into_iter().any(is_wanted) {
        return Ok(());
    }
    let dir = args.make_dir()?;
    let points = args.objects(300_000, 30_000);
    ensure!(
        points >= 10_000,
        "--objects is {points}, but the rows of the store need 10000 or more"
    );
    let mut stores = vec![Store::start("nomad", None, points, dir.path()).await?];
    if let Some(binary) = &flags.before {
        stores.push(Store::start("before", Some(binary), points, dir.path()).await?);
    }
    let stores = restart::measure(flags, stores, results).await?;
    match &*stores {
        [own, before] => compare_binaries(flags, own, before, results).await,
        _ => compare_loads(flags, stores.first().context("no node")?, results).await,
    }
}

async fn compare_binaries(
    flags: &Flags,
    own: &Store,
    before: &Store,
    results: &mut Results,
) -> Result<()> {
    for (name, kind) in RATE_ROWS.into_iter().filter(|(name, _)| flags.common.only.matches(name)) {
        let cases = [own, before].map(|store| Case { store, kind });
        let [own, before] = alternate(flags, name, cases, results).await?;
        results.add_against_before(Row::new(name, RATE, rates(&own)), &rates(&before));
    }
    Ok(())
}

async fn compare_loads(flags: &Flags, store: &Store, results: &mut Results) -> Result<()> {
    if flags.common.only.matches(ZONES_ROW) {
        let cases = [Kind::Zones, Kind::Containing].map(|kind| Case { store, kind });
        let [with, without] = alternate(flags, ZONES_ROW, cases, results).await?;
        let row = Row::new(ZONES_ROW, RATE, rates(&with));
        results.rows.push(row.against("no prefix", &rates(&without), Target::AtLeast(0.9)));
    }
    if flags.common.only.matches(CPU_ROW) {
        let cases = [Kind::Move, Kind::Nearest].map(|kind| Case { store, kind });
        let [moves, queries] = alternate(flags, CPU_ROW, cases, results).await?;
        let row = Row::new(CPU_ROW, CPU, cpu_times(&moves));
        results.rows.push(row.against("nearest", &cpu_times(&queries), Target::AtMost(1.2)));
    }
    Ok(())
}

async fn alternate(
    flags: &Flags,
    row: &str,
    cases: [Case<'_>; 2],
    results: &mut Results,
) -> Result<[Vec<Round>; 2]> {
    eprintln!("measuring {row} ...");
    let args = &flags.common;
    let duration = args.duration(Duration::from_millis(500));
    let mut measured = [Vec::new(), Vec::new()];
    for round in 0..args.rounds(if flags.before.is_some() { 15 } else { 7 }) {
        for (case, rounds) in in_turn(round, cases.iter().zip(&mut measured)) {
            rounds.push(case.run(round, duration).await.with_context(|| row.to_owned())?);
        }
    }
    for (Case { store, kind }, rounds) in cases.iter().zip(&measured) {
        results.add_costs(format!("{kind:?} {}", store.label).to_lowercase(), rounds);
    }
    Ok(measured)
}

impl Case<'_> {
    async fn run(self, round: u32, duration: Duration) -> Result<Round> {
        let Self { store, kind } = self;
        let pids = [store.node.pid()];
        let load =
            Load { kind, objects: store.points, connections: 1, duration, run: round.into() };
        let before = Snapshot::take(&pids)?;
        let run = drive(Protocol::Grpc, store.node.storage()?.to_owned(), load).await?;
        wait_until_quiet(&pids).await?;
        let is_plausible = match kind {
            Kind::Nearest => run.hits == 10.0,
            _ => run.hits > 0.0,
        };
        ensure!(is_plausible, "{kind:?} has {} hits on average in `{}`", run.hits, store.label);
        let counts = Snapshot::take(&pids)?.per_operation(&before, run.done);
        Ok(Round { per_second: run.per_second, p50_us: run.p50_us, p99_us: run.p99_us, counts })
    }
}
