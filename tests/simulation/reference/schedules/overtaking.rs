//! Schedules in which a put or a transaction could overtake the moves that precede it, on a slow network or through a partition.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::*;
use crate::fault_sim::scenario::{heal, isolate};

const FLEET_SIZE: usize = 24;
/// How long a transaction may get 503, the partition included.
const REPEAT_MAX_MS: u64 = 40_000;

/// A partition that cuts the writer's node off while it has live moves.
#[derive(Debug, Clone, Copy)]
struct Outage {
    seed: u64,
    delay_ms: f64,
    /// The time from the first transactions until the node reaches one other member.
    cut_ms: u64,
    /// The further time until it reaches all.
    partial_ms: u64,
}

/// The last attempt of a repeated request.
struct Attempt {
    request: Request,
    response: Response,
    sent_ms: u64,
}

fn slow(topology: Topology) -> Settings {
    Settings { delay_ms: 30.0, ..Settings::of(topology) }
}

#[test]
fn exit_has_the_position_of_the_first_move_outside_although_a_put_follows() {
    check(slow(Topology::Group), async |writer| {
        writer.write(Mode::Fast, VAN, put(INSIDE)).await?;
        writer.rest().await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 2))).await?;
        writer.write(Mode::Fast, VAN, put_state("on")).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 3))).await
    });
}

/// The put takes the subject out of the filter.
#[test]
fn fast_put_outside_the_home_does_not_overtake_an_entry() {
    check(slow(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.rest().await?;
        writer.write(Mode::Fast, VAN, move_to(INSIDE)).await?;
        writer.write(Mode::Fast, VAN, put_state("off")).await?;
        writer.write(Mode::Fast, VAN, move_to(near(INSIDE, 1))).await
    });
}

#[test]
fn second_of_two_fast_reports_with_one_time_wins_although_a_put_follows() {
    check(slow(Topology::Group), async |writer| {
        writer.park("item:1").await?;
        writer.write(Mode::Fast, "item:1", move_to(near(OUTSIDE, 1))).await?;
        writer.pause(10).await;
        let recorded_ms = writer.now_ms() - 2;
        writer.write(Mode::Fast, "item:1", report(near(OUTSIDE, 2), recorded_ms)).await?;
        writer.write(Mode::Fast, "item:1", report(near(OUTSIDE, 3), recorded_ms)).await?;
        writer.write(Mode::Fast, "item:1", put_state("on")).await
    });
}

/// The partition ends around the timeouts of a flush (3 s, repeated) and of a merge (10 s).
#[test]
fn transactions_repeated_through_a_partition_lose_no_visit_of_a_fleet() {
    let mut failures = Vec::new();
    for (seed, cut_ms) in (1..).zip([2_950, 5_900, 6_000, 6_150, 7_500, 9_950]) {
        for (delay_ms, partial_ms) in [(1.0, 0), (30.0, 4_000)] {
            let outage = Outage { seed, delay_ms, cut_ms, partial_ms };
            let settings = Settings { delay_ms: outage.delay_ms, ..Settings::of(Topology::Group) };
            let result =
                run(outage.seed, settings, async |writer| writer.drive_fleet(outage).await);
            failures.extend(result.err().map(|error| format!("{outage:?}: {error}")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

impl Writer {
    /// Each subject makes ten live visits at the cut-off node, and then repeats a transaction there.
    async fn drive_fleet(&mut self, outage: Outage) -> Result<(), String> {
        let vans: Vec<_> = (0..FLEET_SIZE).map(|number| format!("van:{number}")).collect();
        for (number, van) in vans.iter().enumerate() {
            self.write(Mode::Safe, van, put(OUTSIDE)).await?;
            self.write(Mode::Safe, &format!("item:{number}"), put_state("off")).await?;
        }
        self.rest().await?;
        let world = self.cluster.world.clone();
        isolate(&world, &[self.cluster.writer()]);
        for visit in 0..10 {
            for van in &vans {
                self.write(Mode::Live, van, move_to(near(INSIDE, visit))).await?;
                self.write(Mode::Live, van, move_to(near(OUTSIDE, visit))).await?;
            }
        }

        let requests = vans.iter().enumerate().map(|(number, van)| {
            let mut operations = vec![operation(van, put(near(OUTSIDE, 100)))];
            // Only a transaction with several objects leaves intents.
            if number % 2 == 1 {
                operations.push(operation(&format!("item:{number}"), put_state("on")));
            }
            transaction(operations)
        });
        let transactions = join_all(requests.map(|request| self.repeat_until_served(request)));
        let reconnect = async {
            sleep(Duration::from_millis(outage.cut_ms)).await;
            world.network.set_sides(world.machines()[0].host, ALL_SIDES);
            sleep(Duration::from_millis(outage.partial_ms)).await;
            heal(&world);
        };
        let (attempts, ()) = tokio::join!(transactions, reconnect);

        self.model.last_response_ms = self.now_ms();
        for Attempt { request, response, sent_ms } in attempts {
            self.note(format!("{request:?} has {response:?}"));
            self.model.check(&request, &response, sent_ms)?;
        }
        Ok(())
    }

    async fn repeat_until_served(&self, request: Request) -> Attempt {
        let client = self.cluster.connect(&self.cluster.writer());
        let deadline_ms = self.now_ms() + REPEAT_MAX_MS;
        loop {
            let sent_ms = self.now_ms();
            match client.send(&request).await {
                Response::Refused { status: 503 | 504, .. } if sent_ms < deadline_ms => {
                    sleep(Duration::from_millis(100)).await;
                }
                response => return Attempt { request, response, sent_ms },
            }
        }
    }
}
