//! Tests of the gRPC client against an in-process service on loopback.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use tokio::{net::TcpListener, sync::oneshot, task::JoinHandle};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Response, transport::Server};

use super::*;
use crate::bench::{
    client::CONNECTION,
    target::BenchTarget,
    workload::{ValuePool, Workload},
};
use nomad_proto::groupstorage::{
    AddToGroupLedgerRequest, AddToGroupLedgerResponse, BatchRequest, BatchResponse, BatchResult,
    DeleteObjectResponse, GetObjectResponse, HealthCheckResponse, HeartbeatRequest,
    HeartbeatResponse, IncrementRequest, IncrementResponse, ListObjectsRequest,
    ListObjectsResponse, PatchRequest, PatchResponse, PipelineRequest, PipelineResponse,
    PutObjectResponse, RemovePeerGroupLedgerRequest, RemovePeerGroupLedgerResponse, TouchRequest,
    TouchResponse, TransactionRequest, TransactionResponse, UpdateObjectResponse,
    UpsertObjectRequest, UpsertObjectResponse, WriteIfRequest,
    group_storage_service_server::{GroupStorageService, GroupStorageServiceServer},
};

/// A map-backed service that records the requested modes.
#[derive(Default, Clone)]
struct MapService {
    objects: Arc<Mutex<BTreeMap<String, GameObjectGrpc>>>,
    modes: Arc<Mutex<Vec<Option<String>>>>,
}

impl MapService {
    fn record_mode<T>(&self, request: Request<T>) -> T {
        let mode = request.metadata().get("nomad-mode").map(|it| it.to_str().unwrap().to_owned());
        self.modes.lock().unwrap().push(mode);
        request.into_inner()
    }
}

type GrpcResult<T> = Result<Response<T>, Status>;

macro_rules! map_service {
    (unimplemented { $($name:ident($request:ty) -> $response:ty;)+ } $($implemented:tt)+) => {
        #[tonic::async_trait]
        impl GroupStorageService for MapService {
            $($implemented)+
            $(async fn $name(&self, _: Request<$request>) -> GrpcResult<$response> {
                Err(Status::unimplemented("not under test"))
            })+
        }
    };
}

map_service! {
    unimplemented {
        upsert(UpsertObjectRequest) -> UpsertObjectResponse;
        increment(IncrementRequest) -> IncrementResponse;
        patch(PatchRequest) -> PatchResponse;
        transaction(TransactionRequest) -> TransactionResponse;
        touch(TouchRequest) -> TouchResponse;
        write_if(WriteIfRequest) -> BatchResult;
        heartbeat(HeartbeatRequest) -> HeartbeatResponse;
        list(ListObjectsRequest) -> Self::listStream;
        batch(BatchRequest) -> BatchResponse;
        add_to_group_ledger(AddToGroupLedgerRequest) -> AddToGroupLedgerResponse;
        remove_peer_group_ledger(RemovePeerGroupLedgerRequest) -> RemovePeerGroupLedgerResponse;
        pipeline(tonic::Streaming<PipelineRequest>) -> Self::pipelineStream;
        health_check(()) -> HealthCheckResponse;
        health_check_watch(()) -> Self::healthCheckWatchStream;
    }

    async fn get(&self, request: Request<GetObjectRequest>) -> GrpcResult<GetObjectResponse> {
        let id = self.record_mode(request).id;
        let object = self.objects.lock().unwrap().get(&id).cloned();
        Ok(Response::new(GetObjectResponse { result: object.is_some(), object }))
    }

    async fn put(&self, request: Request<PutObjectRequest>) -> GrpcResult<PutObjectResponse> {
        let object = self.record_mode(request).object.unwrap();
        if object.value.is_empty() {
            return Err(Status::resource_exhausted("full"));
        }
        let mut objects = self.objects.lock().unwrap();
        let result = !objects.contains_key(&object.id);
        objects.entry(object.id.clone()).or_insert(object);
        Ok(Response::new(PutObjectResponse { result, ..PutObjectResponse::default() }))
    }

    async fn update(
        &self,
        request: Request<UpdateObjectRequest>,
    ) -> GrpcResult<UpdateObjectResponse> {
        let object = self.record_mode(request).object.unwrap();
        let mut objects = self.objects.lock().unwrap();
        let known = objects.get_mut(&object.id);
        let result = known.map(|known| *known = object).is_some();
        Ok(Response::new(UpdateObjectResponse { result, ..UpdateObjectResponse::default() }))
    }

    async fn delete(
        &self,
        request: Request<DeleteObjectRequest>,
    ) -> GrpcResult<DeleteObjectResponse> {
        let id = self.record_mode(request).id;
        let result = self.objects.lock().unwrap().remove(&id).is_some();
        Ok(Response::new(DeleteObjectResponse { result }))
    }

    type listStream = ReceiverStream<Result<ListObjectsResponse, Status>>;

    type pipelineStream = ReceiverStream<Result<PipelineResponse, Status>>;

    type healthCheckWatchStream = ReceiverStream<Result<HealthCheckResponse, Status>>;
}

