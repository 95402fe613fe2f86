//! Honest and cheating players with the grant `speed`, at replicas and at the nodes of another group (watch rule 10).

use std::{sync::Arc, time::Duration};

use futures::future::{join, join_all};
use tokio::time::sleep;

use super::{
    crossings::call,
    scenario::{Group, move_to, run, seconds},
};
use crate::{Machine, World};
use nomad_core::{
    access::Access,
    model::{change::WriteRefusal, position::Spot},
    world::Position,
    write::OpMode::{self, Fast, Live, Safe},
};
use nomad_node::Node;
use nomad_service::ServiceError;

/// The player's speed limit. All distances below are in the seconds that they take at this speed.
const SPEED: f64 = 0.01;
const START: Position = Position { x: 2.0, y: 1.0 };
const SAVED_SECS: f64 = 2.0;
/// An upper bound on the difference of two simulated clocks.
const SKEW_SECS: f64 = 1.0;
const PERSIST_SECS: f64 = 5.0;

fn position(distance: f64) -> Position {
    Position { x: START.x + distance * SPEED, ..START }
}

/// Places a player, and lets it save up.
async fn place(home: &Group, id: &str) {
    home.put(&[id.to_owned()], "", Some(START)).await;
    seconds(4).await;
}

/// Moves a player to a distance from the start. The error is the distance at which it stays.
async fn step(machine: &Machine, id: &str, mode: OpMode, distance: f64) -> Result<(), f64> {
    let grants = ["move:*".parse().unwrap(), format!("speed:{SPEED}").parse().unwrap()];
    let send = |node: Arc<Node>| async move {
        let mut call = call(&node);
        call.set_access(Access::new("player", &grants).unwrap().into());
        call.execute(&id.parse().unwrap(), move_to(Spot::of(position(distance))), Some(mode))
            .await
            .written()
    };
    match machine.call(send).await.unwrap() {
        Ok(_) => Ok(()),
        Err(ServiceError::Refused(WriteRefusal::TooFar { position })) => {
            Err((position.at.x - START.x) / SPEED)
        }
        Err(error) => panic!("{id}: {error}"),
    }
}

/// Walks at the limit for 30 s, with ten moves a second, some of which are delayed by up to `jitter_ms`.
async fn walk(world: &World, machine: &Machine, id: &str, modes: &[OpMode], jitter_ms: u64) {
    let begun = world.elapsed();
    for count in 1..=300 {
        let due = Duration::from_millis(100) * count;
        let delay = if world.random.chance(0.1) {
            world.random.millis(0..jitter_ms)
        } else {
            Duration::ZERO
        };
        sleep((begun + due + delay).saturating_sub(world.elapsed())).await;
        let mode = modes[world.random.below(modes.len())];
        assert_eq!(
            step(machine, id, mode, due.as_secs_f64()).await,
            Ok(()),
            "{id} at {due:?} in {mode:?}"
        );
    }
}

#[test]
fn honest_player_with_jitter_is_never_refused() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            for modes in [&[Safe][..], &[Fast], &[Live], &[Safe, Fast, Live]] {
                // Another group's rounds may run on several clocks.
                for (group, jitter_ms) in [(&home, 1_700), (&other, 700)] {
                    let id = format!("{modes:?} at {}", group.name);
                    place(&home, &id).await;
                    walk(&world, &group.members[1], &id, modes, jitter_ms).await;
                }
            }
            place(&home, "traveller").await;
            let transfers = async {
                for to in [&other, &home, &other] {
                    seconds(7).await;
                    assert!(home.transfer("traveller", to).await);
                }
            };
            join(walk(&world, &home.members[1], "traveller", &[Live], 500), transfers).await;
        },
    );
}

#[test]
fn cheater_gains_nothing_from_several_nodes_in_turn_or_at_once() {
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let machines = [&home.members[0], &home.members[1], &other.members[1]];
            for modes in [&[Safe][..], &[Live], &[Safe, Fast, Live]] {
                let id = &format!("{modes:?}");
                place(&home, id).await;
                let (begun, random) = (world.elapsed(), &world.random);
                let mut farthest = 0.0_f64;
                for _ in 0..400 {
                    let attempt = async |_| {
                        let to = farthest + 3.0 * random.fraction().powi(4);
                        let (machine, mode) =
                            (machines[random.below(3)], modes[random.below(modes.len())]);
                        step(machine, id, mode, to).await.err().unwrap_or(to)
                    };
                    let reached = join_all((0..=random.below(3)).map(attempt)).await;
                    farthest = reached.into_iter().fold(0.0, f64::max);
                    let allowed = (world.elapsed() - begun).as_secs_f64() + SAVED_SECS + SKEW_SECS;
                    assert!(farthest <= allowed, "{id}: {farthest} of {allowed}");
                    sleep(random.millis(0..100)).await;
                }
                assert!(farthest > SAVED_SECS + SKEW_SECS, "{id} has hardly moved: {farthest}");
            }
        },
    );
}

#[test]
fn two_live_paths_at_two_replicas_end_once_one_is_stored() {
    run(
        |_| {},
        async |world, [home]: [Group; 1]| {
            // With equal clocks, each node's own last move is always the newest that it knows.
            for machine in &home.members {
                machine.synchronize_clock();
                machine.kill();
                machine.start().await;
            }
            seconds(10).await;
            place(&home, "p").await;
            let (begun, mut ends, mut widest) = (world.elapsed(), [0.0; 2], 0.0_f64);
            while world.elapsed() - begun < Duration::from_secs(30) {
                for ((end, machine), length) in
                    ends.iter_mut().zip(&home.members).zip([0.001, -0.001])
                {
                    *end = step(machine, "p", Live, *end + length)
                        .await
                        .err()
                        .unwrap_or(*end + length);
                }
                widest = widest.max((ends[0] - ends[1]).abs());
                sleep(Duration::from_millis(1)).await;
            }
            assert!(0.0 < widest && widest <= 2.0 * (PERSIST_SECS + SAVED_SECS), "{widest}");
        },
    );
}

#[test]
fn safe_teleport_by_the_server_stands_while_the_player_keeps_sending() {
    run(
        |_| {},
        async |_, [home, other]: [Group; 2]| {
            for machine in home.members.iter().chain(&other.members[..1]) {
                let ids = [format!("at {}", machine.host)];
                place(&home, &ids[0]).await;
                let resist = async {
                    for _ in 0..500 {
                        let _ = step(machine, &ids[0], Live, 0.5).await;
                        sleep(Duration::from_millis(2)).await;
                    }
                };
                let teleport = async {
                    sleep(Duration::from_millis(500)).await;
                    home.put(&ids, "", Some(position(100.0))).await;
                };
                join(resist, teleport).await;
                seconds(3).await;
                assert_eq!(
                    home.get(&ids).await[0].as_ref().unwrap().spot().unwrap().at,
                    position(100.0),
                    "{ids:?}"
                );
            }
        },
    );
}
