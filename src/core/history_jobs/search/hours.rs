//! The hours of one subject's track, of which a search reads only those that it needs.

use std::{collections::BTreeSet, sync::Arc};

use super::timeline::{Context, Scales, Timeline, run_len};
use crate::{
    history::{FieldColumns, Fix, Hour, TimeRange},
    model::time::UnixMs,
};

/// Behind the search, this many hours are retained as context, and any hour with so few fixes.
const RETAINED_HOURS: usize = 2;
const RETAINED_LEN_MAX: usize = 32;

/// How often a context of outliers is widened. A track may consist of them.
const WIDENINGS_MAX: usize = 3;

/// An hour that may have samples.
#[derive(Debug)]
pub(super) struct TrackHour {
    pub hour: Hour,
    /// Whether it may have a sample that the analysis selects.
    pub is_selected: bool,
    /// Whether the pending list may have a sample of it.
    pub is_listed: bool,
    /// The accurate ones; `None` while the hour is unread.
    pub fixes: Option<Vec<Fix>>,
    /// Those of all samples, if there are any and the analysis needs them.
    pub fields: Option<Arc<FieldColumns>>,
}

#[derive(Debug, Default)]
pub(super) struct TrackHours {
    /// In order.
    pub all: Vec<TrackHour>,
    /// Maximum number of hours that are read in one step.
    pub step_len: usize,
}

/// The indexes of hours that must be read first.
#[derive(Debug, Default)]
pub(super) struct Unread(pub Vec<usize>);

impl Unread {
    /// Returns both values, or the hours that either needs.
    pub fn join<A, B>(a: Result<A, Self>, b: Result<B, Self>) -> Result<(A, B), Self> {
        match (a, b) {
            (Ok(a), Ok(b)) => Ok((a, b)),
            (a, b) => {
                let all = a.err().into_iter().chain(b.err()).flat_map(|it| it.0);
                Err(Self(BTreeSet::from_iter(all).into_iter().collect()))
            }
        }
    }
}

/// The hours on one side of a time, the nearest first, and the fixes of those up to the first unread hour.
pub(super) struct Side<H, F> {
    edge: UnixMs,
    hours: H,
    fixes: F,
    step_len: usize,
}

pub(super) trait Hours<'a>: Iterator<Item = (usize, &'a TrackHour)> + Clone {}
impl<'a, T: Iterator<Item = (usize, &'a TrackHour)> + Clone> Hours<'a> for T {}

pub(super) trait Fixes<'a>: Iterator<Item = &'a Fix> + Clone {}
impl<'a, T: Iterator<Item = &'a Fix> + Clone> Fixes<'a> for T {}

impl<'a, H: Hours<'a>, F: Fixes<'a>> Side<H, F> {
    /// Fails with the next hours, unless all are read. Each attempt doubles the number of those that are read.
    fn ensure_read(&self) -> Result<(), Unread> {
        let beyond = self.hours.clone().take_while(|(_, it)| it.fixes.is_some());
        let count = beyond.filter(|(_, it)| it.hour != Hour::of(self.edge)).count();
        let unread = self.hours.clone().filter(|(_, it)| it.fixes.is_none());
        let next = unread.take(count.clamp(1, self.step_len)).map(|(index, _)| index);
        Some(Vec::from_iter(next)).filter(|it| !it.is_empty()).map_or(Ok(()), |it| Err(Unread(it)))
    }

    pub fn context(&self, scales: &Scales) -> Result<Context, Unread> {
        let times = self.fixes.clone().map(|it| it.time);
        if let Some(context) = scales.context(self.edge, times.clone()) {
            return Ok(context);
        }
        self.ensure_read()?;
        Ok(Context { end: times.last().unwrap_or(self.edge), credible: None })
    }

    /// Returns whether this side has a selected hour, and the nearest credible fix may be one that `is_near` accepts.
    pub fn begins_near(&self, is_near: impl FnMut(&Fix) -> bool) -> Result<bool, Unread> {
        if !self.hours.clone().any(|(_, it)| it.is_selected) {
            return Ok(false);
        }
        let outliers = run_len(self.fixes.clone().map(|it| it.time));
        if self.fixes.clone().take(outliers + 1).any(is_near) {
            return Ok(true);
        }
        self.fixes.clone().nth(outliers).map_or_else(|| self.ensure_read(), |_| Ok(()))?;
        Ok(false)
    }
}

impl TrackHours {
    /// Returns the index of the first hour that does not end before a time.
    fn index_of(&self, time: UnixMs) -> usize {
        self.all.partition_point(|it| it.hour < Hour::of(time))
    }

