//! Test harness for one membership state machine, with a scripted log and clock.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    group::{
        SettingChange, Settings,
        advert::{FoundGroups, GroupAdvert},
        table::{Applied, MemberEntry, TableCommand},
        view::Founder,
    },
    membership::*,
    model::wire::CommonVersion,
    position::{PositionEvent, PositionOptions, PositionUpdater},
    world::{Position, World},
};

pub(in crate::membership) const S: u64 = 1_000_000;
pub(in crate::membership) const GROUP: &str = "group-g";
pub(in crate::membership) const OTHER: &str = "group-o";
const WORLD: World = World::plane(10.0, 10.0);

pub(in crate::membership) fn node(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

pub(in crate::membership) fn member_entry(n: u8) -> MemberEntry {
    let member = Member {
        node: node(n),
        rest: String::new(),
        peer: format!("n{n}:1"),
        storage: String::new(),
        position: Position::default(),
    };
    MemberEntry { member, incarnation: u64::from(n), permanent: false }
}

pub(in crate::membership) fn settings() -> Settings {
    Founder::example(1).settings
}

/// Advert of another group, led by node 20.
pub(in crate::membership) fn advert() -> GroupAdvert {
    GroupAdvert {
        members: 2,
        permanent: true,
        epoch: 3,
        ..GroupAdvert::example(OTHER.into(), node(20), "n20:1".into())
    }
}

pub(in crate::membership) struct Harness {
    pub(in crate::membership) membership: Membership,
    updater: PositionUpdater,
    pub(in crate::membership) now: u64,
    pub(in crate::membership) requests: u64,
    pub(in crate::membership) log: LogState,
}

impl Harness {
    /// Node `this` in a group of `members` led by node 1. Each node's incarnation equals its
    /// number.
    pub(in crate::membership) fn new(this: u8, members: &[u8]) -> Self {
        let mut table = GroupTable::found(GROUP.into(), member_entry(1), settings(), 5)
            .with_world(WORLD)
            .with_wire_version(CommonVersion::NEWEST);
        let add = members.iter().filter(|n| **n != 1).map(|n| member_entry(*n)).collect();
        table.apply(&TableCommand::Change { add, remove: Vec::new() });
        table.apply(&TableCommand::Acknowledge { node: node(1), epoch: 2 });
        let voters = BTreeSet::from([node(1)]);
        let learners = members.iter().map(|n| node(*n)).filter(|n| !voters.contains(n)).collect();
        let log = LogState {
            table: Some(Arc::new(table)),
            term: 1,
            leader: Some(node(1)),
            voters,
            learners,
            quorum_silent_ms: (this == 1).then_some(0),
            ..LogState::default()
        };
        let hard_state = MembershipHardState {
            incarnation: u64::from(this),
            group: Some(GROUP.into()),
            ..MembershipHardState::default()
        };
        let config = MembershipConfig::new(5, settings());
        let membership = Membership::new(config, member_entry(this).member, false, hard_state, 7);
        let updater = PositionUpdater::new(PositionOptions { interval_us: 10 * S, margin: 0.1 });
        let mut harness = Self { membership, updater, now: S, requests: 0, log: log.clone() };
        harness.step(MembershipEvent::Started { log });
        harness
    }

    pub(in crate::membership) fn step(&mut self, event: MembershipEvent) -> Vec<MembershipEffect> {
        self.now += 1_000;
        self.step_now(event)
    }

    /// Steps membership and then the position updater, connected as their actors are.
    fn step_now(&mut self, event: MembershipEvent) -> Vec<MembershipEffect> {
        let now = Now::at(MonotonicUs(self.now));
        let mut effects = self.membership.step(now, event, &());
        let changed = PositionEvent::SurroundingsChanged(self.membership.surroundings());
        for update in self.updater.step(now, changed, &()) {
            effects.extend(self.membership.step(now, MembershipEvent::Position(update), &()));
        }
        effects
    }

    pub(in crate::membership) fn wait(&mut self, us: u64) -> Vec<MembershipEffect> {
        let end = self.now + us;
        let mut effects = Vec::new();
        while self.now < end {
            self.now += S / 2;
            effects.extend(self.step_now(MembershipEvent::Tick));
        }
        effects
    }

    pub(in crate::membership) fn next_request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    pub(in crate::membership) fn admin(&mut self, command: AdminCommand) -> Vec<MembershipEffect> {
        let request_id = self.next_request_id();
        self.step(MembershipEvent::Admin { request_id, command })
    }

    pub(in crate::membership) fn receive(
        &mut self,
        from: u8,
        request: MembershipRequest,
    ) -> Vec<MembershipEffect> {
        let request_id = self.next_request_id();
        self.step(MembershipEvent::Request { from: node(from), request_id, request })
    }

    /// Responds to the last request in `sent`.
    pub(in crate::membership) fn respond(
        &mut self,
        sent: &[MembershipEffect],
        by: u8,
        response: MembershipResponse,
    ) -> Vec<MembershipEffect> {
        let (ticket, _) = last_request(sent);
        self.step(MembershipEvent::Response { ticket, by: Some(node(by)), response: Ok(response) })
    }

    pub(in crate::membership) fn fail(
        &mut self,
        sent: &[MembershipEffect],
        failure: AskFailure,
    ) -> Vec<MembershipEffect> {
        let (ticket, _) = last_request(sent);
        self.step(MembershipEvent::Response { ticket, by: None, response: Err(failure) })
    }

    /// Applies another node's command and acknowledges all rescans.
    pub(in crate::membership) fn write(&mut self, command: &TableCommand) -> Vec<MembershipEffect> {
        self.write_with(command, true)
    }

    /// Applies another node's command; with `ends`, also acknowledges all rescans.
    pub(in crate::membership) fn write_with(
        &mut self,
        command: &TableCommand,
        ends: bool,
    ) -> Vec<MembershipEffect> {
        let mut table = GroupTable::clone(self.log.table.as_ref().unwrap());
        assert_eq!(table.apply(command), Applied::Done);
        let epoch = table.epoch();
        for node in table.configuration().participants().into_iter().filter(|_| ends) {
            table.apply(&TableCommand::Acknowledge { node, epoch });
        }
        self.log.table = Some(Arc::new(table));
        self.log.applied += 1;
        let log = self.log.clone();
        self.step(MembershipEvent::LogChanged(log))
    }

    /// Makes another member the leader of a new term.
    pub(in crate::membership) fn set_leader(&mut self, leader: u8) -> Vec<MembershipEffect> {
        (self.log.leader, self.log.quorum_silent_ms) = (Some(node(leader)), None);
        self.log.term += 1;
        let log = self.log.clone();
        self.step(MembershipEvent::LogChanged(log))
    }

    /// Applies the last proposal and acknowledges all rescans.
    pub(in crate::membership) fn apply(
        &mut self,
        proposed: &[MembershipEffect],
    ) -> Vec<MembershipEffect> {
        self.apply_with(proposed, true)
    }

    /// Applies the last proposal; with `ends`, also acknowledges all rescans.
    pub(in crate::membership) fn apply_with(
        &mut self,
        proposed: &[MembershipEffect],
        ends: bool,
    ) -> Vec<MembershipEffect> {
        let (ticket, command) = proposal(proposed).expect("nothing is proposed");
        let mut table = GroupTable::clone(self.log.table.as_ref().unwrap());
        assert_eq!(table.apply(&command), Applied::Done);
        let epoch = table.epoch();
        for node in table.configuration().participants().into_iter().filter(|_| ends) {
            table.apply(&TableCommand::Acknowledge { node, epoch });
        }
        self.log.table = Some(Arc::new(table));
        let mut effects =
            self.step(MembershipEvent::Proposed { ticket, outcome: Ok(Applied::Done) });
        let log = self.log.clone();
        effects.extend(self.step(MembershipEvent::LogChanged(log)));
        effects
    }

    /// Completes the durable steps of a group switch and returns all effects.
    pub(in crate::membership) fn complete_switch(
        &mut self,
        effects: Vec<MembershipEffect>,
    ) -> Vec<MembershipEffect> {
        let mut all = effects.clone();
        let mut todo = effects;
        while let Some(event) = todo.iter().find_map(|effect| match effect {
            MembershipEffect::Persist { ticket, .. } => Some(MembershipEvent::Persisted(*ticket)),
            MembershipEffect::LeaveLog { ticket } => {
                Some(MembershipEvent::LogReady { ticket: *ticket, done: true })
            }
            _ => None,
        }) {
            todo = self.step(event);
            all.extend(todo.clone());
        }
        all
    }

    pub(in crate::membership) fn complete_search(
        &mut self,
        searched: &[MembershipEffect],
        adverts: Vec<GroupAdvert>,
    ) -> Vec<MembershipEffect> {
        let ticket = searched.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Find { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let found = FoundGroups { adverts, responders: 1, ..FoundGroups::default() };
        let effects =
            self.step(MembershipEvent::Found { ticket: ticket.expect("no search"), found });
        self.complete_switch(effects)
    }
}

pub(in crate::membership) fn last_request(
    effects: &[MembershipEffect],
) -> (Ticket, &MembershipRequest) {
    let sent = effects.iter().rev().find_map(|effect| match effect {
        MembershipEffect::AskNode { ticket, request: last_request, .. }
        | MembershipEffect::AskAddress { ticket, request: last_request, .. } => {
            Some((*ticket, last_request))
        }
        _ => None,
    });
    sent.expect("no request was sent")
}

pub(in crate::membership) fn sends_request(effects: &[MembershipEffect]) -> bool {
    effects.iter().any(|e| {
        matches!(e, MembershipEffect::AskNode { .. } | MembershipEffect::AskAddress { .. })
    })
}

pub(in crate::membership) fn proposal(
    effects: &[MembershipEffect],
) -> Option<(Ticket, TableCommand)> {
    effects.iter().rev().find_map(|effect| match effect {
        MembershipEffect::Propose { ticket, command } => Some((*ticket, command.clone())),
        _ => None,
    })
}

pub(in crate::membership) fn reply(effects: &[MembershipEffect]) -> Option<&MembershipResponse> {
    effects.iter().find_map(|effect| match effect {
        MembershipEffect::Reply { response, .. } => Some(response),
        _ => None,
    })
}

pub(in crate::membership) fn done(effects: &[MembershipEffect]) -> Option<&Result<(), AdminError>> {
    effects.iter().find_map(|effect| match effect {
        MembershipEffect::Done { result, .. } => Some(result),
        _ => None,
    })
}

pub(in crate::membership) fn join_target(effects: &[MembershipEffect]) -> Option<&str> {
    effects.iter().find_map(|effect| match effect {
        MembershipEffect::AskAddress { request: MembershipRequest::Join { group, .. }, .. } => {
            Some(group.as_str())
        }
        _ => None,
    })
}

/// The super-peer's response to a forwarded command.
pub(in crate::membership) fn admin_result(result: Result<(), AdminError>) -> MembershipResponse {
    MembershipResponse::AdminResult { result, applied: 0 }
}

/// Node `n`'s join request, in the default test world.
pub(in crate::membership) fn join(n: u8) -> MembershipRequest {
    MembershipRequest::Join { group: GROUP.into(), entry: member_entry(n), world: WORLD }
}

pub(in crate::membership) fn removal(n: u8) -> TableCommand {
    TableCommand::Change { add: Vec::new(), remove: vec![(node(n), u64::from(n))] }
}

pub(in crate::membership) fn forwarded(
    incarnation: u64,
    command: AdminCommand,
) -> MembershipRequest {
    MembershipRequest::Admin { group: GROUP.into(), incarnation, command }
}

pub(in crate::membership) fn factor(n: i64) -> AdminCommand {
    AdminCommand::Write(TableCommand::Set(SettingChange::ReplicationFactor(n)))
}

pub(in crate::membership) fn leave(incarnation: u64) -> MembershipRequest {
    MembershipRequest::Leave { group: GROUP.into(), incarnation }
}

pub(in crate::membership) fn remove_request(
    incarnation: u64,
    stays_idle: bool,
) -> MembershipRequest {
    MembershipRequest::Remove { group: GROUP.into(), incarnation, stays_idle }
}

pub(in crate::membership) fn invite(super_peer: u8, group: &str) -> MembershipRequest {
    let address = format!("n{super_peer}:1");
    MembershipRequest::Invite { super_peer: node(super_peer), group: group.into(), address }
}
