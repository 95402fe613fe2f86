//! The lost-and-found: endpoints that list, read and delete conflict losers.
//!
//! `/nomad/v1/conflicts` is an alias of `/nomad/v1/lost`.

use http::{Method, StatusCode};
use serde::Serialize;
use utoipa::ToSchema;
use warp::reply::Response;

use super::{
    json::shorten,
    object_json::{AsText, RawBytes},
    objects,
    openapi_parts::{BadInput, Missing},
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
};
use nomad_core::{
    model::object::{ObjectId, Version},
    read::conflict::{Conflict, ConflictKey, ConflictSide},
};

pub static CONFLICTS: RestRoute =
    RestRoute::get(&["GET /nomad/v1/conflicts"]).with_query(&["limit", "cursor"]);
pub static LOST: RestRoute =
    RestRoute::get(&["GET /nomad/v1/lost"]).with_query(&["limit", "cursor"]);
pub static LOST_ONE: RestRoute = RestRoute::new(
    "GET, HEAD, DELETE",
    &["GET /nomad/v1/lost/{key}", "DELETE /nomad/v1/lost/{key}"],
    BodyKind::Nothing,
);
pub static CONFLICT: RestRoute = RestRoute::new(
    "GET, HEAD, DELETE",
    &["GET /nomad/v1/conflicts/{key}", "DELETE /nomad/v1/conflicts/{key}"],
    BodyKind::Nothing,
);

/// Default and maximum page size.
const PAGE_DEFAULT: usize = 100;

/// A page of conflicts.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictList {
    /// The conflicts, ordered by losing version, oldest first.
    items: Vec<ConflictItem>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
}

/// A conflict between two values of an object.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConflictItem {
    /// The conflict's key.
    key: String,
    /// The object's id.
    #[schema(value_type = String)]
    id: AsText<ObjectId>,
    /// When the conflict was detected, in Unix seconds. It is retained for seven days.
    found_at: u64,
    /// The loser.
    lost: SideItem,
    /// The winner.
    stayed: SideItem,
    /// `merged` (two groups that merged had both changed the object), `returned` (a group declared
    /// lost came back after the object had changed elsewhere), `outdated` (a fast write arrived
    /// too late to tell whether the object was deleted after it) or `rolled-back` (a transaction's
    /// value, when the group that decides on its commit was lost).
    cause: &'static str,
}

/// One side of a conflict.
#[derive(Debug, Serialize, ToSchema)]
pub struct SideItem {
    /// The group that had this value.
    #[schema(value_type = String)]
    group: std::sync::Arc<str>,
    /// The version of its last change.
    #[schema(value_type = String)]
    version: AsText<Version>,
    /// Size of the value in bytes; null if the group had deleted the object.
    size: Option<u64>,
}

impl From<ConflictSide> for SideItem {
    fn from(side: ConflictSide) -> Self {
        Self { group: side.group, version: AsText(side.version), size: side.size_bytes }
    }
}

impl ConflictItem {
    fn of((key, conflict): (ConflictKey, Conflict)) -> Self {
        let Conflict { id, found_at, loser, winner, cause } = conflict;
        let (key, id) = (key.as_str().to_owned(), AsText(id));
        let cause = cause.as_str();
        Self { key, id, found_at: found_at.0, lost: loser.into(), stayed: winner.into(), cause }
    }
}

/// Lists the conflict losers in the lost-and-found.
///
/// A value ends up here when two groups that merged had both changed an object, when a group
/// declared lost comes back, or when a fast write is more than a day late. Each is retained for
/// seven days.
#[utoipa::path(
    get, path = "/nomad/v1/lost", operation_id = "listLost", tag = "objects",
    params(
        ("limit" = Option<u32>, Query, description = "Maximum entries per page; default 100", minimum = 1, maximum = 100),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page", max_length = 100, pattern = "^[0-9a-f-]*$"),
    ),
    responses((status = 200, description = "A page", body = ConflictList), BadInput)
)]
pub async fn lost(request: RestRequest) -> Response {
    request.respond(page).await
}

/// Dispatches the methods of an entry's URL.
pub async fn lost_one(request: RestRequest) -> Response {
    request
        .respond(async |call, request| match *request.method() {
            Method::DELETE => delete(call, request).await,
            _ => get(call, request).await,
        })
        .await
}

