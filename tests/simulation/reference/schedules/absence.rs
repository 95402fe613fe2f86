//! Schedules of moves around a delete or an expiry.

use super::*;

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
        writer.write(Mode::Safe, VAN, Action::Delete { condition: Condition::Any }).await?;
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
        writer.write(Mode::Fast, VAN, Action::Delete { condition: Condition::Any }).await?;
        writer.pause(2_000).await;
        writer.write(Mode::Safe, VAN, put(INSIDE)).await
    });
}

#[test]
fn subject_can_be_written_after_a_delete_and_a_live_move_outside_the_home() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park(VAN).await?;
        writer.write(Mode::Live, VAN, move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Safe, VAN, Action::Delete { condition: Condition::Any }).await?;
        writer.write(Mode::Live, VAN, move_to(INSIDE)).await?;
        writer.write(Mode::Safe, VAN, put(OUTSIDE)).await
    });
}

#[test]
fn live_move_after_a_delete_does_not_position_the_next_object() {
    check(Settings::of(TWO_GROUPS), async |writer| {
        writer.park("item:1").await?;
        writer.write(Mode::Live, "item:1", move_to(near(OUTSIDE, 1))).await?;
        writer.write(Mode::Fast, "item:1", Action::Delete { condition: Condition::Any }).await?;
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
            let delete = operation("item:1", Action::Delete { condition: Condition::Any });
            writer.send(&Request::new(interface, Mode::Safe, vec![delete])).await?;
            writer.pause(2_000).await;
            Ok(())
        });
    }
}
