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
    holder::{LocationRecord, is_plausible_time},
    holder_message::{HOLDERS, Signed, Statement},
    known_peers::KnownPeers,
};
use crate::{
    group::advert::is_group_name,
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        trace::Traceable,
    },
    state_machine::{Now, StateMachine},
};

/// The most lost groups that are known, and the most that have ended. Each message has at most [`DECLARATIONS_PER_MESSAGE_MAX`] of them.
pub const LOST_MAX: usize = 4_096;
/// The most lost groups of which one message tells.
pub const DECLARATIONS_PER_MESSAGE_MAX: usize = 256;
/// The most nodes that are told at the same time.
const IN_FLIGHT_MAX: usize = 16;
/// How long one that did not answer is left alone.
const RETRY_US: u64 = 2_000_000;
/// How soon it is looked for objects of a group that was lost just now, how soon again if some are left, and how often else.
const FIRST_SCAN_DELAY_US: u64 = 10_000_000;
const SCAN_RETRY_US: u64 = 60_000_000;
const SCAN_INTERVAL_US: u64 = 3_600_000_000;

/// An operator's word that a group will never come back; or that of the group itself that it has ended, and nothing is left of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossDeclaration {
    /// The group that is lost.
    pub lost: GroupName,
    /// The group of the node that the operator has told. It signs.
    pub by: GroupName,
    /// That node.
    pub node: NodeId,
    /// When that was, by the node's wall clock.
    pub at: UnixMs,
}

impl LossDeclaration {
    /// Tells whether a group says of itself that it has ended.
    pub fn is_end(&self) -> bool {
        self.lost == self.by
    }
}

impl Statement for LossDeclaration {
    fn group(&self) -> &GroupName {
        &self.by
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let mut text = b"nomad lost group, version 1\0".to_vec();
        for part in [self.lost.as_bytes(), self.by.as_bytes(), self.node.key()] {
            text.extend((part.len() as u64).to_be_bytes());
            text.extend(part);
        }
        text.extend(self.at.0.to_be_bytes());
        text
    }
}

impl Signed<LossDeclaration> {
    /// Checks what another node has sent.
    ///
    /// # Errors
    /// Says what is wrong, for people.
    pub fn check_loss(&self, now: UnixMs) -> Result<(), &'static str> {
        let LossDeclaration { lost, at, .. } = &self.payload;
        if !is_group_name(lost) {
            return Err("it names no group");
        }
        if !is_plausible_time(now, *at) {
            return Err("the group is said to be lost in the future");
        }
        if self.verify() { Ok(()) } else { Err("the group that is said to say so has not") }
    }
}

/// What a node has found out by itself about a group that is said to be lost. Any group can say that, so nobody acts on the word alone (home
/// rule 11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossEvidence {
    /// Seen from another group.
    Outside {
        /// Whether a majority of the group answers.
        responds: bool,
    },
    /// Seen by a member of that group.
    Inside {
        /// Whether its majority is there.
        has_majority: bool,
        /// How many nodes of other groups hold it for lost.
        agree: usize,
        /// How many do not.
        disagree: usize,
    },
}

impl LossEvidence {
    /// Tells whether the word can be true. A member whose group has come back obeys what others have acted on meanwhile.
    pub fn is_convincing(self) -> bool {
        match self {
            Self::Outside { responds } => !responds,
            Self::Inside { has_majority, agree, disagree } => {
                !has_majority || (agree > 0 && agree >= disagree)
            }
        }
    }
}

/// The groups that are lost, each with who has said so.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostGroups {
    groups: BTreeMap<GroupName, Signed<LossDeclaration>>, // invariant: at most LOST_MAX of each kind
}

impl LostGroups {
    /// Returns when a group was declared lost; `None` = it was not.
    pub fn lost_at(&self, group: &str) -> Option<UnixMs> {
        let declaration = &self.groups.get(group)?.payload;
        (!declaration.is_end()).then_some(declaration.at)
    }