pub(in crate::bench) struct TestServer {
    service: MapService,
    stop: oneshot::Sender<()>,
    served: JoinHandle<()>,
}

impl TestServer {
    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.served.await.unwrap();
    }
}

async fn serve_at(address: &str) -> (StorageAddress, TestServer) {
    let listener = TcpListener::bind(address).await.unwrap();
    let storage = listener.local_addr().unwrap().to_string().parse().unwrap();
    let service = MapService::default();
    let (stop, stopped) = oneshot::channel();
    let server = Server::builder()
        .add_service(GroupStorageServiceServer::new(service.clone()))
        .serve_with_incoming_shutdown(TcpListenerStream::new(listener), async {
            let _ = stopped.await;
        });
    let served = tokio::spawn(async move { server.await.unwrap() });
    (storage, TestServer { service, stop, served })
}

/// Serves an empty map and returns a single-worker plan for it.
pub(in crate::bench) async fn serve() -> (BenchPlan, TestServer) {
    let (storage, serving) = serve_at("127.0.0.1:0").await;
    (BenchPlan { concurrency: 1, ..BenchPlan::new(BenchTarget::Grpc { storage }) }, serving)
}

async fn client(plan: &BenchPlan) -> (GrpcClient, Workload) {
    let BenchTarget::Grpc { storage } = &plan.target else { panic!("a gRPC plan") };
    let client = connect_all(plan, storage).await.unwrap().pop().unwrap();
    (client, Workload::new(plan, ValuePool::new(plan), "run", 0))
}

#[tokio::test]
async fn every_operation_is_sent_with_its_mode() {
    let (plan, serving) = serve().await;
    let plan = BenchPlan { mode: Some(Mode::Parallel), ..plan };
    let (mut client, mut workload) = client(&plan).await;
    let written = Ok(OpReply { value_bytes: 0 });
    let code = |result: Result<OpReply, OpFailure>| result.unwrap_err().code.into_owned();

    assert_eq!(code(client.call(&workload.fill(OpKind::Get, 1)).await), "NOT_FOUND");
    assert_eq!(code(client.call(&workload.fill(OpKind::Update, 1)).await), "NOT_FOUND");
    assert_eq!(client.call(&workload.fill(OpKind::Put, 1)).await, written);
    assert_eq!(code(client.call(&workload.fill(OpKind::Put, 1)).await), "ALREADY_EXISTS");
    assert_eq!(client.call(&workload.fill(OpKind::Update, 1)).await, written);
    assert_eq!(client.call(&workload.fill(OpKind::Get, 1)).await, Ok(OpReply { value_bytes: 100 }));
    assert_eq!(client.call(&workload.fill(OpKind::Delete, 1)).await, written);
    assert_eq!(code(client.call(&workload.fill(OpKind::Delete, 1)).await), "NOT_FOUND");

    let modes = serving.service.modes.lock().unwrap().clone();
    let named: Vec<_> = modes.iter().map(|mode| mode.as_deref().unwrap_or("none")).collect();
    assert_eq!(named.join(" "), "parallel safe safe safe safe parallel safe safe");
}

#[tokio::test]
async fn server_error_preserves_code_detail_and_connection() {
    let (plan, _serving) = serve().await;
    let (mut client, mut workload) = client(&BenchPlan { value_size_bytes: 0, ..plan }).await;
    let failure = client.call(&workload.fill(OpKind::Put, 1)).await.unwrap_err();
    assert_eq!(failure, OpFailure::from_response("RESOURCE_EXHAUSTED", "full"));
}

#[tokio::test]
async fn client_reconnects_after_server_restart() {
    let (plan, serving) = serve().await;
    let (mut client, mut workload) = client(&plan).await;
    assert!(client.call(&workload.fill(OpKind::Put, 1)).await.is_ok());
    serving.stop().await;
    for _ in 0..3 {
        let failure = client.call(&workload.fill(OpKind::Get, 1)).await.unwrap_err();
        assert_eq!((failure.code.as_ref(), failure.is_connection_lost), (CONNECTION, true));
    }
    let BenchTarget::Grpc { storage } = &plan.target else { panic!("a gRPC plan") };
    let (_, _serving) = serve_at(&storage.to_string()).await;
    assert_eq!(client.call(&workload.fill(OpKind::Put, 1)).await, Ok(OpReply { value_bytes: 0 }));
}

#[tokio::test]
async fn connect_error_names_address() {
    let (plan, serving) = serve().await;
    serving.stop().await;
    let BenchTarget::Grpc { storage } = &plan.target else { panic!("a gRPC plan") };
    let error = connect_all(&plan, storage).await.err().unwrap().to_string();
    assert!(error.contains(&storage.to_string()) && error.contains("refused"), "{error}");
}
