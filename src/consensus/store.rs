//! Durable Raft state: reads come from memory, writes go to a database. Pending writes are
//! group-committed with one fsync.
//!
//! | key | value |
//! |---|---|
//! | `01 name` | metadata, such as `format`, `node`, `vote`, `committed`, `purged`, `snapshot` |
//! | `02 index` (big-endian) | a log entry |
//!
//! The group binding, the credentials and the batch sequence number are metadata too. Switching
//! group or incarnation replaces the group's state in one batch, so old and new never mix, and
//! invalidates earlier write handles.
//!
//! Writes run on a blocking thread, so no runtime worker waits for the disk. Under paused time that
//! also stops the clock from advancing.

use std::{collections::BTreeMap, mem, sync::Arc};

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tracing::error;

use super::{
    codec::{self, DISK},
    database::Database,
    options::{LogOpenError, RaftOptions},
    records::{EntryRecord, MetaRecord, Payload},
    types::{RaftEntry, RaftLogId, RaftVote, SnapshotMeta, Types},
};
use crate::{state_machine::decode_table, types::RaftRecord};
use nomad_core::group::table::TableCommand;
use nomad_core::{
    group::{credentials::GroupCredentials, table::GroupIncarnation},
    model::node_id::NodeId,
};
use nomad_storage::FaultInjector;

const KEY_FORMAT: &[u8] = b"\x01format";
const KEY_NODE: &[u8] = b"\x01node";
const KEY_BINDING: &[u8] = b"\x01bond";
const KEY_CREDENTIALS: &[u8] = b"\x01deed";
pub const KEY_VOTE: &[u8] = b"\x01vote";
pub const KEY_COMMITTED: &[u8] = b"\x01committed";
pub const KEY_PURGED: &[u8] = b"\x01purged";
pub const KEY_SNAPSHOT: &[u8] = b"\x01snapshot";
const TAG_ENTRY: u8 = 2;

/// A snapshot's metadata and encoded table.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct PersistedSnapshot {
    pub meta: MetaRecord,
    pub data: Arc<Vec<u8>>,
}

/// In-memory copy of the persisted state; ahead of the disk by the writes in flight.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PersistedLog {
    pub binding: Option<GroupIncarnation>,
    /// `None` for a group founded by an earlier version.
    pub credentials: Option<Arc<GroupCredentials>>,
    pub vote: Option<RaftVote>,
    pub committed: Option<RaftLogId>,
    pub purged: Option<RaftLogId>,
    /// Entries with their encoded sizes in bytes. Indices are contiguous.
    pub log: BTreeMap<u64, (RaftEntry, usize)>,
    pub snapshot: Option<PersistedSnapshot>,
}

impl PersistedLog {
    pub fn last_log_id(&self) -> Option<RaftLogId> {
        self.log.last_key_value().map(|(_, (entry, _))| entry.log_id).or(self.purged)
    }
}

/// Key-value changes of one write; `None` removes the key.
#[derive(Debug, Default)]
pub struct Changes(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Changes {
    /// Adds a put and returns the value's encoded size in bytes.
    pub fn put(&mut self, key: &[u8], value: &impl serde::Serialize) -> Result<usize, String> {
        let bytes = codec::encode(DISK, value)?;
        let len = bytes.len();
        self.0.push((key.to_vec(), Some(bytes)));
        Ok(len)
    }

    /// Adds a log entry and returns its encoded size in bytes.
    pub fn entry(&mut self, entry: &RaftEntry) -> Result<usize, String> {
        self.put(&entry_key(entry.log_id.index), &EntryRecord::from(entry.clone()))
    }

    pub fn remove_entry(&mut self, index: u64) {
        self.0.push((entry_key(index), None));
    }
}

fn entry_key(index: u64) -> Vec<u8> {
    [&[TAG_ENTRY][..], &index.to_be_bytes()].concat()
}

/// Completion callback of a write.
pub enum LogWaiter {
    Channel(oneshot::Sender<Result<(), String>>),
    Flushed(IOFlushed<Types>),
}

struct Job {
    changes: Changes,
    done: LogWaiter,
}

struct Shared {
    /// `None` after close.
    database: Option<Arc<Database>>,
    persisted: PersistedLog,
    /// Only handles of this generation may write.
    generation: u64,
    queue: Vec<Job>,
    draining: bool,
    failed: Option<String>,
}

pub struct RaftStore {
    faults: Option<FaultInjector>,
    shared: Mutex<Shared>,
}

impl std::fmt::Debug for RaftStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RaftStore")
    }
}

