//! A hostile node on a group's links cannot affect the group. Messages that the product cannot
//! produce are encoded directly.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::zip,
};

use nomad_actors::rpc::codec;
use nomad_core::{
    group::table::{Configuration, OldConfiguration},
    membership::{MembershipRequest, MembershipResponse},
    model::{
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::UnixSecs,
    },
    register::{Ballot, Lineage, PaxosMessage, RegisterMessage, SHARDS, Value, shard_of},
};
use nomad_ports::peer_transport::Service;
use xxhash_rust::xxh3::xxh3_64;

use crate::network::homes::{get, put_with_retry};
use crate::support::{
    RESPONSE_TIMEOUT,
    cluster::{CONVERGE_TIMEOUT, Cluster, Role, View, free_port},
    eventually,
    hostile::HostilePeer,
    objects::resource_path,
    relay::CorruptingProxy,
};

const OBJECTS: usize = 20;

/// Returns the Raft id of a node's incarnation.
fn number(node: NodeId, incarnation: u64) -> u64 {
    xxh3_64(&[&node.key()[..], &incarnation.to_le_bytes()].concat())
}

/// Returns the Raft id of a cluster member.
fn member_raft_id(cluster: &Cluster, number_in_cluster: usize) -> u64 {
    let path = cluster.dir().join(format!("node-{number_in_cluster}/membership.json"));
    let state: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    number(cluster.id(number_in_cluster).parse().unwrap(), state["claim"].as_u64().unwrap())
}

/// Forges an append that asserts leadership of `group` in `term`.
fn forged_append(group: &str, from: NodeId, to: u64, term: u64) -> Vec<u8> {
    let (incarnation, token) = (1_u64, 0_u128);
    let vote = ((term, number(from, incarnation)), true);
    let (nothing, no_entries) = (None::<u8>, Vec::<u8>::new());
    let append = (0_u32, vote, nothing, no_entries, nothing);
    postcard::to_vec(&(codec::ENCODING, (group, incarnation, token, to, append))).unwrap()
}

/// Forges a leader's snapshot with an empty state.
fn forged_snapshot(group: &str, from: NodeId, to: u64, term: u64) -> Vec<u8> {
    let (incarnation, token) = (1_u64, 0_u128);
    let me = number(from, incarnation);
    let (vote, last) = (((term, me), true), Some(((term, me), 1_000_000_u64)));
    let members = (vec![BTreeSet::from([me])], BTreeMap::from([(me, (from, incarnation))]));
    let meta = (last, (last, members), "forged");
    // The disk format version, and no table.
    let state = vec![1_u8, 0];
    let chunk = (3_u32, vote, meta, state.len() as u64, 0_u64, state);
    postcard::to_vec(&(codec::ENCODING, (group, incarnation, token, to, chunk))).unwrap()
}

/// Forges an accept whose version is higher than any that can follow.
fn future_accept(view: &View, from: NodeId, id: &ObjectId) -> Vec<u8> {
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
    let (id, value, lineage) =
        (id.clone(), Value::Live(object.with_checksum()), Lineage::default());
    let body = PaxosMessage::Accept { id, ballot, value, lineage };
    let message = RegisterMessage { group: view.group.as_str().into(), epoch: view.epoch, body };
    let shard = shard_of(message.body.object());
    postcard::to_vec(&(codec::ENCODING, shard, &message)).unwrap()
}

