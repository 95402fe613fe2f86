//! Decides whether a node that has reached no group is the founder (rule 33).
//!
//! A fresh node that precedes all nodes of a search *claims* the founding, and searches again. It
//! founds only if that search finds no other claim. Of two nodes that reach each other, the later
//! claim therefore sees the earlier one.

use std::collections::BTreeSet;

use crate::{
    group::{
        advert::{FoundGroups, Seeker},
        founding::{Candidacy, Candidate, FounderRank, FoundingWait},
    },
    membership::SearchGoal,
    model::node_id::NodeId,
};

/// What a node knows of an existing network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// Nothing.
    Fresh,
    /// An earlier process has belonged to a network.
    Former,
    /// An operator has said that there is none.
    Permitted,
    /// This process has reached one, and its last search has too.
    Reached,
    /// This process has reached one, but its last search has not.
    LostContact,
}

/// The next step of a node that has reached no group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::membership) enum Verdict {
    Found,
    /// Search again at once, with the claim announced.
    Confirm,
    /// Begin a new discovery window.
    Wait,
}

#[derive(Debug, Default)]
struct Claim {
    /// The fresh nodes that have responded since the search that led to the claim.
    answered: BTreeSet<NodeId>,
    /// Those of the last search.
    expected: BTreeSet<NodeId>,
}

#[derive(Debug)]
pub(in crate::membership) struct Founding {
    this: Candidate,
    standing: Standing,
    claim: Option<Claim>,
    nominee: Option<Candidate>,
    /// What the last search has left a fresh node waiting for.
    wait: Option<FoundingWait>,
}

impl Founding {
    pub fn new(node: NodeId, is_permanent: bool, requires_init: bool) -> Self {
        let rank = if requires_init { FounderRank::Waiting } else { FounderRank::Seed };
        let this = Candidate { rank, is_peer: !is_permanent, node };
        Self { this, standing: Standing::Fresh, claim: None, nominee: None, wait: None }
    }

    /// Records that the data directory has belonged to a network.
    pub fn on_former_membership(&mut self) {
        self.standing = Standing::Former;
    }

    pub fn on_network_reached(&mut self) {
        (self.standing, self.claim) = (Standing::Reached, None);
    }

    pub fn on_network_missed(&mut self) {
        if self.standing == Standing::Reached {
            self.standing = Standing::LostContact;
        }
    }

    /// Executes `nomad init`. Returns whether that has changed anything.
    pub fn permit(&mut self) -> bool {
        let is_new =
            matches!(self.standing, Standing::Fresh | Standing::Former | Standing::LostContact);
        if is_new {
            (self.standing, self.this.rank) = (Standing::Permitted, FounderRank::Permitted);
            (self.claim, self.wait) = (None, None);
        }
        is_new
    }

    pub fn withdraw_claim(&mut self) {
        self.claim = None;
    }

    /// Returns whether the node knows of a network, so that it takes no part in the choice of a founder.
    pub fn knows_network(&self) -> bool {
        matches!(self.standing, Standing::Former | Standing::Reached | Standing::LostContact)
    }

    /// Returns what the node announces. The overlay adds what follows from the bootstrap addresses.
    pub fn candidacy(&self) -> Option<Candidacy> {
        let (rank, nominee, is_claiming) = (self.this.rank, self.nominee, self.claim.is_some());
        (!self.knows_network()).then_some(Candidacy {
            rank,
            is_claiming,
            nominee,
            contacts: Vec::new(),
        })
    }

    /// Returns why the node founds no network, as far as that is known.
    pub fn wait(&self) -> Option<FoundingWait> {
        match self.standing {
            Standing::Former => Some(FoundingWait::FormerMember),
            Standing::Reached | Standing::LostContact => Some(FoundingWait::ReachedNetwork),
            _ if self.this.rank == FounderRank::Waiting => Some(FoundingWait::Init),
            Standing::Fresh | Standing::Permitted => self.wait.clone(),
        }
    }

    /// Returns the goal of the search that confirms a claim.
    pub fn confirmation(&self) -> Option<SearchGoal> {
        let Claim { answered, expected } = self.claim.as_ref()?;
        let is_permitted = self.standing == Standing::Permitted;
        let answered = (!is_permitted).then(|| answered.clone());
        Some(SearchGoal::Answers { expected: expected.clone(), answered })
    }

