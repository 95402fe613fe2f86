//! Tests of group discovery, majority tracking and group merges.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    fixtures::node,
    group::founding::{BootstrapNodes, FoundingWait},
    group::{
        advert::{FoundGroups, GroupAdvert, Whereabouts},
        table::{MemberEntry, TableCommand},
        view::{Founder, JoinStatus, JoinWait},
    },
    membership::*,
    model::wire::CommonVersion,
    salvage::{Departure, DepartureCause},
    world::Position,
};

const S: u64 = 1_000_000;
const GROUP: &str = "group-g";

fn member_entry(n: u8, permanent: bool) -> MemberEntry {
    let member = Member {
        node: node(n),
        rest: String::new(),
        peer: format!("n{n}:1"),
        storage: String::new(),
        position: Position::default(),
    };
    MemberEntry { member, incarnation: 1, permanent }
}

fn config() -> MembershipConfig {
    let settings = Founder::example(1).settings;
    MembershipConfig::new(5, settings)
}

fn advert(group: &str, super_peer: u8, members: u32) -> GroupAdvert {
    GroupAdvert {
        members,
        epoch: 3,
        ..GroupAdvert::example(group.into(), node(super_peer), format!("n{super_peer}:1"))
    }
}

/// One membership state machine with a clock and a runtime that completes local effects
/// immediately.
struct Harness {
    membership: Membership,
    now: u64,
    log: LogState,
    /// Effects that the harness did not complete.
    out: Vec<MembershipEffect>,
    /// Changes of `has_majority`, in order.
    majority: Vec<bool>,
}

impl Harness {
    /// A node that starts without a group.
    fn groupless(n: u8) -> Self {
        Self::new(n, false, MembershipHardState::default(), LogState::default())
    }

    /// Like [`groupless`](Self::groupless), without a position, so that any group will do.
    fn unpositioned(seed: u64) -> Self {
        let (mut member, log) = (member_entry(2, false).member, LogState::default());
        member.position = config().world.centre();
        let membership =
            Membership::new(config(), member, false, MembershipHardState::default(), seed);
        let mut harness =
            Self { membership, now: S, log: log.clone(), out: Vec::new(), majority: Vec::new() };
        harness.step(MembershipEvent::Started { log });
        harness
    }

    /// Node `this` in a group led by node 1, with a link to node 1.
    fn member(this: u8, members: &[u8], permanent: bool) -> Self {
        let mut table =
            GroupTable::found(GROUP.into(), member_entry(1, permanent), config().settings, 5)
                .with_wire_version(CommonVersion::NEWEST);
        let others = members.iter().filter(|n| **n != 1);
        let add: Vec<_> = others.map(|n| member_entry(*n, false)).collect();
        if !add.is_empty() {
            table.apply(&TableCommand::Change { add, remove: Vec::new() });
            table.apply(&TableCommand::Acknowledge { node: node(1), epoch: 2 });
        }
        let voters: BTreeSet<_> = members.iter().map(|n| node(*n)).collect();
        let log = LogState {
            table: Some(Arc::new(table)),
            term: 1,
            leader: Some(node(1)),
            stable_voters: voters.clone(),
            voters,
            quorum_silent_ms: (this == 1).then_some(0),
            ..LogState::default()
        };
        let hard_state = MembershipHardState {
            incarnation: 1,
            group: Some(GROUP.into()),
            ..MembershipHardState::default()
        };
        let mut harness = Self::new(this, permanent, hard_state, log);
        harness.step(MembershipEvent::LinkUp(node(1)));
        harness
    }

    fn new(n: u8, permanent: bool, hard_state: MembershipHardState, log: LogState) -> Self {
        let member = member_entry(n, permanent).member;
        let membership = Membership::new(config(), member, permanent, hard_state, 7);
        let mut harness =
            Self { membership, now: S, log: log.clone(), out: Vec::new(), majority: Vec::new() };
        harness.step(MembershipEvent::Started { log });
        harness.majority.clear();
        harness
    }

