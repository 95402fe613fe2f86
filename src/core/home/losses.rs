//! Groups that are lost for good (home rules 11 to 14), and those that have ended (home rule 19): who has said so, and which nodes have still
//! to hear it. Each node keeps all that it has heard, since they are few and small, and a name is never used again.
//!
//! Invariants: what is known once is known for ever, as it was heard first; a node is told again until it has it on its disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    GroupName,
    holder::{HolderPage, is_in_time},
    message::{HOLDERS, Signed, Statement},
    roster::Roster,
};
use crate::{
    group::offer::is_group_name,
    machine::{Core, Now},
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
    },
};

/// The most lost groups that are known, and the most that have ended. Each message has at most [`TOLD_MAX`] of them.
pub const LOST_MAX: usize = 4_096;
/// The most lost groups of which one message tells.
pub const TOLD_MAX: usize = 256;
/// The most nodes that are told at the same time.
const ACTIVE_MAX: usize = 16;
/// How long one that did not answer is left alone.
const AGAIN_US: u64 = 2_000_000;
/// How soon it is looked for objects of a group that was lost just now, how soon again if some are left, and how often else.
const LOOK_SOON_US: u64 = 10_000_000;
const LOOK_AGAIN_US: u64 = 60_000_000;
const LOOK_US: u64 = 3_600_000_000;

/// An operator's word that a group will never come back; or that of the group itself that it has ended, and nothing is left of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossWord {
    /// The group that is lost.
    pub lost: GroupName,
    /// The group of the node that the operator has told. It signs.
    pub by: GroupName,
    /// That node.
    pub node: NodeId,
    /// When that was, by the node's wall clock.
    pub at: UnixMs,
}

impl LossWord {
    /// Tells whether a group says of itself that it has ended.
    pub fn is_end(&self) -> bool {
        self.lost == self.by
    }
}

impl Statement for LossWord {
    fn group(&self) -> &GroupName {
        &self.by
    }

    fn text(&self) -> Vec<u8> {
        let mut text = b"nomad lost group, version 1\0".to_vec();
        for part in [self.lost.as_bytes(), self.by.as_bytes(), self.node.key()] {
            text.extend((part.len() as u64).to_be_bytes());
            text.extend(part);
        }
        text.extend(self.at.0.to_be_bytes());
        text
    }
}

impl Signed<LossWord> {
    /// Checks what another node has sent.
    ///
    /// # Errors
    /// Says what is wrong, for people.
    pub fn check_loss(&self, now: UnixMs) -> Result<(), &'static str> {
        let LossWord { lost, at, .. } = &self.word;
        if !is_group_name(lost) {
            return Err("it names no group");
        }
        if !is_in_time(now, *at) {
            return Err("the group is said to be lost in the future");
        }
        if self.is_true() { Ok(()) } else { Err("the group that is said to say so has not") }
    }
}

/// What a node has found out by itself about a group that is said to be lost. Any group can say that, so nobody acts on the word alone (home
/// rule 11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossEvidence {
    /// Seen from another group.
    Outside {
        /// Whether a majority of the group answers.
        answers: bool,
    },
    /// Seen by a member of that group.
    Inside {
        /// Whether its majority is there.
        has_majority: bool,
        /// How many nodes of other groups hold it for lost.
        agree: usize,
        /// How many do not.
        differ: usize,
    },
}

impl LossEvidence {
    /// Tells whether the word can be true. A member whose group has come back obeys what others have acted on meanwhile.
    pub fn is_convincing(self) -> bool {
        match self {
            Self::Outside { answers } => !answers,
            Self::Inside { has_majority, agree, differ } => {
                !has_majority || (agree > 0 && agree >= differ)
            }
        }
    }
}

/// The groups that are lost, each with who has said so.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostGroups {
    groups: BTreeMap<GroupName, Signed<LossWord>>, // invariant: at most LOST_MAX of each kind
}

impl LostGroups {
    /// Returns when a group was declared lost; `None` = it was not.
    pub fn since(&self, group: &str) -> Option<UnixMs> {
        let word = &self.groups.get(group)?.word;
        (!word.is_end()).then_some(word.at)
    }