    /// Tells whether a group has ended.
    pub fn has_ended(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|signed| signed.payload.is_end())
    }

    /// Tells whether a group was declared lost, or has ended.
    pub fn contains(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Tells whether there is one that was declared lost.
    pub fn has_losses(&self) -> bool {
        self.declarations().any(|signed| !signed.payload.is_end())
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
    pub fn declarations(&self) -> impl Iterator<Item = &Signed<LossDeclaration>> {
        self.groups.values()
    }

    /// Takes in what was heard and checked. What was known before stays as it was. Returns what is new, or that there is no room for it.
    ///
    /// Anybody can found groups and end them: those that find no place are passed over, and take none from the lost ones.
    pub fn merge(
        &mut self,
        declarations: Vec<Signed<LossDeclaration>>,
    ) -> Option<Vec<LossDeclaration>> {
        let mut new = Vec::new();
        let mut ended = self.declarations().filter(|signed| signed.payload.is_end()).count();
        for signed in declarations {
            if self.contains(&signed.payload.lost) || (signed.payload.is_end() && ended >= LOST_MAX)
            {
                continue;
            }
            if signed.payload.is_end() {
                ended += 1;
            } else if self.len() - ended >= LOST_MAX {
                return None;
            }
            new.push(signed.payload.clone());
            self.groups.insert(Arc::clone(&signed.payload.lost), signed);
        }
        Some(new)
    }

    /// Tells whether a holder of an object sees to it that some group takes it over: its last home was lost, as far as this page says, and
    /// the holder is among the `among` nearest ones.
    pub fn is_orphan(
        &self,
        (id, location): (&ObjectId, &LocationRecord),
        (holder, among): (NodeId, usize),
        known_peers: &KnownPeers,
    ) -> bool {
        location.last_home().is_some_and(|home| self.lost_at(&home.group).is_some())
            && known_peers.holders(id).iter().take(among).any(|node| *node == holder)
    }
}

/// What a teller hears.
#[derive(Debug, Clone, PartialEq)]
pub enum BroadcasterEvent {
    /// So many lost groups are known.
    Known(usize),
    /// These nodes are there.
    Nodes(Arc<KnownPeers>),
    /// A [`BroadcasterEffect::Notify`] has ended.
    Notified {
        /// The node.
        node: NodeId,
        /// How many lost groups it was told of; `None` = it has not answered.
        count: Option<usize>,
    },
    /// A [`BroadcasterEffect::Adopt`] has ended.
    Scanned {
        /// How many objects could not be taken over now; `None` = it is not known.
        left: Option<usize>,
    },
    /// Time has passed.
    Tick,
}

impl Traceable for BroadcasterEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::Scanned { .. } => "Scanned",
            _ => "Notified",
        }
    }

    fn detail(&self) -> String {
        format!("{self:?}")
    }
}

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BroadcasterEffect {
    /// See to it that objects of lost groups are taken over ([`LostGroups::is_orphan`]), then say [`BroadcasterEvent::Scanned`]. Nobody may ask
    /// for them before their copies are too old (home rules 12 and 16).
    Adopt {
        /// How many of the holders of an object see to it: the nearest one first, and the others if it is still not done.
        among: usize,
    },
    /// Tell this node of all lost groups, then say [`BroadcasterEvent::Notified`].
    Notify(NodeId),
}

/// Who has still to be told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BroadcasterStatus {
    /// How many lost groups are told of.
    pub known: usize,
    /// How many nodes are being told.
    pub in_flight: usize,
    /// How many have not answered, and are tried again and again.
    pub unreachable: usize,
}

/// Tells all nodes which groups are lost, and sees to it that their objects are taken over. Says nothing as long as there is none.
#[derive(Debug, Default)]
pub struct LossBroadcaster {
    known: usize,
    nodes: BTreeSet<NodeId>,
    /// Of how many lost groups each node knows.
    notified: BTreeMap<NodeId, usize>,
    in_flight: BTreeSet<NodeId>,
    /// Until when those are left alone that did not answer.
    retry_at: BTreeMap<NodeId, MonotonicUs>,
    /// When it is looked next for objects of lost groups; `None` = it is being done, or there is no such group.
    scan_at: Option<MonotonicUs>,
    /// How often it was looked since there was a new one.
    scans: usize,
}

impl LossBroadcaster {
    /// Returns the nodes that have still to be told.
    fn unnotified(&self) -> impl Iterator<Item = NodeId> {
        let knows =
            |node: &NodeId| self.notified.get(node).copied().unwrap_or_default() >= self.known;
        self.nodes.iter().copied().filter(move |node| !knows(node))
    }

    /// Returns how far it is.
    pub fn status(&self) -> BroadcasterStatus {
        let is_unreachable = |node: &NodeId| self.retry_at.contains_key(node);
        let (unreachable, in_flight): (Vec<_>, Vec<_>) =
            self.unnotified().partition(is_unreachable);
        BroadcasterStatus {
            known: self.known,
            in_flight: in_flight.len(),
            unreachable: unreachable.len(),
        }
    }

