//! Tests of get, put, update and delete, in both tiers.

use bytes::Bytes;
use tonic::Code;
use tonic_types::StatusExt as _;

use super::{GROUP, OVERLAY, call, call_with, edges, send};
use crate::{
    grpc::GrpcEdge,
    test_backend::{NOW, TestNode},
};
use nomad_core::model::trace::TraceId;
use nomad_proto::{
    groupstorage::{
        BatchOperation, BatchPut, BatchRequest, BatchResponse, DeleteObjectRequest,
        DeleteObjectResponse, GetObjectRequest, GetObjectResponse, PutObjectRequest,
        PutObjectResponse, UpdateObjectRequest, UpdateObjectResponse, UpsertObjectRequest,
        UpsertObjectResponse, batch_operation::Operation,
    },
    models::GameObjectGrpc,
};

fn object(id: &str, value: &'static [u8]) -> GameObjectGrpc {
    let value = Bytes::from_static(value);
    GameObjectGrpc { id: id.into(), creation_time: 5, value, ..GameObjectGrpc::default() }
}

struct Client {
    edge: GrpcEdge,
    service: &'static str,
}

impl Client {
    async fn get(&self, id: &str) -> Option<GameObjectGrpc> {
        let path = format!("{}/get", self.service);
        let message = GetObjectRequest { id: id.into() };
        let response: GetObjectResponse = call(&self.edge, &path, &message).await.unwrap();
        assert_eq!(response.result, response.object.is_some());
        response.object
    }

    async fn put(&self, object: GameObjectGrpc) -> Result<bool, tonic::Status> {
        let path = format!("{}/put", self.service);
        let message = PutObjectRequest { object: Some(object) };
        let response: PutObjectResponse = call(&self.edge, &path, &message).await?;
        Ok(response.result)
    }

    async fn update(&self, object: GameObjectGrpc) -> Result<bool, tonic::Status> {
        let path = format!("{}/update", self.service);
        let message = UpdateObjectRequest { object: Some(object) };
        let response: UpdateObjectResponse = call(&self.edge, &path, &message).await?;
        Ok(response.result)
    }

    async fn delete(&self, id: &str, version: &str) -> Result<bool, tonic::Status> {
        let path = format!("{}/delete", self.service);
        let message = DeleteObjectRequest { id: id.into(), version: version.into() };
        let response: DeleteObjectResponse = call(&self.edge, &path, &message).await?;
        Ok(response.result)
    }
}

#[tokio::test]
async fn crud_works_through_both_tiers() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let group = Client { edge: edge.clone(), service: GROUP };
    let overlay = Client { edge, service: OVERLAY };
    for (client, other) in [(&group, &overlay), (&overlay, &group)] {
        assert!(!client.update(object("a", b"x")).await.unwrap());
        assert!(client.put(object("a", b"one")).await.unwrap());
        assert!(!client.put(object("a", b"two")).await.unwrap());
        let stored = client.get("a").await.unwrap();
        assert_eq!((&stored.value[..], stored.creation_time, stored.ttl), (&b"one"[..], 5, 0));
        assert_eq!(stored.last_modified, NOW as i64);
        assert_eq!(other.get("a").await, Some(stored.clone()));
        let replaced = GameObjectGrpc { creation_time: 77, ..object("a", b"two") };
        assert!(client.update(replaced).await.unwrap());
        let now = client.get("a").await.unwrap();
        assert_eq!((&now.value[..], now.creation_time), (&b"two"[..], 5));
        assert!(now.version > stored.version);
        assert!(client.delete("a", "").await.unwrap());
        assert!(!client.delete("a", "").await.unwrap());
        assert_eq!(client.get("a").await, None);
    }
    node.stop().await;
}

#[tokio::test]
async fn write_returns_version_and_durability() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let safe = [("nomad-mode", "safe")];
    let put = PutObjectRequest { object: Some(object("a", b"one")) };
    let path = format!("{GROUP}/put");
    let (_, response) = call_with::<PutObjectResponse>(&edge, &path, &safe, &put).await;
    let created = response.unwrap();
    assert_eq!((created.result, &*created.durability), (true, "quorum"));
    let refused = call::<PutObjectResponse>(&edge, &path, &put).await.unwrap();
    assert_eq!((refused.result, &*refused.version), (false, ""));
    let object = GameObjectGrpc { version: created.version, ..object("a", b"two") };
    let update = UpdateObjectRequest { object: Some(object.clone()) };
    let path = format!("{GROUP}/update");
    let fast = [("nomad-mode", "fast")];
    let updated = call_with::<UpdateObjectResponse>(&edge, &path, &fast, &update).await.1.unwrap();
    assert_eq!((updated.result, &*updated.durability), (true, "local"));
    let client = Client { edge: edge.clone(), service: GROUP };
    assert_eq!(client.get("a").await.unwrap().version, updated.version);

    let path = format!("{GROUP}/upsert");
    let upsert = async |id: &str, version: &str| {
        let object = GameObjectGrpc { id: id.into(), version: version.into(), ..object.clone() };
        let upsert = UpsertObjectRequest { object: Some(object) };
        call::<UpsertObjectResponse>(&edge, &path, &upsert).await
    };
    let replaced = upsert("a", "").await.unwrap();
    assert!(!replaced.created && replaced.version > updated.version, "{replaced:?}");
    assert!(upsert("b", "").await.unwrap().created);
    assert!(!upsert("a", &replaced.version).await.unwrap().created);
    for id in ["a", "none"] {
        let status = upsert(id, &replaced.version).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{id}");
    }
    node.stop().await;
}

