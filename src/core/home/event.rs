//! Events, effects, environment and options of the home coordinator.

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

/// Input of the home coordinator.
#[derive(Debug, Clone, PartialEq)]
pub enum HomeEvent {
    /// A local request for an object that does not live in this group (yet). Ends with
    /// [`HomeEffect::Complete`].
    Begin {
        op: OpId,
        id: ObjectId,
        operation: ObjectOp,
        idempotency_key: Option<IdempotencyKey>,
        /// The state that the local register reported in [`RegisterOutcome::NotHome`], if it was
        /// tried already.
        ownership: Option<Box<Ownership>>,
        deadline: MonotonicUs,
    },
    /// The caller has stopped waiting for a request.
    Abandon {
        op: OpId,
    },
    /// A request from another group. Ends with [`HomeEffect::Respond`].
    GroupRequest {
        /// Shares its id space with local requests.
        op: OpId,
        from: GroupName,
        request: Box<GroupRequest>,
        deadline: MonotonicUs,
    },
    /// All objects in this node's care whose transfer from or to this group is not acknowledged
    /// yet. Possibly no operation is driving them.
    UnfinishedTransfers {
        ids: Vec<ObjectId>,
    },
    /// Holders responded to this group's publication with another home that takes precedence (home
    /// rule 18).
    RivalHome {
        id: ObjectId,
        home: HomeClaim,
    },
    /// Completion of [`HomeEffect::FindHolders`].
    HoldersFound {
        ticket: Ticket,
        /// Distinct nodes; empty if the holders cannot be determined now.
        nodes: Vec<NodeId>,
        /// Whether so many holders were just replaced that the newcomers alone form a quorum.
        are_new: bool,
    },
    /// Completion of [`HomeEffect::AskHolder`].
    HolderResponded {
        ticket: Ticket,
        /// Already validated by [`HolderResponse::check`].
        response: Result<HolderResponse, NoResponse>,
    },
    /// Completion of [`HomeEffect::AskGroup`].
    GroupResponded {
        ticket: Ticket,
        response: Result<GroupResponse, GroupRpcError>,
    },
    /// Completion of [`HomeEffect::Execute`].
    Executed {
        ticket: Ticket,
        outcome: RegisterOutcome,
    },
    /// Completion of [`HomeEffect::PersistLoser`].
    LoserPersisted {
        ticket: Ticket,
        is_persisted: bool,
    },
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

/// Failure of a request to another group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupRpcError {
    /// No member received the request.
    NotDelivered,
    /// A member may have received and executed the request.
    NoResponse,
}

/// Output of the home coordinator, to be executed in order. Each effect with a ticket gets exactly
/// one completion, if only on timeout.
#[derive(Debug, Clone, PartialEq)]
pub enum HomeEffect {
    /// Find an object's holders: the [`HOLDERS`](super::holder_message::HOLDERS) closest nodes, or
    /// all nodes of a smaller network, possibly including this one. Completes with
    /// [`HomeEvent::HoldersFound`].
    FindHolders { ticket: Ticket, id: ObjectId },
    /// Send a request to a holder, which may be this node. Completes with
    /// [`HomeEvent::HolderResponded`].
    AskHolder { ticket: Ticket, node: NodeId, request: HolderRequest },
    /// Send a request to any member of another group, trying the next member if it is not
    /// delivered. Completes with [`HomeEvent::GroupResponded`].
    AskGroup { ticket: Ticket, group: GroupName, request: Box<GroupRequest>, deadline: MonotonicUs },
    /// Run an operation on the object's register in this group. Completes with
    /// [`HomeEvent::Executed`].
    Execute {
        ticket: Ticket,
        id: ObjectId,
        operation: RegisterOp,
        idempotency_key: Option<IdempotencyKey>,
        deadline: MonotonicUs,
    },
    /// Persist this group's value of an object as a conflict loser. Completes with
    /// [`HomeEvent::LoserPersisted`].
    PersistLoser {
        ticket: Ticket,
        id: ObjectId,
        /// The losing value.
        value: Value,
        winner: Value,
        /// The group that has the winner.
        home: GroupName,
    },
    /// Report that the object had two homes and that this group has yielded (home rule 18).
    Yielded {
        id: ObjectId,
        /// The surviving home.
        home: GroupName,
    },
    /// Report that this group has adopted an object from a lost group.
    Adopted { id: ObjectId, adopted: Adopted },
    /// Complete a local request.
    Complete { op: OpId, outcome: HomeOutcome },
    /// Respond to another group.
    Respond { op: OpId, response: GroupResponse },
}

