//! `GroupStorageService` and `PeerStorageService`. Their message types are distinct but have the
//! same fields and the same behaviour.

use tonic::{Request, Streaming};

use super::{
    Services, batch,
    call::{GrpcCall, GrpcResult, MessageStream, unary_service},
    control, edits, list, object, operation, pipeline, transaction,
};
use crate::area::ClaimedShape;
use crate::error::{ApiError, ErrorCode};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Condition, WriteRefusal, Written},
        object::ObjectId,
    },
    write::{Op, Write},
};
use nomad_proto::{
    groupstorage::{
        self as group, AddToGroupLedgerRequest, AddToGroupLedgerResponse, HealthCheckResponse,
        RemovePeerGroupLedgerRequest, RemovePeerGroupLedgerResponse,
        group_storage_service_server::GroupStorageService,
    },
    models::GameObjectGrpc,
    peerstorage::{self as overlay, peer_storage_service_server::PeerStorageService},
};

unary_service! {
    GroupStorageService, ctx {
        get(request: group::GetObjectRequest) -> group::GetObjectResponse { result, object } =
            get(ctx, &request.id);
        put(request: group::PutObjectRequest) -> group::PutObjectResponse { result, version, durability } =
            put(ctx, request.object);
        update(request: group::UpdateObjectRequest) -> group::UpdateObjectResponse { result, version, durability } =
            update(ctx, request.object);
        delete(request: group::DeleteObjectRequest) -> group::DeleteObjectResponse { result } =
            delete(ctx, &request.id, &request.version);
        upsert(request: group::UpsertObjectRequest) -> group::UpsertObjectResponse { created, version, durability } =
            upsert(ctx, request.object);
        increment(request: group::IncrementRequest) -> group::IncrementResponse =
            edits::increment(ctx, request);
        patch(request: group::PatchRequest) -> group::PatchResponse { result, version, durability } =
            edits::change_existing(ctx, operation::decode_patch(request));
        touch(request: group::TouchRequest) -> group::TouchResponse { result, version, durability } =
            edits::change_existing(ctx, operation::decode_touch(&request));
        write_if(request: group::WriteIfRequest) -> group::BatchResult = edits::write_if(ctx, request);
        heartbeat(request: group::HeartbeatRequest) -> group::HeartbeatResponse =
            edits::heartbeat(ctx, request);
        batch(request: group::BatchRequest) -> group::BatchResponse { results } =
            batch::run(ctx, request.operations);
        transaction(request: group::TransactionRequest) -> group::TransactionResponse =
            transaction::run(ctx, request.operations);
        add_to_group_ledger(request: AddToGroupLedgerRequest) -> AddToGroupLedgerResponse { result } =
            control::add_reference(&mut ctx.call, &request.object_id, &request.peer_id, request.ttl);
        remove_peer_group_ledger(request: RemovePeerGroupLedgerRequest) -> RemovePeerGroupLedgerResponse { result } =
            control::remove_references(&mut ctx.call, &request.peer_id);
    } {
        type listStream = MessageStream<group::ListObjectsResponse>;

        async fn list(
            &self,
            request: Request<group::ListObjectsRequest>,
        ) -> GrpcResult<Self::listStream> {
            let (ctx, request) = GrpcCall::take(request)?;
            list::pages(ctx, request).await
        }

        type pipelineStream = MessageStream<group::PipelineResponse>;

        async fn pipeline(
            &self,
            request: Request<Streaming<group::PipelineRequest>>,
        ) -> GrpcResult<Self::pipelineStream> {
            pipeline::open(request)
        }

        async fn health_check(&self, request: Request<()>) -> GrpcResult<HealthCheckResponse> {
            let (ctx, ()) = GrpcCall::take(request)?;
            // Both health services use the same status numbers.
            let status = self.health.check("").map(Into::into);
            ctx.respond(status.map(|status| HealthCheckResponse { status }))
        }

        type healthCheckWatchStream = MessageStream<HealthCheckResponse>;

        async fn health_check_watch(
            &self,
            request: Request<()>,
        ) -> GrpcResult<Self::healthCheckWatchStream> {
            let (ctx, ()) = GrpcCall::take(request)?;
            ctx.stream(self.health.watch("", |status| HealthCheckResponse { status: status.into() }))
        }
    }
}

unary_service! {
    PeerStorageService, ctx {
        get(request: overlay::GetObjectRequest) -> overlay::GetObjectResponse { result, object } =
            get(ctx, &request.id);
        put(request: overlay::PutObjectRequest) -> overlay::PutObjectResponse { result, version, durability } =
            put(ctx, request.object);
        update(request: overlay::UpdateObjectRequest) -> overlay::UpdateObjectResponse { result, version, durability } =
            update(ctx, request.object);
        delete(request: overlay::DeleteObjectRequest) -> overlay::DeleteObjectResponse { result } =
            delete(ctx, &request.id, &request.version);
    } {}
}

