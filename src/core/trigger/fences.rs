//! The fences under one prefix, with an R-tree of their bounding boxes.

use std::{collections::BTreeMap, sync::Arc};

use rstar::{AABB, Envelope as _, RTree, RTreeObject, SelectionFunction};
use serde::{Deserialize, Serialize};

use super::{RuleSpec, pairing::NamedSubjects};
use crate::{
    model::{
        object::{ObjectId, Version},
        position::Position,
    },
    world::{Area, Bounds, Circle, Geometry, PreparedArea, Shape, is_geojson_type},
};

/// Maximum number of versions that are remembered for fences which are gone.
const CONFIRMED_MAX: usize = 65_536;

/// A version of an object under the prefix, as a node stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceRecord {
    pub id: ObjectId,
    pub version: Version,
    pub content_type: Option<Arc<str>>,
    pub value: Vec<u8>,
}

impl FenceRecord {
    pub fn parse(&self, geometry: Geometry) -> Fence {
        let Self { id, version, content_type, value } = self;
        Fence::parse((id.clone(), *version), geometry, content_type.as_deref(), value)
    }
}

/// A version of an object under the prefix.
#[derive(Debug)]
pub struct Fence {
    pub id: ObjectId,
    pub version: Version,
    /// The error says why the value is no area.
    area: Result<PreparedArea, Box<str>>,
    /// Whether it has only points and lines without a radius.
    is_bare: bool,
    named: NamedSubjects,
}

const BARE: &str = "it has only points or lines without a radius, so only a position exactly on them is inside; \
                    make it a Feature with the property radius";

impl Fence {
    /// Parses a shape, or any other value that serves as a geofence.
    pub fn parse(
        (id, version): (ObjectId, Version),
        geometry: Geometry,
        content_type: Option<&str>,
        value: &[u8],
    ) -> Self {
        let area = match is_geojson_type(content_type) {
            true => Area::from_any_geojson(geometry, value),
            false => Area::from_geojson(geometry, value),
        };
        let is_bare = area.as_ref().is_ok_and(|area| !area.has_surface());
        let area = area.map(Into::into).map_err(|it| it.to_string().into());
        Self { id, version, area, is_bare, named: NamedSubjects::of(value) }
    }

    /// Returns the fence for an area that is no object's value.
    pub(crate) fn of_area(id: ObjectId, area: Area) -> Self {
        let named = NamedSubjects::default();
        Self { id, version: Version::default(), area: Ok(area.into()), is_bare: false, named }
    }

    /// Returns whether the fence applies to a subject of a trigger (trigger rule 17).
    pub(super) fn counts_for(&self, subject: &ObjectId, spec: &RuleSpec) -> bool {
        self.id != *subject
            && spec.pair_by.as_ref().is_none_or(|property| self.named.contains(property, subject))
    }

    /// Returns why the fence is invalid.
    fn problem(&self) -> Option<&str> {
        self.area.as_ref().err().map(|it| &**it).or(self.is_bare.then_some(BARE))
    }

    /// Returns whether a point is in the fence, or at most `distance` from it.
    pub(crate) fn is_near(&self, at: Position, distance: f64) -> bool {
        let Ok(prepared) = &self.area else { return false };
        let circle = || {
            let circle = Shape::Circle(Circle { centre: at, radius: distance });
            Area::with_geometry(prepared.area().geometry(), circle)
        };
        prepared.area().contains(at)
            || distance > 0.0 && circle().is_ok_and(|it| prepared.intersects(&it.into()))
    }

    /// Returns an upper bound on the [steps](crate::world::StepBudget) of a test of one point.
    pub(crate) fn steps_max(&self) -> usize {
        // For the index and the bookkeeping.
        const OVERHEAD: usize = 16;
        OVERHEAD + self.area.as_ref().map_or(0, |it| it.area().vertices())
    }

    /// Returns rectangles that cover the fence.
    fn rectangles(&self) -> Vec<Bounds> {
        self.area.as_ref().map(|it| it.area().rectangles()).unwrap_or_default()
    }
}

#[derive(Debug)]
struct Leaf(AABB<[f64; 2]>, Arc<Fence>);

impl PartialEq for Leaf {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 && Arc::ptr_eq(&self.1, &other.1)
    }
}

impl RTreeObject for Leaf {
    type Envelope = AABB<[f64; 2]>;

