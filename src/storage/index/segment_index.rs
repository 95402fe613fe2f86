//! The index of the segments, and the candidates that a store names for a search in the history (history rules 13 and 14).
//!
//! ```text
//! 0f hour(4 bytes) id-without-hour       -> a summary
//! 10 first-hour(4 bytes) id-without-hour -> a calendar
//! 01 "segments" | 01 "calendars"         -> 01 check prefixes: how far the older segments have summaries | are in calendars
//! ```
//!
//! Invariant: the batch that writes or removes a segment also updates its summary and its calendar.

use std::{cmp::Reverse, collections::BinaryHeap};

use bytes::Bytes;

use super::{departures::Departures, unindexed, unindexed::Examined};
use crate::{
    format::records::{RegisterRecord, register_key, register_keys},
    read::reader::parse_id,
    table::RecordTable,
};
use nomad_core::{
    history::Hour,
    history_jobs::search::{
        Calendar, CandidateBuilder, CandidatePage, CandidateQuery, CandidateSource, SegmentIndex,
        SegmentSummary,
    },
    model::{object::ObjectId, time::MonotonicUs},
    register::SHARDS,
};
use nomad_ports::{
    object_store::{IndexPart, StoreError},
    planted::PlantedBug,
};

pub const TAG_SEGMENT: u8 = 15;
pub const TAG_CALENDAR: u8 = 16;
/// The tag and the hour.
const KEY_HEAD_BYTES: usize = 5;

/// The entry of an id that ends like a segment's.
pub struct SegmentEntry {
    pub key: Vec<u8>,
    pub calendar_key: Vec<u8>,
    pub hour: Hour,
}

impl SegmentEntry {
    pub fn of(id: &ObjectId) -> Option<Self> {
        let (stem, hour) = Hour::split(id.as_str())?;
        let calendar_key = key(TAG_CALENDAR, Calendar::start(hour), stem, "");
        Some(Self { key: key(TAG_SEGMENT, hour, stem, ""), calendar_key, hour })
    }
}

/// Returns the key of the record that says how far a part has the older segments.
pub fn progress_key(part: IndexPart) -> &'static [u8] {
    match part {
        IndexPart::Summaries => b"\x01segments",
        IndexPart::Calendars => b"\x01calendars",
    }
}

fn key(tag: u8, hour: Hour, into: &str, subject: &str) -> Vec<u8> {
    [&[tag][..], &(hour.0 as u32).to_be_bytes(), into.as_bytes(), subject.as_bytes()].concat()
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
    let is_complete = |part| {
        let indexed = unindexed::decode(table.get(progress_key(part))?.as_deref());
        Ok(query.intos.iter().all(|into| indexed.get(into) == Some(&Examined::All)))
    };
    if !is_complete(IndexPart::Summaries)? {
        return Ok(None);
    }
    let mut page = CandidateBuilder::new(query);
    match query.source {
        CandidateSource::Lists if PlantedBug::SearchIgnoresPendingLists.is_planted() => {}
        CandidateSource::Lists => add_registers(table, query, &mut page)?,
        CandidateSource::Segments | CandidateSource::Calendars { .. } => {
            let has_calendars = is_complete(IndexPart::Calendars)?;
            for into in &query.intos {
                page.add_index(&StoredIndex { table, query, into, has_calendars })?;
            }
        }
    }
    let departures_us = departures.visit(now, |id| {
        if !PlantedBug::SearchIgnoresDepartures.is_planted() {
            page.add_departure(id);
        }
    });
    Ok(Some(page.finish(departures_us)))
}

struct StoredIndex<'a, T> {
    table: &'a T,
    query: &'a CandidateQuery,
    into: &'a str,
    has_calendars: bool,
}

fn decode_summary(record: &[u8]) -> SegmentSummary {
    record.try_into().map_or(SegmentSummary::EVERYWHERE, SegmentSummary::decode)
}

impl<T: RecordTable> StoredIndex<'_, T> {
    fn scan(
        &self,
        tag: u8,
        hour: Hour,
        mut visit: impl FnMut(&str, &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let CandidateQuery { prefix, start, .. } = self.query;
        let key = |subject| key(tag, hour, self.into, subject);
        if let Some(subject) = self.query.only_subject() {
            self.table.get(&key(subject))?.inspect(|record| _ = visit(subject, record));
            return Ok(());
        }
        self.table.visit_range(key(start.max(prefix)), end_of(key(prefix)), |key, record| match key
            .get(KEY_HEAD_BYTES + self.into.len()..)
            .map(str::from_utf8)
        {
            Some(Ok(subject)) => visit(subject, record),
            _ => true,
        })
    }
}

impl<T: RecordTable> SegmentIndex for StoredIndex<'_, T> {
    type Error = StoreError;

    fn has_calendars(&self) -> bool {
        self.has_calendars
    }

    fn scan_calendars(
        &self,
        start: Hour,
        mut visit: impl FnMut(&str, Calendar) -> bool,
    ) -> Result<(), StoreError> {
        self.scan(TAG_CALENDAR, start, |subject, record| visit(subject, Calendar::decode(record)))
    }

    fn scan_summaries(
        &self,
        hour: Hour,
        mut visit: impl FnMut(&str, SegmentSummary) -> bool,
    ) -> Result<(), StoreError> {
        self.scan(TAG_SEGMENT, hour, |subject, record| visit(subject, decode_summary(record)))
    }

    fn summary(&self, subject: &str, hour: Hour) -> Result<Option<SegmentSummary>, StoreError> {
        let record = self.table.get(&key(TAG_SEGMENT, hour, self.into, subject))?;
        Ok(record.as_deref().map(decode_summary))
    }
}

/// Examines the query's first registers in id order, as many as its limit.
fn add_registers(
    table: &impl RecordTable,
    query: &CandidateQuery,
    page: &mut CandidateBuilder<'_>,
) -> Result<(), StoreError> {
    let add = |page: &mut CandidateBuilder<'_>, id: &ObjectId, record: &Bytes| {
        let register = RegisterRecord::decode(id, record).ok();
        page.add_register(id.as_str(), register.as_ref().map(|it| &it.lineage));
    };
    if let Some(id) = query.only_subject().and_then(|it| ObjectId::parse(it).ok()) {
        table.get(&register_key(&id))?.inspect(|record| add(page, &id, record));
        return Ok(());
    }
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
        add(page, &id, &record);
        consumed = index..index + 1;
    }
    Ok(())
}
