//! Ledger reconciliation: compares a member's digest with the ledger's and corrects the
//! differences, one member at a time.

use super::{HELD_MAX, LedgerEffect, LedgerPeer, LedgerSync, NoResponse, Now, Ticket};
use crate::{
    ledger::{ENTRIES_MAX, Inventory, LedgerRequest, LedgerResponse},
    model::{node_id::NodeId, object::ObjectId, time::MonotonicUs},
    repair::digest::{BUCKETS, BucketSet, Sum, bucket_of},
};

/// Base delay before a postponed comparison is retried.
const RETRY_US: u64 = 300_000;
/// Delay before retrying a member that did not respond.
const FAILURE_RETRY_US: u64 = 5_000_000;
/// How often a comparison waits for missing notifications before it treats them as lost.
const TRIES_MAX: u32 = 3;
/// Maximum comparison interval, as a multiple of the normal one.
const BACKOFF_FACTOR_MAX: u32 = 16;

/// A comparison in flight.
#[derive(Debug)]
pub(super) struct Reconciliation {
    pub member: NodeId,
    ticket: Ticket,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Root,
    Buckets,
    Inventory { buckets: BucketSet, after: Option<ObjectId> },
}

enum ReconcileOutcome {
    Equal,
    /// The differences were corrected.
    Corrected,
    /// Notifications are in flight, or the member is still scanning its store.
    RetryLater,
    /// The response was missing or invalid.
    Failed,
}

impl LedgerSync {
    /// Starts the next comparison if one is due.
    pub(super) fn poll_reconciliation(&mut self, now: MonotonicUs) {
        if self.reconciliation.is_some() {
            return;
        }
        let first = self.peers.iter().min_by_key(|(_, peer)| peer.due);
        let Some((&member, _)) = first.filter(|(_, peer)| peer.due <= now) else { return };
        self.ask(member, Stage::Root);
    }

    fn ask(&mut self, member: NodeId, stage: Stage) {
        let Some(group) = self.scope.as_ref().map(|scope| scope.group.clone()) else { return };
        let request = match &stage {
            Stage::Root => LedgerRequest::Root { group },
            Stage::Buckets => LedgerRequest::Buckets { group },
            Stage::Inventory { buckets, after } => {
                LedgerRequest::Inventory { group, buckets: *buckets, after: after.clone() }
            }
        };
        let ticket = self.ticket();
        self.reconciliation = Some(Reconciliation { member, ticket, stage });
        self.out.push(LedgerEffect::Ask { ticket, to: member, request });
    }

    pub(super) fn on_response(
        &mut self,
        now: Now,
        ticket: Ticket,
        response: Result<LedgerResponse, NoResponse>,
    ) {
        let Some(Reconciliation { member, stage, .. }) =
            self.reconciliation.take_if(|in_flight| in_flight.ticket == ticket)
        else {
            return;
        };
        let end = match (stage, response) {
            (Stage::Root, Ok(LedgerResponse::Root { generation, seq, root })) => {
                self.on_root(now, member, (generation, seq, root))
            }
            (Stage::Buckets, Ok(LedgerResponse::Buckets { generation, seq, buckets })) => {
                self.on_buckets(now, member, (generation, seq, &buckets))
            }
            (Stage::Inventory { buckets, after }, Ok(LedgerResponse::Inventory(part))) => {
                self.on_inventory(now, member, (buckets, after), part)
            }
            (_, Ok(LedgerResponse::NotYet)) => Some(ReconcileOutcome::RetryLater),
            _ => Some(ReconcileOutcome::Failed),
        };
        if let (Some(end), Some(peer)) = (end, self.peers.get_mut(&member)) {
            peer.end(now.monotonic, end, self.cleanup_us);
        }
    }

    fn on_root(
        &mut self,
        now: Now,
        member: NodeId,
        (generation, seq, root): (u64, u64, Sum),
    ) -> Option<ReconcileOutcome> {
        let peer = self.peers.get_mut(&member)?;
        if !peer.sync_sequence(generation, seq) {
            return Some(ReconcileOutcome::RetryLater);
        }
        if self.ledger.digest(&member)?.root() == root {
            return Some(ReconcileOutcome::Equal);
        }
        self.changed_at = now.monotonic;
        self.ask(member, Stage::Buckets);
        None
    }

