//! In-memory spatial index: an R-tree of loose bounding boxes. A move within its box does not
//! update the tree.

use std::{collections::BTreeMap, hint::black_box, iter, ops::Bound};

use rstar::{AABB, RStarInsertionStrategy, RTree, RTreeParams};

use super::{
    Density, PlacedObject, Rank, SPATIAL_PAGE_MAX, SpatialPage, SpatialQuery,
    id_key::IdKey,
    motion::Motion,
    tree_search::{Leaf, NearestLeaves, Touching},
    unplaced::{UnplacedMoves, is_recent},
};
use crate::{
    live::{KnownObject, ReplicaPositions},
    model::{
        object::{ObjectId, Version},
        position::Spot,
        speed::Waypoint,
        time::{UnixMs, UnixSecs},
    },
    world::{Area, Bounds, Extent, Origin, Overlap, Position, World},
};

/// Maximum number of objects sampled for a density.
const COUNTED_MAX: usize = 100_000;

/// Budget of an id-order scan per requested object, before falling back to a search of the whole
/// area.
const SCAN_STEPS_MAX: usize = 16;

/// Maximum number of candidates that are loaded together.
const CANDIDATES_MAX: usize = 32;

/// The age at which a live position that was not persisted counts as lost.
pub const LIVE_TTL_MS: u64 = 4_000;

/// The positions that a query sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Positions {
    Persisted,
    /// Live positions where they are newer.
    Live,
    /// Like `Live`, for a safe query, which must also learn of locks.
    LiveAndLocked,
}

/// The time of a query, and its positions.
type Moment = (UnixMs, Positions);

/// Spatial index of a node's objects.
#[derive(Debug, Default)]
pub struct PositionIndex {
    slots: Vec<Option<Slot>>,
    free: Vec<u32>,
    by_id: BTreeMap<ObjectId, u32>,
    tree: RTree<Leaf, WideNodeParams>,
    /// Live positions of objects without a persisted one. They are in no query until they are persisted.
    unplaced: UnplacedMoves,
}

/// R-tree parameters with a higher fan-out than the default, which needs fewer nodes and less
/// memory.
#[derive(Debug)]
struct WideNodeParams;

impl RTreeParams for WideNodeParams {
    const MIN_SIZE: usize = 6;
    const MAX_SIZE: usize = 16;
    /// Reinsertion would make each insert into a full node several, and a bulk load fills them all.
    const REINSERTION_COUNT: usize = 0;
    type DefaultInsertionStrategy = RStarInsertionStrategy;
}

/// One indexed object. There may be millions, so rarely used fields are boxed in `extra`.
#[derive(Debug)]
struct Slot {
    id: ObjectId,
    at: Position,
    moved: Version,
    extra: Option<Box<SlotExtra>>,
}

/// Fields that most objects do not need.
#[derive(Debug, PartialEq)]
struct SlotExtra {
    /// Version of the value. Without `extra` it equals `moved`: one write set both.
    version: Version,
    z: Option<f64>,
    expires_at: Option<UnixSecs>,
    motion: Motion,
    /// A live position that is newer than the persisted one. The box contains both.
    live: Option<Box<LivePosition>>,
}

#[derive(Debug, PartialEq)]
struct LivePosition {
    spot: Spot,
    version: Version,
}

impl SlotExtra {
    /// Returns what a slot without these fields implies.
    fn plain(at: Position, moved: Version) -> Self {
        let motion = Motion::stationary(at);
        Self { version: moved, z: None, expires_at: None, motion, live: None }
    }
}

impl Slot {
    fn new(item: PlacedObject, motion: Motion, live: Option<Box<LivePosition>>) -> Self {
        let PlacedObject { id, at, z, moved, version, expires_at } = item;
        let extra = SlotExtra { version, z, expires_at, motion, live };
        Self {
            id,
            at,
            moved,
            extra: (extra != SlotExtra::plain(at, moved)).then(|| Box::new(extra)),
        }
    }

