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
    model::{object::ObjectId, time::MonotonicUs, trace::Traceable},
    state_machine::{Now, StateMachine},
    world::{Cells, Extent, Position, RecentExtent},
};

/// The longest time from one look at all objects to the next, if these do not take long.
const SCAN_INTERVAL_US: u64 = 5_000_000;
/// How often it is seen in which parts of the world objects stand.
const MEASURE_INTERVAL_US: u64 = 1_000_000;
/// Between two looks at all objects there is so many times the time that the last one has taken.
const SCAN_IDLE_FACTOR: u64 = 50;
/// The most objects that are remembered as standing elsewhere. The others are found again.
const STRAYS_MAX: usize = 10_000;
/// The most objects that wait for their move, before the look goes on.
const WAITING_MAX: usize = 1_000;
/// The most objects that are moved at the same time.
const IN_FLIGHT_MAX: usize = 8;
/// How long nothing is moved to a group that did not take an object.
const BACKOFF_US: u64 = 30_000_000;

/// When objects move.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SettlerOptions {
    /// How much nearer the other group's site has to be, as a part of the way (`spatial.margin`).
    pub margin: f64,
    /// How long an object stands in another cell at least (`spatial.settleAfter`).
    pub after_us: u64,
    /// How soon after the last move another one begins: as `spatial.settleRate` has it.
    pub transfer_interval_us: u64,
}

impl SettlerOptions {
    /// Makes the options of a configuration.
    pub fn new(margin: f64, after_us: u64, rate: u64) -> Self {
        Self { margin, after_us, transfer_interval_us: 1_000_000 / rate.max(1) }
    }
}

/// What has happened.
#[derive(Debug, Clone, PartialEq)]
pub enum SettlerEvent {
    /// Time has passed.
    Tick,
    /// So far the objects were looked at which this node looks after.
    Scanned {
        /// Those of them that stand somewhere.
        positions: Vec<(ObjectId, Position)>,
        /// Behind which object the next ones come; `None` = those were the last.
        next: Option<ObjectId>,
    },
    /// It was seen in which parts of the world the objects stand that this node keeps; `None` = it is not known yet.
    Measured(Option<Extent>),
    /// An object has moved, or has not.
    Transferred {
        /// The object.
        id: ObjectId,
        /// Where to.
        to: GroupName,
        /// Whether it lives there now.
        is_done: bool,
    },
}

impl Traceable for SettlerEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Tick => "Tick",
            Self::Scanned { .. } => "Scanned",
            Self::Measured(_) => "Measured",
            Self::Transferred { .. } => "Transferred",
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Transferred { id, .. } => Some(id),
            Self::Tick | Self::Scanned { .. } | Self::Measured(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Tick | Self::Measured(_) => self.kind().to_owned(),
            Self::Scanned { positions, .. } => {
                format!("{} objects have a position", positions.len())
            }
            Self::Transferred { to, is_done, .. } => format!("to {to}, done: {is_done}"),
        }
    }
}

/// What is to be done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettlerEffect {
    /// Look where the next objects stand, then send `Scanned`.
    Scan {
        /// Behind which one they come.
        after: Option<ObjectId>,
    },
    /// See in which parts of the world objects stand, then send `Measured`.
    Measure,
    /// Other groups are to know where objects of this group stand, or did lately.
    ReportExtent {
        /// The group.
        group: GroupName,
        /// The parts of the world.
        extent: Extent,
    },
    /// Have an object live in another group, then send `Transferred`.
    Transfer {
        /// The object.
        id: ObjectId,
        /// The group.
        to: GroupName,
    },
}

/// What a step looks at.
#[derive(Debug)]
pub struct SettlerEnv {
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
    scan: u64,
}

