//! The two gRPC storage services, called through generated clients. Writes are read back over REST
//! where that shows more.

use std::time::Duration;

use crate::support::{
    grpc::{assert_bad_field, assert_metadata, assert_status, group, object, overlay, with_mode},
    http::segment,
    json::value_of,
    node::{Node, SharedNode},
    unique, unix_now,
};
use bytes::Bytes;
use nomad_proto::{
    groupstorage::{
        AddToGroupLedgerRequest, BatchOperation, BatchPut, BatchRequest, DeleteObjectRequest,
        GetObjectRequest, ListObjectsRequest, PutObjectRequest, RemovePeerGroupLedgerRequest,
        UpdateObjectRequest, UpsertObjectRequest, batch_operation::Operation,
        group_storage_service_client::GroupStorageServiceClient,
        health_check_response::ServingStatus,
    },
    models::GameObjectGrpc,
    peerstorage,
};
use serde_json::{Value, json};
use tonic::Code;

static NODE: SharedNode = SharedNode::new();

fn put_request(object: GameObjectGrpc) -> PutObjectRequest {
    PutObjectRequest { object: Some(object) }
}

fn update_request(object: GameObjectGrpc) -> UpdateObjectRequest {
    UpdateObjectRequest { object: Some(object) }
}

fn delete_request(id: &str) -> DeleteObjectRequest {
    DeleteObjectRequest { id: id.to_owned(), ..Default::default() }
}

/// A peer id of a node that does not exist.
fn unknown_peer_id() -> String {
    libp2p_identity::Keypair::generate_ed25519().public().to_peer_id().to_string()
}

type Group = GroupStorageServiceClient<crate::support::grpc::Channel>;

async fn put(client: &mut Group, id: &str, value: &str) -> bool {
    let object = object(id, Bytes::copy_from_slice(value.as_bytes()));
    client.put(put_request(object)).await.unwrap().into_inner().result
}

async fn get(client: &mut Group, id: &str) -> Option<GameObjectGrpc> {
    let found = client.get(GetObjectRequest { id: id.to_owned() }).await.unwrap().into_inner();
    assert_eq!(found.result, found.object.is_some(), "{found:?}");
    found.object
}

#[tokio::test]
async fn put_and_get_round_trip_all_fields() {
    let (node, id, before) = (NODE.get(), unique("whole"), unix_now());
    let mut client = group(&node).await;
    let sent = GameObjectGrpc {
        creation_time: 1_700_000_000,
        ttl: before + 1_000,
        last_modified: 5,
        content_type: "text/plain".to_owned(),
        ..object(&id, "body")
    };
    let response = client.put(put_request(sent.clone())).await.unwrap();
    assert_metadata(&response, "quorum");
    assert!(response.into_inner().result);
    let response = client.get(GetObjectRequest { id: id.clone() }).await.unwrap();
    assert_metadata(&response, "quorum");
    let found = response.into_inner().object.unwrap();
    assert!((before..=unix_now()).contains(&found.last_modified), "{found:?}");
    assert!(!found.version.is_empty());
    // The version is the REST `ETag`.
    let rest = node.http().get(&format!("/nomad/v1/objects/{}", segment(&id))).await.expect(200);
    assert_eq!(rest.header("etag"), format!("\"{}\"", found.version));
    assert_eq!((rest.header("content-type"), &rest.body[..]), ("text/plain", &b"body"[..]));
    let unset = GameObjectGrpc { last_modified: 5, version: String::new(), ..found };
    assert_eq!(unset, sent);
}

#[tokio::test]
async fn duplicate_put_returns_false_and_changes_nothing() {
    let (node, id) = (NODE.get(), unique("twice"));
    let mut client = group(&node).await;
    assert!(put(&mut client, &id, "first").await);
    assert!(!put(&mut client, &id, "second").await);
    assert_eq!(get(&mut client, &id).await.unwrap().value, "first");
}

#[tokio::test]
async fn operations_on_missing_object_return_false() {
    let (node, id) = (NODE.get(), unique("missing"));
    let mut client = group(&node).await;
    assert_eq!(get(&mut client, &id).await, None);
    assert!(!client.update(update_request(object(&id, "x"))).await.unwrap().into_inner().result);
    assert!(!client.delete(delete_request(&id)).await.unwrap().into_inner().result);
    assert_eq!(get(&mut client, &id).await, None, "nothing was created");
}

