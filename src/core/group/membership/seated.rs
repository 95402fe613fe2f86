//! What a member does: it reports to the super-peer, does the rescan of a joint epoch, sends changes of its description,
//! campaigns when the super-peer is gone, and leaves when it was removed or when no majority comes back.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Answered, Denied, ENDED_MAX, HealthReport, Lived, Membership, MembershipAnswer,
    MembershipEffect, MembershipReport, MembershipRequest, MembershipStage, Purpose, SearchGoal,
    changing::ChangeWatch, lease::SilentMarks, leaving::OrderedLeave, moving::Goal, voter_count,
};
use crate::{
    group::{
        Member,
        offer::{FoundGroups, Offer},
        table::GroupTable,
    },
    model::{node_id::NodeId, time::MonotonicUs},
};

/// How soon something is asked again that the table does not show yet.
const RETRY_US: u64 = 1_000_000;
/// How often a super-peer has to say that it has no majority before it is believed.
const DENIALS_MAX: u32 = 2;
/// How many members that do not lead have to say that this node is no member, unless fewer can be asked: one alone may be wrong,
/// or bad.
const DENIERS_MIN: usize = 2;
/// How far apart voters of neighbouring rank campaign.
const RANK_US: u64 = 150_000;

/// A member's memory.
#[derive(Debug)]
pub(super) struct Seated {
    /// Whether the group has a majority now, as far as this node knows. During an election it has none.
    pub has_majority: bool,
    /// When one last did.
    majority_at: Lived,
    /// Whether one did since this node has its place, or was started.
    had_majority: bool,
    /// Whether it has been gone for longer than an election takes.
    pub has_lost_majority: bool,
    /// Whether as many members vote as can, or did since this node has its place.
    pub has_voters: bool,
    /// When it waits for that no longer: some of the others may be dead.
    voters_by: Lived,
    /// How often in a row the super-peer has said that it has no majority, or does not lead.
    denials: u32,
    leader: Option<NodeId>,
    term: u64,
    pub health_at: Lived,
    campaign_at: Option<Lived>,
    rescan: Rescan,
    /// The change of the members that is under way.
    pub change: Option<ChangeWatch>,
    tell_at: Lived,
    locate_at: Lived,
    located: BTreeMap<NodeId, String>,
    /// The members that have said that their claim is void: a link to them is no sign of a member.
    void: BTreeSet<(NodeId, u64)>,
    /// What was heard about this node's place from members that do not lead.
    hearsay: Hearsay,
    /// Where the super-peer says that the members go when the group has ended.
    pub onwards: Option<Offer>,
    pub leaving: Option<OrderedLeave>,
    /// Until when this node takes part (rule 14).
    pub lease: MonotonicUs,
    pub marks: SilentMarks,
}

/// What members that do not lead have answered to the question whether this node is one of them, since one last said yes.
#[derive(Debug, Default)]
struct Hearsay {
    /// Who says no.
    denied: BTreeSet<NodeId>,
    /// Who knows nothing, or does not answer.
    abstained: BTreeSet<NodeId>,
}

/// This node's part of the rescan of a joint epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rescan {
    No,
    Running(u64),
    Done(u64),
}

impl Seated {
    fn new(now: Lived, voters_by: Lived) -> Self {
        Self {
            has_majority: false,
            majority_at: now,
            had_majority: false,
            has_lost_majority: false,
            has_voters: false,
            voters_by,
            denials: 0,
            leader: None,
            term: 0,
            health_at: now,
            campaign_at: None,
            rescan: Rescan::No,
            change: None,
            tell_at: now,
            locate_at: now.plus(RETRY_US),
            located: BTreeMap::new(),
            void: BTreeSet::new(),
            hearsay: Hearsay::default(),
            onwards: None,
            leaving: None,
            lease: MonotonicUs(0),
            marks: SilentMarks::default(),
        }
    }

    pub(super) fn has_located_nobody(&self) -> bool {
        self.located.is_empty()
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving.is_some()
    }

