//! Connections and their watches: requests, limits and ends.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ConnectionId, ResumeToken, Selector, WatchCommand, WatchError, WatchEvent, WatchId, WatchSpec,
    Watcher, WatcherEffect, geofence::Geofence, objects::Slot, resume::Resumption, tiles::Tiles,
    view::ClientView,
};
use crate::{
    feed::{Scope, ScopeId, ScopeRange},
    model::time::MonotonicUs,
    state_machine::Now,
    world::{Area, Circle, Shape},
};

#[derive(Debug, Default)]
pub(super) struct Connection {
    /// The watches, by the client's numbers.
    pub watches: BTreeMap<u32, WatchId>,
    /// The watches that may have events, in the order in which they are served.
    pub due: Vec<WatchId>,
    /// The errors of watches that have ended.
    pub failures: Vec<(u32, WatchEvent)>,
    /// Since when it has had events and has not taken any.
    pub blocked_since: Option<MonotonicUs>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for the scopes. Nothing about objects is sent.
    Synchronising,
    Snapshot,
    /// Waiting for the changes since the client's token.
    Resuming,
    Following,
}

#[derive(Debug)]
pub(super) struct Watch {
    pub connection: ConnectionId,
    pub view: ClientView,
    pub phase: Phase,
    /// Whether the objects of its snapshot must be read first, if that was long ago.
    pub is_verifying: bool,
    /// The scope of the object that defines the area: its centre, or its geofence.
    pub centre_scope: Option<ScopeId>,
    pub geofence: Option<Geofence>,
    /// Whether the area may move, and the tiles that cover it.
    pub is_mobile: bool,
    pub tiles: Option<Tiles>,
    /// Whether it is in its connection's `due`.
    pub is_due: bool,
    /// Whether all objects must be compared, not only the changed ones.
    pub needs_scan: bool,
    /// The objects to compare at the next tick.
    pub deferred: Vec<Slot>,
    /// Whether the next event is a gap.
    pub has_gap: bool,
    /// What the client was last told is missing, and whether that may be outdated.
    pub missing: Vec<String>,
    pub needs_status: bool,
    /// The token of the next bookmark.
    pub token: ResumeToken,
    pub needs_bookmark: bool,
    pub bookmarked_at: MonotonicUs,
    pub has_events: bool,
    /// The warning about the area at the last bookmark.
    pub warning: Option<String>,
    pub resumption: Option<Resumption>,
}

impl Watch {
    /// Returns all its scopes.
    pub fn scopes(&self) -> impl Iterator<Item = ScopeId> {
        self.view.scopes.iter().copied().chain(self.centre_scope)
    }

    /// Returns a token with which the watch continues after a gap.
    pub fn blank_token(&self) -> ResumeToken {
        ResumeToken { fingerprint: self.token.fingerprint, point: None }
    }
}

fn invalid(field: &'static str, reason: impl Into<String>) -> WatchError {
    WatchError::Invalid { field, reason: reason.into() }
}

impl Watcher {
    /// Executes a client's request for its watch `number`. The effects follow with the next step.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the request is invalid or a limit is reached.
    pub fn command(
        &mut self,
        now: Now,
        (connection, number): (ConnectionId, u32),
        command: WatchCommand,
    ) -> Result<(), WatchError> {
        let known =
            self.connections.get(&connection).and_then(|it| it.watches.get(&number)).copied();
        match (command, known) {
            _ if self.is_stopped => Err(WatchError::Stopping),
            (WatchCommand::Start(spec), None) => {
                self.start(now.monotonic, (connection, number), *spec)
            }
            (WatchCommand::Start(_), Some(_)) => Err(invalid(
                "watch",
                format!(
                    "is {number}, which is in use; choose another number, or cancel that watch"
                ),
            )),
            (WatchCommand::Update(selector), Some(id)) => self.update(now.monotonic, id, selector),
            (WatchCommand::Cancel, Some(id)) => {
                self.end_watch(now.monotonic, id);
                Ok(())
            }
            (_, None) => {
                Err(invalid("watch", format!("is {number}, but no such watch is running")))
            }
        }
    }

