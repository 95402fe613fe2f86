//! Compaction: reclaims the disk space of deleted and overwritten objects.
//!
//! The engine drops dead data when it merges tables, which only new tables trigger. After many
//! deletions and few writes, the space would never be reclaimed. So each expiry sweep is followed
//! by a check of the reclaimable space.
//!
//! Disk usage is then at most twice the live bytes plus [`SPACE_OVERHEAD_BYTES`]. On a nearly full
//! disk the threshold is lower, and no compaction begins unless its output fits.

use std::{fs, thread, time::Duration};

use tracing::{debug, warn};

use super::{engine::Engine, fjall_store::StoreShared, format::KEY_NOTHING};

/// Tolerated table size in addition to twice the live bytes.
const TABLE_SLACK_BYTES: u64 = 16 << 20;
/// Bound on the journal: 64 MB, plus what the engine writes before it checks that limit, plus one
/// batch.
const JOURNAL_BYTES_MAX: u64 = 96 << 20;
/// Disk space that a store may use in addition to twice its live bytes.
pub const SPACE_OVERHEAD_BYTES: u64 = TABLE_SLACK_BYTES + JOURNAL_BYTES_MAX;
/// Interval and number of polls for the end of the engine's own compactions: one minute in total.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const POLLS_MAX: u32 = 6_000;
/// Delay after a compaction that failed or did not fit.
const RETRY_DELAY_US: u64 = 10_000_000;

impl StoreShared {
    /// Whether enough space is reclaimable to justify a compaction.
    pub fn needs_compaction(&self) -> bool {
        let now = self.options.clock.monotonic();
        if self.compaction_failed_at.lock().is_some_and(|at| now.since(at) < RETRY_DELAY_US) {
            return false;
        }
        if self.is_low_on_space() && self.unused_table_bytes() > TABLE_SLACK_BYTES {
            return true;
        }
        self.engine.read().as_ref().is_some_and(|engine| self.has_dead_data(engine))
    }

    fn has_dead_data(&self, engine: &Engine) -> bool {
        let live = self.metadata.lock().live_bytes;
        let dead_max = if self.is_low_on_space() { live / 4 } else { live };
        engine.stored_bytes() > live.saturating_add(dead_max).saturating_add(TABLE_SLACK_BYTES)
    }

    /// Size of the table files that are replaced or unfinished, and not removed yet.
    pub fn unused_table_bytes(&self) -> u64 {
        let slot = self.engine.read();
        let Some(Engine { objects, .. }) = slot.as_ref() else { return 0 };
        let files = fs::read_dir(objects.path().join("tables")).into_iter().flatten().flatten();
        let size_bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        size_bytes.saturating_sub(objects.disk_space())
    }

    /// Rewrites the tables without dead data. Takes about as long as reading them all; reads and
    /// writes continue.
    pub fn compact(&self) {
        let slot = self.engine.read();
        let Some(engine) = slot.as_ref() else { return };
        let before = engine.objects.disk_space();
        match self.rewrite(engine) {
            Ok(()) => {
                debug!(before, after = engine.objects.disk_space(), "tables were compacted")
            }
            // The old tables remain, and the next sweep retries.
            Err(reason) => {
                warn!(%reason, "compaction failed; deleted data still uses disk space");
                self.compaction_failed_at.lock().replace(self.options.clock.monotonic());
            }
        }
        self.measure(engine);
    }

    fn rewrite(&self, engine: &Engine) -> Result<(), String> {
        flush(engine)?;
        // Two compactions at once would need the space twice.
        for _ in (0..POLLS_MAX).take_while(|_| engine.db.active_compactions() > 0) {
            thread::park_timeout(POLL_INTERVAL);
        }
        release_tables(engine)?;
        if !self.has_dead_data(engine) {
            return Ok(());
        }
        let needed = self.rewrite_bytes() / 10 * 11 + self.needed_bytes();
        if let Some(free) = self.free_bytes().filter(|free| *free < needed) {
            return Err(format!(
                "it needs {needed} bytes, and {free} are free; free some disk space"
            ));
        }
        let compacted = engine.objects.major_compact();
        compacted.map_err(|error| self.damage.classify(&error).to_string())?;
        release_tables(engine)
    }

    /// Updates the disk usage in the stats.
    pub fn measure(&self, engine: &Engine) {
        if let Some(used) = engine.disk_bytes(&self.options.dir) {
            self.counts.lock().disk_bytes = used;
        }
    }
}

/// Has the engine remove replaced tables, which it does once it has flushed something after them.
fn release_tables(engine: &Engine) -> Result<(), String> {
    engine.objects.remove(KEY_NOTHING).map_err(|error| error.to_string())?;
    flush(engine)
}

fn flush(engine: &Engine) -> Result<(), String> {
    engine.objects.rotate_memtable().map_err(|error| error.to_string())?;
    engine.wait_flushed(0)
}
