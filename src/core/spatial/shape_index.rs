//! In-memory index of a node's shapes: an R-tree of their bounding boxes.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use rstar::{AABB, RTree, RTreeObject};

use super::{PlacedObject, SpatialPage, SpatialQuery};
use crate::{
    model::{
        object::{Object, ObjectId},
        time::{Expiry, UnixMs},
    },
    world::{Area, Bounds, Extent, Geometry, Overlap, Position, World, is_geojson_type},
};

/// A page visits at most this many shapes per requested one.
const STEPS_MAX: usize = 16;

#[derive(Debug, PartialEq)]
pub struct IndexedShape {
    pub hit: PlacedObject,
    bounds: Bounds,
}

impl IndexedShape {
    /// Parses an object's value; `None` if it is no shape.
    pub fn of(object: &Object, geometry: Geometry) -> Option<(Self, Area)> {
        let Object { id, value, version, expires_at, content_type, .. } = object;
        let is_shape = is_geojson_type(content_type.as_deref());
        let area = is_shape.then(|| Area::from_any_geojson(geometry, value).ok()).flatten()?;
        let bounds @ Bounds { min, max } = area.bounds();
        let (x, y) = (min.x.midpoint(max.x), min.y.midpoint(max.y));
        let x = if geometry == Geometry::Earth && x > 180.0 { x - 360.0 } else { x };
        let at = area.circle().map_or(Position { x, y }, |circle| circle.centre);
        let (version, expires_at) = (*version, expires_at.map(Expiry::whole));
        let hit = PlacedObject { id: id.clone(), at, z: None, moved: version, version, expires_at };
        Some((Self { hit, bounds }, area))
    }
}

/// A shape has several of these if it reaches the antimeridian or a pole.
#[derive(Debug, PartialEq)]
struct Leaf(AABB<[f64; 2]>, Arc<IndexedShape>);

impl RTreeObject for Leaf {
    type Envelope = AABB<[f64; 2]>;

    fn envelope(&self) -> Self::Envelope {
        self.0
    }
}

fn envelope(&Bounds { min, max }: &Bounds) -> AABB<[f64; 2]> {
    AABB::from_corners([min.x, min.y], [max.x, max.y])
}

fn leaves(geometry: Geometry, shape: &Arc<IndexedShape>) -> impl Iterator<Item = Leaf> {
    geometry.rectangles(shape.bounds).into_iter().map(|it| Leaf(envelope(&it), Arc::clone(shape)))
}

#[derive(Debug)]
pub struct ShapeIndex {
    geometry: Geometry,
    by_id: BTreeMap<ObjectId, Arc<IndexedShape>>,
    tree: RTree<Leaf>,
}

impl ShapeIndex {
    pub fn load(geometry: Geometry, shapes: impl IntoIterator<Item = IndexedShape>) -> Self {
        let by_id: BTreeMap<_, _> =
            shapes.into_iter().map(|it| (it.hit.id.clone(), Arc::new(it))).collect();
        let tree = RTree::bulk_load(by_id.values().flat_map(|it| leaves(geometry, it)).collect());
        Self { geometry, by_id, tree }
    }

    pub fn contains(&self, id: &ObjectId) -> bool {
        self.by_id.contains_key(id)
    }

    /// Replaces or removes an object's shape.
    pub fn set(&mut self, id: ObjectId, shape: Option<IndexedShape>) {
        if let Some(old) = self.by_id.remove(&id) {
            leaves(self.geometry, &old).for_each(|leaf| drop(self.tree.remove(&leaf)));
        }
        if let Some(new) = shape.map(Arc::new) {
            leaves(self.geometry, &new).for_each(|leaf| self.tree.insert(leaf));
            self.by_id.insert(id, new);
        }
    }

    /// Returns the grid squares that the shapes' bounding boxes touch.
    pub fn extent(&self, world: World) -> Extent {
        Extent::find(world, |square| {
            Overlap::partial_if(
                self.tree.locate_in_envelope_intersecting(envelope(square)).next().is_some(),
            )
        })
    }

