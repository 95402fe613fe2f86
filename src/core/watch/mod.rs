//! The watcher: serves this node's watches from the [feeds](crate::feed) of the groups that matter.
//!
//! | module | job |
//! |---|---|
//! | `clients`, `limits` | connections, their requests, and what they may use |
//! | `tiles` | the scopes that cover a watch |
//! | `geofence` | loads the area of a watch from an object |
//! | `scopes` | synchronises each scope with its groups |
//! | `sources` | the subscriptions at those groups' members |
//! | `objects`, `tracking` | the objects of all scopes, and how reports and reads change them |
//! | `view`, `delivery` | the difference to what a client has, as events once per tick |
//! | `resume`, `token` | bookmarks |
//!
#![doc = include_str!("watches.md")]

#[deny(missing_docs, reason = "part of the library API")]
mod client_event;
mod clients;
mod delivery;
mod event;
mod geofence;
mod limits;
mod objects;
mod resume;
mod scopes;
mod sources;
#[deny(missing_docs, reason = "part of the library API")]
mod spec;
#[cfg(test)]
mod tests;
mod tiles;
#[deny(missing_docs, reason = "part of the library API")]
mod token;
mod tracking;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

pub use self::{
    client_event::{ExitCause, WatchError, WatchEvent},
    event::{
        ConnectionId, FoundObject, ScopePage, Topology, WatchCommand, WatchFaults, WatcherEffect,
        WatcherEnv, WatcherEvent, WatcherOptions, WatcherStats,
    },
    spec::{ObjectEventKind, Ring, Selector, WATCH_IDS_MAX, WatchSpec},
    token::ResumeToken,
};
use self::{
    clients::{Connection, Phase, Watch},
    event::Output,
    objects::Objects,
    scopes::Scopes,
    sources::{ResyncCause, Sources},
    tracking::RunningRead,
};
pub use crate::feed::{WATCH_VALUE_BYTES_MAX, WatchedObject};
use crate::{
    feed::{FeedResponse, ScopeId},
    model::time::MonotonicUs,
    state_machine::{Now, StateMachine, Ticket},
};

/// The interval of retries, cleanup, and bookmarks of watches with events.
const UPKEEP_US: u64 = 1_000_000;
/// The maximum interval between two bookmarks.
const BOOKMARK_US: u64 = 9_000_000;

/// Identifies a watch on this node. Never reused.
type WatchId = u64;

#[derive(Debug)]
pub struct Watcher {
    options: WatcherOptions,
    faults: WatchFaults,
    topology: Topology,
    sources: Sources,
    scopes: Scopes,
    objects: Objects,
    reads: BTreeMap<Ticket, RunningRead>,
    /// The watch of each request for a history.
    histories: BTreeMap<Ticket, WatchId>,
    /// The watch of each load of a geofence.
    geofence_loads: BTreeMap<Ticket, WatchId>,
    connections: FxHashMap<ConnectionId, Connection>,
    watches: FxHashMap<WatchId, Box<Watch>>,
    /// The number of objects that the watches have, summed over all of them.
    memberships: usize,
    /// The number of watches that the node's other watchers have.
    other_watches: usize,
    last_watch: WatchId,
    /// The work for the next tick.
    changed_scopes: Vec<ScopeId>,
    due_connections: BTreeSet<ConnectionId>,
    /// Whether what is missing may have changed for all watches, and else for which.
    is_status_changed: bool,
    stale_statuses: Vec<WatchId>,
    ticked_at: Option<MonotonicUs>,
    upkeep_at: MonotonicUs,
    is_stopped: bool,
    stats: WatcherStats,
    out: Output,
}

impl StateMachine for Watcher {
    type Event = WatcherEvent;
    type Effect = WatcherEffect;
    type Env<'a> = dyn WatcherEnv + 'a;

