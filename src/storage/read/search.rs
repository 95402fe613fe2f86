//! Runs searches over this node's objects: tests the candidates of an index against their values.

use std::{sync::Arc, thread};

use super::search_cache::{SearchCache, Tested};
use crate::index::{shapes::Shapes, spatial_index::SpatialIndex};
use nomad_core::{
    filter::document,
    model::{
        object::{Object, ObjectId},
        time::UnixMs,
    },
    spatial::{
        CandidateSource, Effort, IndexedShape, PlacedObject, Positions, SpatialPage, SpatialQuery,
        SpatialResponse, SpatialSearch, Target, filtered_page,
    },
    world::{Area, PreparedArea, SMALL_VERTICES_MAX, STEPS_MAX, StepBudget},
};
use nomad_ports::ObjectStore;

/// The work of a read from the store.
const READ_WORK: usize = 32;
/// The bytes of JSON that are scanned in one unit of work, and the bytes of GeoJSON that are parsed.
const SCANNED_BYTES: usize = 256;
const PARSED_BYTES: usize = 16;
/// The steps of geometric tests in one unit of work.
const STEPS_PER_WORK: usize = 16;
/// A long search lets other threads run after this much work.
const YIELD_WORK: usize = 64;

/// The parts of a store that a search uses.
pub struct Searcher<'a> {
    pub store: &'a dyn ObjectStore,
    pub positions: &'a SpatialIndex,
    pub shapes: &'a Shapes,
    pub cache: &'a SearchCache,
}

/// The result of a search.
pub struct Searched {
    pub page: SpatialResponse,
    /// The candidates that could not be read or tested.
    pub unreadable: Vec<ObjectId>,
    /// The number of candidates whose values were tested.
    pub tested_values: usize,
}

impl Searcher<'_> {
    /// See [`ObjectStore::search`].
    pub fn run(
        self,
        search: &SpatialSearch,
        (now, positions): (UnixMs, Positions),
        effort: Effort,
    ) -> Searched {
        let area = search.query.area.clone().filter(|_| search.target == Target::Shapes);
        let is_costly = |area: &&Area| search.target != Target::Shapes && area.is_costly();
        let costly_area = search.query.area.as_ref().filter(is_costly);
        let mut run = Run {
            searcher: self,
            search,
            area: area.map(PreparedArea::from),
            costly_area,
            passes: search.criteria.passes(),
            now,
            positions,
            unyielded_work: (effort == Effort::Full).then_some(0),
            unreadable: Vec::new(),
            tested_values: 0,
        };
        let page = filtered_page(&search.query, effort, &mut run);
        Searched { page, unreadable: run.unreadable, tested_values: run.tested_values }
    }
}

struct Run<'a> {
    searcher: Searcher<'a>,
    search: &'a SpatialSearch,
    /// Set in a search for shapes.
    area: Option<PreparedArea>,
    /// Set if the index lists the positions in the area's bounding box, which are then tested within the budget.
    costly_area: Option<&'a Area>,
    passes: usize,
    now: UnixMs,
    positions: Positions,
    /// `None` unless the search has a thread of its own.
    unyielded_work: Option<usize>,
    unreadable: Vec<ObjectId>,
    tested_values: usize,
}

impl CandidateSource for Run<'_> {
    fn candidates(&mut self, query: &SpatialQuery) -> Option<SpatialPage> {
        match (self.search.target, self.costly_area) {
            (Target::Shapes, _) => self.searcher.shapes.page(query, self.now),
            (_, Some(area)) => {
                let query = SpatialQuery { area: Some(area.hull()), ..query.clone() };
                self.searcher.positions.page(&query, self.now, self.positions)
            }
            (_, None) => self.searcher.positions.page(query, self.now, self.positions),
        }
    }

    fn prefetch(&self, candidates: &[PlacedObject]) {
        self.searcher.cache.prefetch(candidates);
    }

    fn test(&mut self, candidate: &PlacedObject, work_max: usize) -> (usize, Option<PlacedObject>) {
        let mut steps = StepBudget::unlimited();
        let is_wanted = self.search.accepts_hit(candidate)
            && self.costly_area.is_none_or(|it| it.contains_within(candidate.at, &mut steps));
        let (work, hit) = match is_wanted && self.search.tests_values() {
            true => self.test_value(candidate, work_max),
            false => (1, is_wanted.then(|| candidate.clone())),
        };
        let work = work.saturating_add(steps.spent() / STEPS_PER_WORK);
        if let Some(unyielded) = &mut self.unyielded_work {
            *unyielded += work;
            if *unyielded >= YIELD_WORK {
                *unyielded = 0;
                thread::yield_now();
            }
        }
        (work, hit)
    }
}

