//! Spatial queries, within the group and over all groups, and the world map.

mod count;
mod geofences;
pub(crate) mod group_query;
pub(crate) mod group_reports;
pub(crate) mod network_query;
pub(crate) mod world_map;
