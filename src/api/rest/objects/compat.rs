//! Objects as JSON with a base64 value, in the group and overlay tiers.

use http::header;
use serde::Serialize;

#[cfg(test)]
use super::object_json::NewObject;
use super::object_json::{GameObject, RestObject};
#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::{IdPath, ReadModeHeader, WriteModeHeader};
use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::common::IfMatch,
        protocol::etag,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    group::{RetrievalMode, StorageMode},
    model::{
        change::{Condition, WriteRefusal, Written},
        object::{ObjectId, Version},
    },
    write::Write,
};

/// Whether a write took effect.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Done {
    /// For a delete, whether the object existed; otherwise true.
    result: bool,
}

/// Reads an object.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/storage/get/{id}", operation_id = "get", tag = "storage",
    params(IdPath, ReadModeHeader),
    responses((status = 200, description = "The object", body = GameObject), (status = 400), (status = 404))
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    read(call, request, None).await
}

/// Creates an object.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/storage/put", operation_id = "put", tag = "storage",
    params(WriteModeHeader, KeyHeaders), request_body = NewObject,
    responses(
        (status = 200, description = "The object was created", body = Done),
        (status = 400), (status = 409, description = "An object with this id already exists."), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn put(call: &mut Call, request: &RestRequest) -> RestResult {
    create(call, request, None).await
}

/// Replaces an existing object, preserving its creation time.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/storage/update", operation_id = "update", tag = "storage",
    params(WriteModeHeader, KeyHeaders, IfMatch), request_body = NewObject,
    responses(
        (status = 200, description = "The object was replaced", body = Done),
        (status = 400), (status = 404), (status = 412), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn update(call: &mut Call, request: &RestRequest) -> RestResult {
    let mode = request.storage_mode()?;
    let RestObject { id, content, version } = RestObject::read(&request.body()?)?;
    let condition = condition(request, version)?;
    let written = execute(call, &id, Write::put(content, condition), mode).await?;
    written.map_err(|refusal| refused(&id, refusal))?;
    Ok(response::ok(&Done { result: true }))
}

/// Deletes an object.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/storage/delete/{id}", operation_id = "delete", tag = "storage",
    params(IdPath, WriteModeHeader, KeyHeaders),
    responses((status = 200, description = "Whether the object existed", body = Done), (status = 400), (status = 422))
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    let (id, mode) = (request.id()?, request.storage_mode()?);
    let result = match execute(call, &id, Write::delete(Condition::Any), mode).await? {
        Ok(_) => true,
        Err(WriteRefusal::Missing) => false,
        Err(refusal) => return Err(refused(&id, refusal)),
    };
    Ok(response::ok(&Done { result }))
}

/// Defines the handler and OpenAPI operation of each read whose path fixes the mode.
macro_rules! reads {
    ($($(#[$doc:meta])* $handler:ident: $path:tt, $name:tt, $tag:tt => $mode:expr;)+) => {$(
        $(#[$doc])*
        #[cfg_attr(test, utoipa::path(
            get, path = $path, operation_id = $name, tag = $tag, params(IdPath),
            responses((status = 200, description = "The object", body = GameObject), (status = 400), (status = 404))
        ))]
        pub async fn $handler(call: &mut Call, request: &RestRequest) -> RestResult {
            read(call, request, $mode).await
        }
    )+};
}

/// Like `reads`, for creates.
macro_rules! creates {
    ($($(#[$doc:meta])* $handler:ident: $path:tt, $name:tt, $tag:tt => $mode:expr;)+) => {$(
        $(#[$doc])*
        #[cfg_attr(test, utoipa::path(
            post, path = $path, operation_id = $name, tag = $tag, request_body = NewObject,
            responses(
                (status = 200, description = "The object was created", body = Done),
                (status = 400), (status = 409, description = "An object with this id already exists."), (status = 413), (status = 415)
            )
        ))]
        pub async fn $handler(call: &mut Call, request: &RestRequest) -> RestResult {
            create(call, request, $mode).await
        }
    )+};
}

