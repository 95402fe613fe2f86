//! A node's fast reads and writes see its earlier writes, whichever replicas store them first.

use std::{iter::repeat, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{SETTLE_TIMEOUT, setup::start_in_order};
use crate::{Machine, World, base_config, network::Conditions, until};
use nomad_core::model::{change::Condition, object::Version};
use nomad_node::{Node, Transaction};
use nomad_service::{ErrorKind, ReadOptions, ServiceError, WriteOptions};

async fn replace_and_read(node: Arc<Node>) -> Result<(), ServiceError> {
    for round in 1..=60 {
        let [old, new] = [round - 1, round].map(|number| format!("object:{number}"));
        node.transaction(Transaction::new().delete(&old).put(&new, "")).await?;
        for ms in 0..20 {
            for (id, exists) in [(&new, true), (&old, false)] {
                let found = node.get(id, ReadOptions::fast()).await?;
                assert_eq!(found.is_some(), exists, "{id}, {ms} ms after the commit");
            }
            sleep(Duration::from_millis(1)).await;
        }

        // A transaction on one object has no intent.
        let only = format!("only:{round}");
        node.transaction(Transaction::new().put(&only, "")).await?;
        node.transaction(Transaction::new().delete(&only)).await?;
        node.put(&only, "", WriteOptions::fast().when(Condition::Absent)).await?;
        assert!(node.get(&only, ReadOptions::fast()).await?.is_some(), "{only} after its create");
    }
    Ok(())
}

/// Writes a few objects that all other nodes write too, and reads each write back for a while.
async fn write_and_read(node: Arc<Node>, options: WriteOptions) -> Result<(), ServiceError> {
    for round in 0..120 {
        let id = format!("object:{}", round % 4);
        let own = node.put(&id, "", options.clone().when(Condition::Any)).await?.version;
        for ms in 0..20 {
            let found = node.get(&id, ReadOptions::fast()).await?.map(|object| object.version);
            assert!(found >= own, "{id}: {found:?}, {ms} ms after the node's own {own:?}");
            sleep(Duration::from_millis(1)).await;
        }
    }
    Ok(())
}

/// Follows each safe write at once by a fast operation that depends on it.
async fn delete_and_recreate(node: Arc<Node>) -> Result<(), ServiceError> {
    let id = "object";
    for _ in 0..40 {
        node.put(id, "", WriteOptions::safe()).await?;
        node.delete(id, WriteOptions::safe()).await?;
        node.put(id, "", WriteOptions::fast()).await?;
        let version = node.update(id, "", WriteOptions::safe()).await?.version.unwrap();
        node.update(id, "", WriteOptions::fast().when(Condition::Version(version))).await?;
        node.delete(id, WriteOptions::safe()).await?;
        assert_eq!(node.get(id, ReadOptions::fast()).await?, None, "after the delete");
    }
    Ok(())
}

/// Runs a scenario on groups of `size` members. Of five, two are no replica of an object.
fn run(groups: usize, size: usize, scenario: impl AsyncFnOnce(World)) {
    // Messages are quicker than disks.
    let conditions = Conditions { base_ms: 0.1, side_ms: 0.0, jitter: 0.5, loss: 0.0 };
    crate::run(1, conditions, async |world: World| {
        start_in_order(&world, &base_config(), groups, size).await.unwrap();
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        scenario(world).await;
    });
}

#[test]
fn fast_operations_see_the_nodes_transactions() {
    run(1, 5, async |world| world.machines()[1].call(replace_and_read).await.unwrap().unwrap());
}

fn check_own_writes(groups: usize, options: WriteOptions) {
    run(groups, 5, async |world| {
        let machines = world.machines();
        let writers =
            machines.iter().map(|it| it.call(|node| write_and_read(node, options.clone())));
        for ended in join_all(writers).await {
            ended.unwrap().unwrap();
        }
    });
}

#[test]
fn fast_reads_see_the_nodes_fast_writes_under_contention() {
    check_own_writes(1, WriteOptions::fast());
}

#[test]
fn fast_reads_see_the_nodes_safe_writes_under_contention() {
    check_own_writes(1, WriteOptions::safe());
}

#[test]
fn every_member_can_write_an_object_that_another_writes_without_a_pause() {
    let put = async |node: &Node| {
        node.put("object", "", WriteOptions::safe().when(Condition::Any)).await.unwrap();
    };
    run(1, 5, async |world| {
        let machines = world.machines();
        for (busy, other) in machines.iter().flat_map(|busy| repeat(busy).zip(&machines)) {
            let without_pause = busy.call(async |node| {
                loop {
                    put(&node).await;
                }
            });
            let twice = other.call(async |node| {
                for _ in 0..2 {
                    sleep(Duration::from_millis(50)).await;
                    put(&node).await;
                }
            });
            tokio::select! {
                ended = twice => ended.unwrap(),
                _ = without_pause => panic!("the node has stopped"),
            }
        }
    });
}

#[test]
fn fast_reads_see_the_nodes_writes_to_other_groups() {
    check_own_writes(2, WriteOptions::fast());
}

#[test]
fn fast_operations_see_the_nodes_safe_deletes_and_updates() {
    run(1, 5, async |world| {
        for machine in world.machines() {
            machine.call(delete_and_recreate).await.unwrap().unwrap();
        }
    });
}

/// Lets one node delete an object and another create it again, and then isolates the first. Returns
/// that node and the object's version.
async fn isolate_deleter(world: &World) -> (Arc<Machine>, Option<Version>) {
    let machines = world.machines();
    let (deleter, creator) = (&machines[1], &machines[2]);
    let create = async |node: Arc<Node>| node.put("object", "", WriteOptions::safe()).await;
    let delete = async |node: Arc<Node>| node.delete("object", WriteOptions::safe()).await;
    creator.call(create).await.unwrap().unwrap();
    deleter.call(delete).await.unwrap().unwrap();
    let created = creator.call(create).await.unwrap().unwrap();
    sleep(Duration::from_secs(1)).await;
    for machine in &machines {
        world.network.set_sides(machine.host, if machine.host == deleter.host { 2 } else { 1 });
    }
    (Arc::clone(deleter), created.version)
}

#[test]
fn fast_reads_without_a_majority_wait_only_once_for_an_own_write() {
    run(1, 3, async |world| {
        let (deleter, created) = isolate_deleter(&world).await;
        for limit_ms in [2_000, 1] {
            let read = async |node: Arc<Node>| node.get("object", ReadOptions::fast()).await;
            let found = timeout(Duration::from_millis(limit_ms), deleter.call(read)).await;
            assert_eq!(found.unwrap().unwrap().unwrap().map(|object| object.version), created);
        }
    });
}

#[test]
fn fast_write_without_a_majority_is_decided_locally_after_an_own_write() {
    run(1, 3, async |world| {
        let (deleter, _) = isolate_deleter(&world).await;
        let options = WriteOptions::fast().when(Condition::Absent);
        let create = async |node: Arc<Node>| node.put("object", "", options).await;
        let error = deleter.call(create).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Exists, "{error}");
    });
}
