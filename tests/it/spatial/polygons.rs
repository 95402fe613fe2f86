//! Repeated and collinear corners do not change a polygon. The oracle works on whole numbers.

use std::f64::consts::PI;

use nomad::{Area, Position, Shape, core::world::AreaError};
use proptest::{prelude::*, test_runner::RngSeed};

type Point = (i32, i32);

/// Corners are even numbers up to this one, so that the middle of a side is a whole number.
const GRID_MAX: i32 = 10;

fn position((x, y): Point) -> Position {
    Position { x: x.into(), y: y.into() }
}

fn polygon(corners: &[Point]) -> Result<Area, AreaError> {
    Area::new(Shape::Polygon(corners.iter().copied().map(position).collect()))
}

/// The sides of non-zero length.
fn sides(corners: &[Point]) -> Vec<(Point, Point)> {
    let next = corners.iter().copied().cycle().skip(1);
    corners.iter().copied().zip(next).filter(|(a, b)| a != b).collect()
}

/// The cross and dot products of the vectors from `origin` to `a` and to `b`.
fn products(origin: Point, (a, b): (Point, Point)) -> (i32, i32) {
    let [(ax, ay), (bx, by)] = [a, b].map(|(x, y)| (x - origin.0, y - origin.1));
    (ax * by - ay * bx, ax * bx + ay * by)
}

fn is_on_side(point: Point, side: (Point, Point)) -> bool {
    let (cross, dot) = products(point, side);
    cross == 0 && dot <= 0
}

/// Simple means that each corner is on its own two sides only, and that no sides cross.
fn is_simple(corners: &[Point]) -> bool {
    let sides = sides(corners);
    let straddles = |(a, b): (Point, Point), line| products(a, line).0 * products(b, line).0 < 0;
    sides.len() >= 3
        && sides.iter().all(|&one| {
            sides.iter().filter(|&&side| is_on_side(one.0, side)).count() == 2
                && !sides.iter().any(|&other| straddles(one, other) && straddles(other, one))
        })
}

/// Point in polygon by winding number. The border is inside.
fn contains(corners: &[Point], point: Point) -> bool {
    let sides = sides(corners);
    let angle = |&side: &(Point, Point)| {
        let (cross, dot) = products(point, side);
        f64::from(cross).atan2(dot.into())
    };
    sides.iter().any(|&side| is_on_side(point, side))
        || sides.iter().map(angle).sum::<f64>().abs() > PI
}

/// Outlines in which a corner may be repeated, a side may have a corner in its middle, and the
/// first corner may be repeated at the end.
fn outline() -> impl Strategy<Value = Vec<Point>> {
    let even = || (0..=GRID_MAX / 2).prop_map(|half| half * 2);
    let corner = ((even(), even()), 1..=3_usize, any::<bool>());
    (prop::collection::vec(corner, 3..8), 0..=2_usize).prop_map(|(corners, closings)| {
        let mut outline = Vec::new();
        for (index, &(at, copies, has_middle)) in corners.iter().enumerate() {
            let (next, ..) = corners[(index + 1) % corners.len()];
            outline.extend(std::iter::repeat_n(at, copies));
            outline.extend(has_middle.then_some(((at.0 + next.0) / 2, (at.1 + next.1) / 2)));
        }
        outline.extend(std::iter::repeat_n(corners[0].0, closings));
        outline
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 512,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn polygon_with_repeated_and_collinear_corners_agrees_with_oracle(corners in outline()) {
        let area = polygon(&corners);
        prop_assert_eq!(area.is_ok(), is_simple(&corners), "{:?}", area);
        if let Ok(area) = area {
            let axis = || -1..=GRID_MAX + 1;
            for point in axis().flat_map(|x| axis().map(move |y| (x, y))) {
                let expected = contains(&corners, point);
                prop_assert_eq!(area.contains(position(point)), expected, "{:?}", point);
            }
        }
    }
}

/// The repeats must be gone from the shape: a member of an earlier release refuses them.
#[test]
fn polygon_with_repeated_corner_equals_polygon_without() {
    let triangle = polygon(&[(0, 0), (4, 0), (0, 4)]).unwrap();
    for corners in [
        vec![(0, 0), (4, 0), (4, 0), (0, 4)],
        vec![(0, 0), (0, 0), (4, 0), (0, 4), (0, 4), (0, 4)],
        vec![(0, 0), (4, 0), (0, 4), (0, 0), (0, 0)],
    ] {
        assert_eq!(polygon(&corners).as_ref(), Ok(&triangle), "{corners:?}");
    }
}

#[test]
fn repeated_corners_do_not_count_towards_limits() {
    assert_eq!(polygon(&[(0, 0), (4, 0), (4, 0)]), Err(AreaError::Corners { given: 2 }));
    assert!(matches!(polygon(&[(1, 1); 4]), Err(AreaError::Corners { .. })));
    let doubled: Vec<_> = (0..501).flat_map(|n| [(n, n * n); 2]).collect();
    assert_eq!(polygon(&doubled).err(), None);
}

#[test]
fn crossing_sides_are_numbered_as_given() {
    let bow_tie = [(0, 0), (0, 0), (2, 2), (2, 0), (0, 2)];
    assert_eq!(polygon(&bow_tie), Err(AreaError::Crossed { one: 2, other: 4 }));
}