    fn on_buckets(
        &mut self,
        _: Now,
        member: NodeId,
        (generation, seq, buckets): (u64, u64, &[Sum]),
    ) -> Option<ReconcileOutcome> {
        let peer = self.peers.get_mut(&member)?;
        if !peer.sync_sequence(generation, seq) {
            return Some(ReconcileOutcome::RetryLater);
        }
        match self.ledger.digest(&member)?.differing(buckets) {
            None => Some(ReconcileOutcome::Failed),
            Some(buckets) if buckets.is_empty() => Some(ReconcileOutcome::Equal),
            Some(buckets) => {
                self.ask(member, Stage::Inventory { buckets, after: None });
                None
            }
        }
    }

    fn on_inventory(
        &mut self,
        now: Now,
        member: NodeId,
        (buckets, after): (BucketSet, Option<ObjectId>),
        part: Inventory,
    ) -> Option<ReconcileOutcome> {
        let held = self.ledger.digest(&member)?.root().count;
        if !is_in_order(&part, &buckets, after.as_ref()) || held > HELD_MAX {
            return Some(ReconcileOutcome::Failed);
        }
        let Inventory { entries, next } = part;
        let first = after.as_ref().map_or(0, |id| bucket_of(id.as_str()));
        let last = next.as_ref().map_or(BUCKETS - 1, |id| bucket_of(id.as_str()));
        let mut entries = entries.into_iter().peekable();
        let mut corrected = 0;
        for bucket in (first..=last).filter(|bucket| buckets.contains(*bucket)) {
            let mut of_bucket = Vec::new();
            while let Some(held) = entries.next_if(|held| bucket_of(held.id.as_str()) == bucket) {
                of_bucket.push(held);
            }
            let from = after.as_ref().filter(|_| bucket == first);
            let until = next.as_ref().filter(|_| bucket == last);
            corrected += self.ledger.reconcile(member, bucket..bucket + 1, from, until, of_bucket);
        }
        self.status.corrected += corrected as u64;
        self.changed_at = now.monotonic;
        if next.is_some() {
            self.ask(member, Stage::Inventory { buckets, after: next });
            return None;
        }
        Some(ReconcileOutcome::Corrected)
    }
}

/// Validates a peer's inventory page: within the requested buckets, in ledger order, and advancing
/// the cursor.
fn is_in_order(part: &Inventory, buckets: &BucketSet, after: Option<&ObjectId>) -> bool {
    let sort_key = |id: &ObjectId| (bucket_of(id.as_str()), id.clone());
    let mut last = after.map(sort_key);
    if part.entries.len() > ENTRIES_MAX {
        return false;
    }
    for held in &part.entries {
        let here = sort_key(&held.id);
        if !buckets.contains(here.0) || last.as_ref().is_some_and(|last| here <= *last) {
            return false;
        }
        last = Some(here);
    }
    let goes_on = |next: &ObjectId| {
        let (next, start) = (sort_key(next), after.map(sort_key));
        Some(&next) >= last.as_ref() && Some(&next) > start.as_ref()
    };
    part.next.as_ref().is_none_or(goes_on)
}

impl LedgerPeer {
    /// Returns whether exactly the notifications up to `seq` have been applied, so that the digests
    /// are comparable. Notifications that are still missing after `TRIES_MAX` tries count as lost.
    fn sync_sequence(&mut self, generation: u64, seq: u64) -> bool {
        if self.generation == Some(generation) && self.seq != seq && self.tries < TRIES_MAX {
            return false;
        }
        if self.generation == Some(generation) && self.seq > seq {
            return false;
        }
        (self.generation, self.seq, self.tries) = (Some(generation), seq, 0);
        true
    }

    fn end(&mut self, now: MonotonicUs, end: ReconcileOutcome, cleanup_us: u64) {
        let delay_us = match end {
            ReconcileOutcome::RetryLater => {
                self.tries = self.tries.saturating_add(1);
                RETRY_US * u64::from(self.tries.min(8))
            }
            ReconcileOutcome::Failed => FAILURE_RETRY_US.min(cleanup_us),
            ReconcileOutcome::Equal => {
                (self.complete, self.backoff_factor, self.tries) = (true, 1, 0);
                cleanup_us
            }
            ReconcileOutcome::Corrected => {
                let is_first = !std::mem::replace(&mut self.complete, true);
                self.tries = 0;
                if !is_first {
                    self.backoff_factor = (self.backoff_factor * 2).min(BACKOFF_FACTOR_MAX);
                }
                cleanup_us.saturating_mul(u64::from(self.backoff_factor))
            }
        };
        self.due = now.plus_us(delay_us);
    }
}
