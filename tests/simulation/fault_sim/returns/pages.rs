//! Nodes are killed between the pages of a wipe, a rescan, a purge and a salvage. A page has a few objects.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::fixture::{
    REPAIR_INTERVAL, Shape, WAIT_TIMEOUT, form_a_group, found_group, has_outbox_entries, settle,
    start_new_nodes, wait_until,
};
use crate::{
    Machine, World,
    fault_sim::{
        Summary, check_seeds, number, run_with,
        scenario::{Group, ids, retry, run, seconds},
    },
};
use nomad_core::group::control::{ControlError, ControlRequest};
use nomad_ports::{blocking, paging};
use nomad_service::WriteOptions;

const KINDS: [&str; 3] = ["kill in a wipe", "kill in a rescan", "kill in a salvage"];

/// The objects, by what happens to them after their creation.
struct Objects {
    unchanged: Vec<String>,
    updated: Vec<String>,
    deleted: Vec<String>,
}

impl Objects {
    async fn create(group: &Group) -> Self {
        let objects =
            Self { unchanged: ids("a", 40), deleted: ids("b", 20), updated: ids("c", 20) };
        for ids in [&objects.unchanged, &objects.updated, &objects.deleted] {
            group.put(ids, "old", None).await;
        }
        objects
    }

    /// Also waits for the purge of the tombstones.
    async fn change(&self, group: &Group) {
        group.put(&self.updated, "new", None).await;
        let delete = async |id: &String| {
            retry(&group.members[0], async |node| node.delete(id, WriteOptions::safe()).await).await
        };
        join_all(self.deleted.iter().map(delete)).await;
        sleep(2 * REPAIR_INTERVAL).await;
    }

    fn count_unchanged_on(&self, machine: &Machine) -> usize {
        self.unchanged.iter().filter(|id| machine.has_object(id)).count()
    }

