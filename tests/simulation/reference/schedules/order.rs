//! Schedules in which one write, read or fence follows another write closely.

use std::time::Duration;

use tokio::time::sleep;

use super::*;
use crate::Machine;
use nomad_core::model::object::ObjectId;

#[test]
fn live_visit_after_a_safe_exit_outside_the_home_has_its_events() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Live, VAN, move_to(INSIDE)).await?;
        writer.write(Mode::Safe, VAN, move_to(OUTSIDE)).await?;
        writer.write(Mode::Live, VAN, move_to(near(INSIDE, 1))).await?;
        writer.write(Mode::Live, VAN, move_to(near(OUTSIDE, 1))).await
    });
}

#[test]
fn transaction_after_live_visits_on_a_slow_network_loses_none() {
    let settings = Settings { delay_ms: 30.0, ..Settings::of(Topology::Group) };
    check(settings, async |writer| {
        writer.park(VAN).await?;
        writer.visit_ten_times().await?;
        writer.move_in_transaction().await
    });
}

#[test]
fn transaction_after_live_visits_at_a_node_that_was_cut_off_loses_none() {
    let settings = Settings { delay_ms: 10.0, ..Settings::of(Topology::Group) };
    check(settings, async |writer| {
        writer.park(VAN).await?;
        let world = writer.cluster.world.clone();
        world.machines().iter().for_each(|machine| world.network.set_sides(machine.host, 1));
        world.network.set_sides(writer.cluster.writer().host, 2);
        writer.visit_ten_times().await?;
        writer.pause(6_000).await;
        world.machines().iter().for_each(|it| world.network.set_sides(it.host, ALL_SIDES));
        writer.move_in_transaction().await
    });
}

/// The move begins at a replica while the coordinator's last step, which resolves the intent, is on its way there.
#[test]
fn subject_that_a_transaction_has_taken_out_of_the_filter_enters_no_fence() {
    let settings = Settings { delay_ms: 10.0, ..Settings::of(TWO_GROUPS) };
    check(settings, async |writer| {
        for (number, replica) in writer.cluster.home_members().iter().enumerate() {
            let van = format!("van:{number}");
            writer.park(&van).await?;
            // The lower id is the primary.
            let primary = operation("item:1", Action::Increment(1));
            let patch = operation(&van, Action::Patch(json!({ "state": "off" })));
            writer.send(&transaction(vec![primary, patch])).await?;
            writer.switch_to(replica);
            writer.write(Mode::Safe, &van, move_to(INSIDE)).await?;
            writer.switch_to(&writer.cluster.writer());
        }
        Ok(())
    });
}

#[test]
fn fence_around_a_former_position_of_a_live_subject_has_no_events() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Live, VAN, move_to(OUTSIDE)).await?;
        for number in 0..15 {
            writer.pause(200).await;
            let at = near(Position { x: 4.5, y: 0.5 }, number);
            writer.write(Mode::Live, VAN, move_to(at)).await?;
            if number == 9 {
                writer.write_fence(&id("site:2"), Some(Fence::square(3.0, 3.0, 1.0))).await?;
            }
        }
        Ok(())
    });
}

#[test]
fn fast_query_at_a_replica_finds_its_fast_move() {
    check(Settings::of(Topology::Group), async |writer| {
        for name in ["item:1", VAN] {
            writer.park(name).await?;
            for at in [INSIDE, OUTSIDE, near(OUTSIDE, 100)] {
                writer.write(Mode::Fast, name, move_to(at)).await?;
                writer.check_query(&id(name)).await?;
            }
        }
        Ok(())
    });
}

#[test]
fn fast_visit_after_a_late_report_outside_the_home_has_its_events() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Fast, VAN, move_to(INSIDE)).await?;
        writer.rest().await?;
        let late_ms = writer.now_ms();
        writer.pause(100).await;
        writer.write(Mode::Safe, VAN, move_to(near(INSIDE, 1))).await?;
        writer.pause(100).await;
        let now_ms = writer.now_ms();
        let reports = [
            report(OUTSIDE, late_ms),
            report(near(OUTSIDE, 1), now_ms - 20),
            report(near(INSIDE, 2), now_ms - 10),
        ];
        writer.send(&track(Mode::Fast, reports)).await.map(drop)
    });
}

#[test]
fn fast_exit_after_a_safe_entry_outside_the_home_has_the_first_position() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Safe, VAN, move_to(INSIDE)).await?;
        let exits = (2..6).map(|number| move_to(near(OUTSIDE, number)));
        writer.send(&track(Mode::Fast, exits)).await.map(drop)
    });
}

#[test]
fn repeat_of_a_move_with_an_expiry_after_a_fast_put_changes_nothing() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Fast, VAN, put(near(OUTSIDE, 1))).await?;
        let expiry = Some(Expiry::At(writer.now_ms() / 1_000 + 3_600));
        let report = Action::Move(Move { to: Some(near(OUTSIDE, 2)), expiry, ..Move::default() });
        let request = Request { key: Some(1), ..track(Mode::Safe, [report]) };
        let first = writer.send(&request).await?;
        writer.rest().await?;
        writer.write(Mode::Safe, VAN, move_to(near(OUTSIDE, 3))).await?;
        writer.repeat(&request, &first).await
    });
}

/// The sweeps of both groups can miss a subject that is on its way between them.
#[test]
fn subject_that_changes_its_group_while_a_fence_appears_enters_it() {
    for offset_ms in (0..160).step_by(8) {
        check(Settings::of(Topology::TwoGroups { home: 1, second: 1 }), async |writer| {
            writer.write(Mode::Safe, VAN, put(OUTSIDE)).await?;
            let [source, target] =
                [writer.cluster.writer(), writer.cluster.home_members().remove(0)];
            let transfer_to = async |machine: &Machine| {
                let to = machine.group().unwrap().name.as_str().into();
                let id = ObjectId::parse(VAN).unwrap();
                let moved = source.operate(async |mut call| call.admin().move_home(&id, to).await);
                moved.await.unwrap().unwrap();
            };
            transfer_to(&source).await;
            // The periodic checks of these writes have ended.
            writer.pause(3_000).await;
            let transfer = async {
                sleep(Duration::from_millis(40)).await;
                transfer_to(&target).await;
            };
            let fence = async {
                writer.pause(offset_ms).await;
                writer.set_fence(&id("site:2"), Some(Fence::square(3.0, 3.0, 1.0))).await
            };
            futures::join!(transfer, fence).1?;
            writer.write(Mode::Safe, VAN, DELETE).await
        });
    }
}
