//! What keeps a network cheap: hints of homes, batches of requests, and the budget of background work.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    scenario::{Group, heal, ids, retry, run, seconds},
    setup::start_all,
};
use crate::{Machine, World, until};
use nomad_core::{model::position::Spot, world::Position};
use nomad_service::{ErrorKind, WriteOptions};

async fn move_all(machine: &Machine, ids: &[String], to: Position) {
    let request = async |id: &String| {
        let spot = Some(Spot::of(to));
        retry(machine, async |node| node.move_to(id, spot.clone(), WriteOptions::safe()).await)
            .await
    };
    join_all(ids.iter().map(request)).await;
    seconds(10).await;
}

async fn assert_positions(group: &Group, ids: &[String], at: Position) {
    for object in group.get(ids).await {
        assert_eq!(object.unwrap().position.unwrap().spot, Some(Spot::of(at)));
    }
}

#[test]
fn moves_at_another_group_need_one_lookup_and_survive_stale_hints() {
    run(
        |config| config.spatial.settle_after = Duration::from_secs(3_600),
        async |_, [home, other, third]: [Group; 3]| {
            let (vans, near) = (ids("van", 50), Position { x: 2.0, y: 2.0 });
            home.put(&vans, "", Some(home.site)).await;
            seconds(1).await;
            let lookups = |machine: &Machine| machine.metric("nomad_homes_look_ups_total");
            let sender = &other.members[0];
            for to in [near, third.site] {
                move_all(sender, &vans, to).await;
                assert_eq!(lookups(sender), 50.0);
                assert_positions(&home, &vans, to).await;
            }

            // The hints become stale, and one object ends.
            let (deleted, vans) = vans.split_first().unwrap();
            for id in vans {
                assert!(home.transfer(id, &third).await);
            }
            retry(&home.members[0], async |node| node.delete(deleted, WriteOptions::safe()).await)
                .await;
            seconds(10).await;
            move_all(sender, vans, home.site).await;
            assert_positions(&third, vans, home.site).await;
            let spot = Some(Spot::of(near));
            let moved =
                sender.call(async |node| node.move_to(deleted, spot, WriteOptions::safe()).await);
            assert_eq!(moved.await.unwrap().unwrap_err().kind(), ErrorKind::Missing);
        },
    );
}

#[test]
fn long_transfers_share_requests_and_survive_cuts() {
    if nomad_doubles::skip_long() {
        return;
    }
    run(
        |config| config.spatial.settle_after = Duration::from_secs(3_600),
        async |world, groups: [Group; 2]| {
            let vans = ids("van", 200);
            let [first, second] = &groups;
            first.put(&vans, "value", None).await;
            seconds(3).await;
            let transfer_all = async |from: &Group, to: &Group| {
                join_all(vans.iter().map(|id| from.transfer(id, to))).await
            };
            let requests = || first.members[0].metric("nomad_homes_groups_asked_total");
            let before = requests();
            let begun = world.elapsed();
            assert!(!transfer_all(first, second).await.contains(&false));
            let duration = world.elapsed() - begun;
            assert!(
                requests() - before < 100.0,
                "700 requests take {} messages",
                requests() - before
            );

            // Each cut comes at a later step, and the objects go back and forth.
            for step in 1..=8 {
                let (from, to) = (&groups[step as usize % 2], &groups[1 - step as usize % 2]);
                let victim = &[from, to][step as usize / 2 % 2].members[0];
                let cut = async {
                    sleep(duration * step / 9).await;
                    if step % 3 == 0 {
                        from.isolate(&world)
                    } else {
                        victim.power_off()
                    }
                    seconds(4).await;
                    heal(&world);
                    if step % 3 != 0 {
                        victim.start().await;
                    }
                };
                tokio::join!(transfer_all(from, to), cut);
                until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
                seconds(15).await;
                assert!(!transfer_all(from, to).await.contains(&false));
                assert!(
                    from.get(&vans).await.iter().all(|it| it.as_ref().unwrap().value == "value")
                );
            }
        },
    );
}

/// The simulation has no processor. So this reports the waits of a saturated node, beside real writes.
async fn saturate(world: &World, group: &Group) -> ! {
    let busy = ids("busy", 4);
    let report = async {
        loop {
            for machine in world.running() {
                machine
                    .read(|node| node.backend().service.system.pacer.record_client_wait(1_000_000));
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let write = async {
        loop {
            group.put(&busy, "", None).await;
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        never = report => never,
        never = write => never,
    }
}

async fn wait_for(what: &str, is_done: impl Fn() -> bool) {
    until(SETTLE_TIMEOUT, || is_done().then_some(()).ok_or(what.to_owned())).await.unwrap();
}

async fn repair_and_grow(world: &World, group: &Group) {
    let objects = ids("object", 2_000);
    let lagging = &group.members[2];
    lagging.kill();
    for some in objects.chunks(200) {
        group.put(some, "", Some(Position { x: 8.0, y: 1.0 })).await;
    }
    lagging.start().await;
    wait_for("repair", || objects.iter().all(|id| lagging.has_object(id))).await;

    // One node fills the group, and three form another, which owns the objects' cell.
    let add = |at, count| -> Vec<Arc<Machine>> {
        (0..count).map(|_| world.add(&lagging.config, at, false, &group.members)).collect()
    };
    start_all(world, &add(group.site, 1)).await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
    let others = add(Position { x: 9.0, y: 1.0 }, 3);
    start_all(world, &others).await;
    wait_for("publication", || {
        lagging.group().is_some_and(|it| it.configuration().is_federated() && it.is_published)
    })
    .await;
    wait_for("transfers", || objects.iter().all(|id| others[0].has_object(id))).await;
    assert!(group.get(&objects[..200]).await.iter().all(Option::is_some));
    for machine in world.running() {
        assert_eq!(machine.metric("nomad_background_share"), 0.05);
    }
    let work = |machine: &Arc<Machine>| machine.metric("nomad_background_work_seconds_total");
    // The estimate for the transfers alone, at their sender and their receiver, is two seconds.
    let spent: f64 = world.running().iter().map(work).sum();
    assert!(spent >= 1.0, "{spent}");
}

#[test]
fn long_repair_publication_and_transfers_end_while_clients_saturate_the_nodes() {
    if nomad_doubles::skip_long() {
        return;
    }
    run(
        |_| {},
        async |world, [group]: [Group; 1]| {
            tokio::select! {
                () = repair_and_grow(&world, &group) => {}
                never = saturate(&world, &group) => never,
            }
            seconds(10).await;
            assert_eq!(group.members[0].metric("nomad_background_share"), 1.0);
        },
    );
}
