//! Golden bytes of the messages that actors send over links.

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    codec,
    door::PeerMessage,
    ledger::LedgerMsg,
    local_read::{self, Fetched},
    membership::MembershipMsg,
    neighbours,
    repair_sweeper::RepairSweeperMsg,
    replica_reader::LISTING_VERSION,
    replica_writer::wire,
};
use nomad_core::{
    group::membership::{MembershipAnswer, MembershipRequest},
    home::{
        neighbour::{MemberPlace, NeighbourAnswer, NeighbourQuestion, ReplicaPlace},
        request::{GroupAnswer, GroupRequest},
    },
    ledger::{LedgerAnswer, LedgerRequest, Notice},
    listing::{ListingAnswer, ListingRequest},
    model::object::ObjectId,
    register::{RegisterMessage, shard_of},
    repair::{RepairAnswer, RepairRequest},
    spatial::{PlacesQuestion, PlacesReply},
};
use nomad_doubles::golden::check_type;

fn check<T: Serialize + DeserializeOwned>(name: &str, version: u8) {
    check_type(name, version, |message: T| codec::encode(version, &message).unwrap());
}

#[test]
fn register_messages_match() {
    check_type("register-message", wire::VERSION, |message: RegisterMessage| {
        wire::encode(shard_of(message.body.object()), &message).unwrap()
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
    check::<MembershipAnswer>("membership-response", MembershipMsg::VERSION);
}

#[test]
fn ledger_messages_match() {
    check::<LedgerRequest>("ledger-request", LedgerMsg::VERSION);
    check::<LedgerAnswer>("ledger-response", LedgerMsg::VERSION);
    check::<Notice>("ledger-notification", LedgerMsg::VERSION);
}

#[test]
fn repair_messages_match() {
    check::<RepairRequest>("repair-request", RepairSweeperMsg::VERSION);
    check::<RepairAnswer>("repair-response", RepairSweeperMsg::VERSION);
}

#[test]
fn listing_messages_match() {
    check::<ListingRequest>("listing-request", LISTING_VERSION);
    check::<ListingAnswer>("listing-response", LISTING_VERSION);
}

#[test]
fn messages_between_groups_match() {
    let version = neighbours::VERSION;
    check::<NeighbourQuestion<GroupRequest>>("group-home-request", version);
    check::<NeighbourAnswer<GroupAnswer>>("group-home-response", version);
    check::<NeighbourQuestion<PlacesQuestion>>("group-spatial-request", version);
    check::<NeighbourAnswer<PlacesReply>>("group-spatial-response", version);
    check::<NeighbourQuestion<ObjectId>>("group-location-request", version);
    check::<NeighbourAnswer<Vec<ReplicaPlace>>>("group-location-response", version);
    check::<NeighbourAnswer<Vec<MemberPlace>>>("group-members-response", version);
}