#[tokio::test]
async fn batch_returns_one_result_per_operation() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let put = |object, create| Operation::Put(BatchPut { object: Some(object), create });
    let get = |id: &str| Operation::Get(GetObjectRequest { id: id.into() });
    let delete = |version: &str| {
        Operation::Delete(DeleteObjectRequest { id: "a".into(), version: version.into() })
    };
    let table = [
        (put(object("a", b"one"), true), 201, ""),
        (put(object("a", b"two"), true), 412, "FAILED_PRECONDITION"),
        (put(object("a", b"three"), false), 204, ""),
        (put(object("", b""), false), 400, "INVALID_ARGUMENT"),
        (Operation::Put(BatchPut::default()), 400, "INVALID_ARGUMENT"),
        (get("a"), 200, ""),
        (get("b"), 404, "NOT_FOUND"),
        (delete("0000000000000001-0000000000000001"), 412, "FAILED_PRECONDITION"),
        (delete(""), 204, ""),
    ];
    let operation = |operation: &Operation| BatchOperation { operation: Some(operation.clone()) };
    let operations: Vec<_> = table.iter().map(|(one, ..)| operation(one)).collect();
    let path = format!("{GROUP}/batch");
    let request = BatchRequest { operations: operations.clone() };
    let response: BatchResponse = call(&edge, &path, &request).await.unwrap();
    assert_eq!(response.results.len(), table.len());
    for ((operation, status, code), result) in table.iter().zip(&response.results) {
        assert_eq!((result.status, &*result.code), (*status, *code), "{operation:?}: {result:?}");
    }
    assert_eq!(&response.results[5].object.as_ref().unwrap().value[..], b"three");

    let none = BatchOperation { operation: None };
    for operations in [vec![], vec![none], vec![operations[0].clone(); 1_001]] {
        let refused = call::<BatchResponse>(&edge, &path, &BatchRequest { operations }).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }
    assert_eq!(
        Client { edge, service: GROUP }.get("a").await,
        None,
        "a refused batch does nothing"
    );
    node.stop().await;
}

#[tokio::test]
async fn expected_version_guards_update_and_delete() {
    let node = TestNode::start().await;
    let client = Client { edge: edges(&node).0, service: GROUP };
    client.put(object("a", b"one")).await.unwrap();
    let version = client.get("a").await.unwrap().version;
    let at = |version: &str| GameObjectGrpc { version: version.into(), ..object("a", b"two") };
    assert!(client.update(at(&version)).await.unwrap());
    for refused in [client.update(at(&version)).await, client.delete("a", &version).await] {
        let status = refused.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert!(status.message().contains(&version), "{status}");
    }
    let status = client.update(at("7")).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    let violations = status.get_details_bad_request().unwrap().field_violations;
    assert_eq!(violations[0].field, "object.version");
    let version = client.get("a").await.unwrap().version;
    assert!(client.delete("a", &version).await.unwrap());
    assert!(!client.delete("a", &version).await.unwrap());
    node.stop().await;
}

#[tokio::test]
async fn invalid_object_is_not_stored_and_error_names_field() {
    let node = TestNode::start().await;
    let client = Client { edge: edges(&node).0, service: GROUP };
    let max = node.backend.config.node.storage.max_object_bytes as usize;
    let large = GameObjectGrpc { value: vec![0; max + 1].into(), ..object("b", b"") };
    let passed = GameObjectGrpc { ttl: 60, ..object("b", b"") };
    let negative = GameObjectGrpc { ttl: -1, ..object("b", b"") };
    let huge = GameObjectGrpc { value: vec![0; max + (70 << 10)].into(), ..object("b", b"") };
    let table = [
        (large, Some("object.value"), "TOO_LARGE", max.to_string()),
        (passed, Some("object.ttl"), "INVALID_ARGUMENT", "ttl 60".to_owned()),
        (negative, Some("object.ttl"), "INVALID_ARGUMENT", "-1".to_owned()),
        (huge, None, "TOO_LARGE", (max + (64 << 10)).to_string()),
    ];
    for (object, field, reason, text) in table {
        let status = client.put(object).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains(&text), "{status}");
        let details = status.get_error_details();
        assert_eq!(details.error_info().unwrap().reason, reason);
        let at = details.bad_request().map(|bad| bad.field_violations[0].field.as_str());
        assert_eq!(at, field);
    }
    assert_eq!(client.get("b").await, None);
    let whole = GameObjectGrpc { value: vec![1; max].into(), ..object("b", b"") };
    assert!(client.put(whole).await.unwrap());
    assert_eq!(client.get("b").await.unwrap().value.len(), max);
    node.stop().await;
}

