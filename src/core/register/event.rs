//! The events and the effects of a shard of registers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Declined, Register, RegisterMessage, SalvagedValue, ShardState, Value};
use crate::{
    group::table::Configuration,
    home::{HomeEpoch, Ownership, OwnershipChange, OwnershipState},
    model::{
        change::{Change, WriteRefusal},
        node_id::NodeId,
        object::{Object, ObjectId, Version},
        time::MonotonicUs,
        trace::TraceContext,
    },
    state_machine::Ticket,
};

/// Names a request of this node, within one shard.
pub type OpId = u64;

/// What happened.
#[derive(Debug, Clone, PartialEq)]
pub enum RegisterEvent {
    /// This node wants something of an object.
    Begin {
        /// Names the request.
        op: OpId,
        /// The object.
        id: ObjectId,
        /// What is wanted.
        operation: RegisterOp,
        /// When the request is given up: what was begun then has an unknown outcome.
        deadline: MonotonicUs,
        /// The request that it belongs to.
        trace: TraceContext,
    },
    /// The caller does not wait for a request any more.
    Abandon {
        /// The request.
        op: OpId,
    },
    /// Another member says something.
    Received {
        /// Who.
        from: NodeId,
        /// What.
        message: RegisterMessage,
        /// The request that it belongs to.
        trace: TraceContext,
    },
    /// What an [`RegisterEffect::Persist`] names is durable. In the order of the tickets.
    Persisted {
        /// Its name.
        ticket: Ticket,
    },
    /// The store has refused to keep what a [`RegisterEffect::Persist`] names. Nothing of it was done. It may come before the answers
    /// to earlier ones.
    PersistRefused {
        /// Its name.
        ticket: Ticket,
        /// Why, for people.
        reason: String,
    },
    /// The group's table has these configurations, oldest first: all that it has, or at least all from the adopted one on
    /// ([`Registers::epoch`](super::Registers::epoch)). What is adopted already is passed over. A node that has adopted none yet starts
    /// with the last of them, which has to name it under its present claim.
    Configured {
        /// The chain, or its end.
        chain: Vec<Configuration>,
    },
    /// An [`RegisterEffect::InstallConfiguration`] is durable.
    ConfigurationInstalled {
        /// Its epoch.
        epoch: u64,
        /// In a joint configuration: the objects with an accepted ballot for which
        /// [`is_rescanned`](super::is_rescanned) says yes, best [in turn](super::in_turn).
        rescan: Vec<ObjectId>,
    },
    /// This node's start has something to forget, and takes part in an object only once enough of the others have taken note of
    /// it (rule 18). Said before anything else, and when there are more of them.
    BootAcknowledged {
        /// All who have taken note.
        nodes: BTreeSet<NodeId>,
    },
    /// What another member has answered so far does not count any more: it has another start, or is out of reach and its word about
    /// the starts of others has ended (rule 19). What comes next from it counts.
    ResponsesInvalidated {
        /// The member.
        node: NodeId,
    },
    /// This node takes part until then (rule 14); `None` = without an end, as before this was ever said.
    Leased {
        /// When its part ends.
        until: Option<MonotonicUs>,
    },
    /// Time has passed.
    Tick,
}

/// What is wanted of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterOp {
    /// A safe write.
    Change(Change),
    /// A safe read (rule 8).
    Read,
    /// Keep the newer version (rule 12): a fast write on its way, or a copy from elsewhere.
    Merge(Value),
    /// The same with what an earlier group of this node had, unless that would lose a change of one side without a word: then
    /// nothing changes, and [`RegisterOutcome::Concurrent`] says so (rule 12).
    Salvage(Box<SalvagedValue>),
    /// Make an expired object a tombstone; of anything else nothing changes (rule 10).
    Expire,
    /// Write a tombstone back until all replicas have it, and drop it (rule 10). Before that the caller has made sure that
    /// no older fast write is left anywhere (rule 12). Of anything else than a tombstone of this version nothing changes.
    /// [`Version::default`] clears what rounds have left of an object that there never was.
    PurgeTombstone(Version),
    /// Write back what a quorum has, at every replica that can be reached: heals what lags behind.
    Repair,
    /// A step towards another group, or from one. Ends as [`RegisterOutcome::Ownership`], taken or not.
    ChangeOwnership(OwnershipChange),
    /// A change or a merge, for which the object may be born here: this group becomes its home under a number that its holders have
    /// granted (home rule 5), unless it is the home already.
    Create {
        /// The number.
        epoch: HomeEpoch,
        /// What is wanted.
        operation: Box<RegisterOp>,
    },
}