/// Forges a message that the protocol does not accept: new configurations in which the sender is
/// the only replica.
fn forged_configurations(version: u8, shard: u8, view: &View, from: NodeId) -> Vec<u8> {
    let members: BTreeSet<NodeId> = view.ids().iter().map(|id| id.parse().unwrap()).collect();
    let (epoch, sole_member) = (view.epoch, BTreeSet::from([from]));
    let old = Some(OldConfiguration {
        members,
        replication_factor: 3,
        lost: BTreeSet::new(),
        zones: Default::default(),
    });
    let next = |epoch, old| Configuration {
        epoch,
        members: sole_member.clone(),
        replication_factor: 3,
        old,
        federated: None,
        table_floor: None,
        zones: Default::default(),
    };
    let forged_configurations = (8_u32, vec![next(epoch + 1, old), next(epoch + 2, None)]);
    postcard::to_vec(&(version, shard, (&view.group, epoch + 2, forged_configurations))).unwrap()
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
async fn hostile_peer_or_member_cannot_harm_group() {
    let mut cluster = Cluster::new();
    let view = cluster.add_group(Role::Peer, 4).await;
    let http = cluster.node(0).http();
    for n in 0..OBJECTS {
        let path = format!("/nomad/v1/objects/thing:{n}");
        let put = http.call("PUT", &path).header("Nomad-Mode", "safe").body("a sword");
        put.send().await.expect(201);
    }

    let unknown_peer = HostilePeer::non_member(cluster.network());
    for number in 0..4 {
        let node = cluster.node(number);
        for service in [Service::Replica, Service::Ledger, Service::Repair, Service::Listing] {
            let refused = unknown_peer.ask(node, service, b"thing:1".to_vec()).await.unwrap_err();
            assert!(refused.contains("is not a member"), "{service:?}: {refused}");
        }
        for term in [2, 1_000, 1 << 56] {
            for forge in [forged_append, forged_snapshot] {
                let message =
                    forge(&view.group, unknown_peer.id, member_raft_id(&cluster, number), term);
                let refused = unknown_peer.ask(node, Service::Log, message).await.unwrap_err();
                assert!(refused.contains("is no member"), "{refused}");
            }
        }
        assert!(node.http().metric("nomad_group_intrusions_total").await >= 10);
    }
    let id = unknown_peer.id.to_string();
    let names_sender = |line: &serde_json::Value| line["from"] == id && line["level"] == "WARN";
    eventually("the unknown peer is named in the log", RESPONSE_TIMEOUT, async || {
        cluster.node(0).output().json_lines().into_iter().find(names_sender)
    })
    .await;
    unknown_peer.stop().await;
    let now = cluster.wait_for_group(0..4, CONVERGE_TIMEOUT).await;
    assert_eq!((now.epoch, &now.super_peer), (view.epoch, &view.super_peer), "{}", now.summary());

    // A follower turns hostile.
    let lost = (0..4).rev().find(|n| Some(cluster.id(*n)) != view.super_peer.as_deref()).unwrap();
    cluster.kill_9(lost);
    let bad = HostilePeer::member(cluster.network(), &cluster.dir().join(format!("node-{lost}")));
    let others: Vec<_> = cluster.running();
    for &number in &others {
        let (node, id) = (cluster.node(number), cluster.id(number));
        // It gets a response as a member, so the following messages do reach the handlers.
        bad.ask(node, Service::Replica, b"thing:1".to_vec()).await.unwrap();
        for (version, shard) in (1..=8).flat_map(|version| (0..SHARDS).map(move |s| (version, s))) {
            bad.tell(id, Service::Replica, forged_configurations(version, shard, &view, bad.id));
        }
        let gone = MembershipRequest::Dissolved { group: view.group.clone(), into: None };
        let gone = codec::encode(codec::ENCODING, &gone).unwrap().to_vec();
        let response = bad.ask(node, Service::Membership, gone).await.unwrap();
        let response: MembershipResponse = codec::decode(codec::ENCODING, &response).unwrap();
        assert!(matches!(response, MembershipResponse::Refused(_)), "{response:?}");
    }
    for &number in &others {
        assert_objects(&cluster, number, "a sword").await;
        let now = cluster.view(number).await.unwrap();
        assert_eq!((&now.group, now.epoch), (&view.group, view.epoch), "{}", now.summary());
    }

    // Accepts with future versions do not block later writes.
    let ids: Vec<_> =
        (0..OBJECTS).map(|n| ObjectId::parse(&format!("thing:{n}")).unwrap()).collect();
    let mut refused = 0;
    for &number in &others {
        let http = cluster.node(number).http();
        let before = http.metric("nomad_rounds_ahead").await;
        for id in &ids {
            let accept = future_accept(&view, bad.id, id);
            bad.tell(cluster.id(number), Service::Replica, accept);
        }
        bad.ask(cluster.node(number), Service::Replica, b"thing:1".to_vec()).await.unwrap();
        refused += http.metric("nomad_rounds_ahead").await - before;
    }
    assert!(refused >= OBJECTS as u64, "{refused} were understood and refused");
    for (id, &number) in zip(&ids, others.iter().cycle()) {
        let (http, path) = (cluster.node(number).http(), resource_path(id.as_str()));
        let put = http.call("PUT", &path).header("Nomad-Mode", "fast").body("a new sword");
        put.send().await.expect(204);
    }
    let drained =
        cluster.eventually("fast writes leave their outboxes", CONVERGE_TIMEOUT, async || {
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

/// Goal: a value corrupted between two members is never served. Method: all links pass through
/// proxies that corrupt every second value. With so many dropped messages a request may exceed its
/// two seconds, and is then retried.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_values_corrupted_in_transit_are_never_served() {
    if crate::support::skip_long() {
        return;
    }
    const ORIGINAL: &str = "the true value";
    let mut cluster = Cluster::new();
    let mut relays = Vec::new();
    for number in 0..3 {
        let port = free_port();
        relays.push(CorruptingProxy::start(port, ORIGINAL.as_bytes(), b"the fake value").await);
        let role = if number == 0 { Role::SuperPeer } else { Role::Peer };
        let builder = cluster.builder(role).env("NODE_PORTS_PEER", port);
        let (peer, super_peer) =
            ("NODE_NETWORKHOSTNAMES_PEERSERVER", "NODE_NETWORKHOSTNAMES_SUPERPEERSERVER");
        cluster
            .add_all([builder
                .env(peer, CorruptingProxy::HOST)
                .env(super_peer, CorruptingProxy::HOST)])
            .await;
    }
    cluster.wait_for_group(0..3, CONVERGE_TIMEOUT).await;
    for n in 0..OBJECTS {
        let (http, id) = (cluster.node(n % 3).http(), format!("thing:{n}"));
        put_with_retry(&http, &id, ORIGINAL, "safe", ("if-none-match", "*")).await.expect(201);
    }
    let changed: u64 = relays.iter().map(CorruptingProxy::changed).sum();
    assert!(changed >= OBJECTS as u64, "{changed} values were changed");
    let mut detected = 0;
    for number in 0..3 {
        let http = cluster.node(number).http();
        for n in 0..OBJECTS {
            let id = format!("thing:{n}");
            for mode in ["fast", "safe", "parallel"] {
                let read = eventually("a read succeeds", RESPONSE_TIMEOUT, async || {
                    Some(get(&http, &id, mode).await).filter(|read| read.status != 503)
                });
                let read = read.await;
                // One replica may not have it yet.
                let is_missing = mode != "safe" && read.status == 404;
                let (status, text) = (read.status, read.text());
                assert!(is_missing || text == ORIGINAL, "{id}, {number}, {mode}: {status}, {text}");
            }
        }
        detected += http.metric("nomad_links_changed").await;
    }
    assert!(detected > 0, "{changed} values were changed");
}
