//! The super-peer's work for its group: whatever the table asks of it.
//!
//! The agent has no plan of its own. At each step it compares the table with its group's state, and
//! takes the next action: describe the group, raise the table floor, scan, or report completion.

use std::sync::Arc;

use super::{
    Purpose, RESPONSE_TIMEOUT_US, Step,
    event::NetworkEffect,
    joining::Joining,
    liveness::Liveness,
    message::{NetworkRequest, NetworkResponse, Peer},
    scan_job::{Goal, Lane, ScanJobs},
    takeover::TAKEOVER_TIMEOUT_US,
    upgrade::Upgrade,
};
use crate::{
    home::GroupName,
    model::{backoff, time::MonotonicUs},
    network::{
        FloorChange, TableVersion,
        command::NetworkCommand,
        table::{EntryState, GroupEntry, GroupInfo, NetworkTable},
    },
    state_machine::NoResponse,
};

/// Upper bound of the first retry delay. It doubles with each failure.
pub(super) const BACKOFF_US: u64 = 50_000;
/// Minimum interval between descriptions that differ only in addresses, site or size.
const DESCRIBE_INTERVAL_US: u64 = 1_000_000;
/// How long a drained group that its table does not list waits for the root to record its end.
pub(super) const END_TIMEOUT_US: u64 = 30_000_000;

#[derive(Debug, Default)]
pub(super) struct Agent {
    /// The group to which a command is in flight, and the table's version when it was sent.
    command: Option<(GroupName, TableVersion)>,
    failures: u32,
    command_at: MonotonicUs,
    describe_at: MonotonicUs,
    /// Whether this agent has asked to be listed.
    has_described: bool,
    /// Since when the group has been drained without an entry in its table.
    drained_since: Option<MonotonicUs>,
    /// The last floor that membership was asked for, and when to repeat that.
    requested_floor: Option<(TableVersion, MonotonicUs)>,
    /// The floor that a takeover has asked for.
    pub promise: Option<TableVersion>,
    /// The term that the group has promised without getting a table of it, and since when.
    unused_promise: Option<(u64, MonotonicUs)>,
    /// When to tell membership again that the group may dissolve.
    release_at: Option<MonotonicUs>,
    pub joining: Joining,
    pub scans: ScanJobs,
    pub upgrade: Upgrade,
    pub liveness: Liveness,
}

