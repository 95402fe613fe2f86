//! Tests of a group's ledgers over in-memory links, with paused time.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::rpc::{codec, handler::RpcHandler};
use crate::{
    test_group::{CLEANUP, TestGroup, TestMember, advance, node, persist, until},
    test_tree::object,
};
use nomad_core::{
    group::view::Liveness,
    ledger::LedgerPage,
    model::{object::Version, time::UnixSecs},
};
use nomad_ports::PeerHandler as _;
use nomad_runtime::testing::until_restarted;

const SECOND: Duration = Duration::from_secs(1);

type Listing = BTreeMap<String, BTreeSet<NodeId>>;

async fn page(
    group: &TestGroup,
    key: u8,
    after: Option<ObjectId>,
    limit: usize,
) -> Result<LedgerPage, ControlError> {
    let member = group.member(key);
    let make = |reply| LedgerMsg::List { after, limit, reply };
    member.ledger.ask(&group.from, member.context(10_000), make).await.unwrap()
}

/// Lists the whole ledger through one member, page by page.
async fn list_ledger(group: &TestGroup, key: u8) -> Listing {
    let (mut after, mut listing) = (None, Listing::new());
    loop {
        let page = page(group, key, after, 7).await.unwrap();
        for listed in page.items {
            let nodes = listed.replicas.into_iter().map(|replica| replica.node).collect();
            assert_eq!(listing.insert(listed.id.to_string(), nodes), None);
        }
        after = page.next;
        if after.is_none() {
            return listing;
        }
    }
}

fn write_objects(group: &TestGroup, count: usize) -> Listing {
    let mut all = Listing::new();
    for n in 0..count {
        let id = format!("o{n}");
        group.write(&id, None);
        all.insert(id.clone(), group.replicas(&id).into_iter().collect());
    }
    all
}

fn ledger_status(member: &TestMember) -> CounterStatus {
    member.ledger_status_cell.read()
}

