//! The examples and documented programs of d81b4b0, unchanged, and all that it exported.

mod crate_docs;
mod embedded;
mod embedded_network;
mod exports;
mod readme;
mod walkers;
