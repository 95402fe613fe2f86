//! The index on Earth, against a brute-force oracle.

use nomad_oracles::earth::{self as oracle, Hit, Objects, Point, Region, Ring, Search};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{PlacedObject, PositionIndex, Positions, SpatialQuery};
use crate::{
    model::{hlc, object::Version, position::Spot, time::UnixMs},
    sim::seeds::seeds,
    world::{Area, Bounds, Circle, Geometry, Position, Shape},
};

const NOW: UnixMs = UnixMs(1_000_000);

fn position((x, y): Point) -> Position {
    Position { x, y }
}

fn version(ms: u64) -> Version {
    Version { time: hlc::from_wall(UnixMs(NOW.0 + ms)), node: 1 }
}

fn object(id: &str, at: Point, ms: u64) -> PlacedObject {
    let (id, at) = (id.parse().unwrap(), position(at));
    PlacedObject { id, at, z: None, moved: version(ms), version: version(0), expires_at: None }
}

fn area(region: &Region) -> Area {
    let shape = match *region {
        Region::Circle(centre, radius) => {
            Shape::Circle(Circle { centre: position(centre), radius })
        }
        Region::Box(min, max) => Shape::Box(Bounds { min: position(min), max: position(max) }),
        Region::Polygons(ref polygons) => {
            let text = oracle::geojson(polygons).to_string();
            return Area::from_geojson(Geometry::Earth, text.as_bytes()).unwrap();
        }
    };
    Area::with_geometry(Geometry::Earth, shape).unwrap()
}

/// An index, and what it should hold.
struct Fixture {
    seed: u64,
    index: PositionIndex,
    objects: Objects,
    positions: Positions,
}

impl Fixture {
    fn new(seed: u64, points: impl IntoIterator<Item = Point>) -> Self {
        let named = points.into_iter().enumerate().map(|(number, at)| (format!("o{number}"), at));
        let objects: Objects = named.collect();
        let index = PositionIndex::load(objects.iter().map(|(id, at)| object(id, *at, 0)));
        Self { seed, index, objects, positions: Positions::Persisted }
    }

    fn random(seed: u64, count: usize) -> (Self, SmallRng) {
        let mut rng = SmallRng::seed_from_u64(seed);
        (Self::new(seed, (0..count).map(|_| oracle::point(&mut rng))), rng)
    }

    /// Follows the cursor through pages of `limit` objects.
    fn hits(&self, search: &Search, area: Option<Area>, limit: usize) -> Vec<Hit> {
        let from = search.from.map(position);
        let query = SpatialQuery { from, area, ..SpatialQuery::near(Position::default(), limit) };
        let mut query = query.in_geometry(Geometry::Earth).unwrap();
        let mut hits = Vec::new();
        loop {
            let page = self.index.page_of(&query, NOW, self.positions);
            assert!(page.items.len() <= limit);
            for item in page.items {
                assert_eq!(item.at, position(self.objects[item.id.as_str()]), "{}", item.id);
                hits.push((item.id.to_string(), query.distance(item.at)));
            }
            query.after = page.next;
            if query.after.is_none() || hits.len() >= search.hits_max.min(self.objects.len() + 1) {
                hits.truncate(search.hits_max);
                return hits;
            }
        }
    }

    /// Asserts that the index agrees with the oracle, and returns the number of hits.
    #[track_caller]
    fn check_area(&self, search: &Search, area: Option<Area>, limit: usize) -> usize {
        let hits = self.hits(search, area, limit);
        if let Err(difference) = search.check(&self.objects, &hits) {
            let search = format!("{search:?}");
            panic!("NOMAD_SEED={}: {difference}, in pages of {limit}: {search:.4000}", self.seed);
        }
        hits.len()
    }

    #[track_caller]
    fn check(&self, search: &Search, limit: usize) -> usize {
        self.check_area(search, search.region.as_ref().map(area), limit)
    }

    #[track_caller]
    fn check_random_searches(&self, rng: &mut SmallRng, count: usize) {
        for _ in 0..count {
            let mut search = oracle::random_search(rng);
            if search.from.is_none() && rng.random_ratio(1, 4) {
                search.from = Some(oracle::point(rng));
            }
            self.check(&search, [3, 20, 100, 1_000][rng.random_range(0..4)]);
        }
    }
}

/// Every crossing of a grid of five degrees, so that many points are exactly on a border.
fn grid() -> Fixture {
    let axis = |max: i32| (-max..=max).step_by(5).map(f64::from);
    Fixture::new(0, axis(180).flat_map(|lon| axis(90).map(move |lat| (lon, lat))))
}