    /// Tells whether a group has ended.
    pub fn has_ended(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|signed| signed.word.is_end())
    }

    /// Tells whether a group was declared lost, or has ended.
    pub fn has(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Tells whether there is one that was declared lost.
    pub fn has_losses(&self) -> bool {
        self.words().any(|signed| !signed.word.is_end())
    }

    /// Returns how many there are.
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Tells whether there are none.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns who has said so of each.
    pub fn words(&self) -> impl Iterator<Item = &Signed<LossWord>> {
        self.groups.values()
    }

    /// Takes in what was heard and checked. What was known before stays as it was. Returns what is new, or that there is no room for it.
    ///
    /// Anybody can found groups and end them: those that find no place are passed over, and take none from the lost ones.
    pub fn hear(&mut self, words: Vec<Signed<LossWord>>) -> Option<Vec<LossWord>> {
        let mut new = Vec::new();
        let mut ended = self.words().filter(|signed| signed.word.is_end()).count();
        for signed in words {
            if self.has(&signed.word.lost) || (signed.word.is_end() && ended >= LOST_MAX) {
                continue;
            }
            if signed.word.is_end() {
                ended += 1;
            } else if self.len() - ended >= LOST_MAX {
                return None;
            }
            new.push(signed.word.clone());
            self.groups.insert(Arc::clone(&signed.word.lost), signed);
        }
        Some(new)
    }

    /// Tells whether a holder of an object sees to it that some group takes it over: its last home was lost, as far as this page says, and
    /// the holder is among the `among` nearest ones.
    pub fn is_orphan(
        &self,
        (id, page): (&ObjectId, &HolderPage),
        (holder, among): (NodeId, usize),
        roster: &Roster,
    ) -> bool {
        page.last_home().is_some_and(|home| self.since(&home.group).is_some())
            && roster.holders(id).iter().take(among).any(|node| *node == holder)
    }
}

/// What a teller hears.
#[derive(Debug, Clone, PartialEq)]
pub enum TellerEvent {
    /// So many lost groups are known.
    Known(usize),
    /// These nodes are there.
    Nodes(Arc<Roster>),
    /// A [`TellerEffect::Tell`] has ended.
    Told {
        /// The node.
        node: NodeId,
        /// How many lost groups it was told of; `None` = it has not answered.
        count: Option<usize>,
    },
    /// A [`TellerEffect::Adopt`] has ended.
    Looked {
        /// How many objects could not be taken over now; `None` = it is not known.
        left: Option<usize>,
    },
    /// Time has passed.
    Tick,
}

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TellerEffect {
    /// See to it that objects of lost groups are taken over ([`LostGroups::is_orphan`]), then say [`TellerEvent::Looked`]. Nobody may ask
    /// for them before their copies are too old (home rules 12 and 16).
    Adopt {
        /// How many of the holders of an object see to it: the nearest one first, and the others if it is still not done.
        among: usize,
    },
    /// Tell this node of all lost groups, then say [`TellerEvent::Told`].
    Tell(NodeId),
}

/// Who has still to be told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TellerStanding {
    /// How many lost groups are told of.
    pub known: usize,
    /// How many nodes are being told.
    pub under_way: usize,
    /// How many have not answered, and are tried again and again.
    pub silent: usize,
}

/// Tells all nodes which groups are lost, and sees to it that their objects are taken over. Says nothing as long as there is none.
#[derive(Debug, Default)]
pub struct LossTeller {
    known: usize,
    nodes: BTreeSet<NodeId>,
    /// Of how many lost groups each node knows.
    told: BTreeMap<NodeId, usize>,
    active: BTreeSet<NodeId>,
    /// Until when those are left alone that did not answer.
    resting: BTreeMap<NodeId, MonotonicUs>,
    /// When it is looked next for objects of lost groups; `None` = it is being done, or there is no such group.
    look_at: Option<MonotonicUs>,
    /// How often it was looked since there was a new one.
    looks: usize,
}

impl LossTeller {
    /// Returns the nodes that have still to be told.
    fn untold(&self) -> impl Iterator<Item = NodeId> {
        let knows = |node: &NodeId| self.told.get(node).copied().unwrap_or_default() >= self.known;
        self.nodes.iter().copied().filter(move |node| !knows(node))
    }

