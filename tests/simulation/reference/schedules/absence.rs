//! Schedules of moves around a delete or an expiry.

use std::time::Duration;

use super::*;
use crate::fault_sim::scenario::{heal, isolate};

#[test]
fn fast_upsert_of_an_object_that_was_rebalanced_here_and_deleted_creates_it() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        let machine = writer.cluster.writer();
        let mut number = 0;
        while !machine.has_object(VAN) {
            number += 1;
            assert!(number < 60, "the object is not rebalanced");
            writer.write(Mode::Fast, VAN, move_to(near(SECOND_SITE, number))).await?;
            writer.pause(500).await;
        }
        writer.write(Mode::Fast, VAN, move_to(SECOND_SITE)).await?;
        writer.rest().await?;
        writer.write(Mode::Safe, VAN, DELETE).await?;
        for number in 100..103 {
            let to = Some(near(SECOND_SITE, number));
            let upsert = Action::Move(Move { to, is_upsert: true, ..Move::default() });
            writer.write(Mode::Fast, VAN, upsert).await?;
            writer.pause(500).await;
        }
        writer.pause(2_000).await;
        let read = writer.client.call("GET", &id(VAN).path(), &Value::Null).await;
        read.map_err(|error| format!("lost upsert: {error}"))?;
        writer.write(Mode::Safe, VAN, put(SECOND_SITE)).await
    });
}

#[test]
fn subject_can_be_written_after_a_fast_move_and_a_fast_delete() {
    check(Settings::of(Topology::Group), async |writer| {
        writer.park(VAN).await?;
        // The trigger then cannot tell the subject from an absent one, so the delete does not wait for the moves.
        writer.write(Mode::Safe, VAN, Action::Patch(json!({ "state": "off" }))).await?;
        writer.rest().await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Fast, VAN, move_to(near(OUTSIDE, 2))).await?;
        writer.write(Mode::Fast, VAN, DELETE).await?;
        writer.pause(2_000).await;
        writer.write(Mode::Safe, VAN, put(INSIDE)).await
    });
}

#[test]
fn subject_can_be_written_after_a_delete_and_a_live_move_outside_the_home() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Live, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Safe, VAN, DELETE).await?;
        writer.write(Mode::Live, VAN, move_to(INSIDE)).await?;
        writer.write(Mode::Safe, VAN, put(OUTSIDE)).await
    });
}

#[test]
fn live_move_after_a_delete_does_not_position_the_next_object() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park("item:1").await?;
        writer.write(Mode::Live, "item:1", move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Fast, "item:1", DELETE).await?;
        writer.write(Mode::Live, "item:1", move_to(INSIDE)).await?;
        writer.pause(200).await;
        let create =
            Action::Put { content: Content::EMPTY, position: None, condition: Condition::Any };
        writer.write(Mode::Fast, "item:1", create).await?;
        writer.pause(5_000).await;
        Ok(())
    });
}

#[test]
fn fast_move_outside_the_home_finds_an_object_whose_expiry_was_removed() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park("item:1").await?;
        let soon = Expiry::At(writer.now_ms() / 1_000 + 3);
        writer.write(Mode::Safe, "item:1", Action::Touch(soon)).await?;
        writer.write(Mode::Fast, "item:1", move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Safe, "item:1", Action::Touch(Expiry::Never)).await?;
        writer.pause(3_500).await;
        writer.write(Mode::Fast, "item:1", move_to(near(OUTSIDE, 2))).await
    });
}

/// The report from the future raises the upsert's version above the delete's.
#[test]
fn queued_upsert_does_not_undo_a_later_safe_delete() {
    for interface in [Interface::Rest, Interface::RestTransaction] {
        check(Settings { delay_ms: 30.0, ..Settings::of(Topology::Group) }, async |writer| {
            writer.park("item:1").await?;
            writer.write(Mode::Safe, "item:1", report(INSIDE, writer.now_ms() + 450)).await?;
            for number in 0..2 {
                let to = Some(near(OUTSIDE, number));
                let upsert = Action::Move(Move { to, is_upsert: true, ..Move::default() });
                writer.write(Mode::Fast, "item:1", upsert).await?;
            }
            let delete = operation("item:1", DELETE);
            writer.send(&Request::new(interface, Mode::Safe, vec![delete])).await?;
            writer.pause(2_000).await;
            Ok(())
        });
    }
}