    fn handle_event(&mut self, now: MonotonicUs, event: BroadcasterEvent) {
        match event {
            BroadcasterEvent::Known(count) => {
                if count > self.known {
                    // Whoever was silent is asked again, for what is new.
                    self.retry_at.clear();
                    // First the others hear of it.
                    self.scan_at = Some(now.plus_us(FIRST_SCAN_DELAY_US));
                    self.scans = 0;
                }
                self.known = count;
            }
            BroadcasterEvent::Nodes(known_peers) => {
                self.nodes = known_peers.others().collect();
                // One that comes back may have lost its disk.
                self.notified.retain(|node, _| self.nodes.contains(node));
                self.retry_at.retain(|node, _| self.nodes.contains(node));
            }
            BroadcasterEvent::Notified { node, count } => {
                self.in_flight.remove(&node);
                match count {
                    Some(count) => {
                        self.retry_at.remove(&node);
                        self.notified.insert(node, count);
                    }
                    None => {
                        self.retry_at.insert(node, now.plus_us(RETRY_US));
                    }
                }
            }
            BroadcasterEvent::Scanned { left } => {
                let delay_us = if left == Some(0) { SCAN_INTERVAL_US } else { SCAN_RETRY_US };
                let next = now.plus_us(delay_us);
                self.scan_at = Some(self.scan_at.map_or(next, |at| at.min(next)));
            }
            BroadcasterEvent::Tick => {}
        }
    }
}

impl StateMachine for LossBroadcaster {
    type Event = BroadcasterEvent;
    type Effect = BroadcasterEffect;
    type Env<'a> = ();

    fn step(&mut self, now: Now, event: BroadcasterEvent, (): &()) -> Vec<BroadcasterEffect> {
        let now = now.monotonic;
        self.handle_event(now, event);
        let is_backing_off =
            |node: &NodeId| self.retry_at.get(node).is_some_and(|until| now < *until);
        let due = self
            .unnotified()
            .filter(|node| !self.in_flight.contains(node) && !is_backing_off(node));
        let due: Vec<_> = due.take(IN_FLIGHT_MAX.saturating_sub(self.in_flight.len())).collect();
        self.in_flight.extend(&due);
        let scan = self.scan_at.take_if(|at| *at <= now).map(|_| {
            self.scans += 1;
            BroadcasterEffect::Adopt { among: self.scans.min(HOLDERS) }
        });
        due.into_iter().map(BroadcasterEffect::Notify).chain(scan).collect()
    }

