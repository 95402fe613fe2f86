//! The rescan of a joint epoch (rule 9): every locally accepted object whose replica set changes is
//! brought to a quorum of both sets, by the bulk copy or else by an identity round. Quorums of the old
//! set remain necessary until the rescan is reported.

use std::collections::BTreeSet;

use super::bulk_copy::BulkCopy;
use crate::{
    model::{object::ObjectId, time::MonotonicUs},
    register::{
        RegisterEffect, Registers,
        proposer::{queues::QueuedTask, round::RoundTask},
    },
};

/// Maximum number of resends to a reachable replica that does not respond.
const JOINER_RESENDS_MAX: u32 = 2;

/// How far the shard's registers are listed.
#[derive(Debug, PartialEq, Eq)]
enum Listing {
    /// The page after this id is requested once the listed objects run out.
    Paused(ObjectId),
    Requested,
    Complete,
}

#[derive(Debug)]
pub(super) struct ShardRescan {
    epoch: u64,
    listing: Listing,
    /// Objects that wait for the bulk copy, and for a round, in reverse order.
    pub unstarted: Vec<ObjectId>,
    pub for_rounds: Vec<ObjectId>,
    pub bulk: BulkCopy,
    /// Objects whose rounds have started.
    running: BTreeSet<ObjectId>,
    is_done: bool,
    /// Whether every replica that got a resend has eventually responded.
    waits_for_joiners: bool,
}

impl ShardRescan {
    /// Returns the number of listed objects that are unfinished.
    pub fn remaining(&self) -> usize {
        self.unstarted.len() + self.bulk.running() + self.for_rounds.len() + self.running.len()
    }

    pub fn is_listed(&self) -> bool {
        self.listing == Listing::Complete
    }

    /// Returns whether the bulk copy can take more objects.
    pub fn is_ready_for_batch(&self, now: MonotonicUs) -> bool {
        !self.unstarted.is_empty() && self.bulk.is_ready(now) && self.for_rounds.is_empty()
    }
}

impl Registers {
    pub(in crate::register) fn on_rescan_listed(
        &mut self,
        epoch: u64,
        ids: Vec<ObjectId>,
        next: Option<ObjectId>,
    ) {
        // A later configuration makes the list obsolete.
        if self.epoch() != Some(epoch)
            || !self.acceptor.is_joint()
            || !self.reconfiguration.is_open()
        {
            return;
        }
        let mut rescan =
            self.reconfiguration.rescan.take().unwrap_or_else(|| self.begin_rescan(epoch));
        debug_assert_eq!((rescan.epoch, &rescan.listing), (epoch, &Listing::Requested));
        rescan.listing = next.map_or(Listing::Complete, Listing::Paused);
        let queue =
            if self.options.bulk_max == 0 { &mut rescan.for_rounds } else { &mut rescan.unstarted };
        if !self.options.faults().no_rescan {
            queue.splice(0..0, ids.into_iter().rev());
        }
        self.reconfiguration.rescan = Some(rescan);
        self.advance_rescan();
    }

    fn begin_rescan(&mut self, epoch: u64) -> ShardRescan {
        if self.options.faults().rescanned_at_once {
            self.output.emit(RegisterEffect::Rescanned { epoch });
        }
        ShardRescan {
            epoch,
            listing: Listing::Requested,
            unstarted: Vec::new(),
            for_rounds: Vec::new(),
            bulk: BulkCopy::new(self.output.next_random()),
            running: BTreeSet::new(),
            is_done: false,
            waits_for_joiners: true,
        }
    }

    pub(in crate::register) fn advance_rescan(&mut self) {
        let is_eligible = self.eligibility.covers_all();
        let Some(rescan) = &mut self.reconfiguration.rescan else { return };
        while rescan.running.len() < self.options.rescans_max {
            let Some(id) = rescan.for_rounds.pop() else { break };
            if !rescan.running.insert(id.clone()) {
                continue;
            }
            self.counts.rescans += 1;
            // Go ahead of client operations, which may never end on a hot object.
            let queue = self.queues.open(&id);
            queue.tasks.push_front(QueuedTask { op: None, task: RoundTask::Rescan });
            self.queues.wake(id);
        }
        if let Listing::Paused(after) = &rescan.listing
            && rescan.unstarted.is_empty()
            && rescan.for_rounds.is_empty()
        {
            self.output
                .emit(RegisterEffect::ListRescan { epoch: rescan.epoch, after: after.clone() });
            rescan.listing = Listing::Requested;
        }
        if is_eligible && rescan.is_listed() && rescan.remaining() == 0 && !rescan.is_done {
            rescan.is_done = true;
            let epoch = rescan.epoch;
            self.output.emit(RegisterEffect::Rescanned { epoch });
        }
    }

    /// Decides whether a rescan round resends once more. A new member ignores messages until it has
    /// its first configuration, shortly after the others. If it stays silent, later rounds do not
    /// wait that long.
    pub(in crate::register) fn should_resend_to_joiners(&mut self, resends: u32) -> bool {
        let Some(rescan) = &mut self.reconfiguration.rescan else { return false };
        rescan.waits_for_joiners &= resends < JOINER_RESENDS_MAX;
        rescan.waits_for_joiners
    }

    pub(in crate::register) fn on_object_rescanned(&mut self, id: &ObjectId) {
        if let Some(rescan) = &mut self.reconfiguration.rescan {
            rescan.running.remove(id);
            self.advance_rescan();
        }
    }
}
