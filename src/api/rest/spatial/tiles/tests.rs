//! The geometry of tiles, compared with what the same shapes contain.

use geo::{LineString, MultiPolygon, Polygon, Validation as _};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};

use super::{
    budget::{DrawingBudget, TILE_VERTICES_MAX},
    grid::{EXTENT, Tile},
    shapes::{TileShape, signed_area},
};
use nomad_core::world::{Area, Geometry, Position, World};

fn on_earth(shape: &Value) -> Area {
    Area::from_any_geojson(Geometry::Earth, shape.to_string().as_bytes()).unwrap()
}

fn drawn(shape: &Value, tile: &str) -> TileShape {
    let tile = Tile::parse(World::EARTH, tile).unwrap();
    TileShape::new(&on_earth(shape), &tile, &mut DrawingBudget::new(&|| true))
}

fn circle(x: f64, y: f64, radius: f64) -> Value {
    json!({"type": "Feature", "geometry": {"type": "Point", "coordinates": [x, y]}, "properties": {"radius": radius}})
}

/// Returns a polygon with a hole. It may cross the antimeridian.
fn star(x: f64, y: f64, rng: &mut SmallRng) -> Value {
    let rings = [10.0..30.0, 2.0..8.0].map(|radii| {
        let vertex = |index: i32| {
            let (sin, cos) = f64::from(30 * index).to_radians().sin_cos();
            let radius: f64 = rng.random_range(radii.clone());
            [(x + radius * cos + 180.0).rem_euclid(360.0) - 180.0, y + radius * sin]
        };
        let mut ring: Vec<_> = (0..12).map(vertex).collect();
        ring.push(ring[0]);
        ring
    });
    json!({"type": "Polygon", "coordinates": rings})
}

fn winding_number(shape: &TileShape, x: f64, y: f64) -> i32 {
    let sides = shape.rings.iter().flat_map(|ring| ring.iter().zip(ring.iter().cycle().skip(1)));
    let crossed = sides.filter(|(a, b)| {
        (a.y <= y) != (b.y <= y) && x < a.x + (b.x - a.x) * (y - a.y) / (b.y - a.y)
    });
    crossed.map(|(a, b)| if b.y > a.y { 1 } else { -1 }).sum()
}

#[track_caller]
fn assert_valid(shape: &TileShape, case: &str) {
    let line = |ring: &Vec<Position>| LineString::from_iter(ring.iter().map(|at| (at.x, at.y)));
    let polygons = shape.rings.chunk_by(|_, next| signed_area(next) < 0.0);
    let polygon = |rings: &[Vec<Position>]| {
        Polygon::new(line(&rings[0]), rings[1..].iter().map(line).collect())
    };
    assert_eq!(MultiPolygon::from_iter(polygons.map(polygon)).check_validation(), Ok(()), "{case}");
}

#[test]
fn hole_on_the_edge_a_u_and_a_thin_spur_give_valid_polygons() {
    let square = |it: f64| json!([[-it, -it], [it, -it], [it, it], [-it, it], [-it, -it]]);
    let u = json!([
        [10, -20],
        [40, -20],
        [40, 20],
        [30, 20],
        [30, -10],
        [20, -10],
        [20, 20],
        [10, 20],
        [10, -20]
    ]);
    let spur = json!([
        [10, 10],
        [20, 10],
        [20, 15],
        [60, 15],
        [20, 15.000_1],
        [20, 20],
        [10, 20],
        [10, 10]
    ]);
    for (rings, parts) in
        [(json!([square(40.0), square(20.0)]), 1), (json!([u]), 2), (json!([spur]), 1)]
    {
        let shape = drawn(&json!({ "type": "Polygon", "coordinates": rings }), "1/1/0");
        assert_valid(&shape, &rings.to_string());
        assert_eq!(shape.rings.len(), parts, "{rings}");
    }
}

#[test]
fn ring_with_very_many_crossings_is_drawn_as_it_is() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut ring =
        Vec::from_iter((0..3_000).map(|_| [(); 2].map(|()| rng.random_range(-60.0..60.0_f64))));
    ring.push(ring[0]);
    let shape = drawn(&json!({ "type": "Polygon", "coordinates": [ring] }), "0/0/0");
    assert_eq!(shape.rings.len(), 1);
}

