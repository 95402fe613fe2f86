//! History in a network of whole nodes: crashes, transfers and a full list.

use std::{sync::Arc, time::Duration};

use futures::future::{join, join_all};

use super::{
    SETTLE_TIMEOUT,
    crossings::{call, create_trigger, take_all},
    scenario::{Group, heal, ids, retry, run, seconds},
};
use crate::{Machine, until};
use nomad_core::{
    history::Sample,
    model::{change::Written, moves::Report, position::Spot, time::UnixMs},
    register::error::HistoryFull,
    world::Position,
    write::{ExpiryChange, OpMode, Write},
};
use nomad_node::{HistoryRule, Node, Transaction};
use nomad_service::{ErrorKind, ListingScope, ServiceError, WriteOptions};

const HOUR_MS: u64 = 3_600_000;

pub(super) async fn create_rule(machine: &Machine) {
    let rule = HistoryRule::new("van:", Duration::from_millis(3 * HOUR_MS));
    let create = async |node: Arc<Node>| node.put_history_rule("fleet", rule.clone()).await;
    while !retry(machine, &create).await.is_ready {}
}

pub(super) fn sample(time: u64, at: Position) -> Sample {
    Sample { time: UnixMs(time), spot: Spot { z: Some(time as f64), ..Spot::of(at) } }
}

pub(super) async fn report(
    node: Arc<Node>,
    id: &str,
    sample: &Sample,
    mode: OpMode,
) -> Result<Written, ServiceError> {
    let report = Report { spot: sample.spot.clone(), recorded_at: Some(sample.time) };
    let write = Write::move_to(Some(report), None, ExpiryChange::Keep, true);
    call(&node).execute(&id.parse().unwrap(), write.into(), Some(mode)).await.written()
}

pub(super) async fn track(machine: &Machine, id: &str) -> Vec<Sample> {
    retry(machine, async |node| node.history(id, UnixMs(0), None).await).await.samples
}

async fn waiting(machine: &Machine) -> u64 {
    retry(machine, async |node| node.history_rules().await).await[0].waiting
}

#[test]
fn tracks_are_complete_through_crashes_transfers_and_a_delete() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let vans = ids("van", 4);
            let sender = &other.members[1];
            create_rule(sender).await;
            let mut expected = Vec::new();
            for victim in &home.members {
                let drive = async {
                    for _ in 0..25 {
                        for late_ms in [0, HOUR_MS] {
                            let sample = sample(world.wall().0 - late_ms, home.site);
                            let modes =
                                vans.iter().zip([OpMode::Safe, OpMode::Fast].into_iter().cycle());
                            join_all(modes.map(async |(id, mode)| {
                                retry(sender, async |node| report(node, id, &sample, mode).await)
                                    .await
                            }))
                            .await;
                            expected.push(sample);
                        }
                        seconds(1).await;
                    }
                };
                let crash = async {
                    seconds(10).await;
                    victim.power_off();
                    seconds(8).await;
                    victim.start().await;
                    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
                };
                join(drive, crash).await;
                for id in &vans[..2] {
                    assert!(home.transfer(id, &other).await);
                }
            }
            retry(sender, async |node| node.delete(&vans[0], WriteOptions::safe()).await).await;
            expected.sort_by_key(|sample| sample.time);
            for has_waiting in [true, false] {
                seconds(if has_waiting { 3 } else { 310 }).await;
                assert_eq!(waiting(sender).await > 0, has_waiting);
                for id in &vans {
                    assert_eq!(track(&home.members[0], id).await, expected, "{id}");
                }
            }
        },
    );
}

