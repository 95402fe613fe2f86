//! What outlasts days: the copies of a silent group, the deletes that supersede them (home rule 16), and the
//! lost-and-found.
//!
//! The days pass while all nodes are stopped, which costs nothing.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    crossings::call,
    scenario::{Group, heal, ids, isolate, retry, run, seconds},
};
use crate::{Machine, World, until};
use nomad_config::Config;
use nomad_core::read::{adoption_report::AdoptionReport, conflict::ConflictKey};
use nomad_node::Node;
use nomad_service::WriteOptions;

const HOUR_SECS: u64 = 3_600;
const DAY_SECS: u64 = 24 * HOUR_SECS;
/// A holder first drops expired copies ten minutes after its start.
const CLEANUP_SECS: u64 = 630;
const OBJECTS: usize = 20;

/// Stops the running nodes for a time.
async fn stop_for(world: &World, secs: u64) {
    let machines = world.running();
    machines.iter().for_each(|machine| machine.kill());
    seconds(secs).await;
    join_all(machines.iter().map(|machine| machine.start())).await;
}

/// Lets a group die, and the survivors drop whatever has expired three days later.
async fn die_three_days_ago(world: &World, group: &Group) {
    group.members.iter().for_each(|machine| machine.destroy());
    seconds(60).await;
    stop_for(world, 3 * DAY_SECS).await;
    seconds(CLEANUP_SECS).await;
}

async fn delete(group: &Group, ids: &[String]) {
    let delete = async |id: &String| {
        retry(&group.members[0], async |node| node.delete(id, WriteOptions::safe()).await).await
    };
    join_all(ids.iter().map(delete)).await;
}

/// Tombstones are purged after a comparison of the replicas.
fn repair_often(config: &mut Config) {
    config.schedule.repair = Duration::from_secs(60);
}

/// Waits until a group has purged its tombstones. That takes a home floor above them, and so a leader of an hour.
async fn purge(world: &World, home: &Group, ids: &[String]) {
    seconds(3).await;
    stop_for(world, 2 * HOUR_SECS).await;
    seconds(HOUR_SECS).await;
    let has_tombstone = |machine: &Arc<Machine>| ids.iter().any(|id| machine.has_value(id));
    let is_purged = || match home.members.iter().any(has_tombstone) {
        true => Err("the tombstones are not purged".to_owned()),
        false => Ok(()),
    };
    until(Duration::from_secs(600), is_purged).await.unwrap();
}

async fn assert_deleted(reader: &Group, ids: &[String]) {
    let objects = reader.get(ids).await.into_iter().flatten();
    assert_eq!(Vec::from_iter(objects.map(|it| it.id.to_string())), [""; 0], "they are back");
}

async fn assert_values(reader: &Group, ids: &[String], value: &str) {
    let objects = reader.get(ids).await.into_iter().flatten();
    let count = objects.filter(|object| object.value == value).count();
    assert_eq!(count, ids.len(), "objects with the value {value:?}");
}

async fn adoption_report(adopter: &Group, lost: &Group) -> AdoptionReport {
    let name = lost.name.as_str().into();
    let fetch = async |node: Arc<Node>| call(&node).admin().adoption_report(&name, None).await;
    for _ in 0..SETTLE_TIMEOUT.as_secs() {
        let (_, report) = retry(&adopter.members[0], &fetch).await;
        if !report.is_running {
            return report;
        }
        seconds(1).await;
    }
    panic!("the report on {} does not end", lost.name);
}

#[test]
fn group_declared_lost_three_days_after_its_death_is_adopted() {
    run(
        |_| {},
        async |world, [adopter, lost]: [Group; 2]| {
            let (kept, deleted) = (ids("kept", OBJECTS), ids("deleted", OBJECTS));
            lost.put(&[&kept[..], &deleted[..]].concat(), "paid", None).await;
            seconds(3).await;
            delete(&lost, &deleted).await;
            seconds(3).await;
            die_three_days_ago(&world, &lost).await;
            adopter.adopt(&lost).await;
            assert_deleted(&adopter, &deleted).await;
            assert_values(&adopter, &kept, "paid").await;
            assert_eq!(adoption_report(&adopter, &lost).await.items, []);
        },
    );
}

