//! Tests of the world endpoints: cells, the map page, the demo and the node's position.

use std::sync::Arc;

use serde_json::json;
use tokio::sync::watch;

use super::Client;
use crate::{
    demo::{Demo, DemoNode, DemoState},
    test_backend::TestNode,
};
use nomad_core::{
    group::control::ControlRequest,
    network::table::{EntryState, GroupInfo},
    world::Position,
};
use nomad_doubles::group_info;

#[tokio::test]
async fn world_lists_cells_and_their_nodes() {
    let client = Client::start().await;
    // The new member is at the origin, which is in its own group's cell.
    client.node.add_member(8);
    let small = GroupInfo { member_count: 1, ..group_info(5.0) };
    let far = ("group-far", EntryState::Active, group_info(9.0));
    client.node.join_network(&[far, ("group-small", EntryState::Active, small)]);
    let world = client.get("/nomad/v1/world").await.json();
    assert_eq!(
        world["world"],
        json!({ "kind": "plane", "minX": 0.0, "minY": 0.0, "width": 10.0, "height": 10.0 })
    );
    let cells = world["cells"].as_array().unwrap();
    let of = |name: &serde_json::Value| cells.iter().find(|cell| cell["group"] == *name).unwrap();
    let (own, remote) = (of(&world["group"]), of(&json!("group-far")));
    assert_eq!((&remote["members"], &remote["capacity"]), (&json!(3), &json!(0)));
    assert_eq!(of(&json!("group-small"))["corners"], json!([]), "it receives no objects");
    assert_eq!(remote["nodes"], json!(null), "the remote group does not respond");
    assert_eq!(
        (own["neighbours"].clone(), remote["corners"].as_array().unwrap().len()),
        (json!(["group-far"]), 4)
    );
    let nodes = own["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 2);
    assert!(nodes.iter().all(|node| node["cell"] == json!(null)), "{nodes:?}");
    client.node.stop().await;
}

#[tokio::test]
async fn node_position_can_be_set_within_world() {
    let client = Client::of(TestNode::scripted().await);
    let here = client.get("/nomad/v1/position").await.json();
    assert!(here["x"].is_f64() && here["y"].is_f64(), "{here}");
    let put = async |body: serde_json::Value| {
        client.send("PUT /nomad/v1/position", &[], body.to_string()).await
    };
    let response = put(json!({ "x": 1, "y": 2.5 })).await;
    assert_eq!((response.status, response.json()), (200, json!({ "x": 1.0, "y": 2.5 })));
    let peer = client.node.backend.service.view.load().this.node.to_string();
    let position = Position { x: 1.0, y: 2.5 };
    let received = client.node.membership.requests.lock().unwrap().clone();
    assert_eq!(received, [ControlRequest::PositionOf { peer, position }]);
    for (body, text) in [
        (json!({ "x": 11, "y": 2 }), "reaches from (0, 0) to (10, 10)"),
        (json!({ "x": -1, "y": 2 }), "(-1, 2) is not in the world"),
        (json!({ "x": 1 }), "y is missing"),
        (json!({ "x": "1", "y": 2 }), "must be a number"),
    ] {
        let (status, _, detail) = put(body).await.problem();
        assert!(status == 400 && detail.contains(text), "{status} {detail}");
    }
    assert_eq!(client.node.membership.requests.lock().unwrap().len(), 1);
    client.node.stop().await;
}

#[tokio::test]
async fn ordinary_node_has_no_demo_endpoints() {
    let client = Client::start().await;
    for call in [
        "GET /nomad/demo/nodes",
        "GET /nomad/demo/game",
        "POST /nomad/demo/players/ada",
        "POST /nomad/demo/nodes/node-0/kill",
        "POST /nomad/demo/nodes/node-0/restart",
    ] {
        let (status, _, detail) = client.send(call, &[], "").await.problem();
        assert!(status == 404 && detail.contains("nomad dev --demo"), "{call}: {status} {detail}");
    }
    client.node.stop().await;
}

#[tokio::test]
async fn demo_kills_and_restarts_only_on_valid_requests() {
    use DemoState::{Killed, Running, Starting, Stopping};
    let client = Client::start().await;
    let node = |(index, state)| DemoNode {
        name: format!("node-{index}"),
        node_id: String::new(),
        url: format!("http://127.0.0.1:808{index}"),
        overlay: String::new(),
        position: Position { x: 0.0, y: 0.0 },
        state,
        error: None,
    };
    let nodes = [Running, Running, Killed].into_iter().enumerate().map(node).collect();
    let key = nomad_security::NetworkKey::generate("demo").unwrap().into();
    let game =
        crate::demo::Game { key, arena: nomad_core::world::World::EARTH.bounds(), speed: 1.0 };
    let demo = Arc::new(Demo {
        nodes: watch::Sender::new(nodes),
        has_crowd: false.into(),
        files: &[],
        game,
    });
    client.node.backend.demo.get_or_init(|| Arc::clone(&demo));
    let states = || demo.nodes.borrow().iter().map(|node| node.state).collect::<Vec<_>>();

    let foreign = [("host", "127.0.0.1:8080"), ("origin", "https://other.example")];
    for call in ["POST /nomad/demo/nodes/node-0/kill", "POST /nomad/demo/nodes/node-2/restart"] {
        assert_eq!(client.send(call, &foreign, "").await.problem().0, 403);
    }
    assert_eq!(client.get("/nomad/demo/nodes/node-0/kill").await.problem().0, 404);
    assert_eq!(states(), [Running, Running, Killed]);
    for (path, status, text, expected) in [
        ("node-0/kill", 202, "stopping", [Stopping, Running, Killed]),
        ("node-0/kill", 202, "stopping", [Stopping, Running, Killed]),
        ("node-0/restart", 412, "still being killed", [Stopping, Running, Killed]),
        ("node-1/kill", 412, "the last running node", [Stopping, Running, Killed]),
        ("node-9/kill", 404, "node-9", [Stopping, Running, Killed]),
        ("node-2/restart", 202, "starting", [Stopping, Running, Starting]),
        ("node-2/kill", 412, "still starting", [Stopping, Running, Starting]),
    ] {
        let response = client.send(&format!("POST /nomad/demo/nodes/{path}"), &[], "").await;
        assert_eq!((response.status, states()), (status, expected.to_vec()), "{path}");
        assert!(response.json().to_string().contains(text), "{path}: {}", response.json());
    }

    let page = client.get("/nomad/world").await;
    let policy = page.header("content-security-policy");
    assert!(policy.contains(" http://127.0.0.1:8082 ws://127.0.0.1:8080 "), "{policy}");
    client.node.stop().await;
}