#[test]
fn events_and_flushes_leave_the_promise_with_the_node_that_takes_the_reports() {
    const REPORTS: usize = 60;
    run(
        |_| {},
        async |world, [home]: [Group; 1]| {
            let vans = ids("van", 9);
            create_trigger(&home).await;
            create_rule(&home.members[0]).await;
            let count = |name: &str| {
                let name = format!("nomad_rounds_{name}_total");
                home.members.iter().map(|it| it.metric(&name)).sum::<f64>() as usize
            };
            // Each report enters or leaves the fence. A list is due by its age before it has 32 samples.
            let drive = async || {
                for x in [2.5, 3.5].into_iter().cycle().take(REPORTS) {
                    let sample = sample(world.wall().0, Position { x, y: 1.0 });
                    for (id, sender) in vans.iter().zip(home.members.iter().cycle()) {
                        retry(sender, async |node| report(node, id, &sample, OpMode::Safe).await)
                            .await;
                    }
                    seconds(10).await;
                }
            };
            drive().await;
            let before = ["prepares", "accepts"].map(count);
            drive().await;
            let prepares = count("prepares") - before[0];
            let rounds_of_flushes = count("accepts") - before[1] - REPORTS * vans.len();
            // Only a new hour's segment is created with phase 1.
            assert!(prepares <= vans.len(), "{prepares}");
            assert!(
                (4 * vans.len()..=6 * vans.len()).contains(&rounds_of_flushes),
                "{rounds_of_flushes}"
            );
            assert_eq!(take_all(&home.members[0]).await.len(), 2 * REPORTS * vans.len());
            for id in &vans {
                assert_eq!(track(&home.members[0], id).await.len(), 2 * REPORTS, "{id}");
            }
        },
    );
}

#[test]
fn full_list_refuses_reports_until_it_is_flushed() {
    run(
        |config| config.network.balance = "off".parse().unwrap(),
        async |world, [home, other]: [Group; 2]| {
            let sender = &home.members[0];
            create_rule(sender).await;
            let start = (world.wall().0 / HOUR_MS - 1) * HOUR_MS;
            let samples =
                Vec::from_iter((0..32 + 1_024 + 1).map(|n| sample(start + 1_000 * n, home.site)));
            let send = async |sample, mode| {
                sender.call(|node| report(node, "van:1", sample, mode)).await.unwrap()
            };
            let (last, earlier) = samples.split_last().unwrap();
            for sample in &earlier[..32] {
                send(sample, OpMode::Safe).await.unwrap();
            }
            seconds(1).await;
            let list = async |node: Arc<Node>| {
                call(&node).list(&ListingScope::Network, "history:", None, 9).await
            };
            let segment = retry(sender, list).await.items.remove(0);
            assert!(home.transfer(segment.id.as_str(), &other).await);
            other.isolate(&world);

            for sample in &earlier[32..] {
                send(sample, OpMode::Safe).await.unwrap();
            }
            let refusal = send(last, OpMode::Safe).await.unwrap_err();
            assert!(
                refusal.kind() == ErrorKind::Unavailable
                    && refusal.to_string().contains(&HistoryFull.to_string()),
                "{refusal}"
            );
            let read = sender
                .call(async |node| node.history("van:1", UnixMs(0), None).await)
                .await
                .unwrap();
            assert!(read.is_err(), "a track without its segment was returned");
            seconds(30).await;
            let backlog =
                retry(sender, async |node| call(&node).history().rule("fleet").await).await.backlog;
            assert!(backlog.waiting == 1_024 && backlog.error.is_some(), "{backlog:?}");

            heal(&world);
            seconds(60).await;
            assert_eq!(waiting(sender).await, 0);
            send(last, OpMode::Safe).await.unwrap();
            assert_eq!(track(sender, "van:1").await, samples);
        },
    );
}

#[test]
fn track_has_the_position_of_a_transaction_as_soon_as_that_is_acknowledged() {
    run(
        |_| {},
        async |_, [home, other]: [Group; 2]| {
            let sender = &other.members[0];
            create_rule(sender).await;
            other.put(&ids("order", 1), "", Some(other.site)).await;
            for count in 1..=10 {
                let moved =
                    WriteOptions { spot: Some(Spot::of(home.site)), ..WriteOptions::safe() };
                let transaction =
                    || Transaction::new().put("order:0", "").put_with("van:1", "", moved.clone());
                retry(sender, async |node| node.transaction(transaction()).await).await;
                assert_eq!(track(&home.members[0], "van:1").await.len(), count);
                seconds(2).await;
            }
        },
    );
}

