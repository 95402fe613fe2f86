//! Anti-entropy messages between members. They contain only ids and metadata; values travel only in
//! rounds.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use crate::{
    model::{
        checksum::Checksum,
        object::{ObjectId, Version},
    },
    register::{Ballot, RegisterCursor},
    repair::digest::{BucketSet, Sum},
};

/// Maximum number of registers in one page.
pub const PART_MAX: usize = 1_000;
/// Maximum number of registers in one recheck.
pub const HEADS_MAX: usize = 64;

/// A register of which two members are both replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedRegister {
    pub id: ObjectId,
    /// The accepted ballot.
    pub accepted: Ballot,
    pub checksum: Option<Checksum>,
}

/// A page of the registers that two members share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedPart {
    /// In cursor order.
    pub registers: Vec<SharedRegister>,
    /// Cursor of the next page; `None` = last page. A page may be empty without being the last.
    pub next: Option<RegisterCursor>,
}

impl SharedPart {
    /// Validates a peer's page: sorted, after `from`, and advancing the cursor.
    pub fn is_in_order(&self, from: &RegisterCursor) -> bool {
        let mut last = from.clone();
        for shared in &self.registers {
            let here = RegisterCursor::of(&shared.id);
            if here <= last {
                return false;
            }
            last = here;
        }
        let goes_on = |next: &RegisterCursor| *next >= last && next > from;
        self.registers.len() <= PART_MAX && self.next.as_ref().is_none_or(goes_on)
    }
}

/// Metadata of one member's copy of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaHead {
    /// The accepted ballot.
    pub accepted: Ballot,
    pub checksum: Option<Checksum>,
    /// Size of the value.
    pub value_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
pub enum RepairRequest {
    /// Compares the root sums of the shared registers.
    Compare {
        group: String,
        /// The stable epoch that defines the replica sets.
        epoch: u64,
        /// The requester's root sum.
        root: Sum,
    },
    /// Requests a page of the shared registers in these buckets.
    Walk {
        group: String,
        epoch: u64,
        buckets: BucketSet,
        /// Exclusive cursor.
        from: RegisterCursor,
    },
    /// Requests the current metadata of these objects.
    Heads {
        group: String,
        epoch: u64,
        /// At most [`HEADS_MAX`].
        ids: Vec<ObjectId>,
    },
    /// Requests the member's watermark: it will never again submit a fast write at or below that
    /// version (rule 12).
    Watermark { group: String, epoch: u64 },
    /// Requests the accepted ballots of at most [`HEADS_MAX`] objects, for which no value is read.
    Ballots { group: String, epoch: u64, ids: Vec<ObjectId> },
}

impl RepairRequest {
    pub fn group_and_epoch(&self) -> (&str, u64) {
        match self {
            Self::Compare { group, epoch, .. }
            | Self::Walk { group, epoch, .. }
            | Self::Heads { group, epoch, .. }
            | Self::Ballots { group, epoch, .. }
            | Self::Watermark { group, epoch } => (group, *epoch),
        }
    }

    pub fn kind(&self) -> &'static str {
        self.into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairResponse {
    /// The root sums match.
    Equal,
    /// The root sums differ. Holds the bucket sums, in order.
    Buckets(Vec<Sum>),
    /// A page of the requested buckets.
    Part(SharedPart),
    /// The metadata in request order; `None` = no register.
    Heads(Vec<Option<ReplicaHead>>),
    /// The member's durable watermark.
    Watermark(Version),
    /// The member is in another group or epoch, or in a joint configuration.
    WrongScope,
    /// The member is overloaded or cannot read its store. Retry later.
    Busy,
    /// In request order; [`Ballot::NONE`] = no intact register.
    Ballots(Vec<Ballot>),
}
