//! Watches on a geofence. Such a watch follows the object's id, and loads its shape whenever the
//! version changes. The previous area applies until the load has ended.

use super::{Selector, WatchError, WatchId, Watcher, WatcherEffect, clients::Watch};
use crate::{
    model::{object::Version, time::MonotonicUs},
    state_machine::Ticket,
    world::Area,
};

/// The state of a watch's geofence.
#[derive(Debug, Default)]
pub(super) struct Geofence {
    /// The object's version when the last load started, `Some(None)` if it was absent or unknown.
    /// `None` if a load is needed in any case.
    seen: Option<Option<Version>>,
    /// The load in flight.
    loading: Option<Ticket>,
    /// Whether the last load has failed.
    pub is_unreadable: bool,
    is_loaded: bool,
}

impl Geofence {
    /// Returns whether the snapshot must wait for the shape.
    pub fn is_pending(&self) -> bool {
        !self.is_loaded && !self.is_unreadable
    }
}

impl Watcher {
    /// Loads the shape if the object has changed. The first load follows the subscription to the
    /// object, so that no change is missed (watch rule 3).
    pub(super) fn follow_geofence(&mut self, id: WatchId, watch: &mut Watch) {
        let scope = watch.centre_scope.and_then(|scope| self.scopes.states.get(&scope));
        let (Some(scope), Some(geofence), Selector::Geofence(object)) =
            (scope, &mut watch.geofence, &watch.view.spec.selector)
        else {
            return;
        };
        let followed = scope.objects.iter().find_map(|slot| self.objects.get(*slot));
        let version = followed.and_then(|it| it.shown.as_ref()).map(|shown| shown.version);
        if scope.is_synchronised() && geofence.loading.is_none() && geofence.seen != Some(version) {
            let object = object.clone();
            let ticket =
                self.out.start(|ticket| WatcherEffect::LoadGeofence { ticket, id: object });
            (geofence.seen, geofence.loading) = (Some(version), Some(ticket));
            self.geofence_loads.insert(ticket, id);
        }
    }

    pub(super) fn on_geofence_loaded(
        &mut self,
        now: MonotonicUs,
        ticket: Ticket,
        loaded: Option<Result<Area, String>>,
    ) {
        let Some(id) = self.geofence_loads.remove(&ticket) else { return };
        let watch = self.watches.get_mut(&id);
        let geofence = watch.and_then(|watch| watch.geofence.as_mut());
        let Some(geofence) = geofence.filter(|it| it.loading == Some(ticket)) else { return };
        (geofence.loading, geofence.is_unreadable) = (None, loaded.is_none());
        geofence.is_loaded |= loaded.is_some();
        let invalid = |cause| WatchError::Invalid {
            field: "geofence",
            reason: format!("is unusable: {cause}"),
        };
        let checked = loaded.map(|loaded| {
            loaded.map_err(invalid).and_then(|area| self.check_vertices(&area).map(|()| area))
        });
        match checked.transpose() {
            Ok(area) => self.set_geofence(now, id, area),
            Err(error) => self.fail_watch(now, id, error),
        }
    }

    fn set_geofence(&mut self, now: MonotonicUs, id: WatchId, area: Option<Area>) {
        let Some(mut watch) = self.watches.remove(&id) else { return };
        if let Some(area) = area {
            let scopes = watch.view.spec.regions(&area);
            (watch.view.area, watch.tiles) = (Some(area), None);
            self.set_scopes(now, id, &mut watch, scopes);
        }
        watch.needs_status = true;
        self.watches.insert(id, watch);
        self.wake(id);
    }

    /// Repeats the loads that have failed.
    pub(super) fn retry_geofences(&mut self) {
        let mut due = Vec::new();
        for (id, watch) in &mut self.watches {
            let has_failed = |it: &&mut Geofence| it.is_unreadable && it.loading.is_none();
            if let Some(geofence) = watch.geofence.as_mut().filter(has_failed) {
                geofence.seen = None;
                due.push(*id);
            }
        }
        due.into_iter().for_each(|id| self.wake(id));
    }
}
