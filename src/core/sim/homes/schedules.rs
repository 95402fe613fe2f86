//! Directed schedules, for mistakes that random runs meet too seldom. Each is clean without its mistake.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{
    HOUR, Happened, Mistakes, S, World,
    clients::Purpose,
    events::{Happening, Sender},
    objects,
};
use crate::{
    home::{
        HomeEpoch, HomeFaults,
        event::HomeEvent,
        message::{Entry, HolderRequest, ObjectEntry, Signed},
        request::{GroupAnswer, HomeOrder},
    },
    machine::Ticket,
    model::{
        hlc,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    sim::linearizability::{Action, Condition},
};

impl World {
    /// Lets a client do something, and waits for the answer.
    fn ask(&mut self, group: usize, id: &ObjectId, action: Action) {
        self.operate(group, id, action);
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

    /// Lets one thing happen after the other until something is so.
    fn run_until_it(&mut self, is_so: impl Fn(&Self) -> bool) {
        while !is_so(self) {
            let (next, _) = *self.queue.first_key_value().expect("something happens").0;
            self.run_until(next);
        }
    }

    /// The second group takes an object from the first one, which sleeps before it hears that.
    fn arrive_unheard(&mut self, id: &ObjectId) {
        self.write(0, id);
        let to = self.groups[1].name.clone();
        self.begin(0, id.clone(), HomeOrder::Move { to }, Purpose::Move);
        self.run_until_it(|world| {
            world.groups[1].registers.get(id).is_some_and(|register| register.is_home())
        });
        self.sleep(0, HOUR);
    }
}

/// What was on its way to a group that was lost then is what that group has made of it.
fn a_change_in_a_group_that_is_lost(mistakes: Mistakes) {
    let (mut world, [id, _]) = (World::quiet(mistakes), objects());
    world.arrive_unheard(&id);
    world.write(1, &id);
    world.lose(1);
    world.run_until(world.now + 2 * HOUR);
    let to = Sender { group: 0, member: 0, life: 0, ticket: Ticket(0) };
    world.tell(to, HomeEvent::Unsettled { ids: vec![id.clone()] });
    world.run_until(world.now + 20 * S);
    world.ask(0, &id, Action::Read);
    world.oracle.check();
}

/// A refusal comes late. Meanwhile the group that has refused was lost, and a third one has taken the object over.
fn a_refusal_that_comes_late(mistakes: Mistakes) {
    let (mut world, [id, _]) = (World::quiet(mistakes), objects());
    world.write(0, &id);
    let far = Version { time: u64::MAX / 2, node: 0 };
    world.groups[1].floor = HomeEpoch(far);
    let to = world.groups[1].name.clone();
    world.begin(0, id.clone(), HomeOrder::Move { to }, Purpose::Move);
    let is_refusal = |happening: &Happening| {
        let Happening::Desk { event: HomeEvent::GroupAnswered { answer, .. }, .. } = happening
        else {
            return false;
        };
        matches!(answer, Ok(GroupAnswer::Refused))
    };
    world.run_until_it(|world| world.queue.values().any(is_refusal));
    let held = *world.queue.iter().find(|(_, happening)| is_refusal(happening)).unwrap().0;
    let refusal = world.queue.remove(&held).unwrap();
    world.at(world.now + S / 2, refusal);
    world.lose(1);
    world.operate(2, &id, Action::Read);
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// An object arrives, is deleted and forgotten before the group whence it came has heard of that.
fn a_deletion_before_the_receipt(mistakes: Mistakes) {
    let (mut world, [id, _]) = (World::quiet(mistakes), objects());
    world.arrive_unheard(&id);
    world.ask(1, &id, Action::Delete { condition: Condition::Any });
    world.befall(Happened::Drop);
    world.run_until(world.now + 2 * HOUR);
    world.ask(0, &id, Action::Read);
    world.oracle.check();
}

/// A writer sleeps with its fast write until nobody knows any more that the object was deleted since.
fn a_fast_write_after_days(mistakes: Mistakes) {
    let (mut world, [id, _]) = (World::quiet(mistakes), objects());
    world.sleep(0, 80 * HOUR);
    world.write_fast(0, &id);
    world.write(1, &id);
    world.ask(1, &id, Action::Delete { condition: Condition::Any });
    for _ in 0..4 {
        // With an even chance the group tells the holders that nothing will come of its entry.
        world.befall(Happened::Drop);
        world.run_until(world.now + 20 * HOUR);
    }
    world.run_until(world.now + HOUR);
    world.oracle.check();
}

/// A group claims an object and names what another one has refused. Meanwhile a third one, whose clock is behind, has become the home under
/// a lower number than that.
fn a_claim_that_names_a_higher_number(mistakes: Mistakes) {
    let (mut world, [id, _]) = (World::quiet(mistakes), objects());
    let time = hlc::time_of(UnixMs(world.holder_wall().0 + 1_000));
    let epoch = HomeEpoch(Version { time, node: 1 });
    let entry = Entry { epoch, group: world.groups[1].name.clone() };
    let entry = Signed::unsigned(ObjectEntry { id: id.clone(), entry });
    for holder in &mut world.holders[..2] {
        holder.pages.entry(id.clone()).or_default().entries.push(entry.clone());
    }
    world.groups[0].skew_ms = -1_500;
    // No message is late.
    world.is_healed = true;
    let create = |world: &mut World, group| {
        let token = world.oracle.token();
        world.operate(group, &id, Action::Write { token, condition: Condition::Absent });
    };
    create(&mut world, 2);
    let is_claim = |happening: &Happening| {
        let Happening::Holder { request: HolderRequest::Claim { named, .. }, .. } = happening
        else {
            return false;
        };
        !named.is_empty()
    };
    world.run_until_it(|world| world.queue.values().any(is_claim));
    let held: Vec<_> = world.queue.extract_if(.., |_, happening| is_claim(happening)).collect();
    let is_strike = |happening: &Happening| {
        matches!(happening, Happening::Holder { request: HolderRequest::Strike(_), .. })
    };
    world.run_until_it(|world| !world.queue.values().any(is_strike));
    create(&mut world, 0);
    let is_home = |world: &World| world.groups[0].registers.get(&id).is_some_and(|it| it.is_home());
    world.run_until_it(is_home);
    for (_, claim) in held {
        world.at(world.now, claim);
    }
    world.run_until(world.now + 20 * S);
    world.oracle.check();
}

/// Goal: a group that exists on paper alone, and never answers, stops nobody. One holder has an entry of it that no other one knows; or it offers
/// itself, and says that it has not published all.
#[test]
fn a_group_on_paper_does_not_stop_the_others() {
    let (mut world, [id, _]) = (World::quiet(Mistakes::NONE), objects());
    world.groups[2].is_gone = true;
    world.write(0, &id);
    let time = hlc::time_of(world.holder_wall());
    let epoch = HomeEpoch(Version { time, node: 99 });
    let entry = Entry { epoch, group: world.groups[2].name.clone() };
    let entry = Signed::unsigned(ObjectEntry { id: id.clone(), entry });
    world.holders[0].pages.get_mut(&id).unwrap().entries.insert(0, entry);
    for group in [1, 0, 1] {
        world.ask(group, &id, Action::Read);
    }
    assert_eq!((world.oracle.not_done, world.oracle.told), (0, 4));

    let mut world = World::calm(Mistakes::NONE, true);
    (world.groups[2].is_gone, world.groups[2].is_published) = (true, false);
    for seconds in (0..80).step_by(8) {
        world.write(0, &id);
        let is_born = world.groups[0].registers.get(&id).is_some_and(|register| register.is_home());
        assert_eq!(is_born, seconds >= 32, "after {seconds} s");
    }
}

/// Two groups had the object when they were alone. Where it was deleted, the group has ended since. The holders go by that deletion, so the
/// other home ends too: else its group alone would go on reading the object.
#[test]
fn a_home_ends_for_a_deletion_in_a_group_that_has_ended() {
    let (mut world, [id, _]) = (World::calm(Mistakes::NONE, true), objects());
    for group in [1, 2] {
        world.groups[group].is_open = false;
        world.write(group, &id);
    }
    world.groups[2].is_open = true;
    world.ask(2, &id, Action::Delete { condition: Condition::Any });
    world.befall(Happened::Drop);
    assert!(world.groups[2].registers.is_empty());
    world.groups[2].heir = Some(0);
    world.befall(Happened::Ended(2));
    world.groups[1].is_open = true;
    let is_home = |world: &World| world.groups[1].registers[&id].is_home();
    assert!(is_home(&world));
    world.befall(Happened::Publish { group: 1, id: id.clone(), is_regular: false });
    world.run_until(world.now + 20 * S);
    assert!(!is_home(&world) && world.oracle.forks == 1);
    world.oracle.check();
}

/// Runs a schedule as it is to be, and with a mistake, which has to show.
fn shows(schedule: fn(Mistakes), mistakes: Mistakes) {
    schedule(Mistakes::NONE);
    let with_mistake = catch_unwind(AssertUnwindSafe(|| schedule(mistakes)));
    assert!(with_mistake.is_err(), "{mistakes:?} went unseen");
}

const F: HomeFaults = HomeFaults::NONE;
const M: Mistakes = Mistakes::NONE;

#[test]
fn a_blind_unsealing_is_caught() {
    let core = HomeFaults { unseals_blindly: true, ..F };
    shows(a_change_in_a_group_that_is_lost, Mistakes { core, ..M });
}

#[test]
fn an_unsealing_without_a_claim_is_caught() {
    let core = HomeFaults { unsealed_unclaimed: true, ..F };
    shows(a_refusal_that_comes_late, Mistakes { core, ..M });
}

#[test]
fn a_receipt_that_is_forgotten_is_caught() {
    shows(a_deletion_before_the_receipt, Mistakes { forgets_receipts: true, ..M });
}

#[test]
fn a_holder_that_compares_numbers_is_caught() {
    let core = HomeFaults { compares_numbers: true, ..F };
    shows(a_claim_that_names_a_higher_number, Mistakes { core, ..M });
}

#[test]
fn a_merge_of_any_age_is_caught() {
    let core = HomeFaults { merges_of_any_age: true, ..F };
    shows(a_fast_write_after_days, Mistakes { core, ..M });
}
