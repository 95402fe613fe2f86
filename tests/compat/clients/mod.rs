//! The programs that the manual of the last release shows for the Rust client. They pass by compiling,
//! so never edit them to follow a rename. `clients/check` runs those of the other clients.
#![allow(dead_code, reason = "these programs are compiled, not run")]

#[path = "6dc80ac9/rust/mod.rs"]
mod released;
