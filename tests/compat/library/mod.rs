//! The programs that the manual of the last release shows for the library. They pass by compiling,
//! so never edit them to follow a rename.
#![allow(dead_code, reason = "these programs are compiled, not run")]

#[path = "6dc80ac9/mod.rs"]
mod released;
