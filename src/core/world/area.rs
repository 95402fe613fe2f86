//! Query areas: a box, a circle, or polygons and corridors, on a plane or on Earth. An area includes its border.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    Bounds, Circle, Geometry, Position, PositionError, Shape, World,
    corridors::{Corridor, Corridors},
    geojson::{self, LongSides, Part},
    polygons::{self, Polygons, Rings, VERTICES_MAX},
    simple_polygon::{CORNERS_MAX, distinct_corners, encloses, polygons_intersect},
    steps::{STEPS_MAX, StepBudget},
};

/// Maximum absolute value of an area's coordinates. Worlds are smaller.
const COORDINATE_MAX: f64 = 1e12;
/// Maximum size of an area in a message between nodes: that of separate circles.
pub const AREA_BYTES_MAX: usize = VERTICES_MAX * 25 + 64;

/// A validated area. Deserialization validates it too.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "EncodedArea", into = "EncodedArea")]
pub struct Area {
    geometry: Geometry,
    shape: Shape,
    bounds: Bounds, // invariant: see `Area::bounds`
    /// If present, these decide what the area contains.
    polygons: Option<Arc<Polygons>>,
    corridors: Option<Arc<Corridors>>,
    /// The longitudes of a side that crosses the antimeridian although its author may not have meant that.
    doubtful_side: Option<(f64, f64)>,
}

/// Polygons, and corridors.
type Parts = (Arc<[Rings]>, Arc<[Corridor]>);

impl PartialEq for Area {
    fn eq(&self, other: &Self) -> bool {
        (self.geometry, &self.shape, &self.polygons, &self.corridors)
            == (other.geometry, &other.shape, &other.polygons, &other.corridors)
    }
}

/// Cursors and resume tokens have a hash of this text, so it must not change for an area of a release.
impl fmt::Debug for Area {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Area");
        text.field("geometry", &self.geometry).field("shape", &self.shape);
        text.field("bounds", &self.bounds).field("polygons", &self.polygons);
        if let Some(corridors) = &self.corridors {
            text.field("corridors", corridors);
        }
        text.finish()
    }
}

/// The first three variants are those of [`Shape`], as which a simple area on a plane is encoded.
#[derive(Serialize, Deserialize)]
enum EncodedArea {
    Box(Bounds),
    Circle(Circle),
    Polygon(Vec<Position>),
    Earth(Shape),
    Polygons(Geometry, Arc<[Rings]>),
    Parts(Geometry, Parts),
}

/// Reason why a shape is not a valid area.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum AreaError {
    /// A side could run either way around the globe.
    #[error(
        "the side from longitude {from} to {to} could run either way around the globe; give GeoJSON with the \
         field \"longSides\": \"direct\" to pass longitude 0, as in RFC 7946, or \"across\" to cross the antimeridian"
    )]
    LongSide {
        /// The longitude at which it begins.
        from: f64,
        /// The longitude at which it ends.
        to: f64,
    },
    /// A coordinate is NaN or out of range.
    #[error("{given} is not a valid coordinate of an area: it is not between -1e12 and 1e12")]
    Coordinate {
        /// The rejected coordinate.
        given: f64,
    },
    /// A box's `min` exceeds its `max`.
    #[error(
        "the box from ({}, {}) to ({}, {}) has no inside: the corner with the lower x and y comes first",
        .0.min.x, .0.min.y, .0.max.x, .0.max.y
    )]
    Inverted(Bounds),
    /// The radius is negative, too large or NaN.
    #[error("the radius {given} is not between 0 and 1e12")]
    Radius {
        /// The rejected radius.
        given: f64,
    },
    /// A polygon has too few or too many corners.
    #[error("a polygon has 3 to {CORNERS_MAX} distinct corners, this one has {given}")]
    Corners {
        /// The number of corners given.
        given: usize,
    },
    /// A polygon intersects itself.
    #[error(
        "the polygon crosses or touches itself: its sides {one} and {other} meet (side 1 goes from corner 1 to corner 2)"
    )]
    Crossed {
        /// The first of the intersecting sides, counted from 1.
        one: usize,
        /// The second of the intersecting sides, counted from 1.
        other: usize,
    },
    /// A point is not on Earth.
    #[error(transparent)]
    Position(#[from] PositionError),
    /// Polygons have no vertices, or too many.
    #[error("the shape has {given} vertices; give 3 to {VERTICES_MAX}, and simplify a larger one")]
    Vertices {
        /// The number of vertices given.
        given: usize,
    },
    /// A ring of a polygon is invalid.
    #[error("ring {ring} of polygon {polygon} {reason}")]
    Ring {
        /// The polygon, counted from 1.
        polygon: usize,
        /// The ring, counted from 1.
        ring: usize,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The text is not GeoJSON, or has a point or a line that needs a radius.
    #[error(
        "the shape is not a GeoJSON Polygon or MultiPolygon, a Feature with points or lines and the property \
         `radius`, or a collection of those: {0}"
    )]
    GeoJson(String),
    /// A search cannot compare its area with a stored shape.
    #[error(
        "comparing the area with the shape {shape:?} exceeds the limit of {STEPS_MAX} steps, because \
         too many of their sides are close together; simplify one of them, or split the area"
    )]
    TooComplex {
        /// The id of the stored shape.
        shape: String,
    },
}

