//! `GroupStorageService.pipeline`, which is a session like a watch.

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt as _;
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::{
    Fixture,
    security::{Secure, streaming},
    until, within,
};
use crate::access::tests::HOUR;
use nomad_proto::{
    groupstorage::{
        BatchOperation, BatchPut, BatchResult, GetObjectRequest, IncrementRequest,
        PipelineOperation, PipelineRequest, PipelineResponse, batch_operation::Operation,
        group_storage_service_client::GroupStorageServiceClient, pipeline_operation::Spatial,
    },
    models::{GameObjectGrpc, Position},
    spatial::{NearbyRequest, SetPositionRequest},
};

const KEY: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

struct Pipeline {
    requests: mpsc::Sender<PipelineRequest>,
    responses: Streaming<PipelineResponse>,
    sent: u64,
}

impl Pipeline {
    async fn open(fixture: &Fixture, token: &str) -> Self {
        let client = GroupStorageServiceClient::connect(format!("http://{}", fixture.storage));
        let (requests, request) = streaming(token);
        let responses = within(client.await.unwrap().pipeline(request)).await.unwrap().into_inner();
        Self { requests, responses, sent: 0 }
    }

    async fn send(&mut self, mut operations: Vec<PipelineOperation>) {
        for operation in &mut operations {
            self.sent += 1;
            operation.tag = self.sent;
        }
        self.requests.send(PipelineRequest { operations, token: String::new() }).await.unwrap();
    }

    /// Returns the next results, in the order of their operations.
    async fn results(&mut self, count: usize) -> Vec<BatchResult> {
        let mut results = BTreeMap::new();
        while results.len() < count {
            for it in within(self.responses.next()).await.unwrap().unwrap().results {
                assert_eq!(results.insert(it.tag, it.result.unwrap()), None);
            }
        }
        results.into_values().collect()
    }

    async fn run<const N: usize>(
        &mut self,
        operations: [PipelineOperation; N],
    ) -> [BatchResult; N] {
        self.send(operations.into()).await;
        self.results(N).await.try_into().unwrap()
    }

    async fn error(&mut self) -> Status {
        within(self.responses.next()).await.unwrap().unwrap_err()
    }
}

fn operation(operation: Operation) -> PipelineOperation {
    let operation = Some(BatchOperation { operation: Some(operation) });
    PipelineOperation { operation, ..PipelineOperation::default() }
}

fn get(id: &str) -> PipelineOperation {
    operation(Operation::Get(GetObjectRequest { id: id.into() }))
}

fn create(id: &str, size_bytes: usize) -> PipelineOperation {
    let object =
        GameObjectGrpc { id: id.into(), value: vec![1; size_bytes].into(), ..Default::default() };
    operation(Operation::Put(BatchPut { object: Some(object), create: true }))
}

fn increment(id: &str) -> PipelineOperation {
    operation(Operation::Increment(IncrementRequest { id: id.into(), ..Default::default() }))
}

#[tokio::test]
async fn operations_on_one_object_run_in_order_and_finish_after_the_last_request() {
    let fixture = Fixture::start().await;
    let mut pipeline = Pipeline::open(&fixture, "").await;
    for _ in 0..3 {
        pipeline.send((0..600).map(|n| increment(&format!("n{}", n % 300))).collect()).await;
    }
    pipeline.requests = mpsc::channel(1).0;
    let numbers = pipeline.results(1_800).await.into_iter().map(|result| result.number.unwrap());
    assert!(numbers.eq((0..1_800).map(|n| n / 300 + 1)));
    assert!(within(pipeline.responses.next()).await.is_none());
    assert_eq!(fixture.node.backend.admission.in_flight(), 0);
    fixture.stop().await;
}

#[tokio::test]
async fn result_overtakes_operations_on_another_object() {
    let fixture = Fixture::start().await;
    let mut pipeline = Pipeline::open(&fixture, "").await;
    pipeline.send(vec![increment("a"), increment("a"), get("b")]).await;
    assert_eq!(within(pipeline.responses.next()).await.unwrap().unwrap().results[0].tag, 3);
    fixture.stop().await;
}

#[tokio::test]
async fn bad_operation_fails_alone_and_oversized_message_ends_the_stream() {
    let fixture = Fixture::start().await;
    let mut pipeline = Pipeline::open(&fixture, "").await;
    let bad = [
        PipelineOperation::default(),
        get(""),
        PipelineOperation { mode: "slow".into(), ..create("a", 1) },
        PipelineOperation { request_id: "1".into(), ..create("a", 1) },
        PipelineOperation { request_id: KEY.into(), resend: "soon".into(), ..create("a", 1) },
    ];
    let fields = ["operation", "id", "mode", "requestId", "resend"].map(|it| (400, it.to_owned()));
    assert_eq!(pipeline.run(bad).await.map(|it| (it.status, it.field)), fields);
    let results = pipeline.run([get("a"), create("a", 1), create("a", 1), get("a")]).await;
    assert_eq!(results.map(|it| it.status), [404, 201, 412, 200]);
    pipeline.send(vec![increment("n")]).await;
    pipeline.send(vec![increment("n"); 1_001]).await;
    assert_eq!(pipeline.results(1).await[0].number, Some(1));
    assert!(pipeline.error().await.message().contains("1001 operations"));
    assert_eq!(Pipeline::open(&fixture, "").await.run([increment("n")]).await[0].number, Some(2));
    fixture.stop().await;
}