/// Sees to it that objects live where they stand, and that others know where that is.
#[derive(Debug)]
pub struct Settler {
    options: SettlerOptions,
    /// The number of the present look at all objects.
    scan: u64,
    /// When the next part of it begins, or the next look.
    scan_at: MonotonicUs,
    /// Since when a part is being read.
    reads_since: Option<MonotonicUs>,
    /// How long the parts of this look have taken.
    spent_us: u64,
    /// Behind which object it goes on.
    after: Option<ObjectId>,
    strays: BTreeMap<ObjectId, Stray>, // invariant: at most STRAYS_MAX
    waiting: VecDeque<(ObjectId, GroupName)>,
    in_flight: BTreeSet<ObjectId>,
    transfer_at: MonotonicUs,
    retry_at: BTreeMap<GroupName, MonotonicUs>,
    measure_at: MonotonicUs,
    is_measuring: bool,
    recent_extent: RecentExtent,
    /// What was told last.
    reported: Option<(GroupName, Extent)>,
    transferred: u64,
}

impl StateMachine for Settler {
    type Event = SettlerEvent;
    type Effect = SettlerEffect;
    type Env<'a> = SettlerEnv;

    fn step(&mut self, now: Now, event: SettlerEvent, env: &SettlerEnv) -> Vec<SettlerEffect> {
        let (now, mut effects) = (now.monotonic, Vec::new());
        match event {
            SettlerEvent::Tick => {}
            SettlerEvent::Scanned { positions, next } => self.on_scanned(now, positions, next, env),
            SettlerEvent::Measured(extent) => {
                self.is_measuring = false;
                let known = env.group.clone().zip(extent);
                effects.extend(
                    known.and_then(|(group, extent)| self.on_measured(now, group, &extent)),
                );
            }
            SettlerEvent::Transferred { id, to, is_done } => {
                self.in_flight.remove(&id);
                self.transferred += u64::from(is_done);
                if !is_done {
                    self.retry_at.insert(to, now.plus_us(BACKOFF_US));
                }
            }
        }
        self.retry_at.retain(|_, until| now < *until);
        if env.group.is_none() {
            self.strays.clear();
            self.waiting.clear();
        }
        self.begin_transfers(now, &mut effects);
        let has_other_groups = env.group.is_some() && env.cells.all().len() > 1;
        if self.may_scan() && now >= self.scan_at {
            if has_other_groups {
                self.reads_since = Some(now);
                effects.push(SettlerEffect::Scan { after: self.after.clone() });
            } else {
                self.scan_at = now.plus_us(SCAN_INTERVAL_US);
            }
        }
        if !self.is_measuring && now >= self.measure_at {
            self.is_measuring = has_other_groups;
            self.measure_at =
                now.plus_us(if has_other_groups { MEASURE_INTERVAL_US } else { SCAN_INTERVAL_US });
            effects.extend(has_other_groups.then_some(SettlerEffect::Measure));
        }
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let may_transfer = !self.waiting.is_empty() && self.in_flight.len() < IN_FLIGHT_MAX;
        let transfers = may_transfer.then_some(self.transfer_at);
        let scans = self.may_scan().then_some(self.scan_at);
        let measures = (!self.is_measuring).then_some(self.measure_at);
        [transfers, scans, measures].into_iter().flatten().min()
    }
}

/// How it stands with the objects that this node looks after.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SettlerStats {
    /// How many stand in the cell of another group, as far as they are remembered.
    pub strays: u64,
    /// How many were moved to another group, since the node's start.
    pub transferred: u64,
}

impl Settler {
    /// Begins.
    pub fn new(options: SettlerOptions) -> Self {
        Self {
            options,
            scan: 0,
            scan_at: MonotonicUs::default(),
            reads_since: None,
            spent_us: 0,
            after: None,
            strays: BTreeMap::new(),
            waiting: VecDeque::new(),
            in_flight: BTreeSet::new(),
            transfer_at: MonotonicUs::default(),
            retry_at: BTreeMap::new(),
            measure_at: MonotonicUs::default(),
            is_measuring: false,
            recent_extent: RecentExtent::default(),
            reported: None,
            transferred: 0,
        }
    }

    /// Returns how it stands.
    pub fn stats(&self) -> SettlerStats {
        let strays = self.strays.len() + self.waiting.len() + self.in_flight.len();
        SettlerStats { strays: strays as u64, transferred: self.transferred }
    }

    fn may_scan(&self) -> bool {
        self.reads_since.is_none() && self.waiting.len() < WAITING_MAX
    }

