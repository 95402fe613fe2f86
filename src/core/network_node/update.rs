//! Signed tables, and the deltas in which they travel.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    home::{
        GroupName,
        holder_message::{Signed, Statement},
    },
    model::object::ObjectId,
    network::{
        NetworkId, TableVersion,
        table::{ENTRIES_MAX, GroupEntry, NetworkTable, TableHeader},
    },
};

/// Format of a stored table.
pub const TABLE_FORMAT: u8 = 1;

/// States that a group has committed the table with this hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDigest {
    /// The root that committed it; the table may name its successor.
    pub by: GroupName,
    pub sha256: [u8; 32],
}

impl Statement for TableDigest {
    fn group(&self) -> &GroupName {
        &self.by
    }

    fn signed_bytes(&self) -> Vec<u8> {
        [b"nomad network table, version 1\0".as_slice(), &self.sha256].concat()
    }
}

/// A committed table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SignedTable {
    pub table: Arc<NetworkTable>,
    pub signature: Signed<TableDigest>,
}

/// What a node lacks of a newer table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableUpdate {
    pub header: TableHeader,
    /// The version since which `groups` changed; `None` if they are all.
    pub since: Option<TableVersion>,
    pub groups: Vec<(GroupName, GroupEntry)>,
    /// The signature of the complete table.
    pub signature: Signed<TableDigest>,
}

/// Returns the hidden id of the register in which the root commits a network's table.
pub fn table_id(network: NetworkId) -> ObjectId {
    ObjectId::network_state(network, "")
}

impl NetworkTable {
    /// Returns the statement with which the group `by` signs this table.
    pub fn digest(&self, by: GroupName) -> TableDigest {
        let bytes = postcard::to_vec(self).unwrap_or_default();
        TableDigest { by, sha256: Sha256::digest(bytes).into() }
    }
}

impl SignedTable {
    /// Encodes the table for the root's register and for a node's disk.
    pub fn encode(&self) -> Bytes {
        postcard::to_vec(&(TABLE_FORMAT, self)).unwrap_or_default().into()
    }

    /// Decodes a stored table; `None` if it is corrupt or has another format.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let signed: Self = postcard::from_bytes(bytes.strip_prefix(&[TABLE_FORMAT])?).ok()?;
        signed.has_digest().then_some(signed)
    }

    fn has_digest(&self) -> bool {
        let digest = &self.signature.payload;
        self.table.entry(&digest.by).is_some() && self.table.digest(digest.by.clone()) == *digest
    }

    /// Returns what a node with the version `theirs` lacks; `None` if it lacks nothing.
    pub fn update_for(&self, theirs: Option<TableVersion>) -> Option<Box<TableUpdate>> {
        let version = self.table.version();
        if theirs.is_some_and(|theirs| theirs.includes(version)) {
            return None;
        }
        // Versions of one term form a single sequence.
        let since = theirs.filter(|theirs| is_same_term(*theirs, version));
        let is_new = |entry: &GroupEntry| since.is_none_or(|since| entry.changed_at > since.number);
        let groups = self.table.groups().iter().filter(|(_, entry)| is_new(entry));
        Some(Box::new(TableUpdate {
            header: self.table.header.clone(),
            since,
            groups: groups.map(|(group, entry)| (group.clone(), entry.clone())).collect(),
            signature: self.signature.clone(),
        }))
    }
}

impl TableUpdate {
    /// Builds the complete table from a node's `own`. Returns `None` if that is too old for the
    /// delta, or if the result does not have the signed hash. The caller verifies the signature.
    pub fn apply(self, own: Option<&NetworkTable>) -> Option<SignedTable> {
        let Self { header, since, groups: changed, signature } = self;
        let mut groups = match since {
            None => Default::default(),
            Some(since) => {
                let is_base = |own: &&NetworkTable| {
                    is_same_term(own.version(), since) && own.version() >= since
                };
                own.filter(is_base)?.groups().clone()
            }
        };
        groups.extend(changed);
        let table = Arc::new(NetworkTable::from_parts(header, groups));
        let signed = SignedTable { table, signature };
        (signed.table.groups().len() <= ENTRIES_MAX && signed.has_digest()).then_some(signed)
    }
}

fn is_same_term(a: TableVersion, b: TableVersion) -> bool {
    (a.network, a.term) == (b.network, b.term)
}
