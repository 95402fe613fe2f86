//! A coordinate is returned bit for bit, whichever path writes it and whichever reads it.

use nomad_proto::{
    groupstorage::{GetObjectRequest, UpdateObjectRequest},
    models::{GameObjectGrpc, Position},
    spatial::{NearbyRequest, SetPositionRequest, spatial_service_client::SpatialServiceClient},
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use crate::support::{cli::nomad, grpc, http::Http, node::Node, seed};

const OBJECT: &str = "/nomad/v1/objects/a";
const POSITION: &str = "/nomad/v1/objects/a/position";
const WORLD_SIDE: f64 = 1_000.0;

/// x, y and z.
type Point = [f64; 3];

/// Points that an inexact parser changes, and the limits of `f64`.
const HARD_POINTS: [Point; 3] = [
    [901.427_457_611_483_5, 1.0, -0.0],
    [5e-324, f64::MIN_POSITIVE, f64::MAX],
    [999.999_999_999_999_9, 0.300_000_000_000_000_04, -1e23],
];

#[derive(Debug, Clone, Copy)]
enum Writer {
    Header,
    Move,
    BulkMove,
    BulkMoveLines,
    Batch,
    Legacy,
    GrpcUpdate,
    GrpcMove,
}

async fn start_node() -> Node {
    let builder = Node::builder().env("BOOTSTRAP_DISCOVERYWINDOW", "50ms");
    builder.env("NODE_WORLD_WIDTH", WORLD_SIDE).env("NODE_WORLD_HEIGHT", WORLD_SIDE).started().await
}

/// The hard points, followed by `count` random ones.
fn points(count: usize) -> Vec<Point> {
    let mut rng = SmallRng::seed_from_u64(seed());
    let random = (0..count).map(|_| [(); 3].map(|()| rng.random_range(0.0..WORLD_SIDE)));
    HARD_POINTS.into_iter().chain(random).collect()
}

fn from_json(position: &Value) -> Point {
    ["x", "y", "z"].map(|axis| position[axis].as_f64().unwrap_or(f64::NAN))
}

fn from_text(text: &str) -> Point {
    let numbers: Vec<f64> = text.split(',').map(|number| number.parse().unwrap()).collect();
    numbers.try_into().unwrap()
}

fn from_grpc(position: Option<Position>) -> Point {
    position.map_or([f64::NAN; 3], |Position { x, y, z }| [x, y, z.unwrap()])
}

#[track_caller]
fn assert_same_bits(read: Point, written: Point, path: &str) {
    let is_same = read.map(f64::to_bits) == written.map(f64::to_bits);
    assert!(is_same, "{path}: wrote {written:?}, read {read:?}");
}

async fn write(node: &Node, http: &Http, writer: Writer, [x, y, z]: Point) {
    let moved = json!({ "id": "a", "x": x, "y": y, "z": z });
    let point = json!({ "x": x, "y": y, "z": z });
    let object = json!({ "id": "a", "position": point });
    let position = Some(Position { x, y, z: Some(z) });
    match writer {
        Writer::Header => {
            let put = http.call("PUT", OBJECT).header("nomad-position", format!("{x},{y},{z}"));
            put.send().await.expect(204);
        }
        Writer::Move => drop(http.put(POSITION, &point).await.expect(204)),
        Writer::BulkMove => drop(http.post("/nomad/v1/positions", &json!([moved])).await.ok()),
        Writer::BulkMoveLines => {
            let post = http.call("POST", "/nomad/v1/positions").body(format!("{moved}\n"));
            post.header("content-type", "application/x-ndjson").send().await.expect(200);
        }
        Writer::Batch => {
            http.post("/nomad/v1/batch", &json!({ "operations": [{ "put": object }] })).await.ok();
        }
        Writer::Legacy => drop(http.put("/nomad/storage/update", &object).await.ok()),
        Writer::GrpcUpdate => {
            let object = Some(GameObjectGrpc { position, ..grpc::object("a", "") });
            grpc::group(node).await.update(UpdateObjectRequest { object }).await.unwrap();
        }
        Writer::GrpcMove => {
            let request = SetPositionRequest { id: "a".into(), position, ..Default::default() };
            let mut spatial = SpatialServiceClient::new(grpc::channel(&node.storage).await);
            spatial.set_position(request).await.unwrap();
        }
    }
}

/// Reads the object's position on every path. The queries have radius 0 around `[x, y]`.
async fn read_all(node: &Node, http: &Http, [x, y, _]: Point) -> [(&'static str, Point); 7] {
    let raw = http.get(OBJECT).await.expect(200);
    let position = http.get(POSITION).await.ok();
    let legacy = http.get("/nomad/storage/get/a").await.ok();
    let nearby = http.get(&format!("/nomad/v1/nearby?x={x}&y={y}&radius=0")).await.ok();
    let circle = json!({ "circle": { "x": x, "y": y, "radius": 0 } });
    let within = http.post("/nomad/v1/within", &circle).await.ok();
    let request = GetObjectRequest { id: "a".into() };
    let object = grpc::group(node).await.get(request).await.unwrap().into_inner().object;
    let request = NearbyRequest { x, y, radius: Some(0.0), ..Default::default() };
    let mut spatial = SpatialServiceClient::new(grpc::channel(&node.storage).await);
    let hit = spatial.nearby(request).await.unwrap().into_inner().items.pop();
    [
        ("header", from_text(raw.header("nomad-position"))),
        ("position", from_json(&position)),
        ("legacy get", from_json(&legacy["position"])),
        ("nearby", from_json(&nearby["items"][0]["position"])),
        ("within", from_json(&within["items"][0]["position"])),
        ("gRPC get", from_grpc(object.and_then(|object| object.position))),
        ("gRPC nearby", from_grpc(hit.and_then(|hit| hit.position))),
    ]
}

#[tokio::test]
async fn position_round_trips_between_all_paths() {
    use Writer::{Batch, BulkMove, BulkMoveLines, GrpcMove, GrpcUpdate, Header, Legacy, Move};
    let node = start_node().await;
    let (http, points) = (node.http(), points(3));
    http.call("PUT", OBJECT).send().await.expect(201);
    for writer in [Header, Move, BulkMove, BulkMoveLines, Batch, Legacy, GrpcUpdate, GrpcMove] {
        for &point in &points {
            write(&node, &http, writer, point).await;
            for (reader, read) in read_all(&node, &http, point).await {
                assert_same_bits(read, point, &format!("{writer:?}, then {reader}"));
            }
        }
    }

    let point @ [x, y, z] = HARD_POINTS[0];
    nomad(["move", "a", &format!("{x},{y},{z}")]).on(&node).ok().await;
    let line = nomad(["nearby", "0,0"]).on(&node).ok().await.text();
    assert_same_bits(from_text(line.split_whitespace().nth(1).unwrap()), point, "command line");

    let own = http.put("/nomad/v1/position", &json!({ "x": x, "y": y })).await.ok();
    assert_eq!(own["x"].to_string(), "901.4274576114835", "the node's position");
}

#[tokio::test]
async fn random_positions_round_trip_through_json() {
    let node = start_node().await;
    let (http, points) = (node.http(), points(300));
    let puts = points.iter().enumerate().map(|(number, [x, y, z])| {
        json!({ "put": { "id": format!("{number:03}"), "position": { "x": x, "y": y, "z": z } } })
    });
    http.post("/nomad/v1/batch", &json!({ "operations": puts.collect::<Vec<_>>() })).await.ok();
    let args = ["within", "--bbox", "0,0,1000,1000", "--limit", "1000", "--output", "json"];
    let items = nomad(args).on(&node).ok().await.json();
    let items = items.as_array().unwrap();
    assert_eq!(items.len(), points.len());
    for (item, point) in items.iter().zip(points) {
        assert_same_bits(from_json(&item["position"]), point, "batch, then command line");
    }
}
