//! When a node may found a group: not beside one that lives, that it can reach, and that has a place for it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    group::{
        advert::{ADVERTS_MAX, GroupAdvert},
        log_state::LogState,
        table::GroupTable,
        view::RoleState,
    },
    model::time::MonotonicUs,
    world::Position,
};

use super::{Sim, pair};

const HERE: Position = Position { x: 0.0, y: 0.0 };

/// A group as its members have it now.
struct LiveGroup {
    table: Arc<GroupTable>,
    log: LogState,
    /// The members that run, and hold their places.
    members: Vec<usize>,
}

impl Sim {
    /// Fails when a node founds a group although it could go to another one: that one has been there, and the majority of its
    /// voters have reached each other, for twice as long as a node looks for a group; and this node could reach them for as
    /// long, or since it was started.
    pub fn check_founding(&self, n: usize) {
        let is_banned = self.now < self.nodes[n].banned_until;
        if self.loss > 0.0 || !self.config.has_sources || is_banned {
            return;
        }
        for (name, group) in self.live_groups() {
            assert!(
                !self.could_join(n, &name, &group),
                "n{n} founds a group beside {name}, which has a place for it"
            );
        }
    }

    /// Takes note of the state of a group, which any member may apply late.
    pub fn record_free_slots(&mut self, table: &GroupTable) {
        let slots = self.free_slots.entry(table.name.clone()).or_default();
        if slots.0 < table.epoch() {
            let has_free_slot = table.count() < table.capacity;
            *slots = (table.epoch(), has_free_slot.then(|| slots.1.unwrap_or(self.now)));
        }
    }

    fn could_join(&self, n: usize, name: &str, group: &LiveGroup) -> bool {
        let LiveGroup { table, log, members } = group;
        let long = 2 * self.config.discovery_window_us;
        let is_long = |since: Option<&u64>| since.is_some_and(|since| self.now - since > long);
        let connected =
            |a: usize, b: usize| a == b || is_long(self.connected_since.get(&pair(a, b)));
        let reaches = |m: usize| {
            let since = self.connected_since.get(&pair(n, m));
            is_long(since) || since.is_some_and(|since| *since <= self.nodes[n].up_since)
        };
        let votes = |m: &&usize| log.voters.contains(&self.nodes[**m].id);
        let together = members.iter().filter(votes).filter(|m| {
            reaches(**m) && members.iter().filter(votes).all(|other| connected(**m, *other))
        });
        let leader = log.leader.and_then(|leader| self.index_of(leader));
        let leader = leader.filter(|leader| members.contains(leader));
        let advert = leader.map(|l| self.nodes[l].process.as_ref().and_then(|p| p.advert.as_ref()));
        let is_joinable = match advert {
            // It leaves, or its group is about to go elsewhere.
            Some(None) => false,
            // Of two dedicated super-peers each has a group of its own.
            Some(Some(advert)) => !(advert.permanent && self.nodes[n].permanent),
            // The one that led it last may be about to lead it again. Or it is lost, and a member has named it to this node before that.
            None => {
                let has_dedicated = self.has_dedicated(table, members) || self.was_refused(n, name);
                !(self.nodes[n].permanent && has_dedicated)
            }
        };
        // What was last said of a group that elects may be out of date.
        let known = (0..self.nodes.len()).filter(|m| *m == n || self.can_talk(n, *m));
        let known = known.filter_map(|m| self.nodes[m].process.as_ref()).flat_map(|process| {
            process.directory.known(MonotonicUs(self.now), HERE, |_| false, ADVERTS_MAX)
        });
        let is_full = |advert: GroupAdvert| advert.group == name && advert.free_slots() == 0;
        is_joinable
            && !known.into_iter().any(is_full)
            && is_long(self.free_slots.get(name).and_then(|(_, since)| since.as_ref()))
            && !table.entries.contains_key(&self.nodes[n].id)
            && 2 * together.count() > log.voters.len()
    }

    /// Tells whether the last group that did not take a node in is this one.
    fn was_refused(&self, n: usize, name: &str) -> bool {
        let refused = self.nodes[n].process.as_ref().and_then(|p| p.membership.refused());
        refused.is_some_and(|why| why.split(' ').next() == Some(name))
    }

    fn has_dedicated(&self, table: &GroupTable, members: &[usize]) -> bool {
        let is_permanent =
            table.entries.get(&table.super_peer).is_some_and(|entry| entry.permanent);
        is_permanent && self.index_of(table.super_peer).is_some_and(|n| members.contains(&n))
    }

    fn live_groups(&self) -> BTreeMap<String, LiveGroup> {
        let mut groups = BTreeMap::<String, LiveGroup>::new();
        for (m, node) in self.nodes.iter().enumerate() {
            let Some(process) = node.process.as_ref().filter(|_| !self.is_paused(m)) else {
                continue;
            };
            let state = process.membership.state();
            let is_member = state.leads() || matches!(state, RoleState::Peer | RoleState::Electing);
            let Some(log) = process.raft.as_ref().map(|raft| raft.state(self.now)) else {
                continue;
            };
            let Some(table) = log.table.clone().filter(|_| is_member) else { continue };
            let is_newer =
                |held: &LiveGroup| (held.log.term, held.log.applied) < (log.term, log.applied);
            let live = groups.entry(table.name.clone()).or_insert_with(|| LiveGroup {
                table: Arc::clone(&table),
                log: log.clone(),
                members: Vec::new(),
            });
            live.members.push(m);
            if is_newer(live) {
                (live.table, live.log) = (table, log);
            }
        }
        groups
    }
}