impl Step<'_> {
    pub(super) fn run_agent(&mut self) {
        if !self.is_leader() {
            if self.node.agent.take().is_some() {
                let is_agents = |it: &Purpose| matches!(it, Purpose::Command | Purpose::Scan(_));
                self.node.pending.retain(|_, purpose| !is_agents(purpose));
            }
            return;
        }
        let mut agent = self.node.agent.take().unwrap_or_default();
        self.act(&mut agent);
        self.node.agent = Some(agent);
    }

    fn act(&mut self, agent: &mut Agent) {
        let (facts, table) = (self.facts(), self.table());
        let entry = table.as_ref().and_then(|table| table.entry(self.own()));
        let seems_unlisted = facts.floor.is_none() && entry.is_none() && !agent.has_described;
        let has_ended = entry.is_some_and(|entry| entry.state == EntryState::Ended);
        // A former super-peer, or this one before a restart, may have asked the table's root to list it.
        let is_released = has_ended
            || facts.is_drained
                && seems_unlisted
                && (table.is_none() || self.is_end_overdue(agent));
        if is_released && agent.release_at.is_none_or(|at| self.is_due(at)) {
            agent.release_at = Some(self.repeat_at());
            self.out.push(NetworkEffect::Release);
        }
        if is_released || entry.is_some_and(|entry| !entry.is_live()) {
            return;
        }
        // Before its first description, a group looks for the groups that its data names.
        let is_new = facts.floor.is_none() && entry.is_none_or(|entry| entry.info.is_none());
        let goal = is_new.then_some(Goal::FormerGroups);
        let is_prepared = self.run_scan(agent, Lane::Former, goal) || !is_new;
        let Some(table) = &table else {
            return self.find_network(agent, is_prepared);
        };
        self.raise_floor(agent, table, entry);
        let report = entry.and_then(|entry| self.run_report(agent, table, entry));
        let is_counted = entry.is_some() || self.count_objects(agent, table);
        let upgrade = self.run_upgrade(agent, table);
        let watermark = self.run_liveness(agent, table);
        let handover = entry.and_then(|entry| self.run_handover(agent, entry));
        let cleanup =
            entry.filter(|entry| entry.state == EntryState::Active && !entry.is_draining());
        let cleanup = cleanup.map(|_| Goal::cleanup(table, self.own(), self.now.wall));
        self.run_scan(agent, Lane::Cleanup, cleanup);
        let meeting = self.meet_other_networks(agent, table);
        let is_free = |entry: &GroupEntry| {
            let lists_forces = entry.info.as_ref().is_none_or(|it| it.forced >= facts.info.forced);
            !entry.is_needed() && table.root() != self.own() && lists_forces
        };
        let end = (facts.is_drained && entry.is_none_or(is_free)).then_some(NetworkCommand::End);
        let command = (self.renewal(agent, table))
            .or(end)
            .or_else(|| self.description(agent, table, entry).filter(|_| is_prepared && is_counted))
            .or(handover)
            .or(report)
            .or(upgrade)
            .or(watermark);
        let command = command.map(|it| (table.root().clone(), it));
        // Another group has a meeting only if the root has left, and so takes no more commands.
        let next =
            if table.root() == self.own() { command.or(meeting) } else { meeting.or(command) };
        if let Some((to, command)) = next {
            self.send_command(agent, table, to, command);
        }
    }

    fn is_end_overdue(&mut self, agent: &mut Agent) -> bool {
        let since = *agent.drained_since.get_or_insert(self.now.monotonic);
        self.is_due(since.plus_us(END_TIMEOUT_US))
    }

    /// Finds out whether this unlisted group has objects. Returns whether it may ask to be listed.
    fn count_objects(&mut self, agent: &mut Agent, table: &NetworkTable) -> bool {
        // Without a floor the group cannot become a home, so what the scan finds is final.
        let can_tell = self.facts().floor.is_none();
        let is_done = self.run_scan(agent, Lane::Report, can_tell.then_some(Goal::Emptiness));
        agent.scans.is_empty &= can_tell;
        self.facts().wire_version >= table.header.wire_version && (is_done || !can_tell)
    }

    /// Returns whether the group durably acts on no table before `version`.
    fn has_floor(&self, version: TableVersion) -> bool {
        self.facts().floor.is_some_and(|floor| floor.includes(version))
    }

    /// Raises the table floor to what the table or a takeover requires (network rules 4, 6 and 8).
    fn raise_floor(&mut self, agent: &mut Agent, table: &NetworkTable, entry: Option<&GroupEntry>) {
        let required = entry.filter(|entry| entry.info.is_some()).and_then(|entry| {
            let fence = entry.handover.as_ref().and_then(|handover| handover.fenced_at);
            let fence = fence.filter(|_| !self.node.options.faults().source_keeps_serving);
            let import = match entry.state {
                EntryState::Importing { since } => Some(since),
                // It had nothing to import.
                _ => self.facts().floor.is_none().then(|| table.version()),
            };
            fence.max(import).max(table.header.rebuild.filter(|_| entry.must_report))
        });
        let promise = agent.promise.filter(|promise| promise.network == table.network());
        let wanted = required.max(promise).filter(|wanted| !self.has_floor(*wanted));
        // A new super-peer may still have the table of a network that its group has left.
        let Some(wanted) = wanted.filter(|_| self.fits(table)) else { return };
        if agent.requested_floor.is_none_or(|(floor, at)| floor != wanted || self.is_due(at)) {
            agent.requested_floor = Some((wanted, self.repeat_at()));
            let from = self.facts().floor.map(|floor| floor.network);
            self.out.push(NetworkEffect::RaiseFloor(FloorChange { from, to: wanted }));
        }
    }

    /// Sets the timer for repeating a request to membership, which may restart and forget it.
    fn repeat_at(&mut self) -> MonotonicUs {
        let at = self.now.monotonic.plus_us(self.node.options.backoff_max_us);
        self.is_due(at);
        at
    }

    /// Reports the group's objects to the directory, and waits for its members' adoptions. Returns the
    /// command once one of these is complete.
    fn run_report(
        &mut self,
        agent: &mut Agent,
        table: &NetworkTable,
        entry: &GroupEntry,
    ) -> Option<NetworkCommand> {
        let goal = match (table.header.rebuild.filter(|_| entry.must_report), entry.state) {
            (Some(generation), _) => Some((generation, Goal::Rebuild(generation))),
            (None, EntryState::Importing { since }) => Some((since, Goal::Import(since))),
            (None, _) => None,
        };
        let adoption =
            (goal.is_none() && entry.must_adopt).then(|| Goal::Adoption(table.lost_count()));
        let goal =
            goal.filter(|(floor, _)| self.has_floor(*floor)).map(|(_, goal)| goal).or(adoption);
        match (self.run_scan(agent, Lane::Report, goal.clone()), goal?) {
            (true, Goal::Rebuild(generation)) => Some(NetworkCommand::Reported { generation }),
            (true, Goal::Import(since)) => Some(NetworkCommand::Imported { since }),
            (true, Goal::Adoption(lost)) => Some(NetworkCommand::Adopted { lost }),
            _ => None,
        }
    }

    /// Copies the entries of a handover: ahead, and again after the fence. Returns the command that
    /// ends a stage.
    fn run_handover(&mut self, agent: &mut Agent, entry: &GroupEntry) -> Option<NetworkCommand> {
        let faults = self.node.options.faults();
        // After a forced change, the slots are rebuilt instead.
        let is_intact = entry.info.as_ref().is_some_and(|it| it.forced >= self.facts().info.forced);
        let handover = entry.handover.as_ref().filter(|handover| {
            let fence = handover.fenced_at.filter(|_| !faults.source_keeps_serving);
            is_intact && fence.is_none_or(|fence| self.has_floor(fence))
        });
        let is_skipped =
            faults.copy_before_fence && handover.is_some_and(|it| it.fenced_at.is_some());
        let goal = handover.cloned().map(Goal::Handover);
        let is_copied = is_skipped || self.run_scan(agent, Lane::Handover, goal);
        let handover = handover.filter(|_| is_copied)?;
        let generation = handover.generation;
        match handover.fenced_at {
            Some(_) => Some(NetworkCommand::HandedOver { generation }),
            // The floor cannot rise during a change of members, and requests would wait for it.
            None => self.facts().is_stable.then_some(NetworkCommand::Fence { generation }),
        }
    }

    /// Returns the command that lists the group or updates its entry, if one is due.
    fn description(
        &mut self,
        agent: &Agent,
        table: &NetworkTable,
        entry: Option<&GroupEntry>,
    ) -> Option<NetworkCommand> {
        let (facts, listed) = (self.facts(), entry.and_then(|entry| entry.info.as_ref()));
        let info = facts.info.to_listed(table);
        let essentials = |info: &GroupInfo| (info.is_draining, info.forced, info.is_full_sized());
        let is_urgent = listed.is_none_or(|listed| essentials(listed) != essentials(&facts.info));
        let is_newest = entry.is_none_or(|entry| !entry.is_later_than(&facts.info, facts.epoch));
        let is_due = is_newest
            && !listed.is_some_and(|listed| listed.is_close_to(&info, &facts.info.members))
            && (is_urgent || self.is_due(agent.describe_at));
        is_due.then(|| {
            let former = if listed.is_none() { self.former_groups(agent) } else { Vec::new() };
            let (epoch, is_empty) = (facts.epoch, agent.scans.is_empty);
            if entry.is_some() {
                NetworkCommand::Describe { info, epoch, former }
            } else {
                let version = facts.wire_version;
                NetworkCommand::EnlistAt { info, epoch, former, is_empty, version }
            }
        })
    }

    /// Returns the command that asks the root for a new term, if a takeover has stopped after this
    /// group's promise.
    fn renewal(&mut self, agent: &mut Agent, table: &NetworkTable) -> Option<NetworkCommand> {
        let floor = self.facts().floor.filter(|floor| floor.network == table.network());
        let term = floor.map(|floor| floor.term).filter(|term| *term > table.version().term);
        let since = agent.unused_promise.filter(|(known, _)| Some(*known) == term);
        agent.unused_promise = since.or(term.map(|term| (term, self.now.monotonic)));
        let (term, since) = agent.unused_promise?;
        self.is_due(since.plus_us(TAKEOVER_TIMEOUT_US)).then_some(NetworkCommand::Renew { term })
    }

    fn send_command(
        &mut self,
        agent: &mut Agent,
        table: &Arc<NetworkTable>,
        to: GroupName,
        command: NetworkCommand,
    ) {
        if agent.command.is_some() || !self.is_due(agent.command_at) {
            return;
        }
        let mut timeout_us = RESPONSE_TIMEOUT_US;
        match command {
            NetworkCommand::Describe { .. } | NetworkCommand::EnlistAt { .. } => {
                agent.has_described = true;
                agent.describe_at = self.now.monotonic.plus_us(DESCRIBE_INTERVAL_US);
            }
            NetworkCommand::Renew { .. } => {
                agent.unused_promise = None;
                timeout_us += TAKEOVER_TIMEOUT_US;
            }
            _ => {}
        }
        agent.command = Some((to.clone(), table.version()));
        let request = NetworkRequest::Commit { head: table.version(), command: Some(command) };
        self.ask(Peer::Group(to), request, timeout_us, Purpose::Command);
    }

    pub(super) fn on_command_done(&mut self, response: Result<NetworkResponse, NoResponse>) {
        let Some((to, before)) = self.node.agent.as_mut().and_then(|it| it.command.take()) else {
            return;
        };
        self.receive_commit(&to, response);
        // Unless the table has changed, the next command would be the same.
        let has_changed = self.table().is_some_and(|table| table.version() != before);
        let failures = self.node.agent.as_ref().map_or(0, |agent| agent.failures);
        let retry_at = self.backoff(failures);
        let Some(agent) = &mut self.node.agent else { return };
        agent.failures = if has_changed { 0 } else { failures.saturating_add(1) };
        agent.command_at = if has_changed { self.now.monotonic } else { retry_at };
    }

    /// Returns when to retry after a number of failures in a row.
    pub(super) fn backoff(&self, failures: u32) -> MonotonicUs {
        self.jittered(backoff::exponential(BACKOFF_US, failures, self.node.options.backoff_max_us))
    }
}