/// Write access for one group; invalidated when the next handle is issued.
#[derive(Debug, Clone)]
pub struct StoreHandle {
    store: Arc<RaftStore>,
    generation: u64,
}

impl RaftStore {
    /// Opens the store. With `after_failure`, first makes all existing data durable again.
    pub async fn open(
        options: &RaftOptions,
        after_failure: bool,
    ) -> Result<Arc<Self>, LogOpenError> {
        let owned = options.clone();
        let opened =
            nomad_ports::spawn_blocking(move || Self::open_now(&owned, after_failure)).await;
        opened.unwrap_or_else(|error| {
            Err(LogOpenError::Unusable { dir: options.dir.clone(), reason: error.to_string() })
        })
    }

    fn open_now(options: &RaftOptions, after_failure: bool) -> Result<Arc<Self>, LogOpenError> {
        let database = Database::open(options, after_failure)?;
        let persisted = load(&database, options)?;
        let shared = Shared {
            database: Some(Arc::new(database)),
            persisted,
            generation: 0,
            queue: Vec::new(),
            draining: false,
            failed: None,
        };
        Ok(Arc::new(Self { faults: options.faults.clone(), shared: Mutex::new(shared) }))
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    pub fn read<T>(&self, read: impl FnOnce(&PersistedLog) -> T) -> T {
        read(&self.lock().persisted)
    }

    /// Returns the error that has stopped all writes, if any.
    pub fn failure(&self) -> Option<String> {
        self.lock().failed.clone()
    }

    /// Issues a new write handle and invalidates all earlier ones.
    pub fn handle(self: &Arc<Self>) -> StoreHandle {
        let mut shared = self.lock();
        shared.generation += 1;
        StoreHandle { store: Arc::clone(self), generation: shared.generation }
    }

    /// Atomically replaces the persisted state with a group's initial state, or with nothing.
    /// Invalidates earlier handles.
    ///
    /// # Errors
    /// On a disk error, the reopened store holds either the old or the new state.
    pub async fn replace(
        self: &Arc<Self>,
        binding: Option<&GroupIncarnation>,
        credentials: Option<GroupCredentials>,
        entries: &[RaftEntry],
    ) -> Result<(), String> {
        let handle = self.handle();
        handle
            .write(|persisted, changes| {
                let old = mem::take(persisted);
                old.log.keys().for_each(|&index| changes.remove_entry(index));
                for key in [
                    KEY_BINDING,
                    KEY_CREDENTIALS,
                    KEY_VOTE,
                    KEY_COMMITTED,
                    KEY_PURGED,
                    KEY_SNAPSHOT,
                ] {
                    changes.0.push((key.to_vec(), None));
                }
                if let Some(binding) = binding {
                    changes.put(KEY_BINDING, binding)?;
                    persisted.binding = Some(binding.clone());
                }
                if let Some(credentials) = credentials {
                    changes.put(KEY_CREDENTIALS, &credentials)?;
                    persisted.credentials = Some(Arc::new(credentials));
                }
                for entry in entries {
                    let len = changes.entry(entry)?;
                    persisted.log.insert(entry.log_id.index, (entry.clone(), len));
                }
                Ok(())
            })
            .await
    }

    /// Flushes pending writes and closes the database.
    pub async fn close(self: &Arc<Self>) {
        let handle = self.handle();
        let _ = handle.write(|_, _| Ok(())).await;
        let database = self.lock().database.take();
        let _ = nomad_ports::spawn_blocking(move || drop(database)).await;
    }

    /// Commits batches until the queue is empty. At most one call runs at a time, on a blocking
    /// thread.
    fn drain(&self) {
        loop {
            let (jobs, database) = {
                let mut shared = self.lock();
                if shared.queue.is_empty() {
                    shared.draining = false;
                    return;
                }
                (mem::take(&mut shared.queue), shared.database.clone())
            };
            let (mut batch, mut waiting) = (BTreeMap::new(), Vec::new());
            for Job { changes, done } in jobs {
                // All items of a batch share one sequence number, so each key may appear only once.
                batch.extend(changes.0);
                waiting.push(done);
            }
            let failed = self.lock().failed.clone();
            let result = match (failed, database) {
                (Some(reason), _) => Err(reason),
                (None, None) => Err("the log is closed".into()),
                (None, Some(database)) => database.commit(batch, self.faults.as_ref()),
            };
            if let Err(reason) = &result {
                self.fail(reason);
            }
            waiting.into_iter().for_each(|done| done.complete(&result));
        }
    }

    fn fail(&self, reason: &str) {
        let mut shared = self.lock();
        if shared.failed.is_none() && shared.database.is_some() {
            error!(%reason, "the group's log is no longer writable");
            shared.failed = Some(reason.to_owned());
        }
    }
}

impl LogWaiter {
    fn complete(self, result: &Result<(), String>) {
        match self {
            Self::Channel(sender) => drop(sender.send(result.clone())),
            Self::Flushed(flushed) => {
                flushed.io_completed(result.clone().map_err(std::io::Error::other));
            }
        }
    }
}

impl StoreHandle {
    pub fn read<T>(&self, read: impl FnOnce(&PersistedLog) -> T) -> T {
        self.store.read(read)
    }

