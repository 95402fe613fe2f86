//! The documented programs of the Rust client of 6dc80ac9, unchanged.

mod crate_docs;
mod readme;
