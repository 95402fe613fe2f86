//! The lost-and-found: values that had to go because others stay. Listed, read, removed. It has two names: what two groups had both changed
//! when they became one was looked for under `conflicts` first.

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

/// The conflicts of a page that asks for no number, and the most that one may have.
const PAGE_DEFAULT: usize = 100;

/// A page of conflicts.
#[derive(Debug, Serialize, ToSchema)]
pub struct ConflictList {
    /// The conflicts, by the versions that have lost, oldest first.
    items: Vec<ConflictItem>,
    /// Where the next page starts, as `cursor`; null on the last one.
    next: Option<String>,
}

/// A value that had to go because another one stays.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConflictItem {
    /// The conflict's own name.
    key: String,
    /// The object.
    #[schema(value_type = String)]
    id: AsText<ObjectId>,
    /// When it was found out, in seconds since 1970. It is kept for seven days.
    found_at: u64,
    /// What has lost.
    lost: SideItem,
    /// What has stayed.
    stayed: SideItem,
    /// Why one of the two had to go: `merged` (two groups that became one had both changed the object), `returned` (a group that was
    /// declared lost has come back, and others have changed the object since), `outdated` (a fast write was so late that nobody can
    /// tell whether the object was deleted after it).
    cause: &'static str,
}

/// What one of the groups had.
#[derive(Debug, Serialize, ToSchema)]
pub struct SideItem {
    /// The group.
    #[schema(value_type = String)]
    group: std::sync::Arc<str>,
    /// The version of its last change.
    #[schema(value_type = String)]
    version: AsText<Version>,
    /// The bytes of the value; null where the group had deleted the object.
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

/// Lists the values that had to go because others stay.
///
/// Two groups that became one had both changed an object; a group that was declared lost has come back; a fast write was more than a day
/// late. Each is kept for seven days.
#[utoipa::path(
    get, path = "/nomad/v1/lost", operation_id = "listLost", tag = "objects",
    params(
        ("limit" = Option<u32>, Query, description = "The most entries of the page, 100 by default", minimum = 1, maximum = 100),
        ("cursor" = Option<String>, Query, description = "The `next` of the page before", max_length = 100, pattern = "^[0-9a-f-]*$"),
    ),
    responses((status = 200, description = "A page", body = ConflictList), BadInput)
)]
pub async fn lost(request: RestRequest) -> Response {
    request.respond(page).await
}

/// Answers all methods of an entry's URL.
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

/// Reads a value that had to go. To have it back, put it under the object's id.
#[utoipa::path(
    get, path = "/nomad/v1/lost/{key}", operation_id = "getLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's own name", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses(
        (status = 200, description = "The value, of the media type that was put with it", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The version that has lost, in quotes"), ("Last-Modified" = String))),
        (status = 204, description = "What has lost is a deletion"),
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

/// Removes a value that had to go.
#[utoipa::path(
    delete, path = "/nomad/v1/lost/{key}", operation_id = "dropLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's own name", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses((status = 204, description = "It is removed"), BadInput, Missing)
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
            "{field} is {:?}, which names nothing in the lost-and-found; GET /nomad/v1/lost lists what is there",
            shorten(text)
        );
        ApiError::invalid(field, detail)
    })
}

fn missing(key: &ConflictKey) -> ApiError {
    let detail = format!(
        "there is no {:?} in the lost-and-found; GET /nomad/v1/lost lists what is there",
        key.as_str()
    );
    ApiError::new(ErrorCode::NotFound, detail)
}

// ---- the earlier name ----

/// Lists the objects that two groups had both changed when they became one.
///
/// The newer version stays. The other one is kept for seven days.
#[utoipa::path(
    get, path = "/nomad/v1/conflicts", operation_id = "listConflicts", tag = "objects",
    params(
        ("limit" = Option<u32>, Query, description = "The most conflicts of the page, 100 by default", minimum = 1, maximum = 100),
        ("cursor" = Option<String>, Query, description = "The `next` of the page before", max_length = 100, pattern = "^[0-9a-f-]*$"),
    ),
    responses((status = 200, description = "A page", body = ConflictList), BadInput)
)]
#[expect(dead_code, reason = "for the document alone: one function answers both names")]
pub fn conflicts() {}

/// Reads the value that has lost. To have it back, put it under the object's id.
#[utoipa::path(
    get, path = "/nomad/v1/conflicts/{key}", operation_id = "getConflict", tag = "objects",
    params(("key" = String, Path, description = "The conflict's own name", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses(
        (status = 200, description = "The value, of the media type that was put with it", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The version that has lost, in quotes"), ("Last-Modified" = String))),
        (status = 204, description = "What has lost is a deletion"),
        BadInput, Missing
    )
)]
#[expect(dead_code, reason = "for the document alone: one function answers both names")]
pub fn get_conflict() {}

/// Removes a conflict, with the value that has lost.
#[utoipa::path(
    delete, path = "/nomad/v1/conflicts/{key}", operation_id = "deleteConflict", tag = "objects",
    params(("key" = String, Path, description = "The conflict's own name", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses((status = 204, description = "It is removed"), BadInput, Missing)
)]
#[expect(dead_code, reason = "for the document alone: one function answers both names")]
pub fn delete_conflict() {}
