//! Lists objects in id order. Inline objects are in the registers of their shards, so those key ranges are merged with that of
//! the objects' own records.

use std::{cmp::Reverse, collections::BinaryHeap};

use bytes::Bytes;

use super::reader::{has_inline, key_after, parse_id};
use crate::{
    format::{
        decode_unchecked,
        records::{has_position, inline_object, register_keys},
        tier_tag,
    },
    index::{shapes::ShapePage, unindexed},
    table::RecordTable,
};
use nomad_core::{
    model::{
        object::{Object, ObjectId},
        time::UnixMs,
    },
    register::SHARDS,
    world::is_geojson_type,
};
use nomad_ports::object_store::{ListingPage, ListingQuery, PrefixCheck, StoreError, Tier};

/// Maximum number of ids scanned per page, including those of expired and deleted objects.
const SCAN_MAX: usize = 100_000;

/// A page of shapes ends after this many ids, or this many bytes.
const SHAPE_SCAN_MAX: usize = 8_192;
const SHAPE_BYTES_MAX: usize = 4 << 20;

/// Returns a page of the unexpired objects. No batch may commit meanwhile.
pub fn list(
    table: &impl RecordTable,
    tier: Tier,
    query: &ListingQuery,
    now: UnixMs,
) -> Result<ListingPage, StoreError> {
    let (mut page, mut last, mut scanned) = (ListingPage::default(), None, 0);
    let mut entries = merged(table, tier, query)?;
    while let Some(Entry { id, object, .. }) =
        entries()?.filter(|entry| entry.id.starts_with(query.prefix.as_bytes()))
    {
        // The register of the object before.
        if last.as_ref() == Some(&id) {
            continue;
        }
        if scanned == SCAN_MAX {
            page.next = last.map(|last| parse_id(&last, 0)).transpose()?;
            break;
        }
        if page.items.len() == query.limit && object.is_some() {
            page.next = page.items.last().map(|item| item.id.clone());
            break;
        }
        if let Some(record) = object {
            // An object whose value is corrupt is still listed; reading it reports the corruption.
            let object = decode_unchecked(&parse_id(&id, 0)?, record)?;
            page.items.extend((!object.is_expired(now)).then(|| object.meta()));
        }
        (last, scanned) = (Some(id), scanned + 1);
    }
    Ok(page)
}

/// Returns the next objects of the group that claim to be GeoJSON. A corrupt one is left out, and is indexed when
/// repair rewrites it. No batch may commit meanwhile.
/// `visit` gets the page's objects that have a position.
pub fn shapes(
    table: &impl RecordTable,
    after: Option<String>,
    mut visit: impl FnMut(&Object),
) -> Result<ShapePage, StoreError> {
    let mut found = Vec::new();
    let next = scan_indexed(table, "", after, |object, is_positioned| {
        if is_positioned {
            visit(&object);
        }
        if is_geojson_type(object.content_type.as_deref()) && object.is_intact() {
            found.push(object);
        }
    })?;
    Ok((found, next))
}

/// Visits the next objects of the group that have a prefix and a position. Returns the id after which more follow.
pub fn positioned(
    table: &impl RecordTable,
    prefix: &str,
    after: Option<String>,
    mut visit: impl FnMut(&Object),
) -> Result<Option<String>, StoreError> {
    scan_indexed(table, prefix, after, |object, is_positioned| {
        if is_positioned {
            visit(&object);
        }
    })
}

/// Visits a page of the group's objects with a prefix, but for those of [`unindexed`] prefixes. `visit` also gets whether the
/// object has a position, which may be in its register alone. Returns the id after which more follow.
fn scan_indexed(
    table: &impl RecordTable,
    prefix: &str,
    after: Option<String>,
    mut visit: impl FnMut(Object, bool),
) -> Result<Option<String>, StoreError> {
    let skipped = unindexed::load(table)?;
    let query = ListingQuery { prefix: prefix.to_owned(), after, limit: SHAPE_SCAN_MAX };
    let mut entries = merged(table, Tier::Group, &query)?;
    let mut scanned = 0;
    let mut bytes = 0;
    while let Some(Entry { id, object: record, is_register_positioned }) =
        entries()?.filter(|entry| entry.id.starts_with(prefix.as_bytes()))
    {
        let Ok(id) = parse_id(&id, 0) else { continue };
        if skipped.covers(&id) {
            return Ok(Some(skipped.skip(id).to_string()));
        }
        scanned += 1;
        bytes += record.as_ref().map_or(0, Bytes::len);
        if let Some(object) = record.and_then(|record| decode_unchecked(&id, record).ok()) {
            let is_positioned = is_register_positioned || object.spot().is_some();
            visit(object, is_positioned);
        }
        if scanned == query.limit || bytes >= SHAPE_BYTES_MAX {
            return Ok(Some(id.to_string()));
        }
    }
    Ok(None)
}