    /// Applies a change and waits until it is durable.
    pub async fn write<T>(
        &self,
        change: impl FnOnce(&mut PersistedLog, &mut Changes) -> Result<T, String>,
    ) -> Result<(), String> {
        let (sender, receiver) = oneshot::channel();
        self.submit(change, LogWaiter::Channel(sender))?;
        receiver.await.unwrap_or_else(|_| Err("the runtime has stopped".into()))
    }

    /// Applies a change and returns immediately; `done` completes once it is durable.
    ///
    /// # Errors
    /// On error nothing is written and `done` is not completed.
    pub fn submit<T>(
        &self,
        change: impl FnOnce(&mut PersistedLog, &mut Changes) -> Result<T, String>,
        done: LogWaiter,
    ) -> Result<(), String> {
        let mut shared = self.store.lock();
        if shared.generation != self.generation {
            return Err("stale handle: the log was replaced".into());
        }
        if let Some(reason) = &shared.failed {
            return Err(reason.clone());
        }
        let mut changes = Changes::default();
        change(&mut shared.persisted, &mut changes)?;
        // The queue stays short: openraft awaits each write but an append, and an append's sender awaits its flush.
        shared.queue.push(Job { changes, done });
        if !mem::replace(&mut shared.draining, true) {
            let store = Arc::clone(&self.store);
            nomad_ports::spawn_blocking(move || store.drain());
        }
        Ok(())
    }
}

/// Loads all persisted state, or initializes an empty database.
fn load(database: &Database, options: &RaftOptions) -> Result<PersistedLog, LogOpenError> {
    let dir = &options.dir;
    let damaged = |what: String| LogOpenError::Damaged { dir: dir.clone(), what };
    let mut records = database.records().map_err(damaged)?;
    if records.is_empty() {
        return prepare(database, options).map(|()| PersistedLog::default());
    }
    match records.remove(KEY_FORMAT).as_deref() {
        Some([DISK]) => {}
        Some([found, ..]) => {
            return Err(LogOpenError::Format { dir: dir.clone(), found: *found, expected: DISK });
        }
        _ => return Err(damaged("the format record is missing".into())),
    }
    let mut loader = Loader { records };
    match loader.take_metadata::<NodeId>(KEY_NODE).map_err(damaged)? {
        Some(node) if node == options.node => loader.load().map_err(damaged),
        Some(owner) => {
            Err(LogOpenError::WrongOwner { dir: dir.clone(), owner, node: options.node })
        }
        None => Err(damaged("the owner record is missing".into())),
    }
}

fn prepare(database: &Database, options: &RaftOptions) -> Result<(), LogOpenError> {
    let unusable = |reason| LogOpenError::Unusable { dir: options.dir.clone(), reason };
    let node = codec::encode(DISK, &options.node).map_err(unusable)?;
    database.initialize([(KEY_FORMAT, vec![DISK]), (KEY_NODE, node)]).map_err(unusable)
}

struct Loader {
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Loader {
    fn load(mut self) -> Result<PersistedLog, String> {
        let mut persisted = PersistedLog {
            binding: self.take_metadata(KEY_BINDING)?,
            credentials: self.take_metadata(KEY_CREDENTIALS)?.map(Arc::new),
            vote: self.take_metadata(KEY_VOTE)?,
            committed: self.take_metadata::<Option<RaftLogId>>(KEY_COMMITTED)?.flatten(),
            purged: self.take_metadata(KEY_PURGED)?,
            log: BTreeMap::new(),
            snapshot: self.take_metadata(KEY_SNAPSHOT)?,
        };
        if let Some(snapshot) = &persisted.snapshot {
            decode_table(&snapshot.data)
                .and(SnapshotMeta::try_from(snapshot.meta.clone()))
                .map_err(|why| format!("the snapshot is corrupt: {why}"))?;
        }
        let first = persisted.purged.map_or(0, |purged| purged.index.saturating_add(1));
        for (next, (key, value)) in (first..).zip(&self.records) {
            let index = match key.split_first() {
                Some((&TAG_ENTRY, index)) => index.try_into().ok().map(u64::from_be_bytes),
                _ => None,
            };
            let index = index.ok_or_else(|| format!("unexpected record {key:02x?}"))?;
            if index != next {
                return Err(format!("entry {next} of the log is missing"));
            }
            let entry = codec::decode_persisted(value)
                .or_else(|why| decode_released_force(value).ok_or(why))
                .and_then(RaftEntry::try_from)
                .map_err(|why| format!("entry {index} of the log is corrupt: {why}"))?;
            if entry.log_id.index != index {
                let found = entry.log_id.index;
                return Err(format!("entry {index} of the log has index {found}"));
            }
            persisted.log.insert(index, (entry, value.len()));
        }
        Ok(persisted)
    }

    fn take_metadata<T: serde::de::DeserializeOwned>(
        &mut self,
        key: &[u8],
    ) -> Result<Option<T>, String> {
        let Some(value) = self.records.remove(key) else { return Ok(None) };
        let name = key.get(1..).unwrap_or_default();
        codec::decode(DISK, &value).map(Some).map_err(|why| {
            format!("the record {} is corrupt: {why}", String::from_utf8_lossy(name))
        })
    }
}

/// Decodes a `Force` of release af6396f, which ends before the set of lost members and the leader.
fn decode_released_force(value: &[u8]) -> Option<EntryRecord> {
    let entry: EntryRecord = codec::decode(DISK, &[value, &[0; 1 + 32]].concat()).ok()?;
    let Payload::Normal(RaftRecord::Command(command)) = &entry.payload else { return None };
    matches!(command, TableCommand::Force { lost, .. } if lost.is_empty()).then_some(entry)
}

#[cfg(test)]
mod golden {
    use super::*;
    use nomad_doubles::golden::check_bytes;

    #[test]
    fn keys_match() {
        let entry = entry_key(258);
        let keys = [
            KEY_FORMAT,
            KEY_NODE,
            KEY_BINDING,
            KEY_CREDENTIALS,
            KEY_VOTE,
            KEY_COMMITTED,
            KEY_PURGED,
            KEY_SNAPSHOT,
            entry.as_slice(),
        ];
        check_bytes("raft-keys", DISK, keys);
    }
}