impl TryFrom<Shape> for Area {
    type Error = AreaError;

    fn try_from(shape: Shape) -> Result<Self, AreaError> {
        Self::new(shape)
    }
}

impl From<Area> for Shape {
    fn from(area: Area) -> Self {
        area.shape
    }
}

impl TryFrom<EncodedArea> for Area {
    type Error = AreaError;

    fn try_from(encoded: EncodedArea) -> Result<Self, AreaError> {
        match encoded {
            EncodedArea::Box(bounds) => Self::new(Shape::Box(bounds)),
            EncodedArea::Circle(circle) => Self::new(Shape::Circle(circle)),
            EncodedArea::Polygon(corners) => Self::new(Shape::Polygon(corners)),
            EncodedArea::Earth(shape) => Self::with_geometry(Geometry::Earth, shape),
            EncodedArea::Polygons(geometry, rings) => Self::from_polygons(geometry, rings),
            EncodedArea::Parts(geometry, parts) => Self::indexed(geometry, parts),
        }
    }
}

impl From<Area> for EncodedArea {
    fn from(area: Area) -> Self {
        match (area.parts(), area.geometry, area.shape) {
            (Some((rings, corridors)), geometry, _) if corridors.is_empty() => {
                Self::Polygons(geometry, rings)
            }
            (Some(parts), geometry, _) => Self::Parts(geometry, parts),
            (None, Geometry::Earth, shape) => Self::Earth(shape),
            (None, Geometry::Plane, Shape::Box(bounds)) => Self::Box(bounds),
            (None, Geometry::Plane, Shape::Circle(circle)) => Self::Circle(circle),
            (None, Geometry::Plane, Shape::Polygon(corners)) => Self::Polygon(corners),
        }
    }
}

impl Area {
    /// Validates a shape on a plane. A node on Earth reads its numbers as degrees and metres.
    ///
    /// # Errors
    /// Fails if a coordinate or radius is out of range, a box is inverted, or a polygon intersects
    /// itself or has too few or too many corners.
    pub fn new(shape: Shape) -> Result<Self, AreaError> {
        Self::with_geometry(Geometry::Plane, shape)
    }

