//! Opens the database: checks the journals and the format, and loads the clock. Also reopens it
//! after a failure.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use fjall::{
    Database, KeyspaceCreateOptions, PersistMode,
    config::{PartitioningPolicy, PinningPolicy},
};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

use super::{Engine, journal_check, table_check, table_check::TableDamage};
use crate::{
    FaultPoint, LockedFile, Sequence, StoreOpenError, StoreOptions, format,
    format::{
        FORMAT, FORMAT_INLINE, FORMAT_MIN, KEY_FORMAT, KEY_LOOSE, commit_record,
        commit_record::CommitField, records::register_key, tier_tag,
    },
    index::locks::LockIndex,
    read::reader::StoreMetadata,
    table::RecordTable,
};
use nomad_core::model::{
    durability::Durability,
    object::{ObjectId, Version},
    time::UnixMs,
};
use nomad_ports::object_store::{StoreError, Tier};

/// Memory for writes not yet in a sorted table. Small, so that a node with a million objects stays small.
pub const MEMTABLE_BYTES: u64 = 16 << 20;
/// Journals on disk before the engine forces a flush; the engine allows no less than 64 MiB.
const JOURNAL_BYTES: u64 = 128 << 20;

/// Attempts and retry delay for locking the directory.
const LOCK_ATTEMPTS: u32 = 3;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of objects scanned to verify that all have a register.
const LOOSE_SCAN_MAX: usize = 100_000;
/// Size of the test write that checks whether the disk works again.
const PROBE_BYTES: usize = 1 << 20;

/// Number of table files that a database keeps open, given the process's limit on open files.
pub fn open_tables_max(files: u64) -> usize {
    (files / 16).clamp(16, 256) as usize
}

/// Options for opening a fjall database.
#[derive(Debug, Clone)]
pub struct EngineOptions {
    /// The directory; created if it does not exist.
    pub dir: PathBuf,
    /// The name of its one keyspace.
    pub keyspace: &'static str,
    /// Whether each batch is fsynced.
    pub durable: bool,
    /// Size of the block cache.
    pub cache_bytes: u64,
    /// Bytes of memory for writes that are not yet in a table.
    pub memtable_bytes: u64,
    /// Number of flush and compaction threads.
    pub worker_threads: usize,
    /// Numbers the batches.
    pub sequence: Arc<Sequence>,
}

fn engine_options(options: &StoreOptions) -> EngineOptions {
    EngineOptions {
        dir: options.dir.clone(),
        keyspace: "nomad",
        durable: options.durability == Durability::Always,
        cache_bytes: options.block_cache_bytes(),
        memtable_bytes: MEMTABLE_BYTES,
        // The engine's first worker never compacts, but requeues the request. With only one other,
        // it would spin for as long as that one is busy.
        worker_threads: 3,
        sequence: Arc::clone(&options.sequence),
    }
}

/// State loaded from an opened database.
#[derive(Debug)]
pub struct RecoveredState {
    /// The greatest version assigned or seen.
    pub clock: Option<Version>,
    /// The latest wall time seen.
    pub latest: UnixMs,
    pub metadata: StoreMetadata,
    pub locks: LockIndex,
}

/// Opens the store's database and loads its state.
pub fn open(options: &StoreOptions) -> Result<(Engine, RecoveredState), StoreOpenError> {
    let engine = open_engine(&engine_options(options))?;
    check_format(&engine, &options.dir)?;
    let opened =
        load_state(&engine).map_err(|error| StoreOpenError::from_read(&options.dir, &error))?;
    Ok((engine, opened))
}

pub fn load_state(engine: &impl RecordTable) -> Result<RecoveredState, StoreError> {
    let clock = commit_record::read(engine, CommitField::Clock)?
        .and_then(|bytes| format::decode_clock(&bytes));
    let mut metadata = StoreMetadata::load(engine)?;
    metadata.is_loose = metadata.is_loose && has_loose(engine)?;
    let latest = clock.map_or(UnixMs(0), |(_, latest)| latest);
    Ok(RecoveredState {
        clock: clock.map(|(version, _)| version),
        latest,
        metadata,
        locks: LockIndex::load(engine)?,
    })
}

