//! Live moves: positions that are acknowledged from memory and persisted later (watch rule 7).
//!
//! The node that takes a move holds the newest one per object. It reports each move at once, sends
//! the newest to the object's replicas or home once per tick, and persists it with its own version:
//! the first at once, later ones at an interval and when the object comes to rest.
//!
//! [`WriteOrder`] retains the earlier moves of a trigger's subject, which go with the newest. A likely crossing
//! is persisted at once (trigger rule 4).
//!
//! Invariant: a reported move is persisted, unless a newer one is, the object is gone, or the node
//! stops.

mod speed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use slab::Slab;

use self::speed::LimitedPath;
pub use self::speed::ReplicaPositions;
use crate::{
    home::{
        GroupName,
        queues::{HomeKey, HomeQueues},
    },
    model::{
        change::WriteRefusal,
        hlc,
        object::{ObjectId, Version},
        position::{Spot, is_from_clock},
        speed::{SAVED_MS_MAX, Waypoint},
        time::{MonotonicUs, UnixMs},
    },
    order::{Behind, WriteOrder},
    state_machine::{Now, StateMachine},
    trigger::Catalog,
    world::Position,
};

/// The time without a move after which an object is at rest.
const REST_US: u64 = 1_000_000;
/// The number of phases over which the persists of moving objects are spread. Those of one phase share their frames and
/// fsyncs.
const PHASES: u64 = 50;
/// The persists in flight for one home fall to this number while they are delayed by more than that.
const PERSISTS_MIN: usize = 2;
const QUEUEING_DELAY_MAX_US: u64 = 400_000;
const RETRY_DELAY_US: u64 = 500_000;
/// How long a move waits for an object that its home lacks: it may still be in an outbox.
const MISSING_TIMEOUT_US: u64 = 60_000_000;

/// A live move, with the positions at which a watcher may have the object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LiveMove {
    pub id: ObjectId,
    pub spot: Spot,
    pub version: Version,
    /// The position that was last reported to the receiver.
    pub previous: Option<Position>,
    /// The persisted position, as far as the sender knows.
    pub persisted: Option<Position>,
}

/// What is known of an object that exists.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct KnownObject {
    /// Its home, if that is another group.
    pub home: Option<GroupName>,
    /// Its newest position, live or not.
    pub at: Option<Position>,
    pub persisted: Option<Position>,
    /// The highest version of its value and position.
    pub version: Version,
    /// Whether that version is known to come from a device's time.
    pub is_from_device: bool,
}

impl KnownObject {
    /// Returns whether the version is that of a device whose clock is ahead. A live move's version would have to exceed
    /// it, and would then advance the clock of the next writer (register rule 29).
    fn is_ahead_by_device(&self, id: &ObjectId, now: UnixMs, env: &dyn LiveEnv) -> bool {
        let is_device =
            |spot: Option<&Spot>, version| version == self.version && !is_from_clock(spot, version);
        hlc::to_wall(self.version) > now
            && !hlc::is_live(self.version)
            && (self.is_from_device
                || env.read_waypoint(id).is_some_and(|it| is_device(Some(&it.spot), it.version)))
    }
}

/// The local replicas.
pub trait LiveEnv {
    /// Returns an object if this node has a replica of it with a position.
    fn replica(&self, id: &ObjectId) -> Option<KnownObject>;

    /// Returns the positions of an object for which [`replica`](Self::replica) returns something.
    fn positions(&self, _: &ObjectId) -> Option<ReplicaPositions> {
        None
    }

    /// Returns the position in the object's register, with its detail and its recorded arrival.
    fn read_waypoint(&self, _: &ObjectId) -> Option<Waypoint> {
        None
    }

    /// Returns the highest version that this node has acknowledged to a client.
    fn latest_write(&self) -> Version {
        Version::default()
    }

    /// Returns the triggers and their fences; `None` = there are none.
    fn catalog(&self) -> Option<&Catalog> {
        None
    }
}

