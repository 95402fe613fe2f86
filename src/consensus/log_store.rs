//! Openraft's log and vote storage, backed by the Raft store.

use std::{fmt::Debug, io, ops::RangeBounds};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use super::{
    store::{KEY_COMMITTED, KEY_PURGED, KEY_VOTE, LogWaiter, StoreHandle},
    types::{RaftEntry, RaftLogId, RaftVote, Types},
};

/// Size limit for the entries of one message. The first entry is sent regardless.
pub const ENTRIES_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Clone)]
pub struct LogStore {
    handle: StoreHandle,
}

impl LogStore {
    pub fn new(handle: StoreHandle) -> Self {
        Self { handle }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self.handle.read(|persisted| {
            let range = (range.start_bound().cloned(), range.end_bound().cloned());
            persisted.log.range(range).map(|(_, (entry, _))| entry.clone()).collect()
        });
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.handle.read(|persisted| persisted.vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self.handle.read(|persisted| {
            let mut bytes = 0;
            let fits = |(_, (_, len)): &(&u64, &(RaftEntry, usize))| {
                let is_first = bytes == 0;
                bytes += len;
                is_first || bytes <= ENTRIES_BYTES_MAX
            };
            let entries = persisted.log.range(start..end).take_while(fits);
            entries.map(|(_, (entry, _))| entry.clone()).collect()
        });
        Ok(entries)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(self.handle.read(|persisted| LogState {
            last_purged_log_id: persisted.purged,
            last_log_id: persisted.last_log_id(),
        }))
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let saved = self.handle.write(|persisted, changes| {
            persisted.vote = Some(*vote);
            changes.put(KEY_VOTE, vote)
        });
        saved.await.map_err(io::Error::other)
    }

    /// Durable, so that a restarted node publishes at least the state it had already published.
    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        let saved = self.handle.write(|persisted, changes| {
            persisted.committed = committed;
            changes.put(KEY_COMMITTED, &committed)
        });
        saved.await.map_err(io::Error::other)
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.handle.read(|persisted| persisted.committed))
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let submitted = self.handle.submit(
            |persisted, changes| {
                for entry in entries {
                    let len = changes.entry(&entry)?;
                    persisted.log.insert(entry.log_id.index, (entry, len));
                }
                Ok(())
            },
            LogWaiter::Flushed(done),
        );
        submitted.map_err(io::Error::other)
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let since = last.map_or(0, |last| last.index + 1);
        let truncated = self.handle.write(|persisted, changes| {
            if let Some(committed) = persisted.committed.filter(|upto| since <= upto.index) {
                // Never truncate committed entries, whatever the cause.
                return Err(format!(
                    "cannot truncate from entry {since}: {committed} is committed"
                ));
            }
            let cut = persisted.log.split_off(&since);
            cut.into_keys().for_each(|index| changes.remove_entry(index));
            Ok(())
        });
        truncated.await.map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        let purged = self.handle.write(|persisted, changes| {
            let left = persisted.log.split_off(&upto.index.saturating_add(1));
            let cut = std::mem::replace(&mut persisted.log, left);
            cut.into_keys().for_each(|index| changes.remove_entry(index));
            persisted.purged = persisted.purged.max(Some(upto));
            changes.put(KEY_PURGED, &upto)
        });
        purged.await.map_err(io::Error::other)
    }
}
