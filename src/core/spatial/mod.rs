//! Spatial queries: the objects near a point or within an area, and the shapes that meet an area.
//!
//! Invariants: results are ordered by distance, then by id; filters apply before the limit; each
//! page continues exactly after the previous one.

mod coverage;
mod density;
#[cfg(test)]
mod earth_tests;
mod fan_out;
mod filtered_page;
mod id_key;
mod index;
mod merge;
mod motion;
mod paging;
#[deny(missing_docs, reason = "part of the library API")]
mod query;
#[deny(missing_docs, reason = "part of the library API")]
mod search;
mod shape_index;
mod tree_search;
mod unplaced;

pub use coverage::{Coverage, CoverageGap};
pub use density::Density;
pub use fan_out::{FanOutResult, GroupState, SpatialFanOut};
pub use filtered_page::{CandidateSource, Effort, PREFETCHED_MAX, filtered_page};
pub use index::{LIVE_TTL_MS, PositionIndex, Positions};
pub use merge::{SpatialMerge, covers_all_writes};
pub use paging::{LONG_PAGE_MAX, fit_into_message, merge_pages};
pub use query::{
    GroupSpatialRequest, GroupSpatialResponse, PartialSpatialPage, PlacedObject, Rank,
    SPATIAL_PAGE_MAX, SpatialPage, SpatialQuery, SpatialResponse,
};
pub use search::{SpatialSearch, Target};
pub use shape_index::{IndexedShape, ShapeIndex};
