//! Totals of trips and visits, and their pages (history rule 19).

mod analysis;
mod grouping;
mod sums;

use std::{collections::BTreeMap, marker::PhantomData, sync::Arc};

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

pub use self::{
    analysis::{Divisible, Totalled},
    grouping::{Grouping, Period},
    sums::{FieldSums, Sums, TripSums, VisitSums},
};
use super::{
    Cuts, HistoryPage, HistoryQuery, Item, ItemKey, Search, SubjectItems,
    query::{
        Cursor, RANGE_DAYS_MAX, TOTALS_DAYS_MAX, context_of, decode_cursor, encode_cursor,
        is_within_days, refused_cursor,
    },
};
use crate::{
    history::TimeRange,
    model::{object::ObjectId, time::UnixMs, time_zone},
    trigger::TriggerError,
    world::Geometry,
};

/// Maximum size of the unfinished totals in a cursor. In base64, it leaves room in a request line of 8 KiB.
const CURSOR_TOTALS_BYTES_MAX: usize = 3_000;

/// The sums of the items that have the same keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Total<S> {
    /// The object, in totals by object.
    pub id: Option<ObjectId>,
    /// The fence, in totals by fence.
    pub fence: Option<ObjectId>,
    /// The day or the month, such as `2026-05-17` or `2026-05`, in totals by either.
    pub period: Option<Arc<str>>,
    /// The number of objects with such items.
    pub objects: u64,
    /// The sums.
    pub sums: S,
    /// That of the period's part in the range.
    start: UnixMs,
}

impl<S: Sums> Item for Total<S> {
    fn key(&self) -> ItemKey {
        ItemKey { start: self.start, fence: self.fence.clone() }
    }

    fn unite(&mut self, later: Self) {
        self.sums.add(later.sums);
    }
}

/// The totals of several objects, which are complete only after the last subject.
#[derive(Debug, Serialize, Deserialize)]
struct Shared<S> {
    /// The keys up to this one have been on earlier pages.
    after: Option<ItemKey>,
    /// Those beyond this one are left to a further scan of all subjects.
    ceiling: Option<ItemKey>,
    totals: BTreeMap<ItemKey, Total<S>>,
}

impl<S> Shared<S> {
    fn after(after: Option<ItemKey>) -> Self {
        Self { after, ceiling: None, totals: BTreeMap::new() }
    }

    fn truncate(&mut self, len: usize) {
        while self.totals.len() > len {
            self.totals.pop_last();
            self.ceiling = self.totals.keys().next_back().cloned();
        }
    }
}

#[derive(Serialize, Deserialize)]
struct TotalsCursor<S> {
    grouping: Grouping,
    whole: TimeRange,
    /// Its range is a *window*: the whole range, or one month of a long one.
    search: Cursor,
    shared: Shared<S>,
}

/// One page of totals.
pub struct Totalling<S> {
    grouping: Grouping,
    zone: TimeZone,
    whole: TimeRange,
    window: TimeRange,
    shared: Shared<S>,
}

/// Returns the window that begins at a time.
fn window(whole: TimeRange, from: UnixMs, zone: &TimeZone) -> TimeRange {
    let end =
        Period::Month.next_start(from, zone).filter(|_| !is_within_days(whole, RANGE_DAYS_MAX));
    TimeRange { from, to: end.map_or(whole.to, |end| end.min(whole.to)) }
}

impl<S: Sums> Totalling<S> {
    /// Returns the page with its search.
    pub fn begin(
        query: HistoryQuery,
        grouping: Grouping,
        geometry: Geometry,
        now: UnixMs,
    ) -> Result<(Self, Search), TriggerError> {
        if grouping.by_fence && !S::HAS_FENCES {
            return Err(TriggerError::invalid(
                "by",
                "has fence, which only visits have; total those for the distance in each fence",
            ));
        }
        let zone = time_zone::of_request(grouping.time_zone.as_deref().unwrap_or("UTC"))?;
        let (days_max, remedy) = match grouping.period {
            Some(_) => (TOTALS_DAYS_MAX, "total a longer time in several ranges"),
            None => (RANGE_DAYS_MAX, "total a longer time by day or by month"),
        };
        let is_own = |cursor: &TotalsCursor<S>| {
            let TotalsCursor { whole, search, .. } = cursor;
            cursor.grouping == grouping
                && query.could_have(*whole, days_max, now)
                && whole.contains(search.range.from)
                && search.range == window(*whole, search.range.from, &zone)
        };
        let TotalsCursor { whole, search, shared, .. } = match &query.cursor {
            Some(text) => decode_cursor(text).filter(is_own).ok_or_else(|| refused_cursor(text))?,
            None => {
                let whole = query.range(now, days_max, remedy)?;
                let search = Cursor::first(window(whole, whole.from, &zone));
                TotalsCursor {
                    grouping: grouping.clone(),
                    whole,
                    search,
                    shared: Shared::after(None),
                }
            }
        };
        let totalling = Self { grouping, zone, whole, window: search.range, shared };
        let mut search = query.check_at(geometry, now, |_| Ok(search))?;
        // A silence may reach through any number of windows.
        search.context = context_of(whole, now);
        Ok((totalling, search))
    }

