//! Founding invariant: a node must not found a group while a live, reachable group has a slot for
//! it.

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

/// A group's newest state among its running members.
struct LiveGroup {
    table: Arc<GroupTable>,
    log: LogState,
    /// Running nodes that are still members.
    members: Vec<usize>,
}

impl Sim {
    /// Panics if node `n` founds a group although it could join one.
    ///
    /// A group is joinable if it has existed with a connected majority of voters for two discovery
    /// windows, and the node could reach them for as long or since it started.
    pub fn check_founding(&self, n: usize) {
        let is_banned = self.now < self.nodes[n].banned_until;
        if self.loss > 0.0 || !self.config.has_sources || is_banned {
            return;
        }
        for (name, group) in self.live_groups() {
            assert!(
                !self.could_join(n, &name, &group),
                "n{n} founds a group beside {name}, which has a slot for it"
            );
        }
    }

    /// Records since when a group has had a free slot. Members may apply a table late.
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
            // The leader is leaving, or its group is about to merge.
            Some(None) => false,
            // Two permanent super-peers lead separate groups.
            Some(Some(advert)) => !(advert.permanent && self.nodes[n].permanent),
            // The last leader may be re-elected, or a member may have named it to this node before
            // it failed.
            None => {
                let has_dedicated = self.has_dedicated(table, members) || self.was_refused(n, name);
                !(self.nodes[n].permanent && has_dedicated)
            }
        };
        // The last advert of an electing group may be stale.
        let known = (0..self.nodes.len()).filter(|m| *m == n || self.can_talk(n, *m));
        let known = known.filter_map(|m| self.nodes[m].process.as_ref()).flat_map(|process| {
            process.advert_cache.known(MonotonicUs(self.now), HERE, |_| false, ADVERTS_MAX)
        });
        // Nodes that search together plan a new group if they do not all fit.
        let others = self.nodes[n].seekers_found;
        let is_full = |it: GroupAdvert| it.group == name && it.free_slots() as usize <= others;
        is_joinable
            && table.capacity.saturating_sub(table.count()) as usize > others
            && !known.into_iter().any(is_full)
            && is_long(self.free_slots.get(name).and_then(|(_, since)| since.as_ref()))
            && !table.entries.contains_key(&self.nodes[n].id)
            && 2 * together.count() > log.voters.len()
    }

    /// Returns whether node `n`'s last failed join was to this group.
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
