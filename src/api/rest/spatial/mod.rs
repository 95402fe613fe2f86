//! Endpoints for positions and spatial queries, and their forms for GIS tools and web maps.

pub(super) mod antimeridian;
pub(super) mod feature_search;
pub(super) mod heartbeats;
pub(super) mod nearby;
pub(super) mod ogc;
pub(super) mod parameters;
pub(super) mod positions;
pub(super) mod spatial_page;
pub(super) mod tiles;
