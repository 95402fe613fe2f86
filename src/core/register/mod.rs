//! Replicated registers: each object is its own register, stored by its replica set and changed by
//! single-decree rounds (CASPaxos, Rystsov 2018).
//!
//! Invariants: a response is sent only after the state that it depends on is durable; nothing here
//! reads a clock or a disk. "Rule N" in comments refers to the protocol below.
//!
//! | module | job |
//! |---|---|
//! | `state` | what is stored: ballots, values, and the lineage record with its parts |
//! | `acceptor` | serves the rounds of all members |
//! | `proposer` | runs this node's rounds and linearizable reads |
//! | `change_function` | applies an operation to a value |
//! | `delta` | sends a proposal as its differences from the last value |
//! | `reconfiguration` | installs the group's configurations in order, and re-replicates objects for them |
//! | `placement` | replica sets and quorums |
//! | `eligibility` | boot acknowledgements and the lease |
//! | `shard` | the step function, which dispatches an event |
//! | `invariants` | assertions that debug builds check |
//!
#![doc = include_str!("protocol.md")]

mod acceptor;
pub mod change_function;
mod cursor;
mod delta;
mod eligibility;
pub mod error;
pub mod event;
mod invariants;
pub mod message;
mod options;
pub mod placement;
mod proposer;
mod reconfiguration;
mod shard;
pub mod state;
pub mod status;
#[cfg(test)]
mod test_status;

pub(crate) use change_function::awaits_resends;
pub use change_function::salvage::CarriedState;
pub use cursor::RegisterCursor;
pub use delta::value::ValueDelta;
pub use event::{
    OpId, RegisterEffect, RegisterEnv, RegisterEvent, RegisterOp, RegisterOutcome, RegisterWrites,
};
pub use message::{Declined, PaxosMessage, RegisterMessage};
pub use options::{RegisterFaults, RegisterOptions, ShardOwner};
pub use placement::{
    RegisterFate, ReplicaMask, ReplicaSet, fate, is_forced, is_replica, is_rescanned, replicas,
    rescan_order,
};
pub use proposer::feed::{ChangeKind, PriorState, Publication, RegisterChange};
pub use reconfiguration::bulk_copy::{BulkEntry, BulkState};
pub use state::ballot::Ballot;
pub(crate) use state::lineage::IDEMPOTENCY_RECORDS_MAX;
pub use state::lineage::{Contents, IdempotencyRecord, Lineage, RecordedEffect};
pub use state::ownership::{
    Adopted, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
};
pub(crate) use state::version_vector::SalvageOutcome;
pub use state::version_vector::{GroupVersionVector, SalvagedValue};
pub use state::write_log::{PutRange, ReplacedWrites, WriteLog};
pub use state::{Register, ShardState, Tombstone, Value};
pub use status::ShardStats;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use acceptor::{pending_writes::PendingWrites, promises::Promises};
use eligibility::{BootAcks, Lease};
use proposer::{
    counters::ReservedCounters,
    last_written::LastWritten,
    own_record::UnconfirmedProposals,
    round::{ObjectQueue, PendingOp},
};
use reconfiguration::{Reconfiguration, rescan::ShardRescan};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    state_machine::{Now, Ticket},
};

/// Number of register shards per node, each with its own worker. Part of the disk format: it must
/// never change.
pub const SHARDS: u8 = 8;

/// Returns an object's shard, which is the same on every node: XXH3 (64 bits, seed 0) of its id,
/// modulo [`SHARDS`].
pub fn shard_of(id: &ObjectId) -> u8 {
    (xxh3_64(id.as_str().as_bytes()) % u64::from(SHARDS)) as u8
}

/// The state machine of one shard on one node: its proposer and its acceptor.
#[derive(Debug)]
pub struct Registers {
    owner: ShardOwner,
    options: RegisterOptions,
    /// The latest shard state, durable or not; `None` = no configuration is installed.
    state: Option<ShardState>,
    /// Whether `state` must be persisted with this step's writes.
    is_state_dirty: bool,
    /// Whether the store refused `state`. It is retried with the next write, or when something
    /// depends on it.
    is_state_refused: bool,
    counters: ReservedCounters,
    promises: Promises,
    pending_writes: PendingWrites,
    reconfiguration: Reconfiguration,
    boot_acks: BootAcks,
    lease: Lease,
    rescan: Option<ShardRescan>,
    queues: BTreeMap<ObjectId, ObjectQueue>,
    /// Local operations in flight.
    pending_ops: BTreeMap<OpId, PendingOp>,
    timers: BTreeSet<(MonotonicUs, Timer)>,
    unconfirmed: UnconfirmedProposals,
    last_written: LastWritten,
    refused_values: BTreeMap<ObjectId, acceptor::refused_values::RefusedValue>,
    /// Members whose stores recently refused a write, and when each entry expires.
    unwritable: BTreeMap<NodeId, MonotonicUs>,
    /// Until when the last successful round allows combined ones (rule 26).
    combine_until: MonotonicUs,
    thrifty_reads: proposer::thrifty::ThriftyQuorum,
    thrifty_prepares: proposer::thrifty::ThriftyQuorum,
    counts: ShardStats,
    /// Random seed of this step.
    entropy: u64,
    /// The local acceptor's responses to this node's own rounds, handled within the step.
    local_responses: VecDeque<PaxosMessage>,
    /// Objects whose queues may be able to advance in this step.
    runnable: BTreeSet<ObjectId>,
    out: Vec<RegisterEffect>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// An operation's deadline.
    Deadline(OpId),
    /// A round's resend or restart.
    Round(ObjectId),
    /// A query's resend or fallback.
    Query(ObjectId),
    /// The resend of a bulk copy's requests.
    BulkCopy,
    /// The earliest start of its next batch.
    NextBatch,
    /// The check whether a newer value has followed a refused one.
    RefusedValue(ObjectId),
}

/// The inputs shared by all parts of a step.
#[derive(Clone, Copy)]
struct StepContext<'a> {
    now: Now,
    env: &'a dyn RegisterEnv,
}
