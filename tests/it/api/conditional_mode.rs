//! A write that has an explicit condition and names no mode is safe, also where other writes are fast.

use futures::future::join_all;
use nomad_proto::{
    groupstorage::{
        DeleteObjectRequest, PutObjectRequest, UpdateObjectRequest, UpsertObjectRequest,
    },
    models::GameObjectGrpc,
    peerstorage,
};
use serde_json::json;

use crate::{
    api::edits::read,
    network::homes::{object_path, put},
    support::{
        cluster::{Cluster, Role},
        grpc::{self, assert_metadata, object, with_mode},
        http::{Http, HttpResponse},
        shared::SharedCluster,
        unique,
    },
};

fn with_fast_writes() -> Cluster {
    Cluster::new().env("NODE_STORAGE_STORAGEMODE", "fast")
}

fn group() -> &'static Cluster {
    static GROUP: SharedCluster = SharedCluster::new();
    GROUP.get(async || {
        let mut cluster = with_fast_writes();
        cluster.add_group(Role::SuperPeer, 3).await;
        cluster
    })
}

fn clients() -> [Http; 3] {
    std::array::from_fn(|number| group().node(number).http())
}

async fn put_if(http: &Http, id: &str, value: &str, (name, tag): (&str, &str)) -> HttpResponse {
    http.call("PUT", &object_path(id)).header(name, tag).body(value.to_owned()).send().await
}

/// Lets two writers at each member race, asserts that one wins, and returns its `ETag`.
async fn race(clients: &[Http], id: &str, condition: (&str, &str)) -> String {
    let racers = clients.iter().chain(clients).enumerate();
    let racers =
        racers.map(async |(racer, http)| put_if(http, id, &racer.to_string(), condition).await);
    let responses = join_all(racers).await;
    let winners: Vec<_> = responses.iter().enumerate().filter(|(_, it)| it.status != 412).collect();
    let [(racer, winner)] = winners[..] else { panic!("{responses:?}") };
    assert_eq!(winner.header("nomad-durability"), "quorum");
    let found = read(&clients[0], id).await;
    assert_eq!((found.text(), found.header("etag")), (racer.to_string(), winner.header("etag")));
    found.header("etag").to_owned()
}

#[tokio::test]
async fn condition_without_mode_has_one_winner() {
    let clients = clients();
    for _ in 0..10 {
        let id = unique("item");
        let etag = race(&clients, &id, ("if-none-match", "*")).await;
        race(&clients, &id, ("if-match", &etag)).await;
    }
}

#[tokio::test]
async fn condition_sees_fast_put_of_same_node() {
    for http in clients().iter().cycle().take(15) {
        let id = unique("fast");
        let fast = http.call("PUT", &object_path(&id)).body("one").send().await.durability("local");
        let condition = ("if-match", fast.header("etag"));
        put_if(http, &id, "two", condition).await.expect(204).durability("quorum");
        let fast = put(http, &id, "three", "fast", &[("if-match", "*")]).await.durability("local");
        let delete = http.call("DELETE", &object_path(&id)).header("if-match", fast.header("etag"));
        delete.send().await.expect(204).durability("quorum");
    }
}

#[tokio::test]
async fn grpc_write_is_safe_only_with_version() {
    let (node, id) = (group().node(1), unique("grpc"));
    let mut client = grpc::group(node).await;
    let at = |version: &str| Some(GameObjectGrpc { version: version.into(), ..object(&id, "x") });
    assert_metadata(&client.put(PutObjectRequest { object: at("") }).await.unwrap(), "local");
    let plain = client.update(UpdateObjectRequest { object: at("") }).await.unwrap().into_inner();
    let request = UpdateObjectRequest { object: at(&plain.version) };
    let updated = client.update(request).await.unwrap().into_inner();
    let request = UpsertObjectRequest { object: at(&updated.version) };
    let upserted = client.upsert(request).await.unwrap().into_inner();
    let request = with_mode("fast", UpdateObjectRequest { object: at(&upserted.version) });
    let fast = client.update(request).await.unwrap().into_inner();
    let request = peerstorage::UpdateObjectRequest { object: at(&fast.version) };
    let overlay = grpc::overlay(node).await.update(request).await.unwrap().into_inner();
    assert_eq!(
        [
            plain.durability,
            updated.durability,
            upserted.durability,
            fast.durability,
            overlay.durability
        ],
        ["local", "quorum", "quorum", "local", "quorum"]
    );
    let request = DeleteObjectRequest { id: id.clone(), version: overlay.version };
    let deleted = client.delete(request).await.unwrap();
    assert_metadata(&deleted, "quorum");
    assert!(deleted.into_inner().result);
}

#[tokio::test]
async fn batch_runs_only_conditional_operations_safe() {
    let [http, ..] = clients();
    let operations =
        [false, true].map(|create| json!({ "put": { "id": unique("batch"), "create": create } }));
    let response = http.post("/nomad/v1/batch", &json!({ "operations": operations })).await.ok();
    let durabilities = [0, 1].map(|index| &response["results"][index]["durability"]);
    assert_eq!(durabilities, ["local", "quorum"]);
}

#[tokio::test]
async fn key_restores_default_mode_for_conditions() {
    let mut cluster = with_fast_writes().env("NODE_STORAGE_CONDITIONALMODE", "default");
    cluster.add_group(Role::SuperPeer, 2).await;
    let (http, id) = (cluster.node(0).http(), unique("item"));
    let created = put_if(&http, &id, "one", ("if-none-match", "*")).await.expect(201);
    let condition = ("if-match", created.header("etag"));
    put_if(&http, &id, "two", condition).await.expect(204).durability("local");
    created.durability("local");
}
