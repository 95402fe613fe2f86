//! Where a segment has samples: its bounding box, and the cells of a grid over that box (history rule 13).

use super::Evidence;
use crate::{
    history::{Hour, SEGMENT_MEDIA_TYPE, Segment},
    model::{object::Object, position::Position},
    world::Bounds,
};

/// The grid has this many rows and columns. An hour of a drive crosses a tenth of its cells.
const SIDE: usize = u16::BITS as usize;

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SegmentSummary {
    bounds: Bounds,
    /// A bit for each column.
    rows: [u16; SIDE],
}

/// Monotonic in `value`, so the cells of a rectangle's corners enclose those of its points, whatever the rounding.
fn cell(value: f64, min: f64, max: f64) -> usize {
    // The cast saturates, and gives 0 for the NaN of an empty side.
    (((value - min) / (max - min) * SIDE as f64) as usize).min(SIDE - 1)
}

impl SegmentSummary {
    pub const ENCODED_BYTES: usize = 4 * 8 + 2 * SIDE;

    /// For a segment that cannot be read. Every search then reads it, and reports that.
    pub const EVERYWHERE: Self = Self {
        bounds: Bounds {
            min: Position { x: -1e300, y: -1e300 },
            max: Position { x: 1e300, y: 1e300 },
        },
        rows: [u16::MAX; SIDE],
    };

    /// Returns `None` unless the object is a segment with samples.
    pub fn of(object: &Object, hour: Hour) -> Option<(Self, Evidence)> {
        object.content_type.as_deref().filter(|it| *it == SEGMENT_MEDIA_TYPE)?;
        let Some(fixes) = Segment::decode_fixes(&object.value, hour, None) else {
            return Some((Self::EVERYWHERE, Evidence::Nothing));
        };
        Some((Self::of_positions(fixes.iter().map(|fix| fix.at))?, Evidence::of(&fixes)))
    }

    pub(super) fn of_positions(positions: impl Iterator<Item = Position> + Clone) -> Option<Self> {
        let bounds @ Bounds { min, max } = Bounds::around(positions.clone())?;
        let mut rows = [0; SIDE];
        for at in positions {
            if let Some(row) = rows.get_mut(cell(at.y, min.y, max.y)) {
                *row |= 1 << cell(at.x, min.x, max.x);
            }
        }
        Some(Self { bounds, rows })
    }

    /// Returns whether the segment may have a sample in a rectangle.
    pub fn touches(&self, area: &Bounds) -> bool {
        let Bounds { min, max } = self.bounds;
        self.bounds.touches(area) && {
            let [left, right] = [area.min.x, area.max.x].map(|x| cell(x, min.x, max.x));
            let [bottom, top] = [area.min.y, area.max.y].map(|y| cell(y, min.y, max.y));
            let columns = u16::MAX << left & u16::MAX >> (SIDE - 1 - right);
            self.rows.iter().take(top + 1).skip(bottom).any(|row| row & columns != 0)
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let Bounds { min, max } = self.bounds;
        let corners = [min.x, min.y, max.x, max.y].into_iter().flat_map(f64::to_be_bytes);
        corners.chain(self.rows.into_iter().flat_map(u16::to_be_bytes)).collect()
    }

    pub fn decode(bytes: &[u8; Self::ENCODED_BYTES]) -> Self {
        let (corners, rows) = bytes.split_at(4 * 8);
        let corner = |index: usize| {
            corners.as_chunks().0.get(index).copied().map_or(0.0, f64::from_be_bytes)
        };
        let row =
            |index: usize| rows.as_chunks().0.get(index).copied().map_or(0, u16::from_be_bytes);
        Self {
            bounds: Bounds {
                min: Position { x: corner(0), y: corner(1) },
                max: Position { x: corner(2), y: corner(3) },
            },
            rows: std::array::from_fn(row),
        }
    }
}
