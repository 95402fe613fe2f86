//! A group that is down, or is declared lost, meets queries, watches, retries and its own return.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all};
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    clients::number_in,
    scenario::{Group, add_one, heal, ids, keyed_call, retry, run, seconds},
};
use crate::{World, until};
use nomad_core::{
    model::{object::ObjectId, position::Spot},
    network::slot::slot_of,
    read::adoption_report::ReportItem,
    spatial::SpatialQuery,
    watch::{Selector, WatchEvent, WatchSpec},
    world::{Area, Circle, Position, Shape},
};
use nomad_node::Node;
use nomad_service::{ErrorKind, ReadOptions, ServiceCall, WriteOptions};

#[test]
fn resent_transaction_does_not_run_again_after_its_primary_is_lost() {
    run(
        |_| {},
        async |world: World, [adopter, lost]: [Group; 2]| {
            // The lowest id is the primary. The new ones are lost without a trace.
            let (old, new, counters) = (ids("a", 10), ids("b", 10), ids("counter", 20));
            lost.put(&old, "0", None).await;
            adopter.put(&counters, "0", None).await;
            let primaries = [old, new].concat();
            let pay = async |at: &Group, n: usize, resend_after| {
                let operations = vec![add_one(&primaries[n]), add_one(&counters[n])];
                let pay = |node: Arc<Node>| async move {
                    keyed_call(&node, n as u128 + 1, resend_after).transaction(operations).await
                };
                at.members[0].call(pay).await.unwrap().map(drop).map_err(|error| error.kind())
            };
            let began = world.elapsed();
            seconds(2).await;
            for result in join_all((0..20).map(|n| pay(&lost, n, None))).await {
                result.unwrap();
            }
            sleep(Duration::from_millis(200)).await;
            lost.power_off();
            adopter.adopt(&lost).await;
            seconds(10).await;
            for n in 0..20 {
                let result = pay(&adopter, n, Some(world.elapsed() - began)).await;
                assert!(matches!(result, Ok(()) | Err(ErrorKind::OutcomeUnknown)), "{result:?}");
            }
            let counts = adopter.get(&counters).await.into_iter().flatten();
            assert_eq!(counts.map(|it| number_in(&it.value)).collect::<Vec<_>>(), [1; 20]);
        },
    );
}

#[test]
fn newer_values_of_a_returning_group_win_after_a_transfer() {
    run(
        |_| {},
        async |world: World, [first, second, lost]: [Group; 3]| {
            let ids = ids("van", 20);
            lost.put(&ids, "published", None).await;
            seconds(3).await;
            lost.isolate(&world);
            lost.put(&ids, "newer", None).await;
            first.adopt(&lost).await;
            for id in &ids {
                let is_at_first = first.members.iter().any(|machine| machine.has_value(id));
                assert!(first.transfer(id, if is_at_first { &second } else { &first }).await);
            }
            heal(&world);
            seconds(120).await;
            let values = first.get(&ids).await.into_iter().map(|object| object.unwrap().value);
            assert_eq!(values.filter(|value| value == "newer").count(), ids.len());
            for machine in world.machines() {
                let conflicts = machine.read(|node| node.backend().storage_stats.conflicts.found());
                assert_eq!(conflicts, Some(0));
            }
        },
    );
}

#[test]
fn change_since_the_adoption_wins_against_every_replica_of_a_returning_group() {
    run(
        |_| {},
        async |world: World, [adopter, _, lost]: [Group; 3]| {
            let ids = ids("van", 20);
            lost.put(&ids, "published", None).await;
            seconds(3).await;
            lost.isolate(&world);
            adopter.adopt(&lost).await;
            adopter.put(&ids, "changed", None).await;
            seconds(1).await;
            lost.put(&ids, "later", None).await;
            heal(&world);
            seconds(120).await;
            let values = adopter.get(&ids).await.into_iter().map(|object| object.unwrap().value);
            assert_eq!(values.filter(|value| value == "changed").count(), ids.len());
        },
    );
}

#[test]
fn watch_is_degraded_until_the_adoption_has_ended() {
    run(
        |_| {},
        async |_, [adopter, lost]: [Group; 2]| {
            let ids = ids("van", 200);
            lost.put(&ids, "", Some(lost.site)).await;
            seconds(3).await;
            lost.power_off();
            adopter.declare_lost(&lost).await;
            let watch = |node: Arc<Node>| async move {
                let mut spec = WatchSpec::new(Selector::All);
                spec.prefix = "van".into();
                let mut watch = node.watch(spec).await.unwrap();
                let (mut count, mut is_degraded, mut has_snapshot) = (0, false, false);
                while is_degraded || !has_snapshot {
                    match watch.next().await.unwrap() {
                        WatchEvent::Put { .. } => count += 1,
                        WatchEvent::Degraded { .. } => is_degraded = true,
                        WatchEvent::Recovered => is_degraded = false,
                        WatchEvent::SnapshotEnd => has_snapshot = true,
                        _ => {}
                    }
                }
                count
            };
            let count = timeout(SETTLE_TIMEOUT, adopter.members[0].call(watch)).await.unwrap();
            assert_eq!(count, Some(ids.len()));
        },
    );
}

#[test]
fn fast_query_far_from_a_group_that_is_down_stays_complete() {
    run(
        |_| {},
        async |_, [up, down]: [Group; 2]| {
            down.put(&ids("van", 3), "", Some(down.site)).await;
            seconds(30).await;
            down.power_off();
            seconds(300).await;
            for (centre, is_complete) in [(up.site, true), (down.site, false)] {
                let area = Area::new(Shape::Circle(Circle { centre, radius: 0.5 })).unwrap();
                let query = async |node: Arc<Node>| {
                    let options =
                        ReadOptions { allows_partial: !is_complete, ..ReadOptions::fast() };
                    node.find_spatial(SpatialQuery::within(area.clone(), 10), options).await
                };
                assert_eq!(retry(&up.members[0], query).await.is_complete, is_complete);
            }
        },
    );
}

