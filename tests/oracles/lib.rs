//! Checkers for the simulations and the tests of real processes. They share no code with the product.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a failed unwrap is a failed test")]

pub mod earth;
pub mod linearizability;
