//! How one replica names the candidates of a query (history rules 13 and 14).

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{
    Calendar, Candidate, CandidatePage, CandidateQuery, CandidateSource, Evidence, SegmentSummary,
    candidates::subjects_max, timeline::RUN_MS_MAX,
};
use crate::{
    history::{Fix, Hour, Pending, TimeRange, segment::HOUR_MS},
    model::{hlc, object::ObjectId},
    register::Lineage,
    world::Bounds,
};

/// Maximum number of a subject's segments that are examined on each side of a search's range.
pub(super) const BEYOND_MAX: usize = 12;
/// A lookup costs about as much as scanning this many entries.
const ENTRIES_PER_LOOKUP: usize = 6;

/// A replica's index of the segments with one prefix. A scan begins at the query's start, and ends once `visit` returns `false`.
pub trait SegmentIndex {
    type Error;

    /// Returns whether the calendars have all segments.
    fn has_calendars(&self) -> bool;

    fn scan_calendars(
        &self,
        start: Hour,
        visit: impl FnMut(&str, Calendar) -> bool,
    ) -> Result<(), Self::Error>;

    fn scan_summaries(
        &self,
        hour: Hour,
        visit: impl FnMut(&str, SegmentSummary) -> bool,
    ) -> Result<(), Self::Error>;

    fn summary(&self, subject: &str, hour: Hour) -> Result<Option<SegmentSummary>, Self::Error>;
}

/// Collects one replica's page.
#[derive(Debug)]
pub struct CandidateBuilder<'a> {
    query: &'a CandidateQuery,
    /// By id.
    subjects: Vec<Named>,
    /// The index after the last updated subject. Each scan lists much the same subjects in order, so that is usually the next one.
    next: usize,
    limit: usize,
    end: Option<String>,
}

#[derive(Debug, Default)]
struct Named {
    id: String,
    candidate: Candidate,
    /// Those of the present index, each with its first hour.
    calendars: SmallVec<(Hour, Calendar), 2>,
    /// The summaries of that index for the nearest hour on each side of the search's range, if a scan has found them.
    nearest: SmallVec<(Hour, SegmentSummary), 2>,
}

/// Returns those of 64 hours that lie from `first` to `last`, with the offset of the lowest bit; `None` if there are none.
fn within((start, bits): (Hour, u64), first: Hour, last: Hour) -> Option<(usize, u64)> {
    let beyond = u64::MAX.unbounded_shl((last.0 + 1).saturating_sub(start.0) as u32);
    let bits = (bits & !beyond).unbounded_shr(first.0.saturating_sub(start.0) as u32);
    (bits != 0).then_some((start.0.saturating_sub(first.0) as usize, bits))
}

impl Named {
    fn evidence(&self, hour: Hour) -> Option<Evidence> {
        let start = Calendar::start(hour);
        self.calendars.iter().find(|(own, _)| *own == start)?.1.get(hour)
    }

    /// Selects the hours on one side of the range to which a visit in the range may extend. `hours` lead away from the range.
    fn select_beyond<I: SegmentIndex>(
        &mut self,
        index: &I,
        (query, near): (&CandidateQuery, &[Bounds]),
        hours: impl Iterator<Item = Hour> + Clone,
    ) -> Result<(), I::Error> {
        let mut stored = hours.filter_map(|hour| Some((hour, self.evidence(hour)?))).peekable();
        let mut far_since = None;
        for _ in 0..BEYOND_MAX {
            let Some(&(hour, evidence)) = stored.peek() else { break };
            let summary = match self.nearest.iter().find(|(own, _)| *own == hour) {
                Some((_, summary)) => Some(*summary),
                None => index.summary(&self.id, hour)?,
            };
            match (summary, evidence) {
                (Some(it), _) if query.selects(|area| it.touches(area)) => break,
                (Some(it), Evidence::Dense) if near.iter().any(|area| it.touches(area)) => {
                    far_since = None;
                }
                // Another group's far hours may be outliers of this stay.
                (Some(it), _) if near.iter().any(|area| it.touches(area)) => break,
                (Some(_), Evidence::Dense) => return Ok(()),
                (Some(_), Evidence::Sparse) => {
                    if hour.0.abs_diff(*far_since.get_or_insert(hour.0)) > RUN_MS_MAX / HOUR_MS {
                        return Ok(());
                    }
                }
                (None, _) | (_, Evidence::Nothing) => {}
            }
            stored.next();
        }
        let offsets = Vec::from_iter(stored.filter_map(|(hour, _)| query.offset_of(hour)));
        offsets.into_iter().for_each(|offset| self.candidate.add_hour(offset, true));
        Ok(())
    }
}

impl<'a> CandidateBuilder<'a> {
    pub fn new(query: &'a CandidateQuery) -> Self {
        Self { query, subjects: Vec::new(), next: 0, limit: query.limit, end: None }
    }

    /// Returns whether a subject belongs on the page. If one from the query's start on does not, no later one does.
    pub fn wants(&self, subject: &str) -> bool {
        self.query.covers(subject) && self.end.as_deref().is_none_or(|end| subject < end)
    }

    /// Ends the page before a subject that it [wants](Self::wants).
    pub fn end_before(&mut self, subject: &str) {
        self.end = Some(subject.to_owned());
        self.subjects.retain(|it| it.id.as_str() < subject);
    }

