//! Compaction: reclaims the disk space of deleted and overwritten objects.
//!
//! The engine drops dead data when it merges tables, which only new tables trigger. After many
//! deletions and few writes, the space would never be reclaimed. So each expiry sweep is followed
//! by a check of the reclaimable space.
//!
//! Disk usage is then at most twice the live bytes plus [`SPACE_OVERHEAD_BYTES`]. On a nearly full
//! disk the threshold is lower, and no compaction begins unless its output fits.
//!
//! A requested compaction also replaces the journals, and ends only when no former file is left.

use std::{fs, path::Path, thread, time::Duration};

use fjall::AbstractTree as _;
use parking_lot::Mutex;
use tracing::{debug, info, warn};

use super::{Engine, journal_check::journals};
use crate::{fjall_store::StoreShared, format::KEY_FILLER};
use nomad_core::read::compaction::{CompactionProgress, Tickets};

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

/// The size of each write that fills a journal. Small, because the next fsync of a batch waits for it.
const FILLER_BYTES: usize = 256 << 10;
/// Enough to end a journal, and then to flush its last memtable.
const FILLERS_MAX: u64 = 2 * JOURNAL_BYTES_MAX / FILLER_BYTES as u64;
/// Interval and number of flushes in the wait for the snapshots of running reads.
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(500);
const SNAPSHOT_POLLS_MAX: u32 = 120;

#[derive(Debug, Clone, PartialEq, Eq)]
enum RequestState {
    Waiting,
    Running,
    Ended(Result<(), String>),
}

/// The requests for a compaction. One that arrives during a compaction waits for the next.
#[derive(Debug, Default)]
pub(crate) struct RequestedCompactions(Mutex<Tickets<RequestState>>);

impl RequestedCompactions {
    pub fn request(&self, ticket: u64) -> CompactionProgress {
        let mut tickets = self.0.lock();
        match tickets.get_mut(ticket) {
            Some(RequestState::Ended(Ok(()))) => return CompactionProgress::Done,
            Some(RequestState::Ended(Err(reason))) => {
                return CompactionProgress::Failed(reason.clone());
            }
            Some(RequestState::Waiting | RequestState::Running) => {}
            None => tickets.insert(ticket, RequestState::Waiting),
        }
        CompactionProgress::Running
    }

    pub fn has_waiting(&self) -> bool {
        self.0.lock().values_mut().any(|state| *state == RequestState::Waiting)
    }

    /// Returns whether any request was in the state `from`.
    fn advance(&self, from: &RequestState, to: &RequestState) -> bool {
        let mut tickets = self.0.lock();
        tickets
            .values_mut()
            .filter(|state| *state == from)
            .map(|state| state.clone_from(to))
            .count()
            > 0
    }
}

impl StoreShared {
    /// Whether a compaction is requested, or enough space is reclaimable to justify one.
    pub fn needs_compaction(&self) -> bool {
        if self.compactions.has_waiting() {
            return true;
        }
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
        let is_requested = self.compactions.advance(&RequestState::Waiting, &RequestState::Running);
        let result =
            if is_requested { self.replace_files(engine) } else { self.reclaim_space(engine) };
        self.compactions.advance(&RequestState::Running, &RequestState::Ended(result.clone()));
        match result {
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

    fn reclaim_space(&self, engine: &Engine) -> Result<(), String> {
        await_engine(engine)?;
        if !self.has_dead_data(engine) {
            return Ok(());
        }
        self.ensure_room(0)?;
        engine.merge_levels()
    }

    fn replace_files(&self, engine: &Engine) -> Result<(), String> {
        info!("rewriting the store on request");
        let start = engine.db.seqno();
        await_engine(engine)?;
        self.ensure_room(JOURNAL_BYTES_MAX)?;
        replace_journals(engine, &self.options.dir)?;
        await_snapshots(engine, || engine.unseen_before() >= start)?;
        let first_new_table = engine.objects.tree.get_next_table_id();
        engine.merge_levels()?;
        let is_former = |file: fs::DirEntry| {
            file.file_name()
                .to_str()
                .and_then(|name| name.parse().ok())
                .is_some_and(|id: u64| id < first_new_table)
        };
        let tables = engine.objects.path().join("tables");
        await_snapshots(engine, || {
            fs::read_dir(&tables).is_ok_and(|files| !files.flatten().any(is_former))
        })
    }

    /// Checks that the rewritten tables fit, and this much more.
    fn ensure_room(&self, extra_bytes: u64) -> Result<(), String> {
        let needed = self.rewrite_bytes() / 10 * 11 + self.needed_bytes() + extra_bytes;
        match self.free_bytes().filter(|free| *free < needed) {
            Some(free) => {
                Err(format!("it needs {needed} bytes, and {free} are free; free some disk space"))
            }
            None => Ok(()),
        }
    }

    /// Updates the disk usage in the stats.
    pub fn measure(&self, engine: &Engine) {
        if let Some(used) = engine.disk_bytes(&self.options.dir) {
            self.counts.lock().disk_bytes = used;
        }
    }
}

/// Flushes, and waits for the compactions that this causes. Two compactions at once would need the space twice.
fn await_engine(engine: &Engine) -> Result<(), String> {
    engine.flush()?;
    for _ in (0..POLLS_MAX).take_while(|_| engine.db.active_compactions() > 0) {
        thread::park_timeout(POLL_INTERVAL);
    }
    engine.release_tables()
}

/// The engine begins a new journal only when the last one is full.
fn replace_journals(engine: &Engine, dir: &Path) -> Result<(), String> {
    let former = journals(dir).map_err(|error| error.to_string())?;
    let is_left = || former.iter().any(|(_, path)| path.exists());
    let filler = fjall::Slice::from(vec![0; FILLER_BYTES]);
    for _ in (0..FILLERS_MAX).take_while(|_| is_left()) {
        engine.wait_flushed(1)?;
        engine.objects.insert(KEY_FILLER, filler.clone()).map_err(|error| error.to_string())?;
        thread::park_timeout(POLL_INTERVAL / 4);
    }
    engine.objects.remove(KEY_FILLER).map_err(|error| error.to_string())?;
    engine.flush()?;
    if is_left() { Err("the engine retains a former journal".into()) } else { Ok(()) }
}

/// Waits for a condition that the end of earlier reads, and then a flush, bring about.
fn await_snapshots(engine: &Engine, is_done: impl Fn() -> bool) -> Result<(), String> {
    for _ in 0..SNAPSHOT_POLLS_MAX {
        engine.release_tables()?;
        if is_done() {
            return Ok(());
        }
        thread::park_timeout(SNAPSHOT_POLL_INTERVAL);
    }
    Err("the engine has retained former tables for a minute".into())
}