    fn step(&mut self, event: MembershipEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            self.now += 1_000;
            let had_majority = self.membership.has_majority();
            let effects = self.membership.step(Now::at(MonotonicUs(self.now)), event, &());
            let has_majority = self.membership.has_majority();
            if has_majority != had_majority {
                self.majority.push(has_majority);
            }
            for effect in effects {
                match effect {
                    MembershipEffect::Persist { ticket, .. } => {
                        events.push(MembershipEvent::Persisted(ticket))
                    }
                    MembershipEffect::LeaveLog { ticket }
                    | MembershipEffect::FollowLog { ticket, .. } => {
                        events.push(MembershipEvent::LogReady { ticket, done: true });
                    }
                    other => self.out.push(other),
                }
            }
        }
    }

    fn wait(&mut self, us: u64) {
        let end = self.now + us;
        while self.now < end {
            self.now += S / 10;
            self.step(MembershipEvent::Tick);
        }
    }

    fn set_leader(&mut self, leader: Option<u8>) {
        self.log = LogState {
            leader: leader.map(node),
            term: self.log.term + 1,
            quorum_silent_ms: None,
            ..self.log.clone()
        };
        self.step(MembershipEvent::LogChanged(self.log.clone()));
    }

    /// Completes the last search with these adverts.
    fn find_adverts(&mut self, adverts: &[GroupAdvert]) {
        self.found(FoundGroups { adverts: adverts.to_vec(), ..FoundGroups::default() });
    }

    fn found(&mut self, found: FoundGroups) {
        let (ticket, _) = self.search();
        self.step(MembershipEvent::Found { ticket, found });
    }

    /// Returns the ticket and goal of the last search.
    fn search(&self) -> (Ticket, SearchGoal) {
        let searched = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Find { ticket, goal, .. } => Some((*ticket, goal.clone())),
            _ => None,
        });
        searched.expect("no search was started")
    }

    /// Responds to the last request.
    fn respond(&mut self, by: u8, response: Result<MembershipResponse, AskFailure>) {
        let asked = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::AskAddress { ticket, .. }
            | MembershipEffect::AskNode { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let ticket = asked.expect("no request was sent");
        self.step(MembershipEvent::Response { ticket, by: Some(node(by)), response });
    }

    /// Delivers another super-peer's capacity reservation and returns the response.
    fn request_capacity(&mut self, from: u8, members: u32) -> MembershipResponse {
        let request = MembershipRequest::ReserveCapacity { group: GROUP.into(), members };
        self.step(MembershipEvent::Request { from: node(from), request_id: RequestId(9), request });
        match self.out.iter().rev().find(|effect| matches!(effect, MembershipEffect::Reply { .. }))
        {
            Some(MembershipEffect::Reply { response, .. }) => response.clone(),
            _ => panic!("no reply"),
        }
    }

    /// Returns the member addresses that links are maintained to.
    fn links(&self) -> BTreeMap<NodeId, String> {
        let links = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::MaintainLinks(links) => Some(links.clone()),
            _ => None,
        });
        links.expect("links")
    }

    fn requested_addresses(&self) -> Vec<&str> {
        let asked = self.out.iter().filter_map(|effect| match effect {
            MembershipEffect::AskAddress { address, .. } => Some(address.as_str()),
            _ => None,
        });
        asked.collect()
    }

    fn majority(&self) -> Vec<bool> {
        self.majority.clone()
    }
}

/// A full group may redirect a node to its own dissolved group. Following that, the node would ask
/// itself until the join times out after 30 seconds.
#[test]
fn joiner_ignores_redirect_to_own_former_group() {
    let mut harness = Harness::groupless(2);
    harness.find_adverts(&[advert("group-a", 1, 4)]);
    assert_eq!(harness.membership.state(), RoleState::Joining);
    assert_eq!(harness.requested_addresses(), ["n1:1"]);
    harness.respond(1, Ok(MembershipResponse::Full { next: Some(advert("group-own", 2, 1)) }));
    assert_eq!(harness.membership.state(), RoleState::Discovering);
    assert_eq!(harness.requested_addresses(), ["n1:1"]);
    // A search does not lead there either.
    harness.find_adverts(&[advert("group-a", 1, 4), advert("group-own", 2, 1)]);
    assert_eq!(harness.membership.state(), RoleState::Discovering);
}

