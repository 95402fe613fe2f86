//! Nodes inside a program, through the library.

mod move_expiry;
mod moves;
pub mod nodes;
