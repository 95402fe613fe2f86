//! Effects of the membership state machine, which the runtime executes in order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    config::MembershipHardState,
    event::{AdminError, RequestId},
    group_choice,
    message::{MembershipRequest, MembershipResponse},
};
use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert, Seeker, Whereabouts},
        credentials::GroupCredentials,
        table::{GroupTable, TableCommand},
        view::{JoinStatus, Liveness},
    },
    model::node_id::NodeId,
    state_machine::Ticket,
    world::{Position, World},
};

/// An action for the runtime. An effect with a [`Ticket`] is completed by exactly one event with
/// that ticket.
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipEffect {
    /// Persist the state, then send `Persisted`. Effects that depend on it are emitted only after
    /// that event.
    Persist { ticket: Ticket, hard_state: MembershipHardState },
    /// Search for groups, then send `Found`.
    Find {
        ticket: Ticket,
        /// Center of the search.
        near: Position,
        /// Maximum duration of the search.
        window_us: u64,
        /// Condition that ends the search early.
        goal: SearchGoal,
    },
    /// Send a request to an address, then send `Response`.
    AskAddress {
        ticket: Ticket,
        /// `host:port` of a peer listener.
        address: String,
        request: MembershipRequest,
    },
    /// Send a request over a maintained link, then send `Response`.
    AskNode { ticket: Ticket, node: NodeId, request: MembershipRequest },
    /// Respond to another node's request.
    Reply { request_id: RequestId, response: MembershipResponse },
    /// Complete a client's admin command.
    Done { request_id: RequestId, result: Result<(), AdminError> },
    /// Propose a command to the Raft log, then send `Proposed`.
    Propose { ticket: Ticket, command: TableCommand },
    /// Change the Raft membership, then send `MembershipChanged`.
    ChangeMembership { ticket: Ticket, voters: BTreeSet<NodeId>, learners: BTreeSet<NodeId> },
    /// Create the log of a new group, then send `LogReady`.
    FoundLog { ticket: Ticket, table: Box<GroupTable> },
    /// Open a log that follows the group's leader, then send `LogReady`.
    ///
    /// The log accepts only messages addressed to this incarnation; see [`membership`](super) on
    /// voters.
    FollowLog {
        ticket: Ticket,
        group: String,
        /// The incarnation with which the node was admitted.
        incarnation: u64,
        /// The group credentials, by which this node recognizes members.
        credentials: Option<Box<GroupCredentials>>,
    },
    /// Append two entries to the log and commit them without a majority, then send `LogReady` (rule 32).
    RecoverLog { ticket: Ticket, entries: Box<RecoveryEntries> },
    /// Count these members as having acknowledged this node's boot (rule 18).
    WaiveBootAcks(BTreeSet<NodeId>),
    /// Stop and delete the log, then send `LogReady`. Succeeds if there is no log.
    LeaveLog { ticket: Ticket },
    /// Start an election.
    Campaign,
    /// Pause the leader's heartbeats in favor of this member, or resume them.
    PauseHeartbeats(Option<NodeId>),
    /// Replace or withdraw this node's advert.
    Announce(Option<GroupAdvert>),
    /// Set whether this node announces that it is searching for a group.
    Seek(Option<Seeker>),
    /// Replace or withdraw this node's announced address and group.
    AnnounceWhereabouts(Option<Whereabouts>),
    /// Maintain links to exactly these nodes, at these addresses.
    MaintainLinks(BTreeMap<NodeId, String>),
    /// Run this node's rescan for a joint epoch, then send `Rescanned`.
    Rescan {
        /// The joint epoch.
        epoch: u64,
    },
    /// Log and count a report.
    Report(MembershipReport),
}

/// The entries with which one survivor takes the log over.
#[derive(Debug, Clone, PartialEq)]
pub struct RecoveryEntries {
    /// Their term, which is above that of every survivor.
    pub term: u64,
    /// The first entry makes this node the only voter, and these nodes learners, in these incarnations.
    pub learners: BTreeMap<NodeId, u64>,
    /// The second entry.
    pub command: TableCommand,
}

/// Condition that ends a search before its window does.
#[derive(Debug, Clone, PartialEq)]
pub enum SearchGoal {
    /// Search for the whole window.
    Never,
    /// A group with a free slot.
    FreeSlot {
        /// Groups to ignore.
        excluded: BTreeSet<String>,
        /// Also ignore groups with a permanent super-peer.
        provisional_only: bool,
        /// Also ignore groups of which no member has responded.
        live_only: bool,
        /// Also ignore groups with another label.
        label: Option<String>,
    },
    /// A new address of this group's super-peer or of any member.
    Contact {
        group: String,
        /// Addresses already known.
        excluded: BTreeSet<String>,
    },
    /// A group that another group should merge into.
    Better {
        /// The group that would merge.
        than: Box<GroupAdvert>,
        /// The free slots that it needs.
        slots: u32,
        /// Groups to ignore.
        excluded: BTreeSet<String>,
    },
    /// This super-peer's group.
    SuperPeer(NodeId),
    /// This group.
    Group(String),
    /// The responses that decide a claim to found the network, or that of a member of any group.
    Answers {
        expected: BTreeSet<NodeId>,
        /// The bootstrap nodes that have answered before; `None` if none has to.
        answered: Option<BTreeSet<NodeId>>,
    },
}