    /// Tells whether the table is the one that the majority had a moment ago.
    pub(super) fn knows_table(&self) -> bool {
        self.had_majority && !self.has_lost_majority
    }
}

impl Membership {
    pub(super) fn seated(&mut self) -> Option<&mut Seated> {
        match &mut self.stage {
            MembershipStage::Seated(seated) => Some(seated),
            _ => None,
        }
    }

    pub(super) fn seated_ref(&self) -> Option<&Seated> {
        match &self.stage {
            MembershipStage::Seated(seated) => Some(seated),
            _ => None,
        }
    }

    pub(super) fn located(&self, node: NodeId) -> Option<String> {
        match &self.stage {
            MembershipStage::Seated(seated) => seated.located.get(&node).cloned(),
            _ => None,
        }
    }

    pub(super) fn take_seat(&mut self) {
        let now = self.pace.now();
        let seated = Seated::new(now, now.plus(self.config.election_timeout_us));
        self.has_log = true;
        self.doubts = 0;
        self.refused = None;
        self.arrive();
        let node = self.config.world;
        let world = self.table().and_then(|table| table.world).filter(|world| *world != node);
        if let Some(group) = world {
            self.report(MembershipReport::OtherWorld { group, node });
        }
        self.enter(MembershipStage::Seated(Box::new(seated)));
        self.on_seated_log();
    }

    /// The log of the group that this node is in has moved.
    pub(super) fn on_seated_log(&mut self) {
        let now = self.pace.now();
        let (leader, term) = (self.log.leader, self.log.term);
        if let Some(table) = self.table().cloned() {
            self.watch.retain(|node| table.seats.contains_key(node));
            if let Some(seated) = self.seated() {
                // A place in the table holds the address that it was found at only while that differs.
                seated.void.retain(|(node, claim)| {
                    table.seats.get(node).is_some_and(|seat| seat.claim == *claim)
                });
                seated.located.retain(|node, address| {
                    table.seats.get(node).is_some_and(|seat| seat.member.peer != *address)
                });
            }
        }
        let Some(seated) = self.seated() else { return };
        if (seated.leader, seated.term) == (leader, term) {
            return;
        }
        (seated.leader, seated.term) = (leader, term);
        seated.campaign_at = None;
        if leader.is_some() {
            // An election was just won, so a majority was there.
            seated.denials = 0;
            seated.majority_at = now;
            seated.health_at = now;
        }
    }

    pub(super) fn run_seated(&mut self) {
        let Some(table) = self.table().cloned() else { return };
        if table.dissolved.is_none() && self.lost.has_ended(&table.name) {
            // The end that others have seen is on its way into this node's log, or never comes there.
            self.remember_end(table.name.clone(), table.closing.clone());
            let goal = self.goal_of_leaving().unwrap_or(Goal::Look(table.closing.clone()));
            return self.go(goal);
        }
        if self.lost.since(&table.name).is_some() {
            self.on_declared_lost(table.name.clone());
            return;
        }
        if table.dissolved.is_some() {
            self.run_dissolved(&table);
            return;
        }
        if !self.is_seat_of_this(&table) {
            self.on_removed();
            return;
        }
        self.watch_majority();
        if self.gives_up() {
            return;
        }
        self.watch_lease(&table);
        self.watch_voters(&table);
        self.watch_change(&table);
        self.run_campaign();
        self.run_rescan();
        self.run_description();
        self.run_health();
        self.run_location();
        self.run_walk(&table);
        if self.leads() {
            self.run_lead();
        }
        self.run_leaving();
    }

    /// This node is no member any more.
    pub(super) fn on_removed(&mut self) {
        let goal = self.goal_of_leaving();
        if goal.is_none() {
            let group = self.durable.home.clone().unwrap_or_default();
            self.report(MembershipReport::Removed { group, claim: self.durable.claim });
        }
        self.go(goal.unwrap_or(Goal::Look(None)));
    }