    fn step(
        &mut self,
        now: Now,
        event: WatcherEvent,
        env: &(dyn WatcherEnv + '_),
    ) -> Vec<WatcherEffect> {
        let time = now.monotonic;
        match event {
            WatcherEvent::Disconnected(connection) => self.close(time, connection, None),
            WatcherEvent::Topology(topology) => self.on_topology(topology),
            WatcherEvent::Responded { ticket, response } => {
                self.on_response(time, ticket, response)
            }
            WatcherEvent::Queried { ticket, page } => self.on_queried(ticket, page),
            WatcherEvent::Read { ticket, found } => self.on_read(now, ticket, found),
            WatcherEvent::GeofenceLoaded { ticket, loaded } => {
                self.on_geofence_loaded(time, ticket, loaded)
            }
            WatcherEvent::Stop => self.stop(now, env),
            WatcherEvent::Tick => {}
        }
        if self.is_active() && self.upkeep_at <= time {
            self.upkeep(time);
        }
        self.run_object_timers(now);
        self.enforce_object_limit(now);
        if self.tick_at().is_some_and(|at| at <= time) {
            self.tick(now, env);
        }
        self.sources.send(now, &self.scopes.index, &mut self.out);
        self.advance_scopes();
        self.start_reads(now.monotonic);
        std::mem::take(&mut self.out.effects)
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        let upkeep = self.is_active().then_some(self.upkeep_at);
        [self.tick_at(), upkeep, self.sources.next_due(), self.objects.next_due()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl Watcher {
    pub fn new(options: WatcherOptions, topology: Topology) -> Self {
        Self {
            options,
            faults: WatchFaults::default(),
            topology,
            sources: Sources::default(),
            scopes: Scopes::default(),
            objects: Objects::default(),
            reads: BTreeMap::new(),
            histories: BTreeMap::new(),
            geofence_loads: BTreeMap::new(),
            connections: FxHashMap::default(),
            watches: FxHashMap::default(),
            memberships: 0,
            other_watches: 0,
            last_watch: 0,
            changed_scopes: Vec::new(),
            due_connections: BTreeSet::new(),
            is_status_changed: false,
            stale_statuses: Vec::new(),
            ticked_at: None,
            upkeep_at: MonotonicUs(0),
            is_stopped: false,
            stats: WatcherStats::default(),
            out: Output::default(),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_faults(self, faults: WatchFaults) -> Self {
        Self { faults, ..self }
    }

    /// Returns whether the watcher follows anything, and so needs the current topology.
    pub fn is_active(&self) -> bool {
        !self.watches.is_empty() || !self.scopes.states.is_empty()
    }

    pub fn set_other_watches(&mut self, count: usize) {
        self.other_watches = count;
    }

    pub fn stats(&self) -> WatcherStats {
        WatcherStats {
            watches: self.watches.len() as u64,
            connections: self.connections.len() as u64,
            objects: self.objects.len() as u64,
            sources: self.sources.count() as u64,
            ..self.stats
        }
    }

    /// Returns the time of the next tick, if there is work for one. After a pause it is at once.
    fn tick_at(&self) -> Option<MonotonicUs> {
        let earliest = self.ticked_at.map_or(MonotonicUs(0), |at| at.plus_us(self.options.tick_us));
        self.needs_tick().then_some(earliest)
    }

    fn on_topology(&mut self, topology: Topology) {
        if topology == self.topology {
            return;
        }
        let before = std::mem::replace(&mut self.topology, topology);
        let status = |it: &Topology| (it.is_complete, it.is_adopting);
        self.is_status_changed |= status(&before) != status(&self.topology);
        let scopes: Vec<_> = self.scopes.states.keys().copied().collect();
        scopes.iter().for_each(|scope| self.assign_groups(*scope));
        // The last adoptions may not have come through the feeds yet.
        if before.is_adopting && !self.topology.is_adopting {
            scopes.into_iter().for_each(|scope| self.resynchronise(scope));
        }
    }

    fn on_response(&mut self, now: MonotonicUs, ticket: Ticket, response: Option<FeedResponse>) {
        if let Some(watch) = self.histories.remove(&ticket) {
            return self.on_history(watch, ticket, response);
        }
        let Some((group, update)) = self.sources.on_response(now, ticket, response) else { return };
        self.is_status_changed |= update.is_status_changed;
        self.scopes.may_be_subscribed |= update.is_status_changed || update.is_confirmed;
        match update.resync {
            Some(ResyncCause::Members) if self.faults.ignores_lost_members => {}
            Some(ResyncCause::Isolation) if self.faults.ignores_isolation => {}
            Some(ResyncCause::Members) => {
                self.stats.resyncs += 1;
                self.sources.scopes_of(&group).into_iter().for_each(|id| self.resynchronise(id));
            }
            Some(ResyncCause::Gap | ResyncCause::Isolation) => self.on_gap(&group),
            None => {}
        }
        for item in update.items {
            self.on_report(now, item, (&group, update.period));
        }
    }

    fn upkeep(&mut self, now: MonotonicUs) {
        self.upkeep_at = now.plus_us(UPKEEP_US);
        self.drop_unused_scopes(now, false);
        self.resynchronise_outdated();
        self.retry_queries();
        self.retry_geofences();
        let (mut due, mut resuming) = (Vec::new(), Vec::new());
        for (id, watch) in self.watches.iter_mut().filter(|(_, it)| it.phase == Phase::Following) {
            if watch.has_events || now.since(watch.bookmarked_at) >= BOOKMARK_US {
                watch.needs_bookmark = true;
                due.push(*id);
            }
            resuming.extend(watch.resumption.is_some().then_some(*id));
        }
        due.into_iter().for_each(|id| self.wake(id));
        resuming.into_iter().for_each(|id| self.continue_resumption(now, id));
    }

    /// Sends the last events and a bookmark, and closes all connections.
    fn stop(&mut self, now: Now, env: &dyn WatcherEnv) {
        self.is_stopped = true;
        self.watches.values_mut().for_each(|watch| watch.needs_bookmark = true);
        let watches: Vec<_> = self.watches.keys().copied().collect();
        watches.into_iter().for_each(|id| self.wake(id));
        self.tick(now, env);
        let connections: Vec<_> = self.connections.keys().copied().collect();
        for connection in connections {
            self.close(now.monotonic, connection, Some(WatchError::Stopping));
        }
        self.drop_unused_scopes(now.monotonic, true);
    }
}