/// Reads an object. Returns whether it exists, and the object.
async fn get(ctx: &mut GrpcCall, id: &str) -> Result<(bool, Option<GameObjectGrpc>), ApiError> {
    let id = ObjectId::parse(id)?;
    let mode = ctx.mode()?;
    let found = ctx.call.get(&id, mode).await?;
    ctx.set_value_bytes(found.as_ref().map_or(0, |object| object.value.len()));
    let home =
        ctx.call.provenance().and_then(|provenance| provenance.home.as_deref()).unwrap_or_default();
    let shown =
        found.map(|found| GameObjectGrpc { home: home.to_owned(), ..object::encode(found) });
    Ok((shown.is_some(), shown))
}

/// Whether the write took effect, the version written, and its durability.
pub(super) type WriteResponse = (bool, String, String);

/// Creates an object. Returns `false` if the id exists.
async fn put(
    ctx: &mut GrpcCall,
    object: Option<GameObjectGrpc>,
) -> Result<WriteResponse, ApiError> {
    let object::GrpcObject { id, content, .. } = object::decode(object)?;
    let request = Write::put(content, Condition::Absent);
    let written = write(ctx, &id, request).await.map_err(object::qualify_field)?;
    Ok(write_response(ctx, written))
}

pub(super) fn write_response(ctx: &GrpcCall, written: Option<Written>) -> WriteResponse {
    let version = written.and_then(Written::version).map(|it| it.text()).unwrap_or_default();
    (written.is_some(), version, ctx.call.durability().text().into_owned())
}

/// Replaces an object. Returns `false` if it is missing; a version mismatch is an error.
async fn update(
    ctx: &mut GrpcCall,
    object: Option<GameObjectGrpc>,
) -> Result<WriteResponse, ApiError> {
    let object::GrpcObject { id, content, version } = object::decode(object)?;
    let condition = condition(&version).map_err(object::qualify_field)?;
    let request = Write::put(content, condition);
    let written = write(ctx, &id, request).await.map_err(object::qualify_field)?;
    Ok(write_response(ctx, written))
}

/// Creates or replaces an object. A version mismatch is an error.
async fn upsert(
    ctx: &mut GrpcCall,
    object: Option<GameObjectGrpc>,
) -> Result<WriteResponse, ApiError> {
    let object::GrpcObject { id, content, version } = object::decode(object)?;
    let version = object::version(&version).map_err(object::qualify_field)?;
    let condition = version.map_or(Condition::Any, Condition::Version);
    let request = Write::put(content, condition);
    let Some(written) = write(ctx, &id, request).await.map_err(object::qualify_field)? else {
        let detail =
            format!("there is no object {:?} whose version could be replaced", id.as_str());
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    };
    let is_new = matches!(written, Written::Stored { created: true, .. });
    let (_, version, durability) = write_response(ctx, Some(written));
    Ok((is_new, version, durability))
}

/// Deletes an object. Returns `false` if it is missing; a version mismatch is an error.
async fn delete(ctx: &mut GrpcCall, id: &str, version: &str) -> Result<bool, ApiError> {
    let id = ObjectId::parse(id)?;
    let request = Write::delete(condition(version)?);
    Ok(write(ctx, &id, request).await?.is_some())
}

/// Returns the precondition of an update or a delete.
fn condition(version: &str) -> Result<Condition, ApiError> {
    Ok(object::version(version)?.map_or(Condition::Present, Condition::Version))
}

/// Executes a put or a delete. Only a version is a condition that the client has asked for.
async fn write(
    ctx: &mut GrpcCall,
    id: &ObjectId,
    write: Write,
) -> Result<Option<Written>, ApiError> {
    let is_implied = !matches!(write.condition(), Condition::Version(_));
    execute(ctx, id, write.with_implied_condition(is_implied).into()).await
}

/// Executes a write. An unexpectedly present or missing object is a normal result, `None`; a
/// version mismatch is an error.
pub(super) async fn execute(
    ctx: &mut GrpcCall,
    id: &ObjectId,
    op: Op,
) -> Result<Option<Written>, ApiError> {
    let (mode, shape) = (ctx.mode::<StorageMode>()?, ClaimedShape::of(&op));
    match ctx.call.execute(id, op, mode.map(Into::into)).await.written_or_refused()? {
        Ok(written) => {
            ctx.warning = ClaimedShape::warning(shape, &ctx.call).await;
            Ok(Some(written))
        }
        Err(WriteRefusal::Exists { .. } | WriteRefusal::Missing) => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}