    fn starts(&self) -> Vec<UnixMs> {
        let of_period = |period: Period| period.starts(self.window, &self.zone);
        self.grouping.period.map_or_else(|| vec![self.window.from], of_period)
    }

    /// Returns a test of whether the page needs a fence. Leaving out the others makes a further scan cheap.
    pub fn wanted_fences(&self) -> impl Fn(&ObjectId) -> bool + use<S> {
        let is_ordered_by_fence = self.grouping.by_fence && self.starts().len() == 1;
        let [after, ceiling] = [&self.shared.after, &self.shared.ceiling].map(|key| {
            key.as_ref().filter(|_| is_ordered_by_fence).and_then(|key| key.fence.clone())
        });
        move |id| {
            after.as_ref().is_none_or(|it| it < id) && ceiling.as_ref().is_none_or(|it| id <= it)
        }
    }

    pub fn analysis<A: Divisible<Item = S::Item>>(&self, mut inner: A) -> Totalled<A, S> {
        let starts = self.starts();
        inner.set_cuts(Cuts(starts.iter().skip(1).copied().collect()));
        let name = |start| self.grouping.period.map(|period| period.name(start, &self.zone).into());
        Totalled {
            inner,
            periods: starts.into_iter().map(|start| (start, name(start))).collect(),
            by_fence: self.grouping.by_fence,
            after: self.shared.after.clone(),
            sums: PhantomData,
        }
    }

    /// Like [`Search::fill`].
    pub fn fill(
        &mut self,
        search: &Search,
        page: &mut HistoryPage<Total<S>>,
        totals: SubjectItems<Total<S>>,
    ) {
        if self.grouping.by_object {
            return search.fill(page, totals);
        }
        for (key, mut total) in totals.into_items() {
            if self.shared.ceiling.as_ref().is_some_and(|ceiling| *ceiling < key) {
                break;
            }
            total.sums.anonymize();
            match self.shared.totals.get_mut(&key) {
                Some(shared) => {
                    shared.objects = shared.objects.saturating_add(1);
                    shared.unite(total);
                }
                None => drop(self.shared.totals.insert(key, Total { id: None, ..total })),
            }
        }
        self.shared.truncate(search.limit);
    }