#[test]
fn joiner_reports_group_and_wait_reason() {
    let mut harness = Harness::groupless(2);
    assert_eq!(harness.membership.waits_for(), None);
    harness.find_adverts(&[advert("group-a", 1, 4)]);
    for (response, wait) in [
        (MembershipResponse::NotLeader { leader: None }, JoinWait::Election),
        (MembershipResponse::Later { after_ms: 50 }, JoinWait::Change),
    ] {
        harness.respond(1, Ok(response));
        let (group, address) = ("group-a".into(), "n1:1".into());
        assert_eq!(harness.membership.waits_for(), Some(JoinStatus { group, address, wait }));
        harness.wait(S);
    }
}

#[test]
fn unresponsive_group_is_abandoned_quickly() {
    let mut harness = Harness::groupless(2);
    harness.find_adverts(&[advert("group-a", 1, 4)]);
    for failure in [AskFailure::Unreachable, AskFailure::Unknown, AskFailure::Refused] {
        assert_eq!(harness.membership.state(), RoleState::Joining);
        harness.respond(1, Err(failure));
        harness.find_adverts(&[advert("group-a", 1, 4)]);
        harness.wait(3 * S);
    }
    assert_eq!(harness.membership.state(), RoleState::Discovering);
    // The node waits for a group that has accepted it.
    harness.find_adverts(&[advert("group-b", 3, 4)]);
    harness.respond(3, Ok(MembershipResponse::Done));
    for _ in 0..4 {
        harness.wait(3 * S);
        harness.respond(3, Err(AskFailure::Unreachable));
        harness.find_adverts(&[]);
    }
    assert_eq!(harness.membership.state(), RoleState::Joining);
}

#[test]
fn founding_waits_for_bootstrap_addresses() {
    let mut harness = Harness::groupless(2);
    let founds = |harness: &Harness| {
        harness.out.iter().any(|effect| matches!(effect, MembershipEffect::FoundLog { .. }))
    };
    let bootstrap = BootstrapNodes { silent: vec!["n1:4001".into()], ..BootstrapNodes::default() };
    for _ in 0..20 {
        harness.wait(6 * S);
        harness.found(FoundGroups { bootstrap: bootstrap.clone(), ..FoundGroups::default() });
        assert!(!founds(&harness));
    }
    let wait = harness.membership.founding_wait();
    assert_eq!(wait, Some(FoundingWait::Addresses(bootstrap.silent)));
    harness.wait(S);
    harness.find_adverts(&[]);
    assert!(founds(&harness));
}

#[test]
fn search_ends_at_first_group_not_avoided() {
    let mut harness = Harness::unpositioned(2);
    harness.find_adverts(&[advert("group-a", 1, 4)]);
    harness.respond(1, Ok(MembershipResponse::Full { next: None }));
    let (_, goal) = harness.search();
    let found = |adverts: &[GroupAdvert]| FoundGroups {
        adverts: adverts.to_vec(),
        ..FoundGroups::default()
    };
    assert!(!goal.is_met(&found(&[advert("group-a", 1, 4)])), "it was full a moment ago");
    assert!(!goal.is_met(&found(&[advert("group-b", 3, 5)])));
    assert!(goal.is_met(&found(&[advert("group-a", 1, 4), advert("group-b", 3, 4)])));
}

/// A flood of forged adverts must not make a node found a group beside the real one.
#[test]
fn forged_adverts_do_not_hide_live_group() {
    let mut harness = Harness::unpositioned(2);
    let forged: Vec<_> = (10..74).map(|n| advert(&format!("forged-{n}"), n, 1)).collect();
    harness.find_adverts(&forged);
    for _ in 0..3 {
        harness.respond(10, Err(AskFailure::Unreachable));
        harness.find_adverts(&forged);
        harness.wait(3 * S);
    }
    assert_eq!(harness.membership.state(), RoleState::Discovering);
    let (ticket, goal) = harness.search();
    let mut found = FoundGroups { adverts: forged, ..FoundGroups::default() };
    assert!(!goal.is_met(&found), "other nodes may still respond");
    found.adverts.push(advert("group-a", 1, 4));
    let (peer, group) = ("n3:1".into(), "group-a".into());
    found.whereabouts.push(Whereabouts { node: node(3), peer, group, label: None });
    assert!(goal.is_met(&found));
    harness.step(MembershipEvent::Found { ticket, found });
    assert_eq!(harness.requested_addresses().last(), Some(&"n1:1"));
}

