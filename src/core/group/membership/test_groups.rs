//! How a node finds a group, when a group says that it has no majority, and which group goes to which.

use std::{collections::BTreeSet, sync::Arc};

use super::*;
use crate::{
    group::{
        RetrievalMode, Settings, StorageMode,
        offer::{FoundGroups, Offer, Whereabouts},
        table::{Seat, TableCommand},
    },
    world::Position,
};

const S: u64 = 1_000_000;
const GROUP: &str = "group-g";

fn node(n: u8) -> NodeId {
    NodeId::from_key([n; 32])
}

fn seat(n: u8, permanent: bool) -> Seat {
    let member = Member {
        node: node(n),
        rest: String::new(),
        peer: format!("n{n}:1"),
        storage: String::new(),
        position: Position::default(),
    };
    Seat { member, claim: 1, permanent }
}

fn config() -> MembershipConfig {
    let settings = Settings {
        storage_mode: StorageMode::Fast,
        retrieval_mode: RetrievalMode::Fast,
        migration: false,
        replication_factor: 3,
    };
    MembershipConfig::with(5, settings)
}

fn offer(group: &str, super_peer: u8, members: u32) -> Offer {
    Offer {
        group: group.into(),
        super_peer: node(super_peer),
        peer: format!("n{super_peer}:1"),
        site: Position::default(),
        members,
        capacity: 5,
        permanent: false,
        since: UnixSecs(1),
        is_published: false,
        epoch: 3,
        seq: 1,
        world: crate::world::World { width: 10.0, height: 10.0 },
        extent: None,
    }
}

/// One node's membership, a clock, and a shell that does at once what concerns this node alone.
struct Bench {
    core: Membership,
    now: u64,
    log: LogState,
    /// What was wanted of others.
    out: Vec<MembershipEffect>,
    /// What became of the majority.
    majority: Vec<bool>,
}

impl Bench {
    /// A node that starts without a group.
    fn free(n: u8) -> Self {
        Self::new(n, false, Durable::default(), LogState::default())
    }

    /// Node `this` of a group that node 1 leads, and a link to node 1.
    fn seated(this: u8, members: &[u8], permanent: bool) -> Self {
        let mut table = GroupTable::found(GROUP.into(), seat(1, permanent), config().settings, 5);
        let others = members.iter().filter(|n| **n != 1);
        let add: Vec<_> = others.map(|n| seat(*n, false)).collect();
        if !add.is_empty() {
            table.apply(&TableCommand::Change { add, remove: Vec::new() });
            table.apply(&TableCommand::Acknowledge { node: node(1), epoch: 2 });
        }
        let voters: BTreeSet<_> = members.iter().map(|n| node(*n)).collect();
        let log = LogState {
            table: Some(Arc::new(table)),
            term: 1,
            leader: Some(node(1)),
            settled_voters: voters.clone(),
            voters,
            quorum_silent_ms: (this == 1).then_some(0),
            ..LogState::default()
        };
        let durable = Durable { claim: 1, home: Some(GROUP.into()), ..Durable::default() };
        let mut bench = Self::new(this, permanent, durable, log);
        bench.step(MembershipEvent::LinkUp(node(1)));
        bench
    }

    fn new(n: u8, permanent: bool, durable: Durable, log: LogState) -> Self {
        let member = seat(n, permanent).member;
        let core = Membership::new(config(), member, permanent, durable, 7);
        let mut bench =
            Self { core, now: S, log: log.clone(), out: Vec::new(), majority: Vec::new() };
        bench.step(MembershipEvent::Started { log });
        bench.majority.clear();
        bench
    }

    fn step(&mut self, event: MembershipEvent) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            self.now += 1_000;
            let had_majority = self.core.has_majority();
            let effects = self.core.step(Now::at(MonotonicUs(self.now)), event, &());
            let has_majority = self.core.has_majority();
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

