//! The acceptor's response to each request of a round (rules 2, 4, 10, 11, 24 and 26). `None` treats the request as lost.

use super::{Acceptor, ReplicaResponse};
use crate::{
    model::{
        hlc,
        hlc::Skew,
        object::{ObjectId, Version},
        time::UnixMs,
    },
    register::{
        Ballot, Lineage, PaxosMessage, Register, StepContext, Value, message::VERSION_TIME_MAX,
        options::PlantedBugs, proposer::round::ReadResponse,
    },
};

/// Returns whether a value is arriving from another group, which issued its version.
fn is_transferred_in(held: Option<&Register>, lineage: &Lineage) -> bool {
    let here = held.and_then(|held| held.lineage.ownership()).map(|ownership| ownership.epoch);
    lineage.ownership().is_some_and(|ownership| {
        let has_arrived = ownership.receipts.iter().any(|receipt| receipt.epoch == ownership.epoch);
        Some(ownership.epoch) != here && (has_arrived || ownership.adopted.is_some())
    })
}

/// Returns whether `version` is further ahead of `clock` than a right clock could have issued
/// (rule 23). If the local version is later than `clock`, as after all clocks were set back,
/// the lead is measured from that version.
pub(in crate::register) fn is_future_version(
    faults: PlantedBugs,
    clock: UnixMs,
    skew: Skew,
    version: Option<Version>,
    local: Option<Version>,
) -> bool {
    let clock = local.map_or(clock, |local| clock.max(hlc::to_wall(local)));
    !faults.get().versions_of_any_time
        && version.is_some_and(|version| !skew.allows(version, clock))
}

