//! Rebalancing: counts this node's objects, and transfers those that belong to another group.
//!
//! Correctness does not depend on it, since an object is found wherever it lives. So it yields to clients: only
//! objects misplaced in two scans are transferred, and the work budget paces both scans and transfers.

mod batches;

use std::{collections::BTreeMap, mem, ops::RangeInclusive, sync::Arc};

use self::batches::Batches;
use super::GroupName;
use crate::{
    balance::{Census, HomeSelector, Stratum},
    model::{object::ObjectId, time::MonotonicUs, trace::Traceable},
    state_machine::{Now, StateMachine},
    world::{Extent, Position, RecentExtent},
};

/// Maximum pause between two scans, provided that scans are quick.
const SCAN_INTERVAL_US: u64 = 5_000_000;
/// Interval at which the extent is measured.
const MEASURE_INTERVAL_US: u64 = 1_000_000;
/// The pause after a scan is at least this for each object.
const OBJECT_PAUSE_US: u64 = 100;
/// The same while a new plan is carried out and no transfer is queued.
const BUSY_OBJECT_PAUSE_US: u64 = 20;
/// The same, up to a limit, after a scan that has found all objects in place and about as many as before.
const STEADY_OBJECT_PAUSE_US: u64 = 1_000;
const STEADY_PAUSE_US_MAX: u64 = 30_000_000;
/// The number of misplaced objects that are tracked: one object in this many, within bounds. Later scans find the
/// rest. With a fixed number, the scans of a rebalancing would take time in the square of the objects.
const STRAYS_DIVISOR: usize = 8;
const STRAYS_LIMITS: RangeInclusive<usize> = 30_000..=2_000_000;
/// A new plan counts as carried out once at most one object in this many is misplaced. A number of objects that has
/// changed by no more than that is steady.
const SETTLED_DIVISOR: u64 = 50;

/// Thresholds and rate of rebalancing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SettlerOptions {
    /// `spatial.margin`.
    pub margin: f64,
    /// Minimum time that an object must be misplaced (`spatial.settleAfter`).
    pub after_us: u64,
    /// The least time for each transfer, derived from `spatial.settleRate`.
    pub transfer_interval_us: u64,
}

impl SettlerOptions {
    /// `rate` is in transfers per second.
    pub fn new(margin: f64, after_us: u64, rate: u64) -> Self {
        Self { margin, after_us, transfer_interval_us: 1_000_000 / rate.max(1) }
    }
}

/// An object of which this node is a replica.
#[derive(Debug, Clone, PartialEq)]
pub struct ScannedObject {
    pub id: ObjectId,
    pub position: Option<Position>,
    pub is_pinned: bool,
    /// Whether this node is the one to transfer it.
    pub is_primary: bool,
}

/// Input of the [`Settler`].
#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum SettlerEvent {
    Tick,
    /// Completion of [`SettlerEffect::Scan`].
    Scanned {
        objects: Vec<ScannedObject>,
        /// Cursor of the next page; `None` on the last one.
        next: Option<ObjectId>,
    },
    /// The extent of this node's objects; `None` if it is not known yet.
    Measured(Option<Extent>),
    /// Completion of [`SettlerEffect::Transfer`].
    Transferred {
        id: ObjectId,
        to: GroupName,
        /// Whether the object now lives in the target group.
        is_done: bool,
    },
}

impl Traceable for SettlerEvent {
    fn kind(&self) -> &'static str {
        self.into()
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
            Self::Scanned { objects, .. } => format!("{} objects", objects.len()),
            Self::Transferred { to, is_done, .. } => format!("to {to}, done: {is_done}"),
        }
    }
}

