//! This node's list of revocations, in memory and on disk.

use std::{io, sync::Arc};

use parking_lot::Mutex;

use nomad_core::revocation::{Revocation, Revocations};
use nomad_ports::{RevocationList, RevocationSender};

/// Writes the list durably. It may block.
pub type WriteFn = Box<dyn Fn(&Revocations) -> io::Result<()> + Send + Sync>;

pub struct RevocationStore {
    list: RevocationSender,
    /// The digest of the list on disk. Locked during a write.
    stored: Mutex<u64>,
    write: WriteFn,
}

impl RevocationStore {
    /// Creates the store of a list that is on disk.
    pub fn new(list: RevocationSender, write: WriteFn) -> Arc<Self> {
        let stored = Mutex::new(list.borrow().digest());
        Arc::new(Self { list, stored, write })
    }

    pub fn subscribe(&self) -> RevocationList {
        self.list.subscribe()
    }

    pub fn current(&self) -> Arc<Revocations> {
        Arc::clone(&self.list.borrow())
    }

    /// Puts entries in force, and writes the list. Returns the entries that were new, and whether
    /// the list is on disk. If not, the next merge writes it again.
    pub async fn merge(
        self: &Arc<Self>,
        mut entries: Vec<Revocation>,
    ) -> (Vec<Revocation>, Result<(), String>) {
        self.list.send_if_modified(|list| {
            entries.retain(|(revoked, at)| !list.includes(revoked, *at));
            if !entries.is_empty() {
                entries = Arc::make_mut(list).merge(std::mem::take(&mut entries));
            }
            !entries.is_empty()
        });
        if self.stored.try_lock().is_some_and(|stored| *stored == self.current().digest()) {
            return (entries, Ok(()));
        }
        let store = Arc::clone(self);
        let written = nomad_ports::spawn_blocking(move || store.write()).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        (entries, written.map_err(|error| format!("cannot write the revocations: {error}")))
    }

    fn write(&self) -> io::Result<()> {
        let mut stored = self.stored.lock();
        let list = self.current();
        if *stored != list.digest() {
            (self.write)(&list)?;
            *stored = list.digest();
        }
        Ok(())
    }
}