/// The transaction responds before the writer's replica has applied the delete at a secondary.
#[test]
fn live_move_right_after_a_delete_in_a_transaction_is_refused() {
    check(Settings { delay_ms: 10.0, ..Settings::of(Topology::Group) }, async |writer| {
        writer.park("item:2").await?;
        let primary = operation("item:1", Action::Increment(1));
        writer.send(&transaction(vec![primary, operation("item:2", DELETE)])).await?;
        writer.write(Mode::Live, "item:2", move_to(INSIDE)).await
    });
}

/// The home responds so late that the second delete finds a published copy from before the first.
#[test]
fn fast_delete_after_a_replicated_one_finds_no_object() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park("item:1").await?;
        writer.pause(3_000).await;
        writer.write(Mode::Safe, "item:1", DELETE).await?;
        let world = writer.cluster.world.clone();
        isolate(&world, &writer.cluster.home_members());
        let reconnect = async {
            tokio::time::sleep(Duration::from_millis(150)).await;
            heal(&world);
        };
        tokio::join!(writer.write(Mode::Fast, "item:1", DELETE), reconnect).0
    });
}

/// The home responds so late that the put finds a published copy from before the delete.
#[test]
fn fast_put_after_a_replicated_delete_creates() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park("item:1").await?;
        writer.pause(3_000).await;
        writer.write(Mode::Safe, "item:1", DELETE).await?;
        let world = writer.cluster.world.clone();
        isolate(&world, &writer.cluster.home_members());
        let reconnect = async {
            tokio::time::sleep(Duration::from_millis(150)).await;
            heal(&world);
        };
        tokio::join!(writer.write(Mode::Fast, "item:1", put_state("on")), reconnect).0
    });
}

/// The subject has no open visit, so nothing examines it when it expires.
#[test]
fn backup_has_the_waiting_events_of_a_subject_that_has_just_expired() {
    check(Settings::of(Topology::OneNode), async |writer| {
        writer.write(Mode::Safe, VAN, put(INSIDE)).await?;
        writer.write(Mode::Safe, VAN, move_to(OUTSIDE)).await?;
        let soon = Expiry::At(writer.now_ms() / 1_000 + 3);
        writer.write(Mode::Safe, VAN, Action::Touch(soon)).await?;
        writer.pause(1_600).await;
        assert_eq!(writer.model.record(&id(VAN)).content, None);
        assert_eq!(writer.restore_into_new_network().await?, 2, "the entry and the exit");
        Ok(())
    });
}

/// A node collects tombstones two seconds after its start, when the live position still counts.
#[test]
fn live_position_does_not_outlast_the_tombstone_of_its_object() {
    check(Settings::of(Topology::OneNode), async |writer| {
        for name in ["item:1", "item:2"] {
            writer.write(Mode::Safe, name, put(OUTSIDE)).await?;
        }
        writer.write(Mode::Live, "item:1", move_to(near(OUTSIDE, 1))).await?;
        writer.pause(50).await;
        writer.write(Mode::Live, "item:1", move_to(near(OUTSIDE, 2))).await?;
        let deadline_ms = writer.now_ms() + 3_000;
        for name in ["item:1", "item:2"] {
            writer.write(Mode::Safe, name, DELETE).await?;
        }
        while writer.cluster.writer().has_value("item:2") {
            assert!(writer.now_ms() < deadline_ms, "no tombstone is purged");
            writer.pause(50).await;
        }
        writer.write(Mode::Safe, "item:1", put_state("on")).await
    });
}
