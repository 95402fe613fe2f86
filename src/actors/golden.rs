//! Golden bytes of the messages that actors send over links.

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    ledger::LedgerMsg,
    membership::MembershipMsg,
    repair_sweeper::RepairSweeperMsg,
    replica_reader::LISTING_VERSION,
    replica_writer::codec as register_codec,
    rpc::{codec, group_client, handler::PeerMessage},
    shared::local_read::{self, Fetched},
};
use nomad_core::{
    home::{
        group_message::{GroupRequest, GroupResponse},
        remote_groups::{MemberPosition, NeighbourRequest, NeighbourResponse, ReplicaLocation},
    },
    ledger::{LedgerNotification, LedgerRequest, LedgerResponse},
    membership::{MembershipRequest, MembershipResponse},
    model::object::ObjectId,
    read::listing::{ListingRequest, ListingResponse},
    register::{RegisterMessage, shard_of},
    repair::{RepairRequest, RepairResponse},
    spatial::{GroupSpatialRequest, GroupSpatialResponse},
};
use nomad_doubles::golden::check_type;

fn check<T: Serialize + DeserializeOwned>(name: &str, version: u8) {
    check_type(name, version, |message: T| codec::encode(version, &message).unwrap());
}

#[test]
fn register_messages_match() {
    check_type("register-message", register_codec::VERSION, |message: RegisterMessage| {
        register_codec::encode(shard_of(message.body.object()), &message).unwrap()
    });
}

#[test]
fn replica_reads_match() {
    check_type("replica-read-response", local_read::VERSION, |response: Fetched| {
        response.encode().unwrap()
    });
}

#[test]
fn membership_messages_match() {
    check::<MembershipRequest>("membership-request", MembershipMsg::VERSION);
    check::<MembershipResponse>("membership-response", MembershipMsg::VERSION);
}

#[test]
fn ledger_messages_match() {
    check::<LedgerRequest>("ledger-request", LedgerMsg::VERSION);
    check::<LedgerResponse>("ledger-response", LedgerMsg::VERSION);
    check::<LedgerNotification>("ledger-notification", LedgerMsg::VERSION);
}

#[test]
fn repair_messages_match() {
    check::<RepairRequest>("repair-request", RepairSweeperMsg::VERSION);
    check::<RepairResponse>("repair-response", RepairSweeperMsg::VERSION);
}

#[test]
fn listing_messages_match() {
    check::<ListingRequest>("listing-request", LISTING_VERSION);
    check::<ListingResponse>("listing-response", LISTING_VERSION);
}

#[test]
fn messages_between_groups_match() {
    let version = group_client::VERSION;
    check::<NeighbourRequest<GroupRequest>>("group-home-request", version);
    check::<NeighbourResponse<GroupResponse>>("group-home-response", version);
    check::<NeighbourRequest<GroupSpatialRequest>>("group-spatial-request", version);
    check::<NeighbourResponse<GroupSpatialResponse>>("group-spatial-response", version);
    check::<NeighbourRequest<ObjectId>>("group-location-request", version);
    check::<NeighbourResponse<Vec<ReplicaLocation>>>("group-location-response", version);
    check::<NeighbourResponse<Vec<MemberPosition>>>("group-members-response", version);
}