/// Output of the [`Settler`].
#[derive(Debug, Clone, PartialEq)]
pub enum SettlerEffect {
    /// Read the next page of objects. Completes with [`SettlerEvent::Scanned`].
    Scan {
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Compute the extent of this node's objects. Completes with [`SettlerEvent::Measured`].
    Measure,
    /// Report the recent extent of this group's objects, for other groups to learn.
    ReportExtent { group: GroupName, extent: Extent },
    /// Add the sizes to the sample of a scan, and use the result for reports of the load.
    ReportCensus(Box<Census>),
    /// Transfer an object to another group. Completes with [`SettlerEvent::Transferred`].
    Transfer { id: ObjectId, to: GroupName },
}

/// State outside the settler that a step may read.
#[derive(Debug)]
pub struct SettlerEnv {
    /// This node's group, if it is federated.
    pub group: Option<GroupName>,
    pub selector: Arc<HomeSelector>,
    /// A number that changes whenever a scan could find anything else than the last.
    pub revision: u64,
    /// Whether a history rule exists, or has existed.
    pub has_segments: bool,
}

impl SettlerEnv {
    fn has_immovable_segments(&self) -> bool {
        self.has_segments && !self.selector.spreads_all()
    }
}

/// An object that belongs to another group.
#[derive(Debug)]
struct Stray {
    to: GroupName,
    since: MonotonicUs,
    /// The last scan that saw it.
    scan: u64,
}

/// A scan that has ended.
#[derive(Debug, Clone, Copy, Default)]
struct LastScan {
    ended_at: MonotonicUs,
    objects: u64,
    /// Whether the scan before had found about as many objects.
    is_steady: bool,
}

/// Rebalances objects, and reports their extent and their census.
#[derive(Debug)]
pub struct Settler {
    options: SettlerOptions,
    /// The group and the selector of the last step.
    seen: (Option<GroupName>, Arc<HomeSelector>),
    /// Whether the selector has changed since the last scan that found the objects in place.
    is_unsettled: bool,
    /// The revision at the start of the last scan; `None` if the next one is needed anyway.
    scanned_revision: Option<u64>,
    /// Sequence number of the current scan.
    scan: u64,
    /// The earliest time of the next page or the next scan.
    scan_at: MonotonicUs,
    last_scan: LastScan,
    is_reading: bool,
    /// Scan cursor.
    after: Option<ObjectId>,
    census: Census,
    /// The immovable objects, as the last scan of all objects found them, and the end of that scan.
    immovable: Stratum,
    counted_at: MonotonicUs,
    /// Whether the current scan, or else the last one, seeks past the segments of history.
    skips_segments: bool,
    strays: BTreeMap<ObjectId, Stray>,
    strays_max: usize,
    batches: Batches,
    measure_at: MonotonicUs,
    is_measuring: bool,
    recent_extent: RecentExtent,
    /// The last extent reported.
    reported: Option<(GroupName, Extent)>,
    transferred: u64,
}

impl StateMachine for Settler {
    type Event = SettlerEvent;
    type Effect = SettlerEffect;
    type Env<'a> = SettlerEnv;

    fn step(&mut self, now: Now, event: SettlerEvent, env: &SettlerEnv) -> Vec<SettlerEffect> {
        let (now, mut effects) = (now.monotonic, Vec::new());
        self.follow(env);
        match event {
            SettlerEvent::Tick => {}
            SettlerEvent::Scanned { objects, next } => {
                effects.extend(self.on_scanned(now, objects, next, env));
            }
            SettlerEvent::Measured(extent) => {
                self.is_measuring = false;
                let known = env.group.clone().zip(extent);
                effects.extend(
                    known.and_then(|(group, extent)| self.on_measured(now, group, &extent)),
                );
            }
            SettlerEvent::Transferred { id, to, is_done } => {
                self.batches.finish(now, &id, to, is_done);
                self.transferred += u64::from(is_done);
            }
        }
        for (id, to) in self.batches.start(now) {
            self.strays.remove(&id);
            effects.push(SettlerEffect::Transfer { id, to });
        }
        effects.extend(self.begin_page(now, env));
        if !self.is_measuring && now >= self.measure_at {
            self.is_measuring = env.group.is_some() && env.selector.cells().all().len() > 1;
            self.measure_at =
                now.plus_us(if self.is_measuring { MEASURE_INTERVAL_US } else { SCAN_INTERVAL_US });
            effects.extend(self.is_measuring.then_some(SettlerEffect::Measure));
        }
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let scans = (!self.is_reading).then_some(self.scan_due());
        let measures = (!self.is_measuring).then_some(self.measure_at);
        [self.batches.next_due(), scans, measures].into_iter().flatten().min()
    }
}

/// Rebalancing stats for the objects in this node's care.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SettlerStats {
    /// Number of tracked objects that belong to another group.
    pub strays: u64,
    /// Number of objects transferred since the node started.
    pub transferred: u64,
}