    /// Completes a page, whose `next` is still that of the search.
    pub fn finish(self, search: &Search, page: &mut HistoryPage<Total<S>>) {
        let Self { grouping, zone, whole, window: present, mut shared } = self;
        shared.truncate(search.limit);
        let search = match page.next.take().as_deref().and_then(decode_cursor) {
            Some(search) => {
                let sizes =
                    shared.totals.iter().map(|it| postcard::to_vec(&it).map_or(0, |it| it.len()));
                let sums = sizes.scan(0, |sum, size| {
                    *sum += size;
                    Some(*sum)
                });
                let len = sums.take_while(|sum| *sum <= CURSOR_TOTALS_BYTES_MAX).count();
                shared.truncate(len.max(1));
                search
            }
            None => {
                page.items.extend(shared.totals.into_values());
                shared = Shared::after(shared.ceiling);
                match shared.after {
                    Some(_) => Cursor::first(present),
                    None if present.to < whole.to => {
                        Cursor::first(window(whole, present.to, &zone))
                    }
                    None => return,
                }
            }
        };
        page.next = Some(encode_cursor(&TotalsCursor { grouping, whole, search, shared }));
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{
        fixtures::id,
        history::{Fix, segment::HOUR_MS},
        history_jobs::search::{
            Visits,
            tests::{START, analysed, items_of},
        },
        model::{object::Version, position::Position},
        trigger::FenceRecord,
    };

    const NOW: UnixMs = UnixMs(START + 2_400 * HOUR_MS);
    const FENCES: usize = 12;

    /// Each fence has two units of the x axis, and shares one with the next. A cursor has room for few of these ids.
    fn visits(is_wanted: impl Fn(&ObjectId) -> bool) -> Visits {
        let record = |x: usize| FenceRecord {
            id: id(&format!("{x:02}{}", "f".repeat(300))),
            version: Version::default(),
            content_type: None,
            value: format!(
                r#"{{"type":"Polygon","coordinates":[[[{x},0],[{0},0],[{0},1],[{x},1],[{x},0]]]}}"#,
                x + 2
            )
            .into_bytes(),
        };
        Visits::of_fences(
            Geometry::Plane,
            (0..FENCES).map(record).filter(|it| is_wanted(&it.id)).collect(),
            0.0,
        )
    }

    fn track(rng: &mut SmallRng) -> Vec<Fix> {
        let mut fix = |number: u64| {
            let at = Position { x: rng.random_range(0..FENCES) as f64 + 0.5, y: 0.5 };
            Fix::new(UnixMs(START + 64 * HOUR_MS * number + rng.random_range(0..HOUR_MS)), at)
        };
        (0..30).map(&mut fix).collect()
    }

    type Keys = (Option<String>, Option<String>, Option<String>);

    #[test]
    fn totals_are_the_sums_of_each_period_s_visits_wherever_pages_end() {
        let zone = time_zone::parse("Asia/Kolkata").unwrap();
        for seed in 0..60 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let tracks =
                BTreeMap::from_iter((0..3).map(|van| (format!("van:{van}"), track(&mut rng))));
            let by = ["fence", "object", "fence,month", "object,fence,day", "day", "fence,day"]
                [seed as usize % 6];
            let grouping = Grouping::parse(by).unwrap().in_zone("Asia/Kolkata");
            let from = UnixMs(START + rng.random_range(0..99 * HOUR_MS));
            let days = rng.random_range(1..if grouping.period.is_some() { 70 } else { 32 });
            let whole = TimeRange { from, to: UnixMs(from.0 + days * 24 * HOUR_MS) };

            let mut expected = BTreeMap::<Keys, (u64, VisitSums)>::new();
            let mut ends = grouping.period.map_or(vec![from], |it| it.starts(whole, &zone));
            ends.push(whole.to);
            for ([from, to], (van, fixes)) in
                ends.array_windows().flat_map(|ends| tracks.iter().map(move |it| (*ends, it)))
            {
                let search =
                    HistoryQuery::of_id(van).between(from, to).check(Geometry::Plane, NOW).unwrap();
                let mut counted = Vec::new();
                for visit in analysed(&visits(|_| true), &search, fixes) {
                    let fence =
                        visit.fence.as_ref().filter(|_| grouping.by_fence).map(ToString::to_string);
                    let keys = (
                        grouping.by_object.then(|| van.clone()),
                        fence,
                        grouping.period.map(|it| it.name(from, &zone)),
                    );
                    let (objects, sums) = expected.entry(keys.clone()).or_default();
                    *objects += u64::from(!counted.contains(&keys));
                    counted.push(keys);
                    sums.add(VisitSums::of(visit));
                }
            }

            let mut query = HistoryQuery::of_prefix("van:").between(whole.from, whole.to);
            query.limit = Some([5, 1_000][rng.random_range(0..2)]);
            loop {
                let (mut totalling, search) = Totalling::<VisitSums>::begin(
                    query.clone(),
                    grouping.clone(),
                    Geometry::Plane,
                    NOW,
                )
                .unwrap();
                let analysis = totalling.analysis(visits(totalling.wanted_fences()));
                let mut page = HistoryPage::default();
                for (index, (van, fixes)) in tracks.range(search.start.clone()..).enumerate() {
                    let items = items_of(&analysis, &search, &id(van), fixes);
                    match page.next {
                        Some(_) => break,
                        None if index > 0 && rng.random_bool(0.3) => {
                            page.next = Some(search.cursor_before(&items))
                        }
                        None => totalling.fill(&search, &mut page, items),
                    }
                }
                totalling.finish(&search, &mut page);
                assert!(
                    page.items.len() <= search.limit
                        && page.next.as_ref().is_none_or(|it| it.len() < 6_000)
                );
                for Total { id, fence, period, objects, sums, .. } in page.items {
                    let keys = (
                        id.map(|it| it.to_string()),
                        fence.map(|it| it.to_string()),
                        period.map(|it| it.to_string()),
                    );
                    let (expected_objects, expected) =
                        expected.remove(&keys).unwrap_or_else(|| panic!("seed {seed}: {keys:?}"));
                    assert!(
                        (sums.distance - expected.distance).abs() < 1e-6,
                        "seed {seed}: {sums:?}, {expected:?}"
                    );
                    assert_eq!(
                        (objects, VisitSums { distance: expected.distance, ..sums }),
                        (expected_objects, expected),
                        "seed {seed}"
                    );
                }
                query.cursor = page.next;
                if query.cursor.is_none() {
                    break;
                }
            }
            assert!(expected.is_empty(), "seed {seed}: {expected:?}");
        }
    }

    #[test]
    fn unusable_request_names_its_parameter() {
        let query = |days: u64| {
            HistoryQuery::of_id("van:1").between(UnixMs(NOW.0 - days * 24 * HOUR_MS), NOW)
        };
        let begin = |query, by: &str, zone: &str| {
            let (totalling, search) = Totalling::<TripSums>::begin(
                query,
                Grouping::parse(by)?.in_zone(zone),
                Geometry::Plane,
                NOW,
            )?;
            let mut page = HistoryPage::default();
            totalling.finish(&search, &mut page);
            Ok::<_, TriggerError>(page.next)
        };
        let mut second = query(367);
        second.cursor = begin(query(367), "day", "UTC").unwrap();
        assert!(begin(second.clone(), "day", "UTC").unwrap().is_some());
        for (query, by, zone, start) in [
            (query(368), "day", "UTC", "from is"),
            (query(33), "object", "UTC", "from is"),
            (query(1), "day,month", "UTC", "by is"),
            (query(1), "fence", "UTC", "by has fence"),
            (query(1), "day", "CET+1", "timeZone is"),
            (second, "month", "UTC", "cursor is"),
        ] {
            let error = begin(query, by, zone).unwrap_err().to_string();
            assert!(error.starts_with(start), "{error}");
        }
    }
}
