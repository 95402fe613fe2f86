//! Tests with nodes in separate network namespaces, whose links are cut. They need permission to
//! create namespaces.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

mod groups;
mod quickstart;
#[path = "../support/mod.rs"]
mod support;
