//! Makes valid polygons of rings that are clipped and rounded. Clipping joins a ring's parts along the edge of the tile, and
//! rounding lets sides overlap or cross.

use i_overlay::{
    core::{fill_rule::FillRule, overlay::IntOverlayOptions, simplify::Simplify as _},
    i_float::int::point::IntPoint,
};
use rstar::{RTree, primitives::Line};

use nomad_core::world::Position;

/// Maximum number of ordered pairs of sides whose bounding boxes meet. It bounds the crossings, whose number can be the square of
/// that of the sides. Each side is in at least three pairs.
const SIDE_PAIRS_MAX: usize = 1_000_000;

/// Returns what the open rings wind around: each outer ring with a positive area, followed by its holes. Returns `None` if that
/// could take too long.
pub fn valid_rings(rings: &[Vec<Position>]) -> Option<Vec<Vec<Position>>> {
    if !has_few_crossings(rings) {
        return None;
    }
    let contour = |ring: &Vec<Position>| {
        Vec::from_iter(ring.iter().map(|at| IntPoint::new(at.x as i32, at.y as i32)))
    };
    let polygons = Vec::from_iter(rings.iter().map(contour))
        .simplify(FillRule::NonZero, IntOverlayOptions::ogc());
    let ring = |contour: Vec<IntPoint>| {
        Vec::from_iter(contour.iter().map(|at| Position { x: at.x.into(), y: at.y.into() }))
    };
    Some(polygons.into_iter().flatten().map(ring).collect())
}

fn has_few_crossings(rings: &[Vec<Position>]) -> bool {
    let count: usize = rings.iter().map(Vec::len).sum();
    if count <= SIDE_PAIRS_MAX.isqrt() {
        return true;
    }
    let sides = rings.iter().flat_map(|ring| ring.iter().zip(ring.iter().cycle().skip(1)));
    3 * count <= SIDE_PAIRS_MAX && {
        let tree = RTree::bulk_load(
            sides.map(|(from, to)| Line::new([from.x, from.y], [to.x, to.y])).collect(),
        );
        tree.intersection_candidates_with_other_tree(&tree).nth(SIDE_PAIRS_MAX).is_none()
    }
}