#[tokio::test]
async fn update_preserves_creation_time() {
    let (node, id) = (NODE.get(), unique("update"));
    let (mut client, ttl) = (group(&node).await, unix_now() + 900);
    let old = GameObjectGrpc { creation_time: 1_700_000_000, ..object(&id, "old") };
    client.put(put_request(old)).await.unwrap();
    let first = get(&mut client, &id).await.unwrap();
    let new = GameObjectGrpc { creation_time: 5, ttl, ..object(&id, "new") };
    let response = client.update(update_request(new)).await.unwrap();
    assert_metadata(&response, "quorum");
    assert!(response.into_inner().result);
    let second = get(&mut client, &id).await.unwrap();
    assert_eq!(second.value, "new");
    assert_eq!((second.creation_time, second.ttl), (1_700_000_000, ttl));
    assert!(second.last_modified >= first.last_modified);
    assert_ne!(second.version, first.version);
}

#[tokio::test]
async fn delete_removes_object() {
    let (node, id) = (NODE.get(), unique("delete"));
    let mut client = group(&node).await;
    put(&mut client, &id, "x").await;
    let response = client.delete(delete_request(&id)).await.unwrap();
    assert_metadata(&response, "quorum");
    assert!(response.into_inner().result);
    assert_eq!(get(&mut client, &id).await, None);
    assert!(!client.delete(delete_request(&id)).await.unwrap().into_inner().result);
    assert!(put(&mut client, &id, "again").await);
}

#[tokio::test]
async fn version_makes_update_and_delete_conditional() {
    let (node, id) = (NODE.get(), unique("version"));
    let mut client = group(&node).await;
    put(&mut client, &id, "one").await;
    let stale = get(&mut client, &id).await.unwrap().version;
    let with = |version: &str, value: &'static str| {
        update_request(GameObjectGrpc { version: version.to_owned(), ..object(&id, value) })
    };
    assert!(client.update(with(&stale, "two")).await.unwrap().into_inner().result);
    assert_status(client.update(with(&stale, "three")).await, Code::FailedPrecondition, &stale);
    let conditional =
        |version: &str| DeleteObjectRequest { id: id.clone(), version: version.into() };
    assert_status(client.delete(conditional(&stale)).await, Code::FailedPrecondition, &stale);
    let found = get(&mut client, &id).await.unwrap();
    assert_eq!(found.value, "two");
    assert!(client.delete(conditional(&found.version)).await.unwrap().into_inner().result);
    assert_eq!(get(&mut client, &id).await, None);
    // An unconditional delete of the absent object returns false.
    assert!(!client.delete(delete_request(&id)).await.unwrap().into_inner().result);
}

#[tokio::test]
async fn mode_metadata_applies_to_one_call() {
    let (node, id) = (NODE.get(), unique("mode"));
    let mut client = group(&node).await;
    let response = client.put(with_mode("safe", put_request(object(&id, "x")))).await.unwrap();
    assert_metadata(&response, "quorum");
    for mode in ["fast", "safe", "parallel"] {
        let response =
            client.get(with_mode(mode, GetObjectRequest { id: id.clone() })).await.unwrap();
        assert_metadata(&response, if mode == "safe" { "quorum" } else { "local" });
        assert_eq!(response.into_inner().object.unwrap().value, "x");
    }
    let response =
        client.update(with_mode("fast", update_request(object(&id, "y")))).await.unwrap();
    assert_metadata(&response, "local");
    assert_metadata(&client.update(update_request(object(&id, "z"))).await.unwrap(), "quorum");
    let response = client.delete(with_mode("safe", delete_request(&id))).await.unwrap();
    assert_metadata(&response, "quorum");
    assert_status(
        client.put(with_mode("parallel", put_request(object(&id, "x")))).await,
        Code::InvalidArgument,
        "parallel",
    );
    assert_status(
        client.get(with_mode("quick", GetObjectRequest { id: id.clone() })).await,
        Code::InvalidArgument,
        "quick",
    );
    assert_eq!(get(&mut client, &id).await, None);
}

#[tokio::test]
async fn request_id_is_caller_trace_id() {
    let (node, trace) = (NODE.get(), "0af7651916cd43dd8448eb211c80319c");
    let mut client = group(&node).await;
    let mut request = tonic::Request::new(GetObjectRequest { id: unique("traced") });
    let parent = format!("00-{trace}-b7ad6b7169203331-01");
    request.metadata_mut().insert("traceparent", parent.parse().unwrap());
    assert_eq!(assert_metadata(&client.get(request).await.unwrap(), "quorum"), trace);
}

