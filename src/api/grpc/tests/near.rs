//! Tests of the condition `near`, of a move in a transaction, and of `clamp`.

use tonic::Code;

use super::{GROUP, call, edges};
use crate::test_backend::TestNode;
use nomad_proto::{
    groupstorage::{
        BatchResult, ConditionalOperation, IncrementRequest, Near, TransactionOperation,
        TransactionRequest, TransactionResponse, WriteIfRequest, near::Anchor,
        transaction_operation::Operation, write_if_request,
    },
    models::Position,
    spatial::SetPositionRequest,
};

fn at(x: f64) -> Position {
    Position { x, y: 1.0, z: None }
}

fn hit(by: i64) -> IncrementRequest {
    IncrementRequest {
        id: "orc".into(),
        by: Some(by),
        min: Some(0),
        clamp: true,
        ..Default::default()
    }
}

fn step(operation: Operation) -> TransactionOperation {
    TransactionOperation { operation: Some(operation), ..Default::default() }
}

fn move_to(x: f64) -> TransactionOperation {
    let position = Some(at(x));
    step(Operation::Move(SetPositionRequest { id: "orc".into(), position, ..Default::default() }))
}

#[tokio::test]
async fn writes_apply_only_near_a_point_and_stop_at_their_bound() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let near = |x| Some(Near { anchor: Some(Anchor::Point(at(x))), distance: 1.0 });
    let transaction = async |operations| {
        let (path, request) = (format!("{GROUP}/transaction"), TransactionRequest { operations });
        call::<TransactionResponse>(&edge, &path, &request).await.map_err(|it| it.code())
    };
    let hit_from = async |near, by| {
        let operation = Some(write_if_request::Operation::Increment(hit(by)));
        let request = WriteIfRequest { condition: String::new(), operation, near };
        let result = call::<BatchResult>(&edge, &format!("{GROUP}/writeIf"), &request).await;
        result.map(|it| it.number).map_err(|it| it.code())
    };
    transaction(vec![step(Operation::Increment(hit(8))), move_to(2.0)]).await.unwrap();
    assert_eq!(hit_from(near(5.0), -5).await, Err(Code::FailedPrecondition));
    assert_eq!(hit_from(Some(Near::default()), -5).await, Err(Code::InvalidArgument));
    assert_eq!(hit_from(near(3.0), -5).await, Ok(Some(3)));

    let flee = |x| {
        let operation = Some(Box::new(step(Operation::Increment(hit(0)))));
        let check = ConditionalOperation { condition: String::new(), operation, near: near(x) };
        vec![step(Operation::Conditional(Box::new(check))), move_to(9.0)]
    };
    assert_eq!(transaction(flee(5.0)).await.unwrap_err(), Code::FailedPrecondition);
    transaction(flee(3.0)).await.unwrap();
    assert_eq!(hit_from(near(3.0), -5).await, Err(Code::FailedPrecondition));
    assert_eq!(hit_from(near(9.0), -5).await, Ok(Some(0)));
    node.stop().await;
}
