//! The scopes of a watch. An area that moves is covered by tiles of a grid, so that its scopes
//! change rarely and are shared with its neighbours'.

use super::{Selector, WatchSpec};
use crate::{
    access::{IdRange, Verb},
    feed::{Scope, ScopeRange},
    world::{Bounds, Position},
};

/// The fraction of its size by which a moving area is padded, so that tiles are ready in time.
const PADDING: f64 = 0.1;

/// A block of at most 3 by 3 squares of a grid whose side is a power of two.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Tiles {
    side: f64,
    columns: (i64, i64),
    rows: (i64, i64),
}

impl Tiles {
    /// Returns the tiles that cover a rectangle with some padding.
    pub fn covering(bounds: Bounds) -> Self {
        let Bounds { min, max } = padded(bounds, PADDING);
        let size = (max.x - min.x).max(max.y - min.y);
        // The lower limit makes the numbers of the columns and rows exact.
        let magnitude = [min.x, min.y, max.x, max.y].into_iter().map(f64::abs).fold(1e-3, f64::max);
        let side = (size / 2.0).max(magnitude * 1e-12).log2().ceil().exp2();
        let index = |at: f64| (at / side).floor() as i64;
        Self { side, columns: (index(min.x), index(max.x)), rows: (index(min.y), index(max.y)) }
    }

    pub fn rectangles(self) -> impl Iterator<Item = Bounds> {
        let Self { side, columns, rows } = self;
        let corner = move |x: i64, y: i64| Position { x: x as f64 * side, y: y as f64 * side };
        (columns.0..=columns.1).flat_map(move |x| {
            (rows.0..=rows.1).map(move |y| Bounds { min: corner(x, y), max: corner(x + 1, y + 1) })
        })
    }
}

/// Grows a rectangle on each side by a fraction of its longer side.
pub(super) fn padded(Bounds { min, max }: Bounds, fraction: f64) -> Bounds {
    let by = (max.x - min.x).max(max.y - min.y) * fraction;
    Bounds {
        min: Position { x: min.x - by, y: min.y - by },
        max: Position { x: max.x + by, y: max.y + by },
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
        Scope { range, with_values: self.with_values }
    }

    /// Returns the scopes of a watch whose area does not move; for `Around`, none.
    pub(super) fn fixed_scopes(&self) -> Vec<Scope> {
        let scope = |range| Scope { range, with_values: self.with_values };
        match &self.selector {
            Selector::Ids(ids) => ids.iter().cloned().map(ScopeRange::Id).map(scope).collect(),
            Selector::All => {
                let of_range = |IdRange { text, is_prefix }| match text.parse() {
                    Ok(id) if !is_prefix => ScopeRange::Id(id),
                    _ => ScopeRange::Prefix(text),
                };
                self.ranges().into_iter().map(of_range).map(scope).collect()
            }
            // The factor covers rounding in the distance at which objects exit.
            Selector::Area(area) => vec![self.region(padded(area.bounds(), self.margin * 0.501))],
            Selector::Around { .. } => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn few_tiles_cover_any_rectangle() {
        let rng = &mut SmallRng::seed_from_u64(1);
        for _ in 0..10_000 {
            let mut number = || rng.random_range(0.0..1.0) * 10f64.powi(rng.random_range(-20..=12));
            let min = Position { x: number(), y: -number() };
            let bounds = Bounds { min, max: Position { x: min.x + number(), y: min.y + number() } };
            let tiles: Vec<_> = Tiles::covering(bounds).rectangles().collect();
            assert!((1..=9).contains(&tiles.len()), "{bounds:?}: {tiles:?}");
            for corner in bounds.corners() {
                assert!(tiles.iter().any(|tile| tile.contains(corner)), "{bounds:?}: {tiles:?}");
            }
        }
    }
}
