//! A brute-force oracle for queries on Earth, and random points and regions for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    f64::consts::TAU,
};

use rand::{RngExt as _, rngs::SmallRng};
use serde_json::{Value, json};

/// Longitude and latitude, in degrees.
pub type Point = (f64, f64);
/// Corners, without a repetition of the first.
pub type Ring = Vec<Point>;
pub type Objects = BTreeMap<String, Point>;
/// An id, and its distance if the query has an origin.
pub type Hit = (String, Option<f64>);

const RADIUS_M: f64 = 6_371_008.8;
/// One degree in the fixed-point numbers with which polygons are tested exactly.
const DEGREE: i64 = 1 << 52;

/// The haversine of the angle between two points.
fn haversine(a: Point, b: Point) -> f64 {
    let of = |degrees: f64| (degrees / 2.0).to_radians().sin().powi(2);
    // Exactly 0 at a pole.
    let cos = |lat: f64| (90.0 - lat.abs()).to_radians().sin();
    let apart = (a.0 - b.0).abs();
    of(a.1 - b.1) + cos(a.1) * cos(b.1) * of(apart.min(360.0 - apart))
}

pub fn antipode((lon, lat): Point) -> Point {
    (wrap(lon + 180.0), -lat)
}

/// The great-circle distance in metres.
pub fn distance(a: Point, b: Point) -> f64 {
    2.0 * RADIUS_M * haversine(a, b).sqrt().atan2(haversine(a, antipode(b)).sqrt())
}

/// The allowed error of a distance: a micrometre, or a metre near the antipode, where the usual
/// haversine formula loses half of its digits.
fn tolerance(metres: f64) -> f64 {
    if metres < 19_500_000.0 { 1e-6 } else { 1.0 }
}

fn wrap(lon: f64) -> f64 {
    if lon.abs() > 180.0 { lon - 360.0_f64.copysign(lon) } else { lon }
}

#[derive(Debug, Clone)]
pub enum Region {
    /// A centre, and a radius in metres.
    Circle(Point, f64),
    /// The south-west and north-east corners.
    Box(Point, Point),
    /// The rings of each polygon, exterior first.
    Polygons(Vec<Vec<Ring>>),
}

impl Region {
    /// Whether a point is inside or on the border; `None` if rounding may decide either way.
    pub fn contains(&self, at: Point) -> Option<bool> {
        match self {
            Self::Circle(centre, radius) => {
                let metres = distance(*centre, at);
                let is_clear = metres == 0.0 || (metres - radius).abs() > tolerance(metres);
                is_clear.then_some(metres <= *radius)
            }
            Self::Box((west, south), (east, north)) => {
                let spans = |lon: f64| match (lon >= *west, lon <= *east) {
                    (after, before) if west <= east => after && before,
                    (after, before) => after || before,
                };
                let is_between =
                    at.1.abs() == 90.0 || spans(at.0) || (at.0.abs() == 180.0 && spans(-at.0));
                Some(is_between && (*south..=*north).contains(&at.1))
            }
            Self::Polygons(polygons) => Some(polygons.iter().any(|rings| {
                encloses(&rings[0], at) != Some(false)
                    && rings[1..].iter().all(|hole| encloses(hole, at) != Some(true))
            })),
        }
    }
}

/// Whether a ring encloses a point; `None` on its border. Counts the sides that cross the point's
/// meridian to its north.
fn encloses(ring: &[Point], at: Point) -> Option<bool> {
    let fixed = |(lon, lat): Point| ((lon * DEGREE as f64) as i64, (lat * DEGREE as f64) as i64);
    let (lon, lat) = fixed(at);
    let (mut is_odd, mut turned, mut latitudes) = (false, 0, 0.0);
    for (index, corner) in ring.iter().enumerate() {
        let (a, b) = (fixed(*corner), fixed(ring[(index + 1) % ring.len()]));
        let mut span = b.0 - a.0;
        if span.abs() > 180 * DEGREE && span.abs() < 360 * DEGREE {
            span -= span.signum() * 360 * DEGREE;
        }
        turned += span;
        latitudes += corner.1;
        if at.1.abs() == 90.0 && corner.1 == at.1 {
            return None;
        }
        let (west, east) = if span < 0 { (b, a) } else { (a, b) };
        let along = (lon - west.0).rem_euclid(360 * DEGREE);
        if along <= span.abs() {
            let north_of_point = i128::from(east.1 - west.1) * i128::from(along)
                - i128::from(lat - west.1) * i128::from(span.abs());
            if north_of_point == 0 && (a.1.min(b.1)..=a.1.max(b.1)).contains(&lat) {
                return None;
            }
            is_odd ^= along < span.abs() && north_of_point > 0;
        }
    }
    let encloses_north_pole = turned != 0 && latitudes > 0.0;
    Some(is_odd != encloses_north_pole)
}