/// The reason why a move was not taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LiveRefusal {
    /// The caller must look the object up, and repeat the move with the result. Under a speed limit, the move needs a round.
    Unknown,
    /// The position has the time of a device whose clock is ahead. The move must run as a durable one.
    DeviceAhead,
    /// The node is at its limit of moving objects.
    Full,
    /// Too many crossings of the subject wait to be persisted.
    Behind,
    /// The move exceeds its speed limit.
    Speed(WriteRefusal),
}

#[derive(Debug, Clone, Copy)]
pub struct LiveOptions {
    /// `spatial.tick`.
    pub tick_us: u64,
    /// `spatial.persistEvery`.
    pub persist_us: u64,
    /// `limits.liveObjects`.
    pub objects_max: usize,
}

#[derive(Debug)]
pub enum LiveEvent {
    /// Moves that another group has taken for objects of this one. This node takes them too.
    Forwarded(Vec<LiveMove>),
    /// This node has deleted the object.
    Deleted(ObjectId),
    /// Completion of [`LiveEffect::Persist`].
    Persisted {
        id: ObjectId,
        outcome: PersistOutcome,
    },
    /// From now on, moves are persisted without delay.
    Stop,
    Tick,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PersistOutcome {
    /// The home has this position or a newer one. Holds the home, if that is another group.
    Done(Option<GroupName>),
    Missing,
    Failed,
}

#[derive(Debug, PartialEq)]
pub enum LiveEffect {
    /// Apply these moves to the local replicas, and report them to the change feed.
    Report(Vec<LiveMove>),
    /// Send these moves to the other replicas, or to any member of another group. They may be lost.
    Send { home: Option<GroupName>, moves: Vec<LiveMove> },
    /// The subject no longer moves here: see [`WriteOrder::forget`].
    Forget(ObjectId),
    /// Move the object at its home, after the steps that [`WriteOrder::begin`] returns. Completes with [`LiveEvent::Persisted`].
    Persist { id: ObjectId, spot: Spot, version: Version },
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LiveStats {
    pub objects: u64,
    pub moves: u64,
    pub persists: u64,
}

#[derive(Debug)]
struct MovingObject {
    /// The newest move. Its `previous` is the position that was last sent.
    newest: LiveMove,
    home: Option<GroupName>,
    /// Whether the object may be gone if the next move finds no local replica: the last move has found one, or
    /// a delete has followed it.
    needs_lookup: bool,
    is_unsent: bool,
    moved_at: MonotonicUs,
    /// The version that the home is known to have.
    persisted: Version,
    persisting: Option<RunningPersist>,
    /// The time at which a moving object is next persisted.
    persist_at: MonotonicUs,
    /// The time of its entry in `timers`, if it has one.
    timer_at: MonotonicUs,
    /// Since when the home has lacked the object.
    missing_since: Option<MonotonicUs>,
    /// Subjects only: the version of the last likely crossing.
    crossing: Option<Version>,
    /// Set once a move has had a speed limit.
    path: Option<Box<LimitedPath>>,
}

impl MovingObject {
    fn has_unpersisted_crossing(&self) -> bool {
        self.crossing > Some(self.persisted)
    }
}

/// A move that is being persisted.
#[derive(Debug)]
struct RunningPersist {
    version: Version,
    at: Position,
    queue: HomeKey,
    since: MonotonicUs,
}

#[derive(Debug)]
pub struct LivePositions {
    options: LiveOptions,
    /// The node's tag in its versions.
    tag: u64,
    slots: BTreeMap<ObjectId, usize>,
    objects: Slab<MovingObject>,
    /// One entry for each object that is not due or being persisted. It may be early, but never late.
    timers: BTreeSet<(MonotonicUs, usize)>,
    /// The subjects that were removed in this step.
    forgotten: Vec<ObjectId>,
    unreported: Vec<LiveMove>,
    unsent: Vec<usize>,
    send_at: MonotonicUs,
    /// The objects that are due to be persisted.
    due: HomeQueues<usize>,
    is_stopping: bool,
    stats: LiveStats,
}

impl StateMachine for LivePositions {
    type Event = LiveEvent;
    type Effect = LiveEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: LiveEvent, (): &()) -> Vec<LiveEffect> {
        let time = now.monotonic;
        match event {
            LiveEvent::Forwarded(moves) => moves.into_iter().for_each(|it| self.adopt(now, it)),
            LiveEvent::Deleted(id) => self.on_deleted(time, &id),
            LiveEvent::Persisted { id, outcome } => self.on_persisted(time, &id, outcome),
            LiveEvent::Stop => {
                self.is_stopping = true;
                self.due.set_urgent();
                let timers = std::mem::take(&mut self.timers);
                timers.into_iter().for_each(|(_, slot)| self.set_timer(slot, time));
            }
            LiveEvent::Tick => {}
        }
        let mut effects = Vec::new();
        if !self.unreported.is_empty() {
            effects.push(LiveEffect::Report(std::mem::take(&mut self.unreported)));
        }
        if !self.unsent.is_empty() && self.send_at <= time {
            self.send_at = time.plus_us(self.options.tick_us);
            self.send(&mut effects);
        }
        self.run_timers(time);
        self.start_persists(time, &mut effects);
        effects.extend(self.forgotten.drain(..).map(LiveEffect::Forget));
        effects
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let timer = self.timers.first();
        let sends = (!self.unsent.is_empty()).then_some(self.send_at);
        timer.map(|(at, _)| *at).into_iter().chain(sends).min()
    }
}

impl LivePositions {
    /// Creates the table of the node with this tag.
    pub fn new(options: LiveOptions, node_tag: u64) -> Self {
        Self {
            options,
            // Differs from the tag of the node's other clocks, so that no version is issued twice.
            tag: !node_tag,
            slots: BTreeMap::new(),
            objects: Slab::new(),
            timers: BTreeSet::new(),
            forgotten: Vec::new(),
            unreported: Vec::new(),
            unsent: Vec::new(),
            send_at: MonotonicUs(0),
            due: HomeQueues::new(PERSISTS_MIN, QUEUEING_DELAY_MAX_US),
            is_stopping: false,
            stats: LiveStats::default(),
        }
    }

