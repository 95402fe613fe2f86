//! The requests that read and add revocations.

use std::time::Duration;

use nomad_actors::messages::revocations::RevocationsMsg;
use nomad_core::{
    model::time::UnixMs,
    replicated_set::Receipt,
    revocation::{Revocation, RevocationError, Revoked},
};
use nomad_ports::RevocationList;

use crate::{AdminCall, NodeService, ServiceError};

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
