//! The examples and documented programs of 28ebe2e5, unchanged, and all that it newly exported.

mod crate_docs;
mod embedded;
mod embedded_network;
mod embedding;
mod exports;
mod walkers;
