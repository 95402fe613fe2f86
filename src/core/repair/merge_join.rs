//! A walk: joins two members' pages of registers, and collects the differences.

use std::collections::{BTreeSet, VecDeque};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    NoResponse, RegisterCursor, ReplicaHead, SharedPart, SharedRegister, Ticket, digest::BucketSet,
};
use crate::{history::SegmentPrefixes, model::object::ObjectId};

/// Maximum number of differing registers that await a recheck.
const CANDIDATES_MAX: usize = 1_024;

/// One member's side of a walk through the differing buckets.
#[derive(Debug, Default)]
pub(super) struct Side {
    registers: VecDeque<SharedRegister>,
    /// Cursor of the next page; `None` = no more pages.
    next: Option<RegisterCursor>,
    pub asked: Option<Ticket>,
}

impl Side {
    fn begin() -> Self {
        Self { next: Some(RegisterCursor::default()), ..Self::default() }
    }

    /// Validates and appends the requested page.
    pub fn take(&mut self, part: SharedPart, skipped: &SegmentPrefixes) -> Result<(), NoResponse> {
        let from = self.next.clone().unwrap_or_default();
        if !part.is_in_order(&from) {
            return Err(NoResponse);
        }
        self.registers.extend(part.registers.into_iter().filter(|it| !skipped.covers(&it.id)));
        self.next = part.next.map(|RegisterCursor { shard, after }| RegisterCursor {
            shard,
            after: after.map(|id| skipped.skip(id)),
        });
        Ok(())
    }

    /// Returns the cursor to request, if the next page is needed now.
    pub fn next_request(&self) -> Option<RegisterCursor> {
        self.next.clone().filter(|_| self.registers.is_empty() && self.asked.is_none())
    }

    /// Returns whether this side's next register, or its end, is known.
    fn is_known(&self) -> bool {
        !self.registers.is_empty() || self.next.is_none()
    }
}

/// A second comparison of registers that differed.
#[derive(Debug)]
pub(super) struct Recheck {
    pub ids: Vec<ObjectId>,
    pub own_ticket: Ticket,
    pub other_ticket: Ticket,
    pub own: Option<Vec<Option<ReplicaHead>>>,
    pub other: Option<Vec<Option<ReplicaHead>>>,
}

#[derive(Debug)]
pub(super) struct Walk {
    pub buckets: BucketSet,
    /// What the first of two passes leaves out, so that other objects are repaired before segments.
    pub skipped: SegmentPrefixes,
    pub own: Side,
    pub other: Side,
    /// Ordered by a per-node hash. When several members see the same differences, each starts with
    /// different objects and finds many of the rest already repaired.
    pub candidates: BTreeSet<(u64, ObjectId)>,
    seed: u64,
    pub recheck: Option<Recheck>,
}

impl Walk {
    pub fn new(buckets: BucketSet, skipped: SegmentPrefixes, seed: u64) -> Self {
        let (own, other) = (Side::begin(), Side::begin());
        Self { buckets, skipped, own, other, candidates: BTreeSet::new(), seed, recheck: None }
    }

    /// Merge-joins both sides as far as both are known, collecting the differences.
    pub fn merge(&mut self) {
        while self.own.is_known() && self.other.is_known() && self.candidates.len() < CANDIDATES_MAX
        {
            let (own, other) = (&mut self.own.registers, &mut self.other.registers);
            let sort_key = |side: &VecDeque<SharedRegister>| {
                side.front().map(|shared| RegisterCursor::of(&shared.id))
            };
            let differs = match (sort_key(own), sort_key(other)) {
                (None, None) => return,
                (Some(_), None) => own.pop_front(),
                (None, Some(_)) => other.pop_front(),
                (Some(here), Some(there)) if here < there => own.pop_front(),
                (Some(here), Some(there)) if here > there => other.pop_front(),
                (Some(_), Some(_)) => {
                    let (one, another) = (own.pop_front(), other.pop_front());
                    if one == another { None } else { one }
                }
            };
            let sort_key = |id: &ObjectId| xxh3_64_with_seed(id.as_str().as_bytes(), self.seed);
            self.candidates.extend(differs.map(|shared| (sort_key(&shared.id), shared.id)));
        }
    }

    /// Starts the pass over all registers, once the pass that skips segments is over.
    pub fn begin_second_pass(&mut self) {
        if self.is_over() && !self.skipped.is_empty() {
            *self = Self::new(self.buckets, SegmentPrefixes::default(), self.seed);
        }
    }

    /// Forgets the requests in flight, so that they are sent again.
    pub fn suspend(&mut self) {
        self.own.asked = None;
        self.other.asked = None;
        self.candidates
            .extend(self.recheck.take().into_iter().flat_map(|it| it.ids).map(|id| (0, id)));
    }

    pub fn is_over(&self) -> bool {
        let at_end = |side: &Side| side.registers.is_empty() && side.next.is_none();
        at_end(&self.own)
            && at_end(&self.other)
            && self.candidates.is_empty()
            && self.recheck.is_none()
    }
}
