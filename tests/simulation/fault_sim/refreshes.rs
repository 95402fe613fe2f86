//! Sweeps renew unchanged copies without their values (home rule 15).

use futures::future::join_all;

use super::{
    SETTLE_TIMEOUT,
    full_holders::total,
    scenario::{Group, ids, run, seconds},
};
use crate::{World, until};

const OBJECTS: usize = 60;

/// Stops all nodes for longer than the interval of sweeps. Returns the bytes that the home publishes after the start.
async fn sweep(world: &World, home: &Group) -> usize {
    world.machines().iter().for_each(|machine| machine.kill());
    seconds(9 * 3_600).await;
    join_all(world.machines().iter().map(|machine| machine.start())).await;
    until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
    seconds(60).await;
    total(home, "nomad_overlay_published_bytes_total").unwrap()
}

#[test]
fn unchanged_objects_are_adopted_after_two_days_of_refreshes() {
    let value: &str = "7".repeat(7_000).leak();
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let ids = ids("history:van:1234/20270115", OBJECTS);
            home.put(&ids, value, None).await;
            // A start publishes the last changes again.
            seconds(150).await;
            home.put(&["last".into()], "v", None).await;
            seconds(10).await;
            for round in 0..6 {
                let bytes = sweep(&world, &home).await;
                assert!(
                    (OBJECTS..500 * OBJECTS).contains(&bytes),
                    "{bytes} bytes in round {round}"
                );
            }
            home.power_off();
            other.adopt(&home).await;
            assert!(other.get(&ids).await.into_iter().all(|object| object.unwrap().value == value));
        },
    );
}

#[test]
fn holder_that_returns_gets_only_the_values_that_it_has_missed() {
    let value: &str = "7".repeat(7_000).leak();
    run(
        |_| {},
        async |world, [home, other]: [Group; 2]| {
            let published = || total(&home, "nomad_overlay_published_bytes_total").unwrap();
            home.put(&ids("old", OBJECTS), value, None).await;
            seconds(150).await;
            let holder = &other.members[2];
            holder.kill();
            home.put(&["missed".into()], value, None).await;
            // It is forgotten, and its group removes it.
            seconds(400).await;
            let before = published();
            holder.start().await;
            until(SETTLE_TIMEOUT, || world.check_settled()).await.unwrap();
            seconds(30).await;
            let bytes = published() - before;
            assert!((value.len()..3 * value.len() + 1_000 * OBJECTS).contains(&bytes), "{bytes}");
        },
    );
}