    /// Says where objects of the group stand, if that is news.
    fn on_measured(
        &mut self,
        now: MonotonicUs,
        group: GroupName,
        extent: &Extent,
    ) -> Option<SettlerEffect> {
        if self.reported.as_ref().is_none_or(|(reported, _)| *reported != group) {
            self.recent_extent = RecentExtent::default();
        }
        let extent = self.recent_extent.observe(now, extent);
        let reported = Some((Arc::clone(&group), extent));
        let is_changed = self.reported != reported;
        self.reported = reported;
        is_changed.then_some(SettlerEffect::ReportExtent { group, extent })
    }

    fn on_scanned(
        &mut self,
        now: MonotonicUs,
        positions: Vec<(ObjectId, Position)>,
        next: Option<ObjectId>,
        env: &SettlerEnv,
    ) {
        let since = self.reads_since.take().unwrap_or(now);
        self.spent_us = self.spent_us.saturating_add(now.since(since));
        for (id, at) in positions {
            self.check_position(now, id, at, env);
        }
        self.after = next;
        if self.after.is_some() {
            return;
        }
        // What was not seen any more has gone, or is here again.
        let scan = self.scan;
        self.strays.retain(|_, stray| stray.scan == scan);
        self.scan += 1;
        let delay_us = SCAN_INTERVAL_US.min(self.options.after_us);
        self.scan_at = now.plus_us(delay_us.max(self.spent_us.saturating_mul(SCAN_IDLE_FACTOR)));
        self.spent_us = 0;
    }

    fn check_position(&mut self, now: MonotonicUs, id: ObjectId, at: Position, env: &SettlerEnv) {
        let own = env.group.as_deref();
        let target = own.and_then(|own| env.cells.better_owner(own, at, self.options.margin));
        let Some(target) = target.filter(|_| !self.in_flight.contains(&id)) else { return };
        let to: GroupName = target.group.as_str().into();
        if self.strays.len() >= STRAYS_MAX && !self.strays.contains_key(&id) {
            return;
        }
        let new = Stray { to: to.clone(), since: now, scan: self.scan };
        let stray = self.strays.entry(id.clone()).or_insert(new);
        stray.scan = self.scan;
        if stray.to != to {
            (stray.to, stray.since) = (to, now);
        } else if now.since(stray.since) >= self.options.after_us
            && !self.retry_at.contains_key(&to)
        {
            self.strays.remove(&id);
            self.waiting.push_back((id, to));
        }
    }

