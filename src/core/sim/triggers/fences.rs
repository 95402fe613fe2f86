//! Each node's follower, with a model of its watch and of its reads.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::{FENCES, SimEvent, World, oracle::FenceState};
use crate::{
    model::object::ObjectId,
    sim::kernel::MS,
    state_machine::{NoResponse, StateMachine as _},
    trigger::{
        DispatcherEvent, FenceChange, FenceRead, FenceRecord, FenceSet, Follower, FollowerEffect,
        FollowerEvent,
    },
    world::Geometry,
};

#[derive(Default)]
pub struct Watch {
    /// What it has reported; `None` before its snapshot.
    shown: Option<BTreeMap<ObjectId, FenceState>>,
    is_degraded: bool,
}

impl World {
    fn fence_set(&mut self, n: usize) -> &mut FenceSet {
        self.process(n).catalog.fences_mut(FENCES).unwrap()
    }

    pub(super) fn start_follower(&mut self, n: usize) {
        let follower = Follower::with_faults(self.bugs);
        let process = self.process(n);
        if process.follower.is_none() && process.catalog.fences(FENCES).is_some() {
            process.follower = Some(follower);
            self.post(100 * MS, n, SimEvent::Loaded);
        }
    }

    pub(super) fn load_fences(&mut self, n: usize) {
        for record in self.nodes[n].fences.clone().values() {
            self.fence_set(n).insert(record.parse(Geometry::Plane));
        }
        self.step_follower(n, FollowerEvent::Started { is_complete: self.nodes[n].has_all_fences });
    }

    fn reaches_fences(&self, n: usize) -> bool {
        self.now >= self.nodes[n].lacks_fences_until
    }

    /// Lets a node's watch report what has changed, or that it cannot.
    pub(super) fn follow(&mut self, n: usize) {
        let Some(mut watch) = self.process(n).watch.take() else { return };
        let (is_reachable, mut changes) = (self.reaches_fences(n), Vec::new());
        if is_reachable && self.is_faulty && self.rng.random_bool(0.03) {
            return self.step_follower(n, FollowerEvent::WatchEnded);
        }
        if is_reachable && watch.shown.is_some() && self.rng.random_bool(0.1) {
            watch.shown = None;
            changes.push(FenceChange::Gap);
        }
        let is_snapshot = watch.shown.is_none();
        let shown = watch.shown.get_or_insert_default();
        for (id, state) in self.fences.iter().filter(|_| is_reachable) {
            let before = shown.insert(id.clone(), *state);
            changes.extend(match state.to_record(id) {
                _ if before == Some(*state) => None,
                None => before.and_then(|it| it.area).map(|_| FenceChange::Removed(id.clone())),
                Some(_) if self.rng.random_bool(0.1) => {
                    Some(FenceChange::Large(id.clone(), state.version))
                }
                Some(record) => Some(FenceChange::Put(record)),
            });
        }
        if std::mem::replace(&mut watch.is_degraded, !is_reachable) == is_reachable {
            changes.push(FenceChange::Missing(Vec::from_iter(
                (!is_reachable).then(|| "home".to_owned()),
            )));
        }
        changes.extend(is_snapshot.then_some(FenceChange::SnapshotEnd));
        if !is_reachable {
            self.excuse_stored_fences(n);
            self.post(600 * MS, n, SimEvent::Follow);
        }
        self.process(n).watch = Some(watch);
        if !changes.is_empty() {
            self.step_follower(n, FollowerEvent::Changes(changes));
        }
    }

    pub(super) fn read_fence(&mut self, n: usize, id: ObjectId, snapshot: u64) {
        let result =
            self.reaches_fences(n).then(|| self.fences[&id].to_record(&id)).ok_or(NoResponse);
        let read = FollowerEvent::Reads(vec![FenceRead { id, snapshot, result }]);
        self.post(50 * MS, n, SimEvent::Follower(read));
    }

    pub(super) fn step_follower(&mut self, n: usize, event: FollowerEvent) {
        self.trace(n, || format!("follows {event:?}"));
        let now = self.time();
        let process = self.process(n);
        let Some(follower) = &mut process.follower else { return };
        for effect in follower.step(now, event, process.catalog.fences(FENCES).unwrap()) {
            match effect {
                FollowerEffect::Watch => {
                    self.process(n).watch = Some(Watch::default());
                    self.post(400 * MS, n, SimEvent::Follow);
                }
                FollowerEffect::Read { id, snapshot } => {
                    self.post(50 * MS, n, SimEvent::Read { id, snapshot })
                }
                FollowerEffect::Apply(changes) => self.apply_fences(n, changes),
                FollowerEffect::Finish => {
                    self.trace(n, || "has loaded the fences".into());
                    self.nodes[n].has_all_fences = true;
                    let fences = self.fence_set(n);
                    fences.finish_loading(fences.index(Geometry::Plane));
                    self.step_dispatcher(n, DispatcherEvent::Rules(vec![self.rule.clone()]));
                }
                FollowerEffect::Missing(missing) => self.fence_set(n).missing = missing,
            }
        }
        self.plan_tick(n);
    }

    fn apply_fences(&mut self, n: usize, changes: BTreeMap<ObjectId, Option<FenceRecord>>) {
        let mut changed = Vec::new();
        for (id, record) in changes {
            changed.extend(match &record {
                Some(record) => self.fence_set(n).insert(record.parse(Geometry::Plane)),
                None => self.fence_set(n).remove(&id),
            });
            self.nodes[n].fences.remove(&id);
            self.nodes[n].fences.extend(record.map(|record| (id, record)));
        }
        self.step_dispatcher(n, DispatcherEvent::Fences(FENCES.into(), changed));
    }
}
