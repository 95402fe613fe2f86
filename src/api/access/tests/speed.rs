//! A client that tries each request to evade the grant `speed`. The node's clock stands still unless a test advances it.

use futures::future::join_all;
use serde_json::{Value, json};
use tonic_types::StatusExt as _;

use super::{Fixture, Sender};
use nomad_proto::{
    models::Position,
    spatial::{SetPositionRequest, SetPositionResponse},
};

const MOVE: &str = "PUT /nomad/v1/objects/p/position";
const MODES: [&str; 3] = ["safe", "fast", "live"];

/// Returns a player that has rested at 1,1, and may go one unit a second.
async fn start() -> (Fixture, Sender) {
    let fixture = Fixture::start().await;
    fixture.put("p", "1,1").await;
    fixture.node.clock.advance_ms(60_000);
    let player = fixture.sender("1", "read,write,delete:* move:p* speed:1");
    (fixture, player)
}

async fn x_of(fixture: &Fixture) -> Value {
    fixture.get(&fixture.admin, "/nomad/v1/objects/p/position").await.json()["x"].clone()
}

#[tokio::test]
async fn jump_is_refused_with_the_position_in_each_mode_and_interface() {
    let (fixture, player) = start().await;
    let standing = r#""position":{"x":1.0,"y":1.0}"#;
    let jump = json!({ "id": "p", "x": 3.01, "y": 1 });
    for mode in MODES {
        let player = player.with("nomad-mode", mode);
        fixture
            .send(&player, MOVE, r#"{"x":3.01,"y":1}"#)
            .await
            .expect(412, "TOO_FAR")
            .expect(412, standing);
        fixture
            .send(&player, "POST /nomad/v1/positions?upsert=true", json!([jump]))
            .await
            .expect(200, standing);
        let position = Some(Position { x: 3.01, y: 1.0, z: None });
        let request = SetPositionRequest { id: "p".into(), position, ..Default::default() };
        let path = "/nomad.spatial.v1.SpatialService/SetPosition";
        let status =
            fixture.call::<SetPositionResponse>(&player, path, &request).await.unwrap_err();
        assert_eq!(status.get_details_error_info().unwrap().metadata["position"], "1,1");
    }
    fixture
        .send(&player, "POST /nomad/v1/batch", json!({ "operations": [{ "move": jump }] }))
        .await
        .expect(200, standing);
    assert_eq!(x_of(&fixture).await, 1.0);
    fixture.node.stop().await;
}

#[tokio::test]
async fn small_steps_share_one_allowance_across_modes_tokens_and_concurrent_requests() {
    for first_mode in MODES {
        let (fixture, player) = start().await;
        let x_after = |count| 1.0 + f64::from(count) / 16.0;
        let steps =
            Vec::from_iter((1..100).map(|count| json!({ "id": "p", "x": x_after(count), "y": 1 })));
        fixture
            .send(&player.with("nomad-mode", first_mode), "POST /nomad/v1/positions", json!(steps))
            .await;
        assert_eq!(x_of(&fixture).await, 3.0, "{first_mode}");

        fixture.node.clock.advance_ms(500);
        let step = async |(count, mode)| {
            let other =
                fixture.sender(&format!("other{count}"), "move:p speed:1").with("nomad-mode", mode);
            let reply = fixture.send(&other, MOVE, json!({ "x": x_after(count), "y": 1 })).await;
            if reply.status == 204 { x_after(count) } else { 0.0 }
        };
        let reached = join_all((33..70).zip(MODES.into_iter().cycle()).map(step)).await;
        let farthest = reached.into_iter().fold(0.0, f64::max);
        assert!(3.0 < farthest && farthest <= 3.5, "{first_mode}: {farthest}");
        fixture.node.stop().await;
    }
}

#[tokio::test]
async fn every_other_way_to_change_a_position_is_denied() {
    let (fixture, player) = start().await;
    let placed = json!({ "id": "p", "value": "", "position": { "x": 9, "y": 9 } });
    let only = |operation: Value| json!({ "operations": [operation] });
    let no_header = ("accept", "*/*");
    for (call, (name, value), body) in [
        (MOVE, no_header, json!({ "x": 1, "y": 1, "recordedAt": 1_700_000_000_000_u64 })),
        (
            MOVE,
            ("nomad-mode", "live"),
            json!({ "x": 9, "y": 9, "recordedAt": 1_700_000_000_000_u64 }),
        ),
        (MOVE, ("nomad-ttl", "1"), json!({ "x": 1, "y": 1 })),
        ("DELETE /nomad/v1/objects/p/position", no_header, Value::Null),
        ("DELETE /nomad/v1/objects/p", no_header, Value::Null),
        ("POST /nomad/v1/objects/p/touch", ("nomad-ttl", "1"), Value::Null),
        ("PUT /nomad/v1/objects/p", ("nomad-position", "9,9"), Value::Null),
        ("PUT /nomad/v1/objects/p2/position?upsert=true", no_header, json!({ "x": 9, "y": 9 })),
        (
            "PUT /nomad/v1/objects/p2/position?upsert=true",
            ("nomad-mode", "live"),
            json!({ "x": 9, "y": 9 }),
        ),
        ("PUT /nomad/v1/backup/objects/p2", no_header, json!({ "value": "", "position": "9,9" })),
        ("PUT /nomad/storage/update", no_header, placed.clone()),
        ("POST /nomad/v1/batch", no_header, only(json!({ "put": placed }))),
        ("POST /nomad/v1/transaction", no_header, only(json!({ "put": placed }))),
        ("POST /nomad/v1/transaction", no_header, only(json!({ "delete": { "id": "p" } }))),
    ] {
        let reply = fixture.send(&player.with(name, value), call, body).await;
        assert!(
            reply.text.contains("PERMISSION_DENIED") && reply.text.contains("speed:1"),
            "{call}: {reply:?}"
        );
    }
    fixture.send(&player, "PUT /nomad/v1/objects/p2", "new").await.expect(201, "");
    for mode in MODES {
        let call = "PUT /nomad/v1/objects/p2/position";
        fixture
            .send(&player.with("nomad-mode", mode), call, r#"{"x":9,"y":9}"#)
            .await
            .expect(412, "no position");
    }
    fixture.send(&player, "PUT /nomad/v1/objects/p", "{}").await.expect(204, "");
    fixture
        .send(&player.with("nomad-ttl", "60"), "PUT /nomad/v1/objects/item", "")
        .await
        .expect(201, "");
    fixture.send(&player, "DELETE /nomad/v1/objects/item", "").await.expect(204, "");
    assert_eq!(x_of(&fixture).await, 1.0);
    fixture.node.stop().await;
}
