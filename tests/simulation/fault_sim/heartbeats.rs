//! Reports and heartbeats in a group, whose fast writes take the outbox.

use std::{sync::Arc, time::Duration};

use super::{
    crossings::call,
    scenario::{Group, keyed_call, retry, run, seconds},
};
use nomad_core::{
    model::{moves::Report, object::ObjectId, position::Spot, time::UnixMs},
    world::Position,
    write::{ExpiryChange, Op, OpMode, Write},
};
use nomad_node::Node;
use nomad_service::{ReadOptions, WriteOptions};

const VAN: &str = "van:1";

fn spot(x: f64) -> Spot {
    Spot::of(Position { x, y: 1.0 })
}

fn report(x: f64, time_ms: u64) -> Op {
    let report = Report { spot: spot(x), recorded_at: Some(UnixMs(time_ms)) };
    Write::move_to(Some(report), None, ExpiryChange::Keep, false).into()
}

/// Sends a fast batch, and returns the position that another member then reads.
async fn position_after(group: &Group, batch: Vec<Op>) -> Option<Spot> {
    let items = Vec::from_iter(batch.into_iter().map(|op| (ObjectId::parse(VAN).unwrap(), op)));
    let send =
        |node: Arc<Node>| async move { call(&node).execute_all(items, Some(OpMode::Fast)).await };
    for outcome in group.members[1].call(send).await.unwrap().unwrap() {
        assert!(!outcome.written().unwrap().is_late());
    }
    seconds(3).await;
    let read = |node: Arc<Node>| async move { node.get(VAN, ReadOptions::safe()).await };
    group.members[2].call(read).await.unwrap().unwrap()?.position?.spot
}

#[test]
fn fast_move_is_stored_although_its_batch_has_a_heartbeat() {
    run(
        |_| {},
        async |world, [home]: [Group; 1]| {
            home.put(&[VAN.into()], "{}", None).await;
            seconds(10).await;
            let now_ms = world.wall().0;
            let heartbeat =
                Write::heartbeat(Some(UnixMs(now_ms - 1_000)), None, ExpiryChange::Keep, false);
            let batch = vec![report(2.0, now_ms - 2_000), heartbeat.into()];
            assert_eq!(position_after(&home, batch).await, Some(spot(2.0)));
        },
    );
}

#[test]
fn each_fast_report_from_before_a_new_put_is_applied() {
    run(
        |_| {},
        async |world, [home]: [Group; 1]| {
            home.put(&[VAN.into()], "{}", Some(home.site)).await;
            retry(&home.members[0], async |node| node.delete(VAN, WriteOptions::safe()).await)
                .await;
            let deleted_ms = world.wall().0;
            seconds(60).await;
            home.put(&[VAN.into()], "{}", None).await;
            for x in [2, 3, 4] {
                let batch = vec![report(x as f64, deleted_ms + 10_000 * x)];
                assert_eq!(position_after(&home, batch).await, Some(spot(x as f64)));
            }
        },
    );
}

#[test]
fn resend_does_not_undo_the_heartbeats_that_have_evicted_its_record() {
    run(
        |_| {},
        async |_, [home]: [Group; 1]| {
            home.put(&[VAN.into()], "{}", Some(home.site)).await;
            seconds(120).await;
            let send = async |key: u128, resend_after: Option<Duration>| {
                let patch = format!(r#"{{"battery":{key}}}"#).into();
                let op = Write::heartbeat(None, Some(patch), ExpiryChange::Keep, false).into();
                let execute = |node: Arc<Node>| async move {
                    keyed_call(&node, key, resend_after)
                        .execute(&VAN.parse().unwrap(), op, None)
                        .await
                        .written()
                };
                home.members[0].call(execute).await.unwrap()
            };
            for key in 1..=20 {
                send(key, None).await.unwrap();
            }
            assert!(send(1, Some(Duration::from_secs(5))).await.is_err());
            assert_eq!(
                home.get(&[VAN.into()]).await[0].as_ref().unwrap().value,
                r#"{"battery":20}"#
            );
        },
    );
}
