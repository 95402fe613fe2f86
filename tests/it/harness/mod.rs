//! The tools of the tests and the benchmarks.

mod bench_statistics;
mod cluster;
