//! Golden bytes of the overlay's messages, of the signed statements and of `peers.json`.

use std::fs;

use futures::executor::block_on;
use libp2p::{
    StreamProtocol,
    request_response::{Codec as _, cbor},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    advert_sync::{SyncRequest, SyncResponse},
    codec::PacketCodec,
    peer_cache::PeerCache,
};
use nomad_core::{
    group::{
        advert::{GroupAdvert, OverlayResponse},
        advert_signature::{SignedAdvert, sign_withdrawal},
        announcement::Announcement,
        credentials::certificate_payload,
    },
    home::{
        holder_message::{HolderRequest, HolderResponse, PublishedObject, Statement},
        remote_groups::MembershipProof,
    },
    model::{node_id::NodeId, wire::ENCODING},
    overlay::OverlayRequest,
};
use nomad_doubles::golden::{all_versions, check_bytes, check_json, check_type, samples};

const PROTOCOL: StreamProtocol = StreamProtocol::new("/golden");

/// libp2p's codec treats requests and responses alike.
fn check_cbor<T: Serialize + DeserializeOwned + Send>(name: &str) {
    let encoded = samples::<T>().into_iter().map(|message| {
        let (mut codec, mut bytes) = (cbor::codec::Codec::<T, ()>::default(), Vec::<u8>::new());
        block_on(codec.write_request(&PROTOCOL, &mut bytes, message)).unwrap();
        block_on(codec.read_request(&PROTOCOL, &mut bytes.as_slice())).unwrap();
        bytes
    });
    check_bytes(name, ENCODING, encoded);
}

fn check_packet<T: Serialize + DeserializeOwned>(name: &str) {
    check_type(name, ENCODING, |message: T| {
        let (packet, mut bytes) = (postcard::to_vec(&message).unwrap(), Vec::<u8>::new());
        block_on(PacketCodec.write_request(&PROTOCOL, &mut bytes, packet)).unwrap();
        bytes
    });
}

/// A signed text has its version in its prefix: `nomad record, version 1\0`.
fn check_signed(name: &str, texts: Vec<Vec<u8>>) {
    let first = String::from_utf8_lossy(&texts[0]).into_owned();
    let (prefix, _) = first.split_once('\0').unwrap();
    let version: u32 = prefix.rsplit(' ').next().unwrap().parse().unwrap();
    check_bytes(name, version, texts);
}

fn check_statement<T: Statement + DeserializeOwned>(name: &str) {
    check_signed(name, samples::<T>().iter().map(T::signed_bytes).collect());
}

#[test]
fn discovery_messages_match() {
    check_cbor::<OverlayRequest>("overlay-request-cbor");
    check_cbor::<OverlayResponse>("overlay-response-cbor");
}

#[test]
fn holder_messages_match() {
    check_packet::<HolderRequest>("holder-request");
    check_packet::<HolderResponse>("holder-response");
}

#[test]
fn gossip_messages_match() {
    let encode = |announcement: Announcement| postcard::to_vec(&announcement).unwrap();
    check_type("overlay-gossip", ENCODING, encode);
}

#[test]
fn sync_messages_match() {
    check_packet::<SyncRequest>("overlay-sync-request");
    check_packet::<SyncResponse>("overlay-sync-response");
}

#[test]
fn signed_texts_match() {
    check_statement::<PublishedObject>("signed-record");
    check_statement::<nomad_core::network_node::update::TableDigest>("signed-table");
    check_statement::<MembershipProof>("signed-introduction");
    check_signed("signed-certificate", vec![certificate_payload("group", &[7; 32])]);
    // The signer returns the text in lieu of a signature.
    let adverts = samples::<GroupAdvert>().into_iter().map(|advert| {
        SignedAdvert::new(advert, 7, 60, None, |text| Some(text.to_vec()))
            .signature
            .unwrap()
            .by_super_peer
    });
    check_signed("signed-advert", adverts.collect());
    let withdrawal = sign_withdrawal(5, 7, 60, |text| Some(text.to_vec())).unwrap();
    check_signed("signed-withdrawal", vec![withdrawal.by_super_peer]);
}

/// The file has no version of its own.
#[test]
fn peers_file_matches_and_decodes() {
    let dir = tempfile::tempdir().unwrap();
    let (file, path) = (
        PeerCache::new(nomad_storage::DirFiles::open(dir.path()), "golden"),
        dir.path().join("peers.json"),
    );
    let peers = vec![(NodeId::from_key([7; 32]), vec!["/ip4/192.0.2.1/tcp/4001".into()])];
    file.write(&peers).unwrap();
    check_json("file-peers", 1, [fs::read_to_string(&path).unwrap()]);
    for text in all_versions("file-peers") {
        fs::write(&path, text).unwrap();
        assert_eq!(file.read(), peers);
    }
}
