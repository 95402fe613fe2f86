//! The loose bounding box of an indexed object. A larger box saves updates of the tree, but every query that touches it
//! examines the object.
//!
//! Invariant: when a box is made, its padding covers only about as many other objects as a node of the tree has.

use rstar::{AABB, Envelope as _, ParentNode, RTreeNode, RTreeObject as _};

use super::tree_search::Leaf;
use crate::world::Position;

/// Half-width of a box, in multiples of its object's recent step length.
const BOX_STEPS: f64 = 4.0;
/// A box is replaced once it is this many times wider than the object's steps need.
const EXCESS_MAX: f64 = 8.0;

/// An object's recent movement.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Motion {
    /// Its box in the tree.
    pub bounds: AABB<[f64; 2]>,
    /// Length of its last move, in the unit of the coordinates.
    step: f64,
}

impl Motion {
    /// Returns the motion of an object that has not moved.
    pub fn stationary(at: Position) -> Self {
        Self { bounds: AABB::from_point([at.x, at.y]), step: 0.0 }
    }

    /// Returns the motion after a move. The box stays if it contains the new position.
    pub fn after_step(self, from: Position, to: Position, root: &ParentNode<Leaf>) -> Self {
        let step = from.distance_squared(to).sqrt();
        if self.bounds.contains_point(&[to.x, to.y]) {
            Self { step, ..self }
        } else {
            // Take the shorter of the last two steps, so that a single jump does not inflate the box.
            Self { bounds: padded(to, self.step.min(step), root), step }
        }
    }

    /// Like [`after_step`](Self::after_step), but also replaces a box that is much too large.
    pub fn fitted_to_step(self, from: Position, to: Position, root: &ParentNode<Leaf>) -> Self {
        let after = self.after_step(from, to, root);
        let step = self.step.max(after.step);
        match half_width(&after.bounds) > step * BOX_STEPS * EXCESS_MAX {
            true => after.around(to, root),
            false => after,
        }
    }

    /// Returns the same motion with a new box.
    pub fn around(self, at: Position, root: &ParentNode<Leaf>) -> Self {
        Self { bounds: padded(at, self.step, root), ..self }
    }

    pub fn including(self, at: Position) -> Self {
        Self { bounds: self.bounds.merged(&AABB::from_point([at.x, at.y])), ..self }
    }
}

/// Returns the box of an object that moves in such steps. If one step would leave the largest box that the density of its
/// neighbours allows, padding is useless.
fn padded(Position { x, y }: Position, step: f64, root: &ParentNode<Leaf>) -> AABB<[f64; 2]> {
    let reach_max = if step > 0.0 { neighbourhood_radius([x, y], root) } else { 0.0 };
    let reach = if step <= reach_max { reach_max.min(step * BOX_STEPS) } else { 0.0 };
    AABB::from_corners([x - reach, y - reach], [x + reach, y + reach])
}

/// Descends to a bottom node near a point, and returns the half-width of the area of its objects. That is measured between
/// the centres of their boxes, so that padding does not lead to more padding.
fn neighbourhood_radius(point: [f64; 2], mut node: &ParentNode<Leaf>) -> f64 {
    let rank = |child: &&RTreeNode<Leaf>| {
        let envelope = child.envelope();
        // The bits of numbers that are not negative have their order.
        [envelope.distance_2(&point), half_width(&envelope)].map(f64::to_bits)
    };
    while let Some(RTreeNode::Parent(child)) = node.children().iter().min_by_key(rank) {
        node = child;
    }
    let centres = node.children().iter().map(|leaf| AABB::from_point(leaf.envelope().center()));
    centres.reduce(|all, centre| all.merged(&centre)).map_or(0.0, |all| half_width(&all))
}

/// Returns half of the longer side.
fn half_width(bounds: &AABB<[f64; 2]>) -> f64 {
    let ([left, bottom], [right, top]) = (bounds.lower(), bounds.upper());
    (right - left).max(top - bottom) / 2.0
}
