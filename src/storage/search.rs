//! Runs searches over this node's objects: tests the candidates of an index against their values.

use std::{sync::Arc, thread};

use crate::{
    search_cache::{SearchCache, Tested},
    shapes::Shapes,
    spatial_index::SpatialIndex,
};
use nomad_core::{
    filter::document,
    model::{
        object::{Object, ObjectId, Tier},
        time::UnixMs,
    },
    spatial::{
        CandidateSource, Effort, IndexedShape, PlacedObject, Positions, SpatialPage, SpatialQuery,
        SpatialResponse, SpatialSearch, Target, filtered_page,
    },
    world::{PreparedArea, SMALL_VERTICES_MAX},
};
use nomad_ports::ObjectStore;

/// The work of a read from the store.
const READ_WORK: usize = 32;
/// The bytes of JSON that are scanned in one unit of work, and the bytes of GeoJSON that are parsed.
const SCANNED_BYTES: usize = 256;
const PARSED_BYTES: usize = 16;
/// The parts of a query's area that are compared with a shape in one unit of work.
const TESTED_PARTS: usize = 16;
/// A long search lets other threads run after this much work.
const YIELD_WORK: usize = 64;

/// The parts of a store that a search uses.
pub struct Searcher<'a> {
    pub store: &'a dyn ObjectStore,
    pub positions: &'a SpatialIndex,
    pub shapes: &'a Shapes,
    pub cache: &'a SearchCache,
}

impl Searcher<'_> {
    /// See [`ObjectStore::search`].
    pub fn run(
        self,
        search: &SpatialSearch,
        (now, positions): (UnixMs, Positions),
        effort: Effort,
    ) -> (SpatialResponse, Vec<ObjectId>) {
        let area = search.query.area.clone().filter(|_| search.target == Target::Shapes);
        let mut run = Run {
            searcher: self,
            search,
            area: area.map(PreparedArea::from),
            passes: search.criteria.passes(),
            now,
            positions,
            unyielded_work: (effort == Effort::Full).then_some(0),
            unreadable: Vec::new(),
        };
        (filtered_page(&search.query, effort, &mut run), run.unreadable)
    }
}

struct Run<'a> {
    searcher: Searcher<'a>,
    search: &'a SpatialSearch,
    /// Set in a search for shapes.
    area: Option<PreparedArea>,
    passes: usize,
    now: UnixMs,
    positions: Positions,
    /// `None` unless the search has a thread of its own.
    unyielded_work: Option<usize>,
    unreadable: Vec<ObjectId>,
}

impl CandidateSource for Run<'_> {
    fn candidates(&mut self, query: &SpatialQuery) -> Option<SpatialPage> {
        match self.search.target {
            Target::Positions => self.searcher.positions.page(query, self.now, self.positions),
            Target::Shapes => self.searcher.shapes.page(query, self.now),
        }
    }

    fn prefetch(&self, candidates: &[PlacedObject]) {
        self.searcher.cache.prefetch(candidates);
    }

    fn test(&mut self, candidate: &PlacedObject, work_max: usize) -> (usize, Option<PlacedObject>) {
        let cached = self.searcher.cache.get(&candidate.id, candidate.version);
        let (work, hit) = match cached.filter(|it| it.shape.is_some() || self.area.is_none()) {
            Some(tested) => {
                let work = self.work_of(&tested);
                (work, (work <= work_max && self.matches(&tested)).then(|| candidate.clone()))
            }
            None => self.read_and_test(candidate, work_max),
        };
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
    fn work_of(&self, Tested { document, shape, .. }: &Tested) -> usize {
        let area = self.area.as_ref().filter(|area| area.point().is_none());
        let work = |(shape, area): (&PreparedArea, &PreparedArea)| {
            shape.area().vertices() + area.parts() / TESTED_PARTS
        };
        let sides = shape.as_deref().zip(area).map_or(0, work);
        1 + document.as_deref().map_or(0, str::len) * self.passes / SCANNED_BYTES + sides
    }

    fn matches(&self, Tested { document, shape, .. }: &Tested) -> bool {
        let meets = |area: &PreparedArea| match shape {
            // A copy, so that the cache does not retain an index of the sides.
            Some(shape)
                if area.point().is_none() && shape.area().vertices() <= SMALL_VERTICES_MAX =>
            {
                PreparedArea::from(shape.area().clone()).intersects(area)
            }
            _ => shape.as_ref().is_some_and(|shape| shape.intersects(area)),
        };
        self.search.criteria.accepts_document(document.as_deref())
            && self.area.as_ref().is_none_or(meets)
    }

    fn read_and_test(
        &mut self,
        candidate: &PlacedObject,
        work_max: usize,
    ) -> (usize, Option<PlacedObject>) {
        let read = self.searcher.store.get(Tier::Group, &candidate.id, self.now);
        // The store is ahead of the index, and of the time of the last departure: the object may have moved away.
        let is_gone = self.positions == Positions::Persisted && matches!(read, Ok(None));
        self.unreadable.extend((read.is_err() || is_gone).then(|| candidate.id.clone()));
        let Ok(Some(object)) = read else { return (READ_WORK, None) };
        let bytes_per_work = if self.area.is_some() { PARSED_BYTES } else { SCANNED_BYTES };
        let work = READ_WORK + object.value.len() / bytes_per_work;
        let Some((tested, hit)) =
            (work <= work_max).then(|| self.prepare(candidate, &object)).flatten()
        else {
            return (work, None);
        };
        let work = work + self.work_of(&tested);
        let is_match = work <= work_max && self.matches(&tested);
        self.searcher.cache.insert(&candidate.id, tested);
        (work, is_match.then_some(hit))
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
                (self.search.query.wants(&hit, self.now).then_some(hit)?, None)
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