#[tokio::test]
async fn responses_include_request_id_and_durability() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let put = |id: &str| PutObjectRequest { object: Some(object(id, b"v")) };
    let path = format!("{GROUP}/put");
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let parent = format!("00-{trace}-00f067aa0ba902b7-01");
    let safe = [("nomad-mode", "safe"), ("traceparent", parent.as_str())];
    let (head, response) = call_with::<PutObjectResponse>(&edge, &path, &safe, &put("a")).await;
    assert!(response.unwrap().result);
    assert_eq!(head["nomad-durability"], "quorum");
    assert_eq!(head["nomad-request-id"], trace);
    let fast = [("nomad-mode", "fast")];
    let (head, _) = call_with::<PutObjectResponse>(&edge, &path, &fast, &put("b")).await;
    assert_eq!(head["nomad-durability"], "local");
    let id: TraceId = head["nomad-request-id"].to_str().unwrap().parse().unwrap();
    assert_ne!(id, TraceId(0));

    let parallel = [("nomad-mode", "parallel")];
    let (head, response) = call_with::<PutObjectResponse>(&edge, &path, &parallel, &put("c")).await;
    let status = response.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    let request = status.get_details_request_info().unwrap().request_id;
    assert_eq!(head["nomad-request-id"], request.as_str());
    assert_eq!(head["nomad-durability"], "local");
    let (head, response) = send(&edge, "/no/such", &[], Bytes::new()).await;
    assert_eq!(response.unwrap_err().code(), Code::Unimplemented);
    assert_eq!(head["nomad-durability"], "local");
    // A refusal and a read that a quorum decided both report `quorum`.
    let mut stale = object("a", b"w");
    stale.version = "0000000000000001-0000000000000001".into();
    let update = UpdateObjectRequest { object: Some(stale) };
    let path = format!("{GROUP}/update");
    let (head, response) = call_with::<UpdateObjectResponse>(&edge, &path, &safe, &update).await;
    assert_eq!(response.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(head["nomad-durability"], "quorum");
    let get = GetObjectRequest { id: "a".into() };
    let path = format!("{GROUP}/get");
    let (head, response) = call_with::<GetObjectResponse>(&edge, &path, &safe, &get).await;
    assert!(response.unwrap().result);
    assert_eq!(head["nomad-durability"], "quorum");
    let get = GetObjectRequest { id: "c".into() };
    let path = format!("{GROUP}/get");
    let (head, response) = call_with::<GetObjectResponse>(&edge, &path, &parallel, &get).await;
    assert!(!response.unwrap().result);
    assert_eq!(head["nomad-durability"], "local");
    node.stop().await;
}

#[tokio::test]
async fn reused_request_id_with_different_write_is_rejected() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let name = [("nomad-request-id", "000000000000000000000000000000a1")];
    let path = format!("{GROUP}/put");
    let put = |value| PutObjectRequest { object: Some(object("a", value)) };
    for _ in 0..2 {
        let (_, response) = call_with::<PutObjectResponse>(&edge, &path, &name, &put(b"one")).await;
        assert!(response.unwrap().result, "a retry succeeds");
    }
    let (_, other) = call_with::<PutObjectResponse>(&edge, &path, &name, &put(b"two")).await;
    let delete = DeleteObjectRequest { id: "a".into(), version: String::new() };
    let path = format!("{GROUP}/delete");
    let (_, removed) = call_with::<DeleteObjectResponse>(&edge, &path, &name, &delete).await;
    for status in [other.unwrap_err(), removed.unwrap_err()] {
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains("2025-06-15T15:06:40Z"), "{status}");
        let reason = status.get_error_details().error_info().unwrap().reason.clone();
        assert_eq!(reason, "REQUEST_ID_REUSED");
    }
    node.stop().await;
}

#[tokio::test]
async fn expired_or_malformed_timeout_fails_the_call() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let path = format!("{GROUP}/put");
    let put = PutObjectRequest { object: Some(object("a", b"v")) };
    for (timeout, code) in [("0n", Code::DeadlineExceeded), ("soon", Code::InvalidArgument)] {
        let headers = [("grpc-timeout", timeout)];
        let (_, response) = call_with::<PutObjectResponse>(&edge, &path, &headers, &put).await;
        assert_eq!(response.unwrap_err().code(), code, "{timeout}");
    }
    let client = Client { edge, service: GROUP };
    assert_eq!(client.get("a").await, None);
    node.stop().await;
}

#[tokio::test]
async fn each_call_is_counted_once_with_its_code() {
    let node = TestNode::start().await;
    let client = Client { edge: edges(&node).0, service: OVERLAY };
    client.put(object("a", b"v")).await.unwrap();
    client.put(object("", b"v")).await.unwrap_err();
    let metrics = node.backend.metrics.encode();
    for code in [0, 3] {
        let labels = format!(r#"operation="PeerStorageService/put",code="{code}"}} 1"#);
        assert!(metrics.contains(&labels), "{metrics}");
    }
    node.stop().await;
}
