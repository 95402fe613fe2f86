//! The area in which the vehicles drive: a grid with one fence in the middle of each cell. Lengths are in degrees.

use std::f64::consts::TAU;

use serde_json::json;

const SOUTH_WEST: Point = Point { x: 13.2, y: 52.4 };
const COLUMNS: u32 = 40;
const ROWS: u32 = 25;
const CELL: f64 = 0.01;
pub const FENCES: u32 = COLUMNS * ROWS;
/// With this, about one report in twenty enters or leaves a fence.
const FENCE_RADIUS: f64 = 0.001;
const CORNERS: u32 = 16;

/// A longitude and a latitude.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Point {
    pub x: f64,
    pub y: f64,
}

impl Point {
    /// Returns the point at these fractions of the city's width and height.
    pub const fn in_city(east: f64, north: f64) -> Self {
        Self {
            x: SOUTH_WEST.x + east * CELL * COLUMNS as f64,
            y: SOUTH_WEST.y + north * CELL * ROWS as f64,
        }
    }

    pub fn on_circle(self, radius: f64, angle: f64) -> Self {
        Self { x: self.x + radius * angle.cos(), y: self.y + radius * angle.sin() }
    }
}

/// A regular polygon.
#[derive(Debug, Clone, Copy)]
pub struct Polygon {
    pub centre: Point,
    pub radius: f64,
}

impl Polygon {
    /// The corners are counterclockwise. None has round coordinates, so no report lies exactly on one.
    fn corner(self, index: u32) -> Point {
        let turns = (f64::from(index % CORNERS) + 0.5) / f64::from(CORNERS);
        self.centre.on_circle(self.radius, TAU * turns)
    }

    fn contains(self, at: Point) -> bool {
        let is_left_of_edge = |index| {
            let from = self.corner(index);
            let to = self.corner(index + 1);
            (to.x - from.x) * (at.y - from.y) > (to.y - from.y) * (at.x - from.x)
        };
        (at.x - self.centre.x).hypot(at.y - self.centre.y) < self.radius
            && (0..CORNERS).all(is_left_of_edge)
    }

    pub fn geojson(self) -> String {
        let ring = (0..=CORNERS).map(|index| self.corner(index)).map(|Point { x, y }| [x, y]);
        json!({ "type": "Polygon", "coordinates": [Vec::from_iter(ring)] }).to_string()
    }
}

pub fn fence(number: u32) -> Polygon {
    let middle = |index: u32, count: u32| (f64::from(index) + 0.5) / f64::from(count);
    let centre = Point::in_city(middle(number % COLUMNS, COLUMNS), middle(number / COLUMNS, ROWS));
    Polygon { centre, radius: FENCE_RADIUS }
}

/// Returns the number of the fence that contains a point.
pub fn fence_at(at: Point) -> Option<u32> {
    let index = |offset: f64, count: u32| ((offset / CELL) as u32).min(count - 1);
    let number = index(at.y - SOUTH_WEST.y, ROWS) * COLUMNS + index(at.x - SOUTH_WEST.x, COLUMNS);
    fence(number).contains(at).then_some(number)
}
