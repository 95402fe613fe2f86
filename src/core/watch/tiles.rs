//! The scopes of a watch. An area that moves is covered by tiles of a grid, so that its scopes
//! change rarely and are shared with its neighbours'.

use super::{Selector, WatchSpec};
use crate::{
    access::{IdRange, Verb},
    feed::{Scope, ScopeRange},
    world::{Area, Bounds, Circle, Geometry, Position},
};

/// The fraction of its size by which a moving area is padded, so that tiles are ready in time.
const PADDING: f64 = 0.1;

/// A block of at most 3 by 3 rectangles of a grid whose sides are powers of two.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Tiles {
    columns: Steps,
    rows: Steps,
}

/// Consecutive intervals along one axis.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Steps {
    length: f64,
    first: i64,
    last: i64,
}

impl Steps {
    /// Covers `from..=to`, which is at most `size` long.
    fn covering(from: f64, to: f64, size: f64) -> Self {
        let (from, to, size) =
            (from - size * PADDING, to + size * PADDING, size * (1.0 + 2.0 * PADDING));
        // The lower limit makes the numbers of the intervals exact.
        let magnitude = from.abs().max(to.abs()).max(1e-3);
        let length = (size / 2.0).max(magnitude * 1e-12).log2().ceil().exp2();
        Self { length, first: (from / length).floor() as i64, last: (to / length).floor() as i64 }
    }

    fn intervals(self) -> impl Iterator<Item = (f64, f64)> {
        (self.first..=self.last)
            .map(move |at| (at as f64 * self.length, (at + 1) as f64 * self.length))
    }
}

impl Tiles {
    /// Returns the tiles that cover a rectangle with some padding.
    pub fn covering(geometry: Geometry, Bounds { min, max }: Bounds) -> Self {
        let (width, height) = (max.x - min.x, max.y - min.y);
        // Near a pole, a small circle spans many degrees of longitude.
        let (width, height) = match geometry {
            Geometry::Plane => (width.max(height), width.max(height)),
            Geometry::Earth => (width.max(height), height),
        };
        Self {
            columns: Steps::covering(min.x, max.x, width),
            rows: Steps::covering(min.y, max.y, height),
        }
    }

    /// Returns the tiles. On Earth, one that crosses the antimeridian is split.
    pub fn rectangles(self, geometry: Geometry) -> impl Iterator<Item = Bounds> {
        let tiles = self.columns.intervals().flat_map(move |(left, right)| {
            self.rows.intervals().map(move |(bottom, top)| Bounds {
                min: Position { x: left, y: bottom },
                max: Position { x: right, y: top },
            })
        });
        tiles.flat_map(move |tile| geometry.rectangles(tile))
    }
}

impl WatchSpec {
    /// Returns the ids with the watch's prefix that the client may read, so that the node follows no others
    /// for it.
    fn ranges(&self) -> Vec<IdRange> {
        let all = || vec![IdRange { text: self.prefix.clone(), is_prefix: true }];
        self.access.as_ref().map_or_else(all, |it| it.ids(Verb::Read).with_prefix(&self.prefix))
    }

    pub(super) fn region(&self, bounds: Bounds) -> Scope {
        // A region has one prefix: the longest that all ranges share.
        let shared = |a: String, b: String| {
            a.chars().zip(b.chars()).map_while(|(a, b)| (a == b).then_some(a)).collect()
        };
        let prefix = self.ranges().into_iter().map(|range| range.text).reduce(shared);
        let range = ScopeRange::Region(bounds.into(), prefix.unwrap_or_default());
        Scope { range, with_values: self.needs_values() }
    }

    /// Returns the bounding box of an area, out to where objects exit.
    pub(super) fn exit_bounds(&self, area: &Area) -> Bounds {
        let widened = |it: Circle| Circle { radius: it.radius * (1.0 + self.margin), ..it };
        area.circle().map_or(area.bounds(), |circle| area.geometry().circle_bounds(widened(circle)))
    }

    /// Returns the scopes of an area that does not move.
    pub(super) fn regions(&self, area: &Area) -> Vec<Scope> {
        let rectangles = area.geometry().rectangles(self.exit_bounds(area));
        rectangles.into_iter().map(|bounds| self.region(bounds)).collect()
    }

    /// Returns the scopes that follow from the selector alone.
    pub(super) fn fixed_scopes(&self) -> Vec<Scope> {
        let scope = |range| Scope { range, with_values: self.needs_values() };
        match &self.selector {
            Selector::Ids(ids) => ids.iter().cloned().map(ScopeRange::Id).map(scope).collect(),
            Selector::All => {
                let of_range = |IdRange { text, is_prefix }| match text.parse() {
                    Ok(id) if !is_prefix => ScopeRange::Id(id),
                    _ => ScopeRange::Prefix(text),
                };
                self.ranges().into_iter().map(of_range).map(scope).collect()
            }
            Selector::Area(area) => self.regions(area),
            Selector::Around { .. } | Selector::Geofence(_) => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn few_tiles_cover_any_rectangle() {
        let rng = &mut SmallRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let mut number = || rng.random_range(0.0..1.0) * 10f64.powi(rng.random_range(-20..=12));
            let min = Position { x: number(), y: -number() };
            let bounds = Bounds { min, max: Position { x: min.x + number(), y: min.y + number() } };
            let plane = Geometry::Plane;
            let tiles: Vec<_> = Tiles::covering(plane, bounds).rectangles(plane).collect();
            assert!((1..=9).contains(&tiles.len()), "{bounds:?}: {tiles:?}");
            for corner in bounds.corners() {
                assert!(tiles.iter().any(|tile| tile.contains(corner)), "{bounds:?}: {tiles:?}");
            }
        }
    }
}
