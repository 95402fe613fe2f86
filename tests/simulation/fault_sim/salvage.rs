//! A former member joins another group, and still has the replicas of its own.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    clients::number_in,
    scenario::{Group, add_one, heal, ids, isolate, keyed_call, run, seconds},
};
use crate::{Machine, World, until};
use nomad_core::group::control::ControlRequest;
use nomad_node::Node;

async fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    until(SETTLE_TIMEOUT, || is_true().then_some(()).ok_or_else(|| what.to_owned())).await.unwrap();
}

async fn numbers(group: &Group, ids: &[String]) -> Vec<i64> {
    group.get(ids).await.into_iter().map(|object| number_in(&object.unwrap().value)).collect()
}

#[test]
fn commit_that_only_a_former_member_has_takes_no_effect() {
    // Messages that are on their way at the cut still arrive, so not every cut meets a commit.
    assert!((0..30).any(cut_commits_after), "no commit was accepted by one replica alone");
}

/// Cuts off the coordinator `delay_ms` after its first commit. Returns whether that has left it
/// alone with a commit, whose consequences are then checked.
fn cut_commits_after(delay_ms: u64) -> bool {
    let mut aborted = 0;
    run(
        |config| config.group.quorum_loss_grace = Duration::from_secs(60),
        async |world: World, [home, other]: [Group; 2]| {
            let (primaries, secondaries) = (ids("a", 60), ids("b", 60));
            home.put(&primaries, "0", None).await;
            other.put(&secondaries, "0", None).await;
            seconds(2).await;

            // The transactions start one after another, so that the cut meets some in their commit.
            let coordinator = &home.members[2];
            let pay = async |n: usize| {
                sleep(Duration::from_millis(n as u64)).await;
                let operations = vec![add_one(&primaries[n]), add_one(&secondaries[n])];
                let pay = |node: Arc<Node>| async move {
                    keyed_call(&node, n as u128 + 1, None).transaction(operations).await
                };
                coordinator.call(pay).await
            };
            let is_alone = |id: &&String| {
                coordinator.has_commit(id)
                    && home.members[..2].iter().all(|it| it.is_locked(id) && !it.has_commit(id))
            };
            let cut = async {
                for _ in 0..1_000 {
                    if primaries.iter().any(|id| is_alone(&id)) {
                        sleep(Duration::from_millis(delay_ms)).await;
                        return isolate(&world, std::slice::from_ref(coordinator));
                    }
                    sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::join!(join_all((0..primaries.len()).map(pay)), cut);
            seconds(20).await;
            let decided = numbers(&home, &primaries).await;
            let is_aborted = |(id, n): &(&String, &i64)| **n == 0 && coordinator.has_commit(id);
            aborted = primaries.iter().zip(&decided).filter(is_aborted).count();
            if aborted == 0 {
                return;
            }

            wait_until("it stays", || is_in_another_group(coordinator, &home)).await;
            heal(&world);
            seconds(120).await;
            assert_eq!(numbers(&home, &primaries).await, decided);
            assert_eq!(numbers(&other, &secondaries).await, decided);
            assert_eq!(conflicts(coordinator), aborted as u64);
        },
    );
    aborted > 0
}

#[test]
fn commit_of_a_lost_group_takes_effect_from_its_last_replica() {
    run(
        |config| config.group.quorum_loss_grace = Duration::from_secs(60),
        async |_, [adopter, lost]: [Group; 2]| {
            let ids = ids("a", 2);
            lost.put(&ids, "0", None).await;
            seconds(3).await;
            let survivor = &lost.members[2];
            let operations = ids.iter().map(|id| add_one(id)).collect();
            let pay = |node: Arc<Node>| async move {
                keyed_call(&node, 1, None).transaction(operations).await
            };
            survivor.call(pay).await.unwrap().unwrap();
            lost.members[..2].iter().for_each(|machine| machine.power_off());
            assert!(survivor.has_commit(&ids[0]));

            wait_until("it stays", || is_in_another_group(survivor, &lost)).await;
            seconds(30).await;
            adopter.adopt(&lost).await;
            seconds(120).await;
            assert_eq!(numbers(&adopter, &ids).await, [1, 1]);
            assert_eq!(conflicts(survivor), 0);
        },
    );
}

#[test]
fn node_that_has_left_salvages_nothing_after_a_restart() {
    run(
        |_| {},
        async |world: World, [home, _]: [Group; 2]| {
            let (leaver, ids) = (&home.members[2], ids("note", 20));
            home.put(&ids, "0", None).await;
            assert!(leaver.control(ControlRequest::Leave).await);
            wait_until("it stays", || leaver.group().is_none()).await;
            seconds(1).await;
            assert!(ids.iter().all(|id| leaver.has_value(id)));
            leaver.kill();

            // Alone, it founds a group, and could merge nothing that it has salvaged.
            isolate(&world, std::slice::from_ref(leaver));
            leaver.start().await;
            leaver.init().await;
            wait_until("it has no group", || is_in_another_group(leaver, &home)).await;
            seconds(10).await;
            assert!(!ids.iter().any(|id| leaver.has_value(id) || leaver.has_fast_write(id)));
        },
    );
}

fn is_in_another_group(machine: &Machine, former: &Group) -> bool {
    machine.group().is_some_and(|group| group.name != former.name)
}

fn conflicts(machine: &Machine) -> u64 {
    machine.read(|node| node.backend().storage_stats.conflicts.found()).unwrap()
}
