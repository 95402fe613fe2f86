//! Runs searches over this node's objects: tests the candidates of an index against their values, which a
//! bounded cache retains in the form that the tests need.

use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    thread,
};

use quick_cache::{OptionsBuilder, Weighter, sync::Cache};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{shapes::Shapes, spatial_index::SpatialIndex};
use nomad_core::{
    filter::document,
    model::{
        object::{Object, ObjectId, Tier, Version},
        time::UnixMs,
    },
    spatial::{
        CandidateSource, Effort, IndexedShape, PlacedObject, Positions, SpatialPage, SpatialQuery,
        SpatialResponse, SpatialSearch, Target, filtered_page,
    },
    world::PreparedArea,
};
use nomad_ports::ObjectStore;

/// Few, because an entry must fit into one, and the largest shape takes about 20 MB.
const CACHE_SHARDS: usize = 8;
/// The memory of an entry beside its text, of a shape beside its vertices, and of a vertex with its indexes.
const ENTRY_BYTES: usize = 112;
const SHAPE_BYTES: usize = 640;
const VERTEX_BYTES: usize = 200;
/// The work of a read from the store.
const READ_WORK: usize = 32;
/// The bytes of JSON that are scanned in one unit of work, and the bytes of GeoJSON that are parsed.
const SCANNED_BYTES: usize = 256;
const PARSED_BYTES: usize = 16;
/// A long search lets other threads run after this much work.
const YIELD_WORK: usize = 64;

/// What a test needs of one version of an object.
#[derive(Clone)]
struct Tested {
    version: Version,
    /// `None` if the value is not JSON.
    document: Option<Arc<str>>,
    /// Set once a search for shapes has tested it.
    shape: Option<Arc<PreparedArea>>,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<u64, Tested> for ByBytes {
    fn weight(&self, _: &u64, Tested { document, shape, .. }: &Tested) -> u64 {
        let shape =
            shape.as_ref().map_or(0, |it| SHAPE_BYTES + VERTEX_BYTES * it.area().vertices());
        (ENTRY_BYTES + document.as_deref().map_or(0, str::len) + shape) as u64
    }
}

/// A version names one value for ever, so writes need not invalidate entries.
pub struct SearchCache {
    /// Keyed by the hash of the id.
    entries: Cache<u64, Tested, ByBytes>,
    /// Random, so that no client can choose ids that collide.
    seed: u64,
}

impl fmt::Debug for SearchCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SearchCache({} bytes)", self.entries.weight())
    }
}

impl SearchCache {
    pub fn new(bytes: u64) -> Self {
        let mut options = OptionsBuilder::new();
        options.shards(CACHE_SHARDS).weight_capacity(bytes);
        let options = options.estimated_items_capacity(bytes as usize / (2 * ENTRY_BYTES)).build();
        let options = options.unwrap_or_else(|_| unreachable!("both capacities are set"));
        let entries = Cache::with_options(options, ByBytes, Default::default(), Default::default());
        Self { entries, seed: RandomState::new().hash_one(0) }
    }
}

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

    fn test(&mut self, candidate: &PlacedObject, work_max: usize) -> (usize, Option<PlacedObject>) {
        let SearchCache { entries, seed } = self.searcher.cache;
        let key = xxh3_64_with_seed(candidate.id.as_str().as_bytes(), *seed);
        let is_usable = |it: &Tested| {
            it.version == candidate.version && (it.shape.is_some() || self.area.is_none())
        };
        let (work, hit) = match entries.get(&key).filter(is_usable) {
            Some(tested) => {
                let work = self.work_of(&tested);
                (work, (work <= work_max && self.matches(&tested)).then(|| candidate.clone()))
            }
            None => self.read_and_test(candidate, key, work_max),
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
        let needs_sides = self.area.as_ref().is_some_and(|area| area.point().is_none());
        let sides = shape.as_ref().filter(|_| needs_sides).map_or(0, |it| it.area().vertices());
        1 + document.as_deref().map_or(0, str::len) * self.passes / SCANNED_BYTES + sides
    }

    fn matches(&self, Tested { document, shape, .. }: &Tested) -> bool {
        self.search.criteria.accepts_document(document.as_deref())
            && self
                .area
                .as_ref()
                .is_none_or(|area| shape.as_ref().is_some_and(|it| it.intersects(area)))
    }

    fn read_and_test(
        &mut self,
        candidate: &PlacedObject,
        key: u64,
        work_max: usize,
    ) -> (usize, Option<PlacedObject>) {
        let read = self.searcher.store.get(Tier::Group, &candidate.id, self.now);
        self.unreadable.extend(read.is_err().then(|| candidate.id.clone()));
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
        self.searcher.cache.entries.insert(key, tested);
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
