//! Paginated listings: the objects of a group or of the network, and the group's ledger by peer and by object.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use http::{HeaderName, HeaderValue};
use serde::Serialize;
use serde_json::value::RawValue;

use super::object_json::AsText;
use crate::{
    backend::Call,
    error::ApiError,
    listing::{self, ListingParams},
    rest::{
        parsing::{fields::parameters, json::shorten},
        request::{RestRequest, RestResult},
        response,
        spatial::spatial_page::sort_key,
    },
};
use nomad_core::{
    filter::SortKey,
    ledger::ObjectReplicas,
    model::object::{ObjectId, ObjectMeta, Version},
};

/// Default page size of an object listing.
const PAGE_DEFAULT: usize = 100;

/// Default and maximum entries of a ledger page.
const LEDGER_ENTRIES_MAX: usize = 10_000;

/// Holds the cursor of the next ledger page.
const NEXT_CURSOR: HeaderName = HeaderName::from_static("nomad-next-cursor");

parameters! {
    /// What a listing covers.
    pub struct ListQuery in Query {
        /// Only ids with this prefix.
        "prefix" => prefix: Option<String> = query,
        /// Maximum objects per page; default 100, at most limits.pageSize.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 1000))]
        "limit" => limit: Option<usize> = query_page_size,
        /// The `next` of the previous page.
        #[cfg_attr(test, param(max_length = 1366, pattern = "^([A-Za-z0-9_-]{4})*([A-Za-z0-9_-][AQgw]|[A-Za-z0-9_-]{2}[AEIMQUYcgkosw048])?$"))]
        "cursor" => cursor: Option<String> = query_cursor,
        /// `network` (the default) or `group`.
        #[cfg_attr(test, param(pattern = "^(group|network)$"))]
        "scope" => scope: Option<String> = query,
        /// The one group to list. With `scope=group`, the default is this node's.
        #[cfg_attr(test, param(max_length = 64, pattern = "^[0-9A-Za-z._-]*$"))]
        "group" => group: Option<String> = query,
        /// Only objects whose JSON value meets this condition, in a subset of CQL2 text.
        #[cfg_attr(test, param(example = "state = 'free' AND load.kg > 100", max_length = 4096))]
        "where" => condition: Option<String> = query,
        /// Return a single page, with the first objects by a field of their values. Not with `cursor`.
        #[cfg_attr(test, param(example = "score DESC", max_length = 4096))]
        "orderBy" => order: Option<String> = query,
        /// Return the number of objects instead of them. Not with `orderBy`.
        "count" => count: Option<bool> = query_flag,
        /// Leave out the segments in which history is stored.
        "noHistory" => no_history: Option<bool> = query_flag,
    }
}

parameters! {
    /// A page of the ledger.
    pub struct LedgerQuery in Query {
        /// Maximum entries; default 10000. A page may have a few more, because an object's peers are never split.
        #[cfg_attr(test, param(value_type = Option<u32>, minimum = 1, maximum = 10_000))]
        "limit" => limit: Option<usize> = query_limit(LEDGER_ENTRIES_MAX),
        /// The `Nomad-Next-Cursor` of the previous response.
        #[cfg_attr(test, param(max_length = 1366, pattern = "^([A-Za-z0-9_-]{4})*([A-Za-z0-9_-][AQgw]|[A-Za-z0-9_-]{2}[AEIMQUYcgkosw048])?$"))]
        "cursor" => cursor: Option<String> = query_cursor,
    }
}

/// A page of object metadata.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ObjectPage {
    /// The objects, sorted by id or by `orderBy`.
    items: Vec<ObjectItem>,
    /// The `cursor` of the next page; null on the last page.
    next: Option<String>,
    /// The number of groups whose objects the listing leaves out; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    other_groups: Option<u32>,
    /// With `orderBy`: whether all objects were examined before the time ran out.
    #[serde(skip_serializing_if = "Option::is_none")]
    complete: Option<bool>,
    /// With `count=true`: the number of objects. If `next` is set, the node ran out of time; continue with that
    /// cursor and add up the counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    /// Why `where` may have matched nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnings: Option<Vec<String>>,
}

/// The metadata of an object.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ObjectItem {
    /// The object's id.
    #[cfg_attr(test, schema(value_type = String))]
    id: AsText<ObjectId>,
    /// Size of the value in bytes.
    size: u64,
    /// Creation time, in Unix seconds.
    creation_time: u64,
    /// Expiry time, in Unix seconds; 0 = never.
    ttl: u64,
    /// Time of the last change by the node's clock, in Unix seconds.
    last_modified: u64,
    /// The version of the last change.
    #[cfg_attr(test, schema(value_type = String))]
    version: AsText<Version>,
    /// The media type of the value; null if none was stored.
    #[cfg_attr(test, schema(value_type = Option<String>))]
    content_type: Option<std::sync::Arc<str>>,
    /// With `orderBy`: the number or text by which the object is sorted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<Value>))]
    sort_key: Option<Box<RawValue>>,
}

impl ObjectItem {
    fn of((key, meta): (Option<SortKey>, ObjectMeta)) -> Self {
        Self {
            sort_key: key.as_ref().and_then(sort_key),
            size: meta.size_bytes,
            creation_time: meta.creation_time.0,
            ttl: meta.expires_at.unwrap_or_default().secs,
            last_modified: meta.last_modified.0,
            version: AsText(meta.version),
            content_type: meta.content_type,
            id: AsText(meta.id),
        }
    }
}

/// One entry of a ledger.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct LedgerEntry {
    /// The id of the object, or of the peer that has a replica.
    id: String,
    /// Expiry time, in Unix seconds; 0 = never.
    ttl: u64,
}

