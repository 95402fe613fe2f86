//! Objects that go to another group and come back (home rules 3 to 9). That group is one atomic place here, and so are the holders of
//! an object: a number is granted where they would grant it. What clients are told in both groups is one history, so whatever a
//! register forgets, or does too much, shows in it.
//!
//! Steps are lost, begun again, and come once more much later.

use std::collections::BTreeMap;

use crate::{
    group::table::TableCommand,
    home::{HomeEpoch, HomeReceipt, HomeStep, Stance, Standing},
    model::{
        hlc::{HybridClock, Skew},
        object::{Object, ObjectId},
        time::UnixMs,
    },
    register::{Named, RegisterOrder, RegisterOutcome, Tombstone, Value},
};
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::{MS, Mistakes, Plan, S, World, clients, machine::Purpose, object};
use crate::sim::linearizability::Action;

const OTHER: &str = "group-y";
/// The most operations of an object's history.
const OPERATIONS_MAX: usize = 60;

/// What a run knows of the ways of objects.
pub struct Journeys {
    rng: SmallRng,
    /// Gives the numbers of homes, and the versions of the other group.
    clock: HybridClock,
    objects: BTreeMap<ObjectId, Journey>,
    /// Every step that was ever ordered.
    ordered: Vec<(ObjectId, HomeStep)>,
    pub moves: u64,
}

#[derive(Default)]
struct Journey {
    place: Place,
    /// What is under way here. It is ordered until its end is known.
    step: Option<HomeStep>,
    /// The highest number that the register has ever told.
    top: HomeEpoch,
}

#[derive(Clone, Default)]
enum Place {
    /// In the group of the simulation, or nowhere.
    #[default]
    Here,
    /// Between the two.
    Sealed(HomeEpoch, Value, Vec<Named>),
    /// In the other group.
    There(Value, Vec<Named>),
}