    fn leader(&mut self, leader: Option<u8>) {
        self.log = LogState {
            leader: leader.map(node),
            term: self.log.term + 1,
            quorum_silent_ms: None,
            ..self.log.clone()
        };
        self.step(MembershipEvent::LogChanged(self.log.clone()));
    }

    /// Ends the last search.
    fn finds(&mut self, offers: &[Offer]) {
        self.found(FoundGroups { offers: offers.to_vec(), ..FoundGroups::default() });
    }

    fn found(&mut self, found: FoundGroups) {
        let (ticket, _) = self.search();
        self.step(MembershipEvent::Found { ticket, found });
    }

    /// Returns the last search, and what ends it.
    fn search(&self) -> (Ticket, SearchGoal) {
        let searched = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Find { ticket, enough, .. } => Some((*ticket, enough.clone())),
            _ => None,
        });
        searched.expect("a search")
    }

    /// Answers the last question.
    fn answered(&mut self, by: u8, answer: Result<MembershipAnswer, AskFailure>) {
        let asked = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::AskAddress { ticket, .. }
            | MembershipEffect::AskNode { ticket, .. } => Some(*ticket),
            _ => None,
        });
        let ticket = asked.expect("a question");
        self.step(MembershipEvent::Answered { ticket, by: Some(node(by)), answer });
    }

    /// Answers a question of another super-peer.
    fn asked_for_room(&mut self, from: u8, members: u32) -> MembershipAnswer {
        let question = MembershipRequest::Room { group: GROUP.into(), members };
        self.step(MembershipEvent::Asked { from: node(from), request: RequestId(9), question });
        match self.out.iter().rev().find(|effect| matches!(effect, MembershipEffect::Reply { .. }))
        {
            Some(MembershipEffect::Reply { answer, .. }) => answer.clone(),
            _ => panic!("no reply"),
        }
    }

    /// Returns where the other members are, as this one knows.
    fn links(&self) -> BTreeMap<NodeId, String> {
        let links = self.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::KeepLinks(links) => Some(links.clone()),
            _ => None,
        });
        links.expect("links")
    }

    fn asked_addresses(&self) -> Vec<&str> {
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

/// Issue 3: a node whose group had ended, and found the next one full, was sent on to its own old group. It asked itself
/// for a place until its patience for a join was over: half a minute.
#[test]
fn a_full_group_sends_nobody_to_a_group_of_its_own() {
    let mut bench = Bench::free(2);
    bench.finds(&[offer("group-a", 1, 4)]);
    assert_eq!(bench.core.state(), RoleState::Joining);
    assert_eq!(bench.asked_addresses(), ["n1:1"]);
    bench.answered(1, Ok(MembershipAnswer::Full { next: Some(offer("group-own", 2, 1)) }));
    assert_eq!(bench.core.state(), RoleState::Discovering);
    assert_eq!(bench.asked_addresses(), ["n1:1"]);
    // Nor does it find the way there itself.
    bench.finds(&[offer("group-a", 1, 4), offer("group-own", 2, 1)]);
    assert_eq!(bench.core.state(), RoleState::Discovering);
}

#[test]
fn a_node_says_which_group_it_waits_for_and_for_what() {
    let mut bench = Bench::free(2);
    assert_eq!(bench.core.waits_for(), None);
    bench.finds(&[offer("group-a", 1, 4)]);
    for (answer, wait) in [
        (MembershipAnswer::NotLeader { leader: None }, JoinWait::Election),
        (MembershipAnswer::Later { after_ms: 50 }, JoinWait::Change),
    ] {
        bench.answered(1, Ok(answer));
        let (group, address) = ("group-a".into(), "n1:1".into());
        assert_eq!(bench.core.waits_for(), Some(GroupWait { group, address, wait }));
        bench.wait(S);
    }
}

#[test]
fn a_group_that_does_not_answer_is_given_up_soon() {
    let mut bench = Bench::free(2);
    bench.finds(&[offer("group-a", 1, 4)]);
    for failure in [AskFailure::Unreachable, AskFailure::Unknown, AskFailure::Refused] {
        assert_eq!(bench.core.state(), RoleState::Joining);
        bench.answered(1, Err(failure));
        bench.finds(&[offer("group-a", 1, 4)]);
        bench.wait(3 * S);
    }
    assert_eq!(bench.core.state(), RoleState::Discovering);
    // One that has said yes is waited for.
    bench.finds(&[offer("group-b", 3, 4)]);
    bench.answered(3, Ok(MembershipAnswer::Done));
    for _ in 0..4 {
        bench.wait(3 * S);
        bench.answered(3, Err(AskFailure::Unreachable));
        bench.finds(&[]);
    }
    assert_eq!(bench.core.state(), RoleState::Joining);
}

#[test]
fn no_group_is_founded_while_a_configured_address_is_still_tried() {
    let mut bench = Bench::free(2);
    let founds = |bench: &Bench| {
        bench.out.iter().any(|effect| matches!(effect, MembershipEffect::FoundLog { .. }))
    };
    for _ in 0..2 {
        bench.wait(6 * S);
        bench.found(FoundGroups { is_trying: true, ..FoundGroups::default() });
        assert!(!founds(&bench));
    }
    bench.wait(S);
    bench.finds(&[]);
    assert!(founds(&bench));
    // One that is tried for ever holds up nobody.
    let mut bench = Bench::free(2);
    bench.wait(21 * S);
    bench.found(FoundGroups { is_trying: true, ..FoundGroups::default() });
    assert!(founds(&bench));
}

#[test]
fn a_search_ends_with_the_first_group_that_is_not_passed_over() {
    let mut bench = Bench::free(2);
    bench.finds(&[offer("group-a", 1, 4)]);
    bench.answered(1, Ok(MembershipAnswer::Full { next: None }));
    let (_, enough) = bench.search();
    let found =
        |offers: &[Offer]| FoundGroups { offers: offers.to_vec(), ..FoundGroups::default() };
    assert!(!enough.is_met(&found(&[offer("group-a", 1, 4)])), "it was full a moment ago");
    assert!(!enough.is_met(&found(&[offer("group-b", 3, 5)])));
    assert!(enough.is_met(&found(&[offer("group-a", 1, 4), offer("group-b", 3, 4)])));
}

/// Issue 14: a stranger offered more groups than anybody can ask, and a newcomer founded its own beside the one that was there.
#[test]
fn groups_that_are_not_there_keep_nobody_from_one_that_is() {
    let mut bench = Bench::free(2);
    let forged: Vec<_> = (10..74).map(|n| offer(&format!("forged-{n}"), n, 1)).collect();
    bench.finds(&forged);
    for _ in 0..3 {
        bench.answered(10, Err(AskFailure::Unreachable));
        bench.finds(&forged);
        bench.wait(3 * S);
    }
    assert_eq!(bench.core.state(), RoleState::Discovering);
    let (ticket, enough) = bench.search();
    let mut found = FoundGroups { offers: forged, ..FoundGroups::default() };
    assert!(!enough.is_met(&found), "others may answer yet");
    found.offers.push(offer("group-a", 1, 4));
    let (peer, group) = ("n3:1".into(), "group-a".into());
    found.whereabouts.push(Whereabouts { node: node(3), peer, group });
    assert!(enough.is_met(&found));
    bench.step(MembershipEvent::Found { ticket, found });
    assert_eq!(bench.asked_addresses().last(), Some(&"n1:1"));
}

/// Issue 3: each ordinary election was logged as the loss of the majority.
#[test]
fn an_election_is_no_lost_majority() {
    let mut bench = Bench::seated(2, &[1, 2, 3], false);
    assert_eq!(bench.core.state(), RoleState::Peer);
    bench.leader(None);
    assert_eq!(bench.core.state(), RoleState::Electing);
    bench.wait(3 * S);
    assert!(bench.core.has_majority());
    bench.step(MembershipEvent::LinkUp(node(3)));
    bench.leader(Some(3));
    assert_eq!(bench.core.state(), RoleState::Peer);
    assert!(bench.majority().is_empty());
    // One that is not over when the longest election is over is no election any more.
    bench.leader(None);
    bench.wait(11 * S);
    assert!(!bench.core.has_majority());
    assert_eq!(bench.majority(), [false]);
    bench.leader(Some(3));
    assert_eq!(bench.majority(), [false, true]);
}

#[test]
fn a_new_super_peer_may_say_once_that_it_knows_of_no_majority() {
    let mut bench = Bench::seated(2, &[1, 2, 3], false);
    let word = |majority| {
        let doubts = BTreeSet::new();
        Ok(MembershipAnswer::Member { epoch: 3, majority, leases: majority, doubts })
    };
    for (said, state) in [
        (false, RoleState::Peer),
        (true, RoleState::Peer),
        (false, RoleState::Peer),
        (false, RoleState::Electing),
        (true, RoleState::Peer),
    ] {
        bench.wait(30 * S);
        bench.answered(1, word(said));
        assert_eq!(bench.core.state(), state);
    }
}

/// Issue 3: two members that came back with other addresses at the same moment, one of which was elected, did not find
/// each other though all others had a link to both.
#[test]
fn members_tell_each_other_where_the_super_peer_is() {
    let mut bench = Bench::seated(2, &[1, 2, 3], false);
    assert_eq!(bench.links()[&node(3)], "n3:1");
    bench.leader(Some(3));
    let question = MembershipRequest::Health(HealthReport {
        group: GROUP.into(),
        claim: 1,
        epoch: 3,
        reached: BTreeSet::new(),
        published: None,
        extent: None,
    });
    bench.step(MembershipEvent::Asked { from: node(1), request: RequestId(1), question });
    let answer = bench.out.iter().rev().find_map(|effect| match effect {
        MembershipEffect::Reply { answer, .. } => Some(answer.clone()),
        _ => None,
    });
    let said =
        |address: &str| MembershipAnswer::NotLeader { leader: Some((node(3), address.to_owned())) };
    assert_eq!(answer, Some(said("n3:1")));
    // There is no link to the new super-peer, so that another member is asked now and then.
    let asked_another = (0..60).any(|_| {
        bench.wait(6 * S);
        let asked = bench.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::AskNode { node, .. } => Some(*node),
            _ => None,
        });
        let is_another = asked == Some(node(1));
        let answer = if is_another { Ok(said("n3:2")) } else { Err(AskFailure::Unreachable) };
        bench.answered(1, answer);
        is_another
    });
    assert!(asked_another);
    assert_eq!(bench.links()[&node(3)], "n3:2");
}

