//! Questions about places: which objects are near a point, or in an area.
//!
//! Invariants: the order is that of the distance, then of the ids; what a filter leaves out takes no place of the limit; a page goes on
//! exactly behind the one before it.

mod density;
mod fan_out;
mod index;
mod merge;
mod query;

pub use density::Density;
pub use fan_out::{FAN_OUT_MAX, FanOutResult, GroupState, SpatialFanOut};
pub use index::PositionIndex;
pub use merge::{SpatialMerge, covers_all_writes};
pub use query::{
    GroupSpatialRequest, GroupSpatialResponse, PartialSpatialPage, PlacedObject, Rank,
    SPATIAL_PAGE_MAX, SpatialPage, SpatialQuery, SpatialResponse,
};