pub fn geojson(polygons: &[Vec<Ring>]) -> Value {
    let closed = |ring: &Ring| [ring, &ring[..1]].concat();
    let rings = |polygon: &Vec<Ring>| polygon.iter().map(closed).collect::<Vec<_>>();
    let (kind, coordinates) = match polygons {
        [polygon] => ("Polygon", json!(rings(polygon))),
        _ => ("MultiPolygon", polygons.iter().map(|it| json!(rings(it))).collect()),
    };
    json!({ "type": kind, "coordinates": coordinates, "longSides": "across" })
}

/// A query, over as many pages as it takes.
#[derive(Debug, Clone)]
pub struct Search {
    pub from: Option<Point>,
    pub region: Option<Region>,
    /// Only this many hits are read.
    pub hits_max: usize,
}

impl Search {
    pub fn nearest(from: Point, hits_max: usize) -> Self {
        Self { from: Some(from), region: None, hits_max }
    }

    pub fn radius(from: Point, metres: f64) -> Self {
        Self { from: Some(from), ..Self::within(Region::Circle(from, metres)) }
    }

    pub fn within(region: Region) -> Self {
        Self { from: None, region: Some(region), hits_max: usize::MAX }
    }

    /// Checks the hits, their order and their distances. Returns the first difference.
    pub fn check(&self, objects: &Objects, hits: &[Hit]) -> Result<(), String> {
        let ids: BTreeSet<_> = hits.iter().map(|(id, _)| id).collect();
        if ids.len() < hits.len() || ids.iter().any(|id| !objects.contains_key(*id)) {
            return Err(format!("repeated or unknown ids in {hits:?}"));
        }
        let describe = |id: &String| format!("{id} at {:?}", objects[id]);
        for (id, reported) in hits {
            let metres = self.from.map(|from| distance(from, objects[id]));
            let is_close = |(a, b): (f64, f64)| (a - b).abs() <= tolerance(a);
            if !metres.zip(*reported).map_or(metres == *reported, is_close) {
                return Err(format!("{} is {metres:?} away, not {reported:?}", describe(id)));
            }
        }
        for (a, b) in hits.iter().zip(hits.iter().skip(1)) {
            if a.1 > b.1 || self.precedes(objects, &b.0, &a.0) {
                return Err(format!("{} is before {}", describe(&a.0), describe(&b.0)));
            }
        }
        let cut_at = hits.last().filter(|_| hits.len() == self.hits_max);
        for (id, at) in objects {
            let is_due = || cut_at.is_none_or(|last| self.precedes(objects, id, &last.0));
            match self.region.as_ref().map_or(Some(true), |region| region.contains(*at)) {
                Some(false) if ids.contains(id) => {
                    return Err(format!("{} is outside", describe(id)));
                }
                Some(true) if !ids.contains(id) && is_due() => {
                    return Err(format!("{} is missing", describe(id)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether `a` must come before `b`, whatever the rounding.
    fn precedes(&self, objects: &Objects, a: &str, b: &str) -> bool {
        match self.from {
            Some(from) if distance(objects[a], objects[b]) > 0.0 => {
                let (near, far) = (distance(from, objects[a]), distance(from, objects[b]));
                near + 2.0 * tolerance(far) < far
            }
            _ => a < b,
        }
    }
}

fn sign(rng: &mut SmallRng) -> f64 {
    if rng.random() { 1.0 } else { -1.0 }
}

/// A number whose logarithm is uniform.
pub fn magnitude(rng: &mut SmallRng, min: f64, max: f64) -> f64 {
    rng.random_range(min.ln()..max.ln()).exp()
}

/// A point that is uniform on the sphere.
pub fn uniform_point(rng: &mut SmallRng) -> Point {
    (rng.random_range(-180.0..180.0), rng.random_range(-1.0..1.0_f64).asin().to_degrees())
}

/// A point that is often on or near a pole, the antimeridian, or a grid of 15 degrees.
pub fn point(rng: &mut SmallRng) -> Point {
    let (lon, lat) = uniform_point(rng);
    let gap = if rng.random_ratio(1, 5) { 0.0 } else { magnitude(rng, 1e-8, 10.0) };
    match rng.random_range(0..6) {
        0 => (lon, sign(rng) * (90.0 - gap)),
        1 => (sign(rng) * (180.0 - gap), lat),
        2 => (sign(rng) * (180.0 - gap), sign(rng) * magnitude(rng, 1e-8, 1.0)),
        3 => ((lon / 15.0).round() * 15.0, (lat / 15.0).round() * 15.0),
        _ => (lon, lat),
    }
}

/// A point up to `degrees` away in each coordinate. The step may pass over a pole.
pub fn step(rng: &mut SmallRng, from: Point, degrees: f64) -> Point {
    let [lon, lat] = [from.0, from.1].map(|it| it + rng.random_range(-degrees..degrees));
    if lat.abs() > 90.0 {
        (wrap(wrap(lon) + 180.0), 180.0_f64.copysign(lat) - lat)
    } else {
        (wrap(lon), lat)
    }
}

pub fn random_box(rng: &mut SmallRng) -> Region {
    let a = point(rng);
    let degrees = magnitude(rng, 1e-6, 60.0);
    let b = if rng.random() { point(rng) } else { step(rng, a, degrees) };
    Region::Box((a.0, a.1.min(b.1)), (b.0, a.1.max(b.1)))
}

/// A ring whose corners are at 0.6 to 1 of the radii, which are in degrees.
pub fn star(rng: &mut SmallRng, centre: Point, radii: Point, corners: usize) -> Ring {
    let corner = |index| {
        let (sin, cos) = (TAU * index as f64 / corners as f64).sin_cos();
        let reach = rng.random_range(0.6..1.0);
        (wrap(centre.0 + cos * reach * radii.0), centre.1 + sin * reach * radii.1)
    };
    (0..corners).map(corner).collect()
}

/// A ring around the globe, at 0.6 to 1 of `degrees` from the pole at latitude `pole`.
fn cap(rng: &mut SmallRng, pole: f64, degrees: f64) -> Ring {
    let (first, corners) = (point(rng).0, rng.random_range(3..20));
    let corner = |index| {
        let lon = wrap(first + 360.0 * f64::from(index) / f64::from(corners));
        (lon, pole - degrees.copysign(pole) * rng.random_range(0.6..1.0))
    };
    (0..corners).map(corner).collect()
}

/// A polar cap, or a star up to 340 degrees wide. Rings have either winding and any first corner.
pub fn random_polygon(rng: &mut SmallRng) -> Vec<Ring> {
    let (lon, lat) = point(rng);
    let height =
        if rng.random() { rng.random_range(20.0..80.0) } else { magnitude(rng, 1e-5, 20.0) };
    let mut rings = if rng.random_ratio(1, 3) {
        let pole = sign(rng) * 90.0;
        let centre = (lon, pole - 0.3 * height.copysign(pole));
        let hole = match rng.random() {
            true => cap(rng, pole, height / 2.0),
            false => star(rng, centre, (60.0, height / 4.0), 12),
        };
        vec![cap(rng, pole, height), hole]
    } else {
        let centre = (lon, lat.clamp(height - 90.0, 90.0 - height));
        let width = if rng.random() { height } else { rng.random_range(20.0..170.0) };
        let corners = rng.random_range(12..40);
        let hole = star(rng, centre, (width / 2.0, height / 2.0), 12);
        vec![star(rng, centre, (width, height), corners), hole]
    };
    rings.truncate(rng.random_range(1..=2));
    for ring in &mut rings {
        let first = rng.random_range(0..ring.len());
        ring.rotate_left(first);
        if rng.random() {
            ring.reverse();
        }
    }
    rings
}

/// Any kind of search that the API has.
pub fn random_search(rng: &mut SmallRng) -> Search {
    let from = point(rng);
    let metres = match rng.random_range(0..8) {
        0 => 0.0,
        1..4 => rng.random_range(0.0..21_000_000.0),
        _ => magnitude(rng, 1e-3, 5_000_000.0),
    };
    match rng.random_range(0..6) {
        0 => Search::nearest(from, rng.random_range(1..80)),
        1 => Search::radius(from, metres),
        2 => Search::within(Region::Circle(from, metres)),
        3 => Search::within(random_box(rng)),
        _ => {
            let polygons = (0..rng.random_range(1..4)).map(|_| random_polygon(rng));
            Search::within(Region::Polygons(polygons.collect()))
        }
    }
}

/// A polygon with a hole across the antimeridian. Its GeoJSON has 100,000 positions.
pub fn large_polygon(rng: &mut SmallRng) -> Vec<Ring> {
    let round = |degrees: f64| (degrees * 1e7).round() / 1e7;
    let ring = |(radius, corners): (f64, u32)| {
        let corner = |index| {
            let angle = TAU * f64::from(index) / f64::from(corners);
            let reach = radius * (1.0 + 0.2 * (angle * 40.0).sin() + rng.random_range(0.0..0.01));
            (round(wrap(178.0 + reach * angle.cos())), round(-17.0 + reach * angle.sin()))
        };
        (0..corners).map(corner).collect()
    };
    [(10.0, 79_999), (4.0, 19_999)].map(ring).into()
}
