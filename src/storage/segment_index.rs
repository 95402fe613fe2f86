//! The index of the segments by hour, and the candidates that a store names for a search in the history (history rules 13 and 14).
//!
//! ```text
//! 0f hour(4 bytes) id-without-hour -> a summary
//! 01 "segments"                    -> 01 check prefixes: how far the older segments are indexed
//! ```
//!
//! Invariant: the batch that writes or removes a segment also writes or removes its entry.

use std::{cmp::Reverse, collections::BinaryHeap};

use super::{
    departures::Departures,
    reader::parse_id,
    records::{RegisterRecord, register_keys},
    table::RecordTable,
    unindexed::{self, Examined},
};
use nomad_core::{
    history::Hour,
    history_jobs::search::{
        CandidateBuilder, CandidatePage, CandidateQuery, CandidateSource, SegmentSummary,
    },
    model::{object::ObjectId, time::MonotonicUs},
    register::SHARDS,
};
use nomad_ports::{object_store::StoreError, planted::PlantedBug};

pub const KEY_INDEXED_SEGMENTS: &[u8] = b"\x01segments";
pub const TAG_SEGMENT: u8 = 15;
/// The tag and the hour.
const KEY_HEAD_BYTES: usize = 5;

/// The entry of an id that ends like a segment's.
pub struct SegmentEntry {
    pub key: Vec<u8>,
    pub hour: Hour,
}

impl SegmentEntry {
    pub fn of(id: &ObjectId) -> Option<Self> {
        Hour::split(id.as_str()).map(|(stem, hour)| Self { key: key(hour, stem, ""), hour })
    }
}

fn key(hour: Hour, into: &str, subject: &str) -> Vec<u8> {
    [&[TAG_SEGMENT][..], &(hour.0 as u32).to_be_bytes(), into.as_bytes(), subject.as_bytes()]
        .concat()
}

/// Returns a key after all that begin with `start`, since no text has the byte 255.
fn end_of(mut start: Vec<u8>) -> Vec<u8> {
    start.push(u8::MAX);
    start
}

/// No batch may commit meanwhile.
pub fn candidates(
    table: &impl RecordTable,
    query: &CandidateQuery,
    departures: &Departures,
    now: MonotonicUs,
) -> Result<Option<CandidatePage>, StoreError> {
    let indexed = unindexed::decode(table.get(KEY_INDEXED_SEGMENTS)?.as_deref());
    if query.intos.iter().any(|into| indexed.get(into) != Some(&Examined::All)) {
        return Ok(None);
    }
    let mut page = CandidateBuilder::new(query);
    match query.source {
        CandidateSource::Lists if PlantedBug::SearchIgnoresPendingLists.is_planted() => {}
        CandidateSource::Lists => add_registers(table, query, &mut page)?,
        CandidateSource::Segments => {
            query.intos.iter().try_for_each(|into| add_segments(table, query, into, &mut page))?
        }
    }
    let departures_us = departures.visit(now, |id| {
        if !PlantedBug::SearchIgnoresDepartures.is_planted() {
            page.add_departure(id);
        }
    });
    Ok(Some(page.finish(departures_us)))
}

fn add_segments(
    table: &impl RecordTable,
    query: &CandidateQuery,
    into: &str,
    page: &mut CandidateBuilder<'_>,
) -> Result<(), StoreError> {
    let start = query.start.as_str().max(&query.prefix);
    for hour in Hour::all_of(query.range) {
        for entry in table.range(key(hour, into, start), end_of(key(hour, into, &query.prefix))) {
            let (key, record) = entry?;
            let Some(Ok(subject)) = key.get(KEY_HEAD_BYTES + into.len()..).map(str::from_utf8)
            else {
                continue;
            };
            if !page.wants(subject) {
                break;
            }
            let summary =
                record[..].try_into().map_or(SegmentSummary::EVERYWHERE, SegmentSummary::decode);
            page.add_segment(subject, hour, &summary);
        }
    }
    Ok(())
}

/// Examines the query's first registers in id order, as many as its limit.
fn add_registers(
    table: &impl RecordTable,
    query: &CandidateQuery,
    page: &mut CandidateBuilder<'_>,
) -> Result<(), StoreError> {
    let start = query.start.as_str().max(&query.prefix);
    let mut shards = Vec::from_iter((0..SHARDS).map(|shard| {
        let key = |id: &str| [&register_keys(shard).0, id.as_bytes()].concat();
        table.range(key(start), end_of(key(&query.prefix)))
    }));
    let mut heads = BinaryHeap::new();
    let mut consumed = 0..shards.len();
    for count in 0.. {
        for index in consumed {
            if let Some((key, record)) =
                shards.get_mut(index).and_then(Iterator::next).transpose()?
            {
                heads.push(Reverse((parse_id(&key, 2)?, index, record)));
            }
        }
        let Some(Reverse((id, index, record))) =
            heads.pop().filter(|Reverse((id, ..))| page.wants(id.as_str()))
        else {
            break;
        };
        if count == query.limit {
            page.end_before(id.as_str());
            break;
        }
        let register = RegisterRecord::decode(&id, &record).ok();
        page.add_register(id.as_str(), register.as_ref().map(|it| &it.lineage));
        consumed = index..index + 1;
    }
    Ok(())
}