    pub fn stats(&self) -> LiveStats {
        LiveStats { objects: self.objects.len() as u64, ..self.stats }
    }

    /// Takes a valid move and returns its version. `found` is the result of a lookup, if the caller
    /// has made one. The effects follow with the next step.
    pub fn take(
        &mut self,
        now: Now,
        (id, spot): (&ObjectId, &Spot),
        found: Option<KnownObject>,
        order: &mut WriteOrder,
        env: &dyn LiveEnv,
    ) -> Result<Version, LiveRefusal> {
        let (replica, slot) = (env.replica(id), self.slots.get(id).copied());
        let has_replica = replica.is_some();
        let own = slot.and_then(|slot| self.objects.get(slot));
        let known = match (replica.or(found), own) {
            (Some(known), _) => known,
            (None, Some(own)) if !own.needs_lookup && own.missing_since.is_none() => {
                let LiveMove { spot, persisted, version, .. } = &own.newest;
                let (home, at) = (own.home.clone(), Some(spot.at));
                let (persisted, version) = (*persisted, *version);
                KnownObject { home, at, persisted, version, is_from_device: false }
            }
            (None, _) => return Err(LiveRefusal::Unknown),
        };
        let own = own.map(|own| &own.newest).filter(|own| own.version >= known.version);
        if own.is_none() && known.is_ahead_by_device(id, now.wall, env) {
            return Err(LiveRefusal::DeviceAhead);
        }
        let previous = own.map(|own| own.spot.at).or(known.at);
        let mut base = own.map_or(known.version, |own| own.version);
        if slot.is_none() && self.slots.len() >= self.options.objects_max {
            return Err(LiveRefusal::Full);
        }
        let catalog = env.catalog().filter(|catalog| catalog.is_subject(id));
        // The home's clock may be ahead, and has given the subject's last write its version.
        if catalog.is_some() && order.is_interrupted(id) {
            base = base.max(env.latest_write());
        }
        let version = self.next_version(now.wall, base);
        let is_crossing = match catalog {
            Some(catalog) => {
                order.take_live(id, spot, version, catalog).map_err(|Behind| LiveRefusal::Behind)?
            }
            None => false,
        };
        let persisted = known.persisted;
        let taken = LiveMove { id: id.clone(), spot: spot.clone(), version, previous, persisted };
        self.insert(now.monotonic, slot, taken, (known.home, has_replica))?;
        if is_crossing {
            self.persist_crossing(now.monotonic, id, version);
        }
        Ok(version)
    }