impl Settler {
    pub fn new(options: SettlerOptions) -> Self {
        Self {
            options,
            seen: Default::default(),
            is_unsettled: false,
            scanned_revision: None,
            scan: 0,
            scan_at: MonotonicUs::default(),
            last_scan: LastScan::default(),
            is_reading: false,
            after: None,
            census: Census::default(),
            immovable: Stratum::default(),
            counted_at: MonotonicUs::default(),
            skips_segments: false,
            strays: BTreeMap::new(),
            strays_max: *STRAYS_LIMITS.start(),
            batches: Batches::new(options.transfer_interval_us),
            measure_at: MonotonicUs::default(),
            is_measuring: false,
            recent_extent: RecentExtent::default(),
            reported: None,
            transferred: 0,
        }
    }

    pub fn stats(&self) -> SettlerStats {
        let strays = self.strays.len() + self.batches.in_flight();
        SettlerStats { strays: strays as u64, transferred: self.transferred }
    }

    /// Returns whether [`SettlerEffect::Scan`] may leave out the segments of history.
    pub fn skips_segments(&self) -> bool {
        self.skips_segments
    }

    /// Starts no further transfer before `until`, as the work budget demands.
    pub fn pause_until(&mut self, until: MonotonicUs) {
        self.batches.pause_until(until);
    }

    /// Drops the queued transfers if the group or the rule that chose their targets has changed.
    fn follow(&mut self, env: &SettlerEnv) {
        let (group, selector) = &self.seen;
        let is_same = Arc::ptr_eq(selector, &env.selector) || *selector == env.selector;
        if *group != env.group {
            self.strays.clear();
            self.immovable = Stratum::default();
        } else if is_same {
            return;
        }
        self.seen = (env.group.clone(), Arc::clone(&env.selector));
        (self.scanned_revision, self.is_unsettled) = (None, env.selector.has_plan());
        self.batches.set_queue([]);
    }

    fn scan_due(&self) -> MonotonicUs {
        if self.after.is_some() {
            return self.scan_at;
        }
        let LastScan { ended_at, objects, is_steady } = self.last_scan;
        let is_busy = self.is_unsettled && !self.batches.has_queued();
        let mut pause_us = objects * if is_busy { BUSY_OBJECT_PAUSE_US } else { OBJECT_PAUSE_US };
        if is_steady && self.scanned_revision.is_some() {
            pause_us = pause_us.max(STEADY_PAUSE_US_MAX.min(objects * STEADY_OBJECT_PAUSE_US));
        }
        self.scan_at.max(ended_at.plus_us(pause_us))
    }

    fn begin_page(&mut self, now: MonotonicUs, env: &SettlerEnv) -> Option<SettlerEffect> {
        if self.is_reading || now < self.scan_due() {
            return None;
        }
        if self.after.is_none() {
            let is_unchanged = self.scanned_revision.replace(env.revision) == Some(env.revision);
            let is_count_due =
                now.since(self.counted_at) >= self.immovable.count * STEADY_OBJECT_PAUSE_US;
            if env.group.is_none() || is_unchanged && !(self.skips_segments && is_count_due) {
                self.scan_at = now
                    .plus_us(SCAN_INTERVAL_US.min(self.options.after_us.max(MEASURE_INTERVAL_US)));
                return None;
            }
            self.skips_segments = env.has_immovable_segments() && !is_count_due;
        }
        self.is_reading = true;
        Some(SettlerEffect::Scan { after: self.after.clone() })
    }

