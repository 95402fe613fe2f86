//! Registry and broadcast of lost groups (home rules 11 to 14) and ended groups (home rule 19).
//!
//! Each node stores every declaration that it receives: they are few and small, and a group name is
//! never reused.
//!
//! Invariants: the first declaration about a group is permanent; a node is notified repeatedly
//! until it has persisted the declarations.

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

/// Maximum number of lost groups, and separately of ended groups. A message holds at most
/// [`DECLARATIONS_PER_MESSAGE_MAX`] of them.
pub const LOST_MAX: usize = 4_096;
pub const DECLARATIONS_PER_MESSAGE_MAX: usize = 256;
/// Maximum number of concurrent notifications.
const IN_FLIGHT_MAX: usize = 16;
/// Delay before retrying a node that did not respond.
const RETRY_US: u64 = 2_000_000;
/// Orphan scan timing: the delay after a new loss, the retry delay while orphans remain, and the
/// regular interval.
const FIRST_SCAN_DELAY_US: u64 = 10_000_000;
const SCAN_RETRY_US: u64 = 60_000_000;
const SCAN_INTERVAL_US: u64 = 3_600_000_000;

/// An operator's declaration that a group will never return, or a group's own declaration that it
/// has ended and has no objects left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossDeclaration {
    pub lost: GroupName,
    /// The signing group: that of the node to which the operator gave the command.
    pub by: GroupName,
    /// The node that received the command.
    pub node: NodeId,
    /// Time of the declaration, by that node's wall clock.
    pub at: UnixMs,
}

impl LossDeclaration {
    /// Returns whether a group declares its own end.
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
    /// Validates a declaration received from another node. The error is a message for people.
    pub fn check_loss(&self, now: UnixMs) -> Result<(), &'static str> {
        let LossDeclaration { lost, at, .. } = &self.payload;
        if !is_group_name(lost) {
            return Err("the declaration has no valid group name");
        }
        if !is_plausible_time(now, *at) {
            return Err("the declaration's timestamp is in the future");
        }
        if self.verify() { Ok(()) } else { Err("the declaration's signature is invalid") }
    }
}

/// A node's own evidence about a group that was declared lost. Any group can sign a declaration, so
/// no node acts on the declaration alone (home rule 11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossEvidence {
    /// Evidence of a node in another group.
    Outside {
        /// Whether a majority of the group responds.
        responds: bool,
    },
    /// Evidence of a member of the group.
    Inside {
        /// Whether the group has its majority.
        has_majority: bool,
        /// Nodes of other groups that consider the group lost.
        agree: usize,
        /// Nodes of other groups that do not.
        disagree: usize,
    },
}

impl LossEvidence {
    /// Returns whether the declaration is credible. A member of a group that has returned accepts
    /// it if other groups have acted on it meanwhile.
    pub fn is_convincing(self) -> bool {
        match self {
            Self::Outside { responds } => !responds,
            Self::Inside { has_majority, agree, disagree } => {
                !has_majority || (agree > 0 && agree >= disagree)
            }
        }
    }
}

/// Lost and ended groups, each with its signed declaration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LostGroups {
    groups: BTreeMap<GroupName, Signed<LossDeclaration>>, // invariant: at most LOST_MAX of each kind
}

impl LostGroups {
    /// Returns when a group was declared lost, if it was.
    pub fn lost_at(&self, group: &str) -> Option<UnixMs> {
        let declaration = &self.groups.get(group)?.payload;
        (!declaration.is_end()).then_some(declaration.at)
    }

    /// Returns whether a group has declared its own end.
    pub fn has_ended(&self, group: &str) -> bool {
        self.groups.get(group).is_some_and(|signed| signed.payload.is_end())
    }

