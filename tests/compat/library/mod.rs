//! Programs written against a released library. They pass by compiling, so never edit them to follow
//! a rename: leave a deprecated alias in the library instead.
#![allow(dead_code, reason = "these programs are compiled, not run")]

mod af6396f;
mod d81b4b0;
mod e96d2aa9;
mod e9a042e6;
#[path = "28ebe2e5/mod.rs"]
mod r28ebe2e5;