    /// Reports the extent if it has changed.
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
        let reported = Some((Arc::clone(&group), extent.clone()));
        let is_changed = self.reported != reported;
        self.reported = reported;
        is_changed.then_some(SettlerEffect::ReportExtent { group, extent })
    }

    fn on_scanned(
        &mut self,
        now: MonotonicUs,
        objects: Vec<ScannedObject>,
        next: Option<ObjectId>,
        env: &SettlerEnv,
    ) -> Option<SettlerEffect> {
        self.is_reading = false;
        objects.into_iter().for_each(|object| self.check(now, object, env));
        self.after = next;
        if self.after.is_some() {
            return None;
        }
        // Objects that this scan did not see as misplaced are gone or back in place.
        let (scan, census) = (self.scan, mem::take(&mut self.census));
        self.strays.retain(|_, stray| stray.scan == scan);
        self.scan += 1;
        let mut census = Census { group: env.group.clone().unwrap_or_default(), ..census };
        // The number of objects that the next scan is likely to read.
        let objects = match env.has_immovable_segments() && !self.skips_segments {
            true => census.movable.count,
            false => census.objects(),
        };
        if self.skips_segments {
            census.immovable = self.immovable.clone();
        } else {
            self.immovable = census.immovable.clone();
            self.counted_at = now;
        }
        self.scan_at = now.plus_us(SCAN_INTERVAL_US.min(self.options.after_us));
        let is_steady = objects.abs_diff(self.last_scan.objects) <= objects / SETTLED_DIVISOR;
        self.last_scan = LastScan { ended_at: now, objects, is_steady };
        self.strays_max =
            (objects as usize / STRAYS_DIVISOR).clamp(*STRAYS_LIMITS.start(), *STRAYS_LIMITS.end());
        env.group.as_ref()?;
        let is_paused = env.selector.is_paused(&census.group);
        let due = self
            .strays
            .iter()
            .filter(|(_, it)| !is_paused && now.since(it.since) >= self.options.after_us);
        self.batches.set_queue(due.map(|(id, stray)| (id.clone(), stray.to.clone())));
        // Without a revision, the selector has changed during the scan.
        let is_settled =
            self.scanned_revision.is_some() && census.misplaced <= objects / SETTLED_DIVISOR;
        self.scanned_revision.take_if(|_| census.misplaced > 0 && !is_paused);
        if self.is_unsettled && is_settled {
            // Queries would otherwise ask this group for its former area for minutes.
            (self.is_unsettled, self.recent_extent) = (false, RecentExtent::default());
        }
        Some(SettlerEffect::ReportCensus(Box::new(census)))
    }

    fn check(&mut self, now: MonotonicUs, object: ScannedObject, env: &SettlerEnv) {
        let ScannedObject { id, position, is_pinned, is_primary } = object;
        let own = env.group.as_deref().filter(|_| position.is_some() || !is_pinned);
        let target =
            own.and_then(|own| env.selector.better_home(own, &id, position, self.options.margin));
        self.census.add(&id, position, is_pinned, env.selector.spreads_all());
        self.census.misplaced += u64::from(target.is_some());
        let Some(to) = target.filter(|_| is_primary && !self.batches.is_in_flight(&id)) else {
            return;
        };
        if self.strays.len() >= self.strays_max && !self.strays.contains_key(&id) {
            return;
        }
        let new = Stray { to: to.clone(), since: now, scan: self.scan };
        let stray = self.strays.entry(id).or_insert(new);
        stray.scan = self.scan;
        if stray.to != to {
            (stray.to, stray.since) = (to, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Bounds, Cells, Site, World};

    const S: u64 = 1_000_000;
    const OPTIONS: SettlerOptions =
        SettlerOptions { margin: 0.1, after_us: 5 * S, transfer_interval_us: 5_000 };

    fn env(group: Option<&str>, revision: u64) -> SettlerEnv {
        let site = |group: &str, x| Site { group: group.into(), at: Position { x, y: 0.0 } };
        let world = World::plane(10.0, 10.0);
        let cells = Cells::new(world, [site("own", 0.0), site("far", 10.0)]);
        SettlerEnv {
            group: group.map(Into::into),
            selector: Arc::new(cells.into()),
            revision,
            has_segments: false,
        }
    }

    /// A settler and the current time in seconds.
    struct Scan {
        settler: Settler,
        now: u64,
    }

    impl Scan {
        fn new() -> Self {
            Self { settler: Settler::new(OPTIONS), now: 100 }
        }

        /// Runs a step and omits measurements and censuses.
        fn step(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            let mut effects = self.all(event);
            effects.retain(|it| {
                !matches!(it, SettlerEffect::Measure | SettlerEffect::ReportCensus(_))
            });
            effects
        }

        fn all(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            self.settler.step(
                Now::at(MonotonicUs(self.now * S)),
                event,
                &env(Some("own"), self.now),
            )
        }

        /// Runs a full scan after `after_s` seconds. Returns the transfers.
        fn observe(&mut self, after_s: u64, positions: &[(&str, f64)]) -> Vec<String> {
            self.now += after_s;
            let effects = self.step(SettlerEvent::Tick);
            assert_eq!(effects, [SettlerEffect::Scan { after: None }], "at {}", self.now);
            let objects = positions.iter().map(|(name, x)| ScannedObject {
                id: name.parse().unwrap(),
                position: Some(Position { x: *x, y: 0.0 }),
                is_pinned: false,
                is_primary: true,
            });
            let mut transfers =
                self.step(SettlerEvent::Scanned { objects: objects.collect(), next: None });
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
        assert!(scan.observe(3, &objects).is_empty(), "one is in transfer, the other had returned");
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
        assert_eq!(scan.observe(20, &objects).len(), 1, "retried after the backoff");
    }

    #[test]
    fn standalone_group_does_not_scan() {
        let mut settler = Settler::new(OPTIONS);
        let effects = settler.step(Now::at(MonotonicUs(S)), SettlerEvent::Tick, &env(None, 0));
        assert_eq!((effects.len(), settler.next_due()), (0, Some(MonotonicUs(6 * S))));
    }

    #[test]
    fn many_objects_delay_the_next_scan_and_are_transferred_in_few() {
        let mut scan = Scan::new();
        let objects = (0..400_000).map(|number| ScannedObject {
            id: format!("o{number}").parse().unwrap(),
            position: Some(Position { x: 9.0, y: 0.0 }),
            is_pinned: false,
            is_primary: true,
        });
        let (objects, next) = (objects.collect::<Vec<_>>(), Some("a".parse().unwrap()));
        for strays in [30_000, 50_000] {
            scan.step(SettlerEvent::Tick);
            let effects =
                scan.step(SettlerEvent::Scanned { objects: objects.clone(), next: next.clone() });
            assert_eq!(
                effects,
                [SettlerEffect::Scan { after: next.clone() }],
                "it continues at once"
            );
            assert_eq!(scan.settler.stats().strays, strays);
            scan.step(SettlerEvent::Scanned { objects: Vec::new(), next: None });
            scan.now += 40;
            assert_eq!(scan.settler.scan_due(), MonotonicUs(scan.now * S));
        }
    }

    /// Runs the scan that is due next, of `count` objects at `x`. Returns the seconds until the following one.
    fn pause_after(scan: &mut Scan, count: usize, x: f64) -> u64 {
        scan.now = scan.now.max(scan.settler.scan_due().0.div_ceil(S));
        assert!(scan.step(SettlerEvent::Tick).contains(&SettlerEffect::Scan { after: None }));
        let objects = (0..count).map(|number| ScannedObject {
            id: format!("o{number}").parse().unwrap(),
            position: Some(Position { x, y: 0.0 }),
            is_pinned: false,
            is_primary: true,
        });
        scan.step(SettlerEvent::Scanned { objects: objects.collect(), next: None });
        scan.settler.scan_due().0 / S - scan.now
    }

    #[test]
    fn steady_group_is_scanned_rarely_until_objects_come_or_stray() {
        let mut scan = Scan::new();
        let scans = [(20_000, 1.0), (20_000, 1.0), (40_000, 1.0), (40_100, 1.0), (40_100, 9.0)];
        assert_eq!(scans.map(|(count, x)| pause_after(&mut scan, count, x)), [5, 20, 5, 30, 5]);
    }

    #[test]
    fn segments_are_counted_rarely_and_delay_no_scan() {
        let mut settler = Settler::new(OPTIONS);
        for (now_s, skips) in [(100, false), (105, true), (195, true), (200, false)] {
            let now = Now::at(MonotonicUs(now_s * S));
            let env = SettlerEnv { has_segments: true, ..env(Some("own"), now_s) };
            assert!(
                settler
                    .step(now, SettlerEvent::Tick, &env)
                    .contains(&SettlerEffect::Scan { after: None })
            );
            assert_eq!(settler.skips_segments(), skips, "at {now_s} s");
            let objects = (0..if skips { 10 } else { 100_010 }).map(|number| ScannedObject {
                id: format!("o{number}").parse().unwrap(),
                position: (number < 10).then_some(Position { x: 1.0, y: 0.0 }),
                is_pinned: false,
                is_primary: true,
            });
            let effects = settler.step(
                now,
                SettlerEvent::Scanned { objects: objects.collect(), next: None },
                &env,
            );
            let [SettlerEffect::ReportCensus(census)] = &effects[..] else { panic!("{effects:?}") };
            assert_eq!((census.objects(), census.movable.sample.len()), (100_010, 10));
        }
    }

    #[test]
    fn new_cells_end_the_pause_of_a_steady_group() {
        let mut scan = Scan::new();
        assert_eq!([(); 2].map(|()| pause_after(&mut scan, 40_000, 1.0)), [5, 30]);
        let changed = SettlerEnv { selector: Arc::default(), ..env(Some("own"), 0) };
        let later = Now::at(MonotonicUs((scan.now + 5) * S));
        let effects = scan.settler.step(later, SettlerEvent::Tick, &changed);
        assert!(effects.contains(&SettlerEffect::Scan { after: None }));
    }

    #[test]
    fn new_plan_hastens_scans_only_while_no_transfer_is_queued() {
        let mut scan = Scan::new();
        scan.step(SettlerEvent::Tick);
        scan.step(SettlerEvent::Scanned { objects: Vec::new(), next: None });
        let settler = &mut scan.settler;
        (settler.is_unsettled, settler.last_scan.objects) = (true, 1_000_000);
        settler.last_scan.is_steady = false;
        assert_eq!(settler.scan_due(), MonotonicUs(120 * S));
        settler.batches.set_queue([("a".parse().unwrap(), "far".into())]);
        assert_eq!(settler.scan_due(), MonotonicUs(200 * S));
    }

    #[test]
    fn no_transfer_starts_during_a_pause() {
        let mut scan = Scan::new();
        scan.observe(0, &[("a", 9.0)]);
        scan.settler.pause_until(MonotonicUs((scan.now + 9) * S));
        assert!(scan.observe(3, &[("a", 9.0)]).is_empty());
        scan.now += 3;
        let is_transfer = |effect: &_| matches!(effect, SettlerEffect::Transfer { .. });
        assert!(scan.step(SettlerEvent::Tick).iter().any(is_transfer));
    }

    #[test]
    fn extent_is_reported_only_on_change() {
        let extent = |x| {
            let at = Position { x, y: 0.0 };
            let world = World::plane(10.0, 10.0);
            Extent::around(world, &Bounds { min: at, max: at })
        };
        let (mut scan, group) = (Scan::new(), GroupName::from("own"));
        let mut observe = |extent: Option<Extent>| {
            scan.now += 1;
            assert!(scan.all(SettlerEvent::Tick).contains(&SettlerEffect::Measure));
            scan.step(SettlerEvent::Measured(extent))
        };
        let report = |extent| SettlerEffect::ReportExtent { group: group.clone(), extent };
        assert_eq!(observe(None), [], "the extent is not known yet");
        assert_eq!(observe(Some(extent(1.1))), [report(extent(1.1))]);
        assert_eq!(observe(Some(extent(1.1))), []);
        assert_eq!(observe(Some(extent(9.1))), [report(extent(1.1).union(&extent(9.1)))]);
        assert_eq!(observe(Some(extent(9.1))), []);
    }
}
