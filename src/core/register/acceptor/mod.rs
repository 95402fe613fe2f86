//! The acceptor: serves the rounds of all members, including this node's own (rules 2, 4, 10 and
//! 11).
//!
//! Each response depends on a ticket, and is sent only once that ticket is durable.

pub(super) mod pending_writes;
pub(super) mod promises;
pub(super) mod refused_values;
pub(super) mod store_refusal;

use self::pending_writes::OnDurable;
use super::{
    Ballot, Lineage, PaxosMessage, Register, Registers, StepContext, Ticket, Value,
    message::{COUNTER_MAX, VERSION_TIME_MAX},
    placement::is_replica,
    proposer::round::ReadResponse,
};
use crate::model::{
    hlc::{self, Skew},
    node_id::NodeId,
    object::{ObjectId, Version},
    time::UnixMs,
    trace::TraceContext,
};

/// Maximum lead of a peer's counter over the highest one known here. Real rounds never produce
/// more, and more could exhaust the counter space.
const COUNTER_LEAD_MAX: u64 = 1 << 48;

/// Returns whether a value is arriving from another group, which issued its version.
fn is_transferred_in(held: Option<&Register>, lineage: &Lineage) -> bool {
    let here = held.and_then(|held| held.lineage.ownership()).map(|ownership| ownership.epoch);
    lineage.ownership().is_some_and(|ownership| {
        let has_arrived = ownership.receipts.iter().any(|receipt| receipt.epoch == ownership.epoch);
        Some(ownership.epoch) != here && (has_arrived || ownership.adopted.is_some())
    })
}

/// A response, and the ticket that must be durable before it is sent.
pub(super) type ReplicaResponse = (PaxosMessage, Option<Ticket>);

