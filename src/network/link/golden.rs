//! Golden bytes of what the link protocol defines outside its `.proto` file.

use super::{
    checksum::frame_checksum,
    handshake::{HandshakeSide, transcript},
};
use nomad_core::model::wire::ENCODING;
use nomad_doubles::golden::check_bytes;
use nomad_ports::peer_transport::Service;
use nomad_proto::link::{Ended, Frame, Hello, Start};

#[test]
fn handshake_transcripts_match() {
    let hello = |base: u8| Hello {
        version: ENCODING.into(),
        version_min: u32::from(base + 6),
        network: format!("network-{base}"),
        node: vec![base + 1; 32],
        nonce: vec![base + 2; 32],
        expected: vec![base + 3; 32],
        incarnation: u64::from(base + 4),
        opened: u64::from(base + 5),
        name: format!("name-{base}"),
    };
    let history = vec![Ended { start: 6, kept: 7, logged: 8 }];
    let boot = Start { claim: 1, start: 2, count: 3, kept: 4, logged: 5, past: history };
    let signers = [(HandshakeSide::Opener, None), (HandshakeSide::Acceptor, Some(&boot))];
    let transcripts = signers.map(|signer| transcript(signer, &hello(0x10), &hello(0x20)));
    check_bytes("link-transcript", ENCODING, transcripts);
}

#[test]
fn frame_checksum_matches() {
    let body = b"body".as_slice().into();
    let frame = Frame { kind: 1, id: 2, service: 3, body, ..Frame::default() };
    check_bytes("link-checksum", ENCODING, [frame_checksum(&frame).to_be_bytes()]);
}

#[test]
fn service_numbers_match() {
    let services = [
        Service::Log,
        Service::Membership,
        Service::Replica,
        Service::Ledger,
        Service::Repair,
        Service::Listing,
        Service::Home,
        Service::Spatial,
        Service::Location,
        Service::Network,
        Service::NetworkMember,
    ];
    check_bytes("link-services", ENCODING, services.map(|service| [service as u8]));
}
