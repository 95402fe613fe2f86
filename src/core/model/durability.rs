//! The fsync policy: how long an acknowledged write may remain exposed to a power cut.

use std::time::Duration;

/// The point at which a write reaches the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Durability {
    /// Before it is acknowledged: each response waits for the fsync that covers its write.
    #[default]
    Always,
    /// At most this long after it was acknowledged. An operating system crash may lose the writes
    /// of that interval.
    Interval(Duration),
}