    /// Returns how far it is.
    pub fn standing(&self) -> TellerStanding {
        let is_silent = |node: &NodeId| self.resting.contains_key(node);
        let (silent, under_way): (Vec<_>, Vec<_>) = self.untold().partition(is_silent);
        TellerStanding { known: self.known, under_way: under_way.len(), silent: silent.len() }
    }

    fn take(&mut self, now: MonotonicUs, event: TellerEvent) {
        match event {
            TellerEvent::Known(count) => {
                if count > self.known {
                    // Whoever was silent is asked again, for what is new.
                    self.resting.clear();
                    // First the others hear of it.
                    self.look_at = Some(now.plus_us(LOOK_SOON_US));
                    self.looks = 0;
                }
                self.known = count;
            }
            TellerEvent::Nodes(roster) => {
                self.nodes = roster.others().collect();
                // One that comes back may have lost its disk.
                self.told.retain(|node, _| self.nodes.contains(node));
                self.resting.retain(|node, _| self.nodes.contains(node));
            }
            TellerEvent::Told { node, count } => {
                self.active.remove(&node);
                match count {
                    Some(count) => {
                        self.resting.remove(&node);
                        self.told.insert(node, count);
                    }
                    None => {
                        self.resting.insert(node, now.plus_us(AGAIN_US));
                    }
                }
            }
            TellerEvent::Looked { left } => {
                let pause_us = if left == Some(0) { LOOK_US } else { LOOK_AGAIN_US };
                let next = now.plus_us(pause_us);
                self.look_at = Some(self.look_at.map_or(next, |at| at.min(next)));
            }
            TellerEvent::Tick => {}
        }
    }
}

impl Core for LossTeller {
    type Event = TellerEvent;
    type Effect = TellerEffect;
    type Shelf<'a> = ();

