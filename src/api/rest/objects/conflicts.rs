//! The lost-and-found: endpoints that list, read and delete conflict losers.

use http::StatusCode;
use serde::Serialize;

#[cfg(test)]
use super::object_json::RawBytes;
use super::{object_json::AsText, resource};
use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    rest::{
        parsing::{fields::parameters, json::shorten},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{
    model::object::{ObjectId, Version},
    read::conflict::{Conflict, ConflictKey, ConflictSide},
};

/// Default and maximum page size.
const PAGE_DEFAULT: usize = 100;

parameters! {
    /// A page of the lost-and-found.
    pub struct PageQuery in Query {
        /// Maximum entries per page; default 100.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 100))]
        "limit" => limit: Option<usize> = query_limit(PAGE_DEFAULT),
        /// The `next` of the previous page.
        #[cfg_attr(test, param(max_length = 100, pattern = "^[0-9a-f-]*$"))]
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

/// A page of conflicts.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct ConflictList {
    /// The conflicts, ordered by losing version, oldest first.
    items: Vec<ConflictItem>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
}

/// A conflict between two values of an object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ConflictItem {
    /// The conflict's key.
    key: String,
    /// The object's id.
    #[cfg_attr(test, schema(value_type = String))]
    id: AsText<ObjectId>,
    /// When the conflict was detected, in Unix seconds.
    found_at: u64,
    /// The loser.
    lost: SideItem,
    /// The winner.
    stayed: SideItem,
    /// `merged` (two groups that merged had both changed the object), `returned` (a group declared
    /// lost came back after the object had changed elsewhere), `outdated` (a fast write arrived
    /// too late to tell whether the object was deleted after it), `forked` (the object had two homes,
    /// and this value's home yielded) or `rolled-back` (a transaction's value, when the group that decides on its commit was lost, or
    /// did not have the commit that a former member brought).
    cause: &'static str,
}

/// One side of a conflict.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct SideItem {
    /// The group that had this value.
    #[cfg_attr(test, schema(value_type = String))]
    group: std::sync::Arc<str>,
    /// The version of its last change.
    #[cfg_attr(test, schema(value_type = String))]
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
/// declared lost comes back, or when a fast write is more than a day late. Each stays until it is dropped.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/lost", operation_id = "listLost", tag = "objects",
    params(PageQuery),
    responses((status = 200, description = "A page", body = ConflictList), (status = 400))
))]
pub async fn lost(call: &mut Call, request: &RestRequest) -> RestResult {
    let PageQuery { limit, cursor } = PageQuery::read(request)?;
    let after = cursor.map(|text| key("cursor", &text)).transpose()?;
    let page = call.admin().conflicts(after.as_ref(), limit.unwrap_or(PAGE_DEFAULT)).await?;
    let items = page.items.into_iter().map(ConflictItem::of).collect();
    Ok(response::ok(&ConflictList { items, next: page.next.map(|key| key.as_str().to_owned()) }))
}

/// Reads a losing value. To restore it, put it under the object's id.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/lost/{key}", operation_id = "getLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses(
        (status = 200, description = "The value, with its stored media type", body = inline(RawBytes), content_type = "application/octet-stream",
         headers(("ETag" = String, description = "The losing version, in quotes"), ("Last-Modified" = String))),
        (status = 204, description = "The loser is a deletion"),
        (status = 400), (status = 404)
    )
))]
pub async fn get(call: &mut Call, request: &RestRequest) -> RestResult {
    let key = key("key", &request.name()?)?;
    match call.admin().conflict(&key).await? {
        Some((_, Some(object))) => Ok(resource::full_response(&object)),
        Some((Conflict { loser: ConflictSide { size_bytes: None, .. }, .. }, None)) => {
            Ok(response::empty(StatusCode::NO_CONTENT))
        }
        _ => Err(missing(&key)),
    }
}

/// Deletes an entry of the lost-and-found.
#[cfg_attr(test, utoipa::path(
    delete, path = "/nomad/v1/lost/{key}", operation_id = "dropLost", tag = "objects",
    params(("key" = String, Path, description = "The entry's key", min_length = 1, max_length = 100, pattern = "^[0-9a-f-]+$")),
    responses((status = 204, description = "The entry was deleted"), (status = 400), (status = 404))
))]
pub async fn delete(call: &mut Call, request: &RestRequest) -> RestResult {
    let key = key("key", &request.name()?)?;
    match call.admin().forget_conflict(&key).await? {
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
