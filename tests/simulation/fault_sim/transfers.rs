//! Transfers that are interrupted, or after which one of the two groups is lost.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::{
    SETTLE_TIMEOUT,
    clients::list_all,
    scenario::{Group, heal, ids, query_all, retry, run, seconds},
};
use crate::{Machine, World, until};
use nomad_config::Config;
use nomad_core::{
    model::position::Spot,
    network::slot::slot_of,
    spatial::SpatialQuery,
    world::{Area, Circle, Position, Shape},
};
use nomad_service::{ReadOptions, ServiceError, WriteOptions};

fn without_settling(config: &mut Config) {
    config.spatial.settle_after = Duration::from_secs(3_600);
}

/// Interrupts a series of transfers, and deletes the objects that have arrived. Returns the others.
async fn interrupt_transfers(groups: &[Group; 2], interrupt: impl FnOnce()) -> BTreeSet<String> {
    let delete = async |node: Arc<nomad_node::Node>, id: &str| {
        node.delete(id, WriteOptions::safe()).await.map(drop)
    };
    change_after_interrupted_transfers(groups, interrupt, delete).await
}

/// Interrupts a series of transfers, and changes the objects that have arrived. Returns the others.
async fn change_after_interrupted_transfers(
    [from, to]: &[Group; 2],
    interrupt: impl FnOnce(),
    change: impl AsyncFn(Arc<nomad_node::Node>, &str) -> Result<(), ServiceError>,
) -> BTreeSet<String> {
    let ids = ids("van", 100);
    from.put(&ids, "", Some(from.site)).await;
    let transfer = async |(n, id): (u64, &String)| {
        sleep(Duration::from_millis(3 * n)).await;
        from.transfer(id, to).await;
    };
    let fault = async {
        sleep(Duration::from_millis(250)).await;
        interrupt();
    };
    tokio::join!(join_all((0..).zip(&ids).map(transfer)), fault);
    let arrived =
        retry(&to.members[0], async |node| node.list_group("", None, 1_000).await).await.items;
    assert!((1..ids.len()).contains(&arrived.len()), "{} have arrived", arrived.len());
    let mut left = BTreeSet::from_iter(ids);
    for object in arrived {
        let id = object.id.as_str();
        retry(&to.members[0], async |node| change(node, id).await).await;
        left.remove(id);
    }
    left
}

/// Asserts that the first complete query and listing have exactly these objects.
async fn assert_complete_results(group: &Group, expected: &BTreeSet<String>) {
    let query = async |node: Arc<nomad_node::Node>| {
        node.find_spatial(SpatialQuery::near(Position::default(), 1_000), ReadOptions::safe()).await
    };
    let (page, listed) = tokio::join!(
        retry(&group.members[1], query),
        retry(&group.members[1], async |node| list_all(node, "van").await)
    );
    let found: BTreeSet<_> = page.items.iter().map(|(_, item)| item.id.to_string()).collect();
    assert_eq!((&found, &listed), (expected, expected));
}

#[test]
fn results_omit_objects_deleted_after_a_cut_transfer() {
    run(without_settling, async |world: World, groups: [Group; 2]| {
        let left = interrupt_transfers(&groups, || groups[0].isolate(&world)).await;
        heal(&world);
        assert_complete_results(&groups[0], &left).await;
    });
}

#[test]
fn results_omit_objects_deleted_after_a_killed_transfer() {
    run(without_settling, async |_, groups: [Group; 2]| {
        let left = interrupt_transfers(&groups, || groups[0].members[0].power_off()).await;
        assert_complete_results(&groups[0], &left).await;
    });
}

#[test]
fn query_omits_former_positions_after_a_cut_transfer() {
    run(without_settling, async |world: World, groups: [Group; 2]| {
        let [from, to] = &groups;
        let move_away = async |node: Arc<nomad_node::Node>, id: &str| {
            node.move_to(id, Some(Spot::of(to.site)), WriteOptions::safe()).await.map(drop)
        };
        let left =
            change_after_interrupted_transfers(&groups, || from.isolate(&world), move_away).await;
        heal(&world);
        let area = Area::new(Shape::Circle(Circle { centre: from.site, radius: 1.0 })).unwrap();
        let query = async |node: Arc<nomad_node::Node>| {
            node.find_spatial(SpatialQuery::within(area.clone(), 1_000), ReadOptions::safe()).await
        };
        let page = retry(&from.members[1], query).await;
        let found: BTreeSet<_> = page.items.iter().map(|(_, item)| item.id.to_string()).collect();
        assert_eq!(found, left);
    });
}

#[test]
fn interrupted_transfer_resumes_within_seconds() {
    run(without_settling, async |world: World, groups: [Group; 2]| {
        let left = interrupt_transfers(&groups, || groups[0].isolate(&world)).await;
        seconds(70).await;
        heal(&world);
        seconds(10).await;
        // A fast query reads the indexes as they are, and so resumes nothing.
        let fast = async |node: Arc<nomad_node::Node>| query_all(&node, ReadOptions::fast()).await;
        let found = groups[0].members[1].call(fast).await.unwrap().unwrap();
        assert_eq!(found.into_keys().collect::<BTreeSet<_>>(), left);
    });
}