    fn live(&self, now: UnixMs) -> Option<&LivePosition> {
        let live = self.extra.as_ref()?.live.as_deref();
        live.filter(|live| is_recent(live.version, now))
    }

    fn motion(&self) -> Motion {
        self.extra.as_ref().map_or_else(|| Motion::stationary(self.at), |extra| extra.motion)
    }

    fn to_item(&self, (now, positions): Moment) -> PlacedObject {
        let Self { at, moved, .. } = *self;
        let (version, z, expires_at) = match self.extra.as_deref() {
            Some(extra) => (extra.version, extra.z, extra.expires_at),
            None => (moved, None, None),
        };
        let live = self.live(now).filter(|_| positions != Positions::Persisted);
        let (at, z, moved) = live.map_or((at, z, moved), |it| (it.spot.at, it.spot.z, it.version));
        PlacedObject { id: self.id.clone(), at, z, moved, version, expires_at }
    }
}

impl PositionIndex {
    /// Bulk-loads an index. Ids must be unique.
    pub fn load(all: impl IntoIterator<Item = PlacedObject>) -> Self {
        let slot = |item: PlacedObject| {
            let motion = Motion::stationary(item.at);
            Some(Slot::new(item, motion, None))
        };
        let mut slots: Vec<_> = all.into_iter().map(slot).collect();
        slots.shrink_to_fit();
        let held = || slots.iter().flatten().zip(0..);
        let by_id: BTreeMap<_, _> = held().map(|(held, slot)| (held.id.clone(), slot)).collect();
        debug_assert_eq!(by_id.len(), slots.len(), "duplicate object id");
        let leaves =
            held().map(|(held, slot)| Leaf { bounds: held.motion().bounds, slot }).collect();
        let tree = RTree::bulk_load_with_params(leaves);
        Self { slots, free: Vec::new(), by_id, tree, unplaced: UnplacedMoves::default() }
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Inserts an object or updates its position.
    pub fn put(&mut self, item: PlacedObject) {
        let known = self.by_id.get(&item.id).copied();
        let held = known.and_then(|slot| Some((slot, self.slots.get_mut(slot as usize)?)));
        let Some((slot, Some(held))) = held else { return self.add(item) };
        let before = held.motion();
        let live = held.extra.as_mut().and_then(|extra| extra.live.take());
        let (was_live, root) = (live.is_some(), self.tree.root());
        let live = live.filter(|live| live.version > item.moved);
        let motion = match &live {
            Some(live) => before.around(live.spot.at, root).including(item.at),
            // The box has reached from the last persisted position to the live one.
            None if was_live => before.around(item.at, root),
            None if held.at == item.at => before,
            None => before.fitted_to_step(held.at, item.at, root),
        };
        *held = Slot::new(item, motion, live);
        self.move_leaf(slot, before, motion);
    }

    /// Records a live position, unless the object has a newer one.
    pub fn put_live(&mut self, id: &ObjectId, spot: &Spot, version: Version) {
        match self.by_id.get(id) {
            Some(&slot) => self.put_newer(slot, spot, version),
            None => self.unplaced.put(id, spot, version),
        }
    }

    fn put_newer(&mut self, slot: u32, spot: &Spot, version: Version) {
        let Some(Some(held)) = self.slots.get_mut(slot as usize) else { return };
        let Slot { at, moved, .. } = *held;
        let extra = held.extra.get_or_insert_with(|| Box::new(SlotExtra::plain(at, moved)));
        let (from, newest) =
            extra.live.as_ref().map_or((at, moved), |live| (live.spot.at, live.version));
        if version <= newest {
            return;
        }
        let before = extra.motion;
        extra.motion = before.after_step(from, spot.at, self.tree.root()).including(at);
        let position = LivePosition { spot: spot.clone(), version };
        match &mut extra.live {
            Some(live) => **live = position,
            none => *none = Some(Box::new(position)),
        }
        let after = extra.motion;
        self.move_leaf(slot, before, after);
    }

    fn move_leaf(&mut self, slot: u32, before: Motion, after: Motion) {
        if after.bounds != before.bounds {
            self.tree.remove(&Leaf { bounds: before.bounds, slot });
            self.tree.insert(Leaf { bounds: after.bounds, slot });
        }
    }

    /// Returns an object's live position. If the object is not indexed, that may be older than the
    /// removal of its position.
    pub fn live(&self, id: &ObjectId, now: UnixMs) -> Option<(Spot, Version)> {
        match self.by_id.get(id) {
            Some(slot) => self.at(*slot)?.live(now).map(|it| (it.spot.clone(), it.version)),
            None => self.unplaced.get(id, now).cloned(),
        }
    }

    /// Returns what a live move needs to know of an object, unless it may have expired.
    pub fn known(&self, id: &ObjectId, now: UnixMs) -> Option<KnownObject> {
        let held = self.at(*self.by_id.get(id)?)?;
        let extra = held.extra.as_deref();
        if extra.and_then(|extra| extra.expires_at).is_some_and(|at| at.0 <= now.secs().0 + 1) {
            return None;
        }
        let (at, moved) =
            held.live(now).map_or((held.at, held.moved), |it| (it.spot.at, it.version));
        let version = extra.map_or(moved, |extra| extra.version.max(moved));
        Some(KnownObject { at: Some(at), persisted: Some(held.at), version, ..Default::default() })
    }

    /// Returns the positions of an object that is [known](Self::known), without their details.
    pub fn positions(&self, id: &ObjectId, now: UnixMs) -> Option<ReplicaPositions> {
        self.known(id, now)?;
        let held = self.at(*self.by_id.get(id)?)?;
        let [stored, newest] = [Positions::Persisted, Positions::Live].map(|positions| {
            let PlacedObject { at, z, moved, .. } = held.to_item((now, positions));
            Waypoint::new(Spot { z, ..Spot::of(at) }, moved)
        });
        Some(ReplicaPositions { stored, newest })
    }

    fn add(&mut self, item: PlacedObject) {
        let slot = self.free.pop().unwrap_or(self.slots.len() as u32);
        self.by_id.insert(item.id.clone(), slot);
        let motion = Motion::stationary(item.at);
        self.tree.insert(Leaf { bounds: motion.bounds, slot });
        let live = self.unplaced.take(&item.id);
        let new = Some(Slot::new(item, motion, None));
        match self.slots.get_mut(slot as usize) {
            Some(free) => *free = new,
            None => self.slots.push(new),
        }
        if let Some((id, (spot, version))) = live {
            self.put_live(&id, &spot, version);
        }
    }

    pub fn remove(&mut self, id: &ObjectId) {
        let Some(slot) = self.by_id.remove(id) else { return };
        if let Some(held) = self.slots.get_mut(slot as usize).and_then(Option::take) {
            self.tree.remove(&Leaf { bounds: held.motion().bounds, slot });
            self.free.push(slot);
            if let Some(live) = held.extra.and_then(|extra| extra.live) {
                self.unplaced.put(id, &live.spot, live.version);
            }
        }
    }

    /// Counts the objects per grid square. A very large index is sampled and extrapolated.
    pub fn density(&self, world: World) -> Density {
        let step = self.slots.len() / COUNTED_MAX + 1;
        let held = self.slots.iter().step_by(step).flatten();
        let mut density = Density::from_positions(world, held.map(|held| held.at));
        density.scale(step as f64);
        density
    }

    /// Returns the grid squares that contain objects, possibly with some adjacent ones.
    pub fn extent(&self, world: World) -> Extent {
        Extent::find(world, |Bounds { min, max }| {
            let envelope = AABB::from_corners([min.x, min.y], [max.x, max.y]);
            Overlap::partial_if(
                self.tree.locate_in_envelope_intersecting(envelope).next().is_some(),
            )
        })
    }

    /// Returns the next page of a query over the persisted positions.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs) -> SpatialPage {
        self.page_of(query, now, Positions::Persisted)
    }

