//! Contacts in other groups. Any member can act for its group, and proves its membership with the
//! group's key.
//!
//! Invariants: a request for a group goes only to a node that has proved its membership; the caches
//! are bounded; once all known members of a group are gone, they are looked up in the overlay
//! again.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    GroupName,
    holder_message::{Signed, Statement},
};
use crate::{
    group::view::Liveness,
    model::{node_id::NodeId, object::Version, time::MonotonicUs},
};

/// Maximum number of other members listed in a proof.
pub const OTHERS_MAX: usize = 8;
/// Maximum number of cached groups.
const GROUPS_MAX: usize = crate::model::GROUPS_MAX;
/// Maximum number of cached members per group.
const MEMBERS_MAX: usize = 16;
/// Maximum number of cached callers from other groups.
const REMOTE_MEMBERS_MAX: usize = 16_384;

/// A group member and its address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Contact {
    pub node: NodeId,
    /// The `host:port` of its peer listener.
    pub peer: String,
}

/// A node's statement that it is a member of a group. The link has already authenticated the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipProof {
    pub group: GroupName,
    pub node: NodeId,
    /// Some other members, at most [`OTHERS_MAX`].
    pub others: Vec<Contact>,
}

impl Statement for MembershipProof {
    fn group(&self) -> &GroupName {
        &self.group
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let mut text = b"nomad introduction, version 1\0".to_vec();
        let others = self.others.iter().flat_map(|other| [other.node.key(), other.peer.as_bytes()]);
        for part in [self.group.as_bytes(), self.node.key()].into_iter().chain(others) {
            text.extend((part.len() as u64).to_be_bytes());
            text.extend(part);
        }
        text
    }
}

/// A member that is a replica of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLocation {
    pub node: NodeId,
    /// As seen by the reporting member.
    pub liveness: Liveness,
    /// The version of its copy; `None` if it has none or does not respond.
    pub version: Option<Version>,
}

/// A request to a member of another group. `Q` is the service's own request type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NeighbourRequest<Q> {
    /// Mutual authentication: presents the caller's proof and asks for the receiver's.
    Introduce {
        /// The receiver's group.
        group: GroupName,
        /// The caller's proof.
        proof: Box<Signed<MembershipProof>>,
    },
    /// A service request.
    Request {
        /// The receiver's group.
        group: GroupName,
        /// The caller's group.
        from: GroupName,
        request: Q,
    },
}

impl<Q> NeighbourRequest<Q> {
    /// Returns the addressed group.
    pub fn group(&self) -> &GroupName {
        let (Self::Introduce { group, .. } | Self::Request { group, .. }) = self;
        group
    }
}

/// The response to a [`NeighbourRequest`]. `A` is the service's own response type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NeighbourResponse<A> {
    /// The node is not a member of that group, or cannot act for it now. The request had no effect.
    NotMember,
    /// The caller must introduce itself first. The request had no effect.
    UnknownCaller,
    /// The receiver's proof.
    Member(Box<Signed<MembershipProof>>),
    Response(A),
}

/// What is known of a contact, best first. Only a verified one gets a request without a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContactState {
    /// It has proved its membership, and has responded ever since.
    Verified,
    /// A third party has reported it.
    Reported,
    /// It failed to respond at this time.
    Failed(MonotonicUs),
}

#[derive(Debug, Clone)]
struct KnownMember {
    contact: Contact,
    state: ContactState,
}

#[derive(Debug, Clone, Default)]
struct RemoteGroup {
    members: Vec<KnownMember>, // invariant: at most MEMBERS_MAX
    used_at: MonotonicUs,
}

/// Cache of the known members of other groups.
#[derive(Debug, Clone, Default)]
pub struct RemoteContacts {
    groups: BTreeMap<GroupName, RemoteGroup>, // invariant: at most GROUPS_MAX
}

impl RemoteContacts {
    /// Returns a group's contacts, best first.
    pub fn contacts(&self, group: &str) -> Vec<(Contact, ContactState)> {
        let members = self.groups.get(group).into_iter().flat_map(|known| &known.members);
        let mut contacts: Vec<_> = members.map(|it| (it.contact.clone(), it.state)).collect();
        contacts.sort_by_key(|(_, state)| *state);
        contacts
    }

    /// Adds a member that a third party has reported.
    pub fn add_unverified(&mut self, now: MonotonicUs, group: &GroupName, contact: Contact) {
        let members = &mut self.touch_group(now, group).members;
        let new = KnownMember { contact, state: ContactState::Reported };
        let slot = match members.iter().position(|known| known.contact.node == new.contact.node) {
            Some(index) => members.get_mut(index).filter(|known| known.contact != new.contact),
            None if members.len() < MEMBERS_MAX => return members.push(new),
            None => members.iter_mut().max_by_key(|known| known.state),
        };
        // A verified address takes precedence over a reported one.
        if let Some(slot) = slot.filter(|known| known.state != ContactState::Verified) {
            *slot = new;
        }
    }

    /// Adds a member that has proved its membership at this address.
    pub fn add_verified(&mut self, now: MonotonicUs, proof: &MembershipProof, peer: String) {
        let contact = Contact { node: proof.node, peer };
        let members = &mut self.touch_group(now, &proof.group).members;
        members.retain(|known| known.contact.node != contact.node);
        members.truncate(MEMBERS_MAX - 1);
        members.insert(0, KnownMember { contact, state: ContactState::Verified });
        for other in proof.others.iter().take(OTHERS_MAX) {
            self.add_unverified(now, &proof.group, other.clone());
        }
    }

    pub fn record_failure(&mut self, now: MonotonicUs, group: &str, node: &NodeId) {
        let members = self.groups.get_mut(group).into_iter().flat_map(|known| &mut known.members);
        for known in members.filter(|known| known.contact.node == *node) {
            known.state = ContactState::Failed(now);
        }
    }

