//! Writes that ask for `fast` and reach the nodes in turn, as behind a load balancer without affinity.

use futures::future::join_all;
use serde_json::{Value, json};

use super::{INSIDE, OUTSIDE, TRIGGER, consume, create, wait_for_state};
use crate::support::{
    cluster::{Cluster, Role},
    http::{Call, Http},
    objects::resource_path,
};

const NODES: usize = 3;
const VANS: usize = 8;
const CROSSINGS: usize = 20;

async fn start_group() -> (Cluster, [Http; NODES]) {
    let mut cluster = Cluster::new();
    cluster.add_group(Role::SuperPeer, NODES).await;
    let clients = std::array::from_fn(|number| cluster.node(number).http());
    (cluster, clients)
}

fn put<'a>(http: &'a Http, mode: &str, id: &str) -> Call<'a> {
    http.call("PUT", &resource_path(id)).header("nomad-mode", mode).body("parcels")
}

fn delete<'a>(http: &'a Http, mode: &str, id: &str) -> Call<'a> {
    http.call("DELETE", &resource_path(id)).header("nomad-mode", mode)
}

fn move_to<'a>(http: &'a Http, mode: &str, id: &str, x: f64) -> Call<'a> {
    let call = http.call("PUT", &format!("{}/position", resource_path(id)));
    call.header("nomad-mode", mode).json(&json!({ "x": x, "y": 2 }))
}

/// Creates a van outside the fence, and sends each crossing to the next node.
async fn cross_fence(clients: &[Http; NODES], mode: &str, van: usize) {
    let id = format!("van:{van}");
    let created = put(&clients[van % NODES], mode, &id);
    created.header("nomad-position", format!("{OUTSIDE},2")).send().await.expect(201);
    for crossing in 1..=CROSSINGS {
        let x = if crossing % 2 == 1 { INSIDE } else { OUTSIDE };
        move_to(&clients[(van + crossing) % NODES], mode, &id, x).send().await.expect(204);
    }
}

async fn assert_each_crossing_has_its_event(mode: &str) {
    let (mut cluster, clients) = start_group().await;
    create(&clients[0], json!({})).await;

    join_all((0..VANS).map(|van| cross_fence(&clients, mode, van))).await;

    let events = consume(&clients[1], VANS * CROSSINGS).await;
    wait_for_state(&clients[1], TRIGGER, "waiting", 0.into()).await;
    assert_eq!(events.len(), VANS * CROSSINGS);
    let expected: Value = (1..=CROSSINGS)
        .map(|crossing| {
            let kind = if crossing % 2 == 1 { "enter" } else { "exit" };
            json!([crossing, kind, "moved"])
        })
        .collect();
    for van in 0..VANS {
        let id = format!("van:{van}");
        let own = events.iter().filter(|event| event["subject"] == id);
        let own: Value = own.map(|it| json!([it["sequence"], it["kind"], it["cause"]])).collect();
        assert_eq!(own, expected, "{id}");
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn fast_moves_at_the_nodes_in_turn_give_every_event_in_order() {
    assert_each_crossing_has_its_event("fast").await;
}

#[tokio::test]
async fn safe_moves_at_the_nodes_in_turn_give_every_event_in_order() {
    assert_each_crossing_has_its_event("safe").await;
}

#[tokio::test]
async fn fast_write_is_safe_only_with_a_position_or_of_a_subject() {
    let (mut cluster, clients) = start_group().await;
    create(&clients[0], json!({})).await;
    let rule = "/nomad/v1/history/rules/bikes";
    clients[0].put(rule, &json!({ "subjects": "bike:", "retention": "1d" })).await.expect(201);
    wait_for_state(&clients[0], rule, "ready", true.into()).await;

    for (number, http) in clients.iter().enumerate() {
        for (prefix, durability) in [("van:", "quorum"), ("bike:", "quorum"), ("item:", "local")] {
            let id = format!("{prefix}{number}");
            let writes = [
                ("put", put(http, "fast", &id), 201),
                ("update", put(http, "fast", &id), 204),
                ("delete", delete(http, "fast", &id), 204),
            ];
            for (name, write, status) in writes {
                let response = write.send().await.expect(status);
                assert_eq!(response.header("nomad-durability"), durability, "{name} of {id}");
            }
        }

        let id = format!("tree:{number}");
        let placed = put(http, "fast", &id).header("nomad-position", "1,2");
        placed.send().await.expect(201).durability("quorum");
        move_to(http, "fast", &id, 3.0).send().await.expect(204).durability("quorum");
        // A position that the object already has does not make a write safe.
        put(http, "fast", &id).send().await.expect(204).durability("local");
    }
    cluster.stop_all().await;
}

/// The move races with the put's replication, so the test has many rounds.
#[tokio::test]
async fn fast_move_finds_the_object_of_a_fast_put_at_another_node() {
    let (mut cluster, clients) = start_group().await;
    for round in 0..60 {
        let id = format!("item:{round}");
        let [first, second, third] = [0, 1, 2].map(|step| &clients[(round + step) % NODES]);
        put(first, "fast", &id).send().await.expect(201).durability("local");
        move_to(second, "fast", &id, 3.0).send().await.expect(204).durability("quorum");

        let read = third.call("GET", &resource_path(&id)).header("nomad-mode", "safe");
        let object = read.send().await.expect(200);
        assert_eq!(object.text(), "parcels", "{id}");
        assert_eq!(object.header("nomad-position"), "3,2", "{id}");
    }
    cluster.stop_all().await;
}
