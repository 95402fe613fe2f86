//! Moves with the time at which a device has recorded them (trigger rule 8). That time becomes the
//! position's version, so each of them is idempotent, and needs no key.

use crate::{
    ServiceCall, ServiceError,
    upsert::{ATTEMPTS_MAX, Ended},
};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Change, Condition, WriteRefusal, Written},
        edit::{Edit, ValueEdit},
        object::{ObjectId, Tier, Version},
        position::Spot,
        time::{Expiry, UnixMs},
        wire::Feature,
    },
    register::error::ReplicationError,
    trigger::TriggerError,
};
use nomad_runtime::RequestContext;

/// 2001-09-09. An earlier time is most likely one in seconds.
const RECORDED_AT_MIN: UnixMs = UnixMs(1_000_000_000_000);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedMove {
    pub spot: Spot,
    pub at: UnixMs,
    /// The new expiry, unless the move is ignored.
    pub expiry: Option<Option<Expiry>>,
    /// Whether an absent object is created.
    pub creates: bool,
}

impl RecordedMove {
    /// Returns the version in the move's result. Any other is that of a newer position, which stays.
    pub fn version(&self) -> Version {
        self.spot.recorded_version(self.at)
    }
}

impl ServiceCall {
    /// Moves an object, unless it has a newer position. The errors are those of [`write`](Self::write).
    pub async fn move_recorded(
        &mut self,
        id: &ObjectId,
        recorded: RecordedMove,
        mode: Option<StorageMode>,
    ) -> Result<Result<Written, WriteRefusal>, ServiceError> {
        self.set_object(id);
        self.check_upsert(id, recorded.expiry)?;
        let ended = Box::pin(self.record(self.cx, id, recorded, mode)).await?;
        Ok(self.record_write(id, ended))
    }

    pub(super) async fn record(
        &self,
        mut cx: RequestContext,
        id: &ObjectId,
        recorded: RecordedMove,
        mut mode: Option<StorageMode>,
    ) -> Ended {
        self.check_recorded_at(recorded.at)?;
        self.service.await_group(cx).await?;
        self.ensure_supported(Feature::RecordedMoves)?;
        cx.trace.idempotency_key = None;
        let (version, RecordedMove { spot, expiry, creates, .. }) = (recorded.version(), recorded);
        let mut renewal = expiry
            .map(|at| Change::Edit(Box::new(Edit::new(ValueEdit::Keep, Some(at), Condition::Any))));
        renewal.as_mut().map_or(Ok(()), |it| self.validate(it))?;
        for _ in 0..ATTEMPTS_MAX {
            let change = Change::Move { spot: Some(spot.clone()), version: Some(version) };
            match self.change(cx, Tier::Group, id, change, mode).await? {
                ((Err(WriteRefusal::Missing), _), _) if creates => {}
                moved @ ((Ok(written), _), _) if written.version() == Some(version) => {
                    if let Some(renewal) = renewal {
                        let renewed = self.change(cx, Tier::Group, id, renewal, None).await;
                        // If the object is gone, it was deleted after the move.
                        let _ = renewed.map_err(|_| ReplicationError::Unknown)?;
                    }
                    return Ok(moved);
                }
                ended => return Ok(ended),
            }
            let create = Change::CreateAt {
                spot: spot.clone(),
                moved: version,
                expires_at: expiry.flatten(),
            };
            self.check_change(id, &create)?;
            match self.change(cx, Tier::Group, id, create, Some(StorageMode::Safe)).await? {
                // This node's copy may lag.
                ((Err(WriteRefusal::Exists { .. }), _), _) => mode = Some(StorageMode::Safe),
                ((created, provenance), scope) => {
                    let created = created.map(|_| Written::Stored { version, created: true });
                    return Ok(((created, provenance), scope));
                }
            }
        }
        Err(ReplicationError::NoAgreement.into())
    }

    /// A time in the future would make the object ignore its moves until then.
    fn check_recorded_at(&self, at: UnixMs) -> Result<(), TriggerError> {
        let clock = &self.service.system.clock;
        let (now, skew) = (clock.wall(), clock.skew());
        let reason = match at {
            _ if at < RECORDED_AT_MIN => {
                format!("is {}, in {at}; give milliseconds since 1970", at.0)
            }
            _ if at > skew.after(now, 1) => format!(
                "is {at}, {} ms ahead of this node's clock, but clock.maxSkew allows {}; correct the \
                 device's clock, or omit the time",
                at.0 - now.0,
                skew.max_ms
            ),
            _ => return Ok(()),
        };
        Err(TriggerError::invalid("recordedAt", reason))
    }
}
