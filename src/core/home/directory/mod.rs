//! The directory: for each object, the groups that may be its home (home rules 5, 9 and 10).
//!
//! An object's entry is a hidden object of the group that owns its slot. Entries are stored in the
//! order of the objects' ids, so that a listing can walk them (network rule 7).

mod entry;
mod server;

use serde::{Deserialize, Serialize};

pub use self::{
    entry::{CLAIMS_MAX, DirectoryEntry, ENTRY_FORMAT, Homes, is_expired_delete},
    server::{DirectoryContext, DirectoryEffect, DirectoryServer},
};
use super::{holder::is_plausible_version, holder_message::HomeClaim};
use crate::{
    group::advert::is_group_name,
    model::{
        GROUPS_MAX,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    network::{NetworkId, TableVersion},
};

/// Maximum number of entries in one request.
pub const BATCH_MAX: usize = 256;
/// Maximum number of claims that a request lists: an entry's own, and the implied ones.
pub const LISTED_CLAIMS_MAX: usize = CLAIMS_MAX + GROUPS_MAX;

/// Returns the prefix of the hidden ids of a network's entries. The object's id follows it.
pub fn entry_prefix(network: NetworkId) -> String {
    ObjectId::network_state(network, "/").as_str().to_owned()
}

/// Returns the hidden id of an object's entry.
pub fn entry_id(network: NetworkId, id: &ObjectId) -> ObjectId {
    ObjectId::network_state(network, &["/", id.as_str()].concat())
}

/// A request to the owner of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryRequest {
    /// The oldest table by which the receiver may serve it.
    pub floor: TableVersion,
    pub op: DirectoryOp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryOp {
    /// An operation on one object's entry.
    Entry(ObjectId, EntryOp),
    /// Add reported claims, for an import or a rebuild. Response: [`DirectoryResponse::Recorded`].
    Record(Vec<(ObjectId, Homes)>),
    /// Add entries at the target of a handover. Response: [`DirectoryResponse::Recorded`].
    Copy { generation: TableVersion, entries: Vec<(ObjectId, Homes)> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryOp {
    /// Response: [`DirectoryResponse::Known`].
    Lookup,
    /// Ask to become the home (home rule 5). Response: [`DirectoryResponse::Granted`], or
    /// [`DirectoryResponse::Known`] as a denial.
    Claim {
        claim: HomeClaim,
        /// The claim of the last proven home. All lower claims have ended.
        base: Option<HomeClaim>,
        /// Claims whose groups have refused them or are gone.
        resolved: Vec<HomeClaim>,
        /// The last delete that the claimant knows of.
        deleted: Option<Version>,
        /// Whether the claimant has not asked its own register, so its group may be the home.
        may_be_home: bool,
    },
    /// Remove a claim that its group has refused. Response: [`DirectoryResponse::Done`].
    Revoke(HomeClaim),
    /// Record a delete before its home purges the tombstone (home rule 9). Response:
    /// [`DirectoryResponse::Done`].
    RecordDelete { home: HomeClaim, version: Version },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryResponse {
    /// The entry, with the implied claims of the importing groups.
    Known(Homes),
    /// The claim is durable. A register takes it only if `table` is not below its group's table
    /// floor (network rule 6).
    Granted {
        table: TableVersion,
    },
    Done,
    /// The entries are durable.
    Recorded {
        /// For each object that another group also claims, that group's claim (home rule 18).
        rivals: Vec<(ObjectId, HomeClaim)>,
    },
    /// The receiver does not serve the slot by its table, which has this version.
    NotServing {
        table: Option<TableVersion>,
    },
    /// The owner cannot read or write its registers now. A change may still take effect.
    Unavailable,
}

impl DirectoryRequest {
    /// Validates a request of the group `from`.
    pub fn is_valid(&self, now: UnixMs, from: &str) -> bool {
        // No later claim could exceed an epoch from the future.
        let is_valid = |claim: &HomeClaim| {
            is_group_name(&claim.group) && is_plausible_version(now, claim.epoch.0)
        };
        match &self.op {
            DirectoryOp::Entry(id, _) if id.is_hidden() => false,
            DirectoryOp::Entry(_, EntryOp::Lookup | EntryOp::Revoke(_)) => true,
            DirectoryOp::Entry(_, EntryOp::Claim { claim, resolved, .. }) => {
                *claim.group == *from && is_valid(claim) && resolved.len() <= LISTED_CLAIMS_MAX
            }
            DirectoryOp::Entry(_, EntryOp::RecordDelete { home, version }) => {
                *home.group == *from && is_valid(home) && is_plausible_version(now, *version)
            }
            DirectoryOp::Record(entries) | DirectoryOp::Copy { entries, .. } => {
                entries.len() <= BATCH_MAX
                    && entries.iter().all(|(id, homes)| {
                        !id.is_hidden()
                            && homes.claims.len() <= LISTED_CLAIMS_MAX
                            && homes.claims.iter().all(is_valid)
                    })
            }
        }
    }
}