    /// Others take over what this group has: it has to stop (home rule 14). What this node keeps of it goes along to the next one.
    fn on_declared_lost(&mut self, group: String) {
        self.note_given_up(&group);
        self.report(MembershipReport::DeclaredLost { group });
        let goal = self.end_leaving(&Err(Denied::Unknown)).unwrap_or(Goal::Look(None));
        self.go(goal);
    }

    fn watch_majority(&mut self) {
        let now = self.pace.now();
        let this = self.node();
        let silent_us = self.log.quorum_silent_ms.unwrap_or(0).saturating_mul(1_000);
        let is_silent = silent_us >= self.config.quorum_silent_us;
        let leader = self.log.leader;
        let is_linked = leader.is_some_and(|leader| self.watch.is_linked(leader));
        let patience_us = self.election_patience_us();
        let Some(seated) = self.seated() else { return };
        let present = match leader {
            Some(leader) if leader == this => !is_silent,
            Some(_) => is_linked && seated.denials < DENIALS_MAX,
            None => false,
        };
        seated.has_majority = present;
        seated.had_majority |= present;
        if present {
            seated.majority_at = now;
        }
        let (was_lost, lost_at) = (seated.has_lost_majority, seated.majority_at.plus(patience_us));
        let is_lost = !present && (was_lost || self.pace.is_due(lost_at));
        if let Some(seated) = self.seated() {
            seated.has_lost_majority = is_lost;
        }
    }

    /// Looks whether the group bears the loss of members as well as one of its size can. Until the voters have followed a
    /// newcomer, the loss of one of them may be the loss of the majority.
    fn watch_voters(&mut self, table: &GroupTable) {
        let wanted = voter_count(table.count(), self.config.voters);
        let has_them = self.log.settled_voters.len() as u32 >= wanted;
        let Some(seated) = self.seated_ref().filter(|seated| !seated.has_voters) else { return };
        let by = seated.voters_by;
        let is_over = (has_them && self.has_lease()) || self.pace.is_due(by);
        if let Some(seated) = self.seated() {
            seated.has_voters = is_over;
        }
    }

    /// Returns how long a group may be without a majority before that is more than an election.
    fn election_patience_us(&self) -> u64 {
        match self.config.quorum_loss_grace_us {
            0 => self.config.election_timeout_us,
            grace_us => self.config.election_timeout_us.min(grace_us / 4 * 3),
        }
    }

    /// Gives the place up when no majority came back within the grace. Returns whether it did.
    fn gives_up(&mut self) -> bool {
        let grace_us = self.config.quorum_loss_grace_us;
        let Some(seated) = self.seated() else { return false };
        let (present, until) = (seated.has_majority, seated.majority_at.plus(grace_us));
        if grace_us == 0 || present || !self.pace.is_due(until) {
            return false;
        }
        let group = self.durable.home.clone().unwrap_or_default();
        self.note_given_up(&group);
        self.report(MembershipReport::GaveUp { group });
        let goal = self.end_leaving(&Err(Denied::Unknown)).unwrap_or(Goal::Look(None));
        self.go(goal);
        true
    }

    /// A link to a member came up or broke.
    pub(super) fn on_link_of_member(&mut self, node: NodeId, is_up: bool) {
        let now = self.pace.now();
        let (leader, this) = (self.log.leader, self.node());
        let voters: Vec<_> =
            self.log.voters.iter().filter(|voter| Some(**voter) != leader).copied().collect();
        let rank = voters.iter().position(|voter| *voter == this);
        let jitter = self.pace.draw(RANK_US / 2);
        let lease_us = self.config.leader_lease_us;
        let Some(seated) = self.seated() else { return };
        if leader != Some(node) {
            return;
        }
        if is_up {
            seated.campaign_at = None;
            seated.health_at = now;
        } else if let (Some(rank), None) = (rank, seated.campaign_at) {
            seated.campaign_at = Some(now.plus(lease_us + rank as u64 * RANK_US + jitter));
        }
    }