#[test]
fn election_is_not_reported_as_majority_loss() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    assert_eq!(harness.membership.state(), RoleState::Peer);
    harness.set_leader(None);
    assert_eq!(harness.membership.state(), RoleState::Electing);
    harness.wait(3 * S);
    assert!(harness.membership.has_majority());
    harness.step(MembershipEvent::LinkUp(node(3)));
    harness.set_leader(Some(3));
    assert_eq!(harness.membership.state(), RoleState::Peer);
    assert!(harness.majority().is_empty());
    // After the election timeout, it counts as a loss of the majority.
    harness.set_leader(None);
    harness.wait(11 * S);
    assert!(!harness.membership.has_majority());
    assert_eq!(harness.majority(), [false]);
    harness.set_leader(Some(3));
    assert_eq!(harness.majority(), [false, true]);
}

#[test]
fn single_no_majority_response_is_tolerated() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    let health_response = |majority| {
        let suspects = BTreeSet::new();
        Ok(MembershipResponse::Member { epoch: 3, majority, grants_lease: majority, suspects })
    };
    for (received, state) in [
        (false, RoleState::Peer),
        (true, RoleState::Peer),
        (false, RoleState::Peer),
        (false, RoleState::Electing),
        (true, RoleState::Peer),
    ] {
        harness.wait(30 * S);
        harness.respond(1, health_response(received));
        assert_eq!(harness.membership.state(), state);
    }
}

/// After a restart of all members, the super-peer may need a few seconds to open its log.
#[test]
fn super_peer_without_majority_is_soon_asked_again() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    harness.wait(30 * S);
    for _ in 0..2 {
        let (majority, suspects) = (false, BTreeSet::new());
        let denial =
            MembershipResponse::Member { epoch: 3, majority, grants_lease: false, suspects };
        harness.respond(1, Ok(denial));
        harness.out.clear();
        harness.wait(S);
        assert!(harness.out.iter().any(|effect| matches!(
            effect,
            MembershipEffect::AskNode { request: MembershipRequest::Health(_), .. }
        )));
    }
}

/// Two members that restart with new addresses at once, one of which is elected, must find each
/// other through the members linked to both.
#[test]
fn members_share_leader_address() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    assert_eq!(harness.links()[&node(3)], "n3:1");
    harness.set_leader(Some(3));
    let request = MembershipRequest::Health(HealthReport {
        group: GROUP.into(),
        incarnation: 1,
        epoch: 3,
        reached: BTreeSet::new(),
        published: None,
        extent: None,
    });
    harness.step(MembershipEvent::Request { from: node(1), request_id: RequestId(1), request });
    let response = harness.out.iter().rev().find_map(|effect| match effect {
        MembershipEffect::Reply { response, .. } => Some(response.clone()),
        _ => None,
    });
    let received = |address: &str| MembershipResponse::NotLeader {
        leader: Some((node(3), address.to_owned())),
    };
    assert_eq!(response, Some(received("n3:1")));
    // Without a link to the new super-peer, another member is asked occasionally.
    let asked_another = (0..60).any(|_| {
        harness.wait(6 * S);
        let asked = harness.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::AskNode { node, .. } => Some(*node),
            _ => None,
        });
        let is_another = asked == Some(node(1));
        let response = if is_another { Ok(received("n3:2")) } else { Err(AskFailure::Unreachable) };
        harness.respond(1, response);
        is_another
    });
    assert!(asked_another);
    assert_eq!(harness.links()[&node(3)], "n3:2");
}

/// A clone has replaced a member, and the original briefly still announces its address. The
/// super-peer must not switch to it (simulation seed 6623107545214934067).
#[test]
fn linked_member_ignores_other_addresses() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    let member =
        Whereabouts { node: node(3), peer: "n3:9".into(), group: GROUP.into(), label: None };
    let found = FoundGroups { whereabouts: vec![member], ..FoundGroups::default() };
    harness.set_leader(None);
    harness.wait(3 * S);
    harness.step(MembershipEvent::LinkUp(node(3)));
    harness.found(found.clone());
    assert_eq!(harness.links()[&node(3)], "n3:1");
    harness.step(MembershipEvent::LinkDown(node(3)));
    harness.wait(15 * S);
    harness.found(found);
    assert_eq!(harness.links()[&node(3)], "n3:9");
}

