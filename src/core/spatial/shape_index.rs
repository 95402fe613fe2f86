//! In-memory index of a node's shapes: an R-tree of their bounding boxes.

use std::{collections::BTreeMap, sync::Arc};

use rstar::{AABB, RTree, RTreeObject};

use super::{PlacedObject, SpatialPage, SpatialQuery};
use crate::{
    model::{
        object::{Object, ObjectId},
        time::{Expiry, UnixMs},
    },
    world::{Area, Bounds, Extent, Geometry, Overlap, Position, World, is_geojson_type},
};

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

    /// Returns the next page of the shapes whose bounding boxes touch that of the query's area.
    pub fn page(&self, query: &SpatialQuery, now: UnixMs) -> SpatialPage {
        // One extra item shows whether another page follows.
        let mut lowest = BTreeMap::new();
        for rectangle in query.area.iter().flat_map(Area::rectangles) {
            for Leaf(_, shape) in self.tree.locate_in_envelope_intersecting(envelope(&rectangle)) {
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
        }
        let has_more = lowest.len() > query.limit;
        let items: Vec<_> = lowest.into_values().take(query.limit).cloned().collect();
        SpatialPage { next: items.last().filter(|_| has_more).map(|last| query.rank(last)), items }
    }
}
