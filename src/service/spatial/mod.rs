//! Spatial queries, within the group and over all groups, and the world map.

mod geofences;
mod granted;
pub(crate) mod group_query;
pub(crate) mod network_query;
mod scan;
mod shape_extents;
pub(crate) mod shape_hints;
pub(crate) mod world_map;

use crate::ServiceCall;

/// A spatial search.
pub struct SearchCall<'a> {
    pub(crate) call: &'a mut ServiceCall,
}
