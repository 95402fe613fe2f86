//! Tests of a group's sweepers over in-memory links, with paused time and fake rounds.

use super::*;
use crate::{
    rpc::{codec, handler::RpcHandler},
    test_group::{CLEANUP, TestGroup, advance, node, persist, until},
    test_tree::object,
};
use nomad_core::{
    group::view::Liveness,
    model::time::{UnixMs, UnixSecs},
    register::Value,
    repair::RepairStatus,
};
use nomad_ports::PeerHandler as _;
use nomad_runtime::{RequestContext, testing::until_restarted};

const SECOND: Duration = Duration::from_secs(1);

fn round_count(group: &TestGroup) -> usize {
    group.registers.rounds.lock().unwrap().len()
}

fn total(group: &TestGroup, of: impl Fn(&RepairStatus) -> u64) -> u64 {
    group.members.iter().map(|member| of(&member.repair_status_cell.read())).sum()
}

/// Asserts that all replicas of these objects exist and are equal.
fn assert_replicas_equal(group: &TestGroup, ids: impl Iterator<Item = String>) {
    for id in ids {
        let held = group.replicas(&id).into_iter().map(|node| {
            let member = group.members.iter().find(|member| member.node == node).unwrap();
            member.store.register(&object(&id)).unwrap().map(|register| register.accepted)
        });
        let held: Vec<_> = held.collect();
        assert!(
            held[0].is_some() && held.iter().all(|accepted| *accepted == held[0]),
            "{id} {held:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn equal_replicas_need_no_repair_round() {
    let group = TestGroup::start(3, 1).await;
    for n in 0..300 {
        group.write(&format!("o{n}"), None);
    }
    advance(CLEANUP).await;
    assert_eq!((round_count(&group), total(&group, |status| status.equal)), (0, 6));
    assert!(
        group.members.iter().all(|member| member.repair_status_cell.read().running_since.is_none())
    );
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lagging_replica_is_repaired_on_return() {
    let group = TestGroup::start(4, 1).await;
    advance(CLEANUP).await;
    group.set_liveness(4, Liveness::Suspect);
    group.network.partition(&[&[node(1), node(2), node(3)], &[node(4)]]);
    group.registers.unreachable.lock().unwrap().insert(node(4));
    for n in 0..1_500 {
        let id = format!("o{n}");
        let up: Vec<_> = group.replicas(&id).into_iter().filter(|at| *at != node(4)).collect();
        group.write_at(&up, &id, None);
    }
    advance(SECOND).await;
    group.registers.unreachable.lock().unwrap().clear();
    group.network.heal_all();
    group.set_liveness(4, Liveness::Alive);
    let lags = (0..1_500).filter(|n| group.replicas(&format!("o{n}")).contains(&node(4))).count();
    let compared = || total(&group, |status| status.repaired) >= lags as u64;
    until("most replicas are repaired", CLEANUP / 2, compared).await;
    advance(CLEANUP / 4).await;
    assert_replicas_equal(&group, (0..1_500).map(|n| format!("o{n}")));
    advance(CLEANUP).await;
    assert_eq!(total(&group, |status| status.left), 0);
    // Two members may find the same difference before either repairs it, but not often.
    assert!(round_count(&group) < 2 * lags, "{} rounds for {lags}", round_count(&group));
    let before = round_count(&group);
    advance(Duration::from_secs(1_300)).await;
    assert_eq!(round_count(&group), before);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn corrupt_replica_is_rewritten() {
    let group = TestGroup::start(3, 1).await;
    for id in ["a", "b"] {
        group.write(id, None);
    }
    let store = &group.member(2).store;
    store.corrupt(&object("a"));
    let get = || store.get(&object("a"), UnixMs(1));
    assert!(get().is_err(), "a corrupt replica is not served");
    assert_eq!((store.stats().damaged, store.stats().damaged_left), (1, 1));
    advance(10 * SECOND).await;
    assert!(get().unwrap().is_some());
    assert_replicas_equal(&group, ["a", "b"].map(str::to_owned).into_iter());
    assert_eq!((round_count(&group), store.stats().damaged_left), (1, 0));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn repair_finishes_despite_repeated_kills() {
    let group = TestGroup::start(3, 1).await;
    for n in 0..1_200 {
        let id = format!("o{n}");
        group.write_at(&group.replicas(&id)[..2], &id, None);
    }
    for round in 1..=4 {
        advance(Duration::from_millis(2_050)).await;
        for member in &group.members {
            assert!(member.system.registry.kill("repair_sweeper"));
        }
        for member in &group.members {
            until_restarted(&member.system, "repair_sweeper", round).await;
        }
    }
    advance(CLEANUP).await;
    assert_replicas_equal(&group, (0..1_200).map(|n| format!("o{n}")));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn tombstones_are_purged_once_all_watermarks_pass() {
    let group = TestGroup::start(3, 1).await;
    let soon = UnixSecs(group.member(1).system.clock.wall().secs().0 + 5);
    for n in 0..50 {
        group.write(&format!("o{n}"), Some(soon));
    }
    group.write("kept", None);
    advance(2 * CLEANUP).await;
    let value = |key, id: &str| {
        let register = group.member(key).store.register(&object(id)).unwrap();
        register.map(|register| register.value)
    };
    assert!(matches!(value(1, "o7"), Some(Value::Tombstone(_))), "{:?}", value(1, "o7"));
    assert_eq!(total(&group, |status| status.expired), 50);
    advance(Duration::from_secs(700)).await;
    assert_eq!(total(&group, |status| status.retained_tombstones), 50);
    let high = Version { time: 1 << 40, node: 0 };
    group.registers.watermarks.lock().unwrap().extend([(node(1), high), (node(2), high)]);
    // The third member reports no watermark, so nothing is purged.
    group.registers.watermarks.lock().unwrap().remove(&node(3));
    advance(Duration::from_secs(700)).await;
    assert_eq!(total(&group, |status| status.purged), 0);
    assert_eq!(group.member(1).repair_status_cell.read().gc_blocked_by, Some(node(3)));
    group.registers.watermarks.lock().unwrap().insert(node(3), high);
    advance(Duration::from_secs(700)).await;
    assert_eq!(total(&group, |status| status.purged), 50);
    for key in 1..=3 {
        assert_eq!(value(key, "o7"), None);
        assert!(value(key, "kept").is_some());
    }
    group.stop().await;
}

async fn repair(group: &TestGroup, at: u8, ids: &[&str]) -> Result<bool, ReplicationError> {
    let member = group.member(at);
    let ids = ids.iter().map(|id| object(id)).collect();
    let make = |reply| RepairSweeperMsg::Repair { ids, reply };
    member.sweeper.ask(&group.from, member.context(5_000), make).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn on_demand_repair_fixes_named_objects() {
    let group = TestGroup::start(4, 1).await;
    for n in 0..40 {
        let id = format!("o{n}");
        group.write_at(&group.replicas(&id)[1..], &id, None);
    }
    let names: Vec<_> = (0..40).map(|n| format!("o{n}")).collect();
    let ids: Vec<_> = names.iter().map(String::as_str).collect();
    assert_eq!(repair(&group, 1, &ids).await, Ok(true));
    assert_replicas_equal(&group, names.iter().cloned());
    assert_eq!(round_count(&group), 40);
    assert_eq!(repair(&group, 4, &["o1", "o1", "never"]).await, Ok(false));
    assert_eq!((round_count(&group), repair(&group, 2, &[]).await), (41, Ok(true)));
    let away = group.replicas("o3");
    group.registers.unreachable.lock().unwrap().extend(&away[..2]);
    let refused = repair(&group, 2, &["o3"]).await;
    assert_eq!(refused, Err(ReplicationError::NoQuorum { responded: 1, needed: 2 }));
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn empty_register_does_not_interrupt_anti_entropy() {
    let group = TestGroup::start(3, 1).await;
    group.write("a", None);
    advance(CLEANUP).await;
    let before = total(&group, |status| status.interrupted);
    // One member has an empty register of an object that never existed.
    let register = nomad_core::register::Register::default();
    persist(&group.member(1).store, &object("b"), Some(register));
    for member in &group.members {
        let sweep = |reply| RepairSweeperMsg::Sweep { reply };
        let members = member.sweeper.ask(&group.from, RequestContext::default(), sweep).await;
        assert_eq!(members, Ok(2));
    }
    advance(CLEANUP).await;
    assert_eq!(total(&group, |status| status.interrupted), before);
    assert_eq!(total(&group, |status| status.differing), 0);
    assert_eq!(total(&group, |status| status.requested), 0);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn requests_from_non_members_or_other_epochs_are_refused() {
    let group = TestGroup::start(2, 1).await;
    advance(SECOND).await;
    let first = group.member(1);
    let handler = RpcHandler::new(first.system.clone(), first.sweeper.clone());
    let trace = nomad_core::model::trace::TraceContext::default();
    for body in [&[][..], &[1], &[2, 0], &[1, 255], &vec![1; 1 << 20]] {
        assert!(
            handler
                .handle_request(node(2), trace, bytes::Bytes::copy_from_slice(body))
                .await
                .is_err()
        );
    }
    let epoch = first.view.load().epoch();
    let ask = async |from, request: &RepairRequest| {
        let body = codec::encode(codec::ENCODING, request).unwrap();
        let response = handler.handle_request(node(from), trace, body).await.unwrap();
        codec::decode::<RepairResponse>(codec::ENCODING, &response).unwrap()
    };
    let watermark = |group: &str, epoch| RepairRequest::Watermark { group: group.into(), epoch };
    assert_eq!(
        ask(2, &watermark("group-x", epoch)).await,
        RepairResponse::Watermark(Version::default())
    );
    assert_eq!(ask(2, &watermark("group-x", epoch + 1)).await, RepairResponse::WrongScope);
    assert_eq!(ask(2, &watermark("group-y", epoch)).await, RepairResponse::WrongScope);
    assert_eq!(ask(9, &watermark("group-x", epoch)).await, RepairResponse::WrongScope);
    let ids = vec![object("a"); nomad_core::repair::HEADS_MAX + 1];
    let many = RepairRequest::Heads { group: "group-x".into(), epoch, ids };
    assert_eq!(ask(2, &many).await, RepairResponse::WrongScope);
    group.registers.watermarks.lock().unwrap().clear();
    assert_eq!(ask(2, &watermark("group-x", epoch)).await, RepairResponse::Busy);
    group.stop().await;
}