#[test]
fn adopted_object_has_its_position_of_half_a_minute_before() {
    run(
        |_| {},
        async |_, [adopter, lost]: [Group; 2]| {
            let (ids, at) = (ids("van", 20), Position { x: lost.site.x, y: 2.0 });
            lost.put(&ids, "", Some(lost.site)).await;
            seconds(3).await;
            for id in &ids {
                let spot = || Some(Spot::of(at));
                let safe = WriteOptions::safe;
                retry(&lost.members[1], async |node| node.move_to(id, spot(), safe()).await).await;
            }
            seconds(30).await;
            lost.power_off();
            adopter.adopt(&lost).await;
            for object in adopter.get(&ids).await {
                assert_eq!(object.unwrap().position.unwrap().spot.unwrap().at, at);
            }
        },
    );
}

/// Starts a group of two apart from the network, lets it join, and kills one member as soon as the table
/// lists it. Returns its name.
async fn join_and_lose_majority(world: &World, other: &Group, has_object: bool) -> String {
    let (config, site) = (&other.members[0].config, Position { x: 5.0, y: 9.0 });
    let founder = world.add(config, site, true, &other.members);
    let member = world.add(config, site, false, std::slice::from_ref(&founder));
    let members = vec![Arc::clone(&founder), Arc::clone(&member)];
    Group { name: String::new(), site, members }.isolate(world);
    founder.start().await;
    member.start().await;
    founder.init().await;
    let has_formed = || {
        let group = founder.group().filter(|it| it.count() == 2 && !it.configuration().is_joint());
        group.map(drop).ok_or("the group has not formed".to_owned())
    };
    until(SETTLE_TIMEOUT, has_formed).await.unwrap();
    let name = founder.group().unwrap().name.clone();
    if has_object {
        retry(&founder, async |node| node.put("own", "", WriteOptions::safe()).await).await;
    }
    heal(world);
    let is_listed = async {
        while other.members[0].network_table().unwrap().entry(&name).is_none() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(SETTLE_TIMEOUT, is_listed).await.unwrap();
    member.kill();
    seconds(20).await;
    name
}

async fn create(group: &Group, id: &str) -> Result<(), String> {
    let put = |node: Arc<Node>| async move { node.put(id, "", WriteOptions::safe()).await };
    group.members[0].call(put).await.unwrap().map(drop).map_err(|error| error.to_string())
}

#[test]
fn empty_group_that_loses_its_majority_blocks_no_create() {
    run(
        |_| {},
        async |world: World, [old, _]: [Group; 2]| {
            join_and_lose_majority(&world, &old, false).await;
            for id in ids("new", 20) {
                create(&old, &id).await.unwrap();
            }
        },
    );
}

#[test]
fn create_names_the_importing_group_that_has_lost_its_majority() {
    run(
        |_| {},
        async |world: World, [old, _]: [Group; 2]| {
            let name = join_and_lose_majority(&world, &old, true).await;
            let error = create(&old, "new").await.unwrap_err();
            assert!(error.contains(&name), "{error}");
        },
    );
}

#[test]
fn report_names_the_objects_without_a_copy_and_the_rolled_back_transactions() {
    run(
        |_| {},
        async |world: World, [adopter, lost, third]: [Group; 3]| {
            let (published, unpublished) = (ids("published", 30), ids("unpublished", 30));
            lost.put(&[&published[..], &["a".into(), "deleted".into()]].concat(), "0", None).await;
            adopter.put(&["b".into()], "0", None).await;
            retry(&lost.members[0], async |node| {
                node.delete("deleted", WriteOptions::safe()).await
            })
            .await;
            seconds(3).await;
            let table = adopter.members[0].network_table().unwrap();
            let is_known = |id: &&String| {
                **table.owner(slot_of(&ObjectId::parse(id).unwrap())).unwrap().group != *lost.name
            };
            let mut known: Vec<_> = unpublished.iter().filter(is_known).cloned().collect();
            lost.put(&unpublished, "", None).await;
            let pay = |node: Arc<Node>| async move {
                keyed_call(&node, 1, None).transaction(vec![add_one("a"), add_one("b")]).await
            };
            let lose = async {
                while !adopter.members.iter().all(|machine| machine.has_intent()) {
                    sleep(Duration::from_millis(1)).await;
                }
                lost.power_off();
            };
            tokio::join!(lost.members[0].call(pay), lose);
            adopter.adopt(&lost).await;
            let began = world.elapsed();
            let report = loop {
                let name = lost.name.as_str().into();
                let fetch = |mut call: ServiceCall| async move {
                    call.admin().adoption_report(&name, None).await
                };
                let (_, report) = third.members[1].operate(fetch).await.unwrap().unwrap();
                if !report.is_running {
                    break report;
                }
                assert!(world.elapsed() - began < Duration::from_secs(30), "{report:?}");
                seconds(1).await;
            };
            let (mut without_copy, mut rolled_back) = (Vec::new(), Vec::new());
            for (_, item) in report.items {
                match item {
                    ReportItem::NoCopy { id } => without_copy.push(id.to_string()),
                    ReportItem::RolledBack { id, primary, .. } => {
                        rolled_back.push(format!("{id} of {primary}"))
                    }
                    item => panic!("{item:?}"),
                }
            }
            without_copy.sort();
            known.sort();
            assert!(known.len() > 10);
            assert_eq!((report.adopted, without_copy), (31, known));
            assert_eq!(rolled_back, ["b of a"]);
        },
    );
}
