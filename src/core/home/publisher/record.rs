//! What a home publishes of an object, what its holders say to that, and what is left to be done where the group ends.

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

/// Makes the record of an object as it stands in its group. `None` = the group is not its home, or has lost the value. Values that are
/// longer than `inline_bytes` stay at home.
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

/// What has come of publishing an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishOutcome {
    /// Whether enough holders have it.
    pub is_done: bool,
    /// Another home that holders have a copy of, and that may live too (home rule 18).
    pub rival: Option<HomeClaim>,
}

impl PublishOutcome {
    /// Makes it of the answers of so many holders to a record with this entry.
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

/// What is left to be done about an object of a group that ends (home rule 19).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainTask {
    /// The object is here, or on its way from here: it is to live in the group that takes over.
    pub needs_transfer: bool,
    /// Other groups have still to hear that it came here.
    pub has_receipts: bool,
}

impl DrainTask {
    /// Says it of an object that stands so.
    pub fn from_state(OwnershipState { value, ownership, .. }: &OwnershipState) -> Self {
        let is_sealed = matches!(ownership.phase, OwnershipPhase::Sealed { .. });
        // What no replica can read any more is lost wherever the group goes.
        let needs_transfer = (is_sealed || ownership.is_home(value)) && value.is_readable();
        Self { needs_transfer, has_receipts: !ownership.receipts.is_empty() }
    }

    /// Tells whether there is nothing.
    pub fn is_done(self) -> bool {
        !self.needs_transfer && !self.has_receipts
    }
}
