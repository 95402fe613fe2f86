//! The receiving side of a bulk copy (rule 25).

use super::{Acceptor, ReplicaResponse};
use crate::{
    model::object::ObjectId,
    register::{
        Ballot, BulkEntry, BulkState, PaxosMessage, Register, StepContext,
        message::VERSION_TIME_MAX,
    },
};

impl Acceptor {
    /// Compares a batch with the local registers, and stores its values.
    pub fn serve_bulk(
        &mut self,
        step: StepContext<'_>,
        id: ObjectId,
        number: u64,
        entries: Vec<BulkEntry>,
    ) -> Option<ReplicaResponse> {
        if !self.is_joint() {
            return None;
        }
        // Another request has just brought the same values. The sender of this one repeats it.
        let is_being_stored = |entry: &BulkEntry| {
            let pending = self.pending_writes.register(&entry.id);
            pending.is_some_and(|register| register.accepted == entry.ballot)
        };
        if entries.iter().any(is_being_stored) {
            return None;
        }
        let is_writable = step.env.store_refusal().is_none();
        // The node's other background work yields to a copy that it receives.
        step.env.spend_on_bulk_copy(entries.iter().filter(|it| it.value.is_some()).count());
        let mut states = Vec::with_capacity(entries.len());
        let has_values = entries.iter().any(|entry| entry.value.is_some());
        for entry in entries {
            states.push(self.serve_entry(step, entry, is_writable).unwrap_or(BulkState::Other));
        }
        let ticket = (has_values && self.has_staged()).then(|| self.pending_writes.ticket());
        ReplicaResponse::after(ticket, PaxosMessage::BulkResponse { id, number, states })
    }

    /// Returns `None` for [`BulkState::Other`].
    fn serve_entry(
        &mut self,
        step: StepContext<'_>,
        BulkEntry { id, ballot, value }: BulkEntry,
        is_writable: bool,
    ) -> Option<BulkState> {
        self.replica_set(&id).index_of(self.node)?;
        // The response waits only for the writes of this step.
        if self.pending_writes.pending(&id).is_some() {
            return None;
        }
        if self.unverified_ballot(step, &id) == Some(ballot) {
            return Some(BulkState::Same);
        }
        let (held, epoch) = (self.register(step, &id).ok()?, self.epoch()?);
        match &held {
            Some(held) if held.accepted == ballot => {
                return held.value.is_readable().then_some(BulkState::Same);
            }
            Some(held) if held.accepted > ballot && !self.faults.get().bulk_overwrites => {
                return None;
            }
            _ if !is_writable => return None,
            _ => {}
        }
        let Some((value, lineage)) = value else { return Some(BulkState::Behind) };
        let is_valid = (1..epoch).contains(&ballot.epoch)
            && value.is_valid_for(&id)
            && value.is_readable()
            && value.latest_version().is_none_or(|version| version.time < VERSION_TIME_MAX / 2)
            && lineage.is_valid(epoch);
        if !is_valid {
            self.counts.dropped += 1;
            return None;
        }
        let promised = self.promised(&id, held.as_ref()).max(ballot);
        self.pending_writes
            .write(&id, Some(Register { promised, accepted: ballot, value, lineage }));
        Some(BulkState::Same)
    }

    /// Returns the accepted ballot without reading the value. A sole replica must verify its values, since nothing can repair
    /// them after the change.
    pub fn unverified_ballot(&self, step: StepContext<'_>, id: &ObjectId) -> Option<Ballot> {
        self.configuration().filter(|it| it.layout().replica_count() > 1)?;
        step.env.accepted_ballot(id)
    }
}