    fn start(
        &mut self,
        now: MonotonicUs,
        (connection, number): (ConnectionId, u32),
        spec: WatchSpec,
    ) -> Result<(), WatchError> {
        let mut spec = spec.in_geometry(self.topology.world.geometry)?;
        spec.check()?;
        let (fingerprint, resume) = (spec.fingerprint(true), spec.resume.take());
        if resume
            .as_ref()
            .is_some_and(|it| ![fingerprint, spec.fingerprint(false)].contains(&it.fingerprint))
        {
            let reason =
                "belongs to a watch with another selector or filter; repeat those, or omit it";
            return Err(invalid("token", reason));
        }
        let (max, own) = (self.options.connection_watches_max, self.connections.get(&connection));
        if own.is_some_and(|own| own.watches.len() + own.failures.len() >= max) {
            return Err(WatchError::ConnectionFull { max });
        }
        if self.watches.len() + self.other_watches >= self.options.watches_max {
            return Err(WatchError::NodeFull { max: self.options.watches_max });
        }
        self.check_size(&spec)?;
        self.last_watch += 1;
        let id = self.last_watch;
        let is_mobile = matches!(spec.selector, Selector::Around { .. } | Selector::Geofence(_));
        let not_before = resume.as_ref().map(|_| self.out.last_ticket.issue()).unwrap_or_default();
        let mut watch = Watch {
            connection,
            view: ClientView::new(number, spec, not_before, self.options.tick_us),
            is_verifying: resume.is_some(),
            phase: Phase::Synchronising,
            centre_scope: None,
            geofence: None,
            is_mobile,
            tiles: None,
            is_due: false,
            needs_scan: true,
            deferred: Vec::new(),
            has_gap: false,
            missing: Vec::new(),
            needs_status: true,
            token: ResumeToken { fingerprint, point: None },
            needs_bookmark: false,
            bookmarked_at: now,
            has_events: false,
            warning: None,
            resumption: resume.map(Resumption::new),
        };
        if !is_mobile {
            let scopes = watch.view.spec.fixed_scopes();
            self.set_scopes(now, id, &mut watch, scopes);
        }
        self.follow_selector(now, id, &mut watch);
        self.watches.insert(id, Box::new(watch));
        self.connections.entry(connection).or_default().watches.insert(number, id);
        self.wake(id);
        Ok(())
    }

    fn update(
        &mut self,
        now: MonotonicUs,
        id: WatchId,
        selector: Selector,
    ) -> Result<(), WatchError> {
        let Some(old) = self.watches.get(&id).map(|watch| &watch.view.spec) else { return Ok(()) };
        let spec =
            WatchSpec { selector, ..old.clone() }.in_geometry(self.topology.world.geometry)?;
        if !old.is_spatial() || !spec.is_spatial() {
            return Err(invalid("area", "can replace only the area of a watch that has one"));
        }
        spec.check()?;
        self.check_size(&spec)?;
        let Some(mut watch) = self.watches.remove(&id) else { return Ok(()) };
        // The client's last token names the old area.
        let fingerprint = spec.fingerprint(false);
        watch.needs_bookmark |= watch.token.fingerprint != fingerprint;
        watch.token = ResumeToken { fingerprint, point: None };
        (watch.view.spec, watch.is_mobile, watch.needs_scan) = (spec, true, true);
        if watch.resumption.is_some() && watch.phase != Phase::Synchronising {
            self.restart_with_gap(&mut watch);
        }
        self.follow_selector(now, id, &mut watch);
        self.watches.insert(id, watch);
        self.wake(id);
        Ok(())
    }

    /// Subscribes to the centre of a new selector, and covers its area.
    fn follow_selector(&mut self, now: MonotonicUs, id: WatchId, watch: &mut Watch) {
        if let Some(scope) = watch.centre_scope.take() {
            self.release_scope(now, scope, id);
        }
        let selector = &watch.view.spec.selector;
        if let Selector::Around { id: object, .. } | Selector::Geofence(object) = selector {
            let scope = Scope { range: ScopeRange::Id(object.clone()), with_values: false };
            watch.centre_scope = Some(self.acquire_scope(scope, id));
        }
        watch.geofence = matches!(selector, Selector::Geofence(_)).then(Geofence::default);
        (watch.view.centre, watch.needs_status) = (None, true);
        self.follow_area(now, id, watch);
    }

    /// Moves a watch's circle to its centre, and its scopes to its area.
    pub(super) fn follow_area(&mut self, now: MonotonicUs, id: WatchId, watch: &mut Watch) {
        let (view, geometry) = (&mut watch.view, self.topology.world.geometry);
        let area = match &view.spec.selector {
            Selector::Around { radius, .. } => {
                let scope = watch.centre_scope.and_then(|scope| self.scopes.states.get(&scope));
                view.centre = scope.and_then(|scope| scope.objects.iter().next().copied());
                let centre = view.centre.and_then(|slot| self.objects.position(slot));
                let circle = centre.map(|centre| Shape::Circle(Circle { centre, radius: *radius }));
                circle.and_then(|circle| Area::with_geometry(geometry, circle).ok())
            }
            Selector::Area(area) => Some(area.clone()),
            Selector::Geofence(_) => return self.follow_geofence(id, watch),
            Selector::Ids(_) | Selector::All => return,
        };
        let tiles = area.as_ref().map(|it| Tiles::covering(geometry, view.spec.exit_bounds(it)));
        watch.needs_scan |= view.area != area;
        view.area = area;
        if watch.is_mobile && (tiles != watch.tiles || tiles.is_none() && !view.scopes.is_empty()) {
            watch.tiles = tiles;
            let rectangles = tiles.into_iter().flat_map(|tiles| tiles.rectangles(geometry));
            let scopes = rectangles.map(|it| view.spec.region(it)).collect();
            self.set_scopes(now, id, watch, scopes);
        }
    }

