//! Directed schedules for planted bugs that random runs hit too rarely. Each passes without its
//! bug.

use super::{
    HOUR, PlantedBugs, S, World, WorldEvent, clients::PendingRequest, events::SimEvent, objects,
};
use crate::{
    home::{
        HomeEpoch, OwnershipChange,
        directory::{DirectoryOp, DirectoryRequest, EntryOp},
        event::HomeEvent,
        group_message::{GroupRequest, GroupResponse, ObjectOp},
        resumption::UnfinishedTransfer,
    },
    model::{
        hlc,
        object::{ObjectId, Version},
    },
    register::RegisterOp,
    sim::{
        linearizability::{Action, Condition},
        seeds::{cases, outcome, planted},
    },
};

impl World {
    /// Submits a client operation and waits for the response.
    pub(super) fn ask(&mut self, group: usize, id: &ObjectId, action: Action) {
        self.submit(group, id, action);
        self.run_until(self.now + 8 * S);
    }

    pub(super) fn write(&mut self, group: usize, id: &ObjectId) {
        let token = self.oracle.token();
        self.ask(group, id, Action::Write { token, condition: Condition::Any });
    }

    pub(super) fn sleep(&mut self, group: usize, time: u64) {
        self.groups[group].sleeps_until = self.now + time;
    }

    pub(super) fn create(&mut self, group: usize, id: &ObjectId) {
        let token = self.oracle.token();
        self.submit(group, id, Action::Write { token, condition: Condition::Absent });
    }

    /// Loses a group, declares that, and waits for the rebuild.
    pub(super) fn lose_and_declare(&mut self, group: usize) {
        self.lose(group);
        // Two operators' takeovers can refuse each other.
        for _ in 0..3 {
            self.declare_lost();
            self.run_until(self.now + 5 * S);
            if !self.newest_table().is_live(&self.groups[group].name) {
                break;
            }
        }
    }

    /// Gives all slots, and so the root role, to one group.
    pub(super) fn give_slots_to(&mut self, owner: usize) {
        for n in 0..self.groups.len() {
            self.resize(n, if n == owner { 3 } else { 1 });
        }
        self.run_until(self.now + 20 * S);
    }

    /// Takes the first event that matches out of the queue, as soon as there is one.
    pub(super) fn hold(&mut self, matches: impl Fn(&SimEvent) -> bool) -> SimEvent {
        self.run_until_true(|world| world.queue.events.values().any(&matches));
        let key = *self.queue.events.iter().find(|(_, sim_event)| matches(sim_event)).unwrap().0;
        self.queue.events.remove(&key).unwrap()
    }

    /// Processes events one by one until `condition` holds.
    pub(super) fn run_until_true(&mut self, condition: impl Fn(&Self) -> bool) {
        while !condition(self) {
            let (next, _) =
                *self.queue.events.first_key_value().expect("the event queue is not empty").0;
            self.run_until(next);
        }
    }

    /// Transfers an object from group 0 to group 1; group 0 pauses before it receives the response.
    fn transfer_without_ack(&mut self, id: &ObjectId) {
        self.give_slots_to(2);
        self.write(0, id);
        let to = self.groups[1].name.clone();
        self.begin(0, id.clone(), ObjectOp::Transfer { to }, PendingRequest::Transfer);
        self.run_until_true(|world| {
            world.groups[1].registers.get(id).is_some_and(|register| register.is_home())
        });
        self.sleep(0, HOUR);
    }
}

/// A transfer's target changes the object and is then lost. The change must survive at the source.
fn write_in_target_that_is_then_lost(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.transfer_without_ack(&id);
    world.write(1, &id);
    world.bugs.leaves_orphans = true;
    world.lose_and_declare(1);
    world.run_until(world.now + 9 * HOUR);
    let transfers = vec![UnfinishedTransfer { id: id.clone(), target: None }];
    world.tell(world.address(0, 0), HomeEvent::UnfinishedTransfers { transfers });
    world.run_until(world.now + 20 * S);
    world.ask(0, &id, Action::Read);
    world.oracle.check();
}