    /// Validates a shape. On Earth, boxes and polygons may cross the antimeridian, and the longitudes
    /// of a box wrap around.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn with_geometry(geometry: Geometry, shape: Shape) -> Result<Self, AreaError> {
        let (shape, bounds) = match shape {
            Shape::Box(given) => {
                let given = if geometry == Geometry::Earth { wrapped(given) } else { given };
                let Bounds { min, mut max } = given;
                check(geometry, [min, max])?;
                if geometry == Geometry::Earth && min.x > max.x {
                    max.x = (max.x + 360.0).next_up();
                }
                if min.x > max.x || min.y > max.y {
                    return Err(AreaError::Inverted(given));
                }
                (Shape::Box(given), Bounds { min, max })
            }
            Shape::Circle(circle @ Circle { centre, radius }) => {
                check(geometry, [centre])?;
                check_radius(radius)?;
                (Shape::Circle(circle), geometry.circle_bounds(circle))
            }
            Shape::Polygon(corners) if geometry == Geometry::Earth => {
                check(geometry, corners.iter().copied())?;
                if let Some(continuous) = polygons::continuous_corners(&corners) {
                    distinct_corners(&continuous)?;
                }
                let doubtful_side = polygons::crossing_side(&corners);
                let area = Self::from_polygons(geometry, [vec![corners.clone()]])?;
                return Ok(Self { shape: Shape::Polygon(corners), doubtful_side, ..area });
            }
            Shape::Polygon(corners) => {
                check(geometry, corners.iter().copied())?;
                let corners = distinct_corners(&corners)?;
                let bounds = Bounds::around(corners.iter().copied());
                (Shape::Polygon(corners), bounds.ok_or(AreaError::Corners { given: 0 })?)
            }
        };
        Ok(Self::simple(geometry, shape, bounds))
    }

    fn simple(geometry: Geometry, shape: Shape, bounds: Bounds) -> Self {
        Self { geometry, shape, bounds, polygons: None, corridors: None, doubtful_side: None }
    }

    /// Returns the union of polygons. Each is its outer ring and then its holes, in either winding
    /// order. A ring that crosses itself contains the points that it winds around.
    ///
    /// # Errors
    /// Fails if a coordinate is out of range, a ring has fewer than 3 vertices, or all have more
    /// than 100,000.
    pub fn from_polygons(
        geometry: Geometry,
        polygons: impl Into<Arc<[Vec<Vec<Position>>]>>,
    ) -> Result<Self, AreaError> {
        Self::indexed(geometry, (polygons.into(), Arc::default()))
    }

    fn indexed(geometry: Geometry, (rings, corridors): Parts) -> Result<Self, AreaError> {
        check(geometry, rings.iter().flatten().flatten().copied())?;
        let mut area = Self::earth();
        if !rings.is_empty() || corridors.is_empty() {
            let (polygons, bounds) = Polygons::new(geometry, rings)?;
            (area.polygons, area.bounds) = (Some(Arc::new(polygons)), bounds);
        }
        if !corridors.is_empty() {
            let vertices = || corridors.iter().flat_map(|it| it.line.iter().copied());
            check(geometry, vertices())?;
            corridors.iter().try_for_each(|it| check_radius(it.radius))?;
            let given = vertices().count() + area.polygons.as_ref().map_or(0, |it| it.vertices);
            let mut boxes = area
                .polygons
                .as_ref()
                .map(|_| geometry.rectangles(area.bounds))
                .unwrap_or_default();
            boxes.extend(
                corridors
                    .iter()
                    .flat_map(|it| it.sides(geometry))
                    .flat_map(|it| it.rectangles(geometry)),
            );
            let bounds = polygons::bounding_box(geometry, &boxes).filter(|_| given <= VERTICES_MAX);
            area.bounds = bounds.ok_or(AreaError::Vertices { given })?;
            area.corridors = Some(Arc::new(Corridors::new(geometry, corridors)));
        }
        Ok(Self { geometry, shape: Shape::Box(area.bounds), ..area })
    }

    /// Returns the union of the polygons in a GeoJSON geometry, Feature or FeatureCollection. A Feature with
    /// the property `radius` may also have points, which are circles, and lines, which are corridors. Beside
    /// those parts, points and lines need no radius, since maps store an area together with its label.
    ///
    /// On Earth, a side of more than 180 degrees crosses the antimeridian, unless the text has the field
    /// `"longSides":"direct"`.
    ///
    /// # Errors
    /// Fails if the text is not that, and as [`from_polygons`](Self::from_polygons) does.
    pub fn from_geojson(geometry: Geometry, text: &[u8]) -> Result<Self, AreaError> {
        let area = Self::from_any_geojson(geometry, text)?;
        // The second reading names the part that lacks a radius.
        if area.has_surface() { Ok(area) } else { Self::read(geometry, text, None) }
    }

    /// Like [`from_geojson`](Self::from_geojson), but the text may have only points and lines without a radius.
    /// This is how a stored shape is read.
    ///
    /// # Errors
    /// As for [`from_geojson`](Self::from_geojson).
    pub fn from_any_geojson(geometry: Geometry, text: &[u8]) -> Result<Self, AreaError> {
        Self::read(geometry, text, Some(0.0))
    }

    fn read(
        geometry: Geometry,
        text: &[u8],
        default_radius: Option<f64>,
    ) -> Result<Self, AreaError> {
        let (mut polygons, mut corridors, mut doubtful_side) = (Vec::new(), Vec::new(), None);
        for (mut part, sides) in
            geojson::read_parts(text, default_radius).map_err(AreaError::GeoJson)?
        {
            if geometry == Geometry::Earth {
                doubtful_side = doubtful_side.or(put_on_earth(&mut part, sides));
            }
            match part {
                Part::Polygon(rings) => polygons.push(rings),
                Part::Corridor(corridor) => corridors.push(corridor),
            }
        }
        if let ([], &[Corridor { ref line, radius }]) = (&*polygons, &*corridors)
            && let [centre] = **line
        {
            return Self::with_geometry(geometry, Shape::Circle(Circle { centre, radius }));
        }
        Ok(Self { doubtful_side, ..Self::indexed(geometry, (polygons.into(), corridors.into()))? })
    }

    /// Returns whether the area has more than points and lines without a radius.
    pub(crate) fn has_surface(&self) -> bool {
        match (&self.shape, &self.corridors) {
            (_, Some(corridors)) => {
                self.polygons.is_some() || corridors.given.iter().any(|it| it.radius > 0.0)
            }
            (Shape::Circle(circle), None) => circle.radius > 0.0,
            _ => true,
        }
    }

    /// Checks that new input says which way each long side runs.
    ///
    /// # Errors
    /// A side could run either way around the globe.
    pub fn check_long_sides(&self) -> Result<(), AreaError> {
        self.doubtful_side.map_or(Ok(()), |(from, to)| Err(AreaError::LongSide { from, to }))
    }

    /// Returns the area of a stored shape, whose long sides cross the antimeridian unless it says otherwise.
    #[doc(hidden)]
    #[must_use]
    pub fn into_stored(self) -> Self {
        Self { doubtful_side: None, ..self }
    }

    /// Describes a polygon whose rings cross, or whose hole lies outside. That takes several times as long as reading the area.
    #[doc(hidden)]
    pub fn defect(&self) -> Option<String> {
        super::ring_defects::first_defect(self.geometry, &self.polygons.as_ref()?.rings)
    }

    /// Returns the whole Earth.
    pub(crate) fn earth() -> Self {
        let bounds = World::EARTH.bounds();
        Self::simple(Geometry::Earth, Shape::Box(bounds), bounds)
    }

    /// Returns the area with the same numbers in a given geometry.
    #[doc(hidden)]
    pub fn in_geometry(self, geometry: Geometry) -> Result<Self, AreaError> {
        match self.parts() {
            _ if self.geometry == geometry => Ok(self),
            Some(parts) => Self::indexed(geometry, parts),
            None => Self::with_geometry(geometry, self.shape),
        }
    }

    /// Returns the polygons and corridors as they were given, unless `shape` describes the area.
    pub(super) fn parts(&self) -> Option<Parts> {
        let polygons = self.polygons.as_ref().filter(|_| matches!(self.shape, Shape::Box(_)));
        let rings = polygons.map(|polygons| Arc::clone(&polygons.rings));
        let corridors = self.corridors.as_ref().map(|corridors| Arc::clone(&corridors.given));
        (rings.is_some() || corridors.is_some())
            .then(|| (rings.unwrap_or_default(), corridors.unwrap_or_default()))
    }

    /// Returns the number of vertices of its polygons and corridors.
    #[doc(hidden)]
    pub fn vertices(&self) -> usize {
        let own = if let Shape::Polygon(corners) = &self.shape { corners.len() } else { 0 };
        self.polygons.as_ref().map_or(own, |it| it.vertices)
            + self.corridors.as_ref().map_or(0, |it| it.vertices)
    }

    /// If the area has more vertices than a [`Shape`] may, returns an id that only its clones share,
    /// and that number.
    pub(crate) fn large_polygons(&self) -> Option<(usize, usize)> {
        let id = self.polygons.as_ref().map(|it| Arc::as_ptr(it).addr());
        let id = id.or(self.corridors.as_ref().map(|it| Arc::as_ptr(it).addr()));
        id.zip(Some(self.vertices()).filter(|vertices| *vertices > CORNERS_MAX))
    }

    /// Returns the geometry in which the area is measured.
    pub fn geometry(&self) -> Geometry {
        self.geometry
    }

    /// Returns the area's shape; for an area from GeoJSON or several rings, its bounding box.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Returns the shape, if it is a circle.
    pub(crate) fn circle(&self) -> Option<Circle> {
        match self.shape {
            Shape::Circle(circle) => Some(circle),
            Shape::Box(_) | Shape::Polygon(_) => None,
        }
    }

    /// Returns the area's bounding box. Across the antimeridian, its x runs past -180 or 180.
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// Returns rectangles that together contain the area's positions.
    pub(crate) fn rectangles(&self) -> Vec<Bounds> {
        self.geometry.rectangles(self.bounds)
    }

    /// Returns whether the test of a point can take more steps than for any [`Shape`].
    #[doc(hidden)]
    pub fn is_costly(&self) -> bool {
        let polygons = self.polygons.as_ref().map_or(0, |it| it.crossings_max);
        let corridors = self.corridors.as_ref().map_or(0, |it| it.crossings_max);
        self.vertices() > CORNERS_MAX && polygons + corridors > CORNERS_MAX
    }

    /// Returns a box that contains the area.
    #[doc(hidden)]
    #[must_use]
    pub fn hull(&self) -> Self {
        let corners = self.rectangles().into_iter().flat_map(|it| [it.min, it.max]);
        let bounds = Bounds::around(corners).unwrap_or(self.bounds);
        Self::simple(self.geometry, Shape::Box(bounds), bounds)
    }

    /// Returns whether the area contains a point.
    pub fn contains(&self, point: Position) -> bool {
        self.test_point(point, &mut StepBudget::unlimited())
    }

    /// Like [`contains`](Self::contains), within a budget.
    #[doc(hidden)]
    pub fn contains_within(&self, point: Position, budget: &mut StepBudget) -> bool {
        let sides = match (&self.polygons, &self.shape) {
            (Some(polygons), _) => polygons.crossings_at(point.y),
            (None, Shape::Polygon(corners)) => corners.len(),
            (None, Shape::Box(_) | Shape::Circle(_)) => 0,
        };
        !budget.spend(sides) || self.test_point(point, budget)
    }

    /// Only the corridors spend steps here.
    fn test_point(&self, point: Position, budget: &mut StepBudget) -> bool {
        let Position { x, y } = point;
        match &self.corridors {
            Some(corridors) if corridors.sides.contain(point, budget) => return true,
            Some(_) if self.polygons.is_none() => return false,
            _ => {}
        }
        if self.geometry == Geometry::Earth && self.circle().is_none() {
            if y.abs() == 90.0 {
                let is_in_box = (self.bounds.min.y..=self.bounds.max.y).contains(&y);
                return self.polygons.as_ref().map_or(is_in_box, |it| it.poles.contains(&y));
            }
            if x.abs() == 180.0 && self.contains_coordinates(Position { x: -x, y }) {
                return true;
            }
        }
        self.contains_coordinates(point)
    }

    /// Like `contains`, but ignores the other coordinates that a point on Earth may have.
    fn contains_coordinates(&self, point: Position) -> bool {
        match (&self.polygons, &self.shape) {
            (Some(polygons), _) => polygons.contains(point),
            (None, Shape::Box(Bounds { min, max })) if min.x > max.x => {
                (point.x >= min.x || point.x <= max.x) && (min.y..=max.y).contains(&point.y)
            }
            (None, Shape::Box(bounds)) => bounds.contains(point),
            (None, Shape::Circle(circle)) => circle.contains(self.geometry, point),
            (None, Shape::Polygon(corners)) => {
                self.bounds.contains(point) && encloses(corners.iter().copied(), point)
            }
        }
    }

    /// Returns whether the area has a point in common with a rectangle. On Earth, and for an area
    /// from GeoJSON or several rings, it tests only the bounding box.
    pub fn touches(&self, bounds: &Bounds) -> bool {
        match (self.geometry, &self.shape) {
            (Geometry::Earth, _) => self.rectangles().iter().any(|own| own.touches(bounds)),
            (Geometry::Plane, Shape::Box(own)) => own.touches(bounds),
            (Geometry::Plane, Shape::Circle(Circle { centre, radius })) => {
                bounds.distance_squared(*centre).sqrt() <= *radius
            }
            (Geometry::Plane, Shape::Polygon(own)) => {
                self.bounds.touches(bounds) && polygons_intersect(own, &bounds.corners())
            }
        }
    }
}

