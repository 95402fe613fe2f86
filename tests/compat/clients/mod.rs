//! Programs written against a released Rust client. They pass by compiling, so never edit them to
//! follow a rename. `clients/check` checks those of the other clients.
#![allow(dead_code, reason = "these programs are compiled, not run")]

#[path = "e96d2aa9/rust/mod.rs"]
mod e96d2aa9;
#[path = "e9a042e6/rust/mod.rs"]
mod e9a042e6;
#[path = "28ebe2e5/rust/mod.rs"]
mod r28ebe2e5;