reads! {
    /// Reads an object from the nearest replica.
    fast_get: "/nomad/group-storage/fast-get/{id}", "fastGet", "group-storage"
        => Some(RetrievalMode::Fast);
    /// Reads an object from the first replica that has it.
    parallel_get: "/nomad/group-storage/parallel-get/{id}", "parallelGet", "group-storage"
        => Some(RetrievalMode::Parallel);
    /// Reads an object with a quorum read.
    safe_get: "/nomad/group-storage/safe-get/{id}", "safeGet", "group-storage"
        => Some(RetrievalMode::Safe);
    /// Reads an object in the node's mode, whichever group is its home.
    overlay_get: "/nomad/overlay-storage/get/{id}", "overlayGet", "overlay-storage"
        => None;
}

creates! {
    /// Creates an object; responds once it is durable on this node.
    fast_put: "/nomad/group-storage/fast-put", "fastPut", "group-storage"
        => Some(StorageMode::Fast);
    /// Creates an object; responds once it is durable on a quorum of its replicas.
    safe_put: "/nomad/group-storage/safe-put", "safePut", "group-storage"
        => Some(StorageMode::Safe);
    /// Creates an object in the overlay tier, in the node's mode.
    overlay_put: "/nomad/overlay-storage/put", "overlayPut", "overlay-storage"
        => None;
}

async fn read(call: &mut Call, request: &RestRequest, mode: Option<RetrievalMode>) -> RestResult {
    let id = request.id()?;
    let mode = match mode {
        None => request.retrieval_mode()?,
        given => given,
    };
    let object = call.get(&id, mode).await?.ok_or_else(|| missing(&id))?;
    Ok(response::ok(&GameObject::of(&object)))
}

async fn create(call: &mut Call, request: &RestRequest, mode: Option<StorageMode>) -> RestResult {
    let mode = match mode {
        None => request.storage_mode()?,
        given => given,
    };
    let RestObject { id, content, .. } = RestObject::read(&request.body()?)?;
    let written = execute(call, &id, Write::put(content, Condition::Absent), mode).await?;
    written.map_err(|refusal| refused(&id, refusal))?;
    Ok(response::ok(&Done { result: true }))
}

/// Executes a write. On these paths, no condition makes it safe.
async fn execute(
    call: &mut Call,
    id: &ObjectId,
    write: Write,
    mode: Option<StorageMode>,
) -> Result<Result<Written, WriteRefusal>, ApiError> {
    let op = write.with_implied_condition(true).into();
    Ok(call.execute(id, op, mode.map(Into::into)).await.written_or_refused()?)
}

/// Returns the precondition of an update. The expected version is optional, and may be in the body
/// or in `If-Match`.
fn condition(request: &RestRequest, in_body: Option<Version>) -> Result<Condition, ApiError> {
    let in_header = IfMatch::read(request)?.tags.and_then(|tags| tags.versions());
    match (in_header.as_deref(), in_body) {
        (None, None) => Ok(Condition::Present),
        (None, Some(version)) => Ok(Condition::Version(version)),
        (Some([version]), body) if body.is_none_or(|body| body == *version) => {
            Ok(Condition::Version(*version))
        }
        (Some([]), _) => Err(etag::no_match_error(request.headers())),
        (Some([version]), body) => {
            let body = body.unwrap_or_default();
            let detail = format!(
                "If-Match names the version {version} and the body {body}; give one of them"
            );
            Err(ApiError::invalid("If-Match", detail))
        }
        (Some(_), _) => {
            let given = etag::header_text(request.headers(), &header::IF_MATCH);
            let detail = format!(
                "If-Match is {given}, but an update takes one version in it; the resource API \
                 takes several"
            );
            Err(ApiError::invalid("If-Match", detail))
        }
    }
}

/// Returns the not-found error for an object.
pub fn missing(id: &ObjectId) -> ApiError {
    refused(id, WriteRefusal::Missing)
}

/// Converts a write refusal into an error that names the object.
pub fn refused(id: &ObjectId, refusal: WriteRefusal) -> ApiError {
    let error = ApiError::from(refusal);
    ApiError { detail: format!("object {:?}: {}", id.as_str(), error.detail), ..error }
}