    /// Returns whether a group was declared lost or has ended.
    pub fn contains(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns whether any group was declared lost. Ended groups do not count.
    pub fn has_losses(&self) -> bool {
        self.declarations().any(|signed| !signed.payload.is_end())
    }

    pub fn len(&self) -> usize {
        self.groups.len()
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn declarations(&self) -> impl Iterator<Item = &Signed<LossDeclaration>> {
        self.groups.values()
    }

    /// Merges verified declarations; existing ones stay unchanged. Returns the new ones, or `None`
    /// if the limit of lost groups is exceeded.
    ///
    /// Anyone can found groups and end them. So ended groups have their own limit, and those over
    /// it are ignored.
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

    /// Returns whether this holder must trigger an object's adoption: its last known home is lost,
    /// and the holder is one of the `among` closest.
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

/// Input of the [`LossBroadcaster`].
#[derive(Debug, Clone, PartialEq)]
pub enum BroadcasterEvent {
    /// The current number of declarations.
    Known(usize),
    /// The current known peers.
    Nodes(Arc<KnownPeers>),
    /// Completion of [`BroadcasterEffect::Notify`].
    Notified {
        node: NodeId,
        /// Number of declarations that the node acknowledged; `None` if it did not respond.
        count: Option<usize>,
    },
    /// Completion of [`BroadcasterEffect::Adopt`].
    Scanned {
        /// Number of orphans that could not be adopted; `None` if unknown.
        left: Option<usize>,
    },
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

/// Output of the [`LossBroadcaster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BroadcasterEffect {
    /// Trigger the adoption of orphans ([`LostGroups::is_orphan`]), since possibly no client
    /// requests them before their copies expire (home rules 12 and 16). Completes with
    /// [`BroadcasterEvent::Scanned`].
    Adopt {
        /// Number of an object's closest holders that take part: one at first, one more with each
        /// scan.
        among: usize,
    },
    /// Send all declarations to this node. Completes with [`BroadcasterEvent::Notified`].
    Notify(NodeId),
}

/// Progress of the broadcast.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BroadcasterStatus {
    /// Number of declarations to broadcast.
    pub known: usize,
    /// Number of nodes being notified.
    pub in_flight: usize,
    /// Number of nodes that did not respond and are being retried.
    pub unreachable: usize,
}

/// Broadcasts loss declarations to all nodes and schedules the adoption of orphans. Idle while
/// there is no declaration.
#[derive(Debug, Default)]
pub struct LossBroadcaster {
    known: usize,
    nodes: BTreeSet<NodeId>,
    /// Number of declarations that each node has acknowledged.
    notified: BTreeMap<NodeId, usize>,
    in_flight: BTreeSet<NodeId>,
    /// Backoff deadlines of the nodes that did not respond.
    retry_at: BTreeMap<NodeId, MonotonicUs>,
    /// Time of the next orphan scan; `None` while one runs, or if there is no declaration.
    scan_at: Option<MonotonicUs>,
    /// Number of scans since the last new declaration.
    scans: usize,
}

impl LossBroadcaster {
    /// Returns the nodes that have not acknowledged all declarations.
    fn unnotified(&self) -> impl Iterator<Item = NodeId> {
        let knows =
            |node: &NodeId| self.notified.get(node).copied().unwrap_or_default() >= self.known;
        self.nodes.iter().copied().filter(move |node| !knows(node))
    }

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
                    // A new declaration resets the backoff.
                    self.retry_at.clear();
                    // Let the broadcast reach the others first.
                    self.scan_at = Some(now.plus_us(FIRST_SCAN_DELAY_US));
                    self.scans = 0;
                }
                self.known = count;
            }
            BroadcasterEvent::Nodes(known_peers) => {
                self.nodes = known_peers.others().collect();
                // A node that returns may have lost its disk.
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
        // With all slots in use, the next completion triggers a step.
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
        assert!(later.check_loss(NOW).is_err(), "the signature does not cover the change");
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
        assert!(inside(false, 0, 9), "a group without a majority cannot continue");
        assert!(inside(true, 5, 1), "other groups have adopted its objects");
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
        assert_eq!(step(0, known_peers(&[2, 3])), [], "no declarations yet");
        assert_eq!(step(0, BroadcasterEvent::Known(1)), [notify(2), notify(3)]);
        assert_eq!(step(1, notified(2, Some(1))), []);
        assert_eq!(step(1, notified(3, None)), []);
        assert_eq!(step(2, BroadcasterEvent::Tick), [], "the node is in backoff");
        assert_eq!(step(3, BroadcasterEvent::Tick), [notify(3)]);
        assert_eq!(step(3, notified(3, Some(1))), []);
        assert_eq!(step(4, BroadcasterEvent::Known(2)), [notify(2), notify(3)]);
        assert_eq!(step(4, notified(2, Some(2))), []);
        assert_eq!(step(4, notified(3, Some(2))), []);
        assert_eq!(step(5, known_peers(&[3])), []);
        assert_eq!(step(6, known_peers(&[2, 3])), [notify(2)]);
        assert_eq!(step(14, BroadcasterEvent::Tick), [BroadcasterEffect::Adopt { among: 1 }]);
        assert_eq!(step(80, BroadcasterEvent::Tick), [], "the scan is still running");
        assert_eq!(step(80, BroadcasterEvent::Scanned { left: Some(3) }), []);
        assert_eq!(step(140, BroadcasterEvent::Tick), [BroadcasterEffect::Adopt { among: 2 }]);
        assert_eq!(
            broadcaster.status(),
            BroadcasterStatus { known: 2, in_flight: 1, unreachable: 0 }
        );
    }
}
