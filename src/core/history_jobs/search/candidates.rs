//! The subjects and hours that a search must read, as replicas name them (history rules 13 and 14).

use serde::{Deserialize, Serialize};

use super::{
    naming::BEYOND_MAX,
    query::{CONTEXT_MS, RANGE_MS_MAX, TOTALS_DAYS_MAX},
};
use crate::{
    history::{Hour, TimeRange, segment::HOUR_MS},
    model::object::ObjectId,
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
/// The context of a month's totals is that of their whole range.
const CONTEXT_HOURS_MAX: usize = ((TOTALS_DAYS_MAX + 1) * 24 + 2 * CONTEXT_MS / HOUR_MS) as usize;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CandidateSource {
    /// The subjects whose pending lists may have samples in the range.
    Lists,
    /// The subjects that have segments in the range.
    Segments,
    /// The same subjects. Beyond the search's own range, only the hours to which one of its visits may extend are selected. Since wire version 12.
    Calendars {
        range: TimeRange,
        /// The rectangles outside which a credible fix ends every visit.
        near: Vec<Bounds>,
    },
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
    /// Whether its pending list may have samples in the range. Only nodes of wire version 11 use this.
    pub has_list: bool,
    /// The hours that may have samples, and those that may have a selected one.
    pub stored: HourSet,
    pub selected: HourSet,
    /// The hours that the pending list may have. The searching node derives them.
    #[serde(skip)]
    pub(super) listed: HourSet,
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

impl Candidate {
    /// Returns the candidate of a subject about which nothing is known.
    pub(super) fn whole(range: TimeRange) -> Self {
        let all = HourSet(vec![u64::MAX; Hour::all_of(range).count().div_ceil(64)]);
        Self { has_list: true, stored: all.clone(), selected: all, ..Self::default() }
    }

    pub(super) fn add_hour(&mut self, offset: usize, is_selected: bool) {
        self.stored.insert(offset);
        if is_selected {
            self.selected.insert(offset);
        }
    }

    pub(super) fn unite(&mut self, other: &Self) {
        self.has_list |= other.has_list;
        self.stored.unite(&other.stored);
        self.selected.unite(&other.selected);
        self.listed.unite(&other.listed);
    }
}

impl HourSet {
    fn insert(&mut self, offset: usize) {
        self.insert_bits(offset, 1);
    }

    /// Inserts the hours whose bits are set, the lowest of which has this offset.
    pub(super) fn insert_bits(&mut self, offset: usize, bits: u64) {
        let shifted = u128::from(bits) << (offset % 64);
        for (index, bits) in (offset / 64..).zip([shifted as u64, (shifted >> 64) as u64]) {
            if bits != 0 && index >= self.0.len() {
                self.0.resize(index + 1, 0);
            }
            if let Some(word) = self.0.get_mut(index) {
                *word |= bits;
            }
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
        let used = || self.0.iter().enumerate().filter(|(_, word)| **word != 0);
        let first = used().next().map(|(index, word)| 64 * index + word.trailing_zeros() as usize);
        first.zip(used().next_back().map(|(index, word)| 64 * index + word.ilog2() as usize))
    }

    pub(super) fn unite(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }
}

/// Returns how many subjects a page may have, if a replica examines this many entries for each.
pub(super) fn subjects_max(entries: usize) -> usize {
    SUBJECTS_MAX.min(ENTRIES_MAX / entries.max(1))
}

impl CandidateQuery {
    pub(super) fn hour_count(&self) -> usize {
        (Hour::of(self.range.to).0 + 1).saturating_sub(Hour::of(self.range.from).0) as usize
    }

    pub(super) fn offset_of(&self, hour: Hour) -> Option<usize> {
        let offset = hour.0.checked_sub(Hour::of(self.range.from).0)? as usize;
        (offset < self.hour_count()).then_some(offset)
    }

    /// Returns the highest limit for this source and range.
    pub(super) fn limit_max(&self) -> usize {
        subjects_max(match self.source {
            CandidateSource::Lists => 1,
            CandidateSource::Segments => self.hour_count(),
            CandidateSource::Calendars { range, .. } => {
                Hour::all_of(range).count() + 2 * BEYOND_MAX
            }
        })
    }

    /// Checks a query from another node.
    pub fn is_valid(&self) -> bool {
        let is_upright = |it: &Bounds| it.min.x <= it.max.x && it.min.y <= it.max.y;
        let are_valid = |all: &Vec<Bounds>| all.len() <= AREAS_MAX && all.iter().all(is_upright);
        let is_source_valid = match &self.source {
            CandidateSource::Lists | CandidateSource::Segments => true,
            CandidateSource::Calendars { range, near } => {
                range.within(self.range) == Some(*range) && are_valid(near)
            }
        };
        (1..=CONTEXT_HOURS_MAX).contains(&self.hour_count())
            && is_source_valid
            && (1..=self.limit_max()).contains(&self.limit)
            && ObjectId::parse(&self.prefix).is_ok()
            && self.intos.len() <= INTOS_MAX
            && self.areas.as_ref().is_none_or(are_valid)
    }

    /// Returns the subject, if the query has room for only one.
    pub fn only_subject(&self) -> Option<&str> {
        self.end.as_deref()?.strip_suffix('\0').filter(|it| *it == self.start && self.covers(it))
    }

    pub fn covers(&self, subject: &str) -> bool {
        subject.starts_with(&self.prefix)
            && *subject >= *self.start
            && self.end.as_deref().is_none_or(|end| subject < end)
    }

    pub(super) fn selects(&self, touches: impl FnMut(&Bounds) -> bool) -> bool {
        self.areas.as_ref().is_none_or(|areas| areas.iter().any(touches))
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
