//! Directed schedules for the planted bugs of the network rules. Each passes without its bug.

use super::{
    HOUR, PlantedBugs, S, World, clients::PendingRequest, events::SimEvent, objects,
    schedules::assert_detects,
};
use crate::{
    home::{OwnershipPhase, group_message::ObjectOp},
    model::object::ObjectId,
    network::{command::NetworkCommand, slot::slot_of, table::NetworkTable},
    network_node::{event::NetworkEvent, message::NetworkRequest},
    register::RegisterOp,
    sim::{linearizability::Action, seeds::cases},
};

impl World {
    pub(super) fn newest_table(&self) -> &NetworkTable {
        self.tables.values().next_back().unwrap()
    }

    fn owner_of(&self, id: &ObjectId) -> usize {
        self.index_of(self.newest_table().owner(slot_of(id)).unwrap().group)
    }

    /// Makes one member of each group miss all tables, and the other one lead.
    fn deafen_all(&mut self, member: usize) {
        for n in 0..self.groups.len() {
            self.groups[n].members[member].deaf_until = self.now + HOUR;
            self.groups[n].members[1 - member].deaf_until = 0;
            self.groups[n].leader = 1 - member;
            self.notify_members(n);
        }
        self.serving_member = Some(1 - member);
    }

    /// Lets a group try to create an object, and checks the history.
    fn create_and_check(&mut self, group: usize, id: &ObjectId) {
        self.create(group, id);
        self.run_until(self.now + 20 * S);
        self.oracle.check();
    }
}

/// A claim is granted after its slot was copied ahead, and before the fence.
fn claim_between_copy_and_fence(bugs: PlantedBugs) {
    let (mut world, [_, id]) = (World::quiet(bugs), objects());
    let (source, root) = (world.owner_of(&id), world.index_of(world.newest_table().root()));
    world.resize(source, 1);
    let is_moving =
        |world: &World| world.newest_table().owner(slot_of(&id)).unwrap().handover.is_some();
    world.run_until_true(is_moving);
    let generation = world.newest_table().owner(slot_of(&id)).unwrap().handover.unwrap().generation;
    // Let the copy end, while the command that follows it cannot leave.
    let fence = NetworkCommand::Fence { generation };
    let is_fence = |sim_event: &SimEvent| {
        let SimEvent::NetworkRequest { request, .. } = sim_event else { return false };
        matches!(&**request, NetworkRequest::Commit { command: Some(it), .. } if *it == fence)
    };
    let fence = world.hold(is_fence);
    world.create(root, &id);
    world.schedule(world.now + S, fence);
    world.run_until(world.now + 20 * S);
    assert_ne!(world.owner_of(&id), source);
    world.create_and_check(source, &id);
}

/// After a handover, members with the old table claim and grant at the source.
fn stale_members_after_handover(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(0);
    world.deafen_all(1);
    world.give_slots_to(1);
    world.write(1, &id);
    world.serving_member = Some(1);
    world.create_and_check(2, &id);
}

/// The directory is lost, and the object's home is slow to report.
fn rebuild_with_paused_home(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(0);
    world.write(1, &id);
    world.lose(0);
    world.groups[2].member_count = 3;
    let groups = vec![world.groups[0].name.clone()];
    world.tell_network(world.network_address(2, 0), NetworkEvent::DeclareLost { op: 0, groups });
    world.run_until_true(|world| world.newest_table().version().term > 0);
    world.sleep(1, HOUR);
    world.run_until(world.now + 20 * S);
    world.create_and_check(2, &id);
}

/// The directory is lost while the object is sealed, and nobody drives its transfer.
fn rebuild_with_sealed_object(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(0);
    world.write(1, &id);
    let to = world.groups[2].name.clone();
    world.begin(1, id.clone(), ObjectOp::Transfer { to }, PendingRequest::Transfer);
    world.run_until_true(|world| {
        let ownership = world.groups[1].registers[&id].ownership.as_ref();
        ownership.is_some_and(|it| matches!(it.phase, OwnershipPhase::Sealed { .. }))
    });
    (0..2).for_each(|member| world.crash(1, member));
    world.lose_and_declare(0);
    world.ask(2, &id, Action::Read);
    world.oracle.check();
}

/// A grant of the lost directory reaches its register after the rebuild.
fn grant_delayed_past_rebuild(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(0);
    world.create(1, &id);
    let create = world
        .hold(|it| matches!(it, SimEvent::Register { operation: RegisterOp::Granted { .. }, .. }));
    world.lose_and_declare(0);
    world.write(2, &id);
    assert_eq!(world.oracle.completed, 1);
    world.schedule(world.now, create);
    world.run_until(world.now + S);
    world.oracle.check();
}

/// The root commits a handover and is lost. The takeover meets only members that never saw it.
fn takeover_from_stale_tables(bugs: PlantedBugs) {
    let mut world = World::quiet(bugs);
    let root = world.index_of(world.newest_table().root());
    let id = objects().into_iter().find(|id| world.owner_of(id) != root).unwrap();
    let (source, other) = (world.owner_of(&id), 3 - root - world.owner_of(&id));
    world.deafen_all(1);
    world.resize(source, 1);
    world.run_until(world.now + 20 * S);
    world.write(other, &id);
    assert_eq!(world.oracle.completed, 1);
    world.deafen_all(0);
    world.lose(root);
    world.resize(source, 3);
    world.declare_lost();
    world.run_until(world.now + 20 * S);
    world.create_and_check(source, &id);
}

cases! {
    fn detects_copy_before_fence: assert_detects(claim_between_copy_and_fence, |bugs| bugs.network.copy_before_fence = true);
    fn detects_source_without_floor: assert_detects(stale_members_after_handover, |bugs| bugs.network.source_keeps_serving = true);
    fn detects_serving_below_floor: assert_detects(stale_members_after_handover, |bugs| bugs.network.reporter_keeps_serving = true);
    fn detects_rebuild_skipping_group: assert_detects(rebuild_with_paused_home, |bugs| bugs.network.rebuild_skips_a_group = true);
    fn detects_unreported_sealed_object: assert_detects(rebuild_with_sealed_object, |bugs| bugs.network.sealed_not_reported = true);
    fn detects_accepted_old_grant: assert_detects(grant_delayed_past_rebuild, |bugs| bugs.network.old_grants_accepted = true);
    fn detects_takeover_without_promises: assert_detects(takeover_from_stale_tables, |bugs| bugs.network.takeover_without_promises = true);
}
