//! Replicated registers: each object is its own register, stored by its replica set and changed by
//! single-decree rounds (CASPaxos, Rystsov 2018).
//!
//! Invariants: a response is sent only after the state that it depends on is durable; nothing here
//! reads a clock or a disk. "Rule N" in comments refers to the protocol below.
//!
//! | module | job |
//! |---|---|
//! | `state` | what is stored: ballots, values, and the lineage record with its parts |
//! | `acceptor` | this node's replicas, and their writes to the store |
//! | `request_handler` | validates the requests of all members for the acceptor |
//! | `proposer` | runs this node's rounds and linearizable reads |
//! | `change_function` | applies an operation to a value |
//! | `ownership_rules` | whether this group is a register's home |
//! | `store_refusal`, `refused_values` | what follows when a store or this replica refuses a value |
//! | `delta` | sends a proposal as its differences from the last value |
//! | `reconfiguration` | installs the group's configurations in order, and re-replicates objects for them |
//! | `placement` | replica sets and quorums |
//! | `eligibility` | boot acknowledgements and the lease |
//! | `shard`, `timers`, `step_output` | the step function, which dispatches an event |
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
mod ownership_rules;
pub mod placement;
mod proposer;
mod reconfiguration;
mod refused_values;
mod request_handler;
mod shard;
pub mod state;
pub mod status;
mod step_output;
mod store_refusal;
#[cfg(test)]
mod test_status;
mod timers;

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
pub use state::{
    Register, ShardState, Tombstone, Value,
    ballot::Ballot,
    lineage::{Contents, IdempotencyRecord, Lineage, RecordedEffect},
    ownership::{
        Adopted, Ownership, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt,
    },
    version_vector::{GroupVersionVector, SalvagedValue},
    write_log::{PutRange, ReplacedWrites, WriteLog},
};
pub(crate) use state::{lineage::IDEMPOTENCY_RECORDS_MAX, version_vector::SalvageOutcome};
pub use status::ShardStats;
use xxhash_rust::xxh3::xxh3_64;

use self::{
    acceptor::Acceptor,
    eligibility::Eligibility,
    proposer::{
        counters::ReservedCounters, operations::PendingOps, queues::ObjectQueues,
        recent_rounds::RecentRounds,
    },
    reconfiguration::Reconfiguration,
    refused_values::RefusedValues,
    step_output::StepOutput,
    timers::Timers,
};
use crate::{model::object::ObjectId, state_machine::Now};

/// Number of register shards per node, each with its own worker. Part of the disk format: it must
/// never change.
pub const SHARDS: u8 = 8;

/// Returns an object's shard, which is the same on every node: XXH3 (64 bits, seed 0) of its id,
/// modulo [`SHARDS`].
pub fn shard_of(id: &ObjectId) -> u8 {
    (xxh3_64(id.as_str().as_bytes()) % u64::from(SHARDS)) as u8
}

/// The state machine of one shard on one node. Its own methods are the proposer, which the other parts serve.
#[derive(Debug)]
pub struct Registers {
    owner: ShardOwner,
    options: RegisterOptions,
    acceptor: Acceptor,
    eligibility: Eligibility,
    reconfiguration: Reconfiguration,
    refused_values: RefusedValues,
    counters: ReservedCounters,
    operations: PendingOps,
    queues: ObjectQueues,
    recent_rounds: RecentRounds,
    timers: Timers,
    counts: ShardStats,
    output: StepOutput,
}

/// The inputs shared by all parts of a step.
#[derive(Clone, Copy)]
struct StepContext<'a> {
    now: &'a Now,
    env: &'a dyn RegisterEnv,
}
