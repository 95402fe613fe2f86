//! Fast writes and live moves meet a group that is down, a leave, and each other.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, heal, ids, run, seconds},
};
use crate::{Machine, World, until};
use nomad_config::Config;
use nomad_core::{
    group::control::ControlRequest,
    model::{change::Condition, position::Spot},
    world::Position,
};
use nomad_node::Node;
use nomad_service::{ErrorKind, ReadOptions, ServiceError, WriteOptions};

async fn put_fast(machine: &Machine, id: &str, value: &'static str) -> Result<(), ServiceError> {
    let options = WriteOptions::fast().when(Condition::Any);
    machine.call(|node| async move { node.put(id, value, options).await }).await.unwrap().map(drop)
}

/// Asserts that fast writes of existing objects reach their home within a second.
async fn assert_replicated_at_once(at: &Machine, home: &Group, ids: &[String]) {
    for result in join_all(ids.iter().map(|id| put_fast(at, id, "new"))).await {
        result.unwrap();
    }
    seconds(1).await;
    let values = home.get(ids).await.into_iter().map(|object| object.unwrap().value);
    assert_eq!(values.filter(|value| value == "new").count(), ids.len());
}

#[test]
fn backlog_for_a_group_that_is_down_delays_no_other_write() {
    run(
        |_| {},
        async |_, [own, down]: [Group; 2]| {
            let healthy = ids("healthy", 20);
            own.put(&healthy, "old", None).await;
            down.power_off();
            seconds(5).await;
            // The group that is down has the directory slots of half of them.
            for some in ids("waiting", 2_000).chunks(500) {
                join_all(some.iter().map(|id| put_fast(&own.members[1], id, ""))).await;
            }
            seconds(3).await;
            assert_replicated_at_once(&own.members[1], &own, &healthy).await;
        },
    );
}

#[test]
fn backlog_for_a_group_that_is_down_does_not_fill_the_outbox() {
    let configure = |config: &mut Config| config.limits.outbox_entries = 100;
    run(configure, async |_, [own, down]: [Group; 2]| {
        let healthy = ids("healthy", 20);
        own.put(&healthy, "old", None).await;
        down.power_off();
        // Until then the group is not known to be unreachable.
        seconds(20).await;
        let mut refusals = Vec::new();
        for some in ids("waiting", 600).chunks(20) {
            let results = join_all(some.iter().map(|id| put_fast(&own.members[1], id, ""))).await;
            refusals.extend(results.into_iter().filter_map(Result::err));
            seconds(1).await;
        }
        assert_replicated_at_once(&own.members[1], &own, &healthy).await;
        assert!(refusals.last().unwrap().to_string().contains(&down.name), "{refusals:?}");
    });
}

#[test]
fn leave_keeps_no_acknowledged_fast_write_behind() {
    run(
        |_| {},
        async |_, [own, _]: [Group; 2]| {
            let (leaver, ids) = (&own.members[2], ids("note", 1_000));
            let put = async |(n, id): (u64, &String)| {
                sleep(Duration::from_millis(2 * n)).await;
                put_fast(leaver, id, "").await.is_ok().then(|| id.clone())
            };
            let leave = async {
                sleep(Duration::from_millis(300)).await;
                assert!(leaver.control(ControlRequest::Leave).await);
                let has_left = || leaver.group().is_none().then_some(()).ok_or_else(String::new);
                until(SETTLE_TIMEOUT, has_left).await.unwrap();
            };
            let (acknowledged, ()) = tokio::join!(join_all((0..).zip(&ids).map(put)), leave);
            leaver.destroy();
            let acknowledged: Vec<_> = acknowledged.into_iter().flatten().collect();
            assert!(acknowledged.len() > 100);
            assert_eq!(own.get(&acknowledged).await.iter().flatten().count(), acknowledged.len());
        },
    );
}