    /// Campaigns as soon as the other voters may listen: while the super-peer's lease runs they do not.
    pub(super) fn campaign_after_lease(&mut self) {
        let at = self.pace.now().plus(self.config.leader_lease_us + RANK_US / 2);
        if let Some(seated) = self.seated() {
            seated.campaign_at = Some(at);
        }
    }

    fn run_campaign(&mut self) {
        let Some(at) = self.seated().and_then(|seated| seated.campaign_at) else { return };
        if self.pace.is_due(at) {
            if let Some(seated) = self.seated() {
                seated.campaign_at = None;
            }
            self.out.push(MembershipEffect::Campaign);
        }
    }

    fn run_rescan(&mut self) {
        let this = self.node();
        let Some(table) = self.table() else { return };
        let now_at = table.configuration();
        let epoch = now_at.epoch;
        let concerns = now_at.rescans(&this) && !table.acknowledged.contains(&this);
        let Some(seated) = self.seated() else { return };
        match seated.rescan {
            _ if !concerns => {}
            Rescan::Running(running) if running == epoch => {}
            Rescan::Done(done) if done == epoch => self.tell_rescanned(epoch),
            _ => {
                seated.rescan = Rescan::Running(epoch);
                self.out.push(MembershipEffect::Rescan { epoch });
            }
        }
    }

    pub(super) fn on_rescanned(&mut self, epoch: u64) {
        let now = self.pace.now();
        let Some(seated) = self.seated() else { return };
        if seated.rescan == Rescan::Running(epoch) {
            seated.rescan = Rescan::Done(epoch);
            seated.tell_at = now;
        }
    }

    fn tell_rescanned(&mut self, epoch: u64) {
        let Some((group, claim)) = self.home_and_claim() else { return };
        if self.leads() {
            self.note_rescanned(self.node(), epoch);
        } else if let Some(leader) = self.may_tell() {
            let question = MembershipRequest::Rescanned { group, claim, epoch };
            self.ask(leader, Purpose::Tell, question);
        }
    }

    fn run_description(&mut self) {
        let Some((group, claim)) = self.home_and_claim() else { return };
        let member = self.this.clone();
        let known = self.table().and_then(|table| table.seats.get(&member.node));
        let Some(known) = known.map(|seat| seat.member.clone()) else { return };
        if known == member {
            self.is_news = false;
            return;
        }
        // Others may say where a node stands, but only the node itself where it can be reached.
        if !self.is_news && (Member { position: member.position, ..known.clone() }) == member {
            self.this.position = known.position;
            return;
        }
        if self.leads() {
            self.note_described(member, claim);
        } else if let Some(leader) = self.may_tell() {
            let question = MembershipRequest::Describe { group, claim, member };
            self.ask(leader, Purpose::Tell, question);
        }
    }

    /// Returns the super-peer when something may be told to it now.
    fn may_tell(&mut self) -> Option<NodeId> {
        let leader = self.log.leader?;
        let at = self.seated()?.tell_at;
        if self.is_pending(|purpose| *purpose == Purpose::Tell) || !self.pace.is_due(at) {
            return None;
        }
        let tell_at = self.pace.about(RETRY_US);
        self.seated()?.tell_at = tell_at;
        Some(leader)
    }

    pub(super) fn home_and_claim(&self) -> Option<(String, u64)> {
        Some((self.durable.home.clone()?, self.durable.claim))
    }