    /// Removes a node that is not a member of the group, or is not at the reported address.
    pub fn forget(&mut self, group: &str, node: &NodeId) {
        if let Some(neighbour) = self.groups.get_mut(group) {
            neighbour.members.retain(|known| known.contact.node != *node);
        }
    }

    fn touch_group(&mut self, now: MonotonicUs, group: &GroupName) -> &mut RemoteGroup {
        if self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(group) {
            let oldest = self.groups.iter().min_by_key(|(_, known)| known.used_at);
            let oldest = oldest.map(|(name, _)| Arc::clone(name));
            oldest.and_then(|name| self.groups.remove(&name));
        }
        let neighbour = self.groups.entry(Arc::clone(group)).or_default();
        neighbour.used_at = now;
        neighbour
    }
}

/// Cache of the groups to which authenticated callers belong.
#[derive(Debug, Clone, Default)]
pub struct RemoteMembers {
    groups: BTreeMap<NodeId, GroupName>, // invariant: at most REMOTE_MEMBERS_MAX
}

impl RemoteMembers {
    /// Records a node's proven group.
    pub fn add_verified(&mut self, node: NodeId, group: GroupName) {
        if self.groups.len() >= REMOTE_MEMBERS_MAX && !self.groups.contains_key(&node) {
            // An evicted node is asked to introduce itself again. Node ids are random, so this
            // evicts an arbitrary one.
            self.groups.pop_first();
        }
        self.groups.insert(node, group);
    }

    /// Returns whether a node has proved that it is a member of this group.
    pub fn is_member(&self, node: &NodeId, group: &str) -> bool {
        self.groups.get(node).is_some_and(|known| **known == *group)
    }
}

#[cfg(test)]
mod tests {
    use super::{ContactState::*, *};

    const NOW: MonotonicUs = MonotonicUs(9_000_000);

    fn contact(n: u8) -> Contact {
        Contact { node: NodeId::from_key([n; 32]), peer: format!("n{n}:1") }
    }

    fn order(neighbours: &RemoteContacts) -> Vec<(String, ContactState)> {
        let contacts = neighbours.contacts("a").into_iter();
        contacts.map(|(contact, state)| (contact.peer, state)).collect()
    }

    #[test]
    fn contacts_rank_verified_first_and_failed_last() {
        let (mut neighbours, group) = (RemoteContacts::default(), GroupName::from("a"));
        assert!(neighbours.contacts("a").is_empty());
        neighbours.add_unverified(NOW, &group, contact(1));
        let others = vec![contact(1), contact(3)];
        let proof = MembershipProof { group: Arc::clone(&group), node: contact(2).node, others };
        neighbours.add_verified(NOW, &proof, "n2:1".into());
        let contact_row = |peer: &str, state| (peer.to_owned(), state);
        let all = [
            contact_row("n2:1", Verified),
            contact_row("n1:1", Reported),
            contact_row("n3:1", Reported),
        ];
        assert_eq!(order(&neighbours), all);
        // A third-party report does not override a verified contact.
        neighbours.add_unverified(NOW, &group, Contact { peer: "else:1".into(), ..contact(2) });
        assert_eq!(order(&neighbours), all);
        neighbours.record_failure(NOW, "a", &contact(2).node);
        assert_eq!(order(&neighbours).last(), Some(&contact_row("n2:1", Failed(NOW))));
        neighbours.add_unverified(NOW, &group, Contact { peer: "else:1".into(), ..contact(2) });
        assert!(
            order(&neighbours).contains(&contact_row("else:1", Reported)),
            "a failed contact may have a new address"
        );
        neighbours.forget("a", &contact(2).node);
        assert_eq!(order(&neighbours), all[1..]);
    }

    #[test]
    fn failed_contacts_are_tried_in_turn_and_replaced_first() {
        let (mut neighbours, group) = (RemoteContacts::default(), GroupName::from("a"));
        (0..MEMBERS_MAX).for_each(|n| neighbours.add_unverified(NOW, &group, contact(n as u8)));
        for attempt in 0..2 * MEMBERS_MAX {
            let (best, _) = neighbours.contacts("a").remove(0);
            assert_eq!(best, contact((attempt % MEMBERS_MAX) as u8));
            neighbours.record_failure(NOW.plus_us(attempt as u64 * 60_000_000), "a", &best.node);
        }
        (50..52).for_each(|n| neighbours.add_unverified(NOW, &group, contact(n)));
        assert_eq!(order(&neighbours).iter().filter(|(_, state)| *state == Reported).count(), 2);
    }

    #[test]
    fn remote_contacts_and_members_are_bounded() {
        let mut neighbours = RemoteContacts::default();
        for n in 0..GROUPS_MAX + 9 {
            let group = GroupName::from(format!("{n}"));
            let now = NOW.plus_us(n as u64);
            (0..60).for_each(|n| neighbours.add_unverified(now, &group, contact(n)));
            assert_eq!(neighbours.contacts(&group).len(), MEMBERS_MAX);
        }
        assert_eq!(neighbours.groups.len(), GROUPS_MAX);
        assert!(neighbours.contacts("0").is_empty(), "the least recently used is evicted");

        let mut visitors = RemoteMembers::default();
        let node = |n: usize| {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&n.to_be_bytes());
            NodeId::from_key(key)
        };
        (0..=REMOTE_MEMBERS_MAX).for_each(|n| visitors.add_verified(node(n), "a".into()));
        assert!(!visitors.is_member(&node(0), "a") && visitors.is_member(&node(1), "a"));
        assert!(!visitors.is_member(&node(1), "b"));
        assert_eq!(visitors.groups.len(), REMOTE_MEMBERS_MAX);
    }
}