impl World {
    /// A run in which objects travel. There are no fast writes: those find the way by the same steps.
    pub fn with_journeys(seed: u64, mistakes: Mistakes) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let plan = Plan::draw(&mut rng, mistakes);
        let mut world = Self::with(rng, plan, mistakes);
        world.table.chain.iter_mut().for_each(|first| first.open = Some(HomeEpoch::NONE));
        let clock = HybridClock::new(77, None);
        let rng = SmallRng::seed_from_u64(seed.wrapping_mul(37) ^ 0x6a6f);
        let (objects, ordered) = (BTreeMap::new(), Vec::new());
        world.journeys = Some(Journeys { rng, clock, objects, ordered, moves: 0 });
        world
    }

    /// Lets a change be the birth of its object, if no other group may have it.
    pub fn granted(&mut self, id: &ObjectId, order: RegisterOrder) -> RegisterOrder {
        let is_here =
            |journey: &Journey| matches!(journey.place, Place::Here) && journey.step.is_none();
        let is_granted = match &self.journeys {
            Some(journeys) => journeys.objects.get(id).is_none_or(is_here),
            None => false,
        };
        if !is_granted || !matches!(order, RegisterOrder::Change(_)) {
            return order;
        }
        RegisterOrder::Born { epoch: self.next_home(), order: Box::new(order) }
    }

    fn right_wall(&self) -> UnixMs {
        UnixMs((Self::START_MS + self.later_ms + (self.now / MS) as i64) as u64)
    }

    /// A number above all before.
    fn next_home(&mut self) -> HomeEpoch {
        let wall = self.right_wall();
        HomeEpoch(self.journeys.as_mut().unwrap().clock.tick(wall))
    }

    /// Something happens between the groups, in a run that has them.
    pub fn travel(&mut self) {
        let Some(journeys) = &mut self.journeys else { return };
        let (kind, n) =
            (journeys.rng.random_range(0..40), journeys.rng.random_range(0..clients::SAFE));
        let id = object('s', n);
        match kind {
            0 => {
                let floor = self.next_home();
                self.propose(&TableCommand::Open { floor });
            }
            1..4 if !journeys.ordered.is_empty() => {
                // A late copy of an old step.
                let last = journeys.ordered.len();
                let (id, step) = journeys.ordered[journeys.rng.random_range(0..last)].clone();
                if let Some(n) = self.running() {
                    self.begin(n, &id, RegisterOrder::Home(step), 2 * S, Purpose::Other);
                }
            }
            4..20 => self.travel_on(&id, false),
            _ => {}
        }
    }

    /// Goes on with the way of an object.
    fn travel_on(&mut self, id: &ObjectId, is_homeward: bool) {
        if self.oracle.broken.contains(id) {
            return;
        }
        let epoch = self.next_home();
        let at = self.right_wall();
        let journeys = self.journeys.as_mut().unwrap();
        let drawn = journeys.rng.random_range(0..10);
        let journey = journeys.objects.entry(id.clone()).or_default();
        if journey.step.is_none() {
            let step = match journey.place.clone() {
                // Only to see how it stands.
                Place::Here if is_homeward => HomeStep::Refuse { epoch: HomeEpoch::NONE },
                Place::Here if drawn < 2 => HomeStep::Refuse { epoch },
                Place::Here => HomeStep::Seal { to: OTHER.into(), next: epoch, at },
                Place::Sealed(of, value, named) if drawn < 6 && !is_homeward => {
                    journey.place = Place::There(value, named);
                    HomeStep::Leave { of, to: OTHER.into(), next: of }
                }
                Place::Sealed(of, ..) => HomeStep::Unseal { of, epoch },
                Place::There(..) if drawn < 7 && !is_homeward => return self.serve_there(id),
                Place::There(Value::Absent, _) => {
                    journey.place = Place::Here;
                    return;
                }
                Place::There(value, named) => {
                    HomeStep::Arrive { from: OTHER.into(), epoch, value, named }
                }
            };
            journey.step = Some(step);
        }
        let (Some(step), least) = (journey.step.clone(), journey.top) else { return };
        journeys.ordered.push((id.clone(), step.clone()));
        let member = if is_homeward { self.seated().first().copied() } else { self.running() };
        let Some(n) = member else { return };
        let wait = if is_homeward { 100 * S } else { 300 * MS };
        let purpose = Purpose::Step(id.clone(), step.clone(), (self.now, least));
        self.begin(n, id, RegisterOrder::Home(step), wait, purpose);
    }

    /// A client of the other group.
    fn serve_there(&mut self, id: &ObjectId) {
        let done = self.oracle.histories.get(id).map_or(0, |held| held.operations.len());
        if done >= OPERATIONS_MAX {
            return;
        }
        let (now, walls, wall) = (self.now, self.walls(), self.right_wall());
        let token = self.oracle.token();
        let journeys = self.journeys.as_mut().unwrap();
        let Some(Journey { place: Place::There(value, _), .. }) = journeys.objects.get_mut(id)
        else {
            return;
        };
        let is_live = value.object().is_some();
        let version = journeys.clock.tick_above(wall, value.version(), Skew::default());
        let condition = crate::sim::linearizability::Condition::Any;
        let (action, ended) = match journeys.rng.random_range(0..3) {
            0 => (Action::Read, RegisterOutcome::Read(value.object().cloned())),
            1 if is_live => {
                *value = Value::Tombstone(Tombstone { version });
                let ended = RegisterOutcome::Written { version: None, created: false };
                (Action::Delete { condition }, ended)
            }
            _ => {
                let object = Object {
                    id: id.clone(),
                    value: token.to_le_bytes().to_vec().into(),
                    creation_time: wall.secs(),
                    expires_at: None,
                    last_modified: wall.secs(),
                    version,
                    content_type: None,
                    checksum: None,
                    position: None,
                };
                *value = Value::Live(object.sealed());
                let ended = RegisterOutcome::Written { version: Some(version), created: !is_live };
                (Action::Write { token, condition }, ended)
            }
        };
        let place = self.oracle.began(id, 99, action, now, walls);
        self.oracle.ended(id, place, now, walls, &ended);
    }

    /// The group has answered to a step.
    pub fn stepped(
        &mut self,
        id: &ObjectId,
        step: &HomeStep,
        (began, least): (u64, HomeEpoch),
        ended: RegisterOutcome,
    ) {
        let RegisterOutcome::Stands(standing) = ended else { return };
        if self.oracle.broken.contains(id) {
            return;
        }
        let Standing { value, tenure, named } = *standing;
        assert!(tenure.top >= least, "{id} has forgotten {least:?}: {tenure:?}");
        let is_home = tenure.is_home(&value);
        let journeys = self.journeys.as_mut().unwrap();
        let Some(journey) = journeys.objects.get_mut(id) else { return };
        journey.top = journey.top.max(tenure.top);
        if journey.step.as_ref() != Some(step) {
            return;
        }
        journey.step = None;
        if let (Place::Here, Stance::Sealed { next, .. }) = (&journey.place, &tenure.stance) {
            // Perhaps by a step that seemed to be in vain: whoever finds a sealed register goes on with it.
            journey.place = Place::Sealed(*next, value.clone(), named);
            return self.seen_sealed(id, began, &value);
        }
        match step {
            HomeStep::Leave { .. } => {
                assert!(matches!(tenure.stance, Stance::Moved { .. }), "{id}: {tenure:?}");
                journeys.moves += 1;
            }
            HomeStep::Unseal { epoch, .. } => {
                // An earlier copy of the step may have done it, and the tombstone may have been removed since.
                let is_removed = value == Value::Absent
                    && tenure.top >= *epoch
                    && self.oracle.clears.contains_key(id);
                assert!(is_removed || is_home && tenure.epoch == *epoch, "{id}: {tenure:?}");
                journey.place = Place::Here;
            }
            HomeStep::Arrive { epoch, from, .. } if is_home && tenure.epoch == *epoch => {
                journey.place = Place::Here;
                let receipt = HomeReceipt { from: from.clone(), epoch: *epoch };
                journey.step = Some(HomeStep::Release { receipt });
            }
            HomeStep::Arrive { epoch, .. } => {
                assert!(!is_home && tenure.top >= *epoch, "{id}: {tenure:?}");
            }
            HomeStep::Refuse { epoch } if !is_home && *epoch > HomeEpoch::NONE => {
                assert!(tenure.top >= *epoch, "{id}: {tenure:?}");
                journey.place = Place::There(Value::Absent, Vec::new());
            }
            HomeStep::Seal { .. }
            | HomeStep::Refuse { .. }
            | HomeStep::Release { .. }
            | HomeStep::Yield { .. }
            | HomeStep::Adopt { .. } => {}
        }
    }

    /// What is sealed is what a read would have found.
    fn seen_sealed(&mut self, id: &ObjectId, began: u64, value: &Value) {
        let done = self.oracle.histories.get(id).map_or(0, |held| held.operations.len());
        if done < OPERATIONS_MAX {
            let (now, walls) = (self.now, self.walls());
            let place = self.oracle.began(id, 98, Action::Read, began, walls);
            let found = RegisterOutcome::Read(value.object().cloned());
            self.oracle.ended(id, place, now, walls, &found);
        }
    }

    /// All objects come home, and nothing that happened before has to be remembered.
    pub fn end_journeys(&mut self) {
        if self.journeys.is_none() {
            return;
        }
        // At most: to find out that it has left, to come back, and to say so; or that it is sealed, and to stay.
        for _ in 0..6 {
            (0..clients::SAFE).for_each(|n| self.travel_on(&object('s', n), true));
            self.run_until_idle();
        }
        for (id, journey) in &self.journeys.as_ref().unwrap().objects {
            let is_at_rest = matches!(journey.place, Place::Here) && journey.step.is_none();
            assert!(is_at_rest || self.oracle.broken.contains(id), "{id} does not come home");
        }
        let floor = self.next_home();
        assert!(self.propose(&TableCommand::Open { floor }));
        self.run_until_idle();
    }
}
