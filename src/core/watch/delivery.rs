//! The tick: turns the changes of the followed objects into one batch of events per connection.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use super::{
    ConnectionId, WatchError, WatchEvent, WatchId, Watcher, WatcherEffect, WatcherEnv,
    clients::{Phase, Watch},
    geofence::Geofence,
    objects::{FollowedObject, Slot, Waiter},
    view::{Batch, Comparison, Reporting},
};
use crate::{home::GroupName, state_machine::Now, world::Area};

/// The name in a `degraded` event while the node cannot tell which groups there are.
const NETWORK: &str = "network";
/// The name while the objects of a lost group are being adopted.
const ADOPTION: &str = "adoption";
/// The name for an object whose home cannot be looked up.
const DIRECTORY: &str = "directory";
/// The name for a geofence that cannot be read.
const GEOFENCE: &str = "geofence";

impl Watcher {
    pub(super) fn needs_tick(&self) -> bool {
        self.is_status_changed
            || !self.stale_statuses.is_empty()
            || !self.changed_scopes.is_empty()
            || self.objects.has_changed()
            || !self.due_connections.is_empty()
    }

    pub(super) fn tick(&mut self, now: Now, env: &dyn WatcherEnv) {
        self.ticked_at = Some(now.monotonic);
        let mut matches = Vec::new();
        for slot in self.objects.take_changed() {
            self.refresh(now, slot, &mut matches);
        }
        let changed = std::mem::take(&mut self.changed_scopes);
        let states = changed.iter().filter_map(|id| self.scopes.states.get(id));
        let mut woken: Vec<_> = states.flat_map(|state| &state.watches).copied().collect();
        if std::mem::take(&mut self.is_status_changed) {
            self.stale_statuses = self.watches.keys().copied().collect();
        }
        for id in std::mem::take(&mut self.stale_statuses) {
            self.watches.get_mut(&id).into_iter().for_each(|watch| watch.needs_status = true);
            woken.push(id);
        }
        woken.into_iter().for_each(|id| self.wake(id));
        for connection in std::mem::take(&mut self.due_connections) {
            self.serve(now, connection, env.is_writable(connection));
        }
        for id in changed {
            self.scopes.states.get_mut(&id).into_iter().for_each(|state| state.changed.clear());
        }
    }