    /// Decides after a search that has reached no group. `has_doubts` if an advert or a responder
    /// that is not searching suggests a network.
    pub fn decide(&mut self, found: &FoundGroups, has_doubts: bool) -> Verdict {
        let earlier = self.claim.take();
        if self.knows_network() || self.this.rank == FounderRank::Waiting {
            return Verdict::Wait;
        }
        let this = Candidate { rank: found.bootstrap.rank(self.this.rank), ..self.this };
        let is_permitted = self.standing == Standing::Permitted;
        self.nominee = found.seekers.iter().filter_map(candidate).min().filter(|it| *it < this);
        let has_doubts = has_doubts || found.seekers.iter().any(|it| it.candidacy.is_none());
        let rival = found.seekers.iter().filter_map(|seeker| rival_of(this, seeker)).min();
        self.wait = match rival {
            _ if has_doubts && !is_permitted => Some(FoundingWait::OtherNodes),
            Some(_) if this.rank == FounderRank::Unsure => {
                Some(FoundingWait::Addresses(found.bootstrap.silent.clone()))
            }
            Some(Candidate { rank: FounderRank::Unsure, node, .. }) => {
                Some(FoundingWait::UnsureNode(node))
            }
            Some(rival) => Some(FoundingWait::Founder(rival.node)),
            None if is_permitted => None,
            None => with_unheard_contact(this.node, found).map(FoundingWait::UnsureNode),
        };
        if self.wait.is_some() {
            return Verdict::Wait;
        }
        let (was_claiming, mut claim) = (earlier.is_some(), earlier.unwrap_or_default());
        claim.expected = found.seekers.iter().map(|seeker| seeker.node).collect();
        claim.answered.extend(&claim.expected);
        claim.answered.retain(|node| found.bootstrap.connected.contains_key(node));
        let unanswered = found.bootstrap.unanswered(&claim.answered);
        if !unanswered.is_empty() && !is_permitted {
            self.wait = Some(FoundingWait::Addresses(unanswered));
        } else if was_claiming && !(is_permitted && found.is_trying) {
            return Verdict::Found;
        }
        self.claim = Some(claim);
        Verdict::Confirm
    }
}

fn candidate(seeker: &Seeker) -> Option<Candidate> {
    let rank = seeker.candidacy.as_ref()?.rank;
    Some(Candidate { rank, is_peer: !seeker.permanent, node: seeker.node })
}

/// Returns a seeker with a bootstrap node that has not responded. This node's own are checked separately.
fn with_unheard_contact(this: NodeId, found: &FoundGroups) -> Option<NodeId> {
    let responders = found.seekers.iter().map(|seeker| seeker.node);
    let own = found.bootstrap.connected.keys().copied();
    let known = BTreeSet::from_iter(responders.chain(own).chain([this]));
    let is_unheard = |it: &Candidacy| it.contacts.iter().any(|node| !known.contains(node));
    found.seekers.iter().find(|it| it.candidacy.as_ref().is_some_and(is_unheard)).map(|it| it.node)
}

