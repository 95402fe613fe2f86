//! Compaction: reclaims the disk space of deleted and overwritten objects.
//!
//! The engine drops dead data when it merges tables, which only new tables trigger. After many
//! deletions and few writes, the space would never be reclaimed. So each expiry sweep is followed
//! by a check of the reclaimable space.
//!
//! Disk usage is then at most twice the live bytes plus [`SPACE_OVERHEAD_BYTES`].

use tracing::{debug, warn};

use super::{
    engine::Engine,
    fjall_store::StoreShared,
    format::{FORMAT, KEY_FORMAT},
};

/// Tolerated table size in addition to twice the live bytes.
const TABLE_SLACK_BYTES: u64 = 16 << 20;
/// Bound on the journal: 64 MB, plus what the engine writes before it checks that limit, plus one
/// batch.
const JOURNAL_BYTES_MAX: u64 = 96 << 20;
/// Disk space that a store may use in addition to twice its live bytes.
pub const SPACE_OVERHEAD_BYTES: u64 = TABLE_SLACK_BYTES + JOURNAL_BYTES_MAX;

impl StoreShared {
    /// Whether enough space is reclaimable to justify a compaction.
    pub fn needs_compaction(&self) -> bool {
        let max_bytes =
            self.metadata.lock().live_bytes.saturating_mul(2).saturating_add(TABLE_SLACK_BYTES);
        let slot = self.engine.read();
        // The write buffer will be flushed to a table.
        let bytes = |engine: &Engine| engine.objects.disk_space() + engine.db.write_buffer_size();
        slot.as_ref().is_some_and(|engine| bytes(engine) > max_bytes)
    }

    /// Rewrites the tables without dead data. Takes about as long as reading them all; reads and
    /// writes continue.
    pub fn compact(&self) {
        let slot = self.engine.read();
        let Some(engine) = slot.as_ref() else { return };
        let before = engine.objects.disk_space();
        match rewrite(engine) {
            Ok(()) => {
                debug!(before, after = engine.objects.disk_space(), "tables were compacted")
            }
            // The old tables remain, and the next sweep retries.
            Err(reason) => warn!(%reason, "compaction failed; deleted data still uses disk space"),
        }
        self.measure(engine);
    }

    /// Updates the disk usage in the stats.
    pub fn measure(&self, engine: &Engine) {
        if let Some(used) = engine.disk_bytes(&self.options.dir) {
            self.counts.lock().disk_bytes = used;
        }
    }
}

fn rewrite(engine: &Engine) -> Result<(), String> {
    flush(engine)?;
    engine.objects.major_compact().map_err(|error| error.to_string())?;
    // The engine removes the old tables once it has flushed something after them.
    let inserted = engine.objects.insert(KEY_FORMAT, [FORMAT]);
    inserted.map_err(|error| error.to_string())?;
    flush(engine)
}

fn flush(engine: &Engine) -> Result<(), String> {
    engine.objects.rotate_memtable().map_err(|error| error.to_string())?;
    engine.wait_flushed(0)
}
