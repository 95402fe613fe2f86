//! This node's incarnation, the group that it is bound to, and that group's log.

use std::sync::Arc;

use super::{MembershipFaults, MembershipHardState};
use crate::{
    group::{log_state::LogState, table::GroupTable},
    model::node_id::NodeId,
    salvage::{Departure, DepartureCause},
};

#[derive(Debug)]
pub(super) struct Binding {
    /// As last persisted, with the departures that the next group switch persists.
    hard_state: MembershipHardState,
    log: LogState,
    /// Whether a log may exist. It must be deleted before the node joins another group.
    has_log: bool,
}

impl Binding {
    pub fn new(hard_state: MembershipHardState) -> Self {
        Self { hard_state, log: LogState::default(), has_log: true }
    }

    pub fn hard_state(&self) -> &MembershipHardState {
        &self.hard_state
    }

    pub fn incarnation(&self) -> u64 {
        self.hard_state.incarnation
    }

    pub fn group(&self) -> Option<&String> {
        self.hard_state.group.as_ref()
    }

    pub fn is_for(&self, group: &str) -> bool {
        self.hard_state.group.as_deref() == Some(group)
    }

    pub fn group_and_incarnation(&self) -> Option<(String, u64)> {
        Some((self.hard_state.group.clone()?, self.hard_state.incarnation))
    }

    pub fn log(&self) -> &LogState {
        &self.log
    }

    pub fn has_log(&self) -> bool {
        self.has_log
    }

    /// Returns the table of the group that the current incarnation is bound to.
    pub fn table(&self) -> Option<&Arc<GroupTable>> {
        self.log.table.as_ref().filter(|table| self.is_for(&table.name))
    }

    /// Returns whether `table` is a live group that lists the current incarnation of this node, which is `node`.
    pub fn is_listed_in(&self, table: &GroupTable, node: NodeId) -> bool {
        self.is_for(&table.name)
            && table.entries.get(&node).is_some_and(|entry| entry.incarnation == self.incarnation())
            && table.dissolved.is_none()
    }

    /// Takes a new log state. Returns `false` for that of a group which this node has left.
    pub fn set_log(&mut self, log: LogState) -> bool {
        let is_own =
            log.table.as_ref().is_none_or(|table| self.has_log && self.is_for(&table.name));
        if is_own {
            self.log = log;
        }
        is_own
    }

    pub fn on_opening_log(&mut self) {
        debug_assert!(self.group().is_some(), "only a bound incarnation opens a log");
        self.has_log = true;
    }

    pub fn on_log_deleted(&mut self) {
        debug_assert!(self.group().is_none(), "a voter's log outlives its incarnation");
        self.has_log = false;
        self.log = LogState::default();
    }

    pub fn on_persisted(&mut self, next: MembershipHardState, faults: MembershipFaults) {
        debug_assert!(next.incarnation >= self.incarnation(), "the incarnation never falls");
        debug_assert!(
            self.group().is_none()
                || next.incarnation > self.incarnation()
                || faults.incarnation_is_reused,
            "an incarnation is bound to one group"
        );
        debug_assert!(next.group.is_none() || !self.has_log, "a new incarnation has no log");
        self.hard_state = next;
    }

    /// Records the end of the current membership. The first step of the group switch persists it.
    pub fn record_departure(&mut self, cause: DepartureCause) {
        let MembershipHardState { incarnation, departures, .. } = &mut self.hard_state;
        if departures.len() >= Departure::RETAINED_MAX {
            departures.remove(0);
        }
        departures.push(Departure { incarnation: *incarnation, cause });
    }
}
