//! The documented programs of the Rust client of 28ebe2e5, unchanged, and what it exported.

mod crate_docs;
mod exports;
mod readme;