    pub(super) fn set_scopes(
        &mut self,
        now: MonotonicUs,
        id: WatchId,
        watch: &mut Watch,
        scopes: Vec<Scope>,
    ) {
        watch.view.scopes.iter().for_each(|scope| self.release_scope(now, *scope, id));
        let scopes: BTreeSet<_> = scopes.into_iter().map(|it| self.acquire_scope(it, id)).collect();
        if watch.view.spec.filter.is_some() {
            scopes.iter().for_each(|scope| self.filter_scope(*scope));
        }
        watch.view.scopes = scopes.into_iter().collect();
        (watch.needs_scan, watch.needs_status) = (true, true);
        // A new scope has no objects until it is synchronised, but the client's must stay in view.
        watch.view.tracked().for_each(|slot| self.attach(slot));
    }

    /// Tells the client to start again from a snapshot.
    pub(super) fn restart_with_gap(&mut self, watch: &mut Watch) {
        self.release_members(watch);
        watch.deferred.clear();
        (watch.phase, watch.has_gap, watch.resumption) = (Phase::Synchronising, true, None);
        watch.token = watch.blank_token();
        // The client drops the objects that the next snapshot lacks.
        watch.view.spec.with_snapshot = true;
        self.stats.gaps += 1;
    }

    fn release_members(&mut self, watch: &mut Watch) {
        for slot in watch.view.clear() {
            let Some(object) = self.objects.get_mut(slot) else { continue };
            object.watches -= 1;
            self.memberships -= 1;
            if object.scopes.is_empty() {
                self.objects.mark_changed(slot);
            }
        }
    }

    /// Has a watch examined at the next tick.
    pub(super) fn wake(&mut self, id: WatchId) {
        let Some(watch) = self.watches.get_mut(&id).filter(|watch| !watch.is_due) else { return };
        watch.is_due = true;
        self.connections.entry(watch.connection).or_default().due.push(id);
        self.due_connections.insert(watch.connection);
    }

    /// Wakes those watches of a scope that wait for its synchronisation.
    pub(super) fn wake_watches_of(&mut self, scope: ScopeId) {
        let watches = self.scopes.states.get(&scope).into_iter().flat_map(|state| &state.watches);
        let is_waiting = |id: &WatchId| {
            self.watches.get(id).is_some_and(|it| {
                it.phase != Phase::Following || it.needs_status || it.geofence.is_some()
            })
        };
        let waiting: Vec<_> = watches.copied().filter(is_waiting).collect();
        waiting.into_iter().for_each(|id| self.wake(id));
    }

    pub(super) fn end_watch(&mut self, now: MonotonicUs, id: WatchId) -> Option<Box<Watch>> {
        let mut watch = self.watches.remove(&id)?;
        self.release_watch(now, id, &mut watch);
        Some(watch)
    }

    /// Releases what a watch holds. It must not be in `watches`.
    pub(super) fn release_watch(&mut self, now: MonotonicUs, id: WatchId, watch: &mut Watch) {
        self.release_members(watch);
        watch.scopes().for_each(|scope| self.release_scope(now, scope, id));
        self.stats.degraded -= u64::from(!watch.missing.is_empty());
        if let Some(connection) = self.connections.get_mut(&watch.connection) {
            connection.watches.remove(&watch.view.number);
            if watch.is_due {
                connection.due.retain(|other| *other != id);
            }
        }
    }

    pub(super) fn fail_watch(&mut self, now: MonotonicUs, id: WatchId, error: WatchError) {
        let Some(watch) = self.end_watch(now, id) else { return };
        let connection = self.connections.entry(watch.connection).or_default();
        connection.failures.push((watch.view.number, WatchEvent::Failed(error)));
        self.due_connections.insert(watch.connection);
    }

    /// Ends a connection's watches, and with a `reason` its stream.
    pub(super) fn close(
        &mut self,
        now: MonotonicUs,
        connection: ConnectionId,
        reason: Option<WatchError>,
    ) {
        let Some(closed) = self.connections.remove(&connection) else { return };
        self.due_connections.remove(&connection);
        closed.watches.into_values().for_each(|id| drop(self.end_watch(now, id)));
        self.out.effects.extend(reason.map(|reason| WatcherEffect::Close { connection, reason }));
    }
}