/// Lists the objects of a group, or of the whole network.
///
/// Each object appears once, also if it moves between groups meanwhile. A page
/// may be shorter than its limit even if more objects follow: only `next` marks the end. Returns 503
/// if too few members respond for a complete list, or if a group that is needed does not.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/objects", operation_id = "listObjects", tag = "objects",
    params(ListQuery),
    responses((status = 200, description = "A page", body = ObjectPage), (status = 400), (status = 404), (status = 503))
))]
pub async fn objects(call: &mut Call, request: &RestRequest) -> RestResult {
    let ListQuery { prefix, limit, cursor, scope, group, condition, order, count, no_history } =
        ListQuery::read(request)?;
    let limit = limit.unwrap_or(PAGE_DEFAULT.min(request.backend().config.limits.page_size));
    let after = cursor.as_deref().map(decode_cursor).transpose()?;
    let [scope, group, prefix, condition, order] =
        [&scope, &group, &prefix, &condition, &order].map(|it| it.as_deref().unwrap_or_default());
    let after = ("cursor", after.as_deref());
    let page = listing::page(
        call,
        ListingParams {
            scope,
            group,
            prefix,
            after,
            condition,
            order,
            limit,
            is_count: count == Some(true),
            omits_history: no_history == Some(true),
        },
    )
    .await?;
    Ok(response::ok(&ObjectPage {
        items: page.items.into_iter().map(ObjectItem::of).collect(),
        next: page.next.as_ref().map(|id| encode_cursor(id.as_str())),
        other_groups: Some(page.other_groups).filter(|count| *count > 0),
        complete: page.is_complete,
        count: page.count,
        warnings: Some(page.warnings).filter(|it| !it.is_empty()),
    }))
}

/// Lists the group's ledger by peer. Pages follow an internal order.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/storage/get/peer-ledger", operation_id = "peerLedger", tag = "storage",
    params(LedgerQuery),
    responses(
        (status = 200, description = "The objects by peer", body = BTreeMap<String, Vec<LedgerEntry>>,
         headers(("Nomad-Next-Cursor" = String, description = "The cursor of the next page, if any"), ("Nomad-Complete" = bool, description = "False if a member has not responded, so that its replicas are left out"))),
        (status = 400)
    )
))]
pub async fn peer_ledger(call: &mut Call, request: &RestRequest) -> RestResult {
    ledger(call, request, |object, peer| (peer, object)).await
}

/// Lists the group's ledger by object. Pages follow an internal order.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/storage/get/object-ledger", operation_id = "objectLedger", tag = "storage",
    params(LedgerQuery),
    responses(
        (status = 200, description = "The peers by object", body = BTreeMap<String, Vec<LedgerEntry>>,
         headers(("Nomad-Next-Cursor" = String, description = "The cursor of the next page, if any"), ("Nomad-Complete" = bool, description = "False if a member has not responded, so that its replicas are left out"))),
        (status = 400)
    )
))]
pub async fn object_ledger(call: &mut Call, request: &RestRequest) -> RestResult {
    ledger(call, request, |object, peer| (object, peer)).await
}

/// Returns one page of the ledger. `key_and_value` maps an object and a peer to the map key and the
/// entry's id.
async fn ledger(
    call: &mut Call,
    request: &RestRequest,
    key_and_value: fn(String, String) -> (String, String),
) -> RestResult {
    let LedgerQuery { limit, cursor } = LedgerQuery::read(request)?;
    let after = cursor.as_deref().map(decode_cursor).transpose()?;
    let page = call.ledger(after.as_deref(), limit.unwrap_or(LEDGER_ENTRIES_MAX)).await?;
    let mut entries = BTreeMap::<String, Vec<LedgerEntry>>::new();
    // Base58 is slow, and there are few members.
    let mut names = BTreeMap::new();
    for ObjectReplicas { id, replicas } in page.items {
        for holder in replicas {
            let ttl = holder.expires_at.unwrap_or_default().0;
            let name = names.entry(holder.node).or_insert_with(|| holder.node.to_string());
            let (of, id) = key_and_value(id.to_string(), name.clone());
            entries.entry(of).or_default().push(LedgerEntry { id, ttl });
        }
    }
    entries.values_mut().for_each(|of| of.sort_unstable_by(|a, b| a.id.cmp(&b.id)));
    let mut response = response::ok(&entries);
    let complete = if page.missing.is_empty() { "true" } else { "false" };
    response
        .headers_mut()
        .insert(crate::rest::spatial::nearby::COMPLETE, HeaderValue::from_static(complete));
    let next = page.next.and_then(|id| HeaderValue::try_from(encode_cursor(id.as_str())).ok());
    if let Some(next) = next {
        response.headers_mut().insert(NEXT_CURSOR, next);
    }
    Ok(response)
}

pub fn encode_cursor(id: &str) -> String {
    URL_SAFE_NO_PAD.encode(id)
}

/// Decodes the cursor: a point in id order, not necessarily a valid id.
pub fn decode_cursor(text: &str) -> Result<String, ApiError> {
    let decoded = URL_SAFE_NO_PAD.decode(text).ok();
    let decoded = decoded.filter(|decoded| decoded.len() <= ObjectId::BYTES_MAX);
    let decoded = decoded.ok_or_else(|| {
        let text = shorten(text);
        let detail = format!(
            "cursor is {text:?}, which this node did not issue; omit it to get the first page"
        );
        ApiError::invalid("cursor", detail)
    })?;
    Ok(String::from_utf8_lossy(&decoded).into_owned())
}