    fn persist_crossing(&mut self, now: MonotonicUs, id: &ObjectId, version: Version) {
        let Some(&slot) = self.slots.get(id) else { return };
        let Some(object) = self.objects.get_mut(slot) else { return };
        // An earlier crossing is due already, or its persist has failed and backs off.
        let is_due = object.has_unpersisted_crossing();
        object.crossing = Some(version);
        if !is_due && self.timers.remove(&(object.timer_at, slot)) {
            self.set_timer(slot, now);
        }
    }

    /// Returns a version above `base`. It lies just before the present millisecond, so that a
    /// durable write which follows at once is newer.
    fn next_version(&self, now: UnixMs, base: Version) -> Version {
        let time = hlc::from_wall(now).saturating_sub(hlc::LIVE_MARK);
        Version { time: time.max(base.time.saturating_add(1) | hlc::LIVE_MARK), node: self.tag }
    }

    fn adopt(&mut self, now: Now, taken: LiveMove) {
        let slot = self.slots.get(&taken.id).copied();
        let own = slot.and_then(|slot| self.objects.get(slot));
        if own.is_none_or(|own| own.newest.version < taken.version) {
            // At the limit the move is dropped: the node that took it first persists it too.
            let _ = self.insert(now.monotonic, slot, taken, (None, false));
        }
    }

    fn insert(
        &mut self,
        now: MonotonicUs,
        slot: Option<usize>,
        taken: LiveMove,
        (home, has_replica): (Option<GroupName>, bool),
    ) -> Result<(), LiveRefusal> {
        match slot.and_then(|slot| Some((slot, self.objects.get_mut(slot)?))) {
            Some((slot, object)) => {
                let previous =
                    if object.is_unsent { object.newest.previous } else { taken.previous };
                // No query finds an object without a persisted position.
                let is_unplaced = object.newest.persisted.is_some() && taken.persisted.is_none();
                object.newest = LiveMove { previous, ..taken.clone() };
                (object.home, object.needs_lookup, object.moved_at) = (home, has_replica, now);
                if !std::mem::replace(&mut object.is_unsent, true) {
                    self.unsent.push(slot);
                }
                // If the object exists again, its backoff ends.
                if object.missing_since.take().is_some() || is_unplaced {
                    object.persist_at = now;
                    if self.timers.remove(&(object.timer_at, slot)) {
                        self.set_timer(slot, now);
                    }
                }
            }
            None if self.slots.len() >= self.options.objects_max => return Err(LiveRefusal::Full),
            None => {
                let slot = self.objects.insert(MovingObject {
                    newest: taken.clone(),
                    home,
                    needs_lookup: has_replica,
                    is_unsent: true,
                    moved_at: now,
                    persisted: Version::default(),
                    persisting: None,
                    persist_at: now,
                    timer_at: now,
                    missing_since: None,
                    crossing: None,
                    path: None,
                });
                self.slots.insert(taken.id.clone(), slot);
                self.set_timer(slot, now);
                self.unsent.push(slot);
            }
        }
        self.stats.moves += 1;
        self.unreported.push(taken);
        Ok(())
    }

    fn send(&mut self, effects: &mut Vec<LiveEffect>) {
        let mut by_home: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for slot in std::mem::take(&mut self.unsent) {
            let Some(object) = self.objects.get_mut(slot).filter(|it| it.is_unsent) else {
                continue;
            };
            // Another group would persist it, ahead of the crossings.
            if object.home.is_some() && object.has_unpersisted_crossing() {
                self.unsent.push(slot);
                continue;
            }
            object.is_unsent = false;
            by_home.entry(object.home.clone()).or_default().push(object.newest.clone());
        }
        effects.extend(by_home.into_iter().map(|(home, moves)| LiveEffect::Send { home, moves }));
    }