#[tokio::test]
async fn add_to_group_ledger_validates_replica() {
    let (node, id) = (NODE.get(), unique("ledger"));
    let (mut client, me) = (group(&node).await, node.id().await);
    put(&mut client, &id, "x").await;
    let entry = |object: &str, peer: &str| AddToGroupLedgerRequest {
        object_id: object.to_owned(),
        peer_id: peer.to_owned(),
        ttl: 0,
    };
    // This node already has a replica, so the entry is a duplicate.
    assert!(!client.add_to_group_ledger(entry(&id, &me)).await.unwrap().into_inner().result);
    let missing = unique("not-held");
    let response = client.add_to_group_ledger(entry(&missing, &me)).await;
    assert_status(response, Code::FailedPrecondition, &missing);
    let unknown_peer = unknown_peer_id();
    let response = client.add_to_group_ledger(entry(&id, &unknown_peer)).await;
    assert_status(response, Code::FailedPrecondition, &unknown_peer);
    assert_bad_field(client.add_to_group_ledger(entry("", &me)).await, "objectId", "id");
    assert_bad_field(client.add_to_group_ledger(entry("a\nb", &me)).await, "objectId", "control");
    let ledger = node.http().get("/nomad/storage/get/object-ledger").await.ok();
    let holders = ledger[&id].as_array().unwrap();
    assert_eq!(holders.len(), 1, "{ledger}");
    assert_eq!(holders[0]["id"], me);
    assert!(ledger[&missing].is_null(), "{ledger}");
}

#[tokio::test]
async fn remove_peer_group_ledger_rejects_unknown_peer_and_self() {
    let node = NODE.get();
    let (mut client, me) = (group(&node).await, node.id().await);
    let of = |peer: &str| RemovePeerGroupLedgerRequest { peer_id: peer.to_owned() };
    let response = client.remove_peer_group_ledger(of(&unknown_peer_id())).await.unwrap();
    assert!(!response.into_inner().result);
    let response = client.remove_peer_group_ledger(of(&me)).await;
    assert_status(response, Code::FailedPrecondition, &me);
    let response = client.remove_peer_group_ledger(of("")).await;
    assert_status(response, Code::InvalidArgument, "peer");
}

#[tokio::test]
async fn writes_return_versions_and_listing_is_paged() {
    let (node, prefix) = (NODE.get(), unique("listed"));
    let mut client = group(&node).await;
    let mut versions = Vec::new();
    for number in 0..5 {
        let object = object(&format!("{prefix}/{number}"), "x");
        let written = client.put(put_request(object.clone())).await.unwrap().into_inner();
        assert_eq!((written.result, &*written.durability), (true, "quorum"));
        let upsert = UpsertObjectRequest { object: Some(object) };
        let replaced = client.upsert(upsert).await.unwrap().into_inner();
        assert!(!replaced.created && replaced.version > written.version, "{replaced:?}");
        versions.push(replaced.version);
    }
    let wanted = ListObjectsRequest { prefix, page_size: 2, ..Default::default() };
    let mut pages = client.list(wanted).await.unwrap().into_inner();
    let mut listed = Vec::new();
    while let Some(page) = pages.message().await.unwrap() {
        assert!(page.items.len() <= 2, "{page:?}");
        listed.extend(page.items.into_iter().map(|item| item.version));
    }
    assert_eq!(listed, versions);
}

/// A thousand operations in one request, with a result for each, over gRPC and REST.
#[tokio::test]
async fn batch_works_over_grpc_and_rest() {
    let (node, prefix) = (NODE.get(), unique("batch"));
    let mut client = group(&node).await;
    let puts = (0..1_000).map(|number| {
        let object = Some(object(&format!("{prefix}/{number}"), number.to_string()));
        let put = BatchPut { object, create: true };
        BatchOperation { operation: Some(Operation::Put(put)) }
    });
    let batch = BatchRequest { operations: puts.collect() };
    let results = client.batch(batch).await.unwrap().into_inner().results;
    assert_eq!(results.len(), 1_000);
    assert!(results.iter().all(|result| result.status == 201), "{:?}", results[0]);

    let lines = (0..1_000).map(|number| {
        let id = format!("{prefix}/{number}");
        let kind = if number % 2 == 0 { "get" } else { "delete" };
        format!("{}\n", json!({ kind: { "id": id } }))
    });
    let http = node.http();
    let call = http.call("POST", "/nomad/v1/batch").header("content-type", "application/x-ndjson");
    let response = call.body(lines.collect::<String>()).send().await.expect(200).text();
    let results: Vec<Value> =
        response.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(results.len(), 1_000);
    for (number, result) in results.iter().enumerate() {
        if number % 2 == 0 {
            assert_eq!(value_of(&result["object"]), number.to_string().as_bytes(), "{result}");
        } else {
            assert_eq!(result["status"], 204, "{result}");
        }
    }
}

