//! Convergence check: the state that the network must reach once faults stop.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    group::{log_state::LogState, table::GroupTable, view::RoleState},
    membership::voter_count,
};

use super::{S, Sim};

impl Sim {
    /// Returns the first deviation from the converged state, if any.
    pub fn divergence(&self) -> Option<String> {
        let mut groups: BTreeMap<String, Vec<(usize, LogState, RoleState)>> = BTreeMap::new();
        for (n, node) in self.nodes.iter().enumerate() {
            let Some(process) = &node.process else { return Some(format!("n{n} does not run")) };
            let state = process.membership.state();
            if !(state.leads() || state == RoleState::Peer) {
                return Some(format!("n{n} is {state:?} ({:?})", node.hard_state));
            }
            let Some(raft) = process.raft.as_ref() else {
                return Some(format!("the log of n{n} is held back"));
            };
            let log = raft.state(self.now);
            groups.entry(raft.disk.group.clone()).or_default().push((n, log, state));
        }
        for (name, members) in &groups {
            if let Some(problem) = self.group_divergence(members) {
                return Some(format!("{name}: {problem}"));
            }
        }
        self.pending_merge(&groups)
    }

    /// Returns the number of groups.
    pub fn group_count(&self) -> usize {
        let groups = self.nodes.iter().filter_map(|node| node.process.as_ref()?.raft.as_ref());
        groups.map(|raft| &raft.disk.group).collect::<BTreeSet<_>>().len()
    }

    /// Returns the group that a node is a member of.
    pub fn group_of(&self, n: usize) -> Option<String> {
        let process = self.nodes[n].process.as_ref()?;
        let state = process.membership.state();
        let is_member = state.leads() || state == RoleState::Peer;
        is_member.then(|| process.raft.as_ref().map(|raft| raft.disk.group.clone())).flatten()
    }

    fn group_divergence(&self, members: &[(usize, LogState, RoleState)]) -> Option<String> {
        let (_, log, _) = &members[0];
        let table = log.table.as_ref()?;
        let leaders: Vec<_> = members.iter().filter(|(.., state)| state.leads()).collect();
        let [(leader, leader_log, _)] = leaders[..] else {
            return Some(format!("{} super-peers", leaders.len()));
        };
        let nodes: BTreeSet<_> = members.iter().map(|(n, ..)| self.nodes[*n].id).collect();
        for (n, log, _) in members {
            if log.table.as_ref() != Some(table) {
                return Some(format!("n{n} has another table"));
            }
            if log.leader != Some(self.nodes[*leader].id) {
                return Some(format!("n{n} follows another super-peer"));
            }
            let node = &self.nodes[*n];
            let entry = table.entries.get(&node.id);
            if entry.is_none_or(|entry| entry.incarnation != node.hard_state.incarnation) {
                return Some(format!("n{n} is listed with another incarnation"));
            }
            if entry.is_none_or(|entry| entry.member.peer != node.address) {
                return Some(format!("n{n} has another address"));
            }
        }
        if table.configuration().is_joint() {
            return Some("a change is under way".into());
        }
        if table.configuration().members != nodes || table.entries.len() != nodes.len() {
            return Some(format!(
                "{} entries, {} running members",
                table.entries.len(),
                nodes.len()
            ));
        }
        if table.super_peer != self.nodes[*leader].id {
            return Some("the table names another super-peer".into());
        }
        let wanted = voter_count(table.count(), self.config.voters);
        let all: BTreeSet<_> = leader_log.voters.union(&leader_log.learners).copied().collect();
        if leader_log.voters.len() as u32 != wanted || all != nodes {
            return Some(format!(
                "{} voters among {} members",
                leader_log.voters.len(),
                nodes.len()
            ));
        }
        let has_dedicated = table.entries.values().any(|entry| entry.permanent);
        if has_dedicated && !self.nodes[*leader].permanent {
            return Some("a provisional super-peer leads a permanent one".into());
        }
        None
    }

    /// Finds a provisional group that should have merged into a better one with enough capacity.
    fn pending_merge(
        &self,
        groups: &BTreeMap<String, Vec<(usize, LogState, RoleState)>>,
    ) -> Option<String> {
        let tables: Vec<_> =
            groups.values().filter_map(|members| members[0].1.table.as_ref()).collect();
        let is_permanent =
            |table: &GroupTable| table.entries.get(&table.super_peer).is_some_and(|s| s.permanent);
        for small in tables.iter().filter(|table| !is_permanent(table)) {
            for large in tables.iter().filter(|table| table.name != small.name) {
                let rank = |table: &GroupTable| {
                    (is_permanent(table), table.count(), std::cmp::Reverse(table.name.clone()))
                };
                let fits = small.count() <= large.capacity - large.count();
                if fits && rank(large) > rank(small) {
                    return Some(format!("{} would fit into {}", small.name, large.name));
                }
            }
        }
        None
    }

    /// Runs until convergence and returns the time taken; panics after `limit_us`.
    pub fn run_until_converged(&mut self, limit_us: u64) -> u64 {
        let from = self.now;
        loop {
            let problem = self.divergence();
            match problem {
                None => return self.now - from,
                Some(problem) if self.now > from + limit_us => panic!("not converged: {problem}"),
                Some(_) => {
                    self.restart_nodes_that_left();
                    self.restart_fenced();
                    self.run_until(self.now + S / 2);
                }
            }
        }
    }
}
