//! The lines and points of an area, each with a radius.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{
    Geometry, Position,
    polygons::turn,
    sides::{Side, Sides},
    steps::CrossingCounts,
};

/// The points within a radius of a line. With one vertex it is a circle, and with the radius 0 the line itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Corridor {
    pub line: Vec<Position>,
    pub radius: f64,
}

impl Corridor {
    pub fn sides(&self, geometry: Geometry) -> impl Iterator<Item = Side> {
        let Self { line, radius } = self;
        (0..line.len().max(2) - 1).filter_map(move |index| {
            let from = *line.get(index)?;
            let to = *line.get(index + 1).unwrap_or(&from);
            let before = *line.get(index.wrapping_sub(1)).unwrap_or(&from);
            let after = *line.get(index + 2).unwrap_or(&to);
            let turn =
                if geometry == Geometry::Earth { turn([before, from, to, after]) } else { 0 };
            Some(Side { from, to, turn, radius: *radius })
        })
    }
}

pub(super) struct Corridors {
    pub given: Arc<[Corridor]>,
    pub vertices: usize,
    pub sides: Sides,
    /// The most sides that cross one y.
    pub crossings_max: usize,
    /// A hash of `given`, which stands for them in comparisons and fingerprints.
    digest: u64,
}

impl Corridors {
    /// Indexes corridors with valid coordinates and radii.
    pub fn new(geometry: Geometry, given: Arc<[Corridor]>) -> Self {
        let mut digest = Xxh3::new();
        for Corridor { line, radius } in &*given {
            let numbers =
                line.iter().flat_map(|at| [at.x, at.y]).chain([*radius, line.len() as f64]);
            numbers.for_each(|number| digest.update(&number.to_le_bytes()));
        }
        let sides = Sides::new(geometry, given.iter().flat_map(|it| it.sides(geometry)));
        let vertices = given.iter().map(|it| it.line.len()).sum();
        let crossings_max = CrossingCounts::new(sides.heights()).max();
        Self { given, vertices, sides, crossings_max, digest: digest.digest() }
    }
}

impl PartialEq for Corridors {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl fmt::Debug for Corridors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Corridors({} vertices, {:016x})", self.vertices, self.digest)
    }
}