#[tokio::test(start_paused = true)]
async fn every_member_lists_replicas_of_all_objects() {
    let group = TestGroup::start(4, 2).await;
    let all = write_objects(&group, 40);
    advance(SECOND).await;
    for key in 1..=4 {
        assert!(list_ledger(&group, key).await == all, "member {key}");
    }
    let expires = UnixSecs(group.member(1).system.clock.wall().secs().0 + 5);
    group.write("brief", Some(expires));
    // Keep rounds from repairing the divergence.
    group
        .registers
        .unreachable
        .lock()
        .unwrap()
        .extend(group.members.iter().map(|member| member.node));
    group.write_at(&group.replicas("o1")[..1], "o1", None);
    advance(SECOND).await;
    let page = page(&group, 3, None, 1_000).await.unwrap();
    let brief = page.items.iter().find(|listed| listed.id.as_str() == "brief").unwrap();
    assert!(
        brief.replicas.len() == 3 && brief.replicas.iter().all(|h| h.expires_at == Some(expires))
    );
    let differ = page.items.iter().find(|listed| listed.id.as_str() == "o1").unwrap();
    let versions: BTreeSet<_> = differ.replicas.iter().map(|replica| replica.version).collect();
    assert_eq!((differ.replicas.len(), versions.len()), (3, 2));
    advance(5 * SECOND).await;
    assert!(list_ledger(&group, 4).await == all);
    // An object that stays under-replicated is counted.
    advance(10 * SECOND).await;
    let counted = ledger_status(group.member(2)).count.under_replicated.unwrap();
    assert_eq!((counted.objects, counted.sample), (1, vec![object("o1")]));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unreachable_member_is_missing_and_counts_after_a_grace_period() {
    let group = TestGroup::start(3, 1).await;
    let all = write_objects(&group, 30);
    let counted = || {
        let count = ledger_status(group.member(2)).count;
        (count.is_complete, count.replicas, count.under_replicated.unwrap().objects)
    };
    advance(10 * SECOND).await;
    assert_eq!((counted(), ledger_status(group.member(1)).incomplete_counts), ((true, 90, 0), 0));
    group.network.cut(node(1), node(3));
    assert_eq!(page(&group, 1, None, 10).await.unwrap().missing, [node(3)].into());
    group.set_liveness(3, Liveness::Suspect);
    advance(10 * SECOND).await;
    assert_eq!(counted(), (false, 60, 0));
    advance(30 * SECOND).await;
    assert_eq!(counted(), (false, 60, 30));
    assert!(ledger_status(group.member(1)).incomplete_counts > 0);
    group.network.heal(node(1), node(3));
    group.set_liveness(3, Liveness::Alive);
    advance(2 * CLEANUP).await;
    assert!(list_ledger(&group, 1).await == all && counted() == (true, 90, 0));
    // Without writes, nothing is counted.
    group.network.take_sent(node(1), node(3));
    group.network.take_sent(node(3), node(1));
    advance(10 * CLEANUP).await;
    let [there, back] = [(1, 3), (3, 1)].map(|(a, b)| group.network.take_sent(node(a), node(b)));
    // Includes the sweepers' anti-entropy, which uses the same link.
    assert!(there.bytes + back.bytes < 2_000, "{there:?} {back:?}");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn ledger_recovers_after_kill_under_load() {
    let group = TestGroup::start(3, 2).await;
    let mut all = Listing::new();
    for round in 0..4 {
        all.extend(write_objects(&group, 20 * (round + 1)));
        for key in [1, 3] {
            assert!(group.member(key).system.registry.kill("ledger"));
        }
        group.write("during", None);
        all.insert("during".into(), group.replicas("during").into_iter().collect());
        for key in [1, 3] {
            until_restarted(&group.member(key).system, "ledger", round as u64 + 1).await;
        }
        let complete = || ledger_status(group.member(1)).count.is_complete;
        until("the ledger is complete", 30 * SECOND, complete).await;
        advance(5 * SECOND).await;
        for key in 1..=3 {
            assert!(list_ledger(&group, key).await == all, "member {key} in round {round}");
        }
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn count_skips_tombstones_and_continues_without_a_super_peer() {
    let group = TestGroup::start(3, 1).await;
    for n in 0..2_500 {
        let id = object(&format!("deleted{n}"));
        let register = group.member(1).store.register(&id).unwrap();
        assert_eq!(register, None);
        let value = nomad_core::register::Value::Tombstone(nomad_core::register::Tombstone {
            version: Version { time: 1, node: 1 },
        });
        let accepted = nomad_core::register::Ballot { epoch: 1, counter: 1, node: 1 };
        let dead = nomad_core::register::Register {
            promised: accepted,
            accepted,
            value,
            ..Default::default()
        };
        persist(&group.member(2).store, &id, Some(dead));
    }
    let all = write_objects(&group, 2_200);
    advance(CLEANUP).await;
    assert_eq!(ledger_status(group.member(2)).count.replicas, 3 * 2_200);
    assert!(list_ledger(&group, 2).await == all);
    group.change_views(|view| view.super_peer = None);
    group.write("more", None);
    advance(2 * CLEANUP).await;
    assert!(group.members.iter().all(|member| ledger_status(member).count.objects == 2_201));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn write_at_other_members_is_counted_once() {
    let group = TestGroup::start(4, 1).await;
    advance(10 * SECOND).await;
    let before = ledger_status(group.member(1));
    let id = (0..).map(|n| format!("o{n}")).find(|id| !group.replicas(id).contains(&node(1)));
    group.write(&id.unwrap(), None);
    advance(10 * SECOND).await;
    assert!(group.members.iter().all(|member| ledger_status(member).count.replicas == 3));
    let after = ledger_status(group.member(1));
    assert_eq!(
        (after.reports - before.reports, after.changed_counts - before.changed_counts),
        (3, 1)
    );
    group.stop().await;
}

async fn add_reference(
    group: &TestGroup,
    at: u8,
    id: &str,
    peer: &str,
) -> Result<bool, ControlError> {
    let member = group.member(at);
    let make = |reply| LedgerMsg::AddReference { id: object(id), peer: peer.to_owned(), reply };
    member.ledger.ask(&group.from, member.context(5_000), make).await.unwrap()
}

async fn forget(group: &TestGroup, at: u8, peer: &str) -> Result<bool, ControlError> {
    let member = group.member(at);
    let make = |reply| LedgerMsg::Forget { peer: peer.to_owned(), reply };
    member.ledger.ask(&group.from, member.context(5_000), make).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn add_reference_is_verified_with_the_member() {
    let group = TestGroup::start(3, 2).await;
    group.write("known", None);
    for at in 1..=3 {
        assert_eq!(add_reference(&group, at, "known", "a:31").await, Ok(false), "{at}");
        for peer in ["a:31", "a:11", &node(2).to_string()] {
            let not_held = add_reference(&group, at, "no", peer).await.unwrap_err().to_string();
            assert!(not_held.contains("\"no\""), "{not_held}");
        }
        let unknown_peer =
            add_reference(&group, at, "known", "a:91").await.unwrap_err().to_string();
        assert!(unknown_peer.contains("a:91"), "{unknown_peer}");
    }
    group.network.cut(node(1), node(3));
    let silent = add_reference(&group, 1, "else", "a:31").await;
    assert!(matches!(silent, Err(ControlError::Unreachable { .. })), "{silent:?}");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn forget_applies_only_to_unreachable_members() {
    let group = TestGroup::start(4, 2).await;
    let all = write_objects(&group, 30);
    advance(SECOND).await;
    for at in 1..=4 {
        for peer in ["a:31", "a:32"] {
            let alive = forget(&group, at, peer).await.unwrap_err().to_string();
            assert!(alive.contains("alive"), "{alive}");
        }
        assert_eq!(forget(&group, at, "a:99").await, Ok(false));
    }
    group.network.partition(&[&[node(1), node(2), node(4)], &[node(3)]]);
    group.set_liveness(3, Liveness::Suspect);
    advance(SECOND).await;
    assert_eq!(forget(&group, 4, "a:31").await, Ok(true));
    assert_eq!(forget(&group, 4, "a:31").await, Ok(false));
    advance(SECOND).await;
    for at in [1, 2, 4] {
        let listing = list_ledger(&group, at).await;
        assert!(listing.values().all(|replicas| !replicas.contains(&node(3))), "{at}");
    }
    for (at, missing) in [(1, 1), (3, 3), (4, 0)] {
        assert_eq!(page(&group, at, None, 10).await.unwrap().missing.len(), missing, "{at}");
    }
    group.network.heal_all();
    group.set_liveness(3, Liveness::Alive);
    advance(2 * CLEANUP).await;
    assert!(list_ledger(&group, 4).await == all);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requests_fail_without_group() {
    let group = TestGroup::start(3, 1).await;
    group.change_views(|view| view.table = None);
    advance(SECOND).await;
    assert!(matches!(page(&group, 3, None, 10).await, Err(ControlError::NoGroup { .. })));
    assert!(matches!(
        add_reference(&group, 3, "a", "a:31").await,
        Err(ControlError::NoGroup { .. })
    ));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rpc_handler_rejects_bad_input() {
    let group = TestGroup::start(2, 2).await;
    advance(SECOND).await;
    let first = group.member(1);
    let handler = RpcHandler::new(first.system.clone(), first.ledger.clone());
    let trace = nomad_core::model::trace::TraceContext::default();
    for body in [&[][..], &[1], &[2, 0], &[1, 255, 255], &vec![1; 3 << 20]] {
        let body = bytes::Bytes::copy_from_slice(body);
        assert!(handler.handle_request(node(2), trace, body.clone()).await.is_err());
        handler.handle_notification(node(2), trace, body);
    }
    write_objects(&group, ENTRIES_MAX + 1);
    let request = LedgerRequest::Inventory { after: None, limit: u32::MAX };
    let body = codec::encode(codec::ENCODING, &request).unwrap();
    let response = handler.handle_request(node(2), trace, body).await.unwrap();
    let response = codec::decode(codec::ENCODING, &response);
    assert!(
        matches!(response, Ok(LedgerResponse::Inventory(it)) if it.entries.len() == ENTRIES_MAX)
    );
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn slow_member_is_left_out_before_the_deadline() {
    let group = TestGroup::start(2, 1).await;
    advance(SECOND).await;
    group.network.delay(node(1), node(2), 20 * SECOND);
    let member = group.member(2);
    let make = |reply| LedgerMsg::List { after: None, limit: 5, reply };
    let asked = member.ledger.ask(&group.from, member.context(300), make).await;
    assert_eq!(asked.unwrap().unwrap().missing, [node(1)].into());
    group.stop().await;
}
