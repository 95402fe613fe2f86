//! Reach, holds and the moves of transactions, with the objects in several groups (watch rules 11 to 16).

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{
    crossings::call,
    scenario::{Group, move_to, retry, run, seconds},
};
use crate::Machine;
use nomad_core::{
    access::Access,
    hold::{Hold, HoldEffect, HoldEvent},
    model::{
        change::{Condition, WriteRefusal},
        edit::Increment,
        hold::HoldNumber,
        position::Spot,
    },
    state_machine::StateMachine as _,
    world::Position,
    write::{Op, OpMode, Write},
};
use nomad_node::{Move, Node, Transaction};
use nomad_service::ServiceError;

const PLAYER: &str = "player:ada";

/// Runs an operation with the player's token.
async fn play(machine: &Machine, id: &str, op: Op, mode: OpMode) -> Result<(), ServiceError> {
    let grants = ["move:player:{sub}", "delete:item:*", "reach:0.5:item:*@player:{sub}"]
        .map(|grant| grant.parse().unwrap());
    let send = |node: Arc<Node>| async move {
        let mut call = call(&node);
        call.set_access(Access::new("ada", &grants).unwrap().into());
        call.execute(&id.parse().unwrap(), op, Some(mode)).await.written().map(drop)
    };
    machine.call(send).await.unwrap()
}

async fn walk(machine: &Machine, to: Position) {
    play(machine, PLAYER, move_to(Spot::of(to)), OpMode::Live).await.unwrap();
}

/// Returns whether the item was within reach.
async fn pick_up(machine: &Machine, id: &str) -> bool {
    match play(machine, id, Write::delete(Condition::Any).into(), OpMode::Fast).await {
        Ok(()) => true,
        Err(ServiceError::Refused(WriteRefusal::NotNear { .. })) => false,
        Err(error) => panic!("{id}: {error}"),
    }
}

#[test]
fn reach_follows_live_moves_at_once_at_their_node_and_after_a_tick_at_the_others() {
    run(
        |_| {},
        async |_, [west, east]: [Group; 2]| {
            let (at_item, away) = (Position { x: 5.2, y: 1.0 }, Position { x: 4.0, y: 1.0 });
            west.put(&[PLAYER.into()], "", Some(away)).await;
            let machines = || west.members.iter().chain(&east.members[..2]);
            for (walking, picking) in machines().flat_map(|a| machines().map(move |b| (a, b))) {
                let item = format!("item:{}:{}", walking.host, picking.host);
                east.put(std::slice::from_ref(&item), "", Some(at_item)).await;
                let delay =
                    Duration::from_millis(if walking.host == picking.host { 0 } else { 200 });
                for (to, is_near) in [(away, false), (Position { x: 4.9, y: 1.0 }, true)] {
                    walk(walking, to).await;
                    sleep(delay).await;
                    assert_eq!(pick_up(picking, &item).await, is_near, "{item} from {to:?}");
                }
                // The clocks of two nodes differ.
                seconds(2).await;
            }
        },
    );
}

#[test]
fn teleport_in_a_transaction_replaces_a_live_position_only_if_it_is_paid() {
    run(
        |_| {},
        async |_, [west, east]: [Group; 2]| {
            let (player, purse) = ([PLAYER.to_owned()], ["gold:ada".to_owned()]);
            west.put(&player, "{}", Some(west.site)).await;
            east.put(&purse, "15", None).await;
            let mut price = Increment::by(-10);
            price.min = Some(0);
            let walked = Position { x: 2.0, ..west.site };
            for expected in [east.site, walked] {
                for to in [west.site, walked] {
                    walk(&west.members[1], to).await;
                }
                seconds(1).await;
                let teleport = Transaction::new()
                    .apply_move(PLAYER, Move::to(Spot::of(east.site)))
                    .increment(&purse[0], price.clone());
                let sent =
                    east.members[1].call(|node| async move { node.transaction(teleport).await });
                assert_eq!(sent.await.unwrap().is_ok(), expected == east.site);
                seconds(10).await;
                let found = west.get(&player).await.remove(0).unwrap();
                assert_eq!((found.spot().unwrap().at, &found.value[..]), (expected, &b"{}"[..]));
                assert_eq!(east.get(&purse).await.remove(0).unwrap().value, "5");
            }
        },
    );
}

/// Gives a hold an event, and runs the touch that follows.
async fn touch(machine: &Machine, hold: &mut Hold, event: HoldEvent) -> Result<(), WriteRefusal> {
    let now = |node: Arc<Node>| async move {
        let system = &node.backend().service.system;
        system.clock.now(&*system.entropy)
    };
    let now = machine.call(now).await.unwrap();
    let [HoldEffect::Touch(step, change)] = &hold.step(now, event, &())[..] else {
        panic!("no touch is due")
    };
    let id = PLAYER.parse().unwrap();
    let result =
        retry(machine, async |node| call(&node).touch_held(&id, *step, change.clone()).await).await;
    hold.step(now, HoldEvent::Touched(result.clone()), &());
    result
}

#[test]
fn hold_survives_a_transfer_a_restart_and_the_late_end_of_its_predecessor() {
    run(
        |_| {},
        async |_, [west, east]: [Group; 2]| {
            let player = [PLAYER.to_owned()];
            west.put(&player, "", Some(west.site)).await;
            let [mut old, mut new] = [7, 8]
                .map(|number| Hold::new(HoldNumber(NonZeroU32::new(number).unwrap()), 60_000));
            assert_eq!(touch(&west.members[1], &mut old, HoldEvent::Tick).await, Ok(()));
            assert_eq!(touch(&west.members[2], &mut new, HoldEvent::Tick).await, Ok(()));
            west.put(&player, "without an expiry", Some(west.site)).await;
            assert!(west.transfer(PLAYER, &east).await);
            east.members.iter().for_each(|machine| machine.kill());
            for machine in &east.members {
                machine.start().await;
            }
            let late = touch(&west.members[1], &mut old, HoldEvent::Released).await;
            assert_eq!(late, Err(WriteRefusal::HeldElsewhere));
            assert!(west.get(&player).await[0].as_ref().unwrap().expires_at.is_some());
            assert_eq!(touch(&west.members[2], &mut new, HoldEvent::Released).await, Ok(()));
            seconds(2).await;
            assert_eq!(west.get(&player).await, [None]);
        },
    );
}
