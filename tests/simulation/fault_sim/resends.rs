//! The attempts of one request overtake each other.

use std::{sync::Arc, time::Duration};

use super::scenario::{Group, keyed_call, move_to, run, seconds};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Condition, Content},
        object::ObjectId,
        position::Spot,
    },
    world::Position,
    write::{Write, WriteMode},
};
use nomad_node::Node;

async fn put(group: &Group, member: usize, key: u128, resend_after: Option<Duration>) {
    let (value, id) = (key.to_string().into(), ObjectId::parse("score").unwrap());
    let content =
        Content { value, creation_time: None, expires_at: None, content_type: None, spot: None };
    let op = Write::put(content, Condition::Any).into();
    let put = |node: Arc<Node>| async move {
        let mut call = keyed_call(&node, key, resend_after);
        call.execute(&id, op, Some(WriteMode::Safe)).await.written()
    };
    group.members[member].call(put).await.unwrap().unwrap();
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
