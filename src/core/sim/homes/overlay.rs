//! Model of the overlay: a few nodes that store each object's newest published copy, and that
//! outlive every group.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::{HOUR, S, World, WorldEvent, clients::PendingRequest, events::SimEvent, objects};
use crate::{
    home::{
        HomeEpoch,
        event::HomeEvent,
        group_message::ObjectOp,
        holder::{RECORD_TTL_MS, is_retained},
        holder_message::{HomeClaim, PublishedObject, PublishedValue},
    },
    model::{
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::Value,
};

pub const HOLDERS: usize = 2;

/// A node's copies, each with the time at which it arrived.
pub type Holder = BTreeMap<ObjectId, (PublishedObject, u64)>;

impl World {
    pub fn publish_soon(&mut self, group: usize, id: &ObjectId) {
        let (at, id) = (self.now + self.rng.random_range(S / 100..5 * S), id.clone());
        self.schedule(at, SimEvent::World(WorldEvent::Publish { group, id, is_regular: false }));
    }

    pub fn publish(&mut self, n: usize, id: &ObjectId, is_regular: bool) {
        if is_regular {
            // Republish after a third of the record's time to live.
            let (at, id) = (self.now + 8 * HOUR, id.clone());
            self.schedule(at, SimEvent::World(WorldEvent::Publish { group: n, id, is_regular }));
        }
        let group = &self.groups[n];
        let Some(register) = group.registers.get(id).filter(|register| register.is_home()) else {
            return;
        };
        if group.is_gone || !group.is_federated {
            return;
        }
        if !group.is_up(self.now) {
            let (at, id) = (group.sleeps_until, id.clone());
            let later = WorldEvent::Publish { group: n, id, is_regular: false };
            return self.schedule(at, SimEvent::World(later));
        }
        let record = self.record_of(n, id, register.ownership(group.floor).epoch, &register.value);
        for holder in 0..HOLDERS {
            // In some runs the first holder misses most copies, so that the holders differ.
            let is_lagging = holder == 0 && self.seed % 3 == 1 && !self.is_healed;
            if !self.rng.random_bool(if is_lagging { 0.7 } else { self.loss() }) {
                let (at, record) = (self.now + self.delay(), record.clone());
                self.schedule(at, SimEvent::World(WorldEvent::StoreCopy(holder, record)));
            }
        }
    }

    pub fn record_of(
        &self,
        n: usize,
        id: &ObjectId,
        epoch: HomeEpoch,
        value: &Value,
    ) -> PublishedObject {
        let copy = value.object().cloned().map_or(PublishedValue::Tombstone, PublishedValue::Whole);
        let claim = HomeClaim { epoch, group: self.groups[n].name.clone() };
        let version = value.version().unwrap_or_default();
        PublishedObject {
            tracking: Default::default(),
            id: id.clone(),
            claim,
            version,
            copy,
            at: self.wall(n),
        }
    }

    /// Stores a copy if it is newer, and tells its home of another one that takes precedence.
    pub fn store_copy(&mut self, n: usize, record: PublishedObject) {
        let id = record.id.clone();
        let held = self.holders[n].get(&id).map(|(held, _)| held.clone());
        let is_rival =
            |it: &HomeClaim| it.group != record.claim.group && it.epoch >= record.claim.epoch;
        if let Some(home) = held.as_ref().map(|held| held.claim.clone()).filter(is_rival) {
            let to = self.address(self.index_of(&record.claim.group), 0);
            let event = HomeEvent::RivalHome { id: id.clone(), home };
            self.deliver(to.group, to.group, SimEvent::Coordinator { to, event });
        }
        let recency = |it: &PublishedObject| (it.claim.clone(), it.version, it.at);
        if held.is_none_or(|held| recency(&held) < recency(&record)) {
            if record.copy == PublishedValue::Tombstone {
                self.oracle.deletion_is_published(&id, record.version);
            }
            self.holders[n].insert(id, (record, self.now));
        }
    }

    /// Drops what the highest liveness watermark of any table allows (home rule 16).
    pub fn expire_copies(&mut self) {
        let now = self.holder_wall();
        let members = self.groups.iter().flat_map(|group| &group.members);
        let tables = members.filter_map(|member| member.table.as_ref());
        let watermark = tables.filter_map(|it| it.table.header.liveness_watermark).max();
        let aging_time = watermark.map_or(now, |watermark| watermark.min(now));
        let by_clock = self.bugs.tombstones_expire_by_clock;
        for holder in &mut self.holders {
            holder.retain(|_, (copy, _)| {
                let is_early = by_clock && copy.copy == PublishedValue::Tombstone;
                is_retained(if is_early { now } else { aging_time }, copy.at)
            });
        }
    }

    pub fn copies(&self, id: &ObjectId) -> impl Iterator<Item = &(PublishedObject, u64)> {
        self.holders.iter().filter_map(move |holder| holder.get(id))
    }

    /// Returns the newest copy that every read since `before` must have seen.
    pub fn certain_copy(
        &self,
        id: &ObjectId,
        lost: UnixMs,
        before: u64,
    ) -> Option<(HomeEpoch, Version)> {
        let valid = self
            .copies(id)
            .filter(|(it, since)| it.at.0 + RECORD_TTL_MS >= lost.0 && *since < before);
        valid.map(|(copy, _)| (copy.claim.epoch, copy.version)).max()
    }

    pub fn is_published(&self, id: &ObjectId, epoch: HomeEpoch, value: &Value) -> bool {
        self.copies(id)
            .any(|(it, _)| (it.claim.epoch, Some(it.version)) >= (epoch, value.version()))
    }

    /// Returns the live objects whose newest copy comes from a lost group.
    pub fn orphans(&self) -> Vec<ObjectId> {
        let is_orphan = |id: &ObjectId| {
            let newest =
                self.copies(id).map(|(copy, _)| copy).max_by_key(|it| (&it.claim, it.version));
            let home = newest.filter(|it| it.copy != PublishedValue::Tombstone).map(|it| &it.claim);
            home.is_some_and(|home| self.groups[self.index_of(&home.group)].declared_lost.is_some())
        };
        objects().into_iter().filter(is_orphan).collect()
    }

    /// Triggers adoptions by safe reads.
    pub fn scan_orphans(&mut self) {
        if self.bugs.leaves_orphans {
            return;
        }
        let orphans = self.orphans();
        for id in &orphans {
            if let Some(group) = self.draw_group().filter(|n| self.groups[*n].is_federated) {
                self.begin(group, id.clone(), ObjectOp::Read, PendingRequest::Transfer);
            }
        }
        let delay = if self.plan.is_long && !self.is_healed { HOUR } else { 60 * S };
        if !orphans.is_empty() {
            self.schedule(self.now + delay, SimEvent::World(WorldEvent::ScanOrphans));
        }
    }
}