async fn page(call: &mut Call, request: &RestRequest) -> RestResult {
    let limit = request.query_number("limit", 1..=PAGE_DEFAULT as u64)?;
    let limit = limit.map_or(PAGE_DEFAULT, |limit| limit as usize);
    let after = request.query("cursor")?.filter(|text| !text.is_empty());
    let after = after.map(|text| key("cursor", &text)).transpose()?;
    let page = call.conflicts(after.as_ref(), limit).await?;
    let items = page.items.into_iter().map(ConflictItem::of).collect();
    Ok(response::ok(&ConflictList { items, next: page.next.map(|key| key.as_str().to_owned()) }))
}

/// Reads a losing value. To restore it, put it under the object's id.
#[utoipa::path(
    get, path = "/nomad/v1/lost/{key}", operation_id = "getLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses(
        (status = 200, description = "The value, with its stored media type", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The losing version, in quotes"), ("Last-Modified" = String))),
        (status = 204, description = "The loser is a deletion"),
        BadInput, Missing
    )
)]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    let key = key("key", &request.name()?)?;
    match call.conflict(&key).await? {
        Some((_, Some(object))) => Ok(objects::full_response(&object)),
        Some((Conflict { loser: ConflictSide { size_bytes: None, .. }, .. }, None)) => {
            Ok(response::empty(StatusCode::NO_CONTENT))
        }
        _ => Err(missing(&key)),
    }
}

/// Deletes an entry of the lost-and-found.
#[utoipa::path(
    delete, path = "/nomad/v1/lost/{key}", operation_id = "dropLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses((status = 204, description = "The entry was deleted"), BadInput, Missing)
)]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    let key = key("key", &request.name()?)?;
    match call.forget_conflict(&key).await? {
        true => Ok(response::empty(StatusCode::NO_CONTENT)),
        false => Err(missing(&key)),
    }
}

fn key(field: &'static str, text: &str) -> Result<ConflictKey, ApiError> {
    ConflictKey::parse(text).ok_or_else(|| {
        let detail = format!(
            "{field} is {:?}, which is not a key of the lost-and-found; GET /nomad/v1/lost lists the entries",
            shorten(text)
        );
        ApiError::invalid(field, detail)
    })
}

fn missing(key: &ConflictKey) -> ApiError {
    let detail = format!(
        "there is no {:?} in the lost-and-found; GET /nomad/v1/lost lists the entries",
        key.as_str()
    );
    ApiError::new(ErrorCode::NotFound, detail)
}

/// Lists conflicts, such as objects changed concurrently in two groups that merged.
///
/// An alias of `/nomad/v1/lost`. The newer version wins; the loser is retained for seven days.
#[utoipa::path(
    get, path = "/nomad/v1/conflicts", operation_id = "listConflicts", tag = "objects",
    params(
        ("limit" = Option<u32>, Query, description = "Maximum conflicts per page; default 100", minimum = 1, maximum = 100),
        ("cursor" = Option<String>, Query, description = "The `next` of the previous page", max_length = 100, pattern = "^[0-9a-f-]*$"),
    ),
    responses((status = 200, description = "A page", body = ConflictList), BadInput)
)]
#[expect(dead_code, reason = "OpenAPI only: one handler serves both paths")]
pub fn conflicts() {}

/// Reads the losing value of a conflict. To restore it, put it under the object's id.
#[utoipa::path(
    get, path = "/nomad/v1/conflicts/{key}", operation_id = "getConflict", tag = "objects",
    params(("key" = String, Path, description = "The conflict's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses(
        (status = 200, description = "The value, with its stored media type", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The losing version, in quotes"), ("Last-Modified" = String))),
        (status = 204, description = "The loser is a deletion"),
        BadInput, Missing
    )
)]
#[expect(dead_code, reason = "OpenAPI only: one handler serves both paths")]
pub fn get_conflict() {}

/// Deletes a conflict and its losing value.
#[utoipa::path(
    delete, path = "/nomad/v1/conflicts/{key}", operation_id = "deleteConflict", tag = "objects",
    params(("key" = String, Path, description = "The conflict's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses((status = 204, description = "The entry was deleted"), BadInput, Missing)
)]
#[expect(dead_code, reason = "OpenAPI only: one handler serves both paths")]
pub fn delete_conflict() {}
