//! The events and the effects of the desk of homes.

use super::{
    Adopted, GroupName, HomeFaults,
    group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
    holder_message::{ClaimRefusal, HolderRequest, HolderResponse, HomeClaim, ObjectClaim, Signed},
    ownership::Ownership,
};
use crate::{
    group::credentials::GroupCredentials,
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        trace::IdempotencyKey,
        trace::Traceable,
    },
    register::{OpId, RegisterOp, RegisterOutcome, Value},
    state_machine::{NoResponse, Ticket},
    world::Position,
};

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum HomeEvent {
    /// Somebody here wants something of an object that does not live in this group, or not yet. Ends with [`HomeEffect::Complete`].
    Begin {
        /// Names the request.
        op: OpId,
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: ObjectOp,
        /// What the client calls its request.
        idempotency_key: Option<IdempotencyKey>,
        /// What the object's register in this group has said ([`RegisterOutcome::NotHome`]), if it was asked.
        ownership: Option<Box<Ownership>>,
        /// When the request is given up.
        deadline: MonotonicUs,
    },
    /// Nobody waits for a request any more.
    Abandon {
        /// The request.
        op: OpId,
    },
    /// Another group asks. Ends with [`HomeEffect::Respond`].
    GroupRequest {
        /// Names the question, among the requests too.
        op: OpId,
        /// Who asks.
        from: GroupName,
        /// What.
        request: Box<GroupRequest>,
        /// Until when an answer is of use.
        deadline: MonotonicUs,
    },
    /// All objects of this group of which other groups have still to hear, as far as this node looks after them: they are on their way
    /// from here, or have come from there. Perhaps nobody sees to it.
    UnfinishedTransfers {
        /// The objects.
        ids: Vec<ObjectId>,
    },
    /// This group has published the object, and holders have named another home that they go by (home rule 18).
    RivalHome {
        /// The object.
        id: ObjectId,
        /// That home.
        home: HomeClaim,
    },
    /// A [`HomeEffect::FindHolders`] has ended.
    HoldersFound {
        /// Its ticket.
        ticket: Ticket,
        /// The nodes, all different; none = they cannot be told now.
        nodes: Vec<NodeId>,
        /// Whether so many of them have replaced others a moment ago that they alone would be enough.
        are_new: bool,
    },
    /// A [`HomeEffect::AskHolder`] has ended.
    HolderResponded {
        /// Its ticket.
        ticket: Ticket,
        /// The answer, checked ([`HolderResponse::check`]).
        response: Result<HolderResponse, NoResponse>,
    },
    /// A [`HomeEffect::AskGroup`] has ended.
    GroupResponded {
        /// Its ticket.
        ticket: Ticket,
        /// The answer.
        response: Result<GroupResponse, GroupRpcError>,
    },
    /// A [`HomeEffect::Execute`] has ended.
    Executed {
        /// Its ticket.
        ticket: Ticket,
        /// How.
        outcome: RegisterOutcome,
    },
    /// A [`HomeEffect::PersistLoser`] has ended.
    LoserPersisted {
        /// Its ticket.
        ticket: Ticket,
        /// Whether that is on disk.
        is_persisted: bool,
    },
    /// Time has passed.
    Tick,
}

impl Traceable for HomeEvent {
    fn kind(&self) -> &'static str {
        match self {
            Self::HoldersFound { .. } => "HoldersFound",
            Self::HolderResponded { .. } => "HolderResponded",
            Self::GroupResponded { .. } => "GroupResponded",
            Self::Executed { .. } => "Executed",
            Self::LoserPersisted { .. } => "LoserPersisted",
            _ => "Other",
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::HoldersFound { nodes, .. } => format!("{} nodes", nodes.len()),
            Self::HolderResponded { response: Err(_), .. } => "no response".to_owned(),
            Self::GroupResponded { response: Err(silence), .. } => format!("{silence:?}"),
            _ => self.kind().to_owned(),
        }
    }
}

/// Why there is no answer of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupRpcError {
    /// None of its members has heard the question.
    NotDelivered,
    /// One may have heard it, and may have done what it says.
    NoResponse,
}

