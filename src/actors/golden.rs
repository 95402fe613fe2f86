//! Golden bytes of the messages that actors send over links, and of the network's stored state.

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    replica_writer::codec as register_codec,
    rpc::codec::{self, ENCODING},
    shared::local_read::Fetched,
};
use nomad_core::{
    feed::{FeedRequest, FeedResponse},
    home::{
        directory::{DirectoryEntry, ENTRY_FORMAT},
        group_message::{GroupRequest, GroupResponse},
        remote_groups::{NeighbourRequest, NeighbourResponse},
    },
    ledger::{LedgerRequest, LedgerResponse},
    live::LiveMove,
    membership::{MembershipRequest, MembershipResponse},
    network_node::{
        message::{NetworkRequest, NetworkResponse},
        update::{SignedTable, TABLE_FORMAT},
    },
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::{CurrentQuery, ListingRequest, ListingResponse},
    },
    register::{RegisterMessage, shard_of},
    repair::{RepairRequest, RepairResponse},
    spatial::{GroupSpatialRequest, GroupSpatialResponse},
    trigger::{TriggerRequest, TriggerResponse},
};
use nomad_doubles::golden::{all_versions, check_type};

fn check<T: Serialize + DeserializeOwned>(name: &str, version: u8) {
    check_type(name, version, |message: T| codec::encode(version, &message).unwrap());
}

#[test]
fn register_messages_match() {
    check_type("register-message", ENCODING, |message: RegisterMessage| {
        register_codec::encode(shard_of(message.body.object()), &message).unwrap()
    });
}

#[test]
fn register_batches_match() {
    use register_codec::{BATCH_ENCODING, Batch, BatchEntry};
    check_type("register-batch", BATCH_ENCODING, |entry: BatchEntry<_>| {
        let (mut batch, (trace, message)) = (Batch::default(), entry.into_message("group".into()));
        assert!(batch.push(trace, &message));
        batch.take().unwrap()
    });
}

#[test]
fn replica_reads_match() {
    check_type("replica-read-response", ENCODING, |response: Fetched| response.encode().unwrap());
}

#[test]
fn membership_messages_match() {
    check::<MembershipRequest>("membership-request", ENCODING);
    check::<MembershipResponse>("membership-response", ENCODING);
}

#[test]
fn ledger_messages_match() {
    check::<LedgerRequest>("ledger-request", ENCODING);
    check::<LedgerResponse>("ledger-response", ENCODING);
}

#[test]
fn repair_messages_match() {
    check::<RepairRequest>("repair-request", ENCODING);
    check::<RepairResponse>("repair-response", ENCODING);
}

#[test]
fn listing_messages_match() {
    check::<ListingRequest>("listing-request", ENCODING);
    check::<CurrentQuery>("listing-current-query", crate::replica_reader::CURRENT_QUERY_ENCODING);
    check::<ListingResponse>("listing-response", ENCODING);
}

#[test]
fn messages_between_groups_match() {
    let version = ENCODING;
    check::<NeighbourRequest<GroupRequest>>("group-home-request", version);
    check::<NeighbourResponse<GroupResponse>>("group-home-response", version);
    check::<NeighbourRequest<GroupSpatialRequest>>("group-spatial-request", version);
    check::<NeighbourResponse<GroupSpatialResponse>>("group-spatial-response", version);
    check::<NeighbourRequest<GroupReadRequest>>("group-location-request", version);
    check::<NeighbourResponse<GroupReadResponse>>("group-location-response", version);
}

#[test]
fn feed_messages_and_live_moves_match() {
    check::<FeedRequest>("feed-request", ENCODING);
    check::<FeedResponse>("feed-response", ENCODING);
    check::<Vec<LiveMove>>("live-moves", ENCODING);
}

#[test]
fn network_messages_match() {
    check::<NetworkRequest>("network-request", ENCODING);
    check::<NetworkResponse>("network-response", ENCODING);
}

#[test]
fn network_table_and_directory_entries_match_and_decode() {
    check_type("network-table", TABLE_FORMAT, |mut signed: SignedTable| {
        // Decoding checks the hash.
        let by = signed.table.groups().keys().next().unwrap().clone();
        signed.signature.payload = signed.table.digest(by);
        signed.encode()
    });
    assert!(all_versions("network-table").iter().all(|it| SignedTable::decode(it).is_some()));
    check_type("directory-entry", ENTRY_FORMAT, |entry: DirectoryEntry| entry.encode());
    assert!(all_versions("directory-entry").iter().all(|it| DirectoryEntry::decode(it).is_some()));
}

#[test]
fn trigger_messages_match() {
    check::<NeighbourRequest<TriggerRequest>>("trigger-request", ENCODING);
    check::<NeighbourResponse<TriggerResponse>>("trigger-response", ENCODING);
}
