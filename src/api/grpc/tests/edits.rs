//! Tests of increment, patch and touch, alone and in a batch.

use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{GROUP, call, call_with, edges};
use crate::{
    grpc::GrpcEdge,
    test_backend::{NOW, TestNode},
};
use nomad_proto::{
    groupstorage::{
        BatchOperation, BatchRequest, BatchResponse, GetObjectRequest, GetObjectResponse,
        IncrementRequest, IncrementResponse, PatchRequest, PatchResponse, TouchRequest,
        TouchResponse, batch_operation::Operation,
    },
    models::GameObjectGrpc,
};

fn increment_by(by: Option<i64>) -> IncrementRequest {
    IncrementRequest { id: "a".into(), by, pointer: "/n".into(), ..Default::default() }
}

fn patch_of(patch: &str) -> PatchRequest {
    PatchRequest { id: "a".into(), patch: patch.into(), ..Default::default() }
}

fn touch_at(ttl: Option<i64>) -> TouchRequest {
    TouchRequest { id: "a".into(), ttl, ..Default::default() }
}

async fn get(edge: &GrpcEdge) -> GameObjectGrpc {
    let request = GetObjectRequest { id: "a".into() };
    let response: GetObjectResponse = call(edge, &format!("{GROUP}/get"), &request).await.unwrap();
    response.object.unwrap()
}

fn reason(status: &Status) -> (Code, String) {
    (status.code(), status.get_details_error_info().unwrap().reason)
}

#[tokio::test]
async fn increment_returns_number_or_names_refusal() {
    let node = TestNode::start().await;
    let ((edge, _), path) = (edges(&node), format!("{GROUP}/increment"));
    let increment = async |request| call::<IncrementResponse>(&edge, &path, &request).await;
    let failed = (Code::FailedPrecondition, "FAILED_PRECONDITION".to_owned());
    let missing = increment(IncrementRequest { must_exist: true, ..increment_by(None) }).await;
    assert_eq!(reason(&missing.unwrap_err()), failed);
    let first = increment(increment_by(None)).await.unwrap();
    assert_eq!((first.number, first.created, &*first.durability), (1, true, "quorum"));
    let of_first = IncrementRequest { version: first.version, ..increment_by(Some(i64::MAX - 1)) };
    let second = increment(of_first.clone()).await.unwrap();
    assert_eq!((second.number, second.created), (i64::MAX, false));
    assert_eq!(reason(&increment(of_first).await.unwrap_err()), failed);
    let overflow = increment(increment_by(None)).await.unwrap_err();
    assert_eq!(reason(&overflow), (Code::FailedPrecondition, "EDIT_REFUSED".to_owned()));
    let (fast, request) = ([("nomad-mode", "fast")], increment_by(Some(-1)));
    let (_, refused) = call_with::<IncrementResponse>(&edge, &path, &fast, &request).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(get(&edge).await.version, second.version);
    node.stop().await;
}

#[tokio::test]
async fn patch_and_touch_change_only_existing_object() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let patch =
        async |text| call::<PatchResponse>(&edge, &format!("{GROUP}/patch"), &patch_of(text)).await;
    let touch =
        async |ttl| call::<TouchResponse>(&edge, &format!("{GROUP}/touch"), &touch_at(ttl)).await;
    let later = NOW as i64 + 60;
    assert!(!patch("{}").await.unwrap().result && !touch(Some(later)).await.unwrap().result);
    let path = format!("{GROUP}/increment");
    call::<IncrementResponse>(&edge, &path, &increment_by(None)).await.unwrap();
    assert!(touch(Some(later)).await.unwrap().result);
    let patched = patch(r#"{"p":true}"#).await.unwrap();
    for ttl in [None, Some(-1), Some(5)] {
        assert_eq!(touch(ttl).await.unwrap_err().code(), Code::InvalidArgument, "{ttl:?}");
    }
    assert_eq!(patch("{").await.unwrap_err().code(), Code::InvalidArgument);
    let object = get(&edge).await;
    assert_eq!((object.version, object.ttl), (patched.version, later));
    assert_eq!(object.value, r#"{"n":1,"p":true}"#);
    touch(Some(0)).await.unwrap();
    assert_eq!(get(&edge).await.ttl, 0);
    node.stop().await;
}

#[tokio::test]
async fn batch_returns_number_of_each_increment() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let table = [
        (Operation::Patch(patch_of("{}")), (404, None)),
        (Operation::Increment(increment_by(Some(0))), (201, Some(0))),
        (Operation::Patch(patch_of(r#"{"n":7}"#)), (204, None)),
        (Operation::Increment(increment_by(None)), (200, Some(8))),
        (
            Operation::Increment(IncrementRequest { max: Some(8), ..increment_by(None) }),
            (409, None),
        ),
        (Operation::Touch(touch_at(None)), (400, None)),
        (Operation::Touch(touch_at(Some(0))), (204, None)),
    ];
    let (operations, expected): (Vec<_>, Vec<_>) = table.into_iter().unzip();
    let operations = operations.into_iter().map(|one| BatchOperation { operation: Some(one) });
    let request = BatchRequest { operations: operations.collect() };
    let response: BatchResponse = call(&edge, &format!("{GROUP}/batch"), &request).await.unwrap();
    let results: Vec<_> = response.results.iter().map(|one| (one.status, one.number)).collect();
    assert_eq!(results, expected);
    node.stop().await;
}