#[test]
fn tile_covers_what_its_shape_contains() {
    let mut inside = 0;
    for seed in 0..200 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (x, y) = (rng.random_range(-180.0..180.0), rng.random_range(-50.0..50.0));
        let shape = if seed % 2 == 0 {
            star(x, y, &mut rng)
        } else {
            circle(x, 1.7 * y, rng.random_range(1e5..3e6))
        };
        let zoom = rng.random_range(0..3);
        let name =
            format!("{zoom}/{}/{}", rng.random_range(0..1 << zoom), rng.random_range(0..1 << zoom));
        let tile = Tile::parse(World::EARTH, &name).unwrap();
        let area = on_earth(&shape);
        let drawn = drawn(&shape, &name);
        assert_valid(&drawn, &format!("seed {seed}"));
        for _ in 0..200 {
            let (x, y) = (rng.random_range(0.0..EXTENT), rng.random_range(0.0..EXTENT));
            // Points near the border may fall on either side.
            let near = [-24.0, 0.0, 24.0].map(|dx| {
                [-24.0, 0.0, 24.0].map(|dy| area.contains(tile.square(x + dx, y + dy, 0.0).min))
            });
            let winding = winding_number(&drawn, x, y);
            assert!(
                near.as_flattened().iter().any(|it| i32::from(*it) == winding),
                "seed {seed}: {x}, {y}"
            );
            inside += winding;
        }
    }
    assert!(inside > 300, "{inside}");
}

#[test]
fn grid_is_web_mercator_or_the_square_around_a_plane() {
    let corner = Tile::parse(World::EARTH, "2/1/1").unwrap().square(0.0, 0.0, 0.0).min;
    assert!(corner.x == -90.0 && (corner.y - 66.513_260_4).abs() < 1e-6, "{corner:?}");
    let tile = Tile::parse(World::plane(8.0, 4.0), "1/1/1").unwrap();
    assert_eq!(tile.project(Position { x: 5.0, y: 1.0 }), Position { x: 1024.0, y: 3072.0 });
    for name in ["", "0/0", "0/0/0/0", "0/1/0", "3/0/8", "25/0/0", "32/0/0", "1/-1/0", "1.5/0/0"] {
        assert!(Tile::parse(World::EARTH, name).is_none(), "{name}");
    }
}

#[test]
fn shape_is_a_point_from_afar_and_fills_a_tile_inside_it() {
    let small = drawn(&circle(0.0, 0.0, 100.0), "0/0/0");
    assert_eq!((small.rings.len(), small.points), (0, vec![Position { x: 2048.0, y: 2048.0 }]));
    let large = drawn(&circle(0.0, 0.0, 1e6), "24/8388608/8388608");
    assert_eq!(signed_area(&large.rings[0]), 4224.0 * 4224.0);
}

#[test]
fn line_across_the_antimeridian_has_a_part_at_each_edge() {
    let shape =
        drawn(&json!({"type": "LineString", "coordinates": [[135, 0], [-135, 0]]}), "0/0/0");
    let columns =
        Vec::from_iter(shape.lines.iter().map(|line| Vec::from_iter(line.iter().map(|at| at.x))));
    assert_eq!(columns, [[3584.0, 4096.0], [0.0, 512.0]]);
}

#[test]
fn drawing_ends_and_says_so_when_vertices_or_time_run_out() {
    let geometry = json!({"type": "MultiPoint", "coordinates": [[0, 0], [20, 0], [40, 0]]});
    let area =
        on_earth(&json!({"type": "Feature", "geometry": geometry, "properties": {"radius": 5e5}}));
    let tile = Tile::parse(World::EARTH, "0/0/0").unwrap();
    for (vertices_left, has_time, circles) in
        [(3 * 64, true, 3), (2 * 64, true, 2), (3 * 64, false, 0)]
    {
        let has_time = || has_time;
        let mut budget = DrawingBudget::new(&has_time);
        budget.charge(TILE_VERTICES_MAX - vertices_left);
        assert_eq!(TileShape::new(&area, &tile, &mut budget).rings.len(), circles);
        assert_eq!(budget.has_refused(), circles < 3);
    }
}
