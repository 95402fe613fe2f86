//! Worlds of longitude and latitude.

pub mod fixture;
mod group;
mod network;
mod worlds;
