//! A move that also sets the object's expiry. The expiry belongs to the value's version, so this is
//! a conditional write of the same value.

use super::{DurabilityScope, ServiceCall, ServiceError, writes::WriteOutcome};
use nomad_core::{
    group::{RetrievalMode, StorageMode},
    model::{
        change::{Change, Condition, Content, WriteRefusal, Written},
        object::{ObjectId, Tier},
        position::Spot,
        time::Expiry,
    },
    register::error::ReplicationError,
};
use nomad_runtime::RequestContext;

/// Maximum attempts while other clients change the value.
const ATTEMPTS_MAX: usize = 4;

impl ServiceCall {
    /// Moves an object and replaces its expiry; `None` removes the position or the expiry. The
    /// errors are those of [`write`](Self::write).
    pub async fn move_with_expiry(
        &mut self,
        id: &ObjectId,
        spot: Option<Spot>,
        expires_at: Option<Expiry>,
    ) -> Result<Result<Written, WriteRefusal>, ServiceError> {
        self.set_object(id);
        self.check_expiring_move(id)?;
        let ended = Box::pin(self.move_and_expire(self.cx, id, spot, expires_at)).await?;
        Ok(self.record_write(id, ended))
    }

    pub(super) async fn move_and_expire(
        &self,
        cx: RequestContext,
        id: &ObjectId,
        spot: Option<Spot>,
        expires_at: Option<Expiry>,
    ) -> Result<(WriteOutcome, DurabilityScope), ServiceError> {
        // Only the register knows whether a resend was executed at another node.
        let is_resend = cx.trace.idempotency_key.is_some_and(|key| key.resend.is_some());
        for _ in 0..ATTEMPTS_MAX {
            // Mode fast could write a lagging replica's value back. But a fast write of this node
            // that is not replicated yet exists only in its outbox.
            let (read_mode, mode) = match self.service.reads.store.outbox_entry(id)? {
                Some(_) if !is_resend => (RetrievalMode::Fast, StorageMode::Fast),
                _ => (RetrievalMode::Safe, StorageMode::Safe),
            };
            let ((object, provenance), scope) =
                self.fetch(Tier::Group, id, Some(read_mode)).await?;
            let Some(object) = object else {
                return Ok(((Err(WriteRefusal::Missing), provenance), scope));
            };
            let (value, content_type) = (object.value, object.content_type);
            let content = Content {
                value,
                creation_time: None,
                expires_at,
                content_type,
                spot: spot.clone(),
            };
            let change = Change::Write { content, condition: Condition::Version(object.version) };
            match self.change(cx, Tier::Group, id, change, Some(mode)).await? {
                ((Err(WriteRefusal::VersionMismatch { .. }), _), _) => {}
                // A write without a position retains the object's.
                ((Ok(_), _), _) if spot.is_none() => {
                    let mut cx = cx;
                    cx.trace.idempotency_key = cx.trace.idempotency_key.map(|key| key.part(0));
                    let change = Change::Move { spot, version: None };
                    let moved = self.change(cx, Tier::Group, id, change, Some(mode)).await;
                    return moved.map_err(|_| ReplicationError::Unknown.into());
                }
                ended => return Ok(ended),
            }
        }
        Err(ReplicationError::NoAgreement.into())
    }
}
