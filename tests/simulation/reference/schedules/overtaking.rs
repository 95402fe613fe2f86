//! Schedules in which the outbox could replicate a fast put before the moves that precede it.
//!
//! The network is slow, and a move waits for several times the latency of the earlier merges, which a put does not.

use super::*;

fn slow(topology: Topology) -> Settings {
    Settings { delay_ms: 30.0, ..Settings::of(topology) }
}

#[test]
fn exit_has_the_position_of_the_first_move_outside_although_a_put_overtakes_it() {
    check(slow(Topology::Group), async |writer| {
        writer.write(Mode::Fast, VAN, put(INSIDE)).await?;
        writer.rest().await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 2))).await?;
        writer.write(Mode::Fast, VAN, put_state("on")).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 3))).await
    });
}

/// The put takes the subject out of the filter, and the node has cached the object without its value.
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

/// The put carries the second report's position.
#[test]
fn second_of_two_fast_reports_with_one_time_wins_although_a_put_overtakes_them() {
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