/// Interrupts transfers to two groups, of which one stays down. Asserts that those to the other end in
/// time, unless their directory slots are in the group that is down.
fn assert_transfers_resume_beside_blocked_ones(count: usize, within_secs: u64) {
    run(without_settling, async |_, [from, down, up]: [Group; 3]| {
        let (blocked, vans) = (ids("blocked", 300), ids("van", count));
        from.put(&[blocked.clone(), vans.clone()].concat(), "", None).await;
        seconds(3).await;
        let observer = &from.members[1];
        let fault = async {
            while observer.seals("blocked").len() < 200 || observer.seals("van").len() < count {
                sleep(Duration::from_millis(1)).await;
            }
            down.power_off();
            from.members[0].power_off();
        };
        let transfers = blocked.iter().map(|id| (id, &down)).chain(vans.iter().map(|id| (id, &up)));
        let transfers = join_all(transfers.map(|(id, to)| from.transfer(id, to)));
        tokio::join!(transfers, timeout(SETTLE_TIMEOUT, fault)).1.unwrap();
        let table = observer.network_table().unwrap();
        let unfinished = || {
            let owners = observer.seals("van").into_iter().map(|id| table.owner(slot_of(&id)));
            owners.filter(|owner| owner.as_ref().unwrap().group.as_ref() != down.name).count()
        };
        assert!(unfinished() > count / 2);
        seconds(within_secs).await;
        assert!(observer.seals("blocked").len() >= 200);
        assert_eq!(unfinished(), 0);
    });
}

#[test]
fn transfers_to_a_group_that_is_down_delay_no_others() {
    assert_transfers_resume_beside_blocked_ones(30, 15);
}

#[test]
fn transfers_without_a_directory_take_turns_with_the_others() {
    assert_transfers_resume_beside_blocked_ones(300, 45);
}

#[test]
fn objects_survive_the_loss_of_the_group_that_they_have_just_reached() {
    run(without_settling, async |_, [from, to]: [Group; 2]| {
        let ids = ids("van", 30);
        from.put(&ids, "old", None).await;
        seconds(3).await;
        assert!(!join_all(ids.iter().map(|id| from.transfer(id, &to))).await.contains(&false));
        to.power_off();
        from.adopt(&to).await;
        assert_eq!(from.get(&ids).await.iter().flatten().count(), ids.len());
    });
}

#[test]
fn long_objects_purged_at_their_next_home_stay_deleted_when_the_former_one_is_lost() {
    if nomad_doubles::skip_long() {
        return;
    }
    let configure = |config: &mut Config| config.schedule.repair = Duration::from_secs(60);
    run(configure, async |world: World, [former, next]: [Group; 2]| {
        let ids = ids("van", 20);
        former.put(&ids, "", None).await;
        seconds(3).await;
        for id in &ids {
            assert!(former.transfer(id, &next).await);
            retry(&next.members[0], async |node| node.delete(id, WriteOptions::safe()).await).await;
        }
        // A tombstone is purged once the home floor has passed it, which takes a leader of an hour.
        join_all(world.machines().iter().map(async |machine| {
            machine.kill();
            seconds(7_200).await;
            machine.start().await;
        }))
        .await;
        until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
        let has_floor = || {
            let floor = next.members[0].group().unwrap().configuration().home_floor();
            (floor.0.time > 0).then_some(()).ok_or("the floor has not risen".to_owned())
        };
        until(Duration::from_secs(4_000), has_floor).await.unwrap();
        seconds(200).await;
        let has_tombstone = |machine: &Arc<Machine>| ids.iter().any(|id| machine.has_value(id));
        assert!(!next.members.iter().any(has_tombstone), "the tombstones are purged");
        former.power_off();
        next.adopt(&former).await;
        assert_eq!(next.get(&ids).await.iter().flatten().count(), 0);
    });
}

#[test]
fn hint_to_a_group_without_a_quorum_hides_no_object_that_has_left_it() {
    for survivor in 0..3 {
        run(without_settling, async |_, [own, hinted]: [Group; 2]| {
            let vans = ids("van", 8);
            let read_all = async || {
                for (member, id) in
                    own.members.iter().flat_map(|it| vans.iter().map(move |id| (it, id)))
                {
                    let read = member.call(async |node| node.get(id, ReadOptions::safe()).await);
                    assert!(read.await.unwrap().unwrap().is_some(), "{id}");
                }
            };
            hinted.put(&vans, "", Some(hinted.site)).await;
            read_all().await;
            for id in &vans {
                assert!(hinted.transfer(id, &own).await);
            }
            for (_, machine) in hinted.members.iter().enumerate().filter(|(at, _)| *at != survivor)
            {
                machine.power_off();
            }
            seconds(5).await;
            read_all().await;
        });
    }
}
