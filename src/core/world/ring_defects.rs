//! Finds polygons that are invalid as simple features. They are accepted, but may cover another area than was meant.

use robust::{Coord, orient2d};
use rstar::{
    RTree,
    primitives::{GeomWithData, Line},
};

use super::{
    Geometry, Position,
    polygons::{Rings, open},
    simple_polygon::encloses,
};

/// The number of sides that the checks of one area compare. Later defects are not found.
const COMPARISONS_MAX: usize = 4_000_000;

/// A side, with the number of its ring.
type Side = GeomWithData<Line<[f64; 2]>, usize>;

/// Describes the first defect. Rings may touch. On Earth, a polygon with a side of over 180 degrees is not checked.
pub(super) fn first_defect(geometry: Geometry, polygons: &[Rings]) -> Option<String> {
    let mut comparisons = COMPARISONS_MAX;
    polygons.iter().zip(1..).find_map(|(rings, number)| {
        let sides = sides(rings);
        let is_long = |side: &Side| {
            let ([from, _], [to, _]) = (side.geom().from, side.geom().to);
            (from - to).abs() > 180.0
        };
        if geometry == Geometry::Earth && sides.iter().any(is_long) {
            return None;
        }
        let defect = crossing(sides, &mut comparisons).or_else(|| outside_hole(rings, &mut comparisons))?;
        Some(format!(
            "in polygon {number}, {defect}, so the shape may cover another area than was meant; repair it in a GIS tool"
        ))
    })
}

fn sides(rings: &Rings) -> Vec<Side> {
    let of_rings = rings.iter().zip(1..).flat_map(|(ring, number)| {
        let corners = open(ring).iter().map(|at| [at.x, at.y]);
        let next = corners.clone().cycle().skip(1);
        corners.zip(next).map(move |(from, to)| Side::new(Line::new(from, to), number))
    });
    of_rings.collect()
}

fn crossing(sides: Vec<Side>, comparisons: &mut usize) -> Option<String> {
    let tree = RTree::bulk_load(sides);
    let pairs = tree.intersection_candidates_with_other_tree(&tree).take(*comparisons);
    let (one, other) = pairs
        .inspect(|_| *comparisons -= 1)
        .find(|(one, other)| separates(one, other) && separates(other, one))?;
    let [x, y] = one.geom().from;
    let place = format!("on the side from {x},{y}");
    Some(match one.data == other.data {
        true => format!("ring {} crosses itself {place}", one.data),
        false => format!("ring {} crosses ring {} {place}", one.data, other.data),
    })
}

/// Returns whether the ends of `other` lie strictly on different sides of the line through `side`.
fn separates(side: &Side, other: &Side) -> bool {
    let coord = |[x, y]: [f64; 2]| Coord { x, y };
    let turn = |point| orient2d(coord(side.geom().from), coord(side.geom().to), coord(point));
    let [from, to] = [other.geom().from, other.geom().to].map(turn);
    from < 0.0 && to > 0.0 || from > 0.0 && to < 0.0
}

fn outside_hole(rings: &Rings, comparisons: &mut usize) -> Option<String> {
    let (outer, holes) = rings.split_first()?;
    for (hole, number) in holes.iter().zip(2..) {
        // No rings cross, so any vertex decides that does not lie on the outer ring.
        for vertex in hole.iter().take(3) {
            *comparisons = comparisons.checked_sub(outer.len())?;
            if !encloses(open(outer).iter().copied(), *vertex) {
                let Position { x, y } = vertex;
                return Some(format!(
                    "ring {number} is a hole, but lies outside ring 1 at {x},{y}"
                ));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use geo::Validation as _;
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    fn defect(rings: &[&[[i32; 2]]]) -> String {
        let ring = |ring: &&[[i32; 2]]| {
            ring.iter().map(|[x, y]| Position { x: f64::from(*x), y: f64::from(*y) }).collect()
        };
        first_defect(Geometry::Earth, &[rings.iter().map(ring).collect()]).unwrap_or_default()
    }

    #[test]
    fn crossing_rings_and_an_outside_hole_are_named_but_touching_ones_are_not() {
        let square = &[[0, 0], [9, 0], [9, 9], [0, 9], [0, 0]];
        assert_eq!(defect(&[square, &[[0, 0], [2, 1], [1, 2]], &[[2, 1], [5, 2], [4, 4]]]), "");
        assert_eq!(defect(&[&[[170, 0], [-170, 0], [-175, 5], [-170, 9], [170, 9]]]), "");
        assert!(defect(&[square, &[[9, 9], [12, 10], [10, 12]]]).contains("ring 2 is a hole"));
        assert!(defect(&[square, &[[5, 5], [12, 5], [5, 7]]]).contains("crosses ring"));
        assert!(defect(&[&[[0, 0], [9, 9], [9, 0], [0, 9]]]).contains("ring 1 crosses itself"));
    }

    #[test]
    fn random_polygon_has_a_defect_exactly_if_it_is_invalid() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut valid = 0;
        for _ in 0..3_000 {
            let mut ring = |corners, low, high| {
                Vec::from_iter((0..corners).map(|_| Position {
                    x: rng.random_range(low..high),
                    y: rng.random_range(low..high),
                }))
            };
            let rings = vec![ring(4, 0.0, 9.0), ring(3, 4.0, 5.0)];
            let line = |ring: &Vec<Position>| ring.iter().map(|at| (at.x, at.y)).collect();
            let is_valid = geo::Polygon::new(line(&rings[0]), vec![line(&rings[1])]).is_valid();
            assert_eq!(
                first_defect(Geometry::Plane, std::slice::from_ref(&rings)).is_none(),
                is_valid,
                "{rings:?}"
            );
            valid += usize::from(is_valid);
        }
        assert!(valid > 100, "{valid}");
    }
}