    fn step(&mut self, now: Now, event: TellerEvent, (): &()) -> Vec<TellerEffect> {
        let now = now.monotonic;
        self.take(now, event);
        let rests = |node: &NodeId| self.resting.get(node).is_some_and(|until| now < *until);
        let due = self.untold().filter(|node| !self.active.contains(node) && !rests(node));
        let due: Vec<_> = due.take(ACTIVE_MAX.saturating_sub(self.active.len())).collect();
        self.active.extend(&due);
        let look = self.look_at.take_if(|at| *at <= now).map(|_| {
            self.looks += 1;
            TellerEffect::Adopt { among: self.looks.min(HOLDERS) }
        });
        due.into_iter().map(TellerEffect::Tell).chain(look).collect()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        // With all places taken, the next end is an event.
        let waits = |node: &NodeId| !self.active.contains(node);
        let untold = self.untold().filter(waits).filter_map(|node| self.resting.get(&node));
        let untold = untold.min().copied().filter(|_| self.active.len() < ACTIVE_MAX);
        untold.into_iter().chain(self.look_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::message::tests::deed;

    const S: u64 = 1_000_000;
    const NOW: UnixMs = UnixMs(1_000_000);

    fn node(n: u8) -> NodeId {
        NodeId::from_key([n; 32])
    }

    fn word(lost: &str, by: u8) -> Signed<LossWord> {
        let deed = deed(by);
        let by = deed.group().into();
        Signed::new(LossWord { lost: lost.into(), by, node: node(1), at: NOW }, &deed).unwrap()
    }

    #[test]
    fn a_group_is_lost_for_ever_as_it_was_said_first() {
        let mut lost = LostGroups::default();
        let first = word("group-x", 1);
        assert_eq!(first.check_loss(NOW), Ok(()));
        assert_eq!(lost.hear(vec![first.clone()]), Some(vec![first.word.clone()]));
        let mut later = word("group-x", 3);
        later.word.at = UnixMs(NOW.0 + 5);
        assert!(later.check_loss(NOW).is_err(), "nobody has signed that");
        assert_eq!(lost.hear(vec![later]), Some(Vec::new()));
        assert_eq!((lost.since("group-x"), lost.since("group-y")), (Some(NOW), None));
        assert_eq!(lost.words().collect::<Vec<_>>(), [&first]);
    }

    #[test]
    fn a_group_that_lives_is_not_lost_whoever_says_so() {
        let outside = |answers| LossEvidence::Outside { answers }.is_convincing();
        assert!(outside(false) && !outside(true));
        let inside = |has_majority, agree, differ| {
            LossEvidence::Inside { has_majority, agree, differ }.is_convincing()
        };
        assert!(inside(false, 0, 9), "it cannot go on anyhow");
        assert!(inside(true, 5, 1), "the others have taken its objects over while it was away");
        assert!(!inside(true, 0, 0) && !inside(true, 1, 5));
    }

    #[test]
    fn a_group_that_has_ended_is_not_lost() {
        let (mut groups, own) = (LostGroups::default(), deed(1).group());
        let ended = word(&own, 1);
        assert_eq!(ended.check_loss(NOW), Ok(()));
        groups.hear(vec![ended, word("group-x", 1)]);
        assert!(groups.has_ended(&own) && groups.has(&own) && groups.since(&own).is_none());
        assert!(!groups.has_ended("group-x") && groups.since("group-x").is_some());
    }

    #[test]
    fn groups_that_have_ended_take_no_place_from_lost_ones() {
        let unsigned = |lost: String, by: String| {
            let (lost, by) = (lost.into(), by.into());
            Signed::unsigned(LossWord { lost, by, node: node(1), at: NOW })
        };
        let ended = |n| unsigned(format!("ended-{n}"), format!("ended-{n}"));
        let lost = |n| unsigned(format!("lost-{n}"), "by".to_owned());
        let mut groups = LostGroups::default();
        let new = groups.hear((0..LOST_MAX + 5).map(ended).collect()).unwrap();
        assert_eq!(new.len(), LOST_MAX);
        assert!(groups.hear((0..LOST_MAX).map(lost).collect()).is_some());
        assert_eq!((groups.len(), groups.hear(vec![lost(LOST_MAX)])), (2 * LOST_MAX, None));
    }

    #[test]
    fn nobody_speaks_for_another_group_or_of_the_future() {
        assert!(word("no name", 1).check_loss(NOW).is_err());
        assert!(word("group-x", 1).check_loss(UnixMs(0)).is_err());
        let mut forged = word("group-x", 1);
        forged.word.by = deed(3).group().into();
        assert!(forged.check_loss(NOW).is_err());
    }

    #[test]
    fn every_node_is_told_until_it_knows_and_again_when_it_comes_back() {
        let mut teller = LossTeller::default();
        let mut step = |s: u64, event| teller.step(Now::at(MonotonicUs(s * S)), event, &());
        let roster = |nodes: &[u8]| {
            TellerEvent::Nodes(Arc::new(Roster::new(node(1), nodes.iter().map(|n| node(*n)))))
        };
        let tell = |n| TellerEffect::Tell(node(n));
        let told = |n, count| TellerEvent::Told { node: node(n), count };
        assert_eq!(step(0, roster(&[2, 3])), [], "there is nothing to tell");
        assert_eq!(step(0, TellerEvent::Known(1)), [tell(2), tell(3)]);
        assert_eq!(step(1, told(2, Some(1))), []);
        assert_eq!(step(1, told(3, None)), []);
        assert_eq!(step(2, TellerEvent::Tick), [], "it is left alone for a while");
        assert_eq!(step(3, TellerEvent::Tick), [tell(3)]);
        assert_eq!(step(3, told(3, Some(1))), []);
        assert_eq!(step(4, TellerEvent::Known(2)), [tell(2), tell(3)]);
        assert_eq!(step(4, told(2, Some(2))), []);
        assert_eq!(step(4, told(3, Some(2))), []);
        assert_eq!(step(5, roster(&[3])), []);
        assert_eq!(step(6, roster(&[2, 3])), [tell(2)]);
        assert_eq!(step(14, TellerEvent::Tick), [TellerEffect::Adopt { among: 1 }]);
        assert_eq!(step(80, TellerEvent::Tick), [], "it is being done");
        assert_eq!(step(80, TellerEvent::Looked { left: Some(3) }), []);
        assert_eq!(step(140, TellerEvent::Tick), [TellerEffect::Adopt { among: 2 }]);
        assert_eq!(teller.standing(), TellerStanding { known: 2, under_way: 1, silent: 0 });
    }
}