    /// Returns the next page of a query.
    pub fn page_of(&self, query: &SpatialQuery, now: UnixMs, positions: Positions) -> SpatialPage {
        let now = (now, positions);
        match (query.origin(), &query.area) {
            (Some(from), _) => self.nearest(query, from, now),
            // If the area has many objects, a scan by id fills the page quickly; if it has few,
            // searching all of them is cheap.
            (None, Some(area)) => {
                let steps = query.limit.saturating_mul(SCAN_STEPS_MAX);
                let leaves = self.tree.locate_with_selection_function(Touching::new(area));
                let mut rest = leaves.map(|leaf| leaf.slot).fuse();
                let first = Vec::from_iter(rest.by_ref().take(steps.saturating_add(1)));
                let has_many = first.len() > steps;
                let scanned = has_many.then(|| self.scan_by_id(query, now, steps)).flatten();
                scanned
                    .unwrap_or_else(|| self.lowest_ids(query, first.into_iter().chain(rest), now))
            }
            (None, None) => self.scan_by_id(query, now, usize::MAX).unwrap_or_default(),
        }
    }

    fn at(&self, slot: u32) -> Option<&Slot> {
        #[cfg(test)]
        tests::VISITS.set(tests::VISITS.get() + 1);
        self.slots.get(slot as usize)?.as_ref()
    }