    /// Returns whether the page [wants](Self::wants) the subject.
    fn update(&mut self, subject: &str, update: impl FnOnce(&mut Named)) -> bool {
        let found = match self.subjects.get(self.next) {
            Some(next) if next.id == subject => Ok(self.next),
            None if self.subjects.last().is_none_or(|last| *last.id < *subject) => {
                Err(self.subjects.len())
            }
            _ => self.subjects.binary_search_by(|it| it.id.as_str().cmp(subject)),
        };
        let index = match found {
            Ok(index) => index,
            Err(index) if self.wants(subject) => {
                self.subjects.insert(index, Named { id: subject.to_owned(), ..Named::default() });
                index
            }
            Err(_) => return false,
        };
        self.next = index + 1;
        self.subjects.get_mut(index).map(update);
        if self.subjects.len() > self.limit {
            self.end = self.subjects.pop().map(|it| it.id);
        }
        true
    }

    fn add_segment(&mut self, subject: &str, hour: Hour, summary: &SegmentSummary) -> bool {
        let Some(offset) = self.query.offset_of(hour) else { return true };
        let is_selected = self.query.selects(|area| summary.touches(area));
        self.update(subject, |it| it.candidate.add_hour(offset, is_selected))
    }

    fn add_hours<I: SegmentIndex>(&mut self, index: &I, range: TimeRange) -> Result<(), I::Error> {
        Hour::all_of(range).try_for_each(|hour| {
            index.scan_summaries(hour, |subject, it| self.add_segment(subject, hour, &it))
        })
    }

    /// Scans the hours that are the nearest for many subjects, as the ends of a fleet's shifts are. `hours` lead away from the range.
    fn scan_nearest<I: SegmentIndex>(
        &mut self,
        index: &I,
        hours: impl Iterator<Item = Hour> + Clone,
    ) -> Result<(), I::Error> {
        let mut counts = BTreeMap::<Hour, usize>::new();
        for subject in &self.subjects {
            if let Some(hour) = hours.clone().find(|hour| subject.evidence(*hour).is_some()) {
                *counts.entry(hour).or_default() += 1;
            }
        }
        counts.retain(|_, count| *count > 1 && *count * ENTRIES_PER_LOOKUP >= self.subjects.len());
        counts.into_keys().try_for_each(|hour| {
            index.scan_summaries(hour, |subject, summary| {
                self.update(subject, |it| it.nearest.push((hour, summary)))
            })
        })
    }

    /// Takes the segments with one of the query's prefixes.
    pub fn add_index<I: SegmentIndex>(&mut self, index: &I) -> Result<(), I::Error> {
        let query = self.query;
        let (range, near) = match &query.source {
            CandidateSource::Calendars { range, near } if index.has_calendars() => (*range, near),
            _ => {
                self.limit = self.limit.min(subjects_max(query.hour_count()));
                return self.add_hours(index, query.range);
            }
        };
        let [first, from, to, last] =
            [query.range.from, range.from, range.to, query.range.to].map(Hour::of);
        for start in Calendar::starts(first, last) {
            index.scan_calendars(start, |subject, calendar| {
                let mut words = calendar.stored(start).filter_map(|word| within(word, first, last));
                let Some(word) = words.next() else { return self.wants(subject) };
                self.update(subject, |it| {
                    for (offset, bits) in [word].into_iter().chain(words) {
                        it.candidate.stored.insert_bits(offset, bits);
                    }
                    match query.areas {
                        Some(_) => it.calendars.push((start, calendar)),
                        None => it.candidate.selected.unite(&it.candidate.stored),
                    }
                })
            })?;
        }
        if query.areas.is_none() {
            return Ok(());
        }
        self.add_hours(index, range)?;
        let [before, after] = [first.0..from.0, to.0 + 1..last.0 + 1].map(|it| it.map(Hour));
        self.scan_nearest(index, before.clone().rev())?;
        self.scan_nearest(index, after.clone())?;
        for subject in &mut self.subjects {
            subject.select_beyond(index, (query, near), before.clone().rev())?;
            subject.select_beyond(index, (query, near), after.clone())?;
            subject.calendars.clear();
            subject.nearest.clear();
        }
        Ok(())
    }

    /// Takes a subject's register; `None` if it cannot be read. The hours are named too, since a flush may empty the list before it is read.
    pub fn add_register(&mut self, subject: &str, lineage: Option<&Lineage>) {
        let query = self.query;
        let Some(lineage) = lineage else {
            self.update(subject, |it| it.candidate = Candidate::whole(query.range));
            return;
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
            self.update(subject, |it| it.candidate.unite(&found));
        }
    }

    /// Takes an object that has left for another group, where it may have arrived after that group's response.
    pub fn add_departure(&mut self, id: &ObjectId) {
        if self.query.source == CandidateSource::Lists {
            return self.add_register(id.as_str(), None);
        }
        let Some((stem, hour)) = Hour::split(id.as_str()) else { return };
        for subject in self.query.intos.iter().filter_map(|into| stem.strip_prefix(into)) {
            self.add_segment(subject, hour, &SegmentSummary::EVERYWHERE);
        }
    }

    pub fn finish(self, departures_us: u64) -> CandidatePage {
        let subjects = self.subjects.into_iter().map(|it| (it.id, it.candidate)).collect();
        CandidatePage { subjects, end: self.end, departures_us }
    }
}