    fn next_due(&self) -> Option<MonotonicUs> {
        // With all places taken, the next end is an event.
        let waits = |node: &NodeId| !self.in_flight.contains(node);
        let unnotified =
            self.unnotified().filter(waits).filter_map(|node| self.retry_at.get(&node));
        let unnotified = unnotified.min().copied().filter(|_| self.in_flight.len() < IN_FLIGHT_MAX);
        unnotified.into_iter().chain(self.scan_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::home::holder_message::tests::test_credentials;

    const S: u64 = 1_000_000;
    const NOW: UnixMs = UnixMs(1_000_000);

    fn node(n: u8) -> NodeId {
        NodeId::from_key([n; 32])
    }

    fn declaration(lost: &str, by: u8) -> Signed<LossDeclaration> {
        let credentials = test_credentials(by);
        let by = credentials.group().into();
        Signed::new(LossDeclaration { lost: lost.into(), by, node: node(1), at: NOW }, &credentials)
            .unwrap()
    }

    #[test]
    fn first_loss_declaration_is_permanent() {
        let mut lost = LostGroups::default();
        let first = declaration("group-x", 1);
        assert_eq!(first.check_loss(NOW), Ok(()));
        assert_eq!(lost.merge(vec![first.clone()]), Some(vec![first.payload.clone()]));
        let mut later = declaration("group-x", 3);
        later.payload.at = UnixMs(NOW.0 + 5);
        assert!(later.check_loss(NOW).is_err(), "nobody has signed that");
        assert_eq!(lost.merge(vec![later]), Some(Vec::new()));
        assert_eq!((lost.lost_at("group-x"), lost.lost_at("group-y")), (Some(NOW), None));
        assert_eq!(lost.declarations().collect::<Vec<_>>(), [&first]);
    }

    #[test]
    fn loss_evidence_rejects_live_group() {
        let outside = |responds| LossEvidence::Outside { responds }.is_convincing();
        assert!(outside(false) && !outside(true));
        let inside = |has_majority, agree, disagree| {
            LossEvidence::Inside { has_majority, agree, disagree }.is_convincing()
        };
        assert!(inside(false, 0, 9), "it cannot go on anyhow");
        assert!(inside(true, 5, 1), "the others have taken its objects over while it was away");
        assert!(!inside(true, 0, 0) && !inside(true, 1, 5));
    }

    #[test]
    fn ended_group_is_not_lost() {
        let (mut groups, own) = (LostGroups::default(), test_credentials(1).group());
        let ended = declaration(&own, 1);
        assert_eq!(ended.check_loss(NOW), Ok(()));
        groups.merge(vec![ended, declaration("group-x", 1)]);
        assert!(groups.has_ended(&own) && groups.contains(&own) && groups.lost_at(&own).is_none());
        assert!(!groups.has_ended("group-x") && groups.lost_at("group-x").is_some());
    }

    #[test]
    fn ended_groups_do_not_use_lost_capacity() {
        let unsigned = |lost: String, by: String| {
            let (lost, by) = (lost.into(), by.into());
            Signed::unsigned(LossDeclaration { lost, by, node: node(1), at: NOW })
        };
        let ended = |n| unsigned(format!("ended-{n}"), format!("ended-{n}"));
        let lost = |n| unsigned(format!("lost-{n}"), "by".to_owned());
        let mut groups = LostGroups::default();
        let new = groups.merge((0..LOST_MAX + 5).map(ended).collect()).unwrap();
        assert_eq!(new.len(), LOST_MAX);
        assert!(groups.merge((0..LOST_MAX).map(lost).collect()).is_some());
        assert_eq!((groups.len(), groups.merge(vec![lost(LOST_MAX)])), (2 * LOST_MAX, None));
    }

    #[test]
    fn forged_or_future_declaration_is_rejected() {
        assert!(declaration("no name", 1).check_loss(NOW).is_err());
        assert!(declaration("group-x", 1).check_loss(UnixMs(0)).is_err());
        let mut forged = declaration("group-x", 1);
        forged.payload.by = test_credentials(3).group().into();
        assert!(forged.check_loss(NOW).is_err());
    }

    #[test]
    fn broadcaster_retries_and_renotifies_returning_nodes() {
        let mut broadcaster = LossBroadcaster::default();
        let mut step = |s: u64, event| broadcaster.step(Now::at(MonotonicUs(s * S)), event, &());
        let known_peers = |nodes: &[u8]| {
            BroadcasterEvent::Nodes(Arc::new(KnownPeers::new(
                node(1),
                nodes.iter().map(|n| node(*n)),
            )))
        };
        let notify = |n| BroadcasterEffect::Notify(node(n));
        let notified = |n, count| BroadcasterEvent::Notified { node: node(n), count };
        assert_eq!(step(0, known_peers(&[2, 3])), [], "there is nothing to tell");
        assert_eq!(step(0, BroadcasterEvent::Known(1)), [notify(2), notify(3)]);
        assert_eq!(step(1, notified(2, Some(1))), []);
        assert_eq!(step(1, notified(3, None)), []);
        assert_eq!(step(2, BroadcasterEvent::Tick), [], "it is left alone for a while");
        assert_eq!(step(3, BroadcasterEvent::Tick), [notify(3)]);
        assert_eq!(step(3, notified(3, Some(1))), []);
        assert_eq!(step(4, BroadcasterEvent::Known(2)), [notify(2), notify(3)]);
        assert_eq!(step(4, notified(2, Some(2))), []);
        assert_eq!(step(4, notified(3, Some(2))), []);
        assert_eq!(step(5, known_peers(&[3])), []);
        assert_eq!(step(6, known_peers(&[2, 3])), [notify(2)]);
        assert_eq!(step(14, BroadcasterEvent::Tick), [BroadcasterEffect::Adopt { among: 1 }]);
        assert_eq!(step(80, BroadcasterEvent::Tick), [], "it is being done");
        assert_eq!(step(80, BroadcasterEvent::Scanned { left: Some(3) }), []);
        assert_eq!(step(140, BroadcasterEvent::Tick), [BroadcasterEffect::Adopt { among: 2 }]);
        assert_eq!(
            broadcaster.status(),
            BroadcasterStatus { known: 2, in_flight: 1, unreachable: 0 }
        );
    }
}
