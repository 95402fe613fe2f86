//! The subjects and hours that a search must read, as replicas name them (history rules 13 and 14).

use serde::{Deserialize, Serialize};

use super::{SegmentSummary, query::RANGE_MS_MAX};
use crate::{
    history::{Fix, Hour, Pending, TimeRange, segment::HOUR_MS},
    model::{hlc, object::ObjectId},
    register::Lineage,
    world::Bounds,
};

/// How long a store remembers the objects that have left it for another group. A group must respond in less.
pub const DEPARTURES_RETAINED_US: u64 = 5_000_000;
/// Maximum number of a query's rectangles, and of its prefixes of segments.
pub(super) const AREAS_MAX: usize = 64;
const INTOS_MAX: usize = 32;
/// Maximum number of a page's subjects, and of their hours.
const SUBJECTS_MAX: usize = 2_000;
const ENTRIES_MAX: usize = 50_000;
/// A range may end in the future, and covers parts of two hours.
pub(super) const HOURS_MAX: usize = (RANGE_MS_MAX / HOUR_MS) as usize + 24;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CandidateSource {
    /// The subjects whose pending lists may have samples in the range.
    Lists,
    /// The subjects that have segments in the range.
    Segments,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CandidateQuery {
    pub source: CandidateSource,
    /// The subjects have this prefix, and lie in `start..end`.
    pub prefix: String,
    pub start: String,
    pub end: Option<String>,
    /// The prefixes of their segments.
    pub intos: Vec<String>,
    pub range: TimeRange,
    /// The rectangles in which a sample is selected; `None` = everywhere.
    pub areas: Option<Vec<Bounds>>,
    /// Maximum number of subjects.
    pub limit: usize,
}

/// Hours by their offsets from the first of the range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourSet(Vec<u64>);

/// What replicas have of a subject.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// Whether its pending list may have samples in the range.
    pub has_list: bool,
    /// The hours that may have samples, and those that may have a selected one.
    pub stored: HourSet,
    pub selected: HourSet,
}

/// A superset of the subjects that match a query. Pages of several replicas are united.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidatePage {
    /// By id, without duplicates.
    pub subjects: Vec<(String, Candidate)>,
    /// The page is complete below this id; `None` = up to the query's end.
    pub end: Option<String>,
    /// The page includes the objects that have left for another group within this time before it was made.
    pub departures_us: u64,
}

/// Collects one replica's page.
#[derive(Debug)]
pub struct CandidateBuilder<'a> {
    query: &'a CandidateQuery,
    /// By id.
    subjects: Vec<(String, Candidate)>,
    /// The index after the last updated subject. Each hour of an index lists much the same subjects in order, so that is usually the next one.
    next: usize,
    end: Option<String>,
}

impl Candidate {
    /// Returns the candidate of a subject about which nothing is known.
    fn whole(range: TimeRange) -> Self {
        let all = HourSet(vec![u64::MAX; Hour::all_of(range).count().div_ceil(64)]);
        Self { has_list: true, stored: all.clone(), selected: all }
    }

    fn add_hour(&mut self, offset: usize, is_selected: bool) {
        self.stored.insert(offset);
        if is_selected {
            self.selected.insert(offset);
        }
    }

    fn unite(&mut self, other: &Self) {
        self.has_list |= other.has_list;
        self.stored.unite(&other.stored);
        self.selected.unite(&other.selected);
    }
}

impl HourSet {
    fn insert(&mut self, offset: usize) {
        self.0.resize(self.0.len().max(offset / 64 + 1), 0);
        if let Some(word) = self.0.get_mut(offset / 64) {
            *word |= 1 << (offset % 64);
        }
    }

    pub fn contains(&self, offset: usize) -> bool {
        self.0.get(offset / 64).is_some_and(|word| word >> (offset % 64) & 1 == 1)
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Returns the lowest and the highest offset.
    pub(super) fn bounds(&self) -> Option<(usize, usize)> {
        let mut offsets = (0..64 * self.0.len()).filter(|offset| self.contains(*offset));
        let first = offsets.next()?;
        Some((first, offsets.next_back().unwrap_or(first)))
    }

    fn unite(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }
}

impl CandidateQuery {
    fn hour_count(&self) -> usize {
        (Hour::of(self.range.to).0 + 1).saturating_sub(Hour::of(self.range.from).0) as usize
    }

    fn offset_of(&self, hour: Hour) -> Option<usize> {
        let offset = hour.0.checked_sub(Hour::of(self.range.from).0)? as usize;
        (offset < self.hour_count()).then_some(offset)
    }

    /// Returns the highest limit for this range.
    pub(super) fn limit_max(&self) -> usize {
        SUBJECTS_MAX.min(ENTRIES_MAX / self.hour_count().max(1))
    }

    /// Checks a query from another node.
    pub fn is_valid(&self) -> bool {
        let is_upright = |it: &Bounds| it.min.x <= it.max.x && it.min.y <= it.max.y;
        (1..=HOURS_MAX).contains(&self.hour_count())
            && (1..=self.limit_max()).contains(&self.limit)
            && ObjectId::parse(&self.prefix).is_ok()
            && self.intos.len() <= INTOS_MAX
            && self
                .areas
                .as_ref()
                .is_none_or(|all| all.len() <= AREAS_MAX && all.iter().all(is_upright))
    }

    pub fn covers(&self, subject: &str) -> bool {
        subject.starts_with(&self.prefix)
            && *subject >= *self.start
            && self.end.as_deref().is_none_or(|end| subject < end)
    }