/// Returns the node that a seeker's response puts before `this`: its nominee, or the seeker itself.
fn rival_of(this: Candidate, seeker: &Seeker) -> Option<Candidate> {
    let (other, candidacy) = (candidate(seeker)?, seeker.candidacy.as_ref()?);
    let nominee = candidacy.nominee.filter(|it| *it < this && it.node != this.node);
    nominee.or((other < this || candidacy.is_claiming).then_some(other))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixtures::node, group::founding::BootstrapNodes};

    fn fresh(key: u8) -> Founding {
        Founding::new(node(key), false, false)
    }

    fn found(others: &[&Founding]) -> FoundGroups {
        let seeker = |other: &&Founding| Seeker {
            candidacy: other.candidacy(),
            ..Seeker::new(other.this.node, !other.this.is_peer)
        };
        FoundGroups { seekers: others.iter().map(seeker).collect(), ..FoundGroups::default() }
    }

    #[test]
    fn lowest_node_founds_after_a_second_search_and_the_other_waits_for_ever() {
        let (mut low, mut high) = (fresh(1), fresh(2));
        for _ in 0..100 {
            assert_eq!(high.decide(&found(&[&low]), false), Verdict::Wait);
        }
        assert_eq!(high.wait(), Some(FoundingWait::Founder(node(1))));
        assert_eq!(low.decide(&found(&[&high]), false), Verdict::Confirm);
        assert_eq!(low.decide(&found(&[&high]), false), Verdict::Found);
    }

    #[test]
    fn earlier_claim_of_a_higher_node_stops_a_lower_one() {
        let (mut low, mut high) = (fresh(1), fresh(2));
        assert_eq!(high.decide(&found(&[]), false), Verdict::Confirm);
        assert_eq!(low.decide(&found(&[&high]), false), Verdict::Wait);
        assert_eq!(high.decide(&found(&[&low]), false), Verdict::Wait);
        assert_eq!(low.decide(&found(&[&high]), false), Verdict::Confirm);
    }

    #[test]
    fn nominee_stops_a_node_that_has_not_reached_it() {
        let (low, mut middle, mut high) = (fresh(1), fresh(2), fresh(3));
        high.decide(&found(&[&low, &middle]), false);
        assert_eq!(middle.decide(&found(&[&high]), false), Verdict::Wait);
        assert_eq!(middle.wait(), Some(FoundingWait::Founder(node(1))));
    }

    #[test]
    fn every_bootstrap_address_must_answer_unless_an_operator_overrides() {
        let (mut this, other) = (fresh(1), fresh(2));
        let connected = [(node(2), "b:4001".to_owned())].into();
        let bootstrap =
            BootstrapNodes { connected, silent: vec!["c:4001".into()], are_all_foreign: false };
        let found = FoundGroups { bootstrap, ..found(&[&other]) };
        for _ in 0..100 {
            assert_eq!(this.decide(&found, false), Verdict::Confirm);
        }
        assert_eq!(this.wait(), Some(FoundingWait::Addresses(vec!["c:4001".into()])));
        assert!(this.permit());
        assert_eq!(
            [(); 2].map(|()| this.decide(&found, false)),
            [Verdict::Confirm, Verdict::Found]
        );
    }

    #[test]
    fn silent_address_of_another_node_stops_this_one_until_init() {
        let (mut this, other) = (fresh(1), fresh(2));
        let silent = BootstrapNodes { silent: vec!["c:4001".into()], ..BootstrapNodes::default() };
        let mut found = found(&[&other]);
        found.seekers = found.seekers.into_iter().map(|it| it.ranked_by(&silent)).collect();
        assert_eq!(this.decide(&found, false), Verdict::Wait);
        assert_eq!(this.wait(), Some(FoundingWait::UnsureNode(node(2))));
        assert!(this.permit());
        assert_eq!(this.decide(&found, false), Verdict::Confirm);
    }

    #[test]
    fn bootstrap_node_of_another_node_must_respond_too() {
        let (mut this, other, third) = (fresh(1), fresh(2), fresh(3));
        let connected = [(node(3), "c:4001".to_owned())].into();
        let bootstrap = BootstrapNodes { connected, ..BootstrapNodes::default() };
        let mut found = found(&[&third, &other]);
        let other = found.seekers.pop().unwrap().ranked_by(&bootstrap);
        let without_third = FoundGroups { seekers: vec![other.clone()], ..FoundGroups::default() };
        assert_eq!(this.decide(&without_third, false), Verdict::Wait);
        found.seekers.push(other);
        assert_eq!(this.decide(&found, false), Verdict::Confirm);
    }

    #[test]
    fn former_member_stops_itself_and_fresh_nodes_until_init() {
        let (mut this, mut former) = (fresh(1), fresh(2));
        former.on_former_membership();
        assert_eq!(former.decide(&found(&[]), false), Verdict::Wait);
        assert_eq!(this.decide(&found(&[&former]), false), Verdict::Wait);
        assert!(former.permit());
        assert_eq!(former.decide(&found(&[&this]), false), Verdict::Confirm);
        former.on_network_reached();
        assert!(!former.permit());
        assert_eq!(former.decide(&found(&[]), false), Verdict::Wait);
        former.on_network_missed();
        assert_eq!(former.decide(&found(&[]), false), Verdict::Wait);
        assert!(former.permit());
        assert_eq!(former.decide(&found(&[]), false), Verdict::Confirm);
    }
}
