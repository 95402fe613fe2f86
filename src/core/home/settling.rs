//! Objects that stand in the cell of another group than their home: when they move there.
//!
//! Nothing rests on it, since an object is found wherever it lives. So it is done slowly: only what was there at two looks goes, a few
//! at a time, and the looks take a small part of the time at most.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use super::GroupName;
use crate::{
    machine::{Core, Now},
    model::{object::ObjectId, time::MonotonicUs},
    world::{Cells, Extent, Position, RecentExtent},
};

/// The longest time from one look at all objects to the next, if these do not take long.
const LOOK_US: u64 = 5_000_000;
/// How often it is seen in which parts of the world objects stand.
const MEASURE_US: u64 = 1_000_000;
/// Between two looks at all objects there is so many times the time that the last one has taken.
const PAUSE_TIMES: u64 = 50;
/// The most objects that are remembered as standing elsewhere. The others are found again.
const STRAYS_MAX: usize = 10_000;
/// The most objects that wait for their move, before the look goes on.
const WAITING_MAX: usize = 1_000;
/// The most objects that are moved at the same time.
const HANDS_MAX: usize = 8;
/// How long nothing is moved to a group that did not take an object.
const REST_US: u64 = 30_000_000;

/// When objects move.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SettlingOptions {
    /// How much nearer the other group's site has to be, as a part of the way (`spatial.margin`).
    pub margin: f64,
    /// How long an object stands in another cell at least (`spatial.settleAfter`).
    pub after_us: u64,
    /// How soon after the last move another one begins: as `spatial.settleRate` has it.
    pub step_us: u64,
}

impl SettlingOptions {
    /// Makes the options of a configuration.
    pub fn new(margin: f64, after_us: u64, rate: u64) -> Self {
        Self { margin, after_us, step_us: 1_000_000 / rate.max(1) }
    }
}

/// What has happened.
#[derive(Debug, Clone, PartialEq)]
pub enum SettlingEvent {
    /// Time has passed.
    Tick,
    /// So far the objects were looked at which this node looks after.
    Looked {
        /// Those of them that stand somewhere.
        placed: Vec<(ObjectId, Position)>,
        /// Behind which object the next ones come; `None` = those were the last.
        next: Option<ObjectId>,
    },
    /// It was seen in which parts of the world the objects stand that this node keeps; `None` = it is not known yet.
    Measured(Option<Extent>),
    /// An object has moved, or has not.
    Moved {
        /// The object.
        id: ObjectId,
        /// Where to.
        to: GroupName,
        /// Whether it lives there now.
        is_done: bool,
    },
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettlingEffect {
    /// Look where the next objects stand, then send `Looked`.
    Look {
        /// Behind which one they come.
        after: Option<ObjectId>,
    },
    /// See in which parts of the world objects stand, then send `Measured`.
    Measure,
    /// Other groups are to know where objects of this group stand, or did lately.
    Tell {
        /// The group.
        group: GroupName,
        /// The parts of the world.
        extent: Extent,
    },
    /// Have an object live in another group, then send `Moved`.
    Move {
        /// The object.
        id: ObjectId,
        /// The group.
        to: GroupName,
    },
}

/// What a step looks at.
#[derive(Debug)]
pub struct SettlingShelf {
    /// This node's group, if it is open.
    pub group: Option<GroupName>,
    /// The cells.
    pub cells: Arc<Cells>,
}

/// An object that stands in the cell of another group.
#[derive(Debug)]
struct Stray {
    to: GroupName,
    since: MonotonicUs,
    /// The number of the look that has seen it last.
    look: u64,
}

/// Sees to it that objects live where they stand, and that others know where that is.
#[derive(Debug)]
pub struct Settling {
    options: SettlingOptions,
    /// The number of the present look at all objects.
    look: u64,
    /// When the next part of it begins, or the next look.
    look_at: MonotonicUs,
    /// Since when a part is being read.
    reads_since: Option<MonotonicUs>,
    /// How long the parts of this look have taken.
    spent_us: u64,
    /// Behind which object it goes on.
    after: Option<ObjectId>,
    strays: BTreeMap<ObjectId, Stray>, // invariant: at most STRAYS_MAX
    waiting: VecDeque<(ObjectId, GroupName)>,
    in_hand: BTreeSet<ObjectId>,
    move_at: MonotonicUs,
    resting: BTreeMap<GroupName, MonotonicUs>,
    measure_at: MonotonicUs,
    is_measuring: bool,
    stood: RecentExtent,
    /// What was told last.
    told: Option<(GroupName, Extent)>,
    moved: u64,
}

impl Core for Settling {
    type Event = SettlingEvent;
    type Effect = SettlingEffect;
    type Shelf<'a> = SettlingShelf;

