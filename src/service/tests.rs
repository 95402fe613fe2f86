//! Tests of listings and reads, on the actors' test group with in-memory links and paused time.

use std::{sync::Arc, time::Duration};

use test_group::{TestGroup, TestMember, advance, node, persist};
use test_tree::object;

use super::{GroupRequests, HomePath, LoadEstimator, ReadPath, ServiceError};
use nomad_actors::{home_path::HomePathError, replica_writer::ReplicaRpcHandler};
use nomad_core::{
    group::{RetrievalMode, view::Liveness},
    home::group_message::HomeError,
    model::{
        change::Written,
        object::{Object, ObjectId, Version},
        time::UnixSecs,
    },
    read::{
        group_read::{GroupReadRequest, GroupReadResponse},
        listing::ListingQuery,
    },
    register::{Ballot, Register, Tombstone, Value, error::ReplicationError},
};
use nomad_ports::{
    ObjectStore as _,
    object_store::{OutboxChange, OutboxJob, StoreError, StoreJob},
    peer_transport::Service,
};

// The two included files import these modules from their parent.
use nomad_actors::{
    group_view, handles, ledger, local_store, messages, repair_sweeper, replica_reader, rpc,
};

#[path = "../actors/test_group.rs"]
#[expect(dead_code, reason = "the actors' tests use all of it")]
mod test_group;
#[path = "../actors/test_tree.rs"]
#[expect(dead_code, reason = "the actors' tests use all of it")]
mod test_tree;

/// Returns a member's home path, without shard workers or other groups.
fn homes(member: &TestMember) -> HomePath {
    let router = nomad_actors::handles::shard_router::ShardRouter::new(
        Vec::new(),
        Arc::clone(&member.system.clock),
    );
    let transactions = nomad_runtime::Address::new(&member.system, "transactions", "storage");
    HomePath::new(router, Arc::clone(&member.view), None, transactions)
}

fn reads(member: &TestMember) -> ReadPath {
    let of_group = (Arc::clone(&member.view), member.links.clone() as _, homes(member));
    let replicas = (member.store.clone() as _, Arc::clone(&member.repair_status_cell));
    ReadPath::new(member.system.clone(), member.reader.clone(), replicas, of_group)
}

/// A node may leave its group during a remote read. It must not report the object as absent then.
#[tokio::test(start_paused = true)]
async fn remote_read_without_group_fails_as_not_ready() {
    let group = TestGroup::start(3, 3).await;
    let member = group.member(1);
    let cx = member.context(1_000);
    // The node is not in a federated group, as after its group has ended.
    let result = homes(member).read_from_home(&group.from, cx, &object("a")).await;
    assert!(matches!(result, Err(HomePathError::Home(HomeError::NotReady))));
    group.stop().await;
}

/// Returns all ids that a member lists, page by page.
async fn listed(
    group: &TestGroup,
    key: u8,
    prefix: &str,
    limit: usize,
) -> Result<Vec<String>, ServiceError> {
    let member = group.member(key);
    let (mut after, mut ids) = (None, Vec::new());
    loop {
        let query = ListingQuery { prefix: prefix.into(), after, limit };
        let cx = member.context(10_000);
        let page = reads(member).list(&group.from, cx, query).await?;
        assert!(page.items.len() <= limit, "{} on a page of {limit}", page.items.len());
        ids.extend(page.items.iter().map(|item| item.id.to_string()));
        match page.next {
            Some(next) => after = Some(next.to_string()),
            None => return Ok(ids),
        }
    }
}

fn tombstone(version: Version) -> Register {
    let accepted = Ballot { epoch: 1, counter: 9_999_999, node: 1 };
    let value = Value::Tombstone(Tombstone { version });
    Register { promised: accepted, accepted, value, ..Register::default() }
}

