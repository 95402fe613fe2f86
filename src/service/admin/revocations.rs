//! Revocations: the handle of their actor, and the requests that add some.

use std::{sync::Arc, time::Duration};

use tokio::sync::watch;

use crate::{AdminCall, NodeService, ServiceError};
use nomad_actors::{
    handles::peer_client::PeerClient,
    messages::revocations::RevocationsMsg,
    replicated_set::SetActor,
    revocations::{RevocationHost, RevocationStore},
};
use nomad_core::{
    model::time::UnixMs,
    replicated_set::Receipt,
    revocation::{Revocation, RevocationError, Revoked},
};
use nomad_ports::RevocationList;
use nomad_runtime::{Address, supervisor::ChildSpec, worker};

/// How long a request waits for a node that has just started to learn the revocations.
const CURRENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevocationReceipt {
    /// Credentials that were issued until then are refused.
    pub at: UnixMs,
    /// The members of this node's group that have it on disk: a majority.
    pub nodes: u32,
    pub members: u32,
}

#[derive(Clone)]
pub struct RevocationsHandle {
    pub actor: Address<RevocationsMsg>,
    list: RevocationList,
    is_current: watch::Receiver<bool>,
}

impl RevocationsHandle {
    /// Creates the actor. Returns its handle, and its spec for `supervisor`.
    pub fn new(
        supervisor: &str,
        client: PeerClient,
        store: Arc<RevocationStore>,
        is_enabled: bool,
    ) -> (Self, ChildSpec) {
        let (system, list) = (client.system.clone(), store.list.subscribe());
        let (sender, is_current) = watch::channel(false);
        let host = RevocationHost { client, store, is_enabled, is_current: sender };
        let (actor, spec) =
            worker::<SetActor<RevocationHost>>(&system, "revocations", supervisor, host);
        (Self { actor, list, is_current }, spec)
    }
}

impl NodeService {
    pub fn revocations(&self) -> RevocationList {
        self.revocations.list.clone()
    }

    /// Returns whether this node has learned the revocations since its start.
    pub fn has_revocations(&self) -> bool {
        *self.revocations.is_current.borrow()
    }

    /// Like [`has_revocations`](Self::has_revocations), but waits for them briefly.
    pub async fn await_revocations(&self) -> bool {
        let mut is_current = self.revocations.is_current.clone();
        let waited = tokio::time::timeout(CURRENT_TIMEOUT, is_current.wait_for(|it| *it)).await;
        waited.is_ok_and(|changed| changed.is_ok())
    }
}

impl AdminCall<'_> {
    /// Revokes the credentials that a name has been issued until now.
    ///
    /// # Errors
    /// Fails unless a majority of this node's group has stored the revocation.
    pub async fn revoke(&mut self, revoked: Revoked) -> Result<RevocationReceipt, ServiceError> {
        self.call.authorize(|access| access.check_admin())?;
        self.call.service.await_group(self.call.cx).await?;
        let at = self.call.service.system.clock.wall();
        self.call.service.revocations.list.borrow().check_new(&revoked)?;
        let Receipt { nodes, members } = self.store_revocations(vec![(revoked, at)]).await?;
        Ok(RevocationReceipt { at, nodes, members })
    }

    /// Adds a snapshot's revocations with their own times, so that credentials issued since stay valid.
    ///
    /// # Errors
    /// Fails unless a majority of this node's group has stored them.
    pub async fn restore_revocations(
        &mut self,
        entries: Vec<Revocation>,
    ) -> Result<(), ServiceError> {
        self.call.authorize(|access| access.check_admin())?;
        self.call.service.await_group(self.call.cx).await?;
        let now = self.call.service.system.clock.wall();
        self.call.service.revocations.list.borrow().check_restored(&entries, now)?;
        self.store_revocations(entries).await.map(drop)
    }

    async fn store_revocations(
        &mut self,
        entries: Vec<Revocation>,
    ) -> Result<Receipt, ServiceError> {
        let make = |reply| RevocationsMsg::Synchronize { entries, reply };
        let asked =
            self.call.service.revocations.actor.ask(self.call.from, self.call.cx, make).await;
        let receipt @ Receipt { nodes, members } = asked.map_err(ServiceError::of_change)?;
        match receipt.is_majority() {
            true => Ok(receipt),
            false => Err(RevocationError::Unconfirmed { nodes, members }.into()),
        }
    }
}
