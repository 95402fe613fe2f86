//! Searches of the spatial index's R-tree that hold on a plane and on Earth.

use std::{cmp::Ordering, collections::BinaryHeap};

use rstar::{AABB, ParentNode, RTreeNode, RTreeObject, SelectionFunction};

use crate::world::{Area, Bounds, Origin, Position};

type Envelope = AABB<[f64; 2]>;

/// Enough for most searches of a million objects.
const QUEUE_CAPACITY: usize = 128;

/// An object's entry in the tree.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Leaf {
    pub bounds: Envelope,
    pub slot: u32,
}

impl RTreeObject for Leaf {
    type Envelope = Envelope;

    fn envelope(&self) -> Envelope {
        self.bounds
    }
}

fn bounds(envelope: &Envelope) -> Bounds {
    let [min, max] = [envelope.lower(), envelope.upper()].map(|[x, y]| Position { x, y });
    Bounds { min, max }
}

/// Selects the boxes that touch an area's bounding box.
pub(super) struct Touching(Vec<Bounds>);

impl Touching {
    pub fn new(area: &Area) -> Self {
        Self(area.rectangles())
    }

    fn selects(&self, other: &Bounds) -> bool {
        self.0.iter().any(|own| own.touches(other))
    }
}

impl SelectionFunction<Leaf> for Touching {
    fn should_unpack_parent(&self, envelope: &Envelope) -> bool {
        self.selects(&bounds(envelope))
    }

    fn should_unpack_leaf(&self, leaf: &Leaf) -> bool {
        self.selects(&bounds(&leaf.bounds))
    }
}

/// A best-first search. The one of `rstar` measures only on a plane.
pub(super) struct NearestLeaves<'a> {
    origin: Origin,
    area: Option<Touching>,
    /// Boxes whose points all have a lower squared distance are skipped.
    min: f64,
    /// The node whose children are queued next.
    parent: Option<&'a ParentNode<Leaf>>,
    queue: BinaryHeap<Queued<'a>>,
}

/// A node with the bit pattern of its minimum squared distance. The nearest is the greatest.
struct Queued<'a>(u64, &'a RTreeNode<Leaf>);

impl Ord for Queued<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        other.0.cmp(&self.0)
    }
}

impl PartialOrd for Queued<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Queued<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Queued<'_> {}

impl<'a> NearestLeaves<'a> {
    pub fn new(
        root: &'a ParentNode<Leaf>,
        origin: Origin,
        area: Option<Touching>,
        min: f64,
    ) -> Self {
        Self {
            origin,
            area,
            min,
            parent: Some(root),
            queue: BinaryHeap::with_capacity(QUEUE_CAPACITY),
        }
    }

    /// Returns the nearest remaining leaf, unless its squared distance exceeds `max`. That must not
    /// grow between calls.
    pub fn next_within(&mut self, max: f64) -> Option<&'a Leaf> {
        loop {
            for node in self.parent.take().map(ParentNode::children).unwrap_or_default() {
                let bounds = bounds(&node.envelope());
                if self.area.as_ref().is_none_or(|area| area.selects(&bounds)) {
                    let square = self.origin.min_distance_squared(&bounds);
                    let is_before = || {
                        square < self.min && self.origin.max_distance_squared(&bounds) < self.min
                    };
                    if square <= max && !is_before() {
                        self.queue.push(Queued(square.to_bits(), node));
                    }
                }
            }
            match self.queue.pop().filter(|nearest| f64::from_bits(nearest.0) <= max)?.1 {
                RTreeNode::Leaf(leaf) => return Some(leaf),
                RTreeNode::Parent(parent) => self.parent = Some(parent),
            }
        }
    }
}