impl Registers {
    /// Returns an object's latest register, durable or not; `Err` = the store is currently
    /// unreadable.
    pub(super) fn register(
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
        if self.options.faults().damage_is_absence {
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

    pub(super) fn floor(&self) -> Ballot {
        self.state.as_ref().map_or(Ballot::NONE, |state| state.floor)
    }

    /// Returns the local acceptor's promise for an object.
    pub(super) fn local_promise(&mut self, step: StepContext<'_>, id: &ObjectId) -> Ballot {
        match self.register(step, id) {
            Ok(held) => self.promised(id, held.as_ref()),
            Err(()) => Ballot::NONE,
        }
    }

    pub(super) fn promised(&self, id: &ObjectId, held: Option<&Register>) -> Ballot {
        let stored = held.map_or(self.floor(), |held| held.promised);
        stored.max(self.promises.get(id))
    }

    /// Serves a request from a member of this epoch, or from this node.
    pub(super) fn serve(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        body: PaxosMessage,
        trace: TraceContext,
    ) {
        let mut known = Ballot::NONE;
        let proposed_bytes = refused_values::proposed_bytes(&body);
        let response = match body {
            PaxosMessage::Prepare { id, ballot, held } => {
                known = held;
                self.serve_prepare(step, id, ballot)
            }
            PaxosMessage::Accept { id, ballot, value, lineage } => {
                self.serve_accept(step, id, ballot, (value, lineage))
            }
            PaxosMessage::AcceptDelta { id, ballot, base, delta } => {
                self.serve_delta(step, id, ballot, base, |value, lineage| {
                    delta.apply(value, lineage, ballot)
                })
            }
            PaxosMessage::PrepareAccept { .. } | PaxosMessage::PrepareAcceptDelta { .. } => {
                self.serve_combined(step, (from, trace), body)
            }
            PaxosMessage::Query { id, query } => self.serve_query(step, id, query),
            PaxosMessage::Drop { id, ballot } => {
                self.serve_drop(step, &id, ballot);
                None
            }
            PaxosMessage::Bulk { id, number, entries } => {
                self.serve_bulk(step, id, number, entries)
            }
            _ => None,
        };
        let Some((body, ticket)) = response else { return };
        self.track_response(step, proposed_bytes, &body);
        if let PaxosMessage::Promise { id, ballot, .. } = &body {
            self.warn_of_store_refusal(step, from, (id, *ballot), trace);
        }
        let after = if from == self.owner.node {
            OnDurable::Reply(body)
        } else {
            OnDurable::Send {
                to: from,
                message: self.message(self.elide_known_value(known, body)),
                trace,
            }
        };
        self.when_durable(ticket, after);
    }

    fn serve_prepare(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        ballot: Ballot,
    ) -> Option<ReplicaResponse> {
        let held = self.register(step, &id).ok()?;
        let floor = self.floor();
        let promised = self.promised(&id, held.as_ref());
        let is_repeat = held.as_ref().is_some_and(|held| held.promised == ballot)
            || self.promises.held(&id) == ballot;
        let register = held.unwrap_or(Register { promised: floor, ..Register::default() });
        let Register { accepted, value, lineage, .. } = &register;
        let promise = PaxosMessage::Promise {
            id: id.clone(),
            ballot,
            accepted: *accepted,
            value: value.clone(),
            lineage: lineage.clone(),
            floor,
            now: step.now.wall,
        };
        if ballot > promised {
            self.assert_promise(&id, ballot, &register);
            self.raise_ceiling(ballot);
            if self.promises.try_promise(&id, ballot) {
                return Some((promise, self.pending_writes.pending(&id)));
            }
            let register = Register { promised: ballot, ..register };
            return Some((promise, Some(self.pending_writes.write(&id, Some(register)))));
        }
        // A repeated prepare whose response was lost. Nothing was accepted since, or the promise
        // would be higher.
        if is_repeat && ballot == promised && *accepted < ballot {
            return Some((promise, self.pending_writes.pending(&id)));
        }
        Some((PaxosMessage::Conflict { id, ballot, promised }, None))
    }

    pub(super) fn serve_accept(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        ballot: Ballot,
        proposal: (Value, Lineage),
    ) -> Option<ReplicaResponse> {
        let held = self.register(step, &id).ok()?;
        self.accept_over(step, id, held.as_ref(), ballot, proposal)
    }

    /// Accepts a proposal, given the object's latest register.
    pub(super) fn accept_over(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        held: Option<&Register>,
        ballot: Ballot,
        (value, lineage): (Value, Lineage),
    ) -> Option<ReplicaResponse> {
        let here = held.and_then(|held| held.value.latest_version());
        let is_future = match value.latest_version() {
            // A membership change or a transfer must take any existing version along, such as one
            // from a sole replica with a wrong clock. Only leave headroom for later versions.
            Some(version) if self.is_joint() || is_transferred_in(held, &lineage) => {
                version.time >= VERSION_TIME_MAX / 2
            }
            version => self.is_future_version(step.now.wall, step.now.skew, version, here),
        };
        if is_future {
            // Treat the message as lost (rule 23).
            self.counts.future_versions += 1;
            return None;
        }
        let promised = match held {
            // Only the drops of other objects can have raised the floor above it (rule 10).
            None if self.promises.held(&id) == ballot => self.promises.get(&id),
            held => self.promised(&id, held),
        };
        let accepted = PaxosMessage::Accepted { id: id.clone(), ballot };
        let previous = held.map_or(Ballot::NONE, |held| held.accepted);
        if held.is_some_and(|held| held.accepted == ballot && held.value == value) {
            return Some((accepted, self.pending_writes.pending(&id)));
        }
        if ballot < promised {
            return Some((PaxosMessage::Conflict { id, ballot, promised }, None));
        }
        self.promises.forget(&id);
        self.observe_accept(&id, (&value, &lineage));
        let register = self.accepted_register(ballot, value, lineage);
        self.assert_acceptance(&id, previous, &register);
        let ticket = self.pending_writes.write(&id, Some(register));
        Some((accepted, Some(ticket)))
    }

    /// Builds the register for an accepted value, with the piggybacked promise for the same
    /// proposer's next round (rule 11).
    pub(super) fn accepted_register(
        &mut self,
        ballot: Ballot,
        value: Value,
        lineage: Lineage,
    ) -> Register {
        self.raise_ceiling(ballot);
        let without = self.options.faults().piggyback_without_promise;
        let promised = if without { ballot } else { ballot.piggyback() };
        Register { promised, accepted: ballot, value, lineage }
    }

    /// Returns whether `version` is further ahead of `clock` than a right clock could have issued
    /// (rule 23). If the local version is later than `clock`, as after all clocks were set back,
    /// the lead is measured from that version.
    pub(super) fn is_future_version(
        &self,
        clock: UnixMs,
        skew: Skew,
        version: Option<Version>,
        local: Option<Version>,
    ) -> bool {
        let clock = local.map_or(clock, |local| clock.max(hlc::to_wall(local)));
        !self.options.faults().versions_of_any_time
            && version.is_some_and(|version| !skew.allows(version, clock))
    }

    fn serve_query(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        query: u64,
    ) -> Option<ReplicaResponse> {
        let register = self.register(step, &id).ok()?.unwrap_or_default();
        let ticket = self.pending_writes.pending(&id);
        let accepted = register.accepted;
        let body = match self.read_response(&id, (&register.value, &register.lineage)) {
            ReadResponse::Here(value) => PaxosMessage::Reading { id, query, accepted, value },
            ReadResponse::Locked(locked) => PaxosMessage::Locked { id, query, accepted, locked },
            ReadResponse::NotHome(ownership) => {
                PaxosMessage::NotHome { id, query, accepted, ownership }
            }
        };
        Some((body, ticket))
    }

    /// Drops a tombstone that all replicas have accepted, and raises the floor to its promise (rule
    /// 10). Otherwise a delayed message could be accepted again.
    pub(super) fn serve_drop(&mut self, step: StepContext<'_>, id: &ObjectId, ballot: Ballot) {
        let Ok(Some(register)) = self.register(step, id) else { return };
        let Some(state) = &mut self.state else { return };
        if register.accepted != ballot || matches!(register.value, Value::Live(_)) {
            return;
        }
        let faults = self.options.faults();
        let promised = register.promised.max(self.promises.held(id));
        let floor = if faults.floor_is_accepted { register.accepted } else { promised };
        if !faults.no_floor && floor > state.floor {
            state.floor = floor;
            self.is_state_dirty = true;
        }
        // A round that was promised after the tombstone's acceptance needs its promise for phase 2.
        if promised == register.promised || faults.no_floor || faults.floor_is_accepted {
            self.promises.forget(id);
        }
        self.pending_writes.write(id, None);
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

    /// Validates a request from another member.
    pub(super) fn is_valid_request(
        &mut self,
        step: StepContext<'_>,
        from: NodeId,
        epoch: u64,
        body: &PaxosMessage,
    ) -> bool {
        let id = match body {
            PaxosMessage::Prepare { id, .. }
            | PaxosMessage::Accept { id, .. }
            | PaxosMessage::PrepareAccept { id, .. }
            | PaxosMessage::AcceptDelta { id, .. }
            | PaxosMessage::PrepareAcceptDelta { id, .. }
            | PaxosMessage::Query { id, .. }
            | PaxosMessage::Drop { id, .. } => id,
            _ => return true,
        };
        let is_here = match &self.state {
            // Planted bugs change the replicas only of a joint configuration.
            Some(state) if !self.is_joint() => {
                is_replica(self.owner.node, id, &state.configuration)
            }
            _ => self.replica_set(id).index_of(self.owner.node).is_some(),
        };
        if !is_here {
            return false;
        }
        let ballot = match body {
            PaxosMessage::Prepare { ballot, .. } | PaxosMessage::Drop { ballot, .. } => *ballot,
            PaxosMessage::PrepareAccept { ballot, base, .. }
            | PaxosMessage::PrepareAcceptDelta { ballot, base, .. }
                if base >= ballot =>
            {
                return false;
            }
            PaxosMessage::Accept { id, ballot, value, lineage }
            | PaxosMessage::PrepareAccept { id, ballot, value, lineage, .. }
                if value.is_valid_for(id) && !value.is_damaged() && lineage.is_valid(epoch) =>
            {
                *ballot
            }
            PaxosMessage::Accept { .. } | PaxosMessage::PrepareAccept { .. } => return false,
            // `PaxosMessage::is_intact` has checked these.
            PaxosMessage::AcceptDelta { ballot, .. }
            | PaxosMessage::PrepareAcceptDelta { ballot, .. } => *ballot,
            _ => return true,
        };
        let faults = self.options.faults();
        let is_of_epoch =
            ballot.epoch == epoch || faults.ballot_without_epoch || faults.piggyback_across_epochs;
        if !is_of_epoch || ballot.node != from.tag() {
            return false;
        }
        self.is_plausible_counter(ballot.counter) || {
            let promised = self.local_promise(step, id);
            promised.epoch == ballot.epoch
                && ballot.counter <= promised.counter.saturating_add(COUNTER_LEAD_MAX)
                && ballot.counter < COUNTER_MAX
        }
    }

    /// Returns whether real rounds could have reached this counter.
    pub(super) fn is_plausible_counter(&self, counter: u64) -> bool {
        counter < COUNTER_MAX && counter <= self.counters.counter().saturating_add(COUNTER_LEAD_MAX)
    }
}
