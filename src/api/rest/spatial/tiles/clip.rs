//! Clips rings and lines to a box, one edge of the box at a time (Sutherland and Hodgman). Unlike a general
//! intersection of polygons, this takes linear time even for a ring that crosses itself. `repair` then makes the rings valid.

use nomad_core::world::{Bounds, Position};

/// The half of the plane on the inner side of one edge.
#[derive(Clone, Copy)]
enum Edge {
    MinX(f64),
    MaxX(f64),
    MinY(f64),
    MaxY(f64),
}

impl Edge {
    fn all(Bounds { min, max }: Bounds) -> [Self; 4] {
        [Self::MinX(min.x), Self::MaxX(max.x), Self::MinY(min.y), Self::MaxY(max.y)]
    }

    fn contains(self, at: Position) -> bool {
        match self {
            Self::MinX(x) => at.x >= x,
            Self::MaxX(x) => at.x <= x,
            Self::MinY(y) => at.y >= y,
            Self::MaxY(y) => at.y <= y,
        }
    }

    fn crossing(self, from: Position, to: Position) -> Option<Position> {
        (self.contains(from) != self.contains(to)).then(|| match self {
            Self::MinX(x) | Self::MaxX(x) => {
                Position { x, y: from.y + (to.y - from.y) * ((x - from.x) / (to.x - from.x)) }
            }
            Self::MinY(y) | Self::MaxY(y) => {
                Position { x: from.x + (to.x - from.x) * ((y - from.y) / (to.y - from.y)), y }
            }
        })
    }

    /// Returns the parts of a line that lie inside.
    fn clip(self, line: &[Position]) -> Vec<Vec<Position>> {
        let mut parts = Vec::new();
        let mut part = Vec::new();
        for (from, to) in line.first().into_iter().chain(line).zip(line) {
            part.extend(self.crossing(*from, *to));
            if self.contains(*to) {
                part.push(*to);
            } else if !part.is_empty() {
                parts.push(std::mem::take(&mut part));
            }
        }
        parts.extend((!part.is_empty()).then_some(part));
        parts
    }
}

pub fn line(line: Vec<Position>, bounds: Bounds) -> Vec<Vec<Position>> {
    Edge::all(bounds)
        .into_iter()
        .fold(vec![line], |parts, edge| parts.iter().flat_map(|part| edge.clip(part)).collect())
}

/// Returns a closed ring, whose parts are joined along the edges of the box.
pub fn ring(mut ring: Vec<Position>, bounds: Bounds) -> Vec<Position> {
    ring.extend(ring.first().copied());
    for edge in Edge::all(bounds) {
        ring = edge.clip(&ring).concat();
        ring.extend(ring.first().copied());
    }
    ring
}
