//! Rows of filters and shapes: beside PostGIS, with ten times the shapes, and beside a filter that matches nothing.

use std::{f64::consts::TAU, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use nomad::proto::{
    models::{GameObjectGrpc, Position},
    spatial::{Filter, NearbyRequest, spatial_service_client::SpatialServiceClient},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde::Serialize;
use serde_json::json;

use super::{
    Kind,
    fill::{fill_with, wait_until_serving},
    grpc::GrpcClient,
    initial_position,
    load::{COOLDOWN, Load, Protocol, RunResult, drive},
    name,
    postgis::{Postgis, PostgresClient},
};
use crate::{
    peers::{Programs, retry_until_ok},
    support::{
        args::{RowArgs, RowFilter},
        resident::resident,
        server::{self, Server},
        stats::{Spread, Target, short, table},
    },
};

const FILTER_ROWS: [(&str, u8, u64); 4] =
    [("where-50-1", 50, 1), ("where-50-64", 50, 64), ("where-2-1", 2, 1), ("where-2-64", 2, 64)];
const NO_MATCH_ROW: &str = "where-none";
const SHAPE_ROWS: [(&str, u64); 2] = [("shapes-1", 1), ("shapes-64", 64)];
const GROWTH_ROW: &str = "shapes-growth";
/// The node's throughput, as a multiple of that of PostGIS.
const POSTGIS_TARGET: Target = Target::AtLeast(2.0);
/// The clients of the rows that have no number in their name.
const CLIENTS: u64 = 16;
/// A page that has examined this many objects must have ended with a cursor.
const PAGE_CANDIDATES_MAX: u64 = 50_000;
/// Before a row, both systems must find as many objects for each of this many queries.
const COMPARED_QUERIES: u64 = 500;

#[derive(Debug, Serialize)]
struct Row {
    name: &'static str,
    measure: &'static str,
    value: Spread,
    /// What the baseline is.
    against: &'static str,
    baseline: Spread,
    target: Target,
    hits: f64,
}

#[derive(Debug, Default, Serialize)]
pub struct Searches(Vec<Row>);

/// The protocol and the address of a system.
type System<'a> = (Protocol, &'a str);

fn wants_filters(only: &RowFilter) -> bool {
    only.matches(NO_MATCH_ROW) || FILTER_ROWS.iter().any(|row| only.matches(row.0))
}

fn wants_shapes(only: &RowFilter) -> bool {
    only.matches(GROWTH_ROW) || SHAPE_ROWS.iter().any(|row| only.matches(row.0))
}

pub fn is_wanted(only: &RowFilter) -> bool {
    wants_filters(only) || wants_shapes(only)
}

/// Returns the value of a point. Its `grade`, from 0 to 99, is independent of its position.
pub fn point_value(number: u64) -> String {
    let grade = number % 100;
    format!(
        r#"{{"kind":"van","driver":"driver {number}","load":{{"kg":{},"fragile":false}},"grade":{grade}}}"#,
        number % 900
    )
}

/// Returns a closed ring of 4 to 32 vertices. Radii span two orders of magnitude, and a few cover much of the world.
fn ring(number: u64) -> Vec<[f64; 2]> {
    let (mut rng, (x, y)) = (SmallRng::seed_from_u64(!number), initial_position(number));
    let radius =
        if number.is_multiple_of(10_000) { 2.0 } else { 10_f64.powf(rng.random_range(-3.0..-1.0)) };
    let vertices = rng.random_range(4..=32_u8);
    let vertex = |index| {
        let (angle, distance) =
            (TAU * f64::from(index) / f64::from(vertices), radius * rng.random_range(0.6..1.0));
        [x + distance * angle.cos(), y + distance * angle.sin()]
    };
    let mut ring: Vec<_> = (0..vertices).map(vertex).collect();
    ring.extend(ring.first().copied());
    ring
}

async fn empty_node(dir: &Path) -> Result<Server> {
    let node = Server::start(server::Kind::Node, dir)?;
    wait_until_serving(&node).await?;
    Ok(node)
}

/// Starts a node with shapes, and returns it with its memory while it was empty.
async fn node_with_shapes(dir: &Path, count: u64) -> Result<(Server, f64)> {
    let node = empty_node(dir).await?;
    let empty_mib = resident(node.pid())?.anonymous;
    let shape = |number| GameObjectGrpc {
        value: json!({ "type": "Polygon", "coordinates": [ring(number)] }).to_string().into(),
        content_type: "application/geo+json".into(),
        ..Default::default()
    };
    fill_with(node.storage()?, count, shape).await?;
    // The memory that the writes took is not that of the shapes.
    let node = node.restart()?;
    let query = super::Query::Containing((1.0, 1.0));
    retry_until_ok("the shapes", async || {
        GrpcClient::connect(node.storage()?).await?.ask(query).await
    })
    .await?;
    Ok((node, empty_mib))
}

/// Requests all pages of a filter that matches nothing, and returns their number.
async fn page_through_nothing(address: &str) -> Result<u64> {
    let mut client = SpatialServiceClient::connect(format!("http://{address}")).await?;
    let (mut cursor, mut pages) = (String::new(), 0);
    while pages == 0 || !cursor.is_empty() {
        let filter = Some(Filter { r#where: "grade < 0".into(), cursor, ..Filter::default() });
        let request = NearbyRequest { x: 5.0, y: 5.0, limit: 10, filter, ..Default::default() };
        let page = client.nearby(request).await?.into_inner();
        ensure!(page.items.is_empty(), "a filter that matches nothing has hits");
        (cursor, pages) = (page.next, pages + 1);
    }
    Ok(pages)
}

/// Runs the rounds of two loads in alternating order. A load is given its side, 0 or 1.
async fn alternate(
    args: &RowArgs,
    load: Load,
    run: impl AsyncFn(usize, Load) -> Result<RunResult>,
) -> Result<[Vec<RunResult>; 2]> {
    let (mut own, mut other) = (Vec::new(), Vec::new());
    for round in 0..args.rounds(5) {
        let mut turn = [(0, &mut own), (1, &mut other)];
        turn.rotate_left(round as usize % 2);
        for (side, runs) in turn {
            tokio::time::sleep(COOLDOWN).await;
            runs.push(
                run(side, Load { run: load.connections * 1_000 + u64::from(round), ..load })
                    .await?,
            );
        }
    }
    Ok([own, other])
}

async fn alternate_systems(
    args: &RowArgs,
    load: Load,
    [own, other]: [System<'_>; 2],
) -> Result<[Vec<RunResult>; 2]> {
    let run = async |side, load| {
        let (protocol, address) = if side == 0 { own } else { other };
        drive(protocol, address.to_owned(), load).await
    };
    alternate(args, load, run).await
}

fn load(args: &RowArgs, kind: Kind, objects: u64, connections: u64) -> Load {
    Load { kind, objects, connections, duration: args.duration(Duration::from_secs(2)), run: 0 }
}

impl Row {
    fn of(
        (name, against, target): (&'static str, &'static str, Target),
        (measure, read): (&'static str, fn(&RunResult) -> f64),
        [own, other]: &[Vec<RunResult>; 2],
    ) -> Self {
        let (value, baseline) =
            (Spread::of(own.iter().map(read)), Spread::of(other.iter().map(read)));
        Self {
            name,
            measure,
            value,
            against,
            baseline,
            target,
            hits: Spread::of(own.iter().map(|it| it.hits)).median,
        }
    }
}

impl Searches {
    pub async fn measure(&mut self, args: &RowArgs, objects: u64, dir: &Path) -> Result<()> {
        if !is_wanted(&args.only) {
            return Ok(());
        }
        let postgis = Postgis::start(&Programs::in_dir(&args.peers), dir).await?;
        if wants_filters(&args.only) {
            self.measure_filters(args, &postgis, objects, dir).await?;
        }
        if wants_shapes(&args.only) {
            self.measure_shapes(args, &postgis, objects / 10, dir).await?;
        }
        Ok(())
    }

    async fn measure_filters(
        &mut self,
        args: &RowArgs,
        postgis: &Postgis,
        objects: u64,
        dir: &Path,
    ) -> Result<()> {
        eprintln!("putting {objects} points with values into PostGIS and a node ...");
        let row = |number| {
            let (x, y) = initial_position(number);
            [name(number), format!("POINT({x} {y})"), point_value(number)]
        };
        postgis.fill("points", (0..objects).map(row)).await?;
        let node = empty_node(dir).await?;
        let point = |number| {
            let (x, y) = initial_position(number);
            GameObjectGrpc {
                value: point_value(number).into(),
                position: Some(Position { x, y, z: None }),
                ..Default::default()
            }
        };
        let address = node.storage()?;
        fill_with(address, objects, point).await?;
        // Reads every value once, as PostGIS has when it built its table.
        let pages = page_through_nothing(address).await?;
        ensure!(
            pages * PAGE_CANDIDATES_MAX >= objects,
            "{pages} pages have examined {objects} objects"
        );
        eprintln!("a filter that matches nothing has {pages} pages");
        for (name, percent, clients) in
            FILTER_ROWS.into_iter().filter(|row| args.only.matches(row.0))
        {
            self.compare(
                args,
                name,
                load(args, Kind::Matching(percent), objects, clients),
                address,
                postgis,
            )
            .await?;
        }
        if args.only.matches(NO_MATCH_ROW) {
            eprintln!("measuring {NO_MATCH_ROW} ...");
            let run = async |side, load| {
                let page_forever = async {
                    loop {
                        page_through_nothing(address).await?;
                    }
                };
                tokio::select! {
                    done = drive(Protocol::Grpc, address.to_owned(), load) => done,
                    failed = page_forever, if side == 0 => failed,
                }
            };
            let runs = alternate(args, load(args, Kind::Nearest, objects, CLIENTS), run).await?;
            self.0.push(Row::of(
                (NO_MATCH_ROW, "without it", Target::AtMost(2.0)),
                ("others' p99 µs", |it| it.p99_us),
                &runs,
            ));
        }
        Ok(())
    }

    async fn measure_shapes(
        &mut self,
        args: &RowArgs,
        postgis: &Postgis,
        shapes: u64,
        dir: &Path,
    ) -> Result<()> {
        eprintln!("putting {shapes} shapes into PostGIS and a node ...");
        let row = |number| {
            let vertices: Vec<_> = ring(number).iter().map(|[x, y]| format!("{x} {y}")).collect();
            [name(number), format!("POLYGON(({}))", vertices.join(",")), "{}".into()]
        };
        postgis.fill("shapes", (0..shapes).map(row)).await?;
        let (node, empty_mib) = node_with_shapes(dir, shapes).await?;
        for (name, clients) in SHAPE_ROWS.into_iter().filter(|row| args.only.matches(row.0)) {
            self.compare(
                args,
                name,
                load(args, Kind::Containing, shapes, clients),
                node.storage()?,
                postgis,
            )
            .await?;
        }
        if args.only.matches(GROWTH_ROW) {
            eprintln!("measuring {GROWTH_ROW} ...");
            let (small, small_empty_mib) = node_with_shapes(dir, shapes / 10).await?;
            let systems = [(Protocol::Grpc, node.storage()?), (Protocol::Grpc, small.storage()?)];
            let runs =
                alternate_systems(args, load(args, Kind::Containing, shapes, CLIENTS), systems)
                    .await?;
            let time = Row::of(
                (GROWTH_ROW, "a tenth", Target::AtMost(2.0)),
                ("p50 µs", |it| it.p50_us),
                &runs,
            );
            let added = |node: &Server, empty_mib: f64| {
                anyhow::Ok(Spread::of([resident(node.pid())?.anonymous - empty_mib]))
            };
            let (value, baseline) = (added(&node, empty_mib)?, added(&small, small_empty_mib)?);
            let memory =
                Row { measure: "added MiB", value, baseline, target: Target::AtMost(10.0), ..time };
            self.0.extend([time, memory]);
        }
        Ok(())
    }

    async fn compare(
        &mut self,
        args: &RowArgs,
        name: &'static str,
        load: Load,
        node: &str,
        postgis: &Postgis,
    ) -> Result<()> {
        eprintln!("measuring {name} ...");
        let (mut own, mut other) =
            (GrpcClient::connect(node).await?, PostgresClient::connect(&postgis.address).await?);
        for seed in 0..COMPARED_QUERIES {
            let query = load.kind.query(load.objects, &mut SmallRng::seed_from_u64(seed));
            let (found, expected) = (own.ask(query).await?, other.ask(query).await?);
            ensure!(found == expected, "{query:?} has {found} hits, but {expected} in PostGIS");
        }
        let systems = [(Protocol::Grpc, node), (Protocol::Postgres, &*postgis.address)];
        let runs = alternate_systems(args, load, systems).await.context(name)?;
        self.0.push(Row::of(
            (name, "PostGIS", POSTGIS_TARGET),
            ("queries/s", |it| it.per_second),
            &runs,
        ));
        Ok(())
    }

    pub fn text(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let head = ["row", "measure", "node", "baseline", "", "ratio", "target", "", "hits"];
        let mut cells = vec![head.map(str::to_owned).to_vec()];
        cells.extend(self.0.iter().map(|row| {
            let ratio = row.value.median / row.baseline.median;
            let [target, verdict] = row.target.cells(ratio);
            vec![
                row.name.to_owned(),
                row.measure.to_owned(),
                short(row.value.median),
                short(row.baseline.median),
                row.against.to_owned(),
                format!("{ratio:.2}"),
                target,
                verdict,
                format!("{:.1}", row.hits),
            ]
        }));
        format!("\nFilters and shapes\n\n{}", table(&cells))
    }
}
