//! The examples and documented programs of 6dc80ac9, unchanged, and the methods that its manual names.

mod crate_docs;
mod embedded;
mod embedded_network;
mod embedding;
mod methods;
mod walkers;