/// Issue 14 (simulation, seed 6623107545214934067): a copy of a member had taken its place. The original said for a moment yet where it was,
/// and the super-peer looked for the member there for ever.
#[test]
fn a_member_that_is_linked_is_not_looked_for_elsewhere() {
    let mut bench = Bench::seated(2, &[1, 2, 3], false);
    let place = Whereabouts { node: node(3), peer: "n3:9".into(), group: GROUP.into() };
    let found = FoundGroups { whereabouts: vec![place], ..FoundGroups::default() };
    bench.leader(None);
    bench.wait(3 * S);
    bench.step(MembershipEvent::LinkUp(node(3)));
    bench.found(found.clone());
    assert_eq!(bench.links()[&node(3)], "n3:1");
    bench.step(MembershipEvent::LinkDown(node(3)));
    bench.wait(15 * S);
    bench.found(found);
    assert_eq!(bench.links()[&node(3)], "n3:9");
}

/// Issue 3 (simulation, seed 10359302563005418271): one proposal that failed left a group that was to end neither open
/// nor dissolved, for ever.
#[test]
fn the_end_of_a_group_is_written_until_it_stands_or_the_room_is_kept_no_more() {
    let mut bench = Bench::seated(1, &[1], false);
    bench.wait(10 * S);
    let other = offer("group-other", 2, 3);
    bench.finds(std::slice::from_ref(&other));
    bench.answered(2, Ok(MembershipAnswer::Room(other)));
    let announced = |bench: &Bench| {
        bench.out.iter().rev().find_map(|effect| match effect {
            MembershipEffect::Announce(offer) => Some(offer.is_some()),
            _ => None,
        })
    };
    assert_eq!(announced(&bench), Some(false), "nobody is to come any more");
    let mut proposed = 0;
    for _ in 0..60 {
        let ends = bench.out.iter().filter_map(|effect| match effect {
            MembershipEffect::Propose { ticket, command: TableCommand::Dissolve { into } } => {
                assert_eq!(into.as_deref(), Some("group-other"));
                Some(*ticket)
            }
            _ => None,
        });
        let ends: Vec<_> = ends.collect();
        bench.out.retain(|effect| !matches!(effect, MembershipEffect::Propose { .. }));
        proposed += ends.len();
        for ticket in ends {
            bench.step(MembershipEvent::Proposed { ticket, outcome: Err(ProposeFailure::Unknown) });
        }
        bench.wait(S / 4);
    }
    assert!(proposed > 2, "it is proposed again: {proposed}");
    assert_eq!(announced(&bench), Some(true), "it is open again");
}