    fn serve(&mut self, now: Now, id: ConnectionId, is_writable: bool) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let mut batch = Batch::default();
        if is_writable {
            connection.blocked_since = None;
            batch.events = std::mem::take(&mut connection.failures);
        } else if now.monotonic.since(*connection.blocked_since.get_or_insert(now.monotonic))
            >= self.options.stall_us
        {
            self.stats.stalls += 1;
            let reason = WatchError::Stalled { after_ms: self.options.stall_us / 1_000 };
            return self.close(now.monotonic, id, Some(reason));
        }
        let has_failures = !connection.failures.is_empty();
        // Watches that get no turn come first at the next tick.
        let (mut skipped, mut unfinished) = (Vec::new(), Vec::new());
        for watch_id in std::mem::take(&mut connection.due) {
            let Some(mut watch) = self.watches.remove(&watch_id) else { continue };
            if !is_writable || batch.bytes >= self.options.batch_bytes_max {
                watch.needs_scan = true;
                skipped.push(watch_id);
            } else {
                match self.serve_watch(now, watch_id, &mut watch, &mut batch) {
                    Ok(true) => watch.is_due = false,
                    Ok(false) => unfinished.push(watch_id),
                    Err(error) => {
                        self.release_watch(now.monotonic, watch_id, &mut watch);
                        batch.events.push((watch.view.number, WatchEvent::Failed(error)));
                        continue;
                    }
                }
            }
            self.watches.insert(watch_id, watch);
        }
        skipped.append(&mut unfinished);
        if has_failures || !skipped.is_empty() {
            self.due_connections.insert(id);
        }
        self.connections.entry(id).or_default().due.splice(0..0, skipped);
        if !batch.events.is_empty() {
            self.stats.events += batch.events.len() as u64;
            self.out.effects.push(WatcherEffect::Deliver { connection: id, events: batch.events });
        }
    }

    /// Adds a watch's events to a batch. Returns whether it needs no further tick.
    fn serve_watch(
        &mut self,
        now: Now,
        id: WatchId,
        watch: &mut Watch,
        batch: &mut Batch,
    ) -> Result<bool, WatchError> {
        let number = watch.view.number;
        if watch.centre_scope.is_some() {
            self.follow_area(now.monotonic, id, watch);
        }
        if watch.needs_status {
            self.report_status(watch, batch)?;
        }
        if watch.phase == Phase::Synchronising {
            if self.is_synchronised(watch) && std::mem::take(&mut watch.is_verifying) {
                self.verify_objects(watch);
            }
            if !self.is_synchronised(watch) {
                return Ok(true);
            }
            self.begin_snapshot(now, id, watch);
        }
        if std::mem::take(&mut watch.has_gap) {
            batch.events.push((number, WatchEvent::Gap));
        }
        let len = batch.events.len();
        match watch.phase {
            Phase::Synchronising | Phase::Resuming => return Ok(true),
            // A resumed watch has the changed objects instead, some of which are being read.
            Phase::Snapshot if watch.resumption.is_some() && !self.is_synchronised(watch) => {
                return Ok(true);
            }
            Phase::Snapshot => {
                let reporting = match watch.view.spec.with_snapshot {
                    _ if watch.resumption.is_some() => Reporting::Changes,
                    true => Reporting::Snapshot,
                    false => Reporting::Silent,
                };
                let objects = std::mem::take(&mut watch.deferred);
                if self.compare(now, watch, objects, reporting, batch) {
                    batch.events.push((number, WatchEvent::SnapshotEnd));
                    (watch.phase, watch.needs_scan, watch.needs_bookmark) =
                        (Phase::Following, true, true);
                }
                return Ok(false);
            }
            Phase::Following => {
                let objects = self.candidates(watch);
                self.compare(now, watch, objects, Reporting::Changes, batch);
            }
        }
        watch.has_events |= batch.events.len() > len;
        if watch.phase == Phase::Following && std::mem::take(&mut watch.needs_bookmark) {
            // Only a stored geofence can have such a side.
            let doubt = watch.view.area.as_ref().map(Area::check_long_sides).and_then(Result::err);
            let warning = doubt.map(|error| error.to_string());
            if std::mem::replace(&mut watch.warning, warning) != watch.warning {
                batch
                    .events
                    .extend(watch.warning.clone().map(|it| (number, WatchEvent::Warning(it))));
            }
            batch.events.push((number, WatchEvent::Bookmark(self.bookmark(watch))));
            (watch.bookmarked_at, watch.has_events) = (now.monotonic, false);
        }
        Ok(watch.deferred.is_empty() && watch.phase == Phase::Following)
    }

    pub(super) fn is_synchronised(&self, watch: &Watch) -> bool {
        let is_synchronised =
            |id| self.scopes.states.get(&id).is_some_and(|it| it.is_synchronised());
        watch.scopes().all(is_synchronised)
            && !watch.geofence.as_ref().is_some_and(Geofence::is_pending)
    }

    /// Reads the objects that the node knew before a client came, since they may be outdated.
    fn verify_objects(&mut self, watch: &mut Watch) {
        let Some(scope) = watch.view.scopes.first().copied() else { return };
        watch.needs_scan = true;
        for slot in self.candidates(watch) {
            let is_unverified = |it: &FollowedObject| {
                it.verified < watch.view.not_before && it.unreadable_in.is_empty()
            };
            if self.objects.get(slot).is_some_and(is_unverified) {
                self.read(slot, [Waiter::Sync(scope)]);
            }
        }
    }

    fn begin_snapshot(&mut self, now: Now, id: WatchId, watch: &mut Watch) {
        watch.needs_scan = true;
        let objects = self.candidates(watch);
        if watch.resumption.is_some() {
            if self.begin_resumption(now, id, watch) {
                self.compare(now, watch, objects, Reporting::Silent, &mut Batch::default());
                return;
            }
            self.restart_with_gap(watch);
        }
        (watch.phase, watch.deferred) = (Phase::Snapshot, objects);
    }

    /// Returns the objects that may differ from what the client has, the deferred ones first.
    fn candidates(&self, watch: &mut Watch) -> Vec<Slot> {
        let mut slots = std::mem::take(&mut watch.deferred);
        let has_deferred = !slots.is_empty();
        let states = watch.view.scopes.iter().filter_map(|id| self.scopes.states.get(id));
        if std::mem::take(&mut watch.needs_scan) {
            slots.extend(watch.view.tracked());
            let is_new = |slot: &Slot| {
                watch.view.covers(self.objects.position(*slot), false) && !watch.view.has(*slot)
            };
            slots.extend(states.flat_map(|state| &state.objects).copied().filter(is_new));
        } else {
            slots.extend(states.flat_map(|state| &state.changed));
        }
        if has_deferred {
            let mut seen = FxHashSet::default();
            slots.retain(|slot| seen.insert(*slot));
        }
        slots
    }

    /// Compares objects until the batch is full, and defers the rest. Returns whether all fitted.
    fn compare(
        &mut self,
        now: Now,
        watch: &mut Watch,
        objects: Vec<Slot>,
        reporting: Reporting,
        batch: &mut Batch,
    ) -> bool {
        let mut objects = objects.into_iter();
        while batch.bytes < self.options.batch_bytes_max {
            let Some(slot) = objects.next() else { return true };
            let Some(object) = self.objects.get_mut(slot) else { continue };
            let watches = object.watches;
            let comparison = watch.view.compare(now.monotonic, (slot, object), reporting, batch);
            self.memberships = self.memberships + object.watches - watches;
            match comparison {
                // The object may now be dropped.
                Comparison::Done if object.watches < watches && object.scopes.is_empty() => {
                    self.objects.mark_changed(slot);
                }
                Comparison::Done => {}
                Comparison::Unverified => {
                    if !object.is_being_read() && object.unreadable_in.is_empty() {
                        self.read(slot, []);
                    }
                    watch.deferred.push(slot);
                }
                Comparison::Deferred => watch.deferred.push(slot),
                Comparison::RolledBack => {
                    self.restart_with_gap(watch);
                    return false;
                }
            }
        }
        let is_done = objects.len() == 0;
        watch.deferred.splice(0..0, objects);
        is_done
    }

    pub(super) fn groups_of(&self, watch: &Watch) -> BTreeSet<&GroupName> {
        let states = watch.scopes().filter_map(|id| self.scopes.states.get(&id));
        states.flat_map(|state| &state.groups).collect()
    }

    /// Reports a change in what a watch is missing.
    fn report_status(&mut self, watch: &mut Watch, batch: &mut Batch) -> Result<(), WatchError> {
        let (groups, max) = (self.groups_of(watch), self.options.groups_max);
        let scopes = || watch.scopes().filter_map(|id| self.scopes.index.get(id));
        if groups.len() > max
            && (self.topology.unspilled.is_empty() || self.topology.count_groups(scopes()) > max)
        {
            return Err(WatchError::TooManyGroups { groups: groups.len(), max });
        }
        let mut missing: BTreeSet<_> =
            groups.iter().flat_map(|it| self.sources.missing(it)).collect();
        for state in watch.scopes().filter_map(|id| self.scopes.states.get(&id)) {
            let homes = state.unreadable.iter().filter_map(|slot| self.objects.get(*slot));
            let homes = homes.map(|object| object.home.as_deref().unwrap_or(DIRECTORY));
            let names: BTreeSet<_> =
                state.failed.union(&state.outdated).map(|it| &**it).chain(homes).collect();
            missing.extend(names.into_iter().map(str::to_owned));
        }
        missing.extend((!self.topology.is_complete).then(|| NETWORK.to_owned()));
        missing.extend(self.topology.is_adopting.then(|| ADOPTION.to_owned()));
        let geofence = watch.geofence.as_ref().filter(|it| it.is_unreadable);
        missing.extend(geofence.map(|_| GEOFENCE.to_owned()));
        let missing: Vec<_> = missing.into_iter().collect();
        // The watch has not recovered before it has caught up.
        if missing.is_empty() && !watch.missing.is_empty() && !self.is_synchronised(watch) {
            return Ok(());
        }
        watch.needs_status = false;
        if missing != watch.missing {
            self.stats.degraded += u64::from(!missing.is_empty());
            self.stats.degraded -= u64::from(!watch.missing.is_empty());
            watch.missing.clone_from(&missing);
            let event = match missing.is_empty() {
                true => WatchEvent::Recovered,
                false => WatchEvent::Degraded { missing },
            };
            batch.events.push((watch.view.number, event));
        }
        Ok(())
    }
}
