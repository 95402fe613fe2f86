use geo::{Distance as _, Euclidean, Intersects as _, LineString, Point, Polygon};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::*;
use crate::world::{EARTH_RADIUS_M, geometry::tests::on_earth};

fn feature(kind: &str, coordinates: Value, radius: f64) -> Value {
    json!({"type": "Feature", "geometry": {"type": kind, "coordinates": coordinates}, "properties": {"radius": radius}})
}

/// Returns a shape as another node receives it.
fn prepared(geometry: Geometry, shape: &Value) -> PreparedArea {
    let area = Area::from_any_geojson(geometry, shape.to_string().as_bytes()).unwrap();
    let sent: Area = postcard::from_bytes(&postcard::to_vec(&area).unwrap()).unwrap();
    assert_eq!(sent, area);
    sent.into()
}

fn meet(a: &PreparedArea, b: &PreparedArea) -> bool {
    let found = a.intersects(b);
    assert_eq!(found, b.intersects(a), "{a:?} {b:?}");
    let may_meet = a.rectangles.iter().any(|a| b.rectangles.iter().any(|b| a.touches(b)));
    assert!(may_meet || !found, "the index would miss {a:?} for {b:?}");
    found
}

/// Returns a shape on a grid, so that many only touch, moved by `place`. Also returns it unmoved for `geo`,
/// with its radius.
fn on_grid(
    rng: &mut SmallRng,
    has_radius: bool,
    place: impl Fn([f64; 2]) -> [f64; 2],
) -> (Value, geo::Geometry, f64) {
    let mut point = || [0; 2].map(|_| f64::from(rng.random_range(0..24)));
    let ([x, y], line) = (point(), vec![point(), point(), point()]);
    let radius = if has_radius { f64::from(rng.random_range(0..4)) * 1.01 } else { 0.0 };
    let placed = |path: &[[f64; 2]]| Vec::from_iter(path.iter().copied().map(&place));
    match rng.random_range(0..4) {
        0 => (feature("Point", json!(place([x, y])), radius), Point::new(x, y).into(), radius),
        1 => (
            feature("LineString", json!(placed(&line)), radius),
            LineString::from(line).into(),
            radius,
        ),
        kind => {
            let square = |r: f64| {
                vec![[x - r, y - r], [x + r, y - r], [x + r, y + r], [x - r, y + r], [x - r, y - r]]
            };
            let (size, hole) = (f64::from(rng.random_range(2..20)), kind == 2);
            let outer = if hole {
                square(size)
            } else {
                vec![[x, y - size], [x + size, y], [x - 2.0, y + 3.0], [x, y - size]]
            };
            let holes = Vec::from_iter(hole.then(|| square(size - 1.0)));
            let rings = Vec::from_iter([&outer].into_iter().chain(&holes).map(|it| placed(it)));
            let polygon = Polygon::new(outer.into(), holes.into_iter().map(Into::into).collect());
            (feature("Polygon", json!(rings), radius), polygon.into(), 0.0)
        }
    }
}

#[test]
fn shapes_on_a_plane_and_across_the_antimeridian_meet_as_in_geo() {
    let mut seen = [0; 2];
    for seed in 0..12_000 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let geometry = if seed % 2 == 0 { Geometry::Plane } else { Geometry::Earth };
        let place = |[x, y]: [f64; 2]| match geometry {
            Geometry::Plane => [x, y],
            Geometry::Earth => [if x > 12.0 { x - 192.0 } else { x + 168.0 }, y],
        };
        let [a, b] = [(); 2].map(|()| on_grid(rng, geometry == Geometry::Plane, place));
        let expected =
            a.1.intersects(&b.1) || a.2 + b.2 > 0.0 && Euclidean.distance(&a.1, &b.1) <= a.2 + b.2;
        let found = meet(&prepared(geometry, &a.0), &prepared(geometry, &b.0));
        assert_eq!(found, expected, "seed {seed}: {} {}", a.0, b.0);
        seen[usize::from(found)] += 1;
    }
    assert!(seen.iter().all(|count| *count > 2_000), "{seen:?}");
}