    /// Returns the hours that end at or after a time.
    pub fn since(&self, time: UnixMs) -> impl Hours<'_> {
        self.all.iter().enumerate().skip(self.index_of(time))
    }

    pub fn before(&self, edge: UnixMs) -> Side<impl Hours<'_>, impl Fixes<'_>> {
        let count = self.all.partition_point(|it| it.hour.range().from < edge);
        let hours = self.all.iter().enumerate().take(count).rev();
        let fixes = hours.clone().map_while(|(_, it)| it.fixes.as_ref()).flat_map(move |fixes| {
            fixes.iter().take(fixes.partition_point(|it| it.time < edge)).rev()
        });
        Side { edge, hours, fixes, step_len: self.step_len }
    }

    pub fn after(&self, edge: UnixMs) -> Side<impl Hours<'_>, impl Fixes<'_>> {
        let next = UnixMs(edge.0 + 1);
        let fixes = self.fixes(TimeRange { from: next, to: UnixMs(u64::MAX) });
        Side { edge, hours: self.since(next), fixes, step_len: self.step_len }
    }

    /// Returns the fixes of a range, up to its first unread hour.
    pub fn fixes(&self, range: TimeRange) -> impl Fixes<'_> {
        let hours =
            self.since(range.from).take_while(move |(_, it)| it.hour.range().from <= range.to);
        hours.map_while(|(_, it)| it.fixes.as_ref()).flat_map(move |fixes| {
            let start = fixes.partition_point(|it| it.time < range.from);
            let end = fixes.partition_point(|it| it.time <= range.to);
            fixes.get(start..end).unwrap_or_default()
        })
    }

    /// Returns an unread hour, and the next selected ones up to a time.
    pub fn read_ahead(&self, first: usize, until: UnixMs) -> Unread {
        let later = self.all.iter().enumerate().skip(first + 1);
        let wanted = later
            .take_while(|(_, it)| it.hour.range().from <= until)
            .filter(|(_, it)| it.is_selected && it.fixes.is_none());
        let all = [first].into_iter().chain(wanted.map(|(index, _)| index));
        Unread(all.take(self.step_len).collect())
    }

    /// Returns the last time whose context precedes the hour that is `unread`.
    pub fn determined_before(&self, unread: Hour, scales: &Scales) -> Option<UnixMs> {
        let mut times = self.before(unread.range().from).fixes.map(|it| it.time);
        let last = times.next()?;
        scales.context(last, times).map(|it| it.end)
    }

    /// Returns a timeline that is that of the whole track from the last waypoint before a range to the first after it.
    pub fn timeline(&self, range: TimeRange, scales: Scales) -> Result<Timeline, Unread> {
        let mut edges = range;
        let mut widenings = 0;
        loop {
            let before = self.before(edges.from).context(&scales);
            let (before, after) = Unread::join(before, self.after(edges.to).context(&scales))?;
            let fixes = self.fixes(TimeRange { from: before.end, to: after.end });
            let mut timeline = Timeline::of(scales, fixes);
            // The waypoints that replace outliers lie further out.
            let times = || timeline.points.iter().map(|it| it.time);
            let mut earlier = times().rev().skip_while(|it| *it >= range.from);
            let mut later = times().skip_while(|it| *it <= range.to);
            let from = scales.reach(range.from, &mut earlier);
            let to = scales.reach(range.to, &mut later);
            let wider_from = before.credible.filter(|limit| from.is_none_or(|it| it < *limit));
            let wider_to = after.credible.filter(|limit| to.is_none_or(|it| it > *limit));
            if wider_from.or(wider_to).is_none() || widenings == WIDENINGS_MAX {
                let hours =
                    self.since(before.end).take_while(|(_, it)| it.hour.range().from <= after.end);
                let fields = hours.filter_map(|(_, it)| it.fields.as_ref());
                if fields.clone().any(|it| it.has_fields()) {
                    timeline.fields = fields.cloned().collect();
                }
                return Ok(timeline);
            }
            widenings += 1;
            edges.from = wider_from.unwrap_or(edges.from);
            edges.to = wider_to.unwrap_or(edges.to);
        }
    }

    /// Returns whether the track may have a fix after a time.
    pub fn continues_after(&self, time: UnixMs) -> bool {
        let has_later = |fixes: &Vec<Fix>| fixes.last().is_some_and(|it| it.time > time);
        self.since(time).any(|(_, it)| it.fixes.as_ref().is_none_or(has_later))
    }

    /// Frees the hours that a search has left behind. Those that it needs after all are read again.
    pub fn release_before(&mut self, time: UnixMs) {
        let count = self.index_of(time).saturating_sub(RETAINED_HOURS);
        for entry in self.all.iter_mut().take(count) {
            let len =
                entry.fields.as_ref().map(|it| it.len()).or(entry.fixes.as_ref().map(Vec::len));
            if len > Some(RETAINED_LEN_MAX) {
                entry.fixes = None;
                entry.fields = None;
            }
        }
    }
}
