//! Directed schedules for planted bugs that random runs hit too rarely. Each passes without its
//! bug.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{
    HOUR, PlantedBugs, S, World, WorldEvent,
    clients::PendingRequest,
    events::{Sender, SimEvent},
    objects,
};
use crate::{
    home::{
        HomeEpoch, HomeFaults,
        event::HomeEvent,
        group_message::{GroupResponse, ObjectOp},
        holder_message::{HolderRequest, HomeClaim, ObjectClaim, Signed},
    },
    model::{
        hlc,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    sim::linearizability::{Action, Condition},
    state_machine::Ticket,
};

impl World {
    /// Submits a client operation and waits for the response.
    fn ask(&mut self, group: usize, id: &ObjectId, action: Action) {
        self.submit(group, id, action);
        self.run_until(self.now + 8 * S);
    }

    fn write(&mut self, group: usize, id: &ObjectId) {
        let token = self.oracle.token();
        self.ask(group, id, Action::Write { token, condition: Condition::Any });
    }

    fn sleep(&mut self, group: usize, time: u64) {
        self.groups[group].sleeps_until = self.now + time;
    }

    fn lose(&mut self, group: usize) {
        self.groups[group].is_gone = true;
        self.groups[group].declared_lost = Some(self.holder_wall());
    }

    /// Processes events one by one until `condition` holds.
    fn run_until_true(&mut self, condition: impl Fn(&Self) -> bool) {
        while !condition(self) {
            let (next, _) = *self.queue.first_key_value().expect("the event queue is not empty").0;
            self.run_until(next);
        }
    }

    /// Transfers an object from group 0 to group 1; group 0 pauses before it receives the response.
    fn transfer_without_ack(&mut self, id: &ObjectId) {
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
    world.lose(1);
    world.run_until(world.now + 2 * HOUR);
    let to = Sender { group: 0, member: 0, generation: 0, ticket: Ticket(0) };
    world.tell(to, HomeEvent::UnfinishedTransfers { ids: vec![id.clone()] });
    world.run_until(world.now + 20 * S);
    world.ask(0, &id, Action::Read);
    world.oracle.check();
}

/// A refusal arrives late. Meanwhile the refusing group was lost, and a third one has adopted the
/// object.
fn late_refusal_from_lost_target(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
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
    world.run_until_true(|world| world.queue.values().any(is_refusal));
    let held = *world.queue.iter().find(|(_, sim_event)| is_refusal(sim_event)).unwrap().0;
    let refusal = world.queue.remove(&held).unwrap();
    world.schedule(world.now + S / 2, refusal);
    world.lose(1);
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
    world.sleep(0, 80 * HOUR);
    world.write_fast(0, &id);
    world.write(1, &id);
    world.ask(1, &id, Action::Delete { condition: Condition::Any });
    for _ in 0..4 {
        // With probability one half, the group also revokes its claim at the holders.
        world.apply_world_event(WorldEvent::CollectGarbage);
        world.run_until(world.now + 20 * HOUR);
    }
    world.run_until(world.now + HOUR);
    world.oracle.check();
}

/// A group's claim lists a refused claim as resolved. Meanwhile a third group, whose clock is
/// behind, has become the home at an epoch below the refused one.
fn claim_resolving_higher_epoch(bugs: PlantedBugs) {
    let (mut world, [id, _]) = (World::quiet(bugs), objects());
    let time = hlc::from_wall(UnixMs(world.holder_wall().0 + 1_000));
    let epoch = HomeEpoch(Version { time, node: 1 });
    let claim = HomeClaim { epoch, group: world.groups[1].name.clone() };
    let claim = Signed::unsigned(ObjectClaim { id: id.clone(), claim });
    for holder in &mut world.holders[..2] {
        holder.locations.entry(id.clone()).or_default().claims.push(claim.clone());
    }
    world.groups[0].skew_ms = -1_500;
    // Disable long message delays.
    world.is_healed = true;
    let create = |world: &mut World, group| {
        let token = world.oracle.token();
        world.submit(group, &id, Action::Write { token, condition: Condition::Absent });
    };
    create(&mut world, 2);
    let is_claim = |sim_event: &SimEvent| {
        let SimEvent::Holder { request: HolderRequest::Claim { resolved, .. }, .. } = sim_event
        else {
            return false;
        };
        !resolved.is_empty()
    };
    world.run_until_true(|world| world.queue.values().any(is_claim));
    let held: Vec<_> = world.queue.extract_if(.., |_, sim_event| is_claim(sim_event)).collect();
    let is_revoke = |sim_event: &SimEvent| {
        matches!(sim_event, SimEvent::Holder { request: HolderRequest::Revoke(_), .. })
    };
    world.run_until_true(|world| !world.queue.values().any(is_revoke));
    create(&mut world, 0);
    let is_home = |world: &World| world.groups[0].registers.get(&id).is_some_and(|it| it.is_home());
    world.run_until_true(is_home);
    for (_, held_claim) in held {
        world.schedule(world.now, held_claim);
    }
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// Goal: a phantom group, which never responds, blocks no other group. Cases: a single holder has a
/// claim of it; or it advertises itself as not having published all its objects.
#[test]
fn phantom_group_does_not_block_others() {
    let (mut world, [id, _]) = (World::quiet(PlantedBugs::NONE), objects());
    world.groups[2].is_gone = true;
    world.write(0, &id);
    let time = hlc::from_wall(world.holder_wall());
    let epoch = HomeEpoch(Version { time, node: 99 });
    let claim = HomeClaim { epoch, group: world.groups[2].name.clone() };
    let claim = Signed::unsigned(ObjectClaim { id: id.clone(), claim });
    world.holders[0].locations.get_mut(&id).unwrap().claims.insert(0, claim);
    for group in [1, 0, 1] {
        world.ask(group, &id, Action::Read);
    }
    assert_eq!((world.oracle.failed, world.oracle.completed), (0, 4));

    let mut world = World::fault_free(PlantedBugs::NONE, true);
    (world.groups[2].is_gone, world.groups[2].is_published) = (true, false);
    for seconds in (0..80).step_by(8) {
        world.write(0, &id);
        let is_created =
            world.groups[0].registers.get(&id).is_some_and(|register| register.is_home());
        assert_eq!(is_created, seconds >= 32, "after {seconds} s");
    }
}

/// Two standalone groups both had the object. One deleted it and has since ended. The holders
/// follow that delete, so the other home must yield too; otherwise only its group would still read
/// the object.
#[test]
fn fork_yields_to_delete_in_ended_group() {
    let (mut world, [id, _]) = (World::fault_free(PlantedBugs::NONE, true), objects());
    for group in [1, 2] {
        world.groups[group].is_federated = false;
        world.write(group, &id);
    }
    world.groups[2].is_federated = true;
    world.ask(2, &id, Action::Delete { condition: Condition::Any });
    world.apply_world_event(WorldEvent::CollectGarbage);
    assert!(world.groups[2].registers.is_empty());
    world.groups[2].successor = Some(0);
    world.apply_world_event(WorldEvent::Ended(2));
    world.groups[1].is_federated = true;
    let is_home = |world: &World| world.groups[1].registers[&id].is_home();
    assert!(is_home(&world));
    world.apply_world_event(WorldEvent::Publish { group: 1, id: id.clone(), is_regular: false });
    world.run_until(world.now + 20 * S);
    assert!(!is_home(&world) && world.oracle.forks == 1);
    world.oracle.check();
}

/// Runs a schedule without the planted bug, which must pass, and with it, which must fail.
fn assert_detects(schedule: fn(PlantedBugs), bugs: PlantedBugs) {
    schedule(PlantedBugs::NONE);
    let with_bug = catch_unwind(AssertUnwindSafe(|| schedule(bugs)));
    assert!(with_bug.is_err(), "{bugs:?} was not detected");
}

const F: HomeFaults = HomeFaults::NONE;
const M: PlantedBugs = PlantedBugs::NONE;

#[test]
fn detects_blind_unseal() {
    let faults = HomeFaults { unseals_blindly: true, ..F };
    assert_detects(write_in_target_that_is_then_lost, PlantedBugs { faults, ..M });
}

#[test]
fn detects_unseal_without_claim() {
    let faults = HomeFaults { unsealed_unclaimed: true, ..F };
    assert_detects(late_refusal_from_lost_target, PlantedBugs { faults, ..M });
}

#[test]
fn detects_forgotten_receipt() {
    assert_detects(delete_before_receipt_release, PlantedBugs { forgets_receipts: true, ..M });
}

#[test]
fn detects_holder_comparing_epochs_only() {
    let faults = HomeFaults { compares_epochs_only: true, ..F };
    assert_detects(claim_resolving_higher_epoch, PlantedBugs { faults, ..M });
}

#[test]
fn detects_merge_of_expired_write() {
    let faults = HomeFaults { merges_of_any_age: true, ..F };
    assert_detects(fast_write_delayed_for_days, PlantedBugs { faults, ..M });
}