/// Whether the group tier may have an object without a register. Assumes so if the scan limit is
/// reached.
fn has_loose(engine: &impl RecordTable) -> Result<bool, StoreError> {
    let tag = tier_tag(Tier::Group);
    for (scanned, entry) in engine.range(vec![tag], vec![tag + 1]).enumerate() {
        let id = ObjectId::read(entry?.0.get(1..).unwrap_or_default());
        let has_register = match id {
            Ok(id) if scanned < LOOSE_SCAN_MAX => engine.get(&register_key(&id))?.is_some(),
            _ => false,
        };
        if !has_register {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks the journals of a directory, then opens its engine.
pub fn open_engine(engine_options: &EngineOptions) -> Result<Engine, StoreOpenError> {
    let dir = &engine_options.dir;
    fs::create_dir_all(dir).map_err(|source| StoreOpenError::Dir { dir: dir.clone(), source })?;
    let engine_error = |error: fjall::Error| match error {
        fjall::Error::Locked => StoreOpenError::Locked { dir: dir.clone() },
        error if table_check::is_corruption(&error) => {
            StoreOpenError::Corrupt { dir: dir.clone(), reason: error.to_string() }
        }
        error => StoreOpenError::Engine { dir: dir.clone(), reason: error.to_string() },
    };
    let unusable = |source| StoreOpenError::Dir { dir: dir.clone(), source };
    {
        // Lock out other processes while checking and truncating. The engine takes the lock again
        // below.
        let _lock = lock(dir)?;
        journal_check::clear_incomplete_init(dir).map_err(unusable)?;
        journal_check::check(dir, engine_options.durable)?;
        table_check::check(dir)?;
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let open = || {
        Database::builder(dir)
            .cache_size(engine_options.cache_bytes)
            .max_journaling_size(JOURNAL_BYTES)
            .journal_compression(fjall::CompressionType::None)
            .max_cached_files(Some(open_tables_max(files)))
            .worker_threads(engine_options.worker_threads)
            .open()
    };
    let mut opened = open();
    for _ in 1..LOCK_ATTEMPTS {
        if !matches!(opened, Err(fjall::Error::Locked)) {
            break;
        }
        // A child process between fork and exec shares this process's open files, including the
        // lock above.
        thread::park_timeout(LOCK_RETRY_DELAY);
        opened = open();
    }
    let db = opened.map_err(engine_error)?;
    let objects = db
        .keyspace(engine_options.keyspace, || keyspace_options(engine_options.memtable_bytes))
        .map_err(engine_error)?;
    let engine = Engine {
        db,
        objects,
        sequence: Arc::clone(&engine_options.sequence),
        damage: Arc::new(TableDamage::new(dir)),
        before_batch: Mutex::default(),
        is_format_old: AtomicBool::new(false),
    };
    engine.sequence.load(&engine).map_err(|error| StoreOpenError::from_read(dir, &error))?;
    Ok(engine)
}

/// Returns the options of a new keyspace. An existing one retains those that it was created with.
pub fn keyspace_options(memtable_bytes: u64) -> KeyspaceCreateOptions {
    // A large table's whole filter or index exceeds a shard of the block cache, so each lookup would
    // read it again. Compactions therefore partition both. The small tables of flushes pin theirs.
    let after_compaction = || PartitioningPolicy::new([false, true]);
    KeyspaceCreateOptions::default()
        .max_memtable_size(memtable_bytes)
        .manual_journal_persist(true)
        .filter_block_partitioning_policy(after_compaction())
        .index_block_partitioning_policy(after_compaction())
        .filter_block_pinning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::all(true))
}

/// Takes the engine's lock until the returned file is dropped.
fn lock(dir: &Path) -> Result<LockedFile, StoreOpenError> {
    let unusable = |source| StoreOpenError::Dir { dir: dir.to_owned(), source };
    let path = dir.join("lock");
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
    let file = file.map_err(unusable)?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => return Ok(LockedFile(file)),
            // A process that was just stopped may still be closing its files.
            Err(TryLockError::WouldBlock) => thread::park_timeout(LOCK_RETRY_DELAY),
            Err(TryLockError::Error(error)) => return Err(unusable(error)),
        }
    }
    Err(StoreOpenError::Locked { dir: dir.to_owned() })
}

/// Checks that the disk accepts writes again, before the still readable database is closed: writes,
/// syncs and removes a file. `needed` more bytes must be free.
pub fn probe(options: &StoreOptions, needed: u64) -> Result<(), String> {
    if let Some(faults) = &options.faults {
        faults(FaultPoint::Reopen).map_err(|error| error.to_string())?;
    }
    let path = options.dir.join("probe");
    let written = write_durably(&path, &vec![1; PROBE_BYTES]).and_then(|()| sync_dir(&options.dir));
    let removed = match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    written.and(removed).map_err(|error| error.to_string())?;
    let free = rustix::fs::statvfs(&options.dir).map_err(|error| error.to_string())?;
    let free = free.f_bavail.saturating_mul(free.f_frsize);
    if free < needed {
        return Err(format!(
            "{free} bytes are free, and recovery needs {needed}; free some disk space"
        ));
    }
    Ok(())
}

/// Reopens the database after a failed write; see [`renew`].
pub fn reopen(options: &StoreOptions) -> Result<(Engine, RecoveredState), String> {
    renew(&engine_options(options))?;
    let (engine, opened) = open(options).map_err(|error| error.to_string())?;
    let mut probe = engine.db.batch();
    probe.remove(&engine.objects, format::KEY_NOTHING);
    let done = probe.durability(Some(PersistMode::SyncAll)).commit();
    done.map_err(|error| error.to_string())?;
    Ok((engine, opened))
}

/// Makes everything that is visible in a database durable again. The database must not be open.
///
/// After a failed fsync, the OS may mark pages as clean that are not on disk, so the journal can be
/// neither trusted nor appended to (Rebello et al., "Can Applications Recover from fsync
/// Failures?", ATC 2020). Its contents are flushed to tables, and a new journal replaces it.
pub fn renew(engine_options: &EngineOptions) -> Result<(), String> {
    let engine = open_engine(engine_options).map_err(|error| error.to_string())?;
    engine.objects.rotate_memtable().map_err(|error| error.to_string())?;
    engine.wait_flushed(0)?;
    drop(engine);
    replace_journals(&engine_options.dir).map_err(|error| error.to_string())
}

/// Replaces all journals with an empty one. One must exist at all times, or the engine would
/// restart its sequence numbers.
fn replace_journals(dir: &Path) -> io::Result<()> {
    let old_journals = journal_check::journals(dir)?;
    let newest = old_journals.last().map_or(0, |(number, _)| *number);
    write_durably(&dir.join(format!("{}.jnl", newest.saturating_add(1))), &[])?;
    sync_dir(dir)?;
    for (_, path) in old_journals {
        fs::remove_file(path)?;
    }
    sync_dir(dir)
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Checks the format. An older one is raised by the first write, so that after a start that fails the
/// older release still opens the directory.
fn check_format(engine: &Engine, dir: &Path) -> Result<(), StoreOpenError> {
    let failed = |error: fjall::Error| StoreOpenError::Engine {
        dir: dir.to_owned(),
        reason: error.to_string(),
    };
    let found = engine.get(KEY_FORMAT).map_err(|error| StoreOpenError::from_read(dir, &error))?;
    let mut batch = engine.db.batch();
    match found.as_deref() {
        Some([FORMAT | FORMAT_INLINE]) => return Ok(()),
        // Objects of format 1 have no registers.
        Some([FORMAT_MIN]) => batch.insert(&engine.objects, KEY_LOOSE, []),
        Some([FORMAT_MIN..FORMAT]) => {
            engine.is_format_old.store(true, Relaxed);
            return Ok(());
        }
        Some(other) => {
            return Err(StoreOpenError::Format {
                dir: dir.to_owned(),
                found: other.first().copied().unwrap_or_default(),
                expected: FORMAT_INLINE,
            });
        }
        None => {}
    }
    batch.insert(&engine.objects, KEY_FORMAT, [FORMAT]);
    batch.durability(Some(PersistMode::SyncAll)).commit().map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_cache_memory_goes_to_the_register_cache_which_no_scan_fills() {
        let options = StoreOptions { extra_cache_bytes: 1 << 30, ..StoreOptions::new("") };
        assert_eq!(engine_options(&options).cache_bytes, 16 << 20);
        assert_eq!(options.register_cache_bytes(), (1 << 30) + (16 << 20));
    }
}
