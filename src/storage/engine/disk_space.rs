//! Free disk space checks: whether all writes, only deletions, or nothing is allowed.
//!
//! A batch that does not fit is refused up front. Otherwise it would fail half-way, with an unknown
//! outcome.

use std::sync::atomic::Ordering::Relaxed;

use super::Engine;
use crate::fjall_store::StoreShared;
use nomad_core::model::time::MonotonicUs;
use nomad_ports::object_store::StoreHealth;

/// Space that the engine needs in addition to its unflushed data: for its own records and the disk
/// probe.
const ENGINE_RESERVE_BYTES: u64 = 2 << 20;
/// Cap on the space reserved for unflushed data; early flushes free space for later ones.
const UNFLUSHED_BYTES_MAX: u64 = 32 << 20;
/// Cap on the space reserved for the output of a compaction. The engine's own compactions of a larger
/// store rewrite less than this at a time.
const REWRITE_RESERVE_BYTES_MAX: u64 = 1 << 30;
/// Maximum age of a cached result.
const AGE_US_MAX: u64 = 10_000;
/// Free space beyond the configured minimum that covers all reserves, and far more than a disk takes in [`AGE_US_MAX`].
const AMPLE_BYTES: u64 = 2 * REWRITE_RESERVE_BYTES_MAX;

/// The writes that the free space allows.
pub(crate) enum DiskSpace {
    Enough,
    /// Only deletions, for the given reason.
    ForDeletions(String),
    None(String),
}

impl StoreShared {
    /// Free bytes that the engine needs to keep working.
    pub fn needed_bytes(&self) -> u64 {
        // While the database is being reopened, there is no unflushed data.
        let slot = self.engine.try_read();
        let unflushed = slot.and_then(|slot| Some(slot.as_ref()?.db.write_buffer_size()));
        ENGINE_RESERVE_BYTES + unflushed.unwrap_or(0).min(UNFLUSHED_BYTES_MAX)
    }

    /// Estimates the size of all tables after a compaction.
    pub fn rewrite_bytes(&self) -> u64 {
        let slot = self.engine.try_read();
        let stored = slot.as_ref().and_then(|slot| slot.as_ref().map(Engine::stored_bytes));
        stored.unwrap_or(0).min(self.metadata.lock().live_bytes)
    }

    /// Returns the quota for location records. Their own size counts as free, so storing one does not lower it.
    pub fn held_quota(&self, held_bytes: u64) -> u64 {
        let available = self.checked_free_bytes.load(Relaxed).saturating_add(held_bytes);
        self.options.held_bytes_max.max(available / 100 * self.options.held_disk_percent)
    }

    /// Whether not even deletions fit.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self.check_space(0), DiskSpace::None(_))
    }

    /// Checks the free space for `wanted_bytes` more. Deletions may use the reserves, except for
    /// what the engine needs. The engine's compactions cannot be held back, so one reserve is theirs.
    pub fn check_space(&self, wanted_bytes: u64) -> DiskSpace {
        self.space_checked_at_us.store(self.options.clock.monotonic().0, Relaxed);
        let (min_free, needed) = (self.options.min_free_bytes, self.needed_bytes());
        let rewrite = self.rewrite_bytes().min(REWRITE_RESERVE_BYTES_MAX);
        let reserved = min_free.max(needed).saturating_add(rewrite);
        let free = self.free_bytes();
        self.checked_free_bytes.store(free.unwrap_or(0), Relaxed);
        let space = match free {
            Some(free) if free < needed => DiskSpace::None(self.shortage_message(
                free,
                &format!("the store needs {needed} to go on; free some disk space"),
            )),
            Some(free) if free < reserved.saturating_add(wanted_bytes) => {
                let why = if min_free > needed {
                    format!("node.storage.minFreeBytes keeps {min_free} free")
                } else {
                    format!("the store needs {needed} to go on, and {wanted_bytes} for this")
                };
                DiskSpace::ForDeletions(self.shortage_message(
                    free,
                    &format!("{why}, besides {rewrite} for compaction; free some disk space, or delete objects"),
                ))
            }
            _ => DiskSpace::Enough,
        };
        self.publish_shortage(match &space {
            DiskSpace::Enough => StoreHealth::Up,
            DiskSpace::ForDeletions(reason) => StoreHealth::ForDeletions { reason: reason.clone() },
            DiskSpace::None(reason) => StoreHealth::ReadOnly { reason: reason.clone() },
        });
        space
    }

    /// Like [`check_space`](Self::check_space), without a system call if a recent check has found ample space.
    pub fn space_for_batch(&self, batch_bytes: u64) -> DiskSpace {
        let ample = self.options.min_free_bytes.saturating_add(AMPLE_BYTES + batch_bytes);
        match self.checked_free_bytes.load(Relaxed) >= ample && self.is_check_recent() {
            true => DiskSpace::Enough,
            false => self.check_space(batch_bytes),
        }
    }

    fn is_check_recent(&self) -> bool {
        let checked_at = MonotonicUs(self.space_checked_at_us.load(Relaxed));
        self.options.clock.monotonic().since(checked_at) <= AGE_US_MAX
    }

    fn publish_shortage(&self, shortage: StoreHealth) {
        if shortage != StoreHealth::Up || self.is_low_on_space() {
            *self.shortage.write() = shortage;
        }
    }

    /// Whether the last check found the disk too full.
    pub fn is_low_on_space(&self) -> bool {
        *self.shortage.read() != StoreHealth::Up
    }

    /// Returns the health implied by the free space, rechecking unless the last check is recent.
    pub fn shortage(&self) -> StoreHealth {
        if !self.is_check_recent() {
            self.check_space(0);
        }
        self.shortage.read().clone()
    }

    pub fn free_bytes(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.options.dir).ok()?;
        Some(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn shortage_message(&self, free: u64, why: &str) -> String {
        format!(
            "only {free} bytes are free on the disk of {}, and {why}",
            self.options.dir.display()
        )
    }
}
