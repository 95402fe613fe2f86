//! Revocations: the handle of their actor, and the request that adds one.

use std::time::Duration;

use tokio::sync::watch;

use crate::{NodeService, ServiceCall, ServiceError};
use nomad_actors::revocations::{
    RevocationPeers, RevocationReceipt, RevocationsActor, RevocationsArgs, RevocationsMsg,
};
use nomad_core::revocation::Revoked;
use nomad_ports::RevocationList;
use nomad_runtime::{Address, supervisor::ChildSpec, worker};

/// How long a request waits for a node that has just started to learn the revocations.
const CURRENT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct RevocationsHandle {
    pub actor: Address<RevocationsMsg>,
    list: RevocationList,
    is_current: watch::Receiver<bool>,
}

impl RevocationsHandle {
    /// Creates the actor. Returns its handle, and its spec for `supervisor`.
    pub fn new(supervisor: &str, peers: RevocationPeers, is_enabled: bool) -> (Self, ChildSpec) {
        let (system, list) = (peers.system.clone(), peers.store.subscribe());
        let (sender, is_current) = watch::channel(false);
        let args = RevocationsArgs { peers, is_enabled, is_current: sender };
        let (actor, spec) = worker::<RevocationsActor>(&system, "revocations", supervisor, args);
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

impl ServiceCall {
    /// Revokes the credentials that a name has been issued until now.
    ///
    /// # Errors
    /// Fails unless a majority of this node's group has stored the revocation.
    pub async fn revoke(&mut self, revoked: Revoked) -> Result<RevocationReceipt, ServiceError> {
        self.authorize(|access| access.check_admin())?;
        self.service.await_group(self.cx).await?;
        let make = |reply| RevocationsMsg::Revoke { revoked, reply };
        let asked = self.service.revocations.actor.ask(self.from, self.cx, make).await;
        Ok(asked.map_err(ServiceError::of_change)??)
    }
}
