//! `increment`, `patch` and `touch` of `GroupStorageService`, alone and as operations of a batch.

use super::{call::GrpcCall, object, storage};
use crate::{
    edit::{self, EditRequest},
    error::{ApiError, ErrorCode},
};
use nomad_core::model::{change::Written, edit::ValueEdit, object::Tier};
use nomad_proto::groupstorage::{IncrementRequest, IncrementResponse, PatchRequest, TouchRequest};

pub(super) fn decode_increment(request: IncrementRequest) -> Result<EditRequest, ApiError> {
    let IncrementRequest { id, by, pointer, min, max, must_exist, version, ttl } = request;
    let value = edit::increment(by, Some(pointer).filter(|text| !text.is_empty()), min, max);
    Ok(EditRequest { must_exist, ..decode(&id, value, &version, ttl)? })
}

pub(super) fn decode_patch(request: PatchRequest) -> Result<EditRequest, ApiError> {
    decode(&request.id, ValueEdit::Patch(request.patch.into()), &request.version, request.ttl)
}

pub(super) fn decode_touch(request: &TouchRequest) -> Result<EditRequest, ApiError> {
    decode(&request.id, ValueEdit::Keep, &request.version, request.ttl)
}

fn decode(
    id: &str,
    value: ValueEdit,
    version: &str,
    ttl: Option<i64>,
) -> Result<EditRequest, ApiError> {
    let ttl = ttl.map(|secs| object::seconds("ttl", secs)).transpose()?;
    let ttl = ttl.map(|at| at.map_or(0, |at| at.0));
    let (id, version) = (object::id("id", id)?, object::version(version)?);
    Ok(EditRequest { id, value, ttl, version, must_exist: false })
}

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

/// Executes a patch or a touch. Returns `false` if the object is missing.
pub(super) async fn change_existing(
    ctx: &mut GrpcCall,
    request: Result<EditRequest, ApiError>,
) -> Result<storage::WriteResponse, ApiError> {
    let written = execute(ctx, request?).await?;
    Ok(storage::write_response(ctx, written))
}

async fn execute(ctx: &mut GrpcCall, request: EditRequest) -> Result<Option<Written>, ApiError> {
    edit::check_mode(ctx.mode()?)?;
    let (id, change) = request.into_change()?;
    storage::write(ctx, Tier::Group, &id, change).await
}
