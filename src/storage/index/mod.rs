//! The indexes: in memory, of positions and shapes; in the store, of locks and segments.

pub(crate) mod departures;
pub(crate) mod locks;
pub(crate) mod segment_index;
pub(crate) mod shapes;
pub(crate) mod spatial_index;
pub(crate) mod unindexed;