    async fn check(&self, group: &Group) -> Result<(), String> {
        let replicas = group.members.len().min(3);
        let is_placed =
            |id: &String| group.members.iter().filter(|it| it.has_object(id)).count() == replicas;
        wait_until("some objects have too few or too many copies", || {
            self.unchanged.iter().all(is_placed)
        })
        .await?;
        for (ids, expected) in [
            (&self.unchanged, Some(&b"old"[..])),
            (&self.updated, Some(b"new")),
            (&self.deleted, None),
        ] {
            for (id, found) in ids.iter().zip(group.get(ids).await) {
                let has_stray_copy =
                    expected.is_none() && group.members.iter().any(|it| it.has_object(id));
                if has_stray_copy || found.as_ref().map(|it| &*it.value) != expected {
                    return Err(format!(
                        "{id} is {found:?} instead of {expected:?}, or has a stray copy"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Kills and restarts a node up to three times, each shortly after it is found at work. Returns how often it was still at work.
async fn interrupt(world: &World, machine: &Machine, is_at_work: impl Fn() -> bool) -> u64 {
    let mut hits = 0;
    for patience in [WAIT_TIMEOUT, Duration::from_secs(2), Duration::from_secs(2)] {
        let found = timeout(patience, async {
            while !is_at_work() {
                sleep(Duration::from_millis(4)).await;
            }
        });
        if found.await.is_err() {
            break;
        }
        sleep(world.random.millis(0..1 << world.random.below(9))).await;
        hits += u64::from(is_at_work());
        machine.kill();
        machine.start().await;
    }
    hits
}

async fn wipe(world: &World, group: &Group, objects: &Objects) -> Result<u64, String> {
    let absent = &group.members[2];
    seconds(1).await;
    absent.kill();
    wait_until("it is not removed", || form_a_group(&group.members[..2])).await?;
    objects.change(group).await;
    absent.start().await;
    let has_begun =
        || !absent.has_object(&objects.unchanged[0]) || !absent.has_object(&objects.deleted[0]);
    Ok(interrupt(world, absent, || {
        has_begun() && objects.deleted.iter().any(|id| absent.has_object(id))
    })
    .await)
}

async fn rescan(world: &World, group: &mut Group, objects: &Objects) -> Result<u64, String> {
    objects.change(group).await;
    let victim = Arc::clone(world.random.pick(&group.members).unwrap());
    let is_joint = || victim.group().is_some_and(|table| table.configuration().is_joint());
    let (joiners, hits) =
        tokio::join!(start_new_nodes(world, 1, &victim), interrupt(world, &victim, is_joint));
    group.members.extend(joiners?);
    Ok(hits)
}

async fn salvage(world: &World, group: &mut Group, objects: &Objects) -> Result<u64, String> {
    objects.change(group).await;
    group.members.drain(1..).for_each(|machine| machine.destroy());
    let survivor = &group.members[0];
    assert_eq!(objects.count_unchanged_on(survivor), objects.unchanged.len());
    Ok(interrupt(world, survivor, || has_outbox_entries(survivor)).await)
}

async fn scenario(seed: u64, world: World) -> Result<Summary, String> {
    paging::simulate(Some(1 + world.random.below(3)));
    let mut group = found_group(&world, Shape { capacity: 4, ..Shape::full(3) }).await?;
    let objects = Objects::create(&group).await;
    let kind = seed as usize % KINDS.len();
    let hits = match kind {
        0 => wipe(&world, &group, &objects).await?,
        1 => rescan(&world, &mut group, &objects).await?,
        _ => salvage(&world, &mut group, &objects).await?,
    };
    wait_until("the group is incomplete", || form_a_group(&group.members)).await?;
    settle(&world).await?;
    objects.check(&group).await?;
    Ok(Summary { digest: world.network.digest(), counts: [(KINDS[kind], hits)].into() })
}

#[test]
fn kills_between_pages_lose_and_resurrect_nothing() {
    let counts = check_seeds(if number("NOMAD_LONG").is_some() { 30 } else { 9 }, |seed| {
        run_with(seed, scenario)
    });
    assert!(number("NOMAD_SEED").is_some() || counts.values().all(|hits| *hits > 0), "{counts:?}");
}

#[test]
fn repair_ends_and_clients_keep_working_while_a_scan_takes_five_minutes() {
    run(
        |_| {},
        async |_, [group]: [Group; 1]| {
            for some in ids("stored", 3_000).chunks(100) {
                group.put(some, "old", None).await;
            }
            let absent = &group.members[2];
            absent.kill();
            seconds(10).await;
            let missed = ids("missed", 20);
            group.put(&missed, "new", None).await;
            seconds(10).await;

            // A scan reads one register in each 100 ms.
            paging::simulate(Some(1));
            blocking::simulate(Some(std::rc::Rc::new(|| Duration::from_millis(100))));
            absent.start().await;
            for id in ids("later", 20) {
                let put = group.members[0]
                    .call(|node| async move { node.put(&id, "1", WriteOptions::safe()).await });
                put.await.unwrap().unwrap();
                seconds(4).await;
            }
            assert!(missed.iter().all(|id| absent.has_object(id)));
            assert_eq!(
                absent.read(|node| node.backend().storage_stats.repair.read().is_current),
                Some(true)
            );
        },
    );
}

#[test]
fn removal_that_outlasts_its_request_is_not_reported_as_refused() {
    run(
        |_| {},
        async |_, [group]: [Group; 1]| {
            group.put(&ids("stored", 800), "old", None).await;
            let dead = &group.members[2];
            dead.kill();
            paging::simulate(Some(1));
            blocking::simulate(Some(std::rc::Rc::new(|| Duration::from_millis(100))));
            let request = ControlRequest::RemovePeer { name: dead.id().unwrap().to_string() };
            let result = group.members[0]
                .operate(|mut call| async move { call.control(request).await })
                .await;
            assert!(matches!(result, Some(Ok(Err(ControlError::Unknown { .. })))), "{result:?}");
            wait_until("it is not removed", || form_a_group(&group.members[..2])).await.unwrap();
        },
    );
}

#[test]
fn returning_member_is_not_ready_during_a_long_wipe() {
    run(
        |_| {},
        async |_, [group]: [Group; 1]| {
            let (stored, absent) = (ids("stored", 800), &group.members[2]);
            group.put(&stored, "old", None).await;
            // The other two members are a quorum, so this one may have few of the objects yet.
            let has_all = || stored.iter().all(|id| absent.has_object(id));
            wait_until("it lacks objects", has_all).await.unwrap();
            let request = ControlRequest::RemovePeer { name: absent.id().unwrap().to_string() };
            absent.kill();
            group.members[0].operate(|mut call| async move { call.control(request).await }).await;
            wait_until("it is not removed", || form_a_group(&group.members[..2])).await.unwrap();

            paging::simulate(Some(1));
            blocking::simulate(Some(std::rc::Rc::new(|| Duration::from_millis(100))));
            absent.start().await;
            let reason = || absent.read(|node| node.backend().unready_reason()).flatten();
            let is_wiping = || reason().is_some_and(|it| it.contains("former membership"));
            wait_until("it does not report the wipe", is_wiping).await.unwrap();
            wait_until("it is not ready", || absent.is_ready()).await.unwrap();
            let put = absent
                .call(|node| async move { node.put("later", "1", WriteOptions::safe()).await });
            put.await.unwrap().unwrap();
        },
    );
}
