//! The effects of a membership: what the shell has to do, in this order, and what it has to report.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    config::MembershipHardState,
    event::{AdminError, RequestId},
    group_choice,
    join_status::JoinStatus,
    message::{MembershipRequest, MembershipResponse},
};
use crate::{
    group::{
        advert::{FoundGroups, GroupAdvert, Seeker, Whereabouts},
        credentials::GroupCredentials,
        table::{GroupTable, TableCommand},
        view::Liveness,
    },
    model::node_id::NodeId,
    state_machine::Ticket,
    world::{Position, World},
};

/// Something to do. Those with a [`Ticket`] are answered by the event that carries it, once.
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipEffect {
    /// Keep this durably, then send `Persisted`. What depends on it is an effect of that event, never an earlier one.
    Persist {
        /// Named by `Persisted`.
        ticket: Ticket,
        /// What is kept.
        hard_state: MembershipHardState,
    },
    /// Look for groups, then send `Found`.
    Find {
        /// Named by `Found`.
        ticket: Ticket,
        /// Around which position.
        near: Position,
        /// For how long at most.
        window_us: u64,
        /// What ends the search early.
        goal: SearchGoal,
    },
    /// Ask the node at an address, then send `Answered`.
    AskAddress {
        /// Named by `Answered`.
        ticket: Ticket,
        /// `host:port` of a peer listener.
        address: String,
        /// The question.
        request: MembershipRequest,
    },
    /// Ask a node that links are kept to, then send `Answered`.
    AskNode {
        /// Named by `Answered`.
        ticket: Ticket,
        /// The node.
        node: NodeId,
        /// The question.
        request: MembershipRequest,
    },
    /// Reply to another node.
    Reply {
        /// Its question.
        request_id: RequestId,
        /// The answer.
        response: MembershipResponse,
    },
    /// Answer a client's order.
    Done {
        /// The order.
        request_id: RequestId,
        /// What became of it.
        result: Result<(), AdminError>,
    },
    /// Write an entry, then send `Proposed`.
    Propose {
        /// Named by `Proposed`.
        ticket: Ticket,
        /// The entry.
        command: TableCommand,
    },
    /// Set who votes and who follows, then send `MembershipChanged`.
    ChangeMembership {
        /// Named by `MembershipChanged`.
        ticket: Ticket,
        /// Who votes.
        voters: BTreeSet<NodeId>,
        /// Who follows.
        learners: BTreeSet<NodeId>,
    },
    /// Start the log of a new group, then send `LogReady`.
    FoundLog {
        /// Named by `LogReady`.
        ticket: Ticket,
        /// The new group's table.
        table: Box<GroupTable>,
    },
    /// Make ready to be fed by the leader of a group, then send `LogReady`.
    ///
    /// The log answers only messages that are meant for this claim: see [`membership`](super) about voters.
    FollowLog {
        /// Named by `LogReady`.
        ticket: Ticket,
        /// The group.
        group: String,
        /// The claim under which the node was taken in.
        incarnation: u64,
        /// The group's deed, by which this node knows its members.
        credentials: Option<Box<GroupCredentials>>,
    },
    /// Stop and delete the log, then send `LogReady`. No log at all is fine.
    LeaveLog {
        /// Named by `LogReady`.
        ticket: Ticket,
    },
    /// Start an election.
    Campaign,
    /// Stop the leader's heartbeats in favour of this member, or start them again.
    PauseHeartbeats(Option<NodeId>),
    /// Announce this group, or nothing. Replaces what was said before.
    Announce(Option<GroupAdvert>),
    /// Say that this node looks for a group, or that it does not. Replaces what was said before.
    Seek(Option<Seeker>),
    /// Say where this node is and to which group it belongs. Replaces what was said before.
    AnnounceWhereabouts(Option<Whereabouts>),
    /// Keep links to these nodes at these addresses, and to no others.
    MaintainLinks(BTreeMap<NodeId, String>),
    /// Do this node's part of the rescan of a joint epoch, then send `Rescanned`.
    Rescan {
        /// The joint epoch.
        epoch: u64,
    },
    /// Log this, count it.
    Report(MembershipReport),
}

