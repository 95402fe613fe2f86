//! The network of groups: the table that lists them, and the directory of homes that they keep.

pub mod slot;
pub mod status;
pub mod table;
mod version;

pub use version::{NetworkId, TableVersion};
