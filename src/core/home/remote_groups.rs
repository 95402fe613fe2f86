//! Who speaks for another group, and whom to ask there. Any member does; it shows with its group's key that it is one.
//!
//! Invariants: nobody is asked on behalf of a group before it has shown that; what is remembered is bounded, and of a group whose
//! members have all gone the network is asked anew.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{
    GroupName,
    holder_message::{Signed, Statement},
};
use crate::{
    group::view::Liveness,
    model::{node_id::NodeId, object::Version, time::MonotonicUs},
    world::Position,
};

/// The most other members that one names.
pub const OTHERS_MAX: usize = 8;
/// The most groups that are remembered.
const GROUPS_MAX: usize = 256;
/// The most members that are remembered of each.
const MEMBERS_MAX: usize = 16;
/// The most nodes of other groups that are remembered.
const REMOTE_MEMBERS_MAX: usize = 4_096;
/// How long one that did not answer comes last.
const BACKOFF_US: u64 = 5_000_000;

/// A member of a group, and where it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Contact {
    /// The member.
    pub node: NodeId,
    /// Where its peer listener is, as `host:port`.
    pub peer: String,
}

/// A member's word that it is one. The link on which it says so has proved who it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipProof {
    /// The group.
    pub group: GroupName,
    /// The member.
    pub node: NodeId,
    /// Some others, at most [`OTHERS_MAX`].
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

/// Where a member stands, as its group tells it others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberPosition {
    /// The member.
    pub node: NodeId,
    /// Its place.
    pub position: Position,
    /// Whether it leads the group.
    pub leads: bool,
    /// How it looks to the member that tells it.
    pub liveness: Liveness,
    /// Whether the group goes on without it.
    pub is_leaving: bool,
}

/// A member that keeps an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLocation {
    /// The member.
    pub node: NodeId,
    /// How it looks to the member that tells it.
    pub liveness: Liveness,
    /// The version of what it has; `None` = nothing, or it does not answer.
    pub version: Option<Version>,
}

/// What a node says to a member of another group. `Q` is what it wants there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NeighbourRequest<Q> {
    /// This is who asks. Show that you are a member too.
    Introduce {
        /// Of this group.
        group: GroupName,
        /// The word of who asks.
        proof: Box<Signed<MembershipProof>>,
    },
    /// Do this.
    Request {
        /// In this group.
        group: GroupName,
        /// The group of who asks.
        from: GroupName,
        /// What.
        request: Q,
    },
    /// Say where your members stand. Answered with a list of [`MemberPosition`].
    Positions {
        /// Of this group.
        group: GroupName,
        /// The group of who asks.
        from: GroupName,
    },
}

impl<Q> NeighbourRequest<Q> {
    /// Returns the group that is spoken to.
    pub fn group(&self) -> &GroupName {
        let (Self::Introduce { group, .. }
        | Self::Request { group, .. }
        | Self::Positions { group, .. }) = self;
        group
    }
}

/// What such a node answers. `A` is what it says to a question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NeighbourResponse<A> {
    /// It is no member of that group, or cannot speak for it now: nothing was done.
    NotMember,
    /// It does not know who asks: nothing was done.
    UnknownCaller,
    /// It is one.
    Member(Box<Signed<MembershipProof>>),
    /// The answer.
    Response(A),
}

/// A member as it is remembered.
#[derive(Debug, Clone)]
struct KnownMember {
    contact: Contact,
    /// Whether it has shown that it is one.
    is_proven: bool,
    /// When it did not answer.
    failed_at: Option<MonotonicUs>,
}

/// One group as it is remembered.
#[derive(Debug, Clone, Default)]
struct RemoteGroup {
    members: Vec<KnownMember>, // invariant: at most MEMBERS_MAX
    used_at: MonotonicUs,
}

/// The members of other groups that a node has heard of.
#[derive(Debug, Clone, Default)]
pub struct RemoteContacts {
    groups: BTreeMap<GroupName, RemoteGroup>, // invariant: at most GROUPS_MAX
}

impl RemoteContacts {
    /// Returns whom to ask in a group, best first: who has shown that it is a member, who is said to be one, who did not answer
    /// lately. With each: whether it has shown it.
    pub fn contacts(&self, now: MonotonicUs, group: &str) -> Vec<(Contact, bool)> {
        let Some(neighbour) = self.groups.get(group) else { return Vec::new() };
        let mut members: Vec<_> = neighbour.members.iter().collect();
        let is_backing_off =
            |known: &KnownMember| known.failed_at.is_some_and(|at| now.since(at) < BACKOFF_US);
        members.sort_by_key(|known| (is_backing_off(known), !known.is_proven));
        members.into_iter().map(|known| (known.contact.clone(), known.is_proven)).collect()
    }

