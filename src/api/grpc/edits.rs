//! The edits and the heartbeat of `GroupStorageService` as calls of their own.

use super::{
    call::GrpcCall,
    operation::{decode_heartbeat, decode_increment, decode_write_if},
    storage,
};
use crate::{
    edit::{self, EditRequest},
    error::{ApiError, ErrorCode},
};
use nomad_core::model::change::{WriteRefusal, Written};
use nomad_proto::groupstorage::{
    BatchResult, HeartbeatRequest, HeartbeatResponse, IncrementRequest, IncrementResponse,
    WriteIfRequest,
};

pub(super) async fn increment(
    ctx: &mut GrpcCall,
    request: IncrementRequest,
) -> Result<IncrementResponse, ApiError> {
    let request = decode_increment(request)?;
    let id = request.id.clone();
    let Some(Written::Incremented { version, created, number }) = execute(ctx, request).await?
    else {
        let id = id.as_str();
        let detail = format!("there is no object {id:?}, which version or mustExist requires");
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    };
    let durability = ctx.call.durability().text().into_owned();
    Ok(IncrementResponse { number, created, version: version.to_string(), durability })
}

pub(super) async fn heartbeat(
    ctx: &mut GrpcCall,
    request: HeartbeatRequest,
) -> Result<HeartbeatResponse, ApiError> {
    let (id, op) = decode_heartbeat(request)?;
    match ctx.call.execute(&id, op, None).await.written_or_refused()? {
        Ok(written) => Ok(HeartbeatResponse {
            result: true,
            created: written.is_created(),
            ignored: written.is_late(),
        }),
        Err(WriteRefusal::Missing) => Ok(HeartbeatResponse::default()),
        Err(refusal) => Err(refusal.into()),
    }
}

pub(super) async fn write_if(
    ctx: &mut GrpcCall,
    request: WriteIfRequest,
) -> Result<BatchResult, ApiError> {
    let (id, op) = decode_write_if(request)?;
    let outcome = ctx.call.execute(&id, op, None).await;
    Ok(super::batch::to_proto(crate::batch::succeeded(outcome.output?, outcome.durability)))
}

/// Executes an edit that needs the object. Returns `false` if it is missing.
pub(super) async fn change_existing(
    ctx: &mut GrpcCall,
    request: Result<EditRequest, ApiError>,
) -> Result<storage::WriteResponse, ApiError> {
    let written = execute(ctx, request?).await?;
    Ok(storage::write_response(ctx, written))
}

async fn execute(ctx: &mut GrpcCall, request: EditRequest) -> Result<Option<Written>, ApiError> {
    edit::check_mode(ctx.mode()?)?;
    let (id, op) = request.into_item()?;
    storage::execute(ctx, &id, op).await
}