#[tokio::test]
async fn retry_on_another_stream_applies_once() {
    let fixture = Fixture::start().await;
    for resend in ["", "20"] {
        let keyed = |it| PipelineOperation { request_id: KEY.into(), resend: resend.into(), ..it };
        let mut pipeline = Pipeline::open(&fixture, "").await;
        let [same, other] = pipeline.run([increment("n"), create("n", 1)].map(keyed)).await;
        assert_eq!(same.number, Some(1));
        assert!(other.code.contains("REUSED"), "{other:?}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn client_that_does_not_read_holds_up_only_its_own_operations() {
    let fixture = Fixture::start().await;
    let (mut slow, mut other) =
        (Pipeline::open(&fixture, "").await, Pipeline::open(&fixture, "").await);
    assert_eq!(slow.run([create("large", 1 << 20)]).await[0].status, 201);
    slow.send(vec![get("large"); 40]).await;
    slow.send(vec![increment("n")]).await;
    let admission = &fixture.node.backend.admission;
    until(|| admission.in_flight() == 2).await;
    assert_eq!(other.run([increment("n")]).await[0].number, Some(1));
    // The client's default limit on a message is 4 MiB.
    assert_eq!(slow.results(41).await[40].number, Some(2));
    slow.send(vec![get("large"); 40]).await;
    until(|| admission.in_flight() == 1).await;
    drop(slow);
    until(|| admission.in_flight() == 0).await;
    fixture.stop().await;
}

#[tokio::test]
async fn stream_ends_when_idle_and_when_the_node_drains() {
    let fixture = Fixture::with(|it| it.limits.idle_timeout = Duration::from_secs(1)).await;
    let idle = Pipeline::open(&fixture, "").await.error().await;
    assert!(idle.message().contains("limits.idleTimeout"), "{idle}");
    fixture.stop().await;
    let fixture = Fixture::start().await;
    let mut pipeline = Pipeline::open(&fixture, "").await;
    let (error, ()) = tokio::join!(pipeline.error(), fixture.drain());
    assert!(
        error.code() == Code::Unavailable && error.message().contains("another node"),
        "{error}"
    );
    fixture.stop().await;
}

#[tokio::test]
async fn operations_follow_the_current_token() {
    let secure = Secure::start().await;
    let mut pipeline =
        Pipeline::open(&secure.fixture, &secure.token("1", "read:player:1", HOUR)).await;
    let operations = [get("player:1"), get("player:10"), create("item:1", 1)];
    assert_eq!(pipeline.run(operations.clone()).await.map(|it| it.status), [200, 403, 403]);
    let token = secure.token("1", "write:item:*", HOUR);
    pipeline.requests.send(PipelineRequest { operations: Vec::new(), token }).await.unwrap();
    assert_eq!(pipeline.run(operations).await.map(|it| it.status), [403, 403, 201]);
    secure.revoke("1").await;
    assert_eq!(pipeline.error().await.code(), Code::Unauthenticated);
    let mut limited =
        Pipeline::open(&secure.fixture, &secure.token("2", "read:* rate:5", HOUR)).await;
    limited.send(vec![get("player:1"); 1_000]).await;
    assert!(limited.results(1_000).await.iter().any(|result| result.status == 429));
    secure.fixture.stop().await;
}

#[tokio::test]
async fn moves_and_queries_run_on_the_pipeline() {
    let fixture = Fixture::start().await;
    let mut pipeline = Pipeline::open(&fixture, "").await;
    let spatial = |it| PipelineOperation { spatial: Some(it), ..PipelineOperation::default() };
    let to = |x: Option<f64>, upsert| {
        let position = x.map(|x| Position { x, y: 0.5, z: None });
        spatial(Spatial::Move(SetPositionRequest {
            id: "a".into(),
            position,
            upsert,
            ..Default::default()
        }))
    };
    let keyed = |it| PipelineOperation { request_id: KEY.into(), ..it };
    let both = PipelineOperation { operation: get("a").operation, ..to(None, false) };
    let moves = [
        to(Some(0.5), false),
        to(Some(0.5), true),
        keyed(to(Some(0.25), false)),
        keyed(to(Some(0.75), false)),
        to(None, true),
        both,
    ];
    let results = pipeline.run(moves).await;
    assert_eq!(results.each_ref().map(|it| it.status), [404, 201, 204, 422, 400, 400]);
    pipeline
        .send(vec![spatial(Spatial::Nearby(NearbyRequest { limit: 5, ..Default::default() }))])
        .await;
    let found = within(pipeline.responses.next()).await.unwrap().unwrap().results.remove(0);
    let [item] = &found.page.unwrap().items[..] else { panic!("{:?}", found.result) };
    assert_eq!((item.position.unwrap().x, &item.position_version), (0.25, &results[2].version));
    fixture.stop().await;
}
