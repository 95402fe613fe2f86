//! The attempts of one request overtake each other, or have a delete between them.

use std::{sync::Arc, time::Duration};

use super::scenario::{Group, keyed_call, move_to, run, seconds};
use crate::{World, until};
use nomad_config::Config;
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Condition, Content},
        object::ObjectId,
        position::Spot,
    },
    world::Position,
    write::{Op, OpMode, Write},
};
use nomad_node::Node;
use nomad_service::ErrorKind;

fn put_of(key: u128) -> Op {
    let value = key.to_string().into();
    let content =
        Content { value, creation_time: None, expires_at: None, content_type: None, spot: None };
    Write::put(content, Condition::Any).into()
}

async fn write(
    group: &Group,
    member: usize,
    key: u128,
    resend_after: Option<Duration>,
    op: Op,
) -> Result<(), ErrorKind> {
    let write = |node: Arc<Node>| async move {
        let (mut call, id) =
            (keyed_call(&node, key, resend_after), ObjectId::parse("score").unwrap());
        call.execute(&id, op, Some(OpMode::Safe)).await.written()
    };
    group.members[member].call(write).await.unwrap().map(drop).map_err(|error| error.kind())
}

async fn put(group: &Group, member: usize, key: u128, resend_after: Option<Duration>) {
    write(group, member, key, resend_after, put_of(key)).await.unwrap();
}

fn collect_often(config: &mut Config) {
    config.schedule.repair = Duration::from_secs(1);
}

async fn await_purge(group: &Group, id: &str) {
    let is_purged = || match group.members.iter().any(|machine| machine.has_value(id)) {
        true => Err(format!("the tombstone of {id} is not purged")),
        false => Ok(()),
    };
    until(Duration::from_secs(60), is_purged).await.unwrap();
}

#[test]
fn resend_does_not_bring_back_an_object_that_was_deleted_since() {
    run(collect_often, async |world: World, [group]: [Group; 1]| {
        let (began, delete) = (world.elapsed(), || Write::delete(Condition::Present).into());
        let age = || Some(world.elapsed() - began);
        put(&group, 0, 1, None).await;
        write(&group, 0, 2, None, delete()).await.unwrap();
        seconds(55).await;
        assert_eq!(write(&group, 1, 1, age(), put_of(1)).await, Ok(()));
        assert_eq!(write(&group, 1, 2, age(), delete()).await, Ok(()));
        assert_eq!(group.get(&["score".into()]).await, [None]);

        await_purge(&group, "score").await;
        assert_eq!(write(&group, 1, 1, age(), put_of(1)).await, Err(ErrorKind::OutcomeUnknown));
        assert_eq!(group.get(&["score".into()]).await, [None]);
    });
}

#[test]
fn resent_transaction_with_an_absent_primary_does_not_delete_again() {
    run(collect_often, async |world: World, [group]: [Group; 1]| {
        let began = world.elapsed();
        let delete = async |resend_after| {
            // The lowest id is the primary.
            let operations = vec![
                (ObjectId::parse("absent").unwrap(), Op::Check(Condition::Absent)),
                (ObjectId::parse("score").unwrap(), Write::delete(Condition::Any).into()),
            ];
            let delete = |node: Arc<Node>| async move {
                keyed_call(&node, 2, resend_after).transaction(operations).await
            };
            group.members[0].call(delete).await.unwrap().map(drop).map_err(|error| error.kind())
        };
        put(&group, 0, 1, None).await;
        delete(None).await.unwrap();
        put(&group, 0, 3, None).await;
        seconds(55).await;
        assert_eq!(delete(Some(world.elapsed() - began)).await, Ok(()));
        await_purge(&group, "absent").await;
        assert_eq!(delete(Some(world.elapsed() - began)).await, Err(ErrorKind::OutcomeUnknown));
        assert_eq!(group.get(&["score".into()]).await.remove(0).unwrap().value, "3");
    });
}

#[test]
fn late_first_attempt_does_not_overwrite_the_writes_after_its_resend() {
    run(
        |_| {},
        async |_, [first, second]: [Group; 2]| {
            put(&first, 0, 1, Some(Duration::from_millis(500))).await;
            for key in 2..100 {
                put(&first, 1, key, None).await;
            }
            for home in [&first, &second] {
                assert!(first.transfer("score", home).await);
                put(&first, 2, 1, None).await;
                assert_eq!(first.get(&["score".into()]).await[0].as_ref().unwrap().value, "99");
            }
        },
    );
}

/// Moves the object to a position that depends on the key, through a member of `group`.
async fn move_by_key(group: &Group, key: u128, mode: StorageMode) -> Option<Spot> {
    let spot = Spot::of(Position { x: 9.0, y: key as f64 / 10.0 });
    let op = move_to(spot.clone());
    let send = |node: Arc<Node>| async move {
        let id = ObjectId::parse("score").unwrap();
        keyed_call(&node, key, None).execute(&id, op, Some(mode.into())).await.written()
    };
    group.members[0].call(send).await.unwrap().unwrap();
    // Longer than the clocks differ.
    seconds(1).await;
    Some(spot)
}

#[test]
fn fast_move_after_a_safe_one_survives_its_late_attempt() {
    run(
        |_| {},
        async |_, [former, home]: [Group; 2]| {
            put(&former, 0, 1, None).await;
            assert!(former.transfer("score", &home).await);
            for key in (2..20).step_by(2) {
                move_by_key(&former, key, StorageMode::Safe).await;
                let newest = move_by_key(&former, key + 1, StorageMode::Fast).await;
                for sender in [None, Some(&former), Some(&home)] {
                    if let Some(group) = sender {
                        move_by_key(group, key, StorageMode::Safe).await;
                    }
                    let object = home.get(&["score".into()]).await.remove(0).unwrap();
                    assert_eq!(object.position.unwrap().spot, newest);
                }
            }
        },
    );
}