/// A dedicated super-peer that comes to a provisional group takes it over; were it to give that group room first, the
/// group would end instead.
#[test]
fn a_new_dedicated_super_peer_gives_room_once_it_has_nobody_to_take_over() {
    let mut bench = Bench::seated(1, &[1], true);
    assert_eq!(bench.core.state(), RoleState::PermanentSuperPeer);
    let refused = MembershipAnswer::Refused(MembershipRefusal::NoRoom);
    assert_eq!(bench.asked_for_room(2, 3), refused);
    bench.wait(11 * S);
    assert!(matches!(bench.asked_for_room(2, 3), MembershipAnswer::Room(_)));
}

/// Where groups have cells, that of a dedicated super-peer stays, also when it is started again with nobody beside it.
#[test]
fn a_dedicated_super_peer_that_is_alone_keeps_its_cell() {
    for has_cells in [false, true] {
        let mut bench = Bench::seated(1, &[1], true);
        bench.core.config.voronoi_grouping = has_cells;
        bench.wait(S);
        bench.finds(&[offer("group-other", 2, 3)]);
        assert_eq!(bench.asked_addresses().is_empty(), has_cells);
    }
}

/// What a member has kept is too old to go on from (rule 3): its claim is void, and it looks for a place under the next one
/// (rule 13).
#[test]
fn a_member_that_was_left_behind_comes_back_under_another_claim() {
    let mut bench = Bench::seated(2, &[1, 2, 3], false);
    bench.step(MembershipEvent::LeftBehind);
    assert_eq!(*bench.core.durable(), Durable { claim: 2, ..Durable::default() });
    assert_eq!(bench.core.state(), RoleState::Discovering);
    let removed =
        MembershipEffect::Report(MembershipReport::Removed { group: GROUP.into(), claim: 1 });
    assert!(bench.out.contains(&removed), "its registers go with the claim");
}

/// Issue 3: a provisional group whose founder was started with nobody to start from stayed alone for ever.
#[test]
fn a_founder_that_knew_nobody_looks_for_a_better_group_too() {
    let mut alone = config();
    alone.has_sources = false;
    let log = Bench::seated(1, &[1], false).log;
    let durable = Durable { claim: 1, home: Some(GROUP.into()), ..Durable::default() };
    let core = Membership::new(alone, seat(1, false).member, false, durable, 7);
    let mut bench = Bench { core, now: S, log: log.clone(), out: Vec::new(), majority: Vec::new() };
    bench.step(MembershipEvent::Started { log });
    bench.wait(10 * S);
    bench.finds(&[offer("group-other", 2, 3)]);
    assert_eq!(bench.asked_addresses(), ["n2:1"]);
}
