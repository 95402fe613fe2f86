//! Openraft's state machine: the group table, held in memory and rebuilt from the last snapshot and
//! the log.

use std::{io, sync::Arc};

use futures::{Stream, TryStreamExt as _};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use super::{
    codec::{self, DISK},
    store::{KEY_SNAPSHOT, PersistedSnapshot, StoreHandle},
    types::{
        RaftEntry, RaftLogId, RaftRecord, RaftSnapshot, SnapshotMeta, StoredMembership, Types,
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
            Some(PersistedSnapshot { meta, data }) => SnapshotMeta::try_from(meta)
                .and_then(|meta| decode_state(&meta, &data))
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
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = TableSnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = self.apply_one(entry);
            responses.extend(responder.map(|responder| (responder, applied)));
        }
        // Published first, so that a proposer finds its entry in the table.
        self.published.send_replace(self.state.clone());
        responses.into_iter().for_each(|(responder, applied)| responder.send(applied));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> TableSnapshotBuilder {
        TableSnapshotBuilder { handle: self.handle.clone(), state: self.state.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Vec<u8>) -> io::Result<()> {
        let state = decode_state(meta, &data).map_err(io::Error::other)?;
        let stored = PersistedSnapshot { meta: meta.into(), data: Arc::new(data) };
        persist_snapshot(&self.handle, stored).await.map_err(io::Error::other)?;
        self.state = state;
        self.published.send_replace(self.state.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let persisted = self.handle.read(|persisted| persisted.snapshot.clone());
        let Some(PersistedSnapshot { meta, data }) = persisted else { return Ok(None) };
        let meta = meta.try_into().map_err(io::Error::other)?;
        Ok(Some(RaftSnapshot { meta, snapshot: data.to_vec() }))
    }
}

/// Builds a snapshot of the state captured at its creation.
#[derive(Debug)]
pub struct TableSnapshotBuilder {
    handle: StoreHandle,
    state: AppliedState,
}

impl RaftSnapshotBuilder<Types> for TableSnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let AppliedState { table, applied, membership } = self.state.clone();
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
        let data = encode_table(table.as_deref()).map_err(io::Error::other)?;
        let persisted = PersistedSnapshot { meta: (&meta).into(), data: Arc::new(data.clone()) };
        persist_snapshot(&self.handle, persisted).await.map_err(io::Error::other)?;
        Ok(RaftSnapshot { meta, snapshot: data })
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