    fn envelope(&self) -> Self::Envelope {
        self.0
    }
}

fn envelope(&Bounds { min, max }: &Bounds) -> AABB<[f64; 2]> {
    AABB::from_corners([min.x, min.y], [max.x, max.y])
}

fn leaves(fence: &Arc<Fence>) -> impl Iterator<Item = Leaf> {
    fence.rectangles().into_iter().map(|it| Leaf(envelope(&it), Arc::clone(fence)))
}

/// Returns rectangles that cover all points within a distance of a rectangle.
pub(super) fn widened(geometry: Geometry, bounds: Bounds, radius: f64) -> Vec<Bounds> {
    if radius == 0.0 {
        return vec![bounds];
    }
    let circles = bounds.corners().map(|centre| geometry.circle_bounds(Circle { centre, radius }));
    let all = Bounds::around(circles.iter().flat_map(|it| [it.min, it.max]));
    all.map(|all| geometry.rectangles(all)).unwrap_or_default()
}

/// The R-tree of a set that is about to be used.
#[derive(Debug)]
pub struct FenceIndex(Geometry, RTree<Leaf>);

#[derive(Debug, Default)]
pub struct FenceSet {
    /// The trigger for which the set was created. It tells the set from an earlier one of its prefix.
    pub origin: Version,
    by_id: BTreeMap<ObjectId, Arc<Fence>>,
    invalid: BTreeMap<ObjectId, Arc<Fence>>,
    tree: RTree<Leaf>,
    /// For some ids, a version up to which the set is known to be current.
    confirmed: BTreeMap<ObjectId, Version>,
    geometry: Geometry,
    is_loaded: bool,
    /// Whether subjects wait for the set although its trigger may not be ready: the node has just started, and may
    /// have loaded the set before.
    pub(super) is_awaited: bool,
    /// The groups for lack of which the set cannot be loaded.
    pub missing: Vec<String>,
}

impl FenceSet {
    /// Returns whether the set is in use. It has then been complete once, in this process or an earlier one.
    pub fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(super) fn new(origin: Version, is_awaited: bool) -> Self {
        Self { origin, is_awaited, ..Self::default() }
    }

    /// Indexes the fences that were inserted so far. This is slow, and so needs no exclusive access.
    pub fn index(&self, geometry: Geometry) -> FenceIndex {
        FenceIndex(geometry, RTree::bulk_load(self.by_id.values().flat_map(leaves).collect()))
    }

    /// Takes the set into use. It must not have changed since the index was built.
    pub fn finish_loading(&mut self, FenceIndex(geometry, tree): FenceIndex) {
        (self.geometry, self.tree, self.is_loaded) = (geometry, tree, true);
        self.missing.clear();
    }

    pub(super) fn geometry(&self) -> Geometry {
        self.geometry
    }

    /// Returns rectangles that cover all fences.
    pub(crate) fn rectangles_within(&self, distance: f64) -> Vec<Bounds> {
        let own = self.by_id.values().flat_map(|fence| fence.rectangles());
        own.flat_map(|it| widened(self.geometry, it, distance)).collect()
    }

    /// Returns the numbers of valid and of invalid fences.
    pub fn counts(&self) -> (usize, usize) {
        (self.by_id.len() - self.invalid.len(), self.invalid.len())
    }

    /// Returns the objects that are no areas, each with the reason.
    pub fn invalid(&self) -> impl Iterator<Item = (&ObjectId, &str)> {
        self.invalid.iter().filter_map(|(id, fence)| Some((id, fence.problem()?)))
    }

    pub fn ids(&self) -> impl Iterator<Item = &ObjectId> {
        self.by_id.keys()
    }

    pub fn get(&self, id: &ObjectId) -> Option<&Fence> {
        self.by_id.get(id).map(|fence| &**fence)
    }

    /// Adds or replaces a fence. Returns the rectangles in which subjects may be affected.
    pub fn insert(&mut self, fence: Fence) -> Vec<Bounds> {
        let (mut changed, fence) = (self.take(&fence.id), Arc::new(fence));
        if self.is_loaded {
            leaves(&fence).for_each(|leaf| self.tree.insert(leaf));
            changed.extend(fence.rectangles());
        }
        if fence.problem().is_some() {
            self.invalid.insert(fence.id.clone(), Arc::clone(&fence));
        }
        self.by_id.insert(fence.id.clone(), fence);
        changed
    }

