//! The `nomad` binary. The command line itself is in the `cli` crate.

use std::process::ExitCode;

/// Unlike the system allocator, jemalloc returns memory to the OS and does not fragment under a
/// mixed load. Huge pages are left off: their gain on writes is barely above the noise.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    nomad::cli::run()
}