    fn step(
        &mut self,
        now: Now,
        event: SettlingEvent,
        shelf: &SettlingShelf,
    ) -> Vec<SettlingEffect> {
        let (now, mut effects) = (now.monotonic, Vec::new());
        match event {
            SettlingEvent::Tick => {}
            SettlingEvent::Looked { placed, next } => self.on_looked(now, placed, next, shelf),
            SettlingEvent::Measured(extent) => {
                self.is_measuring = false;
                let known = shelf.group.clone().zip(extent);
                effects
                    .extend(known.and_then(|(group, extent)| self.measured(now, group, &extent)));
            }
            SettlingEvent::Moved { id, to, is_done } => {
                self.in_hand.remove(&id);
                self.moved += u64::from(is_done);
                if !is_done {
                    self.resting.insert(to, now.plus_us(REST_US));
                }
            }
        }
        self.resting.retain(|_, until| now < *until);
        if shelf.group.is_none() {
            self.strays.clear();
            self.waiting.clear();
        }
        self.begin_moves(now, &mut effects);
        let is_beside_others = shelf.group.is_some() && shelf.cells.all().len() > 1;
        if self.may_look() && now >= self.look_at {
            if is_beside_others {
                self.reads_since = Some(now);
                effects.push(SettlingEffect::Look { after: self.after.clone() });
            } else {
                self.look_at = now.plus_us(LOOK_US);
            }
        }
        if !self.is_measuring && now >= self.measure_at {
            self.is_measuring = is_beside_others;
            self.measure_at = now.plus_us(if is_beside_others { MEASURE_US } else { LOOK_US });
            effects.extend(is_beside_others.then_some(SettlingEffect::Measure));
        }
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let may_move = !self.waiting.is_empty() && self.in_hand.len() < HANDS_MAX;
        let moves = may_move.then_some(self.move_at);
        let looks = self.may_look().then_some(self.look_at);
        let measures = (!self.is_measuring).then_some(self.measure_at);
        [moves, looks, measures].into_iter().flatten().min()
    }
}

/// How it stands with the objects that this node looks after.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SettlingFigures {
    /// How many stand in the cell of another group, as far as they are remembered.
    pub strays: u64,
    /// How many were moved to another group, since the node's start.
    pub moved: u64,
}

impl Settling {
    /// Begins.
    pub fn new(options: SettlingOptions) -> Self {
        Self {
            options,
            look: 0,
            look_at: MonotonicUs::default(),
            reads_since: None,
            spent_us: 0,
            after: None,
            strays: BTreeMap::new(),
            waiting: VecDeque::new(),
            in_hand: BTreeSet::new(),
            move_at: MonotonicUs::default(),
            resting: BTreeMap::new(),
            measure_at: MonotonicUs::default(),
            is_measuring: false,
            stood: RecentExtent::default(),
            told: None,
            moved: 0,
        }
    }

    /// Returns how it stands.
    pub fn figures(&self) -> SettlingFigures {
        let strays = self.strays.len() + self.waiting.len() + self.in_hand.len();
        SettlingFigures { strays: strays as u64, moved: self.moved }
    }

    fn may_look(&self) -> bool {
        self.reads_since.is_none() && self.waiting.len() < WAITING_MAX
    }

