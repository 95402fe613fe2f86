//! Longitudes and latitudes, GeoJSON, geofences and upserts on each kind of stream.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{EventSource, Fixture, move_to, within};
use crate::test_backend::largest_polygon;
use nomad_core::world::Geometry;
use nomad_proto::spatial::{
    Area, PositionBatch, Start, area::Shape, event::Kind, watch_request::Request,
};

async fn start() -> Fixture {
    Fixture::with(|config| config.node.world.kind = Geometry::Earth).await
}

/// A triangle that contains (`lon`, 51.5).
fn triangle(lon: f64) -> Value {
    let ring = [[lon - 1.0, 51.0], [lon + 1.0, 51.0], [lon, 52.0], [lon - 1.0, 51.0]];
    json!({"type": "Polygon", "coordinates": [ring]})
}

#[tokio::test]
async fn socket_takes_lon_and_lat_geojson_and_upserts() {
    let fixture = start().await;
    fixture.put("a", "-0.12,51.5", "").await;
    let mut client = fixture.websocket("").await;
    let corners = [(-1, 51), (1, 51), (0, 52)].map(|(lon, lat)| json!({"lon": lon, "lat": lat}));
    let areas = [
        json!({"circle": {"lon": -0.13, "lat": 51.5, "radius": 700}}),
        json!({"box": {"minLon": 170, "minLat": 51, "maxLon": 0, "maxLat": 52}}),
        json!({"polygon": {"corners": corners}}),
        json!({"geojson": triangle(0.0)}),
    ];
    for area in areas {
        client.send(json!({"start": {"area": area}})).await;
        assert_eq!(client.expect("enter").await["id"], "a", "{area}");
        client.expect("snapshotEnd").await;
        client.send(json!({"cancel": {}})).await;
    }
    client.send(json!({"start": {"area": {"geojson": triangle(9.0)}}})).await;
    client.expect("snapshotEnd").await;
    let moves = json!([{"id": "new", "position": {"lon": 9, "lat": 51.5}}]);
    client.send(json!({"positions": {"seq": 1, "upsert": true, "moves": moves}})).await;
    assert_eq!(client.ack().await, json!({"seq": 1}));
    assert_eq!(client.expect("enter").await["id"], "new");
    fixture.stop().await;
}

#[tokio::test]
async fn socket_refuses_both_names_and_bad_shapes() {
    let fixture = start().await;
    let mut client = fixture.websocket("").await;
    for (area, named) in [
        (json!({"circle": {"x": 1, "lon": 1, "y": 1, "radius": 1}}), "duplicate"),
        (json!({"circle": {"lon": 35.7, "lat": 139.7, "radius": 1}}), "swapped"),
        (json!({"geojson": {"type": "Point", "coordinates": [1, 2]}}), "Point"),
        (json!({"geofence": "none"}), "none"),
    ] {
        client.send(json!({"start": {"watch": 3, "area": area}})).await;
        let error = client.expect("error").await;
        assert!(error["message"].as_str().unwrap().contains(named), "{area}: {error}");
        assert_eq!((&error["watch"], &error["ended"]), (&json!(3), &json!(true)), "{area}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn largest_shape_fits_a_post_a_socket_and_a_grpc_stream() {
    let fixture = start().await;
    fixture.put("in", "-120.7,40.7", "").await;
    fixture.put("out", "-120.71,40.71", "").await;
    let shape = largest_polygon();
    let posted = fixture.send("POST /nomad/v1/watch?kinds=inside", &[], &shape.to_string()).await;
    assert_eq!(EventSource::of(posted).until_bookmark().await, ["inside in", "snapshotEnd"]);
    let area = Some(Area { shape: Some(Shape::Geojson(shape.to_string())) });
    let mut grpc = fixture.grpc().await;
    grpc.send(Request::Start(Start { area, ..Start::default() })).await;
    assert_eq!(grpc.expect(Kind::Enter).await.id, "in");
    let mut socket = fixture.websocket("").await;
    socket.send(json!({"start": {"area": {"geojson": shape}}})).await;
    assert_eq!(socket.expect("enter").await["id"], "in");
    fixture.stop().await;
}

#[tokio::test]
async fn geofence_in_the_url_follows_its_object() {
    let fixture = start().await;
    fixture.put("bus", "0,51.5", "").await;
    fixture.put("zone", "50,0", &triangle(0.0).to_string()).await;
    let mut events = fixture.sse("geofence=zone", &[]).await;
    assert_eq!(events.until_bookmark().await, ["enter bus", "snapshotEnd"]);
    fixture.put("zone", "50,0", &triangle(9.0).to_string()).await;
    assert_eq!(events.expect("exit").await, json!({"kind": "exit", "id": "bus", "cause": "area"}));
    let (status, field, _) = fixture.refusal("geofence=zone&bbox=0,0,1,1", &[]).await;
    assert_eq!((status, &*field), (400, "geofence"));
    assert_eq!(fixture.refusal("geofence=none", &[]).await.0, 404);
    let both = fixture.send("POST /nomad/v1/watch?id=a", &[], r#"{"geofence":"zone"}"#).await;
    assert_eq!(both.status(), 400);
    fixture.stop().await;
}

#[tokio::test]
async fn position_stream_creates_objects_only_with_upsert() {
    let fixture = start().await;
    let batch =
        |upsert| PositionBatch { moves: vec![move_to("a", -1.0)], upsert, ..Default::default() };
    let batches = futures::stream::iter([false, true, false].map(batch));
    let mut acks = fixture.client().await.stream_positions(batches).await.unwrap().into_inner();
    for refused in [1, 0, 0] {
        assert_eq!(within(acks.message()).await.unwrap().unwrap().refused.len(), refused);
    }
    fixture.stop().await;
}

#[tokio::test]
async fn posted_area_that_does_not_arrive_times_out() {
    let fixture = Fixture::with(|it| it.limits.body_timeout = Duration::from_millis(200)).await;
    let mut socket = TcpStream::connect(&fixture.rest).await.unwrap();
    let head = "POST /nomad/v1/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{";
    socket.write_all(head.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    within(socket.read_exact(&mut status)).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 408");
    fixture.stop().await;
}