/// One failed proposal must not leave a merging group neither advertised nor dissolved forever
/// (simulation seed 10359302563005418271).
#[test]
fn dissolve_is_retried_until_reservation_expires() {
    let mut harness = Harness::member(1, &[1], false);
    harness.wait(10 * S);
    let other = advert("group-other", 2, 3);
    harness.find_adverts(std::slice::from_ref(&other));
    harness.respond(2, Ok(MembershipResponse::Reserved(other)));
    let announced = |harness: &Harness| {
        harness.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Announce(current) => Some(current.is_some()),
            _ => None,
        })
    };
    assert_eq!(announced(&harness), Some(false), "the advert is withdrawn");
    let mut proposed = 0;
    for _ in 0..60 {
        let ends = harness.out.iter().filter_map(|effect| match effect {
            MembershipEffect::Propose { ticket, command: TableCommand::Dissolve { into } } => {
                assert_eq!(into.as_deref(), Some("group-other"));
                Some(*ticket)
            }
            _ => None,
        });
        let ends: Vec<_> = ends.collect();
        harness.out.retain(|effect| !matches!(effect, MembershipEffect::Propose { .. }));
        proposed += ends.len();
        for ticket in ends {
            harness
                .step(MembershipEvent::Proposed { ticket, outcome: Err(ProposeFailure::Unknown) });
        }
        harness.wait(S / 4);
    }
    assert!(proposed > 2, "it is proposed again: {proposed}");
    assert_eq!(announced(&harness), Some(true), "the advert is restored");
}

/// A new permanent super-peer takes over a provisional group. If it granted that group capacity
/// first, the group would dissolve instead.
#[test]
fn permanent_super_peer_grants_capacity_after_takeover_window() {
    let mut harness = Harness::member(1, &[1], true);
    assert_eq!(harness.membership.state(), RoleState::PermanentSuperPeer);
    let refused = MembershipResponse::Refused(MembershipRefusal::NoCapacity);
    assert_eq!(harness.request_capacity(2, 3), refused);
    harness.wait(11 * S);
    assert!(matches!(harness.request_capacity(2, 3), MembershipResponse::Reserved(_)));
}

/// With Voronoi grouping, a permanent super-peer retains its cell even when it restarts as the only
/// member.
#[test]
fn lone_permanent_super_peer_retains_its_cell() {
    for has_cells in [false, true] {
        let mut harness = Harness::member(1, &[1], true);
        harness.membership.config.voronoi_grouping = has_cells;
        harness.wait(S);
        harness.find_adverts(&[advert("group-other", 2, 3)]);
        assert_eq!(harness.requested_addresses().is_empty(), has_cells);
    }
}

/// A member that is too far behind (rule 3) voids its incarnation and rejoins with the next one
/// (rule 13).
#[test]
fn outdated_member_rejoins_with_new_incarnation() {
    let mut harness = Harness::member(2, &[1, 2, 3], false);
    harness.step(MembershipEvent::LeftBehind);
    let departures = vec![Departure { incarnation: 1, cause: DepartureCause::Removed }];
    assert_eq!(
        *harness.membership.hard_state(),
        MembershipHardState { incarnation: 2, departures, ..MembershipHardState::default() }
    );
    assert_eq!(harness.membership.state(), RoleState::Discovering);
    let removed =
        MembershipEffect::Report(MembershipReport::Removed { group: GROUP.into(), incarnation: 1 });
    assert!(harness.out.contains(&removed), "its registers end with the incarnation");
}

/// A provisional group must merge even if its founder has no discovery sources.
#[test]
fn founder_without_sources_still_seeks_merge() {
    let mut without_sources = config();
    without_sources.has_sources = false;
    let log = Harness::member(1, &[1], false).log;
    let hard_state = MembershipHardState {
        incarnation: 1,
        group: Some(GROUP.into()),
        ..MembershipHardState::default()
    };
    let membership =
        Membership::new(without_sources, member_entry(1, false).member, false, hard_state, 7);
    let mut harness =
        Harness { membership, now: S, log: log.clone(), out: Vec::new(), majority: Vec::new() };
    harness.step(MembershipEvent::Started { log });
    harness.wait(10 * S);
    harness.find_adverts(&[advert("group-other", 2, 3)]);
    assert_eq!(harness.requested_addresses(), ["n2:1"]);
}

