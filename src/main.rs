//! The `nomad` binary. The command line itself is in the `cli` crate.

use std::process::ExitCode;

use tikv_jemallocator::Jemalloc;

/// Unlike the system allocator, jemalloc returns memory to the OS and does not fragment under a
/// mixed load. Huge pages are left off: their gain on writes is barely above the noise.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    nomad::cli::run()
}