fn ring(corners: &[(i32, i32)]) -> Ring {
    corners.iter().map(|&(lon, lat)| (lon.into(), lat.into())).collect()
}

#[test]
fn oracle_has_known_distances_and_rejects_wrong_results() {
    let degree_m = 111_195.080_233_5;
    for (a, b, degrees) in [
        ((179.5, 0.0), (-179.5, 0.0), 1.0),
        ((10.0, 89.0), (-170.0, 89.0), 2.0),
        ((0.0, 45.0), (90.0, 45.0), 60.0),
        ((20.0, 30.0), (-160.0, -30.0), 180.0),
    ] {
        assert!((oracle::distance(a, b) / degrees - degree_m).abs() < 1e-6, "{a:?} {b:?}");
    }
    let fixture = Fixture::new(0, [(180.0, 1.0), (-180.0, 1.0), (179.0, 2.0), (0.0, 0.0)]);
    let everything = fixture.hits(&Search::nearest((-179.0, 0.0), 4), None, 4);
    let search = Search::radius((-179.0, 0.0), 1e6);
    let check = |order: &[usize], error_m: f64| {
        let hit = |at: &usize| (everything[*at].0.clone(), everything[*at].1.map(|m| m + error_m));
        search.check(&fixture.objects, &order.iter().map(hit).collect::<Vec<_>>())
    };
    assert_eq!(check(&[0, 1, 2], 0.0), Ok(()));
    assert!(check(&[0, 1, 2], 2e-6).is_err());
    for order in [&[1, 0, 2][..], &[0, 2, 1], &[0, 1], &[0, 1, 2, 3], &[0, 1, 1, 2]] {
        assert!(check(order, 0.0).is_err(), "{order:?}");
    }
}

#[test]
fn queries_agree_with_oracle() {
    for seed in seeds(100, 0, 1) {
        let (fixture, mut rng) = Fixture::random(seed, 600);
        fixture.check_random_searches(&mut rng, 120);
    }
}

#[test]
fn queries_agree_with_oracle_while_objects_move() {
    for seed in seeds(60, 0, 1) {
        let (mut fixture, mut rng) = Fixture::random(seed, 300);
        fixture.positions = Positions::Live;
        let speeds = fixture.objects.keys().map(|id| (id.clone(), rng.random_range(-7..2)));
        let speeds: Vec<_> = speeds.collect();
        for ms in 1..=12 {
            for (id, exponent) in &speeds {
                let held = fixture.objects.remove(id);
                let to = match held {
                    Some(at) if rng.random_ratio(9, 10) => {
                        oracle::step(&mut rng, at, 10_f64.powi(*exponent))
                    }
                    _ => oracle::point(&mut rng),
                };
                let moved = object(id, to, ms);
                if rng.random_ratio(1, 20) {
                    fixture.index.remove(&moved.id);
                    continue;
                } else if held.is_some() && rng.random() {
                    fixture.index.put_live(&moved.id, &Spot::of(moved.at), moved.moved);
                } else {
                    fixture.index.put(moved);
                }
                fixture.objects.insert(id.clone(), to);
            }
            fixture.check_random_searches(&mut rng, 12);
        }
    }
}

#[test]
fn distance_of_hit_as_radius_finds_it_again() {
    for seed in seeds(100, 0, 1) {
        let (fixture, mut rng) = Fixture::random(seed, 120);
        let at = fixture.objects["o0"];
        for from in [at, oracle::antipode(at), oracle::point(&mut rng)] {
            for hit in fixture.hits(&Search::nearest(from, usize::MAX), None, 1_000) {
                let circle = Region::Circle(from, hit.1.unwrap());
                let hits =
                    fixture.hits(&Search::within(circle.clone()), Some(area(&circle)), 1_000);
                assert!(
                    hits.iter().any(|it| it.0 == hit.0),
                    "NOMAD_SEED={seed}: {hit:?} {circle:?}"
                );
            }
        }
    }
}

