//! Declaration of losses, and the takeover of the table (network rule 8).
//!
//! The groups declared lost are probed first. If the root stays, it then commits the declaration.
//! Otherwise every surviving group must respond, and promise a new term by raising its table floor.
//! From then on it acts on no table of the old root.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    Caller, Completion, Purpose, RESPONSE_TIMEOUT_US, Step,
    message::{NetworkRequest, NetworkResponse, Peer},
    root::RootWork,
};
use crate::{
    home::{
        GroupName,
        group_message::{GroupRequest, GroupResponse},
    },
    model::{
        GROUPS_MAX,
        time::{MonotonicUs, UnixMs},
    },
    network::{TableVersion, command::NetworkCommand, status::NetworkError},
};

/// Maximum duration of a takeover.
pub(super) const TAKEOVER_TIMEOUT_US: u64 = 15_000_000;
/// Time within which a group must respond in order not to count as lost.
const PROBE_TIMEOUT_US: u64 = 2_000_000;
/// Interval at which a group is asked whether its promise is durable.
const POLL_US: u64 = 100_000;
/// Maximum number of concurrent requests.
const IN_FLIGHT_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Takeover {
    caller: (Caller, TableVersion),
    lost: Vec<GroupName>,
    at: UnixMs,
    /// Whether a new term is needed, rather than only the declaration.
    needs_term: bool,
    phase: Phase,
    /// The groups that have completed this phase.
    done: BTreeSet<GroupName>,
    in_flight: BTreeSet<GroupName>,
    retry_at: BTreeMap<GroupName, MonotonicUs>,
    /// The highest term that any group has promised.
    highest: u64,
    until: MonotonicUs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The lost groups must not respond.
    Probe,
    /// All others must, so that none is made to promise in vain.
    Collect,
    Promise(TableVersion),
}