#[test]
fn restarted_outbox_takes_no_write_that_began_before_the_leave() {
    run(
        |_| {},
        async |world: World, [own, other]: [Group; 2]| {
            let (leaver, ids) = (&own.members[2], ids("note", 3));
            other.put(&ids, "old", None).await;
            // The lookups of the writes wait for this group.
            other.isolate(&world);
            let leave = async {
                sleep(Duration::from_millis(100)).await;
                assert!(leaver.control(ControlRequest::Leave).await);
                let kill = |node: &Node| node.backend().service.system.registry.kill("outbox");
                assert_eq!(leaver.read(kill), Some(true));
            };
            tokio::join!(join_all(ids.iter().map(|id| put_fast(leaver, id, "new"))), leave);
            assert!(!ids.iter().any(|id| leaver.has_fast_write(id)));
        },
    );
}

#[test]
fn leave_is_refused_while_fast_writes_cannot_be_replicated() {
    run(
        |_| {},
        async |world: World, [own, other]: [Group; 2]| {
            let (leaver, ids) = (&own.members[2], ids("note", 3));
            other.put(&ids, "old", None).await;
            other.isolate(&world);
            for id in &ids {
                put_fast(leaver, id, "new").await.unwrap();
            }
            let name = leaver.id().unwrap().to_string();
            for request in [ControlRequest::Leave, ControlRequest::PeerLeaves { name }] {
                let leave = |mut call: nomad_service::ServiceCall| async move {
                    call.control(request).await
                };
                let error = leaver.operate(leave).await.unwrap().unwrap_err().to_string();
                assert!(error.contains("3 fast writes") && error.contains(&other.name), "{error}");
            }
            put_fast(leaver, "still a member", "").await.unwrap();
            heal(&world);
            seconds(20).await;
            assert!(leaver.control(ControlRequest::Leave).await);
            assert!(own.get(&ids).await.iter().flatten().all(|object| object.value == "new"));
        },
    );
}

#[test]
fn live_move_after_a_removed_position_wins_throughout() {
    run(
        |_| {},
        async |_, [group]: [Group; 1]| {
            let ids = ids("van", 8);
            group.put(&ids, "", Some(group.site)).await;
            for (n, id) in (0..).zip(&ids) {
                let at = Position { x: 2.0, y: 2.0 };
                let check = |node: Arc<Node>| async move {
                    // The first move of an object is persisted at once, and a later one is not.
                    if n % 2 == 0 {
                        node.move_live(id, Spot::of(Position::default())).await.unwrap();
                        sleep(Duration::from_millis(100)).await;
                    }
                    let options = if n < 4 { WriteOptions::fast() } else { WriteOptions::safe() };
                    node.move_to(id, None, options).await.unwrap();
                    node.move_live(id, Spot::of(at)).await.unwrap();
                    for ms in (0..2_000).step_by(2) {
                        let object = node.get(id, ReadOptions::fast()).await.unwrap().unwrap();
                        let found = object.position.and_then(|it| it.spot).map(|spot| spot.at);
                        assert_eq!(found, Some(at), "{id} after {ms} ms");
                        sleep(Duration::from_millis(2)).await;
                    }
                };
                group.members[0].call(check).await.unwrap();
            }
        },
    );
}

/// The member that has taken the puts cannot reach the group that records the homes of some of their ids.
#[test]
fn move_does_not_miss_a_put_whose_member_cannot_flush_it() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let (items, [first, second, _]) = (ids("item", 16), &home.members[..]) else {
                unreachable!()
            };
            world.network.set_sides(first.host, 1);
            other.members.iter().for_each(|member| world.network.set_sides(member.host, 2));
            for result in join_all(items.iter().map(|id| put_fast(first, id, "new"))).await {
                result.unwrap();
            }

            let send = async |id: &String, node: Arc<Node>| {
                node.move_to(id, Some(Spot::of(home.site)), WriteOptions::fast()).await
            };
            let moves = items.iter().map(|id| second.call(|node| send(id, node)));
            let results = join_all(moves).await.into_iter().map(Option::unwrap);
            let refusals = Vec::from_iter(results.filter_map(Result::err));
            assert!(!refusals.is_empty(), "no put waits");
            assert!(refusals.iter().all(|it| it.kind() == ErrorKind::Unavailable), "{refusals:?}");

            heal(&world);
            seconds(10).await;
            for id in &items {
                second.call(|node| send(id, node)).await.unwrap().unwrap();
            }
        },
    );
}
