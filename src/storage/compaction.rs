//! Gives the disk back what deleted objects took, and those that were written over.
//!
//! The engine drops what has been replaced when it merges tables, and it merges them when new ones come. After many deletions and
//! few writes none come, and all would stay. So after each sweep it is looked how much the tables have that is not live.
//!
//! What is on disk is then at most twice what is live, and [`SPACE_OVERHEAD_BYTES`].

use tracing::{debug, warn};

use super::{
    engine::Engine,
    fjall_store::StoreShared,
    format::{FORMAT, KEY_FORMAT},
};

/// How much of the tables is no matter, beside twice what is live.
const TABLE_SLACK_BYTES: u64 = 16 << 20;
/// What the journal may take: 64 MB, what the engine writes before it looks at that, and one batch more.
const JOURNAL_BYTES_MAX: u64 = 96 << 20;
/// What a store may take on disk beside twice what is live.
pub const SPACE_OVERHEAD_BYTES: u64 = TABLE_SLACK_BYTES + JOURNAL_BYTES_MAX;

impl StoreShared {
    /// Tells whether it is worth while to write the tables anew.
    pub fn needs_compaction(&self) -> bool {
        let max_bytes =
            self.metadata.lock().live_bytes.saturating_mul(2).saturating_add(TABLE_SLACK_BYTES);
        let slot = self.engine.read();
        // What is not in a table yet will be in one.
        let bytes = |engine: &Engine| engine.objects.disk_space() + engine.db.write_buffer_size();
        slot.as_ref().is_some_and(|engine| bytes(engine) > max_bytes)
    }

    /// Writes the tables anew, without what is not live. That takes as long as to read them all, beside reads and writes.
    pub fn compact(&self) {
        let slot = self.engine.read();
        let Some(engine) = slot.as_ref() else { return };
        let before = engine.objects.disk_space();
        match rewrite(engine) {
            Ok(()) => {
                debug!(before, after = engine.objects.disk_space(), "tables were written anew")
            }
            // What is there stays, and the next sweep tries again.
            Err(reason) => warn!(%reason, "what was deleted still takes room on the disk"),
        }
        self.measure(engine);
    }

    /// Measures how much of the disk is used.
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