#[test]
fn polygons_agree_with_oracle_at_and_near_their_corners() {
    for seed in seeds(2_000, 0, 1) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let rings = oracle::random_polygon(&mut rng);
        let mut points = rings.concat();
        for corner in points.clone() {
            points
                .extend([1e-7, 1e-3, 10.0].map(|degrees| oracle::step(&mut rng, corner, degrees)));
        }
        let fixture = Fixture::new(seed, points);
        // The same outline as a plain polygon, which has its own validation.
        let corners = rings[0].iter().copied().map(position).collect();
        let plain = Area::with_geometry(Geometry::Earth, Shape::Polygon(corners));
        assert!(plain.is_ok(), "NOMAD_SEED={seed}: {plain:?} {:?}", rings[0]);
        let outline = Search::within(Region::Polygons(vec![rings[..1].to_vec()]));
        fixture.check_area(&outline, plain.ok().map(Area::into_stored), 1_000);
        fixture.check(&Search::within(Region::Polygons(vec![rings])), 1_000);
    }
}

#[test]
fn borders_are_included_at_antimeridian_and_poles() {
    let fixture = grid();
    let square = |west, south, east, north| {
        ring(&[(west, south), (east, south), (east, north), (west, north)])
    };
    let antarctica = [(-180, -70), (-60, -60), (60, -75), (180, -70), (180, -90), (-180, -90)];
    let shapes = [
        vec![vec![square(160, -20, -160, 20), square(170, -10, -170, 10)]],
        vec![vec![square(160, -20, 180, 20)], vec![square(-180, 0, -160, 40)]],
        vec![vec![square(-180, -20, -160, 20)]],
        vec![vec![square(160, -20, -180, 20)]],
        vec![vec![square(-180, -90, 180, 90), square(170, -10, -170, 10)]],
        vec![vec![square(-180, -30, 180, 30), square(-20, -10, 20, 10)]],
        vec![vec![square(-180, 70, 180, 90)]],
        vec![vec![square(10, 70, 40, 90)]],
        vec![vec![square(0, 0, 40, 40), square(10, 10, 30, 30)], vec![square(20, 20, 60, 60)]],
        vec![vec![ring(&[(160, 0), (180, 20), (-160, 0), (-180, -20)])]],
        vec![vec![ring(&[(170, -70), (-170, -70), (180, -90)])]],
        vec![vec![ring(&[(0, 60), (120, 70), (-120, 60)]), square(170, 75, -170, 85)]],
        vec![vec![ring(&[(0, -60), (90, -60), (180, -60), (-90, -60)])]],
        vec![vec![ring(&antarctica)]],
    ];
    for mut polygons in shapes {
        for _ in 0..2 {
            assert!(fixture.check(&Search::within(Region::Polygons(polygons.clone())), 1_000) > 0);
            polygons.iter_mut().flatten().for_each(|ring| ring.reverse());
        }
    }
    let lons = [-180.0, -175.0, 0.0, 175.0, 180.0];
    for (west, east) in lons.into_iter().flat_map(|west| lons.map(|east| (west, east))) {
        for (south, north) in [(-90.0, -90.0), (-5.0, 5.0), (85.0, 90.0)] {
            let search = Search::within(Region::Box((west, south), (east, north)));
            assert!(fixture.check(&search, 1_000) > 0);
        }
    }
    for (centre, count) in [((180.0, 5.0), 2), ((-180.0, 5.0), 2), ((1.0, 90.0), 73)] {
        assert_eq!(fixture.check(&Search::radius(centre, 0.0), 7), count);
    }
}

#[test]
fn ring_that_names_antimeridian_twice_passes_through_it() {
    let fixture = grid();
    let square = [(170, -10), (-170, -10), (-170, 10), (170, 10)];
    let with_stops = [
        [(170, -10), (180, -10), (-180, -10), (-170, -10)],
        [(-170, 10), (-180, 10), (180, 10), (170, 10)],
    ];
    let search = Search::within(Region::Polygons(vec![vec![ring(&square)]]));
    let mut given = ring(with_stops.as_flattened());
    for _ in 0..2 {
        for _ in 0..given.len() {
            let area = area(&Region::Polygons(vec![vec![given.clone()]]));
            assert_eq!(fixture.check_area(&search, Some(area), 1_000), 30);
            given.rotate_left(1);
        }
        given.reverse();
    }
}

#[test]
fn shape_of_100_000_vertices_agrees_with_oracle() {
    let mut rng = SmallRng::seed_from_u64(0);
    let rings = oracle::large_polygon(&mut rng);
    let corners = rings.iter().flatten().step_by(1_000);
    let points =
        corners.flat_map(|at| [1e-3, 3.0].map(|degrees| oracle::step(&mut rng, *at, degrees)));
    let fixture = Fixture::new(0, points.chain([rings[0][7], rings[1][7]]));
    let hits = fixture.check(&Search::within(Region::Polygons(vec![rings])), 50);
    assert!((50..150).contains(&hits), "{hits} of 202 points are inside");
}