impl Step<'_> {
    pub(super) fn begin_takeover(
        &mut self,
        caller: (Caller, TableVersion),
        (lost, at): (Vec<GroupName>, UnixMs),
        needs_term: bool,
    ) {
        // A takeover without a declaration waits for the very groups that this one declares lost.
        if let Some(other) = self.node.takeover.take_if(|it| it.lost.is_empty() && !lost.is_empty())
        {
            self.fail_takeover(&other, NetworkError::Busy);
        }
        if self.node.takeover.is_some() || lost.len() > GROUPS_MAX {
            return self.respond_commit(caller, Err(NetworkError::Busy));
        }
        self.node.takeover = Some(Takeover {
            caller,
            lost,
            at,
            needs_term,
            phase: Phase::Probe,
            done: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            retry_at: BTreeMap::new(),
            highest: 0,
            until: self.now.monotonic.plus_us(TAKEOVER_TIMEOUT_US),
        });
    }

    pub(super) fn run_takeover(&mut self) {
        let Some(mut takeover) = self.node.takeover.take() else { return };
        match self.advance_takeover(&mut takeover) {
            Ok(None) => self.node.takeover = Some(takeover),
            Ok(Some(work)) => self.submit(takeover.caller, work),
            Err(error) => self.fail_takeover(&takeover, error),
        }
    }

    fn fail_takeover(&mut self, takeover: &Takeover, error: NetworkError) {
        self.node.pending.retain(|_, purpose| !matches!(purpose, Purpose::Takeover(_)));
        self.respond_commit(takeover.caller, Err(error));
    }

    /// Sends the requests that are due. Returns the commit once all phases are complete.
    fn advance_takeover(&mut self, it: &mut Takeover) -> Result<Option<RootWork>, NetworkError> {
        let table = self.table().ok_or(NetworkError::NotJoined)?;
        if let Some(group) = it.lost.iter().find(|group| table.entry(group).is_none()) {
            return Err(NetworkError::NoSuchGroup { group: group.clone() });
        }
        let own = self.own().clone();
        // The responses bring newer tables, which may list more groups.
        let live = table.live_groups().map(|(group, _)| group).filter(|group| **group != own);
        let asked = live.chain([&own]).filter(|group| {
            it.lost.contains(group) == (it.phase == Phase::Probe) && !it.done.contains(*group)
        });
        let missing: Vec<_> = asked.cloned().collect();
        if let Some(group) = missing.first().filter(|_| self.is_due(it.until)) {
            return Err(NetworkError::Unreachable { group: group.clone() });
        }
        if missing.is_empty() && it.in_flight.is_empty() {
            it.phase = match it.phase {
                Phase::Probe if it.needs_term => Phase::Collect,
                Phase::Probe => {
                    let (groups, at) = (it.lost.clone(), it.at);
                    let command = NetworkCommand::DeclareLost { groups, at };
                    return Ok(Some(RootWork::Command(own, command)));
                }
                Phase::Collect => {
                    // The low half makes the terms of different groups distinct.
                    let round = (it.highest.max(table.version().term) >> 32) + 1;
                    let term = round << 32 | xxh3_64(own.as_bytes()) >> 32;
                    Phase::Promise(TableVersion { network: table.network(), term, number: 0 })
                }
                Phase::Promise(floor) if floor.network == table.network() => {
                    let (lost, at) = (it.lost.clone(), it.at);
                    return Ok(Some(RootWork::TakeOver { term: floor.term, lost, at }));
                }
                Phase::Promise(_) => return Err(NetworkError::Busy),
            };
            let is_skipped = self.node.options.faults().takeover_without_promises;
            it.done.retain(|_| is_skipped && matches!(it.phase, Phase::Promise(_)));
            return self.advance_takeover(it);
        }
        for group in missing {
            let is_due = it.retry_at.get(&group).is_none_or(|at| self.is_due(*at));
            if is_due && it.in_flight.len() < IN_FLIGHT_MAX && it.in_flight.insert(group.clone()) {
                self.ask_for_takeover(it.phase, group, table.version());
            }
        }
        Ok(None)
    }

    fn ask_for_takeover(&mut self, phase: Phase, group: GroupName, head: TableVersion) {
        let (purpose, to) = (Purpose::Takeover(group.clone()), Peer::Group(group.clone()));
        let request = match phase {
            Phase::Probe => {
                return self.ask_homes(group, GroupRequest::probe(), PROBE_TIMEOUT_US, purpose);
            }
            Phase::Collect => NetworkRequest::Sync(self.state_for(&to, None)),
            Phase::Promise(floor) => NetworkRequest::Promise { floor, head },
        };
        self.ask(to, request, RESPONSE_TIMEOUT_US, purpose);
    }

    pub(super) fn on_takeover_input(&mut self, group: &GroupName, completion: Completion) {
        let Some(mut it) = self.node.takeover.take() else { return };
        it.in_flight.remove(group);
        let unreachable = NetworkError::Unreachable { group: group.clone() };
        let is_done = match (it.phase, completion) {
            (_, Completion::Homes(Ok(GroupResponse::Ownership(_)))) => {
                Err(NetworkError::Reachable { group: group.clone() })
            }
            (Phase::Probe, _) => Ok(true),
            (phase, Completion::Network(Ok(NetworkResponse::Synced(sync)))) => {
                let network = it.caller.1.network;
                let promised = sync.floor.filter(|it| it.network == network).map(|it| it.term);
                let is_elsewhere = sync.floor.is_some_and(|floor| floor.network != network);
                let has_majority = sync.has_majority;
                it.highest = it.highest.max(promised.unwrap_or(0));
                self.receive(&Peer::Group(group.clone()), sync);
                match phase {
                    Phase::Promise(floor) if promised > Some(floor.term) => Err(NetworkError::Busy),
                    Phase::Promise(floor) => {
                        // One in another network has no slots here, and must report before it acts.
                        Ok(promised == Some(floor.term) || is_elsewhere)
                    }
                    _ => Ok(has_majority),
                }
            }
            (Phase::Collect, _) => Err(unreachable),
            (Phase::Promise(_), _) => Ok(false),
        };
        match is_done {
            Ok(true) => drop(it.done.insert(group.clone())),
            Ok(false) => drop(it.retry_at.insert(group.clone(), self.jittered(POLL_US))),
            Err(error) => return self.fail_takeover(&it, error),
        }
        self.node.takeover = Some(it);
    }

    /// Has the super-peer raise the table floor for a takeover, and responds with the current one.
    pub(super) fn on_promise(
        &mut self,
        caller: Caller,
        from: &Peer,
        floor: TableVersion,
        head: TableVersion,
    ) {
        let facts = self.facts();
        let is_promised = facts.floor.is_some_and(|own| own.includes(floor));
        match (&mut self.node.agent, facts.leader) {
            _ if is_promised => {}
            (Some(agent), _) => agent.promise = Some(TableVersion { number: 0, ..floor }),
            (None, Some(leader)) if leader != self.node.options.node => {
                let request = NetworkRequest::Promise { floor, head };
                if !matches!(caller, Caller::Remote(_)) || matches!(from, Peer::Group(_)) {
                    self.ask(Peer::Member(leader), request, RESPONSE_TIMEOUT_US, Purpose::Ignore);
                }
            }
            (None, _) => {}
        }
        let response = self.state_for(from, Some(head));
        self.respond(caller, NetworkResponse::Synced(response));
    }
}