    /// Returns the next page of the shapes whose bounding boxes touch that of the query's area. It may be short.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs) -> SpatialPage {
        let (rectangles, steps) =
            (Vec::from_iter(query.area.iter().flat_map(Area::rectangles)), query.limit * STEPS_MAX);
        let leaves = rectangles
            .iter()
            .flat_map(|it| self.tree.locate_in_envelope_intersecting(envelope(it)));
        // One extra item shows whether another page follows.
        let mut lowest = BTreeMap::new();
        for (step, Leaf(_, shape)) in leaves.enumerate() {
            if step == steps {
                return self.scan_by_id(query, &rectangles, now, steps);
            }
            let hit = &shape.hit;
            let is_low = lowest.len() <= query.limit
                || lowest.last_key_value().is_some_and(|(id, _)| &hit.id < *id);
            if is_low
                && query.after.as_ref().is_none_or(|it| hit.id > it.id)
                && query.wants_anywhere(hit, now)
            {
                lowest.insert(&hit.id, hit);
                if lowest.len() > query.limit + 1 {
                    lowest.pop_last();
                }
            }
        }
        let has_more = lowest.len() > query.limit;
        let items: Vec<_> = lowest.into_values().take(query.limit).cloned().collect();
        SpatialPage { next: items.last().filter(|_| has_more).map(|last| query.rank(last)), items }
    }

    /// Fills a page quickly if the area has many of the shapes.
    fn scan_by_id(
        &self,
        query: &SpatialQuery,
        rectangles: &[Bounds],
        now: UnixMs,
        steps: usize,
    ) -> SpatialPage {
        let (prefix, after) =
            (query.prefix.as_str(), query.after.as_ref().map(|it| it.id.as_str()));
        let start =
            after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let shapes = self.by_id.range::<str, _>((start, Bound::Unbounded));
        let mut shapes = shapes.take_while(|(id, _)| id.as_str().starts_with(prefix)).peekable();
        let mut page = SpatialPage::default();
        for step in 1.. {
            let Some((_, shape)) = shapes.next() else { break };
            let own = self.geometry.rectangles(shape.bounds);
            let touches = own.iter().any(|own| rectangles.iter().any(|it| it.touches(own)));
            page.items.extend(
                (touches && query.wants_anywhere(&shape.hit, now)).then(|| shape.hit.clone()),
            );
            if step == steps || page.items.len() == query.limit {
                page.next = shapes.peek().map(|_| query.rank(&shape.hit));
                break;
            }
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;
    use crate::{model::object::Version, world::Shape};

    #[test]
    fn pages_have_each_touching_shape_once_however_many_the_area_has() {
        let rng = &mut SmallRng::seed_from_u64(1);
        let mut square = |side: f64| {
            let min = Position { x: rng.random_range(0.0..100.0), y: rng.random_range(0.0..100.0) };
            Bounds { min, max: Position { x: min.x + side, y: min.y + side } }
        };
        let all: Vec<(ObjectId, _)> = (0..2_000)
            .map(|number| (format!("{number:04}").parse().unwrap(), square(2.0)))
            .collect();
        let shape = |(id, bounds): &(ObjectId, Bounds)| {
            let version = Version { time: 1, node: 1 };
            let hit = PlacedObject {
                id: id.clone(),
                at: bounds.min,
                z: None,
                moved: version,
                version,
                expires_at: None,
            };
            IndexedShape { hit, bounds: *bounds }
        };
        let (index, mut short_pages) =
            (ShapeIndex::load(Geometry::Plane, all.iter().map(shape)), 0);
        for side in [1.0, 20.0, 100.0].repeat(10) {
            for (prefix, limit) in [("", 1), ("1", 3), ("05", 2), ("", 500)] {
                let area = square(side);
                let within = SpatialQuery::within(Area::new(Shape::Box(area)).unwrap(), limit);
                let (mut query, mut found) =
                    (SpatialQuery { prefix: prefix.into(), ..within }, Vec::new());
                loop {
                    let SpatialPage { items, next } = index.page(&query, UnixMs(0));
                    assert!(items.len() <= limit);
                    short_pages += usize::from(items.len() < limit && next.is_some());
                    found.extend(items.into_iter().map(|hit| hit.id));
                    let Some(next) = next else { break };
                    assert!(query.after.replace(next) < query.after);
                }
                let expected = all.iter().filter(|(id, bounds)| {
                    id.as_str().starts_with(prefix) && bounds.touches(&area)
                });
                assert!(found.iter().eq(expected.map(|(id, _)| id)), "{query:?}");
            }
        }
        assert!(short_pages > 0, "no page has spent its steps");
    }
}