/// The third group keeps copies of the former home that no tombstone has replaced.
#[test]
fn long_objects_purged_at_their_next_home_stay_deleted_when_the_former_one_is_adopted_days_later() {
    if nomad_doubles::skip_long() {
        return;
    }
    run(repair_often, async |world, [next, former, _]: [Group; 3]| {
        let (kept, deleted) = (ids("kept", OBJECTS), ids("deleted", 3 * OBJECTS));
        former.put(&[&kept[..], &deleted[..]].concat(), "paid", None).await;
        seconds(3).await;
        for id in &deleted {
            assert!(former.transfer(id, &next).await);
        }
        delete(&next, &deleted).await;
        purge(&world, &next, &deleted).await;
        die_three_days_ago(&world, &former).await;
        next.adopt(&former).await;
        assert_deleted(&next, &deleted).await;
        assert_values(&next, &kept, "paid").await;
    });
}

#[test]
fn long_copies_of_a_holder_that_was_cut_off_for_days_from_a_live_home_are_not_adopted() {
    if nomad_doubles::skip_long() {
        return;
    }
    let configure = |config: &mut Config| {
        repair_often(config);
        config.group.remove_after = Duration::from_secs(30 * DAY_SECS);
    };
    run(configure, async |world, [other, home]: [Group; 2]| {
        let (kept, deleted) = (ids("kept", OBJECTS), ids("deleted", OBJECTS));
        home.put(&[&kept[..], &deleted[..]].concat(), "open", None).await;
        seconds(3).await;
        let cut_off =
            Group { members: other.members[2..].to_vec(), name: other.name.clone(), ..other };
        isolate(&world, &cut_off.members);
        home.put(&kept, "paid", None).await;
        delete(&home, &deleted).await;
        purge(&world, &home, &deleted).await;

        // The home lives on until the other holders and the directory may forget the deletes.
        stop_for(&world, 3 * DAY_SECS).await;
        seconds(CLEANUP_SECS).await;
        die_three_days_ago(&world, &home).await;

        // The node that has last heard of the home six days ago makes the declaration.
        heal(&world);
        seconds(60).await;
        cut_off.adopt(&home).await;
        assert_deleted(&cut_off, &deleted).await;
        assert_values(&cut_off, &kept, "paid").await;
    });
}

/// An entry of the lost-and-found, and a node that lists it.
struct Entry {
    machine: Arc<Machine>,
    key: ConflictKey,
}

async fn entries(world: &World) -> Vec<Entry> {
    let mut entries = Vec::new();
    for members in world.groups().into_values() {
        let list = async |node: Arc<Node>| call(&node).admin().conflicts(None, 10).await;
        for (key, _) in retry(&members[0], list).await.items {
            entries.push(Entry { machine: Arc::clone(&members[0]), key });
        }
    }
    entries
}

#[test]
fn value_stays_in_the_lost_and_found_for_a_month_until_it_is_dropped() {
    run(
        |_| {},
        async |world, [adopter, lost]: [Group; 2]| {
            let ids = ids("order", 1);
            lost.put(&ids, "published", None).await;
            seconds(3).await;
            lost.isolate(&world);
            adopter.adopt(&lost).await;
            adopter.put(&ids, "winner", None).await;
            lost.put(&ids, "loser", None).await;
            heal(&world);
            seconds(120).await;
            assert!(!entries(&world).await.is_empty(), "the return has caused no conflict");

            stop_for(&world, 30 * DAY_SECS).await;
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
            seconds(2 * adopter.members[0].config.schedule.db_cleanup.as_secs()).await;
            let waiting = entries(&world).await;
            assert!(!waiting.is_empty(), "the entry is gone");
            for Entry { machine, key } in &waiting {
                let read = async |node: Arc<Node>| call(&node).admin().conflict(key).await;
                let (_, object) = retry(machine, read).await.unwrap();
                assert_eq!(object.expect("the value is gone").value, "loser");
                retry(machine, async |node| call(&node).admin().forget_conflict(key).await).await;
            }
            seconds(3).await;
            assert!(entries(&world).await.is_empty());
        },
    );
}