    fn selects(&self, touches: impl FnMut(&Bounds) -> bool) -> bool {
        self.areas.as_ref().is_none_or(|areas| areas.iter().any(touches))
    }
}

impl<'a> CandidateBuilder<'a> {
    pub fn new(query: &'a CandidateQuery) -> Self {
        Self { query, subjects: Vec::new(), next: 0, end: None }
    }

    /// Returns whether a subject belongs on the page. If one from the query's start on does not, no later one does.
    pub fn wants(&self, subject: &str) -> bool {
        self.query.covers(subject) && self.end.as_deref().is_none_or(|end| subject < end)
    }

    /// Ends the page before a subject that it [wants](Self::wants).
    pub fn end_before(&mut self, subject: &str) {
        self.end = Some(subject.to_owned());
        self.subjects.retain(|(known, _)| known.as_str() < subject);
    }

    fn update(&mut self, subject: &str, update: impl FnOnce(&mut Candidate)) {
        let found = match self.subjects.get(self.next) {
            Some((known, _)) if known == subject => Ok(self.next),
            _ => self.subjects.binary_search_by(|(known, _)| known.as_str().cmp(subject)),
        };
        let index = match found {
            Ok(index) => index,
            Err(index) if self.wants(subject) => {
                self.subjects.insert(index, (subject.to_owned(), Candidate::default()));
                index
            }
            Err(_) => return,
        };
        self.next = index + 1;
        if let Some((_, candidate)) = self.subjects.get_mut(index) {
            update(candidate);
        }
        if self.subjects.len() > self.query.limit {
            self.end = self.subjects.pop().map(|(subject, _)| subject);
        }
    }

    pub fn add_segment(&mut self, subject: &str, hour: Hour, summary: &SegmentSummary) {
        let Some(offset) = self.query.offset_of(hour) else { return };
        let is_selected = self.query.selects(|area| summary.touches(area));
        self.update(subject, |candidate| candidate.add_hour(offset, is_selected));
    }

    /// Takes a subject's register; `None` if it cannot be read. The hours are named too, since a flush may empty the list before it is read.
    pub fn add_register(&mut self, subject: &str, lineage: Option<&Lineage>) {
        let query = self.query;
        let Some(lineage) = lineage else {
            return self.update(subject, |candidate| *candidate = Candidate::whole(query.range));
        };
        let waiting = lineage.tracking().lists().flat_map(Pending::fixes);
        // The position of a committed transaction joins the list when its intent is resolved (history rule 3).
        let intended =
            lineage.intent().and_then(|it| it.next.as_ref()?.object()?.position.as_ref());
        let intended =
            intended.and_then(|it| Some(Fix::new(hlc::to_wall(it.version), it.spot.as_ref()?.at)));
        let mut found = Candidate { has_list: true, ..Candidate::default() };
        for fix in waiting.chain(intended).filter(|fix| query.range.contains(fix.time)) {
            if let Some(offset) = query.offset_of(Hour::of(fix.time)) {
                found.add_hour(offset, query.selects(|area| area.contains(fix.at)));
            }
        }
        if !found.stored.is_empty() {
            self.update(subject, |candidate| candidate.unite(&found));
        }
    }

    /// Takes an object that has left for another group, where it may have arrived after that group's response.
    pub fn add_departure(&mut self, id: &ObjectId) {
        match self.query.source {
            CandidateSource::Lists => self.add_register(id.as_str(), None),
            CandidateSource::Segments => {
                let Some((stem, hour)) = Hour::split(id.as_str()) else { return };
                for subject in self.query.intos.iter().filter_map(|into| stem.strip_prefix(into)) {
                    self.add_segment(subject, hour, &SegmentSummary::EVERYWHERE);
                }
            }
        }
    }

    pub fn finish(self, departures_us: u64) -> CandidatePage {
        CandidatePage { subjects: self.subjects, end: self.end, departures_us }
    }
}

impl Default for CandidatePage {
    /// The page that changes no other when they are united.
    fn default() -> Self {
        Self { subjects: Vec::new(), end: None, departures_us: u64::MAX }
    }
}

impl CandidatePage {
    /// Returns the page for the one subject whose id is the query's prefix. It needs no index, since all hours are read.
    pub fn of_one(query: &CandidateQuery) -> Self {
        Self {
            subjects: vec![(query.prefix.clone(), Candidate::whole(query.range))],
            ..Self::default()
        }
    }

    /// Adds the page of another replica or group. Returns `false`, and ignores it, if it does not match the query.
    pub fn unite(&mut self, other: Self, query: &CandidateQuery) -> bool {
        let is_valid = other.subjects.len() <= query.limit
            && other
                .subjects
                .iter()
                .map(|(subject, _)| subject)
                .chain(&other.end)
                .all(|it| query.covers(it))
            && other.end.as_ref().is_none_or(|end| *end > query.start);
        if !is_valid {
            return false;
        }
        self.departures_us = self.departures_us.min(other.departures_us);
        self.end = self.end.take().into_iter().chain(other.end).min();
        self.subjects.extend(other.subjects);
        self.subjects.sort_by(|a, b| a.0.cmp(&b.0));
        self.subjects.dedup_by(|(later, added), (earlier, candidate)| {
            if later == earlier {
                candidate.unite(added);
            }
            later == earlier
        });
        self.subjects.retain(|(subject, _)| self.end.as_ref().is_none_or(|end| subject < end));
        if let Some((first_beyond, _)) =
            self.subjects.drain(self.subjects.len().min(query.limit)..).next()
        {
            self.end = Some(first_beyond);
        }
        true
    }

    /// Returns whether the united pages of all groups miss no object in transfer, if they took this long (history rule 14).
    pub fn covers_transfers(&self, elapsed_us: u64) -> bool {
        elapsed_us <= self.departures_us
    }
}