/// How a request ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterOutcome {
    /// A write took effect.
    Written {
        /// Its version; `None` = the object was deleted.
        version: Option<Version>,
        /// Whether there was no object before.
        created: bool,
    },
    /// The condition did not hold; nothing changed.
    Refused(WriteRefusal),
    /// What a read found.
    Read(Option<Object>),
    /// A merge, a repair, an expiry or a clearing is done, or was not needed.
    Done,
    /// How the register stands after a step of its home.
    Ownership(Box<OwnershipState>),
    /// It did not happen: the object does not live in this group, or not yet. This is how its register stands. That a number is used up is
    /// final only if [`Ownership`](Self::Stands) says it.
    NotHome(Box<Ownership>),
    /// It did not happen: both groups have changed the object that was carried along, and this is what is here.
    Concurrent(Value),
    /// It may or may not have happened, and may still.
    Unknown,
    /// It did not happen: no replica has the value any more, and without it this cannot be done.
    Unrecoverable,
    /// It did not happen: the version of what was to be merged is from the future (rule 23).
    FutureVersion {
        /// The version of what is there.
        here: Option<Version>,
    },
    /// It did not happen: no quorum of the replica set answered in time.
    NoQuorum {
        /// How many of the replica set answered.
        responded: u32,
        /// How many are needed.
        needed: u32,
    },
    /// It did not happen: the stores of so many replicas, or of this node, refuse it that there can be no quorum.
    Declined {
        /// Why, for people.
        reason: String,
    },
    /// It did not happen: this node is no member that has adopted a configuration, its lease is over, or too few of the others have
    /// taken note of its start.
    NotReady,
    /// It did not happen: this node has too many requests, or the order can only be carried out while no change of the
    /// members is running and no other request uses the object.
    Busy,
}

/// What is to be done, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RegisterEffect {
    /// Make this durable, all of it or nothing, then say [`RegisterEvent::Persisted`]. What it allows is said after that.
    Persist {
        /// Its name.
        ticket: Ticket,
        /// The shard's state, if it has changed.
        state: Option<ShardState>,
        /// Registers; `None` = deleted.
        writes: Vec<(ObjectId, Option<Register>)>,
        /// The requests that end with it, and how. Whoever waits for one may be told as soon as it is durable; the
        /// [`RegisterEffect::End`] comes all the same.
        ends: Vec<(OpId, RegisterOutcome)>,
    },
    /// Adopt this configuration durably: keep `state`, and in a stable configuration delete with it, all or nothing, every
    /// register that this node does not [`keep`](super::keeps) under it; then say [`RegisterEvent::ConfigurationInstalled`]. Before that nothing else is
    /// kept, and all that was to be kept before is.
    InstallConfiguration {
        /// The state to keep.
        state: ShardState,
    },
    /// Send this now: everything that it depends on is durable.
    Send {
        /// To whom; never this node.
        to: NodeId,
        /// What.
        message: RegisterMessage,
        /// The request that it belongs to.
        trace: TraceContext,
    },
    /// A request has ended.
    End {
        /// The request.
        op: OpId,
        /// How.
        ended: RegisterOutcome,
    },
    /// The configurations between the adopted one and those that the group's table still has are gone (rule 3): this node
    /// takes part no more. It is to be wiped and to join under a new claim. Said once.
    LeftBehind {
        /// The epoch adopted last.
        epoch: u64,
        /// The oldest that is still to be had.
        oldest: u64,
    },
    /// This node has finished the rescan of a joint epoch (rule 9).
    Rescanned {
        /// The epoch.
        epoch: u64,
    },
}

/// What the step needs of the world: what is kept, and who can be reached.
pub trait RegisterEnv {
    /// Reads a register as it was kept last. What does not read back of it is [`Value::Damaged`].
    ///
    /// # Errors
    /// When the store does not read now: the node then takes no part in the object's rounds.
    fn register(&self, id: &ObjectId) -> Result<Option<Register>, String>;

    /// Says what this node's store does not take now ([`Declined::Objects`] or [`Declined::Writes`]), and why. `None` = it takes
    /// all. It may be wrong: the store decides when it is asked.
    fn store_refusal(&self) -> Option<(Declined, String)> {
        None
    }

    /// Tells whether a message can reach another member now. This only decides which kinds of rounds may begin.
    fn is_reachable(&self, _: NodeId) -> bool {
        true
    }
}

impl RegisterOp {
    /// Tells whether the object may be another one afterwards for those who read it.
    pub fn may_change(&self) -> bool {
        match self {
            // What others keep of it for the network has the position of the time when it was published.
            Self::Change(change) => !change.is_move(),
            Self::Merge(_) | Self::Salvage(_) | Self::Expire | Self::Create { .. } => true,
            Self::ChangeOwnership(step) => matches!(
                step,
                OwnershipChange::Arrive { .. }
                    | OwnershipChange::Adopt { .. }
                    | OwnershipChange::Unseal { .. }
            ),
            Self::Read | Self::PurgeTombstone(_) | Self::Repair => false,
        }
    }
}

impl RegisterOutcome {
    /// Tells whether an order that ended so may have changed the object.
    pub fn may_have_changed(&self) -> bool {
        matches!(self, Self::Written { .. } | Self::Done | Self::Unknown | Self::Ownership(_))
    }
}
