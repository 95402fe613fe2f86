//! The replicated registers: every object is a small register of its own, kept by its replica set and changed by
//! single-decree rounds (CASPaxos, Rystsov 2018).
//!
//! Invariants: a reply that depends on a state leaves only after that state is durable; nothing here reads a clock or a disk.
//! The rules that comments call "rule N" are those of the protocol below.
//!
//! Where to look: `acceptor` answers the rounds of all members, `proposer` runs the rounds of this node, `evaluation` applies an
//! order to a value, `past` tells an overtaken write whether it was decided, `ancestry` whether two groups have both changed an
//! object, `promises` knows what is promised without a disk
//! write, `homes` whether the object lives in this group, `reading` asks a quorum, `reconfiguration` follows the group's configurations, `rescan` takes objects from one to the next,
//! `joining` makes one of two copies, `moving` sends moves without their values,
//! `pending_writes` holds back what is not durable yet, `declining` is about stores that are full or fail, `boot_acks` about members that
//! were started anew.
//!
#![doc = include_str!("protocol.md")]

mod acceptor;
pub mod ballot;
mod change_function;
mod counters;
mod eligibility;
pub mod error;
pub mod event;
pub mod history;
mod merge;
pub mod message;
pub mod options;
mod ownership;
mod pending_ops;
mod pending_writes;
pub mod placement;
mod position_delta;
mod prepared_cache;
mod promises;
mod proposer;
mod quorum_read;
mod reconfiguration;
mod rescan;
mod round;
mod shard;
pub mod state;
pub mod status;
mod store_refusal;
#[cfg(test)]
mod test_status;
mod thrifty;
pub mod version_vector;

pub use ballot::Ballot;
pub use event::{OpId, RegisterEffect, RegisterEnv, RegisterEvent, RegisterOp, RegisterOutcome};
pub use history::{History, IdempotencyRecord};
pub use message::{Declined, PaxosMessage, RegisterMessage};
pub use options::{RegisterFaults, RegisterOptions, ShardOwner};
pub use placement::{
    RegisterFate, ReplicaMask, ReplicaSet, fate, is_forced, is_replica, is_rescanned, replicas,
    rescan_order,
};
pub use position_delta::PositionDelta;
pub use state::{Register, ShardState, Tombstone, Value};
pub use status::ShardStats;
pub(crate) use version_vector::SalvageOutcome;
pub use version_vector::{GroupVersionVector, SalvagedValue};

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    state_machine::{Now, Ticket},
};
use counters::ReservedCounters;
use eligibility::{BootAcks, Lease};
use pending_writes::PendingWrites;
use prepared_cache::PreparedCache;
use promises::Promises;
use reconfiguration::Reconfiguration;
use rescan::ShardRescan;
use round::{ObjectQueue, PendingOp};

/// Into how many shards a node divides its registers. Each has a worker of its own. On disk and for ever.
pub const SHARDS: u8 = 8;

/// Returns the shard that an object belongs to on every node: XXH3 (64 bits, seed 0) of its id, modulo [`SHARDS`].
pub fn shard_of(id: &ObjectId) -> u8 {
    (xxh3_64(id.as_str().as_bytes()) % u64::from(SHARDS)) as u8
}

/// The registers of one shard at one node: its proposer and its acceptor.
#[derive(Debug)]
pub struct Registers {
    owner: ShardOwner,
    options: RegisterOptions,
    /// What was handed over to be kept last; `None` = no configuration has been adopted.
    state: Option<ShardState>,
    /// Whether `state` has to be kept with what this step writes.
    is_state_dirty: bool,
    /// Whether the store has refused `state`: it is kept with the next write, or when something depends on it.
    is_state_refused: bool,
    counters: ReservedCounters,
    promises: Promises,
    pending_writes: PendingWrites,
    reconfiguration: Reconfiguration,
    boot_acks: BootAcks,
    lease: Lease,
    rescan: Option<ShardRescan>,
    queues: BTreeMap<ObjectId, ObjectQueue>,
    /// The running requests, and the object of each.
    pending_ops: BTreeMap<OpId, PendingOp>,
    timers: BTreeSet<(MonotonicUs, Timer)>,
    prepared: PreparedCache,
    /// The members whose stores did not take something, and until when that is remembered.
    unwritable: BTreeMap<NodeId, MonotonicUs>,
    thrifty_reads: thrifty::ThriftyQuorum,
    thrifty_prepares: thrifty::ThriftyQuorum,
    counts: ShardStats,
    /// The random numbers of this step.
    entropy: u64,
    /// What the local replica answers to this node's own rounds, in this step.
    local_responses: VecDeque<PaxosMessage>,
    /// Some objects that the store has nothing of. Nobody else writes there.
    unknown: BTreeSet<ObjectId>,
    /// The objects for which something may begin, in this step.
    runnable: BTreeSet<ObjectId>,
    out: Vec<RegisterEffect>,
}

/// What a time is waited for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// A request is given up.
    Deadline(OpId),
    /// A round sends again, or begins again.
    Round(ObjectId),
    /// A read does.
    Query(ObjectId),
}

/// What every part of a step needs.
#[derive(Clone, Copy)]
struct StepContext<'a> {
    now: Now,
    env: &'a dyn RegisterEnv,
}
