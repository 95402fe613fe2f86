//! `GroupStorageService` over any object store. Calls that no bench makes are unimplemented.

use std::future::{Future, ready};

use bytes::Bytes;
use nomad::proto::{
    groupstorage::{
        AddToGroupLedgerRequest, AddToGroupLedgerResponse, BatchRequest, BatchResponse,
        BatchResult, DeleteObjectRequest, DeleteObjectResponse, GetObjectRequest,
        GetObjectResponse, HealthCheckResponse, HeartbeatRequest, HeartbeatResponse,
        IncrementRequest, IncrementResponse, ListObjectsRequest, ListObjectsResponse, PatchRequest,
        PatchResponse, PipelineRequest, PipelineResponse, PutObjectRequest, PutObjectResponse,
        RemovePeerGroupLedgerRequest, RemovePeerGroupLedgerResponse, TouchRequest, TouchResponse,
        TransactionRequest, TransactionResponse, UpdateObjectRequest, UpdateObjectResponse,
        UpsertObjectRequest, UpsertObjectResponse, WriteIfRequest,
        group_storage_service_server::GroupStorageService,
    },
    models::GameObjectGrpc,
};
use tokio_stream::Empty;
use tonic::{Request, Response, Status};

use super::BARE_VALUE;

#[derive(Debug, Clone, PartialEq)]
pub enum Write {
    /// Creates; refuses an id that exists.
    Put(GameObjectGrpc),
    /// Replaces; refuses an id that does not exist.
    Update(GameObjectGrpc),
    /// Removes; refuses an id that does not exist.
    Delete(String),
}

/// An object store.
pub trait Objects: Send + Sync + 'static {
    fn get(
        &self,
        id: String,
    ) -> impl Future<Output = Result<Option<GameObjectGrpc>, Status>> + Send;
    /// Applies a write; `false` if it was refused.
    fn write(&self, write: Write) -> impl Future<Output = Result<bool, Status>> + Send;
}

/// The storage service over `T`.
pub struct Service<T>(pub T);

/// A store that always returns the same object.
pub struct Fixed(GameObjectGrpc);

impl Fixed {
    /// An object of 100 bytes.
    pub fn new() -> Fixed {
        let value = Bytes::from_static(BARE_VALUE.as_bytes());
        let (id, creation_time) = ("bench:k000000000".to_owned(), 1_700_000_000);
        Fixed(GameObjectGrpc { id, value, creation_time, ..GameObjectGrpc::default() })
    }
}

impl Objects for Fixed {
    fn get(
        &self,
        _: String,
    ) -> impl Future<Output = Result<Option<GameObjectGrpc>, Status>> + Send {
        ready(Ok(Some(self.0.clone())))
    }

    fn write(&self, _: Write) -> impl Future<Output = Result<bool, Status>> + Send {
        ready(Ok(true))
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

fn required_object(object: Option<GameObjectGrpc>) -> Result<GameObjectGrpc, Status> {
    object
        .filter(|object| !object.id.is_empty())
        .ok_or_else(|| Status::invalid_argument("no object, or one without an id"))
}

#[tonic::async_trait]
impl<T: Objects> GroupStorageService for Service<T> {
    async fn get(&self, request: Request<GetObjectRequest>) -> RpcResult<GetObjectResponse> {
        let object = self.0.get(request.into_inner().id).await?;
        Ok(Response::new(GetObjectResponse { result: object.is_some(), object }))
    }

    async fn put(&self, request: Request<PutObjectRequest>) -> RpcResult<PutObjectResponse> {
        let object = required_object(request.into_inner().object)?;
        let result = self.0.write(Write::Put(object)).await?;
        Ok(Response::new(PutObjectResponse { result, ..PutObjectResponse::default() }))
    }

    async fn update(
        &self,
        request: Request<UpdateObjectRequest>,
    ) -> RpcResult<UpdateObjectResponse> {
        let object = required_object(request.into_inner().object)?;
        let result = self.0.write(Write::Update(object)).await?;
        Ok(Response::new(UpdateObjectResponse { result, ..UpdateObjectResponse::default() }))
    }

    async fn delete(
        &self,
        request: Request<DeleteObjectRequest>,
    ) -> RpcResult<DeleteObjectResponse> {
        let result = self.0.write(Write::Delete(request.into_inner().id)).await?;
        Ok(Response::new(DeleteObjectResponse { result }))
    }

    async fn upsert(&self, _: Request<UpsertObjectRequest>) -> RpcResult<UpsertObjectResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn increment(&self, _: Request<IncrementRequest>) -> RpcResult<IncrementResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn patch(&self, _: Request<PatchRequest>) -> RpcResult<PatchResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn transaction(&self, _: Request<TransactionRequest>) -> RpcResult<TransactionResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn touch(&self, _: Request<TouchRequest>) -> RpcResult<TouchResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn write_if(&self, _: Request<WriteIfRequest>) -> RpcResult<BatchResult> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn heartbeat(&self, _: Request<HeartbeatRequest>) -> RpcResult<HeartbeatResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    type listStream = Empty<Result<ListObjectsResponse, Status>>;

    async fn list(&self, _: Request<ListObjectsRequest>) -> RpcResult<Self::listStream> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn batch(&self, _: Request<BatchRequest>) -> RpcResult<BatchResponse> {
        Err(Status::unimplemented("not implemented by the baseline"))
    }

    async fn add_to_group_ledger(
        &self,
        _: Request<AddToGroupLedgerRequest>,
    ) -> RpcResult<AddToGroupLedgerResponse> {
        Err(Status::unimplemented("the baseline has no ledger"))
    }

    async fn remove_peer_group_ledger(
        &self,
        _: Request<RemovePeerGroupLedgerRequest>,
    ) -> RpcResult<RemovePeerGroupLedgerResponse> {
        Err(Status::unimplemented("the baseline has no ledger"))
    }

    type pipelineStream = Empty<Result<PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        _: Request<tonic::Streaming<PipelineRequest>>,
    ) -> RpcResult<Self::pipelineStream> {
        Err(Status::unimplemented("the baseline has no pipeline"))
    }

    async fn health_check(&self, _: Request<()>) -> RpcResult<HealthCheckResponse> {
        Err(Status::unimplemented("the baseline has no health check"))
    }

    type healthCheckWatchStream = Empty<Result<HealthCheckResponse, Status>>;

    async fn health_check_watch(&self, _: Request<()>) -> RpcResult<Self::healthCheckWatchStream> {
        Err(Status::unimplemented("the baseline has no health check"))
    }
}