impl Acceptor {
    pub fn serve_prepare(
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
                return ReplicaResponse::after(self.pending_writes.pending(&id), promise);
            }
            let register = Register { promised: ballot, ..register };
            return ReplicaResponse::after(
                Some(self.pending_writes.write(&id, Some(register))),
                promise,
            );
        }
        // A repeated prepare whose response was lost. Nothing was accepted since, or the promise
        // would be higher.
        if is_repeat && ballot == promised && *accepted < ballot {
            return ReplicaResponse::after(self.pending_writes.pending(&id), promise);
        }
        ReplicaResponse::at_once(PaxosMessage::Conflict { id, ballot, promised })
    }

    pub fn serve_accept(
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
    fn accept_over(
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
            version => is_future_version(self.faults, step.now.wall, step.now.skew, version, here),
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
            return ReplicaResponse::after(self.pending_writes.pending(&id), accepted);
        }
        if ballot < promised {
            return ReplicaResponse::at_once(PaxosMessage::Conflict { id, ballot, promised });
        }
        self.promises.forget(&id);
        let may_begin_purge = !matches!(value, Value::Live(_));
        let register = self.accepted_register(ballot, value, lineage);
        self.assert_acceptance(&id, previous, &register);
        let ticket = self.pending_writes.write(&id, Some(register));
        Some(ReplicaResponse { body: accepted, ticket: Some(ticket), may_begin_purge })
    }

    /// Accepts the result of `apply` if `base` is the ballot of the last value accepted here.
    pub fn serve_delta(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        ballot: Ballot,
        base: Ballot,
        apply: impl FnOnce(&Value, &Lineage) -> Option<(Value, Lineage)>,
    ) -> Option<ReplicaResponse> {
        let held = self.register(step, &id).ok()?.unwrap_or_default();
        let is_base = held.accepted == base || self.faults.get().moves_any_base;
        if is_base
            && matches!(held.value, Value::Live(_))
            && let Some(proposal) = apply(&held.value, &held.lineage)
        {
            return self.accept_over(step, id, Some(&held), ballot, proposal);
        }
        if held.accepted == ballot && held.value.is_readable() {
            let pending = self.pending_writes.pending(&id);
            return ReplicaResponse::after(pending, PaxosMessage::Accepted { id, ballot });
        }
        ReplicaResponse::at_once(PaxosMessage::MissingBase { id, ballot })
    }

    /// Completes phase 1 with the sender's promise and this replica's, and accepts the proposal if it
    /// derives from the newer of their values.
    pub fn serve_combined(
        &mut self,
        step: StepContext<'_>,
        body: PaxosMessage,
    ) -> Option<ReplicaResponse> {
        let (PaxosMessage::PrepareAccept { ballot, base, .. }
        | PaxosMessage::PrepareAcceptDelta { ballot, base, .. }) = body
        else {
            return None;
        };
        let id = body.object().clone();
        let stored = self.register(step, &id).ok()?;
        let promised = self.promised(&id, stored.as_ref());
        if ballot <= promised {
            return ReplicaResponse::at_once(PaxosMessage::Conflict { id, ballot, promised });
        }
        let absent = Register::default();
        let held = stored.as_ref().unwrap_or(&absent);
        let accepted = if self.faults.get().combines_any_base { base } else { held.accepted };
        let proposal = match body {
            _ if held.value.is_damaged() => None,
            PaxosMessage::PrepareAccept { value, lineage, .. } if accepted <= base => {
                Some((value, lineage))
            }
            PaxosMessage::PrepareAcceptDelta { delta, .. }
                if accepted == base
                    || accepted < base && self.faults.get().combines_delta_on_older_base =>
            {
                delta.apply(&held.value, &held.lineage, ballot)
            }
            _ => None,
        };
        let Some(proposal) = proposal else {
            return ReplicaResponse::at_once(PaxosMessage::MissingBase { id, ballot });
        };
        let mut response = self.accept_over(step, id.clone(), stored.as_ref(), ballot, proposal)?;
        if accepted < base {
            // It has caught up, but the change feed relies on a base that a quorum has.
            response.body = PaxosMessage::MissingBase { id, ballot };
            response.ticket = None;
        }
        Some(response)
    }

    pub fn serve_query(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        query: u64,
    ) -> Option<ReplicaResponse> {
        let register = self.register(step, &id).ok()?.unwrap_or_default();
        let ticket = self.pending_writes.pending(&id);
        let accepted = register.accepted;
        let body = match self.rules().read_response(&id, (&register.value, &register.lineage)) {
            ReadResponse::Here(value) => PaxosMessage::Reading { id, query, accepted, value },
            ReadResponse::Locked(locked) => PaxosMessage::Locked { id, query, accepted, locked },
            ReadResponse::NotHome(ownership) => {
                PaxosMessage::NotHome { id, query, accepted, ownership }
            }
        };
        ReplicaResponse::after(ticket, body)
    }

    /// Drops a tombstone that all replicas have accepted, and raises the floor to its promise (rule
    /// 10). Otherwise a delayed message could be accepted again.
    pub fn serve_drop(&mut self, step: StepContext<'_>, id: &ObjectId, ballot: Ballot) {
        let Ok(Some(register)) = self.register(step, id) else { return };
        let Some(state) = &mut self.state else { return };
        if register.accepted != ballot || matches!(register.value, Value::Live(_)) {
            return;
        }
        let faults = self.faults.get();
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

    /// Checks a new promise (rule 4).
    fn assert_promise(&self, id: &ObjectId, ballot: Ballot, register: &Register) {
        if self.faults.checks_invariants() {
            assert!(ballot > register.accepted, "{id}: a promise is above the accepted ballot");
            assert_eq!(Some(ballot.epoch), self.epoch(), "{id}: a promise is of this epoch");
        }
    }

    /// Checks an acceptance that replaces the one under `previous` (rules 4 and 13).
    fn assert_acceptance(&self, id: &ObjectId, previous: Ballot, register: &Register) {
        if self.faults.checks_invariants() {
            let Register { promised, accepted, value, .. } = register;
            assert!(*accepted >= previous, "{id}: the accepted ballot never falls");
            assert!(promised >= accepted, "{id}: an acceptance is also a promise");
            assert_eq!(Some(accepted.epoch), self.epoch(), "{id}: an acceptance is of this epoch");
            assert!(!value.is_damaged(), "{id}: a report of corruption is no value");
        }
    }
}
