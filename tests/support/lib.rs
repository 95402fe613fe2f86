//! Shared code of the black-box tests: node processes, HTTP and gRPC clients, raw connections for
//! malformed requests, command line runs, and load that records every acknowledgement. It uses only
//! the node's wire contract and command line, except for the hostile nodes, which use its link and
//! overlay code.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a failed unwrap here is a failed test"
)]

pub mod cli;
pub mod cluster;
pub mod copies;
pub mod dns;
pub mod grpc;
pub mod history;
pub mod host;
pub mod hostile;
pub mod http;
pub mod json;
pub mod liar;
pub mod load;
pub mod netns;
pub mod node;
pub mod objects;
pub mod raw;
pub mod relay;
pub mod secure;
pub mod shared;
pub mod watch;

use std::{
    io::Write as _,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use nomad_doubles::skip_long;

/// Deadline for any single response, start or stop.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// An id that no other test of this process uses.
pub fn unique(prefix: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// The wall clock in Unix seconds; the node under test reads the same one.
#[expect(
    clippy::disallowed_methods,
    reason = "the node is another process: only the real clock is shared"
)]
pub fn unix_now() -> i64 {
    i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap()
}

/// The current time of the monotonic clock, for tests that measure how long something takes.
#[expect(
    clippy::disallowed_methods,
    reason = "the node is another process: only the real clock is shared"
)]
pub fn instant_now() -> std::time::Instant {
    std::time::Instant::now()
}

/// Polls `probe` until it returns something. Fails the test after `limit`.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut probe: impl AsyncFnMut() -> Option<T>,
) -> T {
    let polled = async {
        loop {
            if let Some(found) = probe().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    match tokio::time::timeout(limit, polled).await {
        Ok(found) => found,
        Err(_) => panic!("{what}: not within {limit:?}"),
    }
}

/// Fails the test when `work` takes longer than `limit`.
pub async fn within<T>(what: &str, limit: Duration, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(limit, work).await {
        Ok(done) => done,
        Err(_) => panic!("{what}: not within {limit:?}"),
    }
}

/// Prints and returns the seed of a randomised test: `NOMAD_SEED`, or else a fixed one.
pub fn seed() -> u64 {
    let seed = std::env::var("NOMAD_SEED").map_or(2_006, |text| {
        text.parse().unwrap_or_else(|_| panic!("NOMAD_SEED={text} is not an unsigned number"))
    });
    eprintln!("NOMAD_SEED={seed}");
    seed
}

/// Asserts that `text` contains `needle`, ignoring case.
#[track_caller]
pub fn assert_mentions(text: &str, needle: &str) {
    assert!(
        text.to_lowercase().contains(&needle.to_lowercase()),
        "expected {needle:?} to be named in: {text}"
    );
}

/// Whether the long forms of the tests are wanted: `NOMAD_SOAK` is set.
pub fn soak() -> bool {
    std::env::var_os("NOMAD_SOAK").is_some()
}

/// How long a test injects faults: `NOMAD_FAULT_SECONDS`, ten minutes in a soak, or else `seconds`.
pub fn fault_time(seconds: u64) -> Duration {
    let configured = std::env::var("NOMAD_FAULT_SECONDS").ok();
    let configured =
        configured.map(|text| text.parse().expect("NOMAD_FAULT_SECONDS is not a number"));
    Duration::from_secs(configured.unwrap_or(if soak() { 600 } else { seconds }))
}

/// Waits until no other test saturates the processor. A test that does so holds the guard: beside
/// another one, its requests time out on a small machine.
pub async fn saturate_processor() -> tokio::sync::MutexGuard<'static, ()> {
    static PROCESSOR: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    PROCESSOR.lock().await
}

/// Prints a line even if the test passes: a measurement, for example.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "\n    {line}");
}

/// The value below which `percent` of `sorted` lie.
pub fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let last = sorted.len().checked_sub(1).expect("no measurements");
    sorted[(sorted.len() * percent).div_ceil(100).saturating_sub(1).min(last)]
}
