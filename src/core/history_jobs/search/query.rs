//! A search as a client gives it, and its pages.

use std::collections::{BTreeMap, btree_map::Entry};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Candidate, candidates::HOURS_MAX};
use crate::{
    access::IdRange,
    history::{Hour, TimeRange, segment::HOUR_MS},
    model::{moves::AHEAD_MS_MAX, object::ObjectId, time::UnixMs, truncate::truncate},
    trigger::TriggerError,
    world::Geometry,
};

/// Maximum number of items on a page.
pub const ITEMS_MAX: usize = 10_000;
const ITEMS_DEFAULT: usize = 1_000;
const DAY_MS: u64 = 24 * HOUR_MS;
pub(super) const RANGE_DAYS_MAX: u64 = 32;
pub(super) const RANGE_MS_MAX: u64 = RANGE_DAYS_MAX * DAY_MS;
/// The longest range of totals by day or by month, which are searched in several ranges.
pub(super) const TOTALS_DAYS_MAX: u64 = 367;
/// How far before and after its range a search may read: a long weekend.
pub(super) const CONTEXT_MS: u64 = 4 * DAY_MS;
pub(super) const ACCURACY_DEFAULT_M: f64 = 100.0;
/// 252 km/h.
const SPIKE_SPEED_DEFAULT_M_S: f64 = 70.0;
const LENGTH_MAX: f64 = 1e9;

/// The objects, the times and the page of a search in the history. `None` selects the default.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct HistoryQuery {
    subjects: IdRange,
    /// The first time of the range; by default 24 hours before its end. A range has at most 32 days.
    pub from: Option<UnixMs>,
    /// The last time of the range; by default now.
    pub to: Option<UnixMs>,
    /// Samples whose field `accuracy` is above this are skipped. On Earth, by default 100 metres; on a plane, none are.
    pub max_accuracy: Option<f64>,
    /// A few samples to which the object cannot have gone and come back at this speed are skipped. On Earth, by default 70 metres a second; on a plane, any speed is credible.
    pub spike_speed: Option<f64>,
    /// Maximum number of items: 1 to 10,000, by default 1,000.
    pub limit: Option<usize>,
    /// The `next` of the previous page.
    pub cursor: Option<String>,
}

/// A page of a search in the history.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct HistoryPage<T> {
    /// By object, and then by start. There may be none although another page follows.
    pub items: Vec<T>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<String>,
    /// Why the result may be another than was meant.
    pub warnings: Vec<String>,
}

/// An object that may have positions in the range of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedObject {
    pub id: ObjectId,
    /// The part of the range in which they lie.
    pub range: TimeRange,
}

/// The order of a subject's items.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ItemKey {
    pub start: UnixMs,
    pub fence: Option<ObjectId>,
}

pub trait Item: Sized {
    fn key(&self) -> ItemKey;