    fn run_timers(&mut self, now: MonotonicUs) {
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, slot)) = self.timers.pop_first() else { return };
            let Some(object) = self.objects.get_mut(slot) else { continue };
            let rests_at = object.moved_at.plus_us(REST_US);
            let due = rests_at.min(object.persist_at);
            let is_persisted = object.persisted >= object.newest.version;
            // By then, the position's time gives the whole allowance.
            let ends_at = if object.path.is_some() {
                object.moved_at.plus_us(SAVED_MS_MAX * 1_000)
            } else {
                rests_at
            };
            if is_persisted && (ends_at <= now || self.is_stopping) {
                self.remove(slot);
            } else if is_persisted {
                // Another move may come, and may be due before the object is at rest.
                let next = due.max(now.plus_us(self.options.tick_us));
                self.set_timer(slot, next);
            } else if due <= now || self.is_stopping || object.has_unpersisted_crossing() {
                // The own group has the empty name.
                self.due.push(Some(object.home.clone().unwrap_or_default()), slot);
            } else {
                self.set_timer(slot, due);
            }
        }
    }

    fn start_persists(&mut self, now: MonotonicUs, effects: &mut Vec<LiveEffect>) {
        while let Some((queue, slot)) = self.due.start() {
            // An object is removed only by its timer or at the end of a persist.
            let Some(object) = self.objects.get_mut(slot) else { continue };
            let LiveMove { id, spot, version, .. } = object.newest.clone();
            object.persisting = Some(RunningPersist { version, at: spot.at, queue, since: now });
            // The first interval varies, so that objects which start together are not persisted
            // together from then on.
            let is_first = object.persisted == Version::default();
            let phases = if is_first { PHASES - slot as u64 % PHASES } else { PHASES };
            let phase_us = (self.options.persist_us / PHASES).max(1);
            object.persist_at = MonotonicUs((now.0 / phase_us + phases) * phase_us);
            effects.push(LiveEffect::Persist { id, spot, version });
        }
    }

    /// The tombstone voids the last move. Once the tombstone is purged, that move would position the next object with the id.
    fn on_deleted(&mut self, now: MonotonicUs, id: &ObjectId) {
        let Some(&slot) = self.slots.get(id) else { return };
        let Some(object) = self.objects.get_mut(slot) else { return };
        (object.needs_lookup, object.persist_at) = (true, now);
        if self.timers.remove(&(object.timer_at, slot)) {
            self.set_timer(slot, now);
        }
    }

    fn on_persisted(&mut self, now: MonotonicUs, id: &ObjectId, outcome: PersistOutcome) {
        let Some(&slot) = self.slots.get(id) else { return };
        let Some(object) = self.objects.get_mut(slot) else { return };
        let Some(RunningPersist { version, at, queue, since }) = object.persisting.take() else {
            return;
        };
        self.due.finish(&queue, now.since(since), outcome != PersistOutcome::Failed);
        let retry_at = match outcome {
            PersistOutcome::Done(home) => {
                self.stats.persists += 1;
                (object.persisted, object.newest.persisted) = (version, Some(at));
                (object.home, object.missing_since) = (home, None);
                self.set_timer(slot, now);
                return;
            }
            _ if self.is_stopping => return self.remove(slot),
            PersistOutcome::Failed => now.plus_us(RETRY_DELAY_US),
            PersistOutcome::Missing => {
                let waited_us = now.since(*object.missing_since.get_or_insert(now));
                if waited_us >= MISSING_TIMEOUT_US && now.since(object.moved_at) >= REST_US {
                    return self.remove(slot);
                }
                now.plus_us(waited_us.clamp(self.options.tick_us, MISSING_TIMEOUT_US / 4))
            }
        };
        object.persist_at = retry_at;
        self.set_timer(slot, retry_at);
    }

    fn set_timer(&mut self, slot: usize, at: MonotonicUs) {
        if let Some(object) = self.objects.get_mut(slot) {
            object.timer_at = at;
            self.timers.insert((at, slot));
        }
    }

    fn remove(&mut self, slot: usize) {
        if let Some(object) = self.objects.try_remove(slot) {
            self.slots.remove(&object.newest.id);
            self.forgotten.extend(object.crossing.map(|_| object.newest.id));
        }
    }
}
