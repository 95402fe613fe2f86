//! Directed schedules for losses that are declared after days, or during a drain (home rules 16 and 19). Each passes without
//! its planted bug.

use super::{
    HOUR, PlantedBugs, S, World, WorldEvent, clients::PendingRequest, objects,
    schedules::assert_detects,
};
use crate::{
    home::{event::HomeEvent, group_message::ObjectOp},
    model::object::ObjectId,
    sim::{
        linearizability::{Action, Condition},
        seeds::cases,
    },
};

impl World {
    /// Lets days pass, with the long intervals of the network protocol.
    fn wait_days(&mut self, days: u64) {
        self.plan.is_long = true;
        self.wake_all();
        for _ in 0..2 * days {
            self.run_until(self.now + 12 * HOUR);
            self.expire_copies();
        }
        self.plan.is_long = false;
        self.wake_all();
        self.run_until(self.now + 10 * S);
    }

    /// Deletes an object at its home, and waits until its tombstone is published and purged.
    fn delete_and_purge(&mut self, home: usize, id: &ObjectId) {
        self.ask(home, id, Action::Delete { condition: Condition::Any });
        let group = &self.groups[home];
        let epoch = group.registers[id].ownership(group.floor).epoch;
        for _ in 0..3 {
            self.apply_world_event(WorldEvent::CollectGarbage);
            self.run_until(self.now + 10 * S);
        }
        assert!(!self.is_home(home, id));
        // The world loses some withdrawals of a claim.
        self.tell(self.address(home, 0), HomeEvent::Purged { id: id.clone(), epoch });
        self.run_until(self.now + 10 * S);
    }

    /// Reads an object at group 0. Returns whether any live group then has it.
    fn survives(&mut self, id: &ObjectId) -> bool {
        self.ask(0, id, Action::Read);
        let live = self.groups.iter().filter(|group| !group.is_gone);
        let mut registers = live.filter_map(|group| group.registers.get(id));
        registers.any(|register| register.is_home() && register.value.object().is_some())
    }
}

fn loss_declared_after_days(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(2);
    world.write(1, &id);
    world.lose(1);
    world.wait_days(3);
    world.lose_and_declare(1);
    assert!(world.survives(&id));
}

/// The object has left the lost group, which also had its directory entry. One holder has missed the transfer and the delete.
fn delete_after_a_transfer_from_a_group_that_is_then_silent(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(1);
    world.write(1, &id);
    let stale = world.holders[0].clone();
    let to = world.groups[2].name.clone();
    world.begin(1, id.clone(), ObjectOp::Transfer { to }, PendingRequest::Transfer);
    world.run_until_true(|world| world.is_home(2, &id));
    world.delete_and_purge(2, &id);
    world.holders[0] = stale;
    world.lose(1);
    world.wait_days(3);
    world.lose_and_declare(1);
    assert!(!world.survives(&id));
}

/// The holder returns with its copy after all records of the delete have expired. The loss rebuilds the object's slot.
fn holder_cut_off_from_a_live_home(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(1);
    world.write(1, &id);
    let stale = world.holders[0].clone();
    world.delete_and_purge(1, &id);
    world.wait_days(5);
    let entries = world.groups[1].registers.iter().filter(|(it, _)| it.as_str().ends_with("/a"));
    let has_entry = entries.into_iter().any(|(_, register)| register.value.object().is_some());
    assert!(!has_entry, "the directory remembers the delete for ever");
    assert_eq!(world.copies(&id).next(), None);
    world.holders[0] = stale;
    world.lose_and_declare(1);
    assert!(!world.survives(&id));
}

/// Group 0 has transferred its object, and has not ended yet.
fn loss_of_all_other_groups_during_a_drain(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.write(0, &id);
    world.begin_drain(0);
    world.run_until_true(|world| {
        !world.groups[0].registers[&id].is_sealed() && world.is_home(1, &id)
    });
    world.lose(2);
    world.lose_and_declare(1);
    assert!(world.survives(&id));
    world.oracle.check();
}

cases! {
    fn detects_watermark_that_ignores_a_silent_group: assert_detects(loss_declared_after_days, |bugs| bugs.network.watermark_ignores_silence = true);
    fn detects_tombstone_that_expires_while_a_group_is_silent: assert_detects(delete_after_a_transfer_from_a_group_that_is_then_silent, |bugs| bugs.tombstones_expire_by_clock = true);
    fn detects_adoption_of_a_copy_of_any_age: assert_detects(holder_cut_off_from_a_live_home, |bugs| bugs.faults.adopts_any_age = true);
    fn detects_drain_without_a_successor: assert_detects(loss_of_all_other_groups_during_a_drain, |bugs| bugs.drains_without_successor = true);
}