/// Corrects the rounding errors of a part's coordinates, and applies the choice for its long sides. Without a
/// choice, returns the longitudes of the first such side.
fn put_on_earth(part: &mut Part, sides: Option<LongSides>) -> Option<(f64, f64)> {
    let clamp = |at: &mut Position| *at = Geometry::Earth.clamp_rounding(*at);
    let is_direct = sides == Some(LongSides::Direct);
    let crossing = match part {
        Part::Polygon(rings) => {
            rings.iter_mut().flatten().for_each(clamp);
            rings
                .iter_mut()
                .filter(|_| is_direct)
                .for_each(|it| *it = polygons::with_short_sides(it));
            rings.iter().find_map(|ring| polygons::crossing_side(ring))
        }
        Part::Corridor(corridor) => {
            corridor.line.iter_mut().for_each(clamp);
            if is_direct {
                corridor.line = polygons::with_short_steps(&corridor.line);
            }
            corridor.sides(Geometry::Earth).find(|it| it.turn != 0).map(|it| (it.from.x, it.to.x))
        }
    };
    crossing.filter(|_| sides.is_none())
}

fn check_radius(given: f64) -> Result<(), AreaError> {
    if (0.0..=COORDINATE_MAX).contains(&given) { Ok(()) } else { Err(AreaError::Radius { given }) }
}

/// Brings the longitudes of a box into range. A web map counts on past the antimeridian.
fn wrapped(Bounds { min, max }: Bounds) -> Bounds {
    let wrap = |x: f64| if x.abs() <= 180.0 { x } else { (x + 180.0).rem_euclid(360.0) - 180.0 };
    let (west, east) = match max.x - min.x {
        _ if !(min.x.abs() <= COORDINATE_MAX && max.x.abs() <= COORDINATE_MAX) => (min.x, max.x),
        360.0.. => (-180.0, 180.0),
        _ => (wrap(min.x), wrap(max.x)),
    };
    Bounds { min: Position { x: west, ..min }, max: Position { x: east, ..max } }
}

fn check(geometry: Geometry, points: impl IntoIterator<Item = Position>) -> Result<(), AreaError> {
    for Position { x, y } in points {
        if geometry == Geometry::Earth {
            World::EARTH.position(x, y)?;
        }
        let range = -COORDINATE_MAX..=COORDINATE_MAX;
        if let Some(given) = [x, y].into_iter().find(|number| !range.contains(number)) {
            return Err(AreaError::Coordinate { given });
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "area_tests.rs"]
mod tests;
