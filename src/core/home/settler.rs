//! Rebalancing by position: transfers objects to the group whose cell they lie in.
//!
//! Correctness does not depend on it, since an object is found wherever it lives. So it is slow by
//! design: only objects misplaced in two scans are transferred, a few at a time, and scans take a
//! small fraction of the time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use super::GroupName;
use crate::{
    model::{
        concurrency_limit::ConcurrencyLimit, object::ObjectId, time::MonotonicUs, trace::Traceable,
    },
    state_machine::{Now, StateMachine},
    world::{Cells, Extent, Position, RecentExtent},
};

/// Maximum pause between two scans, provided that scans are quick.
const SCAN_INTERVAL_US: u64 = 5_000_000;
/// Interval at which the extent is measured.
const MEASURE_INTERVAL_US: u64 = 1_000_000;
/// The pause after a scan is at least this multiple of its duration.
const SCAN_IDLE_FACTOR: u64 = 50;
/// Maximum number of misplaced objects tracked. Later scans find the rest.
const STRAYS_MAX: usize = 10_000;
/// The scan pauses while this many objects are queued for transfer.
const WAITING_MAX: usize = 1_000;
/// Maximum number of concurrent transfers, and the queueing delay of one at which there are fewer.
const IN_FLIGHT_MAX: usize = 8;
const QUEUEING_DELAY_MAX_US: u64 = 1_500_000;
/// Backoff for a target group after a failed transfer.
const BACKOFF_US: u64 = 30_000_000;

/// Thresholds and rate of rebalancing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct SettlerOptions {
    /// How much nearer the other group's site must be, as a fraction of the distance
    /// (`spatial.margin`).
    pub margin: f64,
    /// Minimum time that an object must lie in another cell (`spatial.settleAfter`).
    pub after_us: u64,
    /// Minimum interval between the starts of two transfers, derived from `spatial.settleRate`.
    pub transfer_interval_us: u64,
}

impl SettlerOptions {
    /// `rate` is in transfers per second.
    pub fn new(margin: f64, after_us: u64, rate: u64) -> Self {
        Self { margin, after_us, transfer_interval_us: 1_000_000 / rate.max(1) }
    }
}

/// Input of the [`Settler`].
#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum SettlerEvent {
    Tick,
    /// One page of the objects in this node's care.
    Scanned {
        /// The objects of the page that have a position.
        positions: Vec<(ObjectId, Position)>,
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
            Self::Scanned { positions, .. } => {
                format!("{} objects have a position", positions.len())
            }
            Self::Transferred { to, is_done, .. } => format!("to {to}, done: {is_done}"),
        }
    }
}

/// Output of the [`Settler`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SettlerEffect {
    /// Read the positions of the next page of objects. Completes with [`SettlerEvent::Scanned`].
    Scan {
        /// Exclusive cursor.
        after: Option<ObjectId>,
    },
    /// Compute the extent of this node's objects. Completes with [`SettlerEvent::Measured`].
    Measure,
    /// Report the recent extent of this group's objects, for other groups to learn.
    ReportExtent { group: GroupName, extent: Extent },
    /// Transfer an object to another group. Completes with [`SettlerEvent::Transferred`].
    Transfer { id: ObjectId, to: GroupName },
}

/// State outside the settler that a step may read.
#[derive(Debug)]
pub struct SettlerEnv {
    /// This node's group, if it is federated.
    pub group: Option<GroupName>,
    pub cells: Arc<Cells>,
}

/// A misplaced object: it lies in another group's cell.
#[derive(Debug)]
struct Stray {
    to: GroupName,
    since: MonotonicUs,
    /// The last scan that saw it.
    scan: u64,
}

/// Rebalances objects by position, and reports the extent of this node's objects.
#[derive(Debug)]
pub struct Settler {
    options: SettlerOptions,
    /// Sequence number of the current scan.
    scan: u64,
    /// When the next page or the next scan is due.
    scan_at: MonotonicUs,
    /// Start time of the page read in flight.
    reads_since: Option<MonotonicUs>,
    /// Time spent on the pages of this scan.
    spent_us: u64,
    /// Scan cursor.
    after: Option<ObjectId>,
    strays: BTreeMap<ObjectId, Stray>, // invariant: at most STRAYS_MAX
    waiting: VecDeque<(ObjectId, GroupName)>,
    /// The start time of each running transfer.
    in_flight: BTreeMap<ObjectId, MonotonicUs>,
    limit: ConcurrencyLimit,
    transfer_at: MonotonicUs,
    retry_at: BTreeMap<GroupName, MonotonicUs>,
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
                if let Some(since) = self.in_flight.remove(&id) {
                    self.limit.record(now.since(since), is_done);
                }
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
        let may_transfer = !self.waiting.is_empty() && self.in_flight.len() < self.limit.get();
        let transfers = may_transfer.then_some(self.transfer_at);
        let scans = self.may_scan().then_some(self.scan_at);
        let measures = (!self.is_measuring).then_some(self.measure_at);
        [transfers, scans, measures].into_iter().flatten().min()
    }
}

/// Rebalancing stats for the objects in this node's care.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SettlerStats {
    /// Number of tracked objects that lie in another group's cell.
    pub strays: u64,
    /// Number of objects transferred since the node started.
    pub transferred: u64,
}

impl Settler {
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
            in_flight: BTreeMap::new(),
            limit: ConcurrencyLimit::new(1, IN_FLIGHT_MAX, QUEUEING_DELAY_MAX_US),
            transfer_at: MonotonicUs::default(),
            retry_at: BTreeMap::new(),
            measure_at: MonotonicUs::default(),
            is_measuring: false,
            recent_extent: RecentExtent::default(),
            reported: None,
            transferred: 0,
        }
    }

    pub fn stats(&self) -> SettlerStats {
        let strays = self.strays.len() + self.waiting.len() + self.in_flight.len();
        SettlerStats { strays: strays as u64, transferred: self.transferred }
    }

    fn may_scan(&self) -> bool {
        self.reads_since.is_none() && self.waiting.len() < WAITING_MAX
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
        // Objects that this scan did not see as misplaced are gone or back in this cell.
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
        let Some(target) = target.filter(|_| !self.in_flight.contains_key(&id)) else { return };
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
        while self.in_flight.len() < self.limit.get() && now >= self.transfer_at {
            let Some((id, to)) = self.waiting.pop_front() else { return };
            // An object dropped here is found again after the group's backoff.
            if !self.retry_at.contains_key(&to) && !self.in_flight.contains_key(&id) {
                self.in_flight.insert(id.clone(), now);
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
        let world = World::plane(10.0, 10.0);
        let cells = Arc::new(Cells::new(world, [site("own", 0.0), site("far", 10.0)]));
        SettlerEnv { group: group.map(Into::into), cells }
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

        /// Runs a step and omits `Measure` effects.
        fn step(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            let mut effects = self.all(event);
            effects.retain(|effect| *effect != SettlerEffect::Measure);
            effects
        }

        fn all(&mut self, event: SettlerEvent) -> Vec<SettlerEffect> {
            self.settler.step(Now::at(MonotonicUs(self.now * S)), event, &env(Some("own")))
        }

        /// Runs a full scan after `after_s` seconds. Returns the transfers.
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
        assert_eq!(effects, [SettlerEffect::Scan { after: next }], "the scan continues at once");
        scan.step(SettlerEvent::Scanned { positions: Vec::new(), next: None });
        assert_eq!(scan.settler.scan_at, MonotonicUs((scan.now + 100) * S));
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