fn search_count(harness: &Harness) -> usize {
    harness.out.iter().filter(|effect| matches!(effect, MembershipEffect::Find { .. })).count()
}

#[test]
fn super_peer_with_neighbors_searches_only_for_a_candidate() {
    for permanent in [false, true] {
        let mut harness = Harness::member(1, &[1], permanent);
        harness.wait(20 * S);
        harness.find_adverts(&[advert("group-full", 2, 5)]);
        let before = search_count(&harness);
        harness.wait(200 * S);
        assert_eq!(search_count(&harness), before);
        harness.step(MembershipEvent::AdvertsReceived(vec![advert("group-full", 2, 4)]));
        assert_eq!(search_count(&harness), before + usize::from(!permanent));
    }
}

#[test]
fn unresponsive_merge_target_is_skipped_until_its_next_advert() {
    let mut harness = Harness::member(1, &[1], false);
    let dead = advert("group-dead", 2, 4);
    let mut attempts = 0;
    harness.wait(S);
    while search_count(&harness) > attempts {
        attempts += 1;
        assert!(attempts < 30, "it is never skipped");
        harness.find_adverts(std::slice::from_ref(&dead));
        harness.respond(2, Err(AskFailure::Unreachable));
        harness.wait(4 * S);
    }
    assert!(attempts > 10, "{attempts}");
    harness.step(MembershipEvent::AdvertsReceived(vec![GroupAdvert { seq: 2, ..dead }]));
    assert_eq!(search_count(&harness), attempts + 1);
}

#[test]
fn refused_joiners_spread_over_groups_with_free_slots() {
    let adverts: Vec<_> = (100..120).map(|n| advert(&format!("group-{n}"), n, 1)).collect();
    let second_choice = |seed| {
        let mut harness = Harness::unpositioned(seed);
        harness.find_adverts(&adverts);
        harness.respond(100, Ok(MembershipResponse::Full { next: Some(adverts[1].clone()) }));
        harness.find_adverts(&adverts);
        harness.requested_addresses()[1].to_owned()
    };
    let chosen: BTreeSet<_> = (1..=20).map(second_choice).collect();
    assert!(chosen.len() >= 8 && !chosen.contains("n100:1"), "{chosen:?}");
}

#[test]
fn group_with_enough_waiting_joiners_refuses_more_at_once() {
    let mut harness = Harness::member(1, &[1], true);
    harness.wait(S);
    for n in 2..=7 {
        let (group, entry, world) = (GROUP.into(), member_entry(n, false), config().world);
        let (request, request_id) =
            (MembershipRequest::Join { group, entry, world }, RequestId(n.into()));
        harness.step(MembershipEvent::Request { from: node(n), request_id, request });
    }
    let replies =
        harness.out.iter().filter(|effect| matches!(effect, MembershipEffect::Reply { .. }));
    let response = MembershipResponse::Full { next: None };
    assert!(replies.eq([&MembershipEffect::Reply { request_id: RequestId(7), response }]));
}

/// Node 1 was removed together with this node, and has not learnt of that either.
#[test]
fn confirmation_by_another_removed_member_does_not_clear_a_denial() {
    let mut harness = Harness::member(2, &[1, 2, 3, 4, 5], false);
    harness.set_leader(None);
    [3, 4, 5].into_iter().for_each(|n| harness.step(MembershipEvent::LinkUp(node(n))));
    let mut denials = 0;
    for _ in 0..600 {
        harness.wait(S / 10);
        for effect in std::mem::take(&mut harness.out) {
            let MembershipEffect::AskNode { ticket, node: asked, .. } = effect else { continue };
            let response = match asked == node(1) {
                true => MembershipResponse::NotLeader { leader: None },
                false => MembershipResponse::NoMember { epoch: 9 },
            };
            denials += usize::from(asked != node(1));
            harness.step(MembershipEvent::Response {
                ticket,
                by: Some(asked),
                response: Ok(response),
            });
        }
    }
    assert!(!harness.membership.is_member());
    assert_eq!(denials, 2);
}