/// Searches up to `limit` objects with a prefix for one that belongs in an index. No batch may commit meanwhile.
pub fn check_prefix(
    table: &impl RecordTable,
    prefix: &str,
    after: Option<String>,
    limit: usize,
) -> Result<PrefixCheck, StoreError> {
    let query = ListingQuery { prefix: prefix.to_owned(), after, limit };
    let mut entries = merged(table, Tier::Group, &query)?;
    let mut last = None;
    let mut count = 0;
    let mut size_bytes = 0;
    while let Some(entry) = entries()?.filter(|entry| entry.id.starts_with(prefix.as_bytes())) {
        let id = parse_id(&entry.id, 0)?;
        if let Some(last) = last.replace(id.clone()).filter(|last| *last != id) {
            count += 1;
            if count >= limit || size_bytes >= SHAPE_BYTES_MAX {
                return Ok(PrefixCheck::Continues(last));
            }
        }
        size_bytes += entry.object.as_ref().map_or(0, Bytes::len);
        let object = entry.object.and_then(|record| decode_unchecked(&id, record).ok());
        let is_indexed =
            |it: Object| it.position.is_some() || is_geojson_type(it.content_type.as_deref());
        if entry.is_register_positioned || object.is_some_and(is_indexed) {
            return Ok(PrefixCheck::Indexed(id));
        }
    }
    Ok(PrefixCheck::Unindexed)
}

/// Returns the next ids of the objects with a prefix, expired and corrupt ones included; none at the end.
pub fn next_ids(
    table: &impl RecordTable,
    prefix: &str,
    after: Option<String>,
    limit: usize,
) -> Result<Vec<ObjectId>, StoreError> {
    let query = ListingQuery { prefix: prefix.to_owned(), after, limit };
    let mut entries = merged(table, Tier::Group, &query)?;
    let mut ids = Vec::new();
    let mut size_bytes = 0;
    while ids.len() < limit
        && size_bytes < SHAPE_BYTES_MAX
        && let Some(entry) = entries()?.filter(|entry| entry.id.starts_with(prefix.as_bytes()))
    {
        if let Some(record) = entry.object {
            size_bytes += record.len();
            ids.push(parse_id(&entry.id, 0)?);
        }
    }
    Ok(ids)
}

struct Entry {
    id: Bytes,
    /// The object's record; `None` for a register without an inline object.
    object: Option<Bytes>,
    /// An inline object's position is in its register.
    is_register_positioned: bool,
}

/// Returns a function that yields the entries from the query's start on. An object's own record precedes its register.
fn merged(
    table: &impl RecordTable,
    tier: Tier,
    ListingQuery { prefix, after, .. }: &ListingQuery,
) -> Result<impl FnMut() -> Result<Option<Entry>, StoreError>, StoreError> {
    let after = after.as_ref().map(|after| key_after(after.as_bytes().to_vec()));
    let first_id = after.unwrap_or_default().max(prefix.as_bytes().to_vec());
    let shards = if tier == Tier::Group && has_inline(table)? { SHARDS } else { 0 };
    let objects = (vec![tier_tag(tier)], vec![tier_tag(tier) + 1]);
    let ranges = [objects].into_iter().chain((0..shards).map(register_keys));
    let mut ranges: Vec<_> = ranges
        .map(|(tag, end)| (tag.len(), table.range([&tag[..], &first_id].concat(), end)))
        .collect();
    let (mut heads, mut consumed) = (BinaryHeap::new(), 0..ranges.len());
    Ok(move || {
        for index in consumed.by_ref() {
            let Some((tag_len, range)) = ranges.get_mut(index) else { continue };
            let Some((key, record)) = range.next().transpose()? else { continue };
            heads.push(Reverse((key.slice(*tag_len..), index, record)));
        }
        let Some(Reverse((id, index, record))) = heads.pop() else { return Ok(None) };
        consumed = index..index + 1;
        let is_register_positioned = index > 0 && has_position(&record);
        let object = if index == 0 { Some(record) } else { inline_object(&record) };
        Ok(Some(Entry { id, object, is_register_positioned }))
    })
}