    /// Reads the slots and their ids. In so short a loop, the processor waits for all cache misses at once.
    fn prefetch(&self, slots: &[u32]) {
        let held = slots.iter().filter_map(|slot| self.slots.get(*slot as usize)?.as_ref());
        black_box(held.fold(0, |all, held| {
            let first = held.id.as_str().bytes().next().unwrap_or(0);
            all ^ u64::from(first) ^ held.extra.as_ref().map_or(held.moved, |it| it.version).time
        }));
    }

    /// Returns the slots of the ids with a prefix, in id order from `after` on.
    fn with_prefix(&self, prefix: &str, after: Option<&ObjectId>) -> impl Iterator<Item = u32> {
        let after = after.map(ObjectId::as_str).filter(|after| *after >= prefix);
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let slots = self.by_id.range::<str, _>((start, Bound::Unbounded));
        slots.take_while(move |(id, _)| id.as_str().starts_with(prefix)).map(|(_, slot)| *slot)
    }

    /// Searches outwards from `from` until no remaining box can contribute to the page.
    fn nearest(&self, query: &SpatialQuery, from: Origin, now: Moment) -> SpatialPage {
        // A circle around the origin limits the distance; any other area, the boxes to search.
        let circle = query.area.as_ref().and_then(Area::circle);
        let reach = circle.filter(|it| Some(it.centre) == query.from).map(|it| it.reach());
        let mut distance_max = reach.map_or(f64::INFINITY, |reach| reach * reach);
        let area = query.area.as_ref().filter(|_| reach.is_none());
        let distance_min = query.after.as_ref().map_or(0.0, Rank::square);
        let mut leaves =
            NearestLeaves::new(self.tree.root(), from, area.map(Touching::new), distance_min);
        let mut items = Vec::with_capacity(query.limit.min(SPATIAL_PAGE_MAX) + 1);
        // One extra item shows whether another page follows.
        let enough = query.limit.saturating_add(1);
        let (mut full, mut examined) = (enough, 0);
        let compare = |a: &(f64, PlacedObject), b: &(f64, PlacedObject)| {
            a.0.total_cmp(&b.0).then_with(|| a.1.id.cmp(&b.1.id))
        };
        let retain_nearest = |items: &mut Vec<(f64, PlacedObject)>| {
            // A stable sort profits from the part that is sorted already.
            items.sort_by(compare);
            items.truncate(enough);
        };
        let hit = |held: &Slot| {
            let item = held.to_item(now);
            let is_match = query.is_after_cursor(&item) && query.wants(&item, now.0);
            is_match.then(|| (from.distance_squared(item.at), item))
        };
        let (mut prefixed, mut candidates) = (None, Vec::with_capacity(CANDIDATES_MAX));
        loop {
            if candidates.is_empty() {
                let next = iter::from_fn(|| leaves.next_within(distance_max)).map(|leaf| leaf.slot);
                // A long search loads more at once.
                let count = (full - items.len()).max(examined / 16);
                candidates.extend(next.take(count.min(CANDIDATES_MAX)));
                examined += candidates.len();
                candidates.reverse();
                self.prefetch(&candidates);
            }
            let Some(slot) = candidates.pop() else { break };
            let Some(held) = self.at(slot) else { continue };
            // Once more objects were skipped than have the prefix, examining all of those is cheaper.
            let all = || self.with_prefix(&query.prefix, None);
            if !held.id.as_str().starts_with(&query.prefix)
                && prefixed.get_or_insert_with(all).next().is_none()
            {
                items = all().filter_map(|slot| hit(self.at(slot)?)).collect();
                break;
            }
            // Once there are enough items, these are sorted.
            let farthest = items.get(query.limit);
            let new = hit(held).filter(|new| farthest.is_none_or(|it| compare(new, it).is_lt()));
            items.extend(new);
            if items.len() >= full {
                retain_nearest(&mut items);
                distance_max = items.last().map_or(distance_max, |(square, _)| *square);
                // An object in a padded box may be far, so the limit is soon tightened again.
                full = enough.saturating_add(enough.div_ceil(16));
            }
        }
        retain_nearest(&mut items);
        let has_more = items.len() > query.limit;
        items.truncate(query.limit);
        let last = items.last().filter(|_| has_more);
        let next = last.map(|(square, item)| Rank::new(*square, item.id.clone()));
        SpatialPage { items: items.drain(..).map(|(_, item)| item).collect(), next }
    }

