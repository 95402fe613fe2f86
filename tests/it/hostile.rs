//! What a hostile node can do on the links of a group: nothing that the group would notice. Messages are written by hand where the
//! code of the tree has no way to write them.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::zip,
};

use nomad_actors::{codec, door::PeerMessage as _, membership::MembershipMsg};
use nomad_core::{
    group::{
        membership::{MembershipAnswer, MembershipRequest},
        table::{Configuration, Old},
    },
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::UnixSecs,
    },
    register::{Ballot, Body, Past, RegisterMessage, SHARDS, Value, shard_of},
};
use nomad_ports::peer_transport::Service;
use xxhash_rust::xxh3::xxh3_64;

use crate::network::{get, put_surely};
use crate::support::{
    ANSWER_LIMIT,
    cluster::{Cluster, Role, SETTLE, View, free_port},
    eventually,
    hostile::Hostile,
    objects::resource,
    relay::Relay,
};

/// The version of the messages about the log, as `src/consensus/codec.rs` has it.
const LOG_VERSION: u8 = 4;
/// The version of the messages about registers, as `src/actors/replica_writer/wire.rs` has it.
const REGISTERS_VERSION: u8 = 7;
const OBJECTS: usize = 20;

/// The number of a node in the log, under a claim.
fn number(node: NodeId, claim: u64) -> u64 {
    xxh3_64(&[&node.key()[..], &claim.to_le_bytes()].concat())
}

/// The number of a node of the cluster.
fn number_of(cluster: &Cluster, number_in_cluster: usize) -> u64 {
    let path = cluster.dir().join(format!("node-{number_in_cluster}/membership.json"));
    let kept: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    number(cluster.id(number_in_cluster).parse().unwrap(), kept["claim"].as_u64().unwrap())
}

/// Says: I lead this group, in this term.
fn lead(group: &str, from: NodeId, to: u64, term: u64) -> Vec<u8> {
    let (claim, word) = (1_u64, 0_u128);
    let vote = ((term, number(from, claim)), true);
    let (nothing, no_entries) = (None::<u8>, Vec::<u8>::new());
    let append = (0_u32, vote, nothing, no_entries, nothing);
    postcard::to_extend(&(group, claim, word, to, append), vec![LOG_VERSION]).unwrap()
}

/// Says: I lead this group, and this is all of its state: none.
fn replace(group: &str, from: NodeId, to: u64, term: u64) -> Vec<u8> {
    let (claim, word) = (1_u64, 0_u128);
    let me = number(from, claim);
    let (vote, last) = (((term, me), true), Some(((term, me), 1_000_000_u64)));
    let members = (vec![BTreeSet::from([me])], BTreeMap::from([(me, (from, claim))]));
    let meta = (last, (last, members), "forged");
    // The format on disk, and no table.
    let state = vec![1_u8, 0];
    let piece = (3_u32, vote, meta, state.len() as u64, 0_u64, state);
    postcard::to_extend(&(group, claim, word, to, piece), vec![LOG_VERSION]).unwrap()
}

/// Asks to accept a value for this object whose version is higher than all that can follow.
fn accept_from_the_future(view: &View, from: NodeId, id: &ObjectId) -> Vec<u8> {
    let object = Object {
        id: id.clone(),
        value: "a curse".into(),
        creation_time: UnixSecs(1),
        expires_at: None,
        last_modified: UnixSecs(1),
        version: Version { time: (1 << 63) - 1, node: from.tag() },
        content_type: None,
        checksum: None,
        position: None,
    };
    let ballot = Ballot { epoch: view.epoch, counter: 1 << 40, node: from.tag() };
    let (id, value, past) = (id.clone(), Value::Live(object.sealed()), Past::default());
    let body = Body::Accept { id, ballot, value, past };
    let message = RegisterMessage { group: view.group.clone(), epoch: view.epoch, body };
    let shard = shard_of(message.body.object());
    postcard::to_extend(&message, vec![REGISTERS_VERSION, shard]).unwrap()
}

