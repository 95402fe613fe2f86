//! The content, the events and the effects of a replicated set.

use std::{fmt::Debug, sync::Arc};

use super::{MembershipId, Peer, Roster};
use crate::state_machine::{NoResponse, Ticket};

/// A set whose copies merge in any order, with the messages that compare two copies.
pub trait SetContent: Clone + Debug + Send + Sync + 'static {
    type Entry: Clone + Debug + Send;
    type Request: Clone + Debug + Send + Sync;
    type Response: Debug + Send;

    fn is_empty(&self) -> bool;

    /// Returns whether merging the entry would change nothing.
    fn includes(&self, entry: &Self::Entry) -> bool;

    /// Adds entries, and returns whether that has changed the set.
    fn add(&mut self, entries: Vec<Self::Entry>) -> bool;

    /// Returns the request to store entries. Without any, it compares the copies.
    fn request(&self, entries: Vec<Self::Entry>) -> Self::Request;

    /// Removes the entries to store from a request.
    fn take_entries(request: &mut Self::Request) -> Vec<Self::Entry>;

    fn respond(&self, request: &Self::Request, has_joined: bool) -> Self::Response;

    fn read(&self, response: Self::Response) -> Difference<Self>;
}

/// What a response shows of the peer's copy.
pub struct Difference<C: SetContent> {
    pub entries: Vec<C::Entry>,
    /// The further requests that make the copies equal.
    pub requests: Vec<C::Request>,
    /// Whether the peer is past [`SetPhase::Joining`].
    pub has_joined: bool,
}

/// How far a node can rely on its copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SetPhase {
    /// The node is new in its group, so it may lack entries that all the others have.
    Joining,
    /// The node has started, and compares its copy with a majority's.
    Starting,
    #[default]
    Current,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetStatus {
    pub phase: SetPhase,
    /// The membership in which the node has last ended [`SetPhase::Joining`].
    pub joined: Option<MembershipId>,
    /// Whether the disk lacks something that is in force.
    pub is_dirty: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct SetOptions {
    /// Whether a new member is [`SetPhase::Joining`], which no timeout ends. Otherwise it counts as starting.
    pub has_joins: bool,
    /// How long a node that has started waits for a group; `None` = without limit.
    pub group_wait_us: Option<u64>,
    /// How long it then waits for a majority.
    pub majority_wait_us: u64,
}

/// The members of this node's group that have confirmed a synchronisation, this node included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub nodes: u32,
    pub members: u32,
}

impl Receipt {
    pub fn is_majority(self) -> bool {
        2 * self.nodes > self.members
    }
}

#[derive(Debug, strum::IntoStaticStr)]
pub enum SetEvent<C: SetContent> {
    Roster(Roster),
    /// Adds entries, and sends them to all peers. Without any, it compares the copy with theirs.
    Synchronize {
        caller: Ticket,
        entries: Vec<C::Entry>,
    },
    Request {
        caller: Ticket,
        is_member: bool,
        request: C::Request,
    },
    /// Completion of [`SetEffect::Send`].
    Response {
        exchange: Ticket,
        response: Result<C::Response, NoResponse>,
    },
    /// Completion of [`SetEffect::Store`].
    Stored(Result<(), NoResponse>),
    Tick,
}

#[derive(Debug)]
pub enum SetEffect<C: SetContent> {
    /// Put the copy in force.
    Publish(Arc<C>, SetStatus),
    /// Write what was last published, durably.
    Store,
    Send {
        exchange: Ticket,
        peer: Peer,
        request: C::Request,
    },
    /// `None` if the request has failed.
    Respond {
        caller: Ticket,
        response: Option<C::Response>,
    },
    Synchronized {
        caller: Ticket,
        receipt: Receipt,
    },
}