/// What ends a search before its window does.
#[derive(Debug, Clone, PartialEq)]
pub enum SearchGoal {
    /// Nothing: the whole window counts.
    Never,
    /// A group that has a free place.
    FreeSlot {
        /// The groups that do not count.
        excluded: BTreeSet<String>,
        /// Whether those do not count either that have a dedicated super-peer.
        provisional_only: bool,
        /// Whether those do not count either of which no member has answered.
        live_only: bool,
    },
    /// Another address at which this group can be asked: its super-peer's, or that of any member.
    Contact {
        /// The group.
        group: String,
        /// The addresses that are known.
        excluded: BTreeSet<String>,
    },
    /// A group that all members of another one should go to.
    Better {
        /// The other one.
        than: Box<GroupAdvert>,
        /// The groups that do not count.
        excluded: BTreeSet<String>,
    },
    /// This super-peer's group.
    SuperPeer(NodeId),
    /// This group.
    Group(String),
}

impl SearchGoal {
    /// Tells whether the search is over.
    pub fn is_met(&self, found: &FoundGroups) -> bool {
        let mut adverts = found.adverts.iter();
        match self {
            Self::Never => false,
            Self::FreeSlot { excluded, provisional_only, live_only } => adverts.any(|advert| {
                let is_out = excluded.contains(&advert.group)
                    || *provisional_only && advert.permanent
                    || *live_only && !found.has_live_member(&advert.group);
                !is_out && advert.free_slots() > 0
            }),
            Self::Contact { group, excluded } => {
                let members = found.whereabouts.iter().map(|member| (&member.group, &member.peer));
                let mut all = adverts.map(|advert| (&advert.group, &advert.peer)).chain(members);
                all.any(|(of, address)| of == group && !excluded.contains(address))
            }
            Self::Better { than, excluded } => {
                let counts = |advert: &&GroupAdvert| !excluded.contains(&advert.group);
                let adverts: Vec<_> = adverts.filter(counts).cloned().collect();
                group_choice::merge_target(&adverts, than, true, false).is_some()
            }
            Self::SuperPeer(node) => adverts.any(|advert| advert.super_peer == *node),
            Self::Group(name) => adverts.any(|advert| advert.group == *name),
        }
    }
}

/// A fact for the log. What can be seen of the published view is not among them: see
/// [`view_change`](crate::group::view_change).
#[derive(Debug, Clone, PartialEq)]
pub enum MembershipReport {
    /// A member looks otherwise from here.
    Liveness {
        /// The member.
        node: NodeId,
        /// How it looks.
        liveness: Liveness,
    },
    /// One member cannot reach another, but this super-peer can.
    PairFault {
        /// Who says so.
        from: NodeId,
        /// Whom it cannot reach.
        to: NodeId,
        /// `false` once it can again.
        live_only: bool,
    },
    /// The group is no more.
    Dissolved {
        /// The group.
        group: String,
        /// Where its members go.
        into: Option<String>,
    },
    /// This node's place is gone: the group says that it is no member.
    Removed {
        /// The group.
        group: String,
        /// The claim that was void from then on.
        incarnation: u64,
    },
    /// This node gave up its place, since no majority came back within the grace.
    GaveUp {
        /// The group.
        group: String,
    },
    /// This node gave up its place, since an operator has said that the group is lost: others take its objects over.
    DeclaredLost {
        /// The group.
        group: String,
    },
    /// A change of the members waits. Told soon, when it takes long, and then now and again.
    ChangeBlocked {
        /// Its joint epoch.
        epoch: u64,
        /// Whose rescan it still wants.
        waits_for: BTreeSet<NodeId>,
        /// Whether it takes long.
        is_long: bool,
    },
    /// A change was forced (rule 14): it went on without members that are lost.
    Forced {
        /// The epoch that followed: joint, of those who are left.
        epoch: u64,
        /// Who is lost.
        lost: BTreeSet<NodeId>,
        /// Whether there may be objects that have lost the majority of their replicas.
        loses_majorities: bool,
    },
    /// This group has heard of a better one that has places for all its members, and asks it for them.
    MergeCandidate {
        /// This group.
        group: String,
        /// The other one.
        other: String,
    },
    /// The group that this node is in stands in a world of another size than this node was started with. The group's counts.
    WorldMismatch {
        /// The group's.
        group: World,
        /// This node's.
        node: World,
    },
    /// Another group of this network stands in a world of another size.
    NeighborWorldMismatch {
        /// The group.
        group: String,
        /// Its world.
        theirs: World,
        /// The one of this node's group.
        own: World,
    },
    /// This node has moved to the group of the cell that it stands in.
    Migrated {
        /// The group.
        group: String,
    },
    /// This node still looks for a group.
    Discovering,
    /// This node still waits for a place in a group.
    WaitingToJoin(JoinStatus),
    /// A group refused this node.
    JoinRefused {
        /// The group.
        group: String,
        /// Its reason.
        reason: String,
    },
}