/// A refusal arrives late. Meanwhile the refusing group was lost, and a third one has adopted the
/// object.
fn late_refusal_from_lost_target(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(2);
    world.write(0, &id);
    let future = Version { time: u64::MAX / 2, node: 0 };
    world.groups[1].floor = HomeEpoch(future);
    let to = world.groups[1].name.clone();
    world.begin(0, id.clone(), ObjectOp::Transfer { to }, PendingRequest::Transfer);
    let is_refusal = |sim_event: &SimEvent| {
        let SimEvent::Coordinator { event: HomeEvent::GroupResponded { response, .. }, .. } =
            sim_event
        else {
            return false;
        };
        matches!(response, Ok(GroupResponse::Refused))
    };
    let refusal = world.hold(is_refusal);
    world.schedule(world.now + S * 3 / 4, refusal);
    world.groups[0].members.iter_mut().for_each(|member| member.deaf_until = u64::MAX);
    world.lose(1);
    world.declare_lost();
    world.run_until(world.now + S / 3);
    world.submit(2, &id, Action::Read);
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// An object arrives, is deleted and is purged before its source group learns of the arrival.
fn delete_before_receipt_release(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.transfer_without_ack(&id);
    world.ask(1, &id, Action::Delete { condition: Condition::Any });
    world.apply_world_event(WorldEvent::CollectGarbage);
    world.run_until(world.now + 2 * HOUR);
    world.ask(0, &id, Action::Read);
    world.oracle.check();
}

/// A writer pauses with its fast write until all traces of a later delete have expired.
fn fast_write_delayed_for_days(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(2);
    world.sleep(0, 80 * HOUR);
    world.write_fast(0, &id);
    world.write(1, &id);
    world.ask(1, &id, Action::Delete { condition: Condition::Any });
    for _ in 0..4 {
        world.apply_world_event(WorldEvent::CollectGarbage);
        world.run_until(world.now + 19 * HOUR);
    }
    // The entry expires. These registers do not model that.
    world.groups[2].registers.retain(|key, _| !key.as_str().ends_with("/a"));
    world.run_until(world.now + 12 * HOUR);
    world.run_until(world.now + HOUR);
    world.oracle.check();
}

/// A group's claim lists a refused claim as resolved. Meanwhile a third group, whose clock is
/// behind, has become the home at an epoch below the refused one.
fn claim_resolving_higher_epoch(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(1);
    // Group 1 gets a grant, and stops before it becomes the home.
    world.groups[1].skew_ms = 1_500;
    world.create(1, &id);
    world.hold(|it| matches!(it, SimEvent::Register { id: of, operation: RegisterOp::Granted { .. }, .. } if *of == id));
    world.groups[0].skew_ms = -1_500;
    world.create(2, &id);
    let claim = world.hold(|sim_event| {
        let SimEvent::Group { request, .. } = sim_event else { return false };
        matches!(&**request, GroupRequest::Directory(DirectoryRequest {
            op: DirectoryOp::Entry(_, EntryOp::Claim { resolved, .. }), ..
        }) if !resolved.is_empty())
    });
    // The refused claim is revoked meanwhile.
    world.run_until(world.now + S / 2);
    world.create(0, &id);
    world.run_until(world.now + S / 2);
    world.schedule(world.now, claim);
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// An object leaves the group that the directory has just named, which then purges its pointer.
fn transfer_during_lookup(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    world.give_slots_to(2);
    world.write(0, &id);
    world.submit(2, &id, Action::Read);
    let read = world.hold(|sim_event| {
        let SimEvent::Group { request, .. } = sim_event else { return false };
        matches!(**request, GroupRequest::Execute { operation: ObjectOp::Read, .. })
    });
    let to = world.groups[1].name.clone();
    world.begin(0, id.clone(), ObjectOp::Transfer { to }, PendingRequest::Transfer);
    world.run_until(world.now + S);
    world.apply_world_event(WorldEvent::CollectGarbage);
    assert!(world.is_home(1, &id) && !world.groups[0].registers.contains_key(&id));
    world.schedule(world.now, read);
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// Goal: a group that advertises itself as having unpublished objects, but never responds and is
/// not in the table, blocks no other group.
#[test]
fn unlisted_silent_group_does_not_block_others() {
    let (mut world, [id, _]) = (World::quiet(PlantedBugs::default()), objects());
    let plan = super::Scenario::default();
    let mut silent = super::Group::new((3, 4), &plan, &mut world.rng);
    (silent.is_published, silent.sleeps_until) = (false, u64::MAX / 2);
    world.groups.push(silent);
    world.write(0, &id);
    assert_eq!((world.oracle.failed, world.oracle.completed), (0, 1));
}

impl World {
    /// Gives a group an object behind the directory's back, as if it came from another network.
    fn write_standalone(&mut self, group: usize, id: &ObjectId) {
        self.oracle.allow_forks();
        self.groups[group].is_federated = false;
        self.write(group, id);
        self.groups[group].is_federated = true;
    }

    pub fn is_home(&self, group: usize, id: &ObjectId) -> bool {
        self.groups[group].registers.get(id).is_some_and(|register| register.is_home())
    }
}

/// The higher of two homes is sealed, and the lower one is sealed for it. They must not deadlock.
#[test]
fn sealed_home_refuses_transfer_from_lower_home() {
    let (mut world, [id, _]) = (World::quiet(PlantedBugs::default()), objects());
    [0, 1].into_iter().for_each(|group| world.write_standalone(group, &id));
    for (from, to) in [(0, 1), (1, 0)] {
        let (to, at) = (world.groups[to].name.clone(), world.wall(from));
        let next = HomeEpoch(Version { time: hlc::from_wall(at), node: from as u64 });
        let seal = RegisterOp::ChangeOwnership(OwnershipChange::Seal { to, next, at });
        world.run_register(from, &id, &seal, None);
    }
    for _ in 0..3 {
        world.apply_world_event(WorldEvent::CollectGarbage);
        world.run_until(world.now + 70 * S);
    }
    world.check_transfers_finished();
    assert_eq!((0..3).filter(|group| world.is_home(*group, &id)).count(), 1);
}

/// Two standalone groups both had the object. One deleted it and has since ended. The holders
/// follow that delete, so the other home must yield too.
#[test]
fn fork_yields_to_delete_in_ended_group() {
    let (mut world, [id, _]) = (World::quiet(PlantedBugs::default()), objects());
    [1, 2].into_iter().for_each(|group| world.write_standalone(group, &id));
    world.ask(2, &id, Action::Delete { condition: Condition::Any });
    world.apply_world_event(WorldEvent::CollectGarbage);
    world.run_until(world.now + S);
    assert!(!world.is_home(2, &id));
    world.begin_drain(2);
    world.run_until(world.now + 20 * S);
    assert!(world.groups[2].has_ended && world.is_home(1, &id));
    world.publish(1, &id, false);
    world.run_until(world.now + 20 * S);
    assert!(!world.is_home(1, &id) && world.oracle.forks == 1);
}

/// Runs a schedule without the planted bug, which must pass, and with it, which must fail for one of a few
/// timings.
pub(super) fn assert_detects(schedule: fn(PlantedBugs), plant: fn(&mut PlantedBugs)) {
    let bugs = planted(plant);
    let is_detected = |timing| {
        schedule(PlantedBugs { timing, ..Default::default() });
        outcome(|| schedule(PlantedBugs { timing, ..bugs })).is_err()
    };
    assert!((0..8).any(is_detected), "{bugs:?} was not detected");
}

cases! {
    fn detects_missing_second_lookup: assert_detects(transfer_during_lookup, |bugs| bugs.faults.no_second_lookup = true);
    fn detects_blind_unseal: assert_detects(write_in_target_that_is_then_lost, |bugs| bugs.faults.unseals_blindly = true);
    fn detects_unseal_without_claim: assert_detects(late_refusal_from_lost_target, |bugs| bugs.faults.unsealed_unclaimed = true);
    fn detects_forgotten_receipt: assert_detects(delete_before_receipt_release, |bugs| bugs.forgets_receipts = true);
    fn detects_directory_comparing_epochs_only: assert_detects(claim_resolving_higher_epoch, |bugs| bugs.faults.compares_epochs_only = true);
    fn detects_merge_of_expired_write: assert_detects(fast_write_delayed_for_days, |bugs| bugs.faults.merges_of_any_age = true);
}
