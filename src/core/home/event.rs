//! Events, effects, environment and options of the home coordinator.

use std::sync::Arc;

use super::{
    Adopted, GroupName, HomeEpoch, HomeFaults,
    group_message::{GroupRequest, GroupResponse, HomeError, ObjectOp},
    holder_message::{HomeClaim, PublishedObject},
    resumption::UnfinishedTransfer,
};
use crate::{
    model::{
        node_id::NodeId,
        object::{ObjectId, Version},
        time::{MonotonicUs, UnixMs},
        trace::{IdempotencyKey, TraceContext, Traceable},
    },
    network::{NetworkFaults, TableVersion, table::NetworkTable},
    register::{
        OpId, RegisterOp, RegisterOutcome, Value,
        state::ownership::{Ownership, OwnershipState},
    },
    state_machine::Ticket,
    trigger::Tracking,
    world::Position,
};

/// Input of the home coordinator.
#[derive(Debug, Clone, PartialEq, strum::IntoStaticStr)]
pub enum HomeEvent {
    /// A local request for an object that does not live in this group (yet). Ends with
    /// [`HomeEffect::Complete`].
    Begin {
        op: OpId,
        id: ObjectId,
        operation: ObjectOp,
        /// Includes the idempotency key.
        trace: TraceContext,
        /// The state that the local register reported in [`RegisterOutcome::NotHome`], if it was
        /// tried already.
        ownership: Option<Box<Ownership>>,
        /// The group to try first. It may be any federated one (home rule 1).
        hint: Option<GroupName>,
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
    /// Transfers from or to this group that this node should resume.
    UnfinishedTransfers {
        transfers: Vec<UnfinishedTransfer>,
    },
    /// Holders responded to this group's publication with another home that takes precedence (home
    /// rule 18).
    RivalHome {
        id: ObjectId,
        home: HomeClaim,
    },
    /// This group is about to purge a tombstone, which the directory must know of first (home rule
    /// 9). Ends with [`HomeEffect::Complete`].
    RecordDelete {
        op: OpId,
        id: ObjectId,
        /// The home epoch of the tombstone.
        epoch: HomeEpoch,
        version: Version,
        deadline: MonotonicUs,
    },
    /// This group has purged a tombstone, so the directory no longer needs its claim.
    Purged {
        id: ObjectId,
        epoch: HomeEpoch,
    },
    /// Completion of [`HomeEffect::ReadCopies`].
    CopiesRead {
        ticket: Ticket,
        /// `None` if too few of the nodes that may have a copy have responded.
        copies: Option<Vec<PublishedObject>>,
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
    /// Completion of [`HomeEffect::PersistLoser`], [`HomeEffect::Publish`] or [`HomeEffect::Adopted`].
    Persisted {
        ticket: Ticket,
        is_persisted: bool,
    },
    Tick,
}

impl Traceable for HomeEvent {
    fn kind(&self) -> &'static str {
        self.into()
    }

    fn detail(&self) -> String {
        match self {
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
    /// Read an object's published copies. Completes with [`HomeEvent::CopiesRead`], which fails
    /// if more than one of the `required` nodes does not respond.
    ReadCopies { ticket: Ticket, id: ObjectId, required: Vec<NodeId> },
    /// A group does not respond, or has another network table than this node.
    CheckGroup(GroupName),
    /// Send a request to any member of another group, trying the next member if it is not
    /// delivered. Completes with [`HomeEvent::GroupResponded`].
    AskGroup {
        ticket: Ticket,
        group: GroupName,
        request: Box<GroupRequest>,
        deadline: MonotonicUs,
        /// `None` for the trace of the event.
        trace: Option<TraceContext>,
    },
    /// Run an operation on the object's register in this group. Completes with
    /// [`HomeEvent::Executed`].
    Execute {
        ticket: Ticket,
        id: ObjectId,
        operation: RegisterOp,
        idempotency_key: Option<IdempotencyKey>,
        deadline: MonotonicUs,
        /// `None` for the trace of the event.
        trace: Option<TraceContext>,
    },
    /// Persist this group's value of an object as a conflict loser. Completes with
    /// [`HomeEvent::Persisted`].
    PersistLoser {
        ticket: Ticket,
        id: ObjectId,
        /// The losing value.
        value: Value,
        /// Its events and pending positions, which are to reach the winner's home.
        tracking: Tracking,
        winner: Value,
        /// The group that has the winner.
        home: GroupName,
    },
    /// Send a copy of an object that has arrived to its holders. Completes with
    /// [`HomeEvent::Persisted`].
    Publish { ticket: Ticket, id: ObjectId, state: Box<OwnershipState> },
    /// Report that the object had two homes and that this group has yielded (home rule 18).
    Yielded {
        id: ObjectId,
        /// The surviving home.
        home: GroupName,
    },
    /// Record that this group has adopted an object from a lost group. Completes with
    /// [`HomeEvent::Persisted`].
    Adopted { ticket: Ticket, adoption: Adoption },
    /// Complete a local request.
    Complete { op: OpId, outcome: HomeOutcome },
    /// Respond to another group.
    Respond { op: OpId, response: GroupResponse },
}

/// The adoption of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Adoption {
    pub id: ObjectId,
    pub lost: GroupName,
    /// The new home epoch.
    pub epoch: HomeEpoch,
    pub found: FoundValue,
}

/// What an adoption has found of its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FoundValue {
    Whole,
    Deleted,
    /// A copy without the value.
    Pointer,
    Nothing,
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
    /// Returns this node's copy of the network table.
    fn table(&self) -> Option<&Arc<NetworkTable>>;

    /// Returns the group's table floor. It must be no older than the configuration of any round
    /// that has completed.
    fn floor(&self) -> Option<TableVersion>;

    /// Returns the number of the group's forced membership changes.
    fn forced(&self) -> u64;

    /// Returns whether the group is provisional and has fewer members than replicas.
    fn is_undersized(&self) -> bool;

    /// Returns the wall-clock time at which a group was declared lost (home rule 12), if it was.
    fn lost_at(&self, group: &str) -> Option<UnixMs> {
        self.table()?.lost_at(group)
    }

    /// Returns whether a group has ended (home rule 19): it has no objects and will never respond
    /// again.
    fn has_ended(&self, group: &str) -> bool {
        self.table().is_some_and(|table| table.has_ended(group))
    }

    /// Returns whether this node's probes of a group fail.
    fn is_unreachable(&self, _: &str) -> bool {
        false
    }

    /// Returns the successor of this node's group, if the group is draining.
    fn successor(&self) -> Option<GroupName>;

    /// Returns the group that should be a new object's home, if that is known and is not this node's group.
    fn host_for(&self, id: &ObjectId, position: Option<Position>) -> Option<GroupName>;

    /// Returns an implied claim for each advertised group that was standalone and that the table
    /// does not list yet.
    fn unlisted_claims(&self) -> Vec<HomeClaim>;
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
    /// Timeout of a request to another group.
    pub response_timeout_us: u64,
    /// Upper bound of the first retry delay. It doubles with each attempt.
    pub backoff_us: u64,
    /// Cap on the retry delay.
    pub backoff_max_us: u64,
    /// Timeout of one background operation, such as a transfer.
    pub transfer_timeout_us: u64,
    /// For how long a local request is retried while the directory is unavailable.
    pub retry_for_us: u64,
    /// Fault flags for the simulation.
    #[cfg(test)]
    pub faults: (HomeFaults, NetworkFaults),
}

impl HomeOptions {
    pub fn new(group: GroupName, tag: u64) -> Self {
        Self {
            group,
            tag,
            in_flight_max: 16_384,
            response_timeout_us: 3_000_000,
            backoff_us: 20_000,
            backoff_max_us: 1_000_000,
            transfer_timeout_us: 60_000_000,
            retry_for_us: 6_000_000,
            #[cfg(test)]
            faults: (HomeFaults::default(), NetworkFaults::default()),
        }
    }

    /// Returns the fault flags, which are all off outside tests.
    pub(super) fn faults(&self) -> HomeFaults {
        #[cfg(test)]
        return self.faults.0;
        #[cfg(not(test))]
        return HomeFaults::default();
    }

    pub(super) fn network_faults(&self) -> NetworkFaults {
        #[cfg(test)]
        return self.faults.1;
        #[cfg(not(test))]
        return NetworkFaults::default();
    }
}
