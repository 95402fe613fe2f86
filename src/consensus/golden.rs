//! Golden bytes of the Raft messages, the log and its snapshots.

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    codec::{self, DISK, WIRE},
    records::EntryRecord,
    rpc::{RaftRequest, RaftResponse},
    state_machine,
    store::PersistedSnapshot,
    types::{RaftLogId, RaftVote},
};
use nomad_core::{
    group::{
        credentials::GroupCredentials,
        table::{GroupIncarnation, GroupTable},
    },
    model::node_id::NodeId,
};
use nomad_doubles::golden::{all_versions, check_type};

fn check<T: Serialize + DeserializeOwned>(name: &str, version: u8) {
    check_type(name, version, |value: T| codec::encode(version, &value).unwrap());
}

fn check_stored<T: Serialize + DeserializeOwned>(name: &str) {
    check::<T>(name, DISK);
    for record in all_versions(name) {
        codec::decode::<T>(DISK, &record).unwrap();
    }
}

#[test]
fn raft_messages_match() {
    check::<RaftRequest>("raft-request", WIRE);
    check::<RaftResponse>("raft-response", WIRE);
}

#[test]
fn log_entries_match_and_decode() {
    check::<EntryRecord>("raft-entry", DISK);
    for record in all_versions("raft-entry") {
        codec::decode_persisted::<EntryRecord>(&record).unwrap();
    }
}

#[test]
fn log_metadata_matches_and_decodes() {
    check_stored::<NodeId>("raft-node");
    check_stored::<GroupIncarnation>("raft-group");
    check_stored::<GroupCredentials>("raft-credentials");
    check_stored::<RaftVote>("raft-vote");
    check_stored::<Option<RaftLogId>>("raft-committed");
    check_stored::<RaftLogId>("raft-purged");
}

#[test]
fn snapshots_match_and_decode() {
    check_stored::<PersistedSnapshot>("raft-snapshot");
    check_type("raft-snapshot-table", DISK, |table: Option<GroupTable>| {
        state_machine::encode_table(table.as_ref()).unwrap()
    });
    for record in all_versions("raft-snapshot-table") {
        state_machine::decode_table(&record).unwrap();
    }
}