    /// Reports to the super-peer. Without one, asks any member: a member knows if this node was removed.
    fn run_health(&mut self) {
        let Some((group, claim)) = self.home_and_claim() else { return };
        let Some(at) = self.seated().map(|seated| seated.health_at) else { return };
        let is_asking = self.is_pending(|purpose| matches!(purpose, Purpose::Health { .. }));
        if self.leads() || is_asking || !self.pace.is_due(at) {
            return;
        }
        let has_majority = self.is_backed();
        let every_us = self.report_every_us();
        let next_us = if has_majority { every_us } else { every_us.min(5 * RETRY_US) };
        let next_at = self.pace.about(next_us * 4 / 5);
        let lucky = self.pace.draw(u64::MAX);
        let this = self.node();
        let (epoch, to) = {
            let Some(table) = self.table() else { return };
            let linked = |node: &&NodeId| **node != this && self.watch.is_linked(**node);
            let others: Vec<_> = table.seats.keys().filter(linked).collect();
            // Whoever was not asked yet comes first, when one has denied this node its place.
            let new = others.iter().find(|node| !self.was_heard(node)).copied();
            let new = new.filter(|_| self.is_denied());
            let any = others.get((lucky % others.len().max(1) as u64) as usize).copied();
            let any = new.or(any).copied();
            // A silent super-peer is asked, but others too: it may be the one that is out of date, or be somewhere else.
            let leader = self.log.leader.filter(|leader| self.watch.is_linked(*leader));
            let to = leader.filter(|_| has_majority || lucky & (1 << 40) == 0).or(any);
            (table.epoch(), to)
        };
        if let Some(seated) = self.seated() {
            seated.health_at = next_at;
        }
        let Some(to) = to.filter(|to| *to != this) else { return };
        let mut reached = self.watch.links().clone();
        if let Some(seated) = self.seated() {
            for (node, _) in &seated.void {
                reached.remove(node);
            }
        }
        let (published, extent) = (self.published_since(), self.own_extent());
        let health = HealthReport { group, claim, epoch, reached, published, extent };
        let at = self.pace.clock();
        self.ask(to, Purpose::Health { to, at }, MembershipRequest::Health(health));
    }

    pub(super) fn on_health_answer(&mut self, to: NodeId, asked: MonotonicUs, answer: Answered) {
        let leader = self.log.leader;
        let Some(epoch) = self.table().map(|table| table.epoch()) else { return };
        match answer {
            Ok(MembershipAnswer::NoMember { epoch: theirs }) if theirs >= epoch => {
                if self.is_out_by(to, true) {
                    self.on_removed();
                }
                return;
            }
            Ok(MembershipAnswer::Dissolved { into }) => {
                if self.is_out_by(to, true) {
                    let goal = self.goal_of_leaving().unwrap_or(Goal::Look(into));
                    self.go(goal);
                }
                return;
            }
            Ok(MembershipAnswer::Refused(_)) | Err(_) if leader != Some(to) => {
                if self.is_out_by(to, false) {
                    self.on_removed();
                }
                return;
            }
            _ => {}
        }
        if let Some(seated) = self.seated() {
            seated.hearsay = Hearsay::default();
        }
        match answer {
            Ok(MembershipAnswer::Member { majority, leases, doubts, .. }) if leader == Some(to) => {
                self.take_word(majority);
                if majority {
                    self.take_lease(asked, leases);
                }
                self.hear(to);
                self.vouch_for(&doubts);
            }
            Ok(MembershipAnswer::NotLeader { leader: Some((node, address)) })
                if leader != Some(to) =>
            {
                self.locate(node, address);
            }
            // It leads this group no more, whatever the log says.
            Ok(_) if leader == Some(to) => self.take_word(false),
            _ => {}
        }
    }

    /// Takes note of an answer that is no yes. Tells whether this node is out of its group: the super-peer says so, or enough of the
    /// others, or all of them that know and can be asked.
    fn is_out_by(&mut self, by: NodeId, denies: bool) -> bool {
        if self.log.leader == Some(by) {
            return denies;
        }
        let now = self.pace.now();
        let Some(table) = self.table().cloned() else { return false };
        let Some(seated) = self.seated() else { return false };
        let Hearsay { denied, abstained } = &mut seated.hearsay;
        match denies {
            true => denied.insert(by),
            // Of interest only beside a no.
            false if denied.is_empty() => return false,
            false => abstained.insert(by),
        };
        let is_enough = denied.len() >= DENIERS_MIN;
        // The next one is asked at once.
        seated.health_at = now;
        let this = self.node();
        let linked = |node: &&NodeId| **node != this && self.watch.is_linked(**node);
        is_enough || table.seats.keys().filter(linked).all(|node| self.was_heard(node))
    }

