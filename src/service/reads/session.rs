//! The node's [`Session`], which all requests share.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::{Mutex, MutexGuard};

use nomad_core::{
    model::time::MonotonicUs,
    session::{RETENTION_US, Session},
};

#[derive(Default)]
pub(crate) struct SharedSession {
    session: Mutex<Session>,
    /// When the record of the last write expires. From then on, a fast read takes no lock.
    writes_until_us: AtomicU64,
    /// The same for the writes of transactions, which alone concern a live move.
    commits_until_us: AtomicU64,
}

impl SharedSession {
    pub fn lock(&self) -> MutexGuard<'_, Session> {
        self.session.lock()
    }

    /// Locks the session in order to record a write.
    pub fn lock_for_write(&self, now: MonotonicUs) -> MutexGuard<'_, Session> {
        self.writes_until_us.fetch_max(now.plus_us(RETENTION_US).0, SeqCst);
        self.lock()
    }

    /// Locks the session in order to record a transaction's write.
    pub fn lock_for_commit(&self, now: MonotonicUs) -> MutexGuard<'_, Session> {
        self.commits_until_us.fetch_max(now.plus_us(RETENTION_US).0, SeqCst);
        self.lock_for_write(now)
    }

    /// Locks the session if it has a recent write of a transaction.
    pub fn lock_if_committed(&self, now: MonotonicUs) -> Option<MutexGuard<'_, Session>> {
        (now.0 < self.commits_until_us.load(SeqCst)).then(|| self.lock())
    }

    /// Asks about the recent writes. Without any, the result is the default.
    pub fn ask_about_writes<T: Default>(
        &self,
        now: MonotonicUs,
        ask: impl FnOnce(&Session) -> T,
    ) -> T {
        if now.0 < self.writes_until_us.load(SeqCst) { ask(&self.lock()) } else { T::default() }
    }
}