    /// Says where objects of the group stand, if that is news.
    fn measured(
        &mut self,
        now: MonotonicUs,
        group: GroupName,
        extent: &Extent,
    ) -> Option<SettlingEffect> {
        if self.told.as_ref().is_none_or(|(told, _)| *told != group) {
            self.stood = RecentExtent::default();
        }
        let extent = self.stood.see(now, extent);
        let told = Some((Arc::clone(&group), extent));
        let is_news = self.told != told;
        self.told = told;
        is_news.then_some(SettlingEffect::Tell { group, extent })
    }

    fn on_looked(
        &mut self,
        now: MonotonicUs,
        placed: Vec<(ObjectId, Position)>,
        next: Option<ObjectId>,
        shelf: &SettlingShelf,
    ) {
        let since = self.reads_since.take().unwrap_or(now);
        self.spent_us = self.spent_us.saturating_add(now.since(since));
        for (id, at) in placed {
            self.see(now, id, at, shelf);
        }
        self.after = next;
        if self.after.is_some() {
            return;
        }
        // What was not seen any more has gone, or is here again.
        let look = self.look;
        self.strays.retain(|_, stray| stray.look == look);
        self.look += 1;
        let pause_us = LOOK_US.min(self.options.after_us);
        self.look_at = now.plus_us(pause_us.max(self.spent_us.saturating_mul(PAUSE_TIMES)));
        self.spent_us = 0;
    }

    fn see(&mut self, now: MonotonicUs, id: ObjectId, at: Position, shelf: &SettlingShelf) {
        let own = shelf.group.as_deref();
        let beyond = own.and_then(|own| shelf.cells.beyond(own, at, self.options.margin));
        let Some(beyond) = beyond.filter(|_| !self.in_hand.contains(&id)) else { return };
        let to: GroupName = beyond.group.as_str().into();
        if self.strays.len() >= STRAYS_MAX && !self.strays.contains_key(&id) {
            return;
        }
        let new = Stray { to: to.clone(), since: now, look: self.look };
        let stray = self.strays.entry(id.clone()).or_insert(new);
        stray.look = self.look;
        if stray.to != to {
            (stray.to, stray.since) = (to, now);
        } else if now.since(stray.since) >= self.options.after_us && !self.resting.contains_key(&to)
        {
            self.strays.remove(&id);
            self.waiting.push_back((id, to));
        }
    }

