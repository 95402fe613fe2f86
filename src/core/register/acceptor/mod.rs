//! The acceptor: this node's replicas in one shard. It serves the rounds of all members, including this node's own, and is the only
//! part of a shard that writes to the store.
//!
//! Each response depends on a ticket, and is sent only once that ticket is durable (rule 2).

mod bulk;
mod durability;
pub(super) mod pending_writes;
mod promises;
pub(super) mod requests;

use self::{pending_writes::PendingWrites, promises::Promises};
use super::{
    Ballot, Lineage, PaxosMessage, Register, ReplicaSet, ShardState, ShardStats, StepContext,
    Value, is_replica, options::PlantedBugs, ownership_rules::OwnershipRules,
};
use crate::{
    group::table::Configuration,
    model::{node_id::NodeId, object::ObjectId},
    state_machine::Ticket,
};

#[derive(Debug)]
pub(super) struct Acceptor {
    node: NodeId,
    faults: PlantedBugs,
    /// The latest shard state, durable or not; `None` = no configuration is installed.
    state: Option<ShardState>,
    /// Whether `state` must be persisted with this step's writes.
    is_state_dirty: bool,
    /// Whether the store refused `state`. It is retried with the next write, or when something
    /// depends on it.
    is_state_refused: bool,
    promises: Promises,
    pending_writes: PendingWrites,
    counts: AcceptorCounts,
}

/// The acceptor's share of the [`ShardStats`].
#[derive(Debug, Default)]
struct AcceptorCounts {
    read_failures: u64,
    damaged: u64,
    future_versions: u64,
    dropped: u64,
}

pub(super) struct ReplicaResponse {
    pub body: PaxosMessage,
    /// The write that must be durable before the response is sent.
    pub ticket: Option<Ticket>,
    /// Whether the replica has just accepted a value without an object, which may be the first step of a purge.
    pub may_begin_purge: bool,
}

impl ReplicaResponse {
    fn after(ticket: Option<Ticket>, body: PaxosMessage) -> Option<Self> {
        Some(Self { body, ticket, may_begin_purge: false })
    }

    fn at_once(body: PaxosMessage) -> Option<Self> {
        Self::after(None, body)
    }
}

impl Acceptor {
    pub fn new(node: NodeId, state: Option<ShardState>, faults: PlantedBugs) -> Self {
        Self {
            node,
            faults,
            promises: Promises::new(state.as_ref(), faults.get()),
            state,
            is_state_dirty: false,
            is_state_refused: false,
            pending_writes: PendingWrites::default(),
            counts: AcceptorCounts::default(),
        }
    }

    pub fn state(&self) -> Option<&ShardState> {
        self.state.as_ref()
    }

    /// Returns the configuration that is installed, or is being persisted.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.state.as_ref().map(|state| &state.configuration)
    }

    pub fn epoch(&self) -> Option<u64> {
        self.configuration().map(|configuration| configuration.epoch)
    }

    /// Returns whether a membership change is in progress.
    pub fn is_joint(&self) -> bool {
        self.configuration().is_some_and(Configuration::is_joint)
    }

    pub fn rules(&self) -> OwnershipRules<'_> {
        OwnershipRules::new(self.configuration(), self.faults)
    }

    /// Returns an object's replica set in the installed configuration.
    pub fn replica_set(&self, id: &ObjectId) -> ReplicaSet {
        let configuration = self.configuration().unwrap_or(Configuration::empty());
        let set = ReplicaSet::of(id, configuration);
        match self.faults.get() {
            faults if faults.joint_quorum_of_new => set.new_only(),
            faults if faults.joint_quorum_of_old => set.old_only(),
            faults if faults.forced_needs_only_majority && set.is_forced() => set.new_only(),
            _ => set,
        }
    }

    /// Returns whether this node is one of an object's replicas.
    pub fn is_replica_of(&self, id: &ObjectId) -> bool {
        match self.configuration() {
            // Planted bugs change the replicas only of a joint configuration.
            Some(configuration) if !configuration.is_joint() => {
                is_replica(self.node, id, configuration)
            }
            _ => self.replica_set(id).index_of(self.node).is_some(),
        }
    }

    pub fn promises(&self) -> &Promises {
        &self.promises
    }

    /// Promises a ballot that is above all earlier promises. Returns `false` if that would need a write.
    pub fn try_promise(&mut self, id: &ObjectId, ballot: Ballot) -> bool {
        self.promises.try_promise(id, ballot)
    }

    /// Accepts a value without a round. Only an object's sole replica may.
    pub fn accept_alone(&mut self, id: &ObjectId, ballot: Ballot, value: Value, lineage: Lineage) {
        debug_assert!(self.replica_set(id).is_sole_replica(self.node), "{id} has other replicas");
        let register = self.accepted_register(ballot, value, lineage);
        self.pending_writes.write(id, Some(register));
    }

    pub fn add_counts(&self, stats: &mut ShardStats) {
        stats.read_failures += self.counts.read_failures;
        stats.damaged += self.counts.damaged;
        stats.future_versions += self.counts.future_versions;
        stats.dropped += self.counts.dropped;
    }

    /// Returns an object's latest register, durable or not; `Err` = the store is currently
    /// unreadable.
    pub fn register(
        &mut self,
        step: StepContext<'_>,
        id: &ObjectId,
    ) -> Result<Option<Register>, ()> {
        if let Some((newest, _)) = self.pending_writes.newest(id) {
            return Ok(newest.cloned());
        }
        let mut stored = step.env.register(id).map_err(|_| self.counts.read_failures += 1)?;
        let Some(register) = stored.as_mut().filter(|stored| stored.value.is_damaged()) else {
            return Ok(stored);
        };
        self.counts.damaged += 1;
        if self.faults.get().damage_is_absence {
            return Ok(None);
        }
        if register.accepted == Ballot::NONE {
            // The ballots are unreadable too, but the ceiling is an upper bound for them.
            let ceiling = self.state.as_ref().map_or(Ballot::NONE, |state| state.ceiling);
            (register.promised, register.accepted) = (ceiling, ceiling);
            register.lineage = Lineage::begin(ceiling.epoch, ceiling);
        }
        Ok(stored)
    }

    pub fn floor(&self) -> Ballot {
        self.state.as_ref().map_or(Ballot::NONE, |state| state.floor)
    }

    pub fn promised(&self, id: &ObjectId, held: Option<&Register>) -> Ballot {
        let stored = held.map_or(self.floor(), |held| held.promised);
        stored.max(self.promises.get(id))
    }

    /// Builds the register for an accepted value, with the piggybacked promise for the same
    /// proposer's next round (rule 11).
    fn accepted_register(&mut self, ballot: Ballot, value: Value, lineage: Lineage) -> Register {
        self.raise_ceiling(ballot);
        let without = self.faults.get().piggyback_without_promise;
        let promised = if without { ballot } else { ballot.piggyback() };
        Register { promised, accepted: ballot, value, lineage }
    }

    /// Raises the promise ceiling when ballots approach it. It is persisted with this step's
    /// writes.
    fn raise_ceiling(&mut self, ballot: Ballot) {
        if let Some(state) = &mut self.state
            && let Some(ceiling) = promises::raised_ceiling(state.ceiling, ballot)
        {
            state.ceiling = ceiling;
            self.is_state_dirty = true;
        }
    }
}
