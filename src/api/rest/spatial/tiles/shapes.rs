//! Converts the outline of a shape to a tile's coordinates, in the form that the specification of vector tiles demands.

use super::{budget::DrawingBudget, clip, grid::Tile, repair};
use nomad_core::world::{Area, Bounds, Geometry, Outline, Position};

/// A side is straight in longitude and latitude, and so curved in Web Mercator. It is halved up to this many times.
const HALVINGS_MAX: u32 = 4;

/// All coordinates are whole numbers.
#[derive(Debug, Default)]
pub struct TileShape {
    /// Open rings: each outer one has a positive area, and is followed by its holes.
    pub rings: Vec<Vec<Position>>,
    pub lines: Vec<Vec<Position>>,
    pub points: Vec<Position>,
}

impl TileShape {
    /// Draws the parts that the budget admits. A shape that is too small for the tile's resolution becomes a point.
    pub fn new(area: &Area, tile: &Tile, budget: &mut DrawingBudget<'_>) -> Self {
        let bounds = tile.bounds();
        let mut shape = Self::default();
        let mut any_vertex = None;
        for outline in Outline::of_parts(area, bounds) {
            if !budget.admit() {
                break;
            }
            if any_vertex.is_none() {
                let mut vertices =
                    outline.polygons.iter().flatten().chain(&outline.lines).flatten();
                any_vertex = vertices.find(|at| bounds.contains(**at)).copied();
            }
            // Clipping removes vertices that have cost work, and curved sides add vertices.
            let given = outline.vertex_count();
            budget.charge(given.max(shape.add_part(outline, tile, bounds)));
        }
        if let Some(rings) = repair::valid_rings(&shape.rings) {
            let count = |rings: &[Vec<Position>]| rings.iter().map(Vec::len).sum::<usize>();
            budget.charge(count(&rings).saturating_sub(count(&shape.rings)));
            shape.rings = rings;
        }
        let substitute = any_vertex.filter(|_| shape.rings.is_empty() && shape.lines.is_empty());
        shape.points.extend(substitute.map(|at| rounded(tile.project(at))));
        shape
    }

    /// Returns the number of vertices that were added to rings and lines.
    fn add_part(&mut self, outline: Outline, tile: &Tile, bounds: Bounds) -> usize {
        let first_ring = self.rings.len();
        let first_line = self.lines.len();
        for polygon in outline.polygons {
            let mut rings =
                polygon.into_iter().map(|ring| project(&clip::ring(ring, bounds), tile));
            if rings.next().is_some_and(|outer| self.add_ring(outer, true)) {
                for hole in rings {
                    self.add_ring(hole, false);
                }
            }
        }
        let lines = outline.lines.into_iter().flat_map(|line| clip::line(line, bounds));
        self.lines.extend(lines.map(|line| project(&line, tile)).filter(|line| line.len() > 1));
        let points = outline.points.into_iter().filter(|at| bounds.contains(*at));
        self.points.extend(points.map(|at| rounded(tile.project(at))));
        let added = self.rings.iter().skip(first_ring).chain(self.lines.iter().skip(first_line));
        added.map(Vec::len).sum()
    }

    /// Takes a closed ring, and returns whether it has an area.
    fn add_ring(&mut self, mut ring: Vec<Position>, is_outer: bool) -> bool {
        ring.pop();
        let area = signed_area(&ring);
        if area == 0.0 {
            return false;
        }
        if (area > 0.0) != is_outer {
            ring.reverse();
        }
        self.rings.push(ring);
        true
    }
}

pub fn signed_area(ring: &[Position]) -> f64 {
    ring.iter().zip(ring.iter().cycle().skip(1)).map(|(a, b)| a.x * b.y - b.x * a.y).sum::<f64>()
        / 2.0
}

fn rounded(Position { x, y }: Position) -> Position {
    Position { x: x.round(), y: y.round() }
}

fn project(line: &[Position], tile: &Tile) -> Vec<Position> {
    let halvings = if tile.world.geometry == Geometry::Earth { HALVINGS_MAX } else { 0 };
    let mut projected = Vec::from_iter(line.first().map(|at| rounded(tile.project(*at))));
    for (from, to) in line.iter().zip(line.iter().skip(1)) {
        add_side(*from, *to, halvings, tile, &mut projected);
    }
    projected.dedup();
    projected
}

/// Adds the points of a side after its start.
fn add_side(from: Position, to: Position, halvings: u32, tile: &Tile, points: &mut Vec<Position>) {
    let middle = Position { x: from.x.midpoint(to.x), y: from.y.midpoint(to.y) };
    let end = tile.project(to);
    let is_curved = || (tile.project(middle).y - tile.project(from).y.midpoint(end.y)).abs() > 1.0;
    if halvings > 0 && from.x != to.x && is_curved() {
        add_side(from, middle, halvings - 1, tile, points);
        add_side(middle, to, halvings - 1, tile, points);
    } else {
        points.push(rounded(end));
    }
}
