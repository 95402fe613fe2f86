//! The order in which a search finds its subjects: for each span of ids, the pending lists before the segments (history rule 14).

use std::ops::Range;

use super::{
    Areas, Candidate, CandidatePage, CandidateQuery, CandidateSource, Search,
    candidates::AREAS_MAX,
    query::{ACCURACY_DEFAULT_M, CONTEXT_MS},
};
use crate::{
    access::IdRange,
    history::{HistorySpec, Hour},
    model::object::ObjectId,
    trigger::Catalog,
    world::Bounds,
};

/// Without an area every subject has items, so a page needs about this many times fewer subjects than items.
const ITEMS_PER_SUBJECT: usize = 32;
const SUBJECTS_MIN: usize = 16;

/// Subjects that the caller may read, and that history rules record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    pub subjects: IdRange,
    intos: Vec<String>,
}

/// The state of a search in one prefix.
#[derive(Debug)]
pub struct Scan {
    /// The next query.
    query: CandidateQuery,
    /// The source of each span's second query.
    segments: CandidateSource,
    /// The response to the span's first query.
    lists: CandidatePage,
    /// The offsets of the hours that the search's range has, among those of the query.
    offsets: Range<usize>,
    /// Whether the query covers the search's whole context.
    covers_context: bool,
    /// The id after the only subject; `None` for a prefix.
    end: Option<String>,
    is_finished: bool,
}

impl Scope {
    /// Returns the parts of these ranges that a rule records, in order. A scan of a wider range would examine other objects too.
    pub fn all(granted: &[IdRange], catalog: &Catalog) -> Vec<Self> {
        let specs = || catalog.histories().iter().filter_map(|rule| rule.spec.history.as_ref());
        let common = |range: &IdRange, spec: &HistorySpec| match range {
            _ if range.text.starts_with(&spec.subjects) => Some(range.clone()),
            IdRange { text, is_prefix: true } if spec.subjects.starts_with(text) => {
                Some(IdRange { text: spec.subjects.clone(), is_prefix: true })
            }
            _ => None,
        };
        let mut ranges = Vec::from_iter(
            granted.iter().flat_map(|range| specs().filter_map(|spec| common(range, spec))),
        );
        ranges.sort_by(|a, b| a.text.cmp(&b.text));
        ranges.dedup_by(|later, earlier| {
            later == earlier || earlier.is_prefix && later.text.starts_with(&earlier.text)
        });
        let scope = |subjects: IdRange| {
            let mut intos = Vec::from_iter(
                specs().filter(|spec| common(&subjects, spec).is_some()).map(|it| it.into.clone()),
            );
            intos.sort_unstable();
            intos.dedup();
            Self { subjects, intos }
        };
        ranges.into_iter().map(scope).collect()
    }

    /// Returns whether earlier pages have covered the scope.
    pub fn precedes(&self, start: &str) -> bool {
        let IdRange { text, is_prefix } = &self.subjects;
        **text < *start && !(*is_prefix && start.starts_with(text))
    }
}

impl Scan {
    /// `areas` are those of the analysis.
    pub fn new(scope: &Scope, search: &Search, areas: Option<&Areas>) -> Self {
        let few = |all: &[Bounds]| enclosing(&mut all.to_vec(), AREAS_MAX);
        let source = match search.has_calendars {
            true => CandidateSource::Calendars {
                // A calendar's evidence consists of the fixes that count by default.
                range: (search.context.within(search.range.widened(CONTEXT_MS)))
                    .filter(|_| search.max_accuracy < ACCURACY_DEFAULT_M)
                    .unwrap_or(search.range),
                near: areas.map(|it| few(&it.near)).unwrap_or_default(),
            },
            false => CandidateSource::Segments,
        };
        let end = (!scope.subjects.is_prefix).then(|| format!("{}\0", scope.subjects.text));
        let mut query = CandidateQuery {
            source,
            prefix: scope.subjects.text.clone(),
            start: search.start.as_str().max(&scope.subjects.text).to_owned(),
            end: end.clone(),
            intos: scope.intos.clone(),
            range: search.indexed(),
            areas: areas.map(|it| few(&it.selected)),
            limit: 0,
        };
        let wanted = if areas.is_some() {
            usize::MAX
        } else {
            SUBJECTS_MIN.max(search.limit / ITEMS_PER_SUBJECT)
        };
        query.limit = wanted.min(query.limit_max());
        let offset = |time| (Hour::of(time).0 - Hour::of(query.range.from).0) as usize;
        Self {
            offsets: offset(search.range.from)..offset(search.range.to) + 1,
            covers_context: query.range == search.context,
            segments: std::mem::replace(&mut query.source, CandidateSource::Lists),
            query,
            lists: CandidatePage::default(),
            end,
            is_finished: false,
        }
    }

    /// Lowers the number of subjects in a query.
    pub fn limit_pages(&mut self, limit: impl FnOnce(usize) -> usize) {
        self.query.limit = limit(self.query.limit).clamp(1, self.query.limit);
    }

    /// Returns `false` if the query's prefix is the id of the only subject.
    pub fn is_of_prefix(&self) -> bool {
        self.end.is_none()
    }

    /// Returns the next query; `None` at the end of the prefix.
    pub fn query(&self) -> Option<&CandidateQuery> {
        (!self.is_finished).then_some(&self.query)
    }

    /// Takes the united response of all groups to the [query](Self::query). At the end of a span, returns its subjects to analyse, in order.
    pub fn advance(&mut self, page: CandidatePage) -> Option<Vec<(ObjectId, Candidate)>> {
        if self.query.source == CandidateSource::Lists {
            self.query.source.clone_from(&self.segments);
            self.query.end = page.end.clone().or_else(|| self.end.clone());
            self.lists = page;
            self.lists.subjects.iter_mut().for_each(|(_, it)| it.listed.clone_from(&it.stored));
            return None;
        }
        let mut span = std::mem::take(&mut self.lists);
        let is_united = span.unite(page, &self.query);
        debug_assert!(is_united, "a united response matches its query");
        self.query.source = CandidateSource::Lists;
        self.query.end.clone_from(&self.end);
        match span.end {
            Some(end) => self.query.start = end,
            None => self.is_finished = true,
        }
        let subjects = span.subjects.into_iter().filter(|(_, it)| self.may_have_items(it));
        let parse = |(id, candidate): (String, _)| Some((ObjectId::parse(&id).ok()?, candidate));
        Some(subjects.filter_map(parse).collect())
    }

    /// A subject without a sample in the range has items only if it has samples on both sides.
    fn may_have_items(&self, Candidate { stored, selected, .. }: &Candidate) -> bool {
        let reaches_range = |(first, last)| first < self.offsets.end && last >= self.offsets.start;
        !self.covers_context || !selected.is_empty() && stored.bounds().is_some_and(reaches_range)
    }
}

/// Returns at most `count` rectangles that cover the given ones.
fn enclosing(areas: &mut [Bounds], count: usize) -> Vec<Bounds> {
    let whole = Bounds::around(areas.iter().flat_map(|it| [it.min, it.max]));
    let Some(Bounds { min, max }) = whole.filter(|_| areas.len() > count) else {
        return areas.to_vec();
    };
    if count == 1 {
        return Vec::from_iter(whole);
    }
    let along = |it: &Bounds| if max.x - min.x > max.y - min.y { it.min.x } else { it.min.y };
    areas.sort_unstable_by(|a, b| along(a).total_cmp(&along(b)));
    let (low, high) = areas.split_at_mut(areas.len() / 2);
    [enclosing(low, count / 2), enclosing(high, count / 2)].concat()
}
