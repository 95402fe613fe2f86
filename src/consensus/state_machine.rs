//! Openraft's state machine: the group table, held in memory and rebuilt from the last snapshot and
//! the log.

use std::{io::Cursor, sync::Arc};

use openraft::{
    AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageIOError,
    storage::RaftStateMachine,
};
use tokio::sync::watch;

use super::{
    codec::{self, DISK},
    store::{KEY_SNAPSHOT, PersistedSnapshot, StoreHandle},
    types::{
        RaftEntry, RaftLogId, RaftRecord, SnapshotMeta, StorageError, StoredMembership, Types,
    },
};
use nomad_core::group::released::ReleasedTable;
use nomad_core::group::table::{Applied, GroupTable};

/// State after the last applied entry.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedState {
    pub table: Option<Arc<GroupTable>>,
    pub applied: Option<RaftLogId>,
    /// The committed Raft membership.
    pub membership: StoredMembership,
}

/// State machine of one group. Publishes its state on a watch channel.
#[derive(Debug)]
pub struct TableStateMachine {
    handle: StoreHandle,
    state: AppliedState,
    published: watch::Sender<AppliedState>,
}

/// Encodes a table as snapshot data.
pub fn encode_table(table: Option<&GroupTable>) -> Result<Vec<u8>, String> {
    codec::encode(DISK, &table)
}

/// Decodes snapshot data.
pub fn decode_table(bytes: &[u8]) -> Result<Option<GroupTable>, String> {
    codec::decode_persisted(bytes).or_else(|why| {
        let released = codec::decode::<Option<ReleasedTable>>(DISK, bytes).map_err(|_| why)?;
        Ok(released.map(Into::into))
    })
}

fn decode_state(meta: &SnapshotMeta, bytes: &[u8]) -> Result<AppliedState, String> {
    Ok(AppliedState {
        table: decode_table(bytes)?.map(Arc::new),
        applied: meta.last_log_id,
        membership: meta.last_membership.clone(),
    })
}

impl TableStateMachine {
    /// Restores the persisted snapshot, if any. Fails if it is corrupt.
    pub fn new(
        handle: StoreHandle,
        published: watch::Sender<AppliedState>,
    ) -> Result<Self, String> {
        let snapshot = handle.read(|persisted| persisted.snapshot.clone());
        let state = match snapshot {
            Some(PersistedSnapshot { meta, data }) => decode_state(&meta, &data)
                .map_err(|why| format!("the snapshot is corrupt: {why}"))?,
            None => AppliedState::default(),
        };
        published.send_replace(state.clone());
        Ok(Self { handle, state, published })
    }

    /// Applies all entries known locally to be committed, without starting openraft.
    pub fn replay_committed(mut self) -> AppliedState {
        let applied = self.state.applied.map(|applied| applied.index);
        let entries: Vec<_> = self.handle.read(|persisted| {
            let committed = persisted.committed.map(|committed| committed.index);
            let is_next = |index: u64| Some(index) > applied && Some(index) <= committed;
            let entries = persisted.log.values().map(|(entry, _)| entry);
            entries.filter(|entry| is_next(entry.log_id.index)).cloned().collect()
        });
        for entry in entries {
            self.apply_one(entry);
        }
        self.state
    }

    fn apply_one(&mut self, entry: RaftEntry) -> Applied {
        self.state.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Applied::Unchanged,
            EntryPayload::Membership(membership) => {
                self.state.membership = StoredMembership::new(Some(entry.log_id), membership);
                Applied::Unchanged
            }
            EntryPayload::Normal(RaftRecord::Found(table)) => match self.state.table {
                Some(_) => Applied::Unchanged,
                None => {
                    self.state.table = Some(table);
                    Applied::Done
                }
            },
            EntryPayload::Normal(RaftRecord::Command(command)) => match &mut self.state.table {
                Some(table) => Arc::make_mut(table).apply(&command),
                // Not expected: every log starts with the founding record.
                None => Applied::Unchanged,
            },
        }
    }
}

impl RaftStateMachine<Types> for TableStateMachine {
    type SnapshotBuilder = TableSnapshotBuilder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<RaftLogId>, StoredMembership), StorageError> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let applied = entries.into_iter().map(|entry| self.apply_one(entry)).collect();
        self.published.send_replace(self.state.clone());
        Ok(applied)
    }

    async fn get_snapshot_builder(&mut self) -> TableSnapshotBuilder {
        TableSnapshotBuilder { handle: self.handle.clone(), state: self.state.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let failed = |reason: String| {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::error(reason))
        };
        let data = snapshot.into_inner();
        let state = decode_state(meta, &data).map_err(failed)?;
        let stored = PersistedSnapshot { meta: meta.clone(), data: Arc::new(data) };
        persist_snapshot(&self.handle, stored).await.map_err(failed)?;
        self.state = state;
        self.published.send_replace(self.state.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        let persisted = self.handle.read(|persisted| persisted.snapshot.clone());
        Ok(persisted.map(|PersistedSnapshot { meta, data }| Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(data.to_vec())),
        }))
    }
}

/// Builds a snapshot of the state captured at its creation.
#[derive(Debug)]
pub struct TableSnapshotBuilder {
    handle: StoreHandle,
    state: AppliedState,
}

impl RaftSnapshotBuilder<Types> for TableSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        let AppliedState { table, applied, membership } = self.state.clone();
        // The table is a function of the log, so the last log id identifies the snapshot.
        let snapshot_id = applied.map_or_else(|| "empty".to_owned(), |applied| applied.to_string());
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership, snapshot_id };
        let failed = |reason: String| {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::error(reason))
        };
        let data = encode_table(table.as_deref()).map_err(failed)?;
        let persisted = PersistedSnapshot { meta: meta.clone(), data: Arc::new(data.clone()) };
        persist_snapshot(&self.handle, persisted).await.map_err(failed)?;
        Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(data)) })
    }
}

/// Persists a snapshot unless a later one exists: a received snapshot can overtake one being built.
async fn persist_snapshot(handle: &StoreHandle, snapshot: PersistedSnapshot) -> Result<(), String> {
    let log = handle.write(|log, changes| {
        let held = log.snapshot.as_ref().map(|held| held.meta.last_log_id);
        if held.is_none_or(|held| held <= snapshot.meta.last_log_id) {
            changes.put(KEY_SNAPSHOT, &snapshot)?;
            log.snapshot = Some(snapshot);
        }
        Ok(())
    });
    log.await
}
