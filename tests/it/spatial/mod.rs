//! Spatial queries and maps.

mod exact_floats;
mod exact_radius;
mod gdal;
mod outside_world;
mod polygons;
mod searches;
pub mod tiles;