    /// Removes a fence that is deleted. Returns the rectangles in which subjects may be affected.
    pub fn remove(&mut self, id: &ObjectId) -> Vec<Bounds> {
        if let Some(version) = self.known_version(id) {
            self.record(id, Version { time: version.time.saturating_add(1), ..version });
        }
        self.take(id)
    }

    fn take(&mut self, id: &ObjectId) -> Vec<Bounds> {
        self.invalid.remove(id);
        let Some(old) = self.by_id.remove(id).filter(|_| self.is_loaded) else { return Vec::new() };
        leaves(&old).for_each(|leaf| drop(self.tree.remove(&leaf)));
        old.rectangles()
    }

    /// Applies a safe read that began after a register had shown the version `doubted`. If it has found
    /// what the set has, that is no older (trigger rule 3).
    pub fn confirm(&mut self, id: &ObjectId, doubted: Version, found: Option<Version>) {
        if self.get(id).map(|fence| fence.version) == found {
            self.record(id, self.known_version(id).map_or(doubted, |known| known.max(doubted)));
        }
    }

    fn record(&mut self, id: &ObjectId, version: Version) {
        if self.confirmed.len() >= CONFIRMED_MAX {
            self.confirmed.clear();
        }
        self.confirmed.insert(id.clone(), version);
    }

    /// Returns the version up to which the set knows of a fence's changes, including its deletion.
    pub(super) fn known_version(&self, id: &ObjectId) -> Option<Version> {
        self.get(id).map(|fence| fence.version).max(self.confirmed.get(id).copied())
    }

    /// Returns the fences that count and contain a point, sorted by id.
    pub(crate) fn containing(
        &self,
        at: Position,
        mut counts: impl FnMut(&Fence) -> bool,
    ) -> Vec<&Fence> {
        let leaves = self.tree.locate_in_envelope_intersecting(AABB::from_point([at.x, at.y]));
        sorted(
            leaves
                .map(|leaf| &*leaf.1)
                .filter(|fence| counts(fence) && fence.is_near(at, 0.0))
                .collect(),
        )
    }

    /// Returns the fences whose rectangles are within a distance of a position, some perhaps twice.
    pub(crate) fn around(&self, at: Position, distance: f64) -> impl Iterator<Item = &Fence> {
        let areas = widened(self.geometry, Bounds { min: at, max: at }, distance).into_iter();
        let leaves = areas.flat_map(|it| self.tree.locate_in_envelope_intersecting(envelope(&it)));
        leaves.map(|leaf| &*leaf.1)
    }

    /// Returns whether two positions are in the same of the fences that count, and within `distance` of the same.
    pub(super) fn is_same_place(
        &self,
        a: Option<Position>,
        b: Option<Position>,
        distance: f64,
        counts: impl Fn(&Fence) -> bool,
    ) -> bool {
        let is_alike = |Leaf(_, fence): &Leaf, distance| {
            let is_near = |at| fence.is_near(at, distance);
            !counts(fence) || a.is_some_and(is_near) == b.is_some_and(is_near)
        };
        let around = |at| widened(self.geometry, Bounds { min: at, max: at }, distance);
        self.tree
            .locate_with_selection_function(ContainsAny([a, b]))
            .all(|leaf| is_alike(leaf, 0.0))
            && (distance == 0.0
                || a.into_iter().chain(b).flat_map(around).all(|it| {
                    self.tree
                        .locate_in_envelope_intersecting(envelope(&it))
                        .all(|leaf| is_alike(leaf, distance))
                }))
    }
}

/// Selects for two points in one descent, since successive positions share most of their path.
struct ContainsAny([Option<Position>; 2]);

impl SelectionFunction<Leaf> for ContainsAny {
    fn should_unpack_parent(&self, envelope: &AABB<[f64; 2]>) -> bool {
        self.0.iter().flatten().any(|at| envelope.contains_point(&[at.x, at.y]))
    }

    fn should_unpack_leaf(&self, leaf: &Leaf) -> bool {
        self.should_unpack_parent(&leaf.0)
    }
}

fn sorted(mut fences: Vec<&Fence>) -> Vec<&Fence> {
    fences.sort_unstable_by_key(|fence| &fence.id);
    fences.dedup_by(|a, b| a.id == b.id);
    fences
}