#[tokio::test]
async fn health_check_reports_serving() {
    let node = NODE.get();
    let response = group(&node).await.health_check(()).await.unwrap().into_inner();
    assert_eq!(response.status(), ServingStatus::Serving);
}

#[tokio::test]
async fn health_check_watch_reports_drain() {
    let mut node = Node::start();
    let mut client = group(&node).await;
    let mut watch = client.health_check_watch(()).await.unwrap().into_inner();
    let limit = Duration::from_secs(10);
    let first = crate::support::within("the initial status", limit, watch.message())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(first.status(), ServingStatus::Serving);
    node.signal(rustix::process::Signal::TERM);
    let second =
        crate::support::within("the status change", limit, watch.message()).await.unwrap().unwrap();
    assert_eq!(second.status(), ServingStatus::NotServing);
    // An open watch does not delay the drain.
    assert_eq!(node.exited(limit).await.code(), Some(0));
}

#[tokio::test]
async fn overlay_tier_supports_crud() {
    let (node, id, before) = (NODE.get(), unique("overlay"), unix_now());
    let mut client = overlay(&node).await;
    let get = |id: &str| peerstorage::GetObjectRequest { id: id.to_owned() };
    let put = |object| peerstorage::PutObjectRequest { object: Some(object) };
    let update = |object| peerstorage::UpdateObjectRequest { object: Some(object) };
    let delete = |version: &str| peerstorage::DeleteObjectRequest {
        id: id.clone(),
        version: version.to_owned(),
    };
    let absent = client.get(get(&id)).await.unwrap().into_inner();
    assert!(!absent.result && absent.object.is_none());
    assert!(!client.update(update(object(&id, "x"))).await.unwrap().into_inner().result);
    assert!(!client.delete(delete("")).await.unwrap().into_inner().result);
    let sent =
        GameObjectGrpc { creation_time: 1_700_000_000, ttl: before + 900, ..object(&id, "one") };
    assert!(client.put(put(sent.clone())).await.unwrap().into_inner().result);
    assert!(!client.put(put(sent)).await.unwrap().into_inner().result);
    let found = client.get(get(&id)).await.unwrap().into_inner().object.unwrap();
    assert_eq!(found.value, "one");
    assert_eq!((found.creation_time, found.ttl), (1_700_000_000, before + 900));
    assert!(found.last_modified >= before && !found.version.is_empty());
    assert!(client.update(update(object(&id, "two"))).await.unwrap().into_inner().result);
    let rest = format!("/nomad/overlay-storage/get/{}", segment(&id));
    let object = node.http().get(&rest).await.ok();
    assert_eq!(crate::support::json::value_of(&object), b"two");
    assert_status(
        client.delete(delete(&found.version)).await,
        Code::FailedPrecondition,
        &found.version,
    );
    assert!(client.delete(delete("")).await.unwrap().into_inner().result);
    assert!(!client.get(get(&id)).await.unwrap().into_inner().result);
    node.http().get(&rest).await.problem(404, "NOT_FOUND");
}

#[tokio::test]
async fn overlay_tier_validates_input() {
    let node = NODE.get();
    let mut client = overlay(&node).await;
    let empty = peerstorage::GetObjectRequest { id: String::new() };
    assert_bad_field(client.get(empty).await, "id", "id");
    let expired = GameObjectGrpc { ttl: 3_600, ..object(&unique("past"), "x") };
    let expired = peerstorage::PutObjectRequest { object: Some(expired) };
    assert_bad_field(client.put(expired).await, "ttl", "3600");
    let nothing = peerstorage::UpdateObjectRequest { object: None };
    assert_bad_field(client.update(nothing).await, "object", "object");
}
