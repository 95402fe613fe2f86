//! Checkers for the simulations and the tests of real processes. They share no code with the product.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap is a failed test"
)]

pub mod earth;
pub mod linearizability;

/// Asserts that the gate and the soak select the calling test, which runs a range of seeds.
pub fn assert_test_is_listed() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/simulations");
    let table = std::fs::read_to_string(path).unwrap();
    let rows = table.lines().filter(|line| !line.starts_with('#'));
    let mut filters = rows.filter_map(|row| row.split(' ').nth(1));
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    assert!(filters.any(|filter| test.contains(filter)), "add {test} to .ci/simulations");
}
