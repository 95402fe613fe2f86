//! The one way in which a test passes without running.

use std::io::Write as _;

/// Reports that the calling test does not run, and why. The test then returns.
///
/// # Panics
/// If `NOMAD_NO_SKIP` is set, as it is in the gate.
#[track_caller]
pub fn skip_test(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    assert!(
        std::env::var_os("NOMAD_NO_SKIP").is_none(),
        "{test} cannot run, and NOMAD_NO_SKIP is set: {reason}"
    );
    // The test harness hides what `eprintln!` prints in a test that passes.
    let _ = writeln!(std::io::stderr().lock(), "\n    {test} is SKIPPED: {reason}");
}

/// Returns whether a test of the long set is skipped, which it is unless `NOMAD_LONG` or `NOMAD_SOAK` is set.
/// Such a test is named `long_...`, and returns at once if this is true.
#[track_caller]
pub fn skip_long() -> bool {
    let is_skipped = ["NOMAD_LONG", "NOMAD_SOAK"].iter().all(|it| std::env::var_os(it).is_none());
    if is_skipped {
        skip_test("it needs NOMAD_LONG=1");
    }
    is_skipped
}
