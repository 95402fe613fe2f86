//! The host of the `revocations` actor, which spreads revocations to all nodes of the network.

#[cfg(test)]
mod tests;

use std::{io, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;

use crate::{
    handles::peer_client::PeerClient,
    messages::revocations::{REQUEST_TIMEOUT, RevocationsMsg},
    replicated_set::SetHost,
};
use nomad_core::{
    replicated_set::{Peer, ReplicatedSet, SetOptions, SetPhase, SetStatus},
    revocation::{REVOCATION_OPTIONS, RevocationRequest, RevocationResponse, Revocations},
    state_machine::NoResponse,
};
use nomad_ports::RevocationSender;

/// Writes the list durably. It may block.
pub type WriteFn = Box<dyn Fn(&Revocations) -> io::Result<()> + Send + Sync>;

/// This node's list, in memory and on disk.
pub struct RevocationStore {
    pub list: RevocationSender,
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

    pub fn current(&self) -> Arc<Revocations> {
        Arc::clone(&self.list.borrow())
    }

    /// Writes the list, unless the disk has it. May block.
    pub fn flush(&self) -> io::Result<()> {
        let mut stored = self.stored.lock();
        let list = self.current();
        if *stored != list.digest() {
            (self.write)(&list)?;
            *stored = list.digest();
        }
        Ok(())
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct RevocationHost {
    pub client: PeerClient,
    pub store: Arc<RevocationStore>,
    /// Whether the node checks credentials. If not, it waits for no list.
    pub is_enabled: bool,
    /// Set once the list has been compared with those of other nodes.
    pub is_current: watch::Sender<bool>,
}

impl SetHost for RevocationHost {
    type Content = Revocations;

    fn client(&self) -> &PeerClient {
        &self.client
    }

    fn restore(&self) -> ReplicatedSet<Revocations> {
        let options = match self.is_enabled {
            true => REVOCATION_OPTIONS,
            false => {
                SetOptions { group_wait_us: Some(0), majority_wait_us: 0, ..REVOCATION_OPTIONS }
            }
        };
        ReplicatedSet::new(self.store.current(), None, options)
    }

    fn publish(&self, list: Arc<Revocations>, status: SetStatus) {
        if !Arc::ptr_eq(&list, &self.store.current()) {
            self.store.list.send_replace(list);
        }
        if status.phase == SetPhase::Current {
            self.is_current.send_replace(true);
        }
    }

    fn store(&self) -> BoxFuture<'static, Result<(), NoResponse>> {
        let store = Arc::clone(&self.store);
        let written = nomad_ports::spawn_blocking(move || store.flush()).map(|written| {
            let written = written.unwrap_or_else(|error| Err(error.into()));
            written.inspect_err(|error| warn!(%error, "cannot write the revocations"))
        });
        written.map(|written| written.map_err(|_| NoResponse)).boxed()
    }

    async fn ask(
        self,
        peer: Peer,
        request: RevocationRequest,
    ) -> Result<RevocationResponse, NoResponse> {
        match peer {
            Peer::Member(node) => {
                let asked =
                    self.client.ask_member::<RevocationsMsg>(node, &request, REQUEST_TIMEOUT);
                asked.await?.map_err(|_| NoResponse)
            }
            Peer::Group(group) => self.client.ask_group(&group, &request, REQUEST_TIMEOUT).await,
        }
    }
}

#[cfg(test)]
mod golden {
    use super::*;
    use crate::{messages::revocations::PeerResponse, rpc::codec};
    use nomad_doubles::golden::check_type;

    #[test]
    fn messages_match() {
        check_type("revocation-request", codec::ENCODING, |request: RevocationRequest| {
            codec::encode(codec::ENCODING, &request).unwrap()
        });
        check_type("revocation-response", codec::ENCODING, |response: PeerResponse| {
            codec::encode(codec::ENCODING, &response).unwrap()
        });
    }
}
