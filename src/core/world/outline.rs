//! An area as a flat map draws it. On Earth, a part that crosses the antimeridian has a copy at each edge of the map.

use std::f64::consts::TAU;

use libm::{asin, atan2, cos, sin};

use super::{
    Area, Bounds, Circle, EARTH_RADIUS_M, Geometry, Position, Shape,
    corridors::Corridor,
    polygons::{copies, open, turned},
};

/// The polygon that stands for a circle deviates from it by 0.12 % of the radius.
const CIRCLE_CORNERS: u32 = 64;
/// A ring around more than a hemisphere would be taken to enclose the rest of the Earth.
const EARTH_CIRCLE_RADIUS_MAX_M: f64 = EARTH_RADIUS_M * TAU / 4.0;

/// The parts of an area.
#[derive(Debug, Default, PartialEq)]
pub struct Outline {
    /// Each has its outer ring, then its holes. No ring repeats its first vertex.
    pub polygons: Vec<Vec<Vec<Position>>>,
    /// The lines, and the centre lines of corridors.
    pub lines: Vec<Vec<Position>>,
    /// The points, and the centres of circles that cover more than a hemisphere.
    pub points: Vec<Position>,
}

impl Outline {
    /// Returns an outline for each part of an area that was read from GeoJSON, except for the circles outside `view`.
    ///
    /// Each is computed on demand, because the outline of a circle has 64 times its vertices.
    pub fn of_parts(area: &Area, view: Bounds) -> impl Iterator<Item = Self> {
        let geometry = area.geometry();
        let only_circle = match area.shape() {
            Shape::Circle(circle) => Some(Self::of_circle(geometry, *circle, view)),
            _ => None,
        };
        let (polygons, corridors) = area.parts().unwrap_or_default();
        let of_polygons = (0..polygons.len()).filter_map(move |index| {
            let mut outline = Self::default();
            outline.add_polygon(geometry, polygons.get(index)?);
            Some(outline)
        });
        let of_corridors = (0..corridors.len()).filter_map(move |index| {
            let corridor = corridors.get(index)?;
            if let [centre] = *corridor.line {
                return Self::of_circle(geometry, Circle { centre, radius: corridor.radius }, view);
            }
            let mut outline = Self::default();
            outline.add_line(geometry, corridor);
            Some(outline)
        });
        only_circle.flatten().into_iter().chain(of_polygons).chain(of_corridors)
    }

    /// Returns the number of vertices in all rings, lines and points.
    pub fn vertex_count(&self) -> usize {
        let paths = self.polygons.iter().flatten().chain(&self.lines);
        paths.map(Vec::len).sum::<usize>() + self.points.len()
    }

    fn of_circle(geometry: Geometry, circle: Circle, view: Bounds) -> Option<Self> {
        let rectangles = geometry.rectangles(geometry.circle_bounds(circle));
        rectangles.iter().any(|rectangle| rectangle.touches(&view)).then(|| {
            let mut outline = Self::default();
            outline.add_circle(geometry, circle);
            outline
        })
    }

    fn add_polygon(&mut self, geometry: Geometry, rings: &[Vec<Position>]) {
        let mut rings = rings.iter().map(|ring| copies(geometry, open(ring)).unwrap_or_default());
        let outers = rings.next().unwrap_or_default();
        let holes: Vec<_> = rings.flatten().collect();
        for outer in outers {
            let Some(bounds) = Bounds::around(outer.iter().copied()) else { continue };
            let own = holes.iter().filter(|hole| hole.iter().any(|at| bounds.contains(*at)));
            self.polygons.push([outer].into_iter().chain(own.cloned()).collect());
        }
    }

    fn add_line(&mut self, geometry: Geometry, corridor: &Corridor) {
        let mut line = Vec::from_iter(corridor.line.first().copied());
        for side in corridor.sides(geometry) {
            if side.turn != 0 {
                line.push(turned(side.to, side.turn));
                self.lines.push(line);
                line = vec![turned(side.from, -side.turn)];
            }
            line.push(side.to);
        }
        self.lines.push(line);
    }

    fn add_circle(&mut self, geometry: Geometry, circle: Circle) {
        if circle.radius == 0.0
            || geometry == Geometry::Earth && circle.radius >= EARTH_CIRCLE_RADIUS_MAX_M
        {
            return self.points.push(circle.centre);
        }
        let bearings =
            (0..CIRCLE_CORNERS).map(|corner| TAU * f64::from(corner) / f64::from(CIRCLE_CORNERS));
        self.add_polygon(
            geometry,
            &[bearings.map(|bearing| on_border(geometry, circle, bearing)).collect()],
        );
    }
}

/// Returns the point of a circle's border at a bearing in radians, clockwise from north.
fn on_border(geometry: Geometry, Circle { centre, radius }: Circle, bearing: f64) -> Position {
    if geometry == Geometry::Plane {
        return Position {
            x: centre.x + radius * sin(bearing),
            y: centre.y + radius * cos(bearing),
        };
    }
    let arc = radius / EARTH_RADIUS_M;
    let latitude = centre.y.to_radians();
    // The components along the Earth's axis, and from the axis towards the centre's meridian.
    let north = sin(latitude) * cos(arc) + cos(latitude) * sin(arc) * cos(bearing);
    let outward = cos(latitude) * cos(arc) - sin(latitude) * sin(arc) * cos(bearing);
    let longitude = centre.x + atan2(sin(arc) * sin(bearing), outward).to_degrees();
    Position {
        x: (longitude + 180.0).rem_euclid(360.0) - 180.0,
        y: asin(north.clamp(-1.0, 1.0)).to_degrees(),
    }
}