/// Says, as members could once: these configurations follow, in which nobody but the sender keeps anything.
fn chain(version: u8, shard: u8, view: &View, from: NodeId) -> Vec<u8> {
    let members: BTreeSet<NodeId> = view.ids().iter().map(|id| id.parse().unwrap()).collect();
    let (epoch, alone) = (view.epoch, BTreeSet::from([from]));
    let old = Some(Old { members, replication_factor: 3, lost: BTreeSet::new() });
    let next = |epoch, old| Configuration {
        epoch,
        members: alone.clone(),
        replication_factor: 3,
        old,
        open: None,
    };
    let chain = (8_u32, vec![next(epoch + 1, old), next(epoch + 2, None)]);
    postcard::to_extend(&(&view.group, epoch + 2, chain), vec![version, shard]).unwrap()
}

async fn assert_objects(cluster: &Cluster, number: usize, value: &str) {
    let http = cluster.node(number).http();
    for n in 0..OBJECTS {
        let path = format!("/nomad/v1/objects/thing:{n}");
        let read = http.call("GET", &path).header("Nomad-Mode", "safe").send().await.expect(200);
        assert_eq!(read.text(), value);
    }
}

#[tokio::test]
async fn neither_a_stranger_nor_a_member_gone_bad_harms_a_group() {
    let mut cluster = Cluster::new();
    let view = cluster.add_group(Role::Peer, 4).await;
    let http = cluster.node(0).http();
    for n in 0..OBJECTS {
        let path = format!("/nomad/v1/objects/thing:{n}");
        let put = http.call("PUT", &path).header("Nomad-Mode", "safe").body("a sword");
        put.send().await.expect(201);
    }

    let stranger = Hostile::stranger(cluster.network());
    for number in 0..4 {
        let node = cluster.node(number);
        for service in [Service::Replica, Service::Ledger, Service::Repair, Service::Listing] {
            let refused = stranger.ask(node, service, b"thing:1".to_vec()).await.unwrap_err();
            assert!(refused.contains("is no member"), "{service:?}: {refused}");
        }
        for term in [2, 1_000, 1 << 56] {
            for says in [lead, replace] {
                let said = says(&view.group, stranger.id, number_of(&cluster, number), term);
                let refused = stranger.ask(node, Service::Log, said).await.unwrap_err();
                assert!(refused.contains("is no member"), "{refused}");
            }
        }
        assert!(node.http().figure("nomad_group_intrusions_total").await >= 10);
    }
    let id = stranger.id.to_string();
    let told = |line: &serde_json::Value| line["from"] == id && line["level"] == "WARN";
    eventually("the stranger is named in the log", ANSWER_LIMIT, async || {
        cluster.node(0).output().json_lines().into_iter().find(told)
    })
    .await;
    stranger.stop().await;
    let now = cluster.agree(0..4, SETTLE).await;
    assert_eq!((now.epoch, &now.super_peer), (view.epoch, &view.super_peer), "{}", now.line());

    // A member that does not lead goes bad.
    let lost = (0..4).rev().find(|n| Some(cluster.id(*n)) != view.super_peer.as_deref()).unwrap();
    cluster.kill_9(lost);
    let bad = Hostile::member(cluster.network(), &cluster.dir().join(format!("node-{lost}")));
    let others: Vec<_> = cluster.running();
    for &number in &others {
        let (node, id) = (cluster.node(number), cluster.id(number));
        // As a member it is answered: what follows is understood.
        bad.ask(node, Service::Replica, b"thing:1".to_vec()).await.unwrap();
        for (version, shard) in (1..=8).flat_map(|version| (0..SHARDS).map(move |s| (version, s))) {
            bad.tell(id, Service::Replica, chain(version, shard, &view, bad.id));
        }
        let gone = MembershipRequest::Gone { group: view.group.clone(), into: None };
        let gone = codec::encode(MembershipMsg::VERSION, &gone).unwrap().to_vec();
        let answer = bad.ask(node, Service::Membership, gone).await.unwrap();
        let answer: MembershipAnswer = codec::decode(MembershipMsg::VERSION, &answer).unwrap();
        assert!(matches!(answer, MembershipAnswer::Refused(_)), "{answer:?}");
    }
    for &number in &others {
        assert_objects(&cluster, number, "a sword").await;
        let now = cluster.view(number).await.unwrap();
        assert_eq!((&now.group, now.epoch), (&view.group, view.epoch), "{}", now.line());
    }

    // What it wants accepted from the future is in nobody's way.
    let ids: Vec<_> =
        (0..OBJECTS).map(|n| ObjectId::parse(&format!("thing:{n}")).unwrap()).collect();
    let mut refused = 0;
    for &number in &others {
        let http = cluster.node(number).http();
        let before = http.figure("nomad_rounds_ahead").await;
        for id in &ids {
            let accept = accept_from_the_future(&view, bad.id, id);
            bad.tell(cluster.id(number), Service::Replica, accept);
        }
        bad.ask(cluster.node(number), Service::Replica, b"thing:1".to_vec()).await.unwrap();
        refused += http.figure("nomad_rounds_ahead").await - before;
    }
    assert!(refused >= OBJECTS as u64, "{refused} were understood and refused");
    for (id, &number) in zip(&ids, others.iter().cycle()) {
        let (http, path) = (cluster.node(number).http(), resource(id.as_str()));
        let put = http.call("PUT", &path).header("Nomad-Mode", "fast").body("a new sword");
        put.send().await.expect(204);
    }
    let drained = cluster.eventually("fast writes leave their outboxes", SETTLE, async || {
        let views = cluster.views(others.iter().copied()).await;
        let left = |view: Option<View>| view?.document["outbox"]["entries"].as_u64();
        views.into_iter().all(|view| left(view) == Some(0)).then_some(())
    });
    drained.await;
    for &number in &others {
        assert_objects(&cluster, number, "a new sword").await;
    }
    bad.stop().await;
}