impl Run<'_> {
    fn test_value(
        &mut self,
        candidate: &PlacedObject,
        work_max: usize,
    ) -> (usize, Option<PlacedObject>) {
        self.tested_values += 1;
        let cached = self.searcher.cache.get(&candidate.id, candidate.version);
        match cached.filter(|it| it.shape.is_some() || self.area.is_none()) {
            Some(tested) => {
                let (work, is_match) = self.matches(&candidate.id, &tested, work_max);
                (work, is_match.then(|| candidate.clone()))
            }
            None => self.read_and_test(candidate, work_max),
        }
    }

    /// Returns the work of scanning a value, and of indexing the sides of its shape.
    fn work_of(&self, Tested { document, shape, .. }: &Tested) -> usize {
        let needs_sides = self.area.as_ref().is_some_and(|area| area.point().is_none());
        let sides = shape.as_ref().filter(|_| needs_sides).map_or(0, |it| it.area().vertices());
        1 + document.as_deref().map_or(0, str::len) * self.passes / SCANNED_BYTES + sides
    }

    /// Returns the work of a test, and its result. That is `false` if the work exceeds `work_max`.
    fn matches(&mut self, id: &ObjectId, tested: &Tested, work_max: usize) -> (usize, bool) {
        let work = self.work_of(tested);
        if work > work_max || !self.search.criteria.accepts_document(tested.document.as_deref()) {
            return (work, false);
        }
        let (Some(area), Some(shape)) = (&self.area, &tested.shape) else {
            return (work, self.area.is_none());
        };
        let steps_max = (work_max - work).saturating_mul(STEPS_PER_WORK).min(STEPS_MAX);
        let mut budget = StepBudget::new(steps_max);
        let is_met = match area.point().is_none() && shape.area().vertices() <= SMALL_VERTICES_MAX {
            // A copy, so that the cache does not retain an index of the sides.
            true => PreparedArea::from(shape.area().clone()).intersects_within(area, &mut budget),
            false => shape.intersects_within(area, &mut budget),
        };
        match is_met {
            Some(is_met) => (work + budget.spent() / STEPS_PER_WORK, is_met),
            None if steps_max < STEPS_MAX => (work_max + 1, false),
            // The node that merges the pages tests the shape again, and refuses the search.
            None => {
                self.unreadable.push(id.clone());
                (work + STEPS_MAX / STEPS_PER_WORK, false)
            }
        }
    }

    fn read_and_test(
        &mut self,
        candidate: &PlacedObject,
        work_max: usize,
    ) -> (usize, Option<PlacedObject>) {
        let read = self.searcher.store.get(&candidate.id, self.now);
        // The store is ahead of the index, and of the time of the last departure: the object may have moved away.
        let is_gone = self.positions != Positions::Live && matches!(read, Ok(None));
        self.unreadable.extend((read.is_err() || is_gone).then(|| candidate.id.clone()));
        let Ok(Some(object)) = read else { return (READ_WORK, None) };
        let bytes_per_work = if self.area.is_some() { PARSED_BYTES } else { SCANNED_BYTES };
        let work = READ_WORK + object.value.len() / bytes_per_work;
        let Some((tested, hit)) =
            (work <= work_max).then(|| self.prepare(candidate, &object)).flatten()
        else {
            return (work, None);
        };
        let (test_work, is_match) = self.matches(&candidate.id, &tested, work_max - work);
        self.searcher.cache.insert(&candidate.id, tested);
        (work + test_work, is_match.then_some(hit))
    }

    /// Also returns the object's hit. The store is ahead of the index, so it may have none any more.
    fn prepare(&self, candidate: &PlacedObject, object: &Object) -> Option<(Tested, PlacedObject)> {
        let (hit, shape) = match &self.area {
            Some(area) => {
                let (indexed, shape) = IndexedShape::of(object, area.area().geometry())?;
                (indexed.hit, Some(Arc::new(shape.into())))
            }
            None if object.version == candidate.version => (candidate.clone(), None),
            None => {
                let hit = PlacedObject::of(object)?.with_live_position(candidate.clone());
                let is_wanted =
                    self.search.query.wants(&hit, self.now) && self.search.accepts_hit(&hit);
                (is_wanted.then_some(hit)?, None)
            }
        };
        Some((
            Tested {
                version: object.version,
                document: document(&object.value).map(Arc::from),
                shape,
            },
            hit,
        ))
    }
}