/// What is to be done, in this order. Each effect with a ticket is answered once, if only after its time.
#[derive(Debug, Clone, PartialEq)]
pub enum HomeEffect {
    /// Find out which nodes hold an object: the [`HOLDERS`](super::holder_message::HOLDERS) nearest ones, or all if there are fewer in the
    /// network; this one may be among them. Then say [`HomeEvent::HoldersFound`].
    FindHolders {
        /// Its ticket.
        ticket: Ticket,
        /// The object.
        id: ObjectId,
    },
    /// Ask a holder, which may be this node; then say [`HomeEvent::HolderResponded`].
    AskHolder {
        /// Its ticket.
        ticket: Ticket,
        /// The holder.
        node: NodeId,
        /// What.
        request: HolderRequest,
    },
    /// Ask any member of another group, and the next one if that one does not hear it; then say [`HomeEvent::GroupResponded`].
    AskGroup {
        /// Its ticket.
        ticket: Ticket,
        /// The group.
        group: GroupName,
        /// What.
        request: Box<GroupRequest>,
        /// When the answer is of no use any more.
        deadline: MonotonicUs,
    },
    /// Let the object's register in this group do this; then say [`HomeEvent::Executed`].
    Execute {
        /// Its ticket.
        ticket: Ticket,
        /// The object.
        id: ObjectId,
        /// What.
        operation: RegisterOp,
        /// What the client calls its request.
        idempotency_key: Option<IdempotencyKey>,
        /// When it is given up.
        deadline: MonotonicUs,
    },
    /// Put what this group has of an object into the lost-and-found, durably, then say [`HomeEvent::LoserPersisted`].
    PersistLoser {
        /// Its ticket.
        ticket: Ticket,
        /// The object.
        id: ObjectId,
        /// What has to go.
        value: Value,
        /// What stays.
        winner: Value,
        /// The group that has it.
        home: GroupName,
    },
    /// Say that the object lived in two groups, and that this one has ended being its home (home rule 18).
    Yielded {
        /// The object.
        id: ObjectId,
        /// The home that stays.
        home: GroupName,
    },
    /// Say that this group has taken an object over from a lost one.
    Adopted {
        /// The object.
        id: ObjectId,
        /// What was taken over.
        adopted: Adopted,
    },
    /// A request has ended.
    Complete {
        /// The request.
        op: OpId,
        /// How.
        outcome: HomeOutcome,
    },
    /// This is the answer to another group.
    Respond {
        /// Its question.
        op: OpId,
        /// The answer.
        response: GroupResponse,
    },
}

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HomeOutcome {
    /// The object's home, if it has answered.
    pub home: Option<GroupName>,
    /// What it has answered, or what is known without it: that there is no such object.
    pub result: Result<RegisterOutcome, HomeError>,
    /// Set if the object was taken over from a lost group for it.
    pub adopted: Option<Adopted>,
}

impl HomeOutcome {
    /// Nothing was done.
    pub fn refused(refusal: HomeError) -> Self {
        Self { home: None, result: Err(refusal), adopted: None }
    }
}

/// What a step needs of the world.
pub trait HomeEnv {
    /// Returns when a group was declared lost (home rule 12), by the wall clock; `None` = it was not.
    fn lost_at(&self, group: &str) -> Option<UnixMs>;

    /// Tells whether a group has ended (home rule 19): it has nothing any more, and nobody will ever answer for it.
    fn has_ended(&self, group: &str) -> bool;

    /// Returns the group where the objects of this node's group go, if that one ends.
    fn successor(&self) -> Option<GroupName>;

    /// Returns the group to whose cell a place belongs, if that is not this node's and as far as it knows.
    fn cell_owner(&self, position: Position) -> Option<GroupName>;

    /// Returns the entries that stand for every object: those of the other groups that this node knows and that have not published all
    /// that they have.
    fn implied_claims(&self) -> Vec<HomeClaim>;

    /// Returns the deed of this node's group; `None` = it is no member yet.
    fn credentials(&self) -> Option<&GroupCredentials>;

    /// Says in the name of this group that it may become a home.
    fn sign_claim(&self, claim: ObjectClaim) -> Option<Signed<ObjectClaim>> {
        Signed::new(claim, self.credentials()?)
    }

    /// Says in the name of this group that it will not.
    fn sign_refusal(&self, refusal: ClaimRefusal) -> Option<Signed<ClaimRefusal>> {
        Signed::new(refusal, self.credentials()?)
    }
}

/// Whose desk it is, its limits and its pace. Times are microseconds.
#[derive(Debug, Clone)]
pub struct HomeOptions {
    /// This node's group.
    pub group: GroupName,
    /// For the numbers that it gives: random for each start, so that none is given twice, whatever the clock does.
    pub tag: u64,
    /// The most requests at a time; more are refused as busy.
    pub in_flight_max: usize,
    /// The most objects whose homes are remembered.
    pub home_cache_max: usize,
    /// How long a group has to answer.
    pub response_timeout_us: u64,
    /// The longest wait before something is tried again, the first time. It doubles.
    pub backoff_us: u64,
    /// The longest such wait of all.
    pub backoff_max_us: u64,
    /// For how long an object that is on its way is seen to at a time.
    pub transfer_timeout_us: u64,
    /// For how long a group has to be silent before the others go on as if it had nothing that it has not published.
    pub skip_unreachable_after_us: u64,
    /// Mistakes put in on purpose.
    #[cfg(test)]
    pub faults: HomeFaults,
}

impl HomeOptions {
    /// Returns what is usual.
    pub fn new(group: GroupName, tag: u64) -> Self {
        Self {
            group,
            tag,
            in_flight_max: 16_384,
            home_cache_max: 65_536,
            response_timeout_us: 3_000_000,
            backoff_us: 20_000,
            backoff_max_us: 1_000_000,
            transfer_timeout_us: 60_000_000,
            skip_unreachable_after_us: 30_000_000,
            #[cfg(test)]
            faults: HomeFaults::NONE,
        }
    }

    /// Returns the mistakes that a test has put in; elsewhere there are none.
    pub(super) const fn faults(&self) -> HomeFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return HomeFaults::NONE;
    }
}