/// Goal: what changes on the way between two members is never served. Method: all links lead over relays that change every other
/// value that comes by. With so many lost messages, the two seconds of a request are not always enough: then it is tried again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_change_between_two_members_count_as_lost() {
    const TRUE: &str = "the true value";
    let mut cluster = Cluster::new();
    let mut relays = Vec::new();
    for number in 0..3 {
        let port = free_port();
        relays.push(Relay::start(port, TRUE.as_bytes(), b"the fake value").await);
        let role = if number == 0 { Role::SuperPeer } else { Role::Peer };
        let builder = cluster.builder(role).env("NODE_PORTS_PEER", port);
        let (peer, super_peer) =
            ("NODE_NETWORKHOSTNAMES_PEERSERVER", "NODE_NETWORKHOSTNAMES_SUPERPEERSERVER");
        cluster.add_all([builder.env(peer, Relay::HOST).env(super_peer, Relay::HOST)]).await;
    }
    cluster.agree(0..3, SETTLE).await;
    for n in 0..OBJECTS {
        let (http, id) = (cluster.node(n % 3).http(), format!("thing:{n}"));
        put_surely(&http, &id, TRUE, "safe", ("if-none-match", "*")).await.expect(201);
    }
    let changed: u64 = relays.iter().map(Relay::changed).sum();
    assert!(changed >= OBJECTS as u64, "{changed} values were changed");
    let mut noticed = 0;
    for number in 0..3 {
        let http = cluster.node(number).http();
        for n in 0..OBJECTS {
            let id = format!("thing:{n}");
            for mode in ["fast", "safe", "parallel"] {
                let read = eventually("a read is answered", ANSWER_LIMIT, async || {
                    Some(get(&http, &id, mode).await).filter(|read| read.status != 503)
                });
                let read = read.await;
                // One replica may not have it yet.
                let is_missing = mode != "safe" && read.status == 404;
                let (status, text) = (read.status, read.text());
                assert!(is_missing || text == TRUE, "{id}, {number}, {mode}: {status}, {text}");
            }
        }
        noticed += http.figure("nomad_links_changed").await;
    }
    assert!(noticed > 0, "{changed} values were changed");
}