    /// Takes a later item of the same subject that has the same key.
    fn unite(&mut self, _later: Self) {
        debug_assert!(false, "two items have the key {:?}", self.key());
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The range of the first page, since a default depends on the time.
    pub range: TimeRange,
    start: String,
    after: Option<ItemKey>,
}

impl Cursor {
    pub fn first(range: TimeRange) -> Self {
        Self { range, start: String::new(), after: None }
    }
}

pub(super) fn encode_cursor(cursor: &impl Serialize) -> String {
    URL_SAFE_NO_PAD.encode(postcard::to_vec(cursor).unwrap_or_default())
}

pub(super) fn decode_cursor<T: DeserializeOwned>(text: &str) -> Option<T> {
    postcard::from_bytes(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

pub(super) fn refused_cursor(text: &str) -> TriggerError {
    let text = truncate(text, 80);
    let reason = format!(
        "is {text:?}, which was not issued for this search; use it with its original parameters, or omit it"
    );
    TriggerError::invalid("cursor", reason)
}

/// A range without a given end reaches beyond the present, since clocks may be ahead.
pub(super) fn is_within_days(range: TimeRange, days: u64) -> bool {
    range.to.0.checked_sub(range.from.0).is_some_and(|ms| ms <= days * DAY_MS + 2 * AHEAD_MS_MAX)
}

/// Returns the times whose samples may count in a range.
pub(super) fn context_of(range: TimeRange, now: UnixMs) -> TimeRange {
    let TimeRange { from, to } = range.widened(CONTEXT_MS);
    TimeRange { from, to: to.min(UnixMs(now.0 + 2 * AHEAD_MS_MAX)).max(range.to) }
}

/// A valid query.
#[derive(Debug, Clone)]
pub struct Search {
    pub subjects: IdRange,
    pub range: TimeRange,
    /// The times whose samples may count.
    pub(super) context: TimeRange,
    /// The lowest id of the page's subjects.
    pub start: String,
    /// The last item of that subject on the previous page.
    after: Option<ItemKey>,
    pub limit: usize,
    pub(super) max_accuracy: f64,
    pub(super) spike_speed: f64,
    /// Whether all nodes understand [`CandidateSource::Calendars`](super::CandidateSource::Calendars).
    pub has_calendars: bool,
}

/// The first items of a subject that belong on a page.
#[derive(Debug)]
pub struct SubjectItems<T> {
    pub(super) id: ObjectId,
    /// The items are cut at its ends.
    pub(super) range: TimeRange,
    after: Option<ItemKey>,
    /// One more than a page has, to tell whether more follow.
    len_max: usize,
    items: BTreeMap<ItemKey, T>,
}

impl HistoryQuery {
    /// Searches the history of one object.
    pub fn of_id(id: impl Into<String>) -> Self {
        Self::new(IdRange { text: id.into(), is_prefix: false })
    }

    /// Searches the history of all objects with a prefix, deleted ones included.
    pub fn of_prefix(prefix: impl Into<String>) -> Self {
        Self::new(IdRange { text: prefix.into(), is_prefix: true })
    }

    fn new(subjects: IdRange) -> Self {
        Self {
            subjects,
            from: None,
            to: None,
            max_accuracy: None,
            spike_speed: None,
            limit: None,
            cursor: None,
        }
    }

    /// Sets the range, which includes both ends.
    #[must_use]
    pub fn between(self, from: UnixMs, to: UnixMs) -> Self {
        Self { from: Some(from), to: Some(to), ..self }
    }

    pub(super) fn range(
        &self,
        now: UnixMs,
        days_max: u64,
        remedy: &str,
    ) -> Result<TimeRange, TriggerError> {
        TimeRange::check(self.from, self.to)?;
        TimeRange::check_unit("from", self.from)?;
        TimeRange::check_unit("to", self.to)?;
        // Both a device's clock and another node's may be ahead.
        let latest = UnixMs(now.0 + 2 * AHEAD_MS_MAX);
        let end = self.to.unwrap_or(now).min(now);
        let from = self.from.unwrap_or(UnixMs(end.0.saturating_sub(DAY_MS))).min(latest);
        if end.0.saturating_sub(from.0) > days_max * DAY_MS {
            let reason = format!("is {from}, which is over {days_max} days before {end}; {remedy}");
            return Err(TriggerError::invalid("from", reason));
        }
        Ok(TimeRange { from, to: self.to.unwrap_or(latest).min(latest) })
    }

    /// Returns whether a cursor's range may be that of this query's first page.
    pub(super) fn could_have(&self, range: TimeRange, days_max: u64, now: UnixMs) -> bool {
        self.from.is_none_or(|from| from == range.from)
            && self.to.is_none_or(|to| to >= range.to)
            && is_within_days(range, days_max)
            && range.from.0 <= now.0 + DAY_MS
    }

    #[doc(hidden)]
    pub fn check(self, geometry: Geometry, now: UnixMs) -> Result<Search, TriggerError> {
        self.check_at(geometry, now, |query| match &query.cursor {
            Some(text) => decode_cursor(text)
                .filter(|it: &Cursor| query.could_have(it.range, RANGE_DAYS_MAX, now))
                .ok_or_else(|| refused_cursor(text)),
            None => query
                .range(now, RANGE_DAYS_MAX, "search a longer time in several ranges")
                .map(Cursor::first),
        })
    }

    pub(super) fn check_at(
        self,
        geometry: Geometry,
        now: UnixMs,
        cursor: impl FnOnce(&Self) -> Result<Cursor, TriggerError>,
    ) -> Result<Search, TriggerError> {
        let IdRange { text, is_prefix } = &self.subjects;
        if let Err(error) = ObjectId::parse(text) {
            let field = if *is_prefix { "prefix" } else { "id" };
            return Err(TriggerError::invalid(field, format!("is invalid: {error}")));
        }
        let limit = self.limit.unwrap_or(ITEMS_DEFAULT);
        if !(1..=ITEMS_MAX).contains(&limit) {
            return Err(TriggerError::invalid(
                "limit",
                format!("is {limit}; give 1 to {ITEMS_MAX}"),
            ));
        }
        let bound = |field, given: Option<f64>, on_earth| match given {
            Some(length) => check_length(field, length),
            None if geometry == Geometry::Earth => Ok(on_earth),
            None => Ok(f64::INFINITY),
        };
        let max_accuracy = bound("maxAccuracy", self.max_accuracy, ACCURACY_DEFAULT_M)?;
        let spike_speed = bound("spikeSpeed", self.spike_speed, SPIKE_SPEED_DEFAULT_M_S)?;
        let Cursor { range, start, after } = cursor(&self)?;
        let context = context_of(range, now);
        let subjects = self.subjects;
        let has_calendars = true;
        Ok(Search {
            subjects,
            range,
            context,
            start,
            after,
            limit,
            max_accuracy,
            spike_speed,
            has_calendars,
        })
    }
}

pub(super) fn check_length(field: &'static str, length: f64) -> Result<f64, TriggerError> {
    let reason = || format!("is {length}; give more than 0, and at most {LENGTH_MAX}");
    (length > 0.0 && length <= LENGTH_MAX)
        .then_some(length)
        .ok_or_else(|| TriggerError::invalid(field, reason()))
}

pub(super) fn check_duration(
    field: &'static str,
    ms: u64,
    days_max: u64,
) -> Result<u64, TriggerError> {
    let reason = || format!("is {ms}; give 1000 to {} milliseconds", days_max * DAY_MS);
    (1_000..=days_max * DAY_MS)
        .contains(&ms)
        .then_some(ms)
        .ok_or_else(|| TriggerError::invalid(field, reason()))
}

impl Search {
    /// Confines the search to the samples in its range.
    pub fn omit_context(&mut self) {
        self.context = self.range;
    }

    /// Returns as much of the context as a query of the indexes can cover.
    pub(super) fn indexed(&self) -> TimeRange {
        if self.has_calendars {
            return self.context;
        }
        let spare_hours = HOURS_MAX.saturating_sub(Hour::all_of(self.range).count());
        let widest = self.range.widened(spare_hours as u64 / 2 * HOUR_MS);
        self.context.within(widest).unwrap_or(self.range)
    }

    pub(super) fn items_of<T>(&self, id: &ObjectId) -> SubjectItems<T> {
        let after = self.after.clone().filter(|_| id.as_str() == self.start);
        let Self { range, limit, .. } = *self;
        SubjectItems { id: id.clone(), range, after, len_max: limit + 1, items: BTreeMap::new() }
    }

    /// Returns the cursor of a page that begins with the subjects from `start` on.
    pub fn cursor_at(&self, start: String) -> String {
        let after = self.after.clone().filter(|_| start == self.start);
        self.cursor(start, after)
    }

    /// Returns the cursor of a page that begins with these items.
    pub fn cursor_before<T>(&self, items: &SubjectItems<T>) -> String {
        self.cursor_at(items.id.to_string())
    }

    /// Like [`fill`](Self::fill), with an item for each candidate.
    pub fn fill_with_objects(
        &self,
        page: &mut HistoryPage<RecordedObject>,
        candidates: Vec<(ObjectId, Candidate)>,
    ) {
        for (id, candidate) in candidates {
            if page.items.len() == self.limit {
                page.next = Some(self.cursor_at(id.to_string()));
                return;
            }
            let hours = Hour::all_of(self.range)
                .enumerate()
                .filter(|(offset, _)| candidate.stored.contains(*offset));
            let ranges = hours.filter_map(|(_, hour)| hour.range().within(self.range));
            let range = ranges.reduce(|first, last| TimeRange { to: last.to, ..first });
            page.items.extend(range.map(|range| RecordedObject { id, range }));
        }
    }

    fn cursor(&self, start: String, after: Option<ItemKey>) -> String {
        encode_cursor(&Cursor { range: self.range, start, after })
    }

    /// Adds the next subject's items to a page. If some do not fit, the page gets its cursor.
    pub fn fill<T>(
        &self,
        page: &mut HistoryPage<T>,
        SubjectItems { id, mut after, items, .. }: SubjectItems<T>,
    ) {
        for (key, item) in items {
            if page.items.len() == self.limit {
                page.next = Some(self.cursor(id.to_string(), after));
                return;
            }
            page.items.push(item);
            after = Some(key);
        }
    }
}

impl<T> Default for HistoryPage<T> {
    fn default() -> Self {
        Self { items: Vec::new(), next: None, warnings: Vec::new() }
    }
}

impl<T: Item> SubjectItems<T> {
    pub(super) fn add(&mut self, item: T) {
        let key = item.key();
        if self.after.as_ref().is_none_or(|after| *after < key) {
            match self.items.entry(key) {
                Entry::Vacant(entry) => _ = entry.insert(item),
                Entry::Occupied(entry) => entry.into_mut().unite(item),
            }
        }
        if self.items.len() > self.len_max {
            self.items.pop_last();
        }
    }

    /// Returns an empty collection for all items of this subject.
    pub(super) fn unlimited<U>(&self) -> SubjectItems<U> {
        SubjectItems {
            id: self.id.clone(),
            range: self.range,
            after: None,
            len_max: usize::MAX,
            items: BTreeMap::new(),
        }
    }

    pub(super) fn into_items(self) -> BTreeMap<ItemKey, T> {
        self.items
    }

    pub(super) fn take(&mut self) -> Self {
        let items = std::mem::take(&mut self.items);
        Self { id: self.id.clone(), after: self.after.take(), items, ..*self }
    }
}