    fn begin_transfers(&mut self, now: MonotonicUs, effects: &mut Vec<SettlerEffect>) {
        while self.in_flight.len() < IN_FLIGHT_MAX && now >= self.transfer_at {
            let Some((id, to)) = self.waiting.pop_front() else { return };
            // It is found again once the group has rested.
            if !self.retry_at.contains_key(&to) && self.in_flight.insert(id.clone()) {
                self.transfer_at = now.plus_us(self.options.transfer_interval_us);
                effects.push(SettlerEffect::Transfer { id, to });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Bounds, Site, World};

    const S: u64 = 1_000_000;
    const OPTIONS: SettlerOptions =
        SettlerOptions { margin: 0.1, after_us: 5 * S, transfer_interval_us: 5_000 };

    fn env(group: Option<&str>) -> SettlerEnv {
        let site = |group: &str, x| Site { group: group.into(), at: Position { x, y: 0.0 } };
        let world = World { width: 10.0, height: 10.0 };
        let cells = Arc::new(Cells::new(world, [site("own", 0.0), site("far", 10.0)]));
        SettlerEnv { group: group.map(Into::into), cells }
    }

    /// A settling, and the second that it is.
    struct Scan {
        settler: Settler,
        now: u64,
    }

    impl Scan {
        fn new() -> Self {
            Self { settler: Settler::new(OPTIONS), now: 100 }
        }

        /// Leaves out what is measured.
        fn step(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            let mut effects = self.all(event);
            effects.retain(|effect| *effect != SettlerEffect::Measure);
            effects
        }

        fn all(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            self.settler.step(Now::at(MonotonicUs(self.now * S)), event, &env(Some("own")))
        }

        /// Looks at all objects, after so many seconds. Returns what moves.
        fn observe(&mut self, after_s: u64, positions: &[(&str, f64)]) -> Vec<String> {
            self.now += after_s;
            let effects = self.step(SettlerEvent::Tick);
            assert_eq!(effects, [SettlerEffect::Scan { after: None }], "at {}", self.now);
            let id = |id: &str| id.parse().unwrap();
            let positions =
                positions.iter().map(|(name, x)| (id(name), Position { x: *x, y: 0.0 }));
            let mut transfers =
                self.step(SettlerEvent::Scanned { positions: positions.collect(), next: None });
            for _ in 0..3 {
                self.now += 1;
                transfers.extend(self.step(SettlerEvent::Tick));
            }
            let transferred = transfers.into_iter().filter_map(|effect| match effect {
                SettlerEffect::Transfer { id, to } => Some(format!("{id} to {to}")),
                _ => None,
            });
            transferred.collect()
        }
    }

    #[test]
    fn object_misplaced_in_two_scans_is_transferred() {
        let mut scan = Scan::new();
        let objects = [("here", 1.0), ("border", 5.1), ("there", 9.0), ("walks", 9.0)];
        assert!(scan.observe(0, &objects).is_empty());
        let objects = [("here", 1.0), ("border", 5.1), ("there", 8.0), ("walks", 1.0)];
        assert_eq!(scan.observe(3, &objects), ["there to far"]);
        let objects = [("here", 1.0), ("there", 8.0), ("walks", 9.0)];
        assert!(scan.observe(3, &objects).is_empty(), "one is on its way, the other one was back");
        assert!(scan.settler.next_due().is_some());
    }

    #[test]
    fn failed_transfer_backs_off_target_group() {
        let mut scan = Scan::new();
        let objects = [("a", 9.0)];
        scan.observe(0, &objects);
        assert_eq!(scan.observe(3, &objects).len(), 1);
        let (id, to): (ObjectId, GroupName) = ("a".parse().unwrap(), "far".into());
        scan.step(SettlerEvent::Transferred { id, to, is_done: false });
        for _ in 0..4 {
            assert!(scan.observe(3, &objects).is_empty());
        }
        assert_eq!(scan.observe(20, &objects).len(), 1, "it is tried again");
    }

    #[test]
    fn standalone_group_does_not_scan() {
        let mut settler = Settler::new(OPTIONS);
        let effects = settler.step(Now::at(MonotonicUs(S)), SettlerEvent::Tick, &env(None));
        assert_eq!((effects.len(), settler.next_due()), (0, Some(MonotonicUs(6 * S))));
    }

    #[test]
    fn slow_scan_delays_next_scan() {
        let mut scan = Scan::new();
        scan.step(SettlerEvent::Tick);
        scan.now += 2;
        let next: Option<ObjectId> = Some("a".parse().unwrap());
        let effects =
            scan.step(SettlerEvent::Scanned { positions: Vec::new(), next: next.clone() });
        assert_eq!(effects, [SettlerEffect::Scan { after: next }], "it goes on at once");
        scan.step(SettlerEvent::Scanned { positions: Vec::new(), next: None });
        assert_eq!(scan.settler.scan_at, MonotonicUs((scan.now + 100) * S));
    }

    #[test]
    fn extent_is_reported_only_on_change() {
        let extent = |x| {
            let at = Position { x, y: 0.0 };
            let world = World { width: 10.0, height: 10.0 };
            Extent::around(world, &Bounds { min: at, max: at })
        };
        let (mut scan, group) = (Scan::new(), GroupName::from("own"));
        let mut observe = |extent: Option<Extent>| {
            scan.now += 1;
            assert!(scan.all(SettlerEvent::Tick).contains(&SettlerEffect::Measure));
            scan.step(SettlerEvent::Measured(extent))
        };
        let report = |extent| SettlerEffect::ReportExtent { group: group.clone(), extent };
        assert_eq!(observe(None), [], "the store was opened a moment ago");
        assert_eq!(observe(Some(extent(1.1))), [report(extent(1.1))]);
        assert_eq!(observe(Some(extent(1.1))), []);
        assert_eq!(observe(Some(extent(9.1))), [report(extent(1.1).union(&extent(9.1)))]);
        assert_eq!(observe(Some(extent(9.1))), []);
    }
}
