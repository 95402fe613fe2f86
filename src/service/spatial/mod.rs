//! Spatial queries, within the group and over all groups, and the world map.

mod geofences;
pub(crate) mod group_query;
pub(crate) mod group_reports;
pub(crate) mod network_query;
mod scan;
mod shape_extents;
pub(crate) mod shape_hints;
pub(crate) mod world_map;