    fn begin_moves(&mut self, now: MonotonicUs, effects: &mut Vec<SettlingEffect>) {
        while self.in_hand.len() < HANDS_MAX && now >= self.move_at {
            let Some((id, to)) = self.waiting.pop_front() else { return };
            // It is found again once the group has rested.
            if !self.resting.contains_key(&to) && self.in_hand.insert(id.clone()) {
                self.move_at = now.plus_us(self.options.step_us);
                effects.push(SettlingEffect::Move { id, to });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Bounds, Site, World};

    const S: u64 = 1_000_000;
    const OPTIONS: SettlingOptions =
        SettlingOptions { margin: 0.1, after_us: 5 * S, step_us: 5_000 };

    fn shelf(group: Option<&str>) -> SettlingShelf {
        let site = |group: &str, x| Site { group: group.into(), at: Position { x, y: 0.0 } };
        let world = World { width: 10.0, height: 10.0 };
        let cells = Arc::new(Cells::new(world, [site("own", 0.0), site("far", 10.0)]));
        SettlingShelf { group: group.map(Into::into), cells }
    }

    /// A settling, and the second that it is.
    struct Look {
        core: Settling,
        now: u64,
    }

    impl Look {
        fn new() -> Self {
            Self { core: Settling::new(OPTIONS), now: 100 }
        }

        /// Leaves out what is measured.
        fn step(&mut self, event: SettlingEvent) -> Vec<SettlingEffect> {
            let mut effects = self.all(event);
            effects.retain(|effect| *effect != SettlingEffect::Measure);
            effects
        }

        fn all(&mut self, event: SettlingEvent) -> Vec<SettlingEffect> {
            self.core.step(Now::at(MonotonicUs(self.now * S)), event, &shelf(Some("own")))
        }

        /// Looks at all objects, after so many seconds. Returns what moves.
        fn sees(&mut self, after_s: u64, placed: &[(&str, f64)]) -> Vec<String> {
            self.now += after_s;
            let effects = self.step(SettlingEvent::Tick);
            assert_eq!(effects, [SettlingEffect::Look { after: None }], "at {}", self.now);
            let id = |id: &str| id.parse().unwrap();
            let placed = placed.iter().map(|(name, x)| (id(name), Position { x: *x, y: 0.0 }));
            let mut moves =
                self.step(SettlingEvent::Looked { placed: placed.collect(), next: None });
            for _ in 0..3 {
                self.now += 1;
                moves.extend(self.step(SettlingEvent::Tick));
            }
            let moved = moves.into_iter().filter_map(|effect| match effect {
                SettlingEffect::Move { id, to } => Some(format!("{id} to {to}")),
                _ => None,
            });
            moved.collect()
        }
    }

    #[test]
    fn what_stands_in_another_cell_at_two_looks_moves_there() {
        let mut look = Look::new();
        let objects = [("here", 1.0), ("border", 5.1), ("there", 9.0), ("walks", 9.0)];
        assert!(look.sees(0, &objects).is_empty());
        let objects = [("here", 1.0), ("border", 5.1), ("there", 8.0), ("walks", 1.0)];
        assert_eq!(look.sees(3, &objects), ["there to far"]);
        let objects = [("here", 1.0), ("there", 8.0), ("walks", 9.0)];
        assert!(look.sees(3, &objects).is_empty(), "one is on its way, the other one was back");
        assert!(look.core.next_due().is_some());
    }

    #[test]
    fn a_group_that_does_not_take_an_object_rests() {
        let mut look = Look::new();
        let objects = [("a", 9.0)];
        look.sees(0, &objects);
        assert_eq!(look.sees(3, &objects).len(), 1);
        let (id, to): (ObjectId, GroupName) = ("a".parse().unwrap(), "far".into());
        look.step(SettlingEvent::Moved { id, to, is_done: false });
        for _ in 0..4 {
            assert!(look.sees(3, &objects).is_empty());
        }
        assert_eq!(look.sees(20, &objects).len(), 1, "it is tried again");
    }

    #[test]
    fn a_group_that_is_alone_looks_at_nothing() {
        let mut core = Settling::new(OPTIONS);
        let effects = core.step(Now::at(MonotonicUs(S)), SettlingEvent::Tick, &shelf(None));
        assert_eq!((effects.len(), core.next_due()), (0, Some(MonotonicUs(6 * S))));
    }

    #[test]
    fn a_long_look_is_followed_by_a_longer_pause() {
        let mut look = Look::new();
        look.step(SettlingEvent::Tick);
        look.now += 2;
        let next: Option<ObjectId> = Some("a".parse().unwrap());
        let effects = look.step(SettlingEvent::Looked { placed: Vec::new(), next: next.clone() });
        assert_eq!(effects, [SettlingEffect::Look { after: next }], "it goes on at once");
        look.step(SettlingEvent::Looked { placed: Vec::new(), next: None });
        assert_eq!(look.core.look_at, MonotonicUs((look.now + 100) * S));
    }

    #[test]
    fn others_hear_where_objects_stand_when_that_is_news() {
        let extent = |x| {
            let at = Position { x, y: 0.0 };
            let world = World { width: 10.0, height: 10.0 };
            Extent::around(world, &Bounds { min: at, max: at })
        };
        let (mut look, group) = (Look::new(), GroupName::from("own"));
        let mut sees = |extent: Option<Extent>| {
            look.now += 1;
            assert!(look.all(SettlingEvent::Tick).contains(&SettlingEffect::Measure));
            look.step(SettlingEvent::Measured(extent))
        };
        let tell = |extent| SettlingEffect::Tell { group: group.clone(), extent };
        assert_eq!(sees(None), [], "the store was opened a moment ago");
        assert_eq!(sees(Some(extent(1.1))), [tell(extent(1.1))]);
        assert_eq!(sees(Some(extent(1.1))), []);
        assert_eq!(sees(Some(extent(9.1))), [tell(extent(1.1).with(&extent(9.1)))]);
        assert_eq!(sees(Some(extent(9.1))), []);
    }
}