    fn is_denied(&self) -> bool {
        self.seated_ref().is_some_and(|seated| !seated.hearsay.denied.is_empty())
    }

    fn was_heard(&self, node: &NodeId) -> bool {
        self.seated_ref().is_some_and(|seated| {
            let Hearsay { denied, abstained } = &seated.hearsay;
            denied.contains(node) || abstained.contains(node)
        })
    }

    /// Believes the super-peer that it has a majority. A super-peer that was just elected may not know it yet: it is asked again soon.
    fn take_word(&mut self, majority: bool) {
        let again_at = self.pace.about(RETRY_US / 2);
        let Some(seated) = self.seated() else { return };
        seated.denials = if majority { 0 } else { seated.denials.saturating_add(1) };
        if seated.denials == 1 {
            seated.health_at = again_at;
        }
    }

    /// Asks members that the super-peer cannot reach whether they still hold their claim.
    fn vouch_for(&mut self, doubts: &BTreeSet<NodeId>) {
        let Some(table) = self.table().cloned() else { return };
        for (node, seat) in table.seats.iter().filter(|(node, _)| doubts.contains(*node)) {
            let (node, claim, group) = (*node, seat.claim, table.name.clone());
            if node != self.node() && self.watch.is_linked(node) {
                let question = MembershipRequest::Confirm { group, claim };
                self.ask(node, Purpose::Vouch { node, claim }, question);
            }
        }
    }

    pub(super) fn on_vouched(&mut self, node: NodeId, claim: u64, answer: Answered) {
        if let (Some(seated), Ok(MembershipAnswer::Void)) = (self.seated(), answer) {
            seated.void.insert((node, claim));
        }
    }

    /// Without a majority: looks where the other members are now, in case all came back with other addresses.
    fn run_location(&mut self) {
        let Some(at) = self.seated().map(|seated| seated.locate_at) else { return };
        let is_looking = self.is_pending(|purpose| *purpose == Purpose::Locate);
        if self.is_backed() || is_looking || !self.pace.is_due(at) {
            return;
        }
        let window_us = self.config.discovery_window_us;
        let next_at = self.pace.about(window_us);
        if let Some(seated) = self.seated() {
            seated.locate_at = next_at;
        }
        self.find(Purpose::Locate, window_us, SearchGoal::Never);
    }

    pub(super) fn on_located(&mut self, found: FoundGroups) {
        let Some(group) = self.table().map(|table| table.name.clone()) else { return };
        for place in found.whereabouts.into_iter().filter(|place| place.group == group) {
            self.locate(place.node, place.peer);
        }
    }

    /// Takes note of where a member is said to be, if that is news. The link finds out whether it is true. Where one stands already, it is
    /// known: what is heard may be of a copy of the member that was put out.
    fn locate(&mut self, node: NodeId, peer: String) {
        if self.watch.is_linked(node) {
            return;
        }
        let is_news = self.table().and_then(|table| table.seats.get(&node)).is_some_and(|seat| {
            seat.member.peer != peer && peer.len() <= MembershipRequest::TEXT_BYTES_MAX
        });
        if let Some(seated) = self.seated().filter(|_| is_news) {
            seated.located.insert(node, peer);
        }
    }

    /// Remembers the end of a group, to tell members that missed it.
    pub(super) fn remember_end(&mut self, group: String, into: Option<String>) {
        if self.ended.iter().any(|(ended, _)| *ended == group) {
            return;
        }
        self.report(MembershipReport::Dissolved { group: group.clone(), into: into.clone() });
        self.ended.push_back((group, into));
        if self.ended.len() > ENDED_MAX {
            self.ended.pop_front();
        }
    }
}