fn queue(group: &TestGroup, key: u8, id: &str, value: Value) {
    let change = OutboxChange { put: vec![(object(id), value)], ..OutboxChange::default() };
    let done = Box::new(|result: Result<(), StoreError>| result.unwrap());
    group.member(key).store.submit(StoreJob::Outbox(OutboxJob { change, done }));
}

#[tokio::test(start_paused = true)]
async fn listing_returns_each_object_once_for_any_page_size() {
    let group = TestGroup::start(5, 3).await;
    let names: Vec<_> = (1_000..1_100).map(|n| format!("a/{n}")).collect();
    for name in &names {
        group.write(name, None);
    }
    group.write("b", None);
    group.write("a", None);
    for key in 1..=5 {
        for limit in [1, 7, 100, 5_000] {
            let found = listed(&group, key, "a/", limit).await.unwrap();
            assert_eq!(found, names, "member {key}, pages of {limit}");
        }
        assert_eq!(listed(&group, key, "", 60).await.unwrap().len(), 102);
        assert!(listed(&group, key, "a/1000x", 5).await.unwrap().is_empty());
        assert!(listed(&group, key, "a\u{7}", 5).await.unwrap().is_empty());
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_page_is_assembled_from_parts() {
    let group = TestGroup::start(3, 3).await;
    for n in 0..2_300 {
        group.write(&format!("{n:05}"), None);
    }
    let query = ListingQuery { prefix: String::new(), after: None, limit: 2_100 };
    let member = group.member(2);
    let cx = member.context(10_000);
    let page = reads(member).list(&group.from, cx, query).await.unwrap();
    assert_eq!((page.items.len(), page.next), (2_100, Some(object("02099"))));
    assert_eq!(listed(&group, 3, "", 2_100).await.unwrap().len(), 2_300);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stale_replica_does_not_resurrect_deleted_object() {
    let group = TestGroup::start(5, 3).await;
    for name in ["a", "b", "c"] {
        group.write(name, None);
    }
    let later = Version { time: 1_000, node: 1 };
    for node in &group.replicas("b")[..2] {
        let member = group.members.iter().find(|member| member.node == *node).unwrap();
        persist(&member.store, &object("b"), Some(tombstone(later)));
    }
    for key in 1..=5 {
        assert_eq!(listed(&group, key, "", 2).await.unwrap(), ["a", "c"], "member {key}");
    }
    group.stop().await;
}

/// Returns a member's part of a network-wide listing: the ids found, those unresolved, and the cursor.
async fn quorum_page(
    group: &TestGroup,
    until: Option<&str>,
) -> Result<(Vec<String>, Vec<ObjectId>, Option<ObjectId>), ServiceError> {
    let member = group.member(1);
    let query = ListingQuery { prefix: String::new(), after: None, limit: 500 };
    let request = GroupReadRequest::Objects { query, until: until.map(object) };
    let load = LoadEstimator::new(reads(member), Arc::default(), Arc::default());
    let requests = GroupRequests { reads: reads(member), load, edge: Arc::default() };
    let response = requests.execute(&group.from, member.context(10_000), request).await?;
    let GroupReadResponse::Quorum(page) = response else { panic!("{response:?}") };
    Ok((page.found.iter().map(|meta| meta.id.to_string()).collect(), page.unresolved, page.next))
}

#[tokio::test(start_paused = true)]
async fn quorum_page_needs_majority_and_leaves_disputes_unresolved() {
    let group = TestGroup::start(3, 3).await;
    group.write("agreed", None);
    group.write_at(&[node(2), node(3)], "missed", None);
    group.network.cut(node(1), node(2));
    let expected = (vec!["agreed".to_owned()], vec![object("missed")], None);
    assert_eq!(quorum_page(&group, None).await.unwrap(), expected);
    group.network.cut(node(1), node(3));
    let refused = quorum_page(&group, None).await;
    assert!(matches!(refused, Err(ServiceError::NotDone(ReplicationError::TooFewMembers { .. }))));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn quorum_page_ends_at_its_bound_or_limit() {
    let group = TestGroup::start(3, 3).await;
    let names: Vec<_> = (1_000..1_600).map(|n| n.to_string()).collect();
    for name in &names {
        group.write(name, None);
    }
    for (until, count) in [("1009", 10), ("1099", 100), ("1599", 500)] {
        let (found, _, next) = quorum_page(&group, Some(until)).await.unwrap();
        assert_eq!(found, names[..count]);
        assert!(next >= Some(object(&names[count - 1])), "{next:?}");
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn listing_includes_own_fast_writes() {
    let group = TestGroup::start(5, 3).await;
    for name in ["p/a", "p/b", "p/c", "q"] {
        group.write(name, None);
    }
    let later = Version { time: 1_000, node: 1 };
    let at = group.write_at(&[], "p/x", None);
    let live_value = |id: &str, version| {
        Value::Live(Object::plain(object(id), "waits".into(), version, UnixSecs(1)))
    };
    queue(&group, 2, "p/b", Value::Tombstone(Tombstone { version: later }));
    for id in ["p/", "p/bb", "r"] {
        queue(&group, 2, id, live_value(id, at));
    }
    for limit in [1, 2, 3, 10] {
        let own = listed(&group, 2, "p/", limit).await.unwrap();
        assert_eq!(own, ["p/", "p/a", "p/bb", "p/c"], "pages of {limit}");
        let others = listed(&group, 1, "p/", limit).await.unwrap();
        assert_eq!(others, ["p/a", "p/b", "p/c"], "pages of {limit}");
    }
    let all = listed(&group, 2, "", 2).await.unwrap();
    assert_eq!(all, ["p/", "p/a", "p/bb", "p/c", "q", "r"]);
    // A newer delete at the replicas wins over the write in the outbox.
    for node in group.replicas("p/bb") {
        let member = group.members.iter().find(|member| member.node == node).unwrap();
        persist(&member.store, &object("p/bb"), Some(tombstone(later)));
    }
    assert_eq!(listed(&group, 2, "p/b", 5).await.unwrap(), [""; 0]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn listing_is_complete_or_refused_under_partition() {
    let group = TestGroup::start(5, 3).await;
    let names: Vec<_> = (100..130).map(|n| n.to_string()).collect();
    for name in &names {
        group.write(name, None);
    }
    group.network.cut(node(1), node(2));
    group.network.cut(node(1), node(3));
    assert_eq!(listed(&group, 1, "", 7).await.unwrap(), names);
    // A suspect member gets only a short timeout.
    group.set_liveness(4, Liveness::Suspect);
    group.network.delay(node(1), node(4), Duration::from_secs(20));
    let start = group.member(1).system.clock.monotonic();
    let refused = listed(&group, 1, "", 7).await.unwrap_err();
    assert_eq!(refused, ReplicationError::TooFewMembers { responded: 2, members: 5 }.into());
    assert!(refused.to_string().contains("2 of the group's 5 members"), "{refused}");
    let took_us = group.member(1).system.clock.monotonic().since(start);
    assert!(took_us < 500_000, "{took_us}");
    group.network.heal_all();
    group.network.delay(node(1), node(4), Duration::ZERO);
    advance(Duration::from_secs(1)).await;
    assert_eq!(listed(&group, 1, "", 7).await.unwrap(), names);
    group.change_views(|view| view.table = None);
    assert_eq!(listed(&group, 1, "", 7).await.unwrap_err(), ReplicationError::NotReady.into());
    group.stop().await;
}

/// The two-second limit covers the whole read, however many replicas are queried in turn.
#[tokio::test(start_paused = true)]
async fn read_fails_within_two_seconds_without_replicas() {
    let group = TestGroup::start(7, 3).await;
    group.write("a", None);
    let replicas = group.replicas("a");
    let outsider = group.members.iter().find(|member| !replicas.contains(&member.node)).unwrap();
    for replica in &replicas {
        group.network.delay(outsider.node, *replica, Duration::from_secs(20));
    }
    for mode in [RetrievalMode::Fast, RetrievalMode::Parallel] {
        let (cx, start) = (outsider.context(10_000), outsider.system.clock.monotonic());
        let read = reads(outsider).get(&group.from, cx, &object("a"), mode).await;
        assert_eq!(read.unwrap_err(), ReplicationError::NoReplica { asked: 3 }.into(), "{mode:?}");
        let took_us = outsider.system.clock.monotonic().since(start);
        assert!(took_us <= 2_000_000, "{mode:?}: {took_us}");
    }
    group.stop().await;
}

/// Makes each member serve the others' reads.
fn serve_reads(group: &TestGroup) {
    for member in &group.members {
        let handler =
            ReplicaRpcHandler::new(member.system.clone(), Vec::new(), member.store.clone());
        member.links.serve(Service::Replica, Arc::new(handler));
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_copy_is_read_from_another_replica() {
    let group = TestGroup::start(3, 3).await;
    serve_reads(&group);
    let version = group.write("a", None);
    let member = group.member(1);
    member.store.corrupt(&object("a"));
    for mode in [RetrievalMode::Fast, RetrievalMode::Parallel] {
        let (cx, id) = (member.context(5_000), object("a"));
        let read = reads(member).get(&group.from, cx, &id, mode).await.unwrap();
        assert_eq!(read.0.map(|object| object.version), Some(version), "{mode:?}");
    }
    group.stop().await;
}

/// A quorum has this node's fast write, but the replica that responds first may still lack it.
#[tokio::test(start_paused = true)]
async fn non_replica_reads_its_own_writes() {
    let group = TestGroup::start(5, 3).await;
    serve_reads(&group);
    let replicas = group.replicas("a");
    let outsider = group.members.iter().find(|member| !replicas.contains(&member.node)).unwrap();
    let reads = reads(outsider);
    for late in &replicas {
        let before = group.write("a", None);
        let up: Vec<_> = replicas.iter().copied().filter(|node| node != late).collect();
        let version = group.write_at(&up, "a", None);
        reads.record_own_write(
            &object("a"),
            Written::Stored { version, created: false },
            Some(before),
        );
        for mode in [RetrievalMode::Fast, RetrievalMode::Parallel] {
            let cx = outsider.context(5_000);
            let read = reads.get(&group.from, cx, &object("a"), mode).await.unwrap();
            assert_eq!(read.0.map(|object| object.version), Some(version), "{mode:?}");
        }
    }
    // If no replica has the version any more, an older one is better than none.
    let other = group.write("a", None);
    let lost = Version { time: u64::MAX, node: 1 };
    reads.record_own_write(&object("a"), Written::Stored { version: lost, created: false }, None);
    let cx = outsider.context(5_000);
    let fast = RetrievalMode::Fast;
    let read = reads.get(&group.from, cx, &object("a"), fast).await.unwrap();
    assert_eq!(read.0.map(|object| object.version), Some(other));
    group.stop().await;
}

/// A client that has read an object through a lagging replica must not be able to create it there.
#[tokio::test(start_paused = true)]
async fn fast_write_sees_version_previously_read() {
    let group = TestGroup::start(3, 3).await;
    serve_reads(&group);
    let member = group.member(1);
    for (name, at, mode) in [("a", 2, RetrievalMode::Fast), ("b", 3, RetrievalMode::Parallel)] {
        let version = group.write_at(&[node(at)], name, None);
        let (reads, cx, id) = (reads(member), member.context(5_000), object(name));
        let seen = async || reads.read_for_write(&group.from, cx, &id, false).await.unwrap();
        assert_eq!(seen().await, Value::Absent, "no other replica is queried");
        reads.get(&group.from, cx, &id, mode).await.unwrap();
        assert_eq!(seen().await.version(), Some(version), "{mode:?}");
    }
    group.stop().await;
}
