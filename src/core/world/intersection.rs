//! Whether two areas have a point in common.
//!
//! They do if their sides meet. Otherwise each ring or line of one lies wholly inside or wholly outside
//! the other, so one of its points decides.

#[cfg(test)]
mod tests;

use std::sync::OnceLock;

use super::{
    Area, Bounds, Circle, Geometry, Position, Shape,
    polygons::ring_sides,
    sides::{Side, Sides},
    steps::{STEPS_MAX, StepBudget},
};

/// An area that is tested against others. It indexes its sides when that is first needed.
#[derive(Debug)]
pub struct PreparedArea {
    area: Area,
    rectangles: Vec<Bounds>,
    outline: OnceLock<Outline>,
}

#[derive(Debug)]
struct Outline {
    sides: Sides,
    /// A point of each connected run of sides.
    points: Vec<Position>,
    /// Whether some parts of the map's edges are left out, because finding them took too many steps.
    is_partial: bool,
}

impl From<Area> for PreparedArea {
    fn from(area: Area) -> Self {
        Self { rectangles: area.rectangles(), area, outline: OnceLock::new() }
    }
}

impl PreparedArea {
    /// Returns the area.
    pub fn area(&self) -> &Area {
        &self.area
    }

    /// Returns the area's only point, if it is one.
    pub fn point(&self) -> Option<Position> {
        self.area.circle().filter(|circle| circle.radius == 0.0).map(|circle| circle.centre)
    }

    /// Returns whether two areas of one geometry have a point in common. Borders count. The cost is up to
    /// the product of their numbers of sides, so one of them should have few.
    pub fn intersects(&self, other: &Self) -> bool {
        self.meets(other, &mut StepBudget::unlimited())
    }

    /// Like [`intersects`](Self::intersects); `None` if the budget is not enough.
    pub fn intersects_within(&self, other: &Self, budget: &mut StepBudget) -> Option<bool> {
        let is_met = self.meets(other, budget);
        let is_partial = |area: &Self| area.outline.get().is_some_and(|it| it.is_partial);
        let has_point = self.point().or(other.point()).is_some();
        let is_certain = is_met || has_point || !(is_partial(self) || is_partial(other));
        (is_certain && !budget.is_exceeded()).then_some(is_met)
    }

    fn meets(&self, other: &Self, budget: &mut StepBudget) -> bool {
        match (self.point(), other.point()) {
            (Some(point), _) => other.area.contains_within(point, budget),
            (_, Some(point)) => self.area.contains_within(point, budget),
            (None, None) => {
                self.has_part_in(other, budget)
                    || other.has_part_in(self, budget)
                    || self.outline().sides.meet_any(&other.outline().sides, budget)
            }
        }
    }

    fn has_part_in(&self, other: &Self, budget: &mut StepBudget) -> bool {
        self.outline().points.iter().any(|point| {
            !budget.spend(1)
                || other.rectangles.iter().any(|it| it.contains(*point))
                    && other.area.contains_within(*point, budget)
        })
    }

    fn outline(&self) -> &Outline {
        self.outline.get_or_init(|| {
            let mut budget = StepBudget::new(STEPS_MAX);
            let sides = sides(&self.area, &mut budget);
            let ends = [None].into_iter().chain(sides.iter().map(|side| Some(side.to)));
            let starts = sides.iter().zip(ends).filter(|(side, end)| Some(side.from) != *end);
            let points = starts.map(|(side, _)| side.from).collect();
            let sides = Sides::new(self.area.geometry(), sides);
            Outline { sides, points, is_partial: budget.is_exceeded() }
        })
    }
}

/// Returns sides that lie within an area, and include its whole border.
fn sides(area: &Area, budget: &mut StepBudget) -> Vec<Side> {
    let geometry = area.geometry();
    let mut sides: Vec<_> = match (area.parts(), area.shape()) {
        (Some((polygons, _)), _) => {
            polygons.iter().flatten().flat_map(|it| ring_sides(geometry, it)).collect()
        }
        (None, Shape::Polygon(corners)) => ring_sides(geometry, corners),
        (None, &Shape::Circle(Circle { centre, radius })) => {
            return vec![Side { radius, ..Side::new(centre, centre, 0) }];
        }
        (None, Shape::Box(bounds)) => {
            let ([a, b, c, d], turn) = (bounds.corners(), i32::from(bounds.min.x > bounds.max.x));
            return vec![
                Side::new(a, b, turn),
                Side::new(b, c, 0),
                Side::new(c, d, -turn),
                Side::new(d, a, 0),
            ];
        }
    };
    if geometry == Geometry::Earth {
        replace_map_edges(area, &mut sides, budget);
    }
    if let Some((_, corridors)) = area.parts() {
        sides.extend(corridors.iter().flat_map(|it| it.sides(geometry)));
    }
    sides
}

/// A ring's side along an edge of the map is no border, and may pass through a hole. Replaces such sides
/// with the parts of the edges that the area contains.
fn replace_map_edges(area: &Area, sides: &mut Vec<Side>, budget: &mut StepBudget) {
    let is_edge = |side: &Side| {
        let (a, b) = side.segment(0);
        a.x == b.x && a.x.abs() == 180.0 || a.y == b.y && a.y.abs() == 90.0
    };
    if !sides.iter().any(is_edge) {
        return;
    }
    let latitude = |side: &Side| {
        let ((a, b), x) = (side.segment(0), 180.0 * f64::from(side.turn));
        match side.from.x.abs() == 180.0 {
            true => Some(a.y),
            false => (side.turn != 0).then(|| a.y + (b.y - a.y) * (x - a.x) / (b.x - a.x)),
        }
    };
    let mut latitudes: Vec<_> = sides.iter().filter_map(latitude).chain([-90.0, 90.0]).collect();
    latitudes.sort_by(f64::total_cmp);
    sides.retain(|side| !is_edge(side));
    let at = |y| Position { x: 180.0, y };
    let spans = latitudes.iter().copied().zip(latitudes.iter().copied().skip(1));
    let spans = spans.chain([(-90.0, -90.0), (90.0, 90.0)]);
    let inside = spans.filter(|(south, north)| {
        area.contains_within(at(f64::midpoint(*south, *north)), budget) && !budget.is_exceeded()
    });
    sides.extend(inside.map(|(south, north)| Side::new(at(south), at(north), 0)));
}