    /// Hears that a node is a member of a group, from others.
    pub fn add_unverified(&mut self, now: MonotonicUs, group: &GroupName, contact: Contact) {
        let members = &mut self.touch_group(now, group).members;
        match members.iter_mut().find(|known| known.contact.node == contact.node) {
            // Where it was met counts more than where it is said to be, as long as it answers there.
            Some(known) if known.is_proven && known.failed_at.is_none() => {}
            Some(known) if known.contact == contact => {}
            Some(known) => *known = KnownMember { contact, is_proven: false, failed_at: None },
            None => {
                let new = KnownMember { contact, is_proven: false, failed_at: None };
                if members.len() < MEMBERS_MAX {
                    members.push(new);
                } else if let Some(slot) = members.iter_mut().find(|known| !known.is_proven) {
                    *slot = new;
                }
            }
        }
    }

    /// A node has shown that it is a member, at this address.
    pub fn add_verified(&mut self, now: MonotonicUs, proof: &MembershipProof, peer: String) {
        let contact = Contact { node: proof.node, peer };
        let members = &mut self.touch_group(now, &proof.group).members;
        members.retain(|known| known.contact.node != contact.node);
        members.truncate(MEMBERS_MAX - 1);
        members.insert(0, KnownMember { contact, is_proven: true, failed_at: None });
        for other in proof.others.iter().take(OTHERS_MAX) {
            self.add_unverified(now, &proof.group, other.clone());
        }
    }

    /// A node did not answer.
    pub fn record_failure(&mut self, now: MonotonicUs, group: &str, node: &NodeId) {
        let members = self.groups.get_mut(group).into_iter().flat_map(|known| &mut known.members);
        for known in members.filter(|known| known.contact.node == *node) {
            known.failed_at = Some(now);
        }
    }

    /// A node is no member of a group, or is not at the address where it was said to be.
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

/// Which groups the nodes belong to that have come from elsewhere.
#[derive(Debug, Clone, Default)]
pub struct RemoteMembers {
    groups: BTreeMap<NodeId, GroupName>, // invariant: at most VISITORS_MAX
}

impl RemoteMembers {
    /// A node has shown of which group it is.
    pub fn add_verified(&mut self, node: NodeId, group: GroupName) {
        if self.groups.len() >= REMOTE_MEMBERS_MAX && !self.groups.contains_key(&node) {
            // Whoever is forgotten is asked who it is. Names are as good as random.
            self.groups.pop_first();
        }
        self.groups.insert(node, group);
    }

    /// Tells whether a node has shown that it is of this group.
    pub fn is_member(&self, node: &NodeId, group: &str) -> bool {
        self.groups.get(node).is_some_and(|known| **known == *group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: MonotonicUs = MonotonicUs(9_000_000);

    fn contact(n: u8) -> Contact {
        Contact { node: NodeId::from_key([n; 32]), peer: format!("n{n}:1") }
    }

    fn order(neighbours: &RemoteContacts, now: MonotonicUs) -> Vec<(String, bool)> {
        let contacts = neighbours.contacts(now, "a").into_iter();
        contacts.map(|(contact, is_proven)| (contact.peer, is_proven)).collect()
    }

    #[test]
    fn contacts_rank_verified_first_and_failed_last() {
        let (mut neighbours, group) = (RemoteContacts::default(), GroupName::from("a"));
        assert!(neighbours.contacts(NOW, "a").is_empty());
        neighbours.add_unverified(NOW, &group, contact(1));
        let others = vec![contact(1), contact(3)];
        let proof = MembershipProof { group: Arc::clone(&group), node: contact(2).node, others };
        neighbours.add_verified(NOW, &proof, "n2:1".into());
        let contact_row = |peer: &str, is_proven| (peer.to_owned(), is_proven);
        let all =
            [contact_row("n2:1", true), contact_row("n1:1", false), contact_row("n3:1", false)];
        assert_eq!(order(&neighbours, NOW), all);
        // What others say of one that was met changes nothing.
        neighbours.add_unverified(NOW, &group, Contact { peer: "else:1".into(), ..contact(2) });
        assert_eq!(order(&neighbours, NOW), all);
        neighbours.record_failure(NOW, "a", &contact(2).node);
        assert_eq!(order(&neighbours, NOW).last(), Some(&contact_row("n2:1", true)));
        assert_eq!(order(&neighbours, NOW.plus_us(BACKOFF_US)), all);
        neighbours.add_unverified(NOW, &group, Contact { peer: "else:1".into(), ..contact(2) });
        assert!(
            order(&neighbours, NOW).contains(&contact_row("else:1", false)),
            "it may have moved"
        );
        neighbours.forget("a", &contact(2).node);
        assert_eq!(order(&neighbours, NOW), all[1..]);
    }

    #[test]
    fn remote_contacts_and_members_are_bounded() {
        let mut neighbours = RemoteContacts::default();
        for n in 0..GROUPS_MAX + 9 {
            let group = GroupName::from(format!("{n}"));
            let now = NOW.plus_us(n as u64);
            (0..60).for_each(|n| neighbours.add_unverified(now, &group, contact(n)));
            assert_eq!(neighbours.contacts(now, &group).len(), MEMBERS_MAX);
        }
        assert_eq!(neighbours.groups.len(), GROUPS_MAX);
        assert!(neighbours.contacts(NOW, "0").is_empty(), "the one that was used last goes first");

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
