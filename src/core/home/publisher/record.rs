//! Builds published records, evaluates the holders' responses, and determines what a draining group
//! still has to do for an object.

use super::OverlayMode;
use crate::{
    home::{
        GroupName, OwnershipPhase, OwnershipState,
        holder_message::{HolderResponse, HomeClaim, PublishedObject, PublishedValue},
        known_peers::write_quorum,
    },
    model::{object::ObjectId, time::UnixMs},
    register::Value,
};

/// Builds an object's published record; `None` if the group is not its home or the value is
/// unrecoverable. Values longer than `inline_bytes` are published as pointers.
pub fn build_record(
    id: &ObjectId,
    group: GroupName,
    state: OwnershipState,
    at: UnixMs,
    (mode, inline_bytes): (OverlayMode, u64),
) -> Option<PublishedObject> {
    let OwnershipState { value, ownership, .. } = state;
    if !ownership.is_home(&value) {
        return None;
    }
    let (version, copy) = match value {
        Value::Live(object) => {
            let (version, len_bytes) = (object.version, object.value.len() as u64);
            let copy = match mode {
                OverlayMode::Full if len_bytes <= inline_bytes => PublishedValue::Whole(object),
                _ => PublishedValue::Pointer { len_bytes },
            };
            (version, copy)
        }
        Value::Tombstone(tombstone) => (tombstone.version, PublishedValue::Tombstone),
        Value::Absent | Value::Unrecoverable(_) | Value::Damaged(_) => return None,
    };
    Some(PublishedObject {
        id: id.clone(),
        claim: HomeClaim { epoch: ownership.epoch, group },
        version,
        copy,
        at,
    })
}

/// Result of publishing one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishOutcome {
    /// Whether a quorum of holders has the record.
    pub is_done: bool,
    /// Another home that holders have a record of and that may still exist (home rule 18).
    pub rival: Option<HomeClaim>,
}

impl PublishOutcome {
    /// Evaluates the responses to a publication under `claim`. `holders` is the total number of
    /// holders.
    pub fn from_responses<'a>(
        claim: &HomeClaim,
        holders: usize,
        responses: impl IntoIterator<Item = &'a HolderResponse>,
    ) -> Self {
        let (mut held, mut rival) = (0, None);
        for response in responses {
            let other = match response {
                HolderResponse::Done => None,
                HolderResponse::Known { record: Some(record), .. } => Some(&record.payload.claim),
                _ => continue,
            };
            held += usize::from(other <= Some(claim));
            rival = rival.max(other.filter(|other| other.group != claim.group));
        }
        Self { is_done: held >= write_quorum(holders), rival: rival.cloned() }
    }
}

/// Remaining work for one object of a draining group (home rule 19).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainTask {
    /// The object is here or sealed here, and must reach the successor group.
    pub needs_transfer: bool,
    /// Source groups have yet to acknowledge its transfer to this group.
    pub has_receipts: bool,
}

impl DrainTask {
    pub fn from_state(OwnershipState { value, ownership, .. }: &OwnershipState) -> Self {
        let is_sealed = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        // A value that no replica can read is unrecoverable wherever the group goes.
        let needs_transfer = (is_sealed || ownership.is_home(value)) && value.is_readable();
        Self { needs_transfer, has_receipts: !ownership.receipts.is_empty() }
    }

    pub fn is_done(self) -> bool {
        !self.needs_transfer && !self.has_receipts
    }
}