#[test]
fn corridors_on_earth_reach_as_far_as_samples_of_their_lines() {
    const STEPS: u32 = 60;
    let mut decided = 0;
    for seed in 0..300 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let (near, size) = (on_earth(rng), 10_f64.powf(rng.random_range(-3.0..1.9)));
        let mut vertex = || {
            [
                near.x + rng.random_range(-size..size),
                (near.y + rng.random_range(-size..size)).clamp(-90.0, 90.0),
            ]
        };
        let (a, start) = ([vertex(), vertex()], vertex());
        let b = [start, if seed % 3 == 0 { start } else { vertex() }];
        let wrap = |[x, y]: [f64; 2]| [(x + 180.0).rem_euclid(360.0) - 180.0, y];
        let samples = |[[x, y], [to_x, to_y]]: [[f64; 2]; 2]| {
            let parts = (0..=STEPS).map(|step| f64::from(step) / f64::from(STEPS));
            parts
                .map(move |it| wrap([x + (to_x - x) * it, y + (to_y - y) * it]))
                .map(|[x, y]| Position { x, y })
        };
        let distances =
            samples(a).flat_map(|a| samples(b).map(move |b| Geometry::Earth.distance(a, b)));
        let at_most = distances.fold(f64::INFINITY, f64::min) + 0.01;
        let length = |[[x, y], [to_x, to_y]]: [[f64; 2]; 2]| {
            (to_x - x).hypot(to_y - y).to_radians() * EARTH_RADIUS_M
        };
        let at_least = at_most - 0.02 - (length(a) + length(b)) / f64::from(2 * STEPS);
        let reach = |distance: f64| {
            let [a, b] = [(a, 0.75), (b, 0.25)].map(|(line, part)| {
                prepared(
                    Geometry::Earth,
                    &feature("LineString", json!(line.map(wrap)), distance * part),
                )
            });
            meet(&a, &b)
        };
        assert!(reach(at_most), "seed {seed}");
        assert!(at_least <= 0.0 || !reach(at_least), "seed {seed}");
        decided += u32::from(at_least > 0.0);
    }
    assert!(decided > 100, "{decided}");
}

#[test]
fn poles_and_edges_of_the_map_are_no_borders() {
    let polygon = |rings| feature("Polygon", rings, 0.0);
    let line = |line, radius| feature("LineString", line, radius);
    let circle = |x, y, radius| feature("Point", json!([x, y]), radius);
    let world = json!([[-180, -90], [180, -90], [180, 90], [-180, 90]]);
    let cap = polygon(json!([[[0, 80], [120, 80], [-120, 80]]]));
    let east = polygon(json!([[[170, 0], [180, 0], [180, 10], [170, 10]]]));
    let pierced = polygon(json!([world, [[170, 0], [-170, 0], [-170, 10], [170, 10]]]));
    for (a, b, expected) in [
        (&cap, line(json!([[10, 89], [-170, 90]]), 0.0), true),
        (&cap, circle(55.0, 79.0, 111_000.0), false),
        (&cap, circle(55.0, 79.0, 112_000.0), true),
        (&line(json!([[0, 80], [0, 90]]), 0.0), line(json!([[90, 80], [90, 90]]), 0.0), true),
        (&line(json!([[0, 80], [0, 89]]), 0.0), circle(180.0, 89.0, 223_000.0), true),
        (&east, line(json!([[-170, 5], [-180, 5]]), 0.0), true),
        (&east, circle(-179.99, 5.0, 1_200.0), true),
        (&east, circle(-179.99, 5.0, 1_000.0), false),
        (&pierced, line(json!([[175, 5], [-175, 5]]), 1_000.0), false),
        (&pierced, line(json!([[175, 5], [-165, 5]]), 0.0), true),
        (&polygon(json!([world])), polygon(json!([world])), true),
    ] {
        assert_eq!(
            meet(&prepared(Geometry::Earth, a), &prepared(Geometry::Earth, &b)),
            expected,
            "{a} {b}"
        );
    }
    let bounds = Bounds { min: Position { x: 175.0, y: 4.0 }, max: Position { x: -175.0, y: 6.0 } };
    let across = Area::with_geometry(Geometry::Earth, Shape::Box(bounds)).unwrap().into();
    let found = [
        &east,
        &pierced,
        &line(json!([[-179, 0], [-179, 9]]), 0.0),
        &line(json!([[0, 0], [0, 9]]), 0.0),
    ];
    assert_eq!(
        found.map(|it| meet(&across, &prepared(Geometry::Earth, it))),
        [true, false, true, false]
    );
}
