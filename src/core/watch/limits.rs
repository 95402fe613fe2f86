//! Keeps the node's watches within `limits.watchGroups` and `limits.watchObjects`.

use std::collections::BTreeMap;

use super::{Selector, WatchError, WatchSpec, Watcher, clients::Watch};
use crate::{state_machine::Now, world::Area};

/// Maximum number of vertices of all large areas that a node's watches have.
const VERTICES_MAX: usize = 2_000_000;
/// The number of objects in single watches that need as much memory as one followed object.
const MEMBERSHIPS_PER_OBJECT: usize = 16;

impl Watcher {
    /// Checks that there is capacity for a watch's scopes. Lists of ids may fill a quarter of
    /// `limits.watchObjects`, so that they do not displace the objects of other watches.
    pub(super) fn check_size(&self, spec: &WatchSpec) -> Result<(), WatchError> {
        if let Selector::Area(area) = &spec.selector {
            self.check_vertices(area)?;
        }
        let scopes = spec.fixed_scopes();
        let (groups, max) = (self.topology.count_groups(&scopes), self.options.groups_max);
        if groups > max {
            return Err(WatchError::TooManyGroups { groups, max });
        }
        let max = self.options.objects_max;
        if scopes.len() > 1 && self.scopes.states.len() + scopes.len() > max / 4 {
            return Err(WatchError::TooManyObjects { max });
        }
        Ok(())
    }

    /// Checks that there is memory for one more area. The watches of one geofence share theirs.
    pub(super) fn check_vertices(&self, area: &Area) -> Result<(), WatchError> {
        let Some(new) = area.large_polygons() else { return Ok(()) };
        let areas = self.watches.values().filter_map(|it| it.view.area.as_ref()?.large_polygons());
        let distinct: BTreeMap<_, _> = areas.chain([new]).collect();
        match distinct.values().sum::<usize>() > VERTICES_MAX {
            true => Err(WatchError::TooManyVertices { max: VERTICES_MAX }),
            false => Ok(()),
        }
    }

    fn is_over_limit(&self) -> bool {
        let memberships = self.memberships / MEMBERSHIPS_PER_OBJECT;
        self.objects.weight() + self.scopes.states.len() + memberships > self.options.objects_max
    }

    fn size_of(&self, watch: &Watch) -> usize {
        let states = watch.scopes().filter_map(|id| self.scopes.states.get(&id));
        states.map(|state| 1 + state.objects.len() + state.sync_reads + state.other_reads).sum()
    }

    /// Ends the largest watches until the node is within `limits.watchObjects`.
    pub(super) fn enforce_object_limit(&mut self, now: Now) {
        if !self.is_over_limit() {
            return;
        }
        let mut watches: Vec<_> =
            self.watches.iter().map(|(id, it)| (self.size_of(it), *id)).collect();
        watches.sort_unstable();
        // Unused scopes go first. Watches that overlap free little, so their number doubles.
        let mut count = 0;
        while self.is_over_limit() && (count == 0 || !watches.is_empty()) {
            let error = WatchError::TooManyObjects { max: self.options.objects_max };
            for (_, id) in watches.split_off(watches.len().saturating_sub(count)) {
                self.fail_watch(now.monotonic, id, error.clone());
            }
            self.drop_unused_scopes(now.monotonic, true);
            self.drop_unused_objects(now);
            count = (2 * count).max(1);
        }
    }

    fn drop_unused_objects(&mut self, now: Now) {
        for slot in self.objects.slots() {
            let Some(object) = self.objects.get_mut(slot) else { continue };
            let is_unused = object.watches == 0
                && object.scopes.iter().all(|scope| !self.scopes.states.contains_key(scope));
            if is_unused {
                object.live = None;
                self.refresh(now, slot, &mut Vec::new());
            }
        }
    }
}