impl SearchGoal {
    /// Returns whether the goal would end a search before any node can respond.
    pub(super) fn is_met_by_nobody(&self) -> bool {
        self.is_met(&FoundGroups::default())
    }

    /// Returns whether `found` satisfies the goal.
    pub fn is_met(&self, found: &FoundGroups) -> bool {
        let mut adverts = found.adverts.iter();
        match self {
            Self::Never => false,
            Self::FreeSlot { excluded, provisional_only, live_only, label } => {
                adverts.any(|advert| {
                    let is_out = excluded.contains(&advert.group)
                        || advert.profile.label != *label
                        || *provisional_only && advert.permanent
                        || *live_only && !found.has_live_member(&advert.group);
                    !is_out && advert.free_slots() > 0
                })
            }
            Self::Contact { group, excluded } => {
                let members = found.whereabouts.iter().map(|member| (&member.group, &member.peer));
                let mut all = adverts.map(|advert| (&advert.group, &advert.peer)).chain(members);
                all.any(|(of, address)| of == group && !excluded.contains(address))
            }
            Self::Better { than, slots, excluded } => {
                let counts = |advert: &&GroupAdvert| !excluded.contains(&advert.group);
                let adverts: Vec<_> = adverts.filter(counts).cloned().collect();
                group_choice::merge_target(&adverts, (than, *slots), true, false).is_some()
            }
            Self::SuperPeer(node) => adverts.any(|advert| advert.super_peer == *node),
            Self::Group(name) => adverts.any(|advert| advert.group == *name),
            Self::Answers { expected, answered } => {
                let seekers = BTreeSet::from_iter(found.seekers.iter().map(|it| it.node));
                let is_answered =
                    |before| found.bootstrap.unanswered(&(before | &seekers)).is_empty();
                !found.whereabouts.is_empty()
                    || expected.is_subset(&seekers) && answered.as_ref().is_none_or(is_answered)
            }
        }
    }
}

/// An event to log. Changes visible in the published view are reported by
/// [`view_change`](crate::group::view_change) instead.
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipReport {
    /// A member's liveness changed.
    Liveness { node: NodeId, liveness: Liveness },
    /// Member `from` cannot reach member `to`, although this super-peer can.
    PairFault {
        from: NodeId,
        to: NodeId,
        /// `true` when the fault begins, `false` when it ends.
        is_active: bool,
    },
    /// A node was not admitted, because its release is older than the members'.
    OldRelease { node: NodeId },
    /// The group was dissolved.
    Dissolved {
        group: String,
        /// The group that its members should join.
        into: Option<String>,
    },
    /// The group has removed this node.
    Removed {
        group: String,
        /// The incarnation that is now void.
        incarnation: u64,
    },
    /// This node left because no majority returned within the grace period.
    GaveUp { group: String },
    /// This node left because an operator declared the group lost; other groups adopt its objects.
    DeclaredLost { group: String },
    /// This node left because an operator has recovered the group without it.
    RecoveredWithout { group: String },
    /// A configuration change is waiting. Reported early, again once it stalls, and then
    /// periodically.
    ChangeBlocked {
        /// Its joint epoch.
        epoch: u64,
        /// Members whose rescan is pending.
        waits_for: BTreeSet<NodeId>,
        /// Whether the change counts as stalled.
        is_long: bool,
    },
    /// A change was forced to continue without lost members (rule 14).
    Forced {
        /// The resulting joint epoch of the survivors.
        epoch: u64,
        lost: BTreeSet<NodeId>,
        /// Whether objects may have lost the majority of their replicas.
        loses_majorities: bool,
    },
    /// This group found a better one with slots for all its members, and is reserving them.
    MergeCandidate { group: String, other: String },
    /// The group's world size differs from this node's configuration. The group's applies.
    WorldMismatch { group: World, node: World },
    /// The group's label differs from this node's configuration. The node stays a member.
    LabelMismatch { group: String, node: String },
    /// Another group in the network has a different world size.
    NeighborWorldMismatch {
        group: String,
        theirs: World,
        /// The world of this node's group.
        own: World,
    },
    /// This node has migrated to the group of its cell.
    Migrated { group: String },
    /// This node is still searching for a group.
    Discovering {
        /// Why it founds no group if it finds none.
        wait: Option<crate::group::founding::FoundingWait>,
    },
    /// This node is still waiting to join a group.
    WaitingToJoin(JoinStatus),
    /// A group refused this node.
    JoinRefused { group: String, reason: String },
}