/// Result of a request to the home coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HomeOutcome {
    /// The object's home, if it responded.
    pub home: Option<GroupName>,
    /// The home's response, or the outcome for an object that is known not to exist.
    pub result: Result<RegisterOutcome, HomeError>,
    /// Set if the request caused the object's adoption from a lost group.
    pub adopted: Option<Adopted>,
}

impl HomeOutcome {
    /// Returns the outcome of a request that had no effect.
    pub fn refused(refusal: HomeError) -> Self {
        Self { home: None, result: Err(refusal), adopted: None }
    }
}

/// State outside the coordinator that a step may read.
pub trait HomeEnv {
    /// Returns the wall-clock time at which a group was declared lost (home rule 12), if it was.
    fn lost_at(&self, group: &str) -> Option<UnixMs>;

    /// Returns whether a group has ended (home rule 19): it has no objects and will never respond
    /// again.
    fn has_ended(&self, group: &str) -> bool;

    /// Returns the successor of this node's group, if the group is draining.
    fn successor(&self) -> Option<GroupName>;

    /// Returns the group whose cell contains a position, if that is known and is not this node's
    /// group.
    fn cell_owner(&self, position: Position) -> Option<GroupName>;

    /// Returns the implied claims, which apply to every object: one for each other known group that
    /// has not published all its objects.
    fn implied_claims(&self) -> Vec<HomeClaim>;

    /// Returns the credentials of this node's group; `None` until the node is a member.
    fn credentials(&self) -> Option<&GroupCredentials>;

    /// Signs a claim with the group's key.
    fn sign_claim(&self, claim: ObjectClaim) -> Option<Signed<ObjectClaim>> {
        Signed::new(claim, self.credentials()?)
    }

    /// Signs a refusal with the group's key.
    fn sign_refusal(&self, refusal: ClaimRefusal) -> Option<Signed<ClaimRefusal>> {
        Signed::new(refusal, self.credentials()?)
    }
}

/// Identity, limits and timeouts of a home coordinator.
#[derive(Debug, Clone)]
pub struct HomeOptions {
    pub group: GroupName,
    /// Clock tag for home epochs. Random for each coordinator, so that epochs stay unique even if
    /// the clock steps back.
    pub tag: u64,
    /// Maximum number of concurrent operations; further requests fail as busy.
    pub in_flight_max: usize,
    /// Capacity of the home cache, in objects.
    pub home_cache_max: usize,
    /// Timeout of a request to another group.
    pub response_timeout_us: u64,
    /// Upper bound of the first retry delay. It doubles with each attempt.
    pub backoff_us: u64,
    /// Cap on the retry delay.
    pub backoff_max_us: u64,
    /// Timeout of one background operation, such as a transfer.
    pub transfer_timeout_us: u64,
    /// After this long, an unreachable group is treated as having only the objects that it has
    /// published.
    pub skip_unreachable_after_us: u64,
    /// Fault flags for the simulation.
    #[cfg(test)]
    pub faults: HomeFaults,
}

impl HomeOptions {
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

    /// Returns the fault flags, which are all off outside tests.
    pub(super) const fn faults(&self) -> HomeFaults {
        #[cfg(test)]
        return self.faults;
        #[cfg(not(test))]
        return HomeFaults::NONE;
    }
}