#[test]
fn partial_track_names_the_hours_in_the_directory_slots_of_a_group_that_is_down() {
    run(
        |config| config.network.balance = "off".parse().unwrap(),
        async |world, [home, other]: [Group; 2]| {
            let sender = &home.members[0];
            let rule = HistoryRule::new("van:", Duration::from_millis(40 * HOUR_MS));
            let create = async |node: Arc<Node>| node.put_history_rule("fleet", rule.clone()).await;
            while !retry(sender, &create).await.is_ready {}
            let start = (world.wall().0 / HOUR_MS - 1) * HOUR_MS;
            let samples = Vec::from_iter((0..32).map(|n| sample(start + 1_000 * n, home.site)));
            for sample in &samples {
                retry(sender, async |node| report(node, "van:1", sample, OpMode::Safe).await).await;
            }
            seconds(5).await;
            assert_eq!(waiting(sender).await, 0);

            other.isolate(&world);
            // The first read precedes the detection of the outage.
            for pause_secs in [0, 30] {
                seconds(pause_secs).await;
                let partial =
                    sender.call(async |node| node.partial_history("van:1", UnixMs(0), None).await);
                let page = partial.await.unwrap().unwrap();
                assert_eq!(page.samples, samples);
                assert!(
                    !page.missing_hours.is_empty() && !page.missing_hours.contains(&UnixMs(start))
                );
            }
            let whole = sender.call(async |node| node.history("van:1", UnixMs(0), None).await);
            assert_eq!(whole.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);

            heal(&world);
            seconds(60).await;
            let page =
                retry(sender, async |node| node.partial_history("van:1", UnixMs(0), None).await)
                    .await;
            assert_eq!(page.samples, samples);
            assert!(page.missing_hours.is_empty(), "{:?}", page.missing_hours);
        },
    );
}

#[test]
fn longer_retention_extends_the_stored_segments_and_a_shorter_one_only_hides() {
    run(
        |_| {},
        async |world, [group]: [Group; 1]| {
            let sender = &group.members[0];
            let set_retention = async |retention_ms| {
                let rule = HistoryRule::new("van:", Duration::from_millis(retention_ms));
                retry(sender, async |node| node.put_history_rule("fleet", rule.clone()).await).await
            };
            // The segments of the last hour expire in two minutes.
            let now = world.wall().0;
            let short_ms = now % HOUR_MS + 120_000;
            while !set_retention(short_ms).await.is_ready {}
            let vans = ids("van", 12);
            let samples = Vec::from_iter(
                (1..=32).rev().map(|n| sample(now - now % HOUR_MS - n * 1_000, group.site)),
            );
            for sample in &samples {
                join_all(vans.iter().map(|id| {
                    retry(sender, async |node| report(node, id, sample, OpMode::Safe).await)
                }))
                .await;
            }
            seconds(2).await;
            assert_eq!(waiting(sender).await, 0);

            // Its segments are left to a later pass of the others.
            group.members[2].power_off();
            set_retention(24 * HOUR_MS).await;
            seconds(60).await;
            set_retention(60_000).await;
            assert_eq!(track(sender, &vans[0]).await, []);
            seconds(120).await;
            set_retention(24 * HOUR_MS).await;
            for id in &vans {
                assert_eq!(track(sender, id).await, samples, "{id}");
            }
        },
    );
}

#[test]
fn compaction_waits_for_an_absent_member_and_for_its_repair() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let ids = ids("object", 3);
            let absent = &home.members[2];
            absent.power_off();
            home.put(&ids, "new", None).await;
            let compact = async || {
                seconds(1).await;
                retry(&other.members[0], async |node| call(&node).admin().compact_network(1).await)
                    .await
            };
            for _ in 0..10 {
                assert!(!compact().await.is_step_done());
            }
            assert_eq!(
                compact().await.missing,
                [format!("{}/{}", home.name, absent.id().unwrap())]
            );

            absent.start().await;
            let end = world.elapsed() + SETTLE_TIMEOUT;
            while !compact().await.is_step_done() {
                assert!(world.elapsed() < end);
            }
            assert!(ids.iter().all(|id| absent.has_value(id)));
        },
    );
}