    /// Scans in id order. Returns `None` if `steps` entries were not enough for a page.
    fn scan_by_id(&self, query: &SpatialQuery, now: Moment, steps: usize) -> Option<SpatialPage> {
        let mut page = SpatialPage::default();
        let slots = self.with_prefix(&query.prefix, query.after.as_ref().map(|after| &after.id));
        for (step, slot) in slots.enumerate() {
            if step >= steps {
                return None;
            }
            let item = self.at(slot).map(|held| held.to_item(now));
            let Some(item) = item.filter(|item| query.wants(item, now.0)) else { continue };
            if page.items.len() >= query.limit {
                page.next = page.items.last().map(|last| query.rank(last));
                break;
            }
            page.items.push(item);
        }
        Some(page)
    }

    /// Examines all candidates, and returns the matches with the lowest ids.
    fn lowest_ids(
        &self,
        query: &SpatialQuery,
        mut candidates: impl Iterator<Item = u32>,
        now: Moment,
    ) -> SpatialPage {
        // One extra item shows whether another page follows.
        let enough = query.limit.saturating_add(1);
        let mut lowest: Vec<(IdKey<'_>, &Slot)> = Vec::new();
        let mut id_max = None;
        let mut batch = Vec::with_capacity(CANDIDATES_MAX);
        loop {
            batch.extend(candidates.by_ref().take(CANDIDATES_MAX));
            if batch.is_empty() {
                break;
            }
            self.prefetch(&batch);
            let matches = batch.drain(..).filter_map(|slot| self.at(slot)).filter(|held| {
                id_max.is_none_or(|max: &ObjectId| held.id < *max)
                    && query.after.as_ref().is_none_or(|after| held.id > after.id)
                    && query.wants(&held.to_item(now), now.0)
            });
            lowest.extend(matches.map(|held| (IdKey::new(&held.id, &query.prefix), held)));
            if lowest.len() / 2 >= enough {
                lowest.select_nth_unstable_by_key(query.limit, |(key, _)| *key);
                lowest.truncate(enough);
                id_max = lowest.last().map(|(key, _)| key.id);
            }
        }
        lowest.sort_unstable_by_key(|(key, _)| *key);
        let has_more = lowest.len() > query.limit;
        let items =
            Vec::from_iter(lowest.iter().take(query.limit).map(|(_, held)| held.to_item(now)));
        let next = items.last().filter(|_| has_more).map(|last| query.rank(last));
        SpatialPage { items, next }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::world::Shape;

    thread_local! {
        /// The number of objects that queries have examined.
        pub static VISITS: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn query_for_a_rare_prefix_examines_few_objects() {
        let object = |n: u32| PlacedObject {
            id: format!("{}{n:04}", if n % 1_000 == 999 { "rare" } else { "common" })
                .parse()
                .unwrap(),
            at: Position { x: f64::from(n), y: 0.0 },
            z: None,
            moved: Version::default(),
            version: Version::default(),
            expires_at: None,
        };
        let index = PositionIndex::load((0..5_000).map(object));
        let all = Bounds { min: Position::default(), max: Position { x: 5_000.0, y: 1.0 } };
        let area = Area::new(Shape::Box(all)).unwrap();
        for query in [SpatialQuery::near(Position::default(), 2), SpatialQuery::within(area, 2)] {
            for (prefix, count) in [("absent", 0), ("rare", 5), ("zero", 0)] {
                let mut query = SpatialQuery { prefix: prefix.into(), ..query.clone() };
                let mut found = Vec::new();
                VISITS.set(0);
                loop {
                    let page = index.page(&query, UnixMs(0));
                    found.extend(page.items);
                    query.after = page.next;
                    if query.after.is_none() {
                        break;
                    }
                }
                assert_eq!(found, Vec::from_iter((0..count).map(|n| object(n * 1_000 + 999))));
                assert!(VISITS.get() < 50, "{prefix}: {} visits", VISITS.get());
            }
        }
    }

    #[test]
    fn live_positions_are_seen_only_on_request_and_only_while_newer_and_recent() {
        let (now, id): (_, ObjectId) = (UnixMs(1_000_000), "a".parse().unwrap());
        let version =
            |ms: u64| Version { time: crate::model::hlc::from_wall(UnixMs(now.0 + ms)), node: 1 };
        let at = |x| Position { x, y: 1.0 };
        let persisted = |x, moved| PlacedObject {
            id: id.clone(),
            at: at(x),
            z: None,
            moved,
            version: version(0),
            expires_at: None,
        };
        let mut index = PositionIndex::load([persisted(1.0, version(0))]);
        let seen = |index: &PositionIndex, now, positions| {
            let finds = |x: &f64| {
                let area = Area::new(Shape::Box(Bounds { min: at(*x), max: at(*x) })).unwrap();
                let near =
                    SpatialQuery { area: Some(area.clone()), ..SpatialQuery::near(at(*x), 1) };
                let [within, near] = [SpatialQuery::within(area, 1), near]
                    .map(|query| index.page_of(&query, now, positions));
                assert_eq!(within, near);
                !within.items.is_empty()
            };
            (1..10).map(f64::from).filter(finds).collect::<Vec<_>>()
        };
        for (x, ms) in [(5.0, 2), (9.0, 4), (7.0, 3)] {
            index.put_live(&id, &Spot::of(at(x)), version(ms));
        }
        assert_eq!(seen(&index, now, Positions::Live), [9.0]);
        assert_eq!(seen(&index, now, Positions::Persisted), [1.0]);

        index.put(persisted(5.0, version(2)));
        assert_eq!(seen(&index, now, Positions::Live), [9.0]);
        assert_eq!(seen(&index, now, Positions::Persisted), [5.0]);
        assert_eq!(seen(&index, UnixMs(now.0 + 4 + LIVE_TTL_MS), Positions::Live), [5.0]);

        index.put(persisted(2.0, version(5)));
        assert_eq!(seen(&index, now, Positions::Live), [2.0]);
        index.remove(&id);
        index.put_live(&id, &Spot::of(at(3.0)), version(6));
        assert_eq!(seen(&index, now, Positions::Live), [0.0; 0]);
    }

    /// Objects at random positions in a square of 1,000 by 1,000.
    struct Crowd {
        index: PositionIndex,
        objects: Vec<PlacedObject>,
        rng: SmallRng,
    }

    impl Crowd {
        fn new() -> Self {
            let mut rng = SmallRng::seed_from_u64(1);
            let object = |n: u32| PlacedObject {
                id: n.to_string().parse().unwrap(),
                at: anywhere(&mut rng),
                z: None,
                moved: Version::default(),
                version: Version::default(),
                expires_at: None,
            };
            let objects: Vec<_> = (0..4_096).map(object).collect();
            Self { index: PositionIndex::load(objects.clone()), objects, rng }
        }

        /// Moves every object. Returns how many have got a new box.
        fn step(
            &mut self,
            is_live: bool,
            to: impl Fn(Position, &mut SmallRng) -> Position,
        ) -> usize {
            let mut boxes = 0;
            for (slot, object) in (0..).zip(&mut self.objects) {
                let before = self.index.at(slot).unwrap().motion().bounds;
                object.at = to(object.at, &mut self.rng);
                object.moved.time += 1;
                if is_live {
                    self.index.put_live(&object.id, &Spot::of(object.at), object.moved);
                }
                self.index.put(object.clone());
                boxes += usize::from(self.index.at(slot).unwrap().motion().bounds != before);
            }
            boxes
        }

        /// Returns how many objects a hundred nearest queries examine.
        fn visits(&mut self) -> usize {
            VISITS.set(0);
            for _ in 0..100 {
                let from = anywhere(&mut self.rng);
                let distance = |object: &&PlacedObject| from.distance_squared(object.at).to_bits();
                let page = self.index.page(&SpatialQuery::near(from, 10), UnixMs(0));
                assert_eq!(page.items.first(), self.objects.iter().min_by_key(distance));
            }
            VISITS.get()
        }
    }

    fn anywhere(rng: &mut SmallRng) -> Position {
        Position { x: rng.random_range(0.0..1_000.0), y: rng.random_range(0.0..1_000.0) }
    }

    fn east(length: f64) -> impl Fn(Position, &mut SmallRng) -> Position {
        move |at, _| Position { x: at.x + length, ..at }
    }

    #[test]
    fn distant_jumps_do_not_make_queries_examine_more_objects() {
        for is_live in [false, true] {
            let mut crowd = Crowd::new();
            let at_rest = crowd.visits();
            for jump in 1..=3 {
                crowd.step(is_live, |_, rng| anywhere(rng));
                let visits = crowd.visits();
                assert!(visits <= at_rest * 11 / 10, "jump {jump}: {visits}, at rest {at_rest}");
            }
        }
    }

    #[test]
    fn short_steps_rarely_update_the_tree_and_boxes_shrink_when_they_slow_down() {
        let mut crowd = Crowd::new();
        let at_rest = crowd.visits();
        let boxes: Vec<_> = (0..12).map(|_| crowd.step(false, east(3.0))).collect();
        assert!(boxes[2..].iter().sum::<usize>() <= 10 * 4_096 / 4, "{boxes:?}");
        assert!(crowd.visits() > at_rest * 3 / 2);
        (0..2).for_each(|_| _ = crowd.step(false, east(0.01)));
        assert!(crowd.visits() <= at_rest * 11 / 10);
    }
}
